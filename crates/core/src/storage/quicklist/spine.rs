//! The spine of a quicklist: a counted B+tree of shared nodes. Cloning copies one pointer, and a later write copies the
//! branches on the path to one leaf. The counts allow finding an element by index.

use super::compressed::Compressed;
use super::node::Node;
use crate::storage::mover::{Mover, TreePath};
use crate::storage::shared::Shared;

/// The maximum number of slots or children in a branch. With 64, a leaf occupies 1 KiB, and 16 million nodes need four
/// levels. Tests use a small value to get deep trees from few nodes.
const FANOUT: usize = if cfg!(test) { 8 } else { 64 };
/// A branch with fewer children is merged with a neighbour when both fit into one.
const FANOUT_MIN: usize = FANOUT / 4;
/// The maximum number of slots that one edit may add to a leaf.
const EDIT_GROWTH_MAX: usize = 3;

/// A sequence of nodes.
#[derive(Clone, Debug, Default)]
pub(super) struct Spine {
    root: Option<Child>,
}

/// A node and the number of its elements.
#[derive(Clone, Debug)]
pub(super) struct Slot {
    pub(super) count: u32,
    pub(super) node: Shared<Node>,
}

impl Slot {
    pub(super) fn new(node: Shared<Node>) -> Slot {
        Slot { count: node.count() as u32, node }
    }

    pub(super) fn compress(&mut self) {
        if let Some(node) = Compressed::of(&self.node) {
            self.node = Shared::new(Node::Compressed(Box::new(node)));
        }
    }

    /// Changes the node, copying it first if it is shared or compressed, and updates its count.
    pub(super) fn change<R>(&mut self, change: impl FnOnce(&mut Node) -> R) -> R {
        decompress(&mut self.node);
        let node = self.node.make_mut();
        let result = change(node);
        self.count = node.count() as u32;
        result
    }
}

#[derive(Clone, Debug)]
struct Child {
    elements: usize,
    branch: Shared<Branch>,
}

#[derive(Clone, Debug)]
enum Branch {
    Leaf(Vec<Slot>),
    Inner(Vec<Child>),
}

impl Spine {
    /// The number of elements in all nodes.
    #[inline]
    pub(super) fn elements(&self) -> usize {
        self.root.as_ref().map_or(0, |root| root.elements)
    }

    /// The number of nodes.
    pub(super) fn nodes(&self) -> usize {
        self.root.as_ref().map_or(0, |root| root.branch.nodes())
    }

    /// The node that holds element number `index`, and the element's number within it. `index` must be below
    /// [`Spine::elements`].
    pub(super) fn locate(&self, index: usize) -> (&Shared<Node>, usize) {
        let mut branch = &self.root.as_ref().expect("an index within the spine").branch;
        let mut index = index;
        loop {
            match &**branch {
                Branch::Inner(children) => {
                    let (at, offset) = position(children, index, |child| child.elements);
                    branch = &children[at].branch;
                    index = offset;
                }
                Branch::Leaf(slots) => {
                    let (at, offset) = position(slots, index, |slot| slot.count as usize);
                    return (&slots[at].node, offset);
                }
            }
        }
    }

    /// Calls `change` with the leaf that holds element number `index`, the index of the element's slot in that leaf,
    /// and the element's index within its node. `change` may modify and remove slots, and add up to three. It must not
    /// leave an empty slot.
    pub(super) fn edit<R>(&mut self, index: usize, change: impl FnOnce(&mut Vec<Slot>, usize, usize) -> R) -> R {
        let root = self.root.as_mut().expect("an index within the spine");
        let (result, sibling) = root.branch.make_mut().edit(index, change);
        root.elements = root.branch.elements();
        if let Some(sibling) = sibling {
            *root = Child::new(Branch::Inner(vec![root.clone(), sibling]));
        }
        while let Branch::Inner(children) = &*root.branch
            && let [only] = &children[..]
        {
            *root = only.clone();
        }
        if root.elements == 0 {
            self.root = None;
        }
        result
    }

