//! Tracks the process behind each node ID, to detect exits, restarts and duplicate processes. Also writes and reads the
//! `Status` of packets.
//!
//! A refused connection proves nothing, since firewalls refuse too. A process has exited if one of its links ended with
//! a clean EOF, no link with it is left and its port refuses connections; or if its successor reports that it is
//! loading.
//!
//! A *run* is the random ID of one process; only Russet nodes send it. Exits count as evidence only under
//! `cluster-fail-on-refused`.

use super::node::{MYSELF, Node, NodeId, NodeKey};
use super::wire::{Durability, Header, Kind, RunId, Status, StatusFlags};
use super::{Cluster, Event, Output};
use crate::base::{MonoTime, Now, log};

/// Consecutive refusals that count as evidence. The first attempt may race with the exit.
const REFUSALS: u32 = 2;
/// How long a known process may leave a ping unanswered before another process with the same node id replaces it.
const PROBE_US: u64 = 2_000_000;
/// Two processes are running concurrently if the first still answers this long after the second has appeared.
const OVERLAP_US: u64 = 500_000;

/// This node's view of another node's process.
#[derive(Clone, Debug, Default)]
pub(super) struct Process {
    /// The status in the node's latest heartbeat, on either link.
    pub(super) status: Status,
    /// Whether any heartbeat from the node has arrived since this node started.
    pub(super) is_heard: bool,
    /// The flags from the node's latest heartbeat on the inbound link from that node, on which heartbeats arrive in
    /// order. Heartbeats of a process that is still loading do not update them.
    pub(super) inbound_flags: StatusFlags,
    /// The run ID of the node's latest process that sent a heartbeat after it had finished loading. This server has not
    /// confirmed the slots of any later process.
    pub(super) loaded_run: Option<RunId>,
    /// When a link with the node ended with a clean EOF. None if the node has been heard on a newer link since.
    pub(super) eof_at: Option<MonoTime>,
    /// Did the process before `loaded_run` announce its shutdown?
    pub(super) was_shut_down: bool,
    /// This node's last vote in an early failover of the node.
    pub(super) replaced_early: Option<EarlyVote>,
    /// True if the node is a replica of this server, and its replication link is in sync.
    pub(super) is_in_sync: bool,
    contender: Option<Contender>,
    /// A process that provably ran at the same time as another process with this node ID. Its data are stale, so it is
    /// still ignored after the other process exits.
    duplicate_run: Option<RunId>,
}

/// A vote to replace a master before the node timeout: after its exit, restart or shutdown.
#[derive(Clone, Copy, Debug)]
pub(super) struct EarlyVote {
    pub(super) at: MonoTime,
    pub(super) successor: NodeKey,
}

/// The last process that appeared with a node's ID while another process was still connected.
#[derive(Clone, Copy, Debug)]
struct Contender {
    run: Option<RunId>,
    appeared_at: MonoTime,
}

impl Process {
    /// Whether the process's files would hold all its acknowledged writes if it has exited.
    pub(super) fn has_saved_writes(&self) -> bool {
        match self.inbound_flags.durability() {
            Durability::None => false,
            // A snapshot has all writes only if it is the final one of a shutdown.
            Durability::Rdb => self.inbound_flags.has(StatusFlags::SHUTTING_DOWN),
            Durability::Aof | Durability::AofAlways => true,
        }
    }
}

impl Cluster {
    /// Whether the node has closed its links and not reconnected.
    pub(super) fn has_disconnected(&self, node: &Node) -> bool {
        node.process.eof_at.is_some() && !self.is_linked(node)
    }

    /// Is there a link on which the node has identified itself?
    pub(super) fn is_linked(&self, node: &Node) -> bool {
        node.inbound.is_some() || node.link.and_then(|link| self.links.get(link)).is_some_and(|link| link.has_answered)
    }

    /// Is no process running for this node?
    pub(super) fn is_process_gone(&self, node: &Node) -> bool {
        self.settings.fail_on_refused && node.refusals >= REFUSALS && self.has_disconnected(node)
    }

    /// The run ID of the last process of `node` that may have served writes. None unless that process has exited.
    pub(super) fn exited_run(&self, node: &Node) -> Option<RunId> {
        let Process { status, loaded_run, .. } = node.process;
        let has_restarted = status.has(StatusFlags::LOADING) && status.run != loaded_run;
        let has_exited = self.is_process_gone(node) || (has_restarted && self.settings.fail_on_refused);
        if has_exited { loaded_run } else { None }
    }

    /// Returns whether this packet may come from a second process with a running node's ID, such as one that was
    /// started from a copy of its directory. In that case, it also pings the known process to learn whether both are
    /// running.
    pub(super) fn detect_duplicate_process(&mut self, key: NodeKey, header: &Header) -> bool {
        let now = self.now.mono;
        let Some(node) = self.nodes.get_mut(key) else { return false };
        if header.status.run.is_some() && header.status.run == node.process.duplicate_run {
            return true;
        }
        // The known process is the one that has answered on the outbound link.
        let linked_run = node.link.and_then(|link| self.links.get(link)?.run);
        let is_silent = node.ping_sent.is_some_and(|ping| now.since(ping.mono) > PROBE_US);
        if linked_run.is_none() || linked_run == header.status.run {
            return false;
        }
        if is_silent {
            // The known process is gone, so this is a restart.
            self.reconnect(key);
            return false;
        }
        let contender = match node.process.contender {
            Some(known) if known.run == header.status.run => known,
            _ => Contender { run: header.status.run, appeared_at: now },
        };
        node.process.contender = Some(contender);
        let have_overlapped =
            node.pong_received.is_some_and(|pong| pong.mono.since(contender.appeared_at) > OVERLAP_US);
        if contender.run.is_some() && have_overlapped {
            node.process.duplicate_run = contender.run;
            log::warning(&format!(
                "A second process (port {}) uses the id of node {}. Stop it: it is ignored until it is restarted.",
                header.port,
                node.shown_with_address()
            ));
        }
        if node.ping_sent.is_none() {
            self.send_heartbeat(key, Kind::Ping);
        }
        true
    }

