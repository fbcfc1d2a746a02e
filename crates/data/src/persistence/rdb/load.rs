//! Decodes an RDB file key by key, in every version that Redis 2.8 to 8 and Valkey 7.2 to 9 write.

use std::io;

use crate::base::disk::reason;
use crate::base::{KeyHasher, PinnedDatabases, UnixMillis, log};
use crate::keyspace::lru::AccessNotes;
use crate::keyspace::{AccessPolicy, DbIndex, KeyspacePolicy, LoadedKey};
use crate::persistence::aof::CommandBatch;
use crate::persistence::pinned;
use crate::search::catalog::Catalog;
use crate::storage::template::{HintScope, TEMPLATE_HINT_FIELD, expect_templates};
use crate::types::module;

use super::build::{BuildLimits, Head};
use super::check::kind_name;
use super::decode::Decoder;
use super::reader::Reader;
use super::redis_8_12::{FEATURES_FIELD, VERSION_REDIS_8_12};
use super::{
    BadFormat, VERSION_MAX, VERSION_VALKEY, VERSION_VALKEY_MAX, code, commands, compressed, indexes,
    is_unknown_valkey_type, opcode,
};

/// The first version that ends in a checksum.
const VERSION_CHECKSUM: u32 = 5;

/// The maximum number of keys to preallocate for when the file size is unknown. Beyond that, tables grow on demand.
const PREALLOCATED_KEYS_MAX: u64 = 1 << 20;

/// The minimum size of a run of keys that is passed to a worker thread. A shorter run is not worth the overhead.
const PART_BYTES_MIN: usize = 2048;

/// Why a file was not loaded to its end.
#[derive(Debug)]
pub enum LoadError {
    /// The file cannot be read.
    Io(io::Error),
    /// The RDB signature is missing.
    Signature,
    /// The version is unknown.
    Version(u32),
    /// The checksum does not match.
    Checksum { expected: u64, got: u64 },
    /// The file needs more databases than there are.
    Databases(usize),
    /// The file holds a key twice.
    Duplicate { db: DbIndex, key: Vec<u8> },
    /// The file holds an unknown type byte.
    Kind(u8),
    /// The file holds a key of a module type, given by its 64-bit ID, that this server does not implement.
    Module { id: u64, key: Vec<u8> },
    /// The file holds a key of a type that Valkey added after 9.1.
    ValkeyType { kind: u8, key: Vec<u8> },
    /// The file is compressed as a whole with this unsupported codec.
    Codec(&'static str),
    /// The file is malformed.
    Format(BadFormat),
    /// A function library cannot be loaded, for this reason.
    Function(String),
    /// An append-only file cannot be loaded, for this reason.
    Aof(String),
    /// The file must not replace the current dataset, for this reason.
    Unwanted(String),
}

impl std::fmt::Display for LoadError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            LoadError::Io(error) => f.write_str(&reason(error)),
            LoadError::Signature => f.write_str("Wrong signature trying to load DB from file"),
            LoadError::Version(version) => write!(
                f,
                "Can't handle RDB format version {version}. Upgrade Russet, or try the file with 'rdb-version-check \
                 relaxed' (--relaxed for convert, check-rdb and migrate), which stops at the first unknown type"
            ),
            LoadError::Checksum { expected, got } => {
                write!(f, "Wrong RDB checksum expected: ({expected:x}) but got ({got:x}). RDB CRC error. Aborting now.")
            }
            LoadError::Databases(count) => write!(
                f,
                "FATAL: Data file was created with a Redis server configured to handle more than {count} databases. Exiting"
            ),
            LoadError::Duplicate { db, key } => {
                let key = key.escape_ascii().to_string();
                let key = log::user_data(&key);
                write!(f, "Internal error in RDB reading: RDB has duplicated key '{key}' in DB {}", db.0)
            }
            LoadError::Aof(why) | LoadError::Function(why) | LoadError::Unwanted(why) => f.write_str(why),
            LoadError::Module { id, key } => write!(
                f,
                "Key '{}' has the module type '{}' (encoding version {}), which this server does not support",
                log::user_data(&key.escape_ascii().to_string()),
                module::name_of(*id),
                module::version_of(*id)
            ),
            LoadError::ValkeyType { kind, key } => write!(
                f,
                "Key '{}' has a newer type of Valkey (RDB type {kind}), which this server does not support",
                log::user_data(&key.escape_ascii().to_string())
            ),
            LoadError::Codec(codec) => {
                write!(f, "Can't handle an RDB file compressed with {codec}; save it again with 'rdbcompression yes'")
            }
            LoadError::Kind(kind) => write!(f, "Unknown RDB object type {kind}"),
            LoadError::Format(bad) => write!(f, "Internal error in RDB reading: integrity check failed: {bad}"),
        }
    }
}

