//! Finds the suggestions that start with a prefix, or with a text that differs from it by one edit.
//!
//! The entries that share a prefix are adjacent. The search walks them like a trie, and a binary search finds a child.

use std::ops::Range;

use super::{Suggestion, Suggestions};

/// The position of an entry, or the end of the last page.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Position {
    page: usize,
    index: usize,
}

/// All entries whose lowercase texts start with the same `depth` bytes.
#[derive(Clone, Copy)]
struct Subtree {
    start: Position,
    end: Position,
    depth: usize,
}

impl Suggestions {
    /// The entries whose lowercase text starts with `prefix`.
    pub(super) fn exact_matches(&self, prefix: &str) -> Vec<Range<Position>> {
        let found = self.descend(self.root(), prefix.as_bytes());
        Vec::from_iter(found.map(|found| found.start..found.end))
    }

    /// Like `exact_matches`, but `prefix` may have one wrong, missing or extra character. The ranges are ascending and
    /// disjoint.
    pub(super) fn fuzzy_matches(&self, prefix: &str) -> Vec<Range<Position>> {
        let mut found = Vec::new();
        // The entries that match the characters before `rest` exactly.
        let mut common = self.root();
        let mut rest = prefix;
        loop {
            let (character, after) = rest.split_at(rest.ceil_char_boundary(1));
            if after.is_empty() {
                // The edit may remove the last character, so any continuation matches.
                found.push(common);
                break;
            }
            // The character is extra.
            found.extend(self.descend(common, after.as_bytes()));
            for child in self.children(common) {
                // The character is wrong, or another is missing before it.
                found.extend(self.descend(child, after.as_bytes()));
                found.extend(self.descend(child, rest.as_bytes()));
            }
            let Some(next) = self.descend(common, character.as_bytes()) else { break };
            common = next;
            rest = after;
        }
        // Two subtrees are either disjoint, or one contains the other. Keep only the outermost ones.
        found.sort_unstable_by_key(|subtree| (subtree.start, subtree.depth));
        found.dedup_by(|later, earlier| later.end <= earlier.end);
        found.iter().map(|subtree| subtree.start..subtree.end).collect()
    }

    /// The entries of a range with their positions.
    pub(super) fn entries_in(&self, range: Range<Position>) -> impl Iterator<Item = (Position, &Suggestion)> {
        (range.start.page..=range.end.page).flat_map(move |page| {
            let (first, entries) = self.part_of_page(page, &range);
            (first..).zip(entries).map(move |(index, entry)| (Position { page, index }, entry))
        })
    }

    fn root(&self) -> Subtree {
        let page = self.pages.len().saturating_sub(1);
        let index = self.pages.last().map_or(0, |entries| entries.len());
        Subtree { start: Position::default(), end: Position { page, index }, depth: 0 }
    }

    /// The part of a subtree whose texts continue with `bytes`, unless it is empty.
    fn descend(&self, subtree: Subtree, bytes: &[u8]) -> Option<Subtree> {
        // The texts differ within a few bytes, for which iterators are faster than `memcmp`.
        let compare = |entry: &Suggestion| entry.folded()[subtree.depth..].iter().take(bytes.len()).cmp(bytes);
        let start = self.partition_point(subtree.start..subtree.end, |entry| compare(entry).is_lt());
        if start == subtree.end || compare(self.entry_at(start)).is_ne() {
            return None;
        }
        let end = self.partition_point(start..subtree.end, |entry| compare(entry).is_eq());
        Some(Subtree { start, end, depth: subtree.depth + bytes.len() })
    }

    /// The parts of a subtree, one for each character that its texts continue with.
    fn children(&self, parent: Subtree) -> impl Iterator<Item = Subtree> {
        // Texts that end here come first, and belong to no child.
        let mut start = self.partition_point(parent.start..parent.end, |entry| entry.folded().len() == parent.depth);
        std::iter::from_fn(move || {
            if start == parent.end {
                return None;
            }
            let text = &self.entry_at(start).folded()[parent.depth..];
            // In UTF-8, the leading ones of the first byte give the length of a character outside ASCII.
            let character = &text[..text[0].leading_ones().max(1) as usize];
            let is_in_child =
                |entry: &Suggestion| entry.folded()[parent.depth..].iter().take(character.len()).eq(character);
            let end = self.partition_point(start..parent.end, is_in_child);
            let child = Subtree { start, end, depth: parent.depth + character.len() };
            start = end;
            Some(child)
        })
    }

    /// The first entry of a range that is not `is_before`, or the end of the range. No entry outside it is tested.
    fn partition_point(&self, range: Range<Position>, is_before: impl Fn(&Suggestion) -> bool) -> Position {
        let earlier_pages = &self.pages[range.start.page..range.end.page];
        let skipped = earlier_pages.partition_point(|entries| entries.last().is_some_and(&is_before));
        let page = range.start.page + skipped;
        let (first, entries) = self.part_of_page(page, &range);
        Position { page, index: first + entries.partition_point(is_before) }
    }

    /// The entries of a page that lie in a range, and the index of the first.
    fn part_of_page(&self, page: usize, range: &Range<Position>) -> (usize, &[Suggestion]) {
        let Some(entries) = self.pages.get(page) else { return (0, &[]) };
        let first = if page == range.start.page { range.start.index } else { 0 };
        let end = if page == range.end.page { range.end.index } else { entries.len() };
        (first, &entries[first..end])
    }

    pub(super) fn entry_at(&self, position: Position) -> &Suggestion {
        &self.pages[position.page][position.index]
    }
}
