//! The build script of this crate compiles the static libraries `jemalloc_pic` and `russet_lua`. They are linked by
//! `russet-core` and `russet-lua`.
//!
//! Cargo runs a build script again for each set of profile settings. In a crate of their own, the libraries are
//! compiled once for the tests and the quick start.
//!
//! This crate is internal to Russet. Programs use the crate `russet`.
#![forbid(unsafe_code)]
