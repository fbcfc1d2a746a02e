//! The links of the bus. Each node sends its messages on an outbound link to every known node. On an inbound link, it
//! only answers pings.
//!
//! ```text
//! outbound   connecting ──> open ── the node's heartbeat ──> answered
//! inbound    open ── a known node's packet ──> identified ── its second packet ──> established
//! ```
//!
//! A link can close in any state. A closed outbound link is opened again after a short delay.

use std::collections::BTreeMap;
use std::net::IpAddr;

use super::node::{MYSELF, Node, NodeFlags, NodeKey};
use super::wire::{self, Body, Header, Kind, MessageFlags, Packet, RunId};
use super::{Cluster, Output, link_id};
use crate::base::{LinkEnd, LinkId, MonoTime, Now, log};

/// Microseconds from one attempt to open a link to the next.
const RETRY_US: u64 = 100_000;
/// The retry delay for a node that has had a link and has refused at most one connection. It is shorter than
/// `RETRY_US`, because either the peer accepts a new connection at once, or its process has exited.
const FIRST_RETRY_US: u64 = 30_000;
/// The interval between connection attempts by hostname, each of which queries DNS.
const DNS_RETRY_US: u64 = 1_000_000;
/// The minimum idle time after which an abandoned inbound link is closed.
const ABANDONED_MIN_US: u64 = 10_000_000;
/// The maximum number of bytes accepted from an unidentified peer: enough for a first message with its gossip.
const UNIDENTIFIED_BYTES_MAX: usize = 1 << 20;

/// A connection to another node.
#[derive(Clone, Debug)]
pub(super) struct Link {
    /// The node at the other end. On an inbound link, it is None until a message identifies the sender.
    pub(super) node: Option<NodeKey>,
    pub(super) is_inbound: bool,
    pub(super) is_open: bool,
    /// Was the link opened by hostname?
    pub(super) is_by_name: bool,
    /// The IP addresses of the remote and the local end of the link. Both are empty until the link is open.
    pub(super) peer_ip: String,
    pub(super) local_ip: String,
    pub(super) created: Now,
    /// When bytes last arrived, or when the link was created.
    last_received: MonoTime,
    /// Whether a heartbeat from `node` has arrived on this link. The next field is the run ID of the process that sent
    /// it.
    pub(super) has_answered: bool,
    pub(super) run: Option<RunId>,
    /// Has an inbound link carried more than the one packet of a handshake?
    is_established: bool,
    /// Whether a Pub/Sub message has been sent on this link.
    has_published: bool,
    /// The buffered start of an incomplete packet.
    received: Vec<u8>,
    /// Bytes queued for sending but not yet written.
    pub(super) unsent: usize,
}

impl Link {
    fn outbound(key: NodeKey, now: Now) -> Link {
        Link {
            node: Some(key),
            is_inbound: false,
            is_open: false,
            is_by_name: false,
            peer_ip: String::new(),
            local_ip: String::new(),
            created: now,
            last_received: now.mono,
            received: Vec::new(),
            unsent: 0,
            has_answered: false,
            run: None,
            is_established: false,
            has_published: false,
        }
    }
}

/// All links by their numbers.
#[derive(Debug, Default)]
pub(super) struct Links {
    by_number: BTreeMap<u64, Link>,
    /// The last number that was assigned. Numbers start at 1 and are never reused.
    next: u64,
    /// The sum of `Link::unsent`.
    pub(super) unsent_bytes: usize,
}

impl Links {
    fn add(&mut self, link: Link) -> u64 {
        self.next += 1;
        self.by_number.insert(self.next, link);
        self.next
    }

    pub(super) fn get(&self, number: u64) -> Option<&Link> {
        self.by_number.get(&number)
    }

