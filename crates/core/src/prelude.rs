//! Methods that Russet's other crates call, but that are not part of the library. Each is a `pub(crate)` method of its
//! type, and is documented there. Each crate's prelude includes those of the crates below it.

use std::num::NonZeroUsize;
use std::ops::ControlFlow;
use std::path::PathBuf;
use std::sync::Arc;

use crate::base::account::{Account, Charge, Ledger};
use crate::base::disk::Disk;
use crate::base::disk_budget::{Content, DiskBudget};
use crate::base::rng::Rng;
use crate::base::temp_file::TempFile;
use crate::resp::{Output, Reply};
use crate::storage::alloc::AllocatorStats;
use crate::storage::compressed::{Compressed, CompressedRef};
use crate::storage::dict::{Dict, FieldRef};
use crate::storage::listpack::Order;
use crate::storage::mover::Mover;
use crate::storage::pass::{PassDepth, PassGain};
use crate::storage::quicklist::{Entry, NodeRef, Quicklist};
use crate::storage::stream::trimmed::Trimmed;
use crate::storage::stream::{Additions, Node, Stream, StreamId, Trim};
use crate::storage::zset::Zset;
use crate::storage::{EntryMut, EntryRef, Incoming, NewValue, Object, OwnedEntry, Shared, Table, Type};
use crate::types::compression::Codec;
use crate::types::json::{Document, Error as JsonError, Path, Value as JsonValue};
use crate::types::list::ListRef;
use crate::types::module::ModuleType;

/// Declares traits that forward to the `pub(crate)` methods of the same names. Rust has no visibility for a workspace,
/// but a trait's methods can be called only where the trait can be imported.
#[macro_export]
macro_rules! workspace_methods {
    ($($name:ident for $type:ty {
        $(const $constant:ident: $constant_type:ty;)*
        $(fn $method:ident $(<$generic:tt>)? ($($parameter:ident: $parameter_type:ty),*) $(-> $result:ty)?;)*
    })*) => {$(
        #[allow(clippy::needless_arbitrary_self_type, reason = "the macro treats `self` like any parameter")]
        pub trait $name {
            $(const $constant: $constant_type;)*
            $(fn $method $(<$generic>)? ($($parameter: $parameter_type),*) $(-> $result)?;)*
        }

        #[allow(clippy::needless_arbitrary_self_type, reason = "the macro treats `self` like any parameter")]
        impl $name for $type {
            $(const $constant: $constant_type = <$type>::$constant;)*
            $(
                #[inline(always)]
                fn $method $(<$generic>)? ($($parameter: $parameter_type),*) $(-> $result)? {
                    <$type>::$method($($parameter),*)
                }
            )*
        }
    )*};
}

