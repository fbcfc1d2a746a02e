//! Failback: a replica that replaced its master before the node timeout returns the role, so that a restart leaves the
//! masters where they were.
//!
//! Only this *stand-in* remembers the former master, in nodes.conf. It forgets that node when its own role changes, after
//! `EXPIRY_US`, and once the node has been silent for so long that Redis would have replaced it too. After a restart of
//! the stand-in, the expiry begins again, and silence counts only once the node has been heard. Unless the stand-in
//! forgets the node, it asks it to start a manual failover with short timeouts.
//! Deliberately absent: the state of replication and of slot migrations, which the server reports to `step_failback`.
//!
//! ```text
//! stand-in ── the former master is ready ──> quiet period ── it ends ──> MFSTART is sent ──> writes pause
//!     ^                                           │                             │                 │
//!     └── a change in the cluster, or a transfer ─┴──── the request is ignored ─┴─── it fails ────┘
//! ```
//!
//! The message `KEEP` means "keep the master's role if you have it, or get it from me". A node sends it:
//!
//! - as a stand-in, to the former master, which would otherwise become a stand-in in turn during a rolling restart;
//! - to its successor at `SHUTDOWN FAILOVER`;
//! - in reply to a stand-in's message, if `cluster-failback` is disabled here.

use std::hash::{DefaultHasher, Hash, Hasher};

use super::failure::can_take_over;
use super::node::{MYSELF, Node, NodeFlags, NodeId, NodeKey};
use super::wire::{Body, RunId, StatusFlags};
use super::{Cluster, SaveNeed};
use crate::base::{MonoTime, Now, log};

/// The module ID of the `KEEP` message. Redis and Valkey ignore it.
pub(super) const KEEP: [u8; 8] = *b"russetKP";
const KEEP_INTERVAL_US: u64 = 1_000_000;
/// How long a `KEEP` from a master counts. This covers a master that restarts and then yields.
const KEEP_VALID_US: u64 = 15_000_000;
/// How long the former master must have been in sync, and the cluster without a change of its slots or members.
const QUIET_US: u64 = 10_000_000;
/// A random addition to `QUIET_US`, so that the failbacks of several shards do not split the votes.
const JITTER_US: u64 = 2_000_000;
/// For this long after the quiet period, other failbacks may still make room on the former master's host.
const SPREAD_WAIT_US: u64 = 60_000_000;
/// A second crash within this time is a crash loop.
const CRASH_LOOP_US: u64 = 600_000_000;
/// A failback that has not begun this long after the promotion is abandoned.
const EXPIRY_US: u64 = 600_000_000;
/// The delays after the first and the second failed attempt. The third attempt is the last.
const RETRY_DELAYS_US: [u64; 2] = [20_000_000, 240_000_000];
/// The candidate of a failback aborts it after this time. No operator has asked for the pause, so it must be short.
pub(super) const CANDIDATE_TIMEOUT_US: u64 = 1_500_000;
/// The stand-in starts to revoke a failback after this time, which leaves a second of three for the arbitration.
pub(super) const REVOCATION_DELAY_US: u64 = 2_000_000;

/// The server's settings and state that a failback depends on.
#[derive(Clone, Copy, Debug)]
pub struct FailbackFacts {
    pub is_enabled: bool,
    /// The value of `cluster-failback-window`.
    pub window_ms: u32,
    /// True if the target replicates this node, and no migration, restore or pause is in progress here.
    pub is_target_ready: bool,
    /// True if this node is sending a snapshot, which a change of its role would abort.
    pub is_transferring: bool,
}

/// How a master left before its replica was promoted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Departure {
    Shutdown,
    Crash,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Failback {
    is_disabled: bool,
    /// See `FailbackFacts`.
    pub(super) is_transferring: bool,
    /// Was this master's latest pause of writes for a failback?
    has_paused: bool,
    /// See `is_role_change_unasked`.
    pub(super) is_role_change_unasked: bool,
    /// Set while this master is a stand-in.
    former: Option<FormerMaster>,
    /// The master that last sent `KEEP`, and when.
    keep: Option<MasterEvent>,
    /// The master that this node last replaced after a crash, and when.
    last_crash: Option<MasterEvent>,
}

/// The part of a pending failback that nodes.conf holds.
#[derive(Clone, Copy, Debug)]
pub(super) struct StoredFailback {
    pub(super) former_master: NodeKey,
    /// How often the stand-in has paused writes for this failback.
    pub(super) attempts: usize,
}

