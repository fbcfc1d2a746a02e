//! Clients that block on keys: blocking them, serving them in arrival order, and timing them out.
//!
//! When you add a blocking command: its handler returns `Outcome::Block` if the client cannot be served, and must not
//! have changed anything at that point. The handler runs again when one of its keys becomes ready.

use std::collections::BTreeSet;

use crate::base::MonoTime;
use crate::keyspace::{DbIndex, Keyspace, is_due};
use crate::state::client::blocking::{Blocked, Blocking};
pub use crate::state::client::wake::forget_blocked;
use crate::state::client::wake::{note_listeners, unblock_client, woken};
use crate::state::client::{Block, TimeoutReply};
use crate::state::{ClientFlags, ClientId, ClientIndex, Clients, CommandId, Server};
use crate::storage::Type;

use super::call::{self, Called};
use super::deliver::after_command;
use super::redirect::RedirectContext;
use super::{find_command, gates, migration_gates, redirect, reject, sync_replication_gate};

/// The maximum number of rounds of serving blocked clients after one command. Serving a client may make another key
/// ready; the limit breaks cycles.
const ROUNDS_MAX: usize = 1_000_000;
/// The retry delay for a blocked client if another key of its command is being migrated.
const MOVING_KEY_RETRY_US: u64 = 1000;
/// A longer chain of clients that wait for each other's leases counts as a deadlock.
const LEASE_CHAIN_MAX: usize = 64;

/// Makes the client at `index` wait.
pub(super) fn block_client(server: &mut Server, index: ClientIndex, block: Block, argv: &[&[u8]]) {
    let now = server.now.mono;
    let Some(client) = server.clients.at(index) else { return };
    let after_ms = |ms: u64| now.plus_us(ms.saturating_mul(1000));
    let deadline = (block.timeout_ms > 0).then(|| after_ms(block.timeout_ms));
    let retry_at = block.retry_ms.map(after_ms);
    let argv = block.request.clone().unwrap_or_else(|| argv.iter().map(|arg| arg.to_vec()).collect());
    let blocked = Blocked { block, db: client.db, argv, deadline, retry_at };
    server.blocking.add(client.id, &blocked);
    client.flags = client.flags.or(ClientFlags::BLOCKED);
    client.blocked = Some(Box::new(blocked));
    note_listeners(server);
}

/// Whether a client blocked in CACHE.GET WAIT may be deadlocked, because the fill that it waits for could be among its
/// own pipelined requests. That is possible if the client holds the key's lease. It is also possible if the key's lease
/// holder waits for a lease of this client, directly or through other clients with queued requests.
#[inline(never)]
pub fn is_in_lease_deadlock(clients: &Clients, keyspace: &mut Keyspace, now: MonoTime, id: ClientId) -> bool {
    let mut waiter = id;
    for _ in 0..LEASE_CHAIN_MAX {
        match awaited_lease_holder(clients, keyspace, now, waiter) {
            None => return false,
            Some(holder) if holder == id => break,
            Some(holder) => waiter = holder,
        }
    }
    true
}

/// The holder of the lease that a client waits for, if the client has queued requests.
fn awaited_lease_holder(clients: &Clients, keyspace: &mut Keyspace, now: MonoTime, id: ClientId) -> Option<ClientId> {
    let blocked = clients.get(id).filter(|client| client.partial.is_some())?.blocked.as_deref()?;
    if blocked.block.timeout_reply != TimeoutReply::CacheMiss {
        return None;
    }
    let key = blocked.block.keys.first()?;
    keyspace.db(blocked.db).lease_holder(key, now).map(ClientId)
}

/// Serves waiting clients from keys that became ready, until no ready key is left.
pub(super) fn serve_ready_keys(server: &mut Server) {
    for _ in 0..ROUNDS_MAX {
        let ready = std::mem::take(&mut server.keyspace.events.ready_keys);
        if ready.is_empty() {
            return;
        }
        // Advance the clocks, because a key may have expired since the transaction that made it ready began.
        server.catch_up_clocks();
        let mut served = BTreeSet::new();
        for key in ready.iter().filter(|&key| served.insert(key)) {
            let mut firsts = server.blocking.firsts(key);
            while let Some(((serial, id), class)) = firsts.pop_first() {
                if offer_key(server, key.0, &key.1, id) == Supply::Remains
                    && let Some(next) = server.blocking.next(key, &class, serial)
                {
                    firsts.insert(next, class);
                }
            }
        }
    }
}

/// Whether a key could serve the next client of the same `WaitClass`.
#[derive(PartialEq, Eq)]
enum Supply {
    Remains,
    Exhausted,
}

fn offer_key(server: &mut Server, db: DbIndex, key: &[u8], id: ClientId) -> Supply {
    let Some(blocked) = server.clients.get(id).and_then(|client| client.blocked.as_ref()) else {
        return Supply::Remains;
    };
    if blocked.block.timeout_reply == TimeoutReply::CacheMiss {
        // Once a waiter has taken the lease, the others continue to wait without running again.
        if server.keyspace.db(db).is_leased(key, server.now.mono) {
            return Supply::Exhausted;
        }
        return retry_command(server, id);
    }
    // An expired key counts as absent. As in Redis, it is left for a command or the expire cycle to delete.
    let entry = server.keyspace.inspect(db, key).filter(|entry| !is_due(entry.expire_at(), server.keyspace.now.0));
    if entry.is_none() && blocked.block.unblock_on_nokey {
        return retry_without_key(server, id);
    }
    let may_serve =
        blocked.block.unblock_on_nokey || entry.is_some_and(|entry| blocked.block.wanted == Some(entry.value_type()));
    if may_serve { retry_command(server, id) } else { Supply::Exhausted }
}

