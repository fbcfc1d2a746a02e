//! Commands for hash field expiration.

use crate::base::UnixMillis;
use crate::commands::subkey_expiry::{
    FIELD_EXPIRY, FIELDS, MILLISECONDS, MILLISECONDS_AT, SECONDS, SECONDS_AT, Syntax, TimeUnit, is_past,
};
use crate::keyspace::Notify;
use crate::replication::Feature;
use crate::resp::CommandError;
use crate::spec::*;
use crate::state::{Command, CommandResult, DataContext, Handler, Outcome};
use crate::storage::EntryMut;
use crate::types::TemplateRange;
use crate::types::hash::{self, FieldTtl, HashRef};

use super::read::{reply_value, reply_values};
use super::{delete_if_empty, limits, lookup_before_write, write};

pub(super) const HEXPIRE: Command = Command {
    info: CommandInfo {
        name: "hexpire",
        arity: Arity::AtLeast(6),
        since: "7.4.0",
        group: Group::Hash,
        complexity: "O(N), N the number of fields given",
        summary: "Sets the time to live of hash fields in seconds.",
        flags: Flags::FAST.or(Flags::WRITE),
        growth: Some(|argv, now| Growth::Value.only_if(SECONDS.is_future(argv[2], now))),
        categories: Categories::HASH,
        keys: &[KeySpec::first(KeyFlags::RW.or(KeyFlags::UPDATE))],
        arguments: &[
            key("key", 0),
            integer("seconds"),
            oneof("condition", &[token("nx", "NX"), token("xx", "XX"), token("gt", "GT"), token("lt", "LT")])
                .optional(),
            block("fields", &[integer("numfields"), string("field").multiple()]).token("FIELDS"),
        ],
        ..INFO
    },
    handler: Handler::Data(hexpire),
};

pub(super) const HPEXPIRE: Command = Command {
    info: CommandInfo {
        name: "hpexpire",
        arity: Arity::AtLeast(6),
        since: "7.4.0",
        group: Group::Hash,
        complexity: "O(N), N the number of fields given",
        summary: "Sets the time to live of hash fields in milliseconds.",
        flags: Flags::FAST.or(Flags::WRITE),
        growth: Some(|argv, now| Growth::Value.only_if(MILLISECONDS.is_future(argv[2], now))),
        categories: Categories::HASH,
        keys: &[KeySpec::first(KeyFlags::RW.or(KeyFlags::UPDATE))],
        arguments: &[
            key("key", 0),
            integer("milliseconds"),
            oneof("condition", &[token("nx", "NX"), token("xx", "XX"), token("gt", "GT"), token("lt", "LT")])
                .optional(),
            block("fields", &[integer("numfields"), string("field").multiple()]).token("FIELDS"),
        ],
        ..INFO
    },
    handler: Handler::Data(hpexpire),
};

pub(super) const HEXPIREAT: Command = Command {
    info: CommandInfo {
        name: "hexpireat",
        arity: Arity::AtLeast(6),
        since: "7.4.0",
        group: Group::Hash,
        complexity: "O(N), N the number of fields given",
        summary: "Sets the expiry of hash fields to a Unix time in seconds.",
        flags: Flags::FAST.or(Flags::WRITE),
        growth: Some(|argv, now| Growth::Value.only_if(SECONDS_AT.is_future(argv[2], now))),
        categories: Categories::HASH,
        keys: &[KeySpec::first(KeyFlags::RW.or(KeyFlags::UPDATE))],
        arguments: &[
            key("key", 0),
            unix_time("unix-time-seconds"),
            oneof("condition", &[token("nx", "NX"), token("xx", "XX"), token("gt", "GT"), token("lt", "LT")])
                .optional(),
            block("fields", &[integer("numfields"), string("field").multiple()]).token("FIELDS"),
        ],
        ..INFO
    },
    handler: Handler::Data(hexpireat),
};

