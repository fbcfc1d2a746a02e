//! A run of samples in the order of their times, in the byte format of RedisTimeSeries.
//!
//! An uncompressed sample is its time and its value, 64 bits each. A compressed chunk is a Gorilla stream, lowest bit
//! first, that starts at the second sample:
//!
//! ```text
//! time:  0                         the delta repeats
//!        1{n} 0, or 1{6}; change   the delta changes by a signed number of CHANGE_BITS[n] bits
//! value: 0                         the value repeats
//!        1 0 xor                   the XOR with the previous value, in the previous window
//!        1 1 leading:5 len-1:6 xor the same in a new window
//! ```

use crate::Sample;

const CHANGE_BITS: [u32; 7] = [0, 5, 8, 11, 15, 32, 64];

/// How a series stores its samples.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encoding {
    Compressed,
    Uncompressed,
}

/// Samples with increasing times.
#[derive(Clone, Debug)]
pub struct Chunk {
    /// Whole 64-bit words, which are zero after `end.bits`. It grows with the samples.
    pub(crate) data: Box<[u8]>,
    pub(crate) first: Sample,
    pub(crate) end: Position,
    pub(crate) count: u32,
    pub(crate) encoding: Encoding,
}

/// The state of the encoder or decoder after a sample.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Position {
    pub(crate) sample: Sample,
    pub(crate) delta: u64,
    pub(crate) bits: u32,
    /// The zeros around the window of the XOR. Their sum is at most 64.
    pub(crate) leading: u8,
    pub(crate) trailing: u8,
}

impl Encoding {
    pub fn name(self) -> &'static str {
        if self == Encoding::Compressed { "compressed" } else { "uncompressed" }
    }

    pub fn parse(word: &[u8]) -> Option<Encoding> {
        [Encoding::Compressed, Encoding::Uncompressed]
            .into_iter()
            .find(|it| word.eq_ignore_ascii_case(it.name().as_bytes()))
    }
}

impl Chunk {
    pub(crate) fn new(encoding: Encoding) -> Chunk {
        let first = Sample::default();
        Chunk { data: Box::default(), first, end: Position::at(first), count: 0, encoding }
    }

    /// A chunk of any size with these samples, whose times must increase.
    pub(crate) fn of(encoding: Encoding, samples: &[Sample]) -> Chunk {
        let mut chunk = Chunk::new(encoding);
        for sample in samples {
            chunk.push(*sample, usize::MAX);
        }
        chunk.resize(chunk.used_bytes());
        chunk
    }

    /// Checks serialized samples. `first` matters only if they are compressed. None if they are malformed.
    pub(crate) fn load(encoding: Encoding, first: Sample, count: u32, data: &[u8]) -> Option<Chunk> {
        let mut chunk = Chunk::new(encoding);
        let bits_max = u32::try_from(data.len() * 8).ok()?;
        chunk.end = Position::at(first);
        for index in 0..count {
            let previous = chunk.end.sample.time;
            chunk.end.advance(encoding, data, index);
            if index == 0 {
                chunk.first = chunk.end.sample;
            } else if chunk.end.sample.time <= previous {
                return None;
            }
            if chunk.end.bits > bits_max {
                return None;
            }
        }
        let bytes = chunk.end.bits.div_ceil(8) as usize;
        let spare_bits = chunk.end.bits.wrapping_neg() % 8;
        chunk.count = count;
        chunk.resize(chunk.used_bytes());
        chunk.data[..bytes].copy_from_slice(&data[..bytes]);
        if spare_bits > 0 {
            chunk.data[bytes - 1] &= 0xff >> spare_bits;
        }
        Some(chunk)
    }

    pub fn count(&self) -> usize {
        self.count as usize
    }

    /// The times of the first and the last sample.
    pub fn span(&self) -> Option<(u64, u64)> {
        (self.count > 0).then_some((self.first.time, self.end.sample.time))
    }

    pub fn used_bytes(&self) -> usize {
        self.end.bits.div_ceil(64) as usize * 8
    }

