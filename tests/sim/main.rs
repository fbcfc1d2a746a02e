//! Whole servers in one process. Here: three masters and three replicas under writes, while machines crash and the network breaks.
//! `RUSSET_SIM_SEEDS` sets the number of histories, and `RUSSET_SIM_SEED` the first seed.

mod access_hints;
mod authority;
mod blocked_clients;
mod cache_stats;
mod checks;
mod cluster_bus;
mod empty_master;
#[path = "../support/environment.rs"]
mod environment;
mod episodes;
mod failback;
mod failover;
mod file_faults;
mod full_cache;
mod full_disk;
mod graceful_failover;
mod handover;
mod history;
mod interrupted_shutdown;
mod invalidator;
mod joint_elections;
mod log_rate;
mod member_expiry;
mod network;
#[path = "../support/node.rs"]
#[allow(dead_code)]
mod node;
mod open_slots;
mod partial_partition;
mod pinned;
mod proxy;
mod proxy_departures;
mod purge;
mod replicas;
mod restarted_target;
mod scene;
mod search;
mod sentinels;
mod shutdown;
mod silent_winner;
mod slot_assignment;
mod slot_events;
mod slots;
mod slow_disk;
mod stale_master;
mod sweep;
mod sync;
mod world;

use std::collections::BTreeMap;

use russet_core::base::Slot;
use russet_protocols::cluster::NodeFlags;

use world::{PORT, World};

const CONFIG: &[(&str, &str)] = &[
    ("cluster-enabled", "yes"),
    ("appendonly", "yes"),
    ("appendfsync", "always"),
    ("repl-diskless-sync-delay", "0"),
    ("cluster-node-timeout", "2000"),
    ("enable-debug-command", "yes"),
];

fn request(words: &[&str]) -> Vec<u8> {
    let mut bytes = format!("*{}\r\n", words.len()).into_bytes();
    for word in words.iter() {
        bytes.extend(format!("${}\r\n{word}\r\n", word.len()).into_bytes());
    }
    bytes
}

/// Sends requests on a new connection, and returns the reply lines. None if they are incomplete after five seconds.
fn exchange(world: &mut World, index: usize, requests: &[&[&str]]) -> Option<Vec<String>> {
    const END: &[u8] = b"+RESET\r\n";
    let client = world.connect(index)?;
    let mut bytes: Vec<u8> = requests.iter().flat_map(|words| request(words)).collect();
    // This request is answered even during loading.
    bytes.extend(request(&["RESET"]));
    world.send(client, &bytes);
    let is_over = |world: &mut World| {
        world.inboxes.get(&client).is_some_and(|answer| answer.ends_with(END)) || world.hung_up.contains(&client)
    };
    world.run_until(5000, is_over);
    world.leave(client);
    let answer = world.inboxes.remove(&client)?;
    let text = String::from_utf8_lossy(answer.strip_suffix(END)?).into_owned();
    // Drops the length lines of bulk strings.
    Some(text.lines().filter(|line| !line.starts_with('$') || *line == "$-1").map(str::to_owned).collect())
}

/// What a node answers to one request.
fn ask(world: &mut World, index: usize, words: &[&str]) -> Option<String> {
    exchange(world, index, &[words]).map(|lines| lines.join("\n"))
}

/// As `World::run_until`, for what lasts a few milliseconds only.
fn run_closely_until(world: &mut World, is_so: impl Fn(&mut World) -> bool) -> bool {
    (0..20_000).any(|_| {
        world.run_for(1);
        is_so(world)
    })
}

/// Runs until a replica has loaded some but not all of its master's keys, and then pauses its loading. The master needs
/// about 10,000 keys.
fn stop_amid_full_sync(world: &mut World, index: usize) {
    // With long turns there is time between the first keys and the last.
    world.slow(index, 5000);
    let is_loading = |world: &mut World| world.node(index).is_some_and(|node| node.server.replication.is_incomplete);
    assert!(run_closely_until(world, is_loading));
    world.hold_job(index, Some("load"));
}

