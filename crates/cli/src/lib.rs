//! The command line (`cli`): it starts a server or a sentinel, or runs a tool such as `russet cluster`.
//!
//! Nothing here is on the path of a client's request, so the quick start does not optimize this crate. The root crate
//! calls it with the commit that was built, so a new commit does not recompile it.
//!
//! This crate is internal to Russet. Programs use the crate `russet`.
#![forbid(unsafe_code)]

pub mod cli;

use russet_admin::admin;
use russet_core::{base, config, resp, spec, storage, types};
use russet_data::{keyspace, persistence};
use russet_node::{commands, node};
use russet_protocols::cluster;
use russet_reactor::reactor;
use russet_search::search;
use russet_server::{acl, server, service};
