//! Decides when the source of an atomic slot migration may serve slots again that it has granted to the target.
//! Called by `export`.

use crate::base::MonoTime;
use crate::cluster::Cluster;
use crate::state::Server;
use crate::state::slot_migration::Export;

use super::export::{UNPAUSED_EARLY, abort, pause_timeout_us};

/// Takes back granted slots that the target has not claimed. After half the pause timeout, this node asks the other
/// nodes about the slots. After another half it asks again, and aborts the export once a majority has answered. It
/// waits only for the first answers if the target has been replaced.
pub(super) fn reclaim_if_unclaimed(server: &mut Server, number: u64, granted_at: MonoTime) {
    let now = server.now;
    let timeout_us = pause_timeout_us(&server.config);
    let Some(cluster) = &mut server.cluster else { return };
    let Some(export) = server.slot_moves.exports.get_mut(&number) else { return };
    // A replaced target claims nothing any more, so the writers need not wait for the timeout.
    let is_urgent = is_target_replaced(cluster, export);
    // A target claims the slots promptly or not at all, so the other nodes' view after half the timeout is final.
    if !is_urgent && now.mono.since(granted_at) < timeout_us / 2 {
        return;
    }
    debug_assert!(export.paused_at.is_some(), "writes stay paused while slots are granted");
    if !cluster.is_up_to_date(now) {
        // This node may have been replaced while it was partitioned, so it asks again once it is up to date.
        export.others_asked_at = None;
        return;
    }
    let Some(asked_at) = export.others_asked_at else {
        cluster.ask_about_slots(now);
        export.others_asked_at = Some(now.mono);
        return;
    };
    let deadline = granted_at.plus_us(timeout_us).max(asked_at.plus_us(timeout_us / 2));
    // Answers before the deadline do not count: a restarted target may have been confirmed since, and serve the slots.
    let answers_since = if is_urgent { asked_at } else { deadline };
    if now.mono < answers_since {
        return;
    }
    // If a majority has answered, this takes a new epoch, which wins against a claim that the target has not announced.
    let is_taken_back = cluster.try_take_slots_back(now, answers_since);
    if is_taken_back {
        abort(server, number, UNPAUSED_EARLY);
    } else {
        cluster.ask_about_slots(now);
    }
}

/// Has another master of the target's shard taken over all its announced slots? The target is then down, or a replica.
fn is_target_replaced(cluster: &Cluster, export: &Export) -> bool {
    let nodes = cluster.nodes();
    let Some(target) = nodes.find(&export.about.target).and_then(|key| nodes.get(key)) else { return false };
    let has_successor = nodes.iter().any(|(_, node)| node.is_voter() && node.shard_id == target.shard_id);
    let is_out_of_service = target.is_suspect() || target.is_replica();
    is_out_of_service && !target.is_voter() && has_successor
}
