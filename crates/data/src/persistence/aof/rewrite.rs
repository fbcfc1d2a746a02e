//! Writes an AOF base file as commands (`aof-use-rdb-preamble no`): the fewest commands that recreate the keys of a
//! snapshot.

use std::collections::BTreeSet;
use std::io;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use super::reader::ARGUMENT_MAX;

use crate::keyspace::{DbIndex, SnapshotPiece};
use crate::persistence::rdb::{ByteSink, encode};
use crate::persistence::snapshot::PieceSink;
use crate::resp::TEMPLATE_HMSET;
use crate::search::catalog::{Catalog, Words};
use crate::storage::listpack::Element;
use crate::storage::stream::{ConsumerGroup, Stream, StreamId};
use crate::storage::{EntryRef, INDEX_MAX, LentString, Object, Order, Type, Value, is_zero};
use crate::types::hash::{HashRef, next_field_expiry};
use crate::types::list::ListRef;
use crate::types::set::SetRef;
use crate::types::sketch::bloom::Bloom;
use crate::types::sketch::cuckoo::Cuckoo;
use crate::types::sketch::{self, Layered, Sketch};
use crate::types::zset::ZsetRef;
use crate::types::{array, has_sorted_template, module, path_hash, stream, subkey};

/// The maximum number of elements per command.
const ITEMS_MAX: usize = 64;
/// The buffer is flushed at this size.
const FLUSH_BYTES: usize = 64 * 1024;

/// Writes one base.
pub struct CommandSink {
    sink: Box<dyn ByteSink>,
    buffer: Vec<u8>,
    /// An error within a long argument, which the next flush returns.
    failure: Option<io::Error>,
    written: Arc<AtomicU64>,
    db: Option<DbIndex>,
    /// The time for the leading timestamp annotation, if any, in Unix seconds.
    timestamp: Option<i64>,
    /// The code of the function libraries, until it is written.
    functions: Vec<Vec<u8>>,
    /// The commands that define the search indexes, until they are written.
    definitions: Vec<Words>,
}

impl CommandSink {
    /// A base that is written to `sink`. `functions` holds the code of the function libraries.
    pub fn new(sink: Box<dyn ByteSink>, timestamp: Option<i64>, functions: Vec<Vec<u8>>) -> CommandSink {
        CommandSink {
            sink,
            buffer: Vec::new(),
            failure: None,
            written: Arc::default(),
            db: None,
            timestamp,
            functions,
            definitions: Vec::new(),
        }
    }

    /// Makes the base begin with these index definitions.
    pub fn with_catalog(self, catalog: &Catalog) -> CommandSink {
        CommandSink { definitions: catalog.commands(), ..self }
    }

    /// Starts a command of `args` arguments, including its name.
    fn begin_command(&mut self, args: usize) {
        self.buffer.push(b'*');
        self.buffer.extend_from_slice(itoa::Buffer::new().format(args).as_bytes());
        self.buffer.extend_from_slice(b"\r\n");
    }

    fn arg(&mut self, arg: &[u8]) {
        self.arg_of_chunks(arg.len(), |visit| {
            for chunk in arg.chunks(FLUSH_BYTES) {
                visit(chunk);
            }
        });
    }

    /// Writes an argument of `len` bytes, which `chunks` passes piece by piece to its callback. A long argument is
    /// flushed as it is written. After an error, the rest is dropped, and the next flush returns the error.
    #[inline]
    fn arg_of_chunks(&mut self, len: usize, chunks: impl FnOnce(&mut dyn FnMut(&[u8]))) {
        self.buffer.push(b'$');
        self.buffer.extend_from_slice(itoa::Buffer::new().format(len).as_bytes());
        self.buffer.extend_from_slice(b"\r\n");
        chunks(&mut |chunk| {
            if self.failure.is_some() {
                return;
            }
            self.buffer.extend_from_slice(chunk);
            if len > FLUSH_BYTES {
                self.failure = self.flush_if_full().err();
            }
        });
        self.buffer.extend_from_slice(b"\r\n");
    }

    fn number(&mut self, number: i64) {
        self.arg(itoa::Buffer::new().format(number).as_bytes());
    }

    fn element(&mut self, element: Element<'_>) {
        self.arg(element.as_bytes(&mut itoa::Buffer::new()));
    }

