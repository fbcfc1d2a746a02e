//! Arguments of commands, as COMMAND DOCS describes them.

/// The type of an argument.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ArgKind {
    String,
    Integer,
    Double,
    /// A key, located by one of the command's key specifications.
    Key,
    Pattern,
    UnixTime,
    /// A keyword without a value.
    PureToken,
    OneOf(&'static [Argument]),
    Block(&'static [Argument]),
}

impl ArgKind {
    /// The name in COMMAND DOCS.
    pub const fn name(self) -> &'static str {
        match self {
            ArgKind::String => "string",
            ArgKind::Integer => "integer",
            ArgKind::Double => "double",
            ArgKind::Key => "key",
            ArgKind::Pattern => "pattern",
            ArgKind::UnixTime => "unix-time",
            ArgKind::PureToken => "pure-token",
            ArgKind::OneOf(_) => "oneof",
            ArgKind::Block(_) => "block",
        }
    }
}

/// One argument.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Argument {
    pub name: &'static str,
    pub kind: ArgKind,
    /// The keyword that precedes the argument.
    pub token: Option<&'static str>,
    /// The index of the key specification that locates this argument.
    pub key_spec: Option<u8>,
    pub since: Option<&'static str>,
    pub deprecated_since: Option<&'static str>,
    /// The text that clients should display for the argument, if it differs from `name`.
    pub display: Option<&'static str>,
    pub is_optional: bool,
    pub is_multiple: bool,
    /// Whether the token precedes each repetition of the argument.
    pub is_multiple_token: bool,
}

const fn argument(name: &'static str, kind: ArgKind) -> Argument {
    Argument {
        name,
        kind,
        token: None,
        key_spec: None,
        since: None,
        deprecated_since: None,
        display: None,
        is_optional: false,
        is_multiple: false,
        is_multiple_token: false,
    }
}

/// A string.
pub const fn string(name: &'static str) -> Argument {
    argument(name, ArgKind::String)
}

/// An integer.
pub const fn integer(name: &'static str) -> Argument {
    argument(name, ArgKind::Integer)
}

/// A floating point number.
pub const fn double(name: &'static str) -> Argument {
    argument(name, ArgKind::Double)
}

/// A key, found by key specification number `spec`.
pub const fn key(name: &'static str, spec: u8) -> Argument {
    Argument { key_spec: Some(spec), ..argument(name, ArgKind::Key) }
}

/// A glob-style pattern.
pub const fn pattern(name: &'static str) -> Argument {
    argument(name, ArgKind::Pattern)
}

/// A point in time.
pub const fn unix_time(name: &'static str) -> Argument {
    argument(name, ArgKind::UnixTime)
}

/// A keyword without a value.
pub const fn token(name: &'static str, word: &'static str) -> Argument {
    Argument { token: Some(word), ..argument(name, ArgKind::PureToken) }
}

/// A choice of exactly one of `arguments`.
pub const fn oneof(name: &'static str, arguments: &'static [Argument]) -> Argument {
    argument(name, ArgKind::OneOf(arguments))
}

/// A sequence of arguments.
pub const fn block(name: &'static str, arguments: &'static [Argument]) -> Argument {
    argument(name, ArgKind::Block(arguments))
}

impl Argument {
    pub const fn optional(self) -> Argument {
        Argument { is_optional: true, ..self }
    }

    pub const fn multiple(self) -> Argument {
        Argument { is_multiple: true, ..self }
    }

    pub const fn multiple_token(self) -> Argument {
        Argument { is_multiple: true, is_multiple_token: true, ..self }
    }

    pub const fn token(self, word: &'static str) -> Argument {
        Argument { token: Some(word), ..self }
    }

    pub const fn since(self, version: &'static str) -> Argument {
        Argument { since: Some(version), ..self }
    }

    pub const fn deprecated(self, version: &'static str) -> Argument {
        Argument { deprecated_since: Some(version), ..self }
    }

    pub const fn display(self, text: &'static str) -> Argument {
        Argument { display: Some(text), ..self }
    }

    pub const fn key_spec(self, spec: u8) -> Argument {
        Argument { key_spec: Some(spec), ..self }
    }
}
