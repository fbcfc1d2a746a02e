//! The bytes that a master sends to a replica: the snapshot from the spool, and then the stream from the log.

use std::io::{self, IoSlice};

use smallvec::SmallVec;

use crate::base::{ReplOffset, log};
use crate::replication::compression::{SnapshotCompressor, Traffic, mark_frame, send_frames};
use crate::replication::log::Log;
use crate::replication::replicas::{Replica, SnapshotTransfer, Stage};
use crate::replication::{Replication, Sharing};
use crate::resp::Output;
use crate::service::replication::{DISCARD_OUTPUT, ReplicationContext};
use crate::state::{Client, ClientFlags, ClientIndex, Clients};

use super::shared_snapshot::abort_unused_snapshot;

/// Bytes added to a replica's output buffer at a time: about as much as one turn writes to a client.
const FED_MAX: usize = 256 * 1024;
/// The bytes of a backlog that one turn compresses for a replica, in addition to its own writes. That takes about one
/// time slice.
const COMPRESSED_BACKLOG_MAX: u64 = 128 * 1024;
/// The maximum number of the log's blocks that one turn sends to a replica, and their size.
const BLOCKS_MAX: usize = 64;
const TURN_BYTES_MAX: u64 = 4 << 20;

/// Passes a replica's stream from the log to `write`, without a copy into its output buffer. Returns the bytes offered
/// and the result, or None if the next data must come from `feed`.
///
/// Each call offers all bytes logged since the last one, and `FED_MAX` more. With a fixed amount per turn, the replica
/// would fall behind writers of large values.
pub fn send_stream(
    replication: &mut Replication,
    client: &Client,
    write: impl FnOnce(&mut [IoSlice<'_>]) -> io::Result<usize>,
) -> Option<(usize, io::Result<usize>)> {
    let is_master = replication.master.is_none();
    let replica = replication.replicas.get_mut(client.id.0)?;
    let end = begin_turn(&replication.log, replica, client, is_master)?;
    if replica.compression().is_some() {
        return send_frames(replication, client.id.0, end, write);
    }
    send_blocks(&replication.log, replica, end, write)
}

/// Records that this turn sends nothing to a replica, because its socket is full.
pub fn skip_turn(replication: &mut Replication, client: &Client) {
    if let Some(replica) = replication.replicas.get_mut(client.id.0) {
        defer_new_writes(replica, replication.log.end());
    }
}

/// Counts the writes up to `log_end` as the backlog of a compressed connection. Otherwise the next turn that can send
/// would take them for its own writes, and compress them all at once.
pub(super) fn defer_new_writes(replica: &mut Replica, log_end: ReplOffset) {
    if replica.compression().is_some() {
        replica.log_end_seen = log_end;
    }
}

/// Returns the offset up to which this turn sends the stream to a replica. None if the stream must wait.
#[inline]
fn begin_turn(log: &Log, replica: &mut Replica, client: &Client, is_master: bool) -> Option<ReplOffset> {
    let logged = log.end().bytes_since(replica.log_end_seen);
    replica.log_end_seen = log.end();
    let is_streaming = matches!(replica.stage, Stage::Online | Stage::Parallel);
    // `holds` marks output that is held back until its writes are committed.
    let has_earlier_output = !client.out.is_empty() || !client.holds.is_empty();
    if !is_streaming || has_earlier_output || client.flags.has(ClientFlags::CLOSING) {
        return None;
    }
    // The unsent stream may use a command or data type that this replica's version lacks.
    if !replica.blocking_features(log).is_empty() {
        // The replica would skip a write. `wake_replicas` disconnects it.
        return None;
    }
    let backlog_bytes = if replica.compression().is_some() { COMPRESSED_BACKLOG_MAX } else { FED_MAX as u64 };
    let turn_bytes = (logged + backlog_bytes).min(TURN_BYTES_MAX);
    Some(replica.window_end(is_master).min(replica.cursor + turn_bytes))
}

/// Passes the log's blocks from the replica's cursor up to `end` to `write`, as far as they are in memory.
#[inline]
fn send_blocks(
    log: &Log,
    replica: &mut Replica,
    end: ReplOffset,
    write: impl FnOnce(&mut [IoSlice<'_>]) -> io::Result<usize>,
) -> Option<(usize, io::Result<usize>)> {
    let mut slices: SmallVec<_, 8> = log.in_memory(replica.cursor..end).take(BLOCKS_MAX).map(IoSlice::new).collect();
    let offered = slices.iter().map(|slice| slice.len()).sum();
    if offered == 0 {
        return None;
    }
    let result = write(&mut slices);
    if let Ok(sent) = result {
        replica.cursor += sent as u64;
    }
    Some((offered, result))
}

/// Appends a replica's next data to the output buffer of the client at `index`, up to a limit. After the last byte of a
/// snapshot, the replica enters its next stage.
pub fn feed(cx: &mut ReplicationContext<'_>, index: ClientIndex) {
    let replication = &mut *cx.replication;
    let Some(client) = cx.clients.at(index).filter(|client| !client.flags.has(ClientFlags::CLOSING)) else { return };
    let id = client.id;
    let is_master = replication.master.is_none();
    let Some(replica) = replication.replicas.get_mut(id.0) else { return };
    // The unsent stream may use a command or data type that this replica's version lacks.
    if !replica.blocking_features(&replication.log).is_empty() {
        // The replica would skip a write. `wake_replicas` disconnects it.
        return;
    }
    let result = match replica.stage {
        // A compressed stream never passes through the output buffer.
        Stage::Online | Stage::Parallel if replica.compression().is_none() => {
            let window_end = replica.window_end(is_master);
            copy_stream(&replication.log, replica, window_end, &mut client.out)
        }
        Stage::Snapshot(_) => feed_snapshot(cx, index),
        _ => Ok(()),
    };
    if let Err(error) = result {
        log::warning(&format!("Cannot read the replication data buffered on disk: {error}"));
        cx.clients.close(cx.actions, id, DISCARD_OUTPUT);
    }
}

/// Copies the log from the replica's cursor to `out`, until `out` holds `FED_MAX` bytes or the send window ends.
fn copy_stream(log: &Log, replica: &mut Replica, window_end: ReplOffset, out: &mut Output) -> io::Result<()> {
    while out.len() < FED_MAX && replica.cursor < window_end {
        // `read` returns None while a spilled part is being read from disk into `read_back`. A later call continues.
        let part = log.read(replica.cursor, &mut replica.read_back)?.unwrap_or_default();
        if part.is_empty() {
            break;
        }
        let window_bytes = usize::try_from(window_end - replica.cursor).unwrap_or(usize::MAX);
        let length = part.len().min(window_bytes);
        out.tail().extend_from_slice(&part[..length]);
        replica.cursor += length as u64;
    }
    Ok(())
}

/// The part of `feed` for a replica that is receiving the snapshot.
fn feed_snapshot(cx: &mut ReplicationContext<'_>, index: ClientIndex) -> io::Result<()> {
    let Some(sharing) = &*cx.sharing else { return Ok(()) };
    let Some(client) = cx.clients.at(index) else { return Ok(()) };
    let id = client.id;
    let (replicas, traffic) = cx.replication.replicas_and_traffic();
    let Some(replica) = replicas.get_mut(id.0) else { return Ok(()) };
    let Some((transfer, compressor)) = replica.transfer_and_compressor() else { return Ok(()) };
    let by_length = transfer.by_length;
    // The header must state the snapshot's length, which is known only once the snapshot is complete.
    if by_length && !sharing.is_whole {
        return Ok(());
    }
    if !transfer.has_begun {
        transfer.has_begun = true;
        let header =
            if by_length { format!("${}\r\n", sharing.spool.len) } else { format!("$EOF:{}\r\n", sharing.mark) };
        client.out.tail().extend_from_slice(header.as_bytes());
    }
    let is_complete = match compressor {
        Some(compressor) => compress_snapshot(sharing, transfer, compressor, traffic, &mut client.out)?,
        None => copy_snapshot(sharing, transfer, &mut client.out)?,
    };
    if !is_complete {
        return Ok(());
    }
    if let Some(sender) = replica.compression_mut() {
        sender.snapshot = None;
    }
    // A replica that knows the snapshot's length can receive the stream immediately. Other replicas report when they
    // are ready.
    replica.stage = if by_length { Stage::Online } else { Stage::Loading };
    if replica.rdb_only {
        let flush_output = true;
        cx.clients.close(cx.actions, id, flush_output);
    } else if by_length {
        feed(cx, index);
    }
    abort_unused_snapshot(cx);
    Ok(())
}

/// Appends the available part of the snapshot to `out`, until `out` holds `FED_MAX` bytes. Returns true after the last
/// byte, which may be that of the end mark.
fn copy_snapshot(sharing: &Sharing, transfer: &mut SnapshotTransfer, out: &mut Output) -> io::Result<bool> {
    while out.len() < FED_MAX {
        let Some(bytes) = sharing.spool.next(&mut transfer.reader)? else { break };
        out.push_blob(bytes);
    }
    let is_complete = sharing.is_whole && sharing.spool.is_read(&transfer.reader);
    if is_complete && !transfer.by_length {
        out.tail().extend_from_slice(sharing.mark.as_bytes());
    }
    Ok(is_complete)
}

/// Like `copy_snapshot`, but the chunks pass through `compressor`. They reach `out` in a later call.
fn compress_snapshot(
    sharing: &Sharing,
    transfer: &mut SnapshotTransfer,
    compressor: &mut SnapshotCompressor,
    traffic: &mut Traffic,
    out: &mut Output,
) -> io::Result<bool> {
    // All frames are collected, whatever the size of `out`, because nothing would wake the node for them again.
    while let Some(frames) = compressor.poll_frames(traffic)? {
        out.push_buffer(frames);
    }
    while out.len() < FED_MAX && !compressor.is_full() {
        let Some(chunk) = sharing.spool.next(&mut transfer.reader)? else { break };
        compressor.submit(chunk);
    }
    let is_complete = sharing.is_whole && sharing.spool.is_read(&transfer.reader) && compressor.is_idle();
    if is_complete && !transfer.by_length {
        out.push_buffer(mark_frame(sharing.mark.as_bytes(), traffic));
    }
    Ok(is_complete)
}

/// Is more data available for the replica at `index` than its output buffer holds?
pub fn has_more(replication: &Replication, clients: &Clients, sharing: &Option<Sharing>, index: ClientIndex) -> bool {
    let Some(client) = clients.get_at(index).map(|client| client.id.0) else { return false };
    let end = replication.log.end();
    let is_master = replication.master.is_none();
    let Some(replica) = replication.replicas.get(client) else { return false };
    let has_unsent = match &replica.stage {
        Stage::Online | Stage::Parallel => replica.cursor < end.min(replica.window_end(is_master)),
        Stage::Snapshot(transfer) => sharing.as_ref().is_some_and(|sharing| {
            let awaits_length = transfer.by_length && !sharing.is_whole;
            let compressor = replica.compression().and_then(|sender| sender.snapshot.as_ref());
            let awaits_compressor = compressor.is_some_and(SnapshotCompressor::is_full);
            !awaits_length && !awaits_compressor && !sharing.spool.is_read(&transfer.reader)
        }),
        _ => false,
    };
    // Bytes that are still being read from a spill file are not available yet.
    has_unsent && !replica.awaits_disk()
}
