//! Replication commands: REPLICAOF, ROLE, and the protocol between master and replica (REPLCONF, PSYNC, SYNC).

use crate::base::number::parse_i64;
use crate::base::{PinnedDatabases, ReplOffset, log};
use crate::replication::master_link::Master;
use crate::replication::replicas::Channel;
use crate::replication::sync_replication::wire::Introduction;
use crate::replication::{Failover, Target, compression};
use crate::resp::CommandError;
use crate::service::replication::{
    ReplicationContext, access_hints, dual_channel, failover, in_sync, lost_data, master, replica, stale_master,
};
use crate::service::sync_replication::SyncContext;
use crate::service::{Event, commit, last_run, pinned, sync_replication};
use crate::spec::*;
use crate::state::{ClientFlags, Command, CommandResult, Handler, Outcome, ServerContext, config_rewrite, context};

/// All commands of the family.
pub(crate) const COMMANDS: &[Command] = &[FAILOVER, PSYNC, REPLCONF, REPLICAOF, ROLE, SLAVEOF, SYNC];

/// Longest address that a replica may announce.
const ADDRESS_MAX: usize = 255;

const TARGET: &[Argument] = &[oneof(
    "args",
    &[
        block("host-port", &[string("host"), integer("port")]),
        block("no-one", &[token("no", "NO"), token("one", "ONE")]),
    ],
)];

const REPLICAOF: Command = Command {
    info: CommandInfo {
        name: "replicaof",
        arity: Arity::Exactly(3),
        since: "5.0.0",
        group: Group::Server,
        complexity: "O(1)",
        summary: "Makes this server a replica, or promotes it to master.",
        flags: Flags::ADMIN.or(Flags::NO_ASYNC_LOADING).or(Flags::NOSCRIPT).or(Flags::STALE),
        properties: Properties::MAY_PROMOTE,
        arguments: TARGET,
        ..INFO
    },
    handler: Handler::Server(replicaof),
};

const SLAVEOF: Command = Command {
    info: CommandInfo { name: "slaveof", since: "1.0.0", ..REPLICAOF.info },
    handler: Handler::Server(replicaof),
};

fn replicaof(cx: &mut ServerContext<'_>) -> CommandResult {
    if cx.server.config.cluster_enabled {
        return Err(CommandError::err("REPLICAOF not allowed in cluster mode."));
    }
    if cx.server.replication.failover != Failover::None {
        return Err(CommandError::err("REPLICAOF not allowed while failing over."));
    }
    let host = cx.argv[1];
    let port = cx.argv[2];
    if host.eq_ignore_ascii_case(b"no") && port.eq_ignore_ascii_case(b"one") {
        if cx.server.is_replica() {
            replica::promote(cx.server);
            cx.server.config.replicaof = Default::default();
            log_role_request(cx, "MASTER MODE enabled");
        }
        cx.reply.ok();
        return Ok(Outcome::Done);
    }
    let port = parse_i64(port).and_then(|port| u16::try_from(port).ok());
    let port = port.ok_or(CommandError::err("Invalid master port"))?;
    let host = String::from_utf8_lossy(host).into_owned();
    // By naming its current master, an operator makes a replica discard the data that it holds back.
    let holds_back = |master: &Master| master.is_refused(cx.now.mono) || master.has_failed_safety_copy();
    let is_followed = |master: &Master| master.host == host && master.port == port && !holds_back(master);
    if cx.server.replication.master.as_deref().is_some_and(is_followed) {
        log::notice(
            "REPLICAOF would result into synchronization with the master we are already connected with. No operation performed.",
        );
        cx.reply.simple("OK Already connected to specified master");
        return Ok(Outcome::Done);
    }
    replica::follow(cx.server, &host, port);
    let is_operator = !cx.client().is_sentinel();
    if let Some(master) = &mut cx.server.replication.master {
        master.is_operators_choice = is_operator;
    }
    cx.server.config.replicaof = crate::config::ReplicaOf { host: host.as_str().into(), port };
    config_rewrite::note_assigned(cx.server, "replicaof");
    log_role_request(cx, &format!("REPLICAOF {}:{port} enabled", host.escape_debug()));
    cx.reply.ok();
    Ok(Outcome::Done)
}

