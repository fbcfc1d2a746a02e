//! Admission checks ("gates") that a request must pass before its command runs. Each reason for refusal has one
//! function, and they run in the same order as in Redis.

use crate::acl::Context;
use crate::base::log;
use crate::config::ProtectedFrom;
use crate::replication::{Failover, Replication};
use crate::resp::{CommandError, Proto};
use crate::scripting::Kind;
use crate::sentinel::HELLO_CHANNEL;
use crate::spec::{CommandInfo, Flags, Properties};
use crate::state::client::tracking;
use crate::state::{
    Action, Client, ClientFlags, ClientIndex, Clients, CommandEntry, CommandId, CommandTable, PauseCause, Server,
    permission,
};

use super::redirect::RedirectContext;
use super::{
    backpressure, deliver, growth, memory, migration_gates, proxy, proxy_link, redirect, script, sync_replication_gate,
};

/// The result of the gates.
pub(super) enum Verdict {
    /// Execute the request.
    Pass,
    /// Queue the request for EXEC.
    Queue,
    /// The server is paused, or a key of the request is being migrated: retry the request later.
    Postpone,
    /// The client was closed at one of the gates.
    Stop,
    /// The client is a master that is migrating slots to this node.
    Import,
    /// The proxy port forwards the request.
    Forward,
    /// Send this error to the client.
    Refuse(CommandError),
    /// This node of the cluster does not serve the request.
    Redirect(redirect::Refusal),
}

/// Passes a request through all gates.
#[inline]
pub(super) fn check(
    server: &mut Server,
    index: ClientIndex,
    id: CommandId,
    info: &CommandInfo,
    argv: &[&[u8]],
) -> Verdict {
    if !passes_fast_check(server, index, info) {
        return check_each(server, index, id, argv);
    }
    debug_assert!(!server.must_limit_writes(), "the fast path skips no gate that applies");
    if server.cluster.is_some() {
        check_slots(&mut RedirectContext::of(server), index, id, argv)
    } else {
        Verdict::Pass
    }
}

/// Does this node serve the slots of the request's keys?
#[inline(always)]
fn check_slots(cx: &mut RedirectContext<'_>, index: ClientIndex, id: CommandId, argv: &[&[u8]]) -> Verdict {
    if redirect::is_trivially_local(cx, index, id, argv) {
        return Verdict::Pass;
    }
    redirect::check(cx, index, id, argv).map_or(Verdict::Pass, Verdict::Redirect)
}

/// A fast check for the usual case. True means that no gate can refuse the request, except for the cluster's slot check
/// (`check_slots`), which this function does not cover.
#[inline]
fn passes_fast_check(server: &Server, index: ClientIndex, info: &CommandInfo) -> bool {
    const CHECKED_FLAGS: ClientFlags = ClientFlags::AUTHENTICATED
        .or(ClientFlags::RESTRICTED)
        .or(ClientFlags::MULTI)
        .or(ClientFlags::CLOSING)
        .or(ClientFlags::REPLICA)
        .or(ClientFlags::SLOT_SOURCE)
        .or(ClientFlags::SLOT_TARGET)
        .or(ClientFlags::ASKING)
        .or(ClientFlags::PROXY)
        .or(ClientFlags::PROXY_GUARDED);
    let Some(client) = server.clients.get_at(index) else { return false };
    client.flags.of(CHECKED_FLAGS) == ClientFlags::AUTHENTICATED
        && client.subscriptions.is_none()
        && !info.flags.has(Flags::ADMIN)
        && memory::admits_all(server)
        && server.tracking.clients == 0
        && server.scripting.parked.is_none()
        && server.persistence.loading.is_none()
        && !server.persistence.is_failing()
        && server.pause.until.is_none()
        && !server.limits_writes
}

