//! CLUSTER's subcommands for slot ownership and the keys in a slot.

use super::{cluster_of, done};
use crate::base::Slot;
use crate::base::number::parse_u64;
use crate::cluster::{Cluster, MYSELF, SlotAction};
use crate::commands::replication::log_role_request;
use crate::resp::CommandError;
use crate::service::cluster::{repair, setslot};
use crate::service::slot_migration::end_leftovers_in;
use crate::service::sync_replication;
use crate::service::sync_replication::SyncContext;
use crate::spec::*;
use crate::state::{ClientFlags, Command, CommandResult, Handler, Outcome, Server, ServerContext, context};

/// How many milliseconds CLUSTER SETSLOT waits for this master's replicas if the request has no TIMEOUT option.
const SETSLOT_TIMEOUT_MS: u64 = 2000;

pub(super) const CLUSTER_ADDSLOTS: Command = Command {
    info: CommandInfo {
        name: "addslots",
        arity: Arity::AtLeast(3),
        since: "3.0.0",
        group: Group::Cluster,
        complexity: "O(N) where N is the number of slots",
        summary: "Assigns unowned slots to this node.",
        flags: Flags::ADMIN.or(Flags::NO_ASYNC_LOADING).or(Flags::STALE),
        arguments: &[integer("slot").multiple()],
        ..INFO
    },
    handler: Handler::Server(addslots),
};
fn addslots(cx: &mut ServerContext<'_>) -> CommandResult {
    let now = cx.now;
    cluster_of(cx)?;
    let slots = parse_slots(&cx.argv[2..])?;
    complete_trim(cx, &slots);
    cluster_of(cx)?.add_slots(now, &slots)?;
    done(cx)
}

pub(super) const CLUSTER_ADDSLOTSRANGE: Command = Command {
    info: CommandInfo {
        name: "addslotsrange",
        arity: Arity::AtLeast(4),
        since: "7.0.0",
        group: Group::Cluster,
        complexity: "O(N) where N is the number of slots",
        summary: "Assigns ranges of unowned slots to this node.",
        flags: Flags::ADMIN.or(Flags::NO_ASYNC_LOADING).or(Flags::STALE),
        arguments: &[block("range", &[integer("start-slot"), integer("end-slot")]).multiple()],
        ..INFO
    },
    handler: Handler::Server(addslotsrange),
};
fn addslotsrange(cx: &mut ServerContext<'_>) -> CommandResult {
    let now = cx.now;
    cluster_of(cx)?;
    let slots = parse_slot_ranges(cx.argv, "cluster|addslotsrange")?;
    complete_trim(cx, &slots);
    cluster_of(cx)?.add_slots(now, &slots)?;
    done(cx)
}

pub(super) const CLUSTER_COUNTKEYSINSLOT: Command = Command {
    info: CommandInfo {
        name: "countkeysinslot",
        arity: Arity::Exactly(3),
        since: "3.0.0",
        group: Group::Cluster,
        complexity: "O(1)",
        summary: "Counts the keys in a slot.",
        flags: Flags::STALE,
        properties: Properties::READS_REPLICATED_STATE,
        arguments: &[integer("slot")],
        ..INFO
    },
    handler: Handler::Server(countkeysinslot),
};
fn countkeysinslot(cx: &mut ServerContext<'_>) -> CommandResult {
    cluster_of(cx)?;
    let slot = context::integer(cx.argv[2])?;
    let slot = u64::try_from(slot).ok().and_then(Slot::new).ok_or(CommandError::err("Invalid slot"))?;
    let db = cx.db_index();
    cx.server.keyspace.unsynced.see_all();
    let count = cx.server.keyspace.count_in_slot(db, slot);
    repair::note_count(&mut cx.server.migrations, cx.server.cluster.as_deref(), cx.client, slot);
    cx.reply.int(count as i64);
    Ok(Outcome::Done)
}

