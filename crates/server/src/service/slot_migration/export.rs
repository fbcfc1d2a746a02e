//! The source of an atomic slot migration. It uses Valkey's CLUSTER SYNCSLOTS protocol, on one link to the target's
//! client port:
//!
//! 1. ESTABLISH names the slots. The target replies OK. A target without slots first gets the functions.
//! 2. Each slot follows as commands: its snapshot (`keyspace::slot_export`), then its later writes. SNAPSHOT-EOF
//!    follows the last.
//! 3. The target sends REQUEST-PAUSE. When little is left to send, the source pauses writes to the slots, sends the
//!    rest, and PAUSED.
//! 4. REQUEST-FAILOVER is answered with FAILOVER-GRANTED. The target's claim on the bus completes the migration.
//!    Without it the source keeps the slots and resumes writes after a timeout (`reclaim`).
//!
//! | `MoveState` | event | next state |
//! |---|---|---|
//! | `Connecting` | the link opens | `AwaitingAnswer` |
//! | `AwaitingAnswer` | the target accepts ESTABLISH | `WaitingToSnapshot` |
//! | `WaitingToSnapshot` | no other export is scanning | `Snapshotting` |
//! | `Snapshotting` | REQUEST-PAUSE | `WaitingToPause` |
//! | `WaitingToPause` | little is left to send | `Paused` |
//! | `Paused` | REQUEST-FAILOVER | `Granted` |
//! | `Granted` | the target claims the slots | `Success` |
//!
//! Every state can end in `Failed`, and every state before `Granted` in `Cancelled`. An export to Redis 8
//! (`export_redis`) skips `AwaitingAnswer` and `Paused`.
//!
//! The other end is `import`. After the migration, `leftovers` deletes the keys.
//!
//! Terms: `number` identifies both a migration and its link, and `about` is its reported status. A *puller* is a Redis
//! 8 target, which connects to this node. To *walk* a slot is to scan its keys. A master is *fenced* while another
//! node may hold its shard's in-sync record.
//!
//! Writes to the slot being scanned wait in `held`, and writes to scanned slots in `tail`. Keys and writes pass through
//! the `encoder` thread, which exists until all keys are encoded, into the `outbox`. `unsent` counts the bytes that the
//! link has taken from there but not yet written.

use crate::base::{LinkEnd, LinkId, LinkOwner, MonoTime, Now, Rng, Slot, log};
use crate::cluster::{Cluster, MYSELF, Node, NodeId, NodeKey, SlotSet};
use crate::config::Config;
use crate::keyspace::{DbIndex, Keyspace, SnapshotStep};
use crate::persistence::{Encoded, SlotStream};
use crate::replication::Stream;
use crate::replication::master_link::write_request;
use crate::service::slot_migration::MigrationContext;
use crate::spec::Flags;
use crate::state::client::wake;
use crate::state::slot_migration::{Export, Puller, SlotMigrations};
use crate::state::{Action, Client, ClientFlags, ClientId, CommandTable, KeyPlace, MoveState, Server, SlotMigration};
use crate::time_share;

use super::reclaim::reclaim_if_unclaimed;
use super::{export_redis, has_keys, import, import_redis, leftovers, tasks};
use crate::dispatch::lookup_propagated;
use crate::state::apply::follow_consumers;
use crate::state::{peer, slot_transfer};

pub use super::leftovers::end_leftovers;

/// Time budget per turn for scanning slots, in microseconds.
const SLICE_US: u64 = 200;
/// Time budget per turn for deleting keys in slots that other nodes own, in microseconds.
const DELETE_US: u64 = 200;
/// Limit on the unsent bytes queued on the link.
const UNSENT_MAX: usize = 1 << 20;
const SECOND_US: u64 = 1_000_000;

pub(crate) const LOST_TARGET: &str =
    "Connection lost to target. Check CLUSTER GETSLOTMIGRATIONS on the target node for more information.";
pub(crate) const SILENT: &str = "Timed out after too long with no interaction";
pub(super) const UNPAUSED_EARLY: &str =
    "Unpaused before migration completed (migration may have succeeded with lost writes)";
const CONVERTS_BITMAPS: &str =
    "The source has native bitmaps, which the target would store as strings. Upgrade the target";
pub(crate) const FLUSHED: &str = "Data was flushed";

pub(crate) fn link(number: u64) -> LinkId {
    LinkId { owner: LinkOwner::Slots, number }
}

/// Opens a link to a node's client port. Returns the link's number, or `None` if the node's address is unknown.
pub(crate) fn connect(cx: &mut MigrationContext<'_>, to: NodeKey) -> Option<u64> {
    let node = cx.cluster.as_ref()?.nodes().get(to)?;
    let number = cx.slot_moves.next_number();
    let action = peer::connect(cx.config, link(number), &node.address)?;
    cx.actions.push(action);
    Some(number)
}

/// Authenticates a link and sends its first requests. Returns the number of expected replies. `login` is a user and a
/// password. Without it, the link uses `masterauth` if that is set.
pub(crate) fn greet(
    actions: &mut Vec<Action>,
    config: &Config,
    number: u64,
    login: Option<[Vec<u8>; 2]>,
    requests: &[&[&[u8]]],
) -> usize {
    let mut bytes = Vec::new();
    let has_auth = match &login {
        Some([user, password]) => {
            write_request(&mut bytes, &[b"AUTH", user, password]);
            true
        }
        None => peer::write_auth(config, &mut bytes),
    };
    let replies = requests.len() + usize::from(has_auth);
    for request in requests {
        write_request(&mut bytes, request);
    }
    actions.push(Action::Send { link: link(number), bytes });
    replies
}

