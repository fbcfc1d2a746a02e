//! The replica's side: drives the link to the master (`replication::master_link`) and applies its stream.

use std::ops::Bound;

use smallvec::SmallVec;

use crate::base::commit::ReplOffset;
use crate::base::link::{LinkEnd, LinkId, LinkOwner};
use crate::base::log;
use crate::config::{Config, OutputBufferLimits};
use crate::keyspace::{DbIndex, Keyspace, OnDue};
use crate::persistence::aof::AofState;
use crate::persistence::rdb::load::LoadReport;
use crate::replication::Replication;
use crate::replication::ack_link::AckLink;
use crate::replication::failover::Failover;
use crate::replication::incoming::Incoming;
use crate::replication::log::Log;
use crate::replication::master_link::{
    self, ClusterGreeting, Greeting, Master, Phase, Step, parse_offset, write_request,
};
use crate::replication::stream::Stream;
use crate::replication::sync_replication::wire::{Ack, LINK_REQUEST};
use crate::resp::CommandError;
use crate::server::client::wake::unblock_client;
use crate::server::metrics::slot_stats::{self, Usage};
use crate::server::sync_replication::SyncReplication;
use crate::server::{Action, Client, ClientFlags, ClientId, ClientIndex, Clients, Server, VALKEY_VERSION};
use crate::service::replication::ReplicationContext;
use crate::service::sync_replication::SyncContext;

use super::{failover, full_sync, lost_data, master, safety_copy};
use crate::dispatch::redirect::Refusal;
use crate::dispatch::{deliver, gates};
use crate::service::propagation_error::{self, Origin};
use crate::service::slot_migration::{MigrationContext, import};
use crate::service::{aof, history, snapshot, sync_replication};

/// Microseconds spent applying the master's stream in one turn.
const SLICE_US: u64 = 500;
/// Commands of the stream executed between two clock reads.
const STEP_COMMANDS: usize = 16;
/// Maximum number of locally written keys that one cron run checks for expiry.
const OWN_KEYS_MAX: usize = 200;
/// Maximum bytes of the stream buffered for execution. Beyond this, the link is not read.
const WAITING_MAX: usize = 4 << 20;
/// Maximum bytes of the stream applied before an acknowledgement is sent to the master.
const ACK_BYTES: u64 = 4 << 20;
const SECOND_US: u64 = 1_000_000;
/// The error for clients that are blocked on keys when the server becomes a replica.
const UNBLOCKED: &str = "UNBLOCKED force unblock from blocking operation, instance state changed (master -> replica?)";

/// Makes this server a replica of another. The next cron connects to it.
pub fn follow(server: &mut Server, host: &str, port: u16) {
    // Earlier writes belong to the history that PSYNC asks the master to resume.
    aof::write_now(server);
    if server.replication.master.is_none() {
        end_waits(server, host, port);
        log::notice("Before turning into a replica, using my own master parameters to synthesize a cached master.");
    }
    // After a partial resync, the master does not select the database again.
    let db = server.stream_db().map(|db| db.0).or(server.replication.restored_db).unwrap_or(0);
    leave_master(server);
    let mut master = Master::new(host.to_owned(), port, server.now.mono);
    master.db = db;
    server.replication.master = Some(Box::new(master));
    server.host.set_replica(true, &server.config);
    sync_replication::follow_role(server);
    server.follow_role();
    aof::follow(server);
}

/// Unblocks the clients of a master that becomes a replica. In a cluster, `redirect` replies to those blocked on keys.
fn end_waits(server: &mut Server, host: &str, port: u16) {
    // The transfer of this master's last slot may be the cause.
    sync_replication::open_slots::step(server, server.now.mono);
    let redirect = Refusal::to_master(host, port).error().to_string();
    for id in server.clients.ids() {
        let Some(client) = server.clients.get(id) else { continue };
        let Some(block) = client.blocked.as_ref().map(|blocked| &blocked.block) else { continue };
        let awaits_keys = !block.keys.is_empty();
        if block.timeout_reply.is_afterwards() || awaits_keys && server.cluster.is_some() {
            continue;
        }
        let error = if awaits_keys && client.capa_redirect { &redirect } else { UNBLOCKED };
        unblock_client(server, id, Some(error));
    }
}

/// Follows the same master at a new address. If the master has lost its data, the replica refuses to sync there too.
pub fn follow_moved(server: &mut Server, host: &str, port: u16) {
    let is_trusted = server.replication.master.as_ref().is_some_and(|master| master.is_trusted_with_data);
    follow(server, host, port);
    if let Some(master) = &mut server.replication.master {
        master.is_trusted_with_data = is_trusted;
    }
}

/// Follows the configured master. Called at startup, before any data are loaded.
pub(crate) fn follow_configured(server: &mut Server) {
    full_sync::remove_leftovers(&mut ReplicationContext::of(server));
    let (host, port) = (server.config.replicaof.host.display().into_owned(), server.config.replicaof.port);
    if !host.is_empty() {
        follow(server, &host, port);
    }
    // The loaded data belong to no history that a master knows, unless the file records a replication ID.
    server.replication.has_history = !server.is_replica();
}

