//! Recovery of a master that is outside its in-sync set, when no member can replace it.
//!
//! A member that may not be promoted keeps asking this master for a sync, and each PSYNC reports where its data ends.
//! If the master lacks some of that data, it replicates from the member once and then becomes a master again. Otherwise
//! the member is the master's *sponsor*: once the sponsor has promised the master's term, the master has every write of
//! earlier terms, and acquires the in-sync record as a member would. Safety depends only on that comparison, so copying
//! the data may fail at any point without harm.

use crate::base::crc::crc64;
use crate::base::{MonoTime, ReplOffset};
use crate::cluster::{Cluster, NodeId};
use crate::replication::replicas::Replica;
use crate::replication::sync_replication::{Follower, Sponsor};
use crate::service::sync_replication::SyncContext;
use crate::state::sync_replication::{SponsorContact, SyncReplication};
use crate::state::{ClientId, DebugSwitches};

use super::voting;
use crate::service::event::Event;

/// The time within which a running member asks for a sync again.
const MEMBER_SILENCE_US: u64 = 2_000_000;

/// Handles the PSYNC of a replica whose data end at `offset` of the history `replid`. Returns an event if this master
/// must copy that replica's data. If this master has those data already, it records the replica as its sponsor.
/// `offset` is None if the request names no position, as in `PSYNC ? -1`.
#[must_use]
pub fn handle_psync(
    cx: &mut SyncContext<'_>,
    client: ClientId,
    replid: &str,
    offset: Option<ReplOffset>,
) -> Option<Event> {
    let sync = cx.sync_replication.as_deref()?;
    let requester = cx.replication.replicas.get(client.0)?;
    let member = requester.introduction.as_ref()?;
    let record = sync.record()?;
    if member.shard != sync.stored.shard || !record.has_member(member.copy) {
        return None;
    }
    let now = MonoTime(cx.host.mono_us());
    if member.is_eligible {
        // This member can replace the master, so no recovery is needed while it keeps asking.
        postpone(cx.sync_replication.as_deref_mut(), now.plus_us(MEMBER_SILENCE_US));
        return None;
    }
    // The member sends no checksum while it cannot be a sponsor (`sponsored_slots`).
    let has_same_slots = member.sponsored_slots == Some(slots_checksum(cx.cluster.as_deref()));
    if !has_same_slots || now < sync.timers.recovery_at || !is_needed(cx, now) {
        return None;
    }
    let has_members_data = offset.is_some_and(|offset| cx.replication.includes(replid, offset));
    // If a replicated command has failed here, this node may lack a write that its offset includes.
    if cx.replication.has_failed_command || !has_members_data {
        // `copy_at` delays the retry of a failed copy, and any copy while this master has a sponsor.
        if now < sync.timers.copy_at {
            return None;
        }
        let (host, port) = address_of(cx, client, requester);
        return Some(Event::BehindMember { host, port, offset: offset.unwrap_or(ReplOffset::ZERO) });
    }
    let sponsor = Sponsor { copy: member.copy, promised: member.promised };
    let sync = cx.sync_replication.as_deref_mut()?;
    sync.sponsor = Some(SponsorContact { sponsor, heard_at: now });
    // The sponsor may have granted a lease until just now, so wait for it to expire as after a restart.
    sync.follower = Follower::after_restart(now);
    // Postpone copying from other members: one sponsor is enough, and another member's history may have a different
    // replication ID.
    sync.timers.copy_at = now.plus_us(MEMBER_SILENCE_US);
    None
}

/// Whether this node must recover: the voters regard it as the master, but it is outside the in-sync set. A node that
/// is shutting down, or has `sync-replication` disabled, does not recover.
fn is_needed(cx: &SyncContext<'_>, now: MonoTime) -> bool {
    cx.config.sync_replication
        && cx.shutdown_wait.is_none()
        && voting::is_excluded(cx.sync_replication.as_deref(), cx.replication, cx.debug)
        && voting::is_endorsed(cx.sync_replication.as_deref(), cx.cluster.as_deref(), now)
}

/// Prevents a recovery from starting before `until`.
fn postpone(sync: Option<&mut SyncReplication>, until: MonoTime) {
    if let Some(sync) = sync {
        sync.timers.recovery_at = sync.timers.recovery_at.max(until);
    }
}

