//! `russet estimate`: the memory that a dataset needs, without and with `value-compression`. Each key is built as the
//! server builds it, measured and dropped. Deliberately absent: search indexes, dictionaries and working memory.

mod census;
mod excerpt;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use clap::{Args, value_parser};
use indicatif::HumanBytes;
use serde::Serialize;
use serde_json::json;

use super::cluster::rdb_file::RdbFile;
use super::dialer::ConnectionOptions;
use super::endpoint::Endpoint;
use super::output::{BYTES, Outcome, PathContext, bar, counted, table, wrap};
use crate::admin::Result;
use crate::admin::address::Address;
use crate::admin::topology::all_slots;
use crate::keyspace::Db;
use crate::storage::{EntryRef, OwnedEntry, Value};
use crate::types::Codec;

/// The maximum total size of the values that one pipeline requests. A larger key is not dumped, because that would
/// block the server.
const PIPELINE_BYTES_MAX: u64 = 1 << 20;

#[derive(Args)]
pub(super) struct Arguments {
    /// An RDB file, or a running server: HOST:PORT, a URL, or a port of this machine
    #[arg(value_parser = parse_source, value_hint = clap::ValueHint::FilePath)]
    source: Source,
    /// Read about this many values of a server
    #[arg(long, value_name = "COUNT", default_value_t = 100_000, value_parser = value_parser!(u64).range(1000..))]
    samples: u64,
    /// Cover every shard of the node's cluster
    #[arg(long)]
    cluster: bool,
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

#[derive(Clone, Copy, Default, Serialize)]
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
    /// The totals of each shard, keyed by the node that was read.
    shards: BTreeMap<Address, Totals>,
    /// The number of sampled keys that could not be rebuilt, and whose size is taken from the server's MEMORY USAGE
    /// instead.
    unmeasured_keys: u64,
    notes: Vec<String>,
}

pub(super) async fn run(arguments: &Arguments) -> Result<Outcome> {
    let mut estimate = Estimate::default();
    match &arguments.source {
        Source::File(path) => estimate.read_file(path)?,
        Source::Server(endpoint) => census::run(&mut estimate, endpoint, arguments).await?,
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
            self.totals.add(size);
        }
        self.sampled_keys = self.totals.keys;
        Ok(())
    }

    fn measure(&self, mut entry: OwnedEntry) -> Totals {
        let plain_bytes = memory_usage(entry.read());
        self.codec.compress_entry(&mut entry);
        Totals { keys: 1, plain_bytes, compressed_bytes: memory_usage(entry.read()) }
    }

    fn report(self) -> Outcome {
        let Estimate { totals, sampled_keys, unmeasured_keys, mut notes, shards, .. } = self;
        let Totals { keys, plain_bytes, compressed_bytes } = totals;
        if sampled_keys < keys {
            notes.push(format!("Extrapolated from the sizes of all keys and the values of {sampled_keys}."));
        }
        if unmeasured_keys > 0 {
            let keys = counted(unmeasured_keys, "key");
            let limit = HumanBytes(PIPELINE_BYTES_MAX);
            notes.push(format!("The server's own size was used for {keys} above {limit} or of an unsupported type."));
        }
        let rows = [("no", plain_bytes), ("yes", compressed_bytes)].map(|(setting, bytes)| {
            let ratio = plain_bytes.max(1) as f64 / bytes.max(1) as f64;
            vec![setting.to_owned(), keys.to_string(), HumanBytes(bytes).to_string(), format!("{ratio:.2}")]
        });
        let mut text = table("VALUE-COMPRESSION KEYS MEMORY RATIO", rows.into()) + "\n";
        if shards.len() > 1 {
            let rows = shards.iter().map(|(address, shard)| {
                let [plain, compressed] = [shard.plain_bytes, shard.compressed_bytes].map(HumanBytes);
                vec![address.to_string(), shard.keys.to_string(), plain.to_string(), compressed.to_string()]
            });
            text += &(table("SHARD KEYS PLAIN COMPRESSED", rows.collect()) + "\n");
        }
        let json = json!({
            "keys": keys, "plain_bytes": plain_bytes, "compressed_bytes": compressed_bytes,
            "sampled_keys": sampled_keys, "unmeasured_keys": unmeasured_keys, "notes": notes, "shards": shards,
        });
        Outcome::new(notes.iter().fold(text, |text, note| text + &wrap(note)), json)
    }
}

impl Totals {
    fn add(&mut self, other: Totals) {
        self.keys += other.keys;
        self.plain_bytes = self.plain_bytes.saturating_add(other.plain_bytes);
        self.compressed_bytes = self.compressed_bytes.saturating_add(other.compressed_bytes);
    }
}

fn memory_usage(entry: EntryRef<'_>) -> u64 {
    (Db::entry_overhead(entry) + if let Value::Object(object) = entry.value() { object.memory_bytes() } else { 0 })
        as u64
}
