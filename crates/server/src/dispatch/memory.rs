//! Enforces the memory limits: evicts keys above `maxmemory`, and clients above `maxmemory-clients`. Also schedules
//! active defragmentation (`activedefrag`).

use crate::base::host::Host;
use crate::base::time::MonoTime;
use crate::config::{Config, DEFRAG_IGNORE_BYTES_DEFAULT};
use crate::keyspace::Keyspace;
use crate::keyspace::evict::EvictionPolicy;
use crate::prelude::*;
use crate::server::{ClientFlags, ClientId, ClientIndex, Clients, Eviction, Server, Stats};
use crate::storage::alloc;
use crate::time_share;

use super::compression;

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

/// The interval between two checks of the fragmentation. `DEFRAG_BACKOFF_US` replaces it after a pass that moved almost
/// nothing.
const DEFRAG_CHECK_US: u64 = 1_000_000;
const DEFRAG_BACKOFF_US: u64 = 60_000_000;
/// The lower bound of `defrag_ignored_bytes`. The allocator's partly used slabs waste about this much in any process.
const DEFRAG_IGNORE_BYTES_MIN: u64 = 8 << 20;
/// Defragmentation steps between two readings of the clock.
const DEFRAG_STEPS: usize = 2;
/// A server that works for more than `BUSY_US` per second spends at most `DEFRAG_BUSY_PERCENT` of its time on
/// defragmentation, unless `active-defrag-cycle-min` is higher.
const BUSY_US: u64 = 500_000;
const DEFRAG_BUSY_PERCENT: u32 = 10;

/// Evicting this many keys takes about as long as purging the allocator's unused pages.
const PURGE_KEYS_MIN: u32 = 16;

/// The lease table may cause key evictions only while it takes at most `1 / LEASE_TABLE_DIVISOR` of `maxmemory`. Beyond
/// that, its own records are evicted.
const LEASE_TABLE_DIVISOR: usize = 4;

/// A request that adds this many bytes to a full cache causes enough evictions to find its own keys.
const SPARED_BYTES_MIN: usize = 4096;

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

/// The eviction policy in force; None for `noeviction`.
pub(crate) fn eviction_policy(server: &Server) -> Option<EvictionPolicy> {
    let config = &server.config;
    EvictionPolicy::of(server.settings().maxmemory_policy(config), config.maxmemory_samples.max(1) as usize)
        .filter(|_| !config.import_mode)
}

/// Evicts keys until the data are within their limit, or the slice ends. The commands of a turn share one slice for
/// the excess from earlier turns. Each command also evicts as much as was added since the previous one, so that the
/// excess does not grow. Nothing is evicted during loading, because a later command in the file could recreate the key.
pub fn make_room(server: &mut Server) -> Room {
    if is_within_limit(&server.eviction) { Room::Enough } else { evict(server, 0) }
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
    let client = server.clients.get_at(index);
    let Some(client) = client.filter(|client| counts_in_advance(server, client.usage.unfinished) && may_add_data())
    else {
        return Some(0);
    };
    // Measure this request itself, because `usage.unfinished` may still include an earlier request of the same
    // pipeline.
    let own_bytes =
        argv.iter().map(|arg| arg.len()).sum::<usize>() + client.multi.as_ref().map_or(0, |multi| multi.allocated);
    (own_bytes <= server.memory.data_limit || is_spared(server)).then_some(client.usage.unfinished)
}

/// Whether memory for a write request of `bytes` bytes must be freed before it executes. If not, keys are evicted
/// afterwards for the data that it added.
#[inline]
fn counts_in_advance(server: &Server, bytes: usize) -> bool {
    bytes > 0
        && (bytes > server.memory.data_limit / 4 || eviction_policy(server).is_none_or(|policy| policy.volatile_only))
}

/// Is eviction suspended? It is during loading, and on a replica that leaves eviction to its master.
#[inline]
pub(crate) fn is_spared(server: &Server) -> bool {
    server.persistence.loading.is_some() || (server.is_replica() && server.config.replica_ignore_maxmemory)
}

/// Are the data certain to be within their limit, without summing the accounts?
#[inline]
pub(super) fn is_within_limit(eviction: &Eviction) -> bool {
    alloc::used_memory() <= eviction.safe_below && eviction.left_over == 0
}

/// Would the memory gates pass any request, and evict nothing?
#[inline]
pub(super) fn admits_all(server: &Server) -> bool {
    !server.memory.is_gated
        || is_within_limit(&server.eviction) && !server.eviction.is_exhausted && !server.memory.delays_writers()
}

