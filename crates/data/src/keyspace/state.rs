//! The keys of one database: their table and the indexes of expiry times. **Table and indexes change together, and only
//! here**: the rest of the keyspace reads the table, and gets write access to entries as `Found`, which updates the
//! indexes.
//!
//! Deliberately absent: events, the snapshot (`Db` and `Keyspace` announce a change before they make it), freeing removed
//! entries.

use super::idempotency::IdempotentStreams;
use super::labels::TrackedTypes;
use crate::base::{KeyHasher, Slot, UnixMillis};
use crate::storage::stream::Stream;
use crate::storage::table::{self, Unfinished, prefix_of_hash};
use crate::storage::{EntryMut, EntryRef, ExpiryIndex, Mover, NewValue, Object, OwnedEntry, Table, Type, Value};
use crate::types::LabelCursor;
use crate::types::hash::next_field_expiry;

/// One database.
pub(crate) struct DbState {
    table: Table,
    indexes: Indexes,
}

/// A database's records of expiry times, blessings and labels, besides the order of keys that its table keeps.
#[derive(Default)]
struct Indexes {
    /// The hashes and sets with subkeys that expire, ordered by time.
    fields: ExpiryIndex,
    /// The number of keys that expire.
    expiring: usize,
    /// The sum of the expiry times of all keys, from which the average TTL is computed.
    keys_at_sum: i128,
    /// The number of sets in `fields`.
    expiring_sets: usize,
    /// The number of blessed keys without an expiry, and with one.
    blessed: [usize; 2],
    tracked_types: TrackedTypes,
    idempotent_streams: IdempotentStreams,
}

/// The expiry times of an entry, as the indexes hold them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Expiries {
    /// When the key expires.
    pub(crate) key: Option<i64>,
    /// When the first field of a hash expires.
    pub(crate) field: Option<i64>,
}

/// Table and indexes, borrowed for a change.
pub(super) struct Keys<'s> {
    table: &'s mut Table,
    indexes: &'s mut Indexes,
}

/// An existing entry, borrowed for a change.
pub(super) struct Found<'s> {
    /// The entry. Change the key's expiry only through `Keys`, and its blessing and expiring subkeys only through
    /// `Found`. Everything else may be changed directly.
    pub(super) entry: EntryMut<'s>,
    indexes: &'s mut Indexes,
    hash: u64,
}

