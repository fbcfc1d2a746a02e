//! The source of a migration that a Redis 8 node pulls (CLUSTER MIGRATION IMPORT). `export` does the work; this file
//! has the protocol, which the target drives on two connections to the client port:
//!
//! 1. `AUTH "internal connection" SECRET`, with the secret from the bus, and SYNC with the slots. After the snapshot
//!    this connection carries the writes to the slots, and no more replies.
//! 2. RDBCHANNEL on the second connection: the keys follow, and SNAPSHOT-EOF.
//! 3. ACK on the first. When little is left to send, the source pauses writes, sends the rest, and STREAM-EOF. The
//!    target then claims the slots on the bus.
//!
//! A `Puller` holds the target's two connections: `stream` is the first, and `keys` is the second until the snapshot
//! has been sent. An export's `about` is its reported status.

use crate::base::{Now, Slot, sha};
use crate::cluster::{MYSELF, NodeId, SlotSet};
use crate::persistence::rdb::functions;
use crate::replication::master_link::write_request;
use crate::resp::CommandError;
use crate::service::slot_migration::{DISCARD_OUTPUT, MigrationContext};
use crate::state::slot_migration::{Puller, SlotMigrations};
use crate::state::{ClientFlags, ClientId, MoveState, Scripting, Server};

use super::export;

/// Limit on the unsent bytes queued on a connection.
const UNSENT_MAX: usize = 1 << 20;
const BUSY: &str = "Another migration task is already in progress";

/// `CLUSTER SYNCSLOTS CONF NODE-ID id`: identifies the pulling node.
///
/// # Errors
/// If an option is malformed or unknown, or no such node is known.
pub fn introduce(cx: &mut MigrationContext<'_>, client: ClientId, options: &[&[u8]]) -> Result<(), CommandError> {
    for pair in options.chunks(2) {
        let &[name, value] = pair else { return Err(CommandError::Syntax) };
        let shown = String::from_utf8_lossy(value).into_owned();
        if !name.eq_ignore_ascii_case(b"node-id") {
            return Err(CommandError::err(format!("Unknown option {}", String::from_utf8_lossy(name))));
        }
        let id =
            NodeId::parse(value).ok_or_else(|| CommandError::err(format!("Invalid node id length {}", value.len())))?;
        if cx.cluster.as_ref().is_none_or(|cluster| cluster.nodes().find(&id).is_none()) {
            return Err(CommandError::err(format!("Node {shown} not found in cluster")));
        }
        cx.slot_moves.pullers.insert(client, id);
    }
    Ok(())
}

/// `CLUSTER SYNCSLOTS SYNC task first last ...`: starts migrating these slots.
///
/// # Errors
/// If the slots cannot be exported now.
pub fn sync(server: &mut Server, client: ClientId, task: &[u8], slots: SlotSet) -> Result<(), CommandError> {
    let Some(cluster) = &server.cluster else { return Ok(()) };
    let nodes = cluster.nodes();
    let owner = slots.iter().next().and_then(|slot| nodes.owner(slot));
    if slots.iter().any(|slot| nodes.owner(slot) != owner) {
        return Err(CommandError::err("slots belong to different source nodes"));
    }
    if owner != Some(MYSELF) || !nodes.myself().is_master() {
        return Err(CommandError::err("This node is not the owner of the slots"));
    }
    if !server.keyspace.pinned_databases().is_empty() {
        return Err(CommandError::err("The source has cluster-pinned-databases, which the target does not support"));
    }
    let (is_migrating, is_importing) = cluster.has_open_slots();
    if is_migrating || is_importing {
        return Err(CommandError::err("all slot states must be STABLE to start a slot migration task."));
    }
    let is_moving = |slot: Slot| server.slot_moves.exports.values().any(|export| export.about.slots.has(slot));
    if slots.iter().any(is_moving) {
        return Err(CommandError::err(BUSY));
    }
    let Some(&target) = server.slot_moves.pullers.get(&client) else {
        return Err(CommandError::err("The node did not introduce itself"));
    };
    let myself = nodes.myself().id;
    let is_import = false;
    let mut about = export::describe(&mut server.rng, server.now, is_import, slots, myself, target);
    // A task name has the format of a node ID. With any other name, the export keeps its random one.
    if let Some(task) = NodeId::parse(task) {
        about.name = task.to_string();
    }
    let number = server.slot_moves.next_number();
    export::start(server, number, about, Some(Puller { stream: client, keys: None }));
    Ok(())
}

/// `CLUSTER SYNCSLOTS RDBCHANNEL task`: selects this connection for the snapshot.
///
/// # Errors
/// If no such migration is waiting for a snapshot connection.
pub fn open_channel(
    slot_moves: &mut SlotMigrations,
    scripting: &Scripting,
    now: Now,
    client: ClientId,
    task: &[u8],
) -> Result<(), CommandError> {
    // A pulled export is in the state `Connecting` from SYNC until this command.
    let waiting = slot_moves.exports.values_mut().find(|export| {
        export.about.name.as_bytes() == task && export.about.state == MoveState::Connecting && export.puller.is_some()
    });
    let Some(export) = waiting else {
        return Err(CommandError::err(BUSY));
    };
    // The functions precede the keys.
    let mut preamble = Vec::new();
    let codes: Vec<&[u8]> = scripting.libraries.iter().map(|library| library.code.as_slice()).collect();
    if !codes.is_empty() {
        let payload = functions::dump(codes.into_iter());
        write_request(&mut preamble, &[b"FUNCTION", b"RESTORE", &payload, b"REPLACE"]);
    }
    if let Some(puller) = &mut export.puller {
        puller.keys = Some(client);
    }
    export.about.state = MoveState::WaitingToSnapshot;
    export.about.updated = now.unix().0;
    export.outbox_bytes += preamble.len();
    export.outbox.push_back(preamble);
    Ok(())
}

