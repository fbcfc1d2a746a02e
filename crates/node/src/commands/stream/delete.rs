//! Deleting entries by ID and by trimming.

use std::collections::BTreeMap;

use crate::base::number;
use crate::keyspace::Notify;
use crate::resp::CommandError;
use crate::spec::*;
use crate::state::{Command, CommandResult, DataContext, Handler, Outcome};
use crate::storage::stream::{Deletion, References, Stream, StreamId};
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
    pub(crate) references: References,
    pub(crate) ids: &'a [&'a [u8]],
}

impl<'a> IdsOptions<'a> {
    /// Parses the arguments, starting at index `at`.
    pub(crate) fn parse(argv: &'a [&'a [u8]], mut at: usize) -> Result<IdsOptions<'a>, CommandError> {
        let mut references = None;
        let mut ids = None;
        while at < argv.len() {
            if let Some(given) = trim::references(argv[at])
                && references.is_none()
            {
                references = Some(given);
                at += 1;
            } else if argv[at].eq_ignore_ascii_case(b"IDS") && at + 1 < argv.len() {
                let count = number::parse_i64(argv[at + 1]).and_then(|count| usize::try_from(count).ok());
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

/// The changes of an XDELEX or XACKDEL. They are propagated as XACK and XDEL, which every replica has.
#[derive(Default)]
pub(super) struct Removals {
    /// The pending entries that each group has lost.
    acknowledged: BTreeMap<Vec<u8>, Vec<StreamId>>,
    pub(crate) deleted: Vec<StreamId>,
}

impl Removals {
    pub(crate) fn record_acknowledged(&mut self, group: &[u8], id: StreamId) {
        match self.acknowledged.get_mut(group) {
            Some(ids) => ids.push(id),
            None => _ = self.acknowledged.insert(group.to_vec(), vec![id]),
        }
    }

    /// Deletes an entry, and records the changes.
    pub(crate) fn delete(&mut self, stream: &mut Stream, id: StreamId, references: References) -> Deletion {
        // DELREF also removes the pending entries of an entry that is already deleted.
        if references == References::Delete {
            for (name, group) in stream.groups() {
                if group.pending().contains(&id) {
                    self.record_acknowledged(name.bytes(), id);
                }
            }
        }
        let deletion = stream.delete(id, references);
        if deletion == Deletion::Deleted {
            self.deleted.push(id);
        }
        deletion
    }

    pub(crate) fn propagate(&self, cx: &mut DataContext<'_>, key: &[u8]) {
        if !cx.propagates() {
            return;
        }
        for (group, ids) in &self.acknowledged {
            propagate_with_ids(cx, &[b"XACK", key, group], ids);
        }
        if !self.deleted.is_empty() {
            propagate_with_ids(cx, &[b"XDEL", key], &self.deleted);
        }
    }
}

fn propagate_with_ids(cx: &mut DataContext<'_>, head: &[&[u8]], ids: &[StreamId]) {
    let ids: Vec<String> = ids.iter().map(StreamId::to_string).collect();
    let mut argv = head.to_vec();
    argv.extend(ids.iter().map(String::as_bytes));
    cx.propagate_as(&argv);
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
    let mut removals = Removals::default();
    let outcomes: Vec<Deletion> = change(&mut cx.db, key, |stream| {
        ids.iter().map(|&id| removals.delete(stream, id, options.references)).collect()
    })?
    .unwrap_or_default();
    record_deleted(cx, key, removals.deleted.len() as u64);
    if removals.deleted.is_empty() && !removals.acknowledged.is_empty() {
        cx.db.count_changes(1);
    }
    removals.propagate(cx, key);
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
        .trim(cx)
        .ok_or_else(|| CommandError::err("syntax error, XTRIM must be called with a trimming strategy"))?;
    options.check_replicas(cx)?;
    let mut argv = trim::owned(cx.argv);
    let trimmed = match write_entry(&mut cx.db, key)? {
        Some(mut entry) => match stream::write(&mut entry) {
            Some(stream) => {
                let trimmed = stream.trim(trim);
                options.rewrite_as_exact(stream, trimmed, &mut argv);
                trimmed.count
            }
            None => 0,
        },
        None => 0,
    };
    trim::notify_trimmed(cx, key, trimmed);
    options.note_feature(cx);
    if trimmed > 0 && options.is_rewritten() {
        options.propagate(cx, &argv);
    }
    cx.reply.int(trimmed as i64);
    Ok(Outcome::Done)
}
