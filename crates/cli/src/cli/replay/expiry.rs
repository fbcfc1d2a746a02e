//! Tells a wrong TTL from the differences that time causes. Everything here is pure.
//!
//! The two servers execute a command at slightly different times. A relative TTL therefore ends at different times too,
//! and a key can expire between the two executions of a later command. Each batch reads the TTLs of its keys before
//! and after its commands, which shows whether that can have happened.

use std::time::Duration;

use super::Pair;

/// The replies of PTTL that are no times.
pub(super) const PERSISTENT: i64 = -1;
pub(super) const MISSING: i64 = -2;
/// Covers the rounding of both servers' clocks to milliseconds.
const ROUNDING_MS: i64 = 2;

#[derive(Default)]
pub(super) struct Expiry {
    /// The longest time that a write with a TTL has taken on both servers together.
    skew: Duration,
}

/// When a batch was executed.
#[derive(Clone, Copy)]
pub(super) struct Timing {
    pub(super) start_unix_ms: i64,
    pub(super) elapsed: Duration,
}

impl Expiry {
    /// How far the expiry times of one key can be apart on the two servers.
    pub(super) fn skew(&self) -> Duration {
        self.skew + Duration::from_millis(ROUNDING_MS as u64)
    }

    pub(super) fn note_write(&mut self, elapsed: Duration) {
        self.skew = self.skew.max(elapsed);
    }

    /// How far the TTLs of one key can be apart, if they were read within `elapsed`.
    pub(super) fn tolerance_ms(&self, elapsed: Duration) -> i64 {
        (self.skew() + elapsed).as_millis() as i64 + 1
    }

    pub(super) fn agree(&self, ttls: &Pair<i64>, elapsed: Duration) -> bool {
        let Pair { reference, candidate } = *ttls;
        if reference == PERSISTENT || candidate == PERSISTENT {
            return reference == candidate;
        }
        reference.max(0).abs_diff(candidate.max(0)) <= self.tolerance_ms(elapsed) as u64
    }

    /// Given a key's TTLs before a batch, can it have expired for only one server's commands?
    pub(super) fn is_ambiguous(&self, ttls: &Pair<i64>, elapsed: Duration) -> bool {
        let shorter = ttls.reference.min(ttls.candidate);
        let longer = ttls.reference.max(ttls.candidate);
        longer >= 0 && shorter <= elapsed.as_millis() as i64 + ROUNDING_MS && self.agree(ttls, elapsed)
    }
}
