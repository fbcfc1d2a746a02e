//! The error of every check of bytes that come from outside: a payload of RESTORE, an RDB file, a peer.

use std::fmt;

/// The error for bytes that violate their format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Malformed {
    /// Where in the bytes the check failed.
    pub offset: usize,
    /// A description of the problem.
    pub what: &'static str,
}

impl fmt::Display for Malformed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at byte {}", self.what, self.offset)
    }
}

impl std::error::Error for Malformed {}
