//! Loops over long byte strings, with AVX2 where the CPU has it. Each has a portable version, which is the reference of
//! its test.

/// The number of set bits.
pub(crate) fn count_ones(bytes: &[u8]) -> u64 {
    #[cfg(target_arch = "x86_64")]
    if avx2::is_available() {
        let (blocks, rest) = bytes.as_chunks();
        // SAFETY: the CPU has AVX2.
        return unsafe { avx2::count_ones(blocks) } + portable::count_ones(rest);
    }
    portable::count_ones(bytes)
}

/// Raises each of `values` to the corresponding six bits of `packed`, which start at the least significant bit.
pub(crate) fn raise_to_sixes(values: &mut [u8], packed: &[u8]) {
    #[cfg(target_arch = "x86_64")]
    if avx2::is_available() {
        // SAFETY: the CPU has AVX2.
        let done = unsafe { avx2::raise_to_sixes(values, packed) };
        return portable::raise_to_sixes(&mut values[done..], &packed[done / 4 * 3..]);
    }
    portable::raise_to_sixes(values, packed);
}

/// Stores `values`, which are below 64, in six bits each. The layout is the one that `raise_to_sixes` reads. The number
/// of values must be a multiple of eight.
pub(crate) fn pack_sixes(packed: &mut [u8], values: &[u8]) {
    #[cfg(target_arch = "x86_64")]
    if avx2::is_available() {
        // SAFETY: the CPU has AVX2.
        let done = unsafe { avx2::pack_sixes(packed, values) };
        portable::pack_sixes(&mut packed[done / 4 * 3..], &values[done..]);
        return;
    }
    portable::pack_sixes(packed, values);
}

/// How often each value of the low six bits occurs.
pub(crate) fn histogram(values: &[u8]) -> [u32; 64] {
    #[cfg(target_arch = "x86_64")]
    if let (blocks, []) = values.as_chunks()
        && avx2::is_available()
    {
        // SAFETY: the CPU has AVX2.
        return unsafe { avx2::histogram(blocks) };
    }
    portable::histogram(values)
}

/// Replaces each byte of `target` by `combine` of it and the corresponding byte of `source`, as far as both reach.
#[inline]
pub(crate) fn combine_bytes(target: &mut [u8], source: &[u8], combine: impl Fn(u8, u8) -> u8) {
    #[cfg(target_arch = "x86_64")]
    if avx2::is_available() {
        // SAFETY: the CPU has AVX2.
        return unsafe { avx2::combine_bytes(target, source, combine) };
    }
    portable::combine_bytes(target, source, combine);
}

/// Bit `i` of the result is set if `words[i]` equals `wanted`. SSE2 suffices, which every x86-64 CPU has.
#[inline]
pub(crate) fn equal_words(words: &[[u8; 4]; 16], wanted: u32) -> u32 {
    #[cfg(target_arch = "x86_64")]
    // SAFETY: the CPU has SSE2. Both types consist of 64 bytes, for which every value is valid.
    unsafe {
        use std::arch::x86_64::*;
        let fours = std::mem::transmute::<[[u8; 4]; 16], [__m128i; 4]>(*words);
        let equal = |index: usize| _mm_cmpeq_epi32(fours[index], _mm_set1_epi32(wanted as i32));
        _mm_movemask_epi8(_mm_packs_epi16(_mm_packs_epi32(equal(0), equal(1)), _mm_packs_epi32(equal(2), equal(3))))
            as u32
    }
    #[cfg(not(target_arch = "x86_64"))]
    portable::equal_words(words, wanted)
}

mod portable {
    #[cfg(any(test, not(target_arch = "x86_64")))]
    pub(super) fn equal_words(words: &[[u8; 4]; 16], wanted: u32) -> u32 {
        words.iter().rev().fold(0, |mask, word| mask << 1 | u32::from(u32::from_le_bytes(*word) == wanted))
    }

    pub(super) fn count_ones(bytes: &[u8]) -> u64 {
        let (words, rest) = bytes.as_chunks();
        let words = words.iter().map(|word| u64::from_ne_bytes(*word).count_ones());
        words.chain(rest.iter().map(|byte| byte.count_ones())).map(u64::from).sum()
    }

    pub(super) fn raise_to_sixes(values: &mut [u8], packed: &[u8]) {
        for (four, &[a, b, c]) in values.as_chunks_mut::<4>().0.iter_mut().zip(packed.as_chunks().0) {
            for (value, other) in four.iter_mut().zip([a, a >> 6 | b << 2, b >> 4 | c << 4, c >> 2]) {
                *value = (other & 63).max(*value);
            }
        }
    }

    pub(super) fn pack_sixes(packed: &mut [u8], values: &[u8]) {
        for (six, eight) in packed.as_chunks_mut::<6>().0.iter_mut().zip(values.as_chunks().0) {
            // Close the gaps within pairs of values, then within fours, then between the halves.
            let ones = u64::from_le_bytes(*eight);
            let pairs = ones & 0x003f_003f_003f_003f | ones >> 2 & 0x0fc0_0fc0_0fc0_0fc0;
            let fours = pairs & 0x0000_0fff_0000_0fff | pairs >> 4 & 0x00ff_f000_00ff_f000;
            six.copy_from_slice(&(fours & 0xff_ffff | fours >> 32 << 24).to_le_bytes()[..6]);
        }
    }

