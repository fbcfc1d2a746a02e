//! Chooses the master from the sentinels' latest answers. It does no I/O.
//!
//! The highest configuration epoch among the answers of a majority wins. A lower epoch than the adopted one usually
//! comes from sentinels that have missed a failover. But a sentinel never lowers its own epoch unless it was replaced,
//! or has lost its state. The adopted epoch is therefore given up once most of the sentinels that have reported it,
//! its *witnesses*, report a lower one. Their IDs would not show that, because some charts derive them from host names.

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
    /// The adopted configuration is the newest that a majority knows.
    Confirmed,
}

/// The answer of a distinct sentinel.
struct Vote<'a> {
    index: usize,
    configuration: &'a Configuration,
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

    /// The number of distinct sentinels that have answered.
    pub(super) fn answer_count(&self) -> usize {
        votes(&self.reports).len()
    }

    pub(super) fn forget_reports(&mut self) {
        self.reports.fill(Report::Pending);
    }

    /// Replaces the report of one sentinel, and adopts the configuration that follows from all reports.
    pub(super) fn record(&mut self, index: usize, report: Report) -> Standing {
        self.reports[index] = report;
        let standing = match self.choose() {
            Ok(chosen) => {
                if self.adopted.as_ref().is_none_or(|adopted| adopted.epoch != chosen.epoch) {
                    self.witnesses.clear();
                }
                self.adopted = Some(chosen);
                Standing::Confirmed
            }
            Err(standing) => standing,
        };
        for vote in votes(&self.reports) {
            if self.adopted.as_ref().is_some_and(|adopted| adopted.epoch == vote.configuration.epoch) {
                self.witnesses.insert(vote.index);
            }
        }
        standing
    }

    fn choose(&self) -> Result<Configuration, Standing> {
        let votes = votes(&self.reports);
        let pending_count = self.reports.iter().filter(|report| matches!(report, Report::Pending)).count();
        if votes.len() + pending_count < self.majority() {
            return Err(Standing::NoMajority);
        }
        let support =
            |configuration: &Configuration| votes.iter().filter(|vote| vote.configuration == configuration).count();
        let rank = |vote: &Vote<'_>| (vote.configuration.epoch, support(vote.configuration));
        // `max_by_key` returns the last of equal elements, so the first given sentinel breaks a tie.
        let leader = match votes.iter().rev().max_by_key(|vote| rank(vote)) {
            Some(leader) if votes.len() >= self.majority() => leader,
            _ => return Err(Standing::Undecided),
        };
        let newest = leader.configuration;

        if let Some(adopted) = &self.adopted {
            // Sentinels may spell one master's address differently, and each switch closes all connections.
            if newest.epoch == adopted.epoch && support(adopted) > 0 && support(newest) < self.majority() {
                return Ok(adopted.clone());
            }
            let replaced_count = votes.iter().filter(|vote| self.witnesses.contains(&vote.index)).count();
            if newest.epoch < adopted.epoch && replaced_count <= self.witnesses.len() / 2 {
                return Err(if pending_count > 0 { Standing::Undecided } else { Standing::Outdated });
            }
        }
        let is_tied = votes.iter().any(|vote| vote.configuration != newest && rank(vote) == rank(leader));
        if is_tied && pending_count > 0 {
            return Err(Standing::Undecided);
        }
        Ok(newest.clone())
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
    fn a_tie_waits_for_the_pending_answers() {
        check(&[("2@0 1@0 ?", None), ("? ? 1@0", Some(1))]);
        check(&[("2@0 1@0 ?", None), ("? ? -", Some(2))]);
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