/// Restores the replication history recorded in an RDB file. A replica resumes at its offset; a master continues under
/// a new replication ID, so that its replicas need no full sync.
pub(crate) fn restore_history(server: &mut Server, report: &LoadReport) {
    let offset = aux_field(report, b"repl-offset").and_then(|offset| parse_offset(&offset));
    let replid = aux_field(report, b"repl-id").filter(|replid| replid.len() == 40);
    let (Some(replid), Some(offset)) = (replid, offset) else { return };
    if server.replication.is_active {
        return;
    }
    let db = stream_db(&server.keyspace, report);
    server.replication.replid = replid;
    server.replication.log = Log::at(offset);
    server.replication.is_active = true;
    server.replication.has_history = true;
    match &mut server.replication.master {
        Some(master) => (master.db, master.is_trusted_with_data) = (db, true),
        None => {
            server.replication.restored_db = Some(db);
            server.replication.shift_replid(&mut server.rng);
            server.replication.alone_since = Some(server.now.mono);
            aof::follow(server);
            history::align(&mut server.replication, &server.propagation);
        }
    }
}

fn aux_field(report: &LoadReport, name: &[u8]) -> Option<String> {
    let found = report.aux.iter().find(|(field, _)| field == name);
    found.map(|(_, value)| String::from_utf8_lossy(value).into_owned())
}

/// The database that the stream had selected when the file was saved, or 0 if this server has no such database.
fn stream_db(keyspace: &Keyspace, report: &LoadReport) -> u16 {
    let number = aux_field(report, b"repl-stream-db").and_then(|db| db.parse().ok());
    number.and_then(|number| keyspace.index_of(number)).map_or(0, |db| db.0)
}

/// Makes this server a master. Its history continues under a new replication ID.
pub fn promote(server: &mut Server) {
    if !server.is_replica() {
        return;
    }
    // The commands that this turn has applied are in the log already.
    aof::write_now(server);
    server.replication.restored_db = None;
    leave_master(server);
    server.host.set_replica(false, &server.config);
    if std::mem::replace(&mut server.replication.has_history, true)
        && !needs_repair(server.sync_replication.as_deref(), &server.replication)
    {
        server.replication.shift_replid(&mut server.rng);
    } else {
        // The data may be only part of the master's, so no replica may resume from this history.
        server.replication.log = Log::at(server.replication.log.end());
        server.replication.new_replid(&mut server.rng);
    }
    // The data set is complete by definition: this server is the master of its history.
    server.replication.is_incomplete = false;
    server.replication.is_active = true;
    server.replication.alone_since = Some(server.now.mono);
    log::notice(&format!(
        "Setting secondary replication ID to {}, valid up to offset: {}. New replication ID is {}",
        server.replication.replid2, server.replication.second_repl_offset, server.replication.replid
    ));
    // The replicas reconnect and learn the new replication ID.
    master::disconnect_all(&mut ReplicationContext::of(server));
    server.propagation.forget_selected();
    aof::follow(server);
    history::align(&mut server.replication, &server.propagation);
    server.replication.has_failed_command = false;
    sync_replication::follow_role(server);
    server.follow_role();
    // An unfinished full sync has turned the AOF off.
    aof::follow_directive(server);
}

/// Deletes the keys of a replica that leaves its shard, also from the AOF. No partial resync from its offset is
/// allowed.
pub fn drop_copy(server: &mut Server) {
    give_up(server);
    import::forget_replicated(&mut MigrationContext::of(server));
    server.keyspace.dirty += server.keyspace.flush(None, true) as u64;
    server.replication.has_history = false;
    sync_replication::replica::discard_copy(&mut SyncContext::of(server));
    promote(server);
    server.propagation.instead(DbIndex(0), &[b"FLUSHALL"]);
}

fn leave_master(server: &mut Server) {
    // A master expires these keys like any other, and data loaded from another master contain none of them.
    server.replication.own_expiring.clear();
    forget_client(&mut server.replication, &mut server.clients);
    full_sync::abandon(server);
    close_links(&mut server.replication, &mut server.actions);
    server.replication.master = None;
}

/// Closes all links to the master.
fn close_links(replication: &mut Replication, actions: &mut Vec<Action>) {
    let Some(master) = &mut replication.master else { return };
    for link in
        [master.link.take(), master.early.link.take(), std::mem::take(&mut master.ack_link).link].into_iter().flatten()
    {
        actions.push(Action::CloseLink { link, flush: false });
    }
}

fn forget_client(replication: &mut Replication, clients: &mut Clients) {
    if let Some(client) = replication.master.as_mut().and_then(|master| master.client.take()) {
        clients.remove(ClientId(client));
    }
}

/// The replication ID to send in PSYNC. After a restart this is the ID in the files, as long as nothing was written
/// under the current ID. That does not apply after REPLICAOF NO ONE, which operators use to force a full sync.
fn known_replid(replication: &Replication) -> &str {
    let is_unused = replication.log.end().0 as i64 + 1 == replication.second_repl_offset;
    if is_unused && replication.restored_db.is_some() { &replication.replid2 } else { &replication.replid }
}