impl LoadError {
    /// Does the file need a feature or setting that this server lacks? Another copy of it would fail in the same way.
    pub fn is_unsupported(&self) -> bool {
        use LoadError::{Codec, Databases, Function, Kind, Module, ValkeyType, Version};
        matches!(self, Version(_) | Databases(_) | Kind(_) | Module { .. } | ValkeyType { .. } | Codec(_) | Function(_))
    }
}

impl From<BadFormat> for LoadError {
    fn from(bad: BadFormat) -> LoadError {
        LoadError::Format(bad)
    }
}

/// How a file is read.
#[derive(Clone, Copy, Debug)]
pub struct LoadOptions {
    /// The limits of the compact encodings.
    pub limits: BuildLimits,
    /// The keyspace's hasher.
    pub hasher: KeyHasher,
    /// How many databases there are.
    pub databases: usize,
    /// Keys that expired before this time are skipped. A master without replicas sets this. A replica loads such keys,
    /// and waits for its master to delete them. Expired hash fields are always loaded, and are then due for deletion.
    pub drop_before: Option<i64>,
    /// Is the checksum verified? (rdbchecksum)
    pub checksum: bool,
    /// Whether to attempt to load files of unknown RDB versions (`rdb-version-check`).
    pub any_version: bool,
    /// The access tracking settings of the eviction policy.
    pub policy: KeyspacePolicy,
    /// Are LFU counters kept regardless of the policy, so that they can be written back unchanged?
    pub keeps_all_notes: bool,
    /// Which of the file's hash templates are created at their first hash.
    pub template_hints: HintScope,
    /// The time of loading.
    pub now: UnixMillis,
}

/// The name of the AUX field that a replica writes if its replication stream originates from Redis 8.
pub const REDIS_8_STREAM: &str = "repl-stream-redis-8";
/// The name of the AUX field that a replica writes if it replays its stream with the results of Redis 8.12. Russet 0.9
/// never does that, although it may write `REDIS_8_STREAM`.
pub const REDIS_STREAM: &str = "repl-stream-redis";

/// The statistics and metadata of a loaded file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LoadReport {
    /// Keys that were created.
    pub keys_loaded: u64,
    /// The number of expired keys. They were skipped, or were loaded to be deleted if the deletion must be propagated
    /// to replicas.
    pub keys_expired: u64,
    /// Empty collections that were skipped.
    pub empty_keys_skipped: u64,
    /// Did the file record idle times?
    pub(crate) notes_idle: bool,
    /// Did the file record access frequencies?
    pub(crate) notes_frequency: bool,
    /// Whether the file ends in a checksum. None until the end is read, and for RDB versions without checksums.
    pub(crate) has_checksum: Option<bool>,
    /// AUX fields in file order.
    pub aux: Vec<(Vec<u8>, Vec<u8>)>,
    /// The `cluster-pinned-databases` with which the keys were written.
    pub pinned: PinnedDatabases,
    /// The version in the header.
    pub(crate) version: u32,
    /// Bytes read.
    pub bytes: u64,
}

impl LoadReport {
    /// Whether the file has an AUX field of this name.
    pub fn has_aux(&self, name: &str) -> bool {
        self.aux.iter().any(|(field, _)| field == name.as_bytes())
    }

    /// Whether the file's metadata shows that Redis 8.12 or later wrote it.
    pub fn is_from_redis_8_12(&self) -> bool {
        self.version >= u32::from(VERSION_REDIS_8_12) && self.has_aux("redis-ver") && !self.has_aux(FEATURES_FIELD)
    }

    /// Whether the file's metadata shows that a Redis older than version 8 wrote it.
    pub fn predates_redis_8(&self) -> bool {
        self.aux.iter().any(|(name, version)| name == b"redis-ver" && matches!(version[..], [..b'8', b'.', ..]))
    }
}

