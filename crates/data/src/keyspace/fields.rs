//! Expiring subkeys: the fields of hashes and the members of sets. An index orders keys by their earliest subkey expiry.
//! `change_hash` maintains it, as does every function of `Db` that adds or removes an entry. Expired subkeys are deleted
//! when a command finds them, or incrementally by active expiry.

use crate::base::UnixMillis;
use crate::storage::{EntryMut, Type};
use crate::types::hash::{self, next_field_expiry};
use crate::types::subkey;

use super::cache_stats::Cause;
use super::db::is_due;
use super::event::Vanished;
use super::{Db, DbIndex, Keyspace, Notify, OnDue};

/// Whether the expiry of a key's last subkey is announced before the deletion of the key.
#[derive(Clone, Copy, PartialEq, Eq)]
enum LastExpiry {
    Announced,
    Omitted,
}

impl Db<'_> {
    /// Calls `change` on the hash or set stored at `key`, and updates the index of field expiries. Returns None if the
    /// key does not exist.
    #[inline]
    pub fn change_hash<R>(&mut self, key: &[u8], change: impl FnOnce(&mut EntryMut<'_>) -> R) -> Option<R> {
        self.find_to_change(key).map(|mut found| found.change(change))
    }

    /// Adds a hash under a key that does not exist, and fills it.
    #[inline]
    pub fn add_hash<R>(&mut self, key: &[u8], fill: impl FnOnce(&mut EntryMut<'_>) -> R) -> R {
        self.add_to_change(key, Type::Hash, hash::NEW, None).change(fill)
    }

    /// The time with which field expiries are compared. While a master's commands or a file are replayed, it is so
    /// early that no field has expired.
    #[inline]
    pub fn field_clock(&self) -> UnixMillis {
        if self.keyspace.policy.on_due == OnDue::Ignore { UnixMillis(i64::MIN) } else { self.keyspace.now }
    }

    /// Deletes the expired fields among `names`. Deletes the hash too if no field remains.
    pub fn expire_fields<'f>(&mut self, key: &[u8], names: impl IntoIterator<Item = &'f [u8]>) {
        self.expire_named(key, names, LastExpiry::Announced);
    }

    /// Like `expire_fields`, for the commands that predate field expiry. As in Redis, the only event for a hash's last
    /// field is then `del`.
    pub fn expire_looked_up_fields<'f>(&mut self, key: &[u8], names: impl IntoIterator<Item = &'f [u8]>) {
        self.expire_named(key, names, LastExpiry::Omitted);
    }

    fn expire_named<'f>(&mut self, key: &[u8], names: impl IntoIterator<Item = &'f [u8]>, last: LastExpiry) {
        let now = self.keyspace.now.0;
        if self.keyspace.policy.on_due != OnDue::Delete
            || self.peek(key).and_then(next_field_expiry).is_none_or(|at| at >= now)
        {
            return;
        }
        let mut expired = Vec::new();
        let is_empty = self.change_hash(key, |entry| {
            for name in names {
                if is_due(subkey::expiry(entry.read(), name).flatten(), now) && subkey::remove(entry, name) {
                    expired.push(name.to_vec());
                }
            }
            subkey::is_emptied(entry.read())
        });
        self.announce_expired(key, expired, is_empty == Some(true), last);
    }

    /// Deletes up to `limit` expired subkeys of a key. Returns their number.
    pub fn expire_due_fields(&mut self, key: &[u8], limit: usize) -> usize {
        let now = self.keyspace.now.0;
        if self.keyspace.policy.on_due != OnDue::Delete
            || self.peek(key).and_then(next_field_expiry).is_none_or(|at| at >= now)
        {
            return 0;
        }
        let mut expired = Vec::new();
        let is_empty = self.change_hash(key, |entry| {
            hash::pop_due(entry, now - 1, limit, |name| expired.push(name.to_vec()));
            subkey::is_emptied(entry.read())
        });
        let count = expired.len();
        self.announce_expired(key, expired, is_empty == Some(true), LastExpiry::Announced);
        count
    }

    /// Does any set of this database have expiring members?
    #[inline]
    pub fn has_expiring_sets(&self) -> bool {
        self.keyspace.dbs[usize::from(self.index.0)].expiring_sets() > 0
    }

    /// Deletes the expired members of a set, if this server may. Otherwise the caller must skip them.
    #[inline]
    pub fn expire_due_members(&mut self, key: &[u8]) {
        if self.has_expiring_sets() && self.peek(key).is_some_and(|entry| entry.value_type() == Type::Set) {
            self.expire_due_fields(key, usize::MAX);
        }
    }

    fn announce_expired(&mut self, key: &[u8], mut expired: Vec<Vec<u8>>, is_empty: bool, last: LastExpiry) {
        if expired.is_empty() {
            return;
        }
        let index = self.index;
        let is_set = self.inspect(key).is_some_and(|entry| entry.value_type() == Type::Set);
        let Keyspace { stats, events, expired_members, .. } = &mut *self.keyspace;
        expired_members.resize(events.vanished.len(), false);
        stats.expired_subkeys += expired.len() as u64;
        for name in &expired {
            events.vanished(index, key, Vanished::FieldExpired(name.clone()));
        }
        expired_members.resize(events.vanished.len(), is_set);
        let (class, event) = if is_set { (Notify::SET, "sexpired") } else { (Notify::HASH, "hexpired") };
        if is_empty && last == LastExpiry::Omitted {
            expired.pop();
        }
        if !expired.is_empty() {
            events.notify_subkeys(class, event, key, index, || expired);
        }
        events.note_expired_or_evicted(index, key);
        if is_empty {
            self.delete(key);
            self.keyspace.correct_removal(index, key, Cause::Expired);
            self.notify(Notify::GENERIC, "del", key);
        }
    }
}

impl Keyspace {
    /// Tells, by its index in `events.vanished`, whether a `Vanished::FieldExpired` is the member of a set.
    #[inline]
    pub fn take_expired_members(&mut self) -> Vec<bool> {
        std::mem::take(&mut self.expired_members)
    }

    /// Deletes up to `limit` expired subkeys. Returns their number; fewer than `limit` means that no expired
    /// field is left.
    pub fn active_expire_fields_slice(&mut self, limit: usize) -> usize {
        if self.policy.on_due != OnDue::Delete {
            return 0;
        }
        let mut removed = 0;
        for position in 0..self.occupied.0.len() {
            let index = usize::from(self.occupied.0[position].0);
            while removed < limit {
                let Some(key) = self.dbs[index].due_hash(self.now.0 - 1) else { break };
                let mut db = self.db(DbIndex(index as u16));
                if db.peek(&key).is_some() {
                    removed += db.expire_due_fields(&key, limit - removed).max(1);
                }
            }
        }
        self.sample_next_due();
        removed
    }
}
