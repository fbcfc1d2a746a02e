//! Shards without a master, because two of their nodes replicate each other. That happens when a master returns with
//! files from before its promotion. `russet cluster fix` promotes the node with the newest data.

use std::collections::BTreeMap;

use crate::admin::survey::{Node, Survey};
use crate::admin::{ErrorKind, Result};
use crate::cli::output::counted;
use crate::cli::session::Session;

pub(super) struct Cycle<'a> {
    /// The node to promote.
    pub(super) successor: &'a Node,
    /// The shard's other reachable nodes.
    pub(super) others: Vec<&'a Node>,
}

/// Finds all such shards. Fails if a node that may have acknowledged writes is unreachable.
pub(super) fn find(survey: &Survey) -> Result<Vec<Cycle<'_>>> {
    let mut shards: BTreeMap<&str, Vec<&Node>> = BTreeMap::new();
    for node in &survey.nodes {
        if let Some(id) = cycle_id(survey, node) {
            shards.entry(id).or_default().push(node);
        }
    }
    let mut cycles = Vec::new();
    for mut nodes in shards.into_values() {
        if nodes.iter().any(|node| node.sync_state().is_some()) {
            let hint = "Start this node first: its shard has no master, and it may have acknowledged writes. If it is \
                        lost, force a takeover as docs/durability.md describes, and repeat the command.";
            for node in &nodes {
                node.require_reachable().map_err(|error| error.with_hint(hint))?;
            }
        }
        nodes.retain(|node| node.error.is_none());
        nodes.sort_by_key(|node| (offset(node), node.info.key_count()));
        if let Some(successor) = nodes.pop() {
            cycles.push(Cycle { successor, others: nodes });
        }
    }
    Ok(cycles)
}

/// The smallest node ID in the cycle that `node` belongs to, or replicates.
fn cycle_id<'a>(survey: &'a Survey, node: &'a Node) -> Option<&'a str> {
    let chain = std::iter::successors(Some(node), |node| survey.node(node.member.master_id.as_ref()?));
    // Only a cycle makes the chain longer than the list of nodes.
    let node_count = survey.nodes.len();
    chain.skip(node_count).take(node_count).map(Node::id).min()
}

fn offset(node: &Node) -> u64 {
    node.info.number("master_repl_offset")
}

impl Cycle<'_> {
    pub(super) fn describe(&self) -> Vec<String> {
        let shown = |node: &Node| {
            format!("{} ({}, offset {})", node.address, counted(node.info.key_count(), "key"), offset(node))
        };
        let mut steps = vec![format!("promote {}, whose shard has no master", shown(self.successor))];
        for node in &self.others {
            steps.push(format!("resync {} from {}", shown(node), self.successor.address));
        }
        steps
    }

    /// Makes the successor a master without slots. It keeps the keys of unassigned slots.
    pub(super) async fn promote(&self, session: &Session<'_>) -> Result<()> {
        let client = &session.client;
        client.call(&self.successor.address, &["CLUSTER", "FAILOVER", "TAKEOVER"]).await?;
        for node in self.others.iter().filter(|node| !node.member.replicates(&self.successor.member)) {
            let deadline = session.options.deadline();
            // The node refuses until it has heard of the promotion.
            while let Err(error) = client.call(&node.address, &["CLUSTER", "REPLICATE", self.successor.id()]).await {
                if error.kind != ErrorKind::Reply {
                    return Err(error);
                }
                deadline.pause(&error.message).await?;
            }
        }
        Ok(())
    }
}
