//! `russet cluster backup --keep`: the dated backups in one directory, and the rules for deleting them.
//!
//! Each backup has a label, which is written before its data. Only a directory whose label names it, this schedule and
//! this cluster is ever deleted.

use std::cmp::Reverse;
use std::fs::{self, DirBuilder, File, TryLockError};
use std::io::{ErrorKind, Write};
use std::num::NonZeroUsize;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::manifest;
use crate::admin::survey::{Node, Survey};
use crate::admin::topology::{all_slots, common_slots};
use crate::admin::{Result, bail};
use crate::cli::output::{PathContext, counted, note};
use crate::cli::session::Deadline;
use crate::cluster::slots::SlotSet;

const LABEL_NAME: &str = "schedule.json";
const NAME_BYTES_MAX: usize = 64;

#[derive(Args)]
#[group(skip)]
pub(super) struct Arguments {
    /// Write a dated backup below DIR, and then keep only the schedule's newest N backups of this cluster
    #[arg(long, value_name = "N")]
    keep: Option<NonZeroUsize>,
    /// The schedule's name, such as `hourly`, with which its backups' names begin
    #[arg(long, value_name = "NAME", default_value = "backup", requires = "keep", value_parser = parse_name)]
    schedule: String,
    /// Recognize this cluster's backups by a name [default: by its node IDs, or a standalone server's address]
    #[arg(long, value_name = "NAME", requires = "keep", value_parser = NonEmptyStringValueParser::new())]
    cluster_name: Option<String>,
}

pub(super) struct Schedule<'a> {
    dir: &'a Path,
    name: &'a str,
    keep: NonZeroUsize,
    /// The node IDs, the address or the name that identify the cluster.
    sources: Vec<String>,
}

#[derive(Serialize, Deserialize)]
struct Label {
    /// The directory's name. A backup that was renamed no longer belongs to the schedule.
    directory: String,
    schedule: String,
    sources: Vec<String>,
    /// Orders the backups. It is the Unix time, or higher if the clock has been set back.
    sequence: u64,
}

/// A schedule's existing backups of one cluster.
pub(super) struct Backups {
    keep: NonZeroUsize,
    /// The newest is first.
    complete: Vec<Backup>,
    /// The directories of runs that were killed while they wrote or deleted a backup.
    pub(super) interrupted: Vec<PathBuf>,
}

struct Backup {
    path: PathBuf,
    sequence: u64,
    /// The slots of the shards without keys.
    empty: SlotSet,
}

impl<'a> Schedule<'a> {
    /// None without `--keep`.
    pub(super) fn new(arguments: &'a Arguments, dir: &'a Path, survey: &Survey) -> Option<Schedule<'a>> {
        let keep = arguments.keep?;
        let sources = match &arguments.cluster_name {
            Some(name) => vec![name.clone()],
            None => survey.nodes.iter().map(identity).collect(),
        };
        Some(Schedule { dir, name: &arguments.schedule, keep, sources })
    }

    /// Creates the schedule's directory, and waits for any other run of the schedule. The result holds the lock.
    pub(super) async fn lock(&self, deadline: Deadline) -> Result<File> {
        DirBuilder::new().recursive(true).mode(0o700).create(self.dir).at(self.dir)?;
        let path = self.dir.join(format!(".{}.lock", self.name));
        let opened = File::options().append(true).create(true).open(&path);
        // A trial run by root may have created the file. Only network file systems need write access for a lock.
        let file = opened.or_else(|error| File::open(&path).map_err(|_| error)).at(&path)?;
        loop {
            match file.try_lock() {
                Ok(()) => return Ok(file),
                Err(TryLockError::WouldBlock) => {
                    deadline.pause(&format!("another backup holds {}", path.display())).await?
                }
                Err(TryLockError::Error(error)) => return Err(error).at(&path),
            }
        }
    }

    /// Finds this schedule's backups of this cluster, and warns of those that it will never delete.
    pub(super) fn list(&self) -> Result<Backups> {
        let mut backups = Backups { keep: self.keep, complete: Vec::new(), interrupted: Vec::new() };
        if !self.dir.exists() {
            return Ok(backups);
        }
        let mut foreign_count = 0;
        for entry in fs::read_dir(self.dir).at(self.dir)? {
            let path = entry.at(self.dir)?.path();
            let Some(label) = self.label_of(&path) else { continue };
            if !self.is_same_cluster(&label) {
                foreign_count += 1;
            } else if is_interrupted(&path)? {
                backups.interrupted.push(path);
            } else {
                match slots_of_empty_shards(&path) {
                    Ok(empty) => backups.complete.push(Backup { path, sequence: label.sequence, empty }),
                    Err(error) => note(&format!("warning: a damaged backup is neither counted nor deleted: {error}")),
                }
            }
        }
        if foreign_count > 0 {
            note(&format!(
                "warning: {} also holds {} of other nodes, which this schedule does not delete; see --cluster-name",
                self.dir.display(),
                counted(foreign_count, "backup")
            ));
        }
        backups.complete.sort_by_key(|backup| Reverse(backup.sequence));
        Ok(backups)
    }

    /// The directory of a backup that starts now.
    pub(super) fn next_path(&self) -> PathBuf {
        let date = humantime::format_rfc3339_seconds(SystemTime::now().max(UNIX_EPOCH));
        // Some file systems forbid colons.
        self.dir.join(format!("{}-{date}", self.name).replace(':', ""))
    }

    /// Creates and labels the directory of a new backup. The caller must hold the lock.
    pub(super) async fn begin(&self, earlier: &Backups) -> Result<PathBuf> {
        let mut dir = self.next_path();
        while dir.exists() {
            tokio::time::sleep(Duration::from_millis(100)).await;
            dir = self.next_path();
        }
        DirBuilder::new().mode(0o700).create(&dir).at(&dir)?;
        let successor = earlier.complete.first().map_or(0, |newest| newest.sequence.saturating_add(1));
        let label = json!(Label {
            directory: dir.file_name().unwrap_or_default().display().to_string(),
            schedule: self.name.to_owned(),
            sources: self.sources.clone(),
            sequence: successor.max(UNIX_EPOCH.elapsed().unwrap_or_default().as_secs()),
        });
        let path = dir.join(LABEL_NAME);
        let written = File::create_new(&path).and_then(|mut file| {
            writeln!(file, "{label:#}")?;
            file.sync_all()
        });
        if written.is_err() {
            // No later run would recognize a directory without a valid label.
            let _ = delete(&dir);
        }
        written.at(&path)?;
        Ok(dir)
    }

    /// None unless this schedule has created `dir`.
    fn label_of(&self, dir: &Path) -> Option<Label> {
        if dir.is_symlink() {
            return None;
        }
        let bytes = fs::read(dir.join(LABEL_NAME)).ok()?;
        let label: Label = serde_json::from_slice(&bytes).ok()?;
        (label.schedule == self.name && dir.file_name()? == label.directory.as_str()).then_some(label)
    }

    /// A cluster is the same while most of its nodes remain. One node can move to another cluster and keep its ID.
    fn is_same_cluster(&self, label: &Label) -> bool {
        let remaining = label.sources.iter().filter(|source| self.sources.contains(source)).count();
        2 * remaining > label.sources.len()
    }
}

