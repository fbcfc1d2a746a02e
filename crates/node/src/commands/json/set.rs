//! Commands that write or remove values of any type.

use std::collections::BTreeMap;

use crate::keyspace::{Db, LAZYFREE_EFFORT_MAX};
use crate::resp::CommandError;
use crate::spec::*;
use crate::state::{Command, CommandResult, DataContext, Handler, Outcome};
use crate::storage::{ModuleValue, Object, Type};
use crate::types::json::{Budget, Condition, Container, Document, Path, Precision, Write};
use crate::types::module;

use super::{
    GROWING_WRITE, KEY_AND_OPTIONAL_PATH, WRITE, WRITTEN_KEY, budget, finish, lookup_before_write, modify, no_key,
    parse_value, path_at, reply, wrong_arity,
};

/// The commands of this family.
pub(crate) const COMMANDS: &[Command] = &[JSON_CLEAR, JSON_DEL, JSON_FORGET, JSON_MERGE, JSON_MSET, JSON_SET];

const WRITE_COMPLEXITY: &str = "O(M+N), M the size of the old values and N that of the new ones";
const REMOVE_COMPLEXITY: &str =
    "O(N), N the size of the values, or of the document for a path with wildcards or filters";

const PRECISIONS: [(&str, Precision); 4] =
    [("FP16", Precision::Fp16), ("BF16", Precision::Bf16), ("FP32", Precision::Fp32), ("FP64", Precision::Fp64)];

const JSON_SET: Command = Command {
    info: CommandInfo {
        name: "json.set",
        arity: Arity::AtLeast(4),
        complexity: WRITE_COMPLEXITY,
        summary: "Sets the values at a path, or creates a document.",
        arguments: &[
            key("key", 0),
            string("path"),
            string("value"),
            oneof("condition", &[token("nx", "NX"), token("xx", "XX")]).optional(),
            oneof(
                "fpha",
                &[token("fp16", "FP16"), token("bf16", "BF16"), token("fp32", "FP32"), token("fp64", "FP64")],
            )
            .token("FPHA")
            .optional(),
        ],
        ..GROWING_WRITE
    },
    handler: Handler::Data(json_set),
};
fn json_set(cx: &mut DataContext<'_>) -> CommandResult {
    let mut condition = Condition::Always;
    let mut precision = None;
    let mut args = cx.argv[4..].iter();
    while let Some(arg) = args.next() {
        match arg.to_ascii_uppercase().as_slice() {
            b"NX" if condition == Condition::Always => condition = Condition::IfAbsent,
            b"XX" if condition == Condition::Always => condition = Condition::IfPresent,
            b"FPHA" => {
                let name = args.next().ok_or(CommandError::Syntax)?;
                let found = PRECISIONS.iter().find(|(known, _)| name.eq_ignore_ascii_case(known.as_bytes()));
                precision = Some(found.ok_or(CommandError::err("FPHA must be FP16, BF16, FP32 or FP64"))?);
            }
            b"FORMAT" if args.next().is_some() => {}
            _ => return Err(CommandError::Syntax),
        }
    }
    let exists = lookup_before_write(&mut cx.db, cx.argv[1])?.is_some();
    let mut value = parse_value(cx, 3)?;
    let mut rounded_text = None;
    if let Some((name, precision)) = precision {
        let mut budget = budget(cx);
        let rounded = precision.round_arrays(value.value(), &mut budget);
        value = rounded.ok_or_else(|| CommandError::coded(format!("value out of range for {name}")))?;
        rounded_text = (budget.is_ambiguous && cx.propagates()).then(|| value.value().to_text());
    }
    // Propagate the rounded value without the FPHA option, which avoids propagating the whole document.
    if write(cx, exists, value, Write::Replace, condition)?
        && let Some(text) = rounded_text
        && !cx.propagation.is_rewritten()
    {
        cx.propagate_as(&[b"JSON.SET", cx.argv[1], cx.argv[2], &text]);
    }
    Ok(Outcome::Done)
}