#[inline(never)]
fn check_each(server: &mut Server, index: ClientIndex, id: CommandId, argv: &[&[u8]]) -> Verdict {
    let info = server.commands.entry(id).info();
    let Some(client) = server.clients.at(index) else { return Verdict::Stop };
    let in_multi = client.flags.has(ClientFlags::MULTI);
    let flags = client.flags;
    let needs_authentication = needs_authentication(client, info);
    if client.flags.has(ClientFlags::REPLICA) && !info.has(Properties::ALLOW_REPLICATION_LINK) {
        return reject_replica(&mut server.clients, &mut server.actions, &server.commands, index, id);
    }
    if client.flags.has(ClientFlags::SLOT_SOURCE) {
        if server.scripting.parked.is_some() {
            return Verdict::Postpone;
        }
        if server.memory.awaits_room {
            backpressure::delay(server, index);
            return Verdict::Postpone;
        }
        return Verdict::Import;
    }
    if client.flags.has(ClientFlags::SLOT_TARGET) && !info.has(Properties::ALLOW_MIGRATION_LINK) {
        return Verdict::Refuse(CommandError::err("Connections of other nodes only move slots"));
    }
    if let Some(error) =
        protected_command(server, index, id).or(needs_authentication).or_else(|| not_in_transaction(info, in_multi))
    {
        return Verdict::Refuse(error);
    }
    if flags.has(ClientFlags::RESTRICTED)
        && !(flags.has(ClientFlags::PROXY_LINK) && proxy_link::is_exempt_from_acl(server.commands.entry(id)))
    {
        // Postpone before `not_permitted` logs the ACL denial, or the retry would log it a second time.
        if server.proxy.busy_session(index).is_some()
            && permission::check(server, index, id, argv).is_err()
            && server.proxy.postpones(index)
        {
            return Verdict::Postpone;
        }
        let context = if in_multi { Context::Multi } else { Context::Toplevel };
        if let Some(error) = not_permitted(server, index, id, argv, context) {
            return Verdict::Refuse(error);
        }
    }
    if flags.has(ClientFlags::PROXY) {
        return proxy::check(server, index, id, argv);
    }
    match check_state(server, index, id, argv) {
        Verdict::Pass if flags.has(ClientFlags::PROXY_GUARDED) => {
            proxy_link::check(server, index, id, argv).map_or(Verdict::Pass, Verdict::Refuse)
        }
        verdict => verdict,
    }
}

