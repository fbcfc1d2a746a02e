//! Checks a cluster's slots, membership and shards.

use super::Severity::{Critical, Notice, Warning};
use super::announced::{CLUSTER_ADDRESS_REMEDY, answers_on_bus};
use super::{Checker, WRONG_ADDRESS_HINT, list, loss_code, old_files};
use crate::placement::Domain;
use crate::survey::Node;
use crate::survival::{Survival, Verdict};
use crate::topology::abbreviate;

/// A ping that is unanswered for this long shows a broken link.
const PING_AGE_MS_MAX: u64 = 3000;

impl Checker<'_> {
    pub(super) fn cluster(&mut self) {
        let survey = self.survey;
        let uncovered = survey.uncovered_slots();
        if !uncovered.is_empty() {
            let remedy = match survey.owners().count() {
                0 => "Form a cluster with `russet cluster create`, or join one with `russet cluster add-node`.",
                _ => "Assign them with `russet cluster fix ADDR`.",
            };
            self.add(Critical, "uncovered-slots", format!("no master owns slots {}", abbreviate(&uncovered)), remedy);
        }
        let down: Vec<&Node> = survey.reachable().filter(|node| !node.is_cluster_up()).collect();
        if !down.is_empty() {
            let mut remedy =
                "Every slot needs a running master, and every node must reach a majority of the masters.".to_owned();
            if survey.owners().any(|node| node.error.is_some()) {
                remedy += " If the unreachable nodes run at new addresses, introduce them with CLUSTER MEET.";
            }
            self.add(Critical, "cluster-down", format!("requests fail with CLUSTERDOWN on {}", list(&down)), &remedy);
        }
        let lacks_master = survey.reachable().any(|node| old_files::mutual_replica(survey, node).is_some());
        if (1..3).contains(&survey.owners().count()) && !lacks_master {
            let message = "automatic failover needs at least three masters".to_owned();
            self.add(Warning, "few-masters", message, "Add masters with `russet cluster add-node ADDR NEW`.");
        }
        if survey.nodes.iter().all(|node| node.address.is_loopback()) {
            self.add(
                Notice,
                "single-host",
                "all nodes run on this machine".to_owned(),
                "In production, spread each shard over several hosts.",
            );
        }
        self.versions();
    }

    pub(super) fn node(&mut self, node: &Node) {
        let address = &node.address;
        let impact = if node.member.slots.is_empty() { Warning } else { Critical };
        if let Some(error) = &node.error {
            let remedy = match impact {
                _ if answers_on_bus(self.survey, node) => {
                    format!("It is running, because it answers on the cluster bus. {CLUSTER_ADDRESS_REMEDY}")
                }
                Critical => self.remedy_for_unreachable_master(node),
                _ => format!("{} {WRONG_ADDRESS_HINT}", self.remedy_for_unreachable_node()),
            };
            return self.add(impact, "unreachable", error.to_string(), &remedy);
        }
        self.membership(node);
        self.old_files(node);
        let open = node.member.open_slots();
        if !open.is_empty() {
            let message = format!("{address} has slots in a key-by-key migration: {}", abbreviate(&open));
            self.add(
                Warning,
                "open-slots",
                message,
                "If it was interrupted, complete it with `russet cluster fix ADDR`.",
            );
        }
        self.health(node, impact);
    }

    /// `remove-node` needs every master with slots, and every node that stays.
    fn remedy_for_unreachable_node(&self) -> String {
        let survey = self.survey;
        if survey.owners().any(|master| master.error.is_some()) {
            return "Restart the node. It can be removed only once every master is reachable.".to_owned();
        }
        let ids: Vec<&str> = survey.nodes.iter().filter(|node| node.error.is_some()).map(Node::id).collect();
        let removal = format!("`russet cluster remove-node ADDR {}`", ids.join(" "));
        match ids.len() {
            1 => format!("Restart the node, or run {removal}."),
            _ => format!("Restart the node. If all unreachable nodes are lost for good, run {removal}."),
        }
    }

    fn remedy_for_unreachable_master(&self, master: &Node) -> String {
        let survey = self.survey;
        let Some(successor) = survey.successor_of(master) else {
            return "Restart the master unless it is only busy: it has no reachable replica. If the shard is lost for \
                    good, replace any other lost master first, and run `russet cluster fix ADDR --forget-lost-shards`."
                .to_owned();
        };
        if let Some(obstacle) = successor.replicas().iter().find_map(|replica| survey.election_obstacle(replica)) {
            return survey.takeover_advice(master, obstacle, &successor);
        }
        let mut caution = String::new();
        for absent in survey.replicas_of(master).filter(|replica| replica.error.is_some()) {
            caution += &format!("Also restart {}, which may have the newest data. ", absent.address);
        }
        caution += &successor.caution();
        let command = format!("russet cluster failover {} --force", successor.argument());
        format!("Restart the master. {caution}If the master is lost, run `{command}`.")
    }

    /// Warns unless the cluster is known to survive the loss of any one host or zone.
    pub(super) fn survival(&mut self, domain: Domain) {
        let survival = Survival::of(self.survey, domain);
        if survival.verdict != Verdict::Survives {
            self.add(Warning, loss_code(domain), survival.summary(), &survival.remedy);
        }
    }

    fn membership(&mut self, node: &Node) {
        let survey = self.survey;
        let address = &node.address;
        let remedy = "If this persists, check that the nodes reach each other's bus ports.";
        if let Some(message) = survey.disagreement(node) {
            self.add(Warning, "disagreement", message, remedy);
        } else if let Some(extra) = node.view.iter().find(|member| survey.node(&member.id).is_none()) {
            let message = format!("{address} knows node {} at {}, but other nodes do not", extra.id, extra.address);
            self.add(Warning, "disagreement", message, remedy);
        }
        if let Some(master) = survey.indirect_master(node) {
            let message = format!("{address} follows another replica, so it cannot replace {}", master.address);
            let remedy = format!("If this persists, run `russet cli {address} CLUSTER REPLICATE {}`.", master.id());
            self.add(Warning, "no-failover", message, &remedy);
        }
        let suspects = |observer: &&Node| {
            observer.view.iter().any(|seen| seen.id == node.id() && (seen.has_flag("fail") || seen.has_flag("fail?")))
        };
        let observers: Vec<&Node> = survey.reachable().filter(suspects).collect();
        if !observers.is_empty() {
            self.add(
                Warning,
                "suspected",
                format!("{address} replies, but is considered failed by {}", list(&observers)),
                remedy,
            );
            return;
        }
        // A node whose own pings arrive is not suspected, although it may get no votes or no requests for them.
        let observers: Vec<&Node> = survey.reachable().filter(|observer| awaits_pong(observer, node)).collect();
        if !observers.is_empty() {
            let message = format!("{address} replies, but does not answer the bus pings of {}", list(&observers));
            self.add(Warning, "suspected", message, &format!("{remedy} Also check cluster-announce-bus-port."));
        }
    }

    pub(super) fn shard(&mut self, master: &Node) {
        let address = &master.address;
        let replicas: Vec<&Node> = self.survey.replicas_of(master).collect();
        let zone = master.zone();
        let place = if zone.is_empty() { "on another host".to_owned() } else { format!("outside zone {zone:?}") };
        let add_replica =
            format!("Start a node {place}, and run `russet cluster add-node ADDR NEW --replica-of {address}`.");
        let move_replicas = format!("Run `russet cluster spread ADDR --move-replicas`, or add a replica {place}.");
        if master.member.slots.is_empty() {
            if master.error.is_none() && self.survey.owners().count() > 0 {
                let remedy = "Move slots to it with `russet cluster rebalance ADDR`.";
                self.add(Notice, "empty-master", format!("master {address} owns no slots"), remedy);
            }
        } else if replicas.is_empty() {
            self.add(Warning, "no-replica", format!("master {address} has no replica"), &add_replica);
        } else if !address.is_loopback() && replicas.iter().all(|replica| replica.address.host == address.host) {
            self.add(
                Warning,
                "single-host",
                format!("master {address} and all its replicas share one host"),
                &move_replicas,
            );
        } else if !zone.is_empty()
            && replicas.iter().all(|replica| replica.zone() == zone)
            && self.survey.reachable().any(|node| ![zone, ""].contains(&node.zone()))
        {
            let message = format!("master {address} and all its replicas run in {zone:?}");
            self.add(Notice, "single-host", message, &move_replicas);
        }
    }
}

fn awaits_pong(observer: &Node, node: &Node) -> bool {
    let Some(seen) = observer.view.iter().find(|seen| seen.id == node.id()) else { return false };
    let now_ms = observer.info.number("server_time_usec") / 1000;
    seen.ping_sent_ms > 0 && now_ms.saturating_sub(seen.ping_sent_ms) > PING_AGE_MS_MAX
}
