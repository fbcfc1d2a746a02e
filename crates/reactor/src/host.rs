//! The node's `Host` implementation for the real machine.

use std::any::Any;
use std::cell::RefCell;
use std::net::{IpAddr, ToSocketAddrs};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::rc::Rc;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use std::{fs, io};

use crate::base::disk::{Disk, Readers, reason};
use crate::base::job::{Breathe, CpuClock, Job, Sleep, Wake};
use crate::base::{Host, KernelCharges, ProcessFacts, ProgramEnd, Slack, log};
use crate::config::{Config, OomScoreAdj};
use crate::http::Endpoint;
use crate::storage::alloc;

use super::cgroup::Cgroup;
use super::disk::RealDisk;
use super::file_calls::{self, FileCall};
use super::jobs::{JOB_POLL_INTERVAL, Jobs};
use super::net::listener::{self, Kind, Listener};
use super::ping_responder::PingResponder;
use super::title::Title;
use super::tls::Configured;
use super::{crash, logging, sys, tls};
use crate::clock::Clock;
use crate::descriptors::RESERVED_FILES;
use crate::jobs::JOBS;

/// Listeners and TLS configuration that CONFIG SET has created, for the event loop to install.
#[derive(Default)]
pub(super) struct Changes {
    /// All listening sockets.
    pub(super) listeners: Vec<Listener>,
    /// Are there listeners not yet registered with the poll?
    pub(super) has_new_listeners: bool,
    /// A new TLS configuration for new connections.
    pub(super) tls: Option<Configured>,
    /// The HTTP endpoint. Present once `http-port` has been set.
    pub(super) http: Option<Endpoint>,
}

/// The machine that the program runs on.
pub struct RealHost {
    pub(super) clock: Clock,
    pub(super) changes: Rc<RefCell<Changes>>,
    pub(super) jobs: Jobs,
    /// None if the process title must not be changed.
    pub(super) title: Option<Title>,
    /// Answers the pings of other nodes while the event loop is busy.
    pub(super) ping_responder: Arc<PingResponder>,
    /// The running child processes, each with the number by which the node refers to it.
    pub(super) programs: Vec<(u64, Child)>,
    pub(super) is_replica: bool,
    /// The cgroup's state, as last read by `memory_limit`.
    pub(super) cgroup: Cgroup,
    /// The last successful reading of its charges.
    pub(super) charges: KernelCharges,
}

/// The reply to CONFIG SET if the port cannot be used.
const CANNOT_LISTEN: &str = "Unable to listen on this port, check server logs.";

impl RealHost {
    /// Replaces the listeners of one kind as configured. After a failure there are none of this kind; the caller then
    /// applies the previous configuration again.
    fn listen(&mut self, kind: Kind, config: &Config) -> io::Result<()> {
        let mut changes = self.changes.borrow_mut();
        changes.has_new_listeners = true;
        // Close the listeners on the wanted port before binding. Listeners of the same kind must close because a
        // wildcard address overlaps a specific one. Listeners of the other kind (TCP or TLS) close only if they are
        // about to move to another port.
        let leaves = |listener: &Listener| {
            matches!(listener.kind(), Kind::Tcp | Kind::Tls)
                && kind.ports(config).contains(&listener.port())
                && (listener.kind() == kind || !listener.kind().ports(config).contains(&listener.port()))
        };
        changes.listeners.retain(|listener| !leaves(listener));
        let made = listener::listen(kind, config)?;
        changes.listeners.retain(|listener| listener.kind() != kind);
        changes.listeners.extend(made);
        Ok(())
    }

    /// Reads the TLS files if TLS is enabled, and stores the configuration for the event loop to install.
    fn configure_tls(&mut self, config: &Config) -> Result<(), String> {
        let made = tls::configure(config).map_err(|error| match error {
            tls::ConfigureError::Invalid => "Unable to update TLS configuration. Check server logs.".to_owned(),
            tls::ConfigureError::Unsafe(why) => why,
        })?;
        if made.is_some() {
            self.changes.borrow_mut().tls = made;
        }
        Ok(())
    }
}

