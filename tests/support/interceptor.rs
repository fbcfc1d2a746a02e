//! Lets the simulator observe, delay or fail the file operations of the node that is running on this thread.

use std::cell::RefCell;
use std::io;
use std::path::Path;
use std::rc::Rc;

use russet_core::base::job::Job;

pub trait Interceptor {
    /// Called before each file operation. After an error, the operation is not executed.
    fn admit(&self, name: &'static str, path: &Path) -> io::Result<()>;

    /// Called before each append of `len` bytes. Returns how many of them fit on the disk.
    fn limit_append(&self, len: usize) -> io::Result<usize> {
        Ok(len)
    }

    /// Called for each new job. Returns the job to run in its place.
    fn wrap_job(self: Rc<Self>, name: &'static str, job: Box<dyn Job>) -> Box<dyn Job>;

    /// Called each time that the event loop waits for a job without a timeout.
    fn note_wait(&self);

    fn is_job_stalled(&self) -> bool;
}

thread_local! {
    static CURRENT: RefCell<Option<Rc<dyn Interceptor>>> = const { RefCell::new(None) };
}

pub fn set(interceptor: Option<Rc<dyn Interceptor>>) {
    CURRENT.set(interceptor);
}

pub fn current() -> Option<Rc<dyn Interceptor>> {
    CURRENT.with_borrow(Clone::clone)
}

/// Asks the current interceptor, if there is one, whether a file operation may proceed.
pub fn admit(name: &'static str, path: &Path) -> io::Result<()> {
    match current() {
        Some(interceptor) => interceptor.admit(name, path),
        None => Ok(()),
    }
}
