//! `Dict`: a large set or hash. Extendible hashing (`directory`) over packed segments (`segment`).
//!
//! Cloning costs a few reference count increments, regardless of size. A later write copies the nodes on the path to
//! the segment that it changes, and that segment. No step rehashes more than one segment of 64 entries.
//!
//! Fields that expire are also listed in order of time, in a tree of (expiry, hash) that exists only while there are any.

mod entry;
mod segment;

use super::cursor::{SHORT_CURSOR_BITS, is_short};
use super::directory::{Directory, Segment, end_of, keep_least};
use super::mover::{Mover, NodePlace};
use super::zset::score_tree::ScoreTree;
use crate::base::{HashSeed, Rng};
use segment::{DEPTH_MAX, DictSegment, Role, Upsert};

pub use entry::FieldRef;

/// The maximum number of empty segments that one call of `scan` skips, in addition to the requested count.
const SCAN_EMPTY_MAX: usize = 16;
/// The earliest expiry time that can be stored; earlier times are clamped to it. Segments reserve the next lower number
/// for "no expiry".
const EXPIRY_MIN: i64 = i64::MIN + 1;
const POSITION_SHIFT: u32 = 64 - DEPTH_MAX;

/// A dictionary of byte strings. Set elements are fields with an empty value.
#[derive(Clone)]
pub struct Dict {
    directory: Directory<DictSegment>,
    seed: HashSeed,
    /// An index of the fields that expire, as (expiry, hash) pairs.
    due: Option<Box<ScoreTree>>,
}

/// A position in the order of `Dict::iter`, valid while the dictionary does not change. The default is the start.
#[derive(Clone, Copy, Default)]
pub struct DictCursor {
    /// The first hash of the current segment. `index` is the position within that segment.
    hash: u64,
    index: usize,
}

impl Dict {
    /// Creates an empty dictionary that hashes its fields with `seed`.
    pub fn new(seed: HashSeed) -> Dict {
        Dict { directory: Directory::new(DictSegment::new()), seed, due: None }
    }

