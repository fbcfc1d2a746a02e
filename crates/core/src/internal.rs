//! Operations for the other crates that are not part of the `russet` library.

use crate::storage::dict::Dict;
use crate::storage::expiry::ExpiryIndex;

/// See `Dict::shrink_to_fit`.
pub fn shrink_dict(dict: &mut Dict) {
    dict.shrink_to_fit();
}

/// See `ExpiryIndex::select`.
pub fn select_expiries(index: &ExpiryIndex, indexes: Vec<usize>) -> impl Iterator<Item = (i64, u64)> {
    index.select(indexes)
}
