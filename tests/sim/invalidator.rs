//! The invalidator's engine between a model of a database and a real cluster. Readers fill keys with leases, and no
//! master may have a version that is older than the lowest checkpoint allows.

use std::collections::BTreeMap;

use russet_admin::address::Address;
use russet_core::base::{MonoTime, SLOTS, Slot};
use russet_core::resp::client::Reply;
use russet_core::types::string;
use russet_data::keyspace::DbIndex;
use russet_invalidator::checkpoint::{self, Basis, Checkpoint};
use russet_invalidator::source::{Cause, Changes, Key, Position, Sample, Session, Stream};
use russet_invalidator::{Action, Deployment, Digest, Engine, Inspection, LinkId, Settings, TICK_US};
use russet_protocols::cluster::SlotSet;

use crate::world::{PORT, World};
use crate::{ask, describe, each_of_seeds, is_whole, make_cluster, request};

const CONFIG: &[(&str, &str)] =
    &[("cluster-enabled", "yes"), ("save", ""), ("repl-diskless-sync-delay", "0"), ("cluster-node-timeout", "2000")];
const FILE: &str = "database = 'model'\ncache = 'simulated'\n\
                    [[rule]]\ntable = 'items'\nkeys = ['item:${id}']\npurge = ['item:']";
const ROWS: usize = 90;
const STEP_MS: u64 = 10;

/// The version of a row is the position of its latest change.
enum Entry {
    Update(usize),
    Truncate,
}

struct Scene {
    world: World,
    log: Vec<Entry>,
    /// For each row, the positions of its changes.
    versions: Vec<Vec<u64>>,
    /// What the slot has confirmed.
    oldest: Position,
    invalidator: Option<Invalidator>,
    /// The purges of the invalidators that have crashed.
    past_purges: u64,
    /// Makes the source ignore the position that the engine requests, and continue at the present.
    skips_replays: bool,
    is_writing: bool,
    readers: Vec<Reader>,
    stale_hits: u64,
    verified_hits: u64,
}

struct Invalidator {
    engine: Engine,
    connections: BTreeMap<LinkId, u64>,
    /// The stream, and the position that it has reached.
    cursor: Option<(Stream, usize)>,
    tick_at_us: u64,
}

/// A reader that has asked for a lease. It reads the row when it gets the token, and fills the key some steps later.
struct Reader {
    connection: u64,
    row: usize,
    fill: Option<Vec<u8>>,
    steps_left: u64,
}

fn key(row: usize) -> String {
    format!("item:{row}")
}

impl Scene {
    fn new(seed: u64) -> Scene {
        let mut world = World::new(seed, 6, CONFIG);
        make_cluster(&mut world);
        let mut scene = Scene {
            world,
            log: vec![Entry::Truncate],
            versions: vec![vec![1]; ROWS],
            oldest: Position(0),
            invalidator: None,
            past_purges: 0,
            skips_replays: false,
            is_writing: true,
            readers: Vec::new(),
            stale_hits: 0,
            verified_hits: 0,
        };
        scene.restart_invalidator();
        scene.catch_up();
        scene.run(3000);
        assert_eq!(scene.purges(), 1);
        scene
    }

    fn now(&self) -> MonoTime {
        MonoTime(self.world.now_us)
    }

    fn session(&self) -> Session {
        let present = Sample { position: Position(self.log.len() as u64), unix_ms: self.world.now_us / 1000 };
        let oldest = self.oldest;
        Session {
            identity: Digest(1),
            schemas: vec![Digest(2)],
            oldest,
            fallback: Some(oldest),
            present,
            is_complete: true,
        }
    }

    fn stop_invalidator(&mut self) {
        self.past_purges = self.purges();
        for connection in self.invalidator.take().into_iter().flat_map(|old| old.connections.into_values()) {
            self.world.leave(connection);
        }
    }

    fn restart_invalidator(&mut self) {
        self.stop_invalidator();
        let seeds = (0..3).map(|node| Address { host: self.world.address(node).to_string(), port: PORT }).collect();
        let settings = Settings::parse(FILE).expect("valid settings");
        let mut engine = Engine::new(self.now(), &settings, Deployment::Cluster(seeds), 5_000_000);
        engine.handle_session(self.now(), self.session());
        self.invalidator = Some(Invalidator { engine, connections: BTreeMap::new(), cursor: None, tick_at_us: 0 });
    }

