//! Manages the files to which unsent replies are spilled near the process's limit. `resp::output::spill` reads and
//! writes them.

use std::sync::atomic::Ordering::Relaxed;

use crate::resp::output::{FatalSize, SPILLED_OUTPUT_MIN, SpillSettings, spill_output, spilled_bytes};
use crate::service::snapshot;
use crate::state::client::closing::{self, Holder, Shortage};
use crate::state::pressure::{self, Level};
use crate::state::{ClientFlags, Clients, Server};

/// How long a failed save is retried after replies were deleted from a full disk. Writes are refused until one succeeds.
const SAVE_RETRY_US: u64 = 60_000_000;
/// Beyond the persistence files, spilled replies leave `1 / DISK_MARGIN_DIVISOR` of the data's plain size free.
const DISK_MARGIN_DIVISOR: u64 = 8;

/// Makes growing outputs spill once they take the process into the margin below its limit.
/// `margin` is the size of that margin.
pub(super) fn configure(server: &Server, margin: usize) {
    let budget = server.replication.disk_budget().clone();
    // Leave space for the next snapshot, and for the growth of an AOF until then.
    let plain_bytes = (server.memory_usage().data + server.keyspace.compression.saved_bytes()) as u64;
    let files = if server.config.appendonly { 2 } else { u64::from(!server.config.save.0.is_empty()) };
    budget.reply_reserve.store(files * plain_bytes + plain_bytes / DISK_MARGIN_DIVISOR, Relaxed);
    let settings = SpillSettings {
        disk: server.host.disk(),
        name: format!("temp-{}.replies", server.identity.process_id).into(),
        // Spill at most the process's memory limit: Redis could not hold more replies than that either.
        bytes_max: server.memory.process_limit as u64,
        budget,
    };
    let settings = server.config.client_output_spill.then_some(settings);
    server.memory.spill.configure(server.memory.pressure.headroom_beside(0), settings);
    server.memory.spill.set_fatal_size(fatal_size(server), margin / 2);
}

/// None if the process has survived beyond its limit.
fn fatal_size(server: &Server) -> Option<FatalSize> {
    let pressure = &server.memory.pressure;
    let limit = server.memory.process_limit;
    // With half of a transaction's reserve, a transaction first refuses its final reads, which keeps its connection.
    let reserve = pressure::fatal_reserve(limit) / 2;
    (pressure.level != Level::Exceeded).then(|| FatalSize {
        anonymous_bytes: limit.saturating_sub(reserve).saturating_sub_signed(pressure.charges.bytes),
        read_anonymous_bytes: server.host.anonymous_memory_reader(),
    })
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

/// Closes the clients with spilled replies if a file cannot be read, or if persistence or the replication log needs the
/// disk space. Deletes the files that are no longer used.
pub(super) fn cron(server: &mut Server) {
    let full_errors = server.host.disk().full_errors();
    let now = server.now.mono;
    let was_full = std::mem::replace(&mut server.memory.disk_full_errors, full_errors) < full_errors;
    let budget = server.replication.disk_budget();
    if was_full && budget.reply_bytes() > 0 {
        budget.claim();
        server.memory.retries_save_until = now.plus_us(SAVE_RETRY_US);
    }
    if was_full || server.memory.spill.is_unreadable() {
        close_spilled(server, "the disk with its spilled replies is full or failing");
    } else if budget.is_claimed() {
        close_spilled(server, "replication needs the disk space of its spilled replies");
    }
    if now < server.memory.retries_save_until {
        snapshot::retry_failed(server);
    }
    for file in server.memory.spill.release_unused() {
        server.keyspace.garbage.push_other(file, 0);
    }
}

fn close_spilled(server: &mut Server, reason: &'static str) {
    let clients = server.clients.iter();
    let holders = clients.map(|client| Holder { bytes: spilled_bytes(&client.out), id: client.id }).collect();
    closing::close_largest(server, holders, usize::MAX, Shortage::SpillFiles(reason));
}
