//! Starts every thread of the server, so that each publishes its allocation counts when it exits and `used_memory`
//! stays exact.

use std::io;
use std::sync::{Mutex, PoisonError};
use std::thread::{Builder, JoinHandle};

use crate::storage::alloc;

/// The handles of the threads that were running at the last `spawn`. They are kept because a detached thread would free
/// its own handle after publishing its allocation counts for the last time.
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
