//! The master's side of synchronous replication: acquires the shard's in-sync record, maintains the in-sync set,
//! commits writes, and decides which requests may run.

use crate::base::log;
use crate::base::time::MonoTime;
use crate::cluster::Cluster;
use crate::config::Config;
use crate::replication::Replication;
use crate::replication::replicas::Replica;
use crate::replication::sync_replication::proposer::{Candidacy, Elector};
use crate::replication::sync_replication::record::{Member, Record, Register, Transfer};
use crate::replication::sync_replication::wire::{self, Ack, Heartbeat, Introduction};
use crate::replication::sync_replication::{HEARTBEAT_US, Rule};
use crate::resp::CommandError;
use crate::server::client::messages::note_output;
use crate::server::client::wake;
use crate::server::slot_transfer;
use crate::server::sync_replication::SyncReplication;
use crate::server::{ClientId, Clients, Propagation, Server};
use crate::service::sync_replication::SyncContext;

use super::{open_slots, proof, recovery, status, transfer, voting};
use crate::dispatch::unsynced;
use crate::service::event::Event;
use crate::service::slot_migration::export;
use crate::service::{aof, history};

/// Requests wait this much longer than `sync-replication-timeout` before they are refused.
const GRACE_US: u64 = 2_000_000;
/// A master without an in-sync record waits this long for the voters, which may know of a record, before it starts
/// serving with asynchronous replication.
const DISCOVERY_US: u64 = 3_000_000;
/// The interval at which replicas without an acknowledgement link are asked for one.
const LINK_REQUEST_US: u64 = 1_000_000;
/// A link with more unsent bytes gets no heartbeat. A batch of access hints is smaller.
const UNSENT_BYTES_MAX: usize = 1 << 20;

pub(super) fn step(server: &mut Server, now: MonoTime) {
    if !server.persistence.has_started {
        return update_admission(server, now);
    }
    let electors = voting::electors(server, now);
    let before = server.sync_replication.as_ref().and_then(|sync| sync.proposer.committed().cloned());
    advance_proposer(&mut SyncContext::of(server), now, &electors);
    follow_record(server, now, before.as_ref());
    if server.sync_replication.as_ref().is_some_and(|sync| sync.is_leading) {
        let transfers = may_propagate(server).then(|| transfer::review(server));
        propose_changes(&mut SyncContext::of(server), now, &electors, transfers);
        open_slots::step(server, now);
        // Acknowledgement links are not requested in a cluster, where a replica opens its link by itself. A replica
        // that has stopped together with this master would miss the request in the stream, and would need a full sync
        // after the restart.
        let propagation = (may_propagate(server) && server.cluster.is_none()).then_some(&mut server.propagation);
        let sync = server.sync_replication.as_deref_mut();
        for link in write_heartbeats(sync, &mut server.replication, &mut server.clients, propagation, now) {
            note_output(server, link);
        }
    }
    update_admission(server, now);
    status::update_master(server, now, &electors);
}

fn advance_proposer(cx: &mut SyncContext<'_>, now: MonoTime, electors: &[Elector]) {
    let is_member = super::is_member(cx.sync_replication.as_deref(), cx.debug);
    let is_endorsed = voting::is_endorsed(cx.sync_replication.as_deref(), cx.cluster.as_deref(), now)
        && proof::may_acknowledge(cx.sync_replication.as_deref(), &cx.persistence.aof, cx.config);
    let has_nothing_to_lose = !is_member && is_endorsed && (transfer::is_empty_shard(cx) || is_abandoned(cx, now));
    let address = own_address(cx);
    let is_enabled = cx.config.sync_replication;
    let sponsor = recovery::poll_sponsor(cx, now);
    let Some(SyncReplication { proposer, stored, wants_takeover, .. }) = cx.sync_replication.as_deref_mut() else {
        return;
    };
    let has_surveyed = stored.own().active().is_some_and(|record| proposer.has_surveyed(record));
    if std::mem::take(wants_takeover) || has_nothing_to_lose && has_surveyed && !proposer.is_forced() {
        proposer.force(now);
    }
    let myself = &Member { copy: stored.copy, address };
    let facts = Candidacy { now, myself, is_member, sponsor, is_enabled, is_endorsed, electors };
    if let Some(register) = proposer.advance(stored.store, stored.own(), &facts) {
        voting::merge_own(cx.sync_replication.as_deref_mut(), &register);
    }
}

