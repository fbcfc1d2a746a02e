//! The I/O of a server: the event loop with its sockets, TLS, files, threads and signals.
//!
//! It implements no commands or replication protocols, and does not parse the command line. The `russet` program calls
//! it.
//!
//! This crate is internal to Russet. Programs use the crate `russet`.
#![deny(unsafe_code)]
#![warn(clippy::undocumented_unsafe_blocks)]

pub mod reactor;

use russet_admin::http;
use russet_core::{base, config, resp, storage};
use russet_data::keyspace;
use russet_node::{commands, node};
use russet_protocols::{cluster, replication, sentinel};
use russet_server::{acl, dispatch, server, service, time_share};
