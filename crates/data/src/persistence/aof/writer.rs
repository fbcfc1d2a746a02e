//! The open incremental file of the AOF. It buffers the commands of each event loop iteration (*turn*), adds
//! timestamps, and recovers from failed writes.
//!
//! An *annotation* is a line that begins with `#` and is not replayed. Annotations record the time, the checksum, and
//! the *position*: the replication ID, offset and database from which a restarted server can resume replication.

use std::io;
use std::sync::Arc;

use crate::base::disk::{DiskFile, reason};
use crate::base::{PinnedDatabases, log};
use crate::persistence::pinned;

use super::checksum::Checksum;
use super::position::{Position, UNKNOWN_LINE};
use super::successor::{Successor, append_counted};

/// The largest buffer capacity that is kept between turns.
const PENDING_KEPT: usize = 1 << 20;

/// An incremental file, open for appending.
pub struct Writer {
    file: Arc<dyn DiskFile>,
    /// Bytes written to the file.
    len: u64,
    /// The write buffer.
    pending: Vec<u8>,
    /// The time in the last `#TS` annotation, in Unix seconds.
    timestamp: i64,
    /// The replication position that a loader would compute at the current end of the file.
    position: Option<Position>,
    /// Whether an earlier process may have left a replication position in effect at the end of the file, which this
    /// writer does not know.
    has_unknown_position: bool,
    /// The checksum of the file, including the bytes in `pending`.
    checksum: Checksum,
    /// Has this writer added a `#PINNED` annotation?
    has_noted_pinned: bool,
    /// The file that receives a copy of all writes during a rewrite.
    successor: Option<Box<Successor>>,
}

impl Writer {
    /// Appends to a file of this length, given the checksum of the AOF up to the end of that file.
    pub fn new(file: Arc<dyn DiskFile>, len: u64, checksum: Checksum) -> Writer {
        Writer {
            file,
            len,
            pending: Vec::new(),
            timestamp: 0,
            position: None,
            has_unknown_position: false,
            checksum,
            has_noted_pinned: false,
            successor: None,
        }
    }

    pub fn checksum(&self) -> &Checksum {
        &self.checksum
    }

    /// Updates the checksum after a rewrite has replaced the preceding files with `base`.
    pub fn rebase(&mut self, base: &Checksum) {
        self.checksum.rebase(base);
        self.annotate_checksum();
    }

    /// Records that an earlier process left a replication position in effect at the end of the file, whose value this
    /// writer does not know.
    pub fn note_unknown_position(&mut self) {
        self.has_unknown_position = true;
    }

    /// The file.
    pub fn file(&self) -> &Arc<dyn DiskFile> {
        &self.file
    }

    /// Bytes written.
    pub fn len(&self) -> u64 {
        self.len
    }

    /// Copies all further writes to `successor`. The buffer must be empty.
    pub fn attach_successor(&mut self, successor: Successor) {
        debug_assert!(self.pending.is_empty(), "earlier commands belong to the new base");
        self.successor = Some(Box::new(successor));
        // The successor will be loaded without this file, so all annotations are repeated.
        self.timestamp = 0;
        self.has_noted_pinned = false;
        if self.position.is_some() {
            self.position = None;
            self.has_unknown_position = true;
        }
    }

    pub fn successor(&self) -> Option<&Successor> {
        self.successor.as_deref()
    }

    /// Stops copying writes.
    pub fn detach_successor(&mut self) -> Option<Box<Successor>> {
        self.successor.take()
    }

    /// Continues in the successor alone, if there is one, and returns the former file. `rebase` must follow.
    pub fn switch_to_successor(&mut self) -> Option<Arc<dyn DiskFile>> {
        let successor = self.successor.take()?;
        self.pending.drain(..successor.copied);
        self.len = successor.len;
        self.checksum = successor.checksum;
        self.checksum.update(&self.pending);
        Some(std::mem::replace(&mut self.file, successor.file))
    }

    /// Returns the successor's file if its writeback should be started now.
    pub fn poll_writeback(&mut self) -> Option<Arc<dyn DiskFile>> {
        self.successor.as_mut()?.poll_writeback()
    }

    /// Bytes that wait to be written.
    pub fn pending(&self) -> usize {
        self.pending.len()
    }

    /// The memory of the buffer.
    pub fn memory_bytes(&self) -> usize {
        self.pending.capacity()
    }

