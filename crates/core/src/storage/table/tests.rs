use std::collections::{BTreeMap, BTreeSet};

use super::*;
use crate::base::{HashSeed, Rng, SLOTS as HASH_SLOTS, Slot};
use crate::storage::Value;

const ORDERS: [KeyOrder; 2] = [KeyOrder::ByHash, KeyOrder::BySlot];

fn table(seed: u64, order: KeyOrder) -> Table {
    Table::new(KeyHasher::new(HashSeed::new(seed), order))
}

/// The name of key number `n`. All odd-numbered keys share one hash tag, and therefore one slot.
fn name(n: u64) -> Vec<u8> {
    if n.is_multiple_of(2) { format!("key:{n}") } else { format!("{{tag}}:{n}") }.into_bytes()
}

fn number_of(entry: EntryRef<'_>) -> i64 {
    match entry.value() {
        Value::Int(number) => number,
        _ => panic!("the test stores integers"),
    }
}

fn add(table: &mut Table, key: &[u8], number: i64) {
    let hash = table.hash(key);
    table.insert(hash, key, NewValue::Int(number), Type::String, None, 0);
}

#[test]
fn it_behaves_as_a_map_while_growing_and_shrinking() {
    ORDERS.into_iter().for_each(compare_with_map);
}

fn compare_with_map(order: KeyOrder) {
    let mut rng = Rng::new(3);
    let mut table = table(5, order);
    let mut model = BTreeMap::new();
    let top = if cfg!(miri) { 300 } else { 20_000 };
    for phase in 0..4 {
        for step in 0..top {
            let key = name(rng.below(top as u64));
            let hash = table.hash(&key);
            if rng.below(10) < if phase % 2 == 0 { 8 } else { 2 } {
                if let Some(mut entry) = table.get_mut(hash, &key) {
                    entry.set_int(step);
                } else {
                    add(&mut table, &key, step);
                }
                model.insert(key, step);
            } else {
                let gone = table.remove(hash, &key).map(|entry| number_of(entry.read()));
                assert_eq!(gone, model.remove(&key));
            }
            if step % 997 == 0 {
                table.check_invariants();
            }
        }
        table.check_invariants();
        assert_eq!(table.len(), model.len());
        for (key, number) in &model {
            assert_eq!(table.get(table.hash(key), key).map(number_of), Some(*number));
            let prefix = prefix_of_hash(table.hash(key));
            assert_eq!(table.find_by_prefix(prefix, |entry| entry.key() == key).map(number_of), Some(*number));
        }
        for slot in [Slot::of_key(b"{tag}"), Slot::of_key(b"key:0"), Slot::of_key(b"none")] {
            let expected: BTreeSet<&Vec<u8>> = model.keys().filter(|key| Slot::of_key(key) == slot).collect();
            assert_eq!(table.count_in_slot(slot), expected.len());
            let keys = table.keys_in_slot(slot, usize::MAX);
            assert_eq!(keys.len(), expected.len());
            assert_eq!(keys.iter().collect::<BTreeSet<_>>(), expected);
            assert_eq!(table.keys_in_slot(slot, 3).len(), expected.len().min(3));
        }
    }
    for key in model.keys() {
        table.remove(table.hash(key), key);
    }
    table.check_invariants();
    let (slots, bytes) = table.capacity();
    match order {
        KeyOrder::ByHash => assert!(slots == SLOTS && bytes <= 16 * 9 + 128, "{slots} slots, {bytes} bytes"),
        // An empty slot costs only its directory entry.
        KeyOrder::BySlot => assert!(slots == 0 && bytes < HASH_SLOTS * 25, "{slots} slots, {bytes} bytes"),
    }
}