impl RealHost {
    /// A host for tools, which use files and threads but run no event loop.
    pub fn without_sockets(clock: Clock) -> io::Result<RealHost> {
        let poll = mio::Poll::new()?;
        let jobs = Jobs::new(mio::Waker::new(poll.registry(), JOBS)?);
        Ok(RealHost {
            clock,
            changes: Rc::default(),
            jobs,
            title: None,
            ping_responder: Arc::default(),
            programs: Vec::new(),
            is_replica: false,
            cgroup: Cgroup::default(),
            charges: KernelCharges::default(),
        })
    }
}

impl Host for RealHost {
    fn read_file(&mut self, path: &Path) -> io::Result<Vec<u8>> {
        let _call = FileCall::begin();
        fs::read(path)
    }

    fn replace_file(&mut self, path: &Path, content: &[u8], readers: Readers) -> io::Result<()> {
        let _call = FileCall::begin();
        super::disk::replace_file(path, content, readers)
    }

    fn fill_secret(&mut self, into: &mut [u8]) -> io::Result<()> {
        getrandom::fill(into).map_err(|_| io::Error::other("the system's random generator failed"))
    }

    fn apply(&mut self, directives: &[&str], config: &dyn Any) -> Result<(), String> {
        let Some(config) = config.downcast_ref::<Config>() else { return Ok(()) };
        config.check_bus_exposure()?;
        // A change of `bind` does not move the bus, which stays reachable until the next start.
        if self.changes.borrow().listeners.iter().any(Listener::is_reachable_bus) {
            config.check_reachable_bus()?;
        }
        for &name in directives {
            match name {
                "port" => self.listen(Kind::Tcp, config).map_err(|_| CANNOT_LISTEN.to_owned())?,
                "tls-port" => {
                    self.configure_tls(config)?;
                    self.listen(Kind::Tls, config).map_err(|_| CANNOT_LISTEN.to_owned())?;
                }
                "tcp-keepalive" => {
                    for listener in &self.changes.borrow().listeners {
                        if let Listener::Tcp(socket) | Listener::Tls(socket) = listener {
                            listener::set_client_options(&socket2::SockRef::from(socket), config);
                        }
                    }
                }
                "bind" => {
                    let refusal = |_| "Failed to bind to specified addresses.".to_owned();
                    self.listen(Kind::Tcp, config).map_err(refusal)?;
                    self.listen(Kind::Tls, config).map_err(refusal)?;
                }
                "http-port" | "http-bind" | "http-tls" => {
                    if name == "http-tls" {
                        self.configure_tls(config)?;
                    }
                    let listening =
                        super::net::http::listen(&mut self.changes.borrow_mut().http, config, self.jobs.wake());
                    listening.map_err(|_| CANNOT_LISTEN.to_owned())?;
                }
                name if name.starts_with("tls-") => self.configure_tls(config)?,
                "maxclients" => {
                    let wanted = u64::from(config.maxclients) + RESERVED_FILES;
                    if sys::raise_open_files(wanted) < wanted {
                        let text =
                            "The operating system is not able to handle the specified number of clients, try with";
                        return Err(format!("{text} {}", sys::raise_open_files(0).saturating_sub(RESERVED_FILES)));
                    }
                }
                "crash-log-enabled" | "use-exit-on-panic" => crash::configure(config),
                "loglevel" => logging::set_level(config),
                "log-format" | "log-timestamp-format" => logging::set_format(config),
                "proc-title-template" => {
                    if let Some(title) = &self.title {
                        title.show(config);
                    }
                }
                "bind-source-addr" => listener::warn_of_source_address(config),
                "oom-score-adj" | "oom-score-adj-values" => set_oom_score(config, self.is_replica)?,
                "jemalloc-bg-thread" => set_background_thread(config),
                "dir" => std::env::set_current_dir(config.dir.display().as_ref()).map_err(|e| reason(&e))?,
                _ => {}
            }
        }
        Ok(())
    }

    fn process_facts(&mut self) -> ProcessFacts {
        ProcessFacts { rss: sys::resident_bytes(), total_memory: sys::physical_bytes(), cpu: sys::cpu_seconds() }
    }

