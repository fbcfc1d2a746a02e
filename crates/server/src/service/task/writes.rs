//! Writes made by tasks. They run outside any command, so they perform the admission checks (gates) and deliver their
//! effects themselves.

use crate::dispatch::{deliver, gates};
use crate::keyspace::OnDue;
use crate::keyspace::indexes::INDEXED_DB;
use crate::resp::CommandError;
use crate::state::Server;
use crate::state::search::Step;

/// Microseconds after which a postponed write is tried again.
pub(crate) const RETRY_US: u64 = 10_000;
/// The estimated nanoseconds to delete a key and propagate the deletion, excluding index maintenance.
pub(crate) const DELETE_NS: usize = 1000;

/// Would the gates of a master postpone a write?
pub(crate) fn must_postpone(server: &Server) -> bool {
    server.keyspace.policy.on_due == OnDue::Ignore
        || server.may_delete_nothing()
        || server.slot_moves.is_handing_over()
        || server.lacks_lease()
}

/// Like `must_postpone`, for deleting keys. Deletions also wait while MIGRATE is sending keys, or while writers are
/// delayed because a backlog retains too much memory.
pub(crate) fn must_postpone_deletions(server: &Server) -> bool {
    must_postpone(server) || server.migrations.in_flight.has_any() || server.memory.delays_writers()
}

/// The `Step` that a task returns when its write is postponed.
pub(crate) fn wait(server: &Server) -> Step<()> {
    Step::Wait(server.now.mono.plus_us(RETRY_US))
}

/// Fails if the server refuses writes.
pub(crate) fn check(server: &Server) -> Result<(), CommandError> {
    gates::disk_refusal(server).or_else(|| gates::not_writable(server)).map_or(Ok(()), Err)
}

/// Runs `write` on a master, unless the server refuses writes.
pub(crate) fn run<T, E: From<CommandError>>(
    server: &mut Server,
    write: impl FnOnce(&mut Server) -> Result<T, E>,
) -> Result<T, E> {
    check(server)?;
    let dirty = server.keyspace.dirty;
    server.propagation.begin_unit();
    let result = write(server);
    let has_changed = server.keyspace.dirty != dirty;
    deliver::propagate(&mut server.keyspace, &mut server.propagation, INDEXED_DB, &[], has_changed);
    server.propagation.end_unit();
    deliver::after_command(server);
    result
}
