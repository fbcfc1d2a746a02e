//! Parses the commands of an AOF: RESP requests, annotations (lines that begin with `#`) and transactions. Commands are
//! returned in batches, and a transaction is returned completely or not at all. If a transaction is longer than a
//! batch, a second reader first scans to its end without keeping anything, so that memory is bounded by the longest
//! command.

use std::io::{self, Read};
use std::sync::Arc;

use crate::base::number::parse_u64;
use crate::base::pinned::PinnedDatabases;
use crate::persistence::pinned;
use crate::storage::Shared;

use super::position::{Position, Tracker};

/// The limits of a batch, in commands and in bytes.
const BATCH_COMMANDS: usize = 256;
const BATCH_BYTES: usize = 128 * 1024;
/// How much is read at a time.
const STEP_BYTES: usize = 256 * 1024;
/// The number of buffered bytes that are searched for the end of a transaction before a second reader is opened.
const AHEAD_BYTES: usize = 32 * 1024;
/// An argument of this length can become a value without being copied.
const LONG_BYTES: usize = 1 << 20;
/// The maximum lengths of a line that holds a number, and of an annotation.
const LINE_MAX: usize = 128;
const NOTE_MAX: usize = 64 * 1024;

/// The maximum length of an argument, unless `proto-max-bulk-len` is higher.
pub const ARGUMENT_MAX: u64 = 512 << 20;

/// Commands in replay order. MULTI and EXEC are omitted, since no client can see intermediate states.
pub struct CommandBatch {
    /// The name of the file that the commands were read from.
    pub file: Arc<str>,
    bytes: Vec<u8>,
    /// Start and length of each argument.
    args: Vec<(usize, usize)>,
    /// An argument that is not in `bytes`, and its index in `args`.
    long: Option<(usize, Shared<Vec<u8>>)>,
    /// The argument count of each command.
    commands: Vec<usize>,
    /// The numbers of commands and of arguments already visited.
    visited: (usize, usize),
}

impl CommandBatch {
    /// A batch of these commands.
    pub(crate) fn of(file: Arc<str>, all: &[Vec<Vec<u8>>]) -> CommandBatch {
        let mut bytes = Vec::new();
        let mut args = Vec::new();
        for arg in all.iter().flatten() {
            args.push((bytes.len(), arg.len()));
            bytes.extend_from_slice(arg);
        }
        CommandBatch { file, bytes, args, long: None, commands: all.iter().map(Vec::len).collect(), visited: (0, 0) }
    }

    /// Number of commands.
    pub fn len(&self) -> usize {
        self.commands.len()
    }

    /// Is the batch empty?
    pub fn is_empty(&self) -> bool {
        self.commands.is_empty()
    }

    /// Visits up to `count_max` commands, and stops at the first error. Returns whether more remain.
    ///
    /// # Errors
    /// The error of `visit`.
    pub fn visit_some<E>(
        &mut self,
        count_max: usize,
        mut visit: impl FnMut(&[&[u8]]) -> Result<(), E>,
    ) -> Result<bool, E> {
        self.visit_with_long(count_max, |argv, _| visit(argv))
    }

    /// Like `visit_some`, and also passes the allocations of a command's long arguments, with their indexes.
    pub(crate) fn visit_with_long<E>(
        &mut self,
        count_max: usize,
        mut visit: impl FnMut(&[&[u8]], &[(usize, Shared<Vec<u8>>)]) -> Result<(), E>,
    ) -> Result<bool, E> {
        let mut argv = Vec::new();
        for _ in 0..count_max {
            let (command, first) = self.visited;
            let Some(&count) = self.commands.get(command) else { return Ok(false) };
            let args = self.args.iter().skip(first).take(count);
            argv.clear();
            argv.extend(args.filter_map(|&(start, len)| self.bytes.get(start..start + len)));
            self.visited = (command + 1, first + count);
            let long = self.long.as_ref().filter(|(index, _)| (first..first + count).contains(index));
            if let Some((index, bytes)) = long {
                argv[index - first] = bytes;
            }
            visit(&argv, long.map(|(index, bytes)| (index - first, bytes.clone())).as_slice())?;
        }
        Ok(self.visited.0 < self.commands.len())
    }

