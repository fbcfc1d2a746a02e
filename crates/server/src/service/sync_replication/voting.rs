//! The exchange of Paxos registers between proposers and voters. A register holds the highest promised term and the
//! newest in-sync record.
//!
//! In a cluster the messages are sent over the bus, and every node stores every shard's register. Under Sentinel the
//! server opens no connections: it pushes requests to the subscribers of the hello channel, and sentinels reply with
//! `REPLCONF sync-vote`.
//!
//! `stored.own()` is the register of this node's shard, and `active()` is its record unless synchronous replication has
//! been turned off. A cluster node `is_voter()` if it is a master with slots. On a sentinel, a *group* is a monitored
//! master's name, and `stored.shards` maps groups to shards. `sync.wake()` schedules a step for the end of the turn.

use std::collections::{BTreeMap, BTreeSet};

use crate::base::{CommitEpoch, MonoTime, Slot, log};
use crate::cluster::{Cluster, InSyncFacts, JOINT_STOP_US, MYSELF, Node, NodeFlags, NodeId};
use crate::pubsub::Kind as ChannelKind;
use crate::replication::Replication;
use crate::replication::sync_replication::wire::{Kind, Message, SentinelView};
use crate::replication::sync_replication::{Answer, Elector, Register, Voter};
use crate::sentinel::{HELLO_CHANNEL, SYNC_REPLICATION_PREFIX};
use crate::service::sync_replication::SyncContext;
use crate::state::client::messages;
use crate::state::sync_replication::{QueuedMessage, Recipient, SyncReplication};
use crate::state::{ClientId, DebugSwitches, Server, slot_transfer};

use super::{master, open_slots, replica, state_file, transfer};

/// How long a sentinel's reply is trusted as a description of its group.
const SENTINEL_TRUST_US: u64 = 3_000_000;
/// After `JOINT_STOP_US`, a master that shuts down waits this long for the sentinels to replace it.
const SHUTDOWN_FAILOVER_US: u64 = 3_000_000;
/// An unresponsive sentinel remains a voter unless at least this many other sentinels respond.
const VOTERS_MIN: usize = 3;
/// After this long without a reply from a running sentinel, the server suspects that the sentinel is unable to reply.
const SILENCE_US: u64 = 10_000_000;
/// The register of a shard without any known node is dropped after this time.
const ORPHAN_US: u64 = 600_000_000;
/// The maximum number of shards whose registers are stored. Requests about further shards are ignored.
const SHARDS_MAX: usize = 32_768;
/// Messages are dropped while this many wait for the disk. Proposers repeat their requests.
const OUTBOX_MAX: usize = 4096;
/// The reply of a cluster node. Unlike a sentinel's reply, it carries no `SentinelView`.
const CLUSTER_REPLY: Kind = Kind::Reply(None);

/// Adopts a cluster node's current shard ID. A change resets the proposer, whose term and answers concern the former
/// shard.
pub(super) fn follow_shard(cx: &mut SyncContext<'_>) {
    if let (Some(sync), Some(cluster)) = (cx.sync_replication.as_deref_mut(), cx.cluster.as_deref())
        && sync.stored.shard != cluster.nodes().myself().shard_id.as_str()
    {
        sync.stored.shard = cluster.nodes().myself().shard_id.to_string();
        sync.proposer = Default::default();
    }
}

/// Makes a server outside a cluster a node of this shard, and discards the register of its former shard.
pub(super) fn join_shard(sync: &mut SyncReplication, shard: String) {
    sync.stored.registers.clear();
    sync.stored.shard = shard;
    sync.proposer = Default::default();
    sync.saving.note_register_change();
}

/// Merges a register into that of this node's shard.
pub(super) fn merge_own(sync: Option<&mut SyncReplication>, register: &Register) {
    if let Some(sync) = sync {
        merge(sync, &sync.stored.shard.clone(), register);
    }
}

/// Merges a register into the stored one of `shard`. A change schedules a write of the state file.
fn merge(sync: &mut SyncReplication, shard: &str, register: &Register) {
    let has_changed = sync.stored.merge(shard, register);
    if has_changed {
        if shard == sync.stored.shard {
            // The change shows that the shard is still active, so it must not count as abandoned
            // (`master::is_abandoned`). The time of the latest step approximates the current time.
            sync.timers.member_seen_at = sync.timers.stepped_at;
        }
        sync.saving.note_register_change();
        sync.wake();
    }
}

