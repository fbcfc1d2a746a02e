//! Commands that protect the database behind the cache: leases (`CACHE.*`) and rate limits (`CL.THROTTLE`). They store
//! ordinary strings and are propagated as SET, DEL and UNLINK, so Redis can read the files and the replication stream.
//! Deliberately absent: the lease table (`keyspace/leases.rs`). Called by `dispatch` through the table.

mod get;
mod purge;
mod stats;
mod throttle;
mod write;

use crate::keyspace::{DbIndex, KeepTtl, Keyspace, Notify};
use crate::state::{Command, Propagation, Server};
use crate::storage::{NewValue, Type};

/// The commands of this family. CACHE.SET must follow CACHE.GET, which checks the permission for it by command number.
pub(crate) const COMMANDS: &[Command] = &[
    get::GET,
    write::SET,
    write::ABSENT,
    write::INVALIDATE,
    write::RELEASE,
    purge::PURGE,
    stats::STATS,
    throttle::THROTTLE,
];

/// Stores a string with the events of SET, and propagates it as SET. `text` is the value as GET returns it.
fn store(
    keyspace: &mut Keyspace,
    propagation: &mut Propagation,
    index: DbIndex,
    key: &[u8],
    value: NewValue<'_>,
    text: &[u8],
    expire_at: Option<i64>,
) {
    let mut db = keyspace.db(index);
    db.set_value(key, Type::String, value, expire_at.map_or(KeepTtl::Clear, KeepTtl::At));
    db.modified(key);
    db.notify(Notify::STRING, "set", key);
    let Some(at) = expire_at else { return propagation.instead(index, &[b"SET", key, text]) };
    db.notify(Notify::GENERIC, "expire", key);
    if propagation.enabled {
        propagation.instead(index, &[b"SET", key, text, b"PXAT", itoa::Buffer::new().format(at).as_bytes()]);
    }
}

/// Whether this server may keep a record of the key in its lease table, which requires that it sees every later write
/// of the key. A replica does not see the deletion of a missing key, and the source of a migrating slot redirects such
/// a deletion.
fn may_keep_record(server: &Server, db: DbIndex, key: &[u8]) -> bool {
    let slot = || server.keyspace.slot_in(db, key);
    !server.is_replica() && server.cluster.as_ref().is_none_or(|cluster| cluster.migrating_to(slot()).is_none())
}
