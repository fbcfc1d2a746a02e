//! Cuckoo filters (Fan et al., 2014) with one-byte fingerprints, in layers. A zero byte is a free slot.
//!
//! ```text
//! RDB     layers, buckets of the first layer, items; v4+: deletes, bucket size, max iterations, expansion;
//!         per layer: buckets (v4+), slots
//! header  u64 items, buckets of the first layer, deletes, layers; u16 bucket size, max iterations, expansion
//! ```

use smallvec::SmallVec;

use crate::base::murmur::murmur64a;
use crate::storage::{FieldReader, FieldWriter, Mover, PagedBytes, Type, is_zero};

use super::{Budget, CreateError, DEFRAGMENTED_LAYERS_MAX, HeaderReader, Layered, Sketch};

/// The maximum number of layers in a filter.
pub const LAYERS_MAX: usize = u16::MAX as usize;
/// Bounds the bytes of a layer, so that the sum over all layers cannot overflow.
const LAYER_BYTES_MAX: u64 = 1 << 47;
/// With up to this many layers of equal size, compaction searches them linearly. With more, it uses a `Vacancies`
/// index, which adds at most 6 % of memory.
const SEARCHED_LAYERS_MAX: usize = 32;

const MALFORMED: &str = "a cuckoo filter with invalid parameters";

/// A cuckoo filter.
#[derive(Clone)]
pub struct Cuckoo {
    parameters: CuckooParameters,
    items: u64,
    /// Deletions since the last compaction.
    deletes: u64,
    /// The layers, oldest first. There is always at least one.
    layers: Vec<Layer>,
}

/// The fixed parameters of a filter.
#[derive(Clone, Copy, Debug)]
pub struct CuckooParameters {
    /// Buckets of the first layer, a power of two.
    pub buckets: u64,
    /// The number of slots per bucket.
    pub bucket_size: u8,
    /// The number of evictions after which an insertion adds a new layer.
    pub max_iterations: u16,
    /// The ratio of the sizes of consecutive layers: a power of two, or zero if the filter does not grow.
    pub expansion: u16,
}

/// Why an item cannot be inserted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InsertError {
    /// The filter is full and may not grow.
    Full,
    /// The next layer exceeds the budget.
    OutOfMemory,
}

/// Which layers a compaction processes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Compaction {
    /// Compaction stops at the first layer that cannot be emptied.
    NewestLayers,
    /// Compaction moves fingerprints out of every layer but the first.
    AllLayers,
}

#[derive(Clone)]
struct Layer {
    slots: PagedBytes,
    /// The number of buckets minus one.
    mask: u64,
}

/// An index that speeds up compaction when all layers have equal size. For each bucket, it holds the number of oldest
/// layers in which that bucket is known to be full. Compaction never frees slots in the layers that it still searches,
/// so each full bucket is skipped only once.
struct Vacancies(Vec<u16>);

/// A fingerprint and the hash that selects one of its two buckets.
#[derive(Clone, Copy)]
struct Probe {
    hash: u64,
    fingerprint: u8,
}

impl Cuckoo {
    /// An empty filter.
    ///
    /// # Errors
    /// If the parameters are out of range, or the filter exceeds the budget.
    pub fn new(parameters: CuckooParameters, budget: Budget) -> Result<Cuckoo, CreateError> {
        Cuckoo::with_layers(parameters, 1, budget)
    }

    /// A filter with the layers that a SCANDUMP header describes, and all slots free.
    ///
    /// # Errors
    /// If the header is malformed, or the filter exceeds the budget.
    pub fn from_header(header: &[u8], budget: Budget) -> Result<Cuckoo, CreateError> {
        let mut header = HeaderReader(header);
        let items = header.next::<8>()?;
        let buckets = header.next::<8>()?;
        let deletes = header.next::<8>()?;
        let count = header.next::<8>()?;
        let parameters =
            CuckooParameters::parse(buckets, header.next::<2>()?, header.next::<2>()?, header.next::<2>()?);
        if !header.0.is_empty() {
            return Err(CreateError::Invalid);
        }
        let parameters = parameters.ok_or(CreateError::Invalid)?;
        Ok(Cuckoo { items, deletes, ..Cuckoo::with_layers(parameters, count, budget)? })
    }

