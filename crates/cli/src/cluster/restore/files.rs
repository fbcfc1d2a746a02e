//! Finds the files to restore.

use std::path::{Path, PathBuf};

use crate::admin::topology::all_slots;
use crate::admin::{Result, bail};
use crate::cluster::backup::list;
use crate::cluster::backup::manifest::{self, Backup, Entry};
use crate::cluster::rdb_file;
use russet_protocols::cluster::SlotSet;

#[derive(Clone)]
pub(super) struct SourceFile {
    pub(super) path: PathBuf,
    pub(super) slots: SlotSet,
    /// The file's manifest entry. None for a plain RDB file.
    pub(super) entry: Option<Entry>,
}

impl SourceFile {
    pub(super) fn check_checksum(&self) -> Result<()> {
        let Some(entry) = &self.entry else { return Ok(()) };
        entry.check_checksum(&self.path, &manifest::sha256(&self.path)?)
    }
}

pub(super) fn find_files(path: &Path) -> Result<Vec<SourceFile>> {
    let plain = |path: PathBuf| SourceFile { path, slots: all_slots(), entry: None };
    if !path.is_dir() {
        return Ok(vec![plain(path.to_owned())]);
    }
    if path.join(manifest::NAME).exists() {
        let backup = Backup::read(path)?;
        backup.check_sizes()?;
        let listed =
            |(entry, slots): (Entry, SlotSet)| SourceFile { path: path.join(&entry.name), slots, entry: Some(entry) };
        return Ok(backup.files.into_iter().map(listed).collect());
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
        let backups = list::list(path)?;
        if backups.is_empty() {
            bail!("{} contains neither a backup nor RDB files", path.display());
        }
        let listing = list::render(&backups);
        bail!("{} is a directory of backups; pass the path of one of them:\n{}", path.display(), listing.trim_end());
    }
    Ok(paths.into_iter().map(plain).collect())
}
