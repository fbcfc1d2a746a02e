//! Defragments a document in steps.
//!
//! Every node knows its size, so each has an offset in a depth-first order of the document. A step moves the nodes
//! that begin within one range of offsets. If the document changes between steps, nodes may be skipped or revisited.

use std::ops::Range;

use super::Document;
use super::document::Node;
use super::tree::Child;
use crate::storage::mover::NodePlace;
use crate::storage::{Mover, Shared};

const STEP_BYTES: usize = 32 * 1024;

struct Step<'a> {
    offsets: Range<usize>,
    mover: &'a mut Mover,
}

/// Executes the step at `cursor`, and returns the next cursor.
pub(super) fn step(document: &mut Document, cursor: NodePlace, mover: &mut Mover) -> Option<NodePlace> {
    let start = cursor.tree as usize * STEP_BYTES;
    let mut step = Step { offsets: start..start + STEP_BYTES, mover };
    step.visit_document(document, 0);
    cursor.after(None, document.size().div_ceil(STEP_BYTES) as u32)
}

impl Step<'_> {
    fn visit_document(&mut self, document: &mut Document, offset: usize) {
        match &mut document.0 {
            Node::Tree(tree) => {
                let Some(tree) = self.enter(tree, offset) else { return };
                let names_offset = self.visit_children(&mut tree.items.children, offset);
                self.visit_children(&mut tree.names.children, names_offset);
            }
            _ if !self.offsets.contains(&offset) => {}
            Node::Packed(bytes) => self.mover.relocate_slice(bytes),
            Node::String(string) => {
                if let Some(bytes) = string.relocate(self.mover) {
                    self.mover.relocate_vec(bytes);
                }
            }
        }
    }

    /// Returns the offset after the last child.
    fn visit_children(&mut self, children: &mut Vec<Child>, mut offset: usize) -> usize {
        if self.offsets.contains(&offset) {
            self.mover.relocate_vec(children);
        }
        for child in children {
            let end = offset + child.size();
            let overlaps_step = offset < self.offsets.end && end > self.offsets.start;
            if overlaps_step {
                self.visit_child(child, offset);
            }
            offset = end;
        }
        offset
    }

    fn visit_child(&mut self, child: &mut Child, offset: usize) {
        let begins_in_step = self.offsets.contains(&offset);
        match child {
            Child::Run { items, .. } => {
                if begins_in_step && let Some(bytes) = items.relocate(self.mover) {
                    self.mover.relocate_slice(bytes);
                }
            }
            Child::Single(single) => {
                let Some((name, value)) = self.enter(single, offset) else { return };
                if begins_in_step {
                    self.mover.relocate_slice(name);
                }
                self.visit_document(value, offset);
            }
            Child::Branch(branch) => {
                let Some(branch) = self.enter(branch, offset) else { return };
                self.visit_children(&mut branch.children, offset);
            }
        }
    }

    /// Moves a node if it begins within this step, and returns its content. None if it is shared.
    fn enter<'n, T>(&mut self, node: &'n mut Shared<T>, offset: usize) -> Option<&'n mut T> {
        if self.offsets.contains(&offset) { node.relocate(self.mover) } else { node.get_mut() }
    }
}
