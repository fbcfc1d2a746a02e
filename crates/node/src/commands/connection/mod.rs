//! Connection commands: authentication, protocol version and database selection.

mod client;
mod filter;
mod tracking;

use crate::acl::{Context, DEFAULT_USER};
use crate::base::shown::shown;
use crate::resp::{CommandError, Proto};
use crate::service::disk_stall;
use crate::service::slot_migration::{MigrationContext, export_redis};
use crate::spec::*;
use crate::state::client::transaction;
use crate::state::{
    self, Client, ClientFlags, Command, CommandResult, Handler, Outcome, ServerContext, audit, context, permission,
};

use super::pubsub;
use super::server::module::write_list as write_modules;

/// The commands of this family.
pub(crate) const COMMANDS: &[Command] = &[AUTH, client::CLIENT, ECHO, HELLO, PING, QUIT, RESET, SELECT];

const WRONG_PASSWORD: &str = "WRONGPASS invalid username-password pair or user is disabled.";

/// The user name with which Redis 8 cluster nodes authenticate to each other. It is not a valid ACL user name.
const INTERNAL_CONNECTION: &[u8] = b"internal connection";

const AUTH: Command = Command {
    info: CommandInfo {
        name: "auth",
        arity: Arity::AtLeast(2),
        since: "1.0.0",
        group: Group::Connection,
        complexity: "O(N) where N is the number of passwords of the user",
        summary: "Authenticates the client with a password and an optional username.",
        flags: Flags::ALLOW_BUSY
            .or(Flags::FAST)
            .or(Flags::LOADING)
            .or(Flags::NO_AUTH)
            .or(Flags::NOSCRIPT)
            .or(Flags::STALE),
        properties: Properties::ALLOW_MIGRATION_LINK,
        categories: Categories::CONNECTION,
        arguments: &[string("username").optional().since("6.0.0"), string("password")],
        ..INFO
    },
    handler: Handler::Server(auth),
};
fn auth(cx: &mut ServerContext<'_>) -> CommandResult {
    let (user, password) = match *cx.argv {
        [_, password] => {
            if cx.server.acl.default_user().no_password {
                return Err(CommandError::err(
                    "AUTH <password> called without any password configured for the default user. Are you sure your \
                     configuration is correct?",
                ));
            }
            (DEFAULT_USER, password)
        }
        [_, INTERNAL_CONNECTION, secret] => {
            let result = export_redis::admit_node(&mut MigrationContext::of(cx.server), cx.client, secret);
            audit::note_login(cx.server, cx.client, "internal-secret", INTERNAL_CONNECTION, result.is_ok());
            result?;
            cx.reply.ok();
            return Ok(Outcome::Done);
        }
        [_, user, password] => (user, password),
        _ => return Err(CommandError::Syntax),
    };
    authenticate(cx, user, password)?;
    cx.reply.ok();
    Ok(Outcome::Done)
}

/// Authenticates the client as this user. A `nopass` user accepts any password.
fn authenticate(cx: &mut ServerContext<'_>, user: &[u8], password: &[u8]) -> Result<(), CommandError> {
    let result = try_log_in(cx, user, password);
    audit::note_login(cx.server, cx.client, "password", user, result.is_ok());
    result
}

fn try_log_in(cx: &mut ServerContext<'_>, user: &[u8], password: &[u8]) -> Result<(), CommandError> {
    if !cx.server.acl.user(user).is_some_and(|user| user.admits(password)) {
        let context = if cx.deny_blocking { Context::Multi } else { Context::Toplevel };
        permission::note_failed_login(cx.server, cx.client, cx.argv[0], user, context);
        return Err(CommandError::coded(WRONG_PASSWORD));
    }
    permission::check_connection_limit(&cx.server.clients, &cx.server.overload, &mut cx.server.stats, cx.client, user)?;
    permission::log_in(cx.server, cx.client, user);
    Ok(())
}

const ECHO: Command = Command {
    info: CommandInfo {
        name: "echo",
        arity: Arity::Exactly(2),
        since: "1.0.0",
        group: Group::Connection,
        complexity: "O(1)",
        summary: "Replies with the given message.",
        flags: Flags::FAST.or(Flags::LOADING).or(Flags::STALE),
        categories: Categories::CONNECTION,
        arguments: &[string("message")],
        ..INFO
    },
    handler: Handler::Server(echo),
};
fn echo(cx: &mut ServerContext<'_>) -> CommandResult {
    cx.reply.bulk(cx.argv[1]);
    Ok(Outcome::Done)
}

