//! A sentinel's part in synchronous replication: it carries the requests of servers and the replies of this process as a voter,
//! and promotes only replicas of the in-sync set.

use super::failover::Reason;
use super::info::Role;
use super::instance::{Instance, InstanceKey};
use super::master::Master;
use super::{Output, Sentinel};
use crate::base::log;

/// The prefix of a server's request on the hello channel. Sentinels without this feature ignore such a request as a
/// malformed hello message.
pub const SYNC_REPLICATION_PREFIX: &[u8] = b"sync-replication ";
/// A master that has reported that it is outside its in-sync set counts as down for this long.
const EXCLUDED_US: u64 = 3_000_000;

impl Sentinel {
    pub(super) fn handle_sync_replication_request(&mut self, instance: InstanceKey, payload: &[u8]) {
        // Accept requests only from servers that support synchronous replication. On other servers, any client could
        // publish such a message.
        let server = self.instances.get(&instance).filter(|server| server.info.is_sync_on.is_some());
        if let Some(group) = server.and_then(|server| server.master.clone()) {
            self.outputs.push_back(Output::QuorumRequest { instance, group, payload: payload.to_vec() });
        }
    }

    pub fn send_sync_replication_reply(&mut self, instance: InstanceKey, payload: &[u8]) {
        self.ask_plain(instance, &[b"REPLCONF", b"sync-vote", payload]);
    }

    /// Is `instance` the server that clients are given as the master `name`?
    pub fn is_master_instance(&self, name: &str, instance: InstanceKey) -> bool {
        self.masters.get(name).is_some_and(|master| {
            master.replicas.get(master.current_address()).map_or(master.instance, |promoted| promoted.instance)
                == instance
        })
    }

    /// The ids of all sentinels of a master, each with whether it is reachable.
    pub fn sentinels_of(&self, name: &str) -> impl Iterator<Item = (&str, bool)> {
        let others = self.masters.get(name).into_iter().flat_map(|master| &master.sentinels);
        others.map(|(id, witness)| (id.as_str(), witness.sdown.is_none())).chain([(self.id.as_str(), true)])
    }

    /// Notes the shard whose in-sync set governs a master's failovers, if any. Returns false if no master is monitored
    /// under `name`.
    pub fn set_in_sync_shard(&mut self, name: &str, shard: Option<&str>) -> bool {
        self.masters.get_mut(name).map(|master| master.in_sync_shard = shard.map(str::to_owned)).is_some()
    }

    /// The shard whose in-sync set decides which replica may be promoted. None if the master has returned to asynchronous
    /// replication without retiring the set, as after a rollback or the loss of its directory.
    pub(super) fn in_sync_shard<'a>(&self, master: &'a Master) -> Option<&'a str> {
        let server = self.instances.get(&master.instance).filter(|server| server.info_at.is_some());
        let shard = master.in_sync_shard.as_deref()?;
        let is_sync_on = server.is_none_or(|server| server.info.is_sync_on == Some(true));
        is_sync_on.then_some(shard)
    }

    /// Records a quorum request from the server `instance`, which reports the size of its in-sync set (`members`) and
    /// whether it must be replaced as master (`is_excluded`). The request proves that the server uses synchronous
    /// replication, regardless of its last INFO.
    pub fn note_request(&mut self, name: &str, instance: InstanceKey, members: usize, is_excluded: bool) {
        if let Some(server) = self.instances.get_mut(&instance) {
            server.info.is_sync_on = Some(true);
        }
        if let Some(master) = self.masters.get_mut(name).filter(|master| master.instance == instance) {
            master.excluded_at = is_excluded.then_some(self.now.mono);
            // Refresh INFO to discover missing members. An undiscovered member could neither be promoted nor request
            // this sentinel's vote.
            if master.replicas.len() + 1 < members {
                self.ask_info(instance);
            }
        }
    }

    /// Promotes the monitored master again if it has become a replica, for example by restarting with an outdated
    /// configuration file, and no other member of its in-sync set can be promoted.
    pub(super) fn restore_only_member(&mut self, name: &str) {
        let is_abandoned = |master: &&Master| master.odown.is_some() && master.failover.is_none();
        let Some(master) = self.masters.get(name).filter(is_abandoned) else { return };
        let Some((shard, server)) = self.in_sync_shard(master).zip(self.instances.get(&master.instance)) else {
            return;
        };
        let key = master.instance;
        let text = master.text(&self.names);
        let now = self.now.mono;
        if server.role_reported == Role::Replica
            && now.since(server.role_since) > master.down_after_us()
            && is_in_sync(server, shard)
            && self.best_replica(name, Reason::Down).is_none()
            && self.send_slaveof(key, None)
        {
            log::unlimited_warning(&format!(
                "Promoting {text} again: it has become a replica, and no other node of its in-sync set can be promoted"
            ));
            // Resetting `role_since` delays the next attempt.
            if let Some(server) = self.instances.get_mut(&key) {
                server.role_since = now;
            }
        }
    }

    /// Whether the in-sync set `shard` belongs to a replication group other than that of the master `name`. That is
    /// assumed if this sentinel has stored a different shard for `name`, and a server of the group reports that it is
    /// in the stored shard's set.
    pub fn is_foreign(&self, name: &str, shard: &str) -> bool {
        let Some((master, own)) =
            self.masters.get(name).and_then(|master| Some((master, master.in_sync_shard.as_ref()?)))
        else {
            return false;
        };
        let mut servers = master.instances().into_iter().filter_map(|key| self.instances.get(&key));
        !shard.is_empty() && shard != own && servers.any(|server| is_in_sync(server, own))
    }

    /// Does this server belong to the in-sync set of another group?
    pub(super) fn is_foreign_server(&self, name: &str, key: InstanceKey) -> bool {
        self.instances.get(&key).is_some_and(|server| self.is_foreign(name, &server.info.sync_shard))
    }

    /// Must the master be replaced, because it may lack acknowledged writes or is shutting down?
    pub(super) fn is_excluded(&self, master: &Master) -> bool {
        master.excluded_at.is_some_and(|at| self.now.mono.since(at) < EXCLUDED_US)
            || self.is_foreign_server(&master.name, master.instance)
    }
}

/// Is this server in the in-sync set of the shard?
pub(super) fn is_in_sync(instance: &Instance, shard: &str) -> bool {
    instance.info.is_in_sync && instance.info.sync_shard == shard
}
