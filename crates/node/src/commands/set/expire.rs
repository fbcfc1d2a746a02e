//! Commands for expiring set members.

use std::collections::BTreeSet;

use super::{add_members, expire_before_adding, lookup_before_write};
use crate::commands::elements::set_limits;
use crate::commands::subkey_expiry::{
    MEMBER_EXPIRY, MEMBERS, MILLISECONDS, MILLISECONDS_AT, SECONDS, SECONDS_AT, Syntax, TimeUnit, is_past,
};
use crate::replication::Feature;
use crate::resp::CommandError;
use crate::spec::*;
use crate::state::{Command, CommandResult, DataContext, Handler, Outcome};
use crate::types::hash::FieldTtl;
use crate::types::subkey;

const MEMBER_LIST: Argument = block("members", &[integer("nummembers"), string("member").multiple()]).token("MEMBERS");
const CONDITION: Argument =
    oneof("condition", &[token("nx", "NX"), token("xx", "XX"), token("gt", "GT"), token("lt", "LT")]).optional();

const READER: CommandInfo = CommandInfo {
    arity: Arity::AtLeast(5),
    since: "8.12.0",
    group: Group::Set,
    complexity: "O(N), N the number of members given",
    flags: Flags::FAST.or(Flags::READONLY),
    categories: Categories::SET,
    keys: &[KeySpec::first(KeyFlags::RO.or(KeyFlags::ACCESS))],
    arguments: &[key("key", 0), MEMBER_LIST],
    ..INFO
};
const WRITER: CommandInfo = CommandInfo {
    flags: Flags::FAST.or(Flags::WRITE),
    keys: &[KeySpec::first(KeyFlags::RW.or(KeyFlags::UPDATE))],
    ..READER
};
const SETTER: CommandInfo = CommandInfo { arity: Arity::AtLeast(6), ..WRITER };

pub(super) const SEXPIRE: Command = Command {
    info: CommandInfo {
        name: "sexpire",
        summary: "Sets the time to live of set members in seconds.",
        growth: Some(|argv, now| Growth::Value.only_if(SECONDS.is_future(argv[2], now))),
        arguments: &[key("key", 0), integer("seconds"), CONDITION, MEMBER_LIST],
        ..SETTER
    },
    handler: Handler::Data(|cx| set_expiry(cx, SECONDS, "sexpire")),
};

pub(super) const SPEXPIRE: Command = Command {
    info: CommandInfo {
        name: "spexpire",
        summary: "Sets the time to live of set members in milliseconds.",
        growth: Some(|argv, now| Growth::Value.only_if(MILLISECONDS.is_future(argv[2], now))),
        arguments: &[key("key", 0), integer("milliseconds"), CONDITION, MEMBER_LIST],
        ..SETTER
    },
    handler: Handler::Data(|cx| set_expiry(cx, MILLISECONDS, "spexpire")),
};

pub(super) const SEXPIREAT: Command = Command {
    info: CommandInfo {
        name: "sexpireat",
        summary: "Sets the expiry of set members to a Unix time in seconds.",
        growth: Some(|argv, now| Growth::Value.only_if(SECONDS_AT.is_future(argv[2], now))),
        arguments: &[key("key", 0), unix_time("unix-time-seconds"), CONDITION, MEMBER_LIST],
        ..SETTER
    },
    handler: Handler::Data(|cx| set_expiry(cx, SECONDS_AT, "sexpireat")),
};

pub(super) const SPEXPIREAT: Command = Command {
    info: CommandInfo {
        name: "spexpireat",
        summary: "Sets the expiry of set members to a Unix time in milliseconds.",
        growth: Some(|argv, now| Growth::Value.only_if(MILLISECONDS_AT.is_future(argv[2], now))),
        arguments: &[key("key", 0), unix_time("unix-time-milliseconds"), CONDITION, MEMBER_LIST],
        ..SETTER
    },
    handler: Handler::Data(|cx| set_expiry(cx, MILLISECONDS_AT, "spexpireat")),
};

