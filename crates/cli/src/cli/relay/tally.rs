//! Chooses the master from the sentinels' latest answers. It does no I/O.
//!
//! The highest configuration epoch among the answers of a majority wins. A lower epoch than the adopted one usually
//! comes from sentinels that have missed a failover. But a sentinel never lowers its own epoch unless it was replaced,
//! or has lost its state. The adopted epoch is therefore abandoned once most of the sentinels that have reported it,
//! its *witnesses*, report a lower one. Their IDs would not show that, because some charts derive them from host names.
//!
//! Each election has its own epoch, so one answer proves a higher one. Epoch 0 comes from configuration files, and so
//! does a new address within an epoch. For these, a majority must name the same address.

use std::collections::BTreeSet;

use crate::admin::address::Address;

pub(super) struct Tally {
    /// One for each given sentinel.
    reports: Vec<Report>,
    adopted: Option<Configuration>,
    /// The indexes of the sentinels that have reported the adopted epoch.
    witnesses: BTreeSet<usize>,
}

#[derive(Clone, Debug)]
pub(super) enum Report {
    Pending,
    Failed,
    Answer(Answer),
}

#[derive(Clone, Debug)]
pub(super) struct Answer {
    /// None if the sentinel does not reveal it.
    pub(super) sentinel_id: Option<String>,
    pub(super) configuration: Configuration,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Configuration {
    pub(super) master: Address,
    pub(super) epoch: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Standing {
    /// The pending answers can still change the result.
    Undecided,
    NoMajority,
    /// A majority has answered, but only with lower epochs than the adopted one.
    Outdated,
    /// A majority has answered, but no majority names the same master for an epoch that needs one.
    Disputed,
    /// The adopted configuration is the newest that a majority knows.
    Confirmed,
}

/// The answer of a distinct sentinel.
pub(super) struct Vote<'a> {
    pub(super) index: usize,
    pub(super) configuration: &'a Configuration,
}

enum Choice {
    Adopt(Configuration),
    Keep(Standing),
}

impl Tally {
    pub(super) fn new(sentinel_count: usize) -> Tally {
        Tally { reports: vec![Report::Pending; sentinel_count], adopted: None, witnesses: BTreeSet::new() }
    }

    pub(super) fn adopted(&self) -> Option<&Configuration> {
        self.adopted.as_ref()
    }

    pub(super) fn majority(&self) -> usize {
        self.reports.len() / 2 + 1
    }

    pub(super) fn votes(&self) -> Vec<Vote<'_>> {
        votes(&self.reports)
    }

    /// Does a sentinel answer at several addresses?
    pub(super) fn has_duplicates(&self) -> bool {
        self.reports.iter().filter(|report| matches!(report, Report::Answer(_))).count() > self.votes().len()
    }

    pub(super) fn forget_reports(&mut self) {
        self.reports.fill(Report::Pending);
    }

    /// Replaces the report of one sentinel, and adopts the configuration that follows from all reports.
    pub(super) fn record(&mut self, index: usize, report: Report) -> Standing {
        self.reports[index] = report;
        let standing = match self.choose() {
            Choice::Adopt(chosen) => {
                if self.adopted.as_ref().is_none_or(|adopted| adopted.epoch != chosen.epoch) {
                    self.witnesses.clear();
                }
                self.adopted = Some(chosen);
                Standing::Confirmed
            }
            Choice::Keep(standing) => standing,
        };
        for vote in votes(&self.reports) {
            if self.adopted.as_ref().is_some_and(|adopted| adopted.epoch == vote.configuration.epoch) {
                self.witnesses.insert(vote.index);
            }
        }
        standing
    }

    fn choose(&self) -> Choice {
        let votes = self.votes();
        let pending_count = self.reports.iter().filter(|report| matches!(report, Report::Pending)).count();
        if votes.len() + pending_count < self.majority() {
            return Choice::Keep(Standing::NoMajority);
        }
        let support =
            |configuration: &Configuration| votes.iter().filter(|vote| vote.configuration == configuration).count();
        let configurations = votes.iter().map(|vote| vote.configuration);
        let newest = match configurations.max_by_key(|configuration| (configuration.epoch, support(configuration))) {
            Some(newest) if votes.len() >= self.majority() => newest,
            _ => return Choice::Keep(Standing::Undecided),
        };
        let keep_as = |standing| Choice::Keep(if pending_count > 0 { Standing::Undecided } else { standing });

        let mut needs_majority = newest.epoch == 0;
        if let Some(adopted) = &self.adopted {
            let replaced_count = votes.iter().filter(|vote| self.witnesses.contains(&vote.index)).count();
            let are_witnesses_replaced = replaced_count > self.witnesses.len() / 2 && pending_count == 0;
            if newest.epoch < adopted.epoch && !are_witnesses_replaced {
                return keep_as(Standing::Outdated);
            }
            // Sentinels may spell one master's address differently, and each switch closes all connections.
            if newest.epoch == adopted.epoch && support(adopted) > 0 && support(newest) < self.majority() {
                return Choice::Keep(Standing::Confirmed);
            }
            needs_majority |= newest.epoch == adopted.epoch;
        }
        if needs_majority && support(newest) < self.majority() {
            return keep_as(Standing::Disputed);
        }
        Choice::Adopt(newest.clone())
    }
}

