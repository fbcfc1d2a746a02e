//! The block header that the packed segments of a `Dict` and the leaves of a `ScoreTree` share.
//!
//! ```text
//! | count u16 | slots u16 | end u16 | two bytes of the layout's own | slots ... | packed elements: end bytes | slack |
//! ```
//! `slots` is the capacity in elements, `count` is the number in use, and the packed elements take `end` bytes.

use std::marker::PhantomData;

use super::block::{Block, Contents};
use super::large;
use super::mover::Mover;

/// The size of the header, in bytes.
pub(crate) const HEAD: usize = 8;

/// A read-only view of the packed bytes. `C` is the layout after the head; its module adds the layout-specific methods.
pub(crate) struct View<'a, C> {
    /// All of the block's content.
    pub(crate) bytes: &'a [u8],
    layout: PhantomData<C>,
}

impl<C> Clone for View<'_, C> {
    #[inline]
    fn clone(&self) -> Self {
        *self
    }
}

impl<C> Copy for View<'_, C> {}

impl<'a, C> View<'a, C> {
    /// Creates a view of these bytes.
    #[inline]
    pub(crate) fn of(bytes: &'a [u8]) -> View<'a, C> {
        View { bytes, layout: PhantomData }
    }

    /// The number of elements.
    #[inline]
    pub(crate) fn count(self) -> usize {
        u16_at(self.bytes, 0)
    }

    /// The capacity, in elements.
    #[inline]
    pub(crate) fn slots(self) -> usize {
        u16_at(self.bytes, 2)
    }

    /// Bytes of the packed elements.
    #[inline]
    pub(crate) fn end(self) -> usize {
        u16_at(self.bytes, 4)
    }
}

/// Describes the bytes after a segment's header, to the extent that a block needs to manage them.
///
/// # Safety
/// `for_each_large` must visit each pointer to an out-of-line element (see `large`) exactly once, and nothing else.
pub(crate) unsafe trait Layout {
    /// Calls `visit` with the position of each pointer to an out-of-line element.
    fn for_each_large(bytes: &[u8], visit: impl FnMut(&[u8]));
}

impl<L: Layout> Contents for L {
    fn copied(bytes: &[u8]) {
        L::for_each_large(bytes, |at| {
            // SAFETY: `at` begins with a pointer, just copied bytewise from a live block.
            unsafe { large::retain(at) }
        });
    }

    fn freed(bytes: &mut [u8]) {
        L::for_each_large(bytes, |at| {
            // SAFETY: `at` begins with a pointer, whose reference belongs to the block being freed.
            unsafe { large::release(at) }
        });
    }
}

/// The memory of a block, including its out-of-line elements.
pub(crate) fn memory_bytes<L: Layout>(block: &Block<L>) -> usize {
    let mut bytes = block.memory_bytes();
    L::for_each_large(block.bytes(), |at| {
        // SAFETY: `at` begins with a pointer of this live block.
        bytes += unsafe { large::at(at) }.memory_bytes();
    });
    bytes
}

/// Defragments a block and its out-of-line elements.
pub(crate) fn relocate<L: Layout>(block: &mut Block<L>, mover: &mut Mover) {
    let Some(bytes) = block.relocate(mover) else { return };
    let start = bytes.as_ptr().addr();
    let mut places = Vec::new();
    L::for_each_large(bytes, |at| places.push(at.as_ptr().addr() - start));
    for place in places {
        // SAFETY: a pointer to an out-of-line element begins at `place`, and the block is unshared.
        unsafe { large::relocate(&mut bytes[place..], mover) };
    }
}

impl<C: Contents> Block<C> {
    /// A view that interprets the content according to its layout.
    #[inline]
    pub(crate) fn view(&self) -> View<'_, C> {
        View::of(self.bytes())
    }
}

/// Writes the count.
#[inline]
pub(crate) fn set_count(bytes: &mut [u8], count: usize) {
    put_u16(bytes, 0, count);
}

/// Writes the number of slots.
#[inline]
pub(crate) fn set_slots(bytes: &mut [u8], slots: usize) {
    put_u16(bytes, 2, slots);
}

/// Writes how many bytes the packed elements take.
#[inline]
pub(crate) fn set_end(bytes: &mut [u8], end: usize) {
    put_u16(bytes, 4, end);
}

/// The little-endian number at `at`.
#[inline]
pub(crate) fn u16_at(bytes: &[u8], at: usize) -> usize {
    usize::from(u16::from_le_bytes([bytes[at], bytes[at + 1]]))
}

/// Writes a little-endian number at `at`.
#[inline]
pub(crate) fn put_u16(bytes: &mut [u8], at: usize, n: usize) {
    debug_assert!(n <= usize::from(u16::MAX));
    bytes[at..at + 2].copy_from_slice(&(n as u16).to_le_bytes());
}
