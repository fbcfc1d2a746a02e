//! CLUSTER's subcommands that report on nodes, links and the state of the cluster.

use super::cluster_of;
use crate::cluster::{ClientTransport, Cluster, Endpoint, MYSELF, Node, NodeFlags, NodeKey};
use crate::commands::help;
use crate::config::EndpointType;
use crate::resp::{CommandError, Reply};
use crate::spec::*;
use crate::state::{Command, CommandResult, Handler, Outcome, ServerContext};

pub(super) const CLUSTER_HELP: Command = Command {
    info: CommandInfo {
        name: "help",
        arity: Arity::Exactly(2),
        since: "5.0.0",
        group: Group::Cluster,
        complexity: "O(1)",
        summary: "Lists the subcommands.",
        flags: Flags::LOADING.or(Flags::STALE),
        ..INFO
    },
    handler: Handler::Server(help),
};
fn help(cx: &mut ServerContext<'_>) -> CommandResult {
    cluster_of(cx)?;
    help::write(
        &mut cx.reply,
        "CLUSTER",
        &[
            ("ADDSLOTS <slot> [<slot> ...]", &["Assigns unowned slots to this node."]),
            ("ADDSLOTSRANGE <first slot> <last slot> [...]", &["Assigns ranges of unowned slots to this node."]),
            ("BUMPEPOCH", &["Gives this node the highest config epoch in the cluster, unless it already has it."]),
            ("CANCELSLOTMIGRATIONS", &["Cancels all outgoing atomic slot migrations."]),
            ("COUNT-FAILURE-REPORTS <node-id>", &["Counts the masters that currently report a node as failing."]),
            ("COUNTKEYSINSLOT <slot>", &["Counts the keys in a slot."]),
            ("DELSLOTS <slot> [<slot> ...]", &["Marks slots as unassigned in this node's slot map."]),
            (
                "DELSLOTSRANGE <first slot> <last slot> [...]",
                &["Marks ranges of slots as unassigned in this node's slot map."],
            ),
            (
                "FAILOVER [FORCE|TAKEOVER]",
                &[
                    "Promotes this replica. FORCE does not wait for the master, and TAKEOVER also skips the election.",
                    "Both options can lose writes.",
                ],
            ),
            ("FLUSHSLOT <slot> [ASYNC|SYNC]", &["Deletes the keys in a slot."]),
            ("FLUSHSLOTS", &["Unassigns all slots that this node owns."]),
            ("FORGET <node-id>", &["Removes a node from this node's view of the cluster."]),
            ("GETKEYSINSLOT <slot> <count>", &["Lists at most <count> keys in a slot."]),
            ("GETSLOTMIGRATIONS", &["Lists this node's active and recently finished atomic slot migrations."]),
            ("INFO", &["Reports the state of the cluster."]),
            ("KEYSLOT <key>", &["Reports the hash slot of a key."]),
            ("LINKS", &["Lists the cluster bus links between this node and its peers."]),
            (
                "MEET <ip> <port> [<bus-port>]",
                &["Starts a handshake with another node so that both join the same cluster."],
            ),
            (
                "MIGRATESLOTS SLOTSRANGE <first slot> <last slot> [...] NODE <node-id>",
                &["Starts an atomic slot migration from this master to another master."],
            ),
            (
                "MIGRATION (IMPORT <first slot> <last slot> [...]|(STATUS|CANCEL) (ID <task>|ALL))",
                &["Starts an atomic slot import to this master, or inspects or cancels migrations."],
            ),
            ("MYID", &["Reports the ID of this node."]),
            ("MYSHARDID", &["Reports the ID of this node's shard."]),
            (
                "NODES",
                &[
                    "Lists the nodes known to this node, one per line:",
                    "<id> <ip:port@bus-port[,hostname]> <flags> <master> <ping> <pong> <epoch> <link> <slot> ...",
                ],
            ),
            ("REPLICAS <node-id>", &["Lists the replicas of a master, in the format of CLUSTER NODES."]),
            (
                "REPLICATE (<node-id>|NO ONE)",
                &["Makes this node a replica of a master, or with NO ONE an empty master."],
            ),
            (
                "RESET [HARD|SOFT]",
                &["Clears this node's cluster state. Unlike SOFT, the default, HARD also generates a new node ID."],
            ),
            ("SAVECONFIG", &["Writes this node's cluster state to the cluster configuration file."]),
            ("SET-CONFIG-EPOCH <epoch>", &["Assigns the initial config epoch of a new node."]),
            (
                "SETSLOT <slot> (IMPORTING <node-id>|MIGRATING <node-id>|STABLE|NODE <node-id>)",
                &["Sets the migration state or the owner of a slot."],
            ),
            ("SHARDS", &["Lists the shards with their slots and nodes."]),
            (
                "SLOT-STATS SLOTSRANGE <first slot> <last slot> | ORDERBY <metric> [LIMIT <count>] [ASC|DESC]",
                &["Reports key count, CPU time and network traffic per slot, ordered by slot or by a metric."],
            ),
            ("SLOTS", &["Lists the slot ranges with the nodes that serve them."]),
        ],
    );
    Ok(Outcome::Done)
}

