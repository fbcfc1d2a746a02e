//! Client errors, with Redis's texts. Only dispatch writes error replies.

use crate::base::shown::shown;
use crate::types::json;
use std::borrow::Cow;
use std::fmt;

const UNSUPPORTED: &str = " is not supported";

/// An error reply. `Display` gives the whole line without the leading `-`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CommandError {
    /// The options do not parse.
    Syntax,
    /// The key holds another type.
    WrongType,
    /// An argument should be a 64-bit integer.
    NotInteger,
    /// An argument should be a floating point number.
    NotFloat,
    /// An index is out of range.
    OutOfRange,
    /// The key must exist.
    NoSuchKey,
    /// The command has the wrong number of arguments. The field is its full name in lower case.
    Arity(Cow<'static, str>),
    /// The result of an addition does not fit 64 bits.
    IncrOverflow,
    /// An expiry time is out of range. The field is the name of the command.
    InvalidExpire(&'static str),
    /// A string would exceed proto-max-bulk-len.
    StringTooLong,
    /// A value is negative, but must not be.
    NotPositive,
    /// A timeout that is not a number.
    TimeoutNotFloat,
    /// A timeout below zero.
    TimeoutNegative,
    /// A timeout is out of range.
    TimeoutRange,
    /// Two fields of a search index have this name.
    DuplicateField(Box<str>),
    /// An error with the code `ERR` and this message.
    Err(Cow<'static, str>),
    /// A complete error line that starts with its own code, such as `NOAUTH` or `OOM`.
    Coded(Cow<'static, str>),
}

impl CommandError {
    /// Creates an error with the code `ERR`.
    pub fn err(text: impl Into<Cow<'static, str>>) -> CommandError {
        CommandError::Err(text.into())
    }

    /// Creates an error from a line that starts with its own error code.
    pub fn coded(line: impl Into<Cow<'static, str>>) -> CommandError {
        CommandError::Coded(line.into())
    }

    /// The error for a feature that a module of Redis has and Russet lacks.
    pub fn unsupported(feature: &str) -> CommandError {
        CommandError::err(format!("{feature}{UNSUPPORTED}"))
    }

    /// Whether an error line, which may come from another release, reports a feature that its node lacks.
    pub fn is_unsupported_feature(line: &str) -> bool {
        line.ends_with(UNSUPPORTED)
    }

    /// The error for an unknown subcommand of a container command, such as CONFIG.
    pub fn unknown_subcommand(container: &str, given: &[u8]) -> CommandError {
        let name = shown(&given[..given.len().min(128)]);
        CommandError::Err(format!("unknown subcommand '{name}'. Try {} HELP.", container.to_ascii_uppercase()).into())
    }

    /// The error for a known subcommand with invalid arguments.
    pub fn subcommand_syntax(container: &str, given: &[u8]) -> CommandError {
        let name = shown(&given[..given.len().min(128)]);
        CommandError::Err(
            format!("unknown subcommand or wrong number of arguments for '{name}'. Try {container} HELP.").into(),
        )
    }
}

impl From<json::Error> for CommandError {
    fn from(error: json::Error) -> CommandError {
        CommandError::coded(error.to_string())
    }
}

impl fmt::Display for CommandError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            CommandError::Syntax => f.write_str("ERR syntax error"),
            CommandError::WrongType => f.write_str("WRONGTYPE Operation against a key holding the wrong kind of value"),
            CommandError::NotInteger => f.write_str("ERR value is not an integer or out of range"),
            CommandError::NotFloat => f.write_str("ERR value is not a valid float"),
            CommandError::OutOfRange => f.write_str("ERR index out of range"),
            CommandError::NoSuchKey => f.write_str("ERR no such key"),
            CommandError::Arity(name) => write!(f, "ERR wrong number of arguments for '{name}' command"),
            CommandError::IncrOverflow => f.write_str("ERR increment or decrement would overflow"),
            CommandError::InvalidExpire(name) => write!(f, "ERR invalid expire time in '{name}' command"),
            CommandError::StringTooLong => f.write_str("ERR string exceeds maximum allowed size (proto-max-bulk-len)"),
            CommandError::NotPositive => f.write_str("ERR value is out of range, must be positive"),
            CommandError::TimeoutNotFloat => f.write_str("ERR timeout is not a float or out of range"),
            CommandError::TimeoutNegative => f.write_str("ERR timeout is negative"),
            CommandError::TimeoutRange => f.write_str("ERR timeout is out of range"),
            CommandError::Err(text) => write!(f, "ERR {text}"),
            CommandError::DuplicateField(name) => write!(f, "Duplicate field in schema - {name}"),
            CommandError::Coded(line) => f.write_str(line),
        }
    }
}