pub(super) const HPEXPIREAT: Command = Command {
    info: CommandInfo {
        name: "hpexpireat",
        arity: Arity::AtLeast(6),
        since: "7.4.0",
        group: Group::Hash,
        complexity: "O(N), N the number of fields given",
        summary: "Sets the expiry of hash fields to a Unix time in milliseconds.",
        flags: Flags::FAST.or(Flags::WRITE),
        growth: Some(|argv, now| Growth::Value.only_if(MILLISECONDS_AT.is_future(argv[2], now))),
        categories: Categories::HASH,
        keys: &[KeySpec::first(KeyFlags::RW.or(KeyFlags::UPDATE))],
        arguments: &[
            key("key", 0),
            unix_time("unix-time-milliseconds"),
            oneof("condition", &[token("nx", "NX"), token("xx", "XX"), token("gt", "GT"), token("lt", "LT")])
                .optional(),
            block("fields", &[integer("numfields"), string("field").multiple()]).token("FIELDS"),
        ],
        ..INFO
    },
    handler: Handler::Data(hpexpireat),
};

pub(super) const HPERSIST: Command = Command {
    info: CommandInfo {
        name: "hpersist",
        arity: Arity::AtLeast(5),
        since: "7.4.0",
        group: Group::Hash,
        complexity: "O(N), N the number of fields given",
        summary: "Removes the expiry of hash fields.",
        flags: Flags::FAST.or(Flags::WRITE),
        categories: Categories::HASH,
        keys: &[KeySpec::first(KeyFlags::RW.or(KeyFlags::UPDATE))],
        arguments: &[
            key("key", 0),
            block("fields", &[integer("numfields"), string("field").multiple()]).token("FIELDS"),
        ],
        ..INFO
    },
    handler: Handler::Data(hpersist),
};

pub(super) const HTTL: Command = Command {
    info: CommandInfo {
        name: "httl",
        arity: Arity::AtLeast(5),
        since: "7.4.0",
        group: Group::Hash,
        complexity: "O(N), N the number of fields given",
        summary: "Reports the remaining time to live of hash fields in seconds.",
        flags: Flags::FAST.or(Flags::READONLY),
        categories: Categories::HASH,
        keys: &[KeySpec::first(KeyFlags::RO.or(KeyFlags::ACCESS))],
        arguments: &[
            key("key", 0),
            block("fields", &[integer("numfields"), string("field").multiple()]).token("FIELDS"),
        ],
        tips: &["nondeterministic_output"],
        ..INFO
    },
    handler: Handler::Data(|cx| FIELDS.reply_expiries(cx, SECONDS)),
};

pub(super) const HPTTL: Command = Command {
    info: CommandInfo {
        name: "hpttl",
        arity: Arity::AtLeast(5),
        since: "7.4.0",
        group: Group::Hash,
        complexity: "O(N), N the number of fields given",
        summary: "Reports the remaining time to live of hash fields in milliseconds.",
        flags: Flags::FAST.or(Flags::READONLY),
        categories: Categories::HASH,
        keys: &[KeySpec::first(KeyFlags::RO.or(KeyFlags::ACCESS))],
        arguments: &[
            key("key", 0),
            block("fields", &[integer("numfields"), string("field").multiple()]).token("FIELDS"),
        ],
        tips: &["nondeterministic_output"],
        ..INFO
    },
    handler: Handler::Data(|cx| FIELDS.reply_expiries(cx, MILLISECONDS)),
};

pub(super) const HEXPIRETIME: Command = Command {
    info: CommandInfo {
        name: "hexpiretime",
        arity: Arity::AtLeast(5),
        since: "7.4.0",
        group: Group::Hash,
        complexity: "O(N), N the number of fields given",
        summary: "Reports the Unix time in seconds at which hash fields expire.",
        flags: Flags::FAST.or(Flags::READONLY),
        categories: Categories::HASH,
        keys: &[KeySpec::first(KeyFlags::RO.or(KeyFlags::ACCESS))],
        arguments: &[
            key("key", 0),
            block("fields", &[integer("numfields"), string("field").multiple()]).token("FIELDS"),
        ],
        ..INFO
    },
    handler: Handler::Data(|cx| FIELDS.reply_expiries(cx, SECONDS_AT)),
};

