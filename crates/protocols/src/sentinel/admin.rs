//! Operator commands that change which masters are monitored, and how.

use std::fmt;
use std::net::IpAddr;

use super::{Address, Crash, PERIODS, Sentinel};
use crate::base::glob::{Case, is_match};

/// The delay before reconnecting to a master after SENTINEL RESET, in microseconds.
const RESET_PAUSE_US: u64 = 500_000;

/// Why SENTINEL MONITOR is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MonitorRefusal {
    Duplicate,
    BadName,
    BadAddress,
    NoPort,
    BadPort,
    BadQuorum,
    QuorumTooLow,
}

impl fmt::Display for MonitorRefusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            MonitorRefusal::Duplicate => "Duplicate master name.",
            MonitorRefusal::BadName => "Invalid master name.",
            MonitorRefusal::BadAddress => "Invalid IP address or hostname specified",
            MonitorRefusal::NoPort => "Invalid port",
            MonitorRefusal::BadPort => "Invalid port number.",
            MonitorRefusal::BadQuorum => "Invalid quorum",
            MonitorRefusal::QuorumTooLow => "Quorum must be 1 or greater.",
        })
    }
}

/// Why SENTINEL SET is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SetRefusal {
    /// There is no such option.
    UnknownOption,
    /// The value is not valid for the option.
    BadValue,
    /// Only the configuration file may name scripts.
    Scripts,
}

impl Sentinel {
    /// SENTINEL MONITOR: watches one more master.
    ///
    /// # Errors
    /// If an argument is invalid, or the name is already in use.
    pub fn monitor(&mut self, name: &str, ip: &str, port: &str, quorum: &str) -> Result<(), MonitorRefusal> {
        let quorum: i64 = quorum.parse().map_err(|_| MonitorRefusal::BadQuorum)?;
        port.parse::<i64>().map_err(|_| MonitorRefusal::NoPort)?;
        let port = port.parse().ok().filter(|port| *port != 0).ok_or(MonitorRefusal::BadPort)?;
        let quorum = usize::try_from(quorum).ok().filter(|quorum| *quorum > 0).ok_or(MonitorRefusal::QuorumTooLow)?;
        let address = Address::parse(ip, "1").filter(|address| self.names.takes(address));
        address.ok_or(MonitorRefusal::BadAddress)?;
        // Reject separators: hello messages are comma-separated, and the configuration file is whitespace-separated.
        if name.is_empty() || name.bytes().any(|byte| byte == b',' || byte.is_ascii_control() || byte == b' ') {
            return Err(MonitorRefusal::BadName);
        }
        if self.masters.contains_key(name) {
            return Err(MonitorRefusal::Duplicate);
        }
        self.add_master(name, &Address::new(ip, port), quorum);
        self.emit_monitor_event(name);
        Ok(())
    }

    /// Is `host` a hostname that may be resolved? False for an IP address, or if `resolve-hostnames` is off.
    pub fn wants_ip(&self, host: &str) -> bool {
        self.names.resolve_hostnames && host.parse::<IpAddr>().is_err()
    }

    pub(super) fn emit_monitor_event(&mut self, name: &str) {
        let Some(master) = self.masters.get(name) else { return };
        let text = format!("{} quorum {}", master.text(&self.names), master.quorum);
        self.emit_event(name, "+monitor", &text);
    }

    /// Completes an operator's change. Call it after the change and before polling the outputs.
    pub fn commit(&mut self) {
        self.finish_call();
    }

    /// SENTINEL REMOVE: stops monitoring a master. Returns false if no master has this name.
    pub fn remove(&mut self, name: &[u8]) -> bool {
        let Some(name) = self.find(name) else { return false };
        let text = self.masters.get(&name).map(|master| master.text(&self.names)).unwrap_or_default();
        self.emit_event(&name, "-monitor", &text);
        let instances = self.masters.remove(&name).map(|master| master.instances()).unwrap_or_default();
        for key in instances {
            self.release_instance(key);
        }
        self.needs_save = true;
        self.finish_call();
        true
    }

    /// SENTINEL RESET: rediscovers the replicas and sentinels of the matching masters. Returns the number of matches.
    pub fn reset(&mut self, pattern: &[u8]) -> usize {
        let names: Vec<String> = self
            .names_of_masters()
            .into_iter()
            .filter(|name| is_match(pattern, name.as_bytes(), Case::Ignored))
            .collect();
        for name in &names {
            let Some(master) = self.masters.get_mut(name) else { continue };
            master.duplicates.clear();
            let address = master.address.clone();
            let ids = master.sentinels.keys().cloned().collect::<Vec<_>>();
            for id in &ids {
                self.forget_sentinel(name, id);
            }
            self.reset_master(name, &address);
            // Delay the reconnection, so that a query right after the reset sees the empty state.
            let pause_until = self.now.mono.plus_us(RESET_PAUSE_US);
            let key = self.masters.get(name).map_or(0, |master| master.instance);
            if let Some(instance) = self.instances.get_mut(&key) {
                instance.delay_links(pause_until);
            }
            let text = self.masters.get(name).map(|master| master.text(&self.names)).unwrap_or_default();
            self.emit_event(name, "+reset-master", &text);
            self.needs_save = true;
        }
        self.finish_call();
        names.len()
    }

