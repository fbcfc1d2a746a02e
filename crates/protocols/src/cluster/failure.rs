//! Failure detection. A node that is silent for the node timeout is marked `fail?` locally. Once a majority of the
//! masters with slots agree, it is marked `fail`, and the first node to see that majority broadcasts it.
//!
//! ```text
//! healthy ── silent ──> fail? ── a majority of reports ──> fail
//! healthy or fail? ── a FAIL message ──> fail
//! fail? or fail ── a pong ──> healthy    (a failed master with slots only after its replicas had time to take over)
//! ```
//!
//! A node without slots is marked `fail?` as soon as its process is gone, so that clients stop using it. A master with
//! slots is not marked early, because `fail` would take the cluster down even if no election can succeed. Its replica
//! is elected without the flag (`candidacy`).
//!
//! The *voters* are the masters with slots. A node is *suspect* if it is marked `fail?` (`PFAIL`) or `fail`.

use super::node::{MYSELF, Node, NodeFlags, NodeId, NodeKey};
use super::wire::{Body, Kind};
use super::{CRON_US, Cluster, Event, SaveNeed};
use crate::base::{MonoTime, log};

/// The number of masters that are notified immediately when a node is suspected. Each of them can then collect a
/// majority of failure reports.
const COLLECTORS: usize = 3;
/// If a failed master has restarted and still owns its slots, its `FAIL` flag may be cleared this many microseconds
/// after the failure. A replica that was able to take over would have done so by then.
const REFUSED_UNDO_US: u64 = 5_000_000;
/// A cron run that is later than this shows that this node was frozen or blocked.
const LATE_CRON_US: u64 = 2 * CRON_US;

/// The latest time in which this node could not exchange packets. The silence of other nodes proves nothing then.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Absence {
    /// Is the server holding all packets, because its disk hangs?
    pub(super) is_silent: bool,
    began: MonoTime,
    ended: MonoTime,
}

impl Absence {
    /// Records a cron run that was due at `due`. Each late run is an absence of its own, so that a node whose turns are
    /// all slow still detects failures.
    pub(super) fn note_cron(&mut self, due: MonoTime, now: MonoTime) {
        if self.is_silent {
            self.ended = now;
        } else if now.since(due) > LATE_CRON_US {
            let continues_silence = self.ended >= due;
            if !continues_silence {
                self.began = due;
            }
            self.ended = now;
        }
    }

    /// The part of the absence that lies after `start`.
    fn duration_us_since(self, start: MonoTime) -> u64 {
        self.ended.since(self.began.max(start))
    }
}

impl Cluster {
    /// Records whether the server holds all packets. They may arrive much later, so they report no failure meanwhile.
    pub fn set_silent(&mut self, now: MonoTime, is_silent: bool) {
        if self.absence.is_silent {
            self.absence.ended = now;
        } else if is_silent {
            self.absence.began = now;
        }
        self.absence.is_silent = is_silent;
    }

    /// Marks unresponsive nodes as `fail?` or `fail`, and reopens links that have been silent for half the timeout.
    pub(super) fn failure_cron(&mut self) {
        let now = self.now.mono;
        // This is the node timeout, but at least 500 ms.
        let timeout_us = self.settings.contact_timeout_us();
        for key in self.nodes.other_keys() {
            let Some(node) = self.nodes.get(key) else { continue };
            if node.flags.has(NodeFlags::HANDSHAKE) {
                continue;
            }
            // A node without a link or an address has an unanswered ping too, so the same timeout applies to it.
            let Some(ping) = node.ping_sent else { continue };
            let silent_since = ping.mono.max(node.data_received);
            let silence_us = now.since(silent_since).saturating_sub(self.absence.duration_us_since(silent_since));
            let link = node.link.and_then(|link| self.links.get(link));
            let is_link_old = link.is_some_and(|link| now.since(link.created.mono) > timeout_us / 2);
            let is_stuck = is_link_old && silence_us > timeout_us / 2;
            if silence_us > timeout_us && !node.is_suspect() {
                log::verbose(&format!("*** NODE {} possibly failing", node.shown()));
                self.suspect(key);
            }
            if is_stuck {
                // Reconnect, in case only the connection is broken and the node is healthy.
                self.reconnect(key);
            }
            self.suspect_if_exited(key);
            self.fail_if_majority(key);
        }
    }