pub(crate) fn close(actions: &mut Vec<Action>, number: u64) {
    actions.push(Action::CloseLink { link: link(number), flush: false });
}

/// Creates the status of a new migration, with a random name. `ended` is -1 until the migration ends. `task` and
/// `retries` are set later, and only for a task of CLUSTER MIGRATION IMPORT.
pub(crate) fn describe(
    rng: &mut Rng,
    now: Now,
    is_import: bool,
    slots: SlotSet,
    source: NodeId,
    target: NodeId,
) -> SlotMigration {
    let now = now.unix().0;
    SlotMigration {
        name: rng.hex_digits(40),
        task: String::new(),
        is_import,
        slots,
        source,
        target,
        created: now,
        updated: now,
        acknowledged: now,
        ended: -1,
        state: MoveState::Connecting,
        message: String::new(),
        pause_us: 0,
        retries: None,
        ended_at: MonoTime(0),
    }
}

/// Logs and records the outcome of a migration.
pub(crate) fn note_end(cx: &mut MigrationContext<'_>, mut about: SlotMigration, state: MoveState, message: &str) {
    debug_assert!(state.is_over(), "a migration ends in a final state");
    about.updated = cx.now.unix().0;
    about.ended = cx.now.unix().0;
    about.state = state;
    about.message = message.to_owned();
    about.ended_at = cx.now.mono;
    let direction = if about.is_import { "Import" } else { "Export" };
    let peer = if about.is_import { about.source } else { about.target };
    let name = &about.name;
    let slots = &about.slots;
    let state = state.name();
    let why = match message.trim_end().split_once(": ") {
        // What follows the cause may be the error of a command or of the other node, which can quote a key.
        Some((cause, detail)) => format!(": {cause}: {}", log::user_data(detail)),
        None if message.is_empty() => String::new(),
        None => format!(": {}", message.trim_end()),
    };
    log::notice(&format!("{direction} {name} of slots {slots}, with node {peer}: {state}{why}"));
    cx.slot_moves.note_ended(about, ended_count_max(cx.config));
}

/// The number of finished migrations that are kept for CLUSTER GETSLOTMIGRATIONS.
fn ended_count_max(config: &Config) -> usize {
    config.cluster_slot_migration_log_max_len.clamp(0, 1 << 20) as usize
}

/// Starts migrating slots to another master. `task` is the target's name for the migration, if the target requested it.
/// If `login` is given, the connection uses that user and password instead of `masterauth`.
pub fn begin(server: &mut Server, slots: SlotSet, to: NodeKey, task: Option<NodeId>, login: Option<[Vec<u8>; 2]>) {
    let Some(cluster) = &server.cluster else { return };
    let Some(target) = cluster.nodes().get(to).map(|node| node.id) else { return };
    let source = cluster.nodes().myself().id;
    let is_import = false;
    let mut about = describe(&mut server.rng, server.now, is_import, slots, source, target);
    if let Some(task) = task {
        about.name = task.to_string();
    }
    let Some(number) = connect(&mut MigrationContext::of(server), to) else {
        note_end(
            &mut MigrationContext::of(server),
            about,
            MoveState::Failed,
            "Unable to connect to target node: no address",
        );
        return;
    };
    let migrations = &mut server.slot_moves;
    // Drop the credentials of exports that ended before their link opened.
    migrations.logins.retain(|number, _| migrations.exports.contains_key(number));
    if let Some(login) = login {
        migrations.logins.insert(number, login);
    }
    let puller = None;
    start(server, number, about, puller);
}

/// Registers a new export. From now on, writes to its slots are tracked.
pub(crate) fn start(server: &mut Server, number: u64, about: SlotMigration, puller: Option<Puller>) {
    // Handle earlier flushes now, so that they do not abort the new export.
    follow_flushes(server);
    // The export stores this list reversed, because the scan pops slots from its end.
    let to_walk: Vec<Slot> = about.slots.iter().collect();
    let now = server.now.mono;
    // A pseudo-client represents the outgoing link in CLIENT LIST. A pulling target has real connections.
    let client = if puller.is_none() {
        let flags = ClientFlags::AUTHENTICATED.or(ClientFlags::REPLY_OFF).or(ClientFlags::SLOT_TARGET);
        let (id, _index) =
            server.clients.add(Client { flags, created: now, last_interaction: now, ..Client::default() });
        Some(id)
    } else {
        None
    };
    let export = Export {
        about,
        puller,
        client,
        replies_due: 0,
        line: Vec::new(),
        requests: Stream::default(),
        to_walk: to_walk.into_iter().rev().collect(),
        walking: None,
        walked: SlotSet::default(),
        held: Default::default(),
        encoder: None,
        tail: Default::default(),
        outbox: Default::default(),
        outbox_bytes: 0,
        is_within_command: false,
        unsent: 0,
        heard_at: now,
        told_at: now,
        asked_at: None,
        paused_at: None,
        granted_at: None,
        is_offered: false,
        others_asked_at: None,
    };
    server.slot_moves.exports.insert(number, export);
    // The export reads the propagation stream from here on, so the stream must start with a SELECT.
    server.propagation.forget_selected();
    // Recompute whether writes are propagated and replies are held.
    follow_consumers(server);
}

