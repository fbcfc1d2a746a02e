//! How much a copy keeps in flight. A lane has one page in flight, so a long round trip needs more lanes to fill the link.
//! The pages keep their size, because a server's other clients wait while it executes one.

use std::time::Duration;

use super::Job;
use super::side::{Masters, Side};
use crate::admin::Node;
use crate::base::{SLOTS, Slot};
use crate::migrate::capacity;
use crate::migrate::keys::SCAN_COUNT_MAX;

/// While one lane waits for the source, others write to the target.
const NEAR_LANES: usize = 4;
/// With the largest pages, these lanes have 6 MiB in flight.
const DISTANT_LANES: usize = 12;
const DISTANT_ROUND_TRIP: Duration = Duration::from_millis(8);
const NEAR_BATCH_KEYS: usize = 1000;
const DISTANT_BATCH_KEYS: usize = 2000;
/// Slightly less than whole batches, so that an uneven distribution does not give a lane a further one.
const ROUND_KEYS_PER_LANE: usize = 1800;
/// About the time in which a server executes a page.
const STAGGER: Duration = Duration::from_millis(1);
/// The memory that a server must spare per lane. A small, full server gets fewer lanes, because their buffers would
/// evict keys.
const SPARE_BYTES_PER_LANE: u64 = 512 << 10;
/// The free connections that a server must have per lane. A lane can use two, and the applications need some too.
const SPARE_CLIENTS_PER_LANE: u64 = 4;
/// Beyond this number of masters on both sides together, the lanes do not all connect to each of them.
const INTERLEAVED_MASTERS_MAX: usize = 10;

#[derive(Clone, Copy)]
pub(super) struct Window {
    pub(super) lane_count: usize,
    /// How many keys a lane measures in one pipeline.
    pub(super) batch_keys_max: usize,
    /// The interval at which the lanes start a round, so that their pages do not reach a server together.
    pub(super) stagger: Duration,
    /// How many consecutive slots use the same lane.
    stripe_slots: usize,
}

impl Window {
    pub(super) fn new(job: &Job<'_>, Masters { source, target, .. }: &Masters) -> Window {
        let source_lanes = affordable_lanes(source, |node| capacity::reply_bytes_max(&node.info));
        // The copy may fill the target, so only the margin that `Headroom` keeps is certain to be free.
        let target_lanes = affordable_lanes(target, |node| capacity::limit(&node.info) / 100);
        let lane_count = source_lanes.min(target_lanes).min(connectable_lanes(source)).min(connectable_lanes(target));
        let needs_more_lanes = is_limited_by_distance(job, &job.source) || is_limited_by_distance(job, &job.target);
        if !needs_more_lanes || lane_count <= NEAR_LANES {
            let lane_count = source_lanes.min(NEAR_LANES);
            return Window {
                lane_count,
                batch_keys_max: NEAR_BATCH_KEYS,
                stagger: Duration::ZERO,
                stripe_slots: SLOTS.div_ceil(lane_count),
            };
        }
        // A master scans its slots in order, so with few masters, ranges of slots would leave most lanes idle.
        let is_interleaved = source.len() + target.len() <= INTERLEAVED_MASTERS_MAX;
        Window {
            lane_count,
            batch_keys_max: DISTANT_BATCH_KEYS,
            stagger: STAGGER,
            stripe_slots: if is_interleaved { 1 } else { SLOTS.div_ceil(lane_count) },
        }
    }

    /// The number of SCAN pages whose keys are distributed over the lanes in one round.
    pub(super) fn round_pages(&self, scan_count_max: usize) -> usize {
        self.lane_count.max(NEAR_LANES) * ROUND_KEYS_PER_LANE / scan_count_max
    }

    pub(super) fn lane_of(&self, key: &[u8]) -> usize {
        Slot::of_key(key).index() / self.stripe_slots % self.lane_count
    }
}

/// SCAN cannot be pipelined, because each call needs the cursor of the previous one. One call to a distant server
/// therefore visits as many keys as the lanes to a near server read together.
pub(super) fn scan_count_max(job: &Job<'_>, side: &Side<'_>) -> usize {
    if is_limited_by_distance(job, side) { NEAR_LANES * SCAN_COUNT_MAX } else { SCAN_COUNT_MAX }
}

fn is_limited_by_distance(job: &Job<'_>, side: &Side<'_>) -> bool {
    job.arguments.copy.rate.is_none() && side.round_trip() >= DISTANT_ROUND_TRIP
}

fn affordable_lanes(masters: &[Node], spare_bytes: fn(&Node) -> u64) -> usize {
    let bytes = masters.iter().map(spare_bytes).min().unwrap_or(0);
    (bytes / SPARE_BYTES_PER_LANE).clamp(1, DISTANT_LANES as u64) as usize
}

/// Zero if a server does not report `maxclients`.
fn connectable_lanes(masters: &[Node]) -> usize {
    let spare_clients = |node: &Node| {
        let used = node.info.number("connected_clients") + node.info.number("cluster_connections");
        node.info.number("maxclients").saturating_sub(used)
    };
    let clients = masters.iter().map(spare_clients).min().unwrap_or(0);
    (clients / SPARE_CLIENTS_PER_LANE) as usize
}
