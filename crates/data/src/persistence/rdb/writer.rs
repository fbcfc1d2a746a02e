//! Writes an RDB file from the pieces of a snapshot: header, AUX fields, databases, keys, end and checksum.
//!
//! ```text
//! "REDIS" or "VALKEY", version in digits (nine bytes in all)
//! FA name value ...                 AUX fields
//! F5 code ...                       libraries of functions
//! FE db  FB keys expires            a database, and how large its tables will be
//! [FC expiry ms] [F8 idle s | F9 frequency] [F1 blessed] type key value
//! FF crc64
//! ```
//! Databases may alternate: a snapshot first takes the keys that are about to change, in any database.
//! The AUX fields that hint at hash templates stand between the keys.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use crate::base::{Account, Charge, Ledger, UnixMillis, crc, log, lzf};
use crate::keyspace::{DbIndex, KeyspacePolicy, SnapshotPiece, SnapshotSize, lru};
use crate::persistence::pinned;
use crate::persistence::snapshot::{BUFFERED_STRING_MAX, PieceSink};
use crate::persistence::workers::{Pending, Workers};
use crate::search::catalog::Catalog;
use crate::storage::template::{TEMPLATE_HINT_FIELD, TemplateHints};
use crate::storage::{Bitmap, EntryCopy, EntryRef, Fidelity, Type};
use crate::types::native_bitmap;

use super::encode::{self, Compression, Form, Out};
use super::redis_8_12::{FEATURES_FIELD, VERSION_REDIS_8_12};
use super::{
    VERSION_FIELD_TTL, VERSION_OLDEST, VERSION_SET_LISTPACK, VERSION_STREAM_5, VERSION_VALKEY, VERSION_VALKEY_MAX,
    code, functions, indexes, opcode,
};

/// The buffer is flushed at this size. The sink yields the CPU only on a flush, so this limits uninterrupted work to a
/// few hundred microseconds.
const SPILL_BYTES: usize = 32 * 1024;

/// A string above `BUFFERED_STRING_MAX` is written in chunks of this size.
const CHUNK_BYTES: usize = 128 * 1024;

/// The destination of a file's bytes.
pub trait ByteSink: Send {
    /// Writes the next bytes.
    ///
    /// # Errors
    /// Any disk or link error. The file is then unusable.
    fn write(&mut self, bytes: &[u8]) -> io::Result<()>;

    /// Commits the complete file.
    ///
    /// # Errors
    /// As for `write`.
    fn commit(&mut self) -> io::Result<()>;

    /// Discards the file after an abort or a failure.
    fn abandon(&mut self);
}

/// The access metadata that is written with each key.
#[derive(Clone, Copy, Debug)]
pub enum AccessNote {
    /// None: the eviction policy does not use it.
    None,
    /// Seconds since the last access.
    Idle,
    /// The frequency counter.
    Frequency,
}

