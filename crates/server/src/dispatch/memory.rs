//! Enforces the memory limits: evicts keys above `maxmemory`, and clients above `maxmemory-clients`.
//!
//! The limit applies to the *data*: all allocated memory except *working memory*, such as buffers (see
//! `state::memory`). Eviction runs before commands, in time slices. Each command has a slice for what was added since
//! the previous one. The rest of an excess is evicted over the next turns (iterations of the event loop).
//!
//! If writers have added that rest, it is their *debt*, and they wait until it is evicted. Any other excess is *old*,
//! and delays nobody. An example is the excess after `maxmemory` was lowered.
//!
//! A client's *unfinished* input is a partially received request or a queued transaction. The *memory gates* are the
//! checks before a command that evict keys, refuse the command with OOM, or delay a write.

use crate::base::{Host, MonoTime};
use crate::keyspace::cache_stats::Limit;
use crate::keyspace::{EvictionPolicy, Keyspace};
use crate::state::client::closing::{self, Holder, Shortage};
use crate::state::memory::Memory;
use crate::state::{ClientFlags, ClientId, ClientIndex, Clients, Eviction, Server, Stats};
use crate::storage::alloc;

use super::compression;

pub use super::defrag::{defragment, defragments_at};

/// The time limit of the eviction before one command, by `maxmemory-eviction-tenacity`. The default of 10 gives 500 us,
/// lower values scale linearly, each higher step adds 15 %, and 100 is unlimited. An excess that remains from earlier
/// turns gets half of this time per turn.
fn slice_us(tenacity: i32) -> u64 {
    match tenacity {
        ..=10 => 50 * tenacity.max(0) as u64,
        100.. => u64::MAX,
        _ => (500.0 * 1.15f64.powi(tenacity - 10)) as u64,
    }
}

/// Evictions between two readings of the clock. A preempted process still evicts at least this many keys in a slice.
const EVICTIONS_PER_CLOCK_READ: u32 = 16;

/// The lease table may cause key evictions only while it takes at most `1 / LEASE_TABLE_DIVISOR` of `maxmemory`. Beyond
/// that, its own records are evicted.
const LEASE_TABLE_DIVISOR: usize = 4;

/// During a search for evictable keys, the data may exceed their limit by `1 / SEARCH_EXCESS_DIVISOR`.
const SEARCH_EXCESS_DIVISOR: usize = 8;
/// As in Redis, the data may exceed their limit by `1 / BLESSED_EXCESS_DIVISOR` if only blessings prevent an eviction.
const BLESSED_EXCESS_DIVISOR: usize = 4;

/// A request is *huge* if it exceeds `1 / HUGE_REQUEST_DIVISOR` of the data's limit.
const HUGE_REQUEST_DIVISOR: usize = 4;

/// The work that all commands of a turn share gets `1 / SHARED_SLICE_DIVISOR` of a slice.
const SHARED_SLICE_DIVISOR: u64 = 2;

/// A request that adds this many bytes to a full cache causes so many evictions that its own keys could be among the
/// victims. Those keys are therefore spared.
const SPARED_BYTES_MIN: usize = 4096;
/// The value of `Eviction::left_over` if no excess is carried over to later turns.
const NO_EXCESS: usize = 0;

/// The result of an eviction run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Room {
    /// Memory is below the limit.
    Enough,
    /// Memory is above the limit, and eviction will continue later.
    Coming,
    /// Memory is above the limit, and nothing can be evicted.
    None,
}

/// The eviction policy in force; None for `noeviction` and in import mode.
pub(crate) fn eviction_policy(server: &Server) -> Option<EvictionPolicy> {
    let config = &server.config;
    if config.import_mode {
        return None;
    }
    EvictionPolicy::of(server.config.maxmemory_policy, config.maxmemory_samples.max(1) as usize)
}

/// Evicts keys until the data are within their limit, or the slice ends. The commands of a turn share one slice for
/// the excess from earlier turns. Each command has another slice for what was added since the previous one. Nothing is
/// evicted during loading, because a later command in the file could recreate the key.
pub fn make_room(server: &mut Server) -> Room {
    let request_bytes = 0;
    if is_within_limit(&server.memory.eviction) { Room::Enough } else { evict(server, request_bytes) }
}

