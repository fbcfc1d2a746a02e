//! Operations for the other crates that are not part of the `russet` library.

use crate::server::{ClientIndex, Clients};

pub use crate::service::progress::log_progress;

/// See `Clients::resume_output`.
pub fn resume_output(clients: &mut Clients, index: ClientIndex) {
    clients.resume_output(index);
}

/// The boundaries of replies from other nodes.
pub mod frame {
    pub use crate::server::peer::frame::{Malformed, Scanner, elements, text};
}

/// The proxy port.
pub mod proxy {
    pub use crate::server::proxy::handlers::*;
    pub use crate::server::proxy::route::classify;
}
