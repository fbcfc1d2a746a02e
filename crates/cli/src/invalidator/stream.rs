//! A stream of the log, with the tasks that read it and watch the read replicas.

use std::cell::{Cell, RefCell};
use std::convert::Infallible;
use std::rc::Rc;
use std::time::Duration;

use russet_invalidator::Engine;
use russet_invalidator::follower::{Follower, Obstacle, Stop};
use russet_invalidator::source::{Cause, Changes, Position, Stream};
use tokio::sync::Notify;
use tokio::task::yield_now;
use tokio::time::{Instant, sleep, timeout};

use super::database::{Log, Primary, Replica, Snapshot, Started};
use super::driver::{Driver, Task};
use crate::admin::{Error, Result};
use crate::daemon_log as log;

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
pub(super) struct Reader<P: Primary> {
    shared: Rc<Shared<P>>,
    _tasks: Vec<Task<()>>,
}

pub(super) struct Ending {
    pub(super) error: Error,
    /// Would a replay meet the same error?
    pub(super) is_undecodable: bool,
}

struct Shared<P: Primary> {
    driver: Rc<Driver>,
    stream: Stream,
    follower: RefCell<P::Follower>,
    /// Does the follower wait for an answer of the primary?
    has_request: Cell<bool>,
    /// For each read replica, wakes its task.
    replica_requests: Vec<Notify>,
    /// Signals a new snapshot, or a replica's new position.
    observed: Notify,
    settling_notice_at: Cell<Instant>,
    ending: RefCell<Option<Ending>>,
}

impl<P: Primary> Reader<P> {
    /// None if the stream cannot start yet.
    pub(super) async fn open(
        driver: &Rc<Driver>,
        primary: &mut P,
        catalog: &P::Catalog,
        stream: Stream,
    ) -> Result<Option<Reader<P>>> {
        let setup = &driver.setup;
        let Some(Started { follower, log, confirmations }) = primary.start(driver, catalog, stream).await? else {
            return Ok(None);
        };
        let shared = Rc::new(Shared {
            driver: driver.clone(),
            stream,
            follower: RefCell::new(follower),
            has_request: Cell::new(false),
            replica_requests: setup.replicas.iter().map(|_| Notify::new()).collect(),
            observed: Notify::new(),
            settling_notice_at: Cell::new(Instant::now() + SETTLING_NOTICE_INTERVAL),
            ending: RefCell::new(None),
        });
        let mut tasks = vec![Task::spawn(shared.clone().read(log))];
        if let Some(confirmations) = confirmations {
            let shared = shared.clone();
            tasks.push(Task::spawn(
                async move { shared.end(Ending { error: confirmations.await, is_undecodable: false }) },
            ));
        }
        for index in 0..setup.replicas.len() {
            tasks.push(Task::spawn(shared.clone().watch_replica(index, primary.lineage())));
        }
        Ok(Some(Reader { shared, _tasks: tasks }))
    }

    pub(super) fn stream(&self) -> Stream {
        self.shared.stream
    }

    pub(super) fn ending(&mut self) -> Option<Ending> {
        self.shared.ending.take()
    }

    pub(super) fn take_request(&self) -> bool {
        self.shared.has_request.take()
    }

    pub(super) async fn consult(&self, primary: &mut P) -> Result<()> {
        primary.consult(&self.shared.follower).await?;
        self.shared.observed.notify_one();
        Ok(())
    }

    pub(super) fn handle_inspection(&self, snapshot: Snapshot<P>, end_of_log: Position) {
        let shared = &self.shared;
        shared.follower.borrow_mut().handle_inspection(snapshot, end_of_log);
        shared.deliver(Changes::default());
        if let Some(transaction) = shared.follower.borrow().awaited_transaction()
            && Instant::now() >= shared.settling_notice_at.get()
        {
            shared.settling_notice_at.set(Instant::now() + SETTLING_NOTICE_INTERVAL);
            log::limited(&format!("The purge waits for {transaction}"));
        }
    }
}

impl<P: Primary> Shared<P> {
    fn deliver(&self, mut changes: Changes) {
        self.follower.borrow_mut().report(self.driver.now(), &mut changes);
        self.driver.handle(|engine, now| engine.handle_changes(now, self.stream, changes));
    }

    fn end(&self, ending: Ending) {
        self.ending.borrow_mut().get_or_insert(ending);
        self.driver.source_has_work.notify_one();
    }

    async fn read(self: Rc<Self>, mut log: P::Log) {
        let Err(error) = self.decode(&mut log).await;
        self.end(Ending { is_undecodable: !error.is_transient(), error });
    }

    async fn decode(&self, log: &mut P::Log) -> Result<Infallible> {
        let mut backoff = Duration::ZERO;
        let mut next_read_at = Instant::now();
        loop {
            while !self.driver.engine.borrow().accepts_keys() {
                self.driver.accepts_keys.notified().await;
            }
            let mut changes = Changes::default();
            let stop = log.decode(&mut self.follower.borrow_mut(), self.driver.now(), &mut changes);
            let has_changes = !(changes.keys.is_empty() && changes.skipped.is_empty() && changes.purges.is_empty());
            if has_changes || !matches!(stop, Ok(Stop::Blocked(_))) {
                backoff = Duration::ZERO;
            }
            self.deliver(changes);
            match stop? {
                Stop::NeedsInput => {
                    if Instant::now() < next_read_at {
                        tokio::time::sleep_until(next_read_at).await;
                    }
                    if log.receive().await? < BATCH_BYTES {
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
                Stop::BatchIsFull => yield_now().await,
            }
        }
    }

    /// Asks the server that cannot see a transaction again. A dead replica never answers, hence the timeout.
    async fn observe(&self, obstacle: Obstacle) {
        match obstacle {
            Obstacle::Primary => {
                self.has_request.set(true);
                self.driver.source_has_work.notify_one();
            }
            Obstacle::Replica(index) => self.replica_requests[index].notify_one(),
        }
        let _ = timeout(POLL_INTERVAL, self.observed.notified()).await;
    }

    async fn watch_replica(self: Rc<Self>, index: usize, primary: P::Lineage) {
        loop {
            let error = match P::Replica::open(&self.driver.setup.replicas[index], &primary).await {
                Ok(mut replica) => {
                    let Err(error) = self.poll_replica(index, &mut replica).await;
                    // After a crash, a replica serves reads before it has replayed all that it had.
                    if !replica.is_primary() && error.is_connection_failure() {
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

    async fn poll_replica(&self, index: usize, replica: &mut P::Replica) -> Result<Infallible> {
        loop {
            let replayed = replica.replayed().await?;
            self.follower.borrow_mut().replicas().handle_replayed(self.driver.now(), index, replayed);
            self.observed.notify_one();
            self.deliver(Changes::default());
            if self.follower.borrow_mut().replicas().needs_replay() {
                log::line("A read replica has caught up");
                self.driver.handle(Engine::handle_replay_request);
                // The engine replaces this stream.
                return std::future::pending().await;
            }
            if self.follower.borrow_mut().replicas().is_left_behind(index) {
                log::limited(&format!("Deleting without the stalled read replica {}", replica.host()));
            }
            let _ = timeout(POLL_INTERVAL, self.replica_requests[index].notified()).await;
        }
    }
}