    fn purges(&self) -> u64 {
        let counters = self.invalidator.iter().flat_map(|invalidator| invalidator.engine.counters());
        self.past_purges + counters.flat_map(|counters| counters.purges.values()).sum::<u64>()
    }

    fn run(&mut self, ms: u64) {
        for _ in 0..ms / STEP_MS {
            if self.is_writing && self.world.rng.below(3) == 0 {
                let row = self.world.rng.below(ROWS as u64) as usize;
                self.log.push(Entry::Update(row));
                self.versions[row].push(self.log.len() as u64);
            }
            self.step_readers();
            self.step_invalidator();
            self.world.run_for(STEP_MS);
            self.verify();
        }
    }

    #[track_caller]
    fn wait(&mut self, what: &str, is_so: impl Fn(&mut Scene) -> bool) {
        for _ in 0..600 {
            if is_so(self) {
                return;
            }
            self.run(100);
        }
        panic!("timed out: {what}\n{}", describe(&mut self.world));
    }

    #[track_caller]
    fn catch_up(&mut self) {
        self.world.heal();
        self.wait("the cluster is whole", |scene| is_whole(&mut scene.world));
        let goal = Some(self.log.len() as u64);
        self.wait("the checkpoints catch up", |scene| scene.lowest_checkpoint() >= goal);
    }

    fn step_readers(&mut self) {
        let row = self.world.rng.below(ROWS as u64) as usize;
        let owner = self.owner_of(Slot::of_key(key(row).as_bytes()));
        if let Some(connection) = owner.and_then(|node| self.world.connect(node)) {
            self.world.send(connection, &request(&["CACHE.GET", &key(row), "LEASE", "500"]));
            self.readers.push(Reader { connection, row, fill: None, steps_left: 2 + self.world.rng.below(20) });
        }
        for reader in &mut self.readers {
            reader.steps_left -= 1;
            let inbox = self.world.inboxes.remove(&reader.connection).unwrap_or_default();
            if let Ok(Some((Reply::Array(reply), _))) = Reply::parse(&inbox)
                && let Some(token) = reply[2].text()
            {
                let version = self.versions[reader.row].last().expect("a version").to_string();
                let token = str::from_utf8(token).expect("a token");
                reader.fill = Some(request(&["CACHE.SET", &key(reader.row), &version, "TOKEN", token]));
            }
        }
        for reader in self.readers.extract_if(.., |reader| reader.steps_left == 0) {
            if let Some(fill) = reader.fill {
                self.world.send(reader.connection, &fill);
            }
            self.world.leave(reader.connection);
        }
    }

    fn step_invalidator(&mut self) {
        let now = self.now();
        let present = self.session().present;
        let Some(Invalidator { engine, connections, cursor, tick_at_us }) = &mut self.invalidator else { return };
        for (&link, connection) in connections.iter() {
            if let Some(inbox) = self.world.inboxes.get_mut(connection) {
                let consumed = engine.handle_input(now, link, inbox);
                inbox.drain(..consumed);
            }
            if self.world.hung_up.contains(connection) {
                engine.handle_link_failure(now, link, "closed");
            }
        }
        engine.handle_sample(now, present);
        self.oldest = self.oldest.max(engine.confirmed());
        if let Some(stream) = engine.stream() {
            let from = match (*cursor, stream.from) {
                (Some((previous, position)), _) if previous == stream => position,
                (_, Some(from)) if !self.skips_replays => {
                    assert!(from >= self.oldest, "the slot cannot rewind");
                    from.0 as usize
                }
                _ => self.log.len(),
            };
            let mut changes = Changes { is_settled: true, reached: Some(present.position), ..Changes::default() };
            for entry in &self.log[from..] {
                match entry {
                    Entry::Update(row) => changes.keys.push(Key { rule: 0, name: key(*row).into_bytes() }),
                    Entry::Truncate => changes.purges.extend([(0, Cause::Truncate)]),
                }
            }
            *cursor = Some((stream, self.log.len()));
            engine.handle_changes(now, stream, changes);
        }
        if now.0 >= *tick_at_us {
            *tick_at_us = now.0 + TICK_US;
            engine.handle_tick(now);
        }
        while let Some(action) = engine.poll_action() {
            match action {
                Action::Connect { link, address, .. } => {
                    match self.world.find(&address.host).and_then(|node| self.world.connect(node)) {
                        Some(connection) => connections.extend([(link, connection)]),
                        None => engine.handle_link_failure(now, link, "refused"),
                    }
                }
                Action::Send { link, bytes } => self.world.send(connections[&link], &bytes),
                Action::Close { link } => {
                    if let Some(connection) = connections.remove(&link) {
                        self.world.leave(connection);
                    }
                }
                Action::Inspect { .. } => engine.handle_inspection(now, Inspection::Finished { refused: Vec::new() }),
                Action::Notice(text) | Action::Warning(text) => println!("{} ms: {text}", now.0 / 1000),
            }
        }
    }

