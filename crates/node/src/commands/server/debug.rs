//! DEBUG: inspects internals and forces events. It is meant for tests, not for applications.

use crate::base::log;
use crate::base::number::parse_memory;
use crate::base::shown::shown;
use crate::cluster::wire::Kind;
use crate::config::{Extent, ProtectedFrom};
use crate::dispatch::script_libraries;
use crate::keyspace::{DbIndex, KeepTtl, OnExisting};
use crate::resp::{CommandError, Reply};
use crate::service::{load, snapshot, snapshot_queue};
use crate::spec::*;
use crate::state::context::{float, integer};
use crate::state::{ClientFlags, Command, CommandResult, DebugSwitches, Freeing, Handler, Outcome, ServerContext};
use crate::storage::{Encoding, EntryRef, Object, Type, Value};
use crate::types::digest::{self, Digest};
use crate::types::{native_bitmap, string};

use super::config::rewrite_file;
use crate::base::number;
use crate::commands::generic::object;
use crate::commands::help;
use crate::keyspace::lru;
use crate::persistence::rdb::encode;
use crate::types::hash;

pub(super) const DEBUG: Command = Command {
    info: CommandInfo {
        name: "debug",
        arity: Arity::AtLeast(2),
        since: "1.0.0",
        group: Group::Server,
        complexity: "Depends on subcommand.",
        summary: "Inspects server internals and alters server behaviour, for tests.",
        flags: Flags::ADMIN.or(Flags::LOADING).or(Flags::NOSCRIPT).or(Flags::STALE),
        is_internal: true,
        ..INFO
    },
    handler: Handler::Server(debug),
};
/// Subcommands whose replies reveal data, and are therefore held back like those of reads.
const DATA_SUBCOMMANDS: [&[u8]; 7] =
    [b"bitmap-raw", b"digest", b"digest-value", b"htstats", b"htstats-key", b"listpack", b"object"];

fn debug(cx: &mut ServerContext<'_>) -> CommandResult {
    let name = cx.argv[1].to_ascii_lowercase();
    let args = &cx.argv[2..];
    if DATA_SUBCOMMANDS.contains(&name.as_slice()) {
        cx.server.keyspace.unsynced.see_all();
    }
    match (name.as_slice(), args) {
        (b"help", []) => write_help(cx),
        (b"sleep", [seconds]) => sleep(cx, seconds),
        (b"assert" | b"oom" | b"panic" | b"segfault", []) => return Err(crash(cx, &name)),
        (b"digest", []) => write_digest(cx),
        (b"digest-value", keys) => write_digests(cx, keys),
        (b"object", [key]) => object(cx, key)?,
        (b"bitmap-raw", [key]) => bitmap_raw(cx, key)?,
        (b"mark-internal-client", []) => mark_internal_client(cx, true),
        (b"mark-internal-client", [word]) if word.eq_ignore_ascii_case(b"unmark") => mark_internal_client(cx, false),
        (b"populate", [count, rest @ ..]) if rest.len() <= 2 => populate(cx, count, rest)?,
        (b"protocol", [kind]) => protocol(cx, kind)?,
        (b"replicate", argv @ [_, ..]) => {
            let db = cx.db_index();
            cx.server.propagation.command(db, argv);
            cx.reply.ok();
        }
        (b"error", [line]) => return Err(CommandError::coded(shown(line))),
        (b"log", [line]) => {
            log::unlimited_warning(&format!("DEBUG LOG: {}", String::from_utf8_lossy(line)));
            cx.reply.ok();
        }
        (b"htstats", [db, rest @ ..]) if rest.len() <= 1 => table_stats(cx, db)?,
        (b"htstats-key", [key, rest @ ..]) if rest.len() <= 1 => key_stats(cx, key)?,
        (b"listpack", [key]) => listpack(cx, key)?,
        (b"replybuffer", [what, value]) => reply_buffer(cx, what, value)?,
        (b"change-repl-id", []) => {
            cx.server.replication.new_replid(&mut cx.server.rng);
            cx.reply.ok();
        }
        (b"config-rewrite-force-all", []) => {
            rewrite_file(cx.server, Extent::All)?;
            cx.reply.ok();
        }
        (b"quicklist-packed-threshold", [bytes]) => {
            let most = 1u64 << 32;
            let bytes = parse_memory(bytes)
                .ok()
                .filter(|&bytes| bytes <= most)
                .ok_or(CommandError::err("argument must be a memory value bigger than 1 and smaller than 4gb"))?;
            cx.server.debug.quicklist_packed_threshold = bytes as usize;
            cx.reply.ok();
        }
        (b"reload", options) => reload(cx, options)?,
        (b"loadaof", []) => load_aof(cx)?,
        (b"client-eviction", []) => client_eviction(cx)?,
        (b"clusterlink", [action, which, node]) if action.eq_ignore_ascii_case(b"kill") => kill_links(cx, which, node)?,
        (b"slotmigration", [what, value @ (b"0" | b"1")]) => {
            let moves = &mut cx.server.slot_moves;
            match what.to_ascii_lowercase().as_slice() {
                b"prevent-pause" => moves.prevent_pause = *value == b"1",
                b"prevent-failover" => moves.prevent_failover = *value == b"1",
                _ => return Err(CommandError::subcommand_syntax("DEBUG", cx.argv[1])),
            }
            cx.reply.ok();
        }
        (_, [value]) => switch(cx, &name, value)?,
        _ => return Err(CommandError::subcommand_syntax("DEBUG", cx.argv[1])),
    }
    Ok(Outcome::Done)
}

