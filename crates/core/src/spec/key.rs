//! Key specifications: where in a request the keys are. <https://redis.io/docs/latest/develop/reference/key-specs/>

use std::ops::Range;

use crate::base::bits::bits;

bits! {
    /// How a command accesses a key, and whether the key specification is complete.
    KeyFlags: u16 {
        RW = 0, "RW";
        RO = 1, "RO";
        OW = 2, "OW";
        RM = 3, "RM";
        ACCESS = 4, "access";
        UPDATE = 5, "update";
        INSERT = 6, "insert";
        DELETE = 7, "delete";
        NOT_KEY = 8, "not_key";
        INCOMPLETE = 9, "incomplete";
        VARIABLE_FLAGS = 10, "variable_flags";
    }
}

/// Where to begin looking for keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Begin {
    /// At the argument with this index.
    Index(i64),
    /// After this keyword, which is searched for from the given argument index. A negative index searches backward from
    /// the end.
    Keyword(&'static str, i64),
    /// The start can be found only by command-specific code.
    Unknown,
}

/// How to identify the keys, starting at the position that `Begin` found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Find {
    /// Every `step`th argument up to `last`, which is relative to the start position, or to the end of the request if
    /// negative. If `last` is -1 and `limit` is n, only the first 1/n of the remaining arguments are keys.
    Range { last: i64, step: i64, limit: i64 },
    /// The argument at relative position `index` holds the number of keys, which start at relative position `first`.
    KeyNum { index: i64, first: i64, step: i64 },
    /// The keys can be found only by command-specific code.
    Unknown,
}

/// The specification of one group of key arguments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeySpec {
    /// How the command accesses these keys.
    pub flags: KeyFlags,
    /// Where the search for keys begins.
    pub begin: Begin,
    /// How to find the keys from that position.
    pub find: Find,
}

impl KeySpec {
    /// One key, the first argument.
    pub const fn first(flags: KeyFlags) -> KeySpec {
        KeySpec::at(1, flags)
    }

    /// A single key, at this argument index.
    pub const fn at(index: i64, flags: KeyFlags) -> KeySpec {
        KeySpec::range(index, 0, 1, flags)
    }

    /// Every `step`th argument from `index` to `last` is a key. `last` is relative to `index`, or to the end of the
    /// request if it is negative.
    pub const fn range(index: i64, last: i64, step: i64, flags: KeyFlags) -> KeySpec {
        KeySpec { flags, begin: Begin::Index(index), find: Find::Range { last, step, limit: 0 } }
    }

    /// The argument `index` holds the number of keys that follow it.
    pub const fn counted(index: i64, flags: KeyFlags) -> KeySpec {
        KeySpec { flags, begin: Begin::Index(index), find: Find::KeyNum { index: 0, first: 1, step: 1 } }
    }

    /// One key: the argument after `keyword`, which is searched for from the argument index `from`.
    pub const fn after(keyword: &'static str, from: i64, flags: KeyFlags) -> KeySpec {
        KeySpec { flags, begin: Begin::Keyword(keyword, from), find: Find::Range { last: 0, step: 1, limit: 0 } }
    }

    /// Keys that only the command itself can find.
    pub const fn unknown(flags: KeyFlags) -> KeySpec {
        KeySpec { flags, begin: Begin::Unknown, find: Find::Unknown }
    }

    /// The positions in `argv` of the keys that this specification describes. None if the request does not match the
    /// specification.
    pub fn positions(&self, argv: &[&[u8]]) -> Option<Vec<usize>> {
        let argc = argv.len() as i64;
        let begin = match self.begin {
            Begin::Index(index) => index,
            Begin::Keyword(word, from) => {
                let is_word = |at: &i64| argv[*at as usize].eq_ignore_ascii_case(word.as_bytes());
                let found = if from >= 0 {
                    (from..argc).find(is_word)
                } else {
                    (1..(argc + from + 1).min(argc)).rev().find(is_word)
                };
                // If the keyword is absent, this specification yields no keys.
                match found {
                    Some(at) => at + 1,
                    None => return Some(Vec::new()),
                }
            }
            Begin::Unknown => return None,
        };
        let (first, last, step) = match self.find {
            Find::Range { last, step, limit } => {
                let last = if last >= 0 {
                    begin + last
                } else if limit <= 1 {
                    argc + last
                } else {
                    begin + (argc - begin) / limit + last
                };
                (begin, last, step)
            }
            Find::KeyNum { index, first, step } => {
                let count: i64 =
                    std::str::from_utf8(argv.get(usize::try_from(begin + index).ok()?)?).ok()?.parse().ok()?;
                if count < 0 || count > argc {
                    return None;
                }
                (begin + first, begin + first + (count - 1) * step, step)
            }
            Find::Unknown => return None,
        };
        if last >= argc || first < 1 {
            return None;
        }
        Some((first..=last).step_by(step.max(1) as usize).map(|at| at as usize).collect())
    }
}

/// Does this SET have the GET option, which reads the old value?
pub(super) fn set_reads(argv: &[&[u8]]) -> bool {
    argv.iter().skip(3).any(|arg| arg.eq_ignore_ascii_case(b"get"))
}

/// Does this SET or DELEX compare the old value? The options begin at the index `first`.
pub(super) fn compares_value(argv: &[&[u8]], first: usize) -> bool {
    let conditions: [&[u8]; 4] = [b"ifeq", b"ifne", b"ifdeq", b"ifdne"];
    argv.iter().skip(first).any(|arg| conditions.iter().any(|condition| arg.eq_ignore_ascii_case(condition)))
}