pub(super) const CLUSTER_INFO: Command = Command {
    info: CommandInfo {
        name: "info",
        arity: Arity::Exactly(2),
        since: "3.0.0",
        group: Group::Cluster,
        complexity: "O(N) where N is the number of nodes",
        summary: "Reports the state of the cluster.",
        flags: Flags::LOADING.or(Flags::STALE),
        properties: Properties::CLUSTER_HANDSHAKE,
        tips: &["nondeterministic_output"],
        ..INFO
    },
    handler: Handler::Server(info),
};
fn info(cx: &mut ServerContext<'_>) -> CommandResult {
    let mut text = cluster_of(cx)?.info_text() + &cx.server.slot_moves.info_text();
    let pinned = cx.server.keyspace.pinned_databases();
    if !pinned.is_empty() {
        text += &format!("cluster_pinned_databases:{pinned}\r\n");
    }
    cx.reply.verbatim(b"txt", text.as_bytes());
    Ok(Outcome::Done)
}

pub(super) const CLUSTER_LINKS: Command = Command {
    info: CommandInfo {
        name: "links",
        arity: Arity::Exactly(2),
        since: "7.0.0",
        group: Group::Cluster,
        complexity: "O(N) where N is the number of nodes",
        summary: "Lists this node's cluster bus links.",
        flags: Flags::LOADING.or(Flags::STALE),
        tips: &["nondeterministic_output"],
        ..INFO
    },
    handler: Handler::Server(links),
};
fn links(cx: &mut ServerContext<'_>) -> CommandResult {
    let links = cluster_of(cx)?.link_infos();
    cx.reply.array(links.len());
    for link in links {
        let reply = &mut cx.reply;
        reply.map(6);
        reply.bulk(b"direction");
        reply.bulk(if link.is_inbound { b"from" } else { b"to" });
        reply.bulk(b"node");
        reply.bulk(link.node.as_bytes());
        reply.bulk(b"create-time");
        reply.int(link.created_ms);
        reply.bulk(b"events");
        reply.bulk(if link.unsent > 0 { b"rw" } else { b"r" });
        reply.bulk(b"send-buffer-allocated");
        reply.int(link.unsent as i64);
        reply.bulk(b"send-buffer-used");
        reply.int(link.unsent as i64);
    }
    Ok(Outcome::Done)
}

pub(super) const CLUSTER_MYID: Command = Command {
    info: CommandInfo {
        name: "myid",
        arity: Arity::Exactly(2),
        since: "3.0.0",
        group: Group::Cluster,
        complexity: "O(1)",
        summary: "Reports the ID of this node.",
        flags: Flags::LOADING.or(Flags::STALE),
        properties: Properties::CLUSTER_HANDSHAKE,
        ..INFO
    },
    handler: Handler::Server(myid),
};
fn myid(cx: &mut ServerContext<'_>) -> CommandResult {
    let id = cluster_of(cx)?.nodes().myself().id;
    cx.reply.bulk(id.as_bytes());
    Ok(Outcome::Done)
}

