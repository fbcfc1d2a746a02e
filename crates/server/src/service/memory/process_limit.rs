//! Keeps the process below the limit of its container or machine, where the kernel would kill it. A *probe* takes a
//! `Reading`, executes what `decision` returns for it, and publishes the `Pressure`.

use std::sync::Arc;

use super::decision::{self, Decision, Holdings, RELEASED_MIN, Reading, Response, decide};
use super::{relief, reply_spill};
use crate::base::{Account, Host, MonoTime, log};
use crate::dispatch::defrag;
use crate::dispatch::memory::is_exhausted;
use crate::state::Server;
use crate::state::memory::{BUDGET_MIN, Memory};
use crate::state::pressure::{Pressure, UNLIMITED};
use crate::storage::{alloc, purge_completely};

/// The interval between two readings of the host's memory limit, which can change while the process runs in a
/// container.
const LIMIT_READ_US: u64 = 5_000_000;
/// The shortest interval between two readings of the cgroup's charges, for which the kernel sums all its statistics.
const CHARGES_READ_US: u64 = 2000;

/// Purges the allocator's unused pages on the thread that drops it.
struct BackgroundPurge {
    /// See `Memory::purge`.
    _token: Arc<()>,
}

/// Reads the host's limit again, if that is due. Returns whether it has changed.
pub(super) fn read_limit(memory: &mut Memory, host: &mut dyn Host, now: MonoTime) -> bool {
    if now.since(memory.probe.limit_read_at) < LIMIT_READ_US {
        return false;
    }
    memory.probe.limit_read_at = now;
    // A failed read, for example without a free descriptor, changes nothing.
    let limit = host.memory_limit();
    let has_changed = limit > 0 && limit != memory.host_limit;
    if has_changed {
        log::notice(&format!("The memory limit of the container or machine has changed to {limit} bytes"));
        memory.host_limit = limit;
    }
    has_changed
}

/// Compares the resident memory with the limit, and responds.
pub(super) fn probe(server: &mut Server) {
    let Some(mut reading) = read(server) else { return };
    if decide(&reading).purge_min.is_some_and(|bytes| alloc::dirty_bytes() >= bytes) {
        alloc::purge();
        measure_again(&mut reading, &mut *server.host);
        server.memory.probe.purged_at = server.now.mono;
        reading.since_purge_us = 0;
    }
    follow_gaps(server, &mut reading);
    let spill_bytes = decide(&reading).spill_bytes;
    if spill_bytes > 0 && reply_spill::spill_largest(&mut server.clients, spill_bytes) {
        alloc::purge();
        measure_again(&mut reading, &mut *server.host);
    }
    // Pages that another thread is still purging must cost no keys.
    if matches!(decide(&reading).response, Response::Relieve(relief) if relief.growth > 0) {
        purge_completely();
        measure_again(&mut reading, &mut *server.host);
    }
    let decision = decide(&reading);
    if let Some(bytes_min) = decision.background_purge_min {
        purge_in_background(server, bytes_min);
    }
    publish(server, &reading, &decision);
    match decision.response {
        Response::LiftCap => set_cap(server, None),
        // The data can be above the cap until they are evicted, which must not raise it.
        Response::AllowGrowth(0) => {}
        Response::AllowGrowth(bytes) => {
            set_cap(server, server.memory.pressure.data_cap.map(|cap| cap.max(capped_bytes(server) + bytes)));
        }
        Response::Relieve(relief) => {
            let excess = relief::apply(server, &relief);
            if excess == 0 && relief.client_bytes_min.is_some() {
                // Closing clients lowers the resident memory. If growth to the same size did not close further ones,
                // each relief would begin nearer to the limit.
                server.memory.probe.relieved_bytes = reading.relieved;
            } else if relief.growth > 0 && excess > 0 {
                lower_cap(server, &reading, relief.growth, excess);
            }
        }
    }
}

/// Measures the process. None if it has no limit, which ends all pressure, or if the measurement fails, for example
/// without a free descriptor, which changes nothing. Only cron probes again then.
fn read(server: &mut Server) -> Option<Reading> {
    let upload_bytes = server.largest_upload_bytes();
    let memory = &mut server.memory;
    let now = server.now.mono;
    let has_sent_much = server.stats.total_net_output_bytes > memory.probe_above_sent;
    memory.probe.above = UNLIMITED;
    memory.probe_above_intake = u64::MAX;
    memory.probe_above_sent = u64::MAX;
    let limit = memory.process_limit;
    if limit == 0 {
        // `set_cap` lifts the cap.
        memory.pressure = Pressure { data_cap: memory.pressure.data_cap, ..Pressure::default() };
        memory.spill.configure(UNLIMITED, None);
        memory.spill.set_fatal_size(None, 0);
        server.keyspace.allow_snapshot_growth(UNLIMITED);
        set_cap(server, None);
        return None;
    }
    let anonymous = Some(server.host.anonymous_memory()).filter(|&bytes| bytes > 0)?;
    if has_sent_much || now >= memory.charges_read_due {
        memory.pressure.charges = server.host.kernel_charges(limit);
        memory.charges_read_due = now.plus_us(CHARGES_READ_US);
    }
    let clients = server.clients.usage();
    let charges = memory.pressure.charges;
    memory.has_unbounded_replies &= clients.unread >= server.clients.paused_usage().unread + RELEASED_MIN;
    let copied_requests = if server.propagation.enabled { upload_bytes } else { 0 };
    // Only a huge command makes a replica buffer more than `BUDGET_MIN` of its stream.
    let stream_bytes = server.replication.master.as_ref().map_or(0, |master| master.stream.len());
    let shared_message_bytes = server.keyspace.ledger().bytes_of(Account::Pushes);
    let detached_bytes = server.keyspace.ledger().bytes_of(Account::ClientOutput);
    let proxy_bytes = server.keyspace.ledger().bytes_of(Account::Proxy);
    let resident = anonymous.saturating_add_signed(charges.bytes);
    Some(Reading {
        limit,
        resident,
        peak: resident,
        charges,
        allocated: alloc::used_memory(),
        backlogs: clients.input + clients.pushes + shared_message_bytes + detached_bytes,
        waiting: clients.input - clients.unfinished + proxy_bytes,
        copied: copied_requests + stream_bytes.saturating_sub(BUDGET_MIN),
        relieved: memory.probe.relieved_bytes,
        since_purge_us: now.since(memory.probe.purged_at),
        is_defragmenting: memory.paid_defrag.is_running(),
        allowance: server.working_allowance(),
        is_freeing: server.is_freeing_much(),
        is_exhausted: is_exhausted(server),
    })
}

