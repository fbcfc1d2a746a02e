//! Commands that move members from one sorted set to another. They are propagated as ZREM and ZADD, which every replica
//! accepts.

use std::collections::BTreeSet;

use super::pop::{End, wait_for};
use super::range::parse_score_bound;
use super::{AddFlags, add_scores, delete_if_empty, lookup_before_write};
use crate::base::number::{format_f64, parse_i64};
use crate::commands::elements::reply_double;
use crate::keyspace::Notify;
use crate::resp::CommandError;
use crate::spec::*;
use crate::state::context::Args;
use crate::state::{Command, CommandResult, DataContext, Handler, Outcome, context};
use crate::types::zset::{self, Direction, ZsetRef};

/// The maximum number of members in one propagated command.
const PROPAGATED_MEMBERS_MAX: usize = 1024;

const COUNT: Argument = integer("count").token("COUNT").optional();
const MOVING: CommandInfo = CommandInfo {
    since: "8.12.0",
    group: Group::SortedSet,
    complexity: "O(log(N)*M), N the size of the larger sorted set and M the number of members moved",
    flags: Flags::DENYOOM.or(Flags::WRITE),
    categories: Categories::SORTEDSET,
    keys: &[
        KeySpec::first(KeyFlags::RW.or(KeyFlags::ACCESS).or(KeyFlags::DELETE)),
        KeySpec::at(2, KeyFlags::RW.or(KeyFlags::UPDATE)),
    ],
    ..INFO
};

pub(super) const ZMOVE: Command = Command {
    info: CommandInfo {
        name: "zmove",
        arity: Arity::AtLeast(4),
        summary: "Moves members from one end of a sorted set, or a range of scores, to another sorted set.",
        arguments: &[
            key("source", 0),
            key("destination", 1),
            oneof(
                "where",
                &[
                    token("min", "MIN"),
                    token("max", "MAX"),
                    block("byscore", &[double("min"), double("max")]).token("BYSCORE"),
                ],
            ),
            COUNT,
        ],
        ..MOVING
    },
    handler: Handler::Data(zmove),
};
fn zmove(cx: &mut DataContext<'_>) -> CommandResult {
    match &cx.argv[3..] {
        [word, min, max, options @ ..] if word.eq_ignore_ascii_case(b"BYSCORE") => {
            let min = parse_score_bound(min)?;
            let max = parse_score_bound(max)?;
            let count = parse_count(options)?;
            transfer(cx, "zrem", |source, _| {
                owned(source, source.score_range(min, max), Direction::Forward, count.unwrap_or(usize::MAX))
            })
        }
        [word, options @ ..] => move_end(cx, End::parse(word)?, parse_count(options)?),
        [] => Err(CommandError::Syntax),
    }
}

pub(super) const BZMOVE: Command = Command {
    info: CommandInfo {
        name: "bzmove",
        arity: Arity::AtLeast(5),
        summary: "Moves members from one end of a sorted set to another, blocking while the source is empty.",
        flags: MOVING.flags.or(Flags::BLOCKING),
        arguments: &[
            key("source", 0),
            key("destination", 1),
            oneof("where", &[token("min", "MIN"), token("max", "MAX")]),
            double("timeout"),
            COUNT,
        ],
        ..MOVING
    },
    handler: Handler::Data(bzmove),
};
fn bzmove(cx: &mut DataContext<'_>) -> CommandResult {
    let end = End::parse(cx.argv[3])?;
    let timeout_ms = context::timeout_ms(cx.argv[4], cx.now)?;
    let count = parse_count(&cx.argv[5..])?;
    if cx.argv[1] != cx.argv[2] && lookup_before_write(&mut cx.db, cx.argv[1])?.is_none() {
        return Ok(wait_for(&cx.argv[1..2], timeout_ms));
    }
    move_end(cx, end, count)
}

pub(super) const ZMOVEMEMBER: Command = Command {
    info: CommandInfo {
        name: "zmovemember",
        arity: Arity::AtLeast(6),
        summary: "Moves the given members from one sorted set to another.",
        arguments: &[
            key("source", 0),
            key("destination", 1),
            oneof("condition", &[token("nx", "NX"), token("xx", "XX")]).optional(),
            block("members", &[integer("nummembers"), string("member").multiple()]).token("MEMBERS"),
        ],
        ..MOVING
    },
    handler: Handler::Data(zmovemember),
};
fn zmovemember(cx: &mut DataContext<'_>) -> CommandResult {
    let MemberSelection { members, must_exist } = MemberSelection::parse(cx.argv)?;
    transfer(cx, "zrem", |source, destination| {
        let exists = |member: &[u8]| destination.is_some_and(|zset| zset.score(member).is_some());
        let mut seen = BTreeSet::new();
        let wanted = members
            .iter()
            .filter(|member| seen.insert(**member) && must_exist.is_none_or(|must| exists(member) == must));
        wanted.filter_map(|member| Some((member.to_vec(), source.score(member)?))).collect()
    })
}

