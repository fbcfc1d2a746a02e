//! The operator's access to servers: the metrics endpoint and web console (`http`), and the asynchronous administration
//! client (`admin`).
//!
//! Nothing here is on the path of a client's request, so the quick start does not optimize this crate. It binds no
//! sockets and does not parse the command line. `russet-reactor` and the `russet` program call it.
//!
//! This crate is internal to Russet. Programs use the crate `russet`.
#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

pub mod admin;
pub mod http;

use russet_core::{base, config, resp, spec};
use russet_node::commands;
use russet_protocols::cluster;
use russet_server::{acl, state};
