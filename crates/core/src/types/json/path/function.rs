//! The functions of filters and projections. Unsuitable arguments, or a wrong number of them, yield no result.

use crate::types::json::builder::Builder;
use crate::types::json::{Error, Kind, Number, Value};

use super::Item;
use super::expression::Term;
use super::pattern::Anchoring;
use super::select::{Evaluator, MATCH_STEPS};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Function {
    Abs,
    Append,
    Avg,
    Ceiling,
    Concat,
    Count,
    First,
    Floor,
    Index,
    Keys,
    Last,
    Length,
    Match,
    Max,
    Min,
    Search,
    Stddev,
    Sum,
    Value,
}

impl Function {
    pub(super) fn named(name: &[u8]) -> Option<Function> {
        Some(match name {
            b"abs" => Function::Abs,
            b"append" => Function::Append,
            b"avg" => Function::Avg,
            b"ceiling" => Function::Ceiling,
            b"concat" => Function::Concat,
            b"count" => Function::Count,
            b"first" => Function::First,
            b"floor" => Function::Floor,
            b"index" => Function::Index,
            b"keys" => Function::Keys,
            b"last" => Function::Last,
            b"length" => Function::Length,
            b"match" => Function::Match,
            b"max" => Function::Max,
            b"min" => Function::Min,
            b"search" => Function::Search,
            b"stddev" => Function::Stddev,
            b"sum" => Function::Sum,
            b"value" => Function::Value,
            _ => return None,
        })
    }
}

