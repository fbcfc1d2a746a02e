//! Sentinel-only commands, and commands that behave differently on a sentinel.

use crate::base::glob::{Case, is_match};
use crate::base::number::{parse_i64, parse_u64};
use crate::config::{Directive, Origin};
use crate::resp::{CommandError, Reply};
use crate::sentinel::{
    ConfigRefusal, Crash, FailoverRefusal, Fields, HELLO_CHANNEL, Hello, MonitorRefusal, Reason, Sentinel, SetRefusal,
};
use crate::service::sentinel::{apply_outputs, refuse_script};
use crate::service::sync_replication;
use crate::spec::*;
use crate::state::{Command, CommandResult, Handler, Outcome, ServerContext, next_start};

use super::{help, pubsub, replication};

/// The commands of this family.
pub const COMMANDS: &[Command] = &[PUBLISH, ROLE, SENTINEL];

const PUBLISH: Command = Command { info: pubsub::PUBLISH.info, handler: Handler::Server(publish) };

/// On a sentinel, PUBLISH accepts hello messages from other sentinels.
fn publish(cx: &mut ServerContext<'_>) -> CommandResult {
    if cx.argv[1] != HELLO_CHANNEL {
        return Err(CommandError::err("Only HELLO messages are accepted by Sentinel instances."));
    }
    if let Some(hello) = Hello::parse(cx.argv[2]) {
        sentinel(cx)?.handle_hello(&hello);
        apply_outputs(cx.server);
    }
    cx.reply.int(1);
    Ok(Outcome::Done)
}

const ROLE: Command = Command { info: replication::ROLE.info, handler: Handler::Server(role) };

fn role(cx: &mut ServerContext<'_>) -> CommandResult {
    let names: Vec<String> = sentinel(cx)?.master_names().map(str::to_owned).collect();
    cx.reply.array(2);
    cx.reply.bulk(b"sentinel");
    cx.reply.array(names.len());
    for name in &names {
        cx.reply.bulk(name.as_bytes());
    }
    Ok(Outcome::Done)
}

