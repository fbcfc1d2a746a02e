//! A zero-initialized byte array of fixed length that is cheap to snapshot, even under writes at random offsets.
//!
//! A large array consists of `Shared` extents. Plain copy-on-write would not help a Bloom or cuckoo filter: its writes
//! are spread uniformly, so a few thousand of them would copy every extent. Instead, a write to an extent that a
//! snapshot still holds is recorded as a four-byte *patch*. The first write after the snapshot has released the extent
//! applies the patches. An extent is copied only when its patches reach a quarter of its size.

use std::alloc::{Layout, alloc_zeroed};

use super::mover::Mover;
use super::prefetch::prefetch;
use super::{Shared, address_space};

/// The size of an extent. A 1 GiB array needs 1,024 allocations, and cloning it increments as many reference counts.
pub const EXTENT_BYTES: usize = 1 << 20;
/// An array of at most this size is one allocation, which a clone copies.
const SMALL_BYTES_MAX: usize = 16 * 1024;
/// The number of bytes that `from_chunks` requests, and that `chunks` yields, at a time.
const CHUNK_BYTES: usize = 16 * 1024;
/// The size of a page: the part of an extent that shares one list of patches.
const PAGE_BYTES: usize = 4096;
/// The maximum size of a write that is recorded as patches. A longer write is assumed to be part of a bulk change, and
/// copies a shared extent immediately.
const PATCHED_WRITE_BYTES_MAX: usize = 8;

const _: () = assert!(EXTENT_BYTES.is_multiple_of(CHUNK_BYTES) && CHUNK_BYTES.is_multiple_of(PAGE_BYTES));

/// The allocation was refused or failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OutOfMemory;

/// The array. Every method panics on an offset beyond its length.
#[derive(Clone)]
pub struct PagedBytes(Repr);

#[derive(Clone)]
enum Repr {
    Small(Box<[u8]>),
    Large(Box<Large>),
}

#[derive(Clone)]
struct Large {
    len: usize,
    extents: Vec<Extent>,
}

#[derive(Clone)]
struct Extent {
    base: Shared<Box<[u8]>>,
    patches: Option<Shared<Patches>>,
}

#[derive(Clone)]
struct Patches {
    count: usize,
    /// The sorted patches of each page. A patch holds the offset within the extent in its upper bits, and the new byte
    /// in its lowest eight bits.
    pages: Vec<Vec<u32>>,
}

impl PagedBytes {
    /// An array of zeros. The pages of a large array become resident when they are first written.
    ///
    /// # Errors
    /// If an allocation fails.
    pub fn zeroed(len: usize) -> Result<PagedBytes, OutOfMemory> {
        if len <= SMALL_BYTES_MAX {
            return Ok(PagedBytes(Repr::Small(zeroed_slice(len)?)));
        }
        let mut large = Large { len: 0, extents: Vec::new() };
        large.extents.try_reserve_exact(len.div_ceil(EXTENT_BYTES)).map_err(|_| OutOfMemory)?;
        while large.len < len {
            large.push(zeroed_slice(EXTENT_BYTES.min(len - large.len))?);
        }
        Ok(PagedBytes(Repr::Large(Box::new(large))))
    }

    /// Creates an array of `len` bytes, whose content `fill` supplies chunk by chunk. Memory grows with the content
    /// supplied, not with `len`.
    ///
    /// # Errors
    /// The error of `fill`, or `no_memory` if an allocation fails.
    pub fn from_chunks<E: Copy>(
        len: usize,
        no_memory: E,
        mut fill: impl FnMut(&mut [u8]) -> Result<(), E>,
    ) -> Result<PagedBytes, E> {
        if len <= SMALL_BYTES_MAX {
            let mut bytes = zeroed_slice(len).map_err(|_| no_memory)?;
            return fill(&mut bytes).map(|()| PagedBytes(Repr::Small(bytes)));
        }
        if !address_space::fits(len) {
            return Err(no_memory);
        }
        let mut large = Large { len: 0, extents: Vec::new() };
        let mut buffer = vec![0; CHUNK_BYTES];
        while large.len < len {
            let mut extent = zeroed_slice(EXTENT_BYTES.min(len - large.len)).map_err(|_| no_memory)?;
            for chunk in extent.chunks_mut(CHUNK_BYTES) {
                let content = &mut buffer[..chunk.len()];
                fill(content)?;
                // Skip chunks of zeros: pages that are never written take no resident memory.
                if !is_zero(content) {
                    chunk.copy_from_slice(content);
                }
            }
            large.push(extent);
        }
        large.extents.shrink_to_fit();
        Ok(PagedBytes(Repr::Large(Box::new(large))))
    }

