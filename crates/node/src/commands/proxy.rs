//! `_PROXY`: the internal commands on a link from the proxy port of a node. docs/internals/proxy.md has the protocol.

use super::cluster::scan;
use super::scripting::compile;
use crate::base::Slot;
use crate::base::number::parse_u64;
use crate::base::shown::shown;
use crate::keyspace::DbIndex;
use crate::resp::{CommandError, Proto};
use crate::scripting::Stay;
use crate::spec::*;
use crate::state::proxy::{Condition, Guard, PROTOCOL_VERSION, handlers};
use crate::state::{ClientFlags, Command, CommandResult, Handler, Outcome, ServerContext, audit, permission};

pub(crate) const COMMANDS: &[Command] = &[Command {
    info: CommandInfo {
        name: "_proxy",
        arity: Arity::AtLeast(2),
        complexity: "Depends on subcommand.",
        summary: "Groups the subcommands that the proxy port sends to masters.",
        flags: Flags::NONE,
        ..SUBCOMMAND
    },
    handler: Handler::Container(&[BEGIN, END, FOR, HELLO, KEYSPACE, LOAD, RESUME, SCAN]),
}];

const INTERNAL: Flags = Flags::ADMIN.or(Flags::NOSCRIPT).or(Flags::NO_MULTI);
const SUBCOMMAND: CommandInfo = CommandInfo {
    since: "8.10.0",
    group: Group::Cluster,
    complexity: "O(1)",
    flags: INTERNAL.or(Flags::LOADING).or(Flags::STALE).or(Flags::ALLOW_BUSY),
    is_internal: true,
    ..INFO
};

const HELLO: Command = Command {
    info: CommandInfo {
        name: "hello",
        arity: Arity::AtLeast(6),
        summary: "Turns the connection into a link that acts for a user.",
        arguments: &[
            integer("version"),
            string("node-id"),
            string("username"),
            integer("database"),
            string("option").optional().multiple(),
        ],
        ..SUBCOMMAND
    },
    handler: Handler::Server(hello),
};

fn hello(cx: &mut ServerContext<'_>) -> CommandResult {
    let &[_, _, version, node, user, db, ref options @ ..] = cx.argv else { return Err(CommandError::Syntax) };
    let has = |option: &str| options.contains(&option.as_bytes());
    if version != PROTOCOL_VERSION || cx.client().flags.has(ClientFlags::PROXY_LINK) {
        return Err(CommandError::err("Unsupported version, or repeated handshake"));
    }
    if cx.server.cluster.as_ref().is_none_or(|cluster| cluster.nodes().myself().id.as_bytes() != node) {
        return Err(CommandError::coded("TRYAGAIN Another node has this address"));
    }
    // The proxy sends these commands under their original names. If one were renamed, a transaction would not be
    // atomic.
    let commands = &cx.server.commands;
    let is_renamed =
        |name: &&str| commands.lookup(name.as_bytes()).is_none_or(|id| commands.entry(id).full_name != *name);
    if let Some(name) = ["multi", "exec", "unwatch", "asking"].into_iter().find(is_renamed) {
        return Err(CommandError::err(format!("'{name}' must not be changed by rename-command")));
    }
    // A user who may run ACL SETUSER gains no privilege by acting as another user or bypassing `user-limit`, so its
    // link is trusted.
    let trust = match require(cx, "acl|setuser", &[b"acl", b"setuser", user]) {
        Ok(()) => ClientFlags::TRUSTED_LINK,
        Err(_) if cx.client().user == user => ClientFlags::NONE,
        Err(error) => return Err(error),
    };
    if !cx.server.acl.user(user).is_some_and(|user| user.is_on) {
        return Err(CommandError::err(format!("User '{}' does not exist on that node, or is off", shown(user))));
    }
    let db = parse_u64(db).filter(|&db| db < cx.server.config.cluster_databases as u64);
    let Some(db) = db.and_then(|db| u16::try_from(db).ok()).map(DbIndex) else {
        return Err(CommandError::err("The nodes disagree on cluster-databases"));
    };
    if cx.server.keyspace.pinned_slot(db).is_some() != has("PINNED") {
        return Err(CommandError::err("The nodes disagree on cluster-pinned-databases"));
    }
    let client = cx.client();
    let flags = [("NO-TOUCH", ClientFlags::NO_TOUCH), ("ASYNC", ClientFlags::ASYNC_REPLICATION)];
    let flags = flags.into_iter().filter(|(option, _)| has(option)).map(|(_, flag)| flag).chain([trust]);
    client.flags = flags.fold(client.flags.or(ClientFlags::PROXY_LINK).or(ClientFlags::NO_EVICT), ClientFlags::or);
    client.db = db;
    client.proto = if has("RESP3") { Proto::Resp3 } else { Proto::Resp2 };
    client.name = b"proxy-link".to_vec();
    permission::log_in(cx.server, cx.client, user);
    let has_succeeded = true;
    audit::note_login(cx.server, cx.client, "proxy-link", user, has_succeeded);
    if has("MESSAGES") {
        let client = cx.client();
        client.flags = client.flags.or(ClientFlags::RETURNS_MESSAGES);
    }
    cx.reply.ok();
    Ok(Outcome::Done)
}

