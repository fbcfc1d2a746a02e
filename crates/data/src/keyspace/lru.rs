//! The 24 bits of access information in every entry.
//!
//! LRU: the second of the last access by the wall clock, modulo 2^24 (194 days). LFU: the minute of the last access,
//! modulo 2^16 (45 days), and an 8-bit counter that grows with the logarithm of accesses (a probabilistic counter after
//! Morris) and decays with time.
//!
//! An access time in the future means that the clock was set back since, not that the bits wrapped around: otherwise
//! the keys in use would be evicted first. Both clocks reserve the last day of their range to detect this.

use crate::base::{Rng, UnixMillis};

use super::{KeyspacePolicy, s3fifo};

const CLOCK_MAX: u32 = (1 << 24) - 1;
const MINUTES_MAX: u32 = (1 << 16) - 1;
pub(super) const LFU_INIT: u32 = 5;
/// The largest backward adjustment of the wall clock that is tolerated, in seconds.
const BACK_SECONDS_MAX: u32 = 24 * 60 * 60;

/// The longest idle time that the bits can express.
const IDLE_SECONDS_MAX: u32 = CLOCK_MAX - BACK_SECONDS_MAX;

/// The meaning of the access bits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AccessPolicy {
    /// Time of the last access.
    Lru,
    /// Frequency of accesses.
    Lfu,
    /// Time of the last modification; reads do not update it.
    Lrm,
    /// S3-FIFO: the key's queue position, and its number of uses since it was enqueued (see `s3fifo`).
    Queues,
}

/// The clock of the access bits, in seconds.
pub fn lru_clock(now: UnixMillis) -> u32 {
    (now.0 / 1000) as u32 & CLOCK_MAX
}

/// Milliseconds since the last access, in steps of a second.
pub fn idle_ms(lru: u32, now: UnixMillis) -> u64 {
    let seconds = lru_clock(now).wrapping_sub(lru) & CLOCK_MAX;
    if seconds > IDLE_SECONDS_MAX { 0 } else { u64::from(seconds) * 1000 }
}

/// The access bits of a key that was last accessed this many seconds ago.
pub(crate) fn lru_of_idle(idle_seconds: u64, now: UnixMillis) -> u32 {
    lru_clock(now).wrapping_sub(idle_seconds.min(u64::from(IDLE_SECONDS_MAX)) as u32) & CLOCK_MAX
}

pub(super) fn minutes(now: UnixMillis) -> u32 {
    (now.0 / 60_000) as u32 & MINUTES_MAX
}

/// The LFU access bits of a key that has this frequency `counter` and is accessed now.
pub(crate) fn lfu_of_counter(counter: u8, now: UnixMillis) -> u32 {
    minutes(now) << 8 | u32::from(counter)
}

/// The frequency counter in the access bits `lru`, reduced by its decay since the last access.
pub fn lfu_counter(lru: u32, policy: &KeyspacePolicy, now: UnixMillis) -> u8 {
    let counter = lru & 255;
    if policy.lfu_decay_time == 0 {
        return counter as u8;
    }
    let elapsed = minutes(now).wrapping_sub(lru >> 8) & MINUTES_MAX;
    let elapsed = if elapsed > MINUTES_MAX - BACK_SECONDS_MAX / 60 { 0 } else { elapsed };
    counter.saturating_sub(elapsed / policy.lfu_decay_time) as u8
}

/// The access bits of a key without any recorded access.
pub fn initial(policy: &KeyspacePolicy, now: UnixMillis) -> u32 {
    match policy.access {
        AccessPolicy::Queues => s3fifo::UNKNOWN,
        AccessPolicy::Lfu => lfu_of_counter(LFU_INIT as u8, now),
        AccessPolicy::Lru | AccessPolicy::Lrm => lru_clock(now),
    }
}

/// A key's idle time or access frequency, as given in an RDB file or a request.
#[derive(Clone, Copy, Debug, Default)]
pub struct AccessNotes {
    /// Seconds since the last access.
    pub idle_seconds: Option<u64>,
    /// The frequency counter.
    pub frequency: Option<u8>,
}

impl AccessNotes {
    /// The access bits of a new key: its frequency under LFU, its idle time under LRU and LRM, or else the default.
    pub(crate) fn bits(self, policy: &KeyspacePolicy, now: UnixMillis) -> u32 {
        match (policy.access, self) {
            (AccessPolicy::Lfu, AccessNotes { frequency: Some(counter), .. }) => lfu_of_counter(counter, now),
            (AccessPolicy::Lru | AccessPolicy::Lrm, AccessNotes { idle_seconds: Some(seconds), .. }) => {
                lru_of_idle(seconds, now)
            }
            _ => initial(policy, now),
        }
    }
}

