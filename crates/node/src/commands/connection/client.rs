//! CLIENT: the subcommands that list, inspect, configure and close connections.

use crate::base::CommitEpoch;
use crate::base::shown::shown;
use crate::resp::CommandError;
use crate::spec::*;
use crate::state::client::describe::describe_with_output;
use crate::state::client::wake;
use crate::state::{
    ClientFlags, ClientId, Command, CommandResult, Handler, Outcome, PauseCause, ServerContext, context,
};

use super::filter::{Filter, Skip};
use super::tracking;
use crate::commands::help;

pub(super) const CLIENT: Command = Command {
    info: CommandInfo {
        name: "client",
        arity: Arity::AtLeast(2),
        since: "2.4.0",
        group: Group::Connection,
        complexity: "Depends on subcommand.",
        summary: "Groups the subcommands that inspect and manage client connections.",
        flags: Flags::NONE,
        ..INFO
    },
    handler: Handler::Container(&[
        CLIENT_GETNAME,
        tracking::CLIENT_CACHING,
        CLIENT_CAPA,
        tracking::CLIENT_GETREDIR,
        CLIENT_HELP,
        CLIENT_ID,
        CLIENT_IMPORT_SOURCE,
        CLIENT_INFO,
        CLIENT_KILL,
        CLIENT_LIST,
        CLIENT_NO_EVICT,
        CLIENT_NO_TOUCH,
        CLIENT_ASYNC_REPLICATION,
        CLIENT_PAUSE,
        CLIENT_REPLY,
        CLIENT_SETINFO,
        CLIENT_SETNAME,
        tracking::CLIENT_TRACKING,
        tracking::CLIENT_TRACKINGINFO,
        CLIENT_UNBLOCK,
        CLIENT_UNPAUSE,
    ]),
};

const CLIENT_CAPA: Command = Command {
    info: CommandInfo {
        name: "capa",
        arity: Arity::AtLeast(3),
        since: "8.0.0",
        group: Group::Connection,
        complexity: "O(1)",
        summary: "Declares the client's capabilities; unknown ones are ignored.",
        flags: Flags::ALLOW_BUSY.or(Flags::LOADING).or(Flags::NOSCRIPT).or(Flags::STALE),
        categories: Categories::CONNECTION,
        arguments: &[string("capability").multiple()],
        ..INFO
    },
    handler: Handler::Server(client_capa),
};
fn client_capa(cx: &mut ServerContext<'_>) -> CommandResult {
    cx.client().capa_redirect |= cx.argv[2..].iter().any(|word| word.eq_ignore_ascii_case(b"redirect"));
    cx.reply.ok();
    Ok(Outcome::Done)
}

const CLIENT_GETNAME: Command = Command {
    info: CommandInfo {
        name: "getname",
        arity: Arity::Exactly(2),
        since: "2.6.9",
        group: Group::Connection,
        complexity: "O(1)",
        summary: "Reports the name of the connection.",
        flags: Flags::LOADING.or(Flags::NOSCRIPT).or(Flags::STALE),
        categories: Categories::CONNECTION,
        ..INFO
    },
    handler: Handler::Server(client_getname),
};
fn client_getname(cx: &mut ServerContext<'_>) -> CommandResult {
    let name = std::mem::take(&mut cx.client().name);
    if name.is_empty() {
        cx.reply.null()
    } else {
        cx.reply.bulk(&name)
    }
    cx.client().name = name;
    Ok(Outcome::Done)
}

