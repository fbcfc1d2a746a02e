//! Items that Russet's other crates need, but that are excluded from the public API of the `russet` library.

pub use crate::cluster::failback::FailbackFacts;
pub use crate::cluster::replica_identity::ReplicaIdentity;
pub use crate::replication::features::{Feature, FeatureSet, rdb_version_to_assume};

/// The frames of `repl-compression`.
pub mod compression {
    pub use crate::replication::compression::sender::send_frames;
    pub use crate::replication::compression::snapshot::{SnapshotCompressor, mark_frame};
    pub use crate::replication::compression::{CAPABILITY, Traffic};
}

/// Can a Pub/Sub message be sent over the cluster bus?
pub fn fits_cluster_bus(channel: &[u8], message: &[u8]) -> bool {
    crate::cluster::wire::fits_packet(channel, message)
}

/// See `Sentinel::setting_values`.
pub fn sentinel_settings(sentinel: &crate::sentinel::Sentinel) -> russet_core::internal::SentinelSettings {
    sentinel.setting_values()
}
