//! Unblocking clients: on timeout, by another client, or when the awaited event has happened.

use crate::base::{Host, PropagationOffset};
use crate::keyspace::Keyspace;
use crate::persistence::aof::{Aof, AofState};
use crate::replication::Replication;
use crate::resp::Reply;
use std::collections::VecDeque;

use super::blocking::{Block, Blocked, ReplicaWait, TimeoutReply, WaitPlace};
use super::messages::{note_output, write_error};
use super::tracking;
use crate::state::workers::{LongWork, LongWorks};
use crate::state::{
    Client, ClientFlags, ClientId, ClientIndex, Clients, CommandTable, Server, Stats, WaitReason, Waiters,
};

/// Writes the reply for a client that is unblocked without being served from a key.
pub(crate) fn write_timeout(
    replication: &Replication,
    aof: &Aof,
    clients: &mut Clients,
    index: ClientIndex,
    reply: TimeoutReply,
) {
    let Some(client) = clients.at(index) else { return };
    let mut writer = Reply::new(&mut client.out, client.proto);
    match reply {
        // For `Found` and `Searched`, null is only the fallback: `wake_found` or the search task writes the actual
        // result.
        TimeoutReply::Null | TimeoutReply::Found { .. } | TimeoutReply::Searched { .. } => writer.null(),
        TimeoutReply::NullArray => writer.null_array(),
        TimeoutReply::CacheMiss => {
            writer.array(3);
            writer.simple("miss");
            writer.null();
            writer.null();
        }
        TimeoutReply::Freed | TimeoutReply::CarriedOut | TimeoutReply::NodesSaved | TimeoutReply::Migrated { .. } => {
            writer.ok()
        }
        TimeoutReply::SlotUntold => writer.error("NOREPLICAS Not enough good replicas to write."),
        TimeoutReply::SlotNotTransferred => writer.error(
            "ERR The slot has not changed its owner yet: the source must have no keys in it and no atomic migration running, the \
             target must be importing it, and both shards must be up",
        ),
        TimeoutReply::ShuttingDown => writer.error("ERR Errors trying to SHUTDOWN. Check logs."),
        TimeoutReply::Int(number) => writer.int(number),
        TimeoutReply::Synced { offset } => {
            writer.array(2);
            writer.int(i64::from(is_synced(aof, offset)));
            writer.int(replication.replicas.count_fsynced(replication.offset_of(offset)) as i64);
        }
        TimeoutReply::Acknowledged { offset } => {
            let offset = replication.offset_of(offset);
            writer.int(replication.replicas.count_acknowledged(offset) as i64);
        }
    }
}

/// Whether the AOF is fsynced up to this propagation offset.
fn is_synced(aof: &Aof, offset: PropagationOffset) -> bool {
    aof.state != AofState::Off && aof.synced_offset >= offset
}

impl ReplicaWait {
    /// The reply to send when the wait ends.
    pub fn reply(self) -> TimeoutReply {
        match self.place {
            WaitPlace::Memory => TimeoutReply::Acknowledged { offset: self.offset },
            WaitPlace::File { .. } => TimeoutReply::Synced { offset: self.offset },
        }
    }

    /// Do enough servers have the client's writes?
    pub fn is_over(self, server: &Server) -> bool {
        let offset = server.replication.offset_of(self.offset);
        let replicas = &server.replication.replicas;
        match self.place {
            WaitPlace::Memory => replicas.count_acknowledged(offset) >= self.replicas,
            WaitPlace::File { local } => {
                let is_here = !local || is_synced(&server.persistence.aof, self.offset);
                is_here && replicas.count_fsynced(offset) >= self.replicas
            }
        }
    }
}

/// Resumes an unblocked client: schedules its output and its remaining requests.
pub(crate) fn woken(server: &mut Server, id: ClientId) {
    note_listeners(server);
    note_output(server, id);
    server.waiters.unblocked.push(id);
}

