//! CONFIG: reading and changing directives while the server runs.

use std::path::Path;

use crate::base::disk::reason;
use crate::config::set::{self, Permit};
use crate::config::{Config, Directive, Extent, ProtectedFrom};
use crate::dispatch::memory;
use crate::persistence::claims::Claimant;
use crate::resp::CommandError;
use crate::service::{PersistenceContext, aof, snapshot};
use crate::spec::*;
use crate::state::{
    Command, CommandResult, Handler, Outcome, Server, ServerContext, WaitReason, apply, config_rewrite, next_start,
};

use crate::base::log;
use crate::commands::help;
use crate::keyspace::cache_stats;
use crate::service::{reserves, sync_replication};

use super::config_info::CONFIG_INFO;

pub(super) const CONFIG: Command = Command {
    info: CommandInfo {
        name: "config",
        arity: Arity::AtLeast(2),
        since: "2.0.0",
        group: Group::Server,
        complexity: "Depends on subcommand.",
        summary: "Groups the subcommands that read and change the configuration.",
        flags: Flags::NONE,
        ..INFO
    },
    handler: Handler::Container(&[CONFIG_GET, CONFIG_HELP, CONFIG_INFO, CONFIG_RESETSTAT, CONFIG_REWRITE, CONFIG_SET]),
};

const CONFIG_GET: Command = Command {
    info: CommandInfo {
        name: "get",
        arity: Arity::AtLeast(3),
        since: "2.0.0",
        group: Group::Server,
        complexity: "O(N) where N is the number of directives given",
        summary: "Reports the values of directives, by name or pattern.",
        flags: Flags::ADMIN.or(Flags::LOADING).or(Flags::NOSCRIPT).or(Flags::STALE),
        arguments: &[string("parameter").multiple()],
        ..INFO
    },
    handler: Handler::Server(config_get),
};
fn config_get(cx: &mut ServerContext<'_>) -> CommandResult {
    let found = set::get(&cx.server.config, &cx.argv[2..]);
    cx.reply.map(found.len());
    for (name, value) in found {
        cx.reply.bulk(&name);
        cx.reply.bulk(&value);
    }
    Ok(Outcome::Done)
}

const CONFIG_HELP: Command = Command {
    info: CommandInfo {
        name: "help",
        arity: Arity::Exactly(2),
        since: "5.0.0",
        group: Group::Server,
        complexity: "O(1)",
        summary: "Lists the subcommands.",
        flags: Flags::LOADING.or(Flags::STALE),
        ..INFO
    },
    handler: Handler::Server(config_help),
};
fn config_help(cx: &mut ServerContext<'_>) -> CommandResult {
    help::write(
        &mut cx.reply,
        "CONFIG",
        &[
            ("GET <pattern> [<pattern> ...]", &["Reports the directives that match the patterns, with their values."]),
            ("INFO <pattern> [<pattern> ...]", &["Describes the type, flags and valid values of directives."]),
            ("SET <directive> <value> [<directive> <value> ...]", &["Changes one or more directives atomically."]),
            ("RESETSTAT", &["Resets the statistics counters that INFO reports."]),
            ("REWRITE", &["Writes the running configuration to the configuration file."]),
        ],
    );
    Ok(Outcome::Done)
}

const CONFIG_RESETSTAT: Command = Command {
    info: CommandInfo {
        name: "resetstat",
        arity: Arity::Exactly(2),
        since: "2.0.0",
        group: Group::Server,
        complexity: "O(1)",
        summary: "Resets the statistics counters that INFO reports.",
        flags: Flags::ADMIN.or(Flags::LOADING).or(Flags::NOSCRIPT).or(Flags::STALE),
        tips: &["request_policy:all_nodes", "response_policy:all_succeeded"],
        ..INFO
    },
    handler: Handler::Server(config_resetstat),
};
fn config_resetstat(cx: &mut ServerContext<'_>) -> CommandResult {
    let server = &mut *cx.server;
    server.stats.reset();
    server.replication.reset_compression_stats();
    server.metrics.commandlog.reset_totals();
    server.keyspace.stats = Default::default();
    server.keyspace.leases.stats = Default::default();
    server.keyspace.garbage.reset_stats();
    cache_stats::reset(&mut server.keyspace);
    server.commands.reset_stats();
    server.metrics.slot_stats = Default::default();
    server.replication.syncs = [0; 3];
    server.scripting.evicted_scripts = 0;
    cx.reply.ok();
    Ok(Outcome::Done)
}

