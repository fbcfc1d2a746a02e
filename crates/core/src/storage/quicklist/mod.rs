//! The quicklist: a list of any length, as a sequence of listpack nodes and big plain elements behind shared pointers.
//!
//! ```text
//! head node | spine: counted B+tree of nodes | tail node
//! ```
//!
//! The first and the last node are kept outside the tree, so that pushing and popping touch no branch; a node that
//! fills up moves into the spine, and a node that becomes empty is replaced by one from the spine. Cloning copies three
//! pointers, whatever the length; a later writer copies the node that it changes and the branches above it.
//!
//! Nodes in the spine may be compressed (`compress_interior`). A change decompresses a node and compresses it again.
//!
//! Elements are addressed by zero-based index. Deliberately absent: negative indexes, replies, the choice between this
//! and a lone listpack (`types` makes it).

mod compressed;
mod iter;
mod leaf;
mod node;
mod spine;

use std::ops::ControlFlow;

use super::listpack::{self, Element, Needle, Order};
use super::mover::{Mover, NodePlace};
use super::shared::Shared;
use crate::storage::size_sample::SizeSample;
use node::Node;
use spine::{Slot, Spine};

pub(crate) use iter::Iter;

/// How big the nodes of a list may get: `list-max-listpack-size`, and the threshold that DEBUG
/// QUICKLIST-PACKED-THRESHOLD sets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeLimits {
    /// The node size limit. From -1 to -5, it means at most 4, 8, 16, 32 or 64 KiB. A positive value is a number of
    /// elements, within at most 8 KiB. 0 is treated as 1.
    pub fill: i32,
    /// If set, elements of at least this many bytes are stored in plain nodes. Otherwise, only elements that exceed the
    /// node size limit are.
    pub packed_threshold: Option<u32>,
}

impl NodeLimits {
    /// The limits for a `list-max-listpack-size` of `fill`.
    pub const fn new(fill: i32) -> NodeLimits {
        NodeLimits { fill, packed_threshold: None }
    }

    /// Must an element of `len` bytes have a plain node of its own?
    #[inline]
    pub(crate) fn is_large(self, len: usize) -> bool {
        match self.packed_threshold {
            Some(threshold) => len >= threshold as usize || len >= LARGE_ALWAYS,
            None => len > self.bytes_max(),
        }
    }

    /// Whether a listpack of this size and element count is within the limits.
    #[inline]
    pub fn allow(self, bytes: usize, elements: usize) -> bool {
        bytes <= self.bytes_max() && (self.fill < 0 || elements <= self.fill.max(1) as usize)
    }

    #[inline]
    fn bytes_max(self) -> usize {
        match self.fill {
            -1 => 4 << 10,
            ..=-5 => 64 << 10,
            -4 => 32 << 10,
            -3 => 16 << 10,
            // 8 KiB is the limit for a `fill` of -2. It also applies to nodes that are limited by their element count.
            _ => 8 << 10,
        }
    }
}

impl Default for NodeLimits {
    fn default() -> NodeLimits {
        NodeLimits::new(-2)
    }
}

/// An element of at least this size always gets a plain node, so that no listpack approaches 4 GiB.
const LARGE_ALWAYS: usize = listpack::BYTES_MAX;

/// One element of a list.
#[derive(Clone, Copy, Debug)]
pub enum Entry<'a> {
    /// An element of a listpack node.
    Packed(Element<'a>),
    /// A big element, which a reply may share instead of copying.
    Plain(&'a Shared<Vec<u8>>),
}

impl<'a> Entry<'a> {
    /// The text of the element; `scratch` holds the digits of a number.
    #[inline]
    pub fn as_bytes<'b>(self, scratch: &'b mut itoa::Buffer) -> &'b [u8]
    where
        'a: 'b,
    {
        match self {
            Entry::Packed(element) => element.as_bytes(scratch),
            Entry::Plain(text) => text,
        }
    }

    /// Whether this element equals `needle`.
    #[inline]
    pub fn is(self, needle: &Needle<'_>) -> bool {
        match self {
            Entry::Packed(element) => needle.matches(element),
            Entry::Plain(text) => needle.matches(Element::Str(text)),
        }
    }
}

