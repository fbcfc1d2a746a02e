//! Methods that Russet's other crates call, but that are not part of the library. See `russet_core::prelude`.

use std::sync::Arc;

use russet_core::internal::DiskBudget;
pub use russet_core::prelude::*;

use crate::base::commit::ReplOffset;
use crate::base::job::Wake;
use crate::base::slot::Slot;
use crate::base::time::{MonoTime, Now};
use crate::cluster::Cluster;
use crate::cluster::failback::FailbackFacts;
use crate::cluster::node::{Node, NodeId};
use crate::cluster::replica_identity::ReplicaIdentity;
use crate::cluster::slots::SlotSet;
use crate::cluster::wire::RunId;
use crate::replication::Replication;
use crate::replication::ack_link::AckLink;
use crate::replication::compression::decoder::BadFrame;
use crate::replication::compression::sender::Sender;
use crate::replication::compression::snapshot::SnapshotCompressor;
use crate::replication::compression::{CompressionStats, Traffic};
use crate::replication::features::FeatureSet;
use crate::replication::log::Log;
use crate::replication::master_link::{Master, Step};
use crate::replication::replicas::{Replica, Replicas, SnapshotTransfer};
use crate::replication::stream::Stream;
use crate::replication::sync_replication::record::{Record, StoreId};
use crate::replication::temp_file::{DiskQueue, DiskWorker};

russet_core::workspace_methods! {
    AckLinkMethods for AckLink {
        fn take_access_hints(self: &mut Self) -> Vec<Vec<u8>>;
    }
    ClusterMethods for Cluster {
        fn awaits_release(self: &Self, slot: Slot) -> bool;
        fn failback_target(self: &Self) -> Option<NodeId>;
        fn forgo_failback(self: &mut Self);
        fn has_candidate(self: &Self) -> bool;
        fn has_output(self: &Self) -> bool;
        fn is_arbitrating(self: &Self) -> bool;
        fn is_candidate(self: &Self, replica: ReplicaIdentity<'_>) -> bool;
        fn is_role_change_unasked(self: &Self) -> bool;
        fn is_replaceable(self: &Self) -> bool;
        fn end_concession(self: &mut Self) -> bool;
        fn is_role_pending(self: &Self) -> bool;
        fn may_have_to_concede(self: &Self) -> bool;
        fn may_replace_master(self: &Self) -> bool;
        fn note_held_packets(self: &mut Self, has_held_packets: bool);
        fn note_pinning_conflict(self: &mut Self);
        fn predecessor(self: &Self) -> Option<NodeId>;
        fn queue_shutdown_failover(self: &mut Self, queue_us_max: u64);
        fn set_silent(self: &mut Self, now: MonoTime, is_silent: bool);
        fn step_failback(self: &mut Self, now: Now, facts: FailbackFacts);
        fn take_import_claim(self: &mut Self) -> bool;
        fn try_claim_slots(self: &mut Self, now: Now, slots: &SlotSet) -> bool;
        fn try_renew_claim(self: &mut Self, now: Now) -> bool;
        fn try_take_slots_back(self: &mut Self, now: Now, asked: MonoTime) -> bool;
        fn unsent_bytes(self: &Self) -> usize;
    }
    DiskQueueMethods for DiskQueue {
        fn with_budget(wake: Wake, disk_budget: Arc<DiskBudget>) -> (Arc<DiskQueue>, DiskWorker);
    }
    LogMethods for Log {
        fn features_after(self: &Self, offset: ReplOffset) -> FeatureSet;
        fn record_features(self: &mut Self, features: FeatureSet, end: ReplOffset);
    }
    MasterMethods for Master {
        fn decoder_bytes(self: &Self) -> usize;
        fn has_frame(self: &Self) -> bool;
        fn has_pinning_conflict(self: &Self) -> bool;
        fn is_compressed(self: &Self) -> bool;
        fn offer_compression(self: &mut Self);
        fn set_loads_directly(self: &mut Self, loads_directly: bool);
        fn undecoded_bytes(self: &Self) -> usize;
    }
    NodeMethods for Node {
        fn run_id(self: &Self) -> Option<RunId>;
    }
    RecordMethods for Record {
        fn is_proposed_by(self: &Self, store: StoreId) -> bool;
    }
    ReplicaMethods for Replica {
        fn capa_access_hints(self: &Self) -> bool;
        fn set_capa_access_hints(self: &mut Self);
        fn set_capa_redis_8_12(self: &mut Self);
        fn set_capa_timeseries(self: &mut Self);
        fn assess_features(self: &Self, assumed_rdb_version: i32) -> Option<FeatureSet>;
        fn blocking_features(self: &Self, log: &Log) -> FeatureSet;
        fn missing_features(self: &Self) -> Option<FeatureSet>;
        fn set_missing_features(self: &mut Self, missing: Option<FeatureSet>);
        fn compression(self: &Self) -> Option<&Sender>;
        fn compression_mut(self: &mut Self) -> Option<&mut Sender>;
        fn enable_compression(self: &mut Self);
        fn disable_compression(self: &mut Self);
        fn transfer_and_compressor(self: &mut Self) -> Option<(&mut SnapshotTransfer, Option<&mut SnapshotCompressor>)>;
        fn rdb_no_compress(self: &Self) -> bool;
        fn set_rdb_no_compress(self: &mut Self, rdb_no_compress: bool);
    }
    ReplicasMethods for Replicas {
        fn fit_windows(self: &mut Self, log: &Log);
    }
    ReplicationMethods for Replication {
        fn compression_stats(self: &Self) -> CompressionStats;
        fn decode_frame(self: &mut Self, steps: &mut Vec<Step>) -> Result<usize, BadFrame>;
        fn disk_budget(self: &Self) -> &Arc<DiskBudget>;
        fn replicas_and_traffic(self: &mut Self) -> (&mut Replicas, &mut Traffic);
        fn reset_compression_stats(self: &mut Self);
    }
    MasterStreamMethods for Stream {
        fn applied(self: &Self, end: usize) -> &[u8];
        fn take_applied(self: &mut Self, end: usize) -> Vec<u8>;
    }
}