    pub(super) fn get_mut(&mut self, number: u64) -> Option<&mut Link> {
        self.by_number.get_mut(&number)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (u64, &Link)> {
        self.by_number.iter().map(|(number, link)| (*number, link))
    }

    /// The memory used by all links, including their buffers.
    pub(super) fn memory(&self) -> usize {
        let of_link = |link: &Link| size_of::<Link>() + link.received.capacity() + link.unsent;
        self.by_number.values().map(of_link).sum()
    }
}

impl Cluster {
    /// Registers an inbound link and returns its ID.
    pub fn accept_link(&mut self, now: Now, peer_ip: IpAddr, local_ip: IpAddr) -> LinkId {
        self.now = now;
        let peer_ip = shown_ip(peer_ip);
        let local_ip = shown_ip(local_ip);
        let link = Link {
            node: None,
            is_inbound: true,
            is_open: true,
            is_by_name: false,
            peer_ip,
            local_ip,
            created: now,
            last_received: now.mono,
            received: Vec::new(),
            unsent: 0,
            has_answered: false,
            run: None,
            is_established: false,
            has_published: false,
        };
        link_id(self.links.add(link))
    }

    /// Handles the successful opening of an outbound link, and pings the node on it.
    pub fn handle_connected(&mut self, now: Now, link: LinkId, peer_ip: IpAddr, local_ip: IpAddr) {
        self.now = now;
        let Some(open) = self.links.by_number.get_mut(&link.number) else { return };
        open.is_open = true;
        open.peer_ip = shown_ip(peer_ip);
        open.local_ip = shown_ip(local_ip);
        let Some(key) = open.node else { return };
        if open.is_by_name && !self.adopt_link_by_name(key, link.number) {
            return;
        }
        let Some(node) = self.nodes.get_mut(key) else { return };
        node.was_linked = true;
        // Keep the time of an earlier unanswered ping, so that a new link does not restart the node's timeout.
        let pending = node.ping_sent;
        self.send_heartbeat(key, Kind::Ping);
        if let Some(node) = self.nodes.get_mut(key) {
            node.ping_sent = pending.or(node.ping_sent);
        }
        self.finish_call();
    }

    /// Records that this many bytes were written to a link.
    pub fn handle_sent(&mut self, link: LinkId, bytes: usize) {
        if let Some(link) = self.links.by_number.get_mut(&link.number) {
            let sent_bytes = bytes.min(link.unsent);
            link.unsent -= sent_bytes;
            self.links.unsent_bytes -= sent_bytes;
        }
    }

    /// Handles bytes received on a link, split at any point.
    pub fn handle_received(&mut self, now: Now, link: LinkId, bytes: &[u8]) {
        self.now = now;
        let number = link.number;
        let Some(open) = self.links.by_number.get_mut(&number) else { return };
        open.last_received = now.mono;
        let mut received = std::mem::take(&mut open.received);
        let stream = if received.is_empty() {
            bytes
        } else {
            received.extend_from_slice(bytes);
            &received[..]
        };
        let done = self.handle_packets(number, stream);
        // Avoids copying a long packet again each time a fragment arrives.
        let rest = if done == 0 && !received.is_empty() { received } else { stream[done..].to_vec() };
        if let Some(link) = self.links.by_number.get_mut(&number) {
            link.received = rest;
        }
        // The packets may have brought the offset or the votes that a failover is waiting for.
        self.manual_step();
        self.arbitration_step();
        self.election_step();
        self.finish_call();
    }

    /// Handles the complete packets at the start of a stream, and returns the bytes consumed.
    fn handle_packets(&mut self, number: u64, stream: &[u8]) -> usize {
        let mut done = 0;
        // Handling a packet may close its link.
        while let Some(link) = self.links.by_number.get(&number) {
            let rest = &stream[done..];
            // `frame` returns the length that the packet declares, even if the rest of the packet has yet to arrive.
            let length = match wire::frame(rest) {
                Ok(Some(length)) if link.node.is_some() || length <= UNIDENTIFIED_BYTES_MAX => length,
                Ok(None) => break,
                Ok(Some(_)) | Err(_) => {
                    log::warning("Protocol error on the cluster bus; closing the link");
                    self.close_link(number);
                    break;
                }
            };
            let Some(packet) = rest.get(..length) else { break };
            done += length;
            match Packet::parse(packet) {
                Ok(packet) => self.handle_packet(number, packet),
                Err(_) => log::verbose("Ignoring a malformed cluster bus message"),
            }
        }
        done
    }

