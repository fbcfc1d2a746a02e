//! Process crashes, network partitions, and the recovery from them.

use russet_core::base::{Rng, Slot};

use super::network::Network;
use crate::environment;

fn slot(number: u64) -> Slot {
    Slot::new(number).expect("a slot")
}

#[test]
fn a_dead_master_is_replaced_within_a_second() {
    for seed in 0..20 {
        let mut network = Network::create(3, 1, seed, |_| {});
        network.run(1000 + seed * 777);
        network.kill(0);
        let took_ms = network.run_until(10_000, "a replica serves", |network| network.server_of(slot(0)) == Some(3));
        assert!(took_ms < 500, "seed {seed}: {took_ms} ms");
        network.run_until(5000, "the others agree", Network::is_well);
        network.restart(0);
        network.run_until(20_000, "it is back as a replica", |network| {
            network.cluster(0).nodes().myself().is_replica() && network.is_well()
        });
    }
}

#[test]
fn silence_is_no_failure_before_the_node_timeout() {
    let mut network = Network::create(3, 1, 7, |settings| settings.node_timeout_ms = 5000);
    network.run(1000);
    network.cut(&[0], &[1, 2, 3, 4, 5]);
    let took_ms = network.run_until(20_000, "a replica serves", |network| network.cluster(3).serves(slot(0)));
    assert!((5000..12_000).contains(&took_ms), "{took_ms} ms");
    // The partitioned master refuses its clients by then, so it accepts no write that would be lost.
    network.run(2000);
    assert!(!network.cluster(0).is_ok());
    network.heal();
    network.run_until(20_000, "all agree", Network::is_well);
    assert!(network.cluster(0).nodes().myself().is_replica());
}

#[test]
fn without_fail_on_refused_a_dead_master_is_replaced_only_after_the_timeout() {
    let mut network = Network::create(3, 1, 8, |settings| {
        settings.node_timeout_ms = 3000;
        settings.fail_on_refused = false;
    });
    network.kill(1);
    let took_ms = network.run_until(20_000, "a replica serves", |network| network.server_of(slot(6000)) == Some(4));
    assert!(took_ms > 3000, "{took_ms} ms");
}

#[test]
fn the_replica_with_the_newest_data_wins() {
    for seed in 0..20 {
        let mut network = Network::create(3, 2, seed, |_| {});
        network.machines[0].offset = 500;
        network.run(2000);
        // Nodes 3 and 6 replicate node 0; one of them loses its link, and with it the last writes.
        let (stale, fresh) = if seed % 2 == 0 { (3, 6) } else { (6, 3) };
        network.cut(&[0], &[stale]);
        network.machines[0].offset = 900;
        network.run(1500);
        network.kill(0);
        network.run_until(10_000, "a replica serves", |network| network.server_of(slot(0)).is_some());
        assert_eq!(network.server_of(slot(0)), Some(fresh), "seed {seed}");
    }
}

#[test]
fn the_last_replica_takes_over_though_it_never_reached_the_master_before_it() {
    let mut network = Network::create(3, 2, 12, |settings| settings.node_timeout_ms = 2000);
    network.run(1000);
    let first = network.server_of(slot(0)).expect("a master");
    let replicas: Vec<usize> = [3, 6].into_iter().collect();
    // The replicas hear each other on the bus, and not as master and replica.
    network.holds_streams = true;
    network.kill(first);
    network.run_until(5000, "a replica takes over", |network| network.server_of(slot(0)).is_some());
    let second = network.server_of(slot(0)).expect("a master");
    let last = *replicas.iter().find(|place| **place != second).expect("two replicas");
    network.run_until(2000, "the other follows it", |network| {
        network.cluster(last).nodes().my_master() == network.cluster(last).nodes().owner(slot(0))
    });
    network.kill(second);
    network.run_until(10_000, "the last one takes over", |network| network.server_of(slot(0)) == Some(last));
}

#[test]
fn a_replica_is_not_promoted_during_its_full_sync() {
    for seed in 0..5 {
        let mut network = Network::create(3, 1, seed, |_| {});
        network.machines[0].offset = 500;
        network.run(2000);
        network.machines[3].is_incomplete = true;
        network.kill(0);
        network.run(10_000);
        assert_eq!(network.server_of(slot(0)), None, "seed {seed}");
        network.machines[3].is_incomplete = false;
        network.run_until(5000, "it has all data", |network| network.server_of(slot(0)) == Some(3));
    }
}

