//! Defragmentation: moves allocations out of sparsely used pages, so that whole pages become free.
//!
//! The allocator groups allocations of one size class in runs of pages, and places a new allocation in the oldest run
//! with free space. A *pass* visits every allocation once, and moves it unless its run is *kept*. A run is kept for the
//! rest of the pass once it is found full, or has received a moved allocation. The oldest runs thus fill up, and the
//! others become empty. Most allocations are in kept runs, and cost only the lookup of one bit.
//!
//! **Shared allocations never move**: a node that a snapshot or a reply also holds has more than one pointer to it.
//! The allocation of an `Arc` never moves either, because std does not guarantee its layout.
//! Deliberately absent: time, and table traversal (`table::defrag`).

use std::alloc::Layout;
use std::any::Any;
use std::mem::ManuallyDrop;
use std::ptr::NonNull;

use super::alloc::{self, Run, runs_of};
use super::module::ModuleValue;
use super::page_set::PageSet;

/// Decides which allocations move, and counts them.
#[derive(Debug, Default)]
pub struct Mover {
    /// The pages of the runs that the current pass keeps.
    kept: PageSet,
    /// Whether to move every allocation, regardless of fragmentation.
    of_everything: bool,
    /// The size of the runs of pages that the current pass has emptied.
    freed_bytes: usize,
    /// The number of allocations that were moved.
    pub moved: u64,
    /// The total size of the moved allocations.
    pub moved_bytes: u64,
    /// The number of allocations that were not moved.
    pub stayed: u64,
    /// The number of keys with at least one moved allocation.
    pub keys_moved: u64,
    /// The number of keys for which no allocation was moved.
    pub keys_stayed: u64,
}

impl Mover {
    /// A mover that relocates every allocation. For tests.
    pub fn of_everything() -> Mover {
        Mover { of_everything: true, ..Mover::default() }
    }

    /// Ends a pass, so that the next one judges every run again. Returns the size of the runs that it has emptied.
    pub fn end_pass(&mut self) -> usize {
        self.kept = PageSet::default();
        std::mem::take(&mut self.freed_bytes)
    }

    /// Calls `relocate` to move an allocation, if that reduces fragmentation. Returns its current address. An allocation
    /// that stays is not read.
    ///
    /// # Safety
    /// The pointer and the result of `relocate` must be live allocations.
    #[inline]
    pub(super) unsafe fn relocate_with(
        &mut self,
        pointer: NonNull<u8>,
        relocate: impl FnOnce() -> NonNull<u8>,
    ) -> NonNull<u8> {
        // SAFETY: the caller's allocation is live.
        let Some(run) = (unsafe { self.run_to_leave(pointer.addr().get()) }) else {
            self.stayed += 1;
            return pointer;
        };
        let moved = relocate();
        // SAFETY: the new allocation is live.
        unsafe { self.note_move(run, pointer.addr().get(), moved.addr().get()) };
        moved
    }

    /// The run of an allocation that should move. None if the allocation stays.
    ///
    /// # Safety
    /// The address must be that of a live allocation.
    #[inline]
    unsafe fn run_to_leave(&mut self, address: usize) -> Option<Run> {
        if self.kept.contains(address) && !self.of_everything {
            return None;
        }
        // SAFETY: as the caller promises.
        let [run] = unsafe { runs_of(&[address]) };
        if run.free > 0 || self.of_everything {
            return Some(run);
        }
        self.keep(run, address);
        None
    }

    /// Counts a move out of the run `source`, and keeps the run that has received the allocation.
    ///
    /// # Safety
    /// `new_address` must be that of a live allocation.
    unsafe fn note_move(&mut self, source: Run, old_address: usize, new_address: usize) {
        self.moved += 1;
        self.moved_bytes += (source.bytes / source.places.max(1)) as u64;
        if !self.kept.contains(new_address) {
            // SAFETY: as the caller promises.
            let [target] = unsafe { runs_of(&[new_address]) };
            self.keep(target, new_address);
        }
        let was_last = source.free + 1 == source.places;
        // The old run is kept if the allocation has only moved within it.
        if was_last && !self.kept.contains(old_address) {
            self.freed_bytes += source.bytes;
        }
    }

    /// Keeps the run that holds the allocation at `address`.
    fn keep(&mut self, run: Run, address: usize) {
        // An allocation that occupies its own pages is the only one that would look them up.
        if run.places > 1 {
            self.kept.insert(run.addresses_around(address));
        }
    }

    /// Moves an allocation if that reduces fragmentation. Returns its current address.
    ///
    /// # Safety
    /// The pointer must be an allocation of this layout, with an alignment of at most 8, and nothing but the caller may point
    /// to it or into it.
    pub(super) unsafe fn relocate(&mut self, pointer: NonNull<u8>, layout: Layout) -> NonNull<u8> {
        // SAFETY: as the caller promises.
        unsafe { self.relocate_with(pointer, || alloc::relocate(pointer, layout)) }
    }

