//! Vectors of floats whose upper and lower 16 bits are stored separately, so that a search reads only half of each
//! vector that it rejects.
//!
//! ```text
//! | upper 16 bits of each component | lower 16 bits of each component |
//! ```
//!
//! An upper half holds the sign, the exponent and 7 fraction bits. With `MIDDLE` as its lower half, a component has a
//! relative error of at most 2^-8. By the Cauchy-Schwarz inequality, the same bound holds for the dot product of two
//! unit vectors. A search is memory-bound, and most vectors that it visits exceed the distance limit by more than this
//! error.

/// Sixteen bits of a component, little-endian.
pub(super) type Half = [u8; 2];
/// The upper and the lower halves of a vector.
pub(super) type Halves<'a> = (&'a [Half], &'a [Half]);

/// The midpoint of all possible lower halves, which minimizes the worst error.
pub(super) const MIDDLE: u16 = 0x8000;
/// The maximum error of a dot product that uses only the upper halves of the floats, with a margin for rounding.
pub(super) const ROUGH_ERROR: f32 = 1.08 / 256.0;

/// Encodes components as upper and lower halves.
pub(super) fn split(components: impl ExactSizeIterator<Item = f32>) -> Vec<u8> {
    let mut halves = vec![[0; 2]; components.len() * 2];
    let (uppers, lowers) = halves.split_at_mut(components.len());
    for (component, (upper, lower)) in components.zip(uppers.iter_mut().zip(lowers)) {
        let bits = component.to_bits();
        *upper = ((bits >> 16) as u16).to_le_bytes();
        *lower = (bits as u16).to_le_bytes();
    }
    halves.into_flattened()
}

/// Decodes components from their halves.
pub(super) fn joined(bytes: &[u8]) -> impl Iterator<Item = f32> {
    let (uppers, lowers) = of(bytes);
    uppers.iter().zip(lowers).map(|(upper, lower)| join(*upper, *lower))
}

/// The upper and the lower halves of a vector.
#[inline]
pub(super) fn of(bytes: &[u8]) -> Halves<'_> {
    let halves = bytes.as_chunks().0;
    halves.split_at(halves.len() / 2)
}

#[inline]
pub(super) fn join(upper: Half, lower: Half) -> f32 {
    f32::from_bits(u32::from(u16::from_le_bytes(upper)) << 16 | u32::from(u16::from_le_bytes(lower)))
}
