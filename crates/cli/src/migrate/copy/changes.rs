//! The bounded set of keys that must be copied again, and how notifications and replicated commands add to it. No I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::{Buf, Bytes, BytesMut};

use super::scope::Scope;
use crate::base::number::parse_i64;
use crate::spec::Flags;
use crate::state::CommandTable;

/// If the set of changed keys exceeds this many bytes, it is discarded and the source is scanned again.
const SET_BYTES_MAX: usize = 16 << 20;
const ENTRY_BYTES: usize = 64;
/// Arguments longer than this are skipped. If they are keys, only a scan finds them.
const WORD_BYTES_MAX: usize = 64 << 10;
/// A command larger than this is treated as a change of unknown keys.
const MESSAGE_BYTES_MAX: usize = 16 << 20;

pub(super) const FLUSHED: &str = "a database was flushed or swapped";

pub(super) struct Changes {
    scope: Arc<Scope>,
    /// The changed keys by source database. The database is unknown until a resumed replication stream sends SELECT.
    keys: BTreeMap<Option<u16>, BTreeSet<Bytes>>,
    pub(super) bytes: usize,
    /// The reason why changes may have been missed. None if every change was recorded.
    pub(super) gap: Option<&'static str>,
    /// Whether a replicated command may have changed a key that it does not name. Only the final scan finds that key.
    pub(super) has_unnamed_keys: bool,
    /// A counter of client writes. Expiry and eviction do not increment it.
    pub(super) writes: u64,
    /// A counter of replicated removals, each of which is a client's write, an expiry or an eviction.
    pub(super) removals: u64,
    /// The key of the last notification, if that reported expired elements. A `del` follows if they were its last.
    shrunk_key: Option<Vec<u8>>,
}

/// Splits a RESP stream into arrays of strings, without buffering large values.
#[derive(Default)]
pub(super) struct Parser {
    words: Vec<Bytes>,
    missing_words: usize,
    message_bytes: usize,
    bytes_to_skip: usize,
}

impl Changes {
    pub(super) fn new(scope: Arc<Scope>) -> Changes {
        Changes {
            scope,
            keys: BTreeMap::new(),
            bytes: 0,
            gap: None,
            has_unnamed_keys: false,
            writes: 0,
            removals: 0,
            shrunk_key: None,
        }
    }

    pub(super) fn take_keys(&mut self) -> BTreeMap<Option<u16>, BTreeSet<Bytes>> {
        self.bytes = 0;
        std::mem::take(&mut self.keys)
    }

    pub(super) fn handle_notification(&mut self, channel: &[u8], message: &[u8]) {
        let Some(end) = memchr::memmem::find(channel, b"__:") else { return };
        let (db, key, event) = match channel[..end].split_at_checked("__keyspace@".len()) {
            Some((b"__keyspace@", db)) => (db, &channel[end + 3..], message),
            Some((b"__keyevent@", db)) => (db, message, &channel[end + 3..]),
            _ => return,
        };
        if event == b"keymiss" || !self.insert(parse_db(db), key) {
            return;
        }
        match event {
            b"expired" | b"evicted" => {}
            b"hexpired" | b"sexpired" => self.shrunk_key = Some(key.to_vec()),
            b"del" if self.shrunk_key.as_deref() == Some(key) => {}
            _ => {
                self.writes += 1;
                self.shrunk_key = None;
            }
        }
    }

    /// Records the keys of a replicated command. `db` is the database that the replication stream has selected.
    pub(super) fn handle_command(&mut self, table: &CommandTable, db: &mut Option<u16>, words: &[&[u8]]) {
        let name = words.first().map_or(Vec::new(), |name| name.to_ascii_lowercase());
        let mut destination = None;
        match (&name[..], words) {
            (b"select", [_, index]) => *db = parse_db(index),
            (b"move", [_, _, index, ..]) => destination = parse_db(index),
            (b"copy", [_, _, _, options @ ..]) => destination = options.iter().rev().find_map(|word| parse_db(word)),
            (b"" | b"eval" | b"evalsha", _) => self.gap = Some("a command has changed unknown keys"),
            (b"flushall" | b"flushdb" | b"swapdb" | b"sflush" | b"trimslots", _) => self.gap = Some(FLUSHED),
            _ => {}
        }
        let id = table.lookup(&name).or_else(|| table.lookup_replay_only(&name));
        let id = id.map(|id| words.get(1).and_then(|sub| table.lookup_sub(id, sub)).unwrap_or(id));
        let info = id.map(|id| table.entry(id).info()).filter(|info| info.arity.allows(words.len()));
        if info.is_some_and(|info| !info.flags.has(Flags::WRITE)) {
            return;
        }
        let keys: Vec<_> = match info.and_then(|info| info.find_keys(words)) {
            Some(keys) => keys.iter().filter_map(|(index, _)| words.get(*index)).collect(),
            // If the command's keys cannot be determined, treat every argument as a key. Copying a key that has not
            // changed or does not exist is harmless.
            None => Vec::from_iter(words.iter().skip(1)),
        };
        let may_write_any = keys.is_empty() && self.gap != Some(FLUSHED) && name != b"function";
        // The rules of a time series write to other series.
        self.has_unnamed_keys |=
            may_write_any || info.is_none() || name.starts_with(b"ts.") || keys.iter().any(|key| key.is_empty());
        for key in keys {
            if self.insert(*db, key) | (destination.is_some() && self.insert(destination, key)) {
                // These commands are not counted as client writes, because expiry and eviction are replicated with
                // them.
                let is_removal = matches!(&name[..], b"del" | b"unlink" | b"hdel" | b"srem");
                *(if is_removal { &mut self.removals } else { &mut self.writes }) += 1;
            }
        }
    }

