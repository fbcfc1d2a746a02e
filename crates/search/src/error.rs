//! The errors that callers must tell from others. `CommandError` is released and cannot gain a variant, and errors
//! travel between nodes as text. Each error here therefore has a constructor and a predicate that share its text.

use std::fmt::Display;

use crate::resp::CommandError;

const UNSUPPORTED: &str = " is not supported";
const DUPLICATE_FIELD: &str = "Duplicate field";

/// The error for a feature that RediSearch has and Russet lacks.
pub fn unsupported(feature: &str) -> CommandError {
    CommandError::err(format!("{feature}{UNSUPPORTED}"))
}

/// Whether an error line, which may come from another release, reports a feature that its node lacks.
pub fn is_unsupported_feature(line: &str) -> bool {
    line.ends_with(UNSUPPORTED)
}

pub(crate) fn duplicate_field(name: impl Display) -> CommandError {
    CommandError::coded(format!("{DUPLICATE_FIELD} in schema - {name}"))
}

/// Whether a schema was refused because two of its fields have the same name.
pub fn is_duplicate_field(error: &CommandError) -> bool {
    error.to_string().contains(DUPLICATE_FIELD)
}