/// Replies with the string that has the same bits as a native bitmap.
fn bitmap_raw(cx: &mut ServerContext<'_>, key: &[u8]) -> Result<(), CommandError> {
    let bytes_max = cx.server.config.proto_max_bulk_len;
    let bitmap = native_bitmap::read(inspect(cx, key)?).ok_or(CommandError::WrongType)?;
    if bitmap.len_bytes() > bytes_max {
        return Err(CommandError::err("bitmap length exceeds proto-max-bulk-len"));
    }
    let mut bytes = Vec::new();
    bitmap.for_each_chunk(&mut |chunk| bytes.extend_from_slice(chunk));
    cx.reply.bulk_owned(bytes);
    Ok(())
}

fn mark_internal_client(cx: &mut ServerContext<'_>, is_marked: bool) {
    let flags = &mut cx.client().flags;
    *flags = if is_marked { flags.or(ClientFlags::REPLAYS) } else { flags.without(ClientFlags::REPLAYS) };
    cx.reply.ok();
}

/// Crashes the server on purpose, to exercise the crash report. Returns only if it did not crash.
fn crash(cx: &mut ServerContext<'_>, how: &[u8]) -> CommandError {
    // Commands from an append-only file or a replication stream do not pass the gate that protects DEBUG.
    if cx.server.config.enable_debug_command == ProtectedFrom::No {
        return CommandError::err("DEBUG command not allowed");
    }
    match how {
        b"segfault" => cx.server.host.raise_segfault(),
        b"oom" => drop(std::hint::black_box(Vec::<u8>::with_capacity(isize::MAX as usize))),
        _ => panic!("DEBUG {} was called", shown(cx.argv[1])),
    }
    CommandError::err("Failed to crash the server")
}

