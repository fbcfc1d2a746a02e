//! Array semantics: ring buffers, the most recent elements, and the slice settings.

use crate::config::Config;
use crate::storage::{Array, Encoding, EntryMut, EntryRef, INDEX_MAX, Item, NewValue, Object, SliceLimits, Value};

/// The array that an entry holds; None if it holds another type.
pub fn read<'a>(entry: EntryRef<'a>) -> Option<&'a Array> {
    match entry.value() {
        Value::Object(Object::Array(array)) => Some(array),
        _ => None,
    }
}

/// Mutable access to the array that an entry holds.
pub fn write<'e>(entry: &'e mut EntryMut<'_>) -> Option<&'e mut Array> {
    match entry.object_mut() {
        Some(Object::Array(array)) => Some(array),
        _ => None,
    }
}

/// Wraps an array as the value of a new key.
pub fn new_value(array: Array) -> NewValue<'static> {
    NewValue::Object(Encoding::Array, Box::new(Object::Array(Box::new(array))))
}

/// The number of indexes that each slice of a new array covers.
pub fn slice_size(config: &Config) -> u32 {
    (config.array_slice_size.clamp(256, 1 << 16) as u32).next_power_of_two()
}

/// The thresholds for converting slices between sparse and dense.
pub fn limits(config: &Config) -> SliceLimits {
    let sparse_max = config.array_sparse_kmax.clamp(0, 256) as usize;
    let dense_min = config.array_sparse_kmin.clamp(0, 256) as usize;
    SliceLimits { sparse_max, dense_min: dense_min.min(sparse_max) }
}

/// The index after the last element that ARINSERT or ARRING added; None if there is no index left.
pub fn next_index(array: &Array) -> Option<u64> {
    match array.cursor {
        None => Some(0),
        Some(last) => Some(last + 1).filter(|next| *next <= INDEX_MAX),
    }
}

/// The indexes of the `count` most recently added elements, newest first. They descend from `from`, and wrap around
/// from index 0 to the end of the array.
pub fn latest_indexes(array: &Array, from: u64, count: u64) -> impl Iterator<Item = u64> {
    let end = array.len();
    let wrap = move |index: &u64| Some(index.checked_sub(1).unwrap_or(end - 1));
    std::iter::successors((end > 0).then_some(from), wrap).take(usize::try_from(count).unwrap_or(usize::MAX))
}

/// Adds an element to a ring buffer of `size` elements, overwriting the oldest if it is full. Returns its index.
pub fn push_to_ring(array: &mut Array, text: &[u8], size: u64, limits: SliceLimits) -> u64 {
    let index = array.cursor.map_or(0, |last| (last + 1) % size);
    array.set(index, text, limits);
    array.cursor = Some(index);
    index
}

/// Resizes an array to a ring buffer of `size` elements. If the size changes, the most recent elements, back to the
/// first gap, are renumbered from 0 in their order.
pub fn fit_to_ring(array: &mut Array, size: u64, limits: SliceLimits) {
    let len = array.len();
    let is_inside = array.cursor.is_some_and(|last| last + 1 < len);
    if len <= size && (len == size || !is_inside) {
        return;
    }
    let last = array.cursor.map_or(len - 1, |last| last % len);
    let latest = latest_indexes(array, last, size.min(len));
    let mut kept: Vec<u64> = latest.take_while(|index| array.get(*index).is_some()).collect();
    kept.reverse();
    array.keep_only(kept.into_iter(), limits);
    array.cursor = array.count().checked_sub(1);
}

/// Visits all elements in order, each with the number of missing ones before it.
pub(crate) fn for_each_with_gaps(array: &Array, mut visit: impl FnMut(u64, Item<'_>)) {
    let mut next = 0;
    array.for_each(|index, item| {
        visit(index - next, item);
        next = index + 1;
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMITS: SliceLimits = SliceLimits { sparse_max: 10, dense_min: 5 };

    fn text(array: &Array) -> String {
        let mut text = String::new();
        for_each_with_gaps(array, |gap, item| {
            text.push_str(&"-".repeat(gap as usize));
            text.push_str(&String::from_utf8_lossy(&item.text()));
        });
        text
    }

    /// Pushes seven elements into a ring of five, which then holds `fgcde`. Removes the element at `gone`, resizes the
    /// ring to `size`, and pushes `Z`. Returns the resulting elements and the index of `Z`.
    fn resized(gone: Option<u64>, size: u64) -> String {
        let mut array = Array::new(256);
        for letter in "abcdefg".bytes() {
            push_to_ring(&mut array, &[letter], 5, LIMITS);
        }
        for index in gone.iter() {
            assert!(array.remove(*index, LIMITS));
        }
        fit_to_ring(&mut array, size, LIMITS);
        let index = push_to_ring(&mut array, b"Z", size, LIMITS);
        format!("{} {index}", text(&array))
    }

    #[test]
    fn a_ring_of_another_size_keeps_its_latest_elements() {
        assert_eq!(resized(None, 5), "fgZde 2");
        assert_eq!(resized(None, 8), "cdefgZ 5");
        assert_eq!(resized(None, 3), "Zfg 0");
        assert_eq!(resized(Some(4), 5), "cdfgZ 4");
        assert_eq!(resized(Some(4), 4), "fgZd 2");
        assert_eq!(resized(Some(1), 8), "Z 0");
        assert_eq!(resized(Some(0), 8), "gZ 1");
        assert_eq!(resized(Some(3), 8), "efgZ 3");
    }
}
