//! Search in a cluster: a reply equals a scan of the data or is an error, while slots move and masters fail.

use std::collections::BTreeMap;

use russet::base::disk::MemoryDisk;
use russet::base::slot::Slot;
use russet::config::file::Role;

use crate::world::{PORT, World};
use crate::{CONFIG, ask, describe, each_of_seeds, exchange, is_whole, make_cluster, request, write};

const CREATE: &str = "FT.CREATE idx PREFIX 1 doc: SCHEMA color TAG size NUMERIC";
const HASH_TAGS: u64 = 6;

struct Scene {
    world: World,
    /// The color and size of each document.
    documents: BTreeMap<String, (u64, u64)>,
    /// Connections with a query in flight, each with the expected lines.
    queries: Vec<(u64, Vec<String>)>,
    answered: usize,
}

impl Scene {
    fn new(seed: u64) -> Scene {
        let mut world = World::new(seed, 6, CONFIG);
        make_cluster(&mut world);
        Scene { world, documents: BTreeMap::new(), queries: Vec::new(), answered: 0 }
    }

    fn ask(&mut self, node: usize, line: &str) -> String {
        ask(&mut self.world, node, &line.split(' ').collect::<Vec<_>>()).expect("a reply")
    }

    fn owner(&self, slot: Slot) -> usize {
        (0..self.world.nodes())
            .find(|node| self.world.cluster(*node).is_some_and(|cluster| cluster.nodes().myself().slots.has(slot)))
            .expect("an owner")
    }

    fn write_some(&mut self, count: usize) {
        for _ in 0..count {
            let rng = &mut self.world.rng;
            let (key, color, size) =
                (format!("doc:{{{}}}{}", rng.below(HASH_TAGS), rng.below(8)), rng.below(3), rng.below(9));
            let line = match rng.below(6) {
                0 => format!("DEL {key}"),
                1 => format!("PEXPIRE {key} 5"),
                _ => format!("HSET {key} color c{color} size {size}"),
            };
            assert!(write(&mut self.world, &[&line.split(' ').collect::<Vec<_>>()]), "{line}");
            self.documents.remove(&key);
            self.documents.extend(line.starts_with("HSET").then_some((key, (color, size))));
            self.world.run_for(10);
        }
    }

    /// Sends a query to any running node.
    fn begin_query(&mut self) {
        let (node, color, least) = (self.world.rng.below(6) as usize, self.world.rng.below(3), self.world.rng.below(4));
        let Some(connection) = self.world.connect(node) else { return };
        let matches = self.documents.iter().filter(|(_, (other, size))| *other != color && *size >= least);
        let query = format!("-@color:{{c{color}}} @size:[{least} +inf]");
        let (words, mut expected): (&[&str], Vec<String>) = if self.world.rng.below(3) > 0 {
            let keys: Vec<String> = matches.map(|(key, _)| key.clone()).collect();
            let head = [format!("*{}", keys.len() + 1), format!(":{}", keys.len())];
            (
                &["FT.SEARCH", "idx", &query, "NOCONTENT", "LIMIT", "0", "99", "DIALECT", "2"],
                [&head[..], &keys].concat(),
            )
        } else {
            (
                &["FT.SEARCH", "idx", &query, "LIMIT", "0", "0", "DIALECT", "2"],
                vec!["*1".to_owned(), format!(":{}", matches.count())],
            )
        };
        expected.sort();
        self.world.send(connection, &[request(words), request(&["RESET"])].concat());
        self.queries.push((connection, expected));
    }

    fn run_with_queries(&mut self, count: usize, ms_max: u64) {
        for _ in 0..count {
            self.begin_query();
            let ms = self.world.rng.below(ms_max + 1);
            self.world.run_for(ms);
        }
    }

    /// Checks the replies of all queries. Returns the errors.
    fn finish_queries(&mut self) -> Vec<String> {
        let mut errors = Vec::new();
        for (connection, expected) in std::mem::take(&mut self.queries) {
            let has_reply =
                |world: &World| world.inboxes.get(&connection).is_some_and(|reply| reply.ends_with(b"+RESET\r\n"));
            assert!(self.world.run_until(15_000, |world| has_reply(world) || world.hung_up.contains(&connection)));
            let is_complete = has_reply(&self.world);
            self.world.leave(connection);
            let reply = String::from_utf8(self.world.inboxes.remove(&connection).unwrap_or_default()).expect("text");
            if !is_complete || reply.starts_with('-') {
                errors.push(reply);
                continue;
            }
            let mut lines: Vec<&str> = reply.lines().filter(|line| !line.starts_with(['$', '+'])).collect();
            lines.sort_unstable();
            assert_eq!(lines, expected, "{}", describe(&mut self.world));
            self.answered += 1;
        }
        errors
    }

