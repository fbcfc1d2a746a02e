//! The state that few clients need. It is allocated by its first change, so that an ordinary connection stays small.

use super::Client;
use super::stalled::ReadProgress;

/// Reached through `Client::rare` and `Client::rare_mut`.
#[derive(Debug, Default)]
pub struct RareState {
    /// The position up to which the input of a paused client holds only read commands (`event_loop::lookahead`).
    pub reads_end: u64,
    /// Set while the client has unsent output and the server watches for stalled clients.
    pub(crate) read_progress: Option<ReadProgress>,
    /// The announced size of the largest upload on this connection.
    pub(crate) upload_bytes_max: usize,
    /// The bytes that were shared with keys when an I/O thread took them. Kept only for `maxmemory-clients`.
    pub borrowed_in_flight: usize,
    /// `_PROXY FOR`: the address and the name of the application for which this proxy link runs commands.
    pub application: (String, Vec<u8>),
    /// While the client is a monitor: the user who ran MONITOR, whatever user the client has logged in as since.
    pub monitor_owner: Vec<u8>,
}

impl Client {
    /// None while the state has only its default values.
    #[inline]
    pub fn rare(&self) -> Option<&RareState> {
        self.rare.as_deref()
    }

    /// Allocates the state if necessary.
    pub fn rare_mut(&mut self) -> &mut RareState {
        self.rare.get_or_insert_default()
    }
}