/// Like `make_room`, but also frees memory for a pending request. The argument `request_bytes` is the result of the
/// function `request_bytes`.
pub(super) fn evict(server: &mut Server, request_bytes: usize) -> Room {
    let limit = server.memory.data_limit;
    let mut used = if limit == 0 || is_spared(server) { Counted::default() } else { count(server, request_bytes) };
    // Before evicting keys, free the shared messages and deleted values that all recipients have read.
    while used.bytes > limit.max(used.data) && server.keyspace.garbage.retention.sweep() {
        used = count(server, request_bytes);
    }
    if used.bytes <= limit {
        server.keyspace.end_sparing();
        note_left_over(&mut server.stats, &mut server.eviction, server.now.mono, 0);
        return Room::Enough;
    }
    if used.bytes > used.data {
        // Buffers rarely fit into the gaps that evicted keys leave, so the resident memory can grow although the
        // allocator's total does not. Force an early reading of the resident memory.
        server.memory.probe.above = 0;
    }
    let policy = eviction_policy(server);
    // A pause must not advance the replication offset, unless the process is near its limit. Cron evicts afterwards.
    let is_paused = server.pause.until.is_some_and(|until| server.now.mono < until);
    if is_paused && policy.is_some() && !server.memory.pressure.is_capped() {
        note_left_over(&mut server.stats, &mut server.eviction, server.now.mono, 0);
        return Room::Coming;
    }
    // A huge request is copied while it executes. If the process lacks room for that, later eviction would be too late.
    let is_urgent = request_bytes > limit / 4 && server.memory.pressure.lacks_headroom_for(request_bytes);
    let slice_us = if is_urgent { u64::MAX } else { slice_us(server.config.maxmemory_eviction_tenacity) };
    let start = server.host.mono_us();
    let before = server.eviction;
    // Beyond a quarter of the cache, evicting the new value may be cheaper than evicting the others.
    if (SPARED_BYTES_MIN..=limit / 4).contains(&used.bytes.saturating_sub(limit.max(before.left_over))) {
        server.keyspace.spare_last_writes();
    }
    let mut evicted = 0u32;
    let mut has_compressed = false;
    let mut gained_at_us = start;
    let room = loop {
        let is_old_excess = used.bytes <= before.left_over;
        if is_old_excess && before.spent_us > slice_us / 2 {
            break Room::Coming;
        }
        // The clock is read only every 16 keys, so a preempted process still evicts at least that many.
        if evicted > 0 && evicted.is_multiple_of(16) {
            let spent = server.host.mono_us() - start;
            if spent > slice_us || (is_old_excess && before.spent_us + spent > slice_us / 2) {
                break Room::Coming;
            }
        }
        if server.keyspace.compression.is_enabled() {
            let now_us = server.host.mono_us();
            let may_scan = before.spent_us <= slice_us / 2;
            let is_late = has_compressed && now_us - start > slice_us / 2;
            let is_small_excess = used.bytes - limit <= compression::backlog_bytes_max(limit);
            if is_late && (is_small_excess || is_old_excess || before.left_over == 0 && policy.is_some()) {
                // Leave the excess to compression in later turns.
                break Room::Coming;
            }
            // If requests outpace compression, each waits until as much is freed as was added. Keys are evicted or writes
            // are refused only once compression has freed nothing for a while.
            if (!is_late || now_us - gained_at_us <= slice_us / 2 && evicted == 0)
                && compression::free_memory(&mut server.keyspace, limit, policy, may_scan || is_late, server.now.mono)
            {
                let end_us = server.host.mono_us();
                let bytes_before = used.bytes;
                server.keyspace.compression.main_thread_us += end_us - now_us;
                has_compressed = true;
                used = count(server, request_bytes);
                if used.bytes < bytes_before {
                    gained_at_us = end_us;
                }
                if used.bytes <= limit {
                    break Room::Enough;
                }
                continue;
            }
        }
        if !evict_one(&mut server.keyspace, policy, limit) {
            // Only the data and the request itself cause OOM errors, and not while another thread is freeing memory.
            break match used.data > limit {
                // One exception, as in Redis: writes are refused if further unread replies would get their client
                // disconnected at the process's memory limit.
                false
                    if server.memory.has_unbounded_replies
                        && super::backpressure::lacks_headroom_for_replies(server) =>
                {
                    Room::None
                }
                false => Room::Enough,
                true if server.keyspace.garbage.pending() > 0 => Room::Coming,
                true if used.data - limit <= server.keyspace.compression.bytes_in_flight() => Room::Coming,
                true => Room::None,
            };
        }
        super::deliver::after_command(server);
        evicted += 1;
        if evicted == 1 && is_within_limit(&server.eviction) {
            break Room::Enough;
        }
        used = count(server, request_bytes);
        if used.bytes <= limit {
            break Room::Enough;
        }
    };
    if is_urgent && evicted > PURGE_KEYS_MIN {
        alloc::purge();
    }
    if room != Room::Coming {
        server.keyspace.end_sparing();
    }
    server.eviction.spent_us += server.host.mono_us() - start;
    note_left_over(
        &mut server.stats,
        &mut server.eviction,
        server.now.mono,
        if room == Room::Coming { used.bytes } else { 0 },
    );
    room
}