/// Starts an export's handshake on its new link: AUTH, the functions if the target may lack them, and ESTABLISH.
pub fn link_opened(cx: &mut MigrationContext<'_>, number: u64) {
    let Some(export) = cx.slot_moves.exports.get(&number) else {
        // The link belongs to an import that this node has requested with CLUSTER MIGRATION IMPORT.
        tasks::pull_opened(cx, number);
        return;
    };
    let about = &export.about;
    let mut words = import::establish_command(about);
    // All keys of a pinned database belong to one slot, so the target must pin the same databases.
    let pinned = cx.keyspace.pinned_databases();
    if !pinned.is_empty() {
        words.extend([import::PINNED_OPTION.to_vec(), pinned.to_string().into_bytes()]);
    }
    let words: Vec<&[u8]> = words.iter().map(Vec::as_slice).collect();
    let target = cx.cluster.as_ref().and_then(|cluster| cluster.nodes().get(cluster.nodes().find(&about.target)?));
    let login = cx.slot_moves.logins.remove(&number);
    let replies_due = match target.and_then(|target| slot_transfer::functions_for(cx.libraries, target)) {
        Some(payload) => {
            cx.slot_moves.exports_with_functions.insert(number);
            greet(cx.actions, cx.config, number, login, &[&[b"FUNCTION", b"RESTORE", &payload, b"REPLACE"], &words])
        }
        None => greet(cx.actions, cx.config, number, login, &[&words]),
    };
    if let Some(export) = cx.slot_moves.exports.get_mut(&number) {
        export.replies_due = replies_due;
        export.about.state = MoveState::AwaitingAnswer;
    }
}

/// `SLOTSRANGE` and the first and last slot of each range.
pub(crate) fn ranges_as_words(slots: &SlotSet) -> Vec<Vec<u8>> {
    let ends = slots.ranges().into_iter().flat_map(|range| [range.start().to_string(), range.end().to_string()]);
    [b"SLOTSRANGE".to_vec()].into_iter().chain(ends.map(String::into_bytes)).collect()
}

/// Handles bytes written to the link's socket.
pub fn link_sent(server: &mut Server, number: u64, bytes: usize) {
    if let Some(export) = server.slot_moves.exports.get_mut(&number) {
        export.unsent = export.unsent.saturating_sub(bytes);
        flush(&mut MigrationContext::of(server), number);
    }
}

/// Handles a link that closed or failed to connect.
pub fn link_closed(server: &mut Server, number: u64, end: LinkEnd) {
    let Some(export) = server.slot_moves.exports.get(&number) else {
        // The link belongs to an import that this node has requested with CLUSTER MIGRATION IMPORT.
        tasks::pull_closed(&mut MigrationContext::of(server), number, end);
        return;
    };
    match (export.about.state, end) {
        // This is expected: the target closes the link when it claims the slots. The cluster bus reports the claim.
        (MoveState::Granted, _) => {}
        (MoveState::Connecting, LinkEnd::Refused) => {
            abort(server, number, "Unable to connect to target node: Connection refused");
        }
        (MoveState::Connecting, _) => abort(server, number, "Unable to connect to target node: no connection"),
        _ => abort(server, number, LOST_TARGET),
    }
}

/// Whether an error reply may be ignored in a handshake that includes FUNCTION RESTORE. `due` is the number of
/// outstanding replies, including this one. The second-to-last reply answers that command, which may fail.
/// An ignored error is logged.
fn tolerate_refused_functions(reply: &str, due: usize) -> bool {
    // These errors refuse the connection itself, whatever its first request is.
    const CONNECTION_ERRORS: [&str; 2] = ["-ERR max number", "-DENIED"];
    let is_connection_refused = CONNECTION_ERRORS.iter().any(|prefix| reply.starts_with(prefix));
    let is_tolerated = due == 2 && !is_connection_refused;
    if is_tolerated {
        log::warning(&format!("Cannot copy the functions to the target node: {}", log::user_data(reply.trim_end())));
    }
    is_tolerated
}

/// Handles replies and requests received on a link.
pub fn link_received(server: &mut Server, number: u64, bytes: &[u8]) {
    let now = server.now;
    let Some(export) = server.slot_moves.exports.get_mut(&number) else {
        // The link belongs to an import that this node has requested with CLUSTER MIGRATION IMPORT.
        tasks::pull_received(&mut MigrationContext::of(server), number, bytes);
        return;
    };
    export.heard_at = now.mono;
    export.about.acknowledged = now.unix().0;
    export.line.extend_from_slice(bytes);
    let has_sent_functions = server.slot_moves.exports_with_functions.contains(&number);
    let is_tolerated = |reply: &str, due| has_sent_functions && tolerate_refused_functions(reply, due);
    // This consumes the handshake's replies from `line`. After an error, `replies_due` still counts the failed reply.
    if let Err(text) = peer::take_statuses(&mut export.line, &mut export.replies_due, is_tolerated) {
        // The reply to ESTABLISH is the last one, so an error in an earlier reply means that authentication has failed.
        let message = if export.replies_due > 1 {
            format!("Failed to AUTH to target node: {text}")
        } else if text.starts_with("-ERR syntax") && !server.keyspace.pinned_databases().is_empty() {
            format!("The target does not support cluster-pinned-databases: {text}")
        } else {
            format!("Received error during handshake to target: {text}")
        };
        abort(server, number, &message);
        return;
    }
    if export.replies_due > 0 {
        return;
    }
    if export.about.state == MoveState::AwaitingAnswer {
        export.about.state = MoveState::WaitingToSnapshot;
        export.about.updated = now.unix().0;
        send(&mut MigrationContext::of(server), number, &[b"ACK"]);
    }
    handle_requests(server, number);
}

