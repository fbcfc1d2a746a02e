//! Commands for expiring set members.

use super::{add_members, lookup_before_write};
use crate::base::number::parse_i64;
use crate::base::shown::shown;
use crate::commands::elements::set_limits;
use crate::commands::subkey_expiry::{
    Condition, MEMBER_EXPIRY, MEMBERS, MILLISECONDS, MILLISECONDS_AT, SECONDS, SECONDS_AT, TimeUnit, is_past,
};
use crate::keyspace::Notify;
use crate::replication::Feature;
use crate::resp::CommandError;
use crate::spec::*;
use crate::state::context::Args;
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

/// Parses the arguments from `at` on, in any order. Returns the list of members, and passes each other word to
/// `option`, which returns whether it knows the word.
fn parse<'a>(
    argv: &'a [&'a [u8]],
    at: usize,
    bad_count: &'static str,
    mut option: impl FnMut(&[u8], &mut Args<'a>) -> Result<bool, CommandError>,
) -> Result<&'a [&'a [u8]], CommandError> {
    let mut args = Args::new(argv, at);
    let mut members = None;
    while let Some(word) = args.next() {
        if word.eq_ignore_ascii_case(b"MEMBERS") {
            if members.is_some() {
                return Err(CommandError::err("MEMBERS keyword specified multiple times"));
            }
            let count =
                args.next().and_then(parse_i64).filter(|&count| count > 0).ok_or(CommandError::err(bad_count))?;
            let listed = argv[args.position()..].get(..count as usize);
            members =
                Some(listed.ok_or(CommandError::err("The `nummembers` parameter must match the number of arguments"))?);
            args = Args::new(argv, args.position() + count as usize);
        } else if !option(word, &mut args)? {
            return Err(CommandError::err(format!("unknown argument: {}", shown(word))));
        }
    }
    members.ok_or(CommandError::err("missing MEMBERS argument"))
}

fn set_expiry(cx: &mut DataContext<'_>, unit: TimeUnit, name: &'static str) -> CommandResult {
    lookup_before_write(&mut cx.db, cx.argv[1])?;
    let at = unit.parse(cx, cx.argv[2], name)?;
    let mut condition = None;
    let members =
        parse(cx.argv, 3, "Parameter `numMembers` should be greater than 0", |word, _| match Condition::parse(word) {
            Some(given) if condition.replace(given).is_some() => {
                Err(CommandError::err("Multiple condition flags specified"))
            }
            given => Ok(given.is_some()),
        })?;
    MEMBERS.expire(cx, at, condition.unwrap_or(Condition::Always), None, members)
}

fn saddex(cx: &mut DataContext<'_>) -> CommandResult {
    let argv = cx.argv;
    let key = cx.argv[1];
    let mut must_exist = None;
    let mut ttl = None;
    let members = parse(argv, 2, "invalid number of members", |word, args| {
        let is = |name: &str| word.eq_ignore_ascii_case(name.as_bytes());
        let (is_repeated, error) = if is("MNX") || is("MXX") {
            (must_exist.replace(is("MXX")).is_some(), "Only one of MXX or MNX arguments can be specified")
        } else {
            let given = match TimeUnit::of_option(word) {
                Some(unit) => FieldTtl::At(unit.parse(cx, args.required()?, "saddex")?),
                None if is("KEEPTTL") => FieldTtl::Keep,
                None => return Ok(false),
            };
            (ttl.replace(given).is_some(), "Only one of EX, PX, EXAT, PXAT or KEEPTTL arguments can be specified")
        };
        if is_repeated { Err(CommandError::err(error)) } else { Ok(true) }
    })?;
    lookup_before_write(&mut cx.db, key)?;
    let past = matches!(ttl, Some(FieldTtl::At(at)) if is_past(cx, at));
    if matches!(ttl, Some(FieldTtl::At(_))) && !past {
        cx.check_replicas(Feature::MemberExpiry, MEMBER_EXPIRY)?;
    }
    cx.db.expire_fields(key, members.iter().copied());
    let entry = cx.db.peek(key);
    let expiry = |member: &[u8]| entry.and_then(|entry| subkey::expiry(entry, member));
    if must_exist.is_some_and(|must_exist| members.iter().any(|member| expiry(member).is_some() != must_exist)) {
        cx.reply.int(0);
        return Ok(Outcome::Done);
    }
    let affected = |is_affected: fn(Option<Option<i64>>) -> bool| {
        let mut all: Vec<&[u8]> = members.iter().copied().filter(|member| is_affected(expiry(member))).collect();
        all.sort_unstable();
        all.dedup();
        all
    };
    if past {
        let present = affected(|expiry| expiry.is_some());
        if !present.is_empty() {
            cx.db.modified_times(key, present.len() as u64);
            MEMBERS.remove(cx, key, &present);
        }
        cx.reply.int((!present.is_empty()).into());
        return Ok(Outcome::Done);
    }
    let persisted = if ttl.is_none() { affected(|expiry| expiry.flatten().is_some()) } else { Vec::new() };
    // The parts are propagated separately, so that an older replica accepts a request without a time.
    let added = add_members(cx, key, members)?;
    if added > 0 {
        cx.db.modified_times(key, added);
        cx.db.notify(Notify::SET, "sadd", key);
        if cx.propagates() {
            cx.propagate_as(&[&[b"SADD", key], members].concat());
        }
    }
    if let Some(FieldTtl::At(at)) = ttl {
        set_expiries(cx, key, members.iter().map(|member| (member, Some(at))));
        cx.db.modified(key);
        MEMBERS.notify(cx, "sexpire", key, members);
        MEMBERS.propagate_expiry(cx, key, at, None, members);
    } else if !persisted.is_empty() {
        MEMBERS.persist(cx, key, &persisted);
        MEMBERS.propagate(cx, &[b"SPERSIST", key], &persisted);
    }
    cx.reply.int((added > 0 || !persisted.is_empty() || matches!(ttl, Some(FieldTtl::At(_)))).into());
    Ok(Outcome::Done)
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
