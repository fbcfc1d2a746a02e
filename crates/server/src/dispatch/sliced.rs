//! Schedules the serialization of large replies (`state::sliced`), and charges its cost to their commands.

use crate::base::Texts;
use crate::config::SlotStats;
use crate::state::metrics::hotkeys;
use crate::state::metrics::slot_stats::Usage;
use crate::state::sliced::{Call, Task, WINDOW_BYTES};
use crate::state::{ClientFlags, ClientIndex, Server, SlicedReply};
use crate::time_share;

use super::statistics::{self, StatsContext};
use super::{backpressure, deliver, memory};

/// Microseconds of serialization in one turn, for all clients together.
const TURN_US: u64 = 250;
/// A reply of up to this many bytes is completed within its command.
const INLINE_BYTES_MAX: usize = 256 * 1024;
/// A reply of unknown length is also completed within its command if it takes at most this many slices.
const INLINE_SLICES_MAX: usize = 3;
/// If this many tasks are runnable, or the client's output has this many pieces, a reply is completed within its
/// command instead of being queued.
const QUEUED_MAX: usize = 1024;
/// How much of a paced reply is serialized in the last turn before a shutdown: about what a socket accepts.
const SHUTDOWN_WINDOW_BYTES: usize = 4 * 1024 * 1024;

/// Starts serializing a sliced reply. `handler_us` is the time that the handler took.
#[cold]
pub(super) fn begin(server: &mut Server, index: ClientIndex, reply: SlicedReply, argv: &[&[u8]], handler_us: u64) {
    let Some(client) = server.clients.at(index) else { return };
    let is_muted = client.flags.has(ClientFlags::REPLY_OFF.or(ClientFlags::REPLY_SKIP));
    let Some(command) = client.last_command else { return };
    if is_muted {
        return;
    }
    let must_complete = server.keyspace.for_script
        || client.flags.has(ClientFlags::PEER)
        || client.out.piece_count().max(server.sliced_replies.runnable()) >= QUEUED_MAX;
    let call = Call { client: client.id, command, db: client.db, argv: Texts::of(argv), handler_us, sliced_us: 0 };
    let mut task = Task::new(reply, client.proto, call);
    for slices in 1.. {
        task.produce(&mut server.keyspace);
        let is_short = task.estimated_bytes().map_or(slices < INLINE_SLICES_MAX, |bytes| bytes <= INLINE_BYTES_MAX);
        if task.is_finished() || !(is_short || must_complete) {
            break;
        }
    }
    let start_us = std::mem::replace(&mut server.clock_us, server.host.mono_us());
    task.call.sliced_us = server.clock_us - start_us;
    if task.is_finished() {
        // The snapshot still shares all its nodes with the key's value, so dropping it frees nothing large.
        task.release(&mut server.keyspace);
        task.append_to(&mut client.out);
        charge(&mut StatsContext::of(server), &task.call, 0);
    } else {
        // Near an output limit the reply is buffered in full, so that the client is disconnected only for the reply's
        // actual length, not for an estimate.
        let config = &server.config;
        let own_bytes = client.memory_bytes();
        let limits = &config.client_output_buffer_limit;
        let limit = if client.is_subscriber() { &limits.pubsub } else { &limits.normal };
        let left =
            |limit: u64, used: usize| if limit == 0 { usize::MAX } else { (limit as usize / 2).saturating_sub(used) };
        let pinned_bytes_max =
            left(config.maxmemory_clients.bytes(config.maxmemory), server.memory.client_memory + own_bytes)
                .min(left(limit.hard_bytes, own_bytes))
                .min(left(limit.soft_bytes, own_bytes));
        task.hold_snapshot(&mut server.keyspace);
        server.sliced_replies.add(task, &mut client.out, pinned_bytes_max);
        backpressure::pause_if_backlogged(server, index);
    }
}

/// Serializes slices of the queued replies round-robin, until the time budget is spent.
#[cold]
pub fn run(server: &mut Server) {
    let mut now_us = server.host.mono_us();
    let (end_us, window_bytes) = if server.shutdown.is_over {
        (u64::MAX, SHUTDOWN_WINDOW_BYTES)
    } else {
        (now_us + time_share::command_slice_us(server, TURN_US), WINDOW_BYTES * time_share::stretch(server) as usize)
    };
    while now_us < end_us
        && let Some(shared) = server.sliced_replies.pop()
    {
        let mut task = shared.borrow_mut();
        task.produce(&mut server.keyspace);
        let start_us = std::mem::replace(&mut now_us, server.host.mono_us());
        task.call.sliced_us += now_us - start_us;
        if task.is_finished() {
            if let Some(snapshot) = task.release(&mut server.keyspace) {
                server.keyspace.garbage.push_other(snapshot, 0);
            }
            charge(&mut StatsContext::of(server), &task.call, task.total_bytes as u64);
        }
        let client = task.call.client;
        let must_pause = task.is_ahead_by(window_bytes);
        drop(task);
        if !must_pause {
            server.sliced_replies.push(&shared);
        }
        if let Some(index) = server.clients.index_of(client) {
            deliver::check_output_limit(server, index);
            memory::count_sender(server, index);
        }
    }
}

/// Adds the time of a call's slices, and the reply bytes that `call` has not counted, to statistics and logs.
fn charge(cx: &mut StatsContext<'_>, call: &Call, reply_bytes: u64) {
    let argv: Vec<&[u8]> = call.argv.iter().collect();
    let entry = cx.commands.entry_mut(call.command);
    entry.stats.usec += call.sliced_us;
    cx.stats.eventloop_duration_cmd_sum_us += call.sliced_us;
    // Skip commands that a script calls, because the script is charged for them as a whole.
    let has_key = !entry.info().keys.is_empty() && !cx.keyspace.for_script;
    let client_flags = cx.clients.get(call.client).map_or(ClientFlags::NONE, |client| client.flags);
    let is_exempt = super::call::is_console_read(client_flags, entry.info().flags);
    let key = if has_key && !is_exempt { argv.get(1) } else { None };
    if let Some(key) = key {
        hotkeys::note_sliced(
            cx.keyspace,
            cx.metrics,
            cx.config,
            cx.now.mono,
            call.db,
            key,
            [call.sliced_us, reply_bytes],
        );
        if cx.config.cluster_slot_stats_enabled != SlotStats::NO {
            let usage = Usage { cpu_us: call.sliced_us, bytes_in: 0, bytes_out: reply_bytes };
            cx.metrics.slot_stats.add(cx.keyspace.slot_in(call.db, key), usage);
        }
    }
    let Some(index) = cx.clients.index_of(call.client) else { return };
    // Do not log the command twice: `call` has already logged it if the handler alone reached a threshold.
    let config = cx.config;
    let us = (config.slowlog_log_slower_than > call.handler_us as i64).then_some(call.handler_us + call.sliced_us);
    let reply_bytes = (config.commandlog_reply_larger_than > 0).then_some(reply_bytes);
    let logged = statistics::LoggedCall { id: call.command, argv: &argv, values: [us, None, reply_bytes], cpu_us: 0 };
    statistics::log_command(cx.metrics, config, *cx.now, cx.clients, index, &logged);
}
