//! Scalable Bloom filters (Almeida et al., 2007): a chain of layers, each larger and more precise than the one before.
//!
//! ```text
//! RDB     items, layers, options (v2+), expansion (v4+); per layer: capacity, error, hashes, bits per item,
//!         bits (v1+), log2 of bits or 0 (v1+), bitmap, items
//! header  u64 items; u32 layers, options, expansion; per layer: u64 bytes, bits, items; f64 error, bits per item;
//!         u32 hashes; u64 capacity; u8 log2 of bits or 0
//! ```

use crate::base::murmur::{murmur32, murmur64a};
use crate::base::number;
use crate::storage::{FieldReader, FieldWriter, Mover, PagedBytes, Type};

use super::{Budget, CreateError, DEFRAGMENTED_LAYERS_MAX, HeaderReader, Layered, Sketch, push};

/// An option flag: the size of a layer is not rounded up to a power of two.
const NO_ROUNDING: u32 = 1;
/// An option flag: items are hashed to 64 bits instead of 32.
const HASH_64: u32 = 4;
const NON_SCALING: u32 = 8;
const OPTIONS_ALL: u64 = 15;

/// Upper bounds on the number of hashes and of layers. No error rate that a double can represent needs more hashes, or
/// can be halved often enough for more layers.
const HASHES_MAX: u64 = 1100;
const LAYERS_MAX: u64 = 1100;
/// An upper bound on counts and sizes, chosen so that sums over all layers cannot overflow.
const COUNT_MAX: u64 = 1 << 52;
/// RedisBloom's values of ln 2 and its square. The sizes of layers depend on their last digits.
#[allow(clippy::approx_constant)]
const LN_2: f64 = 0.693_147_180_559_945;
const LN_2_SQUARED: f64 = 0.480_453_013_918_201;

const MALFORMED: &str = "a Bloom filter with invalid parameters";

/// A Bloom filter.
#[derive(Clone)]
pub struct Bloom {
    options: u32,
    expansion: u32,
    /// The layers, oldest first. There is always at least one.
    layers: Box<[Layer]>,
}

/// The parameters of a new filter.
#[derive(Clone, Copy, Debug)]
pub struct BloomParameters {
    /// The rate of false positives, between 0 and 1.
    pub error_rate: f64,
    /// The capacity of the first layer, in items.
    pub capacity: u64,
    /// The ratio of the capacities of consecutive layers.
    pub expansion: u32,
    /// Does a full filter add a layer?
    pub is_scaling: bool,
}

/// Why an item cannot be added.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AddError {
    /// The filter is full and does not scale.
    Full,
    /// The next layer cannot be created.
    Growth(CreateError),
}

#[derive(Clone)]
struct Layer {
    bitmap: PagedBytes,
    shape: Shape,
}

/// The parameters and item count of a layer, without its bitmap. The struct is kept small because a server may hold
/// millions of small filters.
#[derive(Clone, Copy)]
struct Shape {
    capacity: u64,
    items: u64,
    error_rate: f64,
    bits_per_item: f64,
    /// `u64::MAX` divided by the number of addressed bits. With it, each probe needs two multiplications instead of a
    /// division.
    reciprocal: u64,
    hashes: u16,
    /// If nonzero, only the first 2^`log2_bits` bits of the layer are used.
    log2_bits: u8,
    /// Bits at the end of the bitmap that are not part of the layer.
    padding_bits: u8,
}

/// The fields of a layer as they are serialized, before validation.
struct LayerFields {
    bytes: u64,
    bits: u64,
    items: u64,
    error_rate: f64,
    bits_per_item: f64,
    hashes: u64,
    capacity: u64,
    log2_bits: u64,
}

/// The two hashes from which an item's probes are derived.
type ItemHash = (u64, u64);

impl Bloom {
    /// An empty filter.
    ///
    /// # Errors
    /// If the parameters are out of range, or the filter exceeds the budget.
    pub fn new(parameters: BloomParameters, mut budget: Budget) -> Result<Bloom, CreateError> {
        let BloomParameters { error_rate, capacity, expansion, is_scaling } = parameters;
        let options = NO_ROUNDING | HASH_64 | if is_scaling { 0 } else { NON_SCALING };
        // The error rates of all layers form a geometric series whose sum is the requested rate.
        let error_rate = if is_scaling { error_rate / 2.0 } else { error_rate };
        let layer = Layer::new(capacity, error_rate, options, &mut budget)?;
        Ok(Bloom { options, expansion, layers: Box::new([layer]) })
    }

