//! The commands that end a lease: CACHE.SET, CACHE.ABSENT, CACHE.INVALIDATE and CACHE.RELEASE.

use crate::base::{MonoTime, UnixMillis};
use crate::commands::string::expiration::{Base, Expiration, Unit};
use crate::keyspace::{DbIndex, Keyspace, Notify};
use crate::resp::CommandError;
use crate::spec::*;
use crate::state::context::Args;
use crate::state::{Command, CommandResult, Handler, Outcome, Propagation, ServerContext};
use crate::storage::Type;
use crate::types;

use super::{may_keep_record, store};

const ABSENT_DEFAULT_MS: u64 = 60_000;
/// The stale period after CACHE.INVALIDATE if neither the command nor the key has one.
const STALE_DEFAULT_MS: u64 = 10_000;

const TOKEN: Argument = string("token").token("TOKEN").optional();
const EXPIRATION: Argument =
    oneof("expiration", &[integer("seconds").token("EX"), integer("milliseconds").token("PX")]).optional();
const STALE: Argument = integer("stale-milliseconds").token("STALE").optional();
const JITTER: Argument = integer("percent").token("JITTER").optional();

const FAMILY: CommandInfo = CommandInfo {
    since: "0.2.0",
    group: Group::Cache,
    complexity: "O(log N) where N is the size of the lease table",
    categories: Categories::STRING,
    ..INFO
};

pub(super) const SET: Command = Command {
    info: CommandInfo {
        name: "cache.set",
        arity: Arity::AtLeast(3),
        summary: "Sets a string if the lease is still valid, with an optional stale period and jitter.",
        flags: Flags::DENYOOM.or(Flags::WRITE),
        keys: &[KeySpec::first(KeyFlags::OW.or(KeyFlags::UPDATE))],
        arguments: &[key("key", 0), string("value"), TOKEN, EXPIRATION, STALE, JITTER],
        ..FAMILY
    },
    handler: Handler::Server(set),
};

pub(super) const ABSENT: Command = Command {
    info: CommandInfo {
        name: "cache.absent",
        arity: Arity::AtLeast(2),
        summary: "Deletes a key and caches the fact that its origin has no value.",
        flags: Flags::DENYOOM.or(Flags::WRITE),
        keys: &[KeySpec::first(KeyFlags::OW.or(KeyFlags::UPDATE))],
        arguments: &[key("key", 0), TOKEN, EXPIRATION, JITTER],
        ..FAMILY
    },
    handler: Handler::Server(absent),
};

pub(super) const INVALIDATE: Command = Command {
    info: CommandInfo {
        name: "cache.invalidate",
        arity: Arity::AtLeast(2),
        summary: "Deletes a string, keeps it as a stale copy and revokes its lease.",
        flags: Flags::FAST.or(Flags::WRITE),
        keys: &[KeySpec::first(KeyFlags::RW.or(KeyFlags::DELETE))],
        arguments: &[key("key", 0), STALE],
        ..FAMILY
    },
    handler: Handler::Server(invalidate),
};

pub(super) const RELEASE: Command = Command {
    info: CommandInfo {
        name: "cache.release",
        arity: Arity::Exactly(3),
        summary: "Releases a lease without filling the key.",
        flags: Flags::FAST.or(Flags::WRITE),
        keys: &[KeySpec::first(KeyFlags::RW.or(KeyFlags::UPDATE))],
        arguments: &[key("key", 0), string("token")],
        ..FAMILY
    },
    handler: Handler::Server(release),
};

/// The options of CACHE.SET and CACHE.ABSENT.
#[derive(Default)]
struct Options<'a> {
    token: Option<&'a [u8]>,
    ttl_ms: Option<u64>,
    stale_ms: Option<u64>,
    jitter_percent: Option<u64>,
}

impl<'a> Options<'a> {
    fn parse(mut args: Args<'a>, now: UnixMillis, command: &'static str) -> Result<Options<'a>, CommandError> {
        let ttl_ms = |text, unit| Expiration::new(text, unit, Base::Now).at(now, command).map(|at| at.abs_diff(now.0));
        let mut options = Options::default();
        while args.left() > 0 {
            if options.token.is_none() && args.take_word("TOKEN") {
                options.token = Some(args.required()?);
            } else if options.ttl_ms.is_none() && args.take_word("EX") {
                options.ttl_ms = Some(ttl_ms(args.required()?, Unit::Seconds)?);
            } else if options.ttl_ms.is_none() && args.take_word("PX") {
                options.ttl_ms = Some(ttl_ms(args.required()?, Unit::Milliseconds)?);
            } else if options.stale_ms.is_none() && args.take_word("STALE") {
                options.stale_ms = Some(non_negative(args.integer()?)?);
            } else if options.jitter_percent.is_none() && args.take_word("JITTER") {
                let percent = u64::try_from(args.integer()?).ok().filter(|&percent| percent <= 100);
                options.jitter_percent = Some(percent.ok_or(CommandError::err("JITTER must be between 0 and 100"))?);
            } else {
                return Err(CommandError::Syntax);
            }
        }
        if options.jitter_percent.is_some() && options.ttl_ms.is_none() {
            return Err(CommandError::err("JITTER requires EX or PX"));
        }
        Ok(options)
    }

    /// Jitter only shortens the time to live, so EX and PX remain an upper bound on the age of a hit.
    fn jittered_ttl_ms(&self, keyspace: &mut Keyspace) -> Option<u64> {
        let ttl_ms = self.ttl_ms?;
        let Some(percent) = self.jitter_percent else { return Some(ttl_ms) };
        let range_ms = (u128::from(ttl_ms) * u128::from(percent) / 100) as u64;
        Some((ttl_ms - keyspace.rng.below(range_ms + 1)).max(1))
    }
}

