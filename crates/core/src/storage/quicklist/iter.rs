//! Iterators over a quicklist's elements and nodes. Each node is looked up from the root, which is cheap compared with
//! iterating over its elements. A compressed node that an iterator passes keeps its decompressed copy, so the server
//! uses visitors instead.

use super::{Entry, NodeRef, Quicklist};
use crate::storage::listpack::{self, Order};
use crate::storage::shared::Shared;

/// Elements in either direction; see [`Quicklist::iter_from`].
#[derive(Clone, Debug)]
pub struct Iter<'a> {
    list: &'a Quicklist,
    order: Order,
    run: Run<'a>,
    /// When iterating forward, the index of the first element after the current node. When iterating backward, the
    /// index of the node's first element.
    border: usize,
}

/// The remaining elements of the current node.
#[derive(Clone, Debug)]
enum Run<'a> {
    Packed(listpack::Iter<'a>),
    Plain(Option<&'a Shared<Vec<u8>>>),
}

impl<'a> Iter<'a> {
    pub(super) fn new(list: &'a Quicklist, index: usize, order: Order) -> Iter<'a> {
        let border = match order {
            _ if index >= list.len() => {
                return Iter { list, order, run: Run::Plain(None), border: list.border(order) };
            }
            Order::Forward => index,
            Order::Backward => index + 1,
        };
        Iter { list, order, run: Run::Plain(None), border }
    }

    /// Advances to the next node; false at the end of the list.
    fn advance(&mut self) -> bool {
        if self.border == self.list.border(self.order) {
            return false;
        }
        let index = match self.order {
            Order::Forward => self.border,
            Order::Backward => self.border - 1,
        };
        let (node, offset) = self.list.locate(index);
        self.run = match node.content() {
            NodeRef::Plain(text) => Run::Plain(Some(text)),
            NodeRef::Listpack(lp) => Run::Packed(part(lp, offset, self.order)),
        };
        self.border = match self.order {
            Order::Forward => index - offset + node.count(),
            Order::Backward => index - offset,
        };
        true
    }
}

impl<'a> Iterator for Iter<'a> {
    type Item = Entry<'a>;

    #[inline]
    fn next(&mut self) -> Option<Entry<'a>> {
        loop {
            let entry = match (&mut self.run, self.order) {
                (Run::Packed(elements), Order::Forward) => elements.next().map(Entry::Packed),
                (Run::Packed(elements), Order::Backward) => elements.next_back().map(Entry::Packed),
                (Run::Plain(text), _) => text.take().map(Entry::Plain),
            };
            if entry.is_some() {
                return entry;
            }
            if !self.advance() {
                return None;
            }
        }
    }
}

/// Iterates over `lp`, starting at the element with index `offset`, in the direction `order`.
pub(super) fn part(lp: &[u8], offset: usize, order: Order) -> listpack::Iter<'_> {
    let end = listpack::end(lp);
    let at = listpack::seek(lp, offset).unwrap_or(end);
    match order {
        Order::Forward => listpack::iter_between(lp, at, end),
        Order::Backward => listpack::iter_between(lp, listpack::HEADER, listpack::next(lp, at).unwrap_or(end)),
    }
}

impl Quicklist {
    /// The value of `border` at which an iteration in `order` ends.
    fn border(&self, order: Order) -> usize {
        match order {
            Order::Forward => self.len(),
            Order::Backward => 0,
        }
    }
}
