//! The consequences of changes: notifications for subscribers, changed keys for watchers and tracking clients, keys
//! that may unblock waiting clients, expired and evicted keys. They are queued while a command runs; dispatch delivers
//! them afterwards.

use std::collections::VecDeque;

pub use crate::base::Notify;

use super::DbIndex;

/// One keyspace notification.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Notification {
    /// The class of the event: a single flag.
    pub class: Notify,
    /// The event's name, such as `del`.
    pub event: &'static str,
    /// The key.
    pub key: Vec<u8>,
    /// The key's database.
    pub db: DbIndex,
    /// Members or fields that the event concerns, for the subkey channels.
    pub subkeys: Vec<Vec<u8>>,
}

/// Why the server deleted a key, or a field of a hash, by itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Vanished {
    /// The key expired.
    Expired,
    /// The key was evicted because memory was short.
    Evicted,
    /// Another master now serves the key's slot.
    SlotLost,
    /// This field expired; the hash was deleted if the field was its last.
    FieldExpired(Vec<u8>),
}

/// A key that changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Touched {
    /// The key's database.
    pub db: DbIndex,
    /// The key.
    pub key: Vec<u8>,
    /// Whether a client changed the key. False if the server expired or evicted it, even if a client's lookup triggered
    /// that.
    pub by_client: bool,
}

/// The event queues. Dispatch empties them after each command or slice of background work, which bounds their length.
#[derive(Debug, Default)]
pub struct Events {
    /// The notifications that notify-keyspace-events asks for.
    pub notify_flags: Notify,
    /// Must changed keys be queued in `touched`?
    pub track_touched: bool,
    /// Number of keys that blocked clients wait for.
    pub blocked_keys: usize,
    /// Changed keys, for WATCH and client-side caching.
    pub touched: Vec<Touched>,
    /// How many entries of `touched` were already sent as invalidations.
    pub touched_told: usize,
    /// Databases that were emptied, for WATCH and waiting clients.
    pub flushed: Vec<DbIndex>,
    /// The length of `touched` at each moment when databases were flushed. Client-side caching uses this to order
    /// flushes among the invalidations.
    pub flushed_at: Vec<usize>,
    /// Databases that SWAPDB exchanged.
    pub swapped: Vec<(DbIndex, DbIndex)>,
    /// Notifications to publish.
    pub notifications: Vec<Notification>,
    /// Keys that were created or have grown, and may unblock a waiting client.
    pub ready_keys: Vec<(DbIndex, Vec<u8>)>,
    /// Keys that the server deleted by itself. They are propagated as DEL, or as UNLINK if their values are freed
    /// lazily.
    pub vanished: Vec<(DbIndex, Vec<u8>, Vanished)>,
    /// Must deleted keys be queued in `vanished`?
    pub propagate_vanished: bool,
    /// Changed keys whose documents in the search indexes are outdated.
    pub unindexed: VecDeque<Vec<u8>>,
}

impl Events {
    /// Are the queues empty?
    #[inline]
    pub fn is_quiet(&self) -> bool {
        self.touched.is_empty()
            && self.notifications.is_empty()
            && self.ready_keys.is_empty()
            && self.vanished.is_empty()
            && self.flushed.is_empty()
            && self.swapped.is_empty()
            && self.unindexed.is_empty()
    }

    /// Empties the queues, except `unindexed`.
    pub fn forget(&mut self) {
        self.touched.clear();
        self.touched_told = 0;
        self.flushed.clear();
        self.flushed_at.clear();
        self.swapped.clear();
        self.notifications.clear();
        self.ready_keys.clear();
        self.vanished.clear();
    }

    /// Queues a notification if its class is wanted.
    #[inline]
    pub(crate) fn notify(&mut self, class: Notify, event: &'static str, key: &[u8], db: DbIndex) {
        if self.notify_flags.has(class) {
            self.notify_slow(class, event, key, db, Vec::new());
        }
    }

    /// Queues a notification that names members or fields.
    pub(crate) fn notify_subkeys(
        &mut self,
        class: Notify,
        event: &'static str,
        key: &[u8],
        db: DbIndex,
        subkeys: impl FnOnce() -> Vec<Vec<u8>>,
    ) {
        if self.notify_flags.has(class) {
            let subkeys = if self.wants_subkeys(class) { subkeys() } else { Vec::new() };
            self.notify_slow(class, event, key, db, subkeys);
        }
    }

    /// Does notify-keyspace-events ask for the members or fields of events of this class?
    #[inline]
    pub(crate) fn wants_subkeys(&self, class: Notify) -> bool {
        let any = Notify::SUBKEYSPACE.or(Notify::SUBKEYEVENT).or(Notify::SUBKEYSPACEITEM).or(Notify::SUBKEYSPACEEVENT);
        self.notify_flags.has(class) && self.notify_flags.has(any)
    }

    #[cold]
    fn notify_slow(&mut self, class: Notify, event: &'static str, key: &[u8], db: DbIndex, subkeys: Vec<Vec<u8>>) {
        self.notifications.push(Notification { class, event, key: key.to_vec(), db, subkeys });
    }

    /// Notes that a command changed a key.
    #[inline]
    pub fn touched(&mut self, db: DbIndex, key: &[u8]) {
        if self.track_touched {
            self.touched.push(Touched { db, key: key.to_vec(), by_client: true });
        }
    }

    /// Notes that a key, or a part of it, expired or was evicted.
    pub(super) fn note_expired_or_evicted(&mut self, db: DbIndex, key: &[u8]) {
        if self.track_touched {
            self.touched.push(Touched { db, key: key.to_vec(), by_client: false });
        }
    }

    /// Records that a key may now unblock a client.
    #[inline]
    pub fn ready(&mut self, db: DbIndex, key: &[u8]) {
        if self.blocked_keys > 0 {
            self.ready_keys.push((db, key.to_vec()));
        }
    }

    /// Notes that one or all databases are about to be emptied or exchanged.
    pub(super) fn flushing(&mut self) {
        if self.track_touched {
            self.flushed_at.push(self.touched.len());
        }
    }

    pub(super) fn flushed(&mut self, db: DbIndex) {
        if self.track_touched || self.blocked_keys > 0 {
            self.flushed.push(db);
        }
    }

    pub(super) fn swapped(&mut self, a: DbIndex, b: DbIndex) {
        if self.track_touched || self.blocked_keys > 0 {
            self.swapped.push((a, b));
        }
    }

    /// Are there expired or evicted keys that are not propagated yet?
    pub fn has_vanished(&self) -> bool {
        !self.vanished.is_empty()
    }

    pub(super) fn vanished(&mut self, db: DbIndex, key: &[u8], why: Vanished) {
        if self.propagate_vanished {
            self.vanished.push((db, key.to_vec(), why));
        }
    }
}
