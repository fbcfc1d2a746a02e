//! The lazy-free thread, which frees values off the main thread.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::mpsc::{Sender, channel};

use crate::config::Text;
use crate::keyspace::Waste;

use super::affinity;

/// The event loop's handle to the lazy-free thread.
pub(super) struct Freeing {
    sender: Sender<Vec<Waste>>,
}

impl Freeing {
    /// Starts the thread on the CPUs in `cpulist`. It adds the number of keys that it frees to `done`.
    pub(super) fn start(done: Arc<AtomicU64>, cpulist: Text) -> std::io::Result<Freeing> {
        let (sender, receiver) = channel::<Vec<Waste>>();
        super::threads::spawn("lazyfree", move || {
            affinity::bind_thread("bio-cpulist", &cpulist.display());
            while let Ok(wastes) = receiver.recv() {
                for waste in wastes {
                    waste.free(&done);
                }
            }
        })?;
        Ok(Freeing { sender })
    }

    /// Sends values to the thread to be freed.
    pub(super) fn send(&self, wastes: Vec<Waste>) {
        // If the thread has exited, the values are freed here.
        drop(self.sender.send(wastes));
    }
}