    /// Handles a link that has closed or failed to open.
    pub fn handle_closed(&mut self, now: Now, link: LinkId, end: LinkEnd) {
        self.now = now;
        let has_exceeded_send_buffer = end == LinkEnd::Full;
        if has_exceeded_send_buffer {
            self.links_over_limit += 1;
        }
        let Some(link) = self.forget_link(link.number) else { return };
        let Some(key) = link.node else { return };
        // The end of a link that served only for a handshake does not show that the peer has exited.
        let was_only_handshake = self.other_inbound_link(&link).is_some();
        if link.has_answered && !was_only_handshake {
            if end == LinkEnd::Eof
                && let Some(node) = self.nodes.get_mut(key)
            {
                // A clean EOF is part of the evidence that the peer's process has exited; see `process`.
                node.process.eof_at = Some(now.mono);
            }
            // A master stops serving if enough nodes have disconnected to replace it.
            self.fence_if_abandoned();
        }
        if link.is_inbound {
            self.finish_call();
        } else {
            self.handle_outbound_closed(key, &link, end);
        }
    }

    /// Counts the loss of an outbound link toward the node's failure, and schedules the next connection.
    fn handle_outbound_closed(&mut self, key: NodeKey, link: &Link, end: LinkEnd) {
        let now = self.now;
        let Some(node) = self.nodes.get_mut(key) else { return };
        if link.is_by_name && !link.is_open {
            // The hostname may be stale, or resolvable only by clients, so this failure says nothing about the node's
            // last IP address.
            if !node.has_address() {
                // The hostname is the only route to this node, so start its timeout as for an unanswered ping.
                node.ping_sent.get_or_insert(now);
            }
            return;
        }
        // `refusals` counts consecutive refused connections, and `misses` all attempts that failed to connect.
        node.refusals = if end == LinkEnd::Refused { node.refusals + 1 } else { 0 };
        if !link.is_open {
            node.misses += 1;
        }
        // Failure detection relies on an unanswered ping, so record one even if there is no link to send it on.
        node.ping_sent.get_or_insert(now);
        // Only a link that has lasted is reopened at once, so a peer that accepts and closes causes no busy loop.
        let was_stable = link.is_open && now.mono.since(link.created.mono) > RETRY_US;
        let delay_us = if was_stable {
            0
        } else if node.was_linked && node.refusals <= 1 {
            FIRST_RETRY_US
        } else {
            RETRY_US
        };
        node.connect_after = now.mono.plus_us(delay_us);
        if end == LinkEnd::Refused {
            self.suspect_if_exited(key);
        }
        self.open_links();
        // If the node is this replica's master, the evidence of its exit may now be sufficient for an election.
        self.election_step();
        self.finish_call();
    }

    /// Connects to each node that has no link and is due for a retry. A node that is unreachable at its last address is
    /// also tried by its hostname. The two attempts are independent, so a slow resolver never delays a working address.
    pub(super) fn open_links(&mut self) {
        for key in self.nodes.other_keys() {
            self.connect_by_address(key);
            self.connect_by_name(key);
        }
    }

    /// Opens a link to the node's last IP address, if it has no outbound link and its retry delay has passed.
    fn connect_by_address(&mut self, key: NodeKey) {
        let Some(node) = self.nodes.get_mut(key).filter(|node| node.link.is_none() && node.has_address()) else {
            return;
        };
        let after = node.connect_after;
        if after > self.now.mono {
            self.wake_at(after);
            return;
        }
        let number = self.links.add(Link::outbound(key, self.now));
        node.link = Some(number);
        // The attempt may go unanswered for long, so the node timeout starts now.
        node.ping_sent.get_or_insert(self.now);
        let host = node.address.ip.clone();
        let port = node.address.bus_port;
        self.outputs.push_back(Output::Connect { link: link_id(number), host, port });
    }

    /// Opens a link to the node's hostname if its IP address is unknown, has failed, or is slow to connect.
    fn connect_by_name(&mut self, key: NodeKey) {
        let now = self.now;
        let Some(node) = self.nodes.get_mut(key) else { return };
        let has_name = !node.hostname.is_empty() && node.address.bus_port != 0;
        if !has_name || node.link_by_name.is_some() || node.look_up_after > now.mono {
            return;
        }
        let is_unreachable = match node.link.and_then(|number| self.links.get(number)) {
            Some(link) => !link.is_open && now.mono.since(link.created.mono) >= RETRY_US,
            None => node.misses > 0 || !node.has_address(),
        };
        if !is_unreachable {
            return;
        }
        let number = self.links.add(Link { is_by_name: true, ..Link::outbound(key, now) });
        node.link_by_name = Some(number);
        node.look_up_after = now.mono.plus_us(DNS_RETRY_US);
        let host = node.hostname.clone();
        let port = node.address.bus_port;
        self.outputs.push_back(Output::Connect { link: link_id(number), host, port });
    }