fn greeting(cx: &mut ReplicationContext<'_>) -> Greeting {
    let offers = lost_data::offers(cx);
    let config = cx.config;
    let is_failover = matches!(cx.replication.failover, Failover::InProgress { .. });
    let can_have_two = !is_failover
        && !offers.is_recovering
        && cx.replication.master.as_ref().is_some_and(|master| master.may_try_second());
    let own_port = if config.tls_replication { config.tls_port } else { config.port };
    Greeting {
        user: config.masteruser.to_vec(),
        password: config.masterauth.to_vec(),
        port: if config.replica_announce_port != 0 { config.replica_announce_port } else { own_port },
        announced_ip: config.replica_announce_ip.to_vec(),
        version: VALKEY_VERSION,
        // The failover target compares the replication ID with its master's.
        replid: if is_failover { &cx.replication.replid } else { known_replid(cx.replication) }.to_owned(),
        offset: (cx.replication.has_history && !needs_repair(cx.sync_replication, cx.replication))
            .then(|| cx.replication.offset()),
        is_failover,
        offers,
        cluster: cluster_greeting(cx).filter(|_| !offers.is_recovering),
        introduction: sync_replication::replica::introduction(
            cx.sync_replication,
            cx.cluster.as_deref(),
            cx.config,
            cx.debug,
            stream_token(cx),
        ),
        is_member: config.sync_replication && sync_replication::is_member(cx.sync_replication, cx.debug)
            || offers.is_recovering,
        second_connection: (
            can_have_two && config.repl_rdb_channel,
            can_have_two && config.dual_channel_replication_enabled,
        ),
    }
}

/// Must this replica replace its data before it can join the in-sync set?
fn needs_repair(sync: Option<&SyncReplication>, replication: &Replication) -> bool {
    replication.has_failed_command && sync.is_some_and(SyncReplication::has_in_sync_set)
}

/// Closes the link of a replica that needs a full sync, which the next link requests.
fn repair_if_needed(server: &mut Server) {
    if needs_repair(server.sync_replication.as_deref(), &server.replication)
        && server.replication.master.as_ref().is_some_and(|master| master.is_up())
    {
        log::warning("Requesting a full sync, because a command from the MASTER has failed on this replica");
        give_up(server);
        server.replication.master.iter_mut().for_each(|master| master.schedule_repair(server.now.mono));
    }
}

fn cluster_greeting(cx: &ReplicationContext<'_>) -> Option<ClusterGreeting> {
    let nodes = cx.cluster.as_ref()?.nodes();
    Some(ClusterGreeting {
        master_id: nodes.get(nodes.my_master()?)?.id.to_string(),
        node_id: nodes.myself().id.to_string(),
        stream_token: stream_token(cx),
    })
}

/// The token that identifies the link carrying the stream. During a dual-channel sync that is the first of two links.
fn stream_token(cx: &ReplicationContext<'_>) -> String {
    let link = cx.replication.master.as_ref().and_then(|master| master.early.link.or(master.link));
    format!("{}-{}", cx.identity.run_id, link.map_or(0, |link| link.number))
}

/// Skips the pause between two attempts to connect.
pub fn reconnect_now(server: &mut Server) {
    if let Some(master) = &mut server.replication.master {
        master.retry_at = server.now.mono;
        connect_if_due(server);
    }
}

fn connect_ack_link_if_due(cx: &mut ReplicationContext<'_>) {
    let is_due = |master: &&mut Master| {
        master.is_up() && (master.proves_sync || master.ack_link.is_requested) && master.ack_link.is_due(cx.now.mono)
    };
    let Some(master) = cx.replication.master.as_deref_mut().filter(is_due) else { return };
    let link = LinkId { owner: LinkOwner::Master, number: cx.replication.links_made };
    cx.replication.links_made += 1;
    master.ack_link.link = Some(link);
    let is_tls = cx.config.tls_replication;
    cx.actions.push(Action::Connect { link, host: master.host.clone(), port: master.port, is_tls });
}

fn ack_link_of(replication: &mut Replication, link: LinkId) -> Option<&mut AckLink> {
    replication.master.as_mut().map(|master| &mut master.ack_link).filter(|acks| acks.link == Some(link))
}

pub(crate) fn connect_if_due(server: &mut Server) {
    // A master that the sentinels have replaced at its shutdown is ahead of its successor, and would begin a full sync.
    if server.shutdown_wait.is_some() && server.cluster.is_none() && server.has_in_sync_set() {
        return;
    }
    // The data from the previous run must first be loaded and, if a safety copy is due, saved.
    if server.persistence.loading.is_some() || awaits_disk(server) || safety_copy::is_pending(server) {
        return;
    }
    let now = server.now.mono;
    let number = server.replication.links_made;
    let Some(master) = &mut server.replication.master else { return };
    let Some(link) = master.begin_connecting(now, number) else { return };
    server.replication.links_made += 1;
    log::notice(&format!("Connecting to MASTER {}:{}", master.host, master.port));
    log::notice("MASTER <-> REPLICA sync started");
    let is_tls = server.config.tls_replication;
    server.actions.push(Action::Connect { link, host: master.host.clone(), port: master.port, is_tls });
}

