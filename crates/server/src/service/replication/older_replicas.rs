//! Ensures that no replica receives a write that it would skip, because it lacks the write's `Feature`.
//!
//! These rules apply on every node that has replicas, whether it is a master or forwards its master's stream:
//!
//! | the feature is used by | consequence | function |
//! |---|---|---|
//! | the data, when the replica asks for a sync | the sync is refused | `check_sync` |
//! | the data, when its snapshot is about to begin | the link closes | `disconnect_before_snapshot` |
//! | the log, after the offset that it asks for | it gets a full sync | `check_partial_resync` |
//! | the log, after what it has been sent | it is sent nothing more, and the link closes | `disconnect_before_write` |
//!
//! A master also refuses the commands that would cost it a replica in this way. `update` lists the replicas for that
//! purpose; the rules above do not depend on the list.
//!
//! A `Lockout` records a refused sync for INFO.

use super::master::name_of;
use crate::base::{MonoTime, ReplOffset, log};
use crate::cluster::MYSELF;
use crate::keyspace::Keyspace;
use crate::replication::replicas::Replica;
use crate::replication::{Feature, FeatureSet, Replication};
use crate::resp::CommandError;
use crate::search::catalog::Catalog;
use crate::service::replication::DISCARD_OUTPUT;
use crate::state::older_replicas::{Lockout, OlderReplica};
use crate::state::{ClientFlags, ClientId, Server};

/// Refuses to synchronize a replica that would reject the snapshot, or lose a part of its data.
///
/// # Errors
/// If the keyspace has a feature that the replica of `client` lacks. Redis and Valkey log the error and try again.
pub fn check_sync(server: &mut Server, client: ClientId) -> Result<(), CommandError> {
    let now = server.now.mono;
    let assumed_rdb_version = server.config.replica_assumed_rdb_version;
    let replica = server.replication.replicas.of(client.0, now);
    // There is no assessment for a client that only reads the stream, and does not apply it.
    let Some(missing) = replica.assess_features(assumed_rdb_version) else { return Ok(()) };
    let port = replica.port;
    let ip = server.replica_ip(client).to_owned();
    let features = missing.intersection(stored_features(&server.keyspace));
    if features.is_empty() {
        server.replication_state.older_replicas.forget_lockout(&ip, port);
        return Ok(());
    }
    server.replication_state.older_replicas.record_lockout(Lockout { ip, port, features, refused_at: now });
    let descriptions: Vec<&str> = features.iter().map(|feature| describe_stored(&server.keyspace, feature)).collect();
    let reason = format!(
        "the data use features that the replica's version lacks ({}). Upgrade the replica; if it runs Redis 8.12 or \
         later, set replica-assumed-rdb-version 17 on the master",
        descriptions.join(", ")
    );
    log::warning(&format!("Refusing to sync {}: {reason}", name_of(&server.replication, &server.clients, client.0)));
    Err(CommandError::coded(format!("NOMASTERLINK Can't SYNC: {reason}")))
}

/// Records the features that `client` lacks, once its request for a sync is accepted.
pub(super) fn admit(server: &mut Server, client: u64) {
    let assumed_rdb_version = server.config.replica_assumed_rdb_version;
    let replica = server.replication.replicas.of(client, server.now.mono);
    replica.set_missing_features(replica.assess_features(assumed_rdb_version));
    update(server);
}

/// Checks that the admitted replica of `client` can apply the whole log after `offset`.
///
/// # Errors
/// The reason why a full sync is needed, as a log message.
pub(super) fn check_partial_resync(replication: &Replication, client: u64, offset: ReplOffset) -> Result<(), String> {
    let missing = replication.replicas.get(client).and_then(Replica::missing_features).unwrap_or_default();
    let features = missing.intersection(replication.log.features_after(offset));
    if features.is_empty() {
        return Ok(());
    }
    Err(format!(
        "Partial resynchronization not accepted: the backlog uses features that the replica's version lacks ({features})"
    ))
}

/// Disconnects the replicas that would skip a write which they have not been sent yet.
pub(super) fn disconnect_before_write(server: &mut Server) {
    let mut affected = Vec::new();
    for (client, replica) in server.replication.replicas.iter() {
        let features = replica.blocking_features(&server.replication.log);
        if !features.is_empty() {
            affected.push(Conflict { client: ClientId(client), features });
        }
    }
    disconnect(server, &affected, "the replication stream");
}

/// Disconnects the replicas that wait for a snapshot, if the data have gained a feature that they lack since they asked
/// for it. Returns whether there is such a replica.
pub(super) fn disconnect_before_snapshot(server: &mut Server) -> bool {
    let stored = stored_features(&server.keyspace);
    let mut affected = Vec::new();
    for (client, replica) in server.replication.replicas.iter() {
        let Some(missing) = replica.missing_features() else { continue };
        // A replica has no offset in the stream until its snapshot begins.
        let awaits_snapshot = replica.lacks_from().is_none();
        let features = missing.intersection(stored);
        if awaits_snapshot && !features.is_empty() {
            affected.push(Conflict { client: ClientId(client), features });
        }
    }
    disconnect(server, &affected, "the snapshot");
    !affected.is_empty()
}

/// A replica, and the features that it needs but lacks.
struct Conflict {
    client: ClientId,
    features: FeatureSet,
}

