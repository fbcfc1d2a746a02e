//! The state of `service::disk_stall`.

use crate::base::{CommitEpoch, MonoTime};

#[derive(Debug, Default)]
pub struct DiskStall {
    pub(crate) wait: Option<DiskWait>,
    pub(crate) error: Option<AofError>,
    /// Does this master withhold its answers to pings?
    pub(crate) is_silent: bool,
    /// The last epoch whose replies have waited behind a stalled call.
    pub(crate) stalled_epoch: CommitEpoch,
    /// The last epoch before this server's demotion, unless the replies up to it have been discarded.
    pub(crate) demoted_after: Option<CommitEpoch>,
}

/// A period in which a cluster node under `appendfsync always` cannot write or fsync its AOF.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AofError {
    pub(crate) since: MonoTime,
    /// The last epoch that had ended while the AOF was failing.
    pub(crate) last_epoch: CommitEpoch,
}

/// A file call in progress that has held a reply.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DiskWait {
    pub(crate) call: FileCall,
    pub(crate) since: MonoTime,
}

/// A file call, identified by its background job and its number there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FileCall {
    Aof(u64),
    NodesConf(u64),
    SyncState(u64),
}
