//! Chooses the master from the sentinels' latest answers. It does no I/O.
//!
//! A master is adopted only if a majority of the given sentinels names it. A higher configuration epoch alone proves
//! nothing, because it may come from another group with the same master name. For the same reason, the adopted epoch is
//! the highest one that a majority has reached.
//!
//! A lower epoch than the adopted one usually comes from sentinels that have missed a failover. But a sentinel never
//! lowers its own epoch unless it was replaced, or has lost its state. The adopted epoch is therefore abandoned once
//! most of the sentinels that have reported it, its *witnesses*, report a lower one. Their IDs would not show that,
//! because some charts derive them from host names.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::net::IpAddr;

use crate::admin::address::Address;

pub(super) struct Tally {
    /// One for each given sentinel.
    reports: Vec<Report>,
    /// For each given sentinel, the last successful lookup of the host that it names.
    lookups: Vec<Lookup>,
    adopted: Option<Configuration>,
    /// The indexes of the sentinels that have named the adopted master in the adopted epoch or a later one.
    witnesses: BTreeSet<usize>,
}

#[derive(Clone, Default)]
pub(super) struct Lookup {
    pub(super) host: String,
    pub(super) ips: Vec<IpAddr>,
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
    /// A majority names another master, but in a lower epoch than the adopted one.
    Outdated,
    /// A majority has answered, but no majority names the same master.
    Disputed,
    /// A majority names the adopted master.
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
        Tally {
            reports: vec![Report::Pending; sentinel_count],
            lookups: vec![Lookup::default(); sentinel_count],
            adopted: None,
            witnesses: BTreeSet::new(),
        }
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

    pub(super) fn has_answer(&self, index: usize) -> bool {
        self.configuration(index).is_some()
    }

    /// The answer of this sentinel, unless it names the adopted master.
    pub(super) fn dissent(&self, index: usize) -> Option<&Configuration> {
        let configuration = self.configuration(index)?;
        let agrees =
            self.adopted.as_ref().is_some_and(|adopted| self.are_alike(&adopted.master, &configuration.master));
        (!agrees).then_some(configuration)
    }

    /// The host that this sentinel names, if only a lookup can show whether another sentinel means the same server.
    pub(super) fn host_to_resolve(&self, index: usize) -> Option<String> {
        let master = &self.configuration(index)?.master;
        let is_possible_alias = |other: &Address| other.port == master.port && other.host != master.host;
        let has_possible_alias = self.votes().iter().any(|vote| is_possible_alias(&vote.configuration.master));
        let is_hostname = master.host.parse::<IpAddr>().is_err();
        (is_hostname && has_possible_alias).then(|| master.host.clone())
    }

    pub(super) fn record(&mut self, index: usize, report: Report) {
        // Nothing refreshes the lookup of a host that the sentinel no longer names.
        if let Report::Answer(answer) = &report
            && answer.configuration.master.host != self.lookups[index].host
        {
            self.lookups[index] = Lookup::default();
        }
        self.reports[index] = report;
    }

    pub(super) fn record_lookup(&mut self, index: usize, lookup: Lookup) {
        self.lookups[index] = lookup;
    }

    /// Adopts the configuration that follows from all reports.
    pub(super) fn decide(&mut self) -> Standing {
        self.add_witnesses();
        match self.choose() {
            Choice::Adopt(chosen) => {
                if self.adopted.as_ref() != Some(&chosen) {
                    self.witnesses.clear();
                }
                self.adopted = Some(chosen);
                self.add_witnesses();
                Standing::Confirmed
            }
            Choice::Keep(standing) => standing,
        }
    }

    fn add_witnesses(&mut self) {
        let Some(adopted) = &self.adopted else { return };
        for vote in votes(&self.reports) {
            if vote.configuration.epoch >= adopted.epoch && self.dissent(vote.index).is_none() {
                self.witnesses.insert(vote.index);
            }
        }
    }

