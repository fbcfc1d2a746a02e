//! t-digests: TDIGEST.*.

use smallvec::SmallVec;

use crate::base::number::{parse_f64, parse_i64};
use crate::commands::elements::reply_double;
use crate::keyspace::{Db, KeepTtl};
use crate::resp::{CommandError, Reply};
use crate::spec::*;
use crate::state::{Command, CommandResult, DataContext, Handler, Outcome};
use crate::storage::Type;
use crate::types::sketch;
use crate::types::sketch::{Distribution, TDigest};

use super::{
    MERGE_KEYS, MemoryLimit, READ, WRITE, after_keyword, create, error, lookup, lookup_before_write, reply_fields,
    reply_ok, update, wrong_arity,
};

/// The commands of this family.
pub const COMMANDS: &[Command] = &[
    TDIGEST_ADD,
    TDIGEST_BYRANK,
    TDIGEST_BYREVRANK,
    TDIGEST_CDF,
    TDIGEST_CREATE,
    TDIGEST_INFO,
    TDIGEST_MAX,
    TDIGEST_MERGE,
    TDIGEST_MIN,
    TDIGEST_QUANTILE,
    TDIGEST_RANK,
    TDIGEST_RESET,
    TDIGEST_REVRANK,
    TDIGEST_TRIMMED_MEAN,
];

const READS: Categories = Categories::TDIGEST.or(Categories::READ);
const WRITES: Categories = Categories::TDIGEST.or(Categories::WRITE);

const COMPRESSION_DEFAULT: u64 = 100;

const NO_KEY: &str = "ERR T-Digest: key does not exist";
const WRONG_KEYWORD: &str = "ERR T-Digest: wrong keyword";
const OVERFLOW: &str = "ERR T-Digest: overflow detected";

/// The end from which ranks are counted.
#[derive(Clone, Copy, PartialEq, Eq)]
enum RankOrder {
    Ascending,
    Descending,
}

type Values<T> = SmallVec<T, 16>;

const TDIGEST_CREATE: Command = Command {
    info: CommandInfo {
        name: "tdigest.create",
        arity: Arity::AtLeast(2),
        since: "2.4.0",
        summary: "Creates an empty t-digest.",
        categories: WRITES.or(Categories::FAST),
        arguments: &[
            key("key", 0),
            block("compression_block", &[token("compression_token", "COMPRESSION"), integer("compression")]).optional(),
        ],
        ..WRITE
    },
    handler: Handler::Data(tdigest_create),
};
fn tdigest_create(cx: &mut DataContext<'_>) -> CommandResult {
    if ![2, 4].contains(&cx.argv.len()) {
        return Err(wrong_arity(cx.argv));
    }
    if lookup_before_write::<TDigest>(&mut cx.db, cx.argv[1])?.is_some() {
        return Err(error("ERR T-Digest: key already exists"));
    }
    let compression = match cx.argv[2..] {
        [] => COMPRESSION_DEFAULT,
        [keyword, value] if keyword.eq_ignore_ascii_case(b"COMPRESSION") => parse_compression(value)?,
        _ => return Err(error(WRONG_KEYWORD)),
    };
    let digest = TDigest::new(compression, MemoryLimit::of(cx).budget(0));
    create(cx, digest.map_err(|_| error("ERR T-Digest: allocation failed"))?);
    reply_ok(cx)
}

const TDIGEST_RESET: Command = Command {
    info: CommandInfo {
        name: "tdigest.reset",
        arity: Arity::Exactly(2),
        since: "2.4.0",
        summary: "Removes all observations from a t-digest.",
        categories: WRITES.or(Categories::FAST),
        arguments: &[key("key", 0)],
        ..WRITE
    },
    handler: Handler::Data(tdigest_reset),
};
fn tdigest_reset(cx: &mut DataContext<'_>) -> CommandResult {
    update(&mut cx.db, cx.argv[1], TDigest::reset)?.ok_or(error(NO_KEY))?;
    cx.db.modified(cx.argv[1]);
    reply_ok(cx)
}

const TDIGEST_ADD: Command = Command {
    info: CommandInfo {
        name: "tdigest.add",
        arity: Arity::AtLeast(3),
        since: "2.4.0",
        complexity: "O(log(C)) amortized for each observation, C the compression",
        summary: "Adds observations to a t-digest.",
        categories: WRITES,
        arguments: &[key("key", 0), double("value").multiple()],
        ..WRITE
    },
    handler: Handler::Data(tdigest_add),
};
fn tdigest_add(cx: &mut DataContext<'_>) -> CommandResult {
    let parse = |arg: &&[u8]| match parse_f64(arg) {
        Some(value) if value.is_finite() => Ok(value),
        Some(_) => Err(error("ERR T-Digest: val parameter needs to be a finite number")),
        None => Err(error("ERR T-Digest: error parsing val parameter")),
    };
    let add_all = |digest: &mut TDigest| {
        let values = cx.argv[2..].iter().map(parse).collect::<Result<Values<f64>, _>>()?;
        digest.add(&values).map_err(|_| error(OVERFLOW))
    };
    update(&mut cx.db, cx.argv[1], add_all)?.ok_or(error(NO_KEY))??;
    cx.db.modified(cx.argv[1]);
    reply_ok(cx)
}

