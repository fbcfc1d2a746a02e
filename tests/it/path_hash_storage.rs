//! The structure of a path hash, against nested ordered maps.

use std::collections::BTreeMap;

use russet_core::base::{HashSeed, Rng};
use russet_core::storage::{FieldSettings, ModuleValue, PathHash, alloc};

type Model = BTreeMap<Vec<u8>, BTreeMap<Vec<u8>, Vec<u8>>>;

fn settings() -> FieldSettings {
    FieldSettings { packed_count_max: 12, packed_bytes_max: 64, seed: HashSeed::new(1) }
}

/// Short paths are frequent, and so get many fields.
fn random_path(rng: &mut Rng) -> Vec<u8> {
    let mut path: Vec<u8> = (0..rng.below(9)).map(|_| [0, b'a', 0xff][rng.below(3) as usize]).collect();
    if rng.below(50) == 0 {
        path.extend([b'a'; 600]);
    }
    path
}

fn content(paths: &PathHash) -> Model {
    paths.check_invariants();
    let mut content = Model::new();
    for (path, fields) in paths.iter() {
        let copy = content.entry(path.to_vec()).or_default();
        fields.for_each(|name, value| assert!(copy.insert(name.to_vec(), value.to_vec()).is_none()));
        assert_eq!(copy.len(), fields.len());
    }
    content
}

#[test]
fn random_changes_agree_with_ordered_maps_and_leave_clones_alone() {
    let mut rng = Rng::new(23);
    let mut paths = PathHash::default();
    let mut model = Model::new();
    for _ in 0..20 {
        let clone = paths.clone();
        let cloned_model = model.clone();
        for _ in 0..1000 {
            change(&mut rng, &mut paths, &mut model);
        }
        for _ in 0..100 {
            let query = random_path(&mut rng);
            let prefixes = model.keys().rev().filter(|path| query.starts_with(path));
            assert!(paths.prefixes_of(&query).map(|(path, _)| path).eq(prefixes.map(Vec::as_slice)));
            let extensions = model.keys().filter(|path| path.starts_with(&query));
            assert!(paths.with_prefix(&query, None).eq(extensions.map(Vec::as_slice)));
        }
        assert!(content(&clone) == cloned_model);
        assert!(content(&paths) == model);
    }
    assert!(paths.len() > 500, "the tree has several leaves");
}

fn change(rng: &mut Rng, paths: &mut PathHash, model: &mut Model) {
    let path = random_path(rng);
    let name = rng.below(20).to_string().into_bytes();
    match rng.below(100) {
        0 if path.len() > 2 => {
            let removed = model.extract_if(.., |other, _| other.starts_with(&path)).count();
            assert_eq!(paths.remove_with_prefix(&path), removed);
        }
        1..3 => assert_eq!(paths.remove(&path), model.remove(&path).is_some()),
        3..25 => {
            let removed = model.get_mut(&path).and_then(|fields| fields.remove(&name));
            if model.get(&path).is_some_and(BTreeMap::is_empty) {
                model.remove(&path);
            }
            assert_eq!(paths.remove_fields(&path, &[&name]), usize::from(removed.is_some()));
        }
        _ => {
            let value = vec![b'1'; rng.below(67) as usize];
            let old = model.entry(path.clone()).or_default().insert(name.clone(), value.clone());
            assert_eq!(paths.set(&path, &[&name, &value], settings()), usize::from(old.is_none()));
        }
    }
}

#[test]
fn the_reported_memory_is_close_to_the_allocated() {
    let settings = settings();
    for path_count in [3, 20_000] {
        let (paths, allocated) = alloc::measure(|| {
            let mut paths = PathHash::default();
            for number in 0..60_000 {
                let path = format!("/path/{}", number % path_count);
                paths.set(path.as_bytes(), &[format!("field:{number}").as_bytes(), b"some value"], settings);
            }
            paths
        });
        let ratio = paths.memory_bytes() as f64 / allocated as f64;
        assert!((0.7..1.3).contains(&ratio), "{path_count} paths: {ratio}");
    }
}

#[test]
fn a_prefix_of_any_length_is_found() {
    let query = [b'a'; 200];
    for len in 0..query.len() {
        let mut paths = PathHash::default();
        paths.set(&query[..len], &[b"f", b"v"], settings());
        for query_len in 0..query.len() {
            assert_eq!(paths.prefixes_of(&query[..query_len]).count(), usize::from(query_len >= len));
        }
    }
}
