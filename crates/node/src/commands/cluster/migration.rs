//! The CLUSTER subcommands that migrate whole slots between masters: Valkey's, which are sent to the source, and
//! Redis's, which is sent to the target.

use super::slots::accept_loss_of_last_slot;
use super::{check_count, cluster_of};
use crate::base::number::format_f64;
use crate::cluster::{MYSELF, NodeId, NodeKey, SlotSet};
use crate::resp::{CommandError, Reply};
use crate::service::slot_migration::import::Proposal;
use crate::service::slot_migration::progress::{self, Sampling};
use crate::service::slot_migration::{MigrationContext, export, export_redis, import, is_trimming, tasks};
use crate::spec::*;
use crate::state::client::{Block, TimeoutReply};
use crate::state::{
    ClientFlags, Command, CommandResult, Handler, MigrationProgress, MoveState, Outcome, ServerContext, SlotMigration,
};

const FLAGS: Flags = Flags::ADMIN.or(Flags::NO_ASYNC_LOADING).or(Flags::STALE);

pub(super) const CLUSTER_CANCELSLOTMIGRATIONS: Command = Command {
    info: CommandInfo {
        name: "cancelslotmigrations",
        arity: Arity::Exactly(2),
        since: "9.0.0",
        group: Group::Cluster,
        complexity: "O(N) where N is the number of active migrations",
        summary: "Cancels all outgoing atomic slot migrations.",
        flags: FLAGS,
        ..INFO
    },
    handler: Handler::Server(cancelslotmigrations),
};
fn cancelslotmigrations(cx: &mut ServerContext<'_>) -> CommandResult {
    cluster_of(cx)?;
    if export::cancel(cx.server, None) == 0 {
        return Err(CommandError::err("No migrations ongoing"));
    }
    cx.reply.ok();
    Ok(Outcome::Done)
}

pub(super) const CLUSTER_GETSLOTMIGRATIONS: Command = Command {
    info: CommandInfo {
        name: "getslotmigrations",
        arity: Arity::Exactly(2),
        since: "9.0.0",
        group: Group::Cluster,
        complexity: "O(N) where N is the number of migrations",
        summary: "Lists active and recently finished atomic slot migrations.",
        flags: FLAGS,
        ..INFO
    },
    handler: Handler::Server(getslotmigrations),
};
fn getslotmigrations(cx: &mut ServerContext<'_>) -> CommandResult {
    cluster_of(cx)?;
    let waiting = |about: &SlotMigration| {
        let mut exports = cx.server.slot_moves.exports.values();
        exports.find(|export| export.about.name == about.name).map_or(0, |export| export.waiting_bytes())
    };
    let all: Vec<(SlotMigration, usize)> =
        cx.server.slot_moves.all().map(|about| (about.clone(), waiting(about))).collect();
    cx.reply.array(all.len());
    for (about, waiting) in all {
        let ranges: Vec<String> =
            about.slots.ranges().iter().map(|range| format!("{}-{}", range.start(), range.end())).collect();
        let reply = &mut cx.reply;
        reply.map(12);
        for (name, value) in [
            ("name", about.name.as_str()),
            ("operation", if about.is_import { "IMPORT" } else { "EXPORT" }),
            ("slot_ranges", &ranges.join(" ")),
            ("target_node", &format_node_id(about.target)),
            ("source_node", &format_node_id(about.source)),
        ] {
            reply.bulk(name.as_bytes());
            reply.bulk(value.as_bytes());
        }
        for (name, value) in
            [("create_time", about.created), ("last_update_time", about.updated), ("last_ack_time", about.acknowledged)]
        {
            reply.bulk(name.as_bytes());
            reply.int(value.div_euclid(1000));
        }
        for (name, value) in [("state", about.state.name()), ("message", &about.message)] {
            reply.bulk(name.as_bytes());
            reply.bulk(value.as_bytes());
        }
        for (name, value) in [("cow_size", 0), ("remaining_repl_size", waiting as i64)] {
            reply.bulk(name.as_bytes());
            reply.int(value);
        }
    }
    Ok(Outcome::Done)
}

/// Formats a node ID for a reply. The ID may be unknown: a replica that learned of a migration from a snapshot does not
/// know the source.
fn format_node_id(id: NodeId) -> String {
    if id == NodeId::ZERO { String::new() } else { id.to_string() }
}