/// Whether the operator has disabled synchronous replication while no member is available to take over and retire the
/// in-sync set.
fn is_abandoned(cx: &SyncContext<'_>, now: MonoTime) -> bool {
    let is_quiet = |sync: &SyncReplication| {
        now.since(sync.began_at.max(sync.timers.member_seen_at)) >= request_timeout_us(cx.config)
    };
    !cx.config.sync_replication && cx.sync_replication.as_deref().is_some_and(is_quiet)
}

/// Whether writes may be propagated now. The writes of a parked script must wait until the script has finished.
fn may_propagate(server: &Server) -> bool {
    server.scripting.parked.is_none()
}

/// Acts on a change of the committed record.
fn follow_record(server: &mut Server, now: MonoTime, before: Option<&Record>) {
    let may_propagate = may_propagate(server);
    let Some(sync) = server.sync_replication.as_deref_mut() else { return };
    let Some(record) = sync.proposer.committed().cloned() else {
        sync.is_leading = false;
        return;
    };
    if !sync.is_leading && may_propagate {
        begin_term(server, now, &record);
    }
    list_members(&mut SyncContext::of(server), now);
    if let Some(before) = before {
        transfer::announce_ended_offers(&mut SyncContext::of(server), before, &record);
    }
    let Some(before) = before.filter(|before| before.members != record.members) else { return };
    let Some(sync) = server.sync_replication.as_deref_mut() else { return };
    let missing = |one: &Record, other: &Record| {
        one.members.iter().filter(|member| !other.has_member(member.copy)).count() as u64
    };
    let dropped = missing(before, &record);
    sync.stats.replicas_added += missing(&record, before);
    sync.stats.replicas_dropped += dropped;
    // The members are the same, and only an address has changed.
    if dropped == 0 && before.members.len() == record.members.len() {
        return;
    }
    let text = format!("The in-sync set is now {} (it was {})", record.shown_members(), before.shown_members());
    if dropped > 0 {
        log::warning(&text)
    } else {
        log::notice(&text)
    }
    if dropped > 0 && record.members.len() <= server.config.min_sync_replicas as usize {
        unsynced::drop_uncommitted(server, "fewer replicas than min-sync-replicas have its writes");
    }
}

/// Starts this node's term as the leading master. It may have writes that were never acknowledged to a client and that
/// other members lack. All keys therefore count as uncommitted until the members have acknowledged a PING that follows
/// those writes.
fn begin_term(server: &mut Server, now: MonoTime, record: &Record) {
    log::notice(&format!(
        "Synchronous replication: this master holds term {}; the in-sync set is {}",
        record.version.term.number,
        record.shown_members()
    ));
    debug_assert!(!server.is_replica(), "only a master takes the record");
    if record.members.len() > 1 {
        history::activate(server);
    }
    let Some(sync) = server.sync_replication.as_deref_mut() else { return };
    sync.members.begin_term();
    sync.is_leading = true;
    sync.is_successor = false;
    sync.began_at = now;
    sync.failed_source = None;
    server.replication.has_failed_command = false;
    sync.timers.heartbeat_at = now;
    sync.timers.link_request_at = now.plus_us(HEARTBEAT_US);
    update_admission(server, now);
    if server.keeps(Rule::CommitLogFirst) {
        server.propagation.tell_replicas(&[b"PING", wire::LINK_REQUEST]);
        server.keyspace.unsynced.note_all();
    }
    // Mark the migrating slots as in doubt, because a former master may have migrated keys without committing their
    // deletion.
    if let Some(cluster) = &mut server.cluster {
        cluster.doubt_migrating_slots();
    }
    export::find_leftovers(&mut server.slot_moves, &server.keyspace, server.cluster.as_deref());
}

/// Makes commits wait for the members of every in-sync record that a quorum of voters may have stored.
fn list_members(cx: &mut SyncContext<'_>, now: MonoTime) {
    let stores_first = cx.debug.keeps(Rule::StoreBeforeDrop);
    let Some(SyncReplication { proposer, members, follower, stored, .. }) = cx.sync_replication.as_deref_mut() else {
        return;
    };
    let committed = proposer.committed().filter(|_| stores_first || proposer.proposed().is_none());
    let records = committed.into_iter().chain(proposer.proposed());
    let listed: Vec<&Member> =
        records.flat_map(|record| &record.members).filter(|member| member.copy != stored.copy).collect();
    // For a former master, the timeout counts from its last heartbeat.
    members.list(now, &listed, |copy| follower.heard_from(copy).unwrap_or(now));
}

