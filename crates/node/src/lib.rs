//! The command handlers (`commands`), and a complete server that consumes and produces bytes (`Node`).
//!
//! It has no sockets, files, threads or clocks; a `Host` provides them. `russet-reactor` drives a node in production,
//! and the integration tests drive it directly, so this crate has no unit tests.
//!
//! This crate is internal to Russet. Programs use the crate `russet`.
#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

pub mod commands;
mod event_loop;

pub use event_loop::{LinkAddresses, NewConnection, Node, READ_BYTES_MAX, Read, ReadBatch, Turn, TurnStep};

use russet_core::{base, config, resp, spec, storage, types};
use russet_data::{keyspace, persistence};
use russet_lua as scripting;
use russet_protocols::{cluster, replication, sentinel};
use russet_search as search;
use russet_server::{acl, dispatch, pubsub, service, state, time_share, tracking};
