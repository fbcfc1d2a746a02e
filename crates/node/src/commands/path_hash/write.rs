//! The commands that set and delete fields and paths.

use crate::keyspace::Notify;
use crate::replication::Feature;
use crate::resp::CommandError;
use crate::spec::*;
use crate::state::{Command, CommandResult, DataContext, Handler, Outcome};
use crate::storage::{PathHash, Type};
use crate::types::{module, path_hash};

use super::{FieldGroup, PATH_HASHES, READ, parse_groups, take_fields};

const SET: CommandInfo = CommandInfo {
    flags: Flags::WRITE.or(Flags::DENYOOM).or(Flags::FAST),
    keys: &[KeySpec::first(KeyFlags::RW.or(KeyFlags::UPDATE))],
    ..READ
};
const DELETE: CommandInfo =
    CommandInfo { flags: Flags::WRITE, keys: &[KeySpec::first(KeyFlags::RW.or(KeyFlags::DELETE))], ..READ };

const FIELD_COUNT: Argument = integer("numfields").token("FIELDS");
const PAIRS: Argument = block("data", &[string("field"), string("value")]).multiple();

pub(super) const PHSET: Command = Command {
    info: CommandInfo {
        name: "phset",
        arity: Arity::AtLeast(7),
        complexity: "O(log N + F) for N paths and F given fields",
        summary: "Sets fields of one path in a path hash, optionally only if none or all of them exist.",
        arguments: &[
            key("key", 0),
            string("path"),
            oneof("condition", &[token("fnx", "FNX"), token("fxx", "FXX")]).optional(),
            FIELD_COUNT,
            PAIRS,
        ],
        ..SET
    },
    handler: Handler::Data(phset),
};

pub(super) const PHMSET: Command = Command {
    info: CommandInfo {
        name: "phmset",
        arity: Arity::AtLeast(7),
        complexity: "O(P log N + F) for N paths, P given paths and F given fields",
        summary: "Sets fields of several paths in a path hash.",
        arguments: &[key("key", 0), block("group", &[string("path"), FIELD_COUNT, PAIRS]).multiple()],
        ..SET
    },
    handler: Handler::Data(phmset),
};

pub(super) const PHDEL: Command = Command {
    info: CommandInfo {
        name: "phdel",
        arity: Arity::AtLeast(3),
        complexity: "O(log N + F) for N paths and F deleted fields",
        summary: "Deletes fields of one path in a path hash, or the whole path.",
        keys: &[KeySpec::first(KeyFlags::RW.or(KeyFlags::ACCESS).or(KeyFlags::DELETE))],
        arguments: &[key("key", 0), string("path"), string("field").multiple().optional()],
        ..DELETE
    },
    handler: Handler::Data(phdel),
};

pub(super) const PHPATHDEL: Command = Command {
    info: CommandInfo {
        name: "phpathdel",
        arity: Arity::AtLeast(3),
        complexity: "O(M log N) for N paths, of which M are deleted",
        summary: "Deletes one path of a path hash, or all paths that begin with it.",
        arguments: &[key("key", 0), string("path"), token("withsubpaths", "WITHSUBPATHS").optional()],
        ..DELETE
    },
    handler: Handler::Data(phpathdel),
};

/// Which of the given fields must exist for PHSET to write.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Required {
    NoField,
    AllFields,
}

fn phset(cx: &mut DataContext<'_>) -> CommandResult {
    let required = match cx.argv[3] {
        word if word.eq_ignore_ascii_case(b"FNX") => Some(Required::NoField),
        word if word.eq_ignore_ascii_case(b"FXX") => Some(Required::AllFields),
        _ => None,
    };
    let mut rest = &cx.argv[3 + usize::from(required.is_some())..];
    let group = FieldGroup { path: cx.argv[2], words: take_fields(&mut rest, 2)? };
    if !rest.is_empty() {
        return Err(CommandError::Syntax);
    }
    if let Some(required) = required
        && !is_met(cx, required, &group)?
    {
        cx.reply.null();
        return Ok(Outcome::Done);
    }
    set(cx, "phset", &[group])
}