/// Proposes the in-sync record that this master wants. If `transfers` is None, the committed record's slot transfers
/// are kept.
fn propose_changes(cx: &mut SyncContext<'_>, now: MonoTime, electors: &[Elector], transfers: Option<Vec<Transfer>>) {
    let timeout_us = timeout_us(cx.config);
    let address = own_address(cx);
    let is_enabled = cx.config.sync_replication;
    let waits_first = cx.debug.keeps(Rule::WaitBeforeAdd);
    let Some(SyncReplication { proposer, members, stored, .. }) = cx.sync_replication.as_deref_mut() else {
        return;
    };
    let Some(mut wanted) = proposer.committed().cloned() else { return };
    wanted.members = members.review(now, timeout_us, &address);
    if !waits_first {
        wanted.members.extend(members.outsiders());
    }
    wanted.members.push(Member { copy: stored.copy, address });
    wanted.members.sort_unstable();
    wanted.transfers = transfers.unwrap_or(wanted.transfers);
    proposer.follow_electors(&mut wanted, electors);
    if !is_enabled && wanted.transfers.is_empty() {
        wanted.members.clear();
    }
    if let Some(register) = proposer.propose(now, wanted) {
        voting::merge_own(cx.sync_replication.as_deref_mut(), &register);
        list_members(cx, now);
    }
}

fn timeout_us(config: &Config) -> u64 {
    config.sync_replication_timeout as u64 * 1000
}

/// How long requests wait before they are refused.
pub(crate) fn request_timeout_us(config: &Config) -> u64 {
    timeout_us(config) + GRACE_US
}

/// The address under which the record lists this node: the one that its cluster or its sentinels know it by.
fn own_address(cx: &SyncContext<'_>) -> String {
    let listed = cx
        .sync_replication
        .as_ref()
        .and_then(|sync| Some(&sync.record()?.members.iter().find(|member| member.copy == sync.stored.copy)?.address));
    let config = cx.config;
    let at = |host: &str| shown_address(host, if config.port == 0 { config.tls_port } else { config.port });
    let known: Vec<String> = match &cx.cluster {
        Some(cluster) => vec![at(&cluster.nodes().myself().address.ip)],
        None if !config.replica_announce_ip.is_empty() => vec![at(&config.replica_announce_ip.display())],
        None => {
            let voters = cx.sync_replication.iter().flat_map(|sync| &sync.voter_clients);
            let hosts = voters.filter_map(|id| cx.clients.get(*id)?.laddr.rsplit_once(':'));
            hosts.map(|(host, _)| at(host.trim_matches(['[', ']']))).collect()
        }
    };
    // Sentinels may reach this server at several addresses, so the address that is already listed is preferred.
    let current = known.iter().find(|address| Some(*address) == listed).or(known.first());
    current.filter(|address| !address.starts_with(':')).or(listed).cloned().unwrap_or_else(|| at(""))
}

fn shown_address(host: &str, port: u16) -> String {
    format!("{}:{port}", if wire::is_word(host) { host } else { "" })
}

/// Writes the heartbeats that are due, and returns the links that got one. Missing links are requested through
/// `propagation`, if it is given.
fn write_heartbeats(
    sync: Option<&mut SyncReplication>,
    replication: &mut Replication,
    clients: &mut Clients,
    propagation: Option<&mut Propagation>,
    now: MonoTime,
) -> Vec<ClientId> {
    let Some(sync) = sync else { return Vec::new() };
    let is_due = now >= sync.timers.heartbeat_at;
    if is_due {
        sync.timers.heartbeat_at = now.plus_us(HEARTBEAT_US);
    }
    sync.timers.step_at = sync.timers.step_at.min(sync.timers.heartbeat_at);
    let Some(record) = sync.proposer.committed() else { return Vec::new() };
    let mut written = Vec::new();
    let mut lacks_link = false;
    for (_, replica) in
        replication.replicas.iter_mut().filter(|(_, replica)| replica.introduction.is_some() && replica.is_online())
    {
        let Some(link) = replica.ack_link.and_then(|link| clients.get_mut(ClientId(link))) else {
            lacks_link = true;
            continue;
        };
        let is_news = replica.told_record != Some(record.version);
        if (is_due || is_news) && link.out.len() < UNSENT_BYTES_MAX {
            replica.told_record = Some(record.version);
            let register = Register { promised: record.version.term, record: is_news.then(|| record.clone()) };
            Heartbeat { stamp: now.0, copy: sync.stored.copy, shard: sync.stored.shard.clone(), register }
                .emit(link.out.tail());
            written.push(link.id);
        }
    }
    let request_at = sync.timers.link_request_at.max(sync.timers.shutdown_failover_until);
    if lacks_link
        && now >= request_at
        && let Some(propagation) = propagation
    {
        sync.timers.link_request_at = now.plus_us(LINK_REQUEST_US);
        propagation.tell_replicas(&[b"PING", wire::LINK_REQUEST]);
    }
    written
}

