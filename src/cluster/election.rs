//! A replica takes over from a master that has failed: by the votes of a majority of the masters with slots, each of which votes
//! once in an epoch.
//!
//! The replica with the newest data should win, so each waits the longer the more siblings are ahead of it (its rank).
//! Siblings that know of the failure say so in their headers, with their offsets: once all have, the first one need not wait.
//! Masters that fail together would split the votes of one epoch, so their replicas begin one after another.

use std::collections::BTreeSet;

use super::failure::can_take_over;
use super::node::{MYSELF, Node, NodeFlags, NodeId, NodeKey};
use super::wire::{Body, Header, MessageFlags};
use super::{Cluster, SaveNeed};
use crate::base::log;
use crate::base::time::MonoTime;

/// The longest a rank waits, as long as not all siblings have told their offsets.
const DELAY_US_MAX: u64 = 500_000;
/// Between the elections of masters that failed together: longer than an epoch takes to become known.
const STAGGER_US: u64 = 30_000;
/// How long the first attempt waits for votes. Each further one waits twice as long, up to four node timeouts.
const FIRST_PATIENCE_US: u64 = 1_000_000;
/// Epochs by which a replica goes ahead to replace a master that has not agreed. A master takes one or two epochs without votes when
/// it claims slots, and may crash or be cut off before anybody hears of that. Its return must not win against the successor.
pub(super) const EPOCHS_AHEAD: u64 = 8;

/// Whose data a replica holds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Data {
    /// Loaded at the start, before any link to the master.
    #[default]
    Loaded,
    /// Of this shard: it was in step with its master once.
    OfShard,
    /// Of another shard: it never was in step with this master.
    Foreign,
}

#[derive(Clone, Debug, Default)]
enum Phase {
    #[default]
    Idle,
    /// Waits for its turn.
    Planned { since: MonoTime, jitter_us: u64 },
    /// Has asked for votes.
    Asked { epoch: u64, until: MonoTime, votes: BTreeSet<NodeKey> },
}

/// This replica's attempts to take over.
#[derive(Clone, Debug, Default)]
pub(super) struct Election {
    phase: Phase,
    /// How many attempts found no majority.
    attempts: u32,
    data: Data,
    /// When the data were last in step with a master of this shard.
    in_step_at: Option<MonoTime>,
    /// Was it logged that the data are too old?
    has_told_why_not: bool,
}

impl Election {
    /// Does the offset of this replica say anything about this shard?
    pub(super) fn has_data_of_shard(&self) -> bool {
        self.data != Data::Foreign
    }

    /// A new master: the data are of its shard, or are not yet.
    pub(super) fn reset(&mut self, is_same_shard: bool) {
        let (data, in_step_at) = if is_same_shard { (self.data, self.in_step_at) } else { (Data::Foreign, None) };
        *self = Election { data, in_step_at, ..Election::default() };
    }

    /// This node is a master, or in step with one: what it holds is this shard's.
    pub(super) fn own_data(&mut self, now: MonoTime) {
        (self.data, self.in_step_at) = (Data::OfShard, Some(now));
    }
}

impl Cluster {
    /// Goes on with the takeover from this replica's master, if there is reason for one.
    pub(super) fn election_step(&mut self) {
        let Some(master_key) = self.nodes.myself().master else { return };
        if self.local.is_master_link_up {
            self.election.own_data(self.now.mono);
        }
        let Some(master) = self.nodes.get(master_key) else { return };
        let is_manual = self.manual.can_start();
        let has_failed = master.flags.has(NodeFlags::FAIL) && !self.settings.replica_no_failover;
        if master.slot_count == 0 || !is_manual && (!has_failed || !self.is_data_fresh()) {
            self.election.phase = Phase::Idle;
            self.election.attempts = 0;
            self.election.has_told_why_not &= has_failed;
            return;
        }
        let now = self.now.mono;
        if let Phase::Asked { until, epoch, .. } = &self.election.phase {
            if now < *until {
                return self.wake_at(*until);
            }
            log::notice(&format!("The election for epoch {epoch} found no majority in time"));
            self.election.attempts += 1;
            self.election.phase = Phase::Idle;
        }
        if matches!(self.election.phase, Phase::Idle) {
            self.plan_election(is_manual);
        }
        if let Phase::Planned { since, jitter_us } = self.election.phase {
            let start = if is_manual { now } else { self.election_start(master_key, since, jitter_us) };
            if now < start { self.wake_at(start) } else { self.ask_for_votes(master_key, is_manual) }
        }
    }

