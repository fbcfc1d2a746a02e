//! Client-side caching: which clients have read which keys, and which have subscribed to which prefixes. Deliberately
//! absent: each client's options (`server::Client`) and the invalidation messages. Called by
//! `state::client::tracking`, which sends them. <https://redis.io/docs/latest/develop/reference/client-side-caching/>

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use smallvec::SmallVec;

use crate::base::{HashSeed, Rng, Table};
use crate::keyspace::DbIndex;
use crate::storage::alloc::good_size;

/// A tracking client, identified by its client ID.
pub type Reader = u64;

/// Keys with their hashes, and the sorted readers of each.
pub type Keys = BTreeMap<(u64, Vec<u8>), Vec<Reader>>;

/// The memory of a `BTreeSet` that holds one reader, in bytes.
const READERS_BYTES: usize = 112;
/// The number of keys that one call of `Tracking::sweep` checks.
const SWEEP_KEYS: usize = 32;

/// The changes under one prefix since the last broadcast.
#[derive(Debug, Default)]
struct Prefix {
    readers: BTreeSet<Reader>,
    changed: BTreeMap<Vec<u8>, Change>,
}

/// The changes of one key name since the last broadcast.
#[derive(Debug)]
pub(crate) struct Change {
    /// The client that changed the key. None if several clients did, or the server itself.
    pub(crate) by: Option<Reader>,
    /// The databases in which the key has changed, which determine the users who may see its name.
    pub(crate) dbs: SmallVec<DbIndex, 4>,
}

/// The pending changes under one prefix, and the clients that have subscribed to it.
pub(crate) struct PrefixChanges {
    pub(crate) readers: Vec<Reader>,
    pub(crate) changed: BTreeMap<Vec<u8>, Change>,
}

/// The tracking table. It does not distinguish databases, because invalidation messages name none.
#[derive(Debug)]
pub struct Tracking {
    seed: HashSeed,
    /// Ordered by hash, so that a random key can be picked quickly.
    keys: Keys,
    items: usize,
    /// Bytes of the names in `keys`.
    key_bytes: usize,
    prefixes: BTreeMap<Vec<u8>, Prefix>,
    /// How many prefixes have each length.
    lengths: BTreeMap<usize, usize>,
    /// The prefixes with changes since the last broadcast.
    changed: BTreeSet<Vec<u8>>,
    /// The hash at which the running sweep for disconnected readers continues.
    sweep_cursor: Option<u64>,
    /// Has a reader disconnected since the last sweep began?
    needs_sweep: bool,
    /// The number of clients that have tracking enabled.
    pub(crate) clients: usize,
    /// The number of connected clients that have ever enabled tracking.
    pub(crate) readers: usize,
}

impl Tracking {
    /// An empty table.
    pub fn new(seed: u64) -> Tracking {
        Tracking {
            seed: HashSeed::new(seed),
            keys: BTreeMap::new(),
            items: 0,
            key_bytes: 0,
            prefixes: BTreeMap::new(),
            lengths: BTreeMap::new(),
            changed: BTreeSet::new(),
            sweep_cursor: None,
            needs_sweep: false,
            clients: 0,
            readers: 0,
        }
    }

    /// Does any client need invalidations?
    pub(crate) fn is_active(&self) -> bool {
        self.clients > 0 || !self.keys.is_empty()
    }

    /// Returns the number of tracked keys, the number of pairs of key and reader, and the number of prefixes.
    pub(crate) fn counts(&self) -> (usize, usize, usize) {
        (self.keys.len(), self.items, self.prefixes.len())
    }

    /// An estimate of the memory of the table.
    #[inline]
    pub(crate) fn memory_bytes(&self) -> usize {
        /// The memory of a B-tree entry at the typical fill factor of two thirds, plus the smallest list of readers.
        const KEY_BYTES: usize = 128;
        self.keys.len() * KEY_BYTES + self.key_bytes + (self.items - self.keys.len()) * 12
    }

    fn sort_key(&self, key: &[u8]) -> (u64, Vec<u8>) {
        (self.seed.hash(key), key.to_vec())
    }

    /// Notes that a client has read a key. Disconnected clients are removed from the key's list of readers before
    /// that list has to grow.
    pub(crate) fn note_read(&mut self, key: &[u8], reader: Reader, is_connected: impl Fn(Reader) -> bool) {
        let place = self.sort_key(key);
        let readers = self.keys.entry(place).or_default();
        if readers.is_empty() {
            self.key_bytes += good_size(key.len());
        }
        if readers.binary_search(&reader).is_ok() {
            return;
        }
        if readers.len() == readers.capacity() {
            self.items -= readers.extract_if(.., |other| !is_connected(*other)).count();
            readers.shrink_if_sparse();
            // The spare capacity amortizes the next pruning pass.
            readers.reserve(readers.len());
        }
        readers.insert(readers.partition_point(|&other| other < reader), reader);
        self.items += 1;
    }

