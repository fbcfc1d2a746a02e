//! Keeps the working memory within its budget, and the process within its limit. Deliberately absent: the accounts
//! themselves (`state::memory`) and eviction (`dispatch::memory`). Called by `node`.

mod accumulation;
mod backlog;
mod decision;
mod process_limit;
mod relief;
mod reply_spill;
mod room;
pub mod uploads;

pub use accumulation::{check_client_state, check_script_cache};

use crate::base::Account;
use crate::dispatch::memory;
use crate::state::Server;
use crate::state::client::messages;
use crate::storage::alloc;
use crate::time_share;

/// Microseconds of freeing retained strings in one run of cron.
const SWEEP_US: u64 = 200;
/// With less unread output, the clients are not searched for stalled ones.
const WATCHED_OUTPUT_MIN: usize = 256 * 1024;

/// Does `regulate` have anything to do in this turn?
#[inline]
pub fn is_due(server: &Server) -> bool {
    server.persistence.running.is_some()
        || server.persistence.aof.syncing_since.is_some()
        || !server.slot_moves.exports.is_empty()
        || server.memory.delays_writers()
        || server.memory.paid_defrag.is_running()
        || server.memory.purge.is_some()
        || uploads::has_waiting(server)
        || server.keyspace.garbage.retention.has_strings()
        || is_probe_due(server)
}

#[inline]
fn is_probe_due(server: &Server) -> bool {
    alloc::used_memory() > server.memory.probe.above
        || server.intake_bytes() > server.memory.probe_above_intake
        || server.stats.total_net_output_bytes > server.memory.probe_above_sent
}

/// Frees retained strings, checks the process's limit, and decides which writers wait. Runs once per turn if `is_due`.
pub fn regulate(server: &mut Server) {
    server.keyspace.garbage.retention.sweep();
    if is_probe_due(server) {
        process_limit::probe(server);
        // An upload executes no command, whose gate would evict for it.
        if server.clients.usage().unfinished >= messages::BACKLOG_MIN {
            memory::make_room(server);
            // Eviction has asked for another probe, which purges the freed pages.
            if is_probe_due(server) {
                process_limit::probe(server);
            }
        }
    }
    room::regulate(server);
    backlog::regulate(server);
    uploads::resume_waiting(server);
}

/// Refreshes the accounts and limits that are measured periodically, and enforces them.
pub fn cron(server: &mut Server) {
    let sweep_us = time_share::slice_us(server, SWEEP_US);
    let retention = &mut server.keyspace.garbage.retention;
    retention.prune();
    if retention.has_strings() {
        let end_us = server.host.mono_us() + sweep_us;
        while retention.sweep() && server.host.mono_us() < end_us {}
    }
    server.memory.bus_bytes =
        server.cluster.as_ref().map_or(0, |cluster| cluster.links_memory() - cluster.unsent_bytes());
    let usage = server.memory_usage();
    server.keyspace.working_memory = usage.working;
    if server.clients.usage().unread + usage.bytes_of(Account::Pushes) >= WATCHED_OUTPUT_MIN {
        server.clients.watch_readers(server.config.hz.clamp(1, 500) as u32);
    } else {
        server.clients.forget_readers();
    }
    if process_limit::read_limit(&mut server.memory, &mut *server.host, server.now.mono) {
        server.follow_memory_limits();
    }
    reply_spill::cron(server);
    process_limit::probe(server);
    backlog::regulate(server);
    messages::limit_pushes(server);
}