pub(super) const CLUSTER_MYSHARDID: Command = Command {
    info: CommandInfo {
        name: "myshardid",
        arity: Arity::Exactly(2),
        since: "7.2.0",
        group: Group::Cluster,
        complexity: "O(1)",
        summary: "Reports the ID of this node's shard.",
        flags: Flags::LOADING.or(Flags::STALE),
        tips: &["nondeterministic_output"],
        ..INFO
    },
    handler: Handler::Server(myshardid),
};
fn myshardid(cx: &mut ServerContext<'_>) -> CommandResult {
    let id = cluster_of(cx)?.nodes().myself().shard_id;
    cx.reply.bulk(id.as_bytes());
    Ok(Outcome::Done)
}

pub(super) const CLUSTER_NODES: Command = Command {
    info: CommandInfo {
        name: "nodes",
        arity: Arity::Exactly(2),
        since: "3.0.0",
        group: Group::Cluster,
        complexity: "O(N) where N is the number of nodes",
        summary: "Lists the nodes known to this node.",
        flags: Flags::LOADING.or(Flags::STALE),
        properties: Properties::SHOWS_ROLE.or(Properties::CLUSTER_HANDSHAKE),
        tips: &["nondeterministic_output"],
        ..INFO
    },
    handler: Handler::Server(nodes),
};
fn nodes(cx: &mut ServerContext<'_>) -> CommandResult {
    let transport = cx.client().transport();
    let text = cluster_of(cx)?.nodes_text_for(transport);
    cx.reply.verbatim(b"txt", text.as_bytes());
    Ok(Outcome::Done)
}

pub(super) const CLUSTER_REPLICAS: Command = Command {
    info: CommandInfo {
        name: "replicas",
        arity: Arity::Exactly(3),
        since: "5.0.0",
        group: Group::Cluster,
        complexity: "O(N) where N is the number of replicas",
        summary: "Lists the replicas of a master.",
        flags: Flags::ADMIN.or(Flags::LOADING).or(Flags::STALE),
        arguments: &[string("node-id")],
        tips: &["nondeterministic_output"],
        ..INFO
    },
    handler: Handler::Server(replicas),
};
fn replicas(cx: &mut ServerContext<'_>) -> CommandResult {
    let transport = cx.client().transport();
    let id = cx.argv[2];
    let cluster = cluster_of(cx)?;
    let master = cluster.find_node(id)?;
    if cluster.nodes().get(master).is_some_and(Node::is_replica) {
        return Err(CommandError::err("The specified node is not a master"));
    }
    let lines = cluster.replica_lines(master, transport);
    cx.reply.array(lines.len());
    for line in &lines {
        cx.reply.bulk(line.as_bytes());
    }
    Ok(Outcome::Done)
}

pub(super) const CLUSTER_SLAVES: Command = Command {
    info: CommandInfo {
        name: "slaves",
        arity: Arity::Exactly(3),
        since: "3.0.0",
        group: Group::Cluster,
        complexity: "O(N) where N is the number of replicas",
        summary: "Lists the replicas of a master.",
        flags: Flags::ADMIN.or(Flags::LOADING).or(Flags::STALE),
        arguments: &[string("node-id")],
        tips: &["nondeterministic_output"],
        deprecated: Some(("5.0.0", "`CLUSTER REPLICAS`")),
        ..INFO
    },
    handler: Handler::Server(replicas),
};

