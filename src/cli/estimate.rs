//! `russet estimate`: the memory that a dataset needs, without and with `value-compression`. Each key is built as the
//! server builds it, measured and dropped. Deliberately absent: search indexes, dictionaries and working memory.

use std::path::{Path, PathBuf};

use clap::{Args, value_parser};
use indicatif::HumanBytes;
use serde_json::json;

use super::cluster::rdb_file::RdbFile;
use super::dialer::ConnectionOptions;
use super::endpoint::Endpoint;
use super::output::{BYTES, Outcome, PathContext, bar, counted, table, wrap};
use crate::admin::client::{Connector, Fields};
use crate::admin::connection::{Connection, Frame, FrameExt};
use crate::admin::topology::all_slots;
use crate::admin::{Result, bail};
use crate::base::hash::HashSeed;
use crate::config::Config;
use crate::keyspace::Db;
use crate::persistence::rdb::build::{BuildLimits, Head};
use crate::persistence::rdb::decode;
use crate::reactor::start::random_seed;
use crate::resp::client::write_request;
use crate::storage::{EntryRef, OwnedEntry, Value};
use crate::types::compression::Codec;

/// Sampling stops after values of this total size.
const SAMPLE_BYTES_MAX: u64 = 256 << 20;
/// The values that one pipeline requests. A larger key is not read, because DUMP would block the server.
const PIPELINE_BYTES_MAX: u64 = 1 << 20;

#[derive(Args)]
pub(super) struct Arguments {
    /// An RDB file, or a running server: HOST:PORT, a URL, or a port of this machine
    #[arg(value_parser = parse_source, value_hint = clap::ValueHint::FilePath)]
    source: Source,
    /// Read about this many keys of a server
    #[arg(long, value_name = "COUNT", default_value_t = 100_000, value_parser = value_parser!(u64).range(1000..))]
    samples: u64,
    /// Print the result as JSON
    #[arg(long)]
    pub(super) json: bool,
    #[command(flatten)]
    connection: ConnectionOptions,
}

#[derive(Clone)]
enum Source {
    File(PathBuf),
    Server(Endpoint),
}

#[derive(Clone, Copy, Default)]
struct Totals {
    keys: u64,
    plain_bytes: u64,
    compressed_bytes: u64,
}

#[derive(Default)]
struct Estimate {
    codec: Codec,
    totals: Totals,
    sampled_keys: u64,
    /// The memory of the values that were read, without compression.
    sampled_bytes: u64,
    /// Sampled keys that count with the server's MEMORY USAGE.
    unmeasured_keys: u64,
    notes: Vec<String>,
}

pub(super) async fn run(arguments: &Arguments) -> Result<Outcome> {
    let mut estimate = Estimate::default();
    match &arguments.source {
        Source::File(path) => estimate.read_file(path)?,
        Source::Server(endpoint) => estimate.sample_server(endpoint, arguments).await?,
    }
    Ok(estimate.report())
}

fn parse_source(text: &str) -> std::result::Result<Source, &'static str> {
    match text.parse() {
        Ok(endpoint) if !Path::new(text).is_file() => Ok(Source::Server(endpoint)),
        _ if Path::new(text).exists() => Ok(Source::File(text.into())),
        _ => Err("expected an existing RDB file, HOST:PORT, or redis[s]://[[USER:]PASSWORD@]HOST[:PORT]"),
    }
}

impl Estimate {
    fn read_file(&mut self, path: &Path) -> Result<()> {
        let bar = bar("Reading", path.metadata().at(path)?.len(), BYTES);
        let mut file = RdbFile::open(path, &all_slots(), &bar)?;
        while let Some((_, key)) = file.next_key()? {
            let size = self.measure(key.entry);
            self.totals.add(size, 1.0);
        }
        self.sampled_keys = self.totals.keys;
        Ok(())
    }

