//! The arguments of the commands, and the value of `ts-compaction-policy`.
//!
//! As in RedisTimeSeries, an option is found by searching for its keyword, and unknown words are ignored.

use std::ops::RangeInclusive;

use crate::Error::{self, Arity, Text};
use crate::{Aggregation, Aggregator, Buckets, DuplicatePolicy, Encoding, Filter, Labels, Options, Query};

pub(crate) const CHUNK_BYTES: RangeInclusive<usize> = 48..=1 << 20;
/// The greatest time that a client can name.
pub const TIME_MAX: u64 = i64::MAX as u64;
const AGGREGATORS_MAX: usize = 16;
const FILTERED_TIMES_MAX: usize = 128;
const SELECTED_LABELS_MAX: usize = 50;
/// The keywords that end a list of labels or filters.
const KEYWORDS: [&str; 12] = [
    "WITHLABELS",
    "AGGREGATION",
    "COUNT",
    "FILTER",
    "FILTER_BY_VALUE",
    "FILTER_BY_TS",
    "GROUPBY",
    "REDUCE",
    "ALIGN",
    "LATEST",
    "SELECTED_LABELS",
    "EXCLUDEEMPTY",
];

type Args<'a> = &'a [&'a [u8]];

/// A command that finds series by their labels.
#[derive(Clone, Debug)]
pub struct Selection {
    pub filter: Filter,
    pub output: Output,
    pub labels: Shown,
    /// GROUPBY: the label and the reducer.
    pub group: Option<(Vec<u8>, Aggregator)>,
    pub excludes_empty: bool,
}

/// What a `Selection` reports.
#[derive(Clone, Debug)]
pub enum Output {
    Keys,
    LabelNames,
    LabelValues(Vec<u8>),
    Last { wants_latest: bool },
    Range(Query),
}

/// The labels that accompany each series in a reply.
#[derive(Clone, Debug, PartialEq)]
pub enum Shown {
    All,
    Selected(Vec<Vec<u8>>),
}

/// One rule of `ts-compaction-policy`.
#[derive(Clone, Copy, Debug)]
pub struct DefaultRule {
    pub aggregator: Aggregator,
    pub buckets: Buckets,
    pub retention_ms: u64,
}

/// The arguments after the first occurrence of a keyword.
pub fn after<'a>(args: Args<'a>, keyword: &str) -> Option<Args<'a>> {
    args.iter().position(|arg| is(arg, keyword)).map(|index| &args[index + 1..])
}

pub fn is(arg: &[u8], keyword: &str) -> bool {
    arg.eq_ignore_ascii_case(keyword.as_bytes())
}

/// An integer in Redis's strict notation.
#[inline]
pub fn integer(arg: &[u8]) -> Option<i64> {
    let digits = arg.strip_prefix(b"-").unwrap_or(arg);
    if !matches!(digits, [b'1'..=b'9', ..]) && arg != b"0" || digits.len() > 19 {
        return None;
    }
    let number =
        digits.iter().try_fold(0, |sum, byte| byte.is_ascii_digit().then(|| sum * 10 + u64::from(byte - b'0')))?;
    if digits.len() < arg.len() { 0i64.checked_sub_unsigned(number) } else { number.try_into().ok() }
}

/// An integer that is not negative.
pub fn natural(arg: &[u8]) -> Option<u64> {
    integer(arg)?.try_into().ok()
}

/// The value of a sample: a finite number in JSON's notation, or NaN.
#[inline]
pub fn value(arg: &[u8]) -> Option<f64> {
    let digits = arg.strip_prefix(b"-").unwrap_or(arg);
    if !matches!(digits, [b'1'..=b'9', ..] | [b'0'] | [b'0', b'.' | b'e' | b'E', ..]) {
        return is(arg.strip_prefix(b"+").unwrap_or(digits), "nan").then_some(f64::NAN);
    }
    let fraction = digits.iter().position(|byte| *byte == b'.').map(|point| digits.get(point + 1));
    float(arg).filter(|value| value.is_finite() && fraction.is_none_or(|first| first.is_some_and(u8::is_ascii_digit)))
}

