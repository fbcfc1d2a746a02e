//! What the engine and a database's source exchange. No other part of the engine depends on the kind of database.
//!
//! A source announces a [`Session`] once it has excluded other instances. It then reads the [`Stream`] that the engine
//! wants, and delivers [`Changes`] and [`Sample`]s.

use std::collections::BTreeSet;

use crate::Digest;
use crate::rules::Rendered;

/// An offset in the database's log. Positions are comparable only within one [`Session::identity`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position(pub u64);

/// Every transaction that was committed before this time on the database's clock precedes this position.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Sample {
    pub position: Position,
    pub unix_ms: u64,
}

/// The state of the database. A source announces it again when any of its digests changes.
#[derive(Clone, Debug)]
pub struct Session {
    /// Changes if the log may have a different history, as after a failover.
    pub identity: Digest,
    /// For each rule, a digest that changes when its rows may have changed without a trace in the log.
    pub schemas: Vec<Digest>,
    /// The earliest position from which the log can be replayed.
    pub oldest: Position,
    /// Where a stream starts while the checkpoints cannot be read. None is the present.
    pub fallback: Option<Position>,
    pub present: Sample,
    /// Does the log contain the changes of every rule's table?
    pub is_complete: bool,
}

/// One reading of the log. The engine ignores the changes of a stream that it has replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stream {
    pub id: u64,
    /// None starts at the present.
    pub from: Option<Position>,
    /// If set, the stream is not settled until every transaction that has begun so far is visible. A later purge
    /// therefore covers the changes that the stream omits.
    pub must_settle: bool,
}

/// The effects of committed transactions that every reader of the database can already see.
#[derive(Debug, Default)]
pub struct Changes {
    pub keys: Vec<Key>,
    /// The rules whose affected keys are unknown.
    pub purges: BTreeSet<(usize, Cause)>,
    /// The rule of each key that was skipped, because it lies outside that rule's prefixes.
    pub skipped: Vec<usize>,
    /// See [`Stream::must_settle`].
    pub is_settled: bool,
    /// With these changes, those of all transactions before this position have been delivered. It never exceeds the
    /// newest sample.
    pub reached: Option<Position>,
    /// The text that the source needs besides that position to resume there, without spaces. The checkpoints store it.
    pub bookmark: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Key {
    /// The index of the rule that has derived the key.
    pub rule: usize,
    pub name: Vec<u8>,
}

/// Why a rule's prefixes are purged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cause {
    NoCheckpoint,
    NewRule,
    DatabaseChanged,
    SlotsMoved,
    LogUnavailable,
    ReplicaLost,
    SchemaChanged,
    Truncate,
    UnknownKeys,
    Cascade,
    Statement,
    XaCommit,
}

impl Changes {
    pub(crate) fn add(&mut self, rule: usize, key: Rendered) {
        match key {
            Rendered::Key(name) => self.keys.push(Key { rule, name }),
            Rendered::NoKey => {}
            Rendered::Outside => self.skipped.push(rule),
            Rendered::Unknown => {
                self.purges.insert((rule, Cause::UnknownKeys));
            }
        }
    }

    pub(crate) fn add_update(&mut self, rule: usize, old: Rendered, new: Rendered) {
        if old != new {
            self.add(rule, old);
        }
        self.add(rule, new);
    }
}

impl Cause {
    pub const ALL: [Cause; 12] = [
        Cause::NoCheckpoint,
        Cause::NewRule,
        Cause::DatabaseChanged,
        Cause::SlotsMoved,
        Cause::LogUnavailable,
        Cause::ReplicaLost,
        Cause::SchemaChanged,
        Cause::Truncate,
        Cause::UnknownKeys,
        Cause::Cascade,
        Cause::Statement,
        Cause::XaCommit,
    ];

    /// The label in metrics and in JSON.
    pub fn label(self) -> &'static str {
        match self {
            Cause::NoCheckpoint => "no-checkpoint",
            Cause::NewRule => "new-rule",
            Cause::DatabaseChanged => "database-changed",
            Cause::SlotsMoved => "slots-moved",
            Cause::LogUnavailable => "log-unavailable",
            Cause::ReplicaLost => "replica-lost",
            Cause::SchemaChanged => "schema-changed",
            Cause::Truncate => "truncate",
            Cause::UnknownKeys => "unknown-keys",
            Cause::Cascade => "cascade",
            Cause::Statement => "statement",
            Cause::XaCommit => "xa-commit",
        }
    }

    pub fn explanation(self) -> &'static str {
        match self {
            Cause::NoCheckpoint => "a master has no checkpoint",
            Cause::NewRule => "a rule is new or has changed",
            Cause::DatabaseChanged => "the database has failed over, or has another log or publication",
            Cause::SlotsMoved => "slots of the cache have moved since the checkpoints were written",
            Cause::LogUnavailable => "the log cannot be replayed from the checkpoints",
            Cause::ReplicaLost => "a read replica may have restarted from an earlier position",
            Cause::SchemaChanged => "a table's columns, partitions or publication have changed",
            Cause::Truncate => "a table was truncated",
            Cause::UnknownKeys => "the log lacks a column that a key needs; run `russet invalidator check`",
            Cause::Cascade => "a foreign key may have cascaded, which the log omits",
            Cause::Statement => "a statement that may change a rule's table was logged as text instead of rows",
            Cause::XaCommit => {
                "an XA transaction has committed that was too large, or prepared before the stream began"
            }
        }
    }
}
