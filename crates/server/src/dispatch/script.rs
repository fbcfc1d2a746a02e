//! Running a script: the commands that it may call, its effects, and what happens while it takes too long.
//!
//! A script that has run for `busy-reply-threshold` is parked (suspended): its Lua state is kept in
//! `server.scripting.parked`, and the event loop continues. While a script is parked, most commands are refused, and
//! the script runs for one time slice in each turn.

use std::sync::Arc;

use smallvec::SmallVec;

use crate::acl::Context;
use crate::base::shown::shown;
use crate::base::{CommitEpoch, Host, log};
use crate::config::Config;
use crate::resp::output::SLICE_BYTES;
use crate::resp::{CommandError, Output, Reply};
use crate::scripting::ffi::Exchange;
use crate::scripting::{Call, End, Kind, Repeated, Run, ScriptFlags, Sha, Shebang, Step, Words};
use crate::spec::{CommandInfo, Flags};
use crate::state::propagation::Listeners;
use crate::state::scripting::{CallBefore, ClientBefore, Remaining, Running};
use crate::state::{Client, ClientFlags, ClientIndex, CommandId, ScriptRequest, Scripting, Server, Stats, permission};

use super::call::{self, Mode};
use super::{deliver, gates, lookup_command, memory, proxy_link, redirect, transaction, write_error};

/// Microseconds that a parked script gets in each turn.
const SLICE_US: u64 = 1000;

/// The result of running a script.
pub(super) enum RunOutcome {
    /// The reply or the error is written. `failed`: the script ended with an error.
    Done { failed: bool },
    /// The script takes too long, and continues in later turns.
    Parked,
}

/// Runs a script for the client at `index`. If `call` is given, the script may be parked; the command that runs it then
/// completes in a later turn.
///
/// # Errors
/// If the script may not run.
pub(super) fn run(
    server: &mut Server,
    index: ClientIndex,
    mut request: Box<ScriptRequest>,
    call: Option<(CallBefore, &[&[u8]])>,
) -> Result<RunOutcome, CommandError> {
    let is_out_of_memory = memory::is_exhausted(server);
    may_begin(server, index, &request, is_out_of_memory)?;
    if server.config.cluster_compatibility_sample_ratio > 0 {
        server.compatibility.begin_script(&mut server.stats, request.flags);
    }
    let kind = request.kind;
    // Mark the script as recently used only now, so that a refused script does not count as used.
    if let Some(sha) = &request.touched {
        server.scripting.scripts.touch(sha);
    }
    let Some(mut engine) = server.scripting.engine(kind).take() else {
        return Err(CommandError::err("There is no Lua state to run the script"));
    };
    let Some(client) = server.clients.at(index) else { return Ok(RunOutcome::Done { failed: false }) };
    let before = ClientBefore {
        db: client.db,
        proto: client.proto,
        flags: client.flags,
        out: std::mem::take(&mut client.out),
        fieldsets: client.fieldsets.take(),
    };
    client.own_proto = Some(client.proto);
    client.flags = client.flags.or(ClientFlags::DENY_BLOCKING).or(ClientFlags::SCRIPT).without(
        // The script must receive the replies of its commands, regardless of the CLIENT REPLY mode.
        ClientFlags::REPLY_OFF.or(ClientFlags::REPLY_SKIP).or(ClientFlags::REPLY_SKIP_NEXT),
    );
    server.scripting.users.select(&mut engine, &client.user, &server.scripting.random);
    let client = client.id;
    let first_key = if server.cluster.is_some() { request.run.keys.iter().next() } else { None };
    let slot = first_key.map(|key| server.keyspace.slot_in(before.db, key));
    let step = engine.start(run_for_engine(&mut request.run));
    let is_read_only = request.by_read_only || request.flags.is_some_and(|flags| flags.has(ScriptFlags::NO_WRITES));
    let may_park = call.is_some();
    let mut running = Running {
        slot,
        is_read_only,
        is_out_of_memory,
        request,
        engine,
        client,
        before,
        now: server.now,
        started_us: call.as_ref().map_or_else(|| server.host.mono_us(), |(before, _)| before.start_us),
        has_written: false,
        is_slow: false,
        killed: None,
        is_told: false,
        step,
        call: None,
        remaining: None,
        unit: None,
        seen: CommitEpoch::NONE,
        is_orphan: false,
    };
    let started_us = running.started_us;
    if let Some(end) = drive(server, index, &mut running, may_park, started_us) {
        return Ok(RunOutcome::Done { failed: finish(server, index, running, end).0 });
    }
    running.unit = server.propagation.suspend_unit();
    running.seen = server.keyspace.unsynced.take_seen();
    running.call = call.map(|(call, argv)| CallBefore { argv: owned(argv), ..call });
    server.scripting.parked = Some(Box::new(running));
    Ok(RunOutcome::Parked)
}