/// Queues a message with this node's register of a shard. `send_saved` transmits it once that register is on disk.
fn send(cx: &mut SyncContext<'_>, to: Recipient, shard: &str, kind: Kind) {
    let id = match (&cx.cluster, &cx.sentinel) {
        (Some(cluster), _) => cluster.nodes().myself().id.as_str(),
        (None, Some(sentinel)) => sentinel.id(),
        // A server under Sentinel is not a voter, so a placeholder name is enough.
        (None, None) => "server",
    };
    let Some(sync) = cx.sync_replication.as_deref_mut() else { return };
    if sync.saving.outbox.len() >= OUTBOX_MAX {
        return;
    }
    // `store` identifies the state file. A node that loses the file, and with it its promises, becomes another voter.
    let from = Voter { name: Voter::name_of(id).to_owned(), store: sync.stored.store };
    let register = sync.stored.registers.get(shard).cloned().unwrap_or_default();
    let message = Message { from, shard: shard.to_owned(), register, kind };
    sync.saving.outbox.push_back(QueuedMessage { file_version: sync.saving.registers_number, to, message });
    sync.wake();
}

/// Sends this node's register to the voters if the proposer has a request due.
pub(super) fn ask_if_due(cx: &mut SyncContext<'_>, now: MonoTime) {
    let is_replica = cx.replication.is_replica();
    let Some(sync) = cx.sync_replication.as_deref_mut() else { return };
    // A master sends even a retired record, for the voters that have missed it.
    let has_record_to_announce = !is_replica && sync.stored.own().record.is_some();
    if !sync.proposer.is_asking() && !has_record_to_announce {
        return;
    }
    let has_transfers = sync.record().is_some_and(|record| !record.transfers.is_empty());
    // Urgent requests repeat quickly even if no answer is needed. They drive slot transfers and the failover at
    // shutdown.
    let is_urgent = has_transfers || now < sync.timers.shutdown_failover_until;
    let is_due = sync.proposer.poll_ask(now, is_urgent);
    if is_due {
        request(cx, Recipient::Voters);
    }
    if let Some(sync) = cx.sync_replication.as_deref_mut() {
        sync.timers.step_at = sync.timers.step_at.min(sync.proposer.ask_at());
    }
}

/// Queues a request that carries the register of this node's shard.
pub(super) fn request(cx: &mut SyncContext<'_>, to: Recipient) {
    // A master that shuts down reports itself as excluded, which makes the sentinels replace it.
    let wants_replacement = awaits_failover(cx) && !may_stop_jointly(cx);
    let is_excluded = is_excluded(cx.sync_replication.as_deref(), cx.replication, cx.debug) || wants_replacement;
    let Some(sync) = &*cx.sync_replication else { return };
    let version = sync.stored.own().version();
    // The other shard of a slot transfer acts on the record only if it is committed, that is, stored by a quorum.
    let is_committed = sync.proposer.committed().is_some_and(|record| Some(record.version) == version);
    send(cx, to, &sync.stored.shard.clone(), Kind::Request { is_committed, is_excluded });
}

/// Starts this master's wait for a failover at shutdown. After `JOINT_STOP_US`, `request` reports it as outside the
/// in-sync set, so that the sentinels replace it. Returns false unless a quorum of them has answered recently.
pub(crate) fn ask_for_failover(cx: &mut SyncContext<'_>) -> bool {
    let now = cx.now.mono;
    let since = MonoTime(now.0.saturating_sub(SENTINEL_TRUST_US));
    let Some(sync) = cx.sync_replication.as_deref_mut() else { return false };
    let has_quorum = sync.record().is_some_and(|record| sync.proposer.has_heard(record, since));
    if !has_quorum {
        return false;
    }
    log::notice("Asking the sentinels for a failover before shutting down.");
    sync.timers.shutdown_failover_until = now.plus_us(JOINT_STOP_US + SHUTDOWN_FAILOVER_US);
    sync.proposer.ask_now(now);
    sync.wake();
    true
}

/// Is this a master that waits for the failover that it has asked for?
pub(crate) fn awaits_failover(cx: &SyncContext<'_>) -> bool {
    let is_leaving = cx.sync_replication.as_ref().is_some_and(|sync| cx.now.mono < sync.timers.shutdown_failover_until);
    if !is_leaving || cx.replication.is_replica() {
        return false;
    }
    if may_stop_jointly(cx) {
        // The sentinels have not been asked yet, so the wait ends if the successor stops too.
        return master::has_successor(cx.sync_replication.as_deref(), cx.replication, cx.now.mono);
    }
    true
}

