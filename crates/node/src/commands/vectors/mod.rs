//! Vector sets. Adding is in `add`, searching in `search`; this file has the commands that inspect single elements or
//! the set as a whole.

mod add;
mod search;

use std::ops::Bound;

use crate::base::number::parse_i64;
use crate::commands::elements::{RandomChoice, RandomCount, fork_rng, reply_double, reply_missing_key};
use crate::keyspace::Db;
use crate::replication::Feature;
use crate::resp::CommandError;
use crate::spec::*;
use crate::state::{Command, CommandResult, DataContext, Handler, Outcome};
use crate::storage::OwnedEntry;
use crate::storage::vectors::{Quantization, VectorSet};
use crate::types::vectors::{self, DIM_MAX};

/// The name of the feature in the error for an older replica.
pub(super) const VECTOR_SETS: &str = "The vector set type";

/// The commands of this family.
pub(crate) const COMMANDS: &[Command] = &[
    add::VADD,
    VCARD,
    VDIM,
    VEMB,
    VGETATTR,
    VINFO,
    VISMEMBER,
    VLINKS,
    VRANDMEMBER,
    VRANGE,
    VREM,
    VSETATTR,
    search::VSIM,
];

const KEYS: &[KeySpec] = &[KeySpec::first(KeyFlags::RW.or(KeyFlags::ACCESS).or(KeyFlags::UPDATE))];
const MODULE: CommandInfo = CommandInfo { since: "8.0.0", group: Group::Module, keys: KEYS, ..INFO };
const READS: Flags = Flags::MODULE.or(Flags::READONLY);

const VCARD: Command = Command {
    info: CommandInfo {
        name: "vcard",
        arity: Arity::Exactly(2),
        summary: "Counts the elements of a vector set.",
        flags: READS.or(Flags::FAST),
        arguments: &[key("key", 0)],
        ..MODULE
    },
    handler: Handler::Data(|cx| crate::commands::inspect(cx, vcard)),
};

const VDIM: Command = Command {
    info: CommandInfo {
        name: "vdim",
        arity: Arity::Exactly(2),
        summary: "Reports the number of dimensions of the vectors in a vector set.",
        flags: READS.or(Flags::FAST),
        arguments: &[key("key", 0)],
        ..MODULE
    },
    handler: Handler::Data(vdim),
};

const VEMB: Command = Command {
    info: CommandInfo {
        name: "vemb",
        arity: Arity::AtLeast(3),
        complexity: "O(N), N the number of components",
        summary: "Returns the vector of an element, at its stored precision.",
        flags: READS.or(Flags::FAST),
        arguments: &[key("key", 0), string("element"), token("raw", "RAW").optional()],
        ..MODULE
    },
    handler: Handler::Data(vemb),
};

const VGETATTR: Command = Command {
    info: CommandInfo {
        name: "vgetattr",
        arity: Arity::Exactly(3),
        summary: "Returns the attributes of an element.",
        flags: READS.or(Flags::FAST),
        arguments: &[key("key", 0), string("element")],
        ..MODULE
    },
    handler: Handler::Data(vgetattr),
};

const VINFO: Command = Command {
    info: CommandInfo {
        name: "vinfo",
        arity: Arity::Exactly(2),
        summary: "Describes a vector set.",
        flags: READS.or(Flags::FAST),
        arguments: &[key("key", 0)],
        ..MODULE
    },
    handler: Handler::Data(vinfo),
};

const VISMEMBER: Command = Command {
    info: CommandInfo {
        name: "vismember",
        arity: Arity::Exactly(3),
        since: "8.2.0",
        summary: "Reports whether a vector set has an element.",
        flags: READS,
        arguments: &[key("key", 0), string("element")],
        ..MODULE
    },
    handler: Handler::Data(vismember),
};

