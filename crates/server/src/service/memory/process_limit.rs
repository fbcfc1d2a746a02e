//! Keeps the process below the limit of its container or machine, where the kernel would kill it.
//!
//! ```text
//! target       high        critical     limit
//!   |------------|------------|------------|      each step is half of the margin
//! ```
//! Above `target` the allocator's unused pages are purged. Above `high`, unsent replies are spilled to a file. If that
//! is not enough, cursors and paused clients that do not read are closed, and then the data are capped: evicted if the
//! policy allows, and otherwise kept from growing. If the process still grows above `critical`, the clients that hold
//! the most memory are closed. Lagging replicas, slot migrations and the snapshot are aborted last.
//!
//! The resident memory includes the socket buffers that the kernel charges to the limit.
//!
//! Freeing memory need not lower the resident size, because other allocations pin its pages. So the cap follows from the
//! peaks of the resident memory and of the data, and nothing waits for the resident size to fall.

use russet_core::internal::spilled_bytes;

use super::reply_spill;
use crate::base::account::Account;
use crate::base::host::Host;
use crate::base::log;
use crate::base::time::MonoTime;
use crate::keyspace::Keyspace;
use crate::server::client::messages::BACKLOG_MIN;
use crate::server::memory::{Memory, UNLIMITED};
use crate::server::search::Search;
use crate::server::{Action, Client, ClientFlags, Clients, Server, Stats};
use crate::service::replication::{ReplicationContext, master};
use crate::service::slot_migration::export;
use crate::service::{PersistenceContext, commit, snapshot};
use crate::storage::alloc;

/// The margin between `high` and the limit is `1 / MARGIN_DIVISOR` of the limit, clamped to `MARGIN_MIN..=MARGIN_MAX`.
const MARGIN_DIVISOR: usize = 16;
const MARGIN_MIN: usize = 4 << 20;
const MARGIN_MAX: usize = 512 << 20;
/// The interval between two readings of the host's memory limit, which can change while the process runs in a
/// container.
const LIMIT_READ_US: u64 = 5_000_000;
/// The shortest interval between two readings of the socket memory, for which the kernel sums all its statistics.
const SOCKET_READ_US: u64 = 2000;
/// The shortest interval between two purges below `high`.
const PURGE_US: u64 = 100_000;
/// Cursors, client backlogs and background work that hold fewer bytes than this are not closed or aborted to free
/// memory.
const RELEASED_MIN: usize = 2 << 20;
/// Spilling blocks the event loop, so one probe frees at most this much beyond the excess over `high`.
const SPILL_STEP_MAX: usize = 8 << 20;
/// The default maximum of `net.ipv4.tcp_wmem`.
const SEND_BUFFER_MAX: usize = 4 << 20;

/// Reads the host's limit again, if that is due. Returns whether it has changed.
pub(super) fn read_limit(memory: &mut Memory, host: &mut dyn Host, now: MonoTime) -> bool {
    if now.since(memory.probe.limit_read_at) < LIMIT_READ_US {
        return false;
    }
    memory.probe.limit_read_at = now;
    // A failed read, for example without a free descriptor, changes nothing.
    let limit = host.memory_limit();
    let has_changed = limit > 0 && limit != memory.host_limit;
    if has_changed {
        log::notice(&format!("The memory limit of the container or machine has changed to {limit} bytes"));
        memory.host_limit = limit;
    }
    has_changed
}

