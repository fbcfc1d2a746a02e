//! Runs tasks and index backfills within a time budget per turn, and delivers the replies.

use crate::base::{Account, Charge, MonoTime};
use crate::dispatch::memory::{self, Room};
use crate::dispatch::unsynced::{Draft, Reveals, complete_reply};
use crate::keyspace::Keyspace;
use crate::resp::{CommandError, Output, Proto, Reply};
use crate::search::Budget;
use crate::state::client::messages::write_error;
use crate::state::client::wake;
use crate::state::search::{Running, Search, Step, Task};
use crate::state::{
    ClientFlags, ClientId, CommandId, CommandResult, Outcome, Server, ServerContext, TimeoutReply, WaitReason, audit,
};
use crate::storage::alloc;
use crate::time_share;

/// The number of steps that a task runs inside its command before it continues in later turns.
const INLINE_STEPS: usize = 3;
/// The time budget per turn for tasks, in microseconds. Backfills get the same budget again.
const TURN_US: u64 = 200;
/// The maximum number of steps per turn. It matters when the clock is simulated and the time budget never runs out.
const TURN_STEPS_MAX: usize = 64;

/// A running query that uses less memory than this is never aborted for lack of memory.
const SMALL_QUERY_BYTES: usize = 1 << 20;

/// Can the client of this command be blocked?
pub fn may_wait(cx: &mut ServerContext<'_>) -> bool {
    !cx.deny_blocking && !cx.client().flags.has(ClientFlags::REPLY_OFF.or(ClientFlags::REPLY_SKIP))
}

/// Runs a task to complete the current command. If `may_wait` is false, the task runs to completion immediately and
/// must not contact another node.
pub fn run_command(cx: &mut ServerContext<'_>, mut task: impl Task + 'static) -> CommandResult {
    let number = cx.server.search.next_number();
    let proto = cx.reply.proto();
    let may_wait = may_wait(cx);
    cx.server.search.current = number;
    let mut out = Output::default();
    let mut steps = 0;
    let charge = cx.server.keyspace.ledger().charge(Account::Queries, 0);
    let wakes_at = loop {
        steps += 1;
        match charged_step(cx.server, &mut task, &mut Reply::new(&mut out, proto), &charge)? {
            Step::Done(()) => {
                cx.reply.append(&mut out);
                return Ok(Outcome::Done);
            }
            Step::Wait(_) if !may_wait => return Err(cannot_wait()),
            Step::Wait(until) => break Some(until),
            Step::More if may_wait && steps >= INLINE_STEPS => break None,
            Step::More => {}
        }
    };
    let caller = Some((cx.client, cx.command));
    schedule(&mut cx.server.search, number, Running { task: Box::new(task), caller, proto, out, wakes_at, charge });
    Ok(Outcome::Wait(WaitReason::Search(number)))
}

/// The error for a command that must wait for other shards, but runs in a transaction or script.
pub fn cannot_wait() -> CommandError {
    CommandError::err("In a cluster, this command cannot run in a transaction or a script")
}

/// The error for a query or cursor that does not fit into the working memory.
pub(crate) fn out_of_memory() -> CommandError {
    CommandError::coded("OOM The query needs more than 'working-memory'; request fewer rows or close cursors")
}

/// Starts a task that no client waits for. Returns its number.
pub(crate) fn spawn(search: &mut Search, keyspace: &Keyspace, task: impl Task + 'static) -> u64 {
    let number = search.next_number();
    let task = Box::new(task);
    let out = Output::default();
    let charge = keyspace.ledger().charge(Account::Queries, 0);
    schedule(search, number, Running { task, caller: None, proto: Proto::Resp2, out, wakes_at: None, charge });
    number
}

/// When `run` next has work.
#[inline]
pub fn wakes_at(server: &Server) -> Option<MonoTime> {
    let is_ready = !server.search.runnable.is_empty() || may_backfill(server);
    if is_ready { Some(MonoTime(0)) } else { server.search.timers.first().map(|(at, _)| *at) }
}

/// Runs tasks round-robin, and then backfills.
#[cold]
pub fn run(server: &mut Server) {
    while let Some(&(at, number)) = server.search.timers.first()
        && at <= server.now.mono
    {
        server.search.wake(number);
    }
    let mut now_us = server.host.mono_us();
    let mut steps = 0;
    let end_us = now_us + time_share::command_slice_us(server, TURN_US);
    let steps_max = TURN_STEPS_MAX * time_share::stretch(server) as usize;
    while now_us < end_us
        && steps < steps_max
        && let Some(number) = next_task(server).and_then(|index| server.search.runnable.remove(index))
    {
        let command = step(server, number);
        let start_us = std::mem::replace(&mut now_us, server.host.mono_us());
        if let Some(command) = command {
            server.commands.entry_mut(command).stats.usec += now_us - start_us;
        }
        steps += 1;
    }
    if !server.search.holds.is_empty() {
        if server.search.holds.remove_dropped() {
            wake::resume_paused(server);
        }
        server.update_write_restrictions();
    }
    for _ in 0..steps_max {
        if !may_backfill(server) || server.host.mono_us() >= now_us + time_share::slice_us(server, TURN_US) {
            break;
        }
        match memory::make_room(server) {
            Room::Enough => server.keyspace.backfill(None, &mut Budget::step()),
            Room::Coming => break,
            Room::None => server.search.lacks_memory = true,
        }
    }
}

