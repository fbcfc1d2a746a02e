//! The CLUSTER command and the cluster-related connection commands. Each subcommand queries or updates
//! `server.cluster`; `dispatch` decides which requests are redirected.

mod admin;
mod connection;
mod info;
mod migration;
pub(super) mod scan;
mod slot_stats;
mod slots;

use crate::cluster::Cluster;
use crate::resp::CommandError;
use crate::spec::*;
use crate::state::{Command, CommandResult, Handler, Outcome, ServerContext, WaitReason};

/// The commands of this family.
pub(crate) const COMMANDS: &[Command] =
    &[connection::ASKING, CLUSTER, scan::CLUSTERSCAN, connection::READONLY, connection::READWRITE, slots::TRIMSLOTS];

const CLUSTER: Command = Command {
    info: CommandInfo {
        name: "cluster",
        arity: Arity::AtLeast(2),
        since: "3.0.0",
        group: Group::Cluster,
        complexity: "Depends on subcommand.",
        summary: "Groups the subcommands that inspect and manage the cluster.",
        flags: Flags::NONE,
        ..INFO
    },
    handler: Handler::Container(&[
        slots::CLUSTER_ADDSLOTS,
        slots::CLUSTER_ADDSLOTSRANGE,
        admin::CLUSTER_BUMPEPOCH,
        migration::CLUSTER_CANCELSLOTMIGRATIONS,
        admin::CLUSTER_COUNT_FAILURE_REPORTS,
        slots::CLUSTER_COUNTKEYSINSLOT,
        slots::CLUSTER_DELSLOTS,
        slots::CLUSTER_DELSLOTSRANGE,
        admin::CLUSTER_FAILOVER,
        slots::CLUSTER_FLUSHSLOT,
        slots::CLUSTER_FLUSHSLOTS,
        admin::CLUSTER_FORGET,
        slots::CLUSTER_GETKEYSINSLOT,
        migration::CLUSTER_GETSLOTMIGRATIONS,
        info::CLUSTER_HELP,
        info::CLUSTER_INFO,
        slots::CLUSTER_KEYSLOT,
        info::CLUSTER_LINKS,
        admin::CLUSTER_MEET,
        migration::CLUSTER_MIGRATESLOTS,
        migration::CLUSTER_MIGRATION,
        info::CLUSTER_MYID,
        info::CLUSTER_MYSHARDID,
        info::CLUSTER_NODES,
        info::CLUSTER_REPLICAS,
        admin::CLUSTER_REPLICATE,
        admin::CLUSTER_RESET,
        admin::CLUSTER_SAVECONFIG,
        admin::CLUSTER_SET_CONFIG_EPOCH,
        slots::CLUSTER_SETSLOT,
        info::CLUSTER_SHARDS,
        info::CLUSTER_SLAVES,
        slot_stats::CLUSTER_SLOT_STATS,
        info::CLUSTER_SLOTS,
        migration::CLUSTER_SYNCSLOTS,
    ]),
};

/// This node's cluster state.
///
/// # Errors
/// If cluster mode is disabled.
fn cluster_of<'a>(cx: &'a mut ServerContext<'_>) -> Result<&'a mut Cluster, CommandError> {
    cx.server.cluster.as_deref_mut().ok_or(CommandError::err("This instance has cluster support disabled"))
}

/// Rejects a subcommand whose `argv` has more than `most` elements.
fn check_count(cx: &ServerContext<'_>, most: usize) -> Result<(), CommandError> {
    if cx.argv.len() > most { Err(CommandError::subcommand_syntax("CLUSTER", cx.argv[1])) } else { Ok(()) }
}

/// Replies OK to a cluster change once the change is saved in nodes.conf.
fn done(_cx: &mut ServerContext<'_>) -> CommandResult {
    Ok(Outcome::Wait(WaitReason::NodesConf))
}
