//! How much data a server holds before it evicts keys or refuses writes, according to its INFO. Amounts are comparable
//! with `Fields::data_memory`. Deliberately absent: how much memory given keys need. Called by `spread`, `restore` and
//! `migrate`.

use super::client::Fields;

/// The size classes per doubling of Russet, and those of Redis and Valkey.
const FINE_CLASSES: u64 = 8;
const COARSE_CLASSES: u64 = 4;

const CLASS_STEP_MIN: u64 = 16;
/// Russet limits its data once its resident memory is within this share of the process's limit, or within these bounds.
const MARGIN_DIVISOR: u64 = 16;
const MARGIN_BYTES_MIN: u64 = 4 << 20;
const MARGIN_BYTES_MAX: u64 = 512 << 20;
/// Resident memory that is not data: stacks and buffers, and `1 / RESIDENT_DIVISOR` for the allocator and huge pages.
const RESIDENT_BYTES: u64 = 6 << 20;
const RESIDENT_DIVISOR: u64 = 32;
/// How far `RESIDENT_BYTES` overstates the resident memory of an idle server.
const TOLERANCE_BYTES: u64 = 2 << 20;

/// The two limits of a server's data. `u64::MAX` is no limit.
#[derive(Clone, Copy, Debug)]
pub struct Capacity {
    pub maxmemory: u64,
    /// An estimate of the data that fit within the process's memory limit. Only Russet reports that limit.
    pub process_bytes: u64,
}

impl Capacity {
    pub fn of(info: &Fields) -> Capacity {
        let maxmemory = match info.number("maxmemory") {
            0 => u64::MAX,
            bytes => bytes,
        };
        let process_bytes = match info.number("process_memory_limit") {
            0 => u64::MAX,
            limit => {
                let margin_bytes = (limit / MARGIN_DIVISOR).clamp(MARGIN_BYTES_MIN, MARGIN_BYTES_MAX);
                let resident_bytes = RESIDENT_BYTES + limit / RESIDENT_DIVISOR;
                limit.saturating_sub(margin_bytes + resident_bytes)
            }
        };
        Capacity { maxmemory, process_bytes }
    }

    /// The capacity if the estimate is too low by its whole tolerance.
    pub fn at_best(self) -> Capacity {
        Capacity { process_bytes: self.process_bytes.saturating_add(TOLERANCE_BYTES), ..self }
    }

    /// The stricter of the two limits.
    pub fn bytes(self) -> u64 {
        self.maxmemory.min(self.process_bytes)
    }
}

/// The size of an allocation of `bytes` on the server with this INFO. The smallest sizes are overestimated by up to 8
/// bytes.
pub fn size_class(bytes: u64, info: &Fields) -> u64 {
    let classes_per_doubling = if info.0.contains_key("russet_version") { FINE_CLASSES } else { COARSE_CLASSES };
    let step = bytes.next_power_of_two() / 2 / classes_per_doubling;
    bytes.next_multiple_of(step.max(CLASS_STEP_MIN))
}