const CONFIG_REWRITE: Command = Command {
    info: CommandInfo {
        name: "rewrite",
        arity: Arity::Exactly(2),
        since: "2.8.0",
        group: Group::Server,
        complexity: "O(1)",
        summary: "Writes the running configuration to the configuration file.",
        flags: Flags::ADMIN.or(Flags::LOADING).or(Flags::NOSCRIPT).or(Flags::STALE),
        tips: &["request_policy:all_nodes", "response_policy:all_succeeded"],
        ..INFO
    },
    handler: Handler::Server(config_rewrite),
};
fn config_rewrite(cx: &mut ServerContext<'_>) -> CommandResult {
    rewrite_file(cx.server, Extent::Needed)?;
    cx.reply.ok();
    Ok(Outcome::Done)
}

/// Rewrites the configuration file.
pub(super) fn rewrite_file(server: &mut Server, extent: Extent) -> Result<(), CommandError> {
    let path = server.identity.config_file.clone();
    if path.is_empty() {
        return Err(CommandError::err("The server is running without a config file"));
    }
    let path = Path::new(&path);
    let old = match server.host.read_file(path) {
        Ok(old) => old,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Vec::new(),
        Err(error) => return Err(rewrite_error(&reason(&error))),
    };
    let new = config_rewrite::new_content(server, &old, Vec::new(), extent);
    let new = new.map_err(|why| rewrite_error(&why))?;
    next_start::check_config_file(server, &new).map_err(|why| rewrite_error(&why))?;
    reserves::replace_config_file(server, path, &new).map_err(|error| rewrite_error(&reason(&error)))?;
    config_rewrite::note_saved(server);
    log::notice("CONFIG REWRITE executed with success.");
    Ok(())
}

fn rewrite_error(why: &str) -> CommandError {
    log::warning(&format!("CONFIG REWRITE failed: {why}"));
    CommandError::err(format!("Rewriting config file: {why}"))
}

const CONFIG_SET: Command = Command {
    info: CommandInfo {
        name: "set",
        arity: Arity::AtLeast(4),
        since: "2.0.0",
        group: Group::Server,
        complexity: "O(N) where N is the number of directives given",
        summary: "Changes one or more directives atomically.",
        flags: Flags::ADMIN.or(Flags::LOADING).or(Flags::NOSCRIPT).or(Flags::STALE),
        arguments: &[block("data", &[string("parameter"), string("value")]).multiple()],
        tips: &["request_policy:all_nodes", "response_policy:all_succeeded"],
        ..INFO
    },
    handler: Handler::Server(config_set),
};
/// Applies changed directives to the AOF. The change is complete once the AOF job has executed the returned number of
/// requests.
fn apply_aof_directives(server: &mut Server, changed: &[&str]) -> Result<Option<u64>, CommandError> {
    let mut orders = None;
    if changed.contains(&"appendfsync") {
        aof::follow(server);
    }
    if changed.contains(&"aof-disable-auto-gc") {
        orders = aof::rewrite::remove_history(&mut PersistenceContext::of(server));
    }
    if !changed.contains(&"appendonly") {
        return Ok(orders);
    }
    let on = server.config.appendonly;
    let turned = aof::set_enabled(server, on).map_err(|why| {
        server.config.appendonly = !on;
        CommandError::err(format!("CONFIG SET failed (possibly related to argument 'appendonly') - {why}"))
    })?;
    Ok(turned.or(orders))
}

