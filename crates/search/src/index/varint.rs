//! The variable-length integers (varints) of per-document records: seven bits per byte, low bits first, with the high
//! bit set on all but the last.

/// For a needle of at most this many bytes, a linear-time search is not worth its setup.
const SHORT_NEEDLE_BYTES_MAX: usize = 16;

pub(crate) fn push(out: &mut Vec<u8>, mut value: usize) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

/// Consumes an integer. None at the end of the bytes.
#[inline]
pub(crate) fn take(bytes: &mut &[u8]) -> Option<usize> {
    let mut value = 0;
    let mut shift = 0;
    loop {
        let byte = *bytes.split_off_first()?;
        value |= usize::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(value);
        }
        shift += 7;
    }
}

/// The ids in a sequence of integers.
pub(crate) fn ids(mut bytes: &[u8]) -> impl Iterator<Item = u32> {
    std::iter::from_fn(move || take(&mut bytes).map(|id| id as u32))
}

/// Does the sequence `haystack` contain the sequence `needle`?
pub(crate) fn contains(haystack: &[u8], needle: &[u8]) -> bool {
    let starts_integer = |start: usize| start == 0 || haystack[start - 1] < 0x80;
    if let [first, ..] = needle
        && needle.len() <= SHORT_NEEDLE_BYTES_MAX
    {
        let mut starts = memchr::memchr_iter(*first, haystack);
        return starts.any(|start| starts_integer(start) && haystack[start..].starts_with(needle));
    }
    if needle.is_empty() || haystack.len() < needle.len() {
        return needle.is_empty();
    }
    find_all(haystack, needle).next().is_some()
}

/// The positions, counted in integers, at which the non-empty sequence `needle` occurs in `haystack`.
pub(crate) fn find_all<'a>(haystack: &'a [u8], needle: &[u8]) -> impl Iterator<Item = usize> + use<'a> {
    // Knuth-Morris-Pratt over the integers takes linear time, however often the bytes match inside an integer.
    let needle: Vec<u32> = ids(needle).collect();
    let advance = |needle: &[u32], borders: &[usize], mut len: usize, id: u32| {
        while len > 0 && needle.get(len) != Some(&id) {
            len = borders[len - 1];
        }
        len + usize::from(needle[len] == id)
    };
    let mut borders = vec![0];
    for at in 1..needle.len() {
        borders.push(advance(&needle, &borders, borders[at - 1], needle[at]));
    }
    let mut len = 0;
    ids(haystack).enumerate().filter_map(move |(at, id)| {
        len = advance(&needle, &borders, len, id);
        (len == needle.len()).then(|| at + 1 - len)
    })
}

/// The number of integers in a sequence.
pub(crate) fn count(bytes: &[u8]) -> usize {
    bytes.iter().filter(|&&byte| byte < 0x80).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sequence_does_not_match_from_the_middle_of_an_integer() {
        let encode = |values: &[usize]| {
            let mut bytes = Vec::new();
            for &value in values.iter() {
                push(&mut bytes, value);
            }
            bytes
        };
        for len in [2, 2 * SHORT_NEEDLE_BYTES_MAX] {
            let needle = encode(&vec![5; len]);
            assert!(!contains(&[&encode(&[5 << 7]), &needle[1..]].concat(), &needle));
            assert!(contains(&[&encode(&[5 << 7]), &needle[..]].concat(), &needle));
        }
    }
}
