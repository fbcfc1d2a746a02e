//! One database as commands see it: lookups, which delete expired keys and record accesses, and the few functions that
//! perform every change.

use crate::storage::{EntryMut, EntryRef, NewValue, Object, OwnedEntry, Type, Value};
use crate::types::string;

use super::cache_stats::Cause;
use super::event::Vanished;
use super::lazyfree::LAZYFREE_EFFORT_MAX;
use super::state::{Expiries, Found, Lookup};
use super::{DbState, Keyspace, KeyspaceStats, Notify, announce_change, lru};

/// The number of a database.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DbIndex(pub u16);

/// The expiry of a key after it is overwritten.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeepTtl {
    /// The key keeps its expiry.
    Keep,
    /// The key has no expiry.
    Clear,
    /// The key expires at this time, in milliseconds since the epoch.
    At(i64),
}

/// What happens to an expired key when a command finds it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnDue {
    /// The key is deleted.
    Delete,
    /// The key is treated as absent. The master will delete it.
    Hide,
    /// The key is treated as if it had no expiry. This applies to commands from the master, to loading, and to DEBUG.
    Ignore,
}

/// Which thread frees a deleted value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Freeing {
    /// The calling thread.
    Sync,
    /// The lazy-free thread, if the value is large enough.
    Lazy,
}

/// Why a key is looked up. This decides whether the lookup is counted as a hit or miss, announced to subscribers, and
/// recorded as an access.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Purpose {
    /// A lookup to change the key. It counts as neither a hit nor a miss.
    Change,
    /// A read by a command that may change the key afterwards. It counts as neither a hit nor a miss.
    Prepare,
    /// A read. It counts as a hit or a miss, and a miss emits a keyspace notification.
    Read,
    /// A query of the key's existence, type or expiry. Like `Read`, but it does not update the access bits.
    Look,
    /// A query of how the key is stored. Like `Look`, but a miss emits no notification.
    Inspect,
}

/// A database, borrowed from the keyspace.
pub struct Db<'a> {
    pub(super) keyspace: &'a mut Keyspace,
    pub(super) index: DbIndex,
}

