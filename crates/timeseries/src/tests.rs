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
