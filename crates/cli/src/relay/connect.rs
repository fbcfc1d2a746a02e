//! Connects a new client to the master, and lets it wait while there is none.

use std::future::poll_fn;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::FutureExt;
use futures_util::future::{Either, select};
use socket2::{SockRef, TcpKeepalive};
use tokio::io::Interest;
use tokio::net::TcpStream;
use tokio::sync::{Mutex, Notify, OwnedSemaphorePermit};
use tokio::task::unconstrained;
use tokio::time::{sleep, timeout};

use super::Relay;
use super::gate::Direction;
use super::link::Link;
use super::route::Target;
use crate::base::disk::reason;
use crate::daemon_log as log;

/// The time for one of the master's IP addresses to accept a connection.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_INTERVAL: Duration = Duration::from_millis(50);
/// If a client closes within this time, the close belongs to its request. A later close may be its timeout.
const PROMPT_CONNECTION_MAX: Duration = Duration::from_millis(250);
const KEEPALIVE_PROBES: u32 = 3;
const LOOPBACK_DENIAL: &str = "DENIED The master is on the relay's loopback interface, where protected mode would not \
                               apply. Set a password on the master, and start the relay with --allow-loopback-master.";

pub(super) struct NewClient {
    pub(super) stream: TcpStream,
    pub(super) address: SocketAddr,
    pub(super) permit: OwnedSemaphorePermit,
    pub(super) arrived_at: Instant,
    /// The route's count at the client's arrival.
    pub(super) switch_count: u64,
}

/// Lets one waiting client at a time try an unreachable master. Its success wakes all others.
#[derive(Default)]
pub(super) struct Retries {
    queue: Mutex<()>,
    success: Notify,
}

enum Attempt {
    Connected(TcpStream),
    Failed,
    /// The master is on loopback, and the client is not.
    Denied,
    Abandoned,
}

pub(super) async fn serve(relay: Arc<Relay>, client: NewClient) {
    let attempt = timeout(relay.master_timeout, connect_with_retries(&relay, &client)).await;
    match attempt.unwrap_or(Attempt::Failed) {
        Attempt::Connected(master) => {
            set_options(&client.stream, relay.keepalive);
            set_options(&master, relay.keepalive);
            let link = Link::new(relay.clone(), client.stream, master, client.permit);
            // Nothing has yielded since the connection was opened, so it still leads to the current master.
            relay.route.add_link(link);
        }
        Attempt::Failed => {
            // No error reply is sent, because client libraries reconnect after a close.
            let seconds = relay.master_timeout.as_secs();
            log::limited(&format!("Closed the client {}: no master was available for {seconds} s", client.address));
        }
        Attempt::Denied => {
            log::limited(&format!(
                "Refused the client {}: the master is on loopback; see --allow-loopback-master",
                client.address
            ));
            refuse(&client.stream, LOOPBACK_DENIAL);
        }
        Attempt::Abandoned => {}
    }
}

/// Sends an error to a client that is about to be closed.
pub(super) fn refuse(client: &TcpStream, error: &str) {
    // One line fits into a new socket's buffer.
    let _ = SockRef::from(client).send(format!("-{error}\r\n").as_bytes());
}

async fn connect_with_retries(relay: &Relay, client: &NewClient) -> Attempt {
    let mut changes = relay.route.subscribe();
    loop {
        let target = changes.borrow_and_update().clone();
        let attempts = async {
            loop {
                match connect(relay, client, &target).await {
                    Attempt::Failed => relay.retries.wait(|| client.has_abandoned(&target)).await,
                    last => return last,
                }
            }
        };
        // `select` polls its first future first, so no connection to a previous master is returned.
        if let Either::Right((attempt, _)) = select(pin!(changes.changed()), pin!(attempts)).await {
            return attempt;
        }
    }
}

async fn connect(relay: &Relay, client: &NewClient, target: &Target) -> Attempt {
    poll_fn(|cx| relay.gate.poll_open(cx, Direction::ToMaster)).await;
    if client.has_abandoned(target) {
        return Attempt::Abandoned;
    }
    let mut failure = None;
    for &socket in &target.sockets {
        if is_loopback(socket.ip()) && !is_loopback(client.address.ip()) && !relay.allows_loopback_master {
            return Attempt::Denied;
        }
        match open(relay, socket).await {
            Ok(_) if client.has_abandoned(target) => return Attempt::Abandoned,
            Ok(master) => return Attempt::Connected(master),
            Err(error) => failure = Some(format!("Cannot connect to the master at {socket}: {}", describe(&error))),
        }
    }
    if let Some(failure) = failure {
        log::limited(&failure);
    }
    Attempt::Failed
}

