//! The target of a migration from a Redis 8 node; `export_redis` describes the protocol, and `import` stores and claims
//! the slots. One link carries the snapshot. Writes arrive on a second link, and wait until the snapshot is complete.
//!
//! | `MoveState` | event | next state |
//! |---|---|---|
//! | `Connecting` | the link for the writes opens | `AwaitingAnswer` |
//! | `AwaitingAnswer` | the handshakes of both links are complete | `ReceivingSnapshot` |
//! | `ReceivingSnapshot` | all keys and nearly all writes are applied; ACK is sent | `AwaitingPause` |
//! | `AwaitingPause` | STREAM-EOF has arrived, and the keys are durable | `Granted`, then `Success` |
//!
//! An import's `Fetch` holds the two links: `keys` for the snapshot, and `writes`. The import has the same number as
//! its `writes` link. `about` is its reported status. Events of any other link are passed to `pause_probe`.

use crate::base::{LinkEnd, Slot};
use crate::cluster::{Cluster, NodeId, NodeKey, SlotSet};
use crate::dispatch::find_propagated;
use crate::replication::master_link::write_request;
use crate::service::slot_migration::MigrationContext;
use crate::state::slot_migration::{Fetch, FetchLink, SlotMigrations};
use crate::state::{Action, Client, ClientFlags, ClientId, Clients, MoveState, Server, peer};
use crate::time_share;

use super::export::{close, connect, link};
use super::import::{self, Proposal, abort};
use super::pause_probe;

/// Time budget per turn for executing received commands, in microseconds.
const SLICE_US: u64 = 500;
/// Number of commands executed between two clock reads.
const STEP_COMMANDS: usize = 16;
/// Limit on the snapshot bytes buffered for execution. At the limit, the link is read only to complete a command.
const WAITING_MAX: usize = 4 << 20;
/// The default of `client-query-buffer-limit`. A lower setting restricts clients, but not the source.
const COMMAND_LIMIT_MIN: u64 = 1 << 30;
/// The limit on the bytes of writes buffered for execution, once the snapshot is complete. Within this lag the target
/// counts as in sync.
const LAG_MAX: usize = 64 << 10;
/// Microseconds between two ACKs.
const ACK_INTERVAL_US: u64 = 1_000_000;
const LOST_SOURCE: &str = "Connection lost to source";

/// Starts pulling slots from a node. Returns false if its address is unknown.
pub(crate) fn begin(cx: &mut MigrationContext<'_>, from: NodeKey, name: &str, slots: SlotSet) -> bool {
    let Some(source) = cx.cluster.as_ref().and_then(|cluster| cluster.nodes().get(from)).map(|node| node.id) else {
        return false;
    };
    let Some(number) = connect(cx, from) else { return false };
    let flags = ClientFlags::AUTHENTICATED
        .or(ClientFlags::DENY_BLOCKING)
        .or(ClientFlags::REPLY_OFF)
        .or(ClientFlags::SLOT_SOURCE);
    let now = cx.now.mono;
    let client = Client { flags, created: now, last_interaction: now, ..Client::default() };
    // This pseudo-client executes the commands that the source sends.
    let (client, _index) = cx.clients.add(client);
    import::begin_as(cx, number, Proposal { source, name: name.to_owned(), slots }, Some(client));
    if let Some(import) = cx.slot_moves.imports.get_mut(&number) {
        import.about.state = MoveState::Connecting;
        import.fetch = Some(Fetch {
            from,
            writes: FetchLink::new(number),
            keys: None,
            has_all_keys: false,
            received: 0,
            told_at: None,
        });
    }
    import::propagate_establish(cx.slot_moves, cx.propagation, number);
    true
}

/// The number of the import that owns the link with this `number`.
fn number_of(slot_moves: &SlotMigrations, number: u64) -> Option<u64> {
    let owns_link =
        |fetch: &Fetch| fetch.writes.number == number || fetch.keys.as_ref().is_some_and(|keys| keys.number == number);
    let mut imports = slot_moves.imports.iter();
    imports.find(|(_, import)| import.fetch.as_ref().is_some_and(owns_link)).map(|(number, _)| *number)
}

