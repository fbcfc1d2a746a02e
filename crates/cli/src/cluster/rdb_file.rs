//! Reads the keys of selected slots from an RDB file, one key at a time.

use std::fs::File;
use std::path::{Path, PathBuf};

use indicatif::ProgressBar;

use crate::admin::{Result, bail};
use crate::base::{HashSeed, SLOTS, Slot, UnixMillis};
use crate::config::Config;
use crate::keyspace::LoadedKey;
use crate::output::PathContext;
use crate::persistence::convert;
use crate::persistence::rdb::{BuildLimits, Item, RdbLoader, Reader};
use crate::reactor::start::random_seed;
use crate::search::catalog::Catalog;
use crate::storage::template::HintScope;
use russet_protocols::cluster::SlotSet;

pub(crate) struct RdbFile {
    path: PathBuf,
    loader: RdbLoader<'static>,
    slots: SlotSet,
    /// The source code of the function libraries read so far.
    pub(super) libraries: Vec<Vec<u8>>,
    /// The index definitions, once they have been read.
    pub(super) catalog: Catalog,
}

impl RdbFile {
    /// Opens an RDB file. Reading advances `bar` by the number of bytes read.
    pub(crate) fn open(path: &Path, slots: &SlotSet, bar: &ProgressBar) -> Result<RdbFile> {
        let seed = HashSeed::new(u128::from_le_bytes(random_seed()) as u64);
        RdbFile::open_with_limits(path, slots, bar, BuildLimits::new(&Config::default(), seed), HintScope::All)
    }

    /// Like `open`, but values get the encodings that RESTORE gives them under `limits`.
    pub(super) fn open_for_restore(
        path: &Path,
        slots: &SlotSet,
        bar: &ProgressBar,
        limits: BuildLimits,
    ) -> Result<RdbFile> {
        RdbFile::open_with_limits(path, slots, bar, limits, HintScope::Sticky)
    }

    fn open_with_limits(
        path: &Path,
        slots: &SlotSet,
        bar: &ProgressBar,
        limits: BuildLimits,
        template_hints: HintScope,
    ) -> Result<RdbFile> {
        let file = File::open(path).at(path)?;
        let size = file.metadata().at(path)?.len();
        let mut options = convert::load_options(HashSeed::new(limits.salt()), usize::from(u16::MAX), UnixMillis(0));
        options.limits = limits;
        options.template_hints = template_hints;
        let loader = RdbLoader::new(Reader::of_stream(Box::new(bar.wrap_read(file)), Some(size)), options);
        Ok(RdbFile {
            path: path.to_owned(),
            loader,
            slots: slots.clone(),
            libraries: Vec::new(),
            catalog: Catalog::default(),
        })
    }

    /// Returns the next key, even if it has expired, with its slot on the node that wrote the file. Returns None at the
    /// end of the file, after its checksum has been verified.
    pub(crate) fn next_key(&mut self) -> Result<Option<(Slot, LoadedKey)>> {
        loop {
            match self.loader.next_item().map_err(|error| format!("{}: {error}", self.path.display()))? {
                Some(Item::Key(key)) => {
                    let slot = self.loader.pinned_databases().slot_in(key.db.0, key.entry.read().key());
                    if self.slots.has(slot) {
                        return Ok(Some((slot, key)));
                    }
                }
                Some(Item::Function(code)) => self.libraries.push(code),
                Some(Item::Catalog(catalog)) => self.catalog = catalog,
                // The node was importing these slots and had only some of their keys, so they are removed from the
                // selected slots.
                Some(Item::Arrival(_, ranges)) => {
                    let indexes = ranges.into_iter().flat_map(|(first, last)| first..=last.min(SLOTS as u64));
                    for slot in indexes.filter_map(Slot::new) {
                        self.slots.remove(slot);
                    }
                }
                Some(_) => {}
                None if self.loader.is_at_end() => return Ok(None),
                None => {
                    bail!("{} has data after the snapshot; convert an AOF with `russet convert`", self.path.display())
                }
            }
        }
    }

    /// The selected slots, without those that the file marks as incomplete.
    pub(super) fn complete_slots(&self) -> &SlotSet {
        &self.slots
    }
}

/// The files of a directory whose names end in `.rdb`, sorted.
pub(super) fn list(dir: &Path) -> Result<Vec<PathBuf>> {
    let mut paths = Vec::new();
    for entry in std::fs::read_dir(dir).at(dir)? {
        paths.push(entry.at(dir)?.path());
    }
    paths.retain(|path| path.extension().is_some_and(|extension| extension == "rdb"));
    paths.sort();
    Ok(paths)
}
