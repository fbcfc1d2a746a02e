//! The checks of a configuration, for a server's start and for `russet check-config`.
//!
//! Both run `check_modules` and `set_up_node`, so a new check belongs in one of those. Only a start runs the checks that
//! write a file, and warns of a server without a password.

use std::net::IpAddr;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use crate::acl;
use crate::base::disk::reason;
use crate::base::log;
use crate::commands;
use crate::config::file::{Entry, Loaded, Role};
use crate::config::modules::BuiltInModule;
use crate::config::{Config, ReplDisklessLoad, TlsAuthClients, TlsAuthClientsUser};
use crate::node::Node;
use crate::prelude::*;
use crate::reactor::host::{Clock, RealHost};
use crate::reactor::{audit_log, sys, tls};
use crate::server::{Identity, permission};

use super::{PRODUCT, StartError};

/// A module in the configuration of Redis Stack that serves no data, so nothing replaces it.
const STACK_COMPATIBILITY_FILE: &[u8] = b"rediscompat.so";
/// The files and names of the discontinued modules that Redis Stack loads, whether or not an application uses them.
const DISCONTINUED_MODULES: [(&[u8], &str); 2] = [(b"redisgears.so", "RedisGears"), (b"redisgraph.so", "RedisGraph")];

/// The lines of a configuration that are not directives.
#[derive(Clone, Copy)]
pub(super) struct Lines<'a> {
    pub(super) sentinel: &'a [Entry],
    pub(super) rename_commands: &'a [Entry],
    pub(super) users: &'a [Entry],
}

/// Runs the start-up checks that neither listen nor write a file.
pub fn validate(loaded: &Loaded, role: Role) -> Result<(), StartError> {
    let config = &loaded.config;
    check_modules(&loaded.load_modules, &loaded.module_settings, &loaded.skipped)?;
    tls::configure(config).map_err(|()| StartError::Logged)?;
    audit_log::check(config).map_err(|why| StartError::logged(&why))?;
    if config.unixsocket.is_empty() && (config.bind.0.is_empty() || (config.port, config.tls_port) == (0, 0)) {
        return Err(StartError::logged("No port, tls-port or unixsocket to listen on"));
    }
    let clock = Clock::new();
    let now = clock.now();
    let host = RealHost::without_sockets(clock).map_err(|error| reason(&error))?;
    let mut node = Node::new(config.clone(), 0, now, Identity::default(), Box::new(host));
    let lines = Lines { sentinel: &loaded.sentinel, rename_commands: &loaded.rename_commands, users: &loaded.users };
    set_up_node(&mut node, role, lines)
}

/// Applies the lines that are not directives, and warns of a cluster node's weak or missing credentials.
pub(super) fn set_up_node(node: &mut Node, role: Role, lines: Lines<'_>) -> Result<(), StartError> {
    set_up_commands(node, role, lines.sentinel, lines.rename_commands)?;
    load_users(node, lines.users)?;
    if node.server.config.cluster_enabled && role == Role::Server {
        warn_of_open_bus(node);
        warn_of_missing_masterauth(node);
    }
    Ok(())
}

pub(super) fn check_modules(
    load_modules: &[Entry],
    module_settings: &[Entry],
    skipped: &[String],
) -> Result<(), StartError> {
    if !skipped.is_empty() {
        log::warning(&format!("WARNING: These settings have no effect in Russet: {}", skipped.join(", ")));
    }
    for library in load_modules.iter().filter_map(|entry| entry.words.get(1)) {
        check_module(library)?;
    }
    if !module_settings.is_empty() {
        return Err(StartError::logged(
            "Module Configuration detected without loadmodule directive or no ApplyConfig call: aborting",
        ));
    }
    Ok(())
}

