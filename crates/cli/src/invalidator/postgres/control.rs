//! The queries on an ordinary connection to the primary. Apart from the slot, they change nothing.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use postgres_protocol::escape::{escape_identifier, escape_literal};
use russet_invalidator::follower::Follower;
use russet_invalidator::postgres::{
    Catalog, PgoutputFollower, SERVER_QUERY, Server, Slot, Snapshot, Visibility, format_position, parse_position,
    server_problems, table_problems,
};
use russet_invalidator::rules::{BoundRule, Rule};
use russet_invalidator::source::{Position, Sample, Session, Stream};
use russet_invalidator::target::Host;
use russet_invalidator::{Digest, Problem, Settings};

use super::connection::Connection;
use super::log::{confirm, start_command};
use super::login::{Mode, connect};
use super::replica::Standby;
use crate::admin::check::Severity;
use crate::admin::{Error, ErrorKind, Result, bail};
use crate::daemon_log as log;
use crate::invalidator::database::{Primary, Probe, Row, Started, refuse_critical};
use crate::invalidator::driver::Driver;
use crate::invalidator::login::Login;
use crate::invalidator::socket::SILENCE_MAX;

/// SQLSTATEs: a missing privilege, and a slot that another connection still holds.
const INSUFFICIENT_PRIVILEGE: &str = "42501";
const OBJECT_IN_USE: &str = "55006";

pub(in crate::invalidator) struct Control {
    connection: Connection,
    server: Server,
    /// The statements that run the prepared queries.
    read_server: String,
    read_catalog: String,
}

impl Primary for Control {
    type Catalog = Catalog;
    type Lineage = Server;
    type Follower = PgoutputFollower;
    type Log = Connection;
    type Replica = Standby;

    async fn open_at(login: &Login, host: &Host, settings: &Settings) -> Result<Control> {
        let mut connection = connect(login, host, Mode::Queries).await?;
        let read_server = format!("EXECUTE server({})", escape_literal(&settings.name));
        let [server] = connection.values(&format!("PREPARE server(name) AS {SERVER_QUERY}; {read_server}")).await?;
        let server: Server =
            serde_json::from_str(&server).map_err(|error| connection.socket.failure(&error.to_string()))?;
        // A standby takes every transaction for visible. It may be promoted soon, so the error is transient.
        if server.timeline.is_none() {
            return Err(Error::new(ErrorKind::Reply, format!("{host} is a standby; `database` must name the primary")));
        }
        let (query, arguments) = Catalog::query(&server, settings);
        connection.query(&format!("PREPARE catalog(name, name[], name[]) AS {query}")).await?;
        connection.query("SET plan_cache_mode = force_generic_plan").await?;
        // An older server lacks this setting, and is refused later, with a clearer message.
        if server.version >= 140_000 {
            connection.query("SET idle_session_timeout = 0").await?;
        }
        Ok(Control { connection, server, read_server, read_catalog: format!("EXECUTE catalog({arguments})") })
    }

    fn host(&self) -> &Host {
        &self.connection.socket.host
    }

    async fn probe(&mut self, settings: &Settings) -> Result<Probe<Control>> {
        // Each statement has a snapshot of its own. The clock is read before the position that must cover it.
        let sql = format!(
            "SELECT pg_current_snapshot(), floor(extract(epoch FROM clock_timestamp()) * 1000)::int8; \
             SELECT pg_current_wal_flush_lsn(); {}; {}",
            self.read_server, self.read_catalog
        );
        let [snapshot, unix_ms, position, server, catalog] = self.connection.values(&sql).await?;
        self.server = serde_json::from_str(&server).map_err(|_| self.unexpected())?;
        let parse = || {
            Some(Probe {
                snapshot: Snapshot::parse(&snapshot)?,
                sample: Sample { position: parse_position(&position)?, unix_ms: unix_ms.parse().ok()? },
                catalog: Catalog::parse(&catalog, settings.rules.len())?,
            })
        };
        parse().ok_or_else(|| self.unexpected())
    }

    fn history(&self) -> String {
        format!("{} {}", self.server.system_id, self.server.timeline.as_deref().unwrap_or_default())
    }

    fn lineage(&self) -> Server {
        self.server.clone()
    }

    fn server_problems(&self, settings: &Settings) -> Vec<Problem> {
        server_problems(&self.server, settings)
    }

    fn table_problems(&self, catalog: &Catalog, settings: &Settings) -> Vec<Problem> {
        table_problems(&self.server, catalog, settings)
    }

    async fn replication_problem(&mut self, login: &Login) -> Result<Option<Problem>> {
        match connect(login, self.host(), Mode::Replication).await {
            Err(error) if error.code() == INSUFFICIENT_PRIVILEGE => {
                let problem = Problem::new(Severity::Critical, "replication-login", error.message);
                Ok(Some(problem.with_sql(format!("ALTER ROLE {} REPLICATION;", self.server.user))))
            }
            connected => connected.map(|_| None),
        }
    }

    fn bind(catalog: &Catalog, index: usize, rule: &Rule) -> std::result::Result<BoundRule, String> {
        catalog.bind(index, rule)
    }

    async fn sample_rows(&mut self, catalog: &Catalog, index: usize, rule: &Rule, count: usize) -> Result<Vec<Row>> {
        let columns: Vec<String> = rule.columns().into_iter().map(escape_identifier).collect();
        let table = catalog.table_name(index).unwrap_or_default();
        let select = format!("SELECT {} FROM {table} LIMIT {count}", columns.join(", "));
        self.connection.query(&format!("SET LOCAL statement_timeout = '5s'; {select}")).await
    }

