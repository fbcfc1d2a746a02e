//! Mixed clusters of Redis, Valkey and Russet, under writes. Environment variables name the reference servers; a test
//! whose server is missing is reported as skipped.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use super::moves::{SLOTS, TAGS, Writer, start_writer};
use crate::environment;
use crate::six::{RUSSET, Six};

/// Runs `act` while clients write, and checks that each write was applied once. The keys end up at `at(six)`.
fn under_writes(six: &mut Six, act: impl FnOnce(&mut Six) -> usize) {
    let (stop, all) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
    let ports = six.ports();
    let writers: Vec<_> = TAGS.iter().map(|tag| start_writer(&ports, tag, &stop, &all)).collect();
    six.until("clients write", |_| all.load(Ordering::Relaxed) > 1000);
    let owner = act(six);
    let reached = all.load(Ordering::Relaxed);
    six.until("clients go on", |_| all.load(Ordering::Relaxed) > reached + 100);
    stop.store(true, Ordering::Relaxed);
    let writers: Vec<Writer> = writers.into_iter().map(|writer| writer.join().expect("no check failed")).collect();
    for writer in &writers {
        assert_eq!(six.get(owner, &writer.key), writer.count.to_string(), "{}", writer.key);
    }
    println!("{} writes", all.load(Ordering::Relaxed));
}

#[test]
fn slots_migrate_atomically_to_redis_8_and_back() {
    let Some(redis) = environment::reference_server("RUSSET_TEST_REDIS_8_10") else { return };
    let mut six = Six::start_of([&redis, RUSSET, RUSSET, RUSSET, &redis, RUSSET], &[]);
    // This value exceeds the buffer in which the target receives the snapshot.
    six.ask::<()>(0, "CONFIG SET rdbcompression no");
    six.ask::<()>(2, "SETRANGE {6ZJ}large 6000000 x");
    under_writes(&mut six, |six| {
        for _ in 0..3 {
            for (from, to) in [(2, 0), (0, 1), (1, 2)] {
                six.import_slots(SLOTS, "{6ZJ}", from, to);
            }
        }
        2
    });
    for (master, replica) in [(0, 3), (1, 4), (2, 5)] {
        six.until("master and replica have equal data", |six| six.digest(master) == six.digest(replica));
    }
}

/// Three reference masters get three Russet replicas, fail over to them one by one, and leave. Then three reference
/// nodes return in the same way.
fn exchange_all(other: &str) {
    let mut six = Six::start_of([other, other, other, RUSSET, RUSSET, RUSSET], &[]);
    let back: Vec<usize> = (0..3).map(|_| six.add(other)).collect();
    under_writes(&mut six, |six| {
        (0..3).for_each(|master| six.take_over(master + 3, master));
        for old in 0..3 {
            let others: Vec<usize> = (old + 1..6).collect();
            six.let_go(old, &others);
        }
        six.until_members(&[3, 4, 5]);
        six.introduce(&back, 3);
        six.until_members(&[3, 4, 5, 6, 7, 8]);
        (3..6).for_each(|master| six.replicate(master + 3, master));
        (3..6).for_each(|master| six.take_over(master + 3, master));
        for old in 3..6 {
            let others: Vec<usize> = (old + 1..9).collect();
            six.let_go(old, &others);
        }
        six.until_members(&[6, 7, 8]);
        8
    });
}

#[test]
fn a_cluster_of_redis_becomes_one_of_russet_and_back() {
    for variable in ["RUSSET_TEST_REDIS_7", "RUSSET_TEST_REDIS_8_10"] {
        if let Some(redis) = environment::reference_server(variable) {
            exchange_all(&redis);
        }
    }
}

#[test]
fn a_cluster_of_valkey_becomes_one_of_russet_and_back() {
    if let Some(valkey) = environment::reference_server("RUSSET_TEST_VALKEY") {
        exchange_all(&valkey);
    }
}
