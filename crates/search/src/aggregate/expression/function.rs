//! The functions of expressions.

use std::ops::RangeInclusive;

use super::Expression;
use super::time::{self, DAY, DateTime, HOUR, MINUTE};
use crate::aggregate::error;
use crate::aggregate::value::{Value, Work};
use crate::arguments::excerpt;
use crate::base::number::parse_f64;
use crate::resp::CommandError;
use crate::types::Point;

/// The estimated time of a call, apart from the bytes of its arguments.
const CALL_NS: usize = 40;

/// An expression function, with the range of argument counts that it accepts.
pub(crate) struct Function {
    name: &'static str,
    arity: RangeInclusive<usize>,
    body: Body,
}

enum Body {
    /// Yields NaN if the argument is not a number.
    Numeric(fn(f64) -> f64),
    /// A function of a Unix time. Yields null if the argument is negative or not a number.
    Calendar(fn(&DateTime) -> i64),
    General(fn(&mut Call<'_>) -> Result<Value, CommandError>),
    /// A function that evaluates its own arguments, so that it can skip some.
    Lazy(LazyBody),
}

type LazyBody = fn(&[Expression], &[Value], &mut Work) -> Result<Value, CommandError>;

struct Call<'a> {
    name: &'static str,
    arguments: &'a [Value],
    work: &'a mut Work,
}

const fn function(name: &'static str, arity: RangeInclusive<usize>, body: Body) -> Function {
    Function { name, arity, body }
}

static FUNCTIONS: &[Function] = &[
    function("exists", 1..=1, Body::Lazy(exists)),
    function("case", 3..=3, Body::Lazy(case)),
    function("abs", 1..=1, Body::Numeric(f64::abs)),
    function("ceil", 1..=1, Body::Numeric(f64::ceil)),
    function("floor", 1..=1, Body::Numeric(f64::floor)),
    function("exp", 1..=1, Body::Numeric(f64::exp)),
    function("log", 1..=1, Body::Numeric(f64::ln)),
    function("log2", 1..=1, Body::Numeric(f64::log2)),
    function("sqrt", 1..=1, Body::Numeric(f64::sqrt)),
    function("lower", 1..=1, Body::General(|call| Ok(map_text(call, <[u8]>::to_ascii_lowercase)))),
    function("upper", 1..=1, Body::General(|call| Ok(map_text(call, <[u8]>::to_ascii_uppercase)))),
    function("strlen", 1..=1, Body::General(|call| Ok(Value::Number(call.text(0)?.len() as f64)))),
    function("startswith", 2..=2, Body::General(|call| Ok(call.text(0)?.starts_with(call.text(1)?).into()))),
    function("contains", 2..=2, Body::General(contains)),
    function("substr", 3..=3, Body::General(substr)),
    function("format", 1..=usize::MAX, Body::General(format)),
    function("split", 1..=3, Body::General(split)),
    function("to_number", 1..=1, Body::General(to_number)),
    function("to_str", 1..=1, Body::General(|call| Ok(Value::text(&call.arguments[0].to_text())))),
    function("timefmt", 1..=2, Body::General(timefmt)),
    function("parsetime", 2..=2, Body::General(parsetime)),
    function("minute", 1..=1, Body::Calendar(|time| time.unix - time.unix % MINUTE)),
    function("hour", 1..=1, Body::Calendar(|time| time.unix - time.unix % HOUR)),
    function("day", 1..=1, Body::Calendar(|time| time.unix - time.unix % DAY)),
    function("month", 1..=1, Body::Calendar(|time| time.unix - time.unix % DAY - (time.day - 1) * DAY)),
    function("dayofweek", 1..=1, Body::Calendar(DateTime::weekday)),
    function("dayofmonth", 1..=1, Body::Calendar(|time| time.day)),
    function("dayofyear", 1..=1, Body::Calendar(DateTime::day_of_year)),
    function("monthofyear", 1..=1, Body::Calendar(|time| time.month - 1)),
    function("year", 1..=1, Body::Calendar(|time| time.year)),
    function("geodistance", 2..=4, Body::General(geodistance)),
];

impl Function {
    /// The function with this name, if it accepts this number of arguments.
    pub(crate) fn find(name: &[u8], count: usize) -> Result<&'static Function, CommandError> {
        match FUNCTIONS.iter().find(|function| function.name.as_bytes().eq_ignore_ascii_case(name)) {
            Some(function) if function.arity.contains(&count) => Ok(function),
            Some(function) => Err(error(format!("Invalid arguments for function '{}'", function.name))),
            None => Err(error(format!("Unknown function name '{}'", excerpt(name)))),
        }
    }

