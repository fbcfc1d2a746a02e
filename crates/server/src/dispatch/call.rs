//! Calling a command: freeze the time, run the handler, measure and count the call, gather its effects.

use crate::acl::Context;
use crate::keyspace::{DbIndex, Keyspace, OnDue};
use crate::replication::Replication;
use crate::resp::output::Mark;
use crate::resp::{CommandError, Output, Reply};
use crate::spec::{CommandInfo, Flags, Group};
use crate::state::client::wake::{end_wait, offload, prepare, wait, write_timeout};
use crate::state::client::{Block, messages, output, tracking};
use crate::state::cluster_compatibility::CompatibilityCheck;
use crate::state::context::BigArg;
use crate::state::metrics::{hotkeys, slot_stats};
use crate::state::scripting::CallBefore;
use crate::state::{
    ClientFlags, ClientId, ClientIndex, Clients, CommandId, DataContext, Handler, Outcome, Server, ServerContext,
    ShutdownRequest, audit, permission, secrets,
};
use crate::storage::{Shared, Type};
use crate::types::{native_bitmap, string};

use super::statistics::{self, SlotCost, StatsContext};
use super::unsynced::{Draft, Reveals, complete_reply};
use super::{deliver, script, sliced, write_error};

/// The longest string into which a native bitmap is expanded, unless `proto-max-bulk-len` is higher.
const EXPANDED_BYTES_MAX: u64 = 512 << 20;

/// The origin of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mode {
    /// A client, directly.
    Client,
    /// The command is queued in a transaction, so it must not block.
    Transaction,
    /// A key became ready for a waiting client, and its command runs again.
    Unblocked,
    /// A script calls the command. The script reads the reply, and the command must not block.
    Script,
}

impl Mode {
    fn context(self) -> Context {
        match self {
            Mode::Client | Mode::Unblocked => Context::Toplevel,
            Mode::Transaction => Context::Multi,
            Mode::Script => Context::Lua,
        }
    }
}

/// The result of a call.
#[derive(Debug)]
pub(super) enum Called {
    /// The reply (or error) is written.
    Done,
    /// The client must wait.
    Block(Box<Block>),
    /// The request must be dispatched again after a background thread has prepared it.
    Again,
    /// The command was EXEC: the queued commands must run.
    RunQueued,
    /// The command's script ran too long and is parked (suspended). The command completes when the script does.
    Parked,
    /// The command was SHUTDOWN, which neither transactions nor scripts may call.
    Shutdown(ShutdownRequest),
}

/// How a command treats the expired keys that this master hides. A write must delete those that it meets, or replicas
/// and the AOF would apply it to their old values.
#[cold]
fn instead_of_hiding(server: &Server, index: ClientIndex, id: CommandId, argv: &[&[u8]]) -> Option<OnDue> {
    if server.config.import_mode
        && server.clients.get_at(index).is_some_and(|client| client.flags.has(ClientFlags::IMPORT_SOURCE))
    {
        return Some(OnDue::Ignore);
    }
    let deletes = !server.may_delete_nothing()
        && server.commands.entry(id).info().flags.has(Flags::WRITE)
        && !(server.slot_moves.is_handing_over() && super::migration_gates::must_wait(server, index, id, argv));
    deletes.then_some(OnDue::Delete)
}

#[cold]
fn check_compatibility(server: &mut Server, index: ClientIndex, id: CommandId, argv: &[&[u8]], mode: Mode) {
    let Some(client) = server.clients.get_at(index) else { return };
    if mode == Mode::Client {
        let is_eligible = server.cluster.is_none() && !client.flags.has(ClientFlags::PEER.or(ClientFlags::LOADER));
        let percent = server.config.cluster_compatibility_sample_ratio as u64;
        let is_sampled = is_eligible && server.rng.below(100) < percent;
        server.compatibility = if is_sampled { CompatibilityCheck::sampled() } else { CompatibilityCheck::default() };
    }
    let info = server.commands.entry(id).info();
    match mode {
        Mode::Client | Mode::Transaction => {
            server.compatibility.check_command(&mut server.stats, info, client.db, argv)
        }
        Mode::Script => server.compatibility.check_script_command(&mut server.stats, info, client.db, argv),
        // The request was checked when it blocked.
        Mode::Unblocked => {}
    }
}

