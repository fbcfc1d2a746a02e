//! Request dispatch: look up the command, run the admission checks (gates) in Redis's order, call the handler, and
//! deliver the effects.
//!
//! Command handlers (`commands`), the wire format (`resp`) and sockets are implemented elsewhere. Called by `node`.

pub mod backpressure;
pub(crate) mod call;
pub mod compression;
pub(crate) mod defrag;
mod defrag_thresholds;
pub mod deliver;
pub mod gates;
mod growth;
pub mod memory;
mod migration_gates;
pub mod oversized;
mod proxy;
mod proxy_link;
pub(crate) mod redirect;
pub mod script;
pub mod script_libraries;
pub mod sliced;
pub(crate) mod statistics;
mod sync_replication_gate;
pub mod transaction;
pub mod unblock;
pub(crate) mod unsynced;

use crate::base::log;
use crate::base::shown::shown;
use crate::resp::{CommandError, Reply};
use crate::spec::{CommandInfo, Flags};
use crate::state::client::QueuedCommand;
pub use crate::state::client::messages::write_error;
use crate::state::context::BigArg;
use crate::state::{
    Action, ClientFlags, ClientIndex, Clients, CommandEntry, CommandId, CommandTable, Server, ShutdownRequest, secrets,
};
use crate::storage::KEY_BYTES_MAX;
use crate::storage::alloc::good_size;
use gates::Verdict;

/// How the processing of a connection continues after a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flow {
    /// Continues with the next request.
    Next,
    /// Stops processing requests for now, because the client is blocked or closing.
    Stop,
    /// The request was not executed and must be dispatched again later: the server is paused, or a background thread is
    /// preparing the request.
    Postpone,
}

/// The result of dispatching a request. The caller passes the last two variants to the responsible service.
#[derive(Clone, Copy, Debug)]
pub enum Dispatched {
    Done(Flow),
    /// The request comes from the source of a slot migration.
    Import(CommandId),
    Shutdown(ShutdownRequest),
}

/// Executes one request of the client at `index`. Its reply is in the client's output afterwards.
pub fn execute_request(server: &mut Server, index: ClientIndex, argv: &[&[u8]], bigs: &[BigArg]) -> Dispatched {
    let dispatched = execute(server, index, argv, bigs);
    // Clear the keyspace's cached key: it points into the request's arguments, whose memory is about to be reused.
    server.keyspace.forget_key();
    dispatched
}

#[inline]
fn execute(server: &mut Server, index: ClientIndex, argv: &[&[u8]], bigs: &[BigArg]) -> Dispatched {
    let Some(client) = server.clients.at(index) else { return Dispatched::Done(Flow::Stop) };
    client.last_interaction = server.now.mono;
    let plain = server.commands.lookup(argv[0]).filter(|&id| server.commands.entry(id).subcommands.is_empty());
    let id = match plain.map_or_else(|| lookup_command(&server.commands, argv), Ok) {
        Ok(id) => id,
        Err(_)
            if client.flags.has(ClientFlags::SLOT_SOURCE.or(ClientFlags::REPLAYS))
                && let Some(id) = server.commands.lookup_replay_only(argv[0]) =>
        {
            id
        }
        Err(_) if is_other_protocol(argv[0]) => {
            return Dispatched::Done(close_http_client(&mut server.clients, &mut server.actions, index));
        }
        Err(error) => return refuse(server, index, None, argv, Verdict::Refuse(error)),
    };
    if let Err(error) = check_arity(server, id, argv) {
        return refuse(server, index, Some(id), argv, Verdict::Refuse(error));
    }
    if !bigs.is_empty() && has_oversized_key(server.commands.entry(id).info(), argv) {
        let error = CommandError::err("A key must be shorter than 4 GiB");
        return refuse(server, index, Some(id), argv, Verdict::Refuse(error));
    }
    match gates::check(server, index, id, server.commands.entry(id).info(), argv) {
        Verdict::Pass => {}
        Verdict::Queue if memory::lacks_room_in_transaction(server, index) => {
            let error = CommandError::coded("OOM no memory is left for more commands in this transaction");
            return refuse(server, index, Some(id), argv, Verdict::Refuse(error));
        }
        Verdict::Queue => return Dispatched::Done(queue(server, index, id, argv)),
        Verdict::Postpone => return Dispatched::Done(Flow::Postpone),
        Verdict::Stop => return Dispatched::Done(Flow::Stop),
        Verdict::Import => return Dispatched::Import(id),
        Verdict::Forward => return Dispatched::Done(proxy::forward(server, index, id, argv, bigs)),
        verdict @ (Verdict::Refuse(_) | Verdict::Redirect(_)) => return refuse(server, index, Some(id), argv, verdict),
    }
    server.propagation.begin_unit();
    let called = call::call(server, index, id, argv, bigs, call::Mode::Client);
    if !matches!(called, call::Called::RunQueued | call::Called::Parked) {
        server.propagation.end_unit();
    }
    if !server.keyspace.events.is_quiet() || !server.keyspace.garbage.is_empty() {
        deliver::after_command(server);
    }
    Dispatched::Done(match called {
        call::Called::Shutdown(request) => return Dispatched::Shutdown(request),
        call::Called::Done => flow_of(&server.clients, index),
        call::Called::RunQueued => {
            if !transaction::run_queued(server, index, argv) {
                return Dispatched::Done(Flow::Stop);
            }
            server.propagation.end_unit();
            deliver::after_command(server);
            flow_of(&server.clients, index)
        }
        call::Called::Parked => Flow::Stop,
        call::Called::Again => Flow::Postpone,
        call::Called::Block(block) => {
            unblock::block_client(server, index, *block, argv);
            Flow::Stop
        }
    })
}