pub(super) const HPEXPIRETIME: Command = Command {
    info: CommandInfo {
        name: "hpexpiretime",
        arity: Arity::AtLeast(5),
        since: "7.4.0",
        group: Group::Hash,
        complexity: "O(N), N the number of fields given",
        summary: "Reports the Unix time in milliseconds at which hash fields expire.",
        flags: Flags::FAST.or(Flags::READONLY),
        categories: Categories::HASH,
        keys: &[KeySpec::first(KeyFlags::RO.or(KeyFlags::ACCESS))],
        arguments: &[
            key("key", 0),
            block("fields", &[integer("numfields"), string("field").multiple()]).token("FIELDS"),
        ],
        ..INFO
    },
    handler: Handler::Data(|cx| FIELDS.reply_expiries(cx, MILLISECONDS_AT)),
};

pub(super) const HGETEX: Command = Command {
    info: CommandInfo {
        name: "hgetex",
        arity: Arity::AtLeast(5),
        since: "8.0.0",
        group: Group::Hash,
        complexity: "O(N), N the number of fields given",
        summary: "Reads fields of a hash and changes when they expire.",
        flags: Flags::FAST.or(Flags::WRITE),
        growth: Some(growth_of_hgetex),
        categories: Categories::HASH,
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
            block("fields", &[integer("numfields"), string("field").multiple()]).token("FIELDS"),
        ],
        ..INFO
    },
    handler: Handler::Data(hgetex),
};

pub(super) const HSETEX: Command = Command {
    info: CommandInfo {
        name: "hsetex",
        arity: Arity::AtLeast(6),
        since: "8.0.0",
        group: Group::Hash,
        complexity: "O(N), N the number of fields set",
        summary: "Sets fields of a hash together with their expiry.",
        flags: Flags::DENYOOM.or(Flags::FAST).or(Flags::WRITE),
        categories: Categories::HASH,
        keys: &[KeySpec::first(KeyFlags::RW.or(KeyFlags::UPDATE))],
        arguments: &[
            key("key", 0),
            oneof("condition", &[token("fnx", "FNX"), token("fxx", "FXX")]).optional(),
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
            block("fields", &[integer("numfields"), block("data", &[string("field"), string("value")]).multiple()])
                .token("FIELDS"),
        ],
        ..INFO
    },
    handler: Handler::Data(hsetex),
};

pub(super) const HGETDEL: Command = Command {
    info: CommandInfo {
        name: "hgetdel",
        arity: Arity::AtLeast(5),
        since: "8.0.0",
        group: Group::Hash,
        complexity: "O(N), N the number of fields given",
        summary: "Reads fields of a hash and removes them.",
        flags: Flags::FAST.or(Flags::WRITE),
        categories: Categories::HASH,
        keys: &[KeySpec::first(KeyFlags::RW.or(KeyFlags::ACCESS).or(KeyFlags::DELETE))],
        arguments: &[
            key("key", 0),
            block("fields", &[integer("numfields"), string("field").multiple()]).token("FIELDS"),
        ],
        ..INFO
    },
    handler: Handler::Data(hgetdel),
};

fn set_expiry(cx: &mut DataContext<'_>, unit: TimeUnit, name: &'static str) -> CommandResult {
    lookup_before_write(&mut cx.db, cx.argv[1])?;
    FIELDS.expire(cx, unit, name)
}

fn hexpire(cx: &mut DataContext<'_>) -> CommandResult {
    set_expiry(cx, SECONDS, "hexpire")
}

fn hpexpire(cx: &mut DataContext<'_>) -> CommandResult {
    set_expiry(cx, MILLISECONDS, "hpexpire")
}

fn hexpireat(cx: &mut DataContext<'_>) -> CommandResult {
    set_expiry(cx, SECONDS_AT, "hexpireat")
}

fn hpexpireat(cx: &mut DataContext<'_>) -> CommandResult {
    set_expiry(cx, MILLISECONDS_AT, "hpexpireat")
}

