//! Expiry of the keys that clients have written to a writable replica.

use std::ops::Bound;

use crate::base::time::UnixMillis;
use crate::keyspace::{DbIndex, Keyspace};
use crate::replication::Replication;

/// Maximum number of locally written keys that one cron run checks for expiry.
const OWN_KEYS_MAX: usize = 200;

/// Deletes expired keys that clients wrote to this replica, one batch per call.
pub(super) fn expire_own_keys(replication: &mut Replication, keyspace: &mut Keyspace, now: UnixMillis) {
    keyspace.now = now;
    // Each batch starts after the last key of the previous batch.
    let all = replication.own_expiring.len();
    let after = replication.own_expired_to.take();
    let found = match &after {
        Some(last) => replication.own_expiring.range((Bound::Excluded(last), Bound::Unbounded)),
        None => replication.own_expiring.range::<(u16, Vec<u8>), _>(..),
    };
    let looked_at: Vec<(u16, Vec<u8>)> = found.take(OWN_KEYS_MAX).cloned().collect();
    for (db, key) in &looked_at {
        let expire_at = keyspace.inspect(DbIndex(*db), key).and_then(|entry| entry.expire_at());
        if expire_at.is_none_or(|at| at < now.0) {
            if expire_at.is_some() {
                keyspace.db(DbIndex(*db)).expire(key);
            }
            replication.own_expiring.remove(&(*db, key.clone()));
        }
    }
    if looked_at.len() == OWN_KEYS_MAX && all > OWN_KEYS_MAX {
        replication.own_expired_to = looked_at.into_iter().next_back();
    }
}