/// How a file is written.
pub struct RdbOptions {
    /// The server whose type codes are used.
    pub form: Form,
    /// Are strings compressed?
    pub compression: Compression,
    /// Does the file end in a checksum of its content? (rdbchecksum)
    pub checksum: bool,
    /// AUX fields, in order.
    pub aux: Vec<(&'static str, Vec<u8>)>,
    /// The code of the function libraries.
    pub functions: Vec<Vec<u8>>,
    /// The definitions of the search indexes.
    pub catalog: Arc<Catalog>,
    /// Slots that are being imported, by migration name. Their keys are mixed with the other keys. Only Valkey 9 and
    /// Russet understand this record.
    pub arrivals: Vec<(String, Vec<RangeInclusive<usize>>)>,
    /// A summary of the snapshot's content.
    pub size: SnapshotSize,
    /// The access metadata to write.
    pub access: AccessNote,
    /// The access tracking settings, which `access` needs.
    pub policy: KeyspacePolicy,
    /// Whether to omit vector sets, filters, sketches and indexes, for a server that would reject a file containing
    /// them. JSON documents are never omitted, because Valkey and Redis 7 have modules that load them. Native bitmaps
    /// become strings, unless they are longer than a string may be.
    pub omits_module_types: bool,
    /// How values that buffer their input are stored.
    pub fidelity: Fidelity,
    /// When the snapshot began.
    pub now: UnixMillis,
}

impl RdbOptions {
    /// The file's nine-byte signature, with the oldest RDB version that can represent the data.
    pub(crate) fn signature(&self) -> String {
        match (self.form, self.size.has_field_expiry) {
            (Form::Redis70, _) => format!("REDIS{VERSION_OLDEST:04}"),
            (Form::Redis, _) if self.size.has_bitmaps || self.aux.iter().any(|(name, _)| *name == FEATURES_FIELD) => {
                format!("REDIS{VERSION_REDIS_8_12:04}")
            }
            (Form::Redis, _) if self.size.has_stream_extras || self.size.has_arrays => {
                format!("REDIS{VERSION_STREAM_5:04}")
            }
            (Form::Valkey, _) if self.size.has_path_hashes => format!("VALKEY{VERSION_VALKEY_MAX:03}"),
            (_, false) => format!("REDIS{VERSION_SET_LISTPACK:04}"),
            (Form::Redis, true) => format!("REDIS{VERSION_FIELD_TTL:04}"),
            (Form::Valkey, true) => format!("VALKEY{VERSION_VALKEY:03}"),
        }
    }
}

/// Writes one file.
pub struct RdbWriter {
    options: RdbOptions,
    sink: Box<dyn ByteSink>,
    buffer: Vec<u8>,
    lzf: lzf::Compressor,
    crc: u64,
    written: Arc<AtomicU64>,
    /// The first error; nothing is written after it.
    failed: Option<io::Error>,
    db: Option<DbIndex>,
    begun: bool,
    template_hints: TemplateHints,
    /// The number of keys that were omitted from the file, by the name of their type.
    left_out: BTreeMap<&'static str, usize>,
    pub(crate) workers: Option<(Workers, Ledger)>,
    /// Pieces that the workers encode.
    pending: VecDeque<Pending<(DbIndex, Vec<u8>, Charge)>>,
}

/// The options that apply to each key.
#[derive(Clone, Copy)]
struct KeyOptions {
    form: Form,
    compression: Compression,
    fidelity: Fidelity,
    omits_module_types: bool,
    access: AccessNote,
    policy: KeyspacePolicy,
    now: UnixMillis,
}

/// The keys of one piece, as a worker writes them.
struct Encoded {
    bytes: Vec<u8>,
    lzf: lzf::Compressor,
}

impl Out for Encoded {
    fn buffer(&mut self) -> &mut Vec<u8> {
        &mut self.bytes
    }

    fn spill(&mut self) {}

    fn can_spill(&self) -> bool {
        false
    }

    fn compressed(&mut self, bytes: &[u8]) -> bool {
        encode::compress_to(&mut self.bytes, &mut self.lzf, bytes)
    }
}

impl Out for RdbWriter {
    fn buffer(&mut self) -> &mut Vec<u8> {
        &mut self.buffer
    }

    fn spill(&mut self) {
        if self.buffer.len() >= SPILL_BYTES {
            self.flush();
        }
    }

    #[inline]
    fn raw(&mut self, bytes: &[u8]) {
        if bytes.len() <= BUFFERED_STRING_MAX {
            return self.buffer.extend_from_slice(bytes);
        }
        for chunk in bytes.chunks(CHUNK_BYTES) {
            self.buffer.extend_from_slice(chunk);
            self.spill();
        }
    }

    fn compressed(&mut self, bytes: &[u8]) -> bool {
        if bytes.len() <= BUFFERED_STRING_MAX {
            return encode::compress_to(&mut self.buffer, &mut self.lzf, bytes);
        }
        encode::compress_chunks(self, bytes.len(), &|visit| bytes.chunks(CHUNK_BYTES).for_each(visit))
    }
}

impl RdbWriter {
    /// A writer of a file that goes to `sink`.
    pub fn new(mut options: RdbOptions, sink: Box<dyn ByteSink>) -> RdbWriter {
        let is_omitted = |(name, _): &mut (&str, Vec<u8>)| *name == FEATURES_FIELD && options.form != Form::Redis;
        for (_, features) in options.aux.extract_if(.., is_omitted) {
            log::warning(&format!(
                "The data use features that need rdb-dialect redis ({}): member expiries and blessings are omitted.",
                features.escape_ascii()
            ));
        }
        if !options.size.pinned.is_empty() {
            options.aux.push((pinned::AUX_FIELD, options.size.pinned.to_string().into_bytes()));
        }
        let buffer = Vec::with_capacity(SPILL_BYTES + SPILL_BYTES / 8);
        RdbWriter {
            options,
            sink,
            buffer,
            lzf: lzf::Compressor::default(),
            crc: 0,
            written: Arc::default(),
            failed: None,
            db: None,
            begun: false,
            template_hints: TemplateHints::default(),
            left_out: BTreeMap::new(),
            workers: None,
            pending: VecDeque::new(),
        }
    }

