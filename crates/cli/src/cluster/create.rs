//! `russet cluster create`. The plan depends only on the list of nodes, so a second run completes an interrupted one.

use clap::Args;

use super::{join, placement, status};
use crate::admin::address::Address;
use crate::admin::{Layout, Node, Result, Shard, bail};
use crate::base::SLOTS;
use crate::endpoint::{Endpoint, addresses};
use crate::output::Outcome;
use crate::session::Session;

#[derive(Args)]
pub(crate) struct Arguments {
    /// The nodes: HOST:PORT, a URL, or a port of this machine
    #[arg(value_name = "ADDR", required = true)]
    pub(super) nodes: Vec<Endpoint>,
    /// Replicas per master
    #[arg(long, value_name = "N", default_value_t = 0)]
    replicas: u16,
}

pub(super) async fn run(session: &Session<'_>, arguments: &Arguments) -> Result<Outcome> {
    let nodes = join::inspect(session, &addresses(&arguments.nodes)).await?;
    let Some(plan) = Plan::new(session, &nodes, arguments.replicas).await? else {
        return Ok(Outcome::message("The nodes already form a cluster.".to_owned()));
    };
    if let Some(dry_run) = session.options.confirm(&plan.describe())? {
        return Ok(dry_run);
    }
    plan.apply(session).await?;
    status::run(session, &nodes[0].address).await
}

/// Forms a cluster without asking for confirmation.
pub(crate) async fn form(session: &Session<'_>, addresses: &[Address], replicas: u16) -> Result<()> {
    let nodes = join::inspect(session, addresses).await?;
    match Plan::new(session, &nodes, replicas).await? {
        Some(plan) => plan.apply(session).await,
        None => Ok(()),
    }
}

struct Plan<'a> {
    nodes: Vec<&'a Node>,
    /// Each master with its first and last slot.
    masters: Vec<(&'a Node, usize, usize)>,
    /// Each node that has yet to become a replica, with its master.
    replicas: Vec<(&'a Node, &'a Node)>,
}

impl<'a> Plan<'a> {
    /// Plans the cluster. Returns None if the nodes already form a cluster.
    async fn new(session: &Session<'_>, nodes: &'a [Node], replicas: u16) -> Result<Option<Plan<'a>>> {
        let master_of = join::form_shards(&Layout::default(), nodes, replicas)?;
        let count = nodes.len() / (usize::from(replicas) + 1);
        let boundary = |shard: usize| (SLOTS * shard + count / 2) / count;
        let mut plan = Plan { nodes: nodes.iter().collect(), masters: Vec::new(), replicas: Vec::new() };
        for (index, node) in nodes.iter().enumerate() {
            let shard = plan.masters.len();
            if master_of[index] == index {
                plan.masters.push((node, boundary(shard), boundary(shard + 1) - 1));
            } else if node.member.is_master() {
                plan.replicas.push((node, &nodes[master_of[index]]));
            }
        }
        let knows = |node: &Node, other: &Node| node.view.iter().any(|member| member.id == other.id());
        let is_formed = nodes[0].info.number("cluster_slots_assigned") == SLOTS as u64
            && nodes.iter().all(|node| knows(&nodes[0], node) && knows(node, &nodes[0]));
        let conflict = plan.check_unused();
        if is_formed && (conflict.is_err() || plan.replicas.is_empty()) {
            return Ok(None);
        }
        conflict?;
        join::check_settings(session, &plan.nodes, &plan.replicas).await?;
        Ok(Some(plan))
    }

    /// Checks that every node is either empty or in a state left by an interrupted run of this plan.
    fn check_unused(&self) -> Result<()> {
        for node in &self.nodes {
            let Node { address, member, .. } = node;
            let planned = self
                .masters
                .iter()
                .find(|(master, ..)| master.id() == node.id())
                .map(|(_, first, last)| *first..=*last);
            let knows_others = node.view.iter().any(|known| self.nodes.iter().all(|node| node.id() != known.id));
            if knows_others || (planned.is_some() && !member.is_master()) {
                bail!("{address} already belongs to a cluster; extend that with `russet cluster add-node`");
            }
            if member.is_master() && node.info.key_count() > 0 && (node.view.len() == 1 || member.slots.is_empty()) {
                bail!("{address} has keys; create the cluster from empty nodes, then use `russet cluster restore`");
            }
            if !member.slots.is_empty() && member.slots.ranges() != planned.as_slice() {
                bail!(
                    "{address} already owns other slots; use `russet cluster add-node`, or clear it with CLUSTER RESET"
                );
            }
        }
        Ok(())
    }

    fn describe(&self) -> Vec<String> {
        let masters = self
            .masters
            .iter()
            .map(|(node, first, last)| format!("make {} the master of slots {first}-{last}", node.address_and_zone()));
        let replicas = self.replicas.iter().map(|(replica, master)| join::describe_replica(replica, master));
        let lacks_failover = self.masters.len() < 3 || self.masters.len() == self.nodes.len();
        let warning =
            lacks_failover.then(|| "warning: automatic failover needs three masters, and replicas".to_owned());
        masters.chain(replicas).chain(warning).chain(placement::warnings(&self.result(), &self.nodes)).collect()
    }

    fn result(&self) -> Layout<'a> {
        let mut layout = Layout { shards: self.masters.iter().map(|(node, ..)| Shard::new(node.server())).collect() };
        // An interrupted run has attached some replicas already.
        for node in &self.nodes {
            if let Some(master_id) = &node.member.master_id {
                layout.attach(node.server(), master_id);
            }
        }
        placement::with_attached(layout, &self.replicas)
    }

    async fn apply(&self, session: &Session<'_>) -> Result<()> {
        let client = &session.client;
        for (node, first, last) in self.masters.iter().filter(|(node, ..)| node.member.slots.is_empty()) {
            client.call(&node.address, &["CLUSTER", "ADDSLOTSRANGE", &first.to_string(), &last.to_string()]).await?;
        }
        for (node, epoch) in self.nodes.iter().zip(1u64..) {
            if node.member.config_epoch == 0 && node.info.number("cluster_known_nodes") == 1 {
                client.call(&node.address, &["CLUSTER", "SET-CONFIG-EPOCH", &epoch.to_string()]).await?;
            }
        }
        join::join(session, &self.nodes, 0, &self.replicas).await.map(drop)
    }
}