/// Runs one command for the client at `index`.
pub(super) fn call(
    server: &mut Server,
    index: ClientIndex,
    id: CommandId,
    argv: &[&[u8]],
    bigs: &[BigArg],
    mode: Mode,
) -> Called {
    if server.config.cluster_compatibility_sample_ratio > 0 {
        check_compatibility(server, index, id, argv, mode);
    }
    let entry = server.commands.entry(id);
    let command = entry.command;
    let audited = if entry.is_audited { audit::begin_call(server, index, id, argv, mode.context()) } else { None };
    let unhidden = match server.keyspace.policy.on_due == OnDue::Hide && server.replication.master.is_none() {
        true => instead_of_hiding(server, index, id, argv),
        false => None,
    };
    let Some(client) = server.clients.at(index) else { return Called::Done };
    client.last_command = Some(id);
    let client_id = client.id;
    let db = client.db;
    let proto = client.proto;
    let flags = client.flags;
    let out_before = client.out.len();
    let position = client.out.position();
    let deny_blocking = mode == Mode::Transaction || flags.has(ClientFlags::DENY_BLOCKING);
    let mut restricted_user = None;
    let mut reads_every_key = true;
    if flags.has(ClientFlags::RESTRICTED) {
        // The gates refuse every command of a deleted user.
        restricted_user = server.acl.user(&client.user);
        reads_every_key = restricted_user
            .is_some_and(|user| permission::may_read_every_key(user, &server.commands, &server.config, db, id, argv));
    }
    let muted = flags.has(ClientFlags::REPLY_OFF.or(ClientFlags::REPLY_SKIP));
    let mut refusable = None;
    if server.keyspace.unsynced.is_active() && mode != Mode::Script {
        server.keyspace.unsynced.take_seen();
        let is_refusable = server.persistence.aof.refusal().is_some() && !muted;
        refusable = is_refusable.then(|| client.out.mark());
    }
    let mut dirty_before = server.keyspace.dirty;
    server.keyspace.now = server.now.unix();
    server.keyspace.no_touch = flags.has(ClientFlags::NO_TOUCH) && command.info.name != "touch";
    let mut lookups_before = None;
    if is_console_read(flags, command.info.flags) {
        server.keyspace.no_touch = true;
        lookups_before = Some((server.keyspace.stats.keyspace_hits, server.keyspace.stats.keyspace_misses));
    }
    let start_us = server.host.mono_us();
    let mut silent = muted.then(Output::muted);
    // A script reads its commands' replies whole. Only its own reply is bounded, by the call that runs it.
    let is_bounded = mode != Mode::Script;
    if is_bounded {
        output::begin_reply(client, &server.config);
    }
    if let Some(on_due) = unhidden {
        server.keyspace.policy.on_due = on_due;
        server.keyspace.features().is_import = on_due == OnDue::Ignore;
    }
    let mut result = match command.handler {
        Handler::Data(run) => {
            let out = silent.as_mut().unwrap_or(&mut client.out);
            run(&mut DataContext {
                db: server.keyspace.db(db),
                argv,
                reply: Reply::new(out, proto),
                now: server.now.unix(),
                config: &server.config,
                older_replicas: &server.replication_state.older_replicas,
                deny_blocking,
                reads_every_key,
                restricted_user,
                debug: &server.debug,
                prepared: &mut client.prepared,
                propagation: &mut server.propagation,
                bigs,
            })
        }
        Handler::Server(run) | Handler::ContainerOr(_, run) => {
            // The output buffer is moved out of the client during the call, because the handler may access any client.
            let mut out = std::mem::take(&mut client.out);
            let now = server.now;
            let reply = Reply::new(silent.as_mut().unwrap_or(&mut out), proto);
            let mut cx = ServerContext { server, client: client_id, argv, reply, now, command: id, deny_blocking };
            let result = run(&mut cx);
            if let Some(client) = server.clients.at(index) {
                // Messages that reached this client while the handler ran are placed after the reply.
                let mut others = std::mem::replace(&mut client.out, out);
                if let Some(silent) = &mut silent
                    && !client.flags.has(ClientFlags::REPLY_OFF.or(ClientFlags::REPLY_SKIP))
                {
                    // The command was CLIENT REPLY ON, whose own reply is sent.
                    client.out.append(silent);
                }
                if !others.is_empty() {
                    client.out.append(&mut others);
                }
            }
            result
        }
        Handler::Container(_) => Err(CommandError::Arity(command.info.name.into())),
    };
    if let Some((hits, misses)) = lookups_before {
        server.keyspace.stats.keyspace_hits = hits;
        server.keyspace.stats.keyspace_misses = misses;
    }
    if unhidden.is_some() {
        server.keyspace.features().is_import = false;
        server.update_write_restrictions();
    }
    if let Some(mut audited) = audited {
        audited.finish(server, argv, &result);
    }
    let mut failed = result.is_err();
    let mut wrote = false;
    let has_script = matches!(result, Ok(Outcome::RunScript(_)));
    if has_script {
        let offset_before = server.propagation.offset();
        let before =
            CallBefore { id, argv: Vec::new(), db, start_us, out_bytes: out_before, position, offset: offset_before };
        match run_script(server, index, argv, mode, before, &mut result) {
            script::RunOutcome::Parked => return Called::Parked,
            script::RunOutcome::Done { failed: has_failed } => failed = has_failed,
        }
        // The writes of the script's commands are already collected for propagation. The script itself is not
        // propagated.
        dirty_before = server.keyspace.dirty;
        wrote = server.propagation.offset() != offset_before;
    }
    server.clock_us = server.host.mono_us();
    let us = server.clock_us - start_us;
    let mut called = match result {
        Ok(Outcome::Done) => Called::Done,
        other => {
            if let Err(error) = &other {
                audit::note_error(server, index, error, mode.context());
            }
            apply_outcome(server, index, other, deny_blocking, argv, us)
        }
    };
    if is_bounded {
        output::end_reply(server, index);
    }
    if !matches!(called, Called::Again) {
        advance_reply_skip(&mut server.clients, index);
    }
    let mut draft = Draft { position, mark: None, has_changed: false };
    if server.keyspace.unsynced.is_active() {
        if command.info.keys.is_empty() && command.info.flags.has(Flags::READONLY) {
            server.keyspace.unsynced.see_all();
        }
        draft.has_changed = wrote || server.keyspace.dirty != dirty_before || server.keyspace.events.has_vanished();
        draft.mark = if matches!(called, Called::Done | Called::Block(_)) { refusable } else { None };
    }
    let call = Call { id, argv, mode, client_id, db, flags, dirty_before, out_before, us, failed, wrote, has_script };
    complete_reply(server, index, draft, |server, refused| record(server, index, &call, &mut called, refused));
    called
}