    /// Records the status in a heartbeat. A new run ID reveals a restart, which may be reported as `Event::NodeStarted`
    /// or `Event::MasterRestarted`.
    pub(super) fn note_status(&mut self, link: u64, sender: NodeKey, status: Status) {
        // The sender voted for this node's early replacement less than the node timeout ago. This node may therefore
        // become a candidate of last resort if its successor fails; see `is_last_resort`.
        if status.has(StatusFlags::REPLACED_EARLY) {
            self.candidacy.returned_in_time_at = Some(self.now.mono);
        }
        let is_my_master = self.nodes.myself().master == Some(sender);
        let Some(link) = self.links.get_mut(link) else { return };
        let Some(node) = self.nodes.get_mut(sender) else { return };
        link.has_answered = true;
        link.run = status.run;
        let is_new_process = status.run != node.process.status.run;
        if is_new_process && node.is_suspect() {
            // `is_refusing` records that the failure was an exit or a restart, so its flag may be cleared sooner.
            node.is_refusing = true;
        }
        if is_new_process && status.has(StatusFlags::SYNC_REPLICATION) {
            self.outputs.push_back(Output::Event(Event::NodeStarted { id: node.id }));
        }
        let process = &mut node.process;
        process.status = status;
        process.is_heard = true;
        // Only a newer link disproves an exit. An older one may still deliver the last packets of a dead process.
        if process.eof_at.is_some_and(|at| at <= link.created.mono) {
            process.eof_at = None;
        }
        if status.has(StatusFlags::LOADING) {
            return;
        }
        let has_restarted = process.loaded_run != status.run;
        if has_restarted {
            process.loaded_run = status.run;
            process.was_shut_down = process.inbound_flags.has(StatusFlags::SHUTTING_DOWN);
            process.inbound_flags = StatusFlags::default();
        }
        if link.is_inbound {
            process.inbound_flags = status.flags;
        }
        if has_restarted && is_my_master {
            self.emit_event(Event::MasterRestarted);
        }
    }

    /// The part of this node's status that is the same for every receiver.
    pub(super) fn own_status(&self) -> Status {
        let flags = StatusFlags::of(self.readiness.durability)
            .or_if(StatusFlags::LOADING, self.readiness.is_loading_files)
            .or_if(StatusFlags::UNCONFIRMED, self.wants_confirmation())
            .or_if(StatusFlags::YIELDING, self.is_yielding())
            .or_if(StatusFlags::SHUTTING_DOWN, self.readiness.is_shutting_down)
            // These three flags are capabilities, which this release always has.
            .or_if(StatusFlags::SYNC_REPLICATION, true)
            .or_if(StatusFlags::ARBITRATES, true)
            .or_if(StatusFlags::STORES_BITMAPS, true)
            .or_if(StatusFlags::EXCLUDED, self.in_sync.is_excluded)
            .or_if(StatusFlags::REVOCABLE, self.manual.dispute().is_some())
            .or_if(StatusFlags::ELECTING, self.election.is_counting_votes())
            .or_if(StatusFlags::EARLY_CANDIDATE, self.election.is_early());
        Status { flags, run: Some(self.run), master_run: None }
    }

    /// Adds the part of a heartbeat's status that depends on the receiver: whether it is in sync with this master,
    /// whether this node has recently voted to replace it early, and whether its master has exited or is still linked.
    pub(super) fn add_receiver_status(&self, status: &mut Status, receiver: NodeKey) {
        let Some(node) = self.nodes.get(receiver) else { return };
        let is_in_sync = node.process.is_in_sync && self.nodes.myself().is_master();
        // `REPLACED_EARLY` lets a former master take over again if its successor fails, which must not discard writes
        // that the successor has persisted. The former master may never hear from its successor, so the voters check
        // that on its behalf.
        let allows_takeover = |EarlyVote { at, successor }| {
            let is_vote_recent = self.now.mono.since(at) < self.settings.node_timeout_us();
            let lacks_saved_writes =
                self.nodes.get(successor).is_some_and(|successor| !successor.process.has_saved_writes());
            is_vote_recent && lacks_saved_writes
        };
        status.flags = status
            .flags
            .or_if(StatusFlags::IN_SYNC, is_in_sync)
            .or_if(StatusFlags::REPLACED_EARLY, node.process.replaced_early.is_some_and(allows_takeover));
        if let Some(master) = node.master.filter(|key| *key != MYSELF).and_then(|key| self.nodes.get(key)) {
            status.master_run = self.exited_run(master);
            let has_exited = status.master_run.is_some();
            status.flags = status
                .flags
                .or_if(StatusFlags::MASTER_EXITED, has_exited)
                .or_if(StatusFlags::MASTER_LINKED, !has_exited && self.is_linked(master));
        }
    }

    /// Records whether a replica's replication link keeps up, and notifies the replica of a change. Returns false if
    /// the node is unknown.
    pub fn set_replica_in_sync(&mut self, now: Now, id: &NodeId, is_in_sync: bool) -> bool {
        self.now = now;
        let Some(key) = self.nodes.find(id) else { return false };
        if let Some(node) = self.nodes.get_mut(key)
            && node.process.is_in_sync != is_in_sync
        {
            node.process.is_in_sync = is_in_sync;
            self.send_heartbeat(key, Kind::Pong);
            self.wake_at(now.mono);
        }
        true
    }
}
