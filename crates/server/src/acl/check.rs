//! Checks a request against a user's permissions.

use super::selector::{KeyAccess, Selector};
use super::user::User;

pub use super::selector::KeyAccess as Access;

/// The parts of a request that ACL rules check. Each `usize` in it is an index into `argv`.
#[derive(Clone, Debug, Default)]
pub struct Request<'a> {
    /// The number of the command or subcommand.
    pub command: u16,
    /// Whether every user may run the command regardless of ACL rules, as with AUTH.
    pub is_free: bool,
    /// The request.
    pub argv: &'a [&'a [u8]],
    /// The position of the argument after the names of command and subcommand.
    pub first_arg: usize,
    /// The position of each key, and the kind of access that the request needs to it.
    pub keys: Vec<(usize, KeyAccess)>,
    /// The position of each channel in `argv`, and whether that channel is a pattern.
    pub channels: Vec<(usize, bool)>,
    /// The databases that the request uses, each with the position of the argument that names it.
    pub dbs: Vec<(usize, i64)>,
    /// Whether the request accesses all databases.
    pub all_dbs: bool,
}

/// The reason why an ACL check failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Denied {
    /// Access to a database is denied. Holds the index in `argv` of the argument that names the database. The index is
    /// 0 if no argument names it, because the request uses the selected database or all databases.
    Database(usize),
    /// The command is denied.
    Command,
    /// Access to the key at this index in `argv` is denied. The index is 0 if the command lists keys, and the user may
    /// read none.
    Key(usize),
    /// Access to the channel at this index in `argv` is denied.
    Channel(usize),
}

impl User {
    /// Checks whether the user may run this request.
    ///
    /// # Errors
    /// If every selector denies the request, returns the denial of the selector that passed the most checks.
    pub fn check(&self, request: &Request<'_>) -> Result<(), Denied> {
        let mut furthest = None;
        for selector in self.all_selectors() {
            match selector.check(request) {
                Ok(()) => return Ok(()),
                Err(denied) => furthest = furthest.max(Some(denied)),
            }
        }
        Err(furthest.unwrap_or(Denied::Command))
    }

    /// Whether one selector both allows this request and may read every key.
    pub(crate) fn allows_with_every_key(&self, request: &Request<'_>) -> bool {
        let reading = Access { reads: true, writes: false };
        self.all_selectors().any(|selector| selector.allows_every_key(reading) && selector.check(request).is_ok())
    }

    /// Whether one selector both allows this request and names `channel` literally.
    pub(crate) fn allows_by_channel_name(&self, request: &Request<'_>, channel: &[u8]) -> bool {
        self.all_selectors().any(|selector| selector.names_channel(channel) && selector.check(request).is_ok())
    }
}

impl Selector {
    fn check(&self, request: &Request<'_>) -> Result<(), Denied> {
        let argv = request.argv;
        if let Some(&(at, _)) = request.dbs.iter().find(|&&(_, db)| !self.allows_db(db)) {
            return Err(Denied::Database(at));
        }
        if request.all_dbs && !self.allows_all_dbs() {
            return Err(Denied::Database(0));
        }
        if !request.is_free && !self.allows_command(request.command, argv.get(request.first_arg).copied()) {
            return Err(Denied::Command);
        }
        if let Some(&(at, _)) = request.keys.iter().find(|&&(at, access)| !self.allows_key(argv[at], access)) {
            return Err(Denied::Key(at));
        }
        if let Some(&(at, _)) = request.channels.iter().find(|&&(at, pattern)| !self.allows_channel(argv[at], pattern))
        {
            return Err(Denied::Channel(at));
        }
        Ok(())
    }
}
