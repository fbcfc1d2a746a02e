//! The dataset: databases, expiry, eviction and point-in-time views (`keyspace`), and the RDB and AOF formats
//! (`persistence`).
//!
//! It has no clients or commands, and does not decide when to save. `russet-server`, the command handlers in
//! `russet-node` and the offline file tools call it.
//!
//! This crate is internal to Russet. Programs use the crate `russet`.
#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

pub mod keyspace;
pub mod persistence;

use russet_core::{base, config, resp, storage, types};
use russet_search as search;
