//! Preserves the changes that CONFIG REWRITE or an editor has made to a node's file, using a three-way merge. The
//! baseline is the configuration that was generated at the node's last start.

use std::collections::BTreeSet;
use std::path::Path;

use super::files::{BASELINE, CONFIG, load};
use super::lines::{is_chosen_port, lines_by_name, port_lines};
use crate::admin::Result;
use crate::config::file::Role;
use crate::config::words::quote_if_needed;
use crate::config_file;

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
