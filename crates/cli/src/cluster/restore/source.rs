//! Verifies and measures the files to restore completely, before the cluster is changed.

use std::collections::BTreeMap;
use std::path::PathBuf;

use indicatif::ProgressBar;

use super::demand::{Demand, Meter};
use super::files::{SourceFile, find_files};
use super::target::{Layout, Target};
use super::writer::encode_payload;
use super::{Arguments, MARKER};
use crate::admin::topology::all_slots;
use crate::admin::{Result, bail};
use crate::base::HashSeed;
use crate::base::crc::crc64;
use crate::base::sha::sha256_hex;
use crate::cluster::backup::manifest;
use crate::cluster::rdb_file::RdbFile;
use crate::config::Config;
use crate::key_filter::KeyFilter;
use crate::output::{BYTES, bar};
use crate::persistence::rdb::BuildLimits;
use crate::search::catalog::Catalog;
use crate::search::schema::Definition;
use crate::storage::{EntryRef, Value};
use crate::types::Codec;
use crate::types::hash::next_field_expiry;
use russet_protocols::cluster::SlotSet;

/// Values smaller than this stay far below the lowest possible `proto-max-bulk-len`, so their payloads are not
/// measured.
const LARGE_VALUE_BYTES: usize = 64 << 10;

/// The properties of a value for which a master or its replicas may be too old.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ValueKind {
    type_number: u8,
    is_blessed: bool,
    has_field_expiry: bool,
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
    pub(super) filter: KeyFilter,
    pub(super) unselected_keys: u64,
    /// The memory that each master needs, in the order of `Survey::owners`.
    pub(super) demands: Vec<Demand>,
    /// The target's indexes that `demands` omits.
    pub(super) unmeasured_indexes: Vec<Vec<u8>>,
    /// The compression codec, if the target compresses values.
    codec: Option<Codec>,
    pub(super) highest_db: u16,
    /// The largest payload's size and key.
    pub(super) largest: (u64, Vec<u8>),
    /// The payload of one small value of each kind.
    pub(super) samples: BTreeMap<ValueKind, Vec<u8>>,
    /// The source code of each function library, keyed by its first line, which contains its name.
    pub(super) libraries: BTreeMap<Vec<u8>, Vec<u8>>,
    pub(super) has_library_conflict: bool,
    /// Whether a file contains the marker of an incomplete restore.
    pub(super) has_marker: bool,
    /// The newest index definitions of any file.
    pub(super) catalog: Catalog,
    /// A file that has keys in the same slot as an earlier file.
    pub(super) overlapping: Option<PathBuf>,
    occupied: SlotSet,
}

impl Source {
    pub(super) async fn verify(arguments: &Arguments, target: &Target) -> Result<Source> {
        let layout = &target.layout;
        let mut source = Source {
            now_ms: target.now_ms(),
            filter: KeyFilter::new(&arguments.prefix, &arguments.exclude_prefix),
            codec: layout.compresses_values.then(Codec::default),
            ..Source::default()
        };
        let mut files = Vec::new();
        for path in &arguments.paths {
            files.extend(find_files(path)?);
        }
        for file in &files {
            source.bytes += manifest::file_size(&file.path)?;
            source.add_to_fingerprint(file)?;
        }
        // Hashing takes about as long as decoding, so the two run in parallel.
        let hashed_files = files.clone();
        let checksums =
            tokio::task::spawn_blocking(move || hashed_files.iter().try_for_each(SourceFile::check_checksum));
        let demands = source.measure(&files, layout, arguments);
        // A wrong checksum takes precedence, because it explains any error in decoding.
        checksums.await.map_err(|error| format!("cannot verify the checksums: {error}"))??;
        let demands = demands?;
        if source.keys == 0 && !source.filter.selects_all() {
            bail!(
                "the prefixes {:?} select no unexpired key of the files; a prefix is not a pattern",
                arguments.prefix
            );
        }
        Ok(Source { files, demands, ..source })
    }

    /// Opens a file, whose values get the encodings that the target will give them.
    pub(super) fn open(&self, file: &SourceFile, layout: &Layout, bar: &ProgressBar) -> Result<RdbFile> {
        let limits = BuildLimits::new(&layout.encoding_config(), HashSeed::new(self.hash_seed()));
        RdbFile::open_for_restore(&file.path, &file.slots, bar, limits)
    }

    pub(super) fn selects(&self, entry: EntryRef<'_>) -> bool {
        entry.key() != MARKER.as_bytes() && self.filter.has_key(entry.key())
    }

    pub(super) fn has_expired(&self, entry: EntryRef<'_>) -> bool {
        entry.expire_at().is_some_and(|at| at <= self.now_ms)
    }

    /// The sizes of hash tables vary with their seed. This one gives a dry run and the restore the same prediction, and
    /// no file with a valid checksum can be crafted for it.
    fn hash_seed(&self) -> u64 {
        crc64(0, self.fingerprint.as_bytes())
    }

