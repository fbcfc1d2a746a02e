//! Receives the names of changed keys from each master of the source, as a subscriber or as a replica that stores nothing.

use std::cell::RefCell;
use std::collections::{BTreeSet, VecDeque};
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use bytes::Buf;
use clap::ValueEnum;
use futures_util::future::{Either, join_all, select, try_join};
use russet_protocols::replication::Feature;
use tokio::sync::Notify;
use tokio::task::JoinSet;

use super::Job;
use super::changes::{Changes, Parser};
use super::side::Masters;
use crate::admin::address::Address;
use crate::admin::{Client, Connection, Error, Fields, FrameExt, Node, Result, bail};
use crate::migrate::capacity;
use crate::migrate::facts::{is_unavailable, optional};
use crate::output::note;
use crate::reply::send;
use crate::session::concurrently;
use crate::state::CommandTable;

const DIRECTIVE: &str = "notify-keyspace-events";
/// The value of `notify-keyspace-events` that the copy sets, in the form that CONFIG GET returns.
const ALL_EVENTS: &str = "AE";
const SUBSCRIBE: [&str; 2] = ["PSUBSCRIBE", "__key*@*__:*"];
const CATCH_UP_INTERVAL: Duration = Duration::from_millis(1);
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(200);
/// How long planning waits for a keyspace notification if it cannot read `notify-keyspace-events`.
const LISTEN_TIME: Duration = Duration::from_millis(500);

#[derive(Clone, Copy, PartialEq, ValueEnum)]
pub(super) enum Method {
    Notifications,
    Replication,
    None,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Notifications {
    Forbidden,
    /// Keyspace notifications are off, incomplete or unknown, but the operator may enable them.
    Doubtful,
    /// Notifications have arrived, but `notify-keyspace-events` cannot be read.
    Observed,
    /// Keyspace notifications are off, and the tool may enable them.
    Off,
    On,
}

pub(super) struct Feed {
    method: Method,
    notifications: Notifications,
    /// Whether `--changes replication` would do no harm. False if the operator has chosen a method.
    pub(super) can_replicate: bool,
    enabled_on: RefCell<BTreeSet<Address>>,
}

/// The readers of the change feed. Dropping this closes their connections.
pub(super) struct Readers {
    method: Method,
    shared: Arc<Mutex<Shared>>,
    /// Makes the reader of each master send its next heartbeat at once.
    ping_requests: Vec<Arc<Notify>>,
    tasks: JoinSet<Result<()>>,
}

pub(super) struct Shared {
    pub(super) changes: Changes,
    /// The progress of each master's feed: the replication offset, or the `barrier` of the last answered PING.
    positions: Vec<u64>,
    barrier: u64,
}

impl Feed {
    /// Chooses how to receive changes. Keyspace notifications are preferred, because they need no snapshot and carry no
    /// values.
    pub(super) async fn choose(job: &Job<'_>, Masters { source: masters, addresses, .. }: &Masters) -> Result<Feed> {
        let client = &job.source.session.client;
        let is_ours = job.progress.borrow().has_enabled_notifications;
        let requested = job.arguments.copy.changes;
        let probes = concurrently(masters.iter().map(|node| probe_notifications(client, &node.address)));
        let candidates = if requested.is_none() { &masters[..] } else { &[] };
        let verdicts = concurrently(candidates.iter().map(|node| may_replicate(client, node)));
        let (probes, verdicts) = try_join(probes, verdicts).await?;
        let mut notifications = probes.into_iter().min().unwrap_or(Notifications::On);
        if is_ours {
            notifications = notifications.min(Notifications::Off);
        }
        let can_replicate = requested.is_none() && verdicts.into_iter().all(|is_harmless| is_harmless);
        let method = match (requested, notifications) {
            (Some(Method::Notifications), Notifications::Forbidden) => {
                bail!("the source forbids {}", SUBSCRIBE.join(" "))
            }
            (Some(method), _) => method,
            _ if notifications < Notifications::Off && can_replicate => Method::Replication,
            (None, Notifications::Forbidden) => Method::None,
            (None, _) => Method::Notifications,
        };
        // Include all nodes of the source, because a node that was a master during an earlier, killed run may be a
        // replica now, and still have the notifications enabled.
        let nodes = masters.iter().map(|node| &node.address).chain(&addresses[0]);
        let enabled_on = if is_ours { nodes.cloned().collect() } else { Default::default() };
        Ok(Feed { method, notifications, can_replicate, enabled_on: RefCell::new(enabled_on) })
    }

