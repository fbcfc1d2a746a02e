//! The subset of the server's state that replication uses.

use crate::base::{Host, Now};
use crate::cluster::Cluster;
use crate::config::Config;
use crate::keyspace::Keyspace;
use crate::persistence::Persistence;
use crate::replication::{Replication, Sharing};
use crate::state::metrics::master_link_stats::MasterLinkStats;
use crate::state::sync_replication::SyncReplication;
use crate::state::{Action, ClientIndex, Clients, DebugSwitches, Identity, Propagation, Server, Stats};

/// The state for serving replicas and following a master. Functions that take it cannot execute commands or
/// change the in-sync set.
pub struct ReplicationContext<'a> {
    pub(super) replication: &'a mut Replication,
    pub(super) sharing: &'a mut Option<Sharing>,
    pub(super) link_stats: &'a mut MasterLinkStats,
    pub(super) clients: &'a mut Clients,
    pub(super) pending_writes: &'a mut Vec<ClientIndex>,
    pub(super) actions: &'a mut Vec<Action>,
    pub(super) keyspace: &'a mut Keyspace,
    pub(super) persistence: &'a mut Persistence,
    pub(super) cluster: Option<&'a mut Cluster>,
    pub(super) propagation: &'a Propagation,
    pub(super) stats: &'a mut Stats,
    pub(super) host: &'a mut dyn Host,
    pub(super) sync_replication: Option<&'a SyncReplication>,
    pub(super) config: &'a Config,
    pub(super) identity: &'a Identity,
    pub(super) debug: &'a DebugSwitches,
    pub(super) now: Now,
}

impl ReplicationContext<'_> {
    /// Borrows the context's fields.
    #[inline]
    pub fn of(server: &mut Server) -> ReplicationContext<'_> {
        ReplicationContext {
            replication: &mut server.replication,
            sharing: &mut server.replication_state.sharing,
            link_stats: &mut server.replication_state.link_stats,
            clients: &mut server.clients,
            pending_writes: &mut server.pending_writes,
            actions: &mut server.actions,
            keyspace: &mut server.keyspace,
            persistence: &mut server.persistence,
            cluster: server.cluster.as_deref_mut(),
            propagation: &server.propagation,
            stats: &mut server.stats,
            host: &mut *server.host,
            sync_replication: server.sync_replication.as_deref(),
            config: &server.config,
            identity: &server.identity,
            debug: &server.debug,
            now: server.now,
        }
    }
}
