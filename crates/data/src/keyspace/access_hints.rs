//! Copies the access bits of a master's keys to a replica, which sees no reads. Requests pay nothing for this: a scan
//! of the table collects the keys whose bits have changed since its last pass. Called by `service::replication`.
//!
//! ```text
//! batch = meaning u8 | two clocks u32 | database u16 | hint*
//! hint  = access bits u24 | key length u16 | key
//! ```
//! Numbers are little endian. The clocks are those to which the bits refer, on the master.

use super::{AccessPolicy, DbIndex, Keyspace, lru};

/// The size at which a batch is complete. The segment in progress may add to it.
const BATCH_BYTES: usize = 96 << 10;
/// The number of keys that the scan visits for one batch.
const BATCH_KEYS: usize = 8192;
/// Longer keys get no hints.
const KEY_BYTES_MAX: usize = 1024;
const HEADER_BYTES: usize = 11;

/// The meaning of the access bits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Meaning {
    Lru,
    Lrm,
    Lfu,
    Queues,
    Adaptive,
}

/// The master's position in the keyspace, for one replica.
#[derive(Debug, Default)]
pub struct AccessScan {
    /// The pass in progress, and the last complete one.
    current: Option<Pass>,
    previous: Option<Pass>,
    db: usize,
    /// The first hash of the next segment.
    hash: u64,
}

/// The state at the start of a pass.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Pass {
    meaning: Meaning,
    clock: u32,
    /// A number that changes with every access.
    accesses: u64,
}

impl AccessScan {
    /// Have the bits of all keys been sent at least once?
    pub fn has_sent_all(&self) -> bool {
        self.previous.is_some()
    }

    /// Continues the scan, and returns the hints that it has found. None if there are none.
    pub fn next_batch(&mut self, keyspace: &Keyspace) -> Option<Vec<u8>> {
        let (meaning, clocks) = keyspace.access_clocks();
        if keyspace.is_renewing_access() || self.current.or(self.previous).is_some_and(|pass| pass.meaning != meaning) {
            *self = AccessScan::default();
            return None;
        }
        let accesses = keyspace.stats.keyspace_hits.wrapping_add(keyspace.dirty);
        if self.current.is_none() && self.previous.is_some_and(|pass| pass.accesses == accesses) {
            return None;
        }
        self.current.get_or_insert(Pass { meaning, clock: clocks[0], accesses });
        let since = self.previous.map(|pass| meaning.age(clocks[0], pass.clock));
        while let Some(table) = keyspace.dbs.get(self.db).map(|db| db.table()) {
            let mut batch = vec![meaning as u8];
            let mut visited = 0;
            batch.extend(clocks.iter().flat_map(|clock| clock.to_le_bytes()).chain((self.db as u16).to_le_bytes()));
            let mut next = Some(self.hash).filter(|_| !table.is_empty());
            while let Some(hash) = next.filter(|_| batch.len() < BATCH_BYTES && visited < BATCH_KEYS) {
                visited += 1;
                next = table.for_each_in_segment(hash, |entry| {
                    visited += 1;
                    let is_new = since.is_none_or(|since| meaning.age(clocks[0], meaning.time(entry.lru())) <= since);
                    if is_new && entry.key().len() <= KEY_BYTES_MAX {
                        let hint = u64::from(entry.lru()) | (entry.key().len() as u64) << 24;
                        batch.extend_from_slice(&hint.to_le_bytes()[..5]);
                        batch.extend_from_slice(entry.key());
                    }
                });
            }
            (self.db, self.hash) = next.map_or((self.db + 1, 0), |hash| (self.db, hash));
            if visited > 0 {
                return Some(batch).filter(|batch| batch.len() > HEADER_BYTES);
            }
        }
        *self = AccessScan { previous: self.current, ..AccessScan::default() };
        None
    }
}

/// Gives existing keys the access bits in a batch from the master. None if the batch is malformed, or for another
/// eviction policy.
pub fn apply_access_hints(keyspace: &mut Keyspace, batch: &[u8]) -> Option<()> {
    let (&[meaning, a, b, c, d, e, f, g, h, db_low, db_high], mut rest) = batch.split_first_chunk()?;
    let (own_meaning, own_clocks) = keyspace.access_clocks();
    let db =
        keyspace.index_of(u16::from_le_bytes([db_low, db_high]).into()).filter(|_| meaning == own_meaning as u8)?;
    let clocks = [[a, b, c, d], [e, f, g, h]].map(u32::from_le_bytes);
    // The wall clocks of two machines differ, so times are shifted. Other clocks are adopted.
    let shift = match own_meaning {
        Meaning::Lru | Meaning::Lrm => own_clocks[0].wrapping_sub(clocks[0]),
        Meaning::Lfu => own_clocks[0].wrapping_sub(clocks[0]) << 8,
        Meaning::Queues | Meaning::Adaptive => {
            keyspace.adopt_access_clocks(clocks);
            0
        }
    };
    let mut hints = Vec::new();
    while let Some(&[a, b, c, len_low, len_high]) = rest.split_off(..5) {
        let key = rest.split_off(..usize::from(u16::from_le_bytes([len_low, len_high])))?;
        hints.push((key, u32::from_le_bytes([a, b, c, 0]).wrapping_add(shift)));
    }
    for hints in hints.chunks(16) {
        keyspace.set_access_bits(db, hints);
    }
    Some(())
}

