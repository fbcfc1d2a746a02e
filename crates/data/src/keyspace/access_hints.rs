//! Copies the access bits of a master's keys to a replica, which does not see its reads. Requests pay nothing: a scan
//! of the table collects the keys whose bits have changed since its last pass. Called by `service::replication`.
//!
//! ```text
//! batch = meaning u8 | two clocks u32 | database u16 | hint*
//! hint  = access bits u24 | key length u16 | key
//! ```
//! Numbers are little endian. The clocks are those to which the bits refer, on the master. Only S3-FIFO uses the
//! second clock.
//!
//! An `AccessScan` is either within a pass or between two. The first pass sends all keys. A later pass begins once any
//! key has been accessed, and sends the keys that were accessed since the previous pass began. A change of the bits'
//! meaning resets the scan to its first pass.
//!
//! The first pass runs at full speed. Later passes advance in proportion to the accesses, so a quiet master does not
//! examine all of its keys again and again to find a few.
//!
//! The bits show the time of an access only coarsely, and under S3-FIFO not at all. The scan therefore also keeps a
//! digest of each small group of keys, and skips the groups that are unchanged since the previous pass.
//!
//! A replica may serve reads of its own, so it merges each hint with the bits that it has.
//!
//! The *access bits* are a key's 24 bits of eviction metadata, which `lru()` returns under every policy. A *segment* is
//! the part of a table that holds one range of hashes. `Queues` stands for S3-FIFO.

use std::collections::BTreeMap;

use super::{AccessPolicy, DbIndex, Keyspace, lru, s3fifo};
use crate::base::{HashSeed, UnixMillis};
use crate::storage::{EntryRef, Table};

/// The size at which a batch is complete. The segment in progress may add to it.
const BATCH_BYTES: usize = 96 << 10;
/// The most and the fewest keys that the scan visits for one batch. Each batch wakes both servers, so a quiet master
/// waits until it may visit the minimum.
const BATCH_KEYS_MAX: usize = 8192;
const BATCH_KEYS_MIN: usize = 2048;
/// The number of keys that the scan may visit for each access. A step without any access counts as one.
const KEYS_PER_ACCESS: usize = 256;
/// Longer keys get no hints.
const KEY_BYTES_MAX: usize = 1024;
const HEADER_BYTES: usize = 11;
/// The number of hints whose keys are prefetched together.
const PREFETCH_KEYS: usize = 16;
/// The number of groups in a segment. A full segment has about a dozen keys in each.
const GROUPS: usize = 32;

/// For each group of a segment, a digest of the names and bits of its recently used keys. A collision loses a hint.
type Digests = [u16; GROUPS];

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct SegmentId {
    db: usize,
    first_hash: u64,
}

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
    /// The digests of the segments that the current pass has visited.
    digests: BTreeMap<SegmentId, Digests>,
    /// The previous pass's digests of the remaining segments.
    previous_digests: BTreeMap<SegmentId, Digests>,
    pace: Pace,
}

/// Converts accesses into keys that the scan may visit.
#[derive(Clone, Copy, Debug, Default)]
struct Pace {
    /// The count of accesses at the previous step.
    accesses: u64,
    credit_keys: usize,
}

impl Pace {
    /// The number of keys to visit in this step, which can be zero. `accesses` is their current count.
    fn next_step(&mut self, accesses: u64, total_keys: usize) -> usize {
        let new_accesses = accesses.wrapping_sub(self.accesses) as usize;
        self.accesses = accesses;
        let earned_keys = new_accesses.max(1).saturating_mul(KEYS_PER_ACCESS);
        // The rest of the current pass and the next pass find every access so far, so more credit is useless.
        let credit_max = 2 * (total_keys + BATCH_KEYS_MAX);
        self.credit_keys = self.credit_keys.saturating_add(earned_keys).min(credit_max);
        if self.credit_keys < BATCH_KEYS_MIN.min(total_keys) { 0 } else { self.credit_keys.min(BATCH_KEYS_MAX) }
    }
}

