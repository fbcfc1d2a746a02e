//! `Directory`: extendible hashing whose directory is itself made of shared nodes. It maps the leading bits of a hash
//! to the segment that covers them.
//!
//! A node covers all hashes with one prefix and maps the next `bits` (1 to 8) bits of the hash to its children; a child
//! that covers 2^k slots appears in each of them. A child that must split and has only one slot makes the map double; a
//! map of 256 slots makes the node split in its parent instead, and the root grows a new root, so all segments have the
//! same depth, as in a B-tree. Merging reverses these steps.
//!
//! Cloning therefore costs one reference count increment, regardless of size. A later write copies one node per level
//! (at most 256 children) and the segment that it changes. No operation touches more than that, so there is no full
//! rehash.
//!
//! Each node counts the elements below each child, so the n-th element, or a uniformly random one, is found in one
//! descent.

use super::mover::{Mover, TreePath};
use super::shared::Shared;
use crate::storage::size_sample::SizeSample;

/// A bucket of elements that share the leading bits of their hashes.
pub(crate) trait Segment: Clone {
    /// The maximum length of a segment's hash prefix, in bits.
    const DEPTH_MAX: u32;
    /// The number of elements in the segment.
    fn count(&self) -> usize;
    /// Bytes of its allocations.
    fn memory_bytes(&self) -> usize;
    /// Prefetches the segment's reference count, which cloning writes.
    fn prefetch_refs(&self);
    /// Defragments the segment's allocations, unless they are shared.
    fn relocate(&mut self, mover: &mut Mover);
}

const BITS_MAX: u32 = 8;
const JOIN_CHILDREN_MAX: usize = 64;
/// The number of segments sampled to estimate the memory of a directory.
const MEMORY_SAMPLES: usize = 256;

/// A map from hashes to segments.
#[derive(Clone)]
pub(crate) struct Directory<S: Segment> {
    root: Child<S>,
    len: u64,
}

#[derive(Clone)]
enum Child<S: Segment> {
    Segment(S),
    Node(Shared<Node<S>>),
}

struct Node<S: Segment> {
    /// The number of leading hash bits that all elements below this node share.
    depth: u32,
    /// The map has 2^bits slots.
    bits: u32,
    map: Vec<u8>,
    children: Vec<Child<S>>,
    counts: Vec<u64>,
}

impl<S: Segment> Clone for Node<S> {
    fn clone(&self) -> Node<S> {
        // Without prefetching, each of up to 256 reference count increments would wait for a cache miss.
        for child in self.children.iter() {
            child.prefetch_refs();
        }
        Node {
            depth: self.depth,
            bits: self.bits,
            map: self.map.clone(),
            children: self.children.clone(),
            counts: self.counts.clone(),
        }
    }
}

impl<S: Segment> Directory<S> {
    /// A directory whose only segment, `first`, covers all hashes.
    pub(crate) fn new(first: S) -> Directory<S> {
        Directory { len: first.count() as u64, root: Child::Segment(first) }
    }

    /// The number of elements in all segments, which `adjust` maintains.
    #[inline]
    pub(crate) fn element_count(&self) -> u64 {
        self.len
    }

    #[inline]
    pub(super) fn has_one_segment(&self) -> bool {
        matches!(self.root, Child::Segment(_))
    }

    /// The segment that covers `hash`.
    #[inline]
    pub(crate) fn segment(&self, hash: u64) -> &S {
        let mut child = &self.root;
        loop {
            match child {
                Child::Segment(segment) => return segment,
                Child::Node(node) => child = &node.children[node.slot(hash)],
            }
        }
    }

    /// Returns the segment that covers `hash`, and its depth: the number of leading bits that all its hashes share.
    pub(crate) fn covering(&self, hash: u64) -> (&S, u32) {
        let mut child = &self.root;
        let mut depth = 0;
        loop {
            match child {
                Child::Segment(segment) => return (segment, depth),
                Child::Node(node) => {
                    let index = node.slot(hash);
                    child = &node.children[index];
                    depth = node.child_depth(hash);
                }
            }
        }
    }

    /// The segment that covers `hash`, writable. The caller must report any change of its count to `adjust`.
    #[inline]
    pub(crate) fn segment_mut(&mut self, hash: u64) -> &mut S {
        let mut child = &mut self.root;
        loop {
            match child {
                Child::Segment(segment) => return segment,
                Child::Node(node) => {
                    let node = node.make_mut();
                    let index = node.slot(hash);
                    child = &mut node.children[index];
                }
            }
        }
    }