async fn open(relay: &Relay, master: SocketAddr) -> io::Result<TcpStream> {
    if relay.listen_addresses.iter().any(|listener| leads_to(master, *listener)) {
        return Err(io::Error::other("that is the relay's own address"));
    }
    let stream = timeout(ATTEMPT_TIMEOUT, TcpStream::connect(master)).await??;
    // If nothing listens on a local port in the ephemeral range, TCP can connect a socket to itself.
    if stream.local_addr()? == master {
        return Err(io::ErrorKind::ConnectionRefused.into());
    }
    relay.retries.success.notify_waiters();
    Ok(stream)
}

fn describe(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::AddrNotAvailable => {
            format!("{}; if no local port is free, see docs/reference/replication-details.md", reason(error))
        }
        _ => reason(error),
    }
}

impl NewClient {
    /// Has the client closed its connection after a wait? It may have repeated its requests elsewhere, so executing
    /// them now could duplicate a write, or overwrite a newer one.
    fn has_abandoned(&self, target: &Target) -> bool {
        let has_waited = self.arrived_at.elapsed() > PROMPT_CONNECTION_MAX || target.switch_count != self.switch_count;
        if !has_waited {
            return false;
        }
        match unconstrained(self.stream.ready(Interest::READABLE)).now_or_never() {
            Some(Ok(ready)) => ready.is_read_closed(),
            Some(Err(_)) => true,
            None => false,
        }
    }
}

impl Retries {
    /// A client that has abandoned leaves the queue without the pause, which would delay the clients behind it.
    async fn wait(&self, has_abandoned: impl Fn() -> bool) {
        let pause = async {
            let _first_in_queue = self.queue.lock().await;
            if !has_abandoned() {
                sleep(RETRY_INTERVAL).await;
            }
        };
        select(pin!(self.success.notified()), pin!(pause)).await;
    }
}

/// Errors are ignored. They mean that the peer has reset the connection, which the link notices.
fn set_options(stream: &TcpStream, keepalive: Duration) {
    let interval = (keepalive / KEEPALIVE_PROBES).max(Duration::from_secs(1));
    let probes = TcpKeepalive::new().with_time(keepalive).with_interval(interval).with_retries(KEEPALIVE_PROBES);
    let _ = SockRef::from(stream).set_tcp_keepalive(&probes);
    let _ = stream.set_nodelay(true);
}

/// A connection to the unspecified address goes to loopback too.
fn is_loopback(ip: IpAddr) -> bool {
    let ip = ip.to_canonical();
    ip.is_loopback() || ip.is_unspecified()
}

/// Would a connection to `destination` arrive at `listener`?
fn leads_to(destination: SocketAddr, listener: SocketAddr) -> bool {
    let ip = destination.ip().to_canonical();
    if destination.port() != listener.port() || ip.is_ipv4() != listener.is_ipv4() {
        return false;
    }
    if listener.ip().is_unspecified() {
        return is_loopback(ip) || source_toward(ip, destination.port()).is_ok_and(|source| source == ip);
    }
    ip == listener.ip() || (ip.is_unspecified() && listener.ip().is_loopback())
}

/// The address that this machine would send from. No packet is sent.
fn source_toward(ip: IpAddr, port: u16) -> io::Result<IpAddr> {
    let any: IpAddr = if ip.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0))?;
    socket.connect((ip, port))?;
    Ok(socket.local_addr()?.ip())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_spelling_of_a_listener_leads_to_it() {
        for (destination, listener, expected) in [
            ("127.0.0.1:6379", "127.0.0.1:6379", true),
            ("127.0.0.2:6379", "0.0.0.0:6379", true),
            ("0.0.0.0:6379", "127.0.0.1:6379", true),
            ("[::ffff:127.0.0.1]:6379", "127.0.0.1:6379", true),
            ("[::1]:6379", "[::]:6379", true),
            ("127.0.0.1:6380", "0.0.0.0:6379", false),
            ("127.0.0.2:6379", "127.0.0.1:6379", false),
            ("127.0.0.1:6379", "[::]:6379", false),
        ] {
            let result = leads_to(destination.parse().expect("an address"), listener.parse().expect("an address"));
            assert_eq!(result, expected, "{destination} and {listener}");
        }
    }
}
