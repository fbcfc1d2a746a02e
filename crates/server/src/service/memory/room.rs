//! Makes writers wait until eviction, defragmentation and lazy freeing have made room for their data. Deliberately
//! absent: that work itself (`dispatch::{memory, defrag}`), and the choice of the requests that wait
//! (`dispatch::backpressure`).

use crate::dispatch::backpressure;
use crate::state::Server;

/// Begins or ends the wait. The resumed writers execute later in the same turn, before any new input is read.
pub(super) fn regulate(server: &mut Server) {
    server.memory.purge.take_if(|token| token.strong_count() == 0);
    let lacks_room = server.memory.has_eviction_debt || server.awaits_pages();
    let has_ended = server.memory.awaits_room && !lacks_room;
    server.memory.awaits_room = lacks_room;
    server.memory.update_gate();
    if has_ended {
        backpressure::resume_writers(&mut server.clients, &mut server.memory, &mut server.waiters.unblocked);
    }
}
