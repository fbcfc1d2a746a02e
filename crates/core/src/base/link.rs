//! Identifiers of connections between servers.

/// The subsystem that owns a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum LinkOwner {
    /// The stream from this server's master.
    Master,
    /// The cluster bus.
    Bus,
    /// A sentinel's link to a server or another sentinel that it monitors.
    Sentinel,
    /// Key migration (MIGRATE) to the peer.
    Migration,
    /// Atomic slot migration to or from the peer.
    Slots,
    /// Search requests to the master at the other end.
    Search,
    /// Requests that the proxy port forwards to the master at the other end.
    Proxy,
}

/// Identifies a connection between servers. Each owner numbers its own links, both outbound and inbound.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LinkId {
    /// The subsystem that receives the link's input.
    pub owner: LinkOwner,
    /// The link's number. An owner never reuses a number.
    pub number: u64,
}

/// Why a link failed to open, or was closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkEnd {
    /// The connection was refused: nothing listens at the address, or a firewall rejects it.
    Refused,
    /// The unsent output exceeded its limit.
    Full,
    /// The peer closed the connection cleanly: every byte that it wrote was read, and the connection was not reset.
    Eof,
    /// Any other failure, such as a timeout, an unresolvable hostname or a connection reset.
    Lost,
}

/// Whether `accept` failed only because one pending connection was lost. If so, the next connection can be accepted
/// immediately. Other failures, such as a lack of file descriptors, would repeat.
pub fn concerns_one_connection(error: &std::io::Error) -> bool {
    use std::io::ErrorKind::*;
    matches!(error.kind(), ConnectionAborted | ConnectionReset | HostUnreachable | NetworkDown | NetworkUnreachable)
        || matches!(error.raw_os_error(), Some(libc::EPROTO | libc::EHOSTDOWN))
}

#[cfg(test)]
mod tests {
    #[test]
    fn accepting_pauses_only_for_errors_that_would_repeat() {
        let continues = |code| super::concerns_one_connection(&std::io::Error::from_raw_os_error(code));
        assert_eq!([libc::ECONNABORTED, libc::EPROTO, libc::ENETUNREACH].map(continues), [true; 3]);
        assert_eq!([libc::EMFILE, libc::ENFILE, libc::ENOMEM, libc::EPERM].map(continues), [false; 4]);
    }
}