/// A sentinel that answers at several addresses counts once.
fn votes(reports: &[Report]) -> Vec<Vote<'_>> {
    let mut ids = BTreeSet::new();
    let mut votes = Vec::new();
    for (index, report) in reports.iter().enumerate() {
        if let Report::Answer(answer) = report
            && answer.sentinel_id.as_ref().is_none_or(|id| ids.insert(id))
        {
            votes.push(Vote { index, configuration: &answer.configuration });
        }
    }
    votes
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Records a report for each word: `-` is a failure, `?` leaves the last report, and `7000@5` names the master's
    /// port and the epoch. Returns the adopted port.
    fn report(tally: &mut Tally, words: &str) -> Option<u16> {
        for (index, word) in words.split(' ').enumerate() {
            match word.split_once('@') {
                Some((port, epoch)) => tally.record(index, answer(&index.to_string(), port, epoch)),
                None if word == "-" => tally.record(index, Report::Failed),
                None => continue,
            };
        }
        tally.adopted().map(|adopted| adopted.master.port)
    }

    fn answer(id: &str, port: &str, epoch: &str) -> Report {
        let configuration = Configuration { master: port.parse().unwrap(), epoch: epoch.parse().unwrap() };
        Report::Answer(Answer { sentinel_id: Some(id.to_owned()), configuration })
    }

    #[track_caller]
    fn check(steps: &[(&str, Option<u16>)]) {
        let mut tally = Tally::new(steps[0].0.split(' ').count());
        for (words, expected) in steps {
            assert_eq!(report(&mut tally, words), *expected, "after {words}");
        }
    }

    #[test]
    fn the_highest_epoch_of_a_majority_wins() {
        check(&[("1@0 ? ?", None), ("? - -", None), ("? 1@0 ?", Some(1)), ("2@1 ? ?", Some(2))]);
        check(&[("1@0 1@0 - -", None), ("? ? 2@1 ?", Some(2))]);
    }

    #[test]
    fn a_minority_changes_nothing() {
        check(&[("1@0 1@0 1@0", Some(1)), ("- - 2@1", Some(1)), ("? 1@0 ?", Some(2))]);
    }

    #[test]
    fn sentinels_that_missed_a_failover_do_not_undo_it() {
        check(&[("1@4 1@4 1@4", Some(1)), ("2@5 ? ?", Some(2)), ("- 1@4 1@4", Some(2))]);
        // Nor does one new sentinel beside one that is behind.
        check(&[("2@5 2@5 1@4", Some(2)), ("- 1@0 1@4", Some(2))]);
    }

    #[test]
    fn replaced_sentinels_lower_the_epoch() {
        check(&[("2@5 2@5 2@5", Some(2)), ("- - -", Some(2)), ("3@0 ? ?", Some(2)), ("? 3@0 ?", Some(3))]);
        // The only witness has lost its state.
        check(&[("2@5 1@4 1@4", Some(2)), ("1@0 ? ?", Some(1))]);
    }

    #[test]
    fn one_remaining_witness_keeps_the_epoch() {
        check(&[("2@5 2@5 2@5", Some(2)), ("1@0 1@0 ?", Some(2)), ("? ? -", Some(1))]);
    }

    #[test]
    fn within_an_epoch_only_a_majority_moves_the_master() {
        check(&[("1@0 1@0 2@0", Some(1)), ("- ? ?", Some(1)), ("2@0 ? ?", Some(2)), ("- ? ?", Some(2))]);
    }

    #[test]
    fn epoch_0_needs_a_majority_for_one_master() {
        check(&[("2@0 1@0 ?", None), ("? ? -", None), ("? ? 3@0", None), ("? ? 1@0", Some(1))]);
        check(&[("1@0 1@0 ?", Some(1)), ("- 2@0 3@0", Some(1))]);
    }

    #[test]
    fn a_successor_is_followed_even_if_the_sentinels_spell_it_differently() {
        check(&[("1@0 1@0 -", Some(1)), ("2@1 3@1 ?", Some(2))]);
    }

    #[test]
    fn a_lower_epoch_waits_for_the_pending_witness() {
        let mut tally = Tally::new(3);
        report(&mut tally, "2@5 2@5 2@5");
        tally.forget_reports();
        assert_eq!(report(&mut tally, "1@0 1@0 ?"), Some(2));
    }

    #[test]
    fn a_sentinel_with_two_addresses_is_no_majority() {
        let mut tally = Tally::new(3);
        tally.record(0, answer("same", "1", "0"));
        tally.record(1, answer("same", "1", "0"));
        assert_eq!(tally.record(2, Report::Failed), Standing::NoMajority);
        assert_eq!(tally.adopted(), None);
    }
}