/// Handles an established link: authenticates, and requests the snapshot or the write stream.
pub(crate) fn link_opened(cx: &mut MigrationContext<'_>, opened: u64) {
    let Some(number) = number_of(cx.slot_moves, opened) else {
        pause_probe::link_opened(cx, opened);
        return;
    };
    let Some(cluster) = &cx.cluster else { return };
    let nodes = cluster.nodes();
    let Some(import) = cx.slot_moves.imports.get_mut(&number) else { return };
    let Some(fetch) = &mut import.fetch else { return };
    let myself = nodes.myself().id;
    let name = import.about.name.as_bytes();
    let auth = auth_request(cluster, fetch.from);
    let link = match &mut fetch.keys {
        Some(keys) if keys.number == opened => {
            keys.requests = [auth, request(&[b"CLUSTER", b"SYNCSLOTS", b"RDBCHANNEL", name])].into();
            keys
        }
        _ => {
            let ranges = import.about.slots.ranges();
            let ends = ranges.iter().flat_map(|range| [range.start().to_string(), range.end().to_string()]);
            let ends: Vec<String> = ends.collect();
            let mut sync: Vec<&[u8]> = vec![b"CLUSTER", b"SYNCSLOTS", b"SYNC", name];
            sync.extend(ends.iter().map(String::as_bytes));
            let introduction: &[&[u8]] = &[b"CLUSTER", b"SYNCSLOTS", b"CONF", b"NODE-ID", myself.as_bytes()];
            fetch.writes.requests = [auth, request(introduction), request(&sync)].into();
            import.about.state = MoveState::AwaitingAnswer;
            &mut fetch.writes
        }
    };
    link.replies_due = link.requests.len();
    // `link_received` sends each further request when the previous one is answered.
    let first = link.requests.pop_front().unwrap_or_default();
    cx.actions.push(send(opened, first));
}

/// The request that authenticates a link to `source` as an internal connection.
pub(super) fn auth_request(cluster: &Cluster, source: NodeKey) -> Vec<u8> {
    let source = cluster.nodes().get(source);
    // Prefer the secret that the source has announced on the bus, because the nodes may not have converged on one yet.
    let secret = source.and_then(|node| node.secret).unwrap_or(*cluster.secret());
    request(&[b"AUTH", b"internal connection", secret.as_bytes()])
}

fn request(words: &[&[u8]]) -> Vec<u8> {
    let mut bytes = Vec::new();
    write_request(&mut bytes, words);
    bytes
}

fn send(number: u64, bytes: Vec<u8>) -> Action {
    Action::Send { link: link(number), bytes }
}

/// Advances the handshake of the link numbered `from`, and buffers the commands that follow it for `work`. An error
/// reply or an exceeded buffer limit aborts the import.
pub(crate) fn link_received(cx: &mut MigrationContext<'_>, from: u64, bytes: &[u8]) {
    let Some(number) = number_of(cx.slot_moves, from) else {
        pause_probe::link_received(cx, from, bytes);
        return;
    };
    let now = cx.now.mono;
    let unix_ms = cx.now.unix().0;
    // The writes that wait here for the snapshot have the same limit as a replica's output buffer. Zero means no limit.
    let buffered_max = cx.config.client_output_buffer_limit.replica.hard_bytes;
    let Some(import) = cx.slot_moves.imports.get_mut(&number) else { return };
    import.heard_at = now;
    import.about.acknowledged = unix_ms;
    let Some(fetch) = &mut import.fetch else { return };
    let is_snapshot_link = from != fetch.writes.number;
    let link = if is_snapshot_link { fetch.keys.as_mut() } else { Some(&mut fetch.writes) };
    let Some(link) = link else { return };
    let was_in_handshake = link.replies_due > 0;
    if was_in_handshake {
        link.line.extend_from_slice(bytes);
        let tolerate_no_error = |_: &str, _| false;
        if let Err(text) = peer::take_statuses(&mut link.line, &mut link.replies_due, tolerate_no_error) {
            abort(cx, number, &format!("The source has refused: {}", text.trim_end()));
            return;
        }
        if link.replies_due > 0 {
            // Each request waits for the reply to the previous one.
            let are_sent_requests_answered = link.replies_due == link.requests.len();
            if are_sent_requests_answered {
                let next = link.requests.pop_front().unwrap_or_default();
                cx.actions.push(send(from, next));
            }
            return;
        }
        // The handshake is complete, and the bytes after its last reply are commands.
        let rest = std::mem::take(&mut link.line);
        link.stream.push(&rest);
    } else {
        link.stream.push(bytes);
    }

    if is_snapshot_link {
        if was_in_handshake {
            import.about.state = MoveState::ReceivingSnapshot;
        }
        // An incomplete command is read beyond `WAITING_MAX`, so it needs a limit of its own.
        let bytes_max = cx.config.client_query_buffer_limit.max(COMMAND_LIMIT_MIN);
        if link.stream.len() as u64 > bytes_max {
            abort(cx, number, "A command from the source exceeds client-query-buffer-limit");
        }
        return;
    }
    let buffered = fetch.writes.stream.len();
    // Replies do not count toward the offset. Just after the handshake, the buffer holds exactly the bytes that
    // followed them.
    let command_bytes = if was_in_handshake { buffered } else { bytes.len() };
    fetch.received += command_bytes as u64;
    cx.slot_moves.input_bytes_peak = cx.slot_moves.input_bytes_peak.max(buffered);
    if buffered_max > 0 && buffered as u64 > buffered_max {
        abort(cx, number, "Too much was written to the slots before their keys were here");
    } else if was_in_handshake {
        let source = fetch.from;
        open_snapshot_link(cx, number, source);
    }
}