pub(super) const CLUSTER_SHARDS: Command = Command {
    info: CommandInfo {
        name: "shards",
        arity: Arity::Exactly(2),
        since: "7.0.0",
        group: Group::Cluster,
        complexity: "O(N) where N is the number of nodes",
        summary: "Lists the shards with their slots and nodes.",
        flags: Flags::LOADING.or(Flags::STALE),
        properties: Properties::CLUSTER_HANDSHAKE,
        tips: &["nondeterministic_output"],
        ..INFO
    },
    handler: Handler::Server(shards),
};
fn shards(cx: &mut ServerContext<'_>) -> CommandResult {
    let transport = cx.client().transport();
    cluster_of(cx)?;
    let ServerContext { server, reply, .. } = cx;
    let Some(cluster) = server.cluster.as_deref() else { return Ok(Outcome::Done) };
    // Group the masters by shard ID, because a failed master stays in the same shard as its successor. A replaced
    // master can return with slots that its successor lacks, and is then listed as a shard of its own.
    let mut shards: Vec<Vec<(NodeKey, &Node)>> = Vec::new();
    for (key, master) in cluster.nodes().iter().filter(|(_, node)| is_listed_master(node)) {
        let joins = |first: &Node| first.shard_id == master.shard_id && !(first.is_voter() && master.is_voter());
        match shards.iter_mut().find(|shard| joins(shard[0].1)) {
            Some(shard) if master.slot_count > 0 => shard.insert(0, (key, master)),
            Some(shard) => shard.push((key, master)),
            None => shards.push(vec![(key, master)]),
        }
    }
    reply.array(shards.len());
    for masters in shards {
        let (_, master) = masters[0];
        reply.map(2);
        reply.bulk(b"slots");
        let ranges = master.slots.ranges();
        reply.array(2 * ranges.len());
        for range in ranges {
            reply.int(*range.start() as i64);
            reply.int(*range.end() as i64);
        }
        reply.bulk(b"nodes");
        let replicas = masters.iter().flat_map(|(key, _)| replicas_by_id(cluster, *key));
        let members: Vec<(NodeKey, &Node)> = masters.iter().copied().chain(replicas).collect();
        reply.array(members.len());
        for (key, node) in members {
            write_member(reply, cluster, key, node, transport);
        }
    }
    Ok(Outcome::Done)
}

fn is_listed_master(node: &Node) -> bool {
    node.is_master() && !node.flags.has(NodeFlags::HANDSHAKE)
}

/// A master's replicas, sorted by node ID. All nodes must list them in the same order, because clients and tools
/// compare the replies of several nodes.
fn replicas_by_id(cluster: &Cluster, master: NodeKey) -> Vec<(NodeKey, &Node)> {
    let mut replicas: Vec<(NodeKey, &Node)> = cluster.nodes().replicas_of(master).collect();
    replicas.sort_by_key(|(_, node)| node.id);
    replicas
}

/// A node in the reply of CLUSTER SHARDS.
fn write_member(reply: &mut Reply<'_>, cluster: &Cluster, key: NodeKey, node: &Node, transport: ClientTransport) {
    let port = cluster.client_port(node, false);
    let tls_port = cluster.client_port(node, true);
    let offset = if key == MYSELF { cluster.local.repl_offset } else { node.repl_offset };
    let health = if node.flags.has(NodeFlags::FAIL) {
        "fail"
    } else if cluster.is_loading(key) {
        "loading"
    } else {
        "online"
    };
    let has_hostname = !node.hostname.is_empty();
    let zone = &node.client_address.availability_zone;
    let fields = [port > 0, tls_port > 0, has_hostname, !zone.is_empty()];
    let fields = 6 + fields.into_iter().filter(|is_told| *is_told).count();
    reply.map(fields);
    reply.bulk(b"id");
    reply.bulk(node.id.as_bytes());
    for (name, port) in [("port", port), ("tls-port", tls_port)].into_iter().filter(|(_, port)| *port > 0) {
        reply.bulk(name.as_bytes());
        reply.int(port.into());
    }
    reply.bulk(b"ip");
    reply.bulk(cluster.client_ip(node, transport).as_bytes());
    reply.bulk(b"endpoint");
    write_host(reply, &cluster.endpoint(node, transport));
    if has_hostname {
        reply.bulk(b"hostname");
        reply.bulk(node.hostname.as_bytes());
    }
    reply.bulk(b"role");
    reply.bulk(if node.is_master() { b"master" } else { b"replica" });
    reply.bulk(b"replication-offset");
    reply.int(offset as i64);
    reply.bulk(b"health");
    reply.bulk(health.as_bytes());
    if !zone.is_empty() {
        reply.bulk(b"availability-zone");
        reply.bulk(zone.as_bytes());
    }
}