/// Handles the requests that the target has sent after the handshake. An invalid one aborts the export, unless the
/// slots are already granted.
fn handle_requests(server: &mut Server, number: u64) {
    let Some(export) = server.slot_moves.exports.get_mut(&number) else { return };
    let line = std::mem::take(&mut export.line);
    export.requests.push(&line);
    let mut requests = std::mem::take(&mut export.requests);
    let mut is_understood = requests.parse().is_ok();
    let mut done = requests.position();
    while is_understood && let Some((argv, end)) = requests.next_command() {
        done = end;
        if let [_cluster, _syncslots, subcommand, ..] = argv.as_slice() {
            is_understood = handle_request(server, number, &subcommand.to_ascii_uppercase());
        }
    }
    requests.forget(done, |_| ());
    match server.slot_moves.exports.get_mut(&number) {
        Some(export) if is_understood => export.requests = requests,
        // The target may already own the slots, so the migration is not aborted.
        Some(export) if export.about.state == MoveState::Granted => {}
        // An error reply from the target also parses as an invalid request. If the data use features that an older
        // target lacks, that is reported as the likely cause.
        Some(_) if !server.keyspace.redis_8_12_features().is_empty() => abort(
            server,
            number,
            "The target rejected the data. Upgrade it if it lacks member expiry, blessed keys or count-min cell sizes",
        ),
        Some(_) => abort(server, number, "The target sent a request that does not fit the state of the migration"),
        None => {}
    }
}

/// Handles a request from the target. Returns false if the request is invalid in the current state.
fn handle_request(server: &mut Server, number: u64, subcommand: &[u8]) -> bool {
    let is_fenced = server.is_fenced();
    let Some(export) = server.slot_moves.exports.get_mut(&number) else { return true };
    match (subcommand, export.about.state) {
        (b"ACK", _) => {}
        // This request answers SNAPSHOT-EOF, which is queued when the encoder is dropped.
        (b"REQUEST-PAUSE", MoveState::Snapshotting) if export.encoder.is_none() => {
            export.about.state = MoveState::WaitingToPause;
            export.about.updated = server.now.unix().0;
            export.asked_at = Some(server.now.mono);
        }
        // A fenced master may have been replaced, so it must not grant its shard's slots.
        (b"REQUEST-FAILOVER", MoveState::Paused) if !is_fenced => grant_slots(server, number),
        _ => return false,
    }
    true
}

/// Allows the target to claim the slots. Between shards with in-sync sets this is an offer in the in-sync record
/// (`sync_replication::transfer`), and otherwise a message.
fn grant_slots(server: &mut Server, number: u64) {
    let Some(export) = server.slot_moves.exports.get_mut(&number) else { return };
    assert!(export.paused_at.is_some(), "writes are paused before slots are granted");
    export.about.state = MoveState::Granted;
    export.about.updated = server.now.unix().0;
    let is_recorded = slot_transfer::is_recorded(
        server.sync_replication.as_deref(),
        server.cluster.as_deref(),
        &server.config,
        &server.debug,
        &export.about.target,
    );
    if is_recorded {
        // The next step of synchronous replication makes the offer. `granted_at` stays unset, because an offer has no
        // timeout.
        export.is_offered = true;
        if let Some(sync) = &mut server.sync_replication {
            sync.wake();
        }
    } else {
        export.granted_at = Some(server.now.mono);
        send(&mut MigrationContext::of(server), number, &[b"FAILOVER-GRANTED"]);
    }
}

/// Appends a CLUSTER SYNCSLOTS message to the outbox, and flushes the outbox.
fn send(cx: &mut MigrationContext<'_>, number: u64, words: &[&[u8]]) {
    let mut bytes = Vec::new();
    write_request(&mut bytes, &[&[b"CLUSTER".as_slice(), b"SYNCSLOTS"], words].concat());
    let now = cx.now.mono;
    if let Some(export) = cx.slot_moves.exports.get_mut(&number) {
        export.told_at = now;
        export.outbox_bytes += bytes.len();
        export.outbox.push_back(bytes);
        flush(cx, number);
    }
}

/// Moves queued output to the link, up to `UNSENT_MAX`.
fn flush(cx: &mut MigrationContext<'_>, number: u64) {
    let Some(export) = cx.slot_moves.exports.get_mut(&number) else { return };
    if export.puller.is_some() {
        let is_end_of_keys = false;
        export_redis::flush(cx, number, is_end_of_keys);
        return;
    }
    while export.unsent < UNSENT_MAX
        && let Some(bytes) = export.outbox.pop_front()
    {
        export.outbox_bytes -= bytes.len();
        export.unsent += bytes.len();
        cx.slot_moves.sent_bytes += bytes.len() as u64;
        cx.actions.push(Action::Send { link: link(number), bytes });
    }
}

/// Forwards this turn's writes to the exports of the slots that they modify. `run` holds the writes as RESP commands.
pub(crate) fn feed(slot_moves: &mut SlotMigrations, keyspace: &Keyspace, commands: &CommandTable, run: &[u8]) {
    let mut stream = Stream::default();
    stream.push(run);
    if stream.parse().is_err() {
        return;
    }
    let mut done = 0;
    while let Some((argv, end)) = stream.next_command() {
        let bytes = &run[done..end];
        done = end;
        match argv.as_slice() {
            [name, db] if name.eq_ignore_ascii_case(b"select") => {
                let db = crate::base::number::parse_i64(db).and_then(|db| keyspace.index_of(db));
                slot_moves.selected = db.unwrap_or_default();
            }
            [_, ..] => {
                if let Some(slot) = slot_of_write(commands, keyspace, slot_moves.selected, &argv) {
                    forward_write(slot_moves, slot, bytes);
                }
            }
            [] => {}
        }
    }
}

