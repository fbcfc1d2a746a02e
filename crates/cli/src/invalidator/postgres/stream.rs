//! A replication stream, with the tasks that read it, confirm positions, and watch the read replicas.

use std::cell::{Cell, RefCell};
use std::convert::Infallible;
use std::rc::Rc;
use std::time::Duration;

use bytes::Buf;
use postgres_protocol::escape::{escape_identifier, escape_literal};
use postgres_protocol::message::backend::Message;
use postgres_protocol::message::frontend::CopyData;
use russet_invalidator::Engine;
use russet_invalidator::postgres::{
    Catalog, Follower, Obstacle, Server, Snapshot, Stop, Visibility, format_position, status_update,
};
use russet_invalidator::source::{Cause, Changes, Position, Stream};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

use super::connection::Connection;
use super::control::Control;
use super::login::Mode;
use super::replica::Replica;
use crate::admin::{Error, ErrorKind, Result};
use crate::daemon_log as log;
use crate::invalidator::driver::{Driver, Task};

/// SQLSTATE of a slot that another connection still holds.
const OBJECT_IN_USE: &str = "55006";
/// Each status update requests a keepalive, but the server may not answer while it decodes a large transaction.
const SILENCE_MAX: Duration = Duration::from_secs(60);
const STATUS_INTERVAL: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const RECONNECT_INTERVAL: Duration = Duration::from_secs(1);
/// The server sends each row by itself. After a read of less than `BATCH_BYTES`, a pause lets rows accumulate, which
/// saves system calls here and in the cache.
const BATCH_PAUSE: Duration = Duration::from_millis(1);
const BATCH_BYTES: usize = 64 << 10;
/// The longest pause between two questions about a transaction that is not visible yet.
const BACKOFF_MAX: Duration = Duration::from_millis(50);
const SETTLING_NOTICE_INTERVAL: Duration = Duration::from_secs(10);

/// Dropping the reader closes the stream.
pub(super) struct Reader {
    shared: Rc<Shared>,
    _tasks: Vec<Task<()>>,
}

pub(super) struct Ending {
    pub(super) error: Error,
    /// Would a replay meet the same error?
    pub(super) is_undecodable: bool,
}

struct Shared {
    driver: Rc<Driver>,
    stream: Stream,
    follower: RefCell<Follower>,
    wants_snapshot: Cell<bool>,
    /// For each read replica, wakes its task.
    replica_requests: Vec<Notify>,
    /// Signals a new snapshot, or a replica's new position.
    observed: Notify,
    settling_notice_at: Cell<Instant>,
    ending: RefCell<Option<Ending>>,
}

impl Reader {
    /// None while a previous stream still holds the slot.
    pub(super) async fn open(
        driver: &Rc<Driver>,
        control: &mut Control,
        catalog: &Catalog,
        stream: Stream,
    ) -> Result<Option<Reader>> {
        let setup = &driver.setup;
        let mut visibility = Visibility::new(driver.now(), setup.replicas.len());
        let (present, xid) = control.fix_start().await?;
        if stream.must_settle {
            visibility.settle_after(xid);
        }
        let from = stream.from.unwrap_or(present);
        let mut connection = setup.database.connect(control.host(), Mode::Replication).await?;
        let publication = escape_literal(&escape_identifier(&setup.settings.publication));
        let command = format!(
            "START_REPLICATION SLOT {} LOGICAL {} (proto_version '1', publication_names {publication})",
            escape_identifier(&setup.settings.name),
            format_position(from),
        );
        match connection.query(&command).await {
            Err(error) if error.code() == OBJECT_IN_USE => return Ok(None),
            started => started?,
        };
        // The server silently skips to the slot's position, and a load balancer may have chosen another server.
        let slot = control.probe().await?.server.slot;
        if !slot.is_some_and(|slot| slot.active_pid == Some(connection.pid) && slot.confirmed() <= Some(from)) {
            return Err(connection.failure("the slot has been advanced or replaced by another program"));
        }
        connection.timeout = SILENCE_MAX;
        let shared = Rc::new(Shared {
            driver: driver.clone(),
            stream,
            follower: RefCell::new(Follower::new(&setup.settings.rules, catalog, visibility, from)),
            wants_snapshot: Cell::new(false),
            replica_requests: setup.replicas.iter().map(|_| Notify::new()).collect(),
            observed: Notify::new(),
            settling_notice_at: Cell::new(Instant::now() + SETTLING_NOTICE_INTERVAL),
            ending: RefCell::new(None),
        });
        let (reader, writer) = connection.split();
        let mut tasks = vec![Task::spawn(shared.clone().read(reader)), Task::spawn(shared.clone().confirm(writer))];
        for index in 0..setup.replicas.len() {
            tasks.push(Task::spawn(shared.clone().watch_replica(index, control.server.clone())));
        }
        Ok(Some(Reader { shared, _tasks: tasks }))
    }

    pub(super) fn stream(&self) -> Stream {
        self.shared.stream
    }

    pub(super) fn ending(&mut self) -> Option<Ending> {
        self.shared.ending.take()
    }

    pub(super) fn take_snapshot_request(&self) -> bool {
        self.shared.wants_snapshot.take()
    }

    pub(super) fn handle_snapshot(&self, snapshot: Snapshot) {
        self.shared.follower.borrow_mut().visibility.handle_snapshot(snapshot);
        self.shared.observed.notify_one();
    }