#[test]
fn a_scan_returns_every_remaining_key_despite_concurrent_changes() {
    let mut rng = Rng::new(11);
    for round in 0..if cfg!(miri) { 1 } else { 12 } {
        let mut table = table(round, ORDERS[round as usize % 2]);
        let stay = if cfg!(miri) { 100 } else { 3000 };
        for n in 0..stay {
            add(&mut table, &[b"stay:".as_slice(), &name(n as u64)].concat(), n);
        }
        let mut seen = BTreeSet::new();
        let (mut cursor, mut extra) = (0, 0);
        loop {
            cursor = table.scan(cursor, |entry| {
                seen.insert(number_of(entry));
            });
            if cursor == 0 {
                break;
            }
            if rng.below(100) < 5 {
                // Add or remove thousands of extra keys, so that the table grows or shrinks during the scan.
                if extra == 0 {
                    extra = rng.below(6000) as i64;
                    (0..extra).for_each(|n| add(&mut table, &[b"extra:".as_slice(), &name(n as u64)].concat(), -1));
                } else {
                    for n in 0..extra {
                        let key = [b"extra:".as_slice(), &name(n as u64)].concat();
                        table.remove(table.hash(&key), &key);
                    }
                    extra = 0;
                }
            }
        }
        assert_eq!(seen.range(0..).count(), stay as usize, "round {round}");
    }
}

#[test]
fn keys_may_come_in_the_order_of_their_hashes() {
    for (backwards, order) in [false, true].into_iter().flat_map(|backwards| ORDERS.map(|order| (backwards, order))) {
        let mut table = table(8, order);
        let count = if cfg!(miri) { 600 } else { 30_000 };
        let mut keys: Vec<(u64, String)> = (0..count).map(|n| (0, format!("{{tag}}:{n}"))).collect();
        for (hash, key) in keys.iter_mut() {
            *hash = table.hash(key.as_bytes());
        }
        keys.sort();
        if backwards {
            keys.reverse();
        }
        for (place, (_, key)) in keys.iter().enumerate() {
            add(&mut table, key.as_bytes(), place as i64);
        }
        table.check_invariants();
        assert_eq!(table.len(), count as usize);
        let slots = table.capacity().0;
        assert!(slots < table.len() * 3, "{slots} slots");
    }
}

#[test]
fn a_reserved_table_takes_its_keys_without_growing() {
    let count = if cfg!(miri) { 2000 } else { 100_000 };
    let mut table = Table::new(HashSeed::new(8));
    table.reserve(count);
    let (slots, bytes) = table.capacity();
    assert!(bytes < count * 16 && slots > count, "{bytes} bytes");
    (0..count).for_each(|n| add(&mut table, format!("key:{n}").as_bytes(), n as i64));
    table.check_invariants();
    let grown = table.capacity().1 - bytes;
    assert!(grown < bytes / 6, "grew by {grown} of {bytes} bytes");
    // Reserving has no effect on a table that has keys.
    let before = table.capacity();
    table.reserve(count * 10);
    assert_eq!(table.capacity(), before);
}

#[test]
fn random_picks_are_fair() {
    ORDERS.into_iter().for_each(check_random_picks);
}

fn check_random_picks(order: KeyOrder) {
    let mut rng = Rng::new(17);
    let mut table = table(1, order);
    let keys = if cfg!(miri) { 20 } else { 1000 };
    (0..keys).for_each(|n| add(&mut table, &name(n as u64), n));
    let mut hits = vec![0u64; keys as usize];
    let draws = if cfg!(miri) { 20 } else { 300_000u64 };
    for _ in 0..draws {
        hits[number_of(table.random(&mut rng).unwrap()) as usize] += 1;
    }
    let mean = draws as f64 / keys as f64;
    let chi: f64 = hits.iter().map(|&n| (n as f64 - mean).powi(2) / mean).sum();
    assert!(cfg!(miri) || chi < keys as f64 * 1.25, "chi square {chi} of {keys}");
}

#[test]
fn samples_are_fair() {
    ORDERS.into_iter().for_each(check_samples);
}