    fn memory_limit(&mut self) -> usize {
        if let Some(cgroup) = Cgroup::find(sys::read_kernel_file) {
            self.cgroup = cgroup;
        }
        self.cgroup.limit.into_iter().chain([sys::physical_bytes()]).filter(|&limit| limit > 0).min().unwrap_or(0)
    }

    fn anonymous_memory(&mut self) -> usize {
        sys::anonymous_bytes()
    }

    fn anonymous_memory_reader(&self) -> fn() -> usize {
        sys::anonymous_bytes
    }

    fn allocator_slack(&mut self) -> Slack {
        alloc::slack()
    }

    fn kernel_charges(&mut self, limit: usize) -> KernelCharges {
        // A reading fails without a free descriptor, which is when the connections take the most memory.
        if let Some(charges) = self.cgroup.charges(limit, sys::anonymous_bytes, sys::read_kernel_file) {
            self.charges = charges;
        }
        self.charges
    }

    fn unread_socket_bytes(&self, fd: i64) -> usize {
        sys::unread_bytes(fd as i32)
    }

    fn cpu_count(&self) -> usize {
        super::affinity::cpu_count()
    }

    fn process_exists(&mut self, id: u32) -> Option<bool> {
        Some(sys::process_exists(id))
    }

    fn sleep_us(&mut self, us: u64) {
        std::thread::sleep(Duration::from_micros(us));
    }

    fn disk(&self) -> Arc<dyn Disk> {
        Arc::new(RealDisk)
    }

    fn spawn(&mut self, name: &'static str, job: Box<dyn Job>) -> io::Result<()> {
        self.jobs.spawn(name, job)
    }

    fn wake(&self) -> Wake {
        self.jobs.wake()
    }

    fn sleep(&self) -> Sleep {
        Arc::new(|us| std::thread::sleep(Duration::from_micros(us)))
    }

    fn breathe(&self) -> Breathe {
        self.jobs.breathe()
    }

    fn cpu_clock(&self) -> CpuClock {
        || sys::thread_cpu_us().unwrap_or(0)
    }

    fn give_way(&mut self) {
        self.jobs.give_way();
    }

    fn wait_for_jobs(&mut self) {
        file_calls::note_wait_for_jobs();
        self.jobs.wait(JOB_POLL_INTERVAL);
    }

    fn wait_for_jobs_at_most(&mut self, us: u64) {
        self.jobs.wait(Duration::from_micros(us));
    }

    fn is_program(&mut self, path: &str) -> bool {
        fs::metadata(path).is_ok_and(|file| file.is_file() && file.permissions().mode() & 0o111 != 0)
    }

    fn start_program(&mut self, number: u64, argv: &[String]) -> io::Result<u32> {
        let (path, arguments) = argv.split_first().ok_or(io::ErrorKind::InvalidInput)?;
        // Prefix `./`, so that a bare name refers to a file in the working directory, as in `is_program`. `Command`
        // would otherwise search PATH.
        let child = Command::new(Path::new(".").join(path)).args(arguments).stdin(Stdio::null()).spawn()?;
        let process_id = child.id();
        self.programs.push((number, child));
        Ok(process_id)
    }

    fn kill_program(&mut self, number: u64) {
        // Errors are ignored: a program that has already exited needs no signal.
        let found = self.programs.iter_mut().find(|(known, _)| *known == number);
        let _ = found.map(|(_, child)| child.kill());
    }

    fn ended_programs(&mut self) -> Vec<(u64, ProgramEnd)> {
        let mut ended = Vec::new();
        self.programs.retain_mut(|(number, child)| {
            let end = match child.try_wait() {
                Ok(None) => return true,
                Ok(Some(status)) => match (status.code(), status.signal()) {
                    (None, Some(signal)) => ProgramEnd::Signal(signal),
                    (code, _) => ProgramEnd::Exit(code.unwrap_or(0)),
                },
                // The exit status is no longer available.
                Err(_) => ProgramEnd::Exit(0),
            };
            ended.push((*number, end));
            false
        });
        // A container's first process inherits the orphans of probes. Reaping them while a script runs could discard
        // that script's exit status.
        if self.programs.is_empty() && std::process::id() == 1 {
            sys::reap_exited_children();
        }
        ended
    }

