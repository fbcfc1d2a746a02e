//! The replica's side: drives the link to the master and applies its stream. Deliberately absent: the link's state
//! machine (`replication::master_link`). Called by `commands`, `node` and the other services.

mod ack;
pub mod expire;
mod handshake;
mod hold;
mod link;
mod role;
mod stream;

use crate::base::log;
use crate::replication::master_link::Phase;
use crate::service::replication::{ReplicationContext, lost_data};
use crate::service::{disk_stall, snapshot};
use crate::state::{Action, Server};

use self::ack::{acknowledge, connect_ack_link_if_due};
use self::expire::expire_own_keys;
use self::link::takes_stream;

pub use ack::acknowledge_sync;
pub(crate) use link::{begin_stream, connect_if_due, continue_after_loading, disconnect};
pub use link::{link_closed, link_opened, link_received, reconnect_now, takes_from};
pub(crate) use role::{aux_field, follow_configured, recorded_offset, restore_history};
pub use role::{drop_copy, follow, follow_moved, promote};
pub(crate) use stream::awaits_disk;
pub use stream::{apply, apply_held, before_request, has_more};

const SECOND_US: u64 = 1_000_000;

/// Periodic work: connections, acknowledgements and timeouts.
pub fn cron(server: &mut Server) {
    // A writable replica itself expires the keys that its clients have written.
    if !server.replication.own_expiring.is_empty() {
        expire_own_keys(server);
    }
    if disk_stall::has_lasting_error(server) {
        // A master whose disk fails too sends no write at which this replica would disconnect.
        stream::suspend_if_disk_fails(server);
    }
    if awaits_disk(server) {
        // Retry the failed save here: no writes arrive, so no save point would become due.
        snapshot::retry_failed(server);
    }
    disconnect_if_silent(server);
    if server.replication.master.is_none() {
        return;
    }
    acknowledge_if_due(server);
    release_idle_stream(server);
    // Stop refusing a master that has lost its data, once the refusal period has expired.
    lost_data::cron(&mut server.replication, server.now.mono);
    connect_ack_link_if_due(&mut ReplicationContext::of(server));
    connect_if_due(server);
}

/// Frees the input buffers of an idle link, which would otherwise keep the size of its largest read.
fn release_idle_stream(server: &mut Server) {
    let Some(master) = &mut server.replication.master else { return };
    let is_idle = server.now.mono.since(master.last_io) >= SECOND_US / 2;
    if is_idle && master.stream.is_empty() {
        master.stream.clear();
    }
}

/// Closes the link if the master has sent nothing for `repl-timeout`.
fn disconnect_if_silent(server: &mut Server) {
    let now = server.now.mono;
    let timeout = server.config.repl_timeout.max(1) as u64 * SECOND_US;
    let is_reading = takes_stream(server);
    let Some(master) = &mut server.replication.master else { return };
    if !is_reading {
        // This server is not reading the link, so the silence does not count against the master.
        master.last_io = now;
    }
    if master.is_silent(now, timeout) {
        log::warning(match master.phase {
            Phase::Connected => "MASTER timeout: no data nor PING received...",
            Phase::SnapshotByLength { .. } | Phase::SnapshotByMark { .. } => {
                "Timeout receiving bulk data from MASTER... If the problem persists try to set the 'repl-timeout' parameter in \
                 redis.conf to a larger value."
            }
            _ => "Timeout connecting to the MASTER...",
        });
        disconnect(server);
    }
}

/// Sends an acknowledgement or a keepalive at least once a second.
fn acknowledge_if_due(server: &mut Server) {
    let now = server.now.mono;
    let offset = server.replication.offset();
    let Some(master) = &mut server.replication.master else { return };
    // Acknowledge when the stream has stopped advancing. A master that pauses writes for a FAILOVER sends nothing more,
    // and a Redis master does not request an acknowledgement.
    let is_connected = master.phase == Phase::Connected;
    let offset_at_last_cron = master.looked_at_offset;
    let is_stream_idle = offset_at_last_cron == offset;
    master.looked_at_offset = offset;
    let owes_final_ack = is_connected && is_stream_idle && offset != master.acked_offset;
    let is_due = now.since(master.last_ack) >= SECOND_US || owes_final_ack;
    if !is_due {
        return;
    }
    master.last_ack = now;
    if is_connected {
        acknowledge(&mut ReplicationContext::of(server));
    } else if server.persistence.loading.is_some()
        && let Some(link) = master.link
    {
        // A newline serves as a keepalive while the snapshot is loading. A dual-channel sync sends it on the
        // stream's link.
        let link = master.early.link.unwrap_or(link);
        server.actions.push(Action::Send { link, bytes: b"\n".to_vec() });
    }
}
