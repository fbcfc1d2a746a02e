//! The limits that the fast paths of `cjson` and `cmsgpack` share.

/// The maximum length of encoded data on the fast path.
pub(super) const BYTES_MAX: usize = 256 << 10;
/// A buffer of up to this size is kept for the next call.
pub(super) const KEPT_MAX: usize = 64 << 10;
/// The cost of writing one byte, in bytes copied.
pub(super) const BYTE_WORK: usize = 16;
/// The cost of traversing a table. It is high because a table may have many empty slots.
pub(super) const TABLE_WORK: usize = 64 << 10;
