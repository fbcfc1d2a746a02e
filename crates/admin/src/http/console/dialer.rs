//! Opens a session's connections: a socket pair to this node, TCP or TLS to the other members of its cluster.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use rustls::pki_types::ServerName;
use tokio::net::{TcpStream, UnixStream};
use tokio::sync::oneshot;
use tokio_rustls::TlsConnector;

use crate::address::Address;
use crate::base::disk::reason;
use crate::client::Connector;
use crate::connection::{Connection, Stream};
use crate::http::access::Caller;
use crate::http::state::State;
use crate::http::{PendingClient, Shared, lock};
use crate::state::client::CONSOLE_CLIENT_NAME;
use crate::{Error, ErrorKind, Fault, Result};

pub(super) const TIMEOUT: Duration = Duration::from_secs(3);
pub(super) const REPLY_BYTES_MAX: usize = 8 << 20;

/// The maximum number of connections to nodes, for all sessions together.
pub(in crate::http) fn links_max(nodes: usize) -> usize {
    32 + 4 * nodes
}

#[derive(Clone)]
pub(super) struct Dialer {
    pub(super) shared: Arc<Shared>,
    pub(super) caller: Caller,
    pub(super) user: String,
    /// The user's password. Empty if the user has none.
    pub(super) password: String,
}

pub(super) enum Target {
    Myself,
    Peer(Address),
}

impl Dialer {
    /// Whether this session may connect to other nodes. A session with a password may do so only if the cluster bus is
    /// authenticated. Otherwise anyone could join the cluster and would then receive the password.
    pub(super) fn may_contact_peers(&self, state: &State) -> bool {
        self.password.is_empty() || state.policy.is_bus_authenticated
    }

    /// Resolves an address from the browser or from a reply to a known cluster member. The address is never dialed as
    /// given.
    pub(super) fn resolve(&self, address: &Address) -> Result<Target> {
        let state = self.shared.state();
        let (kind, cause) = match state.find_member(address) {
            None => (ErrorKind::Denied, "not a member of this cluster"),
            Some(0) if state.blocked_for() > TIMEOUT => {
                (ErrorKind::Connection(Fault::Other), "the event loop is blocked")
            }
            Some(0) => return Ok(Target::Myself),
            Some(_) if !self.may_contact_peers(&state) => {
                (ErrorKind::Denied, "not contacted, because the cluster bus is not authenticated")
            }
            // Do not connect to a node without a bus link: it may be dead, and another process may have taken its port.
            Some(index) if !state.members[index].is_linked => {
                (ErrorKind::Connection(Fault::Other), "no response on the cluster bus")
            }
            Some(index) => return Ok(Target::Peer(state.members[index].internal_address.clone())),
        };
        Err(Error::new(kind, format!("{address}: {cause}")))
    }

    fn reserve_link(&self) -> Option<Arc<()>> {
        let console = &self.shared.console;
        let is_available = || Arc::strong_count(&console.links) <= links_max(self.shared.state().members.len());
        if !is_available() {
            lock(&console.sessions).close_idle_links(Instant::now(), Duration::ZERO);
        }
        is_available().then(|| console.links.clone())
    }

    async fn open(&self, target: Target) -> io::Result<Box<dyn Stream>> {
        let Target::Peer(address) = target else { return self.open_local().await };
        let stream = TcpStream::connect((address.host.as_str(), address.port)).await?;
        stream.set_nodelay(true)?;
        let state = self.shared.state();
        if !state.policy.tls_cluster {
            return Ok(Box::new(stream));
        }
        let tls = TlsConnector::from(state.tls.client.clone().ok_or(io::ErrorKind::Unsupported)?);
        Ok(Box::new(tls.connect(ServerName::from(stream.peer_addr()?.ip()), stream).await?))
    }

    async fn open_local(&self) -> io::Result<Box<dyn Stream>> {
        let (near, far) = UnixStream::pair()?;
        let (admission, admitted) = oneshot::channel();
        let client =
            PendingClient { stream: far.into_std()?, addr: self.caller.addr, laddr: self.caller.laddr, admission };
        self.shared.pending_clients.try_send(client).map_err(|_| io::Error::other("the event loop is busy"))?;
        (self.shared.wake)();
        admitted
            .await
            .map_err(io::Error::other)?
            .map_err(|line| io::Error::other(line.trim_matches(['-', '\r', '\n'])))?;
        Ok(Box::new(near))
    }
}

impl Connector for Dialer {
    fn connect<'a>(&'a self, address: &'a Address) -> BoxFuture<'a, Result<Connection>> {
        Box::pin(async move {
            let failure = |cause: &str| Error::new(ErrorKind::Connection(Fault::Other), format!("{address}: {cause}"));
            let target = self.resolve(address)?;
            let reservation = self.reserve_link().ok_or_else(|| failure("the console has too many connections"))?;
            let opened = tokio::time::timeout(TIMEOUT, self.open(target)).await.map_err(|_| failure("no response"))?;
            let mut connection =
                Connection::new(address.clone(), opened.map_err(|error| failure(&reason(&error)))?, TIMEOUT);
            connection.reservation = Some(reservation);
            connection.reply_bytes_max = REPLY_BYTES_MAX;
            // Authenticate even without a password, because this node's certificate may have logged the connection in
            // as another user.
            let hello = ["HELLO", "2", "AUTH", &self.user, &self.password, "SETNAME", CONSOLE_CLIENT_NAME];
            connection.call(&hello).await?;
            Ok(connection)
        })
    }
}
