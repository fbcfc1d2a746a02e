//! The text and the JSON of `russet cluster hotkeys`, with the remedies.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::load::{Access, Cause, Key, Load, Resource, Shard, share};
use super::measure::{Measurement, Obstacle, Source};
use crate::admin::Error;
use crate::admin::address::Address;
use crate::cluster::status::size;
use crate::output::{Outcome, counted, escape, table, wrap};

const LARGE_VALUE_BYTES: u64 = 100_000;
/// A longer list of nodes is abbreviated.
const NAMED_NODES_MAX: usize = 3;

pub(super) fn outcome(
    seed: &Address,
    is_standalone: bool,
    load: &Load,
    nodes: &[&Measurement],
    errors: &[Error],
) -> Outcome {
    let seconds = nodes.iter().map(|node| node.seconds).fold(0.0, f64::max);
    let remedies = remedies(seed, load);
    let is_complete = errors.is_empty() && !nodes.iter().any(|node| matches!(node.source, Source::Nothing(_)));

    let mut text = format!("Measured {} for {seconds:.1} s\n\n", counted(nodes.len(), "node"));
    text += &key_table(load, "BYTES/S", &load.by_net_bytes(), |key| (size(key.cost.net_bytes as u64), key.net_share));
    text += &key_table(load, "CPU", &load.by_cpu_time(), |key| (percent(key.cost.cpu_us / 1e6), key.cpu_share));
    let requests = |key: &Key| (format!("{:.0}", key.cost.requests), key.request_share);
    text += &key_table(load, "REQUESTS/S", &load.by_requests(), requests);
    text += &shard_table(load);
    for remedy in &remedies {
        text += &wrap(remedy);
    }
    if remedies.is_empty() {
        text += if is_complete { "No key or shard stands out.\n" } else { "Nothing that was measured stands out.\n" };
    }
    for note in source_notes(seed, is_standalone, nodes) {
        text += &wrap(&note);
    }
    for error in errors {
        text += &wrap(&format!("Not included: {}", error.message.replace('\n', ". ")));
    }

    let keys = |keys: Vec<&Key>| keys.into_iter().map(|key| key_json(load, key)).collect::<Vec<_>>();
    let json = json!({
        "seconds": seconds,
        "by_net_bytes": keys(load.by_net_bytes()),
        "by_cpu_time": keys(load.by_cpu_time()),
        "by_requests": keys(load.by_requests()),
        "shards": (0..load.shards.len()).map(|index| shard_json(load, index)).collect::<Vec<_>>(),
        "nodes": nodes.iter().map(|node| node_json(node)).collect::<Vec<_>>(),
        "remedies": remedies,
        "errors": errors.iter().map(|error| &error.message).collect::<Vec<_>>(),
    });
    Outcome { text, json, exit_code: u8::from(!is_complete) }
}

/// The name comes last, because it can be long.
fn key_table(load: &Load, title: &str, keys: &[&Key], figures: fn(&Key) -> (String, f64)) -> String {
    if keys.is_empty() {
        return String::new();
    }
    let row = |key: &&Key| {
        let (amount, share) = figures(key);
        vec![amount, load.shards[key.shard].master.to_string(), percent(share), escape(&key.name)]
    };
    table(&format!("{title} SHARD OF-SHARD KEY"), keys.iter().map(row).collect()) + "\n"
}

fn shard_table(load: &Load) -> String {
    let total: f64 = load.shards.iter().map(|shard| Resource::Requests.usage(shard)).sum();
    let row = |shard: &Shard| {
        let mut row = vec![shard.master.to_string(), shard.slot_count.to_string()];
        if shard.has_master {
            let rate = Resource::Requests.usage(shard);
            row.extend([
                format!("{rate:.0}"),
                percent(share(rate, total)),
                percent(share(shard.activity.writes.calls, rate)),
                size(Resource::NetBytes.usage(shard) as u64),
                percent(Resource::CpuTime.usage(shard) / 1e6),
            ]);
        } else {
            row.push("unknown".to_owned());
        }
        row
    };
    table("SHARD SLOTS REQUESTS/S SHARE WRITES BYTES/S CPU", load.shards.iter().map(row).collect()) + "\n"
}

fn remedies(seed: &Address, load: &Load) -> Vec<String> {
    let of_keys = load.keys.iter().filter(|key| key.is_hot).map(|key| key_remedy(load, key));
    let of_shards = (0..load.shards.len()).filter_map(|index| shard_remedy(seed, load, index));
    of_keys.chain(of_shards).collect()
}

fn shard_remedy(seed: &Address, load: &Load, index: usize) -> Option<String> {
    let resource = load.overused(index)?;
    let master = &load.shards[index].master;
    let usage = resource.usage(&load.shards[index]);
    let typical = load.typical(index, |shard| resource.usage(shard))?;
    let finding = match resource {
        Resource::Requests => format!("gets {usage:.0} requests a second, and a typical one {typical:.0}"),
        Resource::NetBytes => {
            format!("transfers {} a second, and a typical one {}", size(usage as u64), size(typical as u64))
        }
        Resource::CpuTime => {
            format!(
                "spends {} of a core in commands, and a typical one {}",
                percent(usage / 1e6),
                percent(typical / 1e6)
            )
        }
    };
    let weights = load.relieving_weights();
    let options: Vec<String> =
        weights.iter().map(|(master, weight)| format!("--weight {master}={weight:.4}")).collect();
    let spread = format!(
        "If many of its keys share a hash tag or a pinned database, spread them. Otherwise move some of its slots: \
         `russet cluster rebalance {seed} {}`",
        options.join(" ")
    );
    let advice = match load.cause(index, resource) {
        Cause::OneKey(name) => {
            format!("The key \"{}\" causes that, so moving slots would only move the load.", escape(&name))
        }
        Cause::ManyKeys => {
            format!("No single key causes that, unless commands such as MGET name it beside others. {spread}")
        }
        Cause::NoKeys => "Commands without keys cause that, such as PUBLISH; see its INFO commandstats.".to_owned(),
        Cause::Unknown => format!("Whether a single key causes that is unknown. {spread}"),
    };
    Some(format!("The shard {master} {finding}. {advice}"))
}

