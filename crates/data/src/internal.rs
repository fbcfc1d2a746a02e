//! Items that Russet's other crates need, but that are excluded from the public API of the `russet` library.

pub use crate::keyspace::access_hints::{AccessScan, apply_access_hints};
pub use crate::keyspace::adaptive::{maintain_adaptive, restored_bits};
pub use crate::keyspace::capacity::shrink_keyspace_tables;
pub use crate::keyspace::idempotency::free_idempotency_records;
pub use crate::keyspace::size_histograms::SizeHistograms;
pub use crate::persistence::aof::successor::Successor;
pub use crate::persistence::claims::lock_file::DeferredClaim;
pub use crate::persistence::rdb::redis_8_12::{
    COMMANDS_IN_RDB, FEATURES_FIELD, dump_with_blessing, features_field, is_intact_payload, is_newer_payload,
};
pub use crate::persistence::reserve::{Renewal, Reserve, Reserves, StateKind};
pub use crate::persistence::workers::Workers;

/// Like `rdb::indexes::read_one`, with the extension of the definition.
pub fn read_index(payload: &[u8], version: u64) -> crate::search::catalog::Catalog {
    crate::persistence::rdb::indexes::read_payload(payload, version)
}

/// The statistics that CACHE.STATS reports.
pub mod cache_stats {
    pub use crate::keyspace::cache_stats::{Curve, Figure, Figures, Report};
    pub use crate::keyspace::cache_stats::{
        Limit, configure, cron, metrics, note_absent_deletion, report, reset, set_inspecting,
    };
    pub use crate::keyspace::sizing::FACTORS;
}

/// The payload of DUMP in the types of Redis 7.0, which omit the expiry of fields.
pub fn dump_for_redis_7_0(entry: crate::storage::EntryRef<'_>) -> Vec<u8> {
    use crate::persistence::rdb::encode::{Form, dump_as};
    dump_as(entry, Form::Redis70)
}
