//! Schedules active defragmentation (`activedefrag`). The keyspace moves the entries.

use super::defrag_thresholds::{Limits, Thresholds, wasted_bytes};
use crate::base::MonoTime;
use crate::state::Server;
use crate::state::paid_defrag::Pages;
use crate::storage::alloc;
use crate::time_share;

/// A pass is fruitless if it has moved at most `1 / FRUITLESS_DIVISOR` of the allocations that it visited.
const FRUITLESS_DIVISOR: u64 = 100;
/// Defragmentation steps between two readings of the clock.
const DEFRAG_STEPS: usize = 8;
/// A server that works for more than `BUSY_US` per second spends at most `DEFRAG_BUSY_PERCENT` of its time on
/// defragmentation, unless `active-defrag-cycle-min` is higher.
const BUSY_US: u64 = 500_000;
const DEFRAG_BUSY_PERCENT: u32 = 10;

/// Moves entries out of sparse pages for one time slice, if `activedefrag` is on and fragmentation is high.
///
/// Defragmentation is idle while its share of the time, `running_percent`, is zero. A periodic check of the
/// fragmentation starts a pass over all keys. At the end of a pass, `end_defrag_pass` starts another or returns to
/// idle. Near the process's limit, `begin_paid_pass` starts a pass regardless of the thresholds.
pub fn defragment(server: &mut Server) {
    let now = server.now.mono.0;
    let defrag = &server.keyspace.defrag;
    let is_idle = defrag.running_percent == 0;
    let is_check_due = server.config.activedefrag && now >= defrag.look_at_us;
    if is_idle && !is_check_due {
        return;
    }
    if is_idle {
        schedule_check(server);
        // A heap this small cannot exceed the threshold, so skip the allocator's statistics, which take microseconds.
        let peak_bytes = server.stats.peak_memory;
        if (peak_bytes as u64) < thresholds(server, peak_bytes).ignored_bytes {
            return;
        }
        let stats = alloc::allocator_stats();
        let progress = &mut server.memory.defrag_progress;
        progress.handle_measurement(wasted_bytes(&stats));
        if progress.is_resting(MonoTime(now)) {
            return;
        }
        let percent = defrag_percent(server, &stats);
        let defrag = &mut server.keyspace.defrag;
        defrag.running_percent = percent;
        // `end_defrag_pass` subtracts these counts of moved and skipped allocations to judge the pass.
        defrag.before_walk = (defrag.mover.moved, defrag.mover.stayed);
        defrag.since_us = now;
    }
    let is_slice_due = defragments_at(server).is_some_and(|at| now >= at.0);
    if !is_slice_due {
        return;
    }
    if now >= server.keyspace.defrag.look_at_us {
        // Measure the fragmentation again and raise the time share if needed: it may have grown considerably since this
        // pass began.
        schedule_check(server);
        let percent = defrag_percent(server, &alloc::allocator_stats());
        let defrag = &mut server.keyspace.defrag;
        defrag.running_percent = defrag.running_percent.max(percent);
    }
    let is_pass_complete = run_defrag_slice(server);
    if is_pass_complete || !server.config.activedefrag {
        end_defrag_pass(server);
    }
}

/// Begins a pass that writers pay for. It replaces a running pass, which has already skipped some keys.
pub(crate) fn begin_paid_pass(server: &mut Server, pages: Pages) {
    server.keyspace.end_defrag_pass();
    let visited_count = server.defrag_visited_count();
    server.memory.paid_defrag.begin_pass(pages, visited_count);
    let defrag = &mut server.keyspace.defrag;
    if defrag.running_percent == 0 {
        defrag.running_percent = server.config.active_defrag_cycle_min.max(1) as u32;
        defrag.since_us = server.now.mono.0;
    }
    defrag.before_walk = (defrag.mover.moved, defrag.mover.stayed);
}

