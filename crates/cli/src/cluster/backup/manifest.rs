//! The backup format: RDB files and `manifest.json`, which is written last. The manifest assigns every slot to exactly one
//! file. A file's keys in other slots are not part of the backup.
//!
//! Line breaks and key order are part of the format, because `deploy/helm/russet/files/bucket` parses the manifest with
//! awk and sed. It expects each field on a line of its own, a file's `name` before its `sha256`, and `}` as the last
//! line. It takes every `bytes` and `keys` for a file's. The script reads `schedule.json` by lines too.

use std::fmt;
use std::fs::{self, File};
use std::io::Read;
use std::path::{Path, PathBuf};

use aws_lc_rs::digest::{Context, SHA256};
use serde::{Deserialize, Serialize};

use crate::admin::topology::{abbreviate, all_slots, parse_slots};
use crate::admin::{Result, bail};
use crate::base::{SLOTS, Slot};
use crate::cluster::rdb_file;
use crate::output::PathContext;
use crate::text_file;
use russet_protocols::cluster::SlotSet;

pub(crate) const NAME: &str = "manifest.json";
/// Marks an unfinished backup, and is locked while the backup runs.
pub(crate) const PARTIAL_NAME: &str = "manifest.json.partial";
const VERSION: u32 = 1;

/// A backup, as its validated manifest describes it.
#[derive(Clone)]
pub(crate) struct Backup {
    pub(crate) dir: PathBuf,
    /// Unix time in seconds.
    pub(crate) started_at: u64,
    /// Each file's entry and slots.
    pub(crate) files: Vec<(Entry, SlotSet)>,
    /// None unless a schedule has written the backup, and in releases up to 0.6.0.
    pub(crate) keys_by_slot: Option<SlotCounts>,
    pub(crate) falls: Vec<RecordedFall>,
}

/// The stored form of `Backup`. Every release ignores the fields that it does not know.
#[derive(Serialize, Deserialize)]
pub(crate) struct Manifest {
    version: u32,
    started_at: u64,
    files: Vec<Entry>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    keys_by_slot: Option<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    falls: Vec<RecordedFall>,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Entry {
    pub(crate) name: String,
    pub(crate) bytes: u64,
    pub(crate) sha256: String,
    /// The slots that the manifest assigns to this file, as ranges such as `0-5460 9000`.
    pub(crate) slots: String,
    /// The number of the file's keys that are in `slots`.
    pub(crate) keys: u64,
    /// The address of the master that produced the file.
    pub(crate) source: String,
}

/// A loss of keys for which a schedule spares an earlier backup; see `retention`.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct RecordedFall {
    /// The directory name of the last backup before the fall.
    pub(crate) after: String,
    pub(crate) slots: String,
}

/// The number of keys in each slot. As text, the numbers are separated by spaces.
#[derive(Clone)]
pub(crate) struct SlotCounts(Vec<u32>);

impl Backup {
    /// Reads and validates the manifest in `dir`.
    pub(crate) fn read(dir: &Path) -> Result<Backup> {
        #[derive(Deserialize)]
        struct Header {
            version: u32,
        }
        let path = dir.join(NAME);
        let bytes = text_file::read(&path)?;
        let path = path.display();
        let invalid = |error| format!("{path} is not a valid manifest: {error}");
        let Header { version } = serde_json::from_slice(&bytes).map_err(invalid)?;
        if version != VERSION {
            bail!("{path} has format version {version}, but this program reads version {VERSION}");
        }
        let manifest: Manifest = serde_json::from_slice(&bytes).map_err(invalid)?;
        let mut missing = all_slots();
        let mut files = Vec::new();
        for entry in manifest.files {
            if entry.name.contains('/') {
                bail!("{path}: {:?} is not a plain file name", entry.name);
            }
            let Some(slots) = parse_slots(&entry.slots).filter(|slots| slots.without(&missing).is_empty()) else {
                bail!("{path}: the slots of {} are invalid or overlap those of another file", entry.name);
            };
            missing = missing.without(&slots);
            files.push((entry, slots));
        }
        if !missing.is_empty() {
            bail!("{path}: no file contains slots {}", abbreviate(&missing));
        }
        // Invalid counts must not prevent a restore, which does not need them.
        let keys_by_slot = manifest.keys_by_slot.as_deref().and_then(SlotCounts::parse);
        Ok(Backup { dir: dir.to_owned(), started_at: manifest.started_at, files, keys_by_slot, falls: manifest.falls })
    }