    /// Appends a sample that is later than all others. Returns false if the chunk would exceed `bytes_max`.
    #[inline]
    pub(crate) fn push(&mut self, sample: Sample, bytes_max: usize) -> bool {
        let mut end = Position { sample, ..self.end };
        let fields = match self.encoding {
            Encoding::Uncompressed => [(sample.time, 64), (sample.value.to_bits(), 64), (0, 0), (0, 0)],
            Encoding::Compressed if self.count == 0 => [(0, 0); 4],
            Encoding::Compressed => end.encode(self.end.sample),
        };
        let bytes = (end.bits + fields.iter().map(|field| field.1).sum::<u32>()).div_ceil(64) as usize * 8;
        if bytes > bytes_max {
            return false;
        }
        if bytes > self.data.len() {
            self.resize(bytes.next_power_of_two().max(32).min(bytes_max));
        }
        let words = self.data.as_chunks_mut::<8>().0;
        for (field, len) in fields.into_iter().filter(|field| field.1 > 0) {
            let index = end.bits as usize / 64;
            let offset = end.bits % 64;
            words[index] = (u64::from_le_bytes(words[index]) | field << offset).to_le_bytes();
            if offset + len > 64 {
                words[index + 1] = (field >> (64 - offset)).to_le_bytes();
            }
            end.bits += len;
        }
        if self.count == 0 {
            self.first = sample;
        }
        self.end = end;
        self.count += 1;
        true
    }

    /// Appends the samples from `from` to `to`, inclusive, to `out`.
    pub(crate) fn decode(&self, from: u64, to: u64, out: &mut Vec<Sample>) {
        let data = &*self.data;
        let mut position = Position::at(self.first);
        let is_early = |sample: &Sample| sample.time < from;
        let is_due = |sample: &Sample| sample.time <= to;
        out.reserve(self.count());
        if self.encoding == Encoding::Uncompressed || self.count == 0 {
            let samples = (0..self.count).map(|index| position.advance(self.encoding, data, index));
            return out.extend(samples.skip_while(is_early).take_while(is_due));
        }
        let mut mask = 0;
        let mut len = 1;
        // Most samples keep both the delta and the window. Whether the value repeats is unpredictable, so that needs no
        // branch here.
        let rest = (1..self.count).map(
            #[inline(always)]
            move |_| {
                let bytes = bytes_at(data, position.bits);
                let offset = position.bits % 8;
                let tags = bytes as u64 >> offset;
                if tags & 1 == 0 && tags & 0b110 != 0b110 {
                    let changes = (tags >> 1 & 1).wrapping_neg();
                    let xor = ((bytes >> (offset + 3)) as u64) << (position.trailing & 63) & mask & changes;
                    position.sample.time = position.sample.time.wrapping_add(position.delta);
                    position.sample.value = f64::from_bits(position.sample.value.to_bits() ^ xor);
                    position.bits += 2 + (len & changes as u32);
                } else {
                    position.decompress(data);
                    mask = low_bits(position.window()) << position.trailing;
                    len = 1 + position.window();
                }
                position.sample
            },
        );
        out.extend(Some(self.first).filter(|first| !is_early(first) && is_due(first)));
        if !is_early(&self.first) && is_due(&self.end.sample) {
            out.extend(rest);
        } else {
            for sample in rest.take_while(is_due).filter(|sample| !is_early(sample)) {
                out.push(sample);
            }
        }
    }

    pub(crate) fn samples(&self) -> Vec<Sample> {
        let mut samples = Vec::new();
        self.decode(0, u64::MAX, &mut samples);
        samples
    }

    fn resize(&mut self, bytes: usize) {
        let mut data = std::mem::take(&mut self.data).into_vec();
        data.reserve_exact(bytes.saturating_sub(data.len()));
        data.resize(bytes, 0);
        self.data = data.into_boxed_slice();
    }
}

impl Position {
    fn at(sample: Sample) -> Position {
        Position { sample, delta: 0, bits: 0, leading: 32, trailing: 32 }
    }