    /// Creates an empty dictionary whose first segment takes these fields and values without a reallocation.
    pub(crate) fn sized_for<'a>(pairs: impl Iterator<Item = (&'a [u8], &'a [u8])>, seed: HashSeed) -> Dict {
        Dict { directory: Directory::new(DictSegment::sized_for(pairs)), seed, due: None }
    }

    /// Number of fields.
    #[inline]
    pub fn len(&self) -> usize {
        self.directory.element_count() as usize
    }

    /// Is there no field?
    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The field as it is stored.
    #[inline]
    pub fn get(&self, field: &[u8]) -> Option<FieldRef<'_>> {
        let hash = self.seed.hash(field);
        let segment = self.directory.segment(hash);
        segment.find(hash, field).map(|index| segment.entry(index))
    }

    /// Prefetches what lookups of these fields read.
    pub(super) fn prefetch(&self, fields: &[&[u8]]) {
        let hashes = || fields.iter().map(|field| self.seed.hash(field));
        for hash in hashes() {
            self.directory.segment(hash).prefetch_tags();
        }
        for hash in hashes() {
            self.directory.segment(hash).prefetch_entry(hash);
        }
    }

    /// Is there such a field?
    #[inline]
    pub(crate) fn contains(&self, field: &[u8]) -> bool {
        let hash = self.seed.hash(field);
        self.directory.segment(hash).find(hash, field).is_some()
    }

    /// Sets a field's value and expiry (Unix time in milliseconds, or `None` for no expiry). True if the field is new.
    pub fn insert(&mut self, field: &[u8], value: &[u8], expire_at: Option<i64>) -> bool {
        let hash = self.seed.hash(field);
        let expire_at = expire_at.map(|at| at.max(EXPIRY_MIN));
        let mut role = if self.directory.has_one_segment() { Role::Only } else { Role::Ordinary };
        loop {
            match self.directory.segment_mut(hash).upsert(role, hash, FieldRef { field, value, expire_at }) {
                Upsert::Added => {
                    self.directory.adjust(hash, 1);
                    self.move_due(hash, None, expire_at);
                    return true;
                }
                Upsert::Replaced(old) => {
                    self.move_due(hash, old, expire_at);
                    return false;
                }
                Upsert::Full => role = if self.split(hash) { Role::Ordinary } else { Role::Deepest },
            }
        }
    }

    /// Gives the field another expiry, or none. False if there is no such field.
    pub(crate) fn set_expire(&mut self, field: &[u8], expire_at: Option<i64>) -> bool {
        let hash = self.seed.hash(field);
        let expire_at = expire_at.map(|at| at.max(EXPIRY_MIN));
        let Some(old) = self.get(field).map(|entry| entry.expire_at) else { return false };
        if old == expire_at {
            return true;
        }
        let mut deepest = false;
        loop {
            let segment = self.directory.segment_mut(hash);
            let Some(index) = segment.find(hash, field) else { return false };
            if segment.set_expire(index, expire_at, deepest) {
                self.move_due(hash, old, expire_at);
                return true;
            }
            deepest = !self.split(hash);
        }
    }

    /// Removes the field. False if there is no such field.
    pub fn remove(&mut self, field: &[u8]) -> bool {
        let hash = self.seed.hash(field);
        let Some(index) = self.directory.segment(hash).find(hash, field) else { return false };
        self.remove_at(hash, index);
        true
    }

    /// Frees the spare capacity of all segments.
    pub fn shrink_to_fit(&mut self) {
        let mut next = Some(0);
        while let Some(hash) = next {
            self.directory.segment_mut(hash).shrink_to_fit();
            next = end_of(hash, self.directory.covering(hash).1);
        }
    }

    /// All fields in order of their hashes' leading bits.
    pub fn iter(&self) -> impl Iterator<Item = FieldRef<'_>> {
        self.directory.segments_from(0).flat_map(DictSegment::iter)
    }

    /// Visits fields and advances `cursor` past them, until `visit` returns false or none is left.
    pub fn visit_from(&self, cursor: &mut DictCursor, mut visit: impl FnMut(FieldRef<'_>) -> bool) {
        let mut current = self.directory.covering(cursor.hash);
        loop {
            let (segment, depth) = current;
            let next = end_of(cursor.hash, depth).map(|hash| (hash, self.directory.covering(hash)));
            if let Some((_, (segment, _))) = next {
                segment.prefetch_refs();
            }
            for field in segment.iter().skip(cursor.index) {
                cursor.index += 1;
                if !visit(field) {
                    return;
                }
            }
            let Some((hash, next)) = next else { return };
            *cursor = DictCursor { hash, index: 0 };
            current = next;
        }
    }

    /// Visits all fields, and frees them during the traversal: see `Directory::consume`.
    pub fn consume(self, mut visit: impl FnMut(FieldRef<'_>)) {
        drop(self.due);
        self.directory.consume(&mut |segment| segment.iter().for_each(&mut visit));
    }

    /// Visits about `count` fields from `cursor`, and returns the next cursor. A scan starts and ends with cursor 0. A
    /// field that exists throughout a scan is visited, despite concurrent insertions and removals.
    ///
    /// The cursor is a position in the order of hashes: their 48 leading bits. All fields of smaller positions have
    /// been visited. Splits and merges move fields between segments but never change a position.
    ///
    /// Clients see only the leading bits of a position (`storage::cursor`).
    pub fn scan(&self, cursor: u64, count: usize, visit: impl FnMut(FieldRef<'_>)) -> u64 {
        const SHIFT: u32 = DEPTH_MAX - SHORT_CURSOR_BITS;
        let position = if is_short(cursor) { cursor << SHIFT } else { cursor };
        self.scan_aligned(position, count, (1 << SHIFT) - 1, visit) >> SHIFT
    }

    /// Like `scan`, but stops only at a position whose `low_bits` are zero.
    fn scan_aligned(&self, cursor: u64, count: usize, low_bits: u64, mut visit: impl FnMut(FieldRef<'_>)) -> u64 {
        let mut position = cursor & ((1 << DEPTH_MAX) - 1);
        let mut visited = 0;
        let mut passed = 0;
        let count = count.max(1);
        let mut order = Vec::with_capacity(segment::ENTRIES_MAX);
        loop {
            let (segment, depth) = self.directory.covering(position << POSITION_SHIFT);
            order.clear();
            let places = segment.iter().enumerate().map(|(i, e)| (self.seed.hash(e.field) >> POSITION_SHIFT, i));
            order.extend(places.filter(|place| place.0 >= position));
            let first_left = keep_least(&mut order, count.saturating_sub(visited), low_bits);
            for &(_, index) in &order {
                visit(segment.entry(index));
            }
            visited += order.len();
            if let Some(position) = first_left {
                return position;
            }
            let Some(next) = end_of(position << POSITION_SHIFT, depth) else { return 0 };
            position = next >> POSITION_SHIFT;
            passed += 1;
            let is_enough = visited >= count || passed >= count.saturating_add(SCAN_EMPTY_MAX);
            if is_enough && position & low_bits == 0 {
                return position;
            }
        }
    }

    /// The field at `index`, in an arbitrary order that is stable until the next write.
    pub fn nth(&self, index: u64) -> Option<FieldRef<'_>> {
        let (segment, index) = self.directory.nth(index)?;
        Some(segment.entry(index))
    }

    /// A uniformly random field.
    pub fn random(&self, rng: &mut Rng) -> Option<FieldRef<'_>> {
        if self.is_empty() {
            return None;
        }
        let (segment, index) = self.directory.nth(rng.below(self.directory.element_count()))?;
        Some(segment.entry(index))
    }

    /// Removes a uniformly random field, after passing it to `visit`.
    pub fn take_random<R>(&mut self, rng: &mut Rng, visit: impl FnOnce(FieldRef<'_>) -> R) -> Option<R> {
        if self.is_empty() {
            return None;
        }
        let (segment, index) = self.directory.nth(rng.below(self.directory.element_count()))?;
        let entry = segment.entry(index);
        let hash = self.seed.hash(entry.field);
        let result = visit(entry);
        self.remove_at(hash, index);
        Some(result)
    }

    /// The earliest expiry of any field, in milliseconds since the epoch; rounded to 53 bits of precision, which is exact for
    /// the next 285,000 years.
    pub fn next_expiry(&self) -> Option<i64> {
        self.due.as_ref()?.first().map(|(at, _)| at as i64)
    }

    /// The number of fields whose expiry is not before `now`, including those without one. It takes logarithmic time.
    pub fn unexpired_len(&self, now: i64) -> usize {
        let Some(due) = &self.due else { return self.len() };
        let expired = due.partition_point(|at, _| at < now as f64);
        self.len().saturating_sub(expired as usize)
    }

    /// Removes up to `limit` fields whose expiry is `now` or earlier, in order of time, passing each to `visit`.
    /// Returns how many were removed: less than `limit` means that no more are due.
    pub(crate) fn pop_due(&mut self, now: i64, limit: usize, mut visit: impl FnMut(FieldRef<'_>)) -> usize {
        let mut popped = 0;
        while popped < limit {
            let Some(due) = &mut self.due else { break };
            let Some((at, member)) = due.first().filter(|&(at, _)| at <= now as f64) else { break };
            let mut eight = [0; 8];
            eight.copy_from_slice(member);
            let hash = u64::from_be_bytes(eight);
            let segment = self.directory.segment(hash);
            let is_it =
                |e: FieldRef<'_>| e.expire_at.is_some_and(|e| e as f64 == at) && self.seed.hash(e.field) == hash;
            let Some(index) = segment.iter().position(is_it) else {
                // Two fields with the same hash and expiry share one record in `due`. No field matches this record any
                // more, so remove it.
                due.remove(at, &eight);
                continue;
            };
            visit(segment.entry(index));
            self.remove_at(hash, index);
            popped += 1;
        }
        popped
    }

    /// Defragments a few nodes, starting at the cursor `place`. Returns the next cursor, or None at the end.
    pub(super) fn move_nodes(&mut self, place: NodePlace, mover: &mut Mover) -> Option<NodePlace> {
        let next = match (place.tree, &mut self.due) {
            (0, _) => self.directory.move_nodes(place.path, mover),
            (_, Some(due)) => due.move_nodes(place.path, mover),
            (_, None) => None,
        };
        place.after(next, 2)
    }

    /// Defragments all nodes at once.
    pub fn defragment(&mut self) {
        let mut mover = Mover::default();
        let mut next = Some(NodePlace::default());
        while let Some(place) = next {
            next = self.move_nodes(place, &mut mover);
        }
    }

    /// Bytes of all allocations: exact for small dictionaries, an estimate from a sample for large ones.
    pub fn memory_bytes(&self) -> usize {
        size_of::<Dict>() + self.directory.memory_bytes() + self.due.as_ref().map_or(0, |due| due.memory_bytes())
    }

    /// Like `memory_bytes`, from at most `samples` segments.
    pub(super) fn sampled_bytes(&self, samples: usize) -> usize {
        let due_bytes = self.due.as_ref().map_or(0, |due| due.sampled_bytes(samples));
        size_of::<Dict>() + self.directory.sampled_bytes(samples) + due_bytes
    }

    /// Panics if an invariant of the structure is violated.
    pub fn check_invariants(&self) {
        let mut expiring = 0;
        self.directory.check_invariants(&mut |segment, prefix, depth| {
            segment.check_invariants(self.seed, prefix, depth);
            for entry in segment.iter() {
                let Some(at) = entry.expire_at else { continue };
                expiring += 1;
                let hash = self.seed.hash(entry.field).to_be_bytes();
                assert!(self.due.as_ref().is_some_and(|due| due.contains(at as f64, &hash)));
            }
        });
        assert_eq!(self.due.as_ref().map_or(0, |due| due.len()), expiring);
        if let Some(due) = &self.due {
            due.check_invariants();
        }
    }

    fn split(&mut self, hash: u64) -> bool {
        let seed = self.seed;
        self.directory.split(hash, |segment, bit| segment.part(bit, seed))
    }

    fn remove_at(&mut self, hash: u64, index: usize) {
        let segment = self.directory.segment_mut(hash);
        let expire_at = segment.entry(index).expire_at;
        segment.remove(index);
        let may_merge = segment.is_sparse();
        self.directory.adjust(hash, -1);
        if may_merge {
            self.directory.merge(hash, DictSegment::fits_with, DictSegment::absorb);
        }
        self.move_due(hash, expire_at, None);
    }

    #[inline]
    fn move_due(&mut self, hash: u64, old: Option<i64>, new: Option<i64>) {
        if old != new {
            self.list_due(hash, old, new);
        }
    }

    #[cold]
    fn list_due(&mut self, hash: u64, old: Option<i64>, new: Option<i64>) {
        let due = self.due.get_or_insert_default();
        let hash = hash.to_be_bytes();
        if let Some(old) = old {
            due.remove(old as f64, &hash);
        }
        if let Some(new) = new {
            due.insert(new as f64, &hash);
        }
        if due.is_empty() {
            self.due = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use super::*;

    type Model = BTreeMap<Vec<u8>, (Vec<u8>, Option<i64>)>;

    fn bytes_of(rng: &mut Rng, prefix: &str, spread: u64) -> Vec<u8> {
        let mut bytes = format!("{prefix}{}", rng.below(spread)).into_bytes();
        let pad = match rng.below(100) {
            0 => 400 + rng.below(300),
            1..5 => rng.below(200),
            _ => 0,
        };
        bytes.resize(bytes.len() + pad as usize, b'-');
        bytes
    }

    fn assert_same(dict: &Dict, model: &Model) {
        dict.check_invariants();
        assert_eq!(dict.len(), model.len());
        assert_eq!(dict.iter().count(), model.len());
        for entry in dict.iter() {
            assert_eq!(model.get(entry.field), Some(&(entry.value.to_vec(), entry.expire_at)));
        }
        assert_eq!(dict.next_expiry(), model.values().filter_map(|entry| entry.1).min());
    }

    #[test]
    fn fields_may_come_in_the_order_of_their_hashes() {
        let seed = HashSeed::new(4);
        let count = if cfg!(miri) { 300 } else { 20_000 };
        let mut fields: Vec<(u64, String)> = (0..count).map(|n| (0, format!("field:{n}"))).collect();
        for (hash, field) in fields.iter_mut() {
            *hash = seed.hash(field.as_bytes());
        }
        fields.sort();
        for backwards in [false, true] {
            let mut dict = Dict::new(seed);
            for (_, field) in &fields {
                assert!(dict.insert(field.as_bytes(), b"v", None));
            }
            dict.check_invariants();
            assert_eq!(dict.len(), count, "{backwards}");
            fields.reverse();
        }
    }

    fn run(seed: u64, steps: usize, spread: u64, expiring: bool) {
        let mut rng = Rng::new(seed);
        let (mut dict, mut model) = (Dict::new(HashSeed::new(seed)), Model::new());
        let mut snapshot: Option<(Dict, Model)> = None;
        for step in 0..steps {
            let growing = (step / (steps / 4)).is_multiple_of(2);
            let field = bytes_of(&mut rng, "field:", spread);
            let some_expiry = |rng: &mut Rng| (expiring && rng.below(2) == 0).then(|| rng.below(1 << 20) as i64);
            match rng.below(20) {
                0..10 if growing => {
                    let value = if rng.below(3) == 0 { Vec::new() } else { bytes_of(&mut rng, "", 1 << 30) };
                    let at = some_expiry(&mut rng);
                    assert_eq!(dict.insert(&field, &value, at), model.insert(field, (value, at)).is_none());
                }
                0..11 => assert_eq!(dict.remove(&field), model.remove(&field).is_some()),
                11..14 => {
                    let taken = dict.take_random(&mut rng, |entry| entry.field.to_vec());
                    assert_eq!(taken.is_some(), !model.is_empty());
                    if !growing && let Some(field) = &taken {
                        assert!(model.remove(field).is_some());
                    } else if let Some(field) = &taken {
                        let (value, at) = &model[field];
                        assert!(dict.insert(field, value, *at));
                    }
                }
                14 => {
                    let at = some_expiry(&mut rng);
                    let there = model.get_mut(&field);
                    assert_eq!(dict.set_expire(&field, at), there.is_some());
                    if let Some(entry) = there {
                        entry.1 = at;
                    }
                }
                16 if rng.below(20) == 0 => {
                    let now = dict.next_expiry().unwrap_or(0) + rng.below(1 << 14) as i64;
                    let mut last = 0;
                    let popped = dict.pop_due(now, 20, |entry| {
                        assert_eq!(model.remove(entry.field), Some((entry.value.to_vec(), entry.expire_at)));
                        let at = entry.expire_at.expect("due fields expire");
                        assert!(last <= at && at <= now);
                        last = at;
                    });
                    assert!(popped == 20 || dict.next_expiry().is_none_or(|at| at > now));
                }
                17 if rng.below(steps as u64 / 8) == 0 => {
                    if let Some((dict, model)) = &snapshot {
                        assert_same(dict, model);
                    }
                    snapshot = Some((dict.clone(), model.clone()));
                }
                _ => {
                    let there = dict.get(&field).map(|entry| (entry.value.to_vec(), entry.expire_at));
                    assert_eq!(there.as_ref(), model.get(&field));
                }
            }
            if step % (steps / 100) == 0 || model.len() < 4 {
                assert_same(&dict, &model);
            }
        }
        assert_same(&dict, &model);
        if let Some((dict, model)) = &snapshot {
            assert_same(dict, model);
        }
        while dict.take_random(&mut rng, |_| ()).is_some() {}
        assert_same(&dict, &Model::new());
        assert!(dict.memory_bytes() < 300, "an emptied dictionary is one small segment");
    }

    #[test]
    fn behaves_as_a_map() {
        let steps = if cfg!(miri) { 400 } else { 60_000 };
        run(1, steps, 1 << 20, false);
        run(2, steps, 1 << 13, true);
        run(3, steps / 10, 50, true);
    }

    #[test]
    fn a_dictionary_of_one_segment_grows_without_slack() {
        let members: Vec<[u8; 80]> = (0..40).map(|n| [n; 80]).collect();
        let mut dict = Dict::new(HashSeed::new(1));
        for (index, member) in members.iter().enumerate() {
            dict.insert(member, b"", None);
            let mut fitted = dict.clone();
            fitted.shrink_to_fit();
            assert_eq!(dict.memory_bytes(), fitted.memory_bytes());
            let pairs = members[..=index].iter().map(|member| (&member[..], &b""[..]));
            assert_eq!(Dict::sized_for(pairs, HashSeed::new(1)).memory_bytes(), fitted.memory_bytes());
        }
    }

    #[test]
    fn a_segment_shrinks_with_its_values() {
        let mut dict = Dict::new(HashSeed::new(1));
        for value in [&[7; 500][..], b"x"] {
            for field in 0..6 {
                dict.insert(&[field], value, None);
                dict.check_invariants();
            }
        }
        assert!(dict.memory_bytes() < 300);
        assert!(dict.iter().all(|entry| entry.value == b"x"));
    }

    #[test]
    fn the_directory_grows_in_levels_and_shrinks_again() {
        let mut dict = Dict::new(HashSeed::new(6));
        let size = if cfg!(miri) { 200 } else { 120_000 };
        let field = |n: i32| format!("field:{n}").into_bytes();
        for n in 0..size {
            assert!(dict.insert(&field(n), b"", None));
            if n % (size / 10) == 0 {
                dict.check_invariants();
            }
        }
        let snapshot = dict.clone();
        for n in 0..size {
            assert!(dict.remove(&field(n)));
            if n % (size / 10) == 0 {
                dict.check_invariants();
            }
        }
        assert!(dict.memory_bytes() < 300);
        snapshot.check_invariants();
        assert_eq!((snapshot.len(), snapshot.iter().count()), (size as usize, size as usize));
    }

    #[test]
    fn a_scan_returns_every_remaining_field_despite_splits_and_merges() {
        let mut rng = Rng::new(11);
        let size = if cfg!(miri) { 100 } else { 4000 };
        for round in 0..6 {
            let mut dict = Dict::new(HashSeed::new(round));
            let stays: Vec<Vec<u8>> = (0..size).map(|n| format!("stays:{n}").into_bytes()).collect();
            for field in stays.iter() {
                assert!(dict.insert(field, b"", None));
            }
            let (mut seen, mut cursor, mut calls) = (BTreeMap::new(), 0, 0);
            loop {
                let mut batch = 0;
                cursor = dict.scan(cursor, 10, |entry| {
                    *seen.entry(entry.field.to_vec()).or_insert(0) += 1;
                    batch += 1;
                });
                assert!(batch <= 11 && cursor < 1 << 48);
                calls += 1;
                for n in 0..rng.below(200) {
                    let field = format!("goes:{}", if round % 2 == 0 { n } else { rng.below(20_000) });
                    if (calls / 20) % 2 == 0 {
                        dict.insert(field.as_bytes(), b"", None)
                    } else {
                        dict.remove(field.as_bytes())
                    };
                }
                if cursor == 0 {
                    break;
                }
            }
            dict.check_invariants();
            assert!(stays.iter().all(|field| seen.get(field) == Some(&1)));
        }
    }

    #[test]
    fn random_picks_are_fair() {
        let mut dict = Dict::new(HashSeed::new(5));
        let mut rng = Rng::new(5);
        let (fields, picks) = if cfg!(miri) { (70, 700) } else { (500, 500_000) };
        (0..fields).for_each(|n| assert!(dict.insert(format!("{n}").as_bytes(), b"", None)));
        let mut counts = BTreeMap::new();
        for _ in 0..picks {
            *counts.entry(dict.random(&mut rng).unwrap().field.to_vec()).or_insert(0) += 1;
        }
        // For a uniform choice, this chi-squared statistic has mean fields - 1 and variance 2 (fields - 1).
        let mean = f64::from(picks) / f64::from(fields);
        let present: f64 = counts.values().map(|&n: &i32| (f64::from(n) - mean).powi(2) / mean).sum();
        let deviation = present + (f64::from(fields) - counts.len() as f64) * mean;
        assert!((deviation - f64::from(fields)).abs() < 6.0 * (2.0 * f64::from(fields)).sqrt());
    }

    #[test]
    fn consuming_a_snapshot_yields_its_fields_despite_concurrent_writes() {
        let (mut rng, len) = (Rng::new(8), if cfg!(miri) { 500 } else { 60_000 });
        let mut dict = Dict::new(HashSeed::new(3));
        for number in 0..len {
            dict.insert(format!("field:{number}").as_bytes(), b"before", None);
        }
        let snapshot = dict.clone();
        let mut seen = BTreeSet::new();
        snapshot.consume(|field| {
            // The snapshot shares the root with `dict` only until the first change below. It must still yield the old
            // values afterwards.
            assert_eq!(field.value, b"before");
            assert!(seen.insert(field.field.to_vec()));
            if seen.len() > len / 10 {
                let changed = format!("field:{}", rng.below(len as u64 * 2));
                dict.insert(changed.as_bytes(), b"after", None);
            }
        });
        assert_eq!(seen.len(), len);
        dict.check_invariants();
    }
}
