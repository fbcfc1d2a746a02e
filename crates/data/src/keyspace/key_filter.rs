//! The key names that a listing may reveal, as the patterns of an ACL user define them.

use crate::base::glob::{self, Case};

/// Admits the names that match any of its glob patterns.
#[derive(Clone, Debug)]
pub struct KeyFilter {
    patterns: Vec<Vec<u8>>,
}

impl KeyFilter {
    pub fn new(patterns: Vec<Vec<u8>>) -> KeyFilter {
        KeyFilter { patterns }
    }

    pub fn admits(&self, key: &[u8]) -> bool {
        self.patterns.iter().any(|pattern| glob::is_match(pattern, key, Case::Sensitive))
    }
}
