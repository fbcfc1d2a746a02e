//! Splits a query into tokens. As in RediSearch, punctuation that has no meaning separates terms.

use super::TOKENS_MAX;
use crate::arguments::{check_limit, is_keyword};
use crate::resp::CommandError;

/// A token with its byte offset in the query text.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Located<'a> {
    pub(crate) token: Token<'a>,
    pub(crate) offset: usize,
}

/// A unit of the query language. Its text still has backslash escapes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Token<'a> {
    Term(Term<'a>),
    /// A field reference, `@name`.
    Field(&'a [u8]),
    /// A comparison operator directly after a field.
    Comparison(&'a [u8]),
    /// The token `=>`.
    Arrow,
    /// A character of `(){}[]|-~:;*%`, or a quote that is never closed.
    Symbol(u8),
    End,
}

/// A word, number, quoted string or parameter, with any leading or trailing asterisk that makes it a pattern.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Term<'a> {
    pub(crate) form: Form,
    /// The term's text, without `$`, quotes and asterisks.
    pub(crate) text: &'a [u8],
    pub(crate) has_leading_star: bool,
    pub(crate) has_trailing_star: bool,
}

/// How a term is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Form {
    /// A word or a number.
    Bare,
    /// A parameter reference, `$name`.
    Parameter,
    Quoted,
    /// A wildcard pattern, `w'pattern'`.
    Wildcard,
}

struct Lexer<'a> {
    text: &'a [u8],
    offset: usize,
    dialect: u8,
    /// Whether the lexer is inside square brackets, where a number may begin with its decimal point.
    is_in_brackets: bool,
    /// Whether the lexer is inside the braces of a tag list, where the sign of a number is part of the tag.
    is_in_tags: bool,
}

/// The tokens of a query, the last of which is `End`.
pub(crate) fn tokenize(text: &[u8], dialect: u8) -> Result<Vec<Located<'_>>, CommandError> {
    let mut lexer = Lexer { text, offset: 0, dialect, is_in_brackets: false, is_in_tags: false };
    let mut tokens: Vec<Located<'_>> = Vec::with_capacity(16);
    while lexer.offset < text.len() {
        let offset = lexer.offset;
        if let Some(token) = lexer.next(tokens.last().map(|previous| previous.token)) {
            tokens.push(Located { token, offset });
            check_limit(tokens.len(), TOKENS_MAX, "terms and operators in the query")?;
        }
    }
    tokens.push(Located { token: Token::End, offset: text.len() });
    Ok(tokens)
}

/// The text without the backslashes that escape punctuation and whitespace.
pub(crate) fn unescape(mut text: &[u8]) -> Vec<u8> {
    let mut plain = Vec::with_capacity(text.len());
    while !text.is_empty() {
        let escape_len = usize::from(starts_with_escape(text));
        plain.push(text[escape_len]);
        text = &text[escape_len + 1..];
    }
    plain
}

impl Term<'_> {
    /// Is the term written without asterisks?
    pub(crate) fn is_whole(&self) -> bool {
        !self.has_leading_star && !self.has_trailing_star
    }
}

