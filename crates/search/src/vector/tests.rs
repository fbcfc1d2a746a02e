use std::collections::BTreeMap;

use super::*;
use crate::schema::Element;

const METRICS: [Metric; 3] = [Metric::L2, Metric::InnerProduct, Metric::Cosine];
const HNSW: Algorithm = Algorithm::Hnsw { m: 8, ef_construction: 40, ef_runtime: 10, epsilon: 0.01 };

type Model = BTreeMap<u32, Vec<Vec<f32>>>;

fn index(dim: usize, metric: Metric, algorithm: Algorithm) -> VectorIndex {
    VectorIndex::new(VectorSpec { element: Element::Float32, dim, metric, algorithm, recorded: Default::default() }, 1)
}

/// A random vector. Lengths vary by a factor of about four.
fn vector(rng: &mut Rng, dim: usize) -> Vec<f32> {
    let scale = 1.0 + 3.0 * rng.unit();
    (0..dim).map(|_| ((rng.unit() + rng.unit() - 1.0) * scale) as f32).collect()
}

fn probe(index: &VectorIndex, vector: &[f32]) -> Probe {
    index.probe(&vector.iter().flat_map(|component| component.to_le_bytes()).collect::<Vec<u8>>())
}

fn set(index: &mut VectorIndex, model: &mut Model, doc: u32, vectors: Vec<Vec<f32>>) {
    index.set(doc, &vectors, &mut Budget::step());
    match vectors.is_empty() {
        true => model.remove(&doc),
        false => model.insert(doc, vectors),
    };
}

fn exact_distance(metric: Metric, a: &[f32], b: &[f32]) -> f64 {
    let sum = |term: fn(f64, f64) -> f64| a.iter().zip(b).map(|(a, b)| term((*a).into(), (*b).into())).sum::<f64>();
    match metric {
        Metric::L2 => sum(|a, b| (a - b) * (a - b)),
        Metric::InnerProduct => 1.0 - sum(|a, b| a * b),
        Metric::Cosine => 1.0 - sum(|a, b| a * b) / (sum(|a, _| a * a) * sum(|_, b| b * b)).sqrt(),
    }
}

fn brute_force(model: &Model, metric: Metric, query: &[f32], k: usize, accepts: fn(u32) -> bool) -> Vec<(u32, f64)> {
    let least = |vectors: &[Vec<f32>]| {
        vectors.iter().map(|vector| exact_distance(metric, query, vector)).fold(f64::INFINITY, f64::min)
    };
    let mut all: Vec<_> = model.iter().filter(|(doc, _)| accepts(**doc)).map(|(doc, all)| (*doc, least(all))).collect();
    all.sort_by(|a, b| a.1.total_cmp(&b.1));
    all.truncate(k);
    all
}

fn nearest(index: &VectorIndex, query: &[f32], k: usize, ef: usize, accepts: fn(u32) -> bool) -> Vec<(u32, f64)> {
    let mut search = Nearest::new(index, probe(index, query), k, Some(ef));
    loop {
        if let Some(results) = search.step(index, &mut |doc, _| accepts(doc), &mut Budget::step()) {
            return results;
        }
    }
}

#[test]
fn a_scan_agrees_with_brute_force_after_random_changes() {
    for seed in 0..12 {
        let (mut rng, metric) = (Rng::new(seed), METRICS[seed as usize % 3]);
        let dim = 2 + rng.below(70) as usize;
        let (mut index, mut model) = (index(dim, metric, [Algorithm::Flat, HNSW][seed as usize % 2]), Model::new());
        for _ in 0..200 {
            let doc = rng.below(80) as u32 * 37;
            let mut vectors = model.get(&doc).cloned().unwrap_or_default();
            vectors.truncate(rng.below(3) as usize);
            vectors.extend((0..rng.below(3)).map(|_| vector(&mut rng, dim)));
            set(&mut index, &mut model, doc, vectors);
        }
        index.check_invariants();
        assert_eq!(index.len(), model.len());
        let filters: [fn(u32) -> bool; 2] = [|_| true, |doc| doc % 5 == 0];
        for (k, accepts) in [0, 1, 7, usize::MAX].into_iter().flat_map(|k| filters.map(|accepts| (k, accepts))) {
            let query = vector(&mut rng, dim);
            let (found, expected) =
                (nearest(&index, &query, k, 50, accepts), brute_force(&model, metric, &query, k, accepts));
            assert_eq!(found.len(), expected.len());
            for (found, expected) in found.into_iter().zip(expected) {
                assert_eq!(found.0, expected.0);
                assert!((found.1 - expected.1).abs() < 5e-6 * (1.0 + expected.1.abs()), "{found:?} {expected:?}");
            }
        }
    }
}

