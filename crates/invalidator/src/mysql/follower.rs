//! Turns a binlog into keys. A transaction's GTID precedes its rows, so the follower waits for its visibility at the
//! first change that concerns a rule, and buffers only the keys of XA transactions.

use super::catalog::Catalog;
use super::definition::TableName;
use super::event::{Body, Event, Query, RowsEvent, Scope};
use super::gtid::{Gtid, GtidSet};
use super::payload::Payload;
use super::position::advance;
use super::server::Server;
use super::statement::Statement;
use super::tables::{Shape, Tables};
use super::visibility::{Mark, Snapshot, Visibility};
use super::xa::{self, Prepared};
use crate::Settings;
use crate::base::MonoTime;
use crate::follower::{DecodeError, Follower, Obstacle, Stop};
use crate::replicas::Replicas;
use crate::source::{Cause, Changes, Position};

const MARK_INTERVAL_US: u64 = 50_000;
/// A replay from a mark between a transaction's `XA PREPARE` and its `XA COMMIT` costs a purge. Such marks are this far
/// apart, so a forgotten transaction cannot hold the checkpoints for ever.
const PREPARED_MARK_INTERVAL_US: u64 = 5_000_000;
/// If MariaDB still lists an XID this long after its commit was logged, another transaction has taken that XID.
const XID_WAIT_US: u64 = 5_000_000;
const OUTSIDE: DecodeError = DecodeError("a change is outside a transaction");

/// Where a stream begins.
pub struct Start {
    /// The transactions that the server skips.
    pub gtids: GtidSet,
    /// The server starts at the beginning of a file, but no checkpoint falls back before this position.
    pub position: Position,
    /// If set, the stream is not settled until the read replicas have these transactions.
    pub barrier: Option<GtidSet>,
}

pub struct BinlogFollower {
    tables: Tables,
    visibility: Visibility,
    prepared: Prepared,
    has_checksums: bool,
    /// See [`Start::position`].
    start: Position,
    /// The end of the latest event.
    position: Position,
    transaction: Option<Transaction>,
    /// The start of `transaction`, or else `position`.
    boundary: Mark,
    /// The next mark must reach this position.
    next_mark: Position,
    marked_at: Option<MonoTime>,
    /// None only while it is in use.
    payload: Option<Payload>,
    /// While the latest event is a compressed transaction that has not been finished, the number of bytes before its
    /// compressed ones, and their length.
    unfinished_payload: Option<(usize, usize)>,
    wanted_shapes: Vec<TableName>,
    /// The end of the log after the latest lookup of shapes, which may not hold for earlier statements.
    shapes_known_from: Position,
}

struct Transaction {
    gtid: Gtid,
    /// The end of its GTID event.
    position: Position,
    scope: Scope,
    is_visible: bool,
    /// The changes of an XA transaction, and its XID.
    held: Changes,
    xid: String,
    /// When its `XA COMMIT` was first found unfinished.
    awaited_since: Option<MonoTime>,
}

/// None once an event has been applied. Otherwise the event must be applied again later.
type Outcome = Result<Option<Obstacle>, DecodeError>;

impl BinlogFollower {
    pub fn new(now: MonoTime, settings: &Settings, server: &Server, catalog: &Catalog, start: Start) -> BinlogFollower {
        BinlogFollower {
            tables: Tables::new(&settings.rules, catalog, server.logs_cascades()),
            visibility: Visibility::new(now, settings.replicas.len(), start.barrier),
            prepared: Prepared::default(),
            has_checksums: false,
            start: start.position,
            position: Position(0),
            transaction: None,
            boundary: Mark { position: Position(0), gtids: start.gtids, last_transaction: Position(0) },
            next_mark: start.position,
            marked_at: None,
            payload: None,
            unfinished_payload: None,
            wanted_shapes: Vec::new(),
            shapes_known_from: Position(0),
        }
    }

    /// Unless the result is `Stop::NeedsInput`, the next call must pass the same event.
    pub fn handle_event(&mut self, now: MonoTime, bytes: &[u8], changes: &mut Changes) -> Result<Stop, DecodeError> {
        let stop = match self.unfinished_payload {
            Some((offset, length)) => self.continue_payload(now, &bytes[offset..][..length], changes)?,
            None => self.begin_event(now, bytes, changes)?,
        };
        if self.transaction.is_none() {
            self.boundary.position = self.position;
        }
        Ok(stop)
    }

    /// The tables that the primary must be asked about, for [`BinlogFollower::handle_shapes`].
    pub fn take_wanted_shapes(&mut self) -> Vec<TableName> {
        std::mem::take(&mut self.wanted_shapes)
    }

    /// `end_of_log` was read after the shapes. Earlier DDL may have changed them, so no checkpoint passes the statement
    /// until the stream has shown that there is none.
    pub fn handle_shapes(&mut self, shapes: Vec<(TableName, Shape)>, end_of_log: Position) {
        self.tables.handle_shapes(shapes);
        self.shapes_known_from = end_of_log;
        self.next_mark = self.next_mark.max(end_of_log);
    }

