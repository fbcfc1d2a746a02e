//! The ordinary connection to the primary. It holds the lock, and changes nothing.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::{Duration, Instant};

use russet_invalidator::follower::Follower;
use russet_invalidator::mysql::{
    Binlog, BinlogFollower, Catalog, GtidSet, Server, Start, format_position, replication_problem, server_problems,
    table_problems,
};
use russet_invalidator::rules::{BoundRule, Rule};
use russet_invalidator::source::{Position, Sample, Session, Stream};
use russet_invalidator::target::Host;
use russet_invalidator::{Digest, Problem, Settings};

use super::connection::Connection;
use super::log::{is_privilege_missing, open_log};
use super::login::connect;
use super::replica::{Lineage, ReadReplica};
use crate::admin::{Error, ErrorKind, Result, bail};
use crate::invalidator::cache::read_checkpoints;
use crate::invalidator::database::{Primary, Probe, Row, Started, refuse_critical};
use crate::invalidator::driver::Driver;
use crate::invalidator::login::Login;

/// Listing the variables is slower than the rest of a probe, and delays the transactions that wait for a snapshot.
const VARIABLES_INTERVAL: Duration = Duration::from_secs(1);

pub(in crate::invalidator) struct Control {
    connection: Connection,
    /// The database of the rules that name none.
    default_schema: String,
    server: Server,
    server_read_at: Instant,
    /// The transactions at the latest probe.
    gtids: GtidSet,
}

impl Primary for Control {
    type Catalog = Catalog;
    type Lineage = Lineage;
    type Follower = BinlogFollower;
    type Log = Connection;
    type Replica = ReadReplica;

    async fn open_at(login: &Login, host: &Host, _settings: &Settings) -> Result<Control> {
        let mut connection = connect(login, host).await?;
        let mut server = connection.read_server().await?;
        require_writable(&server, host)?;
        server.binlog = connection.read_binlog(&server).await?;
        let default_schema = login.target.database.clone();
        Ok(Control { connection, default_schema, server, server_read_at: Instant::now(), gtids: GtidSet::default() })
    }

    fn host(&self) -> &Host {
        &self.connection.socket.host
    }

    async fn probe(&mut self, settings: &Settings) -> Result<Probe<Control>> {
        if self.server_read_at.elapsed() >= VARIABLES_INTERVAL {
            let history = self.history();
            self.server = self.connection.read_server().await?;
            self.server_read_at = Instant::now();
            require_writable(&self.server, self.host())?;
            if self.history() != history {
                return Err(self.connection.socket.failure("the server's ID has changed"));
            }
        }
        // The clock is read before the position that must cover it.
        let unix_ms = self.connection.read_clock_ms().await?;
        self.server.binlog = self.connection.read_binlog(&self.server).await?;
        // Without a binlog, the server has a critical problem.
        let position = if let Binlog::Enabled { end, .. } = self.server.binlog { end } else { Position(0) };
        let snapshot = self.connection.read_snapshot(self.server.flavor()).await?;
        self.gtids = snapshot.gtids().clone();
        let catalog = self.read_catalog(&settings.rules).await?;
        Ok(Probe { snapshot, sample: Sample { position, unix_ms }, catalog })
    }

    fn history(&self) -> String {
        self.server.identity()
    }

    fn lineage(&self) -> Lineage {
        Lineage { identity: self.history(), gtids: self.gtids.clone() }
    }

    fn server_problems(&self, _settings: &Settings) -> Vec<Problem> {
        server_problems(&self.server)
    }

    fn table_problems(&self, catalog: &Catalog, settings: &Settings) -> Vec<Problem> {
        table_problems(&self.server, catalog, settings)
    }

    async fn replication_problem(&mut self, login: &Login) -> Result<Option<Problem>> {
        match open_log(login, self.host(), &self.server, &self.gtids).await {
            Err(error) if is_privilege_missing(&error) => Ok(Some(replication_problem(&self.server))),
            opened => opened.map(|_| None),
        }
    }

    fn bind(catalog: &Catalog, index: usize, rule: &Rule) -> std::result::Result<BoundRule, String> {
        catalog.bind(index, rule)
    }

    async fn sample_rows(&mut self, catalog: &Catalog, index: usize, rule: &Rule, count: usize) -> Result<Vec<Row>> {
        self.connection.query(&catalog.sample_query(index, rule, count)).await
    }

    fn session(&self, catalog: &Catalog, present: Sample, is_complete: bool) -> Session {
        catalog.session(&self.server, present, is_complete)
    }

