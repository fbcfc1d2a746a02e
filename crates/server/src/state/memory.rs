//! How the allocated memory divides into data and the accounts of working memory, and the budget of each account.
//! Deliberately absent: the reactions to pressure (`dispatch::{memory, backpressure}`, `service::memory`).
//!
//! The allocator's total is exact, and each owner reports its own memory, so the data are the difference. Unlike a sum
//! over all writes, this cannot drift. An owner that cannot be exact overstates its memory, which evicts nothing.
//!
//! *Working memory* is everything but the data, such as buffers and the copies of a snapshot. An `Account` is one kind
//! of it. `Pressure::headroom_beside(n)` is how much the process can safely allocate in addition to `n` bytes.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use crate::base::{Account, MonoTime};
use crate::replication::log;
use crate::resp::Output;
use crate::resp::output::Spill;
use crate::storage::alloc;
use crate::storage::alloc::thread_allocated_bytes;

use super::paid_defrag::PaidDefrag;
use super::pressure::{Level, Pressure, UNLIMITED};
use super::tls_sessions::TLS_SESSION_BYTES;
use super::uploads::Uploads;
use super::{ClientId, Server};

/// The web console's buffers, which have their own limit. Process-wide, like the allocator's counters.
pub static CONSOLE_BYTES: AtomicUsize = AtomicUsize::new(0);

/// The default of `working-memory` is `ALLOWANCE_MIN` bytes, or `1 / ALLOWANCE_DIVISOR` of `maxmemory` if that is more.
const ALLOWANCE_MIN: usize = 64 << 20;
const ALLOWANCE_DIVISOR: usize = 10;
/// The budget never falls below this, however close the process is to its limit.
pub(crate) const BUDGET_MIN: usize = 4 << 20;
/// A single upload evicts keys early once it takes `1 / UNFINISHED_DIVISOR` of `working-memory`.
const UNFINISHED_DIVISOR: usize = 4;
/// While pauses bound the client buffers, those evict nothing below this many eighths of `working-memory`.
const PAUSABLE_EIGHTHS: usize = 5;
/// Client buffers may take `1 / EXEMPTION_DIVISOR` of the process's spare memory without evicting.
const EXEMPTION_DIVISOR: usize = 2;
/// `1 / SLACK_DIVISOR` of the budget is kept for allocations that cannot be delayed.
const SLACK_DIVISOR: usize = 4;
/// Whatever the other accounts hold, an account never waits below `1 / RESERVE_DIVISOR` of the budget.
const RESERVE_DIVISOR: usize = 16;
/// The same for snapshots, whose scan alone keeps a window in flight.
const SNAPSHOT_RESERVE_DIVISOR: usize = 4;
/// Whatever the other accounts hold, an account never refuses work below `1 / UNREFUSED_DIVISOR` of the budget.
const UNREFUSED_DIVISOR: usize = 4;
/// Pausing readers is harmless, so it begins at `1 / PAUSE_DIVISOR` of the budget.
const PAUSE_DIVISOR: usize = 2;
/// `1 / EQUAL_SHARES_DIVISOR` of the replies' limit is divided equally among the clients.
const EQUAL_SHARES_DIVISOR: usize = 4;
/// The allocator's size classes add less than `1 / ROUNDING_DIVISOR` to a buffer.
const ROUNDING_DIVISOR: usize = 4;
/// A scan may have `1 / SCAN_WINDOW_DIVISOR` of the budget in flight, within the following bounds.
const SCAN_WINDOW_DIVISOR: usize = 8;
const SCAN_WINDOW_MIN: usize = 512 << 10;
pub(crate) const SCAN_WINDOW_MAX: usize = 8 << 20;
/// However little memory is free, a link of the cluster bus may queue `1 / BUS_QUEUE_DIVISOR` of the margin.
const BUS_QUEUE_DIVISOR: usize = 8;
/// Writers do not wait for the lazy-free thread to free fewer bytes.
const AWAITED_FREEING_MIN: usize = 2 << 20;

