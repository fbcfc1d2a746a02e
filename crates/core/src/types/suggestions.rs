//! The suggestion dictionaries of RediSearch (`trietype0`): weighted texts that are found by a prefix, ignoring case.
//!
//! The entries are sorted by their lowercase form, in pages that clones share.

mod matching;

use std::collections::BinaryHeap;

use crate::storage::mover::NodePlace;
use crate::storage::{EntryRef, FieldReader, FieldWriter, ModuleValue, Mover, Shared, Type};

use super::module::{self, ModuleType};

const PAGE_ENTRIES_MAX: usize = 128;
/// A text must have fewer characters than this.
const TEXT_CHARS_LIMIT: usize = 256;
/// The weight of a text that equals the prefix.
const EXACT_WEIGHT: f32 = 2_147_483_648.0;

#[derive(Clone, Default)]
pub struct Suggestions {
    /// No page is empty.
    pages: Shared<Vec<Shared<Vec<Suggestion>>>>,
    len: usize,
    heap_bytes: usize,
}

#[derive(Clone)]
pub struct Suggestion {
    /// The lowercase text, the text unless it is the same, and the payload.
    bytes: Box<[u8]>,
    text: std::ops::Range<u16>,
    folded_len: u16,
    weight: f32,
}

pub(super) fn module_type() -> ModuleType {
    ModuleType { rdb_id: module::rdb_id(Type::Suggestions.name(), 1), version_max: 2, load }
}

impl Suggestions {
    /// The entry's value, if it is a suggestion dictionary.
    pub fn of(entry: EntryRef<'_>) -> Option<&Suggestions> {
        module::read(entry)
    }

    pub fn count(&self) -> usize {
        self.len
    }

    /// Sets the weight of a text, or with `increments` adds to it. An empty payload keeps the old one. Returns false if
    /// the text is ignored, because it is empty or too long.
    pub fn add(&mut self, text: &[u8], weight: f32, increments: bool, payload: &[u8]) -> bool {
        if text.len() > 4 * TEXT_CHARS_LIMIT || !(1..TEXT_CHARS_LIMIT).contains(&chars(text)) {
            return false;
        }
        let folded = fold(text);
        let (page, at) = self.seek(|entry| entry.order() < (folded.as_bytes(), text));
        let old = self.pages.get(page).and_then(|page| page.get(at)).filter(|entry| entry.text() == text);
        let old_weight = if increments { old.map_or(0.0, |old| old.weight) } else { 0.0 };
        let weight = weight + old_weight;
        let payload = if payload.is_empty() { old.map_or(payload, Suggestion::payload) } else { payload };
        let own = if text == folded.as_bytes() { &[][..] } else { text };
        let folded_len = folded.len() as u16;
        let end = (folded.len() + own.len()) as u16;
        let bytes = [folded.as_bytes(), own, payload].concat().into();
        let entry = Suggestion { bytes, text: end - text.len() as u16..end, folded_len, weight };
        let replaced = old.map(Suggestion::memory_bytes);
        self.heap_bytes = self.heap_bytes + entry.memory_bytes() - replaced.unwrap_or(0);
        let pages = self.pages.make_mut();
        if pages.is_empty() {
            pages.push(Shared::default());
        }
        let entries = pages[page].make_mut();
        if replaced.is_some() {
            entries[at] = entry;
            return true;
        }
        entries.insert(at, entry);
        self.len += 1;
        if entries.len() == PAGE_ENTRIES_MAX {
            let upper = entries.split_off(PAGE_ENTRIES_MAX / 2);
            entries.shrink_to_fit();
            pages.insert(page + 1, Shared::new(upper));
        }
        true
    }

    /// Returns whether the text existed.
    pub fn remove(&mut self, text: &[u8]) -> bool {
        let folded = fold(text);
        let (page, at) = self.seek(|entry| entry.order() < (folded.as_bytes(), text));
        if self.pages.get(page).and_then(|page| page.get(at)).is_none_or(|entry| entry.text() != text) {
            return false;
        }
        let pages = self.pages.make_mut();
        let entries = pages[page].make_mut();
        self.heap_bytes -= entries.remove(at).memory_bytes();
        self.len -= 1;
        shrink_if_half_empty(entries);
        if entries.is_empty() {
            pages.remove(page);
        } else if page > 0 && pages[page - 1].len() + pages[page].len() <= PAGE_ENTRIES_MAX / 2 {
            let mut merged = pages.remove(page);
            pages[page - 1].make_mut().append(merged.make_mut());
        }
        shrink_if_half_empty(pages);
        true
    }

