//! The subset of the server's state that tasks use.

use crate::acl::Acl;
use crate::base::{Host, Now};
use crate::cluster::Cluster;
use crate::config::Config;
use crate::keyspace::Keyspace;
use crate::persistence::Persistence;
use crate::state::migrate::Migrations;
use crate::state::older_replicas::OlderReplicas;
use crate::state::search::Search;
use crate::state::{Action, CommandTable, Propagation, Server};

/// The state for index definitions, cursors and calls to other shards. Functions that take it cannot access `Clients`.
pub struct SearchContext<'a> {
    pub(in crate::service) search: &'a mut Search,
    pub(in crate::service) keyspace: &'a mut Keyspace,
    pub(in crate::service) propagation: &'a mut Propagation,
    pub(in crate::service) actions: &'a mut Vec<Action>,
    pub(crate) cluster: Option<&'a Cluster>,
    pub(in crate::service) persistence: &'a Persistence,
    pub(in crate::service) acl: &'a Acl,
    pub(in crate::service) commands: &'a CommandTable,
    pub(in crate::service) migrations: &'a Migrations,
    pub(in crate::service) older_replicas: &'a OlderReplicas,
    pub(in crate::service) host: &'a dyn Host,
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
            older_replicas: &server.replication_state.older_replicas,
            host: &*server.host,
            config: &server.config,
            now: server.now,
        }
    }
}