impl Keyspace {
    fn access_clocks(&self) -> (Meaning, [u32; 2]) {
        match (&self.adaptive, self.policy.access) {
            (Some(adaptive), _) => (Meaning::Adaptive, [adaptive.tick().into(), 0]),
            (None, AccessPolicy::Lru) => (Meaning::Lru, [lru::lru_clock(self.now), 0]),
            (None, AccessPolicy::Lrm) => (Meaning::Lrm, [lru::lru_clock(self.now), 0]),
            (None, AccessPolicy::Lfu) => (Meaning::Lfu, [lru::minutes(self.now), 0]),
            (None, AccessPolicy::Queues) => (Meaning::Queues, self.queues.ticks()),
        }
    }

    fn adopt_access_clocks(&mut self, clocks: [u32; 2]) {
        match &mut self.adaptive {
            Some(adaptive) => adaptive.adopt_tick(clocks[0] as u16),
            None => self.queues.adopt_ticks(clocks),
        }
    }

    fn set_access_bits(&mut self, db: DbIndex, hints: &[(&[u8], u32)]) {
        let hashes: smallvec::SmallVec<[u64; 16]> = hints.iter().map(|hint| self.prefetch_bucket(db, hint.0)).collect();
        for &hash in &hashes {
            self.prefetch_entry(db, hash);
        }
        for (&(key, bits), hash) in hints.iter().zip(hashes) {
            let hash = self.hash_in(db, hash);
            if let Some(mut found) = self.dbs[usize::from(db.0)].get_mut(hash, key) {
                found.entry.set_lru(bits);
            }
        }
    }
}

impl Meaning {
    /// The time of the last access in these bits.
    #[inline]
    fn time(self, bits: u32) -> u32 {
        if matches!(self, Meaning::Lru | Meaning::Lrm) { bits } else { bits >> 8 }
    }

    /// The time from `then` to `now`. The bits of S3-FIFO do not show when they changed, so all keys count as new.
    #[inline]
    fn age(self, now: u32, then: u32) -> u32 {
        now.wrapping_sub(then)
            & match self {
                Meaning::Lru | Meaning::Lrm => 0xff_ffff,
                Meaning::Lfu | Meaning::Adaptive => 0xffff,
                Meaning::Queues => 0,
            }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::hash::KeyOrder;
    use crate::base::time::UnixMillis;
    use crate::keyspace::KeepTtl;
    use crate::storage::{NewValue, Type};

    const DB: DbIndex = DbIndex(1);

    fn filled(seed: u64, now_s: i64) -> Keyspace {
        let mut keyspace = Keyspace::new(3, seed, KeyOrder::BySlot);
        keyspace.now = UnixMillis(now_s * 1000);
        for n in 0..20_000 {
            keyspace.db(DB).set_key(format!("key:{n}").as_bytes(), Type::String, NewValue::Int(n), KeepTtl::Clear);
        }
        keyspace
    }

    fn batches(scan: &mut AccessScan, master: &Keyspace) -> Vec<Vec<u8>> {
        (0..100).filter_map(|_| scan.next_batch(master)).collect()
    }

    #[test]
    fn after_the_first_pass_only_accessed_keys_are_sent_and_the_clocks_may_differ() {
        let (mut master, mut replica, mut scan) = (filled(1, 1000), filled(2, 90_000), AccessScan::default());
        master.now.0 += 50_000;
        let first = batches(&mut scan, &master);
        assert!(scan.has_sent_all() && first.iter().all(|batch| batch.len() < 2 * BATCH_BYTES));
        master.db(DB).lookup_read(b"key:7");
        let second = batches(&mut scan, &master);
        assert_eq!(second.concat().len(), HEADER_BYTES + 5 + b"key:7".len());
        assert!(batches(&mut scan, &master).is_empty());
        first.iter().chain(&second).for_each(|batch| assert!(apply_access_hints(&mut replica, batch).is_some()));
        let idle_ms = |key: &[u8]| lru::idle_ms(replica.inspect(DB, key).unwrap().lru(), replica.now);
        assert_eq!((idle_ms(b"key:7"), idle_ms(b"key:8")), (0, 50_000));
    }

    #[test]
    fn a_damaged_batch_or_one_of_another_policy_changes_no_key() {
        let mut replica = filled(2, 1000);
        let batch = batches(&mut AccessScan::default(), &filled(1, 0)).remove(0);
        assert!(apply_access_hints(&mut replica, &batch[..HEADER_BYTES + 7]).is_none());
        assert!(apply_access_hints(&mut replica, &batch[..HEADER_BYTES - 1]).is_none());
        replica.set_access(AccessPolicy::Lfu);
        assert!(apply_access_hints(&mut replica, &batch).is_none());
    }
}
