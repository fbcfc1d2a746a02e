//! Refuses the commands after which the next start would be refused by the rules of `exposure` or of the cluster bus,
//! or for a second definition of a user.
//!
//! The next start reads the options, the included files and the ACL file again, so its configuration can differ from
//! the running one. Errors that are not a matter of those rules, such as an invalid line, are left to the start.

use std::path::Path;

use super::{Server, config_rewrite, exposure, external_users, permission};
use crate::acl::{DEFAULT_USER, User, file};
use crate::config::{Config, SourceLine, config_of};

/// What a start would find.
struct NextStart {
    config: Config,
    default_user: User,
}

/// Checks new content for a server's configuration file.
///
/// # Errors
/// The refusal that a start would meet.
pub fn check_config_file(server: &mut Server, content: &[u8]) -> Result<(), String> {
    let acl_file = stored_acl_file(server);
    let Some(next) = NextStart::with_files(server, content, &acl_file) else { return Ok(()) };
    next.config.check_bus_secrets().map_err(refusal)?;
    next.config.check_bus_exposure().map_err(refusal)?;
    check_default_user(server, &next.config, &next.default_user)
}

/// Checks the content of the ACL file, before it is saved or loaded.
///
/// # Errors
/// The refusal that a start would meet.
pub fn check_acl_file(server: &mut Server, content: &[u8]) -> Result<(), String> {
    let config_file = stored_config_file(server);
    let Some(next) = NextStart::with_files(server, &config_file, content) else { return Ok(()) };
    check_default_user(server, &next.config, &next.default_user)
}

/// Checks a user that ACL SETUSER is about to store. Only a sentinel saves its users unasked.
///
/// # Errors
/// The refusal that a start would meet.
pub fn check_user(server: &mut Server, user: &User) -> Result<(), String> {
    if server.sentinel.is_none() {
        return Ok(());
    }
    if user.name == DEFAULT_USER {
        check_default_user(server, &server.config, user)?;
    }
    let lines = lines_with_saved_users(server);
    external_users::check_change(server, &lines, "user", &user.name, Some(user))
}

/// Checks the names of the users that a command is about to delete, or of the roles that it is about to change or delete.
/// `directive` is `user` or `role`.
///
/// # Errors
/// If a sentinel would save a second definition of one of them.
pub fn check_names(server: &mut Server, directive: &str, names: &[&[u8]]) -> Result<(), String> {
    if server.sentinel.is_none() {
        return Ok(());
    }
    let lines = lines_with_saved_users(server);
    for name in names {
        external_users::check_change(server, &lines, directive, name, None)?;
    }
    Ok(())
}

/// Checks that a sentinel may hold an `auth-pass` or a `sentinel-pass`, which it would save at once.
///
/// # Errors
/// The refusal that a start would meet.
pub fn check_sentinel_password(server: &mut Server) -> Result<(), String> {
    // A server that was not started from files has no next start.
    if server.config_origin.waives_protected_mode || server.config_origin.rewrite.is_none() {
        return Ok(());
    }
    exposure::check_sentinel_with_password(&server.config, server.acl.default_user()).map_err(refusal)?;
    // A password of the default user may be missing from the ACL file, which only ACL SAVE writes.
    if !server.config.aclfile.is_empty()
        && let Some(next) = NextStart::stored(server)
    {
        exposure::check_sentinel_with_password(&next.config, &next.default_user).map_err(refusal)?;
    }
    Ok(())
}

/// Updates `requirepass_ignored` of INFO. Call it after saving the configuration, and after ACL SAVE and ACL LOAD.
pub fn note_files_changed(server: &mut Server) {
    if let Some(next) = NextStart::stored(server) {
        server.config_origin.is_requirepass_ignored =
            exposure::is_requirepass_ignored(&next.config, &next.default_user);
    }
}

/// Whether the ACL file defines the default user as it is now.
pub(super) fn is_default_user_in_acl_file(server: &mut Server) -> bool {
    let content = stored_acl_file(server);
    default_user_of_acl_file(server, &content).is_some_and(|user| user.is_equivalent(server.acl.default_user()))
}

impl NextStart {
    fn stored(server: &mut Server) -> Option<NextStart> {
        let config_file = stored_config_file(server);
        let acl_file = stored_acl_file(server);
        NextStart::with_files(server, &config_file, &acl_file)
    }

    /// None if the server was not started from files.
    fn with_files(server: &Server, config_file: &[u8], acl_file: &[u8]) -> Option<NextStart> {
        let lines = config_rewrite::source_lines(server, config_file)?;
        let config = config_of(&lines);
        let defined = default_user_of_acl_file(server, acl_file).or_else(|| default_user_of_lines(server, &lines));
        let default_user = defined.unwrap_or_else(|| {
            let mut implied = User::default_user(&server.acl.catalog);
            implied.set_only_password(&config.requirepass);
            implied
        });
        Some(NextStart { config, default_user })
    }
}

fn check_default_user(server: &Server, config: &Config, default_user: &User) -> Result<(), String> {
    exposure::check_requirepass(config, default_user).map_err(refusal)?;
    let holds_password = server.sentinel.as_ref().is_some_and(|sentinel| sentinel.holds_password());
    if holds_password && !server.config_origin.waives_protected_mode {
        exposure::check_sentinel_with_password(config, default_user).map_err(refusal)?;
    }
    Ok(())
}

fn refusal(cause: impl AsRef<str>) -> String {
    format!("The next start would be refused: {}", cause.as_ref())
}

fn default_user_of_acl_file(server: &Server, content: &[u8]) -> Option<User> {
    let users = file::parse(&server.acl, "The ACL file", content, permission::new_channels(&server.config)).ok()?;
    users.into_iter().find(|user| user.name == DEFAULT_USER)
}

fn default_user_of_lines(server: &Server, lines: &[SourceLine]) -> Option<User> {
    let line = lines.iter().find(|line| external_users::defines_default_user(line))?;
    let rules: Vec<&[u8]> = line.arguments[1..].iter().map(Vec::as_slice).collect();
    file::parse_user(&server.acl, DEFAULT_USER, &rules, permission::new_channels(&server.config)).ok()
}

/// The lines that the next start reads. Empty if a rewrite saves no users, because they are in an ACL file.
fn lines_with_saved_users(server: &mut Server) -> Vec<SourceLine> {
    if !server.config.aclfile.is_empty() {
        return Vec::new();
    }
    let content = stored_config_file(server);
    config_rewrite::source_lines(server, &content).unwrap_or_default()
}

/// Empty if there is no such file.
fn stored_config_file(server: &mut Server) -> Vec<u8> {
    server.host.read_file(Path::new(&server.identity.config_file)).unwrap_or_default()
}

/// Empty if there is no such file.
fn stored_acl_file(server: &mut Server) -> Vec<u8> {
    server.host.read_file(Path::new(&*server.config.aclfile.display())).unwrap_or_default()
}