/// Logs which client has requested a change of role. The caller escapes any part of `event` that the client chose.
pub(super) fn log_role_request(cx: &mut ServerContext<'_>, event: &str) {
    log::notice(&format!("{event} (user request from '{}')", cx.client().log_identity()));
}

const FAILOVER: Command = Command {
    info: CommandInfo {
        name: "failover",
        arity: Arity::AtLeast(1),
        since: "6.2.0",
        group: Group::Server,
        complexity: "O(1)",
        summary: "Swaps roles with a replica in a graceful failover, without losing writes.",
        flags: Flags::ADMIN.or(Flags::NOSCRIPT).or(Flags::STALE),
        properties: Properties::MAY_PROMOTE,
        arguments: &[
            block("target", &[string("host"), integer("port"), token("force", "FORCE").optional()])
                .token("TO")
                .optional(),
            token("abort", "ABORT").optional(),
            integer("milliseconds").token("TIMEOUT").optional(),
        ],
        ..INFO
    },
    handler: Handler::Server(failover),
};

/// The options of FAILOVER.
#[derive(Default)]
struct FailoverOptions {
    target: Option<Target>,
    timeout_ms: Option<u64>,
    force: bool,
    abort: bool,
}

fn failover_options(argv: &[&[u8]]) -> Result<FailoverOptions, CommandError> {
    let mut options = FailoverOptions::default();
    let mut rest = argv;
    while let [word, after @ ..] = rest {
        rest = after;
        match (word.to_ascii_lowercase().as_slice(), after) {
            (b"to", [host, port, after @ ..]) if options.target.is_none() => {
                let port = context::integer(port)?;
                let host = String::from_utf8_lossy(host).into_owned();
                // An out-of-range port becomes 0, which matches no replica.
                options.target = Some(Target { host, port: u16::try_from(port).unwrap_or(0) });
                rest = after;
            }
            (b"timeout", [ms, after @ ..]) if options.timeout_ms.is_none() => {
                let ms = u64::try_from(context::integer(ms)?).ok().filter(|ms| *ms > 0);
                options.timeout_ms = Some(ms.ok_or(CommandError::err("FAILOVER timeout must be greater than 0"))?);
                rest = after;
            }
            (b"force", _) if !options.force => options.force = true,
            (b"abort", _) if argv.len() == 1 => options.abort = true,
            _ => return Err(CommandError::Syntax),
        }
    }
    Ok(options)
}

fn failover(cx: &mut ServerContext<'_>) -> CommandResult {
    if cx.server.config.cluster_enabled {
        let text = "FAILOVER not allowed in cluster mode. Use CLUSTER FAILOVER command instead.";
        return Err(CommandError::err(text));
    }
    if matches!(cx.argv, [_, word] if word.eq_ignore_ascii_case(b"takeover")) {
        return force_takeover(cx);
    }
    let options = failover_options(&cx.argv[1..])?;
    let is_failing_over = cx.server.replication.failover != Failover::None;
    if options.abort {
        if !is_failing_over {
            return Err(CommandError::err("No failover in progress."));
        }
        log_role_request(cx, "FAILOVER ABORT accepted");
        failover::abort(cx.server, "Failover manually aborted");
        cx.reply.ok();
        return Ok(Outcome::Done);
    }
    if is_failing_over {
        return Err(CommandError::err("FAILOVER already in progress."));
    }
    if cx.server.is_replica() {
        return Err(CommandError::err("FAILOVER is not valid when server is a replica."));
    }
    if !failover::is_known(cx.server, None) {
        return Err(CommandError::err("FAILOVER requires connected replicas."));
    }
    if options.force && (options.target.is_none() || options.timeout_ms.is_none()) {
        return Err(CommandError::err("FAILOVER with force option requires both a timeout and target HOST and IP."));
    }
    if options.target.is_some() && !failover::is_known(cx.server, options.target.as_ref()) {
        return Err(CommandError::err("FAILOVER target HOST and PORT is not a replica."));
    }
    log_role_request(cx, "FAILOVER accepted");
    failover::begin(cx.server, options.target, options.timeout_ms.unwrap_or(0), options.force);
    cx.reply.ok();
    Ok(Outcome::Done)
}

