//! The structure of a native bitmap, against a set of offsets.

use std::collections::BTreeSet;

use russet_core::base::{HashSeed, Rng};
use russet_core::config::Config;
use russet_core::storage::{Bitmap, BitmapLoader, ModuleValue, OwnedEntry, Type, alloc};
use russet_core::types::bit_operation::Operation;
use russet_core::types::bitmap::Bits;
use russet_core::types::{module, native_bitmap};
use russet_data::persistence::rdb::encode::{self, Compression, Form};
use russet_data::persistence::rdb::{BuildLimits, Head, Reader, decode};

const LEN_BYTES: u64 = 1 << 40;

fn entry_of(bitmap: &Bitmap) -> OwnedEntry {
    OwnedEntry::new(b"k", module::new_value(Box::new(bitmap.clone())), Type::Bitmap, None, 0)
}

/// The bitmap in the portable format.
fn serialized(bitmap: &Bitmap) -> Vec<u8> {
    let entry = entry_of(bitmap);
    let mut body = Vec::new();
    encode::value(&mut body, entry.read(), encode::kind_of(entry.read(), Form::Redis), Compression::None);
    let mut reader = Reader::of_bytes(&body);
    assert_eq!(reader.number(), Ok(bitmap.len_bytes()));
    reader.string().expect("a string")
}

fn load(bytes: &[u8], part_bytes: usize) -> Option<Bitmap> {
    let mut loader = BitmapLoader::new(LEN_BYTES)?;
    for part in bytes.chunks(part_bytes) {
        loader.push(part);
    }
    loader.finish()
}

fn assert_equal(bitmap: &Bitmap, model: &BTreeSet<u64>) {
    bitmap.check_invariants();
    assert!(bitmap.ones(0..LEN_BYTES * 8).eq(model.iter().copied()));
}

/// Offsets that fill containers to every density, around the boundaries of blocks and of buckets.
fn random_offset(rng: &mut Rng) -> u64 {
    let start = [0, (1 << 22) - 5000, (1 << 32) - 5000, 1 << 42][rng.below(4) as usize];
    let spread = [300, 12_000, 12_000, 1 << 20, 1 << 30][rng.below(5) as usize];
    start + rng.below(spread)
}

fn random_bitmap(rng: &mut Rng, count: usize) -> Bitmap {
    let mut bitmap = Bitmap::default();
    bitmap.grow(LEN_BYTES);
    for _ in 0..count {
        bitmap.set(random_offset(rng), true);
    }
    bitmap
}

#[test]
fn random_changes_agree_with_a_set_and_leave_clones_alone() {
    for seed in 0..3 {
        let mut rng = Rng::new(seed);
        let mut bitmap = random_bitmap(&mut rng, 0);
        let mut model = BTreeSet::new();
        for round in 0..8 {
            let clone = bitmap.clone();
            let cloned_model = model.clone();
            for _ in 0..20_000 {
                let offset = random_offset(&mut rng);
                let is_set = rng.below(8) >= round;
                let was_set = if is_set { !model.insert(offset) } else { model.remove(&offset) };
                assert_eq!(bitmap.set(offset, is_set), was_set, "seed {seed}: {offset}");
            }
            for _ in 0..200 {
                let start = random_offset(&mut rng);
                let range = start..start + 1 + rng.below(20_000);
                assert_eq!(bitmap.get(start), model.contains(&start));
                assert_eq!(bitmap.count(range.clone()), model.range(range.clone()).count() as u64);
                let zeros = range.clone().filter(|offset| !model.contains(offset));
                assert!(bitmap.zeros(range).take(50).eq(zeros.take(50)));
            }
            assert_equal(&clone, &cloned_model);
            assert_equal(&bitmap, &model);
            bitmap = load(&serialized(&bitmap), 1 + rng.below(5000) as usize).expect("its own bytes");
            assert_equal(&bitmap, &model);
        }
    }
}

