//! A sentinel: it watches masters with their replicas, agrees with other sentinels when a master is down, and promotes
//! a replica. A sans-I/O state machine that works with servers and sentinels of Redis 7 and later, Valkey and Russet.
//! Deliberately absent: sockets, files and clocks (the node executes each `Output`), and the commands that clients send
//! (`commands`). Called by `commands`, `dispatch` and `node`.
//!
//! After any function that changes state, the caller must poll all outputs, and `poll_timeout` for the next call of
//! `handle_timeout`.

mod admin;
mod candidates;
mod conf;
mod election;
mod failover;
mod failure;
mod hello;
mod info;
mod instance;
mod lookups;
mod master;
mod names;
mod replies;
mod reports;
mod scripts;
mod settings;
mod sync_replication;
#[cfg(test)]
mod tests;
mod topology;

pub use admin::{MonitorRefusal, SetRefusal, is_script_option};
pub use failover::{FailoverRefusal, Reason};
pub use failure::Opinion;
pub use hello::{HELLO_CHANNEL, Hello, SAVED_AT_EXIT};
pub use replies::{Fields, Usable};
pub use scripts::{PendingScript, ScriptEnd};
pub use settings::{ConfigRefusal, Settings};
pub use sync_replication::SYNC_REPLICATION_PREFIX;

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::net::IpAddr;

use crate::base::{LinkId, LinkOwner, MonoTime, Now, Rng};
use instance::{Channel, Instance, InstanceKey};
use master::Master;
use names::Names;
use scripts::Script;

/// The interval of the periodic checks, in microseconds.
const CRON_US: u64 = 100_000;
/// Microseconds until a configuration that could not be written is tried again.
const SAVE_RETRY_US: u64 = 1_000_000;

/// The highest epoch that fits an integer reply and is accepted in a file.
const EPOCH_MAX: u64 = i64::MAX as u64;
/// How far an epoch in a message may be ahead of this sentinel's current epoch. Each election consumes an epoch, so a
/// bad message must not exhaust the range.
const EPOCHS_AHEAD_MAX: u64 = 1 << 32;

/// Where a server or a sentinel listens.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Address {
    pub host: String,
    pub port: u16,
}

impl Address {
    /// An address that is known to be valid.
    pub(crate) fn new(host: &str, port: u16) -> Address {
        Address { host: host.to_owned(), port }
    }

    /// Parses an IP address or a plausible hostname, and a port above 0.
    pub(crate) fn parse(host: &str, port: &str) -> Option<Address> {
        let port = port.parse().ok().filter(|port| *port != 0)?;
        let is_name = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
        let is_host =
            host.parse::<IpAddr>().is_ok() || (!host.is_empty() && host.len() < 256 && host.bytes().all(is_name));
        is_host.then(|| Address::new(host, port))
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.host.contains(':') {
            true => write!(f, "[{}]:{}", self.host, self.port),
            false => write!(f, "{}:{}", self.host, self.port),
        }
    }
}

/// The default settings of a monitored master.
const DOWN_AFTER_MS: u64 = 30_000;
const FAILOVER_TIMEOUT_MS: u64 = 180_000;

/// The timing parameters that SENTINEL DEBUG shows and sets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Period {
    Info,
    Ping,
    Ask,
    Publish,
    DefaultDownAfter,
    DefaultFailoverTimeout,
    TiltTrigger,
    Tilt,
    SlaveReconf,
    MinLinkReconnect,
    Election,
    ScriptMaxRuntime,
    ScriptRetryDelay,
}

/// The periods' names and defaults in milliseconds, in the order of `Period`.
const PERIODS: [(&str, u64); 13] = [
    ("info-period", 10_000),
    ("ping-period", 1000),
    ("ask-period", 1000),
    ("publish-period", 2000),
    ("default-down-after", DOWN_AFTER_MS),
    ("default-failover-timeout", FAILOVER_TIMEOUT_MS),
    ("tilt-trigger", 2000),
    ("tilt-period", 30_000),
    ("slave-reconf-timeout", 10_000),
    ("min-link-reconnect-period", 15_000),
    ("election-timeout", 10_000),
    ("script-max-runtime", 60_000),
    ("script-retry-delay", 30_000),
];