    pub(super) fn histogram(values: &[u8]) -> [u32; 64] {
        // Separate counters keep equal neighbors from waiting for each other's stores.
        let mut counts = [[0; 64]; 4];
        for (index, value) in values.iter().enumerate() {
            counts[index % 4][usize::from(value & 63)] += 1;
        }
        std::array::from_fn(|value| counts.iter().map(|counts| counts[value]).sum())
    }

    #[inline(always)]
    pub(super) fn combine_bytes(target: &mut [u8], source: &[u8], combine: impl Fn(u8, u8) -> u8) {
        for (byte, other) in target.iter_mut().zip(source) {
            *byte = combine(*byte, *other);
        }
    }
}

#[cfg(target_arch = "x86_64")]
mod avx2 {
    use std::arch::x86_64::*;

    type Block = [u8; 32];

    pub(super) fn is_available() -> bool {
        is_x86_feature_detected!("avx2")
    }

    #[target_feature(enable = "avx2")]
    pub(super) fn count_ones(blocks: &[Block]) -> u64 {
        let table = load(&std::array::from_fn(|nibble| (nibble % 16).count_ones() as u8));
        let low = _mm256_set1_epi8(15);
        let count = |bits: __m256i| {
            let lows = _mm256_shuffle_epi8(table, _mm256_and_si256(bits, low));
            let highs = _mm256_shuffle_epi8(table, _mm256_and_si256(_mm256_srli_epi16::<4>(bits), low));
            _mm256_add_epi8(lows, highs)
        };
        // A carry-save adder (Harley and Seal): adds `a` and `b` to `digit` in each bit position, and returns the carry.
        let add = |digit: &mut __m256i, a: __m256i, b: __m256i| {
            let odd = _mm256_xor_si256(a, b);
            let carry = _mm256_or_si256(_mm256_and_si256(a, b), _mm256_and_si256(odd, *digit));
            *digit = _mm256_xor_si256(odd, *digit);
            carry
        };
        let [mut ones, mut twos, mut fours] = [_mm256_setzero_si256(); 3];
        let (octets, rest) = blocks.as_chunks::<8>();
        let mut total = 0;
        // An octet adds at most 8 to each byte of `eights`.
        for group in octets.chunks(31) {
            let mut eights = _mm256_setzero_si256();
            for [a, b, c, d, e, f, g, h] in group {
                let ab = add(&mut ones, load(a), load(b));
                let cd = add(&mut ones, load(c), load(d));
                let ef = add(&mut ones, load(e), load(f));
                let gh = add(&mut ones, load(g), load(h));
                let first = add(&mut twos, ab, cd);
                let second = add(&mut twos, ef, gh);
                eights = _mm256_add_epi8(eights, count(add(&mut fours, first, second)));
            }
            total += 8 * sum(eights);
        }
        let rest: u64 = rest.iter().map(|block| sum(count(load(block)))).sum();
        total + 4 * sum(count(fours)) + 2 * sum(count(twos)) + sum(count(ones)) + rest
    }

    /// Returns the number of values that it has handled.
    #[target_feature(enable = "avx2")]
    pub(super) fn raise_to_sixes(values: &mut [u8], packed: &[u8]) -> usize {
        // Each lane of 16 bits gets the two bytes that hold a pair of values. The vector's low half is loaded from the
        // first 16 of 24 bytes, and its high half from the last 16.
        let lanes = load(&[
            0, 1, 1, 2, 3, 4, 4, 5, 6, 7, 7, 8, 9, 10, 10, 11, // the low half
            4, 5, 5, 6, 7, 8, 8, 9, 10, 11, 11, 12, 13, 14, 14, 15, // the high half
        ]);
        // Pairs start alternately at bit 0 and at bit 4. Multiplying by 16 and by 1 makes them all start at bit 4.
        let factors = _mm256_set1_epi32(1 << 16 | 16);
        let mut done = 0;
        for (block, source) in values.as_chunks_mut().0.iter_mut().zip(packed.as_chunks::<24>().0) {
            // SAFETY: both loads read 16 bytes within `source`, and need no alignment.
            let bytes = unsafe { _mm256_loadu2_m128i(source[8..].as_ptr().cast(), source.as_ptr().cast()) };
            let pairs = _mm256_mullo_epi16(_mm256_shuffle_epi8(bytes, lanes), factors);
            let firsts = _mm256_and_si256(_mm256_srli_epi16::<4>(pairs), _mm256_set1_epi16(63));
            let seconds = _mm256_and_si256(_mm256_srli_epi16::<2>(pairs), _mm256_set1_epi16(63 << 8));
            let raised = _mm256_max_epu8(load(block), _mm256_or_si256(firsts, seconds));
            // SAFETY: both types consist of 32 bytes, for which every value is valid.
            *block = unsafe { std::mem::transmute::<__m256i, Block>(raised) };
            done += block.len();
        }
        done
    }