/// The current memory limits, and the state of the mechanisms that enforce them.
#[derive(Debug, Default)]
pub struct Memory {
    /// The limit of the data: `maxmemory`, or `Pressure::data_cap` if that is lower. Zero is no limit.
    pub data_limit: usize,
    /// The lowest of the machine's memory, the cgroup's limit and `process-memory-limit`. Zero if unknown.
    pub process_limit: usize,
    /// The lower of the machine's memory and the cgroup's limit.
    pub host_limit: usize,
    /// Can the memory gates affect a request? Caches `data_limit > 0 || delays_writers()`.
    pub is_gated: bool,
    pub(crate) pressure: Pressure,
    /// The state of each account in `BACKLOGGED`, in the same order.
    pub(crate) backlogs: [Backlog; 3],
    /// The directive, as `Server::follow_memory_limits` last saw it.
    maxmemory: usize,
    /// The memory up to which an excess over the data's limit is *old*: no writer has caused it, so none waits for it.
    pub(crate) old_excess_end: usize,
    /// Has eviction yet to free what writers have added?
    pub(crate) has_eviction_debt: bool,
    pub(crate) paid_defrag: PaidDefrag,
    pub(crate) uploads: Uploads,
    /// Refers to the token of a purge on the lazy-free thread, until `service::memory::room` sees that it has ended.
    /// Writers therefore get a turn between two purges.
    pub(crate) purge: Option<Weak<()>>,
    /// Do writers wait for eviction or for pages? Only `service::memory` ends the wait, so that it can resume the
    /// delayed writers before any later write executes.
    pub(crate) awaits_room: bool,
    /// Clients whose writes wait for room, or for a backlog to shrink.
    pub(crate) delayed: Vec<ClientId>,
    /// Bytes of pushes since their account was last checked.
    pub(crate) pushed_bytes: usize,
    /// Has a waiting write ended a client's output pause, so that unread replies can grow without bound?
    pub(crate) has_unbounded_replies: bool,
    /// The files for unsent replies that would take the process to its limit.
    pub(crate) spill: Arc<Spill>,
    /// `Disk::full_errors`, as cron last read it.
    pub(crate) disk_full_errors: u64,
    /// Until when a failed save is retried, because spilled replies may have caused its failure.
    pub(crate) retries_save_until: MonoTime,
    /// When `Pressure::charges` are measured again.
    pub(crate) charges_read_due: MonoTime,
    /// The `total_net_output_bytes` above which socket buffers are measured without waiting for cron.
    pub(crate) probe_above_sent: u64,
    /// The `Server::intake_bytes` above which the resident memory is read without waiting for cron.
    pub(crate) probe_above_intake: u64,
    /// The memory of the cluster bus without its unsent output, as cron last measured it.
    pub(crate) bus_bytes: usize,
    /// `Budget::bytes`, as last computed.
    pub(crate) budget_bytes: usize,
    pub probe: Probe,
    pub eviction: super::Eviction,
    /// Bytes of empty reply buffers kept for the next turn. They hold no data, so `used_memory` leaves them out.
    pub pooled_bytes: usize,
    /// Bytes in use at startup.
    pub startup_memory: usize,
    /// The memory of all clients, which maxmemory-clients limits.
    pub client_memory: usize,
    pub(crate) defrag_progress: super::defrag_progress::DefragProgress,
}

/// The accounts that grow with writes, and delay writers instead of discarding anything.
pub(crate) const BACKLOGGED: [Account; 3] = [Account::Snapshots, Account::Aof, Account::SlotMigration];

/// The state of one account of `BACKLOGGED`.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Backlog {
    /// When the current delay of writers began.
    pub(crate) delayed_since: Option<MonoTime>,
    /// The bytes of free process memory that the account may use beyond its budget, because its consumer (a disk or a
    /// link) is slow.
    pub(crate) overdraft: usize,
    /// The consumer's progress at `delayed_since`.
    pub(crate) progress: u64,
}