/// Runs a command again because one of its keys is gone.
fn retry_without_key(server: &mut Server, id: ClientId) -> Supply {
    let Some(index) = server.clients.index_of(id) else { return Supply::Remains };
    // An interrupted import may have returned the key to the slot's owner, so the client must ask that node again.
    redirect::end_asking(&mut server.clients, index);
    // A TS.READ whose series is deleted replies with no samples.
    if is_awaiting_samples(&server.clients, id) {
        remove_block_option(&mut server.clients, id);
    }
    retry_command(server, id)
}

/// Runs a waiting client's command again. A client that is not served keeps its position in the queue.
fn retry_command(server: &mut Server, id: ClientId) -> Supply {
    let Some(index) = server.clients.index_of(id) else { return Supply::Remains };
    let Some(client) = server.clients.at(index) else { return Supply::Remains };
    let Some(blocked) = client.blocked.take() else { return Supply::Remains };
    client.flags = client.flags.without(ClientFlags::BLOCKED);
    let argv: Vec<&[u8]> = blocked.argv.iter().map(Vec::as_slice).collect();
    let command = find_command(server, &argv);
    if let Ok(command) = command
        && (server.migrations.in_flight.has_any()
            && migration_gates::awaited_keys(server, index, command, &argv).is_some()
            || server.slot_moves.is_handing_over() && migration_gates::must_wait(server, index, command, &argv)
            || sync_replication_gate::touches_frozen_slot(server, index, server.commands.entry(command).info(), &argv))
    {
        // Another key of the command is being migrated, so keep the client blocked and retry shortly.
        let retry_at = Some(server.now.mono.plus_us(MOVING_KEY_RETRY_US));
        keep_blocked(&mut server.clients, &mut server.blocking, id, blocked, retry_at);
        return Supply::Remains;
    }
    server.propagation.begin_unit();
    let called = match command {
        Ok(command) => call_again(server, index, command, &argv),
        Err(_) => Called::Done,
    };
    server.propagation.end_unit();
    let now = server.now.mono;
    if let Called::Block(block) = called {
        let retry_at = block.retry_ms.map(|ms| now.plus_us(ms.saturating_mul(1000)));
        keep_blocked(&mut server.clients, &mut server.blocking, id, blocked, retry_at);
        return if block.group.is_some() { Supply::Exhausted } else { Supply::Remains };
    }
    server.blocking.remove(id, &blocked);
    woken(server, id);
    Supply::Remains
}

/// Calls a command again, unless the ACL rules or the location of its keys have changed since its client began to wait.
fn call_again(server: &mut Server, index: ClientIndex, command: CommandId, argv: &[&[u8]]) -> Called {
    if let Some(error) = gates::still_permitted(server, index, command, argv) {
        reject(server, index, Some(command), &error);
        return Called::Done;
    }
    if let Some(refusal) = redirect::check(&mut RedirectContext::of(server), index, command, argv) {
        redirect::answer(server, index, command, &refusal);
        return Called::Done;
    }
    call::call(server, index, command, argv, &[], call::Mode::Unblocked)
}

/// Keeps a client blocked, at the same position in the queue.
fn keep_blocked(
    clients: &mut Clients,
    blocking: &mut Blocking,
    id: ClientId,
    mut blocked: Box<Blocked>,
    retry_at: Option<MonoTime>,
) {
    blocking.set_retry(id, &mut blocked, retry_at);
    if let Some(client) = clients.get_mut(id) {
        client.flags = client.flags.or(ClientFlags::BLOCKED);
        client.blocked = Some(blocked);
    }
}

/// Unblocks the clients that have timed out, and retries the commands that are due.
pub fn handle_deadlines(server: &mut Server, now: MonoTime) {
    while let Some((at, id)) = server.blocking.next_deadline()
        && at <= now
    {
        let blocked = server.clients.get(id).and_then(|client| client.blocked.as_ref());
        if blocked.is_some_and(|blocked| blocked.deadline.is_none_or(|deadline| deadline > now)) {
            retry_command(server, id);
            after_command(server);
        } else if !flush_samples(server, id) && !unblock_client(server, id, None) {
            forget_blocked(server, id);
        }
    }
}

/// A TS.READ that times out replies with the samples that exist. Returns whether that has unblocked the client.
fn flush_samples(server: &mut Server, id: ClientId) -> bool {
    if !is_awaiting_samples(&server.clients, id) {
        return false;
    }
    remove_block_option(&mut server.clients, id);
    retry_command(server, id);
    after_command(server);
    server.clients.get(id).is_none_or(|client| client.blocked.is_none())
}

fn is_awaiting_samples(clients: &Clients, id: ClientId) -> bool {
    let blocked = clients.get(id).and_then(|client| client.blocked.as_deref());
    blocked.is_some_and(|blocked| blocked.block.wanted == Some(Type::TimeSeries))
}

/// Shortens the request of a blocked TS.READ, so that its next execution does not block.
fn remove_block_option(clients: &mut Clients, id: ClientId) {
    /// `TS.READ key time MAX_COUNT count`
    const ARGUMENTS_BEFORE_BLOCK: usize = 5;
    if let Some(blocked) = clients.get_mut(id).and_then(|client| client.blocked.as_mut()) {
        blocked.argv.truncate(ARGUMENTS_BEFORE_BLOCK);
    }
}
