//! The Git commit of the running program. It is set at start-up, so that a new commit does not recompile this crate.

use std::sync::OnceLock;

static COMMIT: OnceLock<&str> = OnceLock::new();

/// The abbreviated ID of the commit that the program was built from, or `unknown`.
pub fn build_commit() -> &'static str {
    COMMIT.get().copied().unwrap_or("unknown")
}

/// Sets the result of `build_commit`. Only the first call has an effect.
pub fn set_build_commit(commit: &'static str) {
    COMMIT.get_or_init(|| commit);
}
