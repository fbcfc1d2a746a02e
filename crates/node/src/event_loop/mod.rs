//! A complete server without I/O. Its *owner* (the reactor, a test or the simulator) supplies the time, the random
//! seed, the `Host` and the clients' input, and sends the output. Deliberately absent: sockets, threads, clocks.
//!
//! A *turn* is one iteration of the event loop: `begin_turn`, then `receive` for each connection that has input, then
//! the steps of `Turn`.

mod cluster;
mod cron;
mod departure;
mod input;
mod links;
mod lookahead;
mod read_batch;
mod request_class;
mod scheduler;
mod sentinel;
mod turn;

pub use links::LinkAddresses;
pub use read_batch::{READ_BYTES_MAX, Read, ReadBatch};
pub use turn::{Turn, TurnStep};

use std::net::SocketAddr;

use crate::acl::{Acl, DEFAULT_USER};
use crate::base::{Host, KeyOrder, MonoTime, Now, Rng, log, sha};
use crate::config::{Config, ShutdownFlags};
use crate::dispatch::{compression, deliver, memory, script, unblock};
use crate::keyspace::{Keyspace, Waste};
use crate::persistence::Persistence;
use crate::replication::Replication;
use crate::service::cluster::migrate;
use crate::service::replication::{failover, full_sync, replica};
use crate::service::slot_migration::export;
use crate::service::{
    PersistenceContext, commit, load, sentinel as sentinel_service, shutdown, snapshot, snapshot_queue,
    sync_replication, task,
};
use crate::state::apply::apply_config;
use crate::state::client::tracking;
use crate::state::client::wake::{self, wake_found, wake_freed};
use crate::state::metrics::Metrics;
use crate::state::proxy::{Proxy, handlers};
use crate::state::{
    Action, Blocking, Client, ClientFlags, ClientId, ClientIndex, Clients, CommandTable, DebugSwitches, Identity,
    Pause, Propagation, Scripting, Server, ShutdownRequest, Stats, permission,
};
use crate::tracking::Tracking;
use crate::{commands, time_share};

/// A new connection, as the reactor accepted it.
#[derive(Clone, Debug, Default)]
pub struct NewConnection {
    pub addr: String,
    pub laddr: String,
    pub fd: i64,
    pub is_unix: bool,
    /// Is the client on this machine?
    pub is_loopback: bool,
    /// Is a TLS handshake pending? No error can be sent before it completes, so `admit` is then called afterwards.
    pub is_handshaking: bool,
}

impl NewConnection {
    /// Is the client in `priority-subnets`?
    pub fn has_priority(&self, config: &Config) -> bool {
        let subnets = &config.priority_subnets;
        if self.is_unix {
            subnets.has_unix_socket
        } else {
            self.addr.parse().is_ok_and(|addr: SocketAddr| subnets.contains(addr.ip()))
        }
    }
}

/// A server.
pub struct Node {
    /// The state that commands and subsystems share.
    pub server: Server,
    batch: input::Batch,
    /// The cluster's nodes.conf, in cluster mode.
    nodes_conf: Option<crate::service::cluster::NodesConf>,
    scheduler: scheduler::Scheduler,
    cron: cron::Cron,
    /// Commands processed when the turn began.
    commands_before_turn: u64,
    /// When the turn began. `server.now` advances within a long turn.
    turn_start_us: u64,
}

const PROTECTED_MODE: &str = "DENIED Redis is running in protected mode because protected mode is enabled and no password \
     is set for the default user. In this mode connections are only accepted from the loopback interface. If you want to \
     connect from external computers to Redis you may adopt one of the following solutions: 1) Just disable protected mode \
     sending the command 'CONFIG SET protected-mode no' from the loopback interface by connecting to Redis from the same \
     host the server is running, however MAKE SURE Redis is not publicly accessible from internet if you do so. Use CONFIG \
     REWRITE to make this change permanent. 2) Alternatively you can just disable the protected mode by editing the Redis \
     configuration file, and setting the protected mode option to 'no', and then restarting the server. 3) If you started \
     the server manually just for testing, restart it with the '--protected-mode no' option. 4) Set up an authentication \
     password for the default user. NOTE: You only need to do one of the above things in order for the server to start \
     accepting connections from the outside.";

