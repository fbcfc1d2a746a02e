//! Measures one node: its keys by a `HOTKEYS` session, by Valkey's `HOTKEYS GET`, or else by `INFO hotkeys`, and its
//! whole load by two readings of `INFO`.

use std::collections::BTreeMap;
use std::pin::pin;
use std::time::{Duration, Instant};

use futures_util::future::select;

use crate::admin::address::Address;
use crate::admin::{Client, Error, Fields, Frame, FrameExt, Node, Result};
use crate::config::words::split_words;
use crate::signals::Interruption;
use crate::spec::Flags;
use crate::state::CommandTable;

/// More keys than the report lists, so that a key is rarely cut off on only some nodes of its shard.
const KEYS_PER_NODE: &str = "32";
const STATISTICS: &[&str] = &["INFO", "stats", "commandstats", "keyspace"];
const HOTKEYS_INFO: &[&str] = &["INFO", "hotkeys"];
const GET: &[&str] = &["HOTKEYS", "GET"];

pub(super) struct Meter<'a> {
    pub(super) client: &'a Client,
    pub(super) table: CommandTable,
    pub(super) duration: Duration,
    /// Ends the measurement early, so that a signal leaves no session behind.
    pub(super) interruption: Interruption,
}

pub(super) struct Measurement {
    pub(super) address: Address,
    pub(super) is_master: bool,
    pub(super) seconds: f64,
    pub(super) activity: Activity,
    /// Are all of the node's keys in database 0?
    pub(super) has_only_first_db: bool,
    pub(super) source: Source,
    pub(super) keys: BTreeMap<Vec<u8>, Cost>,
    /// The cost of all keys, including those that are not listed.
    pub(super) total: Cost,
}

/// The load that clients put on a node, per second.
#[derive(Clone, Copy, Default)]
pub(super) struct Activity {
    pub(super) reads: Commands,
    pub(super) writes: Commands,
    /// The CPU time of scripts and sharded channels. It is charged to a key, but is neither a read nor a write.
    pub(super) other_cpu_us: f64,
    /// Excludes replication.
    pub(super) net_bytes: f64,
}

/// Commands with keys.
#[derive(Clone, Copy, Default)]
pub(super) struct Commands {
    pub(super) calls: f64,
    pub(super) cpu_us: f64,
}

/// Per second.
#[derive(Clone, Copy, Default)]
pub(super) struct Cost {
    pub(super) net_bytes: f64,
    pub(super) cpu_us: f64,
    /// Only `Source::Window` has this figure.
    pub(super) requests: f64,
}

pub(super) enum Source {
    Session,
    /// The last window of Valkey's continuous detection, which has only request rates.
    Window,
    /// The samples of `INFO hotkeys`, which lack CPU times.
    Info(Obstacle),
    /// The node's keys are unknown.
    Nothing(Obstacle),
}

/// Why a node has no session.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Obstacle {
    RunningSession,
    FinishedSession,
    RemovedSession,
    NoPermission,
    Unsupported,
    /// The server detects hot keys continuously instead, if that is enabled.
    ContinuousDetection,
}

