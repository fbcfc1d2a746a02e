//! The LZF format, in which RDB files and list nodes hold compressed strings.
//! <http://oldhome.schmorp.de/marc/liblzf.html>
//!
//! A stream is a sequence of two kinds of items, distinguished by the top three bits of the first byte:
//! ```text
//! 000LLLLL                     L + 1 literal bytes follow
//! LLLooooo oooooooo            copy L + 2 bytes (L from 1 to 6) from `o` + 1 bytes back
//! 111ooooo LLLLLLLL oooooooo   copy L + 9 bytes from `o` + 1 bytes back
//! ```
//! A copy may overlap its own output.

/// The error for a stream that is not valid LZF, or does not decompress to the declared length.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BadLzf;

const LITERALS_MAX: usize = 32;
pub(super) const OFFSET_MAX: usize = 1 << 13;
const COPY_MAX: usize = 264;
const HASH_BITS: u32 = 13;
/// The number of positions that one step of the match search tests, using a single eight-byte load.
const STEP: usize = 5;
/// After this many bytes without a match, the search skips one more byte per step, so incompressible data cost little.
const SKIP_BYTES: usize = 64;
/// Items are copied in whole blocks of this size, possibly past the item's end, because a copy of constant size needs
/// no `memcpy` call.
const BLOCK: usize = 32;
/// The decompression buffer grows by at most this many bytes at a time, so a forged length cannot cause a large
/// allocation.
const GROWTH_BYTES: usize = 1 << 20;

/// Compresses `input`. Returns None if the result would exceed `len_max` bytes. For many inputs, a `Compressor` is
/// faster.
pub fn compress(input: &[u8], len_max: usize) -> Option<Vec<u8>> {
    let mut compressor = Compressor::default();
    compressor.compress(input, len_max).map(<[u8]>::to_vec)
}

/// A reusable compressor. It is faster for many inputs, because it does not clear its hash table between them.
pub struct Compressor {
    /// For each hash of four bytes, the position of their last occurrence plus `base`. Entries from earlier inputs are
    /// too distant for a back-reference, so they need no clearing.
    last_seen: Box<[u32; 1 << HASH_BITS]>,
    base: u32,
    /// The output buffer, which never shrinks. It starts with the most recently compressed stream.
    out: Vec<u8>,
}

/// The gap in the position numbering of `last_seen` between consecutive inputs. It exceeds the longest back-reference.
const GAP: u32 = OFFSET_MAX as u32 + 1;

impl Default for Compressor {
    fn default() -> Compressor {
        Compressor { last_seen: Box::new([0; _]), base: GAP, out: Vec::new() }
    }
}

impl Compressor {
    /// Compresses `input`. Returns None if the result would exceed `len_max` bytes. Inputs shorter than four bytes are
    /// not compressed, nor are inputs of 2 GiB or more, because positions have 31 bits.
    pub fn compress(&mut self, input: &[u8], len_max: usize) -> Option<&[u8]> {
        if input.len() < 4 || input.len() > i32::MAX as usize {
            return None;
        }
        Some(self.compress_chunk(input)).filter(|packed| packed.len() <= len_max)
    }

    /// Compresses a chunk of less than 2 GiB, even if that enlarges it. The streams of consecutive chunks form one stream.
    pub fn compress_chunk(&mut self, chunk: &[u8]) -> &[u8] {
        if self.base.checked_add(chunk.len() as u32 + GAP).is_none() {
            self.last_seen.fill(0);
            self.base = GAP;
        }
        let capacity = chunk.len() + chunk.len() / LITERALS_MAX + 2 * BLOCK;
        if self.out.len() < capacity {
            self.out = vec![0; capacity];
        }
        let len = pack(&mut self.out, &mut self.last_seen, self.base, chunk);
        self.base += chunk.len() as u32 + GAP;
        &self.out[..len]
    }
}

/// Decompresses a stream incrementally. It retains only the output that a later back-reference can refer to.
pub struct Decompressor<'a> {
    input: &'a [u8],
    window: Vec<u8>,
    /// Bytes at the start of the window that have been returned.
    returned: usize,
}