/// Any number, including the infinities.
pub fn float(arg: &[u8]) -> Option<f64> {
    str::from_utf8(arg).ok()?.parse().ok().filter(|value: &f64| !value.is_nan())
}

/// Applies the options of TS.CREATE and TS.ALTER. Returns the encoding and the labels, if they are given.
pub fn options(args: Args<'_>, options: &mut Options) -> Result<(Option<Encoding>, Option<Labels>), Error> {
    let pairs = after(args, "LABELS").map(|rest| rest.as_chunks::<2>().0);
    let is_bad =
        |[name, value]: &[&[u8]; 2]| name.is_empty() || value.is_empty() || value.iter().any(|it| b"(),".contains(it));
    if pairs.is_some_and(|pairs| pairs.iter().any(is_bad)) {
        return Err(Text("Couldn't parse LABELS"));
    }
    if let Some(ms) = option(args, "RETENTION", integer, "Couldn't parse RETENTION")? {
        options.retention_ms = ms.try_into().map_err(|_| Error::Line("TSDB: Couldn't parse RETENTION"))?;
    }
    if let Some(bytes) = option(args, "CHUNK_SIZE", integer, "Couldn't parse CHUNK_SIZE")? {
        options.chunk_bytes = Some(bytes as usize)
            .filter(|bytes| CHUNK_BYTES.contains(bytes) && bytes % 8 == 0)
            .ok_or(Text("CHUNK_SIZE value must be a multiple of 8 in the range [48 .. 1048576]"))?;
    }
    let encoding = match after(args, "ENCODING") {
        Some(rest) => Some(Encoding::parse(rest.first().ok_or(Arity)?).ok_or(Text("unknown ENCODING parameter"))?),
        None => [Encoding::Compressed, Encoding::Uncompressed].into_iter().find(|it| after(args, it.name()).is_some()),
    };
    options.duplicate_policy = policy(args, "DUPLICATE_POLICY")?.or(options.duplicate_policy);
    if let Some(rest) = after(args, "IGNORE") {
        let limits = rest.first_chunk().and_then(|[ms, value]| integer(ms).zip(float(value)));
        let (ms, value) = limits.ok_or(Text("Couldn't parse IGNORE"))?;
        if ms < 0 || value < 0.0 {
            return Err(Text("IGNORE arguments cannot be negative"));
        }
        options.ignore_ms = ms as u64;
        options.ignore_value = value;
    }
    Ok((encoding, pairs.map(|pairs| pairs.iter().map(|[name, value]| (*name, *value)).collect())))
}

/// The duplicate policy after a keyword.
pub fn policy(args: Args<'_>, keyword: &str) -> Result<Option<DuplicatePolicy>, Error> {
    let parsed = option(args, keyword, |word| Some(DuplicatePolicy::parse(word)), "Couldn't parse DUPLICATE_POLICY")?;
    parsed.map(|policy| policy.ok_or(Text("Unknown DUPLICATE_POLICY"))).transpose()
}

/// The two ends of a range of times.
pub fn span(from: &[u8], to: &[u8]) -> Result<(u64, u64), Error> {
    let from = if from == b"-" { 0 } else { natural(from).ok_or(Text("wrong fromTimestamp"))? };
    Ok((from, if to == b"+" { TIME_MAX } else { natural(to).ok_or(Text("wrong toTimestamp"))? }))
}