impl<'a> Lexer<'a> {
    /// Consumes a token, or one byte that separates tokens.
    fn next(&mut self, previous: Option<Token<'_>>) -> Option<Token<'a>> {
        let rest = &self.text[self.offset..];
        let allows_fraction =
            self.is_in_brackets || matches!(previous, Some(Token::Comparison(_) | Token::Symbol(b':')));
        if let Some(term) = self.term(allows_fraction) {
            return Some(Token::Term(term));
        }
        let may_compare = self.dialect > 1 && matches!(previous, Some(Token::Field(_)));
        let (token, len) = match rest {
            [b'@', name @ ..] if word_len(name) > 0 => {
                (Some(Token::Field(&name[..word_len(name)])), 1 + word_len(name))
            }
            [b'=', b'>', ..] => (Some(Token::Arrow), 2),
            [b'<' | b'>' | b'=' | b'!', b'=', ..] if may_compare => (Some(Token::Comparison(&rest[..2])), 2),
            [b'<' | b'>', ..] if may_compare => (Some(Token::Comparison(&rest[..1])), 1),
            // An unclosed quote makes the query invalid. Consume the rest, so that later quotes need not search for
            // their end.
            [b'"', ..] => (Some(Token::Symbol(b'"')), rest.len()),
            [symbol, ..] if b"(){}[]|-~:;*%".contains(symbol) => (Some(Token::Symbol(*symbol)), 1),
            _ => (None, 1),
        };
        match token {
            Some(Token::Symbol(bracket @ (b'[' | b']'))) => self.is_in_brackets = bracket == b'[',
            Some(Token::Symbol(brace @ (b'{' | b'}'))) => {
                self.is_in_tags = brace == b'{' && previous != Some(Token::Arrow);
            }
            _ => {}
        }
        self.offset += len;
        token
    }

    fn term(&mut self, allows_fraction: bool) -> Option<Term<'a>> {
        let has_leading_star = self.text[self.offset] == b'*';
        let start = self.offset + usize::from(has_leading_star);
        let rest = &self.text[start..];
        // An apostrophe inside a word does not start a quoted string.
        let may_quote = self.dialect > 1 && !self.text[..start].last().is_some_and(|&byte| is_word_byte(byte));
        let (form, text, len) = match rest {
            [b'$', name @ ..] if word_len(name) > 0 => (Form::Parameter, &name[..word_len(name)], 1 + word_len(name)),
            [b'"', ..] => quoted(rest).map(|text| (Form::Quoted, text, text.len() + 2))?,
            [b'\'', ..] if may_quote => quoted(rest).map(|text| (Form::Quoted, text, text.len() + 2))?,
            [b'w', b'\'', ..] if may_quote && quoted(&rest[1..]).is_some() => {
                quoted(&rest[1..]).map(|text| (Form::Wildcard, text, text.len() + 3))?
            }
            [b'+' | b'-', word @ ..] if self.is_in_tags && is_keyword(&word[..word_len(word)], "inf") => {
                (Form::Bare, &rest[..4], 4)
            }
            [b'+', number @ ..] if self.is_in_tags && number.first().is_some_and(u8::is_ascii_digit) => {
                let len = 1 + word_len(number).max(number_len(number, false));
                (Form::Bare, &rest[..len], len)
            }
            _ => {
                let len = word_len(rest).max(number_len(rest, allows_fraction));
                (len > 0).then(|| (Form::Bare, &rest[..len], len))?
            }
        };
        let has_trailing_star = rest.get(len) == Some(&b'*');
        self.offset = start + len + usize::from(has_trailing_star);
        Some(Term { form, text, has_leading_star, has_trailing_star })
    }
}

/// The text between the quote at the start and its next unescaped occurrence.
fn quoted(text: &[u8]) -> Option<&[u8]> {
    let mut end = 1;
    while *text.get(end)? != text[0] {
        end += if text[end] == b'\\' { 2 } else { 1 };
    }
    Some(&text[1..end])
}

fn word_len(text: &[u8]) -> usize {
    let mut len = 0;
    loop {
        match text.get(len) {
            Some(&byte) if is_word_byte(byte) => len += 1,
            Some(_) if starts_with_escape(&text[len..]) => len += 2,
            _ => return len,
        }
    }
}

/// The length of the decimal number at the start, or zero.
fn number_len(text: &[u8], allows_fraction: bool) -> usize {
    // Returns the offset after the digits that begin at `start`, or None if there are no digits.
    let digits = |start: usize| {
        let count = text.iter().skip(start).take_while(|byte| byte.is_ascii_digit()).count();
        (count > 0).then_some(start + count)
    };
    let fraction = |start: usize| if text.get(start) == Some(&b'.') { digits(start + 1) } else { None };
    let sign_len = usize::from(text.first() == Some(&b'-'));
    let end = match digits(sign_len) {
        Some(end) => fraction(end).unwrap_or(end),
        None => match fraction(sign_len) {
            Some(end) if allows_fraction => end,
            _ => return 0,
        },
    };
    match text[end..] {
        [b'e' | b'E', b'+' | b'-', ..] => digits(end + 2).unwrap_or(end),
        [b'e' | b'E', ..] => digits(end + 1).unwrap_or(end),
        _ => end,
    }
}

fn is_word_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_' || !byte.is_ascii()
}

fn starts_with_escape(text: &[u8]) -> bool {
    matches!(text, [b'\\', byte, ..] if byte.is_ascii_punctuation() || byte.is_ascii_whitespace())
}
