//! The target of an atomic slot migration; the other end is `export`. The source is a client that has sent CLUSTER
//! SYNCSLOTS ESTABLISH. Its commands apply to hidden keys (`keyspace::slot_import`) until this master claims the slots.
//!
//! The AOF and the replicas get the same commands between ESTABLISH and FINISH, so neither a failover nor a restart
//! exposes a partial import.
//!
//! | `MoveState` | event | next state |
//! |---|---|---|
//! | `AwaitingAck` | the source's first command | `ReceivingSnapshot` |
//! | `ReceivingSnapshot` | SNAPSHOT-EOF, then a wait for the replicas; REQUEST-PAUSE is sent | `AwaitingPause` |
//! | `AwaitingPause` | PAUSED, and the keys are durable; REQUEST-FAILOVER is sent | `AskingForSlots` |
//! | `AskingForSlots` | FAILOVER-GRANTED | `Granted` |
//! | `AskingForSlots` | an offer in the source's in-sync record | `Success` |
//! | `Granted` | this master claims the slots | `Success` |
//! | `OnMaster` (a replayed import) | FINISH, or this node becomes a master | a final state |
//!
//! Every state can end in `Failed`, and every state but `Granted` in `Cancelled`.
//!
//! Terms: `number` identifies an import, and `about` is its reported status. The keyspace calls its hidden keys an
//! *arrival*. An import has a `fetch` if its source is Redis 8 (`import_redis`), and no `client` if it is replayed from
//! a master or a file. `loaded` records when SNAPSHOT-EOF arrived and `complete` when the last write did, each with the
//! offset that the replicas must reach. A *pull* is this node's request for a migration (`tasks`).
//! `complete` also has the commit *epoch*, which numbers the turns that write and is unrelated to configuration epochs.
//! A master is *fenced* while another node may hold its shard's in-sync record.

use crate::base::{MonoTime, PinnedDatabases, PropagationOffset, Slot, log};
use crate::cluster::{MYSELF, NodeId, SlotSet};
use crate::keyspace::{DbIndex, OnDue};
use crate::replication::master_link::write_request;
use crate::replication::replicas::Replica;
use crate::resp::CommandError;
use crate::service::slot_migration::{DISCARD_OUTPUT, MigrationContext};
use crate::spec::Flags;
use crate::state::slot_migration::{Import, Pull, SlotMigrations};
use crate::state::{
    ClientFlags, ClientId, ClientIndex, CommandId, MoveState, Propagation, Server, SlotMigration, permission,
};
use crate::time_share;

use super::{export, export_redis, import_redis, leftovers, pause_probe};
use crate::dispatch::{call, compression, deliver, memory};

const SECOND_US: u64 = 1_000_000;
/// The source pauses writes for at least this long after the slots are requested. The target claims them within half
/// that time, or not at all.
const PAUSE_MS: i64 = 5000;

/// Time budget per cron run for merging the expiry times of imported keys, in microseconds.
const MERGE_US: u64 = 500;

/// Microseconds allowed for the target's replicas to receive the last writes, while the source pauses writes.
const LAG_US_MAX: u64 = SECOND_US;
/// Microseconds allowed for the replicas to receive the preceding snapshot, while the source still serves writes.
const CATCH_UP_US_MAX: u64 = 10 * SECOND_US;

/// Keys per UNLINK command when a failed import is rolled back on replicas.
const UNDONE_KEYS: usize = 64;

pub(crate) const FAILED_OVER: &str = "A failover occurred during slot import";
const TOO_SLOW: &str = "The replicas or the disk of the target are too slow";
const NO_REPLICA: &str = "The replicas of the target are disconnected; a failover would lose the slots";
const NO_MAJORITY: &str = "The target has lost touch with the majority of masters";
const LOST_SOURCE: &str =
    "Connection lost to source. Check CLUSTER GETSLOTMIGRATIONS on the source node for more information.";

/// The last option of ESTABLISH, if the source has pinned databases. A target that lacks the feature rejects it.
pub(super) const PINNED_OPTION: &[u8] = b"PINNED-DATABASES";

/// The arguments of an ESTABLISH request.
pub struct Proposal {
    /// The master that owns the slots.
    pub(crate) source: NodeId,
    /// The name of the migration.
    pub(crate) name: String,
    /// The slots.
    pub slots: SlotSet,
}

impl Proposal {
    /// Parses `CLUSTER SYNCSLOTS ESTABLISH SOURCE id NAME name SLOTSRANGE first last ...`.
    ///
    /// # Errors
    /// If the syntax or a slot range is invalid.
    pub fn parse(argv: &[&[u8]]) -> Result<Proposal, CommandError> {
        let mut source = None;
        let mut name = None;
        let mut slots = None;
        // The options follow the three words CLUSTER SYNCSLOTS ESTABLISH.
        let mut at = 3;
        while let Some(&word) = argv.get(at) {
            let value = argv.get(at + 1).copied().ok_or(CommandError::Syntax)?;
            at += 2;
            match word.to_ascii_uppercase().as_slice() {
                b"SOURCE" if source.is_none() => source = Some(NodeId::parse(value).ok_or(CommandError::Syntax)?),
                // A migration's name has the format of a node ID.
                b"NAME" if name.is_none() => name = Some(NodeId::parse(value).ok_or(CommandError::Syntax)?),
                b"SLOTSRANGE" if slots.is_none() => slots = Some(read_ranges(argv, &mut at)?),
                _ => return Err(CommandError::Syntax),
            }
        }
        match (source, name, slots) {
            (Some(source), Some(name), Some(slots)) => Ok(Proposal { source, name: name.to_string(), slots }),
            _ => Err(CommandError::Syntax),
        }
    }
}

