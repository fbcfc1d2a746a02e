//! GROUPBY: the reducer states of each group, ordered by the encoded properties of the group.

use std::collections::BTreeMap;

use super::records::check_bytes;
use super::reducer::{Reducer, State};
use super::value::{Reader, Value, Work, write_sized};
use super::{ROWS_MAX, malformed};
use crate::Budget;
use crate::arguments::check_limit;
use crate::resp::CommandError;

/// The estimated memory of a group apart from its key and states.
const GROUP_BYTES: usize = 80;
/// The estimated time to find a group.
const GROUP_NS: usize = 80;

/// A GROUPBY step. Its rows hold the identifier, the properties, the reducers' results, and slots for later steps.
pub(crate) struct Group {
    /// The slots of the properties in the input rows.
    pub(crate) keys: Vec<usize>,
    pub(crate) reducers: Vec<Reducer>,
    /// The number of slots of the output rows.
    pub(crate) width: usize,
}

/// The groups of one step.
#[derive(Default)]
pub(crate) struct Grouper {
    groups: BTreeMap<Box<[u8]>, Box<[State]>>,
    bytes: usize,
    key: Vec<u8>,
    buffer: Vec<u8>,
    /// The partly computed output row of the first group.
    row: Vec<Value>,
}

impl Grouper {
    /// Adds a row to its group. If the row's GROUPBY properties are lists, the row joins the group of each combination
    /// of their values.
    pub(crate) fn add(&mut self, group: &Group, row: &[Value], work: &mut Work) -> Result<(), CommandError> {
        let choices = |slot: &usize| match &row[*slot] {
            Value::List(values) if values.is_empty() => &[Value::Null],
            Value::List(values) => &values[..],
            value => std::slice::from_ref(value.or_null()),
        };
        let combinations = group.keys.iter().map(|slot| choices(slot).len()).fold(1, usize::saturating_mul);
        for combination in 0..combinations {
            self.key.clear();
            let mut rest = combination;
            for values in group.keys.iter().map(choices) {
                values[rest % values.len()].encode(&mut self.key)?;
                rest /= values.len();
            }
            work.charge(GROUP_NS + self.key.len())?;
            self.update(group, |reducer, state, buffer| reducer.add(state, row, buffer, work))?;
        }
        Ok(())
    }

    /// Adds a record that another grouper's `take_record` wrote.
    pub(crate) fn merge(&mut self, group: &Group, record: &[u8], budget: &mut Budget) -> Result<(), CommandError> {
        let mut reader = Reader(record);
        self.key.clear();
        self.key.extend_from_slice(reader.sized()?);
        budget.spend(GROUP_NS);
        self.update(group, |reducer, state, _| reducer.merge(state, &mut reader, budget))?;
        if reader.0.is_empty() { Ok(()) } else { Err(malformed()) }
    }

    /// Moves the first group, or a bounded part of its reducer states, into `record`. Returns false if no group
    /// remains.
    pub(crate) fn take_record(&mut self, record: &mut Vec<u8>, budget: &mut Budget) -> bool {
        let Some(mut first) = self.groups.first_entry() else { return false };
        write_sized(first.key(), record);
        let mut has_more = false;
        for state in first.get_mut() {
            has_more |= state.take_part(record, budget);
        }
        if !has_more {
            first.remove();
        }
        budget.spend(GROUP_NS);
        true
    }

    /// Takes the output row of the first group. None if no group remains or the budget is spent first.
    pub(crate) fn take_row(&mut self, group: &Group, budget: &mut Budget) -> Result<Option<Vec<Value>>, CommandError> {
        let Some(mut first) = self.groups.first_entry() else { return Ok(None) };
        if self.row.is_empty() {
            Reader(first.key()).row(group.keys.len(), &mut self.row)?;
            self.row.insert(0, Value::text(first.key()));
            budget.spend(GROUP_NS + first.key().len());
        }
        let finished = self.row.len() - 1 - group.keys.len();
        for (reducer, state) in group.reducers.iter().zip(first.get_mut()).skip(finished) {
            let Some(value) = reducer.finish(state, budget)? else { return Ok(None) };
            self.row.push(value);
        }
        first.remove();
        self.row.resize(group.width, Value::Missing);
        Ok(Some(std::mem::take(&mut self.row)))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.groups.is_empty()
    }

    /// The estimated memory. It does not shrink until the last group is taken.
    pub(crate) fn memory_bytes(&self) -> usize {
        if self.is_empty() { 0 } else { self.bytes }
    }

    /// Applies `change` to each reducer state of the group whose encoded key is `self.key`, creating the group if
    /// necessary.
    fn update(
        &mut self,
        group: &Group,
        mut change: impl FnMut(&Reducer, &mut State, &mut Vec<u8>) -> Result<(), CommandError>,
    ) -> Result<(), CommandError> {
        let count = self.groups.len();
        let states = match self.groups.get_mut(&self.key[..]) {
            Some(states) => states,
            None => {
                check_limit(count + 1, ROWS_MAX, "groups")?;
                let states: Box<[State]> = group.reducers.iter().map(Reducer::state).collect();
                self.bytes += GROUP_BYTES + self.key.len() + states.iter().map(State::memory_bytes).sum::<usize>();
                self.groups.entry(self.key[..].into()).or_insert(states)
            }
        };
        for (reducer, state) in group.reducers.iter().zip(states) {
            let before = state.memory_bytes();
            change(reducer, state, &mut self.buffer)?;
            self.bytes = self.bytes + state.memory_bytes() - before;
        }
        check_bytes(self.bytes)
    }
}
