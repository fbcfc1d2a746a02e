//! The backup format: RDB files and `manifest.json`, which is written last. The manifest assigns every slot to exactly one
//! file. A file's keys in other slots are not part of the backup.

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use russet_reactor::internal::digest::{Context, SHA256};
use serde::{Deserialize, Serialize};

use super::rdb_file;
use crate::admin::topology::{abbreviate, all_slots, parse_slots};
use crate::admin::{Result, bail};
use crate::base::sha::hex;
use crate::cli::output::PathContext;
use crate::cluster::slots::SlotSet;

pub(super) const NAME: &str = "manifest.json";
/// Marks an unfinished backup, and is locked while the backup runs.
pub(super) const PARTIAL_NAME: &str = "manifest.json.partial";
pub(super) const VERSION: u32 = 1;

#[derive(Serialize, Deserialize)]
pub(super) struct Manifest {
    pub(super) version: u32,
    /// Unix time in seconds.
    pub(super) started_at: u64,
    pub(super) files: Vec<Entry>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Entry {
    pub(super) name: String,
    pub(super) bytes: u64,
    pub(super) sha256: String,
    /// The slots that the manifest assigns to this file, as ranges such as `0-5460 9000`.
    pub(super) slots: String,
    /// The number of the file's keys that are in `slots`.
    pub(super) keys: u64,
    /// The address of the master that produced the file. It is informational only.
    pub(super) source: String,
}

/// Reads and validates a manifest. Returns each file's entry and slots.
pub(super) fn read(path: &Path) -> Result<Vec<(Entry, SlotSet)>> {
    #[derive(Deserialize)]
    struct Header {
        version: u32,
    }
    let bytes = std::fs::read(path).at(path)?;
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
    Ok(files)
}

pub(super) fn shard_file_name(number: usize) -> String {
    format!("russet-shard-{number:03}.rdb")
}

pub(super) fn is_shard_file(path: &Path) -> bool {
    let number =
        || path.file_name()?.to_str()?.strip_prefix("russet-shard-")?.strip_suffix(".rdb")?.parse::<usize>().ok();
    number().is_some()
}

pub(super) fn shard_files(dir: &Path) -> Result<Vec<PathBuf>> {
    Ok(rdb_file::list(dir)?.into_iter().filter(|path| is_shard_file(path)).collect())
}

pub(super) fn sha256(path: &Path) -> Result<String> {
    let mut file = File::open(path).at(path)?;
    let mut digest = Context::new(&SHA256);
    let mut buffer = vec![0; 256 << 10];
    loop {
        match file.read(&mut buffer).at(path)? {
            0 => return Ok(hex(digest.finish().as_ref())),
            length => digest.update(&buffer[..length]),
        }
    }
}
