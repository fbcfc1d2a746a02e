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

#[cfg(test)]
mod tests {
    use super::*;

    const ELAPSED: Duration = Duration::from_millis(3);

    /// Its tolerance within `ELAPSED` is 16 ms.
    fn expiry() -> Expiry {
        let mut expiry = Expiry::default();
        expiry.note_write(Duration::from_millis(10));
        expiry.note_write(Duration::from_millis(1));
        expiry
    }

    #[test]
    fn ttls_agree_within_the_tolerance_and_are_ambiguous_near_their_end() {
        for (reference, candidate, agree, is_ambiguous) in [
            (1000, 1016, true, false),
            (1000, 1017, false, false),
            (5, 9, true, true),
            (6, 9, true, false),
            (MISSING, 16, true, true),
            (MISSING, 17, false, false),
            (MISSING, MISSING, true, false),
            (PERSISTENT, PERSISTENT, true, false),
            (PERSISTENT, 1, false, false),
            (PERSISTENT, MISSING, false, false),
        ] {
            for ttls in [Pair { reference, candidate }, Pair { reference: candidate, candidate: reference }] {
                assert_eq!(expiry().agree(&ttls, ELAPSED), agree, "{reference} {candidate}");
                assert_eq!(expiry().is_ambiguous(&ttls, ELAPSED), is_ambiguous, "{reference} {candidate}");
            }
        }
    }

    #[test]
    fn a_reading_must_match_its_own_servers_ttl() {
        let ttls = Pair { reference: 9496, candidate: 9510 };
        for (reference, candidate, unit_ms, expected) in
            [(9493, 9507, 1, true), (9507, 9493, 1, false), (9, 10, 1000, true), (9, 9, 1000, false)]
        {
            let values = Pair { reference, candidate };
            assert_eq!(expiry().are_readings_of(&values, unit_ms, &ttls, ELAPSED), expected, "{reference} {candidate}");
        }
        assert!(!expiry().can_be_ttls(&Pair { reference: 4, candidate: 5 }, ELAPSED));
    }
}