impl Meter<'_> {
    pub(super) async fn measure(&self, node: &Node) -> Result<Measurement> {
        // The client replaces its connection if the server's `timeout` closes it during the measurement.
        let client = self.client;
        let address = &node.address;
        let before = client.fields(address, STATISTICS).await?;
        let started_at = Instant::now();
        let session = self.start(address).await?;
        select(pin!(tokio::time::sleep(self.duration)), pin!(self.interruption.wait())).await;
        let results = match session {
            Ok(start_time) => finish(client, address, start_time).await.map_err(with_cleanup_hint)?,
            Err(obstacle) => Err(obstacle),
        };
        let seconds = started_at.elapsed().as_secs_f64();
        let after = client.fields(address, STATISTICS).await?;

        let is_master = node.member.is_master();
        let mut activity = self.activity(&before, &after, seconds);
        if !is_master {
            // The writes of a replica repeat those of its master.
            activity.writes = Commands::default();
        }
        let mut measurement = Measurement {
            address: node.address.clone(),
            is_master,
            seconds,
            activity,
            has_only_first_db: !after.0.keys().any(|name| is_database(name) && name != "db0"),
            source: Source::Session,
            keys: BTreeMap::new(),
            total: Cost::default(),
        };
        match results {
            Ok(results) => measurement.add_session(&results),
            Err(Obstacle::ContinuousDetection) => {
                let window = client.call(address, GET).await?;
                // A user who may not read the directive does not learn whether the detection is on.
                let config = client.fields(address, &["CONFIG", "GET", "hotkeys-top-k"]).await;
                let is_detecting = config.is_ok_and(|config| config.number("hotkeys-top-k") > 0);
                measurement.add_window(&window, is_detecting);
            }
            Err(obstacle) => measurement.add_info(&client.fields(address, HOTKEYS_INFO).await?, obstacle),
        }
        Ok(measurement)
    }

    /// Returns the start time of the new session, which identifies it. `START` would discard the results of a finished
    /// session, so it is sent only to a node that has none.
    async fn start(&self, address: &Address) -> Result<std::result::Result<u64, Obstacle>> {
        match self.client.call(address, GET).await {
            Ok(Frame::Null) => {}
            Ok(other) if field(&other, "tracking-active").is_none() => return Ok(Err(Obstacle::ContinuousDetection)),
            Ok(other) => return Ok(Err(foreign_session(&other))),
            Err(error) => return refusal(error).map(Err),
        }
        let seconds = self.duration.as_secs().to_string();
        let start = ["HOTKEYS", "START", "METRICS", "2", "CPU", "NET", "COUNT", KEYS_PER_NODE, "DURATION", &seconds];
        let [started, session] = self.client.pipeline(address, [&start, GET]).await?;
        match started {
            Ok(_) => Ok(Ok(start_time(&session.map_err(with_cleanup_hint)?))),
            Err(error) if error.reply().contains("already in progress") => Ok(Err(Obstacle::RunningSession)),
            Err(error) => refusal(error).map(Err).map_err(with_cleanup_hint),
        }
    }

    fn activity(&self, before: &Fields, after: &Fields, seconds: f64) -> Activity {
        // A counter falls at CONFIG RESETSTAT.
        let rate = |counter: &dyn Fn(&Fields) -> f64| (counter(after) - counter(before)).max(0.0) / seconds;
        let mut activity = Activity { net_bytes: rate(&client_bytes), ..Activity::default() };
        for name in after.0.keys() {
            let command = name.strip_prefix("cmdstat_").and_then(|name| self.table.lookup_full(name.as_bytes()));
            let Some(command) = command else { continue };
            let info = self.table.entry(command).info();
            if info.keys.is_empty() {
                continue;
            }
            let cpu_us = rate(&|fields| attribute(fields.text(name), "usec="));
            if info.flags.has(Flags::NOSCRIPT) || info.flags.has(Flags::PUBSUB) {
                // A script counts as requests through its calls.
                activity.other_cpu_us += cpu_us;
                continue;
            }
            let commands = if info.flags.has(Flags::WRITE) { &mut activity.writes } else { &mut activity.reads };
            commands.calls += rate(&|fields| attribute(fields.text(name), "calls="));
            commands.cpu_us += cpu_us;
        }
        activity
    }
}

fn client_bytes(stats: &Fields) -> f64 {
    let all = stats.number("total_net_input_bytes") + stats.number("total_net_output_bytes");
    let replication = stats.number("total_net_repl_input_bytes") + stats.number("total_net_repl_output_bytes");
    all as f64 - replication as f64
}

fn is_database(field: &str) -> bool {
    field.strip_prefix("db").is_some_and(|index| index.parse::<u32>().is_ok())
}

/// Reads and removes the session that began at `own_start_time`. Any other session is left as it is.
async fn finish(
    client: &Client,
    address: &Address,
    own_start_time: u64,
) -> Result<std::result::Result<Frame, Obstacle>> {
    let reply = client.call(address, GET).await?;
    if matches!(reply, Frame::Null) {
        return Ok(Err(Obstacle::RemovedSession));
    }
    if start_time(&reply) != own_start_time {
        return Ok(Err(foreign_session(&reply)));
    }
    if number(&reply, "tracking-active") == 1 {
        client.call(address, &["HOTKEYS", "STOP"]).await?;
    }
    match client.call(address, &["HOTKEYS", "RESET"]).await {
        // Another session has replaced this one meanwhile.
        Err(error) if error.reply().contains("in progress") => {}
        result => drop(result?),
    }
    Ok(Ok(reply))
}

