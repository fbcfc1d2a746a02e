//! A node on an in-memory machine: no sockets, no real files, and a clock that only the test advances.

use std::cell::{Cell, RefCell};
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use russet_core::base::disk::{self, Disk, MemoryDisk};
use russet_core::base::job::{Breathe, Job, Progress, Sleep, Wait, Wake};
use russet_core::base::{Host, KernelCharges, MonoTime, Now, ProcessFacts, ProgramEnd, Slack};
use russet_core::config::{Config, Directive, Origin};
use russet_node::Node;
use russet_server::state::Identity;

#[path = "file_trace.rs"]
#[allow(dead_code)] // Only the simulator reads the trace.
pub mod file_trace;
#[path = "interceptor.rs"]
#[allow(dead_code)] // Not every test binary sets an interceptor.
pub mod interceptor;
#[path = "uncounted.rs"]
pub mod uncounted;

/// The time at which every in-process test begins, microseconds since the epoch.
pub const EPOCH_US: i64 = 1_700_000_000_000_000;

type NamedJob = (&'static str, Box<dyn Job>);

/// An in-memory machine.
#[derive(Clone, Default)]
pub struct TestHost {
    pub disk: MemoryDisk,
    pub clock_us: Rc<RefCell<u64>>,
    /// Microseconds that pass with each reading of the clock while something runs.
    pub tick_us: Rc<Cell<u64>>,
    /// The running jobs.
    pub jobs: Rc<RefCell<Vec<NamedJob>>>,
    /// Are all jobs suspended, as on an overloaded machine?
    pub holds_jobs: Rc<Cell<bool>>,
    /// Jobs with this name are suspended, regardless of the others.
    pub held_job: Rc<Cell<Option<&'static str>>>,
    /// The numbers of programs that were started.
    pub programs: Rc<RefCell<Vec<u64>>>,
    /// Do jobs complete their pending work when a turn briefly waits for them, even if they are otherwise suspended?
    pub quick_jobs: Rc<Cell<bool>>,
    /// Has a job asked for a turn?
    pub is_woken: Arc<AtomicBool>,
    /// If set, the process's resident memory is what it has allocated and this much.
    pub resident_overhead: Rc<Cell<Option<usize>>>,
    /// The part of `resident_overhead` that is reported as gaps in pages.
    pub gap_bytes: Rc<Cell<usize>>,
    /// The allocator's pages that hold no allocation.
    pub unused_page_bytes: Rc<Cell<usize>>,
    pub socket_bytes: Rc<Cell<usize>>,
    /// What the cgroup is charged for besides the anonymous memory and `socket_bytes`.
    pub kernel_bytes: Rc<Cell<usize>>,
    /// The bytes that wait in each client's socket.
    pub unread_bytes: Rc<Cell<usize>>,
    /// What the next job calls to yield its CPU.
    pub next_breathe: Rc<RefCell<Option<Breathe>>>,
}

impl TestHost {
    /// Lets every job complete its pending work.
    pub fn run_jobs(&self) {
        if self.holds_jobs.get() {
            return;
        }
        let held = self.held_job.get();
        self.jobs.borrow_mut().retain_mut(|(name, job)| held == Some(*name) || job.run(Wait::Never) != Progress::Done);
    }
}

impl Host for TestHost {
    fn read_file(&mut self, path: &Path) -> io::Result<Vec<u8>> {
        disk::read_all(&self.disk, path)
    }

    fn replace_file(&mut self, path: &Path, content: &[u8], _: russet_core::base::disk::Readers) -> io::Result<()> {
        file_trace::record("replace", (path, content));
        interceptor::admit("replace", path)?;
        uncounted::uncounted(|| self.disk.put(path, content));
        Ok(())
    }

    fn fill_secret(&mut self, into: &mut [u8]) -> io::Result<()> {
        into.iter_mut().zip((1u8..=255).cycle()).for_each(|(byte, number)| *byte = number.wrapping_mul(37));
        Ok(())
    }

    fn apply(&mut self, _directives: &[&str], _config: &dyn std::any::Any) -> Result<(), String> {
        Ok(())
    }

    fn process_facts(&mut self) -> ProcessFacts {
        ProcessFacts::default()
    }

    fn anonymous_memory(&mut self) -> usize {
        self.resident_overhead.get().map_or(0, |overhead| russet_core::storage::alloc::used_memory() + overhead)
    }

    fn allocator_slack(&mut self) -> Slack {
        Slack::new(self.gap_bytes.get(), self.unused_page_bytes.get())
    }

    fn kernel_charges(&mut self, _limit: usize) -> KernelCharges {
        let socket_bytes = self.socket_bytes.get();
        KernelCharges { bytes: (socket_bytes + self.kernel_bytes.get()) as isize, socket_bytes }
    }

    fn unread_socket_bytes(&self, _fd: i64) -> usize {
        self.unread_bytes.get()
    }

    fn sleep_us(&mut self, us: u64) {
        *self.clock_us.borrow_mut() += us;
    }

    fn disk(&self) -> Arc<dyn Disk> {
        Arc::new(uncounted::UncountedDisk(self.disk.clone()))
    }

    fn spawn(&mut self, name: &'static str, job: Box<dyn Job>) -> io::Result<()> {
        let job = match interceptor::current() {
            Some(interceptor) => interceptor.wrap_job(name, job),
            None => job,
        };
        self.jobs.borrow_mut().push((name, job));
        Ok(())
    }

    fn wake(&self) -> Wake {
        let is_woken = self.is_woken.clone();
        Arc::new(move || is_woken.store(true, Ordering::Relaxed))
    }

    fn sleep(&self) -> Sleep {
        Arc::new(|_| {})
    }

    fn breathe(&self) -> Breathe {
        self.next_breathe.take().unwrap_or_else(|| Arc::new(|| {}))
    }

    fn give_way(&mut self) {}

    fn wait_for_jobs(&mut self) {
        if let Some(interceptor) = interceptor::current() {
            interceptor.note_wait();
        }
        self.run_jobs();
    }

    fn wait_for_jobs_at_most(&mut self, us: u64) {
        let is_stalled = interceptor::current().is_some_and(|interceptor| interceptor.is_job_stalled());
        // The wait for a suspended AOF job must reach its timeout.
        if self.quick_jobs.get() && !is_stalled && self.held_job.get() != Some("aof") {
            let held = self.holds_jobs.replace(false);
            self.run_jobs();
            self.holds_jobs.set(held);
        } else {
            *self.clock_us.borrow_mut() += us;
        }
    }

    fn is_program(&mut self, path: &str) -> bool {
        self.disk.open(Path::new(path)).is_ok()
    }

    fn start_program(&mut self, number: u64, _argv: &[String]) -> io::Result<u32> {
        self.programs.borrow_mut().push(number);
        Ok(number as u32)
    }

    fn kill_program(&mut self, _number: u64) {}

    /// Programs exit successfully at once.
    fn ended_programs(&mut self) -> Vec<(u64, ProgramEnd)> {
        self.programs.borrow_mut().drain(..).map(|number| (number, ProgramEnd::Exit(0))).collect()
    }

    fn resolve(&mut self, name: &str) -> Option<IpAddr> {
        (name == "localhost").then_some(IpAddr::V4(Ipv4Addr::LOCALHOST))
    }

    fn mono_us(&self) -> u64 {
        *self.clock_us.borrow_mut() += self.tick_us.get();
        *self.clock_us.borrow()
    }
}

/// A node with this configuration, as `name value` lines, and its machine.
pub fn new(lines: &[(&str, &str)]) -> (Node, TestHost) {
    new_on(MemoryDisk::default(), lines)
}

/// As `new`, with what a disk holds.
pub fn new_on(disk: MemoryDisk, lines: &[(&str, &str)]) -> (Node, TestHost) {
    new_at(disk, lines, 1, 1_000_000)
}

/// As `new_on`, with a seed, at this time of the monotonic clock.
pub fn new_at(disk: MemoryDisk, lines: &[(&str, &str)], seed: u64, mono_us: u64) -> (Node, TestHost) {
    let mut config = Config::default();
    for (name, value) in lines {
        let directive = Directive::find(name.as_bytes()).expect("a known directive");
        let words: Vec<&[u8]> = match directive.is_list {
            true => value.as_bytes().split(|&byte| byte == b' ').collect(),
            false => vec![value.as_bytes()],
        };
        directive.read(&mut config, &words, Origin::Set).expect("a valid value");
    }
    of_config(disk, config, seed, mono_us)
}

/// As `new_at`, with a configuration that was read already.
pub fn of_config(disk: MemoryDisk, config: Config, seed: u64, mono_us: u64) -> (Node, TestHost) {
    // Jobs run on the test's thread. Their memory must not count for the nodes of other tests.
    russet_core::storage::alloc::count_from(russet_core::storage::alloc::counted());
    let host = TestHost { disk, ..TestHost::default() };
    *host.clock_us.borrow_mut() = mono_us;
    let identity = Identity { run_id: format!("{seed:040x}"), started: MonoTime(mono_us), ..Identity::default() };
    let now = Now { mono: MonoTime(mono_us), unix_us: EPOCH_US + mono_us as i64 - 1_000_000 };
    let mut node = Node::new(config, seed, now, identity, Box::new(host.clone()));
    node.server.debug.checks_invariants = true;
    (node, host)
}