    /// A filter with the layers that a SCANDUMP header describes, and no bits set.
    ///
    /// # Errors
    /// If the header is malformed, or the filter exceeds the budget.
    pub fn from_header(header: &[u8], mut budget: Budget) -> Result<Bloom, CreateError> {
        let mut header = HeaderReader(header);
        let items = header.next::<8>()?;
        let count = header.next::<4>()?;
        let options = header.next::<4>()?;
        let expansion = header.next::<4>()?;
        let mut shapes = Vec::new();
        for _ in 0..count.min(LAYERS_MAX + 1) {
            let fields = LayerFields {
                bytes: header.next::<8>()?,
                bits: header.next::<8>()?,
                items: header.next::<8>()?,
                error_rate: f64::from_bits(header.next::<8>()?),
                bits_per_item: f64::from_bits(header.next::<8>()?),
                hashes: header.next::<4>()?,
                capacity: header.next::<8>()?,
                log2_bits: header.next::<1>()?,
            };
            shapes.push((fields.validate().ok_or(CreateError::Invalid)?, fields.bytes));
        }
        let layer_items: u64 = shapes.iter().map(|(shape, _)| shape.items).sum();
        if !header.0.is_empty() || !is_valid_chain(count, options, expansion) || items != layer_items {
            return Err(CreateError::Invalid);
        }
        budget.spend(shapes.iter().map(|(_, bytes)| bytes).sum())?;
        let layer = |(shape, bytes)| PagedBytes::zeroed(bytes as usize).map(|bitmap| Layer { bitmap, shape });
        let layers = shapes.into_iter().map(layer).collect::<Result<_, _>>()?;
        Ok(Bloom { options: options as u32, expansion: expansion as u32, layers })
    }

    /// Whether the item may have been added. False positives are possible.
    #[inline]
    pub fn contains(&self, item: &[u8]) -> bool {
        let hash = self.hash(item);
        self.layers.iter().rev().any(|layer| layer.contains(hash))
    }

    /// Adds an item. Returns false if `contains` is already true for it. `budget` is called only if a new layer is
    /// needed.
    ///
    /// # Errors
    /// If the filter is full and cannot grow. It is unchanged then.
    #[inline]
    pub fn add(&mut self, item: &[u8], budget: impl FnOnce(&Bloom) -> Budget) -> Result<bool, AddError> {
        let hash = self.hash(item);
        let newest = self.layers.len() - 1;
        if self.layers[..newest].iter().rev().any(|layer| layer.contains(hash)) {
            return Ok(false);
        }
        let layer = &mut self.layers[newest];
        if layer.shape.items < layer.shape.capacity {
            return Ok(layer.add(hash));
        }
        if layer.contains(hash) {
            return Ok(false);
        }
        self.grow(budget(self))?;
        Ok(self.layers[newest + 1].add(hash))
    }

    /// The number of added items.
    pub fn items(&self) -> u64 {
        self.layers.iter().map(|layer| layer.shape.items).sum()
    }

    /// The number of items that fit without another layer.
    pub fn capacity(&self) -> u64 {
        self.layers.iter().map(|layer| layer.shape.capacity).sum()
    }

    /// The capacity ratio of consecutive layers. None if the filter does not scale.
    pub fn expansion(&self) -> Option<u32> {
        (self.options & NON_SCALING == 0).then_some(self.expansion)
    }

    /// A line of BF.DEBUG for each layer.
    pub fn describe_layers(&self) -> impl Iterator<Item = String> {
        let width = if self.options & HASH_64 == 0 { 32 } else { 64 };
        self.layers.iter().map(move |layer| {
            let bytes = layer.bitmap.len();
            let bits = layer.bits();
            let Shape { hashes, capacity, items, .. } = layer.shape;
            let ratio = number::format_g(layer.shape.error_rate, 6);
            format!(
                "bytes:{bytes} bits:{bits} hashes:{hashes} hashwidth:{width} capacity:{capacity} size:{items} ratio:{ratio}"
            )
        })
    }