pub(super) const CLUSTER_MIGRATESLOTS: Command = Command {
    info: CommandInfo {
        name: "migrateslots",
        arity: Arity::AtLeast(4),
        since: "9.0.0",
        group: Group::Cluster,
        complexity: "O(N) where N is the number of slots",
        summary: "Starts an atomic slot migration from this master to other masters.",
        flags: FLAGS,
        arguments: &[block(
            "migration-group",
            &[
                token("slotsrange-token", "SLOTSRANGE"),
                block("range", &[integer("start-slot"), integer("end-slot")]).multiple(),
                token("node-token", "NODE"),
                string("node-id"),
            ],
        )
        .multiple()],
        ..INFO
    },
    handler: Handler::Server(migrateslots),
};
fn migrateslots(cx: &mut ServerContext<'_>) -> CommandResult {
    let argv = cx.argv;
    let mut at = 2;
    let is_auth = |at: usize| argv.get(at).is_some_and(|word| word.eq_ignore_ascii_case(b"AUTH"));
    cluster_of(cx)?;
    import::check_can_begin(cx.server)?;
    let mut groups: Vec<(SlotSet, NodeKey, _)> = Vec::new();
    while let Some(word) = argv.get(at) {
        if !is_keyword(word, "SLOTSRANGE") {
            return Err(CommandError::Syntax);
        }
        at += 2;
        let slots = import::read_ranges(argv, &mut at)?;
        let owner = common_owner(cx, &slots)?;
        let target = match (argv.get(at), argv.get(at + 1)) {
            (Some(word), Some(id)) if is_keyword(word, "NODE") => lookup_node(cx, id)?,
            _ => return Err(CommandError::Syntax),
        };
        at += 2;
        let login = match argv.get(at + 1..at + 3) {
            Some([user, password]) if is_auth(at) => Some([user.to_vec(), password.to_vec()]),
            _ => None,
        };
        at += if login.is_some() { 3 } else { 0 };
        if owner != MYSELF {
            return Err(CommandError::err("Slots are not served by this node."));
        }
        if target == MYSELF {
            return Err(CommandError::err("Target node can not be this node."));
        }
        if groups.iter().any(|(others, ..)| others.iter().any(|slot| slots.has(slot))) {
            return Err(CommandError::err("Slot ranges in migrations overlap"));
        }
        let exports = &cx.server.slot_moves.exports;
        if let Some(slot) = slots.iter().find(|slot| exports.values().any(|export| export.about.slots.has(*slot))) {
            return Err(CommandError::err(format!("I am already migrating slot {slot}.")));
        }
        groups.push((slots, target, login));
    }
    let mut task =
        cx.server.slot_moves.next_name.take().filter(|(client, _)| *client == cx.client).map(|(_, task)| task);
    if let Some(task) = task {
        tasks::check_not_called_off(cx.server, task)?;
    }
    let mut kept_slots = cluster_of(cx)?.nodes().myself().slots.clone();
    let exported = cx.server.slot_moves.exports.values().map(|export| &export.about.slots);
    for slots in exported.chain(groups.iter().map(|(slots, ..)| slots)) {
        kept_slots = kept_slots.without(slots);
    }
    if kept_slots.is_empty() {
        accept_loss_of_last_slot(cx, "MIGRATESLOTS")?;
    }
    // Start the migrations in reverse order, because listings show the most recently started one first.
    for (slots, target, login) in groups.into_iter().rev() {
        export::begin(cx.server, slots, target, task.take(), login);
    }
    cx.reply.ok();
    Ok(Outcome::Done)
}

/// Like Valkey, ignores what follows a NUL byte. `valkey-cli` sends `SLOTSRANGE` with one.
fn is_keyword(word: &[u8], keyword: &str) -> bool {
    word.split(|&byte| byte == 0).next().is_some_and(|word| word.eq_ignore_ascii_case(keyword.as_bytes()))
}

/// The master of all these slots.
fn common_owner(cx: &mut ServerContext<'_>, slots: &SlotSet) -> Result<NodeKey, CommandError> {
    let nodes = cluster_of(cx)?.nodes();
    let mut owners = slots.iter().map(|slot| (slot, nodes.owner(slot)));
    let Some((_, Some(first))) = owners.next() else {
        let slot = slots.iter().next().unwrap_or_default();
        return Err(CommandError::err(format!("Slot {slot} has no node served.")));
    };
    match owners.find(|(_, owner)| *owner != Some(first)) {
        None => Ok(first),
        Some((slot, None)) => Err(CommandError::err(format!("Slot {slot} has no node served."))),
        Some(_) => Err(CommandError::err("Requested slots span multiple shards")),
    }
}