fn hpersist(cx: &mut DataContext<'_>) -> CommandResult {
    lookup_before_write(&mut cx.db, cx.argv[1])?;
    cx.check_replicas(Feature::FieldExpiry, FIELD_EXPIRY)?;
    FIELDS.reply_persisted(cx)
}

fn growth_of_hgetex(argv: &[&[u8]], now: UnixMillis) -> Growth {
    let mut sets_ttl = false;
    let names = FIELDS.parse_with_options(argv, Syntax::Names("hgetex"), |word, args| {
        let Some(unit) = TimeUnit::of_option(word) else { return Ok(false) };
        sets_ttl = unit.is_future(args.required()?, now);
        Ok(true)
    });
    Growth::Value.only_if(names.is_ok() && sets_ttl)
}

fn hgetex(cx: &mut DataContext<'_>) -> CommandResult {
    let key = cx.argv[1];
    lookup_before_write(&mut cx.db, key)?;
    let mut is_persist = false;
    let mut expire_at = None;
    let names = FIELDS.parse_with_options(cx.argv, Syntax::Names("hgetex"), |word, args| {
        let unit = TimeUnit::of_option(word);
        if unit.is_none() && !word.eq_ignore_ascii_case(b"PERSIST") {
            return Ok(false);
        }
        if is_persist || expire_at.is_some() {
            return Err(CommandError::err("Only one of EX, PX, EXAT, PXAT or PERSIST arguments can be specified"));
        }
        match unit {
            Some(unit) => expire_at = Some(unit.parse_next(cx, args, "hgetex")?),
            None => is_persist = true,
        }
        Ok(true)
    })?;
    if is_persist || expire_at.is_some_and(|at| !is_past(cx, at)) {
        cx.check_replicas(Feature::FieldExpiry, FIELD_EXPIRY)?;
    }
    cx.db.expire_fields(key, names.iter().copied());
    if is_persist || expire_at.is_some() {
        cx.db.change_hash(key, hash::make_expirable);
    }
    if expire_at.is_some_and(|at| is_past(cx, at)) {
        let removed = take_values(cx, key, names);
        if !removed.is_empty() {
            cx.db.modified_times(key, removed.len() as u64);
            FIELDS.record_removed(cx, key, &removed);
            delete_if_empty(cx, key);
        }
        return Ok(Outcome::Done);
    }
    reply_values(cx, key, names, lookup_before_write)?;
    if is_persist {
        if FIELDS.persist(cx, key, names).contains(&1) {
            FIELDS.propagate(cx, &[b"HPERSIST", key], names);
        }
        return Ok(Outcome::Done);
    }
    let Some(at) = expire_at else { return Ok(Outcome::Done) };
    let mut present: Vec<&[u8]> = Vec::new();
    cx.db.change_hash(key, |entry| present.extend(names.iter().filter(|name| hash::set_expire(entry, name, Some(at)))));
    if !present.is_empty() {
        cx.db.modified_times(key, present.len() as u64);
        FIELDS.propagate_expiry(cx, key, at, None, names);
        cx.db.notify_subkeys(Notify::HASH, "hexpire", key, || present.iter().map(|name| name.to_vec()).collect());
    }
    Ok(Outcome::Done)
}

/// The condition on the existence of the fields under which HSETEX sets them.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Presence {
    Any,
    None,
    All,
}

/// A parsed HSETEX request.
struct SetEx<'a> {
    presence: Presence,
    ttl: FieldTtl,
    /// Valkey's NX or XX.
    key_must_exist: Option<bool>,
    pairs: &'a [&'a [u8]],
}