/// The bytes of a client's request that count as data before it is admitted. None if the request alone exceeds the
/// limit, so that no eviction would help.
#[inline]
pub(super) fn request_bytes(
    server: &Server,
    index: ClientIndex,
    argv: &[&[u8]],
    may_add_data: impl FnOnce() -> bool,
) -> Option<usize> {
    let Some(client) = server.clients.get_at(index) else { return Some(0) };
    let counts_as_data = counts_in_advance(server, client.usage.unfinished) && may_add_data();
    if !counts_as_data {
        return Some(0);
    }
    // Measure this request itself, because `usage.unfinished` may still include an earlier request of the same
    // pipeline.
    let argument_bytes: usize = argv.iter().map(|arg| arg.len()).sum();
    let transaction_bytes = client.multi.as_ref().map_or(0, |multi| multi.allocated);
    let exceeds_limit = argument_bytes + transaction_bytes > server.memory.data_limit;
    // While eviction is suspended, the limit is not enforced, so it refuses no request either.
    let is_refused = exceeds_limit && !is_spared(server);
    if is_refused {
        return None;
    }
    Some(client.usage.unfinished)
}

/// Whether memory for a write request of `bytes` bytes must be freed before it executes. If not, keys are evicted
/// afterwards for the data that it added.
#[inline]
fn counts_in_advance(server: &Server, bytes: usize) -> bool {
    if bytes == 0 {
        return false;
    }
    // A huge request would take the data far beyond the limit before eviction could react.
    let is_huge = bytes > server.memory.data_limit / HUGE_REQUEST_DIVISOR;
    if is_huge {
        return true;
    }
    // Unless the policy can evict any key, there may be nothing to evict afterwards.
    eviction_policy(server).is_none_or(|policy| policy.volatile_only)
}

/// Is eviction suspended? It is during loading, and on a replica that leaves eviction to its master.
#[inline]
pub(crate) fn is_spared(server: &Server) -> bool {
    server.persistence.loading.is_some() || (server.is_replica() && server.config.replica_ignore_maxmemory)
}

/// Are the data certain to be within their limit, without summing the accounts?
#[inline]
pub(super) fn is_within_limit(eviction: &Eviction) -> bool {
    alloc::used_memory() <= eviction.safe_below && eviction.left_over == NO_EXCESS
}

/// Would the memory gates pass any request, and evict nothing?
#[inline]
pub(super) fn admits_all(server: &Server) -> bool {
    // `is_gated` is false if the data have no limit and no writes are being delayed.
    if !server.memory.is_gated {
        return true;
    }
    is_within_limit(&server.memory.eviction) && !server.memory.eviction.is_exhausted && !server.memory.delays_writers()
}

/// Like `make_room`, but also frees memory for a pending request. The argument `request_bytes` is the result of the
/// function `request_bytes`.
pub(super) fn evict(server: &mut Server, request_bytes: usize) -> Room {
    let limit = server.memory.data_limit;
    server.memory.has_eviction_debt = false;
    if limit == 0 || is_spared(server) {
        server.memory.forgive_excess();
        end_eviction(server);
        return Room::Enough;
    }
    let mut used = count(server, request_bytes);
    // Before evicting keys, free the shared messages and deleted values that all recipients have read.
    while used.bytes > limit && used.includes_buffers() {
        let has_freed = server.keyspace.garbage.retention.sweep();
        if !has_freed {
            break;
        }
        used = count(server, request_bytes);
    }
    server.memory.old_excess_end = server.memory.old_excess_end.min(used.bytes);
    if used.bytes <= limit {
        end_eviction(server);
        return Room::Enough;
    }
    if used.includes_buffers() {
        // Buffers rarely fit into the gaps that evicted keys leave, so the resident memory can grow although the
        // allocator's total does not. Force an early reading of the resident memory.
        server.memory.probe.above = 0;
    }
    let policy = eviction_policy(server);
    // Evictions are replicated, and the replication offset must not advance while clients are paused. Cron evicts
    // afterwards. The exception is a process so near its memory limit that the data's limit was lowered (`is_capped`).
    let is_paused = server.pause.until.is_some() && server.pause.at(server.now.mono).until.is_some();
    if is_paused && policy.is_some() && !server.memory.pressure.is_capped() {
        server.memory.forgive_excess();
        note_left_over(&mut server.stats, &mut server.memory.eviction, server.now.mono, NO_EXCESS);
        return Room::Coming;
    }
    let slice_us = slice_us(server.config.maxmemory_eviction_tenacity);
    let start_us = server.host.mono_us();
    // The keys of the last write are spared if it added much. If it was huge, however, evicting the new
    // value may be cheaper than evicting the others.
    let added_bytes = used.bytes.saturating_sub(limit.max(server.memory.eviction.left_over));
    if added_bytes >= SPARED_BYTES_MIN && added_bytes <= limit / HUGE_REQUEST_DIVISOR {
        server.keyspace.spare_last_writes();
    }
    let mut run = EvictionRun {
        limit,
        policy,
        request_bytes,
        slice_us,
        start_us,
        earlier_us: server.memory.eviction.spent_us,
        left_over: server.memory.eviction.left_over,
        used,
        evicted_count: 0,
        has_compressed: false,
        compression_gained_at_us: start_us,
        has_timed_out: false,
    };
    let room = run.free_memory(server);
    let continues_later = room == Room::Coming;
    if !continues_later {
        server.keyspace.end_sparing();
    }
    server.memory.eviction.spent_us += server.host.mono_us() - start_us;
    let left_over = if continues_later { run.used.bytes } else { NO_EXCESS };
    note_left_over(&mut server.stats, &mut server.memory.eviction, server.now.mono, left_over);
    note_debt(&mut server.memory, &run);
    room
}

