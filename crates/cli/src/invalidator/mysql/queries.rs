//! The invalidator's queries for MySQL and MariaDB. No query changes anything.

use std::collections::BTreeMap;

use russet_invalidator::mysql::{
    Binlog, Commits, Described, Flavor, GtidSet, Server, Shape, Snapshot, TableName, VARIABLES, format_xid,
    parse_position, quote_text,
};
use russet_invalidator::source::Position;

use super::connection::{Connection, RawRow};
use crate::admin::Result;

/// The numbers of errors.
pub(super) const PRIVILEGE_NEEDED: &str = "1227";
const DATABASE_DENIED: &str = "1044";
const TABLE_DENIED: &str = "1142";
const UNKNOWN_DATABASE: &str = "1049";
const UNKNOWN_TABLE: &str = "1146";
const INVALID_DATABASE_NAME: &str = "1102";
const INVALID_TABLE_NAME: &str = "1103";

const MARIADB_SNAPSHOT: &str = "SHOW STATUS LIKE 'Binlog\\_%'; SHOW STATUS LIKE 'Rpl_semi_sync_master_wait_sessions'; \
                                SELECT 'logged', @@global.gtid_binlog_pos; XA RECOVER";

impl Connection {
    /// The result lacks the state of the binlog.
    pub(super) async fn read_server(&mut self) -> Result<Server> {
        let sql = format!(
            "SHOW GLOBAL VARIABLES WHERE Variable_name IN ({}); SELECT 'user', CURRENT_USER()",
            VARIABLES.map(quote_text).join(", ")
        );
        let pair = |row: Vec<Option<String>>| <[_; 2]>::try_from(row).ok().and_then(|[name, value]| name.zip(value));
        let mut variables: BTreeMap<String, String> = self.query(&sql).await?.into_iter().filter_map(pair).collect();
        let user = variables.remove("user").unwrap_or_default();
        let mut server = Server { variables, user, binlog: Binlog::Disabled, is_replicating: false };
        if server.flavor() == Flavor::Mariadb {
            let rows = self.query("SHOW GLOBAL STATUS LIKE 'Slaves_running'").await?;
            server.is_replicating = rows.into_iter().filter_map(pair).any(|(_, count)| count != "0");
        }
        Ok(server)
    }

    pub(super) async fn read_binlog(&mut self, server: &Server) -> Result<Binlog> {
        let has_new_name = server.flavor() == Flavor::Mysql && server.version() >= (8, 2);
        let rows = match self.query(if has_new_name { "SHOW BINARY LOG STATUS" } else { "SHOW MASTER STATUS" }).await {
            Err(error) if error.code() == PRIVILEGE_NEEDED => return Ok(Binlog::Denied),
            rows => rows?,
        };
        let Some(row) = rows.first() else { return Ok(Binlog::Disabled) };
        let [Some(file), Some(offset), included, ignored, ..] = &row[..] else {
            return Err(self.socket.unexpected_result());
        };
        let Some(end) = offset.parse().ok().and_then(|offset| parse_position(file.as_bytes(), offset)) else {
            return Ok(Binlog::Unsupported);
        };
        Ok(Binlog::Enabled {
            end,
            included: included.clone().unwrap_or_default(),
            ignored: ignored.clone().unwrap_or_default(),
        })
    }

    pub(super) async fn read_clock_ms(&mut self) -> Result<u64> {
        let [unix_ms] = self.values("SELECT FLOOR(UNIX_TIMESTAMP(NOW(3)) * 1000)").await?;
        unix_ms.parse().map_err(|_| self.socket.unexpected_result())
    }

    pub(super) async fn read_gtids(&mut self, expression: &str) -> Result<GtidSet> {
        let [gtids] = self.values(&format!("SELECT {expression}")).await?;
        GtidSet::parse(&gtids).ok_or_else(|| self.socket.unexpected_result())
    }

    pub(super) async fn read_snapshot(&mut self, flavor: Flavor) -> Result<Snapshot> {
        if flavor == Flavor::Mysql {
            return Ok(Snapshot::Mysql { executed: self.read_gtids("@@global.gtid_executed").await? });
        }
        let rows = self.query_raw(MARIADB_SNAPSHOT).await?;
        parse_mariadb_snapshot(&rows).ok_or_else(|| self.socket.unexpected_result())
    }