/// Saves (unless NOSAVE), flushes (unless NOFLUSH) and reloads the dataset.
fn reload(cx: &mut ServerContext<'_>, options: &[&[u8]]) -> Result<(), CommandError> {
    let mut save = true;
    let mut flush = true;
    let mut on_existing = OnExisting::Refuse;
    for option in options {
        match option.to_ascii_uppercase().as_slice() {
            b"NOSAVE" => save = false,
            b"NOFLUSH" => flush = false,
            b"MERGE" => on_existing = OnExisting::Replace,
            _ => return Err(CommandError::err("DEBUG RELOAD only supports the MERGE, NOFLUSH and NOSAVE options.")),
        }
    }
    refuse_while_loading(cx)?;
    snapshot::cancel(&mut cx.server.persistence, &mut cx.server.keyspace);
    if save && snapshot_queue::save_now(cx.server).is_err() {
        return Err(CommandError::coded("ERR"));
    }
    if flush {
        cx.server.keyspace.flush(None, false);
        cx.server.keyspace.clear_catalog();
        script_libraries::flush_libraries(&mut cx.server.scripting, &mut cx.server.keyspace, Freeing::Sync);
    }
    let path = load::rdb_path(&cx.server.config);
    load::load_now(cx.server, &path, on_existing)
        .map_err(|_| CommandError::err("Error trying to load the RDB dump, check server logs."))?;
    log::unlimited_warning("DB reloaded by DEBUG RELOAD");
    cx.reply.ok();
    Ok(())
}

/// Flushes the dataset and loads the append-only file.
fn load_aof(cx: &mut ServerContext<'_>) -> Result<(), CommandError> {
    refuse_while_loading(cx)?;
    load::reload_aof(cx.server)
        .map_err(|_| CommandError::err("Error trying to load the AOF files, check server logs."))?;
    log::unlimited_warning("Append Only File loaded by DEBUG LOADAOF");
    cx.reply.ok();
    Ok(())
}

/// Rejects a nested load, whether a client or the file being loaded requests it.
fn refuse_while_loading(cx: &ServerContext<'_>) -> Result<(), CommandError> {
    match cx.server.persistence.loading {
        Some(_) => Err(CommandError::coded("LOADING Redis is loading the dataset in memory")),
        None => Ok(()),
    }
}

/// Closes links of the cluster bus with a node.
fn kill_links(cx: &mut ServerContext<'_>, which: &[u8], node: &[u8]) -> Result<(), CommandError> {
    let (outbound, inbound) = match which.to_ascii_lowercase().as_slice() {
        b"to" => (true, false),
        b"from" => (false, true),
        b"all" => (true, true),
        _ => return Err(CommandError::Syntax),
    };
    let now = cx.now;
    let Some(cluster) = &mut cx.server.cluster else {
        return Err(CommandError::err("This instance has cluster support disabled"));
    };
    let node = cluster.find_node(node)?;
    cluster.kill_links(now, node, outbound, inbound);
    cx.reply.ok();
    Ok(())
}

/// Subcommands that only set a switch.
fn switch(cx: &mut ServerContext<'_>, name: &[u8], value: &[u8]) -> Result<(), CommandError> {
    let on = number::parse_i64(value).unwrap_or(0) != 0;
    match name {
        b"set-active-expire" => cx.server.debug.active_expire = on,
        b"aof-flush-sleep" => {
            cx.server.debug.aof_flush_sleep_us = number::parse_u64(value).unwrap_or(0);
        }
        b"pause-after-fork" => cx.server.debug.pause_before_stream = on,
        b"pause-cron" => cx.server.debug.pause_cron = on,
        b"set-skip-checksum-validation" => cx.server.debug.skip_checksum_validation = on,
        b"set-disable-deny-scripts" => cx.server.debug.disable_deny_scripts = on,
        b"dict-resizing" => cx.server.keyspace.set_resizing(on),
        b"close-cluster-link-on-packet-drop" => {
            if let Some(cluster) = &mut cx.server.cluster {
                cluster.closes_on_drop = on;
            }
        }
        b"drop-cluster-packet-filter" => {
            let kind = usize::try_from(integer(value)?).ok().and_then(|number| Kind::ALL.get(number));
            if let Some(cluster) = &mut cx.server.cluster {
                cluster.dropped_kind = kind.map(|(kind, _)| *kind);
            }
        }
        _ => return Err(CommandError::subcommand_syntax("DEBUG", cx.argv[1])),
    }
    cx.reply.ok();
    Ok(())
}

