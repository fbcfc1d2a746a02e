//! What Redis 8.12 and Valkey 9.2 added. The packaged references lack it, so most transcripts run in-process only.

mod bless;
mod directives;
mod events;
mod files;
mod introspection;
mod members;
mod others;
mod replay;
mod roles;
mod templates;

pub use files::{VALUES, file_with_commands, zstd_file};

use crate::runner::{TestNode, run};

fn check(config: &[(&str, &str)], transcript: &str) {
    run(&mut TestNode::new(config), transcript);
}