    /// Writes `count` items as commands `name key item...`, with at most `ITEMS_MAX` items each. `write` writes the
    /// `width` arguments of one item.
    fn write_in_batches<T>(
        &mut self,
        name: &[u8],
        key: &[u8],
        count: usize,
        width: usize,
        items: impl Iterator<Item = T>,
        mut write: impl FnMut(&mut CommandSink, T),
    ) -> io::Result<()> {
        for (index, item) in items.enumerate() {
            if index.is_multiple_of(ITEMS_MAX) {
                let item_count = ITEMS_MAX.min(count.saturating_sub(index));
                self.begin_command(2 + item_count * width);
                self.arg(name);
                self.arg(key);
            }
            write(self, item);
            self.flush_if_full()?;
        }
        Ok(())
    }

    /// Flushes the buffer if it is full. Also returns an error that occurred within a long argument.
    fn flush_if_full(&mut self) -> io::Result<()> {
        if self.buffer.len() >= FLUSH_BYTES || self.failure.is_some() { self.flush() } else { Ok(()) }
    }

    /// Writes `commands` verbatim. They may change the selected database, so the next key is preceded by a SELECT.
    pub fn pass(&mut self, commands: &[u8]) {
        self.buffer.extend_from_slice(commands);
        self.db = None;
    }

    /// Flushes the buffer to the sink.
    ///
    /// # Errors
    /// Any error of the sink.
    pub(crate) fn flush(&mut self) -> io::Result<()> {
        if let Some(error) = self.failure.take() {
            return Err(error);
        }
        self.written.fetch_add(self.buffer.len() as u64, Relaxed);
        let result = self.sink.write(&self.buffer);
        self.buffer.clear();
        self.buffer.shrink_to(4 * FLUSH_BYTES);
        result
    }

    /// Writes the timestamp, the function libraries and the index definitions. Only the first call has an effect.
    fn write_preamble(&mut self) {
        if let Some(timestamp) = self.timestamp.take() {
            self.buffer.extend_from_slice(format!("#TS:{timestamp}\r\n").as_bytes());
        }
        for code in std::mem::take(&mut self.functions) {
            self.begin_command(3);
            self.arg(b"FUNCTION");
            self.arg(b"LOAD");
            self.arg(&code);
        }
        for words in std::mem::take(&mut self.definitions) {
            self.begin_command(words.len());
            for word in &words {
                self.arg(word);
            }
        }
    }

    /// Writes the commands that recreate one key: its value, its expiry, and its protection from eviction.
    fn write_key(&mut self, entry: EntryRef<'_>) -> io::Result<()> {
        let key = entry.key();
        match entry.value_type() {
            Type::Stream => self.write_stream(key, entry)?,
            Type::Array => self.write_array(key, entry)?,
            Type::PathHash => self.write_path_hash(key, entry)?,
            Type::Bloom => self.write_filter::<Bloom>(b"BF.LOADCHUNK", entry)?,
            Type::Cuckoo => self.write_filter::<Cuckoo>(b"CF.LOADCHUNK", entry)?,
            Type::VectorSet
            | Type::CountMin
            | Type::TopK
            | Type::TDigest
            | Type::Json
            | Type::TimeSeries
            | Type::Suggestions
            | Type::Bitmap => self.write_restore(entry)?,
            Type::String => self.write_string(key, entry),
            Type::List => self.write_list(key, entry)?,
            Type::Set => self.write_set(key, entry)?,
            Type::Zset => self.write_zset(key, entry)?,
            Type::Hash => self.write_hash(key, entry)?,
        }
        if let Some(at) = entry.expire_at() {
            self.begin_command(3);
            self.arg(b"PEXPIREAT");
            self.arg(key);
            self.number(at);
        }
        if entry.is_blessed() {
            self.command(&[b"BLESS", b"SET", key, b"NO-EVICT"]);
        }
        self.flush_if_full()
    }

