//! Random histories, compared with a map of samples.

use std::collections::BTreeMap;

use crate::*;

struct Rng(u64);

impl Rng {
    fn below(&mut self, limit: u64) -> u64 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33 ^ self.0 << 7 & !0 << 31) % limit
    }
}

fn series(encoding: Encoding, retention_ms: u64) -> Series {
    let options = Options { retention_ms, chunk_bytes: 64, duplicate_policy: None, ignore_ms: 0, ignore_value: 0.0 };
    Series::new(Key::default(), encoding, options, Labels::default())
}

/// Runs a query in the smallest steps.
fn query(series: &Series, text: &str, is_reverse: bool) -> Vec<(u64, f64)> {
    let args: Vec<&[u8]> = text.split(' ').map(str::as_bytes).collect();
    let mut range = Range::new(arguments::queries(&args, 1, is_reverse).unwrap().remove(0), series, None);
    let mut rows = range.rows();
    while !range.run(series, &mut rows, &mut 1) {}
    rows.iter().map(|(time, values)| (time, values[0])).collect()
}

#[test]
fn chunks_keep_any_times_and_bits() {
    let mut rng = Rng(1);
    for encoding in [Encoding::Compressed, Encoding::Uncompressed].repeat(200) {
        let (mut samples, mut time) = (Vec::new(), 0);
        for _ in 0..rng.below(50) {
            let (time_bits, value_bits) = (rng.below(57), rng.below(64));
            time += 1 + rng.below(1 << time_bits);
            samples.push(Sample { time, value: f64::from_bits(rng.below(u64::MAX) >> value_bits << rng.below(64)) });
        }
        let chunk = Chunk::of(encoding, &samples);
        let loaded = Chunk::load(encoding, chunk.first, chunk.count, &chunk.data).unwrap();
        let bits = |samples: &[Sample]| samples.iter().map(|it| (it.time, it.value.to_bits())).collect::<Vec<_>>();
        assert_eq!((bits(&loaded.samples()), format!("{loaded:?}")), (bits(&samples), format!("{chunk:?}")));
    }
}

#[test]
fn a_series_its_clones_and_its_compaction_follow_the_model() {
    for seed in 0..40 {
        let (mut rng, mut model) = (Rng(seed), BTreeMap::new());
        let encoding = [Encoding::Compressed, Encoding::Uncompressed][seed as usize % 2];
        let (mut source, mut sums) = (series(encoding, 0), series(encoding, 0));
        source.rules.push(Rule::new(Key::default(), Aggregator::Sum, Buckets { duration_ms: 10, alignment: 3 }));
        for step in 0..300 {
            let (clone, before) = (source.clone(), Vec::from_iter(model.clone()));
            let (time, mut changes) = (rng.below(2 * step + 1), Vec::new());
            if rng.below(10) == 0 {
                let to = time + rng.below(60);
                model.retain(|at, _| !(time..=to).contains(at));
                assert_eq!(source.delete(time, to, &mut changes), Ok(before.len() - model.len()));
            } else {
                let value = rng.below(1000) as f64 / 4.0;
                *model.entry(time).or_insert(0.0) += value;
                source.add(Sample { time, value }, DuplicatePolicy::Sum, &mut changes).unwrap();
            }
            for (_, change) in changes {
                sums.compact(change);
            }
            assert_eq!(query(&clone, "- +", false), before);
            let tail: Vec<_> = model.range(time..).rev().map(|(time, value)| (*time, *value)).collect();
            assert_eq!((source.tail(time).1, query(&source, &format!("{time} +"), true)), (tail.len(), tail));
            let mut buckets = BTreeMap::new();
            for (time, value) in &model {
                *buckets.entry(((time + 7) / 10 * 10).saturating_sub(7)).or_insert(0.0) += value;
            }
            let mut compacted = query(&sums, "- +", false);
            compacted.extend(source.rules[0].latest().map(|sample| (sample.time, sample.value)));
            assert_eq!(compacted, Vec::from_iter(buckets), "seed {seed}, step {step}");
            assert_eq!(query(&source, "- + ALIGN 3 AGGREGATION sum 10", false), compacted);
        }
    }
}

#[test]
fn retention_bounds_the_memory() {
    let mut series = series(Encoding::Compressed, 100);
    for time in 0..10_000 {
        series.add(Sample { time, value: (time as f64).sqrt() }, DuplicatePolicy::Block, &mut Vec::new()).unwrap();
    }
    assert_eq!((series.tail(0).1, query(&series, "- + COUNT 1", false)[0].0), (101, 9899));
    assert!(series.chunks.count() < 130);
}

#[test]
fn empty_buckets_are_reported_across_steps() {
    let mut series = series(Encoding::Compressed, 0);
    for time in [0, 5000] {
        series.add(Sample { time, value: time as f64 }, DuplicatePolicy::Block, &mut Vec::new()).unwrap();
    }
    let expected: Vec<_> = (50..2000).map(|index| (index * 2, index as f64 * 2.0 + 1.0)).collect();
    assert_eq!(query(&series, "100 4000 AGGREGATION twa 2 EMPTY", false)[..1950], expected);
    assert_eq!(query(&series, "- + AGGREGATION count 1 EMPTY", true).len(), 5001);
}

