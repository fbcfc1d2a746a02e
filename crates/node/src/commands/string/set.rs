//! Commands that set or remove whole strings: SET with its options and older forms, and the multi-key and conditional
//! variants.

use crate::base::UnixMillis;
use crate::keyspace::{Db, Freeing, KeepTtl, Notify, cache_stats};
use crate::resp::CommandError;
use crate::spec::*;
use crate::state::context::{Args, integer as parse_integer};
use crate::state::{Command, CommandResult, DataContext, Handler, Outcome};
use crate::storage::{EntryMut, Type};
use crate::types;

use super::condition::Condition;
use super::expiration::{Base, Expiration, Unit};
use super::{reply_string, string_mut, string_of};

pub(super) const DELEX: Command = Command {
    info: CommandInfo {
        name: "delex",
        arity: Arity::AtLeast(2),
        since: "8.4.0",
        group: Group::String,
        complexity: "O(1); O(N) in the length of the string for conditions on its digest",
        summary: "Removes a key if a condition on its string holds.",
        flags: Flags::FAST.or(Flags::WRITE),
        categories: Categories::STRING,
        keys: &[KeySpec::first(KeyFlags::RW.or(KeyFlags::DELETE).or(KeyFlags::VARIABLE_FLAGS))],
        arguments: &[
            key("key", 0),
            oneof(
                "condition",
                &[
                    string("ifeq-value").token("IFEQ"),
                    string("ifne-value").token("IFNE"),
                    string("ifdeq-digest").token("IFDEQ"),
                    string("ifdne-digest").token("IFDNE"),
                ],
            )
            .optional(),
        ],
        ..INFO
    },
    handler: Handler::Data(delex),
};

pub(super) const DELIFEQ: Command = Command {
    info: CommandInfo {
        name: "delifeq",
        arity: Arity::Exactly(3),
        since: "9.0.0",
        group: Group::String,
        complexity: "O(1)",
        summary: "Removes a key if its string equals the given value.",
        flags: Flags::FAST.or(Flags::WRITE),
        categories: Categories::STRING,
        keys: &[KeySpec::first(KeyFlags::RM.or(KeyFlags::DELETE))],
        arguments: &[key("key", 0), string("value")],
        ..INFO
    },
    handler: Handler::Data(delifeq),
};

pub(super) const GETDEL: Command = Command {
    info: CommandInfo {
        name: "getdel",
        arity: Arity::Exactly(2),
        since: "6.2.0",
        group: Group::String,
        complexity: "O(1)",
        summary: "Reads a string and removes its key.",
        flags: Flags::FAST.or(Flags::WRITE),
        categories: Categories::STRING,
        keys: &[KeySpec::first(KeyFlags::RW.or(KeyFlags::ACCESS).or(KeyFlags::DELETE))],
        arguments: &[key("key", 0)],
        ..INFO
    },
    handler: Handler::Data(getdel),
};

pub(super) const GETEX: Command = Command {
    info: CommandInfo {
        name: "getex",
        arity: Arity::AtLeast(2),
        since: "6.2.0",
        group: Group::String,
        complexity: "O(1)",
        summary: "Reads a string and sets or removes its expiry.",
        flags: Flags::FAST.or(Flags::WRITE),
        growth: Some(growth_of_getex),
        categories: Categories::STRING,
        keys: &[KeySpec::first(KeyFlags::RW.or(KeyFlags::ACCESS).or(KeyFlags::UPDATE))],
        arguments: &[
            key("key", 0),
            oneof(
                "expiration",
                &[
                    integer("seconds").token("EX"),
                    integer("milliseconds").token("PX"),
                    unix_time("unix-time-seconds").token("EXAT"),
                    unix_time("unix-time-milliseconds").token("PXAT"),
                    token("persist", "PERSIST"),
                ],
            )
            .optional(),
        ],
        ..INFO
    },
    handler: Handler::Data(getex),
};

