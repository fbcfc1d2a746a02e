//! Finds the earliest time at which a Redis 8 source can have paused writes, and keeps it in `Import::asked_at`.
//!
//! The target may claim the slots only shortly after that time, because the source resumes writes after a timeout. The
//! source may pause at any ACK, and STREAM-EOF does not report at which. Only the first ACK is a safe bound, but under
//! load the target may need much longer to catch up.
//!
//! A *probe* therefore sends CLUSTER MIGRATION STATUS to the source, on a link of its own. If the source is still
//! streaming, its pause begins after the start of the probe, however long the reply was delayed. A probe that fails
//! leaves the bound unchanged.

use crate::resp::client::{BrokenReply, Reply, write_request};
use crate::state::Action;
use crate::state::slot_migration::{PauseProbe, SlotMigrations};

use super::{MigrationContext, export, import_redis};

/// The time from the first ACK to the first probe, and between the starts of two probes.
const INTERVAL_US: u64 = 250_000;
/// An unanswered probe is replaced after this time.
const TIMEOUT_US: u64 = 2_000_000;
/// A probe with longer replies fails. The status lists the slot ranges, which take at most about 100 KB.
const INPUT_BYTES_MAX: usize = 1 << 20;
/// The states in which Redis sends the writes to the slots, and has not paused them.
const STREAMING_STATES: [&[u8]; 2] = [b"send-bulk-and-stream", b"send-stream"];

/// Starts a probe if the import `number` is waiting for STREAM-EOF and a probe is due.
pub(super) fn start_if_due(cx: &mut MigrationContext<'_>, number: u64) {
    let now = cx.now.mono;
    let Some(import) = cx.slot_moves.imports.get(&number) else { return };
    let Some(fetch) = &import.fetch else { return };
    let Some(asked_at) = import.asked_at else { return };
    let due_at = match cx.slot_moves.pause_probes.get(&number) {
        None => asked_at.plus_us(INTERVAL_US),
        Some(probe) if probe.link.is_some() => probe.started_at.plus_us(TIMEOUT_US),
        Some(probe) => probe.started_at.plus_us(INTERVAL_US),
    };
    let has_stream_ended = import.complete.is_some();
    if has_stream_ended || now < due_at {
        return;
    }
    let source = fetch.from;
    cancel(cx, number);
    let link = export::connect(cx, source);
    cx.slot_moves.pause_probes.insert(number, PauseProbe { link, started_at: now, input: Vec::new() });
}

/// Removes the probe of the import `number`, and closes its link.
pub(super) fn cancel(cx: &mut MigrationContext<'_>, number: u64) {
    let Some(probe) = cx.slot_moves.pause_probes.remove(&number) else { return };
    if let Some(link) = probe.link {
        export::close(cx.actions, link);
    }
}

/// Authenticates a probe's link, and requests the status of the migration.
pub(super) fn link_opened(cx: &mut MigrationContext<'_>, link: u64) {
    let Some((number, _)) = find(cx.slot_moves, link) else { return };
    let Some(import) = cx.slot_moves.imports.get(&number) else { return };
    let Some(fetch) = &import.fetch else { return };
    let Some(cluster) = &cx.cluster else { return };
    let mut bytes = import_redis::auth_request(cluster, fetch.from);
    write_request(&mut bytes, &[b"CLUSTER", b"MIGRATION", b"STATUS", b"ID", import.about.name.as_bytes()]);
    cx.actions.push(Action::Send { link: export::link(link), bytes });
}

/// Reads a probe's replies. Once they are complete, closes the link and advances the bound if they allow it.
pub(super) fn link_received(cx: &mut MigrationContext<'_>, link: u64, bytes: &[u8]) {
    let Some((number, probe)) = find(cx.slot_moves, link) else { return };
    probe.input.extend_from_slice(bytes);
    let is_source_streaming = match parse_status(&probe.input) {
        Ok(Some(status)) => is_streaming(&status),
        Ok(None) if probe.input.len() <= INPUT_BYTES_MAX => return,
        Ok(None) | Err(BrokenReply) => false,
    };
    let started_at = probe.started_at;
    probe.link = None;
    export::close(cx.actions, link);
    if is_source_streaming && let Some(import) = cx.slot_moves.imports.get_mut(&number) {
        import.asked_at = Some(started_at);
    }
}

/// Handles a probe's link that has closed or failed to connect.
pub(super) fn link_closed(slot_moves: &mut SlotMigrations, link: u64) {
    if let Some((_, probe)) = find(slot_moves, link) {
        probe.link = None;
    }
}

/// The number of the import whose probe uses this link, and the probe.
fn find(slot_moves: &mut SlotMigrations, link: u64) -> Option<(u64, &mut PauseProbe)> {
    let (&number, probe) = slot_moves.pause_probes.iter_mut().find(|(_, probe)| probe.link == Some(link))?;
    Some((number, probe))
}

/// Parses the reply that follows the reply to AUTH. Returns None if it is incomplete.
fn parse_status(input: &[u8]) -> Result<Option<Reply>, BrokenReply> {
    let Some((_, auth_bytes)) = Reply::parse(input)? else { return Ok(None) };
    let Some((status, _)) = Reply::parse(&input[auth_bytes..])? else { return Ok(None) };
    Ok(Some(status))
}

/// Whether a reply to CLUSTER MIGRATION STATUS shows a task that has not paused writes yet.
fn is_streaming(status: &Reply) -> bool {
    let Reply::Array(tasks) = status else { return false };
    let [Reply::Array(fields)] = tasks.as_slice() else { return false };
    let (pairs, _) = fields.as_chunks();
    let Some([_, state]) = pairs.iter().find(|[name, _]| name.text() == Some(b"state")) else { return false };
    state.text().is_some_and(|state| STREAMING_STATES.contains(&state))
}
