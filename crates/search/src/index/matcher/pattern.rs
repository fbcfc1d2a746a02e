//! Patterns that match many terms: prefixes, suffixes, infixes, wildcards and fuzzy terms.

use memchr::memmem::Finder;

use crate::arguments::check_limit;
use crate::query::Pattern;
use crate::resp::CommandError;

/// The maximum length of a wildcard pattern. Matching takes time proportional to the lengths of both pattern and term.
pub(crate) const WILDCARD_BYTES_MAX: usize = 256;
/// The maximum length of a fuzzy term.
const FUZZY_BYTES_MAX: usize = 256;

pub(crate) enum TermPattern {
    Prefix(Vec<u8>),
    Suffix(Vec<u8>),
    Infix(Box<Finder<'static>>),
    /// The literal prefix, and the rest of the pattern.
    Wildcard(Vec<u8>, Vec<Symbol>),
    /// A word, and the maximum edit distance.
    Fuzzy(Vec<u8>, usize),
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Symbol {
    Byte(u8),
    AnyCharacter,
    AnyText,
}

impl TermPattern {
    /// Compiles a pattern. None for an exact term, which needs no matching.
    pub(crate) fn compile(pattern: &Pattern) -> Result<Option<TermPattern>, CommandError> {
        Ok(Some(match pattern {
            Pattern::Exact(_) => return Ok(None),
            Pattern::Prefix(prefix) => TermPattern::Prefix(prefix.clone()),
            Pattern::Suffix(suffix) => TermPattern::Suffix(suffix.clone()),
            Pattern::Infix(infix) => TermPattern::Infix(Box::new(Finder::new(infix).into_owned())),
            Pattern::Wildcard(text) if text.len() > WILDCARD_BYTES_MAX => {
                return Err(CommandError::err(format!("Wildcard pattern is longer than {WILDCARD_BYTES_MAX} bytes")));
            }
            Pattern::Wildcard(text) => parse_wildcard(text),
            Pattern::Fuzzy(word, edits) => {
                check_limit(word.len(), FUZZY_BYTES_MAX, "bytes in a fuzzy term")?;
                TermPattern::Fuzzy(word.clone(), *edits)
            }
        }))
    }

    /// The bytes that every matching term starts with.
    pub(crate) fn prefix(&self) -> &[u8] {
        match self {
            TermPattern::Prefix(prefix) | TermPattern::Wildcard(prefix, _) => prefix,
            TermPattern::Suffix(_) | TermPattern::Infix(_) | TermPattern::Fuzzy(..) => &[],
        }
    }

    /// Whether a term matches the pattern. The empty term never does.
    pub(crate) fn matches(&self, term: &[u8]) -> bool {
        match self {
            _ if term.is_empty() => false,
            TermPattern::Prefix(prefix) => term.starts_with(prefix),
            TermPattern::Suffix(suffix) => term.ends_with(suffix),
            TermPattern::Infix(finder) => finder.find(term).is_some(),
            TermPattern::Wildcard(prefix, symbols) => {
                term.strip_prefix(&prefix[..]).is_some_and(|rest| matches_wildcard(symbols, rest))
            }
            TermPattern::Fuzzy(word, edits) => is_within_edits(word, term, *edits),
        }
    }

    /// The estimated time of `matches`, including the access to the term.
    pub(crate) fn cost_ns(&self, term: &[u8]) -> usize {
        match self {
            TermPattern::Wildcard(_, symbols) => 20 + term.len() * (1 + symbols.len() / 4),
            TermPattern::Fuzzy(word, edits) => 20 + ((8 + word.len().min(term.len()) / 4) << (2 * edits.min(&4))),
            _ => 20 + term.len() / 8,
        }
    }
}

fn parse_wildcard(mut text: &[u8]) -> TermPattern {
    let mut prefix = Vec::new();
    let mut symbols = Vec::new();
    while let Some(&byte) = text.split_off_first() {
        let symbol = match byte {
            b'*' => Symbol::AnyText,
            b'?' => Symbol::AnyCharacter,
            b'\\' => Symbol::Byte(*text.split_off_first().unwrap_or(&byte)),
            _ => Symbol::Byte(byte),
        };
        match symbol {
            Symbol::Byte(byte) if symbols.is_empty() => prefix.push(byte),
            _ => symbols.push(symbol),
        }
    }
    TermPattern::Wildcard(prefix, symbols)
}

/// Whether `text` matches the wildcard pattern `symbols`. On a mismatch, it is enough to backtrack to the last `*` and
/// let it match one more character.
fn matches_wildcard(mut symbols: &[Symbol], mut text: &[u8]) -> bool {
    let mut retry = None;
    loop {
        (symbols, text) = match (symbols, text) {
            ([], []) | ([Symbol::AnyText], _) => return true,
            ([Symbol::AnyText, rest @ ..], _) => *retry.insert((rest, text)),
            ([Symbol::AnyCharacter, rest @ ..], [_, ..]) => (rest, after_character(text)),
            ([Symbol::Byte(expected), rest @ ..], [byte, tail @ ..]) if byte == expected => (rest, tail),
            _ => match retry {
                Some((rest, text @ [_, ..])) => *retry.insert((rest, after_character(text))),
                _ => return false,
            },
        };
    }
}

/// Is the Levenshtein distance between `left` and `right`, counted in characters, at most `edits`? A common prefix
/// needs no edit, so the search branches only at the first difference.
fn is_within_edits(mut left: &[u8], mut right: &[u8], edits: usize) -> bool {
    loop {
        let left_rest = after_character(left);
        let right_rest = after_character(right);
        let left_first = &left[..left.len() - left_rest.len()];
        let right_first = &right[..right.len() - right_rest.len()];
        if !left_first.iter().eq(right_first) {
            let alternatives = [(left_rest, right_rest), (left_rest, right), (left, right_rest)];
            return edits > 0 && alternatives.into_iter().any(|(left, right)| is_within_edits(left, right, edits - 1));
        }
        if left.is_empty() {
            return true;
        }
        left = left_rest;
        right = right_rest;
    }
}

/// Skips one UTF-8 character, if there is any.
fn after_character(text: &[u8]) -> &[u8] {
    let [_, rest @ ..] = text else { return text };
    &rest[rest.iter().take(3).take_while(|&&byte| byte & 0xc0 == 0x80).count()..]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fuzzy_terms_count_edits_of_characters() {
        for (left, right, distance) in [
            ("dog", "dog", 0),
            ("", "ab", 2),
            ("dogs", "dgos", 2),
            ("kitten", "sitting", 3),
            ("ёж", "еж", 1),
            ("é", "è", 1),
        ] {
            for edits in 0..=3 {
                assert_eq!(is_within_edits(left.as_bytes(), right.as_bytes(), edits), distance <= edits, "{left}");
                assert_eq!(is_within_edits(right.as_bytes(), left.as_bytes(), edits), distance <= edits, "{right}");
            }
        }
        assert!(TermPattern::compile(&Pattern::Fuzzy(vec![b'a'; FUZZY_BYTES_MAX + 1], 1)).is_err());
    }

    #[test]
    fn wildcards_match_characters_and_honour_escapes() {
        let matches = |pattern: &str, term: &str| parse_wildcard(pattern.as_bytes()).matches(term.as_bytes());
        assert!(matches("stra?e", "straße"));
        assert!(!matches("*a??e", "straße"));
        assert!(matches("*ab*c**", "aabxabc"));
        assert!(matches(r"a\*?\\", r"a*b\"));
        assert!(!matches(r"a\*", "ab"));
        let too_long = Pattern::Wildcard(vec![b'?'; WILDCARD_BYTES_MAX + 1]);
        assert!(TermPattern::compile(&too_long).is_err());
    }
}
