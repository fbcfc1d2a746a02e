//! A server process in a directory that the test prepared. The server may refuse to load its files.

use std::cell::RefCell;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use redis::Connection;

use crate::server::{ServerProcess, free_port};
use crate::wait::{TIMEOUT, wait_for};

/// A program that takes Redis's options.
#[derive(Clone)]
pub struct Program(PathBuf);

impl Program {
    pub fn new(path: &str) -> Program {
        Program(PathBuf::from(path))
    }
}

pub struct Process {
    child: RefCell<ServerProcess>,
    port: u16,
    log: PathBuf,
}

impl Process {
    /// Starts it with these options; what comes before the first `--` is a configuration file.
    pub fn start(program: &Program, folder: &Path, options: &[&str]) -> Process {
        let port = free_port();
        let log = folder.join("log");
        // Logs are appended to, so remove that of an earlier process.
        let _ = std::fs::remove_file(&log);
        let is_file = options.first().is_some_and(|first| !first.starts_with("--"));
        let (file, options) = options.split_at(usize::from(is_file));
        let mut command = Command::new(&program.0);
        command
            .args(file)
            .args(["--port", &port.to_string()])
            .arg("--dir")
            .arg(folder)
            .arg("--logfile")
            .arg(&log)
            .args(options)
            .stdout(Stdio::null());
        Process { child: RefCell::new(ServerProcess::spawn(command)), port, log }
    }

    /// Where it listens.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Connects once loading is complete. None if the process exits first.
    pub fn connect(&self) -> Option<Connection> {
        let client = redis::Client::open(("127.0.0.1", self.port)).expect("an address");
        wait_for(TIMEOUT, || {
            if self.child.borrow_mut().has_exited() {
                return Ok(None);
            }
            let ready = client.get_connection().and_then(|mut conn| redis::cmd("PING").exec(&mut conn).map(|()| conn));
            ready.map(Some).map_err(|error| format!("the server replies ({error}): {}", self.log()))
        })
    }

    /// Waits for the process to exit after a shutdown request.
    pub fn wait_for_end(&self) {
        self.child.borrow_mut().wait_for_exit();
    }

    /// The last lines that it logged.
    pub fn log(&self) -> String {
        let log = std::fs::read_to_string(&self.log).unwrap_or_default();
        let lines: Vec<&str> = log.lines().collect();
        lines[lines.len().saturating_sub(4)..].join(" / ")
    }
}