    fn settle(&mut self) {
        self.world.heal();
        self.world.run_for(3000);
        assert!(self.world.run_until(40_000, is_whole), "{}", describe(&mut self.world));
        self.world.run_for(1000);
    }

    fn add_master(&mut self) -> usize {
        let disk = MemoryDisk::default();
        disk.put("/node.conf".as_ref(), b"cluster-enabled yes\n");
        let new = self.world.add_machine(Role::Server, disk);
        self.ask(new, &format!("CLUSTER MEET 10.0.0.1 {PORT}"));
        new
    }

    /// A slot with documents, its owner, and another master with its ID.
    fn choose_move(&mut self) -> (Slot, usize, usize, String) {
        let slot = Slot::of_key(self.world.rng.below(HASH_TAGS).to_string().as_bytes());
        let source = self.owner(slot);
        let is_other =
            |node: &usize| *node != source && self.world.cluster(*node).is_some_and(|c| c.nodes().myself().is_master());
        let others: Vec<usize> = (0..6).filter(is_other).collect();
        let target = others[self.world.rng.below(others.len() as u64) as usize];
        (slot, source, target, self.ask(target, "CLUSTER MYID"))
    }

    fn migrate_atomically(&mut self) {
        let (slot, source, _, target_id) = self.choose_move();
        assert_eq!(self.ask(source, &format!("CLUSTER MIGRATESLOTS SLOTSRANGE {slot} {slot} NODE {target_id}")), "+OK");
        self.run_with_queries(60, 4);
    }

    fn migrate_key_by_key(&mut self) {
        let (slot, source, target, target_id) = self.choose_move();
        let source_id = self.ask(source, "CLUSTER MYID");
        let mut steps = vec![
            (target, format!("CLUSTER SETSLOT {slot} IMPORTING {source_id}")),
            (source, format!("CLUSTER SETSLOT {slot} MIGRATING {target_id}")),
        ];
        let keys = self.documents.keys().filter(|key| Slot::of_key(key.as_bytes()) == slot);
        steps.extend(keys.map(|key| (source, format!("MIGRATE 10.0.0.{} {PORT} {key} 0 5000", target + 1))));
        steps.extend([target, source].map(|node| (node, format!("CLUSTER SETSLOT {slot} NODE {target_id}"))));
        for (node, line) in steps {
            self.run_with_queries(4, 1);
            assert_eq!(self.ask(node, &line), "+OK", "{line}");
        }
    }
}

fn history(seed: u64) -> usize {
    let mut scene = Scene::new(seed);
    scene.write_some(30);
    assert_eq!(scene.ask(seed as usize % 3, CREATE), "+OK");
    for _ in 0..5 {
        scene.write_some(15);
        let (victim, delay_us) = (scene.world.rng.below(6) as usize, scene.world.rng.below(3000));
        scene.world.slow(victim, delay_us);
        let event = scene.world.rng.below(5);
        match event {
            0 => scene.migrate_atomically(),
            1 | 2 => scene.migrate_key_by_key(),
            3 => {
                scene.ask(victim, "CLUSTER FAILOVER");
                scene.run_with_queries(60, 10);
            }
            _ => {
                scene.run_with_queries(4, 1);
                scene.world.crash(victim);
                scene.run_with_queries(30, 300);
                scene.world.start(victim);
                scene.run_with_queries(30, 20);
            }
        }
        let errors = scene.finish_queries();
        assert!(event >= 3 || errors.is_empty(), "a migration fails no query: {errors:?}");
        scene.settle();
        scene.run_with_queries(6, 0);
        assert_eq!(scene.finish_queries(), [""; 0]);
    }
    scene.answered
}

#[test]
fn a_query_sees_each_document_once_during_migrations_and_failovers() {
    assert!(each_of_seeds(6, history).into_iter().all(|answered| answered > 50));
}

#[test]
fn a_missing_shard_is_an_error() {
    let mut scene = Scene::new(1);
    assert_eq!(scene.ask(0, CREATE), "+OK");
    [1, 4].into_iter().for_each(|node| scene.world.kill(node));
    for line in ["FT.SEARCH idx *", "FT.AGGREGATE idx *", "FT.INFO idx", "FT.DROPINDEX idx"] {
        let reply = scene.ask(0, line);
        assert!(reply.starts_with("-CLUSTERDOWN Search needs every shard"), "{line}: {reply}");
    }
}

