//! Cuckoo filters: CF.*.

use smallvec::SmallVec;

use crate::base::number::parse_i64;
use crate::config::Config;
use crate::resp::CommandError;
use crate::spec::*;
use crate::state::context::Args;
use crate::state::{Command, CommandResult, DataContext, Handler, Outcome};
use crate::types::sketch::cuckoo::{Compaction, Cuckoo, CuckooParameters, InsertError, LAYERS_MAX};
use crate::types::sketch::{self, CreateError, Layered, Sketch};

use super::{
    CAPACITY_MAX, EXPANSION_MAX, FAST_READ, MemoryLimit, READ_WRITE_KEYS, SCANDUMP_KEYS, WRITE, abbreviates,
    after_keyword, create, create_filter, error, lookup, lookup_before_write, parse_within, reply_chunk, reply_fields,
    reply_ok, update, wrong_arity,
};

/// The commands of this family.
pub const COMMANDS: &[Command] = &[
    CF_ADD,
    CF_ADDNX,
    CF_COMPACT,
    CF_COUNT,
    CF_DEBUG,
    CF_DEL,
    CF_EXISTS,
    CF_INFO,
    CF_INSERT,
    CF_INSERTNX,
    CF_LOADCHUNK,
    CF_MEXISTS,
    CF_RESERVE,
    CF_SCANDUMP,
];

const READS: Categories = Categories::CUCKOO.or(Categories::READ);
const WRITES: Categories = Categories::CUCKOO.or(Categories::WRITE);

/// `cf-max-expansions` is checked only before a command. During a command, a filter may grow to this many layers, or to
/// that setting if it is higher.
const LAYERS_WITHIN_COMMAND: usize = 1024;

const NOT_FOUND: &str = "ERR not found";
const BAD_POSITION: &str = "Invalid position";
const NO_MEMORY: &str = "ERR Insufficient memory to create filter";

/// Whether an item is inserted if the filter already reports it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Duplicates {
    Insert,
    Skip,
}

/// For each item, whether it was inserted.
type Insertions = SmallVec<Result<bool, InsertError>, 16>;

const CF_RESERVE: Command = Command {
    info: CommandInfo {
        name: "cf.reserve",
        arity: Arity::AtLeast(3),
        summary: "Creates an empty cuckoo filter.",
        categories: WRITES.or(Categories::FAST),
        arguments: &[
            key("key", 0),
            integer("capacity"),
            block("bucketsize", &[integer("bucketsize")]).token("BUCKETSIZE").optional(),
            block("maxiterations", &[integer("maxiterations")]).token("MAXITERATIONS").optional(),
            block("expansion", &[integer("expansion")]).token("EXPANSION").optional(),
        ],
        ..WRITE
    },
    handler: Handler::Data(cf_reserve),
};
fn cf_reserve(cx: &mut DataContext<'_>) -> CommandResult {
    if cx.argv.len().is_multiple_of(2) {
        return Err(wrong_arity(cx.argv));
    }
    let capacity = parse_i64(cx.argv[2]).ok_or(error("Bad capacity"))?;
    let option = |name: &str, default: u16, min: i64, max: i64| {
        let Some(rest) = after_keyword(&cx.argv[3..], name) else { return Ok(default) };
        match rest.first().and_then(|arg| parse_i64(arg)) {
            Some(value) if (min..=max).contains(&value) => Ok(value as u16),
            Some(_) => Err(CommandError::coded(format!("{name}: value must be in the range [{min}, {max}]"))),
            None => Err(CommandError::coded(format!("Couldn't parse {name}"))),
        }
    };
    let max_iterations = option("MAXITERATIONS", cx.config.cf_max_iterations, 1, 65_535)?;
    let bucket_size = option("BUCKETSIZE", cx.config.cf_bucket_size, 1, 255)?;
    let expansion = option("EXPANSION", cx.config.cf_expansion_factor, 0, EXPANSION_MAX)?;
    if !(2 * i64::from(bucket_size)..=CAPACITY_MAX).contains(&capacity) {
        return Err(error("Capacity must be in the range [2 * BUCKETSIZE, 1073741824]"));
    }
    if lookup_before_write::<Cuckoo>(&mut cx.db, cx.argv[1])?.is_some() {
        return Err(error("ERR item exists"));
    }
    create_cuckoo(cx, rounded(capacity as u64, bucket_size, max_iterations, expansion))?;
    reply_ok(cx)
}

