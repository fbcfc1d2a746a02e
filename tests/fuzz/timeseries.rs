//! Time series and suggestions: their decoders, and the arguments of the time series commands.

use russet_core::base::HashSeed;
use russet_core::config::Config;
use russet_core::types::{Suggestions, read_series};
use russet_data::persistence::rdb::{BuildLimits, Head, decode, encode};
use russet_timeseries::arguments::{self, Output};
use russet_timeseries::{DuplicatePolicy, Encoding, Merge, Options, Query, Range, Rule, Sample, Series};

/// The RDB ids of the two types, at their newest encoding versions.
const IDS: [u64; 2] = [0x4d20_c1f9_360f_1009, 0xb6b8_9eb7_2a5e_d002];

/// The fields of a value, after one byte that selects its type and version. An accepted value can be used and dumped.
pub fn payload(data: &[u8]) {
    let Some((&selector, fields)) = data.split_first() else { return };
    let newest = IDS[usize::from(selector % 2)];
    let id = newest - u64::from(selector / 2) % (newest % 1024 + 1);
    let payload = [&[7, 0x81], &id.to_be_bytes()[..], fields, &[10, 0, 0, 0, 0, 0, 0, 0, 0, 0]].concat();
    let (limits, head) =
        (BuildLimits::new(&Config::default(), HashSeed::new(1)), Head { key: b"k", expire: None, lru: 0 });
    let Ok(entry) = decode::payload(&payload, head, &limits) else { return };
    let dump = encode::dump(entry.read());
    assert_eq!(encode::dump(decode::payload(&dump, head, &limits).expect("a dumped value loads").read()), dump);
    if let Some(series) = read_series(entry.read()) {
        let args: [&[u8]; 6] = [b"-", b"+", b"AGGREGATION", b"twa,last", b"7", b"EMPTY"];
        exercise(series.clone(), arguments::queries(&args, 1, selector > 127).expect("a query").pop());
    } else {
        let mut suggestions = Suggestions::of(entry.read()).expect("one of the two types").clone();
        let original = suggestions.clone();
        original.complete(b"hel", true, 5);
        assert!(original.complete(b"", false, usize::MAX).iter().all(|(found, _)| suggestions.remove(found.text())));
        assert_eq!(suggestions.count(), 0);
    }
}

/// Arguments separated by spaces, for every parser. What is accepted is used.
pub fn request(data: &[u8]) {
    let args: Vec<&[u8]> = data.split(|byte| *byte == b' ').collect();
    let mut options =
        Options { retention_ms: 0, chunk_bytes: 48, duplicate_policy: None, ignore_ms: 0, ignore_value: 0.0 };
    let (encoding, labels) = arguments::options(&args, &mut options).unwrap_or_default();
    let mut series =
        Series::new([].into(), encoding.unwrap_or(Encoding::Compressed), options, labels.unwrap_or_default());
    let defaults = arguments::default_rules(data).into_iter().flatten().map(|rule| (rule.aggregator, rule.buckets));
    let rules =
        defaults.chain(arguments::rule(&args)).map(|(aggregator, buckets)| Rule::new([].into(), aggregator, buckets));
    series.rules.extend(rules);
    for (time, value) in args.iter().filter_map(|arg| arguments::natural(arg).zip(arguments::value(arg))) {
        let _ = series.add(Sample { time, value }, DuplicatePolicy::Sum, &mut Vec::new());
    }
    let _ = arguments::queries(&args, 2, false);
    for command in ["ts.queryindex", "ts.querylabels", "ts.mget", "ts.mrange", "ts.mrevrange"] {
        let selection = arguments::selection(command, &args).ok();
        if let Some(selection) = &selection {
            _ = selection.filter.matches(&series.labels);
        }
        exercise(
            series.clone(),
            selection.and_then(|it| if let Output::Range(query) = it.output { Some(query) } else { None }),
        );
    }
}

fn exercise(mut series: Series, query: Option<Query>) {
    if let Some(query) = query {
        let (is_reverse, latest) = (query.is_reverse, series.rules.first().and_then(Rule::latest));
        let mut range = Range::new(query, &series, latest);
        let mut rows = range.rows();
        range.run(&series, &mut rows, &mut 20_000);
        assert!(rows.is_valid());
        Merge::new(vec![rows.clone(), rows], is_reverse).join(&mut Vec::new());
    }
    for time in [0, 25, series.last().map_or(0, |last| last.time.min(arguments::TIME_MAX)), arguments::TIME_MAX] {
        if series.add(Sample { time, value: 1.0 }, DuplicatePolicy::Last, &mut Vec::new()).is_ok() {
            assert_eq!(series.tail(time).0, Some(Sample { time, value: 1.0 }));
        }
        let _ = series.delete(time / 2, time, &mut Vec::new());
    }
}
