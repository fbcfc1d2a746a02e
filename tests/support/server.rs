//! Launches every server process of the tests, and allocates their ports.

// Each test binary uses a different subset.
#![allow(dead_code)]

#[path = "evidence.rs"]
pub mod evidence;

use std::fmt::Display;
use std::fs::File;
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus};
use std::sync::atomic::{AtomicU32, Ordering};

use socket2::{Domain, Socket, Type};

use crate::wait::{TIMEOUT, wait_for, wait_until};

/// A server process with a free port and a private directory, which is removed on drop.
pub struct Server {
    pub process: ServerProcess,
    port: u16,
    dir: PathBuf,
}

impl Server {
    /// Starts a program that takes Redis's options, without persistence, and waits until it listens. A configuration
    /// file may be the first option; `{port}` in an option stands for the port, and `{free_port}` for another one.
    pub fn start(program: &str, options: &[&str]) -> Server {
        let is_file = options.first().is_some_and(|first| !first.starts_with("--"));
        let (file, options) = options.split_at(usize::from(is_file));
        // Another process may take the port before the server binds it.
        let mut attempt_count = 0;
        loop {
            let port = free_port();
            let dir = std::env::temp_dir().join(format!("russet-server-{}-{port}", std::process::id()));
            std::fs::create_dir_all(&dir).expect("a directory for the server");
            let mut command = Command::new(program);
            command
                .args(file)
                .args(["--port", &port.to_string(), "--save", "", "--appendonly", "no"])
                .args(["--dir", &dir.display().to_string()])
                .args(io_threads_option(program))
                .args(if options.contains(&"--cluster-enabled") { bus_options(program) } else { &[] })
                .args(options.iter().map(|word| match *word {
                    "{free_port}" => free_port().to_string(),
                    _ => word.replace("{port}", &port.to_string()),
                }));
            let output = evidence::output_file();
            command.stdout(output.try_clone().expect("a descriptor"));
            let mut server = Server { process: ServerProcess::spawn_with(command, output), port, dir };
            wait_until(&format!("{program} listens on port {port}"), || {
                server.process.has_exited() || TcpStream::connect(("127.0.0.1", port)).is_ok()
            });
            if !server.process.has_exited() {
                return server;
            }
            attempt_count += 1;
            assert!(attempt_count < 5, "{program} exits at startup with {options:?}");
        }
    }

    pub fn port(&self) -> u16 {
        self.port
    }

    pub fn dir(&self) -> &Path {
        &self.dir
    }

    pub fn connect(&self) -> TcpStream {
        TcpStream::connect(("127.0.0.1", self.port())).expect("a connection")
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.process.kill();
        evidence::remove_server_dir(&self.dir);
    }
}

/// A server process with any command line, killed on drop.
pub struct ServerProcess {
    command: Command,
    child: Child,
    /// Receives standard error, and is shown if the test fails.
    output: File,
}

impl ServerProcess {
    /// Does not wait for the server to listen.
    pub fn spawn(command: Command) -> ServerProcess {
        ServerProcess::spawn_with(command, evidence::output_file())
    }

    fn spawn_with(mut command: Command, output: File) -> ServerProcess {
        command.env("RUSSET_CHECK_INVARIANTS", "1");
        command.stderr(output.try_clone().expect("a descriptor"));
        let child = launch(&mut command);
        ServerProcess { command, child, output }
    }

    /// Runs the same command again, after killing the process if it is still running.
    pub fn restart(&mut self) {
        self.kill();
        self.child = launch(&mut self.command);
    }

    pub fn id(&self) -> u32 {
        self.child.id()
    }

    pub fn kill(&mut self) {
        // These fail only if the process has already exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }

    pub fn has_exited(&mut self) -> bool {
        self.child.try_wait().expect("the status of a child process").is_some()
    }

    #[track_caller]
    pub fn wait_for_exit(&mut self) -> ExitStatus {
        wait_for(TIMEOUT, || self.child.try_wait().expect("the status of a child process").ok_or("the server exits"))
    }
}

impl Drop for ServerProcess {
    fn drop(&mut self) {
        self.kill();
        evidence::show_on_failure(&format!("the output of process {}", self.id()), &self.output);
    }
}

fn launch(command: &mut Command) -> Child {
    command.spawn().unwrap_or_else(|error| panic!("{} does not start: {error}", command.get_program().display()))
}

/// Sends a signal, named without `SIG`, to a process.
pub fn signal(name: &str, pid: impl Display) {
    // Every shell has a built-in `kill`; small systems lack the program.
    let status = Command::new("sh").args(["-c", &format!("kill -{name} {pid}")]).status();
    assert!(status.expect("a shell").success(), "SIG{name} to process {pid}");
}

/// The option that `RUSSET_TEST_IO_THREADS` asks for, if the program is Russet.
fn io_threads_option(program: &str) -> Vec<String> {
    let count = std::env::var("RUSSET_TEST_IO_THREADS").ok().filter(|_| program == env!("CARGO_BIN_EXE_russet"));
    count.map(|count| vec!["--io-threads".to_owned(), count]).unwrap_or_default()
}

/// The options with which a cluster node may have an unauthenticated bus. Russet allows one on loopback, and Redis
/// from 8.12 on only with a waiver.
fn bus_options(program: &str) -> &'static [&'static str] {
    let banner = Command::new(program).arg("--version").output().expect("the server's version").stdout;
    let banner = String::from_utf8_lossy(&banner);
    let version = banner.strip_prefix("Redis server v=").unwrap_or_default();
    let release: Vec<u32> = version.split('.').take(2).filter_map(|part| part.parse().ok()).collect();
    if release[..] >= [8, 12][..] {
        &["--bind", "127.0.0.1", "--cluster-bus-port-protected-mode", "no"]
    } else {
        &["--bind", "127.0.0.1"]
    }
}

/// The client ports of servers. This range, that of their bus ports and the system's ephemeral ports are disjoint.
const PORTS: std::ops::Range<u16> = 11_000..21_000;
const BUS_PORT_OFFSET: u16 = 10_000;

pub fn free_port() -> u16 {
    free_ports(1)
}

/// The first of `count` consecutive ports that were free a moment ago, as were their cluster bus ports.
///
/// A process uses the whole range before it repeats a port, and processes start far apart. Otherwise a test could
/// connect to another test's server.
pub fn free_ports(count: u16) -> u16 {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    loop {
        let number =
            std::process::id().wrapping_mul(7919).wrapping_add(NEXT.fetch_add(count.into(), Ordering::Relaxed));
        let first = PORTS.start + (number % PORTS.len() as u32) as u16;
        if (first..first + count).all(|port| PORTS.contains(&port) && is_free(port) && is_free(port + BUS_PORT_OFFSET))
        {
            return first;
        }
    }
}

fn is_free(port: u16) -> bool {
    // The probe must not listen: a child that another thread is starting would hold it open, and pass for the server.
    let probe = Socket::new(Domain::IPV4, Type::STREAM, None).expect("a socket");
    probe.set_reuse_address(true).expect("SO_REUSEADDR");
    probe.bind(&SocketAddr::from(([127, 0, 0, 1], port)).into()).is_ok()
}
