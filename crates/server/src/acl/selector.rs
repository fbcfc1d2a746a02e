//! An ACL selector: a set of allowed commands, keys, channels and databases. Every user has at least one selector. A
//! request is allowed if a single selector allows all of it.

use std::collections::{BTreeMap, BTreeSet};

use crate::base::glob::{self, Case};
use crate::base::quote::quoted;
use crate::base::shown::shown;
use crate::spec::Categories;

use super::catalog::Catalog;

/// The kinds of access to a key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct KeyAccess {
    pub reads: bool,
    pub writes: bool,
}

/// A pattern of keys that the selector gives access to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct KeyPattern {
    /// A glob pattern.
    pub(crate) pattern: Vec<u8>,
    /// The permitted access.
    pub(crate) access: KeyAccess,
}

/// Whether a rule grants or revokes a permission.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Grant {
    Allow,
    Deny,
}

/// Which channels a new user may use (acl-pubsub-default).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NewChannels {
    All,
    None,
}

/// See the module documentation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Selector {
    /// One bit for each command and subcommand, indexed by its number in the catalog. A set bit allows the command.
    allowed: Vec<u64>,
    /// Whether all commands are allowed, including future ones.
    all_commands: bool,
    /// Whether the command rules start from `+@all` rather than from `-@all`.
    from_all: bool,
    /// The command rules that are still in effect since the last `+@all` or `-@all`, as ACL LIST shows them.
    rules: Vec<String>,
    /// Commands that are allowed only with one of these first arguments.
    first_args: BTreeMap<u16, Vec<String>>,
    keys: Vec<KeyPattern>,
    all_keys: bool,
    channels: Vec<Vec<u8>>,
    all_channels: bool,
    /// The allowed databases; None allows all.
    dbs: Option<BTreeSet<i64>>,
    /// In a user's root selector: copies of the user's roles.
    pub(super) roles: Vec<super::User>,
}

impl Selector {
    /// A selector that allows nothing, on all databases.
    pub(crate) fn none(catalog: &Catalog) -> Selector {
        Selector { allowed: vec![0; catalog.len().div_ceil(64)], ..Selector::default() }
    }

    /// Whether the selector allows everything.
    pub(crate) fn is_unrestricted(&self) -> bool {
        self.all_commands && self.all_keys && self.all_channels && self.dbs.is_none()
    }

    /// Grants or revokes all commands.
    pub(crate) fn set_all_commands(&mut self, grant: Grant) {
        let allow = grant == Grant::Allow;
        self.allowed.fill(if allow { u64::MAX } else { 0 });
        self.all_commands = allow;
        self.from_all = allow;
        self.rules.clear();
        self.first_args.clear();
    }

    fn set_bit(&mut self, number: u16, grant: Grant) {
        if let Some(word) = self.allowed.get_mut(usize::from(number) / 64) {
            let bit = 1 << (number % 64);
            *word = if grant == Grant::Allow { *word | bit } else { *word & !bit };
        }
        self.first_args.remove(&number);
    }

    /// Grants or revokes a command and its subcommands, without recording a rule.
    fn set_with_subcommands(&mut self, catalog: &Catalog, number: u16, grant: Grant) {
        self.set_bit(number, grant);
        let subcommands = catalog.entry(number).map(|entry| entry.subcommands.as_slice()).unwrap_or_default();
        for &sub in subcommands {
            self.set_bit(sub, grant);
        }
        if grant == Grant::Deny {
            self.all_commands = false;
        }
    }

    /// Grants or revokes one command (with its subcommands) or one subcommand.
    pub(crate) fn set_command(&mut self, catalog: &Catalog, number: u16, grant: Grant) {
        self.set_with_subcommands(catalog, number, grant);
        if let Some(entry) = catalog.entry(number) {
            self.note_rule(&entry.name, grant);
        }
    }

    /// Grants or revokes all commands of a category.
    pub(crate) fn set_category(&mut self, catalog: &Catalog, category: Categories, name: &str, grant: Grant) {
        for (number, entry) in catalog.iter() {
            if entry.categories.has(category) {
                self.set_with_subcommands(catalog, number, grant);
            }
        }
        self.note_rule(&format!("@{name}"), grant);
    }

    /// Allows a command with this first argument.
    pub(crate) fn allow_first_arg(&mut self, catalog: &Catalog, number: u16, arg: &str) {
        let args = self.first_args.entry(number).or_default();
        if !args.iter().any(|known| known.eq_ignore_ascii_case(arg)) {
            args.push(arg.to_owned());
        }
        if let Some(entry) = catalog.entry(number) {
            let name = format!("{}|{arg}", entry.name);
            self.note_rule(&name, Grant::Allow);
        }
    }