/// Closes the connections of these replicas, and logs each once. `source` names the data that use the features.
fn disconnect(server: &mut Server, conflicts: &[Conflict], source: &str) {
    for &Conflict { client, features } in conflicts {
        let is_open = server.clients.get(client).is_some_and(|client| !client.flags.has(ClientFlags::CLOSING));
        if is_open {
            let name = name_of(&server.replication, &server.clients, client.0);
            let advice = features.iter().find_map(Feature::advice_for_redis);
            let advice = advice.map(|advice| format!("; {advice}")).unwrap_or_default();
            log::warning(&format!(
                "Disconnecting replica {name}: {source} uses features that its version lacks ({features}). Upgrade the \
                 replica{advice}"
            ));
        }
        server.close_client(client, DISCARD_OUTPUT);
    }
}

/// Follows a change of `replica-assumed-rdb-version`, and updates the lists that commands and INFO consult.
pub(super) fn update(server: &mut Server) {
    let assumed_rdb_version = server.config.replica_assumed_rdb_version;
    for (_, replica) in server.replication.replicas.iter_mut() {
        let is_admitted = replica.missing_features().is_some();
        if is_admitted {
            replica.set_missing_features(replica.assess_features(assumed_rdb_version));
        }
    }
    let mut lockouts = std::mem::take(&mut server.replication_state.older_replicas.lockouts);
    lockouts.retain(|lockout| is_within_repl_timeout(server, lockout.refused_at));
    server.replication_state.older_replicas.lockouts = lockouts;
    update_known(server);
}

/// Lists the replicas for whose sake commands are refused.
fn update_known(server: &mut Server) {
    // Replayed writes are never refused.
    if server.replication.master.is_some() || server.persistence.loading.is_some() {
        server.replication_state.older_replicas.known.clear();
        return;
    }
    let mut known = std::mem::take(&mut server.replication_state.older_replicas.known);
    // This may drop connected replicas too, but the loop adds them again.
    known.retain(|_, replica| may_return(server, replica));
    let replicas = &server.replication.replicas;
    for (client, replica) in replicas.iter() {
        let Some(missing) = replica.missing_features() else { continue };
        let address = name_of(&server.replication, &server.clients, client);
        // A later connection from the address of a disconnected replica is that replica, which may have been upgraded.
        // Connections that are open at the same time count separately, even if they share an address.
        known.retain(|&other_client, other| {
            let is_disconnected = replicas.get(other_client).is_none();
            let has_returned = is_disconnected && other_client < client && other.address == address;
            !has_returned
        });
        if missing.is_empty() {
            known.remove(&client);
        } else {
            known.insert(client, OlderReplica { address, missing, last_connected: server.now.mono });
        }
    }
    server.replication_state.older_replicas.known = known;
}

/// Is a disconnected replica still expected? In a cluster it is until all replicas of the shard are connected, and
/// otherwise for `repl-timeout`.
fn may_return(server: &Server, replica: &OlderReplica) -> bool {
    let Some(cluster) = &server.cluster else { return is_within_repl_timeout(server, replica.last_connected) };
    let admitted = server.replication.replicas.iter().filter(|(_, replica)| replica.missing_features().is_some());
    cluster.nodes().replicas_of(MYSELF).count() > admitted.count()
}

fn is_within_repl_timeout(server: &Server, then: MonoTime) -> bool {
    let elapsed_seconds = server.now.mono.since(then) / 1_000_000;
    elapsed_seconds < server.config.repl_timeout as u64
}

/// The features that a replica needs in order to load a snapshot of the keyspace. `VectorOptions` is never among them,
/// because Redis loads such a field as plain HNSW. Nor are the features that every Russet has:
/// the replica itself rejects an RDB version that it cannot read, and a snapshot for Valkey omits vector sets.
fn stored_features(keyspace: &Keyspace) -> FeatureSet {
    let mut features = FeatureSet::EMPTY;
    if keyspace.has_expiring_members() {
        features.insert(Feature::MemberExpiry);
    }
    if keyspace.has_blessed_keys() {
        features.insert(Feature::BlessedKeys);
    }
    if keyspace.has_sized_cells() {
        features.insert(Feature::CountMinCellSize);
    }
    if keyspace.has_series_or_suggestions() {
        features.insert(Feature::TimeSeriesOrSuggestions);
    }
    if keyspace.has_bitmaps() {
        features.insert(Feature::Bitmaps);
    }
    if keyspace.has_path_hashes() {
        features.insert(Feature::PathHashes);
    }
    if search_extension(keyspace).is_some() {
        features.insert(Feature::SearchExtensions);
    }
    features
}

/// How the refusal of a sync refers to a stored feature.
fn describe_stored(keyspace: &Keyspace, feature: Feature) -> &'static str {
    match feature {
        Feature::TimeSeriesOrSuggestions => "time series or suggestions",
        Feature::SearchExtensions => search_extension(keyspace).unwrap_or(feature.name()),
        _ => feature.name(),
    }
}

/// Names one of the `SearchExtensions` that the catalog uses, if there is any.
fn search_extension(keyspace: &Keyspace) -> Option<&'static str> {
    keyspace.indexes.catalog().newer_feature(&Catalog::default())
}
