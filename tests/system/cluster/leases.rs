//! Leases in a cluster of six processes: a stampede, slot migrations, failovers and a restart.

use std::collections::BTreeSet;
use std::sync::Barrier;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use redis::{Connection, FromRedisValue};

use super::SECOND_SLOT;
use crate::six::Six;

const CLIENTS: usize = 1000;
const ORIGIN_LATENCY: Duration = Duration::from_millis(100);
/// Keys in `SECOND_SLOT`.
const KEY: &str = "{c}key";
const ABSENT_KEY: &str = "{c}absent";

/// Status, value and token.
type CacheReply = (String, Option<String>, Option<String>);
/// A read through the cache, given the function that queries the origin.
type Read = fn(&mut Connection, &dyn Fn() -> String) -> String;

/// The usual soft limit of 1,024 descriptors is too low for the clients.
fn raise_open_files() {
    let mut limit = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
    // SAFETY: both calls access only `limit`, which outlives them.
    unsafe {
        libc::getrlimit(libc::RLIMIT_NOFILE, &mut limit);
        limit.rlim_cur = limit.rlim_max;
        libc::setrlimit(libc::RLIMIT_NOFILE, &limit);
    }
}

fn connect(port: u16) -> Connection {
    let client = redis::Client::open(("127.0.0.1", port)).expect("an address");
    client.get_connection().expect("a connection")
}

fn call<T: FromRedisValue>(connection: &mut Connection, request: &str) -> T {
    let mut words = request.split(' ');
    let mut command = redis::cmd(words.next().expect("a name"));
    command.arg(words.collect::<Vec<_>>()).query(connection).unwrap_or_else(|error| panic!("{request}: {error}"))
}

fn read_with_lease(connection: &mut Connection, query_origin: &dyn Fn() -> String) -> String {
    let (_, value, token): CacheReply = call(connection, &format!("CACHE.GET {KEY} LEASE 60000 WAIT 60000"));
    value.unwrap_or_else(|| {
        let value = query_origin();
        token.inspect(|token| call(connection, &format!("CACHE.SET {KEY} {value} TOKEN {token}")));
        value
    })
}

fn read_with_get(connection: &mut Connection, query_origin: &dyn Fn() -> String) -> String {
    call::<Option<String>>(connection, &format!("GET {KEY}")).unwrap_or_else(|| {
        let value = query_origin();
        call::<()>(connection, &format!("SET {KEY} {value}"));
        value
    })
}

/// All clients read the key until they see the value that follows its expiry. Returns the number of origin queries.
fn stampede(six: &mut Six, read: Read) -> usize {
    let mut connections: Vec<Connection> = (0..CLIENTS).map(|_| connect(six.ports()[1])).collect();
    let (queries, start) = (AtomicUsize::new(0), Barrier::new(CLIENTS + 1));
    let query_origin = || {
        queries.fetch_add(1, Ordering::Relaxed);
        std::thread::sleep(ORIGIN_LATENCY);
        "new".to_owned()
    };
    std::thread::scope(|scope| {
        for connection in &mut connections {
            scope.spawn(|| {
                start.wait();
                while read(connection, &query_origin) != "new" {}
            });
        }
        six.ask::<()>(1, &format!("SET {KEY} old PX 300"));
        start.wait();
    });
    queries.into_inner()
}

#[test]
fn a_thousand_readers_of_an_expiring_key_cause_one_origin_query() {
    raise_open_files();
    let mut six = Six::start();
    let (with_leases, without) = (stampede(&mut six, read_with_lease), stampede(&mut six, read_with_get));
    println!("origin queries of {CLIENTS} clients: {with_leases} with leases, {without} with GET and SET");
    assert_eq!(with_leases, 1);
    assert!(without > 1);
}

