//! The progress file: which keys and libraries of the target belong to this copy. Everything else there is foreign.
//!
//! ```text
//! russet-copy 1\n
//! {"source":[...],"target":[...],"scope":{...}}\n
//! records of 8 bytes, little-endian: the kind in the top 14 bits, and a `Name` in the low 50
//! ```
//!
//! A name is claimed before it is written to the target. An incomplete last record is ignored. Every later release must
//! read this version, so `Name::of` cannot change.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::CopyArguments;
use super::scope::Scope;
use crate::admin::address::Address;
use crate::admin::{Result, bail};
use crate::base::crc::crc64;
use crate::output::PathContext;

const SIGNATURE: &str = "russet-copy ";
const VERSION: &str = "1";
const LINE_BYTES_MAX: u64 = 16 << 20;
const NAME_BITS: u32 = 50;
/// A record of zeros, which a file system may leave after a power failure.
const HOLE: u64 = 0;
const CLAIM: u64 = 1;
const RELEASE: u64 = 2;
const COMPLETE: u64 = 3;
/// The record kind that shows that this copy has enabled keyspace notifications on the source. The next kind shows that
/// it has disabled them again.
const NOTIFICATIONS_ENABLED: u64 = 4;
const NOTIFICATIONS_RESTORED: u64 = 5;

/// A hash that identifies a key or a function library on the target.
#[derive(Clone, Copy)]
pub(super) struct Name(u64);

pub(super) struct Progress {
    path: PathBuf,
    header: Header,
    /// The locked progress file. None until a new copy has been confirmed.
    file: Option<File>,
    unwritten: Vec<u8>,
    /// The sorted low 32 bits of the claimed names, indexed by the other bits: about 5 bytes per key.
    buckets: Vec<Vec<u32>>,
    pub(super) claimed: u64,
    pub(super) has_enabled_notifications: bool,
}

#[derive(Serialize, Deserialize)]
struct Header {
    source: Vec<String>,
    target: Vec<String>,
    scope: Scope,
}

impl Name {
    pub(super) fn key(db: u16, key: &[u8]) -> Name {
        Name::of(db.into(), key)
    }

    pub(super) fn library(name: &[u8]) -> Name {
        Name::of(u32::MAX, name)
    }

    fn of(namespace: u32, name: &[u8]) -> Name {
        let checksum = crc64(crc64(u64::MAX, &namespace.to_le_bytes()), name);
        Name(checksum.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> (64 - NAME_BITS))
    }

    fn split(self) -> (usize, u32) {
        ((self.0 >> 32) as usize, self.0 as u32)
    }
}

impl Progress {
    /// Reads the file if it exists.
    pub(super) fn open(arguments: &CopyArguments, addresses: [Vec<Address>; 2], scope: &Scope) -> Result<Progress> {
        let path = &arguments.progress_file;
        let [source, target] = addresses.map(|side| side.iter().map(Address::to_string).collect());
        let mut progress = Progress {
            path: path.to_owned(),
            header: Header { source, target, scope: scope.clone() },
            file: None,
            unwritten: Vec::new(),
            buckets: vec![Vec::new(); 1 << (NAME_BITS - 32)],
            claimed: 0,
            has_enabled_notifications: false,
        };
        if path.try_exists().at(path)? {
            let file = lock(File::options().read(true).append(true).open(path), path)?;
            if file.metadata().at(path)?.len() > 0 {
                progress.load(&file, arguments)?;
            }
            progress.file = Some(file);
        } else if arguments.repeat {
            bail!("--repeat needs the rehearsal's {}; without it, empty the target instead", path.display());
        }
        Ok(progress)
    }

    pub(super) fn create(&mut self) -> Result<()> {
        let path = &self.path;
        let file = match &mut self.file {
            Some(file) => file,
            none => none.insert(lock(File::options().append(true).create_new(true).mode(0o600).open(path), path)?),
        };
        if file.metadata().at(path)?.len() == 0 {
            let header = serde_json::to_string(&self.header).map_err(|error| error.to_string())?;
            file.write_all(format!("{SIGNATURE}{VERSION}\n{header}\n").as_bytes()).at(path)?;
        }
        self.sync()
    }

    /// An ID that distinguishes this copy from other copies into the same target.
    pub(super) fn id(&self) -> u64 {
        crc64(0, &serde_json::to_vec(&self.header).unwrap_or_default())
    }

    pub(super) fn owns(&self, name: Name) -> bool {
        let (bucket, rest) = name.split();
        self.buckets[bucket].binary_search(&rest).is_ok()
    }

    /// Claims a name for this copy, and returns whether the claim is new. `flush` must be called before writing to the
    /// target.
    pub(super) fn claim(&mut self, name: Name) -> bool {
        self.record(CLAIM, name)
    }