/// Whether this master is in the first `JOINT_STOP_US` of its shutdown, in which its replicas may turn out to be
/// shutting down as well.
fn may_stop_jointly(cx: &SyncContext<'_>) -> bool {
    cx.sync_replication.as_ref().is_some_and(|sync| {
        // The wait has two consecutive periods: `JOINT_STOP_US`, and then `SHUTDOWN_FAILOVER_US`.
        let wait_ends_at = sync.timers.shutdown_failover_until;
        let first_period_ends_at = MonoTime(wait_ends_at.0.saturating_sub(SHUTDOWN_FAILOVER_US));
        cx.now.mono < first_period_ends_at
    })
}

/// Asks the source of a key-by-key migration to offer the slot.
pub(super) fn request_slot(cx: &mut SyncContext<'_>, source: &NodeId, slot: Slot) {
    if let Some(shard) = cx.sync_replication.as_ref().map(|sync| sync.stored.shard.clone()) {
        send(cx, Recipient::Node(source.to_string()), &shard, Kind::SlotRequest(slot.index() as u16));
    }
}

/// Is this a master that a quorum has shown to be outside the in-sync set? False during a forced takeover, which makes
/// this master the only member. The operator can force one, and the master does so itself if its shard is empty or
/// abandoned (`master::advance_proposer`).
pub(super) fn is_excluded(
    sync_replication: Option<&SyncReplication>,
    replication: &Replication,
    debug: &DebugSwitches,
) -> bool {
    if replication.is_replica() {
        return false;
    }
    let Some(sync) = sync_replication else { return false };
    let has_surveyed = sync.stored.own().active().is_some_and(|record| sync.proposer.has_surveyed(record));
    has_surveyed && !super::is_member(sync_replication, debug) && !sync.proposer.is_forced()
}

/// Sends the queued messages whose registers have been saved to disk.
pub(super) fn send_saved(server: &mut Server, now: MonoTime) {
    while let Some(sync) = server.sync_replication.as_deref_mut() {
        let written_version = sync.saving.file.written();
        let next = sync.saving.outbox.pop_front_if(|queued| queued.file_version <= written_version);
        let Some(queued) = next else { return };
        transmit(server, queued.to, &queued.message, now);
    }
}

/// Sends a message over a sentinel's link, the hello channel or the cluster bus.
fn transmit(server: &mut Server, to: Recipient, message: &Message, now: MonoTime) {
    match to {
        // This node is a sentinel, and replies to a server that it monitors.
        Recipient::Instance(instance) => {
            if let Some(sentinel) = &mut server.sentinel {
                sentinel.send_sync_replication_reply(instance, &message.emit());
            }
        }
        Recipient::Node(_) | Recipient::Voters if server.cluster.is_none() => {
            let payload = [SYNC_REPLICATION_PREFIX, &message.emit()].concat();
            // The message reveals no write, so it waits for no commit.
            messages::publish(server, ChannelKind::Channel, HELLO_CHANNEL, &payload, CommitEpoch::NONE);
        }
        Recipient::Node(id) => {
            if let Some(node) = NodeId::parse(id.as_bytes()) {
                send_on_bus(server, &[node], message);
            }
        }
        Recipient::Voters => {
            // Count this node's own answer, because it may be one of the voters.
            count_answer(server.sync_replication.as_deref_mut(), message, now);
            let nodes = recipients(server, message);
            transfer::send_claims_to_voters(&mut SyncContext::of(server), &nodes, &message.register);
            if !nodes.is_empty() {
                send_on_bus(server, &nodes, message);
            }
        }
    }
}

fn send_on_bus(server: &mut Server, nodes: &[NodeId], message: &Message) {
    if let Some(cluster) = &mut server.cluster {
        cluster.send_sync_replication_message(server.now, nodes, &message.emit());
    }
}

