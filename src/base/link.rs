//! Names of connections between servers.

/// The part of the server that a link serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum LinkOwner {
    /// The stream from this server's master.
    Master,
    /// The cluster bus.
    Bus,
    /// A sentinel, which watches the server or sentinel at the other end.
    Sentinel,
    /// Keys that move to the server at the other end.
    Migration,
    /// Whole slots that move to the master at the other end, or are asked of it.
    Slots,
    /// Search requests to the master at the other end.
    Search,
}

/// A connection between servers. Its owner numbers its links, the ones that it asks for and the ones that it accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LinkId {
    /// The part of the server that gets what comes in.
    pub owner: LinkOwner,
    /// Never used twice by one owner.
    pub number: u64,
}

/// Why a link that was asked for is not there (any more).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkEnd {
    /// The connection was refused: nothing listens at the address, or a firewall rejects it.
    Refused,
    /// More waited to be sent than the limit allows.
    Full,
    /// The peer closed the connection cleanly: every byte that it wrote was read, and no reset came before.
    Eof,
    /// Anything else: no answer in time, an unknown name, a reset.
    Lost,
}
