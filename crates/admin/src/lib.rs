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
pub mod capacity;
pub mod check;
pub mod client;
pub mod connection;
mod error;
pub mod group;
pub mod hidden_keys;
pub mod http;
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

pub use error::{Error, ErrorKind, Fault, Result, TlsFault};

use russet_core::{base, config, resp, spec};
use russet_node::commands;
use russet_protocols::cluster;
use russet_server::{acl, state};
