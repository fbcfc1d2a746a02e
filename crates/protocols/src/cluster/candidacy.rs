//! Decides whether this replica may start a failover election, and for which reason.
//!
//! Under `sync-replication`, the *in-sync set* lists the nodes of a shard that have every acknowledged write. An
//! *early* failover replaces a master before the node timeout. A *run* is the random ID of one process of a node.

use super::Cluster;
use super::node::{MYSELF, Node, NodeFlags};
use super::wire::StatusFlags;
use crate::base::{MonoTime, log};

/// Why a replica tries to replace its master.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reason {
    /// CLUSTER FAILOVER, or the master's shutdown.
    Manual,
    /// A majority has been unable to reach the master for the node timeout.
    Failed,
    /// The master's process has exited, and this replica has every write that the master acknowledged.
    Exited,
    /// The master has restarted with less data than this replica has.
    Yielded,
    /// The master is not in the in-sync set, and this replica is.
    Excluded,
}

/// Where a replica's data come from.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Origin {
    /// The replica loaded its own files, and has not synced since it started.
    #[default]
    Files,
    /// The replica has synced from a master of this shard, and was last connected to it at this time.
    Synced(MonoTime),
    /// The replica was this shard's master, and was demoted. Its successor may have accepted any number of writes
    /// since.
    Demoted,
    /// The data came from another shard.
    Foreign,
}

/// The state that decides whether this replica's data are fit for promotion.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Candidacy {
    origin: Origin,
    /// Whether the master has refused this replica since its last sync, because their `cluster-pinned-databases`
    /// differ.
    is_refused: bool,
    /// Whether this replica has disconnected because of its disk since its last sync.
    has_dropped_writes: bool,
    /// When a voter last sent this former master the `REPLACED_EARLY` flag, which means that this node returned within
    /// the node timeout of the vote that replaced it.
    pub(super) returned_in_time_at: Option<MonoTime>,
    /// The most recently logged reason for not starting an election.
    logged: Option<&'static str>,
}

impl Candidacy {
    /// Can this replica's offset be compared with those of its siblings?
    pub(super) fn has_comparable_offset(&self) -> bool {
        matches!(self.origin, Origin::Files | Origin::Synced(_))
    }

    /// Has this process synced with a master of its shard, and not been demoted since?
    pub(super) fn has_synced(&self) -> bool {
        matches!(self.origin, Origin::Synced(_))
    }

    pub(super) fn demote(&mut self) {
        self.origin = Origin::Demoted;
    }

    pub(super) fn change_shard(&mut self) {
        self.origin = Origin::Foreign;
    }

    /// Logs the obstacle to an election, unless it is the same as at the previous call.
    fn log_if_new(&mut self, obstacle: Option<&'static str>) {
        if obstacle != self.logged
            && let Some(why) = obstacle
        {
            log::warning(&format!("Currently unable to failover: {why}"));
        }
        self.logged = obstacle;
    }
}

impl Cluster {
    /// Records whether this replica's data are current.
    pub(super) fn refresh_candidacy(&mut self) {
        if self.local.is_master_link_up {
            self.candidacy.origin = Origin::Synced(self.now.mono);
            self.candidacy.is_refused = false;
            self.candidacy.has_dropped_writes = false;
        } else if self.readiness.has_dropped_writes {
            self.candidacy.has_dropped_writes = true;
        }
    }

    /// The reason to hold an election now, if there is one. A new obstacle to the election is logged.
    pub(super) fn election_reason(&mut self) -> Option<Reason> {
        if self.master_node()?.master == Some(MYSELF) {
            self.candidacy.log_if_new(Some(
                "this node and its master replicate each other, as after a restore of files from before a failover. \
                 If this persists, `russet cluster fix` promotes the node with the newest data.",
            ));
            return None;
        }
        let master = self.master_node().filter(|master| master.slot_count > 0)?;
        let satisfies_in_sync_set = !self.has_in_sync_set() || self.in_sync.is_member == Some(true);
        if self.manual.can_start() {
            return satisfies_in_sync_set.then_some(Reason::Manual);
        }
        // A draining replica is still applying what it received before its link closed, so its offset is not final.
        if !self.allows_automatic_failover() || self.readiness.is_draining_stream {
            return None;
        }
        // The master has asked for this replica's election in its reply to PSYNC, and still waits for it.
        if self.readiness.has_master_yielded && announces(master, StatusFlags::YIELDING) {
            return Some(Reason::Yielded);
        }
        let reason = self.master_fault(master);
        let obstacle = match reason {
            Some(Reason::Exited) => self.obstacle_before_timeout(master).or_else(|| self.obstacle()),
            Some(_) => self.obstacle(),
            None => None,
        };
        self.candidacy.log_if_new(obstacle);
        // A replica that knows of no in-sync set cannot be the member that an excluded master asks for.
        if reason == Some(Reason::Excluded) && !self.has_in_sync_set() {
            return None;
        }
        if obstacle.is_none() && satisfies_in_sync_set { reason } else { None }
    }

