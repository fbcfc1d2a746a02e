//! Chooses the `user` and `role` lines that a rewrite of the configuration file writes.
//!
//! A second definition of a name stops the next start, so a user or role from an included file or an option is left
//! out. If it was changed or deleted at run time, CONFIG REWRITE fails. A sentinel must save its state, so it refuses the
//! change instead. If the other definition was added after the change, the sentinel writes the second one: a failed
//! start is better than access that is revived unnoticed.
//!
//! The default user is left out too if `requirepass` implies it. Its line would override a later edit of that directive.
//!
//! The included files are those that the next start would read with the rewritten file, whose `dir` may have changed.

use std::collections::{BTreeMap, BTreeSet};

use super::{Server, permission};
use crate::acl::file::{parse_user, role_config_line, user_config_line};
use crate::acl::{DEFAULT_USER, User, roles};
use crate::base::log;
use crate::config::{LineSource, Owned, SourceLine};

/// The limit of `ExternalUsers::changed`, for applications that create and delete users continually.
const CHANGED_NAMES_MAX: usize = 1000;

/// A `user` or `role` line outside the main file.
struct ExternalDefinition {
    /// The included file. None for the command line and standard input.
    path: Option<Vec<u8>>,
    /// `user` or `role`.
    directive: &'static str,
    name: Vec<u8>,
    rules: Vec<Vec<u8>>,
}

impl ExternalDefinition {
    /// Where the line is, for a message.
    fn source(&self) -> String {
        match &self.path {
            Some(path) => format!("the included file {}", String::from_utf8_lossy(path)),
            None => "the command line or standard input".to_owned(),
        }
    }

    fn rules(&self) -> Vec<&[u8]> {
        self.rules.iter().map(Vec::as_slice).collect()
    }
}

