//! Paths in RedisJSON's two syntaxes: JSONPath with the extensions of Redis 8.10, and the legacy syntax, which is
//! JSONPath without the leading `$`. The dialect predates RFC 9535 and differs from it. A `Path` is compiled once, owns
//! its data, and can be evaluated on any number of documents.

mod expression;
mod function;
mod parse;
mod pattern;
mod select;

use std::borrow::Cow;

use smallvec::SmallVec;

use super::limits::PATH_BYTES_MAX;
use super::{Budget, Document, Error, Operator, Value};
use function::Function;
use select::Evaluator;

/// A compiled path.
pub struct Path {
    expression: Expression,
    is_legacy: bool,
}

/// The location of a value in a document: the position of an item at each level, starting at the root.
pub type Location = SmallVec<usize, 4>;

/// A result of a path.
pub enum Item<'a> {
    /// A part of the document or of the path, or a computed number.
    Borrowed(Value<'a>),
    /// A computed string or array.
    Owned(Document),
}

/// Whether the value named by a path of plain names and indexes exists, and if not, whether it can be added.
pub(super) enum LastStep<'p> {
    Exists,
    /// The object at this location lacks a member of this name.
    NewMember(Location, &'p [u8]),
    /// The path ends in a name, but its parent is not an object.
    NoObject,
    /// The path ends in an index that does not exist.
    NoElement,
}

enum Expression {
    Literal(Document),
    Query(Origin, Vec<Segment>),
    Call(Function, Vec<Expression>),
    /// A left-associative chain of operators of equal precedence. Storing it as a list limits the tree's depth to the
    /// nesting of parentheses.
    Arithmetic(Box<Expression>, Vec<(Operator, Expression)>),
    Relation(Relation, Box<[Expression; 2]>),
    Not(Box<Expression>),
    And(Vec<Expression>),
    Or(Vec<Expression>),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Origin {
    /// `$`
    Root,
    /// `@`
    Current,
}

struct Segment {
    /// After `..`, the selector applies to a value and to all of its descendants.
    is_recursive: bool,
    selector: Selector,
}

enum Selector {
    Names(SmallVec<Box<[u8]>, 1>),
    Indexes(SmallVec<i64, 2>),
    Slice { start: Option<i64>, end: Option<i64>, step: usize },
    Wildcard,
    Filter(Box<Expression>),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Relation {
    Equal,
    NotEqual,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
    Matches,
    In,
    NotIn,
    SubsetOf,
    AnyOf,
    NoneOf,
    Size,
    Empty,
}

impl Path {
    /// Compiles a path of either syntax.
    ///
    /// # Errors
    /// If the path is malformed, too long or nested too deeply.
    pub fn parse(text: &[u8]) -> Result<Path, Error> {
        if text.len() > PATH_BYTES_MAX {
            return Err(Error::PathTooLong);
        }
        let expression = match text {
            b"$" | b"." => Expression::Query(Origin::Root, Vec::new()),
            _ => parse::parse(&Path::normalize(text))?,
        };
        Ok(Path { expression, is_legacy: Path::is_legacy_text(text) })
    }

    /// Does this text use the legacy syntax?
    pub fn is_legacy_text(text: &[u8]) -> bool {
        match text {
            [b'$'] | [b'$', b'.' | b'[' | b'~', ..] | [b'(', ..] | [b'-' | b'+', b'$' | b'(', ..] => false,
            _ => text.iter().find(|byte| !byte.is_ascii_lowercase()) != Some(&b'('),
        }
    }

    /// The JSONPath equivalent of a text in either syntax.
    pub fn normalize(text: &[u8]) -> Cow<'_, [u8]> {
        match text {
            _ if !Path::is_legacy_text(text) => text.into(),
            b"." => b"$"[..].into(),
            [b'.', ..] => [b"$", text].concat().into(),
            _ => [b"$.", text].concat().into(),
        }
    }

    /// Commands reply to a legacy path with one value instead of a list.
    pub fn is_legacy(&self) -> bool {
        self.is_legacy
    }

    pub fn is_root(&self) -> bool {
        self.segments().is_ok_and(<[Segment]>::is_empty)
    }