/// FAILOVER TAKEOVER: this server becomes the master and the only member of the in-sync set, whatever data it has.
fn force_takeover(cx: &mut ServerContext<'_>) -> CommandResult {
    if cx.server.replication.failover != Failover::None {
        return Err(CommandError::err("FAILOVER already in progress."));
    }
    if !cx.server.has_in_sync_set() {
        return Err(CommandError::err("FAILOVER TAKEOVER requires an in-sync set (sync-replication)."));
    }
    if cx.server.is_replica() {
        replica::promote(cx.server);
        cx.server.config.replicaof = Default::default();
        log_role_request(cx, "MASTER MODE enabled");
    } else {
        log_role_request(cx, "FAILOVER TAKEOVER accepted");
    }
    sync_replication::force(cx.server.sync_replication.as_deref_mut());
    cx.reply.ok();
    Ok(Outcome::Done)
}

const REPLCONF: Command = Command {
    info: CommandInfo {
        name: "replconf",
        arity: Arity::AtLeast(1),
        since: "3.0.0",
        group: Group::Server,
        complexity: "O(1)",
        summary: "Exchanges replication options and acknowledgements between a replica and its master.",
        flags: Flags::ADMIN.or(Flags::ALLOW_BUSY).or(Flags::LOADING).or(Flags::NOSCRIPT).or(Flags::STALE),
        properties: Properties::ALLOW_REPLICATION_LINK,
        ..INFO
    },
    handler: Handler::Server(replconf),
};

fn replconf(cx: &mut ServerContext<'_>) -> CommandResult {
    let options = &cx.argv[1..];
    if !options.len().is_multiple_of(2) {
        return Err(CommandError::Syntax);
    }
    let is_replica = cx.client().flags.has(ClientFlags::REPLICA);
    for &[name, value] in options.as_chunks().0 {
        let name = name.to_ascii_lowercase();
        match name.as_slice() {
            b"ack" => {
                acknowledge(cx, options);
                return Ok(Outcome::Done);
            }
            b"sync-vote"
                if sync_replication::voting::handle_sentinel_reply(
                    &mut SyncContext::of(cx.server),
                    cx.client,
                    value,
                ) => {}
            b"sync-vote" => return Err(CommandError::err("Malformed vote")),
            b"sync-shard" => sync_replication::master::check_shard(cx.server, cx.client, value)?,
            b"access-ack" if is_replica => {
                access_hints::handle_ack(cx.server, cx.client);
                return Ok(Outcome::Done);
            }
            b"getack" => return Ok(Outcome::Done),
            b"cluster-master" => in_sync::check_node_id(cx.server, value)?,
            b"ack-for"
                if master::add_ack_link(
                    cx.server.sync_replication.as_deref_mut(),
                    &mut cx.server.replication,
                    &mut cx.server.clients,
                    &mut cx.server.actions,
                    cx.client,
                    value,
                ) => {}
            b"ack-for" => return Err(CommandError::err("No replica has this stream token")),
            _ => record_option(cx, &name, value)?,
        }
    }
    if is_replica {
        return Err(CommandError::err("REPLCONF options must precede the sync"));
    }
    cx.reply.ok();
    Ok(Outcome::Done)
}

/// `REPLCONF ACK offset [FACK offset] [SYNC state]` is never answered.
fn acknowledge(cx: &mut ServerContext<'_>, options: &[&[u8]]) {
    let (pairs, _) = options.as_chunks();
    let value_of = |name: &[u8]| pairs.iter().find(|[own, _]| own.eq_ignore_ascii_case(name)).map(|&[_, value]| value);
    // After SYNC, Redis and Valkey replicas have no offset, and acknowledge the snapshot with -1.
    let offset_of = |name: &[u8]| parse_i64(value_of(name)?).map(|offset| ReplOffset(offset.max(0) as u64));
    if cx.client().flags.has(ClientFlags::REPLICA)
        && let Some(offset) = offset_of(b"ack")
    {
        let event = master::acknowledge(cx.server, cx.client, offset, offset_of(b"fack"));
        commit::route(cx.server, event);
        if let Some(state) = value_of(b"sync") {
            sync_replication::master::handle_ack(&mut SyncContext::of(cx.server), cx.client, state);
        }
    }
}

