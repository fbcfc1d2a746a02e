//! The error type for validating untrusted bytes: RESTORE payloads, RDB files and data from peers.

use std::fmt;

/// The error for bytes that violate their format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Malformed {
    /// Where in the bytes the check failed.
    pub(crate) offset: usize,
    /// A description of the problem.
    pub what: &'static str,
}

impl fmt::Display for Malformed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at byte {}", self.what, self.offset)
    }
}

impl std::error::Error for Malformed {}