/// The slot of a write command's first key. None if the command is unknown, is not a write, or has no key.
pub(crate) fn slot_of_write(commands: &CommandTable, keyspace: &Keyspace, db: DbIndex, argv: &[&[u8]]) -> Option<Slot> {
    let entry = commands.entry(lookup_propagated(commands, argv).ok()?);
    if !entry.info().flags.has(Flags::WRITE) {
        return None;
    }
    match entry.key_place {
        KeyPlace::Nowhere => None,
        KeyPlace::First => argv.get(1).map(|key| keyspace.slot_in(db, key)),
        _ => {
            let keys = entry.info().find_keys(argv).unwrap_or_default();
            keys.first().and_then(|(at, _)| argv.get(*at)).map(|key| keyspace.slot_in(db, key))
        }
    }
}

/// Buffers a write for the export of its slot. If the slot's scan has not begun, the scan will see the write's result.
fn forward_write(slot_moves: &mut SlotMigrations, slot: Slot, command: &[u8]) {
    let db = slot_moves.selected;
    for export in slot_moves.exports.values_mut().filter(|export| export.about.slots.has(slot)) {
        // During the ownership transfer only the server itself deletes keys, and the target deletes those on its own.
        if export.paused_at.is_some() {
            continue;
        }
        if export.walking == Some(slot) {
            export.held.push(db, command);
        } else if export.walked.has(slot) {
            export.tail.push(db, command);
        }
    }
}

/// Advances all migrations. Called after a turn's commands have been forwarded.
pub fn work(server: &mut Server) {
    if server.slot_moves.is_quiet() {
        return;
    }
    if leftovers::may_delete(server) {
        leftovers::delete_leftovers(server, time_share::slice_us(server, DELETE_US));
    }
    follow_flushes(server);
    import_redis::work(server);
    import::ask_for_pause(server);
    import::ask_when_safe(server);
    send_copied_keys(&server.slot_moves, &mut server.keyspace);
    let numbers: Vec<u64> = server.slot_moves.exports.keys().copied().collect();
    for &number in &numbers {
        if would_convert_bitmaps(server, number) {
            abort_unless_granted(server, number, CONVERTS_BITMAPS);
        }
        let is_due = server.slot_moves.exports.get(&number).is_some_and(|export| may_walk(server, export));
        let slice_us = time_share::slice_us(server, SLICE_US);
        let cx = &mut MigrationContext::of(server);
        let mut result = if is_due { walk(cx, number, slice_us) } else { Ok(()) };
        if result.is_ok() {
            result = collect(cx, number);
        }
        if let Err(why) = result {
            abort_unless_granted(server, number, &why);
        }
        pause_if_ready(server, number);
        flush(&mut MigrationContext::of(server), number);
    }
}

/// Whether this node has native bitmaps, and the target of an export would turn them into strings. The keyspace does
/// not track the types of each slot, so a bitmap in any slot counts.
fn would_convert_bitmaps(server: &Server, number: u64) -> bool {
    let Some(export) = server.slot_moves.exports.get(&number) else { return false };
    let Some(nodes) = server.cluster.as_ref().map(|cluster| cluster.nodes()) else { return false };
    let target = nodes.find(&export.about.target).and_then(|key| nodes.get(key));
    target.is_some_and(Node::converts_bitmaps) && server.keyspace.has_bitmaps()
}

/// Whether there is migration work that can proceed as soon as it gets a time slice.
pub fn wants_slice(server: &Server) -> bool {
    leftovers::may_delete(server)
        || server.slot_moves.exports.values().any(|export| may_walk(server, export))
        || import_redis::has_more(server)
}

/// Passes the keys that writes have copied ahead of the scan to the encoder. This must not wait for the scan, because
/// these copies fill the window of all scans until they are encoded.
pub(crate) fn send_copied_keys(slot_moves: &SlotMigrations, keyspace: &mut Keyspace) {
    let scanning = slot_moves.exports.values().find(|export| export.walking.is_some());
    let Some(encoder) = scanning.and_then(|export| export.encoder.as_ref()) else { return };
    for piece in keyspace.take_slot_pieces() {
        encoder.send_piece(piece);
    }
}

/// Whether this export may start or continue its scan now.
fn may_walk(server: &Server, export: &Export) -> bool {
    // The scan waits while too much of its output is in flight, either as commands or as keys still to be encoded.
    // The buffered writes do not count, because they are sent only as the scan proceeds.
    let in_flight_bytes = export.outbox_bytes + export.unsent + server.keyspace.snapshot_bytes_held();
    let has_room = in_flight_bytes < server.memory.scan_window();
    match export.about.state {
        // The encoder is open until the last slot is scanned.
        MoveState::Snapshotting => has_room && export.encoder.as_ref().is_some_and(SlotStream::is_open),
        MoveState::WaitingToSnapshot => !is_walking(server),
        _ => false,
    }
}

/// Is any export scanning keys? Only one does at a time.
fn is_walking(server: &Server) -> bool {
    let is_scanning = |export: &Export| export.about.state == MoveState::Snapshotting && export.encoder.is_some();
    server.slot_moves.exports.values().any(is_scanning)
}

