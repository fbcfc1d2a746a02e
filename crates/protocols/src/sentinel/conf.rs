//! The `sentinel ...` lines of the configuration file, which hold both the operator's settings and the sentinel's
//! persistent state.

use super::info::Role;
use super::instance::Credentials;
use super::master::Master;
use super::settings::parse_yes_or_no;
use super::{Address, DOWN_AFTER_MS, FAILOVER_TIMEOUT_MS, MonitorRefusal, Period, Sentinel, Settings};
use crate::base::number::parse_leading_integer;
use crate::base::{MonoTime, Now};
use crate::config::SentinelSettings;
use crate::config::words::quote_if_needed;

const PARALLEL_SYNCS: usize = 1;

/// Global options with a single value. Those that SENTINEL CONFIG supports are parsed the same way.
const GLOBALS: [&str; 9] = [
    "myid",
    "deny-scripts-reconfig",
    "resolve-hostnames",
    "announce-hostnames",
    "announce-ip",
    "announce-port",
    "sentinel-user",
    "sentinel-pass",
    "tls-verify-hostnames",
];

/// Options of a master whose value is a number of milliseconds.
const DURATIONS: [&str; 4] = [
    "down-after-milliseconds",
    "failover-timeout",
    "master-reboot-down-after-period",
    "primary-reboot-down-after-period",
];

/// A sort key that places each line after the lines that it depends on.
fn rank(words: &[Vec<u8>]) -> usize {
    let name = words.first().map(|word| word.to_ascii_lowercase()).unwrap_or_default();
    match name.as_slice() {
        b"monitor" => 1,
        word if word.starts_with(b"known-") => 3,
        word if GLOBALS.iter().any(|name| name.as_bytes() == word) => 0,
        _ => 2,
    }
}

const ARGUMENTS: &str = "Unrecognized sentinel configuration statement.";
const NO_MASTER: &str = "No such master with specified name.";

impl Sentinel {
    /// Restores a sentinel from its configuration lines, each without the word `sentinel`.
    ///
    /// # Errors
    /// The index of the invalid line, and the reason.
    pub fn restore(
        lines: &[Vec<Vec<u8>>],
        settings: Settings,
        now: Now,
        seed: u64,
    ) -> Result<Sentinel, (usize, String)> {
        let mut sentinel = Sentinel::with_settings(settings, now, seed);
        let mut order: Vec<usize> = (0..lines.len()).collect();
        order.sort_by_key(|place| rank(&lines[*place]));
        for place in order {
            if let Some((password, value)) = sentinel.password_of(&lines[place]).zip(lines[place].last()) {
                password.clone_from(value);
                continue;
            }
            let words: Option<Vec<&str>> = lines[place].iter().map(|word| std::str::from_utf8(word).ok()).collect();
            let words = words.ok_or_else(|| (place, "The value must be valid UTF-8.".to_owned()))?;
            sentinel.read_line(&words).map_err(|why| (place, why))?;
        }
        // The lines with passwords and scripts are read after the `monitor` lines, so apply those settings only now.
        for name in sentinel.names_of_masters() {
            sentinel.follow_credentials(&name);
            sentinel.emit_monitor_event(&name);
        }
        Ok(sentinel)
    }

    /// The field in which to store the password, if `line` sets one. Unlike other values, a password may be any bytes.
    fn password_of(&mut self, line: &[Vec<u8>]) -> Option<&mut Vec<u8>> {
        match line {
            [option, _] if option.eq_ignore_ascii_case(b"sentinel-pass") => Some(&mut self.settings.sentinel_pass),
            [option, name, _] if option.eq_ignore_ascii_case(b"auth-pass") => {
                Some(&mut self.masters.get_mut(std::str::from_utf8(name).ok()?)?.credentials.pass)
            }
            _ => None,
        }
    }

    /// An address in the file, where port 0 is allowed.
    fn parse_address(&self, host: &str, port: &str) -> Option<Address> {
        let port = parse_leading_integer(port).try_into().ok()?;
        Some(Address { port, ..Address::parse(host, "1")? }).filter(|address| self.names.takes(address))
    }