/// The sponsor: an in-sync member that has recently shown that this master has all its data. Called in each step of a
/// master.
pub(super) fn poll_sponsor(cx: &mut SyncContext<'_>, now: MonoTime) -> Option<Sponsor> {
    // Postpone recovery if the set has members besides this master's former copy and the sponsor, because one of them
    // may be promotable. The deadline stops advancing once the voters have shown this master to be outside the set, so
    // such a member has `MEMBER_SILENCE_US` from then to ask for a sync.
    let has_other_members = cx.sync_replication.as_ref()?.record()?.members.len() > 2;
    if has_other_members && !voting::is_excluded(cx.sync_replication.as_deref(), cx.replication, cx.debug) {
        postpone(cx.sync_replication.as_deref_mut(), now.plus_us(MEMBER_SILENCE_US));
    }
    let SponsorContact { sponsor, heard_at } = cx.sync_replication.as_ref()?.sponsor?;
    (now.since(heard_at) < MEMBER_SILENCE_US).then_some(sponsor)
}

/// The host and port of a replica: those known to the cluster, or else those of its handshake.
fn address_of(cx: &SyncContext<'_>, client: ClientId, replica: &Replica) -> (String, u16) {
    let node = cx.cluster.as_ref().and_then(|cluster| {
        let id = NodeId::parse(&replica.node_id)?;
        let key = cluster.nodes().find(&id)?;
        cluster.nodes().get(key)
    });
    match node.map(|node| &node.address) {
        Some(address) if cx.config.tls_replication => (address.ip.clone(), address.tls_port),
        Some(address) => (address.ip.clone(), address.port),
        None => (cx.clients.replica_ip(cx.replication, client).to_owned(), replica.port),
    }
}

/// The checksum of the slots for which this replica can sponsor a master. None until its promise is on disk, and None
/// while a slot is migrating or importing, because the master would not learn of that state.
pub(super) fn sponsored_slots(
    sync_replication: Option<&SyncReplication>,
    cluster: Option<&Cluster>,
    debug: &DebugSwitches,
) -> Option<u64> {
    let saving = &sync_replication?.saving;
    // `registers_number` is the version of the state file that contains the newest promise. `is_needed` means that some
    // change has not been submitted for writing yet.
    let is_saved = !saving.is_needed && saving.file.written() >= saving.registers_number;
    let has_open_slots = cluster.is_some_and(|cluster| {
        let (is_migrating, is_importing) = cluster.has_open_slots();
        is_migrating || is_importing
    });
    let can_sponsor = is_saved && super::is_member(sync_replication, debug) && !has_open_slots;
    can_sponsor.then(|| slots_checksum(cluster))
}

/// A checksum of the slots of this node's shard. It detects a master with an outdated nodes.conf, which would delete
/// the keys of slots that the shard has gained since.
fn slots_checksum(cluster: Option<&Cluster>) -> u64 {
    let Some(cluster) = cluster else { return 0 };
    let nodes = cluster.nodes();
    // On a master, `my_master` is the node itself.
    let master = nodes.my_master().and_then(|key| nodes.get(key));
    master.map_or(0, |master| crc64(0, master.slots.as_bytes()))
}

/// Whether this client is a master that recovers from this member. If so, it may sync even though this replica's own
/// link is down. Admitting it also marks this replica's data as belonging to its current replication history.
pub fn admit_master(cx: &mut SyncContext<'_>, client: ClientId) -> bool {
    let Some(sync) = cx.sync_replication.as_deref() else { return false };
    let Some(requester) = cx.replication.replicas.get(client.0) else { return false };
    let is_same_shard = requester.introduction.as_ref().is_some_and(|master| master.shard == sync.stored.shard);
    // `offers` holds what the requester has announced in its handshake.
    let is_admitted =
        requester.offers.is_recovering && is_same_shard && super::is_member(cx.sync_replication.as_deref(), cx.debug);
    if is_admitted {
        // This replica's next PSYNC must name the replication ID under which it sends the data now. Without
        // `has_history` it would name none, and with `restored_db` it could name the older ID from its data files.
        cx.replication.has_history = true;
        cx.replication.restored_db = None;
    }
    is_admitted
}