/// The master, if `link` is the current link to it.
fn master_of(replication: &mut Replication, link: LinkId) -> Option<&mut Master> {
    replication.master.as_deref_mut().filter(|master| master.link == Some(link))
}

/// Handles a newly established link to the master.
pub fn link_opened(server: &mut Server, link: LinkId) {
    let (now, greeting) = (server.now.mono, greeting(&mut ReplicationContext::of(server)));
    if let Some(bytes) = ack_link_of(&mut server.replication, link).map(|acks| acks.handle_opened(&greeting)) {
        return server.actions.push(Action::Send { link, bytes });
    }
    let Some(master) = master_of(&mut server.replication, link) else { return };
    let step = master.handle_opened(now, &greeting);
    apply_step(server, link, step);
}

/// Handles a link to the master that was closed or could not be established.
pub fn link_closed(server: &mut Server, link: LinkId, end: LinkEnd) {
    let now = server.now.mono;
    server.sync_replication.iter_mut().for_each(|sync| sync.wake());
    if let Some(acks) = ack_link_of(&mut server.replication, link) {
        return acks.handle_closed(now);
    }
    if let Some(master) = &mut server.replication.master
        && master.early.link == Some(link)
    {
        log::warning("Lost the main replication connection before the snapshot was received");
        master.early.link = None;
        return give_up(server);
    }
    let Some(master) = master_of(&mut server.replication, link) else { return };
    master.has_eof |= end == LinkEnd::Eof;
    if !master.has_ended && has_commands(master) {
        // A master that died may have sent its last writes only to this replica.
        master.has_ended = true;
        return;
    }
    match (&master.phase, end) {
        (Phase::Connecting, LinkEnd::Refused) => log::warning("Error condition on socket for SYNC: Connection refused"),
        (Phase::Connecting, LinkEnd::Lost) => log::warning("Error condition on socket for SYNC: no connection"),
        (Phase::Connected, _) => log::notice("Connection with master lost."),
        _ => log::warning("I/O error trying to sync with MASTER: connection lost"),
    }
    if master.phase == Phase::Loading {
        // The snapshot was fully received. The stream is requested again once it is loaded.
        master.link = None;
        return;
    }
    master.link = None;
    close_links(&mut server.replication, &mut server.actions);
    let Some(master) = &mut server.replication.master else { return };
    master.handle_closed(now);
    full_sync::abandon(server);
    connect_if_due(server);
}

/// Closes the link to the master, if it is still open. The replica reconnects later.
pub(crate) fn give_up(server: &mut Server) {
    close_links(&mut server.replication, &mut server.actions);
    let Some(master) = &mut server.replication.master else { return };
    master.handle_closed(server.now.mono);
    full_sync::abandon(server);
    forget_client(&mut server.replication, &mut server.clients);
}

/// Maximum bytes of the stream to buffer while the snapshot arrives on another connection.
fn early_max(config: &Config) -> usize {
    let limits = [
        config.replica_full_sync_buffer_limit.max(0) as u64,
        config.client_output_buffer_limit.replica.hard_bytes,
        OutputBufferLimits::DEFAULT.replica.hard_bytes,
    ];
    limits.into_iter().find(|limit| *limit > 0).unwrap_or(0) as usize
}

/// Should this link to the master be read? Not while a snapshot is loading, or while too many commands await execution.
pub fn takes_from(server: &Server, link: LinkId) -> bool {
    let Some(master) = &server.replication.master else { return true };
    let loads_early = master.phase == Phase::Loading && master.early.way.is_some();
    if master.early.link == Some(link) || loads_early {
        return master.early.bytes() < early_max(&server.config);
    }
    takes_stream(server)
}

fn takes_stream(server: &Server) -> bool {
    let Some(master) = &server.replication.master else { return true };
    // A command or transaction longer than the limit must be received in full before anything can be executed.
    let is_behind = master.is_up() && master.early.bytes() >= WAITING_MAX;
    let has_room = !is_behind && (master.stream.len() < WAITING_MAX || !master.stream.has_more());
    master.phase != Phase::Loading && has_room && master.incoming.as_ref().is_none_or(Incoming::has_room)
}

