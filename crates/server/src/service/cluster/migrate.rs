//! MIGRATE: sends keys to another server and deletes them when it has acknowledged them.
//!
//! It does not block the server. A key is locked from when its value is sent until the reply arrives: writers wait
//! (`dispatch::migration_gates`), readers are served. A window bounds the bytes in flight.

use crate::base::{CommitEpoch, LinkEnd, LinkId, LinkOwner, MonoTime, Slot, UnixMillis, log};
use crate::cluster::Cluster;
use crate::config::Config;
use crate::keyspace::{Keyspace, Notify};
use crate::persistence::rdb::encode;
use crate::replication::master_link::write_request;
use crate::state::client::wake;
use crate::state::migrate::{Migrations, PayloadFormat, Sent, Way};
use crate::state::sync_replication::SyncReplication;
use crate::state::{Action, Server, Target, Transfer};
use crate::storage::Type;

use crate::dispatch::deliver;
use crate::persistence::rdb;

/// Bytes of values that may be in flight at a time. A longer value is sent alone.
const WINDOW_BYTES: usize = 1 << 20;
/// The maximum number of keys in flight. It is bounded because their values are encoded within one turn.
const WINDOW_KEYS: usize = 256;
/// The maximum length of a reply from the target, which always replies with a single line.
const REPLY_BYTES_MAX: usize = 64 << 10;
/// An unused connection is closed after this time.
const IDLE_US_MAX: u64 = 10_000_000;

const NO_CONNECTION: &str = "IOERR error or timeout connecting to the client";
const NOT_WRITTEN: &str = "IOERR error or timeout writing to target instance";
const NO_LEASE: &str = "TRYAGAIN This server has lost contact with its in-sync set, or is no longer its master";
const NOT_READ: &str = "IOERR error or timeout reading to target instance";
const CONVERTS_BITMAPS: &str = "ERR Target instance would store a native bitmap as a string. Upgrade it";

fn link(number: u64) -> LinkId {
    LinkId { owner: LinkOwner::Migration, number }
}

/// Begins a transfer, reusing the connection to the target if there is one.
pub fn begin(server: &mut Server, target: Target, transfer: Transfer) {
    let found = server.migrations.ways.iter_mut().find(|(_, way)| way.target == target);
    let number = if let Some((&number, way)) = found {
        if way.transfers.is_empty() {
            way.active_at = server.now.mono;
        }
        way.transfers.push_back(transfer);
        number
    } else {
        let number = server.migrations.next_number();
        server.migrations.ways.insert(number, new_connection(server, target, transfer));
        connect(&server.migrations, &mut server.actions, &server.config, number);
        number
    };
    resume(server, number);
}

fn new_connection(server: &Server, target: Target, transfer: Transfer) -> Way {
    Way {
        target,
        is_open: false,
        is_greeted: false,
        is_reused: false,
        wants_wide: false,
        converts_bitmaps: None,
        selected: 0,
        transfers: [transfer].into(),
        sent: Default::default(),
        received: Vec::new(),
        active_at: server.now.mono,
    }
}

fn connect(migrations: &Migrations, actions: &mut Vec<Action>, config: &Config, number: u64) {
    let Some(way) = migrations.ways.get(&number) else { return };
    let host = way.target.host.clone();
    let port = way.target.port;
    actions.push(Action::Connect { link: link(number), host, port, is_tls: config.tls_cluster });
}

/// Handles an established connection.
pub fn link_opened(server: &mut Server, number: u64) {
    let now = server.now.mono;
    if let Some(way) = server.migrations.ways.get_mut(&number) {
        way.is_open = true;
        way.active_at = now;
    }
    resume(server, number);
}

/// Handles bytes written to the socket.
pub fn link_sent(migrations: &mut Migrations, now: MonoTime, number: u64) {
    if let Some(way) = migrations.ways.get_mut(&number) {
        way.active_at = now;
    }
}