/// Compares the resident memory with the limit, and applies the steps that the module's comment lists.
pub(super) fn probe(server: &mut Server) {
    let (limit, sent) = (server.memory.process_limit, server.stats.total_net_output_bytes);
    let has_sent_much = sent > std::mem::replace(&mut server.memory.probe_above_sent, u64::MAX);
    let mut resident = if limit == 0 { 0 } else { server.host.anonymous_memory() };
    if resident == 0 {
        // A failed read, for example without a free descriptor, changes nothing.
        server.memory.probe.above = UNLIMITED;
        if limit == 0 {
            server.memory.allocatable = None;
            server.memory.spill.configure(UNLIMITED, None);
            set_cap(server, None);
        }
        return;
    }
    if has_sent_much || server.now.mono >= server.memory.socket_read_due {
        server.memory.socket_bytes = server.host.socket_memory(limit);
        server.memory.socket_read_due = MonoTime(server.now.mono.0 + SOCKET_READ_US);
    }
    let sockets = server.memory.socket_bytes;
    resident += sockets;
    server.memory.has_unbounded_replies &=
        server.clients.usage().unread >= server.clients.paused_usage().unread + RELEASED_MIN;
    let margin = (limit / MARGIN_DIVISOR).clamp(MARGIN_MIN, MARGIN_MAX).min(limit / 2);
    let (high, critical) = (limit - margin, limit - margin / 2);
    let target = high - margin / 2;
    let relieved = server.memory.probe.relieved_bytes.max(high);
    // Count unfinished requests twice, because a large request is copied for the replicas and the AOF before the next
    // probe.
    let expected = resident + 2 * server.clients.usage().unfinished;
    let may_purge =
        expected > relieved.min(critical) || server.now.mono.since(server.memory.probe.purged_at) >= PURGE_US;
    if expected > target && may_purge && alloc::dirty_bytes() >= margin / 8 {
        alloc::purge();
        server.memory.probe.purged_at = server.now.mono;
        resident = server.host.anonymous_memory() + sockets;
    }
    let copied = if server.propagation.enabled { server.clients.usage().unfinished } else { 0 };
    let spill_target = high - (margin / 2).min(SPILL_STEP_MAX);
    if resident + copied > high && reply_spill::spill_largest(&mut server.clients, resident + copied - spill_target) {
        alloc::purge();
        resident = server.host.anonymous_memory() + sockets;
    }
    let allowance = server.working_allowance();
    purge_beyond_budget(&mut server.memory, &mut server.keyspace, server.now.mono, allowance, resident - sockets);
    let used = alloc::used_memory();
    server.memory.probe.above = used + margin.min(allowance) / 8;
    // Also probe again after enough output has been sent, because sending shared values fills socket buffers without
    // any allocation.
    server.memory.probe_above_sent = sent + (high.saturating_sub(resident).max(margin / 4) / 2) as u64;
    let allocatable = (used + high).saturating_sub(resident + copied);
    server.memory.allocatable = Some(allocatable);
    reply_spill::configure(server, allocatable);
    if resident <= high {
        server.memory.probe.relieved_bytes = 0;
        let allowed = capped_bytes(server) + target.saturating_sub(resident);
        let cap = server.memory.data_cap.filter(|_| resident + margin > target);
        return set_cap(server, cap.map(|cap| cap.max(allowed)));
    }
    let excess = close_cursors(&mut server.search, resident - target);
    let Server { clients, actions, stats, .. } = server;
    // The kernel reports only the total socket memory. Divide it among the clients with unsent output, because their
    // full send buffers hold most of it.
    let backlogged = clients.iter().filter(|client| !client.out.is_empty()).count();
    let send_buffer_bytes = (sockets / backlogged.max(1)).min(SEND_BUFFER_MAX);
    let mut closer = Closer { actions, stats, send_buffer_bytes };
    let mut excess = close_clients(&mut closer, clients, excess, |clients, client| {
        client.flags.of(ClientFlags::OUTPUT_PAUSED.or(ClientFlags::WRITE_WAITS)) == ClientFlags::OUTPUT_PAUSED
            && (clients.is_stalled(client.id) || client.usage.input > allowance)
    });
    let (is_capped, has_grown) = (relieved > high, resident > relieved + margin / 16);
    if is_capped && resident > critical {
        let before = excess;
        if has_grown {
            // Use a lower threshold if unfinished requests exceed the allowance, because many small ones hold as much
            // memory as one large request.
            let bytes_min = if clients.usage().unfinished > allowance { BACKLOG_MIN } else { RELEASED_MIN };
            excess = close_clients(&mut closer, clients, excess, |_, client| {
                held_bytes(client) + if client.out.is_empty() { 0 } else { send_buffer_bytes } >= bytes_min
            });
        }
        if relieved > critical && excess == before {
            abort_backlogs(server);
        }
    }
    if !is_capped || has_grown {
        server.memory.probe.relieved_bytes = resident;
        let data = capped_bytes(server);
        server.memory.resident_data = match is_capped {
            true => server.memory.resident_data.max(data),
            false => data + freed_but_resident_bytes().min(excess.saturating_sub(margin)),
        };
        if excess > 0 {
            set_cap(server, Some(lowered_cap(server, excess, critical.saturating_sub(resident), sockets)));
        }
    }
}

/// The bytes in the gaps of partly used pages. They stay resident until new data fill them or defragmentation closes
/// them.
fn freed_but_resident_bytes() -> usize {
    let stats = alloc::allocator_stats();
    stats.active.saturating_sub(stats.allocated)
}

/// The allocator keeps unused pages for ten seconds. Purges them now, on the lazy-free thread, if they are many and
/// take the process beyond `maxmemory` plus `working-memory`.
fn purge_beyond_budget(memory: &mut Memory, keyspace: &mut Keyspace, now: MonoTime, allowance: usize, resident: usize) {
    struct Purge;
    impl Drop for Purge {
        fn drop(&mut self) {
            alloc::purge();
        }
    }
    let data_limit = memory.data_limit;
    let is_due = now.since(memory.probe.purged_at) >= PURGE_US;
    if data_limit > 0
        && resident > data_limit.saturating_add(allowance)
        && is_due
        && alloc::dirty_bytes() >= allowance / 4
    {
        memory.probe.purged_at = now;
        keyspace.garbage.push_other(Purge, 0);
    }
}

