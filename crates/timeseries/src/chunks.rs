//! The samples of a series, as a list of chunks. A clone shares all chunks but the last.

use std::collections::VecDeque;
use std::sync::Arc;

use crate::{Chunk, Encoding, Relocator, Sample};

#[derive(Clone, Debug)]
pub(crate) struct Chunks {
    /// The chunks before the last, if there ever were any. None of them is empty.
    closed: Option<Arc<Closed>>,
    /// The last chunk. It is empty only if there are no samples.
    pub(crate) open: Chunk,
}

#[derive(Clone, Debug, Default)]
struct Closed {
    chunks: VecDeque<Arc<Chunk>>,
    /// The samples and the memory of `chunks`.
    count: usize,
    bytes: usize,
}

impl Chunks {
    pub(crate) fn new(encoding: Encoding) -> Chunks {
        Chunks { closed: None, open: Chunk::new(encoding) }
    }

    pub(crate) fn len(&self) -> usize {
        self.closed.as_ref().map_or(0, |closed| closed.chunks.len()) + 1
    }

    pub(crate) fn get(&self, index: usize) -> &Chunk {
        self.closed.as_ref().and_then(|closed| closed.chunks.get(index)).map_or(&self.open, |chunk| chunk)
    }

    pub(crate) fn count(&self) -> usize {
        self.closed.as_ref().map_or(0, |closed| closed.count) + self.open.count()
    }

    pub(crate) fn heap_bytes(&self) -> usize {
        self.closed.as_ref().map_or(0, |closed| closed.bytes) + self.open.data.len()
    }

    #[inline]
    pub(crate) fn last(&self) -> Option<Sample> {
        (self.open.count > 0).then_some(self.open.end.sample)
    }

    /// The index of the first chunk that ends at or after `time`, or else of the last.
    pub(crate) fn find(&self, time: u64) -> usize {
        self.closed.as_ref().map_or(0, |closed| closed.chunks.partition_point(|chunk| chunk.end.sample.time < time))
    }

    /// Calls `visit` with successive runs of the samples from `from` to `to`, inclusive.
    pub(crate) fn visit(&self, from: u64, to: u64, mut visit: impl FnMut(&[Sample])) {
        let mut samples = Vec::new();
        for index in self.find(from)..=self.find(to) {
            samples.clear();
            self.get(index).decode(from, to, &mut samples);
            visit(&samples);
        }
    }

    /// The first sample at or after `time`, and the number of samples from it to the end.
    pub(crate) fn tail(&self, time: u64) -> (Option<Sample>, usize) {
        let count = |indexes: std::ops::Range<usize>| indexes.map(|index| self.get(index).count()).sum::<usize>();
        let index = self.find(time);
        let rest = if index < self.len() / 2 { self.count() - count(0..index) } else { count(index..self.len()) };
        let samples = self.get(index).samples();
        let offset = samples.partition_point(|sample| sample.time < time);
        (samples.get(offset).copied(), rest - offset)
    }

    /// The first sample after `time`.
    pub(crate) fn after(&self, time: u64) -> Option<Sample> {
        self.get(self.find(time.checked_add(1)?)).samples().into_iter().find(|sample| sample.time > time)
    }

    /// The last sample before `time`.
    pub(crate) fn before(&self, time: u64) -> Option<Sample> {
        let index = self.find(time);
        let inside = self.get(index).samples().into_iter().rfind(|sample| sample.time < time);
        inside.or_else(|| Some(self.get(index.checked_sub(1)?).end.sample))
    }

    /// Appends a chunk that is not empty, and later than all samples.
    pub(crate) fn push(&mut self, chunk: Chunk) {
        let last = std::mem::replace(&mut self.open, chunk);
        if last.count > 0 {
            let closed = Arc::make_mut(self.closed.get_or_insert_default());
            closed.insert(closed.chunks.len(), last);
        }
    }

    /// Replaces the samples of a chunk. It is split if it exceeds `bytes_max` by a fifth, and removed if it is empty.
    pub(crate) fn rewrite(&mut self, index: usize, samples: &[Sample], bytes_max: usize) {
        let encoding = self.open.encoding;
        let mut parts = vec![Chunk::of(encoding, samples)];
        if parts[0].used_bytes() > bytes_max + bytes_max / 5 {
            parts = samples.chunks(samples.len().div_ceil(2)).map(|half| Chunk::of(encoding, half)).collect();
        }
        parts.retain(|part| part.count > 0);
        if index + 1 < self.len() {
            let closed = Arc::make_mut(self.closed.get_or_insert_default());
            closed.remove(index..index + 1);
            for part in parts.into_iter().rev() {
                closed.insert(index, part);
            }
        } else if parts.is_empty() && index > 0 {
            self.open = self.get(index - 1).clone();
            self.remove(index - 1..index);
        } else {
            self.open = Chunk::new(encoding);
            for part in parts {
                self.push(part);
            }
        }
    }

    /// Removes chunks other than the last.
    pub(crate) fn remove(&mut self, indexes: std::ops::Range<usize>) {
        if let Some(closed) = self.closed.as_mut()
            && !indexes.is_empty()
        {
            Arc::make_mut(closed).remove(indexes);
        }
    }

    /// Removes the samples from `from` to `to`, inclusive. Returns their number.
    pub(crate) fn delete(&mut self, from: u64, to: u64, bytes_max: usize) -> usize {
        let count = self.count();
        let first = self.find(from);
        let last = self.find(to);
        self.remove(first + 1..last);
        for index in (first..=last.min(first + 1)).rev() {
            let mut samples = self.get(index).samples();
            samples.retain(|sample| !(from..=to).contains(&sample.time));
            if samples.len() < self.get(index).count() {
                self.rewrite(index, &samples, bytes_max);
            }
        }
        count - self.count()
    }

    /// Defragments the list of chunks, unless a clone shares it.
    pub(crate) fn relocate_list(&mut self, relocator: &mut impl Relocator) {
        let Some(closed) = self.closed.as_mut().and_then(Arc::get_mut) else { return };
        // Both conversions keep the allocation.
        let mut list = Vec::from(std::mem::take(&mut closed.chunks));
        relocator.vec(&mut list);
        closed.chunks = list.into();
    }

    /// Defragments a chunk, unless a clone shares it.
    pub(crate) fn relocate(&mut self, index: usize, relocator: &mut impl Relocator) {
        if index + 1 >= self.len() {
            relocator.bytes(&mut self.open.data);
            return;
        }
        let Some(closed) = self.closed.as_mut().and_then(Arc::get_mut) else { return };
        if let Some(chunk) = Arc::get_mut(&mut closed.chunks[index]) {
            relocator.bytes(&mut chunk.data);
        }
    }
}

impl Closed {
    fn insert(&mut self, index: usize, chunk: Chunk) {
        self.count += chunk.count();
        self.bytes += memory_of(&chunk);
        self.chunks.insert(index, Arc::new(chunk));
    }

    fn remove(&mut self, indexes: std::ops::Range<usize>) {
        for chunk in self.chunks.drain(indexes) {
            self.count -= chunk.count();
            self.bytes -= memory_of(&chunk);
        }
    }
}

/// Includes the reference counts and the pointer in the list.
fn memory_of(chunk: &Chunk) -> usize {
    chunk.data.len() + size_of::<Chunk>() + 3 * size_of::<usize>()
}
