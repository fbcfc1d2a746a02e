//! Paces the growth of *uploads*: requests with a long argument, from the first byte of that argument until they
//! execute.
//!
//! Nothing is reserved, and only the bytes that have arrived count. Beyond their budget, those bytes may still grow, but
//! slowly, and only while no upload completes. Fast senders then fill their sockets, and complete one after another,
//! while slow senders hold back nobody. One upload at a time is *exempt* from that pace. The waiting clients take turns
//! at it, so none of them starves.
//!
//! Deliberately absent: sockets and the budget (`service::memory::uploads`).

use std::collections::BTreeSet;

use super::{ClientId, Server};
use crate::base::MonoTime;

/// The rate at which uploads may grow beyond their budget, in addition to the bytes that completed ones release.
const GROWTH_BYTES_PER_US: usize = 8;
/// The growth that needs no wait after a time without growth.
const CREDIT_BYTES_MAX: usize = 4 << 20;
/// A turn counts as at most this long. The server was busy or had no input for the rest, and did not wait for senders.
const TURN_US_MAX: u64 = 1000;
/// While writers wait, no upload can complete, so time gives only `1 / DELAYED_DIVISOR` of the credit.
const DELAYED_DIVISOR: u64 = 16;
/// After a waiting upload has completed, others get no credit for this long, because more are likely to complete.
const COMPLETION_US: u64 = 10_000;
/// An exempt upload's turn lasts this long, plus the time that its bytes would have taken at `GROWTH_BYTES_PER_US`.
const EXEMPT_US: u64 = 20_000;
/// The most time that an exempt upload can have left, and so the longest turn of a sender that has stalled.
const EXEMPT_US_MAX: u64 = 250_000;
/// A further excess is forgiven, which bounds each wait.
const DEBT_BYTES_MAX: usize = 1 << 20;

#[derive(Debug, Default)]
pub(crate) struct Uploads {
    /// May include clients that no longer wait.
    pub(crate) waiting: BTreeSet<Waiter>,
    /// The last waiter whose socket was examined. They take turns.
    pub(crate) examined: Option<Waiter>,
    /// The client whose upload holds the most bytes.
    pub(crate) largest: Option<ClientId>,
    pub(crate) exempt: Option<Exempt>,
    /// The client that was exempt last.
    pub(crate) last_exempt: Option<ClientId>,
    /// The size up to which the paced bytes may grow. The exempt upload's debt can make it negative.
    allowed_bytes: isize,
    updated_at: MonoTime,
    /// The remaining part of `COMPLETION_US`.
    suspended_us: u64,
}

/// An upload whose socket is not being read. The one that is closest to releasing its memory comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Waiter {
    pub(crate) missing_bytes: usize,
    pub(crate) client: ClientId,
}

/// The upload that needs no credit, and whose bytes are not paced.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Exempt {
    pub(crate) client: ClientId,
    pub(crate) held_bytes: usize,
    /// The value of `held_bytes` when its turn began.
    first_bytes: usize,
    /// The rest of its turn.
    left_us: u64,
}

impl Uploads {
    /// Begins a client's turn to be exempt.
    pub(crate) fn make_exempt(&mut self, client: ClientId, held_bytes: usize) {
        self.exempt = Some(Exempt { client, held_bytes, first_bytes: held_bytes, left_us: EXEMPT_US });
        self.last_exempt = Some(client);
    }

    /// Records the bytes that a client's upload holds now. While writers wait, even the exempt one uses up credit.
    pub(crate) fn handle_input(&mut self, client: ClientId, held_bytes: usize, do_writers_wait: bool) {
        if let Some(exempt) = self.exempt.as_mut().filter(|exempt| exempt.client == client) {
            let added_bytes = held_bytes.saturating_sub(exempt.held_bytes);
            exempt.left_us = EXEMPT_US_MAX.min(exempt.left_us + (added_bytes / GROWTH_BYTES_PER_US) as u64);
            exempt.held_bytes = held_bytes;
            if do_writers_wait {
                self.allowed_bytes -= added_bytes as isize;
            }
        }
    }

    /// The bytes that may still be read beside `paced_bytes`.
    pub(crate) fn credit_bytes(&self, paced_bytes: usize) -> usize {
        (self.allowed_bytes - paced_bytes as isize).max(0) as usize
    }

