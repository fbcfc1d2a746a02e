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
//! Size classes are up to an eighth apart, so the key can push a string of 1,000 bytes from 1,024 to 1,152. The bytes of
//! such an *external* string have their own allocation, and a pointer follows its length field. Readers see no difference:
//! the encoding is still `Inline`, and the value is still `Value::Bytes`.

mod edit;
#[cfg(test)]
mod tests;

use std::alloc::Layout;
use std::marker::PhantomData;
use std::ptr::NonNull;

use super::alloc::{self, good_size};
use super::compressed::CompressedRef;
use super::encoding::tag;
use super::loan::LentString;
use super::prefetch::prefetch;
use super::{Object, template};

/// The length of the longest key. An entry stores that length in four bytes.
pub const KEY_BYTES_MAX: usize = u32::MAX as usize;

pub use self::edit::EntryMut;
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
    const SAVED_BYTES_MIN: usize = 16;
    good_size(value_at + EXTERNAL_TAIL) + good_size(len) + SAVED_BYTES_MIN <= good_size(value_at + inline_tail(len))
}

/// The size of an inline value of `len` bytes, including its length field.
const fn inline_tail(len: usize) -> usize {
    if len < 256 { len + 1 } else { len + 4 }
}

fn layout(used: usize) -> Layout {
    // SAFETY: the alignment is a power of two; sizes stay far below isize::MAX (keys and inline values are below 4 GiB).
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
        let key_len = u32::try_from(key.len()).expect("requests and files with longer keys are refused");
        writer.bytes(&key_len.to_le_bytes());
        writer.byte(0);
    }
    writer.bytes(key);
    writer.value(value, flags);
    entry
}

/// Writes the parts of an entry sequentially, without bounds checks. It is private to this module, where every caller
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
            NewValue::Bytes(encoding, bytes) => {
                if encoding == Encoding::Template {
                    template::acquire(bytes);
                }
                self.inline(bytes);
            }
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
    } else if let Some(value) = reference.template_value() {
        template::release(value);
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
        for offset in (0..len.min(bytes_max) + 32).step_by(64) {
            prefetch(start.as_ptr().wrapping_add(offset));
        }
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
        } else if let Some(value) = self.template_value() {
            template::acquire(value);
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
        } else if let Some(value) = self.template_value() {
            template::release(value);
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
    pub fn value_type(self) -> Type {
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
    pub fn is_blessed(self) -> bool {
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
    pub fn has_short_value(self) -> bool {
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

    /// The stored value, if it is a hash that has a template.
    #[inline(always)]
    fn template_value(self) -> Option<&'a [u8]> {
        let has_template = self.byte(0) >> 4 == Encoding::Template as u8;
        has_template.then(|| self.inline_at(self.parts().value_at))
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
