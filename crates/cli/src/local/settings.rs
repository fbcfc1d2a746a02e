//! The configuration of local nodes. It is passed in private files, so that secrets never appear on a command line.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;

use super::credentials::adopt_credentials;
use super::deployment::Deployment;
use super::files::{CONFIG, LOG};
use super::lines::{is_chosen_port, lines_by_name, port_lines, push_line};
use super::{edits, proxy};
use crate::admin::{Result, bail};
use crate::config::file::{Loaded, Role, parse_command_line};
use crate::config::words::quote_if_needed;
use crate::config::{Config, Text};
use crate::dialer::ConnectionOptions;
use crate::ping::own_address;
use crate::{check_config, config_file};

pub(super) const MASTER_NAME: &str = "mymaster";

/// The directives of a new cluster. The node timeout is the recommended one (docs/operations/cluster.md).
const NEW_CLUSTER: &[u8] = b"appendonly yes\ncluster-node-timeout 2000\ncluster-replica-validity-factor 75\n";

/// The configuration of the last start, or the defaults, with the credentials that the servers have rewritten since.
pub(super) fn stored(deployment: &Deployment) -> Result<Loaded> {
    let path = deployment.config_path();
    let mut loaded = config_file::load(path.exists().then_some(&path), b"", Role::Server)?;
    adopt_credentials(deployment, &mut loaded.config);
    Ok(loaded)
}

pub(super) fn is_given(directives: &[OsString], name: &str) -> bool {
    directives.iter().any(|word| word.eq_ignore_ascii_case(format!("--{name}")))
}

/// Applies the command line to `--config`, or else to the stored configuration, and validates the result.
pub(super) fn resolve(deployment: &Deployment, directives: &[OsString], options: &ConnectionOptions) -> Result<Loaded> {
    let words: Vec<&[u8]> = directives.iter().map(|word| word.as_bytes()).collect();
    let line = parse_command_line(&words);
    if line.path.is_some() || line.reads_stdin {
        bail!("expected --DIRECTIVE VALUE; pass a configuration file with --config");
    }
    let is_given = |name: &str| is_given(directives, name);
    if let Some(name) = ["port", "dir", "cluster-port", "replicaof"].into_iter().find(|name| is_given(name)) {
        bail!("the directive {name} cannot be the same for all nodes");
    }
    let previous = stored(deployment)?.config;
    let default = Config::default();
    let layout = &deployment.layout;
    let base = match &options.config {
        None if deployment.config_path().exists() => render(&stored(deployment)?, &|name| !is_given(name)),
        None if layout.is_cluster() => NEW_CLUSTER.to_vec(),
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
        config.logfile = Text::from(LOG);
    }
    if config.unixsocket.contains(&b'/') {
        config.unixsocket = Text::default();
    }
    secure(config, &previous, options)?;
    let uses_tls = options.uses_tls(config) || config.tls_port != 0;
    config.tls_cluster = uses_tls;
    config.tls_replication = uses_tls;
    if config.check_bus_exposure().is_err() && !is_given("cluster-bus-require-auth") {
        authenticate_bus(config, &previous)?;
    }
    (config.port, config.tls_port) = if uses_tls { (0, layout.server_port) } else { (layout.server_port, 0) };
    let proxy_port = match proxy::DIRECTIVES.map(is_given) {
        [true, false] => config.proxy_port,
        [false, true] => config.tls_proxy_port,
        _ => proxy::first_port(config),
    };
    if proxy_port != 0 && !layout.is_cluster() {
        bail!("only a cluster has proxy ports");
    }
    (config.proxy_port, config.tls_proxy_port) = if uses_tls { (0, proxy_port) } else { (proxy_port, 0) };
    config.http_tls |= uses_tls && !is_given("http-tls");
    // In the stored file, `http-port 0` stands for automatic ports, and an empty `http-bind` for no HTTP ports.
    if is_given("http-port") && config.http_port == 0 {
        config.http_bind.0.clear();
    } else if is_given("http-port") && config.http_bind.0.is_empty() {
        config.http_bind = default.http_bind;
    }
    for (name, off, is_dropped) in [
        ("requirepass", "''", !previous.requirepass.is_empty() && config.requirepass.is_empty()),
        ("cluster-bus-require-auth", "no", previous.cluster_bus_require_auth && !config.cluster_bus_require_auth),
        ("tls-cluster", "no", previous.tls_cluster && !config.tls_cluster),
    ] {
        if is_dropped && !is_given(name) {
            bail!("the new configuration lacks {name}, which the nodes use; set it, or disable it with --{name} {off}");
        }
    }
    check_config::validate(&loaded, Role::Server)?;
    Ok(loaded)
}

