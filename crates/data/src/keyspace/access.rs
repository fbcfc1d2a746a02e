//! Switches the meaning of the entries' access bits when the eviction policy changes, and resets them in a background
//! scan.
//!
//! Under LFU the bits hold a time in minutes and a counter, under S3-FIFO a queue position and a counter, and under the
//! other policies a time in seconds. Misread under another policy, they would keep cold keys and evict hot keys for
//! hours. After a change, the bits of all keys are therefore reset incrementally, as if the keys had just been added. A
//! key that is accessed before the scan reaches it is reset too.

use super::{AccessPolicy, DbIndex, Keyspace, lru};
use crate::config::MaxmemoryPolicy;

/// The position of the scan that resets access bits.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Walk {
    db: usize,
    cursor: u64,
}

impl Keyspace {
    /// Tracks accesses as this eviction policy requires. `lfu_decay_time` applies only to the LFU policies.
    pub fn set_maxmemory_policy(&mut self, policy: MaxmemoryPolicy, lfu_decay_time: u32) {
        use MaxmemoryPolicy::*;
        self.set_access(match policy {
            AllkeysLfu | VolatileLfu | AllkeysAdaptive => AccessPolicy::Lfu,
            AllkeysLrm | VolatileLrm => AccessPolicy::Lrm,
            AllkeysS3fifo => AccessPolicy::Queues,
            AllkeysLru | VolatileLru | AllkeysRandom | VolatileRandom | VolatileTtl | NoEviction => AccessPolicy::Lru,
        });
        self.set_adaptive(policy == AllkeysAdaptive);
        self.policy.lfu_decay_time = if policy == AllkeysAdaptive { 0 } else { lfu_decay_time };
    }

    /// Sets the policy that interprets the access bits. Existing keys are converted by `renew_access`, and all have
    /// valid bits once it returns false.
    pub(crate) fn set_access(&mut self, access: AccessPolicy) {
        let before = std::mem::replace(&mut self.policy.access, access);
        self.renew_access_since(before);
        if before == AccessPolicy::Queues && access != before {
            // Free the ghost queue in the background: it takes two bytes per key.
            self.garbage.push_other(std::mem::take(&mut self.queues), 0);
        }
    }

    /// Starts resetting the access bits of existing keys, unless bits written under the policy `before` have the same
    /// meaning under the current policy.
    pub fn renew_access_since(&mut self, before: AccessPolicy) {
        let is_time = |access| matches!(access, AccessPolicy::Lru | AccessPolicy::Lrm);
        if before != self.policy.access && !(is_time(before) && is_time(self.policy.access)) {
            self.access_walk = Some(Walk::default());
        }
    }

    /// Are there keys left whose access bits must be reset?
    #[inline]
    pub fn is_renewing_access(&self) -> bool {
        self.access_walk.is_some()
    }

    /// Resets the access bits of some keys. False if no keys are left.
    pub fn renew_access(&mut self) -> bool {
        let Some(Walk { db, cursor }) = self.access_walk else { return false };
        let Some(state) = self.dbs.get_mut(db) else {
            self.access_walk = None;
            return false;
        };
        let mut keys = Vec::new();
        let next = state.table().scan(cursor, |entry| keys.push(entry.key().to_vec()));
        let bits = self.adaptive.as_ref().map_or(lru::initial(&self.policy, self.now), |adaptive| adaptive.unknown());
        for key in keys {
            let hash = state.table().hash(&key);
            if let Some(mut found) = state.get_mut(hash, &key) {
                found.entry.set_lru(bits);
            }
        }
        let db = if next == 0 { db + 1 } else { db };
        self.access_walk = Some(Walk { db, cursor: next });
        true
    }

    /// After SWAPDB, rewinds the scan to the lower-numbered of `a` and `b`, because the scan may have visited only one
    /// of the two databases.
    pub(super) fn restart_access_walk(&mut self, a: DbIndex, b: DbIndex) {
        if let Some(walk) = &mut self.access_walk {
            let first = usize::from(a.0.min(b.0));
            if first <= walk.db {
                *walk = Walk { db: first, cursor: 0 };
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::KeepTtl;
    use super::*;
    use crate::base::{KeyOrder, UnixMillis};
    use crate::storage::{NewValue, Type};

    #[test]
    fn changing_the_policy_frees_the_ghost_entries_of_s3fifo() {
        let mut keyspace = Keyspace::new(1, 5, KeyOrder::ByHash);
        keyspace.set_access(AccessPolicy::Queues);
        for n in 0..3000 {
            keyspace.db(DbIndex(0)).set_value(
                &[n as u8, (n >> 8) as u8],
                Type::String,
                NewValue::Int(n),
                KeepTtl::Clear,
            );
        }
        (0..1000).for_each(|_| assert!(keyspace.evict_from_queues(5)));
        keyspace.set_access(AccessPolicy::Queues);
        assert!(keyspace.queues.memory_bytes() > 2000);
        keyspace.set_access(AccessPolicy::Lfu);
        assert_eq!(keyspace.queues.memory_bytes(), 0);
    }

    #[test]
    fn a_policy_change_resets_the_access_bits_of_all_keys() {
        const KEYS: i64 = 3000;
        let mut keyspace = Keyspace::new(3, 5, KeyOrder::ByHash);
        // Choose a time whose LRU clock, misread as LFU bits, would mean a counter of 255 and a very recent access.
        let minutes = (1_700_000_000_000 / 60_000) & 0xffff;
        let unlucky = ((minutes << 8) | 255) * 1000;
        keyspace.now = UnixMillis(unlucky);
        for n in 0..KEYS {
            let db = DbIndex((n % 2) as u16);
            keyspace.db(db).set_value(n.to_string().as_bytes(), Type::String, NewValue::Int(n), KeepTtl::Clear);
        }
        keyspace.now = UnixMillis(1_700_000_000_000);
        let now = keyspace.now;
        let counters = |keyspace: &Keyspace| {
            let mut counters = Vec::new();
            for db in &keyspace.dbs {
                db.table().for_each(|entry| counters.push(lru::lfu_counter(entry.lru(), &keyspace.policy, now)));
            }
            counters
        };
        keyspace.set_access(AccessPolicy::Lfu);
        assert!(counters(&keyspace).contains(&255), "the dates are not unlucky");
        assert!(keyspace.renew_access() && keyspace.is_renewing_access());
        keyspace.swap(DbIndex(0), DbIndex(2));
        while keyspace.renew_access() {}
        let expected = lru::lfu_counter(lru::initial(&keyspace.policy, now), &keyspace.policy, now);
        assert_eq!(counters(&keyspace), vec![expected; KEYS as usize]);
        keyspace.set_access(AccessPolicy::Lrm);
        while keyspace.renew_access() {}
        for db in &keyspace.dbs {
            db.table().for_each(|entry| assert_eq!(lru::idle_ms(entry.lru(), now), 0));
        }
        // Keys that are added after a flush keep their initial access bits, so no reset is pending.
        keyspace.set_access(AccessPolicy::Lfu);
        assert!(keyspace.flush(None, false) > 0 && !keyspace.is_renewing_access());
        keyspace.set_access(AccessPolicy::Lru);
        while keyspace.renew_access() {}
        // LRU and LRM both store times, so no reset is needed.
        keyspace.set_access(AccessPolicy::Lrm);
        assert!(!keyspace.is_renewing_access());
    }
}
