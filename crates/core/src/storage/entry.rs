//! An entry: a key with its value and metadata, usually in one allocation.
//!
//! ```text
//! byte 0     the tag: type and encoding (see `encoding`)
//! bytes 1-3  LRU clock, or LFU minutes (16 bits) and counter (8 bits); little endian
//! byte 4     flags: 1 expiry present, 2 long key length, 4 long value length, 8 raw string, 16 taken by a snapshot,
//!            32 kept uncompressed, 64 read since that was last checked, 128 external string
//! 8 bytes    expiry, milliseconds since the epoch (if flagged)
//! 1 or 5     key length; the long form adds a byte that is 1 if the key is blessed
//! key bytes
//! value      an integer: 8 bytes | an object: a pointer | otherwise 1 or 4 bytes of length, then the bytes
//! ```
//! An allocation's size is always the size of its content rounded up to a size class, so it need not be stored.
//!
//! Size classes are up to 25 % apart, so the key can push a string of 1,000 bytes from 1,024 to 1,280. The bytes of such
//! an *external* string have their own allocation, and a pointer follows its length field. Readers see no difference:
//! the encoding is still `Inline`, and the value is still `Value::Bytes`.

use std::alloc::Layout;
use std::marker::PhantomData;
use std::mem::ManuallyDrop;
use std::ptr::NonNull;

use super::alloc::{self, good_size};
use super::compressed::CompressedRef;
use super::encoding::tag;
use super::loan::LentString;
use super::mover::{Mover, NodePlace};
use super::prefetch::prefetch;
use super::{ByteRegion, Object};

pub use super::encoding::{Encoding, Type};

