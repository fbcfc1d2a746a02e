//! `russet cluster`: one file per command. Each command derives its plan from the cluster's current state and keeps no
//! state of its own, so it can be repeated after an interruption. Deliberately absent: the client and the checks (`admin`).

mod add_node;
mod backup;
mod balance;
mod call;
mod check;
pub(super) mod create;
mod early_election;
mod eviction;
pub(super) mod failover;
mod fix;
mod hotkeys;
pub(super) mod join;
mod lost_shard;
mod misses;
mod placement;
pub(super) mod rdb_file;
mod rebalance;
mod remove_node;
mod replica_cycle;
mod restore;
mod rollout;
mod rotate_password;
mod set_config;
pub(super) mod slot_migration;
mod spread;
pub(super) mod status;
mod users;

use clap::{Args, Subcommand};
use futures_util::future::LocalBoxFuture;

use super::endpoint::Endpoint;
use super::local;
use super::output::Outcome;
use super::session::{Options, Session};
use crate::admin::Result;
use crate::admin::address::Address;
pub(super) use call::has_ambiguous_argument;

#[derive(Subcommand)]
pub(super) enum Command {
    /// Run a cluster on this machine
    Local(local::ClusterArguments),
    /// Form a cluster from running, empty nodes
    Create(create::Arguments),
    /// Show shards, roles, slots, keys, memory, lag and versions
    Status(Seed),
    /// Find problems and print their remedies
    #[command(after_help = super::check::report::EXIT_CODES)]
    Check(check::Arguments),
    /// Show hits, causes of misses and memory by key prefix, and the hit ratio at other sizes
    Misses(misses::Arguments),
    /// Measure all nodes at once, and show the hottest keys and the busiest shards
    #[command(after_help = "Exit code: 1 if the keys of a node could not be measured.")]
    Hotkeys(hotkeys::Arguments),
    /// Add masters and move slots to them, or add replicas
    AddNode(add_node::Arguments),
    /// Move all slots off nodes, then remove the nodes
    RemoveNode(remove_node::Arguments),
    /// Distribute slots or keys evenly among the masters
    Rebalance(rebalance::Arguments),
    /// Promote a replica without losing writes
    Failover(failover::Arguments),
    /// Spread the masters evenly over zones and hosts, by graceful failovers
    Spread(spread::Arguments),
    /// Complete interrupted key-by-key migrations, and assign uncovered slots
    Fix(fix::Arguments),
    /// Run a command on every node
    Call(call::Arguments),
    /// Set directives on every node, and save them
    SetConfig(set_config::Arguments),
    /// Create or change an ACL user on every node, and save it
    SetUser(users::SetArguments),
    /// Delete an ACL user on every node
    DeleteUser(users::Target),
    /// Change a password and masterauth on every node, without interrupting clients or replication
    RotatePassword(rotate_password::Arguments),
    /// Save an RDB file per shard or of one server, and a manifest with checksums
    Backup(backup::Arguments),
    /// Show the age, keys, size and state of the backups in a directory
    #[command(after_help = "Exit code: 1 if the directory cannot be read, or if --verify or --max-age fails.")]
    ListBackups(backup::list::Arguments),
    /// Load a backup or RDB files into a running cluster of any size, or into one server
    Restore(restore::Arguments),
}

#[derive(Args)]
pub(super) struct Seed {
    /// Any node of the cluster: HOST:PORT, a URL, or a port of this machine
    #[arg(value_name = "ADDR")]
    endpoint: Endpoint,
}

impl Seed {
    fn address(&self) -> &Address {
        &self.endpoint.address
    }
}

impl Command {
    fn endpoints(&self) -> Vec<&Endpoint> {
        match self {
            Command::Local(_) | Command::ListBackups(_) => Vec::new(),
            Command::Create(arguments) => arguments.nodes.iter().collect(),
            Command::AddNode(arguments) => arguments.new.iter().chain([&arguments.seed.endpoint]).collect(),
            Command::Failover(arguments) => vec![&arguments.node],
            Command::Status(seed)
            | Command::Spread(spread::Arguments { seed, .. })
            | Command::Check(check::Arguments { seed, .. })
            | Command::Misses(misses::Arguments { seed, .. })
            | Command::Hotkeys(hotkeys::Arguments { seed, .. })
            | Command::RemoveNode(remove_node::Arguments { seed, .. })
            | Command::Rebalance(rebalance::Arguments { seed, .. })
            | Command::Fix(fix::Arguments { seed, .. })
            | Command::Call(call::Arguments { seed, .. })
            | Command::SetConfig(set_config::Arguments { seed, .. })
            | Command::SetUser(users::SetArguments { target: users::Target { seed, .. }, .. })
            | Command::DeleteUser(users::Target { seed, .. })
            | Command::RotatePassword(rotate_password::Arguments { seed, .. })
            | Command::Backup(backup::Arguments { seed, .. })
            | Command::Restore(restore::Arguments { seed, .. }) => vec![&seed.endpoint],
        }
    }
}

pub(super) async fn run(command: &Command, options: &Options) -> Result<Outcome> {
    match command {
        Command::Local(arguments) => return local::cluster(arguments, options).await,
        Command::ListBackups(arguments) => return backup::list::run(arguments),
        _ => {}
    }
    let endpoints = command.endpoints();
    endpoints.iter().try_for_each(|endpoint| endpoint.require_no_db())?;
    let session = &Session::new(options, &options.connection.server_config()?, &endpoints)?;
    let work: LocalBoxFuture<'_, Result<Outcome>> = match command {
        Command::Local(_) | Command::ListBackups(_) => unreachable!("these commands need no session"),
        Command::Create(arguments) => Box::pin(create::run(session, arguments)),
        Command::Status(seed) => Box::pin(status::run(session, seed.address())),
        Command::Check(arguments) => Box::pin(check::run(session, arguments)),
        Command::Misses(arguments) => Box::pin(misses::run(session, arguments)),
        Command::Hotkeys(arguments) => Box::pin(hotkeys::run(session, arguments)),
        Command::AddNode(arguments) => Box::pin(add_node::run(session, arguments)),
        Command::RemoveNode(arguments) => Box::pin(remove_node::run(session, arguments)),
        Command::Rebalance(arguments) => Box::pin(rebalance::run(session, arguments)),
        Command::Failover(arguments) => Box::pin(failover::run(session, arguments)),
        Command::Spread(arguments) => Box::pin(spread::run(session, arguments)),
        Command::Fix(arguments) => Box::pin(fix::run(session, arguments)),
        Command::Call(arguments) => Box::pin(call::run(session, arguments)),
        Command::SetConfig(arguments) => Box::pin(set_config::run(session, arguments)),
        Command::SetUser(arguments) => Box::pin(users::set(session, arguments)),
        Command::DeleteUser(target) => Box::pin(users::delete(session, target)),
        Command::RotatePassword(arguments) => Box::pin(rotate_password::run(session, arguments)),
        Command::Backup(arguments) => Box::pin(backup::run(session, arguments)),
        Command::Restore(arguments) => Box::pin(restore::run(session, arguments)),
    };
    work.await
}