/// Accepts the modules that ship with Redis 8 or Redis Stack, without loading them.
fn check_module(library: &[u8]) -> Result<(), StartError> {
    let path = String::from_utf8_lossy(library);
    let file = library.rsplit(|byte| *byte == b'/').next().unwrap_or(library);
    if let Some(BuiltInModule { name, .. }) = BuiltInModule::of_path(library) {
        log::notice(&format!("Module '{name}' is built in; {path} is not loaded"));
    } else if file == STACK_COMPATIBILITY_FILE {
        log::notice(&format!("Module 'RedisCompat' is not needed; {path} is not loaded"));
    } else if let Some((_, name)) = DISCONTINUED_MODULES.iter().find(|(known, _)| *known == file) {
        log::warning(&format!("WARNING: {name} is not built in, so its commands are missing; {path} is not loaded"));
    } else {
        return Err(StartError::logged(&format!("Can't load module from {path}: server aborting")));
    }
    Ok(())
}

/// Applies the `sentinel` and `rename-command` lines.
fn set_up_commands(
    node: &mut Node,
    role: Role,
    sentinel: &[Entry],
    rename_commands: &[Entry],
) -> Result<(), StartError> {
    if role == Role::Sentinel {
        let lines: Vec<_> = sentinel.iter().map(|entry| entry.words[1..].to_vec()).collect();
        let opened = node.open_sentinel(&lines);
        opened.map_err(|(place, why)| sentinel[place].error(why).report(PRODUCT))?;
    }
    for entry in rename_commands {
        let renamed = match entry.words.as_slice() {
            [_, name, to] => node.server.commands.rename(name, to),
            _ => false,
        };
        if !renamed {
            return Err(entry.error("No such command in rename-command").report(PRODUCT).into());
        }
    }
    Ok(())
}

/// Warns if clients on other hosts need neither a password nor a certificate.
pub(super) fn warn_of_open_server(node: &Node) {
    let config = &node.server.config;
    let default_user = node.server.acl.default_user();
    let is_unauthenticated = default_user.is_on && default_user.no_password;
    let has_open_tls_port = config.tls_port != 0 && config.tls_auth_clients != TlsAuthClients::Yes;
    let has_open_port = config.port != 0 || has_open_tls_port;
    let is_local = config.bind.0.iter().all(|address| is_loopback(&address.display()));
    if is_unauthenticated && has_open_port && !is_local && !config.protected_mode {
        log::warning(
            "WARNING: The server requires no password and protected mode is off, so any client that reaches its port can \
             read and change all data. Set requirepass, or restrict access to the port.",
        );
    }
}