const CLIENT_HELP: Command = Command {
    info: CommandInfo {
        name: "help",
        arity: Arity::Exactly(2),
        since: "5.0.0",
        group: Group::Connection,
        complexity: "O(1)",
        summary: "Lists the subcommands.",
        flags: Flags::LOADING.or(Flags::STALE),
        categories: Categories::CONNECTION,
        ..INFO
    },
    handler: Handler::Server(client_help),
};
fn client_help(cx: &mut ServerContext<'_>) -> CommandResult {
    help::write(
        &mut cx.reply,
        "CLIENT",
        &[
            ("GETNAME", &["Reports the name of this connection."]),
            ("CACHING (YES|NO)", &["Controls whether the keys that the next command reads are tracked."]),
            (
                "CAPA <capability> [...]",
                &["Declares client capabilities. With REDIRECT, a replica redirects the client to its master."],
            ),
            ("GETREDIR", &["Reports the ID of the client that receives this connection's invalidation messages."]),
            ("ID", &["Reports the client ID of this connection."]),
            ("INFO", &["Describes this connection in the format of CLIENT LIST."]),
            ("KILL <ip:port>", &["Closes the connection from this address."]),
            (
                "KILL <option> <value> [<option> <value> [...]]",
                &[
                    "Closes the connections that match all the filters:",
                    "* ADDR, LADDR (<ip:port>|<unixsocket>:0): the remote or local address.",
                    "* ID <client-id>: the connection with this ID.",
                    "* IDLE <seconds>: connections that have been idle at least this long.",
                    "* MAXAGE <seconds>: connections at least this old.",
                    "* NAME, LIB-NAME, LIB-VER, IP, DB, FLAGS <value>: connections with this attribute.",
                    "* SKIPME (YES|NO): whether to exclude this connection (default: YES for KILL, NO for LIST).",
                    "* TYPE (NORMAL|MASTER|REPLICA|PUBSUB): the client type.",
                    "* USER <username>: connections authenticated as this user.",
                ],
            ),
            ("LIST [<option> <value> [...]]", &["Describes each connection in one line. Accepts the filters of KILL."]),
            ("NO-EVICT (ON|OFF)", &["Controls whether this connection is exempt from client eviction."]),
            ("ASYNC-REPLICATION (ON|OFF)", &["ON makes this connection opt out of sync-replication."]),
            ("IMPORT-SOURCE (ON|OFF)", &["Lets the connection see expired keys while the server is in import-mode."]),
            (
                "NO-TOUCH (ON|OFF)",
                &["ON makes this connection's commands leave the LRU and LFU data of keys unchanged."],
            ),
            (
                "PAUSE <timeout> [WRITE|ALL]",
                &["Pauses all client commands, or only writes, for <timeout> milliseconds."],
            ),
            ("REPLY (ON|OFF|SKIP)", &["Turns replies to this connection on or off, or skips the next one."]),
            ("SETINFO <option> <value>", &["Records the name (LIB-NAME) or version (LIB-VER) of the client library."]),
            ("SETNAME <name>", &["Sets the name of this connection."]),
            (
                "TRACKING (ON|OFF) [REDIRECT <id>] [BCAST] [PREFIX <prefix> [...]] [OPTIN] [OPTOUT] [NOLOOP]",
                &["Turns invalidation messages for client-side caching on or off."],
            ),
            ("TRACKINGINFO", &["Reports the CLIENT TRACKING settings of this connection."]),
            ("UNBLOCK <client-id> [TIMEOUT|ERROR]", &["Unblocks a client that is waiting in a blocking command."]),
            ("UNPAUSE", &["Resumes the clients that CLIENT PAUSE suspended."]),
        ],
    );
    Ok(Outcome::Done)
}

const CLIENT_ID: Command = Command {
    info: CommandInfo {
        name: "id",
        arity: Arity::Exactly(2),
        since: "5.0.0",
        group: Group::Connection,
        complexity: "O(1)",
        summary: "Reports the client ID of the connection.",
        flags: Flags::LOADING.or(Flags::NOSCRIPT).or(Flags::STALE),
        categories: Categories::CONNECTION,
        ..INFO
    },
    handler: Handler::Server(client_id),
};
fn client_id(cx: &mut ServerContext<'_>) -> CommandResult {
    cx.reply.int(cx.client.0 as i64);
    Ok(Outcome::Done)
}

const CLIENT_INFO: Command = Command {
    info: CommandInfo {
        name: "info",
        arity: Arity::Exactly(2),
        since: "6.2.0",
        group: Group::Connection,
        complexity: "O(1)",
        summary: "Describes the connection in one line.",
        flags: Flags::LOADING.or(Flags::NOSCRIPT).or(Flags::STALE),
        categories: Categories::CONNECTION,
        tips: &["nondeterministic_output"],
        ..INFO
    },
    handler: Handler::Server(client_info),
};
fn client_info(cx: &mut ServerContext<'_>) -> CommandResult {
    record_request_size(cx);
    let line =
        cx.server.clients.get(cx.client).map(|client| describe_with_output(cx.server, client, cx.reply.unsent()));
    cx.client().request_bytes = (0, 0);
    cx.reply.verbatim(b"txt", format!("{}\n", line.unwrap_or_default()).as_bytes());
    Ok(Outcome::Done)
}