/// A call whose handler has returned.
struct Call<'a> {
    id: CommandId,
    argv: &'a [&'a [u8]],
    mode: Mode,
    client_id: ClientId,
    /// The client's database and flags before the call.
    db: DbIndex,
    flags: ClientFlags,
    dirty_before: u64,
    out_before: usize,
    us: u64,
    failed: bool,
    /// Whether the command's script has propagated any writes.
    wrote: bool,
    has_script: bool,
}

/// The reads of the web console change no statistics of the cache.
#[inline(always)]
pub(super) fn is_console_read(client_flags: ClientFlags, command_flags: Flags) -> bool {
    client_flags.has(ClientFlags::CONSOLE) && command_flags.has(Flags::READONLY)
}

/// Reports a call to monitors and tracking, counts it, and propagates its writes. `refused` is true if an error has
/// replaced the reply. Returns what the reply reveals to the client.
#[inline(always)]
fn record(server: &mut Server, index: ClientIndex, call: &Call<'_>, called: &mut Called, refused: bool) -> Reveals {
    let Call { id, argv, mode, client_id, db, flags, dirty_before, out_before, us, failed, mut wrote, has_script } =
        *call;
    let command = server.commands.entry(id).command;
    if refused {
        // The client would have blocked, but has received an error instead.
        *called = Called::Done;
        end_wait(server, client_id);
    }
    if !server.monitors.is_empty() {
        // Scripts are shown to monitors by `run_script`, and EXEC is shown at the end of the transaction.
        let is_shown = mode != Mode::Unblocked && !has_script && !matches!(called, Called::RunQueued | Called::Again);
        if is_shown {
            show_to_monitors(server, index, id, argv);
        }
    }
    if matches!(called, Called::Block(_) | Called::Again) {
        // Propagate even though the command blocks, because it may already have changed data: XREADGROUP creates its
        // consumer.
        if server.keyspace.dirty != dirty_before {
            deliver::propagate(&mut server.keyspace, &mut server.propagation, db, argv, false);
        }
        // The client may get a timeout reply, which reveals that the keys were empty.
        return if matches!(called, Called::Block(_)) { Reveals::Reads } else { Reveals::Nothing };
    }
    if flags.has(ClientFlags::TRACKING) {
        deliver::send_pending_invalidations(server, Some(client_id));
        tracking::note_command(server, index, id, argv);
    }
    statistics::count(&mut StatsContext::of(server), index, id, argv, us, failed || refused, out_before);
    if !is_console_read(flags, command.info.flags) && server.metrics.hotkeys.is_next() {
        note_hotkeys(server, index, id, argv, mode, us, out_before);
    }
    let counted = slot_stats::is_on(server).then(|| SlotCost {
        is_nested: matches!(mode, Mode::Script | Mode::Transaction),
        cpu_us: us,
        out_before,
        offset: server.propagation.offset(),
        selected: server.propagation.selected(),
    });
    if server.replication.master.is_some() && server.keyspace.dirty != dirty_before {
        note_own_keys(&mut server.replication, &server.keyspace, db, &command.info, argv);
    }
    if server.keyspace.dirty != dirty_before || server.propagation.enabled {
        let has_changed = server.keyspace.dirty != dirty_before && !failed;
        wrote |= deliver::propagate(&mut server.keyspace, &mut server.propagation, db, argv, has_changed);
        if wrote && let Some(client) = server.clients.at(index) {
            client.write_offset = server.propagation.offset();
        }
    }
    if let Some(before) = counted {
        statistics::note_slots(&mut StatsContext::of(server), index, id, argv, &before);
    }
    // EXEC is excluded, because each queued command holds back its own reply. A read-only command whose reply is
    // suppressed by CLIENT REPLY has no reply to hold back.
    let muted = flags.has(ClientFlags::REPLY_OFF.or(ClientFlags::REPLY_SKIP));
    if mode == Mode::Script || muted && !wrote || matches!(called, Called::RunQueued) {
        return Reveals::Nothing;
    }
    // Publishing a message does not count as a write: it changes no data, and the reply to a sentinel's PING must not
    // be delayed by the sentinel's preceding hello message.
    if wrote && !command.info.flags.has(Flags::PUBSUB) { Reveals::Write } else { Reveals::Reads }
}