#[test]
fn the_graph_finds_most_neighbours_before_and_after_churn() {
    const DIM: usize = 12;
    const DOCUMENTS: u32 = 1000;
    for metric in METRICS {
        let (mut rng, mut index, mut model) = (Rng::new(3), index(DIM, metric, HNSW), Model::new());
        let mut sizes = Vec::new();
        for round in 0..2 {
            for doc in 0..DOCUMENTS {
                set(&mut index, &mut model, doc, vec![vector(&mut rng, DIM)]);
            }
            index.check_invariants();
            sizes.push(index.memory_bytes());
            // Finishing in one step shows that the graph was used; a scan would need several.
            let mut search = Nearest::new(&index, probe(&index, &vector(&mut rng, DIM)), 10, Some(30));
            assert!(search.step(&index, &mut |_, _| true, &mut Budget(1)).is_some());
            let filters: [fn(u32) -> bool; 3] = [|_| true, |doc| doc % 2 == 0, |doc| doc % 90 == 0];
            for accepts in filters {
                let mut hits = 0;
                for _ in 0..20 {
                    let query = vector(&mut rng, DIM);
                    let found = nearest(&index, &query, 10, 30, accepts);
                    assert!(found.len() == 10 && found.is_sorted_by_key(|result| result.1));
                    let expected = brute_force(&model, metric, &query, 10, accepts);
                    hits += found.iter().filter(|found| expected.iter().any(|other| other.0 == found.0)).count();
                }
                assert!(hits >= 180, "{metric:?}, round {round}: {hits} of 200");
            }
        }
        assert_eq!(sizes[0], sizes[1]);
    }
}

#[test]
fn the_graph_returns_a_document_with_many_vectors_once() {
    let (mut rng, mut index, mut model) = (Rng::new(4), index(2, Metric::L2, HNSW), Model::new());
    set(&mut index, &mut model, 0, (0..30).map(|n| vec![n as f32 * 1e-3, 0.0]).collect());
    (1..1000).for_each(|doc| set(&mut index, &mut model, doc, vec![vector(&mut rng, 2)]));
    let docs = |results: Vec<(u32, f64)>| results.iter().map(|result| result.0).collect::<Vec<u32>>();
    let expected = brute_force(&model, Metric::L2, &[0.0; 2], 4, |_| true);
    assert_eq!(docs(nearest(&index, &[0.0; 2], 4, 4, |_| true)), docs(expected));
}

#[test]
fn small_distances_keep_their_digits() {
    let mut rng = Rng::new(5);
    let base: Vec<f32> = vector(&mut rng, 100).iter().map(|component| component + 1000.0).collect();
    for (metric, offset, tolerance) in [(Metric::L2, 0.001, 1e-6), (Metric::Cosine, 10.0, 1e-4)] {
        let mut index = index(100, metric, Algorithm::Flat);
        let near: Vec<f32> = base.iter().map(|component| component + offset * (rng.unit() as f32 - 0.5)).collect();
        index.set(0, std::slice::from_ref(&base), &mut Budget::step());
        assert_eq!(index.distance_within(&probe(&index, &base), 0, 0.0), Some(0.0));
        let distance = index.distance(&probe(&index, &near), 0).expect("the document has a vector");
        assert!((distance / exact_distance(metric, &base, &near) - 1.0).abs() < tolerance, "{metric:?}: {distance}");
    }
}

