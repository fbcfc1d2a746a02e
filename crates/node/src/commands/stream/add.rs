//! Adding stream entries, and the records that make XADD idempotent.

use crate::base::number::parse_i64;
use crate::keyspace::Notify;
use crate::replication::Feature;
use crate::resp::CommandError;
use crate::spec::*;
use crate::state::context::{Args, integer as parse_integer};
use crate::state::{Command, CommandResult, DataContext, Handler, Outcome};
use crate::storage::Type;
use crate::storage::stream::{Additions, Stream, StreamId};
use crate::types::stream::{self, NODE_BYTES_MAX, parse_part};

use super::claim::propagate_group;
use super::trim::{self, TrimOptions};
use super::{
    change, id, invalid_id, lookup_stream_before_write, node_limits, record_extended_features, reply_id, write_entry,
};

pub(super) const XADD: Command = Command {
    info: CommandInfo {
        name: "xadd",
        arity: Arity::AtLeast(5),
        since: "5.0.0",
        group: Group::Stream,
        complexity: "O(log N) where N is the number of nodes, plus O(M) for M trimmed entries",
        summary: "Appends an entry to a stream, creating the stream when absent.",
        flags: Flags::DENYOOM.or(Flags::FAST).or(Flags::WRITE),
        categories: Categories::STREAM,
        keys: &[KeySpec::first(KeyFlags::RW.or(KeyFlags::UPDATE))],
        arguments: &[
            key("key", 0),
            token("nomkstream", "NOMKSTREAM").optional().since("6.2.0"),
            oneof("condition", &[token("keepref", "KEEPREF"), token("delref", "DELREF"), token("acked", "ACKED")])
                .optional(),
            oneof(
                "idmp",
                &[string("pid").token("IDMPAUTO"), block("idmp", &[string("pid"), string("iid")]).token("IDMP")],
            )
            .optional()
            .since("8.6.0"),
            block(
                "trim",
                &[
                    oneof("strategy", &[token("maxlen", "MAXLEN"), token("minid", "MINID").since("6.2.0")]),
                    oneof("operator", &[token("equal", "="), token("approximately", "~")]).optional(),
                    string("threshold"),
                    integer("count").token("LIMIT").optional().since("6.2.0"),
                ],
            )
            .optional(),
            oneof("id-selector", &[token("auto-id", "*"), string("id")]),
            block("data", &[string("field"), string("value")]).multiple(),
        ],
        tips: &["nondeterministic_output"],
        ..INFO
    },
    handler: Handler::Data(xadd),
};

pub(super) const XCFGSET: Command = Command {
    info: CommandInfo {
        name: "xcfgset",
        arity: Arity::AtLeast(2),
        since: "8.6.0",
        group: Group::Stream,
        complexity: "O(1)",
        summary: "Sets how long and how many idempotency IDs a stream retains.",
        flags: Flags::FAST.or(Flags::WRITE),
        categories: Categories::STREAM,
        keys: &[KeySpec::first(KeyFlags::RW.or(KeyFlags::UPDATE))],
        arguments: &[
            key("key", 0),
            integer("idmp-duration").token("IDMP-DURATION").optional(),
            integer("idmp-maxsize").token("IDMP-MAXSIZE").optional(),
        ],
        ..INFO
    },
    handler: Handler::Data(xcfgset),
};

pub(super) const XIDMPRECORD: Command = Command {
    info: CommandInfo {
        name: "xidmprecord",
        arity: Arity::Exactly(5),
        since: "8.6.2",
        group: Group::Stream,
        complexity: "O(log N) where N is the number of idempotency records",
        summary: "Associates a producer ID and an idempotency ID with a stream entry.",
        flags: Flags::DENYOOM.or(Flags::FAST).or(Flags::WRITE),
        categories: Categories::STREAM,
        keys: &[KeySpec::first(KeyFlags::RW.or(KeyFlags::UPDATE))],
        arguments: &[key("key", 0), string("pid"), string("iid"), string("stream-id")],
        ..INFO
    },
    handler: Handler::Data(xidmprecord),
};

