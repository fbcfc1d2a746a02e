//! Estimates the memory for the data of a running server or cluster. A few keys can hold most of the data, so the
//! server is asked for the size of every key. Values are sampled from each size class, to convert the server's sizes
//! into Russet's.

use std::cell::Cell;
use std::collections::BTreeMap;

use indicatif::ProgressBar;

use super::{Arguments, Estimate, PIPELINE_BYTES_MAX, Totals, excerpt, memory_usage};
use crate::admin::address::Address;
use crate::admin::hidden_keys::has_hidden_keys;
use crate::admin::{Client, Connection, Fields, Frame, FrameExt, Result, Survey, bail};
use crate::base::HashSeed;
use crate::config::Config;
use crate::endpoint::Endpoint;
use crate::key_scan::{self, Cursor, HIDDEN_KEYS_NOTICE, pipeline};
use crate::output::bar;
use crate::persistence::rdb::{BuildLimits, Head, decode};
use crate::reactor::start::random_seed;
use crate::session::concurrently;

/// The sampling rate is chosen to read about this many bytes.
const SAMPLE_BYTES_MAX: u64 = 256 << 20;
/// This many keys of each size class are always read, regardless of the sampling rate.
const CLASS_SAMPLES_MIN: u64 = 32;
/// The number of elements from which the server extrapolates a collection's size (SAMPLES). Its default of 5 is
/// inaccurate for elements of uneven size.
const USAGE_SAMPLES: &[u8] = b"200";

/// A size class: the keys of one database whose sizes round to the same power of two.
#[derive(Default)]
struct Class {
    keys: u64,
    server_bytes: u64,
    /// Grows by the sampling rate for each key. A key is sampled whenever this reaches 1.
    credit: f64,
    sampled_server_bytes: u64,
    sampled: Totals,
    /// The sampled keys for which the server's own size was used.
    unmeasured_keys: u64,
    /// The samples from the second half of the scan, by which time the compression dictionaries have been trained.
    trained: Totals,
}

struct Key<'a> {
    name: &'a [u8],
    server_bytes: u64,
}

pub(super) async fn run(estimate: &mut Estimate, endpoint: &Endpoint, arguments: &Arguments) -> Result<()> {
    endpoint.require_no_db()?;
    let options = &arguments.connection;
    let seed = &endpoint.address;
    let client = Client::new(Box::new(options.dialer(&options.server_config()?, &[endpoint])?));
    let info = client.fields(seed, &["INFO"]).await?;
    if info.0.contains_key("sentinel_masters") {
        bail!("{seed} is a sentinel; pass the address of a master or a replica");
    }
    let is_cluster = info.number("cluster_enabled") == 1;
    let mut nodes = vec![(seed.clone(), info.clone())];
    if is_cluster && arguments.cluster {
        nodes = node_per_shard(&client, seed, &info).await?;
    } else if is_cluster {
        estimate.notes.push(format!("{seed} is a cluster node; the estimate covers this node only."));
        estimate.notes.push("Pass --cluster to cover every shard.".to_owned());
    }
    if let Some((address, _)) = nodes.iter().find(|(_, info)| info.number("loading") == 1) {
        bail!("{address} is loading data; repeat the command when it is ready");
    }
    concurrently(nodes.iter_mut().map(|(address, info)| key_scan::complete_databases(&client, address, info))).await?;
    let sum = |amount: fn(&Fields) -> u64| nodes.iter().map(|(_, info)| amount(info) as f64).sum::<f64>().max(1.0);
    let keys = sum(Fields::key_count);
    let bytes = sum(|info| info.number("used_memory").max(info.number("used_memory_uncompressed")));
    let rate = (arguments.samples as f64 / keys).min(SAMPLE_BYTES_MAX as f64 / bytes);
    let bar = bar("Scanning", keys as u64, "{pos} of {len} keys");
    let is_partial = Cell::new(false);
    let scans = nodes.iter().map(async |(address, info)| {
        let mut connection = client.connect(address).await?;
        let mut classes = Vec::new();
        key_scan::prepare(&mut connection, is_cluster).await?;
        // Scan the largest database first, so that it trains the compression dictionaries. The samples of smaller
        // databases may be too few for that.
        let mut databases: Vec<_> = info.databases().collect();
        databases.sort_by_key(|(_, keys)| std::cmp::Reverse(*keys));
        for (db, keys) in databases {
            connection.call(&["SELECT", db]).await?;
            if has_hidden_keys(&mut connection).await? {
                is_partial.set(true);
            }
            classes.extend(scan_database(estimate, &mut connection, keys, rate, &bar).await?.into_values());
        }
        Ok(classes)
    });
    let classes_by_node = concurrently(scans).await?;
    if is_partial.get() {
        estimate.notes.push(HIDDEN_KEYS_NOTICE.to_owned());
    }
    for ((address, _), classes) in nodes.into_iter().zip(classes_by_node) {
        let mut shard = Totals::default();
        for class in classes {
            shard.add(class.extrapolate());
            estimate.sampled_keys += class.sampled.keys;
            estimate.unmeasured_keys += class.unmeasured_keys;
        }
        estimate.totals.add(shard);
        estimate.shards.insert(address, shard);
    }
    Ok(())
}

