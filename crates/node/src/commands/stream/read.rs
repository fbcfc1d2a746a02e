//! XREAD and XREADGROUP: reading new entries from several streams, with optional blocking.

use std::ops::Bound;

use crate::base::UnixMillis;
use crate::base::number::parse_i64;
use crate::base::shown::shown;
use crate::resp::{CommandError, Reply};
use crate::spec::*;
use crate::state::context::{self, Args};
use crate::state::{Block, Command, CommandResult, DataContext, Handler, Outcome, TimeoutReply};
use crate::storage::Type;
use crate::storage::stream::{ConsumerGroup, Entry, EntryLookup, Name, Stream, StreamId};
use crate::types::stream;

use super::claim::{Claimed, notify_consumer_created, propagate_claim, propagate_group};
use super::{id, lookup_stream, reply_entry, reply_id, streams_after, write_entry};

pub(super) const XREAD: Command = Command {
    info: CommandInfo {
        name: "xread",
        arity: Arity::AtLeast(4),
        since: "5.0.0",
        group: Group::Stream,
        complexity: "O(log N + M) where N is the number of nodes and M the number of entries read",
        summary: "Reads entries from streams, optionally blocking until some arrive.",
        flags: Flags::BLOCKING.or(Flags::MOVABLEKEYS).or(Flags::READONLY),
        categories: Categories::STREAM,
        keys: &[streams_after(1)],
        arguments: &[
            integer("count").token("COUNT").optional(),
            integer("maxcount").token("MAXCOUNT").optional().since("8.10.0"),
            integer("maxsize").token("MAXSIZE").optional().since("8.10.0"),
            integer("milliseconds").token("BLOCK").optional(),
            block("streams", &[key("key", 0).multiple(), string("id").multiple()]).token("STREAMS"),
        ],
        ..INFO
    },
    handler: Handler::Data(xread),
};

pub(super) const XREADGROUP: Command = Command {
    info: CommandInfo {
        name: "xreadgroup",
        arity: Arity::AtLeast(7),
        since: "5.0.0",
        group: Group::Stream,
        complexity: "O(M log N) where M is the number of entries read and N the number of pending entries",
        summary: "Reads entries from streams for a consumer of a group, optionally blocking until some arrive.",
        flags: Flags::BLOCKING.or(Flags::MOVABLEKEYS).or(Flags::WRITE),
        growth: Some(growth_of_xreadgroup),
        categories: Categories::STREAM,
        keys: &[streams_after(4)],
        arguments: &[
            block("group-block", &[string("group"), string("consumer")]).token("GROUP"),
            integer("count").token("COUNT").optional(),
            integer("maxcount").token("MAXCOUNT").optional().since("8.10.0"),
            integer("maxsize").token("MAXSIZE").optional().since("8.10.0"),
            integer("milliseconds").token("BLOCK").optional(),
            integer("min-idle-time").token("CLAIM").optional().since("8.4.0"),
            token("noack", "NOACK").optional(),
            block("streams", &[key("key", 0).multiple(), string("id").multiple()]).token("STREAMS"),
        ],
        ..INFO
    },
    handler: Handler::Data(xreadgroup),
};

/// The number of pending entries examined to compute when the first becomes claimable.
const PENDING_SCAN_MAX: usize = 64;
/// The retry interval if all examined pending entries have been deleted from the stream.
const RESCAN_MS: i64 = 1000;

/// The options of both commands.
struct ReadOptions<'a> {
    /// The maximum number of entries per stream.
    count: usize,
    /// The maximum number of entries across all streams.
    max_count: usize,
    /// The reply size in bytes at which no more entries are added.
    max_size: Option<usize>,
    block_ms: Option<u64>,
    group: Option<(&'a [u8], &'a [u8])>,
    noack: bool,
    /// The minimum idle time for claiming a pending entry.
    claim: Option<i64>,
    keys: &'a [&'a [u8]],
    ids: &'a [&'a [u8]],
    /// The argument index of the first ID.
    ids_at: usize,
}