    /// The number of bytes.
    #[inline]
    pub fn len(&self) -> usize {
        match &self.0 {
            Repr::Small(bytes) => bytes.len(),
            Repr::Large(large) => large.len,
        }
    }

    /// The byte at `offset`.
    #[inline]
    pub(crate) fn get(&self, offset: usize) -> u8 {
        self.array::<1>(offset)[0]
    }

    /// The bytes at `offset`, which is a multiple of `N`. `N` is a power of two.
    #[inline]
    pub fn array<const N: usize>(&self, offset: usize) -> [u8; N] {
        let mut bytes = [0; N];
        match &self.0 {
            Repr::Small(small) => bytes.copy_from_slice(&small[offset..offset + N]),
            Repr::Large(large) => large.extents[offset / EXTENT_BYTES].read(offset % EXTENT_BYTES, &mut bytes),
        }
        bytes
    }

    /// Replaces the bytes at `offset`, which is a multiple of `N`. `N` is a power of two.
    #[inline]
    pub fn set<const N: usize>(&mut self, offset: usize, bytes: [u8; N]) {
        match &mut self.0 {
            Repr::Small(small) => small[offset..offset + N].copy_from_slice(&bytes),
            Repr::Large(large) => large.extents[offset / EXTENT_BYTES].write(offset % EXTENT_BYTES, &bytes),
        }
    }

    /// Copies the bytes from `offset` on into `out`.
    pub fn read(&self, mut offset: usize, mut out: &mut [u8]) {
        let large = match &self.0 {
            Repr::Small(small) => return out.copy_from_slice(&small[offset..offset + out.len()]),
            Repr::Large(large) => large,
        };
        while !out.is_empty() {
            let (part, rest) = out.split_at_mut(out.len().min(EXTENT_BYTES - offset % EXTENT_BYTES));
            large.extents[offset / EXTENT_BYTES].read(offset % EXTENT_BYTES, part);
            offset += part.len();
            out = rest;
        }
    }

    /// Replaces the bytes from `offset` on.
    pub fn write(&mut self, mut offset: usize, mut bytes: &[u8]) {
        let large = match &mut self.0 {
            Repr::Small(small) => return small[offset..offset + bytes.len()].copy_from_slice(bytes),
            Repr::Large(large) => large,
        };
        while !bytes.is_empty() {
            let (part, rest) = bytes.split_at(bytes.len().min(EXTENT_BYTES - offset % EXTENT_BYTES));
            large.extents[offset / EXTENT_BYTES].write(offset % EXTENT_BYTES, part);
            offset += part.len();
            bytes = rest;
        }
    }

    /// Is the array too large to stay in the nearest CPU caches, so that `prefetch` pays off?
    #[inline]
    pub(crate) fn wants_prefetch(&self) -> bool {
        self.len() > EXTENT_BYTES / 4
    }

    /// Requests the cache line of the byte at `offset`.
    #[inline]
    pub(crate) fn prefetch(&self, offset: usize) {
        if let Repr::Large(large) = &self.0 {
            prefetch(large.extents[offset / EXTENT_BYTES].base.as_ptr().wrapping_add(offset % EXTENT_BYTES));
        }
    }

    /// Passes the content to `visit` in chunks of at most 16 KiB.
    pub fn chunks(&self, visit: impl FnMut(&[u8])) {
        self.clone().consume(visit);
    }

    /// Like `chunks`, releasing each extent once it has been visited, so that other owners can write to it in place.
    pub fn consume(self, mut visit: impl FnMut(&[u8])) {
        let large = match self.0 {
            Repr::Small(small) => return visit(&small),
            Repr::Large(large) => large,
        };
        let mut buffer = vec![0; CHUNK_BYTES];
        for extent in large.extents {
            for (index, chunk) in extent.base.chunks(CHUNK_BYTES).enumerate() {
                if extent.patches.is_none() {
                    visit(chunk);
                } else {
                    extent.read(index * CHUNK_BYTES, &mut buffer[..chunk.len()]);
                    visit(&buffer[..chunk.len()]);
                }
            }
        }
    }