    /// Marks a node as `fail?`. A voter also reports that to the `COLLECTORS` healthy voters with the smallest IDs.
    fn suspect(&mut self, key: NodeKey) {
        let Some(node) = self.nodes.get_mut(key) else { return };
        node.flags = node.flags.or(NodeFlags::PFAIL);
        self.mark_changed(SaveNeed::Lazy);
        if self.nodes.myself().is_voter() {
            let voters = self.nodes.iter().filter(|(_, node)| node.is_voter() && !node.is_suspect());
            let mut masters: Vec<(NodeId, NodeKey)> = voters.map(|(key, node)| (node.id, key)).collect();
            masters.sort_unstable();
            for (_, key) in masters.into_iter().take(COLLECTORS) {
                // The gossip in a heartbeat includes every `fail?` node, so the pong is the failure report.
                self.send_heartbeat(key, Kind::Pong);
            }
        }
    }

    /// Records and logs the exit of a node whose process is gone. A node without slots is also marked `fail?`, or
    /// `fail` if a majority agrees.
    pub(super) fn suspect_if_exited(&mut self, key: NodeKey) {
        let is_process_gone = self.nodes.get(key).is_some_and(|node| self.is_process_gone(node));
        let Some(node) = self.nodes.get_mut(key) else { return };
        if !is_process_gone || node.flags.has(NodeFlags::HANDSHAKE) {
            return;
        }
        // `is_refusing` records the exit until the node answers again.
        if !node.is_refusing {
            node.is_refusing = true;
            log::notice(&format!(
                "Node {} closed its links and refuses connections: its process has exited",
                node.shown_with_address()
            ));
        }
        if node.is_suspect() || node.is_voter() {
            return;
        }
        self.suspect(key);
        self.fail_if_majority(key);
    }

    /// Clears the failure flags that nodes.conf recorded for masters with slots. They may be arbitrarily old, and would
    /// trigger an election.
    pub(super) fn forget_saved_failures(&mut self) {
        for (_, node) in self.nodes.others_mut().filter(|(_, node)| node.is_voter()) {
            forget_failure(node);
        }
    }

    /// Handles the report of the master `reporter` that the node `about` is failing or healthy, as `flags` indicate.
    pub(super) fn handle_report(&mut self, reporter: NodeKey, about: NodeKey, flags: NodeFlags) {
        let now = self.now.mono;
        let Some(shown) = self.nodes.get(reporter).map(Node::shown) else { return };
        let Some(node) = self.nodes.get_mut(about) else { return };
        if flags.has(NodeFlags::PFAIL.or(NodeFlags::FAIL)) {
            let earlier_report = node.failure_reports.insert(reporter, now);
            if earlier_report.is_none() {
                log::verbose(&format!("Node {shown} reported node {} as not reachable.", node.shown()));
            }
            self.fail_if_majority(about);
        } else if node.failure_reports.remove(&reporter).is_some() {
            log::verbose(&format!("Node {shown} reported node {} is back online.", node.shown()));
        }
    }

    /// Discards the expired reports about a node, and returns the number of other voters that report it as failing.
    pub(super) fn failure_reports(&mut self, key: NodeKey) -> usize {
        let now = self.now.mono;
        let valid_us = self.settings.node_timeout_us().saturating_mul(2);
        let Some(node) = self.nodes.get_mut(key) else { return 0 };
        node.failure_reports.retain(|_, time| now.since(*time) <= valid_us);
        let reporters: Vec<NodeKey> = node.failure_reports.keys().copied().collect();
        reporters.into_iter().filter(|reporter| self.nodes.get(*reporter).is_some_and(Node::is_voter)).count()
    }

    /// Is there evidence of a partial partition that may separate `successor` from a working voter? After a failover,
    /// that voter could lose its majority, or never learn of the new master.
    pub(super) fn may_be_cut_off_from_voter(&self, successor: &Node) -> bool {
        let mut working_voters =
            self.nodes.iter().filter(|(_, node)| node.is_voter() && !node.flags.has(NodeFlags::FAIL));
        // A voter that is cut off from this master cannot report to it.
        working_voters.any(|(key, voter)| voter.is_suspect() || self.is_unreachable_for(successor, key))
    }

    /// Has `reporter` recently failed to reach a node with which this node had a working link at the time? A report
    /// that is not much newer than that link may be about a restart that is over.
    fn is_unreachable_for(&self, node: &Node, reporter: NodeKey) -> bool {
        let Some(reported_at) = node.failure_reports.get(&reporter) else { return false };
        let Some(link) = node.link.and_then(|link| self.links.get(link)) else { return false };
        let timeout_us = self.settings.node_timeout_us();
        let is_recent = self.now.mono.since(*reported_at) <= timeout_us.saturating_mul(2);
        is_recent && reported_at.since(link.created.mono) > timeout_us
    }