fn positive(args: &mut Args<'_>, name: &str) -> Result<usize, CommandError> {
    let number = usize::try_from(args.integer()?).ok().filter(|&number| number > 0);
    number.ok_or_else(|| CommandError::err(format!("{name} must be a positive integer")))
}

impl<'a> ReadOptions<'a> {
    fn parse(argv: &'a [&'a [u8]], command: &str, now: UnixMillis) -> Result<ReadOptions<'a>, CommandError> {
        let is_group = command == "xreadgroup";
        let mut options = ReadOptions {
            count: usize::MAX,
            max_count: usize::MAX,
            max_size: None,
            block_ms: None,
            group: None,
            noack: false,
            claim: None,
            keys: &[],
            ids: &[],
            ids_at: 0,
        };
        let mut args = Args::new(argv, 1);
        let only_group = |name: &str| {
            let name = name.to_owned();
            CommandError::err(format!("The {name} option is only supported by XREADGROUP. You called XREAD instead."))
        };
        while args.left() > 0 {
            let has_operand = args.left() > 1;
            if has_operand && args.take_word("BLOCK") {
                options.block_ms = Some(context::timeout_whole_ms(args.required()?, now)?);
            } else if has_operand && args.take_word("COUNT") {
                let count = usize::try_from(args.integer()?.max(0)).unwrap_or(usize::MAX);
                options.count = if count == 0 { usize::MAX } else { count };
            } else if has_operand && args.take_word("MAXCOUNT") {
                options.max_count = positive(&mut args, "MAXCOUNT")?;
            } else if has_operand && args.take_word("MAXSIZE") {
                options.max_size = Some(positive(&mut args, "MAXSIZE")?);
            } else if has_operand && args.take_word("STREAMS") {
                let left = args.left();
                if !left.is_multiple_of(2) {
                    let wanted = if is_group { "or '>'" } else { "'+', or '$'" };
                    let comma = if is_group { "" } else { "," };
                    return Err(CommandError::err(format!(
                        "Unbalanced '{command}' list of streams: for each stream key an ID{comma} {wanted} must be specified."
                    )));
                }
                (options.keys, options.ids) = argv[args.position()..].split_at(left / 2);
                options.ids_at = args.position() + left / 2;
                break;
            } else if args.left() > 2 && args.take_word("GROUP") {
                if !is_group {
                    return Err(only_group("GROUP"));
                }
                options.group = Some((args.required()?, args.required()?));
            } else if args.take_word("NOACK") {
                if !is_group {
                    return Err(only_group("NOACK"));
                }
                options.noack = true;
            } else if has_operand && args.take_word("CLAIM") {
                if !is_group {
                    return Err(only_group("CLAIM"));
                }
                let idle = parse_i64(args.required()?);
                let idle = idle.ok_or(CommandError::err("min-idle-time is not an integer or out of range"))?;
                if idle < 0 {
                    return Err(CommandError::err("min-idle-time must be a positive integer"));
                }
                options.claim = Some(idle);
            } else {
                return Err(CommandError::Syntax);
            }
        }
        if options.keys.is_empty() {
            return Err(CommandError::Syntax);
        }
        if is_group && options.group.is_none() {
            return Err(CommandError::err("Missing GROUP option for XREADGROUP"));
        }
        if options.count != usize::MAX && options.max_count < options.count {
            return Err(CommandError::err("MAXCOUNT must be greater than or equal to COUNT"));
        }
        Ok(options)
    }
}

/// New entries become pending, unless the request has `NOACK`.
fn growth_of_xreadgroup(argv: &[&[u8]], now: UnixMillis) -> Growth {
    let Ok(options) = ReadOptions::parse(argv, "xreadgroup", now) else { return Growth::None };
    Growth::Value.only_if(!options.noack && options.ids.contains(&&b">"[..]))
}

/// Where reading of a stream begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Start {
    /// The entries after this ID: in the stream or, for a group, among the consumer's pending entries.
    After(StreamId),
    /// The last entry (`+`).
    Last,
    /// Entries not yet delivered to the group (`>`).
    New,
}

