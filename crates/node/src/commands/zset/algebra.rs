//! Sorted sets: unions, intersections and differences of sorted sets and sets, returned, stored or counted.

use std::collections::BTreeMap;

use crate::base::{HashSeed, number};
use crate::commands::elements::reply_double;
use crate::keyspace::Db;
use crate::replication::Feature;
use crate::resp::CommandError;
use crate::spec::*;
use crate::state::context::{self, Args};
use crate::state::{Command, CommandResult, DataContext, Handler, Outcome};
use crate::storage::EntryRef;
use crate::types::hash::next_field_expiry;
use crate::types::set::SetRef;
use crate::types::zset::{ZsetRef, compare};

use super::member_index::{Member, MemberIndex, Scored};
use super::range::store_sorted;

pub(super) const ZUNION: Command = Command {
    info: CommandInfo {
        name: "zunion",
        arity: Arity::AtLeast(3),
        since: "6.2.0",
        group: Group::SortedSet,
        complexity: "O(N)+O(M*log(M)), N members of all sets, M members returned",
        summary: "Computes the union of sorted sets, aggregating the scores.",
        flags: Flags::MOVABLEKEYS.or(Flags::READONLY),
        categories: Categories::SORTEDSET,
        keys: &[KeySpec::counted(1, KeyFlags::RO.or(KeyFlags::ACCESS))],
        arguments: &[
            integer("numkeys"),
            key("key", 0).multiple(),
            double("weight").token("WEIGHTS").multiple().optional(),
            oneof(
                "aggregate",
                &[
                    token("sum", "SUM"),
                    token("min", "MIN"),
                    token("max", "MAX"),
                    token("count", "COUNT").since("8.8.0"),
                ],
            )
            .token("AGGREGATE")
            .optional(),
            token("withscores", "WITHSCORES").optional(),
        ],
        ..INFO
    },
    handler: Handler::Data(zunion),
};

pub(super) const ZUNIONSTORE: Command = Command {
    info: CommandInfo {
        name: "zunionstore",
        arity: Arity::AtLeast(4),
        since: "2.0.0",
        group: Group::SortedSet,
        complexity: "O(N)+O(M*log(M)), N members of all sets, M members stored",
        summary: "Stores the union of sorted sets, aggregating the scores.",
        flags: Flags::DENYOOM.or(Flags::MOVABLEKEYS).or(Flags::WRITE),
        categories: Categories::SORTEDSET,
        keys: &[
            KeySpec::first(KeyFlags::OW.or(KeyFlags::UPDATE)),
            KeySpec::counted(2, KeyFlags::RO.or(KeyFlags::ACCESS)),
        ],
        arguments: &[
            key("destination", 0),
            integer("numkeys"),
            key("key", 1).multiple(),
            double("weight").token("WEIGHTS").multiple().optional(),
            oneof(
                "aggregate",
                &[
                    token("sum", "SUM"),
                    token("min", "MIN"),
                    token("max", "MAX"),
                    token("count", "COUNT").since("8.8.0"),
                ],
            )
            .token("AGGREGATE")
            .optional(),
        ],
        ..INFO
    },
    handler: Handler::Data(zunionstore),
};

pub(super) const ZINTER: Command = Command {
    info: CommandInfo {
        name: "zinter",
        arity: Arity::AtLeast(3),
        since: "6.2.0",
        group: Group::SortedSet,
        complexity: "O(N*K)+O(M*log(M)), N members of the smallest of K sets, M members returned",
        summary: "Computes the intersection of sorted sets, aggregating the scores.",
        flags: Flags::MOVABLEKEYS.or(Flags::READONLY),
        categories: Categories::SORTEDSET,
        keys: &[KeySpec::counted(1, KeyFlags::RO.or(KeyFlags::ACCESS))],
        arguments: &[
            integer("numkeys"),
            key("key", 0).multiple(),
            double("weight").token("WEIGHTS").multiple().optional(),
            oneof(
                "aggregate",
                &[
                    token("sum", "SUM"),
                    token("min", "MIN"),
                    token("max", "MAX"),
                    token("count", "COUNT").since("8.8.0"),
                ],
            )
            .token("AGGREGATE")
            .optional(),
            token("withscores", "WITHSCORES").optional(),
        ],
        ..INFO
    },
    handler: Handler::Data(zinter),
};

