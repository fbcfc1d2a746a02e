//! Enlarges a long string without holding it twice, as `realloc` does when it must move the allocation.

use super::{alloc, frozen};

/// A string is moved in chunks of this size, and the pages of each are returned to the kernel at once.
const CHUNK_BYTES: usize = 4 << 20;

/// Raises the capacity of `bytes` to `capacity`.
pub(crate) fn reserve(bytes: &mut Vec<u8>, capacity: usize) {
    if bytes.len() < 2 * CHUNK_BYTES {
        return bytes.reserve_exact(capacity - bytes.len());
    }
    if alloc::grow_in_place(bytes, capacity) {
        return;
    }
    let mut old = std::mem::replace(bytes, Vec::with_capacity(capacity));
    for chunk in old.chunks_mut(CHUNK_BYTES) {
        bytes.extend_from_slice(chunk);
        frozen::discard_pages(chunk);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[cfg_attr(miri, ignore = "slow")]
    fn long_string_keeps_its_content_whether_or_not_it_moves() {
        let original = b"0123456".repeat(CHUNK_BYTES / 3);
        let mut strings = [original.clone(), original.clone()];
        for round in 1..=4 {
            for bytes in &mut strings {
                reserve(bytes, original.len() + round * CHUNK_BYTES);
                assert_eq!(bytes.capacity(), original.len() + round * CHUNK_BYTES);
                assert!(*bytes == original);
            }
        }
    }
}
