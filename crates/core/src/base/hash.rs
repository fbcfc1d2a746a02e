//! The keyed hash of every table: rapidhash with secrets that are generated at startup, so that a client cannot choose
//! keys that collide. <https://github.com/Nicoshev/rapidhash>

use super::slot::{SLOTS, Slot};

use rapidhash::v3::{RapidSecrets, rapidhash_v3_nano_inline};

/// The key of the hash: a pointer to secrets that live as long as the process.
#[derive(Clone, Copy, Debug)]
pub struct HashSeed(&'static RapidSecrets);

impl HashSeed {
    /// Expands a 64-bit random seed into the hash secrets. They are never freed, so create one `HashSeed` per node, not
    /// per table.
    pub fn new(seed: u64) -> HashSeed {
        HashSeed(Box::leak(Box::new(RapidSecrets::seed(seed))))
    }

    /// The hash of `bytes`: all 64 bits are usable.
    #[inline]
    pub fn hash(self, bytes: &[u8]) -> u64 {
        rapidhash_v3_nano_inline::<true, true>(bytes, self.0)
    }
}

/// The number of leading hash bits that hold the key's slot, in a table ordered by slot.
pub const SLOT_BITS: u32 = SLOTS.ilog2();

/// In what order a table holds its keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyOrder {
    /// Keys are ordered by their hashes.
    ByHash,
    /// Keys are ordered by hash slot, then by hash. Used in cluster mode.
    BySlot,
}

/// Computes the hash that determines a key's position in its table.
#[derive(Clone, Copy, Debug)]
pub struct KeyHasher {
    seed: HashSeed,
    order: KeyOrder,
}

impl KeyHasher {
    /// A hasher for the given key order.
    pub fn new(seed: HashSeed, order: KeyOrder) -> KeyHasher {
        KeyHasher { seed, order }
    }

    /// The order of keys.
    pub fn order(self) -> KeyOrder {
        self.order
    }

    /// The hash of a key.
    #[inline]
    pub fn hash(self, key: &[u8]) -> u64 {
        let hash = self.seed.hash(key);
        match self.order {
            KeyOrder::ByHash => hash,
            KeyOrder::BySlot => with_slot_prefix(key, hash),
        }
    }

    /// Extracts the slot from a hash. The keys must be ordered by slot.
    #[inline]
    pub fn slot_of(hash: u64) -> Slot {
        Slot::of_bits(hash >> (64 - SLOT_BITS))
    }

    /// Replaces the slot in a hash. The keys must be ordered by slot.
    #[inline]
    pub fn with_slot(hash: u64, slot: Slot) -> u64 {
        (slot.index() as u64) << (64 - SLOT_BITS) | hash & u64::MAX >> SLOT_BITS
    }

    /// Hashes `key` without computing its slot. The slot is taken from `neighbour`, which must be the hash of a key in
    /// the same slot.
    #[inline]
    pub fn hash_near(self, neighbour: u64, key: &[u8]) -> u64 {
        let hash = self.seed.hash(key);
        match self.order {
            KeyOrder::ByHash => hash,
            KeyOrder::BySlot => neighbour & !(u64::MAX >> SLOT_BITS) | hash >> SLOT_BITS,
        }
    }
}

/// Returns the hash with the key's slot number shifted into its leading bits.
fn with_slot_prefix(key: &[u8], hash: u64) -> u64 {
    (Slot::of_key(key).index() as u64) << (64 - SLOT_BITS) | hash >> SLOT_BITS
}

impl From<HashSeed> for KeyHasher {
    /// Creates a hasher that orders keys by hash alone.
    fn from(seed: HashSeed) -> KeyHasher {
        KeyHasher::new(seed, KeyOrder::ByHash)
    }
}