/// Opens the second link, for which the source waits after the handshake of the first.
fn open_snapshot_link(cx: &mut MigrationContext<'_>, number: u64, source: NodeKey) {
    match connect(cx, source) {
        Some(second) => {
            let fetch = cx.slot_moves.imports.get_mut(&number).and_then(|import| import.fetch.as_mut());
            if let Some(fetch) = fetch {
                fetch.keys = Some(FetchLink::new(second));
            }
        }
        None => abort(cx, number, "The address of the source is not known"),
    }
}

/// Aborts the import whose link has closed or failed to connect, unless it is the snapshot link and still has commands
/// to execute.
pub(crate) fn link_closed(cx: &mut MigrationContext<'_>, closed: u64, end: LinkEnd) {
    let Some(number) = number_of(cx.slot_moves, closed) else {
        pause_probe::link_closed(cx.slot_moves, closed);
        return;
    };
    let fetch = cx.slot_moves.imports.get_mut(&number).and_then(|import| import.fetch.as_mut());
    let keys = fetch.and_then(|fetch| fetch.keys.as_mut()).filter(|keys| keys.number == closed);
    if let Some(keys) = keys.filter(|keys| keys.stream.has_more()) {
        // The buffered commands may complete the snapshot. If they do not, `work` aborts the import.
        keys.is_closed = true;
    } else {
        abort(cx, number, if end == LinkEnd::Refused { "Connection refused" } else { LOST_SOURCE });
    }
}

/// Should this link be read now?
pub fn takes_from(server: &Server, number: u64) -> bool {
    let Some(import_number) = number_of(&server.slot_moves, number) else { return true };
    let Some(import) = server.slot_moves.imports.get(&import_number) else { return true };
    let Some(fetch) = &import.fetch else { return true };
    match &fetch.keys {
        Some(keys) if keys.number == number => !is_buffer_full(keys, WAITING_MAX),
        // Writes made during the snapshot are buffered here, because the source would consider a link dead if it is not
        // read.
        _ => !fetch.has_all_keys || !is_buffer_full(&fetch.writes, LAG_MAX),
    }
}

/// A command or transaction longer than the limit must be received in full before anything can be executed.
fn is_buffer_full(link: &FetchLink, bytes_max: usize) -> bool {
    link.stream.len() >= bytes_max && link.stream.has_more()
}

/// Does any import from Redis have received commands that can be executed now?
pub(crate) fn has_more(server: &Server) -> bool {
    let fetches = server.slot_moves.imports.values().filter_map(|import| import.fetch.as_ref());
    fetches.into_iter().any(|fetch| match &fetch.keys {
        Some(keys) => keys.stream.has_more(),
        // The snapshot link is either not open yet or finished. Writes are executed only in the latter case.
        None => fetch.has_all_keys && fetch.writes.stream.has_more(),
    })
}