    /// Reads one line. Like Redis, this accepts more than the corresponding commands do.
    fn read_line(&mut self, words: &[&str]) -> Result<(), String> {
        let Some((name, arguments)) = words.split_first() else { return Ok(()) };
        let epoch_of = |text: &str| u64::try_from(parse_leading_integer(text)).unwrap_or(0);
        match (name.to_ascii_lowercase().as_str(), arguments) {
            ("myid", [id]) if id.len() == 40 => (*id).clone_into(&mut self.id),
            ("myid", _) => return Err("Malformed Sentinel id in myid option.".to_owned()),
            ("deny-scripts-reconfig", [value]) => {
                let value =
                    parse_yes_or_no(value).ok_or("Please specify yes or no for the deny-scripts-reconfig options.")?;
                self.settings.deny_scripts_reconfig = value;
            }
            ("announce-ip", [ip]) => (*ip).clone_into(&mut self.settings.announce_ip),
            ("announce-port", [port]) => {
                self.settings.announce_port = parse_leading_integer(port).try_into().unwrap_or(0)
            }
            (name, [value]) if GLOBALS.contains(&name) => {
                self.configure(name, value).map_err(|_| format!("Invalid value '{value}' for {name}."))?;
            }
            ("current-epoch", [epoch]) => self.current_epoch = self.current_epoch.max(epoch_of(epoch)),
            ("monitor", [name, ip, port, quorum]) => {
                self.read_monitor(name, ip, port, quorum).map_err(|refusal| refusal.to_string())?;
            }
            ("rename-command", [name, command, to]) => {
                let master = self.masters.get_mut(*name).ok_or(NO_MASTER)?;
                master.renamed.insert(command.to_ascii_uppercase(), (*to).to_owned());
            }
            ("known-replica" | "known-slave", [name, ip, port]) => {
                let address = self.parse_address(ip, port).ok_or("Wrong hostname or port for replica.")?;
                self.masters.get(*name).ok_or(NO_MASTER)?;
                self.add_replica(name, &address);
            }
            // A line without a sentinel ID is ignored; that sentinel is discovered again by its hello messages.
            ("known-sentinel", [_, _, _]) => {}
            ("known-sentinel", [name, ip, port, id]) => {
                let address = self.parse_address(ip, port).ok_or("Wrong hostname or port for sentinel.")?;
                self.masters.get(*name).ok_or(NO_MASTER)?;
                if *id != self.id {
                    self.add_sentinel(name, id, &address);
                }
            }
            ("config-epoch" | "leader-epoch", [name, epoch]) => {
                let epoch = epoch_of(epoch);
                let is_config = words[0].eq_ignore_ascii_case("config-epoch");
                let master = self.masters.get_mut(*name).ok_or(NO_MASTER)?;
                if is_config {
                    master.config_epoch = epoch;
                } else if epoch > 0 {
                    // The file does not record the candidate, so `*` stands in for it. It only matters that a vote was
                    // cast in this epoch.
                    master.vote = Some(("*".to_owned(), epoch));
                }
                self.current_epoch = self.current_epoch.max(epoch);
            }
            (option, [name, value]) => {
                self.masters.get(*name).ok_or(NO_MASTER)?;
                let value = match option {
                    "parallel-syncs" => parse_leading_integer(value).max(1).to_string(),
                    _ if DURATIONS.contains(&option) => parse_leading_integer(value).to_string(),
                    _ => (*value).to_owned(),
                };
                self.set_option(name, option, &value).map_err(|_| ARGUMENTS.to_owned())?;
            }
            _ => return Err(ARGUMENTS.to_owned()),
        }
        Ok(())
    }

    fn read_monitor(&mut self, name: &str, host: &str, port: &str, quorum: &str) -> Result<(), MonitorRefusal> {
        let quorum = usize::try_from(parse_leading_integer(quorum)).ok().filter(|quorum| *quorum > 0);
        let quorum = quorum.ok_or(MonitorRefusal::QuorumTooLow)?;
        u16::try_from(parse_leading_integer(port)).map_err(|_| MonitorRefusal::BadPort)?;
        let address = self.parse_address(host, port).ok_or(MonitorRefusal::BadAddress)?;
        if name.contains(char::is_control) {
            return Err(MonitorRefusal::BadName);
        }
        if self.masters.contains_key(name) {
            return Err(MonitorRefusal::Duplicate);
        }
        self.add_master(name, &address, quorum);
        Ok(())
    }

    /// The lines to write to the file, each without the word `sentinel`.
    pub fn config_lines(&self) -> Vec<Vec<u8>> {
        let mut lines: Vec<Vec<&str>> = vec![vec!["myid", &self.id]];
        let settings = self.config_fields();
        let default = |name: &str| match name {
            "resolve-hostnames" | "announce-hostnames" => "no",
            "tls-verify-hostnames" if self.settings.tls_verify_hostnames.is_none() => "no",
            "announce-port" => "0",
            _ => "",
        };
        let changed = settings.iter().filter(|(name, value)| value != default(name) && *name != "sentinel-pass");
        lines.extend(changed.map(|(name, value)| vec![*name, value.as_str()]));
        if !self.settings.deny_scripts_reconfig {
            lines.push(vec!["deny-scripts-reconfig", "no"]);
        }
        let mut lines: Vec<Vec<u8>> = lines.iter().map(|words| join_quoted(words)).collect();
        if !self.settings.sentinel_pass.is_empty() {
            lines.push(join_quoted(&[b"sentinel-pass", self.settings.sentinel_pass.as_slice()]));
        }
        lines.extend(self.masters.values().flat_map(master_lines));
        lines.push(format!("current-epoch {}", self.current_epoch).into());
        lines
    }

