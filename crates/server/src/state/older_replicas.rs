//! What a server remembers about the replicas that lack a `Feature`. `service::replication::older_replicas` maintains
//! it. It decides which commands are refused and what INFO reports, but not what a replica is sent.

use std::collections::{BTreeMap, VecDeque};

use crate::base::MonoTime;
use crate::replication::{Feature, FeatureSet};
use crate::resp::CommandError;

/// The maximum number of lockouts that are remembered. At this limit, the least recent one is forgotten.
const LOCKOUTS_MAX: usize = 64;

#[derive(Debug, Default)]
pub(crate) struct OlderReplicas {
    /// The older replicas that are connected to this master or may return, by the client ID of their last connection.
    pub(crate) known: BTreeMap<u64, OlderReplica>,
    /// The least recent one is first.
    pub(crate) lockouts: VecDeque<Lockout>,
}

#[derive(Debug)]
pub(crate) struct OlderReplica {
    pub(crate) address: String,
    pub(crate) missing: FeatureSet,
    pub(crate) last_connected: MonoTime,
}

/// A replica whose last request for a sync was refused.
#[derive(Debug)]
pub(crate) struct Lockout {
    pub(crate) ip: String,
    pub(crate) port: u16,
    /// The features that the data use and the replica lacks.
    pub(crate) features: FeatureSet,
    pub(crate) refused_at: MonoTime,
}

impl OlderReplicas {
    /// Checks that a client may use `feature`, which the error calls `subject`.
    ///
    /// # Errors
    /// If a replica lacks the feature. The write would cost this master that replica.
    pub(crate) fn check(&self, feature: Feature, subject: &str) -> Result<(), CommandError> {
        let Some(replica) = self.known.values().find(|replica| replica.missing.contains(feature)) else {
            return Ok(());
        };
        let address = &replica.address;
        let problem = format!("{subject} cannot be used while this server has a replica whose version lacks");
        let pronoun = if feature == Feature::TimeSeriesOrSuggestions { "them" } else { "it" };
        let message = match feature.advice_for_redis() {
            Some(advice) => format!("{problem} {pronoun}. Upgrade {address}; {advice}"),
            None => format!("{problem} {pronoun}. Upgrade {address}"),
        };
        Err(CommandError::err(message))
    }

    pub(crate) fn record_lockout(&mut self, lockout: Lockout) {
        self.forget_lockout(&lockout.ip, lockout.port);
        if self.lockouts.len() == LOCKOUTS_MAX {
            self.lockouts.pop_front();
        }
        self.lockouts.push_back(lockout);
    }

    pub(crate) fn forget_lockout(&mut self, ip: &str, port: u16) {
        self.lockouts.retain(|lockout| lockout.ip != ip || lockout.port != port);
    }
}
