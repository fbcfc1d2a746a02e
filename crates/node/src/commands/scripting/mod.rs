//! Scripts: EVAL and its variants, SCRIPT. <https://redis.io/docs/latest/develop/programmability/eval-intro/>

mod functions;

use std::sync::Arc;

use crate::base::Texts;
use crate::base::shown::shown;
use crate::dispatch::gates;
use crate::resp::CommandError;
use crate::scripting::{Kind, Run, Sha, Shebang, Stay, Words};
use crate::service::memory::check_script_cache;
use crate::spec::*;
use crate::state::{
    Command, CommandResult, Freeing, Handler, Outcome, ScriptRequest, Scripting, Server, ServerContext, context,
};

use super::help;

/// The commands of this family.
pub(crate) const COMMANDS: &[Command] =
    &[EVAL, EVAL_RO, EVALSHA, EVALSHA_RO, functions::FCALL, functions::FCALL_RO, functions::FUNCTION, SCRIPT];

const EVAL_FLAGS: Flags = Flags::MOVABLEKEYS
    .or(Flags::NO_MANDATORY_KEYS)
    .or(Flags::NOSCRIPT)
    .or(Flags::SCRIPT_RUNNER)
    .or(Flags::SKIP_MONITOR)
    .or(Flags::STALE);
const KEYS: &[KeySpec] = &[KeySpec::counted(2, KeyFlags::RW.or(KeyFlags::ACCESS).or(KeyFlags::UPDATE))];
const KEYS_READ: &[KeySpec] = &[KeySpec::counted(2, KeyFlags::RO.or(KeyFlags::ACCESS))];

const EVAL: Command = Command {
    info: CommandInfo {
        name: "eval",
        arity: Arity::AtLeast(3),
        since: "2.6.0",
        group: Group::Scripting,
        complexity: "Depends on the script",
        summary: "Runs a Lua script.",
        flags: EVAL_FLAGS,
        categories: Categories::SCRIPTING,
        keys: KEYS,
        arguments: &[
            string("script"),
            integer("numkeys"),
            key("key", 0).optional().multiple(),
            string("arg").optional().multiple(),
        ],
        ..INFO
    },
    handler: Handler::Server(|cx| eval(cx, false)),
};
const EVAL_RO: Command = Command {
    info: CommandInfo {
        name: "eval_ro",
        since: "7.0.0",
        summary: "Runs a read-only Lua script.",
        flags: EVAL_FLAGS.or(Flags::READONLY),
        keys: KEYS_READ,
        ..EVAL.info
    },
    handler: Handler::Server(|cx| eval(cx, true)),
};
fn eval(cx: &mut ServerContext<'_>, by_read_only: bool) -> CommandResult {
    let (keys, args) = keys_and_args(cx.argv)?;
    let sha = compile(&mut cx.server.scripting, cx.server.memory.process_limit, cx.argv[1], Stay::ForNow)?;
    request(cx, sha, keys, args, by_read_only)
}

const EVALSHA: Command = Command {
    info: CommandInfo {
        name: "evalsha",
        summary: "Runs a cached Lua script, identified by its SHA1 digest.",
        arguments: &[
            string("sha1"),
            integer("numkeys"),
            key("key", 0).optional().multiple(),
            string("arg").optional().multiple(),
        ],
        ..EVAL.info
    },
    handler: Handler::Server(|cx| evalsha(cx, false)),
};
const EVALSHA_RO: Command = Command {
    info: CommandInfo {
        name: "evalsha_ro",
        since: "7.0.0",
        summary: "Runs a cached read-only Lua script, identified by its SHA1 digest.",
        flags: EVAL_FLAGS.or(Flags::READONLY),
        keys: KEYS_READ,
        ..EVALSHA.info
    },
    handler: Handler::Server(|cx| evalsha(cx, true)),
};
fn evalsha(cx: &mut ServerContext<'_>, by_read_only: bool) -> CommandResult {
    // A malformed digest is reported as an unknown script before the key count is checked.
    let sha = Sha::parse(cx.argv[1]).ok_or_else(unknown_script)?;
    let (keys, args) = keys_and_args(cx.argv)?;
    request(cx, sha, keys, args, by_read_only)
}

