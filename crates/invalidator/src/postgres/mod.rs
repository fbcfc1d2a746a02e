//! PostgreSQL as a source: logical replication with the built-in `pgoutput` plug-in.
//!
//! `catalog` describes the server and its tables, and `requirements` judges them. `pgoutput` decodes the stream,
//! `visibility` decides when a transaction may be applied, and `follower` combines the two into changes. Deliberately
//! absent: connections and logins, which `russet-cli` makes.

mod catalog;
mod follower;
mod pgoutput;
mod requirements;
mod visibility;

pub use catalog::{APPLICATION_NAME, Catalog, SERVER_QUERY, Server, Slot, format_position, parse_position};
pub use follower::{COPY_DATA, PgoutputFollower};
pub use pgoutput::status_update;
pub use requirements::{server_problems, table_problems};
pub use visibility::{Snapshot, Visibility};
