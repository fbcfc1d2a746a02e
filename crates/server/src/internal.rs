//! Operations for the other crates that are not part of the `russet` library.

use crate::server::{ClientIndex, Clients};

/// See `Clients::resume_output`.
pub fn resume_output(clients: &mut Clients, index: ClientIndex) {
    clients.resume_output(index);
}