    /// Moves the memory of a vector.
    pub(crate) fn relocate_vec<T>(&mut self, vec: &mut Vec<T>) {
        const { assert!(size_of::<T>() > 0 && align_of::<T>() <= 8) };
        if vec.capacity() == 0 {
            return;
        }
        let mut old = ManuallyDrop::new(std::mem::take(vec));
        let len = old.len();
        let capacity = old.capacity();
        let Ok(layout) = Layout::array::<T>(capacity) else { unreachable!("the vector has this layout") };
        // SAFETY: the vector owns its buffer, which has this layout. The items are moved bytewise, and the old vector
        // is neither used nor dropped afterwards.
        *vec = unsafe {
            let new = self.relocate(NonNull::new_unchecked(old.as_mut_ptr()).cast(), layout);
            Vec::from_raw_parts(new.cast().as_ptr(), len, capacity)
        };
    }

    /// Moves the memory of a boxed slice.
    pub(crate) fn relocate_slice<T>(&mut self, slice: &mut Box<[T]>) {
        let mut vec = std::mem::take(slice).into_vec();
        self.relocate_vec(&mut vec);
        *slice = vec.into_boxed_slice();
    }

    /// Moves the box of a module value, if that is a `T`.
    pub(crate) fn relocate_module<T: ModuleValue>(&mut self, boxed: &mut Box<dyn ModuleValue>) {
        let value: &dyn Any = &**boxed;
        if !value.is::<T>() {
            return;
        }
        let owner = std::ptr::from_mut(boxed);
        // SAFETY: the value is a `T`. Its box is read out and written back, and nothing in between can fail.
        unsafe {
            let mut typed = Box::from_raw(Box::into_raw(owner.read()).cast::<T>());
            self.relocate_box(&mut typed);
            owner.write(typed);
        }
    }

    /// Moves a boxed value. Nothing in it may point to itself.
    pub(super) fn relocate_box<T>(&mut self, boxed: &mut Box<T>) {
        const { assert!(size_of::<T>() > 0 && align_of::<T>() <= 8) };
        let place = std::ptr::from_mut(boxed);
        // SAFETY: the box is read out and replaced by a new box that owns the same value, and nothing in between can
        // fail. A box's allocation has this layout.
        unsafe {
            let old = Box::into_non_null(place.read());
            place.write(Box::from_non_null(self.relocate(old.cast(), Layout::new::<T>()).cast()));
        }
    }
}

/// A position in a tree: one child index per level, with the root's in the highest byte. If the tree changes between
/// two steps of a traversal, nodes may be skipped or visited twice.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct TreePath(u64);

impl TreePath {
    const LEVELS: u32 = u64::BITS / 8;

    /// The child that the path selects at this level. Below the last level it is always the first.
    pub(super) fn child(self, level: u32) -> usize {
        if level < Self::LEVELS { usize::from(self.0.to_be_bytes()[level as usize]) } else { 0 }
    }

    /// Whether a traversal visits the node at this level for the first time.
    pub(super) fn is_first(self, level: u32) -> bool {
        level >= Self::LEVELS || self.0 << (level * 8) == 0
    }

    /// The path to the start of the next child of the node at this level. None if this path is in its last child.
    pub(super) fn next(self, level: u32, children: usize) -> Option<TreePath> {
        if level >= Self::LEVELS || self.child(level) + 1 >= children {
            return None;
        }
        let shift = (Self::LEVELS - 1 - level) * 8;
        Some(TreePath(((self.0 >> shift) + 1) << shift))
    }
}

/// A defragmentation cursor within a value. It selects one of the value's trees, and a path in that tree.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NodePlace {
    pub(crate) tree: u32,
    pub(super) path: TreePath,
}

