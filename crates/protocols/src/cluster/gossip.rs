//! Pings and pongs: node discovery and node metadata. `ownership` applies the roles and slots in their headers.
//!
//! Masters ping the masters with slots twice per node timeout, and the nodes of a shard ping each other as often:
//! failovers and claims depend on that. Any other ping is skipped while the node is heard from, directly or through
//! gossip. Gossip timestamps come from another machine's clock, so they replace at most `PINGS_SKIPPED_MAX` pings.
//!
//! A *light* packet is Valkey's short form without the sender's state. A header's *status* holds the fields that only
//! Russet sends. Russet's additional messages travel as module messages, each kind with its own module ID.

use std::sync::Arc;

use super::node::{Address, ClientAddress, Dialect, ID_BYTES, MYSELF, Node, NodeFlags, NodeId, NodeKey};
use super::wire::{Body, Extension, GossipEntry, Header, Kind, MessageFlags, Packet, StatusFlags};
use super::{Cluster, Event, SaveNeed};
use crate::base::{LinkId, MonoTime, Now, log};
use crate::config::{check_hostname, check_human_nodename};

/// Microseconds between two pings to random nodes.
const RANDOM_PING_US: u64 = 1_000_000;
/// The maximum number of consecutive pings that are skipped because a node is known to be healthy.
const PINGS_SKIPPED_MAX: u64 = 7;
/// How long every message gossips about a node whose address has changed, so that other nodes find it.
const MOVED_US: u64 = 10_000_000;
/// The maximum number of pending handshakes. Each MEET from an unknown node adds one.
const HANDSHAKES_MAX: usize = 1000;
/// Gossip adds no nodes beyond this count, which equals the number of slots.
const NODES_MAX: usize = crate::base::SLOTS;

impl Cluster {
    /// Updates this node's advertised metadata from the settings.
    pub(super) fn describe_myself(&mut self) {
        let settings = &self.settings;
        let announced = |announced: u16, port: u16| if announced != 0 { announced } else { port };
        let port = announced(settings.announce_port, settings.port);
        let tls_port = announced(settings.announce_tls_port, settings.tls_port);
        let bus_port = announced(settings.announce_bus_port, settings.bus_port);
        let no_failover = if settings.replica_no_failover { NodeFlags::NOFAILOVER } else { NodeFlags::default() };
        let hostname = settings.hostname.clone();
        let human_name = settings.human_nodename.clone();
        let ip = settings.announce_ip.clone();
        let client_address = settings.announce_client.clone();
        let myself = self.nodes.myself_mut();
        let learned_ip = std::mem::take(&mut myself.address.ip);
        let ip = if ip.is_empty() { learned_ip } else { ip };
        myself.address = Address { ip, port, tls_port, bus_port };
        myself.client_address = client_address;
        myself.hostname = hostname;
        myself.human_name = human_name;
        let capabilities = NodeFlags::EXTENSIONS.or(NodeFlags::LIGHT_PUBLISH).or(NodeFlags::LIGHT_MODULE);
        myself.flags = myself.flags.without(NodeFlags::NOFAILOVER).or(no_failover).or(capabilities);
    }

    /// An address's client ports in wire order: the port that matches the bus's transport (TLS or plain) comes first.
    pub(super) fn wire_ports(&self, address: &Address) -> (u16, u16) {
        if self.settings.tls_cluster { (address.tls_port, address.port) } else { (address.port, address.tls_port) }
    }

    /// The address of a header's sender. Unless it announces an IP address, that of the link's remote end is used.
    fn sender_address(&self, header: &Header, peer_ip: &str) -> Address {
        let ip = if is_valid_host(&header.ip) { &header.ip } else { peer_ip };
        self.address_of(ip.to_owned(), header.port, header.other_port, header.bus_port)
    }

    /// An address from client ports in wire order; see `wire_ports`.
    fn address_of(&self, ip: String, port: u16, other_port: u16, bus_port: u16) -> Address {
        let (port, tls_port) = if self.settings.tls_cluster { (other_port, port) } else { (port, other_port) };
        Address { ip, port, tls_port, bus_port }
    }

    /// Sends the pings that are due, and drops expired bans and handshakes.
    pub(super) fn heartbeat_cron(&mut self) {
        let now = self.now.mono;
        self.banned.retain(|_, until| *until > now);
        let handshake_us = self.settings.node_timeout_us().max(1_000_000);
        let interval_us = match self.settings.ping_interval_ms {
            0 => self.settings.node_timeout_us() / 2,
            ms => ms.saturating_mul(1000),
        };
        // During a manual failover, a paused master pings its candidate at every cron run: the header has its offset.
        let paused_for = self.manual.paused_for();
        for key in self.nodes.other_keys() {
            let Some(node) = self.nodes.get(key) else { continue };
            if node.flags.has(NodeFlags::HANDSHAKE) {
                if now.since(node.created) > handshake_us {
                    self.remove_node(key);
                }
                continue;
            }
            // Ping a suspected node more often, to detect its recovery quickly.
            let interval_us = if node.is_suspect() { interval_us.min(RANDOM_PING_US) } else { interval_us };
            let skipped = if self.is_known_healthy(node, interval_us) { PINGS_SKIPPED_MAX } else { 0 };
            let is_due =
                node.pong_received.is_none_or(|pong| now.since(pong.mono) > interval_us.saturating_mul(1 + skipped));
            if node.ping_sent.is_none() && (is_due || paused_for == Some(key)) {
                self.send_heartbeat(key, Kind::Ping);
            }
        }
        self.random_ping();
    }

