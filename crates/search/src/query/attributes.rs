//! The clauses after `=>`: attributes such as `{$weight: 2}`, and `[KNN …]`.

use super::lexer::{Form, Term, Token, unescape};
use super::parser::{Parsed, Parser};
use super::{K_MAX, Knn, Node, Proximity};
use crate::arguments::{check_limit, excerpt, is_keyword, lookup, parse_count};
use crate::base::number::parse_f64;
use crate::resp::CommandError;
use crate::schema::EF_RUNTIME_MAX;

const BOOLEANS: [(&str, bool); 4] = [("true", true), ("1", true), ("false", false), ("0", false)];
const HYBRID_POLICIES: [(&str, ()); 2] = [("BATCHES", ()), ("ADHOC_BF", ())];
const SEARCH_HISTORIES: [(&str, ()); 3] = [("OFF", ()), ("ON", ()), ("AUTO", ())];

/// A name and its value.
struct Attribute<'a> {
    name: &'a [u8],
    value: Vec<u8>,
}

impl<'a> Parser<'a> {
    /// Consumes the attributes of a node, if it has any.
    pub(crate) fn with_attributes(&mut self, mut node: Option<Node>) -> Parsed {
        let mut weight = None;
        let mut proximity = Proximity::default();
        for attribute in self.attributes()? {
            match (&attribute.name.to_ascii_lowercase()[..], &mut node) {
                (b"weight", _) => weight = Some(attribute.number()?),
                (b"yield_distance_as", Some(Node::VectorRange { alias, .. })) => *alias = Some(attribute.value),
                (b"epsilon", Some(Node::VectorRange { epsilon, .. })) => *epsilon = Some(attribute.number()?),
                (_, Some(Node::VectorRange { .. })) => attribute.check_hint()?,
                (b"slop", _) => proximity.slop = (attribute.value != b"-1").then(|| attribute.count()).transpose()?,
                (b"inorder", _) => {
                    proximity.is_ordered = lookup(&BOOLEANS, &attribute.value).ok_or_else(|| attribute.invalid())?;
                }
                (b"phonetic", _) if is_keyword(&attribute.value, "false") => {}
                (b"phonetic", _) => return Err(CommandError::unsupported("$phonetic")),
                _ => return Err(attribute.unknown()),
            }
        }
        // As in RediSearch, SLOP and INORDER apply only to intersections; a phrase stays exact.
        if let Some(Node::And(children)) = &mut node
            && proximity != Proximity::default()
        {
            node = Some(Node::Near(proximity, std::mem::take(children)));
        }
        Ok(match weight {
            Some(weight) => node.map(|node| Node::Weighted(weight, Box::new(node))),
            None => node,
        })
    }

    /// Consumes `=>[KNN …]` and its attributes.
    pub(crate) fn knn(&mut self) -> Result<Knn, CommandError> {
        self.advance();
        self.expect(b'[')?;
        if !self.is_at_keyword("KNN") {
            return Err(self.syntax_error());
        }
        self.advance();
        let k = Attribute { name: b"KNN", value: self.value()? }.count()?;
        check_limit(k, K_MAX, "neighbors in KNN")?;
        let name = self.field_token()?;
        let (field, vector) = self.vector(name)?;
        let mut attributes = Vec::new();
        while let Token::Term(Term { form: Form::Bare, text: name, .. }) = self.peek() {
            self.advance();
            attributes.push(Attribute { name, value: self.value()? });
        }
        self.expect(b']')?;
        attributes.extend(self.attributes()?);

        let mut alias = None::<Vec<u8>>;
        let mut ef_runtime = None;
        for attribute in attributes {
            match (&attribute.name.to_ascii_lowercase()[..], &alias) {
                (b"as" | b"yield_distance_as", None) => alias = Some(attribute.value),
                (b"as" | b"yield_distance_as", Some(first)) => {
                    let first = excerpt(first);
                    let second = excerpt(&attribute.value);
                    let text = format!("Distance field was specified twice for vector query: {first} and {second}");
                    return Err(CommandError::coded(text));
                }
                (b"ef_runtime" | b"search_window_size", _) => match attribute.count()? {
                    ef @ 1..=EF_RUNTIME_MAX => ef_runtime = Some(ef),
                    _ => return Err(attribute.invalid()),
                },
                _ => attribute.check_hint()?,
            }
        }
        let alias = alias.unwrap_or_else(|| [b"__", &unescape(name.text())[..], b"_score"].concat());
        Ok(Knn { field, vector, k, ef_runtime, alias })
    }

    /// Consumes `=>{$name: value; …}`, if it is next.
    fn attributes(&mut self) -> Result<Vec<Attribute<'a>>, CommandError> {
        let mut attributes = Vec::new();
        if (self.peek(), self.peek_at(1)) != (Token::Arrow, Token::Symbol(b'{')) {
            return Ok(attributes);
        }
        self.advance();
        self.advance();
        while let Token::Term(Term { form: Form::Parameter, text: name, .. }) = self.peek() {
            self.advance();
            self.expect(b':')?;
            attributes.push(Attribute { name, value: self.value()? });
            if !self.take(b';') {
                break;
            }
        }
        self.expect(b'}')?;
        Ok(attributes)
    }
}

impl Attribute<'_> {
    /// Validates a tuning option of a vector search, which does not affect the result.
    fn check_hint(&self) -> Result<(), CommandError> {
        match &self.name.to_ascii_lowercase()[..] {
            b"hybrid_policy" => lookup(&HYBRID_POLICIES, &self.value).ok_or_else(|| self.invalid()),
            b"use_search_history" => lookup(&SEARCH_HISTORIES, &self.value).ok_or_else(|| self.invalid()),
            b"batch_size" | b"search_buffer_capacity" => self.count().map(drop),
            b"epsilon" | b"shard_k_ratio" => self.number().map(drop),
            _ => Err(self.unknown()),
        }
    }

    /// The value as a finite number that is not negative.
    fn number(&self) -> Result<f64, CommandError> {
        parse_f64(&self.value).filter(|number| number.is_finite() && *number >= 0.0).ok_or_else(|| self.invalid())
    }

    fn count(&self) -> Result<usize, CommandError> {
        parse_count(&self.value).ok_or_else(|| self.invalid())
    }

    fn invalid(&self) -> CommandError {
        CommandError::coded(format!("Invalid value ({}) for `{}`", excerpt(&self.value), excerpt(self.name)))
    }

    fn unknown(&self) -> CommandError {
        CommandError::coded(format!("Invalid attribute {}", excerpt(self.name)))
    }
}