    fn begin_event(&mut self, now: MonoTime, bytes: &[u8], changes: &mut Changes) -> Result<Stop, DecodeError> {
        let event = Event::parse(bytes, self.has_checksums)?;
        if let Some(end_offset) = event.end_offset {
            self.position = advance(self.position, end_offset);
        }
        let Body::Payload(compressed) = event.body else {
            return Ok(self.apply(now, event.body, changes)?.map_or(Stop::NeedsInput, Stop::Blocked));
        };
        self.payload.get_or_insert_default().restart()?;
        let checksum_bytes = if self.has_checksums { size_of::<u32>() } else { 0 };
        self.unfinished_payload = Some((bytes.len() - checksum_bytes - compressed.len(), compressed.len()));
        self.continue_payload(now, compressed, changes)
    }

    fn continue_payload(
        &mut self,
        now: MonoTime,
        compressed: &[u8],
        changes: &mut Changes,
    ) -> Result<Stop, DecodeError> {
        let mut payload = self.payload.take().unwrap_or_default();
        if payload.event().is_none() {
            payload.step(compressed)?;
        }
        let mut stop = Stop::BatchIsFull;
        while let Some(bytes) = payload.event() {
            if let Some(obstacle) = self.apply(now, Event::parse(bytes, false)?.body, changes)? {
                stop = Stop::Blocked(obstacle);
                break;
            }
            payload.skip_event();
        }
        if payload.is_finished(compressed) {
            self.unfinished_payload = None;
            stop = Stop::NeedsInput;
        }
        self.payload = Some(payload);
        Ok(stop)
    }

    fn apply(&mut self, now: MonoTime, body: Body, changes: &mut Changes) -> Outcome {
        match body {
            Body::Format { has_checksums } => self.has_checksums = has_checksums,
            Body::Rotate(position) => self.position = position,
            Body::Heartbeat(position) => self.position = self.position.max(position),
            Body::Gtid { gtid, scope } => self.begin_transaction(gtid, scope),
            Body::TableMap(body) => self.tables.handle_map(body)?,
            Body::Rows(event) => return self.apply_rows(now, &event, changes),
            Body::Query(query) => return self.apply_query(now, &query, changes),
            Body::XaPrepare { is_one_phase: false } => {
                let transaction = self.transaction.as_mut().ok_or(OUTSIDE)?;
                self.prepared.insert(std::mem::take(&mut transaction.xid), std::mem::take(&mut transaction.held));
                self.finish_transaction();
            }
            Body::Commit | Body::XaPrepare { is_one_phase: true } => return self.commit(now, changes),
            // MariaDB logs an incident outside any transaction, so every stream that starts in its file receives it.
            Body::Incident if self.position <= self.start => {}
            Body::Incident => {
                changes.purges.extend(self.tables.all_rules().map(|rule| (rule, Cause::LogUnavailable)));
                self.finish_statement();
            }
            Body::Payload(_) => return Err(DecodeError("a compressed transaction contains another")),
            Body::Irrelevant => {}
        }
        Ok(None)
    }

    fn apply_rows(&mut self, now: MonoTime, event: &RowsEvent, changes: &mut Changes) -> Outcome {
        if !self.tables.concerns_a_rule(event)? {
            return Ok(None);
        }
        self.add_changes(now, changes, |tables, changes| tables.handle_rows(event, changes))
    }

    fn apply_query(&mut self, now: MonoTime, query: &Query, changes: &mut Changes) -> Outcome {
        let transaction = self.transaction.as_mut().ok_or(OUTSIDE)?;
        let mut obstacle = None;
        match Statement::parse(query) {
            Statement::Begin => transaction.scope = Scope::Commit,
            Statement::XaStart => transaction.scope = Scope::XaPrepare,
            Statement::XaEnd(xid) => transaction.xid = xid,
            Statement::End => return self.commit(now, changes),
            Statement::XaCommit(xid) => obstacle = self.commit_prepared(now, &xid, changes)?,
            Statement::XaRollback(xid) => drop(self.prepared.remove(&xid)),
            Statement::Harmless => self.tables.forget_doubtful_shapes(),
            Statement::Definition { tables, schemas, cause } => {
                self.tables.forget_shapes();
                let rules = if self.position <= self.shapes_known_from {
                    self.tables.all_rules().collect()
                } else {
                    self.tables.rules_of(&tables, &schemas)
                };
                obstacle = self.purge(now, rules, cause, changes)?;
            }
            Statement::Write { written, read } => match self.tables.rules_written_by(&written, &read) {
                Ok(rules) => obstacle = self.purge(now, rules, Cause::Statement, changes)?,
                Err(wanted) => {
                    self.wanted_shapes = wanted;
                    obstacle = Some(Obstacle::Primary);
                }
            },
            Statement::Opaque => {
                self.tables.forget_shapes();
                obstacle = self.purge(now, self.tables.all_rules().collect(), Cause::Statement, changes)?;
            }
        }
        if obstacle.is_none() {
            self.finish_statement();
        }
        Ok(obstacle)
    }