pub(super) const STTL: Command = Command {
    info: CommandInfo {
        name: "sttl",
        summary: "Reports the remaining time to live of set members in seconds.",
        tips: &["nondeterministic_output"],
        ..READER
    },
    handler: Handler::Data(|cx| MEMBERS.reply_expiries(cx, SECONDS)),
};

pub(super) const SPTTL: Command = Command {
    info: CommandInfo {
        name: "spttl",
        summary: "Reports the remaining time to live of set members in milliseconds.",
        tips: &["nondeterministic_output"],
        ..READER
    },
    handler: Handler::Data(|cx| MEMBERS.reply_expiries(cx, MILLISECONDS)),
};

pub(super) const SEXPIRETIME: Command = Command {
    info: CommandInfo {
        name: "sexpiretime",
        summary: "Reports the expiry of set members as a Unix time in seconds.",
        ..READER
    },
    handler: Handler::Data(|cx| MEMBERS.reply_expiries(cx, SECONDS_AT)),
};

pub(super) const SPEXPIRETIME: Command = Command {
    info: CommandInfo {
        name: "spexpiretime",
        summary: "Reports the expiry of set members as a Unix time in milliseconds.",
        ..READER
    },
    handler: Handler::Data(|cx| MEMBERS.reply_expiries(cx, MILLISECONDS_AT)),
};

pub(super) const SPERSIST: Command = Command {
    info: CommandInfo { name: "spersist", summary: "Removes the expiry of set members.", ..WRITER },
    handler: Handler::Data(|cx| {
        lookup_before_write(&mut cx.db, cx.argv[1])?;
        MEMBERS.reply_persisted(cx)
    }),
};

pub(super) const SADDEX: Command = Command {
    info: CommandInfo {
        name: "saddex",
        summary: "Adds members to a set, and sets their expiry.",
        flags: WRITER.flags.or(Flags::DENYOOM),
        arguments: &[
            key("key", 0),
            oneof("condition", &[token("mnx", "MNX"), token("mxx", "MXX")]).optional(),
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
            MEMBER_LIST,
        ],
        ..WRITER
    },
    handler: Handler::Data(saddex),
};

fn set_expiry(cx: &mut DataContext<'_>, unit: TimeUnit, name: &'static str) -> CommandResult {
    lookup_before_write(&mut cx.db, cx.argv[1])?;
    MEMBERS.expire(cx, unit, name)
}

/// The arguments of SADDEX.
struct Saddex<'a> {
    members: &'a [&'a [u8]],
    /// Whether all members must exist (MXX), or none (MNX).
    must_exist: Option<bool>,
    /// None removes the expiry of existing members.
    ttl: Option<FieldTtl>,
}

