//! Finds the masters, connects to them, and decides which changes among them are breaks. Moving slots are no break.

use super::links::Request;
use super::masters::Description;
use super::recovery::Phase;
use super::{Engine, LinkId};
use crate::admin::address::Address;
use crate::admin::topology::{Member, View, all_slots};
use crate::base::MonoTime;
use crate::resp::client::Reply;

/// A master that has given away its last slot leaves without a break if it was verified this recently. That is too
/// short for a failover followed by a migration, which could have moved old values to another shard.
const RECENT_US: u64 = 2_000_000;

/// The nodes of a cluster that can be asked for its topology.
pub(super) struct Scout {
    seeds: Vec<Address>,
    /// The nodes of the last topology, replicas included.
    members: Vec<Member>,
    link: Option<LinkId>,
    /// The ID that the node at `link` must have, because its address may belong to another cluster by now.
    expected_id: Option<String>,
    /// These rotate through all nodes, and through the masters.
    node_turn: usize,
    master_turn: usize,
}

impl Scout {
    pub(super) fn new(seeds: Vec<Address>) -> Scout {
        assert!(!seeds.is_empty());
        Scout { seeds, members: Vec::new(), link: None, expected_id: None, node_turn: 0, master_turn: 0 }
    }

    pub(super) fn forget(&mut self, link: LinkId) {
        self.link.take_if(|own| *own == link);
    }
}

impl Engine {
    /// Names the master outside a cluster. Call it whenever the sentinels are asked.
    pub fn handle_master(&mut self, now: MonoTime, address: Address) {
        self.now = now;
        if self.masters.all.iter().any(|master| master.description.address != address) {
            self.break_off(format!("The sentinels have named a new master, {address}"));
        }
        let slots = Box::new(all_slots());
        self.apply_topology(vec![Description { id: String::new(), address, hostname: None, slots }]);
    }

    pub(super) fn connect_masters(&mut self) {
        for master in &mut self.masters.all {
            if master.link.is_some() || self.now < master.connect_at {
                continue;
            }
            let Description { address, hostname, .. } = &master.description;
            let link = self.links.connect(self.now, address, hostname.as_deref());
            master.link = Some(link);
            if self.scout.is_some() {
                self.links.send(self.now, link, &["CLUSTER", "MYSHARDID"], Request::ShardId);
            }
            self.links.send(self.now, link, &["INFO", "replication"], Request::Replication);
        }
    }

    /// Asks one master for the topology, and also any known node while a master is missing. A master without slots is
    /// not asked, because it may have left the cluster.
    pub(super) fn poll_topology(&mut self) {
        let Some(scout) = &mut self.scout else { return };
        if scout.link.is_none() && !self.masters.are_complete() {
            let index = scout.node_turn % (scout.seeds.len() + scout.members.len());
            scout.node_turn += 1;
            let member = index.checked_sub(scout.seeds.len()).map(|index| &scout.members[index]);
            scout.expected_id = member.map(|member| member.id.clone());
            let link = match member {
                Some(member) => self.links.connect(self.now, &member.address, member.hostname.as_deref()),
                None => self.links.connect(self.now, &scout.seeds[index], None),
            };
            scout.link = Some(link);
            self.links.send(self.now, link, &["CLUSTER", "NODES"], Request::Nodes { attempt: None });
        }
        let ready: Vec<LinkId> = self.masters.slot_owners().filter_map(|master| master.ready_link()).collect();
        if !ready.is_empty() {
            scout.master_turn += 1;
            let link = ready[scout.master_turn % ready.len()];
            self.request_nodes(link, None);
        }
    }

    pub(super) fn request_nodes(&mut self, link: LinkId, attempt: Option<u64>) {
        self.links.send(self.now, link, &["CLUSTER", "NODES"], Request::Nodes { attempt });
    }

    pub(super) fn record_shard_id(&mut self, link: LinkId, reply: &Reply) {
        if let Some(master) = self.masters.of_link(link) {
            master.shard_id = text_of(reply);
        }
    }

    pub(super) fn record_replication(&mut self, link: LinkId, reply: &Reply) {
        let info = text_of(reply);
        let field = |name: &str| info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
        let (Some("master"), Some(replid)) = (field("role"), field("master_replid")) else {
            self.fail_link(link, "the server is not a master");
            return;
        };
        let Some(master) = self.masters.of_link(link) else { return };
        master.replid = Some(replid.to_owned());
        master.verified_at = self.now;
        // A new shard joins without a break. A promoted replica may lack deletions.
        let was_promoted = field("master_replid2").is_none_or(|previous| previous.bytes().any(|digit| digit != b'0'));
        if was_promoted && !matches!(self.recovery.phase, Phase::Broken) {
            let address = master.description.address.clone();
            self.break_off(format!("The cache has a new master, {address}"));
        }
        self.retry_parked();
    }

    pub(super) fn record_nodes(&mut self, link: LinkId, attempt: Option<u64>, reply: &Reply) {
        let Some(mut view) = View::parse(&text_of(reply)) else {
            self.fail_link(link, "invalid reply to CLUSTER NODES");
            return;
        };
        let (Some(scout), Some(observer)) = (&mut self.scout, self.links.address(link)) else { return };
        let expected_id = match self.masters.of_link(link) {
            Some(master) => Some(&master.description.id),
            None => scout.expected_id.as_ref(),
        };
        if expected_id.is_some_and(|id| *id != view.myself.id) {
            self.fail_link(link, "another node has this address now");
            return;
        }
        if view.members.iter().all(|member| member.slots.is_empty()) {
            self.fail_link(link, "the node belongs to no cluster with slots");
            return;
        }
        view.complete_own_address(observer);
        view.members.retain(|member| !member.has_flag("noaddr"));
        let descriptions = describe_masters(&view.members);
        scout.members = view.members;
        if scout.link == Some(link) {
            self.close_link(link);
        }
        self.apply_topology(descriptions);
        if let Some(attempt) = attempt {
            self.collect_open_slots(attempt, &view.myself.open_slots());
        }
    }

    fn apply_topology(&mut self, descriptions: Vec<Description>) {
        if self.masters.all.iter().map(|master| &master.description).eq(&descriptions) {
            return;
        }
        // The checkpoints must all be read under one topology.
        if matches!(self.recovery.phase, Phase::Reading(_)) {
            self.interrupt();
        }
        for master in self.masters.replace(descriptions) {
            let is_unverified = master.has_slots() && self.now.since(master.verified_at) > RECENT_US;
            if is_unverified && matches!(self.recovery.phase, Phase::Following) {
                self.break_off(format!("The cache at {} is no longer a master", master.description.address));
            }
            if let Some(link) = master.link {
                self.close_link(link);
            }
        }
        self.connect_masters();
        self.retry_parked();
    }
}

/// The masters that own slots or can receive some, in an order that does not depend on the observer.
fn describe_masters(members: &[Member]) -> Vec<Description> {
    let is_relevant = |member: &&Member| member.is_master() && !(member.slots.is_empty() && member.has_flag("fail"));
    let describe = |member: &Member| Description {
        id: member.id.clone(),
        address: member.address.clone(),
        hostname: member.hostname.clone(),
        slots: member.slots.clone(),
    };
    let mut descriptions: Vec<Description> = members.iter().filter(is_relevant).map(describe).collect();
    descriptions.sort_by(|one, other| one.id.cmp(&other.id));
    descriptions
}

fn text_of(reply: &Reply) -> String {
    String::from_utf8_lossy(reply.text().unwrap_or_default()).into_owned()
}
