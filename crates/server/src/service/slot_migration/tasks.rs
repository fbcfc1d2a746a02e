//! The tasks of CLUSTER MIGRATION IMPORT: the target requests a migration from the source, and retries if it fails.
//! redis-cli waits until a task is completed or cancelled, so each ends in one of these states. The migration itself is
//! `import`.
//!
//! A task is in `pulls` until the source starts the migration, then in `imports`, and finally in `ended`. With a
//! Redis 8 source it starts in `imports`. `cron` restarts a failed task, or cancels it if it should not be retried.
//!
//! A *pull* is the request of one attempt: a link on which this node sends CLUSTER MIGRATESLOTS to the source. `about`
//! is a migration's reported status, whose `retries` is set only for tasks.

use crate::base::LinkEnd;
use crate::cluster::{Node, NodeId, NodeKey, SlotSet};
use crate::replication::master_link::write_request;
use crate::resp::CommandError;
use crate::service::slot_migration::MigrationContext;
use crate::state::slot_migration::Pull;
use crate::state::{Action, MoveState, Server, SlotMigration, peer};

use super::{export, import, import_redis, leftovers};

const SECOND_US: u64 = 1_000_000;
/// Maximum number of retries of a task. The delay is one second after the first failure, and doubles after each retry.
const RETRIES_MAX: u32 = 6;
const NO_ADDRESS: &str = "The address of the source is not known";
const CANCELLED_AT_SOURCE: &str = "The task was cancelled at its source";

/// Asks the owner of these slots to migrate them to this node (CLUSTER MIGRATION IMPORT). Returns the task name.
pub fn pull(server: &mut Server, slots: SlotSet, from: NodeKey) -> String {
    let Some(cluster) = &server.cluster else { return String::new() };
    let nodes = cluster.nodes();
    let myself = nodes.myself().id;
    let source = nodes.get(from).map_or(NodeId::ZERO, |node| node.id);
    let is_import = true;
    let about = SlotMigration {
        retries: Some(0),
        ..export::describe(&mut server.rng, server.now, is_import, slots, source, myself)
    };
    let name = about.name.clone();
    ask_source(server, about, from);
    name
}

/// Starts one attempt of a task, in the protocol that the source supports.
fn ask_source(server: &mut Server, about: SlotMigration, from: NodeKey) {
    let source = server.cluster.as_ref().and_then(|cluster| cluster.nodes().get(from));
    if source.is_some_and(Node::is_redis_8) {
        ask_redis_source(server, about, from);
        return;
    }
    let cx = &mut MigrationContext::of(server);
    let Some(number) = export::connect(cx, from) else {
        export::note_end(cx, about, MoveState::Failed, NO_ADDRESS);
        return;
    };
    let pull = Pull { about, replies_due: 0, line: Vec::new(), begun_at: cx.now.mono };
    cx.slot_moves.pulls.insert(number, pull);
}

/// Starts an attempt with a Redis 8 source. This node drives that protocol, so the import begins at once.
fn ask_redis_source(server: &mut Server, about: SlotMigration, from: NodeKey) {
    leftovers::end_leftovers_in(server, &about.slots);
    // Handle earlier flushes now, so that they do not abort the new import.
    export::follow_flushes(server);
    let cx = &mut MigrationContext::of(server);
    let has_begun = import_redis::begin(cx, from, &about.name, about.slots.clone());
    if !has_begun {
        export::note_end(cx, about, MoveState::Failed, NO_ADDRESS);
        return;
    }
    // The import has a new status of its own. `retries` marks it as a task, so that `cron` retries it after a failure.
    if let Some(import) = cx.slot_moves.imports.values_mut().find(|import| import.about.is_named(&about.name)) {
        import.about.retries = about.retries;
    }
}

