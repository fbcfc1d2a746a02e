//! Findings about a node that has returned with an old copy of its directory, and has forgotten its promotion or slots.

use super::Checker;
use super::Severity::{Critical, Warning};
use crate::survey::{Node, Survey};
use crate::topology::abbreviate;

impl Checker<'_> {
    pub(super) fn old_files(&mut self, node: &Node) {
        // Each pair is reported once.
        if let Some(other) = mutual_replica(self.survey, node).filter(|other| node.address < other.address) {
            let message = format!(
                "{} and {} replicate each other, as after a restore of files from before a failover",
                node.address, other.address
            );
            if self.survey.uncovered_slots().is_empty() {
                self.add(Warning, "replica-down", message, "Attach both to a master with CLUSTER REPLICATE.");
            } else {
                let remedy =
                    "If this persists, run `russet cluster fix ADDR`, which promotes the one with the newest data.";
                self.add(Critical, "uncovered-slots", message, remedy);
            }
        }
        if !node.member.slots.is_empty() {
            self.forgotten_slots(node);
        }
    }

    fn forgotten_slots(&mut self, master: &Node) {
        let mut records = self.survey.owners().flat_map(|observer| &observer.view);
        let newer = records.find(|seen| seen.config_epoch > master.member.config_epoch && seen.id == master.id());
        let Some(newer) = newer else { return };
        let forgotten =
            self.survey.masters().fold((*newer.slots).clone(), |slots, node| slots.without(&node.member.slots));
        if !forgotten.is_empty() {
            let message = format!(
                "{} has restarted with files from before it received slots {}",
                master.address,
                abbreviate(&forgotten)
            );
            let remedy = "Restore its newer files if they exist. Otherwise run `russet cluster fix ADDR`.";
            self.add(Critical, "uncovered-slots", message, remedy);
        }
    }
}

/// The master of `node`, if that is a replica of `node` in turn.
pub(super) fn mutual_replica<'a>(survey: &'a Survey, node: &Node) -> Option<&'a Node> {
    let master = survey.node(node.member.master_id.as_ref()?)?;
    (master.error.is_none() && master.member.replicates(&node.member)).then_some(master)
}
