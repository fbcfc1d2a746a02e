//! Bloom filters: BF.*.

use crate::base::number::{parse_f64, parse_i64};
use crate::config::{Config, ErrorRate};
use crate::resp::CommandError;
use crate::spec::*;
use crate::state::context::Args;
use crate::state::{Command, CommandResult, DataContext, Handler, Outcome};
use crate::types::sketch::bloom::{AddError, Bloom, BloomParameters};
use crate::types::sketch::{self, BadChunk, CreateError, Layered, Sketch};

use super::{
    CAPACITY_MAX, EXPANSION_MAX, FAST_READ, MemoryLimit, READ_WRITE_KEYS, SCANDUMP_KEYS, WRITE, abbreviates,
    after_keyword, create, create_filter, error, lookup, lookup_before_write, parse_within, reply_chunk, reply_ok,
    update, wrong_arity,
};

/// The commands of this family.
pub const COMMANDS: &[Command] = &[
    BF_ADD,
    BF_CARD,
    BF_DEBUG,
    BF_EXISTS,
    BF_INFO,
    BF_INSERT,
    BF_LOADCHUNK,
    BF_MADD,
    BF_MEXISTS,
    BF_RESERVE,
    BF_SCANDUMP,
];

const READS: Categories = Categories::BLOOM.or(Categories::READ);
const WRITES: Categories = Categories::BLOOM.or(Categories::WRITE);

const NOT_FOUND: &str = "ERR not found";
const BAD_DATA: &str = "ERR received bad data";
const NO_MEMORY: &str = "ERR Insufficient memory to create filter";

const BF_RESERVE: Command = Command {
    info: CommandInfo {
        name: "bf.reserve",
        arity: Arity::AtLeast(4),
        summary: "Creates an empty Bloom filter.",
        categories: WRITES.or(Categories::FAST),
        arguments: &[
            key("key", 0),
            double("error_rate"),
            integer("capacity"),
            block("expansion", &[integer("expansion")]).token("EXPANSION").optional(),
            token("nonscaling", "NONSCALING").optional(),
        ],
        ..WRITE
    },
    handler: Handler::Data(bf_reserve),
};
fn bf_reserve(cx: &mut DataContext<'_>) -> CommandResult {
    if cx.argv.len() > 7 {
        return Err(wrong_arity(cx.argv));
    }
    let mut parameters = defaults(cx.config);
    let rate = ErrorRate::new(parse_f64(cx.argv[2]).ok_or(error("ERR bad error rate"))?);
    parameters.error_rate = rate.ok_or(error("ERR error rate must be in the range (0.000000, 1.000000)"))?.0;
    parse_i64(cx.argv[3]).ok_or(error("ERR bad capacity"))?;
    let capacity = parse_within(cx.argv[3], 1..=CAPACITY_MAX);
    parameters.capacity = capacity.ok_or(error("ERR capacity must be in the range [1, 1073741824]"))? as u64;
    let is_non_scaling = after_keyword(&cx.argv[4..], "NONSCALING").is_some();
    if let Some(rest) = after_keyword(&cx.argv[4..], "EXPANSION") {
        let arg = rest.first().ok_or(error("ERR no expansion"))?;
        if parse_i64(arg).ok_or(error("ERR bad expansion"))? != 0 && is_non_scaling {
            return Err(error("Nonscaling filters cannot expand"));
        }
        let expansion = parse_within(arg, 0..=EXPANSION_MAX);
        parameters.expansion = expansion.ok_or(error("ERR expansion must be in the range [0, 32768]"))? as u32;
    }
    parameters.is_scaling = parameters.expansion > 0 && !is_non_scaling;
    if lookup_before_write::<Bloom>(&mut cx.db, cx.argv[1])?.is_some() {
        return Err(error("ERR item exists"));
    }
    create_bloom(cx, parameters)?;
    reply_ok(cx)
}

const BF_ADD: Command = Command {
    info: CommandInfo {
        name: "bf.add",
        arity: Arity::Exactly(3),
        complexity: "O(K), K the number of hash functions of all layers",
        summary: "Adds an item to a Bloom filter, which is created if necessary.",
        categories: WRITES,
        arguments: &[key("key", 0), string("item")],
        ..WRITE
    },
    handler: Handler::Data(bf_add),
};
fn bf_add(cx: &mut DataContext<'_>) -> CommandResult {
    let key = cx.argv[1];
    let item = cx.argv[2];
    let limit = MemoryLimit::of(cx);
    let add = |bloom: &mut Bloom| bloom.add(item, |bloom| limit.budget(bloom.heap_bytes()));
    let Some(added) = update(&mut cx.db, key, add)? else {
        create_bloom(cx, defaults(cx.config))?;
        cx.propagate_as(cx.argv);
        return bf_add(cx);
    };
    let is_new = added.map_err(add_error)?;
    if is_new {
        cx.db.modified(key);
    }
    cx.reply.bool(is_new);
    Ok(Outcome::Done)
}

