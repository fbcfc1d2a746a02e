//! FAILOVER: a master hands its part over to one of its replicas. Writes stand still from the beginning to the end.

use crate::base::time::MonoTime;

/// The replica that is to take over.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    /// Its address, as INFO shows it.
    pub host: String,
    /// Its port.
    pub port: u16,
}

/// How far a failover is.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Failover {
    /// There is none.
    #[default]
    None,
    /// A replica is to acknowledge all that was written.
    WaitingForSync {
        /// None: whichever replica has everything first.
        target: Option<Target>,
        /// When the wait ends.
        until: Option<MonoTime>,
        /// How long the wait may take, and the target's answer, if that is not too short for one; 0: as long as they do.
        timeout_us: u64,
        /// Does the target take over at the end of the wait though it lacks something?
        is_forced: bool,
    },
    /// This server is a replica already, and asks the target to become a master.
    InProgress {
        /// The new master.
        target: Target,
        /// When this server is the master again if the target was not asked by then.
        until: Option<MonoTime>,
        /// Was the target asked? Then it may have taken over, though nothing was heard of it.
        was_asked: bool,
    },
}

impl Failover {
    /// As INFO names it.
    pub fn name(&self) -> &'static str {
        match self {
            Failover::None => "no-failover",
            Failover::WaitingForSync { .. } => "waiting-for-sync",
            Failover::InProgress { .. } => "failover-in-progress",
        }
    }

    /// The replica that was asked for, as the log names it.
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