    /// Writes a SET command for a string in any encoding.
    fn write_string(&mut self, key: &[u8], entry: EntryRef<'_>) {
        self.begin_command(3);
        self.arg(b"SET");
        self.arg(key);
        match entry.value() {
            Value::Int(number) => self.number(number),
            Value::Bytes(bytes) => self.arg(bytes),
            Value::Compressed(value) => self.arg(&value.decompress()),
            Value::Object(Object::Blob(blob)) => self.arg(blob),
            // A snapshot does not copy a long string, but borrows it from the keyspace as a copy-on-write `LentString`.
            value @ Value::Object(_) => match LentString::of(value) {
                Some(string) => {
                    let len = string.bytes();
                    self.arg_of_chunks(len, |visit| string.chunks(visit));
                }
                // A string has no other encoding. The empty argument would keep the command well-formed.
                None => self.arg(b""),
            },
        }
    }

    fn write_list(&mut self, key: &[u8], entry: EntryRef<'_>) -> io::Result<()> {
        let Some(list) = ListRef::of(entry) else { return Ok(()) };
        for start in (0..list.len()).step_by(ITEMS_MAX) {
            self.begin_command(2 + ITEMS_MAX.min(list.len() - start));
            self.arg(b"RPUSH");
            self.arg(key);
            list.for_range(start, ITEMS_MAX, |item| self.arg(item.as_bytes(&mut itoa::Buffer::new())));
            self.flush_if_full()?;
        }
        Ok(())
    }

    fn write_set(&mut self, key: &[u8], entry: EntryRef<'_>) -> io::Result<()> {
        let Some(set) = SetRef::of(entry) else { return Ok(()) };
        let args_per_member = 1;
        self.write_in_batches(b"SADD", key, set.len(), args_per_member, set.iter(), CommandSink::element)?;
        if next_field_expiry(entry).is_some() {
            let expiring = subkey::members(entry).filter_map(|member| Some((member.name, member.expire_at?)));
            self.write_subkey_expiries(b"SPEXPIREAT", key, b"MEMBERS", expiring)?;
        }
        Ok(())
    }

    fn write_zset(&mut self, key: &[u8], entry: EntryRef<'_>) -> io::Result<()> {
        let Some(zset) = ZsetRef::of(entry) else { return Ok(()) };
        let args_per_member = 2;
        self.write_in_batches(b"ZADD", key, zset.len(), args_per_member, zset.iter(), |sink, (member, score)| {
            sink.arg(crate::base::number::format_f64(score).as_bytes());
            sink.element(member);
        })
    }

    fn write_hash(&mut self, key: &[u8], entry: EntryRef<'_>) -> io::Result<()> {
        let Some(hash) = HashRef::of(entry) else { return Ok(()) };
        if has_sorted_template(entry) {
            self.begin_command(2 + 2 * hash.len());
            self.arg(TEMPLATE_HMSET);
            self.arg(key);
            for field in hash.iter() {
                self.element(field.name);
                self.element(field.value);
            }
            return Ok(());
        }
        let args_per_field = 2;
        self.write_in_batches(b"HMSET", key, hash.len(), args_per_field, hash.iter(), |sink, field| {
            sink.element(field.name);
            sink.element(field.value);
        })?;
        let expiring = hash.iter().filter_map(|field| Some((field.name, field.expire_at?)));
        self.write_subkey_expiries(b"HPEXPIREAT", key, b"FIELDS", expiring)
    }

    fn write_path_hash(&mut self, key: &[u8], entry: EntryRef<'_>) -> io::Result<()> {
        let Some(paths) = path_hash::read(entry) else { return Ok(()) };
        for (path, fields) in paths.iter() {
            // Each command repeats the path, so a long one gets more fields.
            let batch_count = ITEMS_MAX.max(path.len() / ITEMS_MAX);
            let mut written_count = 0;
            let mut result = Ok(());
            fields.for_each(|name, value| {
                if result.is_err() {
                    return;
                }
                if written_count % batch_count == 0 {
                    let field_count = batch_count.min(fields.len() - written_count);
                    self.begin_command(5 + 2 * field_count);
                    for arg in [b"PHSET", key, path, b"FIELDS"] {
                        self.arg(arg);
                    }
                    self.number(field_count as i64);
                }
                self.arg(name);
                self.arg(value);
                written_count += 1;
                result = self.flush_if_full();
            });
            result?;
        }
        Ok(())
    }