const BF_MADD: Command = Command {
    info: CommandInfo {
        name: "bf.madd",
        arity: Arity::AtLeast(3),
        complexity: "O(K) for each item, K the number of hash functions of all layers",
        summary: "Adds items to a Bloom filter, which is created if necessary.",
        categories: WRITES,
        arguments: &[key("key", 0), string("item").multiple()],
        ..WRITE
    },
    handler: Handler::Data(bf_madd),
};
fn bf_madd(cx: &mut DataContext<'_>) -> CommandResult {
    add_items(cx, 2, Some(defaults(cx.config)))
}

const BF_INSERT: Command = Command {
    info: CommandInfo {
        name: "bf.insert",
        arity: Arity::AtLeast(4),
        complexity: "O(K) for each item, K the number of hash functions of all layers",
        summary: "Adds items to a Bloom filter, which is created with the given parameters if necessary.",
        categories: WRITES,
        arguments: &[
            key("key", 0),
            block("capacity", &[integer("capacity")]).token("CAPACITY").optional(),
            block("error", &[double("error")]).token("ERROR").optional(),
            block("expansion", &[integer("expansion")]).token("EXPANSION").optional(),
            token("nocreate", "NOCREATE").optional(),
            token("nonscaling", "NONSCALING").optional(),
            token("items", "ITEMS"),
            string("item").multiple(),
        ],
        ..WRITE
    },
    handler: Handler::Data(bf_insert),
};
fn bf_insert(cx: &mut DataContext<'_>) -> CommandResult {
    let mut parameters = defaults(cx.config);
    let mut creates = true;
    let mut is_non_scaling = false;
    let mut args = Args::new(cx.argv, 2);
    loop {
        let mut next = || args.next().ok_or_else(|| wrong_arity(cx.argv));
        let option = next()?;
        if abbreviates(option, "ITEMS") {
            break;
        } else if abbreviates(option, "ERROR") {
            parameters.error_rate = parse_f64(next()?).and_then(ErrorRate::new).ok_or(error("Bad error rate"))?.0;
        } else if abbreviates(option, "CAPACITY") {
            parameters.capacity = parse_within(next()?, 1..=CAPACITY_MAX).ok_or(error("Bad capacity"))? as u64;
        } else if abbreviates(option, "EXPANSION") {
            parameters.expansion = parse_within(next()?, 0..=EXPANSION_MAX).ok_or(error("Bad expansion"))? as u32;
        } else if abbreviates(option, "NONSCALING") {
            is_non_scaling = true;
        } else if abbreviates(option, "NOCREATE") {
            creates = false;
        } else {
            return Err(error("Unknown argument received"));
        }
    }
    if args.left() == 0 {
        return Err(wrong_arity(cx.argv));
    }
    parameters.is_scaling = parameters.expansion > 0 && !is_non_scaling;
    add_items(cx, args.position(), creates.then_some(parameters))
}

const BF_EXISTS: Command = Command {
    info: CommandInfo {
        name: "bf.exists",
        arity: Arity::Exactly(3),
        complexity: "O(K), K the number of hash functions of all layers",
        summary: "Reports whether an item may have been added to a Bloom filter.",
        categories: READS,
        arguments: &[key("key", 0), string("item")],
        ..FAST_READ
    },
    handler: Handler::Data(bf_exists),
};
fn bf_exists(cx: &mut DataContext<'_>) -> CommandResult {
    // As in RedisBloom, a key of another type counts as empty.
    let bloom = cx.db.lookup_read(cx.argv[1]).and_then(sketch::read::<Bloom>);
    cx.reply.bool(bloom.is_some_and(|bloom| bloom.contains(cx.argv[2])));
    Ok(Outcome::Done)
}

const BF_MEXISTS: Command = Command {
    info: CommandInfo {
        name: "bf.mexists",
        arity: Arity::AtLeast(3),
        complexity: "O(K) for each item, K the number of hash functions of all layers",
        summary: "Reports for each item whether it may have been added to a Bloom filter.",
        categories: READS,
        arguments: &[key("key", 0), string("item").multiple()],
        ..FAST_READ
    },
    handler: Handler::Data(bf_mexists),
};
fn bf_mexists(cx: &mut DataContext<'_>) -> CommandResult {
    let bloom = cx.db.lookup_read(cx.argv[1]).and_then(sketch::read::<Bloom>);
    cx.reply.array(cx.argv.len() - 2);
    for item in cx.argv[2..].iter() {
        cx.reply.bool(bloom.is_some_and(|bloom| bloom.contains(item)));
    }
    Ok(Outcome::Done)
}

