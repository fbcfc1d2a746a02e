//! The part of a reply that describes the permissions of a user or a role.

use crate::acl::{Selector, User};
use crate::resp::Reply;

/// The number of map entries that `write_permissions` writes.
pub(super) fn permission_fields(user: &User) -> usize {
    4 + usize::from(!user.root.allows_all_dbs())
}

/// Writes the own selectors of a user or a role as entries of a map.
pub(super) fn write_permissions(reply: &mut Reply<'_>, user: &User) {
    write_selector(reply, &user.root);
    write_databases(reply, user.root.dbs_text());
    reply.bulk(b"selectors");
    reply.array(user.selectors.len());
    for selector in &user.selectors {
        let dbs = selector.dbs_text();
        reply.map(3 + usize::from(dbs.is_some()));
        write_selector(reply, selector);
        write_databases(reply, dbs);
    }
}

/// Writes a selector's database restriction, if it has one. A selector that allows no database is shown as an empty
/// string instead of a rule.
fn write_databases(reply: &mut Reply<'_>, dbs: Option<String>) {
    if let Some(dbs) = dbs {
        reply.bulk(b"databases");
        reply.bulk(if dbs == "resetdbs" { b"" } else { dbs.as_bytes() });
    }
}

fn write_selector(reply: &mut Reply<'_>, selector: &Selector) {
    reply.bulk(b"commands");
    reply.bulk(selector.commands_text().as_bytes());
    reply.bulk(b"keys");
    reply.bulk(&selector.keys_text());
    reply.bulk(b"channels");
    reply.bulk(&selector.channels_text());
}