/// When the process's resident memory is next read, and the result of earlier readings.
#[derive(Debug, Default)]
pub struct Probe {
    /// The allocated bytes above which the resident memory is read without waiting for cron.
    pub above: usize,
    pub(crate) limit_read_at: MonoTime,
    pub(crate) purged_at: MonoTime,
    /// The resident size at which memory was last released to stay below the process's limit. Zero while the resident
    /// size is below the high-water mark.
    pub(crate) relieved_bytes: usize,
}

/// The memory of a server at one moment.
#[derive(Clone, Copy, Debug)]
pub struct Usage {
    accounts: [usize; Account::ALL.len()],
    /// The part of `Account::Connections` that cached TLS sessions take.
    tls_session_bytes: usize,
    /// The sum of all accounts.
    pub working: usize,
    /// Keys, values, their tables, indexes and leases, and the server's fixed structures.
    pub data: usize,
}

/// A `Usage` with its limits.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Budget {
    pub(crate) usage: Usage,
    /// The budget of all accounts together, excluding the replication backlog.
    pub(crate) bytes: usize,
    /// The replication backlog is configured explicitly, so it does not reduce the budget of other working memory.
    pub(crate) backlog_bytes: usize,
    /// The cache statistics do not reduce that budget either, unless the process lacks the memory for both.
    cache_stats_bytes: usize,
    /// The working memory that the process could hold, whatever `maxmemory` is.
    process_bytes: usize,
    /// The budget `bytes` without the unused part of `maxmemory`, which the data may claim at any time.
    firm_bytes: usize,
    /// The part of the budget that is reserved for allocations that cannot be delayed.
    slack_bytes: usize,
}

impl Memory {
    /// Do any writers have to wait, for room or for a backlog?
    #[inline]
    pub fn delays_writers(&self) -> bool {
        self.awaits_room || self.backlogs.iter().any(|backlog| backlog.delayed_since.is_some())
    }

    /// Does the backlog of this account delay writers?
    pub(crate) fn is_delayed_by(&self, account: Account) -> bool {
        BACKLOGGED.iter().zip(&self.backlogs).any(|(of, backlog)| *of == account && backlog.delayed_since.is_some())
    }

    /// The bytes that the scan of a snapshot or a slot migration may have in flight.
    pub(crate) fn scan_window(&self) -> usize {
        (self.budget_bytes / SCAN_WINDOW_DIVISOR).clamp(SCAN_WINDOW_MIN, SCAN_WINDOW_MAX)
    }

    /// Allows a connection's output to spill unsent replies to the files of `spill`.
    pub fn allow_spill(&self, out: &mut Output) {
        self.spill.attach(out);
    }

    /// The allocator's total up to which nothing has to be evicted, whatever the accounts hold.
    #[inline]
    pub fn certainly_safe_bytes(&self) -> usize {
        self.data_limit.saturating_sub(self.pressure.copy_shortfall)
    }

    /// Declares any current excess over the data's limit to be old.
    pub(crate) fn forgive_excess(&mut self) {
        self.old_excess_end = alloc::used_memory();
    }

    /// Updates `is_gated`.
    pub(crate) fn update_gate(&mut self) {
        self.is_gated = self.data_limit > 0 || self.delays_writers();
    }
}

impl Usage {
    /// The bytes of one account.
    #[inline]
    pub fn bytes_of(&self, account: Account) -> usize {
        self.accounts[account as usize]
    }
}

impl Budget {
    /// The size at which the owner of `account` must wait or spill to disk. It is the part of the budget that the other
    /// accounts leave, but at least the account's reserve.
    pub(crate) fn limit_of(&self, account: Account) -> usize {
        let backlog = if account == Account::Replication { self.backlog_bytes } else { 0 };
        let share = self.share_of(account, self.bytes - self.slack_bytes);
        let reserve = self.reserve_of(account) + backlog;
        share.max(reserve)
    }

    /// Like `limit_of`, for an owner that may use all of the process's free memory.
    pub(crate) fn free_limit_of(&self, account: Account) -> usize {
        let share = self.share_of(account, self.process_bytes.saturating_sub(self.slack_bytes));
        share.max(self.limit_of(account))
    }

