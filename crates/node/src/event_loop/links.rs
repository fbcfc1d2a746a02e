//! Links, the connections between servers. The event loop reports socket events here, and each is routed to the
//! subsystem that owns the link. Subsystems open, write to and close links through `Action`s.

use std::net::{IpAddr, SocketAddr};

use crate::base::{LinkEnd, LinkId, LinkOwner, Now};
use crate::cluster::Cluster;
use crate::service::cluster::migrate;
use crate::service::replication::replica;
use crate::service::slot_migration::{MigrationContext, export, import_redis};
use crate::service::task;
use crate::service::task::SearchContext;
use crate::state::proxy::{Proxy, View, handlers};

use super::Node;

/// The addresses of a link, without ports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LinkAddresses {
    /// The remote address.
    pub peer: IpAddr,
    /// The local address of the socket.
    pub local: IpAddr,
}

impl Node {
    /// Reports that the connection of an `Action::Connect` is established.
    pub fn link_opened(&mut self, link: LinkId, addresses: LinkAddresses) {
        match link.owner {
            LinkOwner::Master => replica::link_opened(&mut self.server, link),
            LinkOwner::Bus => self.with_cluster(|cluster, now| {
                cluster.handle_connected(now, link, addresses.peer, addresses.local);
            }),
            LinkOwner::Sentinel => self.sentinel_link_opened(link, addresses),
            LinkOwner::Migration => migrate::link_opened(&mut self.server, link.number),
            LinkOwner::Slots => export::link_opened(&mut MigrationContext::of(&mut self.server), link.number),
            LinkOwner::Proxy => self.server.proxy.handle_opened(link.number),
            LinkOwner::Search => task::links::opened(&mut self.server.search, &mut self.server.actions, link.number),
        }
    }

    /// Records the socket of an open link, if CLIENT LIST shows the link as a client.
    pub fn note_link_socket(&mut self, link: LinkId, laddr: SocketAddr, fd: i64) {
        if let Some(master) = self.server.replication.master.as_mut().filter(|master| master.link == Some(link)) {
            master.socket = (laddr.to_string(), fd);
        }
    }

    /// Reports that this many bytes of a link's output have been written to its socket.
    pub fn link_sent(&mut self, link: LinkId, bytes: usize) {
        match (link.owner, &mut self.server.cluster) {
            (LinkOwner::Bus, Some(cluster)) => cluster.handle_sent(link, bytes),
            (LinkOwner::Migration, _) => {
                self.server.migrations.note_written(link.number, bytes);
                migrate::link_sent(&mut self.server.migrations, self.server.now.mono, link.number)
            }
            (LinkOwner::Proxy, _) => self.server.proxy.handle_sent(link.number, bytes),
            (LinkOwner::Slots, _) => export::link_sent(&mut self.server, link.number, bytes),
            _ => {}
        }
    }

    /// Handles bytes received on a link.
    pub fn link_received(&mut self, link: LinkId, bytes: &[u8]) {
        match link.owner {
            LinkOwner::Master => replica::link_received(&mut self.server, link, bytes),
            LinkOwner::Bus => self.with_cluster(|cluster, now| cluster.handle_received(now, link, bytes)),
            LinkOwner::Sentinel => self.with_sentinel(|sentinel, now| sentinel.handle_received(now, link, bytes)),
            LinkOwner::Migration => migrate::link_received(&mut self.server, link.number, bytes),
            LinkOwner::Slots => export::link_received(&mut self.server, link.number, bytes),
            LinkOwner::Proxy => self.with_proxy(|proxy, view| proxy.handle_received(view, link.number, bytes)),
            LinkOwner::Search => task::links::received(&mut SearchContext::of(&mut self.server), link.number, bytes),
        }
    }

    /// Reports that a link was lost or failed to connect. Not called for a link that this server closes itself.
    pub fn link_closed(&mut self, link: LinkId, end: LinkEnd) {
        match link.owner {
            LinkOwner::Master => replica::link_closed(&mut self.server, link, end),
            LinkOwner::Bus => self.with_cluster(|cluster, now| cluster.handle_closed(now, link, end)),
            LinkOwner::Sentinel => self.with_sentinel(|sentinel, now| sentinel.handle_closed(now, link, end)),
            LinkOwner::Migration => migrate::link_closed(&mut self.server, link.number, end),
            LinkOwner::Slots => export::link_closed(&mut self.server, link.number, end),
            LinkOwner::Proxy => self.with_proxy(|proxy, view| handlers::handle_link_end(proxy, view, link.number, end)),
            LinkOwner::Search => task::links::closed(&mut self.server.search, link.number),
        }
    }

    /// Accepts a connection from another node on the cluster bus. Returns None if cluster mode is off; the connection
    /// is then closed.
    pub fn accept_link(&mut self, addresses: LinkAddresses) -> Option<LinkId> {
        let now = self.server.now;
        let link = self.refreshed_cluster()?.accept_link(now, addresses.peer, addresses.local);
        self.apply_cluster_outputs();
        Some(link)
    }

    pub(super) fn proxy_cron(&mut self) {
        let server = &mut self.server;
        if let Some(view) = View::of(server.cluster.as_deref(), &server.config, server.now) {
            handlers::offer_functions(&mut server.proxy, view, &server.scripting.libraries);
            server.proxy.cron(view);
        }
    }

    fn with_proxy(&mut self, handle: impl FnOnce(&mut Proxy, View<'_>)) {
        let server = &mut self.server;
        if let Some(view) = View::of(server.cluster.as_deref(), &server.config, server.now) {
            handle(&mut server.proxy, view);
        }
    }

    fn with_cluster(&mut self, handle: impl FnOnce(&mut Cluster, Now)) {
        let now = self.server.now;
        if let Some(cluster) = self.refreshed_cluster() {
            handle(cluster, now);
            self.apply_cluster_outputs();
        }
    }

    /// Does the link's subsystem accept input now? If not, the input stays in the socket.
    pub fn takes_from(&self, link: LinkId) -> bool {
        match link.owner {
            LinkOwner::Master => replica::takes_from(&self.server, link),
            LinkOwner::Slots => import_redis::takes_from(&self.server, link.number),
            LinkOwner::Bus | LinkOwner::Sentinel | LinkOwner::Migration | LinkOwner::Search => true,
            LinkOwner::Proxy => handlers::takes_from(&self.server.proxy, link.number),
        }
    }
}
