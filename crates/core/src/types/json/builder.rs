//! Builds a document from its values in document order. The decoders use it, and limit the depth themselves.

use std::collections::BTreeMap;

use super::document::Node;
use super::packed::{self, HEADER_BYTES};
use super::tree::{self, Child, Tree};
use super::value::Form;
use super::{Container, Document, Kind, Value};
use crate::storage::Shared;

/// Builds a document from a sequence of calls. A scalar is added by `scalar`. A container is added by `open`, then an
/// optional `name`, a value and `end_item` for each item, and finally `close`.
#[derive(Default)]
pub(super) struct Builder {
    /// The packed items of all open containers.
    bytes: Vec<u8>,
    /// The most recently completed value, if it is too large to be packed in `bytes`.
    large: Option<Document>,
}

/// An open container.
pub(super) struct Open {
    kind: Kind,
    /// The offsets in `Builder::bytes` of the container's header and of its current item.
    start: usize,
    item_start: usize,
    len: usize,
    /// The container's items that have been moved out of `Builder::bytes`, as leaves of a tree.
    leaves: Vec<Child>,
    /// A bitmap of the hashes of the member names so far, for detecting possible duplicates.
    name_bits: [u64; 4],
    may_repeat_name: bool,
}

impl Builder {
    /// A builder for about this many bytes of input.
    pub(super) fn for_input(bytes: usize) -> Builder {
        Builder { bytes: Vec::with_capacity(bytes.min(packed::BYTES_MAX) + 32), large: None }
    }

    /// A copy that shares no memory with the original.
    pub(super) fn copy_of(value: Value<'_>) -> Document {
        let mut builder = Builder::for_input(value.size());
        builder.copy(value);
        builder.finish()
    }

    pub(super) fn finish(self) -> Document {
        self.large.unwrap_or_else(|| Document(Node::Packed(self.bytes[..].into())))
    }

    /// Adds any value.
    pub(super) fn copy(&mut self, value: Value<'_>) {
        let Some(container @ Container(Form::Tree(_))) = value.as_container() else { return self.scalar(value) };
        let mut open = self.open(container.kind());
        for (name, value) in container.items() {
            self.name(&mut open, name);
            self.copy(value);
            self.end_item(&mut open);
        }
        self.close(open);
    }

    /// Adds a scalar or a packed container.
    #[inline]
    pub(super) fn scalar(&mut self, value: Value<'_>) {
        match value {
            Value::String(bytes) if !packed::fits(1, bytes.len()) => self.large = Some(value.into()),
            _ => packed::write_value(&mut self.bytes, value),
        }
    }

    #[inline]
    pub(super) fn open(&mut self, kind: Kind) -> Open {
        let start = self.bytes.len();
        self.bytes.extend_from_slice(&[0; HEADER_BYTES]);
        let item_start = self.bytes.len();
        Open { kind, start, item_start, len: 0, leaves: Vec::new(), name_bits: [0; 4], may_repeat_name: false }
    }

    /// Starts a member. Has no effect in an array.
    #[inline]
    pub(super) fn name(&mut self, open: &mut Open, name: &[u8]) {
        packed::write_name(&mut self.bytes, open.kind, name);
        // The hash only lets most small objects skip the search for duplicate names, so it need not resist collisions.
        let sample = |index: usize| name.get(index).map_or(0, |byte| usize::from(*byte));
        let hash = name.len() * 37 + sample(0) * 11 + sample(name.len() / 2) * 5 + sample(name.len().wrapping_sub(1));
        let word = &mut open.name_bits[hash / 64 % 4];
        let bit = 1 << (hash % 64);
        open.may_repeat_name |= *word & bit != 0;
        *word |= bit;
    }

    #[inline]
    pub(super) fn end_item(&mut self, open: &mut Open) {
        if let Some(value) = self.large.take() {
            let name = packed::take_name(open.kind, &mut &self.bytes[open.item_start..]);
            tree::push_runs(&mut open.leaves, open.kind, &self.bytes[open.start + HEADER_BYTES..open.item_start]);
            open.leaves.push(Child::single(name, value));
            self.bytes.truncate(open.start + HEADER_BYTES);
        }
        open.len += 1;
        open.item_start = self.bytes.len();
    }

    pub(super) fn close(&mut self, mut open: Open) {
        let (header, items) = self.bytes[open.start..].split_at_mut(HEADER_BYTES);
        let is_packed = open.leaves.is_empty() && packed::fits(open.len, items.len());
        if is_packed && !(open.kind == Kind::Object && open.may_repeat_name && repeats_name(items)) {
            return header.copy_from_slice(&packed::header(open.kind, open.len, items.len()));
        }
        tree::push_runs(&mut open.leaves, open.kind, items);
        self.bytes.truncate(open.start);
        let tree = Tree::new(open.kind, open.leaves);
        let is_valid = tree.has_unique_names();
        let container = Document(Node::Tree(Shared::new(tree)));
        if is_valid { self.large = Some(container) } else { self.add_without_repeats(&container) }
    }

    /// Adds `object` with its duplicate names removed. A repeated name keeps its first position and its last value.
    #[cold]
    fn add_without_repeats(&mut self, object: &Document) {
        let mut last: BTreeMap<&[u8], usize> = object.container().items().map(|(name, _)| name).zip(0..).collect();
        let mut open = self.open(Kind::Object);
        for (name, _) in object.container().items() {
            let Some(position) = last.remove(name) else { continue };
            self.name(&mut open, name);
            match object.child(position) {
                Document(Node::Packed(bytes)) => self.bytes.extend_from_slice(&bytes),
                large => self.large = Some(large),
            }
            self.end_item(&mut open);
        }
        self.close(open);
    }
}

fn repeats_name(mut items: &[u8]) -> bool {
    let mut names = smallvec::SmallVec::<&[u8], 32>::new();
    while !items.is_empty() {
        names.push(packed::take_item(Kind::Object, &mut items).0);
    }
    names.sort_unstable_by_key(|name| (name.len(), *name));
    names.windows(2).any(|pair| pair[0] == pair[1])
}
