//! The event loop and its sockets: poll, read and execute, write, accept. One iteration is a `turn`. Deliberately
//! absent: the meaning of the bytes (`node`). Called by `start`.

mod accept;
mod bus_auth;
mod clients;
pub(super) mod connection;
mod departed;
mod handshakes;
pub(super) mod http;
mod io_threads;
mod line;
mod links;
pub(super) mod listener;
mod syn_filter;
pub(super) mod zero_copy;

pub(super) use line::SharedLine;

use std::cell::RefCell;
use std::collections::VecDeque;
use std::io::{self, Read};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use mio::net::UnixStream;
use mio::{Events, Interest, Poll, Token};
use rustls::{ClientConfig, ServerConfig};

use crate::base::disk::reason;
use crate::base::{Account, Charge, MonoTime, SHRINK_INTERVAL_US, Table, log, shrink_slots};
use crate::config::Config;
use crate::jobs::JOBS;
use crate::node::{Node, ReadBatch, Turn, TurnStep};
use crate::state::{Action, Client, ClientFlags, ClientId, ClientIndex};

use super::freeing::Freeing;
use super::freeze::FreezeDetector;
use super::host::Changes;
use super::ping_responder::PingResponder;
use super::supervisor::Supervisor;
use super::{sys, tls};
use crate::clock::Clock;
use crate::state::proxy;
use crate::storage::decay_idle_arenas;
use connection::Connection;
use departed::Departed;
use io_threads::IoThreads;
use links::{FIRST_LINK, Links};
use listener::Listener;

/// Reads are batched until they exceed this many bytes. A larger batch is executed immediately, while it is still in
/// the CPU cache.
const GATHERED_BYTES: usize = 8 * 1024;
/// The most slices in one vectored write.
const SLICES: usize = 64;
/// The maximum number of bytes written to a client in one turn. Without a limit, a socket to a local client would
/// accept megabytes at a time.
const WRITTEN_PER_TURN: usize = 256 * 1024;
/// The maximum number of writes of `WRITTEN_PER_TURN` bytes to a client at shutdown. In practice, sockets fill up
/// before this limit.
const SHUTDOWN_WRITES_MAX: u32 = 64;
/// The delay before accepting is retried after a failure, in microseconds. Cron wakes the event loop by then at the
/// latest.
const ACCEPT_RETRY_US: u64 = 50_000;
/// Turns that take longer than this many microseconds are recorded with their cause.
const STALL_US: u64 = 1000;
/// The interval, in microseconds, at which the allocator's decay is advanced, which returns unused pages to the kernel.
const DECAY_US: u64 = 50_000;

const SIGNALS: Token = Token(usize::MAX);
const FIRST_LISTENER: usize = usize::MAX - 1000;

/// The event loop and all the state that it owns.
pub(super) struct MainLoop {
    node: Node,
    poll: Poll,
    clock: Clock,
    connections: Vec<Option<Connection>>,
    departed: Departed,
    changes: Rc<RefCell<Changes>>,
    /// The TLS configuration for new connections of clients, if TLS is in use.
    tls: Option<Arc<ServerConfig>>,
    /// The TLS configuration for connections to other servers, if TLS is in use.
    tls_client: Option<Arc<ClientConfig>>,
    /// Like `tls_client`, for a sentinel with `tls-verify-hostnames`.
    tls_named_client: Option<Arc<ClientConfig>>,
    /// The TLS configuration for incoming cluster bus links.
    tls_bus: Option<Arc<ServerConfig>>,
    tls_http: Option<Arc<ServerConfig>>,
    bus_auth: bus_auth::BusAuth,
    links: Links,
    ping_responder: Arc<PingResponder>,
    /// Set if the node has a proxy port.
    freeze_detector: Option<Arc<FreezeDetector>>,
    handshakes: handshakes::Handshakes,
    reload: Reload,
    tls_sessions: Vec<Arc<tls::SessionCache>>,
    /// When `trim_caches` is next due, on the monotonic clock.
    trim_at_us: u64,
    /// The memory of the tables and queues, as `shrink_tables` last measured it.
    table_charge: Option<Charge>,
    signals: UnixStream,
    freeing: Freeing,
    /// The read buffer for links, allocated on first use.
    read_buffer: Vec<u8>,
    /// Reads of clients that have not been executed yet. None only during their execution.
    gathered: Option<Box<ReadBatch>>,
    io: IoThreads,
    /// Connections with more input than fit into the buffer or could be executed in one turn, each with the time since
    /// when it has waited.
    unread: VecDeque<(ClientIndex, ClientId, MonoTime)>,
    /// The last turn whose time budget was used up by the `unread` queue. New events in that turn must not overtake the
    /// queue.
    last_spent_turn: u64,
    turns: u64,
    /// The last turn in which a client got more than `WRITTEN_PER_TURN`.
    last_long_write_turn: u64,
    /// Whether a listener has pending connections left because the per-turn limit on accepts was reached.
    unaccepted: bool,
    syn_filter: syn_filter::SynFilter,
    /// When accepting a waiting connection last failed, for example because no descriptors were left.
    accept_failed: Option<u64>,
    pool: Vec<Vec<u8>>,
    /// Whether a shutdown requested by a signal is in progress. Another SIGINT then terminates the process immediately.
    shutting_down: Arc<AtomicBool>,
    exit_code: Option<u8>,
}