/// Handles bytes received from the master.
pub fn link_received(server: &mut Server, link: LinkId, bytes: &[u8]) {
    let now = server.now.mono;
    if let Some(acks) = ack_link_of(&mut server.replication, link) {
        let Some(heartbeats) = acks.handle_received(bytes) else {
            acks.handle_closed(now);
            return server.actions.push(Action::CloseLink { link, flush: false });
        };
        return heartbeats.into_iter().for_each(|heartbeat| {
            sync_replication::replica::handle_heartbeat(&mut SyncContext::of(server), link, heartbeat)
        });
    }
    server.stats.total_net_repl_input_bytes += bytes.len() as u64;
    let is_up = master_of(&mut server.replication, link).is_some_and(|master| master.is_up());
    let greeting = if is_up { Greeting::default() } else { greeting(&mut ReplicationContext::of(server)) };
    let mut steps = Vec::new();
    if let Some(master) = &mut server.replication.master
        && master.early.link == Some(link)
    {
        master.handle_stream(now, bytes, &mut steps);
        steps.into_iter().for_each(|step| apply_step(server, link, step));
        return note_full(&mut server.replication, &server.config);
    }
    let Some(master) = master_of(&mut server.replication, link) else { return };
    master.handle_received(now, bytes, &greeting, &mut steps);
    for step in steps {
        if master_of(&mut server.replication, link).is_none() {
            return;
        }
        apply_step(server, link, step);
    }
    failover::note_answer(&mut server.replication, &mut server.pause, server.now.mono);
}

fn apply_step(server: &mut Server, link: LinkId, step: Step) {
    match step {
        Step::Send(bytes) => server.actions.push(Action::Send { link, bytes }),
        Step::SendForStream(bytes) => {
            if std::mem::take(&mut server.debug.pause_before_stream) {
                server.host.stop_process();
            }
            let first = server.replication.master.as_ref().and_then(|master| master.early.link.or(master.link));
            server.actions.extend(first.map(|link| Action::Send { link, bytes }));
        }
        Step::ConnectAgain => connect_again(&mut ReplicationContext::of(server)),
        Step::Continue(replid) => resume(&mut ReplicationContext::of(server), replid),
        Step::FullSync { replid, offset, size } => full_sync::begin(server, replid, offset, size),
        Step::Snapshot(bytes) => full_sync::take_in(server, Some(bytes)),
        Step::SnapshotEnd => {
            full_sync::take_in(server, None);
            let second = server.replication.master.as_mut().and_then(|master| master.end_second());
            server.actions.extend(second.map(|link| Action::CloseLink { link, flush: false }));
        }
        Step::GiveUp => give_up(server),
        Step::EmptyMaster { uptime_us, has_keys } => lost_data::handle_empty_master(server, uptime_us, has_keys),
        Step::Rejected => failover::abort(server, "Failover target rejected psync request"),
        Step::TakenOver => {
            failover::end(&mut server.replication, &mut server.pause, server.now.mono);
            give_up(server);
        }
    }
}

/// Opens the second connection of a full sync.
fn connect_again(cx: &mut ReplicationContext<'_>) {
    let number = cx.replication.links_made;
    let Some(master) = &mut cx.replication.master else { return };
    let link = master.begin_second(number);
    cx.replication.links_made += 1;
    let is_tls = cx.config.tls_replication;
    cx.actions.push(Action::Connect { link, host: master.host.clone(), port: master.port, is_tls });
}

/// Logs once that the stream buffer has filled up during a full sync, so the master must keep the rest.
fn note_full(replication: &mut Replication, config: &Config) {
    let max = early_max(config);
    if let Some(master) = &mut replication.master
        && master.early.bytes() >= max
        && !std::mem::replace(&mut master.early.is_full, true)
    {
        log::notice("Replication buffer limit reached, stopping buffering: the MASTER keeps the rest of the stream");
    }
}

/// Resumes the stream after a partial resync.
fn resume(cx: &mut ReplicationContext<'_>, replid: Option<String>) {
    cx.replication.began_empty = false;
    if let Some(replid) = replid
        && replid != cx.replication.replid
    {
        cx.replication.take_name(replid);
        log::notice(&format!("Master replication ID changed to {}", cx.replication.replid));
        master::disconnect_all(cx);
    }
    be_connected(cx);
}

fn be_connected(cx: &mut ReplicationContext<'_>) {
    let now = cx.now.mono;
    cx.replication.has_history = true;
    cx.replication.is_active = true;
    let Some(master) = &mut cx.replication.master else { return };
    master.phase = Phase::Connected;
    master.down_since = None;
    master.up_since = Some(now);
    (master.awaits_disk, master.unsupported_snapshots) = (false, 0);
    (master.is_trusted_with_data, master.refusal) = (true, master_link::Refusal::None);
    master.is_operators_choice = false;
    let addr = format!("{}:{}", master.host, master.port);
    if master.client.is_none() {
        let flags = ClientFlags::AUTHENTICATED
            .or(ClientFlags::DENY_BLOCKING)
            .or(ClientFlags::REPLY_OFF)
            .or(ClientFlags::MASTER);
        let db = DbIndex(master.db);
        let client = Client { flags, addr, db, created: now, last_interaction: now, ..Client::default() };
        master.client = Some(cx.clients.add(client).0.0);
    }
    if let Some(client) = master.client.and_then(|id| cx.clients.get_mut(ClientId(id))) {
        (client.laddr, client.fd) = master.socket.clone();
    }
    let is_member = sync_replication::is_member(cx.sync_replication, cx.debug);
    cx.cluster.iter_mut().for_each(|cluster| cluster.note_master_link_up(is_member));
    cx.replication.note_applied(cx.propagation.offset());
    acknowledge(cx);
    connect_ack_link_if_due(cx);
    log::notice("MASTER <-> REPLICA sync: Finished with success");
}

