//! Evaluates filters and projections. An operation on unsuitable values is not an error: its result is `Nothing`.

use std::cmp::Ordering;

use smallvec::SmallVec;

use crate::types::json::value::Numbers;
use crate::types::json::{Error, Number, Value};

use super::pattern::Anchoring;
use super::select::{Evaluator, MATCH_STEPS};
use super::{Expression, Item, Origin, Relation};

/// The cost of evaluating one node of an expression.
const NODE_STEPS: usize = 3;

/// The result of an expression.
pub(super) enum Term<'a> {
    Nothing,
    One(Item<'a>),
    /// A list of values: the matches of a query that does not have exactly one match, or the results of `keys` or
    /// `append`.
    List(Vec<Item<'a>>),
}

impl<'a> Evaluator<'a, '_> {
    /// Whether a filter accepts the value. A bare query is an existence test, regardless of the value that it finds.
    pub(super) fn test(&mut self, filter: &'a Expression, current: Value<'a>) -> Result<bool, Error> {
        Ok(match self.evaluate(filter, current)? {
            Term::One(Item::Borrowed(Value::Bool(false))) => matches!(filter, Expression::Query(..)),
            term => !term.items().is_empty(),
        })
    }

    pub(super) fn evaluate(&mut self, expression: &'a Expression, current: Value<'a>) -> Result<Term<'a>, Error> {
        self.budget.spend(NODE_STEPS)?;
        Ok(match expression {
            Expression::Literal(literal) => literal.value().into(),
            Expression::Query(origin, segments) => {
                let start = if *origin == Origin::Root { self.root } else { current };
                match &self.select(start, segments, None)?[..] {
                    [only] => only.value.into(),
                    matches => Term::List(matches.iter().map(|found| Item::Borrowed(found.value)).collect()),
                }
            }
            Expression::Call(function, arguments) => {
                let arguments = arguments.iter().map(|argument| self.evaluate(argument, current));
                let arguments = arguments.collect::<Result<_, _>>()?;
                self.call(*function, arguments)?.unwrap_or(Term::Nothing)
            }
            Expression::Arithmetic(first, rest) => {
                let mut result = self.evaluate(first, current)?.number();
                for (operator, operand) in rest {
                    let operands = result.zip(self.evaluate(operand, current)?.number());
                    result = operands.and_then(|(left, right)| left.apply(*operator, right).ok());
                }
                result.map_or(Term::Nothing, Term::from)
            }
            Expression::Relation(relation, operands) => {
                let left = self.evaluate(&operands[0], current)?;
                let right = self.evaluate(&operands[1], current)?;
                let mut holds = self.relate(*relation, &left, &right)?;
                // Under the current rules, each match of a query is tested separately. Under the legacy rules, the
                // matches are tested as one collection, like a computed list.
                if let (Expression::Query(..), Term::List(matches)) = (&operands[0], left)
                    && relation.tests_collection()
                {
                    let holds_for_any = any(matches, |found| self.relate(*relation, &Term::One(found), &right))?;
                    holds = self.budget.choose(holds_for_any, holds);
                }
                Value::Bool(holds).into()
            }
            Expression::Not(operand) => Value::Bool(!self.test(operand, current)?).into(),
            Expression::And(operands) => {
                Value::Bool(!any(operands, |operand| Ok(!self.test(operand, current)?))?).into()
            }
            Expression::Or(operands) => Value::Bool(any(operands, |operand| self.test(operand, current))?).into(),
        })
    }

    /// Whether `relation` holds between two terms. It holds for a list if it holds for any of the list's values.
    fn relate(&mut self, relation: Relation, left: &Term<'_>, right: &Term<'_>) -> Result<bool, Error> {
        if matches!(left, Term::Nothing) || matches!(right, Term::Nothing) {
            return Ok(false);
        }
        match relation {
            Relation::NotEqual if left.items().is_empty() || right.items().is_empty() => Ok(true),
            Relation::In => any(left.values(), |value| self.contains(right, value)),
            Relation::NotIn => Ok(!self.relate(Relation::In, left, right)?),
            Relation::SubsetOf | Relation::AnyOf | Relation::NoneOf => {
                let (Some(elements), Some(_)) = (left.elements(), right.elements()) else { return Ok(false) };
                let wanted = relation != Relation::SubsetOf;
                let is_found = any(elements, |element| Ok(self.contains(right, element)? == wanted))?;
                Ok(is_found == (relation == Relation::AnyOf))
            }
            Relation::Size => {
                let sizes = self.length(left)?.zip(right.number());
                Ok(sizes.is_some_and(|(len, size)| len as f64 == size.to_f64().trunc()))
            }
            Relation::Empty => {
                let Some(Value::Bool(wanted)) = right.value() else { return Ok(false) };
                Ok(self.length(left)?.is_some_and(|len| (len == 0) == wanted))
            }
            _ => any(left.values(), |left| any(right.values(), |right| self.compare(relation, left, right))),
        }
    }

    fn compare(&mut self, relation: Relation, left: Value<'_>, right: Value<'_>) -> Result<bool, Error> {
        let accepts = match relation {
            Relation::Less => Ordering::is_lt,
            Relation::LessOrEqual => Ordering::is_le,
            Relation::Greater => Ordering::is_gt,
            Relation::GreaterOrEqual => Ordering::is_ge,
            Relation::Matches => return self.patterns.is_match(left, right, Anchoring::Anywhere, self.budget),
            _ => return Ok(left.equals_with(right, Numbers::Coerced, self.budget)? == (relation == Relation::Equal)),
        };
        self.budget.spend(2 + left.size().min(right.size()) / 32)?;
        let order = match (left, right) {
            (Value::Null, Value::Null) => Some(Ordering::Equal),
            (Value::Bool(left), Value::Bool(right)) => Some(left.cmp(&right)),
            (Value::Number(left), Value::Number(right)) => left.compare_with(right, self.budget),
            (Value::String(left), Value::String(right)) => Some(left.cmp(right)),
            _ => None,
        };
        Ok(order.is_some_and(accepts))
    }

    fn contains(&mut self, collection: &Term<'_>, value: Value<'_>) -> Result<bool, Error> {
        self.budget.spend(MATCH_STEPS)?;
        any(collection.elements().into_iter().flatten(), |element| {
            element.equals_with(value, Numbers::Coerced, self.budget)
        })
    }

    /// The number of characters in a string, or of items in a container or list.
    pub(super) fn length(&mut self, term: &Term<'_>) -> Result<Option<usize>, Error> {
        Ok(match term.value() {
            Some(Value::String(bytes)) => {
                self.budget.spend(bytes.len() / 16)?;
                Some(bytes.iter().filter(|byte| **byte & 0xc0 != 0x80).count())
            }
            Some(value) => value.as_container().map(|container| container.len()),
            None => Some(term.items().len()).filter(|len| *len > 0),
        })
    }
}

