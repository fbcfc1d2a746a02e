//! Preserves the changes that CONFIG REWRITE or an editor has made to a node's file, using a three-way merge. The
//! baseline is the configuration that was generated at the node's last start.

use std::collections::BTreeSet;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use super::deployment::Deployment;
use super::process::{BASELINE, CONFIG};
use super::settings::{is_chosen_port, lines_by_name, port_lines};
use crate::admin::Result;
use crate::config::Config;
use crate::config::file::{Loaded, Role};
use crate::config::words::quote_if_needed;
use crate::config_file;
use crate::output::PathContext;

/// Merges the node's file with the newly generated configuration. A directive or user keeps the node's value, unless it
/// is given on the command line or its generated value has changed.
pub(super) fn merge(dir: &Path, generated: &[u8], role: Role, is_given: &dyn Fn(&str) -> bool) -> Result<Vec<u8>> {
    if !dir.join(CONFIG).exists() {
        return Ok(generated.to_vec());
    }
    let edited = load(dir, CONFIG, role)?;
    let generated = config_file::load(None, generated, role)?;
    let [baseline, mut merged, new] = [&load(dir, BASELINE, role)?, &edited, &generated].map(|loaded| {
        let mut lines = lines_by_name(loaded, &|name| !is_chosen_port(name));
        // A sentinel's default is `no`. Written as a line, it would waive the need for a password.
        if role == Role::Sentinel && !loaded.waives_protected_mode {
            let line = if loaded.config.protected_mode { "protected-mode yes\n" } else { "" };
            lines.insert("protected-mode".to_owned(), line.into());
        }
        lines.insert("port".to_owned(), port_lines(loaded.config.port, loaded.config.tls_port));
        lines
    });
    let is_replaced = |name: &str| is_given(name) || baseline.get(name) != new.get(name);
    let password = &generated.config.requirepass;
    // CONFIG REWRITE records the default user, whose line would override a new requirepass.
    if is_replaced("requirepass")
        && *password != edited.config.requirepass
        && let Some(line) = merged.get_mut("user default")
    {
        let rule = if password.is_empty() { b"nopass".to_vec() } else { [b">", &password.0[..]].concat() };
        *line = [line.trim_ascii_end(), b" resetpass ", &quote_if_needed(&rule), b"\n"].concat();
    }
    // A server rejects user lines together with an ACL file.
    if is_replaced("aclfile") && new.contains_key("aclfile") {
        merged.retain(|name, _| !name.starts_with("user ") && !name.starts_with("role "));
    }
    let names: BTreeSet<&String> = merged.keys().chain(new.keys()).collect();
    let lines = names.into_iter().filter_map(|name| if is_replaced(name) { new.get(name) } else { merged.get(name) });
    Ok(lines.flatten().copied().collect())
}

/// Applies `adopt_credentials` if `path` is the shared file of a local deployment, which only `start` writes.
pub(crate) fn refresh_credentials(path: &Path, shared: &mut Config) {
    if let Some(deployment) = Deployment::of_config(path) {
        adopt_credentials(&deployment, shared);
    }
}

/// Copies the credentials into the shared configuration if they were changed to the same values on all servers.
pub(super) fn adopt_credentials(deployment: &Deployment, shared: &mut Config) {
    let credentials = |port, name| {
        // An invalid file is ignored here; it is reported when its node starts.
        let config = load(&deployment.node_dir(port), name, Role::Server).ok()?.config;
        let bus = (config.cluster_bus_secret, config.cluster_bus_require_auth);
        Some((config.requirepass, config.masteruser, config.masterauth, bus))
    };
    let Some(first) = credentials(deployment.layout.server_port, CONFIG) else { return };
    let is_same = |port, name| credentials(port, name).as_ref() == Some(&first);
    if deployment.layout.servers().all(|port| {
        deployment.node_dir(port).join(CONFIG).exists() && is_same(port, CONFIG) && !is_same(port, BASELINE)
    }) {
        (
            shared.requirepass,
            shared.masteruser,
            shared.masterauth,
            (shared.cluster_bus_secret, shared.cluster_bus_require_auth),
        ) = first;
    }
}

/// Loads a node's configuration file, or returns the defaults if it does not exist. Paths in it are relative to the
/// node's directory.
fn load(dir: &Path, name: &str, role: Role) -> Result<Loaded> {
    let path = dir.join(name);
    let dir = std::path::absolute(dir).at(dir)?;
    let options = [b"dir ", &quote_if_needed(dir.as_os_str().as_bytes())[..], b"\n"].concat();
    config_file::load(path.exists().then_some(&path), &options, role)
        .map_err(|error| format!("{}: {error}", path.display()).into())
}
