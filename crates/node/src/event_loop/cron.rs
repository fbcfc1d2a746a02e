//! Background work: deleting expired keys, closing idle clients, sampling rates and enforcing memory limits.

use crate::base::{Account, Charge, MonoTime, Now, SHRINK_INTERVAL_US, Table};
use crate::dispatch::{backpressure, deliver, memory};
use crate::keyspace::{
    OnDue, SizeHistograms, cache_stats, free_idempotency_records, maintain_adaptive, shrink_keyspace_tables,
};
use crate::service::aof::backup;
use crate::service::cluster::{migrate, repair};
use crate::service::memory::uploads;
use crate::service::replication::replica::expire::{expire_own_keys, has_own_expired_keys};
use crate::service::replication::{access_hints, master, replica, stale_master};
use crate::service::slot_migration::export;
use crate::service::{
    PersistenceContext, aof, last_run, log_progress, reserves, search, shutdown, snapshot, sync_replication, task,
};
use crate::state::client::tracking;
use crate::state::metrics::history;
use crate::state::{ClientFlags, ClientIndex, Server};
use crate::time_share;

use super::{Node, settle};

/// The time budget of active expiry in one turn, in microseconds.
const EXPIRE_SLICE_US: u64 = 500;
const EXPIRE_SLICE_KEYS: usize = 64;
/// The event loop's timeout has millisecond resolution. If clients wait for a deadline that is closer than this, the
/// loop polls without sleeping.
const SLEEP_US_MIN: u64 = 500;
/// The polling interval, in microseconds, while clients wait for memory.
const MEMORY_POLL_US: u64 = 200;
/// A snapshot yields to requests. After this many microseconds without a request, it checks whether it can continue.
const SNAPSHOT_IDLE_US: u64 = 1000;
/// The maximum number of clients checked in one run of cron, unless more are needed to check each client once a second.
const CLIENTS_PER_CRON: usize = 200;
/// The time that the event loop and the I/O threads get to notice all readable sockets, which can take several polls.
const POLL_ALL_US: u64 = 50_000;

#[derive(Debug, Default)]
pub(super) struct Cron {
    last: Option<MonoTime>,
    /// The client that `clients_cron` has checked last.
    last_client: ClientIndex,
    /// All requests that arrived before this time have been read. Idle time is measured up to here, because after a
    /// stall of the event loop, a client that looks idle may have a request in its socket.
    read_until: MonoTime,
    /// The next value of `read_until`.
    next_read_until: MonoTime,
    /// When `shrink_tables` is next due.
    shrink_at: MonoTime,
    /// The memory of the tables, as `shrink_tables` last measured it.
    table_charge: Option<Charge>,
}

impl Cron {
    /// Advances `read_until`. `unread_since` is when the oldest input that is still unread was noticed.
    fn note_reading_progress(&mut self, now: MonoTime, unread_since: Option<MonoTime>) {
        let oldest_unread = unread_since.unwrap_or(now);
        if oldest_unread.since(self.next_read_until) >= POLL_ALL_US {
            self.read_until = self.next_read_until;
            self.next_read_until = now;
        }
    }
}

/// Microseconds until a key that expires at `at_ms` counts as expired: that millisecond must be over. A client can set
/// any `at_ms` up to `i64::MAX`.
fn us_until_due(at_ms: i64, now: Now) -> u64 {
    let due_us = at_ms.saturating_add(1).saturating_mul(1000);
    due_us.saturating_sub(now.unix_us).max(0) as u64
}

/// Does the server delete expired keys by itself? Not while a file is loaded, not while CLIENT PAUSE stops writes, and
/// not on a replica.
fn is_expiring(server: &Server) -> bool {
    server.debug.active_expire && server.keyspace.policy.on_due == OnDue::Delete
}

impl Node {
    /// Microseconds between two runs of `cron`.
    fn cron_period_us(&self) -> u64 {
        1_000_000 / self.server.config.hz.clamp(1, 500) as u64
    }