/// The engine's reference to a request. Large arguments are moved out of `run`, so that the engine can free them before
/// the script copies them again.
fn run_for_engine(run: &mut Arc<Run>) -> Arc<Run> {
    const MOVED_BYTES_MIN: usize = 64 * 1024;
    if run.args.total_bytes() >= MOVED_BYTES_MIN
        && let Some(run) = Arc::get_mut(run)
    {
        let args = std::mem::take(&mut run.args);
        return Arc::new(Run { args, ..run.clone() });
    }
    run.clone()
}

fn owned(argv: &[&[u8]]) -> Vec<Vec<u8>> {
    argv.iter().map(|arg| arg.to_vec()).collect()
}

/// Checks whether a script may begin, by the flags that it declares.
fn may_begin(
    server: &Server,
    index: ClientIndex,
    request: &ScriptRequest,
    is_out_of_memory: bool,
) -> Result<(), CommandError> {
    let may_be_stale = request.flags.is_some_and(|flags| flags.has(ScriptFlags::ALLOW_STALE));
    let is_loader = |client: &Client| client.flags.has(ClientFlags::LOADER);
    if !may_be_stale && gates::is_stale(server) && !server.clients.get_at(index).is_some_and(is_loader) {
        return Err(gates::stale(server));
    }
    let Some(flags) = request.flags else { return Ok(()) };
    if server.cluster.is_some() && flags.has(ScriptFlags::NO_CLUSTER) {
        return Err(CommandError::err("Can not run script on cluster, 'no-cluster' flag is set."));
    }
    if !flags.has(ScriptFlags::NO_WRITES) {
        if request.by_read_only {
            return Err(CommandError::err("Can not execute a script with write flag using *_ro command."));
        }
        if server.persistence.is_failing()
            && let Some(error) = gates::disk_refusal(server)
        {
            return Err(error);
        }
        if is_out_of_memory && !flags.has(ScriptFlags::ALLOW_OOM) {
            return Err(CommandError::coded(
                "OOM allow-oom flag is not set on the script, can not run it when used memory > 'maxmemory'",
            ));
        }
    }
    Ok(())
}

/// Continues a script until it finishes, has run too long, or has used up its time slice. Returns its result if it has
/// finished.
fn drive(
    server: &mut Server,
    index: ClientIndex,
    running: &mut Running,
    may_park: bool,
    slice_start: u64,
) -> Option<End> {
    let mut turn = server.now;
    server.now = running.now;
    // A resumed script always makes some progress (at least one tick) in its time slice.
    let mut is_resumed = running.is_slow;
    let end = loop {
        running.step = match std::mem::replace(&mut running.step, Step::Tick) {
            Step::End(end) => break Some(end),
            Step::Call(mut call) => {
                call_command(server, index, running, &mut call);
                // The command may have advanced `server.now`. Keep that progress in `turn`, and restore the script's
                // frozen time.
                turn = turn.plus_us(server.now.mono.since(turn.mono));
                server.now = running.now;
                running.engine.answer(call.exchange)
            }
            Step::MayCall(call) => running.engine.permit(may_call(server, index, &call)),
            Step::Tick => {
                if let Some(part) = running.engine.take_reply_part() {
                    append_reply_part(server, &mut running.before, part);
                }
                if let Some(why) = running.killed
                    && !running.is_told
                {
                    running.is_told = true;
                    running.engine.kill(why)
                } else if std::mem::take(&mut is_resumed) {
                    running.engine.proceed()
                } else if may_park && should_yield(&*server.host, &server.config, running, slice_start) {
                    running.step = Step::Tick;
                    break None;
                } else {
                    running.engine.proceed()
                }
            }
        };
    };
    server.now = turn;
    server.keyspace.now = turn.unix();
    end
}

/// Appends a part of a script's long reply to its client's output, where it is bounded like any other reply.
#[cold]
fn append_reply_part(server: &mut Server, client: &mut ClientBefore, part: Vec<u8>) {
    if client.flags.has(ClientFlags::REPLY_OFF.or(ClientFlags::REPLY_SKIP)) {
        return;
    }
    server.scripting.reply_start.get_or_insert(client.out.mark());
    client.out.push_buffer(part);
}