/// Records a REPLCONF option that a replica sends before it requests a sync.
fn record_option(cx: &mut ServerContext<'_>, name: &[u8], value: &[u8]) -> Result<(), CommandError> {
    let now = cx.now.mono;
    let accepts_compression = cx.server.config.repl_compression.is_enabled();
    let replica = cx.server.replication.replicas.of(cx.client.0, now);
    match name {
        b"listening-port" => replica.port = context::integer(value)? as u16,
        b"ip-address" if value.len() > ADDRESS_MAX => {
            let text = format!("REPLCONF ip-address provided by replica instance is too long: {} bytes", value.len());
            return Err(CommandError::err(text));
        }
        b"ip-address" => replica.announced_ip = String::from_utf8_lossy(value).into_owned(),
        b"cluster-replica" | b"stream-token" if value.len() > ADDRESS_MAX => return Err(CommandError::Syntax),
        b"stream-token" => replica.stream_token = value.to_vec(),
        b"pinned-databases" => replica.pinned = PinnedDatabases::parse(value).ok_or(CommandError::Syntax)?,
        b"cluster-replica" => {
            replica.node_id = value.to_vec();
            let tracked = &mut cx.server.replication.replicas.tracked;
            if !tracked.contains(&cx.client.0) {
                tracked.push(cx.client.0);
            }
        }
        b"capa" if let Some(introduction) = Introduction::parse(value) => {
            replica.stream_token = introduction.stream_token.clone().into_bytes();
            replica.introduction = Some(introduction);
        }
        b"capa" if accepts_compression && value == compression::CAPABILITY.as_bytes() => replica.enable_compression(),
        b"capa" => match value.to_ascii_lowercase().as_slice() {
            b"eof" => replica.capa_eof = true,
            b"psync2" => replica.capa_psync2 = true,
            b"rdb-channel-repl" => replica.capa_rdb_channel = true,
            b"dual-channel" => replica.capa_dual_channel = true,
            b"russet" => replica.capa_russet = true,
            b"access-hints" => replica.set_capa_access_hints(),
            b"redis-8.12" => replica.set_capa_redis_8_12(),
            b"timeseries" => replica.set_capa_timeseries(),
            b"keep-data" => replica.offers.keeps_data = true,
            b"keep-newer" => replica.offers.keeps_newer = true,
            b"replace-empty" => replica.offers.replaces_empty = true,
            b"replace-stale" => replica.offers.replaces_stale = true,
            b"planned-stop" => replica.offers.follows_planned_stop = true,
            b"recover" => replica.offers.is_recovering = true,
            name => replica.set_named_capability(name),
        },
        b"version" => {
            let text = String::from_utf8_lossy(value);
            let numbers: Vec<u32> = text.split('.').map_while(|part| part.parse().ok()).collect();
            let version = <[u32; 3]>::try_from(numbers);
            let refusal = || CommandError::err(format!("Unrecognized version format: {text}"));
            replica.version = Some(version.map_err(|_| refusal())?);
        }
        b"rdb-only" => replica.rdb_only = context::integer(value)? != 0,
        b"rdb-no-compress" => replica.set_rdb_no_compress(context::integer(value)? != 0),
        // The checksum is cheap, so it is sent anyway.
        b"rdb-no-checksum" => _ = context::integer(value)?,
        b"rdb-channel" => {
            let is_snapshot = context::integer(value)? != 0;
            replica.channel = if is_snapshot { Channel::Snapshot(None) } else { Channel::Both };
        }
        b"main-ch-client-id" => {
            let stream = context::integer(value)?;
            if !dual_channel::join_stream(&mut cx.server.replication, cx.server.now.mono, cx.client.0, stream as u64) {
                return Err(CommandError::err(format!("Unrecognized RDB client id: {stream}")));
            }
        }
        b"set-rdb-client-id" => {
            let snapshot = context::integer(value)?;
            if !dual_channel::join_snapshot(&mut ReplicationContext::of(cx.server), cx.client.0, snapshot as u64) {
                return Err(CommandError::err(format!("Unrecognized RDB client id {snapshot}")));
            }
        }
        b"rdb-filter-only" => {
            replica.wants = match value {
                b"" => (false, false),
                b"functions" => (true, false),
                _ => {
                    let text = format!("Unsupported rdb-filter-only option: {}", String::from_utf8_lossy(value));
                    return Err(CommandError::err(text));
                }
            }
        }
        _ => {
            let text = format!("Unrecognized REPLCONF option: {}", String::from_utf8_lossy(name));
            return Err(CommandError::err(text));
        }
    }
    Ok(())
}

