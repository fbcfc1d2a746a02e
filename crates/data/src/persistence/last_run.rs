//! The record that a cluster node keeps beside nodes.conf, and a master under Sentinel beside its RDB file. At the next
//! start, it shows whether the server crashed or shut down cleanly, and whether its data files were replaced in between.
//! A missing or unreadable record only disables that detection.
//!
//! ```text
//! <running|replica:<master's id>|stopped> <size and last bytes of the snapshot> <bytes of the incremental AOFs> <replid>
//! [group <promotable replicas> <run id>:<completed saves>]
//! [stopping]
//! ```
//!
//! Only a server outside a cluster writes the line `group`. The line `stopping` is appended when a shutdown begins that
//! must save the data.

use std::io::{self, Read};
use std::path::{Path, PathBuf};

use crate::base::disk::{Disk, Readers, append_all, parent, reason};
use crate::base::log;

use super::reserve::Reserve;

/// Bytes at the end of a snapshot that identify it. They include an RDB file's checksum.
const TAIL_BYTES: u64 = 16;
const RECORD_BYTES_MAX: u64 = 512;
/// The AUX field of an RDB file that holds its `SaveNumber`.
pub const SAVE_NUMBER_FIELD: &str = "russet-save";
const STOPPING: &str = "stopping";

/// How the previous process ended.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum LastRun {
    /// The process was shut down, or nothing is known.
    #[default]
    Stopped,
    /// The process crashed with this replication ID, and left the files that are here now. The state `Stopped` means
    /// that it crashed during a shutdown, before the final save was complete.
    Crashed { replid: String, state: RunState },
    /// The data files are not the ones that the process left.
    FilesReplaced,
}

/// The paths of the record and of the files that the next start would load.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RunFiles {
    pub record: PathBuf,
    /// The RDB file, or the base of the AOF.
    pub snapshot: PathBuf,
    pub incremental: Vec<PathBuf>,
}

/// The state of the process that writes a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RunState {
    Running,
    /// Running as a replica of the master with this node ID, so the local RDB file may be much older than the master's
    /// data. After a promotion by a failover before the node timeout, this state is kept until the next save.
    Replica(String),
    Stopped,
}

/// What a process records about itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Run {
    pub state: RunState,
    pub replid: String,
    /// None in a cluster.
    pub group: Option<GroupFacts>,
}

/// What a server of a Sentinel group needs to know after a crash.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupFacts {
    /// The number of replicas that sentinels would promote if they had newer data.
    pub promotable_replicas: usize,
    /// The record is written after a save, so a crash can leave a newer RDB file than the recorded one. That file has this
    /// number or a later one, unlike a restored backup.
    pub next_save: SaveNumber,
}

/// Identifies a save by its process, and by the number of saves that the process had completed before it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SaveNumber {
    pub run_id: String,
    pub earlier_saves: u64,
}

impl SaveNumber {
    pub fn parse(text: &str) -> Option<SaveNumber> {
        let (run_id, earlier_saves) = text.split_once(':')?;
        Some(SaveNumber { run_id: run_id.to_owned(), earlier_saves: earlier_saves.parse().ok()? })
    }

    pub fn emit(&self) -> String {
        format!("{}:{}", self.run_id, self.earlier_saves)
    }

    /// Whether this is the save `other`, or a later one of the same process.
    pub(crate) fn is_at_least(&self, other: &SaveNumber) -> bool {
        self.run_id == other.run_id && self.earlier_saves >= other.earlier_saves
    }
}

/// The record of the previous process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    pub run: Run,
    was_stopping: bool,
    /// Whether the data files are those that the record describes.
    pub has_same_files: bool,
}

impl Record {
    /// How the process ended. `loaded_save` is the number in the RDB file that has been loaded, if any.
    pub fn outcome(&self, loaded_save: Option<&SaveNumber>) -> LastRun {
        let Run { state, replid, group } = &self.run;
        let next_save = group.as_ref().map(|group| &group.next_save);
        let is_own_save = loaded_save.zip(next_save).is_some_and(|(loaded, next)| loaded.is_at_least(next));
        let crashed = |state: RunState| LastRun::Crashed { replid: replid.clone(), state };
        match state {
            _ if !self.has_same_files && !is_own_save => LastRun::FilesReplaced,
            RunState::Stopped => LastRun::Stopped,
            RunState::Running if self.was_stopping => crashed(RunState::Stopped),
            RunState::Running | RunState::Replica(_) => crashed(state.clone()),
        }
    }
}

impl LastRun {
    /// For a node that starts as a master, the node ID of the master that it replaced. None unless the node crashed
    /// before its first save after the promotion.
    pub fn former_master(&self) -> Option<&str> {
        if let LastRun::Crashed { state: RunState::Replica(id), .. } = self { Some(id) } else { None }
    }
}

impl RunFiles {
    /// Reads the record, and compares it with the data files. None if it is missing or invalid.
    pub fn read(&self, disk: &dyn Disk) -> Option<Record> {
        let mut text = String::new();
        disk.open(&self.record).and_then(|file| file.take(RECORD_BYTES_MAX).read_to_string(&mut text)).ok()?;
        let words: Vec<&str> = text.lines().next()?.split_ascii_whitespace().collect();
        let [state, snapshot, incremental_bytes, replid] = words[..] else { return None };
        let state = match state {
            "running" => RunState::Running,
            "stopped" => RunState::Stopped,
            _ => RunState::Replica(state.strip_prefix("replica:")?.to_owned()),
        };
        // The incremental files of a running process grow without a new record.
        let has_same_increments =
            state != RunState::Stopped || incremental_bytes.parse() == Ok(self.incremental_bytes(disk));
        let group = text.lines().find_map(|line| {
            let (replicas, next_save) = line.strip_prefix("group ")?.split_once(' ')?;
            Some(GroupFacts { promotable_replicas: replicas.parse().ok()?, next_save: SaveNumber::parse(next_save)? })
        });
        Some(Record {
            run: Run { state, replid: replid.to_owned(), group },
            was_stopping: text.lines().any(|line| line == STOPPING),
            has_same_files: snapshot == self.fingerprint(disk) && has_same_increments,
        })
    }

