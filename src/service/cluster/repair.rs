//! Protects a slot while `redis-cli --cluster fix` repairs an interrupted key-by-key migration.
//!
//! That tool makes one master the sole owner, by DELSLOTS and ADDSLOTS, and only then moves the other master's keys to it.
//! In between, a client would find such a key missing and could create it again. So after DELSLOTS of an open slot, requests
//! for its missing keys wait (`dispatch::migration_gates`) until keys have stopped arriving.

use crate::base::slot::Slot;
use crate::resp::CommandError;
use crate::server::Server;
use crate::server::client::wake;

/// A repair is over when no key has arrived for this long.
const QUIET_US: u64 = 1_000_000;

/// CLUSTER DELSLOTS.
///
/// # Errors
/// If a slot has no owner, or is named twice.
pub(crate) fn del_slots(server: &mut Server, slots: &[Slot]) -> Result<(), CommandError> {
    let Some(cluster) = &mut server.cluster else { return Ok(()) };
    let is_open = |slot: &&Slot| cluster.migrating_to(**slot).or(cluster.importing_from(**slot)).is_some();
    let open: Vec<_> = slots.iter().filter(is_open).map(|slot| (*slot, server.now.mono)).collect();
    cluster.del_slots(server.now, slots)?;
    server.migrations.repairs.extend(open);
    server.follow_role();
    Ok(())
}

/// Ends the repairs that are over, and lets the waiting clients look for their keys again.
pub(crate) fn cron(server: &mut Server) {
    if !server.migrations.repairs.is_empty() {
        server.migrations.repairs.retain(|_, active_at| server.now.mono.since(*active_at) < QUIET_US);
        server.follow_role();
        wake::let_go_on(server);
    }
}
