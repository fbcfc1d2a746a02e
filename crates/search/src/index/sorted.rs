//! A sorted sequence in short chunks: nearly as compact as one array, and a change moves only part of a chunk.

use std::cmp::Ordering;

use smallvec::SmallVec;

const CHUNK_ITEMS_MAX: usize = 256;

/// A sorted list. Each method takes a function that compares an item with the target, so the order may depend on
/// external data.
#[derive(Clone)]
pub(crate) struct SortedList<T> {
    /// The chunks in order. None of them is empty.
    chunks: SmallVec<Chunk<T>, 1>,
    len: usize,
    /// The total capacity of all chunks, in items.
    capacity: usize,
}

#[derive(Clone)]
struct Chunk<T> {
    items: Vec<T>,
    /// A copy of the last item, so that a search reads only one chunk.
    last: T,
}

/// Consecutive slices of a list.
pub(crate) struct Runs<'a, T> {
    first: &'a [T],
    rest: &'a [Chunk<T>],
}

/// An ID with its sort key, packed into 12 bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(C, packed(4))]
pub(crate) struct KeyedId {
    pub(crate) key: u64,
    pub(crate) id: u32,
}

impl<T> Default for SortedList<T> {
    fn default() -> SortedList<T> {
        SortedList { chunks: SmallVec::new(), len: 0, capacity: 0 }
    }
}

impl<T: Copy> SortedList<T> {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// The items that are not less than the target of `compare`, as consecutive slices.
    #[inline]
    pub(crate) fn runs_from(&self, compare: impl Fn(&T) -> Ordering) -> Runs<'_, T> {
        let Some((chunk, rest)) = self.chunks[self.chunk_of(&compare)..].split_first() else { return Runs::of(&[]) };
        Runs { first: &chunk.items[chunk.items.partition_point(|item| compare(item).is_lt())..], rest }
    }

    /// Inserts an item, or replaces the item that compares equal.
    pub(crate) fn insert(&mut self, item: T, compare: impl Fn(&T) -> Ordering) {
        let (index, offset) = match self.chunks.last() {
            Some(chunk) if compare(&chunk.last).is_ge() => {
                let index = self.chunk_of(&compare);
                match self.chunks[index].items.binary_search_by(compare) {
                    Ok(offset) => return self.edit(index, |items| items[offset] = item),
                    Err(offset) => (index, offset),
                }
            }
            Some(chunk) if chunk.items.len() < CHUNK_ITEMS_MAX => (self.chunks.len() - 1, chunk.items.len()),
            // Starting a new chunk instead of splitting keeps chunks full under ascending insertions.
            _ => return self.insert_chunk(self.chunks.len(), vec![item]),
        };
        if self.chunks[index].items.len() == CHUNK_ITEMS_MAX {
            let upper = self.edit(index, |items| items.split_off(CHUNK_ITEMS_MAX / 2));
            self.insert_chunk(index + 1, upper);
            if offset > CHUNK_ITEMS_MAX / 2 {
                return self.insert_at(index + 1, offset - CHUNK_ITEMS_MAX / 2, item);
            }
        }
        self.insert_at(index, offset, item);
    }

    /// Removes the item that compares equal, if there is one.
    pub(crate) fn remove(&mut self, compare: impl Fn(&T) -> Ordering) {
        let index = self.chunk_of(&compare);
        let Some(Ok(offset)) = self.chunks.get(index).map(|chunk| chunk.items.binary_search_by(compare)) else {
            return;
        };
        if self.chunks[index].items.len() == 1 {
            self.remove_chunk(index);
            return;
        }
        self.edit(index, |items| items.remove(offset));
        let left = index.saturating_sub(1);
        if let Some([first, second]) = self.chunks.get(left..left + 2)
            && first.items.len() + second.items.len() <= CHUNK_ITEMS_MAX / 2
        {
            let moved = self.remove_chunk(left + 1);
            self.edit(left, |items| {
                items.reserve_exact(moved.len());
                items.extend(moved);
            });
        }
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        let headers = if self.chunks.spilled() { self.chunks.capacity() } else { 0 };
        self.capacity * size_of::<T>() + headers * size_of::<Chunk<T>>()
    }

    #[inline]
    fn chunk_of(&self, compare: impl Fn(&T) -> Ordering) -> usize {
        self.chunks.partition_point(|chunk| compare(&chunk.last).is_lt())
    }

    fn insert_at(&mut self, index: usize, offset: usize, item: T) {
        self.edit(index, |items| {
            if items.len() == items.capacity() {
                items.reserve_exact((items.len() / 4 + 4).min(CHUNK_ITEMS_MAX - items.len()));
            }
            items.insert(offset, item);
        });
    }

    /// Changes a chunk, which must not become empty.
    fn edit<R>(&mut self, index: usize, change: impl FnOnce(&mut Vec<T>) -> R) -> R {
        let Chunk { items, last } = &mut self.chunks[index];
        self.len -= items.len();
        self.capacity -= items.capacity();
        let result = change(items);
        if items.capacity() > items.len() * 3 / 2 + 8 {
            items.shrink_to(items.len() + items.len() / 8);
        }
        *last = items[items.len() - 1];
        self.len += items.len();
        self.capacity += items.capacity();
        result
    }

    fn insert_chunk(&mut self, index: usize, items: Vec<T>) {
        self.len += items.len();
        self.capacity += items.capacity();
        self.chunks.insert(index, Chunk { last: items[items.len() - 1], items });
    }

    fn remove_chunk(&mut self, index: usize) -> Vec<T> {
        let items = self.chunks.remove(index).items;
        self.len -= items.len();
        self.capacity -= items.capacity();
        if self.chunks.len() <= self.chunks.capacity() / 4 {
            self.chunks.shrink_to_fit();
        }
        items
    }

    /// All items. Panics unless the counters agree with them.
    #[cfg(test)]
    pub(crate) fn checked_items(&self) -> Vec<T> {
        let items: Vec<T> = self.runs_from(|_| Ordering::Greater).flatten().copied().collect();
        assert_eq!(items.len(), self.len);
        assert_eq!(self.chunks.iter().map(|chunk| chunk.items.capacity()).sum::<usize>(), self.capacity);
        assert!(self.chunks.iter().all(|chunk| (1..=CHUNK_ITEMS_MAX).contains(&chunk.items.len())));
        items
    }
}

