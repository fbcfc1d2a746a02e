//! The replicas that would skip the commands of Redis 8.12's data features, or of time series and suggestions.
//! Those commands are refused while a master has such a replica, because it could still be promoted.

use std::collections::BTreeMap;

use russet_data::internal::VERSION_NEWEST;

use super::master::name_of;
use crate::base::log;
use crate::base::time::MonoTime;
use crate::cluster::node::MYSELF;
use crate::prelude::*;
use crate::replication::replicas::Replica;
use crate::resp::CommandError;
use crate::server::{ClientId, Server};

/// Would this replica skip the commands?
pub(crate) fn is_older(server: &Server, replica: &Replica) -> bool {
    replica.lacks_newest_features(server.settings().replica_assumed_rdb_version >= VERSION_NEWEST.into())
}

/// Refuses to synchronize a replica that would reject the snapshot, or lose a part of its data.
///
/// # Errors
/// If the keyspace has a feature that the replica of `client` lacks. Redis and Valkey log the error and try again.
pub fn check_sync(server: &Server, client: ClientId) -> Result<(), CommandError> {
    let (mut features, replica) = (server.keyspace.stored_features(), server.replication.replicas.get(client.0));
    features.retain(|_| replica.is_none_or(|it| is_older(server, it)));
    if replica.is_some_and(|it| it.lacks_new_types()) {
        features.extend(server.keyspace.has_new_types().then_some("time series or suggestions"));
        features.extend(server.keyspace.indexes.catalog().newer_feature(&Default::default()));
    }
    if features.is_empty() {
        return Ok(());
    }
    let reason = format!(
        "the data use features that the replica's version lacks ({}). Upgrade the replica; if it runs Redis 8.12 or \
         later, set replica-assumed-rdb-version 17 on the master",
        features.join(", ")
    );
    log::warning(&format!("Refusing to sync {}: {reason}", name_of(&server.replication, &server.clients, client.0)));
    Err(CommandError::coded(format!("NOMASTERLINK Can't SYNC: {reason}")))
}

/// Updates the lists that the commands consult. A disconnected replica stays listed while it may return: in a cluster
/// until all replicas of the shard are connected, and otherwise for `repl-timeout`.
pub(crate) fn update(server: &mut Server) {
    let listed = std::mem::take(&mut server.keyspace.features().older_replicas);
    server.keyspace.features().older_replicas = relist(server, listed, |replica| is_older(server, replica));
    let listed = std::mem::take(&mut server.keyspace.features().replicas_without_new_types);
    server.keyspace.features().replicas_without_new_types = relist(server, listed, |replica| replica.lacks_new_types());
    // A master cannot refuse the cluster's catalog. Replicas that have skipped a part of it must not stay online.
    if !server.keyspace.features().replicas_without_new_types.is_empty()
        && server.keyspace.indexes.catalog().newer_feature(&Default::default()).is_some()
    {
        let older = server.replication.replicas.attached().filter(|(_, replica)| replica.lacks_new_types());
        for client in Vec::from_iter(older.map(|(client, _)| client)) {
            server.clients.close(&mut server.actions, ClientId(client), false);
        }
    }
}

fn relist(
    server: &Server,
    mut listed: BTreeMap<String, MonoTime>,
    lacks: impl Fn(&Replica) -> bool,
) -> BTreeMap<String, MonoTime> {
    let (now, attached) = (server.now.mono, || server.replication.replicas.attached());
    if server.replication.master.is_some()
        || server.persistence.loading.is_some()
        || listed.is_empty() && !attached().any(|(_, replica)| lacks(replica))
    {
        return BTreeMap::new();
    }
    listed.retain(|_, seen| match &server.cluster {
        Some(cluster) => cluster.nodes().replicas_of(MYSELF).count() > attached().count(),
        None => now.since(*seen) / 1_000_000 < server.config.repl_timeout as u64,
    });
    for (client, replica) in attached() {
        let name = name_of(&server.replication, &server.clients, client);
        match lacks(replica) {
            true => listed.insert(name, now),
            false => listed.remove(&name),
        };
    }
    listed
}