    /// Records that a reader has disconnected, so that `sweep` removes its entries.
    pub(crate) fn note_departure(&mut self) {
        self.needs_sweep = true;
    }

    /// Does `sweep` have work?
    pub(crate) fn wants_sweep(&self) -> bool {
        self.needs_sweep || self.sweep_cursor.is_some()
    }

    /// Removes the disconnected readers of the next few keys, and the keys that have no other reader.
    pub(crate) fn sweep(&mut self, is_connected: impl Fn(Reader) -> bool) {
        if self.sweep_cursor.is_none() {
            self.needs_sweep = false;
        }
        let start = (self.sweep_cursor.unwrap_or(0), Vec::new());
        let last = self.keys.range(&start..).nth(SWEEP_KEYS - 1);
        self.sweep_cursor = last.and_then(|((hash, _), _)| hash.checked_add(1));
        let end = self.sweep_cursor.map_or(Bound::Unbounded, |hash| Bound::Excluded((hash, Vec::new())));
        let abandoned = self.keys.extract_if((Bound::Included(start), end), |_, readers| {
            self.items -= readers.extract_if(.., |reader| !is_connected(*reader)).count();
            readers.shrink_if_sparse();
            readers.is_empty()
        });
        for ((_, key), _) in abandoned {
            self.key_bytes -= good_size(key.len());
        }
    }

    /// Removes and returns the readers of a changed key, for invalidation.
    pub(crate) fn take_readers(&mut self, key: &[u8]) -> Vec<Reader> {
        if self.keys.is_empty() {
            return Vec::new();
        }
        let place = self.sort_key(key);
        let Some(readers) = self.keys.remove(&place) else { return Vec::new() };
        self.key_bytes -= good_size(key.len());
        self.items -= readers.len();
        readers
    }

    /// Evicts a random key if there are more than `max`. Returns it with the readers to notify.
    pub(crate) fn take_any_beyond(&mut self, max: usize, rng: &mut Rng) -> Option<(Vec<u8>, Vec<Reader>)> {
        if self.keys.len() <= max {
            return None;
        }
        let from = (rng.next_u64(), Vec::new());
        let place =
            self.keys.range(from..).next().or_else(|| self.keys.iter().next()).map(|(place, _)| place.clone())?;
        let readers = self.keys.remove(&place)?;
        self.key_bytes -= good_size(place.1.len());
        self.items -= readers.len();
        Some((place.1, readers))
    }

    /// Removes all keys, and returns them to be freed on another thread.
    pub(crate) fn take_keys(&mut self) -> Keys {
        self.items = 0;
        self.key_bytes = 0;
        std::mem::take(&mut self.keys)
    }

    /// The memory of a client's prefix: its entry and reader set here, and the client's own copy.
    pub(crate) fn prefix_bytes(prefix: &[u8]) -> usize {
        2 * (size_of::<Vec<u8>>() + prefix.len()) + size_of::<Prefix>() + READERS_BYTES
    }

    /// Subscribes a client to invalidations for this prefix.
    pub(crate) fn add_prefix(&mut self, prefix: &[u8], reader: Reader) {
        if !self.prefixes.contains_key(prefix) {
            *self.lengths.entry(prefix.len()).or_default() += 1;
        }
        self.prefixes.entry(prefix.to_vec()).or_default().readers.insert(reader);
    }

    /// Unsubscribes a client from a prefix.
    pub(crate) fn remove_prefix(&mut self, prefix: &[u8], reader: Reader) {
        let Some(known) = self.prefixes.get_mut(prefix) else { return };
        known.readers.remove(&reader);
        if !known.readers.is_empty() {
            return;
        }
        self.prefixes.remove(prefix);
        if let Some(count) = self.lengths.get_mut(&prefix.len()) {
            *count -= 1;
            if *count == 0 {
                self.lengths.remove(&prefix.len());
            }
        }
    }