/// Computes a value for `Memory::data_cap` that releases `excess` bytes of resident memory. The resident memory may
/// still grow by `spare` bytes, and includes `sockets` bytes of socket buffers.
fn lowered_cap(server: &Server, excess: usize, spare: usize, sockets: usize) -> usize {
    // These accounts shrink without eviction, because their budget has been reduced.
    let usage = server.memory_usage();
    let draining = [Account::Snapshots, Account::Aof, Account::SlotMigration, Account::LazyFree];
    let draining: usize = draining.into_iter().map(|account| usage.bytes_of(account)).sum();
    // A paused client's replies and full socket buffers no longer grow, so they evict nothing while the process has room.
    let replies = if spare > 0 { server.clients.paused_usage().replies + sockets } else { 0 };
    let draining = draining + replies + server.replication.excess_bytes(&server.config);
    let cap = (server.memory.resident_data + draining.min(excess + spare / 2)).saturating_sub(excess);
    server.memory.data_cap.unwrap_or(UNLIMITED).min(cap)
}

/// The bytes that eviction compares with the cap.
fn capped_bytes(server: &Server) -> usize {
    let usage = server.memory_usage();
    usage.data + server.displacing_bytes(&usage)
}

/// Closes search cursors, largest first, to free `excess` bytes. Returns the bytes that remain to be freed.
fn close_cursors(search: &mut Search, mut excess: usize) -> usize {
    while excess > 0
        && let Some((bytes, id)) = search.cursors.iter().map(|(id, cursor)| (cursor.charge.bytes(), *id)).max()
        && bytes >= RELEASED_MIN
    {
        log::warning(&format!("Closing search cursor {id} of {bytes} bytes: the process is near its memory limit"));
        search.cursors.remove(&id);
        excess = excess.saturating_sub(bytes);
    }
    excess
}

/// The memory of a client's unexecuted input and unsent output.
fn held_bytes(client: &Client) -> usize {
    let output = (client.out.len() - spilled_bytes(&client.out)).max(client.out.owned_bytes());
    client.usage.input + output + client.detached_bytes()
}

/// The state that `close_clients` needs besides the clients.
struct Closer<'a> {
    actions: &'a mut Vec<Action>,
    stats: &'a mut Stats,
    /// The estimated socket memory of a client with unsent output.
    send_buffer_bytes: usize,
}

/// Closes the clients that match `is_such`, largest backlog first, to free `excess` bytes. Returns the bytes that
/// remain to be freed.
fn close_clients(
    closer: &mut Closer<'_>,
    clients: &mut Clients,
    mut excess: usize,
    is_such: impl Fn(&Clients, &Client) -> bool,
) -> usize {
    let spared = ClientFlags::PEER.or(ClientFlags::NO_EVICT);
    let candidates =
        clients.iter().filter(|client| !client.is_gone() && !client.flags.has(spared) && is_such(clients, client));
    let mut backlogs: Vec<_> = candidates.map(|client| (held_bytes(client), client.id)).collect();
    backlogs.sort_unstable();
    while excess > 0
        && let Some((bytes, id)) = backlogs.pop()
    {
        log::warning(&format!(
            "Closing client id={} with a backlog of {bytes} bytes: the process is near its memory limit",
            id.0
        ));
        if closer.send_buffer_bytes > 0
            && clients.get(id).is_some_and(|client| !client.out.is_empty())
            && let Some(ext) = clients.index_of(id).and_then(|index| clients.ext_mut(index))
        {
            ext.must_reset = true;
            excess = excess.saturating_sub(closer.send_buffer_bytes);
        }
        clients.close(closer.actions, id, false);
        closer.stats.evicted_clients += 1;
        excess = excess.saturating_sub(bytes);
    }
    excess
}

/// Aborts one kind of background work that holds much memory, a snapshot last.
fn abort_backlogs(server: &mut Server) {
    let usage = server.memory_usage();
    if server.replication.excess_bytes(&server.config) >= 2 * RELEASED_MIN {
        master::release_log(&mut ReplicationContext::of(server));
    } else if usage.bytes_of(Account::SlotMigration) >= 2 * RELEASED_MIN
        && server.slot_moves.exports.values().any(|export| export.paused_at.is_none())
    {
        export::abort_for_memory(server);
    } else if usage.bytes_of(Account::Snapshots) >= 2 * RELEASED_MIN {
        let event = snapshot::abort_for_memory(&mut PersistenceContext::of(server));
        commit::route(server, event);
    }
}

fn set_cap(server: &mut Server, cap: Option<usize>) {
    let limit = server.memory.process_limit;
    match (std::mem::replace(&mut server.memory.data_cap, cap), cap) {
        (None, None) => return,
        (None, Some(cap)) => log::warning(&format!(
            "The process is near its memory limit of {limit} bytes; limiting the data to {cap} bytes. Lower maxmemory \
             or raise the limit."
        )),
        (Some(_), None) => log::notice("The process is no longer near its memory limit"),
        (Some(_), Some(_)) => {}
    }
    server.follow_memory_limits();
}