/// The state at the start of a pass.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Pass {
    meaning: Meaning,
    clock: u32,
    /// A number that changes with every access.
    accesses: u64,
}

/// The meaning of a keyspace's access bits, and the current values of the clocks to which they refer.
#[derive(Clone, Copy)]
struct AccessClocks {
    meaning: Meaning,
    values: [u32; 2],
}

impl AccessClocks {
    /// The first clock, which every policy uses.
    fn primary(self) -> u32 {
        self.values[0]
    }
}

/// The access bits of one key.
struct Hint<'a> {
    key: &'a [u8],
    bits: u32,
}

impl AccessScan {
    /// Have the bits of all keys been sent at least once?
    fn has_sent_all(&self) -> bool {
        self.previous.is_some()
    }

    /// An estimate of the digests' memory. Insertions in ascending order leave the nodes of a B-tree half full.
    pub fn memory_bytes(&self) -> usize {
        let count = self.digests.len() + self.previous_digests.len();
        2 * count * (size_of::<SegmentId>() + size_of::<Digests>())
    }

    /// Advances the scan by one bounded step, and returns a batch of the hints found. None if this step found none,
    /// which does not imply that the pass is complete.
    pub fn next_batch(&mut self, keyspace: &Keyspace) -> Option<Vec<u8>> {
        let clocks = keyspace.access_clocks();
        let latest_pass = self.current.or(self.previous);
        let has_meaning_changed = latest_pass.is_some_and(|pass| pass.meaning != clocks.meaning);
        // After a policy change, the bits are not valid until the keyspace has reset (*renewed*) them for all keys.
        if keyspace.is_renewing_access() || has_meaning_changed {
            *self = AccessScan::default();
            return None;
        }
        let accesses = keyspace.stats.keyspace_hits.wrapping_add(keyspace.dirty);
        if self.current.is_none() {
            let is_unchanged = self.previous.is_some_and(|pass| pass.accesses == accesses);
            if is_unchanged {
                return None;
            }
            self.current = Some(Pass { meaning: clocks.meaning, clock: clocks.primary(), accesses });
        }
        let paced_keys = self.pace.next_step(accesses, keyspace.total_keys());
        let step_keys = if self.has_sent_all() { paced_keys } else { BATCH_KEYS_MAX };
        if step_keys == 0 {
            return None;
        }
        while let Some(db) = keyspace.dbs.get(self.db) {
            if db.table().is_empty() {
                self.advance_to_next_db();
                continue;
            }
            let batch = self.scan_table(db.table(), clocks, keyspace.seed, step_keys);
            let has_hints = batch.len() > HEADER_BYTES;
            return has_hints.then_some(batch);
        }
        // The pass is complete.
        let previous_digests = std::mem::take(&mut self.digests);
        *self = AccessScan { previous: self.current, previous_digests, pace: self.pace, ..AccessScan::default() };
        None
    }

