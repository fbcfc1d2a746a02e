//! The reducers of GROUPBY. Their states can be merged, so each shard reduces its own rows.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use smallvec::SmallVec;

use super::arrange::SortKey;
use super::value::{Reader, Value, Work, check_row_bytes, from_ordered_bytes, ordered_bytes, write_sized};
use super::{ID_SLOT, ROWS_MAX, malformed};
use crate::Budget;
use crate::arguments::check_limit;
use crate::base::murmur::murmur64a;
use crate::resp::CommandError;

/// COUNT_DISTINCTISH keeps this many of the smallest hashes. Its result is exact for fewer distinct values than that,
/// and otherwise has a standard error of 1/64.
const SKETCH_LEN: usize = 4096;
/// The seed is fixed, because all shards must compute the same hash for a value.
const HASH_SEED: u64 = 0;
/// A state with more than this many bytes of items is split across several records.
const RECORD_BYTES: usize = 4096;
/// The estimated memory of an item, apart from long content. The next constant is that of a map with one item.
const ITEM_BYTES: usize = 56;
const MAP_BYTES: usize = 400;
/// The estimated time to insert or remove an item.
const ITEM_NS: usize = 100;

/// The function of a reducer.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Operation {
    Count,
    Sum,
    Avg,
    Min,
    Max,
    Stddev,
    CountDistinct,
    CountDistinctish,
    Quantile(f64),
    ToList,
    FirstValue,
    RandomSample(usize),
    Collect { offset: usize, count: usize },
}

pub(crate) struct Reducer {
    pub(crate) operation: Operation,
    /// The row slot of the property that is reduced.
    pub(crate) slot: usize,
    /// The order of FIRST_VALUE. If None, the first row that arrives is chosen.
    pub(crate) by: Option<SortKey>,
    /// The names and slots of the properties that COLLECT keeps.
    pub(crate) fields: Vec<(Value, usize)>,
    /// The order of COLLECT.
    pub(crate) order: Vec<SortKey>,
}

/// The state of one reducer for one group.
pub(crate) enum State {
    Numbers(Numbers),
    Items(Box<Items>),
    /// The state of FIRST_VALUE: the smallest sort key so far, prefixed with its length, followed by that row's encoded
    /// value. Initially empty.
    First(Vec<u8>),
}

/// The state of a numeric reducer: a count and up to two numbers.
#[derive(Clone, Copy, Default)]
pub(crate) struct Numbers {
    count: u64,
    /// The sum, the minimum or maximum, or for STDDEV the mean.
    value: f64,
    /// The rounding error of the sum, or for STDDEV the sum of squared deviations.
    rest: f64,
}

/// A multiset of byte strings. Depending on the reducer, they are hashes of values, numbers, values, or values prefixed
/// with the hash of their row. An item of COLLECT is a sort key, an entry, and the length of the key.
#[derive(Default)]
pub(crate) struct Items {
    counts: BTreeMap<SmallVec<u8, 16>, u64>,
    bytes: usize,
    /// The sum of all counts that were added.
    total: u64,
    /// The progress of `finish`: the number of items consumed or, for QUANTILE, the sum of their counts.
    taken: u64,
    values: Vec<Value>,
}

impl Reducer {
    /// The state of a group without rows.
    pub(crate) fn state(&self) -> State {
        use Operation::*;
        match self.operation {
            Count | Sum | Avg | Min | Max | Stddev => State::Numbers(Numbers::default()),
            CountDistinct | CountDistinctish | Quantile(_) | ToList | RandomSample(_) | Collect { .. } => {
                State::Items(Box::default())
            }
            FirstValue => State::First(Vec::new()),
        }
    }

    /// Adds a row to a state. `buffer` is scratch space.
    pub(crate) fn add(
        &self,
        state: &mut State,
        row: &[Value],
        buffer: &mut Vec<u8>,
        work: &mut Work,
    ) -> Result<(), CommandError> {
        let value = &row[self.slot];
        buffer.clear();
        match state {
            State::Numbers(numbers) => {
                let number = match self.operation {
                    Operation::Count => Some(0.0),
                    _ => value.as_number(),
                };
                if let Some(value) = number {
                    numbers.merge(self.operation, Numbers { count: 1, value, rest: 0.0 });
                }
                work.charge(value.size())
            }
            State::Items(items) => {
                if self.encode_item(row, buffer)? {
                    items.add(self.capacity(), buffer, 1);
                }
                work.charge(ITEM_NS + value.size().max(buffer.len()))
            }
            State::First(first) => {
                if let Some(by) = self.by {
                    row[by.slot].encode_sort_key(by.is_descending, buffer)?;
                    row[ID_SLOT].encode(buffer)?;
                }
                if precedes(buffer, first) {
                    first.clear();
                    write_sized(buffer, first);
                    value.or_null().encode(first)?;
                    work.charge(first.len())?;
                }
                work.charge(size_of::<Value>() + buffer.len())
            }
        }
    }

