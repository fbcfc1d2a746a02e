//! The proxy port, the bus, failovers and slot migrations of a 3+3 cluster.

use std::ops::Range;
use std::sync::LazyLock;

use super::connections::open_connections;
use super::{Plan, STEADY, THREAD_NOISE_BYTES, configured_port, connect, execute, execute_steps};
use crate::load::allowed;
use crate::six::Six;

/// The slot of the hash tag `{b}`, which node 0 owns at first.
const SLOT: u16 = 3300;
const NOISE_BYTES: u64 = 24 << 10;

static OPTIONS: LazyLock<Vec<&str>> = LazyLock::new(|| {
    let own = ["--proxy-port", "{free_port}", "--appendonly", "no", "--cluster-slot-migration-log-max-len", "2"];
    [STEADY, &own].concat()
});

cases! {
    proxy_clients: start(), Plan::repeat(100).burst(allowed(600)).noise(NOISE_BYTES), visit_proxy;
    bus_messages: start(), Plan::repeat(100).burst(5000).noise(NOISE_BYTES), publish;
    failovers: start(), Plan::repeat(1).noise(THREAD_NOISE_BYTES), fail_over_and_back;
    atomic_slot_migrations: start(), Plan::repeat(4).noise(THREAD_NOISE_BYTES), migrate_atomically;
    key_by_key_slot_migrations: start(), Plan::repeat(4).noise(THREAD_NOISE_BYTES), migrate_by_key;
}

/// A cluster can be healthy before all of its bus links are open. A late link would look like a leaked descriptor.
fn start() -> Six {
    let mut six = Six::start_with(&OPTIONS);
    six.until("each node has a link to and from each other node", |six| {
        (0..6).all(|index| six.ask::<Vec<redis::Value>>(index, "CLUSTER LINKS").len() == 2 * 5)
    });
    six
}

/// Each subscriber to a shard channel has a link of its own.
fn visit_proxy(six: &mut Six, numbers: Range<usize>) {
    let port = configured_port(&mut connect(six.ports()[0]), "proxy-port");
    drop(open_connections(port, "MSET a# v b# v c# v; DEL a# b# c#; SSUBSCRIBE s#", numbers));
}

/// A transaction queues all its messages for the bus in one turn.
fn publish(six: &mut Six, numbers: Range<usize>) {
    let mut conn = connect(six.ports()[0]);
    assert_eq!(conn.ask_inline("MULTI"), "+OK");
    execute_steps(&mut conn, "PUBLISH c# message", numbers);
    execute(&mut conn, ["EXEC".to_owned()]);
}

fn fail_over_and_back(six: &mut Six, _: Range<usize>) {
    six.take_over(3, 0);
    six.take_over(0, 3);
}

fn migrate_atomically(six: &mut Six, numbers: Range<usize>) {
    migrate_and_return(six, numbers, |six, from, to| six.move_slots((SLOT, SLOT), from, to));
}

fn migrate_by_key(six: &mut Six, numbers: Range<usize>) {
    migrate_and_return(six, numbers, |six, from, to| six.move_slot(SLOT, from, to));
}

fn migrate_and_return(six: &mut Six, numbers: Range<usize>, migrate: fn(&mut Six, usize, usize)) {
    let mut conn = connect(six.ports()[0]);
    let keys = numbers.start * 20..numbers.end * 20;
    execute_steps(&mut conn, "SET {b}# v", keys.clone());
    for (from, to) in [(0, 1), (1, 0)] {
        migrate(six, from, to);
        six.until("the target serves the slot", |six| six.try_ask::<u64>(to, "EXISTS {b}").is_ok());
    }
    execute_steps(&mut conn, "DEL {b}#", keys);
}
