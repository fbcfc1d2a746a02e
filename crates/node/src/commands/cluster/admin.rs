//! The CLUSTER subcommands that change cluster membership and roles.

use std::net::IpAddr;

use super::{check_count, cluster_of, done};
use crate::base::number::parse_i64;
use crate::base::shown::shown;
use crate::cluster::{BUS_PORT_DISTANCE, Failover};
use crate::commands::replication::log_role_request;
use crate::resp::CommandError;
use crate::service::replication::replica;
use crate::service::search::SearchContext;
use crate::service::{search, sync_replication};
use crate::spec::*;
use crate::state::proxy::handlers;
use crate::state::{Command, CommandResult, Handler, Outcome, ServerContext, context};

pub(super) const CLUSTER_BUMPEPOCH: Command = Command {
    info: CommandInfo {
        name: "bumpepoch",
        arity: Arity::Exactly(2),
        since: "3.0.0",
        group: Group::Cluster,
        complexity: "O(1)",
        summary: "Gives this node the highest config epoch in the cluster, unless it already has it.",
        flags: Flags::ADMIN.or(Flags::NO_ASYNC_LOADING).or(Flags::STALE),
        tips: &["nondeterministic_output"],
        ..INFO
    },
    handler: Handler::Server(bumpepoch),
};
fn bumpepoch(cx: &mut ServerContext<'_>) -> CommandResult {
    let now = cx.now;
    let (has_bumped, epoch) = cluster_of(cx)?.bump_epoch(now);
    cx.reply.simple(&format!("{} {epoch}", if has_bumped { "BUMPED" } else { "STILL" }));
    Ok(Outcome::Done)
}

pub(super) const CLUSTER_COUNT_FAILURE_REPORTS: Command = Command {
    info: CommandInfo {
        name: "count-failure-reports",
        arity: Arity::Exactly(3),
        since: "3.0.0",
        group: Group::Cluster,
        complexity: "O(N) where N is the number of failure reports",
        summary: "Counts the masters that currently report a node as failing.",
        flags: Flags::ADMIN.or(Flags::LOADING).or(Flags::STALE),
        arguments: &[string("node-id")],
        tips: &["nondeterministic_output"],
        ..INFO
    },
    handler: Handler::Server(count_failure_reports),
};
fn count_failure_reports(cx: &mut ServerContext<'_>) -> CommandResult {
    let now = cx.now;
    let id = cx.argv[2];
    let cluster = cluster_of(cx)?;
    let node = cluster.find_node(id)?;
    let count = cluster.count_failure_reports(now, node);
    cx.reply.int(count as i64);
    Ok(Outcome::Done)
}

pub(super) const CLUSTER_FAILOVER: Command = Command {
    info: CommandInfo {
        name: "failover",
        arity: Arity::AtLeast(2),
        since: "3.0.0",
        group: Group::Cluster,
        complexity: "O(1)",
        summary: "Starts a manual failover that promotes this replica.",
        flags: Flags::ADMIN.or(Flags::NO_ASYNC_LOADING).or(Flags::NOSCRIPT).or(Flags::STALE),
        arguments: &[oneof("options", &[token("force", "FORCE"), token("takeover", "TAKEOVER")]).optional()],
        ..INFO
    },
    handler: Handler::Server(failover),
};
fn failover(cx: &mut ServerContext<'_>) -> CommandResult {
    let now = cx.now;
    cluster_of(cx)?;
    let how = match cx.argv.get(2).map(|word| word.to_ascii_lowercase()).as_deref() {
        None => Failover::Agreed,
        Some(b"force") => Failover::Force,
        Some(b"takeover") => Failover::Takeover,
        Some(_) => return Err(CommandError::Syntax),
    };
    check_count(cx, 3)?;
    if cx.server.shutdown.wait.is_some() {
        return Err(CommandError::err("This node is shutting down. SHUTDOWN ABORT lets it take over"));
    }
    if how == Failover::Force {
        sync_replication::check_member(cx.server, "CLUSTER FAILOVER TAKEOVER")?;
    }
    let is_stuck = how == Failover::Takeover && sync_replication::is_stuck(cx.server);
    if !is_stuck || cluster_of(cx)?.is_arbitrating() {
        cluster_of(cx)?.failover(now, how)?;
    }
    if is_stuck || how == Failover::Takeover && cx.server.is_replica() {
        sync_replication::force(cx.server.sync_replication.as_deref_mut());
    }
    let event = match how {
        Failover::Agreed => "CLUSTER FAILOVER accepted",
        Failover::Force => "CLUSTER FAILOVER FORCE accepted",
        Failover::Takeover => "CLUSTER FAILOVER TAKEOVER accepted",
    };
    log_role_request(cx, event);
    done(cx)
}

