//! The commands of RedisBloom, with its replies and error texts. This file holds what the five families share: key
//! access, the memory limit, and the creation of filters.

pub mod bloom;
pub mod count_min;
pub mod cuckoo;
pub mod tdigest;
pub mod topk;

use crate::base::number::parse_i64;
use crate::config::MaxmemoryPolicy;
use crate::keyspace::Db;
use crate::resp::{CommandError, Reply};
use crate::spec::*;
use crate::state::context::known_memory;
use crate::state::{CommandResult, DataContext, Outcome};
use crate::storage::{Headroom, alloc};
use crate::types::sketch::{self, Budget, Layered, Sketch};

// ACL key permissions follow from ACCESS and UPDATE. RedisBloom omits both, so it does not enforce `%R~` and `%W~`.
const READ_KEY: KeyFlags = KeyFlags::RO.or(KeyFlags::ACCESS);
const WRITTEN_KEY: KeyFlags = KeyFlags::RW.or(KeyFlags::UPDATE);

const READ: CommandInfo = CommandInfo {
    group: Group::Module,
    flags: Flags::MODULE.or(Flags::READONLY),
    keys: &[KeySpec::first(READ_KEY)],
    ..INFO
};
const FAST_READ: CommandInfo = CommandInfo { flags: READ.flags.or(Flags::FAST), ..READ };
const WRITE: CommandInfo = CommandInfo {
    flags: Flags::MODULE.or(Flags::WRITE).or(Flags::DENYOOM),
    keys: &[KeySpec::first(WRITTEN_KEY)],
    ..READ
};
/// The keys of a merge: the destination, and a counted list of sources.
const MERGE_KEYS: &[KeySpec] = &[KeySpec::first(WRITTEN_KEY), KeySpec::counted(2, READ_KEY)];
/// The key of a command that needs both permissions, such as a write that replies with stored counts or items.
const READ_WRITE_KEYS: &[KeySpec] = &[KeySpec::first(WRITTEN_KEY.or(KeyFlags::ACCESS))];
/// RedisBloom declares the key of SCANDUMP as RW, although the command only reads it.
const SCANDUMP_KEYS: &[KeySpec] = &[KeySpec::first(KeyFlags::RW.or(KeyFlags::ACCESS))];

/// The largest capacity of a new filter.
const CAPACITY_MAX: i64 = 1 << 30;
/// The largest growth factor of a filter.
const EXPANSION_MAX: i64 = 32_768;

/// The limits on one allocation. Unlike other values, a filter can be far larger than the command that creates it.
#[derive(Clone, Copy)]
pub(super) struct MemoryLimit {
    system_memory: usize,
    working_memory: usize,
    /// Zero if there is no limit.
    maxmemory: usize,
    /// Whether eviction can free memory after the allocation.
    evicts: bool,
}

impl MemoryLimit {
    /// A command from a master or the AOF has already succeeded once, so only the machine's memory limits it.
    #[inline]
    pub(super) fn of(cx: &mut DataContext<'_>) -> MemoryLimit {
        let is_repeated = cx.is_repeated();
        let evicts = cx.config.maxmemory_policy != MaxmemoryPolicy::NoEviction;
        let keyspace = cx.db.keyspace();
        MemoryLimit {
            system_memory: if is_repeated { keyspace.system_memory } else { keyspace.process_limit },
            working_memory: keyspace.working_memory,
            maxmemory: if is_repeated { 0 } else { cx.config.maxmemory as usize },
            evicts,
        }
    }

    /// The number of bytes that may still be allocated for a value whose current size is `value_bytes`.
    #[cold]
    pub(super) fn budget(self, value_bytes: usize) -> Budget {
        let headroom = Headroom::below(known_memory(self.system_memory));
        let data = alloc::used_memory().saturating_sub(self.working_memory);
        let allowed = match self.maxmemory {
            0 => usize::MAX,
            maxmemory => maxmemory.saturating_sub(if self.evicts { value_bytes } else { data }),
        };
        Budget(allowed.min(headroom.bytes()))
    }
}

