//! The private directory of a replay and the processes in it. Dropping it removes both.

use std::fs::{self, DirBuilder};
use std::io::Write;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};

use rustix::process::{Pid, Signal, kill_process_group};

use crate::admin::{Error, Result};
use crate::local::process::{last_lines, spawn_in};
use crate::output::PathContext;

/// Cleans up if the tool is killed. It reads process groups until its input closes. The directory is its argument.
const JANITOR: &str = r#"while read -r id; do groups="$groups -$id"; done; kill -9 $groups; command -p rm -rf -- "$1""#;

pub(super) struct Workspace {
    pub(super) dir: PathBuf,
    /// Each process, with the name of its subdirectory.
    processes: Vec<(String, Child)>,
    /// None on a system without a shell.
    janitor: Option<Child>,
}

impl Workspace {
    pub(super) fn create() -> Result<Workspace> {
        let mut builder = tempfile::Builder::new();
        builder.prefix("russet-replay-").permissions(fs::Permissions::from_mode(0o700));
        // `drop` removes the directory itself, after the processes and before the janitor.
        let dir = builder.tempdir().at(&std::env::temp_dir())?.keep();
        let mut janitor = Command::new("/bin/sh");
        janitor.args(["-c", JANITOR, "sh"]).arg(&dir).process_group(0);
        let janitor = janitor.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().ok();
        Ok(Workspace { dir, processes: Vec::new(), janitor })
    }

    /// Creates a subdirectory.
    pub(super) fn add_dir(&self, name: &str) -> Result<PathBuf> {
        let dir = self.dir.join(name);
        DirBuilder::new().mode(0o700).create(&dir).at(&dir)?;
        Ok(dir)
    }

    /// Starts a process in a subdirectory. It gets its own process group, which includes the children of a wrapper
    /// script, and which Ctrl-C does not reach.
    pub(super) fn spawn(&mut self, name: &str, command: &mut Command) -> Result<()> {
        let child = spawn_in(&self.dir.join(name), command.process_group(0))?;
        if let Some(input) = self.janitor.as_mut().and_then(|janitor| janitor.stdin.as_mut()) {
            // The replay does not depend on the janitor.
            let _ = writeln!(input, "{}", child.id());
        }
        self.processes.push((name.to_owned(), child));
        Ok(())
    }

    /// None while the process runs.
    pub(super) fn exit_status(&mut self, name: &str) -> Option<ExitStatus> {
        let (_, child) = self.processes.iter_mut().find(|(own, _)| own == name)?;
        child.try_wait().ok()?
    }

    /// Adds the last output of a process that has failed.
    pub(super) fn explain(&mut self, error: Error) -> Error {
        for (name, child) in &mut self.processes {
            if let Ok(Some(status)) = child.try_wait()
                && !status.success()
            {
                let output = last_lines(&self.dir.join(&name));
                return error.with_hint(&format!("The {name} has ended with {status}:\n{output}"));
            }
        }
        error
    }
}

impl Drop for Workspace {
    fn drop(&mut self) {
        // Errors are ignored, because a process may have exited already.
        for (_, child) in &mut self.processes {
            if matches!(child.try_wait(), Ok(None)) {
                let _ = kill_process_group(Pid::from_child(child), Signal::KILL);
                let _ = child.wait();
            }
        }
        let _ = fs::remove_dir_all(&self.dir);
        if let Some(janitor) = &mut self.janitor {
            let _ = janitor.kill();
            let _ = janitor.wait();
        }
    }
}

/// 32 random hexadecimal digits.
pub(super) fn random_text() -> Result<String> {
    let mut random = [0; 16];
    getrandom::fill(&mut random).map_err(|error| format!("cannot get random bytes: {error}"))?;
    Ok(hex::encode(random))
}

/// The program's path, such that it remains valid in another directory.
pub(super) fn resolve_program(program: &Path) -> Result<PathBuf> {
    let is_searched_in_path = program.parent() == Some(Path::new(""));
    if is_searched_in_path { Ok(program.to_owned()) } else { std::path::absolute(program).at(program) }
}
