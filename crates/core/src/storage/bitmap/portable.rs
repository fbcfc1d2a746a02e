//! The portable 64-bit Roaring format, in which all numbers are little endian:
//! <https://github.com/RoaringBitmap/RoaringFormatSpec>.
//!
//! ```text
//! bitmap = bucket count u64 | (high 32 bits u32 | header | body of each container)*
//! header = cookie and container count | flags of run containers | (key u16 | cardinality - 1 u16)* | offsets
//! ```
//!
//! The crate `roaring` encodes and validates the bodies, one block at a time, except for those of sparse blocks. This
//! module regroups them between blocks and buckets, so that no serialized copy of a whole bitmap is needed.

use std::collections::VecDeque;

use roaring::RoaringBitmap;

use super::Bitmap;
use super::block::{ARRAY_VALUES_MAX, BITSET_BYTES, BLOCK_BITS, Block, CONTAINER_BITS, is_sparse};

/// The cookies of a header without and with run containers.
const COOKIE_PLAIN: u16 = 12346;
const COOKIE_RUNS: u16 = 12347;
/// A header with run containers lists offsets only from this many containers on.
const OFFSETS_MIN: usize = 4;
const BLOCKS_PER_BUCKET: u64 = (1 << 32) / BLOCK_BITS;
/// The size of the chunks that `Layout::write` yields.
const CHUNK_BYTES: usize = 32 * 1024;
/// The initial capacity of buffers, with which those of a small bitmap never grow.
const SMALL_BYTES: usize = 256;

/// The description of a container.
#[derive(Clone, Copy)]
struct Container {
    key: u16,
    /// The number of set bits, less one.
    last_rank: u16,
    is_run: bool,
    /// Zero until the body has been seen.
    body_bytes: u32,
}

/// The containers of a bitmap by bucket, which the headers list before the bodies.
pub(super) struct Layout<'a> {
    bitmap: &'a Bitmap,
    /// The high 32 bits of each bucket, and its number of containers.
    buckets: Vec<(u32, usize)>,
    containers: Vec<Container>,
}

/// Builds a bitmap from untrusted bytes, which may arrive in parts of any size.
pub struct BitmapLoader {
    bitmap: Bitmap,
    /// The bytes that have arrived, but are no complete header or body yet.
    pending: Vec<u8>,
    is_malformed: bool,
    /// The number of buckets that have not begun. None before the count is read.
    buckets_left: Option<u64>,
    /// The high 32 bits of the current bucket.
    high: Option<u32>,
    /// The containers of the current bucket whose bodies are still to come.
    unread: VecDeque<Container>,
    /// The containers of the current block, and their bodies.
    block_containers: Vec<Container>,
    block_bodies: Vec<u8>,
}

enum Stop {
    Incomplete,
    Malformed,
}

impl Container {
    fn cardinality(self) -> usize {
        usize::from(self.last_rank) + 1
    }

    /// The index of the container's block within its bucket.
    fn block_index(self) -> u64 {
        u64::from(self.key) * CONTAINER_BITS / BLOCK_BITS
    }

    /// Takes the container's body from `input`, and records its size.
    fn take_body<'a>(&mut self, input: &mut &'a [u8]) -> Result<&'a [u8], Stop> {
        let bytes = if self.is_run {
            let mut head = *input;
            2 + 4 * usize::from(take_u16(&mut head)?)
        } else if self.cardinality() > ARRAY_VALUES_MAX {
            BITSET_BYTES
        } else {
            2 * self.cardinality()
        };
        self.body_bytes = bytes as u32;
        take_slice(input, bytes)
    }
}

impl<'a> Layout<'a> {
    pub(super) fn of(bitmap: &'a Bitmap) -> Layout<'a> {
        let mut buckets: Vec<(u32, usize)> = Vec::new();
        let mut containers = Vec::new();
        let mut bodies = Vec::new();
        for (index, block) in bitmap.blocks.iter() {
            let count_before = containers.len();
            if let Block::Sparse(values) = block {
                containers.extend(describe_sparse(values));
            } else {
                bodies.clear();
                containers.extend(write_roaring_bodies(&block.to_roaring(), &mut bodies));
            }
            let added = containers.len() - count_before;
            let high = (index / BLOCKS_PER_BUCKET) as u32;
            match buckets.last_mut() {
                Some((last, count)) if *last == high => *count += added,
                _ => buckets.push((high, added)),
            }
        }
        Layout { bitmap, buckets, containers }
    }

    /// Passes the serialized bitmap to `visit`, in chunks.
    pub(super) fn write(&self, visit: &mut dyn FnMut(&[u8])) {
        let mut out = Vec::with_capacity(SMALL_BYTES);
        out.extend_from_slice(&(self.buckets.len() as u64).to_le_bytes());
        let mut blocks = self.bitmap.blocks.iter().peekable();
        let mut first = 0;
        for &(high, count) in &self.buckets {
            out.extend_from_slice(&high.to_le_bytes());
            write_header(&self.containers[first..first + count], &mut out);
            first += count;
            while let Some((_, block)) = blocks.next_if(|(index, _)| *index / BLOCKS_PER_BUCKET == u64::from(high)) {
                write_bodies(block, &mut out);
                let whole_bytes = out.len() - out.len() % CHUNK_BYTES;
                for chunk in out[..whole_bytes].chunks(CHUNK_BYTES) {
                    visit(chunk);
                }
                out.drain(..whole_bytes);
            }
        }
        if !out.is_empty() {
            visit(&out);
        }
    }
}

impl BitmapLoader {
    /// A loader for a bitmap of this length. None if the length is too great.
    pub fn new(len_bytes: u64) -> Option<BitmapLoader> {
        (len_bytes <= Bitmap::BYTES_MAX).then(|| BitmapLoader {
            bitmap: Bitmap { len_bytes, ..Bitmap::default() },
            pending: Vec::new(),
            is_malformed: false,
            buckets_left: None,
            high: None,
            unread: VecDeque::new(),
            block_containers: Vec::new(),
            block_bodies: Vec::new(),
        })
    }

