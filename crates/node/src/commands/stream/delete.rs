//! Deleting entries by ID and by trimming.

use crate::keyspace::Notify;
use crate::prelude::*;
use crate::resp::CommandError;
use crate::server::{Command, CommandResult, DataContext, Handler, Outcome};
use crate::spec::*;
use crate::storage::stream::{Deletion, References, Stream};
use crate::types::stream;

use super::trim::{self, TrimOptions};
use super::{change, ids, lookup_stream_before_write, write_entry};

pub(super) const XDEL: Command = Command {
    info: CommandInfo {
        name: "xdel",
        arity: Arity::AtLeast(3),
        since: "5.0.0",
        group: Group::Stream,
        complexity: "O(N log M) where N is the number of IDs and M the number of nodes",
        summary: "Deletes entries of a stream.",
        flags: Flags::FAST.or(Flags::WRITE),
        categories: Categories::STREAM,
        keys: &[KeySpec::first(KeyFlags::RW.or(KeyFlags::DELETE))],
        arguments: &[key("key", 0), string("id").multiple()],
        ..INFO
    },
    handler: Handler::Data(xdel),
};

pub(super) const XDELEX: Command = Command {
    info: CommandInfo {
        name: "xdelex",
        arity: Arity::AtLeast(5),
        since: "8.2.0",
        group: Group::Stream,
        complexity: "O(N log M) where N is the number of IDs and M the number of nodes",
        summary: "Deletes stream entries, with a policy for references from consumer groups.",
        flags: Flags::FAST.or(Flags::WRITE),
        categories: Categories::STREAM,
        keys: &[KeySpec::first(KeyFlags::RW.or(KeyFlags::DELETE))],
        arguments: &[
            key("key", 0),
            oneof("condition", &[token("keepref", "KEEPREF"), token("delref", "DELREF"), token("acked", "ACKED")])
                .optional(),
            block("ids", &[integer("numids"), string("id").multiple()]).token("IDS"),
        ],
        ..INFO
    },
    handler: Handler::Data(xdelex),
};

pub(super) const XTRIM: Command = Command {
    info: CommandInfo {
        name: "xtrim",
        arity: Arity::AtLeast(4),
        since: "5.0.0",
        group: Group::Stream,
        complexity: "O(N) where N is the number of entries trimmed",
        summary: "Trims the oldest entries of a stream to a maximum length or a minimum ID.",
        flags: Flags::WRITE,
        categories: Categories::STREAM,
        keys: &[KeySpec::first(KeyFlags::RW.or(KeyFlags::DELETE))],
        arguments: &[
            key("key", 0),
            block(
                "trim",
                &[
                    oneof("strategy", &[token("maxlen", "MAXLEN"), token("minid", "MINID").since("6.2.0")]),
                    oneof("operator", &[token("equal", "="), token("approximately", "~")]).optional(),
                    string("threshold"),
                    integer("count").token("LIMIT").optional().since("6.2.0"),
                    oneof(
                        "condition",
                        &[token("keepref", "KEEPREF"), token("delref", "DELREF"), token("acked", "ACKED")],
                    )
                    .optional(),
                ],
            ),
        ],
        tips: &["nondeterministic_output"],
        ..INFO
    },
    handler: Handler::Data(xtrim),
};

fn xdel(cx: &mut DataContext<'_>) -> CommandResult {
    let key = cx.argv[1];
    let mut deleted = 0;
    if lookup_stream_before_write(&mut cx.db, key)?.is_some() {
        let ids = ids(&cx.argv[2..])?;
        deleted = change(&mut cx.db, key, |stream| {
            ids.iter().filter(|&&id| stream.delete(id, References::Keep) == Deletion::Deleted).count()
        })?
        .unwrap_or(0);
    }
    record_deleted(cx, key, deleted as u64);
    cx.reply.int(deleted as i64);
    Ok(Outcome::Done)
}

pub(super) fn record_deleted(cx: &mut DataContext<'_>, key: &[u8], deleted: u64) {
    if deleted > 0 {
        cx.db.modified_times(key, deleted);
        cx.db.notify(Notify::STREAM, "xdel", key);
    }
}

/// The IDs of XDELEX and XACKDEL, and the policy for pending entries that refer to them.
pub(super) struct IdsOptions<'a> {
    pub references: References,
    pub ids: &'a [&'a [u8]],
}