/// The result of `DbState::lookup`.
pub(super) enum Lookup<'s> {
    /// The key's entry.
    Found(Found<'s>),
    /// The key has an entry, but `judge` did not accept it.
    Refused(Keys<'s>),
    /// The key has no entry.
    Absent(Keys<'s>),
}

impl DbState {
    /// The memory of the whole database, extrapolated from a sample of its keys.
    pub(super) fn estimated_bytes(&self) -> usize {
        const SAMPLES: u64 = 16;
        let mut bytes = 0;
        let mut keys = 0;
        for index in 0..SAMPLES {
            self.table.sample(index * (u64::MAX / SAMPLES), 4, |entry| {
                let value = if let Value::Object(object) = entry.value() { object.memory_bytes() } else { 0 };
                bytes = bytes + entry.allocated_bytes() + value;
                keys += 1;
            });
        }
        let entries = (bytes / keys.max(1)).saturating_mul(self.table.len());
        // The estimate is far too high if the sample includes one huge value, so limit it to the process's used memory.
        entries.min(crate::storage::alloc::used_memory()) + self.table.capacity().1 + self.index_bytes()
    }

    pub(super) fn new(hasher: KeyHasher, pinned_slot: Option<Slot>) -> DbState {
        DbState { table: Table::with_pinned_slot(hasher, pinned_slot), indexes: Indexes::default() }
    }

    /// The table, for reading.
    #[inline]
    pub(super) fn table(&self) -> &Table {
        &self.table
    }

    pub(super) fn tracked_types(&self) -> &TrackedTypes {
        &self.indexes.tracked_types
    }

    pub(super) fn idempotent_streams(&mut self) -> &mut IdempotentStreams {
        &mut self.indexes.idempotent_streams
    }

    /// See `IdempotentStreams::sweep`.
    pub(super) fn sweep_idempotency_records(&mut self, cutoff_of: impl Fn(&Stream) -> u64) {
        self.indexes.idempotent_streams.sweep(&mut self.table, cutoff_of);
    }

    /// Number of keys that expire.
    pub(super) fn expiring(&self) -> usize {
        self.indexes.expiring
    }

    /// The mean time to live of the keys that expire, in milliseconds.
    pub(super) fn avg_ttl_ms(&self, now: UnixMillis) -> i64 {
        let Some(mean) = self.indexes.keys_at_sum.checked_div(self.expiring() as i128) else { return 0 };
        (mean - i128::from(now.0)).clamp(0, i64::MAX.into()) as i64
    }

    /// Number of blessed keys, or of those that expire.
    pub(super) fn blessed(&self, volatile_only: bool) -> usize {
        self.indexes.blessed[usize::from(volatile_only)..].iter().sum()
    }

    /// Number of keys that are not blessed, or of those that expire.
    #[inline]
    pub(super) fn evictable(&self, volatile_only: bool) -> usize {
        (if volatile_only { self.expiring() } else { self.table.len() }) - self.blessed(volatile_only)
    }

    /// Number of sets that have expiring members.
    #[inline]
    pub(super) fn expiring_sets(&self) -> usize {
        self.indexes.expiring_sets
    }

    /// Number of hashes and sets that have expiring subkeys.
    pub(super) fn with_expiring_fields(&self) -> usize {
        self.indexes.fields.len()
    }

    /// Are there any keys or fields that expire?
    #[inline]
    pub(super) fn has_expiries(&self) -> bool {
        self.indexes.expiring > 0 || !self.indexes.fields.is_empty()
    }

    /// A time at or before the first expiry of a key or a field.
    pub(super) fn next_due(&self) -> Option<i64> {
        [self.table.next_due(), self.indexes.fields.next_due()].into_iter().flatten().min()
    }

    /// Bytes of the index of keys that expire.
    pub(super) fn index_bytes(&self) -> usize {
        self.table.expiry_index_bytes()
    }

    /// May the table shrink?
    pub(super) fn set_resizing(&mut self, on: bool) {
        self.table.resizing = on;
    }

    /// Table and indexes, for changes.
    #[inline]
    pub(super) fn keys(&mut self) -> Keys<'_> {
        Keys { table: &mut self.table, indexes: &mut self.indexes }
    }

    /// The entry of a key if there is one and `judge` accepts it (see `Table::lookup`).
    #[inline]
    pub(super) fn lookup(
        &mut self,
        hash: u64,
        key: &[u8],
        judge: impl FnOnce(&mut EntryMut<'_>) -> bool,
    ) -> Lookup<'_> {
        let DbState { table, indexes, .. } = self;
        match table.lookup(hash, key, judge) {
            table::Lookup::Found(entry) => Lookup::Found(Found { entry, indexes, hash }),
            table::Lookup::Refused(table) => Lookup::Refused(Keys { table, indexes }),
            table::Lookup::Absent(table) => Lookup::Absent(Keys { table, indexes }),
        }
    }

    /// The entry of a key, expired or not.
    #[inline]
    pub(super) fn get_mut(&mut self, hash: u64, key: &[u8]) -> Option<Found<'_>> {
        let DbState { table, indexes, .. } = self;
        table.get_mut(hash, key).map(|entry| Found { entry, indexes, hash })
    }

    /// Mutable access to the entry with this hash, for replacing its string with the compressed or decompressed form.
    pub(super) fn entry_to_reencode(&mut self, hash: u64) -> Option<EntryMut<'_>> {
        self.table.get_mut_by_hash(hash)
    }

    /// Up to `limit` keys that expire at this time or earlier, in that order. The caller must remove them. See
    /// `Table::take_expired`.
    pub(super) fn take_due_keys(&mut self, at: i64, limit: usize) -> impl ExactSizeIterator<Item = Vec<u8>> + use<> {
        let mut due = Vec::new();
        self.table.take_expired(at, limit, |entry| due.push((entry.expire_at(), entry.key().to_vec())));
        due.sort_by_key(|&(at, _)| at);
        due.into_iter().map(|(_, key)| key)
    }

    /// The key of a hash that has a field whose expiry is `at` or earlier, if there is one. Its record stays in the
    /// index until the hash changes.
    pub(super) fn due_hash(&mut self, at: i64) -> Option<Vec<u8>> {
        let mut due = Vec::new();
        self.indexes.fields.pop_due(at, 1, &mut due);
        let (at, prefix) = due.pop()?;
        let entry = self.table.find_by_prefix(prefix, |entry| next_field_expiry(entry) == Some(at))?;
        self.indexes.fields.insert(at, prefix);
        Some(entry.key().to_vec())
    }

    /// Replaces the table, which must be empty, by another empty table that is preallocated.
    pub(super) fn adopt_table(&mut self, table: Table) {
        assert!(self.table.is_empty() && table.is_empty(), "keys would leave their indexes behind");
        let resizing = std::mem::replace(&mut self.table, table).resizing;
        self.table.resizing = resizing;
    }

    /// Moves the entries of one bucket out of nearly empty pages. Returns the next cursor (0 at the end).
    pub(super) fn move_entries(&mut self, cursor: u64, mover: &mut Mover, unfinished: &mut Vec<Unfinished>) -> u64 {
        self.table.move_entries(cursor, mover, unfinished)
    }

    /// Continues defragmenting a large value of which `move_entries` moved a part. Returns the position to resume from,
    /// or None if it is finished.
    pub(super) fn move_nodes(&mut self, unfinished: Unfinished, mover: &mut Mover) -> Option<Unfinished> {
        self.table.move_nodes(unfinished, mover)
    }

    /// Defragments a part of the label index. Returns the position to resume from, or None if it is finished.
    pub(super) fn move_labels(&mut self, cursor: LabelCursor, mover: &mut Mover) -> Option<LabelCursor> {
        self.indexes.tracked_types.labels.defragment(cursor, mover)
    }

    /// An empty database for imported keys that will later be merged into `other`.
    pub(super) fn for_import_into(other: &DbState) -> DbState {
        let mut state = DbState { table: Table::like(&other.table), indexes: Indexes::default() };
        state.table.resizing = other.table.resizing;
        state
    }

    /// Takes over all keys of `other`, which belong to these slots. The slots must be empty here. Records of expiring
    /// fields are adopted unmerged; `merge_expiries` integrates them later.
    pub(super) fn adopt(&mut self, mut other: DbState, slots: &[Slot]) {
        for slot in slots {
            self.table.adopt_slot(&mut other.table, *slot);
        }
        assert!(other.table.is_empty(), "keys would lose their indexes");
        self.indexes.expiring += other.indexes.expiring;
        self.indexes.fields.join(other.indexes.fields);
        self.indexes.keys_at_sum += other.indexes.keys_at_sum;
        self.indexes.expiring_sets += other.indexes.expiring_sets;
        self.indexes.tracked_types.absorb(other.indexes.tracked_types);
        self.indexes.idempotent_streams.absorb(other.indexes.idempotent_streams);
        self.indexes.blessed = [0, 1].map(|index| self.indexes.blessed[index] + other.indexes.blessed[index]);
    }

    /// Merges some expiry records that `adopt` added. False if there are none.
    pub(super) fn merge_expiries(&mut self) -> bool {
        let has_any = self.indexes.fields.is_joined();
        self.indexes.fields.merge();
        has_any
    }

    /// Begins a snapshot of all keys (see `storage::table::snapshot`).
    pub(super) fn begin_snapshot(&mut self) {
        self.table.begin_snapshot();
    }

    /// Passes the next entries to a snapshot. Returns the next cursor; 0 after the last entry, when the snapshot of this database
    /// has ended.
    pub(super) fn take_segments(&mut self, cursor: u64, visit: impl FnMut(EntryRef<'_>)) -> u64 {
        let next = self.table.take_segments(cursor, visit);
        if next == 0 {
            self.table.end_snapshot();
        }
        next
    }
}