    /// The running master that claims the slot with the highest epoch.
    fn owner_of(&self, slot: Slot) -> Option<usize> {
        let claims =
            (0..self.world.nodes()).filter_map(|node| Some((self.world.cluster(node)?.nodes().myself(), node)));
        let owners = claims.filter(|(myself, _)| myself.is_master() && myself.slots.has(slot));
        owners.max_by_key(|(myself, _)| myself.config_epoch).map(|(_, node)| node)
    }

    fn slots_of(&self, node: usize) -> SlotSet {
        let myself = self.world.cluster(node).map(|cluster| cluster.nodes().myself());
        myself.filter(|myself| myself.is_master()).map(|myself| SlotSet::clone(&myself.slots)).unwrap_or_default()
    }

    fn value(&mut self, node: usize, key: &str) -> Option<Vec<u8>> {
        let entry = self.world.node(node)?.server.keyspace.inspect(DbIndex(0), key.as_bytes())?;
        Some(string::bytes(entry).into_owned())
    }

    /// None unless each slot has exactly one master, whose checkpoint is valid.
    fn lowest_checkpoint(&mut self) -> Option<u64> {
        let mut shards = Vec::new();
        let mut checkpoints = Vec::new();
        for node in 0..self.world.nodes() {
            let slots = self.slots_of(node);
            let Some(key) = checkpoint::key("russet", &slots) else { continue };
            checkpoints.push(Checkpoint::parse(&self.value(node, &key)?));
            shards.push((self.world.cluster(node)?.nodes().myself().shard_id.to_string(), slots));
        }
        if shards.iter().map(|(_, slots)| slots.len()).sum::<usize>() != SLOTS {
            return None;
        }
        let layout = checkpoint::layout(shards.iter().map(|(id, slots)| (id.as_str(), slots)));
        let rules = Settings::parse(FILE).expect("valid settings").rules;
        Some(Basis::new(&self.session(), layout, &rules).coverage(&checkpoints).ok()?.lowest.position.0)
    }

    fn verify(&mut self) {
        if self.world.rng.below(10) != 0 {
            return;
        }
        let Some(position) = self.lowest_checkpoint() else { return };
        for row in 0..ROWS {
            let owner = self.owner_of(Slot::of_key(key(row).as_bytes())).expect("an owner");
            let Some(value) = self.value(owner, &key(row)) else { continue };
            let cached: u64 = String::from_utf8_lossy(&value).parse().expect("a version");
            self.verified_hits += 1;
            self.stale_hits +=
                u64::from(self.versions[row].iter().any(|version| (cached + 1..=position).contains(version)));
        }
    }

    fn ask(&mut self, node: usize, line: &str) -> String {
        ask(&mut self.world, node, &line.split(' ').collect::<Vec<_>>()).expect("a reply")
    }

    /// A master and its replica.
    fn any_shard(&mut self) -> (usize, usize) {
        let masters: Vec<usize> = (0..self.world.nodes()).filter(|node| !self.slots_of(*node).is_empty()).collect();
        let master = masters[self.world.rng.below(masters.len() as u64) as usize];
        (master, (master + 3) % 6)
    }

    fn fail_over_to_lagging_replica(&mut self) {
        let (master, replica) = self.any_shard();
        self.world.cut(master, replica);
        self.run(1500);
        self.world.crash(master);
        self.wait("a failover", |scene| !scene.slots_of(replica).is_empty());
        self.world.heal();
        self.run(2500);
        self.world.start(master);
    }

    /// The old master keeps the invalidator's connection, and acknowledges deletions that its successor never sees.
    fn isolate_master(&mut self) {
        let (master, replica) = self.any_shard();
        for other in (0..6).filter(|other| *other != master) {
            self.world.cut(master, other);
            self.world.cut(other, master);
        }
        self.wait("a failover", |scene| !scene.slots_of(replica).is_empty());
        self.run(1000);
    }

    fn fail_over_gracefully(&mut self) {
        let (_, replica) = self.any_shard();
        self.ask(replica, "CLUSTER FAILOVER");
        self.run(1000);
    }