    /// Writes `command key time keyword 1 name` for each hash field or set member in `expiring`.
    fn write_subkey_expiries<'e>(
        &mut self,
        command: &[u8],
        key: &[u8],
        keyword: &[u8],
        expiring: impl Iterator<Item = (Element<'e>, i64)>,
    ) -> io::Result<()> {
        for (name, at) in expiring {
            let mut time = itoa::Buffer::new();
            let mut digits = itoa::Buffer::new();
            self.command(&[command, key, time.format(at).as_bytes(), keyword, b"1", name.as_bytes(&mut digits)]);
            self.flush_if_full()?;
        }
        Ok(())
    }
}

/// Rewriting of module types.
impl CommandSink {
    /// Writes a Bloom or cuckoo filter as its header chunk, followed by every chunk that is not all zeros.
    fn write_filter<T: Sketch + Layered>(&mut self, command: &[u8], entry: EntryRef<'_>) -> io::Result<()> {
        let Some(filter) = sketch::read::<T>(entry) else { return Ok(()) };
        // The header has the cursor 1. The cursor of a data chunk is 1 plus the offset of its end, across all layers.
        self.command(&[command, entry.key(), b"1", &filter.header()]);
        let mut cursor = 1;
        let mut chunk = Vec::new();
        for layer in filter.layers() {
            for offset in (0..layer.len()).step_by(FLUSH_BYTES) {
                chunk.resize(FLUSH_BYTES.min(layer.len() - offset), 0);
                layer.read(offset, &mut chunk);
                cursor += chunk.len();
                if !is_zero(&chunk) {
                    self.command(&[command, entry.key(), itoa::Buffer::new().format(cursor).as_bytes(), &chunk]);
                    self.flush_if_full()?;
                }
            }
        }
        Ok(())
    }

    /// Writes a RESTORE command, for a value that no other command can recreate.
    fn write_restore(&mut self, entry: EntryRef<'_>) -> io::Result<()> {
        let Some(value) = module::value(entry) else { return Ok(()) };
        let payload = match entry.value_type() {
            Type::Bitmap => encode::dump(entry),
            type_ => encode::dump_snapshot(type_, value),
        };
        // A server with the default `proto-max-bulk-len` does not accept a longer argument in a request.
        if payload.len() as u64 > ARGUMENT_MAX {
            let name = entry.value_type().name();
            let why = format!(
                "a value of type {name} is too large for a command: split it, or for an AOF, set aof-use-rdb-preamble yes"
            );
            return Err(io::Error::other(why));
        }
        // The TTL is 0 (none), because `write_key` sets any expiry afterwards.
        self.command(&[b"RESTORE", entry.key(), b"0", &payload]);
        Ok(())
    }
}

/// Rewriting of arrays and streams.
impl CommandSink {
    fn command(&mut self, argv: &[&[u8]]) {
        self.begin_command(argv.len());
        for arg in argv {
            self.arg(arg);
        }
    }

    /// Writes an array's elements as ARMSET commands, and its cursor as ARSEEK.
    fn write_array(&mut self, key: &[u8], entry: EntryRef<'_>) -> io::Result<()> {
        let Some(array) = array::read(entry) else { return Ok(()) };
        let mut written_count = 0;
        let mut failed = None;
        array.visit(0..=INDEX_MAX, Order::Forward, |index, item| {
            if written_count % ITEMS_MAX == 0 {
                let item_count = ITEMS_MAX.min(array.count() as usize - written_count);
                self.begin_command(2 + 2 * item_count);
                self.arg(b"ARMSET");
                self.arg(key);
            }
            written_count += 1;
            self.arg(itoa::Buffer::new().format(index).as_bytes());
            self.arg(&item.text());
            failed = self.flush_if_full().err();
            if failed.is_none() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });
        // The cursor is the index of the last insertion, whereas ARSEEK takes the index of the next one.
        if let Some(last) = array.cursor {
            self.command(&[b"ARSEEK", key, itoa::Buffer::new().format(last + 1).as_bytes()]);
        }
        match failed {
            Some(error) => Err(error),
            None => Ok(()),
        }
    }

