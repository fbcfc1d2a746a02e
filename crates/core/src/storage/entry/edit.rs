//! Changes to an entry, which may move it to another allocation.

use std::mem::ManuallyDrop;
use std::ptr::NonNull;

use super::{
    EXPIRES, EXTERNAL, Encoding, EntryRef, External, HEADER, HOT, LONG_KEY, LONG_KEY_HEAD, LONG_VALUE, NewValue, Parts,
    RAW, REFERENCED, RawEntry, TAKEN, Type, Value, Writer, allocate, is_smaller_as_external, layout,
};
use crate::storage::alloc::good_size;
use crate::storage::encoding::tag;
use crate::storage::mover::{Mover, NodePlace};
use crate::storage::{ByteRegion, Object, template};

/// Write access to an entry. It borrows the slot of the table that points to the entry, so a change that moves the
/// entry updates the slot.
pub struct EntryMut<'a> {
    slot: &'a mut RawEntry,
}

impl<'a> EntryMut<'a> {
    /// # Safety
    /// The slot must hold a live entry that nobody else refers to.
    pub(in crate::storage) unsafe fn from_slot(slot: &'a mut RawEntry) -> EntryMut<'a> {
        EntryMut { slot }
    }

    /// Read access for as long as this borrow.
    #[inline]
    pub fn read(&self) -> EntryRef<'_> {
        // SAFETY: the slot holds a live entry, borrowed with self.
        unsafe { EntryRef::from_raw(*self.slot) }
    }

