//! Sentinels that monitor a master and three replicas, all complete nodes, under crashes, pauses, slowdowns, clock
//! jumps and partitions. `RUSSET_SIM_SENTINEL_SEEDS` sets the number of histories, and `RUSSET_SIM_SEED` the first
//! seed.

use std::collections::{BTreeMap, BTreeSet};

use russet_core::config::file::Role;

use crate::world::{PORT, World};
use crate::{Fault, ask, environment, put_in};

/// The first machines are the servers, the others sentinels.
const SERVERS: usize = 4;
const DOWN_AFTER_MS: u64 = 2000;
const FAILOVER_TIMEOUT_MS: u64 = 10_000;
/// The time allowed for recovery after the last fault: an abandoned failover attempt, the pause after it, another
/// attempt, and the reconfiguration of servers that return late.
const HEALING_MS: u64 = 120_000;

const FAULTS: [Fault; 8] =
    [Fault::Crash, Fault::Crash, Fault::Cut, Fault::Mute, Fault::Deaf, Fault::Pause, Fault::Slow, Fault::Skew];

/// A group of servers with its sentinels.
struct Group {
    world: World,
    sentinels: usize,
    seed: u64,
}

impl Group {
    fn start(seed: u64, sentinels: usize) -> Group {
        Group::with_persistence(seed, sentinels, "appendonly yes\nappendfsync always")
    }

    fn with_persistence(seed: u64, sentinels: usize, persistence: &str) -> Group {
        let server = format!("{persistence}\nrepl-diskless-sync-delay 0\n");
        let replica = format!("{server}replicaof 10.0.0.1 {PORT}\n");
        let quorum = sentinels / 2 + 1;
        let sentinel = format!(
            "port {PORT}\nsentinel monitor mymaster 10.0.0.1 {PORT} {quorum}\n\
             sentinel down-after-milliseconds mymaster {DOWN_AFTER_MS}\n\
             sentinel failover-timeout mymaster {FAILOVER_TIMEOUT_MS}\n"
        );
        let mut files = vec![(Role::Server, server)];
        files.resize(SERVERS, (Role::Server, replica));
        files.resize(SERVERS + sentinels, (Role::Sentinel, sentinel));
        let mut group = Group { world: World::of(seed, &files), sentinels, seed };
        assert!(group.world.run_until(60_000, |world| is_settled(world).is_some()), "seed {seed}: all find each other");
        group
    }

    /// One fault after the other, or several at once, each time healed.
    fn live(&mut self) {
        let seed = self.seed;
        for _ in 0..2 {
            let Some(master) = is_settled(&mut self.world) else { unreachable!("all is healed") };
            let nodes = self.world.nodes() as u64;
            let mut faults = Vec::new();
            for _ in 0..=self.world.rng.below(3) {
                let victim = self.world.rng.below(nodes) as usize;
                let fault = FAULTS[self.world.rng.below(FAULTS.len() as u64) as usize];
                put_in(&mut self.world, fault, victim);
                faults.push((victim, fault));
                let pause = self.world.rng.below(8000);
                self.world.run_for(pause);
            }
            let pause = self.world.rng.below(20_000);
            self.world.run_for(pause);
            for index in 0..self.world.nodes() {
                if self.world.node(index).is_none() {
                    self.world.start(index);
                }
            }
            self.world.heal();
            let heals = self.world.run_until(HEALING_MS, |world| is_settled(world).is_some());
            assert!(heals, "seed {seed}: all is well after {faults:?}\n{}", self.describe());
            let after = is_settled(&mut self.world);
            if stays(master, &faults, self.sentinels) {
                assert_eq!(after, Some(master), "seed {seed}: {faults:?} spare a master\n{}", self.describe());
            }
        }
    }

    /// Restarts the first master within `down-after-milliseconds`, and returns the master once every server has `key`.
    fn restart_master_keeping_key(&mut self) -> Option<usize> {
        let seed = self.seed;
        self.world.crash(0);
        let pause = self.world.rng.below(DOWN_AFTER_MS / 2);
        self.world.run_for(pause);
        self.world.start(0);
        self.world.heal();
        self.world.run_for(2 * DOWN_AFTER_MS);
        self.world.run_until(HEALING_MS, |world| is_settled(world).is_some());
        for index in 0..SERVERS {
            let value = ask(&mut self.world, index, &["GET", "key"]);
            assert_eq!(value.as_deref(), Some("kept"), "seed {seed}, server {index}\n{}", self.describe());
        }
        is_settled(&mut self.world)
    }

    fn check(&mut self) {
        let seed = self.seed;
        let votes = Votes::of(&self.world.said);
        if let Err(why) = check_votes(&mut self.world, SERVERS) {
            panic!("seed {seed}: {why}\n{}", self.describe());
        }
        let newest = votes.promoted.last_key_value().map_or(0, |(_, master)| *master);
        assert_eq!(is_settled(&mut self.world), Some(newest), "seed {seed}: the newest wins\n{}", self.describe());
    }

