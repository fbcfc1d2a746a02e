//! Logs the progress of snapshots, loading and full syncs that take long.

use crate::base::{MonoTime, log};
use crate::persistence::{Persistence, Purpose};
use crate::state::Server;

const INTERVAL_US: u64 = 5_000_000;

/// Logs the progress of each operation whose logging interval has elapsed after `since`.
pub fn log_progress(server: &Server, since: MonoTime) {
    let now = server.now.mono;
    log_snapshot(&server.persistence, since, now);
    if let Some(state) = &server.persistence.loading {
        if is_due(state.started.mono, since, now) {
            log::notice(&format!("Loading: {}", fraction(state.loading.bytes(), state.total_bytes, "bytes")));
        }
    } else if let Some(master) = server.replication.master.as_ref().filter(|master| master.incoming.is_some())
        && is_due(MonoTime(0), since, now)
    {
        let (total, read) = master.snapshot_bytes;
        log::notice(&format!("MASTER <-> REPLICA sync: received {}", fraction(read, total.unwrap_or(0), "bytes")));
    }
}

pub(super) fn log_snapshot(persistence: &Persistence, since: MonoTime, now: MonoTime) {
    let Some(running) = persistence.running.as_ref().filter(|running| is_due(running.started, since, now)) else {
        return;
    };
    let work = match running.purpose {
        Purpose::Rdb | Purpose::SafetyCopy => "Saving",
        Purpose::AofRewrite => "Rewriting the AOF",
        Purpose::Replicas => "Snapshot for replicas",
    };
    log::notice(&format!("{work}: {}", fraction(running.snapshot.keys_written() as u64, running.keys as u64, "keys")));
}

fn is_due(started: MonoTime, since: MonoTime, now: MonoTime) -> bool {
    now.since(started) / INTERVAL_US > since.since(started) / INTERVAL_US
}

/// Formats the progress. A total of zero means that the total is unknown.
fn fraction(done: u64, total: u64, unit: &str) -> String {
    match done.saturating_mul(100).checked_div(total) {
        Some(percent) => format!("{done} of {total} {unit} ({percent}%)"),
        None => format!("{done} {unit}"),
    }
}
