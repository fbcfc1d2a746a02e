//! PostgreSQL as a source: logical replication with the built-in `pgoutput` plug-in.
//!
//! `target` parses a URL, `catalog` describes the server and its tables, and `requirements` judges them. `pgoutput`
//! decodes the stream, `visibility` decides when a transaction may be applied, and `follower` combines the two into
//! changes. Deliberately absent: connections and logins, which `russet-cli` makes.

mod catalog;
mod follower;
mod pgoutput;
mod requirements;
mod target;
mod visibility;

pub use catalog::{APPLICATION_NAME, Catalog, SERVER_QUERY, Server, Slot, format_position, parse_position};
pub use follower::{Follower, Stop};
pub use pgoutput::{DecodeError, status_update};
pub use requirements::{Problem, script, server_problems, table_problems};
pub use target::{Host, SslMode, Target};
pub use visibility::{Obstacle, Snapshot, Visibility};