pub(super) const GETSET: Command = Command {
    info: CommandInfo {
        name: "getset",
        arity: Arity::Exactly(3),
        since: "1.0.0",
        group: Group::String,
        complexity: "O(1)",
        summary: "Sets a string and returns the previous value.",
        flags: Flags::DENYOOM.or(Flags::FAST).or(Flags::WRITE),
        categories: Categories::STRING,
        keys: &[KeySpec::first(KeyFlags::RW.or(KeyFlags::ACCESS).or(KeyFlags::UPDATE))],
        arguments: &[key("key", 0), string("value")],
        deprecated: Some(("6.2.0", "SET with GET")),
        ..INFO
    },
    handler: Handler::Data(getset),
};

pub(super) const MSET: Command = Command {
    info: CommandInfo {
        name: "mset",
        arity: Arity::AtLeast(3),
        since: "1.0.1",
        group: Group::String,
        complexity: "O(N) where N is the number of keys",
        summary: "Sets the strings of several keys atomically.",
        flags: Flags::DENYOOM.or(Flags::WRITE),
        categories: Categories::STRING,
        keys: &[KeySpec::range(1, -1, 2, KeyFlags::OW.or(KeyFlags::UPDATE))],
        arguments: &[block("data", &[key("key", 0), string("value")]).multiple()],
        tips: &["request_policy:multi_shard", "response_policy:all_succeeded"],
        ..INFO
    },
    handler: Handler::Data(mset),
};

pub(super) const MSETEX: Command = Command {
    info: CommandInfo {
        name: "msetex",
        arity: Arity::AtLeast(4),
        since: "8.4.0",
        group: Group::String,
        complexity: "O(N) where N is the number of keys",
        summary: "Sets the strings of several keys with one expiry and an optional condition.",
        flags: Flags::DENYOOM.or(Flags::MOVABLEKEYS).or(Flags::WRITE),
        categories: Categories::STRING,
        keys: &[KeySpec {
            flags: KeyFlags::OW.or(KeyFlags::UPDATE),
            begin: Begin::Index(1),
            find: Find::KeyNum { index: 0, first: 1, step: 2 },
        }],
        arguments: &[
            integer("numkeys"),
            block("data", &[key("key", 0), string("value")]).multiple(),
            oneof("condition", &[token("nx", "NX"), token("xx", "XX")]).optional(),
            oneof(
                "expiration",
                &[
                    integer("seconds").token("EX"),
                    integer("milliseconds").token("PX"),
                    unix_time("unix-time-seconds").token("EXAT"),
                    unix_time("unix-time-milliseconds").token("PXAT"),
                    token("keepttl", "KEEPTTL"),
                ],
            )
            .optional(),
        ],
        tips: &["request_policy:multi_shard", "response_policy:all_succeeded"],
        ..INFO
    },
    handler: Handler::Data(msetex),
};

pub(super) const MSETNX: Command = Command {
    info: CommandInfo {
        name: "msetnx",
        arity: Arity::AtLeast(3),
        since: "1.0.1",
        group: Group::String,
        complexity: "O(N) where N is the number of keys",
        summary: "Sets the strings of several keys if none of them exists.",
        flags: Flags::DENYOOM.or(Flags::WRITE),
        categories: Categories::STRING,
        keys: &[KeySpec::range(1, -1, 2, KeyFlags::OW.or(KeyFlags::INSERT))],
        arguments: &[block("data", &[key("key", 0), string("value")]).multiple()],
        ..INFO
    },
    handler: Handler::Data(msetnx),
};

pub(super) const PSETEX: Command = Command {
    info: CommandInfo {
        name: "psetex",
        arity: Arity::Exactly(4),
        since: "2.6.0",
        group: Group::String,
        complexity: "O(1)",
        summary: "Sets a string with a time to live in milliseconds.",
        flags: Flags::DENYOOM.or(Flags::WRITE),
        categories: Categories::STRING,
        keys: &[KeySpec::first(KeyFlags::OW.or(KeyFlags::UPDATE))],
        arguments: &[key("key", 0), integer("milliseconds"), string("value")],
        deprecated: Some(("2.6.12", "SET with PX")),
        ..INFO
    },
    handler: Handler::Data(psetex),
};