    /// Why this replica's master needs a successor, if it does.
    fn master_fault(&self, master: &Node) -> Option<Reason> {
        if announces(master, StatusFlags::EXCLUDED) {
            Some(Reason::Excluded)
        } else if master.flags.has(NodeFlags::FAIL) {
            Some(Reason::Failed)
        } else if self.exited_run(master).is_some() && !self.local.is_master_link_up {
            Some(Reason::Exited)
        } else {
            None
        }
    }

    /// Records that the master refuses to sync this replica, because their `cluster-pinned-databases` differ.
    pub fn note_pinning_conflict(&mut self) {
        self.candidacy.is_refused = true;
    }

    /// This replica's master. None on a master, or if the master is unknown.
    pub fn master_node(&self) -> Option<&Node> {
        self.nodes.get(self.nodes.myself().master?)
    }

    /// Whether this replica may fail over automatically, without an operator's command.
    pub(super) fn allows_automatic_failover(&self) -> bool {
        !self.settings.replica_no_failover && !self.readiness.is_shutting_down
    }

    /// Could this replica replace a master that has restarted without data?
    pub fn can_replace_empty_master(&self) -> bool {
        self.allows_automatic_failover() && !self.local.is_incomplete && self.candidacy.origin != Origin::Foreign
    }

    /// Could this replica replace a master that has restarted with older data?
    pub fn can_replace_stale_master(&self) -> bool {
        // `cluster-fail-on-refused` enables failovers before the node timeout.
        self.can_replace_empty_master() && self.settings.fail_on_refused && !self.readiness.is_not_durable
    }

    /// Whether this replica has restarted too, or its master announced its shutdown. In that case, older data on the
    /// master may be a deliberately restored backup.
    pub fn follows_planned_stop(&self) -> bool {
        // `process.was_shut_down` describes the master's previous process. So do the flags, until a heartbeat shows
        // that the new process has loaded its files.
        let was_shut_down = |master: &Node| {
            master.process.was_shut_down || master.process.inbound_flags.has(StatusFlags::SHUTTING_DOWN)
        };
        self.candidacy.origin == Origin::Files || self.master_node().is_some_and(was_shut_down)
    }