    async fn sample_server(&mut self, endpoint: &Endpoint, arguments: &Arguments) -> Result<()> {
        endpoint.require_no_db()?;
        let (options, address) = (&arguments.connection, &endpoint.address);
        let connection = &mut options.dialer(&options.server_config()?, &[endpoint])?.connect(address).await?;
        let info = Fields::parse(&connection.call(&["INFO"]).await?);
        if info.0.contains_key("sentinel_masters") {
            bail!("{address} is a sentinel; pass the address of a master or a replica");
        } else if info.number("loading") == 1 {
            bail!("{address} is loading data; repeat the command when it is ready");
        } else if info.number("cluster_enabled") == 1 {
            connection.call(&["READONLY"]).await?;
            self.notes.push(format!("{address} is a cluster node; the estimate covers this node only."));
        }
        // Preserves the eviction order. Servers before Redis 7.2 lack the command.
        let _ = connection.call(&["CLIENT", "NO-TOUCH", "ON"]).await;
        // The largest database trains the dictionaries for the smaller ones, whose samples may be too small for that.
        let mut databases: Vec<_> = info.databases().filter(|(_, keys)| *keys > 0).collect();
        databases.sort_by_key(|(_, keys)| std::cmp::Reverse(*keys));
        for (db, keys) in databases {
            connection.call(&["SELECT", db]).await?;
            self.sample_database(connection, keys, keys as f64 / info.key_count() as f64, arguments.samples).await?;
        }
        Ok(())
    }

    /// Reads the selected database's `share` of the sample. Unless that covers every key, the first half only trains
    /// the dictionaries. Unlike RANDOMKEY, SCAN does not return the training keys again.
    async fn sample_database(
        &mut self,
        connection: &mut Connection,
        keys: u64,
        share: f64,
        samples: u64,
    ) -> Result<()> {
        let (mut training, mut measured) = (Totals::default(), Totals::default());
        let (mut cursor, mut progress, start_bytes) = ("0".to_owned(), 0.0, self.sampled_bytes);
        while progress < share || measured.keys == 0 {
            let page = connection.call(&["SCAN", &cursor, "COUNT", "100"]).await?;
            let [next, names] = page.elements() else { return Err(connection.failure("invalid reply to SCAN")) };
            let half = if progress < share / 2.0 { &mut training } else { &mut measured };
            half.add(self.sample_keys(connection, names.elements()).await?, 1.0);
            cursor = next.text();
            if cursor == "0" {
                self.totals.add(training, 1.0);
                self.totals.add(measured, 1.0);
                return Ok(());
            }
            let by_bytes = (self.sampled_bytes - start_bytes) as f64 / SAMPLE_BYTES_MAX as f64;
            progress = by_bytes.max((training.keys + measured.keys) as f64 / samples as f64);
        }
        self.totals.add(measured, keys as f64 / measured.keys as f64);
        Ok(())
    }

    async fn sample_keys(&mut self, connection: &mut Connection, names: &[Frame]) -> Result<Totals> {
        let limits = BuildLimits::new(&Config::default(), HashSeed::new(u128::from_le_bytes(random_seed()) as u64));
        let usages = pipeline(connection, &[b"MEMORY", b"USAGE"], names.iter()).await?;
        let ttls = pipeline(connection, &[b"PTTL"], names.iter()).await?;
        let (small, mut unmeasured): (Vec<usize>, Vec<usize>) =
            (0..names.len()).partition(|&index| usages[index].count() <= PIPELINE_BYTES_MAX);
        let largest = small.iter().map(|&index| usages[index].count()).fold(1, u64::max);
        let mut totals = Totals::default();
        for batch in small.chunks((PIPELINE_BYTES_MAX / largest) as usize) {
            let payloads = pipeline(connection, &[b"DUMP"], batch.iter().map(|&index| &names[index])).await?;
            for (&index, payload) in batch.iter().zip(payloads).filter(|(_, payload)| *payload != Frame::Null) {
                // Only the presence of an expiry time affects the size.
                let head = Head { key: names[index].bytes(), expire: (ttls[index].count() > 0).then_some(1), lru: 0 };
                if let Ok(entry) = decode::payload(payload.bytes(), head, &limits) {
                    totals.add(self.measure(entry), 1.0);
                } else {
                    self.sampled_bytes += usages[index].count();
                    unmeasured.push(index);
                }
            }
        }
        for bytes in unmeasured.iter().map(|&index| usages[index].count()) {
            totals.add(Totals { keys: 1, plain_bytes: bytes, compressed_bytes: bytes }, 1.0);
        }
        self.unmeasured_keys += unmeasured.len() as u64;
        self.sampled_keys += totals.keys;
        Ok(totals)
    }

