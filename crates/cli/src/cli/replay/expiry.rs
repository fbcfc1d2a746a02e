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

    /// Can these numbers be one TTL in milliseconds? Small numbers cannot be told from counters.
    pub(super) fn can_be_ttls(&self, values: &Pair<i64>, elapsed: Duration) -> bool {
        values.reference > 10 * self.tolerance_ms(elapsed) && self.agree(values, elapsed)
    }

    /// Are `values` what each server reports, in units of `unit_ms`, within `elapsed` of having reported `ttls`?
    pub(super) fn are_readings_of(
        &self,
        values: &Pair<i64>,
        unit_ms: i64,
        ttls: &Pair<i64>,
        elapsed: Duration,
    ) -> bool {
        let drift_ms = elapsed.as_millis() as i64 + ROUNDING_MS;
        let rounded = |ttl: i64| ttl.saturating_add(unit_ms / 2) / unit_ms;
        let readings = |ttl: i64| rounded(ttl - drift_ms)..=rounded(ttl.saturating_add(drift_ms));
        self.can_be_ttls(ttls, elapsed)
            && readings(ttls.reference).contains(&values.reference)
            && readings(ttls.candidate).contains(&values.candidate)
    }

    /// Given a key's TTLs before a batch, can it have expired for only one server's commands?
    pub(super) fn is_ambiguous(&self, ttls: &Pair<i64>, elapsed: Duration) -> bool {
        let shorter = ttls.reference.min(ttls.candidate);
        let longer = ttls.reference.max(ttls.candidate);
        longer >= 0 && shorter <= elapsed.as_millis() as i64 + ROUNDING_MS && self.agree(ttls, elapsed)
    }
}
