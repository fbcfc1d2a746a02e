//! The parser of JSONPath. From the lowest precedence to the highest:
//!
//! ```text
//! or       = and {"||" and}            sum     = product {("+" | "-") product}
//! and      = not {"&&" not}            product = unary {("*" | "/" | "%") unary}
//! not      = "!" not | relation        unary   = ("-" | "+") unary | postfix
//! relation = sum [operator sum]        postfix = primary {"." function arguments} ["~"]
//! primary  = ("$" | "@") {segment} | literal | function arguments | "(" or ")"
//! ```
//! A path is a `sum`, and a filter is an `or`.

use smallvec::SmallVec;

use crate::types::json::limits::PATH_DEPTH_MAX;
use crate::types::json::{Document, Error, Kind, Number, Operator, Value};

use super::function::Function;
use super::{Expression, Origin, Relation, Segment, Selector};

// The lists of expected tokens that appear in RedisJSON's error messages.
const EXPECTED_END: &str = "EOI, '..'";
const EXPECTED_NAME: &str = "<string>, '*'";
const EXPECTED_SELECTOR: &str = "'<string>[,<string>,...]', '<number>', ['start:end:steps'], '*'";
const EXPECTED_STEP: &str = "pos_number";
const EXPECTED_TERM: &str = "decimal, from_current, from_root, boolean_true, boolean_false, null";
const EXPECTED_OPERATOR: &str = "and, or";

/// The relational operators. Each is listed before any operator that is a prefix of it, so that the longest one
/// matches.
const RELATIONS: [(&str, Relation); 15] = [
    ("==", Relation::Equal),
    ("!=", Relation::NotEqual),
    ("<=", Relation::LessOrEqual),
    (">=", Relation::GreaterOrEqual),
    ("<", Relation::Less),
    (">", Relation::Greater),
    ("=~", Relation::Matches),
    ("in", Relation::In),
    ("nin", Relation::NotIn),
    ("subsetof", Relation::SubsetOf),
    ("anyof", Relation::AnyOf),
    ("noneof", Relation::NoneOf),
    ("sizeof", Relation::Size),
    ("size", Relation::Size),
    ("empty", Relation::Empty),
];

type Result<T> = std::result::Result<T, Error>;

pub(super) fn parse(text: &[u8]) -> Result<Expression> {
    // Try the dotless form `@name` only if parsing without it fails, because stored writes rely on `@size2` and
    // `@in[1]` being parsed as relations.
    let parser = |allows_undotted| Parser { text, offset: 0, depth: 0, deepest: 0, filters: 0, allows_undotted };
    parse_all(parser(false)).or_else(|_| parse_all(parser(true)))
}

fn parse_all(mut parser: Parser<'_>) -> Result<Expression> {
    if let Err(error) = str::from_utf8(parser.text) {
        parser.offset = error.valid_up_to();
        return Err(parser.expected("UTF-8"));
    }
    let expression = parser.sum()?;
    if parser.peek().is_none() { Ok(expression) } else { Err(parser.expected(EXPECTED_END)) }
}

struct Parser<'a> {
    text: &'a [u8],
    offset: usize,
    depth: usize,
    /// The greatest depth within the current operand.
    deepest: usize,
    /// The number of enclosing filters. `@` requires one.
    filters: usize,
    /// May the first segment of a query in a filter omit its dot?
    allows_undotted: bool,
}

