//! Calls to the client port of another cluster node: its endpoint, authentication, and the boundaries of its replies.
//!
//! Deliberately absent: pooling and retries, which depend on whether a request may be repeated. Called by the proxy port,
//! by slot migration, and by the links that search and CACHE.PURGE share.

pub mod frame;

use super::Action;
use crate::base::LinkId;
use crate::cluster::Address;
use crate::config::Config;
use crate::resp::write_command;
use frame::Scanner;

/// The longest reply in a handshake.
const STATUS_BYTES_MAX: usize = 64 << 10;

/// The action that opens a link. None if the address is unknown.
pub(crate) fn connect(config: &Config, link: LinkId, address: &Address) -> Option<Action> {
    let is_tls = config.tls_cluster || address.port == 0;
    let port = if is_tls { address.tls_port } else { address.port };
    (!address.ip.is_empty()).then(|| Action::Connect { link, host: address.ip.clone(), port, is_tls })
}

/// Appends an AUTH command to `out` if `masterauth` is set. Returns whether it appended one.
pub(crate) fn write_auth(config: &Config, out: &mut Vec<u8>) -> bool {
    match (&config.masteruser[..], &config.masterauth[..]) {
        (_, []) => return false,
        ([], password) => write_command(out, &[b"AUTH", password]),
        (user, password) => write_command(out, &[b"AUTH", user, password]),
    }
    true
}

/// Whether this is the error that AUTH gets from a node without a password. That node serves the connection anyway.
pub(crate) fn needs_no_password(error: &[u8]) -> bool {
    error.starts_with(b"ERR AUTH")
}

/// Does this error mean that `masteruser` and `masterauth` are wrong or insufficient?
pub(crate) fn denies_access(error: &str) -> bool {
    matches!(error.split(' ').next(), Some("NOAUTH" | "WRONGPASS" | "NOPERM"))
}

/// Consumes up to `due` status replies from the front of `input`. For any other reply, `is_tolerated` is called with
/// the reply and the number of replies that were outstanding before it was read.
///
/// # Errors
/// The first reply that is not tolerated.
pub(crate) fn take_statuses(
    input: &mut Vec<u8>,
    due: &mut usize,
    is_tolerated: impl Fn(&str, usize) -> bool,
) -> Result<(), String> {
    while *due > 0
        && let Some(len) = Scanner::default().scan(input).map_err(|_| "protocol error")?
    {
        let reply = String::from_utf8_lossy(input.drain(..len).as_slice()).into_owned();
        if !reply.starts_with('+') && !is_tolerated(&reply, *due) {
            return Err(reply);
        }
        *due -= 1;
    }
    if *due > 0 && input.len() > STATUS_BYTES_MAX { Err("no reply".to_owned()) } else { Ok(()) }
}
