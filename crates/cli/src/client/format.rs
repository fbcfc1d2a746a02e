//! Prints replies in the formats of redis-cli.

use std::io::{self, IsTerminal, Write};

use bytes::Bytes;
use serde_json::Value;

use crate::admin::{Result, bail};
use crate::base::disk::reason;
use crate::output::printable;
use crate::reply::{Aggregate, Reply, Token};

/// Commands whose reply is human-readable text, which is printed without quotes.
const REPORTS: [&str; 10] = [
    "info",
    "lolwut",
    "client info",
    "client list",
    "cluster info",
    "cluster nodes",
    "latency doctor",
    "latency graph",
    "memory doctor",
    "memory malloc-stats",
];

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Format {
    Terminal,
    Raw,
    Csv,
    Json,
}

pub(super) struct Printer<'a> {
    pub(super) format: Format,
    /// Separates the elements of a raw reply.
    pub(super) delimiter: &'a str,
    pub(super) errors_fail: bool,
}

/// An aggregate that is being printed.
struct Level {
    kind: Aggregate,
    /// The index of the current element.
    index: usize,
    /// On a terminal, the column at which the elements' numbers start. The next field is the width of those numbers.
    indent: usize,
    digits: usize,
}

impl Level {
    fn is_at_key(&self) -> bool {
        self.kind == Aggregate::Map && self.index.is_multiple_of(2)
    }

    fn is_at_value(&self) -> bool {
        self.kind == Aggregate::Map && !self.is_at_key()
    }

    fn inner_indent(&self) -> usize {
        self.indent + self.digits + ") ".len()
    }
}

impl Printer<'_> {
    pub(super) fn print(&self, command: &[&[u8]], reply: &Reply) -> Result<()> {
        if let Some(message) = reply.error()
            && self.errors_fail
        {
            bail!("{message}");
        }
        let is_report = |name: &&str| {
            name.split(' ')
                .enumerate()
                .all(|(index, word)| command.get(index).is_some_and(|own| own.eq_ignore_ascii_case(word.as_bytes())))
        };
        write(&match &reply.0[..] {
            [Token::Bulk(text) | Token::Verbatim(text)] if REPORTS.iter().any(is_report) => match self.format {
                Format::Terminal if io::stdout().is_terminal() => format!("{}\n", escape(text).trim_end()).into_bytes(),
                _ => text.to_vec(),
            },
            tokens => self.render(tokens),
        })
    }

    fn render(&self, tokens: &[Token]) -> Vec<u8> {
        let mut out = Vec::new();
        let mut levels = Vec::<Level>::new();
        for (index, token) in tokens.iter().enumerate() {
            if let Token::Close = token {
                let closed = levels.pop();
                if let Some(level) = closed
                    && self.format == Format::Json
                {
                    out.push(if level.kind == Aggregate::Map { b'}' } else { b']' });
                }
            } else {
                let parent = levels.last();
                out.extend(parent.map(|level| self.separator(level, &tokens[index..])).unwrap_or_default().bytes());
                out.extend_from_slice(&match self.format {
                    Format::Terminal => terminal(token).into(),
                    Format::Raw => raw(token),
                    Format::Csv => csv(token).into(),
                    Format::Json => json(token, parent).into(),
                });
            }
            if let Token::Open(kind, count) = *token {
                let digits = if kind == Aggregate::Map { count / 2 } else { count }.to_string().len();
                levels.push(Level { kind, index: 0, indent: levels.last().map_or(0, Level::inner_indent), digits });
            } else if let Some(level) = levels.last_mut() {
                level.index += 1;
            }
        }
        out.push(b'\n');
        out
    }

    /// The separator and numbering to print before the first element of `rest`.
    fn separator(&self, level: &Level, rest: &[Token]) -> String {
        let new_line = |indent| format!("\n{}", " ".repeat(indent));
        match (self.format, level.is_at_value()) {
            (Format::Terminal, true) if is_multiline(rest) => format!(" => {}", new_line(level.inner_indent())),
            (Format::Terminal, true) => " => ".to_owned(),
            (Format::Terminal, false) => {
                let (number, mark) = match level.kind {
                    Aggregate::Map => (level.index / 2 + 1, '#'),
                    Aggregate::Set => (level.index + 1, '~'),
                    _ => (level.index + 1, ')'),
                };
                let start = if level.index == 0 { String::new() } else { new_line(level.indent) };
                format!("{start}{number:>0$}{mark} ", level.digits)
            }
            _ if level.index == 0 => String::new(),
            (Format::Raw, true) => " ".to_owned(),
            (Format::Raw, false) => self.delimiter.to_owned(),
            (Format::Json, true) => ":".to_owned(),
            (Format::Json | Format::Csv, _) => ",".to_owned(),
        }
    }
}