fn unknown_script() -> CommandError {
    CommandError::coded("NOSCRIPT No matching script. Please use EVAL.")
}

fn request(cx: &mut ServerContext<'_>, sha: Sha, keys: Texts, args: Texts, by_read_only: bool) -> CommandResult {
    let script = cx.server.scripting.scripts.get(&sha).ok_or_else(unknown_script)?;
    let flags = script.shebang.flags;
    let run = Arc::new(Run { slot: script.slot, id: script.id.clone(), keys, args, proto: cx.reply.proto() });
    let touched = (!script.is_for_good()).then_some(sha);
    let kind = Kind::Eval;
    let words = Words::Redis;
    Ok(Outcome::RunScript(Box::new(ScriptRequest { kind, run, flags, by_read_only, words, touched })))
}

type KeysAndArgs = (Texts, Texts);

/// Parses the arguments after a script: the number of keys, the keys, and the remaining arguments.
fn keys_and_args(argv: &[&[u8]]) -> Result<KeysAndArgs, CommandError> {
    let count = context::integer(argv[2])?;
    split_keys(argv, count)
}

fn split_keys(argv: &[&[u8]], count: i64) -> Result<KeysAndArgs, CommandError> {
    let rest = &argv[3..];
    let Ok(count) = usize::try_from(count) else {
        return Err(CommandError::err("Number of keys can't be negative"));
    };
    let Some((keys, args)) = rest.split_at_checked(count) else {
        return Err(CommandError::err("Number of keys can't be greater than number of args"));
    };
    Ok((Texts::of(keys), Texts::of(args)))
}

/// Compiles a script unless it is cached, and returns its digest.
pub(super) fn compile(
    scripting: &mut Scripting,
    process_limit: usize,
    script: &[u8],
    stay: Stay,
) -> Result<Sha, CommandError> {
    let sha = Sha::of(script);
    if scripting.scripts.get(&sha).is_some() {
        if stay == Stay::ForGood {
            scripting.scripts.keep(&sha);
        }
        return Ok(sha);
    }
    let shebang = Shebang::of_script(script).map_err(CommandError::err)?;
    let code = script.get(shebang.code_at..).unwrap_or_default();
    let Some(engine) = scripting.lua_engine(Kind::Eval, process_limit) else {
        return Err(CommandError::err("There is no memory for a Lua state"));
    };
    let slot = engine
        .compile(code)
        .map_err(|why| CommandError::err(format!("Error compiling script (new function): {}", shown(&why))))?;
    if let Some(old) = scripting.scripts.add(sha, script, shebang, slot, stay) {
        scripting.evicted_scripts += 1;
        if let Some(engine) = scripting.lua_engine(Kind::Eval, process_limit) {
            engine.forget(old);
        }
    }
    Ok(sha)
}

const SCRIPT: Command = Command {
    info: CommandInfo {
        name: "script",
        arity: Arity::AtLeast(2),
        since: "2.6.0",
        group: Group::Scripting,
        complexity: "Depends on subcommand.",
        summary: "Groups the subcommands that manage cached and running scripts.",
        ..INFO
    },
    handler: Handler::Container(&[
        SCRIPT_DEBUG,
        SCRIPT_EXISTS,
        SCRIPT_FLUSH,
        SCRIPT_HELP,
        SCRIPT_KILL,
        SCRIPT_LOAD,
        SCRIPT_SHOW,
    ]),
};