/// Executes each import's received commands for one time slice, and sends an ACK if one is due. Aborts an import whose
/// snapshot link has closed before the end of the snapshot.
pub(crate) fn work(server: &mut Server) {
    let fetches = server.slot_moves.imports.iter().filter(|(_, import)| import.fetch.is_some());
    for number in fetches.map(|(number, _)| *number).collect::<Vec<_>>() {
        apply(server, number);
        if current_link(&mut server.slot_moves, number).is_some_and(|link| link.is_closed && !link.stream.has_more()) {
            abort(&mut MigrationContext::of(server), number, LOST_SOURCE);
        }
        acknowledge(&mut MigrationContext::of(server), number);
        pause_probe::start_if_due(&mut MigrationContext::of(server), number);
    }
}

/// The link whose commands are executed now: that of the snapshot, and after the last key that of the writes.
fn current_link(slot_moves: &mut SlotMigrations, number: u64) -> Option<&mut FetchLink> {
    let fetch = slot_moves.imports.get_mut(&number)?.fetch.as_mut()?;
    match &mut fetch.keys {
        Some(keys) => Some(keys),
        None => fetch.has_all_keys.then_some(&mut fetch.writes),
    }
}

/// Executes the received commands of one import for one time slice.
fn apply(server: &mut Server, number: u64) {
    let client = server.slot_moves.imports.get(&number).and_then(|import| import.client);
    let Some(index) = client.and_then(|client| server.clients.index_of(client)) else { return };
    let Some(link) = current_link(&mut server.slot_moves, number) else { return };
    let from = link.number;
    let mut stream = std::mem::take(&mut link.stream);
    if stream.parse().is_err() {
        abort(&mut MigrationContext::of(server), number, "The source sent something that is no command");
        return;
    }
    let until = server.host.mono_us() + time_share::slice_us(server, SLICE_US);
    let mut done = stream.position();
    let mut count = 0;
    while let Some((argv, end)) = stream.next_command() {
        done = end;
        if argv.is_empty() {
            continue;
        }
        match find_propagated(server, &argv) {
            // Executing the command may finish or abort the import.
            Ok(id) => import::take(server, index, id, &argv),
            Err(error) => abort(
                &mut MigrationContext::of(server),
                number,
                &format!("The source sent an unknown command: {error}"),
            ),
        }
        if !server.slot_moves.imports.contains_key(&number) {
            return;
        }
        count += 1;
        if count % STEP_COMMANDS == 0 && server.host.mono_us() >= until {
            break;
        }
    }
    stream.forget(done, |_| ());
    // Put the stream back only if the link is still current, because the snapshot link is closed after the last key.
    if let Some(link) = current_link(&mut server.slot_moves, number).filter(|link| link.number == from) {
        link.stream = stream;
    }
}

/// Acknowledges the applied offset to the source, once the snapshot is complete and the remaining lag is small. The ACK
/// also serves as the request to pause writes.
fn acknowledge(cx: &mut MigrationContext<'_>, number: u64) {
    let now = cx.now.mono;
    let unix_ms = cx.now.unix().0;
    let Some(import) = cx.slot_moves.imports.get_mut(&number) else { return };
    let Some(fetch) = &mut import.fetch else { return };
    let is_due = match import.about.state {
        MoveState::ReceivingSnapshot => fetch.has_all_keys,
        MoveState::AwaitingPause => {
            // The ACK is repeated until STREAM-EOF has arrived, which sets `complete`.
            import.complete.is_none() && fetch.told_at.is_none_or(|at| now.since(at) >= ACK_INTERVAL_US)
        }
        _ => false,
    };
    if !is_due || fetch.writes.stream.len() > LAG_MAX {
        return;
    }
    let unapplied_bytes = fetch.writes.stream.len() as u64;
    let offset = fetch.received - unapplied_bytes;
    let mut bytes = Vec::new();
    let offset = offset.to_string();
    write_request(&mut bytes, &[b"CLUSTER", b"SYNCSLOTS", b"ACK", b"wait-stream-eof", offset.as_bytes()]);
    // The source may pause writes at the first ACK, so only `pause_probe` may advance `asked_at` after that.
    // `import::claim` aborts the import if `asked_at` is so old that the source may have resumed writes.
    import.asked_at.get_or_insert(now);
    fetch.told_at = Some(now);
    import.about.state = MoveState::AwaitingPause;
    import.about.updated = unix_ms;
    cx.actions.push(Action::Send { link: link(number), bytes });
}

