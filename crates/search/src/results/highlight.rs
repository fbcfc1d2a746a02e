//! HIGHLIGHT and SUMMARIZE: marks the matching words of a TEXT field, and shortens it to fragments around them.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::ops::Range;

use super::top::check_bytes;
use crate::arguments::{Arguments, excerpt, take_count, take_keyword, take_list, take_value};
use crate::index::Word;
use crate::resp::CommandError;
use crate::schema::{FieldId, Language, Schema};
use crate::text;

/// The HIGHLIGHT and SUMMARIZE options of a query.
#[derive(Default)]
pub(super) struct Markup {
    highlight: Option<Highlight>,
    summary: Option<Summary>,
}

struct Highlight {
    fields: Fields,
    open: Vec<u8>,
    close: Vec<u8>,
}

struct Summary {
    fields: Fields,
    fragments_max: usize,
    /// The length of a fragment in words, including stop words.
    fragment_words: usize,
    separator: Vec<u8>,
}

/// The fields that an option applies to; empty for all.
struct Fields(BTreeSet<FieldId>);

/// A word of the text in the reply.
struct Token<'a> {
    bytes: Range<usize>,
    /// The indexed form of the word, if it matches the query.
    matched: Option<&'a [u8]>,
}

impl Markup {
    /// Consumes the arguments of HIGHLIGHT.
    pub(crate) fn take_highlight(&mut self, args: &mut Arguments<'_, '_>, schema: &Schema) -> Result<(), CommandError> {
        let invalid = |_| CommandError::coded("Bad arguments for HIGHLIGHT");
        let fields = Fields::take(args, schema, invalid)?;
        let mut highlight = Highlight { fields, open: b"<b>".into(), close: b"</b>".into() };
        if take_keyword(args, "TAGS") {
            highlight.open = take_value(args, "TAGS").map_err(invalid)?.into();
            highlight.close = take_value(args, "TAGS").map_err(invalid)?.into();
        }
        self.highlight = Some(highlight);
        Ok(())
    }

    /// Consumes the arguments of SUMMARIZE.
    pub(crate) fn take_summary(&mut self, args: &mut Arguments<'_, '_>, schema: &Schema) -> Result<(), CommandError> {
        let invalid = |_| CommandError::coded("Bad arguments for SUMMARIZE");
        let fields = Fields::take(args, schema, invalid)?;
        let mut summary = Summary { fields, fragments_max: 3, fragment_words: 20, separator: b"... ".into() };
        loop {
            if take_keyword(args, "FRAGS") {
                summary.fragments_max = take_count(args, "FRAGS").map_err(invalid)?;
            } else if take_keyword(args, "LEN") {
                summary.fragment_words = take_count(args, "LEN").map_err(invalid)?.max(1);
            } else if take_keyword(args, "SEPARATOR") {
                summary.separator = take_value(args, "SEPARATOR").map_err(invalid)?.into();
            } else {
                self.summary = Some(summary);
                return Ok(());
            }
        }
    }

    /// Does HIGHLIGHT or SUMMARIZE apply to this TEXT field?
    pub(crate) fn applies_to(&self, field: FieldId) -> bool {
        self.highlight_of(field).is_some() || self.summary_of(field).is_some()
    }

    /// Applies highlighting and summarizing to a field's text. `words` are the indexed words of its document.
    pub(crate) fn apply(
        &self,
        language: Language,
        field: FieldId,
        text: &[u8],
        words: &[Word<'_>],
    ) -> Result<Vec<u8>, CommandError> {
        let tokens = tokens(language, field, text, words);
        let mut out = Vec::new();
        let highlight = self.highlight_of(field);
        let Some(summary) = self.summary_of(field) else {
            write_marked(&mut out, text, 0..text.len(), &tokens, highlight, Vec::extend_from_slice)?;
            return Ok(out);
        };
        let has_matches = tokens.iter().any(|token| token.matched.is_some());
        if !has_matches {
            let first_omitted = tokens.get(summary.fragments_max.saturating_mul(summary.fragment_words));
            return Ok(text[..first_omitted.map_or(text.len(), |token| token.bytes.start)].trim_ascii_end().into());
        }
        for fragment in summary.fragments(&tokens) {
            let bytes = tokens[fragment.start].bytes.start..tokens[fragment.end - 1].bytes.end;
            write_marked(&mut out, text, bytes, &tokens[fragment], highlight, push_single_spaced)?;
            out.extend_from_slice(&summary.separator);
            check_bytes(out.len())?;
        }
        Ok(out)
    }

    fn highlight_of(&self, field: FieldId) -> Option<&Highlight> {
        self.highlight.as_ref().filter(|highlight| highlight.fields.contains(field))
    }

    fn summary_of(&self, field: FieldId) -> Option<&Summary> {
        self.summary.as_ref().filter(|summary| summary.fields.contains(field))
    }
}

impl Fields {
    /// Consumes `FIELDS count name…`, if it is next.
    fn take(
        args: &mut Arguments<'_, '_>,
        schema: &Schema,
        invalid: fn(CommandError) -> CommandError,
    ) -> Result<Fields, CommandError> {
        let names = if take_keyword(args, "FIELDS") { take_list(args, "FIELDS").map_err(invalid)? } else { &[] };
        let id_of = |name: &&[u8]| match schema.field(name) {
            Some((id, _)) => Ok(id),
            None => Err(CommandError::coded(format!("No such property `{}`", excerpt(name)))),
        };
        names.iter().map(id_of).collect::<Result<_, _>>().map(Fields)
    }