    /// Turns `fail?` into `fail` and broadcasts that, if a majority of the voters suspects the node.
    fn fail_if_majority(&mut self, key: NodeKey) {
        let Some(node) = self.nodes.get(key) else { return };
        if !node.flags.has(NodeFlags::PFAIL) || node.flags.has(NodeFlags::FAIL) || self.absence.is_silent {
            return;
        }
        let id = node.id;
        let shown = node.shown();
        let address = node.shown_address();
        let own = usize::from(self.nodes.myself().is_voter());
        if self.failure_reports(key) + own < self.nodes.quorum() {
            return;
        }
        log::notice(&format!("Marking node {shown} as failing (quorum reached). Its address is {address}."));
        self.mark_failed(key);
        for to in self.linked_nodes() {
            self.send_to(to, Body::Fail(id));
        }
    }

    /// Handles a FAIL message: the sender has seen a majority of failure reports.
    pub(super) fn handle_fail(&mut self, reporter: NodeKey, id: &NodeId) {
        let Some(key) = self.nodes.find(id).filter(|key| *key != MYSELF) else { return };
        // `must_replace` needs this report, which the sender's gossip may bring too late.
        if self.election.follows_failure() && self.nodes.myself().master == Some(key) {
            self.handle_report(reporter, key, NodeFlags::FAIL);
        }
        let Some(node) = self.nodes.get(key) else { return };
        let Some(reporter) = self.nodes.get(reporter) else { return };
        // A voter that has just confirmed a master's slots must not vote against that master on an older report. This
        // blocks no election, because the majority behind a current report suspects the master itself. A replica always
        // accepts the report: it is sent only once, and the master may be cut off from all nodes but that replica.
        let is_just_confirmed =
            node.confirmed_at.is_some_and(|at| self.now.mono.since(at) < self.settings.node_timeout_us() / 2);
        let is_outdated = self.nodes.myself().is_voter() && node.is_voter() && is_just_confirmed;
        if !node.flags.has(NodeFlags::FAIL.or(NodeFlags::HANDSHAKE)) && !is_outdated {
            log::notice(&format!(
                "FAIL message received from {} about {}",
                reporter.shown(),
                node.shown_with_address()
            ));
            self.mark_failed(key);
        }
    }

    /// Sets a node's `fail` flag in place of `fail?`, and notifies the server.
    fn mark_failed(&mut self, key: NodeKey) {
        let now = self.now.mono;
        let Some(node) = self.nodes.get_mut(key) else { return };
        node.flags = node.flags.without(NodeFlags::PFAIL).or(NodeFlags::FAIL);
        node.failed_at = now;
        let id = node.id;
        self.emit_event(Event::NodeFailed { id });
        self.mark_changed(SaveNeed::Lazy);
    }

    /// Clears a node's failure flags after it has answered. A master with slots keeps `fail` for two node timeouts, or
    /// for at most `REFUSED_UNDO_US` if it has restarted.
    pub(super) fn clear_failure(&mut self, key: NodeKey) {
        if self.must_replace(key) {
            return;
        }
        let now = self.now.mono;
        let timeout_us = self.settings.node_timeout_us().saturating_mul(2);
        let Some(node) = self.nodes.get_mut(key) else { return };
        if !node.is_suspect() {
            node.is_refusing = false;
            return;
        }
        // `is_refusing` records that the node's process has exited, so this answer comes from a new process.
        let has_restarted = node.is_refusing;
        let undo_us = if has_restarted { timeout_us.min(REFUSED_UNDO_US) } else { timeout_us };
        if node.flags.has(NodeFlags::FAIL) {
            let why = if !node.is_voter() {
                let role = if node.is_replica() { "replica" } else { "master without slots" };
                format!("{role} is reachable again.")
            } else if now.since(node.failed_at) > undo_us {
                "is reachable again and nobody is serving its slots after some time.".to_owned()
            } else {
                // The flag stays for now, so that an election in progress can finish.
                return;
            };
            log::notice(&format!("Clear FAIL state for node {}: {why}", node.shown()));
        }
        node.flags = node.flags.without(NodeFlags::PFAIL.or(NodeFlags::FAIL));
        node.is_refusing = false;
        self.mark_changed(SaveNeed::Lazy);
    }

    /// Is this replica in an election to replace that node, which a majority of the voters still reports as failing?
    /// The voters do not repeat their FAIL message, so no election would follow if this replica cleared the flag.
    fn must_replace(&mut self, key: NodeKey) -> bool {
        let is_candidate = self.nodes.myself().master == Some(key) && self.election.follows_failure();
        is_candidate && self.failure_reports(key) >= self.nodes.quorum()
    }
}

/// Clears failure flags and reports that may be outdated. A node that is still silent is suspected again.
pub(super) fn forget_failure(node: &mut Node) {
    node.flags = node.flags.without(NodeFlags::PFAIL.or(NodeFlags::FAIL));
    node.failure_reports.clear();
}

/// Whether this replica may fail over automatically.
pub(super) fn can_take_over(node: &Node) -> bool {
    !node.is_suspect() && !node.flags.has(NodeFlags::NOFAILOVER)
}
