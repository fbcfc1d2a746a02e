//! The subset of the server's state that search tasks use.

use crate::acl::Acl;
use crate::base::host::Host;
use crate::base::time::Now;
use crate::cluster::Cluster;
use crate::config::Config;
use crate::keyspace::Keyspace;
use crate::persistence::Persistence;
use crate::server::migrate::Migrations;
use crate::server::older_replicas::OlderReplicas;
use crate::server::search::Search;
use crate::server::{Action, CommandTable, Propagation, Server};

/// The state for index definitions, cursors and calls to other shards. Functions that take it cannot access `Clients`.
pub struct SearchContext<'a> {
    pub(super) search: &'a mut Search,
    pub(super) keyspace: &'a mut Keyspace,
    pub(super) propagation: &'a mut Propagation,
    pub(super) actions: &'a mut Vec<Action>,
    pub(crate) cluster: Option<&'a Cluster>,
    pub(super) persistence: &'a Persistence,
    pub(super) acl: &'a Acl,
    pub(super) commands: &'a CommandTable,
    pub(super) migrations: &'a Migrations,
    pub(super) older_replicas: &'a OlderReplicas,
    pub(super) host: &'a dyn Host,
    pub(crate) config: &'a Config,
    pub(crate) now: Now,
}

impl SearchContext<'_> {
    /// Borrows the context's fields.
    #[inline]
    pub fn of(server: &mut Server) -> SearchContext<'_> {
        SearchContext {
            search: &mut server.search,
            keyspace: &mut server.keyspace,
            propagation: &mut server.propagation,
            actions: &mut server.actions,
            cluster: server.cluster.as_deref(),
            persistence: &server.persistence,
            acl: &server.acl,
            commands: &server.commands,
            migrations: &server.migrations,
            older_replicas: &server.metrics.ext.older_replicas,
            host: &*server.host,
            config: &server.config,
            now: server.now,
        }
    }
}
