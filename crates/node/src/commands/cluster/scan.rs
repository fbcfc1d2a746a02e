//! CLUSTERSCAN: SCAN through a whole cluster. A cursor is `FINGERPRINT-{TAG}-OFFSET`. Clients route it by the slot of
//! the tag. A node resumes at the offset if the fingerprint matches its own key order, and otherwise restarts the slot.

use super::cluster_of;
use crate::base::{SLOTS, Slot};
use crate::cluster::SlotSet;
use crate::commands::elements::scan_cursor;
use crate::commands::generic::scan::{Walk, expire_separately, keeps_expired_keys};
use crate::resp::CommandError;
use crate::spec::*;
use crate::state::context::Args;
use crate::state::proxy::cursor::{self, TABLE_OFFSET_BITS};
use crate::state::{Command, CommandResult, Handler, Outcome, ServerContext, parse_scan_cursor};
use crate::storage::Type;

pub(super) const CLUSTERSCAN: Command = Command {
    info: CommandInfo {
        name: "clusterscan",
        arity: Arity::AtLeast(2),
        since: "9.1.0",
        group: Group::Cluster,
        complexity: "O(1) for each call, O(N) for a whole iteration",
        summary: "Scans the keys of the whole cluster incrementally with a cursor.",
        flags: Flags::READONLY,
        properties: Properties::LISTS_KEYS,
        categories: Categories::KEYSPACE,
        keys: &[KeySpec::first(KeyFlags::NOT_KEY)],
        arguments: &[
            string("cursor"),
            pattern("match-pattern").token("MATCH").optional(),
            integer("count").token("COUNT").optional(),
            string("type").token("TYPE").optional(),
            integer("slot").token("SLOT").optional(),
        ],
        tips: &["nondeterministic_output", "request_policy:special", "response_policy:special"],
        ..INFO
    },
    handler: Handler::Server(clusterscan),
};

/// The position at which a scan resumes.
struct Cursor<'a> {
    slot: Slot,
    offset: u64,
    /// Identifies the key order of the node that produced the offset.
    fingerprint: &'a [u8],
}

/// Parses a cursor. None for `0`, where each scan begins.
fn parse_cursor(cursor: &[u8]) -> Result<Option<Cursor<'_>>, CommandError> {
    if cursor == b"0" {
        return Ok(None);
    }
    let invalid = CommandError::err("Invalid cursor");
    let (Some(open), Some(close)) = (memchr::memmem::find(cursor, b"-{"), memchr::memmem::rfind(cursor, b"}-")) else {
        return Err(invalid);
    };
    if open + 2 > close {
        return Err(invalid);
    }
    let offset = cursor.get(close + 2..).and_then(parse_scan_cursor).ok_or(invalid)?;
    Ok(Some(Cursor { slot: Slot::of_key(cursor), offset, fingerprint: &cursor[..open] }))
}

/// The only slot whose keys can match the pattern, if a hash tag precedes its first special character.
fn slot_of_pattern(pattern: &[u8]) -> Option<Slot> {
    let special = pattern.iter().position(|byte| b"*?[\\".contains(byte));
    let known = &pattern[..special.unwrap_or(pattern.len())];
    let open = memchr::memchr(b'{', known);
    let has_tag = open.is_some_and(|open| memchr::memchr(b'}', &known[open + 1..]).is_some_and(|length| length > 0));
    (has_tag || special.is_none()).then(|| Slot::of_key(known))
}

fn clusterscan(cx: &mut ServerContext<'_>) -> CommandResult {
    cluster_of(cx)?;
    let from = parse_cursor(cx.argv[1])?;
    let mut walk = Walk::default();
    let mut only = None;
    let mut args = Args::new(cx.argv, 2);
    while args.left() >= 2 {
        if walk.take_option(&mut args)? {
            let is_known =
                |name: &&[u8]| Type::ALL.iter().any(|type_| type_.name().as_bytes().eq_ignore_ascii_case(name));
            if let Some(name) = walk.type_.filter(|name| !is_known(name)) {
                return Err(CommandError::err(format!("unknown type name '{}'", String::from_utf8_lossy(name))));
            }
        } else if args.take_word("SLOT") {
            if only.is_some() {
                return Err(CommandError::err("SLOT option can only be specified once"));
            }
            only = Some(super::slots::parse_slot(args.next().unwrap_or_default())?);
        } else {
            return Err(CommandError::Syntax);
        }
    }
    if args.left() > 0 {
        return Err(CommandError::Syntax);
    }
    walk.set_filter(cx.key_filter())?;
    let db = cx.db_index();
    let of_pattern = cx.server.keyspace.pinned_slot(db).or_else(|| walk.pattern.and_then(slot_of_pattern));
    let Some(Cursor { slot, offset, fingerprint }) = from else {
        let first = only.or(of_pattern).unwrap_or_default();
        let can_match = only.is_none() || of_pattern.is_none_or(|slot| Some(slot) == only);
        return reply_empty_page(cx, can_match.then_some(first));
    };
    if only.is_some_and(|only| only != slot) {
        return Err(CommandError::err("Cursor slot mismatch with SLOT argument"));
    }
    if let Some(of_pattern) = of_pattern.filter(|of_pattern| *of_pattern != slot) {
        return reply_empty_page(cx, Some(of_pattern).filter(|of_pattern| only.is_none() && *of_pattern > slot));
    }
    let own = format!("{:08x}", cx.server.keyspace.hash_seed().hash(b"fingerprint") >> 32);
    let offset = if fingerprint == own.as_bytes() { offset.min((1 << TABLE_OFFSET_BITS) - 1) } else { 0 };
    let owned = cluster_of(cx)?.shard_slots();
    let end = if only.or(of_pattern).is_some() { slot.index() + 1 } else { end_of_range(&owned, slot) };
    let cursor = advance(cx, &mut walk, slot, offset, end);
    let next = match Slot::new(cursor >> TABLE_OFFSET_BITS).filter(|slot| slot.index() < end) {
        Some(slot) => format!("{own}-{{{}}}-{}", slot.tag(), cursor & ((1 << TABLE_OFFSET_BITS) - 1)),
        None if only.or(of_pattern).is_none() => start_cursor(Slot::new(end as u64)),
        None => start_cursor(None),
    };
    finish(cx, walk, &next)
}