pub(super) const ZINTERSTORE: Command = Command {
    info: CommandInfo {
        name: "zinterstore",
        arity: Arity::AtLeast(4),
        since: "2.0.0",
        group: Group::SortedSet,
        complexity: "O(N*K)+O(M*log(M)), N members of the smallest of K sets, M members stored",
        summary: "Stores the intersection of sorted sets, aggregating the scores.",
        flags: Flags::DENYOOM.or(Flags::MOVABLEKEYS).or(Flags::WRITE),
        categories: Categories::SORTEDSET,
        keys: &[
            KeySpec::first(KeyFlags::OW.or(KeyFlags::UPDATE)),
            KeySpec::counted(2, KeyFlags::RO.or(KeyFlags::ACCESS)),
        ],
        arguments: &[
            key("destination", 0),
            integer("numkeys"),
            key("key", 1).multiple(),
            double("weight").token("WEIGHTS").multiple().optional(),
            oneof(
                "aggregate",
                &[
                    token("sum", "SUM"),
                    token("min", "MIN"),
                    token("max", "MAX"),
                    token("count", "COUNT").since("8.8.0"),
                ],
            )
            .token("AGGREGATE")
            .optional(),
        ],
        ..INFO
    },
    handler: Handler::Data(zinterstore),
};

pub(super) const ZINTERCARD: Command = Command {
    info: CommandInfo {
        name: "zintercard",
        arity: Arity::AtLeast(3),
        since: "7.0.0",
        group: Group::SortedSet,
        complexity: "O(N*K), N members of the smallest of K sets",
        summary: "Counts the members that several sorted sets share.",
        flags: Flags::MOVABLEKEYS.or(Flags::READONLY),
        categories: Categories::SORTEDSET,
        keys: &[KeySpec::counted(1, KeyFlags::RO.or(KeyFlags::ACCESS))],
        arguments: &[integer("numkeys"), key("key", 0).multiple(), integer("limit").token("LIMIT").optional()],
        ..INFO
    },
    handler: Handler::Data(zintercard),
};

pub(super) const ZDIFF: Command = Command {
    info: CommandInfo {
        name: "zdiff",
        arity: Arity::AtLeast(3),
        since: "6.2.0",
        group: Group::SortedSet,
        complexity: "O(L+(N-K)*log(N)), L members of all sets, N of the first, K returned",
        summary: "Lists the members of the first sorted set that are in none of the others.",
        flags: Flags::MOVABLEKEYS.or(Flags::READONLY),
        categories: Categories::SORTEDSET,
        keys: &[KeySpec::counted(1, KeyFlags::RO.or(KeyFlags::ACCESS))],
        arguments: &[integer("numkeys"), key("key", 0).multiple(), token("withscores", "WITHSCORES").optional()],
        ..INFO
    },
    handler: Handler::Data(zdiff),
};

pub(super) const ZDIFFSTORE: Command = Command {
    info: CommandInfo {
        name: "zdiffstore",
        arity: Arity::AtLeast(4),
        since: "6.2.0",
        group: Group::SortedSet,
        complexity: "O(L+(N-K)*log(N)), L members of all sets, N of the first, K stored",
        summary: "Stores the members of the first sorted set that are in none of the others.",
        flags: Flags::DENYOOM.or(Flags::MOVABLEKEYS).or(Flags::WRITE),
        categories: Categories::SORTEDSET,
        keys: &[
            KeySpec::first(KeyFlags::OW.or(KeyFlags::UPDATE)),
            KeySpec::counted(2, KeyFlags::RO.or(KeyFlags::ACCESS)),
        ],
        arguments: &[key("destination", 0), integer("numkeys"), key("key", 1).multiple()],
        ..INFO
    },
    handler: Handler::Data(zdiffstore),
};

#[derive(Clone, Copy, PartialEq, Eq)]
enum Operation {
    Union,
    Inter,
    Diff,
}

/// How the command uses the result of the set operation.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Output {
    Reply,
    Store(&'static str),
    Count,
}

/// How the scores of a member from different sets are combined.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Aggregate {
    Sum,
    Min,
    Max,
    /// The sum of the weights of the sets that contain the member.
    Count,
}

impl Aggregate {
    fn parse(word: &[u8]) -> Result<Aggregate, CommandError> {
        let words: [(&[u8], Aggregate); 4] = [
            (b"SUM", Aggregate::Sum),
            (b"MIN", Aggregate::Min),
            (b"MAX", Aggregate::Max),
            (b"COUNT", Aggregate::Count),
        ];
        let found = words.into_iter().find(|(name, _)| name.eq_ignore_ascii_case(word));
        found.map(|(_, aggregate)| aggregate).ok_or(CommandError::Syntax)
    }