const HELLO: Command = Command {
    info: CommandInfo {
        name: "hello",
        arity: Arity::AtLeast(1),
        since: "6.0.0",
        group: Group::Connection,
        complexity: "O(1)",
        summary: "Selects the protocol, optionally authenticates and names the client, and describes the server.",
        flags: Flags::ALLOW_BUSY
            .or(Flags::FAST)
            .or(Flags::LOADING)
            .or(Flags::NO_AUTH)
            .or(Flags::NOSCRIPT)
            .or(Flags::STALE),
        categories: Categories::CONNECTION,
        arguments: &[block(
            "arguments",
            &[
                integer("protover"),
                block("auth", &[string("username"), string("password")]).token("AUTH").optional(),
                string("clientname").token("SETNAME").optional(),
            ],
        )
        .optional()],
        ..INFO
    },
    handler: Handler::Server(hello),
};
fn hello(cx: &mut ServerContext<'_>) -> CommandResult {
    let mut proto = None;
    let mut args = context::Args::new(cx.argv, 1);
    if let Some(version) = args.next() {
        proto = Some(match crate::base::number::parse_i64(version) {
            Some(2) => Proto::Resp2,
            Some(3) => Proto::Resp3,
            Some(_) => return Err(CommandError::coded("NOPROTO unsupported protocol version")),
            None => return Err(CommandError::err("Protocol version is not an integer or out of range")),
        });
    }
    let mut credentials = None;
    let mut name = None;
    while let Some(option) = args.next() {
        if option.eq_ignore_ascii_case(b"auth") && args.left() >= 2 {
            credentials = Some((args.required()?, args.required()?));
        } else if option.eq_ignore_ascii_case(b"setname") && args.left() >= 1 {
            let given = args.required()?;
            client::check_name(given)?;
            name = Some(given);
        } else {
            let option = shown(option);
            return Err(CommandError::err(format!("Syntax error in HELLO option '{option}'")));
        }
    }
    if let Some((user, password)) = credentials {
        authenticate(cx, user, password)?;
    }
    if !cx.client().is_authenticated() {
        return Err(CommandError::coded(
            "NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO <proto> AUTH <user> \
             <pass> option can be used to authenticate the client and select the RESP protocol version at the same time",
        ));
    }
    if let Some(name) = name {
        cx.client().set_name(name);
    }
    if let Some(proto) = proto {
        cx.client().proto = proto;
        cx.reply.set_proto(proto);
    }
    let id = cx.client.0;
    let is_replica = cx.server.is_replica();
    let version = cx.server.redis_version();
    let zone = &cx.server.config.availability_zone;
    let reply = &mut cx.reply;
    let is_proxied = cx.server.clients.get(cx.client).is_some_and(|client| client.flags.has(ClientFlags::PROXY));
    let is_sentinel = cx.server.sentinel.is_some();
    reply.map(7 + usize::from(!zone.is_empty()) - usize::from(is_sentinel));
    reply.bulk(b"server");
    reply.bulk(b"redis");
    reply.bulk(b"version");
    reply.bulk(version.as_bytes());
    reply.bulk(b"proto");
    reply.int(if reply.is_resp3() { 3 } else { 2 });
    reply.bulk(b"id");
    reply.int(id as i64);
    reply.bulk(b"mode");
    reply.bulk(if is_proxied { b"standalone" } else { cx.server.mode().as_bytes() });
    if !is_sentinel {
        reply.bulk(b"role");
        reply.bulk(if is_replica && !is_proxied { &b"replica"[..] } else { b"master" });
    }
    reply.bulk(b"modules");
    write_modules(reply);
    if !zone.is_empty() {
        reply.bulk(b"availability_zone");
        reply.bulk(zone);
    }
    Ok(Outcome::Done)
}

const PING: Command = Command {
    info: CommandInfo {
        name: "ping",
        arity: Arity::AtLeast(1),
        since: "1.0.0",
        group: Group::Connection,
        complexity: "O(1)",
        summary: "Replies with PONG or the given message, as a liveness check.",
        flags: Flags::FAST,
        properties: Properties::ALLOW_SUBSCRIBED.or(Properties::ALLOW_MIGRATION_LINK),
        categories: Categories::CONNECTION,
        arguments: &[string("message").optional()],
        tips: &["request_policy:all_shards", "response_policy:all_succeeded"],
        ..INFO
    },
    handler: Handler::Server(ping),
};
fn ping(cx: &mut ServerContext<'_>) -> CommandResult {
    if cx.argv.len() > 2 {
        return Err(CommandError::Arity("ping".into()));
    }
    // Sentinels detect a hung disk by this reply, which then waits for the same writes as the other held replies.
    if disk_stall::is_silent(cx.server) && cx.server.cluster.is_none() {
        cx.server.keyspace.unsynced.see_all();
    }
    let message = cx.argv.get(1).copied();
    // A script never counts as a subscriber, even if its client is one.
    let client = cx.client();
    let is_subscriber = client.is_subscriber() && client.own_proto.is_none();
    let is_subscriber = is_subscriber && !cx.reply.is_resp3();
    match message {
        _ if is_subscriber => {
            cx.reply.array(2);
            cx.reply.bulk(b"pong");
            cx.reply.bulk(message.unwrap_or_default());
        }
        Some(message) => cx.reply.bulk(message),
        None => cx.reply.simple("PONG"),
    }
    Ok(Outcome::Done)
}