fn lookup_node(cx: &mut ServerContext<'_>, id: &[u8]) -> Result<NodeKey, CommandError> {
    let shown = String::from_utf8_lossy(id).into_owned();
    if NodeId::parse(id).is_none() {
        return Err(CommandError::err(format!("Invalid node name: {shown}")));
    }
    cluster_of(cx)?.find_node(id).map_err(|_| CommandError::err(format!("Unknown node name: {shown}")))
}

pub(super) const CLUSTER_MIGRATION: Command = Command {
    info: CommandInfo {
        name: "migration",
        arity: Arity::AtLeast(4),
        since: "8.4.0",
        group: Group::Cluster,
        complexity: "O(N) where N is the number of slots, or of migrations",
        summary: "Starts an atomic slot import to this master, or inspects or cancels migrations.",
        flags: FLAGS,
        arguments: &[oneof(
            "subcommand",
            &[
                block("import", &[integer("start-slot"), integer("end-slot")]).multiple().token("IMPORT"),
                oneof("cancel", &[string("task-id").token("ID"), token("all", "ALL")]).token("CANCEL"),
                oneof("status", &[string("task-id").token("ID").optional(), token("all", "ALL").optional()])
                    .token("STATUS"),
            ],
        )],
        ..INFO
    },
    handler: Handler::Server(migration),
};
fn migration(cx: &mut ServerContext<'_>) -> CommandResult {
    cluster_of(cx)?;
    let argv = cx.argv;
    let which = |argv: &[&[u8]]| match argv {
        [_, _, _, all] if all.eq_ignore_ascii_case(b"ALL") => Ok(None),
        [_, _, _, id, name] if id.eq_ignore_ascii_case(b"ID") => Ok(Some(String::from_utf8_lossy(name).into_owned())),
        [_, _, _, word, ..] if word.eq_ignore_ascii_case(b"ALL") || word.eq_ignore_ascii_case(b"ID") => {
            Err(CommandError::Arity("cluster|migration".into()))
        }
        _ => Err(CommandError::err("unknown argument")),
    };
    match argv[2].to_ascii_uppercase().as_slice() {
        b"IMPORT" => import(cx)?,
        b"STATUS" => status(cx, which(argv)?.as_deref()),
        b"CANCEL" => {
            let name = which(argv)?;
            let count = tasks::cancel(&mut MigrationContext::of(cx.server), name.as_deref())
                + export::cancel(cx.server, name.as_deref());
            cx.reply.int(count as i64);
        }
        _ => return Err(CommandError::err("unknown argument")),
    }
    Ok(Outcome::Done)
}

fn import(cx: &mut ServerContext<'_>) -> Result<(), CommandError> {
    let named = super::slots::parse_slot_ranges(&cx.argv[1..], "cluster|migration")?;
    let mut slots = SlotSet::default();
    for slot in named {
        if slots.has(slot) {
            return Err(CommandError::err(format!("Slot {slot} specified multiple times")));
        }
        slots.insert(slot);
    }
    let cluster = cluster_of(cx)?;
    let nodes = cluster.nodes();
    if !nodes.myself().is_master() {
        return Err(CommandError::err("slot migration not allowed on replica."));
    }
    if cluster.has_open_slots() != (false, false) {
        return Err(CommandError::err("all slot states must be STABLE to start a slot migration task."));
    }
    if let Some(slot) = slots.iter().find(|slot| nodes.owner(*slot).is_none()) {
        return Err(CommandError::err(format!("slot has no owner: {slot}")));
    }
    let owner = slots.iter().next().and_then(|slot| nodes.owner(slot));
    let Some(owner) = owner.filter(|owner| slots.iter().all(|slot| nodes.owner(slot) == Some(*owner))) else {
        return Err(CommandError::err("slots belong to different source nodes"));
    };
    if owner == MYSELF {
        return Err(CommandError::err("this node is already the owner of the slot range"));
    }
    let moves = &cx.server.slot_moves;
    let running =
        moves.imports.values().map(|import| &import.about).chain(moves.pulls.values().map(|pull| &pull.about));
    let overlaps = |range: &std::ops::RangeInclusive<usize>, about: &SlotMigration| {
        about.slots.ranges().iter().any(|other| other.start() <= range.end() && range.start() <= other.end())
    };
    for about in running {
        if let Some(range) = slots.ranges().iter().find(|range| overlaps(range, about)) {
            let first = range.start();
            let last = range.end();
            return Err(CommandError::err(format!("overlapping import exists for slot range: {first}-{last}")));
        }
    }
    let name = tasks::pull(cx.server, slots, owner);
    cx.reply.bulk(name.as_bytes());
    Ok(())
}