    /// Reads the next bytes.
    pub fn push(&mut self, bytes: &[u8]) {
        if self.is_malformed {
            return;
        }
        let mut pending = std::mem::take(&mut self.pending);
        if pending.is_empty() {
            pending.extend_from_slice(self.read_parts(bytes));
        } else {
            pending.extend_from_slice(bytes);
            let unread_bytes = self.read_parts(&pending).len();
            pending.drain(..pending.len() - unread_bytes);
        }
        self.pending = pending;
    }

    /// Reads the complete parts at the start of `rest`, and returns the remaining bytes.
    fn read_parts<'a>(&mut self, mut rest: &'a [u8]) -> &'a [u8] {
        while !rest.is_empty() && !self.is_malformed {
            let mut input = rest;
            match self.read_part(&mut input) {
                Ok(()) => rest = input,
                Err(Stop::Incomplete) => break,
                Err(Stop::Malformed) => self.is_malformed = true,
            }
        }
        rest
    }

    /// The bitmap. None if the bytes were malformed or incomplete, or had a bit beyond the length.
    pub fn finish(self) -> Option<Bitmap> {
        let is_complete = self.buckets_left == Some(0) && self.unread.is_empty() && self.pending.is_empty();
        (is_complete && !self.is_malformed).then_some(self.bitmap)
    }

    /// Reads the bucket count, a header or a body. If that is incomplete, the loader does not change.
    fn read_part(&mut self, input: &mut &[u8]) -> Result<(), Stop> {
        if let Some(mut container) = self.unread.front().copied() {
            self.block_bodies.extend_from_slice(container.take_body(input)?);
            self.block_containers.push(container);
            self.unread.pop_front();
            if self.unread.front().is_none_or(|next| next.block_index() != container.block_index()) {
                self.complete_block(container.block_index())?;
            }
            return Ok(());
        }
        match self.buckets_left {
            None => self.buckets_left = Some(u64::from_le_bytes(take(input)?)),
            Some(0) => return Err(Stop::Malformed),
            Some(left) => {
                let high = u32::from_le_bytes(take(input)?);
                let containers = read_header(input)?;
                if self.high.is_some_and(|before| before >= high) {
                    return Err(Stop::Malformed);
                }
                self.buckets_left = Some(left - 1);
                self.high = Some(high);
                self.unread = containers.into();
            }
        }
        Ok(())
    }

    fn complete_block(&mut self, index_in_bucket: u64) -> Result<(), Stop> {
        let high = u64::from(self.high.unwrap_or(0));
        let declared: u64 = self.block_containers.iter().map(|container| container.cardinality() as u64).sum();
        let has_runs = self.block_containers.iter().any(|container| container.is_run);
        let block = if !has_runs && is_sparse(declared, self.block_containers.len() as u64) {
            read_sparse(&self.block_containers, &self.block_bodies)
        } else {
            read_roaring(&self.block_containers, &self.block_bodies)
        };
        let block = block.ok_or(Stop::Malformed)?;
        let last_offset = high << 32 | u64::from(block.last().unwrap_or(0));
        if block.count(0..=u32::MAX) != declared || last_offset / 8 >= self.bitmap.len_bytes {
            return Err(Stop::Malformed);
        }
        self.bitmap.add_block(high * BLOCKS_PER_BUCKET + index_in_bucket, block);
        self.block_containers.clear();
        self.block_bodies.clear();
        Ok(())
    }
}

/// The block of these array containers. None if its values do not ascend.
fn read_sparse(containers: &[Container], bodies: &[u8]) -> Option<Block> {
    let mut lows = bodies.as_chunks().0;
    let mut values = Vec::with_capacity(lows.len());
    for container in containers {
        let base = u32::from(container.key) << 16;
        let array = lows.split_off(..container.cardinality())?;
        values.extend(array.iter().map(|&low| base | u32::from(u16::from_le_bytes(low))));
    }
    values.is_sorted_by(|left, right| left < right).then_some(Block::Sparse(values))
}

