//! Finding the expired keys of a table, without memory per key.
//!
//! A segment's hash range has twelve *stripes* of about 25 keys. The segment's header holds a lower bound of the expiry
//! times in each stripe, and the table's `ExpiryIndex` orders the segments by their earliest bound.
//!
//! A write lowers a bound only if its key becomes the first of the stripe to expire. Deleting a key or extending its TTL
//! leaves the bound too low, until its time comes and the stripe is scanned. **A segment is in the index exactly while
//! one of its keys has an expiry.**

use smallvec::SmallVec;

use super::super::entry::{EntryMut, EntryRef, RawEntry};
use super::super::prefetch::prefetch;
use super::segment::{Header, OVERFLOW, SegmentPtr};
use super::{Table, growth::DEPTH_MAX};
use crate::base::Rng;

const STRIPES: usize = 12;
/// The number of segments whose cache misses overlap in `take_expired`.
const BATCH: usize = 8;
/// The offset of a stripe in which no key expires.
const NEVER: u32 = u32::MAX;

/// The lower bounds of a segment's stripes. Meaningful only while the segment has expiring keys.
#[derive(Clone, Copy)]
pub(super) struct Bounds {
    first: i64,
    /// Milliseconds after `first`. Larger offsets saturate, which costs one scan in 49 days.
    offsets: [u32; STRIPES],
}

impl Table {
    /// Sets or removes the expiry of a key. Returns the previous expiry, or None if the key does not exist.
    pub fn set_expire(&mut self, hash: u64, key: &[u8], expire: Option<i64>) -> Option<Option<i64>> {
        let position = self.find(hash, |entry| entry.key() == key)?;
        let old = self.entry_at(position).expire_at();
        // SAFETY: the slot is occupied by a live entry, borrowed with self.
        unsafe { EntryMut::from_slot(self.slot_at(position)) }.set_expire(expire);
        match (old, expire) {
            (None, Some(at)) => self.add_expiry(position.segment, hash, at),
            (Some(_), None) => self.remove_expiry(position.segment, hash),
            (Some(old), Some(at)) if at < old => self.lower_bound(position.segment, hash, at),
            _ => {}
        }
        Some(old)
    }

    /// A time at or before the earliest expiry; None if no key expires.
    #[inline]
    pub fn next_due(&self) -> Option<i64> {
        self.expiries.next_due()
    }