/// Makes a cluster of three masters. The other nodes become their replicas in turn.
fn make_cluster(world: &mut World) {
    let ranges = [("0", "5460"), ("5461", "10922"), ("10923", "16383")];
    let count = world.nodes();
    let ids: Vec<String> = (0..count).map(|index| ask(world, index, &["CLUSTER", "MYID"]).expect("an id")).collect();
    for (index, (first, last)) in ranges.iter().enumerate() {
        assert_eq!(ask(world, index, &["CLUSTER", "ADDSLOTSRANGE", first, last]).as_deref(), Some("+OK"));
    }
    for index in 0..count {
        ask(world, index, &["CLUSTER", "SET-CONFIG-EPOCH", &(index + 1).to_string()]);
        ask(world, index, &["CLUSTER", "MEET", "10.0.0.1", &PORT.to_string()]);
    }
    let all_met = |world: &mut World| (0..count).all(|index| known_nodes(world, index) == count);
    assert!(world.run_until(30_000, all_met), "the nodes find each other");
    for index in 3..count {
        let answer = ask(world, index, &["CLUSTER", "REPLICATE", &ids[index % 3]]);
        assert_eq!(answer.as_deref(), Some("+OK"), "node {index} replicates");
    }
    assert!(world.run_until(30_000, is_whole), "the cluster is whole");
    world.watchers.push(Box::new(|world| {
        check_owners(world);
        true
    }));
}

fn known_nodes(world: &mut World, index: usize) -> usize {
    let cluster = world.node(index).and_then(|node| node.server.cluster.as_ref());
    cluster
        .map_or(0, |cluster| cluster.nodes().iter().filter(|(_, node)| !node.flags.has(NodeFlags::HANDSHAKE)).count())
}

/// Does every node report a working cluster, is every replica in sync, and has every slot exactly one master?
///
/// There may be more masters than in the beginning: one that took slots over just before its replica replaced it keeps those.
fn is_whole(world: &mut World) -> bool {
    let mut served = 0;
    (0..world.nodes()).all(|index| {
        world.node(index).is_some_and(|node| {
            let server = &node.server;
            let is_in_step = server.replication.master.as_ref().is_none_or(|master| master.is_up());
            server.cluster.as_ref().is_some_and(|cluster| {
                let myself = cluster.nodes().myself();
                let own = if myself.is_master() { myself.slot_count } else { 0 };
                served += own;
                cluster.is_ok() && is_in_step && (own > 0 || !myself.is_master())
            })
        })
    }) && served == Slot::all().len()
}

/// Each node's view of the cluster, for failure messages.
fn describe(world: &mut World) -> String {
    let line = |world: &mut World, index: usize| {
        let Some(node) = world.node(index) else { return format!("{index}: down\n") };
        let role = node.server.replication.master.as_ref().map(|master| (master.host.clone(), master.phase.clone()));
        let loads = node.server.persistence.loading.is_some();
        format!(
            "{index}: follows {role:?}, loads: {loads}\n{}\n",
            ask(world, index, &["CLUSTER", "NODES"]).unwrap_or_default()
        )
    };
    (0..world.nodes()).map(|index| line(world, index)).collect()
}

/// No two nodes may own a slot in one epoch.
fn check_owners(world: &World) {
    let masters = || {
        let all = (0..world.nodes()).filter_map(|index| Some((index, world.cluster(index)?.nodes().myself())));
        all.filter(|(_, myself)| myself.is_voter())
    };
    // This runs after each event, and epochs are nearly always different.
    let mut epochs = 0u64;
    for (index, one) in masters() {
        let bit = 1 << (one.config_epoch % 64);
        if epochs & bit != 0 {
            for (earlier, other) in masters().take_while(|(earlier, _)| *earlier < index) {
                let is_apart = one.config_epoch != other.config_epoch || one.slots.without(&other.slots) == one.slots;
                assert!(is_apart, "nodes {earlier} and {index} own the same slots in epoch {}", one.config_epoch);
            }
        }
        epochs |= bit;
    }
}

/// The clients' model of the data. Writes that both a master and a replica acknowledged must survive.
#[derive(Default)]
struct Acknowledged {
    /// Strings and hash fields, by the requests that read them. A value is forgotten if a later, unacknowledged write
    /// may have replaced it.
    values: BTreeMap<Vec<String>, String>,
    /// Members of lists and sets, by the requests that read them all.
    members: BTreeMap<Vec<String>, Vec<String>>,
    /// Counters: the minimum and maximum possible number of increments.
    counts: BTreeMap<String, (i64, i64)>,
    /// Pairs of keys that only transactions write, with the same value.
    pairs: Vec<[String; 2]>,
}