/// Parses pairs of first and last slot, from index `at - 1` up to the first non-numeric argument. Leaves `at` at that
/// argument.
///
/// # Errors
/// If a slot is invalid, a range is empty, or two ranges overlap.
pub fn read_ranges(argv: &[&[u8]], at: &mut usize) -> Result<SlotSet, CommandError> {
    let mut ranges = Vec::new();
    let mut slots = SlotSet::default();
    *at -= 1;
    while let Some(first) = argv.get(*at).copied().and_then(crate::base::number::parse_i64) {
        let last = argv.get(*at + 1).ok_or(CommandError::err("No end slot for final slot range"))?;
        let slot_of = |number: Option<i64>| number.and_then(|number| u64::try_from(number).ok()).and_then(Slot::new);
        let first = slot_of(Some(first));
        let last = slot_of(crate::base::number::parse_i64(last));
        let (Some(first), Some(last)) = (first, last) else {
            return Err(CommandError::err("Invalid or out of range slot"));
        };
        if first > last {
            return Err(CommandError::err(format!(
                "Start slot number {first} is greater than end slot number {last}."
            )));
        }
        if let Some((from, to)) = ranges.iter().find(|(from, to)| first <= *to && *from <= last) {
            let text = format!("Slot range {first}-{last} overlaps with previous range {from}-{to}.");
            return Err(CommandError::err(text));
        }
        ranges.push((first, last));
        for slot in (first.index()..=last.index()).filter_map(|slot| Slot::new(slot as u64)) {
            slots.insert(slot);
        }
        *at += 2;
    }
    if slots.is_empty() { Err(CommandError::err("No slot ranges specified")) } else { Ok(slots) }
}

/// Checks that this node can start a migration.
///
/// # Errors
/// If it is not a master, is fenced, or has slots in the migrating or importing state.
pub fn check_can_begin(server: &Server) -> Result<(), CommandError> {
    let Some(cluster) = &server.cluster else { return Ok(()) };
    let (is_migrating, is_importing) = cluster.has_open_slots();
    if !cluster.nodes().myself().is_master() {
        Err(CommandError::err("Slot migration can only be used on primary nodes."))
    } else if server.is_fenced() {
        Err(CommandError::err("This master does not hold its shard's in-sync set yet."))
    } else if is_migrating {
        Err(CommandError::err("Slots are being manually migrated"))
    } else if is_importing {
        Err(CommandError::err("Slots are being manually imported"))
    } else {
        Ok(())
    }
}

/// Compares the pinned databases of an ESTABLISH request with this node's. Returns the request without that option. All
/// keys of a pinned database belong to one slot, whatever their names.
///
/// # Errors
/// If they differ: the two nodes would disagree about the keys in the slots.
pub fn check_pinned<'a, 'b>(own: PinnedDatabases, argv: &'a [&'b [u8]]) -> Result<&'a [&'b [u8]], CommandError> {
    let (request, declared) = match argv {
        [request @ .., name, value] if name.eq_ignore_ascii_case(PINNED_OPTION) => {
            (request, PinnedDatabases::parse(value).ok_or(CommandError::Syntax)?)
        }
        _ => (argv, PinnedDatabases::default()),
    };
    if declared != own {
        let text = format!("cluster-pinned-databases is \"{declared}\" on the source but \"{own}\" on the target");
        return Err(CommandError::err(text));
    }
    Ok(request)
}

/// Handles a source's request to start an import. From then on, the client's commands are passed to `take`.
/// `argv` is the ESTABLISH command, which is propagated to the AOF and the replicas.
///
/// # Errors
/// If the slots cannot be imported from that source now.
pub fn establish(
    server: &mut Server,
    client: ClientId,
    proposal: Proposal,
    argv: &[&[u8]],
) -> Result<(), CommandError> {
    check_can_begin(server)?;
    let Some(cluster) = &server.cluster else { return Ok(()) };
    let nodes = cluster.nodes();
    let Some(source) = nodes.find(&proposal.source) else {
        return Err(CommandError::err("Target node does not know the source node"));
    };
    if proposal.slots.iter().any(|slot| nodes.owner(slot) != Some(source)) || source == MYSELF {
        return Err(CommandError::err("Target node does not agree about current slot ownership"));
    }
    if proposal.slots.iter().any(|slot| server.keyspace.arrival_of(slot).is_some()) {
        return Err(CommandError::err("Slot is already being imported on the target by a different migration"));
    }
    // The source may have received the request for a task (CLUSTER MIGRATION IMPORT) before the task was canceled here.
    // Only tasks have `retries`.
    let is_canceled_task = |about: &&SlotMigration| about.retries.is_some() && about.state == MoveState::Cancelled;
    if server.slot_moves.ended.iter().filter(is_canceled_task).any(|about| about.is_named(&proposal.name)) {
        return Err(CommandError::err("The migration was canceled on the target"));
    }
    leftovers::end_leftovers_in(server, &proposal.slots);
    // Handle earlier flushes now, so that they do not abort the new import.
    export::follow_flushes(server);
    begin(&mut MigrationContext::of(server), proposal, Some(client));
    propagate_syncslots(&mut server.propagation, argv);
    if let Some(client) = server.clients.get_mut(client) {
        client.flags = client.flags.or(ClientFlags::SLOT_SOURCE);
    }
    Ok(())
}

