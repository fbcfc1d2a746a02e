//! The errors with which a handler reports an ACL denial: those with the code `NOPERM`, and two of SORT that have the
//! code `ERR` in Redis.

use std::borrow::Cow;

use crate::resp::CommandError;

/// A pattern could name any key, so a user who may not read all keys gets these errors.
pub const SORT_BY_DENIED: CommandError =
    CommandError::Err(Cow::Borrowed("BY option of SORT denied due to insufficient ACL permissions."));
pub const SORT_GET_DENIED: CommandError =
    CommandError::Err(Cow::Borrowed("GET option of SORT denied due to insufficient ACL permissions."));

pub(super) fn is_denial(error: &CommandError) -> bool {
    match error {
        CommandError::Coded(line) => line.split(' ').next() == Some("NOPERM"),
        _ => [SORT_BY_DENIED, SORT_GET_DENIED].contains(error),
    }
}