    /// Whether the node was seen recently enough to skip its ping. With `cluster-ping-interval`, no ping is skipped.
    fn is_known_healthy(&self, node: &Node, interval_us: u64) -> bool {
        let myself = self.nodes.myself();
        let is_watched = (myself.is_master() && node.is_voter()) || myself.shard_id == node.shard_id;
        let is_in_doubt = node.is_suspect() || !node.failure_reports.is_empty();
        // `answered_others` is when the node last answered another node, according to gossip.
        let is_heard = self.now.mono.since(node.data_received.max(node.answered_others)) <= interval_us;
        is_heard && !is_watched && !is_in_doubt && self.state.is_ok && self.settings.ping_interval_ms == 0
    }

    /// Treats each node without an outstanding ping as heard from at the time when, according to gossip, it last
    /// answered another node. Otherwise a replica that takes over without votes would treat the masters whose pings it
    /// skipped as unreachable.
    pub(super) fn trust_gossip_for_skipped_pings(&mut self) {
        for key in self.nodes.other_keys() {
            if let Some(node) = self.nodes.get_mut(key).filter(|node| node.ping_sent.is_none()) {
                node.data_received = node.data_received.max(node.answered_others);
            }
        }
    }

    /// Once a second, samples five nodes and pings the one that has been silent longest.
    fn random_ping(&mut self) {
        if self.now.mono < self.next_random_ping {
            return;
        }
        self.next_random_ping = self.now.mono.plus_us(RANDOM_PING_US);
        let idle = |key: &NodeKey| self.nodes.get(*key).is_some_and(|node| node.ping_sent.is_none());
        let candidates: Vec<NodeKey> = self.linked_nodes().into_iter().filter(idle).collect();
        if candidates.is_empty() {
            return;
        }
        let chosen: Vec<NodeKey> =
            (0..5).map(|_| candidates[self.rng.below(candidates.len() as u64) as usize]).collect();
        let pong = |key: &NodeKey| self.nodes.get(*key).and_then(|node| node.pong_received).map(|pong| pong.mono);
        if let Some(key) = chosen.into_iter().min_by_key(pong) {
            self.send_heartbeat(key, Kind::Ping);
        }
    }

    /// Sends a ping or an unsolicited pong, if the outbound link to the node is open. After CLUSTER MEET, pings are
    /// sent as MEET until the peer answers: the first MEET may be lost, and a ping does not make the peer add this
    /// node.
    pub(super) fn send_heartbeat(&mut self, key: NodeKey, kind: Kind) {
        let Some(link) = self.open_link_to(key) else { return };
        let is_meeting = self.nodes.get(key).is_some_and(|node| node.flags.has(NodeFlags::MEET));
        let kind = if is_meeting && kind == Kind::Ping { Kind::Meet } else { kind };
        let body = self.heartbeat(Some(key), kind);
        self.send_on(link, body);
        if kind != Kind::Pong
            && let Some(node) = self.nodes.get_mut(key)
        {
            node.ping_sent.get_or_insert(self.now);
        }
    }

    /// Sends pongs to notify these nodes of a local change immediately.
    pub(super) fn send_pongs(&mut self, keys: &[NodeKey]) {
        for key in keys {
            self.send_heartbeat(*key, Kind::Pong);
        }
    }

    /// Broadcasts this node's new claim, the slots and configuration epoch in its header, once nodes.conf is saved.
    pub(super) fn announce_claim(&mut self) {
        for key in self.linked_nodes() {
            let header = self.header();
            let body = self.heartbeat(Some(key), Kind::Pong);
            self.send_after_save(key, header, body);
        }
    }

    /// The body of a ping, pong or meet for the node `to`, which is None if the receiver is unknown.
    pub(super) fn heartbeat(&mut self, to: Option<NodeKey>, kind: Kind) -> Body {
        let receiver = to.and_then(|key| self.nodes.get(key));
        let extensions = self.extensions(receiver.map_or(Dialect::Plain, Node::dialect));
        Body::Heartbeat { kind, gossip: self.gossip_for(to), extensions }
    }