fn begin(cx: &mut MigrationContext<'_>, proposal: Proposal, client: Option<ClientId>) {
    let number = cx.slot_moves.next_number();
    begin_as(cx, number, proposal, client);
}

/// Registers an import under `number`. `client` is the source's connection, or None if the import is replayed.
pub(crate) fn begin_as(cx: &mut MigrationContext<'_>, number: u64, proposal: Proposal, client: Option<ClientId>) {
    let Some(cluster) = &cx.cluster else { return };
    let myself = cluster.nodes().myself().id;
    let Proposal { source, name, slots } = proposal;
    let is_import = true;
    let mut about = export::describe(cx.rng, cx.now, is_import, slots, source, myself);
    about.name = name;
    about.state = if client.is_some() { MoveState::AwaitingAck } else { MoveState::OnMaster };
    // If this node has requested the migration, the request is now fulfilled and its link is closed.
    let is_fulfilled = |pull: &Pull| pull.about.source == source && pull.about.slots == about.slots;
    if let Some((&pull_number, _)) = cx.slot_moves.pulls.iter().find(|(_, pull)| is_fulfilled(pull)) {
        export::close(cx.actions, pull_number);
        if let Some(pull) = cx.slot_moves.pulls.remove(&pull_number) {
            about.task = pull.about.name;
            about.retries = pull.about.retries;
        }
    }
    let now = cx.now.mono;
    cx.keyspace.begin_arrival(number, about.slots.iter().collect());
    let import = Import {
        about,
        client,
        heard_at: now,
        told_at: now,
        loaded: None,
        complete: None,
        asked_at: None,
        fetch: None,
    };
    cx.slot_moves.imports.insert(number, import);
}

/// Propagates a CLUSTER SYNCSLOTS message to the AOF and the replicas.
fn propagate_syncslots(propagation: &mut Propagation, argv: &[&[u8]]) {
    if propagation.enabled {
        // The message applies to no database, so using the selected one avoids a SELECT.
        let db = propagation.selected().unwrap_or_default();
        propagation.command(db, argv);
    }
}

/// Sends a CLUSTER SYNCSLOTS message to the source, unless that is a Redis node, which has another protocol.
fn send(cx: &mut MigrationContext<'_>, number: u64, word: &[u8]) {
    let now = cx.now.mono;
    let Some(import) = cx.slot_moves.imports.get_mut(&number) else { return };
    import.told_at = now;
    if import.fetch.is_some() {
        return;
    }
    let Some(id) = import.client else { return };
    if let Some(client) = cx.clients.get_mut(id) {
        write_request(client.out.tail(), &[b"CLUSTER", b"SYNCSLOTS", word]);
    }
    cx.note_output(id);
}

/// Executes a command from a source: a write to the imported keys, or a protocol message.
#[cold]
pub fn take(server: &mut Server, index: ClientIndex, id: CommandId, argv: &[&[u8]]) {
    let Some(client) = server.clients.at(index).map(|client| client.id) else { return };
    let now = server.now;
    let found = server.slot_moves.imports.iter_mut().find(|(_, import)| import.client == Some(client));
    let Some((&number, import)) = found else {
        server.close_client(client, DISCARD_OUTPUT);
        return;
    };
    import.heard_at = now.mono;
    import.about.acknowledged = now.unix().0;
    if import.about.state == MoveState::AwaitingAck {
        import.about.state = MoveState::ReceivingSnapshot;
    }
    let is_from_redis = import.fetch.is_some();
    let name = server.commands.entry(id).full_name.as_str();
    // The internal variants of the search commands have a leading underscore.
    let is_search_definition =
        matches!(name.trim_start_matches('_'), "ft._restoreifnx" | "ft.dictadd" | "ft.dictdel" | "ft.synupdate");
    if is_search_definition {
        // This node has connected to a Redis source itself, so there is no user whose ACL could be checked.
        let is_permitted = is_from_redis || permission::check(server, index, id, argv).is_ok();
        if is_permitted {
            apply_definitions(server, index, id, argv, "search indexes");
        } else {
            abort(&mut MigrationContext::of(server), number, "The source may not create search indexes");
        }
        return;
    }
    match name {
        "cluster|syncslots" => {
            let subcommand = argv[2].to_ascii_uppercase();
            handle_syncslots(&mut MigrationContext::of(server), number, &subcommand);
        }
        // A transaction's commands are applied one by one, because clients cannot see the imported keys.
        "multi" | "exec" | "ping" => {}
        "select" => drop(call::replay(server, index, id, argv, &[])),
        // A Russet source sends its functions before ESTABLISH, as an ordinary client.
        "function|restore" if is_from_redis => apply_definitions(server, index, id, argv, "functions"),
        _ => apply_write(server, index, number, id, argv),
    }
}