/// The block of these containers. None if it is empty or malformed.
fn read_roaring(containers: &[Container], bodies: &[u8]) -> Option<Block> {
    let mut header = Vec::with_capacity(SMALL_BYTES);
    write_header(containers, &mut header);
    Block::build(|| RoaringBitmap::deserialize_from(std::io::Read::chain(&header[..], bodies)).ok())
}

/// The containers of a sparse block, which has too few values for a bitset.
fn describe_sparse(values: &[u32]) -> impl Iterator<Item = Container> {
    values.chunk_by(|left, right| left >> 16 == right >> 16).map(|array| Container {
        key: (array[0] >> 16) as u16,
        last_rank: array.len() as u16 - 1,
        is_run: false,
        body_bytes: 2 * array.len() as u32,
    })
}

/// Appends the bodies of a block's containers.
fn write_bodies(block: &Block, out: &mut Vec<u8>) {
    if let Block::Sparse(values) = block {
        out.extend(values.iter().flat_map(|&value| (value as u16).to_le_bytes()));
    } else {
        write_roaring_bodies(&block.to_roaring(), out);
    }
}

/// Appends the bodies of the containers of `bits`, and returns their descriptions.
fn write_roaring_bodies(bits: &RoaringBitmap, out: &mut Vec<u8>) -> Vec<Container> {
    let start = out.len();
    bits.serialize_into(&mut *out).expect("a vector accepts all bytes");
    let mut serialized = &out[start..];
    let Ok(mut containers) = read_header(&mut serialized) else { unreachable!("the crate writes a valid header") };
    let header_end = out.len() - serialized.len();
    for container in &mut containers {
        assert!(container.take_body(&mut serialized).is_ok(), "the crate writes whole bodies");
    }
    out.drain(start..header_end);
    containers
}

fn write_header(containers: &[Container], out: &mut Vec<u8>) {
    let start = out.len();
    let has_runs = containers.iter().any(|container| container.is_run);
    if has_runs {
        out.extend_from_slice(&COOKIE_RUNS.to_le_bytes());
        out.extend_from_slice(&((containers.len() - 1) as u16).to_le_bytes());
        for eight in containers.chunks(8) {
            out.push(eight.iter().rev().fold(0, |flags, container| flags << 1 | u8::from(container.is_run)));
        }
    } else {
        out.extend_from_slice(&u32::from(COOKIE_PLAIN).to_le_bytes());
        out.extend_from_slice(&(containers.len() as u32).to_le_bytes());
    }
    for container in containers {
        out.extend_from_slice(&container.key.to_le_bytes());
        out.extend_from_slice(&container.last_rank.to_le_bytes());
    }
    if !has_runs || containers.len() >= OFFSETS_MIN {
        let mut offset = (out.len() - start + 4 * containers.len()) as u32;
        for container in containers {
            out.extend_from_slice(&offset.to_le_bytes());
            offset = offset.wrapping_add(container.body_bytes);
        }
    }
}

/// Reads a header. The keys of its containers ascend.
fn read_header(input: &mut &[u8]) -> Result<Vec<Container>, Stop> {
    let cookie = take_u16(input)?;
    let last_index = usize::from(take_u16(input)?);
    let (count, run_flags) = match (cookie, last_index) {
        (COOKIE_PLAIN, 0) => (u32::from_le_bytes(take(input)?) as usize, None),
        (COOKIE_RUNS, _) => (last_index + 1, Some(take_slice(input, last_index / 8 + 1)?)),
        _ => return Err(Stop::Malformed),
    };
    if count > 1 << 16 {
        return Err(Stop::Malformed);
    }
    let mut descriptions = take_slice(input, 4 * count)?;
    if run_flags.is_none() || count >= OFFSETS_MIN {
        take_slice(input, 4 * count)?;
    }
    let mut containers = Vec::with_capacity(count);
    for index in 0..count {
        let key = take_u16(&mut descriptions)?;
        let last_rank = take_u16(&mut descriptions)?;
        let is_run = run_flags.is_some_and(|flags| flags[index / 8] >> (index % 8) & 1 == 1);
        containers.push(Container { key, last_rank, is_run, body_bytes: 0 });
    }
    if !containers.is_sorted_by(|left, right| left.key < right.key) {
        return Err(Stop::Malformed);
    }
    Ok(containers)
}

fn take_slice<'a>(input: &mut &'a [u8], len: usize) -> Result<&'a [u8], Stop> {
    input.split_off(..len).ok_or(Stop::Incomplete)
}

fn take<const N: usize>(input: &mut &[u8]) -> Result<[u8; N], Stop> {
    take_slice(input, N)?.try_into().map_err(|_| Stop::Incomplete)
}

fn take_u16(input: &mut &[u8]) -> Result<u16, Stop> {
    take(input).map(u16::from_le_bytes)
}
