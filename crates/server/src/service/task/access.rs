//! Permissions on indexes. As in Redis 8, a user may use an index only if its key patterns cover all prefixes of the index,
//! so no result, count or statistic reveals a key that the user cannot read.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};

use crate::acl::selector::KeyAccess;
use crate::acl::{Acl, Selector};
use crate::keyspace::DbIndex;
use crate::resp::CommandError;
use crate::search::schema::Schema;
use crate::state::{CommandTable, ServerContext};

pub(crate) const READ: KeyAccess = KeyAccess { reads: true, writes: false };
pub(crate) const WRITE: KeyAccess = KeyAccess { reads: true, writes: true };
const DELETE: KeyAccess = KeyAccess { reads: false, writes: true };

/// The user and the command on whose behalf an index or a prefix is accessed. Both are identified by name, so that any
/// node can check them.
#[derive(Clone, Serialize, Deserialize)]
pub struct Caller {
    pub user: Vec<u8>,
    command: Cow<'static, str>,
}

impl Caller {
    pub fn of(cx: &mut ServerContext<'_>) -> Caller {
        Caller { user: cx.client().user.clone(), command: cx.server.commands.entry(cx.command).info().name.into() }
    }

    /// The name of the command.
    pub(crate) fn command(&self) -> &str {
        &self.command
    }

    /// Checks that one selector allows the command, and this access to every key that the index can contain.
    pub(crate) fn check(
        &self,
        acl: &Acl,
        commands: &CommandTable,
        schema: &Schema,
        access: KeyAccess,
    ) -> Result<(), CommandError> {
        let is_enough = |selector: &Selector| {
            selector.allows_db(0) && schema.prefixes.iter().all(|prefix| selector.allows_prefix(prefix, access))
        };
        match self.has_selector(acl, commands, &schema.name, is_enough) {
            true => Ok(()),
            false => Err(CommandError::coded("NOPERM User does not have the required permissions to query the index")),
        }
    }

    /// Checks that one selector allows the command, and the deletion of every key that has this prefix.
    pub fn check_prefix(
        &self,
        acl: &Acl,
        commands: &CommandTable,
        db: DbIndex,
        prefix: &[u8],
    ) -> Result<(), CommandError> {
        let is_enough = |selector: &Selector| selector.allows_db(db.0.into()) && selector.allows_prefix(prefix, DELETE);
        match self.has_selector(acl, commands, prefix, is_enough) {
            true => Ok(()),
            false => Err(CommandError::coded("NOPERM No permissions to delete every key with this prefix")),
        }
    }

    /// Does one selector allow the command, and reading this key?
    pub(crate) fn may_read(&self, acl: &Acl, commands: &CommandTable, db: DbIndex, key: &[u8]) -> bool {
        self.has_selector(acl, commands, key, |selector| {
            selector.allows_db(db.0.into()) && selector.allows_key(key, READ)
        })
    }

    fn has_selector(
        &self,
        acl: &Acl,
        commands: &CommandTable,
        first_arg: &[u8],
        is_enough: impl Fn(&Selector) -> bool,
    ) -> bool {
        // A renamed command is not found under its original name. In that case only the key permissions are checked.
        let command = commands.lookup(self.command.as_bytes());
        let allows = |selector: &Selector| {
            command.is_none_or(|id| selector.allows_command(id.0, Some(first_arg))) && is_enough(selector)
        };
        acl.user(&self.user).is_some_and(|user| user.all_selectors().any(allows))
    }
}