/// Applies the credentials and TLS files. A password also protects replication and the cluster bus.
fn secure(config: &mut Config, previous: &Config, options: &ConnectionOptions) -> Result<()> {
    let (password, file) = options.password()?;
    if let Some(file) = file
        && file.password != config.requirepass.0
        && file.password != config.masterauth.0
    {
        file.require_as_shown()?;
    }
    match (&options.user, password) {
        (Some(user), Some(password)) if user != "default" => {
            config.masteruser = Text::from(user.as_str());
            config.masterauth = Text(password);
        }
        (_, Some(password)) => config.requirepass = Text(password),
        (_, None) => {}
    }
    if config.masteruser.is_empty() && (config.masterauth.is_empty() || config.masterauth == previous.requirepass) {
        config.masterauth = config.requirepass.clone();
    }
    // Generate a bus secret only if the password changes or a secret was already in use. Running nodes that received
    // their password through CONFIG SET would not know a new secret.
    let needs_secret = config.masterauth != previous.masterauth || !previous.cluster_bus_secret.is_empty();
    if config.cluster_enabled && needs_secret && !config.masterauth.is_empty() && config.cluster_bus_secret.is_empty() {
        authenticate_bus(config, previous)?;
    }
    options.apply_tls(config)
}

/// Requires a secret on the cluster bus: the configured one, that of the last start, or a random one.
fn authenticate_bus(config: &mut Config, previous: &Config) -> Result<()> {
    if config.cluster_bus_secret.is_empty() {
        config.cluster_bus_secret = previous.cluster_bus_secret.clone();
    }
    if config.cluster_bus_secret.is_empty() {
        let mut random = [0; 32];
        getrandom::fill(&mut random).map_err(|_| "cannot generate a cluster bus secret".to_owned())?;
        config.cluster_bus_secret = Text(hex::encode(random).into_bytes());
    }
    config.cluster_bus_require_auth = true;
    Ok(())
}

/// The lines that all servers share, and the first server's port for `russet ping --config`.
pub(super) fn shared(loaded: &Loaded) -> Vec<u8> {
    [render(loaded, &|_| true), port_lines(loaded.config.port, loaded.config.tls_port)].concat()
}

/// Generates a node's configuration file and its new baseline. The role and the edits in its previous file are kept.
pub(super) fn for_node(
    deployment: &Deployment,
    loaded: &Loaded,
    port: u16,
    http_port: u16,
    proxy_port: u16,
    role: Role,
    is_given: &dyn Fn(&str) -> bool,
) -> Result<(Vec<u8>, Vec<u8>)> {
    let config = &loaded.config;
    let layout = &deployment.layout;
    let is_for_sentinels = |name: &str| {
        name.starts_with("tls-")
            || name.starts_with("http-")
            || ["bind", "protected-mode", "logfile", "requirepass", "user", "role", "aclfile"].contains(&name)
    };
    let mut baseline =
        render(loaded, &|name| !is_chosen_port(name) && (role == Role::Server || is_for_sentinels(name)));
    baseline.extend(if config.tls_cluster { port_lines(0, port) } else { port_lines(port, 0) });
    let mut text = edits::merge(&deployment.node_dir(port), &baseline, role, is_given)?;
    text.extend(format!("http-port {http_port}\n").bytes());
    text.extend(proxy::port_line(config, proxy_port).bytes());
    let path = deployment.node_dir(port).join(CONFIG);
    let master = format!("{} {}", own_address(config, port).host, layout.server_port);
    if path.exists() {
        for words in config_file::lines(&path)? {
            if matches!(&words[0][..], b"replicaof" | b"slaveof" | b"sentinel") {
                let quoted: Vec<Vec<u8>> = words.iter().map(|word| quote_if_needed(word)).collect();
                text.extend(quoted.join(&b' '));
                text.push(b'\n');
            }
        }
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
    Ok((text, baseline))
}

/// The selected directives that differ from their defaults.
fn render(loaded: &Loaded, is_selected: &dyn Fn(&str) -> bool) -> Vec<u8> {
    lines_by_name(loaded, is_selected).into_values().flatten().collect()
}
