//! Execution of the master's stream, which is suspended while the replica cannot write to disk.
//!
//! `Master::stream` holds the received commands. `Master::early` holds those that arrived during a dual-channel sync,
//! and refills `stream` afterwards. A *unit* is a group of commands that is propagated atomically.

use smallvec::SmallVec;

use crate::base::{LinkEnd, ReplOffset, log};
use crate::dispatch::{call, deliver, find_propagated, gates, redirect, statistics};
use crate::keyspace::OnDue;
use crate::replication::log::Log;
use crate::replication::master_link::Master;
use crate::replication::sync_replication::wire::LINK_REQUEST;
use crate::replication::{Feature, Stream};
use crate::resp::CommandError;
use crate::service::propagation_error::{self, Origin};
use crate::service::replay::replay;
use crate::service::replication::{ReplicationContext, full_sync, master};
use crate::state::metrics::slot_stats::{self, Usage};
use crate::state::propagation::drain_in_chunks;
use crate::state::{ClientId, ClientIndex, Server};
use crate::time_share;

use super::ack::{acknowledge, acknowledge_at, connect_ack_link_if_due};
use super::hold;
use super::link::{can_decode, decode_frames, disconnect, handle_kill, link_closed, repair_if_needed};

/// Microseconds spent applying the master's stream in one turn.
const SLICE_US: u64 = 500;
/// Commands of the stream executed between two clock reads.
const STEP_COMMANDS: usize = 16;
/// Maximum bytes of the stream applied before an acknowledgement is sent to the master.
const ACK_BYTES: u64 = 4 << 20;
/// A slice of this size is freed while it is copied to the log. Its bytes would otherwise be resident three times.
const HUGE_SLICE_BYTES: usize = 16 << 20;

/// What one time slice has executed.
struct AppliedSlice {
    /// The position in the stream's buffer after the last executed command.
    end_position: usize,
    command_count: usize,
    /// Whether the slice stopped before a write, because this replica cannot persist it.
    has_refused_write: bool,
    /// Whether the master has requested an acknowledgement link.
    wants_ack_link: bool,
}

/// Executes the received part of the stream for one time slice. Also starts loading a snapshot whose file is complete,
/// and closes a link that was killed, has ended, or needs a full sync.
pub fn apply(server: &mut Server) {
    full_sync::load_if_written(server);
    // Every turn of a master calls this function too.
    if server.replication.master.is_none() {
        return;
    }
    let must_disconnect = handle_kill(&mut ReplicationContext::of(server));
    if must_disconnect {
        disconnect(server);
    }
    decode_frames(server);
    if !is_held(server) {
        apply_stream(server);
    }
    if server.replication_state.has_held_commands && !has_unapplied(server) {
        server.replication_state.has_held_commands = false;
    }
    repair_if_needed(server);
    // The handling of a closed link is deferred until its buffered commands have been executed.
    if let Some(master) = &server.replication.master
        && master.has_ended
        && !has_commands(master)
        && let Some(link) = master.link
    {
        link_closed(server, link, LinkEnd::Lost);
    }
}

/// Calls `apply_held` if a client's next request, with the command `name`, may promote this replica.
pub fn before_request(server: &mut Server, index: ClientIndex, name: &[u8]) {
    if hold::may_have_held(server) && hold::may_promote(server, index, name) {
        apply_held(server);
    }
}

/// Executes all received commands, if they may have been held back. Call it before a promotion, which
/// discards the stream, and never within a command.
#[cold]
pub fn apply_held(server: &mut Server) {
    if !hold::may_have_held(server) || server.scripting.parked.is_some() {
        return;
    }
    while !server.shutdown.is_over {
        let offset = server.replication.offset();
        decode_frames(server);
        apply_stream(server);
        let has_applied = server.replication.offset() != offset;
        if !has_applied && !can_decode(server) {
            return;
        }
    }
}

fn has_unapplied(server: &Server) -> bool {
    server.replication.master.as_deref().is_some_and(has_commands) || can_decode(server)
}

/// Decides whether the received commands wait for memory in this turn.
fn is_held(server: &mut Server) -> bool {
    let Some(master) = server.replication.master.as_deref().filter(|master| has_commands(master)) else { return false };
    let buffered_bytes = master.stream.len();
    hold::holds_stream(server, buffered_bytes)
}