impl Start {
    fn parse(arg: &[u8], last: StreamId, is_group: bool) -> Result<Start, CommandError> {
        let meaningless = |id: &str| {
            CommandError::err(format!(
                "The {id} ID is meaningless in the context of XREADGROUP: you want to read the history of this consumer by \
                 specifying a proper ID, or use the > ID to get new messages. The {id} ID would just return an empty result \
                 set."
            ))
        };
        match (arg, is_group) {
            (b"$", true) => Err(meaningless("$")),
            (b"$", false) => Ok(Start::After(last)),
            (b"+", true) => Err(meaningless("+")),
            (b"+", false) => Ok(Start::Last),
            (b">", true) => Ok(Start::New),
            (b">", false) => Err(CommandError::err(
                "The > ID can be specified only when calling XREADGROUP using the GROUP <group> <consumer> option.",
            )),
            _ => id(arg, 0).map(Start::After),
        }
    }
}

/// The remaining limits of the reply.
struct Budget {
    count: usize,
    size: Option<usize>,
    /// The length of the output before the first stream was written.
    start: usize,
    delivered: usize,
}

impl Budget {
    fn is_exhausted(&self, reply: &Reply<'_>) -> bool {
        let is_full = self.size.is_some_and(|size| reply.len() - self.start >= size);
        self.count == 0 || (is_full && self.delivered > 0)
    }

    fn take(&mut self) {
        self.count -= 1;
        self.delivered += 1;
    }
}

fn xread(cx: &mut DataContext<'_>) -> CommandResult {
    read(cx, "xread")
}

fn xreadgroup(cx: &mut DataContext<'_>) -> CommandResult {
    read(cx, "xreadgroup")
}

fn read(cx: &mut DataContext<'_>, command: &str) -> CommandResult {
    let options = ReadOptions::parse(cx.argv, command, cx.now)?;
    let froms = check_streams(cx, &options)?;
    let mark = cx.reply.mark();
    let mut budget = Budget { count: options.max_count, size: options.max_size, start: cx.reply.len(), delivered: 0 };
    let mut streams = 0;
    for (key, from) in options.keys.iter().zip(&froms) {
        if budget.is_exhausted(&cx.reply) {
            break;
        }
        let is_served = match options.group {
            None => serve(cx, key, *from, options.count, &mut budget)?,
            Some(group) => serve_group(cx, key, group, *from, &options, &mut budget)?,
        };
        streams += usize::from(is_served);
    }
    if streams > 0 {
        if cx.reply.is_resp3() {
            cx.reply.map_at(mark, streams);
        } else {
            cx.reply.array_at(mark, streams);
        }
        return Ok(Outcome::Done);
    }
    let Some(timeout_ms) = options.block_ms else {
        cx.reply.null_array();
        return Ok(Outcome::Done);
    };
    Ok(Outcome::Block(Box::new(Block {
        keys: options.keys.iter().map(|key| key.to_vec()).collect(),
        wanted: Some(Type::Stream),
        timeout_ms,
        timeout_reply: TimeoutReply::NullArray,
        unblock_on_nokey: options.group.is_some(),
        group: if options.claim.is_none() { options.group.map(|(name, _)| name.into()) } else { None },
        request: resolved_request(cx.argv, &options, &froms),
        retry_ms: retry_ms(cx, &options),
    })))
}

/// Validates all streams before the first is read: types, groups, IDs.
fn check_streams(cx: &mut DataContext<'_>, options: &ReadOptions<'_>) -> Result<Vec<Start>, CommandError> {
    let mut froms = Vec::with_capacity(options.keys.len());
    for (key, arg) in options.keys.iter().zip(options.ids) {
        let stream = lookup_stream(&mut cx.db, key)?;
        if let Some((group, _)) = options.group
            && stream.is_none_or(|stream| stream.group(group).is_none())
        {
            let key = shown(key);
            let group = shown(group);
            return Err(CommandError::coded(format!(
                "NOGROUP No such key '{key}' or consumer group '{group}' in XREADGROUP with GROUP option"
            )));
        }
        let last = stream.map_or(StreamId::MIN, |stream| stream.last_id);
        froms.push(Start::parse(arg, last, options.group.is_some())?);
    }
    Ok(froms)
}