impl Acknowledged {
    /// Sends a random write to the master of its slot, and waits for a replica.
    fn write(&mut self, world: &mut World, number: i64) {
        let (place, value) = (world.rng.below(8).to_string(), number.to_string());
        let words = |words: &[&str]| -> Vec<String> { words.iter().map(|word| word.to_string()).collect() };
        match world.rng.below(6) {
            0 => {
                let key = format!("string:{place}");
                let read = words(&["GET", &key]);
                self.values.remove(&read);
                if write(world, &[&["SET", &key, &value]]) {
                    self.values.insert(read, value);
                }
            }
            1 => {
                let (key, field) = (format!("hash:{}", number % 3), format!("field:{place}"));
                let read = words(&["HGET", &key, &field]);
                self.values.remove(&read);
                if write(world, &[&["HSET", &key, &field, &value]]) {
                    self.values.insert(read, value);
                }
            }
            2 => {
                let key = format!("list:{}", number % 4);
                if write(world, &[&["RPUSH", &key, &value]]) {
                    self.members.entry(words(&["LRANGE", &key, "0", "-1"])).or_default().push(value);
                }
            }
            3 => {
                let key = format!("zset:{}", number % 4);
                if write(world, &[&["ZADD", &key, &value, &value], &["EXPIRE", &key, "864000"]]) {
                    self.members.entry(words(&["ZRANGE", &key, "0", "-1"])).or_default().push(value);
                }
            }
            4 => {
                let key = format!("count:{}", number % 4);
                let is_sure = write(world, &[&["INCR", &key]]);
                let count = self.counts.entry(key).or_default();
                *count = (count.0 + i64::from(is_sure), count.1 + 1);
            }
            _ => {
                let pair = [format!("{{pair:{place}}}:a"), format!("{{pair:{place}}}:b")];
                let read = words(&["GET", &pair[0]]);
                self.values.remove(&read);
                if write(world, &[&["MULTI"], &["SET", &pair[0], &value], &["SET", &pair[1], &value], &["EXEC"]]) {
                    self.values.insert(read, value);
                }
                self.pairs.push(pair);
            }
        }
    }

    fn check(&self, world: &mut World, seed: u64) {
        for (read, value) in &self.values {
            assert_eq!(find(world, read), [value.as_str()], "seed {seed}: the value of {read:?} was acknowledged");
        }
        for (read, members) in &self.members {
            let found = find(world, read);
            for member in members {
                let count = found.iter().filter(|found| *found == member).count();
                assert_eq!(count, 1, "seed {seed}: {member} was acknowledged, {read:?} answers {found:?}");
            }
        }
        for (key, &(least, most)) in &self.counts {
            let count = find(world, &["GET".to_owned(), key.clone()])[0].parse::<i64>().unwrap_or(0);
            assert!((least..=most).contains(&count), "seed {seed}: {key} is {count}, not {least} to {most}");
        }
        for [a, b] in &self.pairs {
            let (a, b) = (find(world, &["GET".to_owned(), a.clone()]), find(world, &["GET".to_owned(), b.clone()]));
            assert_eq!(a, b, "seed {seed}: a transaction is there as a whole or not at all");
        }
    }
}

/// What the node that serves its slot answers to a request.
fn find(world: &mut World, words: &[String]) -> Vec<String> {
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    let is_answer = |lines: &Vec<String>| !lines.iter().any(|line| line.starts_with("-"));
    // A failback can move the slot to a node that has already been asked.
    let found = (0..world.nodes())
        .chain(0..world.nodes())
        .find_map(|index| exchange(world, index, &[&words]).filter(is_answer));
    found.unwrap_or_else(|| panic!("no node serves {words:?}"))
}