const CF_ADD: Command = Command {
    info: CommandInfo {
        name: "cf.add",
        arity: Arity::Exactly(3),
        complexity: "O(L+I), L the number of layers and I the maximum number of iterations",
        summary: "Adds an item to a cuckoo filter, which is created if necessary.",
        categories: WRITES,
        arguments: &[key("key", 0), string("item")],
        ..WRITE
    },
    handler: Handler::Data(cf_add),
};
fn cf_add(cx: &mut DataContext<'_>) -> CommandResult {
    add(cx, Duplicates::Insert)
}

const CF_ADDNX: Command = Command {
    info: CommandInfo {
        name: "cf.addnx",
        arity: Arity::Exactly(3),
        complexity: "O(L+I), L the number of layers and I the maximum number of iterations",
        summary: "Adds an item to a cuckoo filter unless it appears present.",
        categories: WRITES,
        arguments: &[key("key", 0), string("item")],
        ..WRITE
    },
    handler: Handler::Data(cf_addnx),
};
fn cf_addnx(cx: &mut DataContext<'_>) -> CommandResult {
    add(cx, Duplicates::Skip)
}

const CF_INSERT: Command = Command {
    info: CommandInfo {
        name: "cf.insert",
        arity: Arity::AtLeast(4),
        complexity: "O(L+I) for each item, L the number of layers and I the maximum number of iterations",
        summary: "Adds items to a cuckoo filter, which is created with the given capacity if necessary.",
        categories: WRITES,
        arguments: &[
            key("key", 0),
            block("capacity", &[token("capacity", "CAPACITY"), integer("capacity")]).optional(),
            token("nocreate", "NOCREATE").optional(),
            token("items", "ITEMS"),
            string("item").multiple(),
        ],
        ..WRITE
    },
    handler: Handler::Data(cf_insert),
};
fn cf_insert(cx: &mut DataContext<'_>) -> CommandResult {
    insert(cx, Duplicates::Insert)
}

const CF_INSERTNX: Command = Command {
    info: CommandInfo {
        name: "cf.insertnx",
        arity: Arity::AtLeast(4),
        complexity: "O(L+I) for each item, L the number of layers and I the maximum number of iterations",
        summary: "Adds items to a cuckoo filter, skipping those that appear present.",
        categories: WRITES,
        arguments: &[
            key("key", 0),
            block("capacity", &[token("capacity", "CAPACITY"), integer("capacity")]).optional(),
            token("nocreate", "NOCREATE").optional(),
            token("items", "ITEMS"),
            string("item").multiple(),
        ],
        ..WRITE
    },
    handler: Handler::Data(cf_insertnx),
};
fn cf_insertnx(cx: &mut DataContext<'_>) -> CommandResult {
    insert(cx, Duplicates::Skip)
}

const CF_EXISTS: Command = Command {
    info: CommandInfo {
        name: "cf.exists",
        arity: Arity::Exactly(3),
        complexity: "O(L), L the number of layers",
        summary: "Reports whether an item may be in a cuckoo filter.",
        categories: READS,
        arguments: &[key("key", 0), string("item")],
        ..FAST_READ
    },
    handler: Handler::Data(cf_exists),
};
fn cf_exists(cx: &mut DataContext<'_>) -> CommandResult {
    // As in RedisBloom, a key of another type counts as empty.
    let cuckoo = cx.db.lookup_read(cx.argv[1]).and_then(sketch::read::<Cuckoo>);
    cx.reply.bool(cuckoo.is_some_and(|cuckoo| cuckoo.contains(cx.argv[2])));
    Ok(Outcome::Done)
}

const CF_MEXISTS: Command = Command {
    info: CommandInfo {
        name: "cf.mexists",
        arity: Arity::AtLeast(3),
        complexity: "O(L) for each item, L the number of layers",
        summary: "Reports for each item whether it may be in a cuckoo filter.",
        categories: READS,
        arguments: &[key("key", 0), string("item").multiple()],
        ..FAST_READ
    },
    handler: Handler::Data(cf_mexists),
};
fn cf_mexists(cx: &mut DataContext<'_>) -> CommandResult {
    let cuckoo = cx.db.lookup_read(cx.argv[1]).and_then(sketch::read::<Cuckoo>);
    cx.reply.array(cx.argv.len() - 2);
    for item in cx.argv[2..].iter() {
        cx.reply.bool(cuckoo.is_some_and(|cuckoo| cuckoo.contains(item)));
    }
    Ok(Outcome::Done)
}

