//! A sorted set of words whose copies share their chunks. Each change of the catalog copies it and computes the
//! difference, which must not take time in proportion to all words of a dictionary.

use std::sync::Arc;

/// A chunk is split when it exceeds this length.
const CHUNK_WORDS_MAX: usize = 256;
/// The memory of a word, apart from its bytes.
const WORD_BYTES: usize = 24;

#[derive(Clone, Debug, Default)]
pub(crate) struct WordSet {
    /// No chunk is empty.
    chunks: Vec<Arc<Vec<Vec<u8>>>>,
    len: usize,
    bytes: usize,
}

impl WordSet {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        self.bytes + WORD_BYTES * self.len
    }

    pub(crate) fn contains(&self, word: &[u8]) -> bool {
        self.locate(word).1.is_ok()
    }

    /// The words that are not less than `from`, in order.
    pub(crate) fn iter_from<'a>(&'a self, from: &[u8]) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        let (chunk, Ok(offset) | Err(offset)) = self.locate(from);
        self.chunks[chunk..].iter().flat_map(|chunk| chunk.iter()).skip(offset).map(Vec::as_slice)
    }

    /// The words that `other` lacks, in order.
    pub(crate) fn without<'a>(&'a self, other: &'a WordSet) -> impl Iterator<Item = &'a [u8]> {
        let is_shared = |chunk: &Arc<Vec<Vec<u8>>>| {
            other.chunks.get(other.chunk_of(&chunk[0])).is_some_and(|others| Arc::ptr_eq(others, chunk))
        };
        let words = self.chunks.iter().filter(move |chunk| !is_shared(chunk)).flat_map(|chunk| chunk.iter());
        words.map(Vec::as_slice).filter(|word| !other.contains(word))
    }

    /// Returns whether the word is new.
    pub(crate) fn insert(&mut self, word: &[u8]) -> bool {
        let (chunk, Err(offset)) = self.locate(word) else { return false };
        if self.chunks.is_empty() {
            self.chunks.push(Arc::default());
        }
        let words = Arc::make_mut(&mut self.chunks[chunk]);
        words.insert(offset, word.to_vec());
        if words.len() > CHUNK_WORDS_MAX {
            let upper = words.split_off(CHUNK_WORDS_MAX / 2);
            words.shrink_to_fit();
            self.chunks.insert(chunk + 1, Arc::new(upper));
        }
        self.len += 1;
        self.bytes += word.len();
        true
    }

    /// Returns whether the word was present.
    pub(crate) fn remove(&mut self, word: &[u8]) -> bool {
        let (chunk, Ok(offset)) = self.locate(word) else { return false };
        let words = Arc::make_mut(&mut self.chunks[chunk]);
        words.remove(offset);
        words.shrink_to(2 * words.len());
        if words.is_empty() {
            self.chunks.remove(chunk);
        }
        self.len -= 1;
        self.bytes -= word.len();
        true
    }

    fn chunk_of(&self, word: &[u8]) -> usize {
        self.chunks.partition_point(|chunk| chunk[0].as_slice() <= word).saturating_sub(1)
    }

    fn locate(&self, word: &[u8]) -> (usize, Result<usize, usize>) {
        let chunk = self.chunk_of(word);
        (chunk, self.chunks.get(chunk).map_or(Err(0), |words| words.binary_search_by(|it| it.as_slice().cmp(word))))
    }
}

impl PartialEq for WordSet {
    fn eq(&self, other: &WordSet) -> bool {
        self.len == other.len && self.without(other).next().is_none()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::base::Rng;

    #[test]
    fn a_set_and_its_differences_equal_those_of_a_model() {
        let (mut rng, mut set, mut model) = (Rng::new(1), WordSet::default(), BTreeSet::new());
        for round in 0..80 {
            let (older, older_model) = (set.clone(), model.clone());
            for _ in 0..rng.below(400) {
                let word = rng.below(2000).to_string().into_bytes();
                match round < 30 && rng.below(4) > 0 {
                    true => assert_eq!(set.insert(&word), model.insert(word)),
                    false => assert_eq!(set.remove(&word), model.remove(&word)),
                }
            }
            let from = rng.below(2000).to_string().into_bytes();
            assert!(set.iter_from(&from).eq(model.range(from.clone()..)));
            assert!(set.without(&older).eq(model.difference(&older_model)));
            assert!(older.without(&set).eq(older_model.difference(&model)));
            assert_eq!((set.len(), set == older), (model.len(), model == older_model));
        }
    }
}