/// `_PROXY SCAN`: scans from the cursor's slot up to the next slot that this node does not hold completely.
pub(in crate::commands) fn scan_for_proxy(cx: &mut ServerContext<'_>) -> CommandResult {
    let from = scan_cursor(cx.argv[2])?;
    let mut args = Args::new(cx.argv, 3);
    let db = cx.db_index();
    let mut walk = if args.take_word("NO-EVICT") { Walk::parse_blessed(args)? } else { Walk::parse(args)? };
    walk.set_filter(cx.key_filter())?;
    let pinned = cx.server.keyspace.pinned_slot(db);
    let Some(slot) = cursor::slot_of(from).map(|slot| pinned.unwrap_or(slot)) else {
        return reply_empty_page(cx, None);
    };
    let fingerprint = cx.server.keyspace.hash_seed().hash(b"fingerprint") >> 32;
    let reached = advance(cx, &mut walk, slot, cursor::table_offset(from, fingerprint), SLOTS);
    let cluster = cluster_of(cx)?;
    let mut passed = (slot.index() as u64 + 1..=(reached >> TABLE_OFFSET_BITS)).map_while(Slot::new);
    let next = match passed.find(|&slot| pinned.is_some() || !cluster.serves(slot)) {
        Some(_) if pinned.is_some() => u64::MAX,
        Some(foreign) => {
            walk.retain(|key| (slot..foreign).contains(&Slot::of_key(key)));
            (foreign.index() as u64) << TABLE_OFFSET_BITS
        }
        None => reached,
    };
    finish(cx, walk, &if next == u64::MAX { 0 } else { cursor::encode(next, fingerprint) }.to_string())
}

/// Scans from an offset within a slot, at most up to the slot `end`. Returns the table's cursor, or `u64::MAX` at the
/// end of the table.
fn advance(cx: &mut ServerContext<'_>, walk: &mut Walk<'_>, slot: Slot, offset: u64, end: usize) -> u64 {
    let db = cx.db_index();
    let mut cursor = (slot.index() as u64) << TABLE_OFFSET_BITS | offset;
    while walk.continues() && cursor >> TABLE_OFFSET_BITS < end as u64 {
        let next = walk.step(&mut cx.server.keyspace.db(db), cursor, cx.now.unix());
        cursor = if next == 0 { u64::MAX } else { next };
    }
    cursor
}

fn finish(cx: &mut ServerContext<'_>, mut walk: Walk<'_>, next: &str) -> CommandResult {
    let db = cx.db_index();
    cx.reply.array(2);
    cx.reply.bulk(next.as_bytes());
    expire_separately(&mut cx.server.propagation, cx.deny_blocking);
    if keeps_expired_keys(&cx.server.config, cx.deny_blocking) {
        walk.keep_expired_keys();
    }
    walk.finish(&mut cx.server.keyspace.db(db), &mut cx.reply);
    Ok(Outcome::Done)
}

/// The first slot after `slot` that is not in `owned`.
fn end_of_range(owned: &SlotSet, slot: Slot) -> usize {
    (slot.index()..SLOTS).find(|index| !Slot::new(*index as u64).is_some_and(|slot| owned.has(slot))).unwrap_or(SLOTS)
}

/// The cursor at which the scan of a slot begins; `0` for none.
fn start_cursor(slot: Option<Slot>) -> String {
    slot.map_or("0".to_owned(), |slot| format!("0-{{{}}}-0", slot.tag()))
}

/// Replies with no keys and a cursor for the next slot.
fn reply_empty_page(cx: &mut ServerContext<'_>, next: Option<Slot>) -> CommandResult {
    cx.reply.array(2);
    cx.reply.bulk(start_cursor(next).as_bytes());
    cx.reply.array(0);
    Ok(Outcome::Done)
}
