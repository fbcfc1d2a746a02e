//! Turns a replication stream into keys. A transaction's ID precedes its rows, so the follower waits for its visibility
//! at the first row, and never buffers a transaction.

use std::collections::BTreeMap;

use super::catalog::{Catalog, TableRule};
use super::pgoutput::{Message, Operation, RelationColumn};
use super::visibility::{Snapshot, Visibility};
use crate::base::MonoTime;
use crate::follower::{DecodeError, Follower, Obstacle, Stop};
use crate::replicas::Replicas;
use crate::rules::{BoundRule, Rule, Value};
use crate::source::{Cause, Changes, Position};

/// The tag of the stream's messages. Errors and notices have others.
pub const COPY_DATA: u8 = b'd';
/// A message's tag and length. The length counts itself.
const HEADER_BYTES: usize = 5;
/// PostgreSQL's own limit.
const MESSAGE_BYTES_MAX: usize = 1 << 30;

pub struct PgoutputFollower {
    visibility: Visibility,
    rules: Vec<TableRule>,
    /// By the OID of each table or partition that has a rule.
    relations: BTreeMap<u32, Vec<Binding>>,
    transaction: Option<Transaction>,
    /// All commits before this position have been delivered.
    streamed: Position,
}

/// A rule on one table or partition.
struct Binding {
    rule: usize,
    /// Where the stream has each of the rule's columns. None for a column that it lacks, or that had another type.
    columns: Vec<Option<StreamColumn>>,
}

#[derive(Clone, Copy)]
struct StreamColumn {
    index: usize,
    is_identity: bool,
}

struct Transaction {
    xid: u32,
    commit: Position,
    is_visible: bool,
}

impl PgoutputFollower {
    /// Follows a stream that starts at `from`.
    pub fn new(rules: &[Rule], catalog: &Catalog, visibility: Visibility, from: Position) -> PgoutputFollower {
        let mut relations: BTreeMap<u32, Vec<Binding>> = BTreeMap::new();
        for (rule, table) in catalog.tables.iter().enumerate() {
            for relation in table.iter().flat_map(|table| &table.relations) {
                relations.entry(relation.oid).or_default().push(Binding { rule, columns: Vec::new() });
            }
        }
        PgoutputFollower { visibility, rules: catalog.table_rules(rules), relations, transaction: None, streamed: from }
    }

    /// Decodes the complete messages at the start of `input`, and removes them from it. Stops at a message that is no
    /// part of the stream.
    pub fn consume(&mut self, now: MonoTime, input: &mut &[u8], changes: &mut Changes) -> Result<Stop, DecodeError> {
        loop {
            let Some(&[COPY_DATA, length @ ..]) = input.first_chunk::<HEADER_BYTES>() else {
                return Ok(Stop::NeedsInput);
            };
            let length = (u32::from_be_bytes(length) as usize).saturating_add(1);
            if !(HEADER_BYTES..=MESSAGE_BYTES_MAX).contains(&length) {
                return Err(DecodeError("a message has an invalid length"));
            }
            let Some((message, rest)) = input.split_at_checked(length) else { return Ok(Stop::NeedsInput) };
            if let Some(obstacle) = self.apply(now, Message::parse(&message[HEADER_BYTES..])?, changes)? {
                return Ok(Stop::Blocked(obstacle));
            }
            *input = rest;
        }
    }

    /// Returns the obstacle if the message must be applied again later.
    fn apply(
        &mut self,
        now: MonoTime,
        message: Message,
        changes: &mut Changes,
    ) -> Result<Option<Obstacle>, DecodeError> {
        let has_rule = |oid: &u32| self.relations.contains_key(oid);
        let is_relevant = match &message {
            Message::Change { oid, .. } => has_rule(oid),
            Message::Truncate { oids } => oids.iter().any(has_rule),
            _ => false,
        };
        if is_relevant && let Some(obstacle) = self.await_visibility(now)? {
            return Ok(Some(obstacle));
        }
        match message {
            Message::Keepalive { sent } if self.transaction.is_none() => self.streamed = self.streamed.max(sent),
            Message::Begin { commit, xid } => self.transaction = Some(Transaction { xid, commit, is_visible: false }),
            Message::Commit { end } => {
                self.transaction = None;
                self.streamed = self.streamed.max(end);
            }
            Message::Relation { oid, columns } => self.bind(oid, &columns),
            Message::Change { oid, rows } if is_relevant => {
                let operation = rows.parse()?;
                for binding in &self.relations[&oid] {
                    binding.derive_keys(self.rules[binding.rule].bound.as_ref(), &operation, changes);
                }
            }
            Message::Truncate { oids } => {
                let bindings = oids.iter().filter_map(|oid| self.relations.get(oid)).flatten();
                changes.purges.extend(bindings.map(|binding| (binding.rule, Cause::Truncate)));
            }
            Message::Keepalive { .. } | Message::Change { .. } | Message::Irrelevant => {}
        }
        Ok(None)
    }

