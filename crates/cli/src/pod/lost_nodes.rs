//! Replaces members whose volume is gone. A member is *lost* if the pod with its host name replies with another node ID.
//! A member that is merely unreachable is never replaced.

use std::collections::BTreeMap;

use crate::admin::topology::{Member, abbreviate, common_slots};
use crate::admin::{Client, ElectionRisk, Node, Result, Successor, bail};
use crate::output::note;
use crate::session::Deadline;

/// How long a replica keeps trying to complete a `CLUSTER FAILOVER`.
const ELECTION_SECONDS: u32 = 5;

/// Fills in missing host names from the other pods' views. A node learns a peer's host name only from that peer, so a
/// new node may never learn the name of a lost node.
pub(super) fn complete_hostnames(pods: &mut [Node]) {
    let members = pods.iter().flat_map(|pod| &pod.view);
    let names: BTreeMap<String, String> =
        members.filter_map(|member| Some((member.id.clone(), member.hostname.clone()?))).collect();
    for member in pods.iter_mut().flat_map(|pod| &mut pod.view).filter(|member| member.hostname.is_none()) {
        member.hostname = names.get(&member.id).cloned();
    }
}

pub(super) fn is_lost(pods: &[Node], member: &Member) -> bool {
    member.hostname.is_some() && pods.iter().any(|pod| pod.member.hostname == member.hostname && pod.id() != member.id)
}

/// Makes all pods forget the lost members, except those that some pod still sees as a master with slots or replicas.
pub(super) async fn forget(client: &Client, pods: &[Node]) -> Result<()> {
    for pod in pods {
        for lost in pod.view.iter().filter(|member| is_lost(pods, member)) {
            let has_slots =
                pods.iter().flat_map(|pod| &pod.view).any(|seen| seen.id == lost.id && !seen.slots.is_empty());
            if has_slots || pods.iter().any(|pod| pod.member.replicates(lost)) {
                continue;
            }
            match client.call(&pod.address, &["CLUSTER", "FORGET", &lost.id]).await {
                Err(error) if !error.is_unknown_node() => return Err(error),
                _ => {}
            }
        }
    }
    Ok(())
}

/// Finds a successor for `lost`, the master that ran in the pod `myself`. The successor is one of its replicas or, if
/// none is left, `myself`.
pub(super) async fn replace_master(
    client: &Client,
    pods: &[Node],
    seed: &Node,
    myself: &Node,
    lost: &Member,
) -> Result<()> {
    if let Some(successor) = pods.iter().find(|pod| !common_slots(&pod.member.slots, &lost.slots).is_empty()) {
        bail!("{} does not know yet that {} has replaced node {}", seed.address, successor.address, lost.id);
    }
    let mut replicas: Vec<&Node> = Vec::new();
    for member in
        pods.iter().flat_map(|pod| &pod.view).filter(|member| member.replicates(lost) && !is_lost(pods, member))
    {
        let Some(replica) = pods.iter().find(|pod| pod.id() == member.id && !pod.is_loading()) else {
            bail!(
                "{}, which may have the data of the lost node {}, is unreachable or loading",
                member.address,
                lost.id
            );
        };
        let is_listed = replicas.iter().any(|listed| listed.id() == replica.id());
        if replica.member.replicates(lost) && !is_listed {
            replicas.push(replica);
        }
    }
    let Some(successor) = Successor::choose(pods, lost, replicas) else {
        require_no_absent_copy(pods, seed, lost)?;
        return claim_slots(client, pods, myself, lost).await;
    };
    let (lost_voters, voters): (Vec<&Member>, Vec<&Member>) =
        seed.view.iter().filter(|member| !member.slots.is_empty()).partition(|member| is_lost(pods, member));
    // A takeover ignores the in-sync set, so under synchronous replication only the operator may order one.
    if successor.replicas().iter().any(|replica| replica.sync_state().is_some()) {
        bail!("the shard of the lost node {} has not failed over", lost.id);
    }
    // FORCE holds an election, so it works only if a majority of the masters is reachable.
    let majority = (voters.len() + lost_voters.len()) / 2 + 1;
    let reachable = voters.iter().filter(|voter| pods.iter().any(|pod| pod.id() == voter.id)).count();
    let mode = if reachable >= majority {
        "FORCE"
    } else if voters.len() < majority {
        "TAKEOVER"
    } else {
        bail!("too few masters are reachable to elect a successor of the lost node {}", lost.id);
    };
    let own_risk = ElectionRisk::of(pods, lost);
    if mode == "TAKEOVER"
        && let Some(first) = lost_voters.iter().find(|other| ElectionRisk::of(pods, other) > own_risk)
    {
        bail!("the lost node {} must be replaced first, or an outdated replica of it may be elected", first.id);
    }
    // A promotion overwrites the other replicas, so only the operator may choose one that could be outdated.
    let Successor::Best(best) = successor else {
        bail!(
            "the lost node {} needs a successor. {}Then run `russet cli {} CLUSTER FAILOVER {mode}`.",
            lost.id,
            successor.caution(),
            successor.argument()
        );
    };
    client.call(&best.address, &["CLUSTER", "FAILOVER", mode]).await?;
    let deadline = Deadline::after(ELECTION_SECONDS);
    while client.fields(&best.address, &["INFO", "replication"]).await?.text("role") != "master" {
        deadline.pause(&format!("{} has not been elected", best.address)).await?;
    }
    Ok(())
}

/// Fails if an unavailable node may hold a copy of the lost master's data. A master that has been down since its
/// failover is listed as a master without slots, but still has its data, and so may its other replicas.
fn require_no_absent_copy(pods: &[Node], seed: &Node, lost: &Member) -> Result<()> {
    for member in seed.view.iter().filter(|member| member.slots.is_empty() && !is_lost(pods, member)) {
        let follows_owner = seed.view.iter().any(|owner| !owner.slots.is_empty() && member.replicates(owner));
        let is_available = pods.iter().any(|pod| pod.id() == member.id && !pod.is_loading());
        if !follows_owner && !is_available {
            bail!(
                "{}, which may have older data of the lost node {}, is unreachable or loading",
                member.address,
                lost.id
            );
        }
    }
    Ok(())
}

/// Claims the lost master's slots. The claim wins by its higher config epoch once the node meets the cluster, so the
/// slots are never unassigned.
async fn claim_slots(client: &Client, pods: &[Node], myself: &Node, lost: &Member) -> Result<()> {
    note(&format!("warning: every copy of slots {} is lost; they restart empty", abbreviate(&lost.slots)));
    let epoch = pods.iter().map(|pod| pod.info.number("cluster_current_epoch")).max().unwrap_or(0).saturating_add(1);
    let bounds: Vec<String> =
        lost.slots.ranges().iter().flat_map(|range| [range.start().to_string(), range.end().to_string()]).collect();
    let assign: Vec<&str> = ["CLUSTER", "ADDSLOTSRANGE"].into_iter().chain(bounds.iter().map(String::as_str)).collect();
    // Reset first, because only a node without peers accepts SET-CONFIG-EPOCH. A node that has keys refuses the reset.
    client.call(&myself.address, &["CLUSTER", "RESET", "HARD"]).await?;
    client.call(&myself.address, &["CLUSTER", "SET-CONFIG-EPOCH", &epoch.to_string()]).await?;
    client.call(&myself.address, &assign).await.map(drop)
}
