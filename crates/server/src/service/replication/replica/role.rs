//! Changes of role: following a master, promotion, and the replication history restored at startup.

use crate::base::{ReplOffset, log};
use crate::dispatch::redirect::Refusal;
use crate::keyspace::{DbIndex, Keyspace};
use crate::persistence::rdb::LoadReport;
use crate::replication::log::Log;
use crate::replication::master_link::{Master, parse_offset};
use crate::service::replication::{ReplicationContext, full_sync, master, stale_master};
use crate::service::slot_migration::{MigrationContext, import};
use crate::service::sync_replication::SyncContext;
use crate::service::{aof, disk_stall, history, sync_replication};
use crate::state::Server;
use crate::state::client::wake::unblock_client;

use super::handshake::needs_repair;
use super::link::{close_links, disconnect, forget_client};

/// The error for clients that are blocked on keys when the server becomes a replica.
const UNBLOCKED: &str = "UNBLOCKED force unblock from blocking operation, instance state changed (master -> replica?)";

/// Makes this server a replica of another. The next cron connects to it.
pub fn follow(server: &mut Server, host: &str, port: u16) {
    // Flush the pending writes to the log, because they belong to the history that PSYNC asks the master to resume.
    aof::write_now(server);
    debug_assert_eq!(server.propagation.offset(), server.propagation.ended_at(), "no epoch spans a change of master");
    if server.replication.master.is_none() {
        disk_stall::handle_demotion(server);
        stale_master::handle_demotion(server);
        end_waits(server, host, port);
        log::notice("Before turning into a replica, using my own master parameters to synthesize a cached master.");
    }
    // Keep the stream's selected database, because the master does not send another SELECT after a partial resync. A
    // server that started as a master has `restored_db` from its data files.
    let db = server.stream_db().map(|db| db.0).or(server.replication.restored_db).unwrap_or(0);
    leave_master(server);
    let mut master = Master::new(host.to_owned(), port, server.now.mono);
    master.db = db;
    server.replication.master = Some(Box::new(master));
    let is_replica = true;
    server.host.set_replica(is_replica, &server.config);
    // The first call abandons the former role in the in-sync set, and closes the clients that await a commit.
    sync_replication::update_write_restrictions(server);
    server.update_write_restrictions();
    // Recompute whether writes are propagated and replies are held.
    aof::follow(server);
}

/// Unblocks the clients of a master that becomes a replica. In a cluster, `redirect` replies to those blocked on keys.
fn end_waits(server: &mut Server, host: &str, port: u16) {
    // This node may be demoted because its last slot was transferred. A SETSLOT that waits for that transfer must get
    // its OK before the loop below fails it.
    sync_replication::open_slots::step(server, server.now.mono);
    let redirect = Refusal::to_master(host, port).error().to_string();
    for id in server.clients.ids() {
        let Some(client) = server.clients.get(id) else { continue };
        let Some(block) = client.blocked.as_ref().map(|blocked| &blocked.block) else { continue };
        let awaits_keys = !block.keys.is_empty();
        let has_executed = block.timeout_reply.is_afterwards();
        let gets_cluster_redirect = awaits_keys && server.cluster.is_some();
        let is_in_shutdown_command = client.awaits_exit();
        // These clients get their reply elsewhere: when the wait after their command ends, when the shutdown fails, or
        // from the cluster's redirection.
        if has_executed || is_in_shutdown_command || gets_cluster_redirect {
            continue;
        }
        let error = if awaits_keys && client.capa_redirect { &redirect } else { UNBLOCKED };
        unblock_client(server, id, Some(error));
    }
}

/// Follows the same master at a new address. If the master has lost its data, the replica refuses to sync there too.
pub fn follow_moved(server: &mut Server, host: &str, port: u16) {
    // `is_trusted_with_data` means that this replica's data came from the master. Only then does the replica refuse a
    // master that has become empty. `follow` clears the flag, so it is restored afterwards.
    let has_data_from_master = server.replication.master.as_ref().is_some_and(|master| master.is_trusted_with_data);
    follow(server, host, port);
    if let Some(master) = &mut server.replication.master {
        master.is_trusted_with_data = has_data_from_master;
    }
}

/// Follows the configured master. Called at startup, before any data are loaded.
pub(crate) fn follow_configured(server: &mut Server) {
    // Delete the temporary snapshot files of killed processes.
    full_sync::remove_leftovers(&mut ReplicationContext::of(server));
    let host = server.config.replicaof.host.display().into_owned();
    let port = server.config.replicaof.port;
    if !host.is_empty() {
        follow(server, &host, port);
    }
    // The loaded data belong to no history that a master knows, unless the file records a replication ID.
    server.replication.has_history = !server.is_replica();
}

