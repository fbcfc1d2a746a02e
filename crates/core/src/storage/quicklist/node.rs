//! One node of a quicklist: a listpack of many small elements, or one big element on its own.

use std::borrow::Cow;

use super::compressed::Compressed;
use super::{Entry, NodeLimits, NodeRef};
use crate::storage::listpack::{self, Element, Needle, Order};
use crate::storage::mover::Mover;
use crate::storage::region::ByteRegion;
use crate::storage::shared::Shared;

/// A node. Cloning copies a listpack and shares a plain element.
#[derive(Clone, Debug)]
pub(super) enum Node {
    /// A listpack and its number of elements. The number equals the count in the listpack's header, unless the header
    /// marks it as unknown.
    Packed { bytes: NodeBytes, count: u32 },
    /// One element, shared with the replies that send it.
    Plain(Shared<Vec<u8>>),
    /// Either of them, compressed. It must be decompressed before it is changed.
    Compressed(Box<Compressed>),
}

impl Node {
    /// The node that holds only `value`.
    pub(super) fn single(value: &[u8], limits: NodeLimits) -> Node {
        if limits.is_large(value.len()) {
            return Node::Plain(Shared::new(value.to_vec()));
        }
        let element = Element::from_text(value);
        let mut bytes = NodeBytes::with_capacity(listpack::EMPTY.len() + listpack::entry_bytes(element));
        listpack::clear(&mut bytes);
        listpack::push_back(&mut bytes, element);
        Node::Packed { bytes, count: 1 }
    }

    /// The node of a valid listpack of `count` elements.
    pub(super) fn from_listpack(mut bytes: Vec<u8>, count: usize) -> Node {
        bytes.shrink_to(capacity_for(bytes.len()));
        Node::Packed { bytes: NodeBytes { buf: bytes, start: 0 }, count: count as u32 }
    }

    #[inline]
    pub(super) fn count(&self) -> usize {
        match self {
            Node::Packed { count, .. } => *count as usize,
            Node::Plain(_) => 1,
            Node::Compressed(node) => node.count.unwrap_or(1) as usize,
        }
    }

    /// The uncompressed size of the listpack; None for a plain element.
    #[inline]
    pub(super) fn packed_len(&self) -> Option<usize> {
        match self {
            Node::Packed { bytes, .. } => Some(bytes.len()),
            Node::Plain(_) => None,
            Node::Compressed(node) => node.count.map(|_| node.len),
        }
    }

    pub(super) fn is_compressed(&self) -> bool {
        matches!(self, Node::Compressed(_))
    }