const VLINKS: Command = Command {
    info: CommandInfo {
        name: "vlinks",
        arity: Arity::AtLeast(3),
        summary: "Lists the neighbours of an element in the graph, from the highest level down.",
        flags: READS.or(Flags::FAST),
        arguments: &[key("key", 0), string("element"), token("withscores", "WITHSCORES").optional()],
        ..MODULE
    },
    handler: Handler::Data(vlinks),
};

const VRANDMEMBER: Command = Command {
    info: CommandInfo {
        name: "vrandmember",
        arity: Arity::AtLeast(2),
        complexity: "O(N), N the number of elements returned",
        summary: "Picks elements of a vector set at random.",
        flags: READS,
        arguments: &[key("key", 0), integer("count").optional()],
        ..MODULE
    },
    handler: Handler::Data(vrandmember),
};

const VRANGE: Command = Command {
    info: CommandInfo {
        name: "vrange",
        arity: Arity::AtLeast(4),
        since: "8.4.0",
        complexity: "O(log(K)+N), K the number of elements and N the number returned",
        summary: "Lists elements in the order of their names.",
        flags: READS,
        arguments: &[key("key", 0), string("start"), string("end"), integer("count").optional()],
        ..MODULE
    },
    handler: Handler::Data(vrange),
};

const VREM: Command = Command {
    info: CommandInfo {
        name: "vrem",
        arity: Arity::Exactly(3),
        complexity: "O(log(N)), N the number of elements",
        summary: "Removes an element from a vector set, and deletes the key if none remain.",
        flags: Flags::MODULE.or(Flags::WRITE),
        arguments: &[key("key", 0), string("element")],
        ..MODULE
    },
    handler: Handler::Data(vrem),
};

const VSETATTR: Command = Command {
    info: CommandInfo {
        name: "vsetattr",
        arity: Arity::Exactly(4),
        summary: "Replaces or removes the JSON attributes of an element.",
        flags: Flags::MODULE.or(Flags::WRITE).or(Flags::FAST),
        growth: Some(|argv, _| Growth::Value.only_if(!argv[3].is_empty())),
        arguments: &[key("key", 0), string("element"), string("json")],
        ..MODULE
    },
    handler: Handler::Data(vsetattr),
};

/// Looks up a key's vector set for reading.
fn lookup<'a>(db: &'a mut Db<'_>, key: &[u8]) -> Result<Option<&'a VectorSet>, CommandError> {
    match db.lookup_read(key) {
        None => Ok(None),
        Some(entry) => vectors::read(entry).map(Some).ok_or(CommandError::WrongType),
    }
}

/// Looks up an element that is about to be changed, and returns its number within the key's vector set.
fn find(db: &mut Db<'_>, key: &[u8], element: &[u8]) -> Result<Option<u32>, CommandError> {
    match db.lookup_before_write(key) {
        None => Ok(None),
        Some(entry) => vectors::read(entry).map(|set| set.find(element)).ok_or(CommandError::WrongType),
    }
}

/// Changes the vector set of a key that holds one.
fn change<R>(db: &mut Db<'_>, key: &[u8], change: impl FnOnce(&mut VectorSet) -> R) -> Option<R> {
    let mut entry = db.lookup_write(key)?;
    let changed = vectors::write(&mut entry).map(change);
    db.modified(key);
    changed
}

/// The arity error, with the command name capitalized as in Redis.
fn wrong_arity(name: &'static str) -> CommandError {
    CommandError::Arity(name.into())
}

fn invalid_vector() -> CommandError {
    CommandError::err("invalid vector specification")
}

/// A vector given as arguments: `FP32` followed by its bytes, or `VALUES` followed by a count and the numbers.
struct VectorArgument {
    components: Vec<f32>,
    /// The index of the argument after the vector.
    end: usize,
}

