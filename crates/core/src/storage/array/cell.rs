//! One element of an array in eight bytes. The two lowest bits are a tag that determines the meaning of the rest:
//!
//! ```text
//! 00  nothing (all bits zero), or a pointer to a long text, shared with copies of its slice
//! 01  an integer of 62 bits
//! 10  a text of up to seven bytes, its length in bits 2 to 4
//! 11  a double whose two lowest bits are zero
//! ```
//! Reads return exactly the bytes that were written: a text is stored as a number only if it round-trips.

use std::alloc::Layout;
use std::borrow::Cow;
use std::marker::PhantomData;
use std::ptr::NonNull;
use std::sync::atomic::{AtomicU16, Ordering, fence};

use crate::base::number::parse_i64;
use crate::storage::alloc::good_size;
use crate::storage::mover::Mover;

const _: () = assert!(size_of::<usize>() == 8, "a cell holds a pointer or 62 bits");

const KIND: usize = 3;
const INT: usize = 1;
const SHORT: usize = 2;
const FLOAT: usize = 3;
/// The maximum length of a string that is stored inline in a cell.
const SHORT_MAX: usize = 7;
/// The range of integers that a cell holds.
const INT_LIMIT: i64 = 1 << 61;
/// The maximum length of a text that can round-trip through a double.
const FLOAT_TEXT_MAX: usize = 24;
/// Non-integers are stored as doubles only in this range of magnitudes, in which all servers that read RDB files format
/// them identically.
const FRACTIONS: std::ops::Range<f64> = 0.001..1e15;
const WHOLE_MAX: f64 = (1u64 << 62) as f64;

/// The maximum length of an element, in bytes.
pub const TEXT_BYTES_MAX: usize = u32::MAX as usize - 64;

/// The header of a heap-allocated string, followed by the string's bytes. For a string of at least `LONG` bytes, a
/// four-byte length lies between them.
#[repr(C)]
struct Head {
    refs: AtomicU16,
    len: u16,
}

/// A string of at least this many bytes stores its length in four extra bytes.
const LONG: usize = u16::MAX as usize;
/// The maximum number of cells that share one string. Cloning beyond that copies the string.
const REFS_MAX: u16 = u16::MAX / 2;
/// The alignment of texts, which leaves the two lowest bits of a pointer free.
const ALIGN: usize = 8;

/// An array element, or an empty cell.
pub(super) struct Cell {
    word: *mut Head,
    owns: PhantomData<Head>,
}

/// A decoded element.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Item<'a> {
    /// An integer.
    Int(i64),
    /// A floating-point number.
    Float(f64),
    /// An inline string and its length.
    Short([u8; 8], u8),
    /// A longer text.
    Long(&'a [u8]),
}

impl Item<'_> {
    /// The text that was written.
    pub fn text(&self) -> Cow<'_, [u8]> {
        match self {
            Item::Int(number) => Cow::Owned(itoa::Buffer::new().format(*number).as_bytes().to_vec()),
            Item::Float(number) => Cow::Owned(float_text(*number).into_bytes()),
            Item::Short(bytes, len) => Cow::Borrowed(&bytes[..usize::from(*len)]),
            Item::Long(bytes) => Cow::Borrowed(bytes),
        }
    }

    /// Returns the element's text, formatting an integer into the reusable buffer `digits`.
    pub fn text_in<'s>(&'s self, digits: &'s mut itoa::Buffer) -> Cow<'s, [u8]> {
        match self {
            Item::Int(number) => Cow::Borrowed(digits.format(*number).as_bytes()),
            _ => self.text(),
        }
    }
}

/// Formats a double with the fewest digits that round-trip, and always with a decimal point.
fn float_text(number: f64) -> String {
    if number.fract() == 0.0 { format!("{number:.1}") } else { format!("{number}") }
}