    /// How long the event loop may sleep if no input arrives, in microseconds.
    pub fn sleep_us(&self, now: MonoTime) -> u64 {
        let server = &self.server;
        // A client that has been unblocked after waiting for the disk resumes in the next turn.
        let has_more = server.overload.users.has_runnable()
            || !server.pending_writes.is_empty()
            || !server.waiters.unblocked.is_empty();
        if has_more || self.is_script_parked() || replica::has_more(server) || server.sliced_replies.runnable() > 0 {
            return 0;
        }
        let mut wait = self.cron.last.map_or(0, |last| (last.0 + self.cron_period_us()).saturating_sub(now.0));
        if let Some(at) = server.overload.users.poll_timeout() {
            wait = wait.min(at.since(now));
        }
        if server.proxy.is_active()
            && let Some(at) = server.proxy.poll_timeout()
        {
            wait = wait.min(at.since(now));
        }
        if let Some(at) = self.cluster_wakes_at() {
            wait = wait.min(at.since(now));
        }
        if let Some(at) = self.sentinel_wakes_at() {
            wait = wait.min(at.since(now));
        }
        if let Some(at) = sync_replication::wakes_at(server) {
            wait = wait.min(at.since(now));
        }
        if let Some(at) = task::scheduler::wakes_at(server) {
            wait = wait.min(at.since(now));
        }
        if let Some((deadline, _)) = server.blocking.next_deadline() {
            wait = wait.min(deadline.0.saturating_sub(now.0));
        }
        if let Some(at) = server.keyspace.compression.due_at {
            wait = wait.min(at.since(now));
        }
        if let Some(at) = server.keyspace.leases.next_due() {
            wait = wait.min(at.since(now));
        }
        if is_expiring(server)
            && let Some(at) = server.keyspace.polled_next_due()
        {
            // One time slice may not have been enough for all expired keys. The rest are deleted a millisecond later.
            let now = server.now.plus_us(now.since(server.now.mono));
            wait = wait.min(us_until_due(at, now).max(1000));
        }
        if has_own_expired_keys(server) {
            wait = wait.min(1000);
        }
        if server.persistence.loading.as_ref().is_some_and(|state| state.has_more)
            || server.keyspace.is_renewing_access()
        {
            return 0;
        }
        if export::wants_slice(server) {
            return 0;
        }
        if snapshot::wants_slice(
            &server.persistence,
            &server.keyspace,
            &server.replication_state.sharing,
            &server.memory,
        ) {
            if !snapshot::is_held_back(server) {
                return 0;
            }
            wait = wait.min(SNAPSHOT_IDLE_US);
        }
        // Compare with the time at which the turn began, because that time decided whether an fsync was due. The fsync
        // may have become due since then.
        let gathers_until = server.persistence.aof.gathers_until(server.waiters.held.len());
        if let Some(until) = gathers_until.filter(|&until| until > server.now.mono) {
            let left = until.since(now);
            wait = wait.min(if left < SLEEP_US_MIN { 0 } else { left });
        }
        if !server.waiters.awaiting_freed.is_empty() || server.memory.delays_writers() || uploads::has_waiting(server) {
            wait = wait.min(MEMORY_POLL_US);
        }
        if server.memory.eviction.left_over > 0 {
            // Another thread may be freeing enough memory already.
            wait = wait.min(if server.keyspace.garbage.pending() > 0 { MEMORY_POLL_US } else { 0 });
        }
        if let Some(until) = server.pause.until {
            wait = wait.min(until.since(now));
        }
        if let Some(at) = memory::defragments_at(server) {
            wait = wait.min(at.since(now));
        }
        wait
    }

    /// Are there expired keys or hash fields that the server may delete now?
    pub(super) fn has_expired_keys(&self) -> bool {
        let server = &self.server;
        is_expiring(server) && server.keyspace.polled_next_due().is_some_and(|at| at < server.now.unix().0)
    }