    /// Discards the buffered bytes.
    /// They may have included annotations, so the position and the pinned databases must be annotated again.
    pub fn forget_pending(&mut self) {
        if let Some(successor) = &mut self.successor {
            successor.copied = 0;
        }
        self.pending = Vec::new();
        self.has_noted_pinned = false;
        self.position = None;
        self.has_unknown_position = true;
    }

    /// Buffers the commands of one event loop iteration. `position` is the replication ID, offset and selected database
    /// after them, if known. `is_stream` is true if `commands` is identical to the replication stream.
    /// `commands` and `now` are treated as in `gather`.
    pub fn gather_at(
        &mut self,
        commands: &mut Vec<u8>,
        now: Option<i64>,
        position: Option<(&str, u64, u16)>,
        is_stream: bool,
    ) {
        if commands.is_empty() {
            return;
        }
        let len = commands.len() as u64;
        // Will a loader arrive at `position` by itself? It advances a known position by the length of the commands.
        let is_position_implied = match (&self.position, position) {
            (None, None) => !self.has_unknown_position,
            (Some(known), Some((replid, offset, _))) => {
                is_stream && known.offset + len == offset && known.replid == replid
            }
            (Some(_), None) | (None, Some(_)) => false,
        };
        if !is_position_implied {
            self.invalidate_position();
            self.gather(commands, now);
            self.note(position);
            return;
        }
        if let Some(known) = &mut self.position
            && let Some((_, offset, db)) = position
        {
            known.offset = offset;
            // No annotation is needed if the selected database has changed, because the commands include the SELECT.
            known.db = db;
        }
        self.gather(commands, now);
        self.annotate_checksum();
    }

    /// Annotates the position as unknown if one may be in effect, so that a file that is torn within the next commands
    /// does not yield a wrong position.
    fn invalidate_position(&mut self) {
        if self.position.is_some() {
            self.position = None;
        } else if self.has_unknown_position {
            self.has_unknown_position = false;
        } else {
            return;
        }
        self.annotate(UNKNOWN_LINE.as_bytes());
    }

    /// Appends an annotation for `position` (replication ID, offset and database) after the buffered commands, unless
    /// the file already implies that position.
    pub fn note(&mut self, position: Option<(&str, u64, u16)>) {
        let Some((replid, offset, db)) = position else { return };
        let is_known = |known: &Position| known.offset == offset && known.db == db && known.replid == replid;
        if !self.position.as_ref().is_some_and(is_known) {
            self.has_unknown_position = false;
            let position = Position { replid: replid.to_owned(), offset, db };
            let line = position.line();
            self.position = Some(position);
            self.annotate(line.as_bytes());
            self.annotate_checksum();
        }
    }

    /// Records `cluster-pinned-databases` once. Must precede the first commands.
    pub fn note_pinned(&mut self, pinned: PinnedDatabases) {
        if !self.has_noted_pinned {
            self.has_noted_pinned = true;
            self.annotate(&pinned::annotation(pinned));
        }
    }

    /// Appends the checksum that validates the replication position, if one is known.
    fn annotate_checksum(&mut self) {
        if self.position.is_some() {
            self.annotate(&self.checksum.line());
        }
    }

    fn annotate(&mut self, line: &[u8]) {
        self.checksum.update(line);
        self.pending.extend_from_slice(line);
    }

    /// Buffers a turn's commands. `now` is the time in seconds, if timestamps are enabled.
    /// `commands` may be left either empty or unchanged, so the caller must clear it before reuse.
    pub(crate) fn gather(&mut self, commands: &mut Vec<u8>, now: Option<i64>) {
        if commands.is_empty() {
            return;
        }
        if let Some(now) = now
            && now > self.timestamp
        {
            self.timestamp = now;
            self.annotate(format!("#TS:{now}\r\n").as_bytes());
        }
        self.checksum.update(commands);
        if self.pending.is_empty() {
            // Taking over the caller's buffer saves a copy.
            std::mem::swap(&mut self.pending, commands);
        } else {
            self.pending.extend_from_slice(commands);
        }
    }

    /// Writes the buffer. On failure, the file is truncated to its previous length and the buffer is kept. If the
    /// truncation fails too, the written part stays in the file, which may then end within a command, and only the
    /// unwritten rest stays in the buffer. In both cases, a successful retry leaves each byte in the file exactly once.
    ///
    /// # Errors
    /// Any I/O error.
    pub fn write(&mut self) -> io::Result<()> {
        // The successor is written first, so that it never lacks a byte of the file that it replaces.
        if let Some(successor) = &mut self.successor {
            successor.copy(&self.pending)?;
        }
        let (written, result) = append_counted(&*self.file, &self.pending);
        if let Err(error) = result {
            self.undo(written);
            return Err(error);
        }
        self.note_written(written);
        if self.pending.capacity() > PENDING_KEPT {
            self.pending = Vec::new();
        }
        self.pending.clear();
        Ok(())
    }

