//! Search in a cluster: a reply equals a scan of the data or is an error, while slots move and masters fail.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use russet_core::base::Slot;
use russet_core::base::disk::MemoryDisk;
use russet_core::config::file::Role;
use russet_data::keyspace::indexes::Origin;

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

/// Moves slots as `redis-cli --cluster reshard` does, or atomically, beside queries that take many turns.
/// Returns the number of turns in which a query held back the migration.
fn reshard_beside_long_queries(seed: u64) -> usize {
    const DOCUMENTS: usize = 4500;
    let mut scene = Scene::new(seed);
    assert_eq!(scene.ask(0, CREATE), "+OK");
    let text = "x".repeat(2000);
    let keys: Vec<String> = (0..DOCUMENTS).map(|number| format!("doc:{{{}}}{number}", number / 2)).collect();
    for (size, key) in keys.iter().enumerate() {
        let connection = scene.world.connect(scene.owner(Slot::of_key(key.as_bytes()))).expect("a connection");
        scene.world.send(connection, &request(&["HSET", key, "size", &size.to_string(), "text", &text]));
        scene.world.run_for(1);
        scene.world.leave(connection);
    }
    (0..3).for_each(|node| scene.world.slow(node, 1500));
    let held_turns = Rc::new(Cell::new(0));
    let counter = held_turns.clone();
    scene.world.watchers.push(Box::new(move |world| {
        // Only a hold limits the writes of a master that has no keys in flight.
        let server = &world.node(0).expect("the source").server;
        counter.set(counter.get() + usize::from(server.limits_writes && !server.migrations.in_flight.has_any()));
        true
    }));

    let slow = ["strlen(@text)"; 50].join("+");
    let line = format!("FT.AGGREGATE idx * LOAD 2 @text @size APPLY {slow} AS x GROUPBY 0 REDUCE SUM 1 @size AS sum");
    let query = [request(&line.split(' ').collect::<Vec<_>>()), request(&["RESET"])].concat();
    let mut expected = ["*2", ":1", "*2", "sum", &(0..DOCUMENTS).sum::<usize>().to_string()].map(str::to_owned);
    expected.sort();
    let [source, target] = [0, 1].map(|node| scene.ask(node, "CLUSTER MYID"));
    let slots: BTreeSet<Slot> = keys.iter().map(|key| Slot::of_key(key.as_bytes())).collect();
    for slot in slots.into_iter().take(8) {
        if scene.world.rng.below(3) > 0 {
            let connection = scene.world.connect(seed as usize % 6).expect("a connection");
            scene.world.send(connection, &query);
            scene.queries.push((connection, expected.to_vec()));
        }
        let mut steps = vec![
            (1, format!("CLUSTER SETSLOT {slot} IMPORTING {source}")),
            (0, format!("CLUSTER SETSLOT {slot} MIGRATING {target}")),
        ];
        let moving = keys.iter().filter(|key| Slot::of_key(key.as_bytes()) == slot);
        steps.extend(moving.map(|key| (0, format!("MIGRATE 10.0.0.2 {PORT} {key} 0 5000"))));
        steps.extend([1, 0].map(|node| (node, format!("CLUSTER SETSLOT {slot} NODE {target}"))));
        if scene.world.rng.below(4) == 0 {
            steps = vec![(0, format!("CLUSTER MIGRATESLOTS SLOTSRANGE {slot} {slot} NODE {target}"))];
        }
        for (node, line) in steps {
            assert_eq!(scene.ask(node, &line), "+OK", "{line}");
        }
        assert!(
            scene.world.run_until(5000, |world| !world.cluster(0).expect("a node").nodes().myself().slots.has(slot))
        );
    }
    assert_eq!(scene.finish_queries(), [""; 0]);
    assert!(!scene.world.node(0).expect("the source").server.limits_writes);
    held_turns.get()
}

#[test]
fn long_queries_pause_a_reshard_instead_of_blocking_the_source() {
    assert!(each_of_seeds(2, reshard_beside_long_queries).into_iter().sum::<usize>() > 10);
}

