//! Chooses the replica that should replace a lost master, and words the advice to promote it. Called by `check`,
//! `cluster failover` and the chart's pods.
//!
//! A replica is chosen only if it provably has every write of the shard that the other replicas have. Offsets prove
//! that only within one history of replication. A restart of the master changes the replication ID, and a full sync or
//! a restart of a replica forgets the previous ID. Of two unrelated histories, either can therefore be the newer one,
//! whatever their offsets, and whichever replica has synced since it started.

use super::ErrorKind;
use super::survey::{Node, Survey};
use super::topology::{Member, common_slots};

pub enum Successor<'a> {
    /// No other replica has a write that this one lacks, except unacknowledged ones under `sync-replication`.
    Best(&'a Node),
    /// Each of these replicas may lack writes that another one has.
    Undecided(Vec<&'a Node>),
}

/// Whether the election of any of a lost master's replicas would do. It matters to the other shards, because their
/// takeovers can restore the majority, and an election does not compare histories. The variants rise in urgency.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ElectionRisk {
    None,
    /// One replica is the best, and another one lacks some of its writes.
    Outdated,
    Undecided,
}

/// What a replica's INFO shows about its data.
struct Candidate<'a> {
    node: &'a Node,
    current: Position<'a>,
    /// The point up to which the data follow the previous replication ID.
    previous: Option<Position<'a>>,
    /// False if the replica is empty, or still has the data of another shard.
    may_have_shard_data: bool,
}

/// A point in a history of replication.
#[derive(Clone, Copy)]
struct Position<'a> {
    replid: &'a str,
    offset: u64,
}

