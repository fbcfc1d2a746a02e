//! The Lua 5.1 engine for scripts and functions: suspendable states, the sandbox and its libraries.
//!
//! It executes no commands: a script's call is passed to the caller. `russet-server` and `russet-node` call it.
//!
//! This crate is internal to Russet. Programs use the crate `russet`.
#![deny(unsafe_code)]
#![warn(clippy::undocumented_unsafe_blocks)]

pub mod scripting;

use russet_core::{base, resp, storage};