/// The gates that depend on the state of this server.
#[inline(always)]
pub(super) fn check_state(server: &mut Server, index: ClientIndex, id: CommandId, argv: &[&[u8]]) -> Verdict {
    let info = server.commands.entry(id).info();
    let Some(flags) = server.clients.get_at(index).map(|client| client.flags) else { return Verdict::Stop };
    let in_multi = flags.has(ClientFlags::MULTI);
    if server.is_recovering()
        && (lacks_flag(server, index, info, Flags::LOADING) || info.has(Properties::READS_REPLICATED_STATE))
    {
        return Verdict::Refuse(loading());
    }
    if server.cluster.is_some() {
        redirect::end_asking(&mut server.clients, index);
        let verdict = match in_multi {
            true => redirect::check(&mut RedirectContext::of(server), index, id, argv)
                .map_or(Verdict::Pass, Verdict::Redirect),
            false => check_slots(&mut RedirectContext::of(server), index, id, argv),
        };
        redirect::follow_asking(&mut server.clients, index, info);
        match &verdict {
            // These redirections reveal that a key is missing.
            Verdict::Redirect(refusal)
                if refusal.depends_on_keys() && sync_replication_gate::redirect_must_wait(server, index, id, argv) =>
            {
                return server.sync_replication.as_deref_mut().map_or(verdict, sync_replication_gate::delay);
            }
            Verdict::Redirect(_) => return verdict,
            _ => {}
        }
    } else if server.is_replica()
        && let Some(verdict) = send_to_master(server, index, id, argv)
    {
        return verdict;
    }
    // Nothing is evicted while a script is parked, because the script, or the transaction around it, may already have
    // read the keys that would be evicted.
    if server.memory.data_limit > 0 && server.scripting.parked.is_none() {
        server.memory.eviction.is_exhausted = !memory::is_within_limit(&server.memory.eviction) && {
            // Recount the client's output first, so that the memory of its earlier replies is not mistaken for data.
            server.clients.recount_output(index);
            let may_add_data = || is_of_kind(server, index, id, argv, Flags::DENYOOM.or(Flags::SCRIPT_RUNNER));
            let bytes = memory::request_bytes(server, index, argv, may_add_data);
            bytes.is_none_or(|bytes| memory::evict(server, bytes) == memory::Room::None)
        };
        if server.memory.eviction.is_exhausted && adds_memory(server, index, id, argv) {
            return Verdict::Refuse(CommandError::coded("OOM command not allowed when used memory > 'maxmemory'."));
        }
    }
    if server.tracking.clients > 0 {
        // Tracking clients are notified of evicted keys, and of keys removed from the tracking table, before the reply
        // is sent.
        tracking::forget_beyond_limit(server);
        deliver::after_command(server);
        deliver::broadcast_before_acl_change(server, index, id, argv);
    }
    let Some(client) = server.clients.at(index) else { return Verdict::Stop };
    if client.flags.has(ClientFlags::CLOSING) {
        return Verdict::Stop;
    }
    if server.persistence.is_failing()
        && let Some(error) = cannot_persist(server, index, id, argv)
    {
        return Verdict::Refuse(error);
    }
    if server.limits_writes
        && is_of_kind(server, index, id, argv, Flags::WRITE)
        && let Some(error) = not_writable(server)
    {
        return Verdict::Refuse(error);
    }
    let Some(client) = server.clients.at(index) else { return Verdict::Stop };
    if let Some(error) = only_subscriptions(client, server.commands.entry(id)) {
        return Verdict::Refuse(error);
    }
    if server.is_replica()
        && is_stale(server)
        && lacks_flag(server, index, info, Flags::STALE)
        && !is_recovery(&server.replication, &server.clients, index, info)
    {
        return Verdict::Refuse(stale(server));
    }
    if let Some(is_async) = server.persistence.loading.as_ref().map(|loading| loading.serves())
        && lacks_flag(server, index, info, Flags::LOADING)
        && (!is_async || is_of_kind(server, index, id, argv, Flags::NO_ASYNC_LOADING))
    {
        return Verdict::Refuse(loading());
    }
    if let Some(running) = &server.scripting.parked
        && !info.flags.has(Flags::ALLOW_BUSY)
    {
        return Verdict::Refuse(is_busy(running.request.kind));
    }
    if server.pause.until.is_some() && is_paused(server, index, id, argv) {
        // The write is refused so that it waits in the proxy, where it does not delay other clients' reads on the
        // shared link. A transaction with WATCH is exempt: a refusal would abort it, and its link is not shared.
        let is_watching = server.clients.get_at(index).is_some_and(|client| !client.watched.is_empty());
        if server.pause.writes_only && flags.has(ClientFlags::PROXY_LINK) && !is_watching {
            return Verdict::Refuse(CommandError::coded("TRYAGAIN Writes are paused"));
        }
        return Verdict::Postpone;
    }
    if sync_replication_gate::must_wait(server, index, id, argv)
        && let Some(sync) = &mut server.sync_replication
    {
        return sync_replication_gate::delay(sync);
    }
    if server.migrations.in_flight.has_any()
        && let Some(keys) = migration_gates::awaited_keys(server, index, id, argv)
    {
        server.migrations.is_resting |= keys == migration_gates::MovingKeys::All;
        server.migrations.holds_clients = true;
        return Verdict::Postpone;
    }
    if !server.migrations.repairs.is_empty() {
        if let Some(slot) = migration_gates::restored_slot(server, index, info, argv) {
            server.migrations.repairs.entry(slot).and_modify(|active_at| *active_at = server.now.mono);
        }
        if migration_gates::awaits_repair(server, index, id, argv) {
            return Verdict::Postpone;
        }
    }
    if !server.search.holds.is_empty()
        && !in_multi
        && migration_gates::awaits_queries(&mut server.search, &server.commands, id, argv)
    {
        return Verdict::Postpone;
    }
    if server.slot_moves.is_handing_over() && migration_gates::must_wait(server, index, id, argv) {
        server.slot_moves.holds_clients = true;
        return Verdict::Postpone;
    }
    if server.memory.delays_writers() && backpressure::delays_write(server, index, id, argv) {
        return Verdict::Postpone;
    }
    if in_multi && !info.has(Properties::NEVER_QUEUED) {
        return Verdict::Queue;
    }
    Verdict::Pass
}

/// Redirects a client that supports redirections to this replica's master. Writes are always redirected; reads are
/// redirected unless the client has sent READONLY.
fn send_to_master(server: &Server, index: ClientIndex, id: CommandId, argv: &[&[u8]]) -> Option<Verdict> {
    let flags = server.clients.get_at(index).filter(|client| client.capa_redirect)?.flags;
    let reads = Flags::READONLY.or(Flags::SCRIPT_RUNNER);
    let kinds = if flags.has(ClientFlags::READONLY) { Flags::WRITE } else { Flags::WRITE.or(reads) };
    let wants_lease = !flags.has(ClientFlags::READONLY) && server.commands.entry(id).info().name == "cache.get";
    if !wants_lease && !is_of_kind(server, index, id, argv, kinds) {
        return None;
    }
    let master = server.replication.master.as_ref()?;
    Some(match server.replication.failover {
        // Postpone during a failover, because the new master would redirect the client back here.
        Failover::InProgress { .. } => Verdict::Postpone,
        _ => Verdict::Redirect(redirect::Refusal::to_master(&master.host, master.port)),
    })
}