/// Scans keys for one time slice, and passes them to the encoder thread, which the first call starts. Fails if the
/// thread cannot be started; the caller then aborts the export.
fn walk(cx: &mut MigrationContext<'_>, number: u64, slice_us: u64) -> Result<(), String> {
    let delay = cx.config.rdb_key_save_delay.max(0) as u64;
    let Some(export) = cx.slot_moves.exports.get_mut(&number) else { return Ok(()) };
    if export.about.state == MoveState::WaitingToSnapshot {
        let (encoder, job) = SlotStream::new(cx.keyspace.ledger(), delay, cx.host.wake(), cx.host.sleep());
        cx.host.spawn("slots", job).map_err(|error| format!("No thread for the keys: {error}"))?;
        export.encoder = Some(encoder);
        export.about.state = MoveState::Snapshotting;
        export.about.updated = cx.now.unix().0;
    }
    let until = cx.host.mono_us() + slice_us;
    while cx.host.mono_us() < until {
        let Some(export) = cx.slot_moves.exports.get_mut(&number) else { return Ok(()) };
        let Some(encoder) = &mut export.encoder else { return Ok(()) };
        let Some(slot) = export.walking else {
            // Writes to slots that were already scanned are sent before the keys of the next slot.
            if !export.tail.is_empty() {
                encoder.send_commands(export.tail.take());
            }
            let Some(slot) = export.to_walk.pop() else {
                encoder.finish();
                break;
            };
            if !has_keys(cx.keyspace, slot) {
                export.walked.insert(slot);
                continue;
            }
            debug_assert!(export.held.is_empty(), "writes are held only during the scan of their slot");
            export.walking = Some(slot);
            cx.keyspace.begin_slot_walk(slot);
            continue;
        };
        let (step, pieces) = cx.keyspace.slot_walk_step();
        for piece in pieces {
            encoder.send_piece(piece);
        }
        if step == SnapshotStep::Done {
            export.walking = None;
            export.walked.insert(slot);
            encoder.send_commands(export.held.take());
        }
    }
    Ok(())
}

/// Moves the encoder's output to the outbox, followed by SNAPSHOT-EOF and the later writes. Fails if the encoder thread
/// is gone or the output exceeds its limit; the caller then aborts the export unless its slots are granted.
fn collect(cx: &mut MigrationContext<'_>, number: u64) -> Result<(), String> {
    let Some(export) = cx.slot_moves.exports.get_mut(&number) else { return Ok(()) };
    while let Some(encoder) = &export.encoder {
        let bytes = match encoder.poll() {
            Encoded::Bytes(bytes) => bytes,
            // The bytes received so far end with a complete command.
            Encoded::Whole => {
                export.is_within_command = false;
                continue;
            }
            Encoded::Nothing => break,
            Encoded::End => {
                export.encoder = None;
                // Redis closes the snapshot connection when it reads SNAPSHOT-EOF. The message therefore bypasses
                // `send`, and is flushed with `is_end_of_keys`, after which that close does not abort the export.
                let mut end = Vec::new();
                write_request(&mut end, &[b"CLUSTER", b"SYNCSLOTS", b"SNAPSHOT-EOF"]);
                export.outbox_bytes += end.len();
                export.outbox.push_back(end);
                let is_end_of_keys = true;
                // This does nothing unless the target is a puller.
                export_redis::flush(cx, number, is_end_of_keys);
                break;
            }
            Encoded::Broken => return Err("The thread that encoded the keys is gone".to_owned()),
        };
        export.is_within_command = true;
        export.outbox_bytes += bytes.len();
        export.outbox.push_back(bytes);
    }
    let Some(export) = cx.slot_moves.exports.get_mut(&number) else { return Ok(()) };
    // Once all keys are encoded, writes cannot overtake them, and go directly to the outbox.
    if export.encoder.is_none() && !export.tail.is_empty() {
        let tail = export.tail.take();
        export.outbox_bytes += tail.len();
        export.outbox.push_back(tail);
    }
    let limit = cx.config.client_output_buffer_limit.replica.hard_bytes;
    // The target is dropped like a replica that exceeds its output buffer limit, so the error reports a lost
    // connection.
    if limit > 0 && (export.outbox_bytes + export.unsent) as u64 > limit {
        return Err(LOST_TARGET.to_owned());
    }
    Ok(())
}

/// Pauses writes to the slots once the target has requested it and has nearly caught up, and notifies the target. For a
/// puller, this also grants the slots.
fn pause_if_ready(server: &mut Server, number: u64) {
    let now = server.now.mono;
    if !may_pause(server) {
        return;
    }
    let Some(export) = server.slot_moves.exports.get_mut(&number) else { return };
    let is_requested = export.about.state == MoveState::WaitingToPause;
    let is_snapshot_queued = export.encoder.is_none();
    if !is_requested || !is_snapshot_queued || !is_lag_small(&server.config, export, now) {
        return;
    }
    debug_assert!(export.to_walk.is_empty(), "all slots are scanned before the pause");
    debug_assert!(export.walking.is_none(), "the last scan ends before the pause");
    debug_assert!(export.held.is_empty(), "held writes are queued before the pause");
    debug_assert!(export.tail.is_empty(), "later writes are queued before the pause");
    debug_assert_eq!(export.outbox_bytes, export.outbox.iter().map(Vec::len).sum::<usize>());
    export.paused_at = Some(now);
    export.about.state = MoveState::Paused;
    export.about.updated = server.now.unix().0;
    log::notice(&format!("Pausing writes to slots {} for the ownership transfer", export.about.slots));
    let is_pulled = export.puller.is_some();
    if is_pulled {
        // A Redis target may claim the slots as soon as it reads STREAM-EOF.
        export.granted_at = Some(now);
        export.about.state = MoveState::Granted;
    }
    server.update_write_restrictions();
    let message: &[u8] = if is_pulled { b"STREAM-EOF" } else { b"PAUSED" };
    send(&mut MigrationContext::of(server), number, &[message]);
}