impl Node {
    /// A server with an empty keyspace.
    pub fn new(config: Config, seed: u64, now: Now, identity: Identity, host: Box<dyn Host>) -> Node {
        let (databases, order) = match config.cluster_enabled {
            true => (config.cluster_databases, KeyOrder::BySlot),
            false => (config.databases, KeyOrder::ByHash),
        };
        // Nodes with the same hash-seed can continue each other's SCAN cursors.
        let hash_seed = match config.hash_seed.first_chunk::<1>() {
            None => seed,
            Some(_) => u64::from_str_radix(&sha::sha1_hex(&config.hash_seed)[..16], 16).unwrap_or(seed),
        };
        let keyspace = Keyspace::new(databases as usize, hash_seed, order);
        let commands = CommandTable::new(commands::FAMILIES);
        let scripting = Scripting::new(&config);
        let mut server = Server {
            proxy: Proxy::new(keyspace.ledger()),
            keyspace,
            tracking: Tracking::new(seed ^ 0x7ac4),
            acl: Acl::new(permission::catalog(&commands)),
            commands,
            clients: Clients::default(),
            pubsub: Default::default(),
            cluster: None,
            sentinel: None,
            blocking: Blocking::default(),
            scripting,
            compatibility: Default::default(),
            watches: Default::default(),
            propagation: Propagation::default(),
            replication: Replication::new(String::new()),
            sync_replication: None,
            migrations: Default::default(),
            slot_moves: Default::default(),
            limits_writes: false,
            metrics: Metrics::new(seed),
            waiters: Default::default(),
            persistence: Persistence::new(now),
            stats: Stats::default(),
            monitors: Vec::new(),
            pause: Pause::default(),
            overload: Default::default(),
            memory: Default::default(),
            debug: DebugSwitches::default(),
            identity,
            certificates: Default::default(),
            host,
            rng: Rng::new(seed ^ 0x00dd),
            now,
            clock_us: now.mono.0,
            actions: Vec::new(),
            pending_writes: Vec::new(),
            long_works: Default::default(),
            search: Default::default(),
            sliced_replies: Default::default(),
            replication_state: Default::default(),
            config_origin: Default::default(),
            shutdown: Default::default(),
            overrun: Default::default(),
            disk_stall: Default::default(),
            command_replies: Default::default(),
            audit_log: None,
            config,
        };
        server.keyspace.now = now.unix();
        server.keyspace.leases.set_run_id(&server.identity.run_id);
        server.keyspace.system_memory = server.host.process_facts().total_memory;
        server.memory.host_limit = server.host.memory_limit();
        server.replication.replid = server.rng.hex_digits(40);
        server.memory.startup_memory = server.used_memory();
        apply_config(&mut server);
        let password = server.config.requirepass.to_vec();
        server.acl.set_default_password(&password);
        Node {
            server,
            batch: input::Batch::default(),
            nodes_conf: None,
            scheduler: Default::default(),
            cron: cron::Cron::default(),
            commands_before_turn: 0,
            turn_start_us: now.mono.0,
        }
    }