/// Rejects inconsistent array size settings.
fn check_arrays(directive: &str, config: &Config) -> Result<(), String> {
    let least = config.array_sparse_kmin;
    let most = config.array_sparse_kmax;
    let refusal = match directive {
        "array-slice-size" if config.array_slice_size.count_ones() != 1 => "array-slice-size must be a power of two",
        "array-sparse-kmin" if most != 0 && least >= most => "array-sparse-kmin must be less than array-sparse-kmax",
        "array-sparse-kmax" if most != 0 && least >= most => {
            "array-sparse-kmax must be greater than array-sparse-kmin when non-zero"
        }
        _ => return Ok(()),
    };
    Err(refusal.to_owned())
}

/// The directives that determine which files the server writes.
const FILE_DIRECTIVES: [&str; 4] = ["appendonly", "dbfilename", "dir", "save"];

fn config_set(cx: &mut ServerContext<'_>) -> CommandResult {
    let rest = &cx.argv[2..];
    if !rest.len().is_multiple_of(2) {
        return Err(CommandError::Syntax);
    }
    set_directives(cx, rest)
}

/// Runs CONFIG SET. `rest` holds the names of directives, each followed by its value.
pub(crate) fn set_directives(cx: &mut ServerContext<'_>, rest: &[&[u8]]) -> CommandResult {
    let disk = cx.server.host.disk();
    let mut pairs: Vec<(&[u8], &[u8])> = rest.as_chunks().0.iter().map(|&[name, value]| (name, value)).collect();
    let absolute;
    if let Some((_, dir)) = pairs.iter_mut().find(|(name, dir)| name.eq_ignore_ascii_case(b"dir") && !dir.is_empty()) {
        absolute = disk.absolute(Path::new(&*String::from_utf8_lossy(dir))).into_os_string().into_encoded_bytes();
        *dir = &absolute;
    }
    let protected = match cx.server.config.enable_protected_configs {
        ProtectedFrom::Yes => true,
        ProtectedFrom::No => false,
        ProtectedFrom::Local => cx.client().is_local(),
    };
    let permit = Permit { protected, loading: cx.server.persistence.loading.is_some() };
    let mut changed: Vec<&'static str> = Vec::new();
    let Server { config, host, persistence, identity, .. } = &mut *cx.server;
    set::set(config, &pairs, permit, &mut |directive, config| {
        host.apply(&[directive.name()], config)?;
        check_arrays(directive.name(), config)?;
        if FILE_DIRECTIVES.contains(&directive.name()) {
            let claimant = Claimant { disk: &*disk, config, process_id: identity.process_id };
            persistence.claims.follow(claimant)?;
        }
        changed.push(directive.name());
        Ok(())
    })
    .map_err(CommandError::coded)?;
    for directive in pairs.iter().filter_map(|(name, _)| Directive::find(name)) {
        config_rewrite::note_assigned(cx.server, directive.name());
        // The directive keeps its value when an ACL rule takes that password from the default user.
        let password = &cx.server.config.requirepass;
        if directive.name() == "requirepass"
            && !password.is_empty()
            && !cx.server.acl.default_user().has_password(password)
        {
            changed.push("requirepass");
        }
    }
    if !changed.is_empty() {
        apply::apply_changes(cx.server, &changed);
        let limit = memory::cache_limit(cx.server);
        cache_stats::cron(&mut cx.server.keyspace, limit);
        // Start converting the keys' access bits to the new eviction policy. With few keys, this finishes before the
        // reply.
        memory::renew_access(&mut cx.server.keyspace, &*cx.server.host);
        snapshot::give_back_claims(&mut cx.server.persistence, &cx.server.config);
        sync_replication::follow_config(cx.server, changed.contains(&"sync-replication"));
        if let Some(orders) = apply_aof_directives(cx.server, &changed)? {
            return Ok(Outcome::Wait(WaitReason::AofOrders(orders)));
        }
    }
    cx.reply.ok();
    Ok(Outcome::Done)
}
