//! Decides which backups of a schedule to delete.
//!
//! Beside the newest backups, a schedule spares the last one before each *fall*: from one backup to the next, the keys of
//! a shard have fallen below a tenth. An emptied shard is such a case. A fall lasts until a later backup has half as many
//! keys. Keys are counted by slot, so it does not matter which master or file holds them.
//!
//! The backup that first shows a fall is soon deleted, so each new manifest records the falls that still last.

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};

use indicatif::ProgressBar;

use super::manifest::{Backup, RecordedFall, SlotCounts};
use crate::admin::topology::{abbreviate, common_slots, parse_slots};
use crate::admin::{Result, Survey};
use crate::cluster::rdb_file::RdbFile;
use crate::output::counted;
use russet_protocols::cluster::SlotSet;

const FALL_DIVISOR: u64 = 10;
const RECOVERY_DIVISOR: u64 = 2;

/// The numbers of keys in one backup.
pub(super) struct Census {
    dir: PathBuf,
    shards: Vec<Shard>,
    /// None for the backup that a dry run predicts.
    backup: Option<Backup>,
    /// The counts of a backup whose manifest lacks them. They are read from its files only if slots have moved.
    recounted: OnceCell<Option<SlotCounts>>,
}

#[derive(Default)]
struct Shard {
    slots: SlotSet,
    keys: u64,
}

/// The complete backups of a schedule, oldest first.
#[derive(Default)]
pub(super) struct History(pub(super) Vec<Census>);

struct Fall {
    /// The index of the last backup before the fall.
    index: usize,
    slots: SlotSet,
}

#[derive(Default)]
pub(super) struct Rotation {
    /// The backups to delete, oldest first.
    pub(super) obsolete: Vec<PathBuf>,
    /// The backups that precede a fall, each with a warning.
    pub(super) spared: BTreeMap<PathBuf, String>,
}

impl History {
    pub(super) fn rotation(&self, keep: NonZeroUsize) -> Rotation {
        let mut rotation = Rotation::default();
        let Some(newest) = self.0.last() else { return rotation };
        let mut is_intact_by_index = BTreeMap::new();
        for Fall { index: last_index, slots } in self.falls() {
            let keys_now = newest.keys_in(&slots);
            for (index, census) in self.0[..=last_index].iter().enumerate().rev() {
                let keys = census.keys_in(&slots);
                if keys <= keys_now {
                    continue;
                }
                let warning = format!(
                    "warning: {} is spared: it has {} in slots {}, which now have {keys_now}; delete it if that is intended",
                    census.dir.display(),
                    counted(keys, "key"),
                    abbreviate(&slots)
                );
                rotation.spared.entry(census.dir.clone()).or_insert(warning);
                // The predecessor of a corrupt backup stays too. The corrupt one stays, because the failure of its
                // verification may be temporary.
                if index == 0 || *is_intact_by_index.entry(index).or_insert_with(|| census.is_intact()) {
                    break;
                }
            }
        }
        let surplus = &self.0[..self.0.len().saturating_sub(keep.get())];
        let surplus_dirs = surplus.iter().map(|census| census.dir.clone());
        rotation.obsolete = surplus_dirs.filter(|dir| !rotation.spared.contains_key(dir)).collect();
        rotation
    }

    /// The falls that the manifest of the newest backup must record.
    pub(super) fn falls_to_record(&self) -> Vec<RecordedFall> {
        let record = |fall: Fall| RecordedFall { after: self.0[fall.index].name(), slots: fall.slots.to_string() };
        self.falls().into_iter().map(record).collect()
    }

    /// The falls that still last.
    fn falls(&self) -> Vec<Fall> {
        let mut falls = Vec::new();
        for (index, before) in self.0.iter().enumerate() {
            let later = &self.0[index + 1..];
            for slots in fallen_shards(before, later) {
                let recovered_keys = before.keys_in(&slots).div_ceil(RECOVERY_DIVISOR);
                if later.iter().all(|census| census.keys_in(&slots) < recovered_keys) {
                    falls.push(Fall { index, slots });
                }
            }
        }
        falls
    }
}

