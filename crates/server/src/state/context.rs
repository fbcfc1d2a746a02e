//! The contexts that are passed to command handlers. Data commands can access only keys; server-side commands can
//! access the whole server.

use crate::acl::User;
use crate::base::{Now, UnixMillis};
use crate::config::Config;
use crate::keyspace::{Db, DbIndex, KeyFilter, OnDue};
use crate::replication::Feature;
use crate::resp::{CommandError, Reply};
use crate::storage::Shared;

use super::client::{Client, ClientFlags, ClientId};
use super::older_replicas::OlderReplicas;
use super::propagation::{Listeners, Propagation};
use super::table::CommandId;
use super::workers::Prepared;
use super::{DebugSwitches, Server};

/// A long argument that has an allocation of its own: its index in `argv`, and its bytes.
pub type BigArg = (usize, Shared<Vec<u8>>);

/// The context of a data command.
pub struct DataContext<'a> {
    /// The selected database. `db.at` gives access to other databases, and `db.keyspace()` to the state that all
    /// databases share.
    pub db: Db<'a>,
    /// The request; `argv[0]` is the command's name as the client wrote it.
    pub argv: &'a [&'a [u8]],
    /// The reply. A handler that returns an error must not have written anything here.
    pub reply: Reply<'a>,
    /// The current time, which does not advance during the command.
    pub now: UnixMillis,
    /// The server's configuration, including its limits.
    pub config: &'a Config,
    /// Is the command forbidden to wait (in MULTI and scripts)?
    pub deny_blocking: bool,
    /// May the client's user read every key? For SORT, the same selector must also allow the request.
    pub reads_every_key: bool,
    /// The switches that the DEBUG command sets.
    pub debug: &'a DebugSwitches,
    /// Kept from one run of the request to the next: see `Outcome::Prepare`.
    pub prepared: &'a mut Option<Prepared>,
    pub propagation: &'a mut Propagation,
    /// The client's user, unless that is allowed everything.
    pub(crate) restricted_user: Option<&'a User>,
    pub(crate) bigs: &'a [BigArg],
    pub(crate) older_replicas: &'a OlderReplicas,
}

impl DataContext<'_> {
    /// Must be called before a command introduces `feature` into the data. The error calls the feature `subject`.
    ///
    /// # Errors
    /// If a replica lacks the feature.
    pub fn check_replicas(&self, feature: Feature, subject: &str) -> Result<(), CommandError> {
        self.older_replicas.check(feature, subject)
    }

    /// Does a replica lack `feature`?
    pub fn has_replica_without(&self, feature: Feature) -> bool {
        self.older_replicas.known.values().any(|replica| replica.missing.contains(feature))
    }

    /// The key names that the client may see in the selected database. None if it may see all.
    #[inline]
    pub fn key_filter(&self) -> Option<KeyFilter> {
        self.restricted_user?.key_filter(self.db.index())
    }

    /// Sends this command to the append-only file and the replicas instead of the request.
    pub fn propagate_as(&mut self, argv: &[&[u8]]) {
        self.propagation.instead(self.db.index(), argv);
    }

    /// Whether this expiry time has passed, so that the key can be deleted immediately. Always false while commands
    /// from an AOF or a master are replayed, because later commands may depend on the key.
    pub fn has_passed(&mut self, at: i64) -> bool {
        at <= self.now.0 && self.db.keyspace().policy.on_due != OnDue::Ignore
    }

    /// Whether the command is replayed from a master or an AOF. The arguments of such a command already encode the
    /// result of its original execution.
    pub fn is_repeated(&mut self) -> bool {
        self.db.keyspace().is_replaying()
    }

    /// May a command grow a string to `len` bytes? A command from a master or the AOF already passed the
    /// `proto-max-bulk-len` check when it was first executed, so only the machine's memory limits it.
    #[inline]
    pub fn allows_string(&mut self, len: u64) -> bool {
        len <= self.config.proto_max_bulk_len
            || self.is_repeated() && len <= known_memory(self.db.keyspace().system_memory) as u64
    }

    /// Is there an append-only file or a replica that gets the commands? If not, a handler need not rewrite its
    /// command.
    pub fn propagates(&self) -> bool {
        self.propagation.enabled
    }

    /// Whether this server decides how the command's result is represented on every copy of the data. That is not so
    /// for a replayed command, on a writable replica, or in a script that has restricted its propagation.
    pub fn decides_representation(&mut self) -> bool {
        !self.is_repeated() && self.config.replicaof.host.is_empty() && self.propagation.listeners == Listeners::All
    }

    /// The allocation of a long argument, which a value can keep without copying. None for short arguments.
    pub fn big_arg(&self, index: usize) -> Option<Shared<Vec<u8>>> {
        self.bigs.iter().find(|(at, _)| *at == index).map(|(_, bytes)| bytes.clone())
    }
}

/// The context of a server-side command.
pub struct ServerContext<'a> {
    /// The server, including the calling client. That client's output buffer is moved into `reply` while the command
    /// runs.
    pub server: &'a mut Server,
    /// The client that sent the command.
    pub client: ClientId,
    /// The request.
    pub argv: &'a [&'a [u8]],
    /// The writer for the reply.
    pub reply: Reply<'a>,
    /// The current time, which does not advance during the command.
    pub now: Now,
    /// The command that runs.
    pub command: CommandId,
    /// Is the command forbidden to wait (in MULTI and scripts)?
    pub deny_blocking: bool,
}