    /// Deletes expired keys and expired fields of hashes, for a slice of time.
    pub(super) fn expire_due(&mut self) {
        let server = &mut self.server;
        let start = server.host.mono_us();
        loop {
            let (keys, has_all_keys) = server.keyspace.active_expire_step(EXPIRE_SLICE_KEYS);
            let fields = server.keyspace.active_expire_fields_slice(EXPIRE_SLICE_KEYS);
            let is_finished = has_all_keys && fields < EXPIRE_SLICE_KEYS;
            let stats = &mut server.stats;
            stats.expired_keys_active += keys as u64;
            stats.expired_subkeys_active += fields as u64;
            settle(server);
            let spent = server.host.mono_us() - start;
            if is_finished || spent >= time_share::slice_us(server, EXPIRE_SLICE_US) {
                server.keyspace.stats.expire_cycle_cpu_us += spent;
                server.keyspace.stats.expired_time_cap_reached_count += u64::from(!is_finished);
                server.metrics.note_latency(&server.config, server.now, "expire-cycle", spent / 1000);
                return;
            }
        }
    }

    /// Removes expired and invalid records of the lease table, for a slice of time. This changes no key, so it continues
    /// while writes are paused.
    pub(super) fn expire_leases(&mut self) {
        let server = &mut self.server;
        let start = server.host.mono_us();
        loop {
            let has_more = server.keyspace.expire_leases(server.now.mono, EXPIRE_SLICE_KEYS);
            settle(server);
            if !has_more || server.host.mono_us() - start >= time_share::slice_us(server, EXPIRE_SLICE_US) {
                return;
            }
        }
    }

    /// Continues converting the access bits of keys after the eviction policy changed, for a slice of time.
    pub(super) fn renew_access(&mut self) {
        for _ in 0..time_share::stretch(&self.server) {
            if self.server.keyspace.is_renewing_access() {
                memory::renew_access(&mut self.server.keyspace, &*self.server.host);
            }
        }
    }

    /// Continues the eviction that commands left unfinished above `maxmemory`.
    pub(super) fn continue_eviction(&mut self) {
        if self.server.memory.eviction.left_over > 0 {
            memory::make_room(&mut self.server);
            settle(&mut self.server);
        }
    }

    /// Does the periodic work that is due `hz` times a second.
    pub fn cron(&mut self) {
        let now = self.server.now;
        if self.is_script_parked() || self.server.shutdown.is_over {
            return;
        }
        memory::defragment(&mut self.server);
        if has_own_expired_keys(&self.server) {
            expire_own_keys(&mut self.server);
        }
        if self.cron.last.is_some_and(|last| now.mono.since(last) < self.cron_period_us()) {
            return;
        }
        if let Some(last) = self.cron.last.replace(now.mono) {
            log_progress(&self.server, last);
        }
        let server = &mut self.server;
        if cfg!(debug_assertions) || server.debug.checks_invariants {
            server.check_invariants();
        }
        if server.debug.pause_cron {
            return;
        }
        if let Some(request) = server.shutdown.signaled.filter(|request| !shutdown::awaits_first_aof(server, *request))
        {
            server.shutdown.signaled = None;
            shutdown::begin(server, request, None);
            if server.shutdown.is_over {
                return;
            }
        }
        let start = server.host.mono_us();
        let stats = &mut server.stats;
        stats.ops_rate.sample(stats.total_commands_processed, now.mono);
        stats.input_rate.sample(stats.total_net_input_bytes, now.mono);
        stats.output_rate.sample(stats.total_net_output_bytes, now.mono);
        stats.cycle_rate.sample(stats.eventloop_cycles, now.mono);
        stats.busy_rate.sample(stats.eventloop_duration_sum_us, now.mono);
        for thread in &mut stats.io_threads {
            thread.busy_rate.sample(thread.busy_us, now.mono);
        }
        let input = stats.total_net_repl_input_bytes;
        let output = stats.total_net_repl_output_bytes;
        server.stats.repl_input_rate.sample(input, now.mono);
        server.stats.repl_output_rate.sample(output, now.mono);
        let used = server.used_memory();
        server.note_used_memory(used);
        crate::service::memory::cron(server);
        if server.memory.data_limit > 0 {
            memory::make_room(server);
            settle(server);
        }
        server.keyspace.forget_empty_databases();
        maintain_adaptive(&mut server.keyspace);
        shrink_keyspace_tables(&mut server.keyspace);
        if server.debug.active_expire {
            free_idempotency_records(&mut server.keyspace);
        }
        for engine in [&mut server.scripting.eval, &mut server.scripting.functions].into_iter().flatten() {
            engine.collect_if_idle();
        }
        server.keyspace.compression.cron(now.mono);
        history::cron(server);
        server.with_size_histograms(SizeHistograms::advance);
        let limit = memory::cache_limit(server);
        cache_stats::cron(&mut server.keyspace, limit);
        self.clients_cron();
        tracking::forget_beyond_limit(&mut self.server);
        tracking::sweep(&mut self.server);
        if now.mono >= self.cron.shrink_at {
            self.shrink_tables();
        }
        snapshot::cron(&mut self.server);
        aof::cron(&mut self.server);
        backup::cron(&mut PersistenceContext::of(&mut self.server));
        stale_master::advance(&mut self.server);
        last_run::update(&mut self.server);
        reserves::cron(&mut self.server);
        replica::cron(&mut self.server);
        master::cron(&mut self.server);
        access_hints::cron(&mut self.server);
        self.failback_cron();
        migrate::cron(&mut self.server);
        repair::cron(&mut self.server);
        export::cron(&mut self.server);
        search::cron(&mut self.server);
        self.proxy_cron();
        let server = &mut self.server;
        server.stats.eventloop_duration_cron_sum_us += server.host.mono_us().saturating_sub(start);
    }

