//! `russet cluster` and the other subcommands, against real processes.

mod backup;
mod harness;
mod inspect;
mod local;
mod scale;
// Some tests need only its ports.