pub(super) const SET: Command = Command {
    info: CommandInfo {
        name: "set",
        arity: Arity::AtLeast(3),
        since: "1.0.0",
        group: Group::String,
        complexity: "O(1)",
        summary: "Sets a string, with an optional condition and expiry.",
        flags: Flags::DENYOOM.or(Flags::WRITE),
        categories: Categories::STRING,
        keys: &[KeySpec::first(KeyFlags::RW.or(KeyFlags::ACCESS).or(KeyFlags::UPDATE).or(KeyFlags::VARIABLE_FLAGS))],
        arguments: &[
            key("key", 0),
            string("value"),
            oneof(
                "condition",
                &[
                    token("nx", "NX"),
                    token("xx", "XX"),
                    string("ifeq-value").token("IFEQ").since("8.4.0"),
                    string("ifne-value").token("IFNE").since("8.4.0"),
                    string("ifdeq-digest").token("IFDEQ").since("8.4.0"),
                    string("ifdne-digest").token("IFDNE").since("8.4.0"),
                ],
            )
            .optional()
            .since("2.6.12"),
            token("get", "GET").optional().since("6.2.0"),
            oneof(
                "expiration",
                &[
                    integer("seconds").token("EX").since("2.6.12"),
                    integer("milliseconds").token("PX").since("2.6.12"),
                    unix_time("unix-time-seconds").token("EXAT").since("6.2.0"),
                    unix_time("unix-time-milliseconds").token("PXAT").since("6.2.0"),
                    token("keepttl", "KEEPTTL").since("6.0.0"),
                ],
            )
            .optional(),
        ],
        ..INFO
    },
    handler: Handler::Data(set),
};

pub(super) const SETEX: Command = Command {
    info: CommandInfo {
        name: "setex",
        arity: Arity::Exactly(4),
        since: "2.0.0",
        group: Group::String,
        complexity: "O(1)",
        summary: "Sets a string with a time to live in seconds.",
        flags: Flags::DENYOOM.or(Flags::WRITE),
        categories: Categories::STRING,
        keys: &[KeySpec::first(KeyFlags::OW.or(KeyFlags::UPDATE))],
        arguments: &[key("key", 0), integer("seconds"), string("value")],
        deprecated: Some(("2.6.12", "SET with EX")),
        ..INFO
    },
    handler: Handler::Data(setex),
};

pub(super) const SETNX: Command = Command {
    info: CommandInfo {
        name: "setnx",
        arity: Arity::Exactly(3),
        since: "1.0.0",
        group: Group::String,
        complexity: "O(1)",
        summary: "Sets a string if its key does not exist.",
        flags: Flags::DENYOOM.or(Flags::FAST).or(Flags::WRITE),
        categories: Categories::STRING,
        keys: &[KeySpec::first(KeyFlags::OW.or(KeyFlags::INSERT))],
        arguments: &[key("key", 0), string("value")],
        deprecated: Some(("2.6.12", "SET with NX")),
        ..INFO
    },
    handler: Handler::Data(setnx),
};

/// The condition under which keys are set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum When<'a> {
    Always,
    Absent,
    Present,
    If(Condition<'a>),
}

/// How the command changes the key's expiry.
#[derive(Clone, Copy, Debug)]
enum Ttl<'a> {
    Clear,
    Keep,
    At(Expiration<'a>),
}

/// The options of SET and MSETEX.
struct Options<'a> {
    when: When<'a>,
    ttl: Ttl<'a>,
    get: bool,
}

