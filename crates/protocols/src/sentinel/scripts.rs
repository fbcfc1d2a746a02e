//! Operator scripts: `notification-script` runs for warning events, and `client-reconfig-script` for new masters. This
//! module schedules and retries them; the node starts the processes.

use super::{Address, Output, Period, Sentinel};
use crate::base::{MonoTime, Now};

/// The maximum number of concurrent scripts.
const RUNNING_MAX: usize = 16;
/// The maximum number of running and queued scripts. At the limit, the oldest queued script is dropped.
const SCRIPTS_MAX: usize = 256;
/// The maximum number of attempts per script.
const RUNS_MAX: u32 = 10;

/// How a script ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScriptEnd {
    /// The script exited with this code.
    Exit(i32),
    /// The script was killed by this signal.
    Signal(i32),
}

/// A script that runs or waits, as SENTINEL PENDING-SCRIPTS shows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PendingScript {
    /// The path and the arguments.
    pub argv: Vec<String>,
    /// The script's process ID; None while the script is queued.
    pub process_id: Option<u32>,
    /// How long the script has been running, or the time until it is scheduled to run, in milliseconds.
    pub ms: u64,
    pub runs: u32,
}

#[derive(Clone, Debug)]
pub(super) struct Script {
    number: u64,
    argv: Vec<String>,
    /// When the script was started, or is scheduled to start.
    at: MonoTime,
    state: State,
    runs: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Waiting,
    Running { process_id: u32, is_killed: bool },
}

#[cfg(test)]
impl Script {
    pub(super) fn number(&self) -> u64 {
        self.number
    }
}

impl Sentinel {
    /// Queues a script with these arguments, if one is configured.
    pub(super) fn call_script(&mut self, path: &str, arguments: &[&str]) {
        if path.is_empty() {
            return;
        }
        let is_waiting = |script: &Script| script.state == State::Waiting;
        if self.scripts.len() >= SCRIPTS_MAX {
            match self.scripts.iter().position(is_waiting) {
                Some(place) => drop(self.scripts.remove(place)),
                None => return,
            }
        }
        self.next_number += 1;
        let argv = std::iter::once(path).chain(arguments.iter().copied()).map(str::to_owned).collect();
        let number = self.next_number;
        let at = self.now.mono;
        self.scripts.push(Script { number, argv, at, state: State::Waiting, runs: 0 });
    }

    /// Queues `client-reconfig-script`, once for each change of master.
    pub(super) fn call_reconfig_script(&mut self, name: &str, role: &str, from: &Address, to: &Address) {
        let Some(path) = self.masters.get(name).map(|master| master.reconfig_script.clone()) else { return };
        let from = self.names.announced(from);
        let to = self.names.announced(to);
        let from_port = from.port.to_string();
        let to_port = to.port.to_string();
        self.call_script(&path, &[name, role, "start", &from.host, &from_port, &to.host, &to_port]);
    }

    /// Starts the scripts that are due, and kills those that exceed their time limit.
    pub(super) fn run_scripts(&mut self) {
        let now = self.now.mono;
        let runtime_us = self.period_us(Period::ScriptMaxRuntime);
        let mut running = self.scripts.iter().filter(|script| script.state != State::Waiting).count();
        for script in &mut self.scripts {
            match &mut script.state {
                State::Waiting if running < RUNNING_MAX && script.at <= now => {
                    running += 1;
                    script.runs += 1;
                    script.at = now;
                    script.state = State::Running { process_id: 0, is_killed: false };
                    self.outputs.push_back(Output::StartScript { script: script.number, argv: script.argv.clone() });
                }
                State::Running { is_killed, .. } if !*is_killed && now.since(script.at) > runtime_us => {
                    *is_killed = true;
                    self.outputs.push_back(Output::KillScript { script: script.number });
                }
                _ => {}
            }
        }
    }

    /// Records the process id of a started script.
    pub fn handle_script_started(&mut self, number: u64, process_id: u32) {
        let script = self.scripts.iter_mut().find(|script| script.number == number);
        if let Some(Script { state: State::Running { process_id: known, .. }, .. }) = script {
            *known = process_id;
        }
    }

    /// Handles a script that has exited or could not be started.
    pub fn handle_script_ended(&mut self, now: Now, number: u64, end: ScriptEnd) {
        self.now = now;
        let retry_us = self.period_us(Period::ScriptRetryDelay);
        let Some(place) = self.scripts.iter().position(|script| script.number == number) else { return };
        let script = &mut self.scripts[place];
        // A script is retried if it exits with code 1 or is killed by a signal.
        let wants_again = matches!(end, ScriptEnd::Exit(1) | ScriptEnd::Signal(_));
        if wants_again && script.runs < RUNS_MAX {
            script.at = now.mono.plus_us(retry_us.saturating_mul(1 << (script.runs - 1)));
            script.state = State::Waiting;
            return;
        }
        let script = self.scripts.remove(place);
        let (signal, code) = match end {
            ScriptEnd::Exit(0) => return,
            ScriptEnd::Exit(code) => (0, code),
            ScriptEnd::Signal(signal) => (signal, 0),
        };
        self.emit_event("", "-script-error", &format!("{} {signal} {code}", script.argv[0]));
    }

    /// SENTINEL PENDING-SCRIPTS.
    pub fn pending_scripts(&self) -> Vec<PendingScript> {
        let now = self.now.mono;
        let shown = |script: &Script| {
            let (process_id, us) = match script.state {
                State::Waiting => (None, script.at.since(now)),
                State::Running { process_id, .. } => (Some(process_id), now.since(script.at)),
            };
            PendingScript { argv: script.argv.clone(), process_id, ms: us / 1000, runs: script.runs }
        };
        self.scripts.iter().map(shown).collect()
    }

    /// The number of running scripts, and the number of running or queued scripts.
    pub(super) fn script_counts(&self) -> (usize, usize) {
        (self.scripts.iter().filter(|script| script.state != State::Waiting).count(), self.scripts.len())
    }
}
