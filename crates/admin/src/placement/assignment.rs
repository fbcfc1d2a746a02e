//! The assignment problem, solved by the Hungarian method in O(rows² × columns).

pub(super) type Cost = i128;

/// The weight of each criterion relative to the next one. It exceeds the sum of a criterion over all rows.
const CRITERION_WEIGHT: Cost = 1 << 15;

/// Combines up to eight small criteria into one cost. A criterion decides only where all earlier ones are tied.
pub(super) fn ranked(criteria: &[Cost]) -> Cost {
    criteria.iter().fold(0, |cost, criterion| cost * CRITERION_WEIGHT + criterion)
}

/// Gives each row its own column, at the lowest total of `costs[row][column]`. Returns the row of each column. There
/// must be at least as many columns as rows.
pub(super) fn solve(costs: &[Vec<Cost>]) -> Vec<Option<usize>> {
    let column_count = costs.first().map_or(0, Vec::len);
    let mut solver = Solver { costs, row_of: vec![None; column_count], prices: vec![0; column_count] };
    for row in 0..costs.len() {
        solver.insert(row);
    }
    solver.row_of
}

/// Invariant: each assigned row has the column with the lowest sum of cost and price. Free columns have no price.
struct Solver<'a> {
    costs: &'a [Vec<Cost>],
    row_of: Vec<Option<usize>>,
    prices: Vec<Cost>,
}

impl Solver<'_> {
    /// Assigns a further row. Dijkstra's algorithm finds the cheapest chain of displaced rows to a free column.
    fn insert(&mut self, new_row: usize) {
        let columns = 0..self.row_of.len();
        let mut distances: Vec<Cost> = columns.clone().map(|column| self.priced(new_row, column)).collect();
        let mut predecessors = vec![None; columns.len()];
        let mut unvisited: Vec<usize> = columns.collect();
        let free_column = loop {
            let nearest =
                unvisited.iter().copied().min_by_key(|&column| (distances[column], self.row_of[column].is_some()));
            let nearest = nearest.expect("at least as many columns as rows");
            let Some(displaced) = self.row_of[nearest] else { break nearest };
            unvisited.retain(|column| *column != nearest);
            let base = distances[nearest] - self.priced(displaced, nearest);
            for &column in &unvisited {
                let distance = base + self.priced(displaced, column);
                if distance < distances[column] {
                    distances[column] = distance;
                    predecessors[column] = Some(nearest);
                }
            }
        };
        for (price, distance) in self.prices.iter_mut().zip(&distances) {
            *price += (distances[free_column] - distance).max(0);
        }
        let mut column = free_column;
        while let Some(predecessor) = predecessors[column] {
            self.row_of[column] = self.row_of[predecessor];
            column = predecessor;
        }
        self.row_of[column] = Some(new_row);
    }

    fn priced(&self, row: usize, column: usize) -> Cost {
        self.costs[row][column] + self.prices[column]
    }
}