impl NodePlace {
    /// The cursor after one step in a value with `trees` trees. `next` is the next path in the current tree, if any.
    pub(crate) fn after(self, next: Option<TreePath>, trees: u32) -> Option<NodePlace> {
        match next {
            Some(path) => Some(NodePlace { path, ..self }),
            None => (self.tree + 1 < trees).then(|| NodePlace { tree: self.tree + 1, path: TreePath::default() }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::{HashSeed, Rng};
    use crate::storage::array::{Array, SliceLimits};
    use crate::storage::dict::Dict;
    use crate::storage::quicklist::{NodeLimits, Quicklist};
    use crate::storage::stream::{ConsumerGroup, NodeLimits as StreamLimits, Stream, StreamId};
    use crate::storage::zset::Zset;
    use crate::storage::{Object, Shared};

    fn number_of_steps(object: &mut Object, mover: &mut Mover) -> usize {
        let (mut place, mut steps) = (Some(NodePlace::default()), 0);
        while let Some(next) = place {
            place = object.move_nodes(next, mover);
            steps += 1;
        }
        steps
    }

    /// All elements of a value, in iteration order.
    fn content(object: &Object) -> Vec<Vec<u8>> {
        let mut scratch = itoa::Buffer::new();
        match object {
            Object::Blob(bytes) => vec![bytes.to_vec()],
            Object::List(list) => {
                list.check_invariants();
                list.iter().map(|entry| entry.as_bytes(&mut scratch).to_vec()).collect()
            }
            Object::Dict(dict) => {
                dict.check_invariants();
                dict.iter().map(|entry| [entry.field, b"=", entry.value].concat()).collect()
            }
            Object::Zset(zset) => {
                let pair = |(score, member): (f64, &[u8])| [&score.to_be_bytes(), member].concat();
                zset.tree().iter().map(pair).collect()
            }
            Object::Stream(stream) => stream.nodes().map(|(_, node)| node.listpack().to_vec()).collect(),
            Object::Array(array) => {
                array.check_invariants();
                let mut all = Vec::new();
                array.for_each(|_, item| all.push(item.text().into_owned()));
                all
            }
            Object::Module(value) => {
                let mut elements = Vec::new();
                value.digest(&mut |parts| elements.push(parts.concat()));
                elements
            }
        }
    }

    fn objects(size: usize) -> Vec<Object> {
        let mut rng = Rng::new(31);
        let seed = HashSeed::new(3);
        let mut text = |n: usize| {
            let long = if rng.below(30) == 0 { 600 + rng.below(900) as usize } else { rng.below(60) as usize };
            format!("{n}:{}", "x".repeat(long)).into_bytes()
        };
        let (mut list, mut dict, mut zset) = (Quicklist::new(), Dict::new(seed), Zset::new(seed));
        let mut stream = Stream::new(100, 100);
        let mut array = Array::new(256);
        for n in 0..size {
            array.set(n as u64 * 3, &text(n), SliceLimits { sparse_max: 10, dense_min: 5 });
            list.push_back(&text(n), NodeLimits { fill: -1, packed_threshold: Some(1000) });
            dict.insert(&text(n), &text(n), (n % 7 == 0).then_some(n as i64));
            zset.insert(&text(n), (n / 3) as f64 / 2.0);
            stream.push(StreamId::new(n as u64 + 1, 0), &[b"f", &text(n)], StreamLimits { bytes: 700, entries: 20 });
        }
        let blob = Object::Blob(Shared::new(text(1)));
        vec![
            blob,
            Object::List(list),
            Object::Dict(dict),
            Object::Zset(Box::new(zset)),
            Object::Stream(Box::new(stream)),
            Object::Array(Box::new(array)),
        ]
    }

    #[test]
    fn defragmentation_moves_every_node_of_a_large_value_and_keeps_its_content() {
        for mut object in objects(if cfg!(miri) { 150 } else { 20_000 }) {
            let (before, mut mover) = (content(&object), Mover::of_everything());
            let steps = number_of_steps(&mut object, &mut mover);
            assert!(content(&object) == before, "{object:?}");
            let effort = object.free_effort();
            assert!(steps * 200 >= effort && mover.moved as usize >= effort / 2, "{object:?}: {mover:?} in {steps}");
            if let Object::Zset(zset) = &object {
                zset.check_invariants();
            }
        }
    }

    #[test]
    fn a_step_moves_few_allocations_however_many_groups_and_consumers_there_are() {
        let group = |consumers: usize| {
            let mut group = ConsumerGroup::new(StreamId::MIN, None);
            (0..consumers).for_each(|n| assert!(group.add_consumer(n.to_string().as_bytes(), 0)));
            group
        };
        let mut stream = Stream::new(100, 100);
        for n in 0..40 {
            stream.add_group(format!("small:{n}").as_bytes(), group(50));
        }
        stream.add_group(b"large", group(3000));
        let (mut object, mut mover) = (Object::Stream(Box::new(stream)), Mover::of_everything());
        let mut place = Some(NodePlace::default());
        while let Some(next) = place {
            let before = mover.moved;
            place = object.move_nodes(next, &mut mover);
            assert!(mover.moved - before < 250, "{} allocations in one step", mover.moved - before);
        }
        assert!(mover.moved > 40 * 50, "small groups move: {mover:?}");
    }

    #[test]
    fn allocations_shared_with_another_thread_are_not_moved() {
        for mut object in objects(if cfg!(miri) { 100 } else { 5000 }) {
            let (before, mut mover) = (content(&object), Mover::of_everything());
            let snapshot = object.clone();
            let whole = number_of_steps(&mut object, &mut mover);
            assert!(mover.moved <= 4, "{object:?}: {mover:?} in {whole} steps");
            std::thread::scope(|scope| {
                let expected = &before;
                let reader = scope.spawn(move || {
                    let is_same = content(&snapshot) == *expected;
                    drop(snapshot);
                    is_same
                });
                for _ in 0..if cfg!(miri) { 2 } else { 50 } {
                    number_of_steps(&mut object, &mut mover);
                }
                assert!(reader.join().expect("it reads to the end"));
            });
            assert!(content(&object) == before, "{object:?}");
        }
    }
}