/// The request with `$` resolved to an ID, for retrying after the client is unblocked.
fn resolved_request(argv: &[&[u8]], options: &ReadOptions<'_>, froms: &[Start]) -> Option<Vec<Vec<u8>>> {
    if !options.ids.contains(&&b"$"[..]) {
        return None;
    }
    let mut argv: Vec<Vec<u8>> = argv.iter().map(|arg| arg.to_vec()).collect();
    for (arg, from) in argv[options.ids_at..].iter_mut().zip(froms) {
        if let Start::After(id) = from {
            *arg = id.to_string().into_bytes();
        }
    }
    Some(argv)
}

/// Milliseconds until the first pending entry has been idle long enough to be claimed.
fn retry_ms(cx: &mut DataContext<'_>, options: &ReadOptions<'_>) -> Option<u64> {
    let (name, _) = options.group?;
    let min_idle = options.claim?;
    let now = cx.now.0;
    let mut soonest: Option<i64> = None;
    for key in options.keys {
        let Some(stream) = cx.db.view(key).and_then(stream::read) else { continue };
        let Some(group) = stream.group(name) else { continue };
        let mut looked_at = 0;
        let mut in_line = group.by_time().iter().map(|((time, id), ())| (*time, *id)).take(PENDING_SCAN_MAX);
        let first = in_line.find(|(_, id)| {
            looked_at += 1;
            stream.get(*id).is_some()
        });
        let wait = match first {
            Some((time, _)) => time.saturating_add(min_idle).saturating_sub(now).max(1),
            None if looked_at == PENDING_SCAN_MAX => RESCAN_MS,
            None => continue,
        };
        soonest = Some(soonest.map_or(wait, |soonest| soonest.min(wait)));
    }
    soonest.map(|ms| ms as u64)
}

/// The header of a stream's part of the reply.
fn write_key(reply: &mut Reply<'_>, key: &[u8]) {
    if !reply.is_resp3() {
        reply.array(2);
    }
    reply.bulk(key);
}

/// Reads entries of a stream. Returns whether there were any.
fn serve(
    cx: &mut DataContext<'_>,
    key: &[u8],
    from: Start,
    count: usize,
    budget: &mut Budget,
) -> Result<bool, CommandError> {
    let DataContext { db, reply, .. } = cx;
    let Some(stream) = lookup_stream(db, key)? else { return Ok(false) };
    match from {
        Start::After(id) => {
            let Some(from) = id.next().filter(|from| *from <= stream.last_id) else { return Ok(false) };
            Ok(write_entries(reply, key, stream.range(from, StreamId::MAX).take(count), budget))
        }
        Start::Last => Ok(write_entries(reply, key, stream.range_back(StreamId::MIN, StreamId::MAX).take(1), budget)),
        Start::New => Ok(false),
    }
}

fn write_entries<'s>(
    reply: &mut Reply<'_>,
    key: &[u8],
    entries: impl Iterator<Item = Entry<'s>>,
    budget: &mut Budget,
) -> bool {
    let mut entries = entries.peekable();
    if entries.peek().is_none() {
        return false;
    }
    write_key(reply, key);
    let mark = reply.mark();
    let mut written = 0;
    for entry in entries {
        if budget.is_exhausted(reply) {
            break;
        }
        reply_entry(reply, entry);
        budget.take();
        written += 1;
    }
    reply.array_at(mark, written);
    true
}

/// The deliveries to a consumer, to be recorded and propagated.
#[derive(Default)]
struct Deliveries {
    /// The entries that become pending for the consumer.
    assigned: Vec<Claimed>,
    /// Has the group's last delivered ID advanced?
    is_new: bool,
    before: StreamId,
    last: StreamId,
    entries_read: Option<u64>,
}