    pub(crate) fn to_manifest(&self) -> Manifest {
        Manifest {
            version: VERSION,
            started_at: self.started_at,
            files: self.entries().cloned().collect(),
            keys_by_slot: self.keys_by_slot.as_ref().map(SlotCounts::to_string),
            falls: self.falls.clone(),
        }
    }

    pub(crate) fn keys(&self) -> u64 {
        self.entries().map(|entry| entry.keys).fold(0, u64::saturating_add)
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.entries().map(|entry| entry.bytes).fold(0, u64::saturating_add)
    }

    /// Fails if a file is missing or truncated.
    pub(crate) fn check_sizes(&self) -> Result<()> {
        for entry in self.entries() {
            let path = self.dir.join(&entry.name);
            let bytes = file_size(&path)?;
            if bytes != entry.bytes {
                bail!("{} has {bytes} bytes, but the manifest lists {}", path.display(), entry.bytes);
            }
        }
        Ok(())
    }

    pub(crate) fn check_checksums(&self) -> Result<()> {
        for entry in self.entries() {
            let path = self.dir.join(&entry.name);
            entry.check_checksum(&path, &sha256(&path)?)?;
        }
        Ok(())
    }

    fn entries(&self) -> impl Iterator<Item = &Entry> {
        self.files.iter().map(|(entry, _)| entry)
    }
}

impl Entry {
    pub(crate) fn check_checksum(&self, path: &Path, sha256: &str) -> Result<()> {
        if self.sha256 != sha256 {
            bail!("{} is corrupt: its checksum differs from the manifest's", path.display());
        }
        Ok(())
    }
}

impl SlotCounts {
    fn parse(text: &str) -> Option<SlotCounts> {
        let counts: Vec<u32> = text.split(' ').map(|word| word.parse().ok()).collect::<Option<_>>()?;
        (counts.len() == SLOTS).then_some(SlotCounts(counts))
    }

    pub(crate) fn increment(&mut self, slot: Slot) {
        let count = &mut self.0[slot.index()];
        *count = count.saturating_add(1);
    }

    pub(crate) fn sum(&self, slots: &SlotSet) -> u64 {
        slots.iter().map(|slot| u64::from(self.0[slot.index()])).sum()
    }
}

impl Default for SlotCounts {
    fn default() -> SlotCounts {
        SlotCounts(vec![0; SLOTS])
    }
}

impl fmt::Display for SlotCounts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let words: Vec<String> = self.0.iter().map(u32::to_string).collect();
        f.write_str(&words.join(" "))
    }
}

/// Fails for a pipe or a device, which cannot be read twice.
pub(crate) fn file_size(path: &Path) -> Result<u64> {
    let metadata = fs::metadata(path).at(path)?;
    if !metadata.is_file() {
        bail!("{} is not a regular file", path.display());
    }
    Ok(metadata.len())
}

pub(crate) fn shard_file_name(number: usize) -> String {
    format!("russet-shard-{number:03}.rdb")
}

pub(crate) fn is_shard_file(path: &Path) -> bool {
    let number =
        || path.file_name()?.to_str()?.strip_prefix("russet-shard-")?.strip_suffix(".rdb")?.parse::<usize>().ok();
    number().is_some()
}

pub(crate) fn shard_files(dir: &Path) -> Result<Vec<PathBuf>> {
    Ok(rdb_file::list(dir)?.into_iter().filter(|path| is_shard_file(path)).collect())
}

pub(crate) fn sha256(path: &Path) -> Result<String> {
    let mut file = File::open(path).at(path)?;
    let mut digest = Context::new(&SHA256);
    let mut buffer = vec![0; 256 << 10];
    loop {
        match file.read(&mut buffer).at(path)? {
            0 => return Ok(hex::encode(digest.finish())),
            length => digest.update(&buffer[..length]),
        }
    }
}