const TDIGEST_MERGE: Command = Command {
    info: CommandInfo {
        name: "tdigest.merge",
        arity: Arity::AtLeast(4),
        since: "2.4.0",
        complexity: "O(C*log(C)) for each source, C the compression",
        summary: "Merges t-digests into a destination.",
        flags: WRITE.flags.or(Flags::MOVABLEKEYS),
        categories: WRITES,
        keys: MERGE_KEYS,
        arguments: &[
            key("destination-key", 0),
            integer("numkeys"),
            key("source-key", 1).multiple(),
            block("compression_block", &[token("compression_token", "COMPRESSION"), integer("compression")]).optional(),
            token("override", "OVERRIDE").optional(),
        ],
        ..WRITE
    },
    handler: Handler::Data(tdigest_merge),
};
fn tdigest_merge(cx: &mut DataContext<'_>) -> CommandResult {
    let key = cx.argv[1];
    let existing = lookup::<TDigest>(&mut cx.db, key)?.map(TDigest::compression);
    let count = parse_i64(cx.argv[2]).ok_or(error("ERR T-Digest: error parsing numkeys"))?;
    let count = usize::try_from(count).ok().filter(|&count| count > 0);
    let count = count.ok_or(error("ERR T-Digest: numkeys needs to be a positive integer"))?;
    let (sources, options) = cx.argv[3..].split_at_checked(count).ok_or_else(|| wrong_arity(cx.argv))?;
    let requested = match after_keyword(options, "COMPRESSION") {
        Some(rest) => Some(parse_compression(rest.first().ok_or_else(|| wrong_arity(cx.argv))?)?),
        None => None,
    };
    let overrides = after_keyword(options, "OVERRIDE").is_some();
    if !options.is_empty() && requested.is_none() && !overrides {
        return Err(error(WRONG_KEYWORD));
    }
    let kept = if overrides { None } else { existing };
    let mut largest = 0;
    for source in sources {
        largest = largest.max(lookup_digest(&mut cx.db, source)?.compression());
    }
    let merged = TDigest::new(requested.or(kept).unwrap_or(largest), MemoryLimit::of(cx).budget(0));
    let mut merged = merged.map_err(|_| error("ERR T-Digest: allocation of destination digest failed"))?;
    for source in kept.map(|_| &key).into_iter().chain(sources) {
        let source = cx.db.view(source).and_then(sketch::read).ok_or(error(NO_KEY))?;
        merged.absorb(source).map_err(|_| error(OVERFLOW))?;
    }
    // As in RedisBloom, the destination is replaced and loses its expiry.
    cx.db.set_value(key, Type::TDigest, sketch::new_value(merged), KeepTtl::Clear);
    cx.db.modified(key);
    reply_ok(cx)
}

const TDIGEST_MIN: Command = Command {
    info: CommandInfo {
        name: "tdigest.min",
        arity: Arity::Exactly(2),
        since: "2.4.0",
        summary: "Returns the smallest observation of a t-digest.",
        categories: READS.or(Categories::FAST),
        arguments: &[key("key", 0)],
        ..READ
    },
    handler: Handler::Data(tdigest_min),
};
fn tdigest_min(cx: &mut DataContext<'_>) -> CommandResult {
    reply_value(&mut cx.reply, lookup_digest(&mut cx.db, cx.argv[1])?.min());
    Ok(Outcome::Done)
}

const TDIGEST_MAX: Command = Command {
    info: CommandInfo {
        name: "tdigest.max",
        arity: Arity::Exactly(2),
        since: "2.4.0",
        summary: "Returns the largest observation of a t-digest.",
        categories: READS.or(Categories::FAST),
        arguments: &[key("key", 0)],
        ..READ
    },
    handler: Handler::Data(tdigest_max),
};
fn tdigest_max(cx: &mut DataContext<'_>) -> CommandResult {
    reply_value(&mut cx.reply, lookup_digest(&mut cx.db, cx.argv[1])?.max());
    Ok(Outcome::Done)
}