    /// The events and each sentinel's view, for failure messages.
    fn describe(&mut self) -> String {
        let mut text: String =
            self.world.said.iter().map(|(us, node, text)| format!("{us:>12} {node}: {text}\n")).collect();
        for index in 0..self.world.nodes() {
            let Some(node) = self.world.node(index) else { continue };
            match &node.server.sentinel {
                Some(sentinel) => text += &format!("{index}: {:?}\n", sentinel.master_fields(b"mymaster")),
                None => {
                    let master = node.server.replication.master.as_ref();
                    text += &format!("{index}: {:?}\n", master.map(|master| (master.host.clone(), master.is_up())));
                }
            }
        }
        text
    }
}

/// Checks the elections of the sentinels, which are the machines after the first `servers`.
pub fn check_votes(world: &mut World, servers: usize) -> Result<(), String> {
    let ids = (servers..world.nodes()).map(|index| (index, id(world, index))).collect();
    Votes::of(&world.said).check(&ids)
}

fn id(world: &mut World, index: usize) -> String {
    let sentinel = world.node(index).and_then(|node| node.server.sentinel.as_ref());
    sentinel.map(|sentinel| sentinel.id().to_owned()).unwrap_or_default()
}

fn is_settled(world: &mut World) -> Option<usize> {
    settled_master(world, SERVERS)
}

/// The master, if all servers and sentinels are running and agree on it, and no failover is pending.
pub fn settled_master(world: &mut World, servers: usize) -> Option<usize> {
    let mut told = BTreeSet::new();
    let sentinels = world.nodes() - servers;
    for index in servers..world.nodes() {
        let sentinel = world.node(index)?.server.sentinel.as_ref()?;
        let fields: BTreeMap<_, _> = sentinel.master_fields(b"mymaster")?.into_iter().collect();
        let is_whole = fields["flags"] == "master"
            && fields["num-slaves"] == (servers - 1).to_string()
            && fields["num-other-sentinels"] == (sentinels - 1).to_string()
            && sentinel.replica_fields(b"mymaster")?.iter().all(|replica| replica.contains(&("flags", "slave".into())));
        told.insert((fields["ip"].clone(), fields["config-epoch"].clone()));
        if !is_whole || told.len() > 1 {
            return None;
        }
    }
    let (host, _) = told.pop_first()?;
    let master = server_at(&host)?;
    let follows = |world: &mut World, index: usize| {
        let master = world.node(index)?.server.replication.master.as_ref();
        Some(master.map(|master| (master.host == host, master.is_up())))
    };
    let is_right = |world: &mut World, index: usize| match follows(world, index) {
        Some(None) => index == master,
        Some(Some(followed)) => index != master && followed == (true, true),
        None => false,
    };
    (0..servers).all(|index| is_right(world, index)).then_some(master)
}

/// The machine that has this address.
fn server_at(host: &str) -> Option<usize> {
    host.rsplit('.').next()?.parse::<usize>().ok()?.checked_sub(1)
}

/// Must these faults cause no failover? The master is healthy, and too few sentinels are impaired to declare it down.
fn stays(master: usize, faults: &[(usize, Fault)], sentinels: usize) -> bool {
    let is_harmless = |fault: &Fault| matches!(fault, Fault::Slow | Fault::Skew);
    let unwell: BTreeSet<usize> =
        faults.iter().filter(|(_, fault)| !is_harmless(fault)).map(|(victim, _)| *victim).collect();
    !unwell.contains(&master) && unwell.iter().filter(|victim| **victim >= SERVERS).count() <= sentinels / 2
}

/// Who voted for whom, who led, and who was promoted, by the events of all sentinels.
#[derive(Default)]
struct Votes {
    /// By epoch and voter: for whom.
    given: BTreeMap<(u64, usize), BTreeSet<String>>,
    /// By epoch: the sentinels that led.
    leaders: BTreeMap<u64, BTreeSet<usize>>,
    /// By epoch: the server that became the master.
    promoted: BTreeMap<u64, usize>,
}

impl Votes {
    fn of(said: &[(u64, usize, String)]) -> Votes {
        let mut votes = Votes::default();
        // The epoch in which each sentinel wants to lead.
        let (mut epochs, mut tries) = (BTreeMap::new(), BTreeMap::new());
        for (_, node, text) in said {
            let words: Vec<&str> = text.split(' ').collect();
            match words[..] {
                ["+new-epoch", epoch] => drop(epochs.insert(*node, epoch.parse::<u64>().expect("an epoch"))),
                ["+try-failover", ..] => drop(tries.insert(*node, epochs[node])),
                ["+vote-for-leader", id, epoch] => {
                    let epoch = epoch.parse().expect("an epoch");
                    votes.given.entry((epoch, *node)).or_default().insert(id.to_owned());
                }
                ["+elected-leader", ..] => drop(votes.leaders.entry(tries[node]).or_default().insert(*node)),
                ["+promoted-slave", _, _, host, ..] => {
                    votes.promoted.insert(tries[node], server_at(host).expect("a server"));
                }
                _ => {}
            }
        }
        votes
    }