    /// Whether every change after a key's verification is noticed, so that the writers can run during the scan.
    pub(super) fn is_complete(&self, Masters { source, target, .. }: &Masters) -> bool {
        let report = |nodes: &[Node], field| nodes.iter().all(|node| node.info.0.contains_key(field));
        self.method == Method::Replication && report(source, "master_repl_offset") && report(target, "evicted_keys")
    }

    pub(super) fn describe(&self) -> String {
        const FOLLOW: &str = "copy changed keys again, as";
        const UNFOLLOWED_WARNING: &str = "warning: later writes are not copied until the verification finds them";
        match (self.method, self.notifications) {
            (Method::Replication, _) => {
                format!("{FOLLOW} the replication stream names them; the source may take a snapshot for it")
            }
            (Method::None, _) => UNFOLLOWED_WARNING.to_owned(),
            (_, Notifications::On) => format!("{FOLLOW} keyspace notifications name them"),
            (_, Notifications::Off) => format!(
                "{FOLLOW} keyspace notifications name them; set {DIRECTIVE} {ALL_EVENTS} on the source until the end"
            ),
            (_, Notifications::Observed) => {
                format!("{FOLLOW} keyspace notifications name them; check that the source has {DIRECTIVE} {ALL_EVENTS}")
            }
            _ => format!("{UNFOLLOWED_WARNING}, unless the source has {DIRECTIVE} {ALL_EVENTS}"),
        }
    }

    /// Starts reading changes. Every change made after this returns is reported.
    pub(super) async fn start(&self, job: &Job<'_>, masters: &[Node]) -> Result<Readers> {
        let shared = Shared { changes: Changes::new(job.scope.clone()), positions: vec![0; masters.len()], barrier: 0 };
        let ping_requests = masters.iter().map(|_| Arc::default()).collect();
        let mut readers =
            Readers { method: self.method, shared: Arc::new(shared.into()), ping_requests, tasks: JoinSet::new() };
        match self.method {
            Method::None => {}
            Method::Notifications => {
                // No task is cancelled after an error, because its CONFIG SET could then overtake `restore_source`.
                let connections = join_all(masters.iter().map(|node| self.subscribe(job, &node.address))).await;
                for (index, connection) in connections.into_iter().enumerate() {
                    readers.spawn(index, connection?);
                }
            }
            // The masters attach in turn, because each may fork for a snapshot.
            Method::Replication => {
                for (index, node) in masters.iter().enumerate() {
                    let mut connection = job.source.session.transfer_connection(&node.address).await?;
                    if let ("Valkey", version) = node.product() {
                        // Valkey fails to write field TTLs into the snapshot for a replica of unknown version.
                        optional(connection.call(&["REPLCONF", "version", version]).await)?;
                    }
                    let offset = attach(&mut connection).await.map_err(|error| match is_unavailable(&error) {
                        true => error,
                        false => error.with_hint("--changes selects another method."),
                    })?;
                    readers.lock().positions[index] = offset;
                    readers.spawn(index, connection);
                }
            }
        }
        Ok(readers)
    }

    async fn subscribe(&self, job: &Job<'_>, address: &Address) -> Result<Connection> {
        let session = &job.source.session;
        let mut connection = session.transfer_connection(address).await?;
        if self.notifications == Notifications::Off && directive(&session.client, address).await?.as_deref() == Some("")
        {
            job.progress.borrow_mut().record_notifications_enabled()?;
            self.enabled_on.borrow_mut().insert(address.clone());
            connection.call(&["CONFIG", "SET", DIRECTIVE, ALL_EVENTS]).await?;
        }
        connection.call(&SUBSCRIBE).await?;
        Ok(connection)
    }

    /// Disables the notifications that this copy has enabled.
    pub(super) async fn restore_source(&self, job: &Job<'_>) {
        let client = &job.source.session.client;
        let addresses = self.enabled_on.take();
        let mut is_restored = !addresses.is_empty();
        client.close_idle();
        let resets = addresses.iter().map(async |address| {
            if directive(client, address).await?.as_deref() == Some(ALL_EVENTS) {
                client.call(address, &["CONFIG", "SET", DIRECTIVE, ""]).await?;
            }
            Ok::<(), Error>(())
        });
        for result in join_all(resets).await {
            if let Err(error) = result {
                note(&format!("warning: {DIRECTIVE} is not reset to \"\": {error}"));
                is_restored = false;
            }
        }
        if is_restored && let Err(error) = job.progress.borrow_mut().record_notifications_restored() {
            note(&format!("warning: {error}"));
        }
    }
}

impl Readers {
    pub(super) fn lock(&self) -> MutexGuard<'_, Shared> {
        self.shared.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn require_connected(&mut self) -> Result<()> {
        self.tasks.try_join_next().map_or(Ok(()), |ended| ended.map_err(|error| error.to_string())?)
    }