/// Resumes backfills that have paused, if there is memory again.
pub(crate) fn check_memory(server: &mut Server) {
    server.search.lacks_memory = server.search.lacks_memory && memory::make_room(server) == Room::None;
}

fn may_backfill(server: &Server) -> bool {
    server.keyspace.indexes.is_backfilling() && !server.search.lacks_memory
}

/// Chooses the next task, round-robin. When query memory is near its budget, only the oldest task runs, so that it
/// finishes and frees its memory. Returns an index into `Search::runnable`.
fn next_task(server: &Server) -> Option<usize> {
    let is_near = server.keyspace.ledger().bytes_of(Account::Queries) >= SMALL_QUERY_BYTES
        && server.memory_budget().is_reached(Account::Queries);
    let runnable = &server.search.runnable;
    if is_near { (0..runnable.len()).min_by_key(|&index| runnable[index]) } else { Some(0) }
}

/// Runs one step, and charges a query for what the step has allocated.
fn charged_step(
    server: &mut Server,
    task: &mut dyn Task,
    reply: &mut Reply<'_>,
    charge: &Charge,
) -> Result<Step<()>, CommandError> {
    server.search.indexed_bytes = 0;
    let (result, growth) = alloc::measure(|| task.step(server, reply));
    match growth - server.search.indexed_bytes {
        _ if !task.is_query() => {}
        own @ 0.. => charge.add(own as usize),
        own => charge.subtract(own.unsigned_abs() as usize),
    }
    result
}

/// Runs one step of a task. Returns the command that it belongs to.
fn step(server: &mut Server, number: u64) -> Option<CommandId> {
    let mut running = server.search.tasks.remove(&number)?;
    let has_left =
        running.caller.take_if(|(client, _)| !wake::waits_for(server, *client, TimeoutReply::Searched { number }));
    if has_left.is_some() && !running.task.outlives_client() {
        return None;
    }
    let caller = running.caller;
    // Other clients' commands have run since the last step.
    let client = caller.and_then(|(client, _)| server.clients.get(client));
    server.keyspace.no_touch = client.is_some_and(|client| client.flags.has(ClientFlags::NO_TOUCH));
    server.search.current = number;
    let offset = server.propagation.offset();
    let before = running.charge.bytes();
    let reply = &mut Reply::new(&mut running.out, running.proto);
    let mut result = charged_step(server, &mut *running.task, reply, &running.charge);
    if matches!(result, Ok(Step::More | Step::Wait(_)))
        && running.charge.bytes() > before.max(SMALL_QUERY_BYTES)
        && server.memory_budget().is_exhausted(Account::Queries)
    {
        result = Err(out_of_memory());
    }
    if server.propagation.offset() != offset
        && let Some(client) = caller.and_then(|(client, _)| server.clients.get_mut(client))
    {
        client.write_offset = server.propagation.offset();
    }
    match (result, caller) {
        (Ok(Step::More), _) => schedule(&mut server.search, number, running),
        (Ok(Step::Wait(until)), _) => {
            schedule(&mut server.search, number, Running { wakes_at: Some(until), ..running })
        }
        (Ok(Step::Done(())), Some((client, _))) => deliver(server, client, Ok(running.out)),
        (Err(error), Some((client, command))) => {
            server.commands.entry_mut(command).stats.failed_calls += 1;
            deliver(server, client, Err(error));
        }
        (_, None) => {}
    }
    caller.map(|(_, command)| command)
}

fn schedule(search: &mut Search, number: u64, running: Running) {
    match running.wakes_at {
        Some(at) => drop(search.timers.insert((at, number))),
        None => search.runnable.push_back(number),
    }
    search.tasks.insert(number, running);
}

/// Unblocks a client. The reply may reveal any write so far, so it is held until those are durable.
fn deliver(server: &mut Server, id: ClientId, result: Result<Output, CommandError>) {
    let Some(index) = server.clients.index_of(id) else { return };
    let Some(client) = server.clients.at(index) else { return };
    let position = client.out.position();
    let mark = client.out.mark();
    match result {
        Ok(mut out) => client.out.append(&mut out),
        Err(error) => {
            audit::note_error(server, index, &error, crate::acl::Context::Toplevel);
            write_error(server, index, &error.to_string());
        }
    }
    if server.keyspace.unsynced.is_active() {
        server.keyspace.unsynced.see_all();
    }
    complete_reply(server, index, Draft { position, mark: Some(mark), has_changed: false }, |_, _| Reveals::Reads);
    server.clients.recount_output(index);
    wake::end_wait(server, id);
}