    /// The fixed parameters.
    pub fn parameters(&self) -> CuckooParameters {
        self.parameters
    }

    /// The number of items.
    pub fn items(&self) -> u64 {
        self.items
    }

    /// Deletions since the last compaction.
    pub fn deletes(&self) -> u64 {
        self.deletes
    }

    /// The number of layers.
    pub fn layer_count(&self) -> usize {
        self.layers.len()
    }

    /// Whether the item may have been inserted. False positives are possible.
    pub fn contains(&self, item: &[u8]) -> bool {
        let probe = Probe::of(item);
        self.layers.iter().any(|layer| layer.find(self.bucket_size(), probe, probe.fingerprint).is_some())
    }

    /// How often the item's fingerprint occurs in its buckets.
    pub fn count(&self, item: &[u8]) -> usize {
        let probe = Probe::of(item);
        let count_in = |layer: &Layer| {
            layer.slots_of(self.bucket_size(), probe).filter(|&slot| layer.slots.get(slot) == probe.fingerprint).count()
        };
        self.layers.iter().map(count_in).sum()
    }

    /// Inserts an item, even if it is already present. `budget` is called only if a layer is needed.
    ///
    /// # Errors
    /// If there is no free slot and the filter cannot grow, or has `layers_max` layers. It is unchanged then.
    pub fn insert(
        &mut self,
        item: &[u8],
        layers_max: usize,
        budget: impl FnOnce(&Cuckoo) -> Budget,
    ) -> Result<(), InsertError> {
        let probe = Probe::of(item);
        let size = self.bucket_size();
        let newest = self.layers.len() - 1;
        let is_placed = self.layers.iter_mut().rev().any(|layer| layer.place(size, probe))
            || self.layers[newest].place_by_eviction(self.parameters, probe);
        if !is_placed {
            if self.parameters.expansion == 0 || self.layers.len() >= layers_max.min(LAYERS_MAX) {
                return Err(InsertError::Full);
            }
            let buckets = self.parameters.buckets_of(self.layers.len() as u64).ok_or(InsertError::OutOfMemory)?;
            let slots = budget(self).zeroed(buckets * size as u64).map_err(|_| InsertError::OutOfMemory)?;
            let mut layer = Layer { slots, mask: buckets - 1 };
            layer.place(size, probe);
            self.layers.push(layer);
        }
        self.items = self.items.saturating_add(1);
        Ok(())
    }

    /// Deletes one occurrence of an item. False if there is none.
    pub fn delete(&mut self, item: &[u8]) -> bool {
        let probe = Probe::of(item);
        let size = self.bucket_size();
        let mut layers = self.layers.iter_mut().rev();
        let Some((slot, layer)) = layers.find_map(|layer| Some((layer.find(size, probe, probe.fingerprint)?, layer)))
        else {
            return false;
        };
        layer.slots.set(slot, [0]);
        self.items = self.items.saturating_sub(1);
        self.deletes = self.deletes.saturating_add(1);
        if self.layers.len() > 1 && self.deletes > self.items / 10 {
            self.compact(Compaction::NewestLayers);
        }
        true
    }

    /// Moves fingerprints to free slots of older layers, and drops the newest layers that become empty.
    pub fn compact(&mut self, compaction: Compaction) {
        let size = self.bucket_size();
        // Only layers of equal size need the index: with growing sizes, `LAYER_BYTES_MAX` allows at most 48 layers.
        if self.parameters.expansion == 1 && self.layers.len() > SEARCHED_LAYERS_MAX {
            let mut vacancies = Vacancies(vec![0; self.parameters.buckets as usize]);
            self.compact_with(compaction, |older, probe| vacancies.place(older, size, probe));
        } else {
            self.compact_with(compaction, |older, probe| place_in_oldest(older, size, probe));
        }
    }

    fn compact_with(&mut self, compaction: Compaction, mut place: impl FnMut(&mut [Layer], Probe) -> bool) {
        let size = self.bucket_size();
        for index in (1..self.layers.len()).rev() {
            let (older, newer) = self.layers.split_at_mut(index);
            let is_empty = newer[0].move_out(size, |probe| place(older, probe));
            if is_empty && newer.len() == 1 {
                self.layers.pop();
            } else if compaction == Compaction::NewestLayers {
                break;
            }
        }
        self.deletes = 0;
    }

