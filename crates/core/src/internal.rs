//! Items that Russet's other crates need, but that are excluded from the public API of the `russet` library.

use crate::resp::Reply;
use crate::storage::EntryRef;
use crate::storage::dict::Dict;
use crate::storage::expiry::ExpiryIndex;

pub use crate::base::build_info::{build_commit, set_build_commit};
pub use crate::config::extension::is_adaptive;
pub use crate::config::prefixes::{PREFIX_BYTES_MAX, PREFIXES_MAX, split_prefixes};
pub use crate::config::table::Extensions;
pub use crate::resp::output::spill::{
    SPILLED_OUTPUT_MIN, Spill, SpillSettings, spill_excess, spill_excess_reply, spill_output, spilled_bytes,
};
pub use crate::storage::arena::{
    advance_decay, advise_data_arena, decay_idle_arenas, keep_unused_pages, use_data_arena,
};
pub use crate::storage::prefetch::prefetch;

/// See `EntryRef::has_short_value`.
#[inline]
pub fn has_short_value(entry: EntryRef<'_>) -> bool {
    entry.has_short_value()
}

/// See `Dict::shrink_to_fit`.
pub fn shrink_dict(dict: &mut Dict) {
    dict.shrink_to_fit();
}

/// See `ExpiryIndex::select`.
pub fn select_expiries(index: &ExpiryIndex, indexes: Vec<usize>) -> impl Iterator<Item = (i64, u64)> {
    index.select(indexes)
}

/// See `Reply::bulks`.
pub fn reply_bulks(reply: &mut Reply<'_>, bytes: &[u8], lens: &[usize]) {
    reply.bulks(bytes, lens);
}

/// See `ExpiryIndex::forget`.
#[inline]
pub fn forget_expiry(index: &mut ExpiryIndex, at: i64, hash: u64) {
    index.forget(at, hash);
}

/// See `ExpiryIndex::insert_all`.
pub fn insert_expiries(index: &mut ExpiryIndex, records: &[(i64, u64)]) {
    index.insert_all(records);
}