/// Chooses one node to read per shard. If the seed is a replica, replicas are preferred, because the operator evidently
/// wants to avoid load on the masters.
async fn node_per_shard(client: &Client, seed: &Address, seed_info: &Fields) -> Result<Vec<(Address, Fields)>> {
    let survey = Survey::take(client, seed).await?;
    let mut nodes = Vec::new();
    for master in survey.owners() {
        let replica =
            survey.replicas_of(master).find(|replica| seed_info.text("role") != "master" && replica.is_link_up());
        let node = replica.unwrap_or(master);
        node.require_reachable()?;
        nodes.push((node.address.clone(), node.info.clone()));
    }
    Ok(nodes)
}

async fn scan_database(
    estimate: &Estimate,
    connection: &mut Connection,
    key_count: u64,
    rate: f64,
    bar: &ProgressBar,
) -> Result<BTreeMap<u32, Class>> {
    let limits = BuildLimits::new(&Config::default(), HashSeed::new(u128::from_le_bytes(random_seed()) as u64));
    let mut cursor = Cursor::default();
    let mut classes = BTreeMap::<u32, Class>::new();
    let mut scanned_keys = 0;
    while let Some(names) = cursor.next_page(connection, &[b"SCAN"], &[b"COUNT", b"200"]).await? {
        let commands =
            names.iter().map(|name| vec![b"MEMORY".as_slice(), b"USAGE", name.bytes(), b"SAMPLES", USAGE_SAMPLES]);
        let usages = pipeline(connection, commands).await?;
        let keys =
            names.iter().zip(usages).map(|(name, usage)| Key { name: name.bytes(), server_bytes: usage.count() });
        let mut chosen: Vec<Key<'_>> = keys.filter(|key| key.server_bytes > 0).collect();
        chosen.retain(|key| classes.entry(key.server_bytes.ilog2()).or_default().count(key, rate));
        let largest = chosen.iter().map(|key| key.server_bytes).fold(1, u64::max);
        for batch in chosen.chunks((PIPELINE_BYTES_MAX / largest).max(1) as usize) {
            for (key, size) in batch.iter().zip(measure(estimate, connection, batch, &limits).await?) {
                let class = classes.entry(key.server_bytes.ilog2()).or_default();
                class.unmeasured_keys += u64::from(size.is_none());
                let size = size.unwrap_or(incompressible(key.server_bytes));
                class.sampled_server_bytes = class.sampled_server_bytes.saturating_add(key.server_bytes);
                class.sampled.add(size);
                if scanned_keys >= key_count / 2 {
                    class.trained.add(size);
                }
            }
        }
        scanned_keys += names.len() as u64;
        bar.inc(names.len() as u64);
    }
    Ok(classes)
}

/// Measures a batch of keys. The result is None for a key that cannot be rebuilt. A large key is alone in its batch.
async fn measure(
    estimate: &Estimate,
    connection: &mut Connection,
    batch: &[Key<'_>],
    limits: &BuildLimits,
) -> Result<Vec<Option<Totals>>> {
    if let [key] = batch
        && key.server_bytes > PIPELINE_BYTES_MAX
    {
        let size = excerpt::read(connection, key.name, key.server_bytes).await?.and_then(|(payload, scale)| {
            let entry = decode::payload(&payload, Head { key: key.name, expire: None, lru: 0 }, limits).ok()?;
            Some(incompressible((memory_usage(entry.read()) as f64 * scale) as u64))
        });
        return Ok(vec![size]);
    }
    let replies =
        pipeline(connection, batch.iter().flat_map(|key| [vec![b"PTTL", key.name], vec![b"DUMP", key.name]])).await?;
    let build = |(key, [ttl, payload]): (&Key<'_>, &[Frame; 2])| {
        // The expiry time is a placeholder, because only its presence affects the key's size.
        let head = Head { key: key.name, expire: (ttl.count() > 0).then_some(1), lru: 0 };
        Some(estimate.measure(decode::payload(payload.bytes(), head, limits).ok()?))
    };
    Ok(batch.iter().zip(replies.as_chunks().0).map(build).collect())
}

fn incompressible(bytes: u64) -> Totals {
    Totals { keys: 1, plain_bytes: bytes, compressed_bytes: bytes }
}

impl Class {
    /// Counts a key, and returns whether its value is to be sampled.
    fn count(&mut self, key: &Key<'_>, rate: f64) -> bool {
        self.keys += 1;
        self.server_bytes = self.server_bytes.saturating_add(key.server_bytes);
        let credit = self.credit + rate;
        self.credit = credit.fract();
        credit >= 1.0 || self.keys <= CLASS_SAMPLES_MIN
    }

    fn extrapolate(&self) -> Totals {
        let is_partial = self.sampled.keys < self.keys;
        let typical = if is_partial && self.trained.keys >= CLASS_SAMPLES_MIN { self.trained } else { self.sampled };
        let plain = self.sampled.plain_bytes as f64 * self.server_bytes as f64 / self.sampled_server_bytes as f64;
        let compressed = plain * typical.compressed_bytes as f64 / typical.plain_bytes as f64;
        Totals { keys: self.keys, plain_bytes: plain.round() as u64, compressed_bytes: compressed.round() as u64 }
    }
}