    /// Defragments the node at the end of this path, and the branches not visited before. Returns the path to the next
    /// node, if any.
    pub(super) fn move_nodes(&mut self, path: TreePath, mover: &mut Mover) -> Option<TreePath> {
        self.root.as_mut()?.move_nodes(path, 0, mover)
    }

    pub(super) fn push_front(&mut self, node: Shared<Node>) {
        let slot = Slot::new(node);
        match self.elements() {
            0 => self.root = Some(Child::new(Branch::Leaf(vec![slot]))),
            _ => self.edit(0, |slots, _, _| slots.insert(0, slot)),
        }
    }

    pub(super) fn push_back(&mut self, node: Shared<Node>) {
        let slot = Slot::new(node);
        match self.elements() {
            0 => self.root = Some(Child::new(Branch::Leaf(vec![slot]))),
            n => self.edit(n - 1, |slots, _, _| slots.push(slot)),
        }
    }

    pub(super) fn pop_front(&mut self) -> Option<Shared<Node>> {
        match self.elements() {
            0 => None,
            _ => Some(self.edit(0, |slots, _, _| slots.remove(0).node)),
        }
    }

    pub(super) fn pop_back(&mut self) -> Option<Shared<Node>> {
        match self.elements() {
            0 => None,
            n => self.edit(n - 1, |slots, _, _| slots.pop()).map(|slot| slot.node),
        }
    }

    /// The heap memory of the branches, assuming that the leaves are full.
    pub(super) fn branch_bytes(&self) -> usize {
        self.nodes() * (size_of::<Slot>() + size_of::<Child>() / FANOUT)
    }

    /// Asserts the counts, the limits of branches and that all leaves are equally deep.
    pub(super) fn check_invariants(&self) {
        if let Some(root) = &self.root {
            assert!(root.elements > 0);
            root.check();
        }
    }
}

impl Child {
    fn new(branch: Branch) -> Child {
        Child { elements: branch.elements(), branch: Shared::new(branch) }
    }

    fn move_nodes(&mut self, path: TreePath, level: u32, mover: &mut Mover) -> Option<TreePath> {
        let branch = if path.is_first(level) { self.branch.relocate(mover)? } else { self.branch.get_mut()? };
        if path.is_first(level) {
            match branch {
                Branch::Leaf(slots) => mover.relocate_vec(slots),
                Branch::Inner(children) => mover.relocate_vec(children),
            }
        }
        let next = match branch {
            Branch::Leaf(slots) => {
                relocate_node(&mut slots.get_mut(path.child(level))?.node, mover);
                None
            }
            Branch::Inner(children) => children.get_mut(path.child(level))?.move_nodes(path, level + 1, mover),
        };
        next.or_else(|| path.next(level, branch.len()))
    }

    /// Checks the subtree's invariants, and returns its height.
    fn check(&self) -> usize {
        assert_eq!(self.elements, self.branch.elements());
        assert!((1..=FANOUT).contains(&self.branch.len()));
        match &*self.branch {
            Branch::Leaf(slots) => {
                for slot in slots {
                    assert_eq!(slot.count as usize, slot.node.count());
                    slot.node.check_invariants();
                }
                0
            }
            Branch::Inner(children) => {
                let heights: Vec<usize> = children.iter().map(Child::check).collect();
                assert!(heights.iter().all(|&height| height == heights[0]));
                heights[0] + 1
            }
        }
    }
}

impl Branch {
    fn len(&self) -> usize {
        match self {
            Branch::Leaf(slots) => slots.len(),
            Branch::Inner(children) => children.len(),
        }
    }

    fn elements(&self) -> usize {
        match self {
            Branch::Leaf(slots) => slots.iter().map(|slot| slot.count as usize).sum(),
            Branch::Inner(children) => children.iter().map(|child| child.elements).sum(),
        }
    }

