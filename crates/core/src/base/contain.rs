//! Keeps a long-lived background thread running after a panic in one unit of its work.

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};

/// Runs `work`, and returns an error if it panics. The panic hook has logged the cause by then. The caller must treat
/// whatever `work` was changing as it would after an I/O error.
pub fn contain_panic<T>(work: impl FnOnce() -> T) -> io::Result<T> {
    catch_unwind(AssertUnwindSafe(work)).map_err(|_| io::Error::other("internal error; see the bug report in the log"))
}
