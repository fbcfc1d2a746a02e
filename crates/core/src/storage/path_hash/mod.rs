//! `PathHash`: an ordered map from binary paths to hashes. No path has an empty hash. A clone shares the nodes of the
//! map, and a later write copies only the leaf that it changes.
//!
//! Deliberately absent: the RDB reader, which is in `types`.

mod bytes;
mod fields;

use std::ops::Bound;

use crate::base::HashSeed;

use super::module::{FieldWriter, ModuleValue};
use super::mover::{Mover, NodePlace};
use super::ordered::OrderedMap;

use bytes::CheapBytes;
pub use fields::PathFields;

#[derive(Clone, Default)]
pub struct PathHash {
    paths: OrderedMap<CheapBytes, PathFields>,
    /// The memory of the paths and their fields, outside of the map's nodes.
    content_bytes: usize,
    /// Bit `n` is set once a path has had a length of `n`, modulo 64. Prefixes of other lengths need no lookup.
    path_lengths: u64,
}

/// How the fields of a path are stored.
#[derive(Clone, Copy, Debug)]
pub struct FieldSettings {
    /// The maximum number of packed fields.
    pub packed_count_max: usize,
    /// The maximum length of a packed name or value.
    pub packed_bytes_max: usize,
    pub seed: HashSeed,
}

impl PathHash {
    /// The number of paths.
    pub fn len(&self) -> usize {
        self.paths.len()
    }

    pub fn is_empty(&self) -> bool {
        self.paths.is_empty()
    }

    pub fn get(&self, path: &[u8]) -> Option<&PathFields> {
        self.paths.get(path)
    }

    /// All paths in order.
    pub fn iter(&self) -> impl Iterator<Item = (&[u8], &PathFields)> {
        self.paths.iter().map(|(path, fields)| (&**path, fields))
    }

