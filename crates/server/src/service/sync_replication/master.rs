//! The master's side of synchronous replication: acquires the shard's in-sync record, maintains the in-sync set,
//! commits writes, and decides which requests may run.
//!
//! | state | requests | ends when |
//! |---|---|---|
//! | starting (`is_starting`) | wait | a record is found or created, or the search for one ends |
//! | no in-sync set | run, with asynchronous replication | a record is found or created |
//! | acquiring the record | wait | a quorum has stored the record under this master's term |
//! | leading (`is_leading`) | run while the lease is valid | the record is lost or retired, or the role changes |
//!
//! `keeps(Rule::..)` is always true in production. The simulator disables single rules to test its checkers.
//!
//! Terms: the *record* lists the members of the in-sync set, each by the ID of its `copy` of the data. A *register*
//! holds the newest record and the highest promised term; `stored.own()` is this shard's. A record without members is
//! *retired*, and any other is `active()`. The `proposer` changes the record by Paxos, after it has *surveyed* a quorum
//! of voters. *Electors* are the nodes that should be voters. `follower` holds the leases that this node granted as a
//! replica. A replica's `introduction` is what it announced in its handshake. A *sponsor* is a member whose data this
//! master has in full. `sync.wake()` schedules a `step` for the end of the turn.

use crate::base::{MonoTime, log};
use crate::cluster::Cluster;
use crate::config::Config;
use crate::replication::Replication;
use crate::replication::replicas::Replica;
use crate::replication::sync_replication::wire::{self, Ack, Heartbeat, Introduction};
use crate::replication::sync_replication::{
    Candidacy, Elector, HEARTBEAT_US, Member, Record, Register, Rule, Transfer,
};
use crate::resp::CommandError;
use crate::service::sync_replication::SyncContext;
use crate::state::client::messages::note_output;
use crate::state::client::{ip_of, wake};
use crate::state::sync_replication::SyncReplication;
use crate::state::{ClientId, Clients, Propagation, Server, slot_transfer};

use super::{open_slots, proof, recovery, status, transfer, voting};
use crate::dispatch::unsynced;
use crate::service::event::Event;
use crate::service::slot_migration::leftovers;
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

/// Advances a master: acquires or updates the record, sends heartbeats, and updates the admission of requests and the
/// status. Until the data are loaded, it only updates the admission.
pub(super) fn step(server: &mut Server, now: MonoTime) {
    if !server.persistence.has_started {
        update_admission(server, now);
        return;
    }
    if server.sync_replication.as_ref().is_some_and(|sync| sync.wants_takeover) {
        transfer::abort_offered_exports(server);
    }
    let electors = voting::electors(server, now);
    let before = server.sync_replication.as_ref().and_then(|sync| sync.proposer.committed().cloned());
    advance_proposer(&mut SyncContext::of(server), now, &electors);
    follow_record(server, now, before.as_ref());
    if server.sync_replication.as_ref().is_some_and(|sync| sync.is_leading) {
        // Reviewing the transfers can finish an import, which is propagated.
        let transfers = if may_propagate(server) { Some(transfer::review(server)) } else { None };
        propose_changes(&mut SyncContext::of(server), now, &electors, transfers);
        open_slots::step(server, now);
        // Acknowledgement links are not requested in a cluster, where a replica opens its link by itself. A replica
        // that has stopped together with this master would miss the request in the stream, and would need a full sync
        // after the restart.
        let may_request_links = may_propagate(server) && server.cluster.is_none();
        let propagation = may_request_links.then_some(&mut server.propagation);
        let sync = server.sync_replication.as_deref_mut();
        let written_links = write_heartbeats(sync, &mut server.replication, &mut server.clients, propagation, now);
        for link in written_links {
            note_output(server, link);
        }
    }
    update_admission(server, now);
    status::update_master(server, now, &electors);
}

