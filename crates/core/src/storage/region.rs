//! A byte buffer that can grow and shrink at any offset. The packed encodings operate on it, so that the same code
//! handles inline values and separately allocated ones.

/// A byte buffer that supports splicing. Implemented by `Vec<u8>` and by the inline value of an entry.
pub trait ByteRegion {
    /// All bytes of the region.
    fn bytes(&self) -> &[u8];
    /// All bytes of the region, writable in place.
    fn bytes_mut(&mut self) -> &mut [u8];
    /// Replaces `remove` bytes at `at` by a gap of `insert` bytes. The gap's content is unspecified (but
    /// initialised): the caller writes it.
    ///
    /// # Panics
    /// When `at + remove` lies beyond the end.
    fn splice(&mut self, at: usize, remove: usize, insert: usize);
}

/// A view of a region that skips its first `start` bytes.
pub(crate) struct Behind<'r, R> {
    region: &'r mut R,
    start: usize,
}

impl<R: ByteRegion> Behind<'_, R> {
    /// Creates a view of `region` that skips its first `start` bytes.
    pub(crate) fn new(region: &mut R, start: usize) -> Behind<'_, R> {
        assert!(start <= region.bytes().len());
        Behind { region, start }
    }
}

impl<R: ByteRegion> ByteRegion for Behind<'_, R> {
    fn bytes(&self) -> &[u8] {
        &self.region.bytes()[self.start..]
    }

    fn bytes_mut(&mut self) -> &mut [u8] {
        &mut self.region.bytes_mut()[self.start..]
    }

    fn splice(&mut self, at: usize, remove: usize, insert: usize) {
        self.region.splice(self.start + at, remove, insert);
    }
}

impl ByteRegion for Vec<u8> {
    fn bytes(&self) -> &[u8] {
        self
    }

    fn bytes_mut(&mut self) -> &mut [u8] {
        self
    }

    fn splice(&mut self, at: usize, remove: usize, insert: usize) {
        let old = self.len();
        assert!(at <= old && remove <= old - at);
        if insert > remove {
            self.resize(old + insert - remove, 0);
            self.copy_within(at + remove..old, at + insert);
        } else {
            self.copy_within(at + remove..old, at + insert);
            self.truncate(old + insert - remove);
        }
    }
}
