//! JSON numbers and their arithmetic. Integers and floats stay distinct: 1 is not stored as 1.0.

use std::cmp::Ordering;

use super::{Budget, Error};

/// A number. Equality distinguishes the variants; `compare` does not.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Number {
    Int(i64),
    /// An integer above `i64::MAX`. `apply` treats it as a float.
    Uint(u64),
    /// Always finite.
    Float(f64),
}

/// A binary arithmetic operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operator {
    Add,
    Subtract,
    Multiply,
    Divide,
    Remainder,
    Power,
}

impl Number {
    /// The number for an unsigned integer.
    pub(crate) fn unsigned(value: u64) -> Number {
        i64::try_from(value).map_or(Number::Uint(value), Number::Int)
    }

    /// Creates a float number. None for infinities and NaN.
    pub(crate) fn float(value: f64) -> Option<Number> {
        value.is_finite().then_some(Number::Float(value))
    }

    /// The nearest double.
    pub fn to_f64(self) -> f64 {
        match self {
            Number::Int(value) => value as f64,
            Number::Uint(value) => value as f64,
            Number::Float(value) => value,
        }
    }

    /// Compares two numbers by value.
    pub(crate) fn compare(self, other: Number) -> Option<Ordering> {
        match (self.to_integer(), other.to_integer()) {
            (Some(left), Some(right)) => Some(left.cmp(&right)),
            _ => self.to_f64().partial_cmp(&other.to_f64()),
        }
    }

    /// As `compare`. The legacy rules compare a signed with an unsigned integer as floats.
    pub(super) fn compare_with(self, other: Number, budget: &mut Budget) -> Option<Ordering> {
        match (self, other) {
            (Number::Int(_), Number::Uint(_)) | (Number::Uint(_), Number::Int(_)) => {
                budget.choose(self.compare(other), self.to_f64().partial_cmp(&other.to_f64()))
            }
            _ => self.compare(other),
        }
    }

    /// Two integers yield an integer, except in a division.
    ///
    /// # Errors
    /// If an integer result is undefined or does not fit, or a float result is not finite.
    pub fn apply(self, operator: Operator, other: Number) -> Result<Number, Error> {
        if let (Number::Int(left), Number::Int(right)) = (self, other)
            && operator != Operator::Divide
        {
            let result = operator.on_integers(left.into(), right.into()).and_then(|result| result.try_into().ok());
            return result.map(Number::Int).ok_or(Error::IntegerOverflow);
        }
        let left = self.to_f64();
        let right = other.to_f64();
        let result = match operator {
            Operator::Add => left + right,
            Operator::Subtract => left - right,
            Operator::Multiply => left * right,
            Operator::Divide => left / right,
            Operator::Remainder => left % right,
            Operator::Power => left.powf(right),
        };
        Number::float(result).ok_or(Error::NotFinite)
    }

    /// Like `apply`, for an element of an array, where Redis 8.10 also keeps integers above `i64::MAX` exact.
    ///
    /// # Errors
    /// As `apply`.
    pub fn apply_in_array(self, operator: Operator, other: Number) -> Result<Number, Error> {
        let is_unsigned = matches!(self, Number::Uint(_)) || matches!(other, Number::Uint(_));
        let integers = self.to_integer().zip(other.to_integer());
        let integers = if is_unsigned && operator != Operator::Divide { integers } else { None };
        let Some((left, right)) = integers else {
            return self.apply(operator, other);
        };
        let result = operator.on_integers(left, right).ok_or(Error::IntegerOverflow)?;
        result.try_into().map(Number::Int).or(result.try_into().map(Number::Uint)).or(Err(Error::IntegerOverflow))
    }

    fn to_integer(self) -> Option<i128> {
        match self {
            Number::Int(value) => Some(value.into()),
            Number::Uint(value) => Some(value.into()),
            Number::Float(_) => None,
        }
    }
}

impl Operator {
    fn on_integers(self, left: i128, right: i128) -> Option<i128> {
        match self {
            Operator::Add => left.checked_add(right),
            Operator::Subtract => left.checked_sub(right),
            Operator::Multiply => left.checked_mul(right),
            Operator::Divide => left.checked_div(right),
            Operator::Remainder => left.checked_rem(right),
            Operator::Power => left.checked_pow(right.try_into().ok()?),
        }
    }
}
