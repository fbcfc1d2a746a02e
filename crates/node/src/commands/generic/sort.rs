//! SORT: orders elements by their own value or by external keys (BY), and can return external values (GET).

use std::borrow::Cow;
use std::cmp::Ordering;
use std::ops::Range;

use crate::base::number::{parse_f64, parse_i64};
use crate::base::{Slot, Texts, sort_range};
use crate::commands::store_empty_result;
use crate::commands::unexpired::LiveSet;
use crate::keyspace::{KeepTtl, Notify, lru};
use crate::persistence::rdb::{BuildLimits, Building, Head};
use crate::resp::CommandError;
use crate::spec::*;
use crate::state::audit::{SORT_BY_DENIED, SORT_GET_DENIED};
use crate::state::context::Args;
use crate::state::{Command, CommandResult, DataContext, Handler, Outcome};
use crate::storage::{Headroom, Type};
use crate::types::hash::HashRef;
use crate::types::list::ListRef;
use crate::types::string;
use crate::types::zset::ZsetRef;

pub(super) const SORT: Command = Command {
    info: CommandInfo {
        name: "sort",
        arity: Arity::AtLeast(2),
        since: "1.0.0",
        group: Group::Generic,
        complexity: "O(N+M*log(M)) where N is the number of elements and M the number returned",
        summary: "Sorts a list, set or sorted set, optionally storing the result.",
        flags: Flags::DENYOOM.or(Flags::MOVABLEKEYS).or(Flags::WRITE),
        properties: Properties::READS_UNNAMED_KEYS,
        categories: Categories::DANGEROUS.or(Categories::LIST).or(Categories::SET).or(Categories::SORTEDSET),
        keys: &[
            KeySpec::first(KeyFlags::RO.or(KeyFlags::ACCESS)),
            KeySpec::unknown(KeyFlags::RO.or(KeyFlags::ACCESS)),
            KeySpec::unknown(KeyFlags::OW.or(KeyFlags::UPDATE)),
        ],
        arguments: &[
            key("key", 0),
            pattern("by-pattern").key_spec(1).token("BY").optional().display("pattern"),
            block("limit", &[integer("offset"), integer("count")]).token("LIMIT").optional(),
            pattern("get-pattern").key_spec(1).token("GET").multiple_token().optional().display("pattern"),
            oneof("order", &[token("asc", "ASC"), token("desc", "DESC")]).optional(),
            token("sorting", "ALPHA").optional(),
            key("destination", 2).token("STORE").optional(),
        ],
        ..INFO
    },
    handler: Handler::Data(sort),
};
pub(super) const SORT_RO: Command = Command {
    info: CommandInfo {
        name: "sort_ro",
        arity: Arity::AtLeast(2),
        since: "7.0.0",
        group: Group::Generic,
        complexity: "O(N+M*log(M)) where N is the number of elements and M the number returned",
        summary: "Sorts a list, a set or a sorted set.",
        flags: Flags::MOVABLEKEYS.or(Flags::READONLY),
        properties: Properties::READS_UNNAMED_KEYS,
        categories: Categories::DANGEROUS.or(Categories::LIST).or(Categories::SET).or(Categories::SORTEDSET),
        keys: &[KeySpec::first(KeyFlags::RO.or(KeyFlags::ACCESS)), KeySpec::unknown(KeyFlags::RO.or(KeyFlags::ACCESS))],
        arguments: &[
            key("key", 0),
            pattern("by-pattern").key_spec(1).token("BY").optional().display("pattern"),
            block("limit", &[integer("offset"), integer("count")]).token("LIMIT").optional(),
            pattern("get-pattern").key_spec(1).token("GET").multiple_token().optional().display("pattern"),
            oneof("order", &[token("asc", "ASC"), token("desc", "DESC")]).optional(),
            token("sorting", "ALPHA").optional(),
        ],
        ..INFO
    },
    handler: Handler::Data(sort_ro),
};

/// The options of SORT.
#[derive(Default)]
struct Options<'a> {
    descending: bool,
    alpha: bool,
    limit: Option<(i64, i64)>,
    by: Option<&'a [u8]>,
    get: Vec<&'a [u8]>,
    store: Option<&'a [u8]>,
}