    /// Updates the element counts after the segment that covers `hash` has gained `by` elements. `by` is negative for
    /// removals.
    #[inline]
    pub(crate) fn adjust(&mut self, hash: u64, by: i64) {
        self.len = self.len.wrapping_add_signed(by);
        let mut child = &mut self.root;
        while let Child::Node(node) = child {
            let node = node.make_mut();
            let index = node.slot(hash);
            node.counts[index] = node.counts[index].wrapping_add_signed(by);
            child = &mut node.children[index];
        }
    }

    /// Splits the segment that covers `hash`. `part(segment, bit)` keeps the elements whose hash has that bit clear
    /// (counted from the most significant), and returns a segment with the others. Returns false, and does nothing, if
    /// the segment already has the maximum depth.
    pub(crate) fn split(&mut self, hash: u64, mut part: impl FnMut(&mut S, u32) -> S) -> bool {
        if self.covering(hash).1 >= S::DEPTH_MAX {
            return false;
        }
        let sibling = match &mut self.root {
            Child::Segment(segment) => Some(Child::Segment(part(segment, 0))),
            Child::Node(node) => split_below(node, hash, &mut part).map(Child::Node),
        };
        if let Some(sibling) = sibling {
            let old = std::mem::replace(&mut self.root, Child::Node(Shared::new(Node::empty())));
            let counts = vec![old.count(), sibling.count()];
            let node = Node { depth: 0, bits: 1, map: vec![0, 1], children: vec![old, sibling], counts };
            self.root = Child::Node(Shared::new(node));
        }
        true
    }

    /// Merges the segment that covers `hash` with its neighbour for as long as `fits(a, b)` is true, and then merges
    /// the nodes above it. `absorb(a, b)` must move all elements of `b` into `a`.
    pub(crate) fn merge(&mut self, hash: u64, fits: impl Fn(&S, &S) -> bool, mut absorb: impl FnMut(&mut S, S)) {
        while let Child::Node(root) = &mut self.root {
            let merged = merge_below(root, hash, &fits, &mut absorb);
            while let Child::Node(root) = &mut self.root
                && root.children.len() == 1
            {
                let Some(only) = root.make_mut().children.pop() else { break };
                self.root = only;
            }
            if !merged {
                return;
            }
        }
    }

    /// Finds the element with this index in an arbitrary but fixed order. Returns its segment, and its index in that
    /// segment.
    pub(crate) fn nth(&self, mut index: u64) -> Option<(&S, usize)> {
        if index >= self.len {
            return None;
        }
        let mut child = &self.root;
        loop {
            match child {
                Child::Segment(segment) => return Some((segment, index as usize)),
                Child::Node(node) => {
                    let (at, index_in_child) = node.child_at(index);
                    child = &node.children[at];
                    index = index_in_child;
                }
            }
        }
    }

    /// All segments in order of the hashes that they cover, from the one that covers `hash` on.
    pub(crate) fn segments_from(&self, hash: u64) -> impl Iterator<Item = &S> {
        let mut next = Some(hash);
        std::iter::from_fn(move || {
            let (segment, depth) = self.covering(next?);
            next = end_of(next?, depth);
            Some(segment)
        })
    }

    /// Visits all segments and releases each after its visit, which frees the unshared ones.
    pub(crate) fn consume(self, visit: &mut impl FnMut(&S)) {
        self.root.consume(visit);
    }

    /// Defragments the segment at the end of this path, and the inner nodes not visited before. Returns the path to the
    /// next segment, if any.
    pub(super) fn move_nodes(&mut self, path: TreePath, mover: &mut Mover) -> Option<TreePath> {
        self.root.move_nodes(path, 0, mover)
    }