const PSYNC: Command = Command {
    info: CommandInfo {
        name: "psync",
        arity: Arity::AtLeast(3),
        since: "2.8.0",
        group: Group::Server,
        complexity: "O(1); a snapshot is written in the background",
        summary: "Starts replication on this connection, with a partial resync if possible.",
        flags: Flags::ADMIN.or(Flags::NO_ASYNC_LOADING).or(Flags::NO_MULTI).or(Flags::NOSCRIPT),
        properties: Properties::ALLOW_REPLICATION_LINK,
        arguments: &[string("replicationid"), integer("offset")],
        ..INFO
    },
    handler: Handler::Server(psync),
};

fn psync(cx: &mut ServerContext<'_>) -> CommandResult {
    try_psync(cx).map_err(|error| {
        // Redis and Valkey repeat PSYNC only after NOMASTERLINK or LOADING. After any other error they fall back to SYNC, which
        // leaves them without an offset.
        let is_russet = cx.server.replication.replicas.get(cx.client.0).is_some_and(|replica| replica.capa_russet);
        match error.to_string().split_once(' ') {
            Some(("TRYAGAIN" | "MASTERDOWN", why)) if !is_russet => CommandError::coded(format!("NOMASTERLINK {why}")),
            _ => error,
        }
    })
}

fn try_psync(cx: &mut ServerContext<'_>) -> CommandResult {
    if cx.argv.get(3).is_some_and(|word| word.eq_ignore_ascii_case(b"failover")) {
        take_over(cx)?;
    }
    sync_replication::master::yield_if_behind(cx.server, cx.client, cx.argv[1], parse_i64(cx.argv[2]).unwrap_or(-1));
    let replid = String::from_utf8_lossy(cx.argv[1]).into_owned();
    // The offset on the wire is that of the first byte wanted, counted from one.
    let offset = parse_i64(cx.argv[2]).and_then(|next| u64::try_from(next).ok()?.checked_sub(1)).map(ReplOffset);
    let offset = if replid == "?" { None } else { offset };
    let event = sync_replication::recovery::handle_psync(&mut SyncContext::of(cx.server), cx.client, &replid, offset);
    commit::route(cx.server, event);
    if !may_sync(cx)? {
        return Ok(Outcome::Done);
    }
    crate::service::replication::check_sync(cx.server, cx.client)?;
    context::integer(cx.argv[2]).inspect_err(|_| {
        let addr = cx.server.clients.get(cx.client).map_or("", |client| client.addr.as_str());
        log::warning(&format!("Replica {addr} asks for synchronization but with a wrong offset"));
    })?;
    stale_master::check_psync(cx.server, cx.client, &replid, offset)?;
    lost_data::check_psync(&mut ReplicationContext::of(cx.server), cx.client, &replid, offset)?;
    let Some(index) = cx.server.clients.index_of(cx.client) else { return Ok(Outcome::Done) };
    let offset = offset.filter(|&offset| pinned::may_resume(cx.server, cx.client, offset));
    if let Some(line) = master::begin_stream(cx.server, index, &replid, offset) {
        commit::route(cx.server, Some(Event::ReplicaOnline));
        cx.reply.simple(&line);
    }
    // From now on the replica can confirm writes, so a crash must find it in the record.
    last_run::update(cx.server);
    Ok(Outcome::Done)
}

/// Promotes this replica at its master's request (PSYNC FAILOVER).
fn take_over(cx: &mut ServerContext<'_>) -> Result<(), CommandError> {
    let replid = String::from_utf8_lossy(cx.argv[1]);
    if !cx.server.is_replica() {
        return Err(CommandError::err("PSYNC FAILOVER can't be sent to a master."));
    }
    if !replid.eq_ignore_ascii_case(&cx.server.replication.replid) {
        return Err(CommandError::err("PSYNC FAILOVER replid must match my replid."));
    }
    // Only the cluster changes its nodes' roles. Redis accepts the request too, and then returns to its master.
    if cx.server.cluster.is_some() {
        return Ok(());
    }
    sync_replication::check_member(cx.server, "FAILOVER TAKEOVER")?;
    log::unlimited_warning(&format!("Failover request received for replid {replid}."));
    replica::promote(cx.server);
    if let Some(sync) = &mut cx.server.sync_replication {
        sync.is_successor = true;
    }
    cx.server.config.replicaof = Default::default();
    log::notice(&format!("MASTER MODE enabled (failover request from '{}')", cx.client().log_identity()));
    Ok(())
}