/// Advances an import on the source's CLUSTER SYNCSLOTS subcommand `word`. An unexpected one aborts the import.
fn handle_syncslots(cx: &mut MigrationContext<'_>, number: u64, word: &[u8]) {
    let now = cx.now.mono;
    let unix_ms = cx.now.unix().0;
    let epoch = cx.propagation.epoch();
    let offset = cx.propagation.offset();
    let Some(import) = cx.slot_moves.imports.get_mut(&number) else { return };
    import.about.updated = unix_ms;
    if import.fetch.is_some() {
        import_redis::handle_syncslots(cx, number, word);
        return;
    }
    match (word, import.about.state) {
        (b"ACK", _) => {}
        (b"SNAPSHOT-EOF", MoveState::ReceivingSnapshot) if import.loaded.is_none() => {
            import.loaded = Some((now, offset));
            // Request acknowledgements from this node's replicas, for `is_replicated`.
            cx.replication.wants_ack = true;
        }
        (b"PAUSED", MoveState::AwaitingPause) if import.complete.is_none() => {
            import.complete = Some((now, epoch, offset));
            cx.replication.wants_ack = true;
        }
        (b"FAILOVER-GRANTED", MoveState::AskingForSlots) => {
            import.about.state = MoveState::Granted;
            claim(cx, number);
        }
        _ => abort(cx, number, "The source sent a word that does not fit the state of the migration"),
    }
}

/// Whether the replicas have acknowledged the propagation offset `offset`. The acknowledgement was requested at
/// `since`. If any replica could be elected, one such candidate must have acknowledged.
fn is_replicated(server: &Server, offset: PropagationOffset, since: MonoTime) -> bool {
    let offset = server.replication.offset_of(offset);
    let has_acknowledged = |replica: &Replica| replica.is_online() && replica.ack_offset >= offset;
    if server.has_candidate() && !server.attached_candidates().any(has_acknowledged) {
        return false;
    }
    // A stalled replica delays the import only briefly if another replica has acknowledged.
    let has_waited = server.now.mono.since(since) >= LAG_US_MAX;
    server.working_replicas().all(has_acknowledged) || (has_waited && server.working_replicas().any(has_acknowledged))
}

/// Asks each source to pause writes once the replicas have its snapshot, so that no writer waits while a replica
/// catches up. After `CATCH_UP_US_MAX` it asks anyway, unless all replicas that could be elected are offline. The
/// import then waits for a full sync in progress, or is aborted.
pub(crate) fn ask_for_pause(server: &mut Server) {
    let is_due =
        |(since, offset)| is_replicated(server, offset, since) || server.now.mono.since(since) >= CATCH_UP_US_MAX;
    let due = server.slot_moves.imports.iter().filter(|(_, import)| import.loaded.is_some_and(is_due));
    for number in due.map(|(number, _)| *number).collect::<Vec<_>>() {
        if server.has_candidate() && !server.has_online_candidate() {
            // Wait for a full sync in progress; the source still serves writes.
            let is_any_syncing = server.attached_candidates().next().is_some();
            if !is_any_syncing {
                abort(&mut MigrationContext::of(server), number, NO_REPLICA);
            }
            continue;
        }
        if let Some(import) = server.slot_moves.imports.get_mut(&number) {
            import.loaded = None;
            import.about.state = MoveState::AwaitingPause;
        }
        send(&mut MigrationContext::of(server), number, b"REQUEST-PAUSE");
    }
}

/// Requests ownership of slots whose keys have all arrived and are as durable as the writes that the source
/// acknowledged: on disk with `appendfsync always`, and on the replicas that are in sync. Aborts the import if this
/// master is failing over, or cannot ask within twice `LAG_US_MAX`.
pub(crate) fn ask_when_safe(server: &mut Server) {
    let waiting = server.slot_moves.imports.iter().filter(|(_, import)| import.about.state == MoveState::AwaitingPause);
    let waiting: Vec<u64> = waiting.map(|(number, _)| *number).collect();
    for number in waiting {
        let Some(import) = server.slot_moves.imports.get(&number) else { continue };
        let Some((completed_at, epoch, offset)) = import.complete else { continue };
        // These are the conditions on which a client would get the reply to a write of `epoch`: the AOF no longer holds
        // it back for an fsync, and the in-sync replicas have the write.
        let is_on_disk = server.persistence.aof.is_released(epoch, server.propagation.ended_epoch());
        let is_committed = server.is_committed(epoch) && !server.is_fenced();
        let is_durable = is_replicated(server, offset, completed_at) && is_on_disk && is_committed;
        // Without steady contact with a majority of the masters, this master may have been replaced unnoticed.
        let has_majority = server.cluster.as_ref().is_some_and(|cluster| cluster.is_up_to_date(server.now));
        // Wait while an export has paused writes, because two masters that transfer slots to each other simultaneously
        // would claim them with the same epoch.
        let has_paused_export = server.slot_moves.is_handing_over();
        if export::is_failing_over(server) {
            abort(&mut MigrationContext::of(server), number, FAILED_OVER);
        } else if is_durable && has_majority && !has_paused_export {
            request_ownership(&mut MigrationContext::of(server), number);
        } else if server.now.mono.since(completed_at) >= 2 * LAG_US_MAX {
            let reason = if has_majority { TOO_SLOW } else { NO_MAJORITY };
            abort(&mut MigrationContext::of(server), number, reason);
        }
    }
}

