//! `russet cluster status`.

use std::collections::BTreeSet;

use serde_json::json;

use super::failover::failback_target;
use crate::admin::Result;
use crate::admin::address::Address;
use crate::admin::status::{NodeStatus, Shard, Status};
use crate::output::{Outcome, counted, folded_table, wrap};
use crate::session::Session;

pub(crate) async fn run(session: &Session<'_>, seed: &Address) -> Result<Outcome> {
    let survey = session.survey(seed).await?;
    let status = Status::of(&survey);
    let nodes = || status.shards.iter().flat_map(|shard| &shard.nodes);
    let mut header = "NODE ID ROLE STATE SLOTS KEYS MEMORY OPS/S LAG".to_owned();
    let mut rows: Vec<_> =
        status.shards.iter().flat_map(|shard| shard.nodes.iter().map(move |node| row(shard, node))).collect();
    let mut add_column = |title: &str, cell: fn(&NodeStatus) -> Option<&str>| {
        header += &format!(" {title}");
        for (row, node) in rows.iter_mut().zip(nodes()) {
            row.push(cell(node).unwrap_or("-").to_owned());
        }
    };
    let versions: BTreeSet<&str> = nodes().filter_map(|node| node.version.as_deref()).collect();
    if versions.len() > 1 {
        add_column("VERSION", |node| node.version.as_deref());
    }
    if nodes().any(|node| node.zone.is_some()) {
        add_column("ZONE", |node| node.zone.as_deref());
    }
    if nodes().any(|node| node.hostname.is_some()) {
        add_column("HOSTNAME", |node| node.hostname.as_deref());
    }
    let sync_rows: Vec<Vec<String>> = status.shards.iter().filter_map(|shard| sync_row(shard.nodes.first()?)).collect();
    let mut text = format!(
        "Cluster {}: {}, {}, {}\nVersion: {}\n\n{}\n",
        status.state,
        counted(survey.owners().count(), "shard"),
        counted(survey.nodes.len(), "node"),
        counted(status.keys, "key"),
        Vec::from_iter(versions).join(", "),
        folded_table(&header, &rows)
    );
    if !sync_rows.is_empty() {
        text += &format!("{}\n", folded_table("MASTER SYNC-REPLICATION COMMIT-P50 COMMIT-P99 IN-SYNC-SET", &sync_rows));
    }
    for migration in &status.migrations {
        let [source, target] = [&migration.source_id, &migration.target_id]
            .map(|id| survey.node(id).map_or(id.clone(), |node| node.address.to_string()));
        text += &wrap(&format!("Migrating slots {} from {source} to {target}: {}", migration.slots, migration.state));
    }
    let mut failbacks = Vec::new();
    for node in &survey.nodes {
        if let Some(target) = failback_target(&survey, node) {
            text += &wrap(&format!("Failback pending from {} to {}", node.address, target.address));
            failbacks.push(json!({ "source_id": node.id(), "target_id": target.id() }));
        }
    }
    for error in survey.nodes.iter().filter_map(|node| node.error.as_ref()) {
        text += &wrap(&error.message);
    }
    if status.state != "ok" {
        text += &wrap(&format!("Run `russet cluster check {seed}` for causes and remedies."));
    }
    Ok(Outcome::new(text, json!(status)).with("failbacks", failbacks))
}

fn sync_row(master: &NodeStatus) -> Option<Vec<String>> {
    let sync = master.sync_replication.as_ref()?;
    let [p50, p99] = [sync.commit_p50_usec, sync.commit_p99_usec]
        .map(|usec| usec.map_or("-".to_owned(), |usec| format!("{:.2} ms", usec as f64 / 1000.0)));
    let set = if sync.set.is_empty() { "-".to_owned() } else { sync.set.join(" ") };
    Some(vec![master.address.to_string(), sync.state.clone(), p50, p99, set])
}

fn row(shard: &Shard, node: &NodeStatus) -> Vec<String> {
    let is_master = node.role == "master";
    let memory = node.data_memory.map(|used| match used.saturating_mul(100).checked_div(node.maxmemory.unwrap_or(0)) {
        Some(percent) => format!("{} {percent}%", size(used)),
        None => size(used),
    });
    let cells = [
        Some(format!("{}{}", if is_master { "" } else { "  " }, node.address)),
        Some(node.id.chars().take(8).collect()),
        Some(node.role.to_owned()),
        Some(node.state.to_owned()),
        is_master.then(|| shard.slot_count.to_string()),
        node.keys.map(|keys| keys.to_string()),
        memory,
        node.ops_per_sec.map(|rate| rate.to_string()),
        node.lag_bytes.map(size),
    ];
    cells.into_iter().map(|cell| cell.unwrap_or_else(|| "-".to_owned())).collect()
}

/// Formats a size in the style of `ls -h`.
pub(super) fn size(bytes: u64) -> String {
    let power = bytes.checked_ilog(1024).unwrap_or(0) as usize;
    let amount = bytes as f64 / (1u64 << (10 * power)) as f64;
    format!("{amount:.*}{}", usize::from(power > 0 && amount < 10.0), ["", "K", "M", "G", "T", "P", "E"][power])
}
