//! Decides which slots to move. Slots move only from masters above their share to masters below it, in long ranges.

use std::collections::BTreeMap;

use crate::base::Slot;
use russet_protocols::cluster::SlotSet;

/// A tolerance for rounding errors, so that no slot is moved without a real gain.
const EPSILON: f64 = 1e-6;

/// Which masters may lose slots.
#[derive(Clone, Copy)]
pub(super) enum Scope {
    /// All masters may lose slots. Nothing moves if every master is within the fraction `threshold` of its target
    /// share.
    All { threshold: f64 },
    /// Only masters of weight zero.
    Drain,
}

/// Plans a rebalance from each master's slots and weight, and each slot's load, which must be positive. Returns the
/// slots to move, keyed by the indexes of source and target.
pub(super) fn balance(masters: &[(&SlotSet, f64)], loads: &[f64], scope: Scope) -> BTreeMap<(usize, usize), SlotSet> {
    let load_of = |slots: &SlotSet| slots.iter().map(|slot| loads[slot.index()]).sum::<f64>();
    let unit = masters.iter().map(|(slots, _)| load_of(slots)).sum::<f64>()
        / masters.iter().map(|(_, weight)| weight).sum::<f64>();
    let mut excess: Vec<f64> = masters.iter().map(|(slots, weight)| load_of(slots) - unit * weight).collect();
    let is_drain_only = match scope {
        Scope::All { threshold } => {
            masters.iter().zip(&excess).all(|((_, weight), excess)| excess.abs() <= unit * weight * threshold)
        }
        Scope::Drain => true,
    };
    let (sources, targets): (Vec<usize>, Vec<usize>) =
        (0..masters.len()).partition(|index| masters[*index].1 == 0.0 || (!is_drain_only && excess[*index] > 0.0));
    let mut moves: BTreeMap<_, SlotSet> = BTreeMap::new();
    let mut current = None;
    for source in sources {
        let slots: Vec<Slot> = masters[source].0.iter().collect();
        let is_drained = masters[source].1 == 0.0;
        // Keep one slot unless the master is being drained, because a master that loses its last slot becomes a
        // replica.
        for slot in slots.into_iter().skip(usize::from(!is_drained)).rev() {
            let load = loads[slot.index()];
            let emptiest = || targets.iter().copied().min_by(|one, other| excess[*one].total_cmp(&excess[*other]));
            let Some(target) = current.filter(|target: &usize| -excess[*target] >= load / 2.0).or_else(emptiest) else {
                break;
            };
            if is_drained || (excess[source] >= load / 2.0 && excess[source] - excess[target] > load + EPSILON) {
                excess[source] -= load;
                excess[target] += load;
                moves.entry((source, target)).or_default().insert(slot);
                current = Some(target);
            }
        }
    }
    moves
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::topology::all_slots;
    use crate::base::SLOTS;

    const EXACT: Scope = Scope::All { threshold: 0.0 };

    /// Applies a plan and returns the number of moved slots.
    fn apply(owners: &mut Vec<SlotSet>, weights: &[f64], loads: &[f64], scope: Scope) -> usize {
        owners.resize(weights.len(), SlotSet::default());
        let moves = balance(&owners.iter().zip(weights.iter().copied()).collect::<Vec<_>>(), loads, scope);
        for ((source, target), slots) in &moves {
            owners[*source] = owners[*source].without(slots);
            for slot in slots.iter() {
                owners[*target].insert(slot);
            }
        }
        assert_eq!(owners.iter().map(SlotSet::len).sum::<usize>(), SLOTS);
        moves.values().map(SlotSet::len).sum()
    }

    #[test]
    fn growing_moves_only_the_new_share_and_draining_moves_everything() {
        let (mut owners, loads) = (vec![all_slots()], vec![1.0; SLOTS]);
        for count in 2..=12 {
            let moved = apply(&mut owners, &vec![1.0; count], &loads, EXACT);
            assert_eq!(moved, owners[count - 1].len());
            assert!(owners.iter().all(|slots| slots.len().abs_diff(SLOTS / count) <= count / 2));
            assert_eq!(apply(&mut owners, &vec![1.0; count], &loads, Scope::All { threshold: 0.01 }), 0);
        }
        apply(&mut owners, &[&[1.0, 3.0][..], &[0.0; 10]].concat(), &loads, Scope::Drain);
        assert_eq!((owners[0].len(), owners[1].len()), (SLOTS / 4, SLOTS / 4 * 3));
    }

    #[test]
    fn a_dominant_slot_does_not_move_back_and_forth() {
        let (mut owners, mut loads) = (vec![all_slots()], vec![1.0; SLOTS]);
        loads[9000] = 1e6;
        let moved = [(); 4].map(|()| apply(&mut owners, &[1.0; 3], &loads, EXACT));
        assert_eq!(moved[3], 0);
        assert!(owners.iter().all(|slots| !slots.is_empty()));
    }
}
