//! Computes the new content of the configuration file, for CONFIG REWRITE and for a sentinel that saves its state.
//!
//! `config::rewrite_plan` has the rule for included files, and `external_users` applies it to users and roles. This
//! file records what they need: the sources of the configuration, and what has changed at run time.

use std::collections::BTreeSet;
use std::fmt::Debug;

use super::{Server, exposure, external_users, next_start};
use crate::config::file::is_toml;
use crate::config::{
    Changes as ConfigChanges, Config, Extent, LineSource, Owned, RewritePlan, SentinelSettings, SourceLine, Text,
    config_of, rewrite_file,
};

/// Reads the configuration's files again. An operator may edit them while the server runs.
pub trait ConfigSource: Debug {
    /// The lines that a start would read if the main file had this content.
    fn read(&self, main_file: &[u8]) -> Vec<SourceLine>;
    /// The absolute working directory of a start that has read a main file with this content, but no options yet.
    fn dir_after(&self, main_file: &[u8]) -> Vec<u8>;
}

/// Absent in a server that was not started from files.
#[derive(Debug)]
pub(crate) struct RewriteState {
    source: Box<dyn ConfigSource>,
    saved: Snapshot,
    /// The directives that commands have assigned since `saved` was taken.
    assigned: BTreeSet<&'static str>,
}

/// The settings of a server. Those of the start or of the last successful rewrite distinguish a change at run time from
/// an edit of an included file.
#[derive(Debug)]
struct Snapshot {
    config: Config,
    sentinel: SentinelSettings,
}

impl Snapshot {
    fn of(server: &Server) -> Snapshot {
        let mut config = server.config.clone();
        let Some(sentinel) = &server.sentinel else { return Snapshot { config, sentinel: SentinelSettings::new() } };
        // A sentinel's empty `save` setting is not the operator's choice, so it is not written.
        config.save = Config::default().save;
        Snapshot { config, sentinel: sentinel.setting_values() }
    }
}

/// Call this once the users of the configuration are loaded.
pub fn set_source(server: &mut Server, source: Box<dyn ConfigSource>) {
    let state = RewriteState { source, saved: Snapshot::of(server), assigned: BTreeSet::new() };
    server.config_origin.rewrite = Some(Box::new(state));
    external_users::record_baseline(server);
    let is_ignored = exposure::is_requirepass_ignored(&server.config, server.acl.default_user());
    server.config_origin.is_requirepass_ignored = is_ignored;
}

/// The lines that a start would read if the main file had this content. None if the server was not started from files.
pub(super) fn source_lines(server: &Server, main_file: &[u8]) -> Option<Vec<SourceLine>> {
    Some(server.config_origin.rewrite.as_ref()?.source.read(main_file))
}

/// Records that a command has assigned this directive. A later change back to the saved value then counts as a change.
pub fn note_assigned(server: &mut Server, name: &'static str) {
    if let Some(state) = &mut server.config_origin.rewrite {
        state.assigned.insert(name);
    }
}

/// Records that the result of `new_content` has been written to the file.
pub fn note_saved(server: &mut Server) {
    let saved = Snapshot::of(server);
    if let Some(state) = &mut server.config_origin.rewrite {
        state.saved = saved;
        state.assigned.clear();
    }
    next_start::note_files_changed(server);
}

/// The new content of the configuration file: `old` with the running configuration, the `owned` lines, and the users
/// and roles.
///
/// # Errors
/// See `rewrite_file`.
pub fn new_content(
    server: &mut Server,
    old: &[u8],
    mut owned: Vec<Owned<'static>>,
    extent: Extent,
) -> Result<Vec<u8>, String> {
    let path = server.identity.config_file.clone().into_bytes();
    let running = Snapshot::of(server);
    let rewrite = |server: &Server, plan: &RewritePlan, owned: &[Owned<'_>]| match &server.config_origin.rewrite {
        Some(state) => {
            let dir_after = |lines: &[u8]| state.source.dir_after(lines);
            rewrite_file(Some(&dir_after), plan, &path, old, &running.config, owned, extent)
        }
        None => rewrite_file(None, plan, &path, old, &running.config, owned, extent),
    };
    let mut lines = Vec::new();
    let mut plan = RewritePlan::default();
    if let Some(state) = &server.config_origin.rewrite {
        let changes = ConfigChanges { running: &running.config, saved: &state.saved.config, assigned: &state.assigned };
        // The included files are those that the next start reads, which depends on the rewritten `dir`.
        let dir_plan = RewritePlan::new(&state.source.read(old), &changes, extent).for_dir_only();
        lines = state.source.read(&rewrite(server, &dir_plan, &[])?);
        plan = RewritePlan::new(&lines, &changes, extent);
        plan.adopt_dir(dir_plan);
        if let Some(owned) = owned.iter_mut().find(|owned| owned.name == "sentinel") {
            let saved = &state.saved.sentinel;
            plan.adjust_sentinel_lines(&mut owned.lines, &lines, &running.sentinel, saved, is_toml(&path));
        }
    }
    // Saving this option would make every later start discard the writes since the backup.
    plan.keep("preload-file");
    if server.sentinel.is_some() {
        keep_access_directives(&mut plan, &lines);
    }
    let next_password = |server: &Server, plan: &RewritePlan| -> Result<Text, String> {
        let lines = source_lines(server, &rewrite(server, plan, &[])?);
        Ok(lines.map_or_else(|| server.config.requirepass.clone(), |lines| config_of(&lines).requirepass))
    };
    let mut password = next_password(server, &plan)?;
    if password == server.config.requirepass && is_requirepass_obsolete(server) {
        plan.remove("requirepass");
        password = next_password(server, &plan)?;
    }
    owned.extend(external_users::lines_to_write(server, &lines, &password)?);
    rewrite(server, &plan, &owned)
}

/// A sentinel saves unasked, and no command changes these directives. It must not undo an edit that restricts access
/// from its next start on, nor write its default of `protected-mode`, which would look like a waiver.
fn keep_access_directives(plan: &mut RewritePlan, lines: &[SourceLine]) {
    plan.keep("protected-mode");
    for name in ["bind", "requirepass"] {
        if lines.iter().any(|line| line.source == LineSource::MainFile && line.name == name.as_bytes()) {
            plan.keep(name);
        }
    }
}

/// Whether `requirepass` has no effect any longer, and would have none at the next start.
fn is_requirepass_obsolete(server: &mut Server) -> bool {
    let password = &server.config.requirepass;
    let is_sent_to_sentinels = server.sentinel.as_ref().is_some_and(|sentinel| !sentinel.has_sentinel_pass());
    if password.is_empty() || is_sent_to_sentinels || server.acl.default_user().has_password(password) {
        return false;
    }
    // A rewrite does not save the ACL file. Until ACL SAVE, only `requirepass` may protect the next start.
    server.config.aclfile.is_empty() || next_start::is_default_user_in_acl_file(server)
}
