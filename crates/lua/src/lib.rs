//! The Lua 5.1 engine for scripts and functions: suspendable states, the sandbox and its libraries.
//!
//! It executes no commands: a script's call is passed to the caller. `russet-server` and `russet-node` call it.
//!
//! This crate is internal to Russet. Programs use the crate `russet`.
#![deny(unsafe_code)]
#![warn(clippy::undocumented_unsafe_blocks)]
#![warn(unreachable_pub)]

mod api;
mod bit;
mod bounds;
mod cache;
mod cjson;
mod cmsgpack;
mod convert;
mod engine;
pub mod ffi;
mod functions;
mod msgpack_writer;
mod patterns;
mod raise;
mod random;
mod shebang;
mod structs;
mod tables;
#[cfg(test)]
mod tests;
mod user;
mod words;

pub use cache::{ScriptCache, Sha, Stay};
pub use engine::{Call, End, Engine, Globals, Kind, Registration, Repeated, Run, Slot, Step, Versions};
pub use functions::{Function, Libraries, Library, library_of, parse_metadata};
pub use random::Random;
pub use shebang::{ScriptFlags, Shebang};
pub use user::ScriptUser;
pub use words::Words;

use russet_core::{base, resp, storage};