    fn contains(&self, field: FieldId) -> bool {
        self.0.is_empty() || self.0.contains(&field)
    }
}

impl Summary {
    /// Chooses the fragments of a summary, as non-empty, non-overlapping token ranges in order. Fragments with more
    /// distinct matching words are preferred, and then those with more matches.
    fn fragments(&self, tokens: &[Token<'_>]) -> Vec<Range<usize>> {
        let len = self.fragment_words.min(tokens.len());
        let is_match = |token: &Token<'_>| token.matched.is_some();
        let mut groups = Vec::new();
        let mut end = 0;
        while let Some(skipped) = tokens[end..].iter().position(is_match) {
            let start = end + skipped;
            let window = &tokens[start..tokens.len().min(start + len)];
            end = start + 1 + window.iter().rposition(is_match).unwrap_or(0);
            let matches = || tokens[start..end].iter().filter_map(|token| token.matched);
            groups.push((Reverse((matches().collect::<BTreeSet<_>>().len(), matches().count())), start..end));
        }
        groups.sort_by_key(|(rank, _)| *rank);
        let mut fragments: Vec<_> = groups.into_iter().take(self.fragments_max).map(|(_, group)| group).collect();
        fragments.sort_unstable_by_key(|fragment| fragment.start);
        // Center each group of matches in its fragment, as far as the neighboring fragments allow.
        let mut lower = 0;
        for at in 0..fragments.len() {
            let upper = fragments.get(at + 1).map_or(tokens.len(), |next| next.start);
            let centered = fragments[at].start.saturating_sub((len - fragments[at].len()) / 2);
            let start = centered.min(upper.saturating_sub(len)).max(lower);
            lower = upper.min(start + len);
            fragments[at] = start..lower;
        }
        fragments
    }
}

/// Pairs the words of a text with the indexed words of its field. Stop words, and the syntax in the text of a JSON
/// array, have no counterpart.
fn tokens<'a>(language: Language, field: FieldId, text: &[u8], words: &[Word<'a>]) -> Vec<Token<'a>> {
    let later = &words[words.partition_point(|word| word.field < field)..];
    let mut words =
        later.iter().take_while(|word| word.field == field).filter(|word| !word.bytes.is_empty()).peekable();
    let tokens = text::tokens(language, text).map(|(bytes, token)| {
        let word = words.next_if(|word| *word.bytes == *token);
        // A token's byte range includes adjacent line breaks, which are not part of the word, so trim them.
        let start = bytes.end - text[bytes.clone()].trim_ascii_start().len();
        let end = start + text[start..bytes.end].trim_ascii_end().len();
        Token { bytes: start..end, matched: word.filter(|word| word.is_match).map(|word| word.bytes) }
    });
    tokens.collect()
}

/// Appends the range `bytes` of `text`, with highlight tags around the matching tokens. Adjacent matching ideographs
/// share one pair of tags.
fn write_marked(
    out: &mut Vec<u8>,
    text: &[u8],
    mut bytes: Range<usize>,
    tokens: &[Token<'_>],
    highlight: Option<&Highlight>,
    push: fn(&mut Vec<u8>, &[u8]),
) -> Result<(), CommandError> {
    if let Some(Highlight { open, close, .. }) = highlight {
        let are_joined = |left: &Token<'_>, right: &Token<'_>| {
            left.matched.is_some() && right.matched.is_some() && left.bytes.end == right.bytes.start
        };
        for run in tokens.chunk_by(are_joined).filter(|run| run[0].matched.is_some()) {
            let marked = run[0].bytes.start..run[run.len() - 1].bytes.end;
            push(out, &text[bytes.start..marked.start]);
            bytes.start = marked.end;
            for part in [open, &text[marked], close] {
                out.extend_from_slice(part);
            }
            check_bytes(out.len())?;
        }
    }
    push(out, &text[bytes]);
    Ok(())
}

/// Appends text with one space for each run of whitespace.
fn push_single_spaced(out: &mut Vec<u8>, text: &[u8]) {
    for run in text.chunk_by(|left, right| left.is_ascii_whitespace() == right.is_ascii_whitespace()) {
        out.extend_from_slice(if run[0].is_ascii_whitespace() { b" " } else { run });
    }
}
