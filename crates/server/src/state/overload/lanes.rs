//! The waiting clients of one user, and the order in which they are served.

use std::collections::BTreeMap;

use crate::base::MonoTime;
use crate::state::ClientIndex;

/// An abandoned request adds this to `abandoned_score`, and a served request subtracts one.
const ABANDONED_WEIGHT: u32 = 100;
/// The score from which clients are considered to be timing out. A few crashed clients do not reach it.
const TIMEOUT_SCORE: u32 = 5 * ABANDONED_WEIGHT;
/// Reads are served newest first for this long after timeouts were detected.
const NEWEST_FIRST_US: u64 = 1_000_000;
/// In newest-first mode, one in every `OLDEST_PERIOD` reads served is the oldest read, provided that it was the oldest
/// for that whole period. A read that has only just become the oldest is about to time out, like its predecessor.
const OLDEST_PERIOD: u32 = 20;
/// Requests in `Lane::Ordered` may take this multiple of the time of those in `Lane::Reads`. They execute even after
/// their client has timed out, so delaying them saves nothing.
const ORDERED_WEIGHT: i64 = 3;
/// The bound on the absolute value of `balance_us`, which is the execution time that one lane owes the other.
const BALANCE_US_MAX: i64 = 10_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lane {
    /// Clients whose waiting requests only read, so that newer ones may overtake them.
    Reads,
    /// All other clients, which are served in order of arrival.
    Ordered,
}

/// A unique position in the order of all input.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Arrival {
    pub(super) serial: u64,
    pub(super) at: MonoTime,
}

#[derive(Debug, Default)]
pub(super) struct Lanes {
    reads: BTreeMap<Arrival, ClientIndex>,
    ordered: BTreeMap<Arrival, ClientIndex>,
    abandoned_score: u32,
    newest_first_until: MonoTime,
    reads_served: u32,
    /// The oldest read at the start of the current `OLDEST_PERIOD`.
    awaited_oldest: Option<Arrival>,
    /// The execution time of ordered requests minus the weighted time of reads. Its sign selects the next lane.
    balance_us: i64,
}

impl Lanes {
    pub(super) fn of(&mut self, lane: Lane) -> &mut BTreeMap<Arrival, ClientIndex> {
        match lane {
            Lane::Reads => &mut self.reads,
            Lane::Ordered => &mut self.ordered,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.reads.len() + self.ordered.len()
    }

    pub(super) fn clients(&self) -> impl Iterator<Item = ClientIndex> {
        self.reads.values().chain(self.ordered.values()).copied()
    }

    pub(super) fn oldest(&self) -> Option<(&Arrival, &ClientIndex)> {
        self.reads.first_key_value().into_iter().chain(self.ordered.first_key_value()).min()
    }

    pub(super) fn is_newest_first(&self, now: MonoTime) -> bool {
        now < self.newest_first_until
    }

    pub(super) fn next(&self, now: MonoTime) -> Option<ClientIndex> {
        let next = if !self.is_newest_first(now) || self.reads.is_empty() {
            self.oldest()
        } else if self.balance_us <= 0 && !self.ordered.is_empty() {
            self.ordered.first_key_value()
        } else if self.reads_served.is_multiple_of(OLDEST_PERIOD)
            && self.awaited_oldest.is_none_or(|awaited_oldest| self.reads.contains_key(&awaited_oldest))
        {
            self.reads.first_key_value()
        } else {
            self.reads.last_key_value()
        };
        next.map(|(_, &index)| index)
    }

    pub(super) fn note_served(&mut self, lane: Lane, us: u64) {
        self.abandoned_score = self.abandoned_score.saturating_sub(1);
        if lane == Lane::Reads && self.reads_served.is_multiple_of(OLDEST_PERIOD) {
            self.awaited_oldest = self.reads.keys().next().copied();
        }
        self.reads_served = self.reads_served.wrapping_add(u32::from(lane == Lane::Reads));
        let weight = if lane == Lane::Reads { -ORDERED_WEIGHT } else { 1 };
        self.balance_us = (self.balance_us + weight * us as i64).clamp(-BALANCE_US_MAX, BALANCE_US_MAX);
    }

    pub(super) fn note_abandoned(&mut self, now: MonoTime) {
        self.abandoned_score = (self.abandoned_score + ABANDONED_WEIGHT).min(TIMEOUT_SCORE);
        if self.abandoned_score == TIMEOUT_SCORE {
            self.awaited_oldest.take_if(|_| now >= self.newest_first_until);
            self.newest_first_until = now.plus_us(NEWEST_FIRST_US);
        }
    }
}