#[test]
fn definitions_from_the_source_of_a_slot_migration_reach_every_node() {
    // The fields of `FT.CREATE i SCHEMA a NUMERIC` in version 23, each after its tag.
    const PAYLOAD: &[u8] = b"\x05\x02i\0\x02\x40\x53\x02\x01\x05\x02a\0\x02\0\x02\x02\x02\0\x02\0\x05\x05HASH\0\
        \x02\x01\x05\x01\0\x02\0\x02\0\x02\0\x02\0\x04\0\0\0\0\0\0\xf0\x3f\x02\0\x02\0\x02\0";
    let mut scene = Scene::new(6);
    assert_eq!(scene.ask(0, CREATE), "+OK");
    assert_eq!(scene.ask(0, "HSET {b} a 1"), ":1");
    assert!(scene.ask(1, "_FT._RESTOREIFNX SCHEMA 23 x").starts_with("-ERR Only a master or the source"));
    let source = scene.ask(0, "CLUSTER MYID");
    let connection = scene.world.connect(1).expect("a connection");
    let line = format!("CLUSTER SYNCSLOTS ESTABLISH SOURCE {source} NAME {source} SLOTSRANGE 0 0");
    scene.world.send(connection, &request(&line.split(' ').collect::<Vec<_>>()));
    for payload in [&PAYLOAD[..20], PAYLOAD, PAYLOAD] {
        let head = format!("*4\r\n$16\r\n_FT._RESTOREIFNX\r\n$6\r\nSCHEMA\r\n$2\r\n23\r\n${}\r\n", payload.len());
        scene.world.send(connection, &[head.as_bytes(), payload, b"\r\n"].concat());
    }
    scene.world.run_for(100);
    assert!(!scene.world.hung_up.contains(&connection));
    scene.world.leave(connection);
    scene.world.run_for(2500);
    for node in 0..6 {
        let catalog = scene.world.node(node).expect("a node").server.keyspace.indexes.catalog();
        assert_eq!(catalog.definitions().len(), 2, "node {node}");
    }
    assert_eq!(scene.ask(2, "FT.SEARCH i * NOCONTENT"), "*2\n:1\n{b}");
}

#[test]
fn every_shard_deletes_its_documents_in_steps_and_its_replica_follows() {
    let mut scene = Scene::new(8);
    assert_eq!(scene.ask(0, CREATE), "+OK");
    for tag in ["a", "b", "c"] {
        let key = format!("doc:{{{tag}}}");
        let owner = scene.owner(Slot::of_key(key.as_bytes()));
        let script = "for n = 1, 1000 do redis.call('HSET', KEYS[1] .. n, 'size', n) end return 1";
        assert_eq!(ask(&mut scene.world, owner, &["EVAL", script, "1", &key]).as_deref(), Some(":1"));
    }
    assert_eq!(scene.ask(0, "FT.SEARCH idx * LIMIT 0 0"), "*1\n:3000");
    assert_eq!(scene.ask(0, "FT.DROPINDEX idx DD"), "+OK");
    scene.world.run_for(100);
    (0..6).for_each(|node| assert_eq!(scene.ask(node, "DBSIZE"), ":0"));
}

#[test]
fn the_tag_values_of_all_shards_are_merged() {
    let mut scene = Scene::new(9);
    assert_eq!(scene.ask(0, CREATE), "+OK");
    for (key, colors) in [("doc:{a}", "red,blue"), ("doc:{b}", "red"), ("doc:{c}", "green,red")] {
        let owner = scene.owner(Slot::of_key(key.as_bytes()));
        assert_eq!(scene.ask(owner, &format!("HSET {key} color {colors}")), ":1");
    }
    assert_eq!(scene.ask(1, "FT.TAGVALS idx color"), "*3\nblue\ngreen\nred");
}

/// Makes a node reject a language, as an older version does.
fn forget_chinese(bytes: &mut [u8]) {
    while let Some(start) = bytes.windows(7).position(|word| word == b"chinese") {
        bytes[start..start + 7].copy_from_slice(b"klingon");
    }
}

