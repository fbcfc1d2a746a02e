//! The accounts of working memory: everything that a server allocates besides its data.
//!
//! A buffer that changes threads, or outlives the code that created it, carries a `Charge`. Buffers that the event loop
//! can measure in constant time are added by `state::memory` instead.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// The subsystem to which working memory is charged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Account {
    /// Copies of entries for saves, AOF rewrites and full syncs, and the deleted or changed values that these keep
    /// alive.
    Snapshots,
    /// The replication log, buffers for replicas and from the master, and the cluster bus.
    Replication,
    /// Commands that are not written to the AOF yet.
    Aof,
    /// Keys and commands in flight to another shard.
    SlotMigration,
    /// Connections, subscriptions, the tracking table, and the event loop's tables and queues.
    Connections,
    /// Unexecuted requests and queued transactions.
    ClientInput,
    /// Unread replies, and the deleted values that they retain.
    ClientOutput,
    /// Unread Pub/Sub messages, MONITOR lines and client-side caching invalidations.
    Pushes,
    /// Running search queries and open cursors.
    Queries,
    /// Lua states and the sources of scripts.
    Scripts,
    /// The slow log, the logs of large requests and replies, the ACL log, and the samples of hot keys.
    CommandLog,
    /// Requests and responses of the web console.
    Http,
    /// Deleted values that wait for the lazy-free thread.
    LazyFree,
    /// Values that are being compressed, samples for dictionaries, and the queues of keys.
    Compression,
    /// The links of the proxy port, and its requests and replies in flight.
    Proxy,
    /// The samples and counters of CACHE.STATS.
    CacheStats,
}

/// The charged bytes of each account. Clones share the counters.
#[derive(Clone, Debug, Default)]
pub struct Ledger(Arc<[AtomicUsize; Account::ALL.len()]>);

/// Bytes that count toward an account until this value is dropped.
#[derive(Debug)]
pub struct Charge {
    ledger: Ledger,
    account: Account,
    bytes: AtomicUsize,
}

impl Account {
    /// All accounts, in the order of their discriminants.
    pub const ALL: [Account; 16] = [
        Account::Snapshots,
        Account::Replication,
        Account::Aof,
        Account::SlotMigration,
        Account::Connections,
        Account::ClientInput,
        Account::ClientOutput,
        Account::Pushes,
        Account::Queries,
        Account::Scripts,
        Account::CommandLog,
        Account::Http,
        Account::LazyFree,
        Account::Compression,
        Account::Proxy,
        Account::CacheStats,
    ];

    /// The name in INFO, MEMORY STATS and metrics.
    pub fn name(self) -> &'static str {
        match self {
            Account::Snapshots => "snapshots",
            Account::Replication => "replication",
            Account::Aof => "aof",
            Account::SlotMigration => "slot_migration",
            Account::Connections => "connections",
            Account::ClientInput => "client_input",
            Account::ClientOutput => "client_output",
            Account::Pushes => "pushes",
            Account::Queries => "queries",
            Account::Scripts => "scripts",
            Account::CommandLog => "command_log",
            Account::Http => "http",
            Account::LazyFree => "lazy_free",
            Account::Compression => "compression",
            Account::Proxy => "proxy",
            Account::CacheStats => "cache_stats",
        }
    }
}

impl Ledger {
    /// Charges `bytes` to an account.
    pub fn charge(&self, account: Account, bytes: usize) -> Charge {
        let charge = Charge { ledger: self.clone(), account, bytes: AtomicUsize::new(0) };
        charge.add(bytes);
        charge
    }

    /// The sum of an account's charges.
    #[inline]
    pub fn bytes_of(&self, account: Account) -> usize {
        self.0[account as usize].load(Relaxed)
    }
}

impl Charge {
    #[inline]
    pub fn bytes(&self) -> usize {
        self.bytes.load(Relaxed)
    }

    pub fn add(&self, bytes: usize) {
        self.bytes.fetch_add(bytes, Relaxed);
        self.ledger.0[self.account as usize].fetch_add(bytes, Relaxed);
    }

    /// Lowers the charge by `bytes`, but not below zero. Only one thread may change a charge at a time.
    pub fn subtract(&self, bytes: usize) {
        self.add(bytes.min(self.bytes()).wrapping_neg());
    }

    pub fn set(&mut self, bytes: usize) {
        let old = std::mem::replace(self.bytes.get_mut(), bytes);
        // The ledger changes in one operation, so that another thread never sees the account without this charge.
        let total = self.ledger.0[self.account as usize].fetch_add(bytes.wrapping_sub(old), Relaxed);
        debug_assert!(old <= total, "an account includes each of its charges");
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.set(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_account_is_the_sum_of_its_live_charges() {
        let ledger = Ledger::default();
        let (mut first, second) = (ledger.charge(Account::Aof, 100), ledger.charge(Account::Aof, 20));
        first.set(30);
        second.add(3);
        second.subtract(2);
        assert_eq!((ledger.bytes_of(Account::Aof), ledger.bytes_of(Account::Http)), (51, 0));
        drop((first, second));
        assert_eq!(ledger.bytes_of(Account::Aof), 0);
        assert!(Account::ALL.iter().enumerate().all(|(index, account)| *account as usize == index));
    }
}