    /// The matching values.
    ///
    /// # Errors
    /// If the path is a projection, or a limit is exceeded.
    pub fn select<'a>(&'a self, root: Value<'a>, budget: &mut Budget) -> Result<SmallVec<Value<'a>, 1>, Error> {
        let matches = Evaluator::new(root, budget).select(root, self.segments()?, None)?;
        Ok(matches.into_iter().map(|found| found.value).collect())
    }

    /// The matching values, or the results of a projection.
    ///
    /// # Errors
    /// If a limit is exceeded.
    pub fn evaluate<'a>(&'a self, root: Value<'a>, budget: &mut Budget) -> Result<SmallVec<Item<'a>, 1>, Error> {
        Ok(Evaluator::new(root, budget).evaluate(&self.expression, root)?.into_items())
    }

    /// Returns the matching values with their locations. Also charges the budget for changing each of them once.
    pub(super) fn locate<'a>(
        &'a self,
        root: Value<'a>,
        budget: &mut Budget,
    ) -> Result<Vec<(Location, Value<'a>)>, Error> {
        Evaluator::new(root, budget).locate(self.segments()?)
    }

    /// Determines whether the path names a member that can be added.
    pub(super) fn last_step(&self, root: Value<'_>, budget: &mut Budget) -> Result<LastStep<'_>, Error> {
        let segments = self.segments()?;
        if !segments.iter().all(Segment::is_static) {
            return Err(Error::NotStatic);
        }
        let Some((last, parents)) = segments.split_last() else { return Ok(LastStep::Exists) };
        let Selector::Names(names) = &last.selector else {
            return Ok(if self.select(root, budget)?.is_empty() { LastStep::NoElement } else { LastStep::Exists });
        };
        Ok(match Evaluator::new(root, budget).locate(parents)?.pop() {
            Some((_, Value::Object(object))) if object.find(&names[0]).is_some() => LastStep::Exists,
            Some((location, Value::Object(_))) => LastStep::NewMember(location, &names[0]),
            _ => LastStep::NoObject,
        })
    }

    /// Shortens a path whose parents are missing in `root`, and wraps `value` in an object for each removed name.
    /// Returns whether it did. Arrays are not created.
    pub fn create_parents(&mut self, root: Option<Value<'_>>, value: &mut Document) -> Result<bool, Error> {
        let Expression::Query(_, segments) = &mut self.expression else { return Ok(false) };
        if !segments.iter().all(Segment::is_static) {
            return Ok(false);
        }
        let mut budget = Budget::UNLIMITED;
        let kept = root.map_or(0, |root| {
            let mut exists = |len: usize| {
                Evaluator::new(root, &mut budget).select(root, &segments[..len], None).is_ok_and(|all| !all.is_empty())
            };
            1 + (1..segments.len()).take_while(|&len| exists(len)).count()
        });
        let missing = segments.get(kept..).unwrap_or_default();
        let mut text = Vec::new();
        for segment in missing {
            let Selector::Names(names) = &segment.selector else { return Ok(false) };
            text.extend([b"{", &Value::String(&names[0]).to_text()[..], b":"].concat());
        }
        if text.is_empty() {
            return Ok(false);
        }
        text.extend(value.value().to_text());
        text.resize(text.len() + missing.len(), b'}');
        *value = Document::parse(&text).map_err(|_| Error::TooDeep)?;
        segments.truncate(kept);
        Ok(true)
    }

    fn segments(&self) -> Result<&[Segment], Error> {
        if let Expression::Query(_, segments) = &self.expression { Ok(segments) } else { Err(Error::Projection) }
    }
}

impl Item<'_> {
    pub fn value(&self) -> Value<'_> {
        match self {
            Item::Borrowed(value) => *value,
            Item::Owned(document) => document.value(),
        }
    }
}

impl Segment {
    /// Whether the segment selects a single name or index.
    fn is_static(&self) -> bool {
        !self.is_recursive
            && match &self.selector {
                Selector::Names(names) => names.len() == 1,
                Selector::Indexes(indexes) => indexes.len() == 1,
                Selector::Slice { .. } | Selector::Wildcard | Selector::Filter(_) => false,
            }
    }
}
