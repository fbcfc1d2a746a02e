//! The sockets of links, the connections between servers: connecting, name resolution, TLS and output buffering.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, ToSocketAddrs};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

use mio::event::Event;
use mio::net::TcpStream;
use mio::{Interest, Token};
use socket2::{Domain, Protocol, Type};

use crate::base::disk::reason;
use crate::base::{Account, LinkEnd, LinkId, LinkOwner, log, shrink_slots};
use crate::node::{LinkAddresses, READ_BYTES_MAX};
use crate::service::disk_stall;
use crate::time_share;

use super::MainLoop;
use super::connection::Socket;
use super::line::SharedLine;
use crate::bus_auth::Session;
use crate::tls::failure::{FailureKind, HandshakeFailure, tls_error};
use crate::tls::stream::TlsStream;
use crate::{descriptors, threads};

/// The first poll token for links. Clients use their indexes as tokens, which are far lower.
pub(super) const FIRST_LINK: usize = 1 << 40;
/// The maximum number of reads from one link per turn.
const READS_PER_TURN: usize = 4;
/// The connection timeout, in microseconds.
const CONNECT_US: u64 = 5_000_000;

/// A connection to or from another server.
struct Link {
    id: LinkId,
    line: SharedLine,
    /// Kept for the log, because a socket forgets its peer after a reset.
    peer: SocketAddr,
    /// The connection deadline; None once connected.
    deadline: Option<u64>,
    wants_write: bool,
    /// Whether the link is closed once all its output is written.
    closing: bool,
    may_hold_more: bool,
    /// Has the poll reported the end of the connection?
    has_ended: bool,
}

/// The result of resolving a hostname.
struct Resolved {
    id: LinkId,
    port: u16,
    is_tls: bool,
    host: String,
    address: io::Result<IpAddr>,
}

/// All links.
pub(super) struct Links {
    slots: Vec<Option<Link>>,
    by_id: BTreeMap<LinkId, usize>,
    resolved: Receiver<Resolved>,
    resolver: Sender<Resolved>,
    /// The links whose hostnames are being resolved.
    resolving: BTreeMap<LinkId, ()>,
    connecting: usize,
}

impl Default for Links {
    fn default() -> Links {
        let (resolver, resolved) = channel();
        let by_id = BTreeMap::new();
        Links { slots: Vec::new(), by_id, resolved, resolver, resolving: BTreeMap::new(), connecting: 0 }
    }
}

impl Links {
    /// The links of the cluster bus: index, line, and whether the connection is established.
    pub(super) fn bus_lines(&self) -> impl Iterator<Item = (usize, &SharedLine, bool)> {
        self.slots.iter().enumerate().filter_map(|(index, link)| {
            let link = link.as_ref().filter(|link| link.id.owner == LinkOwner::Bus)?;
            Some((index, &link.line, link.deadline.is_none()))
        })
    }

    /// The number of open sockets.
    pub(super) fn count(&self) -> usize {
        self.by_id.len()
    }

    /// Releases the unused capacity of the table and of each link's queues, and returns their memory.
    pub(super) fn shrink_tables(&mut self) -> usize {
        let mut bytes = shrink_slots(&mut self.slots);
        for link in self.slots.iter().flatten() {
            bytes += link.line.lock().shrink_queues();
        }
        bytes
    }

    fn add(&mut self, link: Link) -> usize {
        let place = self.slots.iter().position(Option::is_none).unwrap_or_else(|| {
            self.slots.push(None);
            self.slots.len() - 1
        });
        self.by_id.insert(link.id, place);
        self.connecting += usize::from(link.deadline.is_some());
        self.slots[place] = Some(link);
        place
    }

    fn at(&mut self, place: usize) -> Option<&mut Link> {
        self.slots.get_mut(place)?.as_mut()
    }

    fn remove(&mut self, place: usize) -> Option<Link> {
        let link = self.slots.get_mut(place)?.take()?;
        self.by_id.remove(&link.id);
        self.connecting -= usize::from(link.deadline.is_some());
        Some(link)
    }
}

