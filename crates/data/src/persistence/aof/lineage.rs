//! The record of how the RDB file relates to the AOF, from which a starting server learns which of them is newer.
//!
//! The record is one line in a hidden file of the AOF's directory, so the data files keep Redis's formats:
//!
//! ```text
//! <relation> <fingerprint of the RDB file> <fingerprint of the base> <base seq> <incremental seq> <its bytes>
//! ```
//! It counts only for the RDB file with that fingerprint. A file that an operator or another program has put there
//! therefore has no record. Each save writes the record under a second name before it installs its file, and renames
//! it afterwards. Both names are read, so a crash leaves a record for whichever RDB file survives.

use std::io::{self, ErrorKind, Read};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::base::disk::{Disk, append_all, parent, reason};
use crate::base::log;
use crate::persistence::rdb::ByteSink;

use super::manifest::{Manifest, Names};

/// A fingerprint covers the size of a file, its AUX fields and first keys, and its checksum.
const HEAD_BYTES: usize = 4096;
const TAIL_BYTES: usize = 8;
/// The fingerprint of a file that does not exist.
const ABSENT: u64 = 0;
const RECORD_BYTES_MAX: u64 = 256;

/// How a dataset relates to the AOF at some `Extent`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Relation {
    /// The AOF has all writes of the dataset.
    Within,
    /// The dataset has all writes of the AOF, and later ones.
    Ahead,
    /// The dataset was not loaded from the AOF, and has writes of its own.
    Diverged,
}

/// How far an AOF has been written. Appends and rewrites only increase it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Extent {
    base_seq: u64,
    incremental_seq: u64,
    /// The size of the last incremental file.
    bytes: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Record {
    relation: Relation,
    rdb: u64,
    /// Not used for `Relation::Within`, which outlasts rewrites.
    base: u64,
    extent: Extent,
}

/// The result of comparing the RDB file with the AOF.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Comparison {
    /// The AOF has never had a record.
    Unrecorded,
    /// One of the two was replaced since the record was written.
    Replaced,
    Equal,
    AofContinues,
    RdbContinues,
    /// The RDB file was saved while the AOF was on, but the AOF has since lost its end, or was restored.
    AofShortened,
    /// Each has writes that the other lacks.
    Diverged,
}

/// How the dataset in memory relates to an AOF that is not being written.
#[derive(Clone, Copy, Debug, Default)]
pub struct Lineage {
    /// The relation once the dataset has changed. None if it is unknown.
    pub relation: Option<Relation>,
    /// The keyspace's count of changes at which the dataset had no writes of its own.
    pub unchanged_at: Option<u64>,
}

/// Serializes the threads that write a record: a save, the commit of a rewrite, and the end of a full sync. Otherwise a
/// record for the previous RDB file could replace that of the current one.
#[derive(Clone, Debug, Default)]
pub struct RecordLock(Arc<Mutex<()>>);

/// The paths of an RDB file, an AOF and their record.
#[derive(Clone, Debug)]
pub struct Files {
    rdb: PathBuf,
    base: Option<PathBuf>,
    last_incremental: Option<PathBuf>,
    base_seq: u64,
    incremental_seq: u64,
    record: PathBuf,
    next_record: PathBuf,
    lock: RecordLock,
}

/// The parts of a file that its fingerprint covers.
#[derive(Default)]
struct Sample {
    head: Vec<u8>,
    tail: Vec<u8>,
    bytes: u64,
}

/// Writes the record for the RDB file that passes through it.
struct RecordingSink {
    sink: Box<dyn ByteSink>,
    disk: Arc<dyn Disk>,
    files: Files,
    relation: Relation,
    open_bytes: Option<u64>,
    sample: Sample,
}

impl Lineage {
    /// A dataset that has all writes of the AOF, and may have later ones.
    pub const AHEAD: Lineage = Lineage { relation: Some(Relation::Ahead), unchanged_at: None };

    /// A dataset that equals the AOF while the keyspace's count of changes is `dirty`.
    pub fn equal_at(dirty: u64) -> Lineage {
        Lineage { relation: Some(Relation::Ahead), unchanged_at: Some(dirty) }
    }

