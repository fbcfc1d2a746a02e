//! The `Setting` trait, which parses a value from arguments and formats it for CONFIG GET and for files. Each field
//! type implements it. [`super::special`] and [`super::choice`] define the types that only directives use.

use crate::base::number::{MemoryError, parse_i64, parse_memory};
use std::ops::Deref;

/// The origin of a directive's arguments, which decides whether they replace or extend its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// The directive's first line in a file or on the command line. Its arguments replace the default value.
    FirstLine,
    /// A repeated line of this directive.
    FurtherLine,
    /// The arguments come from CONFIG SET, and replace the whole value.
    Set,
}

/// The values that a directive accepts: bounds for numbers, names for choices.
#[derive(Clone, Copy, Debug)]
pub enum Shape {
    /// `yes` or `no`.
    Bool,
    /// A decimal integer within bounds, both included.
    Int {
        /// The minimum value.
        min: i64,
        /// The maximum value.
        max: i64,
    },
    /// A size in bytes, with an optional unit.
    Memory {
        /// The minimum value, in bytes.
        min: i64,
        /// The maximum value, in bytes.
        max: i64,
    },
    /// Bytes, or a percentage of maxmemory.
    MemoryOrPercent,
    /// Bytes, or a percentage of the process's memory limit. Only `maxmemory` has this shape.
    MemoryOrShareOfProcess,
    /// Permission bits in octal.
    Octal {
        /// The maximum value.
        max: i64,
    },
    /// One of these names.
    Choice(&'static [&'static str]),
    /// Any bytes that this validation function accepts.
    Text(fn(&[u8]) -> Result<(), &'static str>),
    /// Arguments with a custom grammar, and its description for users.
    Words(&'static str),
}

/// One line that CONFIG REWRITE writes to the file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Line {
    /// The arguments after the directive's name, quoted where necessary.
    pub words: Vec<u8>,
    /// Whether the line is written even if the file does not mention the directive yet.
    pub(crate) is_forced: bool,
}

/// A field type of [`super::Config`].
pub trait Setting: Clone + PartialEq {
    /// The default `Shape`, which the directive table may restrict.
    const SHAPE: Shape;
    /// Whether the value is made of several words.
    const IS_LIST: bool = false;

    /// Parses the arguments, and replaces or extends the value. The error text is shown to the user. After an error the
    /// value is unspecified, so callers work on a copy.
    fn read(&mut self, words: &[&[u8]], shape: &Shape, origin: Origin) -> Result<(), String>;

    /// The value as CONFIG GET shows it.
    fn show(&self, shape: &Shape) -> Vec<u8>;

    /// The lines that express the value in a file.
    fn lines(&self, default: &Self, shape: &Shape) -> Vec<Line> {
        vec![Line { words: self.show(shape), is_forced: self != default }]
    }
}

/// Returns the only element of `words`, or an error if there is not exactly one. Most directives take a single
/// argument.
pub(super) fn only_word<'a>(words: &[&'a [u8]]) -> Result<&'a [u8], String> {
    match words {
        [word] => Ok(word),
        _ => Err("wrong number of arguments".to_owned()),
    }
}

impl Setting for bool {
    const SHAPE: Shape = Shape::Bool;

    fn read(&mut self, words: &[&[u8]], _: &Shape, _: Origin) -> Result<(), String> {
        let word = only_word(words)?;
        if word.eq_ignore_ascii_case(b"yes") {
            *self = true;
        } else if word.eq_ignore_ascii_case(b"no") {
            *self = false;
        } else {
            return Err("argument must be 'yes' or 'no'".to_owned());
        }
        Ok(())
    }

    fn show(&self, _: &Shape) -> Vec<u8> {
        if *self { b"yes".to_vec() } else { b"no".to_vec() }
    }
}