/// An action for the node. Actions must be executed in the order in which they are polled.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// Open a link to this address.
    Connect { link: LinkId, host: String, port: u16 },
    /// Send these bytes.
    Send { link: LinkId, bytes: Vec<u8> },
    /// Close this link, which the state machine has already removed.
    Close { link: LinkId },
    /// Write the configuration with `config_lines`, then call `handle_saved`. Later outputs and client replies must
    /// wait for the write.
    Save,
    /// Publish this text on the channel `name`, and log it. If `is_grave` is set, log it as a warning.
    Event { name: String, text: String, is_grave: bool },
    /// Start a program with these arguments, and call `handle_script_started` and `handle_script_ended`.
    StartScript { script: u64, argv: Vec<String> },
    /// Kill a program that runs for too long.
    KillScript { script: u64 },
    /// A server that is monitored under the name `group` asks this process to vote in synchronous replication.
    QuorumRequest { instance: u64, group: String, payload: Vec<u8> },
    /// Exit the process, as requested by SENTINEL SIMULATE-FAILURE.
    Crash,
}

/// Informational events. All others are warnings, and are passed to `notification-script`.
const LIGHT_EVENTS: [&str; 16] = [
    "+slave",
    "+sentinel",
    "+sentinel-address-switch",
    "+failover-state-send-slaveof-noone",
    "+failover-state-wait-promotion",
    "+slave-reconf-sent",
    "+slave-reconf-inprog",
    "+slave-reconf-done",
    "-slave-reconf-sent-timeout",
    "+role-change",
    "-role-change",
    "+convert-to-slave",
    "+fix-slave-config",
    "+reboot",
    "+script-child",
    "-script-child",
];

/// One sentinel.
pub struct Sentinel {
    settings: Settings,
    now: Now,
    rng: Rng,
    id: String,
    /// The highest epoch that this sentinel knows of.
    current_epoch: u64,
    masters: BTreeMap<String, Master>,
    instances: BTreeMap<InstanceKey, Instance>,
    links: BTreeMap<u64, (InstanceKey, Channel)>,
    /// The pending connections by hostname that exceeded the lookup timeout, with their hostnames.
    slow_lookups: BTreeMap<u64, String>,
    rechecks: BTreeMap<Address, lookups::Recheck>,
    names: Names,
    scripts: Vec<Script>,
    /// The steps of its next failover after which this sentinel simulates a crash.
    crashes: Vec<Crash>,
    /// The last number assigned to an instance or a link.
    next_number: u64,
    periods_ms: [u64; PERIODS.len()],
    /// When this sentinel entered TILT mode.
    tilt_since: Option<MonoTime>,
    total_tilt: u64,
    last_cron: MonoTime,
    next_cron: MonoTime,
    /// Has a reply or a message arrived that may advance a failover?
    has_new_input: bool,
    needs_save: bool,
    /// Is the current configuration on disk?
    is_saved: bool,
    is_save_failing: bool,
    save_after: MonoTime,
    outputs: VecDeque<Output>,
}

impl Sentinel {
    fn with_settings(settings: Settings, now: Now, seed: u64) -> Sentinel {
        let mut rng = Rng::new(seed);
        Sentinel {
            settings,
            now,
            id: rng.hex_digits(40),
            rng,
            current_epoch: 0,
            masters: BTreeMap::new(),
            instances: BTreeMap::new(),
            links: BTreeMap::new(),
            slow_lookups: BTreeMap::new(),
            rechecks: BTreeMap::new(),
            names: Names::default(),
            scripts: Vec::new(),
            crashes: Vec::new(),
            next_number: 0,
            periods_ms: PERIODS.map(|(_, ms)| ms),
            tilt_since: None,
            total_tilt: 0,
            last_cron: now.mono,
            next_cron: now.mono,
            has_new_input: false,
            needs_save: true,
            is_saved: false,
            is_save_failing: false,
            save_after: now.mono,
            outputs: VecDeque::new(),
        }
    }

