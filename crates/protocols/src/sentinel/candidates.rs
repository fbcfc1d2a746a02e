//! Selects the replica to promote, and detects from the replicas' reports that a master has lost its data.
//!
//! A refused connection never shortens `down-after-milliseconds`, even if a replica is provably in sync: outside a cluster a
//! restarted master may accept writes at once, and an early failover would discard them.

use std::cmp::Reverse;

use super::failover::Reason;
use super::instance::Instance;
use super::master::{Master, Replica};
use super::{Address, Period, Sentinel};

/// For this long after a master restarts without its data, recovering that dataset takes priority over its new writes.
pub(super) const RECENT_START_SECONDS: u64 = 60;

impl Sentinel {
    /// The replica to promote: the lowest priority above 0, then the highest offset, then the smallest run id.
    ///
    /// A demoted or empty server that has not synced with this master is the last resort. It is chosen only on an
    /// operator's request, after the master has had `failover-timeout` to return with its data, or if no server can
    /// have the data. If the master has an in-sync set, only its members are chosen.
    pub(super) fn best_replica(&self, name: &str, reason: Reason) -> Option<Address> {
        let master = self.masters.get(name)?;
        let down_us = master.sdown.map_or(0, |since| self.now.mono.since(since));
        let allows_unsynced =
            reason != Reason::Down || down_us > master.failover_timeout_us() || self.has_lost_all(master);
        let refusing: Vec<&Instance> = self.refusing_replicas(master).collect();
        let candidates = self.responsive_replicas(master).filter_map(|(address, replica, instance)| {
            let info = &instance.info;
            let is_unsynced = replica.is_demoted || info.is_empty_replica();
            let has_data = if let Some(shard) = self.in_sync_shard(master) {
                super::sync_replication::is_in_sync(instance, shard)
            } else if refusing.is_empty() {
                (allows_unsynced || !is_unsynced) && was_linked_recently(master, instance, down_us)
            } else {
                // Exclude a replica that has already resynced from the restarted master, and one that lags behind all
                // refusing replicas. Neither is known to have more data than that master.
                let has_their_data = refusing
                    .iter()
                    .any(|other| other.info.replid == info.replid && other.info.repl_offset <= info.repl_offset);
                has_their_data && !info.is_master_link_up && self.was_linked_before_restart(master, instance)
            };
            // A coordinated FAILOVER to a replica whose link is down would only pause the master's writes.
            let is_eligible = has_data && (reason != Reason::Coordinated || info.is_master_link_up);
            is_eligible.then_some(((is_unsynced, info.priority, Reverse(info.repl_offset), &instance.run_id), address))
        });
        candidates.min().map(|(_, address)| address.clone())
    }

    /// Has the master exited without files, and has every replica done the same or restarted empty?
    fn has_lost_all(&self, master: &Master) -> bool {
        let is_gone = |server: &Instance| server.has_exited() && server.info.has_no_files();
        let is_empty = |server: &Instance| server.command.is_open && server.info.is_empty_replica();
        let mut replicas = master.replicas.values().filter_map(|replica| self.instances.get(&replica.instance));
        self.instances.get(&master.instance).is_some_and(is_gone)
            && replicas.all(|replica| is_gone(replica) || is_empty(replica))
    }

    /// Did this master restart without a dataset that a promotable replica still holds? It then counts as down.
    pub(super) fn has_lost_data(&self, name: &str) -> bool {
        self.masters.get(name).is_some_and(|master| match self.in_sync_shard(master) {
            Some(_) => self.is_excluded(master),
            None => self.refusing_replicas(master).next().is_some(),
        })
    }

    /// The promotable replicas that refuse a full sync from `master`, because it has restarted without their data.
    /// Empty if the master has keys, accepts writes, and has been running for more than `RECENT_START_SECONDS`.
    fn refusing_replicas<'a>(&'a self, master: &'a Master) -> impl Iterator<Item = &'a Instance> {
        let info = self.instances.get(&master.instance).map(|instance| &instance.info);
        let is_expendable =
            info.is_some_and(|info| !info.has_keys || info.holds_writes || info.uptime_seconds <= RECENT_START_SECONDS);
        self.responsive_replicas(master).filter_map(move |(_, replica, instance)| {
            let info = &instance.info;
            let refuses = info.is_sync_refused
                && info.master.as_ref().is_some_and(|followed| self.names.is_same(followed, &master.address));
            (refuses && is_expendable && !replica.is_demoted && self.was_linked_before_restart(master, instance))
                .then_some(instance)
        })
    }

    /// The replicas that answer, have a recent INFO, and allow their promotion.
    fn responsive_replicas<'a>(
        &'a self,
        master: &'a Master,
    ) -> impl Iterator<Item = (&'a Address, &'a Replica, &'a Instance)> {
        let now = self.now.mono;
        let ping_us = self.period_us(Period::Ping);
        let info_us_max = if master.sdown.is_some() { 5 * ping_us } else { 3 * self.period_us(Period::Info) };
        master.replicas.iter().filter_map(move |(address, replica)| {
            let instance = self.instances.get(&replica.instance)?;
            let is_responsive = replica.sdown.is_none()
                && instance.command.is_open
                && instance.info.priority > 0
                && now.since(instance.last_ok_reply) <= 5 * ping_us
                && instance.info_at.is_some_and(|at| now.since(at) <= info_us_max);
            is_responsive.then_some((address, replica, instance))
        })
    }

    /// Whether the replica was connected shortly before the master's restart. The time since the master's previous
    /// process was last seen does not count against the replica, because it had nothing to sync with.
    fn was_linked_before_restart(&self, master: &Master, replica: &Instance) -> bool {
        let seen = self.instances.get(&master.instance).and_then(|instance| instance.previous_run_seen);
        seen.is_none_or(|seen| was_linked_recently(master, replica, self.now.mono.since(seen)))
    }
}

/// Was the replica's link up until at most ten `down-after-milliseconds` before an outage that has lasted `outage_us`?
fn was_linked_recently(master: &Master, replica: &Instance, outage_us: u64) -> bool {
    let link_down_us = replica.info.master_link_down_seconds.saturating_mul(1_000_000);
    link_down_us <= master.down_after_us().saturating_mul(10).saturating_add(outage_us)
}