/// The aggregator and the buckets of TS.CREATERULE, from the arguments after its keys.
pub fn rule(args: Args<'_>) -> Result<(Aggregator, Buckets), Error> {
    if args.len() > 4 {
        return Err(Arity);
    }
    let rest = after(args, "AGGREGATION").ok_or(Arity)?;
    let (lists, duration_ms) = aggregators(rest, 1)?;
    let [aggregator] = lists[0][..] else { return Err(Text("Unknown aggregation type")) };
    let alignment = rest.get(2).map_or(Some(0), |arg| natural(arg)).ok_or(Text("Couldn't parse alignTimestamp"))?;
    Ok((aggregator, Buckets { duration_ms, alignment }))
}

/// The queries of a range command for this number of keys, from its arguments that start with the range.
pub fn queries(args: Args<'_>, keys: usize, is_reverse: bool) -> Result<Vec<Query>, Error> {
    let &[first, last, ref args @ ..] = args else { return Err(Arity) };
    let (from, to) = span(first, last)?;
    let mut query = Query { from, to, is_reverse, wants_latest: after(args, "LATEST").is_some(), ..Query::default() };
    let rest = after(args, "AGGREGATION");
    // `count` is also the name of an aggregator and of a reducer.
    let names = rest.map_or(0..0, |rest| args.len() - rest.len()..args.len() - rest.len() + keys);
    let is_count =
        |&at: &usize| is(args[at], "COUNT") && !names.contains(&at) && (at == 0 || !is(args[at - 1], "REDUCE"));
    if let Some(at) = (0..args.len()).find(is_count) {
        let count =
            integer(args.get(at + 1).ok_or(Text("COUNT argument is missing"))?).ok_or(Text("Couldn't parse COUNT"))?;
        query.count = Some(usize::try_from(count).ok().filter(|count| *count > 0).ok_or(Text("Invalid COUNT value"))?);
    }
    let parsed = rest.map(|rest| aggregation(args, rest, keys)).transpose()?;
    let alignment = match after(args, "ALIGN").map(|rest| rest.first().ok_or(Arity)).transpose()? {
        None => 0,
        Some(word) => {
            let is_start = is(word, "start") || is(word, "-");
            let is_end = is(word, "end") || is(word, "+");
            let time = if is_start {
                Some(from)
            } else if is_end {
                Some(to)
            } else {
                natural(word)
            };
            let time = time.ok_or(Text("unknown ALIGN parameter"))?;
            match () {
                _ if parsed.is_none() => return Err(Text("ALIGN parameter can only be used with AGGREGATION")),
                _ if is_start && first == b"-" => {
                    return Err(Text("start alignment can only be used with explicit start timestamp"));
                }
                _ if is_end && last == b"+" => {
                    return Err(Text("end alignment can only be used with explicit end timestamp"));
                }
                _ => time,
            }
        }
    };
    if let Some(rest) = after(args, "FILTER_BY_VALUE") {
        let [min, max] = rest.first_chunk().ok_or(Text("FILTER_BY_VALUE one or more arguments are missing"))?;
        query.values =
            Some((float(min).ok_or(Text("Couldn't parse MIN"))?, float(max).ok_or(Text("Couldn't parse MAX"))?));
    }
    if let Some(rest) = after(args, "FILTER_BY_TS") {
        let mut times: Vec<u64> = rest.iter().map_while(|arg| natural(arg)).take(FILTERED_TIMES_MAX).collect();
        times.first().ok_or(Text("FILTER_BY_TS one or more arguments are missing"))?;
        times.sort_unstable();
        query.times = Some(times.into());
    }
    let Some(mut all) = parsed else { return Ok(vec![query; keys]) };
    for aggregation in &mut all {
        aggregation.buckets.alignment = alignment;
    }
    Ok(all.into_iter().map(|aggregation| Query { aggregation: Some(aggregation), ..query.clone() }).collect())
}