const CF_COUNT: Command = Command {
    info: CommandInfo {
        name: "cf.count",
        arity: Arity::Exactly(3),
        complexity: "O(L), L the number of layers",
        summary: "Estimates an item's occurrences in a cuckoo filter.",
        categories: READS,
        arguments: &[key("key", 0), string("item")],
        ..FAST_READ
    },
    handler: Handler::Data(cf_count),
};
fn cf_count(cx: &mut DataContext<'_>) -> CommandResult {
    let cuckoo = cx.db.lookup_read(cx.argv[1]).and_then(sketch::read::<Cuckoo>);
    cx.reply.int(cuckoo.map_or(0, |cuckoo| cuckoo.count(cx.argv[2])) as i64);
    Ok(Outcome::Done)
}

const CF_DEL: Command = Command {
    info: CommandInfo {
        name: "cf.del",
        arity: Arity::Exactly(3),
        complexity: "O(L), L the number of layers; as CF.COMPACT if deletions exceed a tenth of the items",
        summary: "Deletes one occurrence of an item from a cuckoo filter.",
        flags: Flags::MODULE.or(Flags::WRITE).or(Flags::FAST),
        categories: WRITES,
        arguments: &[key("key", 0), string("item")],
        ..WRITE
    },
    handler: Handler::Data(cf_del),
};
fn cf_del(cx: &mut DataContext<'_>) -> CommandResult {
    let deleted = update(&mut cx.db, cx.argv[1], |cuckoo: &mut Cuckoo| cuckoo.delete(cx.argv[2]));
    let is_deleted = deleted.ok().flatten().ok_or(error("Not found"))?;
    if is_deleted {
        cx.db.modified(cx.argv[1]);
    }
    cx.reply.bool(is_deleted);
    Ok(Outcome::Done)
}

const CF_COMPACT: Command = Command {
    info: CommandInfo {
        name: "cf.compact",
        arity: Arity::Exactly(2),
        complexity: "O(N), N the size of the filter",
        summary: "Moves the items of a cuckoo filter to its oldest layers, and frees empty layers.",
        flags: Flags::MODULE.or(Flags::WRITE),
        categories: WRITES,
        keys: READ_WRITE_KEYS,
        arguments: &[key("key", 0)],
        ..WRITE
    },
    handler: Handler::Data(cf_compact),
};
fn cf_compact(cx: &mut DataContext<'_>) -> CommandResult {
    let compacted = update(&mut cx.db, cx.argv[1], |cuckoo: &mut Cuckoo| cuckoo.compact(Compaction::AllLayers));
    compacted.ok().flatten().ok_or(error("Cuckoo filter was not found"))?;
    cx.db.modified(cx.argv[1]);
    reply_ok(cx)
}

const CF_INFO: Command = Command {
    info: CommandInfo {
        name: "cf.info",
        arity: Arity::Exactly(2),
        summary: "Describes a cuckoo filter.",
        categories: READS.or(Categories::FAST),
        arguments: &[key("key", 0)],
        ..FAST_READ
    },
    handler: Handler::Data(cf_info),
};
fn cf_info(cx: &mut DataContext<'_>) -> CommandResult {
    let cuckoo = lookup::<Cuckoo>(&mut cx.db, cx.argv[1])?.ok_or(error(NOT_FOUND))?;
    let parameters = cuckoo.parameters();
    let fields = [
        // The size includes RedisBloom's overhead for the filter and each layer.
        ("Size", 40 + cuckoo.layers().map(|slots| 16 + slots.len() as u64).sum::<u64>()),
        ("Number of buckets", parameters.buckets),
        ("Number of filters", cuckoo.layer_count() as u64),
        ("Number of items inserted", cuckoo.items()),
        ("Number of items deleted", cuckoo.deletes()),
        ("Bucket size", parameters.bucket_size.into()),
        ("Expansion rate", parameters.expansion.into()),
        ("Max iterations", parameters.max_iterations.into()),
    ];
    reply_fields(&mut cx.reply, &fields);
    Ok(Outcome::Done)
}

const CF_DEBUG: Command = Command {
    info: CommandInfo {
        name: "cf.debug",
        arity: Arity::Exactly(2),
        summary: "Describes a cuckoo filter in one line.",
        categories: READS,
        keys: READ_WRITE_KEYS,
        arguments: &[key("key", 0)],
        ..FAST_READ
    },
    handler: Handler::Data(cf_debug),
};
fn cf_debug(cx: &mut DataContext<'_>) -> CommandResult {
    let cuckoo = lookup::<Cuckoo>(&mut cx.db, cx.argv[1])?.ok_or(error(NOT_FOUND))?;
    let CuckooParameters { buckets, bucket_size, max_iterations, expansion } = cuckoo.parameters();
    let items = cuckoo.items();
    let deletes = cuckoo.deletes();
    let layers = cuckoo.layer_count();
    let line = format!(
        "bktsize:{bucket_size} buckets:{buckets} items:{items} deletes:{deletes} filters:{layers} \
         max_iterations:{max_iterations} expansion:{expansion}"
    );
    cx.reply.bulk(line.as_bytes());
    Ok(Outcome::Done)
}