    /// Replaces the record atomically, and notes the result in `reserve`. After a failure the old record is removed,
    /// because it describes earlier files.
    pub fn write(&self, disk: &dyn Disk, reserve: &Reserve, run: &Run) {
        let state = match &run.state {
            RunState::Running => "running",
            RunState::Replica(id) => &format!("replica:{id}"),
            RunState::Stopped => "stopped",
        };
        let mut text = format!("{state} {} {} {}\n", self.fingerprint(disk), self.incremental_bytes(disk), run.replid);
        if let Some(GroupFacts { promotable_replicas, next_save }) = &run.group {
            text += &format!("group {promotable_replicas} {}\n", next_save.emit());
        }
        let temp = self.record.with_added_extension("tmp");
        let write = || -> io::Result<()> {
            let file = disk.create(&temp)?;
            append_all(&*file, text.as_bytes())?;
            file.sync()?;
            disk.rename(&temp, &self.record)?;
            disk.sync_dir(parent(&self.record))
        };
        let was_failing = reserve.has_failed_write();
        let Err(error) = reserve.write(disk, text.as_bytes(), Readers::OwnerAndGroup, write) else { return };
        // Either file may be missing.
        let _ = disk.remove(&self.record);
        let _ = disk.remove(&temp);
        if !was_failing {
            log::warning(&format!(
                "Writing {}: {}. Until it can be written, a crash of this node is taken for a shutdown.",
                self.record.display(),
                reason(&error)
            ));
        }
    }

    /// Adds to the record that a shutdown has begun. This may run after the record of the completed shutdown was
    /// written, whose meaning it does not change.
    pub fn mark_stopping(&self, disk: &dyn Disk) -> io::Result<()> {
        let file = disk.open_append(&self.record)?;
        append_all(&*file, format!("{STOPPING}\n").as_bytes())?;
        file.sync()
    }

    fn fingerprint(&self, disk: &dyn Disk) -> String {
        fingerprint(disk, &self.snapshot).unwrap_or_else(|| "-".to_owned())
    }

    fn incremental_bytes(&self, disk: &dyn Disk) -> u64 {
        self.incremental.iter().filter_map(|path| disk.size(path).ok()).sum()
    }
}

/// The size and the last bytes of a snapshot file. None if it cannot be read.
pub fn fingerprint(disk: &dyn Disk, path: &Path) -> Option<String> {
    let size = disk.size(path).ok()?;
    let mut tail = Vec::new();
    disk.open_at(path, size.saturating_sub(TAIL_BYTES)).ok()?.take(TAIL_BYTES).read_to_end(&mut tail).ok()?;
    Some(format!("{size}:{}", hex::encode(tail)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::disk::MemoryDisk;
    use crate::persistence::reserve::{Reserves, StateKind};

    fn write(files: &RunFiles, disk: &MemoryDisk, state: RunState, replid: &str) {
        let reserve = Reserves::default().of(StateKind::LastRun, &files.record);
        files.write(disk, &reserve, &Run { state, replid: replid.to_owned(), group: None });
    }

    fn outcome(files: &RunFiles, disk: &MemoryDisk) -> LastRun {
        files.read(disk).map_or(LastRun::Stopped, |record| record.outcome(None))
    }

    #[test]
    fn a_crash_while_the_record_is_replaced_is_recognized() {
        let disk = MemoryDisk::default();
        let files = RunFiles { record: "record".into(), snapshot: "base".into(), incremental: Vec::new() };
        write(&files, &disk, RunState::Running, "old");
        disk.record();
        write(&files, &disk, RunState::Running, "new");
        let states = disk.take_records();
        assert!(states.len() > 1);
        for state in states {
            assert!(matches!(outcome(&files, &state), LastRun::Crashed { .. }));
        }
    }

    #[test]
    fn a_late_mark_does_not_turn_a_completed_shutdown_into_a_crash() {
        let disk = MemoryDisk::default();
        let files = RunFiles { record: "record".into(), snapshot: "base".into(), incremental: Vec::new() };
        write(&files, &disk, RunState::Stopped, "id");
        files.mark_stopping(&disk).expect("a writable record");
        assert_eq!(outcome(&files, &disk), LastRun::Stopped);
    }

    #[test]
    fn a_crash_a_shutdown_and_replaced_files_are_distinguished() {
        let disk = MemoryDisk::default();
        let files = RunFiles { record: "record".into(), snapshot: "base".into(), incremental: vec!["incr".into()] };
        assert_eq!(outcome(&files, &disk), LastRun::Stopped);
        disk.put(&files.snapshot, b"one");
        write(&files, &disk, RunState::Running, "id");
        disk.put(&files.incremental[0], b"grows");
        assert_eq!(outcome(&files, &disk), LastRun::Crashed { replid: "id".to_owned(), state: RunState::Running });
        for replaced in [&files.snapshot, &files.incremental[0]] {
            write(&files, &disk, RunState::Stopped, "id");
            assert_eq!(outcome(&files, &disk), LastRun::Stopped);
            disk.put(replaced, b"two");
            assert_eq!(outcome(&files, &disk), LastRun::FilesReplaced);
        }
        disk.put(&files.record, b"running \xff");
        assert_eq!(outcome(&files, &disk), LastRun::Stopped);
    }
}
