//! The subset of the server's state that synchronous replication uses.

use crate::base::{Host, Now, Rng};
use crate::cluster::Cluster;
use crate::config::Config;
use crate::persistence::{Persistence, Reserves};
use crate::replication::Replication;
use crate::sentinel::Sentinel;
use crate::state::sync_replication::SyncReplication;
use crate::state::{Clients, DebugSwitches, Identity, Propagation, Server, ShutdownWait};

/// The state for voting and for maintaining the in-sync set. Functions that take it cannot change keys, clients or the AOF.
pub struct SyncContext<'a> {
    pub(super) sync_replication: &'a mut Option<Box<SyncReplication>>,
    pub(super) cluster: Option<&'a mut Cluster>,
    pub(super) sentinel: Option<&'a mut Sentinel>,
    pub(super) host: &'a mut dyn Host,
    pub(super) rng: &'a mut Rng,
    pub(super) replication: &'a mut Replication,
    pub(super) persistence: &'a Persistence,
    pub(super) reserves: &'a Reserves,
    pub(super) propagation: &'a Propagation,
    pub(super) clients: &'a Clients,
    pub(super) config: &'a Config,
    pub(super) identity: &'a Identity,
    pub(super) debug: &'a DebugSwitches,
    pub(super) shutdown_wait: &'a Option<ShutdownWait>,
    pub(super) now: Now,
}

impl SyncContext<'_> {
    /// Borrows the context's fields.
    #[inline]
    pub fn of(server: &mut Server) -> SyncContext<'_> {
        SyncContext {
            sync_replication: &mut server.sync_replication,
            cluster: server.cluster.as_deref_mut(),
            sentinel: server.sentinel.as_deref_mut(),
            host: &mut *server.host,
            rng: &mut server.rng,
            replication: &mut server.replication,
            persistence: &server.persistence,
            reserves: &server.persistence.reserves,
            propagation: &server.propagation,
            clients: &server.clients,
            config: &server.config,
            identity: &server.identity,
            debug: &server.debug,
            shutdown_wait: &server.shutdown.wait,
            now: server.now,
        }
    }

    /// Does this node's shard have an in-sync set?
    pub(super) fn has_in_sync_set(&self) -> bool {
        self.sync_replication.as_deref().is_some_and(SyncReplication::has_in_sync_set)
    }
}