    /// If one argument is most of a long batch, makes the buffer its allocation, and copies the other bytes instead.
    fn separate_long(&mut self) {
        let len_min = LONG_BYTES.max(self.bytes.len() / 2);
        let Some(index) = self.args.iter().position(|&(_, len)| len >= len_min) else { return };
        let (start, len) = std::mem::take(&mut self.args[index]);
        for (later, _) in self.args[index + 1..].iter_mut() {
            *later -= len;
        }
        let others = [&self.bytes[..start], &self.bytes[start + len..]].concat();
        let mut long = std::mem::replace(&mut self.bytes, others);
        long.truncate(start + len);
        long.drain(..start);
        long.shrink_to_fit();
        self.long = Some((index, Shared::new(long)));
    }
}

/// Why a reader has no more commands to return.
#[derive(Debug)]
pub enum Stop {
    /// The file ends cleanly.
    End,
    /// The file ends within a command or a transaction.
    Short {
        /// The length of the valid prefix.
        valid: u64,
        /// Does the file end within a transaction?
        in_transaction: bool,
    },
    /// The bytes after `valid` are not a command.
    Format {
        /// The length of the valid prefix.
        valid: u64,
    },
    /// A read failed.
    Io(io::Error),
}

/// A file that can be read from any offset.
pub trait Source: Send + Sync {
    /// Opens the file at this offset.
    ///
    /// # Errors
    /// Any disk error.
    fn open_at(&self, offset: u64) -> io::Result<Box<dyn Read + Send>>;

    /// The size of the file, in bytes.
    fn bytes(&self) -> u64;
}

/// A file that is opened at an offset on the first read.
struct LazyFile {
    file: Arc<dyn Source>,
    offset: u64,
    stream: Option<Box<dyn Read + Send>>,
}

impl Read for LazyFile {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let stream = match self.stream.take() {
            Some(stream) => stream,
            None => self.file.open_at(self.offset)?,
        };
        self.stream.insert(stream).read(into)
    }
}

/// A transaction that has begun.
#[derive(Clone, Copy, Debug)]
enum Multi {
    /// A transaction of which no part has been returned yet. The fields are the offset of its MULTI in the buffer, and
    /// the numbers of arguments and of commands before it.
    Begun(usize, usize, usize),
    /// A transaction whose EXEC a look-ahead has found, so its commands can be returned as they are read.
    Whole,
}

/// Reads one file.
pub struct CommandReader {
    file: Arc<dyn Source>,
    name: Arc<str>,
    /// An incomplete argument above this length counts as a corrupt length, not as a torn write.
    argument_max: u64,
    stream: Box<dyn Read + Send>,
    /// The bytes of the current batch, followed by read-ahead.
    window: Vec<u8>,
    at: usize,
    /// The file offset of the first byte in `window`.
    start: u64,
    args: Vec<(usize, usize)>,
    commands: Vec<usize>,
    multi: Option<Multi>,
    /// Tracks the replication position.
    tracker: Tracker,
    /// The pinned databases from the last `#PINNED` annotation.
    pub(super) pinned: Option<PinnedDatabases>,
    /// The reason to stop, deferred until after the last batch.
    stop: Option<Stop>,
}

impl CommandReader {
    /// Reads a file from offset `start`: first the buffered bytes in `read`, then `stream`.
    pub fn new(
        file: Arc<dyn Source>,
        name: Arc<str>,
        argument_max: u64,
        (read, stream): (Vec<u8>, Box<dyn Read + Send>),
        start: u64,
    ) -> CommandReader {
        CommandReader {
            file,
            name,
            argument_max,
            stream,
            window: read,
            at: 0,
            start,
            args: Vec::new(),
            commands: Vec::new(),
            multi: None,
            tracker: Tracker::default(),
            pinned: None,
            stop: None,
        }
    }