fn set(cx: &mut ServerContext<'_>) -> CommandResult {
    let options = Options::parse(Args::new(cx.argv, 3), cx.now.unix(), "cache.set")?;
    let key = cx.argv[1];
    let value = cx.argv[2];
    let index = cx.db_index();
    if reject_invalid_token(cx, index, options.token) {
        return Ok(Outcome::Done);
    }
    let ttl_ms = options.jittered_ttl_ms(&mut cx.server.keyspace);
    let expire_at = ttl_ms.map(|ms| cx.now.unix().0.saturating_add_unsigned(ms));
    store(
        &mut cx.server.keyspace,
        &mut cx.server.propagation,
        index,
        key,
        types::string::new_value(value, None),
        value,
        expire_at,
    );
    if let Some(stale_ms) = options.stale_ms
        && may_keep_record(cx.server, index, key)
    {
        let until = after_ms(cx.now.mono, ttl_ms.unwrap_or(0).saturating_add(stale_ms));
        cx.server.keyspace.db(index).set_stale_period(key, stale_ms, until);
    }
    cx.reply.ok();
    Ok(Outcome::Done)
}

fn absent(cx: &mut ServerContext<'_>) -> CommandResult {
    let options = Options::parse(Args::new(cx.argv, 2), cx.now.unix(), "cache.absent")?;
    if options.stale_ms.is_some() {
        return Err(CommandError::Syntax);
    }
    let key = cx.argv[1];
    let index = cx.db_index();
    if reject_invalid_token(cx, index, options.token) {
        return Ok(Outcome::Done);
    }
    let mut db = cx.server.keyspace.db(index);
    if db.exists(key) && db.delete(key) {
        record_deletion(&mut cx.server.keyspace, &mut cx.server.propagation, index, key);
    } else {
        db.invalidate_missing(key);
    }
    if may_keep_record(cx.server, index, key) {
        let ttl_ms = options.jittered_ttl_ms(&mut cx.server.keyspace).unwrap_or(ABSENT_DEFAULT_MS);
        cx.server.keyspace.db(index).set_absent(key, after_ms(cx.now.mono, ttl_ms));
    }
    cx.reply.ok();
    Ok(Outcome::Done)
}

fn invalidate(cx: &mut ServerContext<'_>) -> CommandResult {
    let mut args = Args::new(cx.argv, 2);
    let stale_ms = if args.take_word("STALE") { Some(non_negative(args.integer()?)?) } else { None };
    if args.left() > 0 {
        return Err(CommandError::Syntax);
    }
    let key = cx.argv[1];
    let index = cx.db_index();
    let now = cx.now.mono;
    let mut db = cx.server.keyspace.db(index);
    let type_ = db.peek(key).map(|entry| entry.value_type());
    let copy = match type_ {
        Some(Type::String) => {
            let until = after_ms(now, stale_ms.or(db.stale_period_ms(key)).unwrap_or(STALE_DEFAULT_MS));
            let entry = db.take(key);
            record_deletion(&mut cx.server.keyspace, &mut cx.server.propagation, index, key);
            entry.map(|entry| (entry, until))
        }
        Some(_) => return Err(CommandError::WrongType),
        // Repeated invalidations never extend a stale period.
        None => db
            .take_stale_copy(key)
            .map(|(entry, until)| (entry, stale_ms.map_or(until, |ms| until.min(after_ms(now, ms))))),
    };
    if let Some((entry, until)) = copy
        && until > now
        && may_keep_record(cx.server, index, key)
    {
        cx.server.keyspace.db(index).set_stale_copy(key, entry, until);
    }
    cx.reply.int(i64::from(type_.is_some()));
    Ok(Outcome::Done)
}

fn release(cx: &mut ServerContext<'_>) -> CommandResult {
    let key = cx.argv[1];
    let token = cx.argv[2];
    let index = cx.db_index();
    let mut db = cx.server.keyspace.db(index);
    let is_valid = db.is_valid_token(key, token, cx.now.mono);
    if is_valid {
        db.release_lease(key);
    }
    cx.reply.int(i64::from(is_valid));
    Ok(Outcome::Done)
}

/// Replies null and returns true if the request has a token that is not valid.
fn reject_invalid_token(cx: &mut ServerContext<'_>, index: DbIndex, token: Option<&[u8]>) -> bool {
    let db = cx.server.keyspace.db(index);
    let is_invalid = token.is_some_and(|token| !db.is_valid_token(cx.argv[1], token, cx.now.mono));
    if is_invalid {
        cx.server.keyspace.leases.stats.rejected_sets += 1;
        cx.reply.null();
    }
    is_invalid
}

fn record_deletion(keyspace: &mut Keyspace, propagation: &mut Propagation, index: DbIndex, key: &[u8]) {
    let mut db = keyspace.db(index);
    db.modified(key);
    db.notify(Notify::GENERIC, "del", key);
    propagation.instead(index, &[b"DEL", key]);
}

fn non_negative(number: i64) -> Result<u64, CommandError> {
    u64::try_from(number).map_err(|_| CommandError::NotPositive)
}

fn after_ms(now: MonoTime, ms: u64) -> MonoTime {
    now.plus_us(ms.saturating_mul(1000))
}
