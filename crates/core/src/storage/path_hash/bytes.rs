//! `CheapBytes`: a byte string whose clone copies little, so that a leaf with much content is cheap to copy.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::ops::Deref;

use crate::storage::alloc::good_size;
use crate::storage::{Mover, Shared};

const COPIED_BYTES_MAX: usize = 512;

#[derive(Clone)]
pub(super) enum CheapBytes {
    Short(Box<[u8]>),
    Long(Shared<Box<[u8]>>),
}

impl CheapBytes {
    /// Takes the bytes for a change, and leaves none.
    pub(super) fn take(&mut self) -> Vec<u8> {
        match self {
            CheapBytes::Short(bytes) => std::mem::take(bytes).into_vec(),
            CheapBytes::Long(bytes) => std::mem::take(bytes.make_mut()).into_vec(),
        }
    }

    pub(super) fn memory_bytes(&self) -> usize {
        CheapBytes::memory_bytes_of(self.len())
    }

    pub(super) fn memory_bytes_of(len: usize) -> usize {
        const SHARED_BYTES: usize = size_of::<u64>() + size_of::<Box<[u8]>>();
        good_size(len) + if len > COPIED_BYTES_MAX { SHARED_BYTES } else { 0 }
    }

    pub(super) fn defragment(&mut self, mover: &mut Mover) {
        let bytes = match self {
            CheapBytes::Short(bytes) => Some(bytes),
            CheapBytes::Long(bytes) => bytes.relocate(mover),
        };
        if let Some(bytes) = bytes {
            mover.relocate_slice(bytes);
        }
    }
}

impl From<Vec<u8>> for CheapBytes {
    fn from(bytes: Vec<u8>) -> CheapBytes {
        let bytes = bytes.into_boxed_slice();
        if bytes.len() <= COPIED_BYTES_MAX { CheapBytes::Short(bytes) } else { CheapBytes::Long(Shared::new(bytes)) }
    }
}

impl Deref for CheapBytes {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match self {
            CheapBytes::Short(bytes) => bytes,
            CheapBytes::Long(bytes) => bytes,
        }
    }
}

impl Borrow<[u8]> for CheapBytes {
    #[inline]
    fn borrow(&self) -> &[u8] {
        self
    }
}

impl PartialEq for CheapBytes {
    fn eq(&self, other: &CheapBytes) -> bool {
        **self == **other
    }
}

impl Eq for CheapBytes {}

impl PartialOrd for CheapBytes {
    fn partial_cmp(&self, other: &CheapBytes) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for CheapBytes {
    fn cmp(&self, other: &CheapBytes) -> Ordering {
        (**self).cmp(other)
    }
}