/// Whether the committed in-sync record lists a running replica that may be promoted.
pub(crate) fn has_successor(sync: Option<&SyncReplication>, replication: &Replication, now: MonoTime) -> bool {
    eligible_replicas(replication).any(|replica| is_successor(sync, replica, now))
}

/// Whether the committed in-sync record lists this replica, and the replica is running.
pub(crate) fn is_successor(sync: Option<&SyncReplication>, replica: &Replica, now: MonoTime) -> bool {
    let Some((sync, copy)) = sync.filter(|sync| sync.is_leading).zip(replica.acknowledged_copy) else { return false };
    sync.proposer.committed().is_some_and(|record| record.has_member(copy)) && sync.members.is_present(now, copy)
}

/// Is there no successor yet, but a replica that can become one?
pub(crate) fn expects_successor(server: &Server) -> bool {
    let is_leading = server.sync_replication.as_ref().is_some_and(|sync| sync.is_leading);
    is_leading
        && eligible_replicas(&server.replication).next().is_some()
        && !has_successor(server.sync_replication.as_deref(), &server.replication, server.now.mono)
}

fn eligible_replicas(replication: &Replication) -> impl Iterator<Item = &Replica> {
    // An empty `shard` means that the replica connected before it knew of the in-sync set, so its handshake could not
    // report whether it may be promoted. Such a replica counts as eligible.
    let is_eligible = |introduction: &Introduction| introduction.is_eligible || introduction.shard.is_empty();
    let replicas = replication.replicas.attached().map(|(_, replica)| replica);
    replicas.filter(move |replica| replica.introduction.as_ref().is_some_and(is_eligible))
}

/// Called when a replica has come online or opened its acknowledgement link.
pub(crate) fn note_replica(sync: Option<&mut SyncReplication>) {
    if let Some(sync) = sync.filter(|sync| sync.is_leading) {
        sync.timers.link_request_at = MonoTime(0);
        sync.wake();
    }
}

/// Handles an acknowledgement received on a replica's acknowledgement link.
pub fn handle_ack(cx: &mut SyncContext<'_>, link: ClientId, text: &[u8]) {
    let Some((client, mut ack)) = cx.replication.replicas.of_ack_link(link.0).zip(Ack::parse(text)) else { return };
    let Some((replica, mut sync)) = cx.replication.replicas.get(client).zip(cx.sync_replication.take()) else {
        return;
    };
    let is_superseded = sync.proposer.term().is_some_and(|term| ack.promised > term);
    if sync.is_leading && !is_superseded {
        ack.offset = ack.offset.min(replica.cursor);
        let address = || shown_address(cx.clients.replica_ip(cx.replication, ClientId(client)), replica.port);
        let now = MonoTime(cx.host.mono_us());
        if sync.members.handle_ack(now, &ack, cx.replication.offset(), address) {
            sync.wake();
        }
    }
    *cx.sync_replication = Some(sync);
    if let Some(replica) = cx.replication.replicas.get_mut(client) {
        replica.acknowledged_copy = Some(ack.copy);
    }
    if is_superseded {
        voting::merge_own(cx.sync_replication.as_deref_mut(), &Register { promised: ack.promised, record: None });
    }
}

/// Commits the writes that every member has acknowledged, and renews the lease. Called in each turn.
#[must_use]
pub(crate) fn commit(server: &mut Server) -> Option<Event> {
    server.sync_replication.as_ref()?.committed_epoch?;
    let now = MonoTime(server.host.mono_us());
    let may_commit =
        proof::may_acknowledge(server.sync_replication.as_deref(), &server.persistence.aof, &server.config);
    let sync = server.sync_replication.as_deref_mut().filter(|sync| sync.admission.is_open)?;
    let before = (sync.committed_epoch, sync.admission.lease_until);
    while may_commit && let Some((epoch, at)) = sync.members.poll_commit() {
        debug_assert!(sync.committed_epoch < Some(epoch), "epochs commit in order");
        sync.committed_epoch = Some(epoch);
        sync.may_be_restored = false;
        sync.stats.note_commit(now.since(at));
    }
    let lease_until = lease_until(server, now);
    let sync = server.sync_replication.as_deref_mut()?;
    sync.admission.lease_until = lease_until;
    if before == (sync.committed_epoch, lease_until) {
        return None;
    }
    if sync.blocked_since.is_some() || !sync.transfers.finishing.is_empty() {
        sync.wake();
    }
    if std::mem::take(&mut sync.admission.has_postponed) {
        wake::resume_paused(server);
    }
    Some(Event::Replicated)
}