/// Disconnects a replica that sends a command, because the replica would parse the reply as part of the replication
/// stream.
#[cold]
fn reject_replica(
    clients: &mut Clients,
    actions: &mut Vec<Action>,
    commands: &CommandTable,
    index: ClientIndex,
    id: CommandId,
) -> Verdict {
    let entry = commands.entry(id);
    let name = entry.full_name.clone();
    let flags = entry.info().flags;
    if let Some(client) = clients.get_at(index) {
        let id = client.id;
        if flags.has(Flags::READONLY) || flags.has(Flags::WRITE) {
            log::warning(&format!(
                "== CRITICAL == This master is sending an error to its replica: '-ERR Replica can't interact with the \
                 keyspace' after processing the command '{name}'"
            ));
        }
        log::warning(&format!(
            "Replica generated a reply to command '{name}', disconnecting it: {}",
            client.log_identity()
        ));
        clients.close(actions, id, false);
    }
    Verdict::Stop
}

/// The error for client writes if they are currently refused: this server is a replica, or too few replicas are
/// connected.
#[cold]
pub fn not_writable(server: &Server) -> Option<CommandError> {
    let config = &server.config;
    if server.is_replica() {
        let refusal = || CommandError::coded("READONLY You can't write against a read only replica.");
        return config.replica_read_only.then(refusal);
    }
    if server.sync_replication.as_ref().is_some_and(|sync| sync.admission.lacks_replicas) {
        return Some(CommandError::coded("NOREPLICAS Not enough in-sync replicas to write (min-sync-replicas)."));
    }
    let max_lag = config.min_replicas_max_lag.max(0) as u64;
    let good = server.replication.replicas.count_good(server.now.mono, max_lag);
    let is_enough = max_lag == 0 || good >= config.min_replicas_to_write.max(0) as usize;
    (!is_enough).then(|| CommandError::coded("NOREPLICAS Not enough good replicas to write."))
}

/// Whether this is a PSYNC from a master that recovers its data from this replica. The PSYNC handler verifies that
/// claim.
fn is_recovery(replication: &Replication, clients: &Clients, index: ClientIndex, info: &CommandInfo) -> bool {
    let requester = clients.get_at(index).and_then(|client| replication.replicas.get(client.id.0));
    info.name == "psync" && requester.is_some_and(|requester| requester.offers.is_recovering)
}

#[cold]
fn loading() -> CommandError {
    CommandError::coded("LOADING Redis is loading the dataset in memory")
}

/// The error for commands and scripts that `is_stale` forbids.
#[cold]
pub(super) fn stale(server: &Server) -> CommandError {
    if server.replication.master.as_ref().is_some_and(|master| master.is_safety_copy_overdue()) {
        return CommandError::coded(
            "MASTERDOWN This replica has data that its MASTER has lost, and cannot save a copy before it resyncs. Check \
             the server logs.",
        );
    }
    CommandError::coded("MASTERDOWN Link with MASTER is down and replica-serve-stale-data is set to 'no'.")
}

/// Is this a replica that has lost its master and must not serve old data?
pub(super) fn is_stale(server: &Server) -> bool {
    let Some(master) = &server.replication.master else { return false };
    !master.is_up() && (!server.config.replica_serve_stale_data || master.is_safety_copy_overdue())
}

#[inline]
fn needs_authentication(client: &Client, info: &CommandInfo) -> Option<CommandError> {
    (!client.is_authenticated() && !info.flags.has(Flags::NO_AUTH))
        .then(|| CommandError::coded("NOAUTH Authentication required."))
}

/// Like `not_permitted`, but rechecks the request of a blocked client, which was permitted when it arrived.
#[inline]
pub(super) fn still_permitted(
    server: &mut Server,
    index: ClientIndex,
    id: CommandId,
    argv: &[&[u8]],
) -> Option<CommandError> {
    let is_restricted = server.clients.at(index).is_some_and(|client| client.flags.has(ClientFlags::RESTRICTED));
    if is_restricted { not_permitted(server, index, id, argv, Context::Toplevel) } else { None }
}