    /// Truncates the file to remove the `written` bytes of an incomplete write.
    fn undo(&mut self, written: usize) {
        debug_assert!(written < self.pending.len(), "only an incomplete write is undone");
        if written == 0 {
            return;
        }
        let expected = self.pending.len();
        log::warning(&format!("Short write while writing to the AOF file: (nwritten={written}, expected={expected})"));
        if let Err(error) = self.file.truncate(self.len) {
            log::warning(&format!(
                "Could not remove short write from the append-only file. The server may refuse to load the AOF the next \
                 time it starts. ftruncate: {}",
                reason(&error)
            ));
            // Truncation failed, so the partial write stays in the file, and the retry continues after it.
            self.pending.drain(..written);
            self.note_written(written);
        }
    }

    /// Records that `count` bytes have moved from the start of the buffer to the file.
    fn note_written(&mut self, count: usize) {
        self.len += count as u64;
        if let Some(successor) = &mut self.successor {
            successor.copied -= count;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::base::disk::{Disk, MemoryDisk, read_all};

    #[test]
    fn the_offset_is_annotated_where_the_aof_differs_from_the_replication_stream() {
        let disk = MemoryDisk::default();
        let replid = "r".repeat(40);
        let place = |offset: u64| Some((replid.as_str(), offset, 0));
        let mut writer = Writer::new(disk.create(Path::new("a")).unwrap(), 0, Checksum::default());
        let gather = |writer: &mut Writer, text: &str, offset: u64, is_stream: bool| {
            writer.gather_at(&mut text.as_bytes().to_vec(), None, place(offset), is_stream);
            let text = String::from_utf8_lossy(&std::mem::take(&mut writer.pending)).replace("\r\n", " ");
            text.rsplit_once("#SUM:").expect("a checksum ends each write").0.replace(&replid, "r")
        };
        assert_eq!(gather(&mut writer, "first", 100, true), "first#REPL:r 100 0 ");
        assert_eq!(gather(&mut writer, "next", 104, true), "next");
        assert_eq!(gather(&mut writer, "late", 122, true), "#REPL:- late#REPL:r 122 0 ");
        assert_eq!(gather(&mut writer, "other", 127, false), "#REPL:- other#REPL:r 127 0 ");
        // The position in the file stays in effect until the new process annotates its own.
        let mut writer = Writer::new(disk.create(Path::new("b")).unwrap(), 5, Checksum::default());
        writer.note_unknown_position();
        assert_eq!(gather(&mut writer, "first", 100, true), "#REPL:- first#REPL:r 100 0 ");
        assert_eq!(gather(&mut writer, "next", 104, true), "next");
    }

    #[test]
    fn a_timestamp_is_annotated_only_when_it_changes() {
        let disk = MemoryDisk::default();
        let path = Path::new("aof");
        let mut writer = Writer::new(disk.create(path).unwrap(), 0, Checksum::default());
        let mut turn = |text: &str, now: Option<i64>| {
            writer.gather(&mut text.as_bytes().to_vec(), now);
            writer.write().unwrap();
        };
        turn("aa", None);
        turn("cc", Some(100));
        turn("dd", Some(100));
        turn("ee", Some(99));
        let text = String::from_utf8(read_all(&disk, path).unwrap()).unwrap().replace("\r\n", " ");
        assert_eq!(text, "aa#TS:100 ccddee");
    }

    #[test]
    fn a_short_write_leaves_no_trace_and_is_repeated() {
        let disk = MemoryDisk::default();
        let path = Path::new("aof");
        let mut writer = Writer::new(disk.create(path).unwrap(), 0, Checksum::default());
        writer.gather(&mut b"whole".to_vec(), None);
        writer.write().unwrap();
        disk.set_room(3);
        writer.gather(&mut b"second".to_vec(), None);
        assert!(writer.write().is_err());
        assert_eq!(read_all(&disk, path).unwrap(), b"whole");
        assert!(writer.write().is_err());
        disk.set_full(false);
        writer.gather(&mut b"third".to_vec(), None);
        writer.write().unwrap();
        assert_eq!((read_all(&disk, path).unwrap().as_slice(), writer.len()), (b"wholesecondthird".as_slice(), 16));
    }
}
