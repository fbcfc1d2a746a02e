//! MySQL and MariaDB as a source: the binlog in row format, read by GTID.
//!
//! `server` and `catalog` describe the database, the latter from each table's `definition`, and `requirements` judges
//! them. `event` decodes the stream, with `payload` for compressed transactions, and `rows` and `value` for changed
//! rows. `statement` reads what is logged as text, in the `tokens` of SQL. `tables` knows which rules a change
//! concerns, `xa` keeps prepared transactions, and `visibility` decides when a transaction may be applied. `follower`
//! combines these into changes.
//!
//! Deliberately absent: connections and logins, which `russet-cli` makes; and the binlog decoder of `mysql_common`,
//! which would add legacy formats to the server's zstd, and lacks MariaDB's events.

mod catalog;
mod definition;
mod event;
mod follower;
mod gtid;
mod payload;
mod position;
mod requirements;
mod rows;
mod server;
mod statement;
mod tables;
mod tokens;
mod value;
mod visibility;
mod xa;

pub use catalog::Catalog;
pub use definition::{Described, TableName};
pub use follower::{BinlogFollower, Start};
pub use gtid::GtidSet;
pub use position::{format_position, parse_position};
pub use requirements::{replication_problem, server_problems, table_problems};
pub use server::{Binlog, Flavor, Server, VARIABLES};
pub use tables::Shape;
pub use tokens::{quote_name, quote_text};
pub use visibility::{Commits, Snapshot};
pub use xa::format_xid;
