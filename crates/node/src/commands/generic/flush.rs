//! Commands that act on whole databases or wait for replicas.

use crate::keyspace::{DbIndex, Keyspace};
use crate::persistence::aof::AofState;
use crate::resp::CommandError;
use crate::service::replication::{ReplicationContext, master};
use crate::service::{PersistenceContext, aof, commit, snapshot, snapshot_queue};
use crate::spec::*;
use crate::state::client::{Block, ReplicaWait, TimeoutReply, WaitPlace};
use crate::state::proxy::handlers;
use crate::state::{
    ClientFlags, Command, CommandResult, DataContext, Handler, Outcome, ServerContext, WaitReason, context,
};

pub(super) const DBSIZE: Command = Command {
    info: CommandInfo {
        name: "dbsize",
        arity: Arity::Exactly(1),
        since: "1.0.0",
        group: Group::Server,
        complexity: "O(1)",
        summary: "Counts the keys of the database.",
        flags: Flags::FAST.or(Flags::READONLY),
        categories: Categories::KEYSPACE,
        tips: &["request_policy:all_shards", "response_policy:agg_sum"],
        ..INFO
    },
    handler: Handler::Server(dbsize),
};
pub(super) const FLUSHALL: Command = Command {
    info: CommandInfo {
        name: "flushall",
        arity: Arity::AtLeast(1),
        since: "1.0.0",
        group: Group::Server,
        complexity: "O(N) where N is the number of keys, or O(1) if they are freed in the background",
        summary: "Removes all keys of all databases.",
        flags: Flags::WRITE,
        categories: Categories::DANGEROUS.or(Categories::KEYSPACE),
        arguments: &[oneof(
            "flush-type",
            &[token("async", "ASYNC").since("4.0.0"), token("sync", "SYNC").since("6.2.0")],
        )
        .optional()],
        tips: &["request_policy:all_shards", "response_policy:all_succeeded"],
        ..INFO
    },
    handler: Handler::Server(flushall),
};
pub(super) const FLUSHDB: Command = Command {
    info: CommandInfo {
        name: "flushdb",
        arity: Arity::AtLeast(1),
        since: "1.0.0",
        group: Group::Server,
        complexity: "O(N) where N is the number of keys, or O(1) if they are freed in the background",
        summary: "Removes all keys of the database.",
        flags: Flags::WRITE,
        categories: Categories::DANGEROUS.or(Categories::KEYSPACE),
        arguments: &[oneof(
            "flush-type",
            &[token("async", "ASYNC").since("4.0.0"), token("sync", "SYNC").since("6.2.0")],
        )
        .optional()],
        tips: &["request_policy:all_shards", "response_policy:all_succeeded"],
        ..INFO
    },
    handler: Handler::Data(flushdb),
};
pub(super) const SWAPDB: Command = Command {
    info: CommandInfo {
        name: "swapdb",
        arity: Arity::Exactly(3),
        since: "4.0.0",
        group: Group::Server,
        complexity: "O(1), plus O(N) for the N clients that watch keys in either database",
        summary: "Exchanges two databases.",
        flags: Flags::FAST.or(Flags::WRITE),
        categories: Categories::DANGEROUS.or(Categories::KEYSPACE),
        arguments: &[integer("index1"), integer("index2")],
        ..INFO
    },
    handler: Handler::Data(swapdb),
};
pub(super) const WAIT: Command = Command {
    info: CommandInfo {
        name: "wait",
        arity: Arity::Exactly(3),
        since: "3.0.0",
        group: Group::Generic,
        complexity: "O(1)",
        summary: "Waits until replicas have acknowledged the writes of this connection.",
        flags: Flags::BLOCKING,
        categories: Categories::CONNECTION,
        arguments: &[integer("numreplicas"), integer("timeout")],
        tips: &["request_policy:all_shards", "response_policy:agg_min"],
        ..INFO
    },
    handler: Handler::Server(wait),
};
pub(super) const WAITAOF: Command = Command {
    info: CommandInfo {
        name: "waitaof",
        arity: Arity::Exactly(4),
        since: "7.2.0",
        group: Group::Generic,
        complexity: "O(1)",
        summary: "Waits until the writes of this connection are synced to append-only files.",
        flags: Flags::BLOCKING,
        categories: Categories::CONNECTION,
        arguments: &[integer("numlocal"), integer("numreplicas"), integer("timeout")],
        tips: &["request_policy:all_shards", "response_policy:agg_min"],
        ..INFO
    },
    handler: Handler::Server(waitaof),
};

