//! The configuration of local nodes. It is passed in private files, so that secrets never appear on a command line.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;

use ring::rand::{SecureRandom, SystemRandom};

use super::deployment::Deployment;
use super::process;
use crate::admin::{Result, bail};
use crate::base::sha::hex;
use crate::cli::dialer::ConnectionOptions;
use crate::cli::output::PathContext;
use crate::cli::ping::own_address;
use crate::cli::{check_config, config_file};
use crate::config::file::{Loaded, Role, parse_command_line};
use crate::config::words::quote_if_needed;
use crate::config::{Config, DIRECTIVES, Text};

pub(super) const MASTER_NAME: &str = "mymaster";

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

/// The configuration of the last start, or the defaults.
pub(super) fn stored(deployment: &Deployment) -> Result<Loaded> {
    let path = deployment.config_path();
    config_file::load(path.exists().then_some(&path), b"", Role::Server)
}

/// Applies the command line to `--config`, or else to the stored configuration, and validates the result.
pub(super) fn resolve(deployment: &Deployment, directives: &[OsString], options: &ConnectionOptions) -> Result<Loaded> {
    let words: Vec<&[u8]> = directives.iter().map(|word| word.as_bytes()).collect();
    let line = parse_command_line(&words);
    if line.path.is_some() || line.reads_stdin {
        bail!("expected --DIRECTIVE VALUE; pass a configuration file with --config");
    }
    let is_given = |name: &str| directives.iter().any(|word| word.eq_ignore_ascii_case(format!("--{name}")));
    if let Some(name) = ["port", "dir", "cluster-port", "replicaof"].into_iter().find(|name| is_given(name)) {
        bail!("the directive {name} cannot be the same for all nodes");
    }
    let (previous, default, layout) = (stored(deployment)?.config, Config::default(), &deployment.layout);
    let base = match &options.config {
        None if deployment.config_path().exists() => render(&stored(deployment)?, &|name| !is_given(name)),
        None if layout.is_cluster() => b"appendonly yes\n".to_vec(),
        _ => Vec::new(),
    };
    let mut loaded = config_file::load(options.config.as_deref(), &[base, line.options].concat(), Role::Server)?;
    let config = &mut loaded.config;
    config.cluster_enabled = layout.is_cluster();
    if config.bind == default.bind {
        config.bind.0 = vec![Text::from(if is_given("bind") || !config.protected_mode { "*" } else { "127.0.0.1" })];
    }
    if config.repl_diskless_sync_delay == default.repl_diskless_sync_delay && !is_given("repl-diskless-sync-delay") {
        config.repl_diskless_sync_delay = 0;
    }
    if config.logfile.is_empty() || config.logfile.contains(&b'/') {
        config.logfile = Text::from(process::LOG);
    }
    if config.unixsocket.contains(&b'/') {
        config.unixsocket = Text::default();
    }
    secure(config, &previous, options)?;
    let uses_tls = options.uses_tls(config) || config.tls_port != 0;
    (config.tls_cluster, config.tls_replication) = (uses_tls, uses_tls);
    (config.port, config.tls_port) = if uses_tls { (0, layout.server_port) } else { (layout.server_port, 0) };
    config.http_tls |= uses_tls && !is_given("http-tls");
    // In the stored file, `http-port 0` stands for automatic ports, and an empty `http-bind` for none.
    if is_given("http-port") && config.http_port == 0 {
        config.http_bind.0.clear();
    } else if is_given("http-port") && config.http_bind.0.is_empty() {
        config.http_bind = default.http_bind;
    }
    check_config::validate(&loaded, Role::Server)?;
    Ok(loaded)
}

