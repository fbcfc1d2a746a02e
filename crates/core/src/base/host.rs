//! A node's interface to the operating system. The reactor implements it for the real machine; the simulator and the
//! tests have their own. No other layer touches files, sockets or the process.

use std::io;
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;

use super::disk::{Disk, Readers};
use super::job::{Breathe, CpuClock, Job, Sleep, Wake};

/// The difference between the memory that a cgroup cannot reclaim and the process's anonymous memory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct KernelCharges {
    /// Socket buffers, the kernel's own structures, files in memory, and other processes. It also corrects the kernel's
    /// estimate of the anonymous memory, and so can be negative.
    pub bytes: isize,
    /// The part of `bytes` that socket buffers take.
    pub socket_bytes: usize,
}

/// Facts about the process, for INFO.
#[derive(Clone, Copy, Debug, Default)]
pub struct ProcessFacts {
    /// Resident memory, bytes.
    pub rss: usize,
    /// Memory of the machine, bytes.
    pub total_memory: usize,
    /// CPU time in seconds, as three pairs of (kernel mode, user mode): for the process, the main thread and child
    /// processes.
    pub cpu: [f64; 6],
}

/// How a child process terminated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProgramEnd {
    /// The process exited with this code.
    Exit(i32),
    /// The process was killed by this signal.
    Signal(i32),
}

/// The allocator's memory that holds no allocation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Slack {
    /// The free regions in partly used pages. Only allocations of their size class can use them, until defragmentation
    /// has emptied the pages.
    pub gap_bytes: usize,
    /// The pages without any allocation, which a purge returns to the kernel.
    pub unused_bytes: usize,
}

impl Slack {
    pub fn new(gap_bytes: usize, unused_bytes: usize) -> Slack {
        Slack { gap_bytes, unused_bytes }
    }
}

/// The operating system services available to a node.
pub trait Host {
    /// The content of a file.
    ///
    /// # Errors
    /// Any I/O error.
    fn read_file(&mut self, path: &Path) -> io::Result<Vec<u8>>;

    /// Whether a process with this ID exists. None if the host cannot determine that. The default implementation checks
    /// procfs, if it is mounted.
    fn process_exists(&mut self, id: u32) -> Option<bool> {
        self.read_file(Path::new("/proc/self/stat")).ok()?;
        Some(self.read_file(Path::new(&format!("/proc/{id}/stat"))).is_ok())
    }

    /// Atomically replaces a file's content: a crash leaves either the old or the new version. A file that is a mount
    /// point cannot be replaced, so it is overwritten instead, and padded with newlines to its old length.
    ///
    /// # Errors
    /// Any I/O error; the old content is still there, unless overwriting it has failed.
    fn replace_file(&mut self, path: &Path, content: &[u8], readers: Readers) -> io::Result<()>;

    /// Applies the values that the changed `directives` have in `config` to sockets, resource limits and process
    /// properties.
    ///
    /// # Errors
    /// The error for CONFIG SET. Nothing has changed then.
    fn apply(&mut self, directives: &[&str], config: &dyn std::any::Any) -> Result<(), String>;

    /// Fills the buffer with cryptographically secure random bytes.
    ///
    /// # Errors
    /// If the system has no secure random source.
    fn fill_secret(&mut self, into: &mut [u8]) -> io::Result<()>;

    /// Facts about the process.
    fn process_facts(&mut self) -> ProcessFacts;

    /// The lower of the machine's memory and the limit of the process's cgroup, in bytes. Zero if unknown.
    fn memory_limit(&mut self) -> usize {
        self.process_facts().total_memory
    }

    /// Resident memory in bytes, excluding file-backed pages, which the kernel can reclaim. Zero if unknown.
    fn anonymous_memory(&mut self) -> usize {
        self.process_facts().rss
    }

    /// A function that reads `anonymous_memory` where the host is out of reach, as within a command's reply. The default
    /// one reports zero, so that no reply is dropped for the sake of the process's limit.
    fn anonymous_memory_reader(&self) -> fn() -> usize {
        || 0
    }