/// Notes that there is no excess to evict.
fn end_eviction(server: &mut Server) {
    // The recently written keys need no more protection from eviction.
    server.keyspace.end_sparing();
    note_left_over(&mut server.stats, &mut server.memory.eviction, server.now.mono, NO_EXCESS);
}

/// Makes writers wait if a run lacked the time to evict what they have added. Waiting would gain nothing if the run has
/// stopped for another reason.
fn note_debt(memory: &mut Memory, run: &EvictionRun) {
    memory.has_eviction_debt = run.has_timed_out && run.used.bytes > memory.old_excess_end;
    if memory.has_eviction_debt {
        memory.awaits_room = true;
    } else {
        memory.old_excess_end = run.used.bytes;
    }
}

/// One time slice of eviction.
struct EvictionRun {
    /// The limit of the data, in bytes.
    limit: usize,
    policy: Option<EvictionPolicy>,
    /// The bytes of the pending request that count as data.
    request_bytes: usize,
    slice_us: u64,
    start_us: u64,
    /// The time that earlier runs have spent in this turn.
    earlier_us: u64,
    /// The memory in use when the previous run stopped above the limit, or zero if it left no excess.
    left_over: usize,
    /// The latest measurement of the memory.
    used: Counted,
    evicted_count: u32,
    has_compressed: bool,
    /// When compression last freed memory in this run; initially `start_us`.
    compression_gained_at_us: u64,
    /// Whether the run has stopped at the end of its slice.
    has_timed_out: bool,
}

/// The result of an attempt to compress values instead of evicting a key.
enum CompressionStep {
    /// A step was executed, and the memory was measured again.
    Executed,
    /// The excess is left to compression in later turns.
    Deferred,
    /// Compression cannot help now, so a key must be evicted.
    Unavailable,
}

impl EvictionRun {
    /// Compresses values and evicts keys until the memory is within the limit, the time is up, or no key is left.
    #[inline]
    fn free_memory(&mut self, server: &mut Server) -> Room {
        while self.used.bytes > self.limit {
            if self.is_out_of_time(&*server.host) {
                self.has_timed_out = true;
                return Room::Coming;
            }
            if server.keyspace.compression.is_enabled() {
                match self.compress(server) {
                    CompressionStep::Executed => continue,
                    CompressionStep::Deferred => return Room::Coming,
                    CompressionStep::Unavailable => {}
                }
            }
            let has_evicted = evict_one(&mut server.keyspace, self.policy, self.limit);
            if !has_evicted {
                if self.awaits_search(server) {
                    return Room::Coming;
                }
                if self.tolerates_blessed_excess(server) {
                    return Room::Enough;
                }
                return result_without_victims(server, self.used.data, self.limit);
            }
            // Deliver the effects that the eviction has queued, as after a command.
            super::deliver::after_command(server);
            self.evicted_count += 1;
            // If the first eviction was enough, the quick check saves summing the accounts again.
            if self.evicted_count == 1 && is_within_limit(&server.memory.eviction) {
                self.used.bytes = self.limit;
                break;
            }
            self.used = count(server, self.request_bytes);
        }
        Room::Enough
    }