impl MainLoop {
    /// Begins to connect to another server. The result is reported to the node.
    pub(super) fn connect_link(&mut self, id: LinkId, host: &str, port: u16, is_tls: bool) {
        if id.owner == LinkOwner::Proxy && !descriptors::admits_proxy_link(&self.node.server, self.links.count()) {
            log::verbose("Cannot open a link for the proxy port: too many open files");
            return self.node.link_closed(id, LinkEnd::Lost);
        }
        if let Ok(address) = host.parse::<IpAddr>() {
            return self.connect_to(id, SocketAddr::new(address, port), host, is_tls);
        }
        // Resolve on a separate thread, because a DNS lookup may take seconds.
        let sender = self.links.resolver.clone();
        let wake = self.node.server.host.wake();
        let host = host.to_owned();
        let look_up = move || {
            let found = (host.as_str(), port).to_socket_addrs();
            let address = found.and_then(|mut all| {
                all.next().map(|first| first.ip()).ok_or_else(|| io::ErrorKind::AddrNotAvailable.into())
            });
            // The event loop may have exited in the meantime.
            let _ = sender.send(Resolved { id, port, is_tls, host, address });
            wake();
        };
        match threads::spawn("resolve", look_up) {
            Ok(_) => drop(self.links.resolving.insert(id, ())),
            Err(_) => self.node.link_closed(id, LinkEnd::Lost),
        }
    }

    /// Continues connecting the links whose hostname lookup has finished.
    pub(super) fn take_resolved(&mut self) {
        while !self.links.resolving.is_empty()
            && let Ok(Resolved { id, port, is_tls, host, address }) = self.links.resolved.try_recv()
        {
            if self.links.resolving.remove(&id).is_none() {
                continue;
            }
            match address {
                Ok(address) => self.connect_to(id, SocketAddr::new(address, port), &host, is_tls),
                Err(error) => {
                    let text = format!("Unable to look up the address of {}: {}", host.escape_debug(), reason(&error));
                    // Bus hostnames may be resolvable only by clients, and are retried constantly, so log at a lower
                    // level.
                    if id.owner == LinkOwner::Bus {
                        log::verbose(&text)
                    } else {
                        log::warning(&text)
                    }
                    self.node.link_closed(id, LinkEnd::Lost);
                }
            }
        }
    }

    fn connect_to(&mut self, id: LinkId, address: SocketAddr, host: &str, is_tls: bool) {
        let opened = open_socket(address, &self.node.server.config.bind_source_addr.display()).and_then(|stream| {
            if !is_tls {
                return Ok(Socket::Tcp(stream));
            }
            let verifies_host =
                self.node.server.sentinel.as_ref().is_some_and(|sentinel| sentinel.verifies_hostnames());
            let client = if verifies_host { &self.tls_named_client } else { &self.tls_client };
            let client = client.clone().ok_or_else(|| io::Error::other("TLS is not configured"))?;
            TlsStream::connect(stream, client, host).map(|stream| self.link_socket(stream)).map_err(io::Error::other)
        });
        let now = self.clock.mono_us();
        let result = opened.and_then(|socket| self.add_link(id, socket, address, Some(now + CONNECT_US)));
        if let Err(error) = result {
            log::verbose(&format!("Unable to connect to {address}: {}", reason(&error)));
            self.node.link_closed(id, end_of(&error));
        }
    }

    fn link_socket(&self, stream: TlsStream) -> Socket {
        Socket::Tls(Box::new(stream.charged_to(self.node.server.keyspace.ledger(), Account::Connections)))
    }

    fn add_link(&mut self, id: LinkId, socket: Socket, peer: SocketAddr, deadline: Option<u64>) -> io::Result<usize> {
        let wants_write = deadline.is_some();
        // The ping responder watches only inbound bus links, because other nodes send their pings on those.
        let is_heard = id.owner == LinkOwner::Bus && !wants_write;
        let auth =
            self.auth_layer(id.owner, if deadline.is_some() { Session::initiator } else { Session::responder })?;
        let line = SharedLine::new(socket, auth, is_heard);
        let link = Link {
            id,
            line: line.clone(),
            peer,
            deadline,
            wants_write,
            closing: false,
            may_hold_more: false,
            has_ended: false,
        };
        let place = self.links.add(link);
        let interest = if wants_write { Interest::READABLE.add(Interest::WRITABLE) } else { Interest::READABLE };
        let registered =
            self.poll.registry().register(line.lock().socket.source(), Token(FIRST_LINK + place), interest);
        if registered.is_err() {
            self.links.remove(place);
        } else if is_heard {
            self.ping_responder.watch(id, line);
        }
        registered.map(|()| place)
    }

