//! Tracks reads and writes of the keys that the `sizing` simulation samples. These events feed the simulation. They
//! also provide the idle time of evicted keys under policies whose access bits hold no time.

use super::report::Curve;
use super::{Cause, KeyId};
use crate::base::UnixMillis;
use crate::keyspace::sizing::{Item, Setup, Sizing};
use crate::keyspace::{DbIndex, KeyspaceStats, footprint};
use crate::storage::EntryRef;

/// The sizes of the directly mapped tables `last_uses` and `repeats`.
const SLOTS: usize = 4096;
const REPEAT_SLOTS: usize = 4 * SLOTS;

#[derive(Default)]
pub(super) struct Uses {
    sizing: Sizing,
    /// Caches `sizing.threshold()`.
    threshold: u32,
    /// Whether the sizing simulation has started. It allocates its memory only when the first key is read.
    is_started: bool,
    is_obsolete: bool,
    setup: Option<Setup>,
    exempt: Vec<DbIndex>,
    /// Tags of recent reads. A repeated read with the same tag is not passed to the sizing simulation until `epoch`
    /// changes, which bounds the cost of hot keys.
    repeats: Vec<u32>,
    epoch: u32,
    /// Sampled keys with the Unix time of their last access. A key keeps its slot until it is removed, because
    /// replacing entries would bias the sample toward short idle times.
    last_uses: Vec<(KeyId, i64)>,
}

impl Uses {
    pub(super) fn configure(&mut self, setup: Setup, exempt: &[DbIndex]) {
        if self.is_obsolete {
            *self = Uses::default();
        }
        exempt.clone_into(&mut self.exempt);
        self.setup = Some(setup);
        self.apply_setup();
    }

    /// Starts the sizing simulation. Returns false if it was already started.
    pub(super) fn start(&mut self) -> bool {
        let is_first = !std::mem::replace(&mut self.is_started, true);
        if is_first {
            self.apply_setup();
        }
        is_first
    }

    /// Stops sampling until the next call of `configure`, which discards the sizing simulation.
    pub(super) fn clear(&mut self) {
        self.is_obsolete = self.is_obsolete || self.threshold > 0;
        self.threshold = 0;
    }

    #[inline(always)]
    pub(super) fn covers(&self, hash: u64) -> bool {
        (hash as u32) < self.threshold
    }

    #[inline(always)]
    pub(super) fn wants_read(&self, db: DbIndex, hash: u64) -> bool {
        self.covers(hash) && {
            let (index, tag) = self.repeat_of(db, hash);
            self.repeats[index] != tag
        }
    }

    /// Records a read. Returns true if an immediate repetition of the read can be skipped.
    pub(super) fn read(
        &mut self,
        id: KeyId,
        db: DbIndex,
        found: Option<EntryRef<'_>>,
        now: UnixMillis,
        all: &KeyspaceStats,
    ) -> bool {
        let item = found.map(|entry| self.note_use(id, db, entry, now));
        let is_settled = self.sizing.read(id.0, item, now, all);
        if !is_settled {
            self.forget_repeats();
        }
        is_settled
    }

    pub(super) fn write(&mut self, id: KeyId, db: DbIndex, entry: EntryRef<'_>, now: UnixMillis) {
        let item = self.note_use(id, db, entry, now);
        self.sizing.write(id.0, item, now);
        self.forget_repeats();
    }

    pub(super) fn resize(&mut self, id: KeyId, entry: EntryRef<'_>) {
        self.sizing.resize(id.0, footprint::estimate(entry));
    }

    /// Records the removal of a key. Returns the Unix time of its last use, if it is known.
    pub(super) fn remove(&mut self, id: KeyId, cause: Cause) -> Option<i64> {
        if matches!(cause, Cause::Deleted | Cause::Unknown) {
            self.sizing.delete(id.0);
        }
        // Clear only this key's entry in `repeats`, because the removal does not affect reads of other keys.
        if let Some(tag) = self.repeats.get_mut((id.0 >> 32) as usize % REPEAT_SLOTS) {
            *tag = 0;
        }
        let slot = self.last_uses.get_mut(id.0 as usize % SLOTS).filter(|(owner, _)| *owner == id)?;
        Some(std::mem::take(slot).1)
    }

    pub(super) fn skip_repeats(&mut self, db: DbIndex, hash: u64) {
        let (index, tag) = self.repeat_of(db, hash);
        self.repeats[index] = tag;
    }

    pub(super) fn forget_repeats(&mut self) {
        self.epoch = self.epoch.wrapping_add(0x9e37_79b9);
        self.threshold = self.threshold.min(self.sizing.threshold());
    }

    /// The expected hit ratio by memory limit. None if eviction is disabled.
    pub(super) fn curve(&self) -> Option<Curve> {
        let setup = self.setup.filter(|setup| setup.eviction.is_some() && setup.limit_bytes > 0)?;
        let advice = self.sizing.advice();
        let advice = if self.is_obsolete { None } else { advice };
        let (hit_ratios, reads, is_reliable) =
            advice.map(|advice| (advice.hit_ratios, advice.reads, advice.is_reliable)).unwrap_or_default();
        Some(Curve { maxmemory: setup.limit_bytes as u64, hit_ratios, reads, is_reliable })
    }

    pub(super) fn memory_bytes(&self) -> usize {
        let tables = footprint::of_vec(&self.repeats) + footprint::of_vec(&self.last_uses);
        tables + footprint::of_vec(&self.exempt) + self.sizing.memory_bytes()
    }

    fn apply_setup(&mut self) {
        let Some(setup) = self.setup else { return };
        if !self.is_started {
            return;
        }
        self.sizing.configure(setup);
        let threshold = self.sizing.threshold();
        // Reset the tables when the sample grows: keys that rejoin it may have been used or removed since they left it.
        if threshold == 0 || threshold > self.threshold {
            let (repeat_slots, slots) = if threshold == 0 { (0, 0) } else { (REPEAT_SLOTS, SLOTS) };
            self.repeats = vec![0; repeat_slots];
            self.last_uses = vec![Default::default(); slots];
        }
        self.threshold = threshold;
    }

    /// The index and the tag of a read in `repeats`.
    #[inline(always)]
    fn repeat_of(&self, db: DbIndex, hash: u64) -> (usize, u32) {
        (hash as usize % REPEAT_SLOTS, (hash >> 16) as u32 ^ u32::from(db.0) ^ self.epoch)
    }

    fn note_use(&mut self, id: KeyId, db: DbIndex, entry: EntryRef<'_>, now: UnixMillis) -> Item {
        if let Some((owner, used_at)) = self.last_uses.get_mut(id.0 as usize % SLOTS)
            && (*owner == id || *owner == KeyId::default() || (owner.0 >> 32) as u32 >= self.threshold)
        {
            *owner = id;
            *used_at = now.seconds();
        }
        Item { bytes: footprint::estimate(entry), expire_at: entry.expire_at(), is_exempt: self.exempt.contains(&db) }
    }
}