const CLIENT_KILL: Command = Command {
    info: CommandInfo {
        name: "kill",
        arity: Arity::AtLeast(3),
        since: "2.4.0",
        group: Group::Connection,
        complexity: "O(N) where N is the number of client connections",
        summary: "Closes connections by address or filter.",
        flags: Flags::ADMIN.or(Flags::LOADING).or(Flags::NOSCRIPT).or(Flags::STALE),
        categories: Categories::CONNECTION,
        arguments: &[oneof(
            "filter",
            &[
                string("old-format").deprecated("2.8.12").display("ip:port"),
                oneof(
                    "new-format",
                    &[
                        integer("client-id").token("ID").optional().since("2.8.12"),
                        oneof(
                            "client-type",
                            &[
                                token("normal", "NORMAL"),
                                token("master", "MASTER").since("3.2.0"),
                                token("slave", "SLAVE"),
                                token("replica", "REPLICA").since("5.0.0"),
                                token("pubsub", "PUBSUB"),
                            ],
                        )
                        .token("TYPE")
                        .optional()
                        .since("2.8.12"),
                        string("username").token("USER").optional(),
                        string("addr").token("ADDR").optional().display("ip:port"),
                        string("laddr").token("LADDR").optional().since("6.2.0").display("ip:port"),
                        oneof("skipme", &[token("yes", "YES"), token("no", "NO")]).token("SKIPME").optional(),
                        integer("maxage").token("MAXAGE").optional().since("7.4.0"),
                    ],
                )
                .multiple(),
            ],
        )],
        ..INFO
    },
    handler: Handler::Server(client_kill),
};
fn client_kill(cx: &mut ServerContext<'_>) -> CommandResult {
    let is_old_form = cx.argv.len() == 3;
    let filter = if is_old_form { Filter::of_addr(cx.argv[2]) } else { Filter::parse(cx, Skip::Me)? };
    let mut victims: Vec<ClientId> = Vec::new();
    // A sentinel kills all clients during a failover, even one that SHUTDOWN has requested. Spare the client that is
    // blocked in SHUTDOWN.
    let is_sentinel = cx.client().is_sentinel();
    for client in cx.server.clients.iter().filter(|client| !(is_sentinel && client.awaits_exit())) {
        if !client.is_gone() && filter.matches(cx.server, client, cx.client) {
            victims.push(client.id);
        }
    }
    if is_old_form && victims.is_empty() {
        return Err(CommandError::err("No such client"));
    }
    let mut close_me = false;
    for &id in &victims {
        if id == cx.client {
            close_me = true;
        } else {
            wake::forget_blocked(cx.server, id);
            cx.server.close_client(id, false);
        }
    }
    if is_old_form {
        cx.reply.ok()
    } else {
        cx.reply.int(victims.len() as i64)
    }
    Ok(if close_me { Outcome::Close } else { Outcome::Done })
}

const CLIENT_LIST: Command = Command {
    info: CommandInfo {
        name: "list",
        arity: Arity::AtLeast(2),
        since: "2.4.0",
        group: Group::Connection,
        complexity: "O(N) where N is the number of client connections",
        summary: "Describes each connection in one line.",
        flags: Flags::ADMIN.or(Flags::LOADING).or(Flags::NOSCRIPT).or(Flags::STALE),
        categories: Categories::CONNECTION,
        arguments: &[
            oneof(
                "client-type",
                &[
                    token("normal", "NORMAL"),
                    token("master", "MASTER"),
                    token("replica", "REPLICA"),
                    token("pubsub", "PUBSUB"),
                ],
            )
            .token("TYPE")
            .optional()
            .since("5.0.0"),
            integer("client-id").token("ID").multiple().optional().since("6.2.0"),
        ],
        tips: &["nondeterministic_output"],
        ..INFO
    },
    handler: Handler::Server(client_list),
};
fn client_list(cx: &mut ServerContext<'_>) -> CommandResult {
    let filter = Filter::parse(cx, Skip::Nobody)?;
    record_request_size(cx);
    let mut text = String::new();
    for client in cx.server.clients.iter() {
        if !client.is_gone() && filter.matches(cx.server, client, cx.client) {
            let out = if client.id == cx.client { cx.reply.unsent() } else { &client.out };
            text.push_str(&describe_with_output(cx.server, client, out));
            text.push('\n');
        }
    }
    cx.client().request_bytes = (0, 0);
    cx.reply.verbatim(b"txt", text.as_bytes());
    Ok(Outcome::Done)
}