/// The cluster nodes that receive a register: the voters, while their replies are needed. A master adds the nodes that
/// are not known to have its record, and the masters of the shards with which it is transferring slots.
fn recipients(server: &Server, message: &Message) -> Vec<NodeId> {
    let Some(sync) = &server.sync_replication else { return Vec::new() };
    let Some(cluster) = &server.cluster else { return Vec::new() };
    let record = message.register.record.as_ref();
    let listed_voters: BTreeSet<&str> =
        record.iter().flat_map(|record| record.all_voters()).map(|voter| voter.name.as_str()).collect();
    let transfer_shards: BTreeSet<&str> =
        record.iter().flat_map(|record| &record.transfers).map(|transfer| transfer.peer.as_str()).collect();
    let others = cluster.nodes().iter().filter(|(key, _)| *key != MYSELF).map(|(_, node)| node);
    let wanted = others.filter(|node| {
        let name = Voter::name_of(node.id.as_str());
        let answer = sync.proposer.answers().get(name);
        let is_outdated = record.is_some() && answer.is_none_or(|answer| answer.version < message.register.version());
        let is_voter = node.is_voter() || listed_voters.contains(name);
        let is_transfer_peer = node.is_master() && transfer_shards.contains(node.shard_id.as_str());
        let is_reply_needed = sync.proposer.is_asking() && is_voter;
        let needs_announcement = !server.is_replica() && (is_outdated || is_transfer_peer);
        is_reply_needed || needs_announcement
    });
    wanted.map(|node| node.id).collect()
}

/// Passes a voter's register to the proposer, if the message is about this node's shard.
fn count_answer(sync: Option<&mut SyncReplication>, message: &Message, now: MonoTime) {
    let Some(sync) = sync.filter(|sync| sync.stored.shard == message.shard) else {
        return;
    };
    let Message { from, register, kind, .. } = message;
    let sentinel = if let Kind::Reply(view) = kind { view.clone() } else { None };
    let answer =
        Answer { store: from.store, promised: register.promised, version: register.version(), at: now, sentinel };
    sync.proposer.handle_answer(&from.name, answer);
    if sync.proposer.is_asking() {
        sync.wake();
    }
}

/// Leaves the in-sync set if a message has a record that this node has proposed, but does not remember. A proposal is on
/// disk before it is sent, so this node has started from an old copy of its directory.
fn leave_set_if_restored(cx: &mut SyncContext<'_>, message: &Message) {
    let Some(sync) = cx.sync_replication.as_deref() else { return };
    let Some(record) = message.register.active() else { return };
    if message.shard != sync.stored.shard || !record.has_member(sync.stored.copy) {
        return;
    }
    let is_unknown = sync.stored.own().version().is_some_and(|known| known < record.version);
    if is_unknown && record.is_proposed_by(sync.stored.store) {
        log::warning("This node has started from an old copy of its directory; it leaves the in-sync set");
        super::replica::leave_set(cx);
    }
}

/// Stores the register of a message. False if that would exceed `SHARDS_MAX`. Creates `cx.sync_replication` if needed,
/// because a node votes regardless of its own `sync-replication` setting.
fn store(cx: &mut SyncContext<'_>, message: &Message) -> bool {
    state_file::open(cx);
    leave_set_if_restored(cx, message);
    let Some(sync) = cx.sync_replication.as_deref_mut() else { return false };
    let has_room = sync.stored.registers.len() < SHARDS_MAX || sync.stored.registers.contains_key(&message.shard);
    if has_room {
        merge(sync, &message.shard, &message.register);
    }
    has_room
}

/// Handles a message from another node of the cluster.
pub fn handle_bus_message(cx: &mut SyncContext<'_>, sender: &NodeId, bytes: &[u8]) {
    let Some(message) = Message::parse(bytes) else { return };
    // A node may vote only under its own name.
    if message.from.name != Voter::name_of(sender.as_str()) {
        return;
    }
    let is_stored = store(cx, &message);
    if !is_stored {
        return;
    }
    match message.kind {
        Kind::Request { is_committed, .. } => {
            send(cx, Recipient::Node(sender.to_string()), &message.shard, CLUSTER_REPLY);
            if is_committed && let Some(record) = message.register.record {
                let awaits_confirmation =
                    transfer::note_committed(cx.sync_replication.as_deref_mut(), message.shard, record);
                // The sender lists a slot transfer with this shard, which lists none, so it needs this shard's record.
                if awaits_confirmation {
                    request(cx, Recipient::Node(sender.to_string()));
                }
            }
        }
        Kind::Reply(_) => {
            let now = MonoTime(cx.host.mono_us());
            count_answer(cx.sync_replication.as_deref_mut(), &message, now);
        }
        Kind::SlotRequest(slot) => {
            if let Some(slot) = Slot::new(slot.into()) {
                open_slots::handle_request(cx, sender, slot);
            }
        }
    }
}