impl MainLoop {
    /// Creates the loop with the listeners in `changes`. Jobs get the poll's waker. For each signal, `signals` yields a
    /// byte with its number.
    pub(super) fn new(
        poll: Poll,
        node: Node,
        clock: Clock,
        changes: Rc<RefCell<Changes>>,
        ping_responder: Arc<PingResponder>,
        signals: UnixStream,
        shutting_down: Arc<AtomicBool>,
    ) -> io::Result<MainLoop> {
        let freeing = Freeing::start(node.server.keyspace.garbage.counter(), node.server.config.bio_cpulist.clone())?;
        let has_proxy_port = node.server.config.proxy_port != 0 || node.server.config.tls_proxy_port != 0;
        let freeze_detector = if has_proxy_port { Some(FreezeDetector::start()?) } else { None };
        let mut this = MainLoop {
            bus_auth: bus_auth::BusAuth::new(&node.server.config),
            node,
            poll,
            clock,
            connections: Vec::new(),
            departed: Departed::default(),
            changes,
            tls: None,
            tls_client: None,
            tls_named_client: None,
            tls_bus: None,
            tls_http: None,
            links: Links::default(),
            ping_responder,
            freeze_detector,
            handshakes: Default::default(),
            reload: Reload::default(),
            tls_sessions: Vec::new(),
            trim_at_us: 0,
            table_charge: None,
            signals,
            freeing,
            read_buffer: Vec::new(),
            gathered: Some(Box::new(ReadBatch::new(GATHERED_BYTES))),
            io: IoThreads::default(),
            unread: VecDeque::new(),
            last_spent_turn: 0,
            turns: 0,
            last_long_write_turn: 0,
            unaccepted: false,
            syn_filter: Default::default(),
            accept_failed: None,
            pool: Vec::new(),
            shutting_down,
            exit_code: None,
        };
        this.poll.registry().register(&mut this.signals, SIGNALS, Interest::READABLE)?;
        this.apply_config_changes();
        Ok(this)
    }

    /// Begins to load the data files that an earlier process left.
    pub(super) fn load(&mut self) {
        self.node.load_at_start();
        self.apply_actions();
    }

    /// The current configuration.
    pub(super) fn config(&self) -> &Config {
        &self.node.server.config
    }

    /// Runs turns until the server shuts down, and returns the exit code of the process. Notifies the supervisor when
    /// clients can be served.
    pub(super) fn run(&mut self, supervisor: &Supervisor, mut huge_pages: super::huge_pages::HugePages) -> u8 {
        super::log_limit::start();
        super::file_calls::register_event_loop();
        let mut events = Events::with_capacity(1024);
        let mut is_ready = false;
        let mut decay_at = MonoTime(0);
        loop {
            if let Some(code) = self.exit_code {
                self.finish_io_threads();
                // The process exits without waiting for each key to be freed.
                self.node.server.keyspace.flush(None, true);
                self.freeing.send(self.node.take_garbage());
                return code;
            }
            if !is_ready && self.node.server.persistence.loading.is_none() && !self.node.server.shutdown.is_over {
                is_ready = true;
                supervisor.ready();
            }
            self.sync_ping_responder();
            let now = self.clock.now();
            let has_input = self.io.has_input() || self.gathered.as_ref().is_some_and(|batch| !batch.is_done());
            let must_continue = has_input
                || !self.unread.is_empty()
                || self.unaccepted
                || !self.departed.is_empty()
                || !self.handshakes.ready.is_empty()
                || self.has_links_to_read();
            let wait = if must_continue { 0 } else { self.node.sleep_us(now.mono) };
            // epoll has millisecond resolution. mio rounds the timeout up, so a short wait never turns into a busy
            // loop.
            if let Err(error) = self.poll.poll(&mut events, Some(Duration::from_micros(wait)))
                && error.kind() != io::ErrorKind::Interrupted
            {
                log::warning(&format!("poll failed: {}", reason(&error)));
            }
            self.ping_responder.turn(true);
            let turn_us = self.turn(&events);
            self.ping_responder.turn(false);
            huge_pages.handle_turn(&self.node.server, turn_us);
            if now.mono >= decay_at {
                decay_at = now.mono.plus_us(DECAY_US);
                decay_idle_arenas();
            }
        }
    }