fn dbsize(cx: &mut ServerContext<'_>) -> CommandResult {
    let db = cx.db_index();
    let migrated =
        if cx.client().flags.has(ClientFlags::PROXY_LINK) { handlers::migrated_keys(cx.server, db) } else { 0 };
    let size = cx.server.keyspace.db(db).len().saturating_sub(migrated);
    cx.reply.int(size as i64);
    Ok(Outcome::Done)
}

/// When a flush replies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ReplyTiming {
    /// Replies immediately.
    Now,
    /// Replies after a background thread has freed the data.
    WhenFreed,
}

fn flush(
    keyspace: &mut Keyspace,
    which: Option<DbIndex>,
    argv: &[&[u8]],
    lazy_by_default: bool,
    may_wait: bool,
) -> Result<ReplyTiming, CommandError> {
    let lazy = match argv.get(1).map(|word| word.to_ascii_uppercase()).as_deref() {
        None => lazy_by_default,
        Some(b"ASYNC") => true,
        Some(b"SYNC") => false,
        Some(_) => return Err(CommandError::Syntax),
    };
    if argv.len() > 2 {
        return Err(CommandError::Syntax);
    }
    let removed = keyspace.flush(which, lazy || may_wait);
    if keyspace.total_keys() == 0 {
        // Retire the compression dictionaries, because they hold fragments of the deleted values.
        keyspace.compression.retire_dictionaries();
    }
    // Propagate the flush even if it removed nothing here.
    keyspace.dirty += removed as u64 + 1;
    Ok(if !lazy && may_wait { ReplyTiming::WhenFreed } else { ReplyTiming::Now })
}

fn flushdb(cx: &mut DataContext<'_>) -> CommandResult {
    let index = cx.db.index();
    let lazy = cx.config.lazyfree_lazy_user_flush;
    let may_wait = !cx.deny_blocking;
    if flush(cx.db.keyspace(), Some(index), cx.argv, lazy, may_wait)? == ReplyTiming::WhenFreed {
        return Ok(Outcome::Wait(WaitReason::LazyFree));
    }
    cx.reply.ok();
    Ok(Outcome::Done)
}

fn flushall(cx: &mut ServerContext<'_>) -> CommandResult {
    let server = &mut *cx.server;
    let lazy = server.config.lazyfree_lazy_user_flush;
    let timing = flush(&mut server.keyspace, None, cx.argv, lazy, !cx.deny_blocking)?;
    // A save in progress is now obsolete. Cancel it and update the RDB file immediately.
    if server.persistence.loading.is_none() {
        snapshot::cancel(&mut server.persistence, &mut server.keyspace);
        master::drop_snapshot(&mut ReplicationContext::of(server));
        if !server.config.save.0.is_empty() {
            let event = snapshot_queue::abort_obsolete(&mut PersistenceContext::of(cx.server));
            commit::route(cx.server, event);
            // The result of the save is ignored here: a failure is logged, and later writes are refused.
            cx.server.persistence.is_ahead = true;
            let _ = snapshot_queue::save_now(cx.server);
            cx.server.persistence.is_ahead = false;
        }
    }
    if timing == ReplyTiming::WhenFreed {
        return Ok(Outcome::Wait(WaitReason::LazyFree));
    }
    cx.reply.ok();
    Ok(Outcome::Done)
}