    /// Converts to a read-only reference with the same lifetime.
    pub fn into_ref(self) -> EntryRef<'a> {
        // SAFETY: as for `read`; the exclusive borrow of the slot lasts for 'a.
        unsafe { EntryRef::from_raw(*self.slot) }
    }

    /// The type of the value.
    pub fn value_type(&self) -> Type {
        self.read().value_type()
    }

    /// How the value is stored.
    pub fn encoding(&self) -> Encoding {
        self.read().encoding()
    }

    /// The value.
    pub fn value(&self) -> Value<'_> {
        self.read().value()
    }

    /// Sets the 24 access bits, whose meaning depends on the eviction policy.
    #[inline]
    pub fn set_lru(&mut self, lru: u32) {
        let bytes = lru.to_le_bytes();
        // SAFETY: bytes 1 to 3 belong to every entry.
        unsafe { std::ptr::copy_nonoverlapping(bytes.as_ptr(), self.slot.as_ptr().add(1), 3) };
    }

    /// Sets whether the running snapshot has already copied the entry. Only the table calls this.
    #[inline]
    pub(in crate::storage) fn set_taken(&mut self, taken: bool) {
        self.set_flag(TAKEN, taken);
    }

    #[inline]
    fn set_flag(&mut self, flag: u8, on: bool) {
        // SAFETY: byte 4 belongs to every entry.
        let flags = unsafe { &mut *self.slot.as_ptr().add(4) };
        *flags = if on { *flags | flag } else { *flags & !flag };
    }

    /// Marks a string as changed in place, or unmarks it.
    pub fn set_raw(&mut self, raw: bool) {
        self.set_flag(RAW, raw);
    }

    /// See `EntryRef::is_hot`. The flag stays when the value is replaced.
    pub fn set_hot(&mut self, is_hot: bool) {
        self.set_flag(HOT, is_hot);
    }

    /// See `EntryRef::is_blessed`. The flag stays when the value is replaced.
    pub fn set_blessed(&mut self, is_blessed: bool) {
        if is_blessed == self.read().is_blessed() {
            return;
        }
        let Parts { key_at, key_len, .. } = self.read().parts();
        if self.read().flags() & LONG_KEY == 0 {
            self.splice_raw(key_at - 1, 1, LONG_KEY_HEAD);
            self.set_flag(LONG_KEY, true);
            // SAFETY: the gap that replaced the short length has room for the long one.
            unsafe { self.slot.as_ptr().add(key_at - 1).cast::<u32>().write_unaligned(key_len as u32) };
        }
        let at = self.read().parts().key_at - 1;
        // SAFETY: the last byte of the long form precedes the key.
        unsafe { *self.slot.as_ptr().add(at) = is_blessed.into() };
    }

    /// See `EntryRef::is_referenced`.
    #[inline]
    pub fn set_referenced(&mut self, is_referenced: bool) {
        self.set_flag(REFERENCED, is_referenced);
    }

    /// Sets or removes the expiry. Active expiry misses the change; for an entry of a table, use `Table::set_expire`.
    pub fn set_expire(&mut self, expire: Option<i64>) {
        let had = self.read().expire_at().is_some();
        match expire {
            Some(_) if !had => {
                self.splice_raw(HEADER, 0, 8);
                self.set_flag(EXPIRES, true);
                if self.read().flags() & (LONG_VALUE | EXTERNAL | RAW) == LONG_VALUE {
                    self.move_out_if_smaller();
                }
            }
            None if had => {
                // The flag is changed last, because the size of the allocation is computed from it.
                self.splice_raw(HEADER, 8, 0);
                self.set_flag(EXPIRES, false);
            }
            _ => {}
        }
        if let Some(expire) = expire {
            // SAFETY: eight bytes at HEADER are the expiry of a flagged entry.
            unsafe { self.slot.as_ptr().add(HEADER).cast::<i64>().write_unaligned(expire) };
        }
    }

    /// Overwrites an integer in place. The value must already be an integer.
    pub fn set_int(&mut self, number: i64) {
        debug_assert!(self.encoding() == Encoding::Int);
        let at = self.read().parts().value_at;
        // SAFETY: an integer value takes eight bytes there.
        unsafe { self.slot.as_ptr().add(at).cast::<i64>().write_unaligned(number) };
    }

    /// Replaces the type and the value, and keeps the key, expiry and access bits. Returns the old value if it is an
    /// object, so that the caller can decide which thread frees it.
    pub fn replace_value(&mut self, type_: Type, value: NewValue<'_>) -> Option<Box<Object>> {
        let old = self.read();
        let at = old.parts().value_at;
        let used = old.own_len();
        // SAFETY: the object's box belongs to this entry, whose pointer to it is overwritten below.
        let object = old.encoding().is_object().then(|| unsafe { Box::from_raw(old.object_ptr()) });
        if let Some(value) = old.compressed() {
            // SAFETY: the entry owns one reference to the compression dictionary, and its value is overwritten below.
            unsafe { value.release_for_entry() };
        } else if let Some(string) = old.external() {
            // SAFETY: the pointer is overwritten below, and the new value cannot borrow from this entry.
            unsafe { string.free() };
        } else if let Some(value) = old.template_value() {
            template::release(value);
        }
        let kind = tag(type_, value.encoding());
        let (tail_len, flags) = value.tail(at);
        let new_used = at + tail_len;
        if good_size(new_used) != good_size(used) {
            let entry = allocate(new_used);
            // SAFETY: both allocations hold at least `at` bytes; the old one is owned by the slot.
            unsafe {
                std::ptr::copy_nonoverlapping(self.slot.as_ptr(), entry.as_ptr(), at);
                std::alloc::dealloc(self.slot.as_ptr(), layout(used));
            }
            *self.slot = entry;
        }
        // SAFETY: the first byte and the tail lie inside the allocation of the new size.
        unsafe {
            *self.slot.as_ptr() = kind;
            Writer { at: self.slot.as_ptr().add(at) }.value(value, flags);
        }
        self.set_flag(LONG_VALUE | EXTERNAL | RAW, false);
        self.set_flag(flags, true);
        object
    }

    /// The boxed value, if the encoding has one.
    pub fn object_mut(&mut self) -> Option<&mut Object> {
        let reference = self.read();
        if !reference.encoding().is_object() {
            return None;
        }
        // SAFETY: the box is owned by the entry, which is borrowed exclusively.
        Some(unsafe { &mut *reference.object_ptr() })
    }

    /// Defragments an external string, or some nodes of a boxed value. Returns the next cursor, or None if the value is
    /// finished.
    pub(in crate::storage) fn move_nodes(&mut self, place: NodePlace, mover: &mut Mover) -> Option<NodePlace> {
        let reference = self.read();
        if let Some(string) = reference.external() {
            let at = reference.parts().value_at + 4;
            // SAFETY: only this entry points to the string, and its pointer at that offset is replaced at once.
            unsafe {
                let moved = mover.relocate(string.at, layout(string.len));
                self.slot.as_ptr().add(at).cast::<NonNull<u8>>().write_unaligned(moved);
            }
            return None;
        }
        if !reference.encoding().is_object() {
            return None;
        }
        let pointer = reference.object_ptr();
        let at = reference.parts().value_at;
        // SAFETY: the entry owns the box, and is borrowed exclusively. The pointer is written back before anyone reads it.
        let mut object = ManuallyDrop::new(unsafe { Box::from_raw(pointer) });
        if place == NodePlace::default() {
            mover.relocate_box(&mut object);
            // SAFETY: the value of a boxed encoding is a pointer.
            unsafe { self.slot.as_ptr().add(at).cast::<*mut Object>().write_unaligned(&raw mut **object) };
        }
        object.move_nodes(place, mover)
    }

    /// The inline value as a region of bytes. The encoding must be an inline one.
    pub fn region(&mut self) -> InlineRegion<'_> {
        let encoding = self.encoding();
        assert!(!encoding.is_object() && !matches!(encoding, Encoding::Int | Encoding::Compressed));
        if let Some(string) = self.read().external() {
            self.move_inline(string);
        }
        let reference = self.read();
        let at = reference.parts().value_at;
        let long = reference.flags() & LONG_VALUE != 0;
        let len = if long { reference.word(at) as usize } else { usize::from(reference.byte(at)) };
        InlineRegion { slot: self.slot, len_at: at, long, len }
    }

    /// Makes a long inline string external, if the entry has outgrown the string's size class.
    fn move_out_if_smaller(&mut self) {
        let entry = self.read();
        let at = self.read().parts().value_at;
        if entry.encoding() != Encoding::Inline || !is_smaller_as_external(at, entry.inline_at(at).len()) {
            return;
        }
        let string = External::copy_of(entry.inline_at(at));
        self.splice_raw(at + 4, string.len, 8);
        self.set_flag(EXTERNAL, true);
        // SAFETY: the gap of eight bytes follows the length field.
        unsafe { self.slot.as_ptr().add(at + 4).cast::<NonNull<u8>>().write_unaligned(string.at) };
    }

    /// Moves this entry's external string into the entry's allocation.
    #[cold]
    fn move_inline(&mut self, string: External) {
        let at = self.read().parts().value_at + 4;
        self.splice_raw(at, 8, string.len);
        self.set_flag(EXTERNAL, false);
        // SAFETY: the gap of `len` bytes at this offset has replaced the only pointer to the string.
        unsafe {
            std::ptr::copy_nonoverlapping(string.at.as_ptr(), self.slot.as_ptr().add(at), string.len);
            string.free();
        }
    }

    /// Replaces `remove` bytes at offset `at` of the entry with a gap of `insert` bytes, and reallocates the entry if
    /// its size class changes. The caller must update the flags and lengths before the entry is read again.
    fn splice_raw(&mut self, at: usize, remove: usize, insert: usize) {
        let used = self.read().own_len();
        splice_entry(self.slot, used, at, remove, insert);
    }
}