    fn plan_election(&mut self, is_manual: bool) {
        let (since, jitter_us) = (self.now.mono, self.rng.below(self.delay_us().max(1)));
        self.election.phase = Phase::Planned { since, jitter_us };
        if !is_manual {
            let (rank, offset) = (self.rank(), self.my_offset());
            log::notice(&format!(
                "Start of election planned, since my master has failed (rank #{rank}, offset {offset})"
            ));
            let siblings = self.siblings().map(|(key, _)| key).collect::<Vec<_>>();
            self.send_pongs(&siblings);
        }
    }

    fn delay_us(&self) -> u64 {
        DELAY_US_MAX.min(self.settings.node_timeout_us() / 30)
    }

    /// When is it this replica's turn, as far as is known?
    fn election_start(&self, master: NodeKey, since: MonoTime, jitter_us: u64) -> MonoTime {
        let failed = self.nodes.iter().filter(|(_, node)| node.is_voter() && node.flags.has(NodeFlags::FAIL));
        let id = self.nodes.get(master).map(|master| master.id);
        let turn = failed.filter(|(_, node)| Some(node.id) < id).count() as u64;
        let (rank, delay_us) = (self.rank(), self.delay_us());
        // Whoever lost the last election to another one's leaves the next turn to chance.
        let retry_us = if self.election.attempts > 0 { jitter_us } else { 0 };
        let has_heard_all = self.siblings().all(|(_, node)| node.flags.has(NodeFlags::MY_MASTER_FAILED));
        let wait_us = if rank == 0 && has_heard_all { 0 } else { delay_us + jitter_us + 2 * delay_us * rank };
        since.plus_us(wait_us + retry_us + turn * STAGGER_US)
    }

    /// The other replicas of this replica's master that might take over.
    fn siblings(&self) -> impl Iterator<Item = (NodeKey, &Node)> {
        let master = self.nodes.myself().master;
        let replicas = self.nodes.iter().filter(move |(_, node)| node.is_replica() && node.master == master);
        replicas.filter(|(key, node)| *key != MYSELF && can_take_over(node))
    }

    /// How many siblings are ahead of this replica? At equal offsets the smaller id is.
    fn rank(&self) -> u64 {
        let mine = (std::cmp::Reverse(self.my_offset()), self.nodes.myself().id);
        self.siblings().filter(|(_, node)| (std::cmp::Reverse(node.repl_offset), node.id) < mine).count() as u64
    }

    /// Are this replica's data new enough to take over?
    fn is_data_fresh(&mut self) -> bool {
        if self.local.is_incomplete {
            if !std::mem::replace(&mut self.election.has_told_why_not, true) {
                log::warning("Currently unable to failover: a full sync has not ended, so most data may be missing.");
            }
            return false;
        }
        let factor = self.settings.replica_validity_factor;
        let timeout_us = self.settings.node_timeout_us();
        let allowed_us =
            (self.settings.repl_ping_replica_period_ms * 1000).saturating_add(timeout_us.saturating_mul(factor));
        // A new master of the shard may fail before there was a link to it: the data are as old as the last one's link then.
        let down_since = self.local.master_link_down_since.or(self.election.in_step_at);
        let is_recent = self.local.is_master_link_up
            || down_since.is_some_and(|since| self.now.mono.since(since).saturating_sub(timeout_us) <= allowed_us);
        let is_fresh = self.election.data != Data::Foreign && (factor == 0 || is_recent);
        if !is_fresh && !std::mem::replace(&mut self.election.has_told_why_not, true) {
            log::warning(
                "Currently unable to failover: Disconnected from master for longer than allowed. Please check the \
                 'cluster-replica-validity-factor' configuration option.",
            );
        }
        is_fresh
    }

    fn ask_for_votes(&mut self, master: NodeKey, is_manual: bool) {
        self.current_epoch += if self.manual.is_agreed() { 1 } else { EPOCHS_AHEAD };
        let epoch = self.current_epoch;
        let longest_us = self.settings.node_timeout_us().saturating_mul(4).max(FIRST_PATIENCE_US);
        let patience_us = (FIRST_PATIENCE_US << self.election.attempts.min(10)).min(longest_us);
        let until = self.now.mono.plus_us(patience_us);
        self.election.phase = Phase::Asked { epoch, until, votes: BTreeSet::new() };
        self.wake_at(until);
        self.touch(SaveNeed::Synced);
        log::notice(&format!("Starting a failover election for epoch {epoch}."));
        let mut header = self.header();
        if is_manual {
            header.message_flags = header.message_flags.or(MessageFlags::FORCE_ACK);
        }
        let failed = self.nodes.get(master).filter(|master| master.flags.has(NodeFlags::FAIL)).map(|master| master.id);
        for key in self.linked_nodes() {
            // Who has not heard of the failure would not vote.
            if let Some(failed) = failed {
                self.send_to(key, Body::Fail(failed));
            }
            self.send_saved(key, header.clone(), Body::AuthRequest);
        }
    }