/// A borrowed view of an entry's value.
#[derive(Clone, Copy, Debug)]
pub enum Value<'a> {
    /// `Encoding::Int`.
    Int(i64),
    /// `Encoding::Compressed`.
    Compressed(CompressedRef<'a>),
    /// Any other inline encoding.
    Bytes(&'a [u8]),
    /// Any boxed encoding.
    Object(&'a Object),
}

/// The value to store in a new or overwritten entry.
#[derive(Debug)]
pub enum NewValue<'a> {
    /// A string that is an integer.
    Int(i64),
    /// An inline value.
    Bytes(Encoding, &'a [u8]),
    /// A compressed string.
    Compressed(CompressedRef<'a>),
    /// A boxed value.
    Object(Encoding, Box<Object>),
}

const EXPIRES: u8 = 1;
const LONG_KEY: u8 = 2;
const LONG_VALUE: u8 = 4;
const RAW: u8 = 8;
const TAKEN: u8 = 16;
const HOT: u8 = 32;
const REFERENCED: u8 = 64;
/// Set only together with `LONG_VALUE`, and never in a copy made by `copy_to`.
const EXTERNAL: u8 = 128;
const HEADER: usize = 5;
/// The size of the long form of a key's length.
const LONG_KEY_HEAD: usize = 4 + 1;
/// The size of an external string's length field and pointer.
const EXTERNAL_TAIL: usize = 4 + 8;

/// The raw pointer to an entry, as stored in a table's buckets. The table that holds the pointer owns the entry.
pub(super) type RawEntry = NonNull<u8>;

/// The offsets of an entry's parts.
#[derive(Clone, Copy)]
struct Parts {
    key_at: usize,
    key_len: usize,
    /// The offset of the value: its length field, its integer or its object pointer.
    value_at: usize,
}

impl NewValue<'_> {
    fn encoding(&self) -> Encoding {
        match self {
            NewValue::Int(_) => Encoding::Int,
            NewValue::Compressed(_) => Encoding::Compressed,
            NewValue::Bytes(encoding, _) | NewValue::Object(encoding, _) => *encoding,
        }
    }

    /// The size of the value at offset `value_at` of an entry, and the flags that describe its layout there.
    #[inline(always)]
    fn tail(&self, value_at: usize) -> (usize, u8) {
        let len = match self {
            NewValue::Int(_) | NewValue::Object(..) => return (8, 0),
            NewValue::Bytes(_, bytes) => bytes.len(),
            NewValue::Compressed(value) => value.stored_len(),
        };
        if len < 256 {
            (inline_tail(len), 0)
        } else if matches!(self, NewValue::Bytes(Encoding::Inline, _)) && is_smaller_as_external(value_at, len) {
            (EXTERNAL_TAIL, LONG_VALUE | EXTERNAL)
        } else {
            (inline_tail(len), LONG_VALUE)
        }
    }
}

/// Does a separate allocation for this string save enough memory to justify another cache miss?
fn is_smaller_as_external(value_at: usize, len: usize) -> bool {
    const SAVED_BYTES_MIN: usize = 32;
    good_size(value_at + EXTERNAL_TAIL) + good_size(len) + SAVED_BYTES_MIN <= good_size(value_at + inline_tail(len))
}

/// The size of an inline value of `len` bytes, including its length field.
const fn inline_tail(len: usize) -> usize {
    if len < 256 { len + 1 } else { len + 4 }
}

fn layout(used: usize) -> Layout {
    // SAFETY: the alignment is a power of two; sizes stay far below isize::MAX (keys and inline values are below 1 GiB).
    unsafe { Layout::from_size_align_unchecked(good_size(used), 8) }
}

fn allocate(used: usize) -> RawEntry {
    let layout = layout(used);
    // SAFETY: the layout's size is at least 8.
    let pointer = unsafe { std::alloc::alloc(layout) };
    NonNull::new(pointer).unwrap_or_else(|| std::alloc::handle_alloc_error(layout))
}

/// Allocates an entry and returns its pointer, which the caller then owns.
pub(super) fn create(key: &[u8], value: NewValue<'_>, type_: Type, expire: Option<i64>, lru: u32) -> RawEntry {
    let key_head = if key.len() < 256 { 1 } else { LONG_KEY_HEAD };
    let value_at = HEADER + if expire.is_some() { 8 } else { 0 } + key_head + key.len();
    let (tail_len, mut flags) = value.tail(value_at);
    if expire.is_some() {
        flags |= EXPIRES;
    }
    if key.len() >= 256 {
        flags |= LONG_KEY;
    }
    let entry = allocate(value_at + tail_len);
    let mut writer = Writer { at: entry.as_ptr() };
    writer.byte(tag(type_, value.encoding()));
    writer.bytes(&lru.to_le_bytes()[..3]);
    writer.byte(flags);
    if let Some(expire) = expire {
        writer.bytes(&expire.to_le_bytes());
    }
    if flags & LONG_KEY == 0 {
        writer.byte(key.len() as u8);
    } else {
        writer.bytes(&(key.len() as u32).to_le_bytes());
        writer.byte(0);
    }
    writer.bytes(key);
    writer.value(value, flags);
    entry
}

/// Writes the parts of an entry sequentially, without bounds checks. It is private to this file, where every caller
/// first allocates the total size of the parts.
struct Writer {
    at: *mut u8,
}

impl Writer {
    fn byte(&mut self, byte: u8) {
        self.bytes(&[byte]);
    }

    fn bytes(&mut self, bytes: &[u8]) {
        // SAFETY: the caller allocated the sum of all parts, and a part never overlaps its source.
        unsafe {
            std::ptr::copy_nonoverlapping(bytes.as_ptr(), self.at, bytes.len());
            self.at = self.at.add(bytes.len());
        }
    }

    /// Writes the value in the layout that `NewValue::tail` chose.
    fn value(&mut self, value: NewValue<'_>, flags: u8) {
        match value {
            NewValue::Int(number) => self.bytes(&number.to_le_bytes()),
            NewValue::Object(_, object) => {
                // SAFETY: the caller allocated eight bytes for the pointer.
                unsafe { self.at.cast::<*mut Object>().write_unaligned(Box::into_raw(object)) };
            }
            NewValue::Bytes(_, bytes) if flags & EXTERNAL != 0 => self.external(bytes),
            NewValue::Bytes(_, bytes) => self.inline(bytes),
            NewValue::Compressed(value) => {
                value.acquire_for_entry();
                self.inline(value.stored());
            }
        }
    }

    #[inline(always)]
    fn inline(&mut self, bytes: &[u8]) {
        if bytes.len() < 256 {
            self.byte(bytes.len() as u8);
        } else {
            self.bytes(&(bytes.len() as u32).to_le_bytes());
        }
        self.bytes(bytes);
    }

    #[inline(never)]
    fn external(&mut self, bytes: &[u8]) {
        self.bytes(&(bytes.len() as u32).to_le_bytes());
        // SAFETY: the caller allocated eight bytes for the pointer after the length field.
        unsafe { self.at.cast::<NonNull<u8>>().write_unaligned(External::copy_of(bytes).at) };
    }
}

/// The allocation of an external string. Its entry owns it.
#[derive(Clone, Copy)]
struct External {
    at: NonNull<u8>,
    len: usize,
}

impl External {
    fn copy_of(bytes: &[u8]) -> External {
        let at = allocate(bytes.len());
        Writer { at: at.as_ptr() }.bytes(bytes);
        External { at, len: bytes.len() }
    }

    /// # Safety
    /// The caller must own the entry, and must free it or overwrite its pointer before the value is read again.
    unsafe fn free(self) {
        // SAFETY: `copy_of` allocated the string with this layout, and its length never changes.
        unsafe { std::alloc::dealloc(self.at.as_ptr(), layout(self.len)) };
    }
}

/// Frees an entry and its value. The caller must own the pointer, which dangles afterwards.
pub(super) fn destroy(entry: RawEntry) {
    // SAFETY: the caller owns the entry, so reading its parts and its object once more is sound.
    let reference = unsafe { EntryRef::from_raw(entry) };
    let used = reference.own_len();
    if reference.encoding().is_object() {
        // SAFETY: the object's box is owned by this entry, which is being freed.
        drop(unsafe { Box::from_raw(reference.object_ptr()) });
    } else if let Some(value) = reference.compressed() {
        // SAFETY: the entry owns one reference to the compression dictionary, and is being freed.
        unsafe { value.release_for_entry() };
    } else if let Some(string) = reference.external() {
        // SAFETY: the entry is being freed.
        unsafe { string.free() };
    }
    // SAFETY: entries are always allocated with the layout of their used size.
    unsafe { std::alloc::dealloc(entry.as_ptr(), layout(used)) };
}

/// Reallocates an entry for defragmentation, and returns the new pointer. The caller must own the old one, which
/// dangles afterwards.
pub(super) fn relocate(entry: RawEntry) -> RawEntry {
    // SAFETY: the caller owns the live entry.
    let used = unsafe { EntryRef::from_raw(entry) }.own_len();
    // SAFETY: entries are always allocated with the layout of their used size, and contain no pointers into themselves.
    unsafe { alloc::relocate(entry, layout(used)) }
}

/// Read access to an entry.
#[derive(Clone, Copy)]
pub struct EntryRef<'a> {
    at: RawEntry,
    lives: PhantomData<&'a Object>,
}

impl<'a> EntryRef<'a> {
    /// # Safety
    /// `at` must be a live entry that is not changed or freed while the reference is in use.
    pub(super) unsafe fn from_raw(at: RawEntry) -> EntryRef<'a> {
        EntryRef { at, lives: PhantomData }
    }

    #[inline]
    fn byte(self, at: usize) -> u8 {
        // SAFETY: callers read only inside the parts that the header announces.
        unsafe { *self.at.as_ptr().add(at) }
    }

    #[inline]
    fn slice(self, at: usize, len: usize) -> &'a [u8] {
        // SAFETY: as for `byte`; the entry outlives 'a.
        unsafe { std::slice::from_raw_parts(self.at.as_ptr().add(at), len) }
    }

    #[inline]
    fn word(self, at: usize) -> u32 {
        // SAFETY: as for `byte`.
        unsafe { self.at.as_ptr().add(at).cast::<u32>().read_unaligned() }
    }

    #[inline]
    fn long(self, at: usize) -> i64 {
        // SAFETY: as for `byte`.
        unsafe { self.at.as_ptr().add(at).cast::<i64>().read_unaligned() }
    }

    #[inline]
    fn flags(self) -> u8 {
        self.byte(4)
    }

    #[inline]
    fn parts(self) -> Parts {
        let flags = self.flags();
        let len_at = HEADER + usize::from(flags & EXPIRES) * 8;
        let (key_at, key_len) = if flags & LONG_KEY == 0 {
            (len_at + 1, usize::from(self.byte(len_at)))
        } else {
            (len_at + LONG_KEY_HEAD, self.word(len_at) as usize)
        };
        Parts { key_at, key_len, value_at: key_at + key_len }
    }

    /// The number of bytes that the entry uses, without the allocations of an object. A copy has this size.
    pub fn used(self) -> usize {
        let parts = self.parts();
        match self.value() {
            Value::Int(_) | Value::Object(_) => parts.value_at + 8,
            Value::Bytes(bytes) => parts.value_at + inline_tail(bytes.len()),
            Value::Compressed(value) => parts.value_at + inline_tail(value.stored_len()),
        }
    }

    /// The number of bytes that are in use in the entry's own allocation.
    #[inline]
    fn own_len(self) -> usize {
        if self.is_external() { self.parts().value_at + EXTERNAL_TAIL } else { self.used() }
    }

    #[inline]
    fn external(self) -> Option<External> {
        self.is_external().then(|| {
            let at = self.parts().value_at;
            External { at: self.external_ptr(at), len: self.word(at) as usize }
        })
    }

    #[inline]
    fn external_ptr(self, value_at: usize) -> NonNull<u8> {
        // SAFETY: called only for external strings, whose pointer follows the length field.
        unsafe { self.at.as_ptr().add(value_at + 4).cast::<NonNull<u8>>().read_unaligned() }
    }

    /// Is the value a string with a separate allocation?
    #[inline]
    pub(super) fn is_external(self) -> bool {
        self.flags() & EXTERNAL != 0
    }

    /// Prefetches up to `bytes_max` bytes of the value or of the entry, whichever allocation holds the value's bytes.
    #[inline]
    pub(super) fn prefetch_bytes(self, bytes_max: usize) {
        let (start, len) = self.external().map_or_else(|| (self.at, self.used()), |string| (string.at, string.len));
        (0..len.min(bytes_max) + 32).step_by(64).for_each(|offset| prefetch(start.as_ptr().wrapping_add(offset)));
    }

    /// Appends a copy of the entry's bytes, with an external string inline. An object is cloned (its nodes are shared),
    /// and the copy owns the clone.
    pub(super) fn copy_to(self, out: &mut Vec<u8>) {
        let at = out.len();
        if self.is_external() {
            let value_at = self.parts().value_at;
            out.extend_from_slice(self.slice(0, value_at + 4));
            out[at + 4] &= !EXTERNAL;
            return out.extend_from_slice(self.inline_at(value_at));
        }
        out.extend_from_slice(self.slice(0, self.used()));
        if let Value::Object(object) = self.value() {
            let clone = Box::into_raw(Box::new(LentString::or_clone(object)));
            let place = at + self.parts().value_at;
            assert!(place + 8 <= out.len());
            // SAFETY: the eight bytes at `place` were just appended. They hold the copied object pointer, which is
            // replaced here before it is read.
            unsafe { out.as_mut_ptr().add(place).cast::<*mut Object>().write_unaligned(clone) };
        } else if let Some(value) = self.compressed() {
            value.acquire();
        }
    }

    /// Frees the allocations that a copy made by `copy_to` points to.
    ///
    /// # Safety
    /// The entry must be such a copy, and its object must not be accessed afterwards.
    pub(super) unsafe fn drop_copied_object(self) {
        if self.encoding().is_object() {
            // SAFETY: the copy owns the box, as the caller promises.
            drop(unsafe { Box::from_raw(self.object_ptr()) });
        } else if let Some(value) = self.compressed() {
            // SAFETY: the copy owns one reference to the compression dictionary, as the caller guarantees.
            unsafe { value.release() };
        }
    }

    /// The object owned by a copy from `copy_to`, borrowed for `'a`.
    ///
    /// # Safety
    /// The entry must be such a copy of an object, and nothing else may access its object during the borrow.
    pub(super) unsafe fn copied_object_mut(&mut self) -> Option<&mut Object> {
        // SAFETY: the copy owns the box, and lends it to nobody else, as the caller promises.
        self.encoding().is_object().then(|| unsafe { &mut *self.object_ptr() })
    }

    fn object_ptr(self) -> *mut Object {
        // SAFETY: called for object encodings only, whose value is a pointer.
        unsafe { self.at.as_ptr().add(self.parts().value_at).cast::<*mut Object>().read_unaligned() }
    }

    /// The address of the entry, as DEBUG OBJECT shows it.
    pub fn address(self) -> usize {
        self.at.as_ptr().addr()
    }

    /// The entry's key.
    #[inline]
    pub fn key(self) -> &'a [u8] {
        let parts = self.parts();
        self.slice(parts.key_at, parts.key_len)
    }

    /// The type of the value.
    #[inline]
    pub(crate) fn value_type(self) -> Type {
        Type::of_tag(self.byte(0))
    }

    /// How the value is stored.
    #[inline]
    pub fn encoding(self) -> Encoding {
        Encoding::of_tag(self.byte(0))
    }

    /// Whether the string was modified in place, in which case OBJECT ENCODING reports `raw`.
    pub fn is_raw(self) -> bool {
        self.flags() & RAW != 0
    }

    /// Is the key exempt from eviction (`BLESS`)?
    #[inline]
    pub(crate) fn is_blessed(self) -> bool {
        self.flags() & LONG_KEY != 0 && self.byte(self.parts().key_at - 1) != 0
    }

    /// Is this string kept uncompressed, because it is read frequently?
    #[inline]
    pub fn is_hot(self) -> bool {
        self.flags() & HOT != 0
    }

    /// Whether this string has been read since the flag was last cleared. For a compressed string, only a sample of the
    /// reads sets the flag.
    pub fn is_referenced(self) -> bool {
        self.flags() & REFERENCED != 0
    }

    /// Whether the running snapshot must skip this entry, because it was copied ahead of the scan or created after the
    /// snapshot began. The table maintains this flag.
    #[inline]
    pub(super) fn is_taken(self) -> bool {
        self.flags() & TAKEN != 0
    }

    /// Is the value an integer, or inline and shorter than 256 bytes? Reads only the header.
    #[inline]
    pub(crate) fn has_short_value(self) -> bool {
        self.flags() & LONG_VALUE == 0 && !self.encoding().is_object()
    }

    /// The 24 access bits, whose meaning depends on the eviction policy.
    #[inline]
    pub fn lru(self) -> u32 {
        u32::from_le_bytes([self.byte(1), self.byte(2), self.byte(3), 0])
    }

    /// When the key expires, in milliseconds since the epoch.
    #[inline]
    pub fn expire_at(self) -> Option<i64> {
        (self.flags() & EXPIRES != 0).then(|| self.long(HEADER))
    }

    /// The value.
    #[inline]
    pub fn value(self) -> Value<'a> {
        let at = self.parts().value_at;
        match self.encoding() {
            Encoding::Inline => Value::Bytes(self.inline_at(at)),
            Encoding::Int => Value::Int(self.long(at)),
            // SAFETY: the entry holds a reference to the dictionary, and is borrowed for 'a.
            Encoding::Compressed => Value::Compressed(unsafe { CompressedRef::from_stored(self.inline_at(at)) }),
            // SAFETY: the entry owns the box, and is borrowed for 'a.
            encoding if encoding.is_object() => Value::Object(unsafe { &*self.object_ptr() }),
            _ => Value::Bytes(self.inline_at(at)),
        }
    }

    #[inline(always)]
    fn inline_at(self, at: usize) -> &'a [u8] {
        if self.flags() & LONG_VALUE == 0 {
            self.slice(at + 1, usize::from(self.byte(at)))
        } else if !self.is_external() {
            self.slice(at + 4, self.word(at) as usize)
        } else {
            // SAFETY: the entry owns an allocation with this many initialized bytes, and is borrowed for 'a.
            unsafe { std::slice::from_raw_parts(self.external_ptr(at).as_ptr(), self.word(at) as usize) }
        }
    }

    #[inline(always)]
    fn compressed(self) -> Option<CompressedRef<'a>> {
        if self.byte(0) >> 4 == Encoding::Compressed as u8
            && let Value::Compressed(value) = self.value()
        {
            return Some(value);
        }
        None
    }

    /// The uncompressed length of a shared or compressed string, whose plain bytes are not part of a copy of the entry.
    /// Zero for other values.
    #[inline]
    pub fn shared_bytes(self) -> usize {
        if !matches!(self.encoding(), Encoding::Blob | Encoding::Compressed) {
            return 0;
        }
        match self.value() {
            Value::Object(Object::Blob(blob)) => blob.len(),
            Value::Compressed(value) => value.plain_len(),
            value => LentString::of(value).map_or(0, LentString::bytes),
        }
    }

    /// The size of the entry's allocation, plus that of an external string. Objects report their size separately.
    pub fn allocated_bytes(self) -> usize {
        good_size(self.own_len()) + self.external().map_or(0, |string| good_size(string.len))
    }
}

