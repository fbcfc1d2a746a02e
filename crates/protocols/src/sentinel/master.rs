//! A master that is watched, with its replicas and the other sentinels that watch it.

use std::collections::BTreeMap;

use super::Address;
use super::failover::{Failover, Reconf, Step};
use super::info::Role;
use super::instance::{Credentials, InstanceKey};
use super::names::Names;
use crate::base::MonoTime;

/// A replica of a watched master.
#[derive(Clone, Debug)]
pub(super) struct Replica {
    pub(super) instance: InstanceKey,
    /// Since when the replica has been subjectively down.
    pub(super) sdown: Option<MonoTime>,
    pub(super) reconf: Reconf,
    pub(super) reconf_at: MonoTime,
    /// Since when the replica has reported its current master.
    pub(super) master_since: MonoTime,
    /// Whether the replica is a former master that has not synced with a successor.
    pub(super) is_demoted: bool,
}

/// Another sentinel's state with respect to one master.
#[derive(Clone, Debug)]
pub(super) struct PeerSentinel {
    pub(super) instance: InstanceKey,
    pub(super) address: Address,
    pub(super) sdown: Option<MonoTime>,
    pub(super) last_hello: MonoTime,
    pub(super) last_asked: Option<MonoTime>,
    /// The time of the other sentinel's last report on the master, and whether it reported the master down.
    pub(super) down_report: Option<(MonoTime, bool)>,
    /// The ID of the candidate that the other sentinel has voted for, and the epoch of that vote.
    pub(super) vote: Option<(String, u64)>,
}

impl PeerSentinel {
    pub(super) fn new(instance: InstanceKey, address: Address, now: MonoTime) -> PeerSentinel {
        PeerSentinel {
            instance,
            address,
            sdown: None,
            last_hello: now,
            last_asked: None,
            down_report: None,
            vote: None,
        }
    }
}

#[derive(Clone, Debug)]
pub(super) struct Master {
    pub(super) name: String,
    pub(super) address: Address,
    pub(super) instance: InstanceKey,
    pub(super) quorum: usize,
    pub(super) down_after_ms: u64,
    pub(super) failover_timeout_ms: u64,
    pub(super) parallel_syncs: usize,
    /// How long a restarted master may take to load its data. Zero means no limit.
    pub(super) reboot_down_after_ms: u64,
    /// The paths of the operator's scripts; empty if unset.
    pub(super) notification_script: String,
    pub(super) reconfig_script: String,
    pub(super) credentials: Credentials,
    /// The `rename-command` mapping for this master's servers, keyed by upper-case command name.
    pub(super) renamed: BTreeMap<String, String>,
    /// The epoch of the failover that promoted the current master.
    pub(super) config_epoch: u64,
    /// This sentinel's last vote: the candidate's ID and the epoch.
    pub(super) vote: Option<(String, u64)>,
    pub(super) sdown: Option<MonoTime>,
    pub(super) odown: Option<MonoTime>,
    pub(super) replicas: BTreeMap<Address, Replica>,
    /// Replicas that were dropped for sharing an IP address with another server, each with its `is_demoted`. They are
    /// added again if a stale DNS record was the cause.
    pub(super) duplicates: BTreeMap<Address, bool>,
    /// The other sentinels that monitor this master, keyed by sentinel ID.
    pub(super) sentinels: BTreeMap<String, PeerSentinel>,
    pub(super) last_hello: Option<MonoTime>,
    pub(super) failover: Option<Failover>,
    /// When this sentinel, or the one that it voted for, last started a failover. May be slightly in the future.
    pub(super) last_failover: Option<MonoTime>,
    /// This sentinel starts no election before this time.
    pub(super) election_not_before: MonoTime,
    /// The shard ID of the in-sync set that this sentinel has stored for this master.
    pub(super) in_sync_shard: Option<String>,
    /// When the master last reported that it is outside its in-sync set.
    pub(super) excluded_at: Option<MonoTime>,
}

impl Master {
    pub(super) fn down_after_us(&self) -> u64 {
        self.down_after_ms.saturating_mul(1000)
    }

    pub(super) fn failover_timeout_us(&self) -> u64 {
        self.failover_timeout_ms.saturating_mul(1000)
    }

    /// The number of votes needed to elect the leader of a failover.
    pub(super) fn votes_needed(&self) -> usize {
        let voters = self.sentinels.len() + 1;
        self.quorum.max(voters / 2 + 1)
    }

    /// The master address to report to clients. During a failover, it is the promoted replica's as soon as that reports
    /// the master role.
    pub(super) fn current_address(&self) -> &Address {
        let failover = self.failover.as_ref().filter(|failover| failover.step >= Step::ReconfSlaves);
        failover.and_then(|failover| failover.promoted.as_ref()).unwrap_or(&self.address)
    }

    /// All instances of this master's group.
    pub(super) fn instances(&self) -> Vec<InstanceKey> {
        let replicas = self.replicas.values().map(|replica| replica.instance);
        let sentinels = self.sentinels.values().map(|witness| witness.instance);
        std::iter::once(self.instance).chain(replicas).chain(sentinels).collect()
    }

    /// Is the instance `key` this master or one of its replicas, and subjectively down?
    pub(super) fn is_member_sdown(&self, key: InstanceKey) -> bool {
        let is_replica_down = |replica: &Replica| replica.instance == key && replica.sdown.is_some();
        (self.instance == key && self.sdown.is_some()) || self.replicas.values().any(is_replica_down)
    }

    /// The description that event messages use.
    pub(super) fn text(&self, names: &Names) -> String {
        let address = names.announced(&self.address);
        format!("master {} {} {}", self.name, address.host, address.port)
    }

    pub(super) fn replica_text(&self, address: &Address, names: &Names) -> String {
        self.member_text(Role::Replica.name(), &names.announced(address).to_string(), address, names)
    }

    pub(super) fn sentinel_text(&self, id: &str, names: &Names) -> String {
        let address = self.sentinels.get(id).map(|witness| witness.address.clone()).unwrap_or_default();
        self.member_text("sentinel", id, &address, names)
    }

    fn member_text(&self, kind: &str, name: &str, address: &Address, names: &Names) -> String {
        let Address { host, port } = names.announced(address);
        let master = names.announced(&self.address);
        format!("{kind} {name} {host} {port} @ {} {} {}", self.name, master.host, master.port)
    }
}
