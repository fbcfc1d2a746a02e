//! The part of the server that atomic slot migration works on.

use crate::base::host::Host;
use crate::base::rng::Rng;
use crate::base::time::Now;
use crate::cluster::Cluster;
use crate::config::Config;
use crate::keyspace::Keyspace;
use crate::replication::Replication;
use crate::server::slot_migration::SlotMoves;
use crate::server::{Action, Clients, Propagation, Server};

/// The state for imports and exports of slots. Functions that take it cannot execute commands or change
/// the in-sync set.
pub struct MigrationContext<'a> {
    pub(super) slot_moves: &'a mut SlotMoves,
    pub(super) keyspace: &'a mut Keyspace,
    pub(super) cluster: Option<&'a mut Cluster>,
    pub(super) propagation: &'a mut Propagation,
    pub(super) clients: &'a mut Clients,
    pub(super) actions: &'a mut Vec<Action>,
    pub(super) rng: &'a mut Rng,
    pub(super) replication: &'a mut Replication,
    pub(super) host: &'a dyn Host,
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
            host: &*server.host,
            config: &server.config,
            now: server.now,
        }
    }
}