impl<'a> Options<'a> {
    /// Parses the options, starting at argument `at`. Options specific to SET are accepted only if `is_set` is true.
    fn parse(argv: &'a [&'a [u8]], at: usize, is_set: bool) -> Result<Options<'a>, CommandError> {
        let mut options = Options { when: When::Always, ttl: Ttl::Clear, get: false };
        let mut args = Args::new(argv, at);
        while args.left() > 0 {
            if matches!(options.when, When::Always | When::Absent) && args.take_word("NX") {
                options.when = When::Absent;
            } else if matches!(options.when, When::Always | When::Present) && args.take_word("XX") {
                options.when = When::Present;
            } else if matches!(options.ttl, Ttl::Clear | Ttl::Keep) && args.take_word("KEEPTTL") {
                options.ttl = Ttl::Keep;
            } else if is_set && args.take_word("GET") {
                options.get = true;
            } else if !matches!(options.ttl, Ttl::Keep)
                && let Some(expiration) = Expiration::take(&mut args)
            {
                if let Ttl::At(before) = options.ttl
                    && !before.is_same_form(expiration)
                {
                    return Err(CommandError::Syntax);
                }
                options.ttl = Ttl::At(expiration);
            } else {
                let word = args.required()?;
                let condition = args.next().and_then(|operand| Condition::parse(word, operand));
                match condition {
                    Some(condition) if is_set && options.accepts_condition(condition) => {
                        options.when = When::If(condition)
                    }
                    _ => return Err(CommandError::Syntax),
                }
            }
        }
        Ok(options)
    }

    /// May this condition be added? Only if there is none yet, or one of the same kind, which it replaces.
    fn accepts_condition(&self, condition: Condition<'_>) -> bool {
        match self.when {
            When::Always => true,
            When::If(before) => std::mem::discriminant(&before) == std::mem::discriminant(&condition),
            When::Absent | When::Present => false,
        }
    }

    /// Converts the expiry option to the keyspace's `KeepTtl`.
    fn keep_ttl(&self, cx: &DataContext<'_>, command: &'static str) -> Result<KeepTtl, CommandError> {
        Ok(match self.ttl {
            Ttl::Clear => KeepTtl::Clear,
            Ttl::Keep => KeepTtl::Keep,
            Ttl::At(expiration) => KeepTtl::At(expiration.at(cx.now, command)?),
        })
    }
}

/// Stores argument number `value` under a key.
#[inline]
fn store(cx: &mut DataContext<'_>, key: &[u8], value: usize, ttl: KeepTtl) {
    let bytes = types::string::new_value(cx.argv[value], cx.big_arg(value));
    cx.db.set_value(key, Type::String, bytes, ttl);
    cx.db.modified(key);
}

/// Deletes a key whose new expiry has passed already.
pub(super) fn delete_expired(cx: &mut DataContext<'_>, key: &[u8], is_lazy: bool) {
    if cx.db.delete_by(key, if is_lazy { Freeing::Lazy } else { Freeing::Sync }) {
        cx.db.modified(key);
        cx.db.notify(Notify::GENERIC, "del", key);
        cx.propagate_as(&[if is_lazy { b"UNLINK" } else { b"DEL" }, key]);
    }
}

/// Sets a key that expires at `at`; one that is already expired is deleted instead.
fn set_expiring(cx: &mut DataContext<'_>, key: &[u8], value: usize, at: i64) {
    if cx.has_passed(at) {
        cx.db.keyspace().stats.expired_keys += 1;
        delete_expired(cx, key, cx.config.lazyfree_lazy_server_del);
        return;
    }
    store(cx, key, value, KeepTtl::At(at));
    cx.db.notify(Notify::STRING, "set", key);
    cx.db.notify(Notify::GENERIC, "expire", key);
    // A plain SET with PXAT is propagated as it was sent.
    if cx.propagates() && !matches!(cx.argv, [_, _, _, option, _] if option.eq_ignore_ascii_case(b"PXAT")) {
        let at = at.to_string();
        cx.propagate_as(&[b"SET", key, cx.argv[value], b"PXAT", at.as_bytes()]);
    }
}