    async fn try_lock(&mut self, name: &str) -> Result<bool> {
        let [is_locked] = self.connection.values(&format!("SELECT GET_LOCK({}, 0)", lock_of(name))).await?;
        Ok(is_locked == "1")
    }

    async fn limit_idle_time(&mut self) -> Result<()> {
        self.connection.query("SET wait_timeout = 30").await.map(drop)
    }

    async fn prepare(&mut self, driver: &Driver, catalog: &Catalog, is_first: bool) -> Result<()> {
        let setup = &driver.setup;
        if !is_first {
            return Ok(());
        }
        refuse_critical(self.replication_problem(&setup.database).await?.as_slice())?;
        let Err(refusal) = refuse_critical(&self.table_problems(catalog, &setup.settings)) else { return Ok(()) };
        // After the very first start, one table's problem must not stop the invalidation of the others.
        let client = setup.cache.client();
        let checkpoints = read_checkpoints(&client, &setup.cache.owners(&client).await?, &setup.settings.name).await?;
        if checkpoints.iter().any(Option::is_some) { Ok(()) } else { Err(refusal) }
    }

    async fn start(
        &mut self,
        driver: &Rc<Driver>,
        catalog: &Catalog,
        stream: Stream,
    ) -> Result<Option<Started<Control>>> {
        let setup = &driver.setup;
        let flavor = self.server.flavor();
        let bookmark = GtidSet::parse(driver.engine.borrow().bookmark());
        let (gtids, position) = match stream.from {
            // Without a valid bookmark, the server sends its whole log, or refuses.
            Some(position) => (bookmark.unwrap_or_default(), position),
            None => (self.connection.read_visible_gtids(flavor).await?, self.read_end_of_log().await?),
        };
        let present = self.connection.read_snapshot(flavor).await?;
        let log = open_log(&setup.database, self.host(), &self.server, &gtids).await?;
        let start = Start { gtids, position, barrier: stream.must_settle.then(|| present.gtids().clone()) };
        let follower = BinlogFollower::new(driver.now(), &setup.settings, &self.server, catalog, start);
        Ok(Some(Started { follower, log, confirmations: None }))
    }

    async fn consult(&mut self, follower: &RefCell<BinlogFollower>) -> Result<()> {
        let tables = follower.borrow_mut().take_wanted_shapes();
        if !tables.is_empty() {
            let mut shapes = Vec::new();
            for table in tables {
                let shape = self.connection.read_shape(&table).await?;
                shapes.push((table, shape));
            }
            let end_of_log = self.read_end_of_log().await?;
            follower.borrow_mut().handle_shapes(shapes, end_of_log);
        }
        let snapshot = self.connection.read_snapshot(self.server.flavor()).await?;
        follower.borrow_mut().handle_snapshot(snapshot);
        Ok(())
    }

    /// The server may also refuse the bookmark of a checkpoint at the very end of its log.
    async fn skip_log(&mut self) -> Result<Position> {
        Ok(Position(self.read_end_of_log().await?.0 + 1))
    }

    async fn mark_commits(&mut self) -> Result<Position> {
        self.read_end_of_log().await
    }

    async fn is_followed(&mut self, name: &str) -> Result<bool> {
        let [is_free] = self.connection.values(&format!("SELECT IS_FREE_LOCK({})", lock_of(name))).await?;
        Ok(is_free == "0")
    }

    fn format_position(position: Position) -> String {
        format_position(position)
    }
}

impl Control {
    async fn read_end_of_log(&mut self) -> Result<Position> {
        match self.connection.read_binlog(&self.server).await? {
            Binlog::Enabled { end, .. } => Ok(end),
            _ => bail!("{}: cannot read the binlog's position; run `russet invalidator check`", self.host()),
        }
    }

    async fn read_catalog(&mut self, rules: &[Rule]) -> Result<Catalog> {
        let mut described = BTreeMap::new();
        loop {
            let unknown = match Catalog::new(rules, &self.default_schema, &described) {
                Ok(catalog) => return Ok(catalog),
                Err(unknown) => unknown,
            };
            for name in unknown {
                let table = self.connection.describe(&name).await?;
                described.insert(name, table);
            }
        }
    }
}

/// A replica may be promoted soon, so the error is transient.
fn require_writable(server: &Server, host: &Host) -> Result<()> {
    if server.is_read_only() {
        return Err(Error::new(ErrorKind::Reply, format!("{host} is read-only; `database` must name the primary")));
    }
    Ok(())
}

/// The lock's name in quotes. It may have only 64 characters.
fn lock_of(name: &str) -> String {
    format!("'russet invalidator {}'", Digest::of([name]))
}