    /// Accepts a connection from another server.
    pub(super) fn accept_link(&mut self, stream: TcpStream, address: SocketAddr, is_tls: bool) {
        if !descriptors::admits_link(&self.node.server, self.links.count()) {
            log::verbose(&format!("Rejecting a cluster bus connection from {address}: too many open files"));
            return;
        }
        let _ = stream.set_nodelay(true);
        // Enable TCP keepalive: only replies are sent on an inbound link, so a vanished peer would otherwise never be
        // noticed.
        let idle = Duration::from_secs((self.node.server.config.cluster_node_timeout / 500).clamp(10, 3600) as u64);
        let probes = socket2::TcpKeepalive::new().with_time(idle).with_interval(idle / 3).with_retries(3);
        let _ = socket2::SockRef::from(&stream).set_tcp_keepalive(&probes);
        let local = stream.local_addr().map_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED), |addr| addr.ip().to_canonical());
        let socket = match (is_tls, &self.tls_bus) {
            (false, _) => Socket::Tcp(stream),
            (true, None) => return,
            (true, Some(tls)) => match TlsStream::accept(stream, tls.clone()) {
                Ok(stream) => self.link_socket(stream),
                Err(error) => {
                    log::warning(&format!("Cannot accept a link: {error}"));
                    return;
                }
            },
        };
        let peer = address.ip().to_canonical();
        let Some(id) = self.node.accept_link(LinkAddresses { peer, local }) else { return };
        if let Err(error) = self.add_link(id, socket, address, None) {
            log::warning(&format!("Cannot register a link with the event loop: {}", reason(&error)));
            self.node.link_closed(id, LinkEnd::Lost);
        }
    }

    /// Handles a poll event for the link at index `place`.
    pub(super) fn handle_link_event(&mut self, place: usize, event: &Event) {
        let Some(link) = self.links.at(place) else { return };
        if link.deadline.is_some() {
            return self.resume_connecting(place, event.is_error() || event.is_write_closed());
        }
        if event.is_writable() {
            self.write_link(place);
        }
        if (event.is_readable() || event.is_read_closed() || event.is_error())
            && let Some(link) = self.links.at(place)
        {
            link.may_hold_more = true;
            link.has_ended |= event.is_read_closed() || event.is_error();
        }
    }

    /// Checks whether the connection is established, and verifies the peer if TLS is used.
    fn resume_connecting(&mut self, place: usize, has_failed: bool) {
        let Some(link) = self.links.at(place) else { return };
        let id = link.id;
        let mut line = link.line.lock();
        let stream = match &mut line.socket {
            Socket::Tcp(stream) => stream,
            Socket::Tls(stream) => stream.stream(),
            Socket::Unix(_) => return,
        };
        let failure = stream.take_error().ok().flatten();
        let peer = match (failure, stream.peer_addr()) {
            (None, Ok(peer)) => peer,
            (None, Err(error)) if error.kind() == io::ErrorKind::NotConnected && !has_failed => return,
            (Some(error), _) | (None, Err(error)) => {
                drop(line);
                self.close_broken_link(place, end_of(&error));
                return;
            }
        };
        let laddr = stream.local_addr().unwrap_or((Ipv4Addr::UNSPECIFIED, 0).into());
        let fd = i64::from(std::os::fd::AsRawFd::as_raw_fd(stream));
        let shaken = if let Socket::Tls(stream) = &mut line.socket { stream.handshake() } else { Ok(()) };
        drop(line);
        match shaken {
            Ok(()) => {}
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => return self.watch_link(place),
            Err(error) => {
                log::warning(&format!("Connecting to {peer} by TLS: {error}"));
                self.close_broken_link(place, LinkEnd::Lost);
                return;
            }
        }
        link.deadline = None;
        link.may_hold_more = true;
        self.links.connecting -= 1;
        self.node.note_link_socket(id, laddr, fd);
        self.node.link_opened(id, LinkAddresses { peer: peer.ip().to_canonical(), local: laddr.ip().to_canonical() });
        self.write_link(place);
    }

    /// Aborts connection attempts that have timed out.
    pub(super) fn abort_timed_out_connects(&mut self, now: u64) {
        if self.links.connecting == 0 {
            return;
        }
        for place in 0..self.links.slots.len() {
            let Some(link) = self.links.at(place) else { continue };
            if link.deadline.is_some_and(|deadline| now >= deadline) {
                if let Socket::Tls(stream) = &mut link.line.lock().socket
                    && stream.stream().peer_addr().is_ok()
                {
                    log::warning(&format!("Connecting to {} by TLS: the handshake timed out", link.peer));
                }
                self.close_broken_link(place, LinkEnd::Lost);
            }
        }
    }

    /// Passes the cluster's current pongs to the ping responder, and processes the I/O that the ping responder has left
    /// for the event loop.
    pub(super) fn sync_ping_responder(&mut self) {
        let Some(cluster) = self.node.server.cluster.as_deref_mut() else { return };
        let answers = cluster.take_answers();
        self.ping_responder.set_silent(disk_stall::is_silent(&self.node.server));
        if !answers.is_empty() {
            let config = &self.node.server.config;
            let ms = |ms: i64| u64::try_from(ms).unwrap_or(0);
            self.ping_responder.set_timeouts(ms(config.cluster_node_timeout), ms(config.cluster_busy_timeout));
            self.ping_responder.set_replaceable(disk_stall::has_eligible_replica(&self.node.server));
        }
        for (id, answer) in answers {
            if let Some(place) = self.links.by_id.get(&id)
                && let Some(Some(link)) = self.links.slots.get(*place)
            {
                link.line.lock().set_answer(answer);
            }
        }
        if !self.ping_responder.has_acted() {
            return;
        }
        self.ping_responder.take_over();
        for place in 0..self.links.slots.len() {
            if let Some(link) = self.links.at(place).filter(|link| link.id.owner == LinkOwner::Bus) {
                link.may_hold_more = true;
                if link.deadline.is_none() {
                    self.write_link(place);
                }
            }
        }
    }

    /// Whether any link has input that the node would accept now.
    pub(super) fn has_links_to_read(&self) -> bool {
        let is_ready = |link: &Link| link.may_hold_more && self.node.takes_from(link.id);
        self.links.slots.iter().flatten().any(is_ready)
    }

    /// Reads the links that may have more input, each for a share of the turn.
    pub(super) fn read_links(&mut self) {
        for place in 0..self.links.slots.len() {
            for _ in 0..READS_PER_TURN * time_share::stretch(&self.node.server) as usize {
                if !self.read_link(place) {
                    break;
                }
            }
        }
    }

    /// Reads one buffer from a link, if it may have input and the node accepts it. Returns whether more may follow.
    fn read_link(&mut self, place: usize) -> bool {
        let Some(link) = self.links.at(place).filter(|link| link.may_hold_more && link.deadline.is_none()) else {
            return false;
        };
        let id = link.id;
        if !self.node.takes_from(id) {
            return false;
        }
        let Some(link) = self.links.at(place) else { return false };
        self.read_buffer.resize(READ_BYTES_MAX, 0);
        let mut line = link.line.lock();
        if line.socket.is_handshaking()
            && let Socket::Tls(stream) = &mut line.socket
            && let Err(error) = stream.handshake()
        {
            let has_answered_hello = stream.has_answered_hello();
            drop(line);
            link.may_hold_more = false;
            if error.kind() == io::ErrorKind::WouldBlock {
                self.watch_link(place);
            } else {
                let failure = HandshakeFailure::new(&error, has_answered_hello);
                if failure.kind != FailureKind::Probe {
                    log::warning(&format!(
                        "Error accepting a cluster bus connection: {} (addr={})",
                        failure.reason, link.peer
                    ));
                }
                self.close_broken_link(place, LinkEnd::Lost);
            }
            return false;
        }
        let result = line.read(&mut self.read_buffer);
        let is_unbuffered =
            matches!(id.owner, LinkOwner::Proxy | LinkOwner::Master) && matches!(line.socket, Socket::Tcp(_));
        drop(line);
        match result {
            Ok(0) => {
                let end = if link.line.lock().socket.is_clean_eof() { LinkEnd::Eof } else { LinkEnd::Lost };
                self.close_broken_link(place, end);
                false
            }
            Ok(count) => {
                // A short read of an unbuffered socket has drained it, so no further read is needed. This saves a
                // replica and the proxy port a system call for each batch.
                link.may_hold_more = !is_unbuffered || link.has_ended || count == READ_BYTES_MAX;
                self.node.link_received(id, &self.read_buffer[..count]);
                true
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => true,
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                link.may_hold_more = false;
                self.watch_link(place);
                false
            }
            Err(error) => {
                // In TLS 1.3, the peer refuses this server's certificate only after the handshake has completed here.
                if let Some(error) = tls_error(&error) {
                    log::warning(&format!("Closing the TLS link with {}: {error}", link.peer));
                }
                self.close_broken_link(place, LinkEnd::Lost);
                false
            }
        }
    }

    /// Sends bytes on a link. Bytes that the socket does not accept are queued.
    pub(super) fn send_on_link(&mut self, id: LinkId, bytes: Vec<u8>) {
        let Some(&place) = self.links.by_id.get(&id) else { return };
        let Some(link) = self.links.at(place) else { return };
        let mut line = link.line.lock();
        let limit = match id.owner {
            LinkOwner::Bus => self.node.server.bus_queue_bytes_max(line.first_bytes() + bytes.len()),
            _ => usize::MAX,
        };
        line.push(bytes);
        let queued = line.queued;
        drop(line);
        if queued > limit {
            log::warning(&format!("Closing a link whose output buffer exceeds its limit of {limit} bytes"));
            self.close_broken_link(place, LinkEnd::Full);
            return;
        }
        if link.deadline.is_none() {
            self.write_link(place);
        }
    }

    fn write_link(&mut self, place: usize) {
        let Some(link) = self.links.at(place) else { return };
        let id = link.id;
        let mut line = link.line.lock();
        let (written, result) = line.write();
        let closing = link.closing;
        if result.is_err() && !closing {
            // Keep reading the link, because input that the peer sent before closing may still be buffered. The EOF is
            // reached after that input.
            line.forget_output();
            link.may_hold_more = true;
        }
        let has_unsent = line.has_unsent();
        drop(line);
        if written > 0 {
            self.node.link_sent(id, written);
        }
        match result {
            Err(_) if closing => self.drop_link(place),
            Ok(()) if closing && !has_unsent => self.drop_link(place),
            _ => self.watch_link(place),
        }
    }

    /// Registers interest in writability while the link has pending output.
    fn watch_link(&mut self, place: usize) {
        let Some(link) = self.links.slots.get_mut(place).and_then(Option::as_mut) else { return };
        let mut line = link.line.lock();
        let wants = link.deadline.is_some() || line.has_unsent();
        if link.wants_write == wants {
            return;
        }
        link.wants_write = wants;
        let interest = if wants { Interest::READABLE.add(Interest::WRITABLE) } else { Interest::READABLE };
        let watched = self.poll.registry().reregister(line.socket.source(), Token(FIRST_LINK + place), interest);
        drop(line);
        if watched.is_err() {
            self.close_broken_link(place, LinkEnd::Lost);
        }
    }

    /// Closes a link at the node's request. With `flush`, its queued output is sent first.
    pub(super) fn close_link(&mut self, id: LinkId, flush: bool) {
        self.links.resolving.remove(&id);
        let Some(&place) = self.links.by_id.get(&id) else { return };
        if let Some(link) = self.links.at(place).filter(|link| flush && link.line.lock().has_unsent()) {
            link.closing = true;
            return;
        }
        self.drop_link(place);
    }

    fn drop_link(&mut self, place: usize) {
        if let Some(link) = self.links.remove(place) {
            self.ping_responder.forget(link.id);
            let mut line = link.line.lock();
            self.report_auth_failure(&mut line);
            line.socket.send_close_notify();
            // An error is ignored, because closing the socket deregisters it in any case.
            let _ = self.poll.registry().deregister(line.socket.source());
        }
    }

    /// Closes a broken link, and notifies the node.
    pub(super) fn close_broken_link(&mut self, place: usize, end: LinkEnd) {
        let Some((id, closing)) = self.links.at(place).map(|link| (link.id, link.closing)) else { return };
        self.drop_link(place);
        if !closing {
            self.node.link_closed(id, end);
        }
    }
}

fn end_of(error: &io::Error) -> LinkEnd {
    if error.kind() == io::ErrorKind::ConnectionRefused { LinkEnd::Refused } else { LinkEnd::Lost }
}

/// Starts connecting a socket. It is bound to `source` if that is an address of this machine.
fn open_socket(address: SocketAddr, source: &str) -> io::Result<TcpStream> {
    let socket = socket2::Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    socket.set_nonblocking(true)?;
    // Disable Nagle's algorithm. A failure costs only latency.
    let _ = socket.set_tcp_nodelay(true);
    if let Ok(source) = source.parse::<IpAddr>()
        && source.is_ipv4() == address.is_ipv4()
    {
        socket.bind(&SocketAddr::new(source, 0).into())?;
    }
    match socket.connect(&address.into()) {
        Ok(()) => {}
        Err(error) if error.raw_os_error() == Some(libc::EINPROGRESS) => {}
        Err(error) => return Err(error),
    }
    Ok(TcpStream::from_std(socket.into()))
}
