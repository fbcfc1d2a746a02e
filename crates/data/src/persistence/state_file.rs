//! A small file that a background job replaces as a whole and fsyncs, such as nodes.conf. Its versions are numbered, so
//! that a caller can wait until one of them is durable.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};

use crate::base::disk::{Disk, Readers, append_all, parent, reason};
use crate::base::job::{Job, Progress, Received, Wait, Wake, receive};
use crate::base::{Host, MonoTime, contain_panic, log};

use super::call_count::CallCount;
use super::reserve::{Reserve, Reserves, StateKind};

/// Microseconds between retries of a failed write.
const RETRY_US: u64 = 1_000_000;

pub struct StateFile {
    requests: Sender<WriteRequest>,
    /// The number of the last version submitted to the job.
    ordered: u64,
    results: Arc<Results>,
    retry_at: MonoTime,
    path: PathBuf,
    reserve: Option<Reserve>,
}

struct WriteRequest {
    number: u64,
    text: String,
    reserve: Option<Reserve>,
}

/// The numbers of the last version that was written, and of the last one that failed.
#[derive(Default)]
struct Results {
    written: AtomicU64,
    failed: AtomicU64,
    calls: CallCount,
}

impl StateFile {
    /// Starts the job that writes the file at `path`. `waiting` is a text for log messages, which names the operations
    /// that are blocked while the file cannot be written.
    ///
    /// # Errors
    /// If the system cannot start a thread.
    pub fn open(host: &mut dyn Host, job: &'static str, path: PathBuf, waiting: &'static str) -> io::Result<StateFile> {
        let (requests, receiver) = channel();
        let results = Arc::new(Results::default());
        let writing = WriteJob {
            requests: receiver,
            results: results.clone(),
            disk: host.disk(),
            path: path.clone(),
            waiting,
            wake: host.wake(),
        };
        host.spawn(job, Box::new(writing))?;
        Ok(StateFile { requests, ordered: 0, results, retry_at: MonoTime(0), path, reserve: None })
    }

    /// Adds this file to `reserves`, so that later versions can be written to a full disk.
    pub fn reserve_space(&mut self, reserves: &Reserves, kind: StateKind) {
        self.reserve = Some(reserves.of(kind, &self.path));
    }

    /// Submits a new version of the file to the job.
    pub fn save(&mut self, text: String) {
        self.ordered += 1;
        let request = WriteRequest { number: self.ordered, text, reserve: self.reserve.clone() };
        if self.requests.send(request).is_err() {
            log::warning(
                "A state file's writer thread exited; this node cannot vote or request votes until it is restarted.",
            );
            self.results.failed.store(self.ordered, Ordering::Release);
        }
    }

    /// The number of the last version submitted.
    pub fn ordered(&self) -> u64 {
        self.ordered
    }

    /// The number of the last version that is on disk.
    pub fn written(&self) -> u64 {
        self.results.written.load(Ordering::Acquire)
    }

    /// Returns `Some(true)` if version `number` or a later one is on disk, `Some(false)` if its write has failed, and
    /// None while it is in flight.
    pub fn is_written(&self, number: u64) -> Option<bool> {
        match (self.written() >= number, self.results.failed.load(Ordering::Acquire) >= number) {
            (true, _) => Some(true),
            (false, true) => Some(false),
            (false, false) => None,
        }
    }

    /// The number of the file call in progress, if any.
    pub fn current_call(&self) -> Option<u64> {
        let is_in_flight = self.is_written(self.ordered).is_none();
        is_in_flight.then(|| self.results.calls.current())
    }

    /// Returns true if the last write has failed and a retry is due. It then starts the next retry interval.
    pub fn take_retry(&mut self, now: MonoTime) -> bool {
        let is_due = self.is_written(self.ordered) == Some(false) && now >= self.retry_at;
        if is_due {
            self.retry_at = now.plus_us(RETRY_US);
        }
        is_due
    }
}

struct WriteJob {
    requests: Receiver<WriteRequest>,
    results: Arc<Results>,
    disk: Arc<dyn Disk>,
    path: PathBuf,
    waiting: &'static str,
    wake: Wake,
}

impl WriteJob {
    fn write(&self, request: &WriteRequest) -> io::Result<()> {
        let attempt = || contain_panic(|| self.replace(&request.text)).flatten();
        match &request.reserve {
            Some(reserve) => reserve.write(&*self.disk, request.text.as_bytes(), Readers::OwnerAndGroup, attempt),
            None => attempt(),
        }
    }

    fn replace(&self, text: &str) -> io::Result<()> {
        let mut temp = self.path.clone().into_os_string();
        temp.push(".tmp");
        let temp = PathBuf::from(temp);
        let file = self.disk.create(&temp)?;
        append_all(&*file, text.as_bytes())?;
        // Sync even if no caller waits for this version. Otherwise the file could be empty after a power failure, and
        // the node would start as a new node.
        file.sync()?;
        self.results.calls.advance();
        self.disk.rename(&temp, &self.path)?;
        self.disk.sync_dir(parent(&self.path))
    }
}

impl Job for WriteJob {
    fn run(&mut self, wait: Wait) -> Progress {
        loop {
            match receive(&self.requests, wait) {
                Received::Item(request) => {
                    // Only the newest of the queued versions is written.
                    let request = self.requests.try_iter().last().unwrap_or(request);
                    match self.write(&request) {
                        Ok(()) => self.results.written.store(request.number, Ordering::Release),
                        Err(error) => {
                            let path = self.path.display();
                            let why = reason(&error);
                            let waiting = self.waiting;
                            log::warning(&format!("Writing {path}: {why}. {waiting} wait until it can be written."));
                            self.results.failed.store(request.number, Ordering::Release);
                        }
                    }
                    self.results.calls.advance();
                    (self.wake)();
                }
                Received::Empty => return Progress::Idle,
                Received::Closed => return Progress::Done,
            }
        }
    }
}