    /// Makes the connection `number`, which was opened by hostname, the node's outbound link. Returns false, and closes
    /// the connection, if a link to the node's last IP address opened first.
    fn adopt_link_by_name(&mut self, key: NodeKey, number: u64) -> bool {
        if self.open_link_to(key).is_some() {
            self.close_link(number);
            return false;
        }
        let Some(node) = self.nodes.get_mut(key) else { return false };
        node.link_by_name = None;
        if let Some(pending) = node.link.replace(number) {
            self.close_link(pending);
        }
        true
    }

    /// Closes the outbound link, so that a new one is opened to the node's present address.
    pub(super) fn reconnect(&mut self, key: NodeKey) {
        if let Some(number) = self.nodes.get(key).and_then(|node| node.link) {
            self.close_link(number);
        }
        if let Some(node) = self.nodes.get_mut(key) {
            node.connect_after = MonoTime(0);
        }
        self.wake_at(self.now.mono);
    }

    /// Closes silent inbound links whose peer never identified itself, or has connected again since. A node's current
    /// inbound link stays open, because gossip can make the node's pings unnecessary for a long time. TCP keepalive
    /// detects a dead peer on that link.
    pub(super) fn close_abandoned_links(&mut self) {
        let timeout_us = self.settings.node_timeout_us().saturating_mul(2).max(ABANDONED_MIN_US);
        let is_abandoned = |(number, link): &(u64, &Link)| {
            let is_silent = self.now.mono.since(link.last_received) > timeout_us;
            let node = link.node.and_then(|key| self.nodes.get(key));
            let is_current = node.is_some_and(|node| node.inbound == Some(*number));
            link.is_inbound && is_silent && !is_current
        };
        let abandoned: Vec<u64> = self.links.iter().filter(is_abandoned).map(|(number, _)| number).collect();
        for number in abandoned {
            self.close_link(number);
        }
    }

    pub(super) fn close_link(&mut self, number: u64) {
        if self.forget_link(number).is_some() {
            self.outputs.push_back(Output::Close { link: link_id(number) });
        }
    }

    /// DEBUG CLUSTERLINK KILL: closes the outbound or inbound link with a node, or both.
    pub fn kill_links(&mut self, now: Now, key: NodeKey, outbound: bool, inbound: bool) {
        self.now = now;
        let Some(node) = self.nodes.get(key) else { return };
        let inbound_link = node.inbound;
        if outbound && let Some(number) = node.link {
            self.close_link(number);
        }
        if inbound && let Some(number) = inbound_link {
            self.close_link(number);
        }
        self.finish_call();
    }

    /// Closes the links of a node that is no longer known.
    pub(super) fn close_links_of(&mut self, node: &Node) {
        for number in node.link.into_iter().chain(node.link_by_name).chain(node.inbound) {
            self.close_link(number);
        }
    }

    /// Removes a link and its node's reference to it. If it served only for a handshake, the node's other inbound link
    /// becomes the current one again.
    fn forget_link(&mut self, number: u64) -> Option<Link> {
        let link = self.links.by_number.remove(&number)?;
        self.links.unsent_bytes -= link.unsent;
        let remaining_inbound = self.other_inbound_link(&link);
        if let Some(node) = link.node.and_then(|key| self.nodes.get_mut(key)) {
            if node.link == Some(number) {
                node.link = None;
            }
            if node.link_by_name == Some(number) {
                node.link_by_name = None;
            }
            if node.inbound == Some(number) {
                node.inbound = remaining_inbound;
            }
        }
        Some(link)
    }