/// Handles a CLUSTER SYNCSLOTS message in the command stream.
pub(crate) fn handle_syncslots(cx: &mut MigrationContext<'_>, number: u64, word: &[u8]) {
    let now = cx.now.mono;
    let epoch = cx.propagation.epoch();
    let offset = cx.propagation.offset();
    let Some(import) = cx.slot_moves.imports.get_mut(&number) else { return };
    let Some(fetch) = &mut import.fetch else { return };
    match (word, import.about.state) {
        // This message only reports the number of keys in a slot, and is ignored.
        (b"CONF", _) => {}
        (b"SNAPSHOT-EOF", MoveState::ReceivingSnapshot) if fetch.keys.is_some() => {
            fetch.has_all_keys = true;
            if let Some(keys) = fetch.keys.take() {
                close(cx.actions, keys.number);
            }
        }
        (b"STREAM-EOF", MoveState::AwaitingPause) if import.complete.is_none() => {
            // All writes have arrived. The slots are claimed once this commit epoch and offset are durable, so request
            // acknowledgements from this node's replicas.
            import.complete = Some((now, epoch, offset));
            cx.replication.wants_ack = true;
        }
        _ => abort(cx, number, "The source sent a word that does not fit the state of the migration"),
    }
}

/// Closes the links to the source, and removes the import's pseudo-client. After a failure the source keeps its slots,
/// and is sent the reason.
pub(crate) fn close_links(
    clients: &mut Clients,
    actions: &mut Vec<Action>,
    fetch: &Fetch,
    client: ClientId,
    failure: Option<&str>,
) {
    if let Some(text) = failure {
        let mut bytes = Vec::new();
        write_request(&mut bytes, &[b"CLUSTER", b"SYNCSLOTS", b"FAIL", text.as_bytes()]);
        actions.push(Action::Send { link: link(fetch.writes.number), bytes });
    }
    actions.push(Action::CloseLink { link: link(fetch.writes.number), flush: true });
    if let Some(keys) = &fetch.keys {
        close(actions, keys.number);
    }
    clients.remove(client);
}

/// `CLUSTER SYNCSLOTS CONF ASM-TASK task:source:target:operation:state:ranges`: a Redis 8 master notifies its replicas
/// of an import. Exports need no handling, because the master propagates the deletion of their keys.
pub(crate) fn replay_task(cx: &mut MigrationContext<'_>, argv: &[&[u8]]) {
    let [_cluster, _syncslots, _conf, option, task] = *argv else { return };
    let text = String::from_utf8_lossy(task);
    let fields: Vec<&str> = text.split(':').collect();
    let [name, source, _, "import", state, ranges] = fields[..] else { return };
    if !option.eq_ignore_ascii_case(b"asm-task") {
        return;
    }
    let running = cx.slot_moves.imports.iter().find(|(_, import)| import.about.name == name);
    let running = running.map(|(number, _)| *number);
    match (state, running) {
        ("completed", Some(number)) => import::finish_locally(cx, number, MoveState::Success, ""),
        ("failed" | "canceled", Some(number)) => {
            import::finish_locally(cx, number, MoveState::Failed, "The master gave it up")
        }
        ("connecting", None) => {
            let slots = ranges.split(' ').filter_map(|range| {
                let (first, last) = range.split_once('-')?;
                Some(first.parse::<u64>().ok()?..=last.parse::<u64>().ok()?)
            });
            let slots: SlotSet = slots.flat_map(|range| range.map_while(Slot::new)).collect();
            if !slots.is_empty()
                && let Some(source) = NodeId::parse(source.as_bytes())
            {
                import::begin_replicated(cx, Proposal { source, name: name.to_owned(), slots });
            }
        }
        _ => {}
    }
}