#[test]
fn masters_that_die_together_are_all_replaced() {
    for seed in 0..10 {
        let mut network = Network::create(7, 1, seed, |_| {});
        network.run(1000);
        for place in [0, 1, 2] {
            network.kill(place);
        }
        let took_ms = network.run_until(20_000, "all are replaced", |network| {
            [0, 1, 2].into_iter().all(|place| network.alive().any(|(_, cluster)| cluster.serves(slot(place * 2341))))
        });
        assert!(took_ms < 3000, "seed {seed}: {took_ms} ms");
    }
}

#[test]
fn an_orphaned_master_gets_a_replica_of_another() {
    let mut network = Network::create(3, 1, 9, |_| {});
    network.run(1000);
    // Node 0's replica moves to node 1, which then has a spare one.
    let id = network.cluster(1).nodes().myself().id;
    network.ask(3, |cluster, now| cluster.replicate(now, id.as_bytes(), false)).expect("a replica may move");
    network.run_until(30_000, "node 0 has a replica again", |network| {
        let nodes = network.cluster(0).nodes();
        nodes.replicas_of(russet_protocols::cluster::MYSELF).count() == 1
    });
}

#[test]
fn a_new_master_gets_a_spare_replica_with_its_first_slot() {
    let mut network = Network::new(6, 9, |_| {});
    let slots: Vec<Slot> = Slot::all().collect();
    for place in 0..6 {
        network.ask(place, |cluster, now| cluster.set_config_epoch(now, place as u64 + 1)).expect("a new node");
        network.ask(place, |cluster, now| cluster.meet(now, super::network::ip_of(0).to_string(), 7000, 17000));
    }
    for (place, share) in slots[1..].chunks(6000).enumerate() {
        network.ask(place, |cluster, now| cluster.add_slots(now, share)).expect("free slots");
    }
    network.run_until(20_000, "all know each other", |network| network.alive().all(|(_, own)| own.nodes().len() == 6));
    let id = network.cluster(0).nodes().myself().id;
    for place in [3, 4] {
        network.ask(place, |cluster, now| cluster.replicate(now, id.as_bytes(), false)).expect("an empty node");
    }
    network.run(20_000);
    network.ask(5, |cluster, now| cluster.add_slots(now, &slots[..1])).expect("a free slot");
    network.run_until(30_000, "node 5 has a replica", |network| {
        network.cluster(5).nodes().replicas_of(russet_protocols::cluster::MYSELF).count() == 1
    });
}

/// `RUSSET_BUS_SEEDS` is a count (`1000`) or a range that excludes its end (`100-2000`).
fn seeds() -> std::ops::Range<u64> {
    let Some(text) = environment::text("RUSSET_BUS_SEEDS") else { return 0..environment::seed_count(30) };
    parse_seeds(&text)
        .unwrap_or_else(|| panic!("RUSSET_BUS_SEEDS must be COUNT or FIRST-END and select a seed, not {text:?}"))
}

fn parse_seeds(text: &str) -> Option<std::ops::Range<u64>> {
    let (first, end) = text.split_once('-').unwrap_or(("0", text));
    let seeds = first.parse().ok()?..end.parse().ok()?;
    (!seeds.is_empty()).then_some(seeds)
}

#[test]
fn seeds_are_a_count_or_a_range() {
    assert_eq!(parse_seeds("1000"), Some(0..1000));
    assert_eq!(parse_seeds("100-2000"), Some(100..2000));
    for text in ["", "0", "-5", "5-", "5-5", "9-1", "1..9"] {
        assert_eq!(parse_seeds(text), None, "{text:?}");
    }
}

/// Random kills, restarts, partitions and heals. The checks run at every step, and the cluster must finally be healthy.
#[test]
fn the_cluster_recovers_from_random_faults() {
    for seed in seeds() {
        let mut network = Network::create(3, 1, seed, |settings| settings.node_timeout_ms = 2000);
        let mut rng = Rng::new(seed ^ 0xfa17);
        for _ in 0..12 {
            let place = rng.below(6) as usize;
            match rng.below(4) {
                0 if network.alive().count() > 4 && network.machines[place].cluster.is_some() => network.kill(place),
                1 => {
                    let others: Vec<usize> = (0..6).filter(|other| *other != place).collect();
                    network.cut(&[place], &others);
                }
                2 => network.heal(),
                _ if network.machines[place].cluster.is_none() => network.restart(place),
                _ => {}
            }
            network.run(rng.below(6000));
        }
        network.heal();
        for place in 0..6 {
            if network.machines[place].cluster.is_none() {
                network.restart(place);
            }
        }
        network.run_until(60_000, &format!("seed {seed}: all are well"), Network::is_well);
        network.alive().for_each(|(_, cluster)| cluster.check_invariants());
    }
}
