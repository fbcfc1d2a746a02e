//! Queries every node of a cluster. A node is the authority on its own role and slots; for an unreachable node, the seed
//! node's view is used. The nodes reply at slightly different times.

use std::num::NonZeroU16;

use futures_util::future::join_all;

use super::address::Address;
use super::client::{Client, Fields};
use super::connection::FrameExt;
use super::migration::{Dialect, Migration};
use super::topology::{Member, View, all_slots};
use super::{Error, ErrorKind, Fault, Result, bail};
use crate::base::Slot;
use crate::cluster::SlotSet;

pub struct Survey {
    /// All nodes of the cluster, sorted by address.
    pub nodes: Vec<Node>,
}

pub struct Node {
    /// The address at which the node was contacted.
    pub address: Address,
    pub member: Member,
    /// Why the node could not be queried. The following fields are then empty.
    pub error: Option<Error>,
    /// The fields of INFO and CLUSTER INFO.
    pub info: Fields,
    /// The nodes that this node knows, itself included.
    pub view: Vec<Member>,
    /// Running atomic slot migrations.
    pub migrations: Vec<Migration>,
}

/// A line `slaveN` of a master's INFO.
pub(super) struct ReplicaLine {
    pub(super) address: Address,
    pub(super) is_online: bool,
    pub(super) lag_seconds: u64,
}

impl Survey {
    /// Surveys the cluster. Fails only if the seed node cannot list the cluster's members.
    pub async fn take(client: &Client, seed: &Address) -> Result<Survey> {
        let mut queries = Vec::new();
        for member in View::fetch(client, seed).await?.members {
            queries.push(Node::of_member(client, seed, member));
        }
        let mut nodes = join_all(queries).await;
        nodes.sort_by(|one, other| one.address.cmp(&other.address));
        Ok(Survey { nodes })
    }

    pub fn node(&self, id: &str) -> Option<&Node> {
        self.nodes.iter().find(|node| node.id() == id)
    }

    pub fn reachable(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter(|node| node.error.is_none())
    }

    pub fn masters(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter(|node| node.member.is_master())
    }

    /// The masters that own slots.
    pub fn owners(&self) -> impl Iterator<Item = &Node> {
        self.masters().filter(|node| !node.member.slots.is_empty())
    }

    pub fn owner_of(&self, slot: Slot) -> Option<&Node> {
        self.masters().filter(|node| node.member.slots.has(slot)).max_by_key(|node| node.member.config_epoch)
    }

    pub fn master_of(&self, replica: &Node) -> Option<&Node> {
        self.node(replica.member.master_id.as_ref()?).filter(|node| node.member.is_master())
    }

    /// The master of the node's shard, which may be the node itself. Unlike `master_of`, this follows a chain of
    /// replicas: Redis keeps following a demoted master if it learns of the demotion before the promotion.
    pub fn shard_master<'a>(&'a self, node: &'a Node) -> Option<&'a Node> {
        let chain = std::iter::successors(Some(node), |node| self.node(node.member.master_id.as_ref()?));
        // During a failover, two nodes can name each other as their master.
        chain.take(self.nodes.len()).find(|node| node.member.is_master())
    }

    /// The master of the node's shard, if the node follows another replica instead of that master.
    pub fn indirect_master<'a>(&'a self, node: &'a Node) -> Option<&'a Node> {
        if node.member.is_master() || self.master_of(node).is_some() {
            return None;
        }
        self.shard_master(node)
    }

    pub fn replicas_of<'a>(&'a self, master: &'a Node) -> impl Iterator<Item = &'a Node> {
        self.nodes.iter().filter(|node| node.member.master_id.as_deref() == Some(master.id()))
    }

    pub fn uncovered_slots(&self) -> SlotSet {
        self.masters().fold(all_slots(), |slots, node| slots.without(&node.member.slots))
    }

    /// Is `replica` a replica whose shard has an in-sync set, but which is not known to be a member of that set?
    pub fn is_outside_in_sync_set(&self, replica: &Node) -> bool {
        let has_set = |node: &Node| !node.info.text("sync_replication_set").is_empty();
        !replica.member.is_master()
            && replica.info.number("sync_replication_member") == 0
            && (has_set(replica) || self.master_of(replica).is_some_and(has_set))
    }

    /// How many bytes of the replication stream `replica` is behind its master. None if its link is down or its master
    /// is unreachable.
    pub fn lag_bytes(&self, replica: &Node) -> Option<u64> {
        let master = self.master_of(replica).filter(|master| master.error.is_none() && replica.is_link_up())?;
        Some(master.info.number("master_repl_offset").saturating_sub(replica.info.number("slave_repl_offset")))
    }

    /// Describes the first difference between a node's view and what the other nodes report about themselves.
    pub fn disagreement(&self, observer: &Node) -> Option<String> {
        self.nodes.iter().find_map(|node| {
            let difference = match observer.view.iter().find(|member| member.id == node.id()) {
                None => "does not know",
                Some(seen) if seen.slots != node.member.slots => "disagrees about the slots of",
                Some(seen) if node.error.is_none() && seen.master_id != node.member.master_id => {
                    "disagrees about the role of"
                }
                Some(_) => return None,
            };
            Some(format!("{} {difference} {}", observer.address, node.address))
        })
    }
}

