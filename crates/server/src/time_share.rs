//! Time budgets for work that runs in slices. Each job has a base slice that suits a turn of short commands. When slow
//! commands make a turn longer, all slices grow by the same factor, so that each job keeps its share of the time.
//!
//! Only time spent in commands determines that factor, so slices never lengthen each other.

use crate::state::Server;

/// The time budget for requests in an ordinary turn, in microseconds, for all clients together.
pub const TURN_US: u64 = 500;
/// The maximum factor by which slices grow. It limits a slice of 500 us to 25 ms, the longest that Redis spends on
/// background work at a time.
const STRETCH_MAX: u64 = 50;

/// The microseconds by which commands have exceeded their budget.
#[derive(Debug, Default)]
pub struct Overrun {
    /// The overrun from which the current slices are computed.
    current_us: u64,
    next_us: u64,
}

/// The factor that scales every per-turn limit on time, bytes or steps. It is 1 while commands are short.
#[inline]
pub fn stretch(server: &Server) -> u64 {
    (1 + overrun_us(server) / TURN_US).min(STRETCH_MAX)
}

/// The slice of a job that gets `base_us` in an ordinary turn.
#[inline]
pub fn slice_us(server: &Server, base_us: u64) -> u64 {
    base_us * stretch(server)
}

/// Like `slice_us`, for work that completes a command. Redis would finish such work at once, so it gets more time than
/// the slow commands that stretch the turn.
pub(crate) fn command_slice_us(server: &Server, base_us: u64) -> u64 {
    const WEIGHT: u64 = 4;
    base_us + overrun_us(server) / TURN_US * TURN_US * WEIGHT
}

/// Records that commands have run until `end_us`, although their budget ended at `deadline_us`.
#[inline]
pub fn note_commands(overrun: &mut Overrun, end_us: u64, deadline_us: u64) {
    overrun.next_us += end_us.saturating_sub(deadline_us);
}

/// Recomputes the slice lengths from the time that commands took since the last call. Called once per turn, after its
/// requests.
#[inline]
pub fn begin_slices(overrun: &mut Overrun) {
    overrun.current_us = std::mem::take(&mut overrun.next_us);
}

#[inline]
fn overrun_us(server: &Server) -> u64 {
    server.overrun.current_us
}
