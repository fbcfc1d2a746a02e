//! How a master takes ownership of its shard's in-sync record and changes it. The protocol is Paxos over one register,
//! whose value, the record, lists its own voters.
//!
//! The master first surveys the voters, which does not disrupt the current master. If it is a member of the newest
//! record, it collects promises for a new term, and stores that record again under the term. From then on it proposes
//! one change at a time. A master that is not a member does the same if it has all the data of a member (its
//! `Sponsor`), and adds itself to the record.
//!
//! ```text
//! Surveying ── a quorum has answered ──> Preparing ── a quorum has promised ──> Leading
//! ```
//!
//! It returns to `Surveying` when it learns of a higher term, resigns, or commits a record without members.
//!
//! A `Register` is a node's stored state: the highest term that it has promised, and its newest record. A record is
//! *active* if it has members. Its *transfers* are slots whose ownership is passing between shards. A `StoreId`
//! identifies a voter's state file, and a `CopyId` a member's copy of the data.

use std::collections::BTreeMap;

use super::record::{CopyId, Member, Record, Register, StoreId, Term, TransferStep, Version, Voter};
use super::wire::{COUNTER_MAX, SentinelView};
use crate::base::MonoTime;

/// The initial and the maximum interval between retries of a request to the voters.
const RETRY_US_MIN: u64 = 50_000;
const RETRY_US_MAX: u64 = 500_000;
/// The interval between requests to the voters while no answer is needed.
const IDLE_US: u64 = 1_000_000;
/// A forced takeover waits this long for a quorum, and then proceeds with the voters that have answered.
const FORCE_WAIT_US: u64 = 1_000_000;
/// The number of terms that a forced takeover skips, because it may not have learned the highest term.
const FORCE_TERMS: u64 = 1000;

/// A node that should be a voter: a master with slots, or a sentinel.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Elector {
    pub name: String,
    /// Whether the node is known not to support synchronous replication.
    pub is_unsupported: bool,
}

/// The latest reply of one node.
#[derive(Clone, Debug)]
pub struct Answer {
    pub store: StoreId,
    pub promised: Term,
    pub version: Option<Version>,
    pub at: MonoTime,
    pub sentinel: Option<SentinelView>,
}

/// A member of the in-sync set whose data this master has in full, whether or not the master had to copy it. Having a
/// sponsor allows a master outside the set to take ownership of the record.
#[derive(Clone, Copy, Debug)]
pub struct Sponsor {
    pub copy: CopyId,
    /// The sponsor's promised term. The master has all data that the sponsor held after this promise, and so every
    /// write that was committed in a lower term.
    pub promised: Term,
}

/// The facts that decide whether a master may take ownership of its shard's in-sync record.
pub struct Candidacy<'a> {
    pub now: MonoTime,
    pub myself: &'a Member,
    /// Whether this master is a member of the newest record that it knows.
    pub is_member: bool,
    pub sponsor: Option<Sponsor>,
    /// Is `sync-replication` set?
    pub is_enabled: bool,
    /// Whether the cluster, or the sentinels, regard this node as the master. Without this condition, competing masters
    /// would keep deposing each other.
    pub is_endorsed: bool,
    pub electors: &'a [Elector],
}

impl Candidacy<'_> {
    /// This master's sponsor, if `record` lists it as a member.
    fn sponsor_in(&self, record: &Record) -> Option<Sponsor> {
        self.sponsor.filter(|sponsor| record.has_member(sponsor.copy))
    }
}

#[derive(Debug, Default)]
#[expect(clippy::large_enum_variant, reason = "a server has one")]
enum Phase {
    #[default]
    Surveying,
    Preparing(Term),
    Leading {
        /// The last record that a quorum has stored in this term.
        committed: Option<Record>,
        proposed: Option<Record>,
    },
}

/// The proposer's state for this node's shard.
#[derive(Debug, Default)]
pub struct Proposer {
    phase: Phase,
    answers: BTreeMap<String, Answer>,
    /// Answers count as fresh from this time on. None while no answers are needed.
    asking_since: Option<MonoTime>,
    ask_at: MonoTime,
    retry_us: u64,
    /// When the operator forced a takeover that is not complete.
    forced_at: Option<MonoTime>,
}

impl Proposer {
    /// Abandons the current term and restarts by surveying the voters, for example after a role change.
    pub fn resign(&mut self, now: MonoTime) {
        self.phase = Phase::Surveying;
        self.asking_since = None;
        self.forced_at = None;
        self.ask_now(now);
    }

