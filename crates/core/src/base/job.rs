//! Background work: saving, loading, syncing. A job owns no keyspace; it sends its results to the node over channels
//! and wakes the event loop. The reactor runs each job on its own thread. Tests and the simulator run jobs step by step
//! instead, so that a run is reproducible from its seed.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, TryRecvError};

/// How a job behaves when it has no work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wait {
    /// The job has its own thread, and blocks until work arrives.
    Block,
    /// The job returns immediately.
    Never,
}

/// How a step of a job ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    /// The job is done, and is not run again.
    Done,
    /// There may be more to do later.
    Idle,
}

/// A job's CPU scheduling priority.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Urgency {
    /// Short, latency-sensitive work. It is scheduled ahead of long-running threads.
    Prompt,
    /// Normal priority.
    Usual,
    /// Nothing waits for the job, so it yields a contended CPU to commands.
    Low,
}

/// Background work.
pub trait Job: Send {
    /// Performs the pending work. With `Wait::Block`, returns only when the job has finished.
    fn run(&mut self, wait: Wait) -> Progress;

    /// The job's scheduling priority.
    fn urgency(&self) -> Urgency {
        Urgency::Usual
    }

    /// The job's CPU affinity: the name of the directive that sets it, and that directive's list of CPU numbers and
    /// ranges. An empty list allows all CPUs.
    fn processors(&self) -> (&'static str, &str) {
        ("", "")
    }
}

/// Wakes the event loop.
pub type Wake = Arc<dyn Fn() + Send + Sync>;

/// A callback that sleeps for the given number of microseconds. It implements the artificial delays that tests
/// configure.
pub type Sleep = Arc<dyn Fn(u64) + Send + Sync>;

/// Briefly yields the job's CPU to the node or its clients. A low-urgency job calls it at least every 100 microseconds,
/// which bounds the delay for commands.
pub type Breathe = Arc<dyn Fn() + Send + Sync>;

/// The CPU time of the calling thread, in microseconds.
pub type CpuClock = fn() -> u64;

/// The result of receiving from a job's channel.
#[derive(Debug)]
pub enum Received<T> {
    /// A message.
    Item(T),
    /// No message is available yet.
    Empty,
    /// The channel is empty and closed.
    Closed,
}

/// Receives the next message for a job.
pub fn receive<T>(receiver: &Receiver<T>, wait: Wait) -> Received<T> {
    match wait {
        Wait::Block => receiver.recv().map_or(Received::Closed, Received::Item),
        Wait::Never => match receiver.try_recv() {
            Ok(item) => Received::Item(item),
            Err(TryRecvError::Empty) => Received::Empty,
            Err(TryRecvError::Disconnected) => Received::Closed,
        },
    }
}
