//! Reports the replicas that a node refuses to sync, because their version lacks a feature that the data use.

use super::Checker;
use super::Severity::Warning;
use crate::address::Address;
use crate::survey::Node;

/// A `locked_out_replica` field of INFO.
struct Lockout<'a> {
    replica: Address,
    features: &'a str,
}

impl Checker<'_> {
    /// The finding comes from the refusing node, because an older replica does not report why its link is down.
    pub(super) fn lockouts(&mut self, node: &Node) {
        for Lockout { replica, features } in lockouts_of(node) {
            let message = format!(
                "replica {replica} is locked out by {}: its version lacks features that the data use ({})",
                node.address,
                features.replace('+', ", ")
            );
            let remedy = "Upgrade the replica, or delete the data that use these features. If it runs Redis 8.12 or \
                          later, set replica-assumed-rdb-version 17 on its master.";
            self.add(Warning, "replica-down", message, remedy);
        }
    }

    pub(super) fn is_locked_out(&self, replica: &Node) -> bool {
        let Some(master) = self.survey.master_of(replica) else { return false };
        lockouts_of(master).any(|lockout| lockout.replica == replica.address)
    }
}

fn lockouts_of(node: &Node) -> impl Iterator<Item = Lockout<'_>> {
    (0..).map_while(|index| parse_lockout(node.info.text(&format!("locked_out_replica{index}"))))
}

fn parse_lockout(text: &str) -> Option<Lockout<'_>> {
    let value_of = |prefix: &str| text.split(',').find_map(|pair| pair.strip_prefix(prefix));
    let host = value_of("ip=")?.to_owned();
    let port = value_of("port=")?.parse().ok()?;
    let features = value_of("features=")?;
    Some(Lockout { replica: Address { host, port }, features })
}