fn key_remedy(load: &Load, key: &Key) -> String {
    let state =
        if load.shards[key.shard].has_all_sessions { "is hot" } else { "is hot, or was within the last minute" };
    let mut remedy = format!("The key \"{}\" {state}.", escape(&key.name));
    if let Some(bytes) = key.value_bytes
        && bytes >= LARGE_VALUE_BYTES
    {
        remedy += &format!(" Its value takes {}, so split it, or read only parts of it.", size(bytes));
    }
    let for_reads = "keep it in a local cache, or spread its reads over more replicas";
    let for_writes = "batch its writes, or spread them over keys with different hash tags";
    remedy += &match load.access(key) {
        Some(Access::Read) => format!(" It seems to be mostly read: {for_reads}."),
        Some(Access::Written) => format!(" It seems to be mostly written: {for_writes}."),
        None => format!(" If it is mostly read, {for_reads}. Otherwise {for_writes}."),
    };
    remedy
}

/// The notes on nodes without a session, grouped by reason.
fn source_notes(seed: &Address, is_standalone: bool, nodes: &[&Measurement]) -> Vec<String> {
    let mut groups: BTreeMap<(&str, &Obstacle), Vec<String>> = BTreeMap::new();
    for node in nodes {
        let group = match &node.source {
            Source::Session | Source::Window => continue,
            Source::Info(obstacle) => {
                ("come from INFO hotkeys, which averages up to a minute and lacks CPU times", obstacle)
            }
            Source::Nothing(obstacle) => ("are unknown", obstacle),
        };
        groups.entry(group).or_default().push(node.address.to_string());
    }
    let mut notes = Vec::new();
    for ((consequence, obstacle), addresses) in groups {
        let mut names = addresses[..addresses.len().min(NAMED_NODES_MAX)].join(", ");
        if addresses.len() > NAMED_NODES_MAX {
            names += &format!(" and {} more", addresses.len() - NAMED_NODES_MAX);
        }
        let mut note = format!("The keys of {names} {consequence}. The reason: {}.", reason(obstacle));
        if *obstacle == Obstacle::FinishedSession {
            let tool = if is_standalone { "cli" } else { "cluster call" };
            note += &format!(" If nobody needs them, run `russet {tool} {seed} HOTKEYS RESET`");
        }
        notes.push(note);
    }
    notes
}

fn reason(obstacle: &Obstacle) -> &'static str {
    match obstacle {
        Obstacle::RunningSession => "another HOTKEYS session is running",
        Obstacle::FinishedSession => "a HOTKEYS session would replace the results of an earlier one",
        Obstacle::RemovedSession => "another client has removed the HOTKEYS session",
        Obstacle::NoPermission => "this user may not run HOTKEYS",
        Obstacle::Unsupported => "the server lacks the HOTKEYS sessions of Redis 8.6",
        Obstacle::ContinuousDetection => "hotkeys-top-k is 0 there, or this user may not read that directive",
    }
}

/// A figure that no node has listed for this key is null.
fn key_json(load: &Load, key: &Key) -> Value {
    let known = |figure: f64| (figure > 0.0).then_some(figure);
    json!({
        "key": escape(&key.name),
        "shard": load.shards[key.shard].master,
        "net_bytes_per_second": known(key.cost.net_bytes),
        "net_share": known(key.net_share),
        "cpu_us_per_second": known(key.cost.cpu_us),
        "cpu_share": known(key.cpu_share),
        "requests_per_second": known(key.cost.requests),
        "request_share": known(key.request_share),
        "hot": key.is_hot,
        "value_bytes": key.value_bytes,
    })
}

fn shard_json(load: &Load, index: usize) -> Value {
    let shard = &load.shards[index];
    json!({
        "master": shard.master,
        "slots": shard.slot_count,
        "reads_per_second": shard.has_master.then_some(shard.activity.reads.calls),
        "writes_per_second": shard.has_master.then_some(shard.activity.writes.calls),
        "net_bytes_per_second": shard.has_master.then(|| Resource::NetBytes.usage(shard)),
        "cpu_us_per_second": shard.has_master.then(|| Resource::CpuTime.usage(shard)),
        "busy": load.overused(index).is_some(),
    })
}

fn node_json(node: &Measurement) -> Value {
    let (source, obstacle) = match &node.source {
        Source::Session => ("session", None),
        Source::Window => ("window", None),
        Source::Info(obstacle) => ("info", Some(obstacle)),
        Source::Nothing(obstacle) => ("none", Some(obstacle)),
    };
    json!({ "address": node.address, "source": source, "reason": obstacle.map(reason) })
}

fn percent(share: f64) -> String {
    format!("{:.1}%", 100.0 * share)
}
