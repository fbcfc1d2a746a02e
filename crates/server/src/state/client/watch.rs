//! WATCH: which clients watch which keys.

use std::collections::BTreeMap;

use crate::base::Table;
use crate::keyspace::{Db, DbIndex, OnDue, is_due};
use crate::storage::alloc::good_size;

use super::ClientId;

/// The state of a key when a client watched it. It must be the same at EXEC.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Watched {
    Absent,
    Present,
    /// Present but expired. This counts as absent, and deleting the key changes nothing.
    Due,
}

impl Watched {
    /// The state of a key at this moment.
    pub fn of(db: &mut Db<'_>, key: &[u8]) -> Watched {
        let ignores_time = db.keyspace().policy.on_due == OnDue::Ignore;
        let now = db.keyspace().now.0;
        match db.inspect(key).map(|entry| entry.expire_at()) {
            None => Watched::Absent,
            Some(expire) if !ignores_time && is_due(expire, now) => Watched::Due,
            Some(_) => Watched::Present,
        }
    }
}

/// A key that a client watches.
pub(crate) type WatchedKey = (DbIndex, Vec<u8>);

/// A client that watches a key.
#[derive(Clone, Copy, Debug)]
struct Watcher {
    client: ClientId,
    /// The key's state when this client watched it.
    state: Watched,
}

/// Keys with the clients that watch them, sorted by ID.
#[derive(Debug, Default)]
pub struct Watches {
    by_key: BTreeMap<WatchedKey, Vec<Watcher>>,
    /// The memory of the keys' names, here and in `Client::watched`.
    name_bytes: usize,
}

impl Watches {
    /// Are there no watched keys?
    pub(crate) fn is_empty(&self) -> bool {
        self.by_key.is_empty()
    }

    /// Number of keys watched.
    pub(crate) fn len(&self) -> usize {
        self.by_key.len()
    }

    /// Registers a client as a watcher of a key whose state is `state`. Returns false if the client already watches it.
    pub fn add(&mut self, db: DbIndex, key: &[u8], client: ClientId, state: Watched) -> bool {
        let watchers = self.by_key.entry((db, key.to_vec())).or_default();
        let Err(position) = watchers.binary_search_by_key(&client, |watcher| watcher.client) else { return false };
        let new_copies = if watchers.is_empty() { 2 } else { 1 };
        self.name_bytes += new_copies * good_size(key.len());
        watchers.insert(position, Watcher { client, state });
        true
    }

    /// The memory of the keys' names, here and in `Client::watched`.
    #[inline]
    pub(crate) fn name_bytes(&self) -> usize {
        self.name_bytes
    }

    /// Unregisters a client as a watcher of a key.
    pub(crate) fn remove(&mut self, place: &WatchedKey, client: ClientId) {
        if let Some(watchers) = self.by_key.get_mut(place) {
            if let Ok(position) = watchers.binary_search_by_key(&client, |watcher| watcher.client) {
                watchers.remove(position);
                watchers.shrink_if_sparse();
                self.name_bytes -= good_size(place.1.len());
            }
            if watchers.is_empty() {
                self.by_key.remove(place);
                self.name_bytes -= good_size(place.1.len());
            }
        }
    }

    /// Do any clients watch this key?
    pub(crate) fn has(&self, db: DbIndex, key: &[u8]) -> bool {
        !self.is_empty() && self.by_key.contains_key(&(db, key.to_vec()))
    }

    /// The state that a key had when this client watched it. None if the client does not watch it.
    pub fn state(&self, place: &WatchedKey, client: ClientId) -> Option<Watched> {
        let watchers = self.by_key.get(place)?;
        Some(watchers[watchers.binary_search_by_key(&client, |watcher| watcher.client).ok()?].state)
    }

    /// Compares a key's new state, `after`, with the state that each of its watchers recorded. If `is_same` accepts the
    /// recorded state, it is replaced by `after`. Otherwise `on_change` is called for that watcher.
    pub(crate) fn review(
        &mut self,
        place: &WatchedKey,
        after: Watched,
        is_same: impl Fn(Watched) -> bool,
        mut on_change: impl FnMut(ClientId),
    ) {
        for watcher in self.by_key.get_mut(place).into_iter().flatten() {
            if is_same(watcher.state) {
                watcher.state = after;
            } else {
                on_change(watcher.client);
            }
        }
    }

    /// All keys watched in a database.
    pub(crate) fn in_db(&self, db: DbIndex) -> Vec<WatchedKey> {
        let range = (db, Vec::new())..(DbIndex(db.0 + 1), Vec::new());
        self.by_key.range(range).map(|(place, _)| place.clone()).collect()
    }
}
