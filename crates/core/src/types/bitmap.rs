//! Strings and native bitmaps as sequences of bits, and as sequences of integers of any width.

use std::borrow::Cow;
use std::ops::Range;

use crate::base::number;
use crate::storage::{Bitmap, EntryMut, EntryRef, NewValue, Type, simd};

use super::{native_bitmap, string};

/// A value that the bit commands can read.
pub enum Bits<'a> {
    String(Cow<'a, [u8]>),
    Native(&'a Bitmap),
}

/// A value that the bit commands can change. It already covers the offsets that they write.
pub enum BitsMut<'a> {
    String(&'a mut [u8]),
    Native(&'a mut Bitmap),
}

impl<'a> Bits<'a> {
    /// The bits of a missing key.
    pub const EMPTY: Bits<'static> = Bits::String(Cow::Borrowed(&[]));

    /// The bits that an entry holds; none if it is neither a string nor a bitmap.
    #[inline]
    pub fn of(entry: EntryRef<'a>) -> Option<Bits<'a>> {
        if entry.value_type() == Type::String {
            return Some(Bits::String(string::bytes(entry)));
        }
        native_bitmap::read(entry).map(Bits::Native)
    }

    pub fn len_bytes(&self) -> u64 {
        match self {
            Bits::String(bytes) => bytes.len() as u64,
            Bits::Native(bitmap) => bitmap.len_bytes(),
        }
    }

    /// Whether a bit is set. Bits past the end are clear.
    #[inline]
    pub fn get(&self, offset: u64) -> bool {
        match self {
            Bits::String(bytes) => bytes.get((offset / 8) as usize).is_some_and(|byte| byte & mask_of(offset) != 0),
            Bits::Native(bitmap) => bitmap.get(offset),
        }
    }

    /// Counts the set bits in a range, which must be within the value and not empty.
    pub fn count(&self, bits: Range<u64>) -> u64 {
        match self {
            Bits::String(bytes) => count(bytes, bits.start as usize..bits.end as usize),
            Bits::Native(bitmap) => bitmap.count(bits),
        }
    }

    /// Passes the offset of each bit in the range that equals `wanted` to `visit`, until that returns false.
    pub fn visit_offsets(&self, bits: Range<u64>, wanted: bool, mut visit: impl FnMut(u64) -> bool) {
        match self {
            Bits::String(bytes) => {
                let mut start = bits.start as usize;
                while let Some(offset) = position(bytes, start..bits.end as usize, wanted)
                    && visit(offset as u64)
                {
                    start = offset + 1;
                }
            }
            Bits::Native(bitmap) if wanted => _ = bitmap.ones(bits).all(visit),
            Bits::Native(bitmap) => _ = bitmap.zeros(bits).all(visit),
        }
    }

    /// The offset of the first bit in the range that equals `wanted`.
    pub fn position(&self, bits: Range<u64>, wanted: bool) -> Option<u64> {
        let mut first = None;
        self.visit_offsets(bits, wanted, |offset| {
            first = Some(offset);
            false
        });
        first
    }

    /// Reads the number at a bit offset. Bits past the end read as zero.
    pub fn field(&self, field: Field, offset: u64) -> i64 {
        let end = offset + u64::from(field.bits);
        field.extend_sign(match self {
            Bits::String(_) => (offset..end).fold(0, |number, bit| number << 1 | u64::from(self.get(bit))),
            Bits::Native(bitmap) => bitmap.ones(offset..end).fold(0, |number, bit| number | 1 << (end - 1 - bit)),
        })
    }
}

impl BitsMut<'_> {
    /// Read access.
    pub fn as_bits(&self) -> Bits<'_> {
        match self {
            BitsMut::String(bytes) => Bits::String(Cow::Borrowed(bytes)),
            BitsMut::Native(bitmap) => Bits::Native(bitmap),
        }
    }

    /// Sets or clears a bit. Returns whether it was set.
    #[inline]
    pub fn set(&mut self, offset: u64, is_set: bool) -> bool {
        match self {
            BitsMut::String(bytes) => {
                let byte = &mut bytes[(offset / 8) as usize];
                let was_set = *byte & mask_of(offset) != 0;
                *byte = if is_set { *byte | mask_of(offset) } else { *byte & !mask_of(offset) };
                was_set
            }
            BitsMut::Native(bitmap) => bitmap.set(offset, is_set),
        }
    }

    /// Replaces the number `old` at a bit offset with the low bits of `new`.
    pub fn replace_field(&mut self, field: Field, offset: u64, old: i64, new: i64) {
        let mut differing = (old ^ new) as u64 & u64::MAX >> (64 - field.bits);
        while differing != 0 {
            let shift = differing.ilog2();
            self.set(offset + u64::from(field.bits - 1 - shift), new >> shift & 1 == 1);
            differing ^= 1 << shift;
        }
    }
}

/// Selects the bit of this offset within its byte.
fn mask_of(offset: u64) -> u8 {
    0x80 >> (offset % 8)
}

/// The unit of a range's bounds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    Byte,
    Bit,
}

