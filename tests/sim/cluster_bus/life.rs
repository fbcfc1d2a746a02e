//! The normal life cycle of a cluster: creation, resizing and graceful failover.

use russet_core::base::{LinkEnd, LinkId, LinkOwner, Slot};
use russet_protocols::cluster::wire::Kind;
use russet_protocols::cluster::{Cluster, Event, Failover, NodeFlags, SlotAction};

use super::network::{Network, ip_of};

fn slot(number: u64) -> Slot {
    Slot::new(number).expect("a slot")
}

#[test]
fn three_masters_and_three_replicas_form_a_cluster() {
    let mut network = Network::create(3, 1, 1, |_| {});
    for (place, cluster) in network.alive() {
        cluster.check_invariants();
        let nodes = cluster.nodes();
        assert_eq!((nodes.len(), nodes.size()), (6, 3));
        assert_eq!(nodes.myself().is_replica(), place >= 3);
        assert!(cluster.info_text().starts_with("cluster_state:ok\r\ncluster_slots_assigned:16384\r\n"));
        assert!(nodes.iter().all(|(_, node)| !node.address.ip.is_empty()), "{}", cluster.nodes_text());
    }
    network.run(60_000);
    assert!(network.is_well());
    let calls_it_failed = |event: &Event| matches!(event, Event::NodeFailed { .. });
    assert!(network.machines.iter().all(|machine| machine.events.iter().all(|(_, event)| !calls_it_failed(event))));
}

#[test]
fn cluster_meet_succeeds_despite_lost_first_messages() {
    let mut network = Network::new(2, 7, |_| {});
    network.ask(0, |cluster, _| (cluster.dropped_kind, cluster.closes_on_drop) = (Some(Kind::Meet), true));
    network.ask(1, |cluster, now| cluster.meet(now, ip_of(0).to_string(), 7000, 17000));
    network.run(500);
    assert_eq!(network.cluster(0).nodes().len(), 1);
    network.ask(0, |cluster, _| cluster.dropped_kind = None);
    network.run_until(5000, "both know each other", |network| {
        network.alive().all(|(_, cluster)| {
            cluster.nodes().iter().filter(|(_, node)| !node.flags.has(NodeFlags::HANDSHAKE)).count() == 2
        })
    });
}

#[test]
fn a_slot_moves_as_redis_cli_moves_it() {
    let mut network = Network::create(3, 0, 2, |_| {});
    let moved = slot(5);
    let (source, target) = (network.cluster(0).nodes().myself().id, network.cluster(2).nodes().myself().id);
    let set = |network: &mut Network,
               place,
               action: &dyn Fn(russet_protocols::cluster::NodeKey) -> SlotAction,
               id: russet_protocols::cluster::NodeId| {
        let key = network.cluster(place).nodes().find(&id).expect("a known node");
        network.ask(place, |cluster, now| cluster.set_slot(now, moved, action(key), false)).expect("it may move");
    };
    set(&mut network, 2, &SlotAction::Importing, source);
    set(&mut network, 0, &SlotAction::Migrating, target);
    assert!(network.cluster(0).nodes_text().contains(&format!(" [5->-{target}]")));
    assert!(network.cluster(2).nodes_text().contains(&format!(" [5-<-{source}]")));
    assert!(!network.cluster(0).serves(moved) && network.cluster(0).serves(slot(6)));
    for place in [2, 0, 1] {
        set(&mut network, place, &SlotAction::Node, target);
    }
    network.run_until(2000, "all agree", Network::is_well);
    assert!(network.cluster(2).serves(moved) && network.cluster(2).importing_from(moved).is_none());
}

#[test]
fn a_replica_takes_over_without_losing_a_write() {
    let mut network = Network::create(3, 1, 3, |_| {});
    network.machines[0].offset = 1000;
    network.run(1000);
    network.ask(3, |cluster, now| cluster.failover(now, Failover::Agreed)).expect("a replica whose master is well");
    let took_ms = network.run_until(2000, "the replica serves", |network| network.server_of(slot(0)) == Some(3));
    assert!(took_ms < 200, "{took_ms} ms");
    network.run_until(2000, "all agree", Network::is_well);
    assert_eq!(network.machines[3].offset, 1000);
    let events = |place: usize| network.machines[place].events.iter().map(|(_, event)| event).collect::<Vec<_>>();
    assert!(events(0).iter().any(|event| matches!(event, Event::PauseWrites { .. })));
    assert!(events(0).contains(&&Event::ResumeWrites));
    assert!(events(0).iter().any(|event| matches!(event, Event::Replicate { port: 7003, .. })));
    assert!(events(3).contains(&&Event::Promoted));
    // This shard lost no slot, so no key is deleted and no subscriber is notified.
    assert!(!events(0).iter().any(|event| matches!(event, Event::SlotsLost { .. })));
}

