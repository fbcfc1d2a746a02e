//! The record of a shard's in-sync set, and the register in which each node keeps its copy.

use serde::{Deserialize, Serialize};

/// Identifies a state file. A node that loses the file becomes another voter, so that no quorum relies on its lost
/// promises.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct StoreId(pub u64);

/// Identifies a copy of the data. It changes whenever the node may have lost a write that it acknowledged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct CopyId(pub u64);

/// A term identifies one master's tenure. No two proposers use the same term.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Term {
    pub number: u64,
    pub(crate) proposer: StoreId,
}

/// A record's version, which orders the records of a shard.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Version {
    pub term: Term,
    pub serial: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Voter {
    /// A prefix of the voter's node ID or sentinel ID.
    pub name: String,
    pub store: StoreId,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Member {
    pub copy: CopyId,
    /// The member's address, used only for display to operators.
    pub address: String,
}

/// One shard's state in the ownership transfer of a slot migration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transfer {
    /// The name of the migration.
    pub name: String,
    /// The other shard.
    pub peer: String,
    /// The transferred slots, as inclusive ranges.
    pub slots: Vec<(u16, u16)>,
    pub step: TransferStep,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TransferStep {
    /// The source has offered the slots, and no longer serves them unless the target refuses them.
    Offered,
    /// The target owns the slots that this version of the source's record offered.
    Taken(Version),
    /// The target will never accept the slots that this version of the source's record offered.
    Refused(Version),
}

/// The members that have every acknowledged write of a shard, and the voters that store this record.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    pub version: Version,
    /// The members, sorted and including the master. Empty if synchronous replication has been turned off.
    pub members: Vec<Member>,
    /// The voters, in sorted order.
    pub voters: Vec<Voter>,
    /// The voters that are replacing `voters`. A quorum needs a majority of both lists meanwhile.
    pub(crate) next_voters: Vec<Voter>,
    pub transfers: Vec<Transfer>,
}

/// A node's stored state for one shard. Both fields only grow, so messages may be lost, repeated or reordered.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Register {
    /// The highest term that the node has seen. The node does not count toward a quorum for any lower term.
    pub promised: Term,
    pub record: Option<Record>,
}

impl Voter {
    /// The voter name of the node or sentinel with this ID: the ID's first 16 bytes.
    pub fn name_of(id: &str) -> &str {
        id.get(..16).unwrap_or(id)
    }
}

impl Record {
    /// Is synchronous replication in effect? A record without members turns it off.
    pub(crate) fn is_active(&self) -> bool {
        !self.members.is_empty()
    }

    pub fn is_proposed_by(&self, store: StoreId) -> bool {
        self.version.term.proposer == store
    }

    pub fn has_member(&self, copy: CopyId) -> bool {
        self.members.iter().any(|member| member.copy == copy)
    }

    /// Does `agrees` hold for a majority of the voters and, during a change of voters, of the next voters too?
    pub fn has_quorum(&self, agrees: impl Fn(&Voter) -> bool) -> bool {
        let has_majority = |voters: &[Voter]| voters.iter().filter(|voter| agrees(voter)).count() > voters.len() / 2;
        has_majority(&self.voters) && (self.next_voters.is_empty() || has_majority(&self.next_voters))
    }

    /// The current and the next voters. A voter in both lists occurs twice.
    pub fn all_voters(&self) -> impl Iterator<Item = &Voter> {
        self.voters.iter().chain(&self.next_voters)
    }

    /// The members' addresses, separated by commas.
    pub fn shown_members(&self) -> String {
        self.members.iter().map(|member| member.address.as_str()).collect::<Vec<_>>().join(",")
    }
}

impl Register {
    /// The record, unless there is none or synchronous replication has been turned off.
    pub fn active(&self) -> Option<&Record> {
        self.record.as_ref().filter(|record| record.is_active())
    }

    pub fn version(&self) -> Option<Version> {
        self.record.as_ref().map(|record| record.version)
    }

    /// Merges the newer fields of `other`. Returns true if anything changed.
    pub(crate) fn merge(&mut self, other: &Register) -> bool {
        let has_newer_record = other.version() > self.version();
        if has_newer_record {
            self.record.clone_from(&other.record);
        }
        // Storing a record implies a promise of its term.
        let record_term = self.version().unwrap_or_default().term;
        let promised = other.promised.max(record_term);
        let has_higher_promise = promised > self.promised;
        if has_higher_promise {
            self.promised = promised;
        }
        has_newer_record || has_higher_promise
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn voters(stores: &[u64]) -> Vec<Voter> {
        stores.iter().map(|store| Voter { name: store.to_string(), store: StoreId(*store) }).collect()
    }

    #[test]
    fn a_change_of_voters_needs_a_majority_of_both_lists() {
        let mut record = Record { voters: voters(&[1, 2, 3]), ..Record::default() };
        let agrees = |record: &Record, stores: &[u64]| record.has_quorum(|voter| stores.contains(&voter.store.0));
        assert!(agrees(&record, &[1, 2]) && !agrees(&record, &[1, 4, 5]));
        record.next_voters = voters(&[3, 4, 5]);
        assert!(agrees(&record, &[1, 3, 4]) && !agrees(&record, &[1, 2, 3]) && !agrees(&record, &[3, 4, 5]));
        assert!(!agrees(&Record::default(), &[1]));
    }

    #[test]
    fn registers_converge_in_any_order() {
        let term = |number| Term { number, proposer: StoreId(1) };
        let with = |number, serial| Register {
            promised: Term::default(),
            record: Some(Record { version: Version { term: term(number), serial }, ..Record::default() }),
        };
        let all = [with(1, 9), with(2, 0), Register { promised: term(3), record: None }];
        for order in [[0, 1, 2], [2, 1, 0], [1, 0, 2]] {
            let mut register = Register::default();
            for index in order {
                _ = register.merge(&all[index]);
            }
            assert_eq!((register.promised, register.version()), (term(3), all[1].version()));
            assert!(all.iter().all(|other| !register.merge(other)));
        }
    }
}
