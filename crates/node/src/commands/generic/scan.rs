//! Commands that iterate over or search for keys.

use crate::base::UnixMillis;
use crate::base::glob::{self, Case};
use crate::commands::elements::scan_cursor;
use crate::config::Config;
use crate::keyspace::{Db, DbIndex, KeyFilter};
use crate::resp::{CommandError, Reply};
use crate::spec::*;
use crate::state::context::Args;
use crate::state::{
    Command, CommandResult, DataContext, Handler, Header, Outcome, Propagation, SLICED_ELEMENTS_MIN, SlicedReply, Step,
};

/// The number of empty buckets that may be skipped per requested key.
const BUCKETS_PER_KEY: i64 = 10;
/// The number of keys that RANDOMKEY samples for a user who may see only some, before it searches the whole database.
const SAMPLES_MAX: usize = 1000;
/// The number of keys that BLESS SCAN visits without COUNT.
const BLESSED_COUNT_DEFAULT: i64 = 1024;

pub(super) const KEYS: Command = Command {
    info: CommandInfo {
        name: "keys",
        arity: Arity::Exactly(2),
        since: "1.0.0",
        group: Group::Generic,
        complexity: "O(N) where N is the number of keys in the database",
        summary: "Lists all keys that match a pattern.",
        flags: Flags::READONLY,
        properties: Properties::LISTS_KEYS,
        categories: Categories::DANGEROUS.or(Categories::KEYSPACE),
        arguments: &[pattern("pattern")],
        tips: &["nondeterministic_output_order", "request_policy:all_shards"],
        ..INFO
    },
    handler: Handler::Data(keys),
};
pub(super) const RANDOMKEY: Command = Command {
    info: CommandInfo {
        name: "randomkey",
        arity: Arity::Exactly(1),
        since: "1.0.0",
        group: Group::Generic,
        complexity: "O(1)",
        summary: "Picks a key of the database at random.",
        flags: Flags::READONLY,
        properties: Properties::LISTS_KEYS,
        categories: Categories::KEYSPACE,
        tips: &["nondeterministic_output", "request_policy:all_shards", "response_policy:special"],
        ..INFO
    },
    handler: Handler::Data(randomkey),
};
pub(super) const SCAN: Command = Command {
    info: CommandInfo {
        name: "scan",
        arity: Arity::AtLeast(2),
        since: "2.8.0",
        group: Group::Generic,
        complexity: "O(1) for each call, O(N) for a whole iteration",
        summary: "Scans the keys of the database incrementally with a cursor.",
        flags: Flags::READONLY,
        properties: Properties::LISTS_KEYS,
        categories: Categories::KEYSPACE,
        arguments: &[
            integer("cursor"),
            pattern("pattern").token("MATCH").optional(),
            integer("count").token("COUNT").optional(),
            string("type").token("TYPE").optional().since("6.0.0"),
            token("unfiltered", "UNFILTERED").optional(),
        ],
        tips: &["nondeterministic_output", "request_policy:special", "response_policy:special"],
        ..INFO
    },
    handler: Handler::Data(scan),
};

fn keys(cx: &mut DataContext<'_>) -> CommandResult {
    let pattern = cx.argv[1];
    let filter = cx.key_filter();
    if cx.db.len() >= SLICED_ELEMENTS_MIN || filter.is_some() {
        return Ok(keys_sliced(cx.db.index(), pattern.to_vec(), filter));
    }
    let all = pattern == b"*";
    let now = cx.db.field_clock().0;
    let mark = cx.reply.mark();
    let mut count = 0;
    let reply = &mut cx.reply;
    cx.db.for_each(|entry| {
        let is_due = entry.expire_at().is_some_and(|at| now > at);
        if !is_due && (all || glob::is_match(pattern, entry.key(), Case::Sensitive)) {
            reply.bulk(entry.key());
            count += 1;
        }
    });
    reply.array_at(mark, count);
    Ok(Outcome::Done)
}

fn keys_sliced(db: DbIndex, mut pattern: Vec<u8>, mut filter: Option<KeyFilter>) -> Outcome {
    let mut scan = None;
    let mut count = 0;
    SlicedReply::outcome(None, move |keyspace, reply| {
        let scan = scan.get_or_insert_with(|| keyspace.begin_key_scan(db, std::mem::take(&mut pattern), filter.take()));
        let Some(names) = scan.next_batch(keyspace) else { return Step::Done(Header::Array(count)) };
        for name in names.iter() {
            reply.bulk(name);
        }
        count += names.len();
        Step::Counting { memory_bytes: scan.memory_bytes() }
    })
}

fn randomkey(cx: &mut DataContext<'_>) -> CommandResult {
    expire_separately(cx.propagation, cx.deny_blocking);
    if let Some(filter) = cx.key_filter() {
        return random_filtered_key(cx, filter);
    }
    match random_key(cx) {
        Some(key) => cx.reply.bulk(&key),
        None => cx.reply.null(),
    }
    Ok(Outcome::Done)
}