const QUIT: Command = Command {
    info: CommandInfo {
        name: "quit",
        arity: Arity::AtLeast(1),
        since: "1.0.0",
        group: Group::Connection,
        complexity: "O(1)",
        summary: "Closes the connection.",
        flags: Flags::ALLOW_BUSY
            .or(Flags::FAST)
            .or(Flags::LOADING)
            .or(Flags::NO_AUTH)
            .or(Flags::NOSCRIPT)
            .or(Flags::STALE),
        properties: Properties::NEVER_QUEUED.or(Properties::ALLOW_SUBSCRIBED).or(Properties::ALLOW_MIGRATION_LINK),
        categories: Categories::CONNECTION,
        deprecated: Some(("7.2.0", "just closing the connection")),
        ..INFO
    },
    handler: Handler::Server(quit),
};
fn quit(cx: &mut ServerContext<'_>) -> CommandResult {
    cx.reply.ok();
    Ok(Outcome::Close)
}

const RESET: Command = Command {
    info: CommandInfo {
        name: "reset",
        arity: Arity::Exactly(1),
        since: "6.2.0",
        group: Group::Connection,
        complexity: "O(1)",
        summary: "Restores the connection to its initial state.",
        flags: Flags::ALLOW_BUSY
            .or(Flags::FAST)
            .or(Flags::LOADING)
            .or(Flags::NO_AUTH)
            .or(Flags::NOSCRIPT)
            .or(Flags::STALE),
        properties: Properties::NEVER_QUEUED.or(Properties::ALLOW_SUBSCRIBED),
        categories: Categories::CONNECTION,
        ..INFO
    },
    handler: Handler::Server(reset),
};
fn reset(cx: &mut ServerContext<'_>) -> CommandResult {
    let id = cx.client;
    if let Some(index) = cx.server.clients.index_of(id) {
        transaction::discard(cx.server, index);
    }
    cx.server.monitors.retain(|&monitor| monitor != id);
    pubsub::unsubscribe_from_all(&mut cx.server.clients, &mut cx.server.pubsub, id);
    state::client::tracking::disable(cx.server, id);
    permission::log_out(cx.server, id);
    let client = cx.client();
    let gone = [
        ClientFlags::MONITOR,
        ClientFlags::REPLY_OFF,
        ClientFlags::REPLY_SKIP,
        ClientFlags::REPLY_SKIP_NEXT,
        ClientFlags::NO_EVICT,
        ClientFlags::NO_TOUCH,
        ClientFlags::ASYNC_REPLICATION,
        ClientFlags::READONLY,
        ClientFlags::IMPORT_SOURCE,
    ];
    client.flags = gone.into_iter().fold(client.flags, ClientFlags::without);
    let fresh = Client::default();
    client.db = fresh.db;
    client.proto = fresh.proto;
    client.set_name(b"");
    client.fieldsets = None;
    cx.reply.set_proto(Proto::Resp2);
    cx.reply.simple("RESET");
    Ok(Outcome::Done)
}

const SELECT: Command = Command {
    info: CommandInfo {
        name: "select",
        arity: Arity::Exactly(2),
        since: "1.0.0",
        group: Group::Connection,
        complexity: "O(1)",
        summary: "Selects the database for this connection.",
        flags: Flags::FAST.or(Flags::LOADING).or(Flags::STALE),
        categories: Categories::CONNECTION,
        arguments: &[integer("index")],
        ..INFO
    },
    handler: Handler::Server(select),
};
fn select(cx: &mut ServerContext<'_>) -> CommandResult {
    let number = context::database_number(cx.argv[1])?;
    if number != 0 && cx.server.cluster.is_some() && cx.server.keyspace.databases() == 1 {
        return Err(CommandError::err("SELECT is not allowed in cluster mode"));
    }
    let index = cx.server.keyspace.index_of(number).ok_or(CommandError::err("DB index is out of range"))?;
    cx.client().db = index;
    cx.reply.ok();
    Ok(Outcome::Done)
}
