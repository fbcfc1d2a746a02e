//! Where in a history of replication the data of an append-only file are. A line `#REPL:replid offset db` says so for the commands
//! before it; those after it count in the offset, byte by byte, since they are the stream's own. Where they are not, a line `#REPL:-`
//! comes first, so that a file that was torn there tells no position. Loaders of all servers pass over lines that begin with `#`.
//!
//! A position counts only where a checksum annotation proves that the files are unmodified (see `checksum`).

use super::checksum;

/// Begins a line that tells a position.
const PREFIX: &str = "#REPL:";

/// A place in a history.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Position {
    /// The history's name.
    pub replid: String,
    /// The offset of the stream up to which it is applied.
    pub offset: u64,
    /// The database that the stream has selected there.
    pub db: u16,
}

/// What is written where no position is known.
pub const UNKNOWN_LINE: &str = "#REPL:-\r\n";

impl Position {
    /// The line that tells it.
    pub fn line(&self) -> String {
        format!("{PREFIX}{} {} {}\r\n", self.replid, self.offset, self.db)
    }

    /// Reads a line without its end. None if it is another one; the inner None says that no position is known.
    pub fn parse(line: &[u8]) -> Option<Option<Position>> {
        let text = std::str::from_utf8(line.strip_prefix(PREFIX.as_bytes())?).unwrap_or_default();
        let mut words = text.split(' ');
        let replid = words.next().filter(|replid| replid.len() == 40);
        let (offset, db) =
            (words.next().and_then(|word| word.parse().ok()), words.next().and_then(|word| word.parse().ok()));
        Some(match (replid, offset, db) {
            (Some(replid), Some(offset), Some(db)) => Some(Position { replid: replid.to_owned(), offset, db }),
            _ => None,
        })
    }
}

/// What a reader of the file knows at a place in it.
#[derive(Debug, Default)]
pub struct Tracker {
    /// The last position that a line told, and where the line ended.
    last: Option<(Position, u64)>,
    /// Bytes of other notes since then.
    notes: u64,
    /// Where the last note ended. Some are read twice.
    noted_to: u64,
    /// The end of the last checksum annotation, and the database selected there.
    checksum: (u64, u16),
}

impl Tracker {
    /// Takes in the note between these offsets of the file.
    pub fn note(&mut self, line: &[u8], start: u64, end: u64) {
        if end <= self.noted_to {
            return;
        }
        debug_assert!(start <= end, "the offsets of an annotation are ordered");
        self.noted_to = end;
        if let Some((position, _)) = self.last.as_ref().filter(|_| line.starts_with(checksum::PREFIX)) {
            self.checksum = (end, position.db);
        }
        match Position::parse(line) {
            Some(position) => (self.last, self.notes) = (position.map(|position| (position, end)), 0),
            None => self.notes += end - start,
        }
    }

    /// The command that ends at this offset of the file selects a database, as the stream does.
    pub fn select(&mut self, db: u16, end: u64) {
        if let Some((position, from)) = &mut self.last
            && end > *from
        {
            position.db = db;
        }
    }

    /// The position of the data that the file makes up to this offset of it.
    pub fn at(&self, end: u64) -> Option<Position> {
        let (position, from) = self.last.as_ref()?;
        let commands = end.checked_sub(*from)?.checked_sub(self.notes)?;
        // A SELECT after the annotation belongs to a torn transaction, which is not applied.
        let db = if self.checksum.0 == end { self.checksum.1 } else { position.db };
        Some(Position { replid: position.replid.clone(), offset: position.offset.checked_add(commands)?, db })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_behind_a_line_count_and_notes_do_not() {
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
