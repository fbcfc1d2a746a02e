//! The search engine behind the `FT.*` commands: index definitions and structures, the query language and aggregation.
//!
//! It does not read the keyspace, schedule work or contact other shards. `russet-data` keeps the indexes up to date;
//! `russet-server` and `russet-node` run the queries.
//!
//! This crate is internal to Russet. Programs use the crate `russet`.
#![forbid(unsafe_code)]

pub mod search;

use russet_core::{base, resp, storage, types};