/// Records the expiring keys that a client writes to a writable replica, because the master will not delete them.
#[cold]
fn note_own_keys(replication: &mut Replication, keyspace: &Keyspace, db: DbIndex, info: &CommandInfo, argv: &[&[u8]]) {
    for (at, _) in info.find_keys(argv).unwrap_or_default() {
        let Some(&key) = argv.get(at) else { continue };
        if keyspace.inspect(db, key).is_some_and(|entry| entry.expire_at().is_some()) {
            replication.own_expiring.insert((db.0, key.to_vec()));
        }
    }
}

/// Attributes a call's cost to its keys, for hot key detection. Commands that a script calls are skipped, because the
/// script's own call includes their cost.
#[cold]
fn note_hotkeys(
    server: &mut Server,
    index: ClientIndex,
    id: CommandId,
    argv: &[&[u8]],
    mode: Mode,
    us: u64,
    out_before: usize,
) {
    let client = if mode == Mode::Script { None } else { server.clients.at(index) };
    let Some(client) = client else {
        hotkeys::pass(&mut server.metrics, &server.config, server.now.mono);
        return;
    };
    let db = client.db;
    let reply_bytes = client.out.len().saturating_sub(out_before) as u64;
    hotkeys::note(server, id, db, argv, us, reply_bytes);
}

/// Runs the script that a handler asked for. If the script cannot begin, `result` becomes the error.
#[cold]
#[inline(never)]
fn run_script(
    server: &mut Server,
    index: ClientIndex,
    argv: &[&[u8]],
    mode: Mode,
    before: CallBefore,
    result: &mut Result<Outcome, CommandError>,
) -> script::RunOutcome {
    let Ok(Outcome::RunScript(request)) = std::mem::replace(result, Ok(Outcome::Done)) else {
        return script::RunOutcome::Done { failed: false };
    };
    // Monitors see the request before the commands of its script.
    if !server.monitors.is_empty() {
        let after = messages::known_to(&server.clients, &server.propagation, index);
        deliver::feed_monitors(server, index, argv, after);
    }
    let id = before.id;
    let may_park = mode != Mode::Unblocked;
    match script::run(server, index, request, may_park.then_some((before, argv))) {
        Ok(ran) => {
            if matches!(ran, script::RunOutcome::Done { .. })
                && let Some(client) = server.clients.at(index)
            {
                client.last_command = Some(id);
            }
            ran
        }
        Err(error) => {
            *result = Err(error);
            script::RunOutcome::Done { failed: true }
        }
    }
}

