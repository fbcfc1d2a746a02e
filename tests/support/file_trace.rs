//! A hash of the file operations of the nodes on this thread, for the simulator's trace.

use std::cell::RefCell;
use std::hash::{DefaultHasher, Hash, Hasher};

thread_local! {
    static OPERATIONS: RefCell<Option<DefaultHasher>> = const { RefCell::new(None) };
}

/// Records an operation with its arguments.
pub fn record(name: &str, arguments: impl Hash) {
    OPERATIONS.with_borrow_mut(|hasher| {
        let Some(hasher) = hasher else { return };
        name.hash(hasher);
        arguments.hash(hasher);
    });
}

/// The hash of the operations since the last call. The first call starts the recording, and returns None.
pub fn take() -> Option<u64> {
    OPERATIONS.replace(Some(DefaultHasher::new())).map(|hasher| hasher.finish())
}