    #[inline]
    fn hash(&self, item: &[u8]) -> ItemHash {
        if self.options & HASH_64 == 0 {
            let first = murmur32(item, 0x9747_b28c);
            return (first.into(), murmur32(item, first).into());
        }
        let first = murmur64a(item, 0xc6a4_a793_5bd1_e995);
        (first, murmur64a(item, first))
    }

    #[cold]
    fn grow(&mut self, mut budget: Budget) -> Result<(), AddError> {
        let expansion = self.expansion().ok_or(AddError::Full)?;
        if self.layers.len() as u64 == LAYERS_MAX {
            return Err(AddError::Growth(CreateError::Invalid));
        }
        let last = self.layers[self.layers.len() - 1].shape;
        let capacity = last.capacity.saturating_mul(expansion.into());
        let layer = Layer::new(capacity, last.error_rate / 2.0, self.options, &mut budget).map_err(AddError::Growth)?;
        push(&mut self.layers, layer);
        Ok(())
    }
}

impl Layer {
    fn new(capacity: u64, error_rate: f64, options: u32, budget: &mut Budget) -> Result<Layer, CreateError> {
        let bits_per_item = -error_rate.ln() / LN_2_SQUARED;
        let needed = ((capacity as f64 * bits_per_item) as u64).clamp(1, 2 * COUNT_MAX);
        let log2_bits = if options & NO_ROUNDING == 0 { needed.ilog2() + 1 } else { 0 };
        // A layer that is rounded up to a power of two holds more items.
        let rounded = if log2_bits > 0 { 1 << log2_bits } else { needed };
        let capacity = capacity.saturating_add(((rounded - needed) as f64 / bits_per_item) as u64);
        let bits = rounded.next_multiple_of(64);
        let hashes = (LN_2 * bits_per_item).ceil() as u64;
        let bytes = bits / 8;
        let log2_bits = log2_bits.into();
        let fields = LayerFields { bytes, bits, items: 0, error_rate, bits_per_item, hashes, capacity, log2_bits };
        let shape = fields.validate().ok_or(CreateError::Invalid)?;
        Ok(Layer { bitmap: budget.zeroed(bytes)?, shape })
    }

    #[inline]
    fn contains(&self, hash: ItemHash) -> bool {
        self.prefetch(hash);
        self.probes(hash).all(|(offset, mask)| self.bitmap.get(offset) & mask != 0)
    }

    /// Sets the item's bits. Returns false if all of them were already set.
    #[inline]
    fn add(&mut self, hash: ItemHash) -> bool {
        self.prefetch(hash);
        let mut is_new = false;
        for (offset, mask) in self.probes(hash) {
            let byte = self.bitmap.get(offset);
            if byte & mask == 0 {
                self.bitmap.set(offset, [byte | mask]);
                is_new = true;
            }
        }
        self.shape.items += u64::from(is_new);
        is_new
    }

    /// Prefetches the bytes of all the item's probes, so that their cache misses overlap.
    #[inline]
    fn prefetch(&self, hash: ItemHash) {
        if self.bitmap.wants_prefetch() {
            for (offset, _) in self.probes(hash) {
                self.bitmap.prefetch(offset);
            }
        }
    }

    /// The byte offset and bit mask of each probe.
    #[inline]
    fn probes(&self, (first, step): ItemHash) -> impl Iterator<Item = (usize, u8)> + use<> {
        let Shape { reciprocal, hashes, log2_bits, .. } = self.shape;
        let modulus = if log2_bits > 0 { 1 << log2_bits } else { self.bits() };
        (0..u64::from(hashes)).map(move |index| {
            let hash = first.wrapping_add(index.wrapping_mul(step));
            // Barrett reduction: the estimated quotient is at most one too small.
            let rest = hash - ((u128::from(hash) * u128::from(reciprocal)) >> 64) as u64 * modulus;
            let bit = rest.min(rest.wrapping_sub(modulus));
            ((bit / 8) as usize, 1 << (bit % 8))
        })
    }

    #[inline]
    fn bits(&self) -> u64 {
        self.bitmap.len() as u64 * 8 - u64::from(self.shape.padding_bits)
    }
}