/// Parses the text as a float, if formatting that float reproduces the text exactly.
fn float_of(text: &[u8]) -> Option<f64> {
    let is_plain = text.iter().all(|byte| matches!(byte, b'0'..=b'9' | b'.' | b'-'));
    if text.len() > FLOAT_TEXT_MAX || !is_plain || !text.contains(&b'.') {
        return None;
    }
    let number: f64 = std::str::from_utf8(text).ok()?.parse().ok()?;
    (holds_float(number) && float_text(number).as_bytes() == text).then_some(number)
}

fn holds_float(number: f64) -> bool {
    let is_usual = if number.fract() == 0.0 { number.abs() <= WHOLE_MAX } else { FRACTIONS.contains(&number.abs()) };
    is_usual && number.to_bits() & KIND as u64 == 0
}

// SAFETY: a heap string is immutable and atomically reference-counted; other cells hold no pointer.
unsafe impl Send for Cell {}
// SAFETY: as above.
unsafe impl Sync for Cell {}

impl Cell {
    /// No element.
    pub(crate) const EMPTY: Cell = Cell { word: std::ptr::null_mut(), owns: PhantomData };

    /// An element of this text, which has at most `TEXT_BYTES_MAX` bytes.
    pub(crate) fn new(text: &[u8]) -> Cell {
        if let Some(number) = parse_i64(text).filter(|number| (-INT_LIMIT..INT_LIMIT).contains(number)) {
            return Cell::of_bits((number as u64 as usize) << 2 | INT);
        }
        if let Some(number) = float_of(text) {
            return Cell::of_bits(number.to_bits() as usize | FLOAT);
        }
        if text.len() <= SHORT_MAX {
            let mut bytes = [0; 8];
            bytes[1..=text.len()].copy_from_slice(text);
            return Cell::of_bits(u64::from_le_bytes(bytes) as usize | text.len() << 2 | SHORT);
        }
        assert!(text.len() <= TEXT_BYTES_MAX);
        let layout = layout(text.len());
        // SAFETY: the layout is not empty; the head and the bytes fit into it.
        unsafe {
            let Some(head) = NonNull::new(std::alloc::alloc(layout).cast::<Head>()) else {
                std::alloc::handle_alloc_error(layout)
            };
            head.write(Head { refs: AtomicU16::new(1), len: text.len().min(LONG) as u16 });
            if text.len() >= LONG {
                head.add(1).cast::<u32>().write(text.len() as u32);
            }
            std::ptr::copy_nonoverlapping(
                text.as_ptr(),
                head.cast::<u8>().add(head_bytes(text.len())).as_ptr(),
                text.len(),
            );
            Cell { word: head.as_ptr(), owns: PhantomData }
        }
    }

    fn of_bits(bits: usize) -> Cell {
        Cell { word: std::ptr::without_provenance_mut(bits), owns: PhantomData }
    }

    /// Is there no element?
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.word.is_null()
    }

    fn head(&self) -> Option<&Head> {
        let is_pointer = self.word.addr() & KIND == 0 && !self.word.is_null();
        // SAFETY: the cell holds one of the references that keep the text alive.
        is_pointer.then(|| unsafe { &*self.word })
    }

    /// The length of a long text.
    fn long_len(&self) -> Option<usize> {
        let len = usize::from(self.head()?.len);
        // SAFETY: for a text of at least `LONG` bytes, a four-byte length follows the `Head`.
        Some(if len < LONG { len } else { unsafe { self.word.add(1).cast::<u32>().read() as usize } })
    }

    /// Decodes the cell's element. None if the cell is empty.
    #[inline]
    pub(crate) fn read(&self) -> Option<Item<'_>> {
        let bits = self.word.addr();
        Some(match bits & KIND {
            INT => Item::Int(bits as i64 >> 2),
            FLOAT => Item::Float(f64::from_bits((bits & !KIND) as u64)),
            SHORT => {
                let mut bytes = (bits as u64).to_le_bytes();
                let len = bytes[0] >> 2;
                bytes.copy_within(1.., 0);
                Item::Short(bytes, len)
            }
            _ => {
                let len = self.long_len()?;
                // SAFETY: the string's bytes follow its header in the same live allocation.
                Item::Long(unsafe { std::slice::from_raw_parts(self.word.cast::<u8>().add(head_bytes(len)), len) })
            }
        })
    }

    /// The size of the cell's heap allocation, if it has one.
    pub(crate) fn heap_bytes(&self) -> Option<usize> {
        self.long_len().map(|len| layout(len).size())
    }

    /// Defragments a heap-allocated string, unless it is shared.
    pub(crate) fn relocate(&mut self, mover: &mut Mover) {
        if self.head().is_none_or(|head| head.refs.load(Ordering::Acquire) != 1) {
            return;
        }
        let Some(layout) = self.long_len().map(layout) else { return };
        if let Some(pointer) = NonNull::new(self.word.cast()) {
            // SAFETY: the allocation has this layout, and the only reference to it is this cell's, which is borrowed.
            self.word = unsafe { mover.relocate(pointer, layout) }.cast().as_ptr();
        }
    }
}