/// Implements `Setting` for integer types. Each numeric field uses the narrowest type that holds its bounds.
macro_rules! number_settings {
    ($($number:ty, $is_unsigned:literal;)*) => {$(
        impl Setting for $number {
            const SHAPE: Shape = Shape::Int { min: 0, max: i32::MAX as i64 };

            fn read(&mut self, words: &[&[u8]], shape: &Shape, _: Origin) -> Result<(), String> {
                let value = read_number(only_word(words)?, shape, $is_unsigned)?;
                *self = <$number>::try_from(value).map_err(|_| "argument is out of range".to_owned())?;
                Ok(())
            }

            fn show(&self, shape: &Shape) -> Vec<u8> {
                match shape {
                    Shape::Octal { .. } => format!("{self:o}"),
                    _ => self.to_string(),
                }
                .into_bytes()
            }

            fn lines(&self, default: &Self, shape: &Shape) -> Vec<Line> {
                let words = match shape {
                    // Older releases accept no unit for the sizes that -1 disables.
                    Shape::Memory { min: 0.., .. } | Shape::MemoryOrShareOfProcess => {
                        format_memory(*self as i64).into_bytes()
                    }
                    _ => self.show(shape),
                };
                vec![Line { words, is_forced: self != default }]
            }
        }
    )*};
}

number_settings! {
    i32, false;
    i64, false;
    u16, false;
    u32, true;
    u64, true;
}

/// Parses a number and checks its bounds. Unsigned fields have a different error for negative values.
fn read_number(word: &[u8], shape: &Shape, is_unsigned: bool) -> Result<i64, String> {
    let (value, min, max) = match *shape {
        Shape::MemoryOrShareOfProcess => {
            return read_number(word, &Shape::Memory { min: 0, max: i64::MAX }, is_unsigned);
        }
        // Redis parses an empty value as zero here.
        Shape::Memory { min, max } if word.is_empty() => (0, min, max),
        Shape::Memory { min, max } => match parse_memory(word) {
            // Redis treats a value beyond 63 bits as negative, so let the range check below reject it the same way.
            Ok(bytes) => (i64::try_from(bytes).unwrap_or(i64::MIN), min, max),
            Err(MemoryError::TooLarge) => (i64::MIN, min, max),
            Err(MemoryError::Malformed) => match parse_i64(word) {
                Some(value) if min < 0 => (value, min, max),
                _ => return Err("argument must be a memory value".to_owned()),
            },
        },
        Shape::Octal { max } => {
            let is_octal = !word.is_empty() && word.len() <= 20 && word.iter().all(|byte| matches!(byte, b'0'..=b'7'));
            if !is_octal {
                return Err("argument couldn't be parsed as an octal number".to_owned());
            }
            let value = word.iter().fold(0i64, |value, byte| value.saturating_mul(8) + i64::from(byte - b'0'));
            if value > max {
                return Err(format!("argument must be between 0 and {max:o} inclusive"));
            }
            (value, 0, max)
        }
        Shape::Int { min, max } => {
            let value = parse_i64(word).ok_or("argument couldn't be parsed into an integer")?;
            (value, min, max)
        }
        _ => return Err("argument couldn't be parsed into an integer".to_owned()),
    };
    if value < 0 && min >= 0 && is_unsigned {
        return Err("argument must be greater or equal to 0".to_owned());
    }
    if value < min || value > max {
        return Err(format!("argument must be between {min} and {max} inclusive"));
    }
    Ok(value)
}

/// Formats a size for a configuration file, with the largest unit that divides it.
pub(super) fn format_memory(bytes: i64) -> String {
    for (unit, suffix) in [(1 << 30, "gb"), (1 << 20, "mb"), (1 << 10, "kb")] {
        if bytes != 0 && bytes % unit == 0 {
            return format!("{}{suffix}", bytes / unit);
        }
    }
    bytes.to_string()
}

/// The value of a string directive. It holds bytes, because paths and passwords need not be UTF-8. Empty means unset.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Text(pub Vec<u8>);

impl Text {
    /// The text for display, with invalid UTF-8 replaced.
    pub fn display(&self) -> std::borrow::Cow<'_, str> {
        String::from_utf8_lossy(&self.0)
    }
}

