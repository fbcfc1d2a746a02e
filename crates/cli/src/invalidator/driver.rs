//! The state that the tasks of `run` share. They all run on one thread.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Instant;

use russet_invalidator::rules::BoundRule;
use russet_invalidator::{Action, Engine, Inspection};
use tokio::sync::Notify;
use tokio::task::{JoinHandle, spawn_local};

use super::Setup;
use super::cache::layout;
use super::links::Links;
use super::scan::Census;
use crate::admin::{Result, bail};
use crate::base::MonoTime;
use crate::daemon_log as log;

pub(super) struct Driver {
    pub(super) setup: Setup,
    pub(super) engine: RefCell<Engine>,
    pub(super) links: Links,
    /// Wakes the source when the engine accepts more keys.
    pub(super) accepts_keys: Notify,
    /// Wakes the source when the engine wants another stream, or the stream needs a new snapshot.
    pub(super) source_has_work: Notify,
    pub(super) role: Cell<Role>,
    pub(super) retained_log_bytes: Cell<Option<u64>>,
    /// The rules, bound to the tables of the present session.
    pub(super) bound_rules: RefCell<Vec<Option<BoundRule>>>,
    started_at: Instant,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    Disconnected,
    /// Another instance holds the lock.
    Waiting,
    Working,
}

/// A task that is aborted when its handle is dropped.
pub(super) struct Task<T>(pub(super) JoinHandle<T>);

impl Driver {
    /// `engine` must have been created at the time zero.
    pub(super) fn new(setup: Setup, engine: Engine) -> Driver {
        Driver {
            setup,
            engine: RefCell::new(engine),
            links: Links::default(),
            accepts_keys: Notify::new(),
            source_has_work: Notify::new(),
            role: Cell::new(Role::Disconnected),
            retained_log_bytes: Cell::new(None),
            bound_rules: RefCell::default(),
            started_at: Instant::now(),
        }
    }

    pub(super) fn now(&self) -> MonoTime {
        MonoTime(self.started_at.elapsed().as_micros() as u64)
    }

    /// Passes an event to the engine, and performs the resulting actions.
    pub(super) fn handle<T>(self: &Rc<Self>, event: impl FnOnce(&mut Engine, MonoTime) -> T) -> T {
        let mut engine = self.engine.borrow_mut();
        let previous_stream = engine.stream();
        let result = event(&mut engine, self.now());
        while let Some(action) = engine.poll_action() {
            self.perform(action);
        }
        if engine.accepts_keys() {
            self.accepts_keys.notify_one();
        }
        if engine.stream() != previous_stream {
            self.source_has_work.notify_one();
        }
        result
    }

    fn perform(self: &Rc<Self>, action: Action) {
        match action {
            Action::Connect { link, address, hostname } => self.links.connect(self, link, address, hostname),
            Action::Send { link, bytes } => self.links.send(link, bytes),
            Action::Close { link } => self.links.close(link),
            Action::Inspect { rules } => drop(spawn_local(self.clone().inspect(rules))),
            Action::Notice(text) => log::line(&text),
            Action::Warning(text) => log::limited(&text),
        }
    }

    async fn inspect(self: Rc<Self>, rules: Vec<usize>) {
        let inspection = match self.dangers(&rules).await {
            Ok(dangers) => {
                for danger in dangers.values() {
                    log::line(&format!("Refusing the first purge, and writing no checkpoint: {danger}"));
                }
                Inspection::Finished { refused: dangers.into_keys().collect() }
            }
            Err(error) => {
                log::limited(&format!("Cannot scan the cache before the first purge: {error}"));
                Inspection::Failed
            }
        };
        self.handle(|engine, now| engine.handle_inspection(now, inspection));
    }

    /// For each of these rules whose purge could do harm, the reason.
    async fn dangers(&self, indexes: &[usize]) -> Result<BTreeMap<usize, String>> {
        let Setup { cache, settings, .. } = &self.setup;
        let client = cache.client();
        let owners = cache.owners(&client).await?;
        let bound = self.bound_rules.borrow().clone();
        let census = Census::take(&client, &owners, &settings.rules, &bound).await?;
        if layout(&cache.owners(&client).await?) != layout(&owners) {
            bail!("slots have moved during the scan");
        }
        let danger_of = |&index: &usize| Some((index, census.0[index].danger(&settings.rules[index])?));
        Ok(indexes.iter().filter_map(danger_of).collect())
    }
}

impl<T: 'static> Task<T> {
    pub(super) fn spawn(work: impl Future<Output = T> + 'static) -> Task<T> {
        Task(spawn_local(work))
    }
}

impl<T> Drop for Task<T> {
    fn drop(&mut self) {
        self.0.abort();
    }
}