    /// Lets `workers` encode the pieces of a snapshot. Their buffers are charged to `ledger`.
    pub fn with_workers(mut self, workers: Option<Workers>, ledger: &Ledger) -> RdbWriter {
        self.workers = workers.map(|workers| (workers, ledger.clone()));
        self
    }

    fn flush(&mut self) {
        let buffer = std::mem::take(&mut self.buffer);
        self.write(&buffer);
        self.buffer = buffer;
        self.buffer.clear();
    }

    fn write(&mut self, bytes: &[u8]) {
        if self.options.checksum {
            self.crc = crc::crc64(self.crc, bytes);
        }
        if self.failed.is_none() && !bytes.is_empty() {
            self.written.fetch_add(bytes.len() as u64, Relaxed);
            self.failed = self.sink.write(bytes).err();
        }
    }

    fn outcome(&mut self) -> io::Result<()> {
        self.failed.take().map_or(Ok(()), Err)
    }

    fn begin(&mut self) {
        if std::mem::replace(&mut self.begun, true) {
            return;
        }
        let signature = self.options.signature();
        self.buffer.extend_from_slice(signature.as_bytes());
        for (name, value) in std::mem::take(&mut self.options.aux) {
            self.aux(name.as_bytes(), &value);
        }
        if !self.options.omits_module_types {
            indexes::write(self, &self.options.catalog.clone());
        }
        for (name, ranges) in std::mem::take(&mut self.options.arrivals) {
            self.buffer.push(opcode::ARRIVAL);
            encode::string(self, name.as_bytes(), Compression::None);
            encode::length(self, ranges.len() as u64);
            for slot in ranges.into_iter().flat_map(|range| [*range.start(), *range.end()]) {
                encode::length(self, slot as u64);
            }
        }
        for code in std::mem::take(&mut self.options.functions) {
            functions::write(self, &code);
        }
        // Create the file now, because encoding the first keys may take long.
        self.flush();
    }

    fn aux(&mut self, name: &[u8], value: &[u8]) {
        self.buffer.push(opcode::AUX);
        encode::string(self, name, Compression::None);
        encode::string(self, value, Compression::None);
    }

    fn select(&mut self, db: DbIndex) {
        if self.db == Some(db) {
            return;
        }
        self.buffer.push(opcode::SELECT_DB);
        encode::length(self, u64::from(db.0));
        if let Some(place) = self.options.size.dbs.iter().position(|(index, ..)| *index == db) {
            let (_, keys, expires) = self.options.size.dbs.remove(place);
            self.buffer.push(opcode::RESIZE_DB);
            encode::length(self, keys as u64);
            encode::length(self, expires as u64);
        }
        self.db = Some(db);
    }

    /// Passes a piece to the workers for encoding. Returns false if the caller must encode it: there are no workers,
    /// the piece spans databases or has a value that must be written in parts, or module types are being omitted.
    fn submit(&mut self, piece: &mut SnapshotPiece, options: KeyOptions) -> bool {
        let (Some((workers, ledger)), Some((db, bytes))) = (&self.workers, piece.db_and_bytes()) else { return false };
        if self.options.omits_module_types {
            return false;
        }
        let mut piece = piece.take();
        let mut charge = ledger.charge(Account::Snapshots, 0);
        self.pending.push_back(workers.submit(move || {
            // The compressor's buffers are about as large as the output.
            charge.add(2 * bytes);
            let mut out = Encoded { bytes: Vec::with_capacity(bytes), lzf: lzf::Compressor::default() };
            for (_, mut copy) in piece.iter_mut() {
                options.write(&mut out, &mut copy);
            }
            drop(out.lzf);
            charge.set(out.bytes.capacity());
            (db, out.bytes, charge)
        }));
        true
    }

