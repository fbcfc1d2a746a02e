//! Converts small hashes to templates automatically, for `hash-min-template-entries` and related directives.

use crate::base::texts::Texts;
use crate::config::Config;
use crate::storage::template::{HeldTemplate, compare_names};
use crate::storage::{Encoding, EntryMut, NewValue, OwnedEntry, Type};

use super::hash::{HashRef, template_value};

/// The numbers of fields with which a hash is converted. A minimum of zero converts none, and a maximum of zero is no
/// limit.
#[derive(Clone, Copy, Debug)]
pub struct TemplateRange {
    min: u64,
    max: u64,
}

impl TemplateRange {
    /// The range for HSET and HMSET.
    #[inline]
    pub fn for_writes(config: &Config) -> TemplateRange {
        TemplateRange { min: config.hash_min_template_entries as u64, max: config.hash_max_template_entries }
    }

    /// The range for files and RESTORE.
    pub fn for_loading(config: &Config) -> TemplateRange {
        let min = config.hash_rdb_load_min_template_entries;
        let max = config.hash_rdb_load_max_template_entries;
        TemplateRange { min: min as u64, max: max as u64 }
    }

    /// Converts a packed hash without expiries if it is within the range, and many hashes have had its field names.
    #[inline]
    pub fn apply(self, entry: &mut EntryMut<'_>) {
        if self.min > 0
            && entry.encoding() == Encoding::Packed
            && let Some((_held, value)) = HashRef::of(entry.read()).and_then(|hash| self.convert(hash))
        {
            entry.replace_value(Type::Hash, NewValue::Bytes(Encoding::Template, &value));
        }
    }

    fn convert(self, hash: HashRef<'_>) -> Option<(HeldTemplate, Vec<u8>)> {
        let count = hash.len() as u64;
        if count < self.min || self.max > 0 && count > self.max {
            return None;
        }
        let mut digits = itoa::Buffer::new();
        let mut pairs: Vec<_> = hash
            .iter()
            .map(|field| [field.name, field.value].map(|text| text.as_bytes(&mut digits).to_vec()))
            .collect();
        pairs.sort_unstable_by(|[one, _], [other, _]| compare_names(one, other));
        let template = HeldTemplate::recognize(pairs.iter().map(|[name, _]| &name[..]))?;
        let value = template_value(&template, pairs.iter().map(|[_, value]| &value[..]));
        Some((template, value))
    }
}

/// Passes a hash of alternating names and values to `create`, if many hashes have had these names in template order.
pub fn entry_with_template(pairs: &Texts, create: impl FnOnce(NewValue<'_>) -> OwnedEntry) -> Option<OwnedEntry> {
    let template = HeldTemplate::recognize(pairs.iter().step_by(2))?;
    let value = template_value(&template, pairs.iter().skip(1).step_by(2));
    Some(create(NewValue::Bytes(Encoding::Template, &value)))
}