    /// A replica asks for this node's vote.
    pub(super) fn handle_auth_request(&mut self, sender: NodeKey, header: &Header) {
        if !self.nodes.myself().is_voter() {
            return;
        }
        let Some(shown) = self.nodes.get(sender).map(Node::shown) else { return };
        let epoch = header.current_epoch;
        if let Some(why) = self.refuses_vote(sender, header) {
            return log::notice(&format!("Failover auth denied to {shown} for epoch {epoch}: {why}"));
        }
        self.last_vote_epoch = self.current_epoch;
        self.touch(SaveNeed::Synced);
        log::notice(&format!("Failover auth granted to {shown} for epoch {epoch}"));
        let header = self.header();
        self.send_saved(sender, header, Body::AuthAck);
    }

    fn refuses_vote(&self, sender: NodeKey, header: &Header) -> Option<String> {
        if header.current_epoch < self.current_epoch {
            return Some(format!("its epoch is over, this is {}", self.current_epoch));
        }
        if self.last_vote_epoch == self.current_epoch {
            return Some("already voted in this epoch".to_owned());
        }
        let node = self.nodes.get(sender)?;
        let Some(master) = node.master.filter(|_| node.is_replica()).and_then(|master| self.nodes.get(master)) else {
            return Some("it is no replica of a known master".to_owned());
        };
        if !master.flags.has(NodeFlags::FAIL) && !header.message_flags.has(MessageFlags::FORCE_ACK) {
            return Some("its master is up".to_owned());
        }
        let newer = header.slots.iter().find(|slot| {
            let owner = self.nodes.owner(*slot).and_then(|owner| self.nodes.get(owner));
            owner.is_some_and(|owner| owner.config_epoch > header.config_epoch)
        });
        newer.map(|slot| format!("slot {slot} has an owner with a newer claim"))
    }

    /// A master gives its vote.
    pub(super) fn handle_auth_ack(&mut self, sender: NodeKey, header: &Header) {
        let is_voter = self.nodes.get(sender).is_some_and(Node::is_voter);
        let quorum = self.nodes.quorum();
        let Phase::Asked { epoch, votes, .. } = &mut self.election.phase else { return };
        if !is_voter || header.current_epoch < *epoch {
            return;
        }
        votes.insert(sender);
        if votes.len() >= quorum {
            let epoch = *epoch;
            log::notice("Failover election won: I'm the new master.");
            log::notice(&format!("configEpoch set to {epoch} after successful failover"));
            self.take_over(epoch);
        }
    }

    /// Becomes the master of all slots of this replica's master.
    pub(super) fn take_over(&mut self, config_epoch: u64) {
        let Some(master) = self.nodes.myself().master else { return };
        let slots = self.nodes.get(master).map(|master| master.slots.clone()).unwrap_or_default();
        self.become_master();
        self.nodes.myself_mut().config_epoch = config_epoch;
        slots.iter().for_each(|slot| self.nodes.assign(slot, Some(MYSELF)));
        self.touch(SaveNeed::Synced);
        self.announce_claim();
    }

    /// Becomes a master, without slots so far.
    pub(super) fn become_master(&mut self) {
        let myself = self.nodes.myself_mut();
        myself.flags = myself.flags.without(NodeFlags::REPLICA).or(NodeFlags::MASTER).or(NodeFlags::MIGRATE_TO);
        myself.master = None;
        self.election.reset(true);
        self.end_manual_failover();
        self.touch(SaveNeed::Synced);
    }

    /// Becomes a replica of this master, or goes on as one of another.
    pub(super) fn replicate_node(&mut self, master: NodeKey) {
        let Some(shard_id) = self.nodes.get(master).map(|master| master.shard_id) else { return };
        let was_master = self.nodes.myself().is_master();
        if was_master {
            self.nodes.disown(MYSELF);
            self.election.own_data(self.now.mono);
        }
        let myself = self.nodes.myself_mut();
        myself.flags = myself.flags.without(NodeFlags::MASTER.or(NodeFlags::MIGRATE_TO)).or(NodeFlags::REPLICA);
        myself.master = Some(master);
        let former: NodeId = std::mem::replace(&mut myself.shard_id, shard_id);
        self.election.reset(former == shard_id);
        // What the server has said was about the former master.
        self.local.is_master_link_up = false;
        self.migrating.clear();
        self.importing.clear();
        self.end_manual_failover();
        self.has_news = true;
        self.touch(SaveNeed::Synced);
    }
}
