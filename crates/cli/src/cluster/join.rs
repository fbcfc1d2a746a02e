//! The steps that `create` and `add-node` share: inspecting new nodes, introducing them, and attaching replicas.

use futures_util::future::join_all;
use tokio::net::TcpStream;

use super::placement;
use crate::admin::address::Address;
use crate::admin::check::{differences, pinning_conflict};
use crate::admin::peer_access::{self, MIXED_BUS_REMEDY, Purpose, shares_bus_secret};
use crate::admin::{Fields, Layout, Node, Result, Settings, Survey, bail};
use crate::output::counted;
use crate::session::{Session, concurrently};

/// A new node is introduced to this many nodes directly (CLUSTER MEET). It learns of the rest by gossip, which is
/// slower.
const MEETINGS_MAX: usize = 16;

/// Queries new nodes. In the result, `member.address` has the IP address at which other nodes can meet the node.
pub(crate) async fn inspect(session: &Session<'_>, addresses: &[Address]) -> Result<Vec<Node>> {
    let deadline = session.options.explicit_deadline();
    let queries = addresses.iter().map(async |address| {
        let mut node = loop {
            match Node::query(&session.client, address).await {
                Ok(node) if node.info.number("loading") == 1 && node.member.is_master() => {
                    deadline.pause(&format!("{address} is loading data")).await?
                }
                Ok(node) => break node,
                Err(error) if error.is_connection_failure() => deadline.retry(error).await?,
                Err(error) => return Err(error),
            }
        };
        node.member.address.host = ip_of(&node).await?;
        Ok(node)
    });
    let nodes = concurrently(queries).await?;
    for (index, node) in nodes.iter().enumerate() {
        if let Some(other) = nodes[..index].iter().find(|other| other.id() == node.id()) {
            bail!("{} and {} have the same node ID", other.address, node.address);
        }
    }
    Ok(nodes)
}

/// Determines a node's IP address. A node that has no peers yet does not know its own address.
async fn ip_of(node: &Node) -> Result<String> {
    if !node.member.address.host.is_empty() {
        return Ok(node.member.address.host.clone());
    }
    resolve(node).await
}

/// The IP address at which this program reaches a node.
pub(crate) async fn resolve(node: &Node) -> Result<String> {
    let stream = TcpStream::connect((node.address.host.as_str(), node.address.port)).await;
    let peer = stream.and_then(|stream| stream.peer_addr()).map_err(|error| format!("{}: {error}", node.address))?;
    Ok(peer.ip().to_string())
}

/// Splits new nodes into shards that join `layout`. Returns the index of each node's master; a master has its own index.
pub(super) fn form_shards(layout: &Layout<'_>, nodes: &[Node], replicas: u16) -> Result<Vec<usize>> {
    let shard_size = usize::from(replicas) + 1;
    if nodes.len() < shard_size {
        bail!("a master with {} needs {shard_size} nodes", counted(replicas, "replica"));
    }
    Ok(placement::form_shards(layout, nodes, nodes.len() / shard_size))
}

/// Like `form_shards`, but forms `shard_count` shards. `shard_count` must not exceed the number of nodes.
pub(crate) fn spread(nodes: &[Node], shard_count: usize) -> Vec<usize> {
    placement::form_shards(&Layout::default(), nodes, shard_count)
}

pub(super) fn describe_replica(replica: &Node, master: &Node) -> String {
    let remark = if replica.member.address.host == master.member.address.host { " (on the same host)" } else { "" };
    format!("make {} a replica of {}{remark}", replica.address_and_zone(), master.address_and_zone())
}

/// Returns warnings about the settings in which `node` differs from `reference`. They matter because `node` may take
/// over clients of `reference`.
pub(super) async fn warn_of_differences(session: &Session<'_>, reference: &Node, node: &Node) -> Vec<String> {
    let found = differences(&session.client, reference, node).await;
    let found = found.unwrap_or_else(|error| vec![format!("users and directives were not compared: {error}")]);
    found.iter().map(|difference| format!("warning: {difference}")).collect()
}