/// The memory that eviction keeps within the limit.
#[derive(Clone, Copy, Default)]
struct Counted {
    data: usize,
    /// `data` plus the working memory that causes eviction (`Server::displacing_bytes`).
    bytes: usize,
}

/// Measures the memory that eviction compares with the limit. `request_bytes` of the clients' input count as data.
fn count(server: &mut Server, request_bytes: usize) -> Counted {
    let usage = server.memory_usage();
    let displacing = server.displacing_bytes(&usage);
    let unfinished = server.clients.usage().unfinished;
    let counted_max =
        if unfinished > displacing && counts_in_advance(server, unfinished) { unfinished } else { displacing };
    server.eviction.safe_below = server.memory.data_limit.saturating_add(usage.working - counted_max);
    server.keyspace.working_memory = usage.working;
    // A request that was freed since its client was counted is in neither the allocator's total nor this result.
    let data = if request_bytes == 0 {
        usage.data
    } else {
        (alloc::used_memory() + request_bytes).saturating_sub(usage.working)
    };
    Counted { data, bytes: data + displacing.saturating_sub(request_bytes) }
}

/// Evicts a key, or a record of the lease table if that table exceeds its share of `limit` or no key may be evicted.
#[inline]
fn evict_one(keyspace: &mut Keyspace, policy: Option<EvictionPolicy>, limit: usize) -> bool {
    let exceeds_share = keyspace.leases.is_active() && keyspace.leases.evictable_bytes() > limit / LEASE_TABLE_DIVISOR;
    !exceeds_share && policy.is_some_and(|policy| keyspace.evict_key(policy)) || keyspace.evict_from_lease_table()
}

/// The time slice for `renew_access`, in microseconds. A turn that changes the eviction policy runs two slices.
const RENEW_SLICE_US: u64 = 200;

/// Converts the keys' access bits (their eviction metadata) after a change of the eviction policy, for one time slice.
pub fn renew_access(keyspace: &mut Keyspace, host: &dyn Host) {
    let start = host.mono_us();
    while keyspace.renew_access() && host.mono_us() - start < RENEW_SLICE_US {}
}

/// Moves entries out of sparse pages for one time slice, if `activedefrag` is on and fragmentation is high.
pub fn defragment(server: &mut Server) {
    let now = server.now.mono.0;
    let defrag = &server.keyspace.defrag;
    if defrag.running_percent == 0 && (!server.config.activedefrag || now < defrag.look_at_us) {
        return;
    }
    let ignored_bytes = defrag_ignored_bytes(server);
    let defrag = &mut server.keyspace.defrag;
    if defrag.running_percent == 0 {
        defrag.look_at_us = now + DEFRAG_CHECK_US;
        // A heap this small cannot exceed the threshold, so skip the allocator's statistics, which take microseconds.
        if (server.stats.peak_memory as u64) < ignored_bytes {
            return;
        }
        defrag.running_percent = defrag_percent(&server.config, ignored_bytes);
        defrag.before_walk = (defrag.mover.moved, defrag.mover.stayed);
        defrag.since_us = now;
    }
    if defragments_at(server).is_none_or(|at| now < at.0) {
        return;
    }
    let defrag = &mut server.keyspace.defrag;
    if now >= defrag.look_at_us {
        // Measure the fragmentation again and raise the time share if needed: it may have grown considerably since this
        // pass began.
        defrag.look_at_us = now + DEFRAG_CHECK_US;
        defrag.running_percent = defrag.running_percent.max(defrag_percent(&server.config, ignored_bytes));
    }
    let start = server.host.mono_us();
    let slice_us = time_share::slice_us(server, server.config.active_defrag_cycle_us.max(0) as u64);
    let (is_over, spent) = loop {
        let is_over = server.keyspace.move_entries(DEFRAG_STEPS);
        let spent = server.host.mono_us() - start;
        if is_over || spent >= slice_us {
            break (is_over, spent);
        }
    };
    let keys = server.keyspace.total_keys() as u64;
    let defrag = &mut server.keyspace.defrag;
    let percent_max = match server.stats.busy_rate.per_second() {
        ..=BUSY_US => 100,
        _ => DEFRAG_BUSY_PERCENT.max(server.config.active_defrag_cycle_min as u32),
    };
    defrag.next_at_us = now + spent * 100 / u64::from(defrag.running_percent.min(percent_max));
    if !is_over && server.config.activedefrag {
        return;
    }
    // Another pass over all keys follows if fragmentation is still high and this pass moved over 1 % of the entries.
    let counts = (defrag.mover.moved, defrag.mover.stayed);
    let before = std::mem::replace(&mut defrag.before_walk, counts);
    let moved = counts.0 - before.0;
    let stayed = counts.1 - before.1;
    let is_fruitless = moved * 100 <= moved + stayed;
    defrag.running_percent =
        if is_fruitless || !server.config.activedefrag { 0 } else { defrag_percent(&server.config, ignored_bytes) };
    if defrag.running_percent == 0 {
        defrag.total_us += now - defrag.since_us;
        // A pass that moved almost nothing postpones the next check. A pass over an empty keyspace does not, because it
        // does not show whether later keys can be moved.
        defrag.look_at_us = now + if is_fruitless && keys > 0 { DEFRAG_BACKOFF_US } else { DEFRAG_CHECK_US };
    }
}

