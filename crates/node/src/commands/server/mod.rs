//! The server itself: its commands, configuration, state, memory, logs, and shutdown.

mod backup;
mod command;
pub(super) mod config;
mod config_info;
mod debug;
mod hotkeys;
mod latency;
mod memory;
pub(in crate::commands) mod module;
mod persistence;
mod slowlog;

use crate::base::shown;
use crate::dispatch::gates;
use crate::resp::CommandError;
use crate::service::replication::stale_master;
use crate::service::shutdown;
use crate::spec::*;
use crate::state::proxy::handlers;
use crate::state::{
    ClientFlags, Command, CommandResult, Handler, Outcome, REDIS_VERSION, ServerContext, ShutdownRequest, context,
};

/// The commands of this family.
pub(crate) const COMMANDS: &[Command] = &[
    backup::BACKUP,
    persistence::BGREWRITEAOF,
    persistence::BGSAVE,
    command::COMMAND,
    slowlog::COMMANDLOG,
    config::CONFIG,
    debug::DEBUG,
    hotkeys::HOTKEYS,
    INFO_COMMAND,
    persistence::LASTSAVE,
    latency::LATENCY,
    LOLWUT,
    memory::MEMORY,
    module::MODULE,
    MONITOR,
    persistence::SAVE,
    SHUTDOWN,
    slowlog::SLOWLOG,
    TIME,
];

const INFO_COMMAND: Command = Command {
    info: CommandInfo {
        name: "info",
        arity: Arity::AtLeast(1),
        since: "1.0.0",
        group: Group::Server,
        complexity: "O(1)",
        summary: "Reports the state of the server, section by section.",
        flags: Flags::LOADING.or(Flags::STALE),
        properties: Properties::SHOWS_ROLE,
        categories: Categories::DANGEROUS,
        arguments: &[string("section").multiple().optional()],
        tips: &["nondeterministic_output", "request_policy:all_shards", "response_policy:special"],
        ..INFO
    },
    handler: Handler::Server(info),
};
fn info(cx: &mut ServerContext<'_>) -> CommandResult {
    stale_master::note_info_request(cx.server, cx.client);
    let mut text = crate::state::metrics::info::text_for(cx.server, Some(cx.client), &cx.argv[1..]);
    if cx.client().flags.has(crate::state::ClientFlags::PROXY) {
        text = handlers::info(cx.server, &text);
    }
    // Error codes can contain arbitrary bytes chosen by scripts.
    let mut bytes = Vec::new();
    shown::write_shown(&text, &mut bytes);
    cx.reply.verbatim(b"txt", &bytes);
    Ok(Outcome::Done)
}

const LOLWUT_COLUMNS: usize = 64;
const LOLWUT_ROWS: usize = 16;

const LOLWUT: Command = Command {
    info: CommandInfo {
        name: "lolwut",
        arity: Arity::AtLeast(1),
        since: "5.0.0",
        group: Group::Server,
        complexity: "O(1)",
        summary: "Returns a text drawing and the server version.",
        flags: Flags::FAST.or(Flags::READONLY),
        arguments: &[integer("version").token("VERSION").optional()],
        ..INFO
    },
    handler: Handler::Server(lolwut),
};
fn lolwut(cx: &mut ServerContext<'_>) -> CommandResult {
    if cx.argv.len() > 2 && cx.argv[1].eq_ignore_ascii_case(b"version") {
        context::integer(cx.argv[2])?;
    }
    // A cellular automaton, grown downwards from a few random seeds.
    let rule = [30u8, 54, 90, 110, 150][cx.server.rng.below(5) as usize];
    let mut cells = [false; LOLWUT_COLUMNS];
    for _ in 0..3 {
        cells[cx.server.rng.below(LOLWUT_COLUMNS as u64) as usize] = true;
    }
    let mut text = String::new();
    for _ in 0..LOLWUT_ROWS {
        text.extend(cells.iter().map(|&alive| if alive { '#' } else { ' ' }));
        text.push('\n');
        let before = cells;
        for (at, cell) in cells.iter_mut().enumerate() {
            let neighbour = |step: usize| usize::from(before[(at + step) % LOLWUT_COLUMNS]);
            let pattern = neighbour(LOLWUT_COLUMNS - 1) << 2 | neighbour(0) << 1 | neighbour(1);
            *cell = rule >> pattern & 1 == 1;
        }
    }
    text.push_str(&format!("\nRedis ver. {REDIS_VERSION}\n"));
    cx.reply.verbatim(b"txt", text.as_bytes());
    Ok(Outcome::Done)
}