/// Passes the current facts to the proposer, and stores the register that it produces. The takeover is forced if the
/// operator has requested it, or if the shard is empty or abandoned. A forced takeover makes this master the only
/// member, even if it was outside the set.
fn advance_proposer(cx: &mut SyncContext<'_>, now: MonoTime, electors: &[Elector]) {
    let is_member = super::is_member(cx.sync_replication.as_deref(), cx.debug);
    // A master competes for the record only if the voters regard it as the master, and its state file allows it to
    // acknowledge writes.
    let is_endorsed = voting::is_endorsed(cx.sync_replication.as_deref(), cx.cluster.as_deref(), now)
        && proof::may_acknowledge(cx.sync_replication.as_deref(), &cx.persistence.aof, cx.config);
    let has_nothing_to_lose = !is_member && is_endorsed && (transfer::is_empty_shard(cx) || is_abandoned(cx, now));
    let address = own_address(cx);
    let is_enabled = cx.config.sync_replication;
    let sponsor = recovery::poll_sponsor(cx, now);
    let Some(SyncReplication { proposer, stored, wants_takeover, .. }) = cx.sync_replication.as_deref_mut() else {
        return;
    };
    // An automatic takeover waits for a quorum, which may know a newer record. It is not forced a second time, because
    // `force` restarts the proposer.
    let has_surveyed = stored.own().active().is_some_and(|record| proposer.has_surveyed(record));
    let takes_over_unasked = has_nothing_to_lose && has_surveyed && !proposer.is_forced();
    if *wants_takeover || takes_over_unasked {
        *wants_takeover = false;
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
    let Some(sync) = cx.sync_replication.as_deref() else { return false };
    // `began_at` is when this node last started, changed its role, began to lead, or had the directive set.
    // `member_seen_at` is when a promotable member last asked for a sync, or the shard's register last changed.
    let quiet_since = sync.began_at.max(sync.timers.member_seen_at);
    !cx.config.sync_replication && now.since(quiet_since) >= request_timeout_us(cx.config)
}

/// Whether writes may be propagated now. The writes of a parked script must wait until the script has finished.
fn may_propagate(server: &Server) -> bool {
    server.scripting.parked.is_none()
}

/// Starts or stops leading, depending on whether the proposer holds a committed record. Also acts on that record's
/// changes since `before`, the committed record at the start of this step.
fn follow_record(server: &mut Server, now: MonoTime, before: Option<&Record>) {
    let may_propagate = may_propagate(server);
    let Some(sync) = server.sync_replication.as_deref_mut() else { return };
    let Some(record) = sync.proposer.committed().cloned() else {
        sync.is_leading = false;
        return;
    };
    // `begin_term` propagates a PING, so it waits for a parked script.
    if !sync.is_leading && may_propagate {
        begin_term(server, now, &record);
    }
    list_members(&mut SyncContext::of(server), now);
    let Some(before) = before else { return };
    transfer::announce_ended_offers(&mut SyncContext::of(server), before, &record);
    if before.members != record.members {
        handle_member_change(server, before, &record);
    }
}

/// Counts and logs a change of the in-sync set. If too few replicas remain, closes the clients that await a commit.
fn handle_member_change(server: &mut Server, before: &Record, record: &Record) {
    let Some(sync) = server.sync_replication.as_deref_mut() else { return };
    let missing = |one: &Record, other: &Record| {
        one.members.iter().filter(|member| !other.has_member(member.copy)).count() as u64
    };
    let dropped = missing(before, record);
    sync.stats.replicas_added += missing(record, before);
    sync.stats.replicas_dropped += dropped;
    // The members are the same, and only an address has changed.
    if dropped == 0 && before.members.len() == record.members.len() {
        return;
    }
    let text = format!("The in-sync set is now {} (it was {})", record.shown_members(), before.shown_members());
    if dropped > 0 {
        log::unlimited_warning(&text)
    } else {
        log::notice(&text)
    }
    // The members include this master.
    let has_too_few_replicas = record.members.len() <= server.config.min_sync_replicas as usize;
    // The pending writes would otherwise commit on fewer replicas than the operator requires.
    if dropped > 0 && has_too_few_replicas {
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
    // The set has members besides this master, so start the replication log whose offsets they acknowledge.
    if record.members.len() > 1 {
        history::activate(server);
    }
    let Some(sync) = server.sync_replication.as_deref_mut() else { return };
    sync.members.begin_term();
    sync.is_leading = true;
    // A promotion by FAILOVER replaces the sentinels' approval only until the term begins.
    sync.is_successor = false;
    sync.began_at = now;
    // This node's data are now authoritative, so a failed recovery or a failed replicated command no longer matters.
    sync.failed_source = None;
    server.replication.has_failed_command = false;
    sync.timers.heartbeat_at = now;
    sync.timers.link_request_at = now.plus_us(HEARTBEAT_US);
    update_admission(server, now);
    if server.keeps(Rule::CommitLogFirst) {
        server.propagation.tell_replicas(&[b"PING", wire::LINK_REQUEST]);
        server.keyspace.unsynced.note_all();
    }
    // Make the keys of migrating slots read-only. A former master may have migrated some without committing their
    // deletion, and the target's copy would undo a change.
    if let Some(cluster) = &mut server.cluster {
        cluster.doubt_migrating_slots();
    }
    // Schedule the deletion of the keys that a former master has left in slots of other nodes.
    leftovers::find_leftovers(&mut server.slot_moves, &server.keyspace, server.cluster.as_deref());
}

/// Makes commits wait for the members of every in-sync record that a quorum of voters may have stored.
fn list_members(cx: &mut SyncContext<'_>, now: MonoTime) {
    let stores_first = cx.debug.keeps(Rule::StoreBeforeDrop);
    let Some(SyncReplication { proposer, members, follower, stored, .. }) = cx.sync_replication.as_deref_mut() else {
        return;
    };
    // In production this is always true: a member is awaited until a quorum has stored its removal.
    let waits_for_committed = stores_first || proposer.proposed().is_none();
    let committed = if waits_for_committed { proposer.committed() } else { None };
    let records = committed.into_iter().chain(proposer.proposed());
    let listed: Vec<&Member> =
        records.flat_map(|record| &record.members).filter(|member| member.copy != stored.copy).collect();
    // A silent member is dropped after a timeout. For this node's former master, the silence counts from its last
    // heartbeat, and for any other new member from now.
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
    // List the replicas that keep up. A silent member at this master's address counts as replaced, and is dropped
    // early.
    wanted.members = members.review(now, timeout_us, &address);
    // Only the simulator adds replicas before they have caught up.
    if !waits_first {
        wanted.members.extend(members.outsiders());
    }
    wanted.members.push(Member { copy: stored.copy, address });
    wanted.members.sort_unstable();
    if let Some(transfers) = transfers {
        wanted.transfers = transfers;
    }
    // Move the record's voters one step toward the electors, by joint consensus.
    proposer.follow_electors(&mut wanted, electors);
    // When `sync-replication` is turned off, the record stays in force until its slot transfers have finished.
    if !is_enabled && wanted.transfers.is_empty() {
        // A record without members retires the in-sync set.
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
    let listed = cx.sync_replication.as_ref().and_then(|sync| {
        let myself = sync.record()?.members.iter().find(|member| member.copy == sync.stored.copy)?;
        Some(&myself.address)
    });
    let config = cx.config;
    let port = if config.port == 0 { config.tls_port } else { config.port };
    let with_port = |host: &str| shown_address(host, port);
    let known: Vec<String> = match &cx.cluster {
        Some(cluster) => vec![with_port(&cluster.nodes().myself().address.ip)],
        None if !config.replica_announce_ip.is_empty() => vec![with_port(&config.replica_announce_ip.display())],
        None => {
            // Use the local addresses of the connections on which sentinels have voted.
            let voters = cx.sync_replication.iter().flat_map(|sync| &sync.voter_clients);
            voters.filter_map(|id| ip_of(&cx.clients.get(*id)?.laddr)).map(with_port).collect()
        }
    };
    // Sentinels may reach this server at several addresses, so the address that is already listed is preferred.
    let current = known.iter().find(|address| Some(*address) == listed).or(known.first());
    let has_host = |address: &str| !address.starts_with(':');
    match current {
        Some(address) if has_host(address) => address.clone(),
        _ => listed.cloned().unwrap_or_else(|| with_port("")),
    }
}

/// Formats `host:port` for the record. The host is omitted unless it is safe in a log line and in an INFO list.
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
    for (_, replica) in replication.replicas.iter_mut() {
        // A replica without an introduction does not support synchronous replication.
        if replica.introduction.is_none() || !replica.is_online() {
            continue;
        }
        let Some(link) = replica.ack_link.and_then(|link| clients.get_mut(ClientId(link))) else {
            lacks_link = true;
            continue;
        };
        let lacks_record = replica.told_record != Some(record.version);
        if (is_due || lacks_record) && link.out.len() < UNSENT_BYTES_MAX {
            replica.told_record = Some(record.version);
            let register = Register { promised: record.version.term, record: lacks_record.then(|| record.clone()) };
            // The replica echoes `stamp`, which grants a lease that counts from that time.
            let heartbeat =
                Heartbeat { stamp: now.0, copy: sync.stored.copy, shard: sync.stored.shard.clone(), register };
            heartbeat.emit(link.out.tail());
            written.push(link.id);
        }
    }
    // No link is requested while this master waits for a failover at shutdown, because the request would extend the
    // stream beyond what its successor has.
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

/// Whether this master is leading, its committed record lists the replica, and the replica has answered a recent
/// heartbeat. Does not check whether the replica's configuration allows its promotion.
pub(crate) fn is_successor(sync: Option<&SyncReplication>, replica: &Replica, now: MonoTime) -> bool {
    let Some(sync) = sync else { return false };
    let Some(copy) = replica.acknowledged_copy else { return false };
    let is_listed = sync.proposer.committed().is_some_and(|record| record.has_member(copy));
    sync.is_leading && is_listed && sync.members.is_present(now, copy)
}

/// Is there no successor yet, but a replica that can become one?
pub(crate) fn expects_successor(server: &Server) -> bool {
    let is_leading = server.sync_replication.as_ref().is_some_and(|sync| sync.is_leading);
    is_leading
        && eligible_replicas(&server.replication).next().is_some()
        && !has_successor(server.sync_replication.as_deref(), &server.replication, server.now.mono)
}

/// The replicas that support synchronous replication, and whose configuration allows their promotion.
fn eligible_replicas(replication: &Replication) -> impl Iterator<Item = &Replica> {
    // An empty `shard` means that the replica connected before it knew of the in-sync set, so its handshake could not
    // report whether it may be promoted. Such a replica counts as eligible.
    let is_eligible = |introduction: &Introduction| introduction.is_eligible || introduction.shard.is_empty();
    let replicas = replication.replicas.attached().map(|(_, replica)| replica);
    replicas.filter(move |replica| replica.introduction.as_ref().is_some_and(is_eligible))
}

/// Called when a replica has come online or opened its acknowledgement link. A leading master then sends its record, or
/// requests the missing link, without delay.
pub(crate) fn note_replica(sync: Option<&mut SyncReplication>) {
    if let Some(sync) = sync.filter(|sync| sync.is_leading) {
        sync.timers.link_request_at = MonoTime(0);
        sync.wake();
    }
}

/// Handles an acknowledgement received on a replica's acknowledgement link. If the replica has promised a higher term,
/// the acknowledgement does not count, and this master stores that term, which ends its own.
pub fn handle_ack(cx: &mut SyncContext<'_>, link: ClientId, text: &[u8]) {
    let Some(client) = cx.replication.replicas.of_ack_link(link.0) else { return };
    let Some(mut ack) = Ack::parse(text) else { return };
    let Some(replica) = cx.replication.replicas.get(client) else { return };
    let Some(sync) = cx.sync_replication.as_deref_mut() else { return };
    let is_superseded = sync.proposer.term().is_some_and(|term| ack.promised > term);
    if sync.is_leading && !is_superseded {
        // A replica cannot have more than it was sent.
        ack.offset = ack.offset.min(replica.cursor);
        let address = || shown_address(cx.clients.replica_ip(cx.replication, ClientId(client)), replica.port);
        let now = MonoTime(cx.host.mono_us());
        // A step is needed if the in-sync set may have to change.
        let needs_step = sync.members.handle_ack(now, &ack, cx.replication.offset(), address);
        if needs_step {
            sync.wake();
        }
    }
    if let Some(replica) = cx.replication.replicas.get_mut(client) {
        replica.acknowledged_copy = Some(ack.copy);
    }
    if is_superseded {
        voting::merge_own(cx.sync_replication.as_deref_mut(), &Register { promised: ack.promised, record: None });
    }
}

/// Commits the writes that every member has acknowledged, and renews the lease. Called in each turn. If either has
/// advanced, resumes the waiting requests and returns an event.
#[must_use]
pub(crate) fn commit(server: &mut Server) -> Option<Event> {
    // An epoch is a batch of propagated writes. `committed_epoch` is None while replies do not wait for replicas.
    let committed_before = server.sync_replication.as_ref()?.committed_epoch?;
    let now = MonoTime(server.host.mono_us());
    let may_commit =
        proof::may_acknowledge(server.sync_replication.as_deref(), &server.persistence.aof, &server.config);
    let sync = server.sync_replication.as_deref_mut().filter(|sync| sync.admission.is_open)?;
    let lease_before = sync.admission.lease_until;
    while may_commit && let Some((epoch, at)) = sync.members.poll_commit() {
        debug_assert!(sync.committed_epoch < Some(epoch), "epochs commit in order");
        sync.committed_epoch = Some(epoch);
        // After a commit, this node's membership no longer rests only on files that could be a restored backup.
        sync.may_be_restored = false;
        sync.stats.note_commit(now.since(at));
    }
    let lease_until = lease_until(server, now);
    let sync = server.sync_replication.as_deref_mut()?;
    sync.admission.lease_until = lease_until;
    if sync.committed_epoch == Some(committed_before) && lease_until == lease_before {
        return None;
    }
    // A step may now unblock this master, or take the slots of an import that has waited for this commit.
    if sync.blocked_since.is_some() || !sync.transfers.finishing.is_empty() {
        sync.wake();
    }
    if sync.admission.has_postponed {
        sync.admission.has_postponed = false;
        wake::resume_paused(server);
    }
    Some(Event::Replicated)
}

/// The time until which requests may run. Just after its promotion, a master that lacks `min-sync-replicas` returns a
/// time in the past, so that requests wait while its replicas connect.
fn lease_until(server: &Server, now: MonoTime) -> MonoTime {
    const EXPIRED: MonoTime = MonoTime(0);
    const UNLIMITED: MonoTime = MonoTime(u64::MAX);
    let Some(sync) = server.sync_replication.as_deref() else { return UNLIMITED };
    // Only a leading master has a lease. For any other master, `admission.is_open` alone decides.
    if !sync.is_leading {
        return UNLIMITED;
    }
    let awaits_replicas = lacks_replicas(server) && now.since(sync.began_at) < timeout_us(&server.config);
    if awaits_replicas {
        return EXPIRED;
    }
    if server.keeps(Rule::Lease) { sync.members.lease_until() } else { UNLIMITED }
}

/// Whether the committed record lists fewer replicas than `min-sync-replicas`.
fn lacks_replicas(server: &Server) -> bool {
    let committed = server.sync_replication.as_ref().and_then(|sync| sync.proposer.committed());
    // One of the members is this master.
    let replicas = committed.map_or(0, |record| record.members.len().saturating_sub(1));
    server.config.sync_replication && replicas < server.config.min_sync_replicas as usize
}

/// Derives from the in-sync record whether replies are held and which requests may run.
pub(super) fn update_admission(server: &mut Server, now: MonoTime) {
    let is_master = !server.is_replica() && server.sentinel.is_none();
    let holds_replies = is_master && server.has_in_sync_set();
    update_discovery(server, now, is_master, holds_replies);
    let lacks_replicas = lacks_replicas(server);
    // Slots that are offered to another shard are not served.
    let frozen = slot_transfer::frozen_slots(server);
    let waits_out_leases = server.keeps(Rule::WaitOutLease);
    let Some(sync) = server.sync_replication.as_deref_mut() else { return };

    // A former master may serve requests until the lease that this node has granted to it expires.
    let granted_lease_until = if waits_out_leases { sync.follower.free_at() } else { MonoTime(0) };
    let awaits_lease_expiry = now < granted_lease_until;
    if holds_replies && awaits_lease_expiry {
        sync.timers.step_at = sync.timers.step_at.min(granted_lease_until);
    }
    let is_open = if holds_replies { sync.is_leading && !awaits_lease_expiry } else { !sync.is_starting };

    let held_before = sync.committed_epoch.is_some();
    if holds_replies && !held_before {
        // Writes of earlier epochs count as committed, so only the replies from now on are held.
        sync.committed_epoch = Some(server.propagation.epoch().previous());
    } else if held_before && !holds_replies {
        sync.committed_epoch = None;
        sync.members = Default::default();
    }

    // Replicas get time to connect to a new master before it refuses writes for lack of them.
    let is_new_term = holds_replies && now.since(sync.began_at) < timeout_us(&server.config);
    let is_settled = is_open && !is_new_term;
    let admission = &mut sync.admission;
    // `is_limited` means that synchronous replication restricts requests at all. They then need `is_open` and the
    // lease.
    admission.is_limited = holds_replies || (is_master && server.config.sync_replication);
    admission.is_open = is_open;
    admission.lacks_replicas = admission.is_limited && lacks_replicas && is_settled;
    admission.frozen = frozen;

    let lease_until = lease_until(server, now);
    let Some(sync) = server.sync_replication.as_deref_mut() else { return };
    sync.admission.lease_until = lease_until;
    let is_blocked = sync.admission.is_limited && (!is_open || now >= lease_until);
    if !is_blocked {
        sync.blocked_since = None;
    } else if sync.blocked_since.is_none() {
        sync.blocked_since = Some(now);
    }
    if !is_master {
        sync.admission.refusal = None;
    }
    // Retry the postponed requests even if this master is still blocked: each one runs, is refused, or waits again.
    if sync.admission.has_postponed {
        sync.admission.has_postponed = false;
        wake::resume_paused(server);
    }
    if held_before != holds_replies {
        // Recompute whether writes are propagated and replies are held.
        aof::follow(server);
    }
    server.update_write_restrictions();
}

/// Decides whether a node that has just started keeps waiting for the voters to report an in-sync record.
/// `is_master_of_set` means that this node is a master, and already knows that its shard has an in-sync set.
fn update_discovery(server: &mut Server, now: MonoTime, is_master: bool, is_master_of_set: bool) {
    // A master with slots (`is_voter`) is assumed not to reach the voters while its cluster state is `fail`.
    let is_isolated = |cluster: &Cluster| cluster.nodes().myself().is_voter() && !cluster.is_ok();
    let cannot_ask = !server.persistence.has_started || server.cluster.as_deref().is_some_and(is_isolated);
    // The first record needs an answer from every voter, so waiting is pointless if one lacks the protocol.
    let has_unsupported_voter =
        is_master && !is_master_of_set && voting::electors(server, now).iter().any(|elector| elector.is_unsupported);
    let Some(sync) = server.sync_replication.as_deref_mut() else { return };
    if !sync.is_starting {
        return;
    }
    if cannot_ask {
        // The timeout starts only when the voters can be asked.
        sync.began_at = now;
    }
    // Under Sentinel, a promised term without a record means that a replica has reported an in-sync set
    // (`check_shard`), or that this master is creating one. The wait then has no timeout. In a cluster it always has
    // one, because the other nodes send a restarted node its record unasked (`voting::handle_restart`).
    let Register { promised, record } = sync.stored.own();
    let expects_record = server.cluster.is_none() && promised.number > 0 && record.is_none();
    let has_timed_out = !expects_record && now.since(sync.began_at) >= DISCOVERY_US;
    if !server.config.sync_replication || is_master_of_set || has_unsupported_voter || has_timed_out {
        sync.is_starting = false;
    }
}

/// Leaves the in-sync set if a member requests a partial resync from an offset beyond the AOF that this master loaded
/// after a crash. That AOF could be a restored backup that lacks acknowledged writes (`may_be_restored`). It could also
/// lack only unacknowledged writes, as after a power loss, so this master leaves only if the member can take over.
/// `next_offset` is one-based, as in PSYNC.
pub fn yield_if_behind(server: &mut Server, client: ClientId, replid: &[u8], next_offset: i64) {
    let Server { sync_replication: Some(sync), replication, .. } = server else { return };
    let introduction = replication.replicas.get(client.0).and_then(|replica| replica.introduction.as_ref());
    let register = sync.stored.own();
    let Some(replica) = introduction else { return };
    let Some(record) = register.active() else { return };
    // `is_eligible` means that the replica's configuration allows its promotion. If the replica has promised a term
    // that this master does not know, `record` may be outdated, and does not prove that the replica is still a member.
    let can_take_over = replica.is_eligible && record.has_member(replica.copy) && replica.promised <= register.promised;
    // `second_repl_offset` is one past the end of the loaded data, or -1 if they have no position. The member's history
    // may have been renamed by failovers that an old copy does not know, but offsets are continuous.
    let loaded_end = replication.second_repl_offset;
    let has_synced_here = replid == replication.replid.as_bytes();
    let is_ahead = !has_synced_here && loaded_end > 0 && next_offset > loaded_end;
    if sync.may_be_restored && can_take_over && is_ahead && replication.master.is_none() {
        log::warning("An in-sync replica has more data than this master has loaded; this node leaves the in-sync set");
        super::replica::leave_set(&mut SyncContext::of(server));
        super::update_write_restrictions(server);
    }
}

/// Handles `REPLCONF sync-shard`, with which a replica names the shard whose in-sync set it knows. If this master knows
/// of no such set, it has lost its state file, and serves no requests until the voters reply.
///
/// # Errors
/// Unless `shard` is this server's shard. A master that has lost its state file therefore also replies with the error.
pub fn check_shard(server: &mut Server, client: ClientId, shard: &[u8]) -> Result<(), CommandError> {
    if server.sync_replication.as_ref().is_some_and(|sync| sync.stored.shard.as_bytes() == shard) {
        return Ok(());
    }
    if server.cluster.is_some() || server.is_replica() || !server.config.sync_replication {
        return Err(other_shard());
    }
    let introduction = server.replication.replicas.get(client.0).and_then(|replica| replica.introduction.as_ref());
    if let Some(&Introduction { promised, .. }) = introduction
        && let Some(sync) = server.sync_replication.as_deref_mut()
        && sync.stored.own().record.is_none()
    {
        sync.is_starting = true;
        voting::merge_own(server.sync_replication.as_deref_mut(), &Register { promised, record: None });
        update_admission(server, server.now.mono);
    }
    Err(other_shard())
}

fn other_shard() -> CommandError {
    CommandError::coded("WRONGNODE This server belongs to another shard")
}

/// Checks whether this master may serve a replica's sync request. Also stores the term that a replica of this shard has
/// promised.
///
/// # Errors
/// If this node may lack acknowledged writes, so that the sync could destroy the last copy of them.
pub fn check_sync(cx: &mut SyncContext<'_>, client: ClientId) -> Result<(), CommandError> {
    let introduction = cx.replication.replicas.get(client.0).and_then(|replica| replica.introduction.clone());
    // A replica names a shard only if it knows an in-sync record.
    let member = introduction.filter(|introduction| !introduction.shard.is_empty());
    // `is_limited` is set only on a master that has an in-sync set or has `sync-replication` enabled.
    let Some(sync) = cx.sync_replication.as_deref_mut().filter(|sync| sync.admission.is_limited) else {
        return Ok(());
    };
    let mut is_superseded = false;
    if let Some(member) = member.as_ref().filter(|member| member.shard == sync.stored.shard) {
        // If the requester is a former master, it has stepped down, so the lease granted to it need not be waited out.
        sync.follower.release(member.copy, member.promised);
        if member.is_eligible && sync.record().is_some_and(|record| record.has_member(member.copy)) {
            // This member could take over, so the shard is not abandoned (`is_abandoned`).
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
        None => {
            let replica_knows_record = member.is_some();
            // No record is in force, so a stored one is retired.
            let has_retired_record = sync.stored.own().record.is_some();
            sync.admission.is_open && (!replica_knows_record || has_retired_record)
        }
    };
    // The remaining checks only choose the error: TRYAGAIN if this master is about to hold the record.
    // `recovery::handle_psync` runs before this check, and may just have recorded a sponsor. Once the sponsor has
    // promised this master's term, this master may add itself to the record.
    let is_sponsored = sync.sponsor.is_some_and(|contact| {
        let is_from_this_turn = contact.heard_at >= cx.now.mono;
        is_from_this_turn && Some(contact.sponsor.promised) == sync.proposer.term()
    });
    // `refusal` is set once requests have waited too long.
    let is_taking_over = !sync.admission.is_open && sync.admission.refusal.is_none();
    if may_sync {
        Ok(())
    } else if is_sponsored || is_taking_over {
        Err(CommandError::coded("TRYAGAIN This master is taking over the in-sync set"))
    } else {
        Err(CommandError::coded(
            "MASTERDOWN This master is not known to have all acknowledged writes (sync-replication)",
        ))
    }
}