/// When the next defragmentation slice starts, if defragmentation is running.
pub fn defragments_at(server: &Server) -> Option<MonoTime> {
    let is_running = server.keyspace.defrag.running_percent > 0 && server.persistence.loading.is_none();
    is_running.then_some(MonoTime(server.keyspace.defrag.next_at_us))
}

/// The bytes of fragmentation that are never worth removing. The default of `active-defrag-ignore-bytes` suits large
/// servers, so a small memory limit lowers the value.
fn defrag_ignored_bytes(server: &Server) -> u64 {
    let configured = server.config.active_defrag_ignore_bytes;
    let limits = [server.memory.data_limit, server.memory.process_limit].into_iter().filter(|&limit| limit > 0);
    match limits.min().filter(|_| configured == DEFRAG_IGNORE_BYTES_DEFAULT) {
        Some(limit) => (limit as u64 / 10).clamp(DEFRAG_IGNORE_BYTES_MIN, configured),
        None => configured,
    }
}

/// The share of time to be spent on moving entries, in percent; zero if too little memory is wasted.
fn defrag_percent(config: &Config, ignored_bytes: u64) -> u32 {
    let stats = alloc::allocator_stats();
    let wasted = stats.active.saturating_sub(stats.allocated);
    let percent = wasted.saturating_mul(100) / stats.allocated.max(1);
    let [lower, upper] =
        [config.active_defrag_threshold_lower, config.active_defrag_threshold_upper].map(|percent| percent as usize);
    if (wasted as u64) < ignored_bytes || percent < lower {
        return 0;
    }
    let least = config.active_defrag_cycle_min as usize;
    let most = config.active_defrag_cycle_max as usize;
    let above = (percent - lower).min(upper.saturating_sub(lower));
    (least + most.saturating_sub(least) * above / upper.saturating_sub(lower).max(1)) as u32
}

/// Was memory exhausted when the current request began? The result stays fixed while the request executes, so a
/// transaction or script neither loses keys to eviction nor fails with OOM halfway through.
pub fn is_exhausted(server: &Server) -> bool {
    server.memory.data_limit > 0 && server.eviction.is_exhausted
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
        count_client(&mut server.clients, &mut server.client_memory, server.pending_writes[index]);
    }
    if server.client_memory <= limit {
        return;
    }
    let mut by_size: Vec<(usize, ClientId)> = server
        .clients
        .iter()
        .filter(|client| !client.is_gone() && !client.flags.has(ClientFlags::NO_EVICT.or(ClientFlags::PEER)))
        .map(|client| (client.counted_memory, client.id))
        .collect();
    by_size.sort_unstable();
    while server.client_memory > limit {
        let Some((bytes, id)) = by_size.pop() else { return };
        if bytes == 0 {
            return;
        }
        crate::base::log::notice(&format!("Evicting client: id={} tot-mem={bytes}", id.0));
        forget_memory(&mut server.clients, &mut server.client_memory, id);
        server.close_client(id, false);
        server.stats.evicted_clients += 1;
    }
}

/// Brings the sum of client memory up to date with one client.
pub fn count_client(clients: &mut Clients, client_memory: &mut usize, index: ClientIndex) {
    clients.recount(index);
    let borrowed = clients.ext(index).map_or(0, |ext| ext.borrowed_in_flight);
    if let Some(client) = clients.at(index) {
        let bytes = if client.is_gone() { 0 } else { client.memory_bytes() - borrowed.min(client.detached_bytes()) };
        *client_memory = *client_memory + bytes - client.counted_memory;
        client.counted_memory = bytes;
    }
}

/// Recounts a client after its input. If its growth takes the total above `maxmemory-clients`, clients are evicted
/// immediately, so that later commands of the same turn no longer see them.
pub fn count_sender(server: &mut Server, index: ClientIndex) {
    let before = server.client_memory;
    count_client(&mut server.clients, &mut server.client_memory, index);
    let limit = server.config.maxmemory_clients.bytes(server.config.maxmemory) as usize;
    if server.client_memory > before && limit > 0 && server.client_memory > limit {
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