/// Asks the source for the slots, or claims them at once from a Redis source.
fn request_ownership(cx: &mut MigrationContext<'_>, number: u64) {
    let Some(import) = cx.slot_moves.imports.get_mut(&number) else { return };
    import.about.updated = cx.now.unix().0;
    // `claim` measures the pause from `asked_at`. For a Redis source, `import_redis` has already set it with an ACK.
    import.asked_at.get_or_insert(cx.now.mono);
    if import.fetch.is_some() {
        // A Redis source grants the slots implicitly by ending its stream.
        import.about.state = MoveState::Granted;
        claim(cx, number);
    } else {
        import.about.state = MoveState::AskingForSlots;
        send(cx, number, b"REQUEST-FAILOVER");
    }
}

/// Applies and propagates the functions or index definitions that a source sends with its keys. `kind` names them in
/// the log.
fn apply_definitions(server: &mut Server, index: ClientIndex, id: CommandId, argv: &[&[u8]], kind: &str) {
    let dirty = server.keyspace.dirty;
    server.propagation.begin_unit();
    // Keys do not expire during a command from the source.
    server.keyspace.policy.on_due = OnDue::Ignore;
    let result = call::replay(server, index, id, argv, &[]);
    // This restores the expiry policy that was overridden above.
    server.update_write_restrictions();
    // A definition that this server cannot use does not prevent the import of keys.
    if let Err(error) = result {
        let error = error.to_string();
        log::unlimited_warning(&format!("Cannot import the {kind} of the source node: {}", log::user_data(&error)));
    } else if server.propagation.enabled {
        let has_changed = server.keyspace.dirty != dirty;
        deliver::propagate(&mut server.keyspace, &mut server.propagation, DbIndex(0), argv, has_changed);
    }
    server.propagation.end_unit();
}

/// Executes and propagates a write from the source. The import is aborted if the write is outside its slots, does not
/// fit into memory, or fails.
fn apply_write(server: &mut Server, index: ClientIndex, number: u64, id: CommandId, argv: &[&[u8]]) {
    let info = server.commands.entry(id).info();
    let keys = info.find_keys(argv).unwrap_or_default();
    let Some(import) = server.slot_moves.imports.get(&number) else { return };
    let db = server.clients.get_at(index).map_or(DbIndex(0), |client| client.db);
    let is_in_imported_slot = |(at, _): &(usize, _)| {
        argv.get(*at).is_some_and(|key| import.about.slots.has(server.keyspace.slot_in(db, key)))
    };
    // A script is rejected because it could access keys that it does not declare.
    if keys.is_empty() || !keys.iter().all(is_in_imported_slot) || info.flags.has(Flags::SCRIPT_RUNNER) {
        abort(&mut MigrationContext::of(server), number, "The source sent a command that does not belong to the slots");
        return;
    }
    let is_from_redis = import.fetch.is_some();
    if info.flags.has(Flags::DENYOOM) {
        let room = memory::make_room(server);
        if room == memory::Room::None && !may_overshoot(server) {
            abort(&mut MigrationContext::of(server), number, "OOM: the target has no memory for further keys");
            return;
        }
    }
    let dirty = server.keyspace.dirty;
    server.keyspace.now = server.now.unix();
    // Reset the CLIENT NO-TOUCH setting of the previous command.
    server.keyspace.no_touch = false;
    // The source decides when a key expires, and sends the result.
    server.keyspace.policy.on_due = OnDue::Ignore;
    server.propagation.begin_unit();
    // JSON writes from Redis 8 are applied by that version's rules.
    let before = std::mem::replace(&mut server.keyspace.policy.replays_redis_8_json, is_from_redis);
    let result = execute(server, index, number, id, argv);
    server.keyspace.policy.replays_redis_8_json = before;
    // This restores the expiry policy that was overridden above.
    server.update_write_restrictions();
    if server.propagation.enabled {
        let has_changed = server.keyspace.dirty != dirty && result.is_ok();
        deliver::propagate(&mut server.keyspace, &mut server.propagation, db, argv, has_changed);
    }
    server.propagation.end_unit();
    deliver::after_command(server);
    if let Err(error) = result {
        let name = String::from_utf8_lossy(argv[0]).into_owned();
        abort(&mut MigrationContext::of(server), number, &format!("The target has refused '{name}': {error}"));
    }
}

/// Whether an import may exceed the memory limit. Imported keys can be evicted only once their slots are served, so a
/// cache may exceed its limit slightly until then. Otherwise the data of a full shard would never fit into another
/// shard of the same size.
fn may_overshoot(server: &Server) -> bool {
    let can_evict_any_key = memory::eviction_policy(server).is_some_and(|policy| !policy.volatile_only);
    // The excess must be evictable later, and memory pressure must not have lowered the limit already.
    if !can_evict_any_key || server.memory.pressure.is_capped() {
        return false;
    }
    let limit = server.memory.data_limit;
    let excess_bytes = server.memory_usage().data.saturating_sub(limit);
    // The allowance is the effective value of `working-memory`.
    let excess_bytes_max = server.working_allowance().min(limit / 4);
    excess_bytes <= excess_bytes_max
}

