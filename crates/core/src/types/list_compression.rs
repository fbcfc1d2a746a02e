//! `list-compress-depth`.

use crate::storage::{EntryMut, Object};

/// Compresses the nodes of a list that `added` new elements have pushed more than `depth` nodes away from its ends.
/// A depth of zero compresses nothing.
#[inline]
pub fn compress_list(entry: &mut EntryMut<'_>, depth: usize, added: usize) {
    if depth > 0
        && let Some(Object::List(list)) = entry.object_mut()
    {
        // An insertion can split a node, and so add two.
        list.compress_interior(depth, added + 1);
    }
}
