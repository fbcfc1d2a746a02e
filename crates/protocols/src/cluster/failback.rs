//! Failback: a replica that replaced its master before the node timeout returns the role, so that a restart leaves the
//! masters where they were.
//!
//! Only this *stand-in* remembers the former master, and only until its own role changes. It asks that node to start an
//! ordinary manual failover, once. Deliberately absent: the state of replication and of slot migrations, which the
//! server reports to `step_failback`.
//!
//! The message `KEEP` means "keep the master's role if you have it, or get it from me". A node sends it:
//!
//! - as a stand-in, to the former master, which would otherwise become a stand-in in turn during a rolling restart;
//! - to its successor at `SHUTDOWN FAILOVER`;
//! - in reply to a stand-in's message, if `cluster-failback` is disabled here.

use super::Cluster;
use super::failure::can_take_over;
use super::node::{MYSELF, Node, NodeId, NodeKey};
use super::wire::{Body, RunId, StatusFlags};
use crate::base::log;
use crate::base::time::{MonoTime, Now};

/// The module ID of the `KEEP` message. Earlier releases ignore it.
pub(super) const KEEP: [u8; 8] = *b"russetKP";
const KEEP_INTERVAL_US: u64 = 1_000_000;
/// How long a `KEEP` from a master counts. This covers a master that restarts and then yields.
const KEEP_VALID_US: u64 = 15_000_000;
/// How long the former master must have been in sync, and the cluster without an election or a migration.
const QUIET_US: u64 = 10_000_000;
/// A random addition to `QUIET_US`, so that the failbacks of several shards do not split the votes.
const JITTER_US: u64 = 2_000_000;
/// For this long after the quiet period, other failbacks may still make room on the former master's host.
const SPREAD_WAIT_US: u64 = 60_000_000;
/// A second crash within this time is a crash loop.
const CRASH_LOOP_US: u64 = 600_000_000;

/// How a master left before its replica was promoted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Departure {
    Shutdown,
    Crash,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Failback {
    is_disabled: bool,
    /// Set while this master is a stand-in.
    former: Option<FormerMaster>,
    /// The master that last sent `KEEP`, and when.
    keep: Option<(NodeKey, MonoTime)>,
    /// The master that this node last replaced after a crash, and when.
    last_crash: Option<(NodeKey, MonoTime)>,
}

#[derive(Clone, Copy, Debug)]
struct FormerMaster {
    key: NodeKey,
    /// The current epoch and the node's process during the quiet period, and the end of that period.
    quiet: Option<((u64, Option<RunId>), MonoTime)>,
    next_keep: MonoTime,
}

impl Cluster {
    /// The node to which this master is going to return its role.
    pub(crate) fn failback_target(&self) -> Option<NodeId> {
        Some(self.nodes.get(self.failback.former?.key)?.id)
    }

    /// Advances the failback; called periodically. `is_target_ready` is true if the target replicates this node and has
    /// its access bits, and no migration or pause is in progress here.
    pub(crate) fn step_failback(&mut self, now: Now, is_enabled: bool, is_target_ready: bool) {
        self.now = now;
        self.failback.is_disabled = !is_enabled;
        let Some(mut former) = self.failback.former.take().filter(|_| is_enabled) else { return };
        let Some(node) = self.nodes.get(former.key) else { return };
        let state = (self.current_epoch, node.process.status.run);
        let is_in_sync = node.process.is_in_sync;
        let shown = node.shown_at();
        let is_quiet = is_target_ready && self.is_quiet_for(node);
        let worsens_spread = self.worsens_spread(node);
        former.quiet = former.quiet.filter(|(known, _)| is_quiet && *known == state);
        if is_quiet && former.quiet.is_none() {
            former.quiet = Some((state, now.mono.plus_us(QUIET_US + self.rng.below(JITTER_US))));
        }
        if now.mono >= former.next_keep && self.send_signal(former.key, KEEP) {
            former.next_keep = now.mono.plus_us(KEEP_INTERVAL_US);
        }
        match former.quiet.map(|(_, until)| until).filter(|until| now.mono >= *until) {
            Some(_) if is_in_sync && !worsens_spread => {
                log::notice(&format!("Failing back to the former master {shown}"));
                self.send_to(former.key, Body::MfStart);
            }
            Some(until) if worsens_spread && now.mono.since(until) >= SPREAD_WAIT_US => log::notice(&format!(
                "Not failing back to the former master {shown}: its host or zone would have too many masters"
            )),
            _ => self.failback.former = Some(former),
        }
    }

    /// Makes this node, which has just replaced `master` before the node timeout, its stand-in.
    pub(super) fn stand_in_for(&mut self, master: NodeKey, departure: Departure) {
        let now = self.now.mono;
        let is_recent =
            |event: Option<(NodeKey, MonoTime)>, us| event.is_some_and(|(key, at)| key == master && now.since(at) < us);
        if is_recent(self.failback.keep.take(), KEEP_VALID_US) {
            return;
        }
        if departure == Departure::Crash && is_recent(self.failback.last_crash.replace((master, now)), CRASH_LOOP_US) {
            return log::notice("The former master has crashed twice within ten minutes; it will stay a replica");
        }
        self.failback.former = Some(FormerMaster { key: master, quiet: None, next_keep: now });
    }

    pub(super) fn cancel_failback(&mut self) {
        self.failback.former = None;
    }

    pub(super) fn is_failback_target(&self, key: NodeKey) -> bool {
        self.failback.former.is_some_and(|former| former.key == key)
    }

    pub(super) fn handle_keep(&mut self, sender: NodeKey) {
        if self.is_failback_target(sender) {
            return self.cancel_failback();
        }
        if self.nodes.myself().master == Some(sender) {
            self.failback.keep = Some((sender, self.now.mono));
            if self.failback.is_disabled {
                self.send_signal(sender, KEEP);
            }
        }
    }

    /// Could a failover to `target` run now, without competing with anything else in the cluster?
    fn is_quiet_for(&self, target: &Node) -> bool {
        let is_busy = |(key, node): (NodeKey, &Node)| {
            let flags = [StatusFlags::SHUTTING_DOWN, StatusFlags::ELECTING, StatusFlags::UNCONFIRMED];
            match self.is_linked(node) {
                true => flags.into_iter().any(|flag| node.process.status.has(flag)),
                false => key != MYSELF && node.is_voter(),
            }
        };
        self.nodes.myself().is_voter()
            && self.state.is_ok
            && !self.readiness.is_shutting_down
            && !self.is_failing_over()
            && self.has_open_slots() == (false, false)
            && !self.nodes.iter().any(is_busy)
            && target.master == Some(MYSELF)
            && can_take_over(target)
            && target.process.status.flags.durability() >= self.readiness.durability
    }

    /// Would the masters be spread less evenly over hosts or zones if `target` replaced this node?
    fn worsens_spread(&self, target: &Node) -> bool {
        let domains: [fn(&Node) -> &str; 2] = [|node| &node.address.ip, |node| &node.client_address.availability_zone];
        domains.into_iter().any(|domain_of| {
            let from = domain_of(self.nodes.myself());
            let to = domain_of(target);
            let count =
                |domain| self.nodes.iter().filter(|(_, node)| node.is_voter() && domain_of(node) == domain).count();
            !from.is_empty() && !to.is_empty() && from != to && count(to) >= count(from)
        })
    }
}
