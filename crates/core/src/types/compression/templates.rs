//! Finds templates that a dictionary lacks: long passages that recur in the samples.
//!
//! When values are written over time, each generation of their content gets its own dictionary. A file or a slot import
//! delivers all generations interleaved, and then one dictionary has to hold all their templates.

/// The length of the passages whose hashes are used to compare texts. About one passage in 16 is sampled.
const PASSAGE_BYTES: u32 = 32;
const SKIPPED_BITS: u32 = 4;
const HASH_BITS: u32 = 22;
/// The memory that `missing` allocates, besides its result.
pub(super) const MEMORY_BYTES: usize = 2 << (HASH_BITS - 3);

/// A set of passages, with a few false positives.
struct Passages(Vec<u8>);

/// Returns two lists: one sample for each template that `dictionary` lacks, and the other samples that nearly duplicate
/// those. None unless the duplicated passages exceed an eighth of all passages that the dictionary lacks.
pub(super) fn missing<'a>(dictionary: &[u8], samples: impl Iterator<Item = &'a [u8]>) -> Option<[Vec<&'a [u8]>; 2]> {
    let mut known = Passages::new();
    let mut added = Passages::new();
    known.add(dictionary);
    let mut chosen = Vec::new();
    let mut duplicates = Vec::new();
    let mut all_unknown = 0;
    let mut all_repeated = 0;
    for sample in samples {
        let mut count = 0;
        let mut unknown = 0;
        let mut repeated = 0;
        for hash in hashes(sample) {
            count += 1;
            unknown += usize::from(!known.contains(hash));
            repeated += usize::from(!known.contains(hash) && added.contains(hash));
        }
        all_unknown += unknown;
        if repeated > (unknown / 2).max(count / 4) {
            all_repeated += repeated;
            duplicates.push(sample);
        } else if unknown > count / 4 {
            added.add(sample);
            chosen.push(sample);
        }
    }
    (all_repeated > all_unknown / 8).then_some([chosen, duplicates])
}

impl Passages {
    fn new() -> Passages {
        Passages(vec![0; MEMORY_BYTES / 2])
    }

    fn add(&mut self, text: &[u8]) {
        for hash in hashes(text) {
            self.0[hash / 8] |= 1 << (hash % 8);
        }
    }

    fn contains(&self, hash: usize) -> bool {
        self.0[hash / 8] & 1 << (hash % 8) != 0
    }
}

/// The rolling hashes of the sampled passages of `text`. The hash value decides which passages are sampled, so equal
/// text yields equal hashes at any offset.
fn hashes(text: &[u8]) -> impl Iterator<Item = usize> {
    const MULTIPLIER: u64 = 0x9e37_79b9_7f4a_7c15;
    let mut rolling = 0u64;
    text.iter().filter_map(move |&byte| {
        rolling = (rolling << (u64::BITS / PASSAGE_BYTES)).wrapping_add(u64::from(byte).wrapping_mul(MULTIPLIER));
        let hash = (rolling ^ rolling >> 32).wrapping_mul(MULTIPLIER) >> (u64::BITS - SKIPPED_BITS - HASH_BITS);
        (hash >> HASH_BITS == 0).then_some(hash as usize)
    })
}
