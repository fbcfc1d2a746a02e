//! The leaves of the expiry index in order: a sorted list of sorted groups. The list stays in the CPU cache and a group
//! is prefetched whole, so a search incurs only one cache miss delay.

use std::ops::{Index, IndexMut};

use crate::storage::prefetch::prefetch_slice;

const GROUP_MAX: usize = 32;

/// An expiry time and hash bits.
type Key = (i64, u64);

#[derive(Debug)]
pub(super) struct Leaf {
    /// The lower bound of the leaf's key range.
    pub(super) key: Key,
    pub(super) records: Vec<u64>,
}

/// The indexes of a group and of a leaf in it. Valid until a leaf is inserted or removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Position(usize, usize);

pub(super) const FIRST: Position = Position(0, 0);

#[derive(Debug, Default)]
pub(super) struct Leaves {
    /// The key of the first leaf of each group.
    firsts: Vec<Key>,
    groups: Vec<Vec<Leaf>>,
    len: usize,
}

impl Leaves {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Leaf> {
        self.groups.iter().flatten()
    }

    /// The last leaf that starts at or before `key`.
    #[inline]
    pub(super) fn find(&self, key: Key) -> Option<Position> {
        let last = self.groups.last()?;
        // Check the last leaf first: if all keys have the same TTL, every new record belongs there.
        if last.last()?.key <= key {
            return Some(Position(self.groups.len() - 1, last.len() - 1));
        }
        let group = self.firsts.partition_point(|&first| wide(first) <= wide(key)).checked_sub(1)?;
        prefetch_slice(&self.groups[group]);
        Some(Position(group, self.groups[group].partition_point(|leaf| wide(leaf.key) <= wide(key)) - 1))
    }

    pub(super) fn after(&self, Position(group, leaf): Position) -> Option<Position> {
        if leaf + 1 < self.groups[group].len() {
            return Some(Position(group, leaf + 1));
        }
        (group + 1 < self.groups.len()).then_some(Position(group + 1, 0))
    }

    /// Inserts a leaf after `before`, or as the first.
    pub(super) fn insert(&mut self, before: Option<Position>, leaf: Leaf) {
        if self.groups.is_empty() {
            self.firsts = vec![leaf.key];
            self.groups = vec![Vec::new()];
        }
        let (index, offset) = before.map_or((0, 0), |Position(group, leaf)| (group, leaf + 1));
        let group = &mut self.groups[index];
        group.reserve_exact(1);
        group.insert(offset, leaf);
        self.firsts[index] = group[0].key;
        self.len += 1;
        if group.len() > GROUP_MAX {
            let right = group.split_off(GROUP_MAX / 2);
            group.shrink_to_fit();
            self.firsts.insert(index + 1, right[0].key);
            self.groups.insert(index + 1, right);
        }
    }

    pub(super) fn remove(&mut self, Position(index, offset): Position) -> Leaf {
        let leaf = self.groups[index].remove(offset);
        self.len -= 1;
        if self.groups.get(index + 1).is_some_and(|next| self.groups[index].len() + next.len() <= GROUP_MAX / 2) {
            self.firsts.remove(index + 1);
            let next = self.groups.remove(index + 1);
            self.groups[index].extend(next);
        }
        self.groups[index].shrink_to_fit();
        if let Some(first) = self.groups[index].first() {
            self.firsts[index] = first.key;
        } else {
            self.firsts.remove(index);
            self.groups.remove(index);
        }
        if self.groups.len() < self.groups.capacity() / 4 {
            self.firsts.shrink_to_fit();
            self.groups.shrink_to_fit();
        }
        leaf
    }

    pub(super) fn check_invariants(&self) {
        assert!(self.groups.iter().all(|group| (1..=GROUP_MAX).contains(&group.len())));
        assert!(self.groups.iter().map(|group| &group[0].key).eq(&self.firsts));
        assert_eq!(self.iter().count(), self.len);
    }
}

/// Combines both parts of a key into one integer, so that keys can be compared without a branch.
fn wide((at, hash): Key) -> i128 {
    i128::from(at) << 64 | i128::from(hash)
}

impl Index<Position> for Leaves {
    type Output = Leaf;

    #[inline]
    fn index(&self, Position(group, leaf): Position) -> &Leaf {
        &self.groups[group][leaf]
    }
}

impl IndexMut<Position> for Leaves {
    #[inline]
    fn index_mut(&mut self, Position(group, leaf): Position) -> &mut Leaf {
        &mut self.groups[group][leaf]
    }
}