/// Executes a command on the hidden keys of an import. Clients cannot see these keys, so there are no keyspace events.
/// Watchers and tracking clients are notified: they may have found a key missing when this shard last owned its slot.
pub(crate) fn execute(
    server: &mut Server,
    index: ClientIndex,
    number: u64,
    id: CommandId,
    argv: &[&[u8]],
) -> Result<(), CommandError> {
    // `vanished` lists the keys that the server has deleted by itself. This command's entries are dropped below, so
    // they are not propagated as deletions.
    let vanished = server.keyspace.events.vanished.len();
    let queued = server.keyspace.compression.queued_bytes();
    // Swap the hidden keys in for this command. The second exchange hides them again.
    server.keyspace.exchange_arrival(number);
    let notify_flags = std::mem::take(&mut server.keyspace.events.notify_flags);
    let result = call::replay(server, index, id, argv, &[]);
    server.keyspace.events.notify_flags = notify_flags;
    server.keyspace.exchange_arrival(number);
    // Compress inline if the command has grown a full queue, so that the import cannot outpace compression.
    compression::throttle_to_compression(&mut server.keyspace, &*server.host, queued);
    server.keyspace.events.vanished.truncate(vanished);
    result
}

/// Replays a CLUSTER SYNCSLOTS message from the replication stream or the AOF.
///
/// # Errors
/// If the message is malformed.
pub fn replay_word(cx: &mut MigrationContext<'_>, argv: &[&[u8]]) -> Result<(), CommandError> {
    match argv[2].to_ascii_uppercase().as_slice() {
        b"ESTABLISH" => {
            let proposal = Proposal::parse(argv)?;
            begin_replicated(cx, proposal);
        }
        b"FINISH" => {
            let Finish { state, name, message } = parse_finish(argv)?;
            let found = cx.slot_moves.imports.iter().find(|(_, import)| import.about.name == name);
            if let Some((&number, _)) = found {
                finish_locally(cx, number, state, &message);
            }
        }
        // A Redis 8 master reports its imports with CONF instead of ESTABLISH and FINISH.
        b"CONF" => import_redis::replay_task(cx, argv),
        _ => {}
    }
    Ok(())
}

/// Starts a replayed import. Earlier imports of any of its slots fail.
pub(crate) fn begin_replicated(cx: &mut MigrationContext<'_>, proposal: Proposal) {
    let overlapping: Vec<u64> = proposal.slots.iter().filter_map(|slot| cx.keyspace.arrival_of(slot)).collect();
    for number in overlapping {
        finish_locally(cx, number, MoveState::Failed, "Another one has begun");
    }
    begin(cx, proposal, None);
}

/// The arguments of a FINISH message.
struct Finish {
    state: MoveState,
    name: String,
    message: String,
}

/// Parses `CLUSTER SYNCSLOTS FINISH STATE state NAME name MESSAGE text`.
fn parse_finish(argv: &[&[u8]]) -> Result<Finish, CommandError> {
    let value = |word: &str| {
        let (options, _) = argv.get(3..)?.as_chunks();
        let [_, value] = options.iter().find(|[name, _]| name.eq_ignore_ascii_case(word.as_bytes()))?;
        Some(String::from_utf8_lossy(value).into_owned())
    };
    let (Some(state), Some(name)) = (value("STATE"), value("NAME")) else { return Err(CommandError::Syntax) };
    let state = match state.to_ascii_uppercase().as_str() {
        "SUCCESS" => MoveState::Success,
        "CANCELLED" => MoveState::Cancelled,
        _ => MoveState::Failed,
    };
    Ok(Finish { state, name, message: value("MESSAGE").unwrap_or_default() })
}

/// Claims the slots that the source has granted, and finishes the import. Aborts it instead if the grant is so old that
/// the source may have resumed writes, or if this master lacks steady contact with a majority of the masters.
fn claim(cx: &mut MigrationContext<'_>, number: u64) {
    // Tests set this switch with DEBUG SLOTMIGRATION.
    if cx.slot_moves.prevent_failover {
        return;
    }
    let now = cx.now;
    let Some(import) = cx.slot_moves.imports.get(&number) else { return };
    let pause_ms = cx.config.cluster_slot_migration_write_pause_timeout.clamp(1, PAUSE_MS) as u64;
    let half_pause_us = pause_ms * 1000 / 2;
    // Read the clock again, because the process may have stalled since this turn began.
    let is_too_late = import.asked_at.is_none_or(|at| cx.host.mono_us().saturating_sub(at.0) > half_pause_us);
    if is_too_late {
        abort(cx, number, "The source was held up for too long");
        return;
    }
    debug_assert!(import.complete.is_some(), "all keys arrive before their slots are claimed");
    let slots = import.about.slots.clone();
    let Some(cluster) = &mut cx.cluster else { return };
    let is_claimed = cluster.try_claim_slots(now, &slots);
    if !is_claimed {
        abort(cx, number, NO_MAJORITY);
        return;
    }
    finish(cx, number, MoveState::Success, "");
}

