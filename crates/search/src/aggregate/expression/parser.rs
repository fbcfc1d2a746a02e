//! The syntax of expressions. From the lowest precedence to the highest:
//!
//! ```text
//! ||    &&    !    == != < <= > >=    + -    * / %    ^    sign
//! ```

use super::function::Function;
use super::{Expression, Operator, Resolve};
use crate::aggregate::value::Value;
use crate::aggregate::{EXPRESSION_DEPTH_MAX, error};
use crate::arguments::{check_limit, excerpt};
use crate::base::number::parse_f64;
use crate::resp::CommandError;

/// Operator precedence levels.
const COMPARISON: u8 = 3;
const POWER: u8 = 6;
/// The binary operators with their precedence. An operator is listed before any operator that is its prefix.
const OPERATORS: [(&str, Operator, u8); 14] = [
    ("||", Operator::Or, 1),
    ("&&", Operator::And, 2),
    ("==", Operator::Equal, COMPARISON),
    ("!=", Operator::NotEqual, COMPARISON),
    ("<=", Operator::LessOrEqual, COMPARISON),
    (">=", Operator::GreaterOrEqual, COMPARISON),
    ("<", Operator::Less, COMPARISON),
    (">", Operator::Greater, COMPARISON),
    ("+", Operator::Add, 4),
    ("-", Operator::Subtract, 4),
    ("*", Operator::Multiply, 5),
    ("/", Operator::Divide, 5),
    ("%", Operator::Remainder, 5),
    ("^", Operator::Power, POWER),
];

struct Parser<'a, 'b> {
    text: &'a [u8],
    offset: usize,
    depth: usize,
    resolve: Resolve<'b>,
}

pub(crate) fn parse(text: &[u8], resolve: Resolve<'_>) -> Result<Expression, CommandError> {
    let mut parser = Parser { text, offset: 0, depth: 0, resolve };
    let expression = parser.expression(0)?;
    if parser.rest().is_empty() { Ok(expression) } else { Err(parser.syntax_error()) }
}

impl<'a> Parser<'a, '_> {
    /// Parses an expression whose operators have a precedence of at least `strength_min`.
    fn expression(&mut self, strength_min: u8) -> Result<Expression, CommandError> {
        check_limit(self.depth + 1, EXPRESSION_DEPTH_MAX, "levels of nesting in an expression")?;
        self.depth += 1;
        let first = self.operand()?;
        let mut rest = Vec::new();
        while let Some(&(_, operator, strength)) =
            OPERATORS.iter().find(|(symbol, _, strength)| *strength >= strength_min && self.take(symbol))
        {
            // Only exponentiation is right-associative.
            rest.push((operator, self.expression((strength + 1).min(POWER))?));
        }
        self.depth -= 1;
        Ok(if rest.is_empty() { first } else { Expression::Chain(Box::new(first), rest) })
    }

    fn operand(&mut self) -> Result<Expression, CommandError> {
        if self.take("(") {
            let inner = self.expression(0)?;
            return self.expect(")").map(|()| inner);
        }
        if self.take("!") {
            return Ok(Expression::Not(Box::new(self.expression(COMPARISON)?)));
        }
        if let Some((_, sign)) = [("-", -1.0), ("+", 1.0)].into_iter().find(|(symbol, _)| self.take(symbol)) {
            let operand = self.expression(POWER + 1)?;
            let sign = Expression::Constant(Value::Number(sign));
            return Ok(Expression::Chain(Box::new(sign), vec![(Operator::Multiply, operand)]));
        }
        match self.rest() {
            [b'@', next, ..] if is_name_byte(*next) || *next == b'\\' => {
                self.offset += 1;
                let name = self.unescaped(is_name_byte);
                Ok(Expression::Property { slot: (self.resolve)(&name)?, name: name.into(), is_array: false })
            }
            &[quote @ (b'"' | b'\''), ..] => {
                self.offset += 1;
                let text = self.unescaped(|byte| byte != quote);
                self.expect(if quote == b'"' { "\"" } else { "'" })?;
                Ok(Expression::Constant(Value::Text(text.into())))
            }
            [b'0'..=b'9', ..] | [b'.', b'0'..=b'9', ..] => self.number(),
            [first, ..] if is_name_byte(*first) => self.symbol(),
            _ => Err(self.syntax_error()),
        }
    }

    fn number(&mut self) -> Result<Expression, CommandError> {
        let rest = self.rest();
        let is_part = |at: &usize| match rest[*at] {
            b'+' | b'-' => matches!(rest[..*at], [.., b'e' | b'E']),
            byte => matches!(byte, b'0'..=b'9' | b'.' | b'e' | b'E'),
        };
        let len = (0..rest.len()).take_while(is_part).count();
        let number = parse_f64(&rest[..len]).ok_or_else(|| self.syntax_error())?;
        self.offset += len;
        Ok(Expression::Constant(Value::Number(number)))
    }

    /// Parses a named constant or a call.
    fn symbol(&mut self) -> Result<Expression, CommandError> {
        let name = self.unescaped(is_name_byte);
        if !self.take("(") {
            return match &name[..] {
                b"NULL" => Ok(Expression::Constant(Value::Null)),
                b"inf" => Ok(Expression::Constant(Value::Number(f64::INFINITY))),
                _ => Err(error(format!("Unknown symbol '{}'", excerpt(&name)))),
            };
        }
        let mut arguments = Vec::new();
        while !self.take(")") {
            if !arguments.is_empty() {
                self.expect(",")?;
            }
            arguments.push(self.expression(0)?);
        }
        Ok(Expression::Call(Function::find(&name, arguments.len())?, arguments))
    }

    /// Consumes bytes while they belong to a token. A backslash escapes punctuation and white space.
    fn unescaped(&mut self, belongs: impl Fn(u8) -> bool) -> Vec<u8> {
        let mut token = Vec::new();
        loop {
            let (byte, len) = match self.text[self.offset..] {
                [b'\\', byte, ..] if byte.is_ascii_punctuation() || byte.is_ascii_whitespace() => (byte, 2),
                [byte, ..] if belongs(byte) => (byte, 1),
                _ => return token,
            };
            token.push(byte);
            self.offset += len;
        }
    }

    /// Skips white space and returns the remaining text.
    fn rest(&mut self) -> &'a [u8] {
        let rest = self.text[self.offset..].trim_ascii_start();
        self.offset = self.text.len() - rest.len();
        rest
    }

    fn take(&mut self, symbol: &str) -> bool {
        let is_next = self.rest().starts_with(symbol.as_bytes());
        self.offset += if is_next { symbol.len() } else { 0 };
        is_next
    }

    fn expect(&mut self, symbol: &str) -> Result<(), CommandError> {
        if self.take(symbol) { Ok(()) } else { Err(self.syntax_error()) }
    }

    fn syntax_error(&self) -> CommandError {
        let near = self.text[self.offset..].split(u8::is_ascii_whitespace).next().unwrap_or_default();
        error(format!("Syntax error at offset {} near '{}'", self.offset, excerpt(near)))
    }
}

fn is_name_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_' || !byte.is_ascii()
}