fn should_yield(host: &dyn Host, config: &Config, running: &mut Running, slice_start: u64) -> bool {
    let now = host.mono_us();
    if running.is_slow {
        return now.saturating_sub(slice_start) >= SLICE_US;
    }
    let elapsed_ms = now.saturating_sub(running.started_us) / 1000;
    if (elapsed_ms as i64) < config.busy_reply_threshold {
        return false;
    }
    running.is_slow = true;
    let (what, how) = match running.request.kind {
        Kind::Eval => ("script", "SCRIPT KILL"),
        Kind::Functions => ("script", "FUNCTION KILL"),
    };
    log::warning(&format!(
        "Slow {what} detected: still in execution after {elapsed_ms} milliseconds. You can try killing the script using the \
         {how} command. Script name is: {}.",
        shown(&running.request.run.id)
    ));
    true
}

/// Finishes a script: restores the client's state and writes the reply. Returns whether the script failed, and whether
/// the client has disconnected.
fn finish(server: &mut Server, index: ClientIndex, running: Running, end: End) -> (bool, bool) {
    let Running { request, engine, client: id, before, is_orphan, .. } = running;
    *server.scripting.engine(request.kind) = Some(engine);
    let reply_start = server.scripting.reply_start.take();
    let Some(client) = server.clients.at(index).filter(|client| client.id == id) else { return (true, true) };
    client.db = before.db;
    client.proto = before.proto;
    client.own_proto = None;
    let own = ClientFlags::DENY_BLOCKING
        .or(ClientFlags::SCRIPT)
        .or(ClientFlags::REPLY_OFF)
        .or(ClientFlags::REPLY_SKIP)
        .or(ClientFlags::REPLY_SKIP_NEXT);
    client.flags = client.flags.without(own).or(ClientFlags(before.flags.0 & own.0));
    client.out = before.out;
    client.fieldsets = before.fieldsets;
    let is_muted = client.flags.has(ClientFlags::REPLY_OFF.or(ClientFlags::REPLY_SKIP));
    let failed = matches!(end, End::Failed { .. });
    if failed && let Some(mark) = reply_start {
        client.out.truncate(mark);
    }
    match end {
        End::Reply(bytes) if !is_muted && bytes.len() > SLICE_BYTES => client.out.push_buffer(bytes),
        End::Reply(bytes) if !is_muted => Reply::new(&mut client.out, client.proto).raw(&bytes),
        End::Failed { line, is_counted: false } => write_error(server, index, &shown(&line)),
        End::Failed { line, .. } if !is_muted => Reply::new(&mut client.out, client.proto).error(&shown(&line)),
        _ => {}
    }
    if let Some(client) = server.clients.at(index)
        && !client.flags.has(ClientFlags::DENY_BLOCKING)
        && let Some(mut deferred) = client.deferred.take()
    {
        client.out.append(&mut deferred);
    }
    (failed, is_orphan)
}

/// Whether the script of this request declares the flag `no-writes`.
pub(super) fn only_reads(server: &Server, command: &str, argv: &[&[u8]]) -> bool {
    declared_flags(&server.scripting, command, argv).is_some_and(|flags| flags.has(ScriptFlags::NO_WRITES))
}

/// The flags that the script of this request declares.
fn declared_flags(scripting: &Scripting, command: &str, argv: &[&[u8]]) -> Option<ScriptFlags> {
    let named = argv.get(1)?;
    match command {
        "eval" | "eval_ro" => Shebang::of_script(named).ok()?.flags,
        "evalsha" | "evalsha_ro" => scripting.scripts.get(&Sha::parse(named)?)?.shebang.flags,
        _ => Some(scripting.libraries.function(named)?.flags),
    }
}

/// The flags by which a request is checked: those of its command, changed by the flags that its script declares.
pub(super) fn admission_flags(scripting: &Scripting, info: &CommandInfo, argv: &[&[u8]]) -> Flags {
    if !info.flags.has(Flags::SCRIPT_RUNNER) {
        return info.flags;
    }
    let Some(declared) = declared_flags(scripting, info.name, argv) else { return info.flags };
    if declared.has(ScriptFlags::NO_WRITES) {
        info.flags
    } else if declared.has(ScriptFlags::ALLOW_OOM) {
        info.flags.or(Flags::WRITE)
    } else {
        info.flags.or(Flags::WRITE).or(Flags::DENYOOM)
    }
}