    /// Must the account's owner wait or spill?
    pub(crate) fn is_reached(&self, account: Account) -> bool {
        self.usage.bytes_of(account) >= self.limit_of(account)
    }

    /// Whether the owner of `account` must refuse work.
    pub(crate) fn is_exhausted(&self, account: Account) -> bool {
        let limit = self.share_of(account, self.bytes).max(self.bytes / UNREFUSED_DIVISOR);
        self.usage.bytes_of(account) > limit
    }

    /// Whether a client with `own_bytes` of unread replies must pause. `unread_bytes` is the length of all clients'
    /// unread replies. Each client has a share that no other client's backlog can take.
    pub(crate) fn pauses_reader(&self, own_bytes: usize, unread_bytes: usize, client_count: usize) -> bool {
        let share = self.share_of(Account::ClientOutput, self.firm_bytes / PAUSE_DIVISOR);
        let limit = share.max(self.firm_bytes / RESERVE_DIVISOR);
        // Replies can be longer than their account shows, because they share strings with the keyspace.
        let total_bytes = unread_bytes.max(self.usage.bytes_of(Account::ClientOutput));
        if total_bytes < limit {
            return false;
        }
        // A client below its share is never paused.
        let own_share = limit / EQUAL_SHARES_DIVISOR / client_count;
        own_bytes >= own_share
    }

    /// The part of a budget of `bytes` that the other accounts leave for `account`.
    fn share_of(&self, account: Account, bytes: usize) -> usize {
        // The backlog, the cache statistics and TLS sessions are working memory, but come on top of the budget.
        let total_bytes = bytes + self.backlog_bytes + self.cache_stats_bytes + self.usage.tls_session_bytes;
        let used_by_others = self.usage.working - self.usage.bytes_of(account);
        total_bytes.saturating_sub(used_by_others)
    }

    /// The bytes that `account` may hold without waiting, whatever the other accounts hold.
    fn reserve_of(&self, account: Account) -> usize {
        /// The minimum reserve for snapshots, which covers the writer's buffers and the smallest window of the scan.
        const SNAPSHOT_RESERVE_MIN: usize = 3 << 20;
        match account {
            Account::Snapshots => SNAPSHOT_RESERVE_MIN.max(self.bytes / SNAPSHOT_RESERVE_DIVISOR),
            _ => self.bytes / RESERVE_DIVISOR,
        }
    }
}

impl Server {
    /// Measures the data and all accounts.
    pub fn memory_usage(&self) -> Usage {
        let ledger = self.keyspace.ledger();
        let mut accounts = Account::ALL.map(|account| ledger.bytes_of(account));
        let clients = self.clients.usage();
        // The buffer of propagated commands serves both the AOF and replication, but is counted only once.
        let propagated = if self.persistence.aof.writer.is_some() { Account::Aof } else { Account::Replication };
        let mut add = |account: Account, bytes: usize| accounts[account as usize] += bytes;
        add(propagated, self.propagation.memory_bytes());
        // `clients.peer` is the output buffered for replicas and other nodes.
        add(Account::Replication, self.replication_bytes() + clients.peer);
        add(Account::Aof, self.persistence.aof.writer.as_ref().map_or(0, |writer| writer.memory_bytes()));
        if !self.slot_moves.exports.is_empty() || !self.migrations.unsent.is_empty() {
            add(Account::SlotMigration, self.slot_moves.memory_bytes() + self.migrations.memory_bytes());
        }
        let tables = self.tracking.memory_bytes() + self.pubsub.memory_bytes() + self.blocking.memory_bytes();
        let tables = tables + self.watches.name_bytes();
        let tls_session_bytes = TLS_SESSION_BYTES.load(Ordering::Relaxed);
        add(Account::Connections, clients.connection + tables + tls_session_bytes);
        add(Account::ClientInput, clients.input);
        // The pool holds empty reply buffers for reuse.
        add(Account::ClientOutput, clients.replies + self.memory.pooled_bytes);
        add(Account::Pushes, clients.pushes);
        add(Account::Scripts, self.scripting.allocated_bytes());
        add(Account::CommandLog, self.metrics.commandlog.memory_bytes() + self.acl.log.memory_bytes());
        add(Account::CommandLog, self.metrics.hotkeys.memory_bytes());
        add(Account::Compression, self.keyspace.compression.memory_bytes());
        add(Account::Http, CONSOLE_BYTES.load(Ordering::Relaxed));
        let working = accounts.iter().sum();
        Usage { accounts, tls_session_bytes, working, data: alloc::used_memory().saturating_sub(working) }
    }