/// Whether this master may start an ownership transfer now.
fn may_pause(server: &Server) -> bool {
    // Do not pause while this master is taking over slots itself: two masters that transfer slots to each other
    // simultaneously would claim them with the same epoch. A transfer through this shard's in-sync record
    // (`is_pending`) must also finish first.
    let has_other_transfer =
        server.slot_moves.is_taking_over() || slot_transfer::is_pending(server.sync_replication.as_deref());
    // A parked script is suspended between time slices, and may still write. `prevent_pause` is a switch for tests.
    let is_script_parked = server.scripting.parked.is_some();
    !server.slot_moves.prevent_pause && !is_script_parked && !has_other_transfer && !is_failing_over(server)
}

/// Whether so little is left to send that writes may be paused. A second after the target's request, the larger of two
/// limits applies.
fn is_lag_small(config: &Config, export: &Export, now: MonoTime) -> bool {
    // A negative value means no limit.
    if config.slot_migration_max_failover_repl_bytes < 0 {
        return true;
    }
    let mut lag_bytes_max = config.slot_migration_max_failover_repl_bytes as u64;
    let has_waited = export.asked_at.is_some_and(|at| now.since(at) >= SECOND_US);
    if has_waited {
        lag_bytes_max = lag_bytes_max.max(config.cluster_slot_migration_handoff_max_lag_bytes);
    }
    // The last chunk holds this turn's writes, and does not count as lag.
    let last_chunk_bytes = export.outbox.back().map_or(0, Vec::len);
    let lag_bytes = export.unsent + export.outbox_bytes - last_chunk_bytes;
    lag_bytes as u64 <= lag_bytes_max
}

/// Is this master about to fail over to a replica? No ownership transfer starts during a failover.
pub(crate) fn is_failing_over(server: &Server) -> bool {
    server.cluster.as_ref().is_some_and(|cluster| cluster.is_failing_over())
}

/// Finishes an export. This node keeps the slots unless another master has already claimed them.
fn finish(server: &mut Server, number: u64, state: MoveState, message: &str) {
    let Some(mut export) = server.slot_moves.exports.remove(&number) else { return };
    server.slot_moves.exports_with_functions.remove(&number);
    if export.walking.is_some() {
        server.keyspace.end_slot_walk();
    }
    if let Some(at) = export.paused_at {
        export.about.pause_us = server.now.mono.since(at);
    }
    match &export.puller {
        Some(puller) => export_redis::close(&mut MigrationContext::of(server), puller),
        None => close(&mut server.actions, number),
    }
    if let Some(client) = export.client {
        server.clients.remove(client);
    }
    note_end(&mut MigrationContext::of(server), export.about, state, message);
    server.update_write_restrictions();
    // Recompute whether writes are propagated and replies are held.
    follow_consumers(server);
    // Once no export pauses writes any more, resume the clients that have waited to write.
    if !server.slot_moves.is_handing_over() && server.slot_moves.holds_clients {
        server.slot_moves.holds_clients = false;
        wake::resume_paused(server);
    }
}

/// Aborts an export and records it as failed.
pub(crate) fn abort(server: &mut Server, number: u64, message: &str) {
    finish(server, number, MoveState::Failed, message);
}

/// Aborts an export for a local reason, unless the target may claim the slots. An abort resumes writes, and the claim
/// would discard them.
fn abort_unless_granted(server: &mut Server, number: u64, message: &str) {
    let Some(export) = server.slot_moves.exports.get(&number) else { return };
    if export.about.state != MoveState::Granted {
        abort(server, number, message);
    }
}

/// CLUSTER CANCELSLOTMIGRATIONS: cancels all exports, or the one named, except those whose target may already own the
/// slots. Returns the number of matching exports, including those exceptions.
pub fn cancel(server: &mut Server, name: Option<&str>) -> usize {
    let mut matching_count = 0;
    let mut cancellable = Vec::new();
    for (&number, export) in &server.slot_moves.exports {
        if name.is_some_and(|name| export.about.name != name) {
            continue;
        }
        matching_count += 1;
        if export.about.state != MoveState::Granted {
            cancellable.push(number);
        }
    }
    for number in cancellable {
        finish(server, number, MoveState::Cancelled, "");
    }
    matching_count
}

/// Aborts the exports that still accept writes. A paused export does not grow, and its target may already own the
/// slots.
pub(crate) fn abort_for_memory(server: &mut Server) {
    let growing = server.slot_moves.exports.iter().filter(|(_, export)| export.paused_at.is_none());
    for number in growing.map(|(number, _)| *number).collect::<Vec<_>>() {
        abort(server, number, "OOM: the source has no memory for the writes that the target has not read");
    }
}

/// Handles the loss of slots to other nodes: finishes their exports and, if `delete_keys`, deletes their keys
/// incrementally.
pub(crate) fn slots_lost(server: &mut Server, slots: &SlotSet, delete_keys: bool) {
    let is_touched = |export: &Export| export.about.slots.iter().any(|slot| slots.has(slot));
    let touched = server.slot_moves.exports.iter().filter(|(_, export)| is_touched(export));
    let finished = touched.filter(|(_, export)| !awaits_claim(server.cluster.as_deref(), export));
    for number in finished.map(|(number, _)| *number).collect::<Vec<_>>() {
        finish_without_slots(server, number);
    }
    // Schedule a step of synchronous replication, because the loss may complete an offer in the in-sync record.
    if let Some(sync) = &mut server.sync_replication {
        sync.wake();
    }
    if delete_keys {
        // Skip slots that are being imported: the import replaces their keys itself, and may finish before the deletion
        // does.
        let trimmed = slots.iter().filter(|slot| server.keyspace.arrival_of(*slot).is_none());
        for slot in trimmed {
            server.slot_moves.leftovers.insert(slot);
        }
        leftovers::begin_trim(&mut server.slot_moves, &server.keyspace);
        leftovers::delete_leftovers(server, SLICE_US);
    }
}

