//! SLOWLOG and COMMANDLOG: the latest commands that took long, or whose request or reply was large.

use std::collections::{BTreeMap, VecDeque};

use crate::base::Table;
use crate::storage::alloc::good_size;

/// The kind of command log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogKind {
    Slow,
    LargeRequest,
    LargeReply,
}

/// One logged command.
#[derive(Clone, Debug)]
pub struct LogEntry {
    pub id: u64,
    /// Seconds since the epoch.
    pub time: i64,
    /// The duration in microseconds or the size in bytes, depending on the kind of log.
    pub value: u64,
    /// An upper bound for the command's CPU time, or 0 if that was not measured.
    pub cpu_us: u64,
    pub argv: Vec<Vec<u8>>,
    /// The number of arguments before they were abridged.
    pub argc: usize,
    pub client_addr: String,
    pub client_name: Vec<u8>,
}

/// One log.
#[derive(Clone, Debug, Default)]
pub struct Log {
    entries: VecDeque<LogEntry>,
    next_id: u64,
    /// The memory of the entries.
    bytes: usize,
    pub(crate) totals: Totals,
}

/// The number, sum and maximum of the values that a log has recorded.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Totals {
    pub(crate) count: u64,
    pub(crate) sum: u64,
    pub(crate) max: u64,
}

/// The three logs.
#[derive(Clone, Debug, Default)]
pub struct CommandLog {
    pub slow: Log,
    pub(crate) large_request: Log,
    pub(crate) large_reply: Log,
    /// The totals of the slow log for each command that it has recorded, by the command's number.
    pub(crate) slow_by_command: BTreeMap<u16, Totals>,
}

impl Totals {
    pub(crate) fn add(&mut self, value: u64) {
        self.count += 1;
        self.sum = self.sum.saturating_add(value);
        self.max = self.max.max(value);
    }
}

impl LogEntry {
    fn memory_bytes(&self) -> usize {
        let args: usize = self.argv.iter().map(|arg| good_size(arg.capacity()) + size_of::<Vec<u8>>()).sum();
        2 * size_of::<LogEntry>() + args + self.client_addr.len() + self.client_name.len()
    }
}

impl CommandLog {
    /// The memory of all three logs.
    #[inline]
    pub(crate) fn memory_bytes(&self) -> usize {
        self.slow.bytes + self.large_request.bytes + self.large_reply.bytes
    }

    /// Resets the counters of slow commands, but keeps the entries.
    pub fn reset_totals(&mut self) {
        self.slow.totals = Totals::default();
        self.slow_by_command.clear();
    }

    /// The log of this kind.
    pub fn of(&mut self, kind: LogKind) -> &mut Log {
        match kind {
            LogKind::Slow => &mut self.slow,
            LogKind::LargeRequest => &mut self.large_request,
            LogKind::LargeReply => &mut self.large_reply,
        }
    }
}

impl Log {
    /// Logs a command under the next ID, and keeps at most `len_max` entries.
    pub(crate) fn add(&mut self, entry: LogEntry, len_max: usize) {
        self.totals.add(entry.value);
        let entry = LogEntry { id: self.next_id, ..entry };
        self.bytes += entry.memory_bytes();
        self.entries.push_front(entry);
        self.next_id += 1;
        let dropped = self.entries.drain(len_max.min(self.entries.len())..);
        self.bytes -= dropped.map(|entry| entry.memory_bytes()).sum::<usize>();
        self.entries.shrink_if_sparse();
    }

    /// The entries, the latest first.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &LogEntry> {
        self.entries.iter()
    }

    /// Removes all entries.
    pub fn reset(&mut self) {
        self.entries = VecDeque::new();
        self.bytes = 0;
    }
}

/// A request as the logs keep it: at most `args_max` arguments of at most `arg_bytes_max` bytes, with notes about what
/// was left out.
pub(crate) fn abridged(argv: &[&[u8]], args_max: usize, arg_bytes_max: usize) -> Vec<Vec<u8>> {
    let mut kept: Vec<Vec<u8>> = Vec::with_capacity(argv.len().min(args_max));
    for (index, arg) in argv.iter().enumerate() {
        if index + 1 == args_max && argv.len() > args_max {
            kept.push(format!("... ({} more arguments)", argv.len() - index).into_bytes());
            break;
        }
        if arg.len() > arg_bytes_max {
            let mut short = arg[..arg_bytes_max].to_vec();
            short.extend_from_slice(format!("... ({} more bytes)", arg.len() - arg_bytes_max).as_bytes());
            kept.push(short);
        } else {
            kept.push(arg.to_vec());
        }
    }
    kept
}