fn write_help(cx: &mut ServerContext<'_>) {
    help::write(
        &mut cx.reply,
        "DEBUG",
        &[
            ("AOF-FLUSH-SLEEP <microseconds>", &["Sets a delay before each write to the append-only file."]),
            ("ASSERT", &["Crashes the server with a failed assertion."]),
            ("BITMAP-RAW <key>", &["Returns the string that has the same bits as a native bitmap."]),
            ("CHANGE-REPL-ID", &["Generates a new replication ID."]),
            ("CLIENT-EVICTION", &["Reports the memory usage of each client. Requires maxmemory-clients."]),
            (
                "CLOSE-CLUSTER-LINK-ON-PACKET-DROP <0|1>",
                &["Controls whether dropping a cluster bus message also closes its link."],
            ),
            ("CLUSTERLINK KILL <to|from|all> <node-id>", &["Closes the cluster bus links to or from a node."]),
            ("CONFIG-REWRITE-FORCE-ALL", &["Like CONFIG REWRITE, but writes every directive."]),
            ("DICT-RESIZING <0|1>", &["Controls whether the hash tables of the keyspace may shrink."]),
            ("DIGEST", &["Computes a digest of the whole dataset."]),
            ("DIGEST-VALUE <key> [<key> ...]", &["Computes a digest of each key's value."]),
            ("DROP-CLUSTER-PACKET-FILTER <type>", &["Drops cluster bus messages of this type (-1: none)."]),
            ("ERROR <line>", &["Replies with the given error."]),
            ("HTSTATS <dbid> [full]", &["Reports hash table statistics for a database."]),
            ("HTSTATS-KEY <key> [full]", &["Reports hash table statistics for a large set, hash or sorted set."]),
            ("LISTPACK <key>", &["Logs the size of a listpack-encoded value."]),
            ("LOADAOF", &["Flushes the dataset and loads the append-only file."]),
            ("LOG <line>", &["Writes a line to the log."]),
            ("MARK-INTERNAL-CLIENT [UNMARK]", &["Lets this connection send BITCONVERT and BITROAROP, like a master."]),
            ("OBJECT <key>", &["Reports the encoding, serialized length and idle time of a key's value."]),
            ("OOM", &["Crashes the server with a failed allocation."]),
            ("PANIC", &["Crashes the server with a panic."]),
            (
                "PAUSE-AFTER-FORK <0|1>",
                &["Makes this replica stop its process once, before it requests the stream of a dual-channel sync."],
            ),
            ("PAUSE-CRON <0|1>", &["Pauses (1) or resumes (0) the server's periodic tasks."]),
            ("POPULATE <count> [<prefix>] [<size>]", &["Creates <count> string keys named <prefix>:<number>."]),
            ("PROTOCOL <type>", &["Returns a sample reply of the given RESP type."]),
            (
                "QUICKLIST-PACKED-THRESHOLD <size>",
                &["Sets the size at which a list element is stored in its own node (0: the default)."],
            ),
            ("RELOAD [NOSAVE] [NOFLUSH] [MERGE]", &["Saves the RDB file, flushes the dataset and loads the file."]),
            (
                "REPLICATE <command> [<arg> ...]",
                &["Propagates a command to replicas and the append-only file, without executing it."],
            ),
            (
                "REPLYBUFFER PEAK-RESET-TIME <NEVER|RESET|milliseconds>",
                &["Sets the interval at which the recorded peak size of reply buffers is reset."],
            ),
            (
                "REPLYBUFFER RESIZING <0|1>",
                &["Controls whether the recorded peak size of reply buffers is reset periodically."],
            ),
            ("SEGFAULT", &["Crashes the server with an invalid memory access."]),
            ("SET-ACTIVE-EXPIRE <0|1>", &["Turns the background deletion of expired keys on or off."]),
            (
                "SET-DISABLE-DENY-SCRIPTS <0|1>",
                &["Controls whether scripts may call commands that have the noscript flag."],
            ),
            (
                "SET-SKIP-CHECKSUM-VALIDATION <0|1>",
                &["Controls whether RESTORE and FUNCTION RESTORE skip checksum validation."],
            ),
            (
                "SLOTMIGRATION PREVENT-PAUSE|PREVENT-FAILOVER <0|1>",
                &["Stalls atomic slot migrations before the source pauses writes or the target claims the slots."],
            ),
            ("SLEEP <seconds>", &["Blocks the whole server for the given time."]),
        ],
    );
}