/// Sends a restarted node its shard's record, because it may have restarted without its state file and without
/// `sync-replication`.
pub fn handle_restart(cx: &mut SyncContext<'_>, node: &NodeId) {
    if let Some(shard) = slot_transfer::shard_of(cx.cluster.as_deref(), node)
        && let Some(sync) = cx.sync_replication.as_deref()
        && let Some(register) = sync.stored.registers.get(&shard)
        && register.active().is_some()
    {
        send(cx, Recipient::Node(node.to_string()), &shard, CLUSTER_REPLY);
    }
    if let Some(sync) = cx.sync_replication.as_deref_mut() {
        // The node may have lost what it last answered, so ask it again.
        sync.proposer.retain_answers(|name, _| name != Voter::name_of(node.as_str()));
        sync.proposer.ask_now(cx.now.mono);
        sync.wake();
    }
}

/// Handles, on a sentinel, the request of a server that it monitors under the name `group`. Stores the server's
/// register, and replies with the stored one and with this sentinel's view of the group.
pub(crate) fn handle_server_request(cx: &mut SyncContext<'_>, instance: u64, group: &str, bytes: &[u8]) {
    let Some(message) = Message::parse(bytes) else { return };
    let Kind::Request { is_excluded, .. } = message.kind else { return };
    let has_record = message.register.record.is_some();
    // Ignore a server of another group's shard, because its record must not replace this group's.
    if has_record && cx.sentinel.as_deref().is_some_and(|sentinel| sentinel.is_foreign(group, &message.shard)) {
        return;
    }
    let is_stored = store(cx, &message);
    if !is_stored {
        return;
    }
    let (Some(sentinel), Some(sync)) = (cx.sentinel.as_deref_mut(), cx.sync_replication.as_deref_mut()) else { return };
    let is_master = sentinel.is_master_instance(group, instance);
    if is_master && has_record && sync.stored.shards.get(group) != Some(&message.shard) {
        sync.stored.shards.insert(group.to_owned(), message.shard.clone());
        sync.saving.note_register_change();
    }
    // A server that has lost its state file learns from the reply which shard it belongs to.
    let shard = match sync.stored.shards.get(group) {
        Some(known_shard) if !has_record => known_shard.clone(),
        _ => message.shard.clone(),
    };
    let members = message.register.record.as_ref().map_or(0, |record| record.members.len());
    // From a master, the sentinel learns whether to replace it, and whether it has undiscovered replicas.
    sentinel.note_request(group, instance, members, is_excluded);
    let sentinels = sentinel.sentinels_of(group).map(|(id, is_up)| (Voter::name_of(id).to_owned(), is_up)).collect();
    report_to_sentinel(cx);
    send(cx, Recipient::Instance(instance), &shard, Kind::Reply(Some(SentinelView { is_master, sentinels })));
}

/// Handles `REPLCONF sync-vote`, a sentinel's reply. False if it is malformed.
pub fn handle_sentinel_reply(cx: &mut SyncContext<'_>, client: ClientId, bytes: &[u8]) -> bool {
    let Some(message) = Message::parse(bytes).filter(|message| matches!(message.kind, Kind::Reply(Some(_)))) else {
        return false;
    };
    let now = MonoTime(cx.host.mono_us());
    // Sentinels do not vote in a cluster, so the reply is valid but ignored.
    if cx.cluster.is_some() {
        return true;
    }
    leave_set_if_restored(cx, &message);
    let Some(sync) = cx.sync_replication.as_deref_mut() else { return true };
    sync.voter_clients.insert(client);
    // A server that has lost its state file learns here which shard it belongs to.
    let is_first_record = message.register.record.is_some() && sync.stored.own().record.is_none();
    if is_first_record && message.shard != sync.stored.shard {
        join_shard(sync, message.shard.clone());
    }
    if message.shard == sync.stored.shard {
        merge(sync, &message.shard, &message.register);
        count_answer(cx.sync_replication.as_deref_mut(), &message, now);
    }
    true
}