/// The size of the header that precedes a heap-allocated text of `len` bytes.
fn head_bytes(len: usize) -> usize {
    size_of::<Head>() + if len < LONG { 0 } else { size_of::<u32>() }
}

/// The layout of a text of `len` bytes with its head.
fn layout(len: usize) -> Layout {
    let size = good_size(head_bytes(len) + len);
    // SAFETY: the alignment is a power of two, and no text is longer than four gigabytes.
    unsafe { Layout::from_size_align_unchecked(size, ALIGN) }
}

impl Clone for Cell {
    fn clone(&self) -> Cell {
        if let Some(head) = self.head()
            && head.refs.fetch_add(1, Ordering::Relaxed) >= REFS_MAX
        {
            // This cell holds a reference too, so the text is not freed here.
            head.refs.fetch_sub(1, Ordering::Relaxed);
            return self.read().map_or(Cell::EMPTY, |item| Cell::new(&item.text()));
        }
        Cell { word: self.word, owns: PhantomData }
    }
}

impl Drop for Cell {
    fn drop(&mut self) {
        let (Some(head), Some(layout)) = (self.head(), self.long_len().map(layout)) else { return };
        if head.refs.fetch_sub(1, Ordering::Release) == 1 {
            fence(Ordering::Acquire);
            // SAFETY: this is the last reference, and the allocation was made with this layout.
            unsafe { std::alloc::dealloc(self.word.cast(), layout) };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_text_round_trips() {
        let long = "x".repeat(300);
        let texts = [
            "",
            "a",
            "seven b",
            "eight by",
            &long,
            "0",
            "-1",
            "+1",
            "01",
            "-0",
            "2305843009213693951",
            "2305843009213693952",
            "-2305843009213693952",
            "-2305843009213693953",
            "9223372036854775808",
            "1.0",
            "-1.5",
            "0.0",
            "-0.0",
            "0.1",
            "2.50",
            ".5",
            "5.",
            "1e5",
            "1.0e+100",
            "4611686018427387904.0",
            "0.001953125",
            "0.0009765625",
            "123456789012345.5",
            "1234567890123456.5",
            "nan",
            "inf",
            "1.2.3",
            "--1.5",
            "12.3456789012345",
        ];
        for text in texts {
            let cell = Cell::new(text.as_bytes());
            let item = cell.read().expect("an element");
            assert_eq!(item.text(), text.as_bytes(), "{text}");
            assert_eq!(cell.clone().read(), Some(item));
        }
        assert!(matches!(Cell::new(b"-1.5").read(), Some(Item::Float(_))));
        for len in [LONG - 1, LONG, LONG + 1] {
            let text = "y".repeat(len);
            assert_eq!(Cell::new(text.as_bytes()).read().expect("an element").text(), text.as_bytes());
        }
        let cell = Cell::new(b"shared by very many");
        let copies: Vec<Cell> = (0..40_000).map(|_| cell.clone()).collect();
        assert!(copies.iter().all(|copy| copy.read() == cell.read()));
        assert!(Cell::EMPTY.read().is_none() && !Cell::new(b"").is_empty());
    }
}