const CF_SCANDUMP: Command = Command {
    info: CommandInfo {
        name: "cf.scandump",
        arity: Arity::Exactly(3),
        complexity: "O(N), N the size of the chunk",
        summary: "Returns the next chunk of a cuckoo filter, for CF.LOADCHUNK.",
        categories: READS,
        keys: SCANDUMP_KEYS,
        arguments: &[key("key", 0), integer("iterator")],
        ..FAST_READ
    },
    handler: Handler::Data(cf_scandump),
};
fn cf_scandump(cx: &mut DataContext<'_>) -> CommandResult {
    let cursor = parse_within(cx.argv[2], 0..=i64::MAX).ok_or(error(BAD_POSITION))?;
    let cuckoo = lookup::<Cuckoo>(&mut cx.db, cx.argv[1])?.ok_or(error(NOT_FOUND))?;
    if cuckoo.items() == 0 || !reply_chunk(&mut cx.reply, cuckoo, cursor) {
        cx.reply.array(2);
        cx.reply.int(0);
        cx.reply.null();
    }
    Ok(Outcome::Done)
}

const CF_LOADCHUNK: Command = Command {
    info: CommandInfo {
        name: "cf.loadchunk",
        arity: Arity::Exactly(4),
        complexity: "O(N), N the size of the chunk",
        summary: "Restores a chunk of a cuckoo filter that CF.SCANDUMP returned.",
        categories: WRITES,
        arguments: &[key("key", 0), integer("iterator"), string("data")],
        ..WRITE
    },
    handler: Handler::Data(cf_loadchunk),
};
fn cf_loadchunk(cx: &mut DataContext<'_>) -> CommandResult {
    let key = cx.argv[1];
    let chunk = cx.argv[3];
    let cursor = parse_i64(cx.argv[2]).filter(|&cursor| cursor != 0).ok_or(error(BAD_POSITION))?;
    let load = |cuckoo: &mut Cuckoo| {
        if cursor == 1 {
            return Err(error("ERR item exists"));
        }
        let offset =
            if chunk.is_empty() { None } else { u64::try_from(cursor.saturating_sub(chunk.len() as i64 + 1)).ok() };
        offset.and_then(|offset| cuckoo.load_chunk(offset, chunk).ok()).ok_or(error("Couldn't load chunk!"))
    };
    match update(&mut cx.db, key, load)? {
        Some(loaded) => loaded.map(|()| cx.db.modified(key))?,
        None if cursor == 1 => match Cuckoo::from_header(chunk, MemoryLimit::of(cx).budget(0)) {
            Ok(cuckoo) => create(cx, cuckoo),
            Err(CreateError::Invalid) => return Err(error("Invalid header")),
            Err(CreateError::OutOfMemory) => return Err(error(NO_MEMORY)),
        },
        None => return Err(error(NOT_FOUND)),
    }
    reply_ok(cx)
}

fn defaults(config: &Config, capacity: u64) -> CuckooParameters {
    rounded(capacity, config.cf_bucket_size, config.cf_max_iterations, config.cf_expansion_factor)
}

/// Rounds the number of buckets and the expansion up to powers of two.
fn rounded(capacity: u64, bucket_size: u16, max_iterations: u16, expansion: u16) -> CuckooParameters {
    CuckooParameters {
        buckets: (capacity / u64::from(bucket_size)).max(2).next_power_of_two(),
        bucket_size: bucket_size as u8,
        max_iterations,
        expansion: if expansion == 0 { 0 } else { expansion.next_power_of_two() },
    }
}

fn create_cuckoo(cx: &mut DataContext<'_>, parameters: CuckooParameters) -> Result<(), CommandError> {
    let cuckoo = Cuckoo::new(parameters, MemoryLimit::of(cx).budget(0)).map_err(|_| error(NO_MEMORY))?;
    create_filter(cx, b"CF.LOADCHUNK", cuckoo);
    Ok(())
}