#[derive(Clone, Copy, Debug)]
struct FormerMaster {
    key: NodeKey,
    attempts: usize,
    next_attempt_at: MonoTime,
    quiet: Option<QuietPeriod>,
    /// When `KEEP` is sent to the node again.
    next_keep: MonoTime,
    expires_at: MonoTime,
    /// When the node was last asked to take over.
    asked_at: Option<MonoTime>,
}

impl FormerMaster {
    /// None if the attempts are used up.
    fn new(stored: StoredFailback, now: MonoTime) -> Option<FormerMaster> {
        let delay_us = match stored.attempts {
            0 => 0,
            attempts => *RETRY_DELAYS_US.get(attempts - 1)?,
        };
        Some(FormerMaster {
            key: stored.former_master,
            attempts: stored.attempts,
            next_attempt_at: now.plus_us(delay_us),
            quiet: None,
            next_keep: now,
            expires_at: now.plus_us(EXPIRY_US),
            asked_at: None,
        })
    }
}

/// A time without changes in the cluster, which must pass before the failback.
#[derive(Clone, Copy, Debug)]
struct QuietPeriod {
    /// The current epoch at the start of the period.
    epoch: u64,
    /// The `layout_hash` at the start of the period.
    layout: u64,
    /// The former master's process at the start of the period.
    run: Option<RunId>,
    ends_at: MonoTime,
}

/// Something that a master did, and when.
#[derive(Clone, Copy, Debug)]
struct MasterEvent {
    master: NodeKey,
    at: MonoTime,
}

impl Cluster {
    /// The node to which this master is going to return its role.
    pub fn failback_target(&self) -> Option<NodeId> {
        Some(self.nodes.get(self.failback.former?.key)?.id)
    }

    pub(super) fn stored_failback(&self) -> Option<StoredFailback> {
        let former = self.failback.former?;
        Some(StoredFailback { former_master: former.key, attempts: former.attempts })
    }

    /// Continues the failback that nodes.conf records.
    pub(super) fn restore_failback(&mut self, stored: StoredFailback) {
        if self.nodes.myself().is_voter() && stored.former_master != MYSELF {
            self.failback.former = FormerMaster::new(stored, self.now.mono);
        }
    }

    /// Was this node's latest promotion or demotion caused by a restart or a failback? Redis changes roles only at an
    /// operator's request or after the node timeout.
    pub fn is_role_change_unasked(&self) -> bool {
        self.failback.is_role_change_unasked
    }

    /// Advances the failback; called periodically.
    pub fn step_failback(&mut self, now: Now, facts: FailbackFacts) {
        self.now = now;
        self.failback.is_disabled = !facts.is_enabled;
        self.failback.is_transferring = facts.is_transferring;
        if !facts.is_enabled || self.failback_target().is_none() {
            self.cancel_failback();
            return;
        }
        self.cancel_overdue_failback(facts.window_ms);
        let Some(mut former) = self.failback.former else { return };
        let is_ready = facts.is_target_ready && !facts.is_transferring;
        former.quiet = if is_ready { self.continue_quiet_period(former) } else { None };
        if now.mono >= former.next_keep {
            let is_sent = self.send_signal(former.key, KEEP);
            if is_sent {
                former.next_keep = now.mono.plus_us(KEEP_INTERVAL_US);
            }
        }
        self.failback.former = Some(former);
        if let Some(period) = former.quiet
            && now.mono >= period.ends_at
        {
            self.try_failback(former, period);
        }
    }

    /// Cancels the failback if the former master has been silent for longer than the window, or the failback has
    /// expired. A node that returns so late stays a replica in Redis, where it does no harm if its restart has
    /// discarded unsaved settings.
    fn cancel_overdue_failback(&mut self, window_ms: u32) {
        let Some(former) = self.failback.former else { return };
        let Some(node) = self.nodes.get(former.key) else { return };
        let window_us = self.settings.contact_timeout_us().max(u64::from(window_ms) * 1000);
        // Only the target of a failback from nodes.conf can be unheard. Its host may boot much later than this one,
        // and Redis would not have elected a replica that has restarted too.
        let is_away = node.process.is_heard && self.now.mono.since(node.data_received) > window_us;
        let why = if is_away {
            format!("it has been away for more than {} ms (see cluster-failback-window)", window_us / 1000)
        } else if self.now.mono > former.expires_at {
            "the failback could not start within ten minutes".to_owned()
        } else {
            return;
        };
        log::notice(&format!("Not failing back to the former master {}: {why}", node.shown_with_address()));
        self.cancel_failback();
    }