    /// Forces a takeover of the record, even if this node is not a member, and without a quorum if none answers.
    pub fn force(&mut self, now: MonoTime) {
        self.resign(now);
        self.forced_at = Some(now);
    }

    /// Records the reply of the voter `name`. The caller must already have merged the reply's register into this node's
    /// register.
    pub fn handle_answer(&mut self, name: &str, mut answer: Answer) {
        // Replies may be reordered, but the term and the version in one state file only grow.
        if let Some(earlier) = self.answers.get(name).filter(|earlier| earlier.store == answer.store) {
            answer.promised = answer.promised.max(earlier.promised);
            answer.version = answer.version.max(earlier.version);
        }
        self.answers.insert(name.to_owned(), answer);
    }

    /// Forgets the answers of the nodes that `keeps` rejects, such as a node that has restarted.
    pub fn retain_answers(&mut self, keeps: impl Fn(&str, &Answer) -> bool) {
        self.answers.retain(|name, answer| keeps(name, answer));
    }

    /// Advances the proposer's phase as far as the voters' answers allow. Returns a `Register` that the caller must
    /// merge into this node's register, if there is a change. `store` and `register` are this node's own.
    pub fn advance(&mut self, store: StoreId, register: &Register, facts: &Candidacy<'_>) -> Option<Register> {
        if self.term().is_some_and(|term| register.promised > term) {
            // A forced takeover survives the loss of its term, and tries a higher one.
            let forced_at = self.forced_at;
            self.resign(facts.now);
            self.forced_at = forced_at;
        }
        match &self.phase {
            Phase::Surveying => self.survey(store, register, facts),
            Phase::Preparing(term) => self.prepare(*term, register, facts),
            Phase::Leading { .. } => {
                self.commit(facts.now);
                None
            }
        }
    }

    /// Starts a new term once the answers show that this node may take the record. Returns its own promise.
    fn survey(&mut self, store: StoreId, register: &Register, facts: &Candidacy<'_>) -> Option<Register> {
        // There is no record to take, and none is to be created.
        if register.active().is_none() && !facts.is_enabled {
            self.asking_since = None;
            self.forced_at = None;
            return None;
        }
        let since = self.begin_asking(facts.now);
        let may_prepare = match register.active() {
            _ if self.forced_at.is_some() => true,
            Some(record) => {
                let has_data = facts.is_member || facts.sponsor_in(record).is_some();
                facts.is_endorsed && has_data && self.has_heard(record, since)
            }
            // Without an active record, no quorum is defined, so all electors must answer.
            None => facts.is_endorsed && self.have_all(facts.electors, |answer| answer.at >= since),
        };
        if !may_prepare {
            return None;
        }
        let step = if self.forced_at.is_some() { FORCE_TERMS } else { 1 };
        let promised = Term { number: (register.promised.number + step).min(COUNTER_MAX), proposer: store };
        self.phase = Phase::Preparing(promised);
        self.ask_now(facts.now);
        Some(Register { promised, record: None })
    }

    /// Proposes the first record of `term` once enough voters have promised that term. Returns the new register.
    fn prepare(&mut self, term: Term, register: &Register, facts: &Candidacy<'_>) -> Option<Register> {
        let mut record = self.inherited_record(term, register, facts)?;
        if self.is_forced() {
            self.forced_at = None;
            // If no voter has answered, the record has no members, which turns synchronous replication off.
            record.members = if record.voters.is_empty() { Vec::new() } else { vec![facts.myself.clone()] };
            // A forced takeover also withdraws this shard's open offers of slots.
            record.transfers.retain(|transfer| transfer.step != TransferStep::Offered);
        } else if register.active().is_some() && !facts.is_member {
            // The promises may have revealed a newer record. If it lists neither this master nor its sponsor, this
            // master may lack committed writes.
            let Some(sponsor) = facts.sponsor_in(&record) else {
                self.resign(facts.now);
                return None;
            };
            // Until the sponsor has promised this term, it could still acknowledge writes of an earlier master.
            if sponsor.promised != term {
                return None;
            }
            record.members.push(facts.myself.clone());
            record.members.sort_unstable();
        }
        debug_assert!(register.version().is_none_or(|newest| newest.term <= term), "a record's term never decreases");
        record.version = Version { term, serial: 0 };
        self.phase = if record.is_active() {
            Phase::Leading { committed: None, proposed: Some(record.clone()) }
        } else {
            Phase::Surveying
        };
        self.ask_now(facts.now);
        Some(Register { promised: term, record: Some(record) })
    }