/// Completes the command that started a parked script, as `call` does for other commands. The reply begins at `mark`.
pub(super) fn end_script(server: &mut Server, index: ClientIndex, before: &CallBefore, mark: Mark, failed: bool) {
    server.clock_us = server.host.mono_us();
    let us = server.clock_us.saturating_sub(before.start_us);
    let argv: Vec<&[u8]> = before.argv.iter().map(Vec::as_slice).collect();
    let mut muted = false;
    if let Some(client) = server.clients.at(index) {
        client.last_command = Some(before.id);
        muted = client.flags.has(ClientFlags::REPLY_OFF.or(ClientFlags::REPLY_SKIP));
    }
    output::end_reply(server, index);
    advance_reply_skip(&mut server.clients, index);
    let has_changed = server.propagation.offset() != before.offset || server.keyspace.events.has_vanished();
    let draft = Draft { position: before.position, mark: (!muted).then_some(mark), has_changed };
    complete_reply(server, index, draft, |server, refused| {
        statistics::count(
            &mut StatsContext::of(server),
            index,
            before.id,
            &argv,
            us,
            failed || refused,
            before.out_bytes,
        );
        deliver::propagate(&mut server.keyspace, &mut server.propagation, before.db, &argv, false);
        if server.propagation.offset() == before.offset {
            return if muted { Reveals::Nothing } else { Reveals::Reads };
        }
        if let Some(client) = server.clients.at(index) {
            client.write_offset = server.propagation.offset();
        }
        Reveals::Write
    });
}

/// Shows a command that has run to the clients in MONITOR, unless it is administrative.
#[cold]
pub(crate) fn show_to_monitors(server: &mut Server, index: ClientIndex, id: CommandId, argv: &[&[u8]]) {
    let flags = server.commands.entry(id).info().flags;
    if flags.has(Flags::ADMIN) {
        return;
    }
    let after = if flags.has(Flags::WRITE) {
        server.propagation.epoch()
    } else {
        messages::known_to(&server.clients, &server.propagation, index)
    };
    deliver::feed_monitors(server, index, argv, after);
}

/// Runs one command of an append-only file as the client at `index`. Only its change to the data remains: the call is
/// not counted, not shown to monitors and not propagated.
///
/// # Errors
/// The error that a client would read.
pub(crate) fn replay(
    server: &mut Server,
    index: ClientIndex,
    id: CommandId,
    argv: &[&[u8]],
    bigs: &[BigArg],
) -> Result<(), CommandError> {
    let command = server.commands.entry(id).command;
    let Some(client) = server.clients.at(index) else { return Ok(()) };
    let client_id = client.id;
    let db = client.db;
    let proto = client.proto;
    let mut silent = Output::muted();
    let reply = Reply::new(&mut silent, proto);
    let result = match command.handler {
        Handler::Data(run) => run(&mut DataContext {
            db: server.keyspace.db(db),
            argv,
            reply,
            now: server.now.unix(),
            config: &server.config,
            older_replicas: &server.replication_state.older_replicas,
            deny_blocking: true,
            reads_every_key: true,
            restricted_user: None,
            debug: &server.debug,
            prepared: &mut client.prepared,
            propagation: &mut server.propagation,
            bigs,
        }),
        Handler::Server(run) | Handler::ContainerOr(_, run) => {
            let now = server.now;
            run(&mut ServerContext { server, client: client_id, argv, reply, now, command: id, deny_blocking: true })
        }
        Handler::Container(_) => Err(CommandError::Arity(command.info.name.into())),
    };
    let is_string_mismatch = command.info.group == Group::String && matches!(result, Err(CommandError::WrongType));
    if is_string_mismatch && argv.get(1).is_some_and(|key| expand_bitmap(server, db, key)) {
        return replay(server, index, id, argv, bigs);
    }
    // Some servers write scripts to their files instead of the commands that the scripts called.
    if let Outcome::RunScript(request) = result? {
        script::run(server, index, request, None)?;
    }
    Ok(())
}