    /// Builds a pong without gossip for each inbound link of a known node. The ping responder thread sends them while
    /// the event loop is busy. Returns an empty list if the previous pongs are still valid.
    pub fn take_answers(&mut self) -> Vec<(LinkId, Arc<[u8]>)> {
        if !self.has_stale_pongs {
            return Vec::new();
        }
        self.has_stale_pongs = false;
        let mut header = self.header();
        // Clear `PAUSED`, which declares the header's offset final. Only the state machine may announce that, never a
        // cached pong.
        header.message_flags = header.message_flags.without(MessageFlags::PAUSED);
        let mut by_dialect: [Option<Arc<[u8]>>; 4] = [const { None }; 4];
        let mut answers = Vec::new();
        for (_, node) in self.nodes.iter() {
            let Some(link) = node.inbound else { continue };
            let dialect = node.dialect();
            let answer = by_dialect[dialect as usize].get_or_insert_with(|| {
                let extensions = self.extensions(dialect);
                let body = Body::Heartbeat { kind: Kind::Pong, gossip: Vec::new(), extensions };
                Packet { header: Some(Box::new(header.clone())), body }.emit().into()
            });
            answers.push((super::link_id(link), answer.clone()));
        }
        answers
    }

    /// The extensions by which this node describes itself beyond the header. `dialect` is the set of extensions that
    /// the receiver understands; `Plain` means none.
    fn extensions(&self, dialect: Dialect) -> Vec<Extension> {
        let myself = self.nodes.myself();
        let mut extensions = Vec::new();
        if dialect == Dialect::Plain {
            return extensions;
        }
        if !myself.hostname.is_empty() {
            extensions.push(Extension::Hostname(myself.hostname.clone()));
        }
        if !myself.human_name.is_empty() {
            extensions.push(Extension::HumanName(myself.human_name.clone()));
        }
        for (id, until) in self.banned.iter().filter(|(id, _)| self.nodes.find(id).is_none()) {
            extensions.push(Extension::Forgotten(*id, until.since(self.now.mono).div_ceil(1_000_000)));
        }
        extensions.push(Extension::ShardId(myself.shard_id));
        if dialect == Dialect::Redis8
            && self.settings.shares_internal_secret
            && let Some(secret) = self.secret
        {
            // Redis 8 reads this extension type as the internal secret. Valkey uses it for the client IPv4 address.
            extensions.push(Extension::Ambiguous(secret.as_bytes().to_vec()));
        }
        if dialect == Dialect::Valkey {
            push_client_address(&myself.client_address, &mut extensions);
        }
        extensions
    }

    /// The gossip for a receiver: some random nodes, and all nodes that are `fail?` or have recently changed address.
    fn gossip_for(&mut self, to: Option<NodeKey>) -> Vec<GossipEntry> {
        let mut selected: Vec<NodeKey> = Vec::new();
        let mut others: Vec<NodeKey> = Vec::new();
        for (key, node) in self.nodes.iter() {
            if key == MYSELF || Some(key) == to || !is_worth_gossip(node) {
                continue;
            }
            if self.absence.is_silent && node.is_suspect() {
                // The report could be outdated by the time that the packet is released.
                continue;
            }
            let has_moved = node.moved_at.is_some_and(|moved| self.now.mono.since(moved) < MOVED_US);
            if node.flags.has(NodeFlags::PFAIL) || has_moved {
                selected.push(key);
            } else {
                others.push(key);
            }
        }
        let configured_count = self.nodes.len() * self.settings.message_gossip_perc / 100;
        let random_count = configured_count.max(3).min(others.len());
        // A partial shuffle moves a random sample to the front.
        for index in 0..random_count {
            let chosen = index + self.rng.below((others.len() - index) as u64) as usize;
            others.swap(index, chosen);
        }
        selected.extend_from_slice(&others[..random_count]);
        selected.into_iter().filter_map(|key| self.nodes.get(key)).map(|node| self.gossip_about(node)).collect()
    }

    fn gossip_about(&self, node: &Node) -> GossipEntry {
        let seconds = |time: Option<Now>| time.map_or(0, |time| time.unix().seconds() as u32);
        let (port, other_port) = self.wire_ports(&node.address);
        GossipEntry {
            id: node.id,
            ping_sent: seconds(node.ping_sent),
            pong_received: seconds(node.pong_received),
            ip: node.address.ip.clone(),
            port,
            other_port,
            bus_port: node.address.bus_port,
            flags: node.flags,
        }
    }

