//! Replies that reveal a write which is not durable yet. They are held until the commit step releases them.

use crate::replication::quorum::Rule;
use crate::resp::output::Mark;
use crate::server::Server;

use super::{gates, write_error};

/// Called after a command of the client at `place`: holds back its reply, which begins at `position`, if the command
/// wrote, or saw a write that could still be lost. The keyspace has noted what the command saw: the keys that it looked
/// up, or all keys (`Unsynced::see_all`) if it reads without naming keys. Commands about the server instead of its data
/// (INFO, CONFIG, CLIENT, BGSAVE) see nothing and are answered at once; the numbers of keys in INFO and MEMORY STATS
/// are gauges.
#[inline(never)]
pub(crate) fn hold_reply(server: &mut Server, place: u32, position: u64, wrote: bool) {
    let seen = server.keyspace.unsynced.take_seen();
    let until = match wrote {
        true if server.keeps(Rule::HoldWrites) => server.persistence.aof.epoch,
        false if server.keeps(Rule::HoldReads) => seen,
        _ => 0,
    };
    if until > 0 {
        server.hold_output(place, position, until);
    }
}

/// While the file cannot be written or synced, nobody knows when a write will be safe. A reply that would have to wait
/// for that is replaced by an error. The reply begins at `mark`. Returns whether it was replaced. `changed`: the
/// command changed something itself, such as deleting an expired key.
#[cold]
pub(crate) fn refuse_unsynced(server: &mut Server, place: u32, mark: Mark, changed: bool) -> bool {
    let seen = server.keyspace.unsynced.seen();
    let aof = &server.persistence.aof;
    let waits = aof.holds_replies && (changed || (seen > 0 && !aof.is_released(seen)));
    let Some(error) = gates::append_only_refusal(server).filter(|_| waits) else { return false };
    if let Some(client) = server.clients.at(place) {
        client.out.truncate(mark);
    }
    write_error(server, place, &error.to_string());
    true
}
