//! The checks of a configuration, for a server's start and for `russet check-config`.
//!
//! Both run `check` and then `set_up_node`. A refusal belongs in `check`, which a start runs before it touches any file.
//! Only a start runs the checks that write a file, and warns of a server without a password.

use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use crate::acl::Acl;
use crate::base::disk::reason;
use crate::base::log;
use crate::clock::Clock;
use crate::config::file::{Entry, LoadError, Loaded, Role};
use crate::config::{BuiltInModule, Config, ReplDisklessLoad, TlsAuthClientsUser};
use crate::host::RealHost;
use crate::node::Node;
use crate::sentinel::{Sentinel, Settings};
use crate::state::{Identity, exposure};
use crate::{audit_log, sys, tls};

use super::{PRODUCT, StartError, users};

/// A module in the configuration of Redis Stack that serves no data, so nothing replaces it.
const STACK_COMPATIBILITY_FILE: &[u8] = b"rediscompat.so";
/// The files and names of the discontinued modules that Redis Stack loads, whether or not an application uses them.
const DISCONTINUED_MODULES: [(&[u8], &str); 2] = [(b"redisgears.so", "RedisGears"), (b"redisgraph.so", "RedisGraph")];

/// What `check` has read from files. The start uses it, because a file such as a pipe can be read only once.
pub(super) struct Checked {
    pub(super) tls: Option<tls::Configured>,
    pub(super) acl: Acl,
}

/// Runs the start-up checks that neither listen nor write a file.
pub fn validate(loaded: &Loaded, role: Role) -> Result<(), StartError> {
    let config = &loaded.config;
    let clock = Clock::new();
    let Checked { acl, .. } = check(loaded, role, &clock)?;
    audit_log::check(config).map_err(|why| StartError::logged(&why))?;
    if config.unixsocket.is_empty() && (config.bind.0.is_empty() || (config.port, config.tls_port) == (0, 0)) {
        return Err(StartError::logged("No port, tls-port or unixsocket to listen on"));
    }
    let now = clock.now();
    let host = RealHost::without_sockets(clock).map_err(|error| reason(&error))?;
    let mut node = Node::new(config.clone(), 0, now, Identity::default(), Box::new(host));
    set_up_node(&mut node, role, loaded, acl)
}

/// Reads the certificates and the users, and refuses a configuration that would admit strangers.
pub(super) fn check(loaded: &Loaded, role: Role, clock: &Clock) -> Result<Checked, StartError> {
    let config = &loaded.config;
    check_modules(&loaded.load_modules, &loaded.module_settings, &loaded.skipped)?;
    let refusal = |why: String| LoadError::Whole(why).report(PRODUCT);
    let tls = tls::configure(config).map_err(|error| match error {
        tls::ConfigureError::Invalid => StartError::logged("Failed to configure TLS. Check logs for more info."),
        tls::ConfigureError::Unsafe(why) => refusal(why).into(),
    })?;
    let acl = users::load(config, &loaded.users, role)?;
    exposure::check_requirepass(config, acl.default_user()).map_err(refusal)?;
    match role {
        Role::Server => config.check_bus_exposure().map_err(refusal)?,
        Role::Sentinel => {
            let sentinel = Sentinel::restore(&sentinel_lines(loaded), Settings::of(config), clock.now(), 0);
            let sentinel = sentinel.map_err(|(index, why)| loaded.sentinel[index].error(why).report(PRODUCT))?;
            if sentinel.holds_password() && !loaded.waives_protected_mode {
                exposure::check_sentinel_with_password(config, acl.default_user()).map_err(refusal)?;
            }
        }
    }
    if exposure::is_requirepass_ignored(config, acl.default_user()) {
        let origin = if config.aclfile.is_empty() { "the 'user default' line" } else { "the ACL file" };
        log::warning(&format!(
            "WARNING: requirepass is ignored because {origin} overrides it, so another password applies. Remove one of \
             the two."
        ));
    }
    Ok(Checked { tls, acl })
}

/// Refuses an open server whose operator has given a password to the images' entry point, but has bypassed it.
pub(super) fn check_password_variables(config: &Config, acl: &Acl) -> Result<(), StartError> {
    let is_set = |name: &&str| std::env::var_os(name).is_some_and(|value| !value.is_empty());
    let Some(name) = ["RUSSET_REQUIREPASS", "RUSSET_REQUIREPASS_FILE"].into_iter().find(is_set) else { return Ok(()) };
    if !config.requirepass.is_empty() || !acl.default_user().is_open() {
        return Ok(());
    }
    let why = format!(
        "{name} is set, but clients would need no password, because only the container's entry point reads that \
         variable. Put container-start before the command, or set requirepass. To run without a password, unset {name}."
    );
    Err(LoadError::Whole(why).report(PRODUCT).into())
}

/// Applies the lines that are not directives, and warns of a cluster node's missing credentials.
pub(super) fn set_up_node(node: &mut Node, role: Role, loaded: &Loaded, acl: Acl) -> Result<(), StartError> {
    if role == Role::Sentinel {
        let opened = node.open_sentinel(&sentinel_lines(loaded));
        opened.map_err(|(index, why)| loaded.sentinel[index].error(why).report(PRODUCT))?;
    }
    rename_commands(node, &loaded.rename_commands)?;
    node.server.acl = acl;
    node.server.config_origin.waives_protected_mode = loaded.waives_protected_mode;
    if node.server.config.cluster_enabled && role == Role::Server {
        warn_of_missing_masterauth(node);
    }
    Ok(())
}

fn check_modules(load_modules: &[Entry], module_settings: &[Entry], skipped: &[String]) -> Result<(), StartError> {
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

/// The words of each `sentinel` line, without the first.
fn sentinel_lines(loaded: &Loaded) -> Vec<Vec<Vec<u8>>> {
    loaded.sentinel.iter().map(|entry| entry.words[1..].to_vec()).collect()
}

fn rename_commands(node: &mut Node, lines: &[Entry]) -> Result<(), StartError> {
    for entry in lines {
        let commands = &mut node.server.commands;
        let refuse = |cause: &str| Err(entry.error(cause).report(PRODUCT).into());
        let (name, to) = match entry.words.as_slice() {
            [_, name, to] if commands.lookup(name).is_some() => (name, to),
            _ => return refuse("No such command in rename-command"),
        };
        if !commands.rename(name, to) {
            return refuse("The new name in rename-command is already in use");
        }
    }
    Ok(())
}

/// Warns if clients on other hosts need neither a password nor a certificate.
pub(super) fn warn_of_open_server(node: &Node) {
    let config = &node.server.config;
    if exposure::needs_no_credentials(config, node.server.acl.default_user()) && !config.protected_mode {
        log::warning(
            "WARNING: The server requires no password and protected mode is off, so any client that reaches its port can \
             read and change all data. Set requirepass, or restrict access to the port.",
        );
    }
}

/// Warns if this cluster node could not log in to a node with the same users. Even a master needs that, because a restart
/// makes it a replica.
fn warn_of_missing_masterauth(node: &Node) {
    let config = &node.server.config;
    let demands_password = !node.server.acl.default_user().is_open();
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