    /// At most one leader an epoch, elected by a majority of sentinels of which each has one vote.
    fn check(&self, ids: &BTreeMap<usize, String>) -> Result<(), String> {
        for ((epoch, voter), given) in &self.given {
            if given.len() > 1 {
                return Err(format!("{voter} votes for {given:?} in epoch {epoch}"));
            }
        }
        for (epoch, leaders) in &self.leaders {
            if leaders.len() > 1 {
                return Err(format!("{leaders:?} lead in epoch {epoch}"));
            }
            for leader in leaders {
                let is_for =
                    |voter: &usize| self.given.get(&(*epoch, *voter)).is_some_and(|to| to.contains(&ids[leader]));
                let voters = ids.keys().filter(|voter| is_for(voter)).count();
                if voters <= ids.len() / 2 {
                    return Err(format!("{leader} leads in epoch {epoch} with {voters} votes of {}", ids.len()));
                }
            }
        }
        Ok(())
    }
}

#[test]
fn sentinels_replace_a_master_whose_hung_fsync_holds_a_reply() {
    let mut group = Group::start(1, 3);
    let world = &mut group.world;
    world.hold_job(0, Some("aof"));
    let client = world.connect(0).expect("a connection");
    world.send(client, b"SET key held\r\n");
    let is_replica = |world: &mut World, index| world.node(index).is_some_and(|node| node.server.is_replica());
    assert!(world.run_until(DOWN_AFTER_MS + 4000, |world| (1..SERVERS).any(|index| !is_replica(world, index))));
    assert!(world.run_until(HEALING_MS, |world| is_replica(world, 0)));
    world.hold_job(0, None);
    assert!(world.run_until(HEALING_MS, |world| is_settled(world).is_some()));
    assert!(world.inboxes.get(&client).is_none_or(Vec::is_empty));
}

#[test]
fn sentinels_keep_a_master_whose_background_fsync_hangs() {
    let mut group = Group::with_persistence(1, 3, "appendonly yes\nappendfsync everysec");
    let world = &mut group.world;
    world.hold_job(0, Some("aof"));
    let client = world.connect(0).expect("a connection");
    world.send(client, b"SET key v\r\nWAITAOF 1 0 0\r\n");
    assert!(!world.run_until(4 * DOWN_AFTER_MS, |world| is_settled(world) != Some(0)));
}

#[test]
fn one_sentinel_leads_an_epoch_and_every_group_heals() {
    let first = environment::number("RUSSET_SIM_SEED", 1);
    let mut virtual_us = 0;
    for seed in first..first + environment::count("RUSSET_SIM_SENTINEL_SEEDS", environment::seed_count(60)) {
        let mut group = Group::start(seed, if seed % 2 == 0 { 3 } else { 5 });
        group.live();
        group.check();
        virtual_us += group.world.now_us;
    }
    println!("{} virtual seconds", virtual_us / 1_000_000);
}

#[test]
fn two_leaders_of_one_epoch_or_one_without_a_majority_are_found() {
    let ids: BTreeMap<usize, String> = (4..7).map(|index| (index, format!("id{index}"))).collect();
    let check = |lines: &[(usize, &str)]| {
        let said: Vec<_> = lines.iter().map(|(node, text)| (0, *node, text.to_string())).collect();
        Votes::of(&said).check(&ids)
    };
    let elected =
        [(4, "+new-epoch 1"), (4, "+try-failover m"), (4, "+vote-for-leader id4 1"), (4, "+elected-leader m")];
    assert!(check(&elected).is_err_and(|why| why.contains("1 votes of 3")));
    let agreed = [&elected[..], &[(5, "+vote-for-leader id4 1")]].concat();
    assert_eq!(check(&agreed), Ok(()));
    let twice = [&agreed[..], &[(5, "+vote-for-leader id6 1")]].concat();
    assert!(check(&twice).is_err_and(|why| why.contains("5 votes for")));
    let second = [(6, "+new-epoch 1"), (6, "+try-failover m"), (6, "+vote-for-leader id6 1"), (6, "+elected-leader m")];
    assert!(check(&[&agreed[..], &second].concat()).is_err_and(|why| why.contains("lead in epoch")));
}

#[test]
fn a_quick_restart_keeps_fsynced_writes_that_no_replica_has() {
    for seed in 0..5 {
        let mut group = Group::start(seed, 3);
        (1..SERVERS).for_each(|replica| group.world.cut(0, replica));
        assert_eq!(ask(&mut group.world, 0, &["SET", "key", "kept"]).as_deref(), Some("+OK"));
        assert_eq!(group.restart_master_keeping_key(), Some(0), "seed {seed}");
    }
}

#[test]
fn a_master_that_restarts_without_data_is_replaced() {
    for seed in 0..10 {
        let mut group = Group::with_persistence(seed, 3, "save \"\"");
        assert_eq!(ask(&mut group.world, 0, &["SET", "key", "kept"]).as_deref(), Some("+OK"));
        group.world.run_for(2000);
        assert!(group.restart_master_keeping_key().is_some_and(|master| master != 0), "seed {seed}");
    }
}