fn status(cx: &mut ServerContext<'_>, name: Option<&str>) {
    progress::measure(&mut cx.server.slot_moves, &cx.server.keyspace, cx.now.mono, Sampling::All);
    let moves = &cx.server.slot_moves;
    let all = moves.pulls.values().map(|pull| &pull.about).chain(moves.all());
    // On the source, all attempts of a task share its name. Only the newest is reported.
    let most = if name.is_some() { 1 } else { usize::MAX };
    let all: Vec<SlotMigration> =
        all.filter(|about| name.is_none_or(|name| about.is_named(name))).take(most).cloned().collect();
    cx.reply.array(all.len());
    for about in all {
        let is_failure = !about.message.is_empty();
        let reply = &mut cx.reply;
        reply.map(18);
        let id = if about.task.is_empty() { &about.name } else { &about.task };
        let ranges: Vec<String> =
            about.slots.ranges().iter().map(|range| format!("{}-{}", range.start(), range.end())).collect();
        for (name, value) in [
            ("id", id.as_str()),
            ("slots", &ranges.join(" ")),
            ("source", &format_node_id(about.source)),
            ("dest", &about.target.to_string()),
            ("operation", if about.is_import { "import" } else { "migrate" }),
            ("state", about.state.task_name()),
            ("last_error", if is_failure { &about.message } else { "" }),
        ] {
            reply.bulk(name.as_bytes());
            reply.bulk(value.as_bytes());
        }
        for (name, value) in [
            ("retries", about.retries.map_or(0, i64::from)),
            ("create_time", about.created),
            ("start_time", about.created),
            ("end_time", about.ended),
            ("write_pause_ms", (about.pause_us / 1000) as i64),
        ] {
            reply.bulk(name.as_bytes());
            reply.int(value);
        }
        let progress = moves.progress.get(&about.name).copied().unwrap_or_default();
        write_progress(reply, &progress.in_state(about.state), about.state);
    }
}

/// Writes six entries of a map.
fn write_progress(reply: &mut Reply<'_>, progress: &MigrationProgress, state: MoveState) {
    reply.bulk(b"phase");
    reply.bulk(if progress.has_snapshot { b"incremental" } else { b"snapshot" });
    reply.bulk(b"snapshot_progress_perc");
    reply.double_text(format_f64(progress.snapshot_percent()).as_bytes());
    reply.bulk(b"incremental_progress_perc");
    reply.double_text(format_f64(progress.incremental_percent(state)).as_bytes());
    for (name, value) in [
        ("snapshot_total_keys", progress.total_keys),
        ("snapshot_processed_keys", progress.processed_keys),
        ("incremental_lag_bytes", progress.lag_bytes),
    ] {
        reply.bulk(name.as_bytes());
        reply.int(value as i64);
    }
}

