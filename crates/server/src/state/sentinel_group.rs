//! What a server outside a cluster knows of its sentinels and promotable replicas. `service::replication::stale_master`
//! acts on it.

use std::collections::{BTreeMap, BTreeSet};

use crate::base::{MonoTime, ReplOffset};

/// How long a sentinel or replica counts after it was last seen. Sentinels send INFO every ten seconds.
const MEMORY_US: u64 = 60_000_000;

#[derive(Debug, Default)]
pub(crate) struct SentinelGroup {
    russet_sentinel_seen_at: Option<MonoTime>,
    other_sentinel_seen_at: Option<MonoTime>,
    /// When each promotable replica was last connected, by its address.
    replicas: BTreeMap<String, MonoTime>,
    pub(crate) comparison: Option<Comparison>,
}

/// The state of a master that has restarted after a crash, and has executed no write since.
#[derive(Debug)]
pub(crate) struct Comparison {
    /// The last replication ID of the crashed process.
    pub(crate) crashed_replid: String,
    /// For an AOF whose end has no position, the last known offset of that history in it.
    pub(crate) torn_offset: Option<ReplOffset>,
    /// The number of promotable replicas of the crashed process.
    pub(crate) expected_replicas: usize,
    /// The addresses of the promotable replicas that have asked for a sync.
    pub(crate) compared: BTreeSet<String>,
    /// The keyspace's count of changes after loading.
    pub(crate) dirty: u64,
    pub(crate) began_at: MonoTime,
    pub(crate) stage: Stage,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    /// Writes are paused until the replicas have compared their data.
    Waiting,
    /// Writes are allowed. Until the first one, the master still yields to a late replica.
    Open,
    /// Writes are paused until the failover to a replica with newer data.
    Yielding { since: MonoTime },
}

impl SentinelGroup {
    /// Records a request of the client with this name, if that is a sentinel's command connection.
    pub(crate) fn note_request(&mut self, client_name: &[u8], now: MonoTime) {
        if !client_name.starts_with(b"sentinel-") {
            return;
        }
        if client_name.ends_with(b"-russet-cmd") {
            self.note_russet_sentinel(now);
        } else if client_name.ends_with(b"-cmd") {
            self.other_sentinel_seen_at = Some(now);
        }
    }

    pub(crate) fn note_russet_sentinel(&mut self, now: MonoTime) {
        self.russet_sentinel_seen_at = Some(now);
    }

    /// Whether there are sentinels, and all of them would promote a replica that has newer data than its master.
    pub(crate) fn has_only_russet_sentinels(&self, now: MonoTime) -> bool {
        let is_recent = |seen_at: Option<MonoTime>| seen_at.is_some_and(|at| now.since(at) <= MEMORY_US);
        is_recent(self.russet_sentinel_seen_at) && !is_recent(self.other_sentinel_seen_at)
    }

    /// Records the promotable replicas that are connected, and returns the number of those that were so recently.
    pub(crate) fn count_replicas(&mut self, connected: Vec<String>, now: MonoTime) -> usize {
        self.replicas.extend(connected.into_iter().map(|address| (address, now)));
        self.replicas.retain(|_, seen_at| now.since(*seen_at) <= MEMORY_US);
        self.replicas.len()
    }

    /// Forgets all that concerns the role of a master.
    pub(crate) fn handle_demotion(&mut self) {
        self.replicas.clear();
        self.comparison = None;
    }
}