    /// Bytes of all allocations: exact up to a few hundred segments, and otherwise extrapolated from a sample.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.sampled_bytes(MEMORY_SAMPLES)
    }

    /// Like `memory_bytes`, from about `samples` segments.
    pub(super) fn sampled_bytes(&self, samples: usize) -> usize {
        let mut sample = SizeSample::default();
        for (index, segment) in self.segments_from(0).enumerate() {
            if index >= samples && sample.has_typical_nodes() {
                break;
            }
            let bytes = segment.memory_bytes() + size_of::<Child<S>>() + size_of::<u64>() + 2;
            sample.add(bytes, segment.count() as u64);
        }
        sample.total(self.len)
    }

    /// Panics if an invariant is violated. Calls `check(segment, hash, depth)` for each segment, which covers the
    /// hashes that share their first `depth` bits with `hash`.
    pub(crate) fn check_invariants(&self, check: &mut dyn FnMut(&S, u64, u32)) {
        assert_eq!(self.root.check(0, 0, check).0, self.len);
    }
}

/// The first hash after the range that shares its first `depth` bits with `hash`. None if that range is the last.
pub(crate) fn end_of(hash: u64, depth: u32) -> Option<u64> {
    if depth == 0 {
        return None;
    }
    ((hash >> (64 - depth)) + 1).checked_mul(1 << (64 - depth))
}

fn split_below<S: Segment>(
    shared: &mut Shared<Node<S>>,
    hash: u64,
    part: &mut impl FnMut(&mut S, u32) -> S,
) -> Option<Shared<Node<S>>> {
    let node = shared.make_mut();
    let index = node.slot(hash);
    let depth = node.child_depth(hash);
    let sibling = match &mut node.children[index] {
        Child::Segment(segment) => Child::Segment(part(segment, depth)),
        Child::Node(child) => Child::Node(split_below(child, hash, part)?),
    };
    if depth < node.depth + node.bits || node.bits < BITS_MAX {
        node.place(index, hash, sibling);
        return None;
    }
    let in_right = bit(hash, node.depth);
    let mut right = node.halve();
    let half = if in_right { &mut right } else { node };
    half.place(half.slot(hash), hash, sibling);
    Some(Shared::new(right))
}

fn merge_below<S: Segment>(
    shared: &mut Shared<Node<S>>,
    hash: u64,
    fits: &impl Fn(&S, &S) -> bool,
    absorb: &mut impl FnMut(&mut S, S),
) -> bool {
    let index = shared.slot(hash);
    let merged = match &shared.children[index] {
        Child::Segment(_) => false,
        Child::Node(_) => match &mut shared.make_mut().children[index] {
            Child::Node(child) => merge_below(child, hash, fits, absorb),
            Child::Segment(_) => false,
        },
    };
    let Some(neighbour) = shared.neighbour(hash) else { return merged };
    match (&shared.children[index], &shared.children[neighbour]) {
        (Child::Segment(a), Child::Segment(b)) if fits(a, b) => {}
        (Child::Node(a), Child::Node(b)) if a.can_join(b) => {}
        _ => return merged,
    }
    let node = shared.make_mut();
    // The lower child absorbs the higher one, which preserves the order.
    let (low, high) = if bit(hash, node.child_depth(hash) - 1) { (neighbour, index) } else { (index, neighbour) };
    let (high, low) = node.take(high, low);
    match (&mut node.children[low], high) {
        (Child::Segment(a), Child::Segment(b)) => absorb(a, b),
        (Child::Node(a), Child::Node(b)) => a.make_mut().join(&b),
        _ => unreachable!("all children of a node are of one kind"),
    }
    node.counts[low] = node.children[low].count();
    node.shrink_map();
    true
}

/// Bit number `index` of the hash, counted from the most significant.
#[inline]
pub(crate) fn bit(hash: u64, index: u32) -> bool {
    (hash << index) >> 63 == 1
}

impl<S: Segment> Node<S> {
    fn empty() -> Node<S> {
        Node { depth: 0, bits: 0, map: Vec::new(), children: Vec::new(), counts: Vec::new() }
    }

    #[inline]
    fn slot(&self, hash: u64) -> usize {
        usize::from(self.map[self.map_index(hash)])
    }

    #[inline]
    fn map_index(&self, hash: u64) -> usize {
        ((hash << self.depth) >> (64 - self.bits)) as usize
    }

    /// The depth of the child that covers `hash`.
    fn child_depth(&self, hash: u64) -> u32 {
        let at = self.map_index(hash);
        // A child has an aligned run of 2^k slots, so flipping any of the k low bits of `at` stays within the child.
        let run_bits = (0..self.bits).take_while(|&shift| self.map[at ^ (1 << shift)] == self.map[at]).count();
        self.depth + self.bits - run_bits as u32
    }