const SCRIPT_DEBUG: Command = Command {
    info: CommandInfo {
        name: "debug",
        arity: Arity::Exactly(3),
        since: "3.2.0",
        group: Group::Scripting,
        complexity: "O(1)",
        summary: "Accepts only NO: there is no script debugger.",
        flags: Flags::NOSCRIPT,
        categories: Categories::SCRIPTING,
        arguments: &[oneof("mode", &[token("yes", "YES"), token("sync", "SYNC"), token("no", "NO")])],
        ..INFO
    },
    handler: Handler::Server(script_debug),
};
fn script_debug(cx: &mut ServerContext<'_>) -> CommandResult {
    let is = |word: &str| cx.argv[2].eq_ignore_ascii_case(word.as_bytes());
    if is("no") {
        cx.reply.ok();
        return Ok(Outcome::Done);
    }
    Err(CommandError::err(if is("yes") || is("sync") {
        "SCRIPT DEBUG is not supported: this server has no debugger for scripts"
    } else {
        "Use SCRIPT DEBUG YES/SYNC/NO"
    }))
}

const SCRIPT_EXISTS: Command = Command {
    info: CommandInfo {
        name: "exists",
        arity: Arity::AtLeast(3),
        since: "2.6.0",
        group: Group::Scripting,
        complexity: "O(N) where N is the number of digests",
        summary: "Reports for each SHA1 digest whether its script is cached.",
        flags: Flags::NOSCRIPT,
        categories: Categories::SCRIPTING,
        arguments: &[string("sha1").multiple()],
        tips: &["request_policy:all_shards", "response_policy:agg_logical_and"],
        ..INFO
    },
    handler: Handler::Server(script_exists),
};
fn script_exists(cx: &mut ServerContext<'_>) -> CommandResult {
    cx.reply.array(cx.argv.len() - 2);
    for sha in &cx.argv[2..] {
        let is_known = Sha::parse(sha).is_some_and(|sha| cx.server.scripting.scripts.get(&sha).is_some());
        cx.reply.int(i64::from(is_known));
    }
    Ok(Outcome::Done)
}

const SCRIPT_FLUSH: Command = Command {
    info: CommandInfo {
        name: "flush",
        arity: Arity::AtLeast(2),
        since: "2.6.0",
        group: Group::Scripting,
        complexity: "O(N) where N is the number of scripts",
        summary: "Empties the script cache.",
        flags: Flags::NOSCRIPT,
        categories: Categories::SCRIPTING,
        arguments: &[oneof("flush-type", &[token("async", "ASYNC"), token("sync", "SYNC")]).optional().since("6.2.0")],
        tips: &["request_policy:all_nodes", "response_policy:all_succeeded"],
        ..INFO
    },
    handler: Handler::Server(script_flush),
};
fn script_flush(cx: &mut ServerContext<'_>) -> CommandResult {
    let freeing = if cx.argv.len() > 3 { None } else { Freeing::of(cx.server, cx.argv.get(2).copied()) };
    let Some(freeing) = freeing else {
        return Err(CommandError::err("SCRIPT FLUSH only support SYNC|ASYNC option"));
    };
    cx.server.proxy.forget_scripts();
    let Server { scripting, keyspace, .. } = cx.server;
    let count = freeing.count(scripting.scripts.len());
    let bytes = scripting.eval.as_ref().map_or(0, |engine| engine.allocated_bytes()) + scripting.scripts.bytes();
    keyspace.garbage.push_sized((scripting.eval.take(), std::mem::take(&mut scripting.scripts)), count, bytes);
    cx.reply.ok();
    Ok(Outcome::Done)
}