impl<'a> Decompressor<'a> {
    /// Starts at the beginning of a stream.
    pub fn new(input: &'a [u8]) -> Decompressor<'a> {
        Decompressor { input, window: Vec::new(), returned: 0 }
    }

    /// Fills `out` with the next bytes.
    ///
    /// # Errors
    /// If the stream is malformed or ends before `out` is full.
    pub fn fill(&mut self, out: &mut [u8]) -> Result<(), BadLzf> {
        let obsolete = self.returned.saturating_sub(OFFSET_MAX);
        self.window.drain(..obsolete);
        let start = self.returned - obsolete;
        let end = self.returned - obsolete + out.len();
        while self.window.len() < end {
            self.input = unpack_item(self.input, &mut self.window, 0)?;
        }
        out.copy_from_slice(&self.window[start..end]);
        self.returned = end;
        Ok(())
    }

    /// Have all bytes of the stream been returned?
    pub fn is_at_end(&self) -> bool {
        self.input.is_empty() && self.returned == self.window.len()
    }
}

/// Compresses `input` into `out`, and returns the compressed length. Three-byte matches are not searched for, because
/// they save too little.
fn pack(out: &mut [u8], last_seen: &mut [u32; 1 << HASH_BITS], base: u32, input: &[u8]) -> usize {
    let mut position = 0;
    let mut literals_from = 0;
    let mut written = 0;
    while let Some(words) = array_at(input, position).map(u64::from_le_bytes) {
        let found = (0..STEP).find_map(|index| {
            let word = (words >> (8 * index)) as u32;
            let position = position + index;
            let here = base + position as u32;
            let hash = word.wrapping_mul(0x9e37_79b1) >> (32 - HASH_BITS);
            let back = (here - std::mem::replace(&mut last_seen[hash as usize], here)) as usize;
            (back <= OFFSET_MAX && array_at(input, position - back) == Some(word.to_le_bytes()))
                .then_some((index, back))
        });
        let Some((index, back)) = found else {
            position += STEP + (position - literals_from) / SKIP_BYTES;
            continue;
        };
        position += index;
        let len = match_len(input, position - back, position);
        written = write_literals(out, written, &input[literals_from..], position - literals_from);
        written = write_copy(out, written, back - 1, len);
        position += len;
        literals_from = position;
    }
    write_literals(out, written, &input[literals_from..], input.len() - literals_from)
}

/// The length of a match whose first four bytes are known to be equal.
#[inline(always)]
fn match_len(input: &[u8], from: usize, position: usize) -> usize {
    let mut len = 4;
    while let (Some(earlier), Some(later)) = (array_at(input, from + len), array_at(input, position + len)) {
        let difference = u64::from_le_bytes(earlier) ^ u64::from_le_bytes(later);
        if difference != 0 || len >= COPY_MAX {
            return COPY_MAX.min(len + difference.trailing_zeros() as usize / 8);
        }
        len += 8;
    }
    COPY_MAX.min(len + input[position + len..].iter().zip(&input[from + len..]).take_while(|(a, b)| a == b).count())
}

/// Writes the first `count` bytes of `input` as literals. Returns the new length of the stream.
#[inline(always)]
fn write_literals(out: &mut [u8], mut written: usize, input: &[u8], count: usize) -> usize {
    if let Some(block) = input.first_chunk::<BLOCK>()
        && count <= LITERALS_MAX
    {
        let item = &mut out[written..][..=BLOCK];
        item[0] = (count as u8).wrapping_sub(1);
        item[1..].copy_from_slice(block);
        return written + count + usize::from(count > 0);
    }
    for run in input[..count].chunks(LITERALS_MAX) {
        out[written] = run.len() as u8 - 1;
        out[written + 1..][..run.len()].copy_from_slice(run);
        written += 1 + run.len();
    }
    written
}

/// Writes a copy of `len` bytes from `offset` + 1 bytes back. Returns the new length of the stream.
#[inline(always)]
fn write_copy(out: &mut [u8], written: usize, offset: usize, len: usize) -> usize {
    debug_assert!(offset < OFFSET_MAX && (3..=COPY_MAX).contains(&len));
    let item = &mut out[written..][..3];
    let is_long = usize::from(len > 8);
    item[0] = ((len - 2).min(7) << 5 | offset >> 8) as u8;
    item[1] = (len as u8).wrapping_sub(9);
    item[1 + is_long] = offset as u8;
    written + 2 + is_long
}

/// Appends the decompressed stream, which must be exactly `len` bytes, to `out`. Memory grows with the actual output,
/// not with `len`. A failure may leave partial output.
pub fn decompress_to(input: &[u8], len: usize, out: &mut Vec<u8>) -> Result<(), BadLzf> {
    let begin = out.len();
    let end = begin.checked_add(len).ok_or(BadLzf)?;
    let mut rest = input;
    while !rest.is_empty() && out.len() <= end {
        let done = out.len();
        if end - done > BLOCK {
            out.resize(end.min(done + GROWTH_BYTES), 0);
            let written = unpack_blocks(&mut rest, &mut out[begin..], done - begin);
            out.truncate(begin + written);
        }
        if !rest.is_empty() {
            rest = unpack_item(rest, out, begin)?;
        }
    }
    if out.len() == end { Ok(()) } else { Err(BadLzf) }
}

/// Decompresses items from `input` to `out[written..]`, and advances `input` past them. Stops at an item that is
/// malformed or does not fit. Returns the new value of `written`.
pub(super) fn unpack_blocks(input: &mut &[u8], out: &mut [u8], mut written: usize) -> usize {
    let mut rest = *input;
    while let [control, second, third, ..] = *rest {
        let control = usize::from(control);
        if control < LITERALS_MAX {
            let source = &rest[1..];
            let target = &mut out[written..];
            match source.len().min(target.len()) {
                BLOCK.. => target[..BLOCK].copy_from_slice(&source[..BLOCK]),
                available if control < available => target[..=control].copy_from_slice(&source[..=control]),
                _ => break,
            }
            written = written + control + 1;
            rest = &rest[control + 2..];
            continue;
        }
        let is_long = control >> 5 == 7;
        let len = (control >> 5) + 2 + usize::from(is_long) * usize::from(second);
        let back = ((control & 0x1f) << 8 | usize::from(std::hint::select_unpredictable(is_long, third, second))) + 1;
        let Some(from) = written.checked_sub(back) else { break };
        let end = written + len;
        if len <= back.min(BLOCK / 2) && written + BLOCK / 2 <= out.len() {
            out.copy_within(from..from + BLOCK / 2, written);
        } else if end <= out.len() {
            while written < end {
                let count = (written - from).min(end - written);
                out.copy_within(from..from + count, written);
                written += count;
            }
        } else {
            break;
        }
        written = end;
        rest = &rest[2 + usize::from(is_long)..];
    }
    *input = rest;
    written
}

/// Decompresses the first item of `input`, appends it to `out`, and returns the remaining input. A back-reference may
/// refer only to `out[begin..]`.
#[inline]
pub(super) fn unpack_item<'a>(input: &'a [u8], out: &mut Vec<u8>, begin: usize) -> Result<&'a [u8], BadLzf> {
    let (&control, tail) = input.split_first().ok_or(BadLzf)?;
    let control = usize::from(control);
    if control < LITERALS_MAX {
        let (literals, rest) = tail.split_at_checked(control + 1).ok_or(BadLzf)?;
        out.extend_from_slice(literals);
        return Ok(rest);
    }
    let (copy_len, low, rest) = match (control >> 5, tail) {
        (7, [more, low, rest @ ..]) => (*more as usize + 9, *low, rest),
        (short @ 1..7, [low, rest @ ..]) => (short + 2, *low, rest),
        _ => return Err(BadLzf),
    };
    let back = ((control & 0x1f) << 8 | low as usize) + 1;
    let from = out.len().checked_sub(back).filter(|&from| from >= begin).ok_or(BadLzf)?;
    // A back-reference that overlaps its own output repeats a pattern. Each iteration doubles the number of bytes that
    // can be copied at once.
    let end = out.len() + copy_len;
    while out.len() < end {
        out.extend_from_within(from..out.len().min(from + end - out.len()));
    }
    Ok(rest)
}

