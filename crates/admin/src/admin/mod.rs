//! Inspects a cluster as an ordinary client: connections, a survey of all nodes, and the status and findings derived from
//! it. Runs on a tokio runtime, and all futures are `Send`. Deliberately absent: printing, changes to the cluster, and how
//! a connection is opened, which the caller supplies as a [`client::Connector`]. Called by `cli` and `http`.

pub mod address;
pub mod capacity;
pub mod check;
pub mod client;
pub mod connection;
mod error;
pub mod group;
pub mod hidden_keys;
pub mod migration;
pub mod peer_access;
pub mod placement;
pub mod proxy_port;
pub mod running_copy;
pub mod settings;
pub mod status;
pub mod successor;
pub mod survey;
pub mod survival;
pub mod topology;
mod users;

pub use error::{Error, ErrorKind, Fault, Result, TlsFault, bail};