    /// Records a changed key. Returns whether the key is within the copy's scope.
    pub(super) fn insert(&mut self, db: Option<u16>, key: &[u8]) -> bool {
        if !self.scope.has_key(key) || db.is_some_and(|db| self.scope.target_db(db).is_none()) {
            return false;
        }
        if self.gap.is_none() && self.keys.entry(db).or_default().insert(Bytes::copy_from_slice(key)) {
            self.bytes += key.len() + ENTRY_BYTES;
        }
        if self.bytes > SET_BYTES_MAX {
            self.take_keys();
            self.gap = Some("keys change faster than they are copied");
        }
        true
    }
}

impl Parser {
    /// Returns the next message, or None if more input is needed. An argument longer than `WORD_BYTES_MAX` is returned
    /// as an empty string, and a message larger than `MESSAGE_BYTES_MAX` as an empty list. An error reply is returned
    /// as a `-` and its text.
    pub(super) fn next(&mut self, input: &mut BytesMut) -> Result<Option<Vec<Bytes>>, &'static str> {
        const INVALID: &str = "protocol error in the stream of changes";
        loop {
            let skipped = self.bytes_to_skip.min(input.len());
            input.advance(skipped);
            self.bytes_to_skip -= skipped;
            if self.bytes_to_skip == 0 && self.missing_words == 0 && self.message_bytes > 0 {
                self.message_bytes = 0;
                return Ok(Some(std::mem::take(&mut self.words)));
            }
            let Some(end) = memchr::memchr(b'\n', input).map(|index| index + 1) else {
                return if input.len() > WORD_BYTES_MAX { Err(INVALID) } else { Ok(None) };
            };
            let number = parse_i64(input[1..end].trim_ascii_end()).and_then(|number| usize::try_from(number).ok());
            match (input[0], number, self.missing_words) {
                (b'\n', _, 0) => self.bytes_to_skip = end,
                (b'-', _, 0) => {
                    let text = Bytes::copy_from_slice(input.split_to(end)[1..].trim_ascii_end());
                    return Ok(Some(vec!["-".into(), text]));
                }
                (b'*', Some(count), 0) => {
                    self.missing_words = count;
                    self.bytes_to_skip = end;
                }
                (b'$', Some(length), 1..) => {
                    let kept = if length > WORD_BYTES_MAX { 0 } else { length };
                    let Some(word) = input.get(end..end + kept) else { return Ok(None) };
                    self.words.push(Bytes::copy_from_slice(word));
                    self.message_bytes += kept + ENTRY_BYTES;
                    if self.message_bytes > MESSAGE_BYTES_MAX {
                        self.words.clear();
                    }
                    self.missing_words -= 1;
                    self.bytes_to_skip = end + length + 2;
                }
                _ => return Err(INVALID),
            }
        }
    }
}

fn parse_db(text: &[u8]) -> Option<u16> {
    parse_i64(text)?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resp::client::write_request;

    #[test]
    fn an_overflow_becomes_a_gap() {
        let mut changes = Changes::new(Arc::default());
        let mut change = |index: usize| {
            changes.handle_notification(b"__keyevent@0__:set", &index.to_le_bytes().repeat(8192));
            changes.gap.is_some()
        };
        assert!(!(0..300).any(|_| change(0)), "a key counts once");
        assert!((0..300).any(change));
        assert!(changes.take_keys().is_empty());
    }

    #[test]
    fn expiry_of_the_last_field_is_no_write() {
        let mut changes = Changes::new(Arc::default());
        let mut notify = |event: &str, key: &str| {
            changes.handle_notification(format!("__keyevent@0__:{event}").as_bytes(), key.as_bytes());
            changes.writes
        };
        assert_eq!([notify("hexpired", "a"), notify("del", "a"), notify("evicted", "b")], [0; 3]);
        assert_eq!([notify("del", "c"), notify("del", "a")], [1, 2]);
    }

    #[test]
    fn commands_that_hide_their_keys_are_noticed() {
        let table = CommandTable::new(crate::commands::FAMILIES);
        for (line, expected) in [
            ("SET a ", false),
            ("PING", false),
            ("SET  1", true),
            ("GRAPH.QUERY a b", true),
            ("CLUSTER FLUSHSLOT 1", true),
        ] {
            let mut changes = Changes::new(Arc::default());
            changes.handle_command(&table, &mut Some(0), &line.split(' ').map(str::as_bytes).collect::<Vec<_>>());
            assert_eq!(changes.has_unnamed_keys, expected, "{line}");
        }
    }

    #[test]
    fn a_stream_is_parsed_however_it_is_split() {
        let mut stream = b"\n".to_vec();
        write_request(&mut stream, &[b"MSET", b"a\n", &vec![b'\n'; WORD_BYTES_MAX + 1], b"b", b""]);
        write_request(&mut stream, &[b"PING"]);
        for size in [1, 7, stream.len()] {
            let (mut parser, mut input, mut messages) = (Parser::default(), BytesMut::new(), Vec::new());
            for chunk in stream.chunks(size) {
                input.extend_from_slice(chunk);
                messages.extend(std::iter::from_fn(|| parser.next(&mut input).expect("a valid stream")));
                assert!(input.len() < 20);
            }
            assert_eq!(messages, [&["MSET", "a\n", "", "b", ""][..], &["PING"]]);
        }
    }
}