/// Executes one slice of the stream, appends it to the replication log, and acknowledges it if that is due.
fn apply_stream(server: &mut Server) {
    let now = server.now.mono;
    if let Some(master) = server.replication.master.as_mut().filter(|master| master.is_up()) {
        master.early.refill(&mut master.stream);
    }
    let has_stream = |master: &Master| master.is_up() && !master.stream.is_empty();
    if !server.replication.master.as_deref().is_some_and(has_stream) || is_paused(server) {
        return;
    }
    let disk_error = disk_error(server);
    let Some(master) = &mut server.replication.master else { return };
    let Some(client) = master.client else { return };
    let Some(index) = server.clients.index_of(ClientId(client)) else { return };
    let Some(link) = master.link else { return };
    let mut stream = std::mem::take(&mut master.stream);
    if stream.parse().is_err() {
        log::warning("Protocol error in the replication stream from MASTER; reconnecting");
        disconnect(server);
        return;
    }
    let start_position = stream.position();
    let propagated = server.propagation.offset();
    // Until the slice is in the log, the data are ahead of the offset, so the replication position counts as unknown.
    server.replication.is_applying = true;
    let refuses_writes = disk_error.is_some();
    let slice = match execute_slice(server, index, &mut stream, refuses_writes) {
        Ok(slice) => slice,
        Err(why) => {
            // Exit at once, so that the commands of this time slice are neither acknowledged nor written to the AOF.
            log::warning(&why);
            server.exit(1);
            return;
        }
    };
    let mut db = 0;
    if let Some(client) = server.clients.at(index) {
        client.last_interaction = now;
        client.net_input_bytes += (slice.end_position - start_position) as u64;
        client.commands_processed += slice.command_count as u64;
        db = client.db.0;
    }
    // `has_diverged` does not mean that the data differ. It records that the commands propagated to the AOF in this turn
    // are not a byte-for-byte copy of the stream.
    let has_propagated_same_bytes = server.propagation.since(propagated) == Some(stream.applied(slice.end_position));
    if !has_propagated_same_bytes {
        server.replication.has_diverged = true;
    }
    move_to_log(&mut stream, slice.end_position, &mut server.replication.log);
    server.replication.is_applying = false;
    hold::note_applied(&mut server.replication_state.stream_hold, slice.end_position - start_position);
    // Put the buffer back only if its link is still current, because a new link starts a new stream.
    if let Some(master) = server.replication.master.as_mut().filter(|master| master.link == Some(link)) {
        master.stream = stream;
        master.db = db;
        if slice.wants_ack_link {
            master.ack_link.is_requested = true;
        }
    }
    if slice.wants_ack_link {
        connect_ack_link_if_due(&mut ReplicationContext::of(server));
    }
    // The new offset counts as fsynced once the AOF is fsynced up to this point.
    server.replication.note_applied(server.propagation.offset());
    master::wake_replicas(server);
    if slice.has_refused_write
        && let Some(error) = disk_error
    {
        suspend_for_disk(server, &error);
        return;
    }
    // Acknowledge every `ACK_BYTES`, because the master limits how much unacknowledged data it sends.
    let end = server.replication.offset();
    if server.replication.master.as_ref().is_some_and(|master| end >= master.acked_offset + ACK_BYTES) {
        acknowledge(&mut ReplicationContext::of(server));
    }
}

/// Moves the executed bytes up to `end` to the log, so that replicas of this server receive them unchanged.
fn move_to_log(stream: &mut Stream, end: usize, log: &mut Log) {
    if end - stream.position() < HUGE_SLICE_BYTES {
        stream.forget(end, |bytes| log.append(bytes));
    } else {
        drain_in_chunks(&mut stream.take_applied(end), |bytes| log.append(bytes));
    }
}

