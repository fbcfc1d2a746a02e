//! Tests that compare the array with a `BTreeMap` model.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use super::*;
use crate::base::Rng;

const LIMITS: SliceLimits = SliceLimits { sparse_max: 10, dense_min: 5 };

fn content(array: &Array) -> Vec<(u64, Vec<u8>)> {
    let mut all = Vec::new();
    array.for_each(|index, item| all.push((index, item.text().into_owned())));
    all
}

#[test]
fn slices_change_their_encoding_on_insertion_and_deletion() {
    let mut array = Array::new(4096);
    (0..10).for_each(|index| assert!(array.set(index * 100, b"x", LIMITS)));
    assert_eq!((array.form().sparse, array.form().sparse_room), (1, 10));
    array.set(1000, b"x", LIMITS);
    assert_eq!((array.form().dense, array.form().dense_room), (1, 1024));
    (0..6).for_each(|index| assert!(array.remove(index * 100, LIMITS)));
    assert_eq!((array.form().sparse, array.form().sparse_room, array.len()), (1, 5, 1001));
    array.check_invariants();
}

#[test]
fn a_window_stays_in_its_slice() {
    let mut array = Array::new(4096);
    (2100..2200).chain((2200..4096).step_by(10)).for_each(|index| assert!(array.set(index, b"v", LIMITS)));
    array.check_invariants();
    assert_eq!(array.form().dense_room, 2048);
    array.set(0, b"v", LIMITS);
    assert_eq!(array.form().dense_room, 4096);
    array.check_invariants();
}

#[test]
fn a_clone_is_unaffected_by_later_writes() {
    let mut array = Array::new(256);
    (0..2000).for_each(|index| {
        array.set(index * 7, format!("element number {index}").as_bytes(), LIMITS);
    });
    let (clone, before) = (array.clone(), content(&array));
    assert_eq!(array.remove_range(100..=9000, LIMITS), 1271);
    array.set(3, b"new", LIMITS);
    assert!(content(&clone) == before);
    clone.check_invariants();
    array.check_invariants();
}

#[test]
fn arrays_agree_with_a_map() {
    let mut rng = Rng::new(11);
    for size in [256, 4096] {
        let (mut array, mut model) = (Array::new(size), BTreeMap::new());
        for step in 0..if cfg!(miri) { 300 } else { 30_000 } {
            let base = [0, 4000, 1 << 23, INDEX_MAX - 3000][rng.below(4) as usize];
            let index = base + rng.below(3000);
            let other = index.saturating_add(rng.below(400)).min(INDEX_MAX);
            match rng.below(8) {
                0..=4 => {
                    let text = rng.below(1000).to_string().repeat(rng.below(5) as usize).into_bytes();
                    assert_eq!(array.set(index, &text, LIMITS), model.insert(index, text).is_none());
                }
                5 => assert_eq!(array.remove(index, LIMITS), model.remove(&index).is_some()),
                _ if rng.below(4) == 0 => {
                    let gone: Vec<u64> = model.range(index..=other).map(|(index, _)| *index).collect();
                    assert_eq!(array.remove_range(index..=other, LIMITS), gone.len() as u64);
                    for index in gone.iter() {
                        model.remove(index);
                    }
                }
                _ => {
                    let mut back = Vec::new();
                    array.visit(index..=other, Order::Backward, |index, item| {
                        back.push((index, item.text().into_owned()));
                        if back.len() < 20 { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
                    });
                    let expected = model.range(index..=other).rev().take(20);
                    assert!(back.iter().map(|(index, text)| (index, text)).eq(expected));
                }
            }
            assert_eq!(array.get(index).map(|item| item.text().into_owned()), model.get(&index).cloned());
            if step % 500 == 0 {
                array.check_invariants();
                assert!(content(&array).iter().map(|(index, text)| (index, text)).eq(&model));
                assert_eq!(array.len(), model.last_key_value().map_or(0, |(index, _)| index + 1));
            }
        }
    }
}
