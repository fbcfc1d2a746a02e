//! `russet cluster` and the other subcommands, against real processes.

mod backup;
mod backup_list;
mod backup_retention;
mod backup_schedule;
mod backup_timer;
mod bucket;
mod chained_replica;
mod client;
mod compression;
mod copy;
pub mod harness;
mod inspect;
mod kms_relay;
mod local;
mod migrate;
mod pinned;
mod pod;
mod relay;
mod restore_marker;
mod restore_memory;
mod restore_plan;
mod restore_prefix;
mod restore_window;
mod round_trips;
mod scale;
mod settings;
mod zones;
