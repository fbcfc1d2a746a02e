//! Commands that save the dataset on demand.

use crate::base::log;
use crate::resp::CommandError;
use crate::service::aof::rewrite::{self, RewriteRefusal};
use crate::service::snapshot::{self, SaveRefusal};
use crate::service::snapshot_queue;
use crate::spec::*;
use crate::state::{Command, CommandResult, Handler, Outcome, ServerContext};

const IN_PROGRESS: &str = "Background save already in progress";

pub(super) const SAVE: Command = Command {
    info: CommandInfo {
        name: "save",
        arity: Arity::Exactly(1),
        since: "1.0.0",
        group: Group::Server,
        complexity: "O(N) where N is the number of keys in all databases",
        summary: "Writes a snapshot to the RDB file, blocking all clients until it is complete.",
        flags: Flags::ADMIN.or(Flags::NO_ASYNC_LOADING).or(Flags::NO_MULTI).or(Flags::NOSCRIPT),
        ..INFO
    },
    handler: Handler::Server(save),
};

fn save(cx: &mut ServerContext<'_>) -> CommandResult {
    match snapshot_queue::save_now(cx.server) {
        Ok(()) => cx.reply.ok(),
        Err(SaveRefusal::Busy) => return Err(CommandError::err(IN_PROGRESS)),
        Err(SaveRefusal::Taken(why)) => return Err(CommandError::err(why)),
        Err(SaveRefusal::Failed(_)) => return Err(CommandError::coded("ERR")),
    }
    Ok(Outcome::Done)
}

pub(super) const BGSAVE: Command = Command {
    info: CommandInfo {
        name: "bgsave",
        arity: Arity::AtLeast(1),
        since: "1.0.0",
        group: Group::Server,
        complexity: "O(1); the file is written in the background",
        summary: "Writes a point-in-time snapshot to the RDB file in the background.",
        flags: Flags::ADMIN.or(Flags::NO_ASYNC_LOADING).or(Flags::NOSCRIPT),
        arguments: &[token("schedule", "SCHEDULE").optional().since("3.2.2")],
        ..INFO
    },
    handler: Handler::Server(bgsave),
};

fn bgsave(cx: &mut ServerContext<'_>) -> CommandResult {
    let option = cx.argv.get(1).map(|word| word.to_ascii_lowercase());
    let schedule = match (option.as_deref(), cx.argv.len()) {
        (None, _) => false,
        (Some(b"schedule"), 2) => true,
        (Some(b"cancel"), 2) => return cancel(cx),
        _ => return Err(CommandError::Syntax),
    };
    let persistence = &mut cx.server.persistence;
    if persistence.is_saving() {
        return Err(CommandError::err(IN_PROGRESS));
    }
    if schedule && persistence.running.is_some() {
        persistence.rdb_scheduled = true;
        cx.reply.simple("Background saving scheduled");
        return Ok(Outcome::Done);
    }
    if persistence.refuses_saves() {
        return Err(CommandError::err(
            "Another child process is active (AOF?): can't BGSAVE right now. Use BGSAVE SCHEDULE in order to schedule a \
             BGSAVE whenever possible.",
        ));
    }
    match snapshot::begin_rdb(cx.server) {
        Ok(()) => {
            log::notice("Background saving started");
            cx.reply.simple("Background saving started");
            Ok(Outcome::Done)
        }
        Err(SaveRefusal::Busy) => Err(CommandError::err(IN_PROGRESS)),
        Err(SaveRefusal::Taken(why)) => Err(CommandError::err(why)),
        Err(SaveRefusal::Failed(_)) => Err(CommandError::coded("ERR")),
    }
}

fn cancel(cx: &mut ServerContext<'_>) -> CommandResult {
    let persistence = &mut cx.server.persistence;
    if persistence.is_saving() {
        snapshot::cancel(&mut cx.server.persistence, &mut cx.server.keyspace);
        log::notice("Background saving will be aborted due to user request");
        cx.reply.simple("Background saving cancelled");
    } else if std::mem::take(&mut persistence.rdb_scheduled) {
        cx.reply.simple("Scheduled background saving cancelled");
    } else {
        return Err(CommandError::err("Background saving is currently not in progress or scheduled"));
    }
    Ok(Outcome::Done)
}

pub(super) const BGREWRITEAOF: Command = Command {
    info: CommandInfo {
        name: "bgrewriteaof",
        arity: Arity::Exactly(1),
        since: "1.0.0",
        group: Group::Server,
        complexity: "O(1); the file is written in the background",
        summary: "Compacts the append-only file by rewriting it in the background.",
        flags: Flags::ADMIN.or(Flags::NO_ASYNC_LOADING).or(Flags::NOSCRIPT),
        ..INFO
    },
    handler: Handler::Server(bgrewriteaof),
};

fn bgrewriteaof(cx: &mut ServerContext<'_>) -> CommandResult {
    match rewrite::request(cx.server) {
        Ok(()) => cx.reply.simple("Background append only file rewriting started"),
        Err(RewriteRefusal::Scheduled) => cx.reply.simple("Background append only file rewriting scheduled"),
        Err(RewriteRefusal::Busy) => {
            return Err(CommandError::err("Background append only file rewriting already in progress"));
        }
        Err(RewriteRefusal::Failed(_)) => {
            return Err(CommandError::err(
                "Can't execute an AOF background rewriting. Please check the server logs for more information.",
            ));
        }
    }
    Ok(Outcome::Done)
}

pub(super) const LASTSAVE: Command = Command {
    info: CommandInfo {
        name: "lastsave",
        arity: Arity::Exactly(1),
        since: "1.0.0",
        group: Group::Server,
        complexity: "O(1)",
        summary: "Reports the Unix time in seconds of the last successful save.",
        flags: Flags::FAST.or(Flags::LOADING).or(Flags::STALE),
        categories: Categories::ADMIN.or(Categories::DANGEROUS),
        tips: &["nondeterministic_output"],
        ..INFO
    },
    handler: Handler::Server(lastsave),
};

fn lastsave(cx: &mut ServerContext<'_>) -> CommandResult {
    cx.reply.int(cx.server.persistence.last_save);
    Ok(Outcome::Done)
}
