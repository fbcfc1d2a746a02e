//! A point-in-time snapshot of one slot in all databases, for migration. A key that is about to change is copied first,
//! as in `snapshot`. A slot scan and a full snapshot can run at the same time.
//!
//! Deliberately absent: time slices, and sending the pieces.

use std::collections::BTreeSet;

use super::piece::{Pieces, SnapshotPiece};
use super::retention::Retention;
use super::snapshot::{SnapshotState, SnapshotStep};
use super::state::Keys;
use super::{DbIndex, Keyspace, OnDue};
use crate::base::{Account, KeyHasher, Slot};
use crate::storage::EntryRef;
use crate::storage::table::first_hash_of;

/// A scan step stops after this many bytes of entries, even in the middle of a segment.
const STEP_BYTES: usize = 256 * 1024;

/// A running scan of one slot.
pub(super) struct SlotWalk {
    slot: Slot,
    /// The first position not yet scanned: a database number and a hash.
    next: (u16, u64),
    /// Later positions whose entries were already copied, or were created after the scan began.
    taken: BTreeSet<(u16, u64)>,
    now: i64,
    pieces: Pieces,
}

/// Whether `entry` has not expired. An expired key counts as absent, and its deletion is propagated separately.
fn is_live(entry: EntryRef<'_>, now: i64) -> bool {
    entry.expire_at().is_none_or(|at| at >= now)
}

impl SlotWalk {
    #[cold]
    pub(super) fn take_before_change(
        &mut self,
        retention: &mut Retention,
        keys: &mut Keys<'_>,
        db: DbIndex,
        hash: u64,
    ) {
        let place = (db.0, hash);
        if KeyHasher::slot_of(hash) != self.slot || place < self.next || !self.taken.insert(place) {
            return;
        }
        let SlotWalk { pieces, now, .. } = self;
        keys.visit_hash(hash, |entry| {
            if is_live(entry, *now) {
                pieces.push(retention, db, entry);
            }
        });
    }
}

impl Keyspace {
    /// Starts the scan of a slot. Only one can run at a time. The keyspace must be ordered by slot.
    pub fn begin_slot_walk(&mut self, slot: Slot) {
        let snapshot = self.snapshot.get_or_insert_with(|| Box::new(SnapshotState::idle(&self.snapshot_in_flight)));
        assert!(snapshot.slot.is_none(), "a walk ends before the next begins");
        snapshot.slot = Some(SlotWalk {
            slot,
            next: (0, first_hash_of(slot)),
            taken: BTreeSet::new(),
            // A master that only hides expired keys, as in import mode, leaves their deletion to the target.
            now: if self.policy.on_due == OnDue::Hide { i64::MIN } else { self.now.0 },
            pieces: Pieces::new(Account::SlotMigration, &self.snapshot_in_flight),
        });
    }

    /// Copies at most a few hundred entries. Returns the full pieces, or all remaining pieces at the end of the scan.
    pub fn slot_walk_step(&mut self) -> (SnapshotStep, Vec<SnapshotPiece>) {
        let Some(walk) = self.snapshot.as_mut().and_then(|snapshot| snapshot.slot.as_mut()) else {
            return (SnapshotStep::Done, Vec::new());
        };
        let (db, hash) = walk.next;
        let table = self.dbs[usize::from(db)].table();
        let SlotWalk { taken, pieces, now, .. } = walk;
        let mut shown = 0;
        let mut of_this_step = Vec::new();
        let next = table.visit_segment(hash, |hash, entry| {
            if !taken.is_empty() && taken.contains(&(db, hash)) {
                return true;
            }
            if shown >= STEP_BYTES {
                return false;
            }
            shown += entry.used() + entry.shared_bytes();
            of_this_step.push((db, hash));
            if is_live(entry, *now) {
                pieces.push(&mut self.garbage.retention, DbIndex(db), entry);
            }
            true
        });
        walk.next = match next {
            Some(next) if next == hash => {
                taken.extend(of_this_step);
                (db, hash)
            }
            Some(next) => (db, next),
            None => (db + 1, first_hash_of(walk.slot)),
        };
        if usize::from(walk.next.0) < self.dbs.len() {
            return (SnapshotStep::More, walk.pieces.take_full());
        }
        walk.pieces.complete();
        let pieces = walk.pieces.take_full();
        self.end_slot_walk();
        (SnapshotStep::Done, pieces)
    }