#[test]
fn upper_halves_exclude_no_document_within_the_limit() {
    let mut rng = Rng::new(6);
    for (metric, scale) in METRICS.into_iter().flat_map(|metric| [1e-22, 1e-4, 1.0, 1e17].map(|scale| (metric, scale)))
    {
        for _ in 0..100 {
            let (dim, spread) = (1 + rng.below(40) as usize, 0.1f32.powi(rng.below(6) as i32));
            let mut draw =
                || -> Vec<f32> { vector(&mut rng, dim).iter().map(|x| (1.0 + x * spread) * scale).collect() };
            let mut index = index(dim, metric, Algorithm::Flat);
            index.set(0, &[draw()], &mut Budget::step());
            let probe = probe(&index, &draw());
            let distance = index.distance(&probe, 0).expect("the document has a vector");
            assert_eq!(index.distance_within(&probe, 0, distance), Some(distance), "{metric:?} {scale}");
            assert_eq!(index.distance_within(&probe, 0, distance.next_down()), None);
        }
    }
}

#[test]
fn undefined_and_overflowing_distances_corrupt_nothing() {
    let odd = [[f32::NAN, 1.0], [f32::INFINITY, 1.0], [0.0, 0.0], [f32::MAX, f32::MIN], [f32::MAX, f32::MAX]];
    for metric in METRICS {
        let (mut rng, mut index, mut model) = (Rng::new(7), index(2, metric, HNSW), Model::new());
        for _ in 0..600 {
            let vector = odd.get(rng.below(12) as usize).map_or_else(|| vector(&mut rng, 2), |odd| odd.to_vec());
            set(&mut index, &mut model, rng.below(400) as u32, vec![vector]);
        }
        set(&mut index, &mut model, 400, vec![odd[0].to_vec()]);
        index.check_invariants();
        assert_eq!(index.distance(&probe(&index, &[1.0, 2.0]), 400), Some(f64::INFINITY));
        for (query, k) in odd.iter().chain(&[[1.0, 2.0]]).flat_map(|query| [(query, 3), (query, 1000)]) {
            let found = nearest(&index, query, k, 3, |_| true);
            assert_eq!(found.len(), k.min(model.len()));
            assert!(found.is_sorted_by_key(|result| result.1));
        }
        (0..=400).for_each(|doc| set(&mut index, &mut model, doc, Vec::new()));
        index.check_invariants();
        assert_eq!(index.len(), 0);
    }
}

#[test]
fn a_scan_sees_unchanged_documents_once_while_others_are_removed() {
    let (mut rng, mut index, mut model) = (Rng::new(8), index(4, Metric::L2, Algorithm::Flat), Model::new());
    (0..600).for_each(|doc| set(&mut index, &mut model, doc, vec![vector(&mut rng, 4)]));
    let mut search = Nearest::new(&index, probe(&index, &[0.0; 4]), 600, None);
    let mut removed = (0..100).map(|n| n * 2);
    let found = loop {
        if let Some(found) = search.step(&index, &mut |_, _| true, &mut Budget(300)) {
            break found;
        }
        removed.next().into_iter().for_each(|doc| set(&mut index, &mut model, doc, Vec::new()));
    };
    let mut docs: Vec<u32> = found.iter().map(|result| result.0).collect();
    docs.sort_unstable();
    assert!(removed.next().is_none() && docs.iter().eq(model.keys()));
}

#[test]
fn an_unchanged_vector_is_not_linked_again() {
    let mut index = index(2, Metric::Cosine, HNSW);
    for (vectors, version) in [([vec![1.0, 2.0]], 1), ([vec![1.0, 2.0]], 1), ([vec![1.0, 3.0]], 2)] {
        index.set(5, &vectors, &mut Budget::step());
        assert_eq!(index.version, version);
    }
}