    /// The condition, if any, that makes this replica's data unfit for an automatic election. It does not apply to
    /// `Reason::Yielded`. Unknown membership in the in-sync set is not reported here; the caller checks it.
    fn obstacle(&self) -> Option<&'static str> {
        if self.has_in_sync_set() {
            // A member of the in-sync set has every acknowledged write, however long its link has been down.
            let why = "this replica is not in the in-sync set, and may lack acknowledged writes. Waiting for a member to return; \
                       CLUSTER FAILOVER TAKEOVER accepts the loss.";
            return (self.in_sync.is_member == Some(false)).then_some(why);
        }
        if self.local.is_incomplete || self.readiness.is_loading_files {
            return Some("a full sync or load has not finished, so most data may be missing.");
        }
        if self.readiness.has_dropped_writes {
            return Some("this replica cannot write to its disk.");
        }
        // Redis exits at such an error, and is no candidate after its restart until it has synced.
        if self.candidacy.has_dropped_writes && !self.accepts_any_age() {
            return Some(
                "this replica has missed writes because of a disk error. CLUSTER FAILOVER FORCE accepts their loss.",
            );
        }
        if self.candidacy.is_refused && !self.accepts_any_age() {
            return Some(
                "the master has refused this replica because cluster-pinned-databases differs. CLUSTER FAILOVER FORCE \
                 accepts the loss of the writes since then.",
            );
        }
        // A former master that has restarted since its demotion has the origin `Files`.
        let may_be_former_master = matches!(self.candidacy.origin, Origin::Files | Origin::Demoted);
        if may_be_former_master && self.is_last_resort() {
            return None;
        }
        if !self.has_shard_data() {
            return Some("this replica has not synced with its master yet.");
        }
        if !self.has_fresh_data() {
            return Some(
                "Disconnected from master for longer than allowed. Please check the 'cluster-replica-validity-factor' \
                 configuration option.",
            );
        }
        None
    }

    /// With `cluster-replica-validity-factor 0`, the operator prefers availability regardless of the data's age.
    fn accepts_any_age(&self) -> bool {
        self.settings.replica_validity_factor == 0
    }

    /// Does this replica have data of its shard that may be promoted if they are recent enough?
    fn has_shard_data(&self) -> bool {
        let was_linked_to_master = self.local.master_link_down_since.is_some();
        if was_linked_to_master {
            return true;
        }
        match self.candidacy.origin {
            Origin::Synced(_) => true,
            Origin::Files => !self.readiness.has_no_data,
            Origin::Demoted => !self.readiness.has_no_data && self.accepts_any_age(),
            Origin::Foreign => false,
        }
    }

    /// Was this replica in sync within the time that `cluster-replica-validity-factor` allows?
    fn has_fresh_data(&self) -> bool {
        if self.accepts_any_age() || self.local.is_master_link_up {
            return true;
        }
        let synced_at = match (self.local.master_link_down_since, self.candidacy.origin) {
            (Some(at), _) => at,
            // A sibling may be promoted and fail before this replica has connected to it. The last sync with any master
            // of this shard then counts.
            (None, Origin::Synced(at)) => at,
            (None, _) => return false,
        };
        let timeout_us = self.settings.node_timeout_us();
        // Detecting the failure took one node timeout, which does not count against this replica.
        let age_us = self.now.mono.since(synced_at).saturating_sub(timeout_us);
        let ping_period_us = self.settings.repl_ping_replica_period_ms * 1000;
        age_us <= ping_period_us.saturating_add(timeout_us.saturating_mul(self.settings.replica_validity_factor))
    }

    /// Whether this former master may replace a failed successor that it has never synced with. This is allowed
    /// because, without the early failover, it would still be the master with its current data. It first waits one
    /// validity period for the successor to return, and waits indefinitely if the successor has persisted its
    /// acknowledged writes. The successor must have failed within one validity period of this node's return.
    fn is_last_resort(&self) -> bool {
        let Some(returned_at) = self.candidacy.returned_in_time_at else { return false };
        let Some(successor) = self.master_node() else { return false };
        let is_down = successor.flags.has(NodeFlags::FAIL) && !self.is_linked(successor);
        if !is_down || successor.process.has_saved_writes() {
            return false;
        }
        let validity_us = self.settings.node_timeout_us().saturating_mul(self.settings.replica_validity_factor);
        let has_failed_soon = successor.failed_at.since(returned_at) <= validity_us;
        let has_stayed_down = self.now.mono.since(successor.failed_at) >= validity_us;
        has_failed_soon && has_stayed_down
    }

    /// The condition, if any, that forbids an election before the node timeout. Until that timeout, the master could
    /// still return with more data.
    fn obstacle_before_timeout(&self, master: &Node) -> Option<&'static str> {
        // The stream is complete if it ended with a clean EOF, and everything received has been applied. `IN_SYNC` is
        // the master's last report that this replica kept up. With an in-sync set, membership replaces this proof.
        let has_all = self.readiness.has_complete_stream && master.process.inbound_flags.has(StatusFlags::IN_SYNC);
        if !has_all && !self.has_in_sync_set() {
            return Some(
                "the master has exited, but this replica may lack its last writes. Waiting for the node timeout.",
            );
        }
        if self.readiness.durability < master.process.inbound_flags.durability() {
            return Some("this replica has weaker persistence settings than its master. Waiting for the node timeout.");
        }
        self.readiness.is_not_durable.then_some("this replica cannot persist writes yet. Waiting for the node timeout.")
    }

    /// Whether a majority of the voters has seen the same process of this replica's master exit, and no node reports
    /// that it still has a link to the master. Only nodes that were heard from at or after `since` count.
    pub(super) fn is_exit_witnessed(&self, since: MonoTime) -> bool {
        let run = self.master_node().and_then(|master| self.exited_run(master));
        let mut witnesses = 0;
        for (_, node) in self.nodes.iter().filter(|(key, node)| *key != MYSELF && node.data_received >= since) {
            let status = node.process.status;
            // The `MASTER_` flags describe this replica's master, as the sender sees it.
            if status.has(StatusFlags::MASTER_LINKED) {
                return false;
            }
            let can_vote = node.is_voter() && self.is_linked(node) && !status.has(StatusFlags::SHUTTING_DOWN);
            let has_seen_exit = status.has(StatusFlags::MASTER_EXITED) && status.master_run == run;
            if can_vote && has_seen_exit {
                witnesses += 1;
            }
        }
        witnesses >= self.nodes.quorum()
    }
}

/// Is the node still connected, and did its last heartbeat have this flag?
fn announces(node: &Node, flag: StatusFlags) -> bool {
    node.inbound.is_some() && node.process.inbound_flags.has(flag)
}