pub(super) const CLUSTER_DELSLOTS: Command = Command {
    info: CommandInfo {
        name: "delslots",
        arity: Arity::AtLeast(3),
        since: "3.0.0",
        group: Group::Cluster,
        complexity: "O(N) where N is the number of slots",
        summary: "Marks slots as unassigned in this node's slot map.",
        flags: Flags::ADMIN.or(Flags::NO_ASYNC_LOADING).or(Flags::STALE),
        arguments: &[integer("slot").multiple()],
        ..INFO
    },
    handler: Handler::Server(delslots),
};
fn delslots(cx: &mut ServerContext<'_>) -> CommandResult {
    let now = cx.now;
    cluster_of(cx)?;
    let slots = parse_slots(&cx.argv[2..])?;
    cluster_of(cx)?.del_slots(now, &slots)?;
    done(cx)
}

pub(super) const CLUSTER_DELSLOTSRANGE: Command = Command {
    info: CommandInfo {
        name: "delslotsrange",
        arity: Arity::AtLeast(4),
        since: "7.0.0",
        group: Group::Cluster,
        complexity: "O(N) where N is the number of slots",
        summary: "Marks ranges of slots as unassigned in this node's slot map.",
        flags: Flags::ADMIN.or(Flags::NO_ASYNC_LOADING).or(Flags::STALE),
        arguments: &[block("range", &[integer("start-slot"), integer("end-slot")]).multiple()],
        ..INFO
    },
    handler: Handler::Server(delslotsrange),
};
fn delslotsrange(cx: &mut ServerContext<'_>) -> CommandResult {
    let now = cx.now;
    cluster_of(cx)?;
    let slots = parse_slot_ranges(cx.argv, "cluster|delslotsrange")?;
    cluster_of(cx)?.del_slots(now, &slots)?;
    done(cx)
}

pub(super) const CLUSTER_FLUSHSLOT: Command = Command {
    info: CommandInfo {
        name: "flushslot",
        arity: Arity::AtLeast(3),
        since: "9.0.0",
        group: Group::Cluster,
        complexity: "O(N) where N is the number of keys in the slot",
        summary: "Deletes the keys in a slot.",
        flags: Flags::ADMIN.or(Flags::NO_ASYNC_LOADING).or(Flags::WRITE),
        categories: Categories::KEYSPACE,
        arguments: &[
            integer("slot"),
            oneof("flush-type", &[token("async", "ASYNC"), token("sync", "SYNC")]).optional(),
        ],
        ..INFO
    },
    handler: Handler::Server(flushslot),
};
fn flushslot(cx: &mut ServerContext<'_>) -> CommandResult {
    cluster_of(cx)?;
    super::check_count(cx, 4)?;
    let slot = parse_slot(cx.argv[2])?;
    if cx.argv.get(3).is_some_and(|word| ![&b"async"[..], b"sync"].iter().any(|known| word.eq_ignore_ascii_case(known)))
    {
        return Err(CommandError::Syntax);
    }
    // Each deletion is propagated as a separate UNLINK, which every replica supports. The values are always freed in
    // the background.
    cx.server.keyspace.delete_slot(slot, |db, key| cx.server.propagation.instead(db, &[b"UNLINK", key]));
    cx.reply.ok();
    Ok(Outcome::Done)
}

pub(super) const TRIMSLOTS: Command = Command {
    info: CommandInfo {
        name: "trimslots",
        arity: Arity::AtLeast(5),
        since: "8.4.0",
        group: Group::Server,
        complexity: "O(N) where N is the number of keys in the slots",
        summary: "Deletes the keys in slots that this node does not serve.",
        flags: Flags::WRITE,
        categories: Categories::DANGEROUS.or(Categories::KEYSPACE),
        arguments: &[block(
            "ranges",
            &[integer("numranges"), block("slots", &[integer("startslot"), integer("endslot")]).multiple()],
        )
        .token("RANGES")],
        ..INFO
    },
    handler: Handler::Server(trimslots),
};
fn trimslots(cx: &mut ServerContext<'_>) -> CommandResult {
    cluster_of(cx)?;
    if !cx.argv[1].eq_ignore_ascii_case(b"ranges") {
        return Err(CommandError::err("missing ranges argument"));
    }
    let ranges = context::integer(cx.argv[2])?;
    if usize::try_from(ranges).ok().and_then(|count| count.checked_mul(2)) != Some(cx.argv.len() - 3) {
        return Err(CommandError::err("invalid number of ranges"));
    }
    let slots = parse_slot_ranges(&cx.argv[1..], "trimslots")?;
    // A Redis 8 master sends this command to its replicas to delete migrated keys.
    let is_told = cx.client().flags.has(ClientFlags::MASTER) || cx.server.persistence.loading.is_some();
    let nodes = cluster_of(cx)?.nodes();
    if let Some(slot) = slots.iter().find(|slot| !is_told && nodes.owner(**slot) == Some(MYSELF)) {
        return Err(CommandError::err(format!("the slot {slot} is served by this node")));
    }
    for slot in slots {
        cx.server.keyspace.flush_slot(slot);
    }
    cx.reply.ok();
    Ok(Outcome::Done)
}

