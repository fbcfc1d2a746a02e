//! Builds a `Zset` bottom-up from members that arrive in order. Each leaf and index segment is allocated once, and no
//! member is searched for.

use std::cmp::Ordering;
use std::collections::BTreeSet;

use super::Zset;
use super::score_index::ScoreIndex;
use super::score_leaf::{MEMBERS_MAX, ScoreLeaf, compare};
use super::score_tree::ScoreTree;
use crate::base::{HashSeed, Texts};

/// The maximum number of members that the builder accepts. It bounds the temporary memory, which is 16 bytes per
/// member.
const BUILT_MAX: usize = 1 << 23;

/// A sorted set under construction.
pub struct ZsetBuilder {
    seed: HashSeed,
    /// Whether the members arrive in ascending or descending order; None until there are two.
    order: Option<Ordering>,
    /// The completed leaves, in input order.
    leaves: Vec<ScoreLeaf>,
    /// The members not yet stored in a leaf. `last` is the most recently added member.
    pending: Texts,
    last: Vec<u8>,
    /// The hash and score of every member.
    entries: Vec<(u64, f64)>,
}

impl ZsetBuilder {
    pub fn new(seed: HashSeed) -> ZsetBuilder {
        let leaves = Vec::new();
        let last = Vec::new();
        let entries = Vec::new();
        ZsetBuilder { seed, order: None, leaves, pending: Texts::default(), last, entries }
    }

    /// Adds the next member of an ascending or descending sequence. Returns false if the member is out of order or the
    /// builder is full. The caller must then call `finish`, and insert this member and the later ones into the result.
    pub fn push(&mut self, score: f64, member: &[u8]) -> bool {
        if let Some(&(_, last_score)) = self.entries.last() {
            let order = compare((last_score, &self.last), (score, member));
            if order.is_eq() || *self.order.get_or_insert(order) != order || self.entries.len() == BUILT_MAX {
                return false;
            }
        }
        member.clone_into(&mut self.last);
        self.pending.push(member);
        self.entries.push((self.seed.hash(member), score));
        if self.pending.len() == MEMBERS_MAX {
            self.pack_pending();
        }
        true
    }

    /// Returns the completed set, or None if a member occurs twice.
    pub fn finish(mut self) -> Option<Zset> {
        self.pack_pending();
        if self.is_descending() {
            self.leaves.reverse();
        }
        let ZsetBuilder { seed, leaves, mut entries, .. } = self;
        let tree = ScoreTree::from_leaves(leaves);
        entries.sort_unstable_by_key(|entry| entry.0);
        let repeated: Vec<u64> = entries.windows(2).filter(|two| two[0].0 == two[1].0).map(|two| two[0].0).collect();
        if !repeated.is_empty() {
            let mut seen = BTreeSet::new();
            let mut suspects = tree.iter().filter(|(_, member)| repeated.binary_search(&seed.hash(member)).is_ok());
            if !suspects.all(|(_, member)| seen.insert(member)) {
                return None;
            }
        }
        Some(Zset { tree, index: ScoreIndex::from_sorted(&entries), seed })
    }

    fn is_descending(&self) -> bool {
        self.order == Some(Ordering::Greater)
    }

    fn pack_pending(&mut self) {
        let scores = self.entries[self.entries.len() - self.pending.len()..].iter().map(|entry| entry.1);
        let mut members: Vec<(f64, &[u8])> = scores.zip(self.pending.iter()).collect();
        if self.is_descending() {
            members.reverse();
        }
        let first_new = self.leaves.len();
        let mut rest = &members[..];
        while !rest.is_empty() {
            let leaf = ScoreLeaf::from_prefix(rest);
            rest = &rest[leaf.count()..];
            self.leaves.push(leaf);
        }
        if self.is_descending() {
            self.leaves[first_new..].reverse();
        }
        self.pending.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::Rng;

    #[test]
    fn a_built_set_holds_its_members_and_accepts_changes() {
        let mut rng = Rng::new(1);
        let counts: &[usize] = if cfg!(miri) { &[0, 1, 130] } else { &[0, 1, 2, 64, 65, 129, 64 * 128 + 1, 40_000] };
        for (&count, is_descending) in counts.iter().flat_map(|count| [(count, false), (count, true)]) {
            let mut member = |n: usize| {
                let padding = if count < 200 || n > 39_000 { rng.below(700) as usize } else { 0 };
                (rng.below(50) as f64 / 2.0, format!("{n}{}", "-".repeat(padding)).into_bytes())
            };
            let mut members: Vec<(f64, Vec<u8>)> = (0..count).map(&mut member).collect();
            members.sort_by(|a, b| compare((a.0, &a.1), (b.0, &b.1)));
            let mut builder = ZsetBuilder::new(HashSeed::new(2));
            let push = |(score, member): &(f64, Vec<u8>)| builder.push(*score, member);
            assert!(if is_descending { members.iter().rev().all(push) } else { members.iter().all(push) });
            let mut zset = builder.finish().unwrap();
            zset.check_invariants();
            assert!(zset.tree().iter().eq(members.iter().map(|(score, member)| (*score, &member[..]))));
            members.iter().step_by(3).for_each(|(score, member)| _ = zset.insert(member, score + 1.0));
            zset.check_invariants();
            assert_eq!(zset.remove_range(0..u64::MAX, |_, _| {}), count as u64);
            zset.check_invariants();
        }
    }

    #[test]
    fn disorder_and_duplicates_are_detected() {
        let mut builder = ZsetBuilder::new(HashSeed::new(2));
        assert!(builder.push(1.0, b"a") && builder.push(2.0, b"b"));
        assert!(!builder.push(2.0, b"b") && !builder.push(2.0, b"a"));
        assert!(builder.push(3.0, b"a"));
        assert!(builder.finish().is_none());
    }
}
