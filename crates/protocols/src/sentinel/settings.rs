//! Global settings: this sentinel's announced address, its credentials and hostname support. SENTINEL CONFIG shows and
//! changes them.

use super::{Fields, Sentinel};
use crate::config::Config;

/// The global settings, except those for hostnames.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// The port that others reach this sentinel at.
    pub(crate) port: u16,
    pub(crate) requirepass: Vec<u8>,
    pub(crate) announce_ip: String,
    pub(crate) announce_port: u16,
    /// The user as which this sentinel authenticates to other sentinels.
    pub(crate) sentinel_user: String,
    pub(crate) sentinel_pass: Vec<u8>,
    /// Can script paths be changed only in the configuration file?
    pub(crate) deny_scripts_reconfig: bool,
    /// None unless it was set. An explicit `no` is saved too, because the default of Redis is `yes`.
    pub(crate) tls_verify_hostnames: Option<bool>,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            port: 0,
            requirepass: Vec::new(),
            announce_ip: String::new(),
            announce_port: 0,
            sentinel_user: String::new(),
            sentinel_pass: Vec::new(),
            deny_scripts_reconfig: true,
            tls_verify_hostnames: None,
        }
    }
}

impl Settings {
    /// The settings derived from the ordinary server directives.
    pub fn of(config: &Config) -> Settings {
        let port = if config.tls_replication || config.port == 0 { config.tls_port } else { config.port };
        Settings { port, requirepass: config.requirepass.to_vec(), ..Settings::default() }
    }
}

/// Why SENTINEL CONFIG SET is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfigRefusal {
    /// There is no such parameter.
    Unknown,
    /// The value is not valid for the parameter.
    BadValue,
}

/// Parses `yes` or `no`, ignoring case.
pub(super) fn parse_yes_or_no(value: &str) -> Option<bool> {
    match value.to_ascii_lowercase().as_str() {
        "yes" => Some(true),
        "no" => Some(false),
        _ => None,
    }
}

fn yes_or_no(is_so: bool) -> String {
    if is_so { "yes" } else { "no" }.to_owned()
}

impl Sentinel {
    /// Whether this sentinel knows a password that it sends to any address that it is told to monitor or contact.
    pub fn holds_password(&self) -> bool {
        let mut passwords = self.masters.values().map(|master| &master.credentials.pass);
        self.has_sentinel_pass() || passwords.any(|password| !password.is_empty())
    }

    /// Without `sentinel-pass`, the sentinel sends its `requirepass` to the other sentinels.
    pub fn has_sentinel_pass(&self) -> bool {
        !self.settings.sentinel_pass.is_empty()
    }

    /// `tls-verify-hostnames`: must the certificate of a server or sentinel have the address at which it is contacted?
    pub fn verifies_hostnames(&self) -> bool {
        self.settings.tls_verify_hostnames == Some(true)
    }

    /// SENTINEL CONFIG GET: all parameters, in the order in which they are shown.
    pub fn config_fields(&self) -> Fields {
        let settings = &self.settings;
        vec![
            ("resolve-hostnames", yes_or_no(self.names.resolve_hostnames)),
            ("announce-hostnames", yes_or_no(self.names.announce_hostnames)),
            ("announce-ip", settings.announce_ip.clone()),
            ("announce-port", settings.announce_port.to_string()),
            ("sentinel-user", settings.sentinel_user.clone()),
            ("sentinel-pass", String::from_utf8_lossy(&settings.sentinel_pass).into_owned()),
            ("tls-verify-hostnames", yes_or_no(self.verifies_hostnames())),
        ]
    }

    /// Validates a parameter for `configure` without applying it.
    ///
    /// # Errors
    /// If the parameter is unknown or the value is invalid.
    pub fn check_config(&self, name: &str, value: &str) -> Result<(), ConfigRefusal> {
        let is_right = match name.to_ascii_lowercase().as_str() {
            // Disabling resolution requires an IP address for every host, or the rewritten file could not be loaded.
            "resolve-hostnames" if parse_yes_or_no(value) == Some(false) => self.has_addresses(),
            "resolve-hostnames" | "announce-hostnames" | "tls-verify-hostnames" => parse_yes_or_no(value).is_some(),
            // The fields of a hello message are comma-separated.
            "announce-ip" => !value.bytes().any(|byte| byte == b',' || byte <= b' '),
            "announce-port" => value.parse::<u16>().is_ok(),
            "sentinel-user" | "sentinel-pass" => true,
            _ => return Err(ConfigRefusal::Unknown),
        };
        is_right.then_some(()).ok_or(ConfigRefusal::BadValue)
    }

    /// SENTINEL CONFIG SET, for one parameter.
    ///
    /// # Errors
    /// If the parameter or value is invalid. Nothing is changed then.
    pub fn configure(&mut self, name: &str, value: &str) -> Result<(), ConfigRefusal> {
        self.check_config(name, value)?;
        if name.eq_ignore_ascii_case("resolve-hostnames") && parse_yes_or_no(value) == Some(false) {
            self.drop_names();
        }
        let settings = &mut self.settings;
        match name.to_ascii_lowercase().as_str() {
            "resolve-hostnames" => self.names.resolve_hostnames = parse_yes_or_no(value) == Some(true),
            "announce-hostnames" => self.names.announce_hostnames = parse_yes_or_no(value) == Some(true),
            "tls-verify-hostnames" => settings.tls_verify_hostnames = parse_yes_or_no(value),
            "announce-ip" => value.clone_into(&mut settings.announce_ip),
            "announce-port" => settings.announce_port = value.parse().unwrap_or(0),
            "sentinel-user" => value.clone_into(&mut settings.sentinel_user),
            _ => settings.sentinel_pass = value.into(),
        }
        self.needs_save = true;
        self.follow_sentinel_credentials();
        Ok(())
    }
}