    /// Returns the running quiet period, or starts a new one. None if the cluster is not quiet.
    fn continue_quiet_period(&mut self, former: FormerMaster) -> Option<QuietPeriod> {
        let node = self.nodes.get(former.key)?;
        if !self.is_quiet_for(node) {
            return None;
        }
        let epoch = self.current_epoch;
        let run = node.process.status.run;
        let layout = self.layout_hash();
        // An election, a change of slots or members, or a restart of the former master begins a new quiet period.
        if former.quiet.is_some_and(|period| period.epoch == epoch && period.layout == layout && period.run == run) {
            return former.quiet;
        }
        let earliest_end = self.now.mono.plus_us(QUIET_US).max(former.next_attempt_at);
        Some(QuietPeriod { epoch, layout, run, ends_at: earliest_end.plus_us(self.rng.below(JITTER_US)) })
    }

    pub(super) fn restart_quiet_period(&mut self) {
        if let Some(former) = &mut self.failback.former {
            former.quiet = None;
        }
    }

    /// A hash of the members with their masters and slot counts. Most changes of these raise no epoch.
    fn layout_hash(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        for (_, node) in self.nodes.iter().filter(|(_, node)| !node.flags.has(NodeFlags::HANDSHAKE)) {
            let master = node.master.and_then(|key| self.nodes.get(key));
            (node.id.as_bytes(), master.map(|master| master.id.as_bytes()), node.slot_count).hash(&mut hasher);
        }
        hasher.finish()
    }

    /// After the quiet period, asks the former master to take over as soon as it is in sync. A failback that would
    /// spread the masters less evenly over hosts or zones is postponed, and abandoned after `SPREAD_WAIT_US`.
    fn try_failback(&mut self, former: FormerMaster, period: QuietPeriod) {
        let Some(node) = self.nodes.get(former.key) else { return };
        let shown = node.shown_with_address();
        if self.worsens_spread(node) {
            if self.now.mono.since(period.ends_at) >= SPREAD_WAIT_US {
                log::notice(&format!(
                    "Not failing back to the former master {shown}: its host or zone would have too many masters"
                ));
                self.cancel_failback();
            }
        } else if node.process.is_in_sync {
            log::notice(&format!("Failing back to the former master {shown}"));
            self.send_to(former.key, Body::MfStart);
            // A target that is busy ignores the request, and is asked again after another quiet period.
            self.failback.former = Some(FormerMaster { quiet: None, asked_at: Some(self.now.mono), ..former });
        }
    }

    /// Records that this master pauses writes for `candidate`, and returns whether that failover is a failback.
    pub(super) fn note_pause_for(&mut self, candidate: NodeKey) -> bool {
        let is_asked = self.failback.former.is_some_and(|former| former.key == candidate && former.asked_at.is_some());
        let is_failback = is_asked && !self.readiness.is_shutting_down;
        self.failback.has_paused = is_failback;
        if is_failback {
            self.count_attempt();
        }
        is_failback
    }

    /// Plans the next attempt, in case the current one fails. Without an arbitration, a failure costs the full pause, so
    /// there is only one attempt.
    fn count_attempt(&mut self) {
        let Some(former) = self.failback.former else { return };
        self.cancel_failback();
        if self.can_arbitrate_with(former.key) {
            let stored = StoredFailback { former_master: former.key, attempts: former.attempts + 1 };
            let next = FormerMaster::new(stored, self.now.mono);
            self.failback.former = next.map(|next| FormerMaster { expires_at: former.expires_at, ..next });
        }
    }

    /// Records why this master becomes a replica, and ends its time as a stand-in.
    pub(super) fn note_demotion(&mut self) {
        let is_failback = self.failback.has_paused && self.is_failing_over();
        // A restarted master accepts clients before it yields, or learns that it has been replaced.
        let is_replaced_early = self.is_fenced() || self.in_sync.is_excluded;
        self.failback.is_role_change_unasked = is_failback || is_replaced_early;
        self.failback.has_paused = false;
        self.cancel_failback();
    }

