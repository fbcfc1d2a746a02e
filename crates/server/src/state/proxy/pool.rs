//! All links of the proxy port. For each master and identity there is one shared link, and a stack of idle links for
//! parts that need their own.

use std::collections::BTreeMap;
use std::rc::Rc;

use super::View;
use super::link::{Identity, Link};
use super::part::Lane;
use crate::base::{Account, Ledger, LinkId, LinkOwner, MonoTime, Table};
use crate::cluster::{Address, MYSELF, NodeKey};
use crate::state::{Action, peer};

/// After `SHRINK_US` microseconds of idleness a link frees its buffers, and after `IDLE_US` it is closed.
const SHRINK_US: u64 = 1_000_000;
const IDLE_US: u64 = 60_000_000;
/// The links of a burst become unused together. Closing all of them in one turn would block the event loop.
const CLOSED_PER_CHECK_MAX: usize = 32;
/// The grace period for replies from a replaced or failing master. Clients with unanswered writes are disconnected
/// after it.
const GRACE_US: u64 = 1_000_000;
const HANDSHAKE_US: u64 = 5_000_000;
/// A gap between two checks that is longer than this may be a pause of this node, so it does not count as silence of a
/// master.
const CHECK_US_MAX: u64 = 110_000;

#[derive(Default)]
pub(super) struct Pool {
    pub(crate) ledger: Ledger,
    /// An address of this machine on which the node listens. Its announced address may be unreachable from here.
    pub(crate) local_ip: String,
    links: BTreeMap<u64, Box<Link>>,
    groups: BTreeMap<(NodeKey, Rc<Identity>), Group>,
    last_number: u64,
    checked_at: MonoTime,
    dirty: Vec<u64>,
    actions: Vec<Action>,
}

#[derive(Default)]
struct Group {
    shared: Option<u64>,
    idle: Vec<u64>,
}

impl Pool {
    /// The number of links that serve clients.
    pub(crate) fn len(&self) -> usize {
        self.links.values().filter(|link| !link.identity.is_internal).count()
    }

    pub(crate) fn get(&mut self, number: u64) -> Option<&mut Link> {
        self.links.get_mut(&number).map(|link| &mut **link)
    }

