//! Random projection: reduces the dimension of vectors, and approximately preserves their angles.
//!
//! The matrix is the same as in Redis, so that both produce the same vectors. It consists of the first rows of a
//! Walsh-Hadamard matrix, divided by the square root of the number of components. A fast transform multiplies by it
//! without storing the matrix.

use crate::storage::shared::Shared;

/// A matrix with one row per output component and one column per input component.
#[derive(Clone, Debug)]
pub struct Projection {
    input_dim: usize,
    /// The matrix in row-major order. It is stored only if a loaded file had a matrix that differs from Redis's
    /// standard one.
    other: Option<Shared<Vec<f32>>>,
}

impl Projection {
    /// The projection for vectors of dimension `input_dim`.
    pub fn new(input_dim: usize) -> Projection {
        Projection { input_dim, other: None }
    }

    /// The projection with this row-major matrix. None if the last row is incomplete.
    pub(crate) fn of_matrix(input_dim: usize, matrix: Vec<f32>) -> Option<Projection> {
        if input_dim == 0 || matrix.is_empty() || !matrix.len().is_multiple_of(input_dim) {
            return None;
        }
        let own = Projection::new(input_dim);
        let is_own = own.matrix(matrix.len() / input_dim).zip(&matrix).all(|(own, number)| own == *number);
        Some(if is_own { own } else { Projection { input_dim, other: Some(Shared::new(matrix)) } })
    }

    /// The dimension of the input vectors.
    pub fn input_dim(&self) -> usize {
        self.input_dim
    }

    /// The numbers of the matrix, row by row.
    pub(crate) fn matrix(&self, output_dim: usize) -> impl Iterator<Item = f32> {
        let unit = 1.0 / (self.input_dim as f32).sqrt();
        (0..output_dim * self.input_dim).map(move |at| match &self.other {
            Some(matrix) => matrix[at],
            None => {
                let row = at / self.input_dim;
                let column = at % self.input_dim;
                let is_odd = (row & column).count_ones() % 2 == 1;
                if is_odd { -unit } else { unit }
            }
        })
    }

    /// Projects a vector to the lower dimension.
    pub(crate) fn apply(&self, vector: &[f32], output_dim: usize) -> Vec<f32> {
        if let Some(matrix) = &self.other {
            let rows = matrix.chunks_exact(self.input_dim).take(output_dim);
            return rows.map(|row| row.iter().zip(vector).map(|(a, b)| a * b).sum()).collect();
        }
        let unit = 1.0 / (self.input_dim as f32).sqrt();
        let mut sums: Vec<f32> = vector.iter().map(|component| component * unit).collect();
        sums.resize(self.input_dim.max(output_dim).next_power_of_two(), 0.0);
        let mut half = 1;
        while half < sums.len() {
            for pair in sums.chunks_exact_mut(half * 2) {
                let (low, high) = pair.split_at_mut(half);
                for (low, high) in low.iter_mut().zip(high) {
                    (*low, *high) = (*low + *high, *low - *high);
                }
            }
            half *= 2;
        }
        sums.truncate(output_dim);
        sums
    }

    /// The size of the matrix in bytes, or zero if it is not stored.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.other.as_ref().map_or(0, |matrix| matrix.len() * 4)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::Rng;

    #[test]
    fn the_fast_transform_multiplies_by_the_matrix() {
        let mut rng = Rng::new(2);
        for (input, output) in [(1, 1), (3, 2), (5, 5), (100, 50), (300, 33), (64, 64)] {
            let vector: Vec<f32> = (0..input).map(|_| rng.unit() as f32 - 0.5).collect();
            let own = Projection::new(input);
            let mut matrix: Vec<f32> = own.matrix(output).collect();
            assert!(Projection::of_matrix(input, matrix.clone()).is_some_and(|read| read.other.is_none()));
            let fast = own.apply(&vector, output);
            matrix[0] *= 1.0001;
            let other = Projection::of_matrix(input, matrix.clone()).expect("whole rows");
            assert!(other.matrix(output).eq(matrix.iter().copied()) && other.memory_bytes() > 0);
            let slow = other.apply(&vector, output);
            assert!(fast.len() == output && fast.iter().zip(&slow).all(|(a, b)| (a - b).abs() < 1e-3));
        }
    }
}