impl ServerContext<'_> {
    /// The client that sent the command. Its `out` is empty while the command runs: write to `reply`.
    ///
    /// # Panics
    /// Never: the calling client exists while its command runs.
    pub fn client(&mut self) -> &mut Client {
        self.server.clients.get_mut(self.client).expect("the asking client is connected")
    }

    /// The client's user, unless that is allowed everything.
    pub fn restricted_user(&self) -> Option<&User> {
        let client = self.server.clients.get(self.client)?;
        if !client.flags.has(ClientFlags::RESTRICTED) {
            return None;
        }
        self.server.acl.user(&client.user)
    }

    /// The key names that the client may see in the selected database. None if it may see all.
    pub fn key_filter(&mut self) -> Option<KeyFilter> {
        let db = self.db_index();
        self.restricted_user()?.key_filter(db)
    }

    /// The selected database.
    pub fn db_index(&mut self) -> DbIndex {
        self.client().db
    }
}

/// A cursor over the arguments, for parsing options.
pub struct Args<'a> {
    argv: &'a [&'a [u8]],
    at: usize,
}

impl<'a> Args<'a> {
    /// Starts at argument `at`.
    pub fn new(argv: &'a [&'a [u8]], at: usize) -> Args<'a> {
        Args { argv, at }
    }

    /// Number of arguments left.
    pub fn left(&self) -> usize {
        self.argv.len().saturating_sub(self.at)
    }

    /// The position of the next argument.
    pub fn position(&self) -> usize {
        self.at
    }

    /// The next argument, if any.
    #[allow(clippy::should_implement_trait)]
    pub fn next(&mut self) -> Option<&'a [u8]> {
        let arg = self.argv.get(self.at).copied();
        self.at += usize::from(arg.is_some());
        arg
    }

    /// The next argument.
    ///
    /// # Errors
    /// A syntax error if there are no arguments left.
    pub fn required(&mut self) -> Result<&'a [u8], CommandError> {
        self.next().ok_or(CommandError::Syntax)
    }

    /// The next argument, an integer.
    ///
    /// # Errors
    /// If there are no arguments left, or the argument is not an integer.
    pub fn integer(&mut self) -> Result<i64, CommandError> {
        integer(self.required()?)
    }

    /// Consumes the next argument if it equals this word, ignoring case.
    pub fn take_word(&mut self, word: &str) -> bool {
        let is_word = self.argv.get(self.at).is_some_and(|arg| arg.eq_ignore_ascii_case(word.as_bytes()));
        self.at += usize::from(is_word);
        is_word
    }
}

/// Returns `bytes`, the memory size that the host reported, or 4 GiB if that is zero (unknown).
pub fn known_memory(bytes: usize) -> usize {
    if bytes == 0 { 4 << 30 } else { bytes }
}

/// Parses a database number: any 32-bit integer, even if no such database exists.
///
/// # Errors
/// If the argument is not a 32-bit integer.
pub fn database_number(arg: &[u8]) -> Result<i64, CommandError> {
    let number = integer(arg)?;
    if i32::try_from(number).is_err() {
        let text = format!("value is out of range, value must between {} and {}", i32::MIN, i32::MAX);
        return Err(CommandError::err(text));
    }
    Ok(number)
}

/// Parses an integer argument.
///
/// # Errors
/// If the argument is not an integer.
#[inline]
pub fn integer(arg: &[u8]) -> Result<i64, CommandError> {
    crate::base::number::parse_i64(arg).ok_or(CommandError::NotInteger)
}

/// Parses a blocking command's timeout in seconds. Returns milliseconds, rounded up; 0 means no timeout.
///
/// # Errors
/// If the argument is not a number, is negative, or the time is out of range.
pub fn timeout_ms(arg: &[u8], now: UnixMillis) -> Result<u64, CommandError> {
    let seconds = crate::base::number::parse_f64(arg).ok_or(CommandError::TimeoutNotFloat)?;
    if seconds < 0.0 {
        return Err(CommandError::TimeoutNegative);
    }
    let ms = (seconds * 1000.0).ceil();
    if ms >= (i64::MAX - now.0.max(0)) as f64 {
        return Err(CommandError::TimeoutRange);
    }
    Ok(ms as u64)
}

/// The timeout of a blocking command that is given in whole milliseconds; 0 for none.
///
/// # Errors
/// If the argument is not an integer, is negative, or the time is out of range.
pub fn timeout_whole_ms(arg: &[u8], now: UnixMillis) -> Result<u64, CommandError> {
    let refusal = || CommandError::err("timeout is not an integer or out of range");
    let ms = crate::base::number::parse_i64(arg).ok_or_else(refusal)?;
    if ms.checked_add(now.0.max(0)).is_none() {
        return Err(CommandError::TimeoutRange);
    }
    u64::try_from(ms).map_err(|_| CommandError::TimeoutNegative)
}

/// Parses a floating-point argument.
///
/// # Errors
/// If the argument is not a number.
pub fn float(arg: &[u8]) -> Result<f64, CommandError> {
    crate::base::number::parse_f64(arg).ok_or(CommandError::NotFloat)
}