fn splice_entry(slot: &mut RawEntry, used: usize, at: usize, remove: usize, insert: usize) {
    debug_assert!(at + remove <= used);
    let new_used = used - remove + insert;
    let tail = used - at - remove;
    if good_size(new_used) == good_size(used) {
        // SAFETY: source and target lie inside the allocation, which is large enough for both sizes. The part of the
        // gap that was never written is zeroed, so that no uninitialised byte is ever readable.
        unsafe {
            let base = slot.as_ptr();
            std::ptr::copy(base.add(at + remove), base.add(at + insert), tail);
            if at + insert > used {
                std::ptr::write_bytes(base.add(used), 0, at + insert - used);
            }
        }
        return;
    }
    let entry = allocate(new_used);
    // SAFETY: the new allocation holds new_used bytes = at + insert + tail; the old one is owned by the slot. The gap is
    // zeroed so that no uninitialised byte is ever readable.
    unsafe {
        let old = slot.as_ptr();
        let new = entry.as_ptr();
        std::ptr::copy_nonoverlapping(old, new, at);
        std::ptr::write_bytes(new.add(at), 0, insert);
        std::ptr::copy_nonoverlapping(old.add(at + remove), new.add(at + insert), tail);
        std::alloc::dealloc(old, layout(used));
    }
    *slot = entry;
}

/// A `ByteRegion` view of an entry's inline value. Resizing it may reallocate the entry.
pub struct InlineRegion<'a> {
    slot: &'a mut RawEntry,
    len_at: usize,
    long: bool,
    len: usize,
}

impl InlineRegion<'_> {
    fn start(&self) -> usize {
        self.len_at + if self.long { 4 } else { 1 }
    }

    fn write_len(&mut self, len: usize) {
        self.len = len;
        // SAFETY: the length field lies at len_at, one or four bytes wide as `long` says.
        unsafe {
            let at = self.slot.as_ptr().add(self.len_at);
            if self.long {
                at.cast::<u32>().write_unaligned(len as u32);
            } else {
                *at = len as u8;
            }
        }
    }

    /// Makes the length field one or four bytes wide.
    fn set_long(&mut self, long: bool) {
        let used = self.start() + self.len;
        let (remove, insert) = if long { (1, 4) } else { (4, 1) };
        splice_entry(self.slot, used, self.len_at, remove, insert);
        // SAFETY: byte 4 belongs to every entry.
        unsafe {
            let flags = &mut *self.slot.as_ptr().add(4);
            *flags = if long { *flags | LONG_VALUE } else { *flags & !LONG_VALUE };
        }
        self.long = long;
        self.write_len(self.len);
    }
}

impl ByteRegion for InlineRegion<'_> {
    #[inline]
    fn bytes(&self) -> &[u8] {
        // SAFETY: the value's bytes follow the length field.
        unsafe { std::slice::from_raw_parts(self.slot.as_ptr().add(self.start()), self.len) }
    }

    #[inline]
    fn bytes_mut(&mut self) -> &mut [u8] {
        // SAFETY: as above, and the slot is borrowed exclusively.
        unsafe { std::slice::from_raw_parts_mut(self.slot.as_ptr().add(self.start()), self.len) }
    }

    fn splice(&mut self, at: usize, remove: usize, insert: usize) {
        assert!(at <= self.len && remove <= self.len - at);
        let new_len = self.len - remove + insert;
        assert!(new_len <= u32::MAX as usize);
        if new_len >= 256 && !self.long {
            self.set_long(true);
        }
        let used = self.start() + self.len;
        splice_entry(self.slot, used, self.start() + at, remove, insert);
        self.write_len(new_len);
        if new_len < 256 && self.long {
            self.set_long(false);
        }
    }
}
