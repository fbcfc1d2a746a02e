//! Resource usage per slot, for CLUSTER SLOT-STATS. Nothing is counted unless `cluster-slot-stats-enabled` is set.
//!
//! The whole cost of a script or transaction is charged to the slot of its keys when it finishes. If it uses several
//! slots, it is not charged to any.

use crate::base::{SLOTS, Slot};
use crate::cluster::Cluster;
use crate::config;
use crate::keyspace::DbIndex;
use crate::spec::KeyFlags;
use crate::state::metrics::Metrics;

use crate::state::{ClientIndex, Clients, CommandId, CommandTable, Server};

/// The counters of one slot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// Microseconds that commands took.
    pub cpu_us: u64,
    /// Bytes of requests.
    pub bytes_in: u64,
    /// Bytes of replies, of messages to subscribers, and of the stream to replicas.
    pub bytes_out: u64,
}

impl Usage {
    fn add(&mut self, other: Usage) {
        self.cpu_us += other.cpu_us;
        self.bytes_in += other.bytes_in;
        self.bytes_out += other.bytes_out;
    }
}

/// The slots that the current request has used.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Touched {
    #[default]
    None,
    One(Slot),
    Several,
}

/// The counters of all slots.
#[derive(Debug, Default)]
pub struct SlotStats {
    /// Empty until something is counted.
    usage: Vec<Usage>,
    touched: Touched,
    /// The size of the current request, if it is an inline command.
    pub inline_bytes: Option<usize>,
    /// The cost of the current transaction before its first command executes.
    pub(crate) transaction: Usage,
}

impl SlotStats {
    /// The counters of a slot.
    pub fn of(&self, slot: Slot) -> Usage {
        self.usage.get(slot.index()).copied().unwrap_or_default()
    }

    /// Resets a slot's counters, because its owner has changed.
    pub(crate) fn forget(&mut self, slot: Slot) {
        if let Some(usage) = self.usage.get_mut(slot.index()) {
            *usage = Usage::default();
        }
    }

    /// Adds to the counters of a slot.
    pub(crate) fn add(&mut self, slot: Slot, usage: Usage) {
        if self.usage.is_empty() {
            self.usage = vec![Usage::default(); SLOTS];
        }
        self.usage[slot.index()].add(usage);
    }

    fn touch(&mut self, slot: Slot) {
        self.touched = match self.touched {
            Touched::None => Touched::One(slot),
            Touched::One(known) if known == slot => Touched::One(slot),
            _ => Touched::Several,
        };
    }

    /// Charges a request's cost to the slot that it used.
    pub(crate) fn charge(&mut self, usage: Usage) {
        if let Touched::One(slot) = std::mem::take(&mut self.touched) {
            self.add(slot, usage);
        }
    }
}

/// Whether slot statistics are enabled.
#[inline]
pub(crate) fn is_on(server: &Server) -> bool {
    server.config.cluster_slot_stats_enabled != config::SlotStats::NO
}

/// Records the slots that a command used, whether a client, a script or a transaction called it.
#[cold]
pub(crate) fn note_command(
    cluster: Option<&Cluster>,
    pinned_slot: Option<Slot>,
    metrics: &mut Metrics,
    commands: &CommandTable,
    id: CommandId,
    argv: &[&[u8]],
) {
    if cluster.is_none() {
        return;
    }
    for (at, flags) in commands.entry(id).info().find_keys(argv).unwrap_or_default() {
        if let Some(key) = argv.get(at) {
            let pinned_slot = if flags.has(KeyFlags::NOT_KEY) { None } else { pinned_slot };
            metrics.slot_stats.touch(pinned_slot.unwrap_or_else(|| Slot::of_key(key)));
        }
    }
}

/// The length in bytes of a request that is encoded as a RESP array.
pub(crate) fn request_bytes<T: AsRef<[u8]>>(argv: &[T]) -> usize {
    let line = |number: usize| number.checked_ilog10().unwrap_or(0) as usize + 4;
    line(argv.len()) + argv.iter().map(|arg| line(arg.as_ref().len()) + arg.as_ref().len() + 2).sum::<usize>()
}

/// The length of MULTI, the queued commands of a client and EXEC.
pub(crate) fn transaction_bytes(clients: &Clients, index: ClientIndex) -> usize {
    let multi = clients.get_at(index).and_then(|client| client.multi.as_ref());
    let queued = multi.map_or(0, |multi| multi.queue.iter().map(|queued| request_bytes(&queued.argv)).sum());
    request_bytes(&["MULTI"]) + queued + request_bytes(&["EXEC"])
}

/// The length of the SELECT that precedes a command in the replication stream, or 0 if none is needed.
pub(crate) fn select_bytes(selected: Option<DbIndex>, db: DbIndex) -> u64 {
    if selected == Some(db) { 0 } else { request_bytes(&["SELECT".to_owned(), db.0.to_string()]) as u64 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_as_long_as_on_the_wire() {
        assert_eq!(request_bytes(&["SET", "key", "value"]), b"*3\r\n$3\r\nSET\r\n$3\r\nkey\r\n$5\r\nvalue\r\n".len());
        assert_eq!(
            request_bytes(&["SET", "", "0123456789"]),
            b"*3\r\n$3\r\nSET\r\n$0\r\n\r\n$10\r\n0123456789\r\n".len()
        );
        assert_eq!(select_bytes(None, DbIndex(12)), 24);
    }
}