    /// Merges a record that `State::take_part` wrote into a state.
    pub(crate) fn merge(
        &self,
        state: &mut State,
        part: &mut Reader<'_>,
        budget: &mut Budget,
    ) -> Result<(), CommandError> {
        match state {
            State::Numbers(numbers) => {
                let count = u64::from_le_bytes(part.array()?);
                let value = f64::from_le_bytes(part.array()?);
                let rest = f64::from_le_bytes(part.array()?);
                numbers.merge(self.operation, Numbers { count, value, rest });
            }
            State::Items(items) => {
                while let item @ [_, ..] = part.sized()? {
                    items.add(self.capacity(), item, u64::from_le_bytes(part.array()?));
                    budget.spend(ITEM_NS);
                }
            }
            State::First(first) => {
                let other = part.sized()?;
                if !other.is_empty() && precedes(Reader(other).sized()?, first) {
                    *first = other.to_vec();
                }
            }
        }
        Ok(())
    }

    /// Consumes a state and returns its result, or None if the budget is spent first.
    pub(crate) fn finish(&self, state: &mut State, budget: &mut Budget) -> Result<Option<Value>, CommandError> {
        match state {
            State::Numbers(numbers) => Ok(Some(Value::Number(numbers.result(self.operation)))),
            State::Items(items) => items.finish(self.operation, budget),
            State::First(first) => {
                let mut reader = Reader(first);
                reader.sized()?;
                reader.value().map(Some)
            }
        }
    }

    /// Writes to `item` the multiset entry that `row` contributes. Returns false if the row contributes none.
    fn encode_item(&self, row: &[Value], item: &mut Vec<u8>) -> Result<bool, CommandError> {
        if let Operation::Collect { .. } = self.operation {
            self.order.iter().try_for_each(|key| row[key.slot].encode_sort_key(key.is_descending, item))?;
            row[ID_SLOT].encode(item)?;
            let key_len = item.len() as u32;
            let present = self.fields.iter().filter(|(_, slot)| row[*slot] != Value::Missing);
            Value::Map(present.flat_map(|(name, slot)| [name.clone(), row[*slot].clone()]).collect()).encode(item)?;
            item.extend(key_len.to_le_bytes());
            return Ok(true);
        }
        let mut hash = |value: &Value| {
            value.encode(item)?;
            let hash = murmur64a(item, HASH_SEED);
            item.clear();
            item.extend_from_slice(&hash.to_be_bytes());
            Ok::<(), CommandError>(())
        };
        match (self.operation, &row[self.slot]) {
            (_, Value::Missing | Value::Null) => {}
            (Operation::Quantile(_), value) => item.extend(value.as_number().into_iter().flat_map(ordered_bytes)),
            (Operation::ToList, value) => value.encode(item)?,
            (Operation::RandomSample(_), value) => {
                hash(&row[ID_SLOT])?;
                value.encode(item)?;
            }
            (_, value) => hash(value)?,
        }
        Ok(!item.is_empty())
    }

    /// The maximum number of items in a state. The smallest items are kept.
    fn capacity(&self) -> usize {
        match self.operation {
            Operation::CountDistinctish => SKETCH_LEN,
            Operation::RandomSample(len) => len,
            Operation::Collect { offset, count } => offset.saturating_add(count),
            _ => usize::MAX,
        }
    }
}

impl State {
    /// Moves a bounded part of the state into a record for `Reducer::merge`. Returns true if more of the state remains.
    pub(crate) fn take_part(&mut self, out: &mut Vec<u8>, budget: &mut Budget) -> bool {
        match self {
            State::Numbers(numbers) => {
                let Numbers { count, value, rest } = std::mem::take(numbers);
                out.extend_from_slice([count.to_le_bytes(), value.to_le_bytes(), rest.to_le_bytes()].as_flattened());
            }
            State::Items(items) => {
                let end = out.len() + RECORD_BYTES;
                while out.len() < end
                    && let Some((item, count)) = items.counts.pop_first()
                {
                    write_sized(&item, out);
                    out.extend_from_slice(&count.to_le_bytes());
                    budget.spend(ITEM_NS);
                }
                write_sized(b"", out);
                return !items.counts.is_empty();
            }
            State::First(first) => write_sized(&std::mem::take(first), out),
        }
        false
    }

    /// The estimated memory of a state to which rows are still being added.
    pub(crate) fn memory_bytes(&self) -> usize {
        size_of::<State>()
            + match self {
                State::Numbers(_) => 0,
                State::Items(items) => MAP_BYTES + items.bytes,
                State::First(first) => first.capacity(),
            }
    }
}