/// Sends as many keys as the window allows, and replies to the client once all its keys have arrived.
fn resume(server: &mut Server, number: u64) {
    while let Some(way) = server.migrations.ways.get_mut(&number)
        && way.is_open
        && let Some(transfer) = way.transfers.front_mut()
    {
        let mut bytes = Vec::new();
        if !way.is_greeted {
            way.is_greeted = true;
            if !transfer.auth.is_empty() {
                let words: Vec<&[u8]> = transfer.auth.iter().map(Vec::as_slice).collect();
                write_request(&mut bytes, &words);
                way.sent.push_back(Sent::Auth);
            }
            if way.selected != transfer.target_db {
                write_request(&mut bytes, &[b"SELECT", transfer.target_db.to_string().as_bytes()]);
                way.sent.push_back(Sent::Select(transfer.target_db));
            }
        }
        // Keys are sent only after the target has confirmed the database selection, and answered a probe.
        let is_greeted = way.sent.iter().all(|sent| matches!(sent, Sent::Restore { .. }));
        if is_greeted && transfer.error.is_none() && !server.migrations.is_resting {
            let now = server.now.unix();
            let is_deposed = server.lacks_lease();
            send_keys(
                &mut server.migrations,
                &mut server.keyspace,
                &server.config,
                now,
                is_deposed,
                number,
                &mut bytes,
            );
        }
        if !bytes.is_empty() {
            server.migrations.unsent.entry(number).or_default().push(&bytes);
            server.actions.push(Action::Send { link: link(number), bytes });
        }
        let Some(way) = server.migrations.ways.get_mut(&number) else { break };
        let is_over = |transfer: &Transfer| transfer.keys.is_empty() || transfer.error.is_some();
        if !way.sent.is_empty() || !way.transfers.front().is_some_and(is_over) {
            break;
        }
        way.is_greeted = false;
        way.is_reused = true;
        if let Some(transfer) = way.transfers.pop_front() {
            answer(server, &transfer);
        }
    }
    follow_locks(server);
}

/// Answers the client of a transfer, once the deletion of its keys is as durable as any acknowledged write.
fn answer(server: &mut Server, transfer: &Transfer) {
    let Some(index) = server.clients.index_of(transfer.client) else { return };
    let position = server.clients.at(index).map_or(0, |client| client.out.position());
    wake::wake_migrated(server, transfer.client, transfer.number, transfer.error.as_deref());
    if transfer.epoch == CommitEpoch::NONE {
        return;
    }
    if server.keyspace.unsynced.is_active() {
        server.hold_output(index, position, transfer.epoch);
    }
    if let Some(client) = server.clients.at(index) {
        client.write_offset = server.propagation.offset();
    }
}

/// Retries the clients that waited for keys in flight. If a client's command requires that no key at all is in flight,
/// it runs before more keys are sent.
fn follow_locks(server: &mut Server) {
    server.update_write_restrictions();
    let may_continue = !server.migrations.is_resting || !server.migrations.in_flight.has_any();
    if may_continue && std::mem::take(&mut server.migrations.holds_clients) {
        wake::resume_paused(server);
    }
}

/// Resumes sending keys after the commands that required no key in flight have run. Called at the end of a turn.
pub fn end_rest(server: &mut Server) {
    if server.migrations.is_resting && !server.migrations.in_flight.has_any() {
        server.migrations.is_resting = false;
        let numbers: Vec<u64> = server.migrations.ways.keys().copied().collect();
        for number in numbers {
            resume(server, number);
        }
    }
}

/// Writes the first transfer's next keys, as many as the window allows.
fn send_keys(
    migrations: &mut Migrations,
    keyspace: &mut Keyspace,
    config: &Config,
    now: UnixMillis,
    is_deposed: bool,
    number: u64,
    bytes: &mut Vec<u8>,
) {
    let Some(way) = migrations.ways.get_mut(&number) else { return };
    let Some(transfer) = way.transfers.front_mut() else { return };
    if is_deposed && !transfer.keys.is_empty() {
        // Fail the transfer: this master has lost its lease, so a new master may already have changed or migrated the
        // keys.
        transfer.error = Some(NO_LEASE.to_owned());
        return;
    }
    let size = |sent: &Sent| if let Sent::Restore { bytes, .. } = sent { *bytes } else { 0 };
    let mut on_the_way: usize = way.sent.iter().map(size).sum();
    while on_the_way < WINDOW_BYTES
        && way.sent.len() < WINDOW_KEYS
        && let Some(key) = transfer.keys.pop_front()
    {
        // The key may have been deleted since the request arrived.
        let mut db = keyspace.db(transfer.db);
        let Some(entry) = db.peek(&key) else { continue };
        if entry.value_type() == Type::Bitmap && way.converts_bitmaps != Some(false) {
            if way.converts_bitmaps.is_some() {
                transfer.error = Some(CONVERTS_BITMAPS.to_owned());
                return;
            }
            // Russet up to 0.9 restores a bitmap as a string. It is the only server whose clients know this command,
            // which has no effect without a key.
            write_request(bytes, &[b"BITCONVERT"]);
            way.sent.push_back(Sent::BitmapProbe);
            transfer.keys.push_front(key);
            return;
        }
        if !transfer.copies && !migrations.in_flight.lock(transfer.db, &key, transfer.number) {
            transfer.error = Some("ERR Another MIGRATE is moving one of these keys".to_owned());
            return;
        }
        let left_ms = entry.expire_at().map_or(0, |at| at.saturating_sub(now.0).max(1)).to_string();
        let blessed = if transfer.refused_blessings.contains(&key) { None } else { rdb::dump_with_blessing(entry) };
        let (format, payload) = match blessed {
            Some(payload) => (PayloadFormat::Blessed, payload),
            None if way.wants_wide => (PayloadFormat::Wide, encode::dump_widely(entry)),
            None => (PayloadFormat::Usual, encode::dump(entry)),
        };
        let name: &[u8] = if config.cluster_enabled { b"RESTORE-ASKING" } else { b"RESTORE" };
        let mut words = vec![name, &key, left_ms.as_bytes(), &payload];
        if transfer.replaces {
            words.push(b"REPLACE");
        }
        write_request(bytes, &words);
        on_the_way += payload.len();
        way.sent.push_back(Sent::Restore { key, bytes: payload.len(), format });
    }
}