    /// Runs one turn, and returns its duration in microseconds.
    fn turn(&mut self, events: &Events) -> u64 {
        let start = self.clock.now();
        self.turns += 1;
        self.node.begin_turn(start);
        self.report_freeze();
        // Reading the thread's CPU time is a system call, so it is done only while a snapshot or rewrite runs.
        let worked = self.node.server.persistence.running.as_ref().and_then(|_| sys::thread_cpu_us());
        let mut phases = Phases { clock: self.clock.clone(), last: start.mono.0, worst: ("", 0), worked };
        let mut accepts = std::mem::take(&mut self.unaccepted);
        accepts |= self.accept_failed.is_some_and(|at| start.mono.0 >= at + ACCEPT_RETRY_US);
        // Connections that have been waiting since the last turn are read first.
        self.read_pending();
        for event in events {
            match event.token() {
                SIGNALS => self.handle_signals(),
                // The wake-up needs no work here: every turn checks the results of jobs.
                JOBS => {}
                Token(number) if number >= FIRST_LISTENER => accepts = true,
                Token(number) if number >= FIRST_LINK => self.handle_link_event(number - FIRST_LINK, event),
                Token(token) => self.handle_event(ClientIndex(token as u32), event),
            }
        }
        if !self.node.seems_turn_spent() {
            self.execute_gathered();
        }
        self.receive_from_io_threads();
        self.take_resolved();
        self.read_links();
        let unread_since = self.unread.front().map(|&(.., since)| since);
        self.node.set_unread_since(match self.io.is_active() {
            true => unread_since.into_iter().chain(self.io.unread_since(&self.clock)).min(),
            false => unread_since,
        });
        let mut turn = Turn::default();
        while let Some(step) = turn.next(&mut self.node, &mut |name| phases.end(name)) {
            match step {
                TurnStep::Write => {
                    self.write_pending();
                    self.submit_to_io_threads();
                }
                TurnStep::Act => self.apply_actions(),
                TurnStep::Ended(name) => {
                    phases.end(name);
                    // Process the messages that peers sent during a long command before checking for timeouts, and
                    // treat them as just received.
                    if name == "command" && self.ping_responder.has_acted() {
                        self.node.server.catch_up_clocks();
                        self.sync_ping_responder();
                        self.read_links();
                    }
                }
            }
        }
        self.resume_reading();
        if !self.departed.is_empty() {
            // Waiting requests are more urgent than sockets whose peers have gone.
            let per_turn = if self.unread.is_empty() { departed::CLOSED_PER_TURN } else { 1 };
            self.departed.close_slice(per_turn * crate::time_share::stretch(&self.node.server) as usize);
            phases.end("accept");
        }
        // Accept new connections only after established clients have been served.
        if accepts {
            self.accept(start.mono.0);
            phases.end("accept");
        }
        if !self.handshakes.ready.is_empty() {
            self.advance_handshakes(start.mono.0);
            phases.end("accept");
        }
        let garbage = self.node.take_garbage();
        if !garbage.is_empty() {
            self.freeing.send(garbage);
        }
        self.apply_config_changes();
        if self.changes.borrow().http.is_some() {
            self.serve_http();
            phases.end("http");
        }
        self.close_timed_out_handshakes(start.mono.0);
        self.abort_timed_out_connects(start.mono.0);
        self.reload_tls(start.mono.0);
        if start.mono.0 >= self.trim_at_us {
            self.trim_caches(start.mono.0);
        }
        if self.node.server.cluster.is_some() {
            self.apply_bus_policy(start.mono.0);
        }
        self.submit_to_io_threads();
        let us = phases.last - start.mono.0;
        self.finish_turn(us, phases);
        us
    }