/// Applies the credentials and TLS files. A password also protects replication and the cluster bus.
fn secure(config: &mut Config, previous: &Config, options: &ConnectionOptions) -> Result<()> {
    match (&options.user, options.password()?) {
        (Some(user), Some(password)) if user != "default" => {
            (config.masteruser, config.masterauth) = (Text::from(user.as_str()), Text(password))
        }
        (_, Some(password)) => config.requirepass = Text(password),
        (_, None) => {}
    }
    if config.masteruser.is_empty() && (config.masterauth.is_empty() || config.masterauth == previous.requirepass) {
        config.masterauth = config.requirepass.clone();
    }
    if config.cluster_enabled && !config.masterauth.is_empty() && config.cluster_bus_secret.is_empty() {
        let mut random = [0; 32];
        SystemRandom::new().fill(&mut random).map_err(|_| "cannot generate a cluster bus secret".to_owned())?;
        let kept = Some(previous.cluster_bus_secret.clone()).filter(|secret| !secret.is_empty());
        config.cluster_bus_secret = kept.unwrap_or_else(|| Text(hex(&random).into_bytes()));
        config.cluster_bus_require_auth = true;
    }
    options.apply_tls(config)
}

/// The lines that all servers share.
pub(super) fn shared(loaded: &Loaded) -> Vec<u8> {
    render(loaded, &|_| true)
}

/// A node's file. Of its previous file, only the lines in which servers and sentinels record roles are kept.
pub(super) fn for_node(
    deployment: &Deployment,
    loaded: &Loaded,
    port: u16,
    http_port: u16,
    role: Role,
) -> Result<Vec<u8>> {
    let (config, layout) = (&loaded.config, &deployment.layout);
    let is_for_sentinels = |name: &str| {
        name.starts_with("tls-")
            || name.starts_with("http-")
            || ["bind", "logfile", "requirepass", "user", "aclfile"].contains(&name)
    };
    let mut text = render(loaded, &|name| name != "http-port" && (role == Role::Server || is_for_sentinels(name)));
    text.extend(format!("http-port {http_port}\n").bytes());
    text.extend(
        if config.tls_cluster { format!("port 0\ntls-port {port}\n") } else { format!("port {port}\n") }.bytes(),
    );
    let path = deployment.node_dir(port).join(process::CONFIG);
    let master = format!("{} {}", own_address(config, port).host, layout.server_port);
    if path.exists() {
        let is_role = |line: &&[u8]| line.starts_with(b"replicaof ") || line.starts_with(b"sentinel ");
        text.extend(std::fs::read(&path).at(&path)?.split_inclusive(|byte| *byte == b'\n').filter(is_role).flatten());
    } else if role == Role::Sentinel {
        for (option, value) in [
            ("monitor", format!("{master} 2").as_str()),
            ("down-after-milliseconds", "2000"),
            ("failover-timeout", "20000"),
        ] {
            text.extend(format!("sentinel {option} {MASTER_NAME} {value}\n").bytes());
        }
    } else if !layout.is_cluster() && port != layout.server_port {
        text.extend(format!("replicaof {master}\n").bytes());
    }
    for (kind, value) in [("user", &config.masteruser), ("pass", &config.masterauth)] {
        if role == Role::Sentinel && !value.is_empty() {
            push_line(&mut text, &format!("sentinel auth-{kind} {MASTER_NAME}"), &quote_if_needed(value));
            push_line(&mut text, &format!("sentinel sentinel-{kind}"), &quote_if_needed(value));
        }
    }
    Ok(text)
}

/// The selected directives that differ from their defaults.
fn render(loaded: &Loaded, is_selected: &dyn Fn(&str) -> bool) -> Vec<u8> {
    let (mut text, default) = (Vec::new(), Config::default());
    for directive in DIRECTIVES.iter().filter(|directive| !directive.is_equal(&loaded.config, &default)) {
        if is_selected(directive.name()) && !PER_NODE.contains(&directive.name()) {
            directive
                .lines(&loaded.config, &default)
                .iter()
                .for_each(|line| push_line(&mut text, directive.name(), &line.words));
        }
    }
    for (name, entries) in [("user", &loaded.users), ("rename-command", &loaded.rename_commands)] {
        for entry in entries.iter().filter(|_| is_selected(name)) {
            let words: Vec<Vec<u8>> = entry.words.iter().skip(1).map(|word| quote_if_needed(word)).collect();
            push_line(&mut text, name, &words.join(&b' '));
        }
    }
    text
}

fn push_line(text: &mut Vec<u8>, name: &str, value: &[u8]) {
    text.extend([name.as_bytes(), b" ", value, b"\n"].concat());
}
