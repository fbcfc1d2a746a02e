use super::*;
use crate::base::{KeyOrder, Rng};
use crate::config::MaxmemoryPolicy;
use crate::keyspace::KeepTtl;
use crate::keyspace::evict::{EvictionPolicy, VictimOrder};
use crate::storage::{Encoding, NewValue, Type};

const POLICY: EvictionPolicy = EvictionPolicy { order: VictimOrder::Adaptive, volatile_only: false, samples: 5 };
const DB: DbIndex = DbIndex(0);
const KEYS: u64 = 2000;

fn adaptive(order: KeyOrder) -> Keyspace {
    let mut keyspace = Keyspace::new(2, 3, order);
    keyspace.set_maxmemory_policy(MaxmemoryPolicy::AllkeysAdaptive, 1);
    keyspace
}

fn write(keyspace: &mut Keyspace, db: DbIndex, key: u64, bytes: usize) {
    keyspace.db(db).set_value(
        &key.to_le_bytes(),
        Type::String,
        NewValue::Bytes(Encoding::Inline, &vec![b'x'; bytes]),
        KeepTtl::Clear,
    );
    while keyspace.db(DB).len() as u64 > KEYS {
        assert!(keyspace.evict_one(POLICY));
    }
}

/// Reads a key, and inserts it after a miss. Returns whether the read was a hit.
fn read(keyspace: &mut Keyspace, key: u64) -> bool {
    let is_hit = keyspace.db(DB).lookup_read(&key.to_le_bytes()).is_some();
    if !is_hit {
        write(keyspace, DB, key, 10);
    }
    is_hit
}

fn survivors(keyspace: &mut Keyspace, keys: impl Iterator<Item = u64>) -> usize {
    keys.filter(|key| keyspace.db(DB).exists(&key.to_le_bytes())).count()
}

#[test]
fn keys_in_use_and_fresh_keys_outlast_a_scan_and_the_wrap_of_the_clock() {
    for order in [KeyOrder::ByHash, KeyOrder::BySlot] {
        let (keyspace, mut rng) = (&mut adaptive(order), Rng::new(5));
        (0..50_000).for_each(|_| keyspace.adaptive.as_mut().unwrap().model.tick());
        for key in 1000..41_000 {
            write(keyspace, DB, key, if key % 7 == 0 { 1000 } else { 10 });
            assert!(key < 1032 || keyspace.db(DB).exists(&(key - 32).to_le_bytes()), "{key}");
            if key % 4 == 0 {
                read(keyspace, rng.below(1000));
            }
        }
        // For comparison, LRU keeps about 350 of these keys.
        assert!(survivors(keyspace, 0..1000) > 850, "{order:?}");
    }
}

#[test]
fn the_policy_learns_that_keys_are_read_exactly_twice() {
    let keyspace = &mut adaptive(KeyOrder::ByHash);
    let mut hits =
        |keys: std::ops::Range<u64>| keys.filter(|key| read(keyspace, key + 1200) | read(keyspace, *key)).count();
    hits(0..15_000);
    assert!(hits(15_000..20_000) > 4900);
}

#[test]
fn large_keys_are_evicted_before_small_ones_of_the_same_age() {
    let keyspace = &mut adaptive(KeyOrder::ByHash);
    (0..3000).for_each(|key| write(keyspace, DB, key, if key % 2 == 0 { 1000 } else { 10 }));
    assert!(survivors(keyspace, (1..3000).step_by(2)) > 1400);
}

#[test]
fn keys_age_while_nothing_is_inserted() {
    let keyspace = &mut adaptive(KeyOrder::ByHash);
    (0..20 * KEYS).for_each(|n| _ = read(keyspace, n % KEYS));
    keyspace.now.0 += TICK_MS as i64;
    maintain_adaptive(keyspace);
    assert!((0..500).all(|key| read(keyspace, key)));
    assert!((0..500).all(|_| keyspace.evict_one(POLICY)));
    assert!(survivors(keyspace, 0..500) > 495);
}

#[test]
fn an_exempt_database_does_not_affect_the_model() {
    let keyspace = &mut adaptive(KeyOrder::ByHash);
    keyspace.exempt_from_eviction([DbIndex(1)].into_iter());
    (0..3000).for_each(|key| write(keyspace, DB, key, 10));
    let before = format!("{:?}", keyspace.adaptive);
    for key in 0..3000u64 {
        keyspace.db(DbIndex(1)).lookup_read(&key.to_le_bytes());
        write(keyspace, DbIndex(1), key, 10);
        keyspace.db(DbIndex(1)).lookup_read(&key.to_le_bytes());
    }
    assert!(before == format!("{:?}", keyspace.adaptive));
}

#[test]
fn ghosts_follow_the_number_of_keys() {
    let keyspace = &mut adaptive(KeyOrder::BySlot);
    let bytes = |keyspace: &Keyspace| keyspace.adaptive.as_ref().unwrap().memory_bytes();
    let empty = bytes(keyspace);
    (0..10_000).for_each(|key| write(keyspace, DbIndex(1), key, 10));
    assert!((40_000..44_000).contains(&(bytes(keyspace) - empty)));
    assert!((0..10_000).all(|_| keyspace.evict_one(POLICY)) && !keyspace.evict_one(POLICY));
    assert_eq!(bytes(keyspace), empty);
    (0..1000).for_each(|key| write(keyspace, DB, key, 10));
    keyspace.flush(None, false);
    assert_eq!(bytes(keyspace), empty);
}