const TDIGEST_QUANTILE: Command = Command {
    info: CommandInfo {
        name: "tdigest.quantile",
        arity: Arity::AtLeast(3),
        since: "2.4.0",
        complexity: "O(C), plus O(log(C)) for each quantile, C the compression",
        summary: "Estimates the values at quantiles of a t-digest.",
        categories: READS.or(Categories::FAST),
        arguments: &[key("key", 0), double("quantile").multiple()],
        ..READ
    },
    handler: Handler::Data(tdigest_quantile),
};
fn tdigest_quantile(cx: &mut DataContext<'_>) -> CommandResult {
    let parse = |arg: &[u8]| match parse_f64(arg) {
        Some(q) if (0.0..=1.0).contains(&q) => Ok(q),
        Some(_) => Err(error("ERR T-Digest: quantile should be in [0,1]")),
        None => Err(error("ERR T-Digest: error parsing quantile")),
    };
    query(cx, parse, |reply, _, distribution, q| reply_value(reply, distribution.quantile(q)))
}

const TDIGEST_CDF: Command = Command {
    info: CommandInfo {
        name: "tdigest.cdf",
        arity: Arity::AtLeast(3),
        since: "2.4.0",
        complexity: "O(C), plus O(log(C)) for each value, C the compression",
        summary: "Estimates the fraction of a t-digest's observations below each value.",
        categories: READS.or(Categories::FAST),
        arguments: &[key("key", 0), double("value").multiple()],
        ..READ
    },
    handler: Handler::Data(tdigest_cdf),
};
fn tdigest_cdf(cx: &mut DataContext<'_>) -> CommandResult {
    let parse = |arg: &[u8]| parse_f64(arg).ok_or(error("ERR T-Digest: error parsing cdf"));
    query(cx, parse, |reply, _, distribution, value| reply_value(reply, distribution.cdf(value)))
}

const TDIGEST_RANK: Command = Command {
    info: CommandInfo {
        name: "tdigest.rank",
        arity: Arity::AtLeast(3),
        since: "2.4.0",
        complexity: "O(C), plus O(log(C)) for each value, C the compression",
        summary: "Estimates the number of a t-digest's observations below each value.",
        categories: READS.or(Categories::FAST),
        arguments: &[key("key", 0), double("value").multiple()],
        ..READ
    },
    handler: Handler::Data(tdigest_rank),
};
fn tdigest_rank(cx: &mut DataContext<'_>) -> CommandResult {
    rank(cx, RankOrder::Ascending)
}

const TDIGEST_REVRANK: Command = Command {
    info: CommandInfo {
        name: "tdigest.revrank",
        arity: Arity::AtLeast(3),
        since: "2.4.0",
        complexity: "O(C), plus O(log(C)) for each value, C the compression",
        summary: "Estimates the number of a t-digest's observations above each value.",
        categories: READS.or(Categories::FAST),
        arguments: &[key("key", 0), double("value").multiple()],
        ..READ
    },
    handler: Handler::Data(tdigest_revrank),
};
fn tdigest_revrank(cx: &mut DataContext<'_>) -> CommandResult {
    rank(cx, RankOrder::Descending)
}

const TDIGEST_BYRANK: Command = Command {
    info: CommandInfo {
        name: "tdigest.byrank",
        arity: Arity::AtLeast(3),
        since: "2.4.0",
        complexity: "O(C), plus O(log(C)) for each rank, C the compression",
        summary: "Estimates the values at ascending ranks of a t-digest.",
        categories: READS.or(Categories::FAST),
        arguments: &[key("key", 0), double("rank").multiple()],
        ..READ
    },
    handler: Handler::Data(tdigest_byrank),
};
fn tdigest_byrank(cx: &mut DataContext<'_>) -> CommandResult {
    by_rank(cx, RankOrder::Ascending)
}

const TDIGEST_BYREVRANK: Command = Command {
    info: CommandInfo {
        name: "tdigest.byrevrank",
        arity: Arity::AtLeast(3),
        since: "2.4.0",
        complexity: "O(C), plus O(log(C)) for each rank, C the compression",
        summary: "Estimates the values at descending ranks of a t-digest.",
        categories: READS.or(Categories::FAST),
        arguments: &[key("key", 0), double("reverse_rank").multiple()],
        ..READ
    },
    handler: Handler::Data(tdigest_byrevrank),
};
fn tdigest_byrevrank(cx: &mut DataContext<'_>) -> CommandResult {
    by_rank(cx, RankOrder::Descending)
}