/// Whether the target may claim slots that this node still owns, so that writes to them must stay paused. An offer (see
/// `grant_slots`) leaves `granted_at` unset and does not count, because the in-sync record freezes its slots.
fn awaits_claim(cluster: Option<&Cluster>, export: &Export) -> bool {
    let Some(cluster) = cluster else { return false };
    let owns_any = export.about.slots.iter().any(|slot| cluster.nodes().owner(slot) == Some(MYSELF));
    export.granted_at.is_some() && owns_any
}

/// Handles this master becoming a replica, either of its successor or of the target that received its last slots.
pub(crate) fn demoted(server: &mut Server) {
    for number in server.slot_moves.exports.keys().copied().collect::<Vec<_>>() {
        finish_without_slots(server, number);
    }
}

/// Finishes an export whose slots this node no longer owns. It has succeeded if they were granted to the target, and
/// the target owns them.
fn finish_without_slots(server: &mut Server, number: u64) {
    let Some(cluster) = &server.cluster else { return };
    let Some(export) = server.slot_moves.exports.get(&number) else { return };
    let nodes = cluster.nodes();
    let target = nodes.find(&export.about.target);
    let target_owns_all = target.is_some() && export.about.slots.iter().all(|slot| nodes.owner(slot) == target);
    if target_owns_all && export.about.state == MoveState::Granted {
        finish(server, number, MoveState::Success, "");
    } else {
        abort(server, number, "Slots are no longer owned by myself");
    }
}

/// Aborts all migrations after a flush, except granted exports: the peer has keys that no longer exist here.
pub(crate) fn follow_flushes(server: &mut Server) {
    let flushes = server.keyspace.flushes();
    if flushes != server.slot_moves.flushes_seen {
        server.slot_moves.flushes_seen = flushes;
        let numbers: Vec<u64> = server.slot_moves.exports.keys().copied().collect();
        for number in numbers {
            abort_unless_granted(server, number, FLUSHED);
        }
        import::abort_all(&mut MigrationContext::of(server), FLUSHED);
    }
}

/// Periodic work: sends heartbeats, and aborts migrations that have timed out.
pub fn cron(server: &mut Server) {
    import::cron(server);
    tasks::cron(server);
    let numbers: Vec<u64> = server.slot_moves.exports.keys().copied().collect();
    for number in numbers {
        let Some(export) = server.slot_moves.exports.get(&number) else { continue };
        // The target may claim granted slots even without the link. An offer does not count, because the in-sync
        // record keeps its slots frozen even if the export is aborted.
        let is_granted_by_message = export.granted_at.is_some();
        if !is_granted_by_message && is_killed(server, export.client) {
            abort(server, number, LOST_TARGET);
        } else if export.is_offered {
            // An offer has no timeout: only the in-sync record of the target's shard resolves it.
        } else if let Some(granted_at) = export.granted_at {
            reclaim_if_unclaimed(server, number, granted_at);
        } else if let Some(reason) = timeout_reason(&server.config, export, server.now.mono) {
            abort(server, number, reason);
        } else if is_heartbeat_due(export, server.now.mono) {
            send(&mut MigrationContext::of(server), number, &[b"ACK"]);
        }
    }
    server.slot_moves.ended.truncate(ended_count_max(&server.config));
}

pub(super) fn pause_timeout_us(config: &Config) -> u64 {
    config.cluster_slot_migration_write_pause_timeout.max(1) as u64 * 1000
}

/// The error for an export that has timed out before its slots were granted.
fn timeout_reason(config: &Config, export: &Export, now: MonoTime) -> Option<&'static str> {
    if let Some(paused_at) = export.paused_at {
        let is_pause_too_long = now.since(paused_at) >= pause_timeout_us(config);
        return is_pause_too_long.then_some(UNPAUSED_EARLY);
    }
    // A pulling target sends nothing until it has all keys; only its connections show that it is alive.
    // In `Connecting` it has yet to open its snapshot connection, and that wait can time out.
    if export.puller.is_some() && export.about.state != MoveState::Connecting {
        return None;
    }
    let silence_us_max = config.repl_timeout.max(1) as u64 * SECOND_US;
    let is_silent = now.since(export.heard_at) >= silence_us_max;
    is_silent.then_some(SILENT)
}

/// Whether to send an ACK now. A pulling target gets none, and an ACK must not split a partially queued command.
fn is_heartbeat_due(export: &Export, now: MonoTime) -> bool {
    let is_transferring =
        !matches!(export.about.state, MoveState::Connecting | MoveState::AwaitingAnswer | MoveState::Granted);
    let may_send = is_transferring && export.puller.is_none() && !export.is_within_command;
    may_send && now.since(export.told_at) >= SECOND_US
}

/// Has CLIENT KILL closed the pseudo-client that represents a link?
pub(crate) fn is_killed(server: &Server, client: Option<ClientId>) -> bool {
    client.and_then(|client| server.clients.get(client)).is_some_and(|client| client.flags.has(ClientFlags::CLOSING))
}

/// Does this node own all of these slots?
pub(crate) fn owns_all(cluster: Option<&Cluster>, slots: &SlotSet) -> bool {
    let Some(cluster) = cluster else { return false };
    slots.iter().all(|slot| cluster.nodes().owner(slot) == Some(MYSELF))
}
