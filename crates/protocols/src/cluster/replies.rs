//! Cluster information for clients: node endpoints, CLUSTER INFO and CLUSTER LINKS.

use std::fmt::Write;

use super::node::{MYSELF, Node, NodeFlags, NodeId};
use super::wire::Kind;
use super::{Cluster, MessageCounts};
use crate::config::EndpointType;

/// Where a client finds a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// `None` if the client should reuse the address that it connected to; `?` if a hostname is preferred but not set.
    pub host: Option<String>,
    /// The port for this client.
    pub port: u16,
}

/// How a client is connected. It determines which addresses and ports of other nodes are reported to the client.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClientTransport {
    pub is_tls: bool,
    pub is_ipv6: bool,
}

/// A link, as CLUSTER LINKS shows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LinkInfo {
    pub number: u64,
    pub is_inbound: bool,
    pub node: NodeId,
    pub created_ms: i64,
    /// Bytes that wait to be sent.
    pub unsent: usize,
}

impl Cluster {
    /// The host and port at which a client that is connected by `transport` reaches `node`.
    pub fn endpoint(&self, node: &Node, transport: ClientTransport) -> Endpoint {
        let host = match self.settings.preferred_endpoint_type {
            EndpointType::Ip => Some(self.client_ip(node, transport).to_owned()),
            EndpointType::Hostname if node.hostname.is_empty() => Some("?".to_owned()),
            EndpointType::Hostname => Some(node.hostname.clone()),
            EndpointType::UnknownEndpoint => None,
        };
        Endpoint { host, port: self.client_port(node, transport.is_tls) }
    }

    /// The IP address of `node` that is reported to a client connected by `transport`.
    pub fn client_ip<'a>(&self, node: &'a Node, transport: ClientTransport) -> &'a str {
        let client = &node.client_address;
        let announced = if transport.is_ipv6 { &client.ipv6 } else { &client.ipv4 };
        if announced.is_empty() { &node.address.ip } else { announced }
    }

    /// The port of `node` that is reported to clients: its TLS port if `speaks_tls` is set, or else its plain port.
    pub fn client_port(&self, node: &Node, speaks_tls: bool) -> u16 {
        let (announced, own) = if speaks_tls {
            (node.client_address.tls_port, node.address.tls_port)
        } else {
            (node.client_address.port, node.address.port)
        };
        if announced != 0 { announced } else { own }
    }

    /// The reply of CLUSTER INFO.
    pub fn info_text(&self) -> String {
        let slots_of = |flag: NodeFlags| -> usize {
            self.nodes.iter().filter(|(_, node)| node.flags.has(flag)).map(|(_, node)| node.slot_count).sum()
        };
        let assigned: usize = self.nodes.iter().map(|(_, node)| node.slot_count).sum();
        let pfail = slots_of(NodeFlags::PFAIL);
        let fail = slots_of(NodeFlags::FAIL);
        let claim = self.nodes.my_master().and_then(|master| self.nodes.get(master));
        let with = |flag: NodeFlags| self.nodes.iter().map(|(_, node)| node).filter(move |node| node.flags.has(flag));
        let voters_with = |flag| with(flag).filter(|node| node.is_voter()).count() as u64;
        let fields = [
            ("cluster_slots_assigned", assigned as u64),
            ("cluster_slots_ok", (assigned - pfail - fail) as u64),
            ("cluster_slots_pfail", pfail as u64),
            ("cluster_slots_fail", fail as u64),
            ("cluster_nodes_pfail", with(NodeFlags::PFAIL).count() as u64),
            ("cluster_nodes_fail", with(NodeFlags::FAIL).count() as u64),
            ("cluster_voting_nodes_pfail", voters_with(NodeFlags::PFAIL)),
            ("cluster_voting_nodes_fail", voters_with(NodeFlags::FAIL)),
            ("cluster_known_nodes", self.nodes.len() as u64),
            ("cluster_size", self.nodes.size() as u64),
            ("cluster_current_epoch", self.current_epoch),
            ("cluster_my_epoch", claim.map_or(0, |master| master.config_epoch)),
        ];
        let mut text = format!("cluster_state:{}\r\n", if self.state.is_ok { "ok" } else { "fail" });
        for (name, value) in fields {
            let _ = write!(text, "{name}:{value}\r\n");
        }
        write_counts("sent", &self.sent, &mut text);
        write_counts("received", &self.received, &mut text);
        let _ = write!(text, "total_cluster_links_buffer_limit_exceeded:{}\r\n", self.links_over_limit);
        if let Some(target) = self.failback_target() {
            let _ = write!(text, "cluster_failback_to:{target}\r\n");
        }
        text
    }

    /// The memory used by bus links, including their buffers.
    pub fn links_memory(&self) -> usize {
        self.links.memory()
    }

    /// The part of `links_memory` that is unsent output. It takes constant time.
    pub fn unsent_bytes(&self) -> usize {
        self.links.unsent_bytes
    }

    /// All open links with other known nodes, ordered by node ID, the outbound link first.
    pub fn link_infos(&self) -> Vec<LinkInfo> {
        let links = self.links.iter().filter(|(_, link)| link.is_open);
        let info = |(number, link): (u64, &super::links::Link)| {
            let node = link.node.filter(|key| *key != MYSELF).and_then(|key| self.nodes.get(key))?;
            let created_ms = link.created.unix().0;
            Some(LinkInfo { number, is_inbound: link.is_inbound, node: node.id, created_ms, unsent: link.unsent })
        };
        let mut infos: Vec<LinkInfo> = links.filter_map(info).collect();
        infos.sort_by_key(|link| (link.node, link.is_inbound));
        infos
    }
}

/// Appends the lines of CLUSTER INFO that count messages: one for each kind that has occurred, and the total.
fn write_counts(direction: &str, MessageCounts(counts): &MessageCounts, text: &mut String) {
    for ((_, name), count) in Kind::ALL.iter().zip(*counts).filter(|(_, count)| *count > 0) {
        let _ = write!(text, "cluster_stats_messages_{name}_{direction}:{count}\r\n");
    }
    let _ = write!(text, "cluster_stats_messages_{direction}:{}\r\n", counts.iter().sum::<u64>());
}
