//! A hash index over the members of a result, for unions and intersections.

use smallvec::SmallVec;

use crate::base::HashSeed;

/// A short member needs no allocation.
pub(super) type Member = SmallVec<u8, 16>;
pub(super) type Scored = (f64, Member);

/// The table is at most half full, so no index has all its bits set.
const EMPTY: usize = usize::MAX;

/// Uses linear probing. A slot holds a member's index in its low bits, and hash bits above them.
pub(super) struct MemberIndex {
    slots: Vec<usize>,
    seed: HashSeed,
}

/// Where an absent member belongs.
pub(super) struct Vacancy {
    slot: usize,
    tag: usize,
}

impl MemberIndex {
    /// Indexes distinct members, with space for `capacity` of them.
    pub(super) fn new(members: &[Scored], capacity: usize, seed: HashSeed) -> MemberIndex {
        let mut index = MemberIndex { slots: vec![EMPTY; (2 * capacity + 1).next_power_of_two()], seed };
        for (at, (_, member)) in members.iter().enumerate() {
            if let Err(Vacancy { slot, tag }) = index.find(members, member) {
                index.slots[slot] = tag | at;
            }
        }
        index
    }

    /// The index of `member` in `members`.
    #[inline]
    pub(super) fn find(&self, members: &[Scored], member: &[u8]) -> Result<usize, Vacancy> {
        let hash = self.seed.hash(member) as usize;
        let mask = self.slots.len() - 1;
        let mut slot = hash & mask;
        let tag = hash & !mask;
        while self.slots[slot] != EMPTY {
            // If the slot has a different tag, XOR leaves high bits set and the index is out of range.
            let at = self.slots[slot] ^ tag;
            if members.get(at).is_some_and(|candidate| *candidate.1 == *member) {
                return Ok(at);
            }
            slot = (slot + 1) & mask;
        }
        Err(Vacancy { slot, tag })
    }

    /// Indexes the last of `members`, for which `find` has just returned `vacancy`.
    pub(super) fn add_last(&mut self, members: &[Scored], vacancy: Vacancy) {
        if 2 * members.len() < self.slots.len() {
            self.slots[vacancy.slot] = vacancy.tag | (members.len() - 1);
        } else {
            *self = MemberIndex::new(members, members.len(), self.seed);
        }
    }
}
