//! Ports that the system chooses for nodes that have not started yet.

use std::io;
use std::net::{Ipv4Addr, TcpListener, TcpStream};

/// Reserves a free port. It is left in TIME_WAIT, so the system assigns it to no other socket for a minute. A node can
/// still listen on it, because it sets SO_REUSEADDR.
pub(crate) fn reserve_any() -> io::Result<u16> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let address = listener.local_addr()?;
    let _client = TcpStream::connect(address)?;
    // The side that closes first enters TIME_WAIT.
    drop(listener.accept()?);
    Ok(address.port())
}
