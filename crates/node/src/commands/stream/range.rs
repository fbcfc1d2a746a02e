//! Reading entries by their IDs.

use crate::resp::{CommandError, Reply};
use crate::spec::*;
use crate::state::context::Args;
use crate::state::{
    Command, CommandResult, DataContext, Handler, Header, Outcome, SLICED_ELEMENTS_MIN, SlicedReply, Step,
};
use crate::storage::stream::{Entry, StreamId};
use crate::types::stream;

use super::{end, lookup_stream, reply_entry, start};

pub(super) const XLEN: Command = Command {
    info: CommandInfo {
        name: "xlen",
        arity: Arity::Exactly(2),
        since: "5.0.0",
        group: Group::Stream,
        complexity: "O(1)",
        summary: "Counts the entries of a stream.",
        flags: Flags::FAST.or(Flags::READONLY),
        categories: Categories::STREAM,
        keys: &[KeySpec::first(KeyFlags::RO)],
        arguments: &[key("key", 0)],
        ..INFO
    },
    handler: Handler::Data(|cx| crate::commands::inspect(cx, xlen)),
};

pub(super) const XRANGE: Command = Command {
    info: CommandInfo {
        name: "xrange",
        arity: Arity::AtLeast(4),
        since: "5.0.0",
        group: Group::Stream,
        complexity: "O(log N + M) where N is the number of nodes and M the number of entries read",
        summary: "Reads the stream entries between two IDs.",
        flags: Flags::READONLY,
        categories: Categories::STREAM,
        keys: &[KeySpec::first(KeyFlags::RO.or(KeyFlags::ACCESS))],
        arguments: &[key("key", 0), string("start"), string("end"), integer("count").token("COUNT").optional()],
        ..INFO
    },
    handler: Handler::Data(xrange),
};

pub(super) const XREVRANGE: Command = Command {
    info: CommandInfo {
        name: "xrevrange",
        arity: Arity::AtLeast(4),
        since: "5.0.0",
        group: Group::Stream,
        complexity: "O(log N + M) where N is the number of nodes and M the number of entries read",
        summary: "Reads the stream entries between two IDs, newest first.",
        flags: Flags::READONLY,
        categories: Categories::STREAM,
        keys: &[KeySpec::first(KeyFlags::RO.or(KeyFlags::ACCESS))],
        arguments: &[key("key", 0), string("end"), string("start"), integer("count").token("COUNT").optional()],
        ..INFO
    },
    handler: Handler::Data(xrevrange),
};

fn xlen(cx: &mut DataContext<'_>) -> CommandResult {
    let len = lookup_stream(&mut cx.db, cx.argv[1])?.map_or(0, |stream| stream.len());
    cx.reply.int(len as i64);
    Ok(Outcome::Done)
}

fn xrange(cx: &mut DataContext<'_>) -> CommandResult {
    let from = start(cx.argv[2])?;
    let to = end(cx.argv[3])?;
    let count = parse_count(cx.argv)?;
    let Some(stream) = lookup_stream(&mut cx.db, cx.argv[1])? else { return empty(cx) };
    if count == Some(0) {
        cx.reply.null_array();
        return Ok(Outcome::Done);
    }
    let Some(mut rest) = reply_first(&mut cx.reply, stream.range(from, to), count) else { return Ok(Outcome::Done) };
    Ok(SlicedReply::of_key(&cx.db, cx.argv[1], move |entry, reply| {
        Some(rest.write(reply, stream::read(entry)?.range(rest.next, to)))
    }))
}

fn xrevrange(cx: &mut DataContext<'_>) -> CommandResult {
    let from = start(cx.argv[3])?;
    let to = end(cx.argv[2])?;
    let count = parse_count(cx.argv)?;
    let Some(stream) = lookup_stream(&mut cx.db, cx.argv[1])? else { return empty(cx) };
    if count == Some(0) {
        cx.reply.null_array();
        return Ok(Outcome::Done);
    }
    let Some(mut rest) = reply_first(&mut cx.reply, stream.range_back(from, to), count) else {
        return Ok(Outcome::Done);
    };
    Ok(SlicedReply::of_key(&cx.db, cx.argv[1], move |entry, reply| {
        Some(rest.write(reply, stream::read(entry)?.range_back(from, rest.next)))
    }))
}

/// Replies with up to `limit` entries. If there are many, returns the state needed to continue the reply in slices.
fn reply_first<'a>(
    reply: &mut Reply<'_>,
    entries: impl Iterator<Item = Entry<'a>>,
    limit: Option<usize>,
) -> Option<RangeProgress> {
    let mark = reply.mark();
    let len_before = reply.len();
    let limit = limit.unwrap_or(usize::MAX);
    let mut count = 0;
    for entry in entries {
        if count == SLICED_ELEMENTS_MIN {
            return Some(RangeProgress { written: reply.split_off(len_before), next: entry.id, count, limit });
        }
        reply_entry(reply, entry);
        count += 1;
        if count == limit {
            break;
        }
    }
    reply.array_at(mark, count);
    None
}

/// The progress of a large range reply.
struct RangeProgress {
    /// The encoded first entries, kept until they are written with a slice.
    written: Vec<u8>,
    next: StreamId,
    count: usize,
    limit: usize,
}

impl RangeProgress {
    /// Writes a slice of `entries`, which begin at `next`.
    fn write<'a>(&mut self, reply: &mut Reply<'_>, entries: impl Iterator<Item = Entry<'a>>) -> Step {
        reply.raw(&std::mem::take(&mut self.written));
        for entry in entries.take(self.limit - self.count) {
            if reply.is_slice_full() {
                self.next = entry.id;
                return Step::Counting { memory_bytes: 0 };
            }
            reply_entry(reply, entry);
            self.count += 1;
        }
        Step::Done(Header::Array(self.count))
    }
}

fn empty(cx: &mut DataContext<'_>) -> CommandResult {
    cx.reply.array(0);
    Ok(Outcome::Done)
}

/// Parses the COUNT option. A negative count is treated as zero.
fn parse_count(argv: &[&[u8]]) -> Result<Option<usize>, CommandError> {
    let mut args = Args::new(argv, 4);
    let mut count = None;
    while args.left() > 0 {
        if args.left() < 2 || !args.take_word("COUNT") {
            return Err(CommandError::Syntax);
        }
        count = Some(usize::try_from(args.integer()?.max(0)).unwrap_or(usize::MAX));
    }
    Ok(count)
}