    /// Notifies the proxy if the process has been frozen. Called before requests execute, also within a turn.
    #[inline]
    fn report_freeze(&mut self) {
        if self.freeze_detector.as_ref().is_some_and(|detector| detector.take_freeze()) {
            proxy::handle_freeze(&mut self.node.server.proxy);
        }
    }

    fn finish_turn(&mut self, us: u64, phases: Phases) {
        let server = &mut self.node.server;
        server.stats.eventloop_duration_sum_us += us;
        server.stats.eventloop_duration_max_us = server.stats.eventloop_duration_max_us.max(us);
        if us >= STALL_US {
            let worked = phases.worked.and_then(|before| Some(sys::thread_cpu_us()?.saturating_sub(before)));
            server.stats.stalls.record(phases.worst.0, us, worked);
            server.metrics.note_latency(&server.config, server.now, "event-loop", us / 1000);
            let period = server.config.watchdog_period.max(0) as u64;
            if period > 0 && us / 1000 >= period {
                log::warning(&format!("Event loop blocked for {} ms: {}", us / 1000, phases.worst.0));
            }
        }
        if server.shutdown.requested.take().is_some() {
            self.shut_down();
        } else if server.shutdown.signaled.is_none() && server.shutdown.wait.is_none() {
            self.shutting_down.store(false, Ordering::Relaxed);
        }
    }

    fn apply_actions(&mut self) {
        for action in self.node.take_actions() {
            match action {
                Action::Close { client, flush } => {
                    let Some(index) = self.node.server.clients.index_of(client) else { continue };
                    if self.node.server.clients.at(index).is_some_and(|client| client.flags.has(ClientFlags::DETACHED))
                    {
                        self.node.disconnect(client);
                        continue;
                    }
                    if flush && self.flush_and_close_remote(index, client) {
                        continue;
                    }
                    let has_output = |client: &mut Client| !client.out.is_empty();
                    let owes = |connection: &Connection| connection.socket.wants_write();
                    let waits = self.node.server.clients.at(index).is_some_and(has_output)
                        || self.connections.get(index.as_usize()).and_then(Option::as_ref).is_some_and(owes);
                    if !flush || !waits {
                        self.close(index, client);
                    } else if let Some(Some(connection)) = self.connections.get_mut(index.as_usize()) {
                        connection.closing = true;
                        self.write(index);
                    }
                }
                Action::Exit { code } => self.exit_code = Some(code),
                Action::Connect { link, host, port, is_tls } => self.connect_link(link, &host, port, is_tls),
                Action::Send { link, bytes } => self.send_on_link(link, bytes),
                Action::CloseLink { link, flush } => self.close_link(link, flush),
            }
        }
    }

    /// Installs the listeners and the TLS configuration that CONFIG SET has created.
    fn apply_config_changes(&mut self) {
        let mut changes = self.changes.borrow_mut();
        if let Some(made) = changes.tls.take() {
            self.tls = Some(made.server);
            self.tls_client = Some(made.client);
            self.tls_named_client = Some(made.named_client);
            self.tls_bus = Some(made.bus);
            self.tls_http = Some(made.http);
            replace_session_caches(&mut self.tls_sessions, made.session_caches);
            self.node.server.certificates = made.certificates;
            self.reload.times = made.times;
        }
        if !std::mem::take(&mut changes.has_new_listeners) {
            return;
        }
        for (index, listener) in changes.listeners.iter_mut().enumerate() {
            // An error is ignored: deregistering fails for new listeners, which the poll does not know yet.
            let _ = self.poll.registry().deregister(listener.source());
            let token = Token(FIRST_LISTENER + index);
            if let Err(error) = self.poll.registry().register(listener.source(), token, Interest::READABLE) {
                log::warning(&format!("Listening: {}", reason(&error)));
            }
        }
        self.unaccepted = true;
    }

    /// Frees the expired or unused content of the caches that belong to the process, and summarizes suppressed log lines.
    #[cold]
    fn trim_caches(&mut self, now_us: u64) {
        self.trim_at_us = now_us + SHRINK_INTERVAL_US;
        self.shrink_tables();
        sys::free_unused_templates();
        super::log_limit::log_due_summaries();
        for cache in &self.tls_sessions {
            cache.maintain(crate::state::tls_session_bytes_max(&self.node.server));
        }
    }

