//! The part of a reply that describes the permissions of a user or a role.

use crate::acl::{Selector, User};
use crate::resp::Reply;

/// Whose fields a reply has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Form {
    Redis,
    /// With `databases` in each selector, and `roles` for a user.
    Valkey,
}

impl Form {
    /// Client libraries of Redis read the reply by position, so only a user with Valkey's rules gets the other fields.
    pub(super) fn of_user(user: &User) -> Form {
        let has_valkey_rules = !user.role_names().is_empty() || !user.all_selectors().all(Selector::allows_all_dbs);
        if has_valkey_rules { Form::Valkey } else { Form::Redis }
    }

    /// The number of map entries that `write_permissions` writes.
    pub(super) fn permission_fields(self) -> usize {
        self.selector_fields() + 1
    }

    fn selector_fields(self) -> usize {
        match self {
            Form::Redis => 3,
            Form::Valkey => 4,
        }
    }
}

/// Writes the own selectors of a user or a role as entries of a map.
pub(super) fn write_permissions(reply: &mut Reply<'_>, user: &User, form: Form) {
    write_selector(reply, &user.root, form);
    reply.bulk(b"selectors");
    reply.array(user.selectors.len());
    for selector in &user.selectors {
        reply.map(form.selector_fields());
        write_selector(reply, selector, form);
    }
}

fn write_selector(reply: &mut Reply<'_>, selector: &Selector, form: Form) {
    reply.bulk(b"commands");
    reply.bulk(selector.commands_text().as_bytes());
    reply.bulk(b"keys");
    reply.bulk(&selector.keys_text());
    reply.bulk(b"channels");
    reply.bulk(&selector.channels_text());
    if form == Form::Valkey {
        reply.bulk(b"databases");
        match selector.dbs_text().as_deref() {
            None => reply.bulk(b"alldbs"),
            Some("resetdbs") => reply.bulk(b""),
            Some(rule) => reply.bulk(rule.as_bytes()),
        }
    }
}