/// Configuration lines without their directive, by directive and name.
type Lines = BTreeMap<(&'static str, Vec<u8>), Vec<u8>>;

#[derive(Debug, Default)]
pub(crate) struct ExternalUsers {
    /// Each user and role as it was at the start, or when it last matched its included definition. That distinguishes a
    /// change at run time from an edit of the included file, which is meant for the next start.
    baseline: Lines,
    /// The names that ACL commands have changed since then. A change can lead back to the baseline and still revoke
    /// access, if the included file has granted more in the meantime.
    changed: BTreeSet<(&'static str, Vec<u8>)>,
    /// Whether `changed` has overflowed, so that every name without a baseline counts as changed.
    has_lost_changes: bool,
    /// The value of `requirepass` at the start, or the saved value that the default user has matched last.
    default_password: Vec<u8>,
}

/// Call this once the users of the configuration are loaded.
pub(super) fn record_baseline(server: &mut Server) {
    let baseline = current_lines(server);
    let default_password = server.config.requirepass.to_vec();
    server.config_origin.external_users = ExternalUsers { baseline, default_password, ..ExternalUsers::default() };
}

/// Records that a command has changed or deleted these users or roles. `directive` is `user` or `role`.
pub fn note_changes(server: &mut Server, directive: &'static str, names: &[&[u8]]) {
    if server.identity.config_file.is_empty() || !server.config.aclfile.is_empty() {
        return;
    }
    let state = &mut server.config_origin.external_users;
    for name in names {
        let key = (directive, name.to_vec());
        if state.changed.len() < CHANGED_NAMES_MAX || state.baseline.contains_key(&key) {
            state.changed.insert(key);
        } else {
            state.has_lost_changes = true;
        }
    }
}

/// Checks that a sentinel could save this change. `user` is the new state of a user, and None if the command deletes the
/// user or concerns a role. `source_lines` are those that the next start reads.
///
/// # Errors
/// If the name is defined outside the main file, and the change does not lead to that definition.
pub(super) fn check_change(
    server: &Server,
    source_lines: &[SourceLine],
    directive: &str,
    name: &[u8],
    user: Option<&User>,
) -> Result<(), String> {
    let mut definitions = source_lines.iter().filter_map(external_definition);
    let Some(definition) = definitions.find(|found| found.directive == directive && found.name == name) else {
        return Ok(());
    };
    if directive == "user" && user_matches_definition(server, user, &definition) {
        return Ok(());
    }
    Err(format!(
        "The {directive} '{}' is defined in {}, so this sentinel cannot save a change to it. Make the change there and \
         restart the sentinel, or remove the definition there first",
        name.escape_ascii(),
        definition.source()
    ))
}

/// The lines to write to the main file.
///
/// `source_lines` are those that the next start reads. `next_password` is its `requirepass`.
///
/// # Errors
/// On a server, if a user or role that is defined elsewhere was changed at run time.
pub(super) fn lines_to_write(
    server: &mut Server,
    source_lines: &[SourceLine],
    next_password: &[u8],
) -> Result<Vec<Owned<'static>>, String> {
    // If an ACL file is configured, the users are stored there instead.
    if !server.config.aclfile.is_empty() {
        return Ok(Vec::new());
    }
    let definitions: Vec<ExternalDefinition> = source_lines.iter().filter_map(external_definition).collect();
    let current = current_lines(server);
    update_baseline(server, &definitions, &current);
    let mut lines = current.clone();
    let is_default_external =
        source_lines.iter().any(|line| defines_default_user(line) && line.source != LineSource::MainFile);
    if !is_default_external {
        if is_default_user_implied(server, next_password) {
            lines.remove(&("user", DEFAULT_USER.to_vec()));
        } else {
            warn_of_overridden_password(server, source_lines);
        }
    }
    for definition in &definitions {
        let key = (definition.directive, definition.name.clone());
        let state = &server.config_origin.external_users;
        let is_untracked = state.has_lost_changes && !state.baseline.contains_key(&key);
        let may_have_changed = is_untracked || state.changed.contains(&key);
        let is_unchanged = !may_have_changed && current.get(&key) == state.baseline.get(&key);
        if is_unchanged || matches_definition(server, definition) {
            lines.remove(&key);
            continue;
        }
        let change = if current.contains_key(&key) { "changed" } else { "deleted" };
        let source = definition.source();
        let conflict = format!(
            "The {} '{}' was {change} at run time, but the next start reads its old definition from {source}. Make the \
             same change there, or remove it there",
            definition.directive,
            definition.name.escape_ascii()
        );
        if server.sentinel.is_none() {
            return Err(conflict);
        }
        if definition.directive == "user" {
            lines.entry(key).or_insert_with(|| user_config_line(&blank_user(server, &definition.name)));
        }
        log::warning(&format!("{conflict}. The next start fails while {} defines it too", server.identity.config_file));
    }
    Ok(vec![lines_of("role", &lines), lines_of("user", &lines)])
}

fn external_definition(line: &SourceLine) -> Option<ExternalDefinition> {
    let directive = ["user", "role"].into_iter().find(|directive| directive.as_bytes() == line.name)?;
    let (name, rules) = line.arguments.split_first()?;
    let path = match &line.source {
        LineSource::MainFile | LineSource::ModuleArgument => return None,
        LineSource::Invocation => None,
        LineSource::Included { path, .. } => Some(path.clone()),
    };
    Some(ExternalDefinition { path, directive, name: name.clone(), rules: rules.to_vec() })
}

pub(super) fn defines_default_user(line: &SourceLine) -> bool {
    line.name == b"user" && line.arguments.first().is_some_and(|name| name == DEFAULT_USER)
}

/// Whether the default user needs no line. That is so if `next_password` implies the user, or if the user is unchanged
/// since an earlier `requirepass` did. In the second case the directive has been edited for the next start.
fn is_default_user_implied(server: &mut Server, next_password: &[u8]) -> bool {
    let key = ("user", DEFAULT_USER.to_vec());
    if is_implied_by_password(server, next_password) {
        let state = &mut server.config_origin.external_users;
        state.changed.remove(&key);
        state.default_password = next_password.to_vec();
        return true;
    }
    let state = &server.config_origin.external_users;
    let was_started_from_files = server.config_origin.rewrite.is_some();
    was_started_from_files && !state.changed.contains(&key) && is_implied_by_password(server, &state.default_password)
}

/// A `user default` line cannot refer to `requirepass`, and a rewrite cannot remove that directive from another file.
fn warn_of_overridden_password(server: &Server, source_lines: &[SourceLine]) {
    let last = source_lines.iter().rfind(|line| line.name == b"requirepass");
    let Some(SourceLine { source: LineSource::Included { .. }, .. }) = last else { return };
    log::warning(&format!(
        "The user 'default' differs from what requirepass alone gives, so {} now defines it with its passwords. The \
         requirepass of the included file has no effect until you remove that line",
        server.identity.config_file
    ));
}

/// Whether a start with this `requirepass`, and without a `user default` line, gives the default user as it is now.
fn is_implied_by_password(server: &Server, password: &[u8]) -> bool {
    let mut implied = User::default_user(&server.acl.catalog);
    implied.set_only_password(password);
    server.acl.default_user().is_equivalent(&implied)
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
            let state = &mut server.config_origin.external_users;
            state.changed.remove(&key);
            state.baseline.insert(key, line.clone());
        }
    }
}

/// Whether the definition is valid, and gives the same access as the user or role has now.
fn matches_definition(server: &Server, definition: &ExternalDefinition) -> bool {
    let acl = &server.acl;
    let name = &definition.name;
    if definition.directive == "user" {
        return user_matches_definition(server, acl.user(name), definition);
    }
    let channels = permission::new_channels(&server.config);
    let Ok(blank) = roles::new_role(name, &acl.catalog, channels) else { return false };
    let Ok(defined) = roles::parse_role(blank, &definition.rules(), &acl.catalog, channels) else { return false };
    acl.role(name).is_some_and(|role| role.is_equivalent(&defined))
}

/// Whether the definition is valid, and gives the same access as `user`, which is None if it does not exist.
fn user_matches_definition(server: &Server, user: Option<&User>, definition: &ExternalDefinition) -> bool {
    let name = &definition.name;
    let channels = permission::new_channels(&server.config);
    let Ok(defined) = parse_user(&server.acl, name, &definition.rules(), channels) else { return false };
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