#[test]
fn a_replica_follows_the_address_change_of_its_master() {
    let mut network = Network::create(3, 1, 8, |_| {});
    network.run(1000);
    network.kill(0);
    network.machines[0].settings.port = 7100;
    network.restart(0);
    network.run_until(5000, "the replica hears of it", |network| {
        let events = network.machines[3].events.iter();
        events
            .map(|(_, event)| event)
            .any(|event| matches!(event, Event::Replicate { port: 7100, has_moved: true, .. }))
    });
}

#[test]
fn a_forgotten_node_does_not_rejoin() {
    let mut network = Network::create(3, 1, 4, |_| {});
    let gone = network.cluster(5).nodes().myself().id;
    network.kill(5);
    network.ask(0, |cluster, now| cluster.forget(now, gone.as_bytes())).expect("a known node");
    let is_forgotten = |network: &Network| network.alive().all(|(_, cluster)| cluster.nodes().find(&gone).is_none());
    network.run_until(2000, "all have forgotten it", is_forgotten);
    network.run(30_000);
    assert!(is_forgotten(&network));
    assert!(network.cluster(0).nodes().iter().all(|(_, node)| !node.flags.has(NodeFlags::HANDSHAKE)));
}

#[test]
fn messages_reach_every_node_and_shard_messages_the_shard() {
    let mut network = Network::create(3, 1, 5, |_| {});
    network.run(10_000);
    network.ask(0, |cluster, now| cluster.publish(now, b"news", b"hello", false));
    network.ask(0, |cluster, now| cluster.publish(now, b"shard", b"hello", true));
    network.run(100);
    for (place, machine) in network.machines.iter().enumerate() {
        let got = |name: &[u8]| {
            machine
                .events
                .iter()
                .filter(|(_, event)| matches!(event, Event::Publish { channel, .. } if channel == name))
                .count()
        };
        assert_eq!((got(b"news"), got(b"shard")), (usize::from(place != 0), usize::from(place == 3)), "node {place}");
    }
}

#[test]
fn links_report_their_send_buffers_and_overflows() {
    let mut network = Network::create(2, 0, 6, |_| {});
    let unsent = |cluster: &Cluster| cluster.link_infos().iter().map(|link| link.unsent).sum::<usize>();
    assert_eq!(unsent(network.cluster(0)), 0);
    let memory = network.cluster(0).links_memory();
    let (waiting, more) = network.ask(0, |cluster, now| {
        cluster.publish(now, b"news", &[b'x'; 10_000], false);
        (unsent(cluster), cluster.links_memory() - memory)
    });
    assert!((10_000..20_000).contains(&waiting) && more == waiting, "{waiting} and {more}");
    assert_eq!(unsent(network.cluster(0)), 0);

    let link = network.cluster(0).link_infos().into_iter().find(|link| !link.is_inbound).expect("a link");
    let link = LinkId { owner: LinkOwner::Bus, number: link.number };
    network.ask(0, |cluster, now| cluster.handle_closed(now, link, LinkEnd::Full));
    assert!(network.cluster(0).info_text().contains("total_cluster_links_buffer_limit_exceeded:1\r\n"));
    network.run_until(1000, "there is a new link", |network| network.cluster(0).link_infos().len() == 2);
}

#[test]
fn tests_can_cut_links_and_drop_messages() {
    let mut network = Network::create(2, 0, 7, |_| {});
    let other = network.cluster(1).nodes().myself().id;
    let other = network.cluster(0).nodes().find(&other).expect("a known node");
    for (outbound, inbound, left) in [(true, false, 1), (false, true, 1), (true, true, 0)] {
        network.ask(0, |cluster, now| cluster.kill_links(now, other, outbound, inbound));
        assert_eq!(network.cluster(0).link_infos().len(), left);
        network.run_until(1000, "there are links again", |network| network.cluster(0).link_infos().len() == 2);
    }
    let published = |network: &Network| {
        network.machines[1].events.iter().filter(|(_, event)| matches!(event, Event::Publish { .. })).count()
    };
    for (dropped, count) in [(Some(Kind::Publish), 0), (Some(Kind::Fail), 1), (None, 2)] {
        network.ask(1, |cluster, _| cluster.dropped_kind = dropped);
        network.ask(0, |cluster, now| cluster.publish(now, b"news", b"hello", false));
        network.run(100);
        assert_eq!(published(&network), count);
    }
}

#[test]
fn skipped_pings_do_not_stop_a_master_from_claiming_slots_or_serving() {
    let mut network = Network::create(20, 1, 3, |_| {});
    let (empty, replica) = (20, 21);
    network.ask(empty, |cluster, now| cluster.leave_shard(now));
    network.run(5000);
    for _ in 0..30 {
        network.run(700);
        assert!(network.ask(empty, |cluster, now| cluster.is_up_to_date(now)));
    }
    network.ask(replica, |cluster, now| cluster.failover(now, Failover::Takeover)).expect("a replica");
    for _ in 0..30 {
        assert!(network.cluster(replica).is_ok());
        network.run(10);
    }
}