    /// Continues the scan in the current database's table until a batch is complete or the table ends. Returns the
    /// batch, which may consist of its header alone.
    fn scan_table(&mut self, table: &Table, clocks: AccessClocks, seed: HashSeed, step_keys: usize) -> Vec<u8> {
        let meaning = clocks.meaning;
        let now = clocks.primary();
        // The previous pass has already sent the accesses from before its start.
        let age_max = self.previous.map(|pass| meaning.age(now, pass.clock));
        let is_candidate = |entry: EntryRef<'_>| {
            let age = meaning.age(now, meaning.time(entry.lru()));
            let is_new = age_max.is_none_or(|age_max| age <= age_max);
            is_new && entry.key().len() <= KEY_BYTES_MAX
        };
        let mut batch = batch_header(clocks, self.db as u16);
        let mut visited = 0;
        let mut segments = 0;
        // A segment counts like a key, so that empty segments cannot prolong the step.
        while batch.len() < BATCH_BYTES && visited + segments < step_keys {
            segments += 1;
            let mut digests = Digests::default();
            let next_hash = table.for_each_in_segment(self.hash, |entry| {
                visited += 1;
                if is_candidate(entry) {
                    let key_hash = seed.hash(entry.key());
                    digests[group_of(key_hash)] ^= digest_of(key_hash, entry.lru());
                }
            });
            let sent_digests = self.replace_digests(digests);
            if digests != sent_digests {
                table.for_each_in_segment(self.hash, |entry| {
                    if !is_candidate(entry) {
                        return;
                    }
                    let group = group_of(seed.hash(entry.key()));
                    if digests[group] != sent_digests[group] {
                        let hint = Hint { key: entry.key(), bits: entry.lru() };
                        hint.emit(&mut batch);
                    }
                });
            }
            let Some(next_hash) = next_hash else {
                self.advance_to_next_db();
                break;
            };
            self.hash = next_hash;
        }
        self.pace.credit_keys = self.pace.credit_keys.saturating_sub(visited + segments);
        batch
    }

    /// Stores the digests of the current segment, and returns those of the previous pass.
    fn replace_digests(&mut self, digests: Digests) -> Digests {
        let segment = SegmentId { db: self.db, first_hash: self.hash };
        if digests != Digests::default() {
            self.digests.insert(segment, digests);
        }
        self.previous_digests.remove(&segment).unwrap_or_default()
    }

    fn advance_to_next_db(&mut self) {
        self.db += 1;
        self.hash = 0;
    }
}

fn group_of(key_hash: u64) -> usize {
    key_hash as usize % GROUPS
}

/// A key's contribution to the digest of its group.
fn digest_of(key_hash: u64, bits: u32) -> u16 {
    // The keys of a segment share the leading bits of their hashes, so those must not dominate the digest.
    let key_factor = key_hash.rotate_left(32);
    // The high bits of the product depend on all access bits, and in a different way for each key.
    let product = key_factor.wrapping_mul(u64::from(bits) + 1);
    (product >> 48) as u16
}

/// Starts a batch for the database `db`.
fn batch_header(clocks: AccessClocks, db: u16) -> Vec<u8> {
    let mut batch = Vec::with_capacity(HEADER_BYTES);
    batch.push(clocks.meaning as u8);
    for clock in clocks.values {
        batch.extend_from_slice(&clock.to_le_bytes());
    }
    batch.extend_from_slice(&db.to_le_bytes());
    debug_assert_eq!(batch.len(), HEADER_BYTES);
    batch
}

impl Hint<'_> {
    /// Appends this hint to a batch.
    #[inline]
    fn emit(&self, batch: &mut Vec<u8>) {
        let [bits_low, bits_middle, bits_high, _] = self.bits.to_le_bytes();
        let [len_low, len_high] = (self.key.len() as u16).to_le_bytes();
        batch.extend_from_slice(&[bits_low, bits_middle, bits_high, len_low, len_high]);
        batch.extend_from_slice(self.key);
    }
}

/// Merges a batch from the master into the access bits of existing keys. `loaded_at` is when the dataset was loaded.
/// None if the batch is malformed, or for another eviction policy.
pub fn apply_access_hints(keyspace: &mut Keyspace, batch: &[u8], loaded_at: UnixMillis) -> Option<()> {
    let (&meaning, rest) = batch.split_first()?;
    let (&first_clock, rest) = rest.split_first_chunk::<4>()?;
    let (&second_clock, rest) = rest.split_first_chunk::<4>()?;
    let (&db, mut rest) = rest.split_first_chunk::<2>()?;
    let own_clocks = keyspace.access_clocks();
    if meaning != own_clocks.meaning as u8 {
        return None;
    }
    let db = keyspace.index_of(u16::from_le_bytes(db).into())?;
    let master_clocks = [u32::from_le_bytes(first_clock), u32::from_le_bytes(second_clock)];
    let clock_skew = own_clocks.primary().wrapping_sub(master_clocks[0]);
    let correction = match own_clocks.meaning {
        // These bits hold a time on the master's wall clock, which may differ from this machine's. Adding the
        // difference preserves each key's idle time.
        Meaning::Lru | Meaning::Lrm => clock_skew,
        // LFU stores such a time above its 8-bit counter.
        Meaning::Lfu => clock_skew << 8,
        // These policies have logical clocks. The replica aligns them with the master's, so the bits apply unchanged.
        Meaning::Queues | Meaning::Adaptive => {
            keyspace.adopt_access_clocks(master_clocks);
            0
        }
    };
    // All hints are parsed first, so that a malformed batch changes no key.
    let mut hints = Vec::new();
    while let Some(&[bits_low, bits_middle, bits_high, len_low, len_high]) = rest.split_off(..5) {
        let master_bits = u32::from_le_bytes([bits_low, bits_middle, bits_high, 0]);
        let key_len = usize::from(u16::from_le_bytes([len_low, len_high]));
        let key = rest.split_off(..key_len)?;
        // Only the low 24 bits of the sum are stored, so the time wraps around like its clock.
        hints.push(Hint { key, bits: master_bits.wrapping_add(correction) });
    }
    for hints in hints.chunks(PREFETCH_KEYS) {
        keyspace.merge_access_bits(db, hints, loaded_at);
    }
    Some(())
}