/// The number of the export that uses this connection.
fn number_of(slot_moves: &SlotMigrations, client: ClientId) -> Option<u64> {
    let uses_client = |puller: &Puller| puller.stream == client || puller.keys == Some(client);
    let mut exports = slot_moves.exports.iter();
    exports.find(|(_, export)| export.puller.as_ref().is_some_and(uses_client)).map(|(number, _)| *number)
}

/// `CLUSTER SYNCSLOTS ACK state offset`: the target has all keys. The first ACK after the snapshot serves as the
/// request to pause writes. The arguments are not used.
pub fn acknowledged(slot_moves: &mut SlotMigrations, now: Now, client: ClientId) {
    let Some(number) = number_of(slot_moves, client) else { return };
    let Some(export) = slot_moves.exports.get_mut(&number) else { return };
    export.heard_at = now.mono;
    export.about.acknowledged = now.unix().0;
    let has_sent_keys = export.puller.as_ref().is_some_and(|puller| puller.keys.is_none());
    if export.about.state == MoveState::Snapshotting && has_sent_keys {
        export.about.state = MoveState::WaitingToPause;
        export.about.updated = now.unix().0;
        export.asked_at = Some(now.mono);
    }
}

/// `CLUSTER SYNCSLOTS FAIL text`: the target has aborted the migration. It will not claim the slots, so even a granted
/// export is aborted.
pub fn failed(server: &mut Server, client: ClientId, text: &[u8]) {
    if let Some(number) = number_of(&server.slot_moves, client) {
        export::abort(server, number, &format!("The target has failed: {}", String::from_utf8_lossy(text)));
    }
}

/// Handles the disconnection of a client, which may be a target. The snapshot connection may close after the whole
/// snapshot, and both connections once the target may have claimed the slots. Otherwise returns the export to abort.
pub(crate) fn client_gone(slot_moves: &mut SlotMigrations, client: ClientId) -> Option<u64> {
    slot_moves.pullers.remove(&client);
    // After the whole snapshot, `flush` has cleared `keys`, so that connection matches no export.
    let number = number_of(slot_moves, client)?;
    let export = slot_moves.exports.get(&number)?;
    if export.about.state == MoveState::Granted { None } else { Some(number) }
}

/// Moves queued output to the connection, up to `UNSENT_MAX`. With `is_end_of_keys`, moves the whole rest of the
/// snapshot and switches to the other connection.
pub(crate) fn flush(cx: &mut MigrationContext<'_>, number: u64, is_end_of_keys: bool) {
    let Some(export) = cx.slot_moves.exports.get_mut(&number) else { return };
    let Some(puller) = &mut export.puller else { return };
    let id = puller.keys.unwrap_or(puller.stream);
    // The keys must be sent first, and the target has not opened their connection yet.
    if export.about.state == MoveState::Connecting {
        return;
    }
    let Some(client) = cx.clients.get_mut(id) else { return };
    while (is_end_of_keys || client.out.len() < UNSENT_MAX)
        && let Some(bytes) = export.outbox.pop_front()
    {
        export.outbox_bytes -= bytes.len();
        cx.slot_moves.sent_bytes += bytes.len() as u64;
        client.out.tail().extend_from_slice(&bytes);
    }
    export.unsent = client.out.len();
    if is_end_of_keys {
        puller.keys = None;
    }
    cx.note_output(id);
}

/// Closes the target's connections. A target that has received everything also closes them itself.
pub(crate) fn close(cx: &mut MigrationContext<'_>, puller: &Puller) {
    for id in [Some(puller.stream), puller.keys].into_iter().flatten() {
        cx.slot_moves.pullers.remove(&id);
        cx.clients.close(cx.actions, id, DISCARD_OUTPUT);
    }
}

/// Authenticates the client as an internal connection from another cluster node. The flag `SLOT_TARGET` restricts it to
/// the commands that `migration_gates::admits` allows.
///
/// # Errors
/// If `secret` is not a cluster bus secret.
pub fn admit_node(cx: &mut MigrationContext<'_>, id: ClientId, secret: &[u8]) -> Result<(), CommandError> {
    let Some(cluster) = &cx.cluster else {
        return Err(CommandError::err("Cannot authenticate as an internal connection on non-cluster instances"));
    };
    // Compare digests, so that timing reveals nothing about the secret.
    let secret = sha::sha256_hex(secret);
    // Several secrets are valid, because each node uses its own until all have converged on the smallest.
    if cluster.secrets().all(|known| sha::sha256_hex(known.as_bytes()) != secret) {
        return Err(CommandError::coded("WRONGPASS invalid internal password"));
    }
    if let Some(client) = cx.clients.get_mut(id) {
        client.flags = client.flags.or(ClientFlags::AUTHENTICATED).or(ClientFlags::SLOT_TARGET);
    }
    Ok(())
}
