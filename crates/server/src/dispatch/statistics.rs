//! Counts a call in the command statistics, the latency monitor, the command logs and the slot statistics.

use crate::base::{Now, PropagationOffset, log};
use crate::cluster::Cluster;
use crate::config::Config;
use crate::keyspace::{DbIndex, Keyspace};
use crate::replication::Replication;
use crate::spec::Flags;
use crate::state::metrics::commandlog::{self, LogEntry};
use crate::state::metrics::slot_stats::{self, Usage};
use crate::state::metrics::{LogKind, Metrics, off_cpu};
use crate::state::{ClientIndex, Clients, CommandId, CommandTable, Propagation, Server, Stats, secrets};

/// The statistics that a call updates. Functions that take this context cannot change or propagate data.
pub(super) struct StatsContext<'a> {
    pub(super) stats: &'a mut Stats,
    pub(super) metrics: &'a mut Metrics,
    pub(super) commands: &'a mut CommandTable,
    pub(super) clients: &'a mut Clients,
    pub(super) keyspace: &'a Keyspace,
    pub(super) config: &'a Config,
    pub(super) now: &'a Now,
    /// When the latest command has ended.
    clock_us: &'a u64,
    cluster: Option<&'a Cluster>,
    propagation: &'a Propagation,
    replication: &'a Replication,
}

impl StatsContext<'_> {
    #[inline(always)]
    pub(super) fn of(server: &mut Server) -> StatsContext<'_> {
        let Server { stats, metrics, commands, clients, keyspace, config, now, propagation, replication, .. } = server;
        let cluster = server.cluster.as_deref();
        let clock_us = &server.clock_us;
        StatsContext {
            stats,
            metrics,
            commands,
            clients,
            keyspace,
            config,
            now,
            clock_us,
            cluster,
            propagation,
            replication,
        }
    }
}

/// A call's duration, and the positions from which its reply and its propagated writes are measured.
pub(super) struct SlotCost {
    /// Is the call part of a script or transaction, which is charged as a whole?
    pub(super) is_nested: bool,
    pub(super) cpu_us: u64,
    pub(super) out_before: usize,
    pub(super) offset: PropagationOffset,
    pub(super) selected: Option<DbIndex>,
}

/// A call that may reach the threshold of a command log.
pub(super) struct LoggedCall<'a> {
    pub(super) id: CommandId,
    /// The request, without secrets.
    pub(super) argv: &'a [&'a [u8]],
    /// The duration, the request's bytes and the reply's bytes. None skips that log.
    pub(super) values: [Option<u64>; 3],
    /// See `LogEntry::cpu_us`.
    pub(super) cpu_us: u64,
}

/// Counts a command of this replica's master, which gets no reply.
pub(crate) fn count_replicated(
    server: &mut Server,
    index: ClientIndex,
    id: CommandId,
    argv: &[&[u8]],
    us: u64,
    failed: bool,
) {
    count(&mut StatsContext::of(server), index, id, argv, us, failed, usize::MAX);
}

#[inline(always)]
pub(super) fn count(
    cx: &mut StatsContext<'_>,
    index: ClientIndex,
    id: CommandId,
    argv: &[&[u8]],
    us: u64,
    failed: bool,
    out_before: usize,
) {
    cx.stats.total_commands_processed += 1;
    if let Some(client) = cx.clients.at(index) {
        client.commands_processed += 1;
    }
    cx.stats.eventloop_duration_cmd_sum_us += us;
    let tracking = cx.config.latency_tracking;
    let entry = cx.commands.entry_mut(id);
    let info = entry.info();
    entry.stats.calls += 1;
    entry.stats.usec += us;
    if failed {
        entry.stats.failed_calls += 1;
    }
    if tracking {
        entry.stats.histogram.get_or_insert_default().record(us * 1000);
    }
    let config = cx.config;
    if config.latency_monitor_threshold > 0 {
        let event = if info.flags.has(Flags::FAST) { "fast-command" } else { "command" };
        let threshold = config.latency_monitor_threshold as u64;
        cx.metrics.latency.add_if_slow(event, us / 1000, threshold, cx.now.unix().seconds());
    }
    if info.flags.has(Flags::SKIP_SLOWLOG) {
        return;
    }
    let is_slow = config.slowlog_log_slower_than >= 0 && us >= config.slowlog_log_slower_than as u64;
    let Some(client) = cx.clients.at(index) else { return };
    let reply_bytes = client.out.len().saturating_sub(out_before);
    let is_large =
        config.commandlog_reply_larger_than >= 0 && reply_bytes as u64 >= config.commandlog_reply_larger_than as u64;
    let request_bytes: usize =
        if config.commandlog_request_larger_than >= 0 { argv.iter().map(|arg| arg.len()).sum() } else { 0 };
    let is_long = config.commandlog_request_larger_than >= 0
        && request_bytes as u64 >= config.commandlog_request_larger_than as u64;
    if is_slow || is_large || is_long {
        let cpu_us = if is_slow { measure_cpu(cx.metrics, cx.stats, cx.commands, id, *cx.clock_us, us) } else { 0 };
        let values = [us, request_bytes as u64, reply_bytes as u64].map(Some);
        let call = LoggedCall { id, argv: &secrets::redact(cx.commands, argv), values, cpu_us };
        log_command(cx.metrics, config, *cx.now, cx.clients, index, &call);
    }
}