/// Prepares for the stream that follows the master's loaded snapshot.
pub(crate) fn begin_stream(cx: &mut ReplicationContext<'_>, report: &LoadReport) {
    let db = stream_db(cx.keyspace, report);
    // If the master is itself a replica, its stream continues without another SELECT.
    forget_client(cx.replication, cx.clients);
    if let Some(master) = &mut cx.replication.master {
        // The data came from this master, even if the link has closed since.
        (master.db, master.is_trusted_with_data) = (db, true);
    }
}

/// Reads the stream from the link that carried the snapshot, or requests it on a new link if that link has closed.
pub(crate) fn continue_after_loading(cx: &mut ReplicationContext<'_>) {
    let now = cx.now.mono;
    match &mut cx.replication.master {
        Some(master) if master.link.is_none() => {
            master.handle_closed(now);
            // The data are as recent as if the stream had started and been interrupted immediately.
            master.down_since = Some(now);
            cx.replication.is_active = true;
        }
        _ => be_connected(cx),
    }
}

/// Reports the applied offset to the master.
fn acknowledge(cx: &mut ReplicationContext<'_>) {
    let offset = cx.replication.offset();
    acknowledge_at(cx, offset, None);
}

/// Acknowledges each batch and each heartbeat of a master that replicates synchronously. Called at the end of each
/// turn.
pub fn acknowledge_sync(server: &mut Server) {
    if let Some(ack) = sync_replication::replica::poll_ack(&mut SyncContext::of(server)) {
        let offset = server.replication.offset();
        acknowledge_at(&mut ReplicationContext::of(server), offset, Some(ack));
    }
}

fn acknowledge_at(cx: &mut ReplicationContext<'_>, offset: ReplOffset, sync: Option<Ack>) {
    let Some(master) = cx.replication.master.as_mut().filter(|master| master.is_up()) else { return };
    let Some(link) = master.ack_link.route(cx.now.mono, master.link) else { return };
    debug_assert!(sync.is_none_or(|ack| ack.offset <= offset), "a replica acknowledges only what it has applied");
    master.acked_offset = offset;
    let client = master.client.and_then(|id| cx.clients.get_mut(ClientId(id)));
    let aof = &cx.persistence.aof;
    let fsynced = (aof.state == AofState::On).then(|| cx.replication.fsynced_offset(aof.synced_offset).to_string());
    let fields = [("ACK", Some(offset.to_string())), ("FACK", fsynced), ("SYNC", sync.map(|ack| ack.emit()))];
    let pairs = fields.iter().filter_map(|(name, value)| Some([name.as_bytes(), value.as_ref()?.as_bytes()]));
    let mut bytes = Vec::with_capacity(256);
    write_request(&mut bytes, &[b"REPLCONF".as_slice()].into_iter().chain(pairs.flatten()).collect::<Vec<_>>());
    if let Some(client) = client {
        client.net_output_bytes += bytes.len() as u64;
    }
    cx.actions.push(Action::Send { link, bytes });
}

/// Executes the received part of the stream for one time slice.
pub fn apply(server: &mut Server) {
    apply_stream(server);
    repair_if_needed(server);
    if let Some(master) = &server.replication.master
        && master.has_ended
        && !has_commands(master)
        && let Some(link) = master.link
    {
        link_closed(server, link, LinkEnd::Lost);
    }
}

