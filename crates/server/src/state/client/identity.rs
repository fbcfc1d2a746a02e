//! How a log line names a client.

use super::{Client, ClientId, Clients};
use crate::base::log;

/// A client chooses its name, and must not be able to make log lines arbitrarily long.
const NAME_BYTES_MAX: usize = 128;

impl Client {
    /// The ID, address, name and user, spelled as in CLIENT LIST.
    #[cold]
    pub fn log_identity(&self) -> String {
        let user: &[u8] = if self.user.is_empty() { b"(superuser)" } else { &self.user };
        format!("id={} addr={} name={} user={}", self.id.0, self.addr, logged_name(&self.name), logged_name(user))
    }
}

impl Clients {
    /// See `Client::log_identity`. Of a client that no longer exists, only the ID is known.
    #[cold]
    pub(crate) fn log_identity(&self, id: ClientId) -> String {
        self.get(id).map_or_else(|| format!("id={}", id.0), Client::log_identity)
    }
}

fn logged_name(name: &[u8]) -> String {
    let escaped = name[..name.len().min(NAME_BYTES_MAX)].escape_ascii().to_string();
    log::user_data(&escaped).to_owned()
}