/// The time until which requests may run. Just after its promotion, a master that lacks `min-sync-replicas` returns a
/// time in the past, so that requests wait while its replicas connect.
fn lease_until(server: &Server, now: MonoTime) -> MonoTime {
    match server.sync_replication.as_deref() {
        Some(sync)
            if sync.is_leading && lacks_replicas(server) && now.since(sync.began_at) < timeout_us(&server.config) =>
        {
            MonoTime(0)
        }
        Some(sync) if sync.is_leading && server.keeps(Rule::Lease) => sync.members.lease_until(),
        _ => MonoTime(u64::MAX),
    }
}

fn lacks_replicas(server: &Server) -> bool {
    let committed = server.sync_replication.as_ref().and_then(|sync| sync.proposer.committed());
    let replicas = committed.map_or(0, |record| record.members.len().saturating_sub(1));
    server.config.sync_replication && replicas < server.config.min_sync_replicas as usize
}

/// Derives from the in-sync record whether replies are held and which requests may run.
pub(super) fn update_admission(server: &mut Server, now: MonoTime) {
    let is_master = !server.is_replica() && server.sentinel.is_none();
    let holds = is_master && server.has_in_sync_set();
    let is_isolated = |cluster: &Cluster| cluster.nodes().myself().is_voter() && !cluster.is_ok();
    let cannot_ask = !server.persistence.has_started || server.cluster.as_deref().is_some_and(is_isolated);
    let lacks_replicas = lacks_replicas(server);
    let frozen = slot_transfer::frozen_slots(server);
    let epoch = server.propagation.epoch();
    let timeout_us = timeout_us(&server.config);
    let waits_out_leases = server.keeps(Rule::WaitOutLease);
    let is_unsupported =
        is_master && !holds && voting::electors(server, now).iter().any(|elector| elector.is_unsupported);
    let is_enabled = server.config.sync_replication;
    let Some(sync) = server.sync_replication.as_deref_mut() else { return };
    if cannot_ask && sync.is_starting {
        sync.began_at = now;
    }
    // A promised term without a record means that a replica has reported an in-sync set, or that this master is
    // creating one.
    let Register { promised, record } = sync.stored.own();
    let is_set_named = server.cluster.is_none() && promised.number > 0 && record.is_none();
    let may_discover = is_set_named || now.since(sync.began_at) < DISCOVERY_US;
    sync.is_starting &= is_enabled && !holds && !is_unsupported && may_discover;
    let free_at = if waits_out_leases { sync.follower.free_at() } else { MonoTime(0) };
    if holds && now < free_at {
        sync.timers.step_at = sync.timers.step_at.min(free_at);
    }
    let is_open = match holds {
        true => sync.is_leading && now >= free_at,
        false => !sync.is_starting,
    };
    let held_before = sync.committed_epoch.is_some();
    sync.committed_epoch = holds.then(|| sync.committed_epoch.unwrap_or(epoch.previous()));
    if held_before && !holds {
        sync.members = Default::default();
    }
    let is_settled = is_open && (!holds || now.since(sync.began_at) >= timeout_us);
    let admission = &mut sync.admission;
    admission.is_limited = holds || is_master && is_enabled;
    admission.is_open = is_open;
    admission.lacks_replicas = admission.is_limited && lacks_replicas && is_settled;
    admission.frozen = frozen;
    let lease_until = lease_until(server, now);
    let Some(sync) = server.sync_replication.as_deref_mut() else { return };
    sync.admission.lease_until = lease_until;
    let is_blocked = sync.admission.is_limited && (!is_open || now >= lease_until);
    sync.blocked_since = is_blocked.then(|| sync.blocked_since.unwrap_or(now));
    if !is_master {
        sync.admission.refusal = None;
    }
    if std::mem::take(&mut sync.admission.has_postponed) {
        wake::resume_paused(server);
    }
    if held_before != holds {
        aof::follow(server);
    }
    server.update_write_restrictions();
}

