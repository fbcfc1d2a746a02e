//! The replication position of an AOF. An annotation `#REPL:replid offset db` records the position after the preceding
//! commands. Later commands advance the offset byte for byte, since they are identical to the replication stream.
//! Commands that differ from the stream are preceded by `#REPL:-`, so that a file torn there has no position. The
//! loaders of all servers skip lines that begin with `#`.
//!
//! A position counts only where a checksum annotation proves that the files are unmodified (see `checksum`).

use super::checksum;

/// Begins a position annotation.
const PREFIX: &str = "#REPL:";

/// The AUX field of a load report that holds the last known position of an AOF that has no valid one, such as a torn
/// file. Its value has the form of an annotation.
pub const LAST_KNOWN_FIELD: &str = "russet-last-position";

/// A position in a replication history.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Position {
    /// The replication ID.
    pub replid: String,
    /// The replication offset up to which the stream has been applied.
    pub offset: u64,
    /// The database that is selected in the replication stream at that offset.
    pub(crate) db: u16,
}

/// The annotation for an unknown position.
pub(crate) const UNKNOWN_LINE: &str = "#REPL:-\r\n";

impl Position {
    /// The annotation for this position.
    pub(crate) fn line(&self) -> String {
        format!("{PREFIX}{} {} {}\r\n", self.replid, self.offset, self.db)
    }

    /// Parses a line without its line ending. None if it is not a position annotation; `Some(None)` if the position is
    /// unknown or malformed.
    pub fn parse(line: &[u8]) -> Option<Option<Position>> {
        let text = std::str::from_utf8(line.strip_prefix(PREFIX.as_bytes())?).unwrap_or_default();
        let mut words = text.split(' ');
        let replid = words.next().filter(|replid| replid.len() == 40);
        let offset = words.next().and_then(|word| word.parse().ok());
        let db = words.next().and_then(|word| word.parse().ok());
        Some(match (replid, offset, db) {
            (Some(replid), Some(offset), Some(db)) => Some(Position { replid: replid.to_owned(), offset, db }),
            _ => None,
        })
    }
}

/// Tracks the replication position while a file is read.
#[derive(Debug, Default)]
pub(crate) struct Tracker {
    /// The last position annotation. None if there was none, or if it marked the position as unknown.
    last: Option<PositionNote>,
    /// The position just before the last annotation that made it unknown.
    before_unknown: Option<Position>,
    /// The total size of other annotations since the last position annotation.
    notes: u64,
    /// The end offset of the last annotation processed. It prevents counting an annotation twice if it is read again.
    noted_to: u64,
    /// The last checksum annotation at which a position was known.
    checksum: ChecksumNote,
}

/// A position annotation that has been read.
#[derive(Debug)]
struct PositionNote {
    /// The annotated position. Its database follows later SELECT commands.
    position: Position,
    /// The file offset of the annotation's end.
    end: u64,
}

/// A checksum annotation that has been read.
#[derive(Debug, Default)]
struct ChecksumNote {
    /// The file offset of the annotation's end.
    end: u64,
    /// The database that was selected there.
    db: u16,
}

impl Tracker {
    /// Processes the annotation between these file offsets.
    pub(crate) fn note(&mut self, line: &[u8], start: u64, end: u64) {
        // The reader parses a transaction again if it did not fit into a batch. Its annotations must not count twice.
        if end <= self.noted_to {
            return;
        }
        debug_assert!(start <= end, "the offsets of an annotation are ordered");
        self.noted_to = end;
        if let Some(last) = &self.last
            && line.starts_with(checksum::PREFIX)
        {
            self.checksum = ChecksumNote { end, db: last.position.db };
        }
        match Position::parse(line) {
            Some(position) => {
                if position.is_none() && self.last.is_some() {
                    self.before_unknown = self.at(start);
                }
                self.last = position.map(|position| PositionNote { position, end });
                self.notes = 0;
            }
            None => self.notes += end - start,
        }
    }

    /// Records a SELECT of `db` that ends at the file offset `end`. It also changes the database that is selected in
    /// the replication stream.
    pub(crate) fn select(&mut self, db: u16, end: u64) {
        // A SELECT that is parsed again may precede the last position annotation, whose database is then the newer one.
        if let Some(last) = &mut self.last
            && end > last.end
        {
            last.position.db = db;
        }
    }

    /// The last position that is known up to the offset `end`, even if commands with an unknown position follow it.
    pub(crate) fn last_known(&self, end: u64) -> Option<Position> {
        self.at(end).or_else(|| self.before_unknown.clone())
    }

    /// The replication position after loading the file up to the offset `end`. None if no position is known, or if
    /// `end` precedes the last position annotation. The caller must verify the checksum.
    pub(crate) fn at(&self, end: u64) -> Option<Position> {
        let last = self.last.as_ref()?;
        let position = &last.position;
        // Only commands advance the replication offset. Annotations are not part of the stream.
        let bytes_since_note = end.checked_sub(last.end)?;
        let command_bytes = bytes_since_note.checked_sub(self.notes)?;
        let offset = position.offset.checked_add(command_bytes)?;
        // If a checksum annotation ends at `end`, use the database selected there. A SELECT after it belongs to a torn
        // transaction, which is not applied.
        let db = if self.checksum.end == end { self.checksum.db } else { position.db };
        Some(Position { replid: position.replid.clone(), offset, db })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_known_position_includes_the_commands_after_its_annotation() {
        let position = Position { replid: "a".repeat(40), offset: 1000, db: 0 };
        let mut tracker = Tracker::default();
        assert_eq!(tracker.last_known(0), None);
        tracker.note(position.line().trim_end().as_bytes(), 0, 60);
        assert_eq!(tracker.last_known(100).map(|known| known.offset), Some(1040));
        tracker.note(b"#REPL:-", 160, 169);
        tracker.note(b"#REPL:-", 200, 209);
        assert_eq!(tracker.last_known(300).map(|known| known.offset), Some(1100));
    }

    #[test]
    fn commands_advance_the_replication_offset_and_annotations_do_not() {
        let position = Position { replid: "a".repeat(40), offset: 1000, db: 3 };
        let line = position.line();
        assert_eq!(Position::parse(line.trim_end().as_bytes()), Some(Some(position.clone())));
        let mut tracker = Tracker::default();
        assert_eq!(tracker.at(50), None);
        tracker.note(line.trim_end().as_bytes(), 0, 60);
        tracker.note(b"#TS:5", 70, 77);
        tracker.note(b"#TS:5", 70, 77);
        assert_eq!(tracker.at(100), Some(Position { offset: 1033, ..position }));
        assert_eq!(tracker.at(59), None);
        tracker.select(5, 59);
        assert_eq!(tracker.at(100).map(|position| position.db), Some(3));
        tracker.select(5, 99);
        assert_eq!(tracker.at(100).map(|position| position.db), Some(5));
        tracker.note(UNKNOWN_LINE.trim_end().as_bytes(), 100, 109);
        assert_eq!(tracker.at(200), None);
        assert_eq!(Position::parse(b"#REPL:short 1 0"), Some(None));
    }
}