    /// The file offset of the next byte to parse.
    pub fn offset(&self) -> u64 {
        self.start + self.at as u64
    }

    /// The replication position at the current offset, if the file records one.
    pub fn position(&self) -> Option<Position> {
        self.tracker.at(self.offset())
    }

    /// The next commands.
    ///
    /// # Errors
    /// The reason why there are no more commands, which includes a clean end of the file.
    pub fn next_batch(&mut self) -> Result<CommandBatch, Stop> {
        if let Some(stop) = self.stop.take() {
            return Err(stop);
        }
        let stop = loop {
            let begin = self.at;
            let args = self.args.len();
            match self.command() {
                Ok(()) => self.note_command(begin, args),
                Err(stop) => {
                    self.args.truncate(args);
                    break Some(self.rewind_to_valid_prefix(begin, stop));
                }
            }
            if self.commands.len() < BATCH_COMMANDS && self.at < BATCH_BYTES {
                continue;
            }
            match self.multi {
                None | Some(Multi::Whole) => {}
                Some(Multi::Begun(_, _, 0)) => {
                    if let Err(stop) = self.look_ahead() {
                        break Some(self.rewind_to_valid_prefix(self.at, stop));
                    }
                    self.multi = Some(Multi::Whole);
                }
                // The transaction may fit into one batch, so parse it again at the start of the next batch.
                Some(Multi::Begun(at, args, commands)) => {
                    self.multi = None;
                    self.at = at;
                    self.args.truncate(args);
                    self.commands.truncate(commands);
                }
            }
            if !self.commands.is_empty() {
                break None;
            }
            // Only annotations were read.
            self.forget_read();
        };
        match stop {
            Some(stop) if self.commands.is_empty() => Err(stop),
            stop => {
                self.stop = stop;
                Ok(self.take_batch())
            }
        }
    }

    /// Scans to the end of the current transaction, discarding the commands.
    fn look_ahead(&self) -> Result<(), Stop> {
        let rest = self.window.get(self.at..).unwrap_or_default();
        let read = rest[..rest.len().min(AHEAD_BYTES)].to_vec();
        let offset = self.offset() + read.len() as u64;
        let stream = Box::new(LazyFile { file: self.file.clone(), offset, stream: None });
        let file = self.file.clone();
        let name = self.name.clone();
        let mut ahead = CommandReader::new(file, name, self.argument_max, (read, stream), self.offset());
        loop {
            ahead.command()?;
            if ahead.is_last_named(b"exec", 0) {
                return Ok(());
            }
            ahead.args.clear();
            if ahead.at >= BATCH_BYTES {
                ahead.forget_read();
            }
        }
    }

    /// Removes the parsed bytes from the window and returns them.
    fn forget_read(&mut self) -> Vec<u8> {
        let at = std::mem::take(&mut self.at);
        self.start += at as u64;
        if self.window.len() - at > at.max(LONG_BYTES) {
            return self.window.drain(..at).collect();
        }
        let rest = self.window.split_off(at);
        std::mem::replace(&mut self.window, rest)
    }

    fn take_batch(&mut self) -> CommandBatch {
        let mut batch = CommandBatch {
            file: self.name.clone(),
            bytes: self.forget_read(),
            long: None,
            args: std::mem::take(&mut self.args),
            commands: std::mem::take(&mut self.commands),
            visited: (0, 0),
        };
        batch.separate_long();
        batch
    }

    /// Whether the last parsed command has this name. Its arguments start at index `args`.
    fn is_last_named(&self, name: &[u8], args: usize) -> bool {
        let first = self.args.get(args).and_then(|&(start, len)| self.window.get(start..start + len));
        first.is_some_and(|first| first.eq_ignore_ascii_case(name))
    }

