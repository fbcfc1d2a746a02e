//! Inbound links whose peer opens several, or vanishes without closing them.

use std::net::{IpAddr, Ipv4Addr};

use russet::base::link::LinkEnd;
use russet::base::time::{MonoTime, Now};
use russet::cluster::{Cluster, Output, Settings};
use russet::config::Config;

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