    /// Writes a stream: its messages, its metadata, its consumer groups, and its idempotency records.
    fn write_stream(&mut self, key: &[u8], entry: EntryRef<'_>) -> io::Result<()> {
        let Some(stream) = stream::read(entry) else { return Ok(()) };
        // Only an existing message can become pending or get a record, so a placeholder stands for each one that is gone.
        // IDs above the stream's last ID get none, because XSETID cannot set a last ID below an existing message.
        let pending = stream.groups().flat_map(|(_, group)| group.pending().iter().map(|(id, _)| *id));
        let producers = stream.additions.iter().flat_map(|records| records.producers(0));
        let recorded = producers.flat_map(|(_, records)| records.map(|(_, id)| id));
        let gone: BTreeSet<StreamId> =
            pending.chain(recorded).filter(|id| *id <= stream.last_id && stream.get(*id).is_none()).collect();
        let first_id = self.write_messages(key, stream, &gone)?;
        if stream.is_empty() && gone.is_empty() {
            // Adding a message and trimming it at once creates an empty stream.
            self.command(&[b"XADD", key, b"MAXLEN", b"0", b"0-1", b"x", b"y"]);
        }
        // XSETID rejects a count of added messages below the length, which includes the placeholders for now.
        let len_with_placeholders = stream.len() + gone.len() as u64;
        self.write_stream_ids(key, stream, stream.entries_added.max(len_with_placeholders));
        for (name, group) in stream.groups() {
            self.write_consumer_group(key, name.bytes(), group)?;
        }
        self.write_idempotency_records(key, stream)?;
        if !gone.is_empty() {
            // Remove the placeholders again. Those before the first message are trimmed instead of deleted, because
            // XDEL would raise the greatest deleted ID.
            for id in gone.iter().filter(|id| first_id.is_some_and(|first_id| **id > first_id)) {
                self.command(&[b"XDEL", key, id.to_string().as_bytes()]);
                self.flush_if_full()?;
            }
            self.command(&[b"XTRIM", key, b"MAXLEN", stream.len().to_string().as_bytes()]);
            self.write_stream_ids(key, stream, stream.entries_added);
        }
        Ok(())
    }

    /// Writes the messages of a stream and a placeholder for each ID in `gone`, all in the order of their IDs. Returns
    /// the ID of the first real message.
    fn write_messages(
        &mut self,
        key: &[u8],
        stream: &Stream,
        gone: &BTreeSet<StreamId>,
    ) -> io::Result<Option<StreamId>> {
        let mut placeholders = gone.iter().peekable();
        let mut first_id = None;
        for entry in stream.range(StreamId::MIN, StreamId::MAX) {
            first_id.get_or_insert(entry.id);
            while let Some(id) = placeholders.next_if(|id| **id < entry.id) {
                self.write_placeholder(key, *id)?;
            }
            // XADD, the key and the ID are followed by a name and a value for each field.
            self.begin_command(3 + 2 * entry.field_count);
            self.arg(b"XADD");
            self.arg(key);
            self.arg(entry.id.to_string().as_bytes());
            for (name, value) in entry.fields() {
                self.element(name);
                self.element(value);
            }
            self.flush_if_full()?;
        }
        for id in placeholders {
            self.write_placeholder(key, *id)?;
        }
        Ok(first_id)
    }

    /// Adds a dummy message in place of a deleted one that is still referenced. `write_stream` removes it again.
    fn write_placeholder(&mut self, key: &[u8], id: StreamId) -> io::Result<()> {
        self.command(&[b"XADD", key, id.to_string().as_bytes(), b"x", b"y"]);
        self.flush_if_full()
    }

    /// Writes XSETID with the stream's last ID, its greatest deleted ID, and `added` as its count of added messages.
    fn write_stream_ids(&mut self, key: &[u8], stream: &Stream, added: u64) {
        let last = stream.last_id.to_string();
        let added = added.to_string();
        let deleted = stream.max_deleted_id.to_string();
        let last = last.as_bytes();
        let added = added.as_bytes();
        let deleted = deleted.as_bytes();
        self.command(&[b"XSETID", key, last, b"ENTRIESADDED", added, b"MAXDELETEDID", deleted]);
    }

