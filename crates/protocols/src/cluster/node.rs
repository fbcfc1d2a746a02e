//! What this node knows of each node of the cluster, itself included, and which of them owns which slot.

use std::collections::BTreeMap;
use std::fmt;

use super::process::Process;
use super::slots::SlotSet;
use super::vote::OpenVote;
use super::wire::{RunId, StatusFlags};
use crate::base::{MonoTime, Now, Rng, SLOTS, Slot};

/// The length of a node ID, in bytes.
pub(crate) const ID_BYTES: usize = 40;

/// The name of a node or of a shard: 40 hexadecimal digits in lower case.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeId([u8; ID_BYTES]);

impl NodeId {
    /// The wire value for a missing id.
    pub const ZERO: NodeId = NodeId([0; ID_BYTES]);

    /// A new id.
    pub fn random(rng: &mut Rng) -> NodeId {
        NodeId(std::array::from_fn(|_| b"0123456789abcdef"[rng.below(16) as usize]))
    }

    /// Parses a node ID. None if the text is not a valid ID.
    pub fn parse(text: &[u8]) -> Option<NodeId> {
        let id = NodeId(text.try_into().ok()?);
        id.is_valid().then_some(id)
    }

    /// Wraps the raw ID field of a packet, which may be invalid (see `is_valid`).
    pub(crate) fn from_wire(bytes: [u8; ID_BYTES]) -> NodeId {
        NodeId(bytes)
    }

    /// Whether the ID consists of digits and lower-case letters. Generated IDs are hexadecimal, but Redis accepts all
    /// lower-case letters.
    pub(crate) fn is_valid(&self) -> bool {
        self.0.iter().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'z'))
    }

    /// Whether this is the missing ID, `ZERO`.
    pub(crate) fn is_zero(&self) -> bool {
        *self == NodeId::ZERO
    }

    /// The ID as bytes.
    pub fn as_bytes(&self) -> &[u8; ID_BYTES] {
        &self.0
    }

    /// The ID as a string.
    pub fn as_str(&self) -> &str {
        std::str::from_utf8(&self.0).unwrap_or("?")
    }
}

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl fmt::Debug for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The flags of a node, with the same bit values as on the cluster bus.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NodeFlags(pub u16);

impl NodeFlags {
    /// A master.
    pub const MASTER: NodeFlags = NodeFlags(1);
    /// A replica.
    pub(crate) const REPLICA: NodeFlags = NodeFlags(2);
    /// The node does not answer this node's pings; shown as `fail?`.
    pub(crate) const PFAIL: NodeFlags = NodeFlags(4);
    /// A majority of the masters considers the node failed; shown as `fail`.
    pub const FAIL: NodeFlags = NodeFlags(8);
    /// This node itself.
    pub(crate) const MYSELF: NodeFlags = NodeFlags(16);
    /// The node's ID is not known yet.
    pub const HANDSHAKE: NodeFlags = NodeFlags(32);
    /// The node's address is not known.
    pub const NOADDR: NodeFlags = NodeFlags(64);
    /// The peer is sent MEET, so that it adds this node to its cluster.
    pub(crate) const MEET: NodeFlags = NodeFlags(128);
    /// A master that has had replicas or has joined a cluster with some, and receives a spare one if it has none.
    pub(crate) const MIGRATE_TO: NodeFlags = NodeFlags(256);
    /// The node never starts an automatic failover.
    pub(crate) const NOFAILOVER: NodeFlags = NodeFlags(512);
    /// The node understands ping extensions.
    pub(crate) const EXTENSIONS: NodeFlags = NodeFlags(1024);
    /// The node accepts Pub/Sub messages with the light header.
    pub(crate) const LIGHT_PUBLISH: NodeFlags = NodeFlags(2048);
    /// The node accepts module messages with the light header.
    pub(crate) const LIGHT_MODULE: NodeFlags = NodeFlags(4096);
    /// A replica that knows that its master has failed.
    pub(crate) const MY_MASTER_FAILED: NodeFlags = NodeFlags(8192);