impl std::fmt::Debug for Text {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:?}", self.display())
    }
}

impl Deref for Text {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.0
    }
}

impl From<&str> for Text {
    fn from(text: &str) -> Text {
        Text(text.as_bytes().to_vec())
    }
}

impl From<&[u8]> for Text {
    fn from(bytes: &[u8]) -> Text {
        Text(bytes.to_vec())
    }
}

impl Setting for Text {
    const SHAPE: Shape = Shape::Text(|_| Ok(()));

    fn read(&mut self, words: &[&[u8]], shape: &Shape, _: Origin) -> Result<(), String> {
        let word = only_word(words)?;
        if let Shape::Text(check) = shape {
            check(word)?;
        }
        self.0 = word.to_vec();
        Ok(())
    }

    fn show(&self, _: &Shape) -> Vec<u8> {
        self.0.clone()
    }

    fn lines(&self, default: &Self, _: &Shape) -> Vec<Line> {
        if self.is_empty() && default.is_empty() {
            return Vec::new();
        }
        vec![Line { words: super::words::quote(&self.0), is_forced: self != default }]
    }
}

/// String validators that the directive table refers to.
pub(super) mod check {
    /// Accepts a file name, but not a path. `empty` and `path` are the error messages for an empty name and for a path.
    pub(crate) fn filename(word: &[u8], empty: &'static str, path: &'static str) -> Result<(), &'static str> {
        if word.is_empty() {
            return Err(empty);
        }
        if word.contains(&b'/') { Err(path) } else { Ok(()) }
    }

    pub(crate) fn dbfilename(word: &[u8]) -> Result<(), &'static str> {
        if word.contains(&b'/') { Err("dbfilename can't be a path, just a filename") } else { Ok(()) }
    }

    pub(crate) fn appendfilename(word: &[u8]) -> Result<(), &'static str> {
        filename(word, "appendfilename can't be empty", "appendfilename can't be a path, just a filename")
    }

    pub(crate) fn appenddirname(word: &[u8]) -> Result<(), &'static str> {
        filename(word, "appenddirname can't be empty", "appenddirname can't be a path, just a dirname")
    }

    pub(crate) fn backupdirname(word: &[u8]) -> Result<(), &'static str> {
        filename(word, "backupdirname can't be empty", "backupdirname can't be a path, just a dirname")
    }

    pub(crate) fn cluster_config_file(word: &[u8]) -> Result<(), &'static str> {
        if word.is_empty() { Err("cluster-config-file can't be empty") } else { Ok(()) }
    }

    /// Up to 255 bytes of letters, digits, hyphens and dots.
    pub fn hostname(word: &[u8]) -> Result<(), &'static str> {
        if word.len() >= 256 {
            return Err("Hostnames must be less than 256 characters");
        }
        if word.iter().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.')) {
            Ok(())
        } else {
            Err("Hostnames may only contain alphanumeric characters, hyphens or dots")
        }
    }

    /// A human-readable node name. Rejects characters that would corrupt its line in nodes.conf.
    pub fn human_nodename(word: &[u8]) -> Result<(), &'static str> {
        if word.len() >= 256 {
            return Err("Node name must be less than 256 characters");
        }
        let breaks_line = |byte: &u8| {
            matches!(
                byte,
                b'!'..=b'&'
                    | b'('
                    | b')'
                    | b'*'
                    | b'+'
                    | b';'
                    | b'<'
                    | b'>'
                    | b'?'
                    | b'@'
                    | b'['
                    | b']'
                    | b'^'
                    | b'{'
                    | b'|'
                    | b'}'
                    | b'~'
                    | b','
                    | b'='
            ) || byte.is_ascii_control()
        };
        if word.iter().any(breaks_line) {
            return Err("Announced human node name contained invalid character");
        }
        Ok(())
    }

    /// Accepts an IP address or a host name, without a port. The names of containers may have underscores.
    pub(crate) fn announced_ip(word: &[u8]) -> Result<(), &'static str> {
        let is_name = |text: &str| text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte));
        let text = std::str::from_utf8(word).unwrap_or("?");
        let (address, zone) = text.split_once('%').unwrap_or((text, ""));
        let is_ipv6 = address.parse::<std::net::Ipv6Addr>().is_ok() && is_name(zone);
        if !is_name(text) && !is_ipv6 {
            return Err("Hostnames may only contain alphanumeric characters, hyphens or dots");
        }
        if word.len() >= 46 { Err("Announced IP is too long") } else { Ok(()) }
    }

    pub(crate) fn ipv4(word: &[u8]) -> Result<(), &'static str> {
        let text = std::str::from_utf8(word).unwrap_or("?");
        if text.is_empty() || text.parse::<std::net::Ipv4Addr>().is_ok() { Ok(()) } else { Err("Invalid IPv4 address") }
    }

    pub(crate) fn ipv6(word: &[u8]) -> Result<(), &'static str> {
        let text = std::str::from_utf8(word).unwrap_or("?");
        if text.is_empty() || text.parse::<std::net::Ipv6Addr>().is_ok() { Ok(()) } else { Err("Invalid IPv6 address") }
    }

    /// Validates a process title template: each `{...}` must name a known variable.
    pub(crate) fn proc_title(word: &[u8]) -> Result<(), &'static str> {
        const VARIABLES: [&[u8]; 7] =
            [b"title", b"listen-addr", b"server-mode", b"port", b"tls-port", b"unixsocket", b"config-file"];
        const REFUSED: &str = "template format is invalid or contains unknown variables";
        if word.is_empty() {
            return Err(REFUSED);
        }
        let mut rest = word;
        while let Some(open) = rest.iter().position(|byte| *byte == b'{') {
            let inside = &rest[open + 1..];
            let close = inside.iter().position(|byte| *byte == b'}').ok_or(REFUSED)?;
            if !VARIABLES.contains(&&inside[..close]) {
                return Err(REFUSED);
            }
            rest = &inside[close + 1..];
        }
        Ok(())
    }

    /// Accepts a space-separated list of names, which may be empty.
    pub(crate) fn peer_names(word: &[u8]) -> Result<(), &'static str> {
        if word.iter().any(|byte| matches!(byte, b'\t' | b'\n' | b'\r' | 0x0b | 0x0c)) {
            return Err(
                "tls-expected-peer-name must not contain whitespace other than spaces separating names; use an empty \
                        string to disable it",
            );
        }
        if !word.is_empty() && word.iter().all(|byte| *byte == b' ') {
            return Err("tls-expected-peer-name contains no usable name; use an empty string to disable it");
        }
        Ok(())
    }

    /// Accepts a version of the form `major.minor.patch`, or an empty string.
    pub(crate) fn version(word: &[u8]) -> Result<(), &'static str> {
        let parts = word.split(|byte| *byte == b'.');
        let is_number = |part: &[u8]| (1..=4).contains(&part.len()) && part.iter().all(u8::is_ascii_digit);
        if word.is_empty() || parts.clone().count() == 3 && parts.clone().all(is_number) {
            return Ok(());
        }
        Err("argument must be a version such as 7.4.0, or empty")
    }

    /// Accepts only the C locale, which needs no collation tables.
    pub(crate) fn locale(word: &[u8]) -> Result<(), &'static str> {
        match word {
            b"" | b"C" | b"POSIX" | b"C.UTF-8" | b"C.utf8" => Ok(()),
            _ => Err("Invalid locale name"),
        }
    }

    /// Accepts a file name with the prefix `aof:` or `rdb:`, or an empty string.
    pub(crate) fn preload_file(word: &[u8]) -> Result<(), &'static str> {
        let is_known = word.is_empty() || word.starts_with(b"aof:") || word.starts_with(b"rdb:");
        if is_known { Ok(()) } else { Err("preload-file must be in the form aof:filename or rdb:filename") }
    }
}