    /// The value of each setting, even if it is the default. The key is the option, and the master's name if it has
    /// one.
    pub fn setting_values(&self) -> SentinelSettings {
        let mut values = SentinelSettings::new();
        for (option, value) in self.config_fields() {
            values.insert(vec![option.into()], value.into());
        }
        let deny_scripts_reconfig = if self.settings.deny_scripts_reconfig { "yes" } else { "no" };
        values.insert(vec!["deny-scripts-reconfig".into()], deny_scripts_reconfig.into());
        values.insert(vec!["myid".into()], self.id.as_str().into());
        // Unlike `config_fields`, this keeps a password that is not UTF-8.
        values.insert(vec!["sentinel-pass".into()], self.settings.sentinel_pass.clone());
        for master in self.masters.values() {
            for (option, value) in [
                ("quorum", master.quorum.to_string().into_bytes()),
                ("down-after-milliseconds", master.down_after_ms.to_string().into()),
                ("failover-timeout", master.failover_timeout_ms.to_string().into()),
                ("parallel-syncs", master.parallel_syncs.to_string().into()),
                ("master-reboot-down-after-period", master.reboot_down_after_ms.to_string().into()),
                ("notification-script", master.notification_script.as_str().into()),
                ("client-reconfig-script", master.reconfig_script.as_str().into()),
                ("auth-user", master.credentials.user.as_str().into()),
                ("auth-pass", master.credentials.pass.clone()),
            ] {
                values.insert(vec![option.into(), master.name.as_str().into()], value);
            }
        }
        values
    }

    /// Starts monitoring a master with default settings.
    pub(super) fn add_master(&mut self, name: &str, address: &Address, quorum: usize) {
        let master = Master {
            name: name.to_owned(),
            address: address.clone(),
            instance: 0,
            quorum,
            down_after_ms: self.periods_ms[Period::DefaultDownAfter as usize],
            failover_timeout_ms: self.periods_ms[Period::DefaultFailoverTimeout as usize],
            parallel_syncs: PARALLEL_SYNCS,
            reboot_down_after_ms: 0,
            notification_script: String::new(),
            reconfig_script: String::new(),
            credentials: Credentials::default(),
            renamed: Default::default(),
            config_epoch: 0,
            vote: None,
            sdown: None,
            odown: None,
            replicas: Default::default(),
            duplicates: Default::default(),
            sentinels: Default::default(),
            last_hello: None,
            failover: None,
            last_failover: None,
            election_not_before: MonoTime(0),
            in_sync_shard: None,
            excluded_at: None,
        };
        self.masters.insert(name.to_owned(), master);
        let instance = self.server_instance(name, address, Role::Master);
        if let Some(master) = self.masters.get_mut(name) {
            master.instance = instance;
        }
        self.needs_save = true;
    }
}

fn master_lines(master: &Master) -> Vec<Vec<u8>> {
    let name = &master.name;
    // After a promotion, a restarted sentinel must monitor the new master.
    let address = master.current_address();
    let line = |words: &[&str]| join_quoted(words);
    let mut lines =
        vec![line(&["monitor", name, &address.host, &address.port.to_string(), &master.quorum.to_string()])];
    let leader_epoch = master.vote.as_ref().map_or(0, |(_, epoch)| *epoch);
    for (option, value, default) in [
        ("down-after-milliseconds", master.down_after_ms, DOWN_AFTER_MS),
        ("failover-timeout", master.failover_timeout_ms, FAILOVER_TIMEOUT_MS),
        ("parallel-syncs", master.parallel_syncs as u64, PARALLEL_SYNCS as u64),
        ("master-reboot-down-after-period", master.reboot_down_after_ms, 0),
        ("config-epoch", master.config_epoch, u64::MAX),
        ("leader-epoch", leader_epoch, u64::MAX),
    ] {
        if value != default {
            lines.push(line(&[option, name, &value.to_string()]));
        }
    }
    for (option, value) in [
        ("notification-script", &master.notification_script),
        ("client-reconfig-script", &master.reconfig_script),
        ("auth-user", &master.credentials.user),
    ] {
        if !value.is_empty() {
            lines.push(line(&[option, name, value]));
        }
    }
    if !master.credentials.pass.is_empty() {
        lines.push(join_quoted(&[b"auth-pass", name.as_bytes(), &master.credentials.pass]));
    }
    for (command, to) in &master.renamed {
        lines.push(line(&["rename-command", name, command, to]));
    }
    let old = (*address != master.address).then_some(&master.address);
    for replica in master.replicas.keys().filter(|replica| *replica != address).chain(old) {
        lines.push(line(&["known-replica", name, &replica.host, &replica.port.to_string()]));
    }
    for (id, witness) in &master.sentinels {
        let Address { host, port } = &witness.address;
        lines.push(line(&["known-sentinel", name, host, &port.to_string(), id]));
    }
    lines
}

fn join_quoted(words: &[impl AsRef<[u8]>]) -> Vec<u8> {
    words.iter().map(|word| quote_if_needed(word.as_ref())).collect::<Vec<_>>().join(&b' ')
}