    pub(crate) fn peek(&self, number: u64) -> Option<&Link> {
        self.links.get(&number).map(|link| &**link)
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Link> {
        self.links.values_mut().map(|link| &mut **link)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (u64, &Link)> {
        self.links.iter().map(|(&number, link)| (number, &**link))
    }

    /// Like `get`, but also adds the link to the list for the next flush.
    pub(crate) fn writable(&mut self, number: u64) -> Option<&mut Link> {
        let link = self.links.get_mut(&number)?;
        if !std::mem::replace(&mut link.is_dirty, true) {
            self.dirty.push(number);
        }
        Some(link)
    }

    /// Returns a link to a node. Unless the link is shared, the caller must release or close it. Returns None if the
    /// node seems to have failed, because the outcome of a write would then be unknown.
    pub(crate) fn acquire(&mut self, view: View<'_>, key: NodeKey, identity: &Rc<Identity>, lane: Lane) -> Option<u64> {
        let node = view.nodes.get(key).filter(|node| !node.is_suspect())?;
        let group = self.groups.entry((key, identity.clone())).or_default();
        if let Some(number) = if lane == Lane::Shared { group.shared } else { group.idle.pop() } {
            // The next `check` reports an outdated link, and the request waits until then.
            let is_outdated = self.links.get(&number).is_some_and(|link| link.is_outdated(view));
            return if is_outdated { None } else { Some(number) };
        }
        if lane != Lane::Shared && self.links.len() >= view.config.maxclients as usize {
            return None;
        }
        let own =
            Address { ip: self.local_ip.clone(), port: view.config.port, tls_port: view.config.tls_port, bus_port: 0 };
        self.last_number += 1;
        let number = self.last_number;
        self.actions.push(peer::connect(view.config, id(number), if key == MYSELF { &own } else { &node.address })?);
        let charge = self.ledger.charge(if identity.is_internal { Account::Connections } else { Account::Proxy }, 0);
        self.links.insert(number, Box::new(Link::new(view, key, node, identity.clone(), charge)));
        if lane == Lane::Shared {
            group.shared = Some(number);
        }
        Some(number)
    }

    /// Sends a command at most once, and ignores its outcome.
    pub(crate) fn offer(&mut self, view: View<'_>, key: NodeKey, identity: &Rc<Identity>, argv: &[&[u8]]) {
        let link = self.acquire(view, key, identity, Lane::Shared).and_then(|number| self.writable(number));
        if let Some(link) = link.filter(|link| !link.is_full()) {
            if link.is_idle() {
                link.active_at = view.now;
            }
            link.push_command(argv);
        }
    }

    /// Has this node ever opened a link?
    #[inline]
    pub(crate) fn is_used(&self) -> bool {
        self.last_number > 0
    }

    pub(crate) fn release(&mut self, number: u64) {
        if let Some(link) = self.links.get(&number) {
            self.groups.entry((link.node, link.identity.clone())).or_default().idle.push(number);
        }
    }

    pub(crate) fn close(&mut self, number: u64) -> Option<Box<Link>> {
        let link = self.links.remove(&number)?;
        if let Some(group) = self.groups.get_mut(&(link.node, link.identity.clone())) {
            group.shared.take_if(|shared| *shared == number);
            group.idle.retain(|&idle| idle != number);
        }
        self.actions.push(Action::CloseLink { link: id(number), flush: false });
        Some(link)
    }

    pub(crate) fn handle_opened(&mut self, number: u64) {
        if let Some(bytes) = self.get(number).map(Link::handle_opened) {
            self.actions.push(Action::Send { link: id(number), bytes });
        }
    }

    pub(crate) fn handle_sent(&mut self, number: u64, bytes: usize) {
        let Some(link) = self.get(number) else { return };
        link.handle_sent(bytes);
        if link.has_backlog() {
            self.writable(number);
        }
    }

    #[inline]
    pub(crate) fn must_flush(&self) -> bool {
        !self.dirty.is_empty() || !self.actions.is_empty()
    }

    /// Sends one batch on each link.
    pub(crate) fn flush(&mut self, actions: &mut Vec<Action>) {
        actions.append(&mut self.actions);
        for number in self.dirty.drain(..) {
            let Some(link) = self.links.get_mut(&number) else { continue };
            link.is_dirty = false;
            actions.extend(link.poll_transmit().map(|bytes| Action::Send { link: id(number), bytes }));
        }
    }

    /// Releases the unused capacity of the queues, and returns their memory.
    pub(crate) fn shrink_queues(&mut self) -> usize {
        let mut bytes = self.dirty.shrink_if_sparse() + self.actions.shrink_if_sparse();
        for group in self.groups.values_mut() {
            bytes += group.idle.shrink_if_sparse();
        }
        bytes
    }

    /// Closes unused links, and returns the links on which no reply can be expected any more.
    pub(crate) fn check(&mut self, view: View<'_>) -> Vec<u64> {
        let mut unused = Vec::new();
        let mut dead = Vec::new();
        self.groups.retain(|_, group| group.shared.is_some() || !group.idle.is_empty());
        for &number in self.groups.values().flat_map(|group| group.shared.iter().chain(&group.idle)) {
            let Some(link) = self.links.get_mut(&number) else { continue };
            match (link.is_idle(), view.now.since(link.active_at)) {
                (true, IDLE_US..) => unused.push(number),
                (true, SHRINK_US..) => link.shrink(),
                (false, silent_us) if silent_us >= view.timeout_us().max(HANDSHAKE_US) => dead.push(number),
                _ => {}
            }
        }
        let passed_us = view.now.since(std::mem::replace(&mut self.checked_at, view.now)).min(CHECK_US_MAX);
        for (&number, link) in &mut self.links {
            link.silent_us += if link.is_idle() { 0 } else { passed_us };
            let node = view.nodes.get(link.node).filter(|node| !node.is_suspect());
            link.had_slots |= node.is_some_and(|node| node.slot_count > 0);
            // A link with a long command in progress is not doubted, because a former master still completes such a
            // command, for example CACHE.PURGE.
            let is_working = link.lane == Lane::Exclusive && !link.is_idle();
            let is_doubted = node.is_none_or(|node| link.had_slots && node.slot_count == 0 && !is_working);
            link.doubted_since = is_doubted.then(|| link.doubted_since.unwrap_or(view.now));
            if link.doubted_since.is_some_and(|since| view.now.since(since.max(link.active_at)) >= GRACE_US)
                || !link.is_ready && view.now.since(link.active_at) >= HANDSHAKE_US
                || link.is_outdated(view)
            {
                dead.push(number);
            }
        }
        for number in unused.into_iter().take(CLOSED_PER_CHECK_MAX) {
            drop(self.close(number));
        }
        dead
    }
}

fn id(number: u64) -> LinkId {
    LinkId { owner: LinkOwner::Proxy, number }
}