/// Reads entries for a consumer. Returns whether the stream is part of the reply.
fn serve_group(
    cx: &mut DataContext<'_>,
    key: &[u8],
    (group, consumer): (&[u8], &[u8]),
    from: Start,
    options: &ReadOptions<'_>,
    budget: &mut Budget,
) -> Result<bool, CommandError> {
    let now = cx.now.0;
    let DataContext { db, reply, .. } = cx;
    // As in Redis, the lookup counts as a read, although the command updates the group.
    lookup_stream(db, key)?;
    let Some(mut entry) = write_entry(db, key)? else { return Ok(false) };
    let Some(stream) = stream::write(&mut entry) else { return Ok(false) };
    let Some(state) = stream.group_mut(group) else { return Ok(false) };
    let created_consumer = state.add_consumer(consumer, now);
    if let Some(consumer) = state.consumer_mut(consumer) {
        consumer.seen_time = now;
    }
    let Some(owner) = state.name_of(consumer) else { return Ok(false) };
    let (delivered, is_served) = match from {
        Start::After(id) => (write_history(reply, stream, key, group, &owner, id, options.count, budget, now), true),
        Start::Last | Start::New => match write_new_entries(reply, stream, key, group, options, budget, now) {
            Some(delivered) => (delivered, true),
            None => (Deliveries::default(), false),
        },
    };
    record_deliveries(stream, group, &owner, &delivered, from, now);
    if created_consumer {
        notify_consumer_created(cx, key);
    }
    propagate_deliveries(cx, key, (group, consumer), &delivered, created_consumer, options.noack);
    Ok(is_served)
}

/// Writes the consumer's pending entries after an ID.
#[allow(clippy::too_many_arguments)]
fn write_history(
    reply: &mut Reply<'_>,
    stream: &Stream,
    key: &[u8],
    group: &[u8],
    owner: &Name,
    after: StreamId,
    count: usize,
    budget: &mut Budget,
    now: i64,
) -> Deliveries {
    let mut delivered = Deliveries::default();
    write_key(reply, key);
    let mark = reply.mark();
    let mut written = 0;
    let group = stream.group(group);
    let consumer = group.and_then(|group| group.consumer(owner.bytes()));
    if let (Some(group), Some(consumer)) = (group, consumer) {
        let mut entries = EntryLookup::new(stream);
        for (&id, ()) in consumer.pending().iter_from(Bound::Excluded(&after)).take(count) {
            if budget.is_exhausted(reply) {
                break;
            }
            match entries.get(id) {
                Some(entry) => {
                    reply_entry(reply, entry);
                    let deliveries = group.pending().get(&id).map_or(0, |pending| pending.deliveries);
                    let deliveries = deliveries.saturating_add(1).min(i64::MAX as u64);
                    delivered.assigned.push(Claimed { id, time: now, deliveries, dropped_from: None });
                }
                None => {
                    reply.array(2);
                    reply_id(reply, id);
                    reply.null_array();
                }
            }
            budget.take();
            written += 1;
        }
    }
    reply.array_at(mark, written);
    delivered
}