/// Sends requests to the node that serves their slot, and waits for a replica. True if both acknowledged all of it.
fn write(world: &mut World, requests: &[&[&str]]) -> bool {
    let requests = [requests, &[&["WAIT", "1", "1000"]]].concat();
    for index in 0..world.nodes() {
        // A node that does not reply may still have executed the requests.
        let is_down = world.node(index).is_none();
        let Some(lines) = exchange(world, index, &requests) else {
            if is_down {
                continue;
            }
            return false;
        };
        if !lines.iter().any(|line| line.starts_with('-')) {
            return lines.last().is_some_and(|line| line == ":1");
        }
    }
    false
}

/// A fault of one node.
#[derive(Clone, Copy, Debug)]
enum Fault {
    /// Its machine loses power.
    Crash,
    /// It is partitioned in both directions.
    Cut,
    /// Only its outbound packets are blocked.
    Mute,
    /// Only its inbound packets are blocked.
    Deaf,
    /// It is paused for a few seconds.
    Pause,
    /// Each of its turns is slow.
    Slow,
    /// Its wall clock jumps.
    Skew,
    /// It receives CLUSTER FAILOVER.
    Failover,
}

const FAULTS: [Fault; 8] =
    [Fault::Crash, Fault::Crash, Fault::Cut, Fault::Mute, Fault::Deaf, Fault::Pause, Fault::Slow, Fault::Skew];

fn put_in(world: &mut World, fault: Fault, victim: usize) {
    let others = (0..world.nodes()).filter(|&other| other != victim);
    russet_core::base::log::notice(&format!("The test puts in: {fault:?} of node {victim}"));
    match fault {
        Fault::Failover => {
            if let Some(client) = world.connect(victim) {
                world.send(client, &request(&["CLUSTER", "FAILOVER"]));
                world.leave(client);
            }
        }
        Fault::Crash => world.crash(victim),
        Fault::Cut => others.for_each(|other| {
            world.cut(victim, other);
            world.cut(other, victim);
        }),
        Fault::Mute => others.for_each(|other| world.cut(victim, other)),
        Fault::Deaf => others.for_each(|other| world.cut(other, victim)),
        Fault::Pause => {
            let ms = 500 + world.rng.below(6000);
            world.pause(victim, ms);
        }
        Fault::Slow => {
            let us = 1000 + world.rng.below(30_000);
            world.slow(victim, us);
        }
        Fault::Skew => {
            let hours = world.rng.below(48) as i64 - 24;
            world.skew(victim, hours * 3_600_000_000);
        }
    }
}

/// Removes a fault, and waits until the cluster is healthy.
fn heal(world: &mut World, fault: Fault, victim: usize, seed: u64) {
    if world.node(victim).is_none() {
        world.start(victim);
    }
    world.heal();
    // The failure of a paused node is detected only after a delay.
    for _ in 0..2 {
        let heals = world.run_until(120_000, is_whole);
        assert!(heals, "seed {seed}: the cluster heals after {fault:?} of node {victim}\n{}", describe(world));
        world.run_for(3000);
    }
}

/// One history: faults one after the other, each healed before the next.
fn live(seed: u64) -> u64 {
    let mut world = World::new(seed, 6, CONFIG);
    make_cluster(&mut world);
    let mut acknowledged = Acknowledged::default();
    let mut number = 0;
    for _ in 0..3 {
        let victim = world.rng.below(6) as usize;
        let fault = FAULTS[world.rng.below(FAULTS.len() as u64) as usize];
        put_in(&mut world, fault, victim);
        for _ in 0..12 {
            number += 1;
            acknowledged.write(&mut world, number);
            let pause = world.rng.below(800);
            world.run_for(pause);
        }
        heal(&mut world, fault, victim, seed);
        let clusters = (0..6)
            .filter_map(|index| world.node(index)?.server.cluster.as_ref().map(|cluster| cluster.check_invariants()));
        assert_eq!(clusters.count(), 6);
    }
    acknowledged.check(&mut world, seed);
    check_copies(&mut world, seed);
    world.now_us
}

/// Each replica holds what its master holds.
fn check_copies(world: &mut World, seed: u64) {
    let histories = |world: &mut World| -> Vec<_> {
        (0..world.nodes()).map(|index| world.node(index).map(|node| node.server.replication.replid.clone())).collect()
    };
    // Time passes during the requests, and a failback gives a shard a new history.
    let (before, mut copies) = (histories(world), digests(world));
    if copies.0 != copies.1.len() || histories(world) != before {
        world.run_for(500);
        copies = digests(world);
    }
    let (masters, digests) = copies;
    assert_eq!(digests.len(), masters, "seed {seed}: each master has a history of its own");
    for copies in digests.values() {
        assert!(copies.iter().all(|copy| *copy == copies[0]), "seed {seed}: master and replica differ: {digests:?}");
    }
}