    fn choose(&self) -> Choice {
        let votes = self.votes();
        let pending_count = self.reports.iter().filter(|report| matches!(report, Report::Pending)).count();
        if votes.len() + pending_count < self.majority() {
            return Choice::Keep(Standing::NoMajority);
        }
        let keep_as = |standing| Choice::Keep(if pending_count > 0 { Standing::Undecided } else { standing });
        let Some(named) = self.named_by_majority(&votes) else { return keep_as(Standing::Disputed) };
        // The only sentinel that uses the adopted spelling may be down. That is no reason to close all connections.
        let is_adopted =
            |adopted: &Configuration| adopted.epoch == named.epoch && self.are_alike(&adopted.master, &named.master);
        if self.adopted.as_ref().is_some_and(is_adopted) {
            return Choice::Keep(Standing::Confirmed);
        }
        let Some(adopted) = self.adopted.as_ref().filter(|adopted| named.epoch < adopted.epoch) else {
            return Choice::Adopt(named);
        };
        let witness_votes: Vec<&Vote<'_>> = votes.iter().filter(|vote| self.witnesses.contains(&vote.index)).collect();
        let are_all_lower = witness_votes.iter().all(|vote| vote.configuration.epoch < adopted.epoch);
        let are_witnesses_replaced = are_all_lower && witness_votes.len() > self.witnesses.len() / 2;
        if are_witnesses_replaced && pending_count == 0 {
            Choice::Adopt(named)
        } else if named.master == adopted.master {
            Choice::Keep(Standing::Confirmed)
        } else {
            keep_as(Standing::Outdated)
        }
    }