impl Backups {
    /// The backups to delete once a new one is complete, oldest first. `empty` are the slots of its empty shards.
    ///
    /// For each of those shards, the newest intact backup with keys stays.
    pub(super) fn obsolete_after(&self, mut empty: SlotSet) -> Vec<PathBuf> {
        let mut obsolete = Vec::new();
        for (index, backup) in self.complete.iter().enumerate() {
            let has_missing_keys = !empty.without(&backup.empty).is_empty();
            let is_surplus = index + 1 >= self.keep.get();
            if has_missing_keys {
                // A backup that fails its verification stays too, because the failure may be temporary.
                if has_valid_checksums(&backup.path) {
                    empty = common_slots(&empty, &backup.empty);
                }
            } else if is_surplus {
                obsolete.push(backup.path.clone());
            }
        }
        obsolete.reverse();
        obsolete
    }
}

/// The slots of the shards that have no keys in the backup in `dir`. Fails if its manifest is invalid, or if a file is
/// missing or truncated.
pub(super) fn slots_of_empty_shards(dir: &Path) -> Result<SlotSet> {
    let mut empty = all_slots();
    for (entry, slots) in manifest::read(&dir.join(manifest::NAME))? {
        let path = dir.join(&entry.name);
        if fs::metadata(&path).at(&path)?.len() != entry.bytes {
            bail!("the size of {} differs from that in its manifest", path.display());
        }
        if entry.keys > 0 {
            empty = empty.without(&slots);
        }
    }
    Ok(empty)
}

/// Deletes a backup's own files, in an order that lets a later run finish the work. Other files in `dir` stay.
pub(super) fn delete(dir: &Path) -> Result<()> {
    let complete = dir.join(manifest::NAME);
    let partial = dir.join(manifest::PARTIAL_NAME);
    if complete.exists() {
        fs::rename(&complete, &partial).at(&complete)?;
    }
    for path in manifest::shard_files(dir)?.into_iter().chain([partial, dir.join(LABEL_NAME)]) {
        if path.exists() {
            fs::remove_file(&path).at(&path)?;
        }
    }
    match fs::remove_dir(dir) {
        Err(error) if error.kind() == ErrorKind::DirectoryNotEmpty => {
            note(&format!("warning: {} remains, because it holds other files", dir.display()));
            Ok(())
        }
        result => result.at(dir),
    }
}

fn has_valid_checksums(dir: &Path) -> bool {
    let Ok(files) = manifest::read(&dir.join(manifest::NAME)) else { return false };
    files.iter().all(|(entry, _)| manifest::sha256(&dir.join(&entry.name)).is_ok_and(|sum| sum == entry.sha256))
}

fn is_interrupted(dir: &Path) -> Result<bool> {
    if dir.join(manifest::NAME).exists() {
        return Ok(false);
    }
    Ok(dir.join(manifest::PARTIAL_NAME).exists() || manifest::shard_files(dir)?.is_empty())
}

/// A standalone server has no ID that survives a restart, so its address identifies it. Machines that share a directory
/// have the same loopback addresses.
fn identity(node: &Node) -> String {
    if !node.is_standalone() {
        return node.id().to_owned();
    }
    if !node.address.is_loopback() && node.address.host != "localhost" {
        return node.address.to_string();
    }
    format!("{} on {}", node.address, rustix::system::uname().nodename().to_string_lossy())
}

fn parse_name(text: &str) -> std::result::Result<String, String> {
    let is_plain = text.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_'));
    if text.is_empty() || text.len() > NAME_BYTES_MAX || !is_plain {
        return Err(format!("use 1 to {NAME_BYTES_MAX} letters, digits, hyphens and underscores"));
    }
    Ok(text.to_owned())
}