/// Parses the arguments of the command with this lowercase name.
pub fn selection(command: &str, args: Args<'_>) -> Result<Selection, Error> {
    let plain = |filter, output| Selection {
        filter,
        output,
        labels: Shown::Selected(Vec::new()),
        group: None,
        excludes_empty: false,
    };
    let filters = after(args, "FILTER");
    let output = match command {
        "ts.queryindex" => return Ok(plain(Filter::parse(args)?, Output::Keys)),
        "ts.querylabels" => {
            let (output, rest) = match args {
                [word, rest @ ..] if is(word, "LABELS") => (Output::LabelNames, rest),
                [word, rest @ ..] if is(word, "VALUES") => {
                    (Output::LabelValues(rest.first().ok_or(Arity)?.to_vec()), &rest[1..])
                }
                _ => return Err(Text("unknown subtype, must be one of LABELS|VALUES")),
            };
            return match rest {
                [] => Ok(plain(Filter::default(), output)),
                [word, filters @ ..] if is(word, "FILTER") => Ok(plain(Filter::parse(filters)?, output)),
                _ => Err(Text("unknown argument, expected FILTER")),
            };
        }
        "ts.mget" => Output::Last { wants_latest: filters.ok_or(Arity).map(|_| after(args, "LATEST").is_some())? },
        _ => Output::Range(queries(args, 1, command == "ts.mrevrange")?.remove(0)),
    };
    let filters = filters.ok_or(Text("missing FILTER argument"))?;
    let labels = match (after(args, "WITHLABELS"), after(args, "SELECTED_LABELS").map(list)) {
        (Some(_), Some(_)) => return Err(Text("cannot accept WITHLABELS and SELECT_LABELS together")),
        (Some(_), None) => Shown::All,
        (None, Some([])) => return Err(Text("SELECT_LABELS should have at least 1 parameter")),
        (None, Some(names)) if names.len() > SELECTED_LABELS_MAX => {
            return Err(Text("reached max size for SELECT_LABELS"));
        }
        (None, names) => Shown::Selected(names.unwrap_or_default().iter().map(|name| name.to_vec()).collect()),
    };
    let Output::Range(query) = &output else {
        return Ok(Selection { labels, ..plain(Filter::parse(filters)?, output) });
    };
    let grouping = after(args, "GROUPBY");
    let excludes_empty = after(args, "EXCLUDEEMPTY").is_some();
    let count = filters.len().checked_sub(grouping.map_or(0, |rest| rest.len() + 1));
    let filters = match &filters[..count.ok_or(Text("GROUPBY should always come after filter"))?] {
        [] => return Err(Text("missing labels for filter argument")),
        [filters @ .., last] if is(last, "EXCLUDEEMPTY") => filters,
        filters => filters,
    };
    let filter = Filter::parse(filters)?;
    let group = match grouping {
        None => None,
        Some(_) if excludes_empty => return Err(Text("EXCLUDEEMPTY is not allowed with GROUPBY")),
        Some(_) if query.aggregation.as_ref().is_some_and(|it| it.aggregators.len() > 1) => {
            return Err(Text("GROUPBY is not allowed when multiple aggregators are specified"));
        }
        Some([label, word, name]) if is(word, "REDUCE") => {
            let reducer = Aggregator::parse(name)
                .filter(|it| !matches!(it, Aggregator::First | Aggregator::Last | Aggregator::Twa));
            Some((label.to_vec(), reducer.ok_or(Text("Invalid reducer type"))?))
        }
        Some(_) => return Err(Arity),
    };
    Ok(Selection { filter, output, labels, group, excludes_empty })
}