/// The key's access bits after a read or another access.
#[inline]
pub(crate) fn accessed(lru: u32, policy: &KeyspacePolicy, now: UnixMillis, rng: &mut Rng) -> u32 {
    match policy.access {
        AccessPolicy::Lru => lru_clock(now),
        AccessPolicy::Lrm => lru,
        AccessPolicy::Queues => s3fifo::used(lru),
        AccessPolicy::Lfu => {
            let counter = lfu_counter(lru, policy, now);
            let base = u32::from(counter).saturating_sub(LFU_INIT);
            let chance = 1.0 / f64::from(base * policy.lfu_log_factor + 1);
            let counter = if counter < 255 && rng.unit() < chance { counter + 1 } else { counter };
            lfu_of_counter(counter, now)
        }
    }
}

/// The later of a replica's own access time and its master's hint. Loading stamps keys too, but is no access.
pub(super) fn merged_time(own: u32, hint: u32, now: UnixMillis, loaded_at: UnixMillis) -> u32 {
    let own_idle_ms = idle_ms(own, now);
    let seconds_since_load = (now.0 / 1000).abs_diff(loaded_at.0 / 1000);
    let is_used_since_load = own_idle_ms / 1000 < seconds_since_load;
    if is_used_since_load && own_idle_ms < idle_ms(hint, now) { own } else { hint }
}

/// The higher of a replica's own frequency and its master's hint. The initial counter of a loaded key does not count.
pub(super) fn merged_frequency(
    own: u32,
    hint: u32,
    policy: &KeyspacePolicy,
    now: UnixMillis,
    loaded_at: UnixMillis,
) -> u32 {
    let is_initial = own == initial(policy, loaded_at);
    let is_higher = lfu_counter(own, policy, now) > lfu_counter(hint, policy, now);
    if is_higher && !is_initial { own } else { hint }
}

/// The key's access bits after its value is replaced.
#[inline]
pub(super) fn overwritten(lru: u32, policy: &KeyspacePolicy, now: UnixMillis, rng: &mut Rng) -> u32 {
    match policy.access {
        AccessPolicy::Lfu | AccessPolicy::Queues => accessed(lru, policy, now, rng),
        AccessPolicy::Lru | AccessPolicy::Lrm => lru_clock(now),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counters_grow_with_use_and_decay_with_time() {
        let policy = KeyspacePolicy { access: AccessPolicy::Lfu, ..KeyspacePolicy::default() };
        let (mut rng, mut now) = (Rng::new(1), UnixMillis(1_700_000_000_000));
        let mut lru = initial(&policy, now);
        (0..10_000).for_each(|_| lru = accessed(lru, &policy, now, &mut rng));
        let hot = lfu_counter(lru, &policy, now);
        assert!((30..100).contains(&hot), "{hot}");
        now.0 += 10 * 60_000;
        assert_eq!(lfu_counter(lru, &policy, now), hot - 10);
    }

    #[test]
    fn a_clock_that_is_set_back_makes_no_key_idle() {
        let policy = KeyspacePolicy { access: AccessPolicy::Lfu, ..KeyspacePolicy::default() };
        let now = UnixMillis(1_700_000_000_000);
        for back_ms in [1000, 61_000, 3_600_000, 86_400_000] {
            let before = UnixMillis(now.0 - back_ms);
            assert_eq!(idle_ms(lru_clock(now), before), 0);
            assert_eq!(lfu_counter(lfu_of_counter(200, now), &policy, before), 200);
        }
        assert_eq!(idle_ms(lru_of_idle(u64::MAX, now), now), u64::from(IDLE_SECONDS_MAX) * 1000);
        let month = 30 * 86_400_000;
        assert_eq!(idle_ms(lru_clock(now), UnixMillis(now.0 + month)), month as u64);
        assert_eq!(lfu_counter(lfu_of_counter(200, now), &policy, UnixMillis(now.0 + month)), 0);
    }

    #[test]
    fn idle_time_survives_the_wrap_of_the_clock() {
        let now = UnixMillis((i64::from(CLOCK_MAX) + 5) * 1000);
        assert_eq!(idle_ms(lru_of_idle(100, now), now), 100_000);
    }
}