/// Parsing of expressions.
impl Parser<'_> {
    fn or(&mut self) -> Result<Expression> {
        self.joined("||", Self::and, Expression::Or)
    }

    fn and(&mut self) -> Result<Expression> {
        self.joined("&&", Self::not, Expression::And)
    }

    fn joined(
        &mut self,
        operator: &str,
        operand: fn(&mut Self) -> Result<Expression>,
        join: fn(Vec<Expression>) -> Expression,
    ) -> Result<Expression> {
        let mut operands = vec![operand(self)?];
        while self.take(operator) {
            operands.push(operand(self)?);
        }
        Ok(if operands.len() == 1 { operands.remove(0) } else { join(operands) })
    }

    fn not(&mut self) -> Result<Expression> {
        if self.take("!") {
            return Ok(Expression::Not(Box::new(self.nested(Self::not)?)));
        }
        let left = self.sum()?;
        match RELATIONS.iter().find(|(operator, _)| self.take(operator)) {
            Some((_, relation)) => Ok(Expression::Relation(*relation, Box::new([left, self.sum()?]))),
            None => Ok(left),
        }
    }

    fn sum(&mut self) -> Result<Expression> {
        self.arithmetic(&[("+", Operator::Add), ("-", Operator::Subtract)], Self::product)
    }

    fn product(&mut self) -> Result<Expression> {
        self.arithmetic(&[("*", Operator::Multiply), ("/", Operator::Divide), ("%", Operator::Remainder)], Self::unary)
    }

    fn arithmetic(
        &mut self,
        operators: &[(&str, Operator)],
        operand: fn(&mut Self) -> Result<Expression>,
    ) -> Result<Expression> {
        let first = operand(self)?;
        let mut rest = Vec::new();
        while let Some((_, operator)) = operators.iter().find(|(symbol, _)| self.take(symbol)) {
            rest.push((*operator, operand(self)?));
        }
        Ok(if rest.is_empty() { first } else { Expression::Arithmetic(Box::new(first), rest) })
    }

    fn unary(&mut self) -> Result<Expression> {
        self.peek();
        let factor = match self.rest() {
            [b'-', b'0'..=b'9', ..] => return self.postfix(),
            [b'-', ..] => -1,
            [b'+', ..] => 1,
            _ => return self.postfix(),
        };
        self.offset += 1;
        let factor = Expression::Literal(Value::Number(Number::Int(factor)).into());
        Ok(Expression::Arithmetic(Box::new(self.nested(Self::unary)?), vec![(Operator::Multiply, factor)]))
    }

    fn postfix(&mut self) -> Result<Expression> {
        let outer_deepest = std::mem::replace(&mut self.deepest, self.depth);
        let mut expression = self.primary()?;
        if matches!(expression, Expression::Query(..)) && self.take("~") {
            expression = Expression::Call(Function::Keys, vec![expression]);
        } else {
            while self.is_at_method() {
                self.offset += 1;
                // A method call becomes the parent of its receiver, which increases the receiver's nesting depth by
                // one.
                self.reach(self.deepest + 1)?;
                expression = self.call(vec![expression])?;
            }
        }
        self.deepest = self.deepest.max(outer_deepest);
        Ok(expression)
    }

    fn primary(&mut self) -> Result<Expression> {
        let literal = match self.peek() {
            Some(b'$') => return self.query(Origin::Root),
            Some(b'@') if self.filters > 0 => return self.query(Origin::Current),
            Some(b'(') => {
                self.offset += 1;
                let inner = self.nested(Self::or)?;
                return self.require(")", EXPECTED_OPERATOR).map(|()| inner);
            }
            Some(b'"' | b'\'') => self.string().map(|string| Value::String(&string).into()),
            Some(b'[') => self.list()?,
            Some(b'{') => Document::parse_prefix(self.rest()).ok().map(|(object, len)| {
                self.offset += len;
                object
            }),
            Some(b'-' | b'0'..=b'9') => self.number(),
            _ if self.take("true") => Some(Value::Bool(true).into()),
            _ if self.take("false") => Some(Value::Bool(false).into()),
            _ if self.take("null") => Some(Value::Null.into()),
            _ => return self.call(Vec::new()),
        };
        literal.map(Expression::Literal).ok_or_else(|| self.expected(EXPECTED_TERM))
    }

    /// Parses a function's name and argument list. The parsed arguments are appended to `arguments`.
    fn call(&mut self, mut arguments: Vec<Expression>) -> Result<Expression> {
        let len = name_len(self.rest());
        let function = Function::named(&self.rest()[..len]).ok_or_else(|| self.expected(EXPECTED_TERM))?;
        self.offset += len;
        self.require("(", "'('")?;
        self.nested(|parser| {
            while parser.peek() != Some(b')') {
                arguments.push(parser.sum()?);
                if !parser.take(",") {
                    break;
                }
            }
            parser.require(")", "',', ')'")
        })?;
        Ok(Expression::Call(function, arguments))
    }

    /// An array literal, whose strings may have single quotes. None if an element is not a literal.
    fn list(&mut self) -> Result<Option<Document>> {
        if let Ok((array, len)) = Document::parse_prefix(self.rest()) {
            self.offset += len;
            return Ok(Some(array));
        }
        self.offset += 1;
        let mut array = Document::empty(Kind::Array);
        for position in 0.. {
            let Expression::Literal(element) = self.nested(Self::primary)? else { return Ok(None) };
            array.insert(position, element);
            if !self.take(",") {
                break;
            }
        }
        self.require("]", "',', ']'").map(|()| Some(array))
    }

    fn number(&mut self) -> Option<Document> {
        let rest = self.rest();
        let is_part = |index: &usize| match rest[*index] {
            b'+' | b'-' => *index == 0 || rest[index - 1].eq_ignore_ascii_case(&b'e'),
            byte => matches!(byte, b'0'..=b'9' | b'.' | b'e' | b'E'),
        };
        let len = (0..rest.len()).take_while(is_part).count();
        let number = Document::parse(&rest[..len]).ok()?;
        self.offset += len;
        Some(number)
    }

    fn nested<T>(&mut self, parse: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        self.reach(self.depth + 1)?;
        self.depth += 1;
        let parsed = parse(self);
        self.depth -= 1;
        parsed
    }

    fn reach(&mut self, depth: usize) -> Result<()> {
        self.deepest = self.deepest.max(depth);
        if depth <= PATH_DEPTH_MAX { Ok(()) } else { Err(Error::PathTooDeep) }
    }
}

