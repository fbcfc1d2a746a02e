//! DUMP and RESTORE: serializing and deserializing a value.

use std::collections::BTreeMap;

use std::rc::Rc;

use crate::base::log;
use crate::config::RdbVersionCheck;
use crate::keyspace::lru::AccessNotes;
use crate::keyspace::{Notify, restored_bits};
use crate::persistence::rdb::encode::dump_for_redis_7_0;
use crate::persistence::rdb::{
    BuildLimits, Head, VERSION_VALKEY, code, decode, encode, is_intact_payload, is_newer_payload, module, sliced_dump,
    version_of,
};
use crate::replication::Feature;
use crate::resp::{CommandError, TEMPLATE_RESTORE};
use crate::spec::*;
use crate::state::context::{self, Args};
use crate::state::{
    Command, CommandResult, DataContext, Handler, Header, Outcome, SLICED_ELEMENTS_MIN, SlicedReply, Step,
};
use crate::storage::{EntryRef, Object, OwnedEntry, TOO_LARGE, Type, Value};
use crate::types::hash::{HashRef, next_field_expiry};
use crate::types::import_template;
use crate::types::sketch::has_sized_cells;

use super::array::ARRAYS;
use super::bitmap::NATIVE_BITMAPS;
use super::path_hash::PATH_HASHES;
use super::sketch::MemoryLimit;
use super::sketch::count_min::CELL_SIZES;
use super::subkey_expiry::{FIELD_EXPIRY, MEMBER_EXPIRY};
use super::vectors::VECTOR_SETS;

/// The commands of this family.
pub(crate) const COMMANDS: &[Command] = &[DUMP, RESTORE, RESTORE_ASKING];

const DUMP: Command = Command {
    info: CommandInfo {
        name: "dump",
        arity: Arity::Exactly(2),
        since: "2.6.0",
        group: Group::Generic,
        complexity: "O(1) to find the key, O(N) to serialize its value",
        summary: "Serializes a value in the format of RDB files.",
        flags: Flags::READONLY,
        categories: Categories::KEYSPACE,
        keys: &[KeySpec::first(KeyFlags::RO.or(KeyFlags::ACCESS))],
        arguments: &[key("key", 0)],
        tips: &["nondeterministic_output"],
        ..INFO
    },
    handler: Handler::Data(dump),
};

const RESTORE: Command = Command {
    info: CommandInfo {
        name: "restore",
        arity: Arity::AtLeast(4),
        since: "2.6.0",
        group: Group::Generic,
        complexity: "O(1) to create the key, O(N) to deserialize its value",
        summary: "Creates a key from a value serialized by DUMP.",
        flags: Flags::DENYOOM.or(Flags::WRITE),
        categories: Categories::DANGEROUS.or(Categories::KEYSPACE),
        keys: &[KeySpec::first(KeyFlags::OW.or(KeyFlags::UPDATE))],
        arguments: &[
            key("key", 0),
            integer("ttl"),
            string("serialized-value"),
            token("replace", "REPLACE").optional().since("3.0.0"),
            token("absttl", "ABSTTL").optional().since("5.0.0"),
            integer("seconds").token("IDLETIME").optional().since("5.0.0"),
            integer("frequency").token("FREQ").optional().since("5.0.0"),
        ],
        ..INFO
    },
    handler: Handler::Data(restore),
};

const RESTORE_ASKING: Command = Command {
    info: CommandInfo {
        name: "restore-asking",
        arity: Arity::AtLeast(4),
        since: "3.0.0",
        group: Group::Server,
        complexity: "O(1) to create the key, O(N) to deserialize its value",
        summary: "Creates a key from a value serialized by DUMP, while its slot is being imported.",
        flags: Flags::ASKING.or(Flags::DENYOOM).or(Flags::WRITE),
        categories: Categories::DANGEROUS.or(Categories::KEYSPACE),
        keys: &[KeySpec::first(KeyFlags::OW.or(KeyFlags::UPDATE))],
        arguments: &[
            key("key", 0),
            integer("ttl"),
            string("serialized-value"),
            token("replace", "REPLACE").optional().since("3.0.0"),
            token("absttl", "ABSTTL").optional().since("5.0.0"),
            integer("seconds").token("IDLETIME").optional().since("5.0.0"),
            integer("frequency").token("FREQ").optional().since("5.0.0"),
        ],
        is_internal: true,
        ..INFO
    },
    handler: Handler::Data(restore),
};