const SENTINEL: Command = Command {
    info: CommandInfo {
        name: "sentinel",
        arity: Arity::AtLeast(2),
        since: "2.8.4",
        group: Group::Sentinel,
        complexity: "Depends on subcommand.",
        summary: "Groups the subcommands that inspect and configure a sentinel.",
        flags: Flags::ADMIN,
        ..INFO
    },
    handler: Handler::Container(&[
        Command {
            info: CommandInfo {
                arity: Arity::AtLeast(4),
                since: "6.2.0",
                ..subcommand("config", "Reads or changes the global settings of this sentinel.", CONFIG, config).info
            },
            handler: Handler::Server(config),
        },
        subcommand(
            "ckquorum",
            "Checks whether enough sentinels are reachable to authorize a failover.",
            MASTER,
            ckquorum,
        ),
        Command {
            info: CommandInfo {
                arity: Arity::AtLeast(2),
                since: "7.0.0",
                arguments: &[block("data", &[string("parameter"), string("value")]).optional().multiple()],
                ..subcommand("debug", "Shows or sets periods and timeouts.", &[], debug).info
            },
            handler: Handler::Server(debug),
        },
        Command {
            info: CommandInfo {
                arity: Arity::AtLeast(3),
                ..subcommand(
                    "failover",
                    "Starts a failover without waiting for sentinels to agree that the master is down.",
                    FAILOVER,
                    failover,
                )
                .info
            },
            handler: Handler::Server(failover),
        },
        subcommand("flushconfig", "Writes this sentinel's state to its configuration file.", &[], flushconfig),
        subcommand("get-master-addr-by-name", "Reports the address and port of a monitored master.", MASTER, address),
        since(
            "8.0.0",
            subcommand(
                "get-primary-addr-by-name",
                "Reports the address and port of a monitored primary.",
                PRIMARY,
                address,
            ),
        ),
        Command {
            info: CommandInfo {
                since: "6.2.0",
                flags: Flags::LOADING.or(Flags::STALE),
                ..subcommand("help", "Lists the subcommands.", &[], sentinel_help).info
            },
            handler: Handler::Server(sentinel_help),
        },
        Command {
            info: CommandInfo {
                arity: Arity::AtLeast(3),
                since: "3.2.0",
                ..subcommand("info-cache", "Shows the cached INFO of masters and replicas.", NODES, info_cache).info
            },
            handler: Handler::Server(info_cache),
        },
        subcommand(
            "is-master-down-by-addr",
            "Reports whether a master is down, and optionally votes for a failover leader.",
            DOWN,
            is_down,
        ),
        since(
            "8.0.0",
            subcommand(
                "is-primary-down-by-addr",
                "Reports whether a primary is down, and optionally votes for a failover leader.",
                DOWN,
                is_down,
            ),
        ),
        subcommand("master", "Shows the state of a monitored master.", MASTER, master),
        subcommand("masters", "Shows the state of all monitored masters.", &[], masters),
        subcommand("monitor", "Adds a master to those that this sentinel monitors.", MONITOR, monitor),
        since("6.2.0", subcommand("myid", "Reports the ID of this sentinel.", &[], myid)),
        subcommand("pending-scripts", "Lists the running and queued scripts.", &[], pending_scripts),
        since("8.0.0", subcommand("primaries", "Shows the state of all monitored primaries.", &[], masters)),
        since("8.0.0", subcommand("primary", "Shows the state of a monitored primary.", PRIMARY, master)),
        subcommand("remove", "Removes a master from those that this sentinel monitors.", MASTER, remove),
        since("5.0.0", subcommand("replicas", "Shows the replicas of a master.", MASTER, replicas)),
        subcommand(
            "reset",
            "Clears the state of matching masters and rediscovers their replicas and sentinels.",
            &[pattern("pattern")],
            reset,
        ),
        subcommand("sentinels", "Shows the other sentinels of a master.", MASTER, sentinels),
        Command {
            info: CommandInfo {
                arity: Arity::AtLeast(5),
                ..subcommand("set", "Changes the monitoring options of a master.", SET, set).info
            },
            handler: Handler::Server(set),
        },
        Command {
            info: CommandInfo {
                arity: Arity::AtLeast(3),
                since: "3.2.0",
                ..subcommand(
                    "simulate-failure",
                    "Makes this sentinel crash at a chosen stage of a failover, for tests.",
                    SIMULATE,
                    simulate_failure,
                )
                .info
            },
            handler: Handler::Server(simulate_failure),
        },
        since("2.8.0", subcommand("slaves", "Shows the replicas of a master.", MASTER, replicas)),
    ]),
};

const CONFIG: &[Argument] = &[oneof(
    "action",
    &[
        block("set", &[string("parameter"), string("value")]).token("SET").multiple(),
        string("parameter").token("GET").multiple(),
    ],
)];
const FAILOVER: &[Argument] = &[string("primary-name"), token("coordinated", "COORDINATED").optional().since("9.0.0")];
const SIMULATE: &[Argument] =
    &[oneof("mode", &[token("crash-after-election", ""), token("crash-after-promotion", ""), token("help", "")])
        .optional()
        .multiple()];
const MASTER: &[Argument] = &[string("master-name")];
const PRIMARY: &[Argument] = &[string("primary-name")];
const NODES: &[Argument] = &[string("nodename").multiple()];
const DOWN: &[Argument] = &[string("ip"), integer("port"), integer("current-epoch"), string("runid")];
const MONITOR: &[Argument] = &[string("name"), string("ip"), integer("port"), integer("quorum")];
const SET: &[Argument] = &[string("master-name"), block("data", &[string("option"), string("value")]).multiple()];

