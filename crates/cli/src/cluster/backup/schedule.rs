//! `russet cluster backup --keep`: the dated backups in one directory. `retention` chooses which to delete.
//!
//! Each backup has a label, which is written before its data. Only a directory whose label names it, this schedule and
//! this cluster is ever deleted.

use std::fs::{self, DirBuilder, File, TryLockError};
use std::io::{ErrorKind, Write};
use std::num::NonZeroUsize;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::manifest::{self, Backup};
use super::retention::{Census, History};
use crate::admin::{Node, Result, Survey};
use crate::output::{PathContext, counted, note};
use crate::session::Deadline;
use crate::text_file;

const LABEL_NAME: &str = "schedule.json";
const NAME_BYTES_MAX: usize = 64;

#[derive(Args)]
#[group(skip)]
pub(super) struct Arguments {
    /// Write a dated backup below DIR, and then keep only the schedule's newest N backups of this cluster
    #[arg(long, value_name = "N")]
    pub(super) keep: Option<NonZeroUsize>,
    /// The schedule's name, such as `hourly`, with which its backups' names begin
    #[arg(long, value_name = "NAME", default_value = "backup", requires = "keep", value_parser = parse_name)]
    schedule: String,
    /// Recognize this cluster's backups by a name [default: by its node IDs, or a standalone server's address]
    #[arg(long, value_name = "NAME", requires = "keep", value_parser = NonEmptyStringValueParser::new())]
    pub(super) cluster_name: Option<String>,
    /// Identifies a run that may be retried. If the run already has a complete backup, no other is written
    #[arg(long, value_name = "ID", requires = "keep", value_parser = NonEmptyStringValueParser::new())]
    run_id: Option<String>,
}

pub(super) struct Schedule<'a> {
    dir: &'a Path,
    name: &'a str,
    run_id: Option<&'a str>,
    /// The node IDs, the address or the name that identify the cluster.
    sources: Vec<String>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Label {
    /// The directory's name. A backup that was renamed no longer belongs to the schedule.
    directory: String,
    pub(super) schedule: String,
    pub(super) sources: Vec<String>,
    /// Orders the backups. It is the Unix time, or higher if the clock has been set back.
    pub(super) sequence: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    run_id: Option<String>,
}

/// A schedule's existing backups of one cluster.
#[derive(Default)]
pub(super) struct Backups {
    pub(super) complete: History,
    /// The highest sequence number of a complete backup.
    sequence_max: u64,
    /// The complete backup that an earlier attempt of this run has written.
    pub(super) of_this_run: Option<Backup>,
    /// The directories of runs that were killed while they wrote or deleted a backup.
    pub(super) interrupted: Vec<PathBuf>,
}

impl<'a> Schedule<'a> {
    pub(super) fn new(arguments: &'a Arguments, dir: &'a Path, sources: Vec<String>) -> Schedule<'a> {
        Schedule { dir, name: &arguments.schedule, run_id: arguments.run_id.as_deref(), sources }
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
        let mut backups = Backups::default();
        if !self.dir.exists() {
            return Ok(backups);
        }
        let mut complete = Vec::new();
        let mut foreign_count = 0;
        for entry in fs::read_dir(self.dir).at(self.dir)? {
            let path = entry.at(self.dir)?.path();
            let Some(label) = self.label_of(&path) else { continue };
            if !self.is_same_cluster(&label) {
                foreign_count += 1;
            } else if is_interrupted(&path)? {
                backups.interrupted.push(path);
            } else {
                match read_complete(&path) {
                    Ok(backup) => complete.push((label, backup)),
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
        complete.sort_by_key(|(label, _)| label.sequence);
        for (label, backup) in complete {
            if self.run_id.is_some() && label.run_id.as_deref() == self.run_id {
                backups.of_this_run = Some(backup.clone());
            }
            backups.sequence_max = label.sequence;
            backups.complete.0.push(Census::of(backup));
        }
        Ok(backups)
    }

    /// The directory of a backup that starts now.
    pub(super) fn next_path(&self) -> PathBuf {
        let date = jiff::Timestamp::now();
        // Some file systems forbid colons.
        self.dir.join(format!("{}-{date:.0}", self.name).replace(':', ""))
    }

    /// Creates and labels the directory of a new backup. The caller must hold the lock.
    pub(super) async fn begin(&self, earlier: &Backups) -> Result<PathBuf> {
        let mut dir = self.next_path();
        while dir.exists() {
            tokio::time::sleep(Duration::from_millis(100)).await;
            dir = self.next_path();
        }
        DirBuilder::new().mode(0o700).create(&dir).at(&dir)?;
        let successor = earlier.sequence_max.saturating_add(1);
        let label = json!(Label {
            directory: dir.file_name().unwrap_or_default().display().to_string(),
            schedule: self.name.to_owned(),
            sources: self.sources.clone(),
            sequence: successor.max(UNIX_EPOCH.elapsed().unwrap_or_default().as_secs()),
            run_id: self.run_id.map(str::to_owned),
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
        let label = Label::read(dir)?;
        (label.schedule == self.name && dir.file_name()? == label.directory.as_str()).then_some(label)
    }

    /// A cluster is the same while most of its nodes remain. One node can move to another cluster and keep its ID.
    fn is_same_cluster(&self, label: &Label) -> bool {
        let remaining = label.sources.iter().filter(|source| self.sources.contains(source)).count();
        2 * remaining > label.sources.len()
    }
}

impl Label {
    pub(super) fn read(dir: &Path) -> Option<Label> {
        let bytes = text_file::read(&dir.join(LABEL_NAME)).ok()?;
        serde_json::from_slice(&bytes).ok()
    }
}

/// The sources that identify a cluster without a name.
pub(super) fn identify(survey: &Survey) -> Vec<String> {
    survey.nodes.iter().map(identity).collect()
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

fn read_complete(dir: &Path) -> Result<Backup> {
    let backup = Backup::read(dir)?;
    backup.check_sizes()?;
    Ok(backup)
}

pub(super) fn is_interrupted(dir: &Path) -> Result<bool> {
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