pub(super) const CLUSTER_SYNCSLOTS: Command = Command {
    info: CommandInfo {
        name: "syncslots",
        arity: Arity::AtLeast(3),
        since: "8.4.0",
        group: Group::Cluster,
        complexity: "O(N) where N is the number of slots",
        summary: "Carries the internal protocol of atomic slot migration between nodes.",
        flags: FLAGS,
        properties: Properties::ALLOW_MIGRATION_LINK,
        tips: &["nondeterministic_output"],
        // The arguments that Redis documents. Valkey's keywords are accepted too, but are not listed.
        arguments: &[oneof(
            "subcommand",
            &[
                block(
                    "sync",
                    &[string("task-id"), block("slot-range", &[integer("start-slot"), integer("end-slot")]).multiple()],
                )
                .token("SYNC"),
                string("task-id").token("RDBCHANNEL"),
                token("snapshot-eof", "SNAPSHOT-EOF"),
                token("stream-eof", "STREAM-EOF"),
                block("ack", &[string("state"), integer("offset")]).token("ACK"),
                string("error").token("FAIL"),
                block("conf", &[string("option").multiple(), string("value").multiple()]).token("CONF"),
            ],
        )],
        ..INFO
    },
    handler: Handler::Server(syncslots),
};
fn syncslots(cx: &mut ServerContext<'_>) -> CommandResult {
    cluster_of(cx)?;
    let argv = cx.argv;
    if cx.client().flags.has(ClientFlags::MASTER) || cx.server.persistence.loading.is_some() {
        import::replay_word(&mut MigrationContext::of(cx.server), argv)?;
        // The local AOF must record the command, although it changes no key.
        let db = cx.db_index();
        cx.server.propagation.instead(db, argv);
        return Ok(Outcome::Done);
    }
    let word = argv[2].to_ascii_uppercase();
    if cx.client().flags.has(ClientFlags::SLOT_TARGET) {
        return handle_importer_message(cx, &word);
    }
    match word.as_slice() {
        b"ESTABLISH" => {
            let argv = import::check_pinned(cx.server.keyspace.pinned_databases(), argv)?;
            let proposal = Proposal::parse(argv)?;
            // Deleting the slots' former keys at once would block the event loop, and buffer all their deletions.
            if !cx.deny_blocking && is_trimming(cx.server, &proposal.slots) {
                return Ok(retry_after_trim());
            }
            import::establish(cx.server, cx.client, proposal, argv)?;
            cx.reply.ok();
            Ok(Outcome::Done)
        }
        b"CONF" if argv.len() == 5 && argv[3].eq_ignore_ascii_case(b"TASK-ID") => {
            let task = NodeId::parse(argv[4]).ok_or(CommandError::Syntax)?;
            cx.server.slot_moves.next_name = Some((cx.client, task));
            cx.reply.ok();
            Ok(Outcome::Done)
        }
        b"FINISH" if argv.len() < 9 => Err(CommandError::Syntax),
        b"FINISH" => Err(CommandError::err("No such slot migration job")),
        b"ACK" | b"SNAPSHOT-EOF" | b"PAUSED" | b"REQUEST-PAUSE" | b"REQUEST-FAILOVER" | b"FAILOVER-GRANTED" => {
            check_count(cx, 3)?;
            let word = String::from_utf8_lossy(&word);
            let text = format!("CLUSTER SYNCSLOTS {word} should only be used by slot migration clients");
            Err(CommandError::err(text))
        }
        _ => Err(CommandError::Syntax),
    }
}

/// Runs the command again shortly. It has no timeout here, because the source closes its link after `repl-timeout`.
fn retry_after_trim() -> Outcome {
    const RETRY_MS: u64 = 10;
    let mut block = Block::without_keys(0, TimeoutReply::Null);
    block.retry_ms = Some(RETRY_MS);
    Outcome::Block(block)
}

/// Handles a message from a Redis 8 node that imports slots from this node.
fn handle_importer_message(cx: &mut ServerContext<'_>, word: &[u8]) -> CommandResult {
    let argv = cx.argv;
    let client = cx.client;
    match (word, &argv[3..]) {
        (b"CONF", options @ [_, _, ..]) => {
            export_redis::introduce(&mut MigrationContext::of(cx.server), client, options)?;
            cx.reply.ok();
        }
        (b"SYNC", [task, _, _, ..]) => {
            let slots = super::slots::parse_slot_ranges(&argv[2..], "cluster|syncslots")?.into_iter().collect();
            export_redis::sync(cx.server, client, task, slots)?;
            cx.reply.simple("RDBCHANNELSYNCSLOTS");
        }
        (b"RDBCHANNEL", [task]) => {
            export_redis::open_channel(&mut cx.server.slot_moves, &cx.server.scripting, cx.server.now, client, task)?;
            cx.reply.simple("SLOTSSNAPSHOT");
        }
        // The migration stream gets no replies.
        (b"ACK", [_, _]) => export_redis::acknowledged(&mut cx.server.slot_moves, cx.server.now, client),
        (b"FAIL", [text]) => export_redis::failed(cx.server, client, text),
        _ => return Err(CommandError::Syntax),
    }
    Ok(Outcome::Done)
}
