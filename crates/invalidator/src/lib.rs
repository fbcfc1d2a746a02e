//! The logic of `russet invalidator`, which deletes cached keys when their rows change in a database.
//!
//! [`Settings`] holds the rules that derive keys from rows. A *source*, [`postgres`] or [`mysql`], turns a database's
//! log into [`source::Changes`]. The [`Engine`] deletes those keys, and records its progress in a [`checkpoint`] on
//! each master. docs/internals/invalidator.md explains why that is correct.
//!
//! Nothing here does I/O or reads a clock. `russet-cli` and the simulator drive it.
//!
//! This crate is internal to Russet. Programs use the crate `russet`.
#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

pub mod checkpoint;
mod digest;
mod engine;
pub mod follower;
pub mod mysql;
pub mod postgres;
mod problem;
pub mod replicas;
pub mod rules;
mod settings;
pub mod source;
pub mod target;

pub use digest::Digest;
pub use engine::{Action, Deployment, Engine, Inspection, LinkId, RuleCounters, TICK_US};
pub use problem::{Problem, script};
pub use settings::{FileError, Located, Settings};

use russet_admin as admin;
use russet_core::{base, resp};
use russet_protocols::cluster;