pub(super) fn write(bytes: &[u8]) -> Result<()> {
    match io::stdout().write_all(bytes).and_then(|()| io::stdout().flush()) {
        // A broken pipe means that the reader, such as `head`, has closed it. Exit quietly, as if killed by SIGPIPE.
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => std::process::exit(128 + libc::SIGPIPE),
        result => result.map_err(|error| format!("cannot write the reply: {}", reason(&error)).into()),
    }
}

fn is_multiline(mut tokens: &[Token]) -> bool {
    while let [Token::Open(Aggregate::Map, 2), _, rest @ ..] | [Token::Open(_, 1), rest @ ..] = tokens {
        tokens = rest;
    }
    matches!(tokens, [Token::Open(_, 2..), ..])
}

fn terminal(token: &Token) -> String {
    match token {
        Token::Status(text) | Token::Verbatim(text) => escape(text),
        Token::Error(text) => format!("(error) {}", escape(text)),
        Token::Integer(number) => format!("(integer) {number}"),
        Token::Bulk(text) => quote(text),
        Token::Double(text) => format!("(double) {}", escape(text)),
        Token::BigNumber(text) => format!("(big number) {}", escape(text)),
        Token::Boolean(value) => format!("({value})"),
        Token::Null => "(nil)".to_owned(),
        Token::Open(Aggregate::Map, 0) => "(empty hash)".to_owned(),
        Token::Open(Aggregate::Set, 0) => "(empty set)".to_owned(),
        Token::Open(_, 0) => "(empty array)".to_owned(),
        Token::Open(..) | Token::Close => String::new(),
    }
}

fn raw(token: &Token) -> Bytes {
    match token {
        Token::Error(text) => [text, &b"\n"[..]].concat().into(),
        Token::Boolean(_) => terminal(token).into(),
        _ => token.text().unwrap_or_default(),
    }
}

fn csv(token: &Token) -> String {
    match token {
        Token::Status(text) | Token::Bulk(text) | Token::Verbatim(text) => quote(text),
        Token::Error(text) => format!("ERROR,{}", quote(text)),
        Token::Null => "NULL".to_owned(),
        _ => escape(&token.text().unwrap_or_default()),
    }
}

fn json(token: &Token, parent: Option<&Level>) -> String {
    let text = String::from_utf8_lossy(&token.text().unwrap_or_default()).into_owned();
    match token {
        Token::Open(Aggregate::Map, _) => "{".to_owned(),
        Token::Open(..) => "[".to_owned(),
        _ if parent.is_some_and(Level::is_at_key) => Value::from(text).to_string(),
        Token::Error(_) => format!("error:{}", Value::from(text)),
        Token::Null => "null".to_owned(),
        Token::Integer(_) | Token::Boolean(_) => text,
        Token::Double(_) if text.parse().is_ok_and(f64::is_finite) => text,
        _ => Value::from(text).to_string(),
    }
}

fn escape(text: &[u8]) -> String {
    printable(&String::from_utf8_lossy(text))
}

/// Quotes and escapes a string, so that the prompt can parse it again.
fn quote(text: &[u8]) -> String {
    let mut quoted = String::from('"');
    for byte in text {
        match byte {
            b'\'' => quoted.push('\''),
            0x07 => quoted.push_str("\\a"),
            0x08 => quoted.push_str("\\b"),
            _ => quoted.extend(byte.escape_ascii().map(char::from)),
        }
    }
    quoted + "\""
}
