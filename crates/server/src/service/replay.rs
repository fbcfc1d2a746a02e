//! Executes one write of a replication stream or an AOF. Called by `replication` and `load`.

use crate::dispatch::{call, compression};
use crate::resp::{CommandError, UNLINK_MOVED};
use crate::service::slot_migration::{export, import};
use crate::state::context::BigArg;
use crate::state::{ClientIndex, CommandId, Server};

/// Like `call::replay`, for a replication stream or an AOF, where writes to slots being imported are interleaved with
/// other writes. `bigs` holds the allocations of the long arguments in `argv`. It only saves copying them, so it need
/// not be passed on.
pub(crate) fn replay(
    server: &mut Server,
    index: ClientIndex,
    id: CommandId,
    argv: &[&[u8]],
    bigs: &[BigArg],
) -> Result<(), CommandError> {
    if server.keyspace.has_arrivals()
        && let Some(client) = server.clients.get_at(index)
        && let Some(slot) = export::slot_of_write(&server.commands, &server.keyspace, client.db, argv)
        && let Some(number) = server.keyspace.arrival_of(slot)
    {
        return import::execute(server, index, number, id, argv);
    }
    // `UNLINK_MOVED` is UNLINK in a special letter case, which a master uses for the keys of slots that it has lost.
    if argv.first() == Some(&UNLINK_MOVED) {
        // The key has moved to another node, so its deletion causes no keyspace notification.
        let earlier = server.keyspace.events.notifications.len();
        let result = call::replay(server, index, id, argv, &[]);
        server.keyspace.events.notifications.truncate(earlier);
        return result;
    }
    let queued = server.keyspace.compression.queued_bytes();
    let result = call::replay(server, index, id, argv, bigs);
    compression::throttle_to_compression(&mut server.keyspace, &*server.host, queued);
    result
}