/// The nodes that should be this shard's voters. Empty if that is unknown.
pub(super) fn electors(server: &Server, now: MonoTime) -> Vec<Elector> {
    if let Some(cluster) = &server.cluster {
        let voters = cluster.nodes().iter().filter(|(_, node)| node.is_voter());
        let elector = |(key, node): (_, &Node)| Elector {
            name: Voter::name_of(node.id.as_str()).to_owned(),
            is_unsupported: cluster.lacks_sync_replication(key),
        };
        return voters.map(elector).collect();
    }
    let Some(sync) = &server.sync_replication else { return Vec::new() };
    sentinel_electors(sync, now)
}

/// Chooses the voters among the sentinels, from the recent replies that regard this server as the master.
fn sentinel_electors(sync: &SyncReplication, now: MonoTime) -> Vec<Elector> {
    // A sentinel counts as reachable if any reply reports it as up.
    let mut reachable: BTreeMap<&str, bool> = BTreeMap::new();
    for (name, is_up) in sentinel_views(sync, now).filter(|view| view.is_master).flat_map(|view| &view.sentinels) {
        *reachable.entry(name).or_default() |= is_up;
    }
    // Sentinels get time to answer after this node has started, changed its role, begun to lead, or had
    // `sync-replication` set (`began_at`).
    let has_had_time = now.since(sync.began_at) >= SENTINEL_TRUST_US;
    let is_live =
        |name: &str| sync.proposer.answers().get(name).is_some_and(|answer| now.since(answer.at) < SENTINEL_TRUST_US);
    // Drop unresponsive sentinels from the voters once enough others respond. Sentinels never forget each other, so
    // replaced sentinels would otherwise eventually outnumber the live ones.
    let has_enough = has_had_time && reachable.keys().filter(|name| is_live(name)).count() >= VOTERS_MIN;
    let mut electors = Vec::new();
    for (name, is_up) in reachable {
        let is_listed = sync.record().is_some_and(|record| record.all_voters().any(|voter| voter.name == name));
        // A sentinel that its peers can reach, but that has never answered this server, does not support the protocol.
        // A listed voter must have answered some master of this shard.
        let has_answered = is_listed || sync.proposer.answers().contains_key(name);
        let is_unsupported = is_up && has_had_time && !has_answered;
        let is_still_needed = is_listed && !has_enough;
        // The first record needs every sentinel. An unsupported one is always returned, so that the status reports it.
        if !sync.has_in_sync_set() || is_unsupported || is_live(name) || is_still_needed {
            electors.push(Elector { name: name.to_owned(), is_unsupported });
        }
    }
    electors
}

/// Can this sentinel reach a majority of the voters in the group's in-sync record? True if it knows of no in-sync set.
pub fn reaches_voters(server: &Server, group: &str) -> bool {
    let Server { sentinel: Some(sentinel), sync_replication: Some(sync), .. } = server else { return true };
    let record = sync.stored.shards.get(group).and_then(|shard| sync.stored.registers.get(shard)?.active());
    let is_up =
        |voter: &Voter| sentinel.sentinels_of(group).any(|(id, is_up)| is_up && Voter::name_of(id) == voter.name);
    record.is_none_or(|record| record.has_quorum(is_up))
}

/// Finds a sentinel that its peers can reach, but that has stopped replying to this server. Another program may have
/// taken over its state file.
pub(super) fn silent_sentinel(sync: &SyncReplication, now: MonoTime) -> Option<&str> {
    let heard_at = |name: &str| sync.proposer.answers().get(name).map_or(sync.began_at, |answer| answer.at);
    let mut sentinels = sentinel_views(sync, now).flat_map(|view| &view.sentinels);
    sentinels.find(|(name, is_up)| *is_up && now.since(heard_at(name)) >= SILENCE_US).map(|(name, _)| name.as_str())
}

/// What each sentinel that has answered recently reports: whether this server is the master, and which sentinels are
/// up.
fn sentinel_views(sync: &SyncReplication, now: MonoTime) -> impl Iterator<Item = &SentinelView> {
    let recent = sync.proposer.answers().values().filter(move |answer| now.since(answer.at) < SENTINEL_TRUST_US);
    recent.filter_map(|answer| answer.sentinel.as_ref())
}

