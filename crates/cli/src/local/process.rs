//! Starts, finds and stops node processes. A pid file can be stale or missing, so it alone never decides which process
//! is signaled: a node is the process that runs in the node's directory and has that directory's `output` file as its
//! standard output. It also inherits a lock on that file, which shows that it is running on systems where its process
//! cannot be inspected.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

use super::files::{BASELINE, CONFIG, LOG, OUTPUT, PID, create_private_dir, write_private};
use crate::admin::Result;
use crate::config::file::Role;
use crate::output::PathContext;
use crate::session::Deadline;

/// This directory is absent on macOS and BSD, where `find` relies on the lock and the pid file instead.
const PROCESSES_DIR: &str = "/proc";
/// The interval at which the stop signal is repeated. A node ignores the signal if its final save fails, and an older
/// release also ignores it while writing its initial AOF.
const SIGNAL_INTERVAL: Duration = Duration::from_secs(2);

pub(super) fn spawn(dir: &Path, config: &[u8], baseline: &[u8], role: Role) -> Result<Child> {
    create_private_dir(dir)?;
    let output = lock_output(dir)?;
    write_private(&dir.join(CONFIG), config)?;
    write_private(&dir.join(BASELINE), baseline)?;
    let mut command = Command::new(std::env::current_exe().at(Path::new("russet"))?);
    command.arg(CONFIG).args((role == Role::Sentinel).then_some("--sentinel"));
    let child = spawn_with_output(dir, &mut command, output)?;
    fs::write(dir.join(PID), format!("{}\n", child.id())).at(dir)?;
    Ok(child)
}

/// Starts any program in an existing directory, which also receives its output.
pub(crate) fn spawn_in(dir: &Path, command: &mut Command) -> Result<Child> {
    spawn_with_output(dir, command, lock_output(dir)?)
}

fn lock_output(dir: &Path) -> Result<File> {
    let output = File::create(dir.join(OUTPUT)).at(dir)?;
    output.try_lock().map_err(|error| format!("{}: {error}", dir.display()))?;
    Ok(output)
}

fn spawn_with_output(dir: &Path, command: &mut Command, output: File) -> Result<Child> {
    command.current_dir(dir).stdin(Stdio::null()).stderr(output.try_clone().at(dir)?).stdout(output);
    command.spawn().at(Path::new(command.get_program()))
}

/// The last lines of a node's output and log.
pub(crate) fn last_lines(dir: &Path) -> String {
    let bytes = [LOG, OUTPUT].map(|name| fs::read(dir.join(name)).unwrap_or_default()).concat();
    let text = String::from_utf8_lossy(&bytes);
    let lines: Vec<&str> = text.lines().collect();
    lines[lines.len().saturating_sub(4)..].join("\n")
}

pub(super) fn find(dir: &Path) -> Option<i32> {
    if !Path::new(PROCESSES_DIR).join("self/fd").exists() {
        return fs::read_to_string(dir.join(PID)).ok()?.trim().parse().ok().filter(|pid| *pid > 1 && is_locked(dir));
    }
    processes_in(dir).into_iter().find(|pid| is_node(*pid))
}

/// Describes a process that uses the directory and that `stop` would miss, such as a server that was started manually.
pub(super) fn find_other_user(dir: &Path) -> Option<String> {
    let other = processes_in(dir).into_iter().find(|pid| !is_node(*pid)).map(|pid| format!("process {pid}"));
    other.or_else(|| {
        (find(dir).is_none() && is_locked(dir)).then(|| "a process of another user or container".to_owned())
    })
}

fn is_locked(dir: &Path) -> bool {
    File::open(dir.join(OUTPUT)).is_ok_and(|file| file.try_lock_shared().is_err())
}

/// Signals all nodes at once, so that no failover changes their roles, and waits for them to exit. Returns the number
/// of nodes that were running.
pub(super) async fn stop(dirs: &[PathBuf], signal: Signal, deadline: &Deadline) -> Result<usize> {
    let nodes: Vec<(&PathBuf, i32)> = dirs.iter().filter_map(|dir| Some((dir, find(dir)?))).collect();
    for pid in nodes.iter().filter_map(|(_, pid)| Pid::from_raw(*pid)) {
        // Errors are ignored, because the node may have just exited; any other failure leads to the timeout below.
        // SIGCONT resumes a suspended node.
        let _ = kill_process(pid, signal).and_then(|()| kill_process(pid, Signal::CONT));
    }
    for (dir, pid) in &nodes {
        let mut signalled_at = Instant::now();
        while is_node(*pid) || is_locked(dir) {
            if signalled_at.elapsed() > SIGNAL_INTERVAL
                && let Some(pid) = find(dir).and_then(Pid::from_raw)
            {
                let _ = kill_process(pid, signal);
                signalled_at = Instant::now();
            }
            deadline.pause(&format!("process {pid} is still running; see {}", dir.join(LOG).display())).await?;
        }
        let _ = fs::remove_file(dir.join(PID));
    }
    Ok(nodes.len())
}

fn processes_in(dir: &Path) -> Vec<i32> {
    let (Ok(dir), Ok(entries)) = (dir.canonicalize(), fs::read_dir(PROCESSES_DIR)) else { return Vec::new() };
    let pids = entries.flatten().filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    pids.filter(|pid| link(*pid, "cwd").is_ok_and(|cwd| cwd == dir)).collect()
}

fn is_node(pid: i32) -> bool {
    matches!((link(pid, "cwd"), link(pid, "fd/1")), (Ok(cwd), Ok(stdout)) if stdout == cwd.join(OUTPUT))
}

fn link(pid: i32, name: &str) -> io::Result<PathBuf> {
    fs::read_link(format!("{PROCESSES_DIR}/{pid}/{name}"))
}
