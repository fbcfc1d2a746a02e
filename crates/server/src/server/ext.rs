//! The part of a server's state that is not part of the library. New server state, including INFO counters, goes here.

use russet_core::internal::Settings;

use super::Server;
use crate::base::time::MonoTime;
use crate::time_share::Overrun;

/// Reached through `Server::ext` and `Server::ext_mut`.
#[derive(Debug, Default)]
pub struct ServerExt {
    /// Parsed from `Server::config` by `apply_config`.
    pub(crate) settings: Settings,
    /// The input of the time budgets.
    pub overrun: Overrun,
    /// Whether the AOF has been fsynced in advance for the next rewrite.
    pub(crate) is_aof_synced_ahead: bool,
    /// When a save point may next ask for the RDB file that another server has claimed.
    pub(crate) rdb_claim_at: MonoTime,
}

impl Server {
    /// The current values of the directives that `config` lacks.
    #[inline]
    pub(crate) fn settings(&self) -> &Settings {
        &self.ext().settings
    }
}