    /// Finds the element with this index. Returns the index of its child, and its index within that child.
    fn child_at(&self, mut index: u64) -> (usize, u64) {
        const GROUP: usize = 16;
        let mut child = 0;
        // Skip whole groups of children first, because their sums need no branches.
        for group in self.counts.as_chunks::<GROUP>().0 {
            let count: u64 = group.iter().sum();
            if index < count {
                break;
            }
            index -= count;
            child += GROUP;
        }
        while index >= self.counts[child] {
            index -= self.counts[child];
            child += 1;
        }
        (child, index)
    }

    /// Assigns to `sibling` the upper half of the slots of child `index`, which is the child that covers `hash`.
    fn place(&mut self, index: usize, hash: u64, sibling: Child<S>) {
        if self.child_depth(hash) == self.depth + self.bits {
            self.map = self.map.iter().flat_map(|&slot| [slot, slot]).collect();
            self.bits += 1;
        }
        let run = 1 << (self.depth + self.bits - self.child_depth(hash));
        let start = self.map_index(hash) & !(run - 1);
        self.map[start + run / 2..start + run].fill(self.children.len() as u8);
        self.counts[index] = self.children[index].count();
        self.counts.push(sibling.count());
        self.children.push(sibling);
    }

    /// Splits the node: keeps the lower half of its hash range, and returns a new node for the upper half. The map must
    /// be full, so that no child spans both halves.
    fn halve(&mut self) -> Node<S> {
        let old = std::mem::replace(self, Node::empty());
        let mut children: Vec<Option<Child<S>>> = old.children.into_iter().map(Some).collect();
        let (low, high) = old.map.split_at(old.map.len() / 2);
        let mut half = |slots: &[u8]| {
            let mut node = Node { depth: old.depth + 1, bits: old.bits - 1, ..Node::empty() };
            let mut last = None;
            for &slot in slots {
                if last != Some(slot) {
                    node.children.extend(children[usize::from(slot)].take());
                    node.counts.push(old.counts[usize::from(slot)]);
                    last = Some(slot);
                }
                node.map.push((node.children.len() - 1) as u8);
            }
            node
        };
        *self = half(low);
        half(high)
    }

    /// The buddy of the child that covers `hash`: the child that covers the other half of their common hash interval,
    /// if any.
    fn neighbour(&self, hash: u64) -> Option<usize> {
        let depth = self.child_depth(hash);
        if depth == self.depth {
            return None;
        }
        let neighbour_hash = hash ^ (1 << (64 - depth));
        (self.child_depth(neighbour_hash) == depth).then(|| self.slot(neighbour_hash))
    }

    /// Removes child `index` and assigns its slots to the child `heir`. Returns the removed child and the new index of
    /// `heir`.
    fn take(&mut self, index: usize, heir: usize) -> (Child<S>, usize) {
        let last = self.children.len() - 1;
        let child = self.children.swap_remove(index);
        self.counts.swap_remove(index);
        let heir = if heir == last { index } else { heir };
        for slot in &mut self.map {
            match usize::from(*slot) {
                old if old == index => *slot = heir as u8,
                old if old == last => *slot = index as u8,
                _ => {}
            }
        }
        (child, heir)
    }

    fn can_join(&self, other: &Node<S>) -> bool {
        self.bits.max(other.bits) < BITS_MAX && self.children.len() + other.children.len() <= JOIN_CHILDREN_MAX
    }

    /// Merges the children of `high`, the node that covers the next hash range, into this node.
    fn join(&mut self, high: &Node<S>) {
        let bits = self.bits.max(high.bits);
        let shift = self.children.len();
        let low = self.map.iter().flat_map(|&slot| std::iter::repeat_n(slot, 1 << (bits - self.bits)));
        let high_map = high.map.iter().map(|&slot| slot + shift as u8);
        let high_slots = high_map.flat_map(|slot| std::iter::repeat_n(slot, 1 << (bits - high.bits)));
        self.map = low.chain(high_slots).collect();
        self.children.extend(high.children.iter().cloned());
        self.counts.extend(&high.counts);
        self.depth -= 1;
        self.bits = bits + 1;
    }

    fn shrink_map(&mut self) {
        while self.bits > 1 && self.map.chunks(2).all(|pair| pair[0] == pair[1]) {
            self.map = self.map.chunks(2).map(|pair| pair[0]).collect();
            self.bits -= 1;
        }
        self.children.shrink_to(2 * self.children.len());
        self.counts.shrink_to(2 * self.counts.len());
    }
}