/// The value of a key that is read.
#[inline]
fn lookup<'a, T: Sketch>(db: &'a mut Db<'_>, key: &[u8]) -> Result<Option<&'a T>, CommandError> {
    db.lookup_read(key).map(|entry| sketch::read(entry).ok_or(CommandError::WrongType)).transpose()
}

/// The value of a key that is about to be created or replaced.
fn lookup_before_write<'a, T: Sketch>(db: &'a mut Db<'_>, key: &[u8]) -> Result<Option<&'a T>, CommandError> {
    db.lookup_before_write(key).map(|entry| sketch::read(entry).ok_or(CommandError::WrongType)).transpose()
}

/// Calls `change` with the value of a key. None if the key does not exist. The caller must signal that the key was
/// modified.
#[inline]
fn update<T: Sketch, R>(
    db: &mut Db<'_>,
    key: &[u8],
    change: impl FnOnce(&mut T) -> R,
) -> Result<Option<R>, CommandError> {
    let Some(mut entry) = db.lookup_write(key) else { return Ok(None) };
    Ok(Some(change(sketch::write(&mut entry).ok_or(CommandError::WrongType)?)))
}

/// Adds the command's key, which does not exist.
fn create<T: Sketch>(cx: &mut DataContext<'_>, value: T) {
    cx.db.add(cx.argv[1], T::TYPE, sketch::new_value(value), None);
    cx.db.modified(cx.argv[1]);
}

/// Adds the command's key with an empty filter. The creation is propagated as a LOADCHUNK of the header, which holds every
/// parameter, so the result does not depend on the settings of a replica.
fn create_filter<T: Sketch + Layered>(cx: &mut DataContext<'_>, loadchunk: &[u8], filter: T) {
    if cx.propagates() {
        cx.propagate_as(&[loadchunk, cx.argv[1], b"1", &filter.header()]);
    }
    create(cx, filter);
}

/// Replies to SCANDUMP with the next cursor and the chunk at `cursor`. Cursor 0 selects the filter's header. Returns
/// false if there is no such chunk.
fn reply_chunk(reply: &mut Reply<'_>, filter: &impl Layered, cursor: i64) -> bool {
    let (next, chunk) = match cursor {
        0 => (1, filter.header()),
        ..0 => return false,
        _ => match filter.chunk(cursor as u64 - 1) {
            Some(chunk) => (cursor + chunk.len() as i64, chunk),
            None => return false,
        },
    };
    reply.array(2);
    reply.int(next);
    reply.bulk(&chunk);
    true
}

/// Replies with a map of integers.
fn reply_fields(reply: &mut Reply<'_>, fields: &[(&str, u64)]) {
    reply.map(fields.len());
    for (name, value) in fields {
        reply.simple(name);
        reply.int(*value as i64);
    }
}

fn reply_ok(cx: &mut DataContext<'_>) -> CommandResult {
    cx.reply.ok();
    Ok(Outcome::Done)
}

/// An error with exactly this text. Many of RedisBloom's errors have no error code.
fn error(text: &'static str) -> CommandError {
    CommandError::coded(text)
}

fn wrong_arity(argv: &[&[u8]]) -> CommandError {
    CommandError::Arity(String::from_utf8_lossy(argv[0]).to_ascii_lowercase().into())
}

/// An integer within a range.
fn parse_within(arg: &[u8], range: std::ops::RangeInclusive<i64>) -> Option<i64> {
    parse_i64(arg).filter(|number| range.contains(number))
}

/// The arguments after the first occurrence of a keyword.
fn after_keyword<'a>(args: &'a [&'a [u8]], keyword: &str) -> Option<&'a [&'a [u8]]> {
    args.iter().position(|arg| arg.eq_ignore_ascii_case(keyword.as_bytes())).map(|index| &args[index + 1..])
}

/// Is the argument the keyword, or an abbreviation of it?
fn abbreviates(arg: &[u8], keyword: &str) -> bool {
    !arg.is_empty() && keyword.as_bytes().get(..arg.len()).is_some_and(|prefix| prefix.eq_ignore_ascii_case(arg))
}
