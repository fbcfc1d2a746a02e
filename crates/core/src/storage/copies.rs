//! Copies of entries, stored consecutively in one buffer. A snapshot uses them to pass entries to its writer thread. A
//! small value is copied with its entry. For a large value only the root is cloned, and the nodes stay shared with the
//! original.

use std::ptr::NonNull;

use super::{EntryRef, Object, Shared};

/// A list of copied entries, in insertion order.
#[derive(Default)]
pub struct EntryCopies {
    bytes: Vec<u8>,
    len: usize,
}

impl EntryCopies {
    /// An empty list with this capacity in bytes.
    pub fn with_capacity(bytes: usize) -> EntryCopies {
        EntryCopies { bytes: Vec::with_capacity(bytes), len: 0 }
    }

    /// Adds a copy of an entry.
    #[inline]
    pub fn push(&mut self, entry: EntryRef<'_>) {
        entry.copy_to(&mut self.bytes);
        self.len += 1;
    }

    /// Number of entries.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Is the list empty?
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Bytes of the buffer in use.
    pub fn bytes(&self) -> usize {
        self.bytes.len()
    }

    /// The memory of the buffer, as the allocator rounds it.
    pub fn allocated_bytes(&self) -> usize {
        super::alloc::good_size(self.bytes.capacity())
    }

    /// The capacity of the buffer, in bytes.
    pub fn capacity(&self) -> usize {
        self.bytes.capacity()
    }

    /// Shrinks the buffer if more than half of it is unused.
    pub fn trim(&mut self) {
        if self.bytes.len() < self.bytes.capacity() / 2 {
            self.bytes.shrink_to_fit();
        }
    }

    /// The entries.
    pub fn iter(&self) -> impl Iterator<Item = EntryRef<'_>> {
        entries(&self.bytes)
    }

    /// Iterates over the entries with write access, so that their objects can be taken out.
    pub fn iter_mut(&mut self) -> impl Iterator<Item = EntryCopy<'_>> {
        entries(&self.bytes).map(|entry| EntryCopy { entry })
    }
}

fn entries(bytes: &[u8]) -> impl Iterator<Item = EntryRef<'_>> {
    let mut at = 0;
    std::iter::from_fn(move || {
        let rest = bytes.get(at..).filter(|rest| !rest.is_empty())?;
        // SAFETY: the buffer holds only complete copies of entries, each `used` bytes long, and `at` is the start of a
        // copy.
        let entry = unsafe { EntryRef::from_raw(NonNull::from(rest).cast()) };
        at += entry.used();
        Some(entry)
    })
}

/// One copied entry of a mutably borrowed list.
pub struct EntryCopy<'a> {
    entry: EntryRef<'a>,
}

impl EntryCopy<'_> {
    /// The entry.
    pub fn entry(&self) -> EntryRef<'_> {
        self.entry
    }

    /// Takes the value out if it is an object. An empty blob replaces it, regardless of the entry's type.
    pub fn take_object(&mut self) -> Option<Object> {
        // SAFETY: the entry is a copy, `iter_mut` yields each copy once, and any borrow from `entry` ends before
        // `&mut self` begins.
        let object = unsafe { self.entry.copied_object_mut() }?;
        Some(std::mem::replace(object, Object::Blob(Shared::default())))
    }
}

impl Drop for EntryCopies {
    fn drop(&mut self) {
        for entry in self.iter() {
            // SAFETY: these are copies, and the list that lends them out is dropped here.
            unsafe { entry.drop_copied_object() };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::HashSeed;
    use crate::storage::{Encoding, NewValue, Table, Type, Value};

    #[test]
    fn copies_outlive_their_originals() {
        let mut table = Table::new(HashSeed::new(1));
        let blob = Box::new(Object::Blob(Shared::new(vec![7; 5000])));
        let long = vec![b'v'; 700];
        let values = [
            (&b"int"[..], NewValue::Int(-5), None),
            (b"inline", NewValue::Bytes(Encoding::Inline, b"value"), Some(77)),
            (b"long", NewValue::Bytes(Encoding::Inline, &long), None),
            (b"blob", NewValue::Object(Encoding::Blob, blob), Some(1)),
        ];
        let mut copies = EntryCopies::default();
        for (key, value, expire) in values {
            let hash = table.hash(key);
            copies.push(table.insert(hash, key, value, Type::String, expire, 3).into_ref());
        }
        drop(table);
        let seen: Vec<(Vec<u8>, Option<i64>, usize)> = copies
            .iter()
            .map(|entry| {
                let size = match entry.value() {
                    Value::Int(number) => number.unsigned_abs() as usize,
                    Value::Bytes(bytes) => bytes.len(),
                    Value::Object(Object::Blob(blob)) => blob.len() + usize::from(blob[4999]),
                    Value::Object(_) | Value::Compressed(_) => 0,
                };
                (entry.key().to_vec(), entry.expire_at(), size)
            })
            .collect();
        let expected =
            [(&b"int"[..], None, 5), (b"inline", Some(77), 5), (b"long", None, 700), (b"blob", Some(1), 5007)];
        assert_eq!(seen, expected.map(|(key, expire, size)| (key.to_vec(), expire, size)));
        assert_eq!((copies.len(), copies.is_empty()), (4, false));
        let taken: Vec<bool> = copies
            .iter_mut()
            .map(|mut copy| matches!(copy.take_object(), Some(Object::Blob(blob)) if blob.len() == 5000))
            .collect();
        assert_eq!(taken, [false, false, false, true]);
        assert!(
            matches!(copies.iter().last().map(EntryRef::value), Some(Value::Object(Object::Blob(blob))) if blob.is_empty())
        );
    }
}
