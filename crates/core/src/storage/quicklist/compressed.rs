//! A node in the interior of a list with `list-compress-depth`, compressed with LZF.

use std::sync::OnceLock;

use super::node::Node;
use crate::base::lzf;
use crate::storage::alloc;
use crate::storage::mover::Mover;
use crate::storage::region::ByteRegion;
use crate::storage::shared::Shared;

#[derive(Clone, Debug)]
pub(super) struct Compressed {
    /// The compressed bytes, or all `len` plain ones if compression saves nothing.
    stored: Box<[u8]>,
    pub(super) len: usize,
    /// The number of elements in the listpack; None for a plain node.
    pub(super) count: Option<u32>,
    /// The decompressed node, once `Quicklist::iter` or a similar method has returned a reference into it. The server
    /// uses only the methods that take a visitor, which leave this empty.
    borrowed: OnceLock<Node>,
}

impl Compressed {
    /// None if the node is already compressed.
    pub(super) fn of(node: &Node) -> Option<Compressed> {
        let (bytes, count) = match node {
            Node::Packed { bytes, count } => (bytes.bytes(), Some(*count)),
            Node::Plain(text) => (text.as_slice(), None),
            Node::Compressed(_) => return None,
        };
        let stored = lzf::Compressor::default().compress(bytes, bytes.len().saturating_sub(1)).unwrap_or(bytes).into();
        Some(Compressed { stored, len: bytes.len(), count, borrowed: OnceLock::new() })
    }

    pub(super) fn decompress(&self) -> Node {
        let mut bytes = Vec::with_capacity(self.len);
        if self.stored.len() == self.len {
            bytes.extend_from_slice(&self.stored);
        } else {
            lzf::decompress_to(&self.stored, self.len, &mut bytes).expect("a node holds the compressor's output");
        }
        match self.count {
            Some(count) => Node::from_listpack(bytes, count as usize),
            None => Node::Plain(Shared::new(bytes)),
        }
    }

    /// Like `decompress`, but keeps the result for as long as this node.
    pub(super) fn borrow(&self) -> &Node {
        self.borrowed.get_or_init(|| self.decompress())
    }

    pub(super) fn relocate(&mut self, mover: &mut Mover) {
        mover.relocate_slice(&mut self.stored);
    }

    pub(super) fn heap_bytes(&self) -> usize {
        size_of::<Compressed>() + alloc::good_size(self.stored.len())
    }
}
