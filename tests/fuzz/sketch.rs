//! Filters and sketches: their decoders, and the array that holds their data.

use russet_core::base::HashSeed;
use russet_core::config::Config;
use russet_core::storage::{EXTENT_BYTES, PagedBytes};
use russet_core::types::sketch::bloom::Bloom;
use russet_core::types::sketch::cuckoo::{Compaction, Cuckoo};
use russet_core::types::sketch::{self, Budget, CountMin, Layered, TDigest, TopK};
use russet_data::persistence::rdb::{BuildLimits, Head, decode, encode};

/// The RDB ids of the five types, at their current encoding versions.
pub const IDS: [u64; 5] =
    [0x3016_e5a2_89be_f804, 0x3016_e5a2_8982_1404, 0x08c4_a4f9_360f_1000, 0x4e8a_4af9_360f_1000, 0x4c32_12f9_360f_1000];
const BUDGET: Budget = Budget(1 << 20);
const ITEMS: [&[u8]; 6] = [b"", b"a", b"b", b"a", b"with\0NUL", b"longer than eight bytes"];

/// The fields of a value, after one byte that selects its type and version. An accepted value can be used and dumped.
pub fn payload(data: &[u8]) {
    let Some((&selector, fields)) = data.split_first() else { return };
    let newest = IDS[usize::from(selector) % IDS.len()];
    let id = newest - u64::from(selector) / IDS.len() as u64 % (newest % 1024 + 1);
    let payload = [&[7, 0x81], &id.to_be_bytes()[..], fields, &[10, 0, 0, 0, 0, 0, 0, 0, 0, 0]].concat();
    let limits = BuildLimits::new(&Config::default(), HashSeed::new(1));
    let head = Head { key: b"k", expire: None, lru: 0 };
    let Ok(entry) = decode::payload(&payload, head, &limits) else { return };
    let entry = entry.read();
    decode::payload(&encode::dump(entry), head, &limits).expect("a dumped value loads");
    if let Some(bloom) = sketch::read::<Bloom>(entry) {
        use_bloom(bloom.clone());
    } else if let Some(cuckoo) = sketch::read::<Cuckoo>(entry) {
        use_cuckoo(cuckoo.clone());
    } else if let Some(count_min) = sketch::read::<CountMin>(entry) {
        use_count_min(count_min);
    } else if let Some(topk) = sketch::read::<TopK>(entry) {
        use_topk(topk.clone());
    } else {
        use_tdigest(sketch::read::<TDigest>(entry).expect("one of the five types"));
    }
}

/// The first chunk of BF.LOADCHUNK and CF.LOADCHUNK. An accepted header is reproduced, and its filter can be used.
pub fn header(data: &[u8]) {
    if let Ok(bloom) = Bloom::from_header(data, BUDGET) {
        assert_eq!(bloom.header(), data);
        use_bloom(bloom);
    }
    if let Ok(cuckoo) = Cuckoo::from_header(data, BUDGET) {
        assert_eq!(cuckoo.header(), data);
        use_cuckoo(cuckoo);
    }
}

/// Writes, clones and releases of clones, compared with plain vectors.
pub fn paged_bytes(data: &[u8]) {
    let Some((&selector, steps)) = data.split_first() else { return };
    let len = [96, 20_000, EXTENT_BYTES + 4096][usize::from(selector) % 3];
    let (mut bytes, mut model) = (PagedBytes::zeroed(len).expect("memory"), vec![0; len]);
    let check = |(bytes, model): (PagedBytes, Vec<u8>)| {
        let mut content = Vec::new();
        bytes.consume(|chunk| content.extend_from_slice(chunk));
        assert!(content == model);
    };
    let mut snapshots = Vec::new();
    for &[action, high, low, value] in steps.as_chunks().0 {
        // Offsets count from the end, so that they cover the boundary between two extents.
        let offset = len - 1 - usize::from(u16::from_be_bytes([high, low])) % len.min(9000);
        let word = offset / 4 * 4;
        match action {
            0 if snapshots.len() < 3 => snapshots.push((bytes.clone(), model.clone())),
            1 => snapshots.pop().into_iter().for_each(check),
            2 => {
                let run = vec![value; usize::from(value).min(len - offset)];
                bytes.write(offset, &run);
                model[offset..offset + run.len()].copy_from_slice(&run);
            }
            3..128 => {
                bytes.set(offset, [value]);
                model[offset] = value;
            }
            _ => {
                bytes.set(word, [value, high, low, action]);
                model[word..word + 4].copy_from_slice(&[value, high, low, action]);
            }
        }
        assert_eq!(bytes.array::<4>(word), model[word..word + 4]);
    }
    snapshots.into_iter().chain([(bytes, model)]).for_each(check);
}

fn use_bloom(mut bloom: Bloom) {
    for item in ITEMS {
        if bloom.add(item, |_| BUDGET).is_ok() {
            assert!(bloom.contains(item));
        }
    }
    assert_eq!(bloom.describe_layers().count(), bloom.layers().count());
    Bloom::from_header(&bloom.header(), Budget(usize::MAX)).expect("a valid header");
}

fn use_cuckoo(mut cuckoo: Cuckoo) {
    for item in ITEMS {
        if cuckoo.insert(item, 32, |_| BUDGET).is_ok() {
            cuckoo.compact(Compaction::AllLayers);
            assert!(cuckoo.contains(item) && cuckoo.count(item) > 0);
        }
    }
    assert_eq!(cuckoo.contains(b"a"), cuckoo.delete(b"a"));
    Cuckoo::from_header(&cuckoo.header(), Budget(usize::MAX)).expect("a valid header");
}

fn use_count_min(original: &CountMin) {
    let mut sketch = original.clone();
    for item in ITEMS {
        let expected = sketch.estimate(item) + 3;
        assert!(sketch.change(item, 3).is_none_or(|count| count == expected));
    }
    // Counters of eight bytes may be loaded with values that no command produces.
    if sketch.merge(0, &[(original.clone(), 1)]).is_err() {
        return assert_eq!(original.cell_size(), 8, "a copy cannot overflow");
    }
    assert_eq!(sketch.query(b"a"), original.query(b"a"));
}

fn use_topk(mut topk: TopK) {
    for (item, increment) in ITEMS.into_iter().zip([1, 0, 100, 1, 7, 1000]) {
        if topk.add(item, increment).is_some() {
            assert!(topk.contains(item));
        }
    }
    assert!(topk.list().len() <= topk.parameters().k as usize);
}

fn use_tdigest(original: &TDigest) {
    let mut digest = original.clone();
    if digest.add(&[f64::MIN, 0.0, 0.0, 1.5, f64::MAX]).is_ok() && digest.absorb(original).is_ok() {
        let distribution = digest.distribution();
        for fraction in [0.0, 0.01, 0.5, 0.99, 1.0] {
            assert!(distribution.quantile(fraction).is_finite());
            assert!((0.0..=1.0).contains(&distribution.cdf(fraction)));
        }
    }
}