/// A string value that is never encoded as an integer.
pub fn new_bytes(bytes: &[u8]) -> NewValue<'_> {
    string::new_bytes(bytes, None)
}

/// Modifies the bytes of a string in place, after zero-extending it to at least `len_min` bytes.
pub fn change_bytes<R>(entry: &mut EntryMut<'_>, len_min: usize, edit: impl FnOnce(&mut [u8]) -> R) -> R {
    super::string_edit::change_ranges(entry, len_min, std::iter::once(0..usize::MAX), edit)
}

/// The range of bit offsets from `start` to `end`, inclusive, in a string of `len_bytes` bytes. A negative bound counts
/// from the end. None if the range is empty.
pub fn bit_range(len_bytes: u64, start: i64, end: i64, unit: Unit) -> Option<Range<u64>> {
    let scale = if unit == Unit::Byte { 8 } else { 1 };
    let total = (len_bytes * 8 / scale) as i64;
    let clip = |bound: i64| if bound < 0 { (bound + total).max(0) } else { bound };
    let start = clip(start);
    let end = clip(end).min(total - 1);
    (start <= end).then(|| start as u64 * scale..(end as u64 + 1) * scale)
}

/// Counts the set bits in a range, which must be within `bytes`.
fn count(bytes: &[u8], bits: Range<usize>) -> u64 {
    let first = bits.start / 8;
    let last = (bits.end - 1) / 8;
    let head = 0xffu8 >> (bits.start % 8);
    let tail = !(0x7fu8 >> ((bits.end - 1) % 8));
    if first == last {
        return u64::from((bytes[first] & head & tail).count_ones());
    }
    let ends = (bytes[first] & head).count_ones() + (bytes[last] & tail).count_ones();
    u64::from(ends) + simd::count_ones(&bytes[first + 1..last])
}

/// The position of the first bit in the range that equals `wanted`.
fn position(bytes: &[u8], bits: Range<usize>, wanted: bool) -> Option<usize> {
    let skip = if wanted { 0 } else { 0xff };
    let mut at = bits.start;
    while at < bits.end {
        if at.is_multiple_of(8) {
            let whole = &bytes[at / 8..bits.end / 8];
            let skipped = 32 * whole.as_chunks().0.iter().take_while(|&&block| block == [skip; 32]).count();
            at += (skipped + whole[skipped..].iter().take_while(|&&byte| byte == skip).count()) * 8;
            if at >= bits.end {
                return None;
            }
        }
        if (bytes[at / 8] >> (7 - at % 8) & 1 == 1) == wanted {
            return Some(at);
        }
        at += 1;
    }
    None
}

/// What happens to a number that does not fit its field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Overflow {
    Wrap,
    Saturate,
    Fail,
}

/// An integer type of BITFIELD: up to 64 bits signed, 63 unsigned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Field {
    pub(crate) is_signed: bool,
    pub bits: u32,
}

impl Field {
    /// Parses a BITFIELD type such as `i16` or `u8`.
    pub fn parse(text: &[u8]) -> Option<Field> {
        let (kind, digits) = text.split_first()?;
        let is_signed = match kind {
            b'i' => true,
            b'u' => false,
            _ => return None,
        };
        let bits = number::parse_i64(digits)?;
        let most = if is_signed { 64 } else { 63 };
        (1..=most).contains(&bits).then_some(Field { is_signed, bits: bits as u32 })
    }