/// The error if the ACL rules of the client's user forbid the request.
#[cold]
pub(super) fn not_permitted(
    server: &mut Server,
    index: ClientIndex,
    id: CommandId,
    argv: &[&[u8]],
    context: Context,
) -> Option<CommandError> {
    let denied = permission::check(server, index, id, argv).err()?;
    permission::note_denied(server, index, id, argv, denied, context);
    let user = server.clients.at(index).map(|client| client.user.clone()).unwrap_or_default();
    Some(permission::refusal(server, &user, id, denied))
}

/// The error for DEBUG, and for commands that load or unload modules, unless the configuration allows them.
#[inline]
fn protected_command(server: &Server, index: ClientIndex, id: CommandId) -> Option<CommandError> {
    let entry = server.commands.entry(id);
    if !entry.info().flags.has(Flags::ADMIN) {
        return None;
    }
    let (word, allowed) = match entry.full_name.as_str() {
        "module|load" | "module|loadex" | "module|unload" => ("module", server.config.enable_module_command),
        name if name.starts_with("debug") => ("debug", server.config.enable_debug_command),
        _ => return None,
    };
    let allowed = match allowed {
        ProtectedFrom::Yes => true,
        ProtectedFrom::No => false,
        ProtectedFrom::Local => server.clients.get_at(index).is_some_and(|client| client.is_local()),
    };
    (!allowed).then(|| {
        CommandError::err(format!(
            "{} command not allowed. If the enable-{word}-command option is set to \"local\", you can run it from a \
             local connection, otherwise you need to set this option in the configuration file, and then restart the \
             server.",
            word.to_ascii_uppercase()
        ))
    })
}

#[inline]
fn not_in_transaction(info: &CommandInfo, in_multi: bool) -> Option<CommandError> {
    (in_multi && info.flags.has(Flags::NO_MULTI)).then(|| CommandError::err("Command not allowed inside a transaction"))
}

/// Does the request have the flag `kind`? For EXEC: does any of the queued commands have it?
fn is_of_kind(server: &Server, index: ClientIndex, id: CommandId, argv: &[&[u8]], kind: Flags) -> bool {
    let info = server.commands.entry(id).info();
    if info.name != "exec" {
        return script::admission_flags(&server.scripting, info, argv).has(kind);
    }
    any_queued(server, index, |server, info, argv| script::admission_flags(&server.scripting, info, argv).has(kind))
}

/// Must a server whose memory is exhausted refuse the request? For EXEC: must it refuse any of the queued commands?
fn adds_memory(server: &Server, index: ClientIndex, id: CommandId, argv: &[&[u8]]) -> bool {
    let adds = |server: &Server, info: &CommandInfo, argv: &[&[u8]]| {
        script::admission_flags(&server.scripting, info, argv).has(Flags::DENYOOM)
            || growth::endangers_process(server, info, argv)
    };
    let info = server.commands.entry(id).info();
    if info.name == "exec" { any_queued(server, index, adds) } else { adds(server, info, argv) }
}

/// Does the command lack `flag`? For EXEC: does any of the queued commands lack it?
fn lacks_flag(server: &Server, index: ClientIndex, info: &CommandInfo, flag: Flags) -> bool {
    !info.flags.has(flag) || info.name == "exec" && any_queued(server, index, |_, queued, _| !queued.flags.has(flag))
}

/// After a failed save, or while the append-only file cannot be written, writes are refused, because they could be lost
/// too. PING returns the error as well.
#[cold]
fn cannot_persist(server: &Server, index: ClientIndex, id: CommandId, argv: &[&[u8]]) -> Option<CommandError> {
    let refusal = disk_refusal(server)?;
    let is_ping = server.commands.entry(id).info().name == "ping";
    (is_ping || is_of_kind(server, index, id, argv, Flags::WRITE)).then_some(refusal)
}

/// The error for writes while persistence is failing.
#[cold]
pub fn disk_refusal(server: &Server) -> Option<CommandError> {
    let persistence = &server.persistence;
    let stops_writes = server.config.stop_writes_on_bgsave_error && !server.config.save.0.is_empty();
    let is_rdb = !persistence.last_bgsave_ok && stops_writes;
    if !is_rdb {
        return append_only_refusal(server);
    }
    Some(CommandError::coded(
        "MISCONF Redis is configured to save RDB snapshots, but it's currently unable to persist to disk. Commands that \
             may modify the data set are disabled, because this instance is configured to report errors during writes if RDB \
             snapshotting fails (stop-writes-on-bgsave-error option). Please check the Redis logs for details about the RDB \
             error.",
    ))
}

