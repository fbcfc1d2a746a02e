//! The tokens of MySQL's SQL, as far as the invalidator reads it.

use std::borrow::Cow;

/// The bits of `sql_mode` that change the meaning of quotes.
const ANSI_QUOTES_MODE: u64 = 1 << 2;
const NO_BACKSLASH_ESCAPES_MODE: u64 = 1 << 20;

#[derive(Clone, Copy, Default)]
pub(super) struct Dialect {
    has_ansi_quotes: bool,
    has_literal_backslashes: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Token<'a> {
    /// A keyword, a number, or a name without quotes.
    Word(&'a str),
    /// A name in quotes.
    Name(Cow<'a, str>),
    Text,
    Symbol(char),
}

/// Skips comments, but not the content of those that the server executes, such as `/*!80000 … */`.
#[derive(Clone)]
pub(super) struct Tokens<'a> {
    rest: &'a str,
    dialect: Dialect,
    is_in_executable_comment: bool,
}

pub fn quote_name(name: &str) -> String {
    format!("`{}`", name.replace('`', "``"))
}

pub fn quote_text(text: &str) -> String {
    format!("'{}'", text.replace('\\', "\\\\").replace('\'', "''"))
}

impl Dialect {
    pub(super) fn of_sql_mode(mode: u64) -> Dialect {
        Dialect {
            has_ansi_quotes: mode & ANSI_QUOTES_MODE != 0,
            has_literal_backslashes: mode & NO_BACKSLASH_ESCAPES_MODE != 0,
        }
    }
}

impl Token<'_> {
    /// Is this one of the keywords? They are separated by spaces.
    pub(super) fn is_any(&self, keywords: &str) -> bool {
        matches!(self, Token::Word(word) if keywords.split(' ').any(|keyword| keyword.eq_ignore_ascii_case(word)))
    }

    pub(super) fn name(&self) -> Option<&str> {
        match self {
            Token::Word(name) => Some(name),
            Token::Name(name) => Some(name),
            Token::Text | Token::Symbol(_) => None,
        }
    }
}

impl<'a> Tokens<'a> {
    pub(super) fn new(text: &'a str, dialect: Dialect) -> Tokens<'a> {
        Tokens { rest: text, dialect, is_in_executable_comment: false }
    }

    /// The text after the latest token.
    pub(super) fn rest(&self) -> &'a str {
        self.rest
    }

    pub(super) fn peek(&self) -> Option<Token<'a>> {
        self.clone().next()
    }

    /// Takes the next token if it is one of the keywords.
    pub(super) fn take_any(&mut self, keywords: &str) -> bool {
        self.take_if(|token| token.is_any(keywords))
    }

    pub(super) fn take_symbol(&mut self, symbol: char) -> bool {
        self.take_if(|token| *token == Token::Symbol(symbol))
    }

    pub(super) fn skip_all(&mut self, keywords: &str) {
        while self.take_any(keywords) {}
    }

    pub(super) fn take_name(&mut self) -> Option<String> {
        let name = self.peek()?.name()?.to_owned();
        self.next();
        Some(name)
    }

    /// Skips to the end of a group whose opening parenthesis has been taken.
    pub(super) fn skip_group(&mut self) {
        let mut depth = 1_usize;
        while depth > 0 {
            match self.next() {
                Some(Token::Symbol('(')) => depth += 1,
                Some(Token::Symbol(')')) => depth -= 1,
                Some(_) => {}
                None => return,
            }
        }
    }

    fn take_if(&mut self, is_wanted: impl Fn(&Token) -> bool) -> bool {
        let mut after = self.clone();
        let is_taken = after.next().is_some_and(|token| is_wanted(&token));
        if is_taken {
            *self = after;
        }
        is_taken
    }

    fn skip_space_and_comments(&mut self) {
        loop {
            let rest = self.rest.trim_ascii_start();
            let has_dashes = rest.strip_prefix("--").is_some_and(|text| text.starts_with(|letter| letter <= ' '));
            self.rest = if let Some(code) = rest.strip_prefix("/*!").or_else(|| rest.strip_prefix("/*M!")) {
                self.is_in_executable_comment = true;
                code.trim_start_matches(|letter: char| letter.is_ascii_digit())
            } else if let Some(comment) = rest.strip_prefix("/*") {
                comment.split_once("*/").map_or("", |(_, after)| after)
            } else if self.is_in_executable_comment
                && let Some(after) = rest.strip_prefix("*/")
            {
                self.is_in_executable_comment = false;
                after
            } else if has_dashes || rest.starts_with('#') {
                rest.split_once('\n').map_or("", |(_, after)| after)
            } else {
                self.rest = rest;
                return;
            };
        }
    }

    fn take_quoted(&mut self, quote: char) -> Token<'a> {
        let is_name = quote == '`' || (quote == '"' && self.dialect.has_ansi_quotes);
        let has_escapes = !is_name && !self.dialect.has_literal_backslashes;
        let inside = &self.rest[1..];
        let mut letters = inside.char_indices().peekable();
        let mut end = inside.len();
        while let Some((offset, letter)) = letters.next() {
            if letter == '\\' && has_escapes {
                letters.next();
            } else if letter == quote && letters.next_if(|&(_, next)| next == quote).is_none() {
                end = offset;
                break;
            }
        }
        self.rest = inside.get(end + 1..).unwrap_or_default();
        match &inside[..end] {
            _ if !is_name => Token::Text,
            name if name.contains(quote) => {
                Token::Name(name.replace(&format!("{quote}{quote}"), &quote.to_string()).into())
            }
            name => Token::Name(name.into()),
        }
    }
}

impl<'a> Iterator for Tokens<'a> {
    type Item = Token<'a>;

    fn next(&mut self) -> Option<Token<'a>> {
        self.skip_space_and_comments();
        let is_in_word =
            |letter: char| letter.is_ascii_alphanumeric() || matches!(letter, '_' | '$') || !letter.is_ascii();
        match self.rest.chars().next()? {
            quote @ ('`' | '"' | '\'') => Some(self.take_quoted(quote)),
            letter if is_in_word(letter) => {
                let (word, rest) =
                    self.rest.split_at(self.rest.find(|letter| !is_in_word(letter)).unwrap_or(self.rest.len()));
                self.rest = rest;
                Some(Token::Word(word))
            }
            symbol => {
                self.rest = &self.rest[1..];
                Some(Token::Symbol(symbol))
            }
        }
    }
}