impl<'a> Evaluator<'a, '_> {
    pub(super) fn call(&mut self, function: Function, mut arguments: Vec<Term<'a>>) -> Result<Option<Term<'a>>, Error> {
        let integer = |count: usize| Term::from(Number::Int(count as i64));
        self.budget.spend(MATCH_STEPS)?;
        Ok(match (function, &arguments[..]) {
            (Function::Length, [term]) => self.length(term)?.map(integer),
            (Function::Count, [term]) => Some(integer(term.items().len())),
            (Function::Value, [term]) if term.items().len() == 1 => {
                arguments.remove(0).into_items().pop().map(Term::One)
            }
            (Function::Abs | Function::Ceiling | Function::Floor, [term]) => {
                term.number().and_then(|number| round(function, number)).map(Term::from)
            }
            (Function::Min | Function::Max | Function::Sum | Function::Avg | Function::Stddev, [term]) => {
                let len = term.value().and_then(Value::as_array).map_or(term.items().len(), |array| array.len());
                self.budget.spend(len * 4)?;
                aggregate(function, term).map(Term::from)
            }
            (Function::Match | Function::Search, [text, pattern]) => {
                let anchoring = if function == Function::Match { Anchoring::Whole } else { Anchoring::Anywhere };
                let Some((text, pattern)) = text.value().zip(pattern.value()) else { return Ok(None) };
                Some(Value::Bool(self.patterns.is_match(text, pattern, anchoring, self.budget)?).into())
            }
            (Function::Concat, [_, ..]) => self.concat(&arguments)?,
            (Function::First, [_]) => self.element(arguments.remove(0), 0)?,
            (Function::Last, [_]) => self.element(arguments.remove(0), -1)?,
            (Function::Index, [_, index]) => match index.number() {
                Some(index) => self.element(arguments.remove(0), index.to_f64() as i64)?,
                None => None,
            },
            (Function::Keys, [_]) => Some(self.keys(arguments.remove(0))?),
            (Function::Append, [_, _, ..]) => self.append(arguments.remove(0), arguments)?,
            _ => None,
        })
    }

    fn concat(&mut self, arguments: &[Term<'_>]) -> Result<Option<Term<'a>>, Error> {
        let strings: Option<Vec<&[u8]>> = arguments.iter().map(|term| term.value()?.as_string()).collect();
        let Some(strings) = strings else { return Ok(None) };
        self.budget.spend_bytes(strings.iter().map(|string| string.len()).sum())?;
        Ok(Some(Term::One(Item::Owned(Value::String(&strings.concat()).into()))))
    }

    /// A negative index counts from the end.
    fn element(&mut self, collection: Term<'a>, index: i64) -> Result<Option<Term<'a>>, Error> {
        let position = |len: usize| usize::try_from(if index < 0 { len as i64 + index } else { index }).ok();
        if let Term::One(Item::Borrowed(Value::Array(array))) = collection {
            self.budget.spend(array.lookup_steps())?;
            return Ok(position(array.len()).and_then(|position| array.get(position)).map(Term::from));
        }
        let Some(items) = self.spread(collection)? else { return Ok(None) };
        Ok(position(items.len()).and_then(|position| items.into_iter().nth(position)).map(Term::One))
    }

    fn keys(&mut self, objects: Term<'a>) -> Result<Term<'a>, Error> {
        let mut names = Vec::new();
        // No function computes an object, so only borrowed items need to be checked.
        for item in objects.into_items() {
            if let Item::Borrowed(Value::Object(object)) = item {
                self.reserve(names.len(), object.len())?;
                names.extend(object.items().map(|(name, _)| Item::Borrowed(Value::String(name))));
            }
        }
        Ok(Term::List(names))
    }

    fn append(&mut self, receiver: Term<'a>, additions: Vec<Term<'a>>) -> Result<Option<Term<'a>>, Error> {
        let Some(mut items) = self.spread(receiver)? else { return Ok(None) };
        for addition in additions {
            items.push(match addition {
                Term::One(item) => item,
                Term::List(list) if !list.is_empty() => {
                    self.budget.spend_bytes(list.iter().map(|item| item.value().size()).sum())?;
                    let mut builder = Builder::default();
                    let mut open = builder.open(Kind::Array);
                    for item in &list {
                        builder.copy(item.value());
                        builder.end_item(&mut open);
                    }
                    builder.close(open);
                    Item::Owned(builder.finish())
                }
                Term::List(_) | Term::Nothing => return Ok(None),
            });
        }
        Ok(Some(Term::List(items)))
    }

    /// The elements of an array, or else the term's own values.
    fn spread(&mut self, term: Term<'a>) -> Result<Option<Vec<Item<'a>>>, Error> {
        if let Some(array) = term.value().and_then(Value::as_array) {
            self.reserve(0, array.len())?;
            if let Term::One(Item::Borrowed(Value::Array(array))) = term {
                return Ok(Some(array.values().map(Item::Borrowed).collect()));
            }
            return Ok(Some(array.values().map(|element| Item::Owned(element.into())).collect()));
        }
        Ok((!matches!(term, Term::Nothing)).then(|| term.into_items().into_vec()))
    }

    /// Charges the budget for adding items to a list of length `len`.
    fn reserve(&mut self, len: usize, added: usize) -> Result<(), Error> {
        self.budget.check_matches(len + added)?;
        self.budget.spend(added * MATCH_STEPS)
    }
}

fn round(function: Function, number: Number) -> Option<Number> {
    match (function, number) {
        (Function::Abs, Number::Int(value)) => value.checked_abs().map(Number::Int),
        (Function::Abs, Number::Float(value)) => Some(Number::Float(value.abs())),
        (Function::Ceiling, Number::Float(value)) => Some(Number::Float(value.ceil())),
        (Function::Floor, Number::Float(value)) => Some(Number::Float(value.floor())),
        _ => Some(number),
    }
}

/// Applies an aggregate function to a term. None unless the term consists only of numbers.
fn aggregate(function: Function, term: &Term<'_>) -> Option<Number> {
    let mut count = 0.0;
    let mut sum = 0.0;
    let mut min = f64::INFINITY;
    let mut max = f64::NEG_INFINITY;
    for element in term.elements()? {
        let value = element.as_number()?.to_f64();
        count += 1.0;
        sum += value;
        min = min.min(value);
        max = max.max(value);
    }
    let mean = (count > 0.0).then(|| sum / count)?;
    Number::float(match function {
        Function::Min => min,
        Function::Max => max,
        Function::Sum => sum,
        Function::Avg => mean,
        _ => {
            let deviations = term.elements()?.filter_map(Value::as_number).map(|number| number.to_f64() - mean);
            (deviations.map(|deviation| deviation * deviation).sum::<f64>() / count).sqrt()
        }
    })
}
