//! Expands Redis's roaring bitmaps to strings. They use the portable 64-bit format, in which all numbers are little
//! endian: <https://github.com/RoaringBitmap/RoaringFormatSpec>.
//!
//! ```text
//! bitmap = bucket count u64 | (high 32 bits u32 | bucket)*
//! bucket = cookie and container count | flags of run containers | (key u16 | cardinality - 1 u16)* | offsets | containers
//! ```

use std::ops::RangeInclusive;

/// The cookies of a bucket without and with run containers.
const COOKIE_PLAIN: u16 = 12346;
const COOKIE_RUNS: u16 = 12347;
/// A bucket with run containers lists offsets only from this many containers on.
const OFFSETS_MIN: usize = 4;
/// A container with more values is a bitset.
const ARRAY_VALUES_MAX: usize = 4096;
const BITSET_BYTES: usize = 8192;

/// Sets the bits of `roaring` in the zeroed `string`. None if it is malformed, or has a bit beyond the string.
pub(super) fn expand(mut roaring: &[u8], string: &mut [u8]) -> Option<()> {
    let input = &mut roaring;
    let mut bits = Bits { string, next: 0 };
    for _ in 0..u64::from_le_bytes(take(input)?) {
        let high = u64::from(u32::from_le_bytes(take(input)?)) << 32;
        let (count, run_flags) = match (word(input)?, word(input)?) {
            (COOKIE_PLAIN, 0) => (u32::from_le_bytes(take(input)?) as usize, None),
            (COOKIE_RUNS, last) => (usize::from(last) + 1, Some(input.split_off(..usize::from(last) / 8 + 1)?)),
            _ => return None,
        };
        let mut heads = input.split_off(..count.checked_mul(4)?)?;
        if run_flags.is_none() || count >= OFFSETS_MIN {
            input.split_off(..4 * count)?;
        }
        for index in 0..count {
            let base = high | u64::from(word(&mut heads)?) << 16;
            let values = usize::from(word(&mut heads)?) + 1;
            let is_run = run_flags.is_some_and(|flags| flags[index / 8] >> (index % 8) & 1 == 1);
            (bits.container(input, base, values, is_run)? == values).then_some(())?;
        }
    }
    input.is_empty().then_some(())
}

struct Bits<'s> {
    string: &'s mut [u8],
    /// The lowest offset that may still be set. Offsets must ascend, which bounds the work by the string's length.
    next: u64,
}

impl Bits<'_> {
    /// Reads a container that declares this many `values`. Returns how many it has.
    fn container(&mut self, input: &mut &[u8], base: u64, values: usize, is_run: bool) -> Option<usize> {
        let mut found = 0;
        if !is_run && values > ARRAY_VALUES_MAX {
            let bitset = input.split_off(..BITSET_BYTES)?;
            (base >= self.next).then_some(())?;
            for (index, byte) in bitset.iter().enumerate().filter(|(_, byte)| **byte != 0) {
                *self.string.get_mut(usize::try_from(base / 8).ok()? + index)? = byte.reverse_bits();
                found += byte.count_ones() as usize;
            }
            self.next = base.checked_add(1 << 16)?;
            return Some(found);
        }
        for _ in 0..if is_run { usize::from(word(input)?) } else { values } {
            let first = word(input)?;
            let last = if is_run { first.checked_add(word(input)?)? } else { first };
            self.set(base | u64::from(first)..=base | u64::from(last))?;
            found += usize::from(last - first) + 1;
        }
        Some(found)
    }

    fn set(&mut self, offsets: RangeInclusive<u64>) -> Option<()> {
        let (first, last) = offsets.into_inner();
        let range = usize::try_from(first / 8).ok()?..=usize::try_from(last / 8).ok()?;
        let head = 0xff >> (first % 8);
        let tail = 0xff << (7 - last % 8);
        if first < self.next {
            return None;
        }
        match self.string.get_mut(range)? {
            [only] => *only |= head & tail,
            [start, middle @ .., end] => {
                *start |= head;
                *end = tail;
                middle.fill(0xff);
            }
            [] => {}
        }
        self.next = last + 1;
        Some(())
    }
}

fn take<const N: usize>(input: &mut &[u8]) -> Option<[u8; N]> {
    input.split_off(..N)?.try_into().ok()
}

fn word(input: &mut &[u8]) -> Option<u16> {
    take(input).map(u16::from_le_bytes)
}
