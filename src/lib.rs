//! Russet: a server for the Redis protocol that does not fork and does not stall. ARCHITECTURE.md is the map;
//! a module imports only modules of lower layers (tests/tidy.rs).
#![deny(unsafe_code)]

pub mod acl;
mod admin;
pub mod base;
pub mod cli;
pub mod cluster;
pub mod commands;
pub mod config;
pub mod dispatch;
mod http;
pub mod keyspace;
pub mod node;
pub mod persistence;
pub mod pubsub;
pub mod reactor;
pub mod replication;
pub mod resp;
pub mod scripting;
pub mod search;
pub mod sentinel;
pub mod server;
pub mod service;
pub mod spec;
pub mod storage;
pub mod tracking;
pub mod types;

#[cfg(not(any(miri, fuzzing)))]
#[global_allocator]
static ALLOCATOR: storage::alloc::Jemalloc = storage::alloc::Jemalloc;