/// Executes parsed commands as the client at `index`, until none is left or the time slice is over. The time limit does
/// not interrupt a transaction. `stream` withholds a transaction until its EXEC has arrived. With `refuses_writes`, the
/// slice stops before the first command that may write.
///
/// # Errors
/// The message to log, if a command has failed and the server must exit.
fn execute_slice(
    server: &mut Server,
    index: ClientIndex,
    stream: &mut Stream,
    refuses_writes: bool,
) -> Result<AppliedSlice, String> {
    let until = server.host.mono_us() + time_share::slice_us(server, SLICE_US);
    let start_position = stream.position();
    let start_offset = server.replication.offset();
    let mut slice = AppliedSlice {
        end_position: start_position,
        command_count: 0,
        has_refused_write: false,
        wants_ack_link: false,
    };
    let mut in_multi = false;
    let mut multi_begun_us = None;
    server.keyspace.now = server.now.unix();
    server.keyspace.no_touch = false;
    // What was noted while loading a file, or for the clients of a writable replica, is not part of the stream.
    server.propagation.take_noted_features();
    loop {
        if slice.command_count.is_multiple_of(STEP_COMMANDS) {
            prefetch(&ReplicationContext::of(server), index, stream);
        }
        let Some((argv, end_position)) = stream.next_command() else { break };
        if refuses_writes && may_write(&argv) {
            slice.has_refused_write = true;
            break;
        }
        let end_offset = start_offset + (end_position - start_position) as u64;
        match argv.first() {
            None => {}
            Some(name) if name.eq_ignore_ascii_case(b"multi") => {
                in_multi = true;
                multi_begun_us = Some(server.host.mono_us());
                server.propagation.begin_unit();
                count_control_command(server, index, &argv, 0);
            }
            Some(name) if name.eq_ignore_ascii_case(b"exec") => {
                in_multi = false;
                server.propagation.end_unit();
                deliver::after_command(server);
                // As on a master, the duration of EXEC includes that of its commands.
                let ended_us = server.host.mono_us();
                let begun_us = multi_begun_us.take().unwrap_or(ended_us);
                count_control_command(server, index, &argv, ended_us.saturating_sub(begun_us));
            }
            Some(name) if name.eq_ignore_ascii_case(b"replconf") => {
                count_control_command(server, index, &argv, 0);
                let is_getack = argv.get(1).is_some_and(|option| option.eq_ignore_ascii_case(b"getack"));
                if is_getack {
                    // The offset includes the GETACK itself, so a master waiting for the whole stream needs no second
                    // reply.
                    acknowledge_at(&mut ReplicationContext::of(server), end_offset, None);
                }
            }
            Some(name) if name.eq_ignore_ascii_case(b"ping") => {
                count_control_command(server, index, &argv, 0);
                let is_link_request = argv.get(1) == Some(&LINK_REQUEST);
                if is_link_request {
                    slice.wants_ack_link = true;
                }
            }
            Some(name) => {
                if !in_multi {
                    server.propagation.begin_unit();
                }
                if let Err(error) = execute(server, index, &argv) {
                    propagation_error::report(server, Origin::Master, &String::from_utf8_lossy(name), &error)?;
                }
                record_features(server, &argv, end_offset);
                if !in_multi {
                    server.propagation.end_unit();
                    if !server.keyspace.events.is_quiet() || !server.keyspace.garbage.is_empty() {
                        deliver::after_command(server);
                    }
                }
            }
        }
        if !server.monitors.is_empty()
            && !argv.is_empty()
            && let Ok(id) = find_propagated(server, &argv)
        {
            call::show_to_monitors(server, index, id, &argv);
        }
        slice.end_position = end_position;
        slice.command_count += 1;
        let may_yield = !in_multi && slice.command_count.is_multiple_of(STEP_COMMANDS);
        if may_yield && server.host.mono_us() >= until {
            break;
        }
    }
    Ok(slice)
}

/// Counts a command that `execute_slice` handles itself in the statistics.
fn count_control_command(server: &mut Server, index: ClientIndex, argv: &[&[u8]], duration_us: u64) {
    let Ok(id) = find_propagated(server, argv) else { return };
    let has_failed = false;
    statistics::count_replicated(server, index, id, argv, duration_us, has_failed);
}

/// Records in the log the features of the command that was just executed, and that ends at the offset `end`. The
/// command is forwarded even if it failed or changed nothing here, so its result does not matter. A `Feature` is a kind
/// of write that an older replica would skip.
fn record_features(server: &mut Server, argv: &[&[u8]], end: ReplOffset) {
    let mut features = server.propagation.take_noted_features();
    if let Some(feature) = Feature::of_write(argv) {
        features.insert(feature);
    }
    server.replication.log.record_features(features, end);
}

/// Prefetches the keys of the stream's next step, so that their cache misses overlap.
fn prefetch(cx: &ReplicationContext<'_>, index: ClientIndex, stream: &Stream) {
    let Some(db) = cx.clients.get_at(index).map(|client| client.db) else { return };
    let keyspace = &*cx.keyspace;
    let count = STEP_COMMANDS.min(cx.config.prefetch_batch_max_size as usize);
    let hashes: SmallVec<_, STEP_COMMANDS> =
        stream.next_keys(count).map(|key| keyspace.prefetch_bucket(db, key)).collect();
    for hash in hashes {
        keyspace.prefetch_entry(db, hash);
    }
}

