//! The cursor of SCAN on the proxy port. It has 53 bits, because JavaScript clients keep it in a double:
//!
//! ```text
//! | slot: 14 | offset within the slot: 27 | fingerprint of the node's key order: 12 |
//! ```

use crate::base::Slot;

/// The number of bits below the slot in a cursor of the key table.
pub const TABLE_OFFSET_BITS: u32 = 34;
const OFFSET_BITS: u32 = 27;
const FINGERPRINT_BITS: u32 = 12;
const FINGERPRINT_MASK: u64 = (1 << FINGERPRINT_BITS) - 1;

/// None for a cursor beyond the last slot.
pub fn slot_of(cursor: u64) -> Option<Slot> {
    Slot::new(cursor >> (OFFSET_BITS + FINGERPRINT_BITS))
}

/// Converts a key table cursor to a proxy cursor. The table cursor points to the start of a bucket, so rounding it up
/// keeps it within that bucket as long as the slot has at most 2^27 buckets.
pub fn encode(table_cursor: u64, fingerprint: u64) -> u64 {
    table_cursor.div_ceil(1 << (TABLE_OFFSET_BITS - OFFSET_BITS)) << FINGERPRINT_BITS | fingerprint & FINGERPRINT_MASK
}

/// Converts a proxy cursor to the key table's offset within the slot. If the fingerprint shows that the cursor came
/// from a node with a different key order, the scan of the slot restarts.
pub fn table_offset(cursor: u64, fingerprint: u64) -> u64 {
    let offset = cursor >> FINGERPRINT_BITS & ((1 << OFFSET_BITS) - 1);
    if (cursor ^ fingerprint) & FINGERPRINT_MASK == 0 { offset << (TABLE_OFFSET_BITS - OFFSET_BITS) } else { 0 }
}
