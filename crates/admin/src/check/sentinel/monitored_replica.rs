//! Finds a name under which the sentinels monitor the replica of another server. Promoting that replica would make it a
//! second master.

use crate::check::Checker;
use crate::check::Severity::Critical;
use crate::client::Client;
use crate::group::{Group, find_master};
use crate::survey::Node;

/// The server at the top of the chain, if the group's master is a replica. None also for a cycle of replicas.
pub(super) async fn actual_master(client: &Client, group: &Group) -> Option<Node> {
    let monitored = group.master().filter(|master| master.info.text("role") == "slave")?;
    let (top, chain) = find_master(client, &monitored.address).await;
    let is_cycle = top.info.text("role") == "slave";
    (!chain.is_empty() && !is_cycle).then_some(top)
}

impl Checker<'_> {
    pub(super) fn monitored_replica(&mut self, group: &Group, actual: &Node) {
        let Some(monitored) = group.master() else { return };
        let Some(sentinel) = group.sentinels.reachable.first() else { return };
        let name = sentinel.master.fields.text("name");
        let quorum = sentinel.master.fields.text("quorum");
        let master = &actual.address;
        let message = format!("{} should be the master, but is a replica of {master}", monitored.address);
        let mut remedy = format!(
            "If this persists, run `SENTINEL REMOVE {name}` on every sentinel. Unless they monitor {master} under \
             another name, then run `SENTINEL MONITOR {name} {} {} {quorum}` on each without delay, because \
             clients find no master meanwhile. Restore the name's settings, such as auth-pass, with SENTINEL SET.",
            master.host, master.port
        );
        if actual.error.is_some() {
            remedy += &format!(
                " However, {master} cannot be queried from here. Only if it is lost for good and has no other name, \
                 run REPLICAOF NO ONE on the replica with the newest data, and monitor that instead."
            );
        }
        self.add(Critical, "disagreement", message, &remedy);
    }
}