/// The cluster-mode error for a pattern that may name keys in other slots.
fn cross_slot_error(option: &str) -> CommandError {
    CommandError::err(format!(
        "{option} option of SORT denied in Cluster mode when keys formed by the pattern may be in different slots."
    ))
}

impl<'a> Options<'a> {
    /// In a cluster, rejects patterns whose keys may be in another slot than the sorted key.
    fn check_slots(&self, key: &[u8]) -> Result<(), CommandError> {
        let stays = |pattern: &[u8]| Slot::of_sort_pattern(pattern) == Some(Slot::of_key(key));
        if self.by.is_some_and(|pattern| pattern.contains(&b'*') && !stays(pattern)) {
            return Err(cross_slot_error("BY"));
        }
        if self.get.iter().any(|pattern| *pattern != b"#" && !stays(pattern)) {
            return Err(cross_slot_error("GET"));
        }
        Ok(())
    }

    fn parse(argv: &'a [&'a [u8]], may_store: bool, reads_every_key: bool) -> Result<Options<'a>, CommandError> {
        let mut options = Options::default();
        let mut args = Args::new(argv, 2);
        while args.left() > 0 {
            if args.take_word("ASC") {
                options.descending = false;
            } else if args.take_word("DESC") {
                options.descending = true;
            } else if args.take_word("ALPHA") {
                options.alpha = true;
            } else if args.left() >= 3 && args.take_word("LIMIT") {
                options.limit = Some((args.integer()?, args.integer()?));
            } else if may_store && args.left() >= 2 && args.take_word("STORE") {
                options.store = args.next();
            } else if args.left() >= 2 && args.take_word("BY") {
                options.by = args.next();
                let reads_keys = options.by.is_some_and(|pattern| pattern.contains(&b'*'));
                if reads_keys && !reads_every_key {
                    return Err(SORT_BY_DENIED);
                }
            } else if args.left() >= 2 && args.take_word("GET") {
                // Redis and Valkey deny even the patterns that read no key, such as `#`.
                if !reads_every_key {
                    return Err(SORT_GET_DENIED);
                }
                options.get.extend(args.next());
            } else {
                return Err(CommandError::Syntax);
            }
        }
        Ok(options)
    }
}

/// The elements of a list, set or sorted set, in its own order.
fn elements_of(cx: &mut DataContext<'_>, key: &[u8]) -> Result<(Option<Type>, Texts), CommandError> {
    let mut elements = Texts::default();
    let mut digits = itoa::Buffer::new();
    let clock = cx.db.field_clock();
    cx.db.expire_due_members(key);
    let Some(entry) = cx.db.lookup_read(key) else { return Ok((None, elements)) };
    if let Some(list) = ListRef::of(entry) {
        list.for_range(0, list.len(), |element| elements.push(element.as_bytes(&mut digits)));
    } else if let Some(set) = LiveSet::of(entry, clock) {
        for member in set.iter() {
            elements.push(member.as_bytes(&mut digits));
        }
    } else {
        let zset = ZsetRef::of(entry).ok_or(CommandError::WrongType)?;
        for (member, _) in zset.iter() {
            elements.push(member.as_bytes(&mut digits));
        }
    }
    Ok((Some(entry.value_type()), elements))
}

/// Resolves a pattern for one element: `#` is the element, `a*b` a string key, `a*b->f` a field of a hash.
fn lookup_by_pattern(cx: &mut DataContext<'_>, pattern: &[u8], element: &[u8]) -> Option<Vec<u8>> {
    if pattern == b"#" {
        return Some(element.to_vec());
    }
    let star = pattern.iter().position(|&byte| byte == b'*')?;
    let arrow = pattern[star..].windows(2).position(|pair| pair == b"->").map(|at| star + at);
    let (name, field) = match arrow {
        Some(at) if at + 2 < pattern.len() => (&pattern[..at], Some(&pattern[at + 2..])),
        _ => (pattern, None),
    };
    let key = [&name[..star], element, &name[star + 1..]].concat();
    let clock = cx.db.field_clock();
    let entry = cx.db.lookup_read(&key)?;
    match field {
        None if entry.value_type() == Type::String => Some(string::bytes(entry).into_owned()),
        Some(name) => {
            let field = HashRef::of(entry)?.get(name)?;
            if field.expire_at.is_some_and(|at| at < clock.0) {
                cx.db.expire_looked_up_fields(&key, [name]);
                return None;
            }
            Some(field.value.as_bytes(&mut itoa::Buffer::new()).to_vec())
        }
        None => None,
    }
}