/// The slots of each shard whose keys fell directly after the backup `before`, even if they have recovered since.
fn fallen_shards(before: &Census, later: &[Census]) -> Vec<SlotSet> {
    let (Some(next), Some(newest)) = (later.first(), later.last()) else { return Vec::new() };
    // A lost shard exists only before the fall, and a shard that was added and then flushed only afterwards.
    let shards = before.shards.iter().chain(&next.shards).chain(&newest.shards);
    let has_fallen = |slots: &SlotSet| next.keys_in(slots) < before.keys_in(slots).div_ceil(FALL_DIVISOR);
    let observed = shards.map(|shard| shard.slots.clone()).filter(has_fallen);

    let name = before.name();
    let records = later.iter().filter_map(|census| census.backup.as_ref()).flat_map(|backup| &backup.falls);
    let recorded = records.filter(|fall| fall.after == name).filter_map(|fall| parse_slots(&fall.slots));

    let mut distinct = Vec::new();
    for slots in observed.chain(recorded) {
        if !distinct.contains(&slots) {
            distinct.push(slots);
        }
    }
    distinct
}

impl Census {
    pub(super) fn of(backup: Backup) -> Census {
        // A master has several files if it received slots during the backup.
        let mut by_master: BTreeMap<&str, Shard> = BTreeMap::new();
        for (entry, slots) in &backup.files {
            let shard = by_master.entry(&entry.source).or_default();
            shard.slots = shard.slots.iter().chain(slots.iter()).collect();
            shard.keys = shard.keys.saturating_add(entry.keys);
        }
        let shards = by_master.into_values().collect();
        Census { dir: backup.dir.clone(), shards, backup: Some(backup), recounted: OnceCell::new() }
    }

    /// The backup that would be written to `dir` now.
    pub(super) fn predict(dir: &Path, survey: &Survey) -> Census {
        let shards = survey
            .owners()
            .map(|node| Shard { slots: SlotSet::clone(&node.member.slots), keys: node.info.key_count() });
        Census { dir: dir.to_owned(), shards: shards.collect(), backup: None, recounted: OnceCell::new() }
    }

    fn name(&self) -> String {
        self.dir.file_name().unwrap_or_default().display().to_string()
    }

    fn is_intact(&self) -> bool {
        self.backup.as_ref().is_some_and(|backup| backup.check_checksums().is_ok())
    }

    fn keys_in(&self, slots: &SlotSet) -> u64 {
        if let Some(shard) = self.shards.iter().find(|shard| shard.slots == *slots) {
            return shard.keys;
        }
        if let Some(counts) = self.slot_counts() {
            return counts.sum(slots);
        }
        // Assume that each shard's keys are spread evenly over its slots.
        let share = |shard: &Shard| {
            let common_count = common_slots(&shard.slots, slots).len() as u64;
            shard.keys.saturating_mul(common_count).div_ceil(shard.slots.len().max(1) as u64)
        };
        self.shards.iter().map(share).fold(0, u64::saturating_add)
    }

    fn slot_counts(&self) -> Option<&SlotCounts> {
        let backup = self.backup.as_ref()?;
        match &backup.keys_by_slot {
            Some(counts) => Some(counts),
            None => self.recounted.get_or_init(|| recount(backup).ok()).as_ref(),
        }
    }
}

fn recount(backup: &Backup) -> Result<SlotCounts> {
    let mut counts = SlotCounts::default();
    for (entry, slots) in &backup.files {
        let mut file = RdbFile::open(&backup.dir.join(&entry.name), slots, &ProgressBar::hidden())?;
        while let Some((slot, _)) = file.next_key()? {
            counts.increment(slot);
        }
    }
    Ok(counts)
}