/// Runs the parked script for one time slice. If the script finishes, returns its client and whether that client has
/// disconnected.
pub fn resume(server: &mut Server) -> Option<(crate::state::ClientId, bool)> {
    let mut running = server.scripting.parked.take()?;
    let id = running.client;
    let Some(index) = server.clients.index_of(id) else { return Some((id, true)) };
    server.propagation.resume_unit(running.unit);
    server.keyspace.unsynced.resume_seen(running.seen);
    let slice_start = server.host.mono_us();
    let Some(end) = drive(server, index, &mut running, true, slice_start) else {
        running.unit = server.propagation.suspend_unit();
        running.seen = server.keyspace.unsynced.take_seen();
        server.scripting.parked = Some(running);
        return None;
    };
    let before = running.call.take();
    let remaining = running.remaining.take();
    let mark = server.scripting.reply_start.unwrap_or(running.before.out.mark());
    let (failed, is_orphan) = finish(server, index, *running, end);
    if let Some(before) = before {
        call::end_script(server, index, &before, mark, failed);
    }
    if let Some(remaining) = remaining
        && !transaction::resume(server, index, remaining)
    {
        return None;
    }
    server.propagation.end_unit();
    deliver::after_command(server);
    Some((id, is_orphan))
}

/// Stores the remaining commands of an EXEC until the parked script that interrupted it has finished.
pub(super) fn store_remaining(scripting: &mut Scripting, remaining: Remaining) {
    if let Some(running) = &mut scripting.parked {
        running.remaining = Some(remaining);
    }
}

/// Encodes an error as a reply to the script, and counts it in the error statistics.
fn refused(stats: &mut Stats, error: &CommandError) -> Vec<u8> {
    let line = error.to_string();
    stats.count_error(&line);
    let mut out = Output::default();
    Reply::new(&mut out, crate::resp::Proto::Resp2).error(&line);
    out.into_vec()
}

/// Executes a command for a script, and puts the reply into the call's exchange.
fn call_command(server: &mut Server, index: ClientIndex, running: &mut Running, call: &mut Call) {
    let Exchange { argv, reply } = &mut *call.exchange;
    let argv: SmallVec<&[u8], 8> = argv.iter().collect();
    let id = match may_execute(server, index, running, &argv, call.words) {
        Ok(id) => id,
        Err((id, error)) => {
            if let Some(id) = id {
                server.commands.entry_mut(id).stats.rejected_calls += 1;
            }
            *reply = refused(&mut server.stats, &error);
            return;
        }
    };
    if running.before.flags.has(ClientFlags::PROXY_LINK)
        && let Some(count) = proxy_link::return_message(server, running, id, &argv)
    {
        *reply = count;
        return;
    }
    if server.commands.entry(id).info().flags.has(Flags::WRITE) {
        running.has_written = true;
    }
    let Some(client) = server.clients.at(index) else { return };
    client.proto = call.proto;
    client.out.lend(std::mem::take(reply));
    server.propagation.listeners = match call.repeated {
        Repeated::Everywhere => Listeners::All,
        Repeated::Nowhere => Listeners::Nobody,
        Repeated::InFile => Listeners::AppendOnlyFile,
        Repeated::OnReplicas => Listeners::Replicas,
    };
    server.keyspace.for_script = true;
    server.scripting.is_caller_read_only = running.is_read_only;
    if running.is_slow && matches!(server.commands.entry(id).full_name.as_str(), "time" | "info") {
        // As in Redis, the clock advances after the busy threshold, so that a script that polls the time can finish.
        // Keys still do not expire during the script.
        server.catch_up_clocks();
    }
    call::call(server, index, id, &argv, &[], Mode::Script);
    server.keyspace.for_script = false;
    server.propagation.listeners = Listeners::All;
    if let Some(client) = server.clients.at(index) {
        let out = std::mem::take(&mut client.out);
        *reply = if out.piece_count() == 0 { out.into_vec() } else { flatten(&mut server.stats, out) };
    }
}

/// Copies a reply that contains shared values or an incrementally generated part into one buffer. The generated part
/// may be practically unbounded.
#[cold]
fn flatten(stats: &mut Stats, mut out: Output) -> Vec<u8> {
    const LONG_REPLY_BYTES_MAX: u64 = 1 << 30;
    let mut bytes = Vec::with_capacity(out.len());
    while !out.is_empty() {
        if out.awaits_writing() && out.unwritten_bytes_min().saturating_add(bytes.len() as u64) > LONG_REPLY_BYTES_MAX {
            return refused(stats, &CommandError::err("reply is too large for a script"));
        }
        out.write_on();
        let before = bytes.len();
        let (slices, count) = out.slices::<8>(usize::MAX);
        for slice in slices[..count].iter() {
            bytes.extend_from_slice(slice);
        }
        out.advance(bytes.len() - before);
    }
    bytes
}