impl Node {
    /// Queries one node, which need not belong to a cluster yet.
    pub async fn query(client: &Client, address: &Address) -> Result<Node> {
        let [nodes, info, cluster_info] =
            client.pipeline(address, [&["CLUSTER", "NODES"], &["INFO"], &["CLUSTER", "INFO"]]).await?;
        let View { myself: member, members: view } = View::from_reply(client, address, &nodes?.text())?;
        let mut info = Fields::parse(&info?);
        info.0.append(&mut Fields::parse(&cluster_info?).0);
        let mut node = Node { address: address.clone(), member, error: None, info, view, migrations: Vec::new() };
        if let Some(dialect) = node.dialect()
            && node.info.text("cluster_slot_migration_active_tasks") != "0"
        {
            // Errors are ignored, because a monitoring user may lack the permission to list migrations.
            node.migrations = Migration::list(client, address, dialect).await.unwrap_or_default();
            node.migrations.retain(Migration::is_running);
        }
        Ok(node)
    }

    /// Like `query`, but presents a server without cluster mode as the only master of a cluster that is up.
    pub async fn query_any(client: &Client, address: &Address) -> Result<Node> {
        let info = client.fields(address, &["INFO"]).await?;
        Node::query_with_info(client, address, info).await
    }

    /// Like `query_any`, for a caller that has just read the server's INFO.
    pub async fn query_with_info(client: &Client, address: &Address, info: Fields) -> Result<Node> {
        if info.number("cluster_enabled") == 1 {
            return Node::query(client, address).await;
        }
        let member = Member::standalone(address);
        Ok(Node { address: address.clone(), member, error: None, info, view: Vec::new(), migrations: Vec::new() })
    }

    /// Whether the node compresses values. False for Redis and Valkey, which lack the INFO field.
    pub fn compresses_values(&self) -> bool {
        self.info.text("value_compression") == "yes"
    }

    /// The value of `cluster-pinned-databases`. Empty also for servers that lack the directive.
    pub fn pinned_databases(&self) -> &str {
        self.info.text("cluster_pinned_databases")
    }

    /// Queries a node that `seed` lists. A failure is stored in `error`.
    pub async fn of_member(client: &Client, seed: &Address, member: Member) -> Node {
        let mut result = Node::query_expecting(client, &member.address, &member.id).await;
        // If the seed node is unreachable at its own address, try the seed address. That address is only the fallback,
        // because it may belong to a load balancer.
        if result.is_err() && member.has_flag("myself") && *seed != member.address {
            result = Node::query_expecting(client, seed, &member.id).await;
        }
        result.unwrap_or_else(|error| Node {
            address: member.address.clone(),
            member,
            error: Some(error),
            info: Fields::default(),
            view: Vec::new(),
            migrations: Vec::new(),
        })
    }

    async fn query_expecting(client: &Client, address: &Address, id: &str) -> Result<Node> {
        if address.host.is_empty() || address.port == 0 {
            return Err(Error::new(ErrorKind::Connection(Fault::Other), format!("node {id} has no known address")));
        }
        let node = Node::query(client, address).await?;
        if node.id() != id {
            bail!("{address}: node {} has replaced node {id} at this address", node.id());
        }
        Ok(node)
    }

    pub fn id(&self) -> &str {
        &self.member.id
    }

    pub fn require_reachable(&self) -> Result<()> {
        self.error.clone().map_or(Ok(()), Err)
    }

    pub fn is_link_up(&self) -> bool {
        self.info.text("master_link_status") == "up"
    }

    /// The state of synchronous replication, unless that is off.
    pub fn sync_state(&self) -> Option<&str> {
        Some(self.info.text("sync_replication_state")).filter(|state| !matches!(*state, "" | "off"))
    }

    /// Is the node loading a file or receiving a full sync?
    pub fn is_loading(&self) -> bool {
        self.info.number("loading") == 1 || self.info.number("master_sync_in_progress") == 1
    }

    pub fn is_cluster_up(&self) -> bool {
        self.info.text("cluster_state") == "ok" || self.is_standalone()
    }

    pub fn is_standalone(&self) -> bool {
        self.id().is_empty()
    }

    pub fn is_sentinel(&self) -> bool {
        self.info.0.contains_key("sentinel_masters")
    }

    /// The addresses that INFO lists for the replicas that have completed their sync.
    pub fn online_replicas(&self) -> Vec<Address> {
        self.replica_lines().filter(|replica| replica.is_online).map(|replica| replica.address).collect()
    }

    /// The replicas that INFO lists. Those without a port, such as backup tools, are omitted.
    pub(super) fn replica_lines(&self) -> impl Iterator<Item = ReplicaLine> {
        let lines = (0..).map_while(|index| self.info.0.get(&format!("slave{index}")));
        lines.filter_map(|line| ReplicaLine::parse(line))
    }

    /// The server's name and version.
    pub fn product(&self) -> (&'static str, &str) {
        let products = [("Russet", "russet_version"), ("Valkey", "valkey_version"), ("Redis", "redis_version")];
        products
            .into_iter()
            .find_map(|(name, field)| Some((name, self.info.0.get(field)?.as_str())))
            .unwrap_or_default()
    }

    /// The node's variant of the migration commands. None if it lacks atomic slot migration.
    pub fn dialect(&self) -> Option<Dialect> {
        let (name, version) = self.product();
        let version: Vec<u32> = version.split('.').map_while(|part| part.parse().ok()).collect();
        match (name, version.as_slice()) {
            ("Russet", _) | ("Valkey", [(9..), ..]) => Some(Dialect::Valkey),
            ("Redis", [8, (4..), ..] | [(9..), ..]) => Some(Dialect::Redis),
            _ => None,
        }
    }
}

impl ReplicaLine {
    fn parse(line: &str) -> Option<ReplicaLine> {
        let field = |name| line.split(',').find_map(|field| field.strip_prefix(name));
        let port: NonZeroU16 = field("port=")?.parse().ok()?;
        Some(ReplicaLine {
            address: Address { host: field("ip=")?.to_owned(), port: port.get() },
            is_online: field("state=") == Some("online"),
            lag_seconds: field("lag=").and_then(|seconds| seconds.parse().ok()).unwrap_or(0),
        })
    }
}