/// The persistence failure that forbids applying the master's writes, if there is one.
fn disk_error(server: &Server) -> Option<CommandError> {
    let may_refuse = server.persistence.is_failing() && !server.config.replica_ignore_disk_write_errors;
    if may_refuse { gates::disk_refusal(server) } else { None }
}

/// Can this command of the stream change data, or begin a transaction or script that does?
#[cold]
fn may_write(argv: &[&[u8]]) -> bool {
    const READ_ONLY: [&[u8]; 5] = [b"ping", b"replconf", b"select", b"publish", b"spublish"];
    argv.first().is_some_and(|name| !READ_ONLY.iter().any(|other| name.eq_ignore_ascii_case(other)))
}

/// Closes the link until this replica can persist writes again. Redis aborts here. Either way the master stops counting
/// the replica for WAIT and `min-replicas-to-write`.
#[cold]
fn suspend_for_disk(server: &mut Server, error: &CommandError) {
    log::warning(&format!(
        "Disconnecting from MASTER until this replica can write to disk again (see replica-ignore-disk-write-errors): {error}"
    ));
    disconnect(server);
    if let Some(master) = &mut server.replication.master {
        master.awaits_disk = true;
    }
}

/// Suspends replication during a persistence failure, without waiting for the master's next write.
pub(super) fn suspend_if_disk_fails(server: &mut Server) {
    let is_replicating = server.replication.master.as_ref().is_some_and(|master| !master.awaits_disk);
    if is_replicating && let Some(error) = disk_error(server) {
        suspend_for_disk(server, &error);
    }
}

/// Is replication still suspended by a persistence failure?
pub(crate) fn awaits_disk(server: &Server) -> bool {
    server.replication.master.as_ref().is_some_and(|master| master.awaits_disk) && disk_error(server).is_some()
}

/// Is there more input from the master to decode or to execute?
pub fn has_more(server: &Server) -> bool {
    let Some(master) = server.replication.master.as_deref() else { return false };
    (has_commands(master) && !is_paused(server) && !hold::is_holding(server)) || can_decode(server)
}

/// Whether CLIENT PAUSE holds back the stream. It does not once the link has closed, because the master may be dead and
/// this replica may hold the only copy of its last writes.
fn is_paused(server: &Server) -> bool {
    server.pause.is_by_client() && server.replication.master.as_ref().is_some_and(|master| !master.has_ended)
}

/// Whether the link is up, and received commands await execution.
pub(super) fn has_commands(master: &Master) -> bool {
    master.is_up() && (master.stream.has_more() || master.early.bytes() > 0 || master.has_frame())
}

/// Executes one command of the master. Counts it in the statistics, and propagates it to the AOF.
fn execute(server: &mut Server, index: ClientIndex, argv: &[&[u8]]) -> Result<(), CommandError> {
    let id = find_propagated(server, argv)?;
    let Some(client) = server.clients.at(index) else { return Ok(()) };
    client.last_command = Some(id);
    let db = client.db;
    let dirty = server.keyspace.dirty;
    let begun_us = server.host.mono_us();
    // The master decides when a key expires, and propagates the deletion.
    server.keyspace.policy.on_due = OnDue::Ignore;
    server.keyspace.policy.replays_redis = Some(server.replication.has_redis_writes);
    // This is an ordinary replay, except that a write to a slot being imported goes to the import's hidden keys.
    let result = replay(server, index, id, argv, &[]);
    server.keyspace.policy.replays_redis = None;
    // This restores the expiry policy that was overridden above.
    server.update_write_restrictions();
    let duration_us = server.host.mono_us().saturating_sub(begun_us);
    statistics::count_replicated(server, index, id, argv, duration_us, result.is_err());
    if server.propagation.enabled {
        let has_changed = server.keyspace.dirty != dirty && result.is_ok();
        deliver::propagate(&mut server.keyspace, &mut server.propagation, db, argv, has_changed);
    }
    if slot_stats::is_on(server) {
        let pinned = redirect::pinned_slot(&server.keyspace, &server.clients, index);
        slot_stats::note_command(server.cluster.as_deref(), pinned, &mut server.metrics, &server.commands, id, argv);
        let cpu_us = duration_us.max(1);
        let bytes_in = slot_stats::request_bytes(argv) as u64;
        server.metrics.slot_stats.charge(Usage { cpu_us, bytes_in, bytes_out: 0 });
    }
    result
}