    /// The flags that a node advertises in its headers, besides its role.
    pub(crate) const TOLD: NodeFlags = NodeFlags(512 | 1024 | 2048 | 4096 | 8192);

    /// The union of both sets of flags.
    #[must_use]
    pub const fn or(self, other: NodeFlags) -> NodeFlags {
        NodeFlags(self.0 | other.0)
    }

    /// The flags that are not in `other`.
    #[must_use]
    pub(crate) const fn without(self, other: NodeFlags) -> NodeFlags {
        NodeFlags(self.0 & !other.0)
    }

    /// The flags that are in both.
    #[must_use]
    pub(crate) const fn of(self, other: NodeFlags) -> NodeFlags {
        NodeFlags(self.0 & other.0)
    }

    /// Whether any flag of `other` is set.
    pub const fn has(self, other: NodeFlags) -> bool {
        self.0 & other.0 != 0
    }
}

/// Flags by their names in nodes.conf and CLUSTER NODES, in the order in which they are written.
pub(crate) const FLAG_NAMES: [(NodeFlags, &str); 8] = [
    (NodeFlags::MYSELF, "myself"),
    (NodeFlags::MASTER, "master"),
    (NodeFlags::REPLICA, "slave"),
    (NodeFlags::PFAIL, "fail?"),
    (NodeFlags::FAIL, "fail"),
    (NodeFlags::HANDSHAKE, "handshake"),
    (NodeFlags::NOADDR, "noaddr"),
    (NodeFlags::NOFAILOVER, "nofailover"),
];

/// Where a node is reached. An unknown address is empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Address {
    pub ip: String,
    /// The plain port for clients, or 0.
    pub port: u16,
    /// The TLS port for clients, or 0.
    pub tls_port: u16,
    pub bus_port: u16,
}

/// The address that a node announces to clients, where it differs from `Address`. Empty and 0 mean unset.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientAddress {
    pub(crate) ipv4: String,
    pub(crate) ipv6: String,
    pub(crate) port: u16,
    pub(crate) tls_port: u16,
    pub availability_zone: String,
}

/// A local handle for a node. The handle stays the same when the node's id becomes known, and is never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct NodeKey(u32);

/// The key of this node itself.
pub const MYSELF: NodeKey = NodeKey(0);

/// What is known of one node.
#[derive(Clone, Debug)]
pub struct Node {
    /// The node's ID. It is a random placeholder while the flag `HANDSHAKE` is set.
    pub id: NodeId,
    pub shard_id: NodeId,
    pub flags: NodeFlags,
    /// A replica's master, if known.
    pub master: Option<NodeKey>,
    /// A master's configuration epoch, which versions its claim to its slots.
    pub config_epoch: u64,
    /// The slots that this node owns, maintained by `Nodes::assign`.
    pub slots: SlotSet,
    pub slot_count: usize,
    /// The slots that the node owns but omits from its latest claim. They have moved to a node whose claim has not
    /// arrived yet, and whose epoch may be lower by now.
    pub(super) unclaimed: Option<Box<SlotSet>>,
    pub address: Address,
    pub client_address: ClientAddress,
    pub hostname: String,
    pub(crate) human_name: String,
    pub repl_offset: u64,
    pub(crate) created: MonoTime,
    /// When the outstanding ping was sent.
    pub(crate) ping_sent: Option<Now>,
    pub(crate) pong_received: Option<Now>,
    /// When the last ping that the node has answered was sent.
    pub(super) answered_ping_at: MonoTime,
    /// When the node last sent anything.
    pub(crate) data_received: MonoTime,
    /// When the node last answered another node, according to gossip.
    pub(crate) answered_others: MonoTime,
    /// When the flag `FAIL` was set.
    pub(crate) failed_at: MonoTime,
    /// Masters that report the node as failing, each with the time of its last report.
    pub(crate) failure_reports: BTreeMap<NodeKey, MonoTime>,
    /// The number of the outbound link to the node.
    pub(crate) link: Option<u64>,
    /// The number of a pending connection to the node's hostname. It becomes `link` if it opens before the connection
    /// to the node's IP address.
    pub(super) link_by_name: Option<u64>,
    /// The number of the inbound link from the node.
    pub inbound: Option<u64>,
    /// The earliest time of the next connection attempt.
    pub(crate) connect_after: MonoTime,
    /// Whether this server has had a link to the node since it started.
    pub(crate) was_linked: bool,
    /// The number of consecutive connection attempts that were refused since the last link to the node.
    pub(crate) refusals: u32,
    /// The number of consecutive connection attempts that failed to reach the node.
    pub(crate) misses: u32,
    /// The earliest time of the next DNS lookup of the node's hostname.
    pub(crate) look_up_after: MonoTime,
    /// When the node itself last announced its address.
    pub(crate) told_address_at: Option<MonoTime>,
    /// Whether the node's address has changed since it last answered this server.
    pub(crate) has_moved: bool,
    /// When the node first answered at a new address.
    pub(crate) moved_at: Option<MonoTime>,
    /// Did the node's process exit or restart since the node last answered?
    pub(crate) is_refusing: bool,
    /// Since when this master has had no working replica.
    pub(crate) orphaned_since: Option<MonoTime>,
    /// The secret that a Redis 8 node last announced.
    pub secret: Option<NodeId>,
    pub(super) process: Process,
    pub(super) open_vote: Option<OpenVote>,
    /// The last epoch in which this server voted for the node to keep its slots.
    pub(super) arbitration_vote: Option<u64>,
    /// When this server last confirmed the node's slots.
    pub(super) confirmed_at: Option<MonoTime>,
    /// When this server learned of the node's promotion from replica to master.
    pub(super) promoted_at: Option<MonoTime>,
}