    /// Handles a message that arrived on this link.
    pub(super) fn handle_packet(&mut self, link: u64, packet: Packet) {
        self.received.count(packet.body.kind());
        // Tests can have all packets of one kind dropped.
        if self.dropped_kind == Some(packet.body.kind()) {
            if self.closes_on_drop {
                self.close_link(link);
            }
            return;
        }
        let Some(header) = packet.header else {
            // A light packet has no sender field, so the link identifies the sender.
            let is_identified = self.links.get(link).is_some_and(|link| link.node.is_some());
            if !is_identified {
                self.close_link(link);
            } else if let Body::Publish { is_sharded, channel, message } = packet.body {
                self.emit_event(Event::Publish { channel, message, is_sharded });
            }
            return;
        };
        let sender = self.known_peer(&header.sender);
        if let Some(sender) = sender {
            let is_inbound = self.links.get(link).is_some_and(|link| link.is_inbound);
            // Reject a second process with a running node's ID, such as one started from a copy of its directory.
            if is_inbound && self.detect_duplicate_process(sender, &header) {
                self.close_link(link);
                return;
            }
            self.identify_link(link, sender);
            self.note_sender(sender, &header);
        }
        match (packet.body, sender) {
            (Body::Heartbeat { kind, gossip, extensions }, _) => {
                self.handle_heartbeat(link, sender, &header, kind, &gossip, extensions);
            }
            (Body::Fail(failed), Some(sender)) => self.handle_fail(sender, &failed),
            (Body::Publish { is_sharded, channel, message }, Some(_)) => {
                self.emit_event(Event::Publish { channel, message, is_sharded });
            }
            (Body::AuthRequest, Some(sender)) => self.handle_auth_request(sender, &header),
            (Body::AuthAck, Some(sender)) => self.handle_auth_ack(sender, &header),
            // With epoch 0, an UPDATE about this node offers slots that the sender has assigned to this shard.
            (Body::Update { node, config_epoch: 0, slots }, Some(sender)) if node == self.nodes.myself().id => {
                self.claim_released(sender, &header, &slots);
            }
            // An UPDATE about its own sender only repeats the claim in the header.
            (Body::Update { node, config_epoch, slots }, Some(sender)) if node == header.sender => {
                let must_wait = self.defers_claim(sender, &header) || self.postpone_claim(sender, &header);
                if !must_wait {
                    self.handle_update(&node, config_epoch, &slots);
                }
            }
            (Body::Update { node, config_epoch, slots }, Some(_)) => self.handle_update(&node, config_epoch, &slots),
            (Body::MfStart, Some(sender)) => self.handle_mfstart(link, sender),
            (Body::Module { id: super::failback::KEEP, .. }, Some(sender)) => self.handle_keep(sender),
            (Body::Module { id: super::manual::GAVE_UP, .. }, Some(sender)) => self.handle_gave_up(link, sender),
            (Body::Module { id: super::arbiter::MODULE_ID, kind, payload }, Some(sender)) => {
                self.handle_arbitration_message(sender, &header, kind, &payload);
            }
            (Body::Module { id, payload, .. }, Some(_)) => self.handle_module_message(header.sender, id, payload),
            (_, None) => {}
        }
    }

    /// The node with this ID, unless it is this node or has not completed its handshake.
    fn known_peer(&self, id: &NodeId) -> Option<NodeKey> {
        let key = self.nodes.find(id)?;
        let is_in_handshake = self.nodes.get(key)?.flags.has(NodeFlags::HANDSHAKE);
        if key == MYSELF || is_in_handshake { None } else { Some(key) }
    }

    /// Records the sender's state from a message header.
    fn note_sender(&mut self, sender: NodeKey, header: &Header) {
        if header.current_epoch > self.current_epoch {
            self.current_epoch = header.current_epoch;
            self.save_later(SaveNeed::Lazy);
        }
        let now = self.now.mono;
        let Some(node) = self.nodes.get_mut(sender) else { return };
        node.data_received = now;
        node.repl_offset = header.repl_offset;
        // `TOLD` is the mask of the flags, other than its role, that a node reports about itself.
        let mut advertised = header.flags.of(NodeFlags::TOLD.without(NodeFlags::EXTENSIONS));
        // Redis 7.0 advertises support for extensions only in packets that contain some.
        if header.message_flags.has(MessageFlags::EXTENSIONS) || node.flags.has(NodeFlags::EXTENSIONS) {
            advertised = advertised.or(NodeFlags::EXTENSIONS);
        }
        node.flags = node.flags.without(NodeFlags::TOLD).or(advertised);
        if header.message_flags.has(MessageFlags::PAUSED) {
            self.note_paused_master(sender, header);
        }
        // After a graceful failover, the former master concedes by becoming this node's replica.
        self.note_concession(sender, header);
    }

    /// Handles a ping, pong or meet. `sender` is None if the packet comes from an unknown node.
    fn handle_heartbeat(
        &mut self,
        link: u64,
        mut sender: Option<NodeKey>,
        header: &Header,
        kind: Kind,
        gossip: &[GossipEntry],
        extensions: Vec<Extension>,
    ) {
        let Some(connection) = self.links.get(link) else { return };
        let peer_ip = connection.peer_ip.clone();
        let local_ip = connection.local_ip.clone();
        // The node that this node expects at the other end of an outbound link.
        let dialed_node = if connection.is_inbound { None } else { connection.node };
        let is_new_link = self.now.mono.since(connection.created.mono) < RANDOM_PING_US;
        if kind != Kind::Pong {
            self.learn_own_ip(&local_ip, kind, sender.is_some());
            let is_new_node = sender.is_none() && header.sender != self.nodes.myself().id;
            if kind == Kind::Meet && is_new_node {
                self.begin_handshake(self.sender_address(header, &peer_ip), NodeFlags::default());
            }
            // A joining node connects to all members at once, while gossip about it can take seconds. A forgotten node
            // is unknown too, but keeps its link.
            if is_new_node && is_new_link {
                self.restart_quiet_period();
            }
            self.answer_ping(link, sender, header);
        }
        if let Some(target) = dialed_node {
            match self.check_identity(link, target, sender, header) {
                Some(known) => sender = Some(known),
                None => return,
            }
        }
        let Some(sender) = sender else { return };
        self.note_status(link, sender, header.status);
        if kind == Kind::Pong && dialed_node.is_some() {
            self.handle_pong(sender, header);
        }
        if kind == Kind::Ping && dialed_node.is_none() {
            self.accept_announced_address(sender, self.sender_address(header, &peer_ip));
        }
        // A node's two links are not ordered, so a header that it sent as a replica can arrive after its promotion.
        if !self.predates_promotion(sender, header) {
            self.update_role(sender, header);
            self.update_claim(sender, header);
        }
        // If this node has voted for the sender, the header may show that the election is over.
        self.note_election_result(sender, header);
        self.resolve_epoch_collision(sender, header);
        if gossip.iter().all(|entry| entry.id.is_valid()) {
            for entry in gossip {
                self.handle_gossip(sender, entry);
            }
        }
        self.apply_extensions(sender, header, extensions);
    }

