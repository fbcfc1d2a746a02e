//! Checks that each sentinel reaches the servers, and has a replica that it would promote.

use super::named;
use crate::check::Checker;
use crate::check::Severity::Warning;
use crate::group::{Group, Instance, Sentinel, listed_replicas};
use crate::survey::Node;

impl Checker<'_> {
    pub(super) fn successors(&mut self, group: &Group) {
        let Some(master) = group.master() else { return };
        let address = &master.address;
        let sentinels = &group.sentinels.reachable;
        let replicas: Vec<&Node> = group.servers.replicas_of(master).collect();
        let lacks_candidate =
            |sentinel: &&Sentinel| !replicas.iter().any(|replica| self.would_promote(sentinel, replica));
        if replicas.is_empty() {
            let remedy =
                "Start a replica on another host. Behind NAT, set its replica-announce-ip and replica-announce-port.";
            self.add(Warning, "no-replica", format!("master {address} has no replica"), remedy);
        } else if replicas.iter().all(|replica| replica.member.has_flag("nofailover")) {
            let message = format!("every replica of {address} has replica-priority 0, so none may be promoted");
            self.add(
                Warning,
                "no-failover",
                message,
                "Set replica-priority above 0 on a replica that may become the master.",
            );
        } else if let Some(leaders) = named(sentinels.iter().filter(lacks_candidate)) {
            let remedy = "A candidate must be in sync, answer the sentinel, and have a replica-priority above 0. \
                          Sentinels notice a change within ten seconds.";
            self.add(Warning, "no-failover", format!("{leaders} could promote no replica of {address}"), remedy);
        }
        let direct_replicas = listed_replicas(master);
        for node in group.servers.reachable() {
            self.suspicion(node, sentinels);
            if direct_replicas.contains(&node.address) {
                self.discovery(node, sentinels);
            }
        }
    }

    pub(super) fn would_promote(&self, sentinel: &Sentinel, replica: &Node) -> bool {
        let is_accepted =
            record_of(sentinel, replica).map_or(is_unannounced(sentinel, replica), Instance::is_promotable);
        if replica.error.is_some() {
            return is_accepted;
        }
        let is_master_up = self.survey.master_of(replica).is_some_and(|master| master.error.is_none());
        is_accepted
            && (replica.is_link_up() || !is_master_up)
            && !replica.member.has_flag("nofailover")
            && !self.follows_another_master(replica)
            && !self.survey.is_outside_in_sync_set(replica)
    }

    fn suspicion(&mut self, node: &Node, sentinels: &[Sentinel]) {
        let suspects = |sentinel: &&Sentinel| record_of(sentinel, node).is_some_and(|record| !record.is_responsive());
        if let Some(observers) = named(sentinels.iter().filter(suspects)) {
            let remedy = "Check `sentinel auth-pass` and auth-user, the server's ACL LOG, tls-replication and the \
                          network between them.";
            self.add(
                Warning,
                "suspected",
                format!("{} is running, but does not answer {observers}", node.address),
                remedy,
            );
        }
    }

    fn discovery(&mut self, replica: &Node, sentinels: &[Sentinel]) {
        let is_unaware =
            |sentinel: &&Sentinel| record_of(sentinel, replica).is_none() && !is_unannounced(sentinel, replica);
        if let Some(observers) = named(sentinels.iter().filter(is_unaware)) {
            let remedy = "Sentinels learn of replicas from the master, within ten seconds. A replica that announces a \
                          hostname needs `sentinel resolve-hostnames yes`.";
            self.add(Warning, "disagreement", format!("replica {} is unknown to {observers}", replica.address), remedy);
        }
    }
}

fn record_of<'a>(sentinel: &'a Sentinel, node: &Node) -> Option<&'a Instance> {
    let records = || std::iter::once(&sentinel.master).chain(&sentinel.replicas);
    let by_address = records().find(|record| record.address.as_ref() == Some(&node.address));
    by_address.or_else(|| records().find(|record| record.id() == node.id()))
}

/// A sentinel does not list a replica with `replica-announced no`, but counts it and may promote it.
fn is_unannounced(sentinel: &Sentinel, replica: &Node) -> bool {
    replica.info.text("replica_announced") == "0" && sentinel.has_unannounced_replicas()
}