    /// Waits until the feed has delivered every change that each of `masters` had made when its INFO was read.
    pub(super) async fn catch_up(&mut self, masters: &[Node]) -> Result<()> {
        self.lock().barrier += 1;
        for request in &self.ping_requests {
            request.notify_one();
        }
        for (index, node) in masters.iter().enumerate() {
            let goal = match self.method {
                Method::Notifications => self.lock().barrier,
                Method::Replication => node.info.number("master_repl_offset"),
                Method::None => 0,
            };
            while self.lock().positions[index] < goal {
                self.require_connected()?;
                tokio::time::sleep(CATCH_UP_INTERVAL).await;
            }
        }
        Ok(())
    }

    fn spawn(&mut self, index: usize, connection: Connection) {
        self.tasks.spawn(read(connection, self.method, index, self.shared.clone(), self.ping_requests[index].clone()));
    }
}

async fn directive(client: &Client, address: &Address) -> Result<Option<String>> {
    Ok(optional(client.fields(address, &["CONFIG", "GET", DIRECTIVE]).await)?
        .and_then(|mut config| config.0.remove(DIRECTIVE)))
}

async fn probe_notifications(client: &Client, address: &Address) -> Result<Notifications> {
    let mut connection = client.connect(address).await?;
    if optional(connection.call(&SUBSCRIBE).await)?.is_none() {
        return Ok(Notifications::Forbidden);
    }
    Ok(match directive(client, address).await?.as_deref() {
        Some(flags) if flags.contains('A') && flags.contains(['K', 'E']) => Notifications::On,
        // Other values of `notify-keyspace-events` are left alone: the applications that use them would receive events
        // that they do not expect.
        Some("") if optional(client.call(address, &["CONFIG", "SET", DIRECTIVE, ""]).await)?.is_some() => {
            Notifications::Off
        }
        None if matches!(tokio::time::timeout(LISTEN_TIME, connection.reply()).await, Ok(Ok(_))) => {
            Notifications::Observed
        }
        _ => Notifications::Doubtful,
    })
}

/// Whether the tool can attach as a replica without harm. As a replica, the tool would count toward
/// `min-replicas-to-write`, and creating a backlog can evict keys.
async fn may_replicate(client: &Client, node: &Node) -> Result<bool> {
    let info = &node.info;
    if node.sync_state().is_some()
        || info.0.contains_key("min_slaves_good_slaves")
        || capacity::backlog_would_evict(info)
    {
        return Ok(false);
    }
    let mut connection = client.connect(&node.address).await?;
    let capabilities = capabilities();
    let [psync, user, replconf] = connection.pipeline([&["PSYNC"], &["ACL", "WHOAMI"], &capabilities]).await?;
    let exists = psync.is_err_and(|error| error.reply().starts_with("ERR wrong number"));
    let user = optional(user)?.map_or(String::new(), |user| user.text());
    let verdict = optional(connection.call(&["ACL", "DRYRUN", &user, "PSYNC", "?", "-1"]).await)?;
    Ok(exists && verdict.is_none_or(|verdict| verdict.bytes() == b"OK") && optional(replconf)?.is_some())
}

/// The request that announces every data feature, so that a Russet master refuses no command for the sake of the feed.
fn capabilities() -> Vec<&'static str> {
    let mut request = vec!["REPLCONF", "capa", "eof", "capa", "redis-8.12"];
    for feature in Feature::NAMED_CAPABILITIES {
        request.extend(["capa", feature.name()]);
    }
    request
}

