//! Reads from a sentinel's file the settings that a running sentinel does not report.

use std::collections::BTreeMap;
use std::path::Path;

use crate::admin::check::SentinelConfig;
use crate::admin::{Result, bail};
use crate::config::file::Role;
use crate::config_file;

/// Returns the settings of each monitored master, by its name.
pub(super) fn load(path: &Path) -> Result<BTreeMap<String, SentinelConfig>> {
    let text = |word: &[u8]| String::from_utf8_lossy(word).into_owned();
    let mut configs: BTreeMap<String, SentinelConfig> = BTreeMap::new();
    for entry in config_file::load(Some(path), b"", Role::Sentinel)?.sentinel {
        // Global settings have a single argument.
        let [_, option, master_name, value, rest @ ..] = &entry.words[..] else { continue };
        let config = configs.entry(text(master_name)).or_default();
        match (&option.to_ascii_lowercase()[..], rest) {
            (b"auth-user", []) => config.auth_user = text(value),
            (b"auth-pass", []) => config.auth_pass = value.clone(),
            (b"rename-command", [new_name]) => {
                config.renamed.insert(text(value).to_uppercase(), text(new_name));
            }
            _ => {}
        }
    }
    if configs.is_empty() {
        bail!("{} has no `sentinel monitor` line", path.display());
    }
    Ok(configs)
}