/// Records the size of the current request in `Client::request_bytes`, so that CLIENT LIST and CLIENT INFO count it as
/// unconsumed input.
fn record_request_size(cx: &mut ServerContext<'_>) {
    let digits = |number: usize| number.checked_ilog10().unwrap_or(0) as usize + 1;
    let args: usize = cx.argv.iter().map(|arg| arg.len()).sum();
    let lengths: usize = cx.argv.iter().map(|arg| digits(arg.len()) + 5).sum();
    cx.client().request_bytes = (digits(cx.argv.len()) + 3 + lengths + args, args);
}

const CLIENT_NO_EVICT: Command = Command {
    info: CommandInfo {
        name: "no-evict",
        arity: Arity::Exactly(3),
        since: "7.0.0",
        group: Group::Connection,
        complexity: "O(1)",
        summary: "Controls whether the connection is exempt from client eviction.",
        flags: Flags::ADMIN.or(Flags::LOADING).or(Flags::NOSCRIPT).or(Flags::STALE),
        categories: Categories::CONNECTION,
        arguments: &[oneof("enabled", &[token("on", "ON"), token("off", "OFF")])],
        ..INFO
    },
    handler: Handler::Server(client_no_evict),
};
fn client_no_evict(cx: &mut ServerContext<'_>) -> CommandResult {
    set_flag(cx, ClientFlags::NO_EVICT)
}

const CLIENT_NO_TOUCH: Command = Command {
    info: CommandInfo {
        name: "no-touch",
        arity: Arity::Exactly(3),
        since: "7.2.0",
        group: Group::Connection,
        complexity: "O(1)",
        summary: "Controls whether the connection's commands update the LRU and LFU data of keys.",
        flags: Flags::LOADING.or(Flags::NOSCRIPT).or(Flags::STALE),
        categories: Categories::CONNECTION,
        arguments: &[oneof("enabled", &[token("on", "ON"), token("off", "OFF")])],
        ..INFO
    },
    handler: Handler::Server(client_no_touch),
};
fn client_no_touch(cx: &mut ServerContext<'_>) -> CommandResult {
    set_flag(cx, ClientFlags::NO_TOUCH)
}

const CLIENT_IMPORT_SOURCE: Command = Command {
    info: CommandInfo {
        name: "import-source",
        since: "8.1.0",
        summary: "Lets the connection see expired keys while the server is in import-mode.",
        ..CLIENT_NO_TOUCH.info
    },
    handler: Handler::Server(client_import_source),
};
fn client_import_source(cx: &mut ServerContext<'_>) -> CommandResult {
    let is_on = cx.argv[2].eq_ignore_ascii_case(b"on");
    if !is_on && !cx.argv[2].eq_ignore_ascii_case(b"off") {
        return Err(CommandError::Syntax);
    }
    if is_on && !cx.server.config.import_mode {
        return Err(CommandError::err("Server is not in import mode"));
    }
    let flags = &mut cx.client().flags;
    *flags = if is_on { flags.or(ClientFlags::IMPORT_SOURCE) } else { flags.without(ClientFlags::IMPORT_SOURCE) };
    cx.reply.ok();
    Ok(Outcome::Done)
}

const CLIENT_ASYNC_REPLICATION: Command = Command {
    info: CommandInfo {
        name: "async-replication",
        since: "8.10.0",
        summary: "Lets the connection opt out of synchronous replication, or opt in again.",
        flags: CLIENT_NO_TOUCH.info.flags.or(Flags::NO_MULTI),
        ..CLIENT_NO_TOUCH.info
    },
    handler: Handler::Server(client_async_replication),
};
fn client_async_replication(cx: &mut ServerContext<'_>) -> CommandResult {
    let client = cx.client();
    if !client.flags.has(ClientFlags::ASYNC_REPLICATION) {
        client.last_sync_epoch = client.holds.back().map_or(CommitEpoch::NONE, |&(_, epoch)| epoch);
    }
    set_flag(cx, ClientFlags::ASYNC_REPLICATION)
}

