//! Makes writers pay for defragmentation near the process's limit.
//!
//! Evicted keys leave gaps in pages, which values of another size cannot use. A pass of defragmentation closes the gaps,
//! but frees most pages only at its end. A *paid* pass therefore begins while there is still *room* below the margin,
//! and releases that room in proportion to its progress. While the process has grown by more, the pass is *behind*: it
//! runs without rests, and writers wait.
//!
//! Deliberately absent: measuring (`service::memory`), moving (`dispatch::defrag`), and waiting
//! (`dispatch::backpressure`, `service::load`, and `service::replication::replica` for the master's stream).

use super::Server;

/// A pass has a gain if it frees `1 / GAIN_DIVISOR` of the fewest gaps that begin one.
const GAIN_DIVISOR: usize = 4;

#[derive(Debug, Default)]
pub(crate) struct PaidDefrag {
    pass: Option<Pass>,
    /// The gaps that a pass has failed to close, because their pages hold unmovable allocations.
    stuck_gap_bytes: usize,
    /// `Pages::occupied_bytes` at the last reading.
    occupied_bytes: usize,
}

/// A reading of the process's memory.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Pages {
    /// The resident memory that a purge would leave.
    pub(crate) occupied_bytes: usize,
    /// The part of `occupied_bytes` that is free within partly used pages.
    pub(crate) gap_bytes: usize,
    /// The size at which the room ends, and the margin begins.
    pub(crate) occupied_bytes_max: usize,
    /// Fewer gaps are not worth a pass.
    pub(crate) gap_bytes_min: usize,
}

#[derive(Clone, Copy, Debug)]
struct Pass {
    /// The reading that began the pass.
    start: Pages,
    /// The keys that earlier passes have visited.
    visited_before: u64,
}

impl PaidDefrag {
    #[inline]
    pub(crate) fn is_running(&self) -> bool {
        self.pass.is_some()
    }

    /// Records a reading. Returns whether a pass should begin, which is once the gaps exceed the remaining room.
    pub(crate) fn handle_reading(&mut self, pages: Pages) -> bool {
        self.occupied_bytes = pages.occupied_bytes;
        self.stuck_gap_bytes = self.stuck_gap_bytes.min(pages.gap_bytes);
        let new_gap_bytes = pages.gap_bytes - self.stuck_gap_bytes;
        !self.is_running() && new_gap_bytes >= pages.room_bytes().max(pages.gap_bytes_min)
    }

    /// Begins a pass. `visited_count` is the number of keys that defragmentation has ever visited.
    pub(crate) fn begin_pass(&mut self, start: Pages, visited_count: u64) {
        self.pass = Some(Pass { start, visited_before: visited_count });
    }

    /// Ends the pass, if one is running. If it has gained nothing, only new gaps begin another.
    pub(crate) fn end_pass(&mut self, freed_bytes: usize) {
        let Some(Pass { start, .. }) = self.pass.take() else { return };
        let is_stuck = freed_bytes < start.gap_bytes_min / GAIN_DIVISOR;
        // The next reading lowers the maximum to the gaps that exist.
        self.stuck_gap_bytes = if is_stuck { usize::MAX } else { 0 };
    }

    /// Has the process grown by more than the pass has released?
    fn is_behind(&self, visited_count: u64, key_count: usize) -> bool {
        let Some(Pass { start, visited_before }) = self.pass else { return false };
        let progress = visited_count.saturating_sub(visited_before) as f64 / key_count.max(1) as f64;
        let released_bytes = (start.room_bytes() as f64 * progress.min(1.0)) as usize;
        let allowed_bytes = start.occupied_bytes_max.min(start.occupied_bytes + released_bytes);
        self.occupied_bytes > allowed_bytes
    }
}

impl Pages {
    fn room_bytes(&self) -> usize {
        self.occupied_bytes_max.saturating_sub(self.occupied_bytes)
    }
}

impl Server {
    /// Must writers wait for a paid pass?
    pub(crate) fn is_defrag_behind(&self) -> bool {
        let paid = &self.memory.paid_defrag;
        paid.is_running() && paid.is_behind(self.defrag_visited_count(), self.keyspace.defrag_key_count())
    }

    /// The number of keys that defragmentation has ever visited.
    pub(crate) fn defrag_visited_count(&self) -> u64 {
        let mover = &self.keyspace.defrag.mover;
        mover.keys_moved + mover.keys_stayed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pages(occupied_bytes: usize, gap_bytes: usize) -> Pages {
        Pages { occupied_bytes, gap_bytes, occupied_bytes_max: 960, gap_bytes_min: 8 }
    }

    fn begun_at(start: Pages) -> PaidDefrag {
        let mut paid = PaidDefrag::default();
        assert!(paid.handle_reading(start));
        paid.begin_pass(start, 5000);
        paid
    }

    #[test]
    fn a_pass_begins_once_the_gaps_exceed_the_room() {
        for (occupied, gaps, begins) in [(900, 59, false), (900, 60, true), (970, 7, false), (970, 8, true)] {
            assert_eq!(PaidDefrag::default().handle_reading(pages(occupied, gaps)), begins, "{occupied}, {gaps}");
        }
    }

    #[test]
    fn a_pass_releases_the_room_in_proportion_to_its_progress() {
        let mut paid = begun_at(pages(920, 40));
        let table = [(920, 0, false), (921, 0, true), (930, 25, false), (931, 25, true), (961, 150, true)];
        for (occupied, visited, is_behind) in table {
            assert!(!paid.handle_reading(pages(occupied, 60)));
            assert_eq!(paid.is_behind(5000 + visited, 100), is_behind, "{occupied} after {visited} keys");
        }
    }

    #[test]
    fn within_the_margin_writers_wait_until_the_pass_ends() {
        let mut paid = begun_at(pages(970, 40));
        assert!(paid.is_behind(5099, 100));
        paid.end_pass(30);
        assert!(!paid.is_behind(5100, 100));
    }

    #[test]
    fn after_a_pass_without_a_gain_only_new_gaps_begin_another() {
        let mut paid = begun_at(pages(970, 40));
        paid.end_pass(1);
        for (gaps, begins) in [(40, false), (47, false), (20, false), (28, true)] {
            assert_eq!(paid.handle_reading(pages(970, gaps)), begins, "{gaps}");
        }
        let mut paid = begun_at(pages(970, 40));
        paid.end_pass(2);
        assert!(paid.handle_reading(pages(970, 38)));
    }
}