/// Sorts `elements` far enough that the indexes in `wanted` are in their final order.
fn sort_elements(
    cx: &mut DataContext<'_>,
    options: &Options<'_>,
    elements: &mut [&[u8]],
    wanted: Range<usize>,
) -> Result<(), CommandError> {
    let directed = |order: Ordering| if options.descending { order.reverse() } else { order };
    match (options.alpha, options.by) {
        (true, None) => elements.sort_unstable_by(|a, b| directed(a.cmp(b))),
        (true, Some(pattern)) => {
            let weights = lookup_all(cx, &[pattern], elements)?;
            let mut rows: Vec<_> = weights.into_iter().zip(elements.iter().copied()).collect();
            // Matches Redis in the order and selection of elements that compare equal.
            if wanted.len() < rows.len() {
                sort_range(&mut rows, wanted, |a, b| directed(a.0.cmp(&b.0)));
            } else {
                rows.sort_by(|a, b| directed(a.0.cmp(&b.0)));
            }
            for (element, row) in elements.iter_mut().zip(rows) {
                *element = row.1;
            }
        }
        (false, by) => {
            let mut rows = Vec::with_capacity(elements.len());
            for &element in &*elements {
                let text = match by {
                    Some(pattern) => lookup_by_pattern(cx, pattern, element).map(Cow::Owned),
                    None => Some(Cow::Borrowed(element)),
                };
                let weight = match text.as_deref() {
                    None => 0,
                    // Redis 8.2 and Russet 0.9 read an empty string as zero, and propagate the command.
                    Some([]) if cx.is_repeated() => 0,
                    Some(text) => parse_weight(text)?,
                };
                rows.push((weight, element));
            }
            // Equal weights are ordered by their elements, so that the result is deterministic.
            let order = |a: &(i64, &[u8]), b: &(i64, &[u8])| directed(a.cmp(b));
            if wanted.end < rows.len() {
                rows.select_nth_unstable_by(wanted.end, order);
            }
            rows[..wanted.end].sort_unstable_by(order);
            for (element, row) in elements.iter_mut().zip(rows) {
                *element = row.1;
            }
        }
    }
    Ok(())
}

/// Parses a number, and returns an integer with the same order.
fn parse_weight(text: &[u8]) -> Result<i64, CommandError> {
    let number = parse_i64(text).map(|n| n as f64).or_else(|| parse_f64(text));
    let number = number.ok_or_else(|| CommandError::err("One or more scores can't be converted into double"))?;
    let magnitude = number.abs().to_bits() as i64;
    Ok(if number < 0.0 { -magnitude } else { magnitude })
}