    fn session(&self, catalog: &Catalog, present: Sample, is_complete: bool) -> Session {
        let oldest = self.server.slot.as_ref().and_then(Slot::confirmed).unwrap_or(present.position);
        catalog.session(&self.server, oldest, present, is_complete)
    }

    async fn try_lock(&mut self, name: &str) -> Result<bool> {
        let key = Digest::of(["russet invalidator", name]).0 >> 1;
        let [is_locked] = self.connection.values(&format!("SELECT pg_try_advisory_lock({key})")).await?;
        Ok(is_locked == "t")
    }

    async fn limit_idle_time(&mut self) -> Result<()> {
        self.connection.query("SET idle_session_timeout = '30s'").await.map(drop)
    }

    async fn prepare(&mut self, driver: &Driver, catalog: &Catalog, is_first: bool) -> Result<()> {
        let settings = &driver.setup.settings;
        match &self.server.slot {
            Some(slot) if !slot.is_lost => return Ok(()),
            Some(_) => {
                log::line(&format!("The database has invalidated the slot {}", settings.name));
                self.drop_slot(&settings.name).await?;
            }
            // After the very first start, one table's problem must not stop the invalidation of the others.
            None if is_first => refuse_critical(&self.table_problems(catalog, settings))?,
            None => {}
        }
        let wait = "This waits for the writing transactions in pg_stat_activity and pg_prepared_xacts";
        log::line(&format!("Creating the slot {}. {wait}", settings.name));
        self.create_slot(&settings.name).await
    }

    /// None while a previous stream still holds the slot.
    async fn start(
        &mut self,
        driver: &Rc<Driver>,
        catalog: &Catalog,
        stream: Stream,
    ) -> Result<Option<Started<Control>>> {
        let setup = &driver.setup;
        let mut visibility = Visibility::new(driver.now(), setup.replicas.len());
        let (present, xid) = self.fix_start().await?;
        if stream.must_settle {
            visibility.settle_after(xid);
        }
        let from = stream.from.unwrap_or(present);
        let mut connection = connect(&setup.database, self.host(), Mode::Replication).await?;
        match connection.query(&start_command(&setup.settings, from)).await {
            Err(error) if error.code() == OBJECT_IN_USE => return Ok(None),
            started => started?,
        };
        // The server silently skips to the slot's position, and a load balancer may have chosen another server.
        self.probe(&setup.settings).await?;
        let slot = self.server.slot.as_ref();
        if !slot.is_some_and(|slot| slot.active_pid == Some(connection.pid) && slot.confirmed() <= Some(from)) {
            return Err(connection.socket.failure("the slot has been advanced or replaced by another program"));
        }
        connection.socket.timeout = SILENCE_MAX;
        let (reader, writer) = connection.socket.split();
        Ok(Some(Started {
            follower: PgoutputFollower::new(&setup.settings.rules, catalog, visibility, from),
            log: Connection { socket: reader, pid: connection.pid },
            confirmations: Some(Box::pin(confirm(driver.clone(), writer))),
        }))
    }

    async fn consult(&mut self, follower: &RefCell<PgoutputFollower>) -> Result<()> {
        let [snapshot] = self.connection.values("SELECT pg_current_snapshot()").await?;
        follower.borrow_mut().handle_snapshot(Snapshot::parse(&snapshot).ok_or_else(|| self.unexpected())?);
        Ok(())
    }

    async fn skip_log(&mut self) -> Result<Position> {
        Ok(self.fix_start().await?.0)
    }

    /// The position covers asynchronous commits too. The commit of an empty transaction follows it.
    async fn mark_commits(&mut self) -> Result<Position> {
        let [position, _] = self.connection.values("SELECT pg_current_wal_insert_lsn(), pg_current_xact_id()").await?;
        parse_position(&position).ok_or_else(|| self.unexpected())
    }

    async fn is_followed(&mut self, _name: &str) -> Result<bool> {
        Ok(self.server.slot.as_ref().is_some_and(|slot| slot.active_pid.is_some()))
    }

    fn format_position(position: Position) -> String {
        format_position(position)
    }

    fn retained_log_bytes(&self) -> Option<u64> {
        self.server.slot.as_ref()?.retained_bytes
    }

    fn has_slot(&self, settings: &Settings) -> Result<bool> {
        let problems = self.server_problems(settings);
        match (&self.server.slot, problems.iter().find(|problem| problem.code == "slot")) {
            (Some(_), Some(problem)) => bail!("{}", problem.message),
            (slot, _) => Ok(slot.is_some()),
        }
    }

    async fn drop_slot(&mut self, name: &str) -> Result<()> {
        self.connection.query(&format!("SELECT pg_drop_replication_slot({})", escape_literal(name))).await.map(drop)
    }
}

impl Control {
    /// The end of the durable log, and a transaction ID that was assigned afterwards.
    async fn fix_start(&mut self) -> Result<(Position, u64)> {
        let sql = "SELECT pg_current_wal_flush_lsn(); SELECT pg_current_xact_id()";
        let [position, xid] = self.connection.values(sql).await?;
        parse_position(&position).zip(xid.parse().ok()).ok_or_else(|| self.unexpected())
    }

    /// The creation waits for all transactions that are writing.
    async fn create_slot(&mut self, name: &str) -> Result<()> {
        let timeout = std::mem::replace(&mut self.connection.socket.timeout, Duration::MAX);
        let sql = format!("SELECT pg_create_logical_replication_slot({}, 'pgoutput')", escape_literal(name));
        self.connection.query(&sql).await?;
        self.connection.socket.timeout = timeout;
        Ok(())
    }

    fn unexpected(&self) -> Error {
        self.connection.socket.unexpected_result()
    }
}