    /// Takes the pieces that commands have filled since the last step of the scan.
    pub fn take_slot_pieces(&mut self) -> Vec<SnapshotPiece> {
        let walk = self.snapshot.as_mut().and_then(|snapshot| snapshot.slot.as_mut());
        walk.map(|walk| walk.pieces.take_full()).unwrap_or_default()
    }

    /// Aborts the scan of the slot.
    pub fn end_slot_walk(&mut self) {
        if let Some(snapshot) = &mut self.snapshot {
            snapshot.slot = None;
            if snapshot.is_idle() {
                self.snapshot = None;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::base::{KeyOrder, Rng};
    use crate::keyspace::KeepTtl;
    use crate::storage::{NewValue, Type, Value};

    #[test]
    fn expired_keys_move_only_if_they_are_not_about_to_be_deleted() {
        for (on_due, expected) in [(OnDue::Delete, 0), (OnDue::Hide, 1)] {
            let mut keyspace = Keyspace::new(1, 1, KeyOrder::BySlot);
            keyspace.db(DbIndex(0)).set_value(b"k", Type::String, NewValue::Int(1), KeepTtl::At(5));
            (keyspace.now.0, keyspace.policy.on_due) = (10, on_due);
            keyspace.begin_slot_walk(Slot::of_key(b"k"));
            assert_eq!(keyspace.slot_walk_step().1.iter().flat_map(|piece| piece.iter()).count(), expected);
        }
    }

    #[test]
    fn an_export_yields_every_key_of_its_slot_once_with_its_original_value() {
        let (mut rng, slot) = (Rng::new(3), Slot::of_key(b"{tag}"));
        for round in 0..20 {
            let mut keyspace = Keyspace::new(2, round, KeyOrder::BySlot);
            let mut model = BTreeMap::new();
            let keys = 1 + rng.below(6000);
            let change = |keyspace: &mut Keyspace, model: &mut BTreeMap<(u16, Vec<u8>), i64>, rng: &mut Rng| {
                let (number, db) = (rng.below(keys), rng.below(2) as u16);
                let is_of_slot = number % 4 != 0;
                let key = if is_of_slot { format!("{{tag}}:{number}") } else { format!("key:{number}") }.into_bytes();
                if rng.below(3) == 0 {
                    keyspace.db(DbIndex(db)).delete(&key);
                    model.remove(&(db, key));
                    return;
                }
                let value = rng.below(1 << 40) as i64;
                keyspace.db(DbIndex(db)).set_value(&key, Type::String, NewValue::Int(value), KeepTtl::Clear);
                if is_of_slot {
                    model.insert((db, key), value);
                }
            };
            for _ in 0..keys * 2 {
                change(&mut keyspace, &mut model, &mut rng);
            }
            let (expected, mut seen) = (model.clone(), Vec::new());
            keyspace.begin_slot_walk(slot);
            // A full snapshot may begin and end at any time during the walk.
            let cut_at = rng.below(20);
            for step in 0.. {
                for _ in 0..rng.below(40) {
                    change(&mut keyspace, &mut model, &mut rng);
                }
                if step == cut_at {
                    keyspace.begin_snapshot();
                }
                keyspace.snapshot_step();
                let (end, pieces) = keyspace.slot_walk_step();
                for piece in &pieces {
                    seen.extend(piece.iter().map(|(db, entry)| match entry.value() {
                        Value::Int(number) => ((db.0, entry.key().to_vec()), number),
                        _ => panic!("the test stores integers"),
                    }));
                }
                if end == SnapshotStep::Done {
                    break;
                }
            }
            let count = seen.len();
            assert_eq!(seen.into_iter().collect::<BTreeMap<_, _>>(), expected, "round {round}");
            assert_eq!(count, expected.len(), "round {round}: shown twice");
            while keyspace.snapshot_step() == SnapshotStep::More {}
            assert!(keyspace.snapshot.is_none());
        }
    }
}