    /// Returns the number of values that it has handled. It may overwrite eight bytes beyond them.
    #[target_feature(enable = "avx2")]
    pub(super) fn pack_sixes(packed: &mut [u8], values: &[u8]) -> usize {
        // These select the three low bytes of each lane of 32 bits, and then the twelve low bytes of each half.
        let lanes = load(&std::array::from_fn(|index| (index % 16 / 3 * 4 + index % 16 % 3) as u8));
        let halves = _mm256_setr_epi32(0, 1, 2, 4, 5, 6, 0, 0);
        let mut done = 0;
        for block in values.as_chunks().0 {
            let Some(target) = packed[done / 4 * 3..].first_chunk_mut() else { break };
            // Each multiply-add joins two neighbors: first as `a + 64 * b`, and then as `a + 4096 * b`.
            let pairs = _mm256_maddubs_epi16(load(block), _mm256_set1_epi16(64 << 8 | 1));
            let fours = _mm256_madd_epi16(pairs, _mm256_set1_epi32(4096 << 16 | 1));
            let joined = _mm256_permutevar8x32_epi32(_mm256_shuffle_epi8(fours, lanes), halves);
            // SAFETY: both types consist of 32 bytes, for which every value is valid.
            *target = unsafe { std::mem::transmute::<__m256i, Block>(joined) };
            done += block.len();
        }
        done
    }

    /// Counts one value after another, until all are found. The registers of a HyperLogLog are small.
    #[target_feature(enable = "avx2")]
    pub(super) fn histogram(blocks: &[Block]) -> [u32; 64] {
        let mut histogram = [0; 64];
        for group in blocks.chunks(128) {
            let mut left = 32 * group.len() as u64;
            for (value, total) in histogram.iter_mut().enumerate() {
                let wanted = _mm256_set1_epi8(value as i8);
                let mut counts = _mm256_setzero_si256();
                for block in group {
                    let six = _mm256_and_si256(load(block), _mm256_set1_epi8(63));
                    counts = _mm256_sub_epi8(counts, _mm256_cmpeq_epi8(six, wanted));
                }
                let count = sum(counts);
                *total += count as u32;
                left -= count;
                if left == 0 {
                    break;
                }
            }
        }
        histogram
    }

    /// The compiler vectorizes the portable loop.
    #[target_feature(enable = "avx2")]
    pub(super) fn combine_bytes(target: &mut [u8], source: &[u8], combine: impl Fn(u8, u8) -> u8) {
        super::portable::combine_bytes(target, source, combine);
    }

    #[inline(always)]
    fn load(block: &Block) -> __m256i {
        // SAFETY: both types consist of 32 bytes, for which every value is valid.
        unsafe { std::mem::transmute(*block) }
    }

    /// The sum of the bytes.
    #[inline]
    #[target_feature(enable = "avx2")]
    fn sum(bytes: __m256i) -> u64 {
        // SAFETY: as in `load`.
        let sums: [u64; 4] = unsafe { std::mem::transmute(_mm256_sad_epu8(bytes, _mm256_setzero_si256())) };
        sums.iter().sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::Rng;

    #[test]
    #[cfg_attr(miri, ignore = "slow")]
    fn vector_instructions_agree_with_the_portable_loops() {
        let mut rng = Rng::new(1);
        for (len, set) in (0..200).chain([992, 4096, 16_384]).flat_map(|len| [(len, 0), (len, 0xff)]) {
            let bytes: Vec<u8> = (0..len).map(|_| rng.next_u64() as u8 | set).collect();
            assert_eq!(count_ones(&bytes), portable::count_ones(&bytes), "{len}");
            assert_eq!(histogram(&bytes), portable::histogram(&bytes), "{len}");
            let mut values: Vec<u8> = (0..len / 3 * 4).map(|_| rng.below(64) as u8).collect();
            let mut expected = values.clone();
            raise_to_sixes(&mut values, &bytes);
            combine_bytes(&mut values, &bytes, |a, b| a ^ b);
            portable::raise_to_sixes(&mut expected, &bytes);
            portable::combine_bytes(&mut expected, &bytes, |a, b| a ^ b);
            assert_eq!(values, expected, "{len}");
        }
    }

    #[test]
    fn equal_words_agrees_with_the_portable_version() {
        for mask in (0..1 << 16).step_by(251) {
            let words = std::array::from_fn(|index| if mask >> index & 1 == 1 { [1, 2, 3, 200] } else { [1, 2, 3, 4] });
            assert_eq!((equal_words(&words, 0xc803_0201), portable::equal_words(&words, 0xc803_0201)), (mask, mask));
        }
    }

    #[test]
    fn packed_values_are_read_back() {
        let mut rng = Rng::new(2);
        for len in (0..200).step_by(8) {
            let values: Vec<u8> = (0..len).map(|_| rng.below(64) as u8).collect();
            let mut packed = vec![0xff; len / 4 * 3];
            pack_sixes(&mut packed, &values);
            let mut read = vec![0; len];
            portable::raise_to_sixes(&mut read, &packed);
            assert_eq!(read, values);
        }
    }
}
