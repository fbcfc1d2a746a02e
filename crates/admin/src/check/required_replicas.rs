//! Checks that each shard keeps the replicas that its master needs for writes, after the loss of a host or a zone.

use std::collections::BTreeSet;

use super::Severity::{Notice, Warning};
use super::{Checker, loss_code};
use crate::placement::Domain;
use crate::settings::{ReplicaKind, RequiredReplicas, Settings};
use crate::survey::Node;

/// A requirement that a master would not meet.
struct Shortage {
    required: RequiredReplicas,
    available: u64,
}

impl Checker<'_> {
    /// `location` returns a node's host or zone, which is empty if unknown.
    pub(super) fn required_replicas(
        &mut self,
        all: &[&Settings<'_>],
        domain: Domain,
        location: &dyn Fn(&Node) -> String,
    ) {
        let survey = self.survey;
        if all.len() < survey.reachable().count() {
            let message = format!("the replicas that writes need were not counted for the loss of a {}", domain.noun());
            self.add(Notice, "not-checked", message, "Grant +config|get and +acl|list to this user.");
        }
        for master in survey.owners().filter(|master| master.error.is_none()) {
            let replicas = survey.replicas_of(master).filter(|replica| replica.is_link_up());
            let shard: Vec<&Node> = std::iter::once(master).chain(replicas).collect();
            let locations: BTreeSet<String> = shard.iter().map(|node| location(node)).collect();
            for lost in locations.iter().filter(|name| !name.is_empty()) {
                let survivors: Vec<&Node> = shard.iter().copied().filter(|node| location(node) != *lost).collect();
                if let Some(shortage) = self.shortage(all, &survivors) {
                    self.report_shortage(master, domain, lost, &shortage);
                }
            }
        }
    }

    /// The first requirement that a possible master among the survivors would not meet.
    fn shortage(&self, all: &[&Settings<'_>], survivors: &[&Node]) -> Option<Shortage> {
        let has_master = survivors.iter().any(|node| node.member.is_master());
        let may_lead = |node: &Node| if has_master { node.member.is_master() } else { node.server().is_candidate };
        let joins_set = |node: &Node| node.product().0 == "Russet" && !self.survey.is_outside_in_sync_set(node);
        for leader in survivors.iter().filter(|node| may_lead(node)) {
            let Some(settings) = all.iter().find(|settings| settings.node.id() == leader.id()) else { continue };
            for required in settings.required_replicas() {
                let replicas = survivors.iter().filter(|node| node.id() != leader.id());
                let counted = replicas.filter(|node| required.kind == ReplicaKind::Connected || joins_set(node));
                let available = counted.count() as u64;
                if available < required.count {
                    return Some(Shortage { required, available });
                }
            }
        }
        None
    }

    fn report_shortage(&mut self, master: &Node, domain: Domain, lost: &str, shortage: &Shortage) {
        let address = &master.address;
        let lost = format!("{} {lost:?}", domain.noun());
        let RequiredReplicas { directive, count, .. } = shortage.required;
        let message = format!(
            "losing {lost} stops the writes of the shard of {address}: {directive} is {count}, with {} available",
            shortage.available
        );
        let remedy = match self.is_cluster {
            true => format!(
                "Lower {directive}, or start a node outside {lost} and run \
                 `russet cluster add-node ADDR NEW --replica-of {address}`."
            ),
            false => format!("Lower {directive}, or add a replica outside {lost}."),
        };
        self.add(Warning, loss_code(domain), message, &remedy);
    }
}