    /// Measures the memory, and computes its limits.
    pub(crate) fn memory_budget(&self) -> Budget {
        let usage = self.memory_usage();
        // The backlog is the part of the replication log's memory that `repl-backlog-size` covers.
        let backlog_bytes = self.mem_total_replication_buffers().min(self.config.repl_backlog_size as usize);
        let cache_stats_bytes = usage.bytes_of(Account::CacheStats);
        let unbudgeted_bytes = backlog_bytes + cache_stats_bytes + usage.tls_session_bytes;
        let process_bytes = self.memory.pressure.headroom_beside(usage.data + unbudgeted_bytes);
        // The statistics come on top of the budget only as far as the process has memory beyond the minimum budget.
        let cache_stats_bytes = cache_stats_bytes.min(process_bytes.saturating_sub(BUDGET_MIN));
        // The budget is `working-memory` plus the unused part of the data's limit, as far as the process can hold it.
        // Without a limit on the data, only the process's limit bounds the budget.
        let data_limit = self.memory.data_limit;
        let firm = if data_limit == 0 { UNLIMITED } else { self.working_allowance() };
        let unused = data_limit.saturating_sub(usage.data);
        let bounded = |bytes: usize| bytes.min(process_bytes).clamp(BUDGET_MIN, UNLIMITED);
        let bytes = bounded(firm.saturating_add(unused));
        let firm_bytes = bounded(firm);
        let slack_bytes = firm_bytes.min(self.working_allowance()) / SLACK_DIVISOR;
        debug_assert!(firm_bytes <= bytes, "the firm budget is a part of the whole budget");
        Budget { usage, bytes, backlog_bytes, cache_stats_bytes, process_bytes, firm_bytes, slack_bytes }
    }

    /// A counter of the bytes that may have touched new pages: all allocations, and all input, which fills buffers that
    /// were allocated earlier. Unlike the allocator's total, it rises while a full cache replaces its keys.
    #[inline]
    pub(crate) fn intake_bytes(&self) -> u64 {
        thread_allocated_bytes() + self.stats.total_net_input_bytes + self.stats.total_net_repl_input_bytes
    }

    /// Is the lazy-free thread about to free or purge enough memory to be worth a wait?
    pub(crate) fn is_freeing_much(&self) -> bool {
        self.memory.purge.is_some() || self.keyspace.ledger().bytes_of(Account::LazyFree) >= AWAITED_FREEING_MIN
    }

    /// Must writers, a master's stream and a load wait for defragmentation or lazy freeing to return pages?
    pub(crate) fn awaits_pages(&self) -> bool {
        self.is_defrag_behind() || self.is_freeing_much() && self.lacks_room_while_freeing()
    }

    /// A load waits earlier than writers do, because its decoder runs ahead by megabytes.
    fn lacks_room_while_freeing(&self) -> bool {
        let pressure = &self.memory.pressure;
        let freeing_bytes = self.keyspace.ledger().bytes_of(Account::LazyFree);
        pressure.level >= Level::AboveTarget
            || self.persistence.loading.is_some() && pressure.lacks_headroom_for(freeing_bytes)
    }

    /// The effective value of `working-memory`.
    #[inline]
    pub fn working_allowance(&self) -> usize {
        match self.config.working_memory as usize {
            0 => ALLOWANCE_MIN.max(self.config.maxmemory as usize / ALLOWANCE_DIVISOR),
            bytes => bytes.max(BUDGET_MIN),
        }
    }

