//! The operators of the query language, by recursive descent.
//!
//! From dialect 2 on, `-`, `~` and `@field:` bind tightest, then the space (AND), then `|`. Dialect 1 differs:
//!
//! | Query | Dialect 1 | Dialects 2 to 4 |
//! |---|---|---|
//! | `(a) (b) \| (c)` | `a AND (b OR c)` | `(a AND b) OR c` |
//! | `a b \| c`, with bare words | `(a AND b) OR c` | the same |
//! | `-a (b)` | `NOT (a AND b)` | `(NOT a) AND b` |
//! | `@f:a b \| c` | all words in `f` | only `a` in `f` |

use std::collections::BTreeSet;

use super::lexer::{Form, Located, Term, Token, tokenize, unescape};
use super::{DEPTH_MAX, DISTANCES_MAX, Node, QUERY_BYTES_MAX, Query, QueryOptions, SUBSTITUTED_BYTES_MAX};
use crate::arguments::{check_limit, excerpt, is_keyword};
use crate::resp::CommandError;
use crate::schema::{Field, FieldId, Schema};

/// The maximum number of operands that are flattened into an enclosing operator of the same kind. The limit exists
/// because each level of nesting copies them.
const FLATTENED_MAX: usize = 64;

/// The result of parsing an expression. None means that it had only stop words, and the enclosing expression ignores
/// it.
pub(crate) type Parsed = Result<Option<Node>, CommandError>;

/// The state of parsing one query.
pub(crate) struct Parser<'a> {
    pub(crate) schema: &'a Schema,
    pub(crate) options: &'a QueryOptions,
    tokens: Vec<Located<'a>>,
    /// The index of the next token. It never passes `Token::End`.
    position: usize,
    depth: usize,
    substituted_bytes: usize,
    /// The number of tokens plus the words of the phrases parsed so far, for the limit on query size.
    pub(crate) term_count: usize,
}

/// The TEXT fields in which words are searched.
#[derive(Clone, Copy)]
pub(crate) struct TextScope<'a> {
    pub(crate) fields: &'a [FieldId],
    /// Were the fields selected by an `@field:` modifier?
    is_explicit: bool,
}

impl Query {
    /// Parses a query, and substitutes its parameters.
    pub(crate) fn parse(text: &[u8], schema: &Schema, options: &QueryOptions) -> Result<Query, CommandError> {
        check_limit(text.len(), QUERY_BYTES_MAX, "bytes in the query")?;
        let tokens = tokenize(text, options.dialect)?;
        let term_count = tokens.len() - 1;
        let mut parser = Parser { schema, options, tokens, position: 0, depth: 0, substituted_bytes: 0, term_count };
        let is_searched = |field: &Field| {
            field.kind.is_text()
                && !field.no_index
                && (options.in_fields.is_empty() || options.in_fields.contains(&field.name))
        };
        let fields: Vec<_> =
            (0..).zip(&schema.fields).filter(|(_, field)| is_searched(field)).map(|(id, _)| id).collect();
        let mut query = parser.query(TextScope { fields: &fields, is_explicit: false })?;
        query.filter.apply_proximity(options.proximity)?;
        check_aliases(&query, schema)?;
        Ok(query)
    }
}

impl<'a> Parser<'a> {
    fn query(&mut self, scope: TextScope<'_>) -> Result<Query, CommandError> {
        let filter = match self.peek() {
            Token::End => None,
            _ if self.take(b'*') => Some(Node::All),
            _ => self.expression(scope)?,
        };
        let has_knn = !self.is_dialect_1() && self.peek() == Token::Arrow;
        let knn = has_knn.then(|| self.knn()).transpose()?;
        if self.peek() != Token::End {
            return Err(self.syntax_error());
        }
        Ok(Query { filter: filter.unwrap_or(if has_knn { Node::All } else { Node::Nothing }), knn })
    }

    fn expression(&mut self, scope: TextScope<'_>) -> Parsed {
        if self.is_dialect_1() { self.intersection(scope, b"") } else { self.union(scope) }
    }

    /// Parses operands that are separated by `|`.
    fn union(&mut self, scope: TextScope<'_>) -> Parsed {
        let mut children = Vec::new();
        loop {
            match if self.is_dialect_1() { self.operand(scope)? } else { self.intersection(scope, b"")? } {
                Some(Node::Or(nested)) if nested.len() <= FLATTENED_MAX => children.extend(nested),
                child => children.extend(child),
            }
            if !self.take(b'|') {
                return Ok(combine(children, Node::Or));
            }
        }
    }

    /// Parses adjacent operands, and stops before an operand that begins with a symbol in `terminators`.
    fn intersection(&mut self, scope: TextScope<'_>, terminators: &[u8]) -> Parsed {
        let mut children = Vec::new();
        loop {
            match if self.is_dialect_1() { self.union(scope)? } else { self.operand(scope)? } {
                Some(Node::And(nested)) if nested.len() <= FLATTENED_MAX => children.extend(nested),
                child => children.extend(child),
            }
            let continues = match self.peek() {
                Token::Term(Term { form: Form::Quoted, .. }) => !terminators.contains(&b'"'),
                Token::Term(_) | Token::Field(_) => true,
                Token::Symbol(symbol @ (b'(' | b'-' | b'~' | b'%')) => !terminators.contains(&symbol),
                _ => false,
            };
            if !continues {
                return Ok(combine(children, Node::And));
            }
        }
    }