/// Moves entries for one time slice, and schedules the next slice. Returns whether the pass has visited all keys.
fn run_defrag_slice(server: &mut Server) -> bool {
    debug_assert!(server.keyspace.defrag.running_percent > 0, "a running pass has a share of the time");
    let start_us = server.host.mono_us();
    let slice_us = time_share::slice_us(server, server.config.active_defrag_cycle_us.max(0) as u64);
    loop {
        let is_pass_complete = server.keyspace.move_entries(DEFRAG_STEPS);
        let spent_us = server.host.mono_us() - start_us;
        if is_pass_complete || spent_us >= slice_us {
            server.memory.defrag_progress.handle_slice(spent_us);
            schedule_defrag_slice(server, spent_us);
            return is_pass_complete;
        }
    }
}

/// Schedules the next slice so that the last one, which took `spent_us`, amounts to the allowed share of the time.
fn schedule_defrag_slice(server: &mut Server, spent_us: u64) {
    let is_busy = server.stats.busy_rate.per_second() > BUSY_US;
    let percent_max = if is_busy { DEFRAG_BUSY_PERCENT.max(server.config.active_defrag_cycle_min as u32) } else { 100 };
    let defrag = &mut server.keyspace.defrag;
    let percent = defrag.running_percent.min(percent_max);
    // The slice is `percent` % of the period from its start to the start of the next slice.
    let period_us = spent_us * 100 / u64::from(percent);
    defrag.next_at_us = server.now.mono.0 + period_us;
}

/// Ends a pass over the keys. Another follows if fragmentation is still high, unless defragmentation must rest.
fn end_defrag_pass(server: &mut Server) {
    let now = server.now.mono.0;
    let freed_bytes = server.keyspace.end_defrag_pass();
    if server.memory.paid_defrag.is_running() {
        server.memory.paid_defrag.end_pass(freed_bytes);
        // Read the resident memory again before the writers resume.
        server.memory.probe.above = 0;
    }
    let has_keys = server.keyspace.total_keys() > 0;
    let defrag = &mut server.keyspace.defrag;
    let (moved_before, stayed_before) = defrag.before_walk;
    defrag.before_walk = (defrag.mover.moved, defrag.mover.stayed);
    let moved = defrag.mover.moved - moved_before;
    let stayed = defrag.mover.stayed - stayed_before;
    let visited = moved + stayed;
    let is_fruitless = moved <= visited / FRUITLESS_DIVISOR;
    let stats = alloc::allocator_stats();
    let is_enabled = server.config.activedefrag;
    let progress = &mut server.memory.defrag_progress;
    // A pass that was aborted or had no keys does not show whether a later one can free memory.
    if is_enabled && has_keys {
        progress.handle_pass(MonoTime(now), wasted_bytes(&stats), is_fruitless);
    }
    let stops = is_fruitless || !is_enabled || progress.is_resting(MonoTime(now));
    let percent = if stops { 0 } else { defrag_percent(server, &stats) };
    let defrag = &mut server.keyspace.defrag;
    defrag.running_percent = percent;
    if defrag.running_percent == 0 {
        defrag.total_us += now - defrag.since_us;
        schedule_check(server);
    }
}

fn schedule_check(server: &mut Server) {
    let intake_bytes = server.intake_bytes();
    let interval_us = server.memory.defrag_progress.next_check_us(intake_bytes);
    server.keyspace.defrag.look_at_us = server.now.mono.0 + interval_us;
}

/// When the next defragmentation slice starts, if defragmentation is running.
pub fn defragments_at(server: &Server) -> Option<MonoTime> {
    if server.is_defrag_behind() {
        return Some(server.now.mono);
    }
    // Only a paid pass may slow a load.
    let is_suspended = server.persistence.loading.is_some() && !server.memory.paid_defrag.is_running();
    let is_running = server.keyspace.defrag.running_percent > 0 && !is_suspended;
    is_running.then_some(MonoTime(server.keyspace.defrag.next_at_us))
}

fn thresholds(server: &Server, active_bytes: usize) -> Thresholds {
    let limits = Limits { data_bytes: server.memory.data_limit, process_bytes: server.memory.process_limit };
    Thresholds::of(&server.config, limits, active_bytes)
}

/// The share of time to be spent on moving entries, in percent; zero if too little memory is wasted.
fn defrag_percent(server: &Server, stats: &alloc::AllocatorStats) -> u32 {
    thresholds(server, stats.active).time_percent(&server.config, stats)
}
