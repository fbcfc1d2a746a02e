//! A master that was in a minority is *rejoining*: it waits for confirmations or for `rejoin_us`.

use crate::base::time::MonoTime;
use crate::cluster::Cluster;
use crate::cluster::node::{MYSELF, NodeKey};
use crate::cluster::process::AnsweredPing;
use crate::cluster::wire::{Header, Kind, StatusFlags};

/// The bounds on how long a master waits, after a partition from the majority ends, to learn of configuration changes.
/// Within them, it waits for the node timeout, or until a majority has confirmed its slots.
const REJOIN_US: std::ops::RangeInclusive<u64> = 500_000..=5_000_000;

impl Cluster {
    /// The time that a master needs after a partition to learn of configuration changes.
    fn rejoin_us(&self) -> u64 {
        self.settings.node_timeout_us().clamp(*REJOIN_US.start(), *REJOIN_US.end())
    }

    /// Is this a master that was in a minority so recently that it may have been replaced?
    pub(in crate::cluster) fn is_rejoining(&self) -> bool {
        self.nodes.myself().is_voter() && self.was_recently_in_minority(self.now.mono)
    }

    pub(super) fn was_recently_in_minority(&self, now: MonoTime) -> bool {
        self.authority.minority_at.is_some_and(|at| now.since(at) < self.rejoin_us())
    }

    /// Records whether a node's answer to the ping sent at `asked` confirms this master's slots, for `confirm_rejoin`.
    pub(in crate::cluster) fn note_rejoin_answer(&mut self, key: NodeKey, asked: MonoTime, header: &Header) {
        let is_confirmed = header.status.has(StatusFlags::CONFIRMED);
        let is_from_partition = self.authority.minority_at.is_some_and(|at| at >= asked);
        // The state update runs `confirm_rejoin`. It counts a confirmation, or asks the node again at once if the ping
        // dates from the partition and so does not count. A node that has refused to confirm is asked again only by
        // cron.
        if self.is_rejoining() && (is_confirmed || is_from_partition) {
            self.needs_state_update = true;
        }
        if let Some(node) = self.nodes.get_mut(key) {
            node.process.answered_ping = Some(AnsweredPing { sent_at: asked, is_confirmed });
        }
    }

    /// Ends the wait after a partition if a majority has since confirmed this master's slots, or else pings the voters
    /// that have not. A voter confirms nothing while its vote could elect a replica of this master, so such a majority
    /// rules out a successor. Redis and Valkey confirm nothing.
    fn confirm_rejoin(&mut self) {
        let Some(minority_at) = self.authority.minority_at else { return };
        let is_confirmation = |ping: AnsweredPing| ping.is_confirmed && ping.sent_at >= minority_at;
        let mut confirmation_count = 0;
        let mut to_ask = Vec::new();
        for (key, node) in self.nodes.iter().filter(|(_, node)| node.is_voter()) {
            let is_russet = node.process.status.is_from_russet();
            if key == MYSELF || node.process.answered_ping.is_some_and(is_confirmation) {
                confirmation_count += 1;
            } else if is_russet && node.ping_sent.is_none() {
                to_ask.push(key);
            }
        }
        if confirmation_count >= self.nodes.quorum() {
            // The count includes this node, so its own vote must not be able to elect one of its replicas either.
            let has_voted_for_replica = self.poll_open_vote(MYSELF);
            if !has_voted_for_replica {
                self.authority.minority_at = None;
                return;
            }
        }
        for key in to_ask {
            self.send_heartbeat(key, Kind::Ping);
        }
    }

    /// Records whether this node reaches a majority of the voters.
    pub(in crate::cluster) fn note_majority(&mut self, has_majority: bool) {
        if !has_majority {
            self.authority.minority_at = Some(self.now.mono);
        } else if self.is_rejoining() && self.authority.confirmation.is_none() {
            self.confirm_rejoin();
        }
    }
}