impl VectorArgument {
    fn parse(argv: &[&[u8]], at: usize) -> Result<VectorArgument, CommandError> {
        let format = argv.get(at);
        let first = argv.get(at + 1).ok_or_else(invalid_vector)?;
        let is = |word: &str| format.is_some_and(|format| format.eq_ignore_ascii_case(word.as_bytes()));
        if is("FP32") {
            let (numbers, rest) = first.as_chunks();
            if !rest.is_empty() || !(1..=DIM_MAX).contains(&numbers.len()) {
                return Err(invalid_vector());
            }
            let components = numbers.iter().map(|number| f32::from_le_bytes(*number)).collect();
            return Ok(VectorArgument { components, end: at + 2 });
        }
        let dim = parse_i64(first).and_then(|dim| usize::try_from(dim).ok());
        let dim = dim.filter(|dim| is("VALUES") && (1..=DIM_MAX).contains(dim)).ok_or_else(invalid_vector)?;
        let from = at + 2;
        let end = at + 2 + dim;
        let numbers = argv.get(from..end).ok_or_else(invalid_vector)?;
        let number = |arg: &&[u8]| crate::base::number::parse_f64(arg).map(|number| number as f32);
        let components = numbers.iter().map(number).collect::<Option<Vec<f32>>>().ok_or_else(invalid_vector)?;
        Ok(VectorArgument { components, end })
    }

    /// Checks that this vector is compatible with the set.
    fn check(&self, set: &VectorSet) -> Result<(), CommandError> {
        let given = self.components.len();
        let dim = set.shape().dim;
        match &set.shape().projection {
            Some(projection) if given == projection.input_dim() || given == dim => Ok(()),
            Some(projection) => Err(projection_mismatch(given, projection.input_dim())),
            None if given == dim => Ok(()),
            None => Err(dim_mismatch(given, dim)),
        }
    }
}

fn dim_mismatch(given: usize, dim: usize) -> CommandError {
    CommandError::err(format!("Vector dimension mismatch - got {given} but set has {dim}"))
}

fn projection_mismatch(given: usize, input_dim: usize) -> CommandError {
    CommandError::err(format!(
        "Input dimension mismatch for projection - got {given} but projection expects {input_dim}"
    ))
}

/// Converts a distance to a similarity: 1 for the same direction, 0 for the opposite direction.
fn similarity(distance: f32) -> f64 {
    1.0 - f64::from(distance) / 2.0
}

fn vcard(cx: &mut DataContext<'_>) -> CommandResult {
    let size = lookup(&mut cx.db, cx.argv[1])?.map_or(0, VectorSet::len);
    cx.reply.int(size as i64);
    Ok(Outcome::Done)
}

fn vdim(cx: &mut DataContext<'_>) -> CommandResult {
    let set = lookup(&mut cx.db, cx.argv[1])?.ok_or(CommandError::err("key does not exist"))?;
    cx.reply.int(set.shape().dim as i64);
    Ok(Outcome::Done)
}

fn vemb(cx: &mut DataContext<'_>) -> CommandResult {
    let is_raw = cx.argv.len() > 3;
    if cx.argv[3..].iter().any(|option| !option.eq_ignore_ascii_case(b"RAW")) {
        return Err(CommandError::err("invalid option"));
    }
    let set = lookup(&mut cx.db, cx.argv[1])?;
    let Some((set, id)) = set.and_then(|set| Some((set, set.find(cx.argv[2])?))) else {
        cx.reply.null();
        return Ok(Outcome::Done);
    };
    let shape = set.shape();
    let stored = set.stored(id);
    if !is_raw {
        let components = shape.components(&stored);
        cx.reply.array(components.len());
        for &component in &components {
            reply_double(&mut cx.reply, f64::from(component));
        }
        return Ok(Outcome::Done);
    }
    let (raw, greatest) = stored.raw(shape.quantization);
    cx.reply.array(3 + usize::from(greatest.is_some()));
    cx.reply.simple(quantization_name(shape.quantization));
    cx.reply.bulk(&raw);
    reply_double(&mut cx.reply, f64::from(stored.length()));
    if let Some(greatest) = greatest {
        reply_double(&mut cx.reply, f64::from(greatest));
    }
    Ok(Outcome::Done)
}

