//! Items that exist only for programs written against earlier releases.

use crate::base::hash::HashSeed;
use crate::storage::vectors::VectorSet;
use crate::storage::{OwnedEntry, Type};

use super::build::{Head, module_entry};
use super::load::RdbLoader;

pub fn vectors_entry(head: Head<'_>, set: VectorSet) -> OwnedEntry {
    module_entry(head, Type::VectorSet, Box::new(set))
}

#[doc(hidden)]
impl RdbLoader<'_> {
    pub fn seed(&self) -> HashSeed {
        self.hasher().seed()
    }
}
