//! The keys that are not evicted to free memory for their own values. Russet evicts after a write, when a new key has
//! no uses yet and would be the first victim of LFU. Redis evicts before it.

/// The maximum number of a request's changes that are remembered.
const CHANGES_MAX: usize = 1024;
/// Once more keys than this are spared, the next request replaces them.
const SPARED_MAX: usize = 1024;

/// Keys are identified by their hashes, in any database.
#[derive(Debug, Default)]
pub(super) struct Spared {
    /// The keys of the last request that changed any.
    changed: Vec<u64>,
    has_request_ended: bool,
    /// Sorted.
    keys: Vec<u64>,
}

impl Spared {
    #[inline]
    pub(super) fn note_change(&mut self, hash: u64) {
        if std::mem::take(&mut self.has_request_ended) {
            self.changed.clear();
        }
        if self.changed.len() < CHANGES_MAX {
            self.changed.push(hash);
        }
    }

    #[inline]
    pub(super) fn end_request(&mut self) {
        self.has_request_ended = true;
    }

    /// Spares the keys of the last request that changed any.
    pub(super) fn add_last_request(&mut self) {
        if self.keys.len() > SPARED_MAX {
            self.keys.clear();
        }
        self.keys.append(&mut self.changed);
        self.keys.sort_unstable();
    }

    /// Records that the last changes were evictions.
    #[inline]
    pub(super) fn skip_changes(&mut self) {
        self.changed.clear();
    }

    #[inline]
    pub(super) fn contains(&self, hash: impl FnOnce() -> u64) -> bool {
        !self.keys.is_empty() && self.keys.binary_search(&hash()).is_ok()
    }

    /// Returns whether any key was spared.
    #[inline]
    pub(super) fn clear(&mut self) -> bool {
        self.keys.drain(..).count() > 0
    }
}