    /// Withdraws a new claim, because the target turned out to have a key or library of that name already.
    pub(super) fn release(&mut self, name: Name) {
        self.record(RELEASE, name);
    }

    pub(super) fn record_notifications_enabled(&mut self) -> Result<()> {
        self.mark(NOTIFICATIONS_ENABLED)
    }

    pub(super) fn record_notifications_restored(&mut self) -> Result<()> {
        self.mark(NOTIFICATIONS_RESTORED)
    }

    /// Marks the copy as complete. From then on, the target's keys belong to its clients.
    pub(super) fn complete(&mut self) -> Result<()> {
        self.mark(COMPLETE)
    }

    pub(super) fn flush(&mut self) -> Result<()> {
        // `self.file` stays None if the write fails, which prevents further writes: after a partial write, further
        // records would be misaligned.
        let Some(mut file) = self.file.take() else { bail!("{} could not be written", self.path.display()) };
        file.write_all(&self.unwritten).at(&self.path)?;
        self.unwritten.clear();
        self.file = Some(file);
        Ok(())
    }

    pub(super) fn sync(&mut self) -> Result<()> {
        self.flush()?;
        self.file.iter().try_for_each(File::sync_data).at(&self.path)
    }

    fn mark(&mut self, kind: u64) -> Result<()> {
        self.record(kind, Name(0));
        self.sync()
    }

    fn record(&mut self, kind: u64, name: Name) -> bool {
        let is_change = self.apply(kind, name);
        if is_change {
            self.unwritten.extend_from_slice(&(kind << NAME_BITS | name.0).to_le_bytes());
        }
        is_change
    }

    fn apply(&mut self, kind: u64, name: Name) -> bool {
        let (bucket, rest) = name.split();
        let bucket = &mut self.buckets[bucket];
        match (kind, bucket.binary_search(&rest)) {
            (CLAIM, Err(index)) => {
                if bucket.len() == bucket.capacity() {
                    bucket.reserve_exact(8 + bucket.len() / 8);
                }
                bucket.insert(index, rest);
                self.claimed += 1;
            }
            (RELEASE, Ok(index)) => {
                bucket.remove(index);
                self.claimed -= 1;
            }
            (NOTIFICATIONS_ENABLED | NOTIFICATIONS_RESTORED, _) => {
                self.has_enabled_notifications = kind == NOTIFICATIONS_ENABLED
            }
            _ => return kind == COMPLETE,
        }
        true
    }

    fn load(&mut self, file: &File, arguments: &CopyArguments) -> Result<()> {
        let path = self.path.clone();
        let mut reader = BufReader::new(file);
        let mut lines = [Vec::new(), Vec::new()];
        for line in &mut lines {
            reader.by_ref().take(LINE_BYTES_MAX).read_until(b'\n', line).at(&path)?;
        }
        let name = path.display();
        match String::from_utf8_lossy(&lines[0]).trim_end().strip_prefix(SIGNATURE) {
            Some(VERSION) if lines[1].ends_with(b"\n") => {}
            Some(VERSION) | None => bail!("{name} is not a progress file"),
            Some(version) => bail!("{name} has format version {version}, but this program reads version {VERSION}"),
        }
        let header: Header =
            serde_json::from_slice(&lines[1]).map_err(|error| format!("{name} is corrupt: {error}"))?;
        let overlap = |one: &[String], other: &[String]| one.iter().any(|address| other.contains(address));
        if !overlap(&header.source, &self.header.source)
            || !overlap(&header.target, &self.header.target)
            || header.scope != self.header.scope
        {
            bail!(
                "{name} belongs to another copy: {}\nRepeat its addresses, prefixes and databases, or choose another --progress-file.",
                String::from_utf8_lossy(&lines[1]).trim_end()
            );
        }
        let size = file.metadata().at(&path)?.len();
        let record_bytes = size.saturating_sub(lines.concat().len() as u64);
        for _ in 0..record_bytes / 8 {
            let mut record = [0; 8];
            reader.read_exact(&mut record).at(&path)?;
            let record = u64::from_le_bytes(record);
            match record >> NAME_BITS {
                COMPLETE if !arguments.repeat => bail!(
                    "this copy has finished, and repeating it would undo the writes of the target's clients. \
                     If it was a rehearsal, pass --repeat, which needs {name} to delete what the source has deleted"
                ),
                kind @ HOLE..=NOTIFICATIONS_RESTORED => self.apply(kind, Name(record % (1 << NAME_BITS))),
                _ => bail!("{name} is corrupt: unknown record {record:#x}"),
            };
        }
        if record_bytes % 8 > 0 {
            file.set_len(size - record_bytes % 8).at(&path)?;
        }
        Ok(())
    }
}

fn lock(opened: io::Result<File>, path: &Path) -> Result<File> {
    let file = opened.at(path)?;
    file.try_lock().map_err(|error| format!("{}: is another copy running? {error}", path.display()))?;
    Ok(file)
}
