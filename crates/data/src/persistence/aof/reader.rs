//! Parses the commands of an AOF: RESP requests, annotations (lines that begin with `#`) and transactions. Commands are
//! returned in batches, and a transaction is returned completely or not at all. If a transaction is longer than a
//! batch, a second reader first scans to its end without keeping anything, so that memory is bounded by the longest
//! command.
//!
//! The state of the current transaction is an `Option<Multi>`:
//!
//! | from | to | when |
//! |---|---|---|
//! | `None` | `Begun` | MULTI is read |
//! | `Begun` | `None` | the batch is full and has earlier commands; the next batch parses the transaction again |
//! | `Begun` | `Whole` | the batch is full without earlier commands, and the look-ahead finds EXEC |
//! | `Begun`, `Whole` | `None` | EXEC is read, or parsing stops |

use std::io::{self, Read};
use std::ops::Range;
use std::sync::Arc;

use crate::base::PinnedDatabases;
use crate::base::number::parse_u64;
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
const ANNOTATION_MAX: usize = 64 * 1024;

/// The maximum length of an argument, unless `proto-max-bulk-len` is higher.
pub(crate) const ARGUMENT_MAX: u64 = 512 << 20;

/// Commands in replay order. MULTI and EXEC are omitted, since no client can see intermediate states.
pub struct CommandBatch {
    /// The name of the file that the commands were read from.
    pub file: Arc<str>,
    /// Whether Redis 8.12 or later has created that file.
    pub is_from_redis: bool,
    bytes: Vec<u8>,
    /// The location of each argument in `bytes`.
    args: Vec<Span>,
    /// An argument that is not in `bytes`. Its span in `args` is empty.
    long: Option<LongArgument>,
    /// The argument count of each command.
    commands: Vec<usize>,
    /// The numbers of commands and of arguments already visited.
    visited_commands: usize,
    visited_args: usize,
}

/// The location of an argument in a buffer.
#[derive(Clone, Copy, Default)]
struct Span {
    start: usize,
    len: usize,
}

impl Span {
    fn range(self) -> Range<usize> {
        self.start..self.start + self.len
    }
}

/// An argument with its own allocation, which a command can store without copying it.
struct LongArgument {
    /// The argument's index in `CommandBatch::args`.
    index: usize,
    bytes: Shared<Vec<u8>>,
}

impl CommandBatch {
    /// A batch of these commands.
    pub(crate) fn of(file: Arc<str>, all: &[Vec<Vec<u8>>]) -> CommandBatch {
        let mut bytes = Vec::new();
        let mut args = Vec::new();
        for arg in all.iter().flatten() {
            args.push(Span { start: bytes.len(), len: arg.len() });
            bytes.extend_from_slice(arg);
        }
        CommandBatch {
            file,
            is_from_redis: false,
            bytes,
            args,
            long: None,
            commands: all.iter().map(Vec::len).collect(),
            visited_commands: 0,
            visited_args: 0,
        }
    }