    /// Visits up to `limit` keys that expire at or before `now`. The caller must then remove them. The work is
    /// proportional to `limit`, so more may remain: `next_due` shows that.
    pub fn take_expired(&mut self, now: i64, limit: usize, mut visit: impl FnMut(EntryRef<'_>)) {
        let mut keys_left = limit;
        let mut stripes_left = limit;
        let mut due = Vec::new();
        while keys_left.min(stripes_left) > 0 && self.next_due().is_some_and(|at| at <= now) {
            due.clear();
            self.expiries.pop_due(now, BATCH.min(keys_left), &mut due);
            let hashes = || due.iter().map(|&(_, prefix)| prefix << (64 - DEPTH_MAX));
            for hash in hashes() {
                prefetch(self.directories.find(hash).0.header().as_ptr().cast());
            }
            for hash in hashes() {
                let (segment, _) = self.directories.find(hash);
                let mut bounds = self.header(segment).bounds.all();
                for (stripe, bound) in bounds.iter_mut().enumerate() {
                    if keys_left.min(stripes_left) > 0 && bound.is_some_and(|at| at <= now) {
                        stripes_left -= 1;
                        *bound = self.scan_stripe(hash, stripe, now, &mut keys_left, &mut visit);
                    }
                }
                self.header_mut(segment).bounds = Bounds::of(bounds);
                self.list(segment, hash);
            }
        }
    }

    /// Visits the expiring keys of random segments, until at least `count` were visited. All expiring keys are equally
    /// likely to be among them, however unevenly they are spread.
    pub fn sample_expiring<'t>(&'t self, rng: &mut Rng, count: usize, mut visit: impl FnMut(EntryRef<'t>)) {
        if self.expiries.is_empty() {
            return;
        }
        let mut indexes: Vec<usize> = (0..count).map(|_| rng.below(self.expiries.len() as u64) as usize).collect();
        indexes.sort_unstable();
        let mut prefixes: Vec<u64> = self.expiries.select(indexes).map(|(_, prefix)| prefix).collect();
        let mut seen = 0;
        while seen < count && !prefixes.is_empty() {
            let hash = prefixes.swap_remove(rng.below(prefixes.len() as u64) as usize) << (64 - DEPTH_MAX);
            let (segment, depth) = self.directories.find(hash);
            let bounds = self.header(segment).bounds.all();
            for stripe in (0..STRIPES).filter(|&stripe| bounds[stripe].is_some()) {
                for entry in self.entries_near(hash, stripe).filter(|entry| entry.expire_at().is_some()) {
                    if stripe_of(self.hasher.hash_near(hash, entry.key()), depth) == stripe {
                        seen += 1;
                        visit(entry);
                    }
                }
            }
        }
    }

    /// The memory of the index of segments, in bytes.
    pub fn expiry_index_bytes(&self) -> usize {
        self.expiries.memory_bytes()
    }

    /// Visits a stripe's expired keys while `keys_left` is positive. Returns the earliest expiry of its other keys.
    fn scan_stripe(
        &self,
        hash: u64,
        stripe: usize,
        now: i64,
        keys_left: &mut usize,
        visit: &mut impl FnMut(EntryRef<'_>),
    ) -> Option<i64> {
        let depth = self.directories.find(hash).1;
        let mut earliest = None;
        for entry in self.entries_near(hash, stripe) {
            // Few keys pass this filter, so few are hashed.
            let Some(at) = entry.expire_at().filter(|&at| earliest.is_none_or(|earliest| at < earliest)) else {
                continue;
            };
            if stripe_of(self.hasher.hash_near(hash, entry.key()), depth) != stripe {
                continue;
            }
            if at <= now && *keys_left > 0 {
                *keys_left -= 1;
                visit(entry);
            } else {
                earliest = Some(at);
            }
        }
        earliest
    }

    /// The prefetched entries of all buckets that can hold keys of this stripe of the segment of `hash`.
    fn entries_near(&self, hash: u64, stripe: usize) -> impl Iterator<Item = EntryRef<'_>> {
        let (segment, _) = self.directories.find(hash);
        let buckets = usize::from(segment.buckets());
        let first = stripe * buckets / STRIPES;
        let last = ((stripe + 1) * buckets - 1) / STRIPES;
        for index in first..=last {
            prefetch(segment.bucket(index).cast());
        }
        let mut entries = SmallVec::<RawEntry, 64>::new();
        for index in first..first + buckets {
            // SAFETY: buckets of a directory's segment are live, and `&self` excludes writers.
            let bucket = unsafe { &*segment.bucket(if index < buckets { index } else { index - buckets }) };
            for raw in bucket.slots.iter().flatten() {
                prefetch(raw.as_ptr());
                entries.push(*raw);
            }
            if index >= last && bucket.meta & OVERFLOW == 0 {
                break;
            }
        }
        // SAFETY: entries in slots are live.
        entries.into_iter().map(|raw| unsafe { EntryRef::from_raw(raw) })
    }

    /// Records that a key of this segment has received an expiry.
    #[inline]
    pub(super) fn add_expiry(&mut self, segment: SegmentPtr, hash: u64, at: i64) {
        let header = self.header_mut(segment);
        if header.expiring > 0 {
            header.expiring += 1;
            return self.lower_bound(segment, hash, at);
        }
        header.add_expiry(hash, at);
        self.list(segment, hash);
    }

    /// Records that a key of this segment has lost its expiry, or was removed.
    #[inline]
    pub(super) fn remove_expiry(&mut self, segment: SegmentPtr, hash: u64) {
        if self.header(segment).expiring == 1 {
            self.unlist(segment, hash);
        }
        self.header_mut(segment).expiring -= 1;
    }

    #[inline]
    fn lower_bound(&mut self, segment: SegmentPtr, hash: u64, at: i64) {
        let header = self.header(segment);
        let stripe = stripe_of(hash, header.depth);
        let is_first = at < header.bounds.first;
        if is_first {
            self.unlist(segment, hash);
        }
        self.header_mut(segment).bounds.lower(stripe, at);
        if is_first {
            self.list(segment, hash);
        }
    }

    /// Adds the segment of `hash` to the index, if it has expiring keys.
    pub(super) fn list(&mut self, segment: SegmentPtr, hash: u64) {
        if let Some((at, prefix)) = self.header(segment).record(hash) {
            self.expiries.insert(at, prefix);
        }
    }

    /// Removes the segment of `hash` from the index, before its earliest bound changes or it leaves the table.
    pub(super) fn unlist(&mut self, segment: SegmentPtr, hash: u64) {
        if let Some((at, prefix)) = self.header(segment).record(hash) {
            let was_listed = self.expiries.remove(at, prefix);
            debug_assert!(was_listed, "a segment with expiring keys is in the index");
        }
    }

    #[inline]
    fn header(&self, segment: SegmentPtr) -> &Header {
        // SAFETY: callers pass live segments of this table, and `&self` excludes writers.
        unsafe { segment.header().as_ref() }
    }

    #[inline]
    fn header_mut(&mut self, segment: SegmentPtr) -> &mut Header {
        // SAFETY: callers pass live segments of this table, and `&mut self` makes the access exclusive.
        unsafe { segment.header().as_mut() }
    }
}

impl Header {
    /// Counts an expiring key of a segment that is not in the index.
    #[inline]
    pub(super) fn add_expiry(&mut self, hash: u64, at: i64) {
        if self.expiring == 0 {
            self.bounds = Bounds { first: at, offsets: [NEVER; STRIPES] };
        }
        self.expiring += 1;
        self.bounds.lower(stripe_of(hash, self.depth), at);
    }