/// Parsing of path segments.
impl Parser<'_> {
    fn query(&mut self, origin: Origin) -> Result<Expression> {
        self.offset += 1;
        let mut segments = Vec::new();
        if self.allows_undotted && self.filters > 0 && self.is_at_undotted_segment() {
            segments.push(Segment { is_recursive: false, selector: self.dotted()? });
        }
        while matches!(self.peek(), Some(b'.' | b'[')) && !self.is_at_method() {
            let is_recursive = self.take("..");
            if !is_recursive {
                self.take(".");
            }
            let selector = if self.take("[") { self.bracketed()? } else { self.dotted()? };
            segments.push(Segment { is_recursive, selector });
        }
        Ok(Expression::Query(origin, segments))
    }

    fn dotted(&mut self) -> Result<Selector> {
        if self.take("*") {
            return Ok(Selector::Wildcard);
        }
        let name = &self.rest()[..name_len(self.rest())];
        if name.is_empty() {
            return Err(self.expected(EXPECTED_NAME));
        }
        self.offset += name.len();
        Ok(Selector::Names(SmallVec::from([name.into()])))
    }

    fn bracketed(&mut self) -> Result<Selector> {
        let selector = if self.take("*") {
            Selector::Wildcard
        } else if self.take("?") {
            self.filters += 1;
            let filter = self.nested(Self::or)?;
            self.filters -= 1;
            return self.require("]", EXPECTED_OPERATOR).map(|()| Selector::Filter(Box::new(filter)));
        } else if let Some(name) = self.string() {
            let mut names = SmallVec::from([name.into()]);
            while self.take(",") {
                names.push(self.string().ok_or_else(|| self.expected("<string>"))?.into());
            }
            Selector::Names(names)
        } else {
            self.indexes_or_slice()?
        };
        self.require("]", "',', ']'").map(|()| selector)
    }

    fn indexes_or_slice(&mut self) -> Result<Selector> {
        let start = self.integer();
        if self.take(":") {
            let end = self.integer();
            let mut step = 1;
            if self.take(":") && self.peek() != Some(b']') {
                let offset = self.offset;
                step = self.integer().and_then(|step| usize::try_from(step).ok()).unwrap_or(0);
                if step == 0 {
                    self.offset = offset;
                    return Err(self.expected(EXPECTED_STEP));
                }
            }
            return Ok(Selector::Slice { start, end, step });
        }
        let mut indexes = SmallVec::from([start.ok_or_else(|| self.expected(EXPECTED_SELECTOR))?]);
        while self.take(",") {
            indexes.push(self.integer().ok_or_else(|| self.expected("'<number>'"))?);
        }
        Ok(Selector::Indexes(indexes))
    }

    /// In a filter, the first segment may omit its dot: `@name` or `@*`. An operator name does not count as such a
    /// segment.
    fn is_at_undotted_segment(&mut self) -> bool {
        let start = self.offset;
        match self.peek() {
            Some(b'*') => self.rest()[1..].trim_ascii_start().first().is_some_and(|byte| b"=!<>&|)].".contains(byte)),
            Some(byte) if byte.is_ascii_alphanumeric() || byte == b'_' || !byte.is_ascii() => {
                let name = &self.rest()[..name_len(self.rest())];
                self.offset == start || RELATIONS.iter().all(|(operator, _)| operator.as_bytes() != name)
            }
            _ => false,
        }
    }

    fn is_at_method(&self) -> bool {
        matches!(self.rest(), [b'.', rest @ ..] if name_len(rest) > 0 && rest.get(name_len(rest)) == Some(&b'('))
    }
}