/// Whether this BITFIELD request may write. It is read-only if it consists only of complete GET and OVERFLOW
/// subcommands.
pub(super) fn bitfield_writes(argv: &[&[u8]]) -> bool {
    let mut rest = argv.get(2..).unwrap_or_default();
    while let [word, operands @ ..] = rest {
        let taken = match word.to_ascii_lowercase().as_slice() {
            b"get" => 2,
            b"overflow" => 1,
            _ => return true,
        };
        let Some(after) = operands.get(taken..) else { return true };
        rest = after;
    }
    false
}

/// The destination key of SORT: the argument after the last STORE that is an option, not another option's value.
pub(super) fn store_of_sort(argv: &[&[u8]]) -> Option<usize> {
    let mut at = 2;
    let mut store = None;
    while at < argv.len() {
        let is = |word: &str| argv[at].eq_ignore_ascii_case(word.as_bytes());
        if is("limit") {
            at += 3;
        } else if is("get") || is("by") {
            at += 2;
        } else if is("store") && at + 1 < argv.len() {
            store = Some(at + 1);
            at += 2;
        } else {
            at += 1;
        }
    }
    store
}

/// The position of the destination key of GEORADIUS or GEORADIUSBYMEMBER: the argument after the last STORE or
/// STOREDIST.
pub(super) fn store_of_georadius(argv: &[&[u8]]) -> Option<usize> {
    // Options cannot appear before index 5, the unit argument of GEORADIUS.
    let mut at = 5;
    let mut store = None;
    while let Some(word) = argv.get(at) {
        let is_store = word.eq_ignore_ascii_case(b"store") || word.eq_ignore_ascii_case(b"storedist");
        if is_store && at + 1 < argv.len() {
            at += 1;
            store = Some(at);
        }
        at += 1;
    }
    store
}

/// The positions of the keys that follow the KEYS option of MIGRATE. The options are parsed, because a password may
/// also be `KEYS`.
pub(super) fn keys_of_migrate(argv: &[&[u8]]) -> Range<usize> {
    let mut at = 6;
    while let Some(word) = argv.get(at) {
        let is = |other: &str| word.eq_ignore_ascii_case(other.as_bytes());
        if is("keys") {
            return at + 1..argv.len();
        }
        at += if is("auth") { 2 } else { 1 + 2 * usize::from(is("auth2")) };
    }
    0..0
}

/// The key positions of XREAD and XREADGROUP. None if the options are invalid.
pub(super) fn streams_of_read(argv: &[&[u8]]) -> Option<Range<usize>> {
    let mut at = 1;
    loop {
        let word = argv.get(at)?;
        let is = |other: &str| word.eq_ignore_ascii_case(other.as_bytes());
        at += 1;
        if is("streams") {
            let left = argv.len() - at;
            return left.is_multiple_of(2).then_some(at..at + left / 2);
        } else if is("group") {
            at += 2;
        } else if ["block", "count", "maxcount", "maxsize", "claim"].into_iter().any(is) {
            at += 1;
        } else if !is("noack") {
            return None;
        }
    }
}

/// Computes `CommandInfo::legacy_range` from the key specifications that are plain index ranges, joining consecutive
/// ranges.
pub(super) fn legacy_range(keys: &[KeySpec]) -> (i64, i64, i64) {
    let mut joined: Option<(i64, i64, i64)> = None;
    for spec in keys {
        let (Begin::Index(index), Find::Range { last, step, limit: 0 | 1 }) = (spec.begin, spec.find) else { continue };
        let last = if last >= 0 { index + last } else { last };
        joined = Some(match joined {
            None => (index, last, step),
            Some((first, before, old_step)) if before >= 0 && before + 1 == index => (first, last, old_step.max(step)),
            Some(other) => (other.0.min(index), if last < 0 { last } else { other.1 }, other.2),
        });
    }
    joined.unwrap_or((0, 0, 0))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn positions(spec: KeySpec, request: &str) -> Option<Vec<usize>> {
        let argv: Vec<&[u8]> = request.split(' ').map(str::as_bytes).collect();
        spec.positions(&argv)
    }

    #[test]
    fn keys_are_found_where_the_specification_says() {
        let flags = KeyFlags::RO;
        assert_eq!(positions(KeySpec::first(flags), "get k"), Some(vec![1]));
        assert_eq!(positions(KeySpec::range(1, -1, 2, flags), "mset a 1 b 2"), Some(vec![1, 3]));
        assert_eq!(positions(KeySpec::counted(2, flags), "zunionstore d 2 a b weights"), Some(vec![3, 4]));
        assert_eq!(positions(KeySpec::counted(2, flags), "zunionstore d 9 a b"), None);
        let streams =
            KeySpec { flags, begin: Begin::Keyword("STREAMS", 1), find: Find::Range { last: -1, step: 1, limit: 2 } };
        assert_eq!(positions(streams, "xread count 1 streams a b 0 0"), Some(vec![4, 5]));
        assert_eq!(positions(KeySpec::after("STORE", 6, flags), "georadius k 1 1 1 m STORE d"), Some(vec![7]));
        assert_eq!(positions(KeySpec::after("STORE", 6, flags), "georadius k 1 1 1 m"), Some(vec![]));
    }
}
