//! CONFIG GET and CONFIG SET.

use super::directive::{Directive, Flags};
use super::setting::Origin;
use super::table::{Config, DIRECTIVES};
use crate::base::glob::{Case, is_match};
use crate::base::shown::shown;

/// Returns the name-value pairs of a CONFIG GET reply, without duplicates. An exact name also finds a hidden directive,
/// and is echoed in the client's spelling. A glob pattern finds every visible name that it matches, including aliases.
pub fn get(config: &Config, patterns: &[&[u8]]) -> Vec<(Vec<u8>, Vec<u8>)> {
    find(patterns).into_iter().map(|(name, directive)| (name, directive.show(config))).collect()
}

/// The directives that these names or patterns select, each with the name under which it was found.
pub fn find(patterns: &[&[u8]]) -> Vec<(Vec<u8>, &'static Directive)> {
    let mut found: Vec<(Vec<u8>, &'static Directive)> = Vec::new();
    let mut add = |name: &[u8], directive: &'static Directive| {
        if !found.iter().any(|(known, _)| known.eq_ignore_ascii_case(name)) {
            found.push((name.to_vec(), directive));
        }
    };
    for pattern in patterns {
        if !pattern.iter().any(|byte| matches!(byte, b'*' | b'?' | b'[')) {
            if let Some(directive) = Directive::find(pattern) {
                add(pattern, directive);
            }
            continue;
        }
        for directive in DIRECTIVES.iter().filter(|directive| !directive.flags.contains(Flags::HIDDEN)) {
            for name in directive.names.iter().filter(|name| is_match(pattern, name.as_bytes(), Case::Ignored)) {
                add(name.as_bytes(), directive);
            }
        }
    }
    found
}

/// The conditions that decide which directives CONFIG SET may change at this moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Permit {
    /// Whether `enable-protected-configs` lets this client change protected directives.
    pub protected: bool,
    /// Whether the dataset is being loaded.
    pub loading: bool,
}

/// Sets several directives atomically. It checks all names, parses all values into a copy of the configuration, and
/// installs the copy. It then calls `apply` for each directive that changed or is volatile. If `apply` fails, the old
/// configuration is restored, and `apply` is called again for the directives applied so far, including the failed one.
/// The error is the text of the error reply, without the leading `-`.
pub fn set(
    config: &mut Config,
    pairs: &[(&[u8], &[u8])],
    permit: Permit,
    apply: &mut dyn FnMut(&'static Directive, &Config) -> Result<(), String>,
) -> Result<(), String> {
    let directives = check_names(pairs, permit)?;
    let mut candidate = config.clone();
    for (directive, (name, value)) in directives.iter().zip(pairs) {
        let words: Vec<&[u8]> = match directive.is_list {
            true => value.split(|byte| *byte == b' ').collect(),
            false => vec![value],
        };
        directive.read(&mut candidate, &words, Origin::Set).map_err(|reason| failed(name, &reason))?;
        if directive.is_in_vain(&candidate) {
            return Err(failed(name, directive.refusal()));
        }
    }
    candidate.settle();
    candidate.check_bus_secrets().map_err(|reason| failed(pairs.first().map_or(b"", |(name, _)| name), reason))?;
    candidate.check_databases().map_err(|reason| failed(b"maxmemory-exempt-databases", &reason))?;
    let before = std::mem::replace(config, candidate);
    let is_changed =
        |directive: &Directive| directive.flags.contains(Flags::VOLATILE) || !directive.is_equal(&before, config);
    let changed = || directives.iter().zip(pairs).filter(|(directive, _)| is_changed(directive));
    let refusal = changed().enumerate().find_map(|(count, (directive, (name, _)))| {
        apply(directive, config).err().map(|reason| (count, failed(name, &reason)))
    });
    let Some((count, error)) = refusal else { return Ok(()) };
    let taken: Vec<&'static Directive> = changed().take(count + 1).map(|(directive, _)| *directive).collect();
    *config = before;
    for directive in taken {
        // Ignore the result: this restores a value that was just in effect, and a second failure could not be reported.
        let _ = apply(directive, config);
    }
    Err(error)
}

/// Looks up the directive for each name. Fails if any of them may not be set.
fn check_names(pairs: &[(&[u8], &[u8])], permit: Permit) -> Result<Vec<&'static Directive>, String> {
    let mut directives: Vec<&'static Directive> = Vec::with_capacity(pairs.len());
    for (name, _) in pairs {
        let Some(directive) = Directive::find(name) else {
            let name = shown(name);
            return Err(format!("ERR Unknown option or number of arguments for CONFIG SET - '{name}'"));
        };
        let flags = directive.flags;
        if flags.contains(Flags::IMMUTABLE) {
            return Err(failed(name, "can't set immutable config"));
        }
        if flags.contains(Flags::PROTECTED) && !permit.protected {
            return Err(failed(name, "can't set protected config"));
        }
        if flags.contains(Flags::DENY_LOADING) && permit.loading {
            return Err("LOADING Redis is loading the dataset in memory".to_owned());
        }
        if directives.iter().any(|known| known.name() == directive.name()) {
            return Err(failed(name, "duplicate parameter"));
        }
        directives.push(directive);
    }
    Ok(directives)
}

fn failed(name: &[u8], reason: &str) -> String {
    let name = shown(name);
    format!("ERR CONFIG SET failed (possibly related to argument '{name}') - {reason}")
}

#[cfg(test)]
mod tests;