    /// Parses one operand. Every recursion of the parser passes through here, so this enforces the depth limit.
    fn operand(&mut self, scope: TextScope<'_>) -> Parsed {
        check_limit(self.depth, DEPTH_MAX, "levels of nesting in the query")?;
        self.depth += 1;
        let node = match self.peek() {
            Token::Symbol(b'-') => self.unary(scope, b"-~\"")?.map(|child| Node::Not(Box::new(child))),
            Token::Symbol(b'~') => self.unary(scope, b"~")?.map(|child| Node::Optional(Box::new(child))),
            Token::Symbol(b'(') => self.group(scope)?,
            Token::Symbol(b'%') => Some(self.fuzzy_term(scope.fields)?),
            Token::Field(_) => self.field_condition(scope)?,
            _ if self.is_at_ismissing() => Some(self.ismissing()?),
            _ => self.words(scope)?,
        };
        self.depth -= 1;
        self.with_attributes(node)
    }

    /// Parses the operand of `-` or `~`. In dialect 1, the operand extends up to one of the `terminators`.
    fn unary(&mut self, scope: TextScope<'_>, terminators: &[u8]) -> Parsed {
        self.advance();
        if self.is_dialect_1() { self.intersection(scope, terminators) } else { self.operand(scope) }
    }

    fn group(&mut self, scope: TextScope<'_>) -> Parsed {
        self.advance();
        let is_all = !self.is_dialect_1() && !scope.is_explicit && self.take(b'*');
        let node = if is_all { Some(Node::All) } else { self.expression(scope)? };
        self.expect(b')')?;
        Ok(node)
    }

    /// Parses one term or, in dialect 1, a run of bare words.
    fn words(&mut self, scope: TextScope<'_>) -> Parsed {
        if !self.is_dialect_1() || !self.is_at_bare_word() {
            return self.text_term(scope.fields);
        }
        let mut children = Vec::new();
        while self.is_at_bare_word() {
            children.extend(self.text_term(scope.fields)?);
        }
        Ok(combine(children, Node::And))
    }

    fn field_condition(&mut self, scope: TextScope<'_>) -> Parsed {
        if scope.is_explicit && !self.is_dialect_1() {
            return Err(self.syntax_error());
        }
        let field = self.advance();
        match (self.peek(), self.peek_at(1)) {
            (Token::Comparison(operator), _) => self.comparison(field, operator).map(Some),
            (Token::Symbol(b':'), Token::Symbol(b'{')) => self.tags(field).map(Some),
            (Token::Symbol(b':'), Token::Symbol(b'[')) => self.range(field).map(Some),
            _ => {
                let fields = self.text_fields(field, scope)?;
                let scope = TextScope { fields: &fields, is_explicit: true };
                if self.is_dialect_1() { self.union(scope) } else { self.operand(scope) }
            }
        }
    }

    /// Consumes the part of a field modifier such as `@a|b:` that follows its first field, `first`. Returns the named
    /// fields that are also in `scope`.
    fn text_fields(&mut self, first: Located<'_>, scope: TextScope<'_>) -> Result<Vec<FieldId>, CommandError> {
        let mut named = vec![self.resolve(first, "TEXT")?];
        while self.take(b'|') {
            if !matches!(self.peek(), Token::Term(Term { form: Form::Bare, .. })) {
                return Err(self.syntax_error());
            }
            let name = self.advance();
            named.push(self.resolve(name, "TEXT")?);
        }
        self.expect(b':')?;
        let mut fields: Vec<_> =
            named.iter().flatten().map(|&(id, _)| id).filter(|id| scope.fields.contains(id)).collect();
        fields.sort_unstable();
        fields.dedup();
        Ok(fields)
    }

    fn is_at_ismissing(&self) -> bool {
        !self.is_dialect_1() && self.is_at_keyword("ismissing") && self.peek_at(1) == Token::Symbol(b'(')
    }

    fn ismissing(&mut self) -> Result<Node, CommandError> {
        self.advance();
        self.expect(b'(')?;
        let name = self.field_token()?;
        self.expect(b')')?;
        match self.schema.field(&unescape(name.text())) {
            Some((id, field)) if field.index_missing => Ok(Node::Missing(id)),
            Some(_) => Err(CommandError::coded(format!(
                "'ismissing' requires field '{}' to be defined with 'INDEXMISSING'",
                excerpt(name.text())
            ))),
            None => Err(error_at("Unknown field", name)),
        }
    }

    /// The field that a token names. None if no document can match: the field is NOINDEX or, in dialect 1, it is
    /// unknown or of another type.
    pub(crate) fn resolve(
        &self,
        name: Located<'_>,
        type_name: &str,
    ) -> Result<Option<(FieldId, &'a Field)>, CommandError> {
        match self.schema.field(&unescape(name.text())) {
            Some((id, field)) if field.kind.name() == type_name => Ok((!field.no_index).then_some((id, field))),
            _ if self.is_dialect_1() => Ok(None),
            Some(_) => Err(error_at(&format!("Expected a {type_name} field"), name)),
            None => Err(error_at("Unknown field", name)),
        }
    }