fn apply_stream(server: &mut Server) {
    full_sync::load_if_written(server);
    end_if_killed(server);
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
    let Some((index, link)) =
        master.client.and_then(|client| server.clients.index_of(ClientId(client))).zip(master.link)
    else {
        return;
    };
    let mut stream = std::mem::take(&mut master.stream);
    if stream.parse().is_err() {
        log::warning("Protocol error in the replication stream from MASTER; reconnecting");
        return give_up(server);
    }
    let until = server.host.mono_us() + SLICE_US;
    // Positions in the stream's buffer, from which offsets are computed.
    let first = stream.position();
    let (begin, mut done, mut in_multi, mut count) = (server.replication.offset(), first, false, 0);
    let is_getack = |argv: &[&[u8]]| argv.get(1).is_some_and(|option| option.eq_ignore_ascii_case(b"getack"));
    let propagated = server.propagation.offset();
    server.replication.is_applying = true;
    server.keyspace.now = server.now.unix();
    server.keyspace.no_touch = false;
    let (mut has_refused_write, mut wants_ack_link) = (false, false);
    loop {
        if count % STEP_COMMANDS == 0 {
            prefetch(&ReplicationContext::of(server), index, &stream);
        }
        let Some((argv, end)) = stream.next_command() else { break };
        if disk_error.is_some() && may_write(&argv) {
            has_refused_write = true;
            break;
        }
        match argv.first() {
            None => {}
            Some(name) if name.eq_ignore_ascii_case(b"multi") => {
                in_multi = true;
                server.propagation.begin_unit();
            }
            Some(name) if name.eq_ignore_ascii_case(b"exec") => {
                in_multi = false;
                server.propagation.end_unit();
                deliver::after_command(server);
            }
            // The offset includes the GETACK itself, so a master waiting for the whole stream needs no second reply.
            Some(name) if name.eq_ignore_ascii_case(b"replconf") && is_getack(&argv) => {
                acknowledge_at(&mut ReplicationContext::of(server), begin + (end - first) as u64, None);
            }
            Some(name) if name.eq_ignore_ascii_case(b"ping") => wants_ack_link |= argv.get(1) == Some(&LINK_REQUEST),
            Some(name) if name.eq_ignore_ascii_case(b"replconf") => {}
            Some(name) => {
                if !in_multi {
                    server.propagation.begin_unit();
                }
                if let Err(error) = execute(server, index, &argv)
                    && let Err(why) =
                        propagation_error::report(server, Origin::Master, &String::from_utf8_lossy(name), &error)
                {
                    // This slice is neither acknowledged nor written to the AOF.
                    log::warning(&why);
                    return server.exit(1);
                }
                if !in_multi {
                    server.propagation.end_unit();
                    if !server.keyspace.events.is_quiet() || !server.keyspace.garbage.is_empty() {
                        deliver::after_command(server);
                    }
                }
            }
        }
        done = end;
        count += 1;
        if !in_multi && count % STEP_COMMANDS == 0 && server.host.mono_us() >= until {
            break;
        }
    }
    let db = server.clients.at(index).map_or(0, |client| {
        client.last_interaction = now;
        client.net_input_bytes += (done - first) as u64;
        client.commands_processed += count as u64;
        client.db.0
    });
    // Replicas of this server receive the bytes unchanged.
    stream.forget(done, |bytes| {
        server.replication.has_diverged |= server.propagation.since(propagated) != Some(bytes);
        server.replication.log.append(bytes);
    });
    server.replication.is_applying = false;
    if let Some(master) = server.replication.master.as_mut().filter(|master| master.link == Some(link)) {
        master.stream = stream;
        master.db = db;
        master.ack_link.is_requested |= wants_ack_link;
    }
    if wants_ack_link {
        connect_ack_link_if_due(&mut ReplicationContext::of(server));
    }
    server.replication.note_applied(server.propagation.offset());
    master::wake_replicas(server);
    if let Some(error) = disk_error.filter(|_| has_refused_write) {
        return suspend_for_disk(server, &error);
    }
    // The master limits how much unacknowledged data it sends.
    let end = server.replication.offset();
    if server.replication.master.as_ref().is_some_and(|master| end >= master.acked_offset + ACK_BYTES) {
        acknowledge(&mut ReplicationContext::of(server));
    }
}

/// Prefetches the keys of the stream's next step, so that their cache misses overlap.
fn prefetch(cx: &ReplicationContext<'_>, index: ClientIndex, stream: &Stream) {
    let Some(db) = cx.clients.get_at(index).map(|client| client.db) else { return };
    let (keyspace, count) = (&*cx.keyspace, STEP_COMMANDS.min(cx.config.prefetch_batch_max_size as usize));
    let hashes: SmallVec<[_; STEP_COMMANDS]> =
        stream.next_keys(count).map(|key| keyspace.prefetch_bucket(db, key)).collect();
    hashes.into_iter().for_each(|hash| keyspace.prefetch_entry(db, hash));
}

/// The persistence failure that forbids applying the master's writes, if there is one.
fn disk_error(server: &Server) -> Option<CommandError> {
    let counts = server.persistence.is_failing() && !server.config.replica_ignore_disk_write_errors;
    if counts { gates::disk_refusal(server) } else { None }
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
    give_up(server);
    if let Some(master) = &mut server.replication.master {
        master.awaits_disk = true;
    }
}

/// Is replication still suspended by a persistence failure?
pub(crate) fn awaits_disk(server: &Server) -> bool {
    server.replication.master.as_ref().is_some_and(|master| master.awaits_disk) && disk_error(server).is_some()
}

/// Is there more of the stream to execute?
pub fn has_more(server: &Server) -> bool {
    server.replication.master.as_deref().is_some_and(has_commands) && !is_paused(server)
}

/// Does CLIENT PAUSE hold the stream back? Not once the link has closed: the master may be dead, and this replica may
/// hold the only copy of its last writes.
fn is_paused(server: &Server) -> bool {
    server.pause.is_by_client() && server.replication.master.as_ref().is_some_and(|master| !master.has_ended)
}

fn has_commands(master: &Master) -> bool {
    master.is_up() && (master.stream.has_more() || master.early.bytes() > 0)
}