const BF_CARD: Command = Command {
    info: CommandInfo {
        name: "bf.card",
        arity: Arity::Exactly(2),
        since: "2.4.4",
        summary: "Returns the number of items that were added to a Bloom filter.",
        categories: READS.or(Categories::FAST),
        arguments: &[key("key", 0)],
        ..FAST_READ
    },
    handler: Handler::Data(bf_card),
};
fn bf_card(cx: &mut DataContext<'_>) -> CommandResult {
    cx.reply.int(lookup(&mut cx.db, cx.argv[1])?.map_or(0, Bloom::items) as i64);
    Ok(Outcome::Done)
}

const BF_INFO: Command = Command {
    info: CommandInfo {
        name: "bf.info",
        arity: Arity::AtLeast(2),
        summary: "Describes a Bloom filter.",
        categories: READS.or(Categories::FAST),
        arguments: &[
            key("key", 0),
            oneof(
                "single_value",
                &[
                    token("capcaity", "CAPACITY"),
                    token("SIZE", "SIZE"),
                    token("FILTERS", "FILTERS"),
                    token("ITEMS", "ITEMS"),
                    token("EXPANSION", "EXPANSION"),
                ],
            )
            .optional(),
        ],
        ..FAST_READ
    },
    handler: Handler::Data(bf_info),
};
fn bf_info(cx: &mut DataContext<'_>) -> CommandResult {
    if cx.argv.len() > 3 {
        return Err(wrong_arity(cx.argv));
    }
    let bloom = lookup::<Bloom>(&mut cx.db, cx.argv[1])?.ok_or(error(NOT_FOUND))?;
    // The size includes RedisBloom's overhead for the filter and each layer.
    let size = 32 + bloom.layers().map(|bitmap| 64 + bitmap.len() as u64).sum::<u64>();
    let all = [
        ("CAPACITY", "Capacity", Some(bloom.capacity())),
        ("SIZE", "Size", Some(size)),
        ("FILTERS", "Number of filters", Some(bloom.layers().count() as u64)),
        ("ITEMS", "Number of items inserted", Some(bloom.items())),
        ("EXPANSION", "Expansion rate", bloom.expansion().map(u64::from)),
    ];
    let fields = match cx.argv.get(2) {
        None => &all[..],
        Some(wanted) => {
            let field = all.iter().find(|(keyword, ..)| wanted.eq_ignore_ascii_case(keyword.as_bytes()));
            std::slice::from_ref(field.ok_or(error("Invalid information value"))?)
        }
    };
    let has_names = fields.len() > 1 || cx.reply.is_resp3();
    if has_names {
        cx.reply.map(fields.len())
    } else {
        cx.reply.array(1)
    }
    for (_, name, value) in fields {
        if has_names {
            cx.reply.simple(name);
        }
        match value {
            Some(value) => cx.reply.int(*value as i64),
            None => cx.reply.null(),
        }
    }
    Ok(Outcome::Done)
}

const BF_DEBUG: Command = Command {
    info: CommandInfo {
        name: "bf.debug",
        arity: Arity::Exactly(2),
        complexity: "O(N), N the number of layers",
        summary: "Describes the layers of a Bloom filter.",
        categories: READS,
        keys: READ_WRITE_KEYS,
        arguments: &[key("key", 0)],
        ..FAST_READ
    },
    handler: Handler::Data(bf_debug),
};
fn bf_debug(cx: &mut DataContext<'_>) -> CommandResult {
    let bloom = lookup::<Bloom>(&mut cx.db, cx.argv[1])?.ok_or(error(NOT_FOUND))?;
    cx.reply.array(1 + bloom.layers().count());
    cx.reply.bulk(format!("size:{}", bloom.items()).as_bytes());
    for line in bloom.describe_layers() {
        cx.reply.bulk(line.as_bytes());
    }
    Ok(Outcome::Done)
}

const BF_SCANDUMP: Command = Command {
    info: CommandInfo {
        name: "bf.scandump",
        arity: Arity::Exactly(3),
        complexity: "O(N), N the size of the chunk",
        summary: "Returns the next chunk of a Bloom filter, for BF.LOADCHUNK.",
        categories: READS,
        keys: SCANDUMP_KEYS,
        arguments: &[key("key", 0), integer("iterator")],
        ..FAST_READ
    },
    handler: Handler::Data(bf_scandump),
};
fn bf_scandump(cx: &mut DataContext<'_>) -> CommandResult {
    let bloom = lookup::<Bloom>(&mut cx.db, cx.argv[1])?.ok_or(error(NOT_FOUND))?;
    let cursor = parse_i64(cx.argv[2]).ok_or(error("Second argument must be numeric"))?;
    if !reply_chunk(&mut cx.reply, bloom, cursor) {
        cx.reply.array(2);
        cx.reply.int(0);
        cx.reply.bulk(b"");
    }
    Ok(Outcome::Done)
}