/// Unblocks a client without serving it. The client receives `error` if given, or else its timeout reply. Returns false
/// if the client is not blocked.
pub fn unblock_client(server: &mut Server, id: ClientId, error: Option<&str>) -> bool {
    let Some(index) = server.clients.index_of(id) else { return false };
    let Some(client) = server.clients.at(index) else { return false };
    let Some(blocked) = client.blocked.take() else { return false };
    client.flags = client.flags.without(ClientFlags::BLOCKED);
    server.blocking.remove(id, &blocked);
    server.waiters.remove(id, blocked.block.timeout_reply);
    // A command is counted when its client is served. FLUSHALL and the like have done their work before the wait and
    // are already counted.
    if !blocked.block.timeout_reply.is_afterwards() {
        count_unserved(&mut server.clients, &mut server.stats, &mut server.commands, index, error.is_some());
    }
    match error {
        Some(line) => write_error(server, index, line),
        None => write_timeout(
            &server.replication,
            &server.persistence.aof,
            &mut server.clients,
            index,
            blocked.block.timeout_reply,
        ),
    }
    woken(server, id);
    true
}

/// Counts a blocked client's call as completed, but keeps the client blocked, without a timeout, until `answer` is
/// called with this reply.
pub(crate) fn change_wait(server: &mut Server, id: ClientId, reply: TimeoutReply) {
    let Some(index) = server.clients.index_of(id) else { return };
    let Some(mut blocked) = server.clients.at(index).and_then(|client| client.blocked.take()) else { return };
    server.blocking.remove(id, &blocked);
    count_unserved(&mut server.clients, &mut server.stats, &mut server.commands, index, false);
    blocked.deadline = None;
    blocked.block.timeout_reply = reply;
    if let Some(client) = server.clients.at(index) {
        client.blocked = Some(blocked);
    }
}

/// Blocks a client, without keys or timeout, until `answer` is called with `reply`. Returns the client's ID. If CLIENT
/// REPLY mutes the client, it is not blocked and the result is None.
fn wait_for(clients: &mut Clients, index: ClientIndex, reply: TimeoutReply) -> Option<ClientId> {
    let client = clients.at(index)?;
    if client.flags.has(ClientFlags::REPLY_OFF.or(ClientFlags::REPLY_SKIP)) {
        return None;
    }
    let block = *Block::without_keys(0, reply);
    let blocked = Blocked { block, db: client.db, argv: Vec::new(), deadline: None, retry_at: None };
    client.flags = client.flags.or(ClientFlags::BLOCKED);
    client.blocked = Some(Box::new(blocked));
    Some(client.id)
}

/// Unblocks a client that waits for `reply`, and sends it that reply, or `error` if given.
fn answer(server: &mut Server, id: ClientId, reply: TimeoutReply, error: Option<&str>) {
    if waits_for(server, id, reply) {
        unblock_client(server, id, error);
    }
}

/// Whether the client is blocked with `reply` as its `TimeoutReply`.
pub(crate) fn waits_for(server: &Server, id: ClientId, reply: TimeoutReply) -> bool {
    let waits = |client: &Client| client.blocked.as_ref().is_some_and(|blocked| blocked.block.timeout_reply == reply);
    server.clients.get(id).is_some_and(waits)
}

/// Unblocks a client whose reply is in its output.
pub(crate) fn end_wait(server: &mut Server, id: ClientId) {
    let Some(client) = server.clients.get_mut(id) else { return };
    let Some(blocked) = client.blocked.take() else { return };
    client.flags = client.flags.without(ClientFlags::BLOCKED);
    server.blocking.remove(id, &blocked);
    woken(server, id);
}

