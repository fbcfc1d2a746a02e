//! Count-min sketches: CMS.*.

use std::collections::BTreeMap;

use smallvec::SmallVec;

use crate::base::number::{parse_f64, parse_i64};
use crate::replication::Feature;
use crate::resp::CommandError;
use crate::spec::*;
use crate::state::{Command, CommandResult, DataContext, Handler, Outcome};
use crate::types::sketch::{CELL_SIZE, CountMin, CreateError};

use super::{
    MERGE_KEYS, MemoryLimit, READ, READ_WRITE_KEYS, WRITE, after_keyword, create, error, lookup, lookup_before_write,
    parse_within, reply_fields, reply_ok, update, wrong_arity,
};

/// The commands of this family.
pub const COMMANDS: &[Command] = &[CMS_INCRBY, CMS_INFO, CMS_INITBYDIM, CMS_INITBYPROB, CMS_MERGE, CMS_QUERY];

const READS: Categories = Categories::CMS.or(Categories::READ);
const WRITES: Categories = Categories::CMS.or(Categories::WRITE);

const CELL_SIZE_OPTION: Argument = integer("size").token("CELL_SIZE").optional();
/// The name of the feature in the error for an older replica.
pub(in crate::commands) const CELL_SIZES: &str = "CELL_SIZE";

const NO_KEY: &str = "CMS: key does not exist";
const MERGE_OVERFLOW: &str = "CMS: MERGE overflow";

const CMS_INITBYDIM: Command = Command {
    info: CommandInfo {
        name: "cms.initbydim",
        arity: Arity::AtLeast(4),
        since: "2.0.0",
        summary: "Creates a count-min sketch with a width and a depth.",
        categories: WRITES.or(Categories::FAST),
        arguments: &[key("key", 0), integer("width"), integer("depth"), CELL_SIZE_OPTION],
        ..WRITE
    },
    handler: Handler::Data(cms_initbydim),
};
fn cms_initbydim(cx: &mut DataContext<'_>) -> CommandResult {
    check_absent(cx)?;
    let width = parse_within(cx.argv[2], 1..=i64::MAX).ok_or(error("CMS: invalid width"))?;
    let depth = parse_within(cx.argv[3], 1..=i64::MAX).ok_or(error("CMS: invalid depth"))?;
    create_sketch(cx, width as u64, depth as u64)
}

const CMS_INITBYPROB: Command = Command {
    info: CommandInfo {
        name: "cms.initbyprob",
        arity: Arity::AtLeast(4),
        since: "2.0.0",
        summary: "Creates a count-min sketch for an error bound and the probability of exceeding it.",
        categories: WRITES.or(Categories::FAST),
        arguments: &[key("key", 0), double("error"), double("probability"), CELL_SIZE_OPTION],
        ..WRITE
    },
    handler: Handler::Data(cms_initbyprob),
};
fn cms_initbyprob(cx: &mut DataContext<'_>) -> CommandResult {
    check_absent(cx)?;
    let fraction = |arg| parse_f64(arg).filter(|&value| value > 0.0 && value < 1.0);
    let overestimate = fraction(cx.argv[2]).ok_or(error("CMS: invalid overestimation value"))?;
    let probability = fraction(cx.argv[3]).ok_or(error("CMS: invalid prob value"))?;
    let (width, depth) = CountMin::dimensions_for(overestimate, probability);
    create_sketch(cx, width, depth)
}

