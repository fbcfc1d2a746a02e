//! Frozen strings: long strings that are sent without copying. The kernel may reference their pages from socket buffers
//! for an unknown time.
//!
//! The invariant is that a frozen page is never written again. A frozen `Shared` is never unique, so a change copies the
//! string. Its last owner unmaps the pages before it frees the allocation, so the allocator's next user gets new ones.

use std::ops::Range;
use std::sync::OnceLock;

use super::Shared;

/// The range of lengths of the strings that can be frozen. Shorter strings are cheaper to copy, and the upper bound
/// limits the pause at the first change.
pub const FROZEN_BYTES_MIN: usize = 64 * 1024;
const FROZEN_BYTES_MAX: usize = 4 * 1024 * 1024;
/// A string is copied into sockets this many times before it is frozen. Replacing its pages costs about as much as one
/// or two such copies.
const COPIED_SENDS: u8 = 8;
/// A string above this length is frozen sooner. Its copies do not fit in the CPU's cache, so they cost more per byte.
const LONG_BYTES: usize = 1024 * 1024;
const LONG_COPIED_SENDS: u8 = 2;

static PAGER: OnceLock<Pager> = OnceLock::new();

/// The operating system interface that freezing strings requires.
pub struct Pager {
    /// The size of a page.
    pub page_bytes: usize,
    /// Maps new, zeroed pages in place of the given whole pages, without writing to the old ones. Returns false on
    /// failure.
    pub replace: fn(&mut [u8]) -> bool,
}

impl Pager {
    /// Tests whether `replace` works. An emulator may report success but keep the old pages, so an unread reply would
    /// show whatever is next stored in the allocation. With locked memory, `replace` fails, so every frozen string
    /// would be leaked.
    pub fn can_replace(&self) -> bool {
        let mut bytes = vec![1; FROZEN_BYTES_MIN + self.page_bytes];
        let range = whole_pages(&bytes, self.page_bytes);
        let pages = &mut bytes[range];
        (self.replace)(pages) && super::paged::is_zero(pages)
    }
}

/// Enables the freezing of strings, using `pager`. Only the first call has an effect.
pub fn install(pager: Pager) {
    PAGER.get_or_init(|| pager);
}

impl Shared<Vec<u8>> {
    /// Counts a transmission of the string, and freezes it if it has been sent often enough.
    pub fn note_send(&self) {
        let copied_sends = if self.len() > LONG_BYTES { LONG_COPIED_SENDS } else { COPIED_SENDS };
        if (FROZEN_BYTES_MIN..=FROZEN_BYTES_MAX).contains(&self.len())
            && PAGER.get().is_some()
            && self.count_send() > copied_sends
        {
            self.freeze();
        }
    }

    /// The offsets of the bytes that will never be overwritten. None unless the string is frozen.
    pub fn frozen_range(&self) -> Option<Range<usize>> {
        if !self.is_frozen() {
            return None;
        }
        PAGER.get().map(|pager| whole_pages(self, pager.page_bytes))
    }
}

/// Frees a frozen string. It is leaked if its pages cannot be replaced.
#[cold]
pub(super) fn release(mut bytes: Vec<u8>) {
    if !discard_pages(&mut bytes) {
        std::mem::forget(bytes);
    }
}

/// Replaces the whole pages within `bytes` by zeroed ones, which are not resident. Returns false on failure.
pub(super) fn discard_pages(bytes: &mut [u8]) -> bool {
    PAGER.get().is_some_and(|pager| {
        let pages = whole_pages(bytes, pager.page_bytes);
        pages.is_empty() || (pager.replace)(&mut bytes[pages])
    })
}

/// The offsets of the pages that lie entirely within `bytes`.
fn whole_pages(bytes: &[u8], page_bytes: usize) -> Range<usize> {
    let address = bytes.as_ptr().addr();
    let start = (address.next_multiple_of(page_bytes) - address).min(bytes.len());
    start..start + (bytes.len() - start) / page_bytes * page_bytes
}