pub(super) const CLUSTER_FLUSHSLOTS: Command = Command {
    info: CommandInfo {
        name: "flushslots",
        arity: Arity::Exactly(2),
        since: "3.0.0",
        group: Group::Cluster,
        complexity: "O(1)",
        summary: "Unassigns all slots that this node owns.",
        flags: Flags::ADMIN.or(Flags::NO_ASYNC_LOADING).or(Flags::STALE),
        ..INFO
    },
    handler: Handler::Server(flushslots),
};
fn flushslots(cx: &mut ServerContext<'_>) -> CommandResult {
    let now = cx.now;
    let has_keys = cx.server.keyspace.total_keys() > 0;
    let cluster = cluster_of(cx)?;
    if has_keys {
        return Err(CommandError::err("DB must be empty to perform CLUSTER FLUSHSLOTS."));
    }
    cluster.flush_slots(now);
    done(cx)
}

pub(super) const CLUSTER_GETKEYSINSLOT: Command = Command {
    info: CommandInfo {
        name: "getkeysinslot",
        arity: Arity::Exactly(4),
        since: "3.0.0",
        group: Group::Cluster,
        complexity: "O(N) where N is the number of keys requested",
        summary: "Lists keys in a slot.",
        flags: Flags::STALE,
        properties: Properties::LISTS_KEYS.or(Properties::READS_REPLICATED_STATE),
        arguments: &[integer("slot"), integer("count")],
        tips: &["nondeterministic_output"],
        ..INFO
    },
    handler: Handler::Server(getkeysinslot),
};
fn getkeysinslot(cx: &mut ServerContext<'_>) -> CommandResult {
    cluster_of(cx)?;
    let slot = context::integer(cx.argv[2])?;
    let most = context::integer(cx.argv[3])?;
    let slot = u64::try_from(slot).ok().and_then(Slot::new);
    let Some((slot, most)) = slot.zip(usize::try_from(most).ok()) else {
        return Err(CommandError::err("Invalid slot or number of keys"));
    };
    // A tool that moves the slot would take a filtered list for all of it, and leave the hidden keys behind.
    if cx.key_filter().is_some() {
        return Err(CommandError::coded("NOPERM Listing a slot needs the permission to read all keys"));
    }
    let db = cx.db_index();
    cx.server.keyspace.unsynced.see_all();
    let keys = cx.server.keyspace.keys_in_slot(db, slot, most);
    cx.reply.array(keys.len());
    for key in &keys {
        cx.reply.bulk(key);
    }
    Ok(Outcome::Done)
}

pub(super) const CLUSTER_KEYSLOT: Command = Command {
    info: CommandInfo {
        name: "keyslot",
        arity: Arity::Exactly(3),
        since: "3.0.0",
        group: Group::Cluster,
        complexity: "O(N) where N is the number of bytes in the key",
        summary: "Reports the slot of a key.",
        flags: Flags::LOADING.or(Flags::STALE),
        arguments: &[string("key")],
        ..INFO
    },
    handler: Handler::Server(keyslot),
};
fn keyslot(cx: &mut ServerContext<'_>) -> CommandResult {
    cluster_of(cx)?;
    let db = cx.db_index();
    cx.reply.int(cx.server.keyspace.slot_in(db, cx.argv[2]).index() as i64);
    Ok(Outcome::Done)
}