    /// Replies with a pong, which also confirms the sender's slots if it has asked for that and still owns them.
    fn answer_ping(&mut self, link: u64, sender: Option<NodeKey>, ping: &Header) {
        let mut reply = self.header();
        let body = self.heartbeat(sender, Kind::Pong);
        if let Some(sender) = sender {
            self.send_recorded_claim(link, sender, ping);
            let is_confirmed = self.confirms(sender, ping);
            reply.status.flags = reply.status.flags.or_if(StatusFlags::CONFIRMED, is_confirmed);
        }
        self.send_with(link, reply, body);
    }

    /// Records an address that comes from the node itself. For some time, gossip does not override it.
    fn accept_announced_address(&mut self, key: NodeKey, address: Address) {
        self.update_address(key, address);
        if let Some(node) = self.nodes.get_mut(key) {
            node.told_address_at = Some(self.now.mono);
        }
    }

    /// Checks that the sender of `header`, which answered on the outbound link to `target`, is the expected node.
    /// Returns the node's key, or `None` if another node answered. A handshake is completed if a new node has answered,
    /// and dropped otherwise. Addresses that prove outdated are corrected.
    fn check_identity(
        &mut self,
        link: u64,
        target: NodeKey,
        sender: Option<NodeKey>,
        header: &Header,
    ) -> Option<NodeKey> {
        let node = self.nodes.get(target)?;
        let connection = self.links.get(link)?;
        let peer_ip = connection.peer_ip.clone();
        let is_by_name = connection.is_by_name;
        let answered_at = self.sender_address(header, &peer_ip);
        if node.flags.has(NodeFlags::HANDSHAKE) {
            // Neither this node's own ID nor the placeholder ID of a handshake is new.
            let is_new_node = header.sender.is_valid() && self.nodes.find(&header.sender).is_none();
            if is_new_node {
                self.complete_handshake(target, header);
                return Some(target);
            }
            self.remove_node(target);
            // CLUSTER MEET is how an operator supplies the new address of a known node.
            if let Some(sender) = sender {
                self.accept_announced_address(sender, answered_at);
            }
            return None;
        }
        if node.id == header.sender {
            // The link was opened by hostname and already leads to the new IP address, so it need not be reopened.
            if is_by_name && node.address.ip != peer_ip {
                let address = Address { ip: peer_ip, ..node.address.clone() };
                self.note_address(target, address);
            }
            return Some(target);
        }
        self.handle_id_mismatch(target, is_by_name);
        // The responding node may be a known node that has changed its address.
        if let Some(sender) = sender.filter(|sender| self.open_link_to(*sender).is_none()) {
            self.update_address(sender, answered_at);
        }
        None
    }

    /// Gives the temporary entry of a handshake the ID and role of the node that has answered.
    fn complete_handshake(&mut self, key: NodeKey, header: &Header) {
        self.nodes.rename(key, header.sender);
        let Some(node) = self.nodes.get_mut(key) else { return };
        let role = if header.is_from_master() { NodeFlags::MASTER } else { NodeFlags::REPLICA };
        node.flags = node.flags.without(NodeFlags::HANDSHAKE.or(NodeFlags::MEET)).or(role);
        log::verbose(&format!("Handshake with node {} completed.", header.sender));
        self.note_sender(key, header);
        self.mark_changed(SaveNeed::Lazy);
    }

    /// Closes a link to `target` on which another node has answered. If it was opened by IP address, and not by
    /// hostname, that address is forgotten.
    fn handle_id_mismatch(&mut self, target: NodeKey, is_by_name: bool) {
        let Some(node) = self.nodes.get_mut(target) else { return };
        log::limited_notice(&format!(
            "Node ID mismatch: a different node replied at the address of node {}",
            node.shown()
        ));
        // This counts as a failed connection attempt.
        node.misses += 1;
        // The node counts as silent until it is found at another address.
        node.ping_sent.get_or_insert(self.now);
        if !is_by_name {
            node.flags = node.flags.or(NodeFlags::NOADDR);
            // Keep the node's ports only if the node can still be reached by hostname.
            let ports = if node.hostname.is_empty() { Address::default() } else { node.address.clone() };
            node.address = Address { ip: String::new(), ..ports };
        }
        self.reconnect(target);
        self.mark_changed(SaveNeed::Lazy);
    }

