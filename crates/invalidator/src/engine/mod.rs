//! The state machine between a source and the cache.
//!
//! While it is *following*, the engine deletes the keys that the source delivers, and writes checkpoints. Any event
//! after which a deletion may be missing is a *break*. Deletions then continue where they can, but checkpoints stop.
//! `recovery` ends a break: it reads all checkpoints, and replays the log from the lowest one, or purges.
//!
//! The driver opens and authenticates connections, and calls [`Engine::handle_tick`] every [`TICK_US`]. After each
//! call of a `handle_` method, it performs the [`Action`]s. Deliberately absent: the database's protocol, and the
//! search for a Sentinel group's master.

mod checkpoints;
mod deletions;
mod links;
mod masters;
mod progress;
mod purges;
mod recovery;
mod topology;

use std::collections::BTreeMap;

pub use links::LinkId;
pub use purges::Inspection;

use crate::Settings;
use crate::admin::address::Address;
use crate::base::MonoTime;
use crate::resp::client::Reply;
use crate::rules::Rule;
use crate::source::{Cause, Changes, Position, Sample, Session, Stream};
use deletions::Deletions;
use links::{Links, Request};
use masters::Masters;
use progress::Progress;
use purges::Purges;
use recovery::{Phase, Recovery};
use topology::Scout;

/// The interval of checkpoints, and the resolution of all timers.
pub const TICK_US: u64 = 100_000;

pub enum Deployment {
    /// A single server, or the present master of a Sentinel group.
    Standalone(Address),
    /// Some nodes of a cluster.
    Cluster(Vec<Address>),
}

#[derive(Debug)]
pub enum Action {
    /// Open a connection, and log in. Bytes may be sent before that has finished.
    Connect {
        link: LinkId,
        address: Address,
        hostname: Option<String>,
    },
    Send {
        link: LinkId,
        bytes: Vec<u8>,
    },
    Close {
        link: LinkId,
    },
    /// Scan the cache for keys that a purge of these rules would delete although no template matches them, and call
    /// [`Engine::handle_inspection`].
    Inspect {
        rules: Vec<usize>,
    },
    /// Log a change of state.
    Notice(String),
    /// Log a failure, which may repeat at every attempt.
    Warning(String),
}

#[derive(Clone, Debug, Default)]
pub struct RuleCounters {
    pub deletions: u64,
    /// The deletions that have found a key.
    pub hits: u64,
    pub skipped: u64,
    pub purges: BTreeMap<Cause, u64>,
}

pub struct Engine {
    name: String,
    rules: Vec<Rule>,
    counters: Vec<RuleCounters>,
    now: MonoTime,
    links: Links,
    masters: Masters,
    /// None outside a cluster.
    scout: Option<Scout>,
    session: Option<Session>,
    stream: Option<Stream>,
    bookmark: String,
    recovery: Recovery,
    /// Numbers deletions and purges in the order of the log.
    next_serial: u64,
    deletions: Deletions,
    purges: Purges,
    progress: Progress,
}

impl Engine {
    pub fn new(now: MonoTime, settings: &Settings, deployment: Deployment, timeout_us: u64) -> Engine {
        let mut engine = Engine {
            name: settings.name.clone(),
            rules: settings.rules.clone(),
            counters: vec![RuleCounters::default(); settings.rules.len()],
            now,
            links: Links::new(timeout_us),
            masters: Masters::default(),
            scout: None,
            session: None,
            stream: None,
            bookmark: String::new(),
            recovery: Recovery::default(),
            next_serial: 0,
            deletions: Deletions::new(settings.delete_again_after_ms * 1000),
            purges: Purges::new(&settings.rules),
            progress: Progress::default(),
        };
        match deployment {
            Deployment::Standalone(address) => engine.handle_master(now, address),
            Deployment::Cluster(seeds) => engine.scout = Some(Scout::new(seeds)),
        }
        engine
    }

    pub fn poll_action(&mut self) -> Option<Action> {
        self.links.poll_action()
    }

    /// The stream that the source must read. Whenever it changes, the source abandons the previous one.
    pub fn stream(&self) -> Option<Stream> {
        self.stream
    }

    /// The [`Changes::bookmark`] of the position at which that stream starts.
    pub fn bookmark(&self) -> &str {
        &self.bookmark
    }

    /// May the source deliver more keys?
    pub fn accepts_keys(&self) -> bool {
        self.deletions.accepts_keys()
    }

    /// The database may discard its log before this position.
    pub fn confirmed(&self) -> Position {
        self.progress.confirmed()
    }

    /// The age of the newest state of the database that all checkpoints cover. None before the first session.
    pub fn lag_ms(&self, now: MonoTime) -> Option<u64> {
        self.progress.lag_ms(now)
    }

    /// Has a complete set of checkpoints been found or written since the start?
    pub fn has_checkpoints(&self) -> bool {
        self.progress.has_checkpoints()
    }

    pub fn counters(&self) -> &[RuleCounters] {
        &self.counters
    }

