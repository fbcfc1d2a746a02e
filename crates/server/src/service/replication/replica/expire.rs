//! Expiry of the keys that clients have written to a writable replica.
//!
//! `Replication::own_expiring` lists those keys as pairs of database and name. `own_expired_to` is the cursor in that
//! list.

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
    let key_count = replication.own_expiring.len();
    let after = replication.own_expired_to.take();
    let found = match &after {
        Some(last) => replication.own_expiring.range((Bound::Excluded(last), Bound::Unbounded)),
        None => replication.own_expiring.range::<(u16, Vec<u8>), _>(..),
    };
    let batch: Vec<(u16, Vec<u8>)> = found.take(OWN_KEYS_MAX).cloned().collect();
    for (db, key) in &batch {
        let expire_at = keyspace.inspect(DbIndex(*db), key).and_then(|entry| entry.expire_at());
        let has_expired = expire_at.is_some_and(|at| at < now.0);
        if has_expired {
            keyspace.db(DbIndex(*db)).expire(key);
        }
        // A key that is gone, or has lost its TTL, needs no further checks.
        if has_expired || expire_at.is_none() {
            replication.own_expiring.remove(&(*db, key.clone()));
        }
    }
    // Keep a cursor only if more keys may follow. Without one, the next call starts at the first key.
    if batch.len() == OWN_KEYS_MAX && key_count > OWN_KEYS_MAX {
        replication.own_expired_to = batch.into_iter().next_back();
    }
}