    /// Releases the unused capacity of the node's tables and queues, and charges the rest as working memory.
    fn shrink_tables(&mut self) {
        let bytes = crate::state::shrink_tables(&mut self.server)
            + self.batch.shrink_buffers()
            + self.scheduler.shrink_buffers();
        self.cron.table_charge = Some(self.server.keyspace.ledger().charge(Account::Connections, bytes));
        self.cron.shrink_at = self.server.now.mono.plus_us(SHRINK_INTERVAL_US);
    }

    /// Checks some of the clients: closes idle ones, counts their memory, enforces soft limits.
    fn clients_cron(&mut self) {
        let hz = self.server.config.hz.clamp(1, 500) as usize;
        let count = (self.server.clients.len() / hz + 5).min(CLIENTS_PER_CRON.max(self.server.clients.len() / hz));
        let timeout = self.server.config.timeout.max(0) as u64;
        let now = self.server.now.mono;
        self.cron.note_reading_progress(now, self.scheduler.unread_since);
        for _ in 0..count.min(self.server.clients.len()) {
            let server = &mut self.server;
            let Some(index) = server.clients.next_index_after(self.cron.last_client) else { return };
            self.cron.last_client = index;
            deliver::check_output_limit(server, index);
            memory::count_client(&mut server.clients, &mut server.memory.client_memory, index);
            backpressure::note_output_sent(server, index);
            let Some(client) = server.clients.at(index) else { continue };
            client.holds.shrink_if_sparse();
            // Charge the client's user here too: pushed messages count toward the limit even if the client sends
            // nothing.
            server.overload.users.charge(client, now);
            // A client that waits for the server is not idle.
            let spared = ClientFlags::BLOCKED
                .or(ClientFlags::PAUSED)
                .or(ClientFlags::SCRIPT)
                .or(ClientFlags::DELAYED)
                .or(ClientFlags::READ_PAUSED)
                .or(ClientFlags::WRITE_WAITS)
                .or(ClientFlags::MONITOR)
                .or(ClientFlags::PEER)
                .or(ClientFlags::PROXY_LINK);
            let output = client.out.len() + client.detached_bytes();
            let reset_ms = server.debug.replybuffer_peak_reset_ms;
            if server.debug.replybuffer_resizing
                && reset_ms >= 0
                && now.since(client.buf_peak_since) / 1000 >= reset_ms as u64
            {
                client.buf_peak = output;
                client.buf_peak_since = now;
            }
            if timeout > 0
                && !client.flags.has(spared)
                && client.queued.is_none()
                && client.holds.is_empty()
                && server.proxy.busy_session(index).is_none()
                && !client.is_gone()
                && !client.is_subscriber()
                && self.cron.read_until.since(client.last_interaction) / 1_000_000 > timeout
            {
                super::log_closing(client, "idle");
                let id = client.id;
                server.close_client(id, false);
            }
            server.stats.client_recent_max_output_buffer = server.stats.client_recent_max_output_buffer.max(output);
        }
    }
}