    /// The bytes that a link of the cluster bus may have queued. `end_bytes` are those of its oldest and its newest
    /// packet. By default, the packets between them may take as much as the process has left, so one large message never
    /// closes a link.
    pub fn bus_queue_bytes_max(&self, end_bytes: usize) -> usize {
        if self.config.cluster_link_sendbuf_limit > 0 {
            return self.config.cluster_link_sendbuf_limit as usize;
        }
        let pressure = &self.memory.pressure;
        let free_bytes = pressure.headroom_beside(alloc::used_memory());
        end_bytes + free_bytes.max(pressure.margin / BUS_QUEUE_DIVISOR)
    }

    /// The working memory that counts toward the data's limit, and so evicts keys.
    ///
    /// Eviction maintains the invariant `data + displacing_bytes <= data_limit`. The result is the part of
    /// `unpausable_bytes` above an exemption, so both of these hold once eviction has caught up:
    ///
    /// ```text
    /// data                    <= data_limit
    /// data + unpausable_bytes <= data_limit + exemption,   where exemption <= working-memory
    /// ```
    ///
    /// Snapshots, replication, the AOF and the replies of paused clients are never part of the result.
    ///
    /// The exemption is `working-memory`, or half of the process's free memory if that is less. Two cases modify it:
    /// - While pausing bounds the client buffers, they evict nothing until they exceed 5/8 of `working-memory`.
    /// - Otherwise there is no such threshold, and `working-memory` is first subtracted from the free memory.
    #[inline]
    pub(crate) fn displacing_bytes(&self, usage: &Usage) -> usize {
        let allowance = self.working_allowance();
        // Nothing bounds the replies of a client with a waiting write, the largest upload, or a queued transaction.
        let has_large_input = self.has_large_upload() || self.clients.usage().unfinished > allowance;
        let is_unbounded = self.memory.has_unbounded_replies || has_large_input;
        // Readers are paused at half of the allowance, before their replies reach this threshold.
        let threshold = if is_unbounded { 0 } else { allowance / 8 * PAUSABLE_EIGHTHS };
        // Client buffers are a part of the working memory, so they need not be summed in this case.
        if usage.working <= threshold {
            return 0;
        }
        let unpausable_bytes = self.unpausable_bytes(usage);
        let client_bytes = unpausable_bytes + self.clients.paused_usage().replies;
        if client_bytes <= threshold {
            return 0;
        }
        // In a tight container eviction begins earlier, because it lowers the resident memory only slowly.
        let free_bytes = self.memory.pressure.headroom_beside(usage.data + usage.working);
        // Unbounded buffers must leave free memory for the next large request or reply.
        let spare_bytes = if is_unbounded { free_bytes.saturating_sub(allowance) } else { free_bytes };
        let exemption = allowance.min(spare_bytes / EXEMPTION_DIVISOR);
        unpausable_bytes.saturating_sub(exemption)
    }

    /// The bytes by which a full process would enter its margin when it copies a large upload for the AOF or
    /// the replicas.
    pub(crate) fn copy_shortfall(&self) -> usize {
        let is_copied = self.propagation.enabled && self.has_large_upload();
        // `allocatable` allows for the copies already.
        let Some(allocatable) = self.memory.pressure.allocatable.filter(|_| is_copied) else { return 0 };
        let upload_bytes = self.largest_upload_bytes();
        let full_bytes = self.memory.data_limit + self.memory_usage().working.saturating_sub(upload_bytes);
        full_bytes.saturating_sub(allocatable).min(upload_bytes)
    }

    #[inline]
    fn has_large_upload(&self) -> bool {
        let bytes_min = self.working_allowance() / UNFINISHED_DIVISOR;
        self.clients.usage().unfinished > bytes_min && self.largest_upload_bytes() > bytes_min
    }

