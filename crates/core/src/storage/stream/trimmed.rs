//! The result of trimming a stream.

use super::StreamId;

/// The entries that a trim has removed.
#[derive(Clone, Copy, Debug, Default)]
pub struct Trimmed {
    pub count: u64,
    /// The last entry that was removed individually. Only `References::Keep` removes whole nodes instead.
    pub last: Option<StreamId>,
}