    /// Records that a node has answered on this node's outbound link.
    fn handle_pong(&mut self, key: NodeKey, header: &Header) {
        let now = self.now;
        let Some(node) = self.nodes.get_mut(key) else { return };
        let ping = node.ping_sent.take();
        node.pong_received = Some(now);
        if let Some(ping) = ping {
            node.answered_ping_at = ping.mono;
        }
        // Reset the counts of refused and of failed connection attempts.
        node.refusals = 0;
        node.misses = 0;
        // The node has answered at its new address, so every heartbeat gossips about it for `MOVED_US`.
        if node.has_moved {
            node.has_moved = false;
            node.moved_at = Some(now.mono);
        }
        self.clear_failure(key);
        if let Some(ping) = ping {
            self.note_confirmation(key, ping.mono, header.status);
        }
    }

    /// Learns this node's IP address from the local end of an inbound connection. The address may have changed since
    /// nodes.conf was written. A known address is replaced only by a MEET, or by the first ping from a known node since
    /// this process started.
    fn learn_own_ip(&mut self, local_ip: &str, kind: Kind, is_known_peer: bool) {
        let is_first_known_peer = is_known_peer && !self.knows_own_ip;
        if is_known_peer {
            self.knows_own_ip = true;
        }
        let myself = self.nodes.myself_mut();
        let is_wanted = kind == Kind::Meet || myself.address.ip.is_empty() || is_first_known_peer;
        if !self.settings.announce_ip.is_empty() || !is_wanted || myself.address.ip == local_ip {
            return;
        }
        myself.address.ip = local_ip.to_owned();
        log::unlimited_warning(&format!("IP address for this node updated to {local_ip}"));
        self.mark_changed(SaveNeed::Lazy);
    }

    /// Starts a handshake with the node at this address, unless one is in progress. Does nothing at `HANDSHAKES_MAX`,
    /// or without a bus port. The node has a random ID until it answers.
    pub(super) fn begin_handshake(&mut self, address: Address, flags: NodeFlags) {
        let handshakes = self.nodes.iter().filter(|(_, node)| node.flags.has(NodeFlags::HANDSHAKE));
        let mut count = 0;
        for (_, node) in handshakes {
            if node.address.ip == address.ip && node.address.bus_port == address.bus_port {
                return;
            }
            count += 1;
        }
        if count >= HANDSHAKES_MAX || address.bus_port == 0 {
            return;
        }
        let id = NodeId::random(&mut self.rng);
        let shard_id = NodeId::random(&mut self.rng);
        let mut node = Node::new(id, shard_id, flags.or(NodeFlags::HANDSHAKE), self.now.mono);
        node.address = address;
        self.nodes.add(node);
        // The timer handler opens the link.
        self.wake_at(self.now.mono);
    }

    /// Forgets a node and closes its links.
    pub(super) fn remove_node(&mut self, key: NodeKey) {
        if let Some(node) = self.nodes.remove(key) {
            self.close_links_of(&node);
            self.migrating.retain(|_, to| *to != key);
            self.importing.retain(|_, from| *from != key);
            self.mark_changed(if node.flags.has(NodeFlags::HANDSHAKE) { SaveNeed::None } else { SaveNeed::Lazy });
        }
    }

    /// Records a node's address, and reconnects to the node if the address has changed.
    fn update_address(&mut self, key: NodeKey, address: Address) {
        if self.note_address(key, address) {
            self.reconnect(key);
        }
    }

    /// Records a node's address. Returns true if its IP address or bus port has changed, and not only a client port.
    fn note_address(&mut self, key: NodeKey, address: Address) -> bool {
        let Some(node) = self.nodes.get_mut(key) else { return false };
        if node.address == address || address.bus_port == 0 {
            return false;
        }
        let has_moved = node.address.ip != address.ip || node.address.bus_port != address.bus_port;
        node.has_moved |= has_moved;
        node.address = address;
        node.flags = node.flags.without(NodeFlags::NOADDR);
        let shown = format!("{}:{}", node.address.ip, node.address.port);
        log::unlimited_warning(&format!("Address updated for node {}, now {shown}", node.shown()));
        self.mark_changed(SaveNeed::Lazy);
        has_moved
    }