/// Declares a subcommand that takes exactly these arguments.
const fn subcommand(
    name: &'static str,
    summary: &'static str,
    arguments: &'static [Argument],
    run: fn(&mut ServerContext<'_>) -> CommandResult,
) -> Command {
    let info = CommandInfo {
        name,
        arity: Arity::Exactly(2 + arguments.len() as u16),
        since: "2.8.4",
        group: Group::Sentinel,
        complexity: "O(N) where N is the number of monitored servers",
        summary,
        flags: Flags::ADMIN,
        arguments,
        ..INFO
    };
    Command { info, handler: Handler::Server(run) }
}

const fn since(version: &'static str, command: Command) -> Command {
    Command { info: CommandInfo { since: version, ..command.info }, ..command }
}

/// The Sentinel state machine, with its clock set to the command's time.
fn sentinel<'a>(cx: &'a mut ServerContext<'_>) -> Result<&'a mut Sentinel, CommandError> {
    let now = cx.now;
    let sentinel = cx.server.sentinel.as_deref_mut();
    let sentinel = sentinel.ok_or_else(|| CommandError::err("This instance is no sentinel"))?;
    sentinel.set_now(now);
    Ok(sentinel)
}

fn no_such_master() -> CommandError {
    CommandError::err("No such master with that name")
}

/// Parses a name, address or password as UTF-8.
fn text(word: &[u8]) -> Result<&str, CommandError> {
    std::str::from_utf8(word).map_err(|_| CommandError::err("Only text in UTF-8 may stand here"))
}

fn write_fields(reply: &mut Reply<'_>, fields: &Fields) {
    reply.map(fields.len());
    for (name, value) in fields {
        reply.bulk(name.as_bytes());
        reply.bulk(value.as_bytes());
    }
}

fn write_all(cx: &mut ServerContext<'_>, all: Option<Vec<Fields>>) -> CommandResult {
    let all = all.ok_or_else(no_such_master)?;
    cx.reply.array(all.len());
    for fields in &all {
        write_fields(&mut cx.reply, fields);
    }
    Ok(Outcome::Done)
}

fn ckquorum(cx: &mut ServerContext<'_>) -> CommandResult {
    let name = cx.argv[2];
    let usable = sentinel(cx)?.usable(name).ok_or_else(no_such_master)?;
    let count = usable.count;
    let why = match (usable.reaches_quorum, usable.reaches_majority) {
        (true, true) if !sync_replication::voting::reaches_voters(cx.server, &String::from_utf8_lossy(name)) => {
            "Most voters of the in-sync set are not available. If they are gone for good, send FAILOVER TAKEOVER to the master"
        }
        (true, true) => {
            let text = format!("OK {count} usable Sentinels. Quorum and failover authorization can be reached");
            cx.reply.simple(&text);
            return Ok(Outcome::Done);
        }
        (false, true) => "Not enough available Sentinels to reach the specified quorum for this master",
        (true, false) => "Not enough available Sentinels to reach the majority and authorize a failover",
        (false, false) => {
            "Not enough available Sentinels to reach the specified quorum for this master. Not enough available Sentinels to \
             reach the majority and authorize a failover"
        }
    };
    Err(CommandError::coded(format!("NOQUORUM {count} usable Sentinels. {why}")))
}

/// Returns an error if a change was applied but could not be saved to disk.
fn check_saved(cx: &mut ServerContext<'_>) -> Result<(), CommandError> {
    match sentinel(cx)?.is_saved() {
        true => Ok(()),
        false => Err(CommandError::err("Failed to save config file. Check server logs.")),
    }
}

fn config(cx: &mut ServerContext<'_>) -> CommandResult {
    let argv = cx.argv;
    let is_set = argv[2].eq_ignore_ascii_case(b"set") && argv.len() >= 5;
    if !is_set && !argv[2].eq_ignore_ascii_case(b"get") {
        return Err(CommandError::err(
            "Only SENTINEL CONFIG GET <param> [<param> <param> ...] / SET <param> <value> [<param> <value> ...] are \
             supported.",
        ));
    }
    if is_set { config_set(cx, &argv[3..]) } else { config_get(cx, &argv[3..]) }
}

fn config_get(cx: &mut ServerContext<'_>, patterns: &[&[u8]]) -> CommandResult {
    let mut fields = sentinel(cx)?.config_fields();
    fields.push(("loglevel", String::from_utf8_lossy(&log_level().show(&cx.server.config)).into_owned()));
    let is_wanted = |name: &str| patterns.iter().any(|pattern| is_match(pattern, name.as_bytes(), Case::Ignored));
    fields.retain(|(name, _)| is_wanted(name));
    write_fields(&mut cx.reply, &fields);
    Ok(Outcome::Done)
}

/// Validates all name-value pairs first, and applies them only if all are valid.
fn config_set(cx: &mut ServerContext<'_>, words: &[&[u8]]) -> CommandResult {
    let mut pairs: Vec<(&str, &str)> = Vec::new();
    let mut level = None;
    for pair in words.chunks(2) {
        let name = text(pair[0])?;
        let value = pair.get(1).ok_or_else(|| CommandError::err(format!("Missing argument '{name}' value")))?;
        let value = text(value)?;
        if pairs.iter().any(|(known, _)| known.eq_ignore_ascii_case(name)) {
            return Err(CommandError::err(format!("Duplicate argument '{name}' to SENTINEL CONFIG SET")));
        }
        let checked = match name.eq_ignore_ascii_case("loglevel") {
            true => {
                let mut changed = cx.server.config.clone();
                let read = log_level().read(&mut changed, &[value.as_bytes()], Origin::Set);
                level = Some(changed.loglevel);
                read.map_err(|_| ConfigRefusal::BadValue)
            }
            false => sentinel(cx)?.check_config(name, value),
        };
        checked.map_err(|refusal| {
            CommandError::err(match refusal {
                ConfigRefusal::Unknown => format!("Invalid argument '{name}' to SENTINEL CONFIG SET"),
                ConfigRefusal::BadValue => format!("Invalid value '{value}' to SENTINEL CONFIG SET '{name}'"),
            })
        })?;
        check_password(cx, name, value)?;
        pairs.push((name, value));
    }
    if let Some(level) = level {
        cx.server.config.loglevel = level;
        cx.server.host.apply(&["loglevel"], &cx.server.config).map_err(CommandError::err)?;
    }
    let sentinel = sentinel(cx)?;
    for (name, value) in pairs {
        // All pairs were validated above. The log level is a setting of the server.
        let _ = sentinel.configure(name, value);
    }
    sentinel.flush_config();
    apply_outputs(cx.server);
    check_saved(cx)?;
    cx.reply.ok();
    Ok(Outcome::Done)
}

/// Refuses to give a password to a sentinel that obeys anyone.
fn check_password(cx: &mut ServerContext<'_>, option: &str, value: &str) -> Result<(), CommandError> {
    let is_password = option.eq_ignore_ascii_case("auth-pass") || option.eq_ignore_ascii_case("sentinel-pass");
    if is_password && !value.is_empty() {
        next_start::check_sentinel_password(cx.server).map_err(CommandError::err)?;
    }
    Ok(())
}

fn log_level() -> &'static Directive {
    Directive::find(b"loglevel").expect("a directive")
}