    fn measure(&mut self, mut entry: OwnedEntry) -> Totals {
        let plain_bytes = memory_usage(entry.read());
        self.sampled_bytes += plain_bytes;
        self.codec.compress_entry(&mut entry);
        Totals { keys: 1, plain_bytes, compressed_bytes: memory_usage(entry.read()) }
    }

    fn report(self) -> Outcome {
        let Estimate { totals, sampled_keys, unmeasured_keys, mut notes, .. } = self;
        let Totals { keys, plain_bytes, compressed_bytes } = totals;
        if sampled_keys < keys {
            notes.push(format!("Extrapolated from {sampled_keys} keys. A sample can miss rare large keys."));
        }
        if unmeasured_keys > 0 {
            let (keys, limit) = (counted(unmeasured_keys, "key"), HumanBytes(PIPELINE_BYTES_MAX));
            notes.push(format!("The server's own size was used for {keys} above {limit} or of an unsupported type."));
        }
        let rows = [("no", plain_bytes), ("yes", compressed_bytes)].map(|(setting, bytes)| {
            let ratio = plain_bytes.max(1) as f64 / bytes.max(1) as f64;
            vec![setting.to_owned(), keys.to_string(), HumanBytes(bytes).to_string(), format!("{ratio:.2}")]
        });
        let text = table("VALUE-COMPRESSION KEYS MEMORY RATIO", rows.into()) + "\n";
        let json = json!({
            "keys": keys, "plain_bytes": plain_bytes, "compressed_bytes": compressed_bytes,
            "sampled_keys": sampled_keys, "unmeasured_keys": unmeasured_keys, "notes": notes,
        });
        Outcome::new(notes.iter().fold(text, |text, note| text + &wrap(note)), json)
    }
}

impl Totals {
    fn add(&mut self, other: Totals, weight: f64) {
        let add = |sum: &mut u64, amount: u64| *sum = sum.saturating_add((amount as f64 * weight).round() as u64);
        add(&mut self.keys, other.keys);
        add(&mut self.plain_bytes, other.plain_bytes);
        add(&mut self.compressed_bytes, other.compressed_bytes);
    }
}

/// Runs a command for each key. A key that has migrated to another node yields null, like a deleted key.
async fn pipeline(
    connection: &mut Connection,
    command: &[&[u8]],
    names: impl ExactSizeIterator<Item = &Frame>,
) -> Result<Vec<Frame>> {
    let (count, mut requests, mut replies) = (names.len(), Vec::new(), Vec::new());
    names.for_each(|name| write_request(&mut requests, &[command, &[name.bytes()]].concat()));
    connection.send(&requests).await?;
    for _ in 0..count {
        replies.push(match connection.reply().await {
            Err(error) if error.message.contains(": MOVED ") || error.message.contains(": ASK ") => Frame::Null,
            reply => reply?,
        });
    }
    Ok(replies)
}

pub(super) fn memory_usage(entry: EntryRef<'_>) -> u64 {
    (Db::entry_overhead(entry) + if let Value::Object(object) = entry.value() { object.memory_bytes() } else { 0 })
        as u64
}
