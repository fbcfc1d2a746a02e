//! The HTTP endpoint: Prometheus metrics, health probes and the web console. It runs on its own thread and reads what
//! the event loop has published, so it responds while the loop is blocked. See docs/internals/http.md.
//! Deliberately absent: binding sockets and starting the thread. Called by `reactor`.

mod access;
mod connections;
mod console;
mod message;
mod prometheus;
mod routes;
mod state;
mod throttle;
mod timeline;

use std::io;
use std::net::SocketAddr;
use std::os::unix::net::UnixStream;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::runtime::{Builder, Handle};
use tokio::sync::{mpsc, oneshot, watch};

use crate::base::MonoTime;
use crate::base::job::Wake;
use crate::state::Server;
use connections::Listeners;
use state::State;
pub use state::Tls;

const PUBLISH_INTERVAL_US: u64 = 100_000;
const PENDING_CLIENTS_MAX: usize = 32;
/// File descriptors reserved for the listeners, the runtime itself, and connections that are being closed.
const SPARE_DESCRIPTORS: usize = 24;

/// The event loop's handle to the endpoint.
pub struct Endpoint {
    shared: Arc<Shared>,
    runtime: Handle,
    pending_clients: mpsc::Receiver<PendingClient>,
    next_publish: MonoTime,
}

/// A connection from the console to its own node, which the event loop accepts like any client.
pub struct PendingClient {
    pub stream: UnixStream,
    /// The browser's address.
    pub addr: SocketAddr,
    pub laddr: SocketAddr,
    /// Reports to the console whether the client was admitted. A refusal carries the error line.
    pub admission: oneshot::Sender<Result<(), String>>,
}

struct Shared {
    /// The published server state. None until the event loop's first turn.
    state: watch::Sender<Option<Arc<State>>>,
    listeners: Listeners,
    pending_clients: mpsc::Sender<PendingClient>,
    wake: Wake,
    login_throttle: Mutex<throttle::Throttle>,
    /// A separate login throttle for scrapers, so that a scraper with an old password does not lock operators out.
    scrape_throttle: Mutex<throttle::Throttle>,
    console: console::Console,
}

impl Endpoint {
    /// Creates the endpoint, and the function that its thread must run. `wake` wakes the event loop.
    ///
    /// The function is boxed, because the caller's crate would otherwise compile the whole HTTP server.
    pub fn new(wake: Wake) -> io::Result<(Endpoint, Box<dyn FnOnce() + Send>)> {
        let runtime = Builder::new_current_thread().enable_all().max_blocking_threads(2).build()?;
        let (sender, pending_clients) = mpsc::channel(PENDING_CLIENTS_MAX);
        let shared = Arc::new(Shared {
            state: watch::Sender::new(None),
            listeners: Listeners::default(),
            pending_clients: sender,
            wake,
            login_throttle: Mutex::default(),
            scrape_throttle: Mutex::default(),
            console: console::Console::default(),
        });
        runtime.spawn(restart_after_panics(shared.clone(), console::expire_sessions));
        let serve = restart_after_panics(shared.clone(), connections::accept_forever);
        let endpoint =
            Endpoint { shared, runtime: runtime.handle().clone(), pending_clients, next_publish: MonoTime(0) };
        Ok((endpoint, Box::new(move || runtime.block_on(serve))))
    }

    /// Closes the previous listeners and their connections. The ports are free when this returns.
    pub fn set_listeners(&mut self, listeners: Vec<std::net::TcpListener>) -> io::Result<()> {
        let _context = self.runtime.enter();
        self.next_publish = MonoTime(0);
        self.shared.listeners.replace(listeners)
    }

    pub fn poll_client(&mut self) -> Option<PendingClient> {
        self.pending_clients.try_recv().ok()
    }

    pub fn is_publish_due(&self, now: MonoTime) -> bool {
        now >= self.next_publish
    }

    /// Publishes a copy of the server state for HTTP requests to read.
    pub fn publish(&mut self, server: &mut Server, tls: Tls) {
        self.next_publish = MonoTime(server.now.mono.0 + PUBLISH_INTERVAL_US);
        let previous = self.shared.state.borrow().clone();
        self.shared.state.send_replace(Some(Arc::new(State::capture(server, tls, previous.as_deref()))));
    }
}

impl Shared {
    fn state(&self) -> Arc<State> {
        self.state.borrow().clone().expect("connections are accepted only after the first publication")
    }
}

/// The most file descriptors that the endpoint uses.
pub fn descriptors_max(server: &Server) -> usize {
    if server.config.http_port == 0 {
        return 0;
    }
    let nodes = server.cluster.as_ref().map_or(1, |cluster| cluster.nodes().len());
    connections::CONNECTIONS_MAX + console::links_max(nodes) + SPARE_DESCRIPTORS
}

/// Runs a permanent task, and replaces it a second after each panic.
async fn restart_after_panics<F: Future<Output = ()> + Send + 'static>(
    shared: Arc<Shared>,
    task: fn(Arc<Shared>) -> F,
) {
    while tokio::spawn(task(shared.clone())).await.is_err() {
        tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
