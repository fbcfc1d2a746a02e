//! The time budgets of sliced work. Each job has a slice that suits a turn of short commands. When slow commands make a
//! turn longer, all slices grow by the same factor, so that each job keeps its share of the time.
//!
//! Only the time of commands counts. Slices therefore never lengthen each other.

use crate::server::Server;
use crate::server::overload::Overload;

/// Microseconds of requests in an ordinary turn, for all clients together.
pub const TURN_US: u64 = 500;
/// Limits a slice of 500 us to 25 ms, the longest that Redis spends on background work at a time.
const STRETCH_MAX: u64 = 50;

/// The microseconds by which commands have exceeded their budget.
#[derive(Debug, Default)]
pub(crate) struct Overrun {
    /// The overrun from which the current slices are computed.
    current_us: u64,
    next_us: u64,
}

/// The factor for every per-turn limit of time, bytes or steps. It is 1 among short commands.
#[inline]
pub fn stretch(server: &Server) -> u64 {
    (1 + overrun_us(server) / TURN_US).min(STRETCH_MAX)
}

/// The slice of a job that gets `base_us` in an ordinary turn.
#[inline]
pub fn slice_us(server: &Server, base_us: u64) -> u64 {
    base_us * stretch(server)
}

/// Like `slice_us`, for the rest of a command. Redis would complete it at once, so it outweighs the slow commands.
pub(crate) fn command_slice_us(server: &Server, base_us: u64) -> u64 {
    const WEIGHT: u64 = 4;
    base_us + overrun_us(server) / TURN_US * TURN_US * WEIGHT
}

/// Notes that commands have run until `end_us` although their budget ended at `deadline_us`.
#[inline]
pub fn note_commands(overload: &mut Overload, end_us: u64, deadline_us: u64) {
    overload.detector.overrun.next_us += end_us.saturating_sub(deadline_us);
}

/// Sizes the slices by the commands since the last call. Called once a turn, after its requests.
#[inline]
pub fn begin_slices(overload: &mut Overload) {
    let overrun = &mut overload.detector.overrun;
    overrun.current_us = std::mem::take(&mut overrun.next_us);
}

#[inline]
fn overrun_us(server: &Server) -> u64 {
    server.overload.detector.overrun.current_us
}
