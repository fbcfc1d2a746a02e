//! Ends an epoch: moves the commands propagated so far into the buffers of the replication log, the AOF and the slot
//! exports. Nothing is written or sent here. The commit step does this once per turn; snapshots and role changes do it
//! earlier, to get an exact position in the stream.

use crate::base::MonoTime;
use crate::keyspace::DbIndex;
use crate::replication::Replication;
use crate::state::propagation::{Listeners, drain_in_chunks};
use crate::state::{Propagation, Server};

use super::slot_migration::export;

/// Bytes of the stream between two requests for acknowledgements.
pub(super) const ASK_BYTES: u64 = 4 << 20;
pub(super) const GETACK: [&[u8]; 3] = [b"REPLCONF", b"GETACK", b"*"];

/// Ends the current epoch, if it has any commands.
pub(super) fn end(server: &mut Server) {
    request_acks(&mut server.replication, &mut server.propagation);
    let aof = &mut server.persistence.aof;
    let selected = server.propagation.selected();
    let start = server.propagation.ended_at();
    let features = server.propagation.take_buffered_features();
    let run = server.propagation.gathered();
    if run.bytes.is_empty() {
        if server.keyspace.unsynced.is_active() {
            server.keyspace.unsynced.forget_fresh();
        }
        return;
    }
    let is_logged = server.replication.is_active && server.replication.master.is_none();
    let is_only_logged = is_logged && aof.writer.is_none() && server.slot_moves.exports.is_empty();
    let lacks_memory = || server.memory.pressure.lacks_headroom_for(4 * run.bytes.len());
    if is_only_logged && lacks_memory() && run.parts().all(|(listeners, _)| listeners != Listeners::AppendOnlyFile) {
        drain_in_chunks(run.bytes, |chunk| server.replication.log.append(chunk));
    } else if is_logged {
        for (listeners, part) in run.parts() {
            if listeners == Listeners::AppendOnlyFile {
                // Commands meant only for the AOF are replaced by the same number of newlines, which a replica ignores.
                // This keeps the replication log's offsets aligned with the propagation offsets.
                server.replication.log.append(&vec![b'\n'; part.len()]);
            } else {
                server.replication.log.append(part);
            }
        }
    }
    if is_logged {
        let log = &mut server.replication.log;
        log.record_features(features, log.end());
    }
    let exported = match server.slot_moves.exports.is_empty() {
        true => Vec::new(),
        false => run.parts_for(Listeners::Replicas).collect::<Vec<_>>().concat(),
    };
    let may_pin = server.cluster.is_some() && server.keyspace.databases() > 1;
    let takes_commands = aof.takes_commands();
    if let Some(writer) = aof.writer.as_mut()
        && takes_commands
    {
        let now = server.config.aof_timestamp_enabled.then_some(server.now.unix().seconds());
        let position = position(&server.replication, selected);
        let is_stream = !server.replication.has_diverged;
        if may_pin {
            writer.note_pinned(server.keyspace.pinned_databases());
        }
        if run.is_for_all() {
            writer.gather_at(run.bytes, now, position, is_stream);
        } else {
            // The epoch must end with an fsync even if none of its commands is written to the AOF.
            aof.unsynced = true;
            let mut commands = run.parts_for(Listeners::AppendOnlyFile).flatten().copied().collect();
            writer.gather_at(&mut commands, now, position, false);
        }
    }
    server.replication.has_diverged = false;
    server.propagation.clear();
    let replication = &server.replication;
    debug_assert!(
        !replication.is_active
            || replication.master.is_some()
            || replication.offset_of(server.propagation.offset()) == replication.offset(),
        "a master's log has every propagated byte"
    );
    debug_assert!(start < server.propagation.ended_at(), "every epoch advances the propagation offset");
    let epoch = server.propagation.end_epoch();
    server.keyspace.unsynced.end_epoch(epoch.next());
    if let Some(sync) = server.sync_replication.as_deref_mut().filter(|sync| sync.committed_epoch.is_some()) {
        sync.members.push(epoch, server.replication.offset(), MonoTime(server.host.mono_us()));
    }
    if may_pin {
        for client in super::pinned::conflicting_replicas(server, start) {
            server.close_client(client, false);
        }
    }
    if !exported.is_empty() {
        export::feed(&mut server.slot_moves, &server.keyspace, &server.commands, &exported);
    }
}

/// Requests acknowledgements if a client waits for them, or after `ASK_BYTES` of the stream.
fn request_acks(replication: &mut Replication, propagation: &mut Propagation) {
    let end = replication.log.end();
    let is_due = end >= replication.ask_at
        && replication.master.is_none()
        && replication.replicas.iter().any(|(_, replica)| replica.is_online());
    if (replication.wants_ack || is_due) && !propagation.is_within_unit() {
        replication.wants_ack = false;
        replication.ask_at = end + ASK_BYTES;
        propagation.tell_replicas(&GETACK);
    }
}

/// The replication position to record in the AOF: the replication ID, the offset, and the database that the stream has
/// selected. On a master, that database is `selected`, the one that propagation last selected; None means that the next
/// command is a SELECT.
pub(super) fn position(replication: &Replication, selected: Option<DbIndex>) -> Option<(&str, u64, u16)> {
    let (replid, offset, db) = replication.position()?;
    let selected = if replication.master.is_none() { selected } else { None };
    Some((replid, offset.0, selected.map_or(db, |db| db.0)))
}
