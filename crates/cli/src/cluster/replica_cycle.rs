//! Shards without a master, because two of their nodes replicate each other. That happens when a master returns with
//! files from before its promotion. `russet cluster fix` promotes the node with the newest data.

use std::collections::BTreeMap;

use crate::admin::{ErrorKind, Node, Result, Survey, bail};
use crate::output::counted;
use crate::session::Session;

const CHOICE: &str = "To choose the master yourself, send it CLUSTER FAILOVER TAKEOVER, and repeat the command.";

pub(super) struct Cycle<'a> {
    /// The node to promote.
    pub(super) successor: &'a Node,
    /// The shard's other nodes.
    pub(super) others: Vec<&'a Node>,
}

/// Finds all such shards. Fails unless it is clear which node has the newest data.
pub(super) fn find(survey: &Survey) -> Result<Vec<Cycle<'_>>> {
    let mut shards: BTreeMap<&str, Vec<&Node>> = BTreeMap::new();
    for node in &survey.nodes {
        if let Some(id) = cycle_id(survey, node) {
            shards.entry(id).or_default().push(node);
        }
    }
    let mut cycles = Vec::new();
    for mut nodes in shards.into_values() {
        let hint = format!("Start this node first: its shard has no master, and it may have the newest data. {CHOICE}");
        for node in &nodes {
            node.require_reachable().map_err(|error| error.with_hint(&hint))?;
        }
        nodes.sort_by_key(|node| (offset(node), node.info.key_count()));
        let Some(successor) = nodes.pop() else { continue };
        // Offsets begin again when a shard restarts empty.
        let is_rival =
            |node: &&&Node| node.info.key_count() > successor.info.key_count() && !are_related(node, successor);
        if let Some(rival) = nodes.iter().find(is_rival) {
            bail!("either {} or {} may have the newest data of their shard. {CHOICE}", shown(successor), shown(rival));
        }
        cycles.push(Cycle { successor, others: nodes });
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

/// Do the nodes share a replication ID, so that their offsets can be compared?
fn are_related(one: &Node, other: &Node) -> bool {
    const FIELDS: [&str; 2] = ["master_replid", "master_replid2"];
    let other_ids = FIELDS.map(|field| other.info.text(field));
    // An unused ID consists of zeros.
    FIELDS.map(|field| one.info.text(field)).iter().any(|id| other_ids.contains(id) && !id.trim_matches('0').is_empty())
}

fn shown(node: &Node) -> String {
    format!("{} ({}, offset {})", node.address, counted(node.info.key_count(), "key"), offset(node))
}

impl Cycle<'_> {
    pub(super) fn describe(&self) -> Vec<String> {
        let mut steps = vec![format!("promote {}, whose shard has no master", shown(self.successor))];
        for node in &self.others {
            steps.push(format!("resync {} from {}", shown(node), self.successor.address));
        }
        if self.successor.sync_state().is_some() {
            steps.push(
                "warning: this is a forced takeover; acknowledged writes that the node lacks are lost".to_owned(),
            );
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