/// Handles replies from the target.
pub fn link_received(server: &mut Server, number: u64, bytes: &[u8]) {
    let now = server.now.mono;
    let Some(way) = server.migrations.ways.get_mut(&number) else { return };
    way.active_at = now;
    let mut received = std::mem::take(&mut way.received);
    received.extend_from_slice(bytes);
    let mut rest = received.as_slice();
    while let Some(end) = rest.windows(2).position(|pair| pair == b"\r\n") {
        let line = &rest[..end];
        rest = &rest[end + 2..];
        let is_known = matches!(line.first(), Some(b'+' | b'-'));
        let sent = server.migrations.ways.get_mut(&number).and_then(|way| way.sent.pop_front_if(|_| is_known));
        let Some(sent) = sent else { return fail_transfers(server, number, NOT_READ) };
        handle_reply(server, number, sent, line);
    }
    if rest.len() > REPLY_BYTES_MAX {
        return fail_transfers(server, number, NOT_READ);
    }
    let rest = rest.to_vec();
    if let Some(way) = server.migrations.ways.get_mut(&number) {
        way.received = rest;
    }
    resume(server, number);
}

/// Does this reply mean that the target does not support the payload's format?
fn is_foreign(reply: &[u8]) -> bool {
    reply.starts_with(b"-ERR DUMP payload version") || reply.starts_with(b"-ERR Bad data format")
}

fn handle_reply(server: &mut Server, number: u64, sent: Sent, line: &[u8]) {
    let is_replica = server.is_replica();
    let epoch = server.propagation.epoch();
    let Some(way) = server.migrations.ways.get_mut(&number) else { return };
    let Some(transfer) = way.transfers.front_mut() else { return };
    let error = line.strip_prefix(b"-").map(String::from_utf8_lossy);
    let error =
        error.map(|text| format!("ERR Target instance replied with error: {}", log::without_quoted_arguments(&text)));
    match sent {
        Sent::BitmapProbe => {
            way.converts_bitmaps = Some(line.starts_with(b"-ERR wrong number of arguments"));
            return;
        }
        Sent::Select(db) if error.is_none() => way.selected = db,
        Sent::Restore { key, format, .. } if format != PayloadFormat::Wide && is_foreign(line) => {
            // The target is older, or uses the other RDB dialect (Redis or Valkey). Send the key again.
            let db = transfer.db;
            let number = transfer.number;
            transfer.keys.push_front(key.clone());
            if format == PayloadFormat::Blessed {
                transfer.refused_blessings.insert(key.clone());
            } else {
                way.wants_wide = true;
            }
            return server.migrations.in_flight.unlock(db, &key, number);
        }
        Sent::Restore { key, .. } => {
            let db = transfer.db;
            let number = transfer.number;
            let has_moved = error.is_none() && !transfer.copies && !is_replica;
            transfer.epoch = if has_moved { epoch } else { transfer.epoch };
            server.migrations.in_flight.unlock(db, &key, number);
            if line.starts_with(b"-BUSYKEY") {
                mark_in_doubt(server.sync_replication.as_deref(), server.cluster.as_deref_mut(), &key);
            }
            if has_moved && server.keyspace.db(db).delete(&key) {
                server.migrations.moved_keys += 1;
                let mut keys = server.keyspace.db(db);
                keys.modified(&key);
                keys.notify(Notify::GENERIC, "del", &key);
                server.propagation.settle(db, &[b"DEL", &key], true);
                deliver::after_command(server);
            }
        }
        Sent::Auth | Sent::Select(_) => {}
    }
    let transfer = server.migrations.ways.get_mut(&number).and_then(|way| way.transfers.front_mut());
    if let Some((transfer, error)) = transfer.zip(error) {
        transfer.error.get_or_insert(error);
    }
}