    fn nodes(&self) -> usize {
        match self {
            Branch::Leaf(slots) => slots.len(),
            Branch::Inner(children) => children.iter().map(|child| child.branch.nodes()).sum(),
        }
    }

    /// See [`Spine::edit`]. Returns a new right sibling if this branch was split.
    fn edit<R>(&mut self, index: usize, change: impl FnOnce(&mut Vec<Slot>, usize, usize) -> R) -> (R, Option<Child>) {
        match self {
            Branch::Leaf(slots) => {
                let (at, offset) = position(slots, index, |slot| slot.count as usize);
                let result = change(slots, at, offset);
                (result, overflow(slots, at, Branch::Leaf))
            }
            Branch::Inner(children) => {
                let (at, offset) = position(children, index, |child| child.elements);
                let child = &mut children[at];
                let (result, sibling) = child.branch.make_mut().edit(offset, change);
                child.elements = child.branch.elements();
                if let Some(sibling) = sibling {
                    children.insert(at + 1, sibling);
                } else if children[at].elements == 0 {
                    children.remove(at);
                } else if children[at].branch.len() < FANOUT_MIN {
                    merge_neighbours(children, at);
                }
                (result, overflow(children, at, Branch::Inner))
            }
        }
    }

    /// Appends all slots or children of `next` to this branch.
    fn absorb(&mut self, next: &Branch) {
        match (self, next) {
            (Branch::Leaf(slots), Branch::Leaf(more)) => slots.extend_from_slice(more),
            (Branch::Inner(children), Branch::Inner(more)) => children.extend_from_slice(more),
            _ => unreachable!("neighbours are equally deep"),
        }
    }
}

/// Replaces a compressed node with its content.
pub(super) fn decompress(node: &mut Shared<Node>) {
    if let Node::Compressed(compressed) = &**node {
        *node = Shared::new(compressed.decompress());
    }
}

/// Defragments a node, unless it is shared.
pub(super) fn relocate_node(node: &mut Shared<Node>, mover: &mut Mover) {
    if let Some(node) = node.relocate(mover) {
        node.relocate_heap(mover);
    }
}

/// Returns the index of the item that contains element `index`, and the element's index within that item. `index` must
/// be less than the total number of elements.
#[inline]
fn position<T>(items: &[T], index: usize, elements: impl Fn(&T) -> usize) -> (usize, usize) {
    let mut rest = index;
    for (at, item) in items.iter().enumerate() {
        let here = elements(item);
        if rest < here {
            return (at, rest);
        }
        rest -= here;
    }
    panic!("an index within the spine");
}

/// Splits `items` if they exceed the capacity of a branch, and returns the new right sibling. A branch that grew at an
/// end is split there, so that pushes produce full branches; one that grew in the middle is halved.
fn overflow<T>(items: &mut Vec<T>, grown_at: usize, branch: fn(Vec<T>) -> Branch) -> Option<Child> {
    let len = items.len();
    assert!(len <= FANOUT + EDIT_GROWTH_MAX);
    if len <= FANOUT {
        return None;
    }
    let cut = if grown_at == 0 {
        len - FANOUT
    } else if grown_at + EDIT_GROWTH_MAX + 1 >= len {
        FANOUT
    } else {
        len / 2
    };
    Some(Child::new(branch(items.split_off(cut))))
}

/// Joins `children[at]` with the neighbour before or after it, if both fit into one branch.
fn merge_neighbours(children: &mut Vec<Child>, at: usize) {
    for left in [at.wrapping_sub(1), at] {
        let Some([a, b]) = children.get(left..).and_then(|rest| rest.first_chunk::<2>()) else {
            continue;
        };
        if a.branch.len() + b.branch.len() > FANOUT {
            continue;
        }
        let right = children.remove(left + 1);
        let child = &mut children[left];
        child.branch.make_mut().absorb(&right.branch);
        child.elements += right.elements;
        return;
    }
}
