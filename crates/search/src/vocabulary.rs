//! Synonym groups and spelling dictionaries: their commands, their replies, and the AUX record `scdtype00`.
//!
//! ```text
//! record: dictionary count; for each: name, word count; for each: word, score (a double, unused)
//! ```

use std::collections::BTreeMap;

use super::arguments::{check_limit, excerpt, is_keyword};
use super::catalog::{Catalog, Words};
use super::schema::rdb::{load_text, save_text};
use super::text::lowercase;
use super::word_set::WordSet;
use super::{Budget, Progress};
use crate::base::log;
use crate::resp::{CommandError, Reply};
use crate::storage::{FieldReader, FieldWriter};

/// The maximum memory of all dictionaries and synonyms. In a cluster, each change sends them to every master.
const BYTES_MAX: usize = 8 << 20;
const DICTIONARIES_MAX: usize = 1024;
/// The maximum number of words in a generated command.
const COMMAND_WORDS_MAX: usize = 1024;
const WRITE_NS: usize = 300;

/// A command that changes synonyms or a dictionary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WordChange {
    Synonyms,
    Add,
    Delete,
}

/// The dictionaries by name. None is empty.
pub(crate) type Dictionaries = BTreeMap<Vec<u8>, WordSet>;

/// The synonym groups of an index. Each membership is stored in both orders, with a NUL between the two names.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Synonyms {
    by_term: WordSet,
    by_group: WordSet,
    term_count: usize,
}

/// The reply of FT.SYNDUMP or FT.DICTDUMP, written in steps.
pub struct Dump {
    words: WordSet,
    /// The number of terms, if `words` holds synonyms.
    term_count: Option<usize>,
    /// A lower bound of the next word. None before the header.
    next: Option<Vec<u8>>,
}

impl WordChange {
    pub(crate) const ALL: [WordChange; 3] = [WordChange::Synonyms, WordChange::Add, WordChange::Delete];

    pub(crate) fn command(self) -> &'static str {
        match self {
            WordChange::Synonyms => "FT.SYNUPDATE",
            WordChange::Add => "FT.DICTADD",
            WordChange::Delete => "FT.DICTDEL",
        }
    }

    /// The commands that apply this change to `words`. `head` holds the arguments before the words.
    fn commands(self, head: &[&[u8]], words: &[&[u8]]) -> Vec<Words> {
        let command = |words: &[&[u8]]| {
            let is_ambiguous = self == WordChange::Synonyms && is_keyword(words[0], "SKIPINITIALSCAN");
            let parts = [&[self.command().as_bytes()], head, &words[..usize::from(is_ambiguous)], words];
            parts.concat().into_iter().map(<[u8]>::to_vec).collect()
        };
        words.chunks(COMMAND_WORDS_MAX).map(command).collect()
    }
}

impl Synonyms {
    /// Adds a term to a group. Returns whether it is new there.
    pub(crate) fn insert(&mut self, group: &[u8], term: &[u8]) -> Result<bool, CommandError> {
        if group.contains(&0) || term.contains(&0) {
            return Err(CommandError::err("a synonym or its group cannot contain a NUL byte"));
        }
        let term = &*lowercase(term);
        let is_new_term = self.groups_of(term).next().is_none();
        self.term_count += usize::from(is_new_term);
        self.by_term.insert(&[term, group].join(&0));
        let is_new = self.by_group.insert(&[group, term].join(&0));
        check_bytes(self.memory_bytes()).map(|()| is_new)
    }

    pub(crate) fn groups_of(&self, term: &[u8]) -> impl Iterator<Item = &[u8]> {
        partners(&self.by_term, term)
    }

    /// The members of all groups of `term`, itself included. A word appears once for each group.
    pub(crate) fn of(&self, term: &[u8]) -> impl Iterator<Item = &[u8]> {
        self.groups_of(term).flat_map(|group| partners(&self.by_group, group))
    }

    /// The terms in order.
    pub(crate) fn terms(&self) -> impl Iterator<Item = &[u8]> {
        let mut previous = None;
        self.by_term.iter_from(b"").map(|pair| split(pair).0).filter(move |term| previous.replace(*term) != Some(*term))
    }

    pub(crate) fn term_count(&self) -> usize {
        self.term_count
    }

    pub(crate) fn len(&self) -> usize {
        self.by_term.len()
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        2 * self.by_term.memory_bytes()
    }

    pub(crate) fn includes(&self, other: &Synonyms) -> bool {
        other.by_group.without(&self.by_group).next().is_none()
    }

    /// The commands that add what `older` lacks.
    pub(crate) fn commands_since(&self, older: &Synonyms, index: &[u8]) -> Vec<Words> {
        let added: Vec<_> = self.by_group.without(&older.by_group).map(split).collect();
        let commands = |pairs: &[(&[u8], &[u8])]| {
            WordChange::Synonyms.commands(&[index, pairs[0].0], &pairs.iter().map(|pair| pair.1).collect::<Vec<_>>())
        };
        added.chunk_by(|left, right| left.0 == right.0).flat_map(commands).collect()
    }
}