fn is_met(cx: &mut DataContext<'_>, required: Required, group: &FieldGroup<'_>) -> Result<bool, CommandError> {
    let entry = cx.db.lookup_before_write(cx.argv[1]);
    let paths = entry.map(|entry| path_hash::read(entry).ok_or(CommandError::WrongType)).transpose()?;
    let fields = paths.and_then(|paths| paths.get(group.path));
    let exists = |name: &[u8]| fields.is_some_and(|fields| fields.get(name).is_some());
    Ok(group.words.iter().step_by(2).all(|name| exists(name) == (required == Required::AllFields)))
}

fn phmset(cx: &mut DataContext<'_>) -> CommandResult {
    let groups = parse_groups(cx.argv, 2)?;
    set(cx, "phmset", &groups)
}

fn set(cx: &mut DataContext<'_>, event: &'static str, groups: &[FieldGroup<'_>]) -> CommandResult {
    cx.check_replicas(Feature::PathHashes, PATH_HASHES)?;
    let key = cx.argv[1];
    let settings = path_hash::settings(crate::commands::hash::limits(cx), cx.db.keyspace().hash_seed());
    let write = |paths: &mut PathHash| {
        for group in groups {
            paths.set(group.path, group.words, settings);
        }
    };
    match cx.db.lookup_write(key) {
        Some(mut entry) => write(module::write(&mut entry).ok_or(CommandError::WrongType)?),
        None => {
            let mut paths = PathHash::default();
            write(&mut paths);
            cx.db.add(key, Type::PathHash, module::new_value(Box::new(paths)), None);
        }
    }
    let field_count: usize = groups.iter().map(|group| group.words.len() / 2).sum();
    cx.db.modified_times(key, field_count as u64);
    cx.db.notify(Notify::PATHHASH, event, key);
    cx.reply.ok();
    Ok(Outcome::Done)
}

fn phdel(cx: &mut DataContext<'_>) -> CommandResult {
    let path = cx.argv[2];
    match &cx.argv[3..] {
        [] => delete(cx, "phdel", |paths| Deletion::Done(usize::from(paths.remove(path)))),
        names => delete(cx, "phdel", |paths| Deletion::Done(paths.remove_fields(path, names))),
    }
}

fn phpathdel(cx: &mut DataContext<'_>) -> CommandResult {
    let path = cx.argv[2];
    let has_subpaths = match cx.argv[3..] {
        [] => false,
        [word] if word.eq_ignore_ascii_case(b"WITHSUBPATHS") => true,
        _ => return Err(CommandError::Syntax),
    };
    delete(cx, "phpathdel", |paths| match (has_subpaths, path) {
        (false, _) => Deletion::Done(usize::from(paths.remove(path))),
        (true, []) => Deletion::WholeKey,
        (true, _) => Deletion::Done(paths.remove_with_prefix(path)),
    })
}

enum Deletion {
    /// This many fields or paths were removed.
    Done(usize),
    /// All paths are to be removed, which another thread may do.
    WholeKey,
}

fn delete(
    cx: &mut DataContext<'_>,
    event: &'static str,
    remove: impl FnOnce(&mut PathHash) -> Deletion,
) -> CommandResult {
    let key = cx.argv[1];
    let Some(mut entry) = cx.db.lookup_write(key) else {
        cx.reply.int(0);
        return Ok(Outcome::Done);
    };
    let paths = module::write(&mut entry).ok_or(CommandError::WrongType)?;
    let (removed, is_empty) = match remove(paths) {
        Deletion::Done(removed) => (removed, paths.is_empty()),
        Deletion::WholeKey => (paths.len(), true),
    };
    if removed > 0 {
        cx.db.modified_times(key, removed as u64);
        cx.db.notify(Notify::PATHHASH, event, key);
    }
    if is_empty {
        cx.db.delete(key);
        cx.db.notify(Notify::GENERIC, "del", key);
    }
    cx.reply.int(removed as i64);
    Ok(Outcome::Done)
}