/// Parsing of tokens. Each method skips leading whitespace, and consumes nothing else unless it succeeds.
impl<'a> Parser<'a> {
    fn rest(&self) -> &'a [u8] {
        &self.text[self.offset..]
    }

    fn peek(&mut self) -> Option<u8> {
        self.offset = self.text.len() - self.rest().trim_ascii_start().len();
        self.rest().first().copied()
    }

    #[inline]
    fn take(&mut self, token: &str) -> bool {
        let is_next = self.peek() == token.bytes().next() && self.rest().starts_with(token.as_bytes());
        if is_next {
            self.offset += token.len();
        }
        is_next
    }

    fn require(&mut self, token: &str, expectation: &str) -> Result<()> {
        if self.take(token) { Ok(()) } else { Err(self.expected(expectation)) }
    }

    fn integer(&mut self) -> Option<i64> {
        let sign = usize::from(self.peek()? == b'-');
        let len = sign + self.rest()[sign..].iter().take_while(|byte| byte.is_ascii_digit()).count();
        let integer = str::from_utf8(&self.rest()[..len]).ok()?.parse().ok()?;
        self.offset += len;
        Some(integer)
    }

    /// A string in single or double quotes. Only quotes and backslashes can be escaped.
    fn string(&mut self) -> Option<Vec<u8>> {
        let quote = self.peek().filter(|byte| matches!(byte, b'"' | b'\''))?;
        let mut string = Vec::new();
        let mut bytes = self.rest()[1..].iter().copied();
        loop {
            match bytes.next()? {
                b'\\' => string.push(bytes.next().filter(|byte| matches!(byte, b'"' | b'\'' | b'\\'))?),
                byte if byte == quote => break,
                byte => string.push(byte),
            }
        }
        self.offset = self.text.len() - bytes.len();
        Some(string)
    }

    #[cold]
    fn expected(&self, expectation: &str) -> Error {
        let (before, after) = self.text.split_at(self.offset);
        let marker = if after.is_empty() { " <<<<----" } else { " ---->>>> " };
        let before = String::from_utf8_lossy(before);
        let after = String::from_utf8_lossy(after);
        Error::PathSyntax(format!(
            "Error occurred on position {}, \"{before}{marker}{after}\", expected one of the following: {expectation}.",
            self.offset
        ))
    }
}

/// The length of the unquoted name at the start of `text`.
fn name_len(text: &[u8]) -> usize {
    let is_in_name = |byte: &&u8| byte.is_ascii_alphanumeric() || !byte.is_ascii() || b"_-+:/#$^%".contains(byte);
    text.iter().take_while(is_in_name).count()
}
