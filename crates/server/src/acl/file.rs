//! ACL files: a line `user <name> <rule>...` for each user, and lines of comment that begin with `#`.

use std::collections::BTreeSet;

use crate::base::quote::quoted;
use crate::base::shown::shown;
use crate::base::text::without_mark;

use super::rules::{self, RuleError, Why};
use super::selector::NewChannels;
use super::user::User;
use super::{Acl, is_name};

/// Parses an ACL file into its users.
///
/// # Errors
/// All errors in the file, in one line. `name` is the file's name in that message.
pub fn parse(acl: &Acl, name: &str, content: &[u8], new: NewChannels) -> Result<Vec<User>, String> {
    let content = without_mark(content).map_err(|why| format!("Error loading ACLs from '{name}': {why}"))?;
    let (mut users, mut seen, mut errors) = (Vec::new(), BTreeSet::new(), String::new());
    for (index, line) in content.split(|&byte| byte == b'\n').enumerate() {
        let line = line.trim_ascii();
        if line.is_empty() || line.starts_with(b"#") {
            continue;
        }
        let number = index + 1;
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
        match parse_user(acl, user, &words.collect::<Vec<_>>(), new) {
            Ok(user) => users.push(user),
            Err(error) => errors.push_str(&format!("{name}:{number}: {}. ", in_file(&error))),
        }
    }
    if errors.is_empty() {
        return Ok(users);
    }
    errors.push_str("WARNING: ACL errors detected, no change to the previously active ACL rules was performed");
    Err(errors)
}

/// Builds a new user from the rules on one line of a file.
///
/// # Errors
/// The first invalid rule.
pub fn parse_user(acl: &Acl, name: &[u8], words: &[&[u8]], new: NewChannels) -> Result<User, RuleError> {
    let mut user = User::new(name, &acl.catalog, new);
    for rule in rules::merge(words)? {
        user.apply(&rule, &acl.catalog, new)?;
    }
    Ok(user)
}

fn in_file(error: &RuleError) -> String {
    match error {
        RuleError::Rule(rule, Why::Unknown) => {
            format!("Error in applying operation '{}': {}", shown(rule), Why::Unknown.text())
        }
        RuleError::Rule(_, why) => why.text().to_owned(),
        RuleError::Unmatched(words) => format!("Unmatched parenthesis in selector definition: '{}'", shown(words)),
    }
}

/// Serializes all users in the ACL file format.
pub fn write(acl: &Acl) -> Vec<u8> {
    acl.users().flat_map(|user| [b"user ".as_slice(), &user.file_text(), b"\n"].concat()).collect()
}

/// The `user` lines of a configuration file for these users, each without the word `user`.
pub fn config_lines(acl: &Acl) -> Vec<Vec<u8>> {
    acl.users().map(|user| as_arguments(&user.file_text())).collect()
}

/// Quotes the space-separated `words` where necessary, so that the configuration file parser reads them back unchanged.
fn as_arguments(words: &[u8]) -> Vec<u8> {
    let word = |word: &[u8]| match word.iter().any(|byte| matches!(byte, b'"' | b'\'')) {
        true => quoted(word).into_bytes(),
        false => word.to_vec(),
    };
    words.split(|&byte| byte == b' ').map(word).collect::<Vec<_>>().join(&b' ')
}