/// The extensions that a node understands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Dialect {
    /// No extensions.
    Plain,
    /// The extensions of Redis 7.
    Redis,
    /// The extensions of Redis 8, where type 4 is the internal secret with which nodes authenticate each other.
    Redis8,
    /// The extensions of Valkey: kind 4 is an address for clients.
    Valkey,
}

impl Node {
    /// A node of which only the id is known.
    pub fn new(id: NodeId, shard_id: NodeId, flags: NodeFlags, now: MonoTime) -> Node {
        Node {
            id,
            shard_id,
            flags,
            master: None,
            config_epoch: 0,
            slots: SlotSet::default(),
            slot_count: 0,
            unclaimed: None,
            address: Address::default(),
            client_address: ClientAddress::default(),
            hostname: String::new(),
            human_name: String::new(),
            repl_offset: 0,
            created: now,
            ping_sent: None,
            pong_received: None,
            answered_ping_at: MonoTime(0),
            data_received: now,
            answered_others: MonoTime(0),
            failed_at: now,
            failure_reports: BTreeMap::new(),
            link: None,
            link_by_name: None,
            inbound: None,
            connect_after: MonoTime(0),
            was_linked: false,
            refusals: 0,
            misses: 0,
            look_up_after: MonoTime(0),
            told_address_at: None,
            has_moved: false,
            moved_at: None,
            is_refusing: false,
            orphaned_since: None,
            secret: None,
            process: Process::default(),
            open_vote: None,
            arbitration_vote: None,
            confirmed_at: None,
            promoted_at: None,
        }
    }

    /// Whether the node is a master, with or without slots.
    pub fn is_master(&self) -> bool {
        self.flags.has(NodeFlags::MASTER)
    }

    /// The ID of the node's process, if it runs Russet and has been heard.
    pub fn run_id(&self) -> Option<RunId> {
        self.process.status.run
    }

    /// Is its IP address known?
    pub(super) fn has_address(&self) -> bool {
        !self.flags.has(NodeFlags::NOADDR) && !self.address.ip.is_empty()
    }

    /// Whether the node is a replica.
    pub fn is_replica(&self) -> bool {
        self.flags.has(NodeFlags::REPLICA)
    }

    /// The slots that this node owns and still claims.
    pub(super) fn claimed_slots(&self) -> SlotSet {
        self.unclaimed.as_ref().map_or_else(|| self.slots.clone(), |unclaimed| self.slots.without(unclaimed))
    }

