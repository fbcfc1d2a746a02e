//! The event loop's part of `value-compression`: time budgets, the memory available for decompressed values, and inline
//! compression when the background job falls behind. The compression queues are in `keyspace::compression`.

use crate::base::{Host, MonoTime, log};
use crate::keyspace::{EvictionPolicy, Keyspace};
use crate::state::Server;
use crate::state::pressure::UNLIMITED;
use crate::storage::{Headroom, alloc};
use crate::time_share;

const SLICE_US: u64 = 250;
/// The interval between two slices of the keyspace scan, and between two polls of the background compression thread.
const POLL_US: u64 = 1000;
/// The queue for compression may hold `1 / BACKLOG_DIVISOR` of the memory limit, if that exceeds `BACKLOG_BYTES`.
const BACKLOG_DIVISOR: usize = 100;
/// Frequently read strings are kept uncompressed in at most `1 / HOT_DIVISOR` of the memory.
const HOT_DIVISOR: usize = 10;
/// Even a full cache reserves `1 / HOT_RESERVE_DIVISOR` of the memory limit for uncompressed, frequently read strings.
const HOT_RESERVE_DIVISOR: usize = 100;
/// After compression is turned off, values are decompressed until only `1 / RESERVE_DIVISOR` of the memory limit is
/// left for writes.
const RESERVE_DIVISOR: usize = 10;
/// If more bytes than this are queued for compression, the event loop compresses inline before it accepts more data.
const BACKLOG_BYTES: usize = 512 * 1024;

/// Runs pending compression work for one time slice.
pub fn run(server: &mut Server) {
    let now = server.now.mono;
    let start_us = server.host.mono_us();
    let limit = server.memory.data_limit;
    if let Err(error) = server.keyspace.compression.start_job(&mut *server.host, &server.config.bio_cpulist.display()) {
        log::warning(&format!("Cannot start the compression thread; setting value-compression to no: {error}"));
        server.config.value_compression = false;
        server.keyspace.compression.configure(None);
    }
    let hot_bytes_max = if limit > 0 { limit } else { alloc::used_memory() } / HOT_DIVISOR;
    let is_loading = server.persistence.loading.is_some();
    let may_scan = !is_loading && now >= server.keyspace.compression.scan_at;
    let mut has_more = true;
    let mut end_us = start_us;
    while has_more && end_us - start_us < time_share::slice_us(server, SLICE_US) {
        let keyspace = &mut server.keyspace;
        has_more =
            keyspace.install_compressed() | keyspace.cool_one(hot_bytes_max, now) | keyspace.send_compression_batch();
        if !has_more && keyspace.compression.wants_memory() {
            let reserve_bytes = if keyspace.compression.is_enabled() { 0 } else { limit / RESERVE_DIVISOR };
            let free_bytes = free_bytes(server);
            has_more = server.keyspace.expand_one(free_bytes, reserve_bytes, now);
        }
        if !has_more && !is_loading && server.keyspace.wants_recompression() {
            let free_bytes = bytes_below_limit(server).min(bytes_in_process(server));
            has_more = server.keyspace.recompress_one(free_bytes);
        }
        if !has_more && may_scan && server.keyspace.compression.can_scan() {
            server.keyspace.compression.scan_at = now.plus_us(POLL_US);
            server.keyspace.scan_for_compression();
            has_more = true;
        }
        end_us = server.host.mono_us();
    }
    let state = &mut server.keyspace.compression;
    state.main_thread_us += end_us - start_us;
    let must_poll = state.bytes_in_flight() > 0 || !is_loading && state.can_scan();
    state.due_at = if has_more { Some(now) } else { must_poll.then(|| now.plus_us(POLL_US)) };
    // Compression has changed the memory accounts, so reset `safe_below` to make the next eviction check sum them
    // again.
    server.memory.eviction.safe_below = server.memory.certainly_safe_bytes();
}

/// Throttles the replication stream, an AOF load or a slot import to the rate of compression, so that the data needs no
/// more memory here than at its source. Called after each command. Compresses inline until the queue holds at most
/// `BACKLOG_BYTES`, or `queued_before` (its size before the command) if that is more.
#[inline]
pub(crate) fn throttle_to_compression(keyspace: &mut Keyspace, host: &dyn Host, queued_before: usize) {
    while keyspace.compression.queued_bytes() > queued_before.max(BACKLOG_BYTES) {
        let start_us = host.mono_us();
        keyspace.compress_inline();
        keyspace.compression.main_thread_us += host.mono_us() - start_us;
    }
}

/// The number of bytes that may be queued for compression before a full cache with this memory limit compresses inline.
pub(super) fn backlog_bytes_max(limit: usize) -> usize {
    BACKLOG_BYTES.max(limit / BACKLOG_DIVISOR)
}

/// Performs one compression step that may free memory instead of an eviction. Returns false if no such step exists.
///
/// While keys can be evicted, a short queue is left to the background job, because its memory displaces only a small,
/// constant number of keys. A scan may find nothing for a long time, so it continues only if `may_scan` is set.
pub(super) fn free_memory(
    keyspace: &mut Keyspace,
    limit: usize,
    policy: Option<EvictionPolicy>,
    may_scan: bool,
    now: MonoTime,
) -> bool {
    let is_last_resort = !can_evict(keyspace, policy);
    let scans = may_scan && keyspace.compression.has_unqueued_values();
    let left_bytes = if is_last_resort || scans { 0 } else { backlog_bytes_max(limit) };
    if keyspace.compression.queued_bytes() > left_bytes {
        keyspace.compress_inline();
    } else if scans {
        keyspace.scan_for_compression();
    } else {
        return is_last_resort && (keyspace.install_compressed() || keyspace.cool_one(0, now));
    }
    true
}

fn can_evict(keyspace: &Keyspace, policy: Option<EvictionPolicy>) -> bool {
    policy.is_some_and(|policy| !policy.volatile_only || keyspace.next_due().is_some())
}

/// The memory available for decompressing values without risking the process's memory limit. Only the reserve for
/// frequently read strings may cause evictions.
fn free_bytes(server: &Server) -> usize {
    let state = &server.keyspace.compression;
    let has_reserve = state.is_enabled() && can_evict(&server.keyspace, super::memory::eviction_policy(server));
    let reserve = if has_reserve { server.memory.data_limit / HOT_RESERVE_DIVISOR } else { 0 };
    bytes_below_limit(server).max(reserve.saturating_sub(state.hot_bytes())).min(bytes_in_process(server))
}

/// The memory by which the data can grow without an eviction.
fn bytes_below_limit(server: &Server) -> usize {
    let usage = server.memory_usage();
    match server.memory.data_limit {
        0 => UNLIMITED,
        limit => limit.saturating_sub(usage.data + server.displacing_bytes(&usage)),
    }
}

/// The memory by which the data can grow without risking the process's memory limit.
fn bytes_in_process(server: &Server) -> usize {
    let allocatable = server.memory.pressure.headroom_beside(0);
    Headroom::below(allocatable - allocatable / RESERVE_DIVISOR).bytes()
}
