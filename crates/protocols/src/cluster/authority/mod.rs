//! A master's authority over its slots. There is one rule: **a master in doubt neither serves nor raises its epoch by
//! itself, until a majority has confirmed its claim since the doubt arose.** A higher epoch would take the slots back
//! from a successor, and discard that node's writes.
//!
//! `Doubt` lists the causes. `may_serve` and `may_raise_epoch` apply the rule, and every automatic rise of an epoch asks
//! the latter. Epochs from votes and from an operator's commands are exempt, and so is the recorded epoch that a
//! `restored_master` adopts. docs/internals/failover.md has the diagram.
//!
//! Deliberately absent: elections (`election`, `vote`), the voter's side of an arbitration (`arbiter`), and the in-sync
//! set, which decides who has the data. Called by the rest of `cluster`.

mod arbitration;
mod confirmation;
mod fence;
mod tally;

pub(super) use arbitration::{Dispute, Party};

use super::{CRON_US, Cluster};
use crate::base::{MonoTime, Now};
use arbitration::Arbitration;
use fence::Fence;
use tally::Tally;

/// After a partition, Redis waits for the node timeout within these bounds, and then serves without a confirmation. This
/// master must not stay down for longer: voters that have flagged it as failed confirm nothing for two node timeouts.
const REJOIN_US: std::ops::RangeInclusive<u64> = 500_000..=5_000_000;

/// The doubts about this node's claim, and the answers that can end them.
#[derive(Debug, Default)]
pub(super) struct Authority {
    fence: Option<Fence>,
    /// When this node last saw less than a majority of the voters.
    minority_at: Option<MonoTime>,
    /// When this node last resumed after a freeze that may have outlasted its role.
    woke_at: Option<MonoTime>,
    /// When this master was last fenced or in a minority. Answers to earlier pings confirm nothing.
    doubted_at: MonoTime,
    /// The confirmations since `doubted_at`.
    confirmations: Tally,
    /// Set while the voters have yet to decide a graceful failover in which this master takes part.
    arbitration: Option<Arbitration>,
    was_ever_confirmed: bool,
}

/// A reason why this master may have been replaced. Those that stop it from serving come first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Doubt {
    /// This master has restarted, or its peers have closed their links.
    Fenced,
    /// A graceful failover has outlasted its pause of writes without a decision.
    Undecided,
    /// This master has recently been in a minority.
    Rejoining,
    /// The outcome of a graceful failover is open, and writes are paused.
    Paused,
    /// This master has just been frozen or blocked for a long time, and the pongs that it reads may be as old. It keeps
    /// serving, as Redis does, because a long command looks the same.
    Woken,
}

impl Authority {
    pub(super) fn after_restart() -> Authority {
        Authority { fence: Some(Fence::after_restart()), ..Authority::default() }
    }

    /// Records that this node reaches less than a majority of the voters.
    pub(super) fn note_minority(&mut self, now: MonoTime) {
        self.minority_at = Some(now);
        self.renew_doubt(now);
    }

    fn renew_doubt(&mut self, now: MonoTime) {
        self.doubted_at = now;
        self.confirmations = Tally::default();
    }
}

impl Cluster {
    /// Does this node's authority allow the cluster state `ok`? A pause still serves reads, and makes writes wait.
    pub(super) fn may_serve(&self) -> bool {
        match self.first_doubt(self.now.mono) {
            None | Some(Doubt::Paused | Doubt::Woken) => true,
            // A replica returns to service at once, and stays in service if it is promoted soon afterwards.
            Some(Doubt::Rejoining) => self.nodes.myself().is_replica() || self.state.is_ok,
            Some(Doubt::Fenced | Doubt::Undecided) => false,
        }
    }

    /// May this master take a new epoch without votes? Recent answers from a majority must also rule out a doubt that
    /// it has not noticed yet.
    pub(super) fn may_raise_epoch(&self, now: Now) -> bool {
        // By default, voters are pinged after half of the node timeout. This limit therefore lies between the next ping
        // and the earliest automatic failover.
        let pong_age_us_max = self.settings.contact_timeout_us() / 4 * 3;
        let since = MonoTime(now.mono.0.saturating_sub(pong_age_us_max));
        // The pongs that this node read on waking may have waited for the whole freeze.
        let has_fresh_answers = self.authority.woke_at.is_none_or(|at| self.has_majority_answered_ping(at));
        self.first_doubt(now.mono).is_none() && self.has_majority_answered(since) && has_fresh_answers
    }

    /// Whether this master may claim slots: a majority of the masters is answering it, and it cannot have a successor.
    pub fn is_up_to_date(&self, now: Now) -> bool {
        self.may_raise_epoch(now)
    }

    /// Is this a master that has restarted, has lost its links, or awaits the result of an arbitration?
    pub fn is_unconfirmed(&self) -> bool {
        self.is_fenced() || self.is_arbitrating()
    }

    /// Has this master restarted or lost its links, and not been confirmed since?
    pub(super) fn is_fenced(&self) -> bool {
        self.authority.fence.is_some()
    }

    /// Has a majority confirmed the slots that this master started with?
    pub(super) fn was_ever_confirmed(&self) -> bool {
        self.authority.was_ever_confirmed
    }

    /// Records the end of a long freeze. Called when a cron run begins.
    pub(super) fn note_waking(&mut self) {
        if self.is_waking(self.now.mono) {
            self.authority.woke_at = Some(self.now.mono);
        }
    }

    pub(super) fn check_authority_invariants(&self) {
        if self.is_arbitrating() {
            assert!(self.nodes.myself().is_master(), "only a master arbitrates");
            assert!(!self.manual.is_master_paused(), "an arbitration excludes the pause of a manual failover");
        }
    }

    /// The first of this master's doubts, if it has any.
    fn first_doubt(&self, now: MonoTime) -> Option<Doubt> {
        if self.is_fenced() {
            Some(Doubt::Fenced)
        } else if self.is_arbitration_overdue() {
            Some(Doubt::Undecided)
        } else if self.is_rejoining(now) {
            Some(Doubt::Rejoining)
        } else if self.is_arbitrating() || self.manual.has_sent_offset() {
            // No candidate can win before it has the final offset, which waits for pending slot transfers.
            Some(Doubt::Paused)
        } else if self.is_waking(now) || self.authority.woke_at.is_some_and(|at| now.since(at) < self.rejoin_us()) {
            Some(Doubt::Woken)
        } else {
            None
        }
    }

    fn is_rejoining(&self, now: MonoTime) -> bool {
        self.rejoins_at().is_some_and(|at| now < at)
    }

    /// When the wait after the last partition ends without a confirmation.
    fn rejoins_at(&self) -> Option<MonoTime> {
        Some(self.authority.minority_at?.plus_us(self.rejoin_us()))
    }

    /// The time that a master needs after an absence to learn of a successor.
    fn rejoin_us(&self) -> u64 {
        self.settings.node_timeout_us().clamp(*REJOIN_US.start(), *REJOIN_US.end())
    }

    /// Has cron not run for the node timeout?
    fn is_waking(&self, now: MonoTime) -> bool {
        now.since(self.next_cron) + CRON_US >= self.settings.contact_timeout_us()
    }
}