pub(super) const CLUSTER_SETSLOT: Command = Command {
    info: CommandInfo {
        name: "setslot",
        arity: Arity::AtLeast(4),
        since: "3.0.0",
        group: Group::Cluster,
        complexity: "O(1)",
        summary: "Sets the migration state or the owner of a slot.",
        flags: Flags::ADMIN.or(Flags::NO_ASYNC_LOADING).or(Flags::STALE),
        properties: Properties::READS_REPLICATED_STATE,
        arguments: &[
            integer("slot"),
            oneof(
                "subcommand",
                &[
                    string("importing").token("IMPORTING").display("node-id"),
                    string("migrating").token("MIGRATING").display("node-id"),
                    string("node").token("NODE").display("node-id"),
                    token("stable", "STABLE"),
                ],
            ),
        ],
        ..INFO
    },
    handler: Handler::Server(setslot),
};
fn setslot(cx: &mut ServerContext<'_>) -> CommandResult {
    let now = cx.now;
    let argv = cx.argv;
    let is_from_master = cx.client().flags.has(ClientFlags::MASTER);
    let cluster = cluster_of(cx)?;
    if cluster.nodes().myself().is_replica() && !is_from_master {
        return Err(CommandError::err("Please use SETSLOT only with masters."));
    }
    let slot = parse_slot(argv[2])?;
    let opens = argv[3].eq_ignore_ascii_case(b"migrating") || argv[3].eq_ignore_ascii_case(b"importing");
    if opens && !is_from_master {
        setslot::check_no_atomic_migration(cx.server)?;
        setslot::check_not_pinned(cx.server, slot)?;
    }
    complete_trim(cx, &[slot]);
    let (argv, timeout_ms) = split_timeout(argv)?;
    let cluster = cluster_of(cx)?;
    let unknown = |id: &[u8]| CommandError::err(format!("I don't know about node {}", String::from_utf8_lossy(id)));
    let check_open = |leaves| if is_from_master { Ok(()) } else { cluster.check_open(slot, leaves) };
    let action = match (argv[3].to_ascii_lowercase().as_slice(), argv.get(4), argv.len()) {
        (b"migrating", Some(id), 5) => {
            check_open(true)?;
            SlotAction::Migrating(cluster.find_node(id).map_err(|_| unknown(id))?)
        }
        (b"importing", Some(id), 5) => {
            check_open(false)?;
            SlotAction::Importing(cluster.find_node(id).map_err(|_| unknown(id))?)
        }
        (b"stable", None, 4) => SlotAction::Stable,
        (b"node", Some(id), 5) => SlotAction::Node(cluster.find_node(id)?),
        _ => {
            return Err(CommandError::err("Invalid CLUSTER SETSLOT action or number of arguments. Try CLUSTER HELP"));
        }
    };
    if is_from_master {
        cluster.note_slot(now, slot, action);
        let shard_of = |node| cluster.nodes().get(node).map(|node| node.shard_id);
        let is_assigned = action.owner().and_then(shard_of) == Some(cluster.nodes().myself().shard_id);
        cx.server.propagation.slot_changes.insert(slot, is_assigned);
        let Server { sync_replication, cluster, propagation, keyspace, .. } = cx.server;
        sync_replication::note_slot_change(
            sync_replication.as_deref_mut(),
            cluster.as_deref_mut(),
            propagation,
            keyspace,
            now,
        );
        return Ok(Outcome::Done);
    }
    let server = &mut *cx.server;
    let client = cx.client;
    let has_keys = setslot::has_keys(&server.keyspace, slot);
    cluster_of(cx)?.check_slot(slot, action, has_keys)?;
    if gives_away_last_slot(cluster_of(cx)?, slot, action) {
        accept_loss_of_last_slot(cx, "SETSLOT")?;
    }
    if action == SlotAction::Stable {
        repair::note_stable(cx.server, client, slot);
    }
    if cx.deny_blocking {
        setslot::replicate(
            cx.server.sync_replication.as_deref(),
            &cx.server.replication,
            &mut cx.server.propagation,
            slot,
            action.owner(),
            argv,
        );
    } else if let Some(block) =
        sync_replication::open_slots::begin(&mut SyncContext::of(cx.server), client, slot, action, timeout_ms)
            .or_else(|| setslot::begin(cx.server, client, slot, action, argv, timeout_ms))
    {
        return Ok(Outcome::Block(block));
    }
    if setslot::apply(cx.server, slot, action)? {
        return done(cx);
    }
    // The reply does not wait for the disk: at worst, a crash leaves an open slot, which `redis-cli --cluster fix`
    // closes. Resharding is much faster if only ownership claims wait for the disk.
    cx.reply.ok();
    Ok(Outcome::Done)
}