fn quantization_name(quantization: Quantization) -> &'static str {
    match quantization {
        Quantization::F32 => "f32",
        Quantization::Int8 => "int8",
        Quantization::Binary => "bin",
    }
}

fn vgetattr(cx: &mut DataContext<'_>) -> CommandResult {
    let set = lookup(&mut cx.db, cx.argv[1])?;
    match set.and_then(|set| set.attributes(set.find(cx.argv[2])?)) {
        Some(attributes) => cx.reply.bulk(attributes),
        None => cx.reply.null(),
    }
    Ok(Outcome::Done)
}

fn vinfo(cx: &mut DataContext<'_>) -> CommandResult {
    let Some(set) = lookup(&mut cx.db, cx.argv[1])? else {
        cx.reply.null_array();
        return Ok(Outcome::Done);
    };
    let shape = set.shape();
    let numbers = [
        ("hnsw-m", shape.m as u64),
        ("vector-dim", shape.dim as u64),
        ("projection-input-dim", shape.projection.as_ref().map_or(0, |projection| projection.input_dim() as u64)),
        ("size", set.len() as u64),
        ("max-level", set.top_level() as u64),
        ("attributes-count", set.with_attributes() as u64),
        ("vset-uid", set.uid()),
        ("hnsw-max-node-uid", set.added()),
    ];
    cx.reply.map(numbers.len() + 1);
    cx.reply.simple("quant-type");
    cx.reply.simple(quantization_name(shape.quantization));
    for (name, number) in numbers {
        cx.reply.simple(name);
        cx.reply.int(number as i64);
    }
    Ok(Outcome::Done)
}

fn vismember(cx: &mut DataContext<'_>) -> CommandResult {
    let set = lookup(&mut cx.db, cx.argv[1])?;
    cx.reply.bool(set.is_some_and(|set| set.find(cx.argv[2]).is_some()));
    Ok(Outcome::Done)
}

fn vlinks(cx: &mut DataContext<'_>) -> CommandResult {
    let with_scores = match &cx.argv[3..] {
        [] => false,
        [option] if option.eq_ignore_ascii_case(b"WITHSCORES") => true,
        _ => return Err(wrong_arity("VLINKS")),
    };
    let set = lookup(&mut cx.db, cx.argv[1])?;
    let Some((set, id)) = set.and_then(|set| Some((set, set.find(cx.argv[2])?))) else {
        cx.reply.null();
        return Ok(Outcome::Done);
    };
    let stored = set.stored(id);
    cx.reply.array(set.level(id) + 1);
    for level in (0..=set.level(id)).rev() {
        let neighbours = set.neighbours(id, level);
        if with_scores {
            cx.reply.map(neighbours.len())
        } else {
            cx.reply.array(neighbours.len())
        }
        for &other in neighbours {
            cx.reply.bulk(set.name(other));
            if with_scores {
                reply_double(&mut cx.reply, similarity(set.distance(&stored, other)));
            }
        }
    }
    Ok(Outcome::Done)
}