    /// Bytes of all allocations, with patches at their nominal size.
    pub(crate) fn memory_bytes(&self) -> usize {
        let Repr::Large(large) = &self.0 else { return super::alloc::good_size(self.len()) };
        let patches = large.extents.iter().filter_map(|extent| extent.patches.as_ref());
        let patch_bytes = patches.map(|patches| 4 * patches.count + size_of_val(&patches.pages[..])).sum::<usize>();
        size_of::<Large>() + large.len + large.extents.len() * (size_of::<Extent>() + 24) + patch_bytes
    }

    /// Moves a small array out of a nearly empty page. Extents take whole pages, which do not fragment.
    pub(crate) fn defragment(&mut self, mover: &mut Mover) {
        if let Repr::Small(bytes) = &mut self.0 {
            mover.relocate_slice(bytes);
        }
    }
}

/// Are all bytes zero?
pub fn is_zero(bytes: &[u8]) -> bool {
    static ZEROS: [u8; PAGE_BYTES] = [0; PAGE_BYTES];
    bytes.chunks(PAGE_BYTES).all(|page| page == &ZEROS[..page.len()])
}

impl Large {
    fn push(&mut self, bytes: Box<[u8]>) {
        self.len += bytes.len();
        self.extents.push(Extent { base: Shared::new(bytes), patches: None });
    }
}

impl Extent {
    #[inline]
    fn read(&self, offset: usize, out: &mut [u8]) {
        out.copy_from_slice(&self.base[offset..offset + out.len()]);
        if let Some(patches) = &self.patches {
            patches.apply(offset, out);
        }
    }

    #[inline]
    fn write(&mut self, offset: usize, bytes: &[u8]) {
        match self.base.get_mut() {
            Some(base) if self.patches.is_none() => base[offset..offset + bytes.len()].copy_from_slice(bytes),
            _ => self.write_shared(offset, bytes),
        }
    }

    /// Writes to an extent that is shared, or was shared at the last write.
    #[cold]
    fn write_shared(&mut self, offset: usize, bytes: &[u8]) {
        let len = self.base.len();
        let count = self.patches.as_ref().map_or(0, |patches| patches.count);
        let is_cheaper = bytes.len() <= PATCHED_WRITE_BYTES_MAX && count * size_of::<u32>() < len / 4;
        if is_cheaper && !self.base.is_unique() {
            let empty = || Shared::new(Patches { count: 0, pages: vec![Vec::new(); len.div_ceil(PAGE_BYTES)] });
            let patches = self.patches.get_or_insert_with(empty).make_mut();
            for (&byte, offset) in bytes.iter().zip(offset..) {
                patches.insert(offset, byte);
            }
            return;
        }
        let base = self.base.make_mut();
        if let Some(patches) = self.patches.take() {
            patches.apply(0, base);
        }
        base[offset..offset + bytes.len()].copy_from_slice(bytes);
    }
}

impl Patches {
    fn insert(&mut self, offset: usize, byte: u8) {
        let page = &mut self.pages[offset / PAGE_BYTES];
        let patch = (offset as u32) << 8 | u32::from(byte);
        match page.binary_search_by_key(&(offset as u32), |patch| patch >> 8) {
            Ok(index) => page[index] = patch,
            Err(index) => {
                page.insert(index, patch);
                self.count += 1;
            }
        }
    }

    /// Patches `out`, which holds the extent's bytes from `offset` on.
    #[cold]
    fn apply(&self, offset: usize, out: &mut [u8]) {
        for page in &self.pages[offset / PAGE_BYTES..(offset + out.len()).div_ceil(PAGE_BYTES)] {
            for patch in &page[page.partition_point(|patch| ((patch >> 8) as usize) < offset)..] {
                let Some(byte) = out.get_mut((patch >> 8) as usize - offset) else { break };
                *byte = *patch as u8;
            }
        }
    }
}

fn zeroed_slice(len: usize) -> Result<Box<[u8]>, OutOfMemory> {
    if len == 0 {
        return Ok(Box::default());
    }
    let layout = Layout::array::<u8>(len).map_err(|_| OutOfMemory)?;
    // SAFETY: the layout's size is not zero.
    let bytes = unsafe { alloc_zeroed(layout) };
    if bytes.is_null() {
        return Err(OutOfMemory);
    }
    // SAFETY: the global allocator returned `len` initialized bytes with the layout of a `[u8]` of this length.
    Ok(unsafe { Box::from_raw(std::ptr::slice_from_raw_parts_mut(bytes, len)) })
}