/// Blocks the whole server. A malformed number counts as zero.
fn sleep(cx: &mut ServerContext<'_>, seconds: &[u8]) {
    let us = (float(seconds).unwrap_or(0.0) * 1e6).clamp(0.0, u32::MAX as f64 * 1e6) as u64;
    cx.server.host.sleep_us(us);
    // Later commands of this turn must see the time after the sleep.
    cx.server.now = cx.server.now.plus_us(us);
    cx.reply.ok();
}

fn write_digest(cx: &mut ServerContext<'_>) {
    let mut all = Digest::default();
    for index in 0..cx.server.keyspace.databases() {
        let mut db = cx.server.keyspace.db(DbIndex(index as u16));
        if db.is_empty() {
            continue;
        }
        all.chain(&(index as u32).to_be_bytes());
        db.for_each(|entry| {
            let mut one = Digest::default();
            one.chain(entry.key());
            digest::mix_value(&mut one, entry);
            all.merge(one);
        });
    }
    cx.reply.simple(&all.hex());
}

fn write_digests(cx: &mut ServerContext<'_>, keys: &[&[u8]]) {
    let index = cx.db_index();
    cx.reply.array(keys.len());
    for key in keys {
        let mut digest = Digest::default();
        if let Some(entry) = cx.server.keyspace.db(index).inspect(key) {
            digest::mix_value(&mut digest, entry);
        }
        cx.reply.simple(&digest.hex());
    }
}

/// The entry of a key, even if it has expired.
fn inspect<'a>(cx: &'a mut ServerContext<'_>, key: &[u8]) -> Result<EntryRef<'a>, CommandError> {
    let index = cx.db_index();
    cx.server.keyspace.inspect(index, key).ok_or(CommandError::NoSuchKey)
}

fn object(cx: &mut ServerContext<'_>, key: &[u8]) -> Result<(), CommandError> {
    let now = cx.now.unix();
    let fill = cx.server.config.list_max_listpack_size;
    let depth = cx.server.config.list_compress_depth;
    let entry = inspect(cx, key)?;
    let mut text = format!(
        "Value at:{:#x} refcount:1 encoding:{} serializedlength:{} lru:{} lru_seconds_idle:{}",
        entry.address(),
        encoding_name(entry),
        serialized_bytes(entry),
        entry.lru(),
        lru::idle_ms(entry.lru(), now) / 1000,
    );
    if let Value::Object(Object::List(list)) = entry.value() {
        let nodes = list.node_count();
        text.push_str(&format!(
            " ql_nodes:{nodes} ql_avg_node:{:.2} ql_listpack_max:{fill} ql_compressed:{}",
            list.len() as f64 / nodes.max(1) as f64,
            i32::from(depth != 0),
        ));
    }
    cx.reply.simple(&text);
    Ok(())
}

