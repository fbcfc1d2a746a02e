//! What a handler gets to see. Handlers of data commands see keys; only handlers of server-side commands see the
//! server.

use crate::base::time::{Now, UnixMillis};
use crate::config::Config;
use crate::keyspace::{Db, DbIndex, OnDue};
use crate::resp::{CommandError, Reply};
use crate::storage::Shared;

use super::client::{Client, ClientId};
use super::propagation::Propagation;
use super::table::CommandId;
use super::workers::Prepared;
use super::{DebugSwitches, Server};

/// The index of an argument that has an allocation of its own, and its bytes.
pub type BigArg = (usize, Shared<Vec<u8>>);

/// The context of a data command.
pub struct DataContext<'a> {
    /// The selected database; `db.at` leads to other databases, `db.keyspace()` to what all databases share.
    pub db: Db<'a>,
    /// The request; `argv[0]` is the command's name as the client wrote it.
    pub argv: &'a [&'a [u8]],
    /// The reply. A handler that returns an error must not have written anything here.
    pub reply: Reply<'a>,
    /// The frozen time.
    pub now: UnixMillis,
    /// The limits that the operator set.
    pub config: &'a Config,
    /// Is the command forbidden to wait (in MULTI and scripts)?
    pub deny_blocking: bool,
    /// May the client's user read every key?
    pub reads_every_key: bool,
    /// Switches of DEBUG.
    pub debug: &'a DebugSwitches,
    /// Kept from one run of the request to the next: see `Outcome::Prepare`.
    pub prepared: &'a mut Option<Prepared>,
    pub propagation: &'a mut Propagation,
    pub(crate) bigs: &'a [BigArg],
}

impl DataContext<'_> {
    /// Sends this command to the append-only file and the replicas instead of the request.
    pub fn propagate_as(&mut self, argv: &[&[u8]]) {
        self.propagation.instead(self.db.index(), argv);
    }

    /// Has this expiry time passed, so that the key can be deleted at once? False while commands of an append-only file
    /// or a master are replayed: later commands may count on the key.
    pub fn has_passed(&mut self, at: i64) -> bool {
        at <= self.now.0 && self.db.keyspace().policy.on_due != OnDue::Ignore
    }

    /// Does the command come from a master or an append-only file? Such a command already states the result that it had
    /// there.
    pub fn is_repeated(&mut self) -> bool {
        self.db.keyspace().policy.on_due == OnDue::Ignore
    }

    /// May a command grow a string to `len` bytes? A command from a master or the AOF has succeeded under the
    /// `proto-max-bulk-len` that was in force there, so only the machine's memory bounds it.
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

    /// The allocation of a long argument, which a value can keep without copying. None for short arguments.
    pub fn big_arg(&self, index: usize) -> Option<Shared<Vec<u8>>> {
        self.bigs.iter().find(|(at, _)| *at == index).map(|(_, bytes)| bytes.clone())
    }
}

/// The context of a server-side command.
pub struct ServerContext<'a> {
    /// The server. It holds the asking client too, whose output is lent to `reply` while the command runs.
    pub server: &'a mut Server,
    /// The client that sent the command.
    pub client: ClientId,
    /// The request.
    pub argv: &'a [&'a [u8]],
    /// Where the reply goes.
    pub reply: Reply<'a>,
    /// The frozen time.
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
    /// Never: the asking client exists while its command runs.
    pub fn client(&mut self) -> &mut Client {
        self.server.clients.get_mut(self.client).expect("the asking client is connected")
    }

    /// Keeps an argument out of logs and from monitors.
    pub fn redact(&mut self, index: usize) {
        self.server.redacted.push(index);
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
    /// If there are no arguments left, or the argument is no integer.
    pub fn integer(&mut self) -> Result<i64, CommandError> {
        integer(self.required()?)
    }

    /// Steps over the next argument if it is this word, in upper or lower case.
    pub fn take_word(&mut self, word: &str) -> bool {
        let is_word = self.argv.get(self.at).is_some_and(|arg| arg.eq_ignore_ascii_case(word.as_bytes()));
        self.at += usize::from(is_word);
        is_word
    }
}

/// A size of memory that the host has reported, or 4 GiB if it has reported none.
pub fn known_memory(bytes: usize) -> usize {
    if bytes == 0 { 4 << 30 } else { bytes }
}

/// The number of a database: any integer of 32 bits, even if no such database exists.
///
/// # Errors
/// If the argument is no integer of 32 bits.
pub fn database_number(arg: &[u8]) -> Result<i64, CommandError> {
    let number = integer(arg)?;
    if i32::try_from(number).is_err() {
        let text = format!("value is out of range, value must between {} and {}", i32::MIN, i32::MAX);
        return Err(CommandError::err(text));
    }
    Ok(number)
}

/// An argument that must be an integer.
///
/// # Errors
/// If it is not.
#[inline]
pub fn integer(arg: &[u8]) -> Result<i64, CommandError> {
    crate::base::number::parse_i64(arg).ok_or(CommandError::NotInteger)
}

/// The timeout of a blocking command, given in seconds: milliseconds, rounded up; 0 for none.
///
/// # Errors
/// If the argument is no number, is negative, or the time is out of range.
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
/// If the argument is no integer, is negative, or the time is out of range.
pub fn timeout_whole_ms(arg: &[u8], now: UnixMillis) -> Result<u64, CommandError> {
    let refusal = || CommandError::err("timeout is not an integer or out of range");
    let ms = crate::base::number::parse_i64(arg).ok_or_else(refusal)?;
    if ms.checked_add(now.0.max(0)).is_none() {
        return Err(CommandError::TimeoutRange);
    }
    u64::try_from(ms).map_err(|_| CommandError::TimeoutNegative)
}

/// An argument that must be a number.
///
/// # Errors
/// If it is not.
pub fn float(arg: &[u8]) -> Result<f64, CommandError> {
    crate::base::number::parse_f64(arg).ok_or(CommandError::NotFloat)
}
