//! The expressions of APPLY and FILTER, and their evaluation on a row.

mod function;
mod parser;
#[cfg(test)]
mod tests;
mod time;

use std::cmp::Ordering;

use smallvec::SmallVec;

use super::error;
use super::value::{Value, Work};
use crate::arguments::excerpt;
use crate::resp::CommandError;
use crate::types::json;

use function::Function;

/// The estimated time to evaluate a node.
const NODE_NS: usize = 8;

/// A parsed expression, with its properties resolved to slots.
pub(crate) enum Expression {
    Constant(Value),
    Property {
        slot: usize,
        name: Box<[u8]>,
        /// Does the slot hold the JSON array of a path's matches, of which the first is meant?
        is_array: bool,
    },
    Not(Box<Expression>),
    /// A left-associative chain of operators. It is stored as a list, so that a long chain does not deepen the tree.
    Chain(Box<Expression>, Vec<(Operator, Expression)>),
    Call(&'static Function, Vec<Expression>),
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Operator {
    Or,
    And,
    Equal,
    NotEqual,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
    Add,
    Subtract,
    Multiply,
    Divide,
    Remainder,
    Power,
}

/// A callback that resolves a property name to its slot in the row.
pub(crate) type Resolve<'a> = &'a mut dyn FnMut(&[u8]) -> Result<usize, CommandError>;

impl Expression {
    pub(crate) fn parse(text: &[u8], resolve: Resolve<'_>) -> Result<Expression, CommandError> {
        parser::parse(text, resolve)
    }

    /// Makes the expression read the first match from each slot that `holds_array`.
    pub(crate) fn mark_arrays(&mut self, holds_array: &dyn Fn(usize) -> bool) {
        match self {
            Expression::Constant(_) => {}
            Expression::Property { slot, is_array, .. } => *is_array = holds_array(*slot),
            Expression::Not(operand) => operand.mark_arrays(holds_array),
            Expression::Chain(first, rest) => {
                first.mark_arrays(holds_array);
                for (_, operand) in rest {
                    operand.mark_arrays(holds_array);
                }
            }
            Expression::Call(_, arguments) => {
                for argument in arguments {
                    argument.mark_arrays(holds_array);
                }
            }
        }
    }

    /// Evaluates the expression on `row`. Reading a missing property is an error, except in `exists`.
    pub(crate) fn evaluate(&self, row: &[Value], work: &mut Work) -> Result<Value, CommandError> {
        work.charge(NODE_NS)?;
        match self {
            Expression::Constant(value) => Ok(value.clone()),
            Expression::Property { slot, name, is_array } => match &row[*slot] {
                Value::Missing => {
                    Err(error(format!("{}: has no value, consider using EXISTS if applicable", excerpt(name))))
                }
                Value::Text(text) if *is_array => {
                    work.charge(text.len())?;
                    Ok(first_string(text).unwrap_or_else(|| row[*slot].clone()))
                }
                value => Ok(value.clone()),
            },
            Expression::Not(operand) => Ok((!operand.evaluate(row, work)?.is_true()).into()),
            Expression::Chain(first, rest) => {
                rest.iter().try_fold(first.evaluate(row, work)?, |left, (operator, right)| match operator {
                    Operator::Or => Ok((left.is_true() || right.evaluate(row, work)?.is_true()).into()),
                    Operator::And => Ok((left.is_true() && right.evaluate(row, work)?.is_true()).into()),
                    _ => {
                        let right = right.evaluate(row, work)?;
                        work.charge(left.size() + right.size() - 2 * size_of::<Value>())?;
                        operator.apply(&left, &right)
                    }
                })
            }
            Expression::Call(function, arguments) => function.call(arguments, row, work),
        }
    }

    fn evaluate_all(
        arguments: &[Expression],
        row: &[Value],
        work: &mut Work,
    ) -> Result<SmallVec<Value, 4>, CommandError> {
        let evaluate = |argument: &Expression| {
            let value = argument.evaluate(row, work)?;
            work.charge(value.size()).map(|()| value)
        };
        arguments.iter().map(evaluate).collect()
    }
}

impl Operator {
    /// Applies a comparison or an arithmetic operator.
    fn apply(self, left: &Value, right: &Value) -> Result<Value, CommandError> {
        let arithmetic = |operation: fn(f64, f64) -> f64| match (left.as_number(), right.as_number()) {
            (Some(left), Some(right)) => Ok(Value::Number(operation(left, right))),
            _ => Err(error("Could not convert value to a number")),
        };
        let ordered = |holds: fn(Ordering) -> bool| match compare(left, right) {
            Ok(ordering) => Ok(ordering.is_some_and(holds).into()),
            Err(text) => Err(error(format!("Error converting string '{}' to number", excerpt(text)))),
        };
        match self {
            Operator::Or => Ok((left.is_true() || right.is_true()).into()),
            Operator::And => Ok((left.is_true() && right.is_true()).into()),
            Operator::Equal => Ok((compare(left, right) == Ok(Some(Ordering::Equal))).into()),
            Operator::NotEqual => Ok((compare(left, right) != Ok(Some(Ordering::Equal))).into()),
            Operator::Less => ordered(Ordering::is_lt),
            Operator::LessOrEqual => ordered(Ordering::is_le),
            Operator::Greater => ordered(Ordering::is_gt),
            Operator::GreaterOrEqual => ordered(Ordering::is_ge),
            Operator::Add => arithmetic(|a, b| a + b),
            Operator::Subtract => arithmetic(|a, b| a - b),
            Operator::Multiply => arithmetic(|a, b| a * b),
            Operator::Divide => arithmetic(|a, b| a / b),
            Operator::Remainder => arithmetic(|a, b| a % b),
            Operator::Power => arithmetic(f64::powf),
        }
    }
}

/// The first element of a JSON array, if it is a string.
fn first_string(array: &[u8]) -> Option<Value> {
    let elements = array.strip_prefix(b"[").filter(|elements| elements.starts_with(b"\""))?;
    let (first, _) = json::Document::parse_prefix(elements).ok()?;
    if let json::Value::String(text) = first.value() { Some(Value::text(text)) } else { None }
}

/// The order of two values, if they are comparable. Null is less than all other values. Text that is compared with a
/// number is parsed as a number. If that fails, the text is returned as the error.
fn compare<'a>(left: &'a Value, right: &'a Value) -> Result<Option<Ordering>, &'a [u8]> {
    Ok(match (left, right) {
        (Value::Null, _) | (_, Value::Null) => Some(matches!(right, Value::Null).cmp(&matches!(left, Value::Null))),
        (Value::Text(left), Value::Text(right)) => Some(left.cmp(right)),
        (Value::List(_), _) | (_, Value::List(_)) => (left == right).then_some(Ordering::Equal),
        (Value::Text(text), _) | (_, Value::Text(text)) => {
            let (left, right) = left.as_number().zip(right.as_number()).ok_or(&text[..])?;
            left.partial_cmp(&right)
        }
        _ => left.as_number().partial_cmp(&right.as_number()),
    })
}