type Refusal = (Option<CommandId>, CommandError);

/// The command that a script calls, if the script may call it.
fn may_execute(
    server: &mut Server,
    index: ClientIndex,
    running: &mut Running,
    argv: &[&[u8]],
    words: Words,
) -> Result<CommandId, Refusal> {
    let Ok(id) = lookup_command(&server.commands, argv) else {
        let is_replay_only = server.commands.lookup_replay_only(argv[0]).is_some();
        let text = if is_replay_only { words.not_allowed() } else { words.unknown_command() };
        return Err((None, CommandError::err(text)));
    };
    let info = server.commands.entry(id).info();
    let refuse = |text: &'static str| Err((Some(id), CommandError::err(text)));
    if !server.commands.entry(id).allows(argv) {
        return refuse(words.wrong_arity());
    }
    if info.flags.has(Flags::NOSCRIPT) && !server.debug.disable_deny_scripts {
        return refuse(words.not_allowed());
    }
    // Only a script from a file is exempt. A client's script can run during a load too, if that began while the script
    // was parked.
    if running.before.flags.has(ClientFlags::LOADER) {
        return Ok(id);
    }
    if !info.flags.has(Flags::STALE) && gates::is_stale(server) {
        return refuse("Can not execute the command on a stale replica");
    }
    if server.clients.at(index).is_some_and(|client| client.flags.has(ClientFlags::RESTRICTED))
        && let Err(denied) = permission::check(server, index, id, argv)
    {
        permission::note_denied(server, index, id, argv, denied, Context::Lua);
        let user = server.clients.at(index).map(|client| client.user.clone()).unwrap_or_default();
        let line = permission::refusal(server, &user, id, denied).to_string();
        let why = line.strip_prefix("NOPERM ").unwrap_or(&line);
        return Err((Some(id), CommandError::err(format!("ACL failure in script: {why}"))));
    }
    if running.is_read_only && gates::may_replicate(server, info, argv) {
        return refuse("Write commands are not allowed from read-only scripts.");
    }
    // A script that has already written is not aborted halfway because a replica or the disk fails while it is parked.
    if info.flags.has(Flags::WRITE)
        && server.limits_writes
        && (!running.has_written || server.is_replica())
        && let Some(error) = gates::not_writable(server)
    {
        return Err((Some(id), error));
    }
    if info.flags.has(Flags::WRITE)
        && server.persistence.is_failing()
        && !running.has_written
        && let Some(error) = gates::disk_refusal(server)
    {
        return Err((Some(id), error));
    }
    if server.cluster.is_some() {
        if running.before.flags.has(ClientFlags::PROXY_LINK.or(ClientFlags::PROXY))
            && let Some(error) = proxy_link::check_script_call(server, running, id)
        {
            return Err((Some(id), error));
        }
        // Only a script with a `#!` line that lacks `allow-cross-slot-keys` is bound to one slot. Any other script may
        // use several slots of this node.
        let is_bound = running.request.flags.is_some_and(|flags| !flags.has(ScriptFlags::ALLOW_CROSS_SLOT_KEYS));
        let slot = redirect::check_call(
            &mut redirect::RedirectContext::of(server),
            index,
            id,
            argv,
            if is_bound { running.slot } else { None },
        )
        .map_err(|error| (Some(id), error))?;
        running.slot = running.slot.or(slot);
    }
    let may_grow = running.request.flags.is_some_and(|flags| flags.has(ScriptFlags::ALLOW_OOM)) || running.has_written;
    let is_denied = info.flags.has(Flags::DENYOOM) || super::growth::endangers_process(server, info, argv);
    if is_denied && running.is_out_of_memory && !may_grow {
        let text = "OOM command not allowed when used memory > 'maxmemory'.";
        return Err((Some(id), CommandError::coded(text)));
    }
    Ok(id)
}

/// Do the ACL rules allow the client's user to call this command?
fn may_call(server: &Server, index: ClientIndex, call: &Call) -> Result<bool, String> {
    let argv: Vec<&[u8]> = call.exchange.argv.iter().collect();
    let Ok(id) = lookup_command(&server.commands, &argv) else {
        return Err(format!("ERR Invalid command passed to {}.acl_check_cmd()", call.words.table()));
    };
    if !server.commands.entry(id).allows(&argv) {
        return Err(format!("ERR Wrong number of args for {}.acl_check_cmd()", call.words.table()));
    }
    Ok(permission::check(server, index, id, &argv).is_ok())
}
