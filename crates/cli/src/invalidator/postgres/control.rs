//! The queries on an ordinary connection to the primary. Apart from the slot, they change nothing.

use std::time::Duration;

use postgres_protocol::escape::{escape_identifier, escape_literal};
use russet_invalidator::postgres::{Catalog, Host, SERVER_QUERY, Server, Snapshot, parse_position, server_problems};
use russet_invalidator::source::{Position, Sample};
use russet_invalidator::{Digest, Settings};

use super::connection::{Connection, Row};
use super::login::{Login, Mode};
use crate::admin::{Error, ErrorKind, Result, bail};

pub(crate) struct Control {
    connection: Connection,
    /// As it was when the connection was opened, or at the latest probe.
    pub(crate) server: Server,
    /// The statements that run the prepared queries.
    read_server: String,
    read_catalog: String,
    rule_count: usize,
}

/// The database's state as the invalidator watches it. The fields are read in this order.
pub(crate) struct Probe {
    pub(crate) snapshot: Snapshot,
    pub(crate) sample: Sample,
    pub(crate) server: Server,
    pub(crate) catalog: Catalog,
}

impl Control {
    /// Connects to the first of the URL's hosts that is a primary.
    pub(crate) async fn open(login: &Login, settings: &Settings) -> Result<Control> {
        let mut failures: Vec<Error> = Vec::new();
        for host in &login.target.hosts {
            match Control::open_at(login, host, settings).await {
                Ok(control) => return Ok(control),
                Err(error) => failures.push(error),
            }
        }
        let messages: Vec<&str> = failures.iter().map(|failure| failure.message.as_str()).collect();
        let kind = if failures.iter().all(Error::is_transient) { ErrorKind::Reply } else { ErrorKind::Other };
        Err(Error::new(kind, messages.join("\n")))
    }

    pub(crate) fn host(&self) -> &Host {
        &self.connection.host
    }

    pub(crate) async fn probe(&mut self) -> Result<Probe> {
        // Each statement has a snapshot of its own. The clock is read before the position that must cover it.
        let sql = format!(
            "SELECT pg_current_snapshot(), floor(extract(epoch FROM clock_timestamp()) * 1000)::int8; \
             SELECT pg_current_wal_flush_lsn(); {}; {}",
            self.read_server, self.read_catalog
        );
        let [snapshot, unix_ms, position, server, catalog] = self.connection.values(&sql).await?;
        let parse = || {
            Some(Probe {
                snapshot: Snapshot::parse(&snapshot)?,
                sample: Sample { position: parse_position(&position)?, unix_ms: unix_ms.parse().ok()? },
                server: serde_json::from_str(&server).ok()?,
                catalog: Catalog::parse(&catalog, self.rule_count)?,
            })
        };
        let probe = parse().ok_or_else(|| self.unexpected())?;
        self.server = probe.server.clone();
        Ok(probe)
    }

    pub(super) async fn snapshot(&mut self) -> Result<Snapshot> {
        let [snapshot] = self.connection.values("SELECT pg_current_snapshot()").await?;
        Snapshot::parse(&snapshot).ok_or_else(|| self.unexpected())
    }

    /// The end of the durable log, and a transaction ID that was assigned afterwards.
    pub(super) async fn fix_start(&mut self) -> Result<(Position, u64)> {
        let sql = "SELECT pg_current_wal_flush_lsn(); SELECT pg_current_xact_id()";
        let [position, xid] = self.connection.values(sql).await?;
        parse_position(&position).zip(xid.parse().ok()).ok_or_else(|| self.unexpected())
    }

    /// A position behind all commits so far, asynchronous ones too. The commit of an empty transaction follows it, so
    /// the stream passes it even if the database is idle.
    pub(crate) async fn mark_commits(&mut self) -> Result<Position> {
        let [position, _] = self.connection.values("SELECT pg_current_wal_insert_lsn(), pg_current_xact_id()").await?;
        parse_position(&position).ok_or_else(|| self.unexpected())
    }

    /// Excludes other instances until the connection closes.
    pub(crate) async fn try_lock(&mut self, name: &str) -> Result<bool> {
        let key = Digest::of(["russet invalidator", name]).0 >> 1;
        let [is_locked] = self.connection.values(&format!("SELECT pg_try_advisory_lock({key})")).await?;
        Ok(is_locked == "t")
    }

    /// Makes the server close this connection, and so release the lock, if the process freezes or loses its network.
    pub(super) async fn limit_idle_time(&mut self) -> Result<()> {
        self.connection.query("SET idle_session_timeout = '30s'").await.map(drop)
    }

    /// Fails if a slot of that name exists, but cannot be the invalidator's.
    pub(crate) fn has_own_slot(&self, settings: &Settings) -> Result<bool> {
        let problems = server_problems(&self.server, settings);
        match (&self.server.slot, problems.iter().find(|problem| problem.code == "slot")) {
            (Some(_), Some(problem)) => bail!("{}", problem.message),
            (slot, _) => Ok(slot.is_some()),
        }
    }

    /// This waits for all transactions that are writing.
    pub(super) async fn create_slot(&mut self, name: &str) -> Result<()> {
        let timeout = std::mem::replace(&mut self.connection.timeout, Duration::MAX);
        let sql = format!("SELECT pg_create_logical_replication_slot({}, 'pgoutput')", escape_literal(name));
        self.connection.query(&sql).await?;
        self.connection.timeout = timeout;
        Ok(())
    }

    pub(crate) async fn drop_slot(&mut self, name: &str) -> Result<()> {
        self.connection.query(&format!("SELECT pg_drop_replication_slot({})", escape_literal(name))).await.map(drop)
    }

    /// Reads some rows. `table` is quoted already.
    pub(crate) async fn sample_rows(&mut self, table: &str, columns: &[&str], count: usize) -> Result<Vec<Row>> {
        let columns: Vec<String> = columns.iter().copied().map(escape_identifier).collect();
        let select = format!("SELECT {} FROM {table} LIMIT {count}", columns.join(", "));
        self.connection.query(&format!("SET LOCAL statement_timeout = '5s'; {select}")).await
    }

    async fn open_at(login: &Login, host: &Host, settings: &Settings) -> Result<Control> {
        let mut connection = login.connect(host, Mode::Queries).await?;
        let read_server = format!("EXECUTE server({})", escape_literal(&settings.name));
        let [server] = connection.values(&format!("PREPARE server(name) AS {SERVER_QUERY}; {read_server}")).await?;
        let server: Server = serde_json::from_str(&server).map_err(|error| connection.failure(&error.to_string()))?;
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
        let read_catalog = format!("EXECUTE catalog({arguments})");
        Ok(Control { connection, server, read_server, read_catalog, rule_count: settings.rules.len() })
    }

    fn unexpected(&self) -> Error {
        self.connection.failure("unexpected result of a query")
    }
}
