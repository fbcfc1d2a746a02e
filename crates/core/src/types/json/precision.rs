//! Narrow floating-point formats: the FPHA option of JSON.SET, and the typed arrays of Redis's files.

use super::builder::Builder;
use super::{Budget, Document, Number, Value};

/// A floating-point format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Precision {
    Fp16,
    Bf16,
    Fp32,
    Fp64,
}

impl Precision {
    /// Returns a copy of `value` in which every array of numbers that contains a float is rounded to this format, under
    /// the current or legacy rules that `budget` selects. None if a number is out of range.
    pub fn round_arrays(self, value: Value<'_>, budget: &mut Budget) -> Option<Document> {
        let mut builder = Builder::for_input(value.size());
        self.copy_rounded(&mut builder, value, budget)?;
        Some(builder.finish())
    }

    fn copy_rounded(self, builder: &mut Builder, value: Value<'_>, budget: &mut Budget) -> Option<()> {
        let Some(container) = value.as_container() else {
            builder.scalar(value);
            return Some(());
        };
        let is_rounded = value.as_array().is_some()
            && container.values().all(|element| element.as_number().is_some())
            && container.values().any(|element| matches!(element, Value::Number(Number::Float(_))));
        let mut open = builder.open(container.kind());
        for (name, value) in container.items() {
            builder.name(&mut open, name);
            match value {
                Value::Number(number) if is_rounded => {
                    builder.scalar(Value::Number(self.round(number.to_f64(), budget)?))
                }
                _ => self.copy_rounded(builder, value, budget)?,
            }
            builder.end_item(&mut open);
        }
        builder.close(open);
        Some(())
    }

    /// Rounds a value to this format. Under the legacy rules, a 16-bit number is printed like the equal 32-bit number.
    fn round(self, value: f64, budget: &mut Budget) -> Option<Number> {
        let nearest = self.nearest(value);
        Number::float(match self {
            Precision::Fp16 | Precision::Bf16 => budget.choose(self.shortest(nearest), widen(nearest as f32)),
            Precision::Fp32 | Precision::Fp64 => self.shortest(nearest),
        })
    }

    /// Returns the double with the shortest decimal text that rounds to `value` in this format. `value` must be
    /// representable in this format.
    pub(super) fn shortest(self, value: f64) -> f64 {
        match self {
            Precision::Fp64 => value,
            Precision::Fp32 => widen(value as f32),
            // Five significant digits are enough to distinguish all 16-bit floats.
            Precision::Fp16 | Precision::Bf16 => (0..5)
                .filter_map(|decimals| format!("{value:.decimals$e}").parse().ok())
                .find(|candidate| self.nearest(*candidate) == value)
                .unwrap_or(value),
        }
    }

    /// The nearest number of this format; infinite if `value` is out of range.
    fn nearest(self, value: f64) -> f64 {
        let (fraction_bits, exponent_max) = match self {
            Precision::Fp16 => (10, 15),
            Precision::Bf16 => (7, 127),
            Precision::Fp32 => return f64::from(value as f32),
            Precision::Fp64 => return value,
        };
        let exponent = (value.to_bits() >> 52 & 0x7ff) as i32 - 1023;
        let unit = power_of_two(exponent.max(1 - exponent_max) - fraction_bits);
        let rounded = (value / unit).round_ties_even() * unit;
        if rounded.abs() < power_of_two(exponent_max + 1) { rounded } else { f64::INFINITY }
    }
}

/// The double whose text is the shortest text of `value`: 0.1 rather than 0.10000000149011612.
fn widen(value: f32) -> f64 {
    format!("{value:e}").parse().unwrap_or(value.into())
}

/// The value of an IEEE 754 half-precision number.
pub(super) fn half_to_f32(bits: u16) -> f32 {
    let exponent = i32::from(bits >> 10 & 31);
    let fraction = f64::from(bits & 1023);
    let magnitude = match exponent {
        0 => fraction * power_of_two(-24),
        31 => f64::NAN,
        _ => (1024.0 + fraction) * power_of_two(exponent - 25),
    };
    (if bits >> 15 == 0 { magnitude } else { -magnitude }) as f32
}

fn power_of_two(exponent: i32) -> f64 {
    f64::from_bits(((exponent + 1023) as u64) << 52)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shortest_text_of_a_16_bit_float_identifies_it() {
        for bits in (0..=u16::MAX).step_by(7) {
            let bfloat = f32::from_bits(u32::from(bits) << 16);
            for (precision, value) in [(Precision::Fp16, half_to_f32(bits)), (Precision::Bf16, bfloat)] {
                let shortest = precision.shortest(value.into());
                assert_eq!(shortest.is_finite(), value.is_finite());
                if value.is_finite() {
                    assert_eq!(precision.nearest(shortest), f64::from(value));
                    assert!(format!("{:e}", shortest.abs()).find('e') <= Some("1.2345".len()), "{shortest}");
                }
            }
        }
    }
}