fn write_host(reply: &mut Reply<'_>, endpoint: &Endpoint) {
    match &endpoint.host {
        Some(host) => reply.bulk(host.as_bytes()),
        None => reply.null(),
    }
}

pub(super) const CLUSTER_SLOTS: Command = Command {
    info: CommandInfo {
        name: "slots",
        arity: Arity::Exactly(2),
        since: "3.0.0",
        group: Group::Cluster,
        complexity: "O(N) where N is the number of nodes",
        summary: "Lists slot ranges with the nodes that serve them.",
        flags: Flags::LOADING.or(Flags::STALE),
        properties: Properties::CLUSTER_HANDSHAKE,
        tips: &["nondeterministic_output"],
        deprecated: Some(("7.0.0", "`CLUSTER SHARDS`")),
        ..INFO
    },
    handler: Handler::Server(slots),
};
fn slots(cx: &mut ServerContext<'_>) -> CommandResult {
    let transport = cx.client().transport();
    cluster_of(cx)?;
    let ServerContext { server, reply, .. } = cx;
    let Some(cluster) = server.cluster.as_deref() else { return Ok(Outcome::Done) };
    let masters = cluster.nodes().iter().filter(|(_, node)| node.slot_count > 0);
    let mut ranges: Vec<(usize, usize, NodeKey, &Node)> = masters
        .flat_map(|(key, node)| {
            node.slots.ranges().into_iter().map(move |range| (*range.start(), *range.end(), key, node))
        })
        .collect();
    ranges.sort_by_key(|(first, ..)| *first);
    reply.array(ranges.len());
    for (first, last, key, master) in ranges {
        let replicas = replicas_by_id(cluster, key).into_iter().filter(|(key, _)| !cluster.is_loading(*key));
        let replicas = replicas.map(|(_, node)| node).filter(|node| !node.flags.has(NodeFlags::FAIL));
        let nodes: Vec<&Node> = std::iter::once(master).chain(replicas).collect();
        reply.array(2 + nodes.len());
        reply.int(first as i64);
        reply.int(last as i64);
        for node in nodes {
            write_server(reply, cluster, node, transport);
        }
    }
    Ok(Outcome::Done)
}

/// Writes a node for CLUSTER SLOTS. Endpoints other than the preferred one are listed in a map.
fn write_server(reply: &mut Reply<'_>, cluster: &Cluster, node: &Node, transport: ClientTransport) {
    let endpoint = cluster.endpoint(node, transport);
    reply.array(4);
    write_host(reply, &endpoint);
    reply.int(endpoint.port.into());
    reply.bulk(node.id.as_bytes());
    let preferred = cluster.settings().preferred_endpoint_type;
    let ip = Some(cluster.client_ip(node, transport)).filter(|ip| preferred != EndpointType::Ip && !ip.is_empty());
    let hostname = Some(&node.hostname).filter(|name| preferred != EndpointType::Hostname && !name.is_empty());
    let zone = Some(&node.client_address.availability_zone).filter(|zone| !zone.is_empty());
    reply.map(usize::from(ip.is_some()) + usize::from(hostname.is_some()) + usize::from(zone.is_some()));
    if let Some(ip) = ip {
        reply.bulk(b"ip");
        reply.bulk(ip.as_bytes());
    }
    if let Some(hostname) = hostname {
        reply.bulk(b"hostname");
        reply.bulk(hostname.as_bytes());
    }
    if let Some(zone) = zone {
        reply.bulk(b"availability-zone");
        reply.bulk(zone.as_bytes());
    }
}