/// The number of masters, and the nodes' digests by replication ID.
fn digests(world: &mut World) -> (usize, BTreeMap<String, Vec<String>>) {
    let mut digests: BTreeMap<String, Vec<String>> = BTreeMap::new();
    let count = world.nodes();
    let is_master = |index: &usize| world.node(*index).is_some_and(|node| !node.server.is_replica());
    let masters = (0..count).filter(is_master).count();
    for index in 0..count {
        let replid = world.node(index).map(|node| node.server.replication.replid.clone()).unwrap_or_default();
        digests.entry(replid).or_default().extend(ask(world, index, &["DEBUG", "DIGEST"]));
    }
    (masters, digests)
}

/// Runs the histories that the environment asks for, also those after one that fails, and returns their results.
fn each_seed<T>(history: fn(u64) -> T) -> Vec<T> {
    each_of_seeds(10, history)
}

/// As `each_seed`, with so many seeds by default.
fn each_of_seeds<T>(usual: u64, history: fn(u64) -> T) -> Vec<T> {
    let first = environment::number("RUSSET_SIM_SEED", 1);
    let (mut results, mut failed) = (Vec::new(), Vec::new());
    for seed in first..first + environment::count("RUSSET_SIM_SEEDS", environment::seed_count(usual)) {
        match std::panic::catch_unwind(|| history(seed)) {
            Ok(result) => results.push(result),
            Err(_) => {
                println!("seed {seed} fails");
                failed.push(seed);
            }
        }
    }
    assert!(failed.is_empty(), "these seeds fail: {failed:?}");
    results
}

#[test]
fn acknowledged_writes_survive_and_the_cluster_heals() {
    let virtual_us: u64 = each_seed(live).into_iter().sum();
    println!("{} virtual seconds", virtual_us / 1_000_000);
}

#[test]
fn a_loading_replica_is_promoted_only_with_the_complete_dataset() {
    const KEYS: usize = 20_000;
    let mut world = World::new(3, 6, &[CONFIG, &[("repl-backlog-size", "16kb")]].concat());
    make_cluster(&mut world);
    let lists_all = |world: &mut World| {
        ask(world, 1, &["CLUSTER", "SLOTS"]).is_some_and(|slots| slots.matches("10.0.0.").count() == 6)
    };
    assert!(world.run_until(300, lists_all), "replicas of empty masters are listed at once");
    let tags = ["a", "b", "c", "d", "e", "f", "g", "h"];
    let is_served = |tag: &&str| ask(&mut world, 0, &["SET", &format!("{{{tag}}}"), "1"]).as_deref() == Some("+OK");
    let tag = tags.into_iter().find(is_served).expect("a slot of the first node");
    for first in (0..KEYS).step_by(1000) {
        let keys: Vec<String> = (first..first + 1000).map(|number| format!("{{{tag}}}{number}")).collect();
        let pairs = keys.iter().flat_map(|key| [key.as_str(), "1"]);
        assert_eq!(ask(&mut world, 0, &["MSET"].into_iter().chain(pairs).collect::<Vec<_>>()).as_deref(), Some("+OK"));
    }
    assert!(world.run_until(5000, |world| ask(world, 3, &["DBSIZE"]) == Some(format!(":{}", KEYS + 1))));
    // The replica misses more than the backlog holds.
    world.cut(0, 3);
    world.cut(3, 0);
    ask(&mut world, 0, &["CLIENT", "KILL", "TYPE", "replica"]);
    for word in ["a", "b"] {
        ask(&mut world, 0, &["SET", &format!("{{{tag}}}"), &word.repeat(70_000)]);
        world.run_for(200);
    }
    world.heal();
    stop_amid_full_sync(&mut world, 3);
    let is_listed =
        |world: &mut World| ask(world, 1, &["CLUSTER", "SLOTS"]).is_some_and(|slots| slots.contains("10.0.0.4"));
    assert!(world.run_until(300, |world| !is_listed(world)), "clients are sent to a replica that loads");
    world.crash(0);
    world.run_for(10_000);
    let info = ask(&mut world, 3, &["INFO", "replication"]).unwrap_or_default();
    assert!(info.contains("role:slave") && info.contains("slave_repl_offset:0"), "{info}");
    world.hold_job(3, None);
    let has_taken_over =
        |world: &mut World| ask(world, 3, &["INFO", "replication"]).is_some_and(|info| info.contains("role:master"));
    assert!(world.run_until(10_000, has_taken_over), "{}", describe(&mut world));
    assert_eq!(ask(&mut world, 3, &["DBSIZE"]), Some(format!(":{}", KEYS + 1)));
}