    fn restart_from_old_file(&mut self) {
        let (master, replica) = self.any_shard();
        assert_eq!(self.ask(master, "SAVE"), "+OK");
        self.run(2000);
        self.world.kill(replica);
        self.world.kill(master);
        self.run(200);
        self.world.start(master);
        self.run(4000);
        self.world.start(replica);
    }

    /// Moves a master's lowest slots, and with them its checkpoint.
    fn migrate_atomically(&mut self) {
        let (source, _) = self.any_shard();
        let (target, _) = std::iter::repeat_with(|| self.any_shard()).find(|(other, _)| *other != source).unwrap();
        let range = self.slots_of(source).ranges().swap_remove(0);
        let last = (range.start() + 800).min(*range.end());
        let target_id = self.ask(target, "CLUSTER MYID");
        let command = format!("CLUSTER MIGRATESLOTS SLOTSRANGE {} {last} NODE {target_id}", range.start());
        assert_eq!(self.ask(source, &command), "+OK");
        self.wait("the migration ends", |scene| scene.owner_of(Slot::of_bits(last as u64)) == Some(target));
    }

    /// Moves a row's slot key by key. The row changes meanwhile.
    fn migrate_by_keys(&mut self) {
        let row = self.world.rng.below(ROWS as u64) as usize;
        let slot = Slot::of_key(key(row).as_bytes());
        let source = self.owner_of(slot).expect("an owner");
        let (target, _) = std::iter::repeat_with(|| self.any_shard()).find(|(other, _)| *other != source).unwrap();
        let [source_id, target_id] = [source, target].map(|node| self.ask(node, "CLUSTER MYID"));
        assert_eq!(self.ask(target, &format!("CLUSTER SETSLOT {slot} IMPORTING {source_id}")), "+OK");
        assert_eq!(self.ask(source, &format!("CLUSTER SETSLOT {slot} MIGRATING {target_id}")), "+OK");
        self.run(300);
        let keys = self.ask(source, &format!("CLUSTER GETKEYSINSLOT {slot} 100"));
        if let Some((_, keys)) = keys.split_once('\n') {
            let address = self.world.address(target);
            self.ask(source, &format!("MIGRATE {address} {PORT}  0 5000 KEYS {}", keys.replace('\n', " ")));
        }
        self.log.push(Entry::Update(row));
        self.versions[row].push(self.log.len() as u64);
        self.run(500);
        for node in [target, source] {
            assert_eq!(self.ask(node, &format!("CLUSTER SETSLOT {slot} NODE {target_id}")), "+OK");
        }
    }

    fn crash_invalidator(&mut self) {
        self.stop_invalidator();
        self.run(1000);
        self.restart_invalidator();
    }

    fn truncate(&mut self) {
        self.log.push(Entry::Truncate);
        for versions in &mut self.versions {
            versions.push(self.log.len() as u64);
        }
    }

    fn delete_checkpoint(&mut self) {
        let (master, _) = self.any_shard();
        let key = checkpoint::key("russet", &self.slots_of(master)).expect("a key");
        self.ask(master, &format!("DEL {key}"));
    }

    fn assert_no_stale_hit(&mut self) {
        self.catch_up();
        self.run(500);
        assert_eq!(self.stale_hits, 0);
        assert!(self.verified_hits > 1000, "{}", self.verified_hits);
    }
}

/// The faults from which the checkpoints recover without a purge.
const REPLAYED_FAULTS: [fn(&mut Scene); 7] = [
    Scene::fail_over_to_lagging_replica,
    Scene::isolate_master,
    Scene::fail_over_gracefully,
    Scene::restart_from_old_file,
    Scene::migrate_atomically,
    Scene::migrate_by_keys,
    Scene::crash_invalidator,
];

#[test]
fn single_faults_need_no_purge() {
    each_of_seeds(3, |seed| {
        let mut scene = Scene::new(seed);
        for (index, fault) in REPLAYED_FAULTS.iter().enumerate() {
            println!("fault {index}");
            fault(&mut scene);
            scene.assert_no_stale_hit();
            assert_eq!(scene.purges(), 1, "fault {index}");
            // A master that has returned may get its role back.
            scene.run(3000);
            scene.catch_up();
        }
    });
}