#[test]
fn a_filter_has_the_same_result_for_few_and_for_many_labels() {
    for count in [2, 2000] {
        let labels: Labels = (0..count).map(|n| (format!("n{n}").into_bytes(), n.to_string().into_bytes())).collect();
        for (condition, expected) in
            [("n1=(1,2)", true), ("n1!=1", false), ("n1!=", true), ("n1=", false), ("n=", true)]
        {
            assert_eq!(
                Filter::parse(&[b"n0=0", condition.as_bytes()]).unwrap().matches(&labels),
                expected,
                "{condition}"
            );
        }
    }
}

/// Every series with no sample, a number or NaN at each of the times 0, 3, ..., 15.
fn all_small_series() -> impl Iterator<Item = Vec<Sample>> {
    (0..3_u64.pow(6)).map(|pattern| {
        let sample_at = |index: u32| {
            let time = 3 * u64::from(index);
            match pattern / 3_u64.pow(index) % 3 {
                0 => None,
                1 => Some(Sample { time, value: (time * time) as f64 }),
                _ => Some(Sample { time, value: f64::NAN }),
            }
        };
        (0..6).filter_map(sample_at).collect()
    })
}

fn series_of(samples: &[Sample]) -> Series {
    // Four samples fill a chunk.
    let mut series = series(Encoding::Uncompressed, 0);
    for sample in samples {
        series.add(*sample, DuplicatePolicy::Last, &mut Vec::new()).unwrap();
    }
    series
}

/// The rows as text, in which NaN equals itself.
fn shown(rows: impl IntoIterator<Item = (u64, f64)>) -> Vec<String> {
    rows.into_iter().map(|(time, value)| format!("{time} {value:.6}")).collect()
}

#[test]
fn a_reverse_range_has_the_rows_of_the_forward_range() {
    for samples in all_small_series() {
        let series = series_of(&samples);
        for span in ["- +", "4 5", "2 10", "7 20"] {
            for aggregator in ["first", "last", "sum", "twa"] {
                for options in ["2", "2 EMPTY", "7 EMPTY", "2 EMPTY FILTER_BY_VALUE 1 150"] {
                    let text = format!("{span} AGGREGATION {aggregator} {options}");
                    let reversed = query(&series, &text, true).into_iter().rev();
                    assert_eq!(shown(reversed), shown(query(&series, &text, false)), "{text} of {samples:?}");
                }
            }
        }
    }
}

#[test]
fn empty_buckets_between_two_samples_repeat_the_earlier_one() {
    for mut samples in all_small_series() {
        samples.retain(|sample| !sample.value.is_nan());
        let series = series_of(&samples);
        samples.retain(|sample| sample.value >= 10.0);
        let row_at = |time: u64| {
            let earlier = samples.iter().rfind(|sample| sample.time <= time)?;
            samples.iter().any(|sample| sample.time >= time).then_some((time, earlier.value))
        };
        for (from, to) in [(0, 20), (7, 8), (2, 10), (10, 20)] {
            let text = format!("{from} {to} FILTER_BY_VALUE 10 inf AGGREGATION last 1 EMPTY");
            assert_eq!(query(&series, &text, false), Vec::from_iter((from..=to).filter_map(row_at)), "{samples:?}");
        }
    }
}

#[test]
fn the_search_past_nan_samples_yields_after_each_chunk() {
    let sample_at = |time| Sample { time, value: if time % 5000 == 0 { 7.0 } else { f64::NAN } };
    let series = series_of(&Vec::from_iter((0..=5000).map(sample_at)));
    let args: Vec<&[u8]> = "- + COUNT 1 AGGREGATION twa 7".split(' ').map(str::as_bytes).collect();
    for is_reverse in [false, true] {
        let mut range = Range::new(arguments::queries(&args, 1, is_reverse).unwrap().remove(0), &series, None);
        let mut rows = range.rows();
        let mut steps = 1;
        while !range.run(&series, &mut rows, &mut 1) {
            steps += 1;
        }
        assert!(steps >= series.chunks().len(), "{steps} steps");
        assert_eq!(Vec::from_iter(rows.iter().map(|(_, values)| values[0])), [7.0]);
    }
}

#[test]
fn a_min_rule_of_encoding_version_4_loads() {
    enum Field {
        Number(u64),
        Double(f64),
        Text(&'static [u8]),
    }
    struct Fields(std::vec::IntoIter<Field>);
    impl rdb::Reader for Fields {
        fn number(&mut self) -> Result<u64, &'static str> {
            if let Some(Number(number)) = self.0.next() { Ok(number) } else { Err("no number") }
        }
        fn double(&mut self) -> Result<f64, &'static str> {
            if let Some(Double(double)) = self.0.next() { Ok(double) } else { Err("no double") }
        }
        fn string(&mut self) -> Result<&[u8], &'static str> {
            if let Some(Text(text)) = self.0.next() { Ok(text) } else { Err("no string") }
        }
    }
    use Field::{Double, Number, Text};
    let mut fields = vec![Text(b"key"), Number(0), Number(4096), Number(0), Number(0), Double(0.0), Number(0)];
    // No duplicate policy, source or label, and one rule.
    fields.extend([Number(0), Number(0), Number(0), Number(1)]);
    fields.extend([Text(b"minima"), Number(10), Number(1), Number(20), Double(9.0), Double(2.0), Text(b"\0")]);
    // No chunks.
    fields.push(Number(0));
    let series = rdb::load(&mut Fields(fields.into_iter()), 4).unwrap();
    assert_eq!(series.rules[0].latest(), Some(Sample { time: 20, value: 2.0 }));
}
