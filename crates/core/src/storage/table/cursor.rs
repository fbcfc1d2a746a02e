//! Converts between the positions of `Table::scan` and the cursors of SCAN (see `storage::cursor`).
//!
//! A page ends at the start of a bucket, so a short cursor describes that bucket:
//!
//! ```text
//! | 1 | the segment's hash prefix: up to 20 bits | the segment's index in SIZES: 4 | the bucket's index: 6 |
//! ```
//!
//! These fields alone determine the position, so the cursor remains valid after its segment has been replaced.

use super::super::cursor::is_short;
use super::Table;
use super::segment::SIZES;
use super::walk::bucket_position;
use crate::base::KeyOrder;

const POSITION_BITS: u32 = 48;
const SIZE_BITS: u32 = 4;
const BUCKET_BITS: u32 = 6;
/// Added to a position that has no short cursor, so that it cannot be mistaken for one.
const LONG_MARK: u64 = 1 << POSITION_BITS;

const _: () = assert!(SIZES.len() <= 1 << SIZE_BITS);
const _: () = assert!(SIZES[SIZES.len() - 1] <= 1 << BUCKET_BITS);

impl Table {
    /// The cursor for a position that `scan` has just returned. A table that is ordered by slot has no short cursors,
    /// because the slot alone takes 14 bits.
    pub fn encode_cursor(&self, position: u64) -> u64 {
        if self.hasher.order() == KeyOrder::BySlot {
            return position;
        }
        let hash = position << (64 - POSITION_BITS);
        let (segment, depth) = self.directories.find(hash);
        let size_index = SIZES.partition_point(|&size| size < segment.buckets());
        debug_assert_eq!(SIZES[size_index], segment.buckets());
        encode(position, depth, size_index, segment.home(hash, depth))
    }

    /// The position for any cursor. None if it lies beyond the end of the table.
    pub fn decode_cursor(&self, cursor: u64) -> Option<u64> {
        match self.hasher.order() {
            KeyOrder::BySlot => (cursor >> POSITION_BITS == 0).then_some(cursor),
            KeyOrder::ByHash => decode(cursor),
        }
    }
}

fn encode(position: u64, depth: u32, size_index: usize, bucket: usize) -> u64 {
    let marked_prefix = (1 << depth) | (position >> (POSITION_BITS - depth));
    let cursor = (marked_prefix << (SIZE_BITS + BUCKET_BITS)) | ((size_index as u64) << BUCKET_BITS) | bucket as u64;
    if is_short(cursor) { cursor } else { LONG_MARK | position }
}

fn decode(cursor: u64) -> Option<u64> {
    if !is_short(cursor) {
        let position = cursor & !LONG_MARK;
        return (position >> POSITION_BITS == 0).then_some(position);
    }
    // A number that describes no bucket, such as 0, starts the scan.
    Some(decode_short(cursor).unwrap_or(0))
}

fn decode_short(cursor: u64) -> Option<u64> {
    let marked_prefix = cursor >> (SIZE_BITS + BUCKET_BITS);
    let depth = marked_prefix.checked_ilog2()?;
    let first_hash = marked_prefix.unbounded_shl(64 - depth);
    let size_index = (cursor >> BUCKET_BITS) as usize % (1 << SIZE_BITS);
    let buckets = usize::from(*SIZES.get(size_index)?);
    let bucket = cursor as usize % (1 << BUCKET_BITS);
    (bucket < buckets).then(|| bucket_position(first_hash, depth, buckets, bucket))
}

#[cfg(test)]
mod tests {
    use super::super::growth::DEPTH_MAX;
    use super::*;

    #[test]
    fn the_start_of_every_bucket_round_trips_at_every_depth() {
        for depth in 0..=DEPTH_MAX {
            for first_hash in [0, u64::MAX.unbounded_shl(64 - depth)] {
                for (size_index, buckets) in SIZES.into_iter().map(usize::from).enumerate() {
                    for bucket in 0..buckets {
                        let position = bucket_position(first_hash, depth, buckets, bucket);
                        let cursor = encode(position, depth, size_index, bucket);
                        assert_eq!(decode(cursor), Some(position));
                        assert_eq!(is_short(cursor), depth <= 20);
                    }
                }
            }
        }
    }
}