/// A master that gives away its last slot may become a replica. Refuses that in a script, and otherwise logs the client.
pub(super) fn accept_loss_of_last_slot(cx: &mut ServerContext<'_>, subcommand: &str) -> Result<(), CommandError> {
    if !cx.server.config.cluster_allow_replica_migration {
        return Ok(());
    }
    if cx.client().flags.has(ClientFlags::SCRIPT) {
        return Err(CommandError::err("A script cannot give away the last slot, which makes this node a replica"));
    }
    log_role_request(cx, &format!("CLUSTER {subcommand} of the last slot accepted"));
    Ok(())
}

/// Whether the action assigns this master's only slot to another node.
fn gives_away_last_slot(cluster: &Cluster, slot: Slot, action: SlotAction) -> bool {
    let nodes = cluster.nodes();
    let is_last = nodes.owner(slot) == Some(MYSELF) && nodes.myself().slot_count == 1;
    is_last && action.owner().is_some_and(|owner| owner != MYSELF)
}

/// Splits a trailing `TIMEOUT ms` off CLUSTER SETSLOT. The timeout is how long the client waits for the replicas.
fn split_timeout<'a, 'b>(argv: &'a [&'b [u8]]) -> Result<(&'a [&'b [u8]], u64), CommandError> {
    let at = if argv[3].eq_ignore_ascii_case(b"stable") { 4 } else { 5 };
    if !argv.get(at).is_some_and(|word| word.eq_ignore_ascii_case(b"timeout")) {
        return Ok((argv, SETSLOT_TIMEOUT_MS));
    }
    match argv.get(at + 1).map(|text| context::integer(text)) {
        None => Err(CommandError::err("Missing timeout value")),
        Some(Err(_)) => Err(CommandError::err("timeout is not an integer or out of range")),
        Some(Ok(..0)) => Err(CommandError::err("timeout is negative")),
        Some(Ok(_)) if argv.len() > at + 2 => Ok((argv, 0)),
        Some(Ok(ms)) => Ok((&argv[..at], ms as u64)),
    }
}

pub(super) fn parse_slot(arg: &[u8]) -> Result<Slot, CommandError> {
    parse_u64(arg).and_then(Slot::new).ok_or(CommandError::err("Invalid or out of range slot"))
}

fn parse_slots(args: &[&[u8]]) -> Result<Vec<Slot>, CommandError> {
    args.iter().map(|arg| parse_slot(arg)).collect()
}

/// Expands pairs of first and last slot into a list of slots.
pub(super) fn parse_slot_ranges(argv: &[&[u8]], name: &'static str) -> Result<Vec<Slot>, CommandError> {
    let (pairs, rest) = argv[2..].as_chunks::<2>();
    if !rest.is_empty() {
        return Err(CommandError::Arity(name.into()));
    }
    let mut slots = Vec::new();
    for [first, last] in pairs {
        let first = parse_slot(first)?;
        let last = parse_slot(last)?;
        if first > last {
            let text = format!("start slot number {first} is greater than end slot number {last}");
            return Err(CommandError::err(text));
        }
        slots.extend((first.index()..=last.index()).filter_map(|slot| Slot::new(slot as u64)));
        // This many slots must include duplicates, which is an error, so stop expanding.
        if slots.len() > 2 * crate::base::SLOTS {
            break;
        }
    }
    Ok(slots)
}

/// Deletes the keys left over from an earlier export of these slots, which would be mistaken for imported keys.
fn complete_trim(cx: &mut ServerContext<'_>, slots: &[Slot]) {
    end_leftovers_in(cx.server, &slots.iter().copied().collect());
}