impl Numbers {
    fn merge(&mut self, operation: Operation, other: Numbers) {
        if self.count == 0 || other.count == 0 {
            *self = if other.count == 0 { *self } else { other };
            return;
        }
        match operation {
            Operation::Min => self.value = self.value.min(other.value),
            Operation::Max => self.value = self.value.max(other.value),
            // Merge the means and squared deviations with the pairwise formula of Chan, Golub and LeVeque.
            Operation::Stddev => {
                let delta = other.value - self.value;
                let own = self.count as f64;
                let others = other.count as f64;
                self.value += delta * others / (own + others);
                self.rest += other.rest + delta * delta * own * others / (own + others);
            }
            // Compensated summation keeps the printed digits independent of the order of the rows.
            _ => {
                let sum = self.value + other.value;
                let added = sum - self.value;
                self.rest += other.rest + ((self.value - (sum - added)) + (other.value - added));
                self.value = sum;
            }
        }
        self.count = self.count.saturating_add(other.count);
    }

    fn result(self, operation: Operation) -> f64 {
        let sum = if self.value.is_finite() { self.value + self.rest } else { self.value };
        match operation {
            Operation::Count => self.count as f64,
            Operation::Sum | Operation::Avg if self.count == 0 => f64::NAN,
            Operation::Min if self.count == 0 => f64::INFINITY,
            Operation::Max if self.count == 0 => f64::NEG_INFINITY,
            Operation::Sum => sum,
            Operation::Avg => sum / self.count as f64,
            Operation::Stddev => (self.rest / (self.count.max(2) - 1) as f64).sqrt(),
            _ => self.value,
        }
    }
}

impl Items {
    fn add(&mut self, capacity: usize, item: &[u8], count: u64) {
        self.total = self.total.saturating_add(count);
        if self.counts.len() == capacity && self.counts.last_key_value().is_none_or(|(last, _)| item > &last[..]) {
            return;
        }
        match self.counts.entry(SmallVec::from(item)) {
            Entry::Occupied(mut entry) => *entry.get_mut() = entry.get().saturating_add(count),
            Entry::Vacant(entry) => {
                entry.insert(count);
                self.bytes += ITEM_BYTES + item.len();
            }
        }
        if self.counts.len() > capacity {
            self.bytes -= self.counts.pop_last().map_or(0, |(last, _)| ITEM_BYTES + last.len());
        }
    }

    /// Computes the result. Items are removed one by one even if only their count is needed, so that a large map is
    /// freed in bounded steps.
    fn finish(&mut self, operation: Operation, budget: &mut Budget) -> Result<Option<Value>, CommandError> {
        let is_list = matches!(operation, Operation::ToList | Operation::RandomSample(_) | Operation::Collect { .. });
        if is_list {
            check_limit(self.counts.len(), ROWS_MAX, "values in a list")?;
            check_row_bytes(self.bytes - ITEM_BYTES * (self.counts.len() + self.taken as usize))?;
        }
        while let Some((item, count)) = self.counts.pop_first() {
            let mut reader = Reader(&item);
            let weight = if matches!(operation, Operation::Quantile(_)) { count } else { 1 };
            self.taken = self.taken.checked_add(weight).ok_or_else(malformed)?;
            match operation {
                Operation::ToList => self.values.push(reader.value()?),
                Operation::RandomSample(_) => self.values.push(reader.array::<8>().and_then(|_| reader.value())?),
                Operation::Collect { offset, .. } if self.taken > offset as u64 => {
                    let entry = item
                        .split_last_chunk()
                        .and_then(|(rest, key_len)| rest.get(u32::from_le_bytes(*key_len) as usize..));
                    self.values.push(Reader(entry.ok_or_else(malformed)?).value()?);
                }
                Operation::Quantile(share)
                    if self.values.is_empty() && self.taken as f64 >= share * self.total as f64 =>
                {
                    self.values.push(Value::Number(from_ordered_bytes(reader.array()?)));
                }
                Operation::CountDistinctish if self.taken == SKETCH_LEN as u64 => {
                    let share = u64::from_be_bytes(reader.array()?) as f64 / u64::MAX as f64;
                    self.values.push(Value::Number(((SKETCH_LEN - 1) as f64 / share).round()));
                }
                _ => {}
            }
            budget.spend(ITEM_NS + item.len());
            if budget.is_spent() {
                return Ok(None);
            }
        }
        let mut values = std::mem::take(&mut self.values);
        Ok(Some(if is_list {
            Value::List(values.into())
        } else if matches!(operation, Operation::Quantile(_)) {
            values.pop().unwrap_or(Value::Number(f64::NAN))
        } else {
            values.pop().unwrap_or(Value::Number(self.taken as f64))
        }))
    }
}

/// Whether a sort key precedes the key stored in a FIRST_VALUE state. True if the state is empty.
fn precedes(key: &[u8], first: &[u8]) -> bool {
    first.is_empty() || Reader(first).sized().is_ok_and(|least| key < least)
}