    /// Writes a consumer group with its consumers, their pending messages, and the messages that XNACK has released.
    fn write_consumer_group(&mut self, key: &[u8], name: &[u8], group: &ConsumerGroup) -> io::Result<()> {
        let last = group.last_id.to_string();
        // ENTRIESREAD -1 means that the count is unknown.
        let read = group.entries_read.map_or_else(|| "-1".to_owned(), |read| read.to_string());
        self.command(&[b"XGROUP", b"CREATE", key, name, last.as_bytes(), b"ENTRIESREAD", read.as_bytes()]);
        for (consumer, state) in group.consumers() {
            // XCLAIM creates the consumers that have pending messages.
            if state.pending().is_empty() {
                self.command(&[b"XGROUP", b"CREATECONSUMER", key, name, consumer.bytes()]);
            }
            for (id, ()) in state.pending().iter() {
                let Some(pending) = group.pending().get(id) else { continue };
                let id = id.to_string();
                let time = pending.delivered_at().to_string();
                let deliveries = pending.deliveries.to_string();
                let id = id.as_bytes();
                let time = time.as_bytes();
                let deliveries = deliveries.as_bytes();
                let head = [b"XCLAIM", key, name, consumer.bytes(), b"0", id, b"TIME", time];
                self.command(&[&head[..], &[b"RETRYCOUNT", deliveries, b"JUSTID", b"FORCE"]].concat());
                self.flush_if_full()?;
            }
        }
        // The messages that XNACK has released are pending without a consumer.
        for id in group.given_back() {
            let Some(pending) = group.pending().get(&id) else { continue };
            let id = id.to_string();
            let deliveries = pending.deliveries.to_string();
            let head = [b"XNACK", key, name, b"FAIL", b"IDS", b"1", id.as_bytes()];
            self.command(&[&head[..], &[b"RETRYCOUNT", deliveries.as_bytes(), b"FORCE"]].concat());
            self.flush_if_full()?;
        }
        Ok(())
    }

    /// Writes the stream's idempotency settings and records. Their entries or placeholders must exist.
    fn write_idempotency_records(&mut self, key: &[u8], stream: &Stream) -> io::Result<()> {
        if stream.additions.is_some() || (stream.idmp_duration, stream.idmp_maxsize) != stream::IDMP_DEFAULTS {
            let duration = stream.idmp_duration.to_string();
            let maxsize = stream.idmp_maxsize.to_string();
            let duration = duration.as_bytes();
            let maxsize = maxsize.as_bytes();
            self.command(&[b"XCFGSET", key, b"IDMP-DURATION", duration, b"IDMP-MAXSIZE", maxsize]);
        }
        // `additions` holds the idempotency records. Records of any age are written.
        let since = 0;
        let producers = stream.additions.iter().flat_map(|records| records.producers(since));
        for (producer, records) in producers {
            for (idempotency_id, entry_id) in records.filter(|(_, entry_id)| *entry_id <= stream.last_id) {
                let entry_id = entry_id.to_string();
                self.command(&[b"XIDMPRECORD", key, producer.bytes(), idempotency_id.bytes(), entry_id.as_bytes()]);
                self.flush_if_full()?;
            }
        }
        Ok(())
    }
}

impl PieceSink for CommandSink {
    fn written_bytes(&self) -> Arc<AtomicU64> {
        self.written.clone()
    }

    /// Whether the entire serialization of a value of this type is built in memory, as the payload of RESTORE.
    fn serializes_whole(&self, type_: Type) -> bool {
        use Type::{CountMin, Json, Suggestions, TDigest, TimeSeries, TopK, VectorSet};
        matches!(type_, VectorSet | CountMin | TopK | TDigest | Json | TimeSeries | Suggestions)
    }

    /// Writes one batch of the snapshot's keys, and calls `after_key` after each key.
    fn piece(&mut self, piece: &mut SnapshotPiece, after_key: &mut dyn FnMut()) -> io::Result<()> {
        self.write_preamble();
        for (db, entry) in piece.iter() {
            if self.db != Some(db) {
                self.db = Some(db);
                self.begin_command(2);
                self.arg(b"SELECT");
                self.number(i64::from(db.0));
            }
            self.write_key(entry)?;
            after_key();
        }
        Ok(())
    }

    /// Completes the output, and returns its size in bytes.
    fn finish(&mut self) -> io::Result<u64> {
        // A snapshot without keys may have had no piece, but still needs the preamble.
        self.write_preamble();
        self.flush()?;
        self.sink.commit()?;
        Ok(self.written.load(Relaxed))
    }

    fn abandon(&mut self) {
        self.sink.abandon();
    }
}
