//! Expiry of the keys that clients have written to a writable replica.
//!
//! `Replication::own_expiring` lists those keys as pairs of database and name. `own_expired_to` is the cursor in that
//! list.

use std::ops::Bound;

use crate::base::UnixMillis;
use crate::dispatch::deliver;
use crate::keyspace::{DbIndex, Keyspace};
use crate::replication::Replication;
use crate::state::Server;
use crate::time_share;

/// The number of locally written keys that one batch checks for expiry.
const OWN_KEYS_MAX: usize = 200;
/// Another batch follows if at least this many keys of the last one were gone or had expired.
const REMOVED_MIN: usize = OWN_KEYS_MAX / 10;
/// The time budget of one call, in microseconds.
const SLICE_US: u64 = 500;

/// Deletes expired keys that clients wrote to this replica, until few are found or the time slice is used.
pub fn expire_own_keys(server: &mut Server) {
    let until = server.host.mono_us() + time_share::slice_us(server, SLICE_US);
    loop {
        let removed_count = expire_batch(&mut server.replication, &mut server.keyspace, server.now.unix());
        deliver::after_command(server);
        let has_more = removed_count >= REMOVED_MIN;
        server.replication_state.has_own_expired_keys = has_more;
        if !has_more || server.host.mono_us() >= until {
            return;
        }
    }
}

/// Must `expire_own_keys` continue in the next turn?
#[inline]
pub fn has_own_expired_keys(server: &Server) -> bool {
    server.replication_state.has_own_expired_keys
}

/// Checks one batch of keys. Returns how many of them need no further checks.
fn expire_batch(replication: &mut Replication, keyspace: &mut Keyspace, now: UnixMillis) -> usize {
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
    key_count - replication.own_expiring.len()
}
