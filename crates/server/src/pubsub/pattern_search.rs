//! Finds the patterns that match a channel, without trying each pattern.
//!
//! A pattern can match only if the channel starts with its *literal prefix*: the bytes before its first special
//! character. The sorted map of the patterns already is an index by that prefix. After a pattern whose prefix differs
//! from the channel, the search seeks to the next key that could match. Patterns are therefore found in sorted order.

use std::collections::BTreeMap;
use std::ops::Bound;

use smallvec::SmallVec;

use crate::base::glob::{self, Case};

/// The characters that end a literal prefix.
const SPECIAL: [u8; 4] = *b"*?[\\";
/// A seek costs about as much as trying this many patterns, so the search seeks only after so many failed attempts.
const MISSES_PER_SEEK: usize = 8;

/// Calls `visit` for each pattern that matches `channel`. Returns the number of patterns that were tried.
pub(super) fn visit_matches<T>(
    patterns: &BTreeMap<Vec<u8>, T>,
    channel: &[u8],
    mut visit: impl FnMut(&[u8], &T),
) -> usize {
    let mut remaining = patterns.range::<[u8], _>(..);
    let mut tried = 0;
    let mut misses = 0;
    while let Some((pattern, value)) = remaining.next() {
        tried += 1;
        if glob::is_match(pattern, channel, Case::Sensitive) {
            visit(pattern, value);
            continue;
        }
        misses += 1;
        if misses < MISSES_PER_SEEK {
            continue;
        }
        misses = 0;
        let Some(index) = first_difference(pattern, channel) else { continue };
        let Some(key) = next_candidate(&pattern[..=index], channel) else { break };
        remaining = patterns.range::<[u8], _>((Bound::Included(key.as_slice()), Bound::Unbounded));
    }
    tried
}

/// The first index at which the literal prefix of `pattern` differs from `channel`, or exceeds it.
fn first_difference(pattern: &[u8], channel: &[u8]) -> Option<usize> {
    let prefix = pattern.iter().take_while(|byte| !SPECIAL.contains(byte));
    prefix.enumerate().position(|(index, byte)| channel.get(index) != Some(byte))
}

/// The least key that could match `channel`, and sorts after all keys that start with `rejected`. Only the last byte
/// of `rejected` differs from the channel.
fn next_candidate(rejected: &[u8], channel: &[u8]) -> Option<SmallVec<u8, 64>> {
    for (index, rejected_byte) in rejected.iter().enumerate().rev() {
        let possible = SPECIAL.iter().chain(channel.get(index));
        let Some(&byte) = possible.filter(|byte| *byte > rejected_byte).min() else { continue };
        let mut key = SmallVec::from(&rejected[..index]);
        key.push(byte);
        return Some(key);
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::Rng;

    /// A short text of special characters, and of bytes that sort before, between and after them.
    fn text(rng: &mut Rng) -> Vec<u8> {
        let alphabet = b"\0\0*000?AAA[\\]aaa\xff";
        (0..rng.below(6)).map(|_| alphabet[rng.below(alphabet.len() as u64) as usize]).collect()
    }

    #[test]
    fn the_search_finds_the_same_patterns_in_the_same_order_as_trying_each() {
        let mut rng = Rng::new(1);
        for count in [0, 5, 50, 500, 3000] {
            let patterns: BTreeMap<_, _> = (0..count).map(|_| (text(&mut rng), ())).collect();
            for _ in 0..500 {
                let channel = text(&mut rng);
                let mut found = Vec::new();
                visit_matches(&patterns, &channel, |pattern, ()| found.push(pattern.to_vec()));
                let expected = patterns.keys().filter(|pattern| glob::is_match(pattern, &channel, Case::Sensitive));
                assert!(found.iter().eq(expected), "{}", channel.escape_ascii());
            }
        }
    }

    #[test]
    fn patterns_with_other_prefixes_are_skipped() {
        let patterns: BTreeMap<_, _> = (0..100_000).map(|room| (format!("room:{room}:*").into_bytes(), ())).collect();
        for (channel, expected) in [("room:54321:chat", 1), ("room:", 0), ("user:7", 0), ("", 0)] {
            let mut found = 0;
            let tried = visit_matches(&patterns, channel.as_bytes(), |_, ()| found += 1);
            assert_eq!(found, expected);
            assert!(tried < 150, "{channel}: {tried}");
        }
    }
}
