//! The additional memory that a key takes on a Russet before 0.9, which has four size classes per doubling. Each of
//! those classes is also one of the eight finer ones, so a key's allocations in this release determine it.

use crate::admin::capacity::{COARSE_CLASSES, size_class};
use crate::storage::alloc::good_size;
use crate::storage::{EntryRef, Object, Type, Value};

/// Up to this size, the classes of both releases are 8 bytes apart.
const SAME_UP_TO_BYTES: usize = 64;
/// The allocator's page size, by which it rounds a large allocation. The target is assumed to have the same.
const PAGE_BYTES: usize = good_size((1 << 30) + 1) - (1 << 30);
/// Above this size, allocations take whole pages in both releases.
const PAGED_FROM: usize = 8 * PAGE_BYTES;
/// Before 0.9, a string of at least this length is stored outside its entry if that saves `EXTERNAL_SAVING_MIN`.
const EXTERNAL_LEN_MIN: usize = 256;
const EXTERNAL_SAVING_MIN: usize = 32;
/// The parts of an entry besides its key: the header and the key's length, the expiry, the string's length, a pointer.
const HEAD_BYTES: usize = 6;
const EXPIRY_BYTES: usize = 8;
const LENGTH_BYTES: usize = 4;
const POINTER_BYTES: usize = 8;

/// How a key's size follows from its size in this release.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Excess {
    Exactly(u64),
    /// The value has many allocations, whose sizes are unknown.
    Unknown,
}

pub(super) fn excess_of(entry: EntryRef<'_>) -> Excess {
    let fine_bytes = entry.allocated_bytes();
    let bytes = match entry.value() {
        Value::Object(Object::Blob(string)) => excess_of_allocation(fine_bytes) + excess_of_allocation(string.len()),
        Value::Object(_) => return Excess::Unknown,
        Value::Bytes(string) if entry.value_type() == Type::String && string.len() >= EXTERNAL_LEN_MIN => {
            string_bytes(entry, string.len()).saturating_sub(fine_bytes)
        }
        Value::Bytes(_) | Value::Int(_) | Value::Compressed(_) => excess_of_allocation(fine_bytes),
    };
    Excess::Exactly(bytes as u64)
}

fn string_bytes(entry: EntryRef<'_>, len: usize) -> usize {
    let expiry_bytes = if entry.expire_at().is_some() { EXPIRY_BYTES } else { 0 };
    let head_bytes = HEAD_BYTES + expiry_bytes + entry.key().len() + LENGTH_BYTES;
    let inline_bytes = coarse_size(head_bytes + len);
    let external_bytes = coarse_size(head_bytes + POINTER_BYTES) + coarse_size(len);
    if external_bytes + EXTERNAL_SAVING_MIN <= inline_bytes { external_bytes } else { inline_bytes }
}

fn excess_of_allocation(size: usize) -> usize {
    coarse_size(size) - good_size(size)
}

/// The result of `good_size` before 0.9.
fn coarse_size(size: usize) -> usize {
    if size <= SAME_UP_TO_BYTES || size > PAGED_FROM {
        return good_size(size);
    }
    size_class(size as u64, COARSE_CLASSES) as usize
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::capacity::coarse_excess_max;
    use crate::storage::OwnedEntry;
    use crate::types::string;

    #[test]
    fn a_string_takes_what_0_8_0_reports() {
        // The length of a string with an expiry, and its MEMORY USAGE on 0.8.0.
        let table =
            [(30, 76), (100, 172), (250, 332), (300, 396), (512, 572), (1100, 1292), (4095, 4156), (8200, 10372)];
        for (len, reported_bytes) in table {
            let value = vec![b'v'; len];
            let value = string::new_value(&value, None);
            let entry = OwnedEntry::new(b"session:12345678", value, Type::String, Some(1), 0);
            let Excess::Exactly(excess_bytes) = excess_of(entry.read()) else { panic!("a string has a known size") };
            let object_bytes = if let Value::Object(object) = entry.read().value() { object.memory_bytes() } else { 0 };
            let fine_bytes = crate::keyspace::Db::entry_overhead(entry.read()) + object_bytes;
            assert_eq!(fine_bytes + excess_bytes as usize, reported_bytes, "a string of {len} bytes");
        }
    }

    #[test]
    fn no_allocation_exceeds_the_upper_bound() {
        for size in 1..40_000 {
            assert!(excess_of_allocation(size) as u64 <= coarse_excess_max(good_size(size) as u64), "{size}");
        }
    }
}