fn swapdb(cx: &mut DataContext<'_>) -> CommandResult {
    if cx.config.cluster_enabled {
        return Err(CommandError::err("SWAPDB is not allowed in cluster mode"));
    }
    let number = |arg, text| context::database_number(arg).map_err(|_| CommandError::err(text));
    let first = number(cx.argv[1], "invalid first DB index")?;
    let second = number(cx.argv[2], "invalid second DB index")?;
    let databases = cx.db.keyspace().databases() as i64;
    if !(0..databases).contains(&first) || !(0..databases).contains(&second) {
        return Err(CommandError::err("DB index is out of range"));
    }
    if first != second {
        cx.db.keyspace().swap(DbIndex(first as u16), DbIndex(second as u16));
    }
    cx.db.keyspace().dirty += 1;
    cx.reply.ok();
    Ok(Outcome::Done)
}

fn wait(cx: &mut ServerContext<'_>) -> CommandResult {
    let replicas = context::integer(cx.argv[1])?;
    let timeout_ms = context::timeout_whole_ms(cx.argv[2], cx.now.unix())?;
    if cx.server.is_replica() {
        return Err(CommandError::err(
            "WAIT cannot be used with replica instances. Please also note that since Redis 4.0 if a replica is configured to \
             be writable (which is not the default) writes to replicas are just local and are not propagated.",
        ));
    }
    let offset = cx.client().write_offset;
    let wait = ReplicaWait { offset, replicas: replicas.max(0) as usize, place: WaitPlace::Memory };
    if wait.is_over(cx.server) || cx.deny_blocking {
        let replicas = &cx.server.replication.replicas;
        cx.reply.int(replicas.count_acknowledged(cx.server.replication.offset_of(offset)) as i64);
        return Ok(Outcome::Done);
    }
    Ok(wait_for_replicas(cx, wait, timeout_ms))
}

/// Blocks the client and requests acknowledgements from the replicas.
fn wait_for_replicas(cx: &mut ServerContext<'_>, wait: ReplicaWait, timeout_ms: u64) -> Outcome {
    cx.server.waiters.replicas.insert(cx.client, wait);
    cx.server.replication.wants_ack = true;
    Outcome::Block(Block::without_keys(timeout_ms, wait.reply()))
}

fn waitaof(cx: &mut ServerContext<'_>) -> CommandResult {
    let local = context::integer(cx.argv[1])?;
    if !(0..=1).contains(&local) {
        return Err(CommandError::err("value is out of range, value must between 0 and 1"));
    }
    let replicas = context::integer(cx.argv[2])?;
    if replicas < 0 {
        return Err(CommandError::NotPositive);
    }
    let timeout_ms = context::timeout_whole_ms(cx.argv[3], cx.now.unix())?;
    if cx.server.is_replica() {
        return Err(CommandError::err(
            "WAITAOF cannot be used with replica instances. Please also note that writes to replicas are just local and are \
             not propagated.",
        ));
    }
    let id = cx.client;
    let offset = cx.client().write_offset;
    let aof = &cx.server.persistence.aof;
    if local > 0 && !cx.server.config.appendonly {
        return Err(CommandError::coded(aof::WAITAOF_OFF));
    }
    let is_synced = aof.state != AofState::Off && aof.synced_offset >= offset;
    let wait = ReplicaWait { offset, replicas: replicas as usize, place: WaitPlace::File { local: local > 0 } };
    if wait.is_over(cx.server) || cx.deny_blocking {
        let replication = &cx.server.replication;
        cx.reply.array(2);
        cx.reply.int(i64::from(is_synced));
        cx.reply.int(replication.replicas.count_fsynced(replication.offset_of(offset)) as i64);
        return Ok(Outcome::Done);
    }
    if replicas == 0 {
        cx.server.waiters.fsync.insert((offset, id));
        return Ok(Outcome::Block(Block::without_keys(timeout_ms, TimeoutReply::Synced { offset })));
    }
    Ok(wait_for_replicas(cx, wait, timeout_ms))
}
