//! The read-only view of a document or of any value in it.

use super::tree::Tree;
use super::{Budget, Error, Number, packed};
use crate::storage::Shared;

/// A borrowed JSON value.
#[derive(Clone, Copy)]
pub enum Value<'a> {
    Null,
    Bool(bool),
    Number(Number),
    /// Valid UTF-8, without escapes.
    String(&'a [u8]),
    Array(Container<'a>),
    Object(Container<'a>),
}

/// The two kinds of container.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Array,
    Object,
}

/// A sequence of items: the elements of an array or the members of an object. Elements have an empty name.
#[derive(Clone, Copy)]
pub struct Container<'a>(pub(super) Form<'a>);

#[derive(Clone, Copy)]
pub(super) enum Form<'a> {
    Packed { kind: Kind, len: u16, items: &'a [u8] },
    Tree(&'a Shared<Tree>),
}

/// The names and values of a container's items, in order.
#[derive(Clone)]
pub struct Items<'a> {
    kind: Kind,
    /// The remaining items of the current packed run.
    run: &'a [u8],
    /// The tree that holds further items, and the position of the first item after the run.
    tree: Option<(&'a Tree, usize)>,
}

/// Whether a comparison treats an integer and an equal float, such as 1 and 1.0, as equal.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Numbers {
    Distinct,
    Coerced,
}

impl<'a> Value<'a> {
    /// The name that JSON.TYPE reports.
    pub fn type_name(self) -> &'static str {
        match self {
            Value::Null => "null",
            Value::Bool(_) => "boolean",
            Value::Number(Number::Float(_)) => "number",
            Value::Number(_) => "integer",
            Value::String(_) => "string",
            Value::Array(_) => "array",
            Value::Object(_) => "object",
        }
    }

    pub fn as_number(self) -> Option<Number> {
        if let Value::Number(number) = self { Some(number) } else { None }
    }

    pub fn as_string(self) -> Option<&'a [u8]> {
        if let Value::String(bytes) = self { Some(bytes) } else { None }
    }

    pub fn as_array(self) -> Option<Container<'a>> {
        if let Value::Array(array) = self { Some(array) } else { None }
    }

    pub fn as_object(self) -> Option<Container<'a>> {
        if let Value::Object(object) = self { Some(object) } else { None }
    }

    /// An array or an object.
    pub fn as_container(self) -> Option<Container<'a>> {
        self.as_array().or(self.as_object())
    }

    /// The bytes that the value takes in its document. Takes constant time.
    pub fn size(self) -> usize {
        match self {
            Value::Array(Container(form)) | Value::Object(Container(form)) => match form {
                Form::Packed { items, .. } => packed::HEADER_BYTES + items.len(),
                Form::Tree(tree) => tree.size(),
            },
            Value::String(bytes) => 1 + bytes.len(),
            Value::Number(number) => packed::encode_number(number).1,
            Value::Null | Value::Bool(_) => 1,
        }
    }

    /// The levels of nested containers: zero for a scalar.
    pub fn depth(self) -> usize {
        self.as_container().map_or(0, |container| 1 + container.values().map(Value::depth).max().unwrap_or(0))
    }

    /// Deep equality, in which the order of members does not matter and 1 differs from 1.0.
    pub fn equals(self, other: Value<'_>, budget: &mut Budget) -> Result<bool, Error> {
        self.equals_with(other, Numbers::Distinct, budget)
    }

    pub(super) fn equals_with(self, other: Value<'_>, numbers: Numbers, budget: &mut Budget) -> Result<bool, Error> {
        budget.spend(2)?;
        Ok(match (self, other) {
            (Value::Null, Value::Null) => true,
            (Value::Bool(left), Value::Bool(right)) => left == right,
            (Value::Number(left), Value::Number(right)) => match numbers {
                Numbers::Distinct => left == right,
                Numbers::Coerced => left.compare_with(right, budget).is_some_and(|order| order.is_eq()),
            },
            (Value::String(left), Value::String(right)) if left.len() == right.len() => {
                budget.spend(left.len() / 32)?;
                left == right
            }
            (Value::Array(left), Value::Array(right)) | (Value::Object(left), Value::Object(right))
                if left.len() == right.len() =>
            {
                for ((name, value), (other_name, mut other)) in left.items().zip(right.items()) {
                    budget.spend(name.len() / 32)?;
                    if name != other_name {
                        budget.spend(right.lookup_steps())?;
                        let Some((_, member)) = right.find(name) else { return Ok(false) };
                        other = member;
                    }
                    if !value.equals_with(other, numbers, budget)? {
                        return Ok(false);
                    }
                }
                true
            }
            _ => false,
        })
    }
}

impl<'a> Container<'a> {
    pub(crate) fn kind(self) -> Kind {
        match self.0 {
            Form::Packed { kind, .. } => kind,
            Form::Tree(tree) => tree.kind(),
        }
    }

    /// The number of items.
    pub fn len(self) -> usize {
        match self.0 {
            Form::Packed { len, .. } => usize::from(len),
            Form::Tree(tree) => tree.len(),
        }
    }

    pub fn is_empty(self) -> bool {
        self.len() == 0
    }

    #[inline]
    pub fn items(self) -> Items<'a> {
        self.items_from(0)
    }

    /// The items from a position on.
    #[inline]
    pub fn items_from(self, position: usize) -> Items<'a> {
        match self.0 {
            Form::Packed { kind, items, .. } => Items { kind, run: packed::skip(kind, items, position), tree: None },
            Form::Tree(tree) => Items { kind: tree.kind(), run: &[], tree: Some((tree, position)) },
        }
    }

    pub fn values(self) -> impl Iterator<Item = Value<'a>> {
        self.items().map(|(_, value)| value)
    }

    /// The value at a position.
    pub(crate) fn get(self, position: usize) -> Option<Value<'a>> {
        self.items_from(position).next().map(|(_, value)| value)
    }

    /// The position and value of an object's member.
    pub(crate) fn find(self, name: &[u8]) -> Option<(usize, Value<'a>)> {
        match self.0 {
            Form::Packed { kind: Kind::Array, .. } => None,
            Form::Packed { items, .. } => packed::find(items, name),
            Form::Tree(tree) => tree.position_of(name).and_then(|position| Some((position, self.get(position)?))),
        }
    }

    /// The cost of `get` or `find`.
    pub(super) fn lookup_steps(self) -> usize {
        2 + self.len().min(packed::ITEMS_MAX) / 4
    }

    pub(super) fn to_value(self) -> Value<'a> {
        match self.kind() {
            Kind::Array => Value::Array(self),
            Kind::Object => Value::Object(self),
        }
    }
}

impl<'a> Iterator for Items<'a> {
    type Item = (&'a [u8], Value<'a>);

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        if self.run.is_empty() {
            let (tree, position) = self.tree.as_mut()?;
            let (item, run, count) = tree.read_from(*position)?;
            *position += count;
            self.run = run;
            return Some(item);
        }
        Some(packed::take_item(self.kind, &mut self.run))
    }
}