    /// The least and the greatest number of this type.
    fn bounds(self) -> (i128, i128) {
        if self.is_signed {
            (-(1i128 << (self.bits - 1)), (1i128 << (self.bits - 1)) - 1)
        } else {
            (0, (1i128 << self.bits) - 1)
        }
    }

    /// The number whose low bits are these.
    fn extend_sign(self, bits: u64) -> i64 {
        if self.is_signed && self.bits < 64 && bits >> (self.bits - 1) & 1 == 1 {
            return (bits | u64::MAX << self.bits) as i64;
        }
        bits as i64
    }

    fn clip(self, number: i128, overflow: Overflow) -> Option<i64> {
        let (least, greatest) = self.bounds();
        if (least..=greatest).contains(&number) {
            return Some(number as i64);
        }
        match overflow {
            Overflow::Fail => None,
            Overflow::Saturate => Some(if number < least { least } else { greatest } as i64),
            Overflow::Wrap => {
                let span = 1i128 << self.bits;
                let wrapped = number.rem_euclid(span);
                Some(if wrapped > greatest { wrapped - span } else { wrapped } as i64)
            }
        }
    }

    /// Applies the overflow policy to a number; None if it overflows under FAIL. An unsigned field treats it as
    /// unsigned.
    pub fn fit(self, number: i64, overflow: Overflow) -> Option<i64> {
        self.clip(if self.is_signed { i128::from(number) } else { i128::from(number as u64) }, overflow)
    }

    /// Adds under the overflow policy; None if the sum overflows under FAIL.
    pub fn add(self, number: i64, by: i64, overflow: Overflow) -> Option<i64> {
        self.clip(i128::from(number) + i128::from(by), overflow)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::Rng;

    #[test]
    fn counting_and_finding_agree_with_one_bit_at_a_time() {
        let mut rng = Rng::new(5);
        for _ in 0..2000 {
            let bytes: Vec<u8> =
                (0..rng.below(40)).map(|_| [0, 0xff, rng.next_u64() as u8][rng.below(3) as usize]).collect();
            let (a, b) = (rng.below(100) as i64 - 50, rng.below(100) as i64 - 50);
            let unit = if rng.below(2) == 0 { Unit::Byte } else { Unit::Bit };
            let Some(range) = bit_range(bytes.len() as u64, a, b, unit) else { continue };
            let range = range.start as usize..range.end as usize;
            assert!(range.start < range.end && range.end <= bytes.len() * 8);
            let bit = |at: usize| bytes[at / 8] >> (7 - at % 8) & 1 == 1;
            assert_eq!(count(&bytes, range.clone()), range.clone().filter(|&at| bit(at)).count() as u64);
            for wanted in [false, true] {
                assert_eq!(position(&bytes, range.clone(), wanted), range.clone().find(|&at| bit(at) == wanted));
            }
        }
    }

    #[test]
    fn fields_are_read_as_written() {
        let mut rng = Rng::new(6);
        for _ in 0..2000 {
            let is_signed = rng.below(2) == 0;
            let field = Field { is_signed, bits: 1 + rng.below(if is_signed { 64 } else { 63 }) as u32 };
            let mut bytes = vec![rng.next_u64() as u8; 20];
            let (offset, number) = (rng.below(90), rng.next_u64() as i64);
            let fitted = field.fit(number, Overflow::Wrap).unwrap();
            let mut bitmap = Bitmap::from_bytes(&bytes);
            for mut bits in [BitsMut::String(&mut bytes), BitsMut::Native(&mut bitmap)] {
                let old = bits.as_bits().field(field, offset);
                bits.replace_field(field, offset, old, fitted);
                assert_eq!(bits.as_bits().field(field, offset), fitted, "{field:?}");
            }
            let saturated = field.add(fitted, i64::MAX, Overflow::Saturate).unwrap();
            assert!(saturated >= fitted);
        }
    }
}