    /// The paths that begin with `prefix`, in order. `after` must begin with it too.
    pub fn with_prefix<'a>(
        &'a self,
        prefix: &'a [u8],
        after: Option<&[u8]>,
    ) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        let from = after.map_or(Bound::Included(prefix), Bound::Excluded);
        self.paths.iter_from(from).map(|(path, _)| &**path).take_while(move |path| path.starts_with(prefix))
    }

    /// The paths with which `query` begins, longest first.
    pub fn prefixes_of<'a>(&'a self, query: &'a [u8]) -> impl Iterator<Item = (&'a [u8], &'a PathFields)> {
        let mut bound = Some(query);
        // Each lookup finds another stored path, so a long query alone causes no more of them.
        std::iter::from_fn(move || {
            loop {
                let longest = self.longest_candidate(bound?)?;
                let (path, fields) = self.paths.at_or_before(longest)?;
                let common = path.iter().zip(longest).take_while(|(left, right)| left == right).count();
                if common == path.len() {
                    bound = common.checked_sub(1).map(|len| &query[..len]);
                    return Some((&**path, fields));
                }
                bound = Some(&query[..common]);
            }
        })
    }

    /// The longest prefix of `query` that has the length of some path, according to `path_lengths`.
    fn longest_candidate<'a>(&self, query: &'a [u8]) -> Option<&'a [u8]> {
        // The rotation moves the bit of the query's length to the top, and those of shorter lengths below it.
        let lengths = self.path_lengths.rotate_left(63 - (query.len() % 64) as u32);
        let len = query.len().checked_sub(lengths.leading_zeros() as usize)?;
        Some(&query[..len])
    }

    /// Sets fields from alternating names and values, of which there must be some. Returns the number of new fields.
    pub fn set(&mut self, path: &[u8], pairs: &[&[u8]], settings: FieldSettings) -> usize {
        debug_assert!(pairs.len() >= 2);
        if let Some(fields) = self.paths.get_mut(path) {
            self.content_bytes -= fields.memory_bytes();
            let created = fields.set(pairs, settings);
            self.content_bytes += fields.memory_bytes();
            return created;
        }
        let mut fields = PathFields::new();
        let created = fields.set(pairs, settings);
        self.insert(path, fields);
        created
    }

    /// Adds a path that does not exist yet, with at least one field.
    pub(crate) fn insert(&mut self, path: &[u8], fields: PathFields) {
        let path = CheapBytes::from(path.to_vec());
        self.path_lengths |= 1 << (path.len() % 64);
        self.content_bytes += path.memory_bytes() + fields.memory_bytes();
        self.paths.insert(path, fields);
    }

    /// Removes fields, and with the last one their path. Returns the number of removed fields.
    pub fn remove_fields(&mut self, path: &[u8], names: &[&[u8]]) -> usize {
        let Some(fields) = self.paths.get_mut(path) else { return 0 };
        self.content_bytes -= fields.memory_bytes();
        let removed = fields.remove(names);
        self.content_bytes += fields.memory_bytes();
        if fields.is_empty() {
            self.remove(path);
        }
        removed
    }

    /// Removes a path. Returns whether it existed.
    pub fn remove(&mut self, path: &[u8]) -> bool {
        let Some(fields) = self.paths.remove(path) else { return false };
        self.content_bytes -= CheapBytes::memory_bytes_of(path.len()) + fields.memory_bytes();
        true
    }

    /// Removes the paths that begin with `prefix`. Returns their number.
    pub fn remove_with_prefix(&mut self, prefix: &[u8]) -> usize {
        let mut removed = 0;
        while let Some((path, _)) = self.paths.iter_from(Bound::Included(prefix)).next()
            && path.starts_with(prefix)
        {
            self.remove(&path.clone());
            removed += 1;
        }
        removed
    }

    /// Asserts that the paths are in order, that each has fields, and that the sizes add up.
    pub fn check_invariants(&self) {
        self.paths.check_invariants();
        assert!(self.paths.iter().all(|(_, fields)| !fields.is_empty()));
        assert!(self.paths.iter().all(|(path, _)| self.path_lengths >> (path.len() % 64) & 1 == 1));
        let sizes = self.paths.iter().map(|(path, fields)| path.memory_bytes() + fields.memory_bytes());
        assert_eq!(self.content_bytes, sizes.sum::<usize>());
    }
}

impl ModuleValue for PathHash {
    fn clone_shared(&self) -> Box<dyn ModuleValue> {
        Box::new(self.clone())
    }

    fn memory_bytes(&self) -> usize {
        size_of::<PathHash>() + self.paths.memory_bytes() + self.content_bytes
    }

    fn free_effort(&self) -> usize {
        /// A segment of a large hash takes about this much.
        const SEGMENT_BYTES: usize = 1024;
        self.len() + self.content_bytes / SEGMENT_BYTES
    }

    fn defragment(&mut self, cursor: NodePlace, mover: &mut Mover) -> Option<NodePlace> {
        let mut has_more_fields = false;
        let next = self.paths.move_nodes(cursor.path, 1, mover, |path, fields, mover| {
            path.defragment(mover);
            has_more_fields = fields.defragment(mover);
        });
        if has_more_fields { Some(cursor) } else { cursor.after(next, 1) }
    }

    fn box_mover(&self) -> Option<fn(&mut Mover, &mut Box<dyn ModuleValue>)> {
        Some(Mover::relocate_module::<PathHash>)
    }

    fn digest(&self, visit: &mut dyn FnMut(&[&[u8]])) {
        for (path, fields) in self.iter() {
            fields.for_each(|name, value| visit(&[path, name, value]));
        }
    }

    /// Writes the fields of Valkey's RDB type 23.
    fn save(&self, out: &mut dyn FieldWriter) {
        out.number(self.len() as u64);
        for (path, fields) in self.iter() {
            out.string(path);
            out.number(fields.len() as u64);
            fields.for_each(|name, value| {
                out.string(name);
                out.string(value);
                out.end_element();
            });
        }
    }
}