    /// The best `count` completions of a prefix with their scores, best first. With `is_fuzzy`, the prefix may have one
    /// wrong, missing or extra character.
    pub fn complete(&self, prefix: &[u8], is_fuzzy: bool, count: usize) -> Vec<(&Suggestion, f32)> {
        let folded = fold(prefix);
        let lower = String::from_utf8_lossy(prefix).to_lowercase();
        let ranges = if is_fuzzy { self.fuzzy_matches(&folded) } else { self.exact_matches(&folded) };
        // The top of the heap is the worst result.
        let mut best = BinaryHeap::new();
        for range in ranges {
            for (position, entry) in self.entries_in(range) {
                let is_edited = is_fuzzy && !entry.folded().starts_with(folded.as_bytes());
                let weight = if entry.text() == lower.as_bytes() { EXACT_WEIGHT } else { entry.weight };
                let weight = if is_edited { (f64::from(weight) * (-2f64).exp()) as f32 } else { weight };
                let length_difference = chars(entry.text()).abs_diff(prefix.len());
                let score = (f64::from(weight) / (1.0 + length_difference as f64).sqrt()) as f32;
                // Ordered like the negated score.
                let rank = !(score.to_bits() as i32 ^ ((score.to_bits() as i32 >> 31) as u32 >> 1) as i32);
                if best.len() < count || best.peek().is_some_and(|worst: &(i32, _, _)| rank < worst.0) {
                    best.push((rank, position, score.to_bits()));
                }
                if best.len() > count {
                    best.pop();
                }
            }
        }
        let best = best.into_sorted_vec();
        best.into_iter().map(|(_, position, score)| (self.entry_at(position), f32::from_bits(score))).collect()
    }

    /// The page and the index of the first entry that is not `is_before`, or the end of the last page.
    fn seek(&self, is_before: impl Fn(&Suggestion) -> bool) -> (usize, usize) {
        let page = self.pages.partition_point(|page| page.last().is_some_and(&is_before));
        let page = page.min(self.pages.len().saturating_sub(1));
        (page, self.pages.get(page).map_or(0, |entries| entries.partition_point(is_before)))
    }

    fn iter(&self) -> impl Iterator<Item = &Suggestion> {
        self.pages.iter().flat_map(|page| page.iter())
    }
}

impl Suggestion {
    pub fn text(&self) -> &[u8] {
        &self.bytes[self.text.start.into()..self.text.end.into()]
    }

    /// Empty if there is none.
    pub fn payload(&self) -> &[u8] {
        &self.bytes[self.text.end.into()..]
    }

    fn folded(&self) -> &[u8] {
        &self.bytes[..self.folded_len.into()]
    }

    fn order(&self) -> (&[u8], &[u8]) {
        (self.folded(), self.text())
    }

    fn memory_bytes(&self) -> usize {
        size_of::<Suggestion>() + self.bytes.len()
    }
}

impl ModuleValue for Suggestions {
    fn clone_shared(&self) -> Box<dyn ModuleValue> {
        Box::new(self.clone())
    }

    fn memory_bytes(&self) -> usize {
        size_of::<Suggestions>() + self.heap_bytes
    }

    fn free_effort(&self) -> usize {
        self.len
    }

    fn defragment(&mut self, cursor: NodePlace, mover: &mut Mover) -> Option<NodePlace> {
        if cursor == NodePlace::default() {
            let pages = self.pages.relocate(mover)?;
            mover.relocate_vec(pages);
        }
        let pages = self.pages.get_mut()?;
        if let Some(page) = pages.get_mut(cursor.tree as usize)?.relocate(mover) {
            mover.relocate_vec(page);
            for entry in page {
                mover.relocate_slice(&mut entry.bytes);
            }
        }
        cursor.after(None, pages.len() as u32)
    }

    fn box_mover(&self) -> Option<fn(&mut Mover, &mut Box<dyn ModuleValue>)> {
        Some(Mover::relocate_module::<Self>)
    }

