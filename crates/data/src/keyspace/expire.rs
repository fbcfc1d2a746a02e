//! Active expiry: expired keys are deleted without being looked up, in slices.
//!
//! Redis samples keys with an expiry. Here the table finds the expired keys (`storage::table::expiries`), so a key is
//! deleted within one cycle of its expiry time, however many other keys there are.

use super::db::is_due;
use super::{Keyspace, OnDue};
use crate::base::Rng;

/// `polled_next_due` runs twice in every turn. With more databases in use than this, it returns the time that cron or
/// the last slice found, so a key with a very short TTL can be deleted one cron interval late.
const POLLED_DATABASES_MAX: usize = 16;

impl Keyspace {
    /// Deletes up to `limit` expired keys. Returns their number; fewer than `limit` means that no expired key is left.
    #[cfg(test)]
    pub(super) fn active_expire_slice(&mut self, limit: usize) -> usize {
        let mut removed = 0;
        loop {
            let (count, is_finished) = self.active_expire_step(limit - removed);
            removed += count;
            if is_finished || removed == limit {
                return removed;
            }
        }
    }

    /// Deletes up to `limit` expired keys, in a time proportional to `limit`. Returns their number, and whether no
    /// expired key is left.
    pub fn active_expire_step(&mut self, limit: usize) -> (usize, bool) {
        // A key has expired when its expiry time lies before `now`.
        let mut removed = 0;
        let last = self.now.0 - 1;
        let databases = if self.policy.on_due == OnDue::Delete { self.occupied.0.len() } else { 0 };
        for position in 0..databases {
            let db = self.occupied.0[position];
            let due = self.db(db).state().take_due_keys(last, limit - removed);
            removed += due.len();
            for key in due {
                self.db(db).expire(&key);
            }
            if self.db(db).state().table().next_due().is_some_and(|at| at <= last) {
                return (removed, false);
            }
        }
        (removed, true)
    }

    /// The time at which to look for expired keys or hash fields: their first expiry, or earlier if such a key was deleted
    /// or its TTL extended. None if nothing expires, or this server does not delete expired keys itself.
    pub fn next_due(&self) -> Option<i64> {
        if self.policy.on_due != OnDue::Delete {
            return None;
        }
        self.find_next_due()
    }

    /// Like `next_due`, in constant time. With many databases, it can be late.
    #[inline]
    pub fn polled_next_due(&self) -> Option<i64> {
        if self.occupied.0.len() <= POLLED_DATABASES_MAX {
            return self.next_due();
        }
        if self.policy.on_due == OnDue::Delete { self.sampled_next_due } else { None }
    }

    /// Estimates the share of the keys with an expiry that have expired but are not deleted yet.
    pub fn expired_share(&self) -> f64 {
        let mut rng = Rng::new(self.now.0 as u64);
        let mut expired = 0.0;
        let mut expiring = 0;
        for (_, db) in self.occupied.of(&self.dbs) {
            expiring += db.expiring();
            if db.table().next_due().is_some_and(|at| at < self.now.0) {
                let mut due = 0;
                let mut seen = 0;
                db.table().sample_expiring(&mut rng, 64, |entry| {
                    due += u32::from(is_due(entry.expire_at(), self.now.0));
                    seen += 1;
                });
                expired += db.expiring() as f64 * f64::from(due) / f64::from(seen.max(1));
            }
        }
        expired / expiring.max(1) as f64
    }

    /// Updates what `polled_next_due` returns while many databases are in use.
    pub(super) fn sample_next_due(&mut self) {
        if self.occupied.0.len() > POLLED_DATABASES_MAX {
            self.sampled_next_due = self.find_next_due();
        }
    }

    fn find_next_due(&self) -> Option<i64> {
        let mut next = None;
        for (_, db) in self.occupied.of(&self.dbs) {
            if db.has_expiries() {
                next = [next, db.next_due()].into_iter().flatten().min();
            }
        }
        next
    }
}

#[cfg(test)]
mod tests {
    use super::super::{DbIndex, KeepTtl};
    use super::*;
    use crate::base::{KeyOrder, UnixMillis};
    use crate::storage::{NewValue, Type};

    #[test]
    fn active_expiry_deletes_exactly_the_expired_keys() {
        let mut keyspace = Keyspace::new(2, 9, KeyOrder::ByHash);
        keyspace.now = UnixMillis(0);
        for n in 0..5000i64 {
            let mut db = keyspace.db(DbIndex((n % 2) as u16));
            let at = if n % 5 == 0 { 777 } else { n };
            db.set_value(format!("k{n}").as_bytes(), Type::String, NewValue::Int(at), KeepTtl::At(at));
        }
        keyspace.now = UnixMillis(1000);
        let expected = (0..5000).filter(|n| if n % 5 == 0 { true } else { *n < 1000 }).count();
        let mut removed = 0;
        loop {
            let slice = keyspace.active_expire_slice(100);
            assert!(slice <= 100);
            removed += slice;
            if slice < 100 {
                break;
            }
        }
        assert_eq!((removed, keyspace.total_keys()), (expected, 5000 - expected));
        assert_eq!(keyspace.dbs[0].expiring() + keyspace.dbs[1].expiring(), 5000 - expected);
    }

    #[test]
    fn the_average_time_to_live_follows_every_change() {
        let mut keyspace = Keyspace::new(1, 9, KeyOrder::ByHash);
        keyspace.now = UnixMillis(1000);
        let average = |keyspace: &Keyspace| keyspace.db_size(DbIndex(0)).2;
        assert_eq!(average(&keyspace), 0);
        let mut db = keyspace.db(DbIndex(0));
        for (key, at) in [(b"a", 2000), (b"b", 4000), (b"c", i64::MAX)] {
            db.set_value(key, Type::String, NewValue::Int(1), KeepTtl::At(at));
        }
        db.set_value(b"d", Type::String, NewValue::Int(1), KeepTtl::Clear);
        assert!(average(&keyspace) > i64::MAX / 4);
        keyspace.db(DbIndex(0)).delete(b"c");
        assert_eq!(average(&keyspace), 2000);
        keyspace.now = UnixMillis(2500);
        assert_eq!((keyspace.active_expire_slice(10), average(&keyspace)), (1, 1500));
        keyspace.db(DbIndex(0)).set_expire(b"b", Some(3500));
        assert_eq!(average(&keyspace), 1000);
        // An expired key that is not deleted yet must not make the average TTL negative.
        keyspace.now = UnixMillis(9000);
        assert_eq!(average(&keyspace), 0);
        keyspace.db(DbIndex(0)).set_expire(b"b", None);
        assert_eq!(average(&keyspace), 0);
    }

    #[test]
    fn among_many_databases_the_next_expiry_is_found_by_cron_and_by_each_slice() {
        let mut keyspace = Keyspace::new(100, 9, KeyOrder::ByHash);
        for n in 0..100 {
            keyspace.db(DbIndex(n)).set_value(b"k", Type::String, NewValue::Int(0), KeepTtl::At(1000 - i64::from(n)));
        }
        keyspace.forget_empty_databases();
        assert_eq!(keyspace.polled_next_due(), Some(901));
        keyspace.now = UnixMillis(951);
        assert_eq!((keyspace.active_expire_slice(100), keyspace.active_expire_fields_slice(100)), (50, 0));
        assert_eq!(keyspace.polled_next_due(), Some(951));
    }
}
