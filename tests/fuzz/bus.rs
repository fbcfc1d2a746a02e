//! The cluster bus: the packet parser on arbitrary bytes, and one node's state machine under arbitrary packets, link events
//! and time. Nothing is sent anywhere.

use std::net::{IpAddr, Ipv4Addr};

use russet_core::base::{LinkEnd, LinkId, MonoTime, Now, Slot};
use russet_core::config::Config;
use russet_protocols::cluster::wire::{self, Body, Extension, GossipEntry, Header, Kind, MessageFlags, Packet, Status};
use russet_protocols::cluster::{Cluster, Failover, NodeFlags, NodeId, Output, Settings, SlotSet};

use super::Choices;

const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
const STEPS_MAX: usize = 200;

/// A packet that parses is emitted in a form that parses again.
pub fn packet(data: &[u8]) {
    let Ok(Some(length)) = wire::frame(data) else { return };
    let Some(Ok(packet)) = data.get(..length).map(Packet::parse) else { return };
    assert_well_formed(&packet.emit());
}

/// A valid packet, for a corpus.
pub fn sample(data: &[u8]) -> Vec<u8> {
    let mut choices = Choices { data };
    let sender = choices.below(8);
    arbitrary_packet(&mut choices, sender).emit()
}

/// A node of three masters and three replicas keeps its invariants, sends only valid packets, and can restart from its
/// nodes.conf.
pub fn state_machine(data: &[u8]) {
    let choices = &mut Choices { data };
    let settings = Settings::of(&Config::default());
    let mut now = Now { mono: MonoTime(1_000_000), unix_us: 1_700_000_000_000_000 };
    let file = nodes_conf(3 * choices.below(2));
    let mut cluster = Cluster::restore(file.as_bytes(), settings.clone(), now, 1).expect("a valid file");
    (cluster.local.is_master_link_up, cluster.local.repl_offset) = (true, 5);
    // Each link with the node that usually sends on it.
    let (mut open, mut connecting): (Vec<(LinkId, usize)>, Vec<_>) = (Vec::new(), Vec::new());
    for _ in 0..STEPS_MAX {
        let Some(action) = choices.byte() else { break };
        let epoch = cluster.current_epoch();
        match action % 16 {
            0..2 => {
                let us = [1000, 100_000, 1_000_000, 16_000_000][choices.below(4)];
                now = Now { mono: now.mono.plus_us(us), unix_us: now.unix_us + us as i64 };
                cluster.handle_timeout(now);
            }
            2..4 if !connecting.is_empty() => {
                let (link, peer) = connecting.swap_remove(choices.below(connecting.len()));
                if choices.below(4) == 0 {
                    cluster.handle_closed(now, link, LinkEnd::Refused);
                } else {
                    cluster.handle_connected(now, link, LOOPBACK, LOOPBACK);
                    open.push((link, peer));
                }
            }
            4 if !open.is_empty() => {
                cluster.handle_closed(now, open.swap_remove(choices.below(open.len())).0, LinkEnd::Lost);
            }
            5 => drop(cluster.failover(now, [Failover::Agreed, Failover::Force, Failover::Takeover][choices.below(3)])),
            7.. if !open.is_empty() => {
                let (link, peer) = open[choices.below(open.len())];
                let mut bytes = arbitrary_packet(choices, peer).emit();
                if choices.below(8) == 0 {
                    // The slot bitmap is most of a packet; the fields are at both ends.
                    let at = (bytes.len() * 400 + choices.below(400) - 320) % bytes.len();
                    bytes[at] = choices.byte().unwrap_or(0);
                }
                let (first, second) = bytes.split_at(choices.below(bytes.len()));
                cluster.handle_received(now, link, first);
                cluster.handle_received(now, link, second);
            }
            _ => open.push((cluster.accept_link(now, LOOPBACK, LOOPBACK), choices.below(8))),
        }
        assert!(cluster.current_epoch() >= epoch, "the epoch decreases");
        while let Some(output) = cluster.poll_output() {
            match output {
                Output::Connect { link, port, .. } => connecting.push((link, usize::from(port % 8))),
                Output::Send { bytes, .. } => assert_well_formed(&bytes),
                Output::Close { link } => {
                    open.retain(|(other, _)| *other != link);
                    connecting.retain(|(other, _)| *other != link);
                }
                _ => {}
            }
        }
    }
    cluster.check_invariants();
    let file = cluster.nodes_conf();
    if let Err(error) = Cluster::restore(file.as_bytes(), settings, now, 1) {
        panic!("{error}\n{file}");
    }
}

fn assert_well_formed(bytes: &[u8]) {
    assert_eq!(wire::frame(bytes), Ok(Some(bytes.len())));
    assert!(Packet::parse(bytes).is_ok());
}

