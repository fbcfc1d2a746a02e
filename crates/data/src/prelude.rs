//! Methods that Russet's other crates call, but that are not part of the library. See `russet_core::prelude`.

use std::sync::Arc;

use russet_core::internal::PassGain;
pub use russet_search::prelude::*;
use russet_timeseries::{LabelIndex, Labels};

use crate::base::account::{Account, Ledger};
use crate::base::disk::{Disk, DiskFile};
use crate::base::slot::Slot;
use crate::config::MaxmemoryPolicy;
use crate::keyspace::evict::EvictionPolicy;
use crate::keyspace::features::Features;
use crate::keyspace::retention::Retention;
use crate::keyspace::{Db, DbIndex, KeepTtl, Keyspace, SnapshotPiece};
use crate::persistence::aof::background::{Background, Commit, NewManifest};
use crate::persistence::aof::loader::AofSource;
use crate::persistence::aof::reader::CommandBatch;
use crate::persistence::aof::successor::Successor;
use crate::persistence::aof::writer::Writer;
use crate::persistence::claims::lock_file::DeferredClaim;
use crate::persistence::claims::{Claimant, Claims};
use crate::persistence::last_run::RunFiles;
use crate::persistence::load::RdbSource;
use crate::persistence::rdb::build::{BuildLimits, Building, Head};
use crate::persistence::rdb::writer::RdbWriter;
use crate::persistence::reserve::{Reserves, StateKind};
use crate::persistence::snapshot::Snapshot;
use crate::persistence::state_file::StateFile;
use crate::persistence::workers::Workers;
use crate::search::index::DocId;
use crate::storage::{EntryMut, NewValue, Shared, Type};

russet_core::workspace_methods! {
    AofSourceMethods for AofSource {
        fn with_workers(self: Self, workers: Option<Workers>) -> Self;
    }
    AofWriterMethods for Writer {
        fn attach_successor(self: &mut Self, successor: Successor);
        fn detach_successor(self: &mut Self) -> Option<Box<Successor>>;
        fn poll_writeback(self: &mut Self) -> Option<Arc<dyn DiskFile>>;
        fn successor(self: &Self) -> Option<&Successor>;
        fn switch_to_successor(self: &mut Self) -> Option<Arc<dyn DiskFile>>;
    }
    BackgroundMethods for Background {
        fn commit_with_successor(self: &mut Self, commit: Box<Commit>, successor: Arc<dyn DiskFile>);
        fn current_call(self: &Self) -> Option<u64>;
        fn is_listing(self: &Self) -> bool;
        fn is_syncing(self: &Self) -> bool;
        fn list_new_file(self: &mut Self, manifest: NewManifest);
        fn start_writeback(self: &mut Self, file: Arc<dyn DiskFile>);
        fn take_listed(self: &mut Self, done: u64) -> bool;
    }
    BuildLimitsMethods for BuildLimits {
        fn with_process_limit(self: Self, bytes: usize) -> Self;
    }
    BuildingMethods for Building<'_> {
        fn new<'l>(limits: &'l BuildLimits, head: Head<'_>, type_: Type, count: usize, first: &[u8]) -> Building<'l>;
    }
    ClaimsMethods for Claims {
        fn claim_for_writer(self: &mut Self, claimant: Claimant<'_>) -> Result<Option<DeferredClaim>, String>;
    }
    CommandBatchMethods for CommandBatch {
        fn visit_with_long<E>(
            self: &mut Self,
            count_max: usize,
            visit: impl FnMut(&[&[u8]], &[(usize, Shared<Vec<u8>>)]) -> Result<(), E>
        ) -> Result<bool, E>;
    }
    DbMethods for Db<'_> {
        fn add<'a>(
            self: &'a mut Self, key: &[u8], type_: Type, value: NewValue<'_>, expire: Option<i64>
        ) -> EntryMut<'a>;
        fn decode_cursor(self: &mut Self, cursor: u64) -> Option<u64>;
        fn encode_cursor(self: &mut Self, position: u64) -> u64;
        fn has_expiring_sets(self: &Self) -> bool;
        fn note_access(self: &mut Self, key: &[u8]);
        fn label_index(self: &Self) -> &LabelIndex;
        fn note_idempotency_record(self: &mut Self, key: &[u8]);
        fn set_labels(self: &mut Self, key: &[u8], labels: Labels);
        fn set_blessed(self: &mut Self, key: &[u8], is_blessed: bool);
        fn expire_due_members(self: &mut Self, key: &[u8]);
        fn prefetch_elements(self: &Self, key: &[u8], arguments: &[&[u8]], step: usize);
        fn prefetch_keys(self: &Self, arguments: &[&[u8]], step: usize);
        fn set_value(self: &mut Self, key: &[u8], type_: Type, value: NewValue<'_>, ttl: KeepTtl);
    }
    KeyspaceMethods for Keyspace {
        fn active_expire_step(self: &mut Self, limit: usize) -> (usize, bool);
        fn allow_snapshot_growth(self: &mut Self, bytes: usize);
        fn blessed_keys(self: &Self) -> usize;
        fn has_snapshot_overflowed(self: &Self) -> bool;
        fn recompress_one(self: &mut Self, free_bytes: usize) -> bool;
        fn wants_recompression(self: &Self) -> bool;
        fn retire_document(self: &mut Self, index: &[u8], doc: DocId);
        fn features(self: &mut Self) -> &mut Features;
        fn has_blessed_keys(self: &Self) -> bool;
        fn has_expiring_members(self: &Self) -> bool;
        fn has_series_or_suggestions(self: &Self) -> bool;
        fn has_sized_cells(self: &Self) -> bool;
        fn is_replaying(self: &Self) -> bool;
        fn redis_8_12_features(self: &Self) -> Vec<&'static str>;
        fn take_expired_members(self: &mut Self) -> Vec<bool>;
        fn take_slot_pieces(self: &mut Self) -> Vec<SnapshotPiece>;
        fn delete_slot(self: &mut Self, slot: Slot, propagate: impl FnMut(DbIndex, &[u8]));
        fn evict_one(self: &mut Self, policy: EvictionPolicy) -> bool;
        fn is_searching_for_victim(self: &Self) -> bool;
        fn expired_share(self: &Self) -> f64;
        fn spare_last_writes(self: &mut Self);
        fn polled_next_due(self: &Self) -> Option<i64>;
        fn end_sparing(self: &mut Self);
        fn defrag_key_count(self: &Self) -> usize;
        fn end_defrag_pass(self: &mut Self) -> PassGain;
        fn set_maxmemory_policy(self: &mut Self, policy: MaxmemoryPolicy, lfu_decay_time: u32);
    }
    RdbSourceMethods for RdbSource {
        fn with_workers(self: Self, workers: Option<Workers>) -> Self;
    }
    RdbWriterMethods for RdbWriter {
        fn with_workers(self: Self, workers: Option<Workers>, ledger: &Ledger) -> Self;
    }
    RetentionMethods for Retention {
        fn keep_string(self: &mut Self, string: Shared<Vec<u8>>, account: Account);
    }
    RunFilesMethods for RunFiles {
        fn mark_stopping(self: &Self, disk: &dyn Disk) -> std::io::Result<()>;
    }
    SnapshotMethods for Snapshot {
        fn has_queued_pieces(self: &Self) -> bool;
    }
    StateFileMethods for StateFile {
        fn reserve_space(self: &mut Self, reserves: &Reserves, kind: StateKind);
        fn current_call(self: &Self) -> Option<u64>;
    }
}
