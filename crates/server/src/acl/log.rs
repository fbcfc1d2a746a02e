//! The log of denials (ACL LOG), newest first. Similar denials share an entry.

use std::collections::VecDeque;

use crate::base::{Table, UnixMillis};
use crate::storage::alloc::good_size;

/// Similar denials within this many milliseconds are merged into one entry.
const SAME_MS: i64 = 60_000;

/// Why access was denied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    Auth,
    Command,
    Key,
    Channel,
    TlsCert,
    Database,
}

impl Reason {
    /// The name that ACL LOG reports.
    pub fn name(self) -> &'static str {
        match self {
            Reason::Auth => "auth",
            Reason::Command => "command",
            Reason::Key => "key",
            Reason::Channel => "channel",
            Reason::TlsCert => "tls-cert",
            Reason::Database => "database",
        }
    }
}

/// Where the request came from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Context {
    Toplevel,
    Multi,
    Lua,
}

impl Context {
    /// The name that ACL LOG reports.
    pub fn name(self) -> &'static str {
        match self {
            Context::Toplevel => "toplevel",
            Context::Multi => "multi",
            Context::Lua => "lua",
        }
    }
}

/// The details of a denial.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    pub reason: Reason,
    pub context: Context,
    /// The command, key, channel or database.
    pub object: Vec<u8>,
    pub user: Vec<u8>,
}

/// One entry of the log, which stands for one or more similar denials.
#[derive(Clone, Debug)]
pub struct Entry {
    /// What was denied.
    pub refusal: Refusal,
    /// The number of occurrences.
    pub count: u64,
    /// The entry's ID.
    pub id: u64,
    /// The time of the first occurrence.
    pub created: UnixMillis,
    /// The time of the latest occurrence.
    pub updated: UnixMillis,
    /// The client that was denied last, as CLIENT LIST shows it.
    pub client: String,
}

/// See the module documentation.
#[derive(Debug, Default)]
pub struct Log {
    entries: VecDeque<Entry>,
    next_id: u64,
    /// The memory of the entries.
    bytes: usize,
}

impl Entry {
    fn memory_bytes(&self) -> usize {
        let texts = [self.refusal.object.capacity(), self.refusal.user.capacity(), self.client.capacity()];
        2 * size_of::<Entry>() + texts.into_iter().map(good_size).sum::<usize>()
    }
}

impl Log {
    /// Records a denial. The log keeps at most `max` entries.
    pub(crate) fn add(&mut self, refusal: Refusal, client: String, now: UnixMillis, max: usize) {
        let is_same = |entry: &Entry| entry.refusal == refusal && now.0 - entry.created.0 <= SAME_MS;
        let known = self.entries.iter().position(is_same).and_then(|at| self.entries.remove(at));
        let entry = match known {
            Some(entry) => {
                self.bytes -= entry.memory_bytes();
                Entry { count: entry.count + 1, updated: now, client, ..entry }
            }
            None => {
                self.next_id += 1;
                Entry { refusal, count: 1, id: self.next_id - 1, created: now, updated: now, client }
            }
        };
        self.bytes += entry.memory_bytes();
        self.entries.push_front(entry);
        for dropped in self.entries.drain(max.min(self.entries.len())..) {
            self.bytes -= dropped.memory_bytes();
        }
        self.entries.shrink_if_sparse();
    }

    /// Forgets all entries.
    pub fn clear(&mut self) {
        self.entries = VecDeque::new();
        self.bytes = 0;
    }

    /// The memory of the log.
    #[inline]
    pub(crate) fn memory_bytes(&self) -> usize {
        self.bytes
    }

    /// The entries, the newest first.
    pub fn entries(&self) -> impl ExactSizeIterator<Item = &Entry> {
        self.entries.iter()
    }
}
