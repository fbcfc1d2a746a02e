//! Distance functions for stored vectors. Each has a portable version and an AVX2 version, selected at run time. The
//! compiler vectorizes the portable versions with the architecture's baseline instructions: SSE2 or NEON.

use super::halves::{self, Half, Halves};

/// How the components of vectors are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Quantization {
    /// Four-byte floats, split into upper and lower 16-bit halves.
    F32 = 0,
    /// Each component is one byte, in units of 1/127 of the vector's largest magnitude.
    Int8 = 1,
    /// One bit per component: its sign.
    Binary = 2,
}

/// The product of two quantized vectors: the dot product for bytes, the Hamming distance for bits.
pub(super) type Product = fn(&[u8], &[u8]) -> f32;
/// The dot product of two vectors of floats, or the sum of their squared differences.
pub(super) type FloatProduct = fn(&[u8], Halves<'_>) -> f32;

/// Approximate products of one vector with several others, from the upper 16 bits of their floats.
pub(super) type GroupProduct = fn(&[u8], &[&[Half]; GROUP]) -> [f32; GROUP];
/// The number of vectors that a `GroupProduct` compares at once. They share the call overhead and the decoding of the
/// first vector.
pub(super) const GROUP: usize = 4;

/// Values of the `IS_EXACT` parameter, which selects whether a distance function reads the lower 16 bits of the second
/// vector's floats.
const EXACT: bool = true;
const ROUGH: bool = false;
/// Values of the `IS_SQUARES` parameter, which selects whether a distance function sums squared differences or
/// products.
const SQUARES: bool = true;
const PRODUCTS: bool = false;

impl Quantization {
    /// Bytes of a vector of this many components.
    pub(crate) fn bytes(self, dim: usize) -> usize {
        match self {
            Quantization::F32 => dim * 4,
            Quantization::Int8 => dim,
            Quantization::Binary => dim.div_ceil(64) * 8,
        }
    }
}

/// The fastest function for `Quantization::Int8`.
pub(super) fn int8_product() -> Product {
    #[cfg(target_arch = "x86_64")]
    if avx2::is_there() {
        return avx2::int8s;
    }
    int8s
}

/// The fastest function for `Quantization::Binary`.
pub(super) fn bit_product() -> Product {
    #[cfg(target_arch = "x86_64")]
    if avx2::is_there() {
        return avx2::bits;
    }
    bits
}

/// The fastest dot product functions for floats: an exact one, and an approximate (*rough*) one that reads only the
/// upper 16 bits of the second vector's components, with an error of at most `halves::ROUGH_ERROR`.
pub(super) fn dot_products() -> (FloatProduct, FloatProduct) {
    #[cfg(target_arch = "x86_64")]
    if avx2::is_there() {
        return (avx2::f32s::<EXACT, PRODUCTS>, avx2::f32s::<ROUGH, PRODUCTS>);
    }
    (f32s::<EXACT, PRODUCTS>, f32s::<ROUGH, PRODUCTS>)
}

/// The fastest functions that sum the squared differences of floats: the exact function, and the rough function, which
/// reads only the upper halves of the second vector.
pub(super) fn squared_differences() -> (FloatProduct, FloatProduct) {
    #[cfg(target_arch = "x86_64")]
    if avx2::is_there() {
        return (avx2::f32s::<EXACT, SQUARES>, avx2::f32s::<ROUGH, SQUARES>);
    }
    (f32s::<EXACT, SQUARES>, f32s::<ROUGH, SQUARES>)
}

/// The approximate function of `dot_products`, applied to a group of vectors at once.
pub(super) fn group_dot_products() -> GroupProduct {
    group_product::<PRODUCTS>()
}

/// The approximate function of `squared_differences`, applied to a group of vectors at once.
pub(super) fn group_squared_differences() -> GroupProduct {
    group_product::<SQUARES>()
}

fn group_product<const IS_SQUARES: bool>() -> GroupProduct {
    #[cfg(target_arch = "x86_64")]
    if avx2::is_there() {
        return avx2::group::<IS_SQUARES>;
    }
    |a, group| group.map(|b| f32s::<ROUGH, IS_SQUARES>(a, (b, b)))
}

/// The value that the approximate functions assume for the lower 16 bits of a float. For squared differences, `MIDDLE`
/// would turn the difference of two zeros into a subnormal number, which some CPUs multiply slowly.
const fn assumed_lower(is_squares: bool) -> u16 {
    if is_squares { 0 } else { halves::MIDDLE }
}

fn f32s<const IS_EXACT: bool, const IS_SQUARES: bool>(a: &[u8], b: Halves<'_>) -> f32 {
    f32s_from::<IS_EXACT, IS_SQUARES>(a, b, 0)
}

/// The product of the components from `first` on.
fn f32s_from<const IS_EXACT: bool, const IS_SQUARES: bool>(a: &[u8], b: Halves<'_>, first: usize) -> f32 {
    const LANES: usize = 8;
    let a = halves::of(a);
    let parts = [a.0, a.1, b.0, b.1].map(|part| part[first..].as_chunks::<LANES>());
    let product = |[a_upper, a_lower, b_upper, b_lower]: [[u8; 2]; 4]| {
        let b_lower = if IS_EXACT { b_lower } else { assumed_lower(IS_SQUARES).to_le_bytes() };
        let a = halves::join(a_upper, a_lower);
        let b = halves::join(b_upper, b_lower);
        if IS_SQUARES { (a - b) * (a - b) } else { a * b }
    };
    let mut sums = [0.0; LANES];
    for run in 0..parts[0].0.len() {
        let runs = parts.map(|(runs, _)| &runs[run]);
        for (lane, sum) in sums.iter_mut().enumerate() {
            *sum += product(runs.map(|run| run[lane]));
        }
    }
    let rest: f32 = (0..parts[0].1.len()).map(|at| product(parts.map(|(_, rest)| rest[at]))).sum();
    sums.iter().sum::<f32>() + rest
}

fn int8s(a: &[u8], b: &[u8]) -> f32 {
    let product = |(a, b): (&u8, &u8)| i32::from(i16::from(*a as i8) * i16::from(*b as i8));
    a.iter().zip(b).map(product).sum::<i32>() as f32
}

fn bits(a: &[u8], b: &[u8]) -> f32 {
    let differing = |(a, b): (&[u8; 8], &[u8; 8])| (u64::from_le_bytes(*a) ^ u64::from_le_bytes(*b)).count_ones();
    a.as_chunks().0.iter().zip(b.as_chunks().0).map(differing).sum::<u32>() as f32
}

#[cfg(target_arch = "x86_64")]
mod avx2 {
    use std::arch::x86_64::*;

    use super::{GROUP, Half, Halves, assumed_lower, halves};

    pub(crate) fn is_there() -> bool {
        is_x86_feature_detected!("avx2") && is_x86_feature_detected!("fma") && is_x86_feature_detected!("popcnt")
    }

    pub(crate) fn f32s<const IS_EXACT: bool, const IS_SQUARES: bool>(a: &[u8], b: Halves<'_>) -> f32 {
        // SAFETY: the parent module selects this function only if the CPU has AVX2 and FMA.
        unsafe { f32s_avx2::<IS_EXACT, IS_SQUARES>(a, b) }
    }

    pub(crate) fn group<const IS_SQUARES: bool>(a: &[u8], group: &[&[Half]; GROUP]) -> [f32; GROUP] {
        // SAFETY: as above.
        unsafe { group_avx2::<IS_SQUARES>(a, group) }
    }

    pub(crate) fn int8s(a: &[u8], b: &[u8]) -> f32 {
        // SAFETY: as above.
        unsafe { int8s_avx2(a, b) }
    }

    pub(crate) fn bits(a: &[u8], b: &[u8]) -> f32 {
        // SAFETY: the parent module selects this function only if the CPU has POPCNT.
        unsafe { bits_popcnt(a, b) }
    }

    #[target_feature(enable = "avx2,fma")]
    fn f32s_avx2<const IS_EXACT: bool, const IS_SQUARES: bool>(a: &[u8], b: Halves<'_>) -> f32 {
        const STEP: usize = 32;
        let mut sums = [_mm256_setzero_ps(); 4];
        let (a_uppers, a_lowers) = halves::of(a);
        let (b_uppers, b_lowers) = b;
        let a_runs = a_uppers.as_chunks::<STEP>().0.iter().zip(a_lowers.as_chunks::<STEP>().0);
        let b_runs = b_uppers.as_chunks::<STEP>().0.iter().zip(b_lowers.as_chunks::<STEP>().0);
        let add = |a, b, sum| {
            let a = _mm256_castsi256_ps(a);
            let b = _mm256_castsi256_ps(b);
            let (a, b) = if IS_SQUARES { (_mm256_sub_ps(a, b), _mm256_sub_ps(a, b)) } else { (a, b) };
            _mm256_fmadd_ps(a, b, sum)
        };
        for (a, b) in a_runs.zip(b_runs) {
            for (part, [front, back]) in sums.as_chunks_mut().0.iter_mut().enumerate() {
                let load = |run: &[[u8; 2]; STEP]| {
                    // SAFETY: `part` is 0 or 1, and a run has twice 32 bytes.
                    unsafe { _mm256_loadu_si256(run.as_ptr().cast::<__m256i>().add(part)) }
                };
                let a_upper = load(a.0);
                let a_lower = load(a.1);
                let b_upper = load(b.0);
                let b_lower = if IS_EXACT { load(b.1) } else { _mm256_set1_epi16(assumed_lower(IS_SQUARES) as i16) };
                *front = add(_mm256_unpacklo_epi16(a_lower, a_upper), _mm256_unpacklo_epi16(b_lower, b_upper), *front);
                *back = add(_mm256_unpackhi_epi16(a_lower, a_upper), _mm256_unpackhi_epi16(b_lower, b_upper), *back);
            }
        }
        let mut done = a_uppers.len() - a_uppers.len() % STEP;
        // The exact dot product skips this loop, which would change the order of its additions, and with it the
        // rounding of vector set scores.
        while (IS_SQUARES || !IS_EXACT) && done + 8 <= a_uppers.len() {
            let load = |halves: &[[u8; 2]]| {
                // SAFETY: eight halves have 16 bytes.
                _mm256_cvtepu16_epi32(unsafe { _mm_loadu_si128(halves[done..done + 8].as_ptr().cast()) })
            };
            let join = |upper, lower| _mm256_or_si256(_mm256_slli_epi32::<16>(upper), lower);
            let b_lower = if IS_EXACT { load(b_lowers) } else { _mm256_set1_epi32(assumed_lower(IS_SQUARES).into()) };
            sums[0] = add(join(load(a_uppers), load(a_lowers)), join(load(b_uppers), b_lower), sums[0]);
            done += 8;
        }
        let sum = _mm256_add_ps(_mm256_add_ps(sums[0], sums[1]), _mm256_add_ps(sums[2], sums[3]));
        let half = _mm_add_ps(_mm256_castps256_ps128(sum), _mm256_extractf128_ps::<1>(sum));
        let pair = _mm_add_ps(half, _mm_movehl_ps(half, half));
        let one = _mm_cvtss_f32(_mm_add_ss(pair, _mm_shuffle_ps::<1>(pair, pair)));
        if done == a_uppers.len() { one } else { one + super::f32s_from::<IS_EXACT, IS_SQUARES>(a, b, done) }
    }

    #[target_feature(enable = "avx2,fma")]
    fn group_avx2<const IS_SQUARES: bool>(a: &[u8], group: &[&[Half]; GROUP]) -> [f32; GROUP] {
        const STEP: usize = 16;
        let (a_uppers, a_lowers) = halves::of(a);
        let dim = a_uppers.len();
        let b_lower = _mm256_set1_epi16(assumed_lower(IS_SQUARES) as i16);
        assert!(group.iter().all(|b| b.len() == dim));
        let add = |a, b, sum| {
            let a = _mm256_castsi256_ps(a);
            let b = _mm256_castsi256_ps(b);
            let (a, b) = if IS_SQUARES { (_mm256_sub_ps(a, b), _mm256_sub_ps(a, b)) } else { (a, b) };
            _mm256_fmadd_ps(a, b, sum)
        };
        let mut sums = [_mm256_setzero_ps(); GROUP];
        let mut done = 0;
        while done + STEP <= dim {
            // SAFETY: each slice has at least `dim` halves, and `STEP` halves have 32 bytes.
            let load = |halves: &[Half]| unsafe { _mm256_loadu_si256(halves.as_ptr().add(done).cast()) };
            let a_upper = load(a_uppers);
            let a_lower = load(a_lowers);
            let front = _mm256_unpacklo_epi16(a_lower, a_upper);
            let back = _mm256_unpackhi_epi16(a_lower, a_upper);
            for (sum, b) in sums.iter_mut().zip(group) {
                let b_upper = load(b);
                *sum = add(front, _mm256_unpacklo_epi16(b_lower, b_upper), *sum);
                *sum = add(back, _mm256_unpackhi_epi16(b_lower, b_upper), *sum);
            }
            done += STEP;
        }
        let lanes = _mm256_hadd_ps(_mm256_hadd_ps(sums[0], sums[1]), _mm256_hadd_ps(sums[2], sums[3]));
        let mut products = [0.0; GROUP];
        let totals = _mm_add_ps(_mm256_castps256_ps128(lanes), _mm256_extractf128_ps::<1>(lanes));
        // SAFETY: `products` has four floats.
        unsafe { _mm_storeu_ps(products.as_mut_ptr(), totals) };
        if done < dim {
            for (product, b) in products.iter_mut().zip(group) {
                *product += super::f32s_from::<{ super::ROUGH }, IS_SQUARES>(a, (b, b), done);
            }
        }
        products
    }

    /// Sums of pairs of products fit into 16 bits, since no stored number is -128.
    #[target_feature(enable = "avx2")]
    fn int8s_avx2(a: &[u8], b: &[u8]) -> f32 {
        const STEP: usize = 32;
        let ones = _mm256_set1_epi16(1);
        let mut sum = _mm256_setzero_si256();
        let (a_runs, a_rest) = a.as_chunks::<STEP>();
        let (b_runs, b_rest) = b.as_chunks::<STEP>();
        for (a, b) in a_runs.iter().zip(b_runs) {
            // SAFETY: both runs have 32 bytes.
            let (a, b) = unsafe { (_mm256_loadu_si256(a.as_ptr().cast()), _mm256_loadu_si256(b.as_ptr().cast())) };
            let pairs = _mm256_maddubs_epi16(_mm256_abs_epi8(a), _mm256_sign_epi8(b, a));
            sum = _mm256_add_epi32(sum, _mm256_madd_epi16(pairs, ones));
        }
        let half = _mm_add_epi32(_mm256_castsi256_si128(sum), _mm256_extracti128_si256::<1>(sum));
        let pair = _mm_add_epi32(half, _mm_shuffle_epi32::<0b1110>(half));
        let one = _mm_cvtsi128_si32(_mm_add_epi32(pair, _mm_shuffle_epi32::<1>(pair)));
        one as f32 + super::int8s(a_rest, b_rest)
    }

    #[target_feature(enable = "popcnt")]
    fn bits_popcnt(a: &[u8], b: &[u8]) -> f32 {
        let differing = |(a, b): (&[u8; 8], &[u8; 8])| (u64::from_le_bytes(*a) ^ u64::from_le_bytes(*b)).count_ones();
        a.as_chunks().0.iter().zip(b.as_chunks().0).map(differing).sum::<u32>() as f32
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::Rng;

    #[test]
    fn an_approximate_dot_product_stays_within_its_error_bound() {
        // A power of two has the largest relative error when its lower half is approximated.
        for dim in [1, 4, 16, 64, 1024, 65536] {
            let vector = halves::split(std::iter::repeat_n(1.0 / (dim as f32).sqrt(), dim));
            for rough in [dot_products().1, f32s::<ROUGH, PRODUCTS>] {
                let error = rough(&vector, halves::of(&vector)) - 1.0;
                assert!((halves::ROUGH_ERROR * 0.9..=halves::ROUGH_ERROR).contains(&error), "{dim}: {error}");
            }
        }
    }

    #[test]
    fn vector_instructions_and_the_plain_form_agree() {
        let mut rng = Rng::new(5);
        for dim in (1..300).chain([512, 768, 1000, 65536]) {
            for quantization in [Quantization::F32, Quantization::Int8, Quantization::Binary] {
                let mut vector = || -> Vec<u8> {
                    match quantization {
                        Quantization::F32 => {
                            let components: Vec<f32> = (0..dim).map(|_| (rng.unit() - 0.5) as f32).collect();
                            halves::split(components.into_iter())
                        }
                        Quantization::Int8 => {
                            let extremes = [127, -127, 0];
                            (0..dim).map(|_| extremes[rng.below(3) as usize] as i8 as u8).collect()
                        }
                        Quantization::Binary => (0..quantization.bytes(dim)).map(|_| rng.next_u64() as u8).collect(),
                    }
                };
                let (a, b) = (vector(), vector());
                let pairs = match quantization {
                    Quantization::F32 => {
                        let ((dot, rough_dot), (squares, rough_squares)) = (dot_products(), squared_differences());
                        assert_eq!(squares(&a, halves::of(&a)), 0.0);
                        let (b, mut group) = (halves::of(&b), [halves::of(&a).0; GROUP]);
                        group[dim % GROUP] = b.0;
                        vec![
                            (group_dot_products()(&a, &group)[dim % GROUP], f32s::<ROUGH, PRODUCTS>(&a, b)),
                            (group_squared_differences()(&a, &group)[dim % GROUP], f32s::<ROUGH, SQUARES>(&a, b)),
                            (dot(&a, b), f32s::<EXACT, PRODUCTS>(&a, b)),
                            (rough_dot(&a, (b.0, b.0)), f32s::<ROUGH, PRODUCTS>(&a, b)),
                            (squares(&a, b), f32s::<EXACT, SQUARES>(&a, b)),
                            (rough_squares(&a, (b.0, b.0)), f32s::<ROUGH, SQUARES>(&a, b)),
                        ]
                    }
                    Quantization::Int8 => vec![(int8_product()(&a, &b), int8s(&a, &b))],
                    Quantization::Binary => vec![(bit_product()(&a, &b), bits(&a, &b)), (bit_product()(&a, &a), 0.0)],
                };
                for (fast, plain) in pairs {
                    assert!(
                        (fast - plain).abs() <= 1e-4 * (1.0 + plain.abs()),
                        "{quantization:?} {dim}: {fast} {plain}"
                    );
                }
            }
        }
    }
}
