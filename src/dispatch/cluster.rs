//! The consequences of cluster events for clients and keys.

use crate::base::slot::Slot;
use crate::cluster::Event;
use crate::cluster::slots::SlotSet;
use crate::pubsub::Kind;
use crate::server::messages::{publish, send};
use crate::server::{ClientFlags, ClientId, PauseCause, Server};

use super::redirect::redirect_blocked;
use super::{exporting, importing};

/// Handles an event of the cluster. The caller handles the part that concerns replication, when this node's role
/// changes.
pub fn handle_event(server: &mut Server, event: &Event) {
    match event {
        Event::SlotsLost { slots, delete_keys } => {
            exporting::slots_lost(server, slots, *delete_keys);
            slots.iter().for_each(|slot| server.slot_stats.forget(slot));
            importing::follow_owners(server);
            end_shard_subscriptions(server, slots);
            redirect_blocked(server);
        }
        Event::Promoted => {
            importing::settle_imports(server);
            exporting::find_leftovers(server);
            redirect_blocked(server);
        }
        Event::Replicate { .. } => {
            exporting::demoted(server);
            importing::give_all_up(server, importing::FAILED_OVER);
            redirect_blocked(server);
        }
        Event::StateChanged { .. } => redirect_blocked(server),
        Event::Publish { channel, message, is_sharded } => {
            let kind = if *is_sharded { Kind::Shard } else { Kind::Channel };
            publish(server, kind, channel, message, 0);
        }
        Event::PauseWrites { until } => {
            server.pause(PauseCause::Failover, *until, true);
        }
        Event::ResumeWrites => {
            server.end_pause_of(PauseCause::Failover);
        }
        Event::NodeFailed { .. } => {}
    }
}

/// Ends the subscriptions to shard channels in these slots, and tells the subscribers.
fn end_shard_subscriptions(server: &mut Server, slots: &SlotSet) {
    let names: Vec<Vec<u8>> = server.pubsub.names(Kind::Shard).map(|(name, _)| name.to_vec()).collect();
    for name in names.into_iter().filter(|name| slots.has(Slot::of_key(name))) {
        for listener in server.pubsub.listeners(Kind::Shard, &name) {
            let id = ClientId(listener);
            server.pubsub.unsubscribe(Kind::Shard, &name, listener);
            let Some(client) = server.clients.get_mut(id) else { continue };
            let Some(subscriptions) = &mut client.subscriptions else { continue };
            subscriptions.shard_channels.remove(&name);
            let left = subscriptions.count_like(Kind::Shard);
            if subscriptions.is_empty() {
                client.subscriptions = None;
                client.flags = client.flags.without(ClientFlags::PUBSUB);
            }
            send(server, id, 0, |reply| {
                reply.push(3);
                reply.bulk(b"sunsubscribe");
                reply.bulk(&name);
                reply.int(left as i64);
            });
        }
    }
}
