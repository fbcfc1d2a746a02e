//! ACL files: a line `user <name> <rule>...` for each user, one that begins with `role` for each role, and lines of
//! comment that begin with `#`.

use std::collections::{BTreeMap, BTreeSet};

use crate::base::quote::quoted;
use crate::base::shown::shown;
use crate::base::text::without_mark;
use crate::base::{disk, text};

use super::rules::{self, RuleError, Why};
use super::selector::{NewChannels, Selector};
use super::user::User;
use super::{Acl, DEFAULT_USER, is_name, roles};

type Roles = BTreeMap<Vec<u8>, User>;

/// Parses an ACL file into its users.
///
/// # Errors
/// All errors in the file, in one line. `name` is the file's name in that message.
pub fn parse(acl: &Acl, name: &str, content: &[u8], new: NewChannels) -> Result<Vec<User>, String> {
    parse_all(acl, name, content, new).map(|(_, users)| users)
}

/// Replaces all roles and users with those of an ACL file.
///
/// # Errors
/// As `parse`. Nothing is changed then.
pub fn load(acl: &mut Acl, name: &str, content: &[u8], new: NewChannels) -> Result<(), String> {
    let (roles, users) = parse_all(acl, name, content, new)?;
    acl.replace_all(users);
    // A default user that the file does not define loses the roles that the file lacks.
    acl.users.get_mut(DEFAULT_USER).map(|user| roles::resolve_roles(user, |name| roles.get(name).cloned()));
    acl.roles = roles;
    Ok(())
}

/// The error message for an ACL file that cannot be read.
pub fn unreadable(name: &str, error: &std::io::Error) -> String {
    format!("Error loading ACLs, opening file '{name}': {}", disk::reason(error))
}

fn parse_all(acl: &Acl, name: &str, content: &[u8], new: NewChannels) -> Result<(Roles, Vec<User>), String> {
    let content = without_mark(content).map_err(|why| format!("Error loading ACLs from '{name}': {why}"))?;
    let content = text::with_line_feeds(content);
    let hides_lines = |line: &[u8]| line.starts_with(b"#") && line.contains(&b'\r');
    if let Some(index) = content.split(|&byte| byte == b'\n').map(<[u8]>::trim_ascii).position(hides_lines) {
        return Err(format!("{name}:{}: the comment contains a CR. End all lines with LF or CRLF", index + 1));
    }
    let mut users = Vec::new();
    let mut seen = BTreeSet::new();
    let mut errors = String::new();
    let lines = (1..).zip(content.split(|&byte| byte == b'\n').map(<[u8]>::trim_ascii));
    let mut roles = Roles::new();
    for (number, line) in lines.clone() {
        let words: Vec<&[u8]> = line.split(|&byte| byte == b' ').collect();
        let [b"role", role, rules @ ..] = &words[..] else { continue };
        match roles::new_role(role, &acl.catalog, new)
            .and_then(|role| roles::parse_role(role, rules, &acl.catalog, new))
        {
            Ok(_) if roles.contains_key(*role) => {
                errors.push_str(&format!("WARNING: Duplicate role '{}' found on line {number}. ", shown(role)));
            }
            Ok(parsed) => _ = roles.insert(role.to_vec(), parsed),
            Err(why) => errors.push_str(&format!("{name}:{number}: {why}. ")),
        }
    }
    for (number, line) in lines {
        if line.is_empty() || line.starts_with(b"#") || line.starts_with(b"role ") {
            continue;
        }
        let mut words = line.split(|&byte| byte == b' ');
        let (Some(b"user"), Some(user)) = (words.next(), words.next()) else {
            errors.push_str(&format!("{name}:{number} should start with user keyword followed by the username. "));
            continue;
        };
        if !is_name(user) {
            errors.push_str(&format!("'{name}:{number}: username '{}' contains invalid characters. ", shown(user)));
            continue;
        }
        if !seen.insert(user.to_vec()) {
            errors.push_str(&format!("WARNING: Duplicate user '{}' found on line {number}. ", shown(user)));
            continue;
        }
        match parse_user_with(acl, &roles, user, &words.collect::<Vec<_>>(), new) {
            Ok(user) => users.push(user),
            Err(error) => errors.push_str(&format!("{name}:{number}: {}. ", in_file(&error))),
        }
    }
    if errors.is_empty() {
        return Ok((roles, users));
    }
    errors.push_str("WARNING: ACL errors detected, no change to the previously active ACL rules was performed");
    Err(errors)
}

/// Builds a new user from the rules on one line of a file.
///
/// # Errors
/// The first invalid rule.
pub fn parse_user(acl: &Acl, name: &[u8], words: &[&[u8]], new: NewChannels) -> Result<User, RuleError> {
    parse_user_with(acl, &acl.roles, name, words, new)
}

fn parse_user_with(
    acl: &Acl,
    roles: &Roles,
    name: &[u8],
    words: &[&[u8]],
    new: NewChannels,
) -> Result<User, RuleError> {
    let mut user = User::new(name, &acl.catalog, new);
    for rule in rules::merge(words)? {
        user.apply(&rule, &acl.catalog, new)?;
    }
    roles::resolve_roles(&mut user, |name| roles.get(name).cloned())?;
    Ok(user)
}

fn in_file(error: &RuleError) -> String {
    match error {
        RuleError::Rule(rule, Why::Unknown) => {
            format!("Error in applying operation '{}': {}", rules::without_passwords(rule), error.bare_text())
        }
        RuleError::Rule(_, why) => why.text().to_owned(),
        RuleError::Unmatched(words) => {
            format!("Unmatched parenthesis in selector definition: '{}'", rules::without_passwords(words))
        }
    }
}

/// Serializes all roles and users in the ACL file format.
pub fn write(acl: &Acl) -> Vec<u8> {
    let roles = acl.roles.values().map(|role| [b"role ".as_slice(), &role_file_text(role), b"\n"].concat());
    roles.chain(acl.users().map(|user| [b"user ".as_slice(), &user.file_text(), b"\n"].concat())).flatten().collect()
}

fn role_file_text(role: &User) -> Vec<u8> {
    [role.name.clone(), role.permissions_text(Selector::quoted_text)].concat()
}

pub(crate) fn role_config_line(role: &User) -> Vec<u8> {
    as_arguments(&role_file_text(role))
}

pub(crate) fn user_config_line(user: &User) -> Vec<u8> {
    as_arguments(&user.file_text())
}

/// Quotes the space-separated `words` where necessary, so that the configuration file parser reads them back unchanged.
fn as_arguments(words: &[u8]) -> Vec<u8> {
    let word = |word: &[u8]| match word.iter().any(|byte| matches!(byte, b'"' | b'\'')) {
        true => quoted(word).into_bytes(),
        false => word.to_vec(),
    };
    words.split(|&byte| byte == b' ').map(word).collect::<Vec<_>>().join(&b' ')
}