    pub(super) fn handle_inspection(&self, snapshot: Snapshot, end_of_log: Position) {
        let shared = &self.shared;
        shared.follower.borrow_mut().visibility.handle_inspection(snapshot, end_of_log);
        shared.deliver(Changes::default());
        if let Some(xid) = shared.follower.borrow().visibility.awaited_xid()
            && Instant::now() >= shared.settling_notice_at.get()
        {
            shared.settling_notice_at.set(Instant::now() + SETTLING_NOTICE_INTERVAL);
            log::limited(&format!("The purge waits for transaction {xid}; see pg_stat_activity and pg_prepared_xacts"));
        }
    }
}

impl Shared {
    fn deliver(&self, mut changes: Changes) {
        self.follower.borrow_mut().report(self.driver.now(), &mut changes);
        self.driver.handle(|engine, now| engine.handle_changes(now, self.stream, changes));
    }

    fn end(&self, ending: Ending) {
        self.ending.borrow_mut().get_or_insert(ending);
        self.driver.source_has_work.notify_one();
    }

    async fn read(self: Rc<Self>, mut connection: Connection) {
        let Err(error) = self.decode(&mut connection).await;
        self.end(Ending { is_undecodable: !error.is_transient(), error });
    }

    async fn decode(&self, connection: &mut Connection) -> Result<Infallible> {
        let mut backoff = Duration::ZERO;
        let mut next_read_at = Instant::now();
        loop {
            while !self.driver.engine.borrow().accepts_keys() {
                self.driver.accepts_keys.notified().await;
            }
            let mut changes = Changes::default();
            let mut input = &connection.input[..];
            let stop = self.follower.borrow_mut().consume(self.driver.now(), &mut input, &mut changes);
            let consumed = connection.input.len() - input.len();
            connection.input.advance(consumed);
            self.deliver(changes);
            if consumed > 0 {
                backoff = Duration::ZERO;
            }
            match stop.map_err(|error| Error::new(ErrorKind::Other, format!("cannot decode the log: {error}")))? {
                Stop::NeedsInput => {
                    if Instant::now() < next_read_at {
                        tokio::time::sleep_until(next_read_at).await;
                    }
                    if connection.fill().await? < BATCH_BYTES {
                        next_read_at = Instant::now() + BATCH_PAUSE;
                    }
                }
                Stop::Blocked(obstacle) => {
                    if !backoff.is_zero() {
                        sleep(backoff).await;
                    }
                    backoff = (2 * backoff).clamp(BATCH_PAUSE, BACKOFF_MAX);
                    self.observe(obstacle).await;
                }
                Stop::OtherMessage => match connection.message().await? {
                    Some(Message::NoticeResponse(_) | Message::ParameterStatus(_)) => {}
                    Some(Message::ErrorResponse(body)) => return Err(connection.server_error(&body)),
                    _ => return Err(connection.failure("the database has ended the stream")),
                },
            }
        }
    }

    /// Asks the server that cannot see a transaction again. A dead replica never answers, hence the timeout.
    async fn observe(&self, obstacle: Obstacle) {
        match obstacle {
            Obstacle::Primary => {
                self.wants_snapshot.set(true);
                self.driver.source_has_work.notify_one();
            }
            Obstacle::Replica(index) => self.replica_requests[index].notify_one(),
        }
        let _ = timeout(POLL_INTERVAL, self.observed.notified()).await;
    }

    /// This continues while reading pauses, so that the server keeps the stream open.
    async fn confirm(self: Rc<Self>, mut connection: Connection) {
        loop {
            let update = status_update(self.driver.engine.borrow().confirmed());
            let sent = connection.send(|out| CopyData::new(&update[..]).map(|message| message.write(out))).await;
            if let Err(error) = sent {
                self.end(Ending { error, is_undecodable: false });
                return;
            }
            sleep(STATUS_INTERVAL).await;
        }
    }

    async fn watch_replica(self: Rc<Self>, index: usize, primary: Server) {
        loop {
            let error = match Replica::open(&self.driver.setup.replicas[index], &primary).await {
                Ok(mut replica) => {
                    let Err(error) = self.poll_replica(index, &mut replica).await;
                    // After a crash, a standby serves reads before it has replayed all that it had.
                    if replica.is_standby && error.is_connection_failure() {
                        self.driver.handle(|engine, now| engine.handle_purge_request(now, Cause::ReplicaLost));
                    }
                    error
                }
                Err(error) => error,
            };
            log::limited(&format!("The checkpoints wait for a read replica: {error}"));
            sleep(RECONNECT_INTERVAL).await;
        }
    }

    async fn poll_replica(&self, index: usize, replica: &mut Replica) -> Result<Infallible> {
        loop {
            let replayed = replica.replayed().await?;
            self.follower.borrow_mut().visibility.handle_replica(self.driver.now(), index, replayed);
            self.observed.notify_one();
            self.deliver(Changes::default());
            if self.follower.borrow().visibility.needs_replay() {
                log::line("A read replica has caught up");
                self.driver.handle(Engine::handle_replay_request);
                // The engine replaces this stream.
                return std::future::pending().await;
            }
            if self.follower.borrow().visibility.is_left_behind(index) {
                log::limited(&format!("Deleting without the stalled read replica {}", replica.host()));
            }
            let _ = timeout(POLL_INTERVAL, self.replica_requests[index].notified()).await;
        }
    }
}