impl<S: Segment> Child<S> {
    fn consume(self, visit: &mut impl FnMut(&S)) {
        let mut node = match self {
            Child::Segment(segment) => return visit(&segment),
            Child::Node(node) => node,
        };
        for index in (0..node.children.len()).rev() {
            // Check the ownership for each child: the node becomes unshared if its other owner copies it meanwhile.
            // Children of an unshared node are moved out, so that they can be freed early.
            let child = match node.get_mut() {
                Some(node) => {
                    node.children.truncate(index + 1);
                    node.children.pop()
                }
                None => node.children.get(index).cloned(),
            };
            if let Some(child) = child {
                child.consume(visit);
            }
        }
    }

    fn move_nodes(&mut self, path: TreePath, level: u32, mover: &mut Mover) -> Option<TreePath> {
        let shared = match self {
            Child::Segment(segment) => {
                segment.relocate(mover);
                return None;
            }
            Child::Node(node) => node,
        };
        let node = if path.is_first(level) {
            let node = shared.relocate(mover)?;
            mover.relocate_vec(&mut node.map);
            mover.relocate_vec(&mut node.children);
            mover.relocate_vec(&mut node.counts);
            node
        } else {
            shared.get_mut()?
        };
        let next = node.children.get_mut(path.child(level))?.move_nodes(path, level + 1, mover);
        next.or_else(|| path.next(level, node.children.len()))
    }

    fn prefetch_refs(&self) {
        match self {
            Child::Segment(segment) => segment.prefetch_refs(),
            Child::Node(node) => node.prefetch_refs(),
        }
    }

    fn count(&self) -> u64 {
        match self {
            Child::Segment(segment) => segment.count() as u64,
            Child::Node(node) => node.counts.iter().sum(),
        }
    }

    /// Returns the subtree's element count and height. Panics if an invariant is violated.
    fn check(&self, hash: u64, depth: u32, check: &mut dyn FnMut(&S, u64, u32)) -> (u64, u32) {
        let node = match self {
            Child::Segment(segment) => {
                check(segment, hash, depth);
                return (segment.count() as u64, 0);
            }
            Child::Node(node) => node,
        };
        assert_eq!(node.depth, depth);
        assert!((1..=BITS_MAX).contains(&node.bits));
        assert_eq!(node.map.len(), 1 << node.bits);
        assert_eq!(node.children.len(), node.counts.len());
        let mut at = 0;
        let mut seen = vec![false; node.children.len()];
        let mut height = None;
        let mut total = 0;
        while at < node.map.len() {
            let index = usize::from(node.map[at]);
            assert!(!seen[index], "the slots of a child lie together");
            seen[index] = true;
            let run = node.map[at..].iter().take_while(|&&slot| usize::from(slot) == index).count();
            assert!(run.is_power_of_two() && at.is_multiple_of(run));
            let start = hash | ((at as u64) << (64 - node.depth - node.bits));
            let child_depth = node.depth + node.bits - run.trailing_zeros();
            assert_eq!(node.child_depth(start), child_depth);
            let (count, below) = node.children[index].check(start, child_depth, check);
            assert_eq!(count, node.counts[index]);
            assert_eq!(*height.get_or_insert(below), below, "all segments lie equally deep");
            total += count;
            at += run;
        }
        assert!(seen.iter().all(|&seen| seen), "each child has a slot");
        (total, height.unwrap_or(0) + 1)
    }
}

/// Keeps, in no order, the entries with the `count` least positions (at least one), and those whose positions differ
/// from these only in `low_bits`. If any entry was removed, returns the position at which a scan resumes. Its
/// `low_bits` are zero.
pub(super) fn keep_least<P: Copy + Ord + Into<u64>, T>(
    entries: &mut Vec<(P, T)>,
    count: usize,
    low_bits: u64,
) -> Option<u64> {
    let count = count.max(1);
    if entries.len() <= count {
        return None;
    }
    let last = entries.select_nth_unstable_by_key(count - 1, |entry| entry.0).1.0.into() | low_bits;
    let next =
        entries[count..].iter().map(|entry| entry.0.into() & !low_bits).filter(|&position| position > last).min();
    entries.retain(|entry| entry.0.into() <= last);
    next
}
