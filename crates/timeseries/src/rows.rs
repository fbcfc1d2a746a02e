//! The results of range queries, and their combination by time.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use serde::{Deserialize, Serialize};

use crate::aggregator::Accumulator;
use crate::{Aggregator, Sample};

/// Rows of a time and a fixed number of values.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Rows {
    width: u8,
    times: Vec<u64>,
    values: Vec<f64>,
}

/// Visits several results in the order of their times.
pub struct Merge {
    tables: Vec<Rows>,
    /// For each table with unvisited rows: the next time XORed with `flip`, the table's index and the row's.
    heads: BinaryHeap<Reverse<(u64, usize, usize)>>,
    flip: u64,
}

impl Rows {
    /// The time to produce and format a value, in the units of a query's budget.
    pub const VALUE_COST: usize = 24;

    pub fn new(width: usize) -> Rows {
        Rows { width: width as u8, ..Rows::default() }
    }

    pub fn len(&self) -> usize {
        self.times.len()
    }

    pub fn is_empty(&self) -> bool {
        self.times.is_empty()
    }

    pub fn width(&self) -> usize {
        self.width.into()
    }

    #[inline]
    pub fn get(&self, index: usize) -> Option<(u64, &[f64])> {
        Some((*self.times.get(index)?, self.values.get(index * self.width()..(index + 1) * self.width())?))
    }

    pub fn iter(&self) -> impl Iterator<Item = (u64, &[f64])> {
        (0..).map_while(|index| self.get(index))
    }

    #[inline]
    pub fn push(&mut self, time: u64, values: impl IntoIterator<Item = f64>) {
        self.times.push(time);
        self.values.extend(values);
    }

    /// Reverses the order of rows that have one value each.
    pub fn reverse(&mut self) {
        self.times.reverse();
        self.values.reverse();
    }

    pub fn clear(&mut self) {
        self.times.clear();
        self.values.clear();
    }

    /// Does every row have its values? Rows from another node may not.
    pub fn is_valid(&self) -> bool {
        self.times.len() * self.width() == self.values.len()
    }
}

impl Merge {
    pub fn new(tables: Vec<Rows>, is_reverse: bool) -> Merge {
        let flip = if is_reverse { u64::MAX } else { 0 };
        let head = |(index, table): (usize, &Rows)| Some(Reverse((table.get(0)?.0 ^ flip, index, 0)));
        Merge { heads: tables.iter().enumerate().filter_map(head).collect(), tables, flip }
    }

    /// The next time. `values` receives the values of all tables side by side, with NaN where a table lacks the time.
    pub fn join(&mut self, values: &mut Vec<f64>) -> Option<u64> {
        let mut done = 0;
        let width = |tables: &[Rows]| tables.iter().map(Rows::width).sum::<usize>();
        values.clear();
        let time = self.advance(|tables, index, row| {
            values.resize(values.len() + width(&tables[done..index]), f64::NAN);
            values.extend(row);
            done = index + 1;
        });
        values.resize(width(&self.tables), f64::NAN);
        time
    }

    /// The next time, with the reduction of its values, and their number.
    pub fn reduce(&mut self, reducer: Aggregator) -> Option<(Sample, usize)> {
        let mut state = Accumulator::new(reducer, [0; 2], None);
        let mut count = 0;
        let time = self.advance(|_, _, row| {
            for &value in row {
                state.add(&[Sample { time: 0, value }]);
            }
            count += 1;
        })?;
        let is_count = matches!(reducer, Aggregator::Count | Aggregator::CountNan);
        let value = if state.has_samples || is_count { state.result(None) } else { f64::NAN };
        Some((Sample { time, value }, count))
    }

    /// Visits the rows with the next time, at most one of each table, in the order of the tables.
    fn advance(&mut self, mut visit: impl FnMut(&[Rows], usize, &[f64])) -> Option<u64> {
        let order = self.heads.peek()?.0.0;
        let mut unvisited = 0;
        while let Some(&Reverse((_, index, row))) =
            self.heads.peek().filter(|head| head.0.0 == order && head.0.1 >= unvisited)
        {
            self.heads.pop();
            visit(&self.tables, index, self.tables[index].get(row)?.1);
            self.heads
                .extend(self.tables[index].get(row + 1).map(|(time, _)| Reverse((time ^ self.flip, index, row + 1))));
            unvisited = index + 1;
        }
        Some(order ^ self.flip)
    }
}
