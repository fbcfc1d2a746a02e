//! Sends a master's access bits to its Russet replicas, so that a promoted replica evicts what the master would have.
//!
//! The batches travel as bulk strings on the acknowledgement link, outside the stream and its offsets. Each cron run
//! sends at most one, to a replica that keeps up and has answered the previous one with `REPLCONF access-ack`.

use crate::base::{Account, LinkId, MonoTime};
use crate::dispatch::memory::eviction_policy;
use crate::keyspace::{AccessScan, VictimOrder, apply_access_hints};
use crate::replication::master_link::write_request;
use crate::replication::replicas::Replica;
use crate::replication::sync_replication::wire::LINK_REQUEST;
use crate::resp::{Proto, Reply};
use crate::state::access_feed::AccessFeed;
use crate::state::client::messages::note_output;
use crate::state::{Action, ClientId, Server};

/// A replica that is further behind the stream than this gets no hints.
const LAG_BYTES_MAX: u64 = 1 << 20;
/// The interval between two requests for an acknowledgement link.
const LINK_REQUEST_US: u64 = 60_000_000;

/// A replica that is ready for its next batch.
struct ReadyReplica {
    id: u64,
    link: ClientId,
    served_at: MonoTime,
}

/// Sends the next batch to the replica that has waited longest, and requests missing acknowledgement links.
pub fn cron(server: &mut Server) {
    let now = server.now.mono;
    let end = server.replication.log.end();
    let mut feeds = std::mem::take(&mut server.replication_state.access_feeds);
    if !is_wanted(server) {
        // The feeds are dropped, so their scans start over if hints are wanted again.
        return;
    }
    // A link is requested through the stream, which must not grow during a pause or an unfinished script.
    let may_propagate = server.pause.until.is_none() && server.scripting.parked.is_none();
    let mut ready = Vec::new();
    feeds.retain(|id, _| server.replication.replicas.get(*id).is_some());
    for (id, replica) in server.replication.replicas.iter().filter(|(_, replica)| takes_hints(replica)) {
        let feed = feeds.entry(id).or_default();
        if feed.link != replica.ack_link {
            // The last batch may be lost with the former link.
            *feed = AccessFeed { link: replica.ack_link, ..AccessFeed::default() };
        }
        match feed.link {
            // A replica in a cluster opens the link unasked.
            None if replica.node_id.is_empty() && may_propagate && now >= feed.request_link_at => {
                feed.request_link_at = now.plus_us(LINK_REQUEST_US);
                server.propagation.tell_replicas(&[b"PING", LINK_REQUEST]);
            }
            Some(link) if !feed.awaits_ack && end.bytes_since(replica.cursor) <= LAG_BYTES_MAX => {
                ready.push(ReadyReplica { id, link: ClientId(link), served_at: feed.served_at });
            }
            _ => {}
        }
    }
    let longest_waiting = ready.into_iter().min_by_key(|replica| (replica.served_at, replica.id));
    if let Some(ReadyReplica { id, link, .. }) = longest_waiting
        && let Some(feed) = feeds.get_mut(&id)
    {
        feed.served_at = now;
        feed.awaits_ack = send_batch(server, &mut feed.scan, link);
        feed.charge = Some(server.keyspace.ledger().charge(Account::Replication, feed.scan.memory_bytes()));
    }
    server.replication_state.access_feeds = feeds;
}

/// Handles `REPLCONF access-ack` on the acknowledgement link `link`.
pub fn handle_ack(server: &mut Server, link: ClientId) {
    let feeds = server.replication_state.access_feeds.values_mut();
    for feed in feeds.filter(|feed| feed.link == Some(link.0)) {
        feed.awaits_ack = false;
    }
}

/// Applies a batch that this replica has received on `link`.
pub(super) fn receive(server: &mut Server, link: LinkId, batch: &[u8]) {
    server.keyspace.now = server.now.unix();
    let loaded_at = server.persistence.loaded_at;
    // A batch that does not fit this server's policy is acknowledged too.
    let _ = apply_access_hints(&mut server.keyspace, batch, loaded_at);
    let mut bytes = Vec::new();
    write_request(&mut bytes, &[b"REPLCONF", b"access-ack", b"1"]);
    server.actions.push(Action::Send { link, bytes });
}

/// Is this a master that has hints enabled and evicts by access bits, such as a key's LRU time or LFU counter?
fn is_wanted(server: &Server) -> bool {
    let reads_bits = |order| !matches!(order, VictimOrder::Random | VictimOrder::Ttl);
    !server.is_replica()
        && server.config.maxmemory > 0
        && server.config.repl_access_hints
        && eviction_policy(server).is_some_and(|policy| reads_bits(policy.order))
}

/// Whether the replica has finished its sync, and has announced support for access hints.
fn takes_hints(replica: &Replica) -> bool {
    replica.is_online() && replica.capa_access_hints()
}

/// Sends the scan's next batch on the acknowledgement link `link`. Returns whether a batch was sent.
fn send_batch(server: &mut Server, scan: &mut AccessScan, link: ClientId) -> bool {
    let Some(batch) = scan.next_batch(&server.keyspace) else { return false };
    let Some(client) = server.clients.get_mut(link) else { return false };
    Reply::new(&mut client.out, Proto::Resp2).bulk(&batch);
    note_output(server, link);
    true
}