    pub(crate) fn call(&self, arguments: &[Expression], row: &[Value], work: &mut Work) -> Result<Value, CommandError> {
        work.charge(CALL_NS)?;
        let mut number = || Ok::<_, CommandError>(Expression::evaluate_all(arguments, row, work)?[0].as_number());
        match self.body {
            Body::Numeric(body) => Ok(Value::Number(number()?.map_or(f64::NAN, body))),
            Body::Calendar(body) => {
                let time = number()?.filter(|&seconds| seconds >= 0.0).and_then(DateTime::at);
                Ok(time.map_or(Value::Null, |time| Value::Number(body(&time) as f64)))
            }
            Body::General(body) => {
                let arguments = Expression::evaluate_all(arguments, row, work)?;
                body(&mut Call { name: self.name, arguments: &arguments, work })
            }
            Body::Lazy(body) => body(arguments, row, work),
        }
    }
}

impl<'a> Call<'a> {
    fn text(&self, index: usize) -> Result<&'a [u8], CommandError> {
        match &self.arguments[index] {
            Value::Text(text) => Ok(text),
            _ => Err(self.type_error(index, "string")),
        }
    }

    fn text_or(&self, index: usize, default: &'a [u8]) -> Result<&'a [u8], CommandError> {
        if index < self.arguments.len() { self.text(index) } else { Ok(default) }
    }

    fn integer(&self, index: usize) -> Result<i64, CommandError> {
        match self.arguments[index] {
            Value::Number(number) | Value::Formatted(number, _) => Ok(number as i64),
            _ => Err(self.type_error(index, "number")),
        }
    }

    fn type_error(&self, index: usize, expected: &str) -> CommandError {
        error(format!("Invalid type for argument {index} in function '{}'. Expected {expected}", self.name))
    }
}

fn exists(arguments: &[Expression], row: &[Value], work: &mut Work) -> Result<Value, CommandError> {
    match &arguments[0] {
        Expression::Property { slot, .. } => Ok((!matches!(row[*slot], Value::Missing)).into()),
        other => other.evaluate(row, work).map(|_| true.into()),
    }
}

fn case(arguments: &[Expression], row: &[Value], work: &mut Work) -> Result<Value, CommandError> {
    arguments[if arguments[0].evaluate(row, work)?.is_true() { 1 } else { 2 }].evaluate(row, work)
}

fn map_text(call: &Call<'_>, map: fn(&[u8]) -> Vec<u8>) -> Value {
    if let Value::Text(text) = &call.arguments[0] { Value::Text(map(text).into()) } else { Value::Null }
}

/// Counts the occurrences of a substring, which may overlap.
fn contains(call: &mut Call<'_>) -> Result<Value, CommandError> {
    let text = call.text(0)?;
    let needle = call.text(1)?;
    let finder = memchr::memmem::Finder::new(needle);
    let mut start = 0;
    let mut count = 0u32;
    while let Some(offset) = text.get(start..).and_then(|rest| finder.find(rest)) {
        call.work.charge(needle.len())?;
        start = start + offset + 1;
        count += 1;
    }
    Ok(Value::Number(count.into()))
}

/// Implements `substr`. A negative offset counts from the end, and a negative count omits that many bytes at the end.
fn substr(call: &mut Call<'_>) -> Result<Value, CommandError> {
    let text = call.text(0)?;
    let offset = call.integer(1)?;
    let count = call.integer(2)?;
    let len = text.len() as i64;
    let start = if offset < 0 { len + offset } else { offset };
    let end = if count < 0 { len + count } else { start.saturating_add(count).min(len) };
    Ok(Value::text(if (0..end).contains(&start) { &text[start as usize..end as usize] } else { b"" }))
}