    /// Does this node still claim `slot`? The caller must know that the node owns the slot.
    pub(super) fn claims(&self, slot: Slot) -> bool {
        self.unclaimed.as_ref().is_none_or(|unclaimed| !unclaimed.has(slot))
    }

    /// Records which slots the node claims, unless a claim with a newer epoch is known. Only the difference is stored:
    /// the slots that it owns but omits, in `unclaimed`.
    pub(super) fn note_claim(&mut self, epoch: u64, slots: &SlotSet) {
        if epoch >= self.config_epoch {
            self.unclaimed = (self.slots != *slots).then(|| Box::new(self.slots.without(slots)));
        }
    }

    /// Whether the node votes on failures and in elections. Only masters with slots do.
    pub fn is_voter(&self) -> bool {
        self.is_master() && self.slot_count > 0
    }

    /// Whether the node is flagged as `fail` or `fail?`.
    pub fn is_suspect(&self) -> bool {
        self.flags.has(NodeFlags::PFAIL.or(NodeFlags::FAIL))
    }

    /// Whether the node uses Valkey's bus protocol. Only Valkey accepts light headers.
    pub(crate) fn speaks_valkey(&self) -> bool {
        self.flags.has(NodeFlags::LIGHT_PUBLISH.or(NodeFlags::LIGHT_MODULE))
    }

    /// Whether the node runs Redis 8, which has its own slot migration protocol.
    pub fn is_redis_8(&self) -> bool {
        self.dialect() == Dialect::Redis8
    }

    /// Whether the node turns the native bitmaps that it imports into strings, as Russet does up to 0.9. Other servers
    /// without that type refuse them.
    pub fn converts_bitmaps(&self) -> bool {
        let status = &self.process.status;
        status.is_from_russet() && !status.has(StatusFlags::STORES_BITMAPS)
    }

    /// Which extensions are sent to the node.
    pub(crate) fn dialect(&self) -> Dialect {
        if !self.flags.has(NodeFlags::EXTENSIONS) {
            Dialect::Plain
        } else if self.speaks_valkey() {
            Dialect::Valkey
        } else if self.secret.is_some() {
            Dialect::Redis8
        } else {
            Dialect::Redis
        }
    }

    /// The node's name in logs: its id, and its human-readable name in parentheses.
    pub(crate) fn shown(&self) -> String {
        format!("{} ({})", self.id, self.human_name)
    }

    /// Like `shown`, with its address.
    pub(super) fn shown_with_address(&self) -> String {
        format!("{} at {}", self.shown(), self.shown_address())
    }

    /// The node's `ip:port` for logs. The TLS port is used if it has no plain port.
    pub(super) fn shown_address(&self) -> String {
        let Address { ip, port, tls_port, .. } = &self.address;
        format!("{ip}:{}", if *port == 0 { tls_port } else { port })
    }
}

/// All nodes, and the owner of each slot.
#[derive(Clone, Debug)]
pub struct Nodes {
    by_key: BTreeMap<NodeKey, Node>,
    by_id: BTreeMap<NodeId, NodeKey>,
    owners: Vec<Option<NodeKey>>,
    next_key: u32,
}

impl Nodes {
    /// A cluster of one node.
    pub fn new(myself: Node) -> Nodes {
        let by_id = BTreeMap::from([(myself.id, MYSELF)]);
        Nodes { by_key: BTreeMap::from([(MYSELF, myself)]), by_id, owners: vec![None; SLOTS], next_key: 1 }
    }

    /// This node.
    pub fn myself(&self) -> &Node {
        self.by_key.get(&MYSELF).expect("this node is never removed")
    }

    /// Mutable access to this node's own entry.
    pub(crate) fn myself_mut(&mut self) -> &mut Node {
        self.by_key.get_mut(&MYSELF).expect("this node is never removed")
    }

    /// The node with this key, unless it was removed.
    pub fn get(&self, key: NodeKey) -> Option<&Node> {
        self.by_key.get(&key)
    }