    /// SENTINEL SET: changes one option of a master, which must exist.
    ///
    /// # Errors
    /// If the option or its value is rejected.
    pub fn set(&mut self, name: &str, option: &str, value: &str) -> Result<(), SetRefusal> {
        self.check_option(option)?;
        self.set_option(name, option, value)?;
        self.follow_credentials(name);
        let text = self.masters.get(name).map(|master| master.text(&self.names)).unwrap_or_default();
        // Keep the password out of events and the log.
        let shown = if option.eq_ignore_ascii_case("auth-pass") { "******" } else { value };
        self.emit_event(name, "+set", &format!("{text} {option} {shown}"));
        self.needs_save = true;
        Ok(())
    }

    /// May a client change this option?
    ///
    /// # Errors
    /// If the option is a script path, and scripts may be set only in the configuration file.
    pub fn check_option(&self, option: &str) -> Result<(), SetRefusal> {
        match self.settings.deny_scripts_reconfig && is_script_option(option) {
            true => Err(SetRefusal::Scripts),
            false => Ok(()),
        }
    }

    /// SENTINEL SET `rename-command`: records that this master's servers use another name for a command.
    pub fn rename_command(&mut self, name: &str, command: &str, to: &str) {
        let Some(master) = self.masters.get_mut(name) else { return };
        let command = command.to_ascii_uppercase();
        if command.eq_ignore_ascii_case(to) {
            master.renamed.remove(&command);
        } else {
            master.renamed.insert(command.clone(), to.to_owned());
        }
        let text = master.text(&self.names);
        // The new name is a secret, because any client that knows it can run the command.
        self.emit_event(name, "+set", &format!("{text} rename-command {command} ******"));
        self.needs_save = true;
    }

    pub(super) fn set_option(&mut self, name: &str, option: &str, value: &str) -> Result<(), SetRefusal> {
        let Some(master) = self.masters.get_mut(name) else { return Err(SetRefusal::UnknownOption) };
        let number = || value.parse::<u64>().ok().filter(|number| *number > 0).ok_or(SetRefusal::BadValue);
        match option.to_ascii_lowercase().as_str() {
            "down-after-milliseconds" => master.down_after_ms = number()?,
            "failover-timeout" => master.failover_timeout_ms = number()?,
            "parallel-syncs" => master.parallel_syncs = number()? as usize,
            "quorum" => master.quorum = number()? as usize,
            "auth-pass" => master.credentials.pass = value.into(),
            "auth-user" => value.clone_into(&mut master.credentials.user),
            "notification-script" => value.clone_into(&mut master.notification_script),
            "client-reconfig-script" => value.clone_into(&mut master.reconfig_script),
            "master-reboot-down-after-period" | "primary-reboot-down-after-period" => {
                master.reboot_down_after_ms = value.parse().map_err(|_| SetRefusal::BadValue)?;
            }
            _ => return Err(SetRefusal::UnknownOption),
        }
        Ok(())
    }

    /// Applies the configured password of the master `name` to the connections to that master and its replicas.
    pub(super) fn follow_credentials(&mut self, name: &str) {
        let Some(master) = self.masters.get(name) else { return };
        let credentials = master.credentials.clone();
        let servers = std::iter::once(master.instance).chain(master.replicas.values().map(|replica| replica.instance));
        let mut changed = Vec::new();
        for key in servers.collect::<Vec<_>>() {
            if let Some(instance) = self.instances.get_mut(&key)
                && instance.credentials != credentials
            {
                instance.credentials = credentials.clone();
                changed.push(key);
            }
        }
        self.reconnect(&changed);
    }

    /// Applies the configured password to the connections to other sentinels.
    pub(super) fn follow_sentinel_credentials(&mut self) {
        let credentials = self.sentinel_credentials();
        let mut changed = Vec::new();
        for (key, instance) in &mut self.instances {
            if instance.master.is_none() && instance.credentials != credentials {
                instance.credentials = credentials.clone();
                changed.push(*key);
            }
        }
        self.reconnect(&changed);
    }

    /// SENTINEL SIMULATE-FAILURE: lets this sentinel crash after these steps of its next failover.
    pub fn simulate_failure(&mut self, crashes: Vec<Crash>) {
        self.crashes = crashes;
    }

    /// SENTINEL FLUSHCONFIG: requests a rewrite of the configuration file.
    pub fn flush_config(&mut self) {
        self.needs_save = true;
        self.save_after = self.now.mono;
        self.finish_call();
    }

    /// The timing parameters that SENTINEL DEBUG shows, in milliseconds.
    pub fn periods(&self) -> impl Iterator<Item = (&'static str, u64)> {
        PERIODS.iter().map(|(name, _)| *name).zip(self.periods_ms)
    }

    /// SENTINEL DEBUG: sets a timing parameter. Returns false if no parameter has this name.
    pub fn set_period(&mut self, name: &[u8], ms: u64) -> bool {
        let place = PERIODS.iter().position(|(known, _)| name.eq_ignore_ascii_case(known.as_bytes()));
        place.map(|place| self.periods_ms[place] = ms).is_some()
    }
}

/// Does this option of a master name a program to call?
pub fn is_script_option(option: &str) -> bool {
    ["notification-script", "client-reconfig-script"].iter().any(|known| option.eq_ignore_ascii_case(known))
}
