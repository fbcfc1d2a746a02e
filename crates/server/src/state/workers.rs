//! Slow read-only work on worker threads, while the client is blocked. It runs on copies that share their nodes with
//! the keyspace. Deliberately absent: the queries themselves (`commands`).

use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, OnceLock};
use std::{fmt, io};

use crate::base::job::{Job, Progress, Received, Wait, Wake, receive};
use crate::base::{Host, contain_panic};
use crate::resp::{Output, Proto, Reply};
use crate::storage::alloc;
use crate::storage::vectors::Site;

use super::client::ClientId;

/// The maximum number of worker threads.
const WORKERS_MAX: usize = 8;

/// The cell in which a worker thread stores its result for the second run of a request (`Outcome::Prepare`).
pub(crate) type Prepared = Arc<OnceLock<Site>>;

/// Writes a reply, on any thread.
pub struct LongWork(pub Box<dyn FnOnce(&mut Reply<'_>) + Send>);

impl fmt::Debug for LongWork {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("LongWork")
    }
}

struct Request {
    client: ClientId,
    number: u64,
    proto: Proto,
    work: LongWork,
}

/// A reply that a worker has computed.
pub(crate) struct Found {
    /// The client that waits for the reply.
    pub(crate) client: ClientId,
    /// The number that `LongWorks::begin` gave the work.
    pub(crate) number: u64,
    /// The bytes to send.
    pub(crate) reply: Vec<u8>,
    worker: Option<usize>,
}

struct Worker {
    requests: Sender<Request>,
    /// The number of unfinished tasks sent to this worker.
    pending: usize,
}

/// The worker threads and their pending work.
#[derive(Default)]
pub struct LongWorks {
    workers: Vec<Worker>,
    found: Option<(Sender<Found>, Receiver<Found>)>,
    begun: u64,
    done: u64,
}

impl LongWorks {
    /// Submits work to a worker thread, and returns the number that identifies it.
    ///
    /// # Errors
    /// Returns the work if no thread can be started.
    pub(crate) fn begin(
        &mut self,
        host: &mut dyn Host,
        client: ClientId,
        proto: Proto,
        work: LongWork,
    ) -> Result<u64, LongWork> {
        let are_busy = self.workers.iter().all(|worker| worker.pending > 0);
        if are_busy && self.workers.len() < WORKERS_MAX {
            // If no further thread can be started, the existing threads take the work.
            let _ = self.add_worker(host);
        }
        let Some(worker) = self.workers.iter_mut().min_by_key(|worker| worker.pending) else { return Err(work) };
        let number = self.begun + 1;
        worker.requests.send(Request { client, number, proto, work }).map_err(|unsent| unsent.0.work)?;
        worker.pending += 1;
        self.begun = number;
        Ok(number)
    }

    /// Makes `poll` report an empty result for work that no thread has taken.
    pub(crate) fn skip(&mut self, client: ClientId) {
        self.begun += 1;
        let found = Found { client, number: self.begun, reply: Vec::new(), worker: None };
        // This cannot fail, because the receiver is stored with the sender.
        let _ = self.found.get_or_insert_with(channel).0.send(found);
    }

    fn add_worker(&mut self, host: &mut dyn Host) -> io::Result<()> {
        let (requests, receiver) = channel();
        let (found, _) = self.found.get_or_insert_with(channel);
        let job = WorkerJob { requests: receiver, found: found.clone(), worker: self.workers.len(), wake: host.wake() };
        host.spawn("long-work", Box::new(job))?;
        self.workers.push(Worker { requests, pending: 0 });
        Ok(())
    }

    /// Is there work whose result `poll` has not returned yet?
    pub fn is_busy(&self) -> bool {
        self.done < self.begun
    }

    /// The next completed reply.
    pub(crate) fn poll(&mut self) -> Option<Found> {
        let (_, found) = self.found.as_ref()?;
        if !self.is_busy() {
            return None;
        }
        let found = found.try_recv().ok()?;
        self.done += 1;
        if let Some(worker) = found.worker {
            self.workers[worker].pending -= 1;
        }
        Some(found)
    }
}

struct WorkerJob {
    requests: Receiver<Request>,
    found: Sender<Found>,
    worker: usize,
    wake: Wake,
}

impl Job for WorkerJob {
    fn run(&mut self, wait: Wait) -> Progress {
        loop {
            match receive(&self.requests, wait) {
                Received::Item(Request { client, number, proto, work }) => {
                    let mut out = Output::default();
                    if let Err(error) = contain_panic(|| (work.0)(&mut Reply::new(&mut out, proto))) {
                        out = Output::default();
                        Reply::new(&mut out, proto).error(&format!("ERR {error}"));
                    }
                    alloc::publish_thread();
                    // Sending fails only if the node has shut down, in which case no reply is needed.
                    let _ = self.found.send(Found { client, number, reply: out.into_vec(), worker: Some(self.worker) });
                    (self.wake)();
                }
                Received::Empty => return Progress::Idle,
                Received::Closed => return Progress::Done,
            }
        }
    }
}