impl<'a, T> Runs<'a, T> {
    pub(crate) fn of(items: &'a [T]) -> Runs<'a, T> {
        Runs { first: items, rest: &[] }
    }
}

impl<'a, T> Iterator for Runs<'a, T> {
    type Item = &'a [T];

    #[inline]
    fn next(&mut self) -> Option<&'a [T]> {
        if self.first.is_empty() {
            return self.rest.split_off_first().map(|chunk| &chunk.items[..]);
        }
        Some(std::mem::take(&mut self.first))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::base::Rng;

    #[test]
    fn a_list_equals_an_ordered_set_while_it_grows_and_shrinks() {
        let (mut rng, mut list, mut model) = (Rng::new(1), SortedList::default(), BTreeSet::new());
        for insertions_percent in [90, 50, 2] {
            for _ in 0..12_000 {
                let value = rng.below(3000);
                if rng.below(100) < insertions_percent {
                    list.insert(value, |item: &u64| item.cmp(&value));
                    model.insert(value);
                } else {
                    list.remove(|item| item.cmp(&value));
                    model.remove(&value);
                }
                let from = rng.below(3000);
                assert_eq!(list.runs_from(|item| item.cmp(&from)).flatten().next(), model.range(from..).next());
            }
            assert!(list.checked_items().iter().eq(&model));
            assert!(list.memory_bytes() < 1024 + 14 * model.len());
        }
    }
}