    fn with_layers(parameters: CuckooParameters, count: u64, mut budget: Budget) -> Result<Cuckoo, CreateError> {
        if !parameters.is_valid() || !(1..=LAYERS_MAX as u64).contains(&count) {
            return Err(CreateError::Invalid);
        }
        let buckets: Option<Vec<u64>> = (0..count).map(|index| parameters.buckets_of(index)).collect();
        let buckets = buckets.ok_or(CreateError::Invalid)?;
        let size = u64::from(parameters.bucket_size);
        budget.spend(buckets.iter().map(|buckets| buckets * size + size_of::<Layer>() as u64).sum())?;
        let mut layers = Vec::with_capacity(buckets.len());
        for buckets in buckets {
            layers.push(Layer { slots: PagedBytes::zeroed((buckets * size) as usize)?, mask: buckets - 1 });
        }
        Ok(Cuckoo { parameters, items: 0, deletes: 0, layers })
    }

    fn bucket_size(&self) -> usize {
        self.parameters.bucket_size.into()
    }
}

impl CuckooParameters {
    fn parse(buckets: u64, bucket_size: u64, max_iterations: u64, expansion: u64) -> Option<CuckooParameters> {
        let bucket_size = bucket_size.try_into().ok()?;
        let max_iterations = max_iterations.try_into().ok()?;
        Some(CuckooParameters { buckets, bucket_size, max_iterations, expansion: expansion.try_into().ok()? })
            .filter(CuckooParameters::is_valid)
    }

    fn is_valid(&self) -> bool {
        let is_expansion_valid = self.expansion == 0 || self.expansion.is_power_of_two();
        self.buckets.is_power_of_two() && self.bucket_size > 0 && self.max_iterations > 0 && is_expansion_valid
    }

    /// The number of buckets in the layer with this `index`. None if there can be no such layer.
    fn buckets_of(&self, index: u64) -> Option<u64> {
        let buckets = u64::from(self.expansion).checked_pow(index.try_into().ok()?)?.checked_mul(self.buckets)?;
        (1..=LAYER_BYTES_MAX / u64::from(self.bucket_size)).contains(&buckets).then_some(buckets)
    }
}

impl Probe {
    fn of(item: &[u8]) -> Probe {
        let hash = murmur64a(item, 0);
        Probe { hash, fingerprint: (hash % 255) as u8 + 1 }
    }

    /// The same fingerprint at its other bucket.
    fn alternate(self) -> Probe {
        Probe { hash: self.hash ^ (u64::from(self.fingerprint) * 0x5bd1_e995), ..self }
    }
}

impl Layer {
    fn bucket(&self, size: usize, probe: Probe) -> std::ops::Range<usize> {
        let first = (probe.hash & self.mask) as usize * size;
        first..first + size
    }

    /// The slots of both buckets.
    fn slots_of(&self, size: usize, probe: Probe) -> impl Iterator<Item = usize> + use<> {
        let second = self.bucket(size, probe.alternate());
        self.slots.prefetch(second.start);
        self.bucket(size, probe).chain(second)
    }

    fn find(&self, size: usize, probe: Probe, byte: u8) -> Option<usize> {
        self.slots_of(size, probe).find(|&slot| self.slots.get(slot) == byte)
    }

    /// Stores the probe's fingerprint in a free slot of its two buckets. Returns false if both are full.
    fn place(&mut self, size: usize, probe: Probe) -> bool {
        self.find(size, probe, 0).map(|slot| self.slots.set(slot, [probe.fingerprint])).is_some()
    }