    /// The relation to record for a snapshot that is taken at `dirty`, if any.
    pub fn relation_at(self, dirty: u64) -> Option<Relation> {
        if self.unchanged_at != Some(dirty) {
            return self.relation;
        }
        (self.relation == Some(Relation::Ahead)).then_some(Relation::Within)
    }
}

impl RecordLock {
    fn acquire(&self) -> MutexGuard<'_, ()> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Files {
    /// `rdb` is `dbfilename`. Servers that share a directory differ in it, so it is part of the record's name.
    pub fn new(disk: &dyn Disk, rdb: &Path, names: &Names, manifest: &Manifest, lock: RecordLock) -> Files {
        let path = |name: &[u8]| disk.absolute(&names.path(name));
        let record = [b".", names.stem(), b".", rdb.as_os_str().as_bytes(), b".lineage"].concat();
        let base = manifest.base.as_ref();
        let last_incremental = manifest.incremental.last();
        Files {
            rdb: disk.absolute(rdb),
            base: base.map(|file| path(&file.name)),
            last_incremental: last_incremental.map(|file| path(&file.name)),
            base_seq: base.map_or(0, |file| file.seq),
            incremental_seq: last_incremental.map_or(0, |file| file.seq),
            record: path(&record),
            next_record: path(&[&record, b".next".as_slice()].concat()),
            lock,
        }
    }

    /// Compares the RDB file with the AOF. A file that cannot be read counts as replaced.
    pub fn compare(&self, disk: &dyn Disk) -> Comparison {
        let records = [&self.next_record, &self.record].map(|path| Record::read(disk, path));
        if records == [None, None] {
            return Comparison::Unrecorded;
        }
        let rdb = fingerprint(disk, &self.rdb).ok();
        let record = records.into_iter().flatten().find(|record| Some(record.rdb) == rdb);
        let Some(record) = record else { return Comparison::Replaced };
        let Ok(extent) = self.extent(disk, None) else { return Comparison::Replaced };
        let is_same_aof = extent >= record.extent && self.base_fingerprint(disk).is_ok_and(|base| base == record.base);
        match record.relation {
            Relation::Within if extent > record.extent => Comparison::AofContinues,
            Relation::Within if extent == record.extent => Comparison::Equal,
            Relation::Within => Comparison::AofShortened,
            Relation::Ahead | Relation::Diverged if !is_same_aof => Comparison::Replaced,
            Relation::Ahead if extent == record.extent => Comparison::RdbContinues,
            Relation::Ahead | Relation::Diverged => Comparison::Diverged,
        }
    }

    /// Records that a new AOF continues the current RDB file, or that there is no RDB file. A failure is logged.
    pub fn record_new_aof(&self, disk: &dyn Disk) {
        let _guard = self.lock.acquire();
        self.log_failure(self.record_current_rdb(disk, Relation::Within, ABSENT, Extent::default()));
    }

    /// Records that the current RDB file supersedes the AOF, which is not being written. A failure is logged.
    pub fn record_rdb_ahead(&self, disk: &dyn Disk) {
        let _guard = self.lock.acquire();
        let record = || {
            let base = self.base_fingerprint(disk)?;
            let extent = self.extent(disk, None)?;
            self.record_current_rdb(disk, Relation::Ahead, base, extent)
        };
        self.log_failure(record());
    }

    /// Makes `sink`, which writes the RDB file, record its `relation` to the AOF. `open_bytes` is the size of the last
    /// incremental file at the time of the snapshot, if that file is still growing.
    pub fn record_save(
        self,
        sink: Box<dyn ByteSink>,
        disk: Arc<dyn Disk>,
        relation: Relation,
        open_bytes: Option<u64>,
    ) -> Box<dyn ByteSink> {
        Box::new(RecordingSink { sink, disk, files: self, relation, open_bytes, sample: Sample::default() })
    }

    /// The paths that may hold a record.
    pub fn into_records(self) -> Vec<PathBuf> {
        vec![self.next_record, self.record]
    }

