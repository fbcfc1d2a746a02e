//! Shrinks the keyspace's queues and tables once their content is gone. Their capacity counts as data.

use crate::base::Table;

use super::Keyspace;

/// Releases the capacity that a large command or an earlier, larger dataset has left behind. Called periodically.
pub fn shrink_keyspace_tables(keyspace: &mut Keyspace) {
    let events = &mut keyspace.events;
    events.touched.shrink_if_sparse();
    events.notifications.shrink_if_sparse();
    events.ready_keys.shrink_if_sparse();
    events.unindexed.shrink_if_sparse();
    keyspace.unsynced.shrink_tables();
    let key_count = keyspace.occupied.evictable_keys(&keyspace.dbs, &keyspace.exempt);
    keyspace.queues.shrink_ghosts(key_count);
}