    /// The transactions that readers can see. MariaDB reads a file of its binlog to find them.
    pub(super) async fn read_visible_gtids(&mut self, flavor: Flavor) -> Result<GtidSet> {
        if flavor == Flavor::Mysql {
            return self.read_gtids("@@global.gtid_executed").await;
        }
        let [_, file, _, offset] = self.values("SHOW STATUS LIKE 'Binlog_snapshot_%'").await?;
        self.read_gtids(&format!("BINLOG_GTID_POS({}, {})", quote_text(&file), quote_text(&offset))).await
    }

    pub(super) async fn describe(&mut self, name: &TableName) -> Result<Described> {
        let rows = match self.query(&format!("SHOW CREATE TABLE {}", name.quoted())).await {
            Ok(rows) => rows,
            Err(error) => {
                return match error.code() {
                    TABLE_DENIED if error.message.contains("SHOW VIEW") => Ok(Described::View),
                    TABLE_DENIED | DATABASE_DENIED => Ok(Described::Denied),
                    UNKNOWN_TABLE | UNKNOWN_DATABASE | INVALID_DATABASE_NAME | INVALID_TABLE_NAME => {
                        Ok(Described::Missing)
                    }
                    _ => Err(error),
                };
            }
        };
        let described = rows.first().and_then(|row| Described::parse(row.get(1)?.as_deref()?, &name.schema));
        described.ok_or_else(|| format!("{}: cannot understand the definition of {name}", self.socket.host).into())
    }

    /// The server lists a table's triggers only for a user with the privilege `TRIGGER`.
    pub(super) async fn read_shape(&mut self, name: &TableName) -> Result<Shape> {
        let schema = quote_text(&name.schema);
        let table = quote_text(&name.table);
        let privilege = "WHERE PRIVILEGE_TYPE = 'TRIGGER' AND REPLACE(GRANTEE, '''', '') = CURRENT_USER()";
        let sql = format!(
            "SELECT NOT EXISTS (SELECT 1 FROM information_schema.TRIGGERS \
                                WHERE EVENT_OBJECT_SCHEMA = {schema} AND EVENT_OBJECT_TABLE = {table}) \
               AND (EXISTS (SELECT 1 FROM information_schema.USER_PRIVILEGES {privilege}) \
                 OR EXISTS (SELECT 1 FROM information_schema.SCHEMA_PRIVILEGES {privilege} \
                            AND {schema} LIKE TABLE_SCHEMA) \
                 OR EXISTS (SELECT 1 FROM information_schema.TABLE_PRIVILEGES {privilege} \
                            AND TABLE_SCHEMA = {schema} AND TABLE_NAME = {table})) \
             FROM information_schema.TABLES WHERE TABLE_SCHEMA = {schema} AND TABLE_NAME = {table} \
               AND ENGINE IN ('InnoDB', 'MyISAM', 'Aria', 'MEMORY', 'RocksDB')"
        );
        let rows = match self.query(&sql).await {
            // The statement's names may be unfit for a query.
            Err(error) if !error.is_transient() => return Ok(Shape::Unknown),
            rows => rows?,
        };
        match &rows.concat()[..] {
            [Some(is_plain)] if is_plain == "1" => Ok(Shape::Plain),
            [_] => Ok(Shape::Triggering),
            _ => Ok(Shape::Unknown),
        }
    }
}

fn parse_mariadb_snapshot(rows: &[RawRow]) -> Option<Snapshot> {
    let (pairs, prepared) = rows.split_at(rows.iter().take_while(|row| row.len() == 2).count());
    let value = |name: &str| {
        let row = pairs.iter().find(|row| row[0].as_deref() == Some(name.as_bytes()))?;
        str::from_utf8(row[1].as_deref()?).ok()
    };
    let offset = value("Binlog_snapshot_position")?.parse().ok()?;
    let commits = Commits {
        // A server without a binlog names no file.
        position: parse_position(value("Binlog_snapshot_file")?.as_bytes(), offset).unwrap_or(Position(0)),
        group_count: value("Binlog_group_commits")?.parse().ok()?,
        is_waiting: value("Rpl_semi_sync_master_wait_sessions")? != "0",
    };
    let xid_of = |row: &RawRow| {
        let [Some(format_id), Some(gtrid_length), _, Some(data)] = &row[..] else { return None };
        let (gtrid, bqual) = data.split_at_checked(str::from_utf8(gtrid_length).ok()?.parse().ok()?)?;
        Some(format_xid(gtrid, bqual, str::from_utf8(format_id).ok()?))
    };
    let prepared = prepared.iter().map(xid_of).collect::<Option<_>>()?;
    Some(Snapshot::Mariadb { commits, logged: GtidSet::parse(value("logged")?)?, prepared })
}