/// Passes the reading to `PaidDefrag`, and begins a pass if that is due.
fn follow_gaps(server: &mut Server, reading: &mut Reading) {
    if !server.config.activedefrag {
        return;
    }
    let Some(pages) = decision::pages(reading, || server.host.allocator_slack()) else { return };
    let is_pass_due = server.memory.paid_defrag.handle_reading(pages);
    if is_pass_due {
        defrag::begin_paid_pass(server, pages);
        reading.is_defragmenting = true;
    }
}

/// Queues a purge for the lazy-free thread, if the unused pages take at least `bytes_min`.
fn purge_in_background(server: &mut Server, bytes_min: usize) {
    if server.memory.purge.is_some() {
        return;
    }
    // Writers may wait for this purge, so the measurement must be the host's, which a seed replays.
    if server.host.allocator_slack().unused_bytes < bytes_min {
        return;
    }
    server.memory.probe.purged_at = server.now.mono;
    let token = Arc::new(());
    server.memory.purge = Some(Arc::downgrade(&token));
    server.keyspace.garbage.push_other(BackgroundPurge { _token: token }, 0);
}

/// Updates the reading after a purge.
fn measure_again(reading: &mut Reading, host: &mut dyn Host) {
    reading.resident = host.anonymous_memory().saturating_add_signed(reading.charges.bytes);
    reading.allocated = alloc::used_memory();
}

/// Stores the pressure, and the thresholds of the next probe.
fn publish(server: &mut Server, reading: &Reading, decision: &Decision) {
    let intake_bytes = server.intake_bytes();
    let memory = &mut server.memory;
    memory.pressure.level = decision.level;
    memory.pressure.margin = decision.margin;
    memory.pressure.allocatable = Some(decision.allocatable);
    memory.probe.relieved_bytes = decision.relieved;
    memory.probe.above = reading.allocated + decision.probe_after_allocated;
    memory.probe_above_intake = intake_bytes + decision.probe_after_intake as u64;
    memory.probe_above_sent = server.stats.total_net_output_bytes + decision.probe_after_sent as u64;
    reply_spill::configure(server, decision.margin);
    server.memory.pressure.copy_shortfall = server.copy_shortfall();
    server.memory.eviction.safe_below = server.memory.eviction.safe_below.min(server.memory.certainly_safe_bytes());
    server.keyspace.allow_snapshot_growth(decision.snapshot_growth_max);
}

fn lower_cap(server: &mut Server, reading: &Reading, growth: usize, excess: usize) {
    let usage = server.memory_usage();
    let draining = [Account::Snapshots, Account::Aof, Account::SlotMigration, Account::LazyFree];
    let draining: usize = draining.into_iter().map(|account| usage.bytes_of(account)).sum();
    let gap_bytes = if reading.is_defragmenting { server.host.allocator_slack().gap_bytes } else { 0 };
    let holdings = Holdings {
        data: capped_bytes(server),
        cap: server.memory.pressure.data_cap,
        draining: draining + gap_bytes + server.replication.excess_bytes(&server.config),
        paused_replies: server.clients.paused_usage().replies,
    };
    let cap = decision::lowered_cap(reading, growth, excess, &holdings);
    set_cap(server, Some(cap.min(holdings.cap.unwrap_or(UNLIMITED))));
}

/// The bytes that eviction compares with the cap.
fn capped_bytes(server: &Server) -> usize {
    let usage = server.memory_usage();
    usage.data + server.displacing_bytes(&usage)
}

fn set_cap(server: &mut Server, cap: Option<usize>) {
    let previous = std::mem::replace(&mut server.memory.pressure.data_cap, cap);
    if previous.is_none() && cap.is_none() {
        return;
    }
    server.follow_memory_limits();
    if previous.is_none() {
        warn_of_cap(server);
    } else if cap.is_none() {
        log::notice("The process is no longer near its memory limit");
    }
}

fn warn_of_cap(server: &Server) {
    let Memory { process_limit, data_limit, .. } = server.memory;
    if server.is_replica() && server.config.replica_ignore_maxmemory {
        log::warning(&format!(
            "The process is near its memory limit of {process_limit} bytes, and a replica does not evict keys. Lower \
             the master's maxmemory or raise the limit."
        ));
    } else {
        log::warning(&format!(
            "The process is near its memory limit of {process_limit} bytes; limiting the data to {data_limit} bytes. \
             Lower maxmemory or raise the limit."
        ));
    }
}

impl Drop for BackgroundPurge {
    fn drop(&mut self) {
        alloc::purge();
    }
}