fn random_key(cx: &mut DataContext<'_>) -> Option<Vec<u8>> {
    if keeps_expired_keys(cx.config, cx.deny_blocking) {
        return cx.db.without_lazy_expiry(|db| db.random_key());
    }
    cx.db.random_key()
}

/// RANDOMKEY among the keys that pass the filter.
fn random_filtered_key(cx: &mut DataContext<'_>, filter: KeyFilter) -> CommandResult {
    for _ in 0..cx.db.len().min(SAMPLES_MAX) {
        let Some(key) = random_key(cx) else { break };
        if filter.admits(&key) {
            cx.reply.bulk(&key);
            return Ok(Outcome::Done);
        }
    }
    // Unlike KEYS, this command is not in @dangerous, so it must not block the event loop.
    if !cx.db.keyspace().has_free_key_scan() {
        return Err(CommandError::err("Too many searches of the database are running. Try again, or use SCAN"));
    }
    Ok(search_random_key(cx.db.index(), filter))
}

/// Searches the database in slices, as KEYS does, and picks one of the matches by reservoir sampling.
fn search_random_key(db: DbIndex, filter: KeyFilter) -> Outcome {
    let mut filter = Some(filter);
    let mut scan = None;
    let mut count = 0;
    let mut picked = None;
    SlicedReply::outcome(None, move |keyspace, reply| {
        let scan = scan.get_or_insert_with(|| keyspace.begin_key_scan(db, b"*".to_vec(), filter.take()));
        if let Some(names) = scan.next_batch(keyspace) {
            for name in names.iter() {
                count += 1;
                if keyspace.rng.below(count) == 0 {
                    picked = Some(name.to_vec());
                }
            }
            return Step::Counting { memory_bytes: scan.memory_bytes() };
        }
        match &picked {
            Some(name) => reply.bulk(name),
            None => reply.null(),
        }
        Step::Done(Header::Written)
    })
}

fn scan(cx: &mut DataContext<'_>) -> CommandResult {
    let argv = cx.argv;
    reply_page(cx, argv[1], || Walk::parse(Args::new(argv, 2)))
}

/// Scans from `cursor` with the options that `parse` returns, and replies with the next cursor and the keys.
#[inline]
pub(super) fn reply_page<'a>(
    cx: &mut DataContext<'_>,
    cursor: &[u8],
    parse: impl FnOnce() -> Result<Walk<'a>, CommandError>,
) -> CommandResult {
    let cursor = scan_cursor(cursor)?;
    let mut walk = parse()?;
    walk.set_filter(cx.key_filter())?;
    // A cursor beyond the last position finishes the scan, as an unknown cursor does in Redis.
    let mut position = cx.db.decode_cursor(cursor);
    while let Some(at) = position
        && walk.continues()
    {
        let now = cx.db.field_clock();
        position = Some(walk.step(&mut cx.db, at, now)).filter(|next| *next != 0);
    }
    let next_cursor = position.map_or(0, |position| cx.db.encode_cursor(position));
    cx.reply.array(2);
    cx.reply.bulk_int(next_cursor as i64);
    expire_separately(cx.propagation, cx.deny_blocking);
    if walk.is_blessed_only || keeps_expired_keys(cx.config, cx.deny_blocking) {
        walk.keep_expired_keys();
    }
    walk.finish(&mut cx.db, &mut cx.reply);
    Ok(Outcome::Done)
}

/// Makes the running command propagate its deletions of expired keys without MULTI, because the keys are unrelated and
/// may belong to different slots. If the command is nested in a transaction or script, the deletions stay part of that
/// unit.
pub(in crate::commands) fn expire_separately(propagation: &mut Propagation, is_nested: bool) {
    if !is_nested {
        propagation.end_unit();
    }
}

/// Whether a command must not delete the arbitrary expired keys that it finds, because the deletions would become part
/// of a transaction that spans slots.
pub(in crate::commands) fn keeps_expired_keys(config: &Config, is_nested: bool) -> bool {
    is_nested && !config.lazyexpire_nested_arbitrary_keys
}

/// The options and results of one SCAN or CLUSTERSCAN call.
pub(in crate::commands) struct Walk<'a> {
    pub(crate) pattern: Option<&'a [u8]>,
    /// The value of the TYPE option.
    pub(crate) type_: Option<&'a [u8]>,
    is_blessed_only: bool,
    /// The option UNFILTERED: the caller needs every key.
    refuses_filter: bool,
    filter: Option<KeyFilter>,
    /// The approximate number of keys to visit.
    wanted: i64,
    looked_at: i64,
    buckets: i64,
    /// The matching keys in one buffer, and the length of each.
    found: Vec<u8>,
    found_lens: Vec<usize>,
    due: Vec<Vec<u8>>,
}