    /// The segment's record in the index: its earliest bound, and the prefix that its hashes share.
    fn record(&self, hash: u64) -> Option<(i64, u64)> {
        (self.expiring > 0).then(|| (self.bounds.first, (hash & !(u64::MAX >> self.depth)) >> (64 - DEPTH_MAX)))
    }
}

impl Bounds {
    fn of(all: [Option<i64>; STRIPES]) -> Bounds {
        let first = all.into_iter().flatten().min().unwrap_or(i64::MAX);
        Bounds { first, offsets: all.map(|bound| bound.map_or(NEVER, |at| offset(at.abs_diff(first)))) }
    }

    fn all(&self) -> [Option<i64>; STRIPES] {
        self.offsets.map(|offset| (offset != NEVER).then(|| self.first + i64::from(offset)))
    }

    #[inline]
    fn lower(&mut self, stripe: usize, at: i64) {
        if at < self.first {
            let mut all = self.all();
            all[stripe] = Some(at);
            *self = Bounds::of(all);
        } else {
            self.offsets[stripe] = self.offsets[stripe].min(offset(at.abs_diff(self.first)));
        }
    }
}

#[inline]
fn offset(ms: u64) -> u32 {
    ms.min(u64::from(NEVER - 1)) as u32
}

/// Like `SegmentPtr::home`, so that stripes and buckets are in the same order.
#[inline]
fn stripe_of(hash: u64, depth: u32) -> usize {
    (((hash.wrapping_shl(depth) >> 32) * STRIPES as u64) >> 32) as usize
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use super::*;
    use crate::base::{HashSeed, KeyHasher, KeyOrder, Slot};
    use crate::storage::{NewValue, Type};

    fn new_table(order: KeyOrder) -> Table {
        Table::new(KeyHasher::new(HashSeed::new(5), order))
    }

    fn set(table: &mut Table, key: &[u8], expire: Option<i64>) {
        let hash = table.hash(key);
        if table.set_expire(hash, key, expire).is_none() {
            table.insert(hash, key, NewValue::Int(1), Type::String, expire, 0);
        }
    }

    fn expire(table: &mut Table, now: i64, limit: usize) -> Vec<Vec<u8>> {
        let mut keys = Vec::new();
        table.take_expired(now, limit, |entry| keys.push(entry.key().to_vec()));
        for key in keys.iter() {
            assert!(table.remove(table.hash(key), key).is_some());
        }
        assert!(keys.len() <= limit);
        keys
    }

    fn check_bounds(table: &Table) {
        let (mut records, mut counts) = (BTreeSet::new(), BTreeMap::new());
        table.for_each(|entry| {
            let (Some(at), hash) = (entry.expire_at(), table.hash(entry.key())) else { return };
            let header = table.header(table.directories.find(hash).0);
            assert!(header.bounds.all()[stripe_of(hash, header.depth)].is_some_and(|bound| bound <= at));
            records.insert(header.record(hash).unwrap());
            counts.entry(header.record(hash)).or_insert((header.expiring, 0)).1 += 1;
        });
        assert!(counts.values().all(|(noted, counted)| noted == counted));
        assert_eq!(table.expiries.len(), records.len());
        assert_eq!(table.expiries.select(0..records.len()).collect::<BTreeSet<_>>(), records);
    }

    #[test]
    fn exactly_the_expired_keys_are_found_while_the_table_grows_and_shrinks() {
        let mut rng = Rng::new(7);
        let steps = if cfg!(miri) { 100 } else { 12_000 };
        for (order, ttl_max) in [(KeyOrder::ByHash, 20_000), (KeyOrder::BySlot, 20_000), (KeyOrder::ByHash, 1 << 62)] {
            let (mut table, mut model) = (new_table(order), BTreeMap::new());
            for now in 0..4 * steps {
                let n = rng.below(steps as u64 / 2);
                let key = if n.is_multiple_of(4) { format!("key:{n}") } else { format!("{{tag}}:{n}") }.into_bytes();
                if now / steps % 2 == 1 && rng.below(20) > 0 {
                    assert_eq!(table.remove(table.hash(&key), &key).is_some(), model.remove(&key).is_some());
                } else {
                    let at = (rng.below(5) > 0).then(|| now + (rng.below(ttl_max) >> (rng.below(3) * 25)) as i64);
                    set(&mut table, &key, at);
                    model.insert(key, at);
                }
                for key in expire(&mut table, now, rng.below(3) as usize * usize::from(now % 7 == 0)) {
                    assert!(model.remove(&key).flatten().is_some_and(|at| at <= now));
                }
                if now % 499 == 0 {
                    check_bounds(&table);
                    while table.next_due().is_some_and(|at| at <= now) {
                        for key in expire(&mut table, now, 5).iter() {
                            assert!(model.remove(key).is_some());
                        }
                    }
                    assert!(model.values().flatten().all(|&at| at > now));
                }
            }
        }
    }

    #[test]
    fn extended_ttls_cost_bounded_steps_and_no_key() {
        let mut table = new_table(KeyOrder::ByHash);
        for at in [10, 1_000_000] {
            (0..3000).for_each(|n| set(&mut table, format!("{n}").as_bytes(), Some(at)));
        }
        let mut steps = 0;
        while table.next_due() == Some(10) {
            assert!(expire(&mut table, 10, 4).is_empty());
            steps += 1;
        }
        assert_eq!((steps, table.next_due()), (table.segment_count * STRIPES / 4, Some(1_000_000)));
    }

    #[test]
    fn expiries_follow_a_slot_and_leave_with_drained_keys() {
        let (mut from, mut to) = (new_table(KeyOrder::BySlot), new_table(KeyOrder::BySlot));
        for n in 0..2000 {
            set(&mut from, format!("{{tag}}:{n}").as_bytes(), Some(n));
            set(&mut from, format!("{{other}}:{n}").as_bytes(), Some(n + 5));
        }
        to.adopt_slot(&mut from, Slot::of_key(b"tag"));
        [&from, &to].into_iter().for_each(check_bounds);
        assert_eq!((to.next_due(), from.next_due()), (Some(0), Some(5)));
        let mut cursor = 0;
        while !to.is_empty() {
            cursor = to.drain_segment(cursor, drop);
            check_bounds(&to);
        }
        assert_eq!(to.next_due(), None);
    }

    #[test]
    fn keys_under_one_hash_tag_are_sampled_as_often_as_others() {
        let (mut table, mut rng) = (new_table(KeyOrder::BySlot), Rng::new(1));
        for n in 0..1000 {
            set(&mut table, format!("{{tag}}:{n}").as_bytes(), Some(1));
            set(&mut table, format!("key:{n}").as_bytes(), Some(2));
            set(&mut table, format!("persistent:{n}").as_bytes(), None);
        }
        let mut counts = [0; 3];
        for _ in 0..if cfg!(miri) { 0 } else { 2000 } {
            table.sample_expiring(&mut rng, 20, |entry| counts[entry.expire_at().unwrap() as usize] += 1);
        }
        assert!(counts[1] * 2 <= counts[2] * 3 && counts[2] * 2 <= counts[1] * 3, "{counts:?}");
    }
}
