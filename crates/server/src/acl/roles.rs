//! Roles: named sets of selectors that users share. A role is stored as a `User` without credentials. Each user holds
//! copies of its roles, so that checking a request needs only the user.

use super::catalog::Catalog;
use super::rules::{self, RuleError, Why};
use super::selector::Selector;
use super::{Acl, NewChannels, User};

/// A role that allows nothing.
///
/// # Errors
/// If the name is invalid.
pub(crate) fn new_role(name: &[u8], catalog: &Catalog, new: NewChannels) -> Result<User, String> {
    let is_valid = !name.is_empty() && name.iter().all(|byte| byte.is_ascii_graphic() && !b",\"'\\".contains(byte));
    let role = is_valid.then(|| User::new(name, catalog, new));
    role.ok_or_else(|| "Role names must be printable ASCII without spaces, commas, quotes or backslashes".to_owned())
}

/// Applies rules to a role.
///
/// # Errors
/// The first rule that is invalid, or applies only to users.
pub(crate) fn parse_role(mut role: User, words: &[&[u8]], catalog: &Catalog, new: NewChannels) -> Result<User, String> {
    const OF_USERS: [&str; 8] =
        ["on", "off", "nopass", "resetpass", "reset", "resetroles", "sanitize-payload", "skip-sanitize-payload"];
    for rule in rules::merge(words).map_err(|error| error.text())? {
        let first = rule.first();
        let word = rule.split(|&byte| byte == 0).next().unwrap_or_default();
        if matches!(first, Some(b'>' | b'<' | b'#' | b'!')) {
            return Err("Error in ACL SETROLE modifier: a role has no passwords".to_owned());
        }
        let is_of_users =
            rules::role_list(word).is_some() || OF_USERS.iter().any(|of| word.eq_ignore_ascii_case(of.as_bytes()));
        let result = match is_of_users {
            true => Err("The rule applies only to users".to_owned()),
            false => role.apply(&rule, catalog, new).map_err(|error| error.bare_text()),
        };
        result.map_err(|why| format!("Error in ACL SETROLE modifier '{}': {why}", rules::without_passwords(word)))?;
    }
    Ok(role)
}

/// Replaces the user's copies of its roles with what `lookup` returns for their names.
///
/// # Errors
/// If a role is unknown. The user then loses that role.
pub fn resolve_roles(user: &mut User, lookup: impl Fn(&[u8]) -> Option<User>) -> Result<(), RuleError> {
    let mut result = Ok(());
    user.root.roles.retain_mut(|role| {
        let found = lookup(&role.name).map(|current| *role = current);
        if found.is_none() {
            result = Err(RuleError::Rule([b"role=", &role.name[..]].concat(), Why::Unknown));
        }
        found.is_some()
    });
    result
}

/// The name and rules of a role, as ACL LIST shows them after `role `.
pub fn role_text(role: &User) -> Vec<u8> {
    [role.name.clone(), role.permissions_text(Selector::text)].concat()
}

impl Acl {
    /// All roles in order of their names.
    pub fn roles(&self) -> Vec<&User> {
        self.roles.values().collect()
    }

    pub fn role(&self, name: &[u8]) -> Option<&User> {
        self.roles.get(name)
    }

    /// The names of the users that have this role.
    pub fn users_of_role(&self, name: &[u8]) -> Vec<&[u8]> {
        self.users().filter(|user| user.role_names().contains(&name)).map(|user| &user.name[..]).collect()
    }

    /// Creates a role or adds rules to it, atomically.
    pub fn set_role(&mut self, name: &[u8], rules: &[&[u8]], new: NewChannels) -> Result<(), String> {
        let role = self.roles.get(name).cloned().map_or_else(|| new_role(name, &self.catalog, new), Ok)?;
        let role = parse_role(role, rules, &self.catalog, new)?;
        for copy in self.users.values_mut().flat_map(|user| &mut user.root.roles).filter(|copy| copy.name == name) {
            copy.clone_from(&role);
        }
        self.roles.insert(name.to_vec(), role);
        Ok(())
    }

    /// Removes a role that no user has. Returns whether it existed.
    pub fn remove_role(&mut self, name: &[u8]) -> bool {
        self.roles.remove(name).is_some()
    }
}
