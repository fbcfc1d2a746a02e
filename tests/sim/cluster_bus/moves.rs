//! Nodes that restart at other addresses, and a master that fails over before it shuts down.

use std::net::{IpAddr, Ipv4Addr};

use russet_core::base::Slot;
use russet_protocols::cluster::Settings;
use russet_protocols::cluster::wire::Durability;

use super::network::{Network, ip_of};

/// An address that no node has had.
fn new_ip(place: usize) -> IpAddr {
    IpAddr::V4(Ipv4Addr::new(10, 9, 9, place as u8 + 1))
}

/// All nodes on one port, as in containers: an address without a port names a node.
fn in_containers(settings: &mut Settings) {
    (settings.port, settings.bus_port) = (7000, 17000);
}

/// Stops all nodes, and restarts them at the addresses that `ip` returns.
fn move_all(network: &mut Network, ip: impl Fn(usize) -> IpAddr) {
    let count = network.machines.len();
    network.run(3000);
    (0..count).for_each(|place| network.kill(place));
    network.run(1000);
    for place in 0..count {
        network.machines[place].ip = ip(place);
        network.restart(place);
    }
}

/// Do all nodes have links to all others, and does every replica follow its master?
fn is_joined(network: &Network) -> bool {
    let is_linked = |text: String| !text.contains("disconnected") && !text.contains("noaddr") && !text.contains("fail");
    network.is_well() && network.alive().all(|(_, cluster)| is_linked(cluster.nodes_text()))
}

#[test]
fn nodes_with_new_addresses_reconnect_through_one_known_hostname() {
    for seed in 0..10 {
        let mut network = Network::create(3, 1, seed, in_containers);
        network.machines[4].settings.hostname = "node-4.example".to_owned();
        let settings = network.machines[4].settings.clone();
        network.ask(4, |cluster, now| cluster.set_settings(now, settings));
        network.run(20_000);
        move_all(&mut network, new_ip);
        let took_ms = network.run_until(10_000, &format!("seed {seed}: all are joined"), is_joined);
        println!("seed {seed}: {took_ms} ms");
    }
}

#[test]
fn cluster_meet_rejoins_nodes_after_all_addresses_changed() {
    for seed in 0..3 {
        let mut network = Network::create(3, 1, seed, in_containers);
        move_all(&mut network, new_ip);
        network.run(seed * 10_000);
        for place in 1..6 {
            network.ask(0, |cluster, now| cluster.meet(now, new_ip(place).to_string(), 7000, 17000));
        }
        // After the node timeout, a master may be flagged as failed for twice that time.
        network.run_until(60_000, &format!("seed {seed}: all are joined"), is_joined);
    }
}

#[test]
fn a_silent_resolver_does_not_delay_a_working_address() {
    let mut network = Network::create(3, 1, 1, |settings| settings.hostname = format!("n{}.example", settings.port));
    network.run(10_000);
    network.is_resolver_silent = true;
    network.kill(4);
    network.run(3000);
    network.restart(4);
    network.run_until(1000, "the restarted replica is joined", is_joined);
    move_all(&mut network, ip_of);
    network.run_until(5000, "all are joined", is_joined);
}

#[test]
fn cluster_links_lists_the_two_links_of_a_node_together() {
    let mut network = Network::create(3, 1, 1, |_| {});
    network.run(10_000);
    let links = network.cluster(0).link_infos();
    assert_eq!(links.len(), 10);
    assert!(links.chunks(2).all(|pair| pair[0].node == pair[1].node && !pair[0].is_inbound && pair[1].is_inbound));
}

#[test]
fn nodes_that_take_each_others_addresses_are_not_mistaken() {
    for seed in 0..10 {
        let mut network = Network::create(3, 1, seed, in_containers);
        // Half of the old addresses are in use again, by others.
        move_all(&mut network, |place| if place % 2 == 0 { ip_of((place + 1) % 6) } else { new_ip(place) });
        let took_ms = network.run_until(10_000, &format!("seed {seed}: all are joined"), is_joined);
        println!("seed {seed}: {took_ms} ms");
        let masters: Vec<_> = network.alive().filter(|(_, cluster)| cluster.nodes().myself().is_master()).collect();
        assert_eq!(masters.len(), 3, "no replica took over from a master that only moved");
    }
}

#[test]
fn a_master_that_is_gone_is_replaced_though_another_node_has_its_address() {
    let mut network = Network::create(3, 1, 4, |settings| {
        in_containers(settings);
        (settings.node_timeout_ms, settings.fail_on_refused) = (2000, false);
    });
    network.run(1000);
    for place in [0, 5] {
        network.kill(place);
    }
    network.machines[5].ip = network.machines[0].ip;
    network.machines[0].ip = new_ip(0);
    network.restart(5);
    let first = Slot::new(0).expect("a slot");
    network.run_until(10_000, "the replica serves", |network| network.server_of(first) == Some(3));
}

#[test]
fn a_master_that_shuts_down_fails_over_to_its_best_replica() {
    let mut network = Network::create(3, 2, 6, |_| {});
    network.machines[0].offset = 1000;
    network.run(3000);
    assert!(network.ask(0, |cluster, now| cluster.hand_over(now, Durability::None)), "there are replicas");
    let took_ms = network.run_until(2000, "no slot is left here", |network| !network.cluster(0).is_handing_over());
    assert!(took_ms < 700, "{took_ms} ms, of which 500 are the wait for a joint stop");
    assert!(network.cluster(0).nodes().myself().is_replica());
    network.run_until(2000, "all agree", Network::is_well);
    network.run(1000);
    // If the first replica is gone, the other is chosen. Without a majority of voters, none is.
    let heir = network.server_of(Slot::new(0).expect("a slot")).expect("a master");
    network.kill(if heir == 3 { 6 } else { 3 });
    assert!(
        network.ask(heir, |cluster, now| cluster.hand_over(now, Durability::None)),
        "the former master is a replica"
    );
    network.run_until(3000, "no slot is left here", |network| !network.cluster(heir).is_handing_over());
    assert!(network.cluster(heir).nodes().myself().is_replica());
    network.run(3000);
    for place in [1, 2] {
        network.kill(place);
    }
    network.run(200);
    assert!(!network.ask(0, |cluster, now| cluster.hand_over(now, Durability::None)), "nobody could vote");
}
