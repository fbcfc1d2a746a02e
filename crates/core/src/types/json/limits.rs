//! The limits on documents, paths and the work of one command, and the errors of this module.

use std::fmt;

/// The maximum nesting depth of arrays and objects. It equals the limit of the text parser, so every document can be
/// loaded again.
pub(crate) const DEPTH_MAX: usize = 127;
/// The maximum length of a path, in bytes.
pub(crate) const PATH_BYTES_MAX: usize = 64 * 1024;
/// The maximum nesting depth of filters, parentheses, unary operators and function calls in a path.
pub(crate) const PATH_DEPTH_MAX: usize = 32;
/// The maximum length of a regular expression, in bytes.
pub(crate) const REGEX_BYTES_MAX: usize = 2048;
/// The maximum number of values that one segment of a path may select.
pub(crate) const MATCHES_MAX: usize = 4_000_000;
/// The maximum number of bytes that one command may add by writing a value to several locations.
pub(crate) const COPIED_BYTES_MAX: usize = 512 << 20;

/// The base work budget of every command, in steps. A step costs about as much as skipping one small value.
const STEPS_MIN: usize = 8_000_000;
/// The additional budget, in steps, for each byte of the document and the arguments.
const STEPS_PER_INPUT_BYTE: usize = 16;
/// The number of bytes of a reply or of a copy that count as one step.
const BYTES_PER_STEP: usize = 2;

/// The remaining work budget of a command. It also selects the rules that the command follows: the current ones, or the
/// *legacy* ones from before Redis 8 (see `choose`).
#[derive(Clone, Debug)]
pub struct Budget {
    steps: usize,
    /// Bytes that count toward `COPIED_BYTES_MAX`.
    copied_bytes: usize,
    is_limited: bool,
    /// Whether the command follows the rules from before Redis 8. See `choose`.
    pub is_legacy: bool,
    /// Whether any result so far differs between the current and the legacy rules.
    pub is_ambiguous: bool,
}

/// Why a path was rejected or an operation failed. A failed operation changes nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Error {
    /// The complete description of a malformed path.
    PathSyntax(String),
    PathTooLong,
    PathTooDeep,
    /// The path is a projection, which computes new values, but the operation needs locations in the document.
    Projection,
    RegexTooLarge,
    TooDeep,
    TooManyMatches,
    TooMuchWork,
    /// The path matches nothing, and does not identify a single member that could be added.
    NotStatic,
    /// The path matches nothing, and ends in an array index.
    NoSuchIndex,
    IntegerOverflow,
    NotFinite,
}

impl Budget {
    /// The budget for a command that has already succeeded on a master. It has no limit, because costs depend on the
    /// stored form, which differs among servers.
    pub const UNLIMITED: Budget =
        Budget { steps: usize::MAX, copied_bytes: 0, is_limited: false, is_legacy: false, is_ambiguous: false };

    /// The budget for documents and arguments of this many bytes.
    pub fn for_input(bytes: usize) -> Budget {
        let mut budget = Budget { steps: STEPS_MIN, is_limited: true, ..Budget::UNLIMITED };
        budget.add_input(bytes);
        budget
    }

    /// Returns the `legacy` result when stored writes are replayed under the legacy rules, and `current` otherwise. Any
    /// change to the result of a write must use this function, or replaying existing AOFs would produce different data.
    pub fn choose<T: PartialEq>(&mut self, current: T, legacy: T) -> T {
        self.is_ambiguous |= current != legacy;
        if self.is_legacy { legacy } else { current }
    }

    /// The steps that are left.
    pub fn steps(&self) -> usize {
        self.steps
    }

    /// Raises the budget for further input.
    pub fn add_input(&mut self, bytes: usize) {
        self.steps = self.steps.saturating_add(bytes.saturating_mul(STEPS_PER_INPUT_BYTE));
    }

    /// Deducts the cost of writing or copying this many bytes.
    pub fn spend_bytes(&mut self, bytes: usize) -> Result<(), Error> {
        self.spend(bytes / BYTES_PER_STEP)
    }

    #[inline]
    pub(super) fn spend(&mut self, steps: usize) -> Result<(), Error> {
        match self.steps.checked_sub(steps) {
            Some(left) => self.steps = left,
            None if self.is_limited => return Err(Error::TooMuchWork),
            None => {}
        }
        Ok(())
    }

    /// Deducts the cost of writing `bytes` to each of `count` locations.
    pub fn spend_copies(&mut self, bytes: usize, count: usize) -> Result<(), Error> {
        let copied = bytes.saturating_mul(count.saturating_sub(1));
        self.copied_bytes = self.copied_bytes.saturating_add(copied);
        if self.is_limited && self.copied_bytes > COPIED_BYTES_MAX {
            return Err(Error::TooMuchWork);
        }
        self.spend_bytes(copied)
    }

    pub(super) fn check_matches(&self, count: usize) -> Result<(), Error> {
        if self.is_limited && count > MATCHES_MAX { Err(Error::TooManyMatches) } else { Ok(()) }
    }

    pub(super) fn bytes_left(&self) -> usize {
        self.steps.saturating_mul(BYTES_PER_STEP)
    }
}

/// The error line of a reply. RedisJSON's syntax errors have no error code.
impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Error::PathSyntax(text) => f.write_str(text),
            Error::PathTooLong => write!(f, "ERR the path is longer than {PATH_BYTES_MAX} bytes"),
            Error::PathTooDeep => write!(f, "ERR the path is nested deeper than {PATH_DEPTH_MAX} levels"),
            Error::Projection => f.write_str("ERR only JSON.GET, JSON.MGET and JSON.RESP accept a projection"),
            Error::RegexTooLarge => f.write_str("ERR the regular expression is too large"),
            Error::TooDeep => f.write_str("ERR recursion limit exceeded"),
            Error::TooManyMatches => write!(f, "ERR the path matches more than {MATCHES_MAX} values"),
            Error::TooMuchWork => f.write_str("ERR the command exceeds the JSON work limit; use a narrower path"),
            Error::NotStatic => f.write_str("ERR wrong static path"),
            Error::NoSuchIndex => f.write_str("ERR array index out of range"),
            Error::IntegerOverflow => f.write_str("ERR numeric overflow"),
            Error::NotFinite => f.write_str("ERR result is not a number"),
        }
    }
}