fn with_cleanup_hint(error: Error) -> Error {
    error.with_hint("The node may keep the session's results; remove them with HOTKEYS RESET.")
}

fn refusal(error: Error) -> Result<Obstacle> {
    match error.code() {
        "NOPERM" => Ok(Obstacle::NoPermission),
        "ERR" => Ok(Obstacle::Unsupported),
        _ => Err(error),
    }
}

fn foreign_session(reply: &Frame) -> Obstacle {
    if number(reply, "tracking-active") == 1 { Obstacle::RunningSession } else { Obstacle::FinishedSession }
}

fn start_time(reply: &Frame) -> u64 {
    number(reply, "collection-start-time-unix-ms")
}

fn number(reply: &Frame, name: &str) -> u64 {
    field(reply, name).map_or(0, FrameExt::count)
}

/// `HOTKEYS GET` wraps its fields in an array of one element.
fn field<'a>(reply: &'a Frame, name: &str) -> Option<&'a Frame> {
    reply.elements().first()?.field(name)
}

/// A number in a value of INFO such as `calls=7,usec=20`. Zero if it is missing.
fn attribute(value: &str, prefix: &str) -> f64 {
    let number = value.split(',').find_map(|part| part.strip_prefix(prefix)?.parse::<f64>().ok());
    number.filter(|number| number.is_finite()).unwrap_or(0.0)
}

impl Measurement {
    fn add_session(&mut self, results: &Frame) {
        let seconds = number(results, "collection-duration-ms").max(1) as f64 / 1000.0;
        let rates = |list: &str| {
            let (pairs, _) = field(results, list).map_or(&[][..], FrameExt::elements).as_chunks();
            pairs.iter().map(move |[name, amount]| (name.bytes().to_vec(), amount.count() as f64 / seconds))
        };
        // Keys can share a name, if it is truncated or redacted, or in different databases. The heaviest one counts.
        for (name, net_bytes) in rates("by-net-bytes") {
            let cost = self.keys.entry(name).or_default();
            cost.net_bytes = cost.net_bytes.max(net_bytes);
        }
        for (name, cpu_us) in rates("by-cpu-time-us") {
            let cost = self.keys.entry(name).or_default();
            cost.cpu_us = cost.cpu_us.max(cpu_us);
        }
        self.total.net_bytes = number(results, "net-bytes-all-commands-all-slots") as f64 / seconds;
        self.total.cpu_us = number(results, "all-commands-all-slots-us") as f64 / seconds;
    }

    fn add_window(&mut self, window: &Frame, is_detecting: bool) {
        // An empty list means that no key was used only if the detection is on.
        if window.elements().is_empty() && !is_detecting {
            self.source = Source::Nothing(Obstacle::ContinuousDetection);
            return;
        }
        self.source = Source::Window;
        for entry in window.elements() {
            let Some(name) = entry.field("key") else { continue };
            let requests = entry.field("qps").map_or(0, FrameExt::count) as f64;
            let cost = self.keys.entry(name.bytes().to_vec()).or_default();
            cost.requests = cost.requests.max(requests);
        }
        // The window may be busier than the measurement, and a request may name several keys.
        let listed: f64 = self.keys.values().map(|cost| cost.requests).sum();
        self.total.requests = listed.max(self.activity.reads.calls + self.activity.writes.calls);
    }

    fn add_info(&mut self, info: &Fields, obstacle: Obstacle) {
        if info.number("hotkeys_tracking") == 0 {
            self.source = Source::Nothing(obstacle);
            return;
        }
        self.source = Source::Info(obstacle);
        let seconds = info.number("hotkeys_seconds").max(1) as f64;
        for line in (1..).map_while(|rank| info.0.get(&format!("hotkey_by_bytes_{rank}"))) {
            let Some((numbers, quoted)) = line.split_once(",key=") else { continue };
            let Some(name) = split_words(quoted.as_bytes()).ok().and_then(|mut words| words.pop()) else { continue };
            let net_bytes = attribute(numbers, "bytes=") / seconds;
            let percent = attribute(numbers, "percent=");
            // The first key has the most exact percentage.
            if self.keys.is_empty() && percent > 0.0 {
                self.total.net_bytes = net_bytes * 100.0 / percent;
            }
            self.keys.entry(name).or_insert(Cost { net_bytes, ..Cost::default() });
        }
    }
}