/// The name of a value's encoding, as OBJECT ENCODING reports it.
fn encoding_name(entry: EntryRef<'_>) -> &'static str {
    match entry.encoding() {
        Encoding::Int | Encoding::Inline | Encoding::Blob | Encoding::Compressed => string::encoding_name(entry),
        Encoding::Listpack | Encoding::Packed => "listpack",
        Encoding::PackedEx => "listpackex",
        Encoding::Template => hash::encoding_name(entry),
        Encoding::Quicklist => "quicklist",
        Encoding::Intset => "intset",
        Encoding::Dict => "hashtable",
        Encoding::Tree => "btree",
        Encoding::Stream => "stream",
        Encoding::Array => "sliced-array",
        Encoding::Module => object::encoding_name(entry),
    }
}

/// The size of a value in an RDB file: the DUMP payload without its type, version and checksum.
fn serialized_bytes(entry: EntryRef<'_>) -> usize {
    const FRAMING_BYTES: usize = 1 + 2 + 8;
    encode::dump(entry).len() - FRAMING_BYTES
}

/// The size of a value's in-memory encoding, in bytes.
fn content_bytes(entry: EntryRef<'_>) -> usize {
    match entry.value() {
        Value::Int(_) => size_of::<i64>(),
        Value::Bytes(bytes) => bytes.len(),
        Value::Compressed(value) => value.plain_len(),
        Value::Object(object) => object.memory_bytes(),
    }
}

fn populate(cx: &mut ServerContext<'_>, count: &[u8], rest: &[&[u8]]) -> Result<(), CommandError> {
    let positive = |arg: &[u8]| number::parse_i64(arg).filter(|&number| number >= 0).ok_or(CommandError::NotPositive);
    let count = positive(count)?;
    let prefix = rest.first().copied().unwrap_or(b"key");
    let size = rest.get(1).map(|arg| positive(arg)).transpose()?;
    if size.is_some_and(|size| size > cx.server.config.proto_max_bulk_len as i64) {
        return Err(CommandError::StringTooLong);
    }
    let index = cx.db_index();
    let mut db = cx.server.keyspace.db(index);
    for number in 0..count {
        let key = [prefix, format!(":{number}").as_bytes()].concat();
        if db.exists(&key) {
            continue;
        }
        let mut value = format!("value:{number}").into_bytes();
        if let Some(size) = size {
            value.resize(size as usize, 0);
        }
        db.set_value(&key, Type::String, string::new_value(&value, None), KeepTtl::Clear);
        db.keyspace().events.touched(index, &key);
    }
    cx.reply.ok();
    Ok(())
}

fn protocol(cx: &mut ServerContext<'_>, kind: &[u8]) -> Result<(), CommandError> {
    let reply = &mut cx.reply;
    let numbers = |reply: &mut Reply<'_>| {
        for number in 0..3 {
            reply.int(number);
        }
    };
    match kind.to_ascii_lowercase().as_slice() {
        b"string" => reply.bulk(b"Hello World"),
        b"integer" => reply.int(12345),
        b"double" => reply.double_text(b"3.141"),
        b"null" => reply.null(),
        b"bignum" => reply.big_number(b"1234567999999999999999999999999999999"),
        b"array" => {
            reply.array(3);
            numbers(reply);
        }
        b"set" => {
            reply.set(3);
            numbers(reply);
        }
        b"map" => {
            reply.map(3);
            for number in 0..3 {
                reply.int(number);
                reply.bool(number == 1);
            }
        }
        b"attrib" => {
            if reply.is_resp3() {
                reply.attribute(1);
                reply.bulk(b"key-popularity");
                reply.array(2);
                reply.bulk(b"key:123");
                reply.int(90);
            }
            // An attribute must be followed by an actual reply.
            reply.bulk(b"Some real reply following the attribute");
        }
        b"push" => {
            if !reply.is_resp3() {
                return Err(CommandError::err("RESP2 is not supported by this command"));
            }
            reply.push(2);
            reply.bulk(b"server-cpu-usage");
            reply.int(42);
            // A push message must also be followed by a reply.
            reply.bulk(b"Some real reply following the push reply");
        }
        b"true" => reply.bool(true),
        b"false" => reply.bool(false),
        b"verbatim" => reply.verbatim(b"txt", b"This is a verbatim\nstring"),
        _ => {
            return Err(CommandError::err(
                "Wrong protocol type name. Please use one of the following: \
                 string|integer|double|bignum|null|array|set|map|attrib|push|verbatim|true|false",
            ));
        }
    }
    Ok(())
}

