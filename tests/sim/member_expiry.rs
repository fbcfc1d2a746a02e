//! Expiring set members and a blessing agree with a model through saves, restarts, failovers and slot migrations.

use std::collections::BTreeMap;

use russet_core::base::Rng;

use crate::episodes::{is_in_sync, is_master};
use crate::slots::begin_move;
use crate::world::World;
use crate::{CONFIG, ask, each_of_seeds, exchange, make_cluster};

const KEY: &str = "{b}tags";
const SLOT: usize = 3300;
const MEMBERS: u64 = 12;
/// A member with a short life is expected to be gone after this time.
const SETTLE_MS: u64 = 1500;

/// The master that serves the key.
fn owner(world: &mut World) -> usize {
    let serves = |world: &mut World, node| {
        is_master(world, node) && ask(world, node, &["EXISTS", KEY]).is_some_and(|reply| reply.starts_with(':'))
    };
    assert!(world.run_until(30_000, |world| (0..6).any(|node| serves(world, node))));
    (0..6).find(|&node| serves(world, node)).unwrap()
}

/// Applies random commands. The model has the expiry of each member, or -1; short-lived members are left out.
fn change(world: &mut World, rng: &mut Rng, model: &mut BTreeMap<String, i64>) {
    let master = owner(world);
    for _ in 0..8 {
        let (member, at) = (format!("m{}", rng.below(MEMBERS)), (1 << 42) + rng.below(1000) as i64);
        let (request, new) = match (rng.below(6), model.get(&member).copied()) {
            (0, old) => (format!("SADD {KEY} {member}"), old.or(Some(-1))),
            (1, _) => (format!("SREM {KEY} {member}"), None),
            (2, _) => (format!("SADDEX {KEY} PXAT {at} MEMBERS 1 {member}"), Some(at)),
            (3, old) => (format!("SPEXPIREAT {KEY} {at} MEMBERS 1 {member}"), old.map(|_| at)),
            (4, old) => (format!("SPERSIST {KEY} MEMBERS 1 {member}"), old.map(|_| -1)),
            _ => (format!("SADDEX {KEY} PX 1000 MEMBERS 1 short-{member}"), model.get(&member).copied()),
        };
        assert!(!ask(world, master, &request.split(' ').collect::<Vec<_>>()).unwrap().starts_with('-'));
        model.remove(&member);
        model.extend(new.map(|at| (member, at)));
    }
    world.run_for(50);
}

fn disturb(world: &mut World, rng: &mut Rng) {
    let master = owner(world);
    match rng.below(4) {
        0 => _ = ask(world, master, &["BGREWRITEAOF"]),
        1 => {
            world.kill(master);
            owner(world);
            world.start(master);
        }
        2 => {
            let target = (0..6).find(|&node| node != master && is_master(world, node)).unwrap();
            assert!(world.run_until(10_000, |world| begin_move(world, master, target, SLOT, SLOT)));
        }
        _ => {
            let nodes: Vec<usize> = (0..6).filter(|&node| !is_master(world, node)).collect();
            for &node in nodes.iter() {
                world.kill(node);
            }
            for &node in nodes.iter() {
                crate::episodes::remove_data_files(world, node);
            }
            for &node in nodes.iter() {
                world.start(node);
            }
        }
    }
    world.run_for(SETTLE_MS);
    assert!(world.run_until(60_000, is_in_sync));
}

fn live(seed: u64) {
    let world = &mut World::new(seed, 6, &[CONFIG, &[("appendonly", "yes"), ("cluster-failback", "no")]].concat());
    make_cluster(world);
    let (rng, mut model) = (&mut Rng::new(seed), BTreeMap::from([("stays".to_owned(), -1)]));
    exchange(world, 0, &[&["SADD", KEY, "stays"], &["BLESS", "SET", KEY, "NO-EVICT"]]);
    for _ in 0..6 {
        change(world, rng, &mut model);
        disturb(world, rng);
        let mut copies = 0;
        for node in 0..6 {
            let replies = exchange(world, node, &[&["READONLY"], &["SCARD", KEY]]).unwrap();
            if replies[1].starts_with("-MOVED") {
                continue;
            }
            copies += 1;
            assert_eq!(replies[1], format!(":{}", model.len()), "node {node}");
            let mut read = |request: &[&str]| exchange(world, node, &[&["READONLY"], request]).unwrap()[1..].concat();
            assert!(read(&["BLESS", "GET", KEY]).contains("NO-EVICT"), "node {node}");
            for (member, at) in &model {
                let reply = read(&["SPEXPIRETIME", KEY, "MEMBERS", "1", member]);
                assert!(reply.contains(&format!(":{at}")), "node {node}, {member}: {reply}");
            }
        }
        assert_eq!(copies, 2);
    }
}

#[test]
fn members_and_blessings_agree_with_a_model() {
    each_of_seeds(20, live);
}
