//! Predicts whether a CONFIG SET would evict most keys, as `maxmemory 75` does when `75%` was meant.

use futures_util::future::join_all;
use indicatif::HumanBytes;

use crate::admin::{Client, Fields, Node};
use crate::base::number::parse_memory;
use crate::output::counted;

const EXEMPT_DATABASES: &str = "maxmemory-exempt-databases";

/// Returns a warning for each node that would evict most of its keys if these directives were set.
pub(super) async fn warnings(client: &Client, nodes: &[&Node], changes: &[[&str; 2]]) -> Vec<String> {
    let canonical = |name: &str| name.to_lowercase().replace("slave-", "replica-");
    let changes = Fields(changes.iter().map(|[name, value]| (canonical(name), value.to_lowercase())).collect());
    let mut warnings = Vec::new();
    let holders = || nodes.iter().filter(|node| node.info.key_count() > 0);
    let command = ["CONFIG", "GET", EXEMPT_DATABASES, "replica-ignore-maxmemory"];
    let replies = join_all(holders().map(|node| client.fields(&node.address, &command))).await;
    for (node, reply) in holders().zip(replies) {
        // The defaults are assumed if the user may not run CONFIG GET.
        let mut config = reply.unwrap_or_default();
        let (_, share_before) = predict(node, &config);
        config.0.extend(changes.0.clone());
        let (limit, share) = predict(node, &config);
        if share > share_before.max(0.5) {
            warnings.push(format!(
                "warning: {} would evict about {:.0} % of its {}: it would be limited to {}, and holds {}",
                node.address,
                share * 100.0,
                counted(node.info.key_count(), "key"),
                HumanBytes(limit),
                HumanBytes(node.info.data_memory())
            ));
        }
    }
    warnings
}

/// Returns the dataset's memory limit, and the share of keys that this limit would evict. Directives that `config`
/// lacks are read from INFO.
fn predict(node: &Node, config: &Fields) -> (u64, f64) {
    let info = &node.info;
    let value = |name: &str| config.0.get(name).map_or(info.text(&name.replace('-', "_")), String::as_str);
    // Zero means no limit. An invalid value is treated the same way, because the node will reject it.
    let bytes = |text: &str| parse_memory(text.as_bytes()).ok().filter(|bytes| *bytes > 0).unwrap_or(u64::MAX);
    let process_limit = bytes(value("process-memory-limit"));
    let maxmemory = match value("maxmemory").strip_suffix('%') {
        Some(percent) => (process_limit / 100).saturating_mul(bytes(percent)),
        None => bytes(value("maxmemory")),
    };
    let overhead = info.number("used_memory_rss").saturating_sub(info.number("allocator_resident"));
    let limit = maxmemory.min(process_limit.saturating_sub(overhead));
    let data = info.data_memory();
    let excess =
        data.saturating_sub(limit) as f64 / data.saturating_sub(info.number("used_memory_startup")).max(1) as f64;
    let evicts = node.member.is_master() || value("replica-ignore-maxmemory") == "no";
    let evictable = if evicts { info.evictable_keys(value("maxmemory-policy"), value(EXEMPT_DATABASES)) } else { 0 };
    (limit, excess.min(evictable as f64 / info.key_count() as f64))
}