    fn resolve(&mut self, name: &str) -> Option<IpAddr> {
        let (sender, receiver) = std::sync::mpsc::channel();
        let name = name.to_owned();
        // Resolve on a separate thread, because the system resolver may be slow and cannot be cancelled.
        let lookup = super::threads::spawn("resolver", move || {
            let found = (name.as_str(), 0).to_socket_addrs().ok().and_then(|mut found| found.next());
            // A send error is ignored, because the caller may have stopped waiting.
            let _ = sender.send(found.map(|address| address.ip()));
        });
        lookup.ok()?;
        receiver.recv_timeout(Duration::from_secs(1)).ok().flatten()
    }

    fn set_replica(&mut self, is_replica: bool, config: &dyn Any) {
        self.is_replica = is_replica;
        logging::set_replica(is_replica);
        if let Some(config) = config.downcast_ref() {
            // A failure has already been logged.
            let _ = set_oom_score(config, is_replica);
        }
    }

    fn raise_segfault(&mut self) {
        sys::write_to_protected_page();
    }

    fn stop_process(&mut self) {
        if let Err(error) = signal_hook::low_level::raise(signal_hook::consts::SIGSTOP) {
            log::warning(&format!("Cannot suspend the process: {error}"));
        }
    }

    fn set_ending(&mut self, is_ending: bool) {
        self.ping_responder.set_ending(is_ending);
    }

    fn refuse_clients(&mut self) {
        let mut changes = self.changes.borrow_mut();
        changes.listeners.retain(|listener| !matches!(listener.kind(), Kind::Tcp | Kind::Tls));
        changes.has_new_listeners = true;
    }

    fn accept_clients(&mut self, config: &dyn Any) {
        let Some(config) = config.downcast_ref() else { return };
        for kind in [Kind::Tcp, Kind::Tls] {
            if self.changes.borrow().listeners.iter().all(|listener| listener.kind() != kind) {
                // The result is ignored, because `listen` logs a failure.
                let _ = self.listen(kind, config);
            }
        }
    }

    #[inline]
    fn mono_us(&self) -> u64 {
        self.clock.mono_us()
    }
}

/// The process's OOM score adjustment before this server changed it. None if the server has not changed it.
static OOM_SCORE_BEFORE: Mutex<Option<i32>> = Mutex::new(None);

/// Turns the allocator's background thread, which returns unused memory, on or off. A failure is logged.
pub(super) fn set_background_thread(config: &Config) {
    // Ignore `NotFound`: on macOS, jemalloc has no background thread, and the event loop returns unused memory instead.
    if let Err(error) = alloc::set_background_thread(config.jemalloc_bg_thread)
        && error.kind() != io::ErrorKind::NotFound
    {
        log::warning(&format!("Unable to set jemalloc-bg-thread: {}", reason(&error)));
    }
}

/// Sets the process's score for the kernel's out-of-memory killer. Restores the earlier score when the operator turns
/// the directive off.
pub(super) fn set_oom_score(config: &Config, is_replica: bool) -> Result<(), String> {
    let mut before = OOM_SCORE_BEFORE.lock().unwrap_or_else(PoisonError::into_inner);
    let ours = config.oom_score_adj_values.0[usize::from(is_replica)];
    let score = match config.oom_score_adj {
        OomScoreAdj::No => match before.take() {
            Some(base) => base,
            None => return Ok(()),
        },
        OomScoreAdj::Absolute => {
            before.get_or_insert_with(sys::oom_score);
            ours
        }
        OomScoreAdj::Relative | OomScoreAdj::Yes => *before.get_or_insert_with(sys::oom_score) + ours,
    };
    sys::set_oom_score(score.clamp(-1000, 1000)).map_err(|error| {
        log::warning(&format!("Unable to write oom_score_adj: {}", reason(&error)));
        "Failed to set current oom_score_adj. Check server logs.".to_owned()
    })
}

// Only x86-64 uses a cycle counter.