    /// Records a changed key for the next broadcast. `by` is the client that changed it, if any.
    pub(crate) fn note_change(&mut self, db: DbIndex, key: &[u8], by: Option<Reader>) {
        let Tracking { prefixes, lengths, changed, .. } = self;
        for prefix in lengths.keys().filter_map(|&length| key.get(..length)) {
            let Some(known) = prefixes.get_mut(prefix) else { continue };
            if known.changed.is_empty() {
                changed.insert(prefix.to_vec());
            }
            let change = known.changed.entry(key.to_vec()).or_insert_with(|| Change { by, dbs: SmallVec::new() });
            if change.by != by {
                change.by = None;
            }
            if !change.dbs.contains(&db) {
                change.dbs.push(db);
            }
        }
    }

    /// Takes the pending broadcast invalidations.
    pub(crate) fn take_changes(&mut self) -> Vec<PrefixChanges> {
        if self.changed.is_empty() {
            return Vec::new();
        }
        let broadcast = |name: Vec<u8>| {
            let prefix = self.prefixes.get_mut(&name)?;
            let changed = std::mem::take(&mut prefix.changed);
            Some(PrefixChanges { readers: prefix.readers.iter().copied().collect(), changed })
        };
        std::mem::take(&mut self.changed).into_iter().filter_map(broadcast).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_reader_is_invalidated_once() {
        let mut tracking = Tracking::new(1);
        tracking.note_read(b"a", 1, |_| true);
        tracking.note_read(b"a", 2, |_| true);
        tracking.note_read(b"a", 1, |_| true);
        tracking.note_read(b"b", 1, |_| true);
        assert_eq!(tracking.counts(), (2, 3, 0));
        assert_eq!(tracking.take_readers(b"a"), [1, 2]);
        assert!(tracking.take_readers(b"a").is_empty() && tracking.take_readers(b"c").is_empty());
        assert_eq!(tracking.counts(), (1, 1, 0));
    }

    #[test]
    fn a_sweep_removes_only_disconnected_readers_and_then_rests() {
        let mut tracking = Tracking::new(1);
        for number in 0..1000u64 {
            tracking.note_read(&number.to_be_bytes(), number % 3, |_| true);
            tracking.note_read(&number.to_be_bytes(), 3, |_| true);
        }
        assert!(!tracking.wants_sweep());
        tracking.note_departure();
        tracking.sweep(|reader| reader != 3);
        // The sweep has already passed some keys of the second reader that leaves.
        tracking.note_departure();
        while tracking.wants_sweep() {
            tracking.sweep(|reader| reader != 3 && reader != 0);
        }
        assert_eq!(tracking.counts(), (666, 666, 0));
        assert_eq!(tracking.key_bytes, 666 * 8);
        assert_eq!(tracking.take_readers(&2u64.to_be_bytes()), [2]);
    }

    #[test]
    fn tracked_keys_beyond_the_limit_are_evicted_at_random() {
        let (mut tracking, mut rng) = (Tracking::new(1), Rng::new(5));
        for number in 0..1000u32 {
            tracking.note_read(format!("key:{number:04}").as_bytes(), 7, |_| true);
        }
        let mut gone = Vec::new();
        while let Some((key, readers)) = tracking.take_any_beyond(500, &mut rng) {
            assert_eq!(readers, [7]);
            gone.push(key);
        }
        assert_eq!((gone.len(), tracking.counts().0), (500, 500));
        let low = gone.iter().filter(|key| key.as_slice() < b"key:0500".as_slice()).count();
        assert!((150..350).contains(&low), "{low} of the first half");
    }

    #[test]
    fn broadcasts_gather_the_keys_of_each_prefix() {
        let mut tracking = Tracking::new(1);
        tracking.add_prefix(b"", 1);
        tracking.add_prefix(b"a:", 2);
        tracking.add_prefix(b"b:", 2);
        tracking.note_change(DbIndex(0), b"a:1", Some(9));
        tracking.note_change(DbIndex(0), b"a:1", Some(2));
        tracking.note_change(DbIndex(0), b"c", Some(2));
        let summary = |changes: PrefixChanges| {
            let authors: Vec<_> = changes.changed.into_iter().map(|(key, change)| (key, change.by)).collect();
            (changes.readers, authors)
        };
        let expected = [
            (vec![1], vec![(b"a:1".to_vec(), None), (b"c".to_vec(), Some(2))]),
            (vec![2], vec![(b"a:1".to_vec(), None)]),
        ];
        assert_eq!(tracking.take_changes().into_iter().map(summary).collect::<Vec<_>>(), expected);
        assert!(tracking.take_changes().is_empty());
        tracking.remove_prefix(b"a:", 2);
        tracking.note_change(DbIndex(0), b"a:2", None);
        assert_eq!(tracking.take_changes().len(), 1);
        assert_eq!(tracking.counts(), (0, 0, 2));
    }
}