impl Default for Walk<'_> {
    fn default() -> Self {
        // The initial capacity is enough for the default COUNT.
        let found = Vec::with_capacity(1024);
        let found_lens = Vec::with_capacity(32);
        Walk {
            pattern: None,
            type_: None,
            is_blessed_only: false,
            refuses_filter: false,
            filter: None,
            wanted: 10,
            looked_at: 0,
            buckets: 0,
            found,
            found_lens,
            due: Vec::new(),
        }
    }
}

impl<'a> Walk<'a> {
    /// Parses the options of SCAN.
    pub(crate) fn parse(mut args: Args<'a>) -> Result<Walk<'a>, CommandError> {
        let mut walk = Walk::default();
        while args.left() > 0 {
            if args.take_word("UNFILTERED") {
                walk.refuses_filter = true;
            } else if args.left() == 1 || !walk.take_option(&mut args)? {
                return Err(CommandError::Syntax);
            }
        }
        Ok(walk)
    }

    /// Parses the options of BLESS SCAN. Blessed keys are usually rare, so ten keys are visited for each of COUNT.
    pub(crate) fn parse_blessed(mut args: Args<'a>) -> Result<Walk<'a>, CommandError> {
        let mut walk = Walk { is_blessed_only: true, wanted: BLESSED_COUNT_DEFAULT, ..Walk::default() };
        while args.left() > 0 {
            if args.take_word("UNFILTERED") {
                walk.refuses_filter = true;
            } else if args.left() > 1 && args.take_word("COUNT") {
                walk.wanted = args.integer()?.saturating_mul(10);
            } else {
                return Err(CommandError::Syntax);
            }
            if walk.wanted < 1 {
                return Err(CommandError::err(format!("value is out of range, value must between 1 and {}", i64::MAX)));
            }
        }
        Ok(walk)
    }

    /// Parses the next option with its value. False if it is not a scan option.
    pub(crate) fn take_option(&mut self, args: &mut Args<'a>) -> Result<bool, CommandError> {
        if args.take_word("COUNT") {
            self.wanted = args.integer()?;
            if self.wanted < 1 {
                return Err(CommandError::Syntax);
            }
        } else if args.take_word("MATCH") {
            self.pattern = args.next().filter(|pattern| *pattern != b"*");
        } else if args.take_word("TYPE") {
            self.type_ = args.next();
        } else {
            return Ok(false);
        }
        Ok(true)
    }

    /// Limits the result to the key names that the client may see.
    ///
    /// # Errors
    /// If there is a filter, and the request has the option UNFILTERED.
    pub(crate) fn set_filter(&mut self, filter: Option<KeyFilter>) -> Result<(), CommandError> {
        if self.refuses_filter && filter.is_some() {
            return Err(CommandError::coded("NOPERM UNFILTERED needs the permission to read all keys"));
        }
        self.filter = filter;
        Ok(())
    }

    /// Should this call keep scanning? Empty buckets are skipped, up to a limit.
    pub(crate) fn continues(&self) -> bool {
        self.looked_at < self.wanted && self.buckets < self.wanted.saturating_mul(BUCKETS_PER_KEY)
    }

    /// Scans one bucket, and returns the cursor of the next bucket, or 0 at the end.
    pub(crate) fn step(&mut self, db: &mut Db<'_>, cursor: u64, now: UnixMillis) -> u64 {
        self.buckets += 1;
        db.scan(cursor, |entry| {
            self.looked_at += 1;
            let is_wanted = self.pattern.is_none_or(|pattern| glob::is_match(pattern, entry.key(), Case::Sensitive));
            if !is_wanted || self.is_blessed_only && !entry.is_blessed() {
                return;
            }
            let key = entry.key();
            if entry.expire_at().is_some_and(|at| now.0 > at) {
                self.due.push(key.to_vec());
            } else if self.type_.is_none_or(|name| name.eq_ignore_ascii_case(entry.value_type().name().as_bytes())) {
                self.found.extend_from_slice(key);
                self.found_lens.push(key.len());
            }
        })
    }

    /// Filters the keys collected so far.
    pub(crate) fn retain(&mut self, is_wanted: impl Fn(&[u8]) -> bool) {
        let found = std::mem::take(&mut self.found);
        let mut rest = &found[..];
        self.found_lens.retain(|&len| {
            rest.split_off(..len).filter(|key| is_wanted(key)).map(|key| self.found.extend(key)).is_some()
        });
    }

    /// Makes `finish` leave the expired keys that were found.
    pub(crate) fn keep_expired_keys(&mut self) {
        self.due.clear();
    }

    /// Replies with the keys.
    pub(crate) fn finish(mut self, db: &mut Db<'_>, reply: &mut Reply<'_>) {
        if let Some(filter) = self.filter.take() {
            self.retain(|key| filter.admits(key));
        }
        for key in self.due {
            // The lookup deletes the expired key, if this server may delete keys.
            db.exists(&key);
        }
        reply.array(self.found_lens.len());
        reply.bulks(&self.found, &self.found_lens);
    }
}