fn add(cx: &mut DataContext<'_>, duplicates: Duplicates) -> CommandResult {
    let insertions = insert_items(cx, &cx.argv[2..], duplicates, Some(cx.config.cf_initial_size.into()))?;
    cx.reply.bool(insertions[0].map_err(insert_error)?);
    Ok(Outcome::Done)
}

fn insert(cx: &mut DataContext<'_>, duplicates: Duplicates) -> CommandResult {
    let mut capacity = i64::from(cx.config.cf_initial_size);
    let mut creates = true;
    let mut args = Args::new(cx.argv, 2);
    loop {
        let mut next = || args.next().ok_or_else(|| wrong_arity(cx.argv));
        let option = next()?;
        if abbreviates(option, "ITEMS") {
            break;
        } else if abbreviates(option, "CAPACITY") {
            capacity = parse_i64(next()?).ok_or(error("Bad capacity"))?;
            // A replayed command is checked only against the absolute minimum, because the master has checked the
            // capacity against its own `cf-bucket-size`.
            let least = if cx.is_repeated() { 2 } else { 2 * i64::from(cx.config.cf_bucket_size) };
            if !(least..=CAPACITY_MAX).contains(&capacity) {
                return Err(error("Capacity must be in the range [cf-bucket-size * 2, 1073741824]"));
            }
        } else if abbreviates(option, "NOCREATE") {
            creates = false;
        } else {
            return Err(error("Unknown argument received"));
        }
    }
    if args.left() == 0 {
        return Err(wrong_arity(cx.argv));
    }
    let insertions = insert_items(cx, &cx.argv[args.position()..], duplicates, creates.then_some(capacity as u64))?;
    if insertions.contains(&Err(InsertError::OutOfMemory)) && cx.is_repeated() {
        // Fail the whole command, because only such an error is reported as a divergence from the master.
        return Err(insert_error(InsertError::OutOfMemory));
    }
    cx.reply.array(insertions.len());
    for insertion in insertions {
        match insertion {
            Err(why @ InsertError::OutOfMemory) => cx.reply.error(&insert_error(why).to_string()),
            _ if duplicates == Duplicates::Insert && cx.reply.is_resp3() => cx.reply.bool(insertion.is_ok()),
            _ => cx.reply.int(insertion.map_or(-1, i64::from)),
        }
    }
    Ok(Outcome::Done)
}

/// Inserts items, and propagates those that were inserted. A missing filter is created with `capacity`, or is an error
/// if that is None.
fn insert_items(
    cx: &mut DataContext<'_>,
    items: &[&[u8]],
    duplicates: Duplicates,
    capacity: Option<u64>,
) -> Result<Insertions, CommandError> {
    let key = cx.argv[1];
    let limit = MemoryLimit::of(cx);
    let setting = if cx.is_repeated() { LAYERS_MAX + 1 } else { cx.config.cf_max_expansions as usize };
    let insert_all = |cuckoo: &mut Cuckoo| {
        if cuckoo.layer_count() >= setting {
            return Err(error("Maximum expansions reached"));
        }
        let insert = |item: &&[u8]| {
            if duplicates == Duplicates::Skip && cuckoo.contains(item) {
                return Ok(false);
            }
            let budget = |cuckoo: &Cuckoo| limit.budget(cuckoo.heap_bytes());
            cuckoo.insert(item, setting.max(LAYERS_WITHIN_COMMAND), budget).map(|()| true)
        };
        Ok(items.iter().map(insert).collect::<Insertions>())
    };
    let Some(insertions) = update(&mut cx.db, key, insert_all)?.transpose()? else {
        let capacity = capacity.ok_or(error(NOT_FOUND))?;
        if setting == 1 {
            return Err(error("Maximum expansions reached"));
        }
        create_cuckoo(cx, defaults(cx.config, capacity))?;
        return insert_items(cx, items, duplicates, None);
    };
    if insertions.contains(&Ok(true)) {
        cx.db.modified(key);
        if cx.propagates() {
            let inserted = items.iter().zip(&insertions).filter(|(_, insertion)| **insertion == Ok(true));
            let mut argv = SmallVec::<&[u8], 16>::from(&[b"CF.INSERT", key, b"ITEMS"]);
            argv.extend(inserted.map(|(item, _)| *item));
            cx.propagate_as(&argv);
        }
    }
    Ok(insertions)
}

fn insert_error(why: InsertError) -> CommandError {
    match why {
        InsertError::Full => error("Filter is full"),
        InsertError::OutOfMemory => error("ERR Insufficient memory to expand filter"),
    }
}
