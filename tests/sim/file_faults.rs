//! Records the file operations of one process, and injects a fault into one of them.
//!
//! Each job runs in a coroutine, so that it can stall inside an operation while the event loop continues. The event
//! loop cannot be suspended in that way. If it stalls, its turn runs to the end, but the world withholds the turn's
//! output and all further events until the stall is over.

use std::cell::{Cell, RefCell};
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::ptr::NonNull;
use std::rc::Rc;

use corosensei::{Coroutine, CoroutineResult, Yielder};
use russet_core::base::disk::{Disk, MemoryDisk};
use russet_core::base::job::{Job, Progress, Wait};

use crate::node::interceptor::Interceptor;
use crate::node::uncounted::uncounted;

/// An event loop that waits for jobs this often while one of them is stalled is waiting for that job.
const FUTILE_WAITS: u32 = 100;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Operation {
    /// The name of the method of `Disk` or `DiskFile`.
    pub name: &'static str,
    pub path: PathBuf,
    /// The job that performs it. None for the event loop.
    pub job: Option<&'static str>,
}

impl fmt::Display for Operation {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}:{}", self.name, self.path.display())
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// The operation does not return before `FileFaults::release`.
    Stall,
    /// The operation fails with an I/O error.
    Fail,
    /// The process stops before the operation: nothing that it does afterwards has an effect.
    Halt,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum State {
    #[default]
    Normal,
    /// The operation with this index will suffer the effect.
    Armed(usize, Effect),
    JobStalled,
    LoopBlocked,
    Halted,
}

/// The capacity of a disk. Unlike with `MemoryDisk::set_room`, freed space is reusable.
pub struct Quota {
    pub disk: MemoryDisk,
    pub bytes: u64,
    pub files: usize,
    pub error: io::ErrorKind,
    /// Does another writer take all space that is free during an fsync?
    pub has_competitor: bool,
}

impl Quota {
    pub fn of_used_bytes(disk: MemoryDisk) -> Quota {
        let bytes = used_bytes(&disk);
        Quota { disk, bytes, files: usize::MAX, error: io::ErrorKind::StorageFull, has_competitor: false }
    }

    fn admit(&mut self, name: &str, path: &Path) -> io::Result<()> {
        if self.has_competitor && matches!(name, "sync" | "sync_dir") {
            self.bytes = self.bytes.min(used_bytes(&self.disk));
        }
        let is_new_file = matches!(name, "create" | "open_append") && self.disk.size(path).is_err();
        if is_new_file && self.disk.names().len() >= self.files { Err(self.error.into()) } else { Ok(()) }
    }
}

fn used_bytes(disk: &MemoryDisk) -> u64 {
    disk.names().iter().filter_map(|name| disk.size(Path::new(name)).ok()).sum()
}

#[derive(Default)]
pub struct FileFaults {
    pub quota: RefCell<Option<Quota>>,
    pub operations: RefCell<Vec<Operation>>,
    pub state: Cell<State>,
    /// Has a stalled operation blocked the event loop?
    pub has_blocked_loop: Cell<bool>,
    futile_waits: Cell<u32>,
    /// None while the event loop runs.
    running_job: Cell<Option<RunningJob>>,
}

#[derive(Clone, Copy)]
struct RunningJob {
    name: &'static str,
    /// Suspends the job.
    yielder: NonNull<Yielder<(), ()>>,
}

impl FileFaults {
    /// Ends a stall.
    pub fn release(&self) {
        if matches!(self.state.get(), State::JobStalled | State::LoopBlocked) {
            self.state.set(State::Normal);
        }
    }

    pub fn withholds_output(&self) -> bool {
        matches!(self.state.get(), State::LoopBlocked | State::Halted)
    }

    fn stall(&self) {
        let Some(job) = self.running_job.get() else {
            self.block_loop();
            return;
        };
        self.state.set(State::JobStalled);
        while self.is_job_stalled() {
            // SAFETY: `running_job` is set only while its coroutine runs, so this code is on the yielder's stack.
            unsafe { job.yielder.as_ref() }.suspend(());
        }
        self.running_job.set(Some(job));
    }

    fn block_loop(&self) {
        self.state.set(State::LoopBlocked);
        self.has_blocked_loop.set(true);
    }
}

impl Interceptor for FileFaults {
    fn admit(&self, name: &'static str, path: &Path) -> io::Result<()> {
        let index = self.operations.borrow().len();
        let job = self.running_job.get().map(|job| job.name);
        uncounted(|| self.operations.borrow_mut().push(Operation { name, path: path.to_owned(), job }));
        if let State::Armed(armed_index, effect) = self.state.get()
            && armed_index == index
        {
            match effect {
                Effect::Stall => self.stall(),
                Effect::Halt => self.state.set(State::Halted),
                Effect::Fail => {
                    self.state.set(State::Normal);
                    return Err(io::Error::other("Input/output error"));
                }
            }
        }
        if self.state.get() == State::Halted {
            return Err(io::Error::other("the simulated process has halted"));
        }
        self.quota.borrow_mut().as_mut().map_or(Ok(()), |quota| quota.admit(name, path))
    }

    fn limit_append(&self, len: usize) -> io::Result<usize> {
        let Some(quota) = &*self.quota.borrow() else { return Ok(len) };
        match quota.bytes.saturating_sub(used_bytes(&quota.disk)) {
            0 => Err(quota.error.into()),
            free_bytes => Ok(free_bytes.min(len as u64) as usize),
        }
    }

    fn wrap_job(self: Rc<Self>, name: &'static str, mut job: Box<dyn Job>) -> Box<dyn Job> {
        let faults = self.clone();
        let coroutine = Coroutine::new(move |yielder, ()| {
            loop {
                faults.running_job.set(Some(RunningJob { name, yielder: NonNull::from(yielder) }));
                if job.run(Wait::Never) == Progress::Done {
                    return;
                }
                yielder.suspend(());
            }
        });
        Box::new(SuspendableJob { coroutine, faults: self })
    }

    fn is_job_stalled(&self) -> bool {
        self.state.get() == State::JobStalled
    }

    fn note_wait(&self) {
        if !self.is_job_stalled() {
            return;
        }
        self.futile_waits.update(|count| count + 1);
        if self.futile_waits.get() == FUTILE_WAITS {
            // This also lets the job continue, so that the turn can end.
            self.block_loop();
        }
    }
}

struct SuspendableJob {
    coroutine: Coroutine<(), (), ()>,
    faults: Rc<FileFaults>,
}

// SAFETY: `Job` requires `Send` for the reactor's threads. A simulated host is not `Send`, and keeps its jobs to
// itself.
unsafe impl Send for SuspendableJob {}

impl Job for SuspendableJob {
    fn run(&mut self, _wait: Wait) -> Progress {
        let result = self.coroutine.resume(());
        self.faults.running_job.set(None);
        match result {
            CoroutineResult::Yield(()) => Progress::Idle,
            CoroutineResult::Return(()) => Progress::Done,
        }
    }
}