/// Like `disk_refusal`, for the append-only file alone.
#[cold]
pub(super) fn append_only_refusal(server: &Server) -> Option<CommandError> {
    let why = server.persistence.aof.refusal()?;
    Some(CommandError::coded(format!("MISCONF Errors writing to the AOF file: {why}")))
}

/// The error for most commands while a script takes too long.
pub fn is_busy(kind: Kind) -> CommandError {
    CommandError::coded(match kind {
        Kind::Eval => "BUSY Redis is busy running a script. You can only call SCRIPT KILL or SHUTDOWN NOSAVE.",
        Kind::Functions => "BUSY Redis is busy running a script. You can only call FUNCTION KILL or SHUTDOWN NOSAVE.",
    })
}

/// The error for a command that a RESP2 subscriber may not send, because it reads messages and not replies.
#[inline]
pub(super) fn only_subscriptions(client: &Client, entry: &CommandEntry) -> Option<CommandError> {
    if client.proto == Proto::Resp3 || client.subscriptions.is_none() || !client.is_subscriber() {
        return None;
    }
    let name = &entry.full_name;
    (!entry.info().has(Properties::ALLOW_SUBSCRIBED)).then(|| {
        CommandError::err(format!(
            "Can't execute '{name}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this \
             context"
        ))
    })
}

/// Does CLIENT PAUSE hold this request back?
fn is_paused(server: &Server, index: ClientIndex, id: CommandId, argv: &[&[u8]]) -> bool {
    let pause = server.pause.at(server.now.mono);
    if pause.until.is_none() {
        return false;
    }
    let info = server.commands.entry(id).info();
    let Some(client) = server.clients.get_at(index) else { return false };
    let in_multi = client.flags.has(ClientFlags::MULTI);
    // Replicas are never paused: they only send acknowledgements, which clients in WAIT need.
    if client.flags.has(ClientFlags::REPLICA) || in_multi && info.name != "exec" {
        return false;
    }
    if !pause.writes_only {
        // A pause of all commands cannot be lifted early, because it blocks CLIENT UNPAUSE too.
        return true;
    }
    if info.name == "publish" && server.is_voters_hello(argv[1]) {
        return false;
    }
    // A paused hello would hold back the sentinel's later requests, by which it replaces this master.
    if info.name == "publish" && argv[1] == HELLO_CHANNEL && pause.is_only_by(PauseCause::Restart) {
        return false;
    }
    // A proxy asks only for the figures of INFO keyspace.
    if shows_pending_role(server, id) && !client.flags.has(ClientFlags::PROXY_LINK) {
        return true;
    }
    if info.name != "exec" {
        return may_replicate(server, info, argv);
    }
    any_queued(server, index, may_replicate)
}

/// Would this command show a change of role that is not settled yet?
fn shows_pending_role(server: &Server, id: CommandId) -> bool {
    let is_pending = server.cluster.as_ref().is_some_and(|cluster| cluster.is_role_pending());
    is_pending && server.commands.entry(id).info().has(Properties::SHOWS_ROLE)
}

/// Can a command have effects that must be propagated? PUBLISH can, and so can PFCOUNT, which caches its result, though
/// neither counts as a write.
pub(super) fn may_replicate(server: &Server, info: &CommandInfo, argv: &[&[u8]]) -> bool {
    if info.flags.has(Flags::SCRIPT_RUNNER) {
        return !info.flags.has(Flags::READONLY) && !script::only_reads(server, info.name, argv);
    }
    info.flags.has(Flags::WRITE) || info.has(Properties::MAY_REPLICATE)
}

/// Does `is_such` hold for any of the client's queued commands?
pub(super) fn any_queued(
    server: &Server,
    index: ClientIndex,
    is_such: impl Fn(&Server, &CommandInfo, &[&[u8]]) -> bool,
) -> bool {
    let Some(multi) = server.clients.get_at(index).and_then(|client| client.multi.as_ref()) else { return false };
    multi.queue.iter().any(|queued| {
        let argv: Vec<&[u8]> = queued.argv.iter().map(Vec::as_slice).collect();
        is_such(server, server.commands.entry(queued.id).info(), &argv)
    })
}