impl<'a> SetEx<'a> {
    fn parse(cx: &mut DataContext<'a>) -> Result<SetEx<'a>, CommandError> {
        let mut presence = Presence::Any;
        let mut ttl = None;
        let mut key_must_exist = None;
        let pairs = FIELDS.parse_with_options(cx.argv, Syntax::Pairs("hsetex"), |word, args| {
            let is = |name: &str| word.eq_ignore_ascii_case(name.as_bytes());
            let unit = TimeUnit::of_option(word);
            if is("FNX") || is("FXX") {
                let given = if is("FNX") { Presence::None } else { Presence::All };
                // Valkey accepts a repeated condition.
                if presence != Presence::Any && presence != given {
                    return Err(CommandError::err("Only one of FXX or FNX arguments can be specified"));
                }
                presence = given;
            } else if is("NX") || is("XX") {
                if key_must_exist == Some(is("NX")) {
                    return Err(CommandError::Syntax);
                }
                key_must_exist = Some(is("XX"));
            } else if unit.is_none() && !is("KEEPTTL") {
                return Ok(false);
            } else if ttl.is_some() {
                return Err(CommandError::err("Only one of EX, PX, EXAT, PXAT or KEEPTTL arguments can be specified"));
            } else if let Some(unit) = unit {
                ttl = Some(FieldTtl::At(unit.parse_next(cx, args, "hsetex")?));
            } else {
                ttl = Some(FieldTtl::Keep);
            }
            Ok(true)
        })?;
        Ok(SetEx { presence, ttl: ttl.unwrap_or(FieldTtl::Clear), key_must_exist, pairs })
    }

    /// Propagates the request as HSET if it sets no expiry and keeps none. Otherwise it gets the form that every server
    /// with HSETEX accepts, with an absolute time.
    fn propagate(&self, cx: &mut DataContext<'_>, key: &[u8]) {
        if matches!(self.ttl, FieldTtl::Clear) {
            cx.propagate_as(&[&[b"HSET", key], self.pairs].concat());
            return;
        }
        let mut time = itoa::Buffer::new();
        let mut count = itoa::Buffer::new();
        let mut argv: Vec<&[u8]> = vec![b"HSETEX", key];
        match self.presence {
            Presence::Any => {}
            Presence::None => argv.push(b"FNX"),
            Presence::All => argv.push(b"FXX"),
        }
        match self.ttl {
            FieldTtl::Clear => {}
            FieldTtl::Keep => argv.push(b"KEEPTTL"),
            FieldTtl::At(at) => argv.extend([b"PXAT", time.format(at).as_bytes()]),
        }
        argv.extend([b"FIELDS", count.format(self.pairs.len() / 2).as_bytes()]);
        argv.extend(self.pairs);
        cx.propagate_as(&argv);
    }

    fn names(&self) -> impl Iterator<Item = &'a [u8]> {
        self.pairs.as_chunks().0.iter().map(|&[name, _]| name)
    }
}

fn hsetex(cx: &mut DataContext<'_>) -> CommandResult {
    let key = cx.argv[1];
    let mut request = SetEx::parse(cx)?;
    let exists = lookup_before_write(&mut cx.db, key)?.is_some();
    if request.key_must_exist == Some(!exists) {
        cx.reply.int(0);
        return Ok(Outcome::Done);
    }
    let overwritten = if request.presence == Presence::None { only_expired_fields(cx, &request) } else { Vec::new() };
    if !overwritten.is_empty() {
        // Deleting these fields first would delete the key, and its expiry with it.
        request.presence = Presence::Any;
        if request.ttl == FieldTtl::Keep {
            request.ttl = FieldTtl::Clear;
        }
    }
    if request.presence != Presence::Any {
        cx.db.expire_fields(key, request.names());
        let hash = lookup_before_write(&mut cx.db, key)?;
        let mut found = request.names().map(|name| hash.is_some_and(|hash| hash.get(name).is_some()));
        let fits = match request.presence {
            Presence::All => found.all(|found| found),
            _ => !found.any(|found| found),
        };
        if !fits {
            cx.reply.int(0);
            return Ok(Outcome::Done);
        }
    }
    let past = matches!(request.ttl, FieldTtl::At(at) if is_past(cx, at));
    let ttl = if past { FieldTtl::Clear } else { request.ttl };
    if !matches!(ttl, FieldTtl::Clear) {
        cx.check_replicas(Feature::Hsetex, "HSETEX with a time or KEEPTTL")?;
    }
    if !overwritten.is_empty() {
        cx.db.keyspace().stats.expired_subkeys += overwritten.len() as u64;
        cx.db.notify_subkeys(Notify::HASH, "hexpired", key, || overwritten.iter().map(|name| name.to_vec()).collect());
    }
    let limits = limits(cx);
    let seed = cx.db.keyspace().hash_seed();
    let templates = TemplateRange::for_writes(cx.config);
    let set_pairs = |entry: &mut EntryMut<'_>| {
        if past {
            hash::make_expirable(entry);
        }
        hash::reserve(entry, request.pairs.len() / 2, limits, seed);
        for &[name, value] in request.pairs.as_chunks().0 {
            hash::set(entry, name, value, ttl, limits, seed);
        }
    };
    write(cx, key, |entry| templates.change(entry, seed, set_pairs))?;
    cx.reply.int(1);
    let names = || request.names().map(<[u8]>::to_vec).collect();
    cx.db.modified_times(key, request.pairs.len() as u64 / 2);
    cx.db.notify_subkeys(Notify::HASH, "hset", key, names);
    if past {
        let names: Vec<&[u8]> = request.names().collect();
        FIELDS.remove(cx, key, &names);
        return Ok(Outcome::Done);
    }
    if matches!(request.ttl, FieldTtl::At(_)) {
        cx.db.notify_subkeys(Notify::HASH, "hexpire", key, names);
    }
    if cx.propagates() {
        request.propagate(cx, key);
    }
    Ok(Outcome::Done)
}