const JSON_MERGE: Command = Command {
    info: CommandInfo {
        name: "json.merge",
        arity: Arity::AtLeast(4),
        since: "2.6.0",
        complexity: WRITE_COMPLEXITY,
        summary: "Applies a merge patch to the values at a path.",
        arguments: &[key("key", 0), string("path"), string("value")],
        ..GROWING_WRITE
    },
    handler: Handler::Data(json_merge),
};
fn json_merge(cx: &mut DataContext<'_>) -> CommandResult {
    match &cx.argv[4..] {
        [] => {}
        [keyword, _] if keyword.eq_ignore_ascii_case(b"FORMAT") => {}
        _ => return Err(CommandError::Syntax),
    }
    let exists = lookup_before_write(&mut cx.db, cx.argv[1])?.is_some();
    let patch = parse_value(cx, 3)?;
    write(cx, exists, patch, Write::Merge, Condition::Always).map(|_| Outcome::Done)
}

const JSON_MSET: Command = Command {
    info: CommandInfo {
        name: "json.mset",
        arity: Arity::AtLeast(4),
        since: "2.6.0",
        complexity: WRITE_COMPLEXITY,
        summary: "Atomically sets values in several documents.",
        keys: &[KeySpec::range(1, -1, 3, WRITTEN_KEY)],
        arguments: &[block("triplet", &[key("key", 0), string("path"), string("value")]).multiple()],
        ..GROWING_WRITE
    },
    handler: Handler::Data(json_mset),
};
fn json_mset(cx: &mut DataContext<'_>) -> CommandResult {
    let (triplets, []) = cx.argv[1..].as_chunks::<3>() else { return Err(wrong_arity(cx.argv)) };
    // The changes are made to clones, which replace the documents only if all succeed.
    let mut staged = BTreeMap::new();
    let mut written = Vec::new();
    let mut budget = budget(cx);
    for (index, triplet @ &[key, path, _]) in triplets.iter().enumerate() {
        let path = Path::parse(path)?;
        let value = parse_value(cx, 3 * index + 3)?;
        let stored = lookup_before_write(&mut cx.db, key)?;
        if path.is_root() {
            staged.insert(key, value);
        } else {
            let stored = stored.ok_or_else(not_at_root)?;
            let document = staged.entry(key).or_insert_with(|| {
                budget.add_input(stored.size());
                stored.clone()
            });
            if !document.set(&path, value, Write::Replace, Condition::Always, &mut budget)? {
                continue;
            }
        }
        written.push(triplet);
    }
    // RedisJSON resolves all paths before the first change, so it must receive the triplets of one key separately.
    let repeats_key = staged.len() < triplets.len();
    if written.len() == triplets.len() {
        cx.reply.ok()
    } else {
        cx.reply.null()
    }
    for &[key, path, value] in written {
        if repeats_key && !budget.is_ambiguous {
            cx.propagate_as(&[b"JSON.MSET", key, path, value]);
        }
        if let Some(document) = staged.remove(key) {
            store(&mut cx.db, key, document);
            finish(cx, key, Some("json.mset"), &budget);
        } else {
            // This key is repeated, and its result has already been propagated.
            finish(cx, key, Some("json.mset"), &Budget::UNLIMITED);
        }
    }
    // These keys are unchanged.
    for key in staged.into_keys() {
        finish(cx, key, None, &budget);
    }
    Ok(Outcome::Done)
}