/// Detects settings that would make joining time out. Nodes that deny CONFIG GET are not checked.
pub(crate) async fn check_settings(session: &Session<'_>, nodes: &[&Node], replicas: &[(&Node, &Node)]) -> Result<()> {
    if let Some(conflict) = pinning_conflict(nodes.iter().copied()) {
        bail!("{conflict}");
    }
    let mut configs: Vec<(&Node, Fields)> = Vec::new();
    let command = ["CONFIG", "GET", "requirepass", "masterauth", "tls-cluster", "cluster-bus-*"];
    let replies = join_all(nodes.iter().map(|node| session.client.fields(&node.address, &command))).await;
    for (node, reply) in nodes.iter().zip(replies) {
        if node.member.address.is_loopback()
            && let Some(remote) =
                nodes.iter().find(|other| !other.member.address.host.is_empty() && !other.member.address.is_loopback())
            && node.view.len() == 1
        {
            bail!(
                "{} could not reach {} at a loopback address; give its network address",
                remote.address,
                node.address
            );
        }
        let Ok(config) = reply else { continue };
        if let Some((first, reference)) = configs.first() {
            if !shares_bus_secret(&config, reference) {
                if first.product().0 != "Russet" || node.product().0 != "Russet" {
                    bail!("{} and {} cannot share a cluster bus. {MIXED_BUS_REMEDY}", first.address, node.address);
                }
                bail!("{} and {} need the same cluster-bus-secret", first.address, node.address);
            }
            if (config.text("tls-cluster") == "yes") != (reference.text("tls-cluster") == "yes") {
                bail!("{} and {} need the same setting of tls-cluster", first.address, node.address);
            }
        }
        configs.push((node, config));
    }
    let is_set = |node: &Node, name| {
        configs.iter().find(|(other, _)| other.id() == node.id()).map(|(_, config)| !config.text(name).is_empty())
    };
    for (replica, master) in replicas {
        if is_set(master, "requirepass") == Some(true) && is_set(replica, "masterauth") == Some(false) {
            bail!("{} needs masterauth, because its master {} has a password", replica.address, master.address);
        }
    }
    let checks =
        replicas.iter().map(|(replica, master)| require_access(session, replica, master, Purpose::Replication));
    concurrently(checks).await.map(drop)
}

/// Fails if `to` would reject the login or the commands of `from`. Nodes that hide their settings are not checked.
pub(super) async fn require_access(session: &Session<'_>, from: &Node, to: &Node, purpose: Purpose) -> Result<()> {
    if let Ok(from) = Settings::fetch(&session.client, from).await
        && let Ok(to) = Settings::fetch(&session.client, to).await
        && let Some(obstacle) = peer_access::obstacle(&from, &to, purpose)
    {
        bail!(
            "{obstacle}\nNothing was changed. docs/operations/security.md lists the permissions that masteruser needs."
        );
    }
    Ok(())
}

/// Introduces the new nodes, which start at index `first_new`, to the earlier nodes, and attaches each replica to its
/// master.
pub(crate) async fn introduce(
    session: &Session<'_>,
    nodes: &[&Node],
    first_new: usize,
    replicas: &[(&Node, &Node)],
) -> Result<()> {
    let peers = nodes.iter().take(MEETINGS_MAX).map(async |peer| {
        Ok([ip_of(peer).await?, peer.member.address.port.to_string(), peer.member.bus_port.to_string()])
    });
    let peers = concurrently(peers).await?;
    let meetings: Vec<Vec<&str>> =
        peers.iter().map(|[ip, port, bus_port]| vec!["CLUSTER", "MEET", ip, port, bus_port]).collect();
    for (index, node) in nodes.iter().enumerate().skip(first_new) {
        session.call_all(&node.address, &meetings[..index.min(MEETINGS_MAX)]).await?;
    }
    let mut deadline = session.options.deadline();
    for (replica, master) in replicas {
        let attached = deadline.call(session, &replica.address, &["CLUSTER", "REPLICATE", master.id()]).await;
        attached.map_err(|error| error.with_hint("Check that the nodes reach each other's bus ports."))?;
    }
    Ok(())
}

/// Like `introduce`, and waits until all nodes agree.
pub(super) async fn join(
    session: &Session<'_>,
    nodes: &[&Node],
    first_new: usize,
    replicas: &[(&Node, &Node)],
) -> Result<Survey> {
    introduce(session, nodes, first_new, replicas).await?;
    let obstacle = |survey: &Survey| {
        Ok(nodes.iter().enumerate().find_map(|(index, expected)| {
            let address = &expected.address;
            match survey.node(expected.id()) {
                None => Some(format!("{address} has not joined; are the bus ports reachable?")),
                Some(Node { error: Some(error), .. }) => Some(error.to_string()),
                Some(node)
                    if index >= first_new
                        && !node.member.is_master()
                        && (!node.is_link_up()
                            || node.sync_state().is_some() && survey.is_outside_in_sync_set(node)) =>
                {
                    Some(format!("replica {address} has not synced"))
                }
                Some(node) if !node.is_cluster_up() => {
                    Some(format!("{address} does not serve yet; check that the nodes can reach each other's bus ports"))
                }
                // Disagreements count only if all nodes are reachable, because new nodes learn nothing reliable about
                // unreachable nodes.
                Some(node) if survey.reachable().count() == survey.nodes.len() => survey.disagreement(node),
                Some(_) => None,
            }
        }))
    };
    session.survey_until(&nodes[0].address, &obstacle).await
}