    /// Stores the fingerprint by moving others to their alternate buckets. Undoes all moves if that fails.
    fn place_by_eviction(&mut self, parameters: CuckooParameters, mut probe: Probe) -> bool {
        let size = usize::from(parameters.bucket_size);
        let mut evicted = SmallVec::<(usize, u8), 32>::new();
        for victim in (0..size).cycle().take(parameters.max_iterations.into()) {
            let slot = self.bucket(size, probe).start + victim;
            let fingerprint = self.slots.get(slot);
            self.slots.set(slot, [probe.fingerprint]);
            evicted.push((slot, fingerprint));
            probe = Probe { fingerprint, ..probe }.alternate();
            if let Some(free) = self.bucket(size, probe).find(|&slot| self.slots.get(slot) == 0) {
                self.slots.set(free, [fingerprint]);
                return true;
            }
        }
        for (slot, fingerprint) in evicted.into_iter().rev() {
            self.slots.set(slot, [fingerprint]);
        }
        false
    }

    /// Offers each fingerprint to `place`, and removes those that it accepts. Returns true if the layer is then empty.
    fn move_out(&mut self, size: usize, mut place: impl FnMut(Probe) -> bool) -> bool {
        let mut is_empty = true;
        let mut buffer = [0; 1024];
        for start in (0..self.slots.len()).step_by(buffer.len()) {
            let chunk = &mut buffer[..(self.slots.len() - start).min(1024)];
            self.slots.read(start, chunk);
            if is_zero(chunk) {
                continue;
            }
            for (slot, &fingerprint) in (start..).zip(&*chunk).filter(|(_, fingerprint)| **fingerprint != 0) {
                let probe = Probe { hash: (slot / size) as u64, fingerprint };
                if place(probe) {
                    self.slots.set(slot, [0]);
                } else {
                    is_empty = false;
                }
            }
        }
        is_empty
    }
}

impl Vacancies {
    /// Like `place_in_oldest`, in amortized constant time. It chooses the same slot, so compaction gives the same
    /// result on all replicas.
    fn place(&mut self, layers: &mut [Layer], size: usize, probe: Probe) -> bool {
        let index = self.oldest(layers, size, probe).min(self.oldest(layers, size, probe.alternate()));
        layers.get_mut(index).is_some_and(|layer| layer.place(size, probe))
    }

    /// The index of the oldest layer with a free slot in the probe's bucket, or an index beyond `layers`.
    fn oldest(&mut self, layers: &[Layer], size: usize, probe: Probe) -> usize {
        let is_full = |layer: &Layer| layer.bucket(size, probe).all(|slot| layer.slots.get(slot) != 0);
        let full_layers = &mut self.0[(probe.hash & layers[0].mask) as usize];
        while layers.get(usize::from(*full_layers)).is_some_and(is_full) {
            *full_layers += 1;
        }
        usize::from(*full_layers)
    }
}

/// Stores the fingerprint in the oldest layer that has a free slot for it, if there is one.
fn place_in_oldest(layers: &mut [Layer], size: usize, probe: Probe) -> bool {
    layers.iter_mut().any(|layer| layer.place(size, probe))
}

impl Layered for Cuckoo {
    fn header(&self) -> Vec<u8> {
        let CuckooParameters { buckets, bucket_size, max_iterations, expansion } = self.parameters;
        let counts = [self.items, buckets, self.deletes, self.layers.len() as u64].map(u64::to_le_bytes);
        let parameters = [bucket_size.into(), max_iterations, expansion].map(u16::to_le_bytes);
        [counts.as_flattened(), parameters.as_flattened()].concat()
    }

    fn layers(&self) -> impl Iterator<Item = &PagedBytes> {
        self.layers.iter().map(|layer| &layer.slots)
    }

    fn layers_mut(&mut self) -> impl Iterator<Item = &mut PagedBytes> {
        self.layers.iter_mut().map(|layer| &mut layer.slots)
    }
}

impl Sketch for Cuckoo {
    const TYPE: Type = Type::Cuckoo;
    const VERSION: u64 = 4;