    /// Writes the oldest pending pieces, until `count_max` are left.
    fn write_pending(&mut self, count_max: usize) -> io::Result<()> {
        while self.pending.len() > count_max
            && let (Some((workers, _)), Some(pending)) = (&self.workers, self.pending.pop_front())
        {
            let (db, bytes, _charge) = workers.join(pending)?;
            self.select(db);
            self.flush();
            self.write(&bytes);
        }
        self.outcome()
    }
}

impl KeyOptions {
    fn of(options: &RdbOptions) -> KeyOptions {
        let &RdbOptions { form, compression, fidelity, omits_module_types, access, policy, now, .. } = options;
        KeyOptions { form, compression, fidelity, omits_module_types, access, policy, now }
    }

    /// The type byte under which an entry is written.
    fn kind_of(&self, entry: EntryRef<'_>) -> u8 {
        /// The default of `proto-max-bulk-len`.
        const STRING_BYTES_MAX: u64 = 512 << 20;
        let fits_string = |bitmap: &Bitmap| bitmap.len_bytes() <= STRING_BYTES_MAX;
        if self.omits_module_types && native_bitmap::read(entry).is_some_and(fits_string) {
            return code::STRING;
        }
        encode::kind_of(entry, self.form)
    }

    fn write(&self, out: &mut impl Out, copy: &mut EntryCopy<'_>) {
        let entry = copy.entry();
        if let Some(at) = entry.expire_at() {
            out.buffer().push(opcode::EXPIRE_MS);
            out.buffer().extend_from_slice(&at.to_le_bytes());
        }
        match self.access {
            AccessNote::None => {}
            AccessNote::Idle => {
                out.buffer().push(opcode::IDLE);
                encode::length(out, lru::idle_ms(entry.lru(), self.now) / 1000);
            }
            AccessNote::Frequency => {
                let counter = lru::lfu_counter(entry.lru(), &self.policy, self.now);
                out.buffer().extend_from_slice(&[opcode::FREQUENCY, counter]);
            }
        }
        if entry.is_blessed() && self.form == Form::Redis {
            out.buffer().push(opcode::BLESSED);
        }
        let kind = self.kind_of(entry);
        out.buffer().push(kind);
        encode::string(out, entry.key(), self.compression);
        encode::value_of_copy(out, copy, kind, self.compression, self.fidelity);
        out.spill();
    }
}

impl PieceSink for RdbWriter {
    fn written_bytes(&self) -> Arc<AtomicU64> {
        self.written.clone()
    }

    fn piece(&mut self, piece: &mut SnapshotPiece, after_key: &mut dyn FnMut()) -> io::Result<()> {
        self.begin();
        if let Some(hint) = self.template_hints.before(piece.iter().map(|(_, entry)| entry)) {
            self.aux(TEMPLATE_HINT_FIELD, hint.as_bytes());
        }
        let options = KeyOptions::of(&self.options);
        let keys = piece.len();
        if self.submit(piece, options) {
            for _ in 0..keys {
                after_key();
            }
            return self.write_pending(self.workers.as_ref().map_or(0, |(workers, _)| workers.pending_max()));
        }
        self.write_pending(0)?;
        for (db, mut copy) in piece.iter_mut() {
            self.select(db);
            let is_optional =
                |entry: EntryRef<'_>| options.kind_of(entry) == code::MODULE_2 && entry.value_type() != Type::Json;
            if self.options.omits_module_types && is_optional(copy.entry()) {
                *self.left_out.entry(copy.entry().value_type().name()).or_default() += 1;
            } else {
                options.write(self, &mut copy);
            }
            after_key();
        }
        self.outcome()
    }

    fn create(&mut self) {
        self.begin();
        self.flush();
    }

    fn finish(&mut self) -> io::Result<u64> {
        self.begin();
        self.write_pending(0)?;
        for (name, count) in &self.left_out {
            log::unlimited_warning(&format!(
                "Omitted {count} keys of type {name}, which the target format does not support."
            ));
        }
        if !self.options.omits_module_types {
            indexes::write_dictionaries(self, &self.options.catalog.clone());
        }
        self.buffer.push(opcode::EOF);
        self.flush();
        let checksum = if self.options.checksum { self.crc } else { 0 };
        self.buffer.extend_from_slice(&checksum.to_le_bytes());
        self.flush();
        self.outcome()?;
        self.sink.commit()?;
        Ok(self.written.load(Relaxed))
    }

    fn abandon(&mut self) {
        self.sink.abandon();
    }
}
