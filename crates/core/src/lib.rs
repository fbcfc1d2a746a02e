//! The foundation of Russet: time, hashing and the `Host` traits (`base`), the allocator and data structures
//! (`storage`), command metadata (`spec`), directives (`config`), the wire protocol (`resp`) and value types (`types`).
//!
//! It has no keyspace, clients or commands, and performs no I/O. Every other crate calls it. Linking it makes jemalloc
//! the global allocator.
//!
//! This crate is internal to Russet. Programs use the crate `russet`.
#![deny(unsafe_code)]
#![warn(clippy::undocumented_unsafe_blocks)]
#![warn(unreachable_pub)]

pub mod base;
pub mod config;
pub mod resp;
pub mod spec;
pub mod storage;
pub mod types;

#[cfg(not(any(miri, fuzzing)))]
#[global_allocator]
static ALLOCATOR: storage::alloc::Jemalloc = storage::alloc::Jemalloc;