/// Sends CLUSTER MIGRATESLOTS on a task's new link. Any other link is passed to `import_redis`.
pub(crate) fn pull_opened(cx: &mut MigrationContext<'_>, number: u64) {
    let Some(pull) = cx.slot_moves.pulls.get(&number) else {
        import_redis::link_opened(cx, number);
        return;
    };
    let mut words = vec![b"CLUSTER".to_vec(), b"MIGRATESLOTS".to_vec()];
    words.extend(export::ranges_as_words(&pull.about.slots));
    words.extend([b"NODE".to_vec(), pull.about.target.to_string().into_bytes()]);
    let words: Vec<&[u8]> = words.iter().map(Vec::as_slice).collect();
    // Valkey nodes reject the task name, and give the migration a name of their own.
    let task = pull.about.name.clone();
    let naming: [&[u8]; 5] = [b"CLUSTER", b"SYNCSLOTS", b"CONF", b"TASK-ID", task.as_bytes()];
    // Without a login of its own, the link authenticates with `masterauth`.
    let login = None;
    let greeting_replies = export::greet(cx.actions, cx.config, number, login, &[&naming]);
    let mut bytes = Vec::new();
    write_request(&mut bytes, &words);
    cx.actions.push(Action::Send { link: export::link(number), bytes });
    if let Some(pull) = cx.slot_moves.pulls.get_mut(&number) {
        pull.replies_due = greeting_replies + 1;
        pull.about.state = MoveState::AwaitingAnswer;
    }
}

/// Reads the source's replies to a pull, and fails the attempt on an error. Any other link is passed to `import_redis`.
/// After successful replies the pull remains, until the source's ESTABLISH starts the import.
pub(crate) fn pull_received(cx: &mut MigrationContext<'_>, number: u64, bytes: &[u8]) {
    let Some(pull) = cx.slot_moves.pulls.get_mut(&number) else {
        import_redis::link_received(cx, number, bytes);
        return;
    };
    pull.line.extend_from_slice(bytes);
    // The second-to-last reply answers TASK-ID, which Valkey rejects.
    let may_fail = |_: &str, replies_due| replies_due == 2;
    if let Err(text) = peer::take_statuses(&mut pull.line, &mut pull.replies_due, may_fail) {
        end_pull(cx, number, MoveState::Failed, &text);
    }
}

/// Fails the attempt whose link has closed. Any other link is passed to `import_redis`.
pub(crate) fn pull_closed(cx: &mut MigrationContext<'_>, number: u64, end: LinkEnd) {
    if !cx.slot_moves.pulls.contains_key(&number) {
        import_redis::link_closed(cx, number, end);
        return;
    }
    let text = if end == LinkEnd::Refused { "Connection refused" } else { "Connection lost to source" };
    end_pull(cx, number, MoveState::Failed, text);
}

/// Closes a pull's link, and records the outcome of the attempt.
fn end_pull(cx: &mut MigrationContext<'_>, number: u64, state: MoveState, message: &str) {
    if let Some(pull) = cx.slot_moves.pulls.remove(&number) {
        export::close(cx.actions, number);
        export::note_end(cx, pull.about, state, message);
    }
}

/// CLUSTER MIGRATION CANCEL: cancels all imports, or the one named, except those whose slots are already granted.
/// Returns the number cancelled.
pub fn cancel(cx: &mut MigrationContext<'_>, name: Option<&str>) -> usize {
    let should_cancel =
        |about: &SlotMigration| name.is_none_or(|name| about.is_named(name)) && about.state != MoveState::Granted;
    // A replica's imports have no client. Only its master may end them, or the replica would lack the keys.
    let own_imports = cx.slot_moves.imports.iter().filter(|(_, import)| import.client.is_some());
    let imports = own_imports.filter(|(_, import)| should_cancel(&import.about));
    let imports: Vec<u64> = imports.map(|(number, _)| *number).collect();
    let pulls = cx.slot_moves.pulls.iter().filter(|(_, pull)| should_cancel(&pull.about));
    let pulls: Vec<u64> = pulls.map(|(number, _)| *number).collect();
    for number in &imports {
        import::finish(cx, *number, MoveState::Cancelled, "");
    }
    for number in &pulls {
        end_pull(cx, *number, MoveState::Cancelled, "");
    }
    let mut count = imports.len() + pulls.len();
    // Failed tasks are cancelled too, because `cron` would otherwise retry them.
    for about in cx.slot_moves.ended.iter_mut().filter(|about| about.is_failed_task() && should_cancel(about)) {
        about.state = MoveState::Cancelled;
        count += 1;
    }
    count
}

