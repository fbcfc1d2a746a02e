//! An owned JSON value, and its primitive mutations. Callers must check types, positions and the nesting depth first.

use std::ops::Range;

use super::builder::Builder;
use super::tree::{self, ItemChange, NewItem, Tree};
use super::value::Form;
use super::{Container, Kind, Location, Value, packed};
use crate::storage::Shared;

/// A document, or a value that is being moved into or out of one. A clone copies at most `packed::BYTES_MAX` bytes.
#[derive(Clone)]
pub struct Document(pub(super) Node);

#[derive(Clone)]
pub(super) enum Node {
    Packed(Box<[u8]>),
    String(Shared<Vec<u8>>),
    Tree(Shared<Tree>),
}

/// The location of a value to change, and an index by which the caller identifies it.
pub(super) type Target = (Location, usize);

/// A callback that changes a value. It receives the value, the index from its `Target`, and the kind of its container,
/// which is None for the root.
type Change<'a> = &'a mut dyn FnMut(&mut Document, usize, Option<Kind>);

impl Document {
    /// An empty array or object.
    pub(crate) fn empty(kind: Kind) -> Document {
        Document(Node::Packed(packed::header(kind, 0, 0).into()))
    }

    /// The root value.
    #[inline]
    pub fn value(&self) -> Value<'_> {
        match &self.0 {
            Node::Packed(bytes) => packed::take_value(&mut &bytes[..]),
            Node::String(bytes) => Value::String(bytes),
            Node::Tree(tree) => Container(Form::Tree(tree)).to_value(),
        }
    }

    /// Bytes of its allocations. Takes constant time.
    pub fn size(&self) -> usize {
        match &self.0 {
            Node::Packed(bytes) => bytes.len(),
            Node::String(bytes) => 2 * size_of::<usize>() + size_of::<Vec<u8>>() + bytes.capacity(),
            Node::Tree(tree) => tree.size(),
        }
    }

    /// A copy that shares no memory, so that `used_memory` accounts for it.
    pub fn deep_copy(&self) -> Document {
        match self.0 {
            Node::Packed(_) => self.clone(),
            Node::String(_) | Node::Tree(_) => Builder::copy_of(self.value()),
        }
    }

    /// Inserts an element into an array.
    pub fn insert(&mut self, position: usize, element: Document) {
        debug_assert_eq!(self.container().kind(), Kind::Array);
        self.splice(position..position, Some((b"", element)));
    }

    /// Removes elements from an array.
    pub fn remove_range(&mut self, range: Range<usize>) {
        debug_assert_eq!(self.container().kind(), Kind::Array);
        self.splice(range, None);
    }

    /// Removes the elements at these ascending positions from an array.
    pub(super) fn remove_elements(&mut self, positions: &[usize]) {
        let ranges = || positions.chunk_by(|left, right| left + 1 == *right);
        // Each range removal copies one packed run, so if there are more ranges than runs, it is cheaper to rebuild the
        // array once.
        if !matches!(self.0, Node::Tree(_)) || ranges().count() <= 1 + self.size() / packed::BYTES_MAX {
            for range in ranges().rev() {
                self.remove_range(range[0]..range[0] + range.len());
            }
            return;
        }
        let mut leaves = Vec::new();
        let mut pending = Vec::new();
        let mut removed = positions.iter().copied().peekable();
        for (position, element) in self.container().values().enumerate() {
            if removed.next_if_eq(&position).is_none() {
                tree::push_item(&mut leaves, &mut pending, Kind::Array, (b"", element.into()));
            }
        }
        tree::push_runs(&mut leaves, Kind::Array, &pending);
        self.0 = Node::Tree(Shared::new(Tree::new(Kind::Array, leaves)));
        self.pack_if_small();
    }

    /// Appends to a string, and returns its new length in bytes.
    pub fn append_string(&mut self, suffix: &[u8]) -> usize {
        if let Node::String(bytes) = &mut self.0 {
            Shared::make_mut(bytes).extend_from_slice(suffix);
            return bytes.len();
        }
        let joined = [self.value().as_string().expect("a string"), suffix].concat();
        *self = Value::String(&joined).into();
        joined.len()
    }

    /// The value at a position of a container. Large parts are shared.
    pub fn child(&self, position: usize) -> Document {
        let single = if let Node::Tree(tree) = &self.0 { tree.single(position) } else { None };
        single.cloned().unwrap_or_else(|| self.container().get(position).expect("a position in the container").into())
    }

    /// Appends a member whose name is new to an object.
    pub(super) fn add_member(&mut self, name: &[u8], value: Document) {
        let len = self.container().len();
        self.splice(len..len, Some((name, value)));
    }

    /// Removes a member of an object, if it exists. As in RedisJSON, the last member takes its position.
    pub(super) fn remove_member(&mut self, name: &[u8]) {
        let Some((position, _)) = self.container().find(name) else { return };
        let last = self.container().len() - 1;
        let (last_name, _) = self.container().items_from(last).next().expect("the last member");
        let moved = (position != last).then(|| (last_name.to_vec(), self.child(last)));
        self.splice(last..last + 1, None);
        if let Some((name, value)) = moved {
            self.splice(position..position + 1, Some((&name, value)));
        }
    }

    /// Calls `change` with the value that a sequence of positions leads to.
    pub(super) fn edit(&mut self, location: Location, change: impl FnOnce(&mut Document)) {
        let mut change = Some(change);
        self.edit_each(&[(location, 0)], &mut |value, _, _| change.take().expect("one target")(value));
    }

    /// Calls `change` for each of the sorted targets. A nested value is changed before its container. A run of packed
    /// items is copied only once for all of its targets.
    pub(super) fn edit_each(&mut self, targets: &[Target], change: Change<'_>) {
        debug_assert!(targets.is_sorted());
        self.edit_below(targets, 0, None, change);
    }

    /// Like `edit_each`, for a nested value. The first `depth` positions of every target must lead to this value.
    fn edit_below(&mut self, targets: &[Target], depth: usize, parent: Option<Kind>, change: Change<'_>) {
        let (own, mut inner) = targets.split_at(targets.partition_point(|(location, _)| location.len() == depth));
        while let [(location, _), ..] = inner {
            let kind = self.container().kind();
            let position = location[depth];
            let edit_next = &mut |child: &mut Document| {
                let count = inner.iter().take_while(|(location, _)| location[depth] == inner[0].0[depth]).count();
                child.edit_below(&inner[..count], depth + 1, Some(kind), change);
                inner = &inner[count..];
                inner.first().map(|(location, _)| location[depth])
            };
            if let Node::Tree(tree) = &mut self.0 {
                Shared::make_mut(tree).edit(position, edit_next);
                self.pack_if_small();
            } else {
                *self = self.edited(position, edit_next);
            }
        }
        for (_, number) in own {
            change(self, *number, parent);
        }
    }

    /// Returns a copy of a packed container with `change` applied to its items, starting at `position`.
    fn edited(&self, position: usize, change: ItemChange<'_>) -> Document {
        let Form::Packed { kind, len, items } = self.container().0 else { unreachable!("the container is packed") };
        let (mut leaves, items) = tree::edit_run(kind, items, 0, position, change);
        if leaves.is_empty() && packed::fits(len.into(), items.len()) {
            return Document(Node::Packed(
                [&packed::header(kind, len.into(), items.len())[..], &items].concat().into(),
            ));
        }
        tree::push_runs(&mut leaves, kind, &items);
        Document(Node::Tree(Shared::new(Tree::new(kind, leaves))))
    }

    fn splice(&mut self, range: Range<usize>, item: Option<NewItem<'_>>) {
        if let Node::Tree(tree) = &mut self.0 {
            Shared::make_mut(tree).splice(range, item);
            self.pack_if_small();
        } else {
            *self = self.spliced(range, item);
        }
    }

    /// Returns a copy of a packed container in which a range of items is replaced by `item`, or removed.
    fn spliced(&self, range: Range<usize>, item: Option<NewItem<'_>>) -> Document {
        let Form::Packed { kind, len, items } = self.container().0 else { unreachable!("the container is packed") };
        let (before, after) = packed::split_around(kind, items, range.start, range.len());
        let new_len = usize::from(len) - range.len() + usize::from(item.is_some());
        let mut name_bytes = Vec::new();
        let value_bytes: Option<&[u8]> = match &item {
            None => Some(&[]),
            Some((name, Document(Node::Packed(value)))) => {
                packed::write_name(&mut name_bytes, kind, name);
                Some(value)
            }
            Some(_) => None,
        };
        if let Some(value_bytes) = value_bytes {
            let size = before.len() + name_bytes.len() + value_bytes.len() + after.len();
            if packed::fits(new_len, size) {
                let parts = [&packed::header(kind, new_len, size)[..], before, &name_bytes, value_bytes, after];
                return Document(Node::Packed(parts.concat().into()));
            }
        }
        let mut leaves = Vec::new();
        tree::push_runs(&mut leaves, kind, items);
        let mut tree = Tree::new(kind, leaves);
        tree.splice(range, item);
        Document(Node::Tree(Shared::new(tree)))
    }

    /// Converts a tree back to the packed form if it has become small. The thresholds are far below those for becoming
    /// a tree, so that a value does not alternate between the forms.
    fn pack_if_small(&mut self) {
        if self.size() <= packed::BYTES_MAX / 4 && self.container().len() <= packed::ITEMS_MAX / 2 {
            *self = Builder::copy_of(self.value());
        }
    }

    pub(super) fn container(&self) -> Container<'_> {
        self.value().as_container().expect("an array or object")
    }
}

/// Copies a packed value or a string, and shares a tree.
impl From<Value<'_>> for Document {
    fn from(value: Value<'_>) -> Document {
        Document(match value {
            Value::Array(Container(Form::Tree(tree))) | Value::Object(Container(Form::Tree(tree))) => {
                Node::Tree(tree.clone())
            }
            Value::String(bytes) if !packed::fits(1, bytes.len()) => Node::String(Shared::new(bytes.to_vec())),
            _ => {
                let mut bytes = Vec::with_capacity(value.size());
                packed::write_value(&mut bytes, value);
                Node::Packed(bytes.into())
            }
        })
    }
}