    /// The node with this key, to be changed. Its id, slots and slot count are changed by `rename` and `assign` only.
    pub(crate) fn get_mut(&mut self, key: NodeKey) -> Option<&mut Node> {
        self.by_key.get_mut(&key)
    }

    /// The key of the node with this id.
    pub fn find(&self, id: &NodeId) -> Option<NodeKey> {
        self.by_id.get(id).copied()
    }

    /// All nodes, this one first, then in the order in which they became known.
    pub fn iter(&self) -> impl Iterator<Item = (NodeKey, &Node)> {
        self.by_key.iter().map(|(key, node)| (*key, node))
    }

    /// Iterates mutably over all nodes except this one.
    pub(crate) fn others_mut(&mut self) -> impl Iterator<Item = (NodeKey, &mut Node)> {
        self.by_key.iter_mut().filter(|(key, _)| **key != MYSELF).map(|(key, node)| (*key, node))
    }

    /// The keys of all nodes but this one.
    pub(crate) fn other_keys(&self) -> Vec<NodeKey> {
        self.by_key.keys().copied().filter(|key| *key != MYSELF).collect()
    }

    /// The number of known nodes, including this one.
    pub fn len(&self) -> usize {
        self.by_key.len()
    }

    /// Adds a node. Its id must be new.
    pub fn add(&mut self, node: Node) -> NodeKey {
        let key = NodeKey(self.next_key);
        self.next_key += 1;
        let before = self.by_id.insert(node.id, key);
        assert!(before.is_none(), "two nodes with one id");
        self.by_key.insert(key, node);
        key
    }

    /// Replaces a node's placeholder ID with its real ID after the handshake. No other node may have that ID.
    pub(crate) fn rename(&mut self, key: NodeKey, id: NodeId) {
        let Some(node) = self.by_key.get_mut(&key) else { return };
        self.by_id.remove(&node.id);
        node.id = id;
        let before = self.by_id.insert(id, key);
        assert!(before.is_none(), "two nodes with one id");
    }

    /// Removes a node and the failure reports by and about it. Its slots become unassigned, and its replicas are left
    /// without a known master.
    pub fn remove(&mut self, key: NodeKey) -> Option<Node> {
        assert!(key != MYSELF, "this node is never removed");
        let node = self.by_key.remove(&key)?;
        self.by_id.remove(&node.id);
        for slot in node.slots.iter() {
            self.owners[slot.index()] = None;
        }
        for other in self.by_key.values_mut() {
            other.failure_reports.remove(&key);
            if other.master == Some(key) {
                other.master = None;
            }
        }
        Some(node)
    }

    /// The owner of a slot.
    pub fn owner(&self, slot: Slot) -> Option<NodeKey> {
        self.owners[slot.index()]
    }

    /// Assigns a slot to a node, or unassigns it.
    pub(crate) fn assign(&mut self, slot: Slot, to: Option<NodeKey>) {
        let before = std::mem::replace(&mut self.owners[slot.index()], to);
        if before == to {
            return;
        }
        if let Some(node) = before.and_then(|key| self.by_key.get_mut(&key)) {
            node.slots.remove(slot);
            node.slot_count -= 1;
            if let Some(unclaimed) = &mut node.unclaimed {
                unclaimed.remove(slot);
            }
        }
        // In a cluster with replicas, a master that receives its first slot may attract a spare one.
        let is_first = to.and_then(|key| self.by_key.get(&key)).is_some_and(|node| node.slot_count == 0);
        let attracts_replica = is_first && self.by_key.values().any(|node| node.master.is_some());
        if let Some(node) = to.and_then(|key| self.by_key.get_mut(&key)) {
            if attracts_replica && node.is_master() {
                node.flags = node.flags.or(NodeFlags::MIGRATE_TO);
            }
            node.slots.insert(slot);
            node.slot_count += 1;
        }
    }

    /// Unassigns all slots of a node.
    pub(crate) fn disown(&mut self, key: NodeKey) {
        let slots = self.get(key).map(|node| node.slots.clone()).unwrap_or_default();
        for slot in slots.iter() {
            self.assign(slot, None);
        }
    }