const SYNC: Command = Command {
    info: CommandInfo {
        name: "sync",
        arity: Arity::Exactly(1),
        since: "1.0.0",
        group: Group::Server,
        complexity: "O(1); a snapshot is written in the background",
        summary: "Starts replication on this connection with a full sync; predates PSYNC.",
        flags: Flags::ADMIN.or(Flags::NO_ASYNC_LOADING).or(Flags::NO_MULTI).or(Flags::NOSCRIPT),
        properties: Properties::ALLOW_REPLICATION_LINK,
        ..INFO
    },
    handler: Handler::Server(sync),
};

fn sync(cx: &mut ServerContext<'_>) -> CommandResult {
    if may_sync(cx)?
        && let Some(index) = cx.server.clients.index_of(cx.client)
    {
        // A client that has announced PSYNC2 is a server whose PSYNC has failed. Other clients of SYNC are tools.
        let is_server = cx.server.replication.replicas.get(cx.client.0).is_some_and(|replica| replica.capa_psync2);
        if is_server {
            crate::service::replication::check_sync(cx.server, cx.client)?;
        }
        master::begin_old_sync(cx.server, index);
    }
    Ok(Outcome::Done)
}

/// May the client become a replica? False if it already is one.
fn may_sync(cx: &mut ServerContext<'_>) -> Result<bool, CommandError> {
    if cx.client().flags.has(ClientFlags::REPLICA) {
        return Ok(false);
    }
    // With this code, Redis and Valkey log the reason and repeat PSYNC.
    pinned::check_replica(&cx.server.keyspace, cx.server.replication.replicas.get(cx.client.0))
        .map_err(|reason| CommandError::coded(format!("NOMASTERLINK Can't SYNC: {reason}")))?;
    let is_unlinked = cx.server.replication.master.as_ref().is_some_and(|master| !master.is_up());
    if is_unlinked && !sync_replication::recovery::admit_master(&mut SyncContext::of(cx.server), cx.client) {
        return Err(CommandError::coded("NOMASTERLINK Can't SYNC while not connected with my master"));
    }
    sync_replication::master::check_sync(&mut SyncContext::of(cx.server), cx.client)?;
    Ok(true)
}

pub(super) const ROLE: Command = Command {
    info: CommandInfo {
        name: "role",
        arity: Arity::Exactly(1),
        since: "2.8.12",
        group: Group::Server,
        complexity: "O(1)",
        summary: "Reports the replication role and state of the server.",
        flags: Flags::FAST.or(Flags::LOADING).or(Flags::NOSCRIPT).or(Flags::STALE),
        properties: Properties::SHOWS_ROLE,
        categories: Categories::ADMIN.or(Categories::DANGEROUS),
        ..INFO
    },
    handler: Handler::Server(role),
};

fn role(cx: &mut ServerContext<'_>) -> CommandResult {
    let is_direct = !cx.client().flags.has(ClientFlags::PROXY);
    let offset = cx.server.repl_offset().0 as i64;
    let replication = &cx.server.replication;
    let reply = &mut cx.reply;
    if let Some(master) = replication.master.as_ref()
        && is_direct
    {
        reply.array(5);
        reply.bulk(b"slave");
        reply.bulk(master.host.as_bytes());
        reply.int(i64::from(master.port));
        reply.bulk(master.state_name().as_bytes());
        reply.int(if master.is_up() { offset } else { -1 });
        return Ok(Outcome::Done);
    }
    reply.array(3);
    reply.bulk(b"master");
    reply.int(offset);
    let online = replication.replicas.iter().filter(|(_, replica)| is_direct && replica.is_online());
    let online: Vec<_> = online.collect();
    reply.array(online.len());
    for (client, replica) in online {
        reply.array(3);
        reply.bulk(cx.server.replica_ip(crate::state::ClientId(client)).as_bytes());
        reply.bulk(replica.port.to_string().as_bytes());
        reply.bulk(replica.ack_offset.to_string().as_bytes());
    }
    Ok(Outcome::Done)
}