pub(super) const CLUSTER_FORGET: Command = Command {
    info: CommandInfo {
        name: "forget",
        arity: Arity::Exactly(3),
        since: "3.0.0",
        group: Group::Cluster,
        complexity: "O(N) where N is the number of nodes",
        summary: "Removes a node from this node's view of the cluster.",
        flags: Flags::ADMIN.or(Flags::NO_ASYNC_LOADING).or(Flags::STALE),
        arguments: &[string("node-id")],
        ..INFO
    },
    handler: Handler::Server(forget),
};
fn forget(cx: &mut ServerContext<'_>) -> CommandResult {
    let now = cx.now;
    let id = cx.argv[2];
    cluster_of(cx)?.forget(now, id)?;
    done(cx)
}

pub(super) const CLUSTER_MEET: Command = Command {
    info: CommandInfo {
        name: "meet",
        arity: Arity::AtLeast(4),
        since: "3.0.0",
        group: Group::Cluster,
        complexity: "O(1)",
        summary: "Starts a handshake with another node so that both join the same cluster.",
        flags: Flags::ADMIN.or(Flags::NO_ASYNC_LOADING).or(Flags::STALE),
        arguments: &[string("ip"), integer("port"), integer("cluster-bus-port").since("4.0.0").optional()],
        ..INFO
    },
    handler: Handler::Server(meet),
};
fn meet(cx: &mut ServerContext<'_>) -> CommandResult {
    let now = cx.now;
    let argv = cx.argv;
    cluster_of(cx)?;
    check_count(cx, 5)?;
    let port_in = |arg: &[u8], what: &str| {
        parse_i64(arg).ok_or_else(|| CommandError::err(format!("Invalid {what} port specified: {}", shown(arg))))
    };
    let port = port_in(argv[3], "base")?;
    let bus_port = match argv.get(4) {
        Some(arg) => port_in(arg, "bus")?,
        None => port.saturating_add(i64::from(BUS_PORT_DISTANCE)),
    };
    let ip = std::str::from_utf8(argv[2]).ok().and_then(|ip| ip.parse::<IpAddr>().ok());
    let ports = u16::try_from(port).ok().zip(u16::try_from(bus_port).ok()).filter(|(port, bus)| *port > 0 && *bus > 0);
    let Some((ip, (port, bus_port))) = ip.zip(ports) else {
        let ip = shown(argv[2]);
        let port = shown(argv[3]);
        return Err(CommandError::err(format!("Invalid node address specified: {ip}:{port}")));
    };
    cluster_of(cx)?.meet(now, ip.to_canonical().to_string(), port, bus_port);
    done(cx)
}

pub(super) const CLUSTER_REPLICATE: Command = Command {
    info: CommandInfo {
        name: "replicate",
        arity: Arity::AtLeast(3),
        since: "3.0.0",
        group: Group::Cluster,
        complexity: "O(1)",
        summary: "Makes this node a replica of a master.",
        flags: Flags::ADMIN.or(Flags::NO_ASYNC_LOADING).or(Flags::NOSCRIPT).or(Flags::STALE),
        arguments: &[string("node-id")],
        ..INFO
    },
    handler: Handler::Server(replicate),
};
fn replicate(cx: &mut ServerContext<'_>) -> CommandResult {
    let now = cx.now;
    let id = cx.argv[2];
    let has_keys = cx.server.keyspace.total_keys() > 0;
    match &cx.argv[3..] {
        [] => {
            cluster_of(cx)?.replicate(now, id, has_keys)?;
            log_role_request(cx, &format!("CLUSTER REPLICATE {} accepted", id.escape_ascii()));
        }
        [one] if id.eq_ignore_ascii_case(b"no") && one.eq_ignore_ascii_case(b"one") => {
            if cluster_of(cx)?.nodes().myself().is_replica() {
                cluster_of(cx)?.leave_shard(now);
                log_role_request(cx, "CLUSTER REPLICATE NO ONE accepted");
                replica::drop_copy(cx.server);
            }
        }
        _ => return Err(CommandError::Arity("cluster|replicate".into())),
    }
    done(cx)
}