fn debug(cx: &mut ServerContext<'_>) -> CommandResult {
    let argv = cx.argv;
    if argv.len() == 2 {
        let periods: Vec<_> = sentinel(cx)?.periods().collect();
        cx.reply.map(periods.len());
        for (name, ms) in periods {
            cx.reply.bulk(name.to_ascii_uppercase().as_bytes());
            cx.reply.bulk(ms.to_string().as_bytes());
        }
        return Ok(Outcome::Done);
    }
    for pair in argv[2..].chunks(2) {
        let [name, value] = pair else {
            let name = String::from_utf8_lossy(pair[0]);
            return Err(CommandError::err(format!(
                "Unknown option or number of arguments for SENTINEL DEBUG '{name}'"
            )));
        };
        let invalid = || {
            let name = String::from_utf8_lossy(name);
            let value = String::from_utf8_lossy(value);
            CommandError::err(format!("Invalid argument '{value}' for SENTINEL DEBUG '{name}'"))
        };
        let is_known = sentinel(cx)?.periods().any(|(known, _)| name.eq_ignore_ascii_case(known.as_bytes()));
        let ms = if is_known { parse_u64(value).filter(|ms| *ms > 0).ok_or_else(invalid)? } else { 0 };
        if !sentinel(cx)?.set_period(name, ms) {
            let name = String::from_utf8_lossy(name);
            return Err(CommandError::err(format!(
                "Unknown option or number of arguments for SENTINEL DEBUG '{name}'"
            )));
        }
    }
    cx.reply.ok();
    Ok(Outcome::Done)
}