    /// The reason why no checkpoint is written until an operator acts.
    pub fn obstacle(&self) -> Option<&'static str> {
        if self.purges.is_refused() {
            Some("the first purge would delete keys that match no template")
        } else if self.session.as_ref().is_some_and(|session| !session.is_complete) {
            Some("the log lacks the changes of a rule's table")
        } else {
            None
        }
    }

    pub fn handle_tick(&mut self, now: MonoTime) {
        self.now = now;
        for link in self.links.timed_out(now) {
            self.fail_link(link, "no reply in time");
        }
        self.connect_masters();
        self.poll_topology();
        self.retry_parked();
        self.repeat_delayed();
        self.start_purges();
        if matches!(self.recovery.phase, Phase::Following) {
            self.write_checkpoints();
        } else {
            self.try_recovery();
        }
    }

    /// Processes the complete replies at the start of `input`, and returns their length.
    pub fn handle_input(&mut self, now: MonoTime, link: LinkId, input: &[u8]) -> usize {
        self.now = now;
        let mut consumed = 0;
        loop {
            let (reply, length) = match Reply::parse(&input[consumed..]) {
                Ok(Some(parsed)) => parsed,
                Ok(None) => return consumed,
                Err(_) => break,
            };
            let Some(request) = self.links.take_request(now, link) else { break };
            consumed += length;
            self.handle_reply(link, request, reply);
        }
        self.fail_link(link, "invalid reply");
        input.len()
    }

    pub fn handle_link_failure(&mut self, now: MonoTime, link: LinkId, cause: &str) {
        self.now = now;
        self.fail_link(link, cause);
    }

    pub fn handle_session(&mut self, now: MonoTime, session: Session) {
        self.handle_session_end(now);
        self.progress.begin_session(now, &session);
        self.recovery.begin_session(now, &session);
        self.session = Some(session);
    }

    pub fn handle_session_end(&mut self, now: MonoTime) {
        self.now = now;
        self.interrupt();
        self.session = None;
        self.stream = None;
    }

    pub fn handle_sample(&mut self, now: MonoTime, sample: Sample) {
        self.progress.add_sample(now, sample);
    }

    /// The source has delivered keys before all readers could see their changes, so they must be deleted again.
    pub fn handle_replay_request(&mut self, now: MonoTime) {
        self.now = now;
        self.interrupt();
    }

    /// Readers may have seen rows from an unknown time in the past, so no replay suffices.
    pub fn handle_purge_request(&mut self, now: MonoTime, cause: Cause) {
        self.recovery.owed_purges.extend((0..self.rules.len()).map(|rule| (rule, cause)));
        self.handle_replay_request(now);
    }

    pub fn handle_changes(&mut self, now: MonoTime, stream: Stream, changes: Changes) {
        self.now = now;
        if self.stream != Some(stream) {
            return;
        }
        for key in changes.keys {
            let serial = self.take_serial();
            self.delete(key, serial);
        }
        for (rule, cause) in changes.purges {
            let serial = self.take_serial();
            self.purge(rule, cause, serial);
        }
        for rule in changes.skipped {
            self.counters[rule].skipped += 1;
        }
        if changes.is_settled {
            self.settle_purges();
        }
        if let Some(position) = changes.reached {
            self.progress.reach(position, changes.bookmark, self.next_serial);
        }
    }

    fn handle_reply(&mut self, link: LinkId, request: Request, reply: Reply) {
        match request {
            Request::Delete(deletion) => self.finish_deletion(link, deletion, reply),
            Request::WriteCheckpoint(write) => self.finish_checkpoint(link, write, reply),
            Request::ReadCheckpoint { attempt } => self.collect_checkpoint(link, attempt, reply),
            _ if let Reply::Error(error) = &reply => self.fail_link(link, &String::from_utf8_lossy(error)),
            Request::ShardId => self.record_shard_id(link, &reply),
            Request::Replication => self.record_replication(link, &reply),
            Request::Nodes { attempt } => self.record_nodes(link, attempt, &reply),
            Request::Purge => self.finish_purge(link),
            Request::Asking => {}
        }
    }

    fn take_serial(&mut self) -> u64 {
        self.next_serial += 1;
        self.next_serial - 1
    }

    /// Closes a link after a failure. Does nothing if the link is closed already.
    fn fail_link(&mut self, link: LinkId, cause: &str) {
        let Some(address) = self.links.address(link).cloned() else { return };
        let was_ready = self.masters.of_link(link).is_some_and(|master| master.is_ready());
        let cause = cause.strip_prefix(&format!("{address}: ")).unwrap_or(cause);
        let failure = format!("The cache at {address} has failed: {cause}");
        if was_ready {
            self.break_off(failure);
        } else {
            self.links.push(Action::Warning(failure));
        }
        self.close_link(link);
    }

    fn close_link(&mut self, link: LinkId) {
        for request in self.links.close(link) {
            if let Request::Delete(deletion) = request {
                self.park(deletion);
            }
        }
        if let Some(master) = self.masters.of_link(link) {
            master.disconnect(self.now);
        }
        if let Some(scout) = &mut self.scout {
            scout.forget(link);
        }
        self.purges.abort(self.now, link);
    }
}
