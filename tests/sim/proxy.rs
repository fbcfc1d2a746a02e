//! The proxy port through failovers and migrations. `sync::episodes` checks it under random faults.

use russet::base::account::Account;
use russet::base::slot::Slot;

use crate::world::{PROXY_PORT, World};
use crate::{CONFIG, ask, is_whole, make_cluster, request};

/// The keys `b`, `c` and `d` belong to the masters 0, 1 and 2.
fn cluster(config: &[(&str, &str)]) -> World {
    cluster_of_seed(1, config)
}

pub fn cluster_of_seed(seed: u64, config: &[(&str, &str)]) -> World {
    let mut world = World::new(seed, 6, &[CONFIG, &[("proxy-port", &PROXY_PORT.to_string())], config].concat());
    make_cluster(&mut world);
    world.run_for(3000);
    world
}

/// Connects to the proxy port of a replica of master 2.
fn connect(world: &mut World) -> u64 {
    world.connect_to(5, PROXY_PORT).unwrap()
}

/// Sends a pipeline, and returns the lines that arrive within 100 ms.
pub fn call(world: &mut World, client: u64, requests: &str) -> String {
    send(world, client, requests);
    read(world, client, 100)
}

pub fn send(world: &mut World, client: u64, requests: &str) {
    let bytes = requests.split("; ").flat_map(|words| request(&words.split(' ').collect::<Vec<_>>()));
    world.send(client, &bytes.collect::<Vec<_>>());
}

pub fn read(world: &mut World, client: u64, ms: u64) -> String {
    world.run_for(ms);
    let text = String::from_utf8(world.inboxes.remove(&client).unwrap_or_default()).unwrap();
    text.lines().filter(|line| !line.starts_with('$')).collect::<Vec<_>>().join(" ")
}

fn id(world: &World, node: usize) -> String {
    world.cluster(node).unwrap().nodes().myself().id.to_string()
}

fn migrate_b(world: &mut World, from: usize, to: usize) {
    let (slot, target) = (Slot::of_key(b"b").to_string(), id(world, to));
    let reply = ask(world, from, &["CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", &slot, &slot, "NODE", &target]);
    assert_eq!(reply.as_deref(), Some("+OK"));
    assert!(world.run_until(5000, |world| world.cluster(to).unwrap().serves(Slot::of_key(b"b"))));
    world.run_for(500);
}

#[test]
fn only_a_write_in_flight_fails_with_its_master() {
    let world = &mut cluster(&[]);
    let [reader, writer, late, counter, other] = [(); 5].map(|()| connect(world));
    assert_eq!(call(world, reader, "SET b 1; WAIT 1 0"), "+OK :1");
    world.pause(0, 1000);
    assert_eq!(call(world, reader, "GET b") + &call(world, writer, "INCR b") + &call(world, counter, "KEYS b"), "");
    assert_eq!(call(world, other, "INCR c"), ":1", "a slow shard delays no other");
    world.kill(0);
    world.run_for(5);
    let early = call(world, late, "INCR {b}n; INCR {b}n");
    assert_eq!(early + &read(world, late, 6000), ":1 :2");
    assert_eq!([reader, counter].map(|client| read(world, client, 0)), ["1", "*1 b"]);
    assert_eq!(world.hung_up.iter().filter(|&&client| client >= reader).collect::<Vec<_>>(), [&writer]);
    assert!(call(world, reader, "WAIT 0 0").contains("cannot be confirmed"));
    assert_eq!(call(world, reader, "INCR b; WAIT 0 0"), ":2 :0");
}

#[test]
fn a_request_fails_after_proxy_timeout_and_is_never_executed() {
    let world = &mut cluster(&[("proxy-timeout", "500")]);
    let client = connect(world);
    [0, 3].into_iter().for_each(|node| world.kill(node));
    assert_eq!(call(world, client, "INCR b; PING"), "");
    assert_eq!(read(world, client, 600), "-CLUSTERDOWN No master served slot 3300 within proxy-timeout +PONG");
    [0, 3].into_iter().for_each(|node| world.start(node));
    assert!(world.run_until(30_000, is_whole));
    assert_eq!(call(world, client, "EXISTS b"), ":0");
}