/// An item of an RDB file.
pub enum Item {
    /// The expected number of keys in a database.
    Room(DbIndex, usize),
    /// A key.
    Key(LoadedKey),
    /// The code of a function library.
    Function(Vec<u8>),
    /// The definitions of the search indexes. A later item replaces an earlier one.
    Catalog(Catalog),
    /// Slots that the file's writer was importing: the migration's name, and the first and last slot of each range.
    Arrival(Vec<u8>, Vec<(u64, u64)>),
    /// An AUX field. Yielded only if `tell_all` was called.
    Aux(Vec<u8>, Vec<u8>),
    /// The database of the keys that follow. Yielded only if `tell_all` was called.
    Selected(DbIndex),
}

/// The part of the RDB file that is being read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Doing {
    Start,
    ReadType,
    ReadExpire,
    ReadLength,
    ReadAux,
    ReadModuleAux,
    ReadFunctions,
    ReadKey,
    ReadValue,
    CheckSum,
}

impl Doing {
    /// The name that redis-check-rdb prints.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Doing::Start => "start",
            Doing::ReadType => "read-type",
            Doing::ReadExpire => "read-expire",
            Doing::ReadLength => "read-len",
            Doing::ReadAux => "read-aux",
            Doing::ReadModuleAux => "read-module-aux",
            Doing::ReadFunctions => "read-functions",
            Doing::ReadKey => "read-key",
            Doing::ReadValue => "read-object-value",
            Doing::CheckSum => "check-sum",
        }
    }
}

/// The metadata that precedes a key.
#[derive(Clone, Copy, Default)]
struct Notes {
    expire: Option<i64>,
    access: AccessNotes,
    is_blessed: bool,
}

/// Reads one file.
pub struct RdbLoader<'a> {
    reader: Reader<'a>,
    options: LoadOptions,
    decoder: Decoder,
    db: DbIndex,
    notes: Notes,
    /// The number of keys for which tables have been preallocated so far.
    preallocated_keys: u64,
    key: Vec<u8>,
    begun: bool,
    is_valkey: bool,
    has_selected: bool,
    /// Whether the caller asks for `command` after each `Item::Selected`. Otherwise a command is an error.
    pub(crate) yields_commands: bool,
    /// A write that must be applied before the following keys.
    pub(crate) command: Option<CommandBatch>,
    /// Whether replicas may partially resync from the file's replication history. They still hold the expired keys, so
    /// their deletions must be propagated.
    has_replicas: bool,
    /// The catalog as far as it has been read.
    catalog: Catalog,
    /// The values of `indexes::VECTOR_FIELD`, which precede the definitions.
    vector_options: Vec<Vec<u8>>,
    report: LoadReport,
    yields_metadata: bool,
    doing: Doing,
    /// The type byte of the current value; initially that of a string.
    kind: Option<u8>,
    /// The file offset before which `split_off` is not attempted, because it would find no keys to split off.
    unsplit_until: u64,
}

impl<'a> RdbLoader<'a> {
    /// Creates a loader that reads from `reader`.
    pub fn new(reader: Reader<'a>, options: LoadOptions) -> RdbLoader<'a> {
        RdbLoader {
            reader,
            options,
            decoder: Decoder::new(options.limits),
            db: DbIndex(0),
            notes: Notes::default(),
            preallocated_keys: 0,
            key: Vec::new(),
            begun: false,
            is_valkey: false,
            has_selected: false,
            yields_commands: false,
            command: None,
            has_replicas: false,
            catalog: Catalog::default(),
            vector_options: Vec::new(),
            report: LoadReport::default(),
            yields_metadata: false,
            doing: Doing::Start,
            kind: Some(code::STRING),
            unsplit_until: 0,
        }
    }

    /// The statistics and metadata collected so far.
    pub fn report(&self) -> LoadReport {
        LoadReport { bytes: self.reader.offset(), ..self.report.clone() }
    }

    /// The key hasher of the destination tables.
    pub(crate) fn hasher(&self) -> KeyHasher {
        self.options.hasher
    }

    /// The databases that the file's writer had pinned. Known before the first key.
    pub fn pinned_databases(&self) -> PinnedDatabases {
        self.report.pinned
    }

    /// The current file offset.
    pub fn offset(&self) -> u64 {
        self.reader.file_offset()
    }

    /// The memory usage of the server that wrote the file, once its `used-mem` field is read.
    pub(crate) fn used_mem(&self) -> Option<u64> {
        let (_, value) = self.report.aux.iter().find(|(name, _)| name == b"used-mem")?;
        std::str::from_utf8(value).ok()?.parse().ok()
    }

    /// Also yields AUX fields and database selections as items.
    pub fn tell_all(&mut self) {
        self.yields_metadata = true;
        self.yields_commands = true;
    }

    /// The part of the file that is being read, or in which loading failed.
    pub(crate) fn doing(&self) -> Doing {
        self.doing
    }

    /// The key whose value was being read when loading failed.
    pub(crate) fn key_in_hand(&self) -> Option<&[u8]> {
        (self.doing == Doing::ReadValue).then_some(&self.key)
    }

    /// The type byte of the value that was being read when loading failed.
    pub(crate) fn kind_in_hand(&self) -> Option<u8> {
        self.kind
    }

    /// Was all input consumed?
    pub fn is_at_end(&mut self) -> bool {
        self.reader.is_at_end()
    }

    /// Returns the reader after the end of the RDB data, for reading the commands that follow an RDB preamble.
    pub(crate) fn into_reader(self) -> Reader<'a> {
        self.reader
    }

