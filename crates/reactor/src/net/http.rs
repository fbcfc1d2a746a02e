//! Attaches the HTTP endpoint to the event loop: its thread, its listeners, and the console's clients.

use std::io;
use std::os::fd::AsRawFd;

use mio::net::UnixStream;

use super::connection::{Connection, Socket, is_loopback};
use super::{MainLoop, listener};
use crate::base::job::Wake;
use crate::base::log;
use crate::config::Config;
use crate::http::{Endpoint, PendingClient, Tls};
use crate::node::NewConnection;
use crate::state::ClientFlags;
use crate::{affinity, threads};

/// Applies `http-port` and `http-bind`. The thread starts at the first use. After a failure there are no listeners.
pub(crate) fn listen(endpoint: &mut Option<Endpoint>, config: &Config, wake: Wake) -> io::Result<()> {
    let endpoint = match endpoint {
        Some(endpoint) => endpoint,
        None if config.http_port == 0 => return Ok(()),
        None => {
            let (started, serve) = Endpoint::new(wake)?;
            let cpulist = config.bio_cpulist.clone();
            threads::spawn("http", move || {
                affinity::bind_thread("bio-cpulist", &cpulist.display());
                serve();
            })?;
            endpoint.insert(started)
        }
    };
    endpoint.set_listeners(Vec::new())?;
    let listeners = listener::listen_at(&config.http_bind.0, config, config.http_port, std::net::TcpListener::from)?;
    for listener in &listeners {
        let scheme = if config.http_tls { "https" } else { "http" };
        log::notice(&format!("HTTP endpoint listening at {scheme}://{}/", listener.local_addr()?));
    }
    endpoint.set_listeners(listeners)
}

impl MainLoop {
    /// Publishes the server's state when that is due, and accepts the console's clients.
    #[inline(never)]
    pub(super) fn serve_http(&mut self) {
        let changes = self.changes.clone();
        let Some(endpoint) = &mut changes.borrow_mut().http else { return };
        let clients: Vec<PendingClient> = std::iter::from_fn(|| endpoint.poll_client()).collect();
        let server = &mut self.node.server;
        // Also publish when a console client connects, so that a login finds a user that was created just before it.
        if server.config.http_port != 0 && (endpoint.is_publish_due(server.now.mono) || !clients.is_empty()) {
            endpoint.publish(server, Tls { server: self.tls_http.clone(), client: self.tls_client.clone() });
        }
        for client in clients {
            self.accept_console_client(client);
        }
    }

    fn accept_console_client(&mut self, PendingClient { stream, addr, laddr, admission }: PendingClient) {
        let accepted = self.node.accept(NewConnection {
            addr: addr.to_string(),
            laddr: laddr.to_string(),
            fd: stream.as_raw_fd().into(),
            is_loopback: is_loopback(addr),
            ..NewConnection::default()
        });
        if let Ok((id, index)) = accepted {
            // Mark the client as TLS, so that redirections and CLUSTER NODES report the ports under which the console
            // knows the other nodes.
            if self.config().tls_cluster
                && let Some(client) = self.node.server.clients.at(index)
            {
                client.flags = client.flags.or(ClientFlags::TLS);
            }
            self.add_local(index, Connection::new(Socket::Unix(UnixStream::from_std(stream)), id));
        }
        // A send error means that the HTTP request has timed out. The new client's connection then reads an EOF.
        let _ = admission.send(accepted.map(drop));
    }
}