const CMS_INCRBY: Command = Command {
    info: CommandInfo {
        name: "cms.incrby",
        arity: Arity::AtLeast(4),
        since: "2.0.0",
        complexity: "O(D) for each item, D the depth",
        summary: "Changes the counts of items in a count-min sketch.",
        categories: WRITES,
        keys: READ_WRITE_KEYS,
        arguments: &[key("key", 0), block("items", &[string("item"), integer("increment")]).multiple()],
        ..WRITE
    },
    handler: Handler::Data(cms_incrby),
};
fn cms_incrby(cx: &mut DataContext<'_>) -> CommandResult {
    let (pairs, []) = cx.argv[2..].as_chunks::<2>() else { return Err(wrong_arity(cx.argv)) };
    let parse = |[_, increment]: &[&[u8]; 2]| parse_i64(increment).ok_or(error("CMS: Cannot parse number"));
    let increments = pairs.iter().map(parse).collect::<Result<SmallVec<i64, 16>, _>>();
    if increments.iter().flatten().any(|&increment| increment < 0) {
        cx.check_replicas(Feature::CountMinDecrement, "A negative increment")?;
    }
    let increment_all = |sketch: &mut CountMin| {
        let increments = increments?;
        cx.reply.array(pairs.len());
        for ([item, _], increment) in pairs.iter().zip(increments) {
            match sketch.change(item, increment) {
                Some(count) => cx.reply.int(count as i64),
                None if increment < 0 => cx.reply.error("CMS: INCRBY underflow"),
                None => cx.reply.error("CMS: INCRBY overflow"),
            }
        }
        Ok::<(), CommandError>(())
    };
    update(&mut cx.db, cx.argv[1], increment_all)?.ok_or(error(NO_KEY))??;
    cx.db.modified(cx.argv[1]);
    Ok(Outcome::Done)
}

const CMS_QUERY: Command = Command {
    info: CommandInfo {
        name: "cms.query",
        arity: Arity::AtLeast(3),
        since: "2.0.0",
        complexity: "O(D) for each item, D the depth",
        summary: "Estimates the counts of items in a count-min sketch.",
        categories: READS,
        arguments: &[key("key", 0), string("item").multiple()],
        ..READ
    },
    handler: Handler::Data(cms_query),
};
fn cms_query(cx: &mut DataContext<'_>) -> CommandResult {
    let sketch = lookup::<CountMin>(&mut cx.db, cx.argv[1])?.ok_or(error(NO_KEY))?;
    cx.reply.array(cx.argv.len() - 2);
    for item in cx.argv[2..].iter() {
        cx.reply.int(sketch.estimate(item) as i64);
    }
    Ok(Outcome::Done)
}

const CMS_MERGE: Command = Command {
    info: CommandInfo {
        name: "cms.merge",
        arity: Arity::AtLeast(4),
        since: "2.0.0",
        complexity: "O(N), N the number of counters of all distinct sources",
        summary: "Replaces a count-min sketch by the weighted sum of others.",
        flags: WRITE.flags.or(Flags::MOVABLEKEYS),
        categories: WRITES,
        keys: MERGE_KEYS,
        arguments: &[
            key("key", 0),
            integer("numKeys"),
            key("source", 1).multiple(),
            block("weights", &[token("weights", "WEIGHTS"), double("weight").multiple()]).optional(),
        ],
        ..WRITE
    },
    handler: Handler::Data(cms_merge),
};
fn cms_merge(cx: &mut DataContext<'_>) -> CommandResult {
    let key = cx.argv[1];
    let destination = lookup_before_write::<CountMin>(&mut cx.db, key)?.ok_or(error(NO_KEY))?;
    let dimensions = destination.dimensions();
    let cell_size = destination.cell_size();
    let count = parse_i64(cx.argv[2]).ok_or(error("CMS: invalid numkeys"))?;
    let count = usize::try_from(count).ok().filter(|&count| count > 0);
    let count = count.ok_or(error("CMS: Number of keys must be positive"))?;
    let args = &cx.argv[3..];
    let weights = match args.split_at_checked(count) {
        Some((_, [])) if after_keyword(args, "WEIGHTS").is_none() => &[][..],
        Some((_, [word, weights @ ..])) if word.eq_ignore_ascii_case(b"WEIGHTS") && weights.len() == count => weights,
        _ if after_keyword(args, "WEIGHTS").is_some() => return Err(error("CMS: wrong number of keys/weights")),
        _ => return Err(error("CMS: wrong number of keys")),
    };
    // A source that is named repeatedly is read once.
    let mut sources = BTreeMap::new();
    for (index, &source) in args[..count].iter().enumerate() {
        let weight =
            weights.get(index).map_or(Some(1), |arg| parse_i64(arg)).ok_or(error("CMS: invalid weight value"))?;
        let sketch = lookup::<CountMin>(&mut cx.db, source)?.ok_or(error(NO_KEY))?;
        if sketch.dimensions() != dimensions {
            return Err(error("CMS: width/depth is not equal"));
        }
        if sketch.cell_size() != cell_size {
            return Err(error("CMS: cell size is not equal"));
        }
        let (_, sum) = sources.entry(source).or_insert_with(|| (sketch.clone(), 0i64));
        *sum = sum.checked_add(weight).ok_or(error(MERGE_OVERFLOW))?;
    }
    // Dropping the destination's clone lets it be modified in place, without a copy.
    let own_weight = sources.remove(key).map_or(0, |(_, weight)| weight);
    let others: Vec<_> = sources.into_values().collect();
    let merged =
        update(&mut cx.db, key, |sketch: &mut CountMin| sketch.merge(own_weight, &others))?.ok_or(error(NO_KEY))?;
    merged.map_err(|_| error(MERGE_OVERFLOW))?;
    cx.db.modified(key);
    reply_ok(cx)
}

