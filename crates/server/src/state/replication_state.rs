//! The state of `service::replication` that is not part of the protocol's state machines (`crate::replication`).

use std::collections::BTreeMap;

use crate::base::MonoTime;
use crate::replication::Sharing;

use super::access_feed::AccessFeed;
use super::metrics::master_link_stats::MasterLinkStats;
use super::older_replicas::OlderReplicas;
use super::sentinel_group::SentinelGroup;

#[derive(Default)]
pub struct ReplicationState {
    /// The snapshot that is being sent to replicas.
    pub sharing: Option<Sharing>,
    /// By the client ID of the replica.
    pub(crate) access_feeds: BTreeMap<u64, AccessFeed>,
    pub(crate) older_replicas: OlderReplicas,
    pub(crate) sentinel_group: SentinelGroup,
    pub(crate) link_stats: MasterLinkStats,
    pub(crate) stream_hold: Option<StreamHold>,
    /// Has the master's stream been held back since this replica last applied all that it had received?
    pub(crate) has_held_commands: bool,
    /// Has a writable replica more expired keys of its own than the last time slice could delete?
    pub(crate) has_own_expired_keys: bool,
}

/// A part of the master's stream that has been held back for memory.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StreamHold {
    /// When the part is applied at the latest.
    pub(crate) until: MonoTime,
    /// The bytes of the part that are not applied yet.
    pub(crate) bytes: usize,
}