/// The fields of the request's hash, if all of them have expired and the request names them all. Otherwise none.
fn only_expired_fields<'a>(cx: &mut DataContext<'_>, request: &SetEx<'a>) -> Vec<&'a [u8]> {
    let clock = cx.db.field_clock();
    let Some(hash) = cx.db.peek(cx.argv[1]).and_then(HashRef::of) else { return Vec::new() };
    if hash.len() > request.pairs.len() / 2 {
        return Vec::new();
    }
    let is_expired = |name: &&[u8]| hash.get(name).and_then(|field| field.expire_at).is_some_and(|at| at < clock.0);
    let mut names: Vec<&[u8]> = request.names().filter(is_expired).collect();
    names.sort_unstable();
    names.dedup();
    if names.len() == hash.len() { names } else { Vec::new() }
}

/// Replies with an array of the values of these fields, and removes the fields. Returns the names of the fields that
/// existed.
fn take_values<'n>(cx: &mut DataContext<'_>, key: &[u8], names: &[&'n [u8]]) -> Vec<&'n [u8]> {
    let mut removed = Vec::new();
    let seed = cx.db.keyspace().hash_seed();
    let templates = TemplateRange::for_writes(cx.config);
    let reply = &mut cx.reply;
    reply.array(names.len());
    let take = |entry: &mut EntryMut<'_>| {
        for &name in names {
            reply_value(reply, HashRef::of(entry.read()).and_then(|hash| hash.get(name)).map(|field| field.value));
            if hash::remove(entry, name) {
                removed.push(name);
            }
        }
    };
    let found = cx.db.change_hash(key, |entry| templates.change(entry, seed, take));
    if found.is_none() {
        for _ in names {
            reply.null();
        }
    }
    removed
}

fn hgetdel(cx: &mut DataContext<'_>) -> CommandResult {
    let argv = cx.argv;
    let key = cx.argv[1];
    lookup_before_write(&mut cx.db, key)?;
    let names = FIELDS.parse_counted(argv)?;
    cx.db.expire_fields(key, names.iter().copied());
    let removed = take_values(cx, key, names);
    if removed.is_empty() {
        return Ok(Outcome::Done);
    }
    cx.db.modified_times(key, removed.len() as u64);
    cx.db.notify_subkeys(Notify::HASH, "hdel", key, || removed.iter().map(|name| name.to_vec()).collect());
    delete_if_empty(cx, key);
    if cx.propagates() {
        let mut rewritten: Vec<&[u8]> = vec![b"HDEL", key];
        rewritten.extend(names);
        cx.propagate_as(&rewritten);
    }
    Ok(Outcome::Done)
}