/// Write access to an entry. It borrows the slot of the table that points to the entry, so a change that moves the
/// entry updates the slot.
pub struct EntryMut<'a> {
    slot: &'a mut RawEntry,
}

impl<'a> EntryMut<'a> {
    /// # Safety
    /// The slot must hold a live entry that nobody else refers to.
    pub(super) unsafe fn from_slot(slot: &'a mut RawEntry) -> EntryMut<'a> {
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
    pub(crate) fn value_type(&self) -> Type {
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
    pub(super) fn set_taken(&mut self, taken: bool) {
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
    pub(crate) fn set_blessed(&mut self, is_blessed: bool) {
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
    pub(crate) fn replace_value(&mut self, type_: Type, value: NewValue<'_>) -> Option<Box<Object>> {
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
    pub(super) fn move_nodes(&mut self, place: NodePlace, mover: &mut Mover) -> Option<NodePlace> {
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
        let (pointer, at) = (reference.object_ptr(), reference.parts().value_at);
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
        let (entry, at) = (self.read(), self.read().parts().value_at);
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
        let (old, new) = (slot.as_ptr(), entry.as_ptr());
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::rng::Rng;

    struct Owned(RawEntry);

    impl Owned {
        fn edit(&mut self) -> EntryMut<'_> {
            // SAFETY: the test owns the entry.
            unsafe { EntryMut::from_slot(&mut self.0) }
        }
    }

    impl Drop for Owned {
        fn drop(&mut self) {
            destroy(self.0);
        }
    }

    #[test]
    fn an_inline_value_behaves_as_a_vec() {
        let mut rng = Rng::new(1);
        for round in 0..if cfg!(miri) { 3 } else { 60 } {
            let key = vec![b'k'; rng.below(400) as usize];
            let mut model: Vec<u8> = vec![7; rng.below(300) as usize];
            let mut entry = Owned(create(&key, NewValue::Bytes(Encoding::Packed, &model), Type::Hash, None, round));
            let mut expire = None;
            for _ in 0..if cfg!(miri) { 20 } else { 200 } {
                if rng.below(10) == 0 {
                    expire = if rng.below(2) == 0 { Some(rng.next_u64() as i64) } else { None };
                    entry.edit().set_expire(expire);
                }
                let at = rng.below(model.len() as u64 + 1) as usize;
                let remove = rng.below((model.len() - at) as u64 + 1).min(rng.below(60)) as usize;
                let insert = rng.below(60) as usize;
                let byte = rng.below(256) as u8;
                let mut edit = entry.edit();
                let mut region = edit.region();
                region.splice(at, remove, insert);
                region.bytes_mut()[at..at + insert].fill(byte);
                ByteRegion::splice(&mut model, at, remove, insert);
                model[at..at + insert].fill(byte);
                let read = entry.edit().into_ref();
                assert_eq!(read.key(), key);
                assert_eq!((read.expire_at(), read.lru(), read.value_type()), (expire, round, Type::Hash));
                assert!(matches!(read.value(), Value::Bytes(bytes) if bytes == model));
            }
        }
    }

    #[test]
    fn the_key_does_not_push_a_string_into_the_next_size_class() {
        for len in (0..4096).step_by(if cfg!(miri) { 500 } else { 1 }) {
            let value = vec![7; len];
            let (mut entry, created) = alloc::measure(|| {
                let value = NewValue::Bytes(Encoding::Inline, &value);
                let mut entry = Owned(create(b"session:12345678", value, Type::String, None, 0));
                let read = entry.edit().into_ref();
                assert!(read.allocated_bytes() <= good_size(read.used()), "a string of {len} is smaller inline");
                entry.edit().set_expire(Some(1));
                entry
            });
            let bytes = entry.edit().read().allocated_bytes();
            assert!(bytes <= good_size(len) + 64, "{bytes} bytes for a string of {len}");
            assert!(cfg!(miri) || created == bytes as i64, "{created} bytes are allocated, but {bytes} are reported");
        }
    }

    #[test]
    fn an_external_string_behaves_as_an_inline_one() {
        let mut rng = Rng::new(2);
        let mut externals = 0;
        let ((), leaked) = alloc::measure(|| {
            for _ in 0..if cfg!(miri) { 3 } else { 60 } {
                let key = vec![b'k'; [0, 16, 40, 300][rng.below(4) as usize]];
                let (mut model, mut expire) = (vec![1; 2048], None);
                let mut entry = Owned(create(&key, NewValue::Bytes(Encoding::Inline, &model), Type::String, None, 9));
                for _ in 0..if cfg!(miri) { 20 } else { 100 } {
                    match rng.below(6) {
                        0 | 1 => {
                            let len = [5, 255, 512, 700, 995, 1024, 2040, 4095][rng.below(8) as usize];
                            model = (0..len).map(|_| rng.next_u64() as u8).collect();
                            entry.edit().replace_value(Type::String, NewValue::Bytes(Encoding::Inline, &model));
                        }
                        2 => {
                            expire = (rng.below(2) == 0).then(|| rng.next_u64() as i64);
                            entry.edit().set_expire(expire);
                        }
                        3 => {
                            entry.0 = relocate(entry.0);
                            entry.edit().move_nodes(NodePlace::default(), &mut Mover::of_everything());
                        }
                        4 => {
                            entry.edit().region().bytes_mut()[3] ^= 1;
                            model[3] ^= 1;
                        }
                        _ => {
                            entry.edit().replace_value(Type::String, NewValue::Int(1));
                            entry.edit().replace_value(Type::String, NewValue::Bytes(Encoding::Inline, &model));
                        }
                    }
                    let original = entry.edit().into_ref();
                    externals += usize::from(original.is_external());
                    let mut copies = crate::storage::EntryCopies::default();
                    copies.push(original);
                    assert_eq!(copies.bytes(), original.used());
                    for read in [original, copies.iter().next().unwrap()] {
                        assert_eq!((read.key(), read.expire_at(), read.lru()), (&key[..], expire, 9));
                        assert!(matches!(read.value(), Value::Bytes(bytes) if bytes == model));
                    }
                }
            }
        });
        assert_eq!(leaked, 0);
        assert!(externals > 0);
    }

    #[test]
    fn values_of_all_kinds_replace_each_other() {
        let mut entry = Owned(create(b"key", NewValue::Int(5), Type::String, Some(9), 0xabcdef));
        entry.edit().set_int(-6);
        assert!(matches!(entry.edit().value(), Value::Int(-6)));
        let blob = || Box::new(Object::Blob(crate::storage::Shared::new(vec![1; 100])));
        for size in [0, 1, 40, 255, 256, 300, 4000, 3] {
            assert!(
                entry.edit().replace_value(Type::String, NewValue::Bytes(Encoding::Inline, &vec![2; size])).is_none()
            );
            assert!(matches!(entry.edit().value(), Value::Bytes(bytes) if bytes.len() == size));
            assert!(entry.edit().replace_value(Type::String, NewValue::Object(Encoding::Blob, blob())).is_none());
            assert!(entry.edit().object_mut().is_some());
            let read = entry.edit().into_ref();
            assert_eq!((read.key(), read.expire_at(), read.lru()), (&b"key"[..], Some(9), 0xabcdef));
            assert!(entry.edit().replace_value(Type::String, NewValue::Int(1)).is_some());
        }
    }
}
