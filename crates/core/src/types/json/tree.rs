//! Large arrays and objects: a B-tree that is indexed by position and copied on write.
//!
//! A leaf is a run of packed items, or a single item whose name or value is large. An object has a second tree, sorted
//! by name, whose items map each name to its position. No order depends on a hash, so no input can degrade a lookup.

use std::ops::Range;

use super::document::Node;
use super::{Document, Kind, Number, Value, packed};
use crate::storage::Shared;

/// The maximum number of children of a branch.
const FANOUT: usize = 32;
/// The size of the header of a `Shared`.
const SHARED_BYTES: usize = 8;

/// The name and value of an item that is about to be stored.
pub(super) type NewItem<'a> = (&'a [u8], Document);
/// A callback that changes an item's value, and returns the next (greater) position to change, if any.
pub(super) type ItemChange<'a> = &'a mut dyn FnMut(&mut Document) -> Option<usize>;
type ItemRef<'a> = (&'a [u8], Value<'a>);

#[derive(Clone)]
pub(super) struct Tree {
    kind: Kind,
    pub(super) items: Branch,
    /// The index of an object's member names. It is empty for an array.
    pub(super) names: Branch,
}

/// All leaves below a branch are at the same depth, and none is empty.
#[derive(Clone, Default)]
pub(super) struct Branch {
    len: usize,
    size: usize,
    pub(super) children: Vec<Child>,
}

#[derive(Clone)]
pub(super) enum Child {
    Run { len: u16, items: Shared<Box<[u8]>> },
    Single(Shared<(Box<[u8]>, Document)>),
    Branch(Shared<Branch>),
}

impl Tree {
    /// Builds a tree from `leaves`. The result must not be used unless `has_unique_names` returns true.
    pub(super) fn new(kind: Kind, leaves: Vec<Child>) -> Tree {
        let names = if kind == Kind::Object { index_names(&leaves) } else { Branch::default() };
        Tree { kind, items: Branch::of_leaves(leaves), names }
    }

    pub(super) fn has_unique_names(&self) -> bool {
        self.kind == Kind::Array || self.names.len == self.items.len
    }

    pub(super) fn kind(&self) -> Kind {
        self.kind
    }

    pub(super) fn len(&self) -> usize {
        self.items.len
    }

    /// Bytes of all allocations, without the allocator's rounding.
    pub(super) fn size(&self) -> usize {
        SHARED_BYTES + size_of::<Tree>() + self.items.size + self.names.size
    }

    /// Returns the item at `position`, the packed items that follow it in its leaf, and the number of all these items,
    /// including the first.
    pub(super) fn read_from(&self, position: usize) -> Option<(ItemRef<'_>, &[u8], usize)> {
        match self.items.leaf(position)? {
            (Child::Run { len, items }, offset) => {
                let mut rest = packed::skip(self.kind, items, offset);
                let item = packed::take_item(self.kind, &mut rest);
                Some((item, rest, usize::from(*len) - offset))
            }
            (Child::Single(single), _) => Some(((&single.0, single.1.value()), &[], 1)),
            (Child::Branch(_), _) => None,
        }
    }

    /// The value at a position, if it has a leaf of its own.
    pub(super) fn single(&self, position: usize) -> Option<&Document> {
        if let (Child::Single(single), _) = self.items.leaf(position)? { Some(&single.1) } else { None }
    }

    /// The position of a member.
    pub(super) fn position_of(&self, name: &[u8]) -> Option<usize> {
        self.names.search(name).1
    }

    /// Replaces a range of items by at most one. In an object, this must not move other members.
    pub(super) fn splice(&mut self, range: Range<usize>, item: Option<NewItem<'_>>) {
        if self.kind == Kind::Object {
            for position in range.clone() {
                let ((name, _), ..) = self.read_from(position).expect("a position in the object");
                let rank = self.names.search(name).0;
                self.names.splice(Kind::Object, rank..rank + 1, None);
            }
            if let Some((name, _)) = item {
                let rank = self.names.search(name).0;
                self.names.splice(Kind::Object, rank..rank, Some((name, position_value(range.start).into())));
            }
        }
        self.items.splice(self.kind, range, item);
    }