/// Is this address of `bind` a loopback address? A leading `-` marks an address as optional.
fn is_loopback(address: &str) -> bool {
    let host = address.strip_prefix('-').unwrap_or(address);
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

fn warn_of_open_bus(node: &Node) {
    let config = &node.server.config;
    let acl = &node.server.acl;
    let has_password = !acl.default_user().is_on || acl.users().any(|user| !user.no_password);
    if has_password && !config.is_bus_authenticated() {
        log::warning(&format!(
            "WARNING: The cluster bus is not authenticated: anyone who reaches port {} can join the cluster and read keys without \
             a password. Set cluster-bus-secret and cluster-bus-require-auth, or tls-cluster",
            config.bus_port()
        ));
    }
}

/// Warns if this cluster node could not log in to a node with the same users. Even a master needs that, because a restart
/// makes it a replica.
fn warn_of_missing_masterauth(node: &Node) {
    let config = &node.server.config;
    let default_user = node.server.acl.default_user();
    let demands_password = !default_user.is_on || !default_user.no_password;
    let has_certificate_login = config.tls_replication && config.tls_auth_clients_user != TlsAuthClientsUser::Off;
    if demands_password && config.masterauth.is_empty() && !has_certificate_login {
        let cause = if config.requirepass.is_empty() { "A password is required" } else { "requirepass is set" };
        log::warning(&format!(
            "WARNING: {cause} without masterauth, so replication and slot migration will fail. Set masterauth on masters \
             too, because a restart makes a master a replica."
        ));
    }
}

/// Warns if the data directory is not writable. Like Redis, the server still starts: it can serve reads, and the
/// operator can fix the directory in the meantime.
pub(super) fn warn_of_unwritable_dir(config: &Config) {
    let dir = Path::new(std::ffi::OsStr::from_bytes(&config.dir));
    let aof_dir = dir.join(std::ffi::OsStr::from_bytes(&config.appenddirname));
    let nodes_conf = dir.join(std::ffi::OsStr::from_bytes(&config.cluster_config_file));
    let syncs_to_disk =
        config.replicaof != Default::default() && config.repl_diskless_load == ReplDisklessLoad::Disabled;
    let uses = [
        (!config.save.0.is_empty(), dir, "Saves will fail, which by default blocks writes (MISCONF) and shutdown"),
        (config.appendonly, if aof_dir.is_dir() { &aof_dir } else { dir }, "The append-only file needs it"),
        (config.cluster_enabled, nodes_conf.parent().unwrap_or(dir), "The cluster-config-file needs it"),
        (syncs_to_disk, dir, "A full sync from the master needs it"),
    ];
    for (_, dir, effect) in uses.into_iter().filter(|(is_used, ..)| *is_used) {
        // Only an actual write detects every cause: file modes, read-only mounts and security modules.
        let probe = dir.join(format!("temp-{}.probe", std::process::id()));
        if let Err(error) = std::fs::File::create(&probe).and_then(|_| std::fs::remove_file(&probe)) {
            let dir = dir.display();
            let why = reason(&error);
            let user = sys::user_id();
            log::warning(&format!(
                "WARNING: The directory {dir} is not writable: {why}. {effect}. Make it writable for user {user} \
                 (chown -R {user} on the directory or its volume), or set 'dir' to another directory."
            ));
            return;
        }
    }
}

/// A sentinel must persist its votes, so it cannot start without a configuration file.
pub(super) fn check_sentinel_file(path: Option<&Path>) -> Result<(), String> {
    let path = path.ok_or("Sentinel needs a config file, in which it keeps its state. Exiting...")?;
    let opened = std::fs::OpenOptions::new().append(true).open(path);
    opened.map(drop).map_err(|error| {
        format!("Sentinel config file {} is not writable: {}. Exiting...", path.display(), reason(&error))
    })
}

/// Creates the users from the configuration or from the ACL file.
fn load_users(node: &mut Node, users: &[Entry]) -> Result<(), StartError> {
    let server = &mut node.server;
    let path = server.config.aclfile.display().into_owned();
    if !users.is_empty() && !path.is_empty() {
        return Err(StartError::logged(
            "Configuring Russet with users defined in its configuration file and at the same setting an ACL file path is \
             invalid. This setup is very likely to lead to configuration errors and security holes, please define either an \
             ACL file or declare users directly in the configuration file, but not both.",
        ));
    }
    let new = permission::new_channels(&server.config);
    let (roles, users): (Vec<&Entry>, Vec<&Entry>) = users.iter().partition(|entry| entry.words[0] == b"role");
    for entry in roles {
        let words: Vec<&[u8]> = entry.words.iter().map(Vec::as_slice).collect();
        let [_, name, rules @ ..] = &words[..] else { continue };
        server.acl.set_role(name, rules, new).map_err(|why| entry.error(why).report(PRODUCT))?;
    }
    for entry in users {
        let [_, name, rules @ ..] = entry.words.as_slice() else { continue };
        // A quoted rule list would be parsed as one user name, leaving the default user unprotected.
        if !acl::is_name(name) {
            log::warning("Spaces not allowed in ACL usernames");
            return Err(StartError::logged("Critical error while loading ACLs. Exiting."));
        }
        let rules: Vec<&[u8]> = rules.iter().map(Vec::as_slice).collect();
        let user = acl::file::parse_user(&server.acl, name, &rules, new).map_err(|error| {
            let name = String::from_utf8_lossy(name);
            entry.error(format!("Error in user declaration '{name}': {}", error.bare_text())).report(PRODUCT)
        })?;
        server.acl.put(user);
    }
    if !path.is_empty() {
        commands::acl::load_file(server, &path)
            .map_err(|why| StartError::logged(&format!("Aborting startup because of ACL errors: {why}")))?;
    }
    let password = &server.config.requirepass;
    let default = server.acl.default_user();
    if !password.is_empty() && default.is_on && (default.no_password || !default.admits(password)) {
        let origin = if path.is_empty() { "the 'user default' line" } else { "the ACL file" };
        let effect = if default.no_password { "clients need no password" } else { "another password applies" };
        log::warning(&format!(
            "WARNING: requirepass is ignored because {origin} overrides it, so {effect}. Set the password there."
        ));
    }
    Ok(())
}