fn set_flag(cx: &mut ServerContext<'_>, flag: ClientFlags) -> CommandResult {
    let word = cx.argv[2];
    let client = cx.client();
    if word.eq_ignore_ascii_case(b"on") {
        client.flags = client.flags.or(flag);
    } else if word.eq_ignore_ascii_case(b"off") {
        client.flags = client.flags.without(flag);
    } else {
        return Err(CommandError::Syntax);
    }
    cx.reply.ok();
    Ok(Outcome::Done)
}

const CLIENT_PAUSE: Command = Command {
    info: CommandInfo {
        name: "pause",
        arity: Arity::AtLeast(3),
        since: "3.0.0",
        group: Group::Connection,
        complexity: "O(1)",
        summary: "Pauses all client commands, or only writes, until a timeout.",
        flags: Flags::ADMIN.or(Flags::LOADING).or(Flags::NOSCRIPT).or(Flags::STALE),
        categories: Categories::CONNECTION,
        arguments: &[
            integer("timeout"),
            oneof("mode", &[token("write", "WRITE"), token("all", "ALL")]).optional().since("6.2.0"),
        ],
        ..INFO
    },
    handler: Handler::Server(client_pause),
};
fn client_pause(cx: &mut ServerContext<'_>) -> CommandResult {
    let writes_only = match cx.argv.get(3) {
        None => false,
        Some(word) if word.eq_ignore_ascii_case(b"all") => false,
        Some(word) if word.eq_ignore_ascii_case(b"write") => true,
        Some(_) => return Err(CommandError::err("CLIENT PAUSE mode must be WRITE or ALL")),
    };
    let ms = context::timeout_whole_ms(cx.argv[2], cx.now.unix())?;
    let until = cx.now.mono.plus_us(ms.saturating_mul(1000));
    cx.server.pause(PauseCause::Client, until, writes_only);
    cx.reply.ok();
    Ok(Outcome::Done)
}

const CLIENT_REPLY: Command = Command {
    info: CommandInfo {
        name: "reply",
        arity: Arity::Exactly(3),
        since: "3.2.0",
        group: Group::Connection,
        complexity: "O(1)",
        summary: "Turns replies to the connection on or off, or skips one.",
        // The reply to EXEC has an element for each command, so a missing one would shift all later replies.
        flags: Flags::LOADING.or(Flags::NO_MULTI).or(Flags::NOSCRIPT).or(Flags::STALE),
        categories: Categories::CONNECTION,
        arguments: &[oneof("action", &[token("on", "ON"), token("off", "OFF"), token("skip", "SKIP")])],
        ..INFO
    },
    handler: Handler::Server(client_reply),
};
fn client_reply(cx: &mut ServerContext<'_>) -> CommandResult {
    let word = cx.argv[2];
    let client = cx.client();
    let off = ClientFlags::REPLY_OFF;
    if word.eq_ignore_ascii_case(b"on") {
        client.flags = client.flags.without(off.or(ClientFlags::REPLY_SKIP));
        cx.reply.ok();
    } else if word.eq_ignore_ascii_case(b"off") {
        client.flags = client.flags.or(off);
    } else if word.eq_ignore_ascii_case(b"skip") {
        if !client.flags.has(off) {
            client.flags = client.flags.or(ClientFlags::REPLY_SKIP_NEXT);
        }
    } else {
        return Err(CommandError::Syntax);
    }
    Ok(Outcome::Done)
}

const CLIENT_SETINFO: Command = Command {
    info: CommandInfo {
        name: "setinfo",
        arity: Arity::Exactly(4),
        since: "7.2.0",
        group: Group::Connection,
        complexity: "O(1)",
        summary: "Records the name or version of the client library for this connection.",
        flags: Flags::LOADING.or(Flags::NOSCRIPT).or(Flags::STALE),
        categories: Categories::CONNECTION,
        arguments: &[oneof("attr", &[string("libname").token("LIB-NAME"), string("libver").token("LIB-VER")])],
        tips: &["request_policy:all_nodes", "response_policy:all_succeeded"],
        ..INFO
    },
    handler: Handler::Server(client_setinfo),
};
fn client_setinfo(cx: &mut ServerContext<'_>) -> CommandResult {
    let option = cx.argv[2];
    let value = cx.argv[3];
    let is_name = option.eq_ignore_ascii_case(b"lib-name");
    if !is_name && !option.eq_ignore_ascii_case(b"lib-ver") {
        return Err(CommandError::err(format!("Unrecognized option '{}'", shown(option))));
    }
    if !is_printable(value) {
        let option = if is_name { "lib-name" } else { "lib-ver" };
        return Err(CommandError::err(format!("{option} cannot contain spaces, newlines or special characters.")));
    }
    let client = cx.client();
    *(if is_name { &mut client.lib_name } else { &mut client.lib_ver }) = value.to_vec();
    cx.reply.ok();
    Ok(Outcome::Done)
}