/// The arguments of ZMOVEMEMBER after its keys. The condition may precede or follow the members.
struct MemberSelection<'a> {
    members: &'a [&'a [u8]],
    /// Whether a member must exist in the destination (XX), or must not (NX).
    must_exist: Option<bool>,
}

impl<'a> MemberSelection<'a> {
    fn parse(argv: &'a [&'a [u8]]) -> Result<MemberSelection<'a>, CommandError> {
        let mut members = None;
        let mut has_nx = false;
        let mut has_xx = false;
        let mut args = Args::new(argv, 3);
        while args.left() > 0 {
            if !has_nx && args.take_word("NX") {
                has_nx = true;
            } else if !has_xx && args.take_word("XX") {
                has_xx = true;
            } else if members.is_none() && args.take_word("MEMBERS") {
                let count = parse_i64(args.required()?).filter(|&count| count > 0);
                let count = count.ok_or(CommandError::err("Number of members must be a positive integer"))? as usize;
                if count > args.left() {
                    return Err(CommandError::err("The `num-members` parameter must match the number of arguments"));
                }
                let end = args.position() + count;
                members = Some(&argv[args.position()..end]);
                args = Args::new(argv, end);
            } else {
                return Err(CommandError::Syntax);
            }
        }
        let members = members.ok_or(CommandError::Syntax)?;
        if has_nx && has_xx {
            return Err(CommandError::err("XX and NX options at the same time are not compatible"));
        }
        Ok(MemberSelection { members, must_exist: (has_nx || has_xx).then_some(has_xx) })
    }
}

type Scored = Vec<(Vec<u8>, f64)>;

fn parse_count(options: &[&[u8]]) -> Result<Option<usize>, CommandError> {
    match options {
        [] => Ok(None),
        [word, count] if word.eq_ignore_ascii_case(b"COUNT") => {
            let count = parse_i64(count).filter(|&count| count > 0);
            Ok(Some(count.ok_or(CommandError::err("count should be greater than 0"))? as usize))
        }
        _ => Err(CommandError::Syntax),
    }
}

fn owned(zset: ZsetRef<'_>, ranks: std::ops::Range<usize>, direction: Direction, count: usize) -> Scored {
    let members = zset.range(ranks, direction).take(count);
    members.map(|(member, score)| (member.as_bytes(&mut itoa::Buffer::new()).to_vec(), score)).collect()
}

fn move_end(cx: &mut DataContext<'_>, end: End, count: Option<usize>) -> CommandResult {
    let direction = if end == End::Min { Direction::Forward } else { Direction::Backward };
    transfer(cx, end.event(), |source, _| owned(source, 0..source.len(), direction, count.unwrap_or(1)))
}

/// Moves the members that `choose` selects, given the source and the destination, and replies with them.
fn transfer(
    cx: &mut DataContext<'_>,
    event: &'static str,
    choose: impl FnOnce(ZsetRef<'_>, Option<ZsetRef<'_>>) -> Scored,
) -> CommandResult {
    let source = cx.argv[1];
    let destination = cx.argv[2];
    if lookup_before_write(&mut cx.db, source)?.is_some() {
        lookup_before_write(&mut cx.db, destination)?;
    }
    let [from, to] = [source, destination].map(|key| cx.db.view(key).and_then(ZsetRef::of));
    let moved = match from {
        Some(from) if source != destination => choose(from, to),
        _ => Default::default(),
    };
    if moved.is_empty() {
        cx.reply.null_array();
        return Ok(Outcome::Done);
    }
    if let Some(mut entry) = cx.db.lookup_write(source) {
        for (member, _) in moved.iter() {
            zset::remove(&mut entry, member);
        }
    }
    cx.db.modified_times(source, moved.len() as u64);
    cx.db.notify(Notify::ZSET, event, source);
    delete_if_empty(cx, source);
    // `add_scores` takes the scores from its closure.
    let pairs: Vec<&[u8]> = moved.iter().flat_map(|(member, _)| [&[][..], member]).collect();
    add_scores(cx, destination, &pairs, |index| Ok(moved[index].1), AddFlags::default())?;
    cx.reply.array(moved.len());
    for (member, score) in &moved {
        cx.reply.array(2);
        cx.reply.bulk(member);
        reply_double(&mut cx.reply, *score);
    }
    if cx.propagates() {
        for chunk in moved.chunks(PROPAGATED_MEMBERS_MAX) {
            let scores: Vec<_> = chunk.iter().map(|(_, score)| format_f64(*score)).collect();
            let mut zrem = vec![&b"ZREM"[..], source];
            let mut zadd = vec![&b"ZADD"[..], destination];
            for ((member, _), score) in chunk.iter().zip(&scores) {
                zrem.push(member);
                zadd.extend([score.as_bytes(), member]);
            }
            cx.propagate_as(&zrem);
            cx.propagate_as(&zadd);
        }
    }
    Ok(Outcome::Done)
}
