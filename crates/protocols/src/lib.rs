//! The protocols between servers as sans-I/O state machines: the cluster bus, replication and its log, and sentinel.
//!
//! They open no sockets, read no clocks and do not access the keyspace. `russet-server` and `russet-node` pass them
//! bytes and times and apply their outputs; the simulator runs them on a virtual network.
//!
//! This crate is internal to Russet. Programs use the crate `russet`.
#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

pub mod cluster;
pub mod replication;
pub mod sentinel;

use russet_core::{base, config, resp, storage};
