//! Every command that blocks on a key, against every way in which its key can leave the node.

use russet_core::base::Slot;
use russet_core::spec::Flags;

use crate::proxy::{call, cluster_of_seed, read, send};
use crate::world::{PORT, PROXY_PORT, World};
use crate::{ask, describe};

/// The slot of the hash tag `{b}`, which master 0 owns at first.
const SLOT: u64 = 3300;
const SOURCE: usize = 0;
const TARGET: usize = 1;
const SOURCE_REPLICA: usize = 3;

/// A way to block on a key. `K` stands for the key.
struct Wait {
    setup: &'static str,
    request: &'static str,
    /// The write that serves the client.
    write: &'static str,
    /// A part of the reply that serves the client.
    reply: &'static str,
}

const fn on_list(request: &'static str) -> Wait {
    Wait { setup: "PING", request, write: "RPUSH K element", reply: "element" }
}

const fn on_sorted_set(request: &'static str) -> Wait {
    Wait { setup: "PING", request, write: "ZADD K 1 member", reply: "member" }
}

const fn on_stream(request: &'static str) -> Wait {
    Wait { setup: "XGROUP CREATE K group $ MKSTREAM", request, write: "XADD K * field value", reply: "value" }
}

const WAITS: [Wait; 15] = [
    on_list("BLPOP K 0"),
    on_list("BRPOP K 0"),
    on_list("BLMPOP 0 1 K LEFT"),
    on_list("BLMOVE K K LEFT RIGHT 0"),
    on_list("BLMOVEM K K LEFT RIGHT 0"),
    on_list("BRPOPLPUSH K K 0"),
    on_sorted_set("BZPOPMIN K 0"),
    on_sorted_set("BZPOPMAX K 0"),
    on_sorted_set("BZMPOP 0 1 K MIN"),
    on_sorted_set("BZMOVE K K:to MIN 0"),
    on_stream("XREAD BLOCK 0 STREAMS K $"),
    on_stream("XREADGROUP GROUP group consumer BLOCK 0 STREAMS K >"),
    on_stream("XREADGROUP GROUP group consumer BLOCK 0 CLAIM 60000 STREAMS K >"),
    Wait { setup: "TS.CREATE K", request: "TS.READ K - BLOCK 0 1", write: "TS.ADD K 4711 1", reply: "4711" },
    // A lease stays on its node, so the waiter gets a miss and a new lease at the key's next owner.
    Wait { setup: "CACHE.GET K LEASE 60000", request: "CACHE.GET K WAIT 60000", write: "PING", reply: "miss" },
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Departure {
    KeyByKey,
    Atomic,
    /// The source exports all its slots, and becomes a replica.
    AtomicOfAllSlots,
    /// An operator assigns the slot to the target without its keys.
    Reassignment,
    GracefulFailover,
    Takeover,
    /// The clients wait on the target of a key-by-key migration, which is then reversed.
    ReversedImport,
}

const DEPARTURES: [Departure; 7] = [
    Departure::KeyByKey,
    Departure::Atomic,
    Departure::AtomicOfAllSlots,
    Departure::Reassignment,
    Departure::GracefulFailover,
    Departure::Takeover,
    Departure::ReversedImport,
];

/// A client that is blocked.
struct Waiter {
    wait: &'static Wait,
    key: String,
    connection: u64,
}

#[test]
fn every_command_that_blocks_on_a_key_is_tested() {
    let mut world = World::new(1, 1, &[]);
    let commands = &world.node(0).expect("the node runs").server.commands;
    for (_, entry) in commands.iter() {
        let info = entry.info();
        if info.flags.has(Flags::BLOCKING) && !info.keys.is_empty() {
            let prefix = format!("{} ", info.name.to_uppercase());
            assert!(WAITS.iter().any(|wait| wait.request.starts_with(&prefix)), "{} is missing", info.name);
        }
    }
}

#[test]
fn a_blocked_client_is_redirected_when_its_key_leaves() {
    let mut failures = Vec::new();
    for (departure, sync_replication) in cases() {
        let world = &mut start(sync_replication);
        let node = departure.prepare(world);
        let waiters = block_all(world, |world| world.connect(node), "ASKING; ", departure);
        let owner = departure.run(world);
        let redirection = format!(" {SLOT} {}:{PORT}", world.address(owner));
        for waiter in waiters {
            let reply = read(world, waiter.connection, 0);
            if reply != format!("-MOVED{redirection}") && reply != format!("-ASK{redirection}") {
                failures.push(format!("{departure:?}, {sync_replication}, {}: {reply}", waiter.wait.request));
            }
        }
    }
    assert!(failures.is_empty(), "{failures:#?}");
}

#[test]
fn a_blocked_client_of_the_proxy_port_follows_its_key() {
    let mut failures = Vec::new();
    for (departure, sync_replication) in cases() {
        // A reassignment discards the consumer groups.
        if departure == Departure::Reassignment {
            continue;
        }
        let world = &mut start(sync_replication);
        departure.prepare(world);
        let waiters = block_all(world, |world| world.connect_to(5, PROXY_PORT), "", departure);
        departure.run(world);
        let writer = world.connect_to(5, PROXY_PORT).expect("the proxy runs");
        for waiter in &waiters {
            send(world, writer, &waiter.wait.write.replace(" K", &format!(" {}", waiter.key)));
        }
        world.run_for(2000);
        for waiter in waiters {
            let reply = read(world, waiter.connection, 0);
            if reply.starts_with('-') || !reply.contains(waiter.wait.reply) {
                failures.push(format!("{departure:?}, {sync_replication}, {}: {reply}", waiter.wait.request));
            }
        }
    }
    assert!(failures.is_empty(), "{failures:#?}");
}

#[test]
fn a_consumer_is_not_redirected_while_its_stream_stays() {
    let world = &mut start("no");
    let [operator, served, orphaned] = [(); 3].map(|()| world.connect(SOURCE).expect("the master runs"));
    let consume = |world: &mut World, client, key: &str| {
        assert_eq!(call(world, operator, &format!("XGROUP CREATE {key} group $ MKSTREAM")), "+OK");
        assert_eq!(call(world, client, &format!("XREADGROUP GROUP group consumer BLOCK 0 STREAMS {key} >")), "");
    };
    consume(world, orphaned, "{b}deleted");
    call(world, operator, "DEL {b}deleted");
    assert!(read(world, orphaned, 0).starts_with("-NOGROUP"));

    consume(world, served, "{b}kept");
    open_slot(world);
    call(world, operator, "XADD {b}kept * field value");
    assert!(read(world, served, 0).ends_with("value"));
}

#[test]
fn a_consumer_on_the_target_of_a_migration_is_served() {
    let world = &mut start("no");
    open_slot(world);
    let [producer, consumer] = [(); 2].map(|()| world.connect(TARGET).expect("the master runs"));
    assert_eq!(call(world, producer, "ASKING; XGROUP CREATE b group $ MKSTREAM"), "+OK +OK");
    assert_eq!(call(world, consumer, "ASKING; XREADGROUP GROUP group consumer BLOCK 0 STREAMS b >"), "+OK");
    call(world, producer, "ASKING; XADD b * field value");
    assert!(read(world, consumer, 0).ends_with("value"));
}

/// Each departure with the values of `sync-replication` that allow it.
fn cases() -> Vec<(Departure, &'static str)> {
    let mut cases = Vec::new();
    for departure in DEPARTURES {
        cases.push((departure, "no"));
        if !matches!(departure, Departure::Reassignment | Departure::ReversedImport) {
            cases.push((departure, "yes"));
        }
    }
    cases
}

fn start(sync_replication: &str) -> World {
    let mut world = cluster_of_seed(1, &[("sync-replication", sync_replication)]);
    // The in-sync sets form within a few seconds.
    world.run_for(2000);
    world
}

/// Blocks one client in each of the `WAITS`. `prefix` precedes each request.
fn block_all(
    world: &mut World,
    connect: impl Fn(&mut World) -> Option<u64>,
    prefix: &str,
    departure: Departure,
) -> Vec<Waiter> {
    let creator = connect(world).expect("the node runs");
    let mut waiters = Vec::new();
    for (index, wait) in WAITS.iter().enumerate() {
        // The target of a migration refuses a request for two missing keys.
        if departure == Departure::ReversedImport && wait.request.contains("K:to") {
            continue;
        }
        let key = format!("{{b}}{index}");
        let with_key = |request: &str| format!("{prefix}{}", request.replace(" K", &format!(" {key}")));
        let reply = call(world, creator, &with_key(wait.setup));
        assert!(!reply.is_empty() && !reply.contains("-ERR"), "{}: {reply}", wait.setup);
        let connection = connect(world).expect("the node runs");
        let reply = call(world, connection, &with_key(wait.request));
        assert_eq!(reply, if prefix.is_empty() { "" } else { "+OK" }, "{departure:?}: {} blocks", wait.request);
        waiters.push(Waiter { wait, key, connection });
    }
    waiters
}

impl Departure {
    /// Returns the node on which the clients block.
    fn prepare(self, world: &mut World) -> usize {
        if self == Departure::ReversedImport {
            open_slot(world);
            TARGET
        } else {
            SOURCE
        }
    }

    /// Returns the node that has the keys afterwards.
    fn run(self, world: &mut World) -> usize {
        let target_id = id(world, TARGET);
        let owner = match self {
            Departure::KeyByKey => {
                open_slot(world);
                move_keys(world, SOURCE, TARGET);
                for node in [TARGET, SOURCE] {
                    expect_ok(world, node, &format!("CLUSTER SETSLOT {SLOT} NODE {target_id}"));
                }
                TARGET
            }
            Departure::Atomic => {
                expect_ok(world, SOURCE, &format!("CLUSTER MIGRATESLOTS SLOTSRANGE {SLOT} {SLOT} NODE {target_id}"));
                TARGET
            }
            Departure::AtomicOfAllSlots => {
                expect_ok(world, SOURCE, &format!("CLUSTER MIGRATESLOTS SLOTSRANGE 0 5460 NODE {target_id}"));
                TARGET
            }
            Departure::Reassignment => {
                expect_ok(world, TARGET, &format!("CLUSTER SETSLOT {SLOT} NODE {target_id}"));
                ask(world, TARGET, &["CLUSTER", "BUMPEPOCH"]);
                TARGET
            }
            Departure::GracefulFailover => {
                expect_ok(world, SOURCE_REPLICA, "CLUSTER FAILOVER");
                SOURCE_REPLICA
            }
            Departure::Takeover => {
                expect_ok(world, SOURCE_REPLICA, "CLUSTER FAILOVER TAKEOVER");
                SOURCE_REPLICA
            }
            Departure::ReversedImport => {
                expect_ok(world, SOURCE, &format!("CLUSTER SETSLOT {SLOT} STABLE"));
                move_keys(world, TARGET, SOURCE);
                expect_ok(world, TARGET, &format!("CLUSTER SETSLOT {SLOT} STABLE"));
                SOURCE
            }
        };
        let slot = Slot::new(SLOT).expect("a slot");
        let has_arrived = world.run_until(10_000, |world| world.cluster(owner).is_some_and(|it| it.serves(slot)));
        assert!(has_arrived, "{self:?}\n{}", describe(world));
        // Only the regular heartbeats carry the epoch of a reassignment.
        world.run_for(2000);
        owner
    }
}

fn open_slot(world: &mut World) {
    expect_ok(world, TARGET, &format!("CLUSTER SETSLOT {SLOT} IMPORTING {}", id(world, SOURCE)));
    expect_ok(world, SOURCE, &format!("CLUSTER SETSLOT {SLOT} MIGRATING {}", id(world, TARGET)));
}

fn move_keys(world: &mut World, from: usize, to: usize) {
    let keys = ask(world, from, &["CLUSTER", "GETKEYSINSLOT", &SLOT.to_string(), "100"]).expect("a reply");
    for key in keys.lines().skip(1) {
        expect_ok(world, from, &format!("MIGRATE {} {PORT} {key} 0 1000", world.address(to)));
    }
}

fn id(world: &World, node: usize) -> String {
    world.cluster(node).expect("the node runs").nodes().myself().id.to_string()
}

#[track_caller]
fn expect_ok(world: &mut World, node: usize, line: &str) {
    let words: Vec<&str> = line.split(' ').collect();
    assert_eq!(ask(world, node, &words).as_deref(), Some("+OK"), "{line}");
}
