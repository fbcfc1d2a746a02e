//! The operator's access to servers: an asynchronous administration client, and the metrics endpoint and web console
//! (`http`).
//!
//! The client inspects a deployment as an ordinary client: connections, a survey of all nodes, and the status and
//! findings derived from it. It runs on a tokio runtime, and all futures are `Send`. Deliberately absent: printing,
//! changes to the cluster, and how a connection is opened, which the caller supplies as a `Connector`.
//!
//! Nothing here is on the path of a client's request, so the quick start does not optimize this crate. It binds no
//! sockets and does not parse the command line. `russet-reactor` and the `russet` program call it.
//!
//! This crate is internal to Russet. Programs use the crate `russet`.
#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

pub mod address;
mod capacity;
pub mod check;
mod client;
mod connection;
mod error;
mod group;
pub mod hidden_keys;
pub mod http;
mod migration;
pub mod peer_access;
mod placement;
mod proxy_port;
mod running_copy;
mod settings;
pub mod status;
mod successor;
mod survey;
mod survival;
pub mod topology;
mod users;

pub use capacity::{Capacity, size_class};
pub use client::{Client, Connector, Fields};
pub use connection::{Connection, Frame, FrameExt, Stream};
pub use error::{Error, ErrorKind, Fault, Result, TlsFault};
pub use group::{Clients, CurrentMaster, listed_replicas};
pub use migration::{Dialect, Migration};
pub use placement::{Balance, Domain, Layout, Move, Repair, Server, Shard};
pub use proxy_port::{is_proxy_port, ordinary_port};
pub use running_copy::announce_copy;
pub use settings::{ReplicaKind, RequiredReplicas, Settings, invalid_rule, missing_rules};
pub use successor::{ElectionRisk, Successor, unsynced_warning};
pub use survey::{Node, Survey};
pub use survival::{Survival, Verdict};

use russet_core::{base, config, resp, spec};
use russet_node::commands;
use russet_protocols::cluster;
use russet_server::{acl, state};