impl Dump {
    pub fn of_dictionary(catalog: &Catalog, name: &[u8]) -> Dump {
        Dump { words: catalog.dictionaries.get(name).cloned().unwrap_or_default(), term_count: None, next: None }
    }

    pub fn of_synonyms(synonyms: &Synonyms) -> Dump {
        Dump { words: synonyms.by_term.clone(), term_count: Some(synonyms.term_count), next: None }
    }

    /// Writes the next part of the reply.
    pub fn write(&mut self, reply: &mut Reply<'_>, budget: &mut Budget) -> Progress {
        let next = self.next.get_or_insert_with(|| {
            match self.term_count {
                Some(count) => reply.map(count),
                None => reply.set(self.words.len()),
            }
            Vec::new()
        });
        while !budget.is_spent() {
            let Some(word) = self.words.iter_from(next).next() else { return Progress::Done };
            budget.spend(WRITE_NS + word.len());
            if self.term_count.is_none() {
                reply.bulk(word);
                *next = [word, b"\0"].concat();
                continue;
            }
            let (term, _) = split(word);
            reply.bulk(term);
            reply.array(partners(&self.words, term).inspect(|_| budget.spend(WRITE_NS)).count());
            for group in partners(&self.words, term) {
                reply.bulk(group);
            }
            *next = [term, b"\x01"].concat();
        }
        Progress::More
    }
}

/// Runs FT.DICTADD or FT.DICTDEL. Returns the number of changed words.
pub(crate) fn change_dictionary(
    dictionaries: &mut Dictionaries,
    change: WordChange,
    name: &[u8],
    words: &[&[u8]],
) -> Result<usize, CommandError> {
    let mut set = dictionaries.remove(name).unwrap_or_default();
    let before = set.len();
    for word in words.iter().filter(|word| !word.is_empty()) {
        _ = if change == WordChange::Add { set.insert(word) } else { set.remove(word) };
        check_bytes(set.memory_bytes())?;
    }
    let count = set.len().abs_diff(before);
    if set.len() > 0 {
        dictionaries.insert(name.to_vec(), set);
    }
    check_limit(dictionaries.len(), DICTIONARIES_MAX, "dictionaries").map(|()| count)
}

/// The commands that apply `change` to the words that `dictionaries` has and `other` lacks.
pub(crate) fn dictionary_commands(change: WordChange, dictionaries: &Dictionaries, other: &Dictionaries) -> Vec<Words> {
    let empty = WordSet::default();
    let commands = |(name, words): (&Vec<u8>, &WordSet)| {
        change.commands(&[name], &words.without(other.get(name).unwrap_or(&empty)).collect::<Vec<_>>())
    };
    dictionaries.iter().flat_map(commands).collect()
}

/// Every generated command repeats the name of its index or dictionary.
pub(crate) fn check_name(name: &[u8]) -> Result<(), CommandError> {
    check_limit(name.len(), 256, "bytes in the name of a dictionary, or of an index with synonyms")
}

pub(crate) fn check_bytes(bytes: usize) -> Result<(), CommandError> {
    check_limit(bytes, BYTES_MAX, "bytes in dictionaries and synonyms")
}

/// Writes the body of the AUX record, which follows the record's "when" integer.
pub fn save_dictionaries(catalog: &Catalog, out: &mut dyn FieldWriter) {
    out.number(catalog.dictionaries.len() as u64);
    for (name, words) in &catalog.dictionaries {
        save_text(name, out);
        out.number(words.len() as u64);
        for word in words.iter_from(b"") {
            save_text(word, out);
            out.double(1.0);
            out.end_element();
        }
    }
}

/// Adds the dictionaries of the AUX record to `catalog`. One that exceeds a limit is skipped with a warning.
pub fn load_dictionaries(catalog: &mut Catalog, fields: &mut dyn FieldReader) -> Result<(), &'static str> {
    for _ in 0..fields.number()? {
        let mut args = vec![load_text(fields)?];
        for _ in 0..fields.number()? {
            args.push(load_text(fields)?);
            fields.double()?;
        }
        if let Err(error) = catalog.change_words(WordChange::Add, &args.iter().map(Vec::as_slice).collect::<Vec<_>>()) {
            let name = excerpt(&args[0]);
            log::unlimited_warning(&format!("Search dictionary '{}' was not loaded: {error}", log::user_data(&name)));
        }
    }
    Ok(())
}

/// The second names of the pairs whose first name is `first`.
fn partners<'a>(pairs: &'a WordSet, first: &[u8]) -> impl Iterator<Item = &'a [u8]> + use<'a> {
    let prefix = if pairs.len() == 0 { Vec::new() } else { [first, b"\0"].concat() };
    pairs.iter_from(&prefix).map_while(move |pair| pair.strip_prefix(&prefix[..]))
}

fn split(pair: &[u8]) -> (&[u8], &[u8]) {
    memchr::memchr(0, pair).map_or((pair, b""), |at| (&pair[..at], &pair[at + 1..]))
}
