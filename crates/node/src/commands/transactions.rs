//! Transactions: MULTI queues commands, and EXEC runs them unless a watched key has changed.

use super::string::condition::Condition;
use crate::resp::CommandError;
use crate::service::memory::check_client_state;
use crate::spec::*;
use crate::state::client::{Watched, tracking, transaction};
use crate::state::exec_conditions::ExecCondition;
use crate::state::{
    ClientFlags, ClientIndex, Command, CommandResult, Handler, Outcome, ServerContext, exec_conditions,
};

/// The commands of this family.
pub(crate) const COMMANDS: &[Command] = &[DISCARD, EXEC, MULTI, UNWATCH, WATCH];

fn client_index(cx: &mut ServerContext<'_>) -> Option<ClientIndex> {
    cx.server.clients.index_of(cx.client)
}

const DISCARD: Command = Command {
    info: CommandInfo {
        name: "discard",
        arity: Arity::Exactly(1),
        since: "2.0.0",
        group: Group::Transactions,
        complexity: "O(N) where N is the number of queued commands",
        summary: "Drops the queued commands and ends the transaction.",
        flags: Flags::ALLOW_BUSY.or(Flags::FAST).or(Flags::LOADING).or(Flags::NOSCRIPT).or(Flags::STALE),
        properties: Properties::NEVER_QUEUED,
        categories: Categories::TRANSACTION,
        ..INFO
    },
    handler: Handler::Server(discard),
};
fn discard(cx: &mut ServerContext<'_>) -> CommandResult {
    if !cx.client().flags.has(ClientFlags::MULTI) {
        return Err(CommandError::err("DISCARD without MULTI"));
    }
    if let Some(index) = client_index(cx) {
        transaction::discard(cx.server, index);
    }
    cx.reply.ok();
    Ok(Outcome::Done)
}

const EXEC: Command = Command {
    info: CommandInfo {
        name: "exec",
        arity: Arity::Exactly(1),
        since: "1.2.0",
        group: Group::Transactions,
        complexity: "The sum of the queued commands' complexities",
        summary: "Runs the queued commands of a transaction atomically.",
        flags: Flags::LOADING.or(Flags::NOSCRIPT).or(Flags::SKIP_SLOWLOG).or(Flags::STALE),
        properties: Properties::NEVER_QUEUED,
        categories: Categories::TRANSACTION,
        ..INFO
    },
    handler: Handler::Server(exec),
};
fn exec(cx: &mut ServerContext<'_>) -> CommandResult {
    let flags = cx.client().flags;
    if !flags.has(ClientFlags::MULTI) {
        return Err(CommandError::err("EXEC without MULTI"));
    }
    let Some(index) = client_index(cx) else { return Ok(Outcome::Done) };
    let is_changed = flags.has(ClientFlags::DIRTY_CAS) || a_watched_key_expired(cx);
    if flags.has(ClientFlags::DIRTY_EXEC) {
        transaction::discard(cx.server, index);
        return Err(CommandError::coded("EXECABORT Transaction discarded because of previous errors."));
    }
    let holds = if is_changed { Ok(false) } else { conditions_hold(cx) };
    if let Err(error) = holds {
        transaction::discard(cx.server, index);
        return Err(CommandError::coded(format!("EXECABORT Transaction discarded because of: {error}")));
    }
    if matches!(holds, Ok(false)) {
        transaction::discard(cx.server, index);
        // The reply reveals a change to a key, which may not be durable yet.
        cx.server.keyspace.unsynced.see_all();
        cx.reply.null_array();
        return Ok(Outcome::Done);
    }
    transaction::unwatch(cx.server, index);
    Ok(Outcome::RunQueued)
}