    fn load(fields: &mut dyn FieldReader, version: u64) -> Result<Cuckoo, &'static str> {
        let count = fields.number()?;
        let buckets = fields.number()?;
        let items = fields.number()?;
        let [deletes, bucket_size, max_iterations, expansion] = match version {
            4.. => [fields.number()?, fields.number()?, fields.number()?, fields.number()?],
            _ => [0, 2, 20, 1],
        };
        let parameters = CuckooParameters::parse(buckets, bucket_size, max_iterations, expansion);
        if !(1..=LAYERS_MAX as u64).contains(&count) {
            return Err(MALFORMED);
        }
        let parameters = parameters.ok_or(MALFORMED)?;
        let mut layers = Vec::with_capacity(count as usize);
        for index in 0..count {
            let buckets = parameters.buckets_of(index).ok_or(MALFORMED)?;
            let stated = if version >= 4 { fields.number()? } else { buckets };
            let slots = fields.paged()?;
            if stated != buckets || slots.len() as u64 != buckets * bucket_size {
                return Err(MALFORMED);
            }
            layers.push(Layer { slots, mask: buckets - 1 });
        }
        Ok(Cuckoo { parameters, items, deletes, layers })
    }

    fn save(self, out: &mut dyn FieldWriter) {
        let CuckooParameters { buckets, bucket_size, max_iterations, expansion } = self.parameters;
        let counts = [self.layers.len() as u64, buckets, self.items, self.deletes];
        let parameters = [bucket_size.into(), max_iterations.into(), expansion.into()];
        for number in counts.into_iter().chain(parameters) {
            out.number(number);
        }
        for layer in self.layers {
            out.number(layer.mask + 1);
            out.paged(layer.slots);
        }
    }

    fn heap_bytes(&self) -> usize {
        self.layers().map(|slots| size_of::<Layer>() + slots.memory_bytes()).sum()
    }

    fn defragment(&mut self, mover: &mut Mover) {
        mover.relocate_vec(&mut self.layers);
        for slots in self.layers_mut().take(DEFRAGMENTED_LAYERS_MAX) {
            slots.defragment(mover);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A filter of equal layers whose slots are `byte(layer, slot)`.
    fn filled(buckets: u64, bucket_size: u8, count: usize, byte: impl Fn(usize, usize) -> u8) -> Cuckoo {
        let parameters = CuckooParameters { buckets, bucket_size, max_iterations: 20, expansion: 1 };
        let mut cuckoo = Cuckoo::with_layers(parameters, count as u64, Budget(usize::MAX)).expect("valid parameters");
        for (index, slots) in cuckoo.layers_mut().enumerate() {
            (0..slots.len()).for_each(|slot| slots.set(slot, [byte(index, slot)]));
        }
        cuckoo
    }

    fn content(cuckoo: &Cuckoo) -> Vec<u8> {
        cuckoo.layers().flat_map(|slots| (0..slots.len()).map(|slot| slots.get(slot))).collect()
    }

    #[test]
    fn compacting_many_layers_equals_searching_them_one_by_one() {
        for seed in 0..60 {
            let byte = |layer: usize, slot: usize| {
                let hash = murmur64a(&(layer << 16 | slot).to_le_bytes(), seed);
                if hash % 10 <= seed % 10 { (hash >> 32) as u8 } else { 0 }
            };
            let size = 1 + seed as usize % 3;
            for compaction in [Compaction::NewestLayers, Compaction::AllLayers] {
                let mut cuckoo = filled(1 << (seed % 4), size as u8, SEARCHED_LAYERS_MAX + 8, byte);
                let mut model = cuckoo.clone();
                cuckoo.compact(compaction);
                model.compact_with(compaction, |older, probe| place_in_oldest(older, size, probe));
                assert_eq!(content(&cuckoo), content(&model), "seed {seed}, {compaction:?}");
            }
        }
    }

    /// This test would take billions of steps if compaction searched all older layers for each fingerprint.
    #[test]
    fn the_most_layers_are_compacted_explicitly_and_by_a_deletion() {
        let fingerprint = Probe::of(b"item").fingerprint;
        let mut full = filled(2, 2, LAYERS_MAX, |_, _| fingerprint);
        full.compact(Compaction::AllLayers);
        assert_eq!(content(&full), vec![fingerprint; 4 * LAYERS_MAX]);

        let mut half_full = filled(2, 2, LAYERS_MAX, |_, slot| if slot % 2 == 0 { fingerprint } else { 0 });
        assert!(half_full.delete(b"item"));
        assert_eq!(half_full.layer_count(), LAYERS_MAX.div_ceil(2));
        assert_eq!(content(&half_full).iter().filter(|byte| **byte != 0).count(), 2 * LAYERS_MAX - 1);
    }
}