fn failover(cx: &mut ServerContext<'_>) -> CommandResult {
    let name = cx.argv[2];
    let reason = match &cx.argv[3..] {
        [] => Reason::Forced,
        [option] if option.eq_ignore_ascii_case(b"coordinated") => Reason::Coordinated,
        _ => return Err(CommandError::err("Unknown failover option specified")),
    };
    let begun = sentinel(cx)?.force_failover(name, reason);
    if begun.is_ok() {
        replication::log_role_request(cx, &format!("SENTINEL FAILOVER {} accepted", name.escape_ascii()));
    }
    apply_outputs(cx.server);
    begun.map_err(|refusal| match refusal {
        FailoverRefusal::NoSuchMaster => no_such_master(),
        FailoverRefusal::InProgress => CommandError::coded("INPROG Failover already in progress"),
        FailoverRefusal::NoGoodSlave => CommandError::coded("NOGOODSLAVE No suitable replica to promote"),
        FailoverRefusal::NoGoodPrimary => {
            CommandError::coded("NOGOODPRIMARY Primary does not support FAILOVER command")
        }
    })?;
    cx.reply.ok();
    Ok(Outcome::Done)
}

fn flushconfig(cx: &mut ServerContext<'_>) -> CommandResult {
    sentinel(cx)?.flush_config();
    apply_outputs(cx.server);
    check_saved(cx)?;
    cx.reply.ok();
    Ok(Outcome::Done)
}

fn address(cx: &mut ServerContext<'_>) -> CommandResult {
    let name = cx.argv[2];
    match sentinel(cx)?.master_address(name) {
        Some(address) => {
            cx.reply.array(2);
            cx.reply.bulk(address.host.as_bytes());
            cx.reply.bulk(address.port.to_string().as_bytes());
        }
        None => cx.reply.null_array(),
    }
    Ok(Outcome::Done)
}

fn sentinel_help(cx: &mut ServerContext<'_>) -> CommandResult {
    help::write(
        &mut cx.reply,
        "SENTINEL",
        &[
            ("CONFIG GET <param> [<param> ...]", &["Reports global settings of this sentinel."]),
            ("CONFIG SET <param> <value> [<param> <value> ...]", &["Changes global settings of this sentinel."]),
            ("CKQUORUM <master-name>", &["Checks whether enough sentinels are reachable to authorize a failover."]),
            ("DEBUG [<param> <value> ...]", &["Shows or sets internal periods and timeouts, in milliseconds."]),
            (
                "FAILOVER <master-name> [COORDINATED]",
                &["Promotes a replica without a quorum. With COORDINATED, the master performs a graceful failover."],
            ),
            ("FLUSHCONFIG", &["Writes this sentinel's state to its configuration file."]),
            ("GET-MASTER-ADDR-BY-NAME <master-name>", &["Reports the address and port of a monitored master."]),
            (
                "INFO-CACHE <master-name> [<master-name> ...]",
                &["Shows the cached INFO replies of masters and their replicas."],
            ),
            (
                "IS-MASTER-DOWN-BY-ADDR <ip> <port> <current-epoch> <runid>",
                &["Reports whether a master is down, and optionally votes for a failover leader."],
            ),
            ("MASTER <master-name>", &["Shows the state of a monitored master."]),
            ("MASTERS", &["Shows the state of all monitored masters."]),
            ("MONITOR <name> <ip> <port> <quorum>", &["Adds a master to those that this sentinel monitors."]),
            ("MYID", &["Reports the ID of this sentinel."]),
            ("PENDING-SCRIPTS", &["Lists the running and queued scripts."]),
            ("REMOVE <master-name>", &["Removes a master from those that this sentinel monitors."]),
            ("REPLICAS <master-name>", &["Shows the state of a master's replicas."]),
            (
                "RESET <pattern>",
                &["Clears the state of matching masters and rediscovers their replicas and sentinels."],
            ),
            ("SENTINELS <master-name>", &["Shows the state of the other sentinels that monitor a master."]),
            (
                "SET <master-name> <option> <value> [<option> <value> ...]",
                &["Changes the monitoring options of a master."],
            ),
            (
                "SIMULATE-FAILURE [CRASH-AFTER-ELECTION] [CRASH-AFTER-PROMOTION] [HELP]",
                &["Makes this sentinel crash at the given stage of its next failover, for tests."],
            ),
        ],
    );
    Ok(Outcome::Done)
}

