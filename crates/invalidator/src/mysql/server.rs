//! The server's variables, and the state of its binlog.

use std::collections::BTreeMap;

use super::definition::TableName;
use super::tokens::quote_text;
use crate::source::Position;

/// The global variables that matter. No server has all of them.
pub const VARIABLES: [&str; 20] = [
    "binlog_checksum",
    "binlog_format",
    "binlog_row_image",
    "binlog_row_metadata",
    "enforce_gtid_consistency",
    "gtid_mode",
    "hostname",
    "innodb_flush_log_at_trx_commit",
    "innodb_native_foreign_keys",
    "innodb_read_only",
    "log_bin",
    "log_replica_updates",
    "log_slave_updates",
    "port",
    "read_only",
    "server_id",
    "server_uuid",
    "sync_binlog",
    "version",
    "wsrep_on",
];

#[derive(Clone)]
pub struct Server {
    /// The values of the [`VARIABLES`] that the server has.
    pub variables: BTreeMap<String, String>,
    /// As in `russet@%`.
    pub user: String,
    pub binlog: Binlog,
    /// Does the server apply another server's log? Only MariaDB is asked.
    pub is_replicating: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Flavor {
    Mysql,
    Mariadb,
}

#[derive(Clone)]
pub enum Binlog {
    /// The user may not ask.
    Denied,
    Disabled,
    /// The names of its files have no number, as when MariaDB keeps it in InnoDB.
    Unsupported,
    Enabled {
        end: Position,
        /// The databases of `binlog-do-db` and `binlog-ignore-db`, separated by commas.
        included: String,
        ignored: String,
    },
}

impl Server {
    pub fn flavor(&self) -> Flavor {
        if self.variable("version").contains("MariaDB") { Flavor::Mariadb } else { Flavor::Mysql }
    }

    /// The major and the minor version.
    pub fn version(&self) -> (u32, u32) {
        let mut numbers = self.variable("version").split('.').map(|number| number.parse().unwrap_or(0));
        (numbers.next().unwrap_or(0), numbers.next().unwrap_or(0))
    }

    /// Distinguishes the server from its replicas.
    pub fn identity(&self) -> String {
        match self.flavor() {
            Flavor::Mysql => self.variable("server_uuid").to_owned(),
            // The nodes of a Galera cluster often share their ID.
            Flavor::Mariadb if self.variable("wsrep_on") == "ON" => {
                ["server_id", "hostname", "port"].map(|name| self.variable(name)).join(" ")
            }
            Flavor::Mariadb => self.variable("server_id").to_owned(),
        }
    }

    /// The readers of Amazon Aurora set only the second variable.
    pub fn is_read_only(&self) -> bool {
        self.variable("read_only") != "OFF" || self.variable("innodb_read_only") == "ON"
    }

    /// False if `binlog-do-db` or `binlog-ignore-db` excludes the table.
    pub(super) fn logs(&self, table: &TableName) -> bool {
        let Binlog::Enabled { included, ignored, .. } = &self.binlog else { return true };
        let is_listed = |list: &str| list.split(',').any(|schema| schema == table.schema);
        if included.is_empty() { ignored.is_empty() || !is_listed(ignored) } else { is_listed(included) }
    }

    /// Empty if the server lacks the variable.
    pub(super) fn variable(&self, name: &str) -> &str {
        self.variables.get(name).map_or("", String::as_str)
    }

    /// From 9.6 on, MySQL logs the rows that a foreign key changes, unless InnoDB is told to enforce the keys itself.
    pub(super) fn logs_cascades(&self) -> bool {
        self.variable("innodb_native_foreign_keys") == "OFF"
    }

    /// The user, as `GRANT` names it.
    pub(super) fn account(&self) -> String {
        let (name, host) = self.user.rsplit_once('@').unwrap_or((&self.user, "%"));
        format!("{}@{}", quote_text(name), quote_text(host))
    }
}