    /// The client buffers that no pause currently bounds: unfinished requests, the replies of clients that are not
    /// paused, pushes, and the connections themselves.
    #[inline]
    fn unpausable_bytes(&self, usage: &Usage) -> usize {
        let all = self.clients.usage();
        let paused = self.clients.paused_usage();
        let buffer_bytes = all.replies - paused.replies;
        let unread_bytes = all.unread - paused.unread;
        // `unread_bytes` includes strings that replies share with the keyspace. Those take additional memory only after
        // their keys are deleted, so no more is counted than the account holds.
        let charged_bytes = usage.bytes_of(Account::ClientOutput) - paused.replies;
        let reply_bytes = buffer_bytes.max(unread_bytes).min(charged_bytes);
        let connection_bytes = usage.bytes_of(Account::Connections) - usage.tls_session_bytes;
        all.unfinished + reply_bytes + usage.bytes_of(Account::Pushes) + connection_bytes
    }

    /// Derives the limits from the configuration and the host's limit. If `maxmemory` was given as a percentage, this
    /// also updates its value in the configuration.
    pub(crate) fn follow_memory_limits(&mut self) {
        let config = &mut self.config;
        let memory = &mut self.memory;
        let process_limit = stricter_limit(memory.host_limit, config.process_memory_limit as usize);
        if memory.process_limit != process_limit {
            memory.process_limit = process_limit;
            // Probe in this turn, so that `pressure` and the spill threshold follow the new limit at once.
            memory.probe.above = 0;
        }
        if config.maxmemory_percent > 0 {
            config.maxmemory = (memory.process_limit as u128 * u128::from(config.maxmemory_percent) / 100) as u64;
        }
        // `data_cap` lowers the data's limit while the process is near its own. A cap is at least one byte, because
        // zero would mean no limit.
        let data_cap = memory.pressure.data_cap.map_or(0, |cap| cap.max(1));
        memory.data_limit = stricter_limit(config.maxmemory as usize, data_cap);
        // No writer has caused the excess over a lowered `maxmemory`. Writers do wait for the excess over a cap.
        let previous = std::mem::replace(&mut memory.maxmemory, config.maxmemory as usize);
        if stricter_limit(previous, memory.maxmemory) != previous {
            memory.forgive_excess();
        }
        memory.update_gate();
        self.keyspace.process_limit = memory.process_limit;
        // Invalidate the cached threshold below which eviction skips its measurement.
        self.memory.eviction.safe_below = 0;
        self.memory.budget_bytes = self.memory_budget().bytes;
    }

    /// The memory of the replication log, of full syncs, of the stream from the master, and of the cluster bus.
    fn replication_bytes(&self) -> usize {
        // The spool holds the part of a full sync's snapshot that replicas have yet to read.
        let spooled = self.replication_state.sharing.as_ref().map_or(0, |sharing| sharing.spool.memory_bytes());
        let received = self.replication.master.as_ref().map_or(0, |master| {
            let snapshot = master.incoming.as_ref().map_or(0, |incoming| incoming.memory_bytes());
            let buffered_during_sync = master.early.bytes();
            master.stream.memory_bytes() + master.decoder_bytes() + buffered_during_sync + snapshot
        });
        let replicas = self.replication.replicas.iter();
        // Each replica has a buffer for reading the parts of the log that were spilled to disk.
        let read: usize = replicas.map(|(_, replica)| replica.read_back.memory_bytes(log::READ_BYTES as usize)).sum();
        let senders = self.replication.replicas.iter().filter_map(|(_, replica)| replica.compression());
        let frames: usize = senders.map(|sender| sender.memory_bytes()).sum();
        let packet_bytes = self.cluster.as_ref().map_or(0, |cluster| cluster.unsent_bytes());
        let unsent = packet_bytes + packet_bytes / ROUNDING_DIVISOR;
        self.mem_total_replication_buffers() + spooled + read + frames + received + self.memory.bus_bytes + unsent
    }
}

/// The lower of two limits, where zero means no limit.
fn stricter_limit(one: usize, other: usize) -> usize {
    match (one, other) {
        (0, limit) | (limit, 0) => limit,
        _ => one.min(other),
    }
}
