//! Manages the files to which unsent replies are spilled near the process's limit. `resp::output::spill` reads and
//! writes them.

use russet_core::internal::{SPILLED_OUTPUT_MIN, SpillSettings, spill_output, spilled_bytes};

use crate::base::disk::Disk;
use crate::base::log;
use crate::server::memory::Memory;
use crate::server::{Action, ClientFlags, Clients, Server};
use crate::storage::alloc;

/// Makes growing outputs spill once they take the process into the margin below its limit.
pub(super) fn configure(server: &Server) {
    let settings = SpillSettings {
        disk: server.host.disk(),
        name: format!("temp-{}.replies", server.identity.process_id).into(),
        // Spill at most the process's memory limit: Redis could not hold more replies than that either.
        bytes_max: server.memory.process_limit as u64,
        reserved_bytes: 2 * (alloc::used_memory() + server.keyspace.compression.saved_bytes()) as u64,
    };
    server.memory.spill.configure(server.memory.pressure.room_beside(0), Some(settings));
}

/// Spills the largest outputs until `excess` bytes of memory are freed. Returns whether any were freed.
pub(super) fn spill_largest(clients: &mut Clients, excess: usize) -> bool {
    let candidates = clients.iter().filter(|client| !client.flags.has(ClientFlags::PEER));
    let sizes = candidates.map(|client| (client.out.owned_bytes(), client.id));
    let mut outputs: Vec<_> = sizes.filter(|&(bytes, _)| bytes >= SPILLED_OUTPUT_MIN).collect();
    outputs.sort_unstable();
    let mut freed = 0;
    while freed < excess
        && let Some(index) = outputs.pop().and_then(|(_, id)| clients.index_of(id))
    {
        freed += clients.at(index).map_or(0, |client| spill_output(&mut client.out, excess - freed));
        clients.recount_output(index);
    }
    freed > 0
}

/// Closes the clients with spilled replies if a file cannot be read, or if the disk has become full, because
/// persistence needs the space. Returns their number.
pub(super) fn close_after_disk_error(
    memory: &mut Memory,
    clients: &mut Clients,
    actions: &mut Vec<Action>,
    disk: &dyn Disk,
) -> u64 {
    let previous_errors = std::mem::replace(&mut memory.disk_full_errors, disk.full_errors());
    if memory.disk_full_errors <= previous_errors && !memory.spill.is_unreadable() {
        return 0;
    }
    let ids: Vec<_> = clients.iter().filter(|client| spilled_bytes(&client.out) > 0).map(|client| client.id).collect();
    for &id in &ids {
        log::warning(&format!("Closing client id={} with spilled replies: the disk is full or failing", id.0));
        clients.close(actions, id, false);
    }
    ids.len() as u64
}