#[test]
fn concurrent_definitions_all_take_effect_on_every_node() {
    let mut scene = Scene::new(2);
    let connections = [0, 1, 2, 0, 1, 2].map(|node| scene.world.connect(node).expect("a connection"));
    for (connection, name) in connections.iter().zip(["a", "b", "c", "same", "same", "same"]) {
        scene.world.send(*connection, &request(&["FT.CREATE", name, "SCHEMA", "f", "TAG"]));
    }
    scene.world.run_for(1000);
    let replies = connections.map(|connection| String::from_utf8_lossy(&scene.world.inboxes[&connection]).into_owned());
    assert_eq!(replies.iter().filter(|reply| *reply == "+OK\r\n").count(), 4, "{replies:?}");
    assert_eq!(replies.iter().filter(|reply| reply.contains("Index already exists")).count(), 2, "{replies:?}");
    for node in 0..6 {
        let catalog = scene.world.node(node).expect("a node").server.keyspace.indexes.catalog();
        assert_eq!((catalog.version, catalog.definitions().len()), (4, 4), "node {node}");
    }
}

#[test]
fn definitions_survive_a_flush_and_a_restart_and_reach_a_new_node() {
    let mut scene = Scene::new(3);
    assert_eq!(scene.ask(1, CREATE), "+OK");
    assert_eq!(scene.ask(2, "FT.ALIASADD alias idx"), "+OK");
    scene.write_some(20);
    (0..3).for_each(|node| assert_eq!(scene.ask(node, "FLUSHALL"), "+OK"));
    assert_eq!(scene.ask(4, "FT.SEARCH alias *"), "*1\n:0");
    scene.documents.clear();
    scene.write_some(20);
    scene.ask(0, "BGREWRITEAOF");
    scene.world.run_for(1000);
    (0..6).for_each(|node| scene.world.kill(node));
    (0..6).for_each(|node| scene.world.start(node));
    scene.settle();
    scene.run_with_queries(10, 0);
    assert_eq!(scene.finish_queries(), [""; 0]);

    let new = scene.add_master();
    let has_catalog =
        |world: &mut World| world.node(new).is_some_and(|node| node.server.keyspace.indexes.catalog().version == 2);
    assert!(scene.world.run_until(10_000, has_catalog));

    assert_eq!(scene.ask(scene.owner(Slot::default()), "FT.DROPINDEX alias DD"), "+OK");
    scene.world.run_for(100);
    (0..6).for_each(|node| assert_eq!(scene.ask(node, "DBSIZE"), ":0"));
    assert_eq!(scene.ask(new, "FT._LIST"), "*0");
}

#[test]
fn a_query_reaches_a_master_that_is_importing_its_first_slot() {
    let mut scene = Scene::new(5);
    assert_eq!(scene.ask(0, CREATE), "+OK");
    assert_eq!(scene.ask(0, "HSET doc:{b} color red"), ":1");
    // With a password and an open bus, the periodic repair leaves out masters without slots.
    (0..3).for_each(|node| assert_eq!(scene.ask(node, "CONFIG SET masterauth unused"), "+OK"));
    let new = scene.add_master();
    scene.world.run_for(5000);
    let [source, target] = [0, new].map(|node| scene.ask(node, "CLUSTER MYID"));
    assert_eq!(scene.ask(new, &format!("CLUSTER SETSLOT 3300 IMPORTING {source}")), "+OK");
    assert_eq!(scene.ask(0, &format!("CLUSTER SETSLOT 3300 MIGRATING {target}")), "+OK");
    assert_eq!(scene.ask(0, &format!("MIGRATE 10.0.0.{} {PORT} doc:{{b}} 0 5000", new + 1)), "+OK");
    assert_eq!(scene.ask(1, "FT.SEARCH idx * NOCONTENT"), "*2\n:1\ndoc:{b}");
    assert!(scene.ask(1, "FT.DROPINDEX idx DD").contains("a slot migration is running"));
}

#[test]
fn every_shard_checks_its_own_acl() {
    let mut scene = Scene::new(4);
    assert_eq!(scene.ask(0, CREATE), "+OK");
    for (node, keys) in ["~doc:*", "~doc:*", "~doc:1*"].into_iter().enumerate() {
        assert_eq!(scene.ask(node, &format!("ACL SETUSER app on >secret +@read {keys}")), "+OK");
    }
    let search = |scene: &mut Scene| {
        exchange(&mut scene.world, 0, &[&["AUTH", "app", "secret"], &["FT.SEARCH", "idx", "*"]]).expect("replies")[1]
            .clone()
    };
    assert!(search(&mut scene).starts_with("-NOPERM"));
    scene.ask(2, "ACL SETUSER app %R~doc*");
    assert_eq!(search(&mut scene), "*1");
}