impl<'a> Successor<'a> {
    /// Chooses among the reachable `replicas` of `master`. None if there is none. `nodes` are the cluster's nodes.
    pub fn choose(nodes: &[Node], master: &Member, replicas: Vec<&'a Node>) -> Option<Successor<'a>> {
        if replicas.is_empty() {
            return None;
        }
        // A member of the in-sync set has every acknowledged write.
        let members = replicas.iter().filter(|replica| replica.info.number("sync_replication_member") == 1);
        if let Some(member) = members.max_by_key(|member| offset(member)) {
            return Some(Successor::Best(member));
        }
        let foreign_replids = foreign_replids(nodes, master);
        let candidates: Vec<Candidate<'a>> =
            replicas.iter().map(|replica| Candidate::new(replica, &foreign_replids)).collect();
        let complete = candidates.iter().filter(|one| candidates.iter().all(|other| one.includes(other)));
        match complete.max_by_key(|candidate| has_synced(candidate.node)) {
            Some(best) => Some(Successor::Best(best.node)),
            None => Some(Successor::Undecided(replicas)),
        }
    }

    /// The replicas that may be promoted.
    pub fn replicas(&self) -> &[&'a Node] {
        match self {
            Successor::Best(replica) => std::slice::from_ref(replica),
            Successor::Undecided(replicas) => replicas,
        }
    }

    /// The address in a printed command. It is a placeholder if the operator must choose.
    pub fn argument(&self) -> String {
        match self {
            Successor::Best(replica) => replica.address.to_string(),
            Successor::Undecided(_) => "REPLICA".to_owned(),
        }
    }

    /// The sentences that must precede such a command, each followed by a space.
    pub fn caution(&self) -> String {
        match self {
            Successor::Best(replica) => unsynced_warning(replica).map(|warning| warning + " ").unwrap_or_default(),
            Successor::Undecided(replicas) => format!(
                "It is unknown which replica has the newest data: {}. A higher offset does not prove newer data here, \
                 so compare their keys, and choose one as REPLICA. ",
                describe_all(replicas)
            ),
        }
    }

    /// Warns that `chosen`, which the operator wants to promote, may lack writes that another replica has.
    pub fn objection(&self, chosen: &Node) -> Option<String> {
        match self {
            Successor::Best(best) => {
                let is_equal = replid(best) == replid(chosen) && offset(best) == offset(chosen);
                (!is_equal).then(|| format!("{} is a better successor than {}", describe(best), describe(chosen)))
            }
            Successor::Undecided(replicas) => {
                Some(format!("it is unknown which replica has the newest data: {}", describe_all(replicas)))
            }
        }
    }
}

impl ElectionRisk {
    pub fn of(nodes: &[Node], master: &Member) -> ElectionRisk {
        let replicas = reachable_replicas(nodes, master);
        match Successor::choose(nodes, master, replicas.clone()) {
            Some(Successor::Undecided(_)) => ElectionRisk::Undecided,
            Some(best) if replicas.iter().any(|replica| best.objection(replica).is_some()) => ElectionRisk::Outdated,
            Some(_) | None => ElectionRisk::None,
        }
    }
}

impl<'a> Candidate<'a> {
    fn new(node: &'a Node, foreign_replids: &[&str]) -> Candidate<'a> {
        let current = Position { replid: replid(node), offset: offset(node) };
        // `second_repl_offset` is one past the end of the previous ID, or -1. A full sync that fails after it has
        // deleted the data keeps both IDs, and resets only the replica's offset.
        let previous_end = node.info.number("second_repl_offset").checked_sub(1);
        let previous = previous_end
            .map(|end| Position { replid: node.info.text("master_replid2"), offset: end.min(current.offset) });
        // A Redis replica without a history reports the offset 1.
        let is_empty = node.info.key_count() == 0 && current.offset <= 1 && node.info.number("loading") == 0;
        let is_foreign = foreign_replids.contains(&current.replid);
        Candidate { node, current, previous, may_have_shard_data: !is_empty && !is_foreign }
    }

    /// Is it certain that this replica has every write of the shard that `other` has?
    fn includes(&self, other: &Candidate<'_>) -> bool {
        if !other.may_have_shard_data {
            return true;
        }
        // A replica may have left the in-sync set because it failed to apply a write, which its offset does not show.
        if is_in_own_record(other.node) && !is_in_own_record(self.node) {
            return false;
        }
        // Until a write follows a change of the ID, the previous ID describes the same data.
        let alias = other.previous.filter(|previous| previous.offset == other.current.offset);
        self.has_reached(other.current) || alias.is_some_and(|alias| self.has_reached(alias))
    }

    fn has_reached(&self, goal: Position<'_>) -> bool {
        let reaches = |end: Position<'_>| end.replid == goal.replid && end.offset >= goal.offset;
        reaches(self.current) || self.previous.is_some_and(reaches)
    }
}

/// The replication IDs of the other shards' masters. A replica that has moved keeps such an ID until it syncs.
fn foreign_replids<'a>(nodes: &'a [Node], master: &Member) -> Vec<&'a str> {
    let owners = nodes.iter().filter(|node| node.error.is_none() && !node.member.slots.is_empty());
    owners.filter(|owner| common_slots(&owner.member.slots, &master.slots).is_empty()).map(replid).collect()
}

fn reachable_replicas<'a>(nodes: &'a [Node], master: &Member) -> Vec<&'a Node> {
    nodes.iter().filter(|node| node.error.is_none() && node.member.replicates(master)).collect()
}

/// Warns that a replica may lack all the data of its shard. None if it has synced with its master.
pub fn unsynced_warning(replica: &Node) -> Option<String> {
    let warning = format!(
        "{} has not synced since it started or joined this shard, so promoting it may EMPTY the shard. Prefer to \
         restart any other node of the shard.",
        replica.address
    );
    (!has_synced(replica)).then_some(warning)
}

impl Survey {
    /// Chooses among the reachable replicas of `master`. None if there is none.
    pub fn successor_of<'a>(&'a self, master: &'a Node) -> Option<Successor<'a>> {
        Successor::choose(&self.nodes, &master.member, reachable_replicas(&self.nodes, &master.member))
    }