const CMS_INFO: Command = Command {
    info: CommandInfo {
        name: "cms.info",
        arity: Arity::Exactly(2),
        since: "2.0.0",
        summary: "Returns the width, depth and total count of a count-min sketch.",
        categories: READS.or(Categories::FAST),
        arguments: &[key("key", 0)],
        ..READ
    },
    handler: Handler::Data(cms_info),
};
fn cms_info(cx: &mut DataContext<'_>) -> CommandResult {
    let sketch = lookup::<CountMin>(&mut cx.db, cx.argv[1])?.ok_or(error(NO_KEY))?;
    let (width, depth) = sketch.dimensions();
    let fields = [("width", width), ("depth", depth), ("count", sketch.total()), ("cell_size", sketch.cell_size())];
    // Older clients read the reply by position, and know only the default size.
    reply_fields(&mut cx.reply, &fields[..3 + usize::from(sketch.cell_size() != CELL_SIZE)]);
    Ok(Outcome::Done)
}

fn check_absent(cx: &mut DataContext<'_>) -> Result<(), CommandError> {
    if !matches!(cx.argv.len(), 4 | 6) {
        return Err(wrong_arity(cx.argv));
    }
    if cx.db.lookup_before_write(cx.argv[1]).is_some() { Err(error("CMS: key already exists")) } else { Ok(()) }
}

/// Creates a sketch. The computed dimensions are propagated, so that they do not depend on a replica's floating-point
/// logarithms.
fn create_sketch(cx: &mut DataContext<'_>, width: u64, depth: u64) -> CommandResult {
    let cell_size = match cx.argv[4..] {
        [word, size] if word.eq_ignore_ascii_case(b"CELL_SIZE") => {
            parse_i64(size).filter(|size| matches!(size, 1 | 2 | 4 | 8)).ok_or(error("CMS: invalid cell size"))? as u64
        }
        [] => CELL_SIZE,
        _ => return Err(wrong_arity(cx.argv)),
    };
    let sketch = CountMin::new(width, depth, cell_size, MemoryLimit::of(cx).budget(0)).map_err(|why| match why {
        CreateError::Invalid => error("CMS: invalid init arguments"),
        CreateError::OutOfMemory => error("CMS: Insufficient memory to create the key"),
    })?;
    let width = width.to_string();
    let depth = depth.to_string();
    let mut argv = vec![&b"CMS.INITBYDIM"[..], cx.argv[1], width.as_bytes(), depth.as_bytes()];
    if cell_size != CELL_SIZE {
        cx.check_replicas(Feature::CountMinCellSize, CELL_SIZES)?;
        cx.db.keyspace().features().has_sized_cells = true;
        argv.extend(&cx.argv[4..]);
    }
    create(cx, sketch);
    cx.propagate_as(&argv);
    reply_ok(cx)
}