    /// This node, or a temporary decompressed copy.
    #[inline]
    pub(super) fn decompressed(&self) -> Cow<'_, Node> {
        if let Node::Compressed(node) = self { Cow::Owned(node.decompress()) } else { Cow::Borrowed(self) }
    }

    /// The node's bytes. A compressed node keeps them in memory from then on, so call `decompressed` first.
    #[inline]
    pub(super) fn content(&self) -> NodeRef<'_> {
        match self {
            Node::Packed { bytes, .. } => NodeRef::Listpack(bytes.bytes()),
            Node::Plain(text) => NodeRef::Plain(text),
            Node::Compressed(node) => node.borrow().content(),
        }
    }

    /// The listpack of an uncompressed packed node.
    #[inline]
    pub(super) fn listpack(&self) -> Option<&[u8]> {
        match self {
            Node::Packed { bytes, .. } => Some(bytes.bytes()),
            Node::Plain(_) | Node::Compressed(_) => None,
        }
    }

    /// The first element or, backward, the last.
    #[inline]
    pub(super) fn end_entry(&self, order: Order) -> Entry<'_> {
        let lp = match self.content() {
            NodeRef::Listpack(lp) => lp,
            NodeRef::Plain(text) => return Entry::Plain(text),
        };
        let at = match order {
            Order::Forward => listpack::HEADER,
            Order::Backward => listpack::last(lp).expect("a node is never empty"),
        };
        Entry::Packed(listpack::get(lp, at))
    }

    /// Whether an element of `len` bytes fits into this node.
    #[inline]
    pub(super) fn accepts(&self, len: usize, limits: NodeLimits) -> bool {
        self.packed_len()
            .is_some_and(|own| !limits.is_large(len) && limits.allow(own + len + ENTRY_OVERHEAD, self.count() + 1))
    }

    /// May `next` be appended to this node?
    pub(super) fn may_absorb(&self, next: &Node, limits: NodeLimits) -> bool {
        let lens = self.packed_len().zip(next.packed_len());
        lens.is_some_and(|(own, more)| limits.allow(own + more - listpack::EMPTY.len(), self.count() + next.count()))
    }

    /// Appends the elements of `next`; see [`Node::may_absorb`].
    pub(super) fn absorb(&mut self, next: &Node) {
        if let (Node::Packed { bytes, count }, Node::Packed { bytes: more, count: n }) = (self, &*next.decompressed()) {
            listpack::append(bytes, more.bytes());
            *count += n;
        }
    }

    /// Inserts `value` before element number `offset`, or at the end; see [`Node::accepts`].
    #[inline]
    pub(super) fn insert(&mut self, offset: usize, value: &[u8]) {
        let Node::Packed { bytes, count } = self else { unreachable!("a plain node accepts nothing") };
        let element = Element::from_text(value);
        if offset == 0 {
            listpack::push_front(bytes, element);
        } else if offset == *count as usize {
            listpack::push_back(bytes, element);
        } else {
            let at = seek(bytes.bytes(), offset);
            listpack::insert_at(bytes, at, element);
        }
        *count += 1;
    }

    /// Overwrites element number `offset`. Returns false, and changes nothing, if the node would exceed its limits.
    pub(super) fn replace(&mut self, offset: usize, value: &[u8], limits: NodeLimits) -> bool {
        let Node::Packed { bytes, count } = self else {
            return false;
        };
        if limits.is_large(value.len()) {
            return false;
        }
        let at = seek(bytes.bytes(), offset);
        let element = Element::from_text(value);
        let old = listpack::entry_bytes(listpack::get(bytes.bytes(), at));
        let grown = (bytes.len() + listpack::entry_bytes(element)).saturating_sub(old);
        if *count > 1 && grown > bytes.len() && !limits.allow(grown, *count as usize) {
            return false;
        }
        listpack::replace(bytes, at, element);
        true
    }

    /// Removes up to `n` elements from index `offset`; returns how many. The node may end up empty.
    pub(super) fn remove(&mut self, offset: usize, n: usize) -> usize {
        let Node::Packed { bytes, count } = self else { unreachable!("a plain node is removed whole") };
        let removed = if offset + n >= *count as usize {
            let removed = *count as usize - offset;
            let at = if removed == 1 {
                listpack::last(bytes.bytes()).unwrap_or(listpack::HEADER)
            } else {
                seek(bytes.bytes(), offset)
            };
            let end = listpack::end(bytes.bytes());
            listpack::remove_between(bytes, at, end, removed);
            removed
        } else {
            let at = seek(bytes.bytes(), offset);
            listpack::remove(bytes, at, n)
        };
        *count -= removed as u32;
        removed
    }

    /// Removes up to `n` elements that equal `needle`; returns how many. The node may end up empty.
    pub(super) fn remove_matches(&mut self, needle: &Needle<'_>, n: usize, order: Order) -> usize {
        let Node::Packed { bytes, count } = self else { unreachable!("a plain node is removed whole") };
        let removed = listpack::remove_matches(bytes, needle, n, order);
        *count -= removed as u32;
        removed
    }

    /// Whether any element of this node equals `needle`.
    pub(super) fn contains(&self, needle: &Needle<'_>) -> bool {
        match self.decompressed().content() {
            NodeRef::Listpack(lp) => listpack::find(lp, listpack::HEADER, needle, 0).is_some(),
            NodeRef::Plain(text) => needle.matches(Element::Str(text)),
        }
    }

    /// Keeps the first `offset` elements, and returns a new node with the others. At least one element must follow
    /// `offset`.
    pub(super) fn split_off(&mut self, offset: usize) -> Node {
        let Node::Packed { bytes, count } = self else { unreachable!("a plain node has nothing to split") };
        let lp = bytes.bytes();
        let at = seek(lp, offset);
        let end = listpack::end(lp);
        let moved = *count as usize - offset;
        let rest = listpack::copy_between(lp, at, end, moved);
        listpack::remove_between(bytes, at, end, moved);
        *count = offset as u32;
        Node::from_listpack(rest, moved)
    }

    /// Defragments the node's heap allocation.
    pub(super) fn relocate_heap(&mut self, mover: &mut Mover) {
        match self {
            Node::Packed { bytes, .. } => mover.relocate_vec(&mut bytes.buf),
            Node::Plain(text) => {
                if let Some(text) = text.relocate(mover) {
                    mover.relocate_vec(text);
                }
            }
            Node::Compressed(node) => {
                mover.relocate_box(node);
                node.relocate(mover);
            }
        }
    }

    /// The size of the node's heap allocation.
    pub(super) fn heap_bytes(&self) -> usize {
        match self {
            Node::Packed { bytes, .. } => bytes.buf.capacity(),
            Node::Plain(text) => text.capacity() + size_of::<Vec<u8>>() + 8,
            Node::Compressed(node) => node.heap_bytes(),
        }
    }

    /// Asserts the node's invariants.
    pub(super) fn check_invariants(&self) {
        if let Node::Packed { bytes, count } = &*self.decompressed() {
            assert_eq!(listpack::validate(bytes.bytes()), Ok(*count as usize));
            assert!(*count > 0, "an empty node is removed");
            assert!(bytes.buf.capacity() <= capacity_for(bytes.len()).max(2 * bytes.len()).max(SMALL));
        }
    }
}

