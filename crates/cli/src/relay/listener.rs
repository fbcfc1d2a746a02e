//! Accepts clients, up to their limit.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::FutureExt;
use socket2::{Domain, Socket, Type};
use tokio::net::{TcpListener, TcpStream, lookup_host};
use tokio::task::unconstrained;
use tokio::time::sleep;

use super::Relay;
use super::connect::{NewClient, refuse, serve};
use crate::admin::Result;
use crate::admin::address::Address;
use crate::base::disk::reason;
use crate::daemon_log as log;

const BACKLOG: u16 = 4096;
/// A failed `accept` leaves the connection in the queue, so an immediate retry would spin.
const ACCEPT_ERROR_PAUSE: Duration = Duration::from_millis(100);

/// The first IP address of each host.
pub(super) async fn resolve(addresses: &[Address]) -> Result<Vec<SocketAddr>> {
    let mut sockets = Vec::new();
    for address in addresses {
        let found = lookup_host((address.host.as_str(), address.port)).await;
        let mut found = found.map_err(|error| format!("cannot listen on {address}: {}", reason(&error)))?;
        let socket = found.next().ok_or_else(|| format!("cannot listen on {address}: the host has no address"))?;
        if !sockets.contains(&socket) {
            sockets.push(socket);
        }
    }
    Ok(sockets)
}

pub(super) fn bind(address: SocketAddr) -> Result<TcpListener> {
    let listen = || -> io::Result<TcpListener> {
        let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
        socket.set_reuse_address(true)?;
        if address.is_ipv6() {
            socket.set_only_v6(true)?;
        }
        socket.set_nonblocking(true)?;
        socket.bind(&address.into())?;
        socket.listen(BACKLOG.into())?;
        TcpListener::from_std(socket.into())
    };
    listen().map_err(|error| format!("cannot listen on {address}: {}", reason(&error)).into())
}

pub(super) async fn accept_clients(relay: Arc<Relay>, listener: TcpListener) {
    loop {
        let first = listener.accept().await;
        match admit_queue(&relay, &listener, first) {
            // A flood of connections must leave time for the other tasks.
            Ok(()) => tokio::task::yield_now().await,
            Err(error) => {
                log::limited(&format!("Cannot accept a client: {}", reason(&error)));
                sleep(ACCEPT_ERROR_PAUSE).await;
            }
        }
    }
}

/// Empties the listener's queue without yielding. Clients that arrived during a freeze are thus accepted before the
/// relay learns of a failover, and are known to predate it.
fn admit_queue(
    relay: &Arc<Relay>,
    listener: &TcpListener,
    first: io::Result<(TcpStream, SocketAddr)>,
) -> io::Result<()> {
    let (stream, address) = first?;
    admit(relay, stream, address);
    for _ in 0..BACKLOG {
        let Some(accepted) = unconstrained(listener.accept()).now_or_never() else { break };
        let (stream, address) = accepted?;
        admit(relay, stream, address);
    }
    Ok(())
}

fn admit(relay: &Arc<Relay>, stream: TcpStream, address: SocketAddr) {
    let Ok(permit) = relay.client_permits.clone().try_acquire_owned() else {
        log::limited(&format!("Refused the client {address}: the limit of {} clients is reached", relay.clients_max));
        refuse(&stream, "ERR max number of clients reached");
        return;
    };
    let switch_count = relay.route.switch_count();
    let client = NewClient { stream, address, permit, arrived_at: Instant::now(), switch_count };
    tokio::spawn(serve(relay.clone(), client));
}
