//! The Lua 5.1 engine for scripts and functions: suspendable states, the sandbox and its libraries.
//!
//! It executes no commands: a script's call is passed to the caller. `russet-server` and `russet-node` call it.
//!
//! This crate is internal to Russet. Programs use the crate `russet`.
#![deny(unsafe_code)]
#![warn(clippy::undocumented_unsafe_blocks)]
#![warn(unreachable_pub)]

mod api;
pub mod bit;
mod bounds;
pub mod cache;
pub mod cjson;
pub mod cmsgpack;
mod convert;
pub mod engine;
pub mod ffi;
pub mod functions;
mod msgpack_writer;
mod patterns;
mod raise;
mod random;
pub mod shebang;
pub mod structs;
mod tables;
#[cfg(test)]
mod tests;
pub mod user;
pub mod words;

pub use cache::{ScriptCache, Sha, Stay};
pub use engine::{Call, End, Engine, Kind, Repeated, Run, Slot, Step, Versions};
pub use functions::{Function, Libraries, Library};
pub use random::Random;
pub use shebang::{ScriptFlags, Shebang};
pub use words::Words;

use russet_core::{base, resp, storage};
