//! The sets of field names that a connection has prepared for HIMPORT.

use std::collections::BTreeMap;

use crate::storage::Shared;
use crate::storage::template::compare_names;

/// The fieldsets of a connection by their names.
pub(crate) type Fieldsets = BTreeMap<Vec<u8>, Shared<Fieldset>>;

/// Field names in template order, each with the index of its value in a request.
#[derive(Debug)]
pub struct Fieldset {
    fields: Vec<(Box<[u8]>, u32)>,
    /// The memory usage, in bytes.
    pub(crate) memory_bytes: usize,
}

impl Fieldset {
    /// Creates a fieldset from `names`. Returns None if a name occurs twice.
    pub fn new(names: &[&[u8]]) -> Option<Fieldset> {
        let mut fields: Vec<(Box<[u8]>, u32)> = names.iter().map(|name| (*name).into()).zip(0..).collect();
        fields.sort_unstable_by(|a, b| compare_names(&a.0, &b.0));
        let differ = fields.windows(2).all(|pair| pair[0].0 != pair[1].0);
        let memory_bytes = fields.iter().map(|(name, _)| name.len() + size_of::<(Box<[u8]>, u32)>()).sum();
        differ.then_some(Fieldset { fields, memory_bytes })
    }

    /// Number of names.
    #[allow(clippy::len_without_is_empty)]
    pub fn len(&self) -> usize {
        self.fields.len()
    }

    /// The names in order, each with its value.
    pub fn pairs<'a>(&'a self, values: &'a [&'a [u8]]) -> impl Iterator<Item = (&'a [u8], &'a [u8])> + Clone {
        self.fields.iter().map(|(name, place)| (&**name, values[*place as usize]))
    }
}
