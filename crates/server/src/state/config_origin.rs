//! Where the configuration came from, as far as a rewrite and the checks of the next start need to know.

use super::config_rewrite::RewriteState;
use super::external_users::ExternalUsers;

#[derive(Default)]
pub struct ConfigOrigin {
    /// None if the server was not started from files.
    pub(crate) rewrite: Option<Box<RewriteState>>,
    pub(crate) external_users: ExternalUsers,
    /// The directives that options set, and will set again at the next start, separated by commas.
    pub command_line_directives: String,
    /// Likewise, the directives of the files that options include, and `user` if any included file defines one.
    pub included_directives: String,
    /// See `Loaded::waives_protected_mode`.
    pub waives_protected_mode: bool,
    /// Whether the configuration's files have a `requirepass` that the default user's definition overrides.
    pub(crate) is_requirepass_ignored: bool,
}