    /// The master that a majority names, with the highest epoch that such a majority has reached.
    fn named_by_majority(&self, votes: &[Vote<'_>]) -> Option<Configuration> {
        let configurations = || votes.iter().map(|vote| vote.configuration);
        let with_majority = |master: &Address| {
            let supporters = configurations().filter(|other| self.are_alike(master, &other.master));
            let mut epochs: Vec<u64> = supporters.map(|supporter| supporter.epoch).collect();
            epochs.sort_by_key(|epoch| Reverse(*epoch));
            let epoch = *epochs.get(self.majority() - 1)?;
            Some(Configuration { master: master.clone(), epoch })
        };
        // Among several spellings of one address, prefer the adopted one, because each switch closes all connections.
        configurations().filter_map(|named| with_majority(&named.master)).max_by_key(|named| {
            let is_adopted = self.adopted.as_ref().is_some_and(|adopted| adopted.master == named.master);
            let spelling_count = configurations().filter(|other| other.master == named.master).count();
            (named.epoch, is_adopted, spelling_count)
        })
    }

    /// Do both addresses lead to the same server?
    fn are_alike(&self, one: &Address, other: &Address) -> bool {
        if one.port != other.port {
            return false;
        }
        let other_ips = self.ips(&other.host);
        one.host == other.host || self.ips(&one.host).iter().any(|ip| other_ips.contains(ip))
    }

    /// Empty for a hostname that has not been resolved.
    fn ips(&self, host: &str) -> Vec<IpAddr> {
        if let Ok(ip) = host.parse::<IpAddr>() {
            return vec![ip.to_canonical()];
        }
        let lookups = self.lookups.iter().filter(|lookup| lookup.host == host);
        lookups.flat_map(|lookup| &lookup.ips).map(IpAddr::to_canonical).collect()
    }

    fn configuration(&self, index: usize) -> Option<&Configuration> {
        match &self.reports[index] {
            Report::Answer(answer) => Some(&answer.configuration),
            Report::Pending | Report::Failed => None,
        }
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
            }
            tally.decide();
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
    fn a_master_needs_a_majority_of_the_given_sentinels() {
        check(&[("1@0 ? ?", None), ("? - -", None), ("? 1@0 ?", Some(1)), ("2@1 ? ?", Some(1)), ("? 2@1 ?", Some(2))]);
        check(&[("1@0 1@0 - -", None), ("? ? 2@1 ?", None), ("2@1 ? ? ?", None), ("? ? ? 2@1", Some(2))]);
    }

    #[test]
    fn a_minority_changes_nothing() {
        check(&[("1@0 1@0 1@0", Some(1)), ("- - 2@1", Some(1)), ("? 1@0 ?", Some(1)), ("? 2@1 ?", Some(2))]);
    }

    #[test]
    fn a_sentinel_of_another_group_neither_moves_nor_holds_the_clients() {
        check(&[("9@7 1@0 ?", None), ("? ? 1@0", Some(1)), ("? 2@1 2@1", Some(2)), ("? - ?", Some(2))]);
        // It is no witness, even if it has the same epoch.
        check(&[("9@5 2@5 2@5", Some(2)), ("? 1@0 1@0", Some(1))]);
        // Its epoch does not count, even if it names the same master.
        check(&[("1@70 1@0 1@0", Some(1)), ("? 2@1 2@1", Some(2))]);
    }

    #[test]
    fn the_clients_return_once_a_majority_of_wrong_addresses_is_repaired() {
        check(&[("9@7 9@7 1@0", Some(9)), ("1@0 1@0 ?", Some(1))]);
    }

    #[test]
    fn sentinels_that_missed_a_failover_do_not_undo_it() {
        check(&[("1@4 1@4 1@4", Some(1)), ("2@5 2@5 ?", Some(2)), ("- - 1@4", Some(2))]);
        // Nor do new sentinels beside those that are behind.
        check(&[("2@5 2@5 1@4", Some(2)), ("- 1@0 1@4", Some(2))]);
        check(&[("2@5 2@5 2@5 1@4 1@4", Some(2)), ("- - 1@0 ? ?", Some(2))]);
    }

    #[test]
    fn replaced_sentinels_lower_the_epoch() {
        check(&[("2@5 2@5 2@5", Some(2)), ("- - -", Some(2)), ("3@0 ? ?", Some(2)), ("? 3@0 ?", Some(3))]);
        // Both witnesses have lost their state.
        check(&[("2@5 2@5 1@4", Some(2)), ("1@0 ? ?", Some(2)), ("? 1@0 ?", Some(1))]);
        // The epoch falls although the master stays, so that the next failover is followed.
        check(&[("2@5 2@5 2@5", Some(2)), ("2@0 2@0 2@0", Some(2)), ("3@1 3@1 -", Some(3))]);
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
    fn addresses_that_resolve_alike_count_as_one() {
        let lookup = |host: &str, ip: &str| Lookup { host: host.to_owned(), ips: vec![ip.parse().unwrap()] };
        let mut tally = Tally::new(3);
        report(&mut tally, "1@0 1@0 -");
        assert_eq!(report(&mut tally, "10.0.0.2:2@1 second:2@1 ?"), Some(1));
        assert_eq!(tally.host_to_resolve(0), None);
        assert_eq!(tally.host_to_resolve(1).as_deref(), Some("second"));
        tally.record_lookup(1, lookup("second", "10.0.0.3"));
        assert_eq!(tally.decide(), Standing::Disputed);
        tally.record_lookup(1, lookup("second", "10.0.0.2"));
        assert_eq!(tally.decide(), Standing::Confirmed);
        assert!(tally.dissent(0).is_none() && tally.dissent(1).is_none());

        // The adopted spelling stays, even while its only sentinel is down.
        let adopted = tally.adopted().cloned();
        assert_eq!(adopted.as_ref().map(|adopted| adopted.master.host.as_str()), Some("second"));
        for reports in ["? ? 10.0.0.2:2@1", "? - ?"] {
            assert_eq!(report(&mut tally, reports), Some(2));
            assert_eq!(tally.adopted().cloned(), adopted);
        }
        assert_eq!(report(&mut tally, "10.0.0.2:3@2 second:4@2 -"), Some(2));
    }

    #[test]
    fn sentinels_that_spell_the_master_identically_need_no_lookup() {
        let mut tally = Tally::new(3);
        assert_eq!(report(&mut tally, "first:1@0 first:1@0 first:1@0"), Some(1));
        assert_eq!(tally.host_to_resolve(0), None);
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
        tally.record(2, Report::Failed);
        assert_eq!(tally.decide(), Standing::NoMajority);
        assert_eq!(tally.adopted(), None);
    }
}