#[test]
fn features_that_an_older_master_lacks_are_refused() {
    for older in [0, 2] {
        let mut scene = Scene::new(10);
        scene.world.input_filter = Some((older, forget_chinese));
        assert_eq!(scene.ask(1, CREATE), "+OK");
        let cause = format!("not supported by {}:{PORT}, which runs an older version", scene.world.address(older));
        for line in ["FT.CREATE zh LANGUAGE chinese SCHEMA t TEXT", "FT.SEARCH idx * LANGUAGE chinese"] {
            let reply = scene.ask(1, line);
            assert!(reply.contains(&cause) && reply.ends_with("upgrade every master"), "{reply}");
        }
        for node in 0..3 {
            assert_eq!(scene.ask(node, "FT._LIST"), "*1\n+idx");
            assert_eq!(scene.ask(node, "FT.SEARCH idx *"), "*1\n:0");
        }
    }
}

/// Makes a node reject the protocol version of FT.HYBRID and the commands of dictionaries, as if it lacked them.
fn forget_newer_commands(bytes: &mut [u8]) {
    for (known, unknown) in [(&b"\n1.1\r"[..], &b"\n9.9\r"[..]), (b"FT.DICTADD", b"FT.UNKNOWN")] {
        while let Some(start) = bytes.windows(known.len()).position(|word| word == known) {
            bytes[start..start + known.len()].copy_from_slice(unknown);
        }
    }
}

#[test]
fn commands_that_an_older_master_lacks_are_refused() {
    let mut scene = Scene::new(12);
    scene.world.input_filter = Some((2, forget_newer_commands));
    assert_eq!(scene.ask(1, "FT.CREATE idx SCHEMA t TEXT v VECTOR FLAT 6 TYPE INT8 DIM 1 DISTANCE_METRIC L2"), "+OK");
    for line in
        ["FT.HYBRID idx SEARCH x VSIM @v x", "FT.PROFILE idx SEARCH QUERY x", "FT.SPELLCHECK idx x", "FT.DICTADD d x"]
    {
        let reply = scene.ask(1, line);
        assert!(reply.ends_with("which runs an older version; upgrade every master"), "{line}: {reply}");
    }
    (0..3).for_each(|node| assert_eq!(scene.ask(node, "FT.DICTDUMP d"), "*0"));
}

#[test]
fn an_index_that_an_older_master_rejects_can_be_dropped() {
    let mut scene = Scene::new(11);
    assert_eq!(scene.ask(1, CREATE), "+OK");
    let before = scene.world.node(2).expect("a node").server.keyspace.indexes.catalog().clone();
    assert_eq!(scene.ask(1, "FT.CREATE zh LANGUAGE chinese SCHEMA t TEXT"), "+OK");
    // As after a failover to an older replica, which has not applied the definition.
    scene.world.input_filter = Some((2, forget_chinese));
    scene.world.node(2).expect("a node").server.keyspace.set_catalog(before, Origin::Copy);
    assert!(scene.ask(1, "FT.SEARCH idx *").contains("which runs an older version"));
    assert_eq!(scene.ask(1, "FT._LIST"), "*2\n+idx\n+zh");
    assert_eq!(scene.ask(1, "FT.DROPINDEX zh"), "+OK");
    (0..3).for_each(|node| assert_eq!(scene.ask(node, "FT.SEARCH idx *"), "*1\n:0"));
}

#[test]
fn a_missing_shard_is_an_error() {
    let mut scene = Scene::new(1);
    assert_eq!(scene.ask(0, CREATE), "+OK");
    for node in [1, 4] {
        scene.world.kill(node);
    }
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
fn corrected_credentials_take_effect_at_once() {
    let mut scene = Scene::new(7);
    assert_eq!(scene.ask(1, "ACL SETUSER weak on >secret +ping"), "+OK");
    assert_eq!(scene.ask(2, "ACL SETUSER weak on >secret +@all"), "+OK");
    assert_eq!(scene.ask(0, "CONFIG SET masteruser weak masterauth secret"), "+OK");
    assert!(scene.ask(0, CREATE).contains("check masteruser and masterauth (NOPERM"));
    assert_eq!(scene.ask(0, "CONFIG SET masteruser default"), "+OK");
    assert_eq!(scene.ask(0, CREATE), "+OK");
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
