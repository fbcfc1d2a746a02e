//! Finds the files to restore, and verifies them completely before the cluster is changed.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use indicatif::ProgressBar;

use super::MARKER;
use super::writer::encode_payload;
use crate::admin::topology::all_slots;
use crate::admin::{Result, bail};
use crate::base::pinned::PinnedDatabases;
use crate::base::sha::sha256_hex;
use crate::base::slot::SLOTS;
use crate::cli::cluster::manifest::{self, Entry};
use crate::cli::cluster::rdb_file::{self, RdbFile};
use crate::cli::estimate::memory_usage;
use crate::cli::output::{BYTES, PathContext, bar};
use crate::cluster::slots::SlotSet;
use crate::search::catalog::Catalog;
use crate::storage::{EntryRef, Value};
use crate::types::compression::Codec;

/// Values smaller than this stay far below the lowest possible `proto-max-bulk-len`, so their payloads are not
/// measured.
const LARGE_VALUE_BYTES: usize = 64 << 10;

pub(super) struct SourceFile {
    pub(super) path: PathBuf,
    pub(super) slots: SlotSet,
    /// The file's manifest entry. None for a plain RDB file.
    entry: Option<Entry>,
}

/// Verified files, and what restoring them requires.
#[derive(Default)]
pub(super) struct Source {
    pub(super) files: Vec<SourceFile>,
    pub(super) bytes: u64,
    /// A fingerprint of the content of all files.
    pub(super) fingerprint: String,
    /// Keys that expired before this time are skipped.
    now_ms: i64,
    pub(super) keys: u64,
    pub(super) expired_keys: u64,
    /// The pinned databases of the destination, which may differ from those of the files.
    pub(super) pinned: PinnedDatabases,
    /// The memory that the keys need, indexed by their slots in the destination cluster.
    pub(super) memory_by_slot: Vec<u64>,
    /// The compression codec, if the destination compresses values. `memory_by_slot` then holds the compressed sizes.
    codec: Option<Codec>,
    pub(super) highest_db: u16,
    /// The largest payload's size and key.
    pub(super) largest: (u64, Vec<u8>),
    /// The source code of each function library, keyed by its first line, which contains its name.
    pub(super) libraries: BTreeMap<Vec<u8>, Vec<u8>>,
    pub(super) has_library_conflict: bool,
    /// The newest index definitions of any file.
    pub(super) catalog: Catalog,
    /// A file that has keys in the same slot as an earlier file.
    pub(super) overlapping: Option<PathBuf>,
    occupied: SlotSet,
}

impl Source {
    pub(super) fn verify(
        paths: &[PathBuf],
        now_ms: i64,
        codec: Option<Codec>,
        pinned: PinnedDatabases,
    ) -> Result<Source> {
        let mut source = Source { now_ms, codec, pinned, memory_by_slot: vec![0; SLOTS], ..Source::default() };
        let mut files = Vec::new();
        for path in paths {
            files.extend(find_files(path)?);
        }
        for SourceFile { path, entry, .. } in &files {
            let metadata = fs::metadata(path).at(path)?;
            if !metadata.is_file() {
                bail!("{} is not a regular file", path.display());
            }
            if let Some(entry) = entry.as_ref().filter(|entry| entry.bytes != metadata.len()) {
                bail!("{} has {} bytes, but the manifest lists {}", path.display(), metadata.len(), entry.bytes);
            }
            source.bytes += metadata.len();
        }
        let bar = bar("verifying", source.bytes, BYTES);
        files.iter().try_for_each(|file| source.scan(file, &bar))?;
        Ok(Source { files, ..source })
    }

    pub(super) fn includes(&self, entry: EntryRef<'_>) -> bool {
        entry.key() != MARKER.as_bytes() && entry.expire_at().is_none_or(|at| at > self.now_ms)
    }

    fn scan(&mut self, file: &SourceFile, bar: &ProgressBar) -> Result<()> {
        let sha256 = manifest::sha256(&file.path)?;
        if file.entry.as_ref().is_some_and(|entry| entry.sha256 != sha256) {
            bail!("{} is corrupt: its checksum differs from the manifest's", file.path.display());
        }
        self.fingerprint = sha256_hex(format!("{}{sha256}", self.fingerprint).as_bytes());
        let mut rdb = RdbFile::open(&file.path, &file.slots, bar)?;
        let earlier = self.occupied.clone();
        let mut keys = 0;
        let mut payload = Vec::new();
        while let Some((slot, mut key)) = rdb.next_key()? {
            let entry = key.entry.read();
            keys += 1;
            if !self.includes(entry) {
                self.expired_keys += u64::from(entry.expire_at().is_some());
                continue;
            }
            self.keys += 1;
            self.highest_db = self.highest_db.max(key.db.0);
            self.occupied.insert(slot);
            if earlier.has(slot) {
                self.overlapping.get_or_insert_with(|| file.path.clone());
            }
            // Every collection is encoded and measured, because the memory size of a large collection is only a sampled
            // estimate.
            if entry.allocated_bytes() >= LARGE_VALUE_BYTES || matches!(entry.value(), Value::Object(_)) {
                encode_payload(&mut payload, entry);
                let size = (payload.len() + entry.key().len()) as u64;
                if size > self.largest.0 {
                    self.largest = (size, entry.key().to_vec());
                }
            }
            if let Some(codec) = &self.codec {
                codec.compress_entry(&mut key.entry);
            }
            let destination = self.pinned.slot_in(key.db.0, key.entry.read().key());
            self.memory_by_slot[destination.index()] += memory_usage(key.entry.read());
        }
        if let Some(entry) = file.entry.as_ref().filter(|entry| entry.keys != keys) {
            bail!("{} has {keys} keys in its slots, but the manifest lists {}", file.path.display(), entry.keys);
        }
        if rdb.catalog.stamp() > self.catalog.stamp() {
            self.catalog = rdb.catalog;
        }
        for code in rdb.libraries {
            let header = code.split(|byte| *byte == b'\n').next().unwrap_or_default().to_vec();
            self.has_library_conflict |= self.libraries.insert(header, code.clone()).is_some_and(|other| other != code);
        }
        Ok(())
    }
}

fn find_files(path: &Path) -> Result<Vec<SourceFile>> {
    let plain = |path: PathBuf| SourceFile { path, slots: all_slots(), entry: None };
    if !path.is_dir() {
        return Ok(vec![plain(path.to_owned())]);
    }
    if path.join(manifest::NAME).exists() {
        let listed =
            |(entry, slots): (Entry, SlotSet)| SourceFile { path: path.join(&entry.name), slots, entry: Some(entry) };
        return Ok(manifest::read(&path.join(manifest::NAME))?.into_iter().map(listed).collect());
    }
    let paths = rdb_file::list(path)?;
    if path.join(manifest::PARTIAL_NAME).exists() || paths.iter().any(|path| manifest::is_shard_file(path)) {
        bail!("{} is an incomplete backup: {} is missing", path.display(), manifest::NAME);
    }
    // Reject an AOF directory: its base RDB file lacks all writes since the last rewrite.
    if paths.iter().any(|path| path.to_string_lossy().ends_with(".base.rdb")) {
        bail!("{} is an AOF directory; convert it with `russet convert` first", path.display());
    }
    if paths.is_empty() {
        bail!("{} contains neither a backup nor RDB files", path.display());
    }
    Ok(paths.into_iter().map(plain).collect())
}