    /// The bit fields, with their lengths, that lead from `previous` to this position's sample.
    #[inline]
    fn encode(&mut self, previous: Sample) -> [(u64, u32); 4] {
        let delta = self.sample.time.wrapping_sub(previous.time);
        let change = delta.wrapping_sub(std::mem::replace(&mut self.delta, delta)) as i64;
        let needed = if change == 0 { 0 } else { 65 - (change ^ change >> 63).leading_zeros() };
        let ones = CHANGE_BITS.iter().filter(|bits| **bits < needed).count();
        let tag = ((1 << ones) - 1, (ones as u32 + 1).min(6));
        let change = change as u64 & low_bits(CHANGE_BITS[ones]);
        let xor = self.sample.value.to_bits() ^ previous.value.to_bits();
        if xor == 0 {
            return [tag, (change, CHANGE_BITS[ones]), (0, 1), (0, 0)];
        }
        let leading = xor.leading_zeros().min(31) as u8;
        let trailing = xor.trailing_zeros() as u8;
        let len = u32::from(64 - leading - trailing);
        let header = if leading >= self.leading && trailing >= self.trailing && self.window() < len + 11 {
            (0b01, 2)
        } else {
            self.leading = leading;
            self.trailing = trailing;
            (0b11 | u64::from(leading) << 2 | u64::from(len - 1) << 7, 13)
        };
        [tag, (change, CHANGE_BITS[ones]), header, (xor >> self.trailing, self.window())]
    }

    /// Moves to the sample with this index, which is the next one. Any data is safe to decode.
    #[inline]
    fn advance(&mut self, encoding: Encoding, data: &[u8], index: u32) -> Sample {
        if encoding == Encoding::Uncompressed {
            self.sample = Sample { time: read(data, self.bits), value: f64::from_bits(read(data, self.bits + 64)) };
            self.bits += 128;
        } else if index > 0 {
            self.decompress(data);
        }
        self.sample
    }

    #[inline(always)]
    fn decompress(&mut self, data: &[u8]) {
        let mut word = peek(data, self.bits);
        if word & 1 == 0 {
            word >>= 1;
            self.bits += 1;
        } else {
            let ones = word.trailing_ones().min(6);
            let tag_bits = (ones + 1).min(6);
            let unused = 64 - CHANGE_BITS[ones as usize];
            let change = (read(data, self.bits + tag_bits) << unused) as i64 >> unused;
            self.delta = self.delta.wrapping_add(change as u64);
            self.bits = self.bits + tag_bits + 64 - unused;
            word = peek(data, self.bits);
        }
        self.sample.time = self.sample.time.wrapping_add(self.delta);
        if word & 1 == 0 {
            self.bits += 1;
            return;
        }
        if word & 2 != 0 {
            self.leading = (word >> 2 & 31) as u8;
            self.trailing = (64 - self.leading).saturating_sub((word >> 7 & 63) as u8 + 1);
            self.bits += 11;
        }
        let xor = (read(data, self.bits + 2) & low_bits(self.window())) << self.trailing;
        self.bits += 2 + self.window();
        self.sample.value = f64::from_bits(self.sample.value.to_bits() ^ xor);
    }

    #[inline]
    fn window(&self) -> u32 {
        u32::from(64 - self.leading - self.trailing)
    }
}

/// At least 57 bits, from this position on. The data is followed by zeros.
#[inline(always)]
fn peek(data: &[u8], bit: u32) -> u64 {
    bytes_at(data, bit) as u64 >> (bit % 8)
}

/// Like `peek`, for 64 bits.
#[inline(always)]
fn read(data: &[u8], bit: u32) -> u64 {
    (bytes_at(data, bit) >> (bit % 8)) as u64
}

#[inline(always)]
fn bytes_at(data: &[u8], bit: u32) -> u128 {
    let start = bit as usize / 8;
    match data.get(start..start + 16).and_then(|bytes| bytes.try_into().ok()) {
        Some(bytes) => u128::from_le_bytes(bytes),
        None => padded(data, start),
    }
}

#[cold]
fn padded(data: &[u8], start: usize) -> u128 {
    data.iter().skip(start).rev().fold(0, |word, byte| word << 8 | u128::from(*byte))
}

#[inline]
fn low_bits(bits: u32) -> u64 {
    u64::MAX.unbounded_shr(64 - bits)
}