const MONITOR: Command = Command {
    info: CommandInfo {
        name: "monitor",
        arity: Arity::Exactly(1),
        since: "1.0.0",
        group: Group::Server,
        complexity: "O(1)",
        summary: "Streams executed commands, except administrative ones.",
        flags: Flags::ADMIN.or(Flags::LOADING).or(Flags::NOSCRIPT).or(Flags::STALE),
        ..INFO
    },
    handler: Handler::Server(monitor),
};
fn monitor(cx: &mut ServerContext<'_>) -> CommandResult {
    if cx.deny_blocking {
        return Err(CommandError::err("MONITOR isn't allowed for DENY BLOCKING client"));
    }
    // A client that is already a monitor gets no reply.
    if cx.client().flags.has(ClientFlags::MONITOR) {
        return Ok(Outcome::Done);
    }
    let client = cx.client();
    client.flags = client.flags.or(ClientFlags::MONITOR);
    client.rare_mut().monitor_owner = client.user.clone();
    let id = cx.client;
    cx.server.monitors.push(id);
    cx.reply.ok();
    Ok(Outcome::Done)
}

const SHUTDOWN: Command = Command {
    info: CommandInfo {
        name: "shutdown",
        arity: Arity::AtLeast(1),
        since: "1.0.0",
        group: Group::Server,
        complexity: "O(N) if it saves, N the number of keys; otherwise O(1)",
        summary: "Shuts down the server.",
        flags: Flags::ADMIN
            .or(Flags::ALLOW_BUSY)
            .or(Flags::LOADING)
            .or(Flags::NO_MULTI)
            .or(Flags::NOSCRIPT)
            .or(Flags::STALE),
        arguments: &[
            oneof("save-selector", &[token("nosave", "NOSAVE"), token("save", "SAVE")]).optional(),
            token("now", "NOW").optional().since("7.0.0"),
            token("force", "FORCE").optional().since("7.0.0"),
            token("abort", "ABORT").optional().since("7.0.0"),
        ],
        ..INFO
    },
    handler: Handler::Server(shutdown),
};
fn shutdown(cx: &mut ServerContext<'_>) -> CommandResult {
    let mut request = ShutdownRequest::default();
    for option in &cx.argv[1..] {
        let field = match option.to_ascii_lowercase().as_slice() {
            b"nosave" => &mut request.nosave,
            b"save" => &mut request.save,
            b"now" => &mut request.now,
            b"force" => &mut request.force,
            b"failover" => &mut request.failover,
            b"safe" => &mut request.safe,
            b"abort" => &mut request.abort,
            _ => return Err(CommandError::Syntax),
        };
        *field = true;
    }
    let others = request.nosave || request.save || request.now || request.force || request.failover || request.safe;
    if (request.nosave && request.save) || (request.abort && others) {
        return Err(CommandError::Syntax);
    }
    if request.failover && cx.server.cluster.is_none() {
        return Err(CommandError::err("SHUTDOWN FAILOVER is only supported in cluster mode."));
    }
    if request.abort {
        if !shutdown::abort(cx.server) {
            return Err(CommandError::err("No shutdown in progress."));
        }
        cx.reply.ok();
        return Ok(Outcome::Done);
    }
    // With NOSAVE, NOW or FORCE the server exits immediately, as in Redis, without a failover.
    let is_patient = !request.nosave && !request.now && !request.force;
    request.failover_by_default = is_patient && cx.server.config.cluster_failover_on_shutdown;
    if let Some(running) = &cx.server.scripting.parked
        && !request.nosave
    {
        return Err(gates::is_busy(running.request.kind));
    }
    Ok(Outcome::Shutdown(request))
}

const TIME: Command = Command {
    info: CommandInfo {
        name: "time",
        arity: Arity::Exactly(1),
        since: "2.6.0",
        group: Group::Server,
        complexity: "O(1)",
        summary: "Reports the server's time: seconds since the epoch, and microseconds.",
        flags: Flags::FAST.or(Flags::LOADING).or(Flags::STALE),
        tips: &["nondeterministic_output"],
        ..INFO
    },
    handler: Handler::Server(time),
};
fn time(cx: &mut ServerContext<'_>) -> CommandResult {
    let us = cx.now.unix_us;
    cx.reply.array(2);
    cx.reply.bulk_int(us.div_euclid(1_000_000));
    cx.reply.bulk_int(us.rem_euclid(1_000_000));
    Ok(Outcome::Done)
}