workspace_methods! {
    AllocatorStatsMethods for AllocatorStats {
        fn for_info() -> AllocatorStats;
    }
    CodecMethods for Codec {
        fn has_sparse_dictionary(self: &Self, value: CompressedRef<'_>) -> bool;
        fn recompress(self: &Self, prefix_hash: u8, value: CompressedRef<'_>) -> Option<Compressed>;
        fn take_blocked_training(self: &Self) -> bool;
    }
    DictMethods for Dict {
        fn defragment(self: &mut Self);
        fn scan_short(self: &Self, cursor: u64, count: usize, visit: impl FnMut(FieldRef<'_>)) -> u64;
        fn shrink_to_fit(self: &mut Self);
        fn unexpired_len(self: &Self, now: i64) -> usize;
    }
    EntryMutMethods for EntryMut<'_> {
        fn replace_value(self: &mut Self, type_: Type, value: NewValue<'_>) -> Option<Box<Object>>;
        fn set_blessed(self: &mut Self, is_blessed: bool);
        fn value_type(self: &Self) -> Type;
    }
    EntryRefMethods for EntryRef<'_> {
        fn has_short_value(self: Self) -> bool;
        fn is_blessed(self: Self) -> bool;
        fn value_type(self: Self) -> Type;
    }
    IncomingMethods for Incoming {
        fn discard_received(self: &mut Self);
        fn release_spare(self: &mut Self);
    }
    LedgerMethods for Ledger {
        fn bytes_of(self: &Self, account: Account) -> usize;
        fn charge(self: &Self, account: Account, bytes: usize) -> Charge;
    }
    ListRefMethods for ListRef<'_> {
        fn visit_from(self: Self, index: usize, order: Order, visit: impl FnMut(Entry<'_>) -> ControlFlow<()>);
    }
    ModuleTypeMethods for ModuleType {
        fn find(rdb_id: u64) -> Option<(Type, ModuleType)>;
        fn of(type_: Type) -> Option<ModuleType>;
    }
    MoverMethods for Mover {
        fn end_pass(self: &mut Self) -> PassGain;
        fn set_depth(self: &mut Self, depth: PassDepth);
    }
    ObjectMethods for Object {
        fn prefetch_elements(self: &Self, names: &[&[u8]]);
        fn sampled_bytes(self: &Self, samples: NonZeroUsize) -> usize;
    }
    OutputMethods for Output {
        fn begin_bound(self: &mut Self, len_max: usize);
        fn borrowed_bytes(self: &Self) -> usize;
        fn end_bound(self: &mut Self) -> Option<usize>;
        fn muted() -> Output;
    }
    OwnedEntryMethods for OwnedEntry {
        fn new(key: &[u8], value: NewValue<'_>, type_: Type, expire: Option<i64>, lru: u32) -> OwnedEntry;
    }
    PathMethods for Path {
        fn create_parents(self: &mut Self, root: Option<JsonValue<'_>>, value: &mut Document) -> Result<bool, JsonError>;
    }
    QuicklistMethods for Quicklist {
        fn for_each_long_listpack(self: &Self, bytes_min: usize, visit: impl FnMut(&[u8]));
        fn for_each_node(self: &Self, visit: impl FnMut(NodeRef<'_>));
    }
    ReplyMethods for Reply<'_> {
        fn bulks(self: &mut Self, bytes: &[u8], lens: &[usize]);
    }
    SharedStringMethods for Shared<Vec<u8>> {
        fn mark_retained(self: &Self);
    }
    StreamAdditionsMethods for Additions {
        fn sweep(self: &mut Self, since: u64) -> bool;
    }
    StreamMethods for Stream {
        fn has_idempotency_records(self: &Self) -> bool;
        fn trim_entries(self: &mut Self, trim: Trim) -> Trimmed;
    }
    StreamNodeMethods for Node {
        fn filled(id: StreamId, len: usize, fill: impl FnOnce(&mut [u8]) -> bool) -> Option<(Node, u64)>;
    }
    TableMethods for Table {
        fn decode_cursor(self: &Self, cursor: u64) -> Option<u64>;
        fn encode_cursor(self: &Self, position: u64) -> u64;
        fn expiry_index_bytes(self: &Self) -> usize;
        fn next_due(self: &Self) -> Option<i64>;
        fn sample_expiring<'t>(self: &'t Self, rng: &mut Rng, count: usize, visit: impl FnMut(EntryRef<'t>));
        fn set_expire(self: &mut Self, hash: u64, key: &[u8], expire: Option<i64>) -> Option<Option<i64>>;
        fn take_expired(self: &mut Self, now: i64, limit: usize, visit: impl FnMut(EntryRef<'_>));
        fn place_at(self: &Self, fraction: u64) -> u64;
        fn insert<'a>(
            self: &'a mut Self, hash: u64, key: &[u8], value: NewValue<'_>, type_: Type, expire: Option<i64>, lru: u32
        ) -> EntryMut<'a>;
    }
    TempFileMethods for TempFile {
        fn budgeted_bytes(self: &Self) -> u64;
        fn with_budget(disk: Arc<dyn Disk>, path: PathBuf, budget: Option<(Arc<DiskBudget>, Content)>) -> Arc<TempFile>;
    }
    ZsetScanMethods for Zset {
        fn scan_short(self: &Self, cursor: u64, count: usize, visit: impl FnMut(f64, &[u8])) -> u64;
    }
}