#[test]
fn damaged_bytes_are_refused_or_give_a_valid_bitmap() {
    let mut rng = Rng::new(7);
    let mut bitmap = random_bitmap(&mut rng, 60);
    for offset in 70_000..70_300 {
        bitmap.set(offset, true);
    }
    // Loading turns the consecutive bits into a run.
    let valid = serialized(&load(&serialized(&bitmap), 100).expect("its own bytes"));
    for len in 0..valid.len() {
        assert!(load(&valid[..len], 100).is_none());
    }
    assert!(load(&[&valid[..], b"\0"].concat(), 100).is_none());
    for _ in 0..20_000 {
        let mut damaged = valid.clone();
        damaged[rng.below(valid.len() as u64) as usize] = [0, 0xff, rng.next_u64() as u8][rng.below(3) as usize];
        if let Some(bitmap) = load(&damaged, 100) {
            bitmap.check_invariants();
        }
    }
}

#[test]
fn the_values_of_a_sparse_block_must_ascend() {
    let mut bitmap = random_bitmap(&mut Rng::new(1), 0);
    bitmap.set(5, true);
    bitmap.set(7, true);
    let mut bytes = serialized(&bitmap);
    let last_value = bytes.len() - 2;
    for (value, is_valid) in [(6, true), (5, false), (4, false)] {
        bytes[last_value] = value;
        assert_eq!(load(&bytes, 100).is_some(), is_valid, "{value}");
    }
}

#[test]
fn a_complement_has_exactly_the_clear_bits_at_every_density() {
    const BLOCK_BITS: u64 = 1 << 22;
    const LEN_BITS: u64 = 2 * BLOCK_BITS + 70_000;
    let complement = |bitmap: &Bitmap| native_bitmap::combine(Operation::Not, &[Bits::Native(bitmap)]);
    let mut rng = Rng::new(3);
    for count in [0, 1, 20, 3000, 30_000] {
        let mut bitmap = Bitmap::default();
        bitmap.grow(LEN_BITS / 8);
        for _ in 0..count {
            let start = [0, 65_000, BLOCK_BITS - 4000, LEN_BITS - 8000][rng.below(4) as usize];
            bitmap.set(start + rng.below(8000), true);
        }
        let result = complement(&bitmap);
        result.check_invariants();
        assert!(result.zeros(0..LEN_BITS).eq(bitmap.ones(0..LEN_BITS)), "{count}");
        let original = complement(&result);
        original.check_invariants();
        assert!(original.ones(0..LEN_BITS).eq(bitmap.ones(0..LEN_BITS)), "{count}");
    }
}

#[test]
fn a_sparse_bitmap_takes_little_memory_and_reports_it() {
    // The last number is the limit in bytes for each bit.
    for (count, spread, limit) in [(100, 1 << 32, 50.0), (20_000, 1 << 32, 7.0), (200_000, 20_000_000, 2.6)] {
        let mut rng = Rng::new(count);
        let (bitmap, allocated) = alloc::measure(|| {
            let mut bitmap = Bitmap::default();
            bitmap.grow(spread / 8);
            for _ in 0..count {
                bitmap.set(rng.below(spread), true);
            }
            bitmap
        });
        let per_bit = allocated as f64 / count as f64;
        assert!(per_bit < limit, "{count} bits: {per_bit}");
        let ratio = bitmap.memory_bytes() as f64 / allocated as f64;
        assert!((0.8..1.25).contains(&ratio), "{count} bits: {ratio}");
    }
}

#[test]
fn a_write_beside_a_clone_copies_one_block() {
    let mut bitmap = Bitmap::from_bytes(&vec![0x55; 16 << 20]);
    let clone = bitmap.clone();
    let (was_set, allocated) = alloc::measure(|| bitmap.set(50_000_000, true));
    assert!(!was_set && !clone.get(50_000_000));
    assert!(allocated < 600_000, "{allocated}");
}

#[test]
fn a_large_payload_is_compressed_and_restored_in_parts() {
    let bitmap = Bitmap::from_bytes(&vec![0x55; 3 << 20]);
    let payload = encode::dump(entry_of(&bitmap).read());
    assert!(payload.len() < 1 << 20);
    let limits = BuildLimits::new(&Config::default(), HashSeed::new(1));
    let entry = decode::payload(&payload, Head { key: b"k", expire: None, lru: 0 }, &limits).expect("its own payload");
    let restored = native_bitmap::read(entry.read()).expect("a bitmap");
    assert_eq!(restored.count(0..24 << 20), 12 << 20);
}
