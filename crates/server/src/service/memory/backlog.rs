//! Snapshots, the AOF and slot migrations grow with writes, and cannot discard anything. At their budget, writers wait.
//!
//! A healthy disk or link drains a backlog within milliseconds. If it does not, the backlog uses the memory that the
//! process has free instead, as Redis's child process would. Writers keep waiting only if no memory is free. A consumer
//! is aborted only if it has stopped making progress.

use crate::base::{Account, log};
use crate::dispatch::backpressure;
use crate::service::slot_migration::export;
use crate::service::{PersistenceContext, commit, snapshot};
use crate::state::Server;
use crate::state::memory::{BACKLOGGED, Backlog, Budget};

/// Writers resume once a backlog is this far below its limit, or `1 / DRAIN_DIVISOR` of the limit if that is less.
const DRAIN_BYTES: usize = 2 << 20;
const DRAIN_DIVISOR: usize = 4;
/// A consumer that takes longer than this to drain `DRAIN_BYTES` counts as slow.
const SLOW_DRAIN_US: u64 = 200_000;
/// When a slow consumer gets an overdraft (`Backlog::overdraft`), that exceeds the current need by at least this many
/// bytes. Each further overdraft is at least `OVERDRAFT_FACTOR` times the previous one.
const OVERDRAFT_MIN: usize = 8 << 20;
const OVERDRAFT_FACTOR: usize = 4;
/// A consumer that makes no progress for this long has stopped.
const STOPPED_US: u64 = 10_000_000;

/// Decides which backlogs delay writers.
pub(super) fn regulate(server: &mut Server) {
    let is_any_active = BACKLOGGED.iter().any(|&account| is_active(server, account));
    let budget = is_any_active.then(|| server.memory_budget());
    let mut has_ended = false;
    for (index, account) in BACKLOGGED.into_iter().enumerate() {
        let before = server.memory.backlogs[index];
        let (after, has_stopped) = match &budget {
            Some(budget) if is_active(server, account) => advance(server, budget, account, before),
            _ => (Backlog::default(), false),
        };
        match account {
            _ if !has_stopped => {}
            Account::Snapshots => {
                let event = snapshot::fail_as_stopped(&mut PersistenceContext::of(server), STOPPED_US);
                commit::route(server, event);
            }
            Account::SlotMigration => export::abort_for_memory(server),
            // The AOF is never aborted: it stops waiting for its fsync after two seconds, and writes its backlog then.
            _ => {}
        }
        has_ended |= before.delayed_since.is_some() && after.delayed_since.is_none();
        server.memory.backlogs[index] = after;
    }
    if let Some(budget) = budget {
        server.memory.budget_bytes = budget.bytes;
    }
    server.memory.update_gate();
    if has_ended {
        backpressure::resume_writers(&mut server.clients, &mut server.memory, &mut server.waiters.unblocked);
    }
}

/// Whether writes would add to the backlog of `account`, and its consumer is running, so that the backlog can drain
/// while writers wait.
fn is_active(server: &Server, account: Account) -> bool {
    match account {
        Account::Snapshots => {
            // After the scan, the pieces that are not written yet still share large values with their keys.
            let keyspace = &server.keyspace;
            let needs_keys = keyspace.is_snapshotting() || keyspace.snapshot_bytes_held() > 0;
            server.persistence.running.is_some() && needs_keys
        }
        Account::Aof => {
            let aof = &server.persistence.aof;
            aof.syncing_since.is_some() && aof.writer.as_ref().is_some_and(|writer| writer.pending() > 0)
        }
        _ => !server.slot_moves.exports.is_empty(),
    }
}

/// Returns the next state of an account's backlog, and whether its consumer has stopped.
fn advance(server: &Server, budget: &Budget, account: Account, mut backlog: Backlog) -> (Backlog, bool) {
    let bytes = budget.usage.bytes_of(account);
    let now = server.now.mono;
    let free_limit = budget.free_limit_of(account);
    let limit = |backlog: &Backlog| budget.limit_of(account).saturating_add(backlog.overdraft).min(free_limit);
    let Some(since) = backlog.delayed_since else {
        let delayed_since = (bytes >= limit(&backlog)).then_some(now);
        return (Backlog { delayed_since, progress: progress(server, account), ..backlog }, false);
    };
    if now.since(since) >= SLOW_DRAIN_US && limit(&backlog) < free_limit {
        if backlog.overdraft == 0 && account != Account::Aof {
            log::notice(&format!(
                "The {} account drains slowly; using free memory beyond working-memory instead of delaying writes",
                account.name()
            ));
        }
        let needed = bytes.saturating_sub(budget.limit_of(account));
        backlog.overdraft = backlog.overdraft.saturating_mul(OVERDRAFT_FACTOR).max(needed + OVERDRAFT_MIN);
    }
    if bytes + DRAIN_BYTES.min(limit(&backlog) / DRAIN_DIVISOR) <= limit(&backlog) {
        backlog.delayed_since = None;
    } else if now.since(since) >= STOPPED_US {
        let before = std::mem::replace(&mut backlog.progress, progress(server, account));
        backlog.delayed_since = Some(now);
        return (backlog, backlog.progress == before);
    }
    (backlog, false)
}

/// A counter that changes while the account's consumer works.
fn progress(server: &Server, account: Account) -> u64 {
    match account {
        Account::Snapshots => server.persistence.running.as_ref().map_or(0, |running| running.snapshot.progress()),
        _ => server.slot_moves.sent_bytes,
    }
}