const TDIGEST_TRIMMED_MEAN: Command = Command {
    info: CommandInfo {
        name: "tdigest.trimmed_mean",
        arity: Arity::Exactly(4),
        since: "2.4.0",
        complexity: "O(C), C the compression",
        summary: "Estimates the mean of the observations of a t-digest between two quantiles.",
        categories: READS,
        arguments: &[key("key", 0), double("low_cut_quantile"), double("high_cut_quantile")],
        ..READ
    },
    handler: Handler::Data(tdigest_trimmed_mean),
};
fn tdigest_trimmed_mean(cx: &mut DataContext<'_>) -> CommandResult {
    let digest = lookup_digest(&mut cx.db, cx.argv[1])?;
    let low = parse_f64(cx.argv[2]).ok_or(error("ERR T-Digest: error parsing low_cut_percentile"))?;
    let high = parse_f64(cx.argv[3]).ok_or(error("ERR T-Digest: error parsing high_cut_percentile"))?;
    if ![low, high].iter().all(|q| (0.0..=1.0).contains(q)) {
        return Err(error("ERR T-Digest: low_cut_percentile and high_cut_percentile should be in [0,1]"));
    }
    if low >= high {
        return Err(error("ERR T-Digest: low_cut_percentile should be lower than high_cut_percentile"));
    }
    reply_value(&mut cx.reply, digest.trimmed_mean(low, high));
    Ok(Outcome::Done)
}

const TDIGEST_INFO: Command = Command {
    info: CommandInfo {
        name: "tdigest.info",
        arity: Arity::Exactly(2),
        since: "2.4.0",
        summary: "Describes a t-digest.",
        categories: READS.or(Categories::FAST),
        arguments: &[key("key", 0)],
        ..READ
    },
    handler: Handler::Data(tdigest_info),
};
fn tdigest_info(cx: &mut DataContext<'_>) -> CommandResult {
    reply_fields(&mut cx.reply, &lookup_digest(&mut cx.db, cx.argv[1])?.info());
    Ok(Outcome::Done)
}

fn rank(cx: &mut DataContext<'_>, order: RankOrder) -> CommandResult {
    let parse = |arg: &[u8]| parse_f64(arg).ok_or(error("ERR T-Digest: error parsing value"));
    query(cx, parse, |reply, digest, distribution, value| {
        let count = digest.observations() as i64;
        let below = distribution.cdf(value) * count as f64;
        // Both orders round half an observation down.
        let (ascending, descending) = match value {
            _ if count == 0 => (-2, -2),
            _ if value < digest.min() => (-1, count),
            _ if value > digest.max() => (count, -1),
            _ => ((below - 0.5).ceil() as i64, count - below.round() as i64),
        };
        reply.int(if order == RankOrder::Ascending { ascending } else { descending });
    })
}

fn by_rank(cx: &mut DataContext<'_>, order: RankOrder) -> CommandResult {
    let parse = |arg: &[u8]| {
        let rank = parse_i64(arg).ok_or(error("ERR T-Digest: error parsing rank"))?;
        u64::try_from(rank).map_err(|_| error("ERR T-Digest: rank needs to be non negative"))
    };
    query(cx, parse, |reply, digest, distribution, rank| {
        let count = digest.observations();
        let value = match order {
            _ if count == 0 => f64::NAN,
            RankOrder::Ascending if rank >= count => f64::INFINITY,
            RankOrder::Descending if rank >= count => f64::NEG_INFINITY,
            RankOrder::Descending if rank == 0 => digest.max(),
            RankOrder::Ascending => distribution.quantile(rank as f64 / count as f64),
            RankOrder::Descending => distribution.quantile((count - 1 - rank) as f64 / count as f64),
        };
        reply_value(reply, value);
    })
}

/// Parses all arguments after the key, then replies with one answer for each.
fn query<T>(
    cx: &mut DataContext<'_>,
    parse: impl Fn(&[u8]) -> Result<T, CommandError>,
    answer: impl Fn(&mut Reply<'_>, &TDigest, &Distribution<'_>, T),
) -> CommandResult {
    let digest = lookup_digest(&mut cx.db, cx.argv[1])?;
    let questions = cx.argv[2..].iter().map(|arg| parse(arg)).collect::<Result<Values<T>, _>>()?;
    let distribution = digest.distribution();
    cx.reply.array(questions.len());
    for question in questions {
        answer(&mut cx.reply, digest, &distribution, question);
    }
    Ok(Outcome::Done)
}

fn lookup_digest<'a>(db: &'a mut Db<'_>, key: &[u8]) -> Result<&'a TDigest, CommandError> {
    lookup(db, key)?.ok_or(error(NO_KEY))
}

fn parse_compression(arg: &[u8]) -> Result<u64, CommandError> {
    match parse_i64(arg).ok_or(error("ERR T-Digest: error parsing compression parameter"))? {
        ..=0 => Err(error("ERR T-Digest: compression parameter needs to be a positive integer")),
        compression => Ok(compression as u64),
    }
}

fn reply_value(reply: &mut Reply<'_>, value: f64) {
    if value.is_nan() { reply.double_text(b"nan") } else { reply_double(reply, value) }
}