    /// This sentinel's ID: 40 hexadecimal digits, generated once.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// The next action for the caller to execute, if any.
    pub fn poll_output(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    /// When `handle_timeout` is to be called.
    pub fn poll_timeout(&self) -> MonoTime {
        self.next_cron
    }

    /// Runs the timers that are due.
    pub fn handle_timeout(&mut self, now: Now) {
        self.now = now;
        if now.mono < self.next_cron {
            return;
        }
        self.check_timers();
        self.last_cron = now.mono;
        // The jitter desynchronizes sentinels that started together, and thus their elections.
        self.next_cron = now.mono.plus_us(CRON_US - self.rng.below(CRON_US / 5));
        for name in self.names_of_masters() {
            self.watch(&name);
            self.evaluate_master(&name);
        }
        self.run_rechecks();
        self.run_scripts();
        self.finish_call();
    }

    /// Re-evaluates a master's state and acts on it.
    fn evaluate_master(&mut self, name: &str) {
        if self.tilt_since.is_some() {
            return;
        }
        let is_down = |sentinel: &Sentinel| sentinel.masters.get(name).is_some_and(|master| master.sdown.is_some());
        let was_down = is_down(self);
        self.update_sdown(name);
        let is_new = !was_down && is_down(self);
        self.ask_other_sentinels(name, is_new);
        if is_new {
            // Refresh the replicas' INFO, which decides which of them is promoted.
            self.ask_replicas_for_info(name);
        }
        self.fail_over(name);
    }

    fn ask_replicas_for_info(&mut self, name: &str) {
        let replicas = self.masters.get(name).map(|master| master.replicas.clone()).unwrap_or_default();
        for replica in replicas.values() {
            self.ask_info(replica.instance);
        }
    }

    /// Enters TILT mode after a stall of the process or machine, which makes healthy servers look silent. The sentinel
    /// then only monitors for a while.
    fn check_timers(&mut self) {
        let now = self.now.mono;
        let is_late = now.since(self.last_cron) > self.period_us(Period::TiltTrigger);
        match self.tilt_since {
            None if is_late => {
                self.total_tilt += 1;
                self.tilt_since = Some(now);
                self.emit_event("", "+tilt", "#tilt mode entered");
            }
            Some(_) if is_late => self.tilt_since = Some(now),
            Some(since) if now.since(since) > self.period_us(Period::Tilt) => {
                self.tilt_since = None;
                self.emit_event("", "-tilt", "#tilt mode exited");
            }
            _ => {}
        }
    }

    /// Runs at the end of each call: reacts to new input, and requests a configuration write if needed.
    fn finish_call(&mut self) {
        // One pass over the masters is enough, because a failover step causes new input only later, through the links.
        if std::mem::take(&mut self.has_new_input) {
            for name in self.names_of_masters() {
                let is_busy = |master: &Master| master.sdown.is_some() || master.failover.is_some();
                if self.masters.get(&name).is_some_and(is_busy) {
                    self.evaluate_master(&name);
                }
            }
        }
        if self.needs_save && self.now.mono >= self.save_after {
            self.needs_save = false;
            self.is_saved = false;
            // Save before this call's other outputs: a vote must be on disk before it is sent.
            self.outputs.push_front(Output::Save);
        }
    }

    /// Handles the completion or failure of a configuration write.
    pub fn handle_saved(&mut self, is_written: bool) {
        self.is_saved = is_written;
        self.is_save_failing = !is_written;
        if !is_written {
            self.needs_save = true;
            self.save_after = self.now.mono.plus_us(SAVE_RETRY_US);
        }
    }

    /// Whether the current configuration, including this sentinel's votes, is on disk.
    pub fn is_saved(&self) -> bool {
        self.is_saved && !self.needs_save
    }

    /// Did the last attempt to write the configuration fail?
    pub fn is_save_failing(&self) -> bool {
        self.is_save_failing
    }

    /// Is `epoch`, which came in a message, plausible? It must be at most `EPOCHS_AHEAD_MAX` ahead of the current
    /// epoch, and at most `EPOCH_MAX`.
    fn is_plausible_epoch(&self, epoch: u64) -> bool {
        epoch <= self.current_epoch.saturating_add(EPOCHS_AHEAD_MAX).min(EPOCH_MAX)
    }

    fn names_of_masters(&self) -> Vec<String> {
        self.masters.keys().cloned().collect()
    }

    fn find(&self, name: &[u8]) -> Option<String> {
        std::str::from_utf8(name).ok().filter(|name| self.masters.contains_key(*name)).map(str::to_owned)
    }

    fn period_us(&self, period: Period) -> u64 {
        self.periods_ms[period as usize].saturating_mul(1000)
    }

    /// Emits an event about a master, or a global event if `master` is empty.
    fn emit_event(&mut self, master: &str, event: &str, text: &str) {
        let is_grave = !LIGHT_EVENTS.contains(&event);
        self.outputs.push_back(Output::Event { name: event.to_owned(), text: text.to_owned(), is_grave });
        if is_grave && let Some(path) = self.masters.get(master).map(|master| master.notification_script.clone()) {
            self.call_script(&path, &[event, text]);
        }
    }
}

/// A step of a failover after which SENTINEL SIMULATE-FAILURE lets this sentinel crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Crash {
    AfterElection,
    AfterPromotion,
}

fn link_id(number: u64) -> LinkId {
    LinkId { owner: LinkOwner::Sentinel, number }
}