const JSON_DEL: Command = Command {
    info: CommandInfo {
        name: "json.del",
        arity: Arity::AtLeast(2),
        complexity: REMOVE_COMPLEXITY,
        summary: "Deletes the values at a path, or the whole document.",
        arguments: KEY_AND_OPTIONAL_PATH,
        ..WRITE
    },
    handler: Handler::Data(json_del),
};
const JSON_FORGET: Command = Command {
    info: CommandInfo { name: "json.forget", summary: "An alias of JSON.DEL.", ..JSON_DEL.info },
    handler: Handler::Data(json_del),
};
fn json_del(cx: &mut DataContext<'_>) -> CommandResult {
    let key = cx.argv[1];
    let path = Path::parse(path_at(cx.argv, 2))?;
    let mut budget = budget(cx);
    if path.is_root() {
        let is_deleted = lookup_before_write(&mut cx.db, key)?.is_some() && cx.db.delete(key);
        return reply_changed(cx, is_deleted.into(), "json.del", &budget);
    }
    let deleted = modify(cx, &mut budget, |document, budget| {
        let count = document.delete(&path, budget)?;
        Ok((count, count > 0 && document.value().as_container().is_some_and(Container::is_empty)))
    })?;
    let (count, is_emptied) = deleted.unwrap_or_default();
    // Under the legacy rules, the key is kept even if its root becomes empty.
    if budget.choose(is_emptied, false) {
        cx.db.delete(key);
    }
    reply_changed(cx, count, "json.del", &budget)
}

const JSON_CLEAR: Command = Command {
    info: CommandInfo {
        name: "json.clear",
        arity: Arity::AtLeast(2),
        since: "2.0.0",
        complexity: REMOVE_COMPLEXITY,
        summary: "Empties the arrays and objects at a path, and sets the numbers to zero.",
        arguments: KEY_AND_OPTIONAL_PATH,
        ..WRITE
    },
    handler: Handler::Data(json_clear),
};
fn json_clear(cx: &mut DataContext<'_>) -> CommandResult {
    let path = path_at(cx.argv, 2);
    let mut budget = budget(cx);
    let count = modify(cx, &mut budget, |document, budget| Ok(document.clear(&Path::parse(path)?, budget)?))?;
    reply_changed(cx, count.ok_or_else(no_key)?, "json.clear", &budget)
}

/// Writes a value at the command's path. `exists` says whether the key exists. Returns whether the value was written.
#[inline]
fn write(
    cx: &mut DataContext<'_>,
    exists: bool,
    mut value: Document,
    write: Write,
    condition: Condition,
) -> Result<bool, CommandError> {
    let key = cx.argv[1];
    let mut path = Path::parse(cx.argv[2])?;
    let mut budget = budget(cx);
    if cx.config.json_auto_create_deep_paths && write == Write::Replace && condition != Condition::IfPresent {
        let root = cx.db.view(key).and_then(crate::types::json::read).map(Document::value);
        if path.create_parents(root, &mut value)? {
            // The resulting document is propagated, because a replica or a later start may lack the directive.
            budget.is_ambiguous = true;
            budget.is_legacy = false;
        }
    }
    let is_written = match (exists, path.is_root()) {
        (false, _) if condition == Condition::IfPresent => false,
        (false, false) => return Err(not_at_root()),
        (true, true) if condition == Condition::IfAbsent => false,
        (_, true) if !exists || write == Write::Replace => {
            store(&mut cx.db, key, value);
            true
        }
        _ => {
            modify(cx, &mut budget, |document, budget| Ok(document.set(&path, value, write, condition, budget)?))?
                == Some(true)
        }
    };
    finish(cx, key, is_written.then_some(if write == Write::Merge { "json.merge" } else { "json.set" }), &budget);
    if is_written {
        cx.reply.ok();
    } else {
        cx.reply.null();
    }
    Ok(is_written)
}

/// Replaces or creates the document of a key that has no other type. The key keeps its expiry time.
fn store(db: &mut Db<'_>, key: &[u8], mut document: Document) {
    let Some(mut entry) = db.lookup_write(key) else {
        db.add(key, Type::Json, module::new_value(Box::new(document)), None);
        return;
    };
    std::mem::swap(module::write(&mut entry).expect("a JSON key"), &mut document);
    if document.free_effort() >= LAZYFREE_EFFORT_MAX {
        db.discard_part(Box::new(Object::Module(Box::new(document))));
    }
}

fn reply_changed(cx: &mut DataContext<'_>, count: usize, event: &'static str, budget: &Budget) -> CommandResult {
    finish(cx, cx.argv[1], (count > 0).then_some(event), budget);
    reply::count(&mut cx.reply, count);
    Ok(Outcome::Done)
}

fn not_at_root() -> CommandError {
    CommandError::err("new objects must be created at the root")
}