impl Keyspace {
    fn access_clocks(&self) -> AccessClocks {
        if let Some(adaptive) = &self.adaptive {
            return AccessClocks { meaning: Meaning::Adaptive, values: [adaptive.tick().into(), 0] };
        }
        match self.policy.access {
            AccessPolicy::Lru => AccessClocks { meaning: Meaning::Lru, values: [lru::lru_clock(self.now), 0] },
            AccessPolicy::Lrm => AccessClocks { meaning: Meaning::Lrm, values: [lru::lru_clock(self.now), 0] },
            AccessPolicy::Lfu => AccessClocks { meaning: Meaning::Lfu, values: [lru::minutes(self.now), 0] },
            AccessPolicy::Queues => AccessClocks { meaning: Meaning::Queues, values: self.queues.ticks() },
        }
    }

    /// Aligns the logical clocks of the adaptive policy or of S3-FIFO with the master's.
    fn adopt_access_clocks(&mut self, clocks: [u32; 2]) {
        match &mut self.adaptive {
            Some(adaptive) => adaptive.adopt_tick(clocks[0] as u16),
            None => self.queues.adopt_ticks(clocks),
        }
    }

    /// Applies the hints whose keys exist. All buckets and then all entries are prefetched first, so that their cache
    /// misses overlap.
    fn merge_access_bits(&mut self, db: DbIndex, hints: &[Hint<'_>], loaded_at: UnixMillis) {
        let mut hashes = smallvec::SmallVec::<u64, PREFETCH_KEYS>::new();
        for hint in hints {
            let hash = self.prefetch_bucket(db, hint.key);
            hashes.push(hash);
        }
        for &hash in &hashes {
            self.prefetch_entry(db, hash);
        }
        for (hint, hash) in hints.iter().zip(hashes) {
            // Convert the hash of the key's name to its hash in this database, which may differ in a pinned database.
            let hash = self.hash_in(db, hash);
            if let Some(mut found) = self.dbs[usize::from(db.0)].get_mut(hash, hint.key) {
                let own = found.entry.read().lru();
                let merged = match (&self.adaptive, self.policy.access) {
                    (Some(adaptive), _) => adaptive.merged(own, hint.bits),
                    (None, AccessPolicy::Queues) => s3fifo::merged(own, hint.bits),
                    (None, AccessPolicy::Lfu) => {
                        lru::merged_frequency(own, hint.bits, &self.policy, self.now, loaded_at)
                    }
                    (None, AccessPolicy::Lru | AccessPolicy::Lrm) => {
                        lru::merged_time(own, hint.bits, self.now, loaded_at)
                    }
                };
                found.entry.set_lru(merged);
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
        // The clocks wrap around after 24 or 16 bits.
        let clock_mask = match self {
            Meaning::Lru | Meaning::Lrm => 0xff_ffff,
            Meaning::Lfu | Meaning::Adaptive => 0xffff,
            Meaning::Queues => 0,
        };
        now.wrapping_sub(then) & clock_mask
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::KeyOrder;
    use crate::keyspace::KeepTtl;
    use crate::storage::{NewValue, Type};

    const DB: DbIndex = DbIndex(1);
    const LOADED_AT: UnixMillis = UnixMillis(90_000_000);

    fn filled(seed: u64, now_s: i64) -> Keyspace {
        let mut keyspace = Keyspace::new(3, seed, KeyOrder::BySlot);
        keyspace.now = UnixMillis(now_s * 1000);
        for n in 0..20_000 {
            keyspace.db(DB).set_value(format!("key:{n}").as_bytes(), Type::String, NewValue::Int(n), KeepTtl::Clear);
        }
        keyspace
    }

    fn batches(scan: &mut AccessScan, master: &Keyspace) -> Vec<Vec<u8>> {
        (0..300).filter_map(|_| scan.next_batch(master)).collect()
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
        for batch in first.iter().chain(&second) {
            assert!(apply_access_hints(&mut replica, batch, LOADED_AT).is_some());
        }
        let idle_ms = |key: &[u8]| lru::idle_ms(replica.inspect(DB, key).unwrap().lru(), replica.now);
        assert_eq!((idle_ms(b"key:7"), idle_ms(b"key:8")), (0, 50_000));
    }

    #[test]
    fn equal_changes_of_two_keys_in_one_segment_do_not_cancel_out() {
        // In a table of 50 million keys, the hashes in a segment share about this many leading bits.
        const SHARED_BITS: u32 = 17;
        let seed = HashSeed::new(1);
        let digest_change = |key: u32| {
            let key_hash = 0xabcd << 48 | seed.hash(&key.to_le_bytes()) >> SHARED_BITS;
            digest_of(key_hash, s3fifo::UNKNOWN) ^ digest_of(key_hash, s3fifo::used(s3fifo::UNKNOWN))
        };
        let cancelled = (0..1000).filter(|&key| digest_change(key) == digest_change(key + 1000)).count();
        assert!(cancelled < 10, "{cancelled} of 1000 pairs");
    }

    #[test]
    fn a_damaged_batch_or_one_of_another_policy_changes_no_key() {
        let mut replica = filled(2, 1000);
        let batch = batches(&mut AccessScan::default(), &filled(1, 0)).remove(0);
        assert!(apply_access_hints(&mut replica, &batch[..HEADER_BYTES + 7], LOADED_AT).is_none());
        assert!(apply_access_hints(&mut replica, &batch[..HEADER_BYTES - 1], LOADED_AT).is_none());
        replica.set_access(AccessPolicy::Lfu);
        assert!(apply_access_hints(&mut replica, &batch, LOADED_AT).is_none());
    }

    #[test]
    fn a_later_pass_is_slow_after_one_access_and_at_full_speed_after_many() {
        let steps_after = |reads: usize| {
            let mut master = filled(1, 1000);
            let mut scan = AccessScan::default();
            batches(&mut scan, &master);
            for _ in 0..reads {
                master.db(DB).lookup_read(b"key:7");
            }
            let is_complete = |_: &usize| {
                scan.next_batch(&master);
                scan.current.is_none()
            };
            (1..1000).find(is_complete).expect("the pass completes")
        };
        assert!(steps_after(1) > 100);
        assert!(steps_after(200) < 10);
    }

    #[test]
    fn a_quiet_master_sends_few_batches() {
        let mut master = filled(1, 1000);
        let mut scan = AccessScan::default();
        batches(&mut scan, &master);
        master.now = UnixMillis(master.now.0 + 10_000);
        for number in 0..2000 {
            master.db(DB).lookup_read(format!("key:{number}").as_bytes());
        }
        // Only the accesses from here on earn credit.
        scan.pace = Pace { accesses: master.stats.keyspace_hits + master.dirty, credit_keys: 0 };
        let batch_count = (0..80).filter_map(|_| scan.next_batch(&master)).count();
        assert!((5..=10).contains(&batch_count), "{batch_count}");
    }
}