    /// The next item; None at the end.
    ///
    /// # Errors
    /// Why the rest cannot be loaded.
    pub fn next_item(&mut self) -> Result<Option<Item>, LoadError> {
        let result = if self.begun { Ok(()) } else { self.header() };
        let result = result.and_then(|()| self.scan());
        match (result, self.reader.take_failure()) {
            (Err(_), Some(failure)) => Err(LoadError::Io(failure)),
            (result, _) => result,
        }
    }

    /// Moves the next buffered keys to a separate loader, which another thread can run. Returns None if too few are
    /// buffered. Pass that loader's report to `add_counts` afterwards.
    pub(crate) fn split_off(&mut self, keys_max: usize, bytes_max: usize) -> Option<RdbLoader<'static>> {
        let Notes { expire: None, access: AccessNotes { idle_seconds: None, frequency: None }, is_blessed: false } =
            self.notes
        else {
            return None;
        };
        if !self.begun || self.reader.offset() < self.unsplit_until {
            return None;
        }
        let mut ahead = self.reader.lookahead();
        let mut len = 0;
        let mut bytes = 0usize;
        for _ in 0..keys_max {
            let Some(more) = super::skip::key(&mut ahead) else { break };
            if bytes >= bytes_max {
                break;
            }
            len = ahead.offset() as usize;
            bytes = bytes.saturating_add(more);
        }
        drop(ahead);
        if len < PART_BYTES_MIN {
            self.unsplit_until = self.reader.offset() + len as u64;
            return None;
        }
        // The new loader reads no header, so its version is zero and it expects no checksum after the EOF opcode.
        let part = RdbLoader::new(self.reader.split_off(len, opcode::EOF), self.options);
        Some(RdbLoader { begun: true, db: self.db, has_replicas: self.has_replicas, ..part })
    }

    /// Adds the report of a loader that `split_off` returned.
    pub(crate) fn add_counts(&mut self, part: &LoadReport) {
        let report = &mut self.report;
        report.keys_loaded += part.keys_loaded;
        report.keys_expired += part.keys_expired;
        report.empty_keys_skipped += part.empty_keys_skipped;
        report.notes_idle |= part.notes_idle;
        report.notes_frequency |= part.notes_frequency;
    }

    fn header(&mut self) -> Result<(), LoadError> {
        self.begun = true;
        if self.reader.skip_prefix(compressed::MAGIC) {
            let codec = compressed::check_envelope(self.reader.array()?).map_err(LoadError::Codec)?;
            self.reader.enter_frame(codec);
        }
        let mut signature = [0; 9];
        let Ok(bytes) = self.reader.take(9) else { return Err(LoadError::Signature) };
        signature.copy_from_slice(bytes);
        let (digits, known) = match (signature.strip_prefix(b"REDIS"), signature.strip_prefix(b"VALKEY")) {
            (Some(digits), _) => (digits, 1..=u32::from(VERSION_MAX)),
            (_, Some(digits)) => (digits, u32::from(VERSION_VALKEY)..=u32::from(VERSION_VALKEY_MAX)),
            _ => return Err(LoadError::Signature),
        };
        let version = std::str::from_utf8(digits).ok().and_then(|digits| digits.parse().ok()).unwrap_or(0);
        if !known.contains(&version) && !self.options.any_version {
            return Err(LoadError::Version(version));
        }
        self.report.version = version;
        self.is_valkey = signature.starts_with(b"VALKEY");
        // A command between the keys may still extend the life of an expired key.
        self.has_replicas = self.is_valkey && version > u32::from(VERSION_VALKEY);
        Ok(())
    }

    fn scan(&mut self) -> Result<Option<Item>, LoadError> {
        loop {
            self.doing = Doing::ReadType;
            let [kind] = self.reader.array()?;
            match kind {
                opcode::EXPIRE_MS => {
                    self.doing = Doing::ReadExpire;
                    self.notes.expire = Some(i64::from_le_bytes(self.reader.array()?));
                }
                opcode::EXPIRE_S => {
                    self.doing = Doing::ReadExpire;
                    let seconds = i32::from_le_bytes(self.reader.array()?);
                    self.notes.expire = Some(i64::from(seconds) * 1000);
                }
                opcode::IDLE => {
                    let seconds = self.reader.number()?;
                    self.notes.access.idle_seconds = Some(seconds);
                    self.report.notes_idle = true;
                }
                opcode::FREQUENCY => {
                    let [counter] = self.reader.array()?;
                    self.notes.access.frequency = Some(counter);
                    self.report.notes_frequency = true;
                }
                opcode::SELECT_DB => {
                    self.doing = Doing::ReadLength;
                    let number = self.reader.number()?;
                    if number >= self.options.databases as u64 {
                        return Err(LoadError::Databases(self.options.databases));
                    }
                    self.db = DbIndex(number as u16);
                    self.has_selected = true;
                    if self.yields_metadata {
                        return Ok(Some(Item::Selected(self.db)));
                    }
                }
                opcode::RESIZE_DB => {
                    self.doing = Doing::ReadLength;
                    // Each key takes at least four bytes of the file, which bounds each size hint and their sum.
                    let possible = match self.reader.left() {
                        u64::MAX => PREALLOCATED_KEYS_MAX,
                        left => self.reader.offset().saturating_add(left) / 4,
                    };
                    let keys = self.reader.number()?.min(possible - self.preallocated_keys);
                    self.preallocated_keys += keys;
                    self.reader.number()?;
                    return Ok(Some(Item::Room(self.db, keys as usize)));
                }
                opcode::SLOT_INFO => {
                    for _ in 0..3 {
                        self.reader.number()?;
                    }
                }
                opcode::BLESSED if !self.is_valkey => self.notes.is_blessed = true,
                opcode::COMMAND if self.is_valkey && self.yields_commands => {
                    self.command = Some(commands::read(&mut self.reader, self.db)?);
                    return Ok(Some(Item::Selected(self.db)));
                }
                opcode::HASH_TEMPLATE if !self.is_valkey => {
                    self.doing = Doing::ReadLength;
                    self.decoder.template(&mut self.reader)?;
                }
                // In a file of Redis, this byte precedes a module's metadata of a key.
                opcode::ARRIVAL if self.is_valkey || !self.has_selected => {
                    self.doing = Doing::ReadLength;
                    let name = self.reader.string()?;
                    let count = self.reader.number()?;
                    let mut ranges = Vec::new();
                    for _ in 0..count {
                        ranges.push((self.reader.number()?, self.reader.number()?));
                    }
                    return Ok(Some(Item::Arrival(name, ranges)));
                }
                opcode::AUX => {
                    self.doing = Doing::ReadAux;
                    let name = self.reader.string()?;
                    let value = self.reader.string()?;
                    if self.yields_metadata {
                        return Ok(Some(Item::Aux(name, value)));
                    }
                    if name == pinned::AUX_FIELD.as_bytes() {
                        self.report.pinned = PinnedDatabases::parse(&value)
                            .ok_or_else(|| self.reader.bad("an invalid list of pinned databases"))?;
                    }
                    if name == indexes::VERSION_FIELD {
                        self.catalog.version = String::from_utf8_lossy(&value).parse().unwrap_or(0);
                        return Ok(Some(Item::Catalog(self.catalog.clone())));
                    }
                    if name == indexes::VECTOR_FIELD {
                        self.vector_options.push(value);
                        continue;
                    }
                    self.note_aux(name, value);
                }
                opcode::MODULE_AUX => {
                    self.doing = Doing::ReadModuleAux;
                    if let Some(catalog) = self.module_aux()? {
                        return Ok(Some(Item::Catalog(catalog)));
                    }
                }
                opcode::FUNCTION => {
                    self.doing = Doing::ReadFunctions;
                    let code = self.reader.string()?;
                    return Ok(Some(Item::Function(code)));
                }
                opcode::FUNCTION_OLD => {
                    self.doing = Doing::ReadFunctions;
                    return Err(self
                        .reader
                        .bad("a function in the unsupported format of a Redis 7.0 release candidate")
                        .into());
                }
                opcode::EOF => {
                    self.doing = Doing::CheckSum;
                    self.verify_checksum()?;
                    return Ok(None);
                }
                8 | 36..=opcode::ARRIVAL => return Err(LoadError::Kind(kind)),
                _ => {
                    if let Some(key) = self.key(kind)? {
                        return Ok(Some(Item::Key(key)));
                    }
                }
            }
        }
    }

    fn note_aux(&mut self, name: Vec<u8>, value: Vec<u8>) {
        let text = String::from_utf8_lossy(&value);
        match name.as_slice() {
            b"redis-ver" | b"valkey-ver" => log::notice(&format!("Loading RDB produced by version {text}")),
            b"ctime" => {
                let now = self.options.now.seconds();
                let age = now.saturating_sub(text.parse().unwrap_or(now));
                log::notice(&format!("RDB age {} seconds", age.max(0)));
            }
            TEMPLATE_HINT_FIELD => {
                expect_templates(&text, self.options.template_hints, self.options.limits.seed());
                return;
            }
            b"used-mem" => {
                let bytes: f64 = text.parse().unwrap_or(0.0);
                log::notice(&format!("RDB memory usage when created {:.2} Mb", bytes / 1024.0 / 1024.0));
            }
            _ => {}
        }
        self.has_replicas |= name == b"repl-id";
        self.report.aux.push((name, value));
    }

    /// Reads a module's AUX record. Only index definitions and dictionaries are kept.
    fn module_aux(&mut self) -> Result<Option<Catalog>, LoadError> {
        let id = self.reader.number()?;
        if indexes::is_known(id) {
            self.catalog = indexes::read(&mut self.reader, id, self.catalog.version)?;
            for record in self.vector_options.drain(..) {
                self.catalog.restore_vector_options(&record);
            }
            return Ok(Some(self.catalog.clone()));
        }
        if indexes::is_dictionaries(id) {
            indexes::read_dictionaries(&mut self.reader, &mut self.catalog)?;
            return Ok(self.catalog.has_dictionaries().then(|| self.catalog.clone()));
        }
        log::notice(&format!("Skipping AUX data of the unsupported module type '{}'", module::name_of(id)));
        super::module::read_aux(&mut self.reader, drop)?;
        Ok(None)
    }

    /// Reads a key and its value, whose type byte is `kind`. Returns None if the key is skipped because it has expired
    /// or is an empty collection.
    fn key(&mut self, kind: u8) -> Result<Option<LoadedKey>, LoadError> {
        let Notes { expire, access, is_blessed } = std::mem::take(&mut self.notes);
        self.doing = Doing::ReadKey;
        self.kind = Some(kind);
        self.key.clear();
        self.reader.string_to(&mut self.key)?;
        if self.key.len() > crate::storage::KEY_BYTES_MAX {
            return Err(self.reader.bad("a key of 4 GiB or more").into());
        }
        self.doing = Doing::ReadValue;
        if kind == code::MODULE_2
            && let Some(id) = self.reader.peek_wide_number().filter(|id| !super::module::is_known(*id))
        {
            return Err(LoadError::Module { id, key: self.key.clone() });
        }
        if self.is_valkey && is_unknown_valkey_type(kind, self.report.version) {
            return Err(LoadError::ValkeyType { kind, key: self.key.clone() });
        }
        // Elsewhere, this byte stands for a hash of a release candidate of Redis.
        if kind == code::PATH_HASH && self.report.version <= u32::from(VERSION_VALKEY) {
            return Err(self.reader.bad("unsupported value type").into());
        }
        let mut policy = self.options.policy;
        if self.options.keeps_all_notes && access.frequency.is_some() {
            policy.access = AccessPolicy::Lfu;
        }
        let lru = access.bits(&policy, self.options.now);
        let head = Head { key: &self.key, expire, lru };
        let entry = self.decoder.value(&mut self.reader, kind, head);
        let entry = entry.inspect_err(|_| {
            if !self.yields_metadata {
                let key = self.key.escape_ascii().to_string();
                let kind = kind_name(kind);
                log::warning(&format!("Reading key '{}' of type {kind}: integrity check failed", log::user_data(&key)));
            }
        })?;
        self.kind = None;
        let Some(mut entry) = entry else {
            let key = self.key.escape_ascii().to_string();
            log::notice(&format!("rdbLoadObject skipping empty key: {}", log::user_data(&key)));
            self.report.empty_keys_skipped += 1;
            return Ok(None);
        };
        if expire.is_some_and(|at| self.options.drop_before.is_some_and(|now| at < now)) {
            self.report.keys_expired += 1;
            if !self.has_replicas {
                return Ok(None);
            }
        } else {
            self.report.keys_loaded += 1;
        }
        entry.edit().set_blessed(is_blessed);
        Ok(Some(LoadedKey::new(self.db, self.options.hasher.hash(&self.key), entry)))
    }

    fn verify_checksum(&mut self) -> Result<(), LoadError> {
        if self.report.version < VERSION_CHECKSUM {
            self.reader.leave_frame()?;
            return Ok(());
        }
        let got = self.reader.checksum();
        let expected = u64::from_le_bytes(self.reader.array()?);
        if self.reader.leave_frame()? {
            return Ok(());
        }
        // Zero means that the file was written without a checksum.
        self.report.has_checksum = Some(expected != 0);
        if self.options.checksum && expected != 0 && expected != got {
            return Err(LoadError::Checksum { expected, got });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::persistence::convert;

    fn loader(bytes: &[u8]) -> RdbLoader<'_> {
        let options = convert::load_options(crate::base::HashSeed::new(1), 16, UnixMillis(1_700_000_000_000));
        RdbLoader::new(Reader::of_bytes(bytes), options)
    }

    #[test]
    fn preallocation_is_bounded_by_the_file_size() {
        let resize = [&[opcode::RESIZE_DB, 0x81][..], &[0x7f; 8], &[0]].concat();
        let bytes = [&b"REDIS0011"[..], &resize.repeat(1000), &[opcode::EOF], &[0; 8]].concat();
        let mut loader = loader(&bytes);
        let mut room = 0;
        while let Some(item) = loader.next_item().expect("a whole file") {
            room += if let Item::Room(_, keys) = item { keys } else { 0 };
        }
        assert!((1..=bytes.len() / 4).contains(&room), "room for {room} keys");
    }

    #[test]
    fn preallocation_is_bounded_for_a_stream_of_unknown_length() {
        let resize = [&[opcode::RESIZE_DB, 0x81][..], &[0x7f; 8], &[0]].concat();
        let bytes = [&b"REDIS0011"[..], &resize.repeat(3), &[opcode::EOF], &[0; 8]].concat();
        let options = convert::load_options(crate::base::HashSeed::new(1), 16, UnixMillis(1_700_000_000_000));
        let mut loader = RdbLoader::new(Reader::of_stream(Box::new(std::io::Cursor::new(bytes)), None), options);
        let mut room = 0;
        while let Some(item) = loader.next_item().expect("a whole file") {
            room += if let Item::Room(_, keys) = item { keys as u64 } else { 0 };
        }
        assert_eq!(room, PREALLOCATED_KEYS_MAX);
    }

    #[test]
    fn extreme_creation_times_are_accepted() {
        for ctime in [i64::MIN, -1, i64::MAX] {
            let text = ctime.to_string();
            let aux = [&[opcode::AUX, 5][..], b"ctime", &[text.len() as u8], text.as_bytes()].concat();
            let bytes = [&b"REDIS0011"[..], &aux, &[opcode::EOF], &[0; 8]].concat();
            assert!(matches!(loader(&bytes).next_item(), Ok(None)), "{ctime}");
        }
    }
}