fn sort_command(cx: &mut DataContext<'_>, may_store: bool) -> CommandResult {
    let argv = cx.argv;
    let mut options = Options::parse(argv, may_store, cx.reads_every_key)?;
    if cx.config.cluster_enabled && !cx.config.cluster_pinned_databases.contains(cx.db.index().0) {
        options.check_slots(argv[1])?;
    }
    let mut is_sorted = options.by.is_none_or(|pattern| pattern.contains(&b'*'));
    let (type_, texts) = elements_of(cx, argv[1])?;
    let mut elements: Vec<&[u8]> = texts.iter().collect();
    if options.descending && !is_sorted && type_ != Some(Type::Set) {
        elements.reverse();
    }
    // A set is unordered, but a result that is stored or passed to a script must be deterministic.
    if (options.store.is_some() || cx.db.keyspace().for_script) && type_ == Some(Type::Set) && !is_sorted {
        is_sorted = true;
        options.alpha = true;
        options.by = None;
    }
    let count = elements.len() as i64;
    let (start, end) = match options.limit {
        None => (0, count),
        Some((offset, many)) => {
            let start = offset.clamp(0, count);
            (start, if many < 0 { count } else { start.saturating_add(many).min(count) })
        }
    };
    let wanted = start as usize..end.max(start) as usize;
    if is_sorted {
        sort_elements(cx, &options, &mut elements, wanted.clone())?;
    }
    let elements = &elements[wanted];
    let results = if options.get.is_empty() {
        elements.iter().map(|&element| Some(Cow::Borrowed(element))).collect()
    } else {
        lookup_all(cx, &options.get, elements)?
    };
    match options.store {
        Some(destination) => {
            // Propagate the result: elements with equal weights keep the order of the source's encoding, which may
            // differ on a replica.
            let is_ambiguous = is_sorted && options.alpha && options.by.is_some() && !results.is_empty();
            store(cx, destination, &results);
            if is_ambiguous && cx.propagates() {
                propagate_list(cx, destination, &results);
                super::propagate_blessing(cx, destination);
            }
        }
        None => {
            cx.reply.array(results.len());
            for result in results {
                match result {
                    Some(bytes) => cx.reply.bulk(&bytes),
                    None => cx.reply.null(),
                }
            }
        }
    }
    Ok(Outcome::Done)
}

/// Resolves each pattern for each element. The results can be far larger than the request and the data together.
fn lookup_all(
    cx: &mut DataContext<'_>,
    patterns: &[&[u8]],
    elements: &[&[u8]],
) -> Result<Vec<Option<Cow<'static, [u8]>>>, CommandError> {
    const UNCHECKED_BYTES: usize = 1 << 20;
    let process_limit = if cx.is_repeated() { 0 } else { cx.db.keyspace().process_limit };
    // The reply or the stored list is a second copy.
    let bytes_max = UNCHECKED_BYTES.max(Headroom::below_process_limit(process_limit).bytes() / 2);
    let too_large = || CommandError::coded("OOM the values that SORT looks up would exceed the available memory");
    let count = elements.len().saturating_mul(patterns.len());
    let mut bytes = count.saturating_mul(size_of::<Option<Cow<'_, [u8]>>>());
    if bytes > bytes_max {
        return Err(too_large());
    }
    let mut results = Vec::with_capacity(count);
    for element in elements {
        for pattern in patterns {
            let result = lookup_by_pattern(cx, pattern, element);
            bytes += result.as_ref().map_or(0, Vec::len);
            if bytes > bytes_max {
                return Err(too_large());
            }
            results.push(result.map(Cow::Owned));
        }
    }
    Ok(results)
}

fn propagate_list(cx: &mut DataContext<'_>, destination: &[u8], elements: &[Option<Cow<'_, [u8]>>]) {
    const ELEMENTS_PER_COMMAND: usize = 1024;
    cx.propagate_as(&[b"DEL", destination]);
    for chunk in elements.chunks(ELEMENTS_PER_COMMAND) {
        let mut argv = vec![b"RPUSH".as_slice(), destination];
        argv.extend(chunk.iter().map(|element| element.as_deref().unwrap_or_default()));
        cx.propagate_as(&argv);
    }
}

fn store(cx: &mut DataContext<'_>, destination: &[u8], results: &[Option<Cow<'_, [u8]>>]) {
    let count = results.len();
    if count == 0 {
        store_empty_result(cx, destination);
    } else {
        let limits = BuildLimits::new(cx.config, cx.db.keyspace().hash_seed());
        let lru = lru::initial(&cx.db.keyspace().policy, cx.now);
        let head = Head { key: destination, expire: None, lru };
        let mut list = Building::new(&limits, head, Type::List, count, b"");
        for element in results {
            list.push(element.as_deref().unwrap_or_default());
        }
        list.finish().into_value(|value| cx.db.set_value(destination, Type::List, value, KeepTtl::Clear));
        cx.db.modified_times(destination, count as u64);
        cx.db.notify(Notify::LIST, "sortstore", destination);
    }
    cx.reply.int(count as i64);
}

fn sort(cx: &mut DataContext<'_>) -> CommandResult {
    sort_command(cx, true)
}

fn sort_ro(cx: &mut DataContext<'_>) -> CommandResult {
    sort_command(cx, false)
}