fn dump(cx: &mut DataContext<'_>) -> CommandResult {
    match cx.db.lookup_read(cx.argv[1]) {
        Some(entry) => {
            if let Value::Object(object) = entry.value()
                && is_large(object)
                && let Some(sliced) = dump_sliced(entry)
            {
                return Ok(sliced);
            }
            cx.reply.bulk(&encode::dump(entry));
        }
        None => cx.reply.null(),
    }
    Ok(Outcome::Done)
}

/// Whether the value has enough elements to be serialized in slices.
fn is_large(object: &Object) -> bool {
    let elements = match object {
        Object::Blob(_) => 1,
        Object::List(list) => list.len(),
        Object::Dict(dict) => dict.len(),
        Object::Zset(zset) => zset.len() as usize,
        Object::Stream(stream) => stream.len() as usize,
        Object::Array(array) => array.count() as usize,
        Object::Module(value) => value.free_effort(),
    };
    elements >= SLICED_ELEMENTS_MIN
}

/// Starts a DUMP reply that is serialized in slices, from a snapshot of `entry`. None if the encoder's stack cannot be
/// allocated.
#[cold]
fn dump_sliced(entry: EntryRef<'_>) -> Option<Outcome> {
    let snapshot = Rc::new(OwnedEntry::snapshot_of(entry));
    let mut chunks = sliced_dump::chunks(snapshot.clone()).ok()?;
    let mut len = 0;
    Some(SlicedReply::outcome(Some(snapshot), move |_, reply| {
        let Some(chunk) = chunks.next() else {
            reply.raw(b"\r\n");
            return Step::Done(Header::Bulk(len));
        };
        reply.raw(&chunk);
        len += chunk.len();
        Step::Counting { memory_bytes: 0 }
    }))
}

/// The options of RESTORE.
#[derive(Default)]
struct Options {
    replace: bool,
    absolute: bool,
    access: AccessNotes,
}

impl Options {
    fn parse(argv: &[&[u8]]) -> Result<Options, CommandError> {
        let mut options = Options::default();
        let mut args = Args::new(argv, 4);
        while args.left() > 0 {
            if args.take_word("REPLACE") {
                options.replace = true;
            } else if args.take_word("ABSTTL") {
                options.absolute = true;
            } else if args.left() >= 2 && options.access.frequency.is_none() && args.take_word("IDLETIME") {
                let seconds = u64::try_from(args.integer()?);
                let refusal = || CommandError::err("Invalid IDLETIME value, must be >= 0");
                options.access.idle_seconds = Some(seconds.map_err(|_| refusal())?);
            } else if args.left() >= 2 && options.access.idle_seconds.is_none() && args.take_word("FREQ") {
                let frequency = u8::try_from(args.integer()?);
                let refusal = || CommandError::err("Invalid FREQ value, must be >= 0 and <= 255");
                options.access.frequency = Some(frequency.map_err(|_| refusal())?);
            } else {
                return Err(CommandError::Syntax);
            }
        }
        Ok(options)
    }
}

/// The feature that a replica needs in order to restore a value.
#[derive(Clone, Copy)]
struct ValueFeature {
    feature: Feature,
    /// The name of the feature in the error for an older replica.
    subject: &'static str,
}