/// Turns a native bitmap into a string, and returns whether it has. Russet 0.9.0 loads such a key as a string, so its
/// AOF and its replication stream can apply string commands to the key.
#[cold]
fn expand_bitmap(server: &mut Server, db: DbIndex, key: &[u8]) -> bool {
    let bytes_max = server.config.proto_max_bulk_len.max(EXPANDED_BYTES_MAX);
    let mut db = server.keyspace.db(db);
    let Some(bitmap) = db.peek(key).and_then(native_bitmap::read) else { return false };
    if bitmap.len_bytes() > bytes_max {
        return false;
    }
    let mut bytes = Vec::with_capacity(bitmap.len_bytes() as usize);
    bitmap.for_each_chunk(&mut |chunk| bytes.extend_from_slice(chunk));
    let bytes = Shared::new(bytes);
    db.convert_value(key, Type::String, string::new_bytes(&bytes, Some(bytes.clone()))).is_some()
}

/// Advances the state of CLIENT REPLY SKIP, which suppresses the reply of the next command only.
#[inline]
fn advance_reply_skip(clients: &mut Clients, index: ClientIndex) {
    const SKIPS: ClientFlags = ClientFlags::REPLY_SKIP.or(ClientFlags::REPLY_SKIP_NEXT);
    if let Some(client) = clients.at(index)
        && client.flags.has(SKIPS)
    {
        let skips_next = client.flags.has(ClientFlags::REPLY_SKIP_NEXT);
        let flags = client.flags.without(SKIPS);
        client.flags = if skips_next { flags.or(ClientFlags::REPLY_SKIP) } else { flags };
    }
}

/// Handles every result of a handler other than plain success.
#[inline(never)]
fn apply_outcome(
    server: &mut Server,
    index: ClientIndex,
    result: Result<Outcome, CommandError>,
    deny_blocking: bool,
    argv: &[&[u8]],
    us: u64,
) -> Called {
    let outcome = match result {
        Ok(outcome) => outcome,
        Err(error) => {
            let text = secrets::redact_error(&server.commands, &server.acl, argv, &error);
            write_error(server, index, &text);
            return Called::Done;
        }
    };
    let mut called = Called::Done;
    match outcome {
        Outcome::Done => {}
        Outcome::Block(block) if deny_blocking => {
            write_timeout(&server.replication, &server.persistence.aof, &mut server.clients, index, block.timeout_reply)
        }
        Outcome::Block(block) => called = Called::Block(block),
        Outcome::Wait(reason) => wait(server, index, reason, deny_blocking),
        Outcome::Later(work) => {
            offload(&mut server.clients, &mut server.long_works, &mut *server.host, index, work, deny_blocking)
        }
        Outcome::Sliced(reply) => sliced::begin(server, index, *reply, argv, us),
        Outcome::Prepare(work) => {
            prepare(&server.clients, &mut server.long_works, &mut *server.host, index, work);
            called = Called::Again;
        }
        Outcome::WithServer(run) => {
            let result = continue_with_server(server, index, run, argv, deny_blocking);
            called = apply_outcome(server, index, result, deny_blocking, argv, us);
        }
        Outcome::RunQueued => called = Called::RunQueued,
        Outcome::RunScript(_) => {}
        Outcome::Close => {
            if let Some(client) = server.clients.at(index) {
                client.flags = client.flags.or(ClientFlags::CLOSE_AFTER_REPLY);
                let id = client.id;
                server.close_client(id, true);
            }
        }
        Outcome::Shutdown(request) => called = Called::Shutdown(request),
    }
    called
}

/// Runs the function of `Outcome::WithServer`.
fn continue_with_server(
    server: &mut Server,
    index: ClientIndex,
    run: fn(&mut ServerContext<'_>) -> Result<Outcome, CommandError>,
    argv: &[&[u8]],
    deny_blocking: bool,
) -> Result<Outcome, CommandError> {
    let now = server.now;
    let Some(client) = server.clients.at(index) else { return Ok(Outcome::Done) };
    let Some(command) = client.last_command else { return Ok(Outcome::Done) };
    let is_muted = client.flags.has(ClientFlags::REPLY_OFF.or(ClientFlags::REPLY_SKIP));
    let mut out = if is_muted { Output::muted() } else { std::mem::take(&mut client.out) };
    let reply = Reply::new(&mut out, client.proto);
    let client = client.id;
    let result = run(&mut ServerContext { server, client, argv, reply, now, command, deny_blocking });
    if let Some(client) = server.clients.at(index)
        && !is_muted
    {
        let mut messages = std::mem::replace(&mut client.out, out);
        client.out.append(&mut messages);
    }
    result
}
