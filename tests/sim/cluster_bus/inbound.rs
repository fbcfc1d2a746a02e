//! Inbound links whose peer opens several, sends on them out of order, or vanishes without closing them.

use std::net::{IpAddr, Ipv4Addr};

use russet_core::base::{LinkEnd, MonoTime, Now, Slot};
use russet_core::config::Config;
use russet_protocols::cluster::wire::{Body, Kind, Packet, Status};
use russet_protocols::cluster::{Cluster, Output, Settings};

const IP: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

fn at(seconds: u64) -> Now {
    Now { mono: MonoTime(seconds * 1_000_000), unix_us: seconds as i64 * 1_000_000 }
}

fn node(myself: char, other: char) -> Cluster {
    let line =
        |id: char, flags| format!("{} {IP}:700{id}@1700{id} {flags} - 0 0 {id} connected\n", id.to_string().repeat(40));
    let file = line(myself, "myself,master") + &line(other, "master");
    Cluster::restore(file.as_bytes(), Settings::of(&Config::default()), at(1), 1).expect("a valid file")
}

fn first_ping(mut node: Cluster) -> Vec<u8> {
    node.handle_timeout(at(1));
    loop {
        match node.poll_output().expect("a ping") {
            Output::Connect { link, .. } => node.handle_connected(at(1), link, IP, IP),
            Output::Send { bytes, .. } => return bytes,
            _ => {}
        }
    }
}

#[test]
fn replaced_and_anonymous_links_are_closed_once_they_are_silent() {
    let (mut cluster, ping) = (node('1', '2'), first_ping(node('2', '1')));
    let links @ [anonymous, replaced, current, joining] = [(); 4].map(|()| cluster.accept_link(at(1), IP, IP));
    cluster.handle_received(at(1), replaced, &ping);
    cluster.handle_received(at(2), current, &ping);
    cluster.handle_received(at(30), joining, &first_ping(node('3', '1')));
    cluster.handle_timeout(at(40));
    let outputs: Vec<Output> = std::iter::from_fn(|| cluster.poll_output()).collect();
    let closed: Vec<_> = links.into_iter().filter(|&link| outputs.contains(&Output::Close { link })).collect();
    assert_eq!(closed, [anonymous, replaced]);
}

#[test]
fn a_peer_keeps_its_inbound_link_when_a_second_one_closes() {
    let (mut cluster, ping) = (node('1', '2'), first_ping(node('2', '1')));
    let is_linked = |cluster: &Cluster| cluster.nodes().iter().any(|(_, node)| node.inbound.is_some());
    let [lasting, handshake, reconnected] = [(); 3].map(|()| cluster.accept_link(at(1), IP, IP));
    cluster.handle_received(at(1), lasting, &ping);
    cluster.handle_received(at(2), handshake, &ping);
    cluster.handle_closed(at(2), handshake, LinkEnd::Eof);
    assert!(is_linked(&cluster));
    // A link that was replaced by one in regular use may be half-open. It counts again only if it delivers a packet.
    cluster.handle_received(at(3), reconnected, &ping.repeat(2));
    cluster.handle_closed(at(3), reconnected, LinkEnd::Eof);
    assert!(!is_linked(&cluster));
    cluster.handle_received(at(4), lasting, &ping);
    assert!(is_linked(&cluster));
}

#[test]
fn a_late_header_of_a_redis_candidate_leaves_its_slots_covered() {
    let id = |node: char| node.to_string().repeat(40);
    let view = |myself: char, master: char, epoch: u64| {
        let line = |node: char| {
            let flag = if node == myself { "myself," } else { "" };
            let role = match node == master {
                true => format!("master - 0 0 {epoch} connected 0-16383"),
                false => format!("slave {} 0 0 {epoch} connected", id(master)),
            };
            format!("{} {IP}:700{node}@1700{node} {flag}{role}\n", id(node))
        };
        let file = line('1') + &line('2') + "vars currentEpoch 2 lastVoteEpoch 0\n";
        Cluster::restore(file.as_bytes(), Settings::of(&Config::default()), at(1), 1).expect("a valid file")
    };
    let ping_of_redis = |view: Cluster| {
        let mut packet = Packet::parse(&first_ping(view)).expect("a valid packet");
        packet.header.as_mut().expect("a header").status = Status::default();
        packet.emit()
    };
    let (candidacy, claim) = (ping_of_redis(view('2', '1', 1)), ping_of_redis(view('2', '2', 2)));
    let mut cluster = view('1', '1', 1);
    let owner = |cluster: &Cluster| {
        let nodes = cluster.nodes();
        nodes.owner(Slot::of_key(b"k")).and_then(|key| nodes.get(key)).map(|node| node.id.to_string())
    };
    let link = cluster.accept_link(at(1), IP, IP);
    cluster.handle_received(at(1), link, &claim);
    cluster.handle_received(at(1), link, &candidacy);
    assert_eq!(owner(&cluster), Some(id('2')));
    // An operator can demote a master without a new epoch.
    cluster.handle_received(at(60), link, &candidacy);
    assert_eq!(owner(&cluster), None);
}

#[test]
fn a_pong_with_the_placeholder_id_of_another_handshake_drops_its_own_handshake() {
    let file = format!("{} {IP}:7001@17001 myself,master - 0 0 1 connected\n", "1".repeat(40));
    let mut cluster =
        Cluster::restore(file.as_bytes(), Settings::of(&Config::default()), at(1), 1).expect("a valid file");
    cluster.meet(at(1), IP.to_string(), 7002, 17002);
    cluster.handle_timeout(at(1));
    let link = loop {
        if let Output::Connect { link, .. } = cluster.poll_output().expect("a connection attempt") {
            break link;
        }
    };
    cluster.handle_connected(at(1), link, IP, IP);
    cluster.meet(at(1), IP.to_string(), 7003, 17003);
    let (_, pending) = cluster.nodes().iter().last().expect("the second handshake");

    let mut pong = Packet::parse(&first_ping(node('2', '1'))).expect("a valid packet");
    pong.header.as_mut().expect("a header").sender = pending.id;
    pong.body = Body::Heartbeat { kind: Kind::Pong, gossip: Vec::new(), extensions: Vec::new() };
    cluster.handle_received(at(1), link, &pong.emit());
    let peer_ports: Vec<u16> = cluster.nodes().iter().skip(1).map(|(_, node)| node.address.port).collect();
    assert_eq!(peer_ports, [7003]);
}