    /// Calls `change` with the value at a position, and possibly with further values of the same leaf.
    pub(super) fn edit(&mut self, position: usize, change: ItemChange<'_>) {
        let kind = self.kind;
        self.items.update_root(position, &mut |leaf, offset| match leaf {
            Child::Run { items, .. } => {
                let (mut leaves, items) = edit_run(kind, &items, position - offset, position, change);
                push_runs(&mut leaves, kind, &items);
                leaves
            }
            Child::Single(mut single) => {
                let (name, value) = Shared::make_mut(&mut single);
                change(value);
                if matches!(value.0, Node::Packed(_)) && name.len() <= packed::BYTES_MAX {
                    return splice_run(kind, &[], 0, 0, Some((name, value.clone())));
                }
                vec![Child::Single(single)]
            }
            Child::Branch(_) => unreachable!("a branch is not a leaf"),
        });
    }
}

impl Branch {
    fn new(children: Vec<Child>) -> Branch {
        let mut branch = Branch { len: 0, size: 0, children };
        branch.recount();
        branch
    }

    fn of_leaves(mut level: Vec<Child>) -> Branch {
        while level.len() > FANOUT {
            let count = level.len().div_ceil(FANOUT);
            let mut children = level.into_iter();
            level = (0..count).map(|_| Branch::new(children.by_ref().take(FANOUT).collect()).into_child()).collect();
        }
        level.shrink_to_fit();
        Branch::new(level)
    }

    fn into_child(self) -> Child {
        Child::Branch(Shared::new(self))
    }

    fn recount(&mut self) {
        self.len = self.children.iter().map(Child::len).sum();
        self.size =
            self.children.capacity() * size_of::<Child>() + self.children.iter().map(Child::size).sum::<usize>();
    }

    /// Returns the index of the child that holds `position`, and the position within that child. The position after the
    /// last item belongs to the last child.
    fn locate(&self, mut position: usize) -> (usize, usize) {
        let mut index = 0;
        while index + 1 < self.children.len() && position >= self.children[index].len() {
            position -= self.children[index].len();
            index += 1;
        }
        (index, position)
    }

    /// The leaf that holds a position, and the position in that leaf.
    fn leaf(&self, position: usize) -> Option<(&Child, usize)> {
        if position >= self.len {
            return None;
        }
        let (index, offset) = self.locate(position);
        match &self.children[index] {
            Child::Branch(branch) => branch.leaf(offset),
            leaf => Some((leaf, offset)),
        }
    }

    /// Searches the name index. Returns the number of smaller names, and the member position stored for `name`, if it
    /// exists.
    fn search(&self, name: &[u8]) -> (usize, Option<usize>) {
        let index = self.children.partition_point(|child| child.first_name() <= name).saturating_sub(1);
        let mut rank = self.children[..index].iter().map(Child::len).sum();
        let mut rest: &[u8] = match self.children.get(index) {
            Some(Child::Branch(branch)) => {
                let (inner_rank, position) = branch.search(name);
                return (rank + inner_rank, position);
            }
            Some(Child::Run { items, .. }) => items,
            Some(Child::Single(single)) if *single.0 == *name => return (rank, stored_position(single.1.value())),
            Some(Child::Single(single)) => return (rank + usize::from(*single.0 < *name), None),
            None => &[],
        };
        while !rest.is_empty() {
            match packed::take_item(Kind::Object, &mut rest) {
                (found, _) if found < name => rank += 1,
                (found, position) if found == name => return (rank, stored_position(position)),
                _ => break,
            }
        }
        (rank, None)
    }

