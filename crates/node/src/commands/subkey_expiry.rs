//! Code shared by the commands for expiring hash fields and set members. Both are called subkeys.

use crate::base::shown::shown;
use crate::base::{UnixMillis, number};
use crate::commands::elements::set_limits;
use crate::keyspace::{Notify, OnDue, is_due};
use crate::replication::Feature;
use crate::resp::CommandError;
use crate::state::context::Args;
use crate::state::{CommandResult, DataContext, Outcome, context};
use crate::storage::Type;
use crate::types::{Expiries, Lookup, hash, subkey};

/// The latest expiry time that a client may set, in milliseconds since the epoch.
const CLIENT_EXPIRE_AT_MAX: i64 = (1 << 46) - 1;

/// The subkeys of one type, and the names of their commands and events.
pub(super) struct Subkeys {
    type_: Type,
    /// The word that precedes their count.
    keyword: &'static str,
    /// The singular noun for a subkey in error messages.
    noun: &'static str,
    /// The error of HEXPIRE and its relatives for an invalid count.
    bad_count: &'static str,
    expire_command: &'static [u8],
    persist_command: &'static [u8],
    remove_command: &'static [u8],
    /// The events for a new expiry, a removed expiry, and a removed subkey.
    events: [&'static str; 3],
}

pub(super) const FIELDS: Subkeys = Subkeys {
    type_: Type::Hash,
    keyword: "FIELDS",
    noun: "field",
    bad_count: "Parameter `numFields` should be greater than 0",
    expire_command: b"HPEXPIREAT",
    persist_command: b"HPERSIST",
    remove_command: b"HDEL",
    events: ["hexpire", "hpersist", "hdel"],
};

pub(super) const MEMBERS: Subkeys = Subkeys {
    type_: Type::Set,
    keyword: "MEMBERS",
    noun: "member",
    bad_count: "Parameter `numMembers` should be greater than 0",
    expire_command: b"SPEXPIREAT",
    persist_command: b"SPERSIST",
    remove_command: b"SREM",
    events: ["sexpire", "spersist", "srem"],
};

/// The name of the feature in the error for an older replica.
pub(super) const MEMBER_EXPIRY: &str = "Expiry of set members";
/// Likewise for hashes.
pub(super) const FIELD_EXPIRY: &str = "The expiry of hash fields";

/// The form of a request whose options may precede or follow its subkeys. The text is the command's name.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Syntax {
    /// A time follows the key, and the list has names.
    Expire,
    Names(&'static str),
    /// The list has alternating names and values.
    Pairs(&'static str),
}

/// The unit of a time argument, and whether the time is relative or absolute.
#[derive(Clone, Copy)]
pub(super) struct TimeUnit {
    ms: i64,
    is_absolute: bool,
}

pub(super) const SECONDS: TimeUnit = TimeUnit { ms: 1000, is_absolute: false };
pub(super) const MILLISECONDS: TimeUnit = TimeUnit { ms: 1, is_absolute: false };
pub(super) const SECONDS_AT: TimeUnit = TimeUnit { ms: 1000, is_absolute: true };
pub(super) const MILLISECONDS_AT: TimeUnit = TimeUnit { ms: 1, is_absolute: true };

impl TimeUnit {
    /// The unit that an option such as EX names.
    pub(super) fn of_option(word: &[u8]) -> Option<TimeUnit> {
        let units: [(&[u8], TimeUnit); 4] =
            [(b"EX", SECONDS), (b"PX", MILLISECONDS), (b"EXAT", SECONDS_AT), (b"PXAT", MILLISECONDS_AT)];
        units.into_iter().find(|(name, _)| name.eq_ignore_ascii_case(word)).map(|(_, unit)| unit)
    }

    /// Parses a time argument into milliseconds since the epoch. A master may allow later times than this server does.
    pub(super) fn parse(self, cx: &mut DataContext<'_>, arg: &[u8], name: &'static str) -> Result<i64, CommandError> {
        let time = context::integer(arg)?;
        if time < 0 {
            return Err(CommandError::err("invalid expire time, must be >= 0"));
        }
        let base = if self.is_absolute { 0 } else { cx.now.0 };
        let at = time.checked_mul(self.ms).and_then(|ms| ms.checked_add(base));
        let at = at.filter(|&at| at <= CLIENT_EXPIRE_AT_MAX || cx.is_repeated());
        at.map(|at| at.min(hash::EXPIRE_AT_MAX)).ok_or(CommandError::InvalidExpire(name))
    }

    /// Like `parse`, for the argument after an option such as EX.
    pub(super) fn parse_next(
        self,
        cx: &mut DataContext<'_>,
        args: &mut Args<'_>,
        name: &'static str,
    ) -> Result<i64, CommandError> {
        let time = args.next().ok_or(CommandError::err("missing expire time"))?;
        self.parse(cx, time, name)
    }

    /// Whether `time` is a number that names a time after `now`. Any other deletes at once, or is an error.
    pub(super) fn is_future(self, time: &[u8], now: UnixMillis) -> bool {
        let present = if self.is_absolute { now.0 } else { 0 };
        number::parse_i64(time).is_some_and(|time| time.saturating_mul(self.ms) > present)
    }
}

/// The condition under which a subkey's expiry is changed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Condition {
    Always,
    Nx,
    Xx,
    Gt,
    Lt,
    /// Valkey's `XX LT`.
    XxLt,
}

impl Condition {
    fn parse(word: &[u8]) -> Option<Condition> {
        let words: [(&[u8], Condition); 4] =
            [(b"NX", Condition::Nx), (b"XX", Condition::Xx), (b"GT", Condition::Gt), (b"LT", Condition::Lt)];
        words.into_iter().find(|(name, _)| name.eq_ignore_ascii_case(word)).map(|(_, condition)| condition)
    }