/// Only a raised `proto-max-bulk-len` admits such a key.
#[cold]
fn has_oversized_key(info: &CommandInfo, argv: &[&[u8]]) -> bool {
    let is_oversized = |arg: &&[u8]| arg.len() > KEY_BYTES_MAX;
    argv.iter().any(is_oversized) && info.find_keys(argv).into_iter().flatten().any(|(at, _)| is_oversized(&argv[at]))
}

/// Replies to a refused request. The reply is ordered after any replies to the client's forwarded requests (proxy
/// port).
#[cold]
#[inline(never)]
fn refuse(server: &mut Server, index: ClientIndex, id: Option<CommandId>, argv: &[&[u8]], why: Verdict) -> Dispatched {
    if server.proxy.postpones(index) {
        return Dispatched::Done(Flow::Postpone);
    }
    if let Some(id) = id
        && let Some((slot, link)) =
            proxy_link::retried_slot(server, index, id, argv, &why).zip(server.clients.at(index))
    {
        proxy_link::mark_refusal(&mut server.proxy, server.cluster.as_deref(), link, slot, &why);
    }
    match (why, id) {
        (Verdict::Redirect(refusal), Some(id)) => redirect::answer(server, index, id, &refusal),
        (Verdict::Refuse(error), _) => reject(server, index, id, &error),
        _ => unreachable!("the verdict is a refusal"),
    }
    Dispatched::Done(Flow::Next)
}

/// Whether more requests of this client can be processed now.
pub fn flow_of(clients: &Clients, index: ClientIndex) -> Flow {
    let stopped = ClientFlags::CLOSING
        .or(ClientFlags::CLOSE_AFTER_REPLY)
        .or(ClientFlags::BLOCKED)
        .or(ClientFlags::SCRIPT)
        .or(ClientFlags::OUTPUT_PAUSED)
        .or(ClientFlags::YIELDING);
    match clients.get_at(index) {
        Some(client) if !client.flags.has(stopped) => Flow::Next,
        _ => Flow::Stop,
    }
}

/// The command or subcommand that a request names, if the request has the right number of arguments.
///
/// # Errors
/// If there is no such command or the number of arguments is wrong.
pub fn find_command(server: &Server, argv: &[&[u8]]) -> Result<CommandId, CommandError> {
    let id = lookup_command(&server.commands, argv)?;
    check_arity(server, id, argv)?;
    Ok(id)
}

#[inline]
pub(crate) fn check_arity(server: &Server, id: CommandId, argv: &[&[u8]]) -> Result<(), CommandError> {
    let entry = server.commands.entry(id);
    if entry.allows(argv) {
        return Ok(());
    }
    Err(wrong_arity(entry))
}

#[cold]
#[inline(never)]
fn wrong_arity(entry: &CommandEntry) -> CommandError {
    // Redis registers vector set commands in upper case, but not the prefixed commands of other modules.
    let is_capital = entry.info().flags.has(Flags::MODULE) && !entry.full_name.contains('.');
    let name = if is_capital { entry.full_name.to_ascii_uppercase() } else { entry.full_name.clone() };
    CommandError::Arity(name.into())
}

#[inline(never)]
pub(crate) fn lookup_command(table: &CommandTable, argv: &[&[u8]]) -> Result<CommandId, CommandError> {
    let Some(id) = table.lookup(argv[0]) else { return Err(unknown_command(table, argv)) };
    lookup_subcommand(table, id, argv)
}

/// Like `lookup_command`, for a command from a master or an AOF. A server writes the commands that it generates, such as
/// the DEL of an expired key, under their original names, whatever `rename-command` says.
pub(crate) fn lookup_propagated(table: &CommandTable, argv: &[&[u8]]) -> Result<CommandId, CommandError> {
    let name = argv[0];
    let found = table.lookup(name).or_else(|| table.lookup_replay_only(name)).or_else(|| table.lookup_renamed(name));
    let Some(id) = found else { return Err(unknown_command(table, argv)) };
    lookup_subcommand(table, id, argv)
}

/// Like `find_command`, for a command from a master.
pub(crate) fn find_propagated(server: &Server, argv: &[&[u8]]) -> Result<CommandId, CommandError> {
    let id = lookup_propagated(&server.commands, argv)?;
    check_arity(server, id, argv)?;
    Ok(id)
}