    /// Classifies the parsed command: MULTI and EXEC delimit a transaction, and other commands are to be replayed.
    fn note_command(&mut self, begin: usize, args: usize) {
        let count = self.args.len() - args;
        if self.is_last_named(b"multi", args) {
            self.args.truncate(args);
            self.multi.get_or_insert(Multi::Begun(begin, args, self.commands.len()));
        } else if self.is_last_named(b"exec", args) {
            self.args.truncate(args);
            self.multi = None;
        } else if count > 0 {
            if count == 2 && self.is_last_named(b"select", args) {
                let db = self.args.last().and_then(|&(start, len)| parse_u64(&self.window[start..start + len]));
                self.tracker.select(db.and_then(|db| u16::try_from(db).ok()).unwrap_or(0), self.offset());
            }
            self.commands.push(count);
        }
    }

    /// Rewinds to the end of the valid prefix after parsing stopped in the command at `begin`, and returns `stop` with
    /// the length of that prefix. The prefix excludes an unfinished transaction.
    fn rewind_to_valid_prefix(&mut self, begin: usize, stop: Stop) -> Stop {
        let (at, in_transaction) = match self.multi.take() {
            None => (begin, false),
            Some(Multi::Begun(multi, args, commands)) => {
                self.args.truncate(args);
                self.commands.truncate(commands);
                (multi, true)
            }
            Some(Multi::Whole) => {
                self.at = begin;
                return Stop::Io(io::Error::other("the file changed while it was being read"));
            }
        };
        self.at = at;
        let valid = self.start + at as u64;
        match stop {
            Stop::End if in_transaction => Stop::Short { valid, in_transaction },
            Stop::Short { .. } => Stop::Short { valid, in_transaction },
            Stop::Format { .. } => Stop::Format { valid },
            other => other,
        }
    }

    /// Reads more bytes. False at the end of the file.
    fn fill(&mut self) -> Result<bool, Stop> {
        let from = self.window.len();
        // Use up the capacity first, because growing copies the window.
        let spare = self.window.capacity() - from;
        self.window.resize(from + if from < LONG_BYTES || spare == 0 { STEP_BYTES } else { spare.min(STEP_BYTES) }, 0);
        loop {
            let read = self.stream.read(&mut self.window[from..]);
            match read {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Ok(count) => {
                    self.window.truncate(from + count);
                    return Ok(count > 0);
                }
                Err(error) => {
                    self.window.truncate(from);
                    return Err(Stop::Io(error));
                }
            }
        }
    }

    /// Peeks at the next byte; None at the end of the file.
    fn first(&mut self) -> Result<Option<u8>, Stop> {
        while self.at == self.window.len() {
            if !self.fill()? {
                return Ok(None);
            }
        }
        Ok(Some(self.window[self.at]))
    }

    /// Consumes a line. Returns its range in the window, without the line ending.
    fn line(&mut self, len_max: usize) -> Result<(usize, usize), Stop> {
        let from = self.at;
        let mut looked = from;
        loop {
            if let Some(len) = memchr::memchr(b'\n', &self.window[looked..]) {
                let end = looked + len;
                if end - from > len_max {
                    return Err(Stop::Format { valid: 0 });
                }
                self.at = end + 1;
                let has_return = end > from && self.window[end - 1] == b'\r';
                return Ok((from, end - usize::from(has_return)));
            }
            looked = self.window.len();
            if looked - from > len_max {
                return Err(Stop::Format { valid: 0 });
            }
            if !self.fill()? {
                return Err(Stop::Short { valid: 0, in_transaction: false });
            }
        }
    }

    /// Reads a line that consists of the prefix `mark` and a number.
    fn number(&mut self, mark: u8) -> Result<usize, Stop> {
        match self.first()? {
            None => return Err(Stop::Short { valid: 0, in_transaction: false }),
            Some(first) if first != mark => return Err(Stop::Format { valid: 0 }),
            Some(_) => {}
        }
        let (from, end) = self.line(LINE_MAX)?;
        let digits = &self.window[from + 1..end.max(from + 1)];
        let number = parse_u64(digits).and_then(|number| usize::try_from(number).ok());
        number.ok_or(Stop::Format { valid: 0 })
    }