    /// Handles a gossip entry about a third node. The entry may add the node, report its failure or recovery, or supply
    /// its new address.
    fn handle_gossip(&mut self, reporter: NodeKey, entry: &GossipEntry) {
        let Some(key) = self.nodes.find(&entry.id) else {
            self.add_by_gossip(entry);
            return;
        };
        if key == MYSELF {
            return;
        }
        if self.nodes.get(reporter).is_some_and(Node::is_voter) {
            self.handle_report(reporter, key, entry.flags);
        }
        let is_reported_healthy = !entry.flags.has(NodeFlags::PFAIL.or(NodeFlags::FAIL).or(NodeFlags::NOADDR));
        let Some(node) = self.nodes.get_mut(key) else { return };
        // Ignore a pong time in the future, which means that the sender's clock is ahead.
        let age_us = u64::try_from(self.now.unix_us - i64::from(entry.pong_received) * 1_000_000);
        // A `ping_sent` of 0 means that the reporter has no unanswered ping to the node.
        if let Ok(age_us) = age_us
            && is_reported_healthy
            && entry.ping_sent == 0
        {
            node.answered_others = node.answered_others.max(MonoTime(self.now.mono.0.saturating_sub(age_us)));
        }
        // Gossip may still carry an old address that the node itself has just corrected.
        let has_just_announced = node.told_address_at.is_some_and(|at| self.now.mono.since(at) < RANDOM_PING_US);
        let is_silent = node.is_suspect() && !has_just_announced;
        // A node that does not answer this node, but answers others, may have changed its address.
        let is_lost = is_silent || node.flags.has(NodeFlags::NOADDR) || self.has_stale_address(key, entry);
        if is_lost && is_reported_healthy && is_valid_host(&entry.ip) {
            let address = self.address_of(entry.ip.clone(), entry.port, entry.other_port, entry.bus_port);
            self.update_address(key, address);
        }
    }

    /// Is the node unreachable at its known address, although another node has heard from it since? An address that the
    /// node announced itself overrides gossip until the announcement has had time to spread.
    fn has_stale_address(&self, key: NodeKey, entry: &GossipEntry) -> bool {
        let Some(node) = self.nodes.get(key) else { return false };
        let now = self.now.mono;
        let has_just_announced = node.told_address_at.is_some_and(|at| now.since(at) < MOVED_US);
        let heard = node.pong_received.map_or(0, |pong| pong.unix().seconds() as u32);
        self.open_link_to(key).is_none() && !has_just_announced && entry.pong_received > heard
    }

    /// Adds the unknown node that a gossip entry describes, without a handshake. Its shard ID is a placeholder.
    fn add_by_gossip(&mut self, entry: &GossipEntry) {
        let is_unwanted = entry.flags.has(NodeFlags::NOADDR.or(NodeFlags::HANDSHAKE)) || entry.bus_port == 0;
        if is_unwanted || !is_valid_host(&entry.ip) || self.is_banned(&entry.id) || self.nodes.len() >= NODES_MAX {
            return;
        }
        let role = if entry.flags.has(NodeFlags::REPLICA) { NodeFlags::REPLICA } else { NodeFlags::MASTER };
        let shard_id = NodeId::random(&mut self.rng);
        let mut node = Node::new(entry.id, shard_id, role, self.now.mono);
        node.address = self.address_of(entry.ip.clone(), entry.port, entry.other_port, entry.bus_port);
        self.nodes.add(node);
        self.wake_at(self.now.mono);
        self.mark_changed(SaveNeed::Lazy);
    }

    fn is_banned(&self, id: &NodeId) -> bool {
        self.banned.get(id).is_some_and(|until| *until > self.now.mono)
    }

    /// Prevents gossip from adding a node again for this many seconds. Heartbeats announce the ban, so that other nodes
    /// forget the node too. Does nothing if `NODES_MAX` nodes are already banned.
    pub(super) fn ban(&mut self, id: NodeId, seconds: u64) {
        let until = self.now.mono.plus_us(seconds.saturating_mul(1_000_000));
        if until > self.now.mono && self.banned.len() < NODES_MAX {
            self.banned.insert(id, until);
        }
    }