/// The CPU time of a slow command that has ended at `end_us`, or 0 if that is not measured.
#[cold]
fn measure_cpu(
    metrics: &mut Metrics,
    stats: &mut Stats,
    commands: &CommandTable,
    id: CommandId,
    end_us: u64,
    us: u64,
) -> u64 {
    let cpu_us = metrics.off_cpu.measure_command(stats, end_us, us);
    if cpu_us > 0 && off_cpu::is_mostly_off_cpu(us, cpu_us) {
        let name = &commands.entry(id).full_name;
        log::verbose(&format!("Slow command off-CPU: '{name}' took {us} us, but at most {cpu_us} us of CPU time"));
    }
    cpu_us
}

/// Adds a command to each log whose threshold it reaches.
#[cold]
pub(super) fn log_command(
    metrics: &mut Metrics,
    config: &Config,
    now: Now,
    clients: &Clients,
    index: ClientIndex,
    call: &LoggedCall<'_>,
) {
    let Some(client) = clients.get_at(index) else { return };
    let application = client.rare().map(|rare| &rare.application).filter(|(addr, _)| !addr.is_empty());
    let (addr, name) = application.map_or((&client.addr, &client.name), |(addr, name)| (addr, name));
    let time = now.unix().seconds();

    let kinds = [
        (LogKind::Slow, config.slowlog_log_slower_than, config.slowlog_max_len),
        (LogKind::LargeRequest, config.commandlog_request_larger_than, config.commandlog_large_request_max_len),
        (LogKind::LargeReply, config.commandlog_reply_larger_than, config.commandlog_large_reply_max_len),
    ];
    let args_max = config.slowlog_entry_max_argc.max(1) as usize;
    let arg_bytes_max = usize::try_from(config.slowlog_entry_max_string_len).unwrap_or(0);
    for ((kind, threshold, len_max), value) in kinds.into_iter().zip(call.values) {
        let Some(value) = value else { continue };
        if threshold < 0 || value < threshold as u64 || len_max <= 0 {
            continue;
        }
        if kind == LogKind::Slow {
            metrics.commandlog.slow_by_command.entry(call.id.0).or_default().add(value);
        }
        let entry = LogEntry {
            id: 0,
            time,
            value,
            cpu_us: call.cpu_us,
            argv: commandlog::abridged(call.argv, args_max, arg_bytes_max),
            argc: call.argv.len(),
            client_addr: addr.clone(),
            client_name: name.clone(),
        };
        metrics.commandlog.of(kind).add(entry, len_max as usize);
    }
}

/// Counts a call for the slot of its keys.
#[cold]
pub(super) fn note_slots(
    cx: &mut StatsContext<'_>,
    index: ClientIndex,
    id: CommandId,
    argv: &[&[u8]],
    before: &SlotCost,
) {
    let pinned = super::redirect::pinned_slot(cx.keyspace, cx.clients, index);
    slot_stats::note_command(cx.cluster, pinned, cx.metrics, cx.commands, id, argv);
    let cpu_us = before.cpu_us;
    if before.is_nested {
        return;
    }
    if cx.commands.entry(id).info().name == "exec" {
        let bytes_in = slot_stats::transaction_bytes(cx.clients, index) as u64;
        cx.metrics.slot_stats.transaction = Usage { cpu_us, bytes_in, bytes_out: 0 };
        return;
    }
    let Some(client) = cx.clients.at(index) else { return };
    let db = client.db;
    let reply = client.out.len().saturating_sub(before.out_before) as u64;
    let grown = cx.propagation.offset() - before.offset;
    let written = grown.saturating_sub(slot_stats::select_bytes(before.selected, db));
    let replicas = cx.replication.replicas.attached().count() as u64;
    let bytes_in = cx.metrics.slot_stats.inline_bytes.unwrap_or_else(|| slot_stats::request_bytes(argv)) as u64;
    cx.metrics.slot_stats.charge(Usage { cpu_us, bytes_in, bytes_out: reply + written * replicas });
}