#[test]
fn no_hit_is_stale_after_faults_that_the_invalidator_has_not_seen() {
    each_of_seeds(6, |seed| {
        let mut scene = Scene::new(seed);
        let faults = [&REPLAYED_FAULTS[..6], &[Scene::truncate, Scene::delete_checkpoint]].concat();
        for _ in 0..3 {
            // A frozen invalidator keeps its connections and its beliefs.
            let frozen = if scene.world.rng.below(2) == 0 { scene.invalidator.take() } else { None };
            scene.stop_invalidator();
            for _ in 0..2 {
                faults[scene.world.rng.below(faults.len() as u64) as usize](&mut scene);
                scene.world.heal();
                scene.run(3000);
                scene.wait("the cluster is whole", |scene| is_whole(&mut scene.world));
            }
            match frozen {
                Some(invalidator) => scene.invalidator = Some(invalidator),
                None => scene.restart_invalidator(),
            }
            scene.assert_no_stale_hit();
        }
    });
}

#[test]
fn without_the_replay_a_lagging_replica_serves_old_values() {
    let mut scene = Scene::new(1);
    scene.skips_replays = true;
    scene.fail_over_to_lagging_replica();
    assert!(scene.stale_hits > 0);
}

#[test]
fn old_values_that_have_moved_to_another_shard_are_purged() {
    let mut scene = Scene::new(2);
    assert_eq!(scene.ask(0, "SAVE"), "+OK");
    scene.run(5000);
    scene.stop_invalidator();
    scene.is_writing = false;
    scene.world.kill(3);
    scene.world.kill(0);
    scene.world.start(0);
    scene.run(5000);
    scene.world.start(3);
    scene.wait("the cluster is whole", |scene| is_whole(&mut scene.world));
    let target_id = scene.ask(1, "CLUSTER MYID");
    let source = scene.owner_of(Slot::of_bits(0)).expect("an owner");
    assert_eq!(scene.ask(source, &format!("CLUSTER MIGRATESLOTS SLOTSRANGE 0 5460 NODE {target_id}")), "+OK");
    scene.wait("the migration ends", |scene| scene.owner_of(Slot::of_bits(0)) == Some(1));
    scene.restart_invalidator();
    scene.wait("a purge", |scene| scene.purges() == 2 && scene.lowest_checkpoint().is_some());
    scene.run(1000);
    assert_eq!(scene.stale_hits, 0);
}

#[test]
fn removing_a_shard_and_adding_one_needs_no_purge() {
    let mut scene = Scene::new(3);
    for (source, target) in [(0, 1), (1, 0)] {
        let target_id = scene.ask(target, "CLUSTER MYID");
        assert_eq!(scene.ask(source, &format!("CLUSTER MIGRATESLOTS SLOTSRANGE 0 5460 NODE {target_id}")), "+OK");
        scene.wait("the migration ends", |scene| scene.owner_of(Slot::of_bits(0)) == Some(target));
        let goal = Some(scene.log.len() as u64 + 20);
        scene.wait("the checkpoints catch up", |scene| scene.lowest_checkpoint() >= goal);
        if source == 0 {
            assert_eq!(scene.ask(0, "FLUSHALL").chars().next(), Some('-'), "the emptied master is a replica");
            assert_eq!(scene.ask(0, "CLUSTER RESET"), "+OK");
            scene.run(1000);
            scene.ask(0, &format!("CLUSTER MEET {} {PORT}", scene.world.address(1)));
            scene.run(3000);
        }
    }
    assert_eq!((scene.stale_hits, scene.purges()), (0, 1));
}

#[test]
fn a_node_that_has_left_the_cluster_does_not_replace_the_topology() {
    let mut scene = Scene::new(5);
    // The others remember the replica as a master without slots, which knows only itself.
    assert_eq!(scene.ask(3, "CLUSTER RESET SOFT"), "+OK");
    scene.run(5000);
    let goal = Some(scene.log.len() as u64);
    scene.wait("the checkpoints advance", |scene| scene.lowest_checkpoint() >= goal);
    assert_eq!((scene.stale_hits, scene.purges()), (0, 1));
}

#[test]
fn a_dead_shard_holds_the_checkpoints_and_the_log() {
    let mut scene = Scene::new(4);
    assert_eq!(scene.ask(0, "SAVE"), "+OK");
    scene.world.kill(3);
    scene.world.kill(0);
    scene.run(70_000);
    scene.world.start(0);
    scene.run(3000);
    scene.world.start(3);
    scene.assert_no_stale_hit();
    assert_eq!((scene.purges(), scene.oldest > Position(0)), (1, true));
}