    /// Records a rule, and removes those that it supersedes: the rule of the same name, and those for its subcommands.
    fn note_rule(&mut self, name: &str, grant: Grant) {
        self.rules.retain(|rule| {
            let rest = rule[1..].strip_prefix(name);
            !rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('|'))
        });
        self.rules.push(format!("{}{name}", if grant == Grant::Allow { '+' } else { '-' }));
    }

    /// Whether the selector allows the command with this catalog `number`. `first` is the argument after the command's
    /// name, which a first-argument rule may allow.
    pub fn allows_command(&self, number: u16, first: Option<&[u8]>) -> bool {
        if self.all_commands {
            return true;
        }
        let word = self.allowed.get(usize::from(number) / 64).copied().unwrap_or(0);
        if word >> (number % 64) & 1 == 1 {
            return true;
        }
        let (Some(args), Some(first)) = (self.first_args.get(&number), first) else { return false };
        args.iter().any(|arg| arg.as_bytes().eq_ignore_ascii_case(first))
    }

    /// Allows all keys.
    pub(crate) fn set_all_keys(&mut self) {
        self.keys.clear();
        self.all_keys = true;
    }

    /// Allows no key.
    pub(crate) fn reset_keys(&mut self) {
        self.keys.clear();
        self.all_keys = false;
    }

    /// Whether the selector allows all keys.
    pub(crate) fn has_all_keys(&self) -> bool {
        self.all_keys
    }

    /// Allows access to keys that match `pattern`. If the pattern is already present, the two kinds of access are
    /// merged.
    pub(crate) fn add_keys(&mut self, pattern: &[u8], access: KeyAccess) {
        match self.keys.iter_mut().find(|known| known.pattern == pattern) {
            Some(known) => {
                known.access.reads |= access.reads;
                known.access.writes |= access.writes;
            }
            None => self.keys.push(KeyPattern { pattern: pattern.to_vec(), access }),
        }
    }

    /// Is this access to the key allowed?
    pub fn allows_key(&self, key: &[u8], access: KeyAccess) -> bool {
        let is_enough = |given: KeyAccess| (given.reads || !access.reads) && (given.writes || !access.writes);
        self.all_keys
            || self
                .keys
                .iter()
                .any(|known| is_enough(known.access) && glob::is_match(&known.pattern, key, Case::Sensitive))
    }

    /// Whether a single key pattern grants `access` to every key that begins with `prefix`.
    pub fn allows_prefix(&self, prefix: &[u8], access: KeyAccess) -> bool {
        let is_enough = |given: KeyAccess| (given.reads || !access.reads) && (given.writes || !access.writes);
        let ends_in_star = |pattern: &[u8]| match pattern {
            // After a `[`, the `*` may be inside an unclosed character class, where it is a literal.
            [head @ .., b'*'] => !head.ends_with(b"\\") && !head.contains(&b'['),
            _ => false,
        };
        self.allows_every_key(access)
            || self.keys.iter().any(|KeyPattern { pattern, access }| {
                is_enough(*access) && ends_in_star(pattern) && glob::is_match(pattern, prefix, Case::Sensitive)
            })
    }

    /// The patterns of the keys that the selector may read.
    pub(super) fn readable_patterns(&self) -> impl Iterator<Item = &[u8]> {
        let listed = self.keys.iter().filter(|known| known.access.reads).map(|known| known.pattern.as_slice());
        self.all_keys.then_some(b"*".as_slice()).into_iter().chain(listed)
    }

    /// Whether the selector allows writing to at least one key.
    pub fn writes_some_key(&self) -> bool {
        self.all_keys || self.keys.iter().any(|known| known.access.writes)
    }

    /// Is this access allowed for every key?
    pub fn allows_every_key(&self, access: KeyAccess) -> bool {
        let is_enough = |given: KeyAccess| (given.reads || !access.reads) && (given.writes || !access.writes);
        self.all_keys || self.keys.iter().any(|known| is_enough(known.access) && known.pattern == b"*")
    }

    /// Allows all channels.
    pub(crate) fn set_all_channels(&mut self) {
        self.channels.clear();
        self.all_channels = true;
    }

    /// Allows no channel.
    pub(crate) fn reset_channels(&mut self) {
        self.channels.clear();
        self.all_channels = false;
    }

    /// Whether the selector allows all channels.
    pub(crate) fn has_all_channels(&self) -> bool {
        self.all_channels
    }

    /// Allows channels of this pattern.
    pub(crate) fn add_channels(&mut self, pattern: &[u8]) {
        if !self.channels.iter().any(|known| known == pattern) {
            self.channels.push(pattern.to_vec());
        }
    }

    /// Whether the selector allows this channel. A subscription pattern must be identical to an allowed pattern.
    pub(crate) fn allows_channel(&self, channel: &[u8], is_pattern: bool) -> bool {
        let fits = |known: &Vec<u8>| {
            if is_pattern { known == channel } else { glob::is_match(known, channel, Case::Sensitive) }
        };
        self.all_channels || self.channels.iter().any(fits)
    }

    /// Whether a rule names this channel literally, as opposed to matching it with a wildcard.
    pub(crate) fn names_channel(&self, channel: &[u8]) -> bool {
        self.channels.iter().any(|known| known == channel)
    }

    /// Restricts the selector to these databases. `None` removes the restriction.
    pub(crate) fn set_dbs(&mut self, dbs: Option<BTreeSet<i64>>) {
        self.dbs = dbs;
    }

    /// May this database be used?
    pub fn allows_db(&self, db: i64) -> bool {
        self.dbs.as_ref().is_none_or(|dbs| dbs.contains(&db))
    }

    /// May all databases be used?
    pub fn allows_all_dbs(&self) -> bool {
        self.dbs.is_none()
    }

    /// Whether both selectors have the same permissions and role names, however their rules are spelled and ordered.
    pub(super) fn is_equivalent(&self, other: &Selector) -> bool {
        self.role_set() == other.role_set() && self.normalized() == other.normalized()
    }

    fn role_set(&self) -> BTreeSet<&[u8]> {
        self.roles.iter().map(|role| &role.name[..]).collect()
    }

    /// A copy with sorted lists, and without roles and the text of the command rules.
    fn normalized(&self) -> Selector {
        let mut copy = Selector { rules: Vec::new(), roles: Vec::new(), ..self.clone() };
        copy.keys.sort_by(|one, other| one.pattern.cmp(&other.pattern));
        copy.channels.sort();
        for args in copy.first_args.values_mut() {
            args.sort();
        }
        copy
    }

    /// The command rules, formatted for ACL replies.
    pub fn commands_text(&self) -> String {
        let mut text = if self.from_all { "+@all".to_owned() } else { "-@all".to_owned() };
        for rule in &self.rules {
            text.push(' ');
            text.push_str(rule);
        }
        text
    }

    /// The key patterns, formatted for ACL replies.
    pub fn keys_text(&self) -> Vec<u8> {
        if self.all_keys {
            return b"~*".to_vec();
        }
        let shown = self.keys.iter().map(|known| {
            let sigil: &[u8] = match (known.access.reads, known.access.writes) {
                (true, false) => b"%R~",
                (false, true) => b"%W~",
                _ => b"~",
            };
            [sigil, &known.pattern].concat()
        });
        shown.collect::<Vec<_>>().join(&b' ')
    }

    /// The channel patterns, formatted for ACL replies.
    pub fn channels_text(&self) -> Vec<u8> {
        if self.all_channels {
            return b"&*".to_vec();
        }
        self.channels.iter().map(|channel| [b"&", channel.as_slice()].concat()).collect::<Vec<_>>().join(&b' ')
    }

    /// The allowed databases, formatted for ACL replies. None if all are allowed.
    pub fn dbs_text(&self) -> Option<String> {
        let dbs = self.dbs.as_ref()?;
        if dbs.is_empty() {
            return Some("resetdbs".to_owned());
        }
        Some(format!("db={}", dbs.iter().map(i64::to_string).collect::<Vec<_>>().join(",")))
    }

    /// The rules that recreate this selector.
    pub(crate) fn text(&self) -> Vec<u8> {
        let mut parts = Vec::new();
        if self.all_keys || !self.keys.is_empty() {
            parts.push(self.keys_text());
        }
        if !self.all_channels {
            parts.push(b"resetchannels".to_vec());
        }
        if self.all_channels || !self.channels.is_empty() {
            parts.push(self.channels_text());
        }
        parts.extend(self.dbs_text().map(String::into_bytes));
        parts.push(self.commands_text().into_bytes());
        parts.join(&b' ')
    }

    /// Like `text`, but quotes words that would close the enclosing parentheses or be parsed as quoted.
    pub(crate) fn quoted_text(&self) -> Vec<u8> {
        let text = self.text();
        let words = text.split(|&byte| byte == b' ').map(|word| {
            let is_plain = !word.ends_with(b")") && !word.iter().any(|byte| matches!(byte, b'"' | b'\''));
            if is_plain { word.to_vec() } else { quoted(word).into_bytes() }
        });
        words.collect::<Vec<_>>().join(&b' ')
    }
}

impl std::fmt::Display for Selector {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&shown(&self.text()))
    }
}