    /// Reads one command or one annotation; an annotation adds no arguments.
    fn command(&mut self) -> Result<(), Stop> {
        match self.first()? {
            None => return Err(Stop::End),
            Some(b'#') => {
                let (from, end) = self.line(NOTE_MAX)?;
                let start = self.start + from as u64;
                let after = self.start + self.at as u64;
                self.tracker.note(&self.window[from..end], start, after);
                self.pinned = pinned::parse_annotation(&self.window[from..end]).or(self.pinned);
                return Ok(());
            }
            Some(_) => {}
        }
        let count = self.number(b'*')?;
        if count == 0 {
            return Err(Stop::Format { valid: 0 });
        }
        for _ in 0..count {
            let len = self.number(b'$')?;
            let Some(end) = self.at.checked_add(len).and_then(|end| end.checked_add(2)) else {
                return Err(Stop::Format { valid: 0 });
            };
            // Do not buffer an argument that extends beyond the end of the file.
            if self.start.saturating_add(end as u64) > self.file.bytes() {
                if len as u64 > self.argument_max {
                    return Err(Stop::Format { valid: 0 });
                }
                return Err(Stop::Short { valid: 0, in_transaction: false });
            }
            if len >= LONG_BYTES && end > self.window.len() {
                // If the capacity cannot be reserved, it grows with the bytes that are read.
                let _ = self.window.try_reserve(end + STEP_BYTES - self.window.len());
            }
            while self.window.len() < end {
                if !self.fill()? {
                    return Err(Stop::Short { valid: 0, in_transaction: false });
                }
            }
            if !self.window[..end].ends_with(b"\r\n") {
                return Err(Stop::Format { valid: 0 });
            }
            self.args.push((self.at, len));
            self.at = end;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    /// An in-memory file that counts how often it is opened.
    struct Bytes(Vec<u8>, AtomicUsize);

    impl Source for Bytes {
        fn open_at(&self, offset: u64) -> io::Result<Box<dyn Read + Send>> {
            self.1.fetch_add(1, Ordering::Relaxed);
            Ok(Box::new(io::Cursor::new(self.0[offset as usize..].to_vec())))
        }

        fn bytes(&self) -> u64 {
            self.0.len() as u64
        }
    }

    fn file(text: &str) -> Arc<Bytes> {
        Arc::new(Bytes(text.replace(' ', "\r\n").into_bytes(), AtomicUsize::new(0)))
    }

    fn reader(file: &Arc<Bytes>) -> CommandReader {
        let stream = file.open_at(0).unwrap();
        CommandReader::new(file.clone(), "f".into(), 1 << 20, (Vec::new(), stream), 0)
    }

    #[test]
    fn an_argument_above_the_limit_is_read_if_the_file_holds_it() {
        let command = format!("*1 ${} {} ", 2 << 20, "x".repeat(2 << 20));
        let (commands, stop) = read(&command);
        assert_eq!(commands.iter().map(String::len).sum::<usize>(), 2 << 20);
        assert!(matches!(stop, Stop::End));
        assert!(matches!(read(&command[..100]).1, Stop::Format { valid: 0 }));
    }

    fn read(text: &str) -> (Vec<String>, Stop) {
        let mut reader = reader(&file(text));
        let mut commands = Vec::new();
        loop {
            match reader.next_batch() {
                Ok(mut batch) => {
                    let mut visit = |argv: &[&[u8]]| {
                        commands
                            .push(argv.iter().map(|arg| String::from_utf8_lossy(arg)).collect::<Vec<_>>().join(" "));
                        Ok::<(), ()>(())
                    };
                    while batch.visit_some(2, &mut visit).unwrap() {}
                }
                Err(stop) => return (commands, stop),
            }
        }
    }

    const SET: &str = "*3 $3 SET $1 k $1 v ";
    const MULTI: &str = "*1 $5 MULTI ";
    const EXEC: &str = "*1 $4 exec ";

    #[test]
    fn commands_and_transactions_are_read_and_annotations_are_skipped() {
        let (commands, stop) = read(&format!("#TS:12 {SET}{MULTI}{SET}{EXEC}#TS:14 "));
        assert_eq!(commands, ["SET k v", "SET k v"]);
        assert!(matches!(stop, Stop::End));
    }

    #[test]
    fn a_truncated_tail_is_distinguished_from_corruption() {
        let whole = SET.replace(' ', "\r\n").len() as u64;
        for cut in 1..SET.len() - 1 {
            let (commands, stop) = read(&format!("{SET}{}", &SET[..cut]));
            assert_eq!(commands.len(), 1);
            assert!(matches!(stop, Stop::Short { valid, in_transaction: false } if valid == whole), "{cut}: {stop:?}");
        }
        let (commands, stop) = read(&format!("{SET}{MULTI}{SET}"));
        assert!(commands.len() == 1 && matches!(stop, Stop::Short { valid, in_transaction: true } if valid == whole));
        let bad = [
            "!!!",
            "*x ",
            "*0 ",
            "*1 $x ",
            "*1 $-1 ",
            "*1 $1 abc ",
            "*1 :1 ",
            "*99999999999999999999 ",
            "*1 $1048577 ",
            "*1 $18446744073709551615 ",
        ];
        for bad in bad {
            let (commands, stop) = read(&format!("{SET}{bad}{SET}"));
            assert_eq!(commands.len(), 1);
            assert!(matches!(stop, Stop::Format { valid } if valid == whole), "{bad}: {stop:?}");
        }
    }

    #[test]
    fn a_length_beyond_the_end_of_the_file_is_refused_without_buffering() {
        let file = file(&format!("{SET}*1 $1000000 {}", SET.repeat(30_000)));
        let mut reader = reader(&file);
        assert_eq!(reader.next_batch().unwrap().len(), 1);
        assert!(matches!(reader.next_batch(), Err(Stop::Short { in_transaction: false, .. })));
        assert!(reader.window.len() < 3 * STEP_BYTES, "{} bytes are kept", reader.window.len());
    }

    #[test]
    fn long_transactions_are_read_in_batches_and_wholly_or_not_at_all() {
        let many = SET.repeat(40_000);
        let before = SET.replace(' ', "\r\n").len() as u64;
        for (tail, taken) in [(EXEC, 40_001), ("", 1), ("*1 $4 exe", 1), ("!!!", 1)] {
            let file = file(&format!("{SET}{MULTI}{many}{tail}"));
            let mut reader = reader(&file);
            let (commands, longest) = (Cell::new(0), Cell::new(0));
            let stop = loop {
                match reader.next_batch() {
                    Ok(mut batch) => {
                        longest.set(longest.get().max(batch.len()));
                        let visit = |_: &[&[u8]]| {
                            commands.set(commands.get() + 1);
                            Ok::<(), ()>(())
                        };
                        assert_eq!(batch.visit_some(usize::MAX, visit), Ok(false));
                    }
                    Err(stop) => break stop,
                }
            };
            assert_eq!(commands.get(), taken, "{tail:?}");
            assert!(longest.get() <= BATCH_COMMANDS && reader.window.capacity() < 4 * STEP_BYTES);
            match tail {
                EXEC => assert!(matches!(stop, Stop::End)),
                "!!!" => assert!(matches!(stop, Stop::Format { valid } if valid == before)),
                _ => assert!(matches!(stop, Stop::Short { valid, in_transaction: true } if valid == before)),
            }
        }
    }

    #[test]
    fn short_transactions_are_read_once() {
        let file = file(&format!("{MULTI}{SET}{SET}{EXEC}").repeat(5000));
        let mut reader = reader(&file);
        let mut commands = 0;
        while let Ok(batch) = reader.next_batch() {
            commands += batch.len();
        }
        assert_eq!((commands, file.1.load(Ordering::Relaxed)), (10_000, 1));
    }
}