    fn extent(&self, disk: &dyn Disk, open_bytes: Option<u64>) -> io::Result<Extent> {
        let bytes = match (open_bytes, &self.last_incremental) {
            (Some(bytes), _) => bytes,
            (None, Some(path)) => disk.size(path)?,
            (None, None) => 0,
        };
        Ok(Extent { base_seq: self.base_seq, incremental_seq: self.incremental_seq, bytes })
    }

    fn base_fingerprint(&self, disk: &dyn Disk) -> io::Result<u64> {
        self.base.as_ref().map_or(Ok(ABSENT), |path| fingerprint(disk, path))
    }

    fn record_current_rdb(&self, disk: &dyn Disk, relation: Relation, base: u64, extent: Extent) -> io::Result<()> {
        let rdb = fingerprint(disk, &self.rdb)?;
        self.write_next(disk, Record { relation, rdb, base, extent })?;
        disk.rename(&self.next_record, &self.record)
    }

    fn write_next(&self, disk: &dyn Disk, record: Record) -> io::Result<()> {
        let file = disk.create(&self.next_record)?;
        append_all(&*file, record.emit().as_bytes())?;
        file.sync()?;
        disk.sync_dir(parent(&self.next_record))
    }

    fn log_failure(&self, result: io::Result<()>) {
        // An operator may delete an AOF that is off, and no record is needed then.
        if let Err(error) = result
            && error.kind() != ErrorKind::NotFound
        {
            log::warning(&format!(
                "Cannot write {}: {}. Until a save has written it, appendonly alone selects the file to load.",
                self.record.display(),
                reason(&error)
            ));
        }
    }
}

impl Record {
    /// None if the file is missing, unreadable or malformed.
    fn read(disk: &dyn Disk, path: &Path) -> Option<Record> {
        let mut text = String::new();
        disk.open(path).ok()?.take(RECORD_BYTES_MAX).read_to_string(&mut text).ok()?;
        Record::parse(&text)
    }

    fn parse(text: &str) -> Option<Record> {
        let mut words = text.strip_suffix('\n')?.split(' ');
        let relation = match words.next()? {
            "within" => Relation::Within,
            "ahead" => Relation::Ahead,
            "diverged" => Relation::Diverged,
            _ => return None,
        };
        let numbers: Vec<u64> = words.map(|word| word.parse().ok()).collect::<Option<_>>()?;
        let [rdb, base, base_seq, incremental_seq, bytes] = numbers[..] else { return None };
        Some(Record { relation, rdb, base, extent: Extent { base_seq, incremental_seq, bytes } })
    }

    fn emit(self) -> String {
        let Record { relation, rdb, base, extent: Extent { base_seq, incremental_seq, bytes } } = self;
        let relation = match relation {
            Relation::Within => "within",
            Relation::Ahead => "ahead",
            Relation::Diverged => "diverged",
        };
        format!("{relation} {rdb} {base} {base_seq} {incremental_seq} {bytes}\n")
    }
}

impl Sample {
    fn append(&mut self, bytes: &[u8]) {
        self.head.extend(bytes.iter().take(HEAD_BYTES - self.head.len()));
        self.tail.extend_from_slice(&bytes[bytes.len().saturating_sub(TAIL_BYTES)..]);
        self.tail.drain(..self.tail.len().saturating_sub(TAIL_BYTES));
        self.bytes += bytes.len() as u64;
    }

    fn fingerprint(&self) -> u64 {
        xxh3_64_with_seed(&self.tail, xxh3_64_with_seed(&self.head, self.bytes))
    }
}

impl RecordingSink {
    fn write_next(&self) -> io::Result<()> {
        let disk = &*self.disk;
        let base = if self.relation == Relation::Within { ABSENT } else { self.files.base_fingerprint(disk)? };
        let extent = self.files.extent(disk, self.open_bytes)?;
        self.files.write_next(disk, Record { relation: self.relation, rdb: self.sample.fingerprint(), base, extent })
    }
}

