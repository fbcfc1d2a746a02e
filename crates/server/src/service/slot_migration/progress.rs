//! Measures the progress that CLUSTER MIGRATION STATUS reports. Counting the keys of many slots is too slow for every
//! turn, so they are counted when the phase changes, at an interval, and on request.

use std::collections::BTreeSet;

use crate::base::MonoTime;
use crate::cluster::SlotSet;
use crate::keyspace::{DbIndex, Keyspace};
use crate::state::slot_migration::{MigrationProgress, MoveState, SlotMigration, SlotMigrations};

const INTERVAL_US: u64 = 100_000;

/// Which running migrations are measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sampling {
    Due,
    All,
}

/// A running migration.
struct Running<'a> {
    about: &'a SlotMigration,
    /// On the source, the slots whose keys have been sent.
    sent_slots: Option<&'a SlotSet>,
    lag_bytes: usize,
}

/// Updates `SlotMigrations::progress`. A finished migration keeps its last measurement.
pub fn measure(moves: &mut SlotMigrations, keyspace: &Keyspace, now: MonoTime, sampling: Sampling) {
    let exports = moves.exports.values().map(|export| Running {
        about: &export.about,
        sent_slots: Some(&export.walked),
        lag_bytes: export.waiting_bytes(),
    });
    let imports = moves.imports.values().map(|import| Running {
        about: &import.about,
        sent_slots: None,
        lag_bytes: import.fetch.as_ref().map_or(0, |fetch| fetch.writes.stream.len()),
    });
    let known_count = moves.progress.len();
    for running in exports.chain(imports) {
        let name = &running.about.name;
        match moves.progress.get_mut(name) {
            Some(progress) => update(progress, &running, keyspace, now, sampling),
            None => {
                let progress = moves.progress.entry(name.clone()).or_default();
                update(progress, &running, keyspace, now, Sampling::All);
            }
        }
    }
    if moves.progress.len() > known_count {
        let listed: BTreeSet<String> = moves.all().map(|about| about.name.clone()).collect();
        moves.progress.retain(|name, _| listed.contains(name));
    }
}

fn update(progress: &mut MigrationProgress, running: &Running, keyspace: &Keyspace, now: MonoTime, sampling: Sampling) {
    let has_snapshot = has_snapshot(running.about.state);
    let is_due = has_snapshot || sampling == Sampling::All || now.since(progress.counted_at) >= INTERVAL_US;
    // A task that is retried begins another snapshot.
    if is_due && !(has_snapshot && progress.has_snapshot) {
        let keys = count_keys(keyspace, &running.about.slots);
        let (processed_keys, total_keys) = match running.sent_slots {
            Some(sent_slots) if !has_snapshot => (count_keys(keyspace, sent_slots), keys),
            // The target learns the total only from the end of the snapshot.
            None if !has_snapshot => (keys, 0),
            _ => (keys, keys),
        };
        *progress =
            MigrationProgress { has_snapshot, processed_keys, total_keys, counted_at: now, ..Default::default() };
    }
    if has_snapshot {
        progress.lag_bytes = running.lag_bytes;
        progress.lag_bytes_peak = progress.lag_bytes_peak.max(running.lag_bytes);
    }
}

/// Whether a running migration has transferred its snapshot, so that only later writes remain.
fn has_snapshot(state: MoveState) -> bool {
    use MoveState::*;
    matches!(state, WaitingToPause | Paused | AwaitingPause | AskingForSlots | Granted)
}

fn count_keys(keyspace: &Keyspace, slots: &SlotSet) -> usize {
    let in_db = |db: usize| slots.iter().map(|slot| keyspace.count_in_slot(DbIndex(db as u16), slot)).sum::<usize>();
    (0..keyspace.databases()).map(in_db).sum()
}
