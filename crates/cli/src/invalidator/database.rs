//! The interface between the subcommands and a kind of database. `postgres` and `mysql` implement it.

use std::cell::RefCell;
use std::rc::Rc;

use futures_util::future::LocalBoxFuture;
use russet_invalidator::follower::{Follower, Stop};
use russet_invalidator::rules::{BoundRule, Rule};
use russet_invalidator::source::{Changes, Position, Sample, Session, Stream};
use russet_invalidator::target::Host;
use russet_invalidator::{Problem, Settings};

use super::driver::Driver;
use super::login::Login;
use crate::admin::check::Severity;
use crate::admin::{Error, ErrorKind, Result};
use crate::base::MonoTime;

/// The values of a row, in their text form.
pub(super) type Row = Vec<Option<String>>;
pub(super) type Snapshot<P> = <<P as Primary>::Follower as Follower>::Snapshot;
pub(super) type Progress<P> = <<P as Primary>::Follower as Follower>::Progress;

/// An ordinary connection to the primary. What it knows about the server dates from the latest probe.
pub(super) trait Primary: Sized + 'static {
    /// The rules' tables.
    type Catalog: PartialEq;
    /// The identity and history that a read replica must share with the primary.
    type Lineage: Clone;
    type Follower: Follower;
    type Log: Log<Self>;
    type Replica: Replica<Self>;

    /// Fails if the host is no primary.
    async fn open_at(login: &Login, host: &Host, settings: &Settings) -> Result<Self>;

    fn host(&self) -> &Host;

    async fn probe(&mut self, settings: &Settings) -> Result<Probe<Self>>;

    /// Positions are comparable as long as this stays the same.
    fn history(&self) -> String;

    fn lineage(&self) -> Self::Lineage;

    fn server_problems(&self, settings: &Settings) -> Vec<Problem>;

    fn table_problems(&self, catalog: &Self::Catalog, settings: &Settings) -> Vec<Problem>;

    /// Tries the login or the privilege that a stream needs.
    async fn replication_problem(&mut self, login: &Login) -> Result<Option<Problem>>;

    fn bind(catalog: &Self::Catalog, index: usize, rule: &Rule) -> std::result::Result<BoundRule, String>;

    /// Reads the columns of a rule that suits its table.
    async fn sample_rows(
        &mut self,
        catalog: &Self::Catalog,
        index: usize,
        rule: &Rule,
        count: usize,
    ) -> Result<Vec<Row>>;

    fn session(&self, catalog: &Self::Catalog, present: Sample, is_complete: bool) -> Session;

    /// Excludes other instances until the connection closes.
    async fn try_lock(&mut self, name: &str) -> Result<bool>;

    /// Makes the server close this connection, and so release the lock, if the process freezes or loses its network.
    async fn limit_idle_time(&mut self) -> Result<()>;

    /// Does what must precede the first stream of a session. `is_first` refuses a set-up that needs an operator.
    async fn prepare(&mut self, driver: &Driver, catalog: &Self::Catalog, is_first: bool) -> Result<()>;

    /// None if the stream cannot start yet.
    async fn start(
        &mut self,
        driver: &Rc<Driver>,
        catalog: &Self::Catalog,
        stream: Stream,
    ) -> Result<Option<Started<Self>>>;

    /// Asks the server what a blocked follower needs to know.
    async fn consult(&mut self, follower: &RefCell<Self::Follower>) -> Result<()>;

    /// The earliest position from which a replay avoids everything that the log has so far.
    async fn skip_log(&mut self) -> Result<Position>;

    /// A position behind all commits so far, which the stream passes even if the database is idle.
    async fn mark_commits(&mut self) -> Result<Position>;

    /// Is an instance following the log?
    async fn is_followed(&mut self, name: &str) -> Result<bool>;

    fn format_position(position: Position) -> String;

    /// The log that the server keeps only for the invalidator.
    fn retained_log_bytes(&self) -> Option<u64> {
        None
    }

    /// Does the invalidator's replication slot exist? Fails if one of that name cannot be the invalidator's.
    fn has_slot(&self, _settings: &Settings) -> Result<bool> {
        Ok(false)
    }

    /// Only a server for which `has_slot` is true is asked to.
    async fn drop_slot(&mut self, _name: &str) -> Result<()> {
        Ok(())
    }
}

/// The connection that carries a stream. An error that is not transient would repeat in a replay.
pub(super) trait Log<P: Primary> {
    /// Passes the buffered input to the follower.
    fn decode(&mut self, follower: &mut P::Follower, now: MonoTime, changes: &mut Changes) -> Result<Stop>;

    /// Waits for more input, and returns its length.
    async fn receive(&mut self) -> Result<usize>;
}

/// A connection to a read replica. A listed replica may also be the primary itself, as after its promotion.
pub(super) trait Replica<P: Primary>: Sized {
    /// Fails unless the server follows the primary.
    async fn open(login: &Login, primary: &P::Lineage) -> Result<Self>;

    fn host(&self) -> &Host;

    fn is_primary(&self) -> bool;

    /// The transactions that its readers see.
    async fn replayed(&mut self) -> Result<Progress<P>>;
}

/// The database's state as the invalidator watches it. The sample is read before the catalog.
pub(super) struct Probe<P: Primary> {
    pub(super) snapshot: Snapshot<P>,
    pub(super) sample: Sample,
    pub(super) catalog: P::Catalog,
}

pub(super) struct Started<P: Primary> {
    pub(super) follower: P::Follower,
    pub(super) log: P::Log,
    /// Reports the engine's progress to a server that wants it, until that fails.
    pub(super) confirmations: Option<LocalBoxFuture<'static, Error>>,
}

/// Connects to the first of the URL's hosts that is a primary.
pub(super) async fn open_primary<P: Primary>(login: &Login, settings: &Settings) -> Result<P> {
    let mut failures: Vec<Error> = Vec::new();
    for host in &login.target.hosts {
        match P::open_at(login, host, settings).await {
            Ok(primary) => return Ok(primary),
            Err(error) => failures.push(error),
        }
    }
    let messages: Vec<&str> = failures.iter().map(|failure| failure.message.as_str()).collect();
    let kind = if failures.iter().all(Error::is_transient) { ErrorKind::Reply } else { ErrorKind::Other };
    Err(Error::new(kind, messages.join("\n")))
}

pub(super) fn refuse_critical(problems: &[Problem]) -> Result<()> {
    let critical = problems.iter().filter(|problem| problem.severity == Severity::Critical);
    let messages: Vec<&str> = critical.map(|problem| problem.message.as_str()).collect();
    if messages.is_empty() {
        return Ok(());
    }
    Err(Error::from(messages.join("\n")).with_hint("`russet invalidator check` prints the SQL that is needed."))
}
