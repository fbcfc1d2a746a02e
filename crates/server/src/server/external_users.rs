//! Chooses the `user` and `role` lines that a rewrite of the configuration file writes.
//!
//! A second definition of a name stops the next start, so a user or role from an included file is left out. If it was
//! changed or deleted at run time, it is written nevertheless: a failed start is better than revived access.
//!
//! The included files are those that the next start would read with the rewritten file, whose `dir` may have changed.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::panic::{RefUnwindSafe, UnwindSafe};

use russet_core::internal::{ExternalDefinition, rewrite_file_from};

use super::{Server, permission};
use crate::acl::file::{parse_user, role_config_line, user_config_line};
use crate::acl::{User, roles};
use crate::base::log;
use crate::config::Config;
use crate::config::rewrite::{Extent, Owned};

/// The limit of `ExternalUsers::changed`, for applications that create and delete users continually.
const CHANGED_NAMES_MAX: usize = 1000;

/// Reads the current definitions outside the main file. An operator may edit them while the server runs.
///
/// The released type `Metrics` stores the source, and must keep all its auto traits.
pub trait DefinitionSource: Debug + Send + Sync + UnwindSafe + RefUnwindSafe {
    /// The definitions that a start would find if the main file had this content.
    fn read(&self, main_file: &[u8]) -> Vec<ExternalDefinition>;
    /// The absolute working directory of a start that has read a main file with this content, but no options yet.
    fn dir_after(&self, main_file: &[u8]) -> Vec<u8>;
}