    fn digest(&self, visit: &mut dyn FnMut(&[&[u8]])) {
        for entry in self.iter() {
            visit(&[entry.text(), &entry.weight.to_le_bytes(), entry.payload()]);
        }
    }

    fn save(&self, out: &mut dyn FieldWriter) {
        out.number(self.len as u64);
        for entry in self.iter() {
            out.string(&[entry.text(), b"\0"].concat());
            out.double(entry.weight.into());
            out.string(&[entry.payload(), b"\0"].concat());
            out.end_element();
        }
    }
}

/// Version 1 added the payload, and version 2 a count of documents that suggestions do not use. Each string has one
/// extra byte.
fn load(fields: &mut dyn FieldReader, version: u64, _: u64) -> Result<Box<dyn ModuleValue>, &'static str> {
    let mut suggestions = Suggestions::default();
    let mut text = Vec::new();
    let mut payload = Vec::new();
    for _ in 0..fields.number()? {
        let text = fields.string(&mut text)?.split_last().map_or(&[][..], |parts| parts.1);
        let weight = fields.double()?;
        let payload = if version >= 1 { fields.string(&mut payload)?.split_last() } else { None };
        if version >= 2 {
            fields.number()?;
        }
        let increments = false;
        suggestions.add(text, weight as f32, increments, payload.map_or(&[], |parts| parts.1));
    }
    Ok(Box::new(suggestions))
}

fn shrink_if_half_empty<T>(items: &mut Vec<T>) {
    if items.len() < items.capacity() / 2 {
        items.shrink_to(items.len() + items.len() / 4);
    }
}

fn fold(text: &[u8]) -> String {
    // `to_lowercase` keeps the final sigma, and adds a combining dot to the Turkish letter.
    let simplify = |character: char| match character {
        'ς' => 'σ',
        'İ' => 'i',
        other => other,
    };
    String::from_utf8_lossy(text).chars().map(simplify).flat_map(char::to_lowercase).collect()
}

fn chars(text: &[u8]) -> usize {
    if text.is_ascii() { text.len() } else { String::from_utf8_lossy(text).chars().count() }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::base::Rng;

    fn edits(a: &[char], b: &[char]) -> usize {
        let (Some((x, a_rest)), Some((y, b_rest))) = (a.split_first(), b.split_first()) else {
            return a.len() + b.len();
        };
        if x == y {
            edits(a_rest, b_rest)
        } else {
            1 + edits(a_rest, b_rest).min(edits(a, b_rest)).min(edits(a_rest, b))
        }
    }

    #[test]
    fn completions_are_the_texts_with_a_close_prefix() {
        let (mut rng, mut suggestions, mut model) = (Rng::new(1), Suggestions::default(), BTreeSet::new());
        let mut word = || -> String {
            (0..=rng.next_u64() % 5).map(|_| ['a', 'A', 'b', 'é'][rng.next_u64() as usize % 4]).collect()
        };
        for round in 0..1500 {
            let (added, removed) = (word(), word());
            suggestions.add(added.as_bytes(), 1.0, true, b"");
            model.insert(added);
            assert_eq!(
                (suggestions.remove(removed.as_bytes()), suggestions.count()),
                (model.remove(&removed), model.len())
            );
            if round % 25 < 2 {
                let (prefix, edits_max) = (word(), round % 25);
                let letters = |text: &str| text.to_lowercase().chars().collect::<Vec<_>>();
                let is_close =
                    |text: Vec<char>| (0..=text.len()).any(|len| edits(&letters(&prefix), &text[..len]) <= edits_max);
                let found = suggestions.complete(prefix.as_bytes(), edits_max == 1, usize::MAX);
                assert!(found.is_sorted_by(|a, b| a.1 >= b.1));
                let expected: BTreeSet<_> =
                    model.iter().filter(|text| is_close(letters(text))).map(String::as_bytes).collect();
                assert_eq!(found.iter().map(|found| found.0.text()).collect::<BTreeSet<_>>(), expected, "{prefix}");
                assert_eq!(found.len(), expected.len(), "{prefix}");
            }
        }
        assert!(suggestions.pages.len() > 1);
    }
}