impl Relation {
    /// Whether the relation treats its left operand as a collection.
    fn tests_collection(self) -> bool {
        matches!(self, Relation::SubsetOf | Relation::AnyOf | Relation::NoneOf | Relation::Size | Relation::Empty)
    }
}

impl<'a> Term<'a> {
    pub(super) fn into_items(self) -> SmallVec<Item<'a>, 1> {
        match self {
            Term::Nothing => SmallVec::new(),
            Term::One(item) => SmallVec::from([item]),
            Term::List(items) => items.into(),
        }
    }

    pub(super) fn items(&self) -> &[Item<'a>] {
        match self {
            Term::Nothing => &[],
            Term::One(item) => std::slice::from_ref(item),
            Term::List(items) => items,
        }
    }

    pub(super) fn values(&self) -> impl Iterator<Item = Value<'_>> {
        self.items().iter().map(Item::value)
    }

    pub(super) fn value(&self) -> Option<Value<'_>> {
        if let Term::One(item) = self { Some(item.value()) } else { None }
    }

    pub(super) fn number(&self) -> Option<Number> {
        self.value()?.as_number()
    }

    /// The elements of an array, or the values of a list that is not empty.
    pub(super) fn elements(&self) -> Option<impl Iterator<Item = Value<'_>>> {
        let (array, list) = match self {
            Term::One(item) => (Some(item.value().as_array()?), &[][..]),
            Term::List(items) if !items.is_empty() => (None, &items[..]),
            Term::List(_) | Term::Nothing => return None,
        };
        Some(array.into_iter().flat_map(|array| array.values()).chain(list.iter().map(Item::value)))
    }
}

impl<'a> From<Value<'a>> for Term<'a> {
    fn from(value: Value<'a>) -> Term<'a> {
        Term::One(Item::Borrowed(value))
    }
}

impl From<Number> for Term<'_> {
    fn from(number: Number) -> Self {
        Value::Number(number).into()
    }
}

fn any<T>(items: impl IntoIterator<Item = T>, mut test: impl FnMut(T) -> Result<bool, Error>) -> Result<bool, Error> {
    for item in items {
        if test(item)? {
            return Ok(true);
        }
    }
    Ok(false)
}