fn set(cx: &mut DataContext<'_>) -> CommandResult {
    let key = cx.argv[1];
    if cx.argv.len() == 3 {
        store(cx, key, 2, KeepTtl::Clear);
        cx.db.notify(Notify::STRING, "set", key);
        cx.reply.ok();
        return Ok(Outcome::Done);
    }
    let options = Options::parse(cx.argv, 3, true)?;
    let ttl = options.keep_ttl(cx, "set")?;
    let old = if options.get { cx.db.lookup_read(key) } else { cx.db.lookup_write(key).map(EntryMut::into_ref) };
    let holds = match options.when {
        When::Always => true,
        When::Absent => old.is_none(),
        When::Present => old.is_some(),
        When::If(condition) => condition.holds(old)?,
    };
    if options.get {
        match string_of(old)? {
            Some(entry) => reply_string(&mut cx.reply, entry),
            None => cx.reply.null(),
        }
    }
    if holds {
        if let KeepTtl::At(at) = ttl {
            set_expiring(cx, key, 2, at);
        } else {
            store(cx, key, 2, ttl);
            cx.db.notify(Notify::STRING, "set", key);
            if cx.propagates() && (options.get || matches!(options.when, When::If(_))) {
                let argv = propagated_set(cx.argv, &options);
                cx.propagate_as(&argv);
            }
        }
    } else {
        cx.db.invalidate_missing(key);
    }
    match (options.get, holds) {
        (true, _) => {}
        (false, true) => cx.reply.ok(),
        (false, false) => cx.reply.null(),
    }
    Ok(Outcome::Done)
}

/// The SET command to propagate. It omits GET, which only affects the reply, and any comparison, which not every
/// replica supports.
fn propagated_set<'a>(argv: &[&'a [u8]], options: &Options<'_>) -> Vec<&'a [u8]> {
    let mut propagated = argv[..3].to_vec();
    let words = argv[3..].iter().copied();
    match options.when {
        When::If(_) => propagated.extend(matches!(options.ttl, Ttl::Keep).then_some(b"KEEPTTL".as_slice())),
        _ => propagated.extend(words.filter(|word| !word.eq_ignore_ascii_case(b"GET"))),
    }
    propagated
}

fn setnx(cx: &mut DataContext<'_>) -> CommandResult {
    let key = cx.argv[1];
    let is_absent = cx.db.lookup_write(key).is_none();
    if is_absent {
        store(cx, key, 2, KeepTtl::Clear);
        cx.db.notify(Notify::STRING, "set", key);
    }
    cx.reply.int(i64::from(is_absent));
    Ok(Outcome::Done)
}

fn setex(cx: &mut DataContext<'_>) -> CommandResult {
    set_with_ttl(cx, Unit::Seconds, "setex")
}

fn psetex(cx: &mut DataContext<'_>) -> CommandResult {
    set_with_ttl(cx, Unit::Milliseconds, "psetex")
}

fn set_with_ttl(cx: &mut DataContext<'_>, unit: Unit, command: &'static str) -> CommandResult {
    let at = Expiration::new(cx.argv[2], unit, Base::Now).at(cx.now, command)?;
    set_expiring(cx, cx.argv[1], 3, at);
    cx.reply.ok();
    Ok(Outcome::Done)
}

fn getset(cx: &mut DataContext<'_>) -> CommandResult {
    let key = cx.argv[1];
    match string_of(cx.db.lookup_read(key))? {
        Some(entry) => reply_string(&mut cx.reply, entry),
        None => cx.reply.null(),
    }
    store(cx, key, 2, KeepTtl::Clear);
    cx.db.notify(Notify::STRING, "set", key);
    cx.propagate_as(&[b"SET", key, cx.argv[2]]);
    Ok(Outcome::Done)
}

fn getdel(cx: &mut DataContext<'_>) -> CommandResult {
    let key = cx.argv[1];
    match string_of(cx.db.lookup_read(key))? {
        Some(entry) => reply_string(&mut cx.reply, entry),
        None => {
            cx.db.invalidate_missing(key);
            cache_stats::note_absent_deletion(&mut cx.db, key);
            cx.reply.null();
            return Ok(Outcome::Done);
        }
    }
    cx.db.delete(key);
    cx.db.modified(key);
    cx.db.notify(Notify::GENERIC, "del", key);
    cx.propagate_as(&[b"DEL", key]);
    Ok(Outcome::Done)
}