/// Handles a connection that broke or could not be established.
pub fn link_closed(server: &mut Server, number: u64, end: LinkEnd) {
    server.migrations.unsent.remove(&number);
    let Some(way) = server.migrations.ways.get_mut(&number) else { return };
    if way.is_reused && !way.transfers.is_empty() && way.received.is_empty() {
        // The target may have closed an idle connection. Send the same keys on a new one.
        let sent = std::mem::take(&mut way.sent);
        let mut freed = Vec::new();
        if let Some(transfer) = way.transfers.front_mut() {
            for sent in sent.into_iter().rev() {
                if let Sent::Restore { key, .. } = sent {
                    freed.push((transfer.db, key.clone(), transfer.number));
                    transfer.keys.push_front(key);
                }
            }
        }
        way.is_open = false;
        way.is_greeted = false;
        way.is_reused = false;
        way.selected = 0;
        way.converts_bitmaps = None;
        let Some(way) = server.migrations.ways.remove(&number) else { return };
        for (db, key, transfer) in &freed {
            server.migrations.in_flight.unlock(*db, key, *transfer);
            mark_in_doubt(server.sync_replication.as_deref(), server.cluster.as_deref_mut(), key);
        }
        let number = server.migrations.next_number();
        server.migrations.ways.insert(number, way);
        connect(&server.migrations, &mut server.actions, &server.config, number);
        return follow_locks(server);
    }
    let error = match end {
        _ if way.is_open => NOT_READ,
        LinkEnd::Refused => NOT_WRITTEN,
        LinkEnd::Full | LinkEnd::Eof | LinkEnd::Lost => NO_CONNECTION,
    };
    fail_transfers(server, number, error);
}

/// Fails all transfers of a connection with this error. Keys that the target has not confirmed stay on this server.
fn fail_transfers(server: &mut Server, number: u64, error: &str) {
    let Some(way) = server.migrations.ways.remove(&number) else { return };
    server.actions.push(Action::CloseLink { link: link(number), flush: false });
    // It is not a failure if the target closes an idle connection.
    if !way.transfers.is_empty() {
        log::warning(&format!(
            "MIGRATE to {}:{} has failed: {}",
            way.target.host,
            way.target.port,
            log::user_data(error)
        ));
    }
    if let Some(transfer) = way.transfers.front() {
        for sent in &way.sent {
            if let Sent::Restore { key, .. } = sent {
                server.migrations.in_flight.unlock(transfer.db, key, transfer.number);
                mark_in_doubt(server.sync_replication.as_deref(), server.cluster.as_deref_mut(), key);
            }
        }
    }
    for mut transfer in way.transfers {
        transfer.error = Some(error.to_owned());
        answer(server, &transfer);
    }
    follow_locks(server);
}

/// Marks the key's slot as in doubt, because the key may now exist on both servers. Under synchronous replication, the
/// target's copy must not undo a later deletion.
fn mark_in_doubt(sync: Option<&SyncReplication>, mut cluster: Option<&mut Cluster>, key: &[u8]) {
    if sync.is_some_and(SyncReplication::has_in_sync_set)
        && let Some(cluster) = &mut cluster
    {
        cluster.doubt(Slot::of_key(key));
    }
}

/// Aborts transfers whose target has been silent for too long, and closes idle connections.
pub fn cron(server: &mut Server) {
    // The output of a connection that this module has closed stays allocated until the end of that turn.
    let Migrations { unsent, ways, .. } = &mut server.migrations;
    unsent.retain(|number, _| ways.contains_key(number));
    if server.migrations.ways.is_empty() {
        return;
    }
    let now = server.now.mono;
    let is_late = |way: &Way| {
        let limit = way.transfers.front().map_or(IDLE_US_MAX, |transfer| transfer.silence_us_max);
        now.since(way.active_at) >= limit
    };
    let late = server.migrations.ways.iter().filter(|(_, way)| is_late(way));
    let late: Vec<(u64, bool, bool)> =
        late.map(|(&number, way)| (number, way.transfers.is_empty(), way.is_open)).collect();
    for (number, is_idle, is_open) in late {
        if is_idle {
            server.migrations.ways.remove(&number);
            server.actions.push(Action::CloseLink { link: link(number), flush: false });
        } else {
            fail_transfers(server, number, if is_open { NOT_READ } else { NO_CONNECTION });
        }
    }
}
