//! The part of a client's state that is not part of the library. New client state goes here.
//!
//! A `ClientExt` is allocated by its first change, so a client that needs none of it pays nothing. It is dropped with
//! its client.

use super::stalled::ReadProgress;
use super::{Client, ClientIndex, Clients};

/// Reached through `Clients::ext` and `Clients::ext_mut`.
#[derive(Debug, Default)]
pub struct ClientExt {
    /// The position up to which the input of a paused client holds only read commands (`node::lookahead`).
    pub reads_end: u64,
    /// Set while the client has unsent output and the server watches for stalled clients.
    pub(crate) read_progress: Option<ReadProgress>,
    /// Whether the client is being closed to free its socket buffers. That needs a TCP reset, because after a plain
    /// close the kernel keeps the unsent bytes.
    pub must_reset: bool,
    /// The bytes that were shared with keys when an I/O thread took them. Kept only for `maxmemory-clients`.
    pub borrowed_in_flight: usize,
    /// Whether the scripts of this proxy link return their messages to the proxy, which publishes them.
    pub returns_messages: bool,
    /// `_PROXY FOR`: the address and the name of the application for which this proxy link runs commands.
    pub application: (String, Vec<u8>),
    /// `CLIENT IMPORT-SOURCE`: in `import-mode`, the client sees expired keys.
    pub is_import_source: bool,
    /// While the client is a monitor: the user who ran MONITOR, whatever user the client has logged in as since.
    pub monitor_owner: Vec<u8>,
    /// Whether the long arguments of the current request are discarded, because they could never fit.
    pub(crate) has_oversized_request: bool,
}

impl Clients {
    /// None if the client does not exist, or has only the default state.
    #[inline]
    pub fn ext(&self, index: ClientIndex) -> Option<&ClientExt> {
        self.exts.get(index.as_usize())?.as_deref()
    }

    /// None if the client does not exist.
    pub fn ext_mut(&mut self, index: ClientIndex) -> Option<&mut ClientExt> {
        self.get_at(index)?;
        if self.exts.len() <= index.as_usize() {
            self.exts.resize_with(index.as_usize() + 1, || None);
        }
        Some(self.exts[index.as_usize()].get_or_insert_default())
    }

    /// The clients that have a `ClientExt`.
    pub(super) fn iter_ext(&self) -> impl Iterator<Item = (&Client, &ClientExt)> {
        self.by_index.iter().zip(&self.exts).filter_map(|(client, ext)| client.as_deref().zip(ext.as_deref()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_does_not_inherit_the_state_of_its_index() {
        let mut clients = Clients::default();
        let (id, index) = clients.add(Client::default());
        assert!(clients.ext(index).is_none());
        clients.ext_mut(index).unwrap().must_reset = true;
        assert!(clients.ext(index).unwrap().must_reset);
        clients.remove(id);
        assert!(clients.ext_mut(index).is_none());
        assert_eq!(clients.add(Client::default()).1, index);
        assert!(clients.ext(index).is_none());
    }
}