    fn splice(&mut self, kind: Kind, range: Range<usize>, mut item: Option<NewItem<'_>>) {
        assert!(range.end <= self.len);
        let mut left = range.len();
        while left > 0 || item.is_some() {
            self.update_root(range.start, &mut |leaf, offset| {
                let count = left.min(leaf.len() - offset);
                left -= count;
                let item = if left == 0 { item.take() } else { None };
                if let Child::Run { items, .. } = &leaf {
                    return splice_run(kind, items, offset, count, item);
                }
                let mut leaves = splice_run(kind, &[], 0, 0, item);
                if count == 0 {
                    leaves.insert(if offset == 0 { leaves.len() } else { 0 }, leaf);
                }
                leaves
            });
        }
    }

    /// Like `update`, and adjusts the height of the tree.
    fn update_root(&mut self, position: usize, replace: &mut dyn FnMut(Child, usize) -> Vec<Child>) {
        if self.children.is_empty() {
            self.children.push(Child::Run { len: 0, items: Shared::default() });
        }
        self.update(position, replace);
        if let Some(right) = self.split() {
            *self = Branch::new(vec![std::mem::take(self).into_child(), right]);
        }
        while let [Child::Branch(only)] = &self.children[..] {
            *self = Branch::clone(only);
        }
    }

    /// Replaces the leaf that holds a position. `replace` receives the leaf and the position in it.
    fn update(&mut self, position: usize, replace: &mut dyn FnMut(Child, usize) -> Vec<Child>) {
        let (index, offset) = self.locate(position);
        if let Child::Branch(branch) = &mut self.children[index] {
            let branch = Shared::make_mut(branch);
            branch.update(offset, replace);
            if let Some(right) = branch.split() {
                self.children.insert(index + 1, right);
            } else if branch.len == 0 {
                self.children.remove(index);
            }
        } else {
            let leaves = replace(self.children.remove(index), offset);
            self.children.splice(index..index, leaves);
        }
        self.children.dedup_by(|right, left| left.absorb(right));
        self.recount();
    }

    /// Removes and returns the second half of an overfull branch.
    fn split(&mut self) -> Option<Child> {
        (self.children.len() > FANOUT).then(|| {
            let right = Branch::new(self.children.split_off(self.children.len() / 2));
            self.children.shrink_to(FANOUT);
            self.recount();
            right.into_child()
        })
    }
}

impl Child {
    /// The leaf of an item whose name or value is large.
    pub(super) fn single(name: &[u8], value: Document) -> Child {
        Child::Single(Shared::new((name.into(), value)))
    }

    fn len(&self) -> usize {
        match self {
            Child::Run { len, .. } => usize::from(*len),
            Child::Single(_) => 1,
            Child::Branch(branch) => branch.len,
        }
    }

    pub(super) fn size(&self) -> usize {
        SHARED_BYTES
            + match self {
                Child::Run { items, .. } => size_of::<Box<[u8]>>() + items.len(),
                Child::Single(single) => size_of_val(&**single) + single.0.len() + single.1.size(),
                Child::Branch(branch) => size_of::<Branch>() + branch.size,
            }
    }

    fn first_name(&self) -> &[u8] {
        match self {
            Child::Run { items, .. } => packed::take_name(Kind::Object, &mut &items[..]),
            Child::Single(single) => &single.0,
            Child::Branch(branch) => branch.children[0].first_name(),
        }
    }

    /// Appends the content of the neighbour `right`, if both are small. Returns whether it did.
    fn absorb(&mut self, right: &Child) -> bool {
        match (self, right) {
            (Child::Run { len, items }, Child::Run { len: right_len, items: right_items })
                if packed::fits(usize::from(*len + right_len), items.len() + right_items.len()) =>
            {
                *len += right_len;
                *items = Shared::new([&items[..], right_items].concat().into());
                true
            }
            (Child::Branch(left), Child::Branch(right)) if left.children.len() + right.children.len() <= FANOUT / 2 => {
                let left = Shared::make_mut(left);
                left.children.extend_from_slice(&right.children);
                left.recount();
                true
            }
            _ => false,
        }
    }
}

