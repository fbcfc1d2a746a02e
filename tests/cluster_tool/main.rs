//! `russet cluster` and the other subcommands, against real processes.

mod backup;
#[path = "../support/environment.rs"]
mod environment;
mod harness;
mod inspect;
mod local;
mod scale;
// Some tests need only its ports.
#[allow(dead_code)]
#[path = "../support/server.rs"]
mod server;