impl<'s> Keys<'s> {
    /// Adds an entry for a key that has none.
    #[inline]
    pub(super) fn insert(
        self,
        hash: u64,
        key: &[u8],
        value: NewValue<'_>,
        type_: Type,
        expire: Option<i64>,
        lru: u32,
    ) -> Found<'s> {
        let Keys { table, indexes } = self;
        let mut entry = table.insert(hash, key, value, type_, expire, lru);
        if TrackedTypes::has(type_) {
            indexes.tracked_types.insert(&mut entry);
        }
        indexes.idempotent_streams.insert(hash, entry.read());
        let expiries = Expiries { key: expire, field: next_field_expiry(entry.read()) };
        indexes.follow(hash, Expiries::NONE, expiries);
        indexes.expiring_sets += is_expiring_set(entry.read(), expiries.field);
        Found { entry, indexes, hash }
    }

    /// Adds an entry with this hash and these expiry times. Its key must not have an entry.
    #[inline]
    pub(super) fn insert_owned(self, hash: u64, expiries: Expiries, mut entry: OwnedEntry) {
        if TrackedTypes::has(entry.read().value_type()) {
            self.indexes.tracked_types.insert(&mut entry.edit());
        }
        self.indexes.idempotent_streams.insert(hash, entry.read());
        self.indexes.follow(hash, Expiries::NONE, expiries);
        self.indexes.expiring_sets += is_expiring_set(entry.read(), expiries.field);
        self.indexes.blessed[usize::from(expiries.key.is_some())] += usize::from(entry.read().is_blessed());
        self.table.insert_owned(hash, entry);
    }

    /// Changes when a key expires. False if the key has no entry.
    #[inline]
    pub(super) fn set_expire(self, hash: u64, key: &[u8], expire: Option<i64>) -> bool {
        let Some(old) = self.table.set_expire(hash, key, expire) else { return false };
        self.indexes.follow_key(old, expire);
        let [from, to] = [old, expire].map(|at| usize::from(at.is_some()));
        if from != to
            && self.indexes.blessed[from] > 0
            && self.table.get(hash, key).is_some_and(|entry| entry.is_blessed())
        {
            self.indexes.blessed[from] -= 1;
            self.indexes.blessed[to] += 1;
        }
        true
    }

    /// Removes a key and returns its entry.
    pub(super) fn remove(self, hash: u64, key: &[u8]) -> Option<OwnedEntry> {
        let entry = self.table.remove(hash, key)?;
        self.indexes.tracked_types.remove(entry.read());
        self.indexes.idempotent_streams.remove(hash);
        let expiries = Expiries::of(entry.read());
        self.indexes.follow(hash, expiries, Expiries::NONE);
        self.indexes.expiring_sets -= is_expiring_set(entry.read(), expiries.field);
        self.indexes.blessed[usize::from(expiries.key.is_some())] -= usize::from(entry.read().is_blessed());
        Some(entry)
    }

    /// Passes to a snapshot the entries that a write to this hash may modify, unless it has already copied them.
    pub(super) fn take_before_change(&mut self, hash: u64, visit: impl FnMut(EntryRef<'_>)) {
        self.table.take_before_change(hash, visit);
    }

    /// Visits the entries of this hash.
    pub(super) fn visit_hash(&self, hash: u64, visit: impl FnMut(EntryRef<'_>)) {
        self.table.visit_hash(hash, visit);
    }
}

impl<'s> Found<'s> {
    /// Replaces the value. Returns the old value if it is an object.
    #[inline]
    pub(super) fn replace_value(&mut self, type_: Type, value: NewValue<'_>) -> Option<Box<Object>> {
        self.indexes.tracked_types.remove(self.entry.read());
        let old = self.change(|entry| entry.replace_value(type_, value));
        if TrackedTypes::has(type_) {
            self.indexes.tracked_types.insert(&mut self.entry);
        }
        if type_ == Type::Stream {
            self.indexes.idempotent_streams.insert(self.hash, self.entry.read());
        }
        old
    }

    pub(super) fn with_tracked_types(&mut self) -> (&mut EntryMut<'s>, &mut TrackedTypes) {
        (&mut self.entry, &mut self.indexes.tracked_types)
    }

    pub(super) fn set_blessed(&mut self, is_blessed: bool) {
        let count = &mut self.indexes.blessed[usize::from(self.entry.read().expire_at().is_some())];
        *count = *count + usize::from(is_blessed) - usize::from(self.entry.read().is_blessed());
        self.entry.set_blessed(is_blessed);
    }

    /// Changes the value, including the expiry times of its subkeys.
    #[inline]
    pub(super) fn change<R>(&mut self, change: impl FnOnce(&mut EntryMut<'s>) -> R) -> R {
        let old = next_field_expiry(self.entry.read());
        let was_counted = is_expiring_set(self.entry.read(), old);
        let result = change(&mut self.entry);
        let new = next_field_expiry(self.entry.read());
        if old.or(new).is_some() {
            self.indexes.follow_field(self.hash, old, new);
            self.indexes.expiring_sets =
                self.indexes.expiring_sets + is_expiring_set(self.entry.read(), new) - was_counted;
        }
        result
    }
}

/// Returns 1 if the entry, whose first subkey expires at `first`, is a set with expiring members; otherwise zero.
#[inline]
fn is_expiring_set(entry: EntryRef<'_>, first: Option<i64>) -> usize {
    usize::from(first.is_some() && entry.value_type() == Type::Set)
}

impl Expiries {
    const NONE: Expiries = Expiries { key: None, field: None };

    /// The expiry times of an entry.
    #[inline]
    pub(crate) fn of(entry: EntryRef<'_>) -> Expiries {
        Expiries { key: entry.expire_at(), field: next_field_expiry(entry) }
    }
}

impl Indexes {
    #[inline]
    fn follow(&mut self, hash: u64, old: Expiries, new: Expiries) {
        self.follow_key(old.key, new.key);
        self.follow_field(hash, old.field, new.field);
    }

    #[inline]
    fn follow_key(&mut self, old: Option<i64>, new: Option<i64>) {
        if old != new {
            self.expiring = self.expiring + usize::from(new.is_some()) - usize::from(old.is_some());
            self.keys_at_sum += i128::from(new.unwrap_or(0)) - i128::from(old.unwrap_or(0));
        }
    }

    #[inline]
    fn follow_field(&mut self, hash: u64, old: Option<i64>, new: Option<i64>) {
        if old == new {
            return;
        }
        if let Some(at) = old {
            let was_there = self.fields.remove(at, prefix_of_hash(hash));
            debug_assert!(was_there, "a hash with expiring fields is in the index");
        }
        if let Some(at) = new {
            self.fields.insert(at, prefix_of_hash(hash));
        }
    }
}