/// Delays the reply of a command that has executed.
pub(crate) fn wait(server: &mut Server, index: ClientIndex, reason: WaitReason, deny_blocking: bool) {
    match reason {
        WaitReason::LazyFree => {
            wait_for_freeing(&mut server.clients, &server.keyspace, &mut server.waiters.awaiting_freed, index)
        }
        WaitReason::AofOrders(_) if deny_blocking => write_timeout(
            &server.replication,
            &server.persistence.aof,
            &mut server.clients,
            index,
            TimeoutReply::CarriedOut,
        ),
        WaitReason::AofOrders(orders) => wait_for_orders(&mut server.clients, &mut server.waiters, index, orders),
        WaitReason::NodesConf if deny_blocking => write_timeout(
            &server.replication,
            &server.persistence.aof,
            &mut server.clients,
            index,
            TimeoutReply::NodesSaved,
        ),
        WaitReason::NodesConf => {
            wait_for_nodes_conf(&mut server.clients, &mut server.waiters.awaiting_nodes_conf, index)
        }
        WaitReason::Search(number) => _ = wait_for(&mut server.clients, index, TimeoutReply::Searched { number }),
    }
}

/// Makes a client wait until all values discarded so far are freed.
pub(crate) fn wait_for_freeing(
    clients: &mut Clients,
    keyspace: &Keyspace,
    awaiting_freed: &mut VecDeque<(u64, ClientId)>,
    index: ClientIndex,
) {
    if let Some(id) = wait_for(clients, index, TimeoutReply::Freed) {
        awaiting_freed.push_back((keyspace.garbage.thrown(), id));
    }
}

/// Blocks a client until the shutdown completes or fails.
pub(crate) fn wait_for_end(clients: &mut Clients, index: ClientIndex) {
    wait_for(clients, index, TimeoutReply::ShuttingDown);
}

/// Answers the clients whose discarded values are freed.
pub fn wake_freed(server: &mut Server) {
    while let Some(&(thrown, id)) = server.waiters.awaiting_freed.front()
        && server.keyspace.garbage.done() >= thrown
    {
        server.waiters.awaiting_freed.pop_front();
        answer(server, id, TimeoutReply::Freed, None);
    }
}

/// Has a worker thread compute a client's reply. If no thread is available or the client may not block, the reply is
/// written immediately.
pub(crate) fn offload(
    clients: &mut Clients,
    long_works: &mut LongWorks,
    host: &mut dyn Host,
    index: ClientIndex,
    work: LongWork,
    deny_blocking: bool,
) {
    let Some(client) = clients.at(index) else { return };
    let id = client.id;
    let proto = client.proto;
    let refused = match deny_blocking {
        true => Err(work),
        false => long_works.begin(host, id, proto, work),
    };
    match refused {
        Ok(number) => {
            wait_for(clients, index, TimeoutReply::Found { number });
        }
        Err(work) => {
            if let Some(client) = clients.at(index) {
                (work.0)(&mut Reply::new(&mut client.out, proto));
            }
        }
    }
}

/// Has a worker thread do preparatory work, after which the client's request runs again. If no thread is available, the
/// request runs again immediately.
pub(crate) fn prepare(
    clients: &Clients,
    long_works: &mut LongWorks,
    host: &mut dyn Host,
    index: ClientIndex,
    work: LongWork,
) {
    let Some(client) = clients.get_at(index) else { return };
    if long_works.begin(host, client.id, client.proto, work).is_err() {
        long_works.skip(client.id);
    }
}

/// Sends the replies computed by worker threads to their waiting clients.
pub fn wake_found(server: &mut Server) {
    while let Some(found) = server.long_works.poll() {
        let reply = TimeoutReply::Found { number: found.number };
        let Some(client) = server.clients.get_mut(found.client) else { continue };
        if client.prepared.is_some() && client.flags.has(ClientFlags::PAUSED) {
            client.flags = client.flags.without(ClientFlags::PAUSED);
            server.waiters.unblocked.push(client.id);
        }
        if client.blocked.as_ref().is_some_and(|blocked| blocked.block.timeout_reply == reply) {
            Reply::new(&mut client.out, client.proto).raw(&found.reply);
            end_wait(server, found.client);
        }
    }
}

/// Blocks a client until the AOF background job has executed `orders` operations in total.
pub(crate) fn wait_for_orders(clients: &mut Clients, waiters: &mut Waiters, index: ClientIndex, orders: u64) {
    if let Some(id) = wait_for(clients, index, TimeoutReply::CarriedOut) {
        waiters.aof_orders.push_back((orders, id));
    }
}