/// Nodes 0 to 2 are masters of four slots each, and 3 to 5 their replicas. Nodes 6 and 7 are unknown.
fn nodes_conf(myself: usize) -> String {
    let line = |node: usize| {
        let (shard, myself) = (node % 3, if node == myself { "myself," } else { "" });
        let (role, slots) = match node < 3 {
            true => ("master -".to_owned(), format!(" {}-{}", 4 * shard, 4 * shard + 3)),
            false => (format!("slave {}", id(shard)), String::new()),
        };
        format!("{} 127.0.0.1:700{node}@1700{node} {myself}{role} 0 0 {} connected{slots}\n", id(node), shard + 1)
    };
    (0..6).map(line).collect::<String>() + "vars currentEpoch 3 lastVoteEpoch 0\n"
}

fn id(node: usize) -> NodeId {
    NodeId::parse(&[b'1' + node as u8; 40]).expect("hexadecimal digits")
}

/// Mostly `usual`, so that runs get deep; otherwise any number below `bound`.
fn mostly(choices: &mut Choices<'_>, usual: usize, bound: usize) -> usize {
    if choices.below(6) == 5 { choices.below(bound) } else { usual }
}

fn number(choices: &mut Choices<'_>) -> u64 {
    match choices.below(128) {
        127 => u64::MAX,
        126 => i64::MAX as u64,
        small => small as u64 % 8,
    }
}

fn text(choices: &mut Choices<'_>) -> String {
    ["127.0.0.1", "", "::1", "localhost", "a b", "a,b=c", "a\nb", "\"", "@:", "\u{e9}"][mostly(choices, 0, 10)]
        .to_owned()
}

fn slots(choices: &mut Choices<'_>, node: usize) -> SlotSet {
    let bits = mostly(choices, 15 << (4 * (node % 3)), 1 << 16);
    (0..16).filter(|slot| bits >> slot & 1 == 1).filter_map(Slot::new).collect()
}

fn flags(choices: &mut Choices<'_>, node: usize) -> NodeFlags {
    NodeFlags(mostly(choices, if node < 3 { 1 } else { 2 }, 1 << 16) as u16)
}

fn arbitrary_packet(choices: &mut Choices<'_>, peer: usize) -> Packet {
    let sender = mostly(choices, peer, 8);
    let role = mostly(choices, sender, 8);
    let header = Header {
        sender: id(sender),
        master: (role >= 3).then(|| id(mostly(choices, role % 3, 8))),
        current_epoch: number(choices),
        config_epoch: number(choices),
        repl_offset: number(choices),
        slots: slots(choices, role),
        ip: text(choices),
        port: mostly(choices, 7000 + sender, 1 << 16) as u16,
        other_port: 0,
        bus_port: mostly(choices, 17_000 + sender, 2) as u16,
        flags: flags(choices, role),
        is_cluster_down: false,
        message_flags: MessageFlags(choices.below(4) as u8).or(MessageFlags::EXTENSIONS),
        status: Status::from_wire(
            mostly(choices, 0, 1 << 12) as u16,
            mostly(choices, 1, 3) as u64,
            choices.below(3) as u64,
        ),
    };
    let node = choices.below(8);
    let body = match choices.below(14) {
        0 => Body::Fail(id(node)),
        1 => Body::AuthRequest,
        2 => Body::AuthAck,
        3 => Body::MfStart,
        4 => Body::Update { node: id(node), config_epoch: number(choices), slots: Box::new(slots(choices, node)) },
        5 => Body::Publish { is_sharded: node < 4, channel: choices.text(), message: choices.text() },
        6 => Body::Module { id: [0; 8], kind: 0, payload: choices.text() },
        kind => Body::Heartbeat {
            kind: [Kind::Ping, Kind::Pong, Kind::Meet][kind % 3],
            gossip: (0..choices.below(3)).map(|_| gossip_entry(choices)).collect(),
            extensions: (0..choices.below(3)).map(|_| extension(choices)).collect(),
        },
    };
    let is_light = matches!(body, Body::Publish { .. }) && choices.below(2) == 1;
    Packet { header: (!is_light).then(|| Box::new(header)), body }
}

fn gossip_entry(choices: &mut Choices<'_>) -> GossipEntry {
    let node = choices.below(8);
    GossipEntry {
        id: id(node),
        ping_sent: number(choices) as u32,
        pong_received: number(choices) as u32,
        ip: text(choices),
        port: 7000 + node as u16,
        other_port: 0,
        bus_port: mostly(choices, 17_000 + node, 1 << 16) as u16,
        flags: flags(choices, node).or(NodeFlags(4 * choices.below(3) as u16)),
    }
}

fn extension(choices: &mut Choices<'_>) -> Extension {
    match choices.below(9) {
        0 => Extension::Hostname(text(choices)),
        1 => Extension::HumanName(text(choices)),
        2 => Extension::Forgotten(id(choices.below(8)), number(choices)),
        3 => Extension::ShardId(id(choices.below(8))),
        4 => Extension::Ambiguous(text(choices).into_bytes()),
        5 => Extension::ClientIpv6(text(choices)),
        6 => Extension::ClientPort(number(choices) as u16),
        7 => Extension::AvailabilityZone(text(choices)),
        _ => Extension::Other(choices.below(1 << 16) as u16, choices.text()),
    }
}