    /// May writes continue while later runs search for the few evictable keys among blessed ones?
    fn awaits_search(&self, server: &Server) -> bool {
        // A limit that was lowered to protect the process leaves no memory for an excess.
        if server.memory.pressure.is_capped() {
            return false;
        }
        let is_searching = self.policy.is_some() && server.keyspace.is_searching_for_victim();
        let excess_bytes = self.used.data.saturating_sub(self.limit);
        is_searching && excess_bytes <= self.limit / SEARCH_EXCESS_DIVISOR
    }

    /// May writes continue although every key that the policy could evict is blessed?
    fn tolerates_blessed_excess(&self, server: &Server) -> bool {
        let Some(policy) = self.policy else { return false };
        let excess_bytes = self.used.data.saturating_sub(self.limit);
        let is_moderate = excess_bytes > 0 && excess_bytes <= self.limit / BLESSED_EXCESS_DIVISOR;
        is_moderate && !server.memory.pressure.is_capped() && server.keyspace.has_blessed_candidates(policy)
    }

    /// Has this run freed as much as was added since the previous run stopped above the limit?
    fn has_freed_new_excess(&self) -> bool {
        self.used.bytes <= self.left_over
    }

    /// Must the run stop? It has a whole slice for new excess. For the rest, all runs of a turn share half a slice.
    #[inline]
    fn is_out_of_time(&self, host: &dyn Host) -> bool {
        let shared_us = self.slice_us / SHARED_SLICE_DIVISOR;
        // If earlier runs have used up the shared time, the clock need not be read.
        if self.has_freed_new_excess() && self.earlier_us > shared_us {
            return true;
        }
        let reads_clock = self.evicted_count > 0 && self.evicted_count.is_multiple_of(EVICTIONS_PER_CLOCK_READ);
        if !reads_clock {
            return false;
        }
        let spent_us = host.mono_us() - self.start_us;
        if self.has_freed_new_excess() { self.earlier_us + spent_us > shared_us } else { spent_us > self.slice_us }
    }

    /// Executes one step of compression, unless the excess can wait or compression has stopped helping.
    fn compress(&mut self, server: &mut Server) -> CompressionStep {
        let now_us = server.host.mono_us();
        let budget_us = self.slice_us / SHARED_SLICE_DIVISOR;
        let is_over_budget = self.has_compressed && now_us - self.start_us > budget_us;
        if is_over_budget {
            if self.may_defer_to_compression() {
                return CompressionStep::Deferred;
            }
            // Requests outpace compression, so each waits until as much is freed as was added. Keys are evicted or
            // writes are refused only once compression has freed nothing for a while.
            let has_stalled = now_us - self.compression_gained_at_us > budget_us;
            if has_stalled || self.evicted_count > 0 {
                return CompressionStep::Unavailable;
            }
        }
        // A scan for compressible values may find nothing for long. It runs only while the turn has time left, or
        // while the request has to wait anyway.
        let may_scan = self.earlier_us <= budget_us || is_over_budget;
        let has_executed =
            compression::free_memory(&mut server.keyspace, self.limit, self.policy, may_scan, server.now.mono);
        if !has_executed {
            return CompressionStep::Unavailable;
        }
        let end_us = server.host.mono_us();
        server.keyspace.compression.main_thread_us += end_us - now_us;
        self.has_compressed = true;
        let bytes_before = self.used.bytes;
        self.used = count(server, self.request_bytes);
        if self.used.bytes < bytes_before {
            self.compression_gained_at_us = end_us;
        }
        CompressionStep::Executed
    }

    /// May the remaining excess wait for compression in later turns? It may if it is small, if it has not grown, or if
    /// it has only just appeared and eviction can still remove it later.
    fn may_defer_to_compression(&self) -> bool {
        debug_assert!(self.used.bytes > self.limit, "a run ends as soon as the memory is within the limit");
        let is_small = self.used.bytes - self.limit <= compression::backlog_bytes_max(self.limit);
        let is_first_and_evictable = self.left_over == NO_EXCESS && self.policy.is_some();
        is_small || self.has_freed_new_excess() || is_first_and_evictable
    }
}