const SCRIPT_HELP: Command = Command {
    info: CommandInfo {
        name: "help",
        arity: Arity::Exactly(2),
        since: "5.0.0",
        group: Group::Scripting,
        complexity: "O(1)",
        summary: "Lists the subcommands.",
        flags: Flags::LOADING.or(Flags::STALE),
        categories: Categories::SCRIPTING,
        ..INFO
    },
    handler: Handler::Server(script_help),
};
fn script_help(cx: &mut ServerContext<'_>) -> CommandResult {
    help::write(
        &mut cx.reply,
        "SCRIPT",
        &[
            ("DEBUG (YES|SYNC|NO)", &["Accepts only NO: this server has no script debugger."]),
            ("EXISTS <sha1> [<sha1> ...]", &["Reports for each SHA1 digest whether its script is cached."]),
            ("FLUSH [ASYNC|SYNC]", &["Empties the script cache."]),
            ("KILL", &["Aborts the running script, unless it has written."]),
            ("LOAD <script>", &["Compiles and caches a script without running it."]),
            ("SHOW <sha1>", &["Returns the source code of a cached script."]),
        ],
    );
    Ok(Outcome::Done)
}

const SCRIPT_KILL: Command = Command {
    info: CommandInfo {
        name: "kill",
        arity: Arity::Exactly(2),
        since: "2.6.0",
        group: Group::Scripting,
        complexity: "O(1)",
        summary: "Aborts the running script, unless it has written.",
        flags: Flags::ALLOW_BUSY.or(Flags::NOSCRIPT),
        categories: Categories::SCRIPTING,
        tips: &["request_policy:all_shards", "response_policy:one_succeeded"],
        ..INFO
    },
    handler: Handler::Server(|cx| kill(cx, Kind::Eval)),
};

/// Aborts the busy script of this kind with an error.
fn kill(cx: &mut ServerContext<'_>, kind: Kind) -> CommandResult {
    let Some(running) = &mut cx.server.scripting.parked else {
        return Err(CommandError::coded("NOTBUSY No scripts in execution right now."));
    };
    if running.has_written {
        return Err(CommandError::coded(
            "UNKILLABLE Sorry the script already executed write commands against the dataset. You can either wait the \
             script termination or kill the server in a hard way using the SHUTDOWN NOSAVE command.",
        ));
    }
    if running.request.kind != kind {
        return Err(gates::is_busy(running.request.kind));
    }
    running.killed = Some(running.request.words.killed(kind));
    cx.reply.ok();
    Ok(Outcome::Done)
}

const SCRIPT_LOAD: Command = Command {
    info: CommandInfo {
        name: "load",
        arity: Arity::Exactly(3),
        since: "2.6.0",
        group: Group::Scripting,
        complexity: "O(N) where N is the length of the script",
        summary: "Compiles and caches a script without running it.",
        flags: Flags::NOSCRIPT.or(Flags::STALE),
        categories: Categories::SCRIPTING,
        arguments: &[string("script")],
        tips: &["request_policy:all_nodes", "response_policy:all_succeeded"],
        ..INFO
    },
    handler: Handler::Server(script_load),
};
fn script_load(cx: &mut ServerContext<'_>) -> CommandResult {
    if let Err(error) = check_script_cache(cx.server, cx.client)
        && cx.server.scripting.scripts.get(&Sha::of(cx.argv[2])).is_none()
    {
        return Err(error);
    }
    let sha = compile(&mut cx.server.scripting, cx.server.memory.process_limit, cx.argv[2], Stay::ForGood)?;
    cx.reply.bulk(&sha.0);
    Ok(Outcome::Done)
}

const SCRIPT_SHOW: Command = Command {
    info: CommandInfo {
        name: "show",
        arity: Arity::Exactly(3),
        since: "8.0.0",
        group: Group::Scripting,
        complexity: "O(1)",
        summary: "Returns the source code of a cached script.",
        flags: Flags::NOSCRIPT.or(Flags::STALE),
        categories: Categories::SCRIPTING,
        arguments: &[string("sha1")],
        ..INFO
    },
    handler: Handler::Server(script_show),
};
fn script_show(cx: &mut ServerContext<'_>) -> CommandResult {
    let script = Sha::parse(cx.argv[2]).and_then(|sha| cx.server.scripting.scripts.get(&sha));
    let script = script.ok_or_else(|| CommandError::coded("NOSCRIPT No matching script."))?;
    cx.reply.bulk(&script.body);
    Ok(Outcome::Done)
}