    /// Returns the number of another inbound link from the same process, if `closed` was an inbound link that served
    /// only for a handshake. A peer opens such a second link when CLUSTER MEET names an address that turns out to be
    /// this node's.
    fn other_inbound_link(&self, closed: &Link) -> Option<u64> {
        if !closed.is_inbound || closed.is_established {
            return None;
        }
        let is_of_peer = |link: &Link| link.is_inbound && link.node == closed.node && link.run == closed.run;
        self.links.iter().filter(|(_, link)| is_of_peer(link)).map(|(number, _)| number).last()
    }

    /// Records that a packet from the node `key` has arrived on a link. The first packet makes an inbound link the
    /// node's current one, and the second marks it as established. Does nothing for an outbound link.
    pub(super) fn identify_link(&mut self, number: u64, key: NodeKey) {
        let Some(link) = self.links.by_number.get_mut(&number) else { return };
        if !link.is_inbound {
            return;
        }
        link.is_established = link.node == Some(key);
        if link.is_established {
            if let Some(node) = self.nodes.get_mut(key) {
                // The node has no current inbound link if a newer one replaced this link and has closed since.
                node.inbound.get_or_insert(number);
            }
            return;
        }
        // If the link has so far carried the packets of another node ID, that node loses it.
        if let Some(previous) = link.node
            && let Some(node) = self.nodes.get_mut(previous)
            && node.inbound == Some(number)
        {
            node.inbound = None;
        }
        link.node = Some(key);
        if let Some(node) = self.nodes.get_mut(key) {
            node.inbound = Some(number);
        }
    }

    /// The header that describes this node in every message.
    pub(super) fn header(&self) -> Header {
        let myself = self.nodes.myself();
        let master = myself.master.and_then(|master| self.nodes.get(master));
        // A replica advertises the slots and the configuration epoch of its master.
        let claim = master.unwrap_or(myself);
        let (port, other_port) = self.wire_ports(&myself.address);
        let mut flags = myself.flags;
        if myself.is_replica() && master.is_some_and(|master| master.flags.has(NodeFlags::FAIL)) {
            flags = flags.or(NodeFlags::MY_MASTER_FAILED);
        }
        // `PAUSED` declares `repl_offset` final for a manual failover.
        let is_paused = self.manual.has_sent_offset() && self.local.is_paused;
        let paused = if is_paused { MessageFlags::PAUSED } else { MessageFlags::default() };
        Header {
            sender: myself.id,
            master: master.map(|master| master.id),
            current_epoch: self.current_epoch,
            config_epoch: claim.config_epoch,
            repl_offset: self.my_offset(),
            slots: claim.slots.clone(),
            ip: self.settings.announce_ip.clone(),
            port,
            other_port,
            bus_port: myself.address.bus_port,
            flags,
            is_cluster_down: !self.state.is_ok,
            message_flags: paused.or(MessageFlags::EXTENSIONS),
            status: self.own_status(),
        }
    }

    /// Sends a message on a link.
    pub(super) fn send_on(&mut self, number: u64, body: Body) {
        self.send_with(number, self.header(), body);
    }

    /// Sends a message to a node, if there is an open link to it.
    pub(super) fn send_to(&mut self, key: NodeKey, body: Body) {
        if let Some(number) = self.open_link_to(key) {
            self.send_on(number, body);
        }
    }

    /// Sends a module message without a payload, whose module ID `id` is the signal. Returns false if the node is not
    /// known to run Russet or has no open outbound link.
    pub(super) fn send_signal(&mut self, key: NodeKey, id: [u8; 8]) -> bool {
        let is_russet = self.nodes.get(key).is_some_and(|node| node.process.status.is_from_russet());
        if !is_russet {
            return false;
        }
        let Some(link) = self.open_link_to(key) else { return false };
        self.send_on(link, Body::Module { id, kind: 0, payload: Vec::new() });
        true
    }

    /// Like `send_to`, but holds the message until the current nodes.conf is on disk.
    pub(super) fn send_after_save(&mut self, key: NodeKey, header: Header, body: Body) {
        self.queue_pending_save();
        if let Some(number) = self.open_link_to(key) {
            let after_save = true;
            self.send_packet(number, Packet { header: Some(Box::new(header)), body }, after_save);
        }
    }

    /// Like `send_on`, but sends `header` instead of this node's current header.
    pub(super) fn send_with(&mut self, number: u64, header: Header, body: Body) {
        let after_save = false;
        self.send_packet(number, Packet { header: Some(Box::new(header)), body }, after_save);
    }

