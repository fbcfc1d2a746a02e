//! The properties of a command that dispatch and ACL consult, and that COMMAND INFO does not show.

use crate::base::UnixMillis;
use crate::base::bits::bits;

bits! {
    /// The special treatment that a command needs. Most commands need none.
    Properties: u32 {}
    unnamed {
        /// Executes immediately inside MULTI.
        NEVER_QUEUED = 0;
        /// A RESP2 subscriber may send it.
        ALLOW_SUBSCRIBED = 1;
        /// A replica may send it on its replication link.
        ALLOW_REPLICATION_LINK = 2;
        /// Another node may send it on the link of a slot migration, which has no ACL user.
        ALLOW_MIGRATION_LINK = 3;
        /// May turn a replica into a master, which discards the unapplied part of the replication stream.
        MAY_PROMOTE = 4;
        /// May be propagated although it is not a write.
        MAY_REPLICATE = 5;
        /// Lists the names of a database's keys. Its handler must apply the user's `KeyFilter`.
        LISTS_KEYS = 6;
        /// May read keys that its arguments do not name.
        READS_UNNAMED_KEYS = 7;
        /// Depends on replicated state although it is neither a read nor a write. It reads function libraries, or tools
        /// use it to decide that a slot may change its owner.
        READS_REPLICATED_STATE = 8;
        /// Reports whether this node is a master.
        SHOWS_ROLE = 9;
        /// May change the permissions of users.
        CHANGES_USERS = 10;
        /// Cluster clients send it while they connect. Under overload, it counts as a part of the handshake.
        CLUSTER_HANDSHAKE = 11;
        /// The proxy port generates it by itself, so it is exempt from ACL checks on the proxy's links.
        SENT_BY_PROXY = 12;
        /// Only a master, an AOF or the source of a slot migration may send it. It is unknown to clients.
        REPLAY_ONLY = 13;
    }
}

/// Computes the growth of a request from its arguments, whose number is valid, and the current time.
pub type GrowthOfRequest = fn(&[&[u8]], UnixMillis) -> Growth;

/// The kind of memory that a request may add although its command lacks the flag `DENYOOM`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Growth {
    None,
    KeyTtl,
    /// The TTLs of elements, pending entries, or an attribute.
    Value,
}

impl Growth {
    /// This growth if `condition` holds, and otherwise none.
    pub fn only_if(self, condition: bool) -> Growth {
        if condition { self } else { Growth::None }
    }
}
