//! Renders a loaded configuration as the lines of a file.

use std::collections::BTreeMap;

use super::proxy;
use crate::config::file::Loaded;
use crate::config::words::quote_if_needed;
use crate::config::{Config, DIRECTIVES};

/// Directives that the nodes cannot share. Their values in a configuration file are dropped.
const PER_NODE: [&str; 12] = [
    "port",
    "tls-port",
    "dir",
    "pidfile",
    "daemonize",
    "supervised",
    "replicaof",
    "cluster-port",
    "cluster-config-file",
    "cluster-announce-port",
    "cluster-announce-tls-port",
    "cluster-announce-bus-port",
];

/// Does `start` choose this directive's value for each node?
pub(super) fn is_chosen_port(name: &str) -> bool {
    name == "http-port" || proxy::DIRECTIVES.contains(&name)
}

pub(super) fn port_lines(port: u16, tls_port: u16) -> Vec<u8> {
    format!("port {port}\ntls-port {tls_port}\n").into_bytes()
}

/// The lines of `render` for each directive. An ACL user has the name `user NAME`.
pub(super) fn lines_by_name(loaded: &Loaded, is_selected: &dyn Fn(&str) -> bool) -> BTreeMap<String, Vec<u8>> {
    let mut lines = BTreeMap::new();
    let default = Config::default();
    for directive in DIRECTIVES.iter().filter(|directive| !directive.is_equal(&loaded.config, &default)) {
        if is_selected(directive.name()) && !PER_NODE.contains(&directive.name()) {
            let text = lines.entry(directive.name().to_owned()).or_default();
            for line in directive.lines(&loaded.config, &default).iter() {
                push_line(text, directive.name(), &line.words);
            }
        }
    }
    for (name, entries) in [("user", &loaded.users), ("rename-command", &loaded.rename_commands)] {
        if is_selected(name) {
            for entry in entries.iter() {
                let words: Vec<Vec<u8>> = entry.words.iter().skip(1).map(|word| quote_if_needed(word)).collect();
                let user = if name == "user" { words.first() } else { None };
                let name = if entry.words[0] == b"role" { "role" } else { name };
                let key = user.map_or(name.to_owned(), |user| format!("{name} {}", user.escape_ascii()));
                push_line(lines.entry(key).or_default(), name, &words.join(&b' '));
            }
        }
    }
    lines
}

pub(super) fn push_line(text: &mut Vec<u8>, name: &str, value: &[u8]) {
    text.extend([name.as_bytes(), b" ", value, b"\n"].concat());
}
