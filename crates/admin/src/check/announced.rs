//! Tells a node that announces a wrong address from a node that is down.

use super::Severity::{Notice, Warning};
use super::{Checker, Finding};
use crate::client::Client;
use crate::group::has_live_replica;
use crate::survey::{Node, Survey};
use crate::topology::{Member, View};
use crate::{Error, ErrorKind, Fault};

pub(super) const CLUSTER_ADDRESS_REMEDY: &str = "If this persists, check its cluster-announce-port, \
    cluster-announce-tls-port and cluster-announce-ip, its bind and its users, and the network from here.";

/// A survey reaches the seed at the given address if the announced one fails, but clients are redirected to the latter.
pub(super) async fn check_announced_address(client: &Client, survey: &Survey) -> Vec<Finding> {
    let mut checker = Checker::of_cluster(survey);
    for node in survey.reachable().filter(|node| was_reached_elsewhere(survey, node)) {
        let announced = &node.member.address;
        let (problem, is_certain) = match View::fetch(client, announced).await {
            Ok(view) if view.myself.id == node.id() => continue,
            Ok(_) => (format!("{announced} leads to another node"), true),
            Err(error) => {
                let is_answer = matches!(error.kind, ErrorKind::Connection(Fault::Refused | Fault::Closed))
                    || !error.is_connection_failure();
                (error.to_string(), is_answer)
            }
        };
        // Behind NAT, the announced addresses may be valid only in the network of the applications.
        let reaches_others = survey.reachable().any(|other| other.id() != node.id());
        if is_certain && reaches_others {
            let message = format!("{} announces an address at which clients do not find it: {problem}", node.address);
            checker.add(Warning, "unreachable", message, CLUSTER_ADDRESS_REMEDY);
        } else {
            let message = format!("the address that {} announces fails from here: {problem}", node.address);
            let remedy = format!("Run the check where the applications run. {CLUSTER_ADDRESS_REMEDY}");
            checker.add(Notice, "not-checked", message, &remedy);
        }
    }
    checker.findings
}

/// Do the other nodes exchange pings with this node, which could not be queried?
pub(super) fn answers_on_bus(survey: &Survey, node: &Node) -> bool {
    let records: Vec<&Member> =
        survey.reachable().flat_map(|observer| &observer.view).filter(|seen| seen.id == node.id()).collect();
    let is_trusted = |seen: &&Member| seen.is_connected && !seen.has_flag("fail") && !seen.has_flag("fail?");
    !node.error.as_ref().is_some_and(may_be_frozen)
        && records.iter().all(is_trusted)
        && records.iter().any(|seen| seen.ping_sent_ms == 0)
}

/// Does this server, which could not be queried, acknowledge a master's replication stream?
pub(super) fn is_replicating(survey: &Survey, node: &Node) -> bool {
    !node.error.as_ref().is_some_and(may_be_frozen)
        && survey.reachable().any(|master| has_live_replica(master, &node.address))
}

/// The connections of a frozen process stay open, so its peers vouch for it until their own timeouts.
pub(super) fn may_be_frozen(error: &Error) -> bool {
    error.kind == ErrorKind::Connection(Fault::NoReply)
}

/// Was the node queried at an address that neither it nor any other node announces?
fn was_reached_elsewhere(survey: &Survey, node: &Node) -> bool {
    let mut records = survey.reachable().flat_map(|observer| &observer.view).filter(|seen| seen.id == node.id());
    !node.member.address.host.is_empty() && records.all(|seen| seen.address != node.address)
}