    /// The record from which `term` starts. None while too few voters have promised the term.
    fn inherited_record(&self, term: Term, register: &Register, facts: &Candidacy<'_>) -> Option<Record> {
        let has_promised = |answer: &Answer| answer.promised == term;
        let newest = register.active();
        if let Some(newest) = newest
            && newest.has_quorum(|voter| self.answer_of(voter).is_some_and(has_promised))
        {
            return Some(newest.clone());
        }
        let is_first_record = newest.is_none() && self.have_all(facts.electors, has_promised);
        let is_forced_without_quorum = self.forced_at.is_some_and(|at| facts.now.since(at) >= FORCE_WAIT_US);
        if !is_first_record && !is_forced_without_quorum {
            return None;
        }
        // A new set has only this master as its member, and the nodes that have promised as its voters.
        Some(Record {
            members: vec![facts.myself.clone()],
            voters: self.answering(facts.electors, has_promised),
            transfers: newest.map(|newest| newest.transfers.clone()).unwrap_or_default(),
            ..Record::default()
        })
    }

    /// Makes the proposed record the committed one, once a quorum has stored it.
    fn commit(&mut self, now: MonoTime) {
        let Some(record) = self.proposed() else { return };
        debug_assert!(self.committed().is_none_or(|last| last.version < record.version), "records commit in order");
        debug_assert!(self.term() == Some(record.version.term), "a master commits only records of its own term");
        let has_stored =
            |answer: &Answer| answer.promised == record.version.term && answer.version == Some(record.version);
        if !record.has_quorum(|voter| self.answer_of(voter).is_some_and(has_stored)) {
            return;
        }
        if let Phase::Leading { committed, proposed } = &mut self.phase {
            *committed = proposed.take();
        }
        self.asking_since = None;
        match self.committed() {
            Some(record) if !record.is_active() => self.resign(now),
            // Notify the voters immediately, because the other shard of a slot transfer acts only on committed records.
            Some(record) if !record.transfers.is_empty() => self.ask_now(now),
            _ => {}
        }
    }

    /// Proposes `wanted` as the successor of the committed record, if it differs and no proposal is open. Returns a
    /// `Register` that the caller must merge into this node's register.
    ///
    /// A quorum must answer a survey first. An isolated master would otherwise store a record without its replicas,
    /// which would disqualify them from promotion once it reached the voters.
    pub fn propose(&mut self, now: MonoTime, mut wanted: Record) -> Option<Register> {
        if self.proposed().is_some() {
            return None;
        }
        let version = self.committed()?.version;
        // `wanted` is an edited clone of the committed record, so it still has the same version.
        if self.committed() == Some(&wanted) {
            self.asking_since = None;
            return None;
        }
        let since = self.begin_asking(now);
        if !self.has_heard(&wanted, since) {
            // Keep the committed voter list, so that new voters that do not answer cannot delay other changes.
            wanted.next_voters.clone_from(&self.committed()?.next_voters);
            if self.committed() == Some(&wanted) || !self.has_heard(&wanted, since) {
                return None;
            }
        }
        wanted.version = Version { serial: version.serial + 1, ..version };
        if let Phase::Leading { proposed, .. } = &mut self.phase {
            *proposed = Some(wanted.clone());
        }
        self.ask_now(now);
        Some(Register { promised: version.term, record: Some(wanted) })
    }

    /// Moves a record's voters one step toward the current electors, by joint consensus: first a quorum needs a
    /// majority of both `voters` and `next_voters`, then only of the new list.
    pub fn follow_electors(&self, record: &mut Record, electors: &[Elector]) {
        if !record.next_voters.is_empty() {
            record.voters = std::mem::take(&mut record.next_voters);
            return;
        }
        let voter = |elector: &Elector| match self.answers.get(&elector.name) {
            Some(answer) => Some(Voter { name: elector.name.clone(), store: answer.store }),
            // A silent elector stays a voter if it is one, but cannot become one.
            None => record.voters.iter().find(|voter| voter.name == elector.name).cloned(),
        };
        let mut voters: Vec<Voter> =
            electors.iter().filter(|elector| !elector.is_unsupported).filter_map(voter).collect();
        voters.sort_unstable();
        if voters != record.voters {
            record.next_voters = voters;
        }
    }

