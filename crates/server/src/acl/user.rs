//! A user: its credentials and its selectors.

use crate::base::sha;
use crate::keyspace::{DbIndex, KeyFilter};

use super::catalog::Catalog;
use super::selector::{Grant, KeyAccess, NewChannels, Selector};

/// See the module documentation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct User {
    /// The name.
    pub name: Vec<u8>,
    /// Whether the user is enabled and may log in.
    pub is_on: bool,
    /// Is any password accepted (`nopass`)?
    pub no_password: bool,
    /// The `skip-sanitize-payload` flag. It is only stored and shown: payloads are always validated.
    pub skips_sanitizing: bool,
    /// SHA-256 of its passwords, in lower-case hexadecimal digits.
    pub passwords: Vec<String>,
    /// The root selector, built from the rules outside parentheses.
    pub root: Selector,
    /// One selector for each parenthesized group of rules.
    pub selectors: Vec<Selector>,
}

impl User {
    /// Creates a user with no permissions.
    pub fn new(name: &[u8], catalog: &Catalog, new: NewChannels) -> User {
        let mut user = User {
            name: name.to_vec(),
            is_on: false,
            no_password: false,
            skips_sanitizing: false,
            passwords: Vec::new(),
            root: Selector::none(catalog),
            selectors: Vec::new(),
        };
        user.reset(catalog, new);
        user
    }

    /// The initial default user: enabled, without a password, and with all permissions.
    pub(crate) fn default_user(catalog: &Catalog) -> User {
        let mut user = User::new(super::DEFAULT_USER, catalog, NewChannels::None);
        user.is_on = true;
        user.no_password = true;
        user.root.set_all_commands(Grant::Allow);
        user.root.set_all_keys();
        user.root.set_all_channels();
        user
    }

    /// Resets the user to the state of a newly created one.
    pub(crate) fn reset(&mut self, catalog: &Catalog, new: NewChannels) {
        self.is_on = false;
        self.no_password = false;
        self.skips_sanitizing = false;
        self.passwords.clear();
        self.selectors.clear();
        self.root = Selector::none(catalog);
        if new == NewChannels::All {
            self.root.set_all_channels();
        }
    }

    /// Replaces all of the user's passwords with this one. An empty password means `nopass`.
    pub(crate) fn set_only_password(&mut self, password: &[u8]) {
        self.passwords.clear();
        self.no_password = password.is_empty();
        if !password.is_empty() {
            self.passwords.push(sha::sha256_hex(password));
        }
    }

    /// Whether the user is enabled and accepts `password`.
    pub fn admits(&self, password: &[u8]) -> bool {
        let is_known = self.has_password(password);
        self.is_on && (self.no_password || is_known)
    }

    /// Whether `password` is one of the user's passwords.
    pub fn has_password(&self, password: &[u8]) -> bool {
        // All passwords are compared, so that timing reveals nothing.
        let hash = sha::sha256_hex(password);
        self.passwords.iter().fold(false, |known, each| known | is_same(each.as_bytes(), hash.as_bytes()))
    }

    /// Whether anyone can log in as this user.
    pub fn is_open(&self) -> bool {
        self.is_on && self.no_password
    }

    /// All selectors: the root, the user's other selectors, and those of its roles.
    pub fn all_selectors(&self) -> impl Iterator<Item = &Selector> {
        let holders = std::iter::once(self).chain(&self.root.roles);
        holders.flat_map(|holder| std::iter::once(&holder.root).chain(&holder.selectors))
    }

    /// The names of the user's roles.
    pub fn role_names(&self) -> Vec<&[u8]> {
        self.root.roles.iter().map(|role| &role.name[..]).collect()
    }

    /// Is the user allowed everything?
    pub fn is_unrestricted(&self) -> bool {
        self.all_selectors().any(Selector::is_unrestricted)
    }

    /// Whether any of the user's selectors may read every key.
    pub(crate) fn reads_every_key(&self) -> bool {
        let reading = KeyAccess { reads: true, writes: false };
        self.all_selectors().any(|selector| selector.allows_every_key(reading))
    }