const CLIENT_SETNAME: Command = Command {
    info: CommandInfo {
        name: "setname",
        arity: Arity::Exactly(3),
        since: "2.6.9",
        group: Group::Connection,
        complexity: "O(1)",
        summary: "Names the connection.",
        flags: Flags::LOADING.or(Flags::NOSCRIPT).or(Flags::STALE),
        categories: Categories::CONNECTION,
        arguments: &[string("connection-name")],
        tips: &["request_policy:all_nodes", "response_policy:all_succeeded"],
        ..INFO
    },
    handler: Handler::Server(client_setname),
};
fn client_setname(cx: &mut ServerContext<'_>) -> CommandResult {
    check_name(cx.argv[2])?;
    let name = cx.argv[2];
    cx.client().set_name(name);
    cx.reply.ok();
    Ok(Outcome::Done)
}

/// Validates a connection name.
pub(super) fn check_name(name: &[u8]) -> Result<(), CommandError> {
    if is_printable(name) {
        return Ok(());
    }
    Err(CommandError::err("Client names cannot contain spaces, newlines or special characters."))
}

fn is_printable(text: &[u8]) -> bool {
    text.iter().all(u8::is_ascii_graphic)
}

const CLIENT_UNBLOCK: Command = Command {
    info: CommandInfo {
        name: "unblock",
        arity: Arity::AtLeast(3),
        since: "5.0.0",
        group: Group::Connection,
        complexity: "O(log N) where N is the number of client connections",
        summary: "Unblocks a client that is waiting in a blocking command.",
        flags: Flags::ADMIN.or(Flags::LOADING).or(Flags::NOSCRIPT).or(Flags::STALE),
        categories: Categories::CONNECTION,
        arguments: &[
            integer("client-id"),
            oneof("unblock-type", &[token("timeout", "TIMEOUT"), token("error", "ERROR")]).optional(),
        ],
        ..INFO
    },
    handler: Handler::Server(client_unblock),
};
fn client_unblock(cx: &mut ServerContext<'_>) -> CommandResult {
    // Valkey ignores several reasons.
    let reason = if cx.argv.len() == 4 { cx.argv.get(3) } else { None };
    let error = match reason {
        None => None,
        Some(word) if word.eq_ignore_ascii_case(b"timeout") => None,
        Some(word) if word.eq_ignore_ascii_case(b"error") => Some("UNBLOCKED client unblocked via CLIENT UNBLOCK"),
        Some(_) => return Err(CommandError::err("CLIENT UNBLOCK reason should be TIMEOUT or ERROR")),
    };
    let id = ClientId(context::integer(cx.argv[2])? as u64);
    let blocked = cx.server.clients.get(id).and_then(|client| client.blocked.as_ref());
    let may_end = blocked.is_some_and(|blocked| blocked.block.timeout_reply.may_end_early());
    let done = may_end && wake::unblock_client(cx.server, id, error);
    cx.reply.int(i64::from(done));
    Ok(Outcome::Done)
}

const CLIENT_UNPAUSE: Command = Command {
    info: CommandInfo {
        name: "unpause",
        arity: Arity::Exactly(2),
        since: "6.2.0",
        group: Group::Connection,
        complexity: "O(N) where N is the number of paused clients",
        summary: "Resumes the clients that CLIENT PAUSE suspended.",
        flags: Flags::ADMIN.or(Flags::LOADING).or(Flags::NOSCRIPT).or(Flags::STALE),
        categories: Categories::CONNECTION,
        ..INFO
    },
    handler: Handler::Server(client_unpause),
};
fn client_unpause(cx: &mut ServerContext<'_>) -> CommandResult {
    cx.server.end_pause_of(PauseCause::Client);
    cx.reply.ok();
    Ok(Outcome::Done)
}