    /// Adds a client for a new connection.
    ///
    /// # Errors
    /// The line to send before closing the connection, if the server refuses it.
    pub fn accept(&mut self, connection: NewConnection) -> Result<(ClientId, ClientIndex), String> {
        let server = &mut self.server;
        let has_priority = connection.has_priority(&server.config);
        let reserved = if has_priority { server.config.reserved_clients() } else { 0 };
        if server.clients.len() >= server.config.maxclients as usize + reserved {
            server.stats.rejected_connections += 1;
            return Err("-ERR max number of clients reached\r\n".to_owned());
        }
        if !connection.is_handshaking {
            self.admit(connection.is_unix || connection.is_loopback)?;
        }
        let server = &mut self.server;
        let mut flags = permission::initial_flags(&server.acl);
        if has_priority {
            flags = flags.or(ClientFlags::PRIORITY);
        } else if flags.has(ClientFlags::AUTHENTICATED)
            && !server.overload.users.admits(DEFAULT_USER, Default::default())
        {
            server.stats.rejected_connections += 1;
            return Err(format!("-{}\r\n", permission::too_many_connections(DEFAULT_USER)));
        }
        if connection.is_unix {
            flags = flags.or(ClientFlags::UNIX_SOCKET);
        }
        if server.shutdown.is_over {
            flags = flags.or(ClientFlags::CLOSING);
        }
        if connection.is_handshaking {
            flags = flags.or(ClientFlags::TLS);
        }
        let proxy_ports = [server.config.proxy_port, server.config.tls_proxy_port];
        let proxy_address = connection
            .laddr
            .parse::<SocketAddr>()
            .ok()
            .filter(|laddr| server.cluster.is_some() && laddr.port() != 0 && proxy_ports.contains(&laddr.port()));
        if proxy_address.is_some() {
            if handlers::has_left_cluster(server) {
                server.stats.rejected_connections += 1;
                return Err("-CLUSTERDOWN This node has left the cluster; connect to another node\r\n".to_owned());
            }
            flags = flags.or(ClientFlags::PROXY);
        }
        let proto =
            if server.config.client_default_resp == 3 { crate::resp::Proto::Resp3 } else { crate::resp::Proto::Resp2 };
        let mut client = Client {
            flags,
            proto,
            user: DEFAULT_USER.to_vec(),
            addr: connection.addr,
            laddr: connection.laddr,
            fd: connection.fd,
            created: server.now.mono,
            last_interaction: server.now.mono,
            ..Client::default()
        };
        server.overload.users.assign(&mut client, server.now.mono);
        server.memory.allow_spill(&mut client.out);
        let (id, index) = server.clients.add(client);
        if let Some(address) = proxy_address {
            server.proxy.add_client(index, id, address.ip().to_string());
        }
        Ok((id, index))
    }

    /// Reseeds the generators whose output clients see (ids, RANDOMKEY), so that it does not reveal the seed of the hash function.
    /// Called before anything is loaded.
    pub fn reseed(&mut self, seed: u64) {
        let server = &mut self.server;
        server.rng = Rng::new(seed);
        server.keyspace.rng = Rng::new(server.rng.next_u64());
        server.replication.replid = server.rng.hex_digits(40);
    }

    /// Checks a connection against protected mode, and counts it in the statistics. `is_local` is whether the client is
    /// on this machine.
    ///
    /// # Errors
    /// The line to send before closing the connection, if protected mode refuses it.
    pub fn admit(&mut self, is_local: bool) -> Result<(), String> {
        let server = &mut self.server;
        if server.config.protected_mode && server.acl.default_user().no_password && !is_local {
            server.stats.rejected_connections += 1;
            return Err(format!("-{PROTECTED_MODE}\r\n"));
        }
        server.stats.total_connections_received += 1;
        Ok(())
    }

    /// Begins a turn at this time.
    pub fn begin_turn(&mut self, now: Now) {
        self.server.now = now;
        self.scheduler.previous_turn = MonoTime(std::mem::replace(&mut self.turn_start_us, now.mono.0));
        self.scheduler.deadline_us = now.mono.0 + self.reading_budget_us();
        self.server.keyspace.now = now.unix();
        self.server.clock_us = now.mono.0;
        self.server.memory.eviction.spent_us = 0;
        self.server.memory.eviction.safe_below = self.server.memory.certainly_safe_bytes();
        self.server.stats.eventloop_cycles += 1;
        self.commands_before_turn = self.server.stats.total_commands_processed;
        let Server { config, metrics, stats, host, .. } = &mut self.server;
        if config.off_cpu_tracking {
            metrics.off_cpu.begin_turn(stats, now.mono.0, || host.cpu_clock());
        } else {
            metrics.off_cpu.disable();
        }
    }

