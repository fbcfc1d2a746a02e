//! A recorded command, with what Russet's command table knows about it.

use std::borrow::Cow;

use super::reply::Reply;
use crate::spec::{Categories, CommandInfo, Flags};
use crate::state::CommandTable;

/// Bounds the name of an unknown command, which the report prints.
const NAME_BYTES_MAX: usize = 40;

pub(super) struct Request<'t> {
    pub(super) line_number: u64,
    pub(super) db: u16,
    pub(super) words: Vec<Vec<u8>>,
    /// In lower case, and with its subcommand: `get`, `client|id`.
    pub(super) name: Cow<'t, str>,
    /// None for a command that Russet lacks.
    pub(super) info: Option<&'static CommandInfo>,
    /// Whether a script has made this request, and not an application.
    pub(super) is_call: bool,
    /// The proxy port's refusal, if only the recording shows its cause.
    pub(super) refusal: Option<Reply>,
}

/// One command, or the commands of a transaction.
pub(super) struct Batch<'t> {
    pub(super) requests: Vec<Request<'t>>,
    /// The recorded EXEC or DISCARD.
    pub(super) end: Option<Request<'t>>,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key {
    pub(super) db: u16,
    pub(super) name: Vec<u8>,
}

impl<'t> Request<'t> {
    /// `words` must not be empty.
    pub(super) fn new(table: &'t CommandTable, line_number: u64, db: u16, words: Vec<Vec<u8>>) -> Request<'t> {
        let Some(container) = table.lookup(&words[0]) else {
            let name = words[0][..words[0].len().min(NAME_BYTES_MAX)].to_ascii_lowercase().escape_ascii().to_string();
            return Request { line_number, db, words, name: name.into(), info: None, is_call: false, refusal: None };
        };
        let subcommand = words.get(1).and_then(|word| table.lookup_sub(container, word));
        let entry = table.entry(subcommand.unwrap_or(container));
        let name = entry.full_name.as_str().into();
        Request { line_number, db, words, name, info: Some(entry.info()), is_call: false, refusal: None }
    }

    pub(super) fn argv(&self) -> Vec<&[u8]> {
        self.words.iter().map(Vec::as_slice).collect()
    }

    pub(super) fn byte_count(&self) -> usize {
        self.words.iter().map(|word| word.len() + size_of::<Vec<u8>>()).sum()
    }

    /// The argument at an index, or an empty one.
    pub(super) fn word(&self, index: usize) -> &[u8] {
        self.words.get(index).map_or(&[], Vec::as_slice)
    }

    /// Is this keyword among the arguments after the first?
    pub(super) fn has_option(&self, keyword: &str) -> bool {
        self.words.iter().skip(2).any(|word| word.eq_ignore_ascii_case(keyword.as_bytes()))
    }

    pub(super) fn has_flag(&self, flag: Flags) -> bool {
        self.info.is_some_and(|info| info.flags.has(flag))
    }

    pub(super) fn is_script(&self) -> bool {
        matches!(&*self.name, "eval" | "eval_ro" | "evalsha" | "evalsha_ro" | "fcall" | "fcall_ro")
    }

    pub(super) fn is_flush(&self) -> bool {
        matches!(&*self.name, "flushdb" | "flushall")
    }

    /// Can this remove keys that it does not name?
    pub(super) fn replaces_database(&self) -> bool {
        self.is_flush() || self.name == "swapdb"
    }

    /// The source and the destination of a request that gives a value to another key, with its deadlines.
    pub(super) fn transfer(&self) -> Option<[Key; 2]> {
        if !matches!(&*self.name, "rename" | "renamenx" | "copy" | "move") {
            return None;
        }
        let [source, .., destination] = &self.keys()[..] else { return None };
        Some([source.clone(), destination.clone()])
    }

    /// Is this a SORT that reads further keys?
    pub(super) fn has_sort_patterns(&self) -> bool {
        matches!(&*self.name, "sort" | "sort_ro") && (self.has_option("by") || self.has_option("get"))
    }

    pub(super) fn may_write(&self) -> bool {
        self.info.is_none() || self.has_flag(Flags::WRITE) || self.is_script()
    }

    pub(super) fn may_write_key(&self, key: &Key) -> bool {
        self.may_write() && self.keys().contains(key)
    }

    pub(super) fn may_block(&self) -> bool {
        self.info.is_some_and(|info| info.all_categories().has(Categories::BLOCKING))
    }

    /// The first argument of an unknown command counts as its key.
    pub(super) fn keys(&self) -> Vec<Key> {
        let key_at = |index: usize| Some(Key { db: self.db, name: self.words.get(index)?.clone() });
        let Some(info) = self.info else { return Vec::from_iter(key_at(1)) };
        let argv = self.argv();
        let mut keys = Vec::new();
        for spec in info.keys {
            keys.extend(spec.positions(&argv).unwrap_or_default().into_iter().filter_map(key_at));
        }
        keys.extend(self.destination());
        keys
    }

    /// The key that the request writes, if no key specification describes it.
    fn destination(&self) -> Option<Key> {
        let value_of = |keyword: &[u8], first_option: usize| {
            let offset = self.words.iter().skip(first_option).position(|word| word.eq_ignore_ascii_case(keyword))?;
            self.words.get(first_option + offset + 1)
        };
        let parse_db = |word: &[u8]| str::from_utf8(word).ok()?.parse().ok();
        match &*self.name {
            "sort" => Some(Key { db: self.db, name: value_of(b"store", 2)?.clone() }),
            "move" => Some(Key { db: parse_db(self.word(2))?, name: self.word(1).to_vec() }),
            "copy" => Some(Key { db: parse_db(value_of(b"db", 3)?)?, name: self.word(2).to_vec() }),
            _ => None,
        }
    }
}

impl<'t> Batch<'t> {
    pub(super) fn single(request: Request<'t>) -> Batch<'t> {
        Batch { requests: vec![request], end: None }
    }

    pub(super) fn may_write(&self) -> bool {
        self.requests.iter().any(Request::may_write)
    }

    pub(super) fn selects(&self) -> bool {
        self.requests.iter().any(|request| request.name == "select")
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = Key> {
        self.requests.iter().flat_map(Request::keys)
    }

    /// The command that ends the transaction. A blocking command is sent in one too, because it cannot block there.
    pub(super) fn end_command(&self) -> Option<&[u8]> {
        match (&self.end, &self.requests[..]) {
            (Some(end), _) => Some(end.word(0)),
            (None, [request]) if request.may_block() && !request.name.starts_with("wait") => Some(b"EXEC"),
            (None, _) => None,
        }
    }
}

#[cfg(test)]
impl Request<'static> {
    /// A request in database 0, from words that are separated by spaces.
    pub(super) fn of(line: &str) -> Request<'static> {
        thread_local! {
            static TABLE: &'static CommandTable = Box::leak(Box::new(CommandTable::new(crate::commands::FAMILIES)));
        }
        let words = line.split(' ').map(|word| word.as_bytes().to_vec()).collect();
        Request::new(TABLE.with(|table| *table), 1, 0, words)
    }
}