const BEGIN: Command = Command {
    info: CommandInfo {
        name: "begin",
        arity: Arity::Exactly(4),
        summary: "Names the slot of the following commands, and the condition for their execution.",
        arguments: &[integer("slot"), string("condition")],
        ..SUBCOMMAND
    },
    handler: Handler::Server(begin),
};

fn begin(cx: &mut ServerContext<'_>) -> CommandResult {
    let scope = (parse_slot(cx.argv[2])?, Condition::parse(cx.argv[3]).ok_or(CommandError::Syntax)?);
    // A WAIT must cover the writes that its client has sent on other links.
    cx.client().write_offset = cx.server.propagation.offset();
    change_guard(cx, |guard| guard.scope = Some(scope))
}

const END: Command = Command {
    info: CommandInfo { name: "end", arity: Arity::Exactly(2), summary: "Ends the scope of BEGIN.", ..SUBCOMMAND },
    handler: Handler::Server(|cx| change_guard(cx, |guard| guard.scope = None)),
};

const FOR: Command = Command {
    info: CommandInfo {
        name: "for",
        arity: Arity::Exactly(4),
        summary: "Names the application that has sent the following commands, for the slow log.",
        arguments: &[string("host"), string("client-name")],
        ..SUBCOMMAND
    },
    handler: Handler::Server(|cx| {
        if cx.client().flags.has(ClientFlags::PROXY_LINK) {
            let address = format!("{}:0", shown(cx.argv[2]));
            let name = shown(cx.argv[3]).to_string().into_bytes();
            cx.client().rare_mut().application = (address, name);
        }
        change_guard(cx, |_| ())
    }),
};

const RESUME: Command = Command {
    info: CommandInfo {
        name: "resume",
        arity: Arity::Exactly(3),
        summary: "Accepts requests for a slot again after a refusal.",
        arguments: &[integer("slot")],
        ..SUBCOMMAND
    },
    handler: Handler::Server(|cx| {
        let slot = parse_slot(cx.argv[2])?;
        change_guard(cx, |guard| _ = guard.fenced.remove(&slot))
    }),
};

const KEYSPACE: Command = Command {
    info: CommandInfo {
        name: "keyspace",
        arity: Arity::Exactly(2),
        complexity: "O(N) where N is the number of databases",
        summary: "Reports this node's share of INFO keyspace.",
        ..SUBCOMMAND
    },
    handler: Handler::Server(|cx| {
        cx.reply.bulk(handlers::keyspace_lines(cx.server).as_bytes());
        Ok(Outcome::Done)
    }),
};

const LOAD: Command = Command {
    info: CommandInfo {
        name: "load",
        arity: Arity::Exactly(3),
        complexity: "O(N) where N is the length of the script",
        summary: "Caches a script for a following EVALSHA.",
        flags: INTERNAL.or(Flags::LOADING).or(Flags::STALE),
        arguments: &[string("script")],
        ..SUBCOMMAND
    },
    handler: Handler::Server(|cx| {
        let sha = compile(&mut cx.server.scripting, cx.server.memory.process_limit, cx.argv[2], Stay::ForNow)?;
        cx.reply.bulk(&sha.0);
        Ok(Outcome::Done)
    }),
};

const SCAN: Command = Command {
    info: CommandInfo {
        name: "scan",
        arity: Arity::AtLeast(3),
        summary: "Continues a SCAN of the whole cluster in this node's slots.",
        flags: INTERNAL.or(Flags::READONLY),
        arguments: &[integer("cursor"), string("option").optional().multiple()],
        ..SUBCOMMAND
    },
    handler: Handler::Server(|cx| {
        let is_bless = cx.argv.get(3).is_some_and(|flag| flag.eq_ignore_ascii_case(b"NO-EVICT"));
        require(cx, if is_bless { "bless|scan" } else { "scan" }, &cx.argv[1..])?;
        scan::scan_for_proxy(cx)
    }),
};

fn change_guard(cx: &mut ServerContext<'_>, change: impl FnOnce(&mut Guard)) -> CommandResult {
    let flags = cx.client().flags;
    if !flags.has(ClientFlags::PROXY_LINK) {
        return Err(CommandError::err("The connection is not a proxy link"));
    }
    let guard = cx.server.proxy.guards.entry(cx.client).or_default();
    change(guard);
    cx.client().flags = if guard.scope.is_none() && guard.fenced.is_empty() {
        cx.server.proxy.guards.remove(&cx.client);
        flags.without(ClientFlags::PROXY_GUARDED)
    } else {
        flags.or(ClientFlags::PROXY_GUARDED)
    };
    cx.reply.ok();
    Ok(Outcome::Done)
}

/// Checks that the client may run the command with this original name.
fn require(cx: &mut ServerContext<'_>, name: &str, argv: &[&[u8]]) -> Result<(), CommandError> {
    if !cx.client().flags.has(ClientFlags::RESTRICTED) {
        return Ok(());
    }
    let user = cx.client().user.clone();
    let server = &*cx.server;
    let id = server.commands.iter().find(|(_, entry)| entry.full_name == name).map(|(id, _)| id);
    let (id, index) = id.zip(server.clients.index_of(cx.client)).ok_or(CommandError::Syntax)?;
    permission::check(server, index, id, argv).map_err(|denied| permission::refusal(server, &user, id, denied))
}

fn parse_slot(word: &[u8]) -> Result<Slot, CommandError> {
    parse_u64(word).and_then(Slot::new).ok_or(CommandError::Syntax)
}
