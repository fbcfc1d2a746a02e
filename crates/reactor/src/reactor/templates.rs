//! Decides whether this process frees unused hash templates.
//!
//! The library's `HashRef` lends templates as `&'static`, so safe code in another program may keep one for longer than
//! its hash. Such a program must never free them, even if it runs the event loop.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

static IS_FREEING_ENABLED: AtomicBool = AtomicBool::new(false);

/// Lets the event loop free templates. Only the `main` function of the `russet` program may call this: it must not be
/// reachable from the library, which includes `cli::main`.
pub fn enable_template_freeing() {
    IS_FREEING_ENABLED.store(true, Relaxed);
}

pub(super) fn is_freeing_enabled() -> bool {
    IS_FREEING_ENABLED.load(Relaxed)
}