    /// A score multiplied by its set's weight. The result is NaN for zero times infinity.
    fn weigh(self, score: f64, weight: f64) -> f64 {
        if self == Aggregate::Count { weight } else { score * weight }
    }

    fn join(self, a: f64, b: f64) -> f64 {
        match self {
            Aggregate::Min => a.min(b),
            Aggregate::Max => a.max(b),
            // Opposite infinities sum to zero.
            Aggregate::Sum | Aggregate::Count => or_zero(a + b),
        }
    }
}

/// Maps NaN to zero.
fn or_zero(number: f64) -> f64 {
    if number.is_nan() { 0.0 } else { number }
}

/// A source of members with scores. The members of a plain set have the score 1.
#[derive(Clone, Copy)]
enum Source<'a> {
    Zset(ZsetRef<'a>),
    Set(SetRef<'a>),
}

impl<'a> Source<'a> {
    fn of(entry: EntryRef<'a>) -> Option<Source<'a>> {
        ZsetRef::of(entry).map(Source::Zset).or_else(|| SetRef::of(entry).map(Source::Set))
    }

    fn len(self) -> usize {
        match self {
            Source::Zset(zset) => zset.len(),
            Source::Set(set) => set.len(),
        }
    }

    fn score(self, member: &[u8]) -> Option<f64> {
        match self {
            Source::Zset(zset) => zset.score(member),
            Source::Set(set) => set.contains(member).then_some(1.0),
        }
    }

    /// Calls `show` for each member until it returns false.
    fn each(self, mut show: impl FnMut(&[u8], f64) -> bool) {
        let mut digits = itoa::Buffer::new();
        match self {
            Source::Zset(zset) => _ = zset.iter().all(|(member, score)| show(member.as_bytes(&mut digits), score)),
            Source::Set(set) => _ = set.iter().all(|member| show(member.as_bytes(&mut digits), 1.0)),
        }
    }
}

/// A parsed request.
struct Request<'a> {
    keys: &'a [&'a [u8]],
    weights: Vec<f64>,
    aggregate: Aggregate,
    with_scores: bool,
    limit: usize,
}

impl<'a> Request<'a> {
    /// Parses a request whose key count is argument `at`. As in Redis, the keys are looked up before the options are
    /// parsed.
    fn parse(
        cx: &mut DataContext<'a>,
        at: usize,
        operation: Operation,
        output: Output,
        name: &str,
    ) -> Result<Request<'a>, CommandError> {
        let argv = cx.argv;
        let count = context::integer(argv[at])?;
        if count < 1 {
            return Err(CommandError::err(format!("at least 1 input key is needed for '{name}' command")));
        }
        let count = usize::try_from(count).unwrap_or(usize::MAX);
        if count > argv.len() - at - 1 {
            return Err(CommandError::Syntax);
        }
        let keys = &argv[at + 1..][..count];
        lookup_sources(&mut cx.db, keys)?;
        let mut request = Request {
            keys,
            weights: vec![1.0; count],
            aggregate: Aggregate::Sum,
            with_scores: false,
            limit: usize::MAX,
        };
        let may_weigh = operation != Operation::Diff && output != Output::Count;
        let mut args = Args::new(argv, at + 1 + count);
        while args.left() > 0 {
            if may_weigh && args.left() > count && args.take_word("WEIGHTS") {
                for weight in &mut request.weights {
                    let given = number::parse_f64(args.required()?);
                    *weight = given.ok_or(CommandError::err("weight value is not a float"))?;
                }
            } else if may_weigh && args.left() > 1 && args.take_word("AGGREGATE") {
                request.aggregate = Aggregate::parse(args.required()?)?;
            } else if output == Output::Reply && args.take_word("WITHSCORES") {
                request.with_scores = true;
            } else if output == Output::Count && args.left() > 1 && args.take_word("LIMIT") {
                let limit = args.next().and_then(number::parse_i64).and_then(|limit| usize::try_from(limit).ok());
                let limit = limit.ok_or(CommandError::err("LIMIT can't be negative"))?;
                request.limit = if limit == 0 { usize::MAX } else { limit };
            } else {
                return Err(CommandError::Syntax);
            }
        }
        Ok(request)
    }
}

/// Looks up every key, which applies expiry and updates the hit counters, and rejects keys of other types.
fn lookup_sources(db: &mut Db<'_>, keys: &[&[u8]]) -> Result<(), CommandError> {
    for key in keys {
        let Some(entry) = db.lookup_read(key) else { continue };
        Source::of(entry).ok_or(CommandError::WrongType)?;
        if next_field_expiry(entry).is_some() {
            return Err(CommandError::err("operation not supported on a set with member expirations"));
        }
    }
    Ok(())
}