fn table_stats(cx: &mut ServerContext<'_>, number: &[u8]) -> Result<(), CommandError> {
    let db = cx.server.keyspace.index_of(integer(number)?).ok_or(CommandError::err("Out of range database"))?;
    let (keys, expires, _) = cx.server.keyspace.db_size(db);
    let (slots, _, _) = cx.server.keyspace.db_overhead(db);
    let mut text = "[Dictionary HT]\n".to_owned();
    if keys > 0 {
        text.push_str(&format!(
            "Hash table 0 stats (main hash table):\n table size: {slots}\n number of elements: {keys}\n"
        ));
    }
    text.push_str("[Expires HT]\n");
    if expires > 0 {
        text.push_str(&format!("Index of expiries:\n number of elements: {expires}\n"));
    }
    cx.reply.verbatim(b"txt", text.as_bytes());
    Ok(())
}

fn key_stats(cx: &mut ServerContext<'_>, key: &[u8]) -> Result<(), CommandError> {
    let elements = match inspect(cx, key)?.value() {
        Value::Object(Object::Dict(dict)) => dict.len(),
        Value::Object(Object::Zset(zset)) => zset.len() as usize,
        _ => {
            return Err(CommandError::err(
                "The value stored at the specified key is not represented using an hash table",
            ));
        }
    };
    let text = format!(
        "Hash table 0 stats (main hash table):\n table size: {}\n number of elements: {elements}\n",
        elements.next_power_of_two()
    );
    cx.reply.verbatim(b"txt", text.as_bytes());
    Ok(())
}

fn listpack(cx: &mut ServerContext<'_>, key: &[u8]) -> Result<(), CommandError> {
    let entry = inspect(cx, key)?;
    let is_packed = matches!(entry.encoding(), Encoding::Listpack | Encoding::Packed | Encoding::PackedEx);
    let bytes = content_bytes(entry);
    if !is_packed {
        return Err(CommandError::err("Not a listpack encoded object."));
    }
    log::notice(&format!("Listpack of {bytes} bytes"));
    cx.reply.simple("Listpack structure printed on stdout");
    Ok(())
}

fn reply_buffer(cx: &mut ServerContext<'_>, what: &[u8], value: &[u8]) -> Result<(), CommandError> {
    let is = |word: &str| value.eq_ignore_ascii_case(word.as_bytes());
    if what.eq_ignore_ascii_case(b"peak-reset-time") {
        cx.server.debug.replybuffer_peak_reset_ms = if is("never") {
            -1
        } else if is("reset") {
            DebugSwitches::default().replybuffer_peak_reset_ms
        } else {
            integer(value)?
        };
    } else if what.eq_ignore_ascii_case(b"resizing") {
        cx.server.debug.replybuffer_resizing = integer(value)? != 0;
    } else {
        return Err(CommandError::subcommand_syntax("DEBUG", cx.argv[1]));
    }
    cx.reply.ok();
    Ok(())
}

fn client_eviction(cx: &mut ServerContext<'_>) -> Result<(), CommandError> {
    let config = &cx.server.config;
    if config.maxmemory_clients.bytes(config.maxmemory) == 0 {
        return Err(CommandError::err("maxmemory-clients is disabled."));
    }
    let mut text = String::new();
    for client in cx.server.clients.iter() {
        text.push_str(&format!("id={} tot-mem={}\n", client.id.0, client.memory_bytes()));
    }
    cx.reply.verbatim(b"txt", text.as_bytes());
    Ok(())
}