    /// Makes this node, which is replacing `master` before the node timeout, its stand-in. There is no failback if
    /// that master has recently sent `KEEP`, or is in a crash loop.
    pub(super) fn stand_in_for(&mut self, master: NodeKey, departure: Departure) {
        let now = self.now.mono;
        let is_within = |event: MasterEvent, window_us: u64| event.master == master && now.since(event.at) < window_us;
        let keep = self.failback.keep.take();
        if keep.is_some_and(|keep| is_within(keep, KEEP_VALID_US)) {
            return;
        }
        if departure == Departure::Crash {
            let is_crash_loop = self.failback.last_crash.is_some_and(|crash| is_within(crash, CRASH_LOOP_US));
            self.failback.last_crash = Some(MasterEvent { master, at: now });
            if is_crash_loop {
                log::notice("The former master has crashed twice within ten minutes; it will stay a replica");
                return;
            }
        }
        self.failback.former = FormerMaster::new(StoredFailback { former_master: master, attempts: 0 }, now);
    }

    /// Is a failback pending that has not begun, so that its cancellation keeps this node's role?
    pub(super) fn can_cancel_failback(&self) -> bool {
        let Some(former) = self.failback.former else { return false };
        let awaits_reply = former.asked_at.is_some_and(|at| self.now.mono.since(at) < CANDIDATE_TIMEOUT_US);
        !awaits_reply && !self.is_failing_over()
    }

    pub(super) fn cancel_failback(&mut self) {
        if self.failback.former.take().is_some() {
            self.save_later(SaveNeed::Lazy);
        }
    }

    pub(super) fn is_failback_target(&self, key: NodeKey) -> bool {
        self.failback.former.is_some_and(|former| former.key == key)
    }

    /// Handles `KEEP`. From the former master, it cancels the failback. From this replica's master, it is remembered,
    /// so that a promotion within `KEEP_VALID_US` is permanent.
    pub(super) fn handle_keep(&mut self, sender: NodeKey) {
        if self.is_failback_target(sender) {
            self.cancel_failback();
            return;
        }
        if self.nodes.myself().master == Some(sender) {
            self.failback.keep = Some(MasterEvent { master: sender, at: self.now.mono });
            if self.failback.is_disabled {
                // The sender may be this node's stand-in. The reply cancels its failback.
                self.send_signal(sender, KEEP);
            }
        }
    }

    /// Could a failover to `target` run now, without competing with anything else in the cluster?
    fn is_quiet_for(&self, target: &Node) -> bool {
        let is_serving = self.nodes.myself().is_voter() && self.state.is_ok && !self.readiness.is_shutting_down;
        let is_idle = !self.is_failing_over() && self.migrating.is_empty() && self.importing.is_empty();
        let is_target_eligible =
            target.master == Some(MYSELF) && can_take_over(target) && !self.may_be_cut_off_from_voter(target);
        let is_target_as_durable = target.process.status.flags.durability() >= self.readiness.durability;
        let is_cluster_stable = !self.nodes.iter().any(|(key, node)| self.may_change_role(key, node));
        is_serving && is_idle && is_target_eligible && is_target_as_durable && is_cluster_stable
    }

    /// Is this node in a shutdown, an election or a restart, or is it a voter that has disconnected?
    fn may_change_role(&self, key: NodeKey, node: &Node) -> bool {
        if !self.is_linked(node) {
            return key != MYSELF && node.is_voter();
        }
        let flags = [StatusFlags::SHUTTING_DOWN, StatusFlags::ELECTING, StatusFlags::UNCONFIRMED];
        flags.into_iter().any(|flag| node.process.status.has(flag))
    }

    /// Would the masters be spread less evenly over hosts or zones if `target` replaced this node?
    fn worsens_spread(&self, target: &Node) -> bool {
        self.worsens_spread_over(target, |node| &node.address.ip)
            || self.worsens_spread_over(target, |node| &node.client_address.availability_zone)
    }

    /// As `worsens_spread`, for one kind of failure domain. An empty name means that the domain is unknown.
    fn worsens_spread_over(&self, target: &Node, domain_of: fn(&Node) -> &str) -> bool {
        let from = domain_of(self.nodes.myself());
        let to = domain_of(target);
        if from.is_empty() || to.is_empty() || from == to {
            return false;
        }
        let master_count =
            |domain| self.nodes.iter().filter(|(_, node)| node.is_voter() && domain_of(node) == domain).count();
        // The counts are those before the move. If they are equal, `to` would then have two masters more than `from`.
        master_count(to) >= master_count(from)
    }
}
