//! Manages the files to which unsent replies are spilled near the process's limit. `resp::output::spill` reads and
//! writes them.

use russet_core::internal::{SPILLED_OUTPUT_MIN, SpillSettings, spill_output, spilled_bytes};

use crate::base::log;
use crate::server::{ClientFlags, Clients, Server};
use crate::storage::alloc;

/// Makes growing outputs spill once the allocator's total exceeds `threshold`.
pub(super) fn configure(server: &Server, threshold: usize) {
    let settings = SpillSettings {
        disk: server.host.disk(),
        name: format!("temp-{}.replies", server.identity.process_id).into(),
        // Spill at most the process's memory limit: Redis could not hold more replies than that either.
        bytes_max: server.memory.process_limit as u64,
        reserved_bytes: 2 * (alloc::used_memory() + server.keyspace.compression.saved_bytes()) as u64,
    };
    server.memory.spill.configure(threshold, Some(settings));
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

/// Releases unused files. Closes the clients with spilled replies if a file cannot be read, or if the disk has become
/// full, because persistence needs the space.
pub(super) fn cron(server: &mut Server) {
    let full_errors = server.host.disk().full_errors();
    let is_disk_full = std::mem::replace(&mut server.memory.disk_full_errors, full_errors) < full_errors;
    if is_disk_full || server.memory.spill.is_unreadable() {
        let affected = server.clients.iter().filter(|client| spilled_bytes(&client.out) > 0);
        for id in affected.map(|client| client.id).collect::<Vec<_>>() {
            log::warning(&format!("Closing client id={} with spilled replies: the disk is full or failing", id.0));
            server.close_client(id, false);
            server.stats.evicted_clients += 1;
        }
    }
    for file in server.memory.spill.release_unused() {
        server.keyspace.garbage.push_other(file, 0);
    }
}
