//! Regular expressions in filters, in the syntax of the `regex` crate, which RedisJSON documents. The crate cannot be
//! interrupted, so an estimate of its worst case is charged to the budget before it compiles or matches.

use regex::bytes::{Regex, RegexBuilder};

use crate::types::json::limits::REGEX_BYTES_MAX;
use crate::types::json::{Budget, Error, Value};

/// Limits on the compiled size in bytes, which are tried in order, and the cost of each attempt.
const ATTEMPTS: [(usize, usize); 3] = [(16 << 10, 10_000), (256 << 10, 200_000), (2 << 20, 1_500_000)];
/// The cost of making a character class case-insensitive, which visits up to a million code points.
const FOLDED_CLASS_STEPS: usize = 250_000;
/// The maximum number of active automaton states in an expression of the largest compiled size.
const STATES_MAX: usize = 64 * 1024;
/// The number of active automaton states that are charged as one step per byte of text. Most expressions run on a DFA,
/// whose cost does not depend on the number of states.
const STATES_PER_STEP: usize = 4;
const DFA_BYTES_MAX: usize = 256 << 10;
const NESTING_MAX: u32 = 64;
/// The cache is emptied when it holds this many expressions.
const CACHED_MAX: usize = 16;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Anchoring {
    Anywhere,
    Whole,
}

/// The expressions that one evaluation has compiled.
#[derive(Default)]
pub(super) struct Patterns(Vec<Pattern>);

struct Pattern {
    source: Box<[u8]>,
    anchoring: Anchoring,
    /// The compiled expression; None if its source is invalid.
    regex: Option<Regex>,
    states: usize,
}

impl Patterns {
    /// Whether a string matches a regular expression. False unless both values are strings and the expression is valid.
    pub(super) fn is_match(
        &mut self,
        text: Value<'_>,
        source: Value<'_>,
        anchoring: Anchoring,
        budget: &mut Budget,
    ) -> Result<bool, Error> {
        budget.spend(2)?;
        let (Value::String(text), Value::String(source)) = (text, source) else { return Ok(false) };
        let cached = self.0.iter().position(|pattern| *pattern.source == *source && pattern.anchoring == anchoring);
        if cached.is_none() {
            if self.0.len() == CACHED_MAX {
                self.0.clear();
            }
            let regex = compile(source, anchoring, budget)?;
            self.0.push(Pattern { source: source.into(), anchoring, regex, states: estimate_states(source) });
        }
        let pattern = &self.0[cached.unwrap_or(self.0.len() - 1)];
        budget.spend((text.len() + 1).saturating_mul(1 + pattern.states / STATES_PER_STEP))?;
        Ok(pattern.regex.as_ref().is_some_and(|regex| regex.is_match(text)))
    }
}

fn compile(source: &[u8], anchoring: Anchoring, budget: &mut Budget) -> Result<Option<Regex>, Error> {
    if source.len() > REGEX_BYTES_MAX {
        return Err(Error::RegexTooLarge);
    }
    let source = String::from_utf8_lossy(source);
    let classes: usize = ["[", "\\p", "\\P"].iter().map(|start| source.matches(start).count()).sum();
    let folded_classes = if may_ignore_case(&source) { classes } else { 0 };
    let source = if anchoring == Anchoring::Whole { format!("^(?:{source})$").into() } else { source };
    for (size_limit, steps) in ATTEMPTS {
        budget.spend(steps + source.len() * 100 + folded_classes * FOLDED_CLASS_STEPS)?;
        let mut builder = RegexBuilder::new(&source);
        match builder.size_limit(size_limit).dfa_size_limit(DFA_BYTES_MAX).nest_limit(NESTING_MAX).build() {
            Err(regex::Error::CompiledTooBig(_)) => {}
            result => return Ok(result.ok()),
        }
    }
    Err(Error::RegexTooLarge)
}

/// Might a group set the flag `i`? With the flag `x`, whitespace and comments may separate its `(` from its `?`.
fn may_ignore_case(source: &str) -> bool {
    source.split('?').skip(1).any(|rest| {
        let (flags, after) = rest.split_at(rest.bytes().take_while(|byte| b"imsuxRU".contains(byte)).count());
        flags.contains('i') && after.starts_with([')', ':', '-'])
    })
}

/// Estimates the states that can be active at once: one per byte of the source, and a copy for each counted repetition.
fn estimate_states(source: &[u8]) -> usize {
    let mut states = source.len();
    for (index, _) in source.iter().enumerate().filter(|(_, byte)| **byte == b'{') {
        let bounds = source[index + 1..].split(|byte| *byte == b'}').next().unwrap_or_default();
        let counts = bounds.split(|byte| *byte == b',').filter_map(|count| str::from_utf8(count).ok());
        let count = counts.filter_map(|count| count.trim().parse::<usize>().ok()).max().unwrap_or(1).max(1);
        // The operand of a repetition that follows a group or another repetition may contain all states so far. Any
        // other operand is a single state.
        let is_compound = matches!(source[..index].trim_ascii_end().last(), Some(b')' | b'}' | b'?' | b'*' | b'+'));
        states = if is_compound { states.saturating_mul(count) } else { states.saturating_add(count) }.min(STATES_MAX);
    }
    states
}
