//! Distances between vectors of floats under a metric, and a fast test that rejects a distant vector by reading only
//! the upper 16 bits of its components (see `halves`).

use super::Stored;
use super::distance::{self, FloatProduct, GROUP, GroupProduct};
use super::halves::{Half, Halves, ROUGH_ERROR};

/// How distances between vectors are measured. Vector sets use `Cosine`; the other metrics need `Quantization::F32`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Metric {
    /// One minus the dot product of the directions.
    Cosine,
    /// One minus the dot product.
    InnerProduct,
    /// The square of the Euclidean distance.
    L2,
}

/// A distance metric, with the implementations selected for this CPU.
#[derive(Clone, Copy)]
pub(super) struct Measure {
    pub(crate) metric: Metric,
    pub(crate) exact: FloatProduct,
    pub(crate) rough: FloatProduct,
    pub(crate) rough_group: GroupProduct,
    /// An upper bound on the norm of the stored vectors. Only `Metric::InnerProduct` needs it.
    pub(crate) length_max: f32,
}

impl Measure {
    pub(crate) fn new(metric: Metric) -> Measure {
        let ((exact, rough), rough_group) = match metric {
            Metric::L2 => (distance::squared_differences(), distance::group_squared_differences()),
            Metric::Cosine | Metric::InnerProduct => (distance::dot_products(), distance::group_dot_products()),
        };
        Measure { metric, exact, rough, rough_group, length_max: 0.0 }
    }

    /// The distance between two vectors, which is never NaN. For `Metric::Cosine` it is 0 for the same direction and 2
    /// for the opposite one.
    #[inline]
    pub(crate) fn distance(&self, vector: &[u8], other: Halves<'_>) -> f32 {
        let product = (self.exact)(vector, other);
        match self.metric {
            Metric::Cosine => clamp_cosine(1.0 - product),
            // A sum that overflows in both directions is NaN. `min` replaces NaN with infinity.
            Metric::InnerProduct => (1.0 - product).min(f32::INFINITY),
            Metric::L2 => product,
        }
    }

    /// Do the upper halves of a stored vector prove that it is farther from `vector` than `distance`?
    #[inline]
    pub(crate) fn is_farther(&self, vector: &Stored, uppers: &[Half], distance: f32) -> bool {
        // The approximate function never reads the lower halves, so `uppers` is passed as a placeholder for them.
        self.proves_farther(vector, (self.rough)(&vector.bytes, (uppers, uppers)), distance)
    }

    /// Like `is_farther`, for a group of vectors. Bit i of the result is set if vector i is provably farther.
    #[inline]
    pub(crate) fn are_farther(&self, vector: &Stored, group: &[&[Half]; GROUP], distance: f32) -> u64 {
        let products = (self.rough_group)(&vector.bytes, group);
        (0..GROUP)
            .fold(0, |bits, index| bits | u64::from(self.proves_farther(vector, products[index], distance)) << index)
    }

    #[inline(always)]
    fn proves_farther(&self, vector: &Stored, rough: f32, distance: f32) -> bool {
        match self.metric {
            Metric::Cosine => 1.0 - rough - ROUGH_ERROR > distance,
            Metric::InnerProduct => {
                // The last term covers rounding in the subtraction from 1.
                1.0 - rough - ROUGH_ERROR * (vector.length * self.length_max) - f32::EPSILON > distance
            }
            Metric::L2 => {
                // Truncating a vector's components moves it by at most 2^-7 of its length, and an element within
                // `radius` is at most `radius` longer than the query vector.
                let radius = distance.sqrt();
                let reach = radius + 2.0 * ROUGH_ERROR * (vector.length + radius);
                rough > reach * reach + f32::MIN_POSITIVE
            }
        }
    }
}

/// Limits a rounded cosine distance to its range. NaN becomes 0.
#[inline]
pub(super) fn clamp_cosine(distance: f32) -> f32 {
    if distance > 2.0 { 2.0 } else { distance.max(0.0) }
}