#[inline(always)]
fn array_at<const N: usize>(input: &[u8], at: usize) -> Option<[u8; N]> {
    input.get(at..at + N)?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decompress(input: &[u8], len: usize) -> Result<Vec<u8>, BadLzf> {
        let mut out = Vec::new();
        decompress_to(input, len, &mut out).map(|()| out)
    }
    use crate::base::rng::Rng;

    #[test]
    fn random_inputs_round_trip() {
        let mut rng = Rng::new(5);
        for round in 0..3000 {
            let letters = 1 + rng.below(if round % 2 == 0 { 4 } else { 256 });
            let mut input: Vec<u8> = (0..rng.below(2000)).map(|_| rng.below(letters) as u8).collect();
            if round % 50 == 0 {
                let copy = input.clone();
                input.extend((0..9000).map(|_| rng.next_u64() as u8));
                input.extend_from_slice(&copy);
            }
            if let Some(packed) = compress(&input, usize::MAX) {
                assert_eq!(decompress(&packed, input.len()).as_deref(), Ok(input.as_slice()));
                assert_eq!(decompress(&packed, input.len() + 1), Err(BadLzf));
                assert_eq!(decompress(&packed, input.len() - 1), Err(BadLzf));
                assert!(compress(&input, packed.len()).is_some() && compress(&input, packed.len() - 1).is_none());
            }
        }
        let zeros = vec![0; 100_000];
        assert!(compress(&zeros, 2000).is_some());
        assert_eq!(compress(b"abc", 100), None);
    }

    #[test]
    fn malformed_streams_are_refused() {
        let mut rng = Rng::new(6);
        for _ in 0..20_000 {
            let input: Vec<u8> = (0..rng.below(40)).map(|_| rng.next_u64() as u8).collect();
            let len = rng.below(600) as usize;
            if let Ok(out) = decompress(&input, len) {
                assert_eq!(out.len(), len);
            }
        }
        assert_eq!(decompress(&[0x20, 0x00], 3), Err(BadLzf));
        assert_eq!(decompress(&[0x05, b'a'], 6), Err(BadLzf));
        assert_eq!(decompress(b"", usize::MAX), Err(BadLzf));
    }
}
