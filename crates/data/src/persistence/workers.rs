//! Worker threads for a job that encodes or decodes a file. The job runs queued tasks itself while it waits for a
//! result, so it makes progress even if no worker has started.

use std::sync::mpsc::{Receiver, Sender, TryRecvError, channel};
use std::sync::{Arc, Mutex, PoisonError};

use crate::base::job::{Job, Progress, Received, Urgency, Wait, Wake, receive};
use crate::storage::alloc;

type Task = Box<dyn FnOnce() + Send>;
type Queue = Arc<Mutex<Receiver<Task>>>;

/// The job's end of the queue of tasks. The workers exit when it is dropped.
#[derive(Clone)]
pub struct Workers {
    sender: Sender<Task>,
    queue: Queue,
    count: usize,
}

/// The result of a task, once it has run.
pub(crate) struct Pending<T>(Receiver<T>);

#[derive(Clone)]
struct Worker {
    queue: Queue,
    urgency: Urgency,
    processors: (&'static str, String),
    after_task: Wake,
}

impl Workers {
    /// Returns the handle for submitting tasks, and the jobs of `count` worker threads, which the caller must start.
    pub fn new(
        count: usize,
        urgency: Urgency,
        processors: (&'static str, String),
        after_task: Wake,
    ) -> (Workers, impl Iterator<Item = Box<dyn Job>>) {
        let (sender, receiver) = channel();
        let queue = Arc::new(Mutex::new(receiver));
        let worker = Worker { queue: queue.clone(), urgency, processors, after_task };
        (Workers { sender, queue, count }, std::iter::repeat_n(worker, count).map(|worker| Box::new(worker) as _))
    }

    /// The number of pending tasks that keeps all threads busy.
    pub(crate) fn pending_max(&self) -> usize {
        2 * self.count + 6
    }

    pub(crate) fn submit<T: Send + 'static>(&self, task: impl FnOnce() -> T + Send + 'static) -> Pending<T> {
        let (sender, receiver) = std::sync::mpsc::sync_channel(1);
        // Sending the task cannot fail. Sending its result can, if the job was aborted, and that is ignored.
        let _ = self.sender.send(Box::new(move || drop(sender.send(task()))));
        Pending(receiver)
    }

    /// Waits for a result. Fails if the task has panicked.
    pub(crate) fn join<T>(&self, Pending(receiver): Pending<T>) -> std::io::Result<T> {
        let result = loop {
            match receiver.try_recv() {
                Err(TryRecvError::Empty) => {}
                result => break result.ok(),
            }
            // If the lock is taken, an idle worker holds it and will run the next task itself.
            let Some(task) = self.queue.try_lock().ok().and_then(|queue| queue.try_recv().ok()) else {
                break receiver.recv().ok();
            };
            task();
        };
        result.ok_or_else(|| std::io::Error::other("a worker thread exited unexpectedly"))
    }
}

impl Job for Worker {
    fn urgency(&self) -> Urgency {
        self.urgency
    }

    fn processors(&self) -> (&'static str, &str) {
        (self.processors.0, &self.processors.1)
    }

    fn run(&mut self, wait: Wait) -> Progress {
        loop {
            let next = receive(&self.queue.lock().unwrap_or_else(PoisonError::into_inner), wait);
            match next {
                Received::Item(task) => task(),
                Received::Empty => return Progress::Idle,
                Received::Closed => return Progress::Done,
            }
            alloc::publish_thread();
            (self.after_task)();
        }
    }
}
