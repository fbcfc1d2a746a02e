//! Shards that have lost all their nodes: `russet cluster fix --forget-lost-shards`, and the errors that suggest it.

use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::admin::address::Address;
use crate::admin::{ErrorKind, Fault, Node, Result, Survey, bail};
use crate::output::counted;
use crate::session::{Session, concurrently};

/// Fails if a master is unreachable, with an error that explains the remedy.
pub(super) fn require_master(survey: &Survey, master: &Node, seed: &Address) -> Result<()> {
    master.require_reachable().map_err(|error| match is_lost(survey, master) {
        true => error.with_hint(&format!(
            "Restart this master. If its shard is lost for good, give up its keys with \
             `russet cluster fix {seed} --forget-lost-shards`."
        )),
        false => error.with_hint("Restart this master, or fail over to its replica."),
    })
}

/// Whether this node and all other nodes of its shard are down. A node that replies with an error is still running.
pub(super) fn is_lost(survey: &Survey, node: &Node) -> bool {
    let is_gone = |node: &Node| {
        node.error.as_ref().is_some_and(|error| !matches!(error.kind, ErrorKind::Denied | ErrorKind::Reply))
    };
    let master = survey.shard_master(node).unwrap_or(node);
    let is_in_shard = |other: &&Node| {
        other.member.replicates(&master.member)
            || survey.indirect_master(other).is_some_and(|found| found.id() == master.id())
    };
    is_gone(master) && survey.nodes.iter().filter(is_in_shard).all(is_gone)
}

/// Describes a node that `is_lost` reports as lost, but that some master still considers healthy. Such a node may be
/// unreachable only from this tool.
pub(super) fn unconfirmed(survey: &Survey) -> Result<Option<String>> {
    if survey.owners().count() > 0 && survey.owners().all(|node| node.error.is_some()) {
        bail!("no master with slots is left; create a new cluster");
    }
    Ok(survey.owners().find_map(|observer| {
        let mut healthy =
            observer.view.iter().filter(|seen| !["fail", "fail?", "noaddr"].iter().any(|flag| seen.has_flag(flag)));
        let seen = healthy.find(|seen| survey.node(&seen.id).is_some_and(|node| is_lost(survey, node)))?;
        Some(format!("{} does not consider {} failed", observer.address, seen.address))
    }))
}

/// Removes the lost nodes from a survey, which leaves their slots uncovered.
pub(super) fn extract(survey: &mut Survey) -> Vec<Node> {
    let ids: Vec<String> =
        survey.nodes.iter().filter(|node| is_lost(survey, node)).map(|node| node.id().to_owned()).collect();
    survey.nodes.extract_if(.., |node| ids.contains(&node.member.id)).collect()
}

/// Fails if a lost node's process may still be running. A blocked or suspended process looks failed to its peers, but
/// its port still accepts connections. On resuming, it would find its slots reassigned and delete its keys.
pub(super) async fn require_stopped(session: &Session<'_>, lost: &[Node]) -> Result<()> {
    let checks = lost.iter().map(async |Node { address, error, .. }| {
        // Only a timeout suggests a suspended process. After any other error, the port may belong to a proxy or to
        // another server.
        let is_silent = error
            .as_ref()
            .is_some_and(|error| matches!(error.kind, ErrorKind::Connection(Fault::NoReply | Fault::TimedOut)));
        let connecting = TcpStream::connect((address.host.as_str(), address.port));
        if is_silent && matches!(timeout(session.dialer.timeout, connecting).await, Ok(Ok(_))) {
            bail!(
                "{address} does not reply but still accepts connections, so it may only be blocked; wait for it, or stop it"
            );
        }
        Ok(())
    });
    concurrently(checks).await.map(drop)
}

pub(super) fn describe(lost: &[Node]) -> Vec<String> {
    let step = |node: &Node| match node.member.slots.len() {
        0 => format!("forget node {} at {}", node.id(), node.address),
        slots => format!(
            "forget node {} at {}, and LOSE the keys of its {}",
            node.id(),
            node.address,
            counted(slots, "slot")
        ),
    };
    let warning = "warning: these nodes must be stopped, not just partitioned, and must never start with their old files. \
         If they only have new addresses, use CLUSTER MEET instead";
    lost.iter().map(step).chain(lost.first().map(|_| warning.to_owned())).collect()
}

/// Sends CLUSTER FORGET to all nodes. The seed node is last, because a repeated run of the tool starts from the seed's
/// view of the cluster.
pub(super) async fn forget(session: &Session<'_>, mut nodes: Vec<&Node>, ids: &[&str], seed: &Address) -> Result<()> {
    nodes.sort_by_key(|node| node.address == *seed);
    for node in nodes {
        for id in ids {
            let mut deadline = session.options.deadline();
            while let Err(error) = session.client.call(&node.address, &["CLUSTER", "FORGET", id]).await
                && !error.is_unknown_node()
            {
                // A replica of a removed master may be loading the data of its new master, so LOADING is tolerated.
                if error.code() != "LOADING" {
                    return Err(error);
                }
                deadline.extend();
                deadline.pause(&error.message).await?;
            }
        }
    }
    Ok(())
}