pub(super) const XSETID: Command = Command {
    info: CommandInfo {
        name: "xsetid",
        arity: Arity::AtLeast(3),
        since: "5.0.0",
        group: Group::Stream,
        complexity: "O(1)",
        summary: "Sets the last ID of a stream.",
        flags: Flags::DENYOOM.or(Flags::FAST).or(Flags::WRITE),
        categories: Categories::STREAM,
        keys: &[KeySpec::first(KeyFlags::RW.or(KeyFlags::UPDATE))],
        arguments: &[
            key("key", 0),
            string("last-id"),
            integer("entries-added").token("ENTRIESADDED").optional().since("7.0.0"),
            string("max-deleted-id").token("MAXDELETEDID").optional().since("7.0.0"),
        ],
        ..INFO
    },
    handler: Handler::Data(xsetid),
};

/// The ID that XADD was given.
#[derive(Clone, Copy)]
enum RequestedId {
    Auto,
    /// The next sequence number in this millisecond.
    Next(u64),
    Exact(StreamId),
}

impl RequestedId {
    fn parse(arg: &[u8]) -> Result<RequestedId, CommandError> {
        if arg == b"*" {
            return Ok(RequestedId::Auto);
        }
        if let Some(ms) = arg.strip_suffix(b"-*") {
            return parse_part(ms).map(RequestedId::Next).ok_or_else(invalid_id);
        }
        id(arg, 0).map(RequestedId::Exact)
    }

    /// The ID for a new entry, which must be greater than `last`.
    fn after(self, last: StreamId, now: i64) -> Result<StreamId, CommandError> {
        const EXHAUSTED: &str = "The stream has exhausted the last possible ID, unable to add more items";
        const ID_TOO_SMALL: &str = "The ID specified in XADD is equal or smaller than the target stream top item";
        let Some(next) = last.next() else { return Err(CommandError::err(EXHAUSTED)) };
        match self {
            RequestedId::Auto => Ok(StreamId::new(now.max(0) as u64, 0).max(next)),
            RequestedId::Next(ms) if ms > last.ms => Ok(StreamId::new(ms, 0)),
            RequestedId::Next(ms) if ms == next.ms => Ok(next),
            RequestedId::Exact(id) if id > last => Ok(id),
            RequestedId::Next(_) | RequestedId::Exact(_) => Err(CommandError::err(ID_TOO_SMALL)),
        }
    }
}

/// The producer and idempotency ID of an XADD.
#[derive(Clone, Copy)]
struct IdempotencyKey<'a> {
    producer: &'a [u8],
    /// The idempotency ID. None means that it is derived from the entry's fields.
    id: Option<&'a [u8]>,
}

/// The options of XADD.
struct AddOptions<'a> {
    create: bool,
    trim: TrimOptions,
    idempotency_key: Option<IdempotencyKey<'a>>,
    id: RequestedId,
    /// The argument index of the entry ID.
    id_at: usize,
}

