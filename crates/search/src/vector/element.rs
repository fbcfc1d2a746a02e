//! Conversions from the element types of vector fields to 32-bit floats.

use std::borrow::Cow;

use crate::schema::Element;

const FLOAT16_MAX: f32 = 65504.0;
/// The distance between subnormal FLOAT16 numbers: 2^-24.
const FLOAT16_STEP: f32 = 1.0 / (1 << 24) as f32;
/// The smallest normal FLOAT16 number: 2^-14.
const FLOAT16_MIN_NORMAL: f32 = 1.0 / (1 << 14) as f32;

/// The components of a little-endian blob. Bytes after the last whole component are ignored.
pub(crate) fn components(element: Element, blob: &[u8]) -> Vec<f32> {
    fn each<const N: usize>(blob: &[u8], convert: impl Fn([u8; N]) -> f32) -> Vec<f32> {
        blob.as_chunks().0.iter().map(|bytes| convert(*bytes)).collect()
    }
    match element {
        Element::Float32 => each(blob, f32::from_le_bytes),
        Element::Float64 => each(blob, |bytes| f64::from_le_bytes(bytes) as f32),
        Element::Bfloat16 => each(blob, |bytes| f32::from_bits(u32::from(u16::from_le_bytes(bytes)) << 16)),
        Element::Float16 => each(blob, |bytes| from_float16(u16::from_le_bytes(bytes))),
        Element::Int8 => each(blob, |bytes| f32::from(i8::from_le_bytes(bytes))),
        Element::Uint8 => each(blob, |[byte]| f32::from(byte)),
    }
}

/// Rounds components to the precision of a 16-bit element type, so that a vector from a JSON document equals the binary
/// blob made from the same numbers.
pub(super) fn rounded(element: Element, vector: &[f32]) -> Cow<'_, [f32]> {
    match element {
        Element::Bfloat16 => vector.iter().map(|&component| without_low_bits(component, 16)).collect(),
        Element::Float16 => vector.iter().map(|&component| nearest_float16(component)).collect(),
        _ => Cow::Borrowed(vector),
    }
}

fn from_float16(bits: u16) -> f32 {
    let exponent = u32::from(bits >> 10 & 0x1f);
    let fraction = bits & 0x3ff;
    let magnitude = match exponent {
        0 => f32::from(fraction) * FLOAT16_STEP,
        0x1f => f32::from_bits(0xff << 23 | u32::from(fraction) << 13),
        _ => f32::from_bits((exponent + 127 - 15) << 23 | u32::from(fraction) << 13),
    };
    if bits >> 15 == 1 { -magnitude } else { magnitude }
}

fn nearest_float16(value: f32) -> f32 {
    if value.abs() < FLOAT16_MIN_NORMAL {
        return (value / FLOAT16_STEP).round_ties_even() * FLOAT16_STEP;
    }
    let nearest = without_low_bits(value, 13);
    if nearest.abs() > FLOAT16_MAX { f32::INFINITY.copysign(value) } else { nearest }
}

/// The nearest float whose `count` lowest bits are zero, with ties to even.
fn without_low_bits(value: f32, count: u32) -> f32 {
    if !value.is_finite() {
        return value;
    }
    let bits = value.to_bits();
    f32::from_bits((bits + (1 << (count - 1)) - 1 + (bits >> count & 1)) >> count << count)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_element_type_is_decoded() {
        assert_eq!(components(Element::Float32, &(-1.5f32).to_le_bytes()), [-1.5]);
        assert_eq!(components(Element::Float64, &0.1f64.to_le_bytes()), [0.1]);
        assert_eq!(components(Element::Bfloat16, &[0xc0, 0xbf, 0x80]), [-1.5]);
        let halves = components(Element::Float16, &[0x00, 0xbe, 0x01, 0x00, 0xff, 0x7b, 0x00, 0x7c]);
        assert_eq!(halves, [-1.5, FLOAT16_STEP, FLOAT16_MAX, f32::INFINITY]);
        assert_eq!(components(Element::Int8, &[0x80, 0x7f]), [-128.0, 127.0]);
        assert_eq!(components(Element::Uint8, &[0x80, 0xff]), [128.0, 255.0]);
    }

    #[test]
    fn rounding_finds_the_nearest_number_of_the_type() {
        let blob: Vec<u8> = (0..=u16::MAX).flat_map(u16::to_le_bytes).collect();
        for element in [Element::Float16, Element::Bfloat16] {
            let mut all = components(element, &blob);
            all.retain(|component| !component.is_nan());
            assert_eq!(rounded(element, &all), all);
        }
        let halves = rounded(Element::Float16, &[0.1, 2049.0, 2051.0, 65520.0, 4e-8]);
        assert_eq!(*halves, [from_float16(0x2e66), 2048.0, 2052.0, f32::INFINITY, FLOAT16_STEP]);
        assert_eq!(*rounded(Element::Bfloat16, &[257.0, 259.0]), [256.0, 260.0]);
    }
}