/// The result of a run that is above `limit` but finds nothing to evict. `Room::None` causes OOM errors. `data_bytes`
/// counts the data and the pending request, without other buffers.
fn result_without_victims(server: &Server, data_bytes: usize, limit: usize) -> Room {
    if data_bytes <= limit {
        // Buffers alone cause no OOM errors, with one exception, as in Redis: writes are refused if further unread
        // replies would get their client disconnected at the process's memory limit.
        let risks_disconnect =
            server.memory.has_unbounded_replies && super::backpressure::lacks_headroom_for_replies(server);
        return if risks_disconnect { Room::None } else { Room::Enough };
    }
    // Writes are not refused while another thread is about to free memory.
    if server.keyspace.garbage.pending() > 0 {
        return Room::Coming;
    }
    // Nor are they refused if the values that are being compressed could cover the excess.
    let excess_bytes = data_bytes - limit;
    if excess_bytes <= server.keyspace.compression.bytes_in_flight() { Room::Coming } else { Room::None }
}

/// The memory that eviction keeps within the limit.
#[derive(Clone, Copy, Default)]
struct Counted {
    /// The data, and the pending request if it counts in advance.
    data: usize,
    /// `data` plus the working memory that causes eviction (`Server::displacing_bytes`), and `Pressure::copy_shortfall`.
    bytes: usize,
}

impl Counted {
    /// Does any working memory count toward the limit?
    fn includes_buffers(self) -> bool {
        self.bytes > self.data
    }
}

/// Measures the memory that eviction compares with the limit. `request_bytes` of the clients' input count as data.
/// Also refreshes the threshold of `is_within_limit`, and the keyspace's copy of the working memory.
fn count(server: &mut Server, request_bytes: usize) -> Counted {
    let usage = server.memory_usage();
    let displacing = server.displacing_bytes(&usage);
    let unfinished = server.clients.usage().unfinished;
    // The threshold must hold for any client, so it allows for all unfinished requests if they may count as data.
    let counted_max =
        if unfinished > displacing && counts_in_advance(server, unfinished) { unfinished } else { displacing };
    // `safe_below` is compared with the allocator's total, so it adds the working memory that evicts nothing.
    let exempt_bytes = usage.working - counted_max;
    server.memory.eviction.safe_below = server.memory.certainly_safe_bytes().saturating_add(exempt_bytes);
    server.keyspace.working_memory = usage.working;
    // A request that was freed since its client was counted is in neither the allocator's total nor this result.
    let data = if request_bytes == 0 {
        usage.data
    } else {
        (alloc::used_memory() + request_bytes).saturating_sub(usage.working)
    };
    // The request is one of the buffers behind `displacing`, and must not count twice.
    let other_buffers = displacing.saturating_sub(request_bytes);
    Counted { data, bytes: data + other_buffers + server.memory.pressure.copy_shortfall }
}

/// Evicts a key, or a record of the lease table if that table exceeds its share of `limit` or no key may be evicted.
/// Returns false if nothing was evicted. The lease table holds the cache leases, stale copies and absent markers of
/// keys. Dropping a record is always safe.
#[inline]
fn evict_one(keyspace: &mut Keyspace, policy: Option<EvictionPolicy>, limit: usize) -> bool {
    let exceeds_share = keyspace.leases.is_active() && keyspace.leases.evictable_bytes() > limit / LEASE_TABLE_DIVISOR;
    if !exceeds_share && let Some(policy) = policy {
        let has_evicted = keyspace.evict_one(policy);
        if has_evicted {
            return true;
        }
    }
    keyspace.evict_from_lease_table()
}

/// The time slice for `renew_access`, in microseconds. A turn that changes the eviction policy runs two slices.
const RENEW_SLICE_US: u64 = 200;

/// Converts the keys' access bits (their eviction metadata) after a change of the eviction policy, for one time slice.
pub fn renew_access(keyspace: &mut Keyspace, host: &dyn Host) {
    let start = host.mono_us();
    loop {
        let has_more = keyspace.renew_access();
        if !has_more || host.mono_us() - start >= RENEW_SLICE_US {
            return;
        }
    }
}

/// Was memory exhausted when the current request began? The result stays fixed while the request executes, so a
/// transaction or script neither loses keys to eviction nor fails with OOM halfway through.
pub fn is_exhausted(server: &Server) -> bool {
    server.memory.data_limit > 0 && server.memory.eviction.is_exhausted
}