    /// Replaces the sender's metadata with that in its extensions. A missing or invalid value is cleared, except for
    /// the shard ID, which this node also adopts if it replicates the sender. Forgotten nodes and secrets are handled
    /// too.
    fn apply_extensions(&mut self, sender: NodeKey, header: &Header, extensions: Vec<Extension>) {
        // The flag means that the sender supports extensions, not that this packet has any. Such a sender omits them
        // until it knows that this node supports them too, which must not clear its metadata.
        if extensions.is_empty() && header.message_flags.has(MessageFlags::EXTENSIONS) {
            return;
        }
        let speaks_valkey = self.nodes.get(sender).is_some_and(Node::speaks_valkey);
        let mut hostname = String::new();
        let mut human_name = String::new();
        let mut client = ClientAddress::default();
        let mut shard_id = None;
        for extension in extensions {
            match extension {
                Extension::Hostname(name) if check_hostname(name.as_bytes()).is_ok() => hostname = name,
                Extension::HumanName(name) if check_human_nodename(name.as_bytes()).is_ok() => human_name = name,
                Extension::Forgotten(id, seconds) => self.handle_forgotten_node(sender, id, seconds),
                Extension::ShardId(id) if id.is_valid() => shard_id = Some(id),
                // Extension type 4 means the client IPv4 address in Valkey, and the internal secret in Redis 8.
                Extension::Ambiguous(data) if speaks_valkey => {
                    let end = memchr::memchr(0, &data).unwrap_or(data.len());
                    client.ipv4 = String::from_utf8_lossy(&data[..end]).into_owned();
                }
                Extension::Ambiguous(data) => self.handle_secret(sender, &data),
                Extension::ClientIpv6(ip) => client.ipv6 = ip,
                Extension::ClientPort(port) => client.port = port,
                Extension::ClientTlsPort(port) => client.tls_port = port,
                Extension::AvailabilityZone(zone) if check_human_nodename(zone.as_bytes()).is_ok() => {
                    client.availability_zone = zone;
                }
                _ => {}
            }
        }
        if client.ipv4.parse::<std::net::Ipv4Addr>().is_err() {
            client.ipv4 = String::new();
        }
        if client.ipv6.parse::<std::net::Ipv6Addr>().is_err() {
            client.ipv6 = String::new();
        }
        let Some(node) = self.nodes.get_mut(sender) else { return };
        let shard_id = shard_id.unwrap_or(node.shard_id);
        let is_known = node.hostname == hostname
            && node.human_name == human_name
            && node.client_address == client
            && node.shard_id == shard_id;
        if is_known {
            return;
        }
        let has_new_shard_id = node.shard_id != shard_id;
        node.hostname = hostname;
        node.human_name = human_name;
        node.client_address = client;
        node.shard_id = shard_id;
        if self.nodes.myself().master == Some(sender) {
            self.nodes.myself_mut().shard_id = shard_id;
        } else if has_new_shard_id {
            self.follow_if_successor(sender);
        }
        self.mark_changed(SaveNeed::Lazy);
    }

    /// Handles the internal secret that a Redis 8 node announces. All nodes converge on the smallest secret that any of
    /// them started with.
    fn handle_secret(&mut self, sender: NodeKey, data: &[u8]) {
        let Some(secret) = data.first_chunk::<ID_BYTES>().map(|secret| NodeId::from_wire(*secret)) else { return };
        self.secret = Some(self.secret.map_or(secret, |own| own.min(secret)));
        if let Some(node) = self.nodes.get_mut(sender)
            && node.secret != Some(secret)
        {
            node.secret = Some(secret);
            // The sender may still need to learn the smallest secret from this node.
            self.needs_broadcast = true;
        }
    }

    /// Forgets a node because a peer has received CLUSTER FORGET for it.
    fn handle_forgotten_node(&mut self, reporter: NodeKey, id: NodeId, seconds: u64) {
        let Some(key) = self.nodes.find(&id) else { return };
        if key == MYSELF || key == reporter || self.nodes.myself().master == Some(key) || seconds == 0 {
            return;
        }
        log::notice(&format!("Removing node {id}: another node reported CLUSTER FORGET for it"));
        self.ban(id, seconds.min(self.settings.blacklist_ttl_s));
        self.remove_node(key);
    }

    /// The offset that this node advertises, by which siblings rank themselves for failover. It is 0 for a demoted
    /// master or a replica from another shard until it has synced, because its offset is not comparable with theirs.
    pub(super) fn my_offset(&self) -> u64 {
        if self.nodes.myself().is_replica() && !self.candidacy.has_comparable_offset() {
            0
        } else {
            self.local.repl_offset
        }
    }
}

/// Appends Valkey's extension for each part of the client address that is set.
fn push_client_address(client: &ClientAddress, extensions: &mut Vec<Extension>) {
    if !client.ipv4.is_empty() {
        let nul_terminated = [client.ipv4.as_bytes(), &[0]].concat();
        // Valkey reads this extension type as the client IPv4 address. Redis 8 uses it for the internal secret.
        extensions.push(Extension::Ambiguous(nul_terminated));
    }
    if !client.ipv6.is_empty() {
        extensions.push(Extension::ClientIpv6(client.ipv6.clone()));
    }
    if client.port != 0 {
        extensions.push(Extension::ClientPort(client.port));
    }
    if client.tls_port != 0 {
        extensions.push(Extension::ClientTlsPort(client.tls_port));
    }
    if !client.availability_zone.is_empty() {
        extensions.push(Extension::AvailabilityZone(client.availability_zone.clone()));
    }
}

/// Would another node gain anything from gossip about this one: a usable address, or a failure report?
fn is_worth_gossip(node: &Node) -> bool {
    let is_irrelevant = node.link.is_none() && node.slot_count == 0 && !node.is_suspect();
    let has_nothing_to_report = node.flags.has(NodeFlags::NOADDR) && !node.flags.has(NodeFlags::PFAIL);
    !node.flags.has(NodeFlags::HANDSHAKE) && !is_irrelevant && !has_nothing_to_report
}

/// Is this text safe to display and save as an address? Hostnames are allowed, since some clusters announce them.
fn is_valid_host(ip: &str) -> bool {
    !ip.is_empty()
        && ip.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b':' | b'-' | b'%' | b'_'))
}
