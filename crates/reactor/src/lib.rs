//! The I/O of a server: the event loop with its sockets, TLS, files, threads and signals.
//!
//! It implements no commands or replication protocols, and does not parse the command line. The `russet` program calls
//! it.
//!
//! This crate is internal to Russet. Programs use the crate `russet`.
#![deny(unsafe_code)]
#![warn(clippy::undocumented_unsafe_blocks)]
#![warn(unreachable_pub)]

mod affinity;
mod audit_log;
mod bus_auth;
mod cgroup;
mod clock;
mod config_sources;
mod crash;
mod descriptors;
mod disk;
mod file_calls;
mod freeing;
mod freeze;
mod host;
mod huge_pages;
mod jobs;
mod log_limit;
mod logging;
mod net;
mod ping_responder;
mod platform;
pub mod start;
mod supervisor;
pub mod sys;
mod threads;
mod title;
mod tls;

pub use cgroup::{free_memory_bytes, is_memory_backed};
pub use clock::Clock;
pub use config_sources::{RealFiles, is_dir_entered};
pub use disk::RealDisk;
pub use host::RealHost;
pub use tls::stream::TlsStream;
pub use tls::{TlsSettings, is_legacy_node_certificate};

use russet_admin::http;
use russet_core::{base, config, resp, storage};
use russet_data::keyspace;
use russet_node::{self as node, commands};
use russet_protocols::{cluster, replication, sentinel};
use russet_server::{acl, dispatch, service, state, time_share};
