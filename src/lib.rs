//! Russet, a cache server for the Redis protocol. ARCHITECTURE.md is the map of its crates.
//!
//! This crate contains only the command line (`cli`), and re-exports the modules of the crates in `crates/`. `main`,
//! the integration tests, the benchmarks and the fuzz targets call it.
//!
//! The library is the paths under `russet::`. Each is a promise to users, which `scripts/check-api` enforces. A module
//! that is not named here, such as a crate's `internal` or `prelude`, is not part of the library.
#![forbid(unsafe_code)]

pub mod cli;
mod released;

pub use released::{
    base, config, dispatch, keyspace, persistence, reactor, replication, scripting, server, service, storage, types,
};
use russet_admin::admin;
pub use russet_core::{resp, spec};
pub use russet_node::{commands, node};
pub use russet_protocols::{cluster, sentinel};
pub use russet_search::search;
pub use russet_server::{acl, pubsub, tracking};