/// Would queuing another command endanger the process, because the client's queue is full and must be copied to a larger
/// one? The master and a file are never refused.
pub(super) fn lacks_room_in_transaction(server: &Server, index: ClientIndex) -> bool {
    let Some(client) = server.clients.get_at(index) else { return false };
    let Some(queue) = client.multi.as_ref().map(|multi| &multi.queue) else { return false };
    let is_replayed = client.flags.has(ClientFlags::PEER.or(ClientFlags::LOADER));
    // A transaction that has failed keeps no more commands.
    let has_failed = client.flags.has(ClientFlags::DIRTY_EXEC.or(ClientFlags::DIRTY_CAS));
    if queue.len() < queue.capacity() || is_replayed || has_failed {
        return false;
    }
    server.memory.pressure.would_be_critical_with(size_of_val(queue.as_slice()))
}

/// Sets `Eviction::left_over` to `bytes`, which is the memory in use if eviction stopped above `maxmemory`, and zero
/// otherwise. Also tracks the time spent above the limit.
fn note_left_over(stats: &mut Stats, eviction: &mut Eviction, now: MonoTime, bytes: usize) {
    eviction.left_over = bytes;
    if bytes > 0 {
        eviction.over_since.get_or_insert(now);
    } else if let Some(since) = eviction.over_since.take() {
        stats.eviction_exceeded_us += now.since(since);
    }
}

/// Closes the clients that hold most memory until all together hold no more than `maxmemory-clients`.
pub fn evict_clients(server: &mut Server) {
    let limit = server.config.maxmemory_clients.bytes(server.config.maxmemory) as usize;
    if limit == 0 {
        return;
    }
    // Clients that sent no request in this turn may still have received messages.
    for index in 0..server.pending_writes.len() {
        count_client(&mut server.clients, &mut server.memory.client_memory, server.pending_writes[index]);
    }
    if server.memory.client_memory <= limit {
        return;
    }
    // Clients with CLIENT NO-EVICT and the links of other servers (`PEER`) are exempt.
    let exempt = ClientFlags::NO_EVICT.or(ClientFlags::PEER);
    let evictable = server.clients.iter().filter(|client| !client.is_gone() && !client.flags.has(exempt));
    let holders = evictable.map(|client| Holder { bytes: client.counted_memory, id: client.id }).collect();
    closing::close_largest(server, holders, server.memory.client_memory - limit, Shortage::ClientsLimit);
}

/// Brings the sum of client memory up to date with one client. Also recomputes the client's working memory, so it must
/// not be called while the client's requests execute.
pub fn count_client(clients: &mut Clients, client_memory: &mut usize, index: ClientIndex) {
    clients.recount(index);
    // `detached_bytes` is the output that an I/O thread is sending. Its `borrowed` part only refers to the values of
    // keys, and takes no memory of its own, so it is subtracted.
    if let Some(client) = clients.at(index) {
        let borrowed = client.rare().map_or(0, |rare| rare.borrowed_in_flight);
        let bytes = if client.is_gone() { 0 } else { client.memory_bytes() - borrowed.min(client.detached_bytes()) };
        *client_memory = *client_memory + bytes - client.counted_memory;
        client.counted_memory = bytes;
    }
}

/// Recounts a client after its input. If its growth takes the total above `maxmemory-clients`, clients are evicted
/// immediately, so that later commands of the same turn no longer see them.
pub fn count_sender(server: &mut Server, index: ClientIndex) {
    let before = server.memory.client_memory;
    count_client(&mut server.clients, &mut server.memory.client_memory, index);
    let limit = server.config.maxmemory_clients.bytes(server.config.maxmemory) as usize;
    if server.memory.client_memory > before && limit > 0 && server.memory.client_memory > limit {
        evict_clients(server);
    }
}

/// Subtracts a client from the total of client memory.
pub fn forget_memory(clients: &mut Clients, client_memory: &mut usize, id: ClientId) {
    if let Some(client) = clients.get_mut(id) {
        *client_memory -= client.counted_memory;
        client.counted_memory = 0;
    }
}

/// The limit that the estimates of CACHE.STATS refer to.
pub fn cache_limit(server: &Server) -> Limit {
    Limit {
        eviction: if is_spared(server) { None } else { eviction_policy(server) },
        limit_bytes: server.config.maxmemory as usize,
        fixed_bytes: server.memory.startup_memory,
    }
}