/// Restores the replication history recorded in an RDB file. A replica resumes at its offset; a master continues under
/// a new replication ID, so that its replicas need no full sync.
pub(crate) fn restore_history(server: &mut Server, report: &LoadReport) {
    let offset = recorded_offset(report);
    let replid = aux_field(report, b"repl-id").filter(|replid| replid.len() == 40);
    let (Some(replid), Some(offset)) = (replid, offset) else { return };
    let has_log_already = server.replication.is_active;
    if has_log_already {
        return;
    }
    let db = stream_db(&server.keyspace, report);
    server.replication.replid = replid;
    server.replication.log = Log::at(offset);
    server.replication.is_active = true;
    server.replication.has_history = true;
    match &mut server.replication.master {
        Some(master) => {
            master.db = db;
            // The loaded data count as this master's, so the replica refuses to sync if the master has become empty.
            master.is_trusted_with_data = true;
        }
        None => {
            server.replication.restored_db = Some(db);
            server.replication.shift_replid(&mut server.rng);
            server.replication.alone_since = Some(server.now.mono);
            // Recompute whether writes are propagated and replies are held.
            aof::follow(server);
            // Map the offsets of locally propagated writes to those of the replication stream.
            history::align(&mut server.replication, &server.propagation);
        }
    }
}

/// The replication offset that a loaded file records.
pub(crate) fn recorded_offset(report: &LoadReport) -> Option<ReplOffset> {
    parse_offset(&aux_field(report, b"repl-offset")?)
}

pub(crate) fn aux_field(report: &LoadReport, name: &[u8]) -> Option<String> {
    let found = report.aux.iter().find(|(field, _)| field == name);
    found.map(|(_, value)| String::from_utf8_lossy(value).into_owned())
}

/// The database that the stream had selected when the file was saved, or 0 if this server has no such database.
pub(super) fn stream_db(keyspace: &Keyspace, report: &LoadReport) -> u16 {
    let number = aux_field(report, b"repl-stream-db").and_then(|db| db.parse().ok());
    number.and_then(|number| keyspace.index_of(number)).map_or(0, |db| db.0)
}

/// Makes this server a master. Its history continues under a new replication ID.
pub fn promote(server: &mut Server) {
    if !server.is_replica() {
        return;
    }
    // Flush the propagated commands while this server is still a replica. They are in the replication log already, and
    // a master would append them again.
    aof::write_now(server);
    debug_assert_eq!(server.propagation.offset(), server.propagation.ended_at(), "no epoch spans a promotion");
    server.replication.restored_db = None;
    leave_master(server);
    let is_replica = false;
    server.host.set_replica(is_replica, &server.config);
    let has_intact_history =
        server.replication.has_history && !needs_repair(server.sync_replication.as_deref(), &server.replication);
    server.replication.has_history = true;
    if has_intact_history {
        server.replication.shift_replid(&mut server.rng);
    } else {
        // The data may be only part of the master's, so no replica may resume from this history.
        server.replication.log = Log::at(server.replication.log.end());
        server.replication.new_replid(&mut server.rng);
    }
    // The data set is complete by definition: this server is the master of its history.
    server.replication.is_incomplete = false;
    // Keep appending to the log, until no replica has been connected for `repl-backlog-ttl`.
    server.replication.is_active = true;
    server.replication.alone_since = Some(server.now.mono);
    log::notice(&format!(
        "Setting secondary replication ID to {}, valid up to offset: {}. New replication ID is {}",
        server.replication.replid2, server.replication.second_repl_offset, server.replication.replid
    ));
    // Disconnect the replicas, so that they reconnect and learn the new replication ID.
    master::disconnect_all(&mut ReplicationContext::of(server));
    server.propagation.forget_selected();
    // Recompute whether writes are propagated and replies are held.
    aof::follow(server);
    // Map the offsets of locally propagated writes to those of the replication stream.
    history::align(&mut server.replication, &server.propagation);
    server.replication.has_failed_command = false;
    sync_replication::update_write_restrictions(server);
    server.update_write_restrictions();
    // Apply `appendonly` again, because an unfinished full sync may have turned the AOF off.
    aof::follow_directive(server);
}

/// Turns a replica that leaves its shard into an empty master. Its keys are also deleted from the AOF, and a partial
/// resync from its offset is no longer allowed.
pub fn drop_copy(server: &mut Server) {
    disconnect(server);
    import::forget_replicated(&mut MigrationContext::of(server));
    let all_databases = None;
    let is_lazy = true;
    let deleted_keys = server.keyspace.flush(all_databases, is_lazy);
    server.keyspace.dirty += deleted_keys as u64;
    server.replication.has_history = false;
    sync_replication::replica::discard_copy(&mut SyncContext::of(server));
    promote(server);
    // Propagate FLUSHALL instead of the command that is being executed.
    server.propagation.instead(DbIndex(0), &[b"FLUSHALL"]);
}

/// Aborts any full sync, closes the links, and forgets the master.
fn leave_master(server: &mut Server) {
    // The list of locally written keys with a TTL is obsolete: a master expires them like any other key, and data
    // loaded from another master does not contain them.
    server.replication.own_expiring.clear();
    forget_client(&mut server.replication, &mut server.clients);
    full_sync::abandon(server);
    close_links(&mut server.replication, &mut server.actions);
    if let Some(master) = server.replication.master.take() {
        server.replication_state.link_stats.handle_master_left(&master, server.now.mono);
    }
}
