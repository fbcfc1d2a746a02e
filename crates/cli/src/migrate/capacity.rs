//! How much memory a server has for data and for replies, according to INFO.

use indicatif::HumanBytes;

use super::facts::version;
use super::{Arguments, Findings};
use crate::admin::{Capacity, Fields, Node};

pub(super) const PAGE_BYTES_MAX: u64 = 512 << 10;
pub(super) const PAGE_BYTES_MIN: u64 = 8 << 10;
/// Redis and Valkey allocate a latency histogram when a command first runs, and a migration uses about 30 commands.
const HISTOGRAM_BYTES: u64 = 800 << 10;
const RUSSET_HISTOGRAM_BYTES: u64 = 64 << 10;

/// The memory that counts against `maxmemory`.
pub(super) fn used(info: &Fields) -> u64 {
    info.number("used_memory").saturating_sub(info.number("mem_not_counted_for_evict"))
}

/// An estimate of the memory that the source's data needs on the target.
pub(super) fn needed(source: &Node, target: &Node) -> u64 {
    let info = &source.info;
    let overhead = ["used_memory_startup", "mem_replication_backlog", "mem_clients_normal"];
    let saved = if target.compresses_values() { 0 } else { info.number("compression_saved_bytes") };
    let total_bytes = used(info).saturating_add(saved);
    overhead.iter().fold(total_bytes, |bytes, field| bytes.saturating_sub(info.number(field)))
}

/// The amount of data that can fit within the process's memory limit. A migration leaves its source intact, so it is
/// refused only beyond the tolerance of this estimate.
pub(super) fn process_capacity(info: &Fields) -> u64 {
    Capacity::of(info).at_best().process_bytes
}

/// The memory usage, as `used` computes it, above which the server evicts keys or refuses writes.
pub(super) fn limit(info: &Fields) -> u64 {
    Capacity::of(info).at_best().bytes()
}

/// Can the server evict keys? True if it does not report that.
pub(super) fn can_evict(info: &Fields) -> bool {
    info.text("maxmemory_policy") != "noeviction" && (info.text("maxmemory") != "0" || limit(info) < u64::MAX)
}

/// The largest reply buffer that would evict at most 1% of the data.
pub(super) fn reply_bytes_max(info: &Fields) -> u64 {
    limit(info).saturating_sub(used(info)).saturating_add(limit(info) / 100)
}

pub(super) fn page_bytes(node: &Node) -> u64 {
    (limit(&node.info) / 4096).clamp(PAGE_BYTES_MIN, PAGE_BYTES_MAX)
}

/// Would the replication backlog, which a first replica creates and fills, evict more than 1 % of the data?
pub(super) fn backlog_would_evict(info: &Fields) -> bool {
    info.number("repl_backlog_size").saturating_sub(info.number("repl_backlog_histlen")) > reply_bytes_max(info)
}

/// The memory that a copy needs on the target besides the keys: its commands' histograms, and a rewritten page.
pub(super) fn copy_overhead(target: &Node) -> u64 {
    let histogram_bytes = if target.product().0 == "Russet" { RUSSET_HISTOGRAM_BYTES } else { HISTOGRAM_BYTES };
    histogram_bytes + page_bytes(target)
}

/// Checks the source's free memory. The histograms of the migration's commands can cause evictions on a full source.
pub(super) fn check_source(source: &Node, findings: &mut Findings) {
    if source.product().0 != "Russet" && version(source) >= (7, 0) && reply_bytes_max(&source.info) < HISTOGRAM_BYTES {
        findings.warnings.push(format!(
            "{} is full, and needs up to {} for the statistics of new commands, unless it has latency-tracking no",
            source.address,
            HumanBytes(HISTOGRAM_BYTES)
        ));
    }
}

/// The percentage of the process's limit that `maxmemory` was set to. CONFIG GET reports only the resulting bytes.
pub(super) fn maxmemory_percent(info: &Fields) -> Option<u64> {
    let limit = info.number("process_memory_limit");
    let maxmemory = info.number("maxmemory");
    (1..=100).find(|percent| maxmemory > 0 && limit.saturating_mul(*percent) / 100 == maxmemory)
}

/// Checks the memory of a target that is about to become a replica with this `maxmemory`. The exact requirement is
/// known only after the sync.
pub(super) fn check(arguments: &Arguments, source: &Node, target: &Node, maxmemory: u64, findings: &mut Findings) {
    let needed = needed(source, target);
    let address = &target.address;
    let form = if source.compresses_values() && !target.compresses_values() { " uncompressed" } else { "" };
    let problem = format!("{address} cannot hold the{form} data, about {}", HumanBytes(needed));
    let may_shrink = target.compresses_values() && !source.compresses_values();
    if needed > process_capacity(&target.info)
        && !may_shrink
        && !target.is_link_up()
        && !arguments.skips("process-memory-limit")
    {
        let limit = HumanBytes(target.info.number("process_memory_limit"));
        findings.obstacles.push(format!(
            "{problem}, in a process of {limit}; give it more memory, or pass --skip process-memory-limit to try the sync"
        ));
    } else if (1..needed).contains(&maxmemory) {
        findings.warnings.push(format!(
            "{problem}, within a maxmemory of {}, unless it stores them more compactly",
            HumanBytes(maxmemory)
        ));
    }
}