/// One node, as it is written to an RDB file.
#[derive(Clone, Copy, Debug)]
pub enum NodeRef<'a> {
    /// The bytes of a listpack.
    Listpack(&'a [u8]),
    /// The text of one big element.
    Plain(&'a Shared<Vec<u8>>),
}

/// A list of any length. See the module documentation.
#[derive(Clone, Debug, Default)]
pub struct Quicklist {
    head: Option<Shared<Node>>,
    spine: Spine,
    tail: Option<Shared<Node>>,
    /// The number of elements.
    len: usize,
}

impl Quicklist {
    /// The empty list.
    pub fn new() -> Quicklist {
        Quicklist::default()
    }

    /// Creates a list whose only node is the valid listpack `lp`, regardless of its size.
    pub fn from_listpack(lp: Vec<u8>) -> Quicklist {
        let mut list = Quicklist::new();
        list.push_listpack(lp);
        list
    }

    /// The whole list as a listpack, if it has exactly one node and that is packed.
    pub(crate) fn single_node_listpack(&self) -> Option<&[u8]> {
        match (&self.head, self.spine.elements(), &self.tail) {
            (Some(only), 0, None) | (None, 0, Some(only)) => only.listpack(),
            (None, n, None) if n > 0 && self.spine.nodes() == 1 => self.spine.locate(0).0.listpack(),
            _ => None,
        }
    }

    /// The number of elements.
    #[inline]
    pub fn len(&self) -> usize {
        self.len
    }

    /// The number of nodes.
    pub fn node_count(&self) -> usize {
        self.spine.nodes() + usize::from(self.head.is_some()) + usize::from(self.tail.is_some())
    }

    /// Element number `index`; O(log n).
    #[cfg(test)]
    pub(crate) fn get(&self, index: usize) -> Option<Entry<'_>> {
        self.iter_from(index, Order::Forward).next()
    }

    /// All elements from the first to the last.
    pub fn iter(&self) -> Iter<'_> {
        self.iter_from(0, Order::Forward)
    }

    /// Iterates from element `index`, inclusive, in the direction `order`. The iterator is empty if there is no such
    /// element.
    pub(crate) fn iter_from(&self, index: usize, order: Order) -> Iter<'_> {
        Iter::new(self, index, order)
    }

    /// Passes up to `count` elements from index `start` to `visit`, for LRANGE. This is several times faster than an
    /// iterator, which must check the node's kind at each element.
    pub(crate) fn for_range(&self, start: usize, count: usize, mut visit: impl FnMut(Entry<'_>)) {
        let end = start.saturating_add(count).min(self.len);
        let mut index = start;
        while index < end {
            let (node, offset) = self.locate(index);
            let here = (node.count() - offset).min(end - index);
            match node.decompressed().content() {
                NodeRef::Plain(text) => visit(Entry::Plain(text)),
                NodeRef::Listpack(lp) => {
                    for element in iter::part(lp, offset, Order::Forward).take(here) {
                        visit(Entry::Packed(element));
                    }
                }
            }
            index += here;
        }
    }

    /// Passes the elements from `index` on to `visit`, in the direction `order`, until it breaks.
    pub(crate) fn visit_from(
        &self,
        mut index: usize,
        order: Order,
        mut visit: impl FnMut(Entry<'_>) -> ControlFlow<()>,
    ) {
        while index < self.len {
            let (node, offset) = self.locate(index);
            let flow = match (node.decompressed().content(), order) {
                (NodeRef::Plain(text), _) => visit(Entry::Plain(text)),
                (NodeRef::Listpack(lp), Order::Forward) => {
                    iter::part(lp, offset, order).map(Entry::Packed).try_for_each(&mut visit)
                }
                (NodeRef::Listpack(lp), Order::Backward) => {
                    iter::part(lp, offset, order).rev().map(Entry::Packed).try_for_each(&mut visit)
                }
            };
            index = match (flow, order) {
                (ControlFlow::Break(()), _) => return,
                (_, Order::Forward) => index - offset + node.count(),
                (_, Order::Backward) => (index - offset).wrapping_sub(1),
            };
        }
    }

    /// Passes all nodes to `visit`, from the first to the last.
    pub fn for_each_node(&self, mut visit: impl FnMut(NodeRef<'_>)) {
        let mut index = 0;
        while index < self.len {
            let (node, _) = self.locate(index);
            visit(node.decompressed().content());
            index += node.count();
        }
    }

    /// Visits the listpacks of more than `bytes_min` bytes.
    pub fn for_each_long_listpack(&self, bytes_min: usize, mut visit: impl FnMut(&[u8])) {
        let mut index = 0;
        while index < self.len {
            let (node, _) = self.locate(index);
            if node.packed_len() > Some(bytes_min)
                && let NodeRef::Listpack(bytes) = node.decompressed().content()
            {
                visit(bytes);
            }
            index += node.count();
        }
    }

    /// Compresses the nodes that have moved more than `depth` nodes away from both ends. From each side, it stops at
    /// the first compressed node, or after `count_max` nodes. `depth` must be positive.
    pub(crate) fn compress_interior(&mut self, depth: usize, count_max: usize) {
        let mut start = 0;
        let mut end = self.len;
        for _ in 0..depth {
            if start >= end {
                return;
            }
            start = start + self.locate(start).0.count();
            end = end - self.locate(end - 1).0.count();
        }
        let in_head = self.head.as_ref().map_or(0, |head| head.count());
        for order in [Order::Backward, Order::Forward] {
            for _ in 0..count_max {
                let index = if order == Order::Forward { start } else { end.wrapping_sub(1) };
                if start >= end || self.locate(index).0.is_compressed() {
                    break;
                }
                let count = self.spine.edit(index - in_head, |slots, at, _| {
                    slots[at].compress();
                    slots[at].count as usize
                });
                (start, end) = if order == Order::Forward { (start + count, end) } else { (start, end - count) };
            }
        }
    }

    /// Inserts `value` before the first element.
    #[inline]
    pub fn push_front(&mut self, value: &[u8], limits: NodeLimits) {
        if self.head.is_none() {
            self.refill_head();
        }
        let end = self.head.as_mut().or(self.tail.as_mut());
        match end {
            Some(node) if node.accepts(value.len(), limits) => node.make_mut().insert(0, value),
            _ => {
                let full = self.head.replace(Shared::new(Node::single(value, limits)));
                if let Some(full) = full {
                    self.spine.push_front(full);
                }
            }
        }
        self.len += 1;
    }

    /// Appends `value`.
    #[inline]
    pub fn push_back(&mut self, value: &[u8], limits: NodeLimits) {
        if self.tail.is_none() {
            self.refill_tail();
        }
        match self.tail.as_mut().or(self.head.as_mut()) {
            Some(node) if node.accepts(value.len(), limits) => {
                let node = node.make_mut();
                node.insert(node.count(), value);
            }
            _ => self.append_node(Node::single(value, limits)),
        }
        self.len += 1;
    }

    /// Appends a valid listpack unchanged, unless it is empty. Used for loading.
    pub fn push_listpack(&mut self, lp: Vec<u8>) {
        let count = listpack::count(&lp);
        if count > 0 {
            self.append_node(Node::from_listpack(lp, count));
            self.len += count;
        }
    }

    /// Appends one big element as it is, without copying it.
    pub fn push_plain(&mut self, text: Shared<Vec<u8>>) {
        self.append_node(Node::Plain(text));
        self.len += 1;
    }

    /// Removes the first element and returns the result of `read` on it; `None` if the list is empty.
    pub fn pop_front<R>(&mut self, read: impl FnOnce(Entry<'_>) -> R) -> Option<R> {
        if self.head.is_none() {
            self.refill_head();
        }
        let end = if self.head.is_some() { &mut self.head } else { &mut self.tail };
        let result = pop_from(end, Order::Forward, read)?;
        self.len -= 1;
        Some(result)
    }

    /// Removes the last element and returns the result of `read` on it; `None` if the list is empty.
    pub fn pop_back<R>(&mut self, read: impl FnOnce(Entry<'_>) -> R) -> Option<R> {
        if self.tail.is_none() {
            self.refill_tail();
        }
        let end = if self.tail.is_some() { &mut self.tail } else { &mut self.head };
        let result = pop_from(end, Order::Backward, read)?;
        self.len -= 1;
        Some(result)
    }

    /// Inserts `value` so that it becomes element number `index`; beyond the end it is appended.
    pub fn insert(&mut self, index: usize, value: &[u8], limits: NodeLimits) {
        if index == 0 {
            self.push_front(value, limits);
        } else if index >= self.len {
            self.push_back(value, limits);
        } else {
            self.edit(index, |slots, at, offset| leaf::insert(slots, at, offset, value, limits));
            self.len += 1;
        }
    }

    /// Overwrites element number `index`; false if there is none.
    pub fn replace(&mut self, index: usize, value: &[u8], limits: NodeLimits) -> bool {
        if index >= self.len {
            return false;
        }
        self.edit(index, |slots, at, offset| leaf::replace(slots, at, offset, value, limits));
        true
    }

    /// Removes up to `count` elements from index `start`; returns how many there were.
    pub fn remove_range(&mut self, start: usize, count: usize, limits: NodeLimits) -> usize {
        let count = count.min(self.len.saturating_sub(start));
        let mut left = count;
        while left > 0 {
            let removed = self.edit(start, |slots, at, offset| leaf::remove(slots, at, offset, left, limits));
            self.len -= removed;
            left -= removed;
        }
        if count > 0 {
            self.join_ends(limits);
        }
        count
    }

    /// Keeps the `count` elements from index `start` and removes all others.
    pub(crate) fn trim(&mut self, start: usize, count: usize, limits: NodeLimits) {
        let behind = start.saturating_add(count);
        self.remove_range(behind, usize::MAX, limits);
        self.remove_range(0, start, limits);
    }

    /// Removes up to `count` elements that equal `value`, starting at the head or the tail. Returns the number removed.
    pub(crate) fn remove_values(&mut self, value: &[u8], count: usize, order: Order, limits: NodeLimits) -> usize {
        let needle = Needle::new(value);
        let mut removed = 0;
        // The number of elements already visited, counted from the starting end.
        let mut passed = 0;
        while removed < count && passed < self.len {
            let index = match order {
                Order::Forward => passed,
                Order::Backward => self.len - 1 - passed,
            };
            let (node, offset) = self.locate(index);
            // After a merge, a node may include elements that were already visited and contain no more matches. `ahead`
            // counts only the unvisited elements.
            let ahead = match order {
                Order::Forward => node.count() - offset,
                Order::Backward => offset + 1,
            };
            if !node.contains(&needle) {
                passed += ahead;
                continue;
            }
            let left = count - removed;
            let here = self.edit(index, |slots, at, _| leaf::remove_matches(slots, at, &needle, left, order, limits));
            self.len -= here;
            removed += here;
            passed += ahead - here;
        }
        if removed > 0 {
            self.join_ends(limits);
        }
        removed
    }

    /// Defragments a few nodes, starting at the cursor `place`. Returns the next cursor, or None at the end.
    pub(super) fn move_nodes(&mut self, place: NodePlace, mover: &mut Mover) -> Option<NodePlace> {
        if place == NodePlace::default() {
            let ends = [&mut self.head, &mut self.tail];
            for node in ends.into_iter().flatten() {
                spine::relocate_node(node, mover);
            }
        }
        place.after(self.spine.move_nodes(place.path, mover), 1)
    }

    /// Estimates the list's heap memory: measures up to `samples` nodes from the head, and extrapolates to the rest.
    pub(crate) fn memory_bytes(&self, samples: usize) -> usize {
        let nodes = self.node_count();
        let mut seen = 0;
        let mut bytes = 0;
        let mut index = 0;
        while index < self.len && seen < samples.max(1) {
            let (node, _) = self.locate(index);
            bytes += size_of::<Node>() + 8 + node.heap_bytes();
            index += node.count();
            seen += 1;
        }
        let average = bytes.checked_div(seen).unwrap_or(0);
        bytes + average * (nodes - seen) + self.spine.branch_bytes()
    }

    /// Like `memory_bytes`, from at most `samples` nodes at each end.
    pub(super) fn sampled_bytes(&self, samples: usize) -> usize {
        let mut sample = SizeSample::default();
        let mut front = 0;
        let mut back = self.len;
        for index in 0..self.node_count().min(samples.saturating_mul(2)) {
            let is_front = index % 2 == 0;
            let (node, _) = self.locate(if is_front { front } else { back - 1 });
            sample.add(size_of::<Node>() + 8 + node.heap_bytes(), 1);
            if is_front {
                front += node.count();
            } else {
                back -= node.count();
            }
        }
        sample.total(self.node_count() as u64) + self.spine.branch_bytes()
    }

    /// Asserts the invariants of the head, the spine and the tail.
    pub fn check_invariants(&self) {
        let count = |end: &Option<Shared<Node>>| end.as_ref().map_or(0, |node| node.count());
        assert_eq!(self.len, count(&self.head) + self.spine.elements() + count(&self.tail));
        for end in [&self.head, &self.tail].into_iter().flatten() {
            assert!(!end.is_compressed());
            end.check_invariants();
        }
        self.spine.check_invariants();
    }

    /// The node of element number `index`, which must exist, and the element's number within it.
    fn locate(&self, index: usize) -> (&Shared<Node>, usize) {
        let mut rest = index;
        if let Some(head) = &self.head {
            if rest < head.count() {
                return (head, rest);
            }
            rest -= head.count();
        }
        if rest < self.spine.elements() {
            return self.spine.locate(rest);
        }
        let tail = self.tail.as_ref().expect("an index within the list");
        (tail, rest - self.spine.elements())
    }

    /// Passes element `index`, which must exist, to `change`; see [`Spine::edit`]. The head or tail node is passed as a
    /// separate leaf; if it splits, the extra nodes move into the spine.
    fn edit<R>(&mut self, index: usize, change: impl FnOnce(&mut Vec<Slot>, usize, usize) -> R) -> R {
        let in_head = self.head.as_ref().map_or(0, |head| head.count());
        if index < in_head {
            let mut slots: Vec<Slot> = self.head.take().map(Slot::new).into_iter().collect();
            let result = change(&mut slots, 0, index);
            let mut nodes = slots.into_iter().map(|slot| slot.node);
            self.head = nodes.next();
            for node in nodes.rev() {
                self.spine.push_front(node);
            }
            return result;
        }
        let index = index - in_head;
        if index < self.spine.elements() {
            return self.spine.edit(index, |slots, at, offset| {
                let was_compressed = slots[at].node.is_compressed();
                let result = change(slots, at, offset);
                if was_compressed {
                    // The change may have split the node in three, or merged it with a neighbour.
                    for slot in slots.iter_mut().take(at + 3).skip(at.saturating_sub(1)) {
                        slot.compress();
                    }
                }
                result
            });
        }
        let mut slots: Vec<Slot> = self.tail.take().map(Slot::new).into_iter().collect();
        let result = change(&mut slots, 0, index - self.spine.elements());
        self.tail = slots.pop().map(|slot| slot.node);
        for slot in slots {
            self.spine.push_back(slot.node);
        }
        result
    }

    fn append_node(&mut self, node: Node) {
        if self.tail.is_none() {
            self.refill_tail();
        }
        if let Some(full) = self.tail.replace(Shared::new(node)) {
            self.spine.push_back(full);
        }
    }

    #[cold]
    fn refill_head(&mut self) {
        self.head = self.spine.pop_front();
        if let Some(head) = &mut self.head {
            spine::decompress(head);
        }
    }

    #[cold]
    fn refill_tail(&mut self) {
        self.tail = self.spine.pop_back();
        if let Some(tail) = &mut self.tail {
            spine::decompress(tail);
        }
    }

    /// After removals, decompresses the first and the last node. Merges them if no others are left, and they fit into one.
    fn join_ends(&mut self, limits: NodeLimits) {
        if self.len > 0 && self.locate(0).0.is_compressed() {
            self.refill_head();
        }
        if self.len > 0 && self.locate(self.len - 1).0.is_compressed() {
            self.refill_tail();
        }
        if self.spine.elements() == 0
            && let (Some(head), Some(tail)) = (&mut self.head, &self.tail)
            && head.may_absorb(tail, limits)
        {
            head.make_mut().absorb(tail);
            self.tail = None;
        }
    }
}

/// Removes the first (or, backward, the last) element of the node at an end of the list.
#[inline]
fn pop_from<R>(end: &mut Option<Shared<Node>>, order: Order, read: impl FnOnce(Entry<'_>) -> R) -> Option<R> {
    let node = end.as_mut()?;
    let last = node.count() - 1;
    let result = read(node.end_entry(order));
    if last == 0 {
        *end = None;
    } else {
        let offset = if order == Order::Forward { 0 } else { last };
        node.make_mut().remove(offset, 1);
    }
    Some(result)
}

#[cfg(test)]
mod tests;
