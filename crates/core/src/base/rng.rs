//! A node's random generator. The same seed gives the same sequence. xoshiro256++ (Blackman and Vigna,
//! <https://prng.di.unimi.it/>), seeded by splitmix64.

use std::collections::BTreeSet;

/// A small, fast, seeded generator. Not for secrets.
#[derive(Clone, Debug)]
pub struct Rng {
    state: [u64; 4],
}

impl Rng {
    /// Creates a generator whose output is determined by `seed`.
    pub fn new(seed: u64) -> Rng {
        let mut x = seed;
        let mut state = [0; 4];
        for word in &mut state {
            x = x.wrapping_add(0x9e37_79b9_7f4a_7c15);
            let mut z = x;
            z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
            z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
            *word = z ^ (z >> 31);
        }
        Rng { state }
    }

    /// The next 64 random bits.
    pub fn next_u64(&mut self) -> u64 {
        let s = &mut self.state;
        let result = s[0].wrapping_add(s[3]).rotate_left(23).wrapping_add(s[0]);
        let t = s[1] << 17;
        s[2] ^= s[0];
        s[3] ^= s[1];
        s[1] ^= s[2];
        s[0] ^= s[3];
        s[2] ^= t;
        s[3] = s[3].rotate_left(45);
        result
    }

    /// Returns `count` random hexadecimal digits.
    pub fn hex_digits(&mut self, count: usize) -> String {
        (0..count).filter_map(|_| char::from_digit(self.below(16) as u32, 16)).collect()
    }

    /// A number below `bound`, each equally likely to within 2^-64. `bound` must be positive.
    pub fn below(&mut self, bound: u64) -> u64 {
        debug_assert!(bound > 0);
        ((u128::from(self.next_u64()) * u128::from(bound)) >> 64) as u64
    }

    /// `count` different numbers below `size`, all sets of them equally likely (Floyd's sampling). `count` must not exceed `size`.
    pub fn distinct_below(&mut self, count: usize, size: usize) -> BTreeSet<usize> {
        let mut chosen = BTreeSet::new();
        for bound in size - count..size {
            let pick = self.below(bound as u64 + 1) as usize;
            if !chosen.insert(pick) {
                chosen.insert(bound);
            }
        }
        chosen
    }

    /// A number in [0, 1).
    pub fn unit(&mut self) -> f64 {
        (self.next_u64() >> 11) as f64 / (1u64 << 53) as f64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_determines_the_sequence_and_values_stay_in_range() {
        let (mut a, mut b) = (Rng::new(7), Rng::new(7));
        for n in 1..1000 {
            let x = a.below(n);
            assert_eq!(x, b.below(n));
            assert!(x < n && (0.0..1.0).contains(&a.unit()) && (0.0..1.0).contains(&b.unit()));
        }
    }

    #[test]
    fn samples_are_distinct_and_fair() {
        let mut rng = Rng::new(3);
        let mut counts = [0; 10];
        for _ in 0..10_000 {
            let chosen = rng.distinct_below(3, 10);
            assert_eq!(chosen.len(), 3);
            for &n in chosen.iter() {
                counts[n] += 1;
            }
        }
        assert!(counts.iter().all(|&n| (2700..3300).contains(&n)), "{counts:?}");
        assert_eq!(rng.distinct_below(4, 4).len(), 4);
    }
}