    /// Requests fresh answers until `stop_asking`. Returns the time from which answers count as fresh.
    pub fn begin_asking(&mut self, now: MonoTime) -> MonoTime {
        if self.asking_since.is_none() {
            self.ask_now(now);
        }
        *self.asking_since.get_or_insert(now)
    }

    pub fn stop_asking(&mut self) {
        self.asking_since = None;
    }

    /// Makes a request to the voters due immediately, and resets the backoff.
    pub fn ask_now(&mut self, now: MonoTime) {
        self.ask_at = now;
        self.retry_us = RETRY_US_MIN;
    }

    /// Whether a request to the voters is due. With `is_urgent`, requests repeat quickly even if no answer is needed.
    /// If one is due, the next is scheduled.
    pub fn poll_ask(&mut self, now: MonoTime, is_urgent: bool) -> bool {
        if now < self.ask_at {
            return false;
        }
        let interval_us = if self.is_asking() || is_urgent { self.retry_us.max(RETRY_US_MIN) } else { IDLE_US };
        self.ask_at = now.plus_us(interval_us);
        self.retry_us = (self.retry_us * 2).min(RETRY_US_MAX);
        true
    }

    /// When the next request to the voters is due.
    pub fn ask_at(&self) -> MonoTime {
        self.ask_at
    }

    pub fn is_asking(&self) -> bool {
        self.asking_since.is_some()
    }

    pub fn asking_since(&self) -> Option<MonoTime> {
        self.asking_since
    }

    pub fn is_forced(&self) -> bool {
        self.forced_at.is_some()
    }

    /// Has a quorum of voters answered since this node began to poll them?
    pub fn has_surveyed(&self, record: &Record) -> bool {
        self.asking_since.is_some_and(|since| self.has_heard(record, since))
    }

    /// Has a quorum of the voters of `record` answered at or after `since`?
    pub fn has_heard(&self, record: &Record, since: MonoTime) -> bool {
        record.has_quorum(|voter| self.answer_of(voter).is_some_and(|answer| answer.at >= since))
    }

    pub fn answers(&self) -> &BTreeMap<String, Answer> {
        &self.answers
    }

    /// The last record that a quorum has stored in this node's current term.
    pub fn committed(&self) -> Option<&Record> {
        if let Phase::Leading { committed, .. } = &self.phase { committed.as_ref() } else { None }
    }

    /// The record that this node has proposed, until a quorum has stored it.
    pub fn proposed(&self) -> Option<&Record> {
        if let Phase::Leading { proposed, .. } = &self.phase { proposed.as_ref() } else { None }
    }

    /// The term that this node is preparing or leading.
    pub fn term(&self) -> Option<Term> {
        match &self.phase {
            Phase::Surveying => None,
            Phase::Preparing(term) => Some(*term),
            Phase::Leading { .. } => self.committed().or(self.proposed()).map(|record| record.version.term),
        }
    }

    /// The voter's latest answer. It does not count if the node has replaced its state file, and so lost its promises.
    fn answer_of(&self, voter: &Voter) -> Option<&Answer> {
        self.answers.get(&voter.name).filter(|answer| answer.store == voter.store)
    }

    /// Whether every elector has given an answer that `is_wanted` accepts. A shard's first record needs all electors,
    /// because no quorum is defined without a record.
    fn have_all(&self, electors: &[Elector], is_wanted: impl Fn(&Answer) -> bool) -> bool {
        !electors.is_empty() && self.answering(electors, is_wanted).len() == electors.len()
    }