/// Appends packed items to `leaves`, as runs that are as full as possible.
pub(super) fn push_runs(leaves: &mut Vec<Child>, kind: Kind, mut items: &[u8]) {
    while !items.is_empty() {
        let mut rest = items;
        let mut len = 1;
        let (name, value) = packed::take_item(kind, &mut rest);
        // A long name gets its own leaf. In a packed run, every change of the value would copy the name.
        if name.len() > packed::BYTES_MAX {
            leaves.push(Child::single(name, value.into()));
            items = rest;
            continue;
        }
        while !rest.is_empty() {
            let next = packed::skip(kind, rest, 1);
            if !packed::fits(len + 1, items.len() - next.len()) {
                break;
            }
            rest = next;
            len += 1;
        }
        leaves.push(Child::Run { len: len as u16, items: Shared::new(items[..items.len() - rest.len()].into()) });
        items = rest;
    }
}

/// The leaves that replace a run after `count` items at `offset` have been replaced by `item`.
fn splice_run(kind: Kind, items: &[u8], offset: usize, count: usize, item: Option<NewItem<'_>>) -> Vec<Child> {
    let (before, after) = packed::split_around(kind, items, offset, count);
    let mut leaves = Vec::new();
    let mut pending = Vec::with_capacity(items.len() + 64);
    pending.extend_from_slice(before);
    if let Some(item) = item {
        push_item(&mut leaves, &mut pending, kind, item);
    }
    pending.extend_from_slice(after);
    push_runs(&mut leaves, kind, &pending);
    leaves
}

/// Applies `change` to the items of a packed run, starting at `position`. `first` is the position of the run's first
/// item. Stops once the run has overflowed, so that only a few leaves replace it. Returns those leaves, and the packed
/// items that follow them.
pub(super) fn edit_run(
    kind: Kind,
    mut items: &[u8],
    mut first: usize,
    position: usize,
    change: ItemChange<'_>,
) -> (Vec<Child>, Vec<u8>) {
    let mut leaves = Vec::new();
    let mut pending = Vec::with_capacity(items.len() + 64);
    let mut next = Some(position);
    while let Some(position) = next
        && leaves.is_empty()
        && pending.len() <= 2 * packed::BYTES_MAX
        && let mut rest @ [_, ..] = packed::skip(kind, items, position - first)
    {
        pending.extend_from_slice(&items[..items.len() - rest.len()]);
        let (name, value) = packed::take_item(kind, &mut rest);
        let mut value = Document::from(value);
        next = change(&mut value);
        push_item(&mut leaves, &mut pending, kind, (name, value));
        items = rest;
        first = position + 1;
    }
    pending.extend_from_slice(items);
    (leaves, pending)
}

/// Appends an item after `leaves` and the packed items in `pending`.
pub(super) fn push_item(leaves: &mut Vec<Child>, pending: &mut Vec<u8>, kind: Kind, (name, value): NewItem<'_>) {
    if let Node::Packed(value) = &value.0 {
        packed::write_name(pending, kind, name);
        pending.extend_from_slice(value);
    } else {
        push_runs(leaves, kind, pending);
        leaves.push(Child::single(name, value));
        pending.clear();
    }
}

/// The tree of names for the leaves of an object. A repeated name appears once.
fn index_names(leaves: &[Child]) -> Branch {
    let mut names = Vec::new();
    for leaf in leaves {
        let Child::Run { items, .. } = leaf else {
            names.push((leaf.first_name(), names.len()));
            continue;
        };
        let mut rest = &items[..];
        while !rest.is_empty() {
            names.push((packed::take_item(Kind::Object, &mut rest).0, names.len()));
        }
    }
    names.sort_unstable();
    names.dedup_by_key(|(name, _)| *name);
    let mut items = Vec::new();
    let mut runs = Vec::new();
    for (name, position) in names {
        packed::write_name(&mut items, Kind::Object, name);
        packed::write_value(&mut items, position_value(position));
    }
    push_runs(&mut runs, Kind::Object, &items);
    Branch::of_leaves(runs)
}

fn position_value(position: usize) -> Value<'static> {
    Value::Number(Number::Int(position as i64))
}

fn stored_position(value: Value<'_>) -> Option<usize> {
    if let Value::Number(Number::Int(position)) = value { Some(position as usize) } else { None }
}