/// Does the cluster, or do most of the sentinels that answer, regard this server as the master of its shard?
pub(super) fn is_endorsed(sync: Option<&SyncReplication>, cluster: Option<&Cluster>, now: MonoTime) -> bool {
    if let Some(cluster) = cluster {
        let myself = cluster.nodes().myself();
        // If this node has no slots, any master of its shard that has slots outranks it. If both have slots, the other
        // may be a former master with leftover slots, so it also needs a higher config epoch and must not have failed.
        let outranks = |node: &Node| {
            let is_newer_master = node.config_epoch > myself.config_epoch && !node.flags.has(NodeFlags::FAIL);
            !myself.is_voter() || is_newer_master
        };
        let is_rival = |node: &Node| node.is_voter() && node.shard_id == myself.shard_id && outranks(node);
        // An unconfirmed master may have been replaced without knowing it.
        return !cluster.is_unconfirmed() && !cluster.nodes().iter().any(|(_, node)| is_rival(node));
    }
    let Some(sync) = sync else { return false };
    let in_favor = sentinel_views(sync, now).filter(|view| view.is_master).count();
    let against = sentinel_views(sync, now).filter(|view| !view.is_master).count();
    // A server that its master has promoted with FAILOVER needs no approval from the sentinels.
    sync.is_successor || in_favor > against
}

/// Passes the facts that elections depend on to the cluster.
pub(super) fn report_to_cluster(cx: &mut SyncContext<'_>, now: MonoTime) {
    if cx.cluster.is_none() {
        return;
    }
    let Some(sync) = cx.sync_replication.as_ref() else { return };
    let active = sync.stored.registers.iter().filter(|(_, register)| register.active().is_some());
    let facts = InSyncFacts {
        shards: active.filter_map(|(shard, _)| NodeId::parse(shard.as_bytes())).collect(),
        is_member: if cx.replication.is_replica() { replica::membership(cx, now) } else { None },
        is_excluded: is_excluded(cx.sync_replication.as_deref(), cx.replication, cx.debug),
        has_taken_slots: slot_transfer::taken_slots(cx.sync_replication.as_deref()).is_some(),
    };
    if let Some(cluster) = &mut cx.cluster {
        cluster.set_in_sync_facts(cx.now, facts.clone());
    }
}

/// Reports to the sentinel which of its masters have an in-sync set, and forgets the shards of masters that have been removed.
fn report_to_sentinel(cx: &mut SyncContext<'_>) {
    let (Some(sentinel), Some(sync)) = (cx.sentinel.as_deref_mut(), cx.sync_replication.as_deref_mut()) else { return };
    let stored = &mut sync.stored;
    stored.shards.retain(|group, shard| {
        let has_in_sync_set = stored.registers.get(shard).and_then(Register::active).is_some();
        let in_sync_shard = has_in_sync_set.then_some(shard.as_str());
        let is_monitored = sentinel.set_in_sync_shard(group, in_sync_shard);
        if !is_monitored {
            sync.saving.is_needed = true;
        }
        is_monitored
    });
}

/// Drops the registers of shards that have been unknown for `ORPHAN_US`, and the replies of nodes that no longer exist.
/// On a sentinel, it first reports which masters have an in-sync set.
pub(super) fn forget_orphans(cx: &mut SyncContext<'_>, now: MonoTime) {
    report_to_sentinel(cx);
    let Some(sync) = cx.sync_replication.as_deref_mut() else { return };
    let mut shards: BTreeSet<&str> =
        sync.stored.shards.values().chain([&sync.stored.shard]).map(String::as_str).collect();
    if let Some(cluster) = &cx.cluster {
        shards.extend(cluster.nodes().iter().map(|(_, node)| node.shard_id.as_str()));
        let names: BTreeSet<&str> = cluster.nodes().iter().map(|(_, node)| Voter::name_of(node.id.as_str())).collect();
        sync.proposer.retain_answers(|name, _| names.contains(name));
    } else {
        sync.proposer.retain_answers(|_, answer| now.since(answer.at) < ORPHAN_US);
        sync.voter_clients.retain(|id| cx.clients.get(*id).is_some());
    }
    let orphans = sync.stored.registers.keys().filter(|shard| !shards.contains(shard.as_str()));
    let orphaned_since = |shard: &String| sync.orphans.get(shard).copied().unwrap_or(now);
    sync.orphans = orphans.map(|shard| (shard.clone(), orphaned_since(shard))).collect();
    for (shard, &since) in &sync.orphans {
        if now.since(since) >= ORPHAN_US {
            sync.stored.registers.remove(shard);
            sync.saving.is_needed = true;
        }
    }
}