    /// The electors whose latest answer `is_wanted` accepts, as a sorted list of voters.
    fn answering(&self, electors: &[Elector], is_wanted: impl Fn(&Answer) -> bool) -> Vec<Voter> {
        let voter = |elector: &Elector| {
            let answer = self.answers.get(&elector.name).filter(|answer| is_wanted(answer))?;
            Some(Voter { name: elector.name.clone(), store: answer.store })
        };
        let mut voters: Vec<Voter> = electors.iter().filter_map(voter).collect();
        voters.sort_unstable();
        voters
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A proposer with its register, and the registers of four voters.
    struct Bench {
        proposer: Proposer,
        myself: Member,
        register: Register,
        sponsor: Option<Sponsor>,
        now: MonoTime,
    }

    impl Bench {
        fn new(copy: u64) -> Bench {
            let myself = Member { copy: CopyId(copy), address: format!("node-{copy}") };
            Bench {
                proposer: Proposer::default(),
                myself,
                register: Register::default(),
                sponsor: None,
                now: MonoTime(1),
            }
        }

        /// Exchanges registers with the reachable voters until nothing changes, while moving the voter list toward
        /// these electors.
        fn run(&mut self, voters: &mut [Register; 4], reachable: &[usize], electors: &[usize]) {
            let elector = |index: &usize| Elector { name: index.to_string(), is_unsupported: false };
            let electors: Vec<Elector> = electors.iter().map(elector).collect();
            for _ in 0..12 {
                self.now = self.now.plus_us(200_000);
                let is_member = self.register.active().is_some_and(|record| record.has_member(self.myself.copy));
                let (now, myself, sponsor, electors) = (self.now, &self.myself, self.sponsor, &electors);
                let facts =
                    Candidacy { now, myself, is_member, sponsor, is_enabled: true, is_endorsed: true, electors };
                let mut news = self.proposer.advance(StoreId(myself.copy.0), &self.register, &facts);
                if let Some(mut wanted) = self.proposer.committed().cloned() {
                    self.proposer.follow_electors(&mut wanted, electors);
                    news = self.proposer.propose(now, wanted);
                }
                if let Some(news) = &news {
                    _ = self.register.merge(news);
                }
                for &index in reachable {
                    voters[index].merge(&self.register);
                    self.register.merge(&voters[index]);
                    let (promised, version) = (voters[index].promised, voters[index].version());
                    let answer =
                        Answer { store: StoreId(100 + index as u64), promised, version, at: now, sentinel: None };
                    self.proposer.handle_answer(&index.to_string(), answer);
                }
            }
        }

        fn voters(&self) -> Option<Vec<&str>> {
            Some(self.proposer.committed()?.all_voters().map(|voter| voter.name.as_str()).collect())
        }
    }

    #[test]
    fn a_first_record_needs_every_elector_and_later_ones_a_majority() {
        let (mut voters, mut master) = (Default::default(), Bench::new(1));
        master.run(&mut voters, &[0, 1], &[0, 1, 2]);
        assert_eq!(master.voters(), None);
        master.run(&mut voters, &[0, 1, 2], &[0, 1, 2]);
        assert_eq!(master.voters(), Some(vec!["0", "1", "2"]));
        master.run(&mut voters, &[0, 3], &[0, 1, 3]);
        assert_eq!(master.voters(), Some(vec!["0", "1", "2"]));
        master.run(&mut voters, &[0, 1, 3], &[0, 1, 3]);
        assert_eq!(master.voters(), Some(vec!["0", "1", "3"]));
    }

    #[test]
    fn a_node_outside_the_set_takes_the_record_once_a_member_that_sponsors_it_has_promised_its_term() {
        let (mut voters, mut master, mut other) = (Default::default(), Bench::new(1), Bench::new(2));
        master.run(&mut voters, &[0, 1, 2], &[0, 1, 2]);
        let mut run_with = |copy, promised| {
            other.sponsor = Some(Sponsor { copy: CopyId(copy), promised });
            other.run(&mut voters, &[0, 1, 2], &[0, 1, 2]);
            (other.proposer.term(), other.proposer.committed().map(Record::shown_members))
        };
        assert_eq!(run_with(3, master.register.promised), (None, None));
        let (Some(term), None) = run_with(1, master.register.promised) else { panic!("it waits for the promise") };
        assert_eq!(run_with(1, term), (Some(term), Some("node-1,node-2".to_owned())));
    }

    #[test]
    fn a_node_outside_the_set_disturbs_nobody_unless_it_is_forced() {
        let (mut voters, mut master, mut other) = (Default::default(), Bench::new(1), Bench::new(2));
        master.run(&mut voters, &[0, 1, 2], &[0, 1, 2]);
        let before = voters.clone();
        other.run(&mut voters, &[0, 1, 2], &[0, 1, 2]);
        assert_eq!((other.voters(), &voters), (None, &before));
        other.proposer.force(other.now);
        other.run(&mut voters, &[2], &[0, 1, 2]);
        assert_eq!(other.voters(), Some(vec!["2"]));
        master.run(&mut voters, &[0, 1, 2], &[0, 1, 2]);
        assert_eq!(master.voters(), None);
    }
}