pub(super) const CLUSTER_RESET: Command = Command {
    info: CommandInfo {
        name: "reset",
        arity: Arity::AtLeast(2),
        since: "3.0.0",
        group: Group::Cluster,
        complexity: "O(N) where N is the number of known nodes, plus the number of keys on a replica",
        summary: "Clears this node's cluster state, and with HARD also generates a new node ID.",
        flags: Flags::ADMIN.or(Flags::NOSCRIPT).or(Flags::STALE),
        arguments: &[oneof("reset-type", &[token("hard", "HARD"), token("soft", "SOFT")]).optional()],
        ..INFO
    },
    handler: Handler::Server(reset),
};
fn reset(cx: &mut ServerContext<'_>) -> CommandResult {
    let now = cx.now;
    let has_keys = cx.server.keyspace.total_keys() > 0;
    cluster_of(cx)?;
    check_count(cx, 3)?;
    let is_hard = match cx.argv.get(2).map(|word| word.to_ascii_lowercase()).as_deref() {
        None | Some(b"soft") => false,
        Some(b"hard") => true,
        Some(_) => return Err(CommandError::Syntax),
    };
    let cluster = cluster_of(cx)?;
    let was_replica = cluster.nodes().myself().is_replica();
    cluster.reset(now, is_hard, has_keys)?;
    log_role_request(cx, if is_hard { "CLUSTER RESET HARD accepted" } else { "CLUSTER RESET SOFT accepted" });
    for client in handlers::handle_reset(&mut cx.server.proxy) {
        cx.server.close_client(client, true);
    }
    if was_replica {
        replica::drop_copy(cx.server);
    }
    search::definitions::forget(&mut SearchContext::of(cx.server));
    done(cx)
}

pub(super) const CLUSTER_SAVECONFIG: Command = Command {
    info: CommandInfo {
        name: "saveconfig",
        arity: Arity::Exactly(2),
        since: "3.0.0",
        group: Group::Cluster,
        complexity: "O(N) where N is the number of nodes",
        summary: "Writes this node's cluster state to the cluster configuration file.",
        flags: Flags::ADMIN.or(Flags::NO_ASYNC_LOADING).or(Flags::STALE),
        ..INFO
    },
    handler: Handler::Server(saveconfig),
};
fn saveconfig(cx: &mut ServerContext<'_>) -> CommandResult {
    let now = cx.now;
    cluster_of(cx)?.save_config(now);
    done(cx)
}

pub(super) const CLUSTER_SET_CONFIG_EPOCH: Command = Command {
    info: CommandInfo {
        name: "set-config-epoch",
        arity: Arity::Exactly(3),
        since: "3.0.0",
        group: Group::Cluster,
        complexity: "O(1)",
        summary: "Assigns the initial config epoch of a new node.",
        flags: Flags::ADMIN.or(Flags::NO_ASYNC_LOADING).or(Flags::STALE),
        arguments: &[integer("config-epoch")],
        ..INFO
    },
    handler: Handler::Server(set_config_epoch),
};
fn set_config_epoch(cx: &mut ServerContext<'_>) -> CommandResult {
    let now = cx.now;
    let arg = cx.argv[2];
    let cluster = cluster_of(cx)?;
    let epoch = context::integer(arg)?;
    let refusal = || CommandError::err(format!("Invalid config epoch specified: {epoch}"));
    cluster.set_config_epoch(now, u64::try_from(epoch).map_err(|_| refusal())?)?;
    done(cx)
}