impl<'a> AddOptions<'a> {
    fn parse(argv: &[&'a [u8]], is_repeated: bool) -> Result<AddOptions<'a>, CommandError> {
        let mut create = true;
        let mut trim = TrimOptions::default();
        let mut idempotency_key = None;
        let mut at = 2;
        let id = loop {
            let Some(&arg) = argv.get(at) else { return Err(CommandError::Arity("xadd".into())) };
            let words = match arg.to_ascii_uppercase().as_slice() {
                b"NOMKSTREAM" => {
                    create = false;
                    at += 1;
                    continue;
                }
                b"IDMP" => 2,
                b"IDMPAUTO" => 1,
                _ => 0,
            };
            if words > 0 && at + words < argv.len() {
                if idempotency_key.is_some() {
                    return Err(CommandError::err("syntax error, IDMP/IDMPAUTO specified multiple times"));
                }
                let name = if words == 2 { "IDMP" } else { "IDMPAUTO" };
                let producer = argv[at + 1];
                let id = (words == 2).then(|| argv[at + 2]);
                let empty = |what| CommandError::err(format!("syntax error, {name} requires a non-empty {what}"));
                if producer.is_empty() {
                    return Err(empty("producer ID"));
                }
                if id.is_some_and(<[u8]>::is_empty) {
                    return Err(empty("idempotent ID"));
                }
                idempotency_key = Some(IdempotencyKey { producer, id });
                at += words + 1;
                continue;
            }
            match trim.take(argv, at)? {
                Some(next) => at = next,
                None => break RequestedId::parse(arg)?,
            }
        };
        trim.check(is_repeated)?;
        if idempotency_key.is_some() && !matches!(id, RequestedId::Auto) && !is_repeated {
            return Err(CommandError::err("syntax error, IDMP/IDMPAUTO can be used only with auto-generated IDs"));
        }
        let pairs = argv.len() - at - 1;
        if pairs < 2 || !pairs.is_multiple_of(2) {
            return Err(CommandError::Arity("xadd".into()));
        }
        if matches!(id, RequestedId::Exact(StreamId::MIN)) {
            return Err(CommandError::err("The ID specified in XADD must be greater than 0-0"));
        }
        Ok(AddOptions { create, trim, idempotency_key, id, id_at: at })
    }
}

/// Idempotency records older than this time have expired.
pub(super) fn idmp_cutoff(stream: &Stream, now: i64) -> u64 {
    (now.max(0) as u64).saturating_sub(u64::from(stream.idmp_duration) * 1000)
}

/// Like `idmp_cutoff`, for a command that may change the records. None expire during replay, because the replayed
/// commands determine which records exist.
fn idmp_cutoff_for_write(stream: &Stream, now: i64, is_repeated: bool) -> u64 {
    if is_repeated { 0 } else { idmp_cutoff(stream, now) }
}

/// A stream without entries.
pub(super) fn new_stream(cx: &mut DataContext<'_>) -> Stream {
    let stream = Stream::new(
        cx.config.stream_idmp_duration.clamp(1, 86_400) as u32,
        cx.config.stream_idmp_maxsize.clamp(1, 10_000) as u32,
    );
    if stream::has_extras(&stream) {
        record_extended_features(cx);
    }
    stream
}

fn xadd(cx: &mut DataContext<'_>) -> CommandResult {
    let key = cx.argv[1];
    let is_repeated = cx.is_repeated();
    let now = cx.now.0;
    let limits = node_limits(cx);
    let options = AddOptions::parse(cx.argv, is_repeated)?;
    options.trim.check_replicas(cx)?;
    if options.idempotency_key.is_some() {
        cx.check_replicas(Feature::StreamIdempotency, "XADD with IDMP or IDMPAUTO")?;
    }
    let pairs = &cx.argv[options.id_at + 1..];
    let idempotency_key = options.idempotency_key.map(|idempotency_key| {
        let id = idempotency_key.id.map_or_else(|| stream::content_id(pairs), <[u8]>::to_vec);
        (idempotency_key.producer, id)
    });
    let last = match lookup_stream_for_add(cx, key)? {
        None if !options.create => {
            cx.reply.null();
            return Ok(Outcome::Done);
        }
        None => StreamId::MIN,
        Some((last, additions_since)) => {
            if let (Some((producer, id)), RequestedId::Auto) = (&idempotency_key, options.id)
                && let Some(entry) = find_duplicate(cx, key, producer, id, additions_since)?
            {
                reply_id(&mut cx.reply, entry);
                return Ok(Outcome::Done);
            }
            last
        }
    };
    // In Redis's stream and in old AOFs, only a duplicate has `*`. It adds nothing, even if its record is gone here.
    if is_repeated && idempotency_key.is_some() && matches!(options.id, RequestedId::Auto) {
        cx.reply.null();
        return Ok(Outcome::Done);
    }
    let id = options.id.after(last, now)?;
    if pairs.iter().map(|text| text.len()).sum::<usize>() > NODE_BYTES_MAX {
        return Err(CommandError::err("Elements are too large to be stored"));
    }
    let is_new_stream = write_entry(&mut cx.db, key)?.is_none();
    if is_new_stream {
        let stream = new_stream(cx);
        cx.db.add(key, Type::Stream, stream::new_value(stream), None);
    } else if idempotency_key.is_some() && !is_repeated {
        propagate_settings_before_first_record(cx, key);
    }
    let mut argv = Vec::new();
    if cx.propagates() && (options.trim.is_rewritten() || !matches!(options.id, RequestedId::Exact(_))) {
        argv = trim::owned(cx.argv);
        if !matches!(options.id, RequestedId::Exact(_)) {
            argv[options.id_at] = id.to_string().into_bytes();
        }
    }
    let trim = options.trim.trim(cx);
    let trimmed = change(&mut cx.db, key, |stream| {
        stream.push(id, pairs, limits);
        if let Some((producer, name)) = &idempotency_key {
            let since = idmp_cutoff_for_write(stream, now, is_repeated);
            record_idempotency_id(stream, producer, name, id, since);
        }
        let trimmed = trim.map(|trim| stream.trim(trim)).unwrap_or_default();
        if !argv.is_empty() {
            options.trim.rewrite_as_exact(stream, trimmed, &mut argv);
        }
        trimmed.count
    })?;
    let trimmed = trimmed.unwrap_or(0);
    options.trim.note_feature(cx);
    if idempotency_key.is_some() {
        cx.propagation.note_feature(Feature::StreamIdempotency);
        record_extended_features(cx);
        cx.db.note_idempotency_record(key);
    }
    cx.db.ready(key);
    cx.db.modified(key);
    cx.db.notify(Notify::STREAM, "xadd", key);
    trim::notify_trimmed(cx, key, trimmed);
    if let Some((producer, name)) = &idempotency_key
        && is_new_stream
        && !is_repeated
        && !cx.has_replica_without(Feature::Xidmprecord)
    {
        // The settings must follow the stream's creation, and precede its first record.
        let id = id.to_string();
        cx.propagate_as(&[&[b"XADD", key, id.as_bytes()], pairs].concat());
        propagate_settings(cx, key);
        cx.propagate_as(&[b"XIDMPRECORD", key, producer, name, id.as_bytes()]);
        if trimmed > 0 {
            cx.propagate_as(&[b"XTRIM", key, b"MAXLEN", b"0"]);
        }
    } else if !argv.is_empty() {
        options.trim.propagate(cx, &argv);
    }
    reply_id(&mut cx.reply, id);
    Ok(Outcome::Done)
}

/// The last ID of a key's stream, and the expiry cutoff of its idempotency records.
fn lookup_stream_for_add(cx: &mut DataContext<'_>, key: &[u8]) -> Result<Option<(StreamId, u64)>, CommandError> {
    let now = cx.now.0;
    let is_repeated = cx.is_repeated();
    let Some(mut entry) = write_entry(&mut cx.db, key)? else { return Ok(None) };
    let stream = stream::write(&mut entry);
    Ok(stream.map(|stream| (stream.last_id, idmp_cutoff_for_write(stream, now, is_repeated))))
}

/// Finds the entry that an earlier XADD with the same idempotency ID added, and counts the duplicate.
fn find_duplicate(
    cx: &mut DataContext<'_>,
    key: &[u8],
    producer: &[u8],
    id: &[u8],
    since: u64,
) -> Result<Option<StreamId>, CommandError> {
    let found = change(&mut cx.db, key, |stream| {
        let additions = stream.additions.as_mut()?;
        let found = additions.find(producer, id, since)?;
        additions.duplicates = additions.duplicates.wrapping_add(1);
        Some(found)
    })?
    .flatten();
    if found.is_some() {
        cx.db.count_changes(1);
        // This command changes nothing. It makes WAIT and WAITAOF cover the original entry, which precedes it.
        cx.propagate_as(&[b"XTRIM", key, b"MINID", b"0"]);
    }
    Ok(found)
}

/// A stream's copies start with their own servers' `stream-idmp-*`. They get this server's settings only once those
/// matter.
fn propagate_settings_before_first_record(cx: &mut DataContext<'_>, key: &[u8]) {
    let has_records = cx.db.view(key).and_then(stream::read).is_some_and(Stream::has_idempotency_records);
    if !has_records {
        propagate_settings(cx, key);
    }
}

fn propagate_settings(cx: &mut DataContext<'_>, key: &[u8]) {
    let Some(stream) = cx.db.view(key).and_then(stream::read) else { return };
    let duration = stream.idmp_duration.to_string();
    let maxsize = stream.idmp_maxsize.to_string();
    cx.propagate_as(&[b"XCFGSET", key, b"IDMP-DURATION", duration.as_bytes(), b"IDMP-MAXSIZE", maxsize.as_bytes()]);
}

fn record_idempotency_id(stream: &mut Stream, producer: &[u8], name: &[u8], id: StreamId, since: u64) {
    let max = stream.idmp_maxsize as usize;
    let additions = stream.additions.get_or_insert_with(|| Box::new(Additions::default()));
    additions.remember(producer, name, id, since, max);
    additions.added = additions.added.wrapping_add(1);
}

fn xidmprecord(cx: &mut DataContext<'_>) -> CommandResult {
    let [_, key, producer, name, entry] = *cx.argv else { return Err(CommandError::Arity("xidmprecord".into())) };
    let now = cx.now.0;
    let is_repeated = cx.is_repeated();
    if producer.is_empty() {
        return Err(CommandError::err("producer ID must be non-empty"));
    }
    if name.is_empty() {
        return Err(CommandError::err("idempotent ID must be non-empty"));
    }
    let entry = id(entry, 0)?;
    let stream = lookup_stream_before_write(&mut cx.db, key)?.ok_or(CommandError::NoSuchKey)?;
    if stream.get(entry).is_none() {
        return Err(CommandError::err("No such message in stream"));
    }
    let known = stream.additions.as_ref().and_then(|additions| additions.find(producer, name, 0));
    // A replayed command has succeeded on the master, which may have freed an expired record that is still here.
    let known = if is_repeated { known.filter(|known| *known == entry) } else { known };
    match known {
        Some(known) if known == entry => {}
        Some(_) => return Err(CommandError::err("IID already exists for this producer with a different stream ID")),
        None => {
            cx.check_replicas(Feature::Xidmprecord, "XIDMPRECORD")?;
            propagate_settings_before_first_record(cx, key);
            cx.propagate_as(cx.argv);
            change(&mut cx.db, key, |stream| {
                let since = idmp_cutoff_for_write(stream, now, is_repeated);
                record_idempotency_id(stream, producer, name, entry, since);
            })?;
            record_extended_features(cx);
            cx.db.note_idempotency_record(key);
            cx.db.count_changes(1);
        }
    }
    cx.reply.ok();
    Ok(Outcome::Done)
}

fn xcfgset(cx: &mut DataContext<'_>) -> CommandResult {
    let key = cx.argv[1];
    if lookup_stream_before_write(&mut cx.db, key)?.is_none() {
        return Err(CommandError::NoSuchKey);
    }
    let mut duration = None;
    let mut maxsize = None;
    let mut args = Args::new(cx.argv, 2);
    while args.left() > 0 {
        let (place, name, bounds, unit) = if args.left() > 1 && args.take_word("IDMP-DURATION") {
            (&mut duration, "IDMP-DURATION", 1..=86_400, "seconds")
        } else if args.left() > 1 && args.take_word("IDMP-MAXSIZE") {
            (&mut maxsize, "IDMP-MAXSIZE", 1..=10_000, "entries")
        } else {
            return Err(CommandError::Syntax);
        };
        if place.is_some() {
            return Err(CommandError::err(format!("{name} specified multiple times")));
        }
        let value = parse_integer(args.required()?)?;
        if !bounds.contains(&value) {
            let (least, most) = bounds.into_inner();
            return Err(CommandError::err(format!("{name} must be between {least} and {most} {unit}")));
        }
        *place = Some(value as u32);
    }
    if duration.is_none() && maxsize.is_none() {
        return Err(CommandError::err("At least one parameter must be specified"));
    }
    cx.check_replicas(Feature::StreamIdempotency, "XCFGSET")?;
    let is_changed = change(&mut cx.db, key, |stream| {
        let new = (duration.unwrap_or(stream.idmp_duration), maxsize.unwrap_or(stream.idmp_maxsize));
        if new == (stream.idmp_duration, stream.idmp_maxsize) {
            return false;
        }
        (stream.idmp_duration, stream.idmp_maxsize) = new;
        // Files store the settings of a stream that has `additions`, even if they equal the built-in defaults.
        stream.additions.get_or_insert_default().forget();
        true
    })?;
    if is_changed == Some(true) {
        record_extended_features(cx);
        cx.db.count_changes(1);
    }
    // A copy may have other settings, even if nothing has changed here.
    propagate_settings(cx, key);
    cx.reply.ok();
    Ok(Outcome::Done)
}

fn xsetid(cx: &mut DataContext<'_>) -> CommandResult {
    let key = cx.argv[1];
    let last = id(cx.argv[2], 0)?;
    let mut added = None;
    let mut max_deleted = None;
    let mut args = Args::new(cx.argv, 3);
    while args.left() > 0 {
        if args.left() > 1 && args.take_word("ENTRIESADDED") {
            let count = parse_i64(args.required()?).ok_or(CommandError::NotInteger)?;
            let count = u64::try_from(count).map_err(|_| CommandError::err("entries_added must be positive"))?;
            added = Some(count);
        } else if args.left() > 1 && args.take_word("MAXDELETEDID") {
            let deleted = id(args.required()?, 0)?;
            if last < deleted {
                return Err(CommandError::err(
                    "The ID specified in XSETID is smaller than the provided max_deleted_entry_id",
                ));
            }
            max_deleted = Some(deleted);
        } else {
            return Err(CommandError::Syntax);
        }
    }
    let stream = lookup_stream_before_write(&mut cx.db, key)?.ok_or(CommandError::NoSuchKey)?;
    if last < stream.max_deleted_id {
        return Err(CommandError::err("The ID specified in XSETID is smaller than current max_deleted_entry_id"));
    }
    if stream.range_back(StreamId::MIN, StreamId::MAX).next().is_some_and(|entry| last < entry.id) {
        return Err(CommandError::err("The ID specified in XSETID is smaller than the target stream top item"));
    }
    if added.is_some_and(|added| added < stream.len()) {
        return Err(CommandError::err(
            "The entries_added specified in XSETID is smaller than the target stream length",
        ));
    }
    change(&mut cx.db, key, |stream| {
        stream.last_id = last;
        stream.entries_added = added.unwrap_or(stream.entries_added);
        stream.max_deleted_id = max_deleted.unwrap_or(stream.max_deleted_id);
    })?;
    if !cx.db.keyspace().uses_legacy_results() {
        limit_entries_read(cx, key)?;
    }
    cx.db.count_changes(1);
    cx.db.notify(Notify::STREAM, "xsetid", key);
    cx.reply.ok();
    Ok(Outcome::Done)
}

/// Lowers each group's count of read entries to the stream's count of added ones. Redis rejects a file with a higher
/// count. The changes are propagated after the request, because older servers do not make them.
fn limit_entries_read(cx: &mut DataContext<'_>, key: &[u8]) -> Result<(), CommandError> {
    let Some(stream) = cx.db.view(key).and_then(stream::read) else { return Ok(()) };
    let limit = Some(stream.entries_added);
    let exceeding = stream.groups().filter(|(_, group)| group.entries_read > limit);
    let exceeding: Vec<_> = exceeding.map(|(name, group)| (name.clone(), group.last_id)).collect();
    if !exceeding.is_empty() {
        cx.propagate_as(cx.argv);
    }
    for (name, last_id) in exceeding {
        change(&mut cx.db, key, |stream| {
            if let Some(group) = stream.group_mut(name.bytes()) {
                group.entries_read = limit;
            }
        })?;
        propagate_group(cx, key, name.bytes(), last_id, limit);
    }
    Ok(())
}
