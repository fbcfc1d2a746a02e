//! Prevents keys from reaching nodes that would assign them to different slots. Nodes with different values of
//! `cluster-pinned-databases` may exchange data only while the databases in which they differ are empty. This allows
//! changing the value with a rolling restart.

use crate::base::{PinnedDatabases, PropagationOffset, ReplOffset, log};
use crate::keyspace::{DbIndex, Keyspace};
use crate::replication::replicas::Replica;
use crate::state::{ClientId, Server};

/// Checks the keys that were loaded from files with the setting `recorded`.
///
/// # Errors
/// If keys have changed their slots. The node would delete those that belong to other masters.
pub(super) fn check_loaded(keyspace: &Keyspace, recorded: PinnedDatabases) -> Result<(), String> {
    let Some(db) = keyspace.conflicting_database(recorded) else { return Ok(()) };
    Err(format!(
        "Database {} has keys that were written with cluster-pinned-databases \"{recorded}\", but this node has \
         \"{}\". Restore the previous setting; it can change only for an empty database",
        db.0,
        keyspace.pinned_databases()
    ))
}

/// Checks that a replica may receive this node's keys. `replica` is `None` if the client has sent no REPLCONF.
///
/// # Errors
/// If the replica would assign keys to different slots. A client that only fetches a snapshot is always accepted.
/// Replicas recognize this refusal by the directive's name in the error text.
pub fn check_replica(keyspace: &Keyspace, replica: Option<&Replica>) -> Result<(), String> {
    let declared = replica.map(|replica| replica.pinned).unwrap_or_default();
    match keyspace.conflicting_database(declared) {
        Some(db) if !replica.is_some_and(|replica| replica.rdb_only) => Err(format!(
            "database {} has keys, and cluster-pinned-databases is \"{}\" on the master but \"{declared}\" on \
             the replica",
            db.0,
            keyspace.pinned_databases()
        )),
        _ => Ok(()),
    }
}

/// Whether this client may resume the stream from `offset`. It may not if the stream since then has writes to a
/// database for which its `cluster-pinned-databases` differs, even if that database is empty again. A replica that
/// lacks the database would apply the writes to another one.
pub fn may_resume(server: &Server, client: ClientId, offset: ReplOffset) -> bool {
    let declared = server.replication.replicas.get(client.0).map(|replica| replica.pinned).unwrap_or_default();
    last_conflicting_select(server, declared).is_none_or(|at| server.replication.offset_of(at) < offset)
}

/// Logs and returns the replicas to disconnect, because they must not receive the writes since `start`.
pub(super) fn conflicting_replicas(server: &Server, start: PropagationOffset) -> Vec<ClientId> {
    let conflicts = |replica: &Replica| {
        last_conflicting_select(server, replica.pinned) >= Some(start)
            || server.keyspace.conflicting_database(replica.pinned).is_some()
    };
    let refused = server.replication.replicas.attached().filter(|(_, replica)| !replica.rdb_only && conflicts(replica));
    let mut clients = Vec::new();
    for (client, declared) in refused.map(|(client, replica)| (ClientId(client), replica.pinned)) {
        log::warning(&format!(
            "Disconnecting replica {}: its cluster-pinned-databases is \"{declared}\" instead of \"{}\", and such a \
             database is in use",
            server.replica_ip(client),
            server.keyspace.pinned_databases()
        ));
        clients.push(client);
    }
    clients
}

fn last_conflicting_select(server: &Server, declared: PinnedDatabases) -> Option<PropagationOffset> {
    let disputed = server.keyspace.pinned_databases().symmetric_difference(declared);
    disputed.iter().filter_map(|db| server.propagation.selected_at(DbIndex(db))).max()
}