/// Do all conditions of the EXEC request hold?
fn conditions_hold(cx: &mut ServerContext<'_>) -> Result<bool, CommandError> {
    let conditions = exec_conditions::parse(cx.argv).ok_or(CommandError::Syntax)?;
    let db = cx.db_index();
    let mut db = cx.server.keyspace.db(db);
    for (key, condition) in conditions {
        let holds = match condition {
            ExecCondition::Equals(value) => Condition::Equals(value).holds(db.peek(key))?,
            ExecCondition::Differs(value) => Condition::Differs(value).holds(db.peek(key))?,
            ExecCondition::Exists(exists) => db.exists(key) == exists,
        };
        if !holds {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Has a watched key expired since WATCH? It counts as changed even before anything deletes it.
fn a_watched_key_expired(cx: &mut ServerContext<'_>) -> bool {
    let id = cx.client;
    // Take the list temporarily, because looking up a key may change its watch state.
    let watched = std::mem::take(&mut cx.client().watched);
    let is_expired = watched.iter().any(|key| {
        cx.server.watches.state(key, id) == Some(Watched::Present)
            && Watched::of(&mut cx.server.keyspace.db(key.0), &key.1) == Watched::Due
    });
    cx.client().watched = watched;
    is_expired
}

const MULTI: Command = Command {
    info: CommandInfo {
        name: "multi",
        arity: Arity::Exactly(1),
        since: "1.2.0",
        group: Group::Transactions,
        complexity: "O(1)",
        summary: "Begins a transaction.",
        flags: Flags::ALLOW_BUSY.or(Flags::FAST).or(Flags::LOADING).or(Flags::NOSCRIPT).or(Flags::STALE),
        properties: Properties::NEVER_QUEUED.or(Properties::SENT_BY_PROXY),
        categories: Categories::TRANSACTION,
        ..INFO
    },
    handler: Handler::Server(multi),
};
fn multi(cx: &mut ServerContext<'_>) -> CommandResult {
    let client = cx.client();
    if client.flags.has(ClientFlags::MULTI) {
        return Err(CommandError::err("MULTI calls can not be nested"));
    }
    client.flags = client.flags.or(ClientFlags::MULTI);
    client.multi = Some(Box::default());
    cx.reply.ok();
    Ok(Outcome::Done)
}

const UNWATCH: Command = Command {
    info: CommandInfo {
        name: "unwatch",
        arity: Arity::Exactly(1),
        since: "2.2.0",
        group: Group::Transactions,
        complexity: "O(1)",
        summary: "Stops watching all keys.",
        flags: Flags::ALLOW_BUSY.or(Flags::FAST).or(Flags::LOADING).or(Flags::NOSCRIPT).or(Flags::STALE),
        properties: Properties::SENT_BY_PROXY,
        categories: Categories::TRANSACTION,
        ..INFO
    },
    handler: Handler::Server(unwatch),
};
fn unwatch(cx: &mut ServerContext<'_>) -> CommandResult {
    if let Some(index) = client_index(cx) {
        transaction::unwatch(cx.server, index);
    }
    let client = cx.client();
    client.flags = client.flags.without(ClientFlags::DIRTY_CAS);
    cx.reply.ok();
    Ok(Outcome::Done)
}

const WATCH: Command = Command {
    info: CommandInfo {
        name: "watch",
        arity: Arity::AtLeast(2),
        since: "2.2.0",
        group: Group::Transactions,
        complexity: "O(1) for every key.",
        summary: "Watches keys, so that the next EXEC aborts if any of them changes.",
        flags: Flags::ALLOW_BUSY.or(Flags::FAST).or(Flags::LOADING).or(Flags::NOSCRIPT).or(Flags::STALE),
        properties: Properties::NEVER_QUEUED,
        categories: Categories::TRANSACTION,
        keys: &[KeySpec::range(1, -1, 1, KeyFlags::RO)],
        arguments: &[key("key", 0).multiple()],
        ..INFO
    },
    handler: Handler::Server(watch),
};
fn watch(cx: &mut ServerContext<'_>) -> CommandResult {
    if cx.client().flags.has(ClientFlags::MULTI) {
        return Err(CommandError::err("WATCH inside MULTI is not allowed"));
    }
    // A transaction that is already bound to abort needs no further watches.
    if cx.client().flags.has(ClientFlags::DIRTY_CAS) {
        cx.reply.ok();
        return Ok(Outcome::Done);
    }
    if let Err(error) = check_client_state(cx.server, cx.client) {
        // The client may not read this error before it sends EXEC, which must not run without the watch.
        cx.client().flags = cx.client().flags.or(ClientFlags::DIRTY_CAS);
        return Err(error);
    }
    let db = cx.db_index();
    for &key in &cx.argv[1..] {
        let state = Watched::of(&mut cx.server.keyspace.db(db), key);
        if cx.server.watches.add(db, key, cx.client, state) {
            cx.client().watched.push((db, key.to_vec()));
        }
    }
    tracking::follow(cx.server);
    cx.reply.ok();
    Ok(Outcome::Done)
}
