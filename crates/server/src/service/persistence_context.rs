//! The subset of the server's state that the AOF and snapshots use.

use crate::base::{Host, Now};
use crate::config::Config;
use crate::keyspace::Keyspace;
use crate::persistence::Persistence;
use crate::replication::Sharing;
use crate::state::memory::Memory;
use crate::state::{Identity, Propagation, Server};

/// The state for writing data files. Functions that take it cannot change clients, replicas or the cluster.
pub struct PersistenceContext<'a> {
    pub(super) persistence: &'a mut Persistence,
    pub(super) keyspace: &'a mut Keyspace,
    pub(super) propagation: &'a mut Propagation,
    pub(super) host: &'a mut dyn Host,
    pub(super) memory: &'a Memory,
    pub(super) sharing: &'a Option<Sharing>,
    pub(super) config: &'a Config,
    pub(super) identity: &'a Identity,
    pub(super) now: Now,
}

impl PersistenceContext<'_> {
    /// Borrows the context's fields.
    #[inline]
    pub fn of(server: &mut Server) -> PersistenceContext<'_> {
        PersistenceContext {
            persistence: &mut server.persistence,
            keyspace: &mut server.keyspace,
            propagation: &mut server.propagation,
            host: &mut *server.host,
            memory: &server.memory,
            sharing: &server.replication_state.sharing,
            config: &server.config,
            identity: &server.identity,
            now: server.now,
        }
    }
}