    /// Consumes `@name`.
    pub(crate) fn field_token(&mut self) -> Result<Located<'a>, CommandError> {
        if matches!(self.peek(), Token::Field(_)) { Ok(self.advance()) } else { Err(self.syntax_error()) }
    }

    /// Consumes a term.
    pub(crate) fn term(&mut self) -> Result<Term<'a>, CommandError> {
        match self.peek() {
            Token::Term(term) if term.form != Form::Parameter || !self.is_dialect_1() => {
                self.advance();
                Ok(term)
            }
            _ => Err(self.syntax_error()),
        }
    }

    /// Consumes a term that is not a pattern, and returns its value.
    pub(crate) fn value(&mut self) -> Result<Vec<u8>, CommandError> {
        match self.peek() {
            Token::Term(term) if term.is_whole() && term.form != Form::Wildcard => {
                self.term()?;
                self.value_of(term)
            }
            _ => Err(self.syntax_error()),
        }
    }

    /// The unescaped text of a term, or the value of its parameter.
    pub(crate) fn value_of(&mut self, term: Term<'_>) -> Result<Vec<u8>, CommandError> {
        if term.form == Form::Parameter { self.parameter(term.text) } else { Ok(unescape(term.text)) }
    }

    /// The value of a parameter.
    pub(crate) fn parameter(&mut self, name: &[u8]) -> Result<Vec<u8>, CommandError> {
        let Some(value) = self.options.parameters.get(name) else {
            return Err(CommandError::coded(format!("No such parameter `{}`", excerpt(name))));
        };
        self.substituted_bytes += value.len();
        check_limit(self.substituted_bytes, SUBSTITUTED_BYTES_MAX, "bytes of parameters in the query")?;
        Ok(value.clone())
    }

    /// Is the next token this word, in any case?
    pub(crate) fn is_at_keyword(&self, keyword: &str) -> bool {
        let Token::Term(term) = self.peek() else { return false };
        term.form == Form::Bare && term.is_whole() && is_keyword(term.text, keyword)
    }

    pub(crate) fn is_dialect_1(&self) -> bool {
        self.options.dialect == 1
    }

    pub(crate) fn peek(&self) -> Token<'a> {
        self.peek_at(0)
    }

    pub(crate) fn peek_at(&self, distance: usize) -> Token<'a> {
        self.tokens.get(self.position + distance).map_or(Token::End, |located| located.token)
    }

    /// Consumes the next token, unless it is the end.
    pub(crate) fn advance(&mut self) -> Located<'a> {
        let located = self.tokens[self.position];
        self.position += usize::from(located.token != Token::End);
        located
    }

    /// Consumes the next token if it is this symbol.
    pub(crate) fn take(&mut self, symbol: u8) -> bool {
        let is_next = self.peek() == Token::Symbol(symbol);
        self.position += usize::from(is_next);
        is_next
    }

    pub(crate) fn expect(&mut self, symbol: u8) -> Result<(), CommandError> {
        if self.take(symbol) { Ok(()) } else { Err(self.syntax_error()) }
    }

    /// The syntax error for the next token. Its message quotes the last term up to that position.
    pub(crate) fn syntax_error(&self) -> CommandError {
        let offset = self.tokens[self.position].offset;
        let near = self.tokens[..=self.position].iter().rev().map(Located::text).find(|text| !text.is_empty());
        CommandError::coded(format!("Syntax error at offset {offset} near {}", excerpt(near.unwrap_or_default())))
    }
}

impl<'a> Located<'a> {
    /// The text of a term or the name of a field; empty for other tokens.
    pub(crate) fn text(&self) -> &'a [u8] {
        match self.token {
            Token::Term(Term { text, .. }) | Token::Field(text) => text,
            _ => b"",
        }
    }
}

fn error_at(message: &str, token: Located<'_>) -> CommandError {
    CommandError::coded(format!("{message} at offset {} near {}", token.offset, excerpt(token.text())))
}

/// Combines several children with an operator. A single child is returned unchanged.
pub(crate) fn combine(mut children: Vec<Node>, operator: fn(Vec<Node>) -> Node) -> Option<Node> {
    if children.len() > 1 { Some(operator(children)) } else { children.pop() }
}

fn check_aliases(query: &Query, schema: &Schema) -> Result<(), CommandError> {
    let aliases = query.distance_aliases();
    check_limit(aliases.len(), DISTANCES_MAX, "named distances in the query")?;
    let mut seen = BTreeSet::new();
    for alias in aliases {
        if schema.field(alias).is_some() {
            return Err(CommandError::coded(format!("Property `{}` already exists in schema", excerpt(alias))));
        }
        if !seen.insert(alias) {
            return Err(CommandError::coded(format!("Property `{}` specified more than once", excerpt(alias))));
        }
    }
    Ok(())
}