#[test]
fn migrations_failovers_and_restarts_invalidate_tokens_and_markers() {
    type Change = fn(&mut Six);
    let changes: [(&str, Change); 5] = [
        ("an aborted migration", |six| {
            six.open_slot(SECOND_SLOT, 1, 2);
            for node in [1, 2] {
                six.ask::<()>(node, &format!("CLUSTER SETSLOT {SECOND_SLOT} STABLE"));
            }
        }),
        ("an atomic migration and back", |six| {
            six.move_slots((SECOND_SLOT, SECOND_SLOT), 1, 2);
            six.until("the source knows the new owner", |six| six.try_ask::<()>(1, &format!("GET {KEY}")).is_err());
            six.move_slots((SECOND_SLOT, SECOND_SLOT), 2, 1);
        }),
        ("a migration and back", |six| {
            six.move_slot(SECOND_SLOT, 1, 2);
            six.move_slot(SECOND_SLOT, 2, 1);
        }),
        ("a failover and back", |six| {
            six.take_over(4, 1);
            six.take_over(1, 4);
        }),
        ("a restart", |six| {
            six.kill(4);
            six.kill(1);
            six.restart(1);
        }),
    ];
    let mut six = Six::start();
    let mut tokens = BTreeSet::new();
    for (name, change) in changes {
        let (.., token): CacheReply = six.ask(1, &format!("CACHE.GET {KEY} LEASE 60000"));
        let token = token.expect(name);
        assert!(tokens.insert(token.clone()));
        six.ask::<()>(1, &format!("CACHE.ABSENT {ABSENT_KEY} EX 1000"));
        change(&mut six);
        six.until("the node serves the slot", |six| six.try_ask::<()>(1, &format!("GET {KEY}")).is_ok());
        let reply: CacheReply = six.ask(1, &format!("CACHE.GET {ABSENT_KEY} LEASE 0"));
        assert_eq!(reply.0, "miss", "{name}");
        assert_eq!(six.ask::<Option<String>>(1, &format!("CACHE.SET {KEY} old TOKEN {token}")), None, "{name}");
    }
    // Serial numbers start again in a new process.
    let (.., token): CacheReply = six.ask(1, &format!("CACHE.GET {KEY}"));
    assert!(tokens.insert(token.expect("a token")));
}

#[test]
fn waiters_follow_a_migrating_slot_to_the_target_which_grants_the_lease() {
    let mut six = Six::start();
    let ports = six.ports();
    six.ask::<CacheReply>(1, &format!("CACHE.GET {KEY} LEASE 60000"));
    let waiter = std::thread::spawn({
        let mut connection = connect(ports[1]);
        move || redis::cmd("CACHE.GET").arg(KEY).arg("WAIT").arg(60_000).query::<CacheReply>(&mut connection)
    });
    six.until("the client waits", |six| six.ask::<String>(1, "INFO clients").contains("blocked_clients:1\r"));
    six.open_slot(SECOND_SLOT, 1, 2);
    assert_eq!(waiter.join().expect("the waiter").expect_err("a redirection").code(), Some("ASK"));

    let mut target = connect(ports[2]);
    call::<()>(&mut target, "ASKING");
    let (.., token): CacheReply = call(&mut target, &format!("CACHE.GET {KEY}"));
    call::<()>(&mut target, "ASKING");
    let fill = format!("CACHE.SET {KEY} v TOKEN {} STALE 60000", token.expect("a token"));
    assert_eq!(call::<String>(&mut target, &fill), "OK");
}

#[test]
fn a_replica_serves_hits_and_nothing_else() {
    let mut six = Six::start();
    let mut replica = connect(six.ports()[4]);
    call::<()>(&mut replica, "READONLY");
    let mut read = || call::<CacheReply>(&mut replica, &format!("CACHE.GET {KEY}"));
    six.ask::<()>(1, &format!("CACHE.SET {KEY} v STALE 60000"));
    six.until("the replica has the key", |_| read() == ("hit".to_owned(), Some("v".to_owned()), None));
    six.ask::<()>(1, &format!("CACHE.INVALIDATE {KEY}"));
    six.until("the replica has deleted the key", |_| read() == ("miss".to_owned(), None, None));
}