#[test]
fn waits_and_subscriptions_follow_their_slot_and_a_watch_aborts() {
    let world = &mut cluster(&[("notify-keyspace-events", "K$")]);
    let [waiter, watcher, subscriber, client] = [(); 4].map(|()| connect(world));
    call(world, subscriber, "SSUBSCRIBE b; SUBSCRIBE __keyspace@0__:{b}k");
    let changes: [fn(&mut World); 2] =
        [|world| _ = ask(world, 3, &["CLUSTER", "FAILOVER"]), |world| migrate_b(world, 3, 2)];
    for change in changes {
        assert_eq!(call(world, waiter, "BLPOP b 0") + &call(world, watcher, "WATCH {b}w"), "+OK");
        change(world);
        world.run_for(3000);
        assert_eq!(call(world, watcher, "MULTI; SET {b}w 1; EXEC"), "+OK +QUEUED *-1");
        assert_eq!(call(world, client, "RPUSH b x; SPUBLISH b m; SET {b}k 1"), ":1 :1 +OK");
        assert_eq!(read(world, waiter, 0), "*2 b x");
        assert_eq!(read(world, subscriber, 0), "*3 smessage b m *3 message __keyspace@0__:{b}k set");
    }
}

#[test]
fn a_request_does_not_overtake_one_that_is_redirected() {
    let world = &mut cluster(&[]);
    let client = connect(world);
    assert_eq!(call(world, client, "SET b 1"), "+OK");
    let ids = [0, 1].map(|node| id(world, node));
    ask(world, 1, &["CLUSTER", "SETSLOT", "3300", "IMPORTING", &ids[0]]);
    ask(world, 0, &["CLUSTER", "SETSLOT", "3300", "MIGRATING", &ids[1]]);
    world.pause(1, 500);
    assert_eq!(call(world, client, "SET {b}new 1; INCR b"), "");
    assert_eq!(ask(world, 0, &["GET", "b"]).as_deref(), Some("1"));
    assert_eq!(read(world, client, 600), "+OK :2");
}

#[test]
fn replies_behind_a_slow_shard_are_bounded_working_memory() {
    let world = &mut cluster(&[("maxmemory", "100mb")]);
    let client = connect(world);
    assert_eq!(call(world, client, "SETRANGE c 99999 x; EXISTS b"), ":100000 :0");
    let before = world.memory_usage(5).unwrap();
    world.pause(0, 1000);
    assert_eq!(call(world, client, &format!("GET b{}", "; GET c".repeat(200))), "");
    let during = world.memory_usage(5).unwrap();
    assert!((1 << 20..4 << 20).contains(&during.of(Account::Proxy)), "{during:?}");
    assert!(during.data <= before.data + 16 * 1024, "{before:?} {during:?}");
    assert_eq!(read(world, client, 3000).matches('x').count(), 200);
    world.leave(client);
    world.run_for(61_000);
    assert_eq!(world.memory_usage(5).unwrap().of(Account::Proxy), 0);
}

#[test]
fn clients_that_read_no_large_replies_evict_nothing() {
    let world = &mut cluster(&[("maxmemory", "10mb"), ("maxmemory-policy", "allkeys-lru"), ("working-memory", "8mb")]);
    let client = connect(world);
    assert_eq!(call(world, client, "SETRANGE c 999999 x; SET b 1"), ":1000000 +OK");
    let readers = [(); 24].map(|()| world.connect_to_without_reading(0, PROXY_PORT, &b"GET c\r\n".repeat(50)));
    world.run_for(3000);
    assert_eq!(call(world, client, "GET b; STRLEN c"), "1 :1000000");
    let usage = world.memory_usage(0).unwrap();
    assert!((24_000_000..40_000_000).contains(&usage.working), "{usage:?}");
    assert!(
        readers.iter().all(|&id| world.node(0).unwrap().server.clients.get(id).is_some_and(|client| !client.is_gone()))
    );
}

#[test]
fn no_reply_reveals_a_write_before_it_is_durable() {
    let world = &mut cluster(&[]);
    let requests = ["SET b 1", "GET b", "SCAN 0", "DBSIZE"];
    world.slow_disk(0, 1_000_000);
    let clients = requests.map(|request| {
        let client = connect(world);
        assert_eq!(call(world, client, request), "", "{request}");
        client
    });
    let [set, get, scan, size] = clients.map(|client| read(world, client, 2000));
    assert_eq!([set, get, size], ["+OK", "1", ":1"]);
    assert!(scan.ends_with("*1 b"), "{scan}");
}
