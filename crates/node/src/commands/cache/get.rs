//! CACHE.GET. A hit takes the same code path as GET; only a miss accesses the lease table and the server.

use crate::commands::string::reply_string;
use crate::dispatch::{gates, memory};
use crate::keyspace::Fallback;
use crate::resp::CommandError;
use crate::spec::*;
use crate::state::context::Args;
use crate::state::{
    Block, ClientFlags, Command, CommandId, CommandResult, DataContext, Handler, Outcome, ServerContext, TimeoutReply,
    permission,
};
use crate::storage::Type;

use super::may_keep_record;

const LEASE_DEFAULT_MS: u64 = 10_000;

pub(super) const GET: Command = Command {
    info: CommandInfo {
        name: "cache.get",
        arity: Arity::AtLeast(2),
        since: "0.2.0",
        group: Group::Cache,
        complexity: "O(1) for a hit; otherwise O(log N) where N is the size of the lease table",
        summary: "Reads a string, and on a miss grants one caller a lease to fill it.",
        // The command is not flagged WRITE, so that hits are served while writes are paused or refused. It is not
        // flagged READONLY either, because clients would then send it to replicas, which grant no leases.
        flags: Flags::BLOCKING.or(Flags::FAST),
        categories: Categories::READ.or(Categories::STRING),
        keys: &[KeySpec::first(KeyFlags::RO.or(KeyFlags::ACCESS))],
        arguments: &[
            key("key", 0),
            integer("lease-milliseconds").token("LEASE").optional(),
            integer("wait-milliseconds").token("WAIT").optional(),
            token("bypass", "BYPASS").optional(),
        ],
        ..INFO
    },
    handler: Handler::Data(get),
};

struct Options {
    lease_ms: u64,
    wait_ms: u64,
    /// The caller understands the status `bypass`.
    accepts_bypass: bool,
}

impl Options {
    fn parse(argv: &[&[u8]]) -> Result<Options, CommandError> {
        let mut lease_ms = None;
        let mut wait_ms = None;
        let mut accepts_bypass = false;
        let mut args = Args::new(argv, 2);
        while args.left() > 0 {
            if !accepts_bypass && args.take_word("BYPASS") {
                accepts_bypass = true;
                continue;
            }
            let option = if wait_ms.is_none() && args.take_word("WAIT") {
                &mut wait_ms
            } else if lease_ms.is_none() && args.take_word("LEASE") {
                &mut lease_ms
            } else {
                return Err(CommandError::Syntax);
            };
            *option = Some(u64::try_from(args.integer()?).map_err(|_| CommandError::NotPositive)?);
        }
        Ok(Options { lease_ms: lease_ms.unwrap_or(LEASE_DEFAULT_MS), wait_ms: wait_ms.unwrap_or(0), accepts_bypass })
    }
}

fn get(cx: &mut DataContext<'_>) -> CommandResult {
    // A hit does not use the options, but must reject invalid ones just as a miss does. The common form is recognized
    // without parsing.
    match cx.argv {
        [_, _] => {}
        [_, _, b"WAIT" | b"LEASE", [b'1'..=b'9', rest @ ..]]
            if rest.len() < 9 && rest.iter().all(u8::is_ascii_digit) => {}
        argv => _ = Options::parse(argv)?,
    }
    let Some(entry) = cx.db.lookup_read(cx.argv[1]) else { return Ok(Outcome::WithServer(miss)) };
    if entry.value_type() != Type::String {
        return Err(CommandError::WrongType);
    }
    cx.reply.raw(b"*3\r\n+hit\r\n");
    reply_string(&mut cx.reply, entry);
    cx.reply.null();
    Ok(Outcome::Done)
}

fn miss(cx: &mut ServerContext<'_>) -> CommandResult {
    let options = Options::parse(cx.argv)?;
    let key = cx.argv[1];
    let index = cx.db_index();
    let now = cx.now.mono;
    let may_wait = options.wait_ms > 0 && !cx.deny_blocking;
    let db = cx.server.keyspace.db(index);
    let is_leased = db.is_leased(key, now);
    if options.accepts_bypass && db.fallback(key, now).is_none() {
        // A caller that may not fill the key still benefits from the fill of a lease's holder.
        let can_expect_fill = server_accepts_fill(cx, key) && (is_leased || caller_may_fill(cx, key));
        if !can_expect_fill {
            cx.reply.array(3);
            cx.reply.simple("bypass");
            cx.reply.null();
            cx.reply.null();
            return Ok(Outcome::Done);
        }
    }
    let db = cx.server.keyspace.db(index);
    let fallback = db.fallback(key, now);
    if is_leased && fallback.is_none() && may_wait {
        cx.server.keyspace.leases.stats.waits += 1;
        return Ok(wait_for_fill(key, options.wait_ms));
    }
    let is_stale = matches!(fallback, Some(Fallback::Stale(_)));
    let is_absent = matches!(fallback, Some(Fallback::Absent));
    cx.reply.array(3);
    if let Some(Fallback::Stale(entry)) = fallback {
        cx.reply.simple("stale");
        reply_string(&mut cx.reply, entry);
    } else {
        cx.reply.simple(if is_absent { "absent" } else { "miss" });
        cx.reply.null();
    }
    let stats = &mut cx.server.keyspace.leases.stats;
    stats.stale_hits += u64::from(is_stale);
    stats.absent_hits += u64::from(is_absent);
    // A lease that cannot be used would only make other clients wait.
    if is_leased || is_absent || options.lease_ms == 0 || !server_accepts_fill(cx, key) || !caller_may_fill(cx, key) {
        cx.reply.null();
    } else {
        let lease_ms = options.lease_ms.min(cx.server.config.lease_max_time as u64);
        let token = cx.server.keyspace.db(index).grant_lease(cx.client.0, key, now.plus_us(lease_ms * 1000));
        cx.reply.bulk(token.as_bytes());
    }
    Ok(Outcome::Done)
}

fn wait_for_fill(key: &[u8], timeout_ms: u64) -> Outcome {
    Outcome::Block(Box::new(Block {
        keys: vec![key.to_vec()],
        wanted: None,
        timeout_ms,
        timeout_reply: TimeoutReply::CacheMiss,
        unblock_on_nokey: false,
        group: None,
        request: None,
        retry_ms: None,
    }))
}

/// Would the server accept a CACHE.SET with a token for this key now, from any client?
fn server_accepts_fill(cx: &mut ServerContext<'_>, key: &[u8]) -> bool {
    let db = cx.db_index();
    let server = &mut *cx.server;
    let is_refused = !may_keep_record(server, db, key)
        || memory::is_exhausted(server)
        || server.limits_writes && gates::not_writable(server).is_some()
        || server.persistence.is_failing() && gates::disk_refusal(server).is_some();
    !is_refused
}

/// Is this caller allowed to run CACHE.SET on the key?
fn caller_may_fill(cx: &mut ServerContext<'_>, key: &[u8]) -> bool {
    let is_restricted = cx.client().flags.has(ClientFlags::RESTRICTED);
    let server = &mut *cx.server;
    if server.keyspace.for_script && server.scripting.is_caller_read_only {
        return false;
    }
    if !is_restricted {
        return true;
    }
    let set = CommandId(cx.command.0 + 1);
    debug_assert_eq!(server.commands.entry(set).full_name, "cache.set");
    let index = server.clients.index_of(cx.client);
    index.is_some_and(|index| permission::check(server, index, set, &[b"cache.set", key, b""]).is_ok())
}