    /// The condition of both words together. None if they conflict.
    fn and(self, other: Condition) -> Option<Condition> {
        use Condition::{Always, Gt, Lt, Xx, XxLt};
        match (self, other) {
            (Always, _) => Some(other),
            (Xx, Gt) | (Gt, Xx) => Some(Gt),
            (Xx | XxLt, Lt) | (Lt | XxLt, Xx) => Some(XxLt),
            _ => (self == other).then_some(self),
        }
    }

    /// No expiry counts as an infinite TTL.
    fn allows(self, old: Option<i64>, new: i64) -> bool {
        match self {
            Condition::Always => true,
            Condition::Nx => old.is_none(),
            Condition::Xx => old.is_some(),
            Condition::Gt => old.is_some_and(|old| new > old),
            Condition::Lt => old.is_none_or(|old| new < old),
            Condition::XxLt => old.is_some_and(|old| new < old),
        }
    }
}

/// Would a subkey with this expiry be deleted immediately? Never when a master controls expiration.
pub(super) fn is_past(cx: &mut DataContext<'_>, at: i64) -> bool {
    let decides = cx.db.keyspace().policy.on_due == OnDue::Delete;
    decides && at <= cx.now.0
}

impl Subkeys {
    /// Parses the keyword, a count and that many names, which directly follow the key and end the request.
    pub(super) fn parse_counted<'a>(&self, argv: &'a [&'a [u8]]) -> Result<&'a [&'a [u8]], CommandError> {
        let Subkeys { keyword, noun, .. } = self;
        let (count, names) = match argv {
            [_, _, word, count, names @ ..] if word.eq_ignore_ascii_case(keyword.as_bytes()) => (count, names),
            _ => {
                let text = format!("Mandatory argument {keyword} is missing or not at the right position");
                return Err(CommandError::err(text));
            }
        };
        let Some(count) = number::parse_i64(count).filter(|&count| count > 0) else {
            return Err(CommandError::err(format!("Number of {noun}s must be a positive integer")));
        };
        if names.len() != count as usize {
            return Err(CommandError::err(format!("The `num{noun}s` parameter must match the number of arguments")));
        }
        Ok(names)
    }

    /// Parses options and the counted list of subkeys, in any order. Returns the list. `option` gets each other word
    /// with the arguments after it, and returns whether it knows the word.
    pub(super) fn parse_with_options<'a>(
        &self,
        argv: &'a [&'a [u8]],
        syntax: Syntax,
        mut option: impl FnMut(&'a [u8], &mut Args<'a>) -> Result<bool, CommandError>,
    ) -> Result<&'a [&'a [u8]], CommandError> {
        let keyword = self.keyword;
        let mut args = Args::new(argv, if syntax == Syntax::Expire { 3 } else { 2 });
        let mut list = None;
        while let Some(word) = args.next() {
            if word.eq_ignore_ascii_case(keyword.as_bytes()) {
                if list.is_some() {
                    return Err(CommandError::err(format!("{keyword} keyword specified multiple times")));
                }
                let len = self.parse_list_len(&mut args, syntax)?;
                let start = args.position();
                list = Some(&argv[start..start + len]);
                args = Args::new(argv, start + len);
            } else if !option(word, &mut args)? {
                return Err(CommandError::err(format!("unknown argument: {}", shown(word))));
            }
        }
        list.ok_or_else(|| CommandError::err(format!("missing {keyword} argument")))
    }

    /// Parses the count after the keyword. Returns the number of arguments in the list, which are all present.
    fn parse_list_len(&self, args: &mut Args<'_>, syntax: Syntax) -> Result<usize, CommandError> {
        let Subkeys { keyword, noun, .. } = self;
        let width = match syntax {
            Syntax::Expire if args.left() < 2 => {
                let text = format!("{keyword} requires at least num{noun}s and one {noun} argument");
                return Err(CommandError::err(text));
            }
            Syntax::Names(command) | Syntax::Pairs(command) if args.left() == 0 => {
                return Err(CommandError::Arity(command.into()));
            }
            Syntax::Expire | Syntax::Names(_) => 1,
            Syntax::Pairs(_) => 2,
        };
        match args.next().and_then(number::parse_i64).filter(|count| (1..=i64::from(i32::MAX)).contains(count)) {
            None if syntax == Syntax::Expire => Err(CommandError::err(self.bad_count)),
            None => Err(CommandError::err(format!("invalid number of {noun}s"))),
            Some(count) if count as usize > args.left() / width => Err(CommandError::err("wrong number of arguments")),
            Some(count) => Ok(count as usize * width),
        }
    }

    /// HEXPIRE, SEXPIRE and their relatives: sets the expiry of the subkeys that meet the condition, and replies. The
    /// caller has checked the key's type.
    pub(super) fn expire(&self, cx: &mut DataContext<'_>, unit: TimeUnit, command: &'static str) -> CommandResult {
        let at = unit.parse(cx, cx.argv[2], command)?;
        let mut condition = Condition::Always;
        // The propagated subkeys have met the whole condition, so a single option is propagated with them.
        let mut word = None;
        let names = self.parse_with_options(cx.argv, Syntax::Expire, |option, _| {
            let Some(given) = Condition::parse(option) else { return Ok(false) };
            // Only Valkey combines conditions, and it has no expiring members.
            let may_combine = self.type_ == Type::Hash || word.is_none() || given == condition;
            condition = match condition.and(given) {
                Some(both) if may_combine => both,
                _ => return Err(CommandError::err("Multiple condition flags specified")),
            };
            word.get_or_insert(option);
            Ok(true)
        })?;
        let key = cx.argv[1];
        let past = is_past(cx, at);
        let limits = set_limits(cx);
        let seed = cx.db.keyspace().hash_seed();
        if self.type_ == Type::Set && !past {
            cx.check_replicas(Feature::MemberExpiry, MEMBER_EXPIRY)?;
        } else if !past {
            cx.check_replicas(Feature::FieldExpiry, FIELD_EXPIRY)?;
        }
        let clock = cx.db.field_clock().0;
        let mut answers = vec![-2; names.len()];
        let mut changed = Vec::new();
        cx.db.change_hash(key, |entry| {
            if self.type_ == Type::Hash {
                hash::make_expirable(entry);
            }
            for (&name, answer) in names.iter().zip(&mut answers) {
                *answer = match subkey::expiry(entry.read(), name) {
                    None => continue,
                    Some(old) if is_due(old, clock) => continue,
                    Some(old) if !condition.allows(old, at) => 0,
                    Some(_) if past => 2 * i64::from(subkey::remove(entry, name)),
                    Some(_) => subkey::set_expiry(entry, name, Some(at), limits, seed).into(),
                };
                changed.extend((*answer > 0).then_some(name));
            }
        });
        cx.reply.array(answers.len());
        for &answer in &answers {
            cx.reply.int(answer);
        }
        if changed.is_empty() {
            return Ok(Outcome::Done);
        }
        cx.db.modified_times(key, changed.len() as u64);
        if past {
            self.record_removed(cx, key, &changed);
            delete_if_emptied(cx, key);
        } else {
            self.propagate_expiry(cx, key, at, word, &changed);
            self.notify(cx, self.events[0], key, &changed);
        }
        Ok(Outcome::Done)
    }

    /// Removes these subkeys because their new expiry time is in the past, and the key if none remains.
    pub(super) fn remove(&self, cx: &mut DataContext<'_>, key: &[u8], names: &[&[u8]]) {
        cx.db.change_hash(key, |entry| {
            for name in names.iter() {
                subkey::remove(entry, name);
            }
        });
        self.record_removed(cx, key, names);
        delete_if_emptied(cx, key);
    }

    /// Counts, propagates and announces subkeys that were removed because their new expiry time is in the past.
    pub(super) fn record_removed(&self, cx: &mut DataContext<'_>, key: &[u8], names: &[&[u8]]) {
        cx.db.keyspace().stats.expired_subkeys += names.len() as u64;
        for name in names {
            cx.propagate_as(&[self.remove_command, key, name]);
        }
        self.notify(cx, self.events[2], key, names);
    }

    /// Propagates an expiry change with an absolute time.
    pub(super) fn propagate_expiry(
        &self,
        cx: &mut DataContext<'_>,
        key: &[u8],
        at: i64,
        condition: Option<&[u8]>,
        names: &[&[u8]],
    ) {
        let mut digits = itoa::Buffer::new();
        let head = [self.expire_command, key, digits.format(at).as_bytes(), condition.unwrap_or_default()];
        self.propagate(cx, &head[..3 + usize::from(condition.is_some())], names);
    }

    /// Propagates a command that ends in the keyword, a count and the names.
    pub(super) fn propagate(&self, cx: &mut DataContext<'_>, head: &[&[u8]], names: &[&[u8]]) {
        if cx.propagates() {
            let mut count = itoa::Buffer::new();
            cx.propagate_as(&[head, &[self.keyword.as_bytes(), count.format(names.len()).as_bytes()], names].concat());
        }
    }

    /// HPERSIST and SPERSIST. The caller has checked the key's type.
    pub(super) fn reply_persisted(&self, cx: &mut DataContext<'_>) -> CommandResult {
        let key = cx.argv[1];
        let names = self.parse_counted(cx.argv)?;
        let answers = self.persist(cx, key, names);
        if answers.contains(&1) {
            // A replica would also persist the expired subkeys, which still exist.
            let persisted = names.iter().zip(&answers).filter(|(_, answer)| **answer == 1);
            let persisted: Vec<&[u8]> = persisted.map(|(name, _)| *name).collect();
            self.propagate(cx, &[self.persist_command, key], &persisted);
        }
        cx.reply.array(answers.len());
        for &answer in &answers {
            cx.reply.int(answer);
        }
        Ok(Outcome::Done)
    }

    /// Removes the expiry of these subkeys, and reports the change. Returns HPERSIST's reply code for each.
    pub(super) fn persist(&self, cx: &mut DataContext<'_>, key: &[u8], names: &[&[u8]]) -> Vec<i64> {
        let mut answers = vec![-2; names.len()];
        let mut changed = Vec::new();
        let limits = set_limits(cx);
        let seed = cx.db.keyspace().hash_seed();
        let clock = cx.db.field_clock().0;
        cx.db.change_hash(key, |entry| {
            for (&name, answer) in names.iter().zip(&mut answers) {
                *answer = match subkey::expiry(entry.read(), name) {
                    None => continue,
                    Some(old) if is_due(old, clock) => continue,
                    Some(None) => -1,
                    Some(Some(_)) => subkey::set_expiry(entry, name, None, limits, seed).into(),
                };
                changed.extend((*answer > 0).then_some(name));
            }
        });
        if !changed.is_empty() {
            cx.db.modified_times(key, changed.len() as u64);
            self.notify(cx, self.events[1], key, &changed);
        }
        answers
    }

    /// Replies for each named subkey with -2 if it is missing, -1 if it has no expiry, and otherwise with that expiry.
    pub(super) fn reply_expiries(&self, cx: &mut DataContext<'_>, unit: TimeUnit) -> CommandResult {
        let base = if unit.is_absolute { 0 } else { cx.now.0 };
        let clock = cx.db.field_clock();
        let seed = cx.db.keyspace().hash_seed();
        let entry = cx.db.lookup_read(cx.argv[1]);
        if entry.is_some_and(|entry| entry.value_type() != self.type_) {
            return Err(CommandError::WrongType);
        }
        let names = self.parse_counted(cx.argv)?;
        cx.reply.array(names.len());
        let mut expiries = Lookup::new(entry.map(Expiries), names.len(), seed);
        for name in names {
            cx.reply.int(match expiries.find(name) {
                Some(None) => -1,
                Some(Some(at)) if at >= clock.0 => ((at - base).max(0) + unit.ms - 1) / unit.ms,
                _ => -2,
            });
        }
        Ok(Outcome::Done)
    }

    pub(super) fn notify(&self, cx: &mut DataContext<'_>, event: &'static str, key: &[u8], names: &[&[u8]]) {
        let class = if self.type_ == Type::Set { Notify::SET } else { Notify::HASH };
        cx.db.notify_subkeys(class, event, key, || names.iter().map(|name| name.to_vec()).collect());
    }
}

fn delete_if_emptied(cx: &mut DataContext<'_>, key: &[u8]) {
    if cx.db.peek(key).is_some_and(subkey::is_emptied) {
        cx.db.delete(key);
        cx.db.notify(Notify::GENERIC, "del", key);
    }
}