/// Starts the replication stream, and returns its offset. If the master has a backlog, it takes no snapshot.
async fn attach(connection: &mut Connection) -> Result<u64> {
    async fn line(connection: &mut Connection) -> Result<String> {
        loop {
            match connection.line().await? {
                line if line.starts_with('-') => return Err(connection.error_reply(&line[1..])),
                line if line.is_empty() => {}
                line => return Ok(line),
            }
        }
    }
    // A sentinel remembers every replica that its master has listed, unless the port is out of range.
    let hello = optional(connection.call(&["PUBSUB", "NUMSUB", "__sentinel__:hello"]).await)?;
    if hello.is_none_or(|hello| hello.elements().iter().any(|subscribers| subscribers.count() > 0)) {
        optional(connection.call(&["REPLCONF", "listening-port", "65536"]).await)?;
    }
    connection.call(&capabilities()).await?;
    let info = Fields::parse(&connection.call(&["INFO", "replication"]).await?);
    let offset = info.number("master_repl_offset");
    send(
        connection,
        &[b"PSYNC", info.text("master_replid").as_bytes(), offset.saturating_add(1).to_string().as_bytes()],
    )
    .await?;
    let reply = line(connection).await?;
    if reply.starts_with("+CONTINUE") {
        return Ok(offset);
    }
    let header = line(connection).await?;
    let (mark, mut remaining) = match (header.strip_prefix("$EOF:"), header.strip_prefix('$').map(str::parse)) {
        (Some(mark), _) => (mark.as_bytes(), usize::MAX),
        (_, Some(Ok(length))) => (&[][..], length),
        _ => return Err(connection.failure("invalid reply to PSYNC")),
    };
    loop {
        let length = connection.input.len().saturating_sub(mark.len()).min(remaining);
        connection.input.advance(length);
        remaining -= length;
        if remaining == 0 || (!mark.is_empty() && connection.input == mark) {
            connection.input.advance(mark.len());
            return reply
                .split(' ')
                .nth(2)
                .and_then(|offset| offset.parse().ok())
                .ok_or_else(|| connection.failure(&reply));
        }
        connection.fill().await?;
    }
}

/// Reads one master's changes until the connection fails.
async fn read(
    mut connection: Connection,
    method: Method,
    index: usize,
    shared: Arc<Mutex<Shared>>,
    ping_request: Arc<Notify>,
) -> Result<()> {
    let table = CommandTable::new(crate::commands::FAMILIES);
    let mut parser = Parser::default();
    let mut db = None;
    let mut heartbeat_at = Instant::now();
    let mut received_at = Instant::now();
    // The barrier at the time of each unanswered PING. An error reply, such as MISCONF, serves as well as a pong.
    let mut pings = VecDeque::new();
    loop {
        let barrier = {
            let mut shared = shared.lock().unwrap_or_else(PoisonError::into_inner);
            let buffered = connection.input.len();
            while let Some(words) = parser.next(&mut connection.input).map_err(|cause| connection.failure(cause))? {
                match (method, &words.iter().map(|word| &word[..]).collect::<Vec<_>>()[..]) {
                    (Method::Replication, [b"-", text]) => {
                        return Err(connection.error_reply(&String::from_utf8_lossy(text)));
                    }
                    (Method::Replication, words) => shared.changes.handle_command(&table, &mut db, words),
                    (_, [b"pmessage", _, channel, message]) => shared.changes.handle_notification(channel, message),
                    (_, [b"pong" | b"-", _]) => shared.positions[index] = pings.pop_front().unwrap_or(0),
                    _ => {}
                }
            }
            if method == Method::Replication {
                shared.positions[index] += (buffered - connection.input.len()) as u64;
            }
            shared.barrier
        };
        if heartbeat_at <= Instant::now() {
            heartbeat_at = Instant::now() + HEARTBEAT_INTERVAL;
            match method {
                // Acknowledge offset 0, because the real offset would satisfy WAIT although the tool stores nothing.
                Method::Replication => send(&mut connection, &[b"REPLCONF", b"ACK", b"0"]).await?,
                _ => {
                    pings.push_back(barrier);
                    send(&mut connection, &[b"PING"]).await?
                }
            }
        }
        let input = tokio::time::timeout_at(heartbeat_at.into(), connection.fill());
        let input = match select(pin!(ping_request.notified()), pin!(input)).await {
            Either::Left(_) => {
                heartbeat_at = Instant::now();
                continue;
            }
            Either::Right((input, _)) => input,
        };
        match input {
            Ok(filled) => received_at = filled.map(|()| Instant::now())?,
            Err(_) if received_at.elapsed() > connection.timeout => {
                return Err(connection.failure("the stream of changes has stalled"));
            }
            Err(_) => {}
        }
    }
}
