//! An entry that no table owns: before insertion, after removal, or while it waits for the lazy-free thread.

use super::entry::{self, EntryMut, EntryRef, NewValue, RawEntry, Type, Value};

/// An entry outside any table.
pub struct OwnedEntry(RawEntry);

// SAFETY: an owned entry is plain bytes and a boxed Object, which is Send.
unsafe impl Send for OwnedEntry {}

impl OwnedEntry {
    /// Creates an entry for later insertion into a table.
    pub fn new(key: &[u8], value: NewValue<'_>, type_: Type, expire: Option<i64>, lru: u32) -> OwnedEntry {
        OwnedEntry(entry::create(key, value, type_, expire, lru))
    }

    /// Copies an entry with its key and value. The nodes of a large value are shared, with copy-on-write.
    pub fn copy_of(entry: EntryRef<'_>) -> OwnedEntry {
        let value = match entry.value() {
            Value::Int(number) => NewValue::Int(number),
            Value::Compressed(value) => NewValue::Compressed(value),
            Value::Bytes(bytes) => NewValue::Bytes(entry.encoding(), bytes),
            Value::Object(object) => NewValue::Object(entry.encoding(), Box::new(object.clone())),
        };
        let mut copy = OwnedEntry::new(entry.key(), value, entry.value_type(), entry.expire_at(), entry.lru());
        copy.edit().set_raw(entry.is_raw());
        copy.edit().set_blessed(entry.is_blessed());
        copy
    }

    /// A copy of the value for serialization: see `Object::clone_for_snapshot`.
    pub fn snapshot_of(entry: EntryRef<'_>) -> OwnedEntry {
        let Value::Object(object) = entry.value() else { return OwnedEntry::copy_of(entry) };
        let value = NewValue::Object(entry.encoding(), Box::new(object.clone_for_snapshot()));
        OwnedEntry::new(entry.key(), value, entry.value_type(), None, 0)
    }

    /// Read access.
    pub fn read(&self) -> EntryRef<'_> {
        // SAFETY: `self` owns the entry, which is live.
        unsafe { EntryRef::from_raw(self.0) }
    }

    /// Write access.
    pub fn edit(&mut self) -> EntryMut<'_> {
        // SAFETY: `self` owns the entry, which is live.
        unsafe { EntryMut::from_slot(&mut self.0) }
    }

    /// # Safety
    /// `raw` must be a live entry that nothing else owns or references.
    pub(super) unsafe fn from_raw(raw: RawEntry) -> OwnedEntry {
        OwnedEntry(raw)
    }

    /// Transfers ownership of the entry to a raw pointer, for storing in a table.
    pub(super) fn into_raw(self) -> RawEntry {
        let raw = self.0;
        std::mem::forget(self);
        raw
    }

    /// Consumes the entry and passes its value to `store`.
    pub fn into_value<R>(mut self, store: impl FnOnce(NewValue<'_>) -> R) -> R {
        let encoding = self.read().encoding();
        let taken = match self.read().value() {
            Value::Object(_) => self.edit().replace_value(Type::String, NewValue::Int(0)),
            _ => None,
        };
        store(match (taken, self.read().value()) {
            (Some(object), _) => NewValue::Object(encoding, object),
            (None, Value::Bytes(bytes)) => NewValue::Bytes(encoding, bytes),
            (None, Value::Compressed(value)) => NewValue::Compressed(value),
            (None, Value::Int(number)) => NewValue::Int(number),
            (None, Value::Object(_)) => unreachable!("objects were taken out above"),
        })
    }

    /// Returns an entry with the same value and metadata under another key.
    pub fn with_key(self, key: &[u8]) -> OwnedEntry {
        let type_ = self.read().value_type();
        let expire = self.read().expire_at();
        let lru = self.read().lru();
        let raw = self.read().is_raw();
        let is_blessed = self.read().is_blessed();
        let mut renamed = self.into_value(|value| OwnedEntry(entry::create(key, value, type_, expire, lru)));
        renamed.edit().set_raw(raw);
        renamed.edit().set_blessed(is_blessed);
        renamed
    }
}

impl Drop for OwnedEntry {
    fn drop(&mut self) {
        entry::destroy(self.0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::HashSeed;
    use crate::storage::table::prefix_of_hash;
    use crate::storage::{Encoding, Table};

    #[test]
    fn an_entry_moves_to_another_key() {
        let mut table = Table::new(HashSeed::new(2));
        let hash = table.hash(b"a");
        table.insert(hash, b"a", NewValue::Bytes(Encoding::Packed, b"xyz"), Type::Hash, Some(5), 77);
        let entry = table.remove(hash, b"a").unwrap().with_key(b"other");
        let hash = table.hash(b"other");
        table.insert_owned(hash, entry);
        let entry = table.get(hash, b"other").unwrap();
        assert!(matches!(entry.value(), Value::Bytes(b"xyz")));
        assert_eq!((entry.expire_at(), entry.lru(), entry.value_type()), (Some(5), 77, Type::Hash));
        let prefix = prefix_of_hash(table.hash(b"other"));
        assert!(table.find_by_prefix(prefix, |entry| entry.expire_at() == Some(5)).is_some());
    }
}
