//! Bounds the memory of batches and their responses, per user and in total. Charged bytes are exempt from `maxmemory`, so
//! that reading a large value does not evict keys.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use tokio::sync::Semaphore;

use crate::state::CONSOLE_BYTES;
use crate::{Error, ErrorKind, Fault, Result};

const USER_BYTES_MAX: usize = 48 << 20;
const TOTAL_BYTES_MAX: usize = 96 << 20;
/// The maximum number of batches that one user can run at a time. Further batches wait.
const RUNNING_BATCHES_MAX: usize = 8;

/// The memory budget of one user, shared by all of that user's sessions.
pub(super) struct Budget {
    bytes: AtomicUsize,
    pub(super) running_batches: Semaphore,
}

impl Default for Budget {
    fn default() -> Budget {
        Budget { bytes: AtomicUsize::new(0), running_batches: Semaphore::new(RUNNING_BATCHES_MAX) }
    }
}

/// Bytes that are returned to the budget on drop.
pub(super) struct Charge {
    budget: Arc<Budget>,
    bytes: AtomicUsize,
}

impl Charge {
    pub(super) fn new(budget: &Arc<Budget>) -> Charge {
        Charge { budget: budget.clone(), bytes: AtomicUsize::new(0) }
    }

    pub(super) fn add(&self, bytes: usize) -> Result<()> {
        let [_, user, total] =
            [&self.bytes, &self.budget.bytes, &CONSOLE_BYTES].map(|sum| sum.fetch_add(bytes, Relaxed) + bytes);
        if user > USER_BYTES_MAX || total > TOTAL_BYTES_MAX {
            let message = "The data in transit is too large for the console's memory limit".to_owned();
            return Err(Error::new(ErrorKind::Connection(Fault::Other), message));
        }
        Ok(())
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        for sum in [&self.budget.bytes, &CONSOLE_BYTES] {
            sum.fetch_sub(self.bytes.load(Relaxed), Relaxed);
        }
    }
}