fn info_cache(cx: &mut ServerContext<'_>) -> CommandResult {
    let wanted = &cx.argv[2..];
    let names = sentinel(cx)?.master_names().filter(|name| wanted.contains(&name.as_bytes()));
    let names: Vec<String> = names.map(str::to_owned).collect();
    cx.reply.map(names.len());
    for name in names {
        cx.reply.bulk(name.as_bytes());
        let Some(sentinel) = &cx.server.sentinel else { continue };
        let cached = sentinel.info_cache(&name);
        cx.reply.array(cached.len());
        for (age_ms, text) in cached {
            cx.reply.array(2);
            cx.reply.int(age_ms as i64);
            if text.is_empty() { cx.reply.null() } else { cx.reply.bulk(text) }
        }
    }
    Ok(Outcome::Done)
}

fn is_down(cx: &mut ServerContext<'_>) -> CommandResult {
    let [_, _, ip, port, epoch, candidate] = cx.argv else { return Err(CommandError::Syntax) };
    parse_i64(port).ok_or(CommandError::NotInteger)?;
    let epoch = parse_u64(epoch).ok_or(CommandError::NotInteger)?;
    let opinion = sentinel(cx)?.is_master_down_by_addr(ip, port, epoch, candidate);
    apply_outputs(cx.server);
    // The vote is on disk now, if the file is writable. As in Redis, it is granted either way.
    let (leader, epoch) = opinion.vote.unwrap_or_else(|| ("*".to_owned(), 0));
    cx.reply.array(3);
    cx.reply.int(i64::from(opinion.is_down));
    cx.reply.bulk(leader.as_bytes());
    cx.reply.int(epoch as i64);
    Ok(Outcome::Done)
}

fn master(cx: &mut ServerContext<'_>) -> CommandResult {
    let name = cx.argv[2];
    let fields = sentinel(cx)?.master_fields(name).ok_or_else(no_such_master)?;
    write_fields(&mut cx.reply, &fields);
    Ok(Outcome::Done)
}

fn masters(cx: &mut ServerContext<'_>) -> CommandResult {
    let sentinel = sentinel(cx)?;
    let all = sentinel.master_names().filter_map(|name| sentinel.master_fields(name.as_bytes())).collect();
    write_all(cx, Some(all))
}

fn monitor(cx: &mut ServerContext<'_>) -> CommandResult {
    let [_, _, name, ip, port, quorum] = cx.argv else { return Err(CommandError::Syntax) };
    let name = text(name)?;
    let ip = text(ip)?;
    let port = text(port)?;
    let quorum = text(quorum)?;
    if sentinel(cx)?.wants_ip(ip) {
        let found = cx.server.host.resolve(ip);
        let found = found.ok_or_else(|| CommandError::err(MonitorRefusal::BadAddress.to_string()))?;
        sentinel(cx)?.learn_name(ip, found);
    }
    let sentinel = sentinel(cx)?;
    sentinel.monitor(name, ip, port, quorum).map_err(|refusal| CommandError::err(refusal.to_string()))?;
    sentinel.commit();
    apply_outputs(cx.server);
    check_saved(cx)?;
    cx.reply.ok();
    Ok(Outcome::Done)
}

fn myid(cx: &mut ServerContext<'_>) -> CommandResult {
    let id = sentinel(cx)?.id().to_owned();
    cx.reply.bulk(id.as_bytes());
    Ok(Outcome::Done)
}

fn pending_scripts(cx: &mut ServerContext<'_>) -> CommandResult {
    let scripts = sentinel(cx)?.pending_scripts();
    cx.reply.array(scripts.len());
    for script in scripts {
        let process_id = script.process_id.map(|id| id.to_string());
        cx.reply.map(if process_id.is_some() { 5 } else { 4 });
        cx.reply.bulk(b"argv");
        cx.reply.array(script.argv.len());
        for word in &script.argv {
            cx.reply.bulk(word.as_bytes());
        }
        let ms = script.ms.to_string();
        let fields = match &process_id {
            Some(id) => vec![("flags", "running"), ("pid", id), ("run-time", &ms)],
            None => vec![("flags", "scheduled"), ("run-delay", &ms)],
        };
        let runs = script.runs.to_string();
        for (name, value) in fields.into_iter().chain([("retry-num", runs.as_str())]) {
            cx.reply.bulk(name.as_bytes());
            cx.reply.bulk(value.as_bytes());
        }
    }
    Ok(Outcome::Done)
}

fn remove(cx: &mut ServerContext<'_>) -> CommandResult {
    let name = cx.argv[2];
    if !sentinel(cx)?.remove(name) {
        return Err(no_such_master());
    }
    apply_outputs(cx.server);
    check_saved(cx)?;
    cx.reply.ok();
    Ok(Outcome::Done)
}