/// Finishes an import and propagates the outcome. Closes the connection to the source.
pub(crate) fn finish(cx: &mut MigrationContext<'_>, number: u64, state: MoveState, message: &str) {
    let Some(import) = cx.slot_moves.imports.get(&number) else { return };
    let name = import.about.name.clone();
    let client = import.client;
    let is_from_redis = import.fetch.is_some();
    let word = match state {
        MoveState::Success => "SUCCESS",
        MoveState::Cancelled => "CANCELLED",
        _ => "FAILED",
    };
    if !cx.replication.is_replica() {
        if state != MoveState::Success {
            undo_at_replicas_of_redis(cx, number);
        }
        let head: [&[u8]; 5] = [b"CLUSTER", b"SYNCSLOTS", b"FINISH", b"STATE", word.as_bytes()];
        propagate_syncslots(
            cx.propagation,
            &[&head[..], &[b"NAME", name.as_bytes(), b"MESSAGE", message.as_bytes()]].concat(),
        );
    }
    finish_locally(cx, number, state, message);
    // `finish_locally` has closed the links to a Redis source already.
    if !is_from_redis && let Some(client) = client {
        cx.clients.close(cx.actions, client, DISCARD_OUTPUT);
    }
}

/// Deletes the keys of a failed import on Redis replicas, which store them as ordinary keys and have no other way to
/// learn of the failure.
fn undo_at_replicas_of_redis(cx: &mut MigrationContext<'_>, number: u64) {
    // Valkey announces a version, and Redis does not.
    let is_redis = |replica: &Replica| !replica.capa_russet && replica.version.is_none();
    let has_redis_replica = cx.replication.replicas.iter().any(|(_, replica)| is_redis(replica));
    if !has_redis_replica || !cx.propagation.enabled {
        return;
    }
    let Some(import) = cx.slot_moves.imports.get(&number) else { return };
    for slot in import.about.slots.iter() {
        for db in (0..cx.keyspace.databases()).map(|db| DbIndex(db as u16)) {
            // For a slot that is being imported, this lists the hidden keys.
            let keys = cx.keyspace.keys_in_slot(db, slot, usize::MAX);
            for keys in keys.chunks(UNDONE_KEYS) {
                let words: Vec<&[u8]> =
                    [b"UNLINK".as_slice()].into_iter().chain(keys.iter().map(Vec::as_slice)).collect();
                cx.propagation.command(db, &words);
            }
        }
    }
}

/// Finishes an import locally: its keys become visible on success, and are dropped otherwise.
pub(crate) fn finish_locally(cx: &mut MigrationContext<'_>, number: u64, state: MoveState, message: &str) {
    let Some(import) = cx.slot_moves.imports.remove(&number) else { return };
    if state == MoveState::Success {
        cx.keyspace.take_arrival(number);
    } else {
        cx.keyspace.drop_arrival(number);
    }
    if let Some(fetch) = &import.fetch
        && let Some(client) = import.client
    {
        let failure = if state == MoveState::Success { None } else { Some(message) };
        import_redis::close_links(cx.clients, cx.actions, fetch, client, failure);
    }
    pause_probe::cancel(cx, number);
    export::note_end(cx, import.about, state, message);
}

pub(crate) fn abort(cx: &mut MigrationContext<'_>, number: u64, message: &str) {
    finish(cx, number, MoveState::Failed, message);
}

/// Aborts all imports into this master. Replayed imports, which have no client, are kept.
pub(crate) fn abort_all(cx: &mut MigrationContext<'_>, message: &str) {
    let own = cx.slot_moves.imports.iter().filter(|(_, import)| import.client.is_some());
    let numbers: Vec<u64> = own.map(|(number, _)| *number).collect();
    for number in numbers {
        abort(cx, number, message);
    }
}

/// Handles the disconnection of a client, which may be a source or a pulling target.
pub fn client_gone(server: &mut Server, client: ClientId) {
    if let Some(number) = export_redis::client_gone(&mut server.slot_moves, client) {
        export::abort(server, number, export::LOST_TARGET);
    }
    let found = server.slot_moves.imports.iter_mut().find(|(_, import)| import.client == Some(client));
    if let Some((&number, import)) = found {
        // The connection is closed already, so `abort` must not close it again.
        import.client = None;
        abort(&mut MigrationContext::of(server), number, LOST_SOURCE);
    }
}

/// The imports in progress, for the header of a snapshot that is followed by the command stream. Each entry holds an
/// import's name and its slot ranges.
pub(crate) fn arrivals(server: &Server) -> Vec<(String, Vec<std::ops::RangeInclusive<usize>>)> {
    let all = server.slot_moves.imports.values().map(|import| &import.about);
    all.map(|about| (about.name.clone(), about.slots.ranges())).collect()
}

/// Like `arrivals`, but as ESTABLISH commands, for a file in command format. If databases are pinned, the result starts
/// with their annotation, even without imports, because the slots of the file's keys depend on it.
pub(crate) fn arrivals_as_commands(server: &Server) -> Vec<u8> {
    let pinned = server.keyspace.pinned_databases();
    let mut bytes = if pinned.is_empty() { Vec::new() } else { crate::persistence::pinned::annotation(pinned) };
    for about in server.slot_moves.imports.values().map(|import| &import.about) {
        let words = establish_command(about);
        write_request(&mut bytes, &words.iter().map(Vec::as_slice).collect::<Vec<_>>());
    }
    bytes
}

