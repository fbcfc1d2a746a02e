//! Lets a hash, set or sorted set keep a loader's buffer as an element, instead of copying it. The buffer is offered
//! through a thread-local variable, because it is needed only at the bottom of their insertion paths.

use std::cell::RefCell;

use super::Shared;
use super::large::LargeEntry;

/// Shorter elements are copied, so that the buffer can be reused.
const ADOPTED_BYTES_MIN: usize = 1 << 20;

thread_local! {
    static OFFERED: RefCell<Option<Shared<LargeEntry>>> = const { RefCell::new(None) };
}

/// Calls `insert` with the first `field_bytes` of `buffer`, and with the rest. A long buffer is taken, and becomes the
/// element that `insert` stores.
#[inline]
pub fn with_large_entry<R>(buffer: &mut Vec<u8>, field_bytes: usize, insert: impl FnOnce(&[u8], &[u8]) -> R) -> R {
    let entry = (buffer.len() >= ADOPTED_BYTES_MIN).then(|| LargeEntry::of_buffer(std::mem::take(buffer), field_bytes));
    let Some(entry) = entry else { return insert(&buffer[..field_bytes], &buffer[field_bytes..]) };
    OFFERED.set(Some(entry.clone()));
    let result = insert(entry.field(), entry.value());
    OFFERED.take();
    result
}

/// The offered entry, if these are its parts.
pub(super) fn offered(field: &[u8], value: &[u8]) -> Option<Shared<LargeEntry>> {
    let is_same = |one: &[u8], other: &[u8]| std::ptr::eq(one, other) || one.is_empty() && other.is_empty();
    if field.len() + value.len() < ADOPTED_BYTES_MIN {
        return None;
    }
    OFFERED.with_borrow(Clone::clone).filter(|entry| is_same(entry.field(), field) && is_same(entry.value(), value))
}
