//! Russet, a cache server for the Redis protocol, as a library.
//!
//! The entry point is [`reactor::start::run`], which runs a server in the calling process until it shuts down:
//!
//! ```no_run
//! use russet::config::file::Role;
//!
//! fn main() -> std::process::ExitCode {
//!     let arguments = ["--port", "7000", "--maxmemory", "1gb"].map(Into::into);
//!     russet::reactor::start::run("russet", &arguments, Role::Server, "")
//! }
//! ```
//!
//! [`cli::main`] runs the whole command line instead. The manual's page `docs/applications/testing.md` shows how a
//! test starts its own server.
//!
//! The server's internal modules are hidden here, and ARCHITECTURE.md describes them. Among
//! the paths under `russet::`, only those that the manual shows keep working in later releases.
#![forbid(unsafe_code)]

pub mod cli;
mod released;

#[doc(hidden)]
pub use released::{base, dispatch, keyspace, persistence, replication, scripting, server, service, storage, types};
pub use released::{config, reactor};
#[doc(hidden)]
pub use russet_core::{resp, spec};
#[doc(hidden)]
pub use russet_node::{commands, node};
#[doc(hidden)]
pub use russet_protocols::{cluster, sentinel};
#[doc(hidden)]
pub use russet_search::search;
#[doc(hidden)]
pub use russet_server::{acl, pubsub, tracking};