/// The ESTABLISH command that starts a migration.
pub(super) fn establish_command(about: &SlotMigration) -> Vec<Vec<u8>> {
    let source = about.source.to_string();
    let name = about.name.clone();
    let mut words: Vec<Vec<u8>> = [b"CLUSTER".as_slice(), b"SYNCSLOTS", b"ESTABLISH", b"SOURCE"].map(Vec::from).into();
    words.extend([source.into_bytes(), b"NAME".to_vec(), name.into_bytes()]);
    words.extend(export::ranges_as_words(&about.slots));
    words
}

/// Propagates ESTABLISH to the AOF and the replicas for an import that started without that command.
pub(crate) fn propagate_establish(slot_moves: &SlotMigrations, propagation: &mut Propagation, number: u64) {
    let Some(words) = slot_moves.imports.get(&number).map(|import| establish_command(&import.about)) else { return };
    propagate_syncslots(propagation, &words.iter().map(Vec::as_slice).collect::<Vec<_>>());
}

/// Restores an import that was in progress on the server that wrote the snapshot being loaded.
pub(crate) fn begin_loaded(cx: &mut MigrationContext<'_>, name: &[u8], ranges: &[(u64, u64)]) {
    let slots = ranges.iter().flat_map(|(first, last)| (*first..=*last).map_while(Slot::new)).collect();
    let name = String::from_utf8_lossy(name).into_owned();
    // A snapshot does not record the source.
    begin_replicated(cx, Proposal { source: NodeId::ZERO, name, slots });
}

/// Discards this replica's replayed imports and their hidden keys, before a full sync replaces its dataset or when it
/// leaves its shard.
pub(crate) fn forget_replicated(cx: &mut MigrationContext<'_>) {
    let replicated = cx.slot_moves.imports.iter().filter(|(_, import)| import.client.is_none());
    for number in replicated.map(|(number, _)| *number).collect::<Vec<_>>() {
        finish_locally(cx, number, MoveState::Failed, "Another snapshot of the master has come");
    }
}

/// Resolves inherited imports after this server becomes a master or loads its files. An import succeeds if the former
/// master had claimed the slots, and is aborted otherwise.
pub(crate) fn settle_imports(cx: &mut MigrationContext<'_>) {
    if cx.replication.is_replica() {
        return;
    }
    let replicated = cx.slot_moves.imports.iter().filter(|(_, import)| import.client.is_none());
    for number in replicated.map(|(number, _)| *number).collect::<Vec<_>>() {
        let Some(slots) = cx.slot_moves.imports.get(&number).map(|import| import.about.slots.clone()) else {
            return;
        };
        if export::owns_all(cx.cluster.as_deref(), &slots) {
            finish(cx, number, MoveState::Success, "");
        } else {
            abort(cx, number, FAILED_OVER);
        }
    }
}

/// After a change of slot ownership, aborts the imports whose source no longer owns the slots.
pub(crate) fn follow_owners(cx: &mut MigrationContext<'_>) {
    if cx.replication.is_replica() {
        return;
    }
    let Some(cluster) = &cx.cluster else { return };
    let nodes = cluster.nodes();
    let has_lost_source = |import: &Import| {
        let source = nodes.find(&import.about.source);
        source.is_none() || import.about.slots.iter().any(|slot| nodes.owner(slot) != source)
    };
    let obsolete =
        cx.slot_moves.imports.iter().filter(|(_, import)| import.client.is_some() && has_lost_source(import));
    for number in obsolete.map(|(number, _)| *number).collect::<Vec<_>>() {
        abort(cx, number, "Slots are no longer owned by source node");
    }
}

/// Periodic work: aborts imports whose source is gone or silent, and sends heartbeats. Also merges the field expiry
/// times of completed imports into their databases' indexes, for one time slice.
pub(crate) fn cron(server: &mut Server) {
    follow_owners(&mut MigrationContext::of(server));
    let now = server.now.mono;
    let silence_max = server.config.repl_timeout.max(1) as u64 * SECOND_US;
    let numbers: Vec<u64> = server.slot_moves.imports.keys().copied().collect();
    for number in numbers {
        let Some(import) = server.slot_moves.imports.get(&number) else { continue };
        // A replayed import has no connection to the source; the master decides its outcome.
        if import.client.is_none() {
            continue;
        }
        // A Redis source has a pseudo-client without a socket, so CLIENT KILL is detected here, not by `client_gone`.
        if import.fetch.is_some() && export::is_killed(server, import.client) {
            abort(&mut MigrationContext::of(server), number, LOST_SOURCE);
        } else if now.since(import.heard_at) >= silence_max {
            abort(&mut MigrationContext::of(server), number, export::SILENT);
        } else if now.since(import.told_at) >= SECOND_US {
            send(&mut MigrationContext::of(server), number, b"ACK");
        }
    }
    let until = server.host.mono_us() + time_share::slice_us(server, MERGE_US);
    loop {
        let has_more = server.keyspace.merge_expiries();
        if !has_more || server.host.mono_us() >= until {
            break;
        }
    }
}