fn check_samples(order: KeyOrder) {
    let mut rng = Rng::new(19);
    let mut table = table(6, order);
    let keys = if cfg!(miri) { 20 } else { 2000 };
    (0..keys).for_each(|n| add(&mut table, &name(n as u64), n));
    let mut hits = vec![0u64; keys as usize];
    let draws = if cfg!(miri) { 20 } else { 100_000u64 };
    for _ in 0..draws {
        let before = hits.iter().sum::<u64>();
        table.sample(table.random_place(&mut rng), 5, |entry| hits[number_of(entry) as usize] += 1);
        assert!((5..5 + SLOTS as u64).contains(&(hits.iter().sum::<u64>() - before)));
    }
    // Adjacent keys are sampled together, so the distribution is not exactly uniform, but every key must be reachable.
    let mean = hits.iter().sum::<u64>() / keys as u64;
    let rare = hits.iter().filter(|&&hits| hits < mean / 4).count();
    assert!(cfg!(miri) || rare < keys as usize / 100, "{rare} of {keys} keys are hardly ever met");
}

#[test]
fn a_table_does_not_degrade_under_churn() {
    for order in ORDERS {
        let mut rng = Rng::new(29);
        let mut used = table(7, order);
        let size = if cfg!(miri) { 100 } else { 5000 };
        let mut keys: Vec<u64> = (0..size).collect();
        for &n in keys.iter() {
            add(&mut used, &name(n), 0);
        }
        for n in size..size * if cfg!(miri) { 4 } else { 40 } {
            add(&mut used, &name(n), 0);
            let gone = name(std::mem::replace(&mut keys[rng.below(size) as usize], n));
            assert!(used.remove(used.hash(&gone), &gone).is_some());
        }
        used.check_invariants();
        let mut fresh = table(7, order);
        for &n in keys.iter() {
            add(&mut fresh, &name(n), 0);
        }
        let [used, fresh] = [used, fresh].map(|table| (table.capacity().1, buckets_passed(&table)));
        assert!(used.0 <= fresh.0 * 5 / 4 && used.1 <= fresh.1 * 5 / 4, "{used:?}, fresh {fresh:?}");
    }
}

/// The total distance of all entries from their home buckets.
fn buckets_passed(table: &Table) -> u32 {
    let passed = |segment: &SegmentPtr| {
        // SAFETY: the segments of a table are live.
        let overflow = |index: u8| u32::from(unsafe { (*segment.bucket(usize::from(index))).meta } & OVERFLOW);
        (0..segment.buckets()).map(overflow).sum::<u32>()
    };
    table.directories.segments().iter().map(passed).sum()
}

#[test]
fn emptying_in_slices_returns_everything() {
    ORDERS.into_iter().for_each(check_emptying);
}

fn check_emptying(order: KeyOrder) {
    let mut table = table(2, order);
    let keys = if cfg!(miri) { 50 } else { 5000 };
    (0..keys).for_each(|n| add(&mut table, &name(n as u64), n));
    let (mut cursor, mut taken) = (0, 0);
    loop {
        cursor = table.drain_segment(cursor, |_| taken += 1);
        table.check_invariants();
        if cursor == 0 {
            break;
        }
    }
    assert_eq!((taken, table.len()), (keys, 0));
}

#[test]
fn a_slot_with_reserved_capacity_takes_its_keys_without_growing() {
    let count = if cfg!(miri) { 40_000 } else { 400_000 };
    let mut table = table(8, KeyOrder::BySlot);
    table.reserve(count);
    assert_eq!(table.capacity().0, 0, "which slots will have keys is not known yet");
    let keys = (0..).map(|n| format!("key:{n}")).filter(|key| Slot::of_key(key.as_bytes()).index() == 7);
    let mut sizes = BTreeSet::new();
    for key in keys.take(count / HASH_SLOTS) {
        add(&mut table, key.as_bytes(), 0);
        sizes.insert(table.capacity().0);
    }
    assert_eq!(sizes.len(), 1, "{sizes:?}");
}

#[test]
fn ordering_by_slot_costs_a_few_bytes_per_key() {
    if cfg!(miri) {
        return;
    }
    for (count, more) in [(250_000, 13), (1_000_000, 4)] {
        let bytes = ORDERS.map(|order| {
            let mut table = table(3, order);
            (0..count).for_each(|n| add(&mut table, format!("key:{n}").as_bytes(), n));
            table.capacity().1 as i64
        });
        assert!(bytes[1] - bytes[0] < count * more, "{count} keys: {} and {} bytes", bytes[0], bytes[1]);
    }
}
