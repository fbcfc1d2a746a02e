//! EXEC: the queued commands run one after the other, and no other command runs between them.

use crate::acl::{Context, Denied};
use crate::resp::Reply;
use crate::spec::Flags;
use crate::state::client::QueuedCommand;
use crate::state::client::messages;
pub use crate::state::client::transaction::discard;
use crate::state::metrics::slot_stats;
use crate::state::scripting::Remaining;
use crate::state::{ClientFlags, ClientIndex, CommandId, Server, permission};

use super::call::{self, Called};
use super::{deliver, script, write_error};

/// During EXEC, the client's output is first checked against the memory limits once it has grown by
/// `CHECKED_OUTPUT_MIN` bytes, and then after every `CHECKED_OUTPUT_STEP` bytes.
const CHECKED_OUTPUT_MIN: usize = 2 << 20;
const CHECKED_OUTPUT_STEP: usize = 256 << 10;
const REPLIES_TOO_LARGE: &str = "OOM no memory is left for this reply; the transaction's writes have executed";

/// Runs the commands that MULTI queued, after EXEC's handler has checked that they may run. Returns false if one of
/// them is a script that gets parked; the remaining commands then wait until it finishes.
pub(super) fn run_queued(server: &mut Server, index: ClientIndex, argv: &[&[u8]]) -> bool {
    let Some(client) = server.clients.at(index) else { return true };
    let exec = client.last_command;
    let (queue, bytes) = client.multi.take().map(|multi| (multi.queue, multi.allocated)).unwrap_or_default();
    server.propagation.expect(bytes);
    client.flags = client.flags.without(ClientFlags::MULTI.or(ClientFlags::DIRTY_EXEC).or(ClientFlags::DIRTY_CAS));
    client.flags = client.flags.or(ClientFlags::DENY_BLOCKING);
    let position = client.out.position();
    let begun_us = server.clock_us;
    if !client.flags.has(ClientFlags::REPLY_OFF) {
        Reply::new(&mut client.out, client.proto).array(queue.len());
    }
    let mut queue = std::collections::VecDeque::from(queue);
    if !run_commands(server, index, &mut queue) {
        let argv = argv.iter().map(|arg| arg.to_vec()).collect();
        script::store_remaining(&mut server.scripting, Remaining { queue, argv, exec, position, begun_us });
        return false;
    }
    finish(server, index, exec, argv, (position, begun_us));
    true
}

/// Continues a transaction after its parked script has ended. False if another script is parked.
pub(super) fn resume(server: &mut Server, index: ClientIndex, mut remaining: Remaining) -> bool {
    if !run_commands(server, index, &mut remaining.queue) {
        script::store_remaining(&mut server.scripting, remaining);
        return false;
    }
    let argv: Vec<&[u8]> = remaining.argv.iter().map(Vec::as_slice).collect();
    finish(server, index, remaining.exec, &argv, (remaining.position, remaining.begun_us));
    true
}

/// Runs queued commands one after the other. False if the script of one of them is parked.
fn run_commands(
    server: &mut Server,
    index: ClientIndex,
    queue: &mut std::collections::VecDeque<QueuedCommand>,
) -> bool {
    let output_bytes = |server: &Server| server.clients.get_at(index).map_or(0, |client| client.out.len());
    let mut checked_above = output_bytes(server) + CHECKED_OUTPUT_MIN;
    let mut refused_count = None;
    while let Some(queued) = queue.pop_front() {
        if output_bytes(server) > checked_above {
            checked_above = output_bytes(server) + CHECKED_OUTPUT_STEP;
            messages::check_output_limit(server, index);
            if let Some(client) = server.clients.at(index) {
                if client.is_gone() {
                    client.flags = client.flags.or(ClientFlags::REPLY_OFF);
                } else if refused_count.is_none()
                    && client.out.owned_bytes() >= CHECKED_OUTPUT_MIN
                    && server.memory.pressure.is_fatal(&mut *server.host, server.memory.process_limit)
                {
                    refused_count = Some(final_read_count(server, queue));
                }
            }
        }
        if refused_count.is_some_and(|count| queue.len() < count) {
            write_error(server, index, REPLIES_TOO_LARGE);
            continue;
        }
        let argv: Vec<&[u8]> = queued.argv.iter().map(Vec::as_slice).collect();
        if let Some(why) = no_longer_permitted(server, index, queued.id, &argv) {
            write_error(server, index, &why);
            continue;
        }
        if server.tracking.clients > 0 {
            deliver::broadcast_before_acl_change(server, index, queued.id, &argv);
        }
        match call::call(server, index, queued.id, &argv, &[], call::Mode::Transaction) {
            Called::Done | Called::Block(_) | Called::Again => {}
            Called::Parked => return false,
            Called::RunQueued | Called::Shutdown(_) => {
                write_error(server, index, "ERR Command not allowed inside a transaction")
            }
        }
    }
    true
}