    /// Number of commands.
    pub(crate) fn len(&self) -> usize {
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

    /// Like `visit_some`. If a command has the batch's `LongArgument`, `visit` also gets that argument's index in the
    /// command and its allocation. For other commands the second slice is empty.
    pub fn visit_with_long<E>(
        &mut self,
        count_max: usize,
        mut visit: impl FnMut(&[&[u8]], &[(usize, Shared<Vec<u8>>)]) -> Result<(), E>,
    ) -> Result<bool, E> {
        let mut argv = Vec::new();
        for _ in 0..count_max {
            let Some(&count) = self.commands.get(self.visited_commands) else { return Ok(false) };
            let first = self.visited_args;
            self.visited_commands += 1;
            self.visited_args += count;
            debug_assert!(self.visited_args <= self.args.len(), "a batch has all arguments of its commands");
            let spans = self.args.iter().skip(first).take(count);
            argv.clear();
            argv.extend(spans.filter_map(|span| self.bytes.get(span.range())));
            if let Some(long) = &self.long
                && long.index >= first
                && long.index < first + count
            {
                let argv_index = long.index - first;
                argv[argv_index] = &long.bytes;
                visit(&argv, &[(argv_index, long.bytes.clone())])?;
            } else {
                visit(&argv, &[])?;
            }
        }
        Ok(self.visited_commands < self.commands.len())
    }

    /// Moves an argument to `long` if it has at least `LONG_BYTES` and takes half of the buffer. The argument keeps the
    /// existing allocation, and the other bytes are copied to a new buffer, so that the large value never exists twice.
    fn separate_long(&mut self) {
        let len_min = LONG_BYTES.max(self.bytes.len() / 2);
        let Some(index) = self.args.iter().position(|span| span.len >= len_min) else { return };
        let Span { start, len } = std::mem::take(&mut self.args[index]);
        for later in &mut self.args[index + 1..] {
            later.start -= len;
        }
        let others = [&self.bytes[..start], &self.bytes[start + len..]].concat();
        let mut long = std::mem::replace(&mut self.bytes, others);
        long.truncate(start + len);
        long.drain(..start);
        long.shrink_to_fit();
        self.long = Some(LongArgument { index, bytes: Shared::new(long) });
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

/// The errors of the parsing functions. `CommandReader::rewind_to_valid_prefix` fills in their fields.
const MALFORMED: Stop = Stop::Format { valid: 0 };
const INCOMPLETE: Stop = Stop::Short { valid: 0, in_transaction: false };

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
    /// A transaction of which no part has been returned yet. The checkpoint is just before its MULTI.
    Begun(Checkpoint),
    /// A transaction whose EXEC a look-ahead has found, so its commands can be returned as they are read.
    Whole,
}

/// A point between two commands of the current batch, to which the reader can rewind.
#[derive(Clone, Copy, Debug)]
struct Checkpoint {
    /// The offset in `CommandReader::window`.
    at: usize,
    /// The numbers of arguments and of commands in the batch before this point.
    arg_count: usize,
    command_count: usize,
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
    /// The offset in `window` of the next byte to parse.
    at: usize,
    /// The file offset of the first byte in `window`.
    start: u64,
    /// The location in `window` of each argument of the current batch.
    args: Vec<Span>,
    /// The argument count of each command of the current batch.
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
    /// Reads a file from offset `start`: first the buffered bytes in `read`, then `stream`. `file` is the same file. It
    /// supplies the size, and a second stream for `look_ahead`.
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
    pub(crate) fn offset(&self) -> u64 {
        self.start + self.at as u64
    }

    /// The replication position at the current offset, if the file records one.
    pub(crate) fn position(&self) -> Option<Position> {
        self.tracker.at(self.offset())
    }

    /// The last position that is known up to the current offset.
    pub(crate) fn last_known_position(&self) -> Option<Position> {
        self.tracker.last_known(self.offset())
    }

    /// The next commands.
    ///
    /// # Errors
    /// The reason why there are no more commands, which includes a clean end of the file.
    pub fn next_batch(&mut self) -> Result<CommandBatch, Stop> {
        if let Some(stop) = self.stop.take() {
            return Err(stop);
        }
        if let Err(stop) = self.parse_batch() {
            if self.commands.is_empty() {
                return Err(stop);
            }
            // The valid commands are returned first, and the next call reports the stop.
            self.stop = Some(stop);
        }
        Ok(self.take_batch())
    }

    /// Parses commands until the batch is full. If parsing stops earlier, the batch keeps the valid commands.
    fn parse_batch(&mut self) -> Result<(), Stop> {
        loop {
            let begin = self.checkpoint();
            if let Err(stop) = self.read_command() {
                return Err(self.rewind_to_valid_prefix(begin, stop));
            }
            self.note_command(begin);
            let is_full = self.commands.len() >= BATCH_COMMANDS || self.at >= BATCH_BYTES;
            if !is_full {
                continue;
            }
            self.resolve_open_transaction()?;
            if !self.commands.is_empty() {
                return Ok(());
            }
            // The batch is full of annotations, without a command to return. Discard those bytes, and continue.
            self.take_parsed_bytes();
        }
    }

    /// Ensures that a full batch holds no part of a transaction that may lack its EXEC.
    fn resolve_open_transaction(&mut self) -> Result<(), Stop> {
        let Some(Multi::Begun(multi)) = self.multi else { return Ok(()) };
        // `command_count` counts the batch's commands before the MULTI.
        if multi.command_count > 0 {
            // The transaction may fit into one batch, so parse it again at the start of the next batch.
            self.multi = None;
            self.rewind(multi);
            return Ok(());
        }
        // The transaction alone fills the batch, so it must be returned in parts. That is safe only if its EXEC exists.
        if let Err(stop) = self.look_ahead() {
            return Err(self.rewind_to_valid_prefix(multi, stop));
        }
        self.multi = Some(Multi::Whole);
        Ok(())
    }

    fn checkpoint(&self) -> Checkpoint {
        Checkpoint { at: self.at, arg_count: self.args.len(), command_count: self.commands.len() }
    }

    /// Removes everything after `checkpoint` from the batch, and continues parsing there.
    fn rewind(&mut self, checkpoint: Checkpoint) {
        debug_assert!(checkpoint.at <= self.at, "a checkpoint does not outlive its batch");
        self.at = checkpoint.at;
        self.args.truncate(checkpoint.arg_count);
        self.commands.truncate(checkpoint.command_count);
    }

    /// Checks that the current transaction has an EXEC. A second reader scans for it and discards the commands, so this
    /// reader does not advance.
    fn look_ahead(&self) -> Result<(), Stop> {
        let rest = self.window.get(self.at..).unwrap_or_default();
        let read = rest[..rest.len().min(AHEAD_BYTES)].to_vec();
        let offset = self.offset() + read.len() as u64;
        let stream = Box::new(LazyFile { file: self.file.clone(), offset, stream: None });
        let file = self.file.clone();
        let name = self.name.clone();
        let mut ahead = CommandReader::new(file, name, self.argument_max, (read, stream), self.offset());
        loop {
            ahead.read_command()?;
            // The arguments of earlier commands have been discarded.
            let first_arg = 0;
            if ahead.is_last_named(b"exec", first_arg) {
                return Ok(());
            }
            ahead.args.clear();
            if ahead.at >= BATCH_BYTES {
                ahead.take_parsed_bytes();
            }
        }
    }

    /// Removes the parsed bytes from the window and returns them.
    fn take_parsed_bytes(&mut self) -> Vec<u8> {
        let at = std::mem::take(&mut self.at);
        self.start += at as u64;
        // One of the two parts needs a new allocation. That is the unparsed part, unless it is long and the larger one.
        let unparsed_len = self.window.len() - at;
        if unparsed_len > at.max(LONG_BYTES) {
            return self.window.drain(..at).collect();
        }
        let rest = self.window.split_off(at);
        std::mem::replace(&mut self.window, rest)
    }

    /// Moves the parsed commands and their bytes out of the reader.
    fn take_batch(&mut self) -> CommandBatch {
        let mut batch = CommandBatch {
            file: self.name.clone(),
            is_from_redis: false,
            bytes: self.take_parsed_bytes(),
            long: None,
            args: std::mem::take(&mut self.args),
            commands: std::mem::take(&mut self.commands),
            visited_commands: 0,
            visited_args: 0,
        };
        batch.separate_long();
        batch
    }

    /// Whether the last parsed command has this name. Its arguments start at index `first_arg`.
    fn is_last_named(&self, name: &[u8], first_arg: usize) -> bool {
        let first = self.args.get(first_arg).and_then(|span| self.window.get(span.range()));
        first.is_some_and(|first| first.eq_ignore_ascii_case(name))
    }

    /// Classifies the parsed command: MULTI and EXEC delimit a transaction, and other commands are to be replayed.
    fn note_command(&mut self, begin: Checkpoint) {
        let first_arg = begin.arg_count;
        let count = self.args.len() - first_arg;
        let is_annotation = count == 0;
        if is_annotation {
            return;
        }
        if self.is_last_named(b"multi", first_arg) {
            self.args.truncate(first_arg);
            if self.multi.is_none() {
                self.multi = Some(Multi::Begun(begin));
            }
        } else if self.is_last_named(b"exec", first_arg) {
            self.args.truncate(first_arg);
            self.multi = None;
        } else {
            // The selected database is a part of the replication position.
            if count == 2 && self.is_last_named(b"select", first_arg) {
                let number = self.args.last().and_then(|span| parse_u64(&self.window[span.range()]));
                let db = number.and_then(|number| u16::try_from(number).ok()).unwrap_or(0);
                self.tracker.select(db, self.offset());
            }
            self.commands.push(count);
        }
    }

    /// Rewinds to the end of the valid prefix after parsing stopped in the command at `begin`, and returns `stop` with
    /// the length of that prefix. The prefix excludes an unfinished transaction.
    fn rewind_to_valid_prefix(&mut self, begin: Checkpoint, stop: Stop) -> Stop {
        let in_transaction = self.multi.is_some();
        match self.multi.take() {
            None => self.rewind(begin),
            Some(Multi::Begun(multi)) => self.rewind(multi),
            Some(Multi::Whole) => {
                // The look-ahead has parsed these bytes without an error, so they must have changed since. Truncation
                // is no remedy, because a part of the transaction has already been returned.
                self.rewind(begin);
                return Stop::Io(io::Error::other("the file changed while it was being read"));
            }
        }
        let valid = self.offset();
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
        // A long window uses up its capacity first, because growing copies the window.
        let spare = self.window.capacity() - from;
        let step = if from >= LONG_BYTES && spare > 0 { spare.min(STEP_BYTES) } else { STEP_BYTES };
        self.window.resize(from + step, 0);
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
    fn peek(&mut self) -> Result<Option<u8>, Stop> {
        while self.at == self.window.len() {
            if !self.fill()? {
                return Ok(None);
            }
        }
        Ok(Some(self.window[self.at]))
    }

    /// Consumes a line. Returns its range in the window, without the line ending.
    fn read_line(&mut self, len_max: usize) -> Result<Range<usize>, Stop> {
        let from = self.at;
        let mut searched_to = from;
        loop {
            if let Some(len) = memchr::memchr(b'\n', &self.window[searched_to..]) {
                let end = searched_to + len;
                if end - from > len_max {
                    return Err(MALFORMED);
                }
                self.at = end + 1;
                let has_return = end > from && self.window[end - 1] == b'\r';
                let text_end = if has_return { end - 1 } else { end };
                return Ok(from..text_end);
            }
            searched_to = self.window.len();
            if searched_to - from > len_max {
                return Err(MALFORMED);
            }
            if !self.fill()? {
                return Err(INCOMPLETE);
            }
        }
    }

    /// Reads a line that consists of the prefix `mark` and a number.
    fn read_number(&mut self, mark: u8) -> Result<usize, Stop> {
        match self.peek()? {
            None => return Err(INCOMPLETE),
            Some(first) if first != mark => return Err(MALFORMED),
            Some(_) => {}
        }
        let line = self.read_line(LINE_MAX)?;
        let digits = self.window[line].get(1..).unwrap_or_default();
        let number = parse_u64(digits).and_then(|number| usize::try_from(number).ok());
        number.ok_or(MALFORMED)
    }

    /// Reads one command or one annotation; an annotation adds no arguments.
    fn read_command(&mut self) -> Result<(), Stop> {
        match self.peek()? {
            None => return Err(Stop::End),
            Some(b'#') => return self.read_annotation(),
            Some(_) => {}
        }
        let count = self.read_number(b'*')?;
        if count == 0 {
            return Err(MALFORMED);
        }
        for _ in 0..count {
            self.read_argument()?;
        }
        Ok(())
    }

    /// Reads an annotation, which may set the replication position or the pinned databases.
    fn read_annotation(&mut self) -> Result<(), Stop> {
        let start = self.offset();
        let line = self.read_line(ANNOTATION_MAX)?;
        let end = self.offset();
        let text = &self.window[line];
        self.tracker.note(text, start, end);
        if let Some(pinned) = pinned::parse_annotation(text) {
            self.pinned = Some(pinned);
        }
        Ok(())
    }

    /// Reads one bulk string, and adds it to the arguments of the batch.
    #[inline]
    fn read_argument(&mut self) -> Result<(), Stop> {
        let len = self.read_number(b'$')?;
        // `end` includes the two bytes of the CRLF after the argument.
        let Some(end) = self.at.checked_add(len).and_then(|end| end.checked_add(2)) else {
            return Err(MALFORMED);
        };
        // Do not buffer an argument that extends beyond the end of the file.
        if self.start.saturating_add(end as u64) > self.file.bytes() {
            // A length above both `proto-max-bulk-len` and its default counts as corruption, not as a torn tail.
            if len as u64 > self.argument_max {
                return Err(MALFORMED);
            }
            return Err(INCOMPLETE);
        }
        if len >= LONG_BYTES && end > self.window.len() {
            // If the capacity cannot be reserved, it grows with the bytes that are read.
            let _ = self.window.try_reserve(end + STEP_BYTES - self.window.len());
        }
        while self.window.len() < end {
            if !self.fill()? {
                return Err(INCOMPLETE);
            }
        }
        if !self.window[..end].ends_with(b"\r\n") {
            return Err(MALFORMED);
        }
        self.args.push(Span { start: self.at, len });
        self.at = end;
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