    fn purge(&mut self, now: MonoTime, rules: Vec<usize>, cause: Cause, changes: &mut Changes) -> Outcome {
        if rules.is_empty() {
            return Ok(None);
        }
        self.add_changes(now, changes, |_, changes| changes.purges.extend(rules.iter().map(|&rule| (rule, cause))))
    }

    /// Calls `add` once the transaction is visible. The changes of an XA transaction are held instead.
    fn add_changes(
        &mut self,
        now: MonoTime,
        changes: &mut Changes,
        add: impl FnOnce(&Tables, &mut Changes),
    ) -> Outcome {
        let transaction = self.transaction.as_mut().ok_or(OUTSIDE)?;
        if transaction.scope == Scope::XaPrepare {
            add(&self.tables, &mut transaction.held);
            self.prepared.limit(&mut transaction.held);
            return Ok(None);
        }
        let obstacle = transaction.obstacle(now, &mut self.visibility);
        if obstacle.is_none() {
            add(&self.tables, changes);
        }
        Ok(obstacle)
    }

    fn commit(&mut self, now: MonoTime, changes: &mut Changes) -> Outcome {
        let transaction = self.transaction.as_mut().ok_or(OUTSIDE)?;
        if !xa::is_irrelevant(&transaction.held) {
            if let Some(obstacle) = transaction.obstacle(now, &mut self.visibility) {
                return Ok(Some(obstacle));
            }
            xa::release(std::mem::take(&mut transaction.held), changes);
        }
        self.finish_transaction();
        Ok(None)
    }

    fn commit_prepared(&mut self, now: MonoTime, xid: &str, changes: &mut Changes) -> Outcome {
        let transaction = self.transaction.as_mut().ok_or(OUTSIDE)?;
        if !self.prepared.is_irrelevant(xid) {
            if let Some(obstacle) = transaction.obstacle(now, &mut self.visibility) {
                return Ok(Some(obstacle));
            }
            if self.visibility.is_still_prepared(xid)
                && now.since(*transaction.awaited_since.get_or_insert(now)) < XID_WAIT_US
            {
                return Ok(Some(Obstacle::Primary));
            }
        }
        match self.prepared.remove(xid) {
            Some(held) => xa::release(held, changes),
            None => changes.purges.extend(self.tables.all_rules().map(|rule| (rule, Cause::XaCommit))),
        }
        Ok(None)
    }

    fn begin_transaction(&mut self, gtid: Gtid, scope: Scope) {
        self.finish_transaction();
        self.transaction = Some(Transaction {
            gtid,
            position: self.position,
            scope,
            is_visible: false,
            held: Changes::default(),
            xid: String::new(),
            awaited_since: None,
        });
    }

    fn finish_statement(&mut self) {
        if self.transaction.as_ref().is_some_and(|transaction| transaction.scope == Scope::Statement) {
            self.finish_transaction();
        }
    }

    fn finish_transaction(&mut self) {
        let Some(transaction) = self.transaction.take() else { return };
        self.boundary.gtids.insert(transaction.gtid);
        self.boundary.last_transaction = transaction.position;
        self.tables.forget_maps();
    }
}

impl Follower for BinlogFollower {
    type Snapshot = Snapshot;
    type Progress = GtidSet;

    fn handle_snapshot(&mut self, snapshot: Snapshot) {
        self.visibility.handle_snapshot(snapshot);
    }

    fn handle_inspection(&mut self, snapshot: Snapshot, end_of_log: Position) {
        self.visibility.handle_inspection(snapshot, end_of_log);
    }

    fn replicas(&mut self) -> &mut Replicas<GtidSet> {
        &mut self.visibility.replicas
    }

    fn report(&mut self, now: MonoTime, changes: &mut Changes) {
        let interval_us = if self.prepared.is_empty() { MARK_INTERVAL_US } else { PREPARED_MARK_INTERVAL_US };
        let is_due = self.marked_at.is_none_or(|marked_at| now.since(marked_at) >= interval_us);
        if is_due && self.boundary.position >= self.next_mark {
            self.visibility.add_mark(self.boundary.clone());
            self.next_mark = Position(self.boundary.position.0.saturating_add(1));
            self.marked_at = Some(now);
        }
        changes.is_settled = self.visibility.is_settled(now);
        if let Some(mark) = self.visibility.poll_mark() {
            changes.reached = Some(mark.position);
            changes.bookmark = mark.gtids.to_string();
        }
    }

    fn awaited_transaction(&self) -> Option<String> {
        Some(format!("the primary and every read replica to commit the GTIDs {}", self.visibility.barrier()?))
    }
}

impl Transaction {
    fn obstacle(&mut self, now: MonoTime, visibility: &mut Visibility) -> Option<Obstacle> {
        if self.is_visible {
            return None;
        }
        let obstacle = visibility.obstacle(now, &self.gtid, self.position);
        self.is_visible = obstacle.is_none();
        obstacle
    }
}
