//! FAILOVER: a master transfers its role to one of its replicas. Writes are paused throughout.
//!
//! ```text
//! None ── FAILOVER ──> WaitingForSync ── a replica has all writes ──> InProgress ── its reply to PSYNC ──> None
//! ```
//!
//! FAILOVER ABORT returns to `None` from either state. `service::replication::failover` makes the transitions.

use crate::base::MonoTime;

/// The replica that is to take over.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    /// The replica's address, as INFO shows it.
    pub host: String,
    /// The replica's port.
    pub port: u16,
}

/// The state of a failover.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Failover {
    /// No failover is in progress.
    #[default]
    None,
    /// Waiting for a replica to acknowledge all writes.
    WaitingForSync {
        /// The requested target, or None for whichever replica catches up first.
        target: Option<Target>,
        /// When the wait for the replica times out. None without a timeout.
        until: Option<MonoTime>,
        /// The timeout for the wait and, subject to a minimum, for the target's reply; 0 means no timeout.
        timeout_us: u64,
        /// Is the target promoted at the timeout even if it has not caught up?
        is_forced: bool,
    },
    /// This server has already become a replica, and asks the target to become a master.
    InProgress {
        /// The new master.
        target: Target,
        /// When this server reverts to master if the request has not been sent by then.
        until: Option<MonoTime>,
        /// Was the request sent? The target may then have been promoted even though no reply has arrived.
        was_asked: bool,
    },
}

impl Failover {
    /// The name that INFO reports.
    pub fn name(&self) -> &'static str {
        match self {
            Failover::None => "no-failover",
            Failover::WaitingForSync { .. } => "waiting-for-sync",
            Failover::InProgress { .. } => "failover-in-progress",
        }
    }

    /// The target's name for log messages.
    pub fn target_name(&self) -> String {
        match self {
            Failover::WaitingForSync { target: Some(target), .. } | Failover::InProgress { target, .. } => {
                target.to_string()
            }
            Failover::None | Failover::WaitingForSync { target: None, .. } => "any replica".to_owned(),
        }
    }
}

impl std::fmt::Display for Target {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}:{}", self.host, self.port)
    }
}
