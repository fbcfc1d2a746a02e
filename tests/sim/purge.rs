//! CACHE.PURGE in a cluster: after its reply no shard has a key or lease with the prefix, while slots move and masters
//! fail.

use russet_core::base::Slot;

use crate::world::{PORT, World};
use crate::{CONFIG, ask, describe, each_of_seeds, exchange, is_whole, make_cluster, request, run_closely_until};

/// For each of the first three nodes, a hash tag that it owns.
const TAGS: [&str; 3] = ["b", "c", "a"];
const SYNC: (&str, &str) = ("sync-replication", "yes");

struct Scene {
    world: World,
}

impl Scene {
    /// Each shard has `count` keys with the prefix `old:`, and one other key.
    fn new(seed: u64, config: &[(&str, &str)], count: usize) -> Scene {
        let mut world = World::new(seed, 6, &[CONFIG, config].concat());
        make_cluster(&mut world);
        let script = "for n = 1, ARGV[1] do redis.call('SET', 'old:' .. KEYS[1] .. n, n) end \
                      return redis.call('SET', KEYS[1], 'kept')";
        for (node, tag) in TAGS.iter().enumerate() {
            let reply = ask(&mut world, node, &["EVAL", script, "1", &format!("{{{tag}}}"), &count.to_string()]);
            assert_eq!(reply.as_deref(), Some("+OK"));
        }
        world.run_for(3000);
        Scene { world }
    }

    fn ask(&mut self, node: usize, line: &str) -> String {
        self.ask_all(node, &[line]).join("\n")
    }

    fn ask_all(&mut self, node: usize, lines: &[&str]) -> Vec<String> {
        let requests: Vec<Vec<&str>> = lines.iter().map(|line| line.split(' ').collect()).collect();
        exchange(&mut self.world, node, &requests.iter().map(Vec::as_slice).collect::<Vec<_>>()).expect("replies")
    }

    /// Sends a request without waiting for its reply.
    fn begin(&mut self, node: usize, line: &str) -> u64 {
        let connection = self.world.connect(node).expect("a running node");
        self.world.send(connection, &request(&line.split(' ').collect::<Vec<_>>()));
        connection
    }

    /// The reply, if it arrives within `ms`.
    fn reply(&mut self, connection: u64, ms: u64) -> Option<String> {
        let has_reply = |world: &mut World| world.inboxes.get(&connection).is_some_and(|reply| reply.ends_with(b"\n"));
        let has_arrived = self.world.run_until(ms, has_reply);
        has_arrived.then(|| String::from_utf8_lossy(&self.world.inboxes[&connection]).trim_end().to_owned())
    }

    fn run_up_to(&mut self, ms_max: u64) {
        let ms = self.world.rng.below(ms_max + 1);
        self.world.run_for(ms);
    }

    fn open_slot(&mut self, source: usize, target: usize) {
        for (node, action, peer) in [(target, "IMPORTING", source), (source, "MIGRATING", target)] {
            let id = self.ask(peer, "CLUSTER MYID");
            assert_eq!(self.ask(node, &format!("CLUSTER SETSLOT {} {action} {id}", slot_of(source))), "+OK");
        }
    }

    /// Migrates some keys. False if none is left.
    fn migrate(&mut self, source: usize, target: usize, count: usize) -> bool {
        let keys = self.ask(source, &format!("CLUSTER GETKEYSINSLOT {} {count}", slot_of(source)));
        let Some((_, keys)) = keys.split_once('\n') else { return false };
        let line = format!("MIGRATE {} {PORT}  0 5000 KEYS {}", self.world.address(target), keys.replace('\n', " "));
        let reply = self.ask(source, &line);
        assert!(reply.starts_with('+'), "{reply}");
        true
    }

    /// Checks that only the other keys remain, on masters and replicas.
    fn check_purged(&mut self) {
        self.world.heal();
        self.world.run_for(3000);
        assert!(self.world.run_until(40_000, is_whole), "{}", describe(&mut self.world));
        let counts: Vec<usize> =
            (0..6).map(|node| self.world.node(node).expect("a running node").server.keyspace.total_keys()).collect();
        assert_eq!(counts.iter().sum::<usize>(), 6, "{counts:?}\n{}", describe(&mut self.world));
    }
}

fn slot_of(node: usize) -> Slot {
    Slot::of_key(TAGS[node].as_bytes())
}