    fn await_visibility(&mut self, now: MonoTime) -> Result<Option<Obstacle>, DecodeError> {
        let transaction = self.transaction.as_mut().ok_or(DecodeError("a change is outside a transaction"))?;
        if transaction.is_visible {
            return Ok(None);
        }
        let obstacle = self.visibility.obstacle(now, transaction.xid, transaction.commit);
        transaction.is_visible = obstacle.is_none();
        Ok(obstacle)
    }

    fn bind(&mut self, oid: u32, columns: &[RelationColumn]) {
        let find = |(name, type_oid): &(String, u32)| {
            let is_same = |column: &RelationColumn| column.name == name.as_bytes() && column.type_oid == *type_oid;
            let index = columns.iter().position(is_same)?;
            Some(StreamColumn { index, is_identity: columns[index].is_identity })
        };
        for binding in self.relations.get_mut(&oid).into_iter().flatten() {
            binding.columns = self.rules[binding.rule].columns.iter().map(find).collect();
        }
    }
}

impl Follower for PgoutputFollower {
    type Snapshot = Snapshot;
    type Progress = Position;

    fn handle_snapshot(&mut self, snapshot: Snapshot) {
        self.visibility.handle_snapshot(snapshot);
    }

    fn handle_inspection(&mut self, snapshot: Snapshot, end_of_log: Position) {
        self.visibility.handle_inspection(snapshot, end_of_log);
    }

    fn replicas(&mut self) -> &mut Replicas<Position> {
        &mut self.visibility.replicas
    }

    fn report(&mut self, now: MonoTime, changes: &mut Changes) {
        changes.is_settled = self.visibility.is_settled(now);
        changes.reached = self.visibility.reached(self.streamed);
    }

    fn awaited_transaction(&self) -> Option<String> {
        let xid = self.visibility.awaited_xid()?;
        Some(format!("transaction {xid}; see pg_stat_activity and pg_prepared_xacts"))
    }
}

impl Binding {
    /// Adds the keys of the old row and of the new row. `rule` is None if it does not suit the table.
    fn derive_keys(&self, rule: Option<&BoundRule>, operation: &Operation, changes: &mut Changes) {
        let Some(rule) = rule else {
            changes.purges.insert((self.rule, Cause::UnknownKeys));
            return;
        };
        for template in 0..rule.rule.templates.len() {
            let old_key = |row| rule.render(template, |column| self.old_value(row, column));
            match operation {
                Operation::Insert { new } => {
                    changes.add(self.rule, rule.render(template, |column| self.value(new, column)));
                }
                Operation::Delete { old } => changes.add(self.rule, old_key(old)),
                Operation::Update { old, new } => {
                    // Without an old row, the columns of the identity have kept their values.
                    let old = old.as_ref().unwrap_or(new);
                    let new_key = rule.render(template, |column| match self.value(new, column) {
                        Value::Unknown => self.old_value(old, column),
                        value => value,
                    });
                    changes.add_update(self.rule, old_key(old), new_key);
                }
            }
        }
    }

    fn value<'a>(&self, row: &[Value<'a>], column: usize) -> Value<'a> {
        let value = self.stream_column(column).and_then(|column| row.get(column.index));
        value.copied().unwrap_or(Value::Unknown)
    }

    fn old_value<'a>(&self, row: &[Value<'a>], column: usize) -> Value<'a> {
        let is_logged = self.stream_column(column).is_some_and(|column| column.is_identity);
        if is_logged { self.value(row, column) } else { Value::Unknown }
    }

    fn stream_column(&self, column: usize) -> Option<StreamColumn> {
        *self.columns.get(column)?
    }
}