const BF_LOADCHUNK: Command = Command {
    info: CommandInfo {
        name: "bf.loadchunk",
        arity: Arity::Exactly(4),
        complexity: "O(N), N the size of the chunk",
        summary: "Restores a chunk of a Bloom filter that BF.SCANDUMP returned.",
        categories: WRITES,
        arguments: &[key("key", 0), integer("iterator"), string("data")],
        ..WRITE
    },
    handler: Handler::Data(bf_loadchunk),
};
fn bf_loadchunk(cx: &mut DataContext<'_>) -> CommandResult {
    let key = cx.argv[1];
    let chunk = cx.argv[3];
    let cursor = parse_i64(cx.argv[2]).ok_or(error("ERR Second argument must be numeric"))?;
    let load = |bloom: &mut Bloom| {
        if cursor < chunk.len().max(1) as i64 {
            return Err(error(BAD_DATA));
        }
        bloom.load_chunk((cursor - chunk.len() as i64 - 1) as u64, chunk).map_err(|bad| match bad {
            BadChunk::NoLayer => error("ERR invalid offset - no link found"),
            BadChunk::TooLong => error("ERR invalid chunk - Too big for current filter"),
        })
    };
    match update(&mut cx.db, key, load)? {
        Some(loaded) => loaded.map(|()| cx.db.modified(key))?,
        None if cursor == 1 => match Bloom::from_header(chunk, MemoryLimit::of(cx).budget(0)) {
            Ok(bloom) => create(cx, bloom),
            Err(CreateError::Invalid) => return Err(error(BAD_DATA)),
            Err(CreateError::OutOfMemory) => return Err(error(NO_MEMORY)),
        },
        None => return Err(error(NOT_FOUND)),
    }
    reply_ok(cx)
}

fn defaults(config: &Config) -> BloomParameters {
    BloomParameters {
        error_rate: config.bf_error_rate.0,
        capacity: config.bf_initial_size.into(),
        expansion: config.bf_expansion_factor.into(),
        is_scaling: config.bf_expansion_factor > 0,
    }
}

#[cold]
fn create_bloom(cx: &mut DataContext<'_>, parameters: BloomParameters) -> Result<(), CommandError> {
    let bloom = Bloom::new(parameters, MemoryLimit::of(cx).budget(0)).map_err(|why| match why {
        CreateError::Invalid => error("ERR could not create filter"),
        CreateError::OutOfMemory => error(NO_MEMORY),
    })?;
    create_filter(cx, b"BF.LOADCHUNK", bloom);
    Ok(())
}

/// Adds the arguments from index `first` on to the filter. The reply ends with the first item that fails. A missing
/// filter is created with `parameters`, or is an error if they are None.
fn add_items(cx: &mut DataContext<'_>, first: usize, parameters: Option<BloomParameters>) -> CommandResult {
    let key = cx.argv[1];
    let items = &cx.argv[first..];
    let limit = MemoryLimit::of(cx);
    let is_created = lookup_before_write::<Bloom>(&mut cx.db, key)?.is_none();
    if is_created {
        create_bloom(cx, parameters.ok_or(error(NOT_FOUND))?)?;
    }
    let mark = cx.reply.mark();
    let mut done = 0;
    let mut is_changed = false;
    let add_all = |bloom: &mut Bloom| {
        items.iter().try_for_each(|item| {
            let is_new = bloom.add(item, |bloom| limit.budget(bloom.heap_bytes()))?;
            cx.reply.bool(is_new);
            done += 1;
            is_changed = is_changed || is_new;
            Ok(())
        })
    };
    let failure = update(&mut cx.db, key, add_all)?.and_then(Result::err);
    if is_changed {
        cx.db.modified(key);
        if is_created || failure.is_some() {
            // Propagate only the items that were added, because a replica with more memory must not add those that
            // failed here.
            cx.propagate_as(&cx.argv[..first + done]);
        }
    }
    if let Some(failure) = failure {
        if failure == AddError::Growth(CreateError::OutOfMemory) && cx.is_repeated() {
            // Fail the whole command, because only such an error is reported as a divergence from the master.
            cx.reply.truncate(mark);
            return Err(add_error(failure));
        }
        cx.reply.error(&add_error(failure).to_string());
    }
    cx.reply.array_at(mark, done + usize::from(failure.is_some()));
    Ok(Outcome::Done)
}

fn add_error(why: AddError) -> CommandError {
    match why {
        AddError::Full => error("ERR non scaling filter is full"),
        AddError::Growth(CreateError::Invalid) => error("ERR problem inserting into filter"),
        AddError::Growth(CreateError::OutOfMemory) => error("ERR Insufficient memory to expand filter"),
    }
}