    /// Completes the command phase of a turn: resumes unblocked clients, deletes expired keys and enforces limits.
    /// After each phase that had work, calls `ended` with the phase's name in `INFO stalls`.
    pub fn end_turn(&mut self, ended: &mut impl FnMut(&'static str)) {
        if self.server.shutdown.is_over {
            return;
        }
        self.update_disk_stall();
        self.run_cluster();
        self.run_sentinel();
        self.run_sync_replication();
        if self.server.cluster.is_some() {
            ended("cluster");
        } else if self.server.sentinel.is_some() {
            ended("sentinel");
        }
        if self.is_script_parked() {
            self.resume_script();
            ended("command");
        }
        if self.is_script_parked() {
            shutdown::resume(&mut self.server);
            return self.resume_unblocked();
        }
        let now = self.server.now.mono;
        if self.server.keyspace.leases.next_due().is_some_and(|at| at <= now) {
            self.expire_leases();
            ended("expire-cycle");
        }
        unblock::handle_deadlines(&mut self.server, now);
        wake_freed(&mut self.server);
        wake_found(&mut self.server);
        replica::apply(&mut self.server);
        if self.server.is_replica() {
            ended("replication");
        }
        failover::resume(&mut self.server);
        shutdown::resume(&mut self.server);
        if self.has_expired_keys() {
            self.expire_due();
            ended("expire-cycle");
        }
        if self.server.keyspace.is_renewing_access() || self.server.memory.eviction.left_over > 0 {
            self.renew_access();
            self.continue_eviction();
            ended("eviction-cycle");
        }
        if self.server.keyspace.compression.due_at.is_some_and(|at| at <= now) {
            compression::run(&mut self.server);
            ended("compression");
        }
        if task::scheduler::wakes_at(&self.server).is_some_and(|at| at <= now) {
            task::scheduler::run(&mut self.server);
            ended("search");
        }
        if crate::service::memory::is_due(&self.server) {
            crate::service::memory::regulate(&mut self.server);
            ended("memory");
        }
        self.end_pause();
        if !self.server.waiters.unblocked.is_empty() {
            let deadline_us = self.server.host.mono_us() + time_share::TURN_US;
            self.resume_unblocked();
            let end_us = self.server.clock_us;
            time_share::note_commands(&mut self.server.overrun, end_us, deadline_us);
            ended("command");
        }
        migrate::end_rest(&mut self.server);
        tracking::broadcast(&mut self.server);
        memory::evict_clients(&mut self.server);
        let stats = &mut self.server.stats;
        let commands = stats.total_commands_processed.saturating_sub(self.commands_before_turn);
        stats.eventloop_cmd_per_cycle_max = stats.eventloop_cmd_per_cycle_max.max(commands);
        if self.batch.turn_slices > 0 {
            let stats = &mut self.server.stats;
            stats.input_turns += 1;
            stats.input_slices += std::mem::take(&mut self.batch.turn_slices);
            stats.input_requests += std::mem::take(&mut self.batch.turn_requests);
            self.batch.counted_requests = 0;
        }
    }

    /// Runs synchronous replication, and sends its messages.
    fn run_sync_replication(&mut self) {
        if sync_replication::is_due(&self.server) {
            commit::step_sync_replication(&mut self.server);
            self.apply_cluster_outputs();
            sentinel_service::apply_outputs(&mut self.server);
        }
    }

    /// Is a write of nodes.conf or of the state of synchronous replication in flight?
    pub fn is_saving_state(&self) -> bool {
        let files = self
            .nodes_conf
            .iter()
            .map(|conf| &conf.file)
            .chain(self.server.sync_replication.iter().map(|sync| &sync.saving.file));
        files.into_iter().any(|file| file.is_written(file.ordered()).is_none())
    }

    /// Is a long-running script suspended so that the event loop can run? Until it finishes, no other command changes
    /// data, and its own changes are not propagated, persisted or notified.
    pub fn is_script_parked(&self) -> bool {
        self.server.scripting.parked.is_some()
    }

    fn resume_script(&mut self) {
        match script::resume(&mut self.server) {
            Some((id, true)) => self.disconnect(id),
            Some((id, false)) => self.server.waiters.unblocked.push(id),
            None => {}
        }
    }

    /// Executes the pending requests of clients that have been unblocked.
    fn resume_unblocked(&mut self) {
        // These clients may wake others in turn, so this repeats until no client is left, with a bound per turn.
        for _ in 0..1000 {
            let ids = std::mem::take(&mut self.server.waiters.unblocked);
            if ids.is_empty() {
                break;
            }
            for id in ids {
                if let Some(index) = self.server.clients.index_of(id) {
                    self.resume(index);
                }
            }
        }
    }

    /// Writes the turn's commands to the append-only file. Replies are sent after that. Reports phases as `end_turn`
    /// does.
    pub fn write_append_only_file(&mut self, ended: &mut impl FnMut(&'static str)) {
        if !self.is_script_parked() && !self.server.shutdown.is_over {
            commit::write_turn(&mut self.server);
            if self.server.persistence.aof.writer.is_some() {
                ended("aof-write");
            } else if self.server.replication.is_active {
                ended("replication");
            }
            // Slot migrations scan their keys only here, when all executed writes have been propagated.
            export::work(&mut self.server);
        }
    }

    /// Waits briefly for the fsync that this turn requested, if it is likely to be fast. Called after the replies that
    /// need no fsync were sent.
    pub(crate) fn wait_for_quick_sync(&mut self) {
        // While a script is parked, its writes are not in the append-only file yet.
        if !self.server.waiters.held.is_empty() && !self.is_script_parked() && !self.server.shutdown.is_over {
            commit::wait_for_quick_sync(&mut self.server);
        }
    }

    /// Begins to load the data files that an earlier process left on the disk.
    pub fn load_at_start(&mut self) {
        if self.server.sentinel.is_some() {
            // A sentinel loads no data, even if its directory contains a server's files.
            return load::open_sync_replication(&mut self.server);
        }
        load::begin_at_start(&mut self.server);
    }

    /// Called after the replies of a turn were sent: continues loading or writing a snapshot for a slice of time.
    pub fn work_on_files(&mut self) {
        if self.server.shutdown.is_over {
            return;
        }
        let turn_us = self.server.host.mono_us().saturating_sub(self.turn_start_us);
        if self.is_script_parked() {
            // A running snapshot can continue, because old values are preserved before the script changes them. No new
            // snapshot may start, and none may be installed, because it would contain only part of the script's
            // changes.
            return snapshot::slice(&mut PersistenceContext::of(&mut self.server), turn_us);
        }
        load::work(&mut self.server);
        snapshot_queue::settle(&mut self.server);
        snapshot::slice(&mut PersistenceContext::of(&mut self.server), turn_us);
    }

    /// Handles SIGINT or SIGTERM: the next cron shuts down as configured.
    pub fn shut_down_by_signal(&mut self, is_interrupt: bool) {
        let config = &self.server.config;
        let flags = if is_interrupt { config.shutdown_on_sigint } else { config.shutdown_on_sigterm };
        let request = ShutdownRequest {
            nosave: flags.contains(ShutdownFlags::NOSAVE),
            save: flags.contains(ShutdownFlags::SAVE),
            now: flags.contains(ShutdownFlags::NOW),
            force: flags.contains(ShutdownFlags::FORCE),
            failover: flags.contains(ShutdownFlags::FAILOVER),
            failover_by_default: config.cluster_failover_on_shutdown,
            safe: flags.contains(ShutdownFlags::SAFE),
            abort: false,
        };
        if self.server.persistence.loading.as_ref().is_some_and(|loading| !loading.serves()) {
            log::warning("Received shutdown signal during loading, exiting now.");
            full_sync::remove_file(&mut self.server.replication, &mut *self.server.host);
            return self.server.exit(0);
        }
        if shutdown::awaits_first_aof(&self.server, request) {
            log::warning("Writing initial AOF; shutting down when it is complete.");
        }
        self.server.shutdown.signaled = Some(request);
    }

    /// Resumes clients when a pause expires. Clients that must wait for another reason are paused again.
    fn end_pause(&mut self) {
        let server = &mut self.server;
        if !server.follow_pause() {
            return;
        }
        wake::resume_paused(server);
    }

    /// Takes the discarded values, which another thread frees.
    pub fn take_garbage(&mut self) -> Vec<Waste> {
        self.server.keyspace.garbage.take()
    }

    /// Takes the pending actions, which the owner must execute.
    pub fn take_actions(&mut self) -> Vec<Action> {
        std::mem::take(&mut self.server.actions)
    }
}

/// Delivers the events that background work left in the keyspace's queues.
fn settle(server: &mut Server) {
    if !server.keyspace.events.is_quiet() {
        deliver::after_command(server);
    }
}

/// Logs that a client is closed, and why.
fn log_closing(client: &Client, why: &str) {
    log::verbose(&format!("Closing client {}: {why}", client.log_identity()));
}