/// Runs on the source when a target requests the migration `task`, and verifies that it has not been cancelled.
///
/// # Errors
/// If a user has already cancelled the task on this node, explicitly or by a flush.
pub fn check_not_called_off(server: &Server, task: NodeId) -> Result<(), CommandError> {
    let name = task.to_string();
    let is_called_off = |about: &SlotMigration| about.state == MoveState::Cancelled || about.message == export::FLUSHED;
    if server.slot_moves.ended.iter().any(|about| about.is_named(&name) && is_called_off(about)) {
        return Err(CommandError::err(CANCELLED_AT_SOURCE));
    }
    Ok(())
}

/// Times out requests to unresponsive sources, and retries or cancels at most one failed task.
pub(crate) fn cron(server: &mut Server) {
    let now = server.now.mono;
    let silence_max = server.config.repl_timeout.max(1) as u64 * SECOND_US;
    let late = server.slot_moves.pulls.iter().filter(|(_, pull)| now.since(pull.begun_at) >= silence_max);
    for number in late.map(|(number, _)| *number).collect::<Vec<_>>() {
        end_pull(&mut MigrationContext::of(server), number, MoveState::Failed, export::SILENT);
    }
    let is_due = |about: &SlotMigration| {
        let Some(retries) = about.retries else { return false };
        let delay_us = SECOND_US << retries;
        about.is_failed_task() && now.since(about.ended_at) >= delay_us
    };
    if let Some(at) = server.slot_moves.ended.iter().position(is_due) {
        let may_begin = import::check_can_begin(server).is_ok();
        if let Some((about, source)) = next_attempt(&mut MigrationContext::of(server), at, may_begin) {
            ask_source(server, about, source);
        }
    }
}

/// Removes the failed task at index `at` of `ended`, and returns the status for its retry with the source node. A task
/// that should not be retried stays in `ended`, as cancelled. `may_begin` is whether this node can start a migration.
fn next_attempt(cx: &mut MigrationContext<'_>, at: usize, may_begin: bool) -> Option<(SlotMigration, NodeKey)> {
    let nodes = cx.cluster.as_ref()?.nodes();
    let moves = &*cx.slot_moves;
    let failed = &moves.ended[at];
    let running =
        moves.imports.values().map(|import| &import.about).chain(moves.pulls.values().map(|pull| &pull.about));
    // `ended` is sorted newest first, so the entries before `at` ended later than the failed task.
    let mut later = running.chain(moves.ended.range(..at).filter(|about| about.retries.is_some()));
    // Removing the other migration's slots changes the set only if the two overlap.
    let shares_slots = |other: &SlotMigration| failed.slots.without(&other.slots) != failed.slots;
    let is_replaced = later.any(shares_slots);
    let is_called_off = failed.message == export::FLUSHED || failed.message.contains(CANCELLED_AT_SOURCE);
    let has_retries_left = failed.retries.is_none_or(|retries| retries < RETRIES_MAX);
    let is_wanted = may_begin && !is_replaced && !is_called_off && has_retries_left;
    let owns_all_slots = |source: NodeKey| failed.slots.iter().all(|slot| nodes.owner(slot) == Some(source));
    let source = match nodes.find(&failed.source) {
        Some(source) if is_wanted && owns_all_slots(source) => source,
        _ => {
            cx.slot_moves.ended[at].state = MoveState::Cancelled;
            return None;
        }
    };
    let failed = cx.slot_moves.ended.remove(at)?;
    let is_import = true;
    let mut about = export::describe(cx.rng, cx.now, is_import, failed.slots, failed.source, failed.target);
    // The retry keeps the task's name. Once the source has started an attempt, that is in `task`, and `name` is the
    // source's name for the migration.
    about.name = if failed.task.is_empty() { failed.name } else { failed.task };
    about.retries = failed.retries.map(|retries| retries + 1);
    Some((about, source))
}
