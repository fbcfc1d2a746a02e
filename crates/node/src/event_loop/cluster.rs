//! The cluster's part of a turn: passes the time and this server's state to the cluster's state machine, and executes
//! its outputs.

use std::path::Path;

use crate::base::MonoTime;
use crate::cluster::{Cluster, Event, LocalState, Output, Settings};
use crate::persistence::StateKind;
use crate::service::cluster::{failback_facts, handle_event, readiness, reconnect};
use crate::service::disk_stall;
use crate::service::replication::replica;
use crate::service::sync_replication::{SyncContext, voting};
use crate::state::client::wake;
use crate::state::{Action, ClientIndex, PauseCause, Server, slot_transfer};

use super::Node;
use crate::service::cluster::NodesConf;

impl Node {
    /// Joins the cluster that nodes.conf describes, or starts a new one.
    ///
    /// # Errors
    /// If the file cannot be read or parsed.
    pub fn open_cluster(&mut self) -> Result<(), String> {
        let server = &mut self.server;
        if !server.config.cluster_enabled {
            return Ok(());
        }
        let process_id = server.identity.process_id;
        let settings = Settings::of(&server.config);
        let seed = server.rng.next_u64();
        let name = server.config.cluster_config_file.display().into_owned();
        let mut conf = NodesConf::open(&mut *server.host, &name, process_id)?;
        conf.file.reserve_space(&server.persistence.reserves, StateKind::NodesConf);
        let mut cluster = match server.host.read_file(Path::new(&name)) {
            // A file that was created but never written counts as missing.
            Ok(text) if !text.is_empty() => {
                Cluster::restore(&text, settings, server.now, seed).map_err(|error| error.to_string())?
            }
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                return Err(format!("Loading the cluster node config from {name}: {error}"));
            }
            _ => Cluster::new(settings, server.now, seed),
        };
        let mut secret = [0; _];
        server
            .host
            .fill_secret(&mut secret)
            .map_err(|error| format!("Generating the cluster's internal secret: {error}"))?;
        cluster.set_secret(&secret);
        server.cluster = Some(Box::new(cluster));
        self.nodes_conf = Some(conf);
        self.apply_cluster_outputs();
        Ok(())
    }

    /// The next time at which the cluster's state machine has work to do.
    pub(super) fn cluster_wakes_at(&self) -> Option<MonoTime> {
        let cluster = self.server.cluster.as_ref()?;
        // A client that resumes late in a turn can publish after `run_cluster`.
        if cluster.has_output() { Some(MonoTime(0)) } else { cluster.poll_timeout() }
    }

    /// Decides whether a hung disk silences this node. If so, the packets of its cluster bus are held.
    pub(super) fn update_disk_stall(&mut self) {
        let file = self.nodes_conf.as_ref().map(|conf| &conf.file);
        disk_stall::update(&mut self.server, file);
        let is_silent = disk_stall::is_silent(&self.server);
        if let Some(conf) = &mut self.nodes_conf
            && let Some(cluster) = &mut self.server.cluster
        {
            conf.set_silent(is_silent);
            cluster.set_silent(self.server.now.mono, is_silent);
        }
    }

    /// Runs the cluster's timers that are due, and executes the state machine's outputs.
    pub(super) fn run_cluster(&mut self) {
        let now = self.server.now;
        let Some(is_retry_due) = self.nodes_conf.as_mut().map(|conf| conf.file.take_retry(now.mono)) else { return };
        let Some(cluster) = self.refreshed_cluster() else { return };
        if is_retry_due {
            cluster.save_config(now);
        }
        if cluster.poll_timeout().is_some_and(|at| at <= now.mono) {
            cluster.handle_timeout(now);
        }
        self.apply_cluster_outputs();
    }

    pub(super) fn failback_cron(&mut self) {
        let now = self.server.now;
        let facts = failback_facts(&self.server);
        if let Some(cluster) = self.refreshed_cluster() {
            cluster.step_failback(now, facts);
        }
    }

    /// The cluster's state machine, updated with the current state of this server.
    pub(super) fn refreshed_cluster(&mut self) -> Option<&mut Cluster> {
        let readiness = readiness(&self.server);
        let is_settled =
            self.server.is_all_committed() && !slot_transfer::is_pending(self.server.sync_replication.as_deref());
        // A graceful failover waits for these replies, because a demotion could discard them.
        let has_unsynced_replies = disk_stall::has_unsynced_replies(&self.server);
        let Server { cluster, replication, pause, slot_moves, .. } = &mut self.server;
        let cluster = cluster.as_deref_mut()?;
        let master = replication.master.as_ref();
        cluster.readiness = readiness;
        cluster.local = LocalState {
            repl_offset: replication.applied_offset().0,
            is_incomplete: replication.is_incomplete,
            is_master_link_up: master.is_some_and(|master| master.is_up()),
            master_link_down_since: master.and_then(|master| master.down_since),
            is_paused: pause.until.is_some()
                && is_settled
                && !has_unsynced_replies
                && !slot_moves.is_handing_over()
                && !slot_moves.is_taking_over(),
        };
        Some(cluster)
    }

    pub(super) fn apply_cluster_outputs(&mut self) {
        while let Some(output) = self.server.cluster.as_mut().and_then(|cluster| cluster.poll_output()) {
            match output {
                Output::Event(event) => self.handle_cluster_event(&event),
                Output::Save { text, .. } => {
                    if let Some(conf) = &mut self.nodes_conf {
                        conf.file.save(text.clone());
                    }
                }
                Output::Connect { link, host, port } => {
                    let is_tls = self.server.config.tls_cluster;
                    self.server.actions.push(Action::Connect { link, host, port, is_tls });
                }
                Output::Send { link, bytes, after_save } => {
                    let bytes = match &mut self.nodes_conf {
                        Some(file) => file.hold(link, bytes, after_save),
                        None => Some(bytes),
                    };
                    self.server.actions.extend(bytes.map(|bytes| Action::Send { link, bytes }));
                }
                Output::Close { link } => self.server.actions.push(Action::CloseLink { link, flush: false }),
            }
        }
        while let Some((link, bytes)) = self.nodes_conf.as_mut().and_then(NodesConf::release) {
            self.server.actions.push(Action::Send { link, bytes });
        }
        if let Some(cluster) = &mut self.server.cluster
            && let Some(conf) = &self.nodes_conf
        {
            cluster.note_held_packets(conf.has_held_packets());
            if conf.is_claim_saved() && cluster.end_concession() {
                self.server.end_pause_of(PauseCause::Failover);
            }
        }
        let is_master = self.server.cluster.as_ref().is_some_and(|cluster| cluster.nodes().myself().is_master());
        debug_assert!(
            !is_master || !self.server.is_replica() || self.server.is_recovering(),
            "a master replicates nobody"
        );
        self.resume_writes_if_saved();
        self.reply_to_saved_changes();
        self.acknowledge_if_saved();
    }

    /// Resumes synchronous replication once nodes.conf contains the latest changes of migrating and importing slots.
    fn acknowledge_if_saved(&mut self) {
        if let Some((sync, conf)) = self.server.sync_replication.as_deref_mut().zip(self.nodes_conf.as_mut()) {
            if std::mem::take(&mut sync.has_changed_slots) {
                conf.open_slots = conf.file.ordered();
            }
            sync.awaits_nodes_conf = conf.file.written() < conf.open_slots;
        }
    }

    /// Pauses writes until this master's new claim is saved in nodes.conf. After a crash, it would otherwise restart
    /// without the claimed slots, and discard the writes to them.
    fn pause_writes_until_saved(&mut self) {
        let is_voter = self.server.cluster.as_ref().is_some_and(|cluster| cluster.nodes().myself().is_voter());
        if let Some(file) = self.nodes_conf.as_mut()
            && is_voter
        {
            file.pauses_writes = true;
            self.server.pause(PauseCause::Promotion, MonoTime(u64::MAX), true);
        }
    }

    fn resume_writes_if_saved(&mut self) {
        if let Some(file) = self.nodes_conf.as_mut().filter(|file| file.pauses_writes && file.is_claim_saved()) {
            file.pauses_writes = false;
            self.server.end_pause_of(PauseCause::Promotion);
        }
    }

    /// Ends the wait of CLUSTER DELSLOTS for nodes.conf if `rest`, the client's unexecuted input, begins with ADDSLOTS.
    /// Redis executes such a pipeline at once, so other clients never see the slot unassigned.
    #[cold]
    pub(super) fn skip_nodes_conf_wait(&mut self, index: ClientIndex, rest: &[u8]) -> bool {
        const NAME_END_MAX: usize = b"*16384\r\n$7\r\nCLUSTER\r\n$13\r\nADDSLOTS".len();
        let adds = rest[..rest.len().min(NAME_END_MAX)].windows(8).any(|word| word.eq_ignore_ascii_case(b"addslots"));
        let deletes = |command| self.server.commands.entry(command).full_name.starts_with("cluster|delslots");
        let client = self.server.clients.at(index).filter(|client| adds && client.last_command.is_some_and(deletes));
        let Some(id) = client.map(|client| client.id) else { return false };
        let is_waiting =
            self.server.waiters.awaiting_nodes_conf.pop_back_if(|waiting| *waiting == (None, id)).is_some();
        if is_waiting {
            wake::wake_nodes_saved(&mut self.server, id, None);
        }
        is_waiting
    }

    /// Replies to the clients that wait for their cluster changes to be written to nodes.conf.
    fn reply_to_saved_changes(&mut self) {
        let Some(NodesConf { file, .. }) = &self.nodes_conf else { return };
        let awaiting = &mut self.server.waiters.awaiting_nodes_conf;
        for (number, _) in awaiting.iter_mut() {
            *number = number.or(Some(file.ordered()));
        }
        while let Some(&(Some(number), id)) = self.server.waiters.awaiting_nodes_conf.front()
            && let Some(is_written) = file.is_written(number)
        {
            self.server.waiters.awaiting_nodes_conf.pop_front();
            let error = "ERR The change can't be written to nodes.conf, and is lost if this node ends. See the log";
            wake::wake_nodes_saved(&mut self.server, id, (!is_written).then_some(error));
        }
    }

    fn handle_cluster_event(&mut self, event: &Event) {
        let server = &mut self.server;
        let is_demotion = matches!(event, Event::Replicate { .. }) && !server.is_replica();
        match event {
            Event::Replicate { host, port, has_moved: false } => replica::follow(server, host, *port),
            Event::Replicate { host, port, has_moved: true } => replica::follow_moved(server, host, *port),
            Event::Promoted => {
                replica::apply_held(server);
                replica::promote(server);
                self.pause_writes_until_saved();
            }
            // The only master of a cluster revokes a failover without a message, so nothing else waits for its disk.
            Event::ResumeWrites if self.nodes_conf.as_ref().is_some_and(|conf| !conf.is_claim_saved()) => {
                self.pause_writes_until_saved();
            }
            Event::MasterRestarted => replica::reconnect_now(server),
            Event::QuorumMessage { sender, payload } => {
                voting::handle_bus_message(&mut SyncContext::of(server), sender, payload)
            }
            Event::NodeStarted { id } => voting::handle_restart(&mut SyncContext::of(server), id),
            Event::ClaimChanged => {
                if let Some(file) = &mut self.nodes_conf {
                    file.note_claim();
                }
                let is_import = server.cluster.as_mut().is_some_and(|cluster| cluster.take_import_claim());
                if is_import {
                    self.pause_writes_until_saved();
                }
            }
            _ => {}
        }
        handle_event(&mut self.server, event);
        if is_demotion {
            reconnect::after_demotion(&mut self.server);
        } else if matches!(event, Event::Promoted) {
            reconnect::after_promotion(&mut self.server);
        }
    }
}
