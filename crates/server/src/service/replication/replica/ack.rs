//! A replica's acknowledgements, and the separate link that can carry them.

use crate::base::{LinkId, LinkOwner, ReplOffset};
use crate::persistence::aof::AofState;
use crate::replication::master_link::write_request;
use crate::replication::sync_replication::wire::Ack;
use crate::replication::{AckLink, Replication};
use crate::service::replication::ReplicationContext;
use crate::state::{Action, ClientId};

/// Opens the acknowledgement link if it is wanted and an attempt is due. This second connection to the master also
/// carries the master's heartbeats and access hints.
pub(super) fn connect_ack_link_if_due(cx: &mut ReplicationContext<'_>) {
    let Some(master) = cx.replication.master.as_deref_mut() else { return };
    // In a cluster, a clean EOF of the stream can prove that this replica has all acknowledged writes (`in_sync`).
    // Unread acknowledgements on the stream's connection would turn a dying master's EOF into a reset.
    let needs_clean_eof = master.proves_sync;
    let is_requested_by_master = master.ack_link.is_requested;
    let is_wanted = needs_clean_eof || is_requested_by_master;
    if !master.is_up() || !is_wanted || !master.ack_link.is_due(cx.now.mono) {
        return;
    }
    let link = LinkId { owner: LinkOwner::Master, number: cx.replication.links_made };
    cx.replication.links_made += 1;
    master.ack_link.link = Some(link);
    let is_tls = cx.config.tls_replication;
    cx.actions.push(Action::Connect { link, host: master.host.clone(), port: master.port, is_tls });
}

/// The state of the acknowledgement link, if `link` is that link.
pub(super) fn ack_link_of(replication: &mut Replication, link: LinkId) -> Option<&mut AckLink> {
    replication.master.as_mut().map(|master| &mut master.ack_link).filter(|acks| acks.link == Some(link))
}

/// Reports the applied offset to the master.
pub(super) fn acknowledge(cx: &mut ReplicationContext<'_>) {
    let offset = cx.replication.offset();
    acknowledge_at(cx, offset, None);
}

/// Acknowledges a batch or a heartbeat of a master that replicates synchronously.
pub fn acknowledge_sync(cx: &mut ReplicationContext<'_>, ack: Ack) {
    let offset = cx.replication.offset();
    acknowledge_at(cx, offset, Some(ack));
}

/// Sends `REPLCONF ACK offset [FACK fsynced-offset] [SYNC ack]`, if the link to the master is up.
pub(super) fn acknowledge_at(cx: &mut ReplicationContext<'_>, offset: ReplOffset, sync: Option<Ack>) {
    let Some(master) = cx.replication.master.as_mut().filter(|master| master.is_up()) else { return };
    // Use the acknowledgement link if it is ready, and otherwise the stream's link. Just after the acknowledgement link
    // has closed, nothing is sent, because the master may have died (see `connect_ack_link_if_due`).
    let Some(link) = master.ack_link.route(cx.now.mono, master.link) else { return };
    debug_assert!(sync.is_none_or(|ack| ack.offset <= offset), "a replica acknowledges only what it has applied");
    master.acked_offset = offset;
    let client = master.client.and_then(|id| cx.clients.get_mut(ClientId(id)));
    let aof = &cx.persistence.aof;
    let fsynced = (aof.state == AofState::On).then(|| cx.replication.fsynced_offset(aof.synced_offset).to_string());
    let applied = offset.to_string();
    let sync = sync.map(|ack| ack.emit());
    let mut argv: Vec<&[u8]> = Vec::with_capacity(7);
    argv.extend_from_slice(&[b"REPLCONF", b"ACK", applied.as_bytes()]);
    if let Some(fsynced) = &fsynced {
        argv.extend_from_slice(&[b"FACK", fsynced.as_bytes()]);
    }
    if let Some(sync) = &sync {
        argv.extend_from_slice(&[b"SYNC", sync.as_bytes()]);
    }
    let mut bytes = Vec::with_capacity(256);
    write_request(&mut bytes, &argv);
    if let Some(client) = client {
        client.net_output_bytes += bytes.len() as u64;
    }
    cx.actions.push(Action::Send { link, bytes });
}