/// The number of read-only commands at the end of `queue`. A transaction can neither pause nor evict, so these commands
/// fail at the process's memory limit, unless their replies can be spilled to disk. A read that precedes a write must
/// not fail, because the write may delete the key that it reads.
fn final_read_count(server: &Server, queue: &std::collections::VecDeque<QueuedCommand>) -> usize {
    queue.iter().rev().take_while(|queued| server.commands.entry(queued.id).info().flags.has(Flags::READONLY)).count()
}

/// Finishes the transaction. `position` is the output offset of its reply, and `begun_us` is when its first command
/// started.
fn finish(
    server: &mut Server,
    index: ClientIndex,
    exec: Option<CommandId>,
    argv: &[&[u8]],
    (position, begun_us): (u64, u64),
) {
    server.propagation.free_unused();
    // As with a script, the duration of EXEC includes that of its commands.
    let us = server.clock_us.saturating_sub(begun_us);
    if let Some(exec) = exec {
        server.commands.entry_mut(exec).stats.usec += us;
    }
    if slot_stats::is_on(server) {
        let mut usage = std::mem::take(&mut server.metrics.slot_stats.transaction);
        let end = server.clients.at(index).map_or(position, |client| client.out.position());
        usage.cpu_us += us;
        usage.bytes_out = end.saturating_sub(position);
        server.metrics.slot_stats.charge(usage);
    }
    let Some(client) = server.clients.at(index) else { return };
    client.flags = client.flags.without(ClientFlags::DENY_BLOCKING);
    client.last_command = exec;
    if let Some(tracking) = &mut client.tracking {
        tracking.caching = None;
    }
    if let Some(mut deferred) = client.deferred.take() {
        client.out.append(&mut deferred);
    }
    // Monitors see EXEC after the commands that it ran.
    if !server.monitors.is_empty() {
        let epoch = messages::known_to(&server.clients, &server.propagation, index);
        deliver::feed_monitors(server, index, argv, epoch);
    }
    // The whole EXEC reply is held until its last part may be sent.
    server.hold_whole(index, position);
}

/// The error for a command that the user's rules allowed when it was queued, but forbid at EXEC.
fn no_longer_permitted(server: &mut Server, index: ClientIndex, id: CommandId, argv: &[&[u8]]) -> Option<String> {
    if !server.clients.at(index).is_some_and(|client| client.flags.has(ClientFlags::RESTRICTED)) {
        return None;
    }
    let denied = permission::check(server, index, id, argv).err()?;
    permission::note_denied(server, index, id, argv, denied, Context::Multi);
    let why = match denied {
        Denied::Command => "no permission to execute the command or subcommand",
        Denied::Key(_) => "no permission to touch the specified keys",
        Denied::Channel(_) => "no permission to access one of the channels used as argument to the command",
        Denied::Database(_) => "no permission to access database",
    };
    Some(format!(
        "NOPERM ACLs rules changed between the moment the transaction was accumulated and the EXEC call. This command is no \
         longer allowed for the following reason: {why}"
    ))
}