/// The assumed overhead per element, in bytes, when deciding whether an element fits into a node, as in Redis.
const ENTRY_OVERHEAD: usize = 8;

/// Buffers up to this size are never shrunk.
const SMALL: usize = 128;

/// The byte offset of the element with this index, which must exist.
fn seek(lp: &[u8], index: usize) -> usize {
    listpack::seek(lp, index).unwrap_or_else(|| listpack::end(lp))
}

/// The bytes of a listpack with spare capacity at both ends: pushing and popping at the head of a list moves the six
/// bytes of the header, not the whole node. The spare capacity comes only from rounding up to a size class.
#[derive(Debug)]
pub(super) struct NodeBytes {
    /// The listpack is `buf[start..]`; the free space after it is the vector's spare capacity.
    buf: Vec<u8>,
    start: usize,
}

impl NodeBytes {
    fn with_capacity(len: usize) -> NodeBytes {
        NodeBytes { buf: Vec::with_capacity(capacity_for(len)), start: 0 }
    }

    #[inline]
    fn len(&self) -> usize {
        self.buf.len() - self.start
    }

    /// Reallocates the bytes with all spare capacity at the front or at the back, and applies the splice while copying.
    #[cold]
    fn rebuild(&mut self, at: usize, remove: usize, insert: usize, room_in_front: bool) {
        let old = &self.buf[self.start..];
        let len = old.len() - remove + insert;
        let capacity = capacity_for(len);
        let start = if room_in_front { capacity - len } else { 0 };
        let mut buf = Vec::with_capacity(capacity);
        buf.resize(start, 0);
        buf.extend_from_slice(&old[..at]);
        buf.resize(start + at + insert, 0);
        buf.extend_from_slice(&old[at + remove..]);
        *self = NodeBytes { buf, start };
    }
}

impl Clone for NodeBytes {
    fn clone(&self) -> NodeBytes {
        let mut copy = NodeBytes::with_capacity(self.len());
        copy.buf.extend_from_slice(self.bytes());
        copy
    }
}

impl ByteRegion for NodeBytes {
    #[inline]
    fn bytes(&self) -> &[u8] {
        &self.buf[self.start..]
    }

    #[inline]
    fn bytes_mut(&mut self) -> &mut [u8] {
        &mut self.buf[self.start..]
    }

    #[inline]
    fn splice(&mut self, at: usize, remove: usize, insert: usize) {
        let old = self.buf.len();
        let len = self.len();
        let start = self.start;
        assert!(at <= len && remove <= len - at);
        let behind = len - at - remove;
        let front = at < behind;
        if insert > remove {
            let more = insert - remove;
            if front && start >= more {
                self.buf.copy_within(start..start + at, start - more);
                self.start -= more;
            } else if !front && self.buf.capacity() - old >= more {
                self.buf.resize(old + more, 0);
                if behind > 0 {
                    self.buf.copy_within(old - behind..old, old - behind + more);
                }
            } else {
                self.rebuild(at, remove, insert, front);
            }
        } else {
            let less = remove - insert;
            if self.buf.capacity() > SMALL && (len - less) * 2 < self.buf.capacity() {
                self.rebuild(at, remove, insert, front);
            } else if front {
                self.buf.copy_within(start..start + at, start + less);
                self.start += less;
            } else {
                self.buf.copy_within(old - behind..old, old - behind - less);
                self.buf.truncate(old - less);
            }
        }
    }
}

/// Rounds `len` up to a multiple of a sixteenth of the next power of two. These are the allocator's size classes, so no
/// allocated byte is wasted, and growth is amortised.
#[inline]
fn capacity_for(len: usize) -> usize {
    len.next_multiple_of((len.next_power_of_two() / 16).max(16))
}