impl<'a> IdsOptions<'a> {
    /// Parses the arguments, starting at index `at`.
    pub fn parse(argv: &'a [&'a [u8]], mut at: usize) -> Result<IdsOptions<'a>, CommandError> {
        let mut references = None;
        let mut ids = None;
        while at < argv.len() {
            if let Some(given) = trim::references(argv[at])
                && references.is_none()
            {
                references = Some(given);
                at += 1;
            } else if argv[at].eq_ignore_ascii_case(b"IDS") && at + 1 < argv.len() {
                let count = crate::base::number::parse_i64(argv[at + 1]).and_then(|count| usize::try_from(count).ok());
                let count = count.filter(|&count| count > 0);
                let count = count.ok_or(CommandError::err("Number of IDs must be a positive integer"))?;
                let all = argv.get(at + 2..(at + 2).saturating_add(count));
                let mismatch = "The `numids` parameter must match the number of arguments";
                ids = Some(all.ok_or(CommandError::err(mismatch))?);
                at += 2 + count;
            } else {
                return Err(CommandError::Syntax);
            }
        }
        Ok(IdsOptions { references: references.unwrap_or(References::Keep), ids: ids.ok_or(CommandError::Syntax)? })
    }
}

/// If a valid request has several IDS options from argument `at` on, propagates it with only the last, which counts.
/// Older releases refuse the others.
pub(super) fn propagate_last_ids(cx: &mut DataContext<'_>, mut at: usize) {
    let argv = cx.argv;
    let mut superseded = Vec::new();
    let mut last = None;
    while let Some(offset) = argv[at..].iter().position(|word| word.eq_ignore_ascii_case(b"IDS")) {
        let start = at + offset;
        at = start + 2 + crate::base::number::parse_i64(argv[start + 1]).unwrap_or(0) as usize;
        superseded.extend(last.replace(start..at).into_iter().flatten());
    }
    if !superseded.is_empty() {
        let kept = (0..argv.len()).filter(|index| superseded.binary_search(index).is_err());
        cx.propagate_as(&kept.map(|index| argv[index]).collect::<Vec<_>>());
    }
}

/// The reply code for the result of a deletion.
pub(super) fn code(deletion: Deletion) -> i64 {
    match deletion {
        Deletion::Absent => -1,
        Deletion::Deleted => 1,
        Deletion::Referenced => 2,
    }
}

fn xdelex(cx: &mut DataContext<'_>) -> CommandResult {
    let key = cx.argv[1];
    let is_there = lookup_stream_before_write(&mut cx.db, key)?.is_some();
    let options = IdsOptions::parse(cx.argv, 2)?;
    if !is_there {
        cx.reply.array(options.ids.len());
        for _ in options.ids {
            cx.reply.int(-1);
        }
        return Ok(Outcome::Done);
    }
    let ids = ids(options.ids)?;
    // DELREF also removes the pending entries of an entry that is already deleted.
    let (outcomes, is_pending_changed) = change(&mut cx.db, key, |stream| {
        let pending = |stream: &Stream| stream.groups().map(|(_, group)| group.pending().len()).sum::<usize>();
        let before = (options.references != References::Keep).then(|| pending(stream));
        let outcomes: Vec<_> = ids.iter().map(|&id| stream.delete(id, options.references)).collect();
        (outcomes, before.is_some_and(|before| before != pending(stream)))
    })?
    .unwrap_or_default();
    let deleted = outcomes.iter().filter(|outcome| **outcome == Deletion::Deleted).count();
    record_deleted(cx, key, deleted as u64);
    if deleted == 0 && is_pending_changed {
        cx.db.count_changes(1);
    }
    if deleted > 0 || is_pending_changed {
        propagate_last_ids(cx, 2);
    }
    cx.reply.array(outcomes.len());
    for outcome in outcomes {
        cx.reply.int(code(outcome));
    }
    Ok(Outcome::Done)
}

fn xtrim(cx: &mut DataContext<'_>) -> CommandResult {
    let key = cx.argv[1];
    let mut options = TrimOptions::default();
    let mut at = 2;
    while at < cx.argv.len() {
        at = options.take(cx.argv, at)?.ok_or(CommandError::Syntax)?;
    }
    options.check(cx.is_repeated())?;
    let trim = options
        .trim(cx.config.stream_node_max_entries)
        .ok_or_else(|| CommandError::err("syntax error, XTRIM must be called with a trimming strategy"))?;
    let mut argv = trim::owned(cx.argv);
    let trimmed = match write_entry(&mut cx.db, key)? {
        Some(mut entry) => match stream::write(&mut entry) {
            Some(stream) => {
                let trimmed = stream.trim_entries(trim);
                options.rewrite_as_exact(stream, trimmed, &mut argv);
                trimmed.count
            }
            None => 0,
        },
        None => 0,
    };
    trim::notify_trimmed(cx, key, trimmed);
    if trimmed > 0 && options.depends_on_nodes() {
        trim::propagate_owned(cx, &argv);
    }
    cx.reply.int(trimmed as i64);
    Ok(Outcome::Done)
}