/// Executes one command of the master.
fn execute(server: &mut Server, index: ClientIndex, argv: &[&[u8]]) -> Result<(), CommandError> {
    let id = crate::dispatch::find_command(server, argv)?;
    let Some(client) = server.clients.at(index) else { return Ok(()) };
    client.last_command = Some(id);
    let (db, dirty) = (client.db, server.keyspace.dirty);
    let begun_us = slot_stats::is_on(server).then(|| server.host.mono_us());
    // The master decides when a key expires, and propagates the deletion.
    server.keyspace.policy.on_due = OnDue::Ignore;
    let result = import::replay(server, index, id, argv);
    server.follow_role();
    server.stats.total_commands_processed += 1;
    server.commands.entry_mut(id).stats.calls += 1;
    if server.propagation.enabled {
        deliver::propagate(server, db, argv, server.keyspace.dirty != dirty && result.is_ok());
    }
    if let Some(begun_us) = begun_us {
        slot_stats::note_command(server.cluster.as_deref(), &mut server.metrics, &server.commands, id, argv);
        let cpu_us = (server.host.mono_us() - begun_us).max(1);
        let bytes_in = slot_stats::request_bytes(argv) as u64;
        server.metrics.slot_stats.charge(Usage { cpu_us, bytes_in, bytes_out: 0 });
    }
    result
}

/// Deletes expired keys that clients wrote to this replica, one batch per call.
fn expire_own_keys(server: &mut Server) {
    let now = server.now.unix();
    server.keyspace.now = now;
    // Each batch starts after the last key of the previous batch.
    let all = server.replication.own_expiring.len();
    let after = server.replication.own_expired_to.take();
    let found = match &after {
        Some(last) => server.replication.own_expiring.range((Bound::Excluded(last), Bound::Unbounded)),
        None => server.replication.own_expiring.range::<(u16, Vec<u8>), _>(..),
    };
    let looked_at: Vec<(u16, Vec<u8>)> = found.take(OWN_KEYS_MAX).cloned().collect();
    for (db, key) in &looked_at {
        let expire_at = server.keyspace.inspect(DbIndex(*db), key).and_then(|entry| entry.expire_at());
        if expire_at.is_none_or(|at| at < now.0) {
            if expire_at.is_some() {
                server.keyspace.db(DbIndex(*db)).expire(key);
            }
            server.replication.own_expiring.remove(&(*db, key.clone()));
        }
    }
    if looked_at.len() == OWN_KEYS_MAX && all > OWN_KEYS_MAX {
        server.replication.own_expired_to = looked_at.into_iter().next_back();
    }
    deliver::after_command(server);
}

/// Closes the link if CLIENT KILL has killed the master's client.
fn end_if_killed(server: &mut Server) {
    let Some(master) = &server.replication.master else { return };
    let client = master.client.and_then(|client| server.clients.get(ClientId(client)));
    if master.link.is_none() || !client.is_some_and(|client| client.flags.has(ClientFlags::CLOSING)) {
        return;
    }
    log::notice("Connection with master lost.");
    if master.phase != Phase::Loading {
        return give_up(server);
    }
    // The snapshot was fully received. The stream is requested again once it is loaded.
    let link = server.replication.master.as_mut().and_then(|master| master.link.take());
    server.actions.extend(link.map(|link| Action::CloseLink { link, flush: false }));
    forget_client(&mut server.replication, &mut server.clients);
}

/// Periodic work: connections, acknowledgements and timeouts.
pub fn cron(server: &mut Server) {
    let now = server.now.mono;
    let timeout = server.config.repl_timeout.max(1) as u64 * SECOND_US;
    if !server.replication.own_expiring.is_empty() {
        expire_own_keys(server);
    }
    if awaits_disk(server) {
        // No writes arrive, so no save point would become due.
        snapshot::retry_failed(server);
    }
    let takes = takes_stream(server);
    let Some(master) = &mut server.replication.master else { return };
    if !takes {
        // This server is not reading the link, so the silence does not count against the master.
        master.last_io = now;
    }
    if master.is_silent(now, timeout) {
        log::warning(match master.phase {
            Phase::Connected => "MASTER timeout: no data nor PING received...",
            Phase::SnapshotByLength { .. } | Phase::SnapshotByMark { .. } => {
                "Timeout receiving bulk data from MASTER... If the problem persists try to set the 'repl-timeout' parameter in \
                 redis.conf to a larger value."
            }
            _ => "Timeout connecting to the MASTER...",
        });
        give_up(server);
    }
    let offset = server.replication.offset();
    let Some(master) = &mut server.replication.master else { return };
    // A master that pauses writes for a FAILOVER sends nothing more, and a Redis master requests no acknowledgement.
    let stands_still =
        std::mem::replace(&mut master.looked_at_offset, offset) == offset && offset != master.acked_offset;
    if now.since(master.last_ack) >= SECOND_US || stands_still && master.phase == Phase::Connected {
        master.last_ack = now;
        match (&master.phase, master.link) {
            (Phase::Connected, _) => acknowledge(&mut ReplicationContext::of(server)),
            // A keepalive while the snapshot is loading.
            (_, Some(link)) if server.persistence.loading.is_some() => {
                let link = master.early.link.unwrap_or(link);
                server.actions.push(Action::Send { link, bytes: b"\n".to_vec() })
            }
            _ => {}
        }
    }
    lost_data::cron(&mut server.replication, server.now.mono);
    connect_ack_link_if_due(&mut ReplicationContext::of(server));
    connect_if_due(server);
}