fn growth_of_getex(argv: &[&[u8]], now: UnixMillis) -> Growth {
    // If the option is repeated, the last one takes effect.
    let mut args = Args::new(argv, 2);
    let expiration = std::iter::from_fn(|| Expiration::take(&mut args)).last();
    let at = expiration.and_then(|expiration| expiration.at(now, "getex").ok());
    Growth::KeyTtl.only_if(at.is_some_and(|at| at > now.0))
}

fn getex(cx: &mut DataContext<'_>) -> CommandResult {
    let key = cx.argv[1];
    let mut args = Args::new(cx.argv, 2);
    let mut persist = false;
    let mut expiration: Option<Expiration<'_>> = None;
    while args.left() > 0 {
        if expiration.is_none() && args.take_word("PERSIST") {
            persist = true;
            continue;
        }
        let next = if persist { None } else { Expiration::take(&mut args) };
        match (expiration, next) {
            (_, None) => return Err(CommandError::Syntax),
            (Some(before), Some(next)) if !before.is_same_form(next) => return Err(CommandError::Syntax),
            (_, next) => expiration = next,
        }
    }
    let Some(entry) = string_of(cx.db.lookup_read(key))? else {
        if expiration.is_some() {
            cx.db.invalidate_missing(key);
        }
        cx.reply.null();
        return Ok(Outcome::Done);
    };
    let at = match expiration {
        Some(expiration) => Some(expiration.at(cx.now, "getex")?),
        None => None,
    };
    let had_expiry = entry.expire_at().is_some();
    reply_string(&mut cx.reply, entry);
    match at {
        Some(at) if cx.has_passed(at) => delete_expired(cx, key, cx.config.lazyfree_lazy_expire),
        Some(at) => {
            cx.db.set_expire(key, Some(at));
            cx.db.modified(key);
            cx.db.notify(Notify::GENERIC, "expire", key);
            if cx.propagates() {
                let at = at.to_string();
                cx.propagate_as(&[b"PEXPIREAT", key, at.as_bytes()]);
            }
        }
        None if persist && had_expiry => {
            cx.db.set_expire(key, None);
            cx.db.modified(key);
            cx.db.notify(Notify::GENERIC, "persist", key);
            cx.propagate_as(&[b"PERSIST", key]);
        }
        None => {}
    }
    Ok(Outcome::Done)
}

fn mset(cx: &mut DataContext<'_>) -> CommandResult {
    cx.db.prefetch_keys(&cx.argv[1..], 2);
    set_pairs(cx, "mset")?;
    cx.reply.ok();
    Ok(Outcome::Done)
}

fn msetnx(cx: &mut DataContext<'_>) -> CommandResult {
    if cx.argv.len().is_multiple_of(2) {
        return Err(CommandError::Arity("msetnx".into()));
    }
    let any = cx.argv[1..].chunks(2).any(|pair| cx.db.lookup_write(pair[0]).is_some());
    if any {
        for key in cx.argv[1..].iter().step_by(2) {
            cx.db.invalidate_missing(key);
        }
    } else {
        set_pairs(cx, "msetnx")?;
    }
    cx.reply.int(i64::from(!any));
    Ok(Outcome::Done)
}

fn set_pairs(cx: &mut DataContext<'_>, command: &'static str) -> Result<(), CommandError> {
    if cx.argv.len().is_multiple_of(2) {
        return Err(CommandError::Arity(command.into()));
    }
    for at in (1..cx.argv.len()).step_by(2) {
        let key = cx.argv[at];
        store(cx, key, at + 1, KeepTtl::Clear);
        cx.db.notify(Notify::STRING, "set", key);
    }
    Ok(())
}

