//! Commands that change numbers, strings and booleans.

use crate::resp::CommandError;
use crate::spec::*;
use crate::state::{Command, CommandResult, DataContext, Handler, Outcome};
use crate::types::json::{Budget, Formatter, Growth, Kind, Number, Operator, Path, Style, Value};

use super::{GROWING_WRITE, LEGACY_ROOT, Update, WRITE, last_result, parse_operand, reply, wrong_value_type};

/// The commands of this family.
pub(crate) const COMMANDS: &[Command] = &[JSON_NUMINCRBY, JSON_NUMMULTBY, JSON_NUMPOWBY, JSON_STRAPPEND, JSON_TOGGLE];

const JSON_NUMINCRBY: Command = Command {
    info: CommandInfo {
        name: "json.numincrby",
        arity: Arity::AtLeast(4),
        summary: "Adds to the numbers at a path.",
        arguments: &[key("key", 0), string("path"), double("value")],
        ..WRITE
    },
    handler: Handler::Data(|cx| calculate(cx, Operator::Add, "json.numincrby")),
};
const JSON_NUMMULTBY: Command = Command {
    info: CommandInfo { name: "json.nummultby", summary: "Multiplies the numbers at a path.", ..JSON_NUMINCRBY.info },
    handler: Handler::Data(|cx| calculate(cx, Operator::Multiply, "json.nummultby")),
};
const JSON_NUMPOWBY: Command = Command {
    info: CommandInfo {
        name: "json.numpowby",
        summary: "Raises the numbers at a path to a power.",
        ..JSON_NUMINCRBY.info
    },
    handler: Handler::Data(|cx| calculate(cx, Operator::Power, "json.numpowby")),
};
fn calculate(cx: &mut DataContext<'_>, operator: Operator, event: &'static str) -> CommandResult {
    let path = cx.argv[2];
    // A bad operand is an error only if a number matches.
    let operand = parse_operand(cx.argv[3])
        .and_then(|operand| operand.value().as_number().ok_or(CommandError::coded("bad input number")));
    let update = Update { path, applies: |value| value.as_number().is_some(), growth: Growth::default(), event };
    let is_repeated = cx.is_repeated();
    let results = update.run_with_container(cx, |number, container, budget| {
        let old = number.value().as_number().expect("a number");
        let operand = operand.clone()?;
        let legacy = old.apply(operator, operand);
        let result = match (container == Some(Kind::Array)).then(|| old.apply_in_array(operator, operand)) {
            // RedisJSON 2.8 computes a float where an unsigned integer overflows.
            Some(exact) if exact.is_ok() || !is_repeated => budget.choose(exact, legacy)?,
            _ => legacy?,
        };
        *number = Value::Number(result).into();
        Ok(result)
    })?;
    if cx.reply.is_resp3() {
        reply::each(&mut cx.reply, results, reply::number);
    } else if Path::is_legacy_text(path) {
        let result = last_result(results, path, " or does not contains a number")?;
        cx.reply.bulk(&Value::Number(result).to_text());
    } else {
        reply::text(&mut cx.reply, text_of_numbers(&results)?);
    }
    Ok(Outcome::Done)
}

fn text_of_numbers(numbers: &[Option<Number>]) -> Result<Vec<u8>, CommandError> {
    let mut formatter = Formatter::new(Style::default(), &Budget::UNLIMITED);
    formatter.open(Kind::Array);
    for number in numbers {
        formatter.item(Kind::Array, b"");
        formatter.value(number.map_or(Value::Null, Value::Number));
    }
    formatter.close(Kind::Array);
    Ok(formatter.finish()?)
}

const JSON_STRAPPEND: Command = Command {
    info: CommandInfo {
        name: "json.strappend",
        arity: Arity::AtLeast(3),
        summary: "Appends to the strings at a path.",
        arguments: &[key("key", 0), string("path").optional(), string("value")],
        ..GROWING_WRITE
    },
    handler: Handler::Data(json_strappend),
};
fn json_strappend(cx: &mut DataContext<'_>) -> CommandResult {
    let (path, text) = cx.argv.get(3).map_or((LEGACY_ROOT, cx.argv[2]), |text| (cx.argv[2], *text));
    let operand = parse_operand(text);
    let growth = Growth { bytes: text.len(), depth: 0 };
    let update = Update { path, applies: |value| value.as_string().is_some(), growth, event: "json.strappend" };
    let lengths = update.run(cx, |string, _| match operand.as_ref().map_err(Clone::clone)?.value() {
        Value::String(suffix) => Ok(string.append_string(suffix)),
        other => Err(wrong_value_type("string", &String::from_utf8_lossy(&other.to_text()))),
    })?;
    if Path::is_legacy_text(path) {
        reply::count(&mut cx.reply, last_result(lengths, path, " or not a string")?);
    } else {
        reply::each(&mut cx.reply, lengths, reply::count);
    }
    Ok(Outcome::Done)
}

const JSON_TOGGLE: Command = Command {
    info: CommandInfo {
        name: "json.toggle",
        arity: Arity::AtLeast(3),
        since: "2.0.0",
        summary: "Negates the booleans at a path.",
        arguments: &[key("key", 0), string("path")],
        ..GROWING_WRITE
    },
    handler: Handler::Data(json_toggle),
};
fn json_toggle(cx: &mut DataContext<'_>) -> CommandResult {
    let path = cx.argv[2];
    let applies = |value: Value<'_>| matches!(value, Value::Bool(_));
    let results = Update { path, applies, growth: Growth::default(), event: "json.toggle" }.run(cx, |flag, _| {
        let result = matches!(flag.value(), Value::Bool(false));
        *flag = Value::Bool(result).into();
        Ok(result)
    })?;
    if Path::is_legacy_text(path) {
        cx.reply.bulk(if last_result(results, path, " or not a bool")? { b"true" } else { b"false" });
    } else {
        reply::each(&mut cx.reply, results, |reply, result| reply.int(result.into()));
    }
    Ok(Outcome::Done)
}