fn history(seed: u64) {
    /// More keys than one turn deletes.
    const COUNT: usize = 9000;
    let mut scene = Scene::new(seed, if seed % 8 < 4 { &[] } else { &[SYNC] }, COUNT);
    let [source, distance, asked] = [3, 2, 3].map(|bound| scene.world.rng.below(bound) as usize);
    let target = (source + 1 + distance) % 3;
    let (slot, target_id) = (slot_of(source), scene.ask(target, "CLUSTER MYID"));
    scene.world.slow(source, 2000);
    let purge = match seed % 4 {
        0 => {
            scene.begin(source, &format!("CLUSTER MIGRATESLOTS SLOTSRANGE {slot} {slot} NODE {target_id}"));
            scene.run_up_to(40);
            scene.begin(asked, "CACHE.PURGE old:")
        }
        1 => {
            scene.open_slot(source, target);
            scene.migrate(source, target, 100);
            let keys: Vec<String> = (1..500).map(|n| format!("old:{{{}}}{n}", TAGS[source])).collect();
            let address = scene.world.address(target);
            scene.begin(source, &format!("MIGRATE {address} {PORT}  0 5000 KEYS {}", keys.join(" ")));
            let purge = scene.begin(asked, "CACHE.PURGE old:");
            while scene.migrate(source, target, 100) {}
            for node in [target, source] {
                assert_eq!(scene.ask(node, &format!("CLUSTER SETSLOT {slot} NODE {target_id}")), "+OK");
            }
            purge
        }
        2 => {
            scene.begin(source + 3, "CLUSTER FAILOVER");
            scene.run_up_to(4);
            scene.begin(target, "CACHE.PURGE old:")
        }
        _ => {
            let purge = scene.begin(target, "CACHE.PURGE old:");
            let has_all =
                |world: &mut World| world.node(source).is_some_and(|node| node.server.keyspace.total_keys() > COUNT);
            assert!(run_closely_until(&mut scene.world, |world| !has_all(world)));
            scene.world.crash(source);
            purge
        }
    };
    let reply = scene.reply(purge, 20_000).expect("a reply");
    let deleted: usize = reply[1..].parse().expect(&reply);
    // The count of a master is lost with its connection.
    let least = if seed % 4 < 2 { 3 * COUNT } else { 2 * COUNT };
    assert!((least..=3 * COUNT).contains(&deleted), "{deleted}");
    if scene.world.node(source).is_none() {
        scene.world.start(source);
    }
    scene.check_purged();
}

#[test]
fn no_key_escapes_through_a_migration_or_a_failover() {
    each_of_seeds(8, history);
}

#[test]
fn both_sides_of_an_open_slot_lose_their_keys_and_leases() {
    let mut scene = Scene::new(1, &[], 20);
    scene.open_slot(0, 1);
    scene.migrate(0, 1, 10);
    let leases = [(1, "old:{b}"), (2, "old:{a}")].map(|(node, key)| {
        let token = scene.ask_all(node, &["ASKING", &format!("CACHE.GET {key}")]).pop().expect("a token");
        assert_ne!(token, "$-1");
        (node, format!("CACHE.SET {key} v TOKEN {token}"))
    });
    assert_eq!(scene.ask(0, "CACHE.PURGE old:"), ":60");
    for (node, fill) in leases {
        assert_eq!(scene.ask_all(node, &["ASKING", &fill]), ["+OK", "$-1"]);
    }
    scene.check_purged();
}

#[test]
fn a_key_in_flight_is_deleted_at_its_target() {
    let mut scene = Scene::new(2, &[], 20);
    scene.open_slot(0, 1);
    scene.ask(1, "CLIENT PAUSE 300 WRITE");
    scene.begin(0, &format!("MIGRATE {} {PORT} old:{{b}}1 0 5000", scene.world.address(1)));
    scene.world.run_for(50);
    assert_eq!(scene.ask(2, "CACHE.PURGE old:"), ":60");
    scene.check_purged();
}

#[test]
fn the_reply_waits_for_the_disk_and_the_in_sync_replica_of_every_shard() {
    for (slow, config) in [(0, &[][..]), (1, &[]), (3, &[SYNC]), (4, &[SYNC])] {
        let mut scene = Scene::new(3, config, 5);
        if config.is_empty() {
            scene.world.slow_disk(slow, 200_000)
        } else {
            scene.world.pause(slow, 200)
        }
        let purge = scene.begin(0, "CACHE.PURGE old:");
        assert_eq!(scene.reply(purge, 100), None, "node {slow}");
        assert_eq!(scene.reply(purge, 2000).as_deref(), Some(":15"));
    }
}

#[test]
fn only_the_selected_database_is_purged_whether_pinned_or_not() {
    let mut scene = Scene::new(4, &[("cluster-databases", "3"), ("cluster-pinned-databases", "2")], 5);
    for db in [1, 2] {
        let select = format!("SELECT {db}");
        let writes: Vec<String> = (0..1000).map(|n| format!("SET old:{n} v")).collect();
        let lines: Vec<&str> = [&select].into_iter().chain(&writes).map(String::as_str).collect();
        (0..3).for_each(|node| drop(scene.ask_all(node, &lines)));
        assert_eq!(scene.ask_all(db, &[&select, "CACHE.PURGE old:"]), ["+OK", ":1000"]);
    }
    assert_eq!(scene.ask(0, "CACHE.PURGE old:"), ":15");
    scene.check_purged();
}

#[test]
fn a_shard_that_refuses_or_stays_down_is_an_error() {
    let mut scene = Scene::new(5, &[], 5);
    assert!(scene.ask(3, "CACHE.PURGE old:").starts_with("-READONLY"));
    for (node, pattern) in [(0, "old:*"), (1, "old:*"), (2, "other:*")] {
        assert_eq!(scene.ask(node, &format!("ACL SETUSER app on nopass +@all ~{pattern}")), "+OK");
    }
    assert!(scene.ask_all(0, &["AUTH app any", "CACHE.PURGE old:"])[1].starts_with("-NOPERM"));
    assert_eq!(scene.ask(2, "DBSIZE"), ":6");
    for node in [2, 5] {
        scene.world.crash(node);
    }
    let purge = scene.begin(0, "CACHE.PURGE old:");
    let reply = scene.reply(purge, 20_000).expect("a reply");
    assert!(reply.starts_with("-CLUSTERDOWN CACHE.PURGE needs every shard: slot 10923"), "{reply}");
}