fn feature_of_value(entry: EntryRef<'_>) -> Option<ValueFeature> {
    if matches!(entry.value_type(), Type::TimeSeries | Type::Suggestions) {
        return Some(ValueFeature {
            feature: Feature::TimeSeriesOrSuggestions,
            subject: "Time series and suggestions",
        });
    }
    if entry.value_type() == Type::Set && next_field_expiry(entry).is_some() {
        return Some(ValueFeature { feature: Feature::MemberExpiry, subject: MEMBER_EXPIRY });
    }
    if has_expiring_fields(entry) {
        return Some(ValueFeature { feature: Feature::FieldExpiry, subject: FIELD_EXPIRY });
    }
    if entry.value_type() == Type::Array {
        return Some(ValueFeature { feature: Feature::Arrays, subject: ARRAYS });
    }
    if entry.value_type() == Type::Bitmap {
        return Some(ValueFeature { feature: Feature::Bitmaps, subject: NATIVE_BITMAPS });
    }
    if entry.value_type() == Type::PathHash {
        return Some(ValueFeature { feature: Feature::PathHashes, subject: PATH_HASHES });
    }
    if entry.value_type() == Type::VectorSet {
        return Some(ValueFeature { feature: Feature::VectorSets, subject: VECTOR_SETS });
    }
    if let Value::Object(Object::Module(value)) = entry.value()
        && has_sized_cells(&**value)
    {
        return Some(ValueFeature { feature: Feature::CountMinCellSize, subject: CELL_SIZES });
    }
    None
}

fn has_expiring_fields(entry: EntryRef<'_>) -> bool {
    entry.value_type() == Type::Hash && next_field_expiry(entry).is_some()
}

/// The feature that a replica needs in order to read a payload. None if Redis 7.0 reads it.
fn feature_of_payload(payload: &[u8]) -> Option<Feature> {
    let kind = *payload.first()?;
    let footer = payload.last_chunk::<10>()?;
    let version = u16::from_le_bytes([footer[0], footer[1]]);
    // Redis has another meaning for this type byte.
    if kind == code::HASH_2 || version >= VERSION_VALKEY {
        return Some(Feature::ValkeyPayload);
    }
    match version.max(version_of(kind)) {
        ..=10 => None,
        11 => Some(Feature::Payload11),
        12 => Some(Feature::Payload12),
        13..=15 => Some(Feature::Payload15),
        16.. => Some(Feature::Payload17),
    }
}

/// How RESTORE propagates its value. A replica may accept the value, but not the client's payload.
#[derive(Default)]
struct Propagated {
    /// The payload that replaces the client's.
    payload: Option<Vec<u8>>,
    /// The expiring fields of a hash by time, if `payload` omits the times: Redis and Valkey share no format for those.
    field_expiries: BTreeMap<i64, Vec<Vec<u8>>>,
    /// The feature that a replica needs in order to read the propagated payload.
    feature: Option<Feature>,
}

impl Propagated {
    fn choose(cx: &mut DataContext<'_>, payload: &[u8], entry: EntryRef<'_>) -> Result<Propagated, CommandError> {
        let feature = feature_of_payload(payload);
        let mut propagated = Propagated { feature, ..Propagated::default() };
        if feature.is_some_and(|feature| cx.has_replica_without(feature)) {
            let older = if has_expiring_fields(entry) {
                for field in HashRef::of(entry).into_iter().flat_map(|hash| hash.iter()) {
                    let Some(at) = field.expire_at else { continue };
                    let name = field.name.as_bytes(&mut itoa::Buffer::new()).to_vec();
                    propagated.field_expiries.entry(at).or_default().push(name);
                }
                dump_for_redis_7_0(entry)
            } else {
                encode::dump_widely(entry)
            };
            propagated.feature = feature_of_payload(&older);
            propagated.payload = Some(older);
        } else if is_newer_payload(payload) && cx.propagates() {
            // Valkey and Redis before 8.12 reject this version, and may read the backlog or the AOF later.
            let older = encode::dump(entry);
            // A replica forwards its master's request unchanged.
            if !cx.is_repeated() {
                propagated.feature = feature_of_payload(&older);
            }
            propagated.payload = Some(older);
        }
        if let Some(feature) = propagated.feature {
            cx.check_replicas(feature, "The RDB version that this value needs")?;
        }
        Ok(propagated)
    }
}