fn vrandmember(cx: &mut DataContext<'_>) -> CommandResult {
    let count = match &cx.argv[2..] {
        [] => None,
        [count] => Some(parse_i64(count).ok_or(CommandError::err("COUNT value is not an integer"))?),
        _ => return Err(wrong_arity("VRANDMEMBER")),
    };
    if count == Some(i64::MIN) {
        return Err(CommandError::err("COUNT value is out of range"));
    }
    let count = count.map(|count| {
        let size = count.unsigned_abs() as usize;
        if count < 0 { RandomCount::Repeating(size) } else { RandomCount::Distinct(size) }
    });
    let mut rng = fork_rng(cx);
    let bin = cx.db.keyspace().garbage.bin();
    let Some(entry) = cx.db.lookup_read(cx.argv[1]) else {
        reply_missing_key(&mut cx.reply, count);
        return Ok(Outcome::Done);
    };
    let set = vectors::read(entry).ok_or(CommandError::WrongType)?;
    let size = set.len();
    let Some(count) = count else {
        cx.reply.bulk(set.name(rng.below(size as u64) as u32));
        return Ok(Outcome::Done);
    };
    let choice = RandomChoice { rng, count, size, pairs: false, bin };
    choice.reply(&mut cx.reply, entry, OwnedEntry::copy_of, |entry, next, reply| {
        let Some(set) = vectors::read(entry) else { return };
        while let Some(id) = next(reply.len()) {
            reply.bulk(set.name(id as u32));
        }
    });
    Ok(Outcome::Done)
}

/// A bound of VRANGE: `[name`, `(name`, or `-` or `+` for none.
fn range_end<'a>(arg: &'a [u8], wrong: &'static str) -> Result<Bound<&'a [u8]>, CommandError> {
    match arg {
        [b'[', name @ ..] if !name.is_empty() => Ok(Bound::Included(name)),
        [b'(', name @ ..] if !name.is_empty() => Ok(Bound::Excluded(name)),
        b"-" | b"+" => Ok(Bound::Unbounded),
        _ => Err(CommandError::err(wrong)),
    }
}

fn vrange(cx: &mut DataContext<'_>) -> CommandResult {
    let count = match &cx.argv[4..] {
        [] => -1,
        [count] => parse_i64(count).ok_or(CommandError::err("invalid COUNT value"))?,
        _ => return Err(wrong_arity("VRANGE")),
    };
    let from = range_end(cx.argv[2], "invalid start range format")?;
    let to = range_end(cx.argv[3], "invalid end range format")?;
    if cx.argv[2] == b"+" || cx.argv[3] == b"-" {
        return Err(CommandError::err("'-' can only be used as first argument, '+' only as second"));
    }
    let count = usize::try_from(count).unwrap_or(usize::MAX);
    let Some(set) = lookup(&mut cx.db, cx.argv[1])? else {
        cx.reply.array(0);
        return Ok(Outcome::Done);
    };
    let is_within = |name: &&[u8]| match to {
        Bound::Included(to) => *name <= to,
        Bound::Excluded(to) => *name < to,
        Bound::Unbounded => true,
    };
    let mark = cx.reply.mark();
    let mut found = 0;
    for name in set.names_from(from).take_while(is_within).take(count) {
        cx.reply.bulk(name);
        found += 1;
    }
    cx.reply.array_at(mark, found);
    Ok(Outcome::Done)
}

fn vrem(cx: &mut DataContext<'_>) -> CommandResult {
    let key = cx.argv[1];
    let element = cx.argv[2];
    let is_there = find(&mut cx.db, key, element)?.is_some();
    if is_there {
        cx.check_replicas(Feature::VectorSets, VECTOR_SETS)?;
        cx.propagation.note_feature(Feature::VectorSets);
        let is_empty = change(&mut cx.db, key, |set| {
            set.remove(element);
            set.is_empty()
        });
        if is_empty == Some(true) {
            cx.db.delete(key);
        }
    }
    cx.reply.bool(is_there);
    Ok(Outcome::Done)
}

fn vsetattr(cx: &mut DataContext<'_>) -> CommandResult {
    let key = cx.argv[1];
    let attributes = Some(cx.argv[3]).filter(|attributes| !attributes.is_empty());
    let found = find(&mut cx.db, key, cx.argv[2])?;
    if let Some(id) = found {
        cx.check_replicas(Feature::VectorSets, VECTOR_SETS)?;
        cx.propagation.note_feature(Feature::VectorSets);
        change(&mut cx.db, key, |set| set.set_attributes(id, attributes));
    }
    cx.reply.bool(found.is_some());
    Ok(Outcome::Done)
}