impl ByteSink for RecordingSink {
    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.sample.append(bytes);
        self.sink.write(bytes)
    }

    fn commit(&mut self) -> io::Result<()> {
        let _guard = self.files.lock.acquire();
        // The snapshot is worth more than its record, so it is installed even without one.
        let written = self.write_next();
        self.sink.commit()?;
        let renamed = written.and_then(|()| self.disk.rename(&self.files.next_record, &self.files.record));
        self.files.log_failure(renamed);
        Ok(())
    }

    fn abandon(&mut self) {
        self.sink.abandon();
    }
}

fn fingerprint(disk: &dyn Disk, path: &Path) -> io::Result<u64> {
    let bytes = match disk.size(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(ABSENT),
        result => result?,
    };
    let mut sample = Sample { bytes, ..Sample::default() };
    disk.open(path)?.take(HEAD_BYTES as u64).read_to_end(&mut sample.head)?;
    let tail_offset = bytes.saturating_sub(TAIL_BYTES as u64);
    disk.open_at(path, tail_offset)?.take(TAIL_BYTES as u64).read_to_end(&mut sample.tail)?;
    Ok(sample.fingerprint())
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Receiver, Sender, channel};
    use std::thread;
    use std::time::Duration;

    use super::*;
    use crate::base::disk::MemoryDisk;

    /// Before it installs the RDB file, it gives another thread the time to write a record.
    struct InterruptedSink {
        disk: MemoryDisk,
        content: Vec<u8>,
        committing: Sender<()>,
        recorded: Receiver<()>,
    }

    impl ByteSink for InterruptedSink {
        fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
            self.content.extend_from_slice(bytes);
            Ok(())
        }

        fn commit(&mut self) -> io::Result<()> {
            self.committing.send(()).unwrap();
            let _ = self.recorded.recv_timeout(Duration::from_millis(100));
            append_all(&*self.disk.create(Path::new("dump.rdb"))?, &self.content)
        }

        fn abandon(&mut self) {}
    }

    #[test]
    fn a_record_that_is_written_during_a_save_does_not_replace_that_of_the_save() {
        let disk = MemoryDisk::default();
        append_all(&*disk.create(Path::new("dump.rdb")).unwrap(), b"received").unwrap();
        let names = Names::new(Path::new("."), b"aof");
        let files = Files::new(&disk, Path::new("dump.rdb"), &names, &Manifest::default(), RecordLock::default());
        let (committing, is_committing) = channel();
        let (has_recorded, recorded) = channel();
        let sink = Box::new(InterruptedSink { disk: disk.clone(), content: Vec::new(), committing, recorded });
        let mut sink = files.clone().record_save(sink, Arc::new(disk.clone()), Relation::Ahead, None);
        thread::scope(|scope| {
            scope.spawn(move || sink.write(b"saved").and_then(|()| sink.commit()).unwrap());
            is_committing.recv().unwrap();
            files.record_rdb_ahead(&disk);
            let _ = has_recorded.send(());
        });
        assert_eq!(files.compare(&disk), Comparison::RdbContinues);
    }

    #[test]
    fn a_record_round_trips_and_a_torn_one_is_ignored() {
        for relation in [Relation::Within, Relation::Ahead, Relation::Diverged] {
            let extent = Extent { base_seq: 1, incremental_seq: 2, bytes: u64::MAX };
            let record = Record { relation, rdb: u64::MAX, base: 7, extent };
            let text = record.emit();
            assert_eq!(Record::parse(&text), Some(record));
            assert!((0..text.len()).all(|len| Record::parse(&text[..len]).is_none()));
        }
    }

    #[test]
    fn a_fingerprint_does_not_depend_on_the_sizes_of_the_writes() {
        let disk = MemoryDisk::default();
        for len in [0, 5, HEAD_BYTES, HEAD_BYTES + 3, 3 * HEAD_BYTES] {
            let content: Vec<u8> = (0..len).map(|index| (index % 251) as u8).collect();
            append_all(&*disk.create(Path::new("file")).unwrap(), &content).unwrap();
            for chunk_len in [1, 7, 5000] {
                let mut sample = Sample::default();
                for chunk in content.chunks(chunk_len) {
                    sample.append(chunk);
                }
                assert_eq!(sample.fingerprint(), fingerprint(&disk, Path::new("file")).unwrap());
            }
        }
    }
}