fn msetex(cx: &mut DataContext<'_>) -> CommandResult {
    let pairs = parse_integer(cx.argv[1]).ok().filter(|&count| (1..=i64::from(i32::MAX)).contains(&count));
    let Some(pairs) = pairs else {
        return Err(CommandError::err("invalid numkeys value"));
    };
    let end = 2 + 2 * pairs as usize;
    if end > cx.argv.len() {
        return Err(CommandError::err("wrong number of key-value pairs"));
    }
    let options = Options::parse(cx.argv, end, false)?;
    let ttl = options.keep_ttl(cx, "msetex")?;
    let mut exists = (2..end).step_by(2).map(|at| cx.db.lookup_write(cx.argv[at]).is_some());
    let holds = match options.when {
        When::Absent => !exists.any(|exists| exists),
        When::Present => exists.all(|exists| exists),
        When::Always | When::If(_) => true,
    };
    drop(exists);
    if holds {
        for at in (2..end).step_by(2) {
            let key = cx.argv[at];
            store(cx, key, at + 1, ttl);
            if matches!(ttl, KeepTtl::At(_)) {
                cx.db.notify(Notify::GENERIC, "expire", key);
            }
            cx.db.notify(Notify::STRING, "set", key);
        }
        if cx.propagates() {
            propagate_pairs(cx, &cx.argv[2..end], ttl);
        }
    } else {
        for key in cx.argv[2..end].iter().step_by(2) {
            cx.db.invalidate_missing(key);
        }
    }
    cx.reply.int(i64::from(holds));
    Ok(Outcome::Done)
}

/// Propagates the result of MSETEX in commands that every replica has.
fn propagate_pairs(cx: &mut DataContext<'_>, pairs: &[&[u8]], ttl: KeepTtl) {
    let mut digits = itoa::Buffer::new();
    match ttl {
        KeepTtl::Clear => cx.propagate_as(&[&[&b"MSET"[..]], pairs].concat()),
        KeepTtl::Keep => {
            for &[key, value] in pairs.as_chunks().0 {
                cx.propagate_as(&[b"SET", key, value, b"KEEPTTL"]);
            }
        }
        KeepTtl::At(at) => {
            let at = digits.format(at).as_bytes();
            for &[key, value] in pairs.as_chunks().0 {
                cx.propagate_as(&[b"SET", key, value, b"PXAT", at]);
            }
        }
    }
}

/// Deletes a key at the client's request.
fn delete_for_user(db: &mut Db<'_>, key: &[u8]) -> bool {
    let lazy = db.keyspace().policy.lazyfree_lazy_user_del;
    let is_deleted = db.delete_by(key, if lazy { Freeing::Lazy } else { Freeing::Sync });
    if is_deleted {
        db.modified(key);
        db.notify(Notify::GENERIC, "del", key);
    }
    is_deleted
}

fn delex(cx: &mut DataContext<'_>) -> CommandResult {
    let key = cx.argv[1];
    let condition = match *cx.argv {
        [_, _] => None,
        [_, _, word, operand] => Some((word, operand)),
        _ => return Err(CommandError::Arity("delex".into())),
    };
    // The lookup counts as a read only if a condition depends on the value.
    let entry = if condition.is_some() { cx.db.lookup_read(key) } else { cx.db.lookup_before_write(key) };
    let holds = match (entry, condition) {
        (None, _) => {
            cx.db.invalidate_missing(key);
            false
        }
        (Some(_), None) => true,
        (Some(entry), Some(_)) if entry.value_type() != Type::String => {
            return Err(CommandError::err("Key should be of string type if conditions are specified"));
        }
        (entry, Some((word, operand))) => Condition::parse(word, operand)
            .ok_or(CommandError::err("Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE"))?
            .holds(entry)?,
    };
    if holds {
        delete_for_user(&mut cx.db, key);
        cx.propagate_as(&[b"DEL", key]);
    }
    cx.reply.int(i64::from(holds));
    Ok(Outcome::Done)
}

fn delifeq(cx: &mut DataContext<'_>) -> CommandResult {
    let key = cx.argv[1];
    let entry = string_mut(cx.db.lookup_write(key))?.map(EntryMut::into_ref);
    let holds = entry.is_some() && Condition::Equals(cx.argv[2]).holds(entry)?;
    if holds {
        delete_for_user(&mut cx.db, key);
        cx.propagate_as(&[b"DEL", key]);
    }
    cx.reply.int(i64::from(holds));
    Ok(Outcome::Done)
}