    /// The part of the anonymous memory that the allocator holds without any allocation in it.
    fn allocator_slack(&mut self) -> Slack {
        Slack::default()
    }

    /// The charges toward the process's memory limit, which is `limit` bytes, besides its anonymous memory.
    fn kernel_charges(&mut self, _limit: usize) -> KernelCharges {
        KernelCharges::default()
    }

    /// The bytes that have arrived in a socket, and have not been read.
    fn unread_socket_bytes(&self, _fd: i64) -> usize {
        0
    }

    /// The number of CPUs that the process can keep busy, within its affinity and its cgroup's quota.
    fn cpu_count(&self) -> usize {
        1
    }

    /// Blocks the whole server for `us` microseconds (DEBUG SLEEP).
    fn sleep_us(&mut self, us: u64);

    /// The disk that persistence reads and writes.
    fn disk(&self) -> Arc<dyn Disk>;

    /// Runs a job in the background until it is done.
    ///
    /// # Errors
    /// If no thread can be started.
    fn spawn(&mut self, name: &'static str, job: Box<dyn Job>) -> io::Result<()>;

    /// A callback with which jobs wake the event loop.
    fn wake(&self) -> Wake;

    /// A callback with which jobs sleep.
    fn sleep(&self) -> Sleep;

    /// A callback with which a job briefly yields its CPU to the event loop.
    fn breathe(&self) -> Breathe;

    /// The CPU clock for the statistics of jobs. A simulated host need not measure CPU time.
    fn cpu_clock(&self) -> CpuClock {
        || 0
    }

    /// Briefly yields the event loop's CPU, so that a lagging job on the same CPU can catch up.
    fn give_way(&mut self);

    /// Lets jobs run until one wakes this node or a few milliseconds have passed. For commands that wait for a job.
    fn wait_for_jobs(&mut self);

    /// Like `wait_for_jobs`, but waits at most `us` microseconds. Use it for a job that is expected to finish before
    /// the wait would delay other clients.
    fn wait_for_jobs_at_most(&mut self, us: u64);

    /// Is there an executable file at this path?
    fn is_program(&mut self, path: &str) -> bool;

    /// Starts a child process and returns its process id. `number` identifies it until `ended_programs` has reported
    /// its exit.
    ///
    /// # Errors
    /// Any I/O error; nothing was started then.
    fn start_program(&mut self, number: u64, argv: &[String]) -> io::Result<u32>;

    /// Kills a child process that `start_program` started.
    fn kill_program(&mut self, number: u64);

    /// Returns the child processes that have exited since the last call, each with the `number` given to
    /// `start_program` and its exit status.
    fn ended_programs(&mut self) -> Vec<(u64, ProgramEnd)>;

    /// Resolves a hostname, waiting at most one second.
    fn resolve(&mut self, name: &str) -> Option<IpAddr>;

    /// Marks the start or cancellation of a shutdown. During shutdown no background thread answers other servers'
    /// pings, however long the final save takes.
    fn set_ending(&mut self, _is_ending: bool) {}

    /// Closes the TCP and TLS ports for clients. Open connections stay.
    fn refuse_clients(&mut self) {}

    /// Undoes `refuse_clients`, if it was called.
    fn accept_clients(&mut self, _config: &dyn std::any::Any) {}

    /// Stops the process until it receives SIGCONT, for tests.
    fn stop_process(&mut self) {}

    /// Notifies the host that the server has become a replica or a master. The role affects log lines and
    /// `oom-score-adj`.
    fn set_replica(&mut self, _is_replica: bool, _config: &dyn std::any::Any) {}

    /// Crashes the process with an invalid memory access (DEBUG SEGFAULT).
    fn raise_segfault(&mut self) {}

    /// The monotonic clock, for measuring how long a command takes.
    fn mono_us(&self) -> u64;
}
