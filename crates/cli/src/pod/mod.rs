//! `russet pod`: the steps that the Helm chart runs inside its pods. They find the other pods through DNS. Deliberately
//! absent: the Kubernetes API. Called by `subcommands`.

mod join;
mod lock;
mod lost_nodes;
mod role;
mod sentinel;

use clap::Subcommand;

use super::output::Outcome;
use super::session::{Options, Session};
use crate::admin::Result;
use crate::admin::address::Address;

#[derive(Subcommand)]
pub(super) enum Command {
    /// Make this pod's node a member of the cluster, which the first pod creates
    Join(join::Arguments),
    /// Print the host name of a Sentinel group's master
    FindMaster(sentinel::FindArguments),
    /// If this pod's server is the master, fail over through the sentinels
    StepDown(sentinel::Group),
}

pub(super) async fn run(command: &Command, options: &Options) -> Result<Outcome> {
    if options.dry_run {
        return Err("russet pod does not support --dry-run".to_owned().into());
    }
    let session = &Session::new(options, &options.connection.server_config()?, &[])?;
    match command {
        Command::Join(arguments) => join::run(session, arguments).await,
        Command::FindMaster(arguments) => sentinel::find_master(session, arguments).await,
        Command::StepDown(group) => sentinel::step_down(session, group).await,
    }
}

/// The addresses of a StatefulSet's pods. In `pattern`, `%` stands for the ordinal.
fn addresses(pattern: &Address, count: u16) -> Vec<Address> {
    let address = |ordinal: u16| Address { host: pattern.host.replace('%', &ordinal.to_string()), port: pattern.port };
    (0..count).map(address).collect()
}

/// Whether `announced`, the host name that the server at `address` reports, belongs to another pod of `pattern`. If so,
/// DNS is stale: pods get new IP addresses when they restart, and may get each other's.
fn is_other_pod(pattern: &Address, address: &Address, announced: &str) -> bool {
    let ordinal =
        pattern.host.split_once('%').and_then(|(head, tail)| announced.strip_prefix(head)?.strip_suffix(tail));
    announced != address.host && ordinal.is_some_and(|ordinal| ordinal.parse::<u16>().is_ok())
}
