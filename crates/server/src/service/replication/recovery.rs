//! Recovery: a master temporarily replicates from a member of its in-sync set to get its data back.
//! `sync_replication::recovery` decides when.

use crate::base::{MonoTime, ReplOffset, log};
use crate::replication::master_link::Phase;
use crate::service::sync_replication::SyncContext;
use crate::state::Server;

use super::replica;
use crate::service::slot_migration::{MigrationContext, import};
use crate::service::sync_replication;

/// The delay after a recovery copy before another one may start. During this time the source can become the master's
/// sponsor, and the operator's commands are accepted.
const RETRY_US: u64 = 5_000_000;

/// Replicates from the member at `host` and `port`, until this node has its data up to `offset`.
pub(crate) fn begin_copy(server: &mut Server, host: &str, port: u16, offset: ReplOffset) {
    log::warning(&format!(
        "This master may lack acknowledged writes, and no member of the in-sync set can be promoted. Copying the data of \
         member {host}:{port}"
    ));
    replica::follow(server, host, port);
    if let Some(source) = &mut server.replication.master {
        source.recovers_until = Some(offset);
    }
    replica::connect_if_due(server);
}

/// Stops the recovery copy once it has completed or failed. Called after each step of synchronous replication. In both
/// cases this server becomes a master again, and resolves the slot imports that it has copied.
pub(crate) fn step(server: &mut Server, now: MonoTime) {
    if !server.is_recovering() {
        return;
    }
    let Some(source) = server.replication.master.as_deref() else { return };
    let has_reached_end = source.recovers_until.is_none_or(|end| server.replication.offset() >= end);
    let is_complete = source.is_up() && has_reached_end;
    let timeout_us = sync_replication::master::request_timeout_us(&server.config);
    let address = format!("{}:{}", source.host, source.port);
    let is_disconnected = source.phase == Phase::Connect;
    if is_complete {
        log::notice(&format!("Copied the data of member {address}"));
    } else if is_disconnected || source.is_silent(now, timeout_us) {
        log::warning(&format!(
            "Cannot copy the data of member {address}: the link has closed or is silent; retrying later"
        ));
    } else {
        return;
    }
    replica::promote(server);
    if let Some(sync) = server.sync_replication.as_deref_mut() {
        sync.timers.copy_at = now.plus_us(RETRY_US);
        // After a failed copy, a blocked master reports itself as down, and names this address in the reason.
        sync.failed_source = if is_complete { None } else { Some(address) };
    }
    // Leave the in-sync set, because the state file's proof of completeness covers only the data from before the copy.
    sync_replication::replica::leave_set(&mut SyncContext::of(server));
    import::settle_imports(&mut MigrationContext::of(server));
}