impl<'a> Saddex<'a> {
    fn parse(cx: &mut DataContext<'a>) -> Result<Saddex<'a>, CommandError> {
        let mut must_exist = None;
        let mut ttl = None;
        let members = MEMBERS.parse_with_options(cx.argv, Syntax::Names("saddex"), |word, args| {
            let is = |name: &str| word.eq_ignore_ascii_case(name.as_bytes());
            let unit = TimeUnit::of_option(word);
            if is("MNX") || is("MXX") {
                if must_exist.is_some() {
                    return Err(CommandError::err("Only one of MXX or MNX arguments can be specified"));
                }
                must_exist = Some(is("MXX"));
            } else if unit.is_none() && !is("KEEPTTL") {
                return Ok(false);
            } else if ttl.is_some() {
                return Err(CommandError::err("Only one of EX, PX, EXAT, PXAT or KEEPTTL arguments can be specified"));
            } else if let Some(unit) = unit {
                ttl = Some(FieldTtl::At(unit.parse_next(cx, args, "saddex")?));
            } else {
                ttl = Some(FieldTtl::Keep);
            }
            Ok(true)
        })?;
        Ok(Saddex { members, must_exist, ttl })
    }
}

fn saddex(cx: &mut DataContext<'_>) -> CommandResult {
    let key = cx.argv[1];
    let Saddex { members, must_exist, ttl } = Saddex::parse(cx)?;
    lookup_before_write(&mut cx.db, key)?;
    let expire_at = if let Some(FieldTtl::At(at)) = ttl { Some(at) } else { None };
    let keeps_ttl = matches!(ttl, Some(FieldTtl::Keep));
    let removes = expire_at.is_some_and(|at| is_past(cx, at));
    if expire_at.is_some() && !removes {
        cx.check_replicas(Feature::MemberExpiry, MEMBER_EXPIRY)?;
    }
    expire_before_adding(&mut cx.db, key, members);
    let entry = cx.db.peek(key);
    let expiry = |member: &[u8]| entry.and_then(|entry| subkey::expiry(entry, member));
    if must_exist.is_some_and(|must_exist| members.iter().any(|member| expiry(member).is_some() != must_exist)) {
        cx.reply.int(0);
        return Ok(Outcome::Done);
    }
    let mut changed = Vec::new();
    let mut persisted = Vec::new();
    let mut seen = BTreeSet::new();
    for &member in members {
        let old_expiry = expiry(member);
        let changes = match old_expiry {
            None => !removes,
            Some(old_expiry) => removes || !keeps_ttl && old_expiry != expire_at,
        };
        if changes && (members.len() == 1 || seen.insert(member)) {
            changed.push(member);
            if old_expiry.is_some() && expire_at.is_none() {
                persisted.push(member);
            }
        }
    }
    if !changed.is_empty() {
        if removes {
            MEMBERS.remove(cx, key, &changed);
        } else if let Some(at) = expire_at {
            add_expiring(cx, members, &changed, at)?;
        } else {
            add_lasting(cx, &changed, &persisted)?;
        }
        cx.db.modified_times(key, changed.len() as u64);
    }
    cx.reply.int((!changed.is_empty()).into());
    Ok(Outcome::Done)
}

/// SADDEX with a future time. The `changed` ones among `members` are new, or have another expiry.
fn add_expiring(cx: &mut DataContext<'_>, members: &[&[u8]], changed: &[&[u8]], at: i64) -> Result<(), CommandError> {
    let key = cx.argv[1];
    add_members(cx, key, changed)?;
    set_expiries(cx, key, changed.iter().map(|member| (member, Some(at))));
    MEMBERS.notify(cx, "sadd", key, changed);
    MEMBERS.notify(cx, "sexpire", key, changed);
    MEMBERS.propagate(cx, &[b"SADDEX", key, b"PXAT", itoa::Buffer::new().format(at).as_bytes()], members);
    Ok(())
}

/// SADDEX without a time. The `persisted` ones among `changed` lose their expiry, and the others are new.
fn add_lasting(cx: &mut DataContext<'_>, changed: &[&[u8]], persisted: &[&[u8]]) -> Result<(), CommandError> {
    let key = cx.argv[1];
    // The parts are propagated separately, because an older replica lacks SADDEX.
    if add_members(cx, key, changed)? > 0 && cx.propagates() {
        cx.propagate_as(&[&[b"SADD", key], changed].concat());
    }
    if !persisted.is_empty() {
        set_expiries(cx, key, persisted.iter().map(|member| (member, None)));
        propagate_expiry(cx, key, None, persisted);
    }
    MEMBERS.notify(cx, "sadd", key, changed);
    Ok(())
}

/// Gives existing members of a key's set these expiries.
pub(super) fn set_expiries(
    cx: &mut DataContext<'_>,
    key: &[u8],
    expiries: impl Iterator<Item = (impl AsRef<[u8]>, Option<i64>)>,
) {
    let limits = set_limits(cx);
    let seed = cx.db.keyspace().hash_seed();
    cx.db.change_hash(key, |entry| {
        for (member, at) in expiries {
            subkey::set_expiry(entry, member.as_ref(), at, limits, seed);
        }
    });
}

/// Propagates that these members have this expiry, or none.
pub(super) fn propagate_expiry(cx: &mut DataContext<'_>, key: &[u8], expiry: Option<i64>, members: &[&[u8]]) {
    match expiry {
        Some(at) => MEMBERS.propagate_expiry(cx, key, at, None, members),
        None => MEMBERS.propagate(cx, &[b"SPERSIST", key], members),
    }
}