/// Writes claimable and undelivered entries. Returns None without writing if there are neither.
fn write_new_entries(
    reply: &mut Reply<'_>,
    stream: &Stream,
    key: &[u8],
    name: &[u8],
    options: &ReadOptions<'_>,
    budget: &mut Budget,
    now: i64,
) -> Option<Deliveries> {
    let group = stream.group(name)?;
    let claims = claimable(stream, group, options, now);
    let from = group.last_id.next();
    let mut entries = from.map(|from| stream.range(from, StreamId::MAX)).into_iter().flatten().peekable();
    let has_news = group.last_id < stream.last_id && entries.peek().is_some();
    let mut claims = claims.peekable();
    if claims.peek().is_none() && !has_news {
        return None;
    }
    write_key(reply, key);
    let mark = reply.mark();
    let mut written = 0;
    let mut delivered = Deliveries {
        before: group.last_id,
        last: group.last_id,
        entries_read: group.entries_read,
        ..Deliveries::default()
    };
    for (entry, time, deliveries) in claims {
        if budget.is_exhausted(reply) || written == options.count {
            break;
        }
        write_delivery(reply, entry, Some(((now - time).max(0), deliveries)));
        let deliveries = deliveries.saturating_add(1).min(i64::MAX as u64);
        delivered.assigned.push(Claimed { id: entry.id, time: now, deliveries, dropped_from: None });
        budget.take();
        written += 1;
    }
    for entry in entries {
        if budget.is_exhausted(reply) || written == options.count {
            break;
        }
        write_delivery(reply, entry, options.claim.map(|_| (0, 0)));
        delivered.entries_read = stream::count_read(stream, delivered.last, delivered.entries_read, entry.id);
        delivered.last = entry.id;
        delivered.is_new = true;
        if !options.noack {
            delivered.assigned.push(Claimed { id: entry.id, time: now, deliveries: 1, dropped_from: None });
        }
        budget.take();
        written += 1;
    }
    reply.array_at(mark, written);
    Some(delivered)
}

/// The claimable pending entries, longest idle first, with their delivery times and counts.
fn claimable<'s>(
    stream: &'s Stream,
    group: &'s ConsumerGroup,
    options: &ReadOptions<'_>,
    now: i64,
) -> impl Iterator<Item = (Entry<'s>, i64, u64)> + use<'s> {
    let latest = options.claim.map_or(i64::MIN, |min_idle| now.saturating_sub(min_idle));
    let is_asked = options.claim.is_some();
    let in_line = group.by_time().iter().take_while(move |((time, _), ())| is_asked && *time <= latest.max(-1));
    let mut entries = EntryLookup::new(stream);
    in_line.filter_map(move |((_, id), ())| {
        let pending = group.pending().get(id)?;
        Some((entries.get(*id)?, pending.delivered_at(), pending.deliveries))
    })
}

/// Writes an entry. If `before` is given, its idle time and previous delivery count are appended to the entry.
fn write_delivery(reply: &mut Reply<'_>, entry: Entry<'_>, before: Option<(i64, u64)>) {
    let Some((idle, deliveries)) = before else { return reply_entry(reply, entry) };
    reply.array(4);
    super::reply_entry_parts(reply, entry);
    reply.int(idle);
    reply.int(deliveries as i64);
}

/// Records the deliveries to a consumer in its group.
fn record_deliveries(stream: &mut Stream, name: &[u8], owner: &Name, delivered: &Deliveries, from: Start, now: i64) {
    let Some(group) = stream.group_mut(name) else { return };
    for claimed in &delivered.assigned {
        group.assign(claimed.id, owner.clone(), claimed.time, claimed.deliveries);
    }
    if delivered.is_new {
        group.last_id = delivered.last;
        group.entries_read = delivered.entries_read;
    }
    let is_active = from == Start::New && !delivered.assigned.is_empty();
    if is_active && let Some(consumer) = group.consumer_mut(owner.bytes()) {
        consumer.active_time = Some(now);
    }
}

/// Counts and propagates the deliveries.
fn propagate_deliveries(
    cx: &mut DataContext<'_>,
    key: &[u8],
    (group, consumer): (&[u8], &[u8]),
    delivered: &Deliveries,
    created_consumer: bool,
    noack: bool,
) {
    for claimed in &delivered.assigned {
        propagate_claim(cx, key, group, consumer, claimed, delivered.before);
    }
    if delivered.is_new {
        propagate_group(cx, key, group, delivered.last, delivered.entries_read);
    }
    if created_consumer && (delivered.assigned.is_empty() || noack) {
        cx.propagate_as(&[b"XGROUP", b"CREATECONSUMER", key, group, consumer]);
    }
    if delivered.is_new || !delivered.assigned.is_empty() {
        cx.db.count_changes(1);
    }
    if !delivered.assigned.is_empty() {
        // Other clients may be blocked until these entries become claimable.
        cx.db.ready(key);
    }
}