    /// Adds the credit for the time since the last update, and ends the exemption of a slow sender.
    pub(crate) fn advance(&mut self, now: MonoTime, paced_bytes: usize, do_writers_wait: bool) {
        let elapsed_us = now.since(std::mem::replace(&mut self.updated_at, now)).min(TURN_US_MAX);
        let elapsed_us = if do_writers_wait { elapsed_us / DELAYED_DIVISOR } else { elapsed_us };
        if !do_writers_wait && let Some(exempt) = &mut self.exempt {
            exempt.left_us = exempt.left_us.saturating_sub(elapsed_us);
        }
        let credited_us = elapsed_us.saturating_sub(self.suspended_us);
        self.suspended_us = self.suspended_us.saturating_sub(elapsed_us);
        let added_bytes = credited_us as usize * GROWTH_BYTES_PER_US;
        let credit_bytes = self.allowed_bytes + added_bytes as isize - paced_bytes as isize;
        let credit_bytes = credit_bytes.clamp(-(DEBT_BYTES_MAX as isize), CREDIT_BYTES_MAX as isize);
        self.allowed_bytes = paced_bytes as isize + credit_bytes;
        // The bytes of an expired turn are paced from now on. They have been paid for with its length.
        if let Some(exempt) = self.exempt.take_if(|exempt| exempt.left_us == 0) {
            self.allowed_bytes += exempt.held_bytes.saturating_sub(exempt.first_bytes) as isize;
        }
    }

    /// Suspends the credit for time, because an upload that had waited has completed.
    pub(crate) fn handle_completion(&mut self) {
        self.suspended_us = COMPLETION_US;
    }

    /// Restores the full credit, because the uploads are within their budget.
    pub(crate) fn reset(&mut self, paced_bytes: usize) {
        self.allowed_bytes = (paced_bytes + CREDIT_BYTES_MAX) as isize;
    }
}

impl Server {
    /// The bytes that the largest upload holds.
    pub(crate) fn largest_upload_bytes(&self) -> usize {
        let largest = self.memory.uploads.largest.and_then(|id| self.clients.get(id));
        largest.map_or(0, |client| client.usage.unfinished)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: usize = 1 << 20;

    #[test]
    fn credit_comes_from_time_and_from_completed_uploads() {
        let mut uploads = Uploads::default();
        uploads.reset(10 * MB);
        let table = [
            // The time and the paced bytes; the credit.
            (0, 11 * MB, 3 * MB),
            (0, 14 * MB, 0),
            (1000, 14 * MB, 8000),
            (1000, 12 * MB, 2 * MB + 8000),
            (1_000_000, 12 * MB, 2 * MB + 16_000),
            (1_000_000, MB, CREDIT_BYTES_MAX),
            (1_000_000, 500 * MB, 0),
            (1_000_000, 498 * MB, 2 * MB - DEBT_BYTES_MAX),
        ];
        for (now_us, paced_bytes, credit_bytes) in table {
            uploads.advance(MonoTime(now_us), paced_bytes, false);
            assert_eq!(uploads.credit_bytes(paced_bytes), credit_bytes, "{paced_bytes} bytes at {now_us}");
        }
    }

    #[test]
    fn only_a_fast_sender_stays_exempt() {
        for (bytes_per_us, stays) in [(GROWTH_BYTES_PER_US, true), (GROWTH_BYTES_PER_US / 2, false)] {
            let mut uploads = Uploads::default();
            uploads.make_exempt(ClientId(1), 0);
            for now_us in (0..3 * EXEMPT_US).step_by(500) {
                uploads.handle_input(ClientId(1), now_us as usize * bytes_per_us, false);
                uploads.advance(MonoTime(now_us), 0, false);
            }
            assert_eq!(uploads.exempt.is_some(), stays);
        }
    }

    #[test]
    fn a_turn_lasts_as_long_as_its_bytes_would_have_taken_and_leaves_no_debt() {
        for (bytes, turn_us) in [(0, EXEMPT_US), (800_000, EXEMPT_US + 100_000), (100 * MB, EXEMPT_US_MAX)] {
            let mut uploads = Uploads::default();
            uploads.make_exempt(ClientId(1), 0);
            uploads.handle_input(ClientId(1), bytes, false);
            let mut now_us = 0;
            while uploads.exempt.is_some() {
                now_us += 1000;
                uploads.advance(MonoTime(now_us), 0, false);
            }
            assert_eq!(now_us, turn_us);
            assert_eq!(uploads.credit_bytes(bytes), turn_us as usize * GROWTH_BYTES_PER_US);
        }
    }

    #[test]
    fn time_gives_no_credit_while_uploads_complete() {
        let mut uploads = Uploads::default();
        uploads.handle_completion();
        for now_us in (0..2 * COMPLETION_US).step_by(500) {
            uploads.advance(MonoTime(now_us), 0, false);
            assert_eq!(uploads.credit_bytes(0) > 0, now_us > COMPLETION_US, "{now_us}");
        }
    }
}