fn unite(sources: &[(Option<Source<'_>>, f64)], aggregate: Aggregate, seed: HashSeed) -> Vec<Scored> {
    // Sort the sources by size, smallest first, as in Redis. Sums are rounded, so the order affects the result.
    let mut sources: Vec<(Source<'_>, f64)> =
        sources.iter().filter_map(|(source, weight)| Some(((*source)?, *weight))).collect();
    sources.sort_by_key(|(source, _)| source.len());
    let mut members = Vec::with_capacity(sources.last().map_or(0, |(source, _)| source.len()));
    let mut index = MemberIndex::new(&members, members.capacity(), seed);
    for (source, weight) in sources {
        source.each(|member, score| {
            let score = or_zero(aggregate.weigh(score, weight));
            match index.find(&members, member) {
                Ok(at) => members[at].0 = aggregate.join(members[at].0, score),
                Err(vacancy) => {
                    members.push((score, Member::from(member)));
                    index.add_last(&members, vacancy);
                }
            }
            true
        });
    }
    sorted(members)
}

/// Calls `show` for each member of the intersection, with its aggregated score, until it returns false.
fn intersect(sources: &[(Option<Source<'_>>, f64)], aggregate: Aggregate, mut show: impl FnMut(&[u8], f64) -> bool) {
    let sources = sources.iter().map(|(source, weight)| source.map(|source| (source, *weight)));
    let Some(mut sources) = sources.collect::<Option<Vec<(Source<'_>, f64)>>>() else { return };
    sources.sort_by_key(|(source, _)| source.len());
    let Some(((smallest, weight), others)) = sources.split_first() else { return };
    smallest.each(|member, score| {
        let mut sum = or_zero(aggregate.weigh(score, *weight));
        for (source, weight) in others {
            let Some(score) = source.score(member) else { return true };
            sum = aggregate.join(sum, aggregate.weigh(score, *weight));
        }
        show(member, sum)
    });
}

/// The members that all sources have, with their aggregated scores, in no order.
fn intersection(sources: &[(Option<Source<'_>>, f64)], aggregate: Aggregate, seed: HashSeed) -> Vec<Scored> {
    /// A hash join is considered only if the size of the smallest source is in this range. The upper bound limits the
    /// join's temporary memory.
    const HASH_JOIN_SIZES: std::ops::Range<usize> = 1 << 7..1 << 22;
    let mut members = Vec::new();
    let mut add = |member: &[u8], score| {
        members.push((score, Member::from(member)));
        true
    };
    let smallest_len = sources.iter().map(|(source, _)| source.map_or(0, Source::len)).min();
    if !smallest_len.is_some_and(|len| HASH_JOIN_SIZES.contains(&len)) {
        intersect(sources, aggregate, add);
        return members;
    }
    let mut sources: Vec<_> = sources.iter().filter_map(|&(source, weight)| Some((source?, weight))).collect();
    sources.sort_by_key(|(source, _)| source.len());
    let (smallest, weight) = sources[0];
    smallest.each(|member, score| add(member, or_zero(aggregate.weigh(score, weight))));
    for &(source, weight) in &sources[1..] {
        let merge = |sum: &mut f64, score| *sum = aggregate.join(*sum, aggregate.weigh(score, weight));
        if source.len() <= 3 * members.len() {
            hash_join(&mut members, source, seed, merge);
        } else {
            members.retain_mut(|(sum, member)| source.score(member).inspect(|&score| merge(sum, score)).is_some());
        }
    }
    members
}

/// The size of the intersection, or `limit` if that is less.
fn count_intersection(sources: &[(Option<Source<'_>>, f64)], limit: usize, seed: HashSeed) -> usize {
    /// Bounds the memory that is spent on a mere count.
    const COPIED_MAX: usize = 1 << 15;
    if sources.iter().any(|(source, _)| source.is_some_and(|source| source.len() <= limit.min(COPIED_MAX))) {
        return intersection(sources, Aggregate::Sum, seed).len();
    }
    let mut count = 0;
    intersect(sources, Aggregate::Sum, |_, _| {
        count += 1;
        count < limit
    });
    count
}

/// Retains the members that `source` has, and merges its scores into theirs. Reading a source sequentially causes far
/// fewer cache misses than looking each member up in it.
fn hash_join(members: &mut Vec<Scored>, source: Source<'_>, seed: HashSeed, merge: impl Fn(&mut f64, f64)) {
    let index = MemberIndex::new(members, members.len(), seed);
    let mut is_found = vec![false; members.len()];
    source.each(|member, score| {
        if let Ok(at) = index.find(members, member) {
            merge(&mut members[at].0, score);
            is_found[at] = true;
        }
        true
    });
    let mut is_found = is_found.into_iter();
    members.retain(|_| is_found.next() == Some(true));
}

fn subtract(sources: &[(Option<Source<'_>>, f64)]) -> Vec<Scored> {
    let Some(((Some(first), _), others)) = sources.split_first() else { return Vec::new() };
    let others: Vec<Source<'_>> = others.iter().filter_map(|(source, _)| *source).collect();
    let all: usize = others.iter().map(|source| source.len()).sum();
    let mut result = Vec::new();
    // Choose the cheaper algorithm: look up each member of the first set in the other sets, or remove the members of
    // the other sets from a copy of the first.
    if first.len().saturating_mul(others.len()) / 2 <= first.len() + all {
        first.each(|member, score| {
            if !others.iter().any(|source| source.score(member).is_some()) {
                result.push((score, Member::from(member)));
            }
            true
        });
    } else {
        let mut left: BTreeMap<Member, f64> = BTreeMap::new();
        first.each(|member, score| left.insert(Member::from(member), score).is_none());
        for source in others {
            source.each(|member, _| {
                left.remove(member);
                !left.is_empty()
            });
        }
        result.extend(left.into_iter().map(|(member, score)| (score, member)));
    }
    sorted(result)
}

fn sorted(mut members: Vec<Scored>) -> Vec<Scored> {
    members.sort_unstable_by(|a, b| compare((a.0, &a.1), (b.0, &b.1)));
    members
}

fn run(cx: &mut DataContext<'_>, name: &'static str, operation: Operation, output: Output) -> CommandResult {
    let at = if matches!(output, Output::Store(_)) { 2 } else { 1 };
    let request = Request::parse(cx, at, operation, output, name)?;
    let seed = cx.db.keyspace().hash_seed();
    let db = &cx.db;
    let views = request.keys.iter().map(|key| db.view(key).and_then(Source::of));
    let sources: Vec<(Option<Source<'_>>, f64)> = views.zip(request.weights.iter().copied()).collect();
    if output == Output::Count {
        cx.reply.int(count_intersection(&sources, request.limit, seed) as i64);
        return Ok(Outcome::Done);
    }
    let members = match operation {
        Operation::Union => unite(&sources, request.aggregate, seed),
        Operation::Diff => subtract(&sources),
        Operation::Inter => sorted(intersection(&sources, request.aggregate, seed)),
    };
    if let Output::Store(event) = output {
        if request.aggregate == Aggregate::Count {
            cx.check_replicas(Feature::AggregateCount, "AGGREGATE COUNT")?;
            cx.propagation.note_feature(Feature::AggregateCount);
        }
        store_sorted(cx, cx.argv[1], &members, event);
        cx.reply.int(members.len() as i64);
        return Ok(Outcome::Done);
    }
    let is_nested = request.with_scores && cx.reply.is_resp3();
    cx.reply.array(if request.with_scores && !is_nested { members.len() * 2 } else { members.len() });
    for (score, member) in &members {
        if is_nested {
            cx.reply.array(2);
        }
        cx.reply.bulk(member);
        if request.with_scores {
            reply_double(&mut cx.reply, *score);
        }
    }
    Ok(Outcome::Done)
}

fn zunion(cx: &mut DataContext<'_>) -> CommandResult {
    run(cx, "zunion", Operation::Union, Output::Reply)
}

fn zunionstore(cx: &mut DataContext<'_>) -> CommandResult {
    run(cx, "zunionstore", Operation::Union, Output::Store("zunionstore"))
}

fn zinter(cx: &mut DataContext<'_>) -> CommandResult {
    run(cx, "zinter", Operation::Inter, Output::Reply)
}

fn zinterstore(cx: &mut DataContext<'_>) -> CommandResult {
    run(cx, "zinterstore", Operation::Inter, Output::Store("zinterstore"))
}

fn zintercard(cx: &mut DataContext<'_>) -> CommandResult {
    run(cx, "zintercard", Operation::Inter, Output::Count)
}

fn zdiff(cx: &mut DataContext<'_>) -> CommandResult {
    run(cx, "zdiff", Operation::Diff, Output::Reply)
}

fn zdiffstore(cx: &mut DataContext<'_>) -> CommandResult {
    run(cx, "zdiffstore", Operation::Diff, Output::Store("zdiffstore"))
}
