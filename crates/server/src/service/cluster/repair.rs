//! Protects a slot while `redis-cli --cluster fix` repairs an interrupted key-by-key migration.
//!
//! That tool counts the slot's keys on each master, closes the slot on the one with the most, and only then moves the other
//! master's keys there. In between, a client would find such a key missing and could create it again. So when a connection
//! counts the keys of an open slot and then closes it, requests for missing keys wait (`dispatch::migration_gates`) until keys
//! have stopped arriving. SETSLOT STABLE alone delays nothing.

use crate::base::Slot;
use crate::cluster::Cluster;
use crate::state::client::wake;
use crate::state::migrate::Migrations;
use crate::state::{ClientId, Server};

/// A repair is over when no key has arrived for this long.
const QUIET_US: u64 = 1_000_000;

/// Records a CLUSTER COUNTKEYSINSLOT, which may be the first step of a repair.
pub fn note_count(migrations: &mut Migrations, cluster: Option<&Cluster>, client: ClientId, slot: Slot) {
    if cluster.is_some_and(|cluster| cluster.migrating_to(slot).or(cluster.importing_from(slot)).is_some()) {
        migrations.counted = Some((client, slot));
    }
}

/// Records a CLUSTER SETSLOT STABLE, which starts a repair if the same client has just counted the slot's keys.
pub fn note_stable(server: &mut Server, client: ClientId, slot: Slot) {
    if server.migrations.counted.take_if(|counted| *counted == (client, slot)).is_some() {
        server.migrations.repairs.insert(slot, server.now.mono);
        server.update_write_restrictions();
    }
}

/// Removes finished repairs, and retries the clients that were waiting for missing keys.
pub fn cron(server: &mut Server) {
    if !server.migrations.repairs.is_empty() {
        server.migrations.repairs.retain(|_, active_at| server.now.mono.since(*active_at) < QUIET_US);
        server.update_write_restrictions();
        wake::resume_paused(server);
    }
}
