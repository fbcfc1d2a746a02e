//! Accepts connections, bounds their number and idle time, and serves HTTP/1.1 on them, optionally over TLS.

use std::cmp::Reverse;
use std::convert::Infallible;
use std::future::poll_fn;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::AbortHandle;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;

use super::access::Caller;
use super::throttle::network_of;
use super::{Shared, lock, routes};
use crate::base::{concerns_one_connection, log};
use crate::connection::Stream;

pub(super) const CONNECTIONS_MAX: usize = 128;
const HEAD_BYTES_MAX: usize = 32 << 10;
/// The timeout for the TLS handshake, and for receiving the request line and headers of each request.
const IDLE_TIMEOUT: Duration = Duration::from_secs(20);
/// A connection is closed after a full period of this length without a new request. This frees a response that the
/// client does not read.
const STALLED_TIMEOUT: Duration = Duration::from_secs(30);
const ACCEPT_RETRY: Duration = Duration::from_millis(50);

/// The listening sockets. They are behind a lock, so that CONFIG SET can close them from the main thread before it
/// binds again.
#[derive(Default)]
pub(super) struct Listeners(Mutex<Sockets>);

#[derive(Default)]
struct Sockets {
    listeners: Vec<TcpListener>,
    acceptor: Option<Waker>,
    /// The open connections, oldest first.
    connections: Vec<(IpAddr, AbortHandle)>,
}

impl Listeners {
    pub(super) fn replace(&self, listeners: Vec<std::net::TcpListener>) -> io::Result<()> {
        let mut sockets = lock(&self.0);
        sockets.listeners = listeners.into_iter().map(TcpListener::from_std).collect::<io::Result<_>>()?;
        for (_, task) in sockets.connections.drain(..) {
            task.abort();
        }
        if let Some(acceptor) = &sockets.acceptor {
            acceptor.wake_by_ref();
        }
        Ok(())
    }

    fn poll_accept(&self, context: &mut Context<'_>) -> Poll<io::Result<(TcpStream, SocketAddr)>> {
        let mut sockets = lock(&self.0);
        sockets.acceptor = Some(context.waker().clone());
        // Rotate the listeners, so that a busy listener cannot starve the others.
        let shift = sockets.listeners.len().min(1);
        sockets.listeners.rotate_left(shift);
        sockets
            .listeners
            .iter()
            .map(|listener| listener.poll_accept(context))
            .find(Poll::is_ready)
            .unwrap_or(Poll::Pending)
    }

    /// Registers a connection. At the limit, closes the oldest connection of the IP address that has the most
    /// connections. If new connections were refused instead, idle ones could make the liveness probe fail and get the
    /// server killed.
    fn track(&self, ip: IpAddr, task: AbortHandle) {
        let connections = &mut lock(&self.0).connections;
        connections.retain(|(_, task)| !task.is_finished());
        let share = |index: &usize| Reverse(connections.iter().filter(|(ip, _)| *ip == connections[*index].0).count());
        if connections.len() >= CONNECTIONS_MAX
            && let Some(index) = (0..connections.len()).min_by_key(share)
        {
            connections.remove(index).1.abort();
        }
        connections.push((network_of(ip), task));
    }
}

pub(super) async fn accept_forever(shared: Arc<Shared>) {
    drop(shared.state.subscribe().wait_for(Option::is_some).await);
    loop {
        match poll_fn(|context| shared.listeners.poll_accept(context)).await {
            Ok((stream, addr)) => {
                let served = serve(shared.clone(), stream, addr);
                let task = tokio::spawn(async move {
                    if let Err(error) = served.await {
                        log::verbose(&format!("Closing the HTTP connection from {addr}: {error}"));
                    }
                });
                shared.listeners.track(addr.ip(), task.abort_handle());
                // Yield, because an aborted task releases its file descriptor only when it is next polled.
                tokio::task::yield_now().await;
            }
            Err(error) if concerns_one_connection(&error) => {}
            Err(error) => {
                log::verbose(&format!("Accepting an HTTP connection: {error}"));
                sleep(ACCEPT_RETRY).await;
            }
        }
    }
}

async fn serve(shared: Arc<Shared>, stream: TcpStream, addr: SocketAddr) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let mut caller = Caller { addr, laddr: stream.local_addr()?, has_certificate: false };
    let stream: Box<dyn Stream> = if shared.state().policy.is_https {
        let config = shared.state().tls.server.clone().ok_or(io::ErrorKind::Unsupported)?;
        let accepted = timeout(IDLE_TIMEOUT, TlsAcceptor::from(config).accept(stream)).await?;
        // Only a TLS error has this kind. A TCP probe ends with an EOF or a reset.
        if let Err(error) = &accepted
            && error.kind() == io::ErrorKind::InvalidData
        {
            log::warning(&format!("Error accepting an HTTPS connection: {error} (addr={addr})"));
        }
        let stream = accepted?;
        caller.has_certificate = stream.get_ref().1.peer_certificates().is_some();
        Box::new(stream)
    } else {
        Box::new(stream)
    };
    let has_new_request = &AtomicBool::new(false);
    let service = service_fn(move |request| {
        has_new_request.store(true, Ordering::Relaxed);
        let response = routes::respond(shared.clone(), caller, request);
        async { Ok::<_, Infallible>(response.await) }
    });
    let mut builder = http1::Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(IDLE_TIMEOUT).max_buf_size(HEAD_BYTES_MAX).half_close(true);
    let mut connection = builder.serve_connection(TokioIo::new(stream), service);
    loop {
        match timeout(STALLED_TIMEOUT, &mut connection).await {
            Err(_) if has_new_request.swap(false, Ordering::Relaxed) => {}
            result => return result?.map_err(io::Error::other),
        }
    }
}