#[test]
fn a_replica_that_has_left_its_master_keeps_no_keys_and_gets_all_when_it_returns() {
    for leave in [&["CLUSTER", "RESET"][..], &["CLUSTER", "REPLICATE", "NO", "ONE"]] {
        for restarts in [false, true] {
            let mut world = World::new(5, 6, CONFIG);
            make_cluster(&mut world);
            assert!(write(&mut world, &[&["SET", "b", "1"]]));
            world.run_for(1000);
            assert_eq!(ask(&mut world, 3, leave).as_deref(), Some("+OK"));
            world.run_for(100);
            if restarts {
                world.crash(3);
                world.start(3);
                world.run_for(100);
            }
            assert_eq!(ask(&mut world, 3, &["DBSIZE"]).as_deref(), Some(":0"), "{leave:?}");
            let id = ask(&mut world, 0, &["CLUSTER", "MYID"]).expect("an id");
            ask(&mut world, 3, &["CLUSTER", "MEET", "10.0.0.1", "6379"]);
            assert!(
                world.run_until(5000, |world| ask(world, 3, &["CLUSTER", "REPLICATE", &id]).as_deref() == Some("+OK"))
            );
            assert!(world.run_until(30_000, is_whole));
            check_copies(&mut world, 5);
        }
    }
}

#[test]
fn a_client_that_waits_for_a_key_is_sent_to_the_successor() {
    let mut world = World::new(6, 6, CONFIG);
    make_cluster(&mut world);
    let client = world.connect(0).expect("the master runs");
    world.send(client, &request(&["BLPOP", "b", "0"]));
    world.run_for(100);
    put_in(&mut world, Fault::Failover, 3);
    world.run_for(1000);
    assert_eq!(String::from_utf8_lossy(&world.inboxes[&client]), "-MOVED 3300 10.0.0.4:6379\r\n");
}

#[test]
fn a_master_in_a_minority_refuses_writes_before_it_is_replaced() {
    for seed in 0..10 {
        let mut world = World::new(seed, 6, CONFIG);
        make_cluster(&mut world);
        let keys: Vec<String> = (0..20).map(|number| number.to_string()).collect();
        let takes = |world: &mut World, index: usize, key: &str| {
            ask(world, index, &["SET", key, "1"]).as_deref() == Some("+OK")
        };
        let key = keys.iter().find(|key| takes(&mut world, 0, key)).expect("a slot of the first master");
        world.run_for(500 + seed * 100);
        put_in(&mut world, Fault::Cut, 0);
        let cut_us = world.now_us;
        let (mut refuses_us, mut replaced_us) = (None, None);
        while refuses_us.is_none() || replaced_us.is_none() {
            let now_us = world.now_us - cut_us;
            assert!(now_us < 20_000_000, "seed {seed}: refuses {refuses_us:?}, replaced {replaced_us:?}");
            if refuses_us.is_none() && !takes(&mut world, 0, key) {
                refuses_us = Some(now_us);
            }
            if replaced_us.is_none() && takes(&mut world, 3, key) {
                replaced_us = Some(now_us);
            }
            world.run_for(10);
        }
        assert!(refuses_us <= Some(2_200_000) && refuses_us <= replaced_us, "{seed}: {refuses_us:?}, {replaced_us:?}");
        world.heal();
        assert!(world.run_until(60_000, is_whole), "{}", describe(&mut world));
        world.run_for(3000);
        check_copies(&mut world, seed);
    }
}
