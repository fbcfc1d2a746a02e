//! Selects keys by prefix, for `migrate --copy` and `cluster restore`. Part of the format of the copy's progress file.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct KeyFilter {
    pub(super) prefixes: BTreeSet<String>,
    pub(super) excluded_prefixes: BTreeSet<String>,
}

impl KeyFilter {
    pub(super) fn new(prefixes: &[String], excluded_prefixes: &[String]) -> KeyFilter {
        let set = |prefixes: &[String]| prefixes.iter().cloned().collect();
        KeyFilter { prefixes: set(prefixes), excluded_prefixes: set(excluded_prefixes) }
    }

    pub(super) fn has_key(&self, key: &[u8]) -> bool {
        let matches = |prefix: &String| key.starts_with(prefix.as_bytes());
        (self.prefixes.is_empty() || self.prefixes.iter().any(matches)) && !self.excluded_prefixes.iter().any(matches)
    }

    pub(super) fn selects_all(&self) -> bool {
        self.prefixes.is_empty() && self.excluded_prefixes.is_empty()
    }
}