impl Db<'_> {
    /// The number of this database.
    pub fn index(&self) -> DbIndex {
        self.index
    }

    /// The keyspace this database belongs to.
    pub fn keyspace(&mut self) -> &mut Keyspace {
        self.keyspace
    }

    /// Another database of the same keyspace.
    pub fn at(&mut self, index: DbIndex) -> Db<'_> {
        self.keyspace.db(index)
    }

    #[inline]
    pub(super) fn state(&mut self) -> &mut DbState {
        &mut self.keyspace.dbs[usize::from(self.index.0)]
    }

    /// Number of keys, including expired keys that are not deleted yet.
    pub fn len(&mut self) -> usize {
        self.state().table().len()
    }

    /// Is the database empty?
    pub fn is_empty(&mut self) -> bool {
        self.len() == 0
    }

    /// The entry of a key, to read: deletes the key if it has expired, counts a hit or miss, and notes the access.
    #[inline]
    pub fn lookup_read(&mut self, key: &[u8]) -> Option<EntryRef<'_>> {
        let hash = self.keyspace.hash_of(self.index, key);
        self.find(hash, key, Purpose::Read).map(|found| found.entry.into_ref())
    }

    /// Like `lookup_read`, for a command that will remove or change the key. It counts as neither a hit nor a miss.
    #[inline]
    pub fn lookup_before_write(&mut self, key: &[u8]) -> Option<EntryRef<'_>> {
        let hash = self.keyspace.hash_of(self.index, key);
        self.find(hash, key, Purpose::Prepare).map(|found| found.entry.into_ref())
    }

    /// Records an access to a key for eviction, and has no other effect. An expired key is left alone.
    pub fn note_access(&mut self, key: &[u8]) {
        if self.view(key).is_some() {
            self.lookup_before_write(key);
        }
    }

    /// Like `lookup_read`, without updating the access bits. Used by EXISTS, TYPE and TTL.
    pub fn lookup_untouched(&mut self, key: &[u8]) -> Option<EntryRef<'_>> {
        let hash = self.keyspace.hash_of(self.index, key);
        self.find(hash, key, Purpose::Look).map(|found| found.entry.into_ref())
    }

    /// Like `lookup_untouched`, but a miss emits no keyspace notification. Used by OBJECT.
    pub fn lookup_object(&mut self, key: &[u8]) -> Option<EntryRef<'_>> {
        let hash = self.keyspace.hash_of(self.index, key);
        self.find(hash, key, Purpose::Inspect).map(|found| found.entry.into_ref())
    }

    /// Like `lookup_read`, without counting a hit or miss or recording the access. For keys that a command only
    /// inspects in addition to the keys that it reads.
    pub fn peek(&mut self, key: &[u8]) -> Option<EntryRef<'_>> {
        let touch = std::mem::replace(&mut self.keyspace.no_touch, true);
        let index = usize::from(self.index.0);
        let hash = self.keyspace.hash_of(self.index, key);
        if self.keyspace.unsynced.is_active() {
            self.keyspace.unsynced.note_read(hash);
        }
        self.expire_if_due(hash, key);
        self.keyspace.no_touch = touch;
        let now = self.keyspace.now.0;
        let on_due = self.keyspace.policy.on_due;
        let entry = self.keyspace.dbs[index].table().get(hash, key)?;
        (on_due != OnDue::Hide || !is_due(entry.expire_at(), now)).then_some(entry)
    }

    /// Does this key exist?
    pub fn exists(&mut self, key: &[u8]) -> bool {
        self.peek(key).is_some()
    }

    /// Returns the entry of a key that was already looked up. It has no side effects, so several entries can be
    /// borrowed at once.
    pub fn view(&self, key: &[u8]) -> Option<EntryRef<'_>> {
        let table = self.keyspace.dbs[usize::from(self.index.0)].table();
        let entry = table.get(self.keyspace.hash_of(self.index, key), key)?;
        (self.keyspace.policy.on_due == OnDue::Ignore || !self.is_due(entry)).then_some(entry)
    }

    /// Prefetches the keys of one command, so that their cache misses overlap. They are every `step`th of `arguments`.
    #[inline]
    pub fn prefetch_keys(&self, arguments: &[&[u8]], step: usize) {
        /// A smaller table is likely to be in the CPU's cache.
        const TABLE_KEYS_MIN: usize = 50_000;
        /// Further keys would displace the first ones from that cache.
        const KEYS_MAX: usize = 512;
        let keyspace = &*self.keyspace;
        let db = self.index;
        if arguments.len() <= 2 * step || keyspace.dbs[usize::from(db.0)].table().len() < TABLE_KEYS_MIN {
            return;
        }
        for group in arguments.chunks(16 * step).take(KEYS_MAX / 16) {
            let hashes: smallvec::SmallVec<u64, 16> =
                group.iter().step_by(step).map(|key| keyspace.prefetch_bucket(db, key)).collect();
            for &hash in &hashes {
                keyspace.prefetch_entry(db, hash);
            }
            keyspace.prefetch_objects(hashes.iter().map(|&hash| (db, hash)));
        }
    }

    /// Prefetches the fields or members of `key` that one command names. They are every `step`th of `arguments`.
    #[inline]
    pub fn prefetch_elements(&self, key: &[u8], arguments: &[&[u8]], step: usize) {
        /// Further elements would displace the first ones from the CPU's cache.
        const ELEMENTS_MAX: usize = 256;
        if arguments.len() > 3 * step
            && let Some(Value::Object(object)) = self.view(key).map(EntryRef::value)
        {
            let names: smallvec::SmallVec<_, 32> = arguments.iter().step_by(step).take(ELEMENTS_MAX).copied().collect();
            object.prefetch_elements(&names);
        }
    }

    /// Returns a key's entry even if it has expired, without side effects (for DEBUG).
    pub fn inspect(&mut self, key: &[u8]) -> Option<EntryRef<'_>> {
        self.keyspace.inspect(self.index, key)
    }

    /// Looks up a key for modification. The caller must report the change with `modified`.
    #[inline]
    pub fn lookup_write(&mut self, key: &[u8]) -> Option<EntryMut<'_>> {
        self.find_to_change(key).map(|found| found.entry)
    }

    /// Like `lookup_write`, but returns a handle that keeps the expiry indexes up to date.
    #[inline]
    pub(super) fn find_to_change(&mut self, key: &[u8]) -> Option<Found<'_>> {
        let hash = self.keyspace.hash_of(self.index, key);
        self.keyspace.before_change(self.index, hash, key);
        if self.keyspace.garbage.retention.has_holds() {
            self.keyspace.garbage.retention.open(key);
        }
        self.find(hash, key, Purpose::Change)
    }

    #[inline]
    fn find(&mut self, hash: u64, key: &[u8], purpose: Purpose) -> Option<Found<'_>> {
        let index = self.index;
        let Keyspace {
            dbs,
            now,
            no_touch,
            policy,
            stats,
            events,
            rng,
            garbage,
            snapshot,
            unsynced,
            changes_announced,
            leases,
            indexes,
            compression,
            adaptive,
            cache_stats,
            ..
        } = &mut *self.keyspace;
        let count = matches!(purpose, Purpose::Read | Purpose::Look | Purpose::Inspect);
        let touch = !matches!(purpose, Purpose::Look | Purpose::Inspect) && !*no_touch;
        // `before_change` has already recorded the read of a key that is looked up for modification.
        if purpose != Purpose::Change && unsynced.is_active() {
            unsynced.note_read(hash);
        }
        let found = dbs[usize::from(index.0)].lookup(hash, key, |entry| {
            let read = entry.read();
            if policy.on_due != OnDue::Ignore && is_due(read.expire_at(), now.0) {
                return false;
            }
            if touch {
                let old = read.lru();
                let new = match adaptive {
                    Some(adaptive) => adaptive.used(index, old),
                    None => lru::accessed(old, policy, *now, rng),
                };
                if new != old {
                    entry.set_lru(new);
                }
                if compression.is_enabled() {
                    compression.note_read(index, hash, entry, rng);
                }
            }
            true
        });
        match found {
            Lookup::Found(found) => {
                if count {
                    stats.keyspace_hits += 1;
                }
                if count && touch {
                    cache_stats.note_hit(key);
                    if cache_stats.wants_read(index, hash) {
                        cache_stats.feed_read(index, hash, Some(found.entry.read()), *now, stats);
                    }
                }
                Some(found)
            }
            Lookup::Absent(_) => {
                if let Some(adaptive) = adaptive
                    && touch
                {
                    adaptive.missed(index, hash);
                }
                if count {
                    count_miss(stats, events, index, key, purpose);
                }
                if count && touch {
                    cache_stats.note_miss(index, hash, key, *now);
                    if cache_stats.wants_read(index, hash) {
                        cache_stats.feed_read(index, hash, None, *now, stats);
                    }
                }
                None
            }
            Lookup::Refused(mut keys) => {
                cache_stats.note_removal(index, hash, Cause::Expired);
                if policy.on_due == OnDue::Delete {
                    indexes.note_change(events, index, key);
                    if let Some(snapshot) = announce_change(changes_announced, unsynced, snapshot, hash) {
                        snapshot.take_before_change(&mut garbage.retention, &mut keys, index, hash);
                    }
                    if let Some(entry) = keys.remove(hash, key) {
                        announce_expired(stats, events, index, key);
                        if let Some(entry) = leases.keep_expired(events, index, hash, entry) {
                            garbage.discard_entry(entry, policy.lazyfree_lazy_expire);
                        }
                    }
                }
                if count {
                    count_miss(stats, events, index, key, purpose);
                }
                if count && touch {
                    cache_stats.note_miss(index, hash, key, *now);
                    if cache_stats.wants_read(index, hash) {
                        cache_stats.feed_read(index, hash, None, *now, stats);
                    }
                }
                None
            }
        }
    }

    /// Deletes the key if it has expired.
    fn expire_if_due(&mut self, hash: u64, key: &[u8]) {
        let now = self.keyspace.now.0;
        let due = self.state().table().get(hash, key).is_some_and(|entry| is_due(entry.expire_at(), now));
        if due && self.keyspace.policy.on_due == OnDue::Delete {
            self.expire(key);
        }
    }

    /// Deletes a key that has expired.
    pub fn expire(&mut self, key: &[u8]) {
        let hash = self.keyspace.hash_of(self.index, key);
        self.keyspace.before_expiry(self.index, hash, key);
        let Some(entry) = self.state().keys().remove(hash, key) else { return };
        let keyspace = &mut *self.keyspace;
        keyspace.cache_stats.note_removal(self.index, hash, Cause::Expired);
        announce_expired(&mut keyspace.stats, &mut keyspace.events, self.index, key);
        if let Some(entry) = keyspace.leases.keep_expired(&mut keyspace.events, self.index, hash, entry) {
            keyspace.garbage.discard_entry(entry, keyspace.policy.lazyfree_lazy_expire);
        }
    }

    /// Deletes a key because memory is short. False if the key does not exist.
    pub(super) fn evict(&mut self, key: &[u8]) -> bool {
        let Some((hash, entry)) = self.remove(key) else { return false };
        let keyspace = &mut *self.keyspace;
        keyspace.note_eviction(self.index, hash, entry.read());
        keyspace.stats.evicted_keys += 1;
        keyspace.events.vanished(self.index, key, Vanished::Evicted);
        keyspace.events.notify(Notify::EVICTED, "evicted", key, self.index);
        keyspace.events.note_expired_or_evicted(self.index, key);
        keyspace.garbage.discard_entry(entry, keyspace.policy.lazyfree_lazy_eviction);
        true
    }

    /// Adds a key that does not exist.
    #[inline]
    pub fn add(&mut self, key: &[u8], type_: Type, value: NewValue<'_>, expire: Option<i64>) -> EntryMut<'_> {
        self.add_to_change(key, type_, value, expire).entry
    }

    /// Like `add`, but returns a handle that keeps the expiry indexes up to date.
    pub(super) fn add_to_change(
        &mut self,
        key: &[u8],
        type_: Type,
        value: NewValue<'_>,
        expire: Option<i64>,
    ) -> Found<'_> {
        self.drop_hidden(key);
        let index = self.index;
        let hash = self.keyspace.hash_of(self.index, key);
        self.keyspace.before_change(index, hash, key);
        if self.keyspace.compression.is_enabled() {
            self.keyspace.queue_for_compression(index, hash, type_, &value);
        }
        let Keyspace { dbs, now, policy, events, queues, adaptive, cache_stats, .. } = &mut *self.keyspace;
        cache_stats.note_insertion(index, hash, key, policy.on_due);
        announce_new(events, index, key, type_);
        let bits = match adaptive {
            Some(adaptive) => adaptive.inserted(index, hash),
            None => queues.bits_of_new(policy, *now, hash),
        };
        dbs[usize::from(index.0)].keys().insert(hash, key, value, type_, expire, bits)
    }

    /// Deletes the old entry of a key that is about to be added. Under `OnDue::Hide`, an expired key still has an entry
    /// although commands treat it as absent.
    fn drop_hidden(&mut self, key: &[u8]) {
        if self.keyspace.policy.on_due == OnDue::Hide {
            self.delete(key);
        }
    }

    /// Gives a key this value, whether it exists or not (SET and all commands that store a result).
    pub fn set_value(&mut self, key: &[u8], type_: Type, value: NewValue<'_>, ttl: KeepTtl) {
        let index = self.index;
        let hash = self.keyspace.hash_of(self.index, key);
        self.keyspace.before_change(index, hash, key);
        if self.keyspace.compression.is_enabled() {
            self.keyspace.queue_for_compression(index, hash, type_, &value);
        }
        let Keyspace { dbs, now, no_touch, policy, events, garbage, rng, queues, adaptive, cache_stats, .. } =
            &mut *self.keyspace;
        let may_overwrite =
            |entry: &mut EntryMut<'_>| policy.on_due != OnDue::Delete || !is_due(entry.read().expire_at(), now.0);
        let mut found = match dbs[usize::from(index.0)].lookup(hash, key, may_overwrite) {
            Lookup::Found(found) => found,
            Lookup::Refused(_) => {
                // An expired key is deleted first, so that the key counts as new.
                self.expire(key);
                return self.set_value(key, type_, value, ttl);
            }
            Lookup::Absent(keys) => {
                let expire = if let KeepTtl::At(at) = ttl { Some(at) } else { None };
                cache_stats.note_insertion(index, hash, key, policy.on_due);
                announce_new(events, index, key, type_);
                let bits = match adaptive {
                    Some(adaptive) => adaptive.inserted(index, hash),
                    None => queues.bits_of_new(policy, *now, hash),
                };
                keys.insert(hash, key, value, type_, expire, bits);
                return;
            }
        };
        let entry = &mut found.entry;
        events.notify(Notify::OVERWRITTEN, "overwritten", key, index);
        if entry.value_type() != type_ {
            events.notify(Notify::TYPE_CHANGED, "type_changed", key, index);
        }
        // BLMOVEM can wait on a list that exists, so the type need not have changed.
        if is_blocking_type(type_) {
            events.ready(index, key);
        }
        if !*no_touch {
            let old = entry.read().lru();
            entry.set_lru(match adaptive {
                Some(adaptive) => adaptive.overwritten(index, old),
                None => lru::overwritten(old, policy, *now, rng),
            });
        }
        let old = entry.read().expire_at();
        if let Some(object) = found.replace_value(type_, value) {
            garbage.discard_object(key, object, policy.lazyfree_lazy_server_del);
        }
        let new = match ttl {
            KeepTtl::Keep => old,
            KeepTtl::Clear => None,
            KeepTtl::At(at) => Some(at),
        };
        if new != old {
            self.state().keys().set_expire(hash, key, new);
        }
    }

    /// Replaces the value of a key that `lookup_write` has found with its equivalent in another type. That is neither
    /// an overwrite nor another access.
    pub fn convert_value(&mut self, key: &[u8], type_: Type, value: NewValue<'_>) -> Option<EntryMut<'_>> {
        let hash = self.keyspace.hash_of(self.index, key);
        self.keyspace.before_change(self.index, hash, key);
        let Keyspace { dbs, policy, events, garbage, .. } = &mut *self.keyspace;
        let Lookup::Found(mut found) = dbs[usize::from(self.index.0)].lookup(hash, key, |_| true) else { return None };
        events.notify(Notify::TYPE_CHANGED, "type_changed", key, self.index);
        if let Some(object) = found.replace_value(type_, value) {
            garbage.discard_object(key, object, policy.lazyfree_lazy_server_del);
        }
        Some(found.entry)
    }

    /// Sets or removes the expiry of a key. False if the key does not exist.
    pub fn set_expire(&mut self, key: &[u8], expire: Option<i64>) -> bool {
        let hash = self.keyspace.hash_of(self.index, key);
        self.keyspace.before_change(self.index, hash, key);
        self.state().keys().set_expire(hash, key, expire)
    }

    /// Deletes a key as a side effect of a command: `lazyfree-lazy-server-del` decides which thread frees the value.
    pub fn delete(&mut self, key: &[u8]) -> bool {
        let freeing = if self.keyspace.policy.lazyfree_lazy_server_del { Freeing::Lazy } else { Freeing::Sync };
        self.delete_by(key, freeing)
    }

    /// Deletes a key, expired or not; false if it has no entry. Subscribers and watchers are not notified.
    pub fn delete_by(&mut self, key: &[u8], freeing: Freeing) -> bool {
        let Some(entry) = self.take(key) else { return false };
        self.keyspace.garbage.discard_entry(entry, freeing == Freeing::Lazy);
        true
    }

    /// Frees a part that was removed from a value, on the lazy-free thread if it is large.
    pub fn discard_part(&mut self, part: Box<Object>) {
        if part.free_effort() >= LAZYFREE_EFFORT_MAX {
            let bytes = part.memory_bytes();
            self.keyspace.garbage.push_sized(part, 1, bytes);
        }
    }

    /// Removes a key from the database and returns its entry.
    pub fn take(&mut self, key: &[u8]) -> Option<OwnedEntry> {
        let (hash, entry) = self.remove(key)?;
        self.keyspace.note_deletion(self.index, hash, entry.read());
        Some(entry)
    }

    #[inline]
    fn remove(&mut self, key: &[u8]) -> Option<(u64, OwnedEntry)> {
        let hash = self.keyspace.hash_of(self.index, key);
        self.keyspace.before_change(self.index, hash, key);
        Some((hash, self.state().keys().remove(hash, key)?))
    }

    /// Puts an entry under `key`, which must not exist.
    pub fn put_back(&mut self, key: &[u8], entry: OwnedEntry) {
        self.drop_hidden(key);
        self.keyspace.note_type(&entry);
        let hash = self.keyspace.hash_of(self.index, key);
        self.keyspace.before_change(self.index, hash, key);
        if self.keyspace.garbage.retention.has_holds() {
            self.keyspace.garbage.retention.rename(entry.read().key(), key);
        }
        let mut entry = if entry.read().key() == key { entry } else { entry.with_key(key) };
        entry.edit().set_hot(false);
        if let Some(plain) = string::compressible(entry.read()) {
            self.keyspace.compression.note_string(self.index, hash, plain);
        }
        self.keyspace.cache_stats.note_insertion(self.index, hash, key, self.keyspace.policy.on_due);
        announce_new(&mut self.keyspace.events, self.index, key, entry.read().value_type());
        self.state().keys().insert_owned(hash, Expiries::of(entry.read()), entry);
    }

    /// Reports that `key` changed to clients that WATCH or track it, like Redis's `signalModifiedKey`, and counts one
    /// change.
    #[inline]
    pub fn modified(&mut self, key: &[u8]) {
        self.modified_times(key, 1);
    }

    /// As `modified`, for a command that makes several changes.
    #[inline]
    pub fn modified_times(&mut self, key: &[u8], changes: u64) {
        self.keyspace.dirty += changes;
        self.keyspace.events.touched(self.index, key);
        self.keyspace.note_modified();
        if self.keyspace.garbage.retention.has_holds() {
            self.charge_holder(key);
        }
    }

    #[cold]
    fn charge_holder(&mut self, key: &[u8]) {
        let hash = self.keyspace.hash_of(self.index, key);
        let Keyspace { dbs, garbage, .. } = &mut *self.keyspace;
        garbage.retention.close(key, || {
            match dbs[usize::from(self.index.0)].table().get(hash, key).map(EntryRef::value) {
                Some(Value::Object(object)) => object.memory_bytes(),
                _ => 0,
            }
        });
    }

    /// Counts changes without reporting them to clients that WATCH or track the key. Used for changes of consumer
    /// groups, which leave the stream's entries unchanged.
    #[inline]
    pub fn count_changes(&mut self, changes: u64) {
        self.keyspace.dirty += changes;
    }

    /// Queues the keyspace notification `event`, of this `class`, for `key`.
    #[inline]
    pub fn notify(&mut self, class: Notify, event: &'static str, key: &[u8]) {
        self.keyspace.events.notify(class, event, key, self.index);
    }

    /// As `notify`, for an event with members or fields.
    #[inline]
    pub fn notify_subkeys(
        &mut self,
        class: Notify,
        event: &'static str,
        key: &[u8],
        subkeys: impl FnOnce() -> Vec<Vec<u8>>,
    ) {
        self.keyspace.events.notify_subkeys(class, event, key, self.index, subkeys);
    }

    /// Does notify-keyspace-events ask for the members or fields of events of this class?
    #[inline]
    pub fn wants_subkeys(&self, class: Notify) -> bool {
        self.keyspace.events.wants_subkeys(class)
    }

    /// Signals to blocked clients that this key may be ready.
    #[inline]
    pub fn ready(&mut self, key: &[u8]) {
        self.keyspace.events.ready(self.index, key);
    }

    /// Visits one bucket of keys (see `Table::scan`), including expired keys. Returns the next cursor.
    pub fn scan(&mut self, cursor: u64, visit: impl FnMut(EntryRef<'_>)) -> u64 {
        self.state().table().scan(cursor, visit)
    }

    /// The cursor of SCAN for a position that `scan` has just returned.
    pub fn encode_cursor(&mut self, position: u64) -> u64 {
        self.state().table().encode_cursor(position)
    }

    /// The position for a cursor of SCAN. None if it lies beyond the end of the table.
    pub fn decode_cursor(&mut self, cursor: u64) -> Option<u64> {
        self.state().table().decode_cursor(cursor)
    }

    /// Visits every key, including expired keys.
    pub fn for_each(&mut self, visit: impl FnMut(EntryRef<'_>)) {
        self.state().table().for_each(visit);
    }

    /// A uniformly random key that has not expired. None if there is none, or if 100 attempts found none.
    pub fn random_key(&mut self) -> Option<Vec<u8>> {
        for _ in 0..100 {
            let index = usize::from(self.index.0);
            let Keyspace { dbs, now, rng, policy, .. } = &mut *self.keyspace;
            let entry = dbs[index].table().random(rng)?;
            if !is_due(entry.expire_at(), now.0) || policy.on_due == OnDue::Ignore {
                return Some(entry.key().to_vec());
            }
            let key = entry.key().to_vec();
            if self.keyspace.policy.on_due == OnDue::Delete {
                self.expire(&key);
            } else if self.keyspace.dbs[index].table().len() == self.keyspace.dbs[index].expiring() {
                // Every key has an expiry, so all of them may have expired. Expired keys cannot be deleted here, so
                // return this key instead of retrying.
                return Some(key);
            }
        }
        None
    }

    /// Calls `read` with expired keys hidden instead of deleted.
    pub fn without_lazy_expiry<R>(&mut self, read: impl FnOnce(&mut Self) -> R) -> R {
        let on_due = self.keyspace.policy.on_due;
        if on_due == OnDue::Delete {
            self.keyspace.policy.on_due = OnDue::Hide;
        }
        let result = read(self);
        self.keyspace.policy.on_due = on_due;
        result
    }

    /// Has this key expired?
    pub(crate) fn is_due(&self, entry: EntryRef<'_>) -> bool {
        is_due(entry.expire_at(), self.keyspace.now.0)
    }

    /// The memory of this entry, excluding its value's object.
    pub fn entry_overhead(entry: EntryRef<'_>) -> usize {
        // The cost of a table slot and its tag, at the average load factor of a segment.
        let slot = 12;
        entry.allocated_bytes() + slot
    }
}

/// Whether blocking commands can wait for keys of this type.
fn is_blocking_type(type_: Type) -> bool {
    matches!(type_, Type::List | Type::Zset | Type::Stream | Type::TimeSeries)
}

/// Has this expiry time passed?
#[inline]
pub fn is_due(expire: Option<i64>, now: i64) -> bool {
    expire.is_some_and(|at| now > at)
}

/// Counts a miss, and queues its keyspace notification unless `purpose` is `Inspect`.
#[inline]
fn count_miss(stats: &mut KeyspaceStats, events: &mut super::Events, index: DbIndex, key: &[u8], purpose: Purpose) {
    stats.keyspace_misses += 1;
    if purpose != Purpose::Inspect {
        events.notify(Notify::KEY_MISS, "keymiss", key, index);
    }
}

/// Counts an expired key, and queues the events for its deletion.
fn announce_expired(stats: &mut KeyspaceStats, events: &mut super::Events, index: DbIndex, key: &[u8]) {
    stats.expired_keys += 1;
    events.vanished(index, key, Vanished::Expired);
    events.notify(Notify::EXPIRED, "expired", key, index);
    events.note_expired_or_evicted(index, key);
}

/// Queues the events for a new key: the `new` notification, and a signal to blocked clients if they can wait for its
/// type.
fn announce_new(events: &mut super::Events, index: DbIndex, key: &[u8], type_: Type) {
    events.notify(Notify::NEW, "new", key, index);
    if is_blocking_type(type_) {
        events.ready(index, key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::{KeyOrder, Slot, UnixMillis};

    fn keyspace() -> Keyspace {
        ordered(KeyOrder::ByHash)
    }

    fn ordered(order: KeyOrder) -> Keyspace {
        let mut keyspace = Keyspace::new(2, 1, order);
        keyspace.now = UnixMillis(1000);
        keyspace
    }

    #[test]
    fn expired_keys_are_deleted_on_access_and_leave_the_expiry_index() {
        let mut keyspace = keyspace();
        keyspace.events.propagate_vanished = true;
        let mut db = keyspace.db(DbIndex(0));
        db.set_value(b"k", Type::String, NewValue::Int(1), KeepTtl::At(1500));
        db.set_value(b"k", Type::String, NewValue::Int(2), KeepTtl::Keep);
        assert_eq!(db.lookup_read(b"k").unwrap().expire_at(), Some(1500));
        db.keyspace.now = UnixMillis(1501);
        assert!(db.lookup_read(b"k").is_none());
        assert_eq!((keyspace.total_keys(), keyspace.dbs[0].expiring(), keyspace.stats.expired_keys), (0, 0, 1));
        assert_eq!(keyspace.events.vanished.len(), 1);
    }

    #[test]
    fn a_due_key_is_expired_before_it_is_overwritten() {
        let mut keyspace = keyspace();
        keyspace.events.notify_flags = Notify(u32::MAX);
        let mut db = keyspace.db(DbIndex(0));
        db.set_value(b"k", Type::String, NewValue::Int(1), KeepTtl::At(1500));
        db.keyspace.now = UnixMillis(1501);
        db.set_value(b"k", Type::String, NewValue::Int(2), KeepTtl::Keep);
        assert_eq!(db.lookup_read(b"k").unwrap().expire_at(), None);
        let events: Vec<&str> = keyspace.events.notifications.iter().map(|notification| notification.event).collect();
        assert_eq!((events, keyspace.stats.expired_keys), (vec!["new", "expired", "new"], 1));
    }

    /// All keys with their values and expiries, as a snapshot would hold them.
    type Content = Vec<(DbIndex, Vec<u8>, i64, Option<i64>)>;

    fn note(content: &mut Content, db: DbIndex, entry: EntryRef<'_>) {
        let Value::Int(number) = entry.value() else { panic!("the test stores integers") };
        content.push((db, entry.key().to_vec(), number, entry.expire_at()));
        content.sort();
    }

    fn content(keyspace: &mut Keyspace) -> Content {
        let mut content = Content::new();
        for db in [DbIndex(0), DbIndex(1)] {
            keyspace.db(db).for_each(|entry| note(&mut content, db, entry));
        }
        content
    }

    #[test]
    fn every_change_is_announced_before_it_happens() {
        type Step = (&'static str, fn(&mut Keyspace));
        const DB: DbIndex = DbIndex(0);
        const NEW: NewValue<'_> = NewValue::Int(7);
        // A key without an expiry, a key that expires later, and an expired key.
        let prepare = |keyspace: &mut Keyspace| {
            let mut db = keyspace.db(DB);
            db.set_value(b"a", Type::String, NewValue::Int(1), KeepTtl::Clear);
            db.set_value(b"later", Type::String, NewValue::Int(2), KeepTtl::At(5000));
            db.set_value(b"due", Type::String, NewValue::Int(3), KeepTtl::At(999));
        };
        let steps: [Step; 22] = [
            ("expiry in lookup_read", |k| assert!(k.db(DB).lookup_read(b"due").is_none())),
            ("expiry in lookup_write", |k| assert!(k.db(DB).lookup_write(b"due").is_none())),
            ("expiry in peek", |k| assert!(k.db(DB).peek(b"due").is_none())),
            ("expiry in set_value", |k| k.db(DB).set_value(b"due", Type::String, NEW, KeepTtl::Keep)),
            ("expiry in random_key", |k| {
                while k.db(DB).inspect(b"due").is_some() {
                    assert!(k.db(DB).random_key().is_some());
                }
            }),
            ("active expiry", |k| assert_eq!(k.active_expire_slice(10), 1)),
            ("eviction", |k| assert!(k.db(DB).evict(b"a"))),
            ("add", |k| {
                k.db(DB).add(b"new", Type::String, NEW, None);
            }),
            ("add of a hidden key", |k| {
                k.policy.on_due = OnDue::Hide;
                k.db(DB).add(b"due", Type::String, NEW, None);
            }),
            ("set_value of a new key", |k| k.db(DB).set_value(b"new", Type::String, NEW, KeepTtl::Clear)),
            ("set_value", |k| k.db(DB).set_value(b"a", Type::String, NEW, KeepTtl::Clear)),
            ("set_value with a time", |k| k.db(DB).set_value(b"later", Type::String, NEW, KeepTtl::At(9999))),
            ("lookup_write", |k| k.db(DB).lookup_write(b"a").unwrap().set_int(7)),
            ("set_expire", |k| assert!(k.db(DB).set_expire(b"a", Some(9999)))),
            ("set_expire to nothing", |k| assert!(k.db(DB).set_expire(b"later", None))),
            ("delete", |k| assert!(k.db(DB).delete(b"a"))),
            ("take", |k| drop(k.db(DB).take(b"later"))),
            ("put_back", |k| {
                let entry = k.db(DB).take(b"a").unwrap();
                k.db(DB).put_back(b"b", entry);
            }),
            ("swap", |k| k.swap(DB, DbIndex(1))),
            ("flush of a slot", |k| assert_eq!(k.flush_slot(Slot::of_key(b"later")), 1)),
            ("flush of one", |k| assert_eq!(k.flush(Some(DB), false), 3)),
            ("flush", |k| assert_eq!(k.flush(None, false), 3)),
        ];
        let orders = [KeyOrder::ByHash, KeyOrder::BySlot];
        for ((name, step), order) in steps.into_iter().flat_map(|step| orders.map(|order| (step, order))) {
            let mut keyspace = ordered(order);
            prepare(&mut keyspace);
            let before = content(&mut keyspace);
            keyspace.begin_snapshot();
            let announced = keyspace.changes_announced();
            step(&mut keyspace);
            assert!(keyspace.changes_announced() > announced, "{name} changes keys behind the snapshot's back");
            assert!(content(&mut keyspace) != before, "{name} changes nothing");
            while keyspace.snapshot_step() == crate::keyspace::SnapshotStep::More {}
            let mut snapshot = Content::new();
            for piece in keyspace.take_snapshot_pieces() {
                piece.iter().for_each(|(db, entry)| note(&mut snapshot, db, entry));
            }
            assert_eq!(snapshot, before, "{name} is announced after it has happened");
        }
    }

    #[test]
    fn the_resizing_setting_survives_a_flush() {
        let mut keyspace = keyspace();
        keyspace.set_resizing(false);
        keyspace.flush(None, false);
        assert!(keyspace.dbs.iter().all(|db| !db.table().resizing));
        keyspace.set_resizing(true);
        keyspace.flush(Some(DbIndex(1)), true);
        assert!(keyspace.dbs.iter().all(|db| db.table().resizing));
    }
}
