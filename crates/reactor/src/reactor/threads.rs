//! Starts every thread of the server, so that none leaves an error in `used_memory` when it exits.

use std::io;
use std::sync::{Mutex, PoisonError};
use std::thread::{Builder, JoinHandle};

use crate::storage::alloc;

/// Threads that were running at the last `spawn`. A detached thread would free its own handle after it has published
/// its balance for the last time.
static HANDLES: Mutex<Vec<JoinHandle<()>>> = Mutex::new(Vec::new());

thread_local! {
    static PUBLISH_AT_EXIT: PublishOnDrop = const { PublishOnDrop };
}

struct PublishOnDrop;

impl Drop for PublishOnDrop {
    fn drop(&mut self) {
        alloc::publish_thread();
    }
}

/// Runs `work` on a new thread.
pub(super) fn spawn(name: &str, work: impl FnOnce() + Send + 'static) -> io::Result<()> {
    let handle = Builder::new().name(name.to_owned()).spawn(move || PUBLISH_AT_EXIT.with(|_| work()))?;
    let mut handles = HANDLES.lock().unwrap_or_else(PoisonError::into_inner);
    handles.retain(|handle| !handle.is_finished());
    handles.push(handle);
    Ok(())
}