    /// Releases the unused capacity of the tables and queues, and charges the rest as working memory.
    fn shrink_tables(&mut self) {
        let bytes = shrink_slots(&mut self.connections)
            + self.unread.shrink_if_sparse()
            + self.gathered.as_deref_mut().map_or(0, crate::node::ReadBatch::shrink_lists)
            + self.handshakes.shrink_queues()
            + self.links.shrink_tables()
            + self.io.shrink_table();
        self.table_charge = Some(self.node.server.keyspace.ledger().charge(Account::Connections, bytes));
    }

    /// Reads the TLS files again if `tls-auto-reload-interval` has passed and the files have changed.
    fn reload_tls(&mut self, now: u64) {
        let config = &self.node.server.config;
        let interval = u64::try_from(config.tls_auto_reload_interval).unwrap_or(0) * 1_000_000;
        if interval == 0 || self.tls.is_none() || now < self.reload.last + interval {
            return;
        }
        self.reload.last = now;
        let times = tls::file_times(config);
        if times == self.reload.times {
            return;
        }
        self.reload.times = times;
        match tls::configure(config) {
            Ok(Some(made)) => {
                self.tls = Some(made.server);
                self.tls_client = Some(made.client);
                self.tls_named_client = Some(made.named_client);
                self.tls_bus = Some(made.bus);
                self.tls_http = Some(made.http);
                replace_session_caches(&mut self.tls_sessions, made.session_caches);
                self.node.server.certificates = made.certificates;
                log::notice("TLS files changed; reloaded them.");
            }
            Ok(None) => {}
            Err(_) => log::warning("TLS files changed but cannot be loaded; keeping the previous configuration."),
        }
    }

    fn handle_signals(&mut self) {
        let mut bytes = [0; 16];
        while let Ok(count @ 1..) = self.signals.read(&mut bytes) {
            for &signal in &bytes[..count] {
                let name = if i32::from(signal) == libc::SIGINT { "SIGINT" } else { "SIGTERM" };
                log::warning(&format!("Received {name} scheduling shutdown..."));
                // A turn that ended after the signal's thread had set this flag has cleared it.
                self.shutting_down.store(true, Ordering::Relaxed);
                self.node.shut_down_by_signal(i32::from(signal) == libc::SIGINT);
            }
        }
    }

    fn shut_down(&mut self) {
        super::log_limit::log_final_summaries();
        let config = &self.node.server.config;
        if !config.pidfile.is_empty() {
            log::notice("Removing the pid file.");
            // The file may already have been removed.
            let _ = std::fs::remove_file(config.pidfile.display().as_ref());
        }
        // Listeners are closed first: a client whose connection closes may reconnect immediately, and must be refused.
        // Closing a listener deregisters it.
        let listeners = std::mem::take(&mut self.changes.borrow_mut().listeners);
        for listener in listeners {
            if let Listener::Unix(_, path) = &listener {
                log::notice("Removing the unix socket file.");
                let _ = std::fs::remove_file(path);
            }
        }
        self.write_pending();
        // Send the buffered replies, as far as the sockets accept them.
        for id in self.node.server.clients.ids() {
            let Some(index) = self.node.server.clients.index_of(id) else { continue };
            let mut left = SHUTDOWN_WRITES_MAX;
            while left > 0 && self.write(index) {
                left -= 1;
            }
            if let Some(Some(connection)) = self.connections.get_mut(index.as_usize()) {
                connection.send_close_notify();
            }
        }
        super::audit_log::finish(&self.node.server);
        log::warning("Russet is now ready to exit, bye bye...");
        self.exit_code = Some(0);
    }
}

fn replace_session_caches(caches: &mut Vec<Arc<tls::SessionCache>>, new: Vec<Arc<tls::SessionCache>>) {
    for cache in caches.iter() {
        cache.close();
    }
    *caches = new;
}

/// When the TLS files were last checked, and their modification times then.
#[derive(Default)]
struct Reload {
    last: u64,
    times: Vec<Option<SystemTime>>,
}

/// Measures the phases of a turn, to report the phase that took longest.
struct Phases {
    clock: Clock,
    last: u64,
    worst: (&'static str, u64),
    /// The thread's CPU time at the beginning of the turn, if it is measured.
    worked: Option<u64>,
}

impl Phases {
    fn end(&mut self, name: &'static str) {
        let now = self.clock.mono_us();
        if now - self.last > self.worst.1 {
            self.worst = (name, now - self.last);
        }
        self.last = now;
    }
}
