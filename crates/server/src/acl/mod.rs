//! Access control: which users may connect, and which commands, keys, channels and databases each user may access.
//!
//! This module does not handle clients or the effect of a user change on them (`state::permission`), the ACL and AUTH
//! commands (`commands`), or file I/O (`commands` and `reactor`). Those modules are its callers.
//!
//! <https://redis.io/docs/latest/operate/oss_and_stack/management/security/acl/>

pub mod catalog;
mod check;
pub mod file;
pub(crate) mod log;
pub(crate) mod roles;
pub mod rules;
pub(crate) mod selector;
mod user;

use std::collections::BTreeMap;

use crate::base::sha;

pub use catalog::Catalog;
pub use check::{Access, Denied, Request};
pub use log::{Context, Log, Reason};
pub use roles::{resolve_roles, role_text};
pub use rules::RuleError;
pub use selector::{NewChannels, Selector};
pub use user::User;

/// The user of a connection that has not authenticated.
pub const DEFAULT_USER: &[u8] = b"default";

/// All users, and the log of recent denials.
pub struct Acl {
    users: BTreeMap<Vec<u8>, User>,
    roles: BTreeMap<Vec<u8>, User>,
    /// The commands that rules can name.
    pub catalog: Catalog,
    /// The log of denials (ACL LOG).
    pub log: Log,
}

impl Acl {
    /// Creates an ACL with only the default user, which has all permissions and needs no password.
    pub fn new(catalog: Catalog) -> Acl {
        let default = User::default_user(&catalog);
        Acl {
            users: BTreeMap::from([(DEFAULT_USER.to_vec(), default)]),
            roles: BTreeMap::new(),
            catalog,
            log: Log::default(),
        }
    }

    /// The user of this name.
    pub fn user(&self, name: &[u8]) -> Option<&User> {
        self.users.get(name)
    }

    /// The default user.
    ///
    /// # Panics
    /// Never: this user cannot be removed.
    pub fn default_user(&self) -> &User {
        &self.users[DEFAULT_USER]
    }

    /// All users in order of their names.
    pub fn users(&self) -> impl ExactSizeIterator<Item = &User> {
        self.users.values()
    }

    /// Whether any user has this password.
    pub(crate) fn is_password(&self, word: &[u8]) -> bool {
        let hash = sha::sha256_hex(word);
        self.users().any(|user| user.passwords.contains(&hash))
    }

    /// Adds a user, replacing any user of the same name.
    pub fn put(&mut self, user: User) {
        self.users.insert(user.name.clone(), user);
    }

    /// Removes a user and returns whether a user was removed. The default user is never removed.
    pub fn remove(&mut self, name: &[u8]) -> bool {
        name != DEFAULT_USER && self.users.remove(name).is_some()
    }

    /// Replaces all users. If `users` contains no default user, the current default user is kept.
    pub(crate) fn replace_all(&mut self, users: Vec<User>) {
        let default = self.users.remove(DEFAULT_USER);
        self.users = default.into_iter().chain(users).map(|user| (user.name.clone(), user)).collect();
    }

    /// Sets the default user's only password (`requirepass`). An empty password means that none is needed.
    pub fn set_default_password(&mut self, password: &[u8]) {
        if let Some(user) = self.users.get_mut(DEFAULT_USER) {
            user.set_only_password(password);
        }
    }

    /// Returns a copy of the named user with `rules` applied, or a new user if the name is unknown.
    ///
    /// # Errors
    /// Returns the first invalid rule and the reason. The ACL is not modified.
    pub fn edited(&self, name: &[u8], rules: &[&[u8]], new: NewChannels) -> Result<User, RuleError> {
        let merged = rules::merge(rules)?;
        let mut user = self.users.get(name).cloned().unwrap_or_else(|| User::new(name, &self.catalog, new));
        for rule in &merged {
            user.apply(rule, &self.catalog, new)?;
        }
        roles::resolve_roles(&mut user, |name| self.roles.get(name).cloned())?;
        Ok(user)
    }
}

/// Is this a valid user name? A name has no spaces and no zero bytes.
pub fn is_name(name: &[u8]) -> bool {
    !name.iter().any(|byte| byte.is_ascii_whitespace() || matches!(byte, 0 | 0x0b))
}