fn restore(cx: &mut DataContext<'_>) -> CommandResult {
    let key = cx.argv[1];
    let payload = cx.argv[3];
    let options = Options::parse(cx.argv)?;
    if !options.replace && cx.db.exists(key) {
        return Err(CommandError::coded("BUSYKEY Target key name already exists."));
    }
    let ttl = context::integer(cx.argv[2])?;
    if ttl < 0 {
        return Err(CommandError::err("Invalid TTL value, must be >= 0"));
    }
    let is_valid = if cx.config.rdb_version_check == RdbVersionCheck::Relaxed {
        is_intact_payload
    } else {
        decode::has_valid_footer
    };
    if !is_valid(payload, cx.debug.skip_checksum_validation) {
        return Err(CommandError::err("DUMP payload version or checksum are wrong"));
    }
    let expire = match ttl {
        0 => None,
        _ if options.absolute => Some(ttl),
        _ => Some(cx.now.0.checked_add(ttl).ok_or(CommandError::InvalidExpire("restore"))?),
    };
    if let Some((name, version)) = module::unknown_type(payload) {
        return Err(CommandError::err(format!(
            "Bad data format: the module type '{name}' (encoding version {version}) is not supported"
        )));
    }
    let mut limits = BuildLimits::new(cx.config, cx.db.keyspace().hash_seed());
    limits.paged_bytes_max = MemoryLimit::of(cx).budget(0).0;
    let head = Head { key, expire, lru: restored_bits(&mut cx.db, key, options.access) };
    let mut entry = decode::payload(payload, head, &limits).map_err(|bad| {
        if bad.what == TOO_LARGE {
            return CommandError::coded("OOM the restored value would exceed the available memory");
        }
        log::warning(&format!("RESTORE: integrity check failed: {bad}"));
        CommandError::err("Bad data format")
    })?;
    if cx.argv[0] == TEMPLATE_RESTORE {
        import_template(&mut entry.edit(), cx.db.keyspace().hash_seed());
    }
    let arrives_blessed = entry.read().is_blessed();
    if arrives_blessed {
        cx.check_replicas(Feature::BlessedKeys, "BLESS")?;
    }
    let value_feature = feature_of_value(entry.read());
    if let Some(ValueFeature { feature, subject }) = value_feature {
        cx.check_replicas(feature, subject)?;
    }
    let propagated = Propagated::choose(cx, payload, entry.read())?;
    if options.replace && cx.db.peek(key).is_some_and(|old| old.is_blessed()) {
        entry.edit().set_blessed(true);
    }
    let type_ = entry.read().value_type();
    let replaced = cx.db.view(key).map(EntryRef::value_type);
    let had = options.replace && cx.db.delete(key);
    if expire.is_some_and(|at| at != cx.now.0 && cx.has_passed(at)) {
        cx.db.keyspace().stats.expired_keys += 1;
        cx.db.invalidate_missing(key);
        // The restored key would already be expired, so only delete the old value.
        if had {
            cx.db.modified(key);
            cx.db.notify(Notify::GENERIC, "del", key);
            let lazy = cx.config.lazyfree_lazy_server_del;
            cx.propagate_as(&[if lazy { b"UNLINK" } else { b"DEL" }, key]);
        }
        cx.reply.ok();
        return Ok(Outcome::Done);
    }
    cx.db.put_back(key, entry);
    if arrives_blessed {
        cx.propagation.note_feature(Feature::BlessedKeys);
    }
    if let Some(ValueFeature { feature, .. }) = value_feature {
        cx.propagation.note_feature(feature);
    }
    if let Some(feature) = propagated.feature {
        cx.propagation.note_feature(feature);
    }
    let at = if options.absolute { None } else { expire.map(|at| at.to_string()) };
    if at.is_some() || propagated.payload.is_some() {
        let mut argv = cx.argv.to_vec();
        argv[3] = propagated.payload.as_deref().unwrap_or(payload);
        if let Some(at) = &at {
            argv[2] = at.as_bytes();
            argv.push(b"ABSTTL");
        }
        cx.propagate_as(&argv);
        for (at, names) in &propagated.field_expiries {
            let at = at.to_string();
            let count = names.len().to_string();
            let mut argv = vec![b"HPEXPIREAT".as_slice(), key, at.as_bytes(), b"FIELDS", count.as_bytes()];
            argv.extend(names.iter().map(Vec::as_slice));
            cx.propagate_as(&argv);
        }
        if arrives_blessed {
            cx.propagate_as(&[b"BLESS", b"SET", key, b"NO-EVICT"]);
        }
    }
    cx.db.modified(key);
    cx.db.notify(Notify::GENERIC, "restore", key);
    super::generic::notify_replaced(&mut cx.db, key, replaced, type_);
    cx.reply.ok();
    Ok(Outcome::Done)
}