/// The subcommand of `id` that the request names, or `id` itself if there is none.
#[inline]
fn lookup_subcommand(table: &CommandTable, mut id: CommandId, argv: &[&[u8]]) -> Result<CommandId, CommandError> {
    if !table.entry(id).subcommands.is_empty()
        && let Some(sub) = argv.get(1)
    {
        let container = table.entry(id);
        id = table.lookup_sub(id, sub).ok_or_else(|| CommandError::unknown_subcommand(&container.full_name, sub))?;
    }
    Ok(id)
}

/// Whether this is the start of an HTTP request. An attacker can make a browser send one with Redis commands in its
/// body.
fn is_other_protocol(name: &[u8]) -> bool {
    name.eq_ignore_ascii_case(b"post") || name.eq_ignore_ascii_case(b"host:")
}

/// Closes the connection of a client that sends HTTP, before commands in the HTTP body are executed.
#[cold]
fn close_http_client(clients: &mut Clients, actions: &mut Vec<Action>, index: ClientIndex) -> Flow {
    if let Some(client) = clients.get_at(index) {
        let id = client.id;
        log::warning(&format!(
            "Possible SECURITY ATTACK: client {} sent an HTTP request (POST or Host:), which suggests cross-protocol \
             scripting. Closing the connection.",
            client.log_identity()
        ));
        clients.close(actions, id, false);
    }
    Flow::Stop
}

/// The error for a command that does not exist, with its name and the beginning of its arguments.
fn unknown_command(table: &CommandTable, argv: &[&[u8]]) -> CommandError {
    // A command with secrets is unknown if `rename-command` has removed it, or in another mode of the server.
    let argv = secrets::redact(table, argv);
    let mut args = String::new();
    for arg in &argv[1..] {
        if args.len() >= 128 {
            break;
        }
        let room = 128 - args.len();
        args.push_str(&format!("'{}' ", shown(&arg[..arg.len().min(room)])));
    }
    let name = shown(&argv[0][..argv[0].len().min(128)]);
    CommandError::err(format!("unknown command '{name}', with args beginning with: {args}"))
}

/// Sends an error for a request that is not executed. Inside MULTI the transaction fails too: immediately if the
/// request is EXEC, otherwise at the later EXEC.
pub(crate) fn reject(server: &mut Server, index: ClientIndex, id: Option<CommandId>, error: &CommandError) {
    if let Some(id) = id {
        let entry = server.commands.entry_mut(id);
        entry.stats.rejected_calls += 1;
        if entry.info().name == "exec" {
            transaction::discard(server, index);
            server.proxy.unwatch(server.now.mono, index);
            let text = error.to_string();
            let why = text.strip_prefix("ERR ").unwrap_or(&text);
            return write_error(server, index, &format!("EXECABORT Transaction discarded because of: {why}"));
        }
    }
    note_refusal(&mut server.clients, index);
    write_error(server, index, &error.to_string());
}

/// A refused request fails its transaction, and any work prepared for it is discarded.
fn note_refusal(clients: &mut Clients, index: ClientIndex) {
    let Some(client) = clients.at(index) else { return };
    client.prepared = None;
    if client.flags.has(ClientFlags::MULTI) {
        client.flags = client.flags.or(ClientFlags::DIRTY_EXEC);
    }
}

fn queue(server: &mut Server, index: ClientIndex, id: CommandId, argv: &[&[u8]]) -> Flow {
    let Some(client) = server.clients.at(index) else { return Flow::Stop };
    // The transaction cannot succeed after a refused command or a changed key, so no more commands are kept.
    if !client.flags.has(ClientFlags::DIRTY_EXEC.or(ClientFlags::DIRTY_CAS)) {
        let multi = client.multi.get_or_insert_default();
        multi.bytes += argv.iter().map(|arg| arg.len() + 24).sum::<usize>();
        multi.allocated += argv.iter().map(|arg| good_size(arg.len())).sum::<usize>() + good_size(24 * argv.len());
        multi.queue.push(QueuedCommand { id, argv: argv.iter().map(|arg| arg.to_vec()).collect() });
    }
    if !client.flags.has(ClientFlags::REPLY_OFF.or(ClientFlags::REPLY_SKIP)) {
        Reply::new(&mut client.out, client.proto).raw(b"+QUEUED\r\n");
    }
    client.flags = client.flags.without(ClientFlags::REPLY_SKIP);
    if client.flags.has(ClientFlags::RESTRICTED) {
        crate::state::permission::note_queued(server, index, id, argv);
    }
    Flow::Next
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spec::{Arity, INFO, KeyFlags, KeySpec};

    #[test]
    fn only_a_key_of_4_gib_is_oversized() {
        const KEYS: &[KeySpec] = &[KeySpec::at(1, KeyFlags::OW)];
        let info = CommandInfo { name: "store", arity: Arity::Exactly(3), keys: KEYS, ..INFO };
        // Zeroed pages take no memory until they are touched.
        let huge = vec![0; KEY_BYTES_MAX + 1];
        assert!(has_oversized_key(&info, &[b"store", &huge, b"value"]));
        assert!(!has_oversized_key(&info, &[b"store", &huge[1..], b"value"]));
        assert!(!has_oversized_key(&info, &[b"store", b"key", &huge]));
    }
}