fn replicas(cx: &mut ServerContext<'_>) -> CommandResult {
    let name = cx.argv[2];
    let all = sentinel(cx)?.replica_fields(name);
    write_all(cx, all)
}

fn reset(cx: &mut ServerContext<'_>) -> CommandResult {
    let pattern = cx.argv[2];
    let count = sentinel(cx)?.reset(pattern);
    apply_outputs(cx.server);
    cx.reply.int(count as i64);
    Ok(Outcome::Done)
}

fn sentinels(cx: &mut ServerContext<'_>) -> CommandResult {
    let name = cx.argv[2];
    let all = sentinel(cx)?.sentinel_fields(name);
    write_all(cx, all)
}

fn set(cx: &mut ServerContext<'_>) -> CommandResult {
    let argv = cx.argv;
    let name = text(argv[2])?;
    if !sentinel(cx)?.is_master(name.as_bytes()) {
        return Err(no_such_master());
    }
    let mut result = Ok(());
    let mut rest = &argv[3..];
    while !rest.is_empty() && result.is_ok() {
        let is_renaming = rest[0].eq_ignore_ascii_case(b"rename-command");
        let (words, after) = rest.split_at(rest.len().min(if is_renaming { 3 } else { 2 }));
        rest = after;
        result = set_option(cx, name, words);
    }
    // The options before an invalid one remain applied.
    sentinel(cx)?.commit();
    apply_outputs(cx.server);
    result?;
    check_saved(cx)?;
    cx.reply.ok();
    Ok(Outcome::Done)
}

fn set_option(cx: &mut ServerContext<'_>, name: &str, words: &[&[u8]]) -> Result<(), CommandError> {
    let option = text(words[0])?;
    let words = words[1..].iter().map(|word| text(word)).collect::<Result<Vec<&str>, _>>()?;
    let set = match words[..] {
        [value] if !option.eq_ignore_ascii_case("rename-command") => {
            check_password(cx, option, value)?;
            let set = sentinel(cx)?.check_option(option);
            if let (Ok(()), Some(refusal)) = (set, refuse_script(&mut *cx.server.host, option, value)) {
                return Err(CommandError::err(refusal));
            }
            set.and_then(|()| sentinel(cx).map_or(Ok(()), |sentinel| sentinel.set(name, option, value)))
        }
        ["", _] | [_, ""] => Err(SetRefusal::BadValue),
        [command, to] => {
            sentinel(cx)?.rename_command(name, command, to);
            Ok(())
        }
        _ => Err(SetRefusal::UnknownOption),
    };
    set.map_err(|refusal| {
        let value = words.iter().find(|word| words.len() == 1 || word.is_empty()).copied().unwrap_or_default();
        CommandError::err(match refusal {
            SetRefusal::UnknownOption => format!("Unknown option or number of arguments for SENTINEL SET '{option}'"),
            SetRefusal::BadValue => format!("Invalid argument '{value}' for SENTINEL SET '{option}'"),
            SetRefusal::Scripts => "Reconfiguration of scripts path is denied for security reasons. Check the \
                                    deny-scripts-reconfig configuration directive in your Sentinel configuration"
                .to_owned(),
        })
    })
}

fn simulate_failure(cx: &mut ServerContext<'_>) -> CommandResult {
    const CRASHES: [(&str, Crash); 2] =
        [("crash-after-election", Crash::AfterElection), ("crash-after-promotion", Crash::AfterPromotion)];
    let mut wanted = Vec::new();
    for word in &cx.argv[2..] {
        if word.eq_ignore_ascii_case(b"help") {
            cx.reply.array(CRASHES.len());
            for (name, _) in &CRASHES {
                cx.reply.bulk(name.as_bytes());
            }
            return Ok(Outcome::Done);
        }
        let crash = CRASHES.iter().find(|(name, _)| word.eq_ignore_ascii_case(name.as_bytes()));
        let (_, crash) = crash.ok_or_else(|| CommandError::err("Unknown failure simulation specified"))?;
        wanted.push(*crash);
    }
    sentinel(cx)?.simulate_failure(wanted);
    cx.reply.ok();
    Ok(Outcome::Done)
}
