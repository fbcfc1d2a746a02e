//! Conditions on TEXT and TAG fields: words, phrases, tags and their patterns.

use std::ops::Range;

use super::lexer::{Form, Located, Term, Token, unescape};
use super::parser::{Parsed, Parser, combine};
use super::{Node, Pattern, TOKENS_MAX};
use crate::arguments::check_limit;
use crate::resp::CommandError;
use crate::schema::{FieldId, Language};
use crate::text::{CLAUSE_END, is_stop_word, lowercase, starts_with_ideograph, tokens};

/// The greatest Levenshtein distance of a fuzzy term.
const EDITS_MAX: usize = 3;
/// An ideograph counts as this many terms, because it is compiled into several phrases.
const TERMS_PER_IDEOGRAPH: usize = 8;
const NEEDS_INDEXEMPTY: &str = "Use `INDEXEMPTY` in field creation in order to index and query for empty strings";

impl Parser<'_> {
    /// Consumes a word, a pattern or a phrase.
    pub(crate) fn text_term(&mut self, fields: &[FieldId]) -> Parsed {
        let term = self.term()?;
        if term.form == Form::Quoted && term.is_whole() && !term.text.is_empty() {
            return self.phrase(term.text, fields).map(Some);
        }
        let text = lowercase(&self.pattern_text(term)?).into_owned();
        if self.schema.language == Language::Chinese && term.form != Form::Wildcard && !text.is_ascii() {
            return self.chinese_term(term, if term.form == Form::Parameter { &text } else { term.text }, fields);
        }
        if term.form == Form::Bare && term.is_whole() && self.is_ignored(&text) {
            return Ok(None);
        }
        // Words are indexed without their escapes.
        let text = if term.form == Form::Parameter { unescape(&text) } else { text };
        Ok(Some(match pattern(term, text) {
            _ if fields.is_empty() => Node::Nothing,
            Pattern::Exact(word) if word.is_empty() => self.empty_text(fields)?,
            pattern => {
                let stems = !self.options.is_verbatim && matches!(pattern, Pattern::Exact(_));
                Node::Word { fields: fields.to_vec(), pattern, stems }
            }
        }))
    }

    /// Consumes `%word%`, with up to three percent signs on each side.
    pub(crate) fn fuzzy_term(&mut self, fields: &[FieldId]) -> Result<Node, CommandError> {
        let edits = (0..EDITS_MAX).take_while(|_| self.take(b'%')).count();
        let word = lowercase(&self.value()?).into_owned();
        (0..edits).try_for_each(|_| self.expect(b'%'))?;
        // Any ideograph is one edit away from any other, so a term with ideographs is not matched fuzzily.
        if self.schema.language == Language::Chinese
            && tokens(Language::Chinese, &word).any(|(_, word)| starts_with_ideograph(&word))
        {
            let term = Term { form: Form::Bare, text: &word, has_leading_star: false, has_trailing_star: false };
            return Ok(self.chinese_term(term, &word, fields)?.unwrap_or(Node::Nothing));
        }
        Ok(match fields {
            [] => Node::Nothing,
            _ => Node::Word { fields: fields.to_vec(), pattern: Pattern::Fuzzy(word, edits), stems: false },
        })
    }

    /// Is the next token a word without asterisks, and not a stop word?
    pub(crate) fn is_at_bare_word(&self) -> bool {
        matches!(self.peek(), Token::Term(term)
            if term.form == Form::Bare && term.is_whole() && !self.is_ignored(&lowercase(&unescape(term.text))))
    }

    /// Consumes the tag list, such as `:{a | b}`, that follows the field `name`.
    pub(crate) fn tags(&mut self, name: Located<'_>) -> Result<Node, CommandError> {
        let resolved = self.resolve(name, "TAG")?;
        let is_case_sensitive = resolved.is_some_and(|(_, field)| field.is_case_sensitive());
        self.expect(b':')?;
        self.expect(b'{')?;
        let mut patterns = Vec::new();
        while patterns.is_empty() || self.take(b'|') {
            let (term, text) = self.tag()?;
            patterns.push(pattern(term, if is_case_sensitive { text } else { lowercase(&text).into_owned() }));
        }
        self.expect(b'}')?;
        let Some((id, field)) = resolved else { return Ok(Node::Nothing) };
        if !field.index_empty && patterns.contains(&Pattern::Exact(Vec::new())) {
            return Err(CommandError::coded(NEEDS_INDEXEMPTY));
        }
        // No pattern matches an empty term, but `w'*'` selects every tag.
        if field.index_empty && patterns.iter().any(matches_any_text) {
            patterns.push(Pattern::Exact(Vec::new()));
        }
        Ok(Node::Tag { field: id, patterns })
    }

    /// Consumes a tag, and returns its first term and its text. Adjacent words are joined by one space.
    fn tag(&mut self) -> Result<(Term<'_>, Vec<u8>), CommandError> {
        let is_word = |term: Term<'_>| term.is_whole() && matches!(term.form, Form::Bare | Form::Parameter);
        let first = self.term()?;
        let mut text = self.pattern_text(first)?;
        while is_word(first) && matches!(self.peek(), Token::Term(next) if is_word(next)) {
            text.push(b' ');
            text.extend(self.value()?);
        }
        Ok((first, text))
    }

    /// Builds a phrase. The index has no positions for stop words, so the phrase omits them too.
    fn phrase(&mut self, text: &[u8], fields: &[FieldId]) -> Result<Node, CommandError> {
        let mut kept = Vec::new();
        for (_, word) in tokens(self.schema.language, text) {
            self.count_terms(1)?;
            kept.extend((!self.is_ignored(&word)).then(|| word.into_owned()));
        }
        Ok(sequence(fields, kept))
    }

    /// Splits a Chinese term, which may hold several words because Chinese has no spaces. The term's asterisks apply
    /// only to words in other scripts.
    fn chinese_term(&mut self, term: Term<'_>, text: &[u8], fields: &[FieldId]) -> Parsed {
        let mut children = Vec::new();
        let mut tokens = tokens(Language::Chinese, text).filter(|(_, word)| **word != *CLAUSE_END).peekable();
        while let Some((Range { start, mut end }, word)) = tokens.next() {
            self.count_terms(1)?;
            if !starts_with_ideograph(&word) {
                let has_leading_star = term.has_leading_star && start == 0;
                let has_trailing_star = term.has_trailing_star && end == text.len();
                if has_leading_star || has_trailing_star || !self.is_ignored(&word) {
                    let pattern = pattern(Term { has_leading_star, has_trailing_star, ..term }, word.into_owned());
                    children.push(Node::Word { fields: fields.to_vec(), pattern, stems: false });
                }
                continue;
            }
            let mut characters = vec![word.into_owned()];
            while let Some((range, next)) = tokens.next_if(|(at, next)| at.start == end && starts_with_ideograph(next))
            {
                self.count_terms(TERMS_PER_IDEOGRAPH)?;
                characters.push(next.into_owned());
                end = range.end;
            }
            characters.retain(|character| !self.is_ignored(character));
            children.extend(match characters.len() {
                0 => None,
                1 | 2 => Some(sequence(fields, characters)),
                _ => Some(Node::Ideographs { fields: fields.to_vec(), characters }),
            });
        }
        Ok(combine(children, Node::And))
    }

    fn count_terms(&mut self, count: usize) -> Result<(), CommandError> {
        self.term_count += count;
        check_limit(self.term_count, TOKENS_MAX, "terms and operators in the query")
    }

    fn empty_text(&self, fields: &[FieldId]) -> Result<Node, CommandError> {
        let fields: Vec<_> =
            fields.iter().copied().filter(|&id| self.schema.fields[usize::from(id)].index_empty).collect();
        if fields.is_empty() {
            return Err(CommandError::coded(NEEDS_INDEXEMPTY));
        }
        Ok(Node::Word { fields, pattern: Pattern::Exact(Vec::new()), stems: false })
    }

    /// The value of a term. A wildcard keeps its escapes.
    fn pattern_text(&mut self, term: Term<'_>) -> Result<Vec<u8>, CommandError> {
        match (term.form, term.text) {
            (Form::Wildcard, _) if !term.is_whole() => Err(self.syntax_error()),
            (Form::Wildcard, [b'$', name @ ..]) => self.parameter(name),
            (Form::Wildcard, text) => Ok(text.to_vec()),
            _ => self.value_of(term),
        }
    }

    fn is_ignored(&self, word: &[u8]) -> bool {
        !self.options.keeps_stop_words && is_stop_word(self.schema, word)
    }
}

/// Builds a node that matches consecutive words exactly, without stemming.
fn sequence(fields: &[FieldId], mut words: Vec<Vec<u8>>) -> Node {
    match words.len() {
        _ if fields.is_empty() => Node::Nothing,
        0 => Node::Nothing,
        1 => Node::Word { fields: fields.to_vec(), pattern: Pattern::Exact(words.remove(0)), stems: false },
        _ => Node::Phrase { fields: fields.to_vec(), words },
    }
}

fn matches_any_text(pattern: &Pattern) -> bool {
    matches!(pattern, Pattern::Wildcard(text) if !text.is_empty() && text.iter().all(|byte| *byte == b'*'))
}

fn pattern(term: Term<'_>, text: Vec<u8>) -> Pattern {
    match (term.has_leading_star, term.has_trailing_star) {
        _ if term.form == Form::Wildcard => Pattern::Wildcard(text),
        (false, false) => Pattern::Exact(text),
        (false, true) => Pattern::Prefix(text),
        (true, false) => Pattern::Suffix(text),
        (true, true) => Pattern::Infix(text),
    }
}
