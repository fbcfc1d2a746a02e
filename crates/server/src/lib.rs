//! The state of a server (`state`, `acl`, `pubsub`, `tracking`), command dispatch (`dispatch`), and the services that
//! apply persistence, replication and the cluster to that state (`service`).
//!
//! It contains no command handlers, which it receives as a table, and performs no I/O. `russet-node` and
//! `russet-reactor` call it.
//!
//! This crate is internal to Russet. Programs use the crate `russet`.
#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

pub mod acl;
pub mod dispatch;
pub mod pubsub;
pub mod service;
pub mod state;
pub mod time_share;
pub mod tracking;

use russet_core::{base, config, resp, spec, storage, types};
use russet_data::{keyspace, persistence};
use russet_lua as scripting;
use russet_protocols::{cluster, replication, sentinel};
use russet_search as search;