/// Replies to the clients whose requested AOF operations have been executed.
pub(crate) fn wake_aof_waiters(server: &mut Server, done: u64) {
    while let Some(&(orders, id)) = server.waiters.aof_orders.front()
        && done >= orders
    {
        server.waiters.aof_orders.pop_front();
        answer(server, id, TimeoutReply::CarriedOut, None);
    }
}

/// Sends an error to the client that waits for the AOF operation with exactly this sequence number.
pub(crate) fn refuse_aof_waiter(server: &mut Server, orders: u64, error: &str) {
    if let Some(at) = server.waiters.aof_orders.iter().position(|&(awaited, _)| awaited == orders)
        && let Some((_, id)) = server.waiters.aof_orders.remove(at)
    {
        answer(server, id, TimeoutReply::CarriedOut, Some(error));
    }
}

/// Sends an error to all clients that wait for AOF operations.
pub(crate) fn refuse_aof_waiters(server: &mut Server, error: &str) {
    for (_, id) in std::mem::take(&mut server.waiters.aof_orders) {
        answer(server, id, TimeoutReply::CarriedOut, Some(error));
    }
}

/// Answers a client in WAITAOF, with `error` if it is given.
pub(crate) fn wake_synced(server: &mut Server, offset: PropagationOffset, id: ClientId, error: Option<&str>) {
    answer(server, id, TimeoutReply::Synced { offset }, error);
}

/// Blocks a client until its change is saved in nodes.conf.
pub(crate) fn wait_for_nodes_conf(
    clients: &mut Clients,
    awaiting_nodes_conf: &mut VecDeque<(Option<u64>, ClientId)>,
    index: ClientIndex,
) {
    if let Some(id) = wait_for(clients, index, TimeoutReply::NodesSaved) {
        awaiting_nodes_conf.push_back((None, id));
    }
}

/// Replies to a client whose cluster change has been saved in nodes.conf, or sends `error` if saving failed.
pub fn wake_nodes_saved(server: &mut Server, id: ClientId, error: Option<&str>) {
    answer(server, id, TimeoutReply::NodesSaved, error);
}

/// Answers a client whose keys were being migrated to another server, with `error` if it is given.
pub(crate) fn wake_migrated(server: &mut Server, id: ClientId, number: u64, error: Option<&str>) {
    answer(server, id, TimeoutReply::Migrated { number }, error);
}

/// Resumes the clients that were postponed by CLIENT PAUSE or by a key being migrated. Their requests pass the gates
/// again.
pub fn resume_paused(server: &mut Server) {
    for id in std::mem::take(&mut server.waiters.postponed) {
        if let Some(client) = server.clients.get_mut(id)
            && client.flags.has(ClientFlags::PAUSED)
        {
            client.flags = client.flags.without(ClientFlags::PAUSED);
            server.waiters.unblocked.push(id);
        }
    }
}

/// Counts the call of a blocked client that is unblocked without being served.
fn count_unserved(
    clients: &mut Clients,
    stats: &mut Stats,
    commands: &mut CommandTable,
    index: ClientIndex,
    failed: bool,
) {
    let Some(client) = clients.at(index) else { return };
    client.commands_processed += 1;
    let Some(command) = client.last_command else { return };
    stats.total_commands_processed += 1;
    let stats = &mut commands.entry_mut(command).stats;
    stats.calls += 1;
    stats.failed_calls += u64::from(failed);
}

/// Removes the blocking state of a client that is about to be removed.
pub fn forget_blocked(server: &mut Server, id: ClientId) {
    let blocked = server.clients.get_mut(id).and_then(|client| client.blocked.take());
    if let Some(blocked) = blocked {
        server.waiters.remove(id, blocked.block.timeout_reply);
        server.blocking.remove(id, &blocked);
        note_listeners(server);
    }
}

/// Updates the keyspace's count of keys that clients are blocked on.
pub(crate) fn note_listeners(server: &mut Server) {
    server.keyspace.events.blocked_keys = server.blocking.key_count();
    tracking::follow(server);
}