/// Configuration lines without their directive, by directive and name.
type Lines = BTreeMap<(&'static str, Vec<u8>), Vec<u8>>;

#[derive(Debug, Default)]
pub(crate) struct ExternalUsers {
    source: Option<Box<dyn DefinitionSource>>,
    /// Each user and role as it was at the start, or when it last matched its included definition. That distinguishes a
    /// change at run time from an edit of the included file, which is meant for the next start.
    baseline: Lines,
    /// The names that ACL commands have changed since then. A change can lead back to the baseline and still revoke
    /// access, if the included file has granted more in the meantime.
    changed: BTreeSet<(&'static str, Vec<u8>)>,
    /// Whether `changed` has overflowed, so that every name without a baseline counts as changed.
    has_lost_changes: bool,
}

/// Call this once the users of the configuration are loaded.
pub fn set_source(server: &mut Server, source: Box<dyn DefinitionSource>) {
    let baseline = current_lines(server);
    server.ext_mut().external_users = ExternalUsers { source: Some(source), baseline, ..ExternalUsers::default() };
}

/// Records that a command has changed or deleted these users or roles. `directive` is `user` or `role`.
pub fn note_changes(server: &mut Server, directive: &'static str, names: &[&[u8]]) {
    if server.identity.config_file.is_empty() || !server.config.aclfile.is_empty() {
        return;
    }
    let state = &mut server.ext_mut().external_users;
    for name in names {
        let key = (directive, name.to_vec());
        if state.changed.len() < CHANGED_NAMES_MAX || state.baseline.contains_key(&key) {
            state.changed.insert(key);
        } else {
            state.has_lost_changes = true;
        }
    }
}

/// The new content of the configuration file: `old` with `config`, the `owned` lines, and the users and roles.
///
/// # Errors
/// See `rewrite_file`.
pub fn rewrite_with_users(
    server: &mut Server,
    old: &[u8],
    config: &Config,
    mut owned: Vec<Owned<'static>>,
    extent: Extent,
) -> Result<Vec<u8>, String> {
    let path = server.identity.config_file.clone();
    let rewrite = |server: &Server, owned: &[Owned<'_>]| match &server.ext().external_users.source {
        Some(source) => {
            rewrite_file_from(Some(&|lines| source.dir_after(lines)), path.as_bytes(), old, config, owned, extent)
        }
        None => rewrite_file_from(None, path.as_bytes(), old, config, owned, extent),
    };
    let without_users = rewrite(server, &owned)?;
    owned.extend(lines_to_write(server, &without_users));
    rewrite(server, &owned)
}

/// The lines to add to `main_file`. Logs each conflict that the operator must resolve before the next start.
fn lines_to_write(server: &mut Server, main_file: &[u8]) -> Vec<Owned<'static>> {
    // If an ACL file is configured, the users are stored there instead.
    if !server.config.aclfile.is_empty() {
        return Vec::new();
    }
    let source = server.ext().external_users.source.as_ref();
    let definitions = source.map(|source| source.read(main_file)).unwrap_or_default();
    let current = current_lines(server);
    update_baseline(server, &definitions, &current);
    let mut lines = current.clone();
    for definition in &definitions {
        let key = (definition.directive, definition.name.clone());
        let subject = format!("The {} '{}'", definition.directive, definition.name.escape_ascii());
        let config_file = &server.identity.config_file;
        let Some(path) = &definition.path else {
            // The next start may rely on the rewritten file alone, so the line is written.
            log::warning(&format!(
                "{subject} is defined on the command line or standard input. Remove it there before the next start, \
                 because {config_file} now holds the current users and roles"
            ));
            continue;
        };
        let state = &server.ext().external_users;
        let is_untracked = state.has_lost_changes && !state.baseline.contains_key(&key);
        let may_have_changed = is_untracked || state.changed.contains(&key);
        let is_unchanged = !may_have_changed && current.get(&key) == state.baseline.get(&key);
        if is_unchanged || matches_definition(server, definition) {
            lines.remove(&key);
            continue;
        }
        let change = if current.contains_key(&key) { "changed" } else { "deleted" };
        if definition.directive == "user" {
            lines.entry(key.clone()).or_insert_with(|| user_config_line(&blank_user(server, &definition.name)));
        }
        let effect = if lines.contains_key(&key) {
            format!("the next start will fail, because {config_file} now defines it too")
        } else {
            "it will exist again after the next start".to_owned()
        };
        let path = String::from_utf8_lossy(path);
        log::warning(&format!(
            "{subject} was {change} at run time. Remove it from the included file {path}, or {effect}"
        ));
    }
    vec![lines_of("role", &lines), lines_of("user", &lines)]
}

fn current_lines(server: &Server) -> Lines {
    let roles = server.acl.roles().into_iter().map(|role| (("role", role.name.clone()), role_config_line(role)));
    let users = server.acl.users().map(|user| (("user", user.name.clone()), user_config_line(user)));
    roles.chain(users).collect()
}

fn update_baseline(server: &mut Server, definitions: &[ExternalDefinition], current: &Lines) {
    for definition in definitions {
        let key = (definition.directive, definition.name.clone());
        if let Some(line) = current.get(&key)
            && matches_definition(server, definition)
        {
            let state = &mut server.ext_mut().external_users;
            state.changed.remove(&key);
            state.baseline.insert(key, line.clone());
        }
    }
}

/// Whether the definition is valid, and gives the same access as the user or role has now.
fn matches_definition(server: &Server, definition: &ExternalDefinition) -> bool {
    let acl = &server.acl;
    let name = &definition.name;
    let channels = permission::new_channels(&server.config);
    let rules: Vec<&[u8]> = definition.rules.iter().map(Vec::as_slice).collect();
    if definition.directive == "role" {
        let Ok(blank) = roles::new_role(name, &acl.catalog, channels) else { return false };
        let Ok(defined) = roles::parse_role(blank, &rules, &acl.catalog, channels) else { return false };
        return acl.role(name).is_some_and(|role| role.is_equivalent(&defined));
    }
    let Ok(defined) = parse_user(acl, name, &rules, channels) else { return false };
    let user = acl.user(name);
    // A plain `off` matches every disabled or deleted user, because it has no password or permission to revive.
    let is_disabled = user.is_none_or(|user| !user.is_on);
    if is_disabled && defined.is_equivalent(&blank_user(server, name)) {
        return true;
    }
    user.is_some_and(|user| user.is_equivalent(&defined))
}

/// A disabled user without passwords and permissions.
fn blank_user(server: &Server, name: &[u8]) -> User {
    User::new(name, &server.acl.catalog, permission::new_channels(&server.config))
}

fn lines_of(directive: &'static str, lines: &Lines) -> Owned<'static> {
    let lines = lines.iter().filter(|((of, _), _)| *of == directive).map(|(_, line)| line.clone());
    Owned { name: directive, lines: lines.collect(), key: |_| 0 }
}