/// Parses rules of the form `aggregator:bucket:retention[:alignment]`, separated by semicolons.
pub fn default_rules(text: &[u8]) -> Option<Vec<DefaultRule>> {
    let duration = |text: &[u8]| {
        if text == b"0" {
            return Some(0);
        }
        let (unit, digits) = text.split_last()?;
        let unit_ms = [(b"mm", 1), (b"sS", 1000), (b"MM", 60_000), (b"hH", 3_600_000), (b"dD", 86_400_000)];
        natural(digits)?
            .checked_mul(unit_ms.iter().find(|known| known.0.contains(unit))?.1)
            .filter(|ms| *ms <= TIME_MAX)
    };
    let rule = |text: &[u8]| {
        let mut parts = text.split(|byte| *byte == b':');
        let aggregator = Aggregator::parse(parts.next()?)?;
        let duration_ms = duration(parts.next()?).filter(|ms| *ms > 0)?;
        let retention_ms = duration(parts.next()?)?;
        let alignment = parts.next().map_or(Some(0), duration)?;
        parts.next().is_none().then_some(DefaultRule {
            aggregator,
            buckets: Buckets { duration_ms, alignment },
            retention_ms,
        })
    };
    text.split(|byte| *byte == b';').filter(|text| !text.is_empty()).map(rule).collect()
}

/// The argument after a keyword, if the keyword is present.
fn option<T>(
    args: Args<'_>,
    keyword: &str,
    parse: impl Fn(&[u8]) -> Option<T>,
    error: &'static str,
) -> Result<Option<T>, Error> {
    after(args, keyword).map(|rest| rest.first().and_then(|arg| parse(arg)).ok_or(Text(error))).transpose()
}

/// The arguments up to the next keyword.
fn list(args: Args<'_>) -> Args<'_> {
    args.split(|arg| KEYWORDS.iter().any(|keyword| is(arg, keyword))).next().unwrap_or_default()
}

/// A list of aggregators for each key, and the duration of a bucket.
fn aggregators(args: Args<'_>, keys: usize) -> Result<(Vec<Vec<Aggregator>>, u64), Error> {
    let duration = args.get(keys).and_then(|arg| integer(arg)).ok_or(Text("Couldn't parse AGGREGATION"))?;
    let parse = |names: &&[u8]| names.split(|byte| *byte == b',').map(Aggregator::parse).collect::<Option<Vec<_>>>();
    let lists: Vec<_> =
        args[..keys].iter().map(parse).collect::<Option<_>>().ok_or(Text("Unknown aggregation type"))?;
    if lists.iter().any(|list| list.len() > AGGREGATORS_MAX) {
        return Err(Text("Too many aggregation types"));
    }
    Ok((
        lists,
        u64::try_from(duration).ok().filter(|ms| *ms > 0).ok_or(Text("bucketDuration must be greater than zero"))?,
    ))
}

/// The aggregation of each key. `rest` is the part of `args` after AGGREGATION.
fn aggregation(args: Args<'_>, rest: Args<'_>, keys: usize) -> Result<Vec<Aggregation>, Error> {
    let (lists, duration_ms) = aggregators(rest, keys)?;
    let is_at =
        |tail: Args<'_>, offsets: [usize; 2]| offsets.iter().any(|offset| tail.len() + keys + offset + 2 == rest.len());
    let empty = after(args, "EMPTY");
    let timestamp = after(args, "BUCKETTIMESTAMP");
    if empty.is_some_and(|tail| !is_at(tail, [0, 2])) {
        return Err(Text("EMPTY flag should be the 3rd or 5th flag after AGGREGATION flag"));
    }
    let offset_ms = match timestamp {
        None => 0,
        Some(tail) if !is_at(tail, [0, 1]) => {
            return Err(Text("BUCKETTIMESTAMP flag should be the 3rd or 4th flag after AGGREGATION flag"));
        }
        Some(tail) => match &tail.first().ok_or(Arity)?.to_ascii_lowercase()[..] {
            b"-" | b"start" | b"low" => 0,
            b"~" | b"mid" => duration_ms / 2,
            b"+" | b"end" | b"high" => duration_ms,
            _ => return Err(Text("unknown BUCKETTIMESTAMP parameter")),
        },
    };
    let buckets = Buckets { duration_ms, alignment: 0 };
    let reports_empty = empty.is_some();
    Ok(lists.into_iter().map(|aggregators| Aggregation { aggregators, buckets, offset_ms, reports_empty }).collect())
}