impl LayerFields {
    fn validate(&self) -> Option<Shape> {
        let LayerFields { bytes, bits, items, error_rate, bits_per_item, hashes, capacity, log2_bits } = *self;
        let is_valid = [bytes, bits, capacity].iter().all(|count| (1..=COUNT_MAX).contains(count))
            && items <= COUNT_MAX
            && (1..=HASHES_MAX).contains(&hashes)
            && log2_bits <= bits.ilog2().into()
            && error_rate > 0.0
            && error_rate < 1.0
            && bits_per_item > 0.0
            && bits_per_item.is_finite();
        if !is_valid {
            return None;
        }
        Some(Shape {
            capacity,
            items,
            error_rate,
            bits_per_item,
            reciprocal: u64::MAX / if log2_bits > 0 { 1 << log2_bits } else { bits },
            hashes: hashes as u16,
            log2_bits: log2_bits as u8,
            padding_bits: (bytes * 8).checked_sub(bits)?.try_into().ok()?,
        })
    }
}

fn is_valid_chain(layers: u64, options: u64, expansion: u64) -> bool {
    (1..=LAYERS_MAX).contains(&layers) && options <= OPTIONS_ALL && expansion <= u32::MAX.into()
}

impl Layered for Bloom {
    fn header(&self) -> Vec<u8> {
        let mut header = self.items().to_le_bytes().to_vec();
        header.extend([self.layers.len() as u32, self.options, self.expansion].map(u32::to_le_bytes).as_flattened());
        for layer @ Layer { bitmap, shape } in &self.layers {
            header.extend([bitmap.len() as u64, layer.bits(), shape.items].map(u64::to_le_bytes).as_flattened());
            header.extend([shape.error_rate, shape.bits_per_item].map(f64::to_le_bytes).as_flattened());
            header.extend(u32::from(shape.hashes).to_le_bytes());
            header.extend(shape.capacity.to_le_bytes());
            header.push(shape.log2_bits);
        }
        header
    }

    fn layers(&self) -> impl Iterator<Item = &PagedBytes> {
        self.layers.iter().map(|layer| &layer.bitmap)
    }

    fn layers_mut(&mut self) -> impl Iterator<Item = &mut PagedBytes> {
        self.layers.iter_mut().map(|layer| &mut layer.bitmap)
    }
}

impl Sketch for Bloom {
    const TYPE: Type = Type::Bloom;
    const VERSION: u64 = 4;

    fn load(fields: &mut dyn FieldReader, version: u64) -> Result<Bloom, &'static str> {
        let items = fields.number()?;
        let count = fields.number()?;
        let options = if version >= 2 { fields.number()? } else { 0 };
        let expansion = if version >= 4 { fields.number()? } else { 2 };
        if !is_valid_chain(count, options, expansion) {
            return Err(MALFORMED);
        }
        let mut layers = Vec::with_capacity(count as usize);
        for _ in 0..count {
            let capacity = fields.number()?;
            let error_rate = fields.double()?;
            let hashes = fields.number()?;
            let bits_per_item = fields.double()?;
            let (bits, log2_bits) = match version {
                0 => ((capacity as f64 * bits_per_item) as u64, 0),
                _ => (fields.number()?, fields.number()?),
            };
            let bitmap = fields.paged()?;
            let items = fields.number()?;
            let bytes = bitmap.len() as u64;
            let layer = LayerFields { bytes, bits, items, error_rate, bits_per_item, hashes, capacity, log2_bits };
            layers.push(Layer { bitmap, shape: layer.validate().ok_or(MALFORMED)? });
        }
        let bloom = Bloom { options: options as u32, expansion: expansion as u32, layers: layers.into() };
        if bloom.items() == items { Ok(bloom) } else { Err(MALFORMED) }
    }

    fn save(self, out: &mut dyn FieldWriter) {
        for number in [self.items(), self.layers.len() as u64, self.options.into(), self.expansion.into()] {
            out.number(number);
        }
        for layer in self.layers {
            let shape = layer.shape;
            out.number(shape.capacity);
            out.double(shape.error_rate);
            out.number(shape.hashes.into());
            out.double(shape.bits_per_item);
            out.number(layer.bits());
            out.number(shape.log2_bits.into());
            out.paged(layer.bitmap);
            out.number(shape.items);
        }
    }

    fn heap_bytes(&self) -> usize {
        self.layers().map(|bitmap| size_of::<Layer>() + bitmap.memory_bytes()).sum()
    }

    fn defragment(&mut self, mover: &mut Mover) {
        mover.relocate_slice(&mut self.layers);
        for bitmap in self.layers_mut().take(DEFRAGMENTED_LAYERS_MAX) {
            bitmap.defragment(mover);
        }
    }
}