    /// Adapts a packet's header to its receiver, and queues the packet. With `after_save`, it waits for nodes.conf.
    fn send_packet(&mut self, number: u64, mut packet: Packet, after_save: bool) {
        if let (Some(header), Body::Heartbeat { .. }) = (&mut packet.header, &packet.body)
            && let Some(receiver) = self.links.get(number).and_then(|link| link.node)
        {
            self.add_receiver_status(&mut header.status, receiver);
        }
        // During a failover that this master can still revoke, only the replica that it has paused for (`rival`) may
        // take the offset as final and start an election.
        if let Some(dispute) = self.manual.dispute()
            && let Some(header) = &mut packet.header
            && self.links.get(number).and_then(|link| link.node) != Some(dispute.rival)
        {
            header.message_flags = header.message_flags.without(MessageFlags::PAUSED);
        }
        self.sent.count(packet.body.kind());
        self.send_bytes(number, packet.emit(), after_save);
    }

    /// Queues an encoded packet. With `after_save`, it is held until nodes.conf is on disk.
    fn send_bytes(&mut self, number: u64, bytes: Vec<u8>, after_save: bool) {
        if let Some(link) = self.links.by_number.get_mut(&number) {
            link.unsent += bytes.len();
            self.links.unsent_bytes += bytes.len();
        }
        self.outputs.push_back(Output::Send { link: link_id(number), bytes, after_save });
    }

    /// The outbound link to a node, once it is open.
    pub(super) fn open_link_to(&self, key: NodeKey) -> Option<u64> {
        let number = self.nodes.get(key)?.link?;
        self.links.get(number).filter(|link| link.is_open).map(|_| number)
    }

    /// The nodes that have completed their handshake and have an open outbound link.
    pub(super) fn linked_nodes(&self) -> Vec<NodeKey> {
        let nodes = self.nodes.iter().filter(|(key, node)| *key != MYSELF && !node.flags.has(NodeFlags::HANDSHAKE));
        nodes.map(|(key, _)| key).filter(|key| self.open_link_to(*key).is_some()).collect()
    }

    /// Sends a Pub/Sub message to all linked nodes, or with `is_sharded` only to those of this shard. A message that
    /// exceeds 1 GiB with its channel is not sent, because every node would close the link.
    pub fn publish(&mut self, now: Now, channel: &[u8], message: &[u8], is_sharded: bool) {
        if !wire::fits_packet(channel, message) {
            log::warning("A Pub/Sub message exceeds 1 GiB with its channel, and is not sent to the other nodes");
            return;
        }
        self.now = now;
        let shard = self.nodes.my_master();
        // `PAUSED` is meant for one replica, and this header goes to all nodes.
        let mut header = self.header();
        header.message_flags = header.message_flags.without(MessageFlags::PAUSED);
        let mut packet = Packet {
            header: Some(Box::new(header)),
            body: Body::Publish { is_sharded, channel: channel.to_vec(), message: message.to_vec() },
        };
        let full = packet.emit();
        // A light packet omits the sender's state, which saves about 2 KB. Only some nodes accept it.
        packet.header = None;
        let light = packet.emit();
        for key in self.linked_nodes() {
            let Some(node) = self.nodes.get(key) else { continue };
            let is_in_shard = shard.is_some_and(|master| key == master || node.master == Some(master));
            if is_sharded && !is_in_shard {
                continue;
            }
            let reads_light = node.flags.has(NodeFlags::LIGHT_PUBLISH);
            if let Some(number) = self.open_link_to(key)
                && let Some(link) = self.links.by_number.get_mut(&number)
            {
                // Send the first message with a full header: a peer that learned of this node after the link's last
                // heartbeat needs it to identify the link.
                let is_identified = link.has_published;
                link.has_published = true;
                let bytes = if reads_light && is_identified { light.clone() } else { full.clone() };
                self.sent.count(packet.body.kind());
                let after_save = false;
                self.send_bytes(number, bytes, after_save);
            }
        }
    }
}

/// Formats an address as other nodes do: an IPv4-mapped IPv6 address becomes IPv4.
fn shown_ip(ip: IpAddr) -> String {
    ip.to_canonical().to_string()
}