/// Implements `format`. No work is charged, because the result is no longer than the arguments, whose bytes are already
/// charged.
fn format(call: &mut Call<'_>) -> Result<Value, CommandError> {
    let mut pattern = call.text(0)?.iter();
    let mut arguments = call.arguments[1..].iter();
    let mut out = Vec::new();
    while let Some(&byte) = pattern.next() {
        match if byte == b'%' { pattern.next() } else { Some(&b'%') } {
            Some(b'%') => out.push(byte),
            Some(b's') => match arguments.next().ok_or(error("Not enough arguments for format"))? {
                Value::Null => out.extend_from_slice(b"(null)"),
                value => out.extend_from_slice(&value.to_text()),
            },
            Some(_) => return Err(error("Unknown format specifier passed")),
            None => return Err(error("Bad format string!")),
        }
    }
    Ok(Value::Text(out.into()))
}

/// Implements `split`. Splits the first argument at every byte that occurs in the second, strips the bytes of the third
/// argument from each part, and omits empty parts.
fn split(call: &mut Call<'_>) -> Result<Value, CommandError> {
    let set = |bytes: &[u8]| {
        let mut set = [false; 256];
        for &byte in bytes {
            set[usize::from(byte)] = true;
        }
        set
    };
    let separators = set(call.text_or(1, b",")?);
    let stripped = set(call.text_or(2, b" ")?);
    let is_kept = |byte: &u8| !stripped[usize::from(*byte)];
    let mut parts = Vec::new();
    for part in call.text(0)?.split(|&byte| separators[usize::from(byte)]) {
        if let (Some(first), Some(last)) = (part.iter().position(is_kept), part.iter().rposition(is_kept)) {
            call.work.charge(CALL_NS + size_of::<Value>())?;
            parts.push(Value::text(&part[first..=last]));
        }
    }
    Ok(Value::List(parts.into()))
}

fn to_number(call: &mut Call<'_>) -> Result<Value, CommandError> {
    let value = &call.arguments[0];
    let text = || if *value == Value::Null { "(null)".to_owned() } else { excerpt(&value.to_text()) };
    value.as_number().map(Value::Number).ok_or_else(|| error(format!("to_number: cannot convert string '{}'", text())))
}

fn timefmt(call: &mut Call<'_>) -> Result<Value, CommandError> {
    let pattern = call.text_or(1, b"%FT%TZ")?;
    call.work.charge(pattern.len() * time::PATTERN_BYTE_NS)?;
    let mut text = Vec::new();
    if let Some(time) = call.arguments[0].as_number().and_then(DateTime::at) {
        time.format(pattern, &mut text);
    }
    Ok(if text.is_empty() { Value::Null } else { Value::Text(text.into()) })
}

fn parsetime(call: &mut Call<'_>) -> Result<Value, CommandError> {
    Ok(time::parse(call.text(0)?, call.text(1)?).map_or(Value::Null, |seconds| Value::Number(seconds as f64)))
}

/// The distance between two points in metres, rounded to centimetres. Each point is either a string, or a longitude and
/// a latitude.
fn geodistance(call: &mut Call<'_>) -> Result<Value, CommandError> {
    let mut coordinates = Vec::with_capacity(4);
    for argument in call.arguments {
        match (argument.as_number(), argument) {
            (Some(number), _) => coordinates.push(number),
            (None, Value::Text(text)) => {
                let separator = text.iter().position(|byte| matches!(byte, b',' | b' ')).unwrap_or(text.len());
                for part in [&text[..separator], text.get(separator + 1..).unwrap_or_default()] {
                    coordinates.push(parse_f64(part.trim_ascii()).ok_or(error("Invalid geo string"))?);
                }
            }
            _ => return Ok(Value::Number(f64::NAN)),
        }
    }
    let &[a, b, c, d] = &coordinates[..] else { return Ok(Value::Number(f64::NAN)) };
    let metres = Point { longitude: a, latitude: b }.distance(Point { longitude: c, latitude: d });
    Ok(Value::Number((metres * 100.0).round() / 100.0))
}