/// Leaves the in-sync set if a member requests a partial resync from an offset beyond the data that this master loaded
/// after a crash. A member is also ahead after an ordinary power loss, so this applies only if the member can take
/// over. `next_offset` is one-based, as in PSYNC.
pub fn yield_if_behind(server: &mut Server, client: ClientId, replid: &[u8], next_offset: i64) {
    let Server { sync_replication: Some(sync), replication, .. } = server else { return };
    let introduction = replication.replicas.get(client.0).and_then(|replica| replica.introduction.as_ref());
    let register = sync.stored.own();
    let is_member = introduction
        .filter(|replica| replica.is_eligible)
        .zip(register.active())
        .is_some_and(|(replica, record)| record.has_member(replica.copy) && replica.promised <= register.promised);
    let is_ahead = replid == replication.replid2.as_bytes() && next_offset > replication.second_repl_offset;
    if sync.may_be_restored && is_member && is_ahead && replication.master.is_none() {
        log::warning("An in-sync replica has more data than this master has loaded; this node leaves the in-sync set");
        super::replica::leave_set(&mut SyncContext::of(server));
        super::update_write_restrictions(server);
    }
}

/// Handles `REPLCONF sync-shard`, with which a replica names the shard whose in-sync set it knows. If this master knows
/// of no such set, it has lost its state file, and serves no requests until the voters reply.
///
/// # Errors
/// If this server belongs to another shard.
pub fn check_shard(server: &mut Server, client: ClientId, shard: &[u8]) -> Result<(), CommandError> {
    if server.sync_replication.as_ref().is_some_and(|sync| sync.stored.shard.as_bytes() == shard) {
        return Ok(());
    }
    let introduction = server.replication.replicas.get(client.0).and_then(|replica| replica.introduction.as_ref());
    let promised = introduction.map(|introduction| introduction.promised).filter(|_| !server.is_replica());
    let Some(sync) = server.sync_replication.as_deref_mut().filter(|_| server.cluster.is_none()) else {
        return Err(other_shard());
    };
    if let Some(promised) = promised.filter(|_| server.config.sync_replication && sync.stored.own().record.is_none()) {
        sync.is_starting = true;
        voting::merge_own(server.sync_replication.as_deref_mut(), &Register { promised, record: None });
        update_admission(server, server.now.mono);
    }
    Err(other_shard())
}

fn other_shard() -> CommandError {
    CommandError::coded("WRONGNODE This server belongs to another shard")
}

/// Checks whether this master may serve a replica's sync request.
///
/// # Errors
/// If this node may lack acknowledged writes, so that the sync could destroy the last copy of them.
pub fn check_sync(cx: &mut SyncContext<'_>, client: ClientId) -> Result<(), CommandError> {
    let introduction = cx.replication.replicas.get(client.0).and_then(|replica| replica.introduction.clone());
    let member = introduction.filter(|introduction| !introduction.shard.is_empty());
    let Some(sync) = cx.sync_replication.as_deref_mut().filter(|sync| sync.admission.is_limited) else {
        return Ok(());
    };
    let mut is_superseded = false;
    if let Some(member) = member.as_ref().filter(|member| member.shard == sync.stored.shard) {
        sync.follower.release(member.copy, member.promised);
        if member.is_eligible && sync.record().is_some_and(|record| record.has_member(member.copy)) {
            sync.timers.member_seen_at = cx.now.mono;
        }
        is_superseded = sync.proposer.term().is_some_and(|term| member.promised > term);
        sync.wake();
        voting::merge_own(cx.sync_replication.as_deref_mut(), &Register { promised: member.promised, record: None });
    }
    let Some(sync) = cx.sync_replication.as_deref() else { return Ok(()) };
    let may_sync = match sync.record() {
        Some(_) => sync.is_leading && !is_superseded,
        // Refuse a replica that knows of an in-sync record which this node has not found yet, unless that record has
        // been retired.
        None => sync.admission.is_open && (member.is_none() || sync.stored.own().record.is_some()),
    };
    let is_sponsored = sync
        .sponsor
        .is_some_and(|(sponsor, heard_at)| heard_at >= cx.now.mono && Some(sponsor.promised) == sync.proposer.term());
    if may_sync {
        Ok(())
    } else if is_sponsored || sync.admission.refusal.is_none() && !sync.admission.is_open {
        Err(CommandError::coded("TRYAGAIN This master is taking over the in-sync set"))
    } else {
        Err(CommandError::coded(
            "MASTERDOWN This master is not known to have all acknowledged writes (sync-replication)",
        ))
    }
}