    /// Whether the user may read this key. If its name `is_truncated`, that must hold for every continuation.
    pub fn may_see_key(&self, db: i64, key: &[u8], is_truncated: bool) -> bool {
        let reading = KeyAccess { reads: true, writes: false };
        let mut selectors = self.all_selectors().filter(|selector| selector.allows_db(db));
        selectors.any(|selector| {
            if is_truncated { selector.allows_prefix(key, reading) } else { selector.allows_key(key, reading) }
        })
    }

    /// The filter for listings of this database's keys. None if the user may read all of them.
    pub(crate) fn key_filter(&self, db: DbIndex) -> Option<KeyFilter> {
        let db = i64::from(db.0);
        if self.readable_patterns(db).any(|pattern| pattern == b"*") {
            return None;
        }
        Some(KeyFilter::new(self.readable_patterns(db).map(<[u8]>::to_vec).collect()))
    }

    /// Whether the user has a pattern of keys that it may read in this database.
    pub(crate) fn reads_some_key(&self, db: i64) -> bool {
        self.readable_patterns(db).next().is_some()
    }

    fn readable_patterns(&self, db: i64) -> impl Iterator<Item = &[u8]> {
        self.all_selectors().filter(move |selector| selector.allows_db(db)).flat_map(Selector::readable_patterns)
    }

    /// Whether any of the user's selectors allows this channel.
    pub fn allows_channel(&self, channel: &[u8], is_pattern: bool) -> bool {
        self.all_selectors().any(|selector| selector.allows_channel(channel, is_pattern))
    }

    /// Whether both users have the same credentials and permissions, however their rules are spelled and ordered.
    pub(crate) fn is_equivalent(&self, other: &User) -> bool {
        let covers = |one: &User, other: &User| {
            let has_selector = |wanted: &Selector| one.selectors.iter().any(|own| own.is_equivalent(wanted));
            other.passwords.iter().all(|hash| one.passwords.contains(hash)) && other.selectors.iter().all(has_selector)
        };
        let has_same_flags = self.is_on == other.is_on && self.no_password == other.no_password;
        has_same_flags && self.root.is_equivalent(&other.root) && covers(self, other) && covers(other, self)
    }

    /// The names of the user's flags.
    pub fn flags(&self) -> Vec<&'static str> {
        let mut flags = vec![if self.is_on { "on" } else { "off" }];
        if self.no_password {
            flags.push("nopass");
        }
        flags.push(if self.skips_sanitizing { "skip-sanitize-payload" } else { "sanitize-payload" });
        flags
    }

    /// The rules that recreate the user, as ACL LIST shows them after `user `.
    pub fn text(&self) -> Vec<u8> {
        self.text_with(Selector::text)
    }

    /// Like `text`, but quoted for a file, so that any pattern in a selector round-trips.
    pub fn file_text(&self) -> Vec<u8> {
        self.text_with(Selector::quoted_text)
    }

    fn text_with(&self, inner: fn(&Selector) -> Vec<u8>) -> Vec<u8> {
        let mut text = self.name.clone();
        for flag in self.flags() {
            text.push(b' ');
            text.extend_from_slice(flag.as_bytes());
        }
        for password in &self.passwords {
            text.extend_from_slice(b" #");
            text.extend_from_slice(password.as_bytes());
        }
        text.extend(self.permissions_text(inner));
        if !self.root.roles.is_empty() {
            text.extend([&b" role="[..], &self.role_names().join(&b',')].concat());
        }
        text
    }

    /// The rules of the user's own selectors, each after a space.
    pub(super) fn permissions_text(&self, inner: fn(&Selector) -> Vec<u8>) -> Vec<u8> {
        let mut text = [b" ", &self.root.text()[..]].concat();
        for selector in &self.selectors {
            text.extend_from_slice(b" (");
            text.extend_from_slice(&inner(selector));
            text.push(b')');
        }
        text
    }
}

fn is_same(one: &[u8], other: &[u8]) -> bool {
    one.len() == other.len() && one.iter().zip(other).fold(0, |differing, (a, b)| differing | (a ^ b)) == 0
}
