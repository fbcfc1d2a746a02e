//! Hints by which a copy gives even the first hash of each sorted or sticky template that template again. The hashes are stored
//! in full, so other servers can ignore the hints.
//!
//! In an RDB file, a hint is an AUX field that precedes that hash. Its value is a list of `Shape::names_hash`, in
//! hexadecimal and separated by spaces. The letter `s` precedes that of a sticky template. Among commands, the hint is the case of the command's name
//! (`resp/spelling.rs`).

use std::collections::BTreeSet;
use std::sync::atomic::Ordering::Relaxed;

use super::{HAS_STICKY, SEEN_MIN, SEEN_STICKY, Shape, Template, TemplateKind, lock, totals};
use crate::base::HashSeed;
use crate::storage::EntryRef;

/// The name of the AUX field.
pub const TEMPLATE_HINT_FIELD: &[u8] = b"russet-templates";

/// The templates for which one file has hints.
#[derive(Default)]
pub struct TemplateHints {
    written: BTreeSet<u64>,
    written_sticky: BTreeSet<u64>,
}

impl TemplateHints {
    /// The hint that must precede these entries. None if they have no further template.
    pub fn before<'e>(&mut self, entries: impl Iterator<Item = EntryRef<'e>>) -> Option<String> {
        let (template_count, _) = totals();
        if template_count == 0 {
            return None;
        }
        let mut words = Vec::new();
        for (template, _) in entries.filter_map(Template::of_entry) {
            let Shape { kind, names_hash } = template.shape;
            if matches!(kind, TemplateKind::Sorted) && self.written.insert(names_hash) {
                words.push(format!("{names_hash:x}"));
            }
            if template.is_sticky() && self.written_sticky.insert(names_hash) {
                words.push(format!("s{names_hash:x}"));
            }
        }
        (!words.is_empty()).then(|| words.join(" "))
    }
}

/// The templates whose hints a reader follows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HintScope {
    All,
    /// Only sticky templates, because RESTORE cannot announce any other.
    Sticky,
}

/// Makes the next hash of each shape in `hint` create its template. Malformed words are ignored.
pub fn expect_templates(hint: &str, scope: HintScope, seed: HashSeed) {
    let mut known = lock();
    let known = known.get_or_insert_default();
    for word in hint.split(' ') {
        let sticky_digits = word.strip_prefix('s');
        if scope == HintScope::Sticky && sticky_digits.is_none() {
            continue;
        }
        let Ok(names_hash) = u64::from_str_radix(sticky_digits.unwrap_or(word), 16) else { continue };
        // Even an existing template needs the count, because it may be freed before its next hash is loaded.
        if sticky_digits.is_none() {
            *known.occurrences(Shape { kind: TemplateKind::Sorted, names_hash }) = SEEN_MIN;
            continue;
        }
        // This server's limits decide whether the hashes are small.
        for kind in [TemplateKind::Sorted, TemplateKind::Table(seed)] {
            *known.occurrences(Shape { kind, names_hash }) = SEEN_STICKY;
        }
        HAS_STICKY.store(true, Relaxed);
    }
}