    /// The master whose slots this node serves: this node itself, or its master if that is known.
    pub fn my_master(&self) -> Option<NodeKey> {
        let myself = self.myself();
        if myself.is_master() { Some(MYSELF) } else { myself.master }
    }

    /// Is the slot's owner this node, its master, or another node with the same shard ID?
    pub fn is_in_own_shard(&self, slot: Slot) -> bool {
        self.owner(slot).is_some_and(|owner| {
            Some(owner) == self.my_master()
                || self.get(owner).is_some_and(|node| node.shard_id == self.myself().shard_id)
        })
    }

    /// The replicas of a master.
    pub fn replicas_of(&self, master: NodeKey) -> impl Iterator<Item = (NodeKey, &Node)> {
        self.iter().filter(move |(_, node)| node.is_replica() && node.master == Some(master))
    }

    /// The cluster size: the number of voting masters.
    pub fn size(&self) -> usize {
        self.voter_count()
    }

    /// The number of masters with slots.
    pub(super) fn voter_count(&self) -> usize {
        self.by_key.values().filter(|node| node.is_voter()).count()
    }

    /// The number of voting masters that form a majority.
    pub(crate) fn quorum(&self) -> usize {
        self.voter_count() / 2 + 1
    }

    /// Panics if the table of slot owners disagrees with the nodes' slot sets, or a node ID maps to the wrong
    /// `NodeKey`.
    pub(crate) fn check_invariants(&self) {
        let mut claimed = 0;
        for (key, node) in self.iter().filter(|(_, node)| node.slot_count > 0) {
            for slot in node.slots.iter() {
                assert_eq!(self.owner(slot), Some(key), "the owner of slot {slot}");
                claimed += 1;
            }
        }
        assert_eq!(claimed, Slot::all().filter(|&slot| self.owner(slot).is_some()).count(), "slots that have an owner");
        assert_eq!(self.by_id.len(), self.by_key.len());
        for (key, node) in self.iter() {
            assert_eq!(self.find(&node.id), Some(key));
            assert_eq!(node.slot_count, node.slots.len());
            assert_ne!(node.master, Some(key), "a node replicates itself");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slots_follow_their_owners_and_nodes_leave_nothing_behind() {
        let mut rng = Rng::new(1);
        let mut new = |flags| {
            let (id, shard) = (NodeId::random(&mut rng), NodeId::random(&mut rng));
            Node::new(id, shard, flags, MonoTime(0))
        };
        let mut nodes = Nodes::new(new(NodeFlags::MYSELF.or(NodeFlags::MASTER)));
        let other = nodes.add(new(NodeFlags::MASTER));
        let replica = nodes.add(new(NodeFlags::REPLICA));
        nodes.get_mut(replica).expect("the replica").master = Some(other);
        for slot in Slot::all() {
            nodes.assign(slot, Some(if slot.index() < 100 { MYSELF } else { other }));
        }
        nodes.check_invariants();
        assert_eq!((nodes.size(), nodes.quorum(), nodes.myself().slot_count), (2, 2, 100));
        assert_eq!(nodes.replicas_of(other).map(|(key, _)| key).collect::<Vec<_>>(), [replica]);
        nodes.rename(other, NodeId([b'a'; 40]));
        assert_eq!(nodes.find(&NodeId([b'a'; 40])), Some(other));
        nodes.remove(other);
        nodes.check_invariants();
        assert_eq!((nodes.size(), nodes.get(replica).expect("the replica").master), (1, None));
        assert!(Slot::all().all(|slot| nodes.owner(slot).is_some() == (slot.index() < 100)));
    }

    #[test]
    fn only_forty_lower_case_digits_are_an_id() {
        assert!(NodeId::parse(&[b'a'; 40]).is_some());
        assert!(NodeId::parse(&[b'a'; 39]).is_none() && NodeId::parse(&[b'A'; 40]).is_none());
        assert!(!NodeId::ZERO.is_valid());
    }
}
