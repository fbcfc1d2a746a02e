//! The subset of the server's state that atomic slot migration uses.

use crate::base::{Host, Now, Rng};
use crate::cluster::Cluster;
use crate::config::Config;
use crate::keyspace::Keyspace;
use crate::replication::Replication;
use crate::scripting::Libraries;
use crate::state::client::output::{self, OutputContext};
use crate::state::memory::Memory;
use crate::state::slot_migration::SlotMigrations;
use crate::state::{Action, ClientId, ClientIndex, Clients, Propagation, Server, Stats};

/// The state for imports and exports of slots. Functions that take it cannot execute commands or change
/// the in-sync set.
pub struct MigrationContext<'a> {
    pub(super) slot_moves: &'a mut SlotMigrations,
    pub(super) keyspace: &'a mut Keyspace,
    pub(super) cluster: Option<&'a mut Cluster>,
    pub(super) propagation: &'a mut Propagation,
    pub(super) clients: &'a mut Clients,
    pub(super) actions: &'a mut Vec<Action>,
    pub(super) rng: &'a mut Rng,
    pub(super) replication: &'a mut Replication,
    pub(super) host: &'a mut dyn Host,
    pending_writes: &'a mut Vec<ClientIndex>,
    stats: &'a mut Stats,
    memory: &'a Memory,
    pub(super) libraries: &'a Libraries,
    pub(super) config: &'a Config,
    pub(super) now: Now,
}

impl MigrationContext<'_> {
    /// Borrows the context's fields.
    #[inline]
    pub fn of(server: &mut Server) -> MigrationContext<'_> {
        MigrationContext {
            slot_moves: &mut server.slot_moves,
            keyspace: &mut server.keyspace,
            cluster: server.cluster.as_deref_mut(),
            propagation: &mut server.propagation,
            clients: &mut server.clients,
            actions: &mut server.actions,
            rng: &mut server.rng,
            replication: &mut server.replication,
            host: &mut *server.host,
            pending_writes: &mut server.pending_writes,
            stats: &mut server.stats,
            memory: &server.memory,
            libraries: &server.scripting.libraries,
            config: &server.config,
            now: server.now,
        }
    }

    /// Schedules a client's queued output for this turn's write step, and enforces its output buffer limit.
    pub(super) fn note_output(&mut self, id: ClientId) {
        let MigrationContext { clients, pending_writes, actions, stats, memory, config, now, .. } = self;
        if let Some(index) = clients.index_of(id) {
            output::schedule(
                &mut OutputContext { clients, pending_writes, actions, stats, memory, config, now },
                index,
            );
        }
    }
}