    /// The remedy for a lost master whose replicas cannot be elected. `obstacle` says why they cannot.
    pub fn takeover_advice(&self, master: &Node, obstacle: &str, successor: &Successor<'_>) -> String {
        let caution = self.warning_of_elections(master) + &successor.caution();
        format!(
            "Restart the master, or any other node of its shard that is down: {obstacle}. {caution}Only if the nodes \
             that are down are all lost for good, make sure that they stay stopped, and run `russet cli {} CLUSTER \
             FAILOVER TAKEOVER`. That loses the writes that the replica lacks. If the master still runs behind a \
             partition, the writes of one side are lost too.",
            successor.argument()
        )
    }

    /// What must precede a takeover from `master`, so that no other shard elects an outdated replica. It is empty, or
    /// ends with a space.
    fn warning_of_elections(&self, master: &Node) -> String {
        let is_at_risk = |master: &Node| ElectionRisk::of(&self.nodes, &master.member) != ElectionRisk::None;
        let other_lost_masters = self.owners().filter(|owner| owner.error.is_some() && owner.id() != master.id());
        let others: Vec<&Node> = other_lost_masters.filter(|other| is_at_risk(other)).collect();
        let Some(first) = others.first() else { return String::new() };
        let reason = "once a takeover has restored the majority, an outdated replica may be elected";
        if !is_at_risk(master) {
            return format!("Replace the master {} BEFORE this one: {reason}. ", first.address);
        }
        let replicas = others.iter().flat_map(|other| reachable_replicas(&self.nodes, &other.member));
        let addresses: Vec<String> = replicas.map(|replica| replica.address.to_string()).collect();
        format!(
            "BEFORE a takeover, send `CONFIG SET cluster-replica-no-failover yes` to {}: {reason}. Undo that only when \
             all masters are replaced. ",
            addresses.join(" and ")
        )
    }

    /// Why no election can promote `replica`, whose master is lost. None if one can.
    pub fn election_obstacle(&self, replica: &Node) -> Option<&'static str> {
        // A master that replies with an error is running.
        let is_running = |node: &&Node| {
            node.error.as_ref().is_none_or(|error| matches!(error.kind, ErrorKind::Denied | ErrorKind::Reply))
        };
        if 2 * self.owners().filter(is_running).count() <= self.owners().count() {
            Some("without a majority of the masters, no replica can be elected")
        } else if self.is_outside_in_sync_set(replica) {
            Some("no reachable replica is confirmed to be in the in-sync set, so acknowledged writes may be missing")
        } else {
            None
        }
    }
}

fn describe_all(replicas: &[&Node]) -> String {
    let descriptions: Vec<String> = replicas.iter().map(|replica| describe(replica)).collect();
    descriptions.join(" or ")
}

fn describe(replica: &Node) -> String {
    let key_count = replica.info.key_count();
    let noun = if key_count == 1 { "key" } else { "keys" };
    let state = if replica.is_loading() { ", still loading" } else { "" };
    format!("{} (offset {}, {key_count} {noun}{state})", replica.address, offset(replica))
}

fn replid(node: &Node) -> &str {
    node.info.text("master_replid")
}

fn offset(replica: &Node) -> u64 {
    replica.info.number(if is_detached(replica) { "master_repl_offset" } else { "slave_repl_offset" })
}

/// A replica that has restarted without an address for its master follows no server, and its INFO is that of a master.
fn is_detached(replica: &Node) -> bool {
    replica.info.text("role") == "master"
}

fn has_synced(replica: &Node) -> bool {
    !is_detached(replica) && replica.info.text("master_link_down_since_seconds") != "-1"
}

/// Without a majority, a replica cannot confirm that it is in the in-sync set. Its own record may be outdated.
fn is_in_own_record(replica: &Node) -> bool {
    let address = replica.member.address.to_string();
    replica.info.text("sync_replication_set").split(',').any(|member| member == address)
}

#[cfg(test)]
mod tests;