    /// Reads the index definitions and all keys. Returns the memory that each master needs.
    fn measure(&mut self, files: &[SourceFile], layout: &Layout, arguments: &Arguments) -> Result<Vec<Demand>> {
        if self.filter.selects_all() {
            for file in files {
                self.read_catalog(file)?;
            }
        }
        let indexes = self.resulting_indexes(layout, arguments);
        let mut meters: Vec<Meter> =
            layout.policies.iter().map(|policy| Meter::new(layout, policy, &indexes, self.hash_seed())).collect();
        let bar = bar("verifying", self.bytes, BYTES);
        for file in files {
            self.scan(file, layout, &mut meters, &bar)?;
        }
        Ok(meters.into_iter().map(Meter::finish).collect())
    }

    fn add_to_fingerprint(&mut self, file: &SourceFile) -> Result<()> {
        let sha256 = match &file.entry {
            Some(entry) => entry.sha256.clone(),
            None => manifest::sha256(&file.path)?,
        };
        self.fingerprint = sha256_hex(format!("{}{sha256}", self.fingerprint).as_bytes());
        Ok(())
    }

    /// Reads the index definitions that precede a file's keys.
    fn read_catalog(&mut self, file: &SourceFile) -> Result<()> {
        // Templates are process-wide, so even this reader must ignore the hints that RESTORE cannot convey.
        let limits = BuildLimits::new(&Config::default(), HashSeed::new(self.hash_seed()));
        let mut rdb = RdbFile::open_for_restore(&file.path, &all_slots(), &ProgressBar::hidden(), limits)?;
        rdb.next_key()?;
        self.adopt_if_newer(rdb.catalog);
        Ok(())
    }

    fn adopt_if_newer(&mut self, catalog: Catalog) {
        if catalog.stamp() > self.catalog.stamp() {
            self.catalog = catalog;
        }
    }

    /// The indexes that the target will have: those of the files, and its own unless --flush replaces them.
    fn resulting_indexes(&mut self, layout: &Layout, arguments: &Arguments) -> Vec<Definition> {
        let mut indexes = self.catalog.definitions().to_vec();
        for existing in &layout.indexes {
            if arguments.flush && self.catalog.position(&existing.name).is_some() {
                continue;
            }
            indexes.retain(|index| index.schema.name != existing.name);
            match existing.to_catalog() {
                Some(catalog) => indexes.extend(catalog.definitions().to_vec()),
                None => self.unmeasured_indexes.push(existing.name.clone()),
            }
        }
        indexes
    }

    /// Decodes and measures every key of a file.
    fn scan(&mut self, file: &SourceFile, layout: &Layout, meters: &mut [Meter], bar: &ProgressBar) -> Result<()> {
        let mut rdb = self.open(file, layout, bar)?;
        let earlier = self.occupied.clone();
        let mut keys = 0;
        let mut payload = Vec::new();
        while let Some((slot, mut key)) = rdb.next_key()? {
            let entry = key.entry.read();
            keys += 1;
            self.has_marker |= entry.key() == MARKER.as_bytes();
            if !self.selects(entry) {
                self.unselected_keys += 1;
                continue;
            }
            if self.has_expired(entry) {
                self.expired_keys += 1;
                continue;
            }
            self.keys += 1;
            self.highest_db = self.highest_db.max(key.db.0);
            self.occupied.insert(slot);
            if earlier.has(slot) {
                self.overlapping.get_or_insert_with(|| file.path.clone());
            }
            let target_slot = layout.pinned.slot_in(key.db.0, entry.key());
            let meter = &mut meters[layout.master_of(target_slot)];
            payload.clear();
            // The entry of a collection does not reveal its size, so every collection is encoded.
            if entry.allocated_bytes() >= LARGE_VALUE_BYTES || matches!(entry.value(), Value::Object(_)) {
                encode_payload(&mut payload, entry);
                let size = (payload.len() + entry.key().len()) as u64;
                meter.add_request(size);
                if size > self.largest.0 {
                    self.largest = (size, entry.key().to_vec());
                }
            }
            self.sample(entry, &mut payload);
            if let Some(codec) = &self.codec {
                codec.compress_entry(&mut key.entry);
            }
            meter.add_key(key.db.0, target_slot, key.entry);
        }
        if let Some(entry) = file.entry.as_ref().filter(|entry| entry.keys != keys) {
            bail!("{} has {keys} keys in its slots, but the manifest lists {}", file.path.display(), entry.keys);
        }
        if !self.filter.selects_all() {
            return Ok(());
        }
        // Dictionaries can follow the keys.
        self.adopt_if_newer(rdb.catalog);
        for code in rdb.libraries {
            let header = code.split(|byte| *byte == b'\n').next().unwrap_or_default().to_vec();
            self.has_library_conflict |= self.libraries.insert(header, code.clone()).is_some_and(|other| other != code);
        }
        Ok(())
    }

    /// Keeps the first small value of each kind. `payload` is the entry's payload, or empty if it is not encoded yet.
    fn sample(&mut self, entry: EntryRef<'_>, payload: &mut Vec<u8>) {
        let kind = ValueKind {
            type_number: entry.value_type() as u8,
            is_blessed: entry.is_blessed(),
            has_field_expiry: next_field_expiry(entry).is_some(),
        };
        if payload.len() < LARGE_VALUE_BYTES && !self.samples.contains_key(&kind) {
            encode_payload(payload, entry);
            self.samples.insert(kind, payload.clone());
        }
    }
}
