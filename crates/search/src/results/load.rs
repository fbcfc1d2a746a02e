//! Reads the fields of a document as RETURN and LOAD show them.

use std::convert::Infallible;

use crate::Budget;
use crate::arguments::excerpt;
use crate::base::number::{format_g, parse_f64};
use crate::resp::CommandError;
use crate::schema::{FieldKind, KeyType, Schema};
use crate::storage::EntryRef;
use crate::types::hash::{Field, HashRef};
use crate::types::json::{self, Path, Value};

/// The first dialect in which a JSON path yields an array of all its matches instead of the first.
const ARRAY_DIALECT: u8 = 3;

/// A field to read from documents.
pub(crate) struct Projection(Source);

/// The value of a field.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Loaded {
    /// JSON's null.
    Null,
    /// A NUMERIC field of a hash, or a JSON number or boolean.
    Number(f64),
    Text(Vec<u8>),
}

enum Source {
    /// A name that cannot refer to a field of any document.
    Absent,
    Key,
    HashText(Vec<u8>),
    HashNumber(Vec<u8>),
    FirstMatch(Path),
    AllMatches(Path),
    /// Like `AllMatches`, but a single match that is no array is returned by itself.
    SortableMatches(Path),
}

impl Projection {
    /// Resolves `name`, which is a field of the schema, a hash field, a JSON path, or `__key`.
    pub(crate) fn new(schema: &Schema, name: &[u8], dialect: u8) -> Result<Projection, CommandError> {
        let field = schema.field(name).map(|(_, field)| field);
        let identifier = field.map_or(name, |field| &field.identifier);
        Ok(Projection(match (schema.key_type, field) {
            (_, None) if name == b"__key" => Source::Key,
            (KeyType::Hash, Some(field)) if field.kind == FieldKind::Numeric => Source::HashNumber(identifier.to_vec()),
            (KeyType::Hash, _) => Source::HashText(identifier.to_vec()),
            (KeyType::Json, None) if !name.starts_with(b"$") => Source::Absent,
            (KeyType::Json, _) => {
                let path = Path::parse(identifier)
                    .map_err(|_| CommandError::coded(format!("Invalid JSONPath '{}'", excerpt(identifier))))?;
                if dialect < ARRAY_DIALECT {
                    Source::FirstMatch(path)
                } else if field.is_some_and(|field| field.is_sortable) {
                    Source::SortableMatches(path)
                } else {
                    Source::AllMatches(path)
                }
            }
        }))
    }

    /// The field of a hash, unchanged even if the schema declares it NUMERIC.
    pub(super) fn hash_field(name: &[u8]) -> Projection {
        Projection(Source::HashText(name.to_vec()))
    }

    /// The value, with the full precision of a number. None if the document lacks the field.
    ///
    /// # Errors
    /// If a JSON path exceeds its limits.
    pub(crate) fn value(
        &self,
        entry: EntryRef<'_>,
        now_ms: i64,
        budget: &mut Budget,
    ) -> Result<Option<Loaded>, CommandError> {
        Ok(match &self.0 {
            Source::Absent => None,
            Source::Key => Some(Loaded::Text(entry.key().to_vec())),
            Source::HashText(name) => hash_value(entry, name, now_ms).map(Loaded::Text),
            Source::HashNumber(name) => {
                hash_value(entry, name, now_ms).map(|text| parse_f64(&text).map_or(Loaded::Text(text), Loaded::Number))
            }
            Source::FirstMatch(path) | Source::AllMatches(path) | Source::SortableMatches(path) => {
                let Some(document) = json::read(entry) else { return Ok(None) };
                let failed = |error: json::Error| CommandError::err(format!("cannot load a JSON path: {error}"));
                let matches = budget
                    .spend_on_path(document.size(), |limit| path.select(document.value(), limit))
                    .map_err(failed)?;
                let is_array = match self.0 {
                    Source::AllMatches(_) => !matches.is_empty(),
                    Source::SortableMatches(_) => matches!(matches[..], [Value::Array(_)] | [_, _, ..]),
                    _ => false,
                };
                if is_array {
                    budget
                        .spend_on_path(document.size(), |limit| {
                            matches.iter().try_for_each(|value| limit.spend_bytes(value.size()))
                        })
                        .map_err(failed)?;
                    Some(Loaded::Text(array_text(&matches)))
                } else {
                    matches.first().copied().map(Loaded::from)
                }
            }
        })
    }
}

impl Loaded {
    /// The text in a reply. None for null.
    pub(crate) fn into_text(self) -> Option<Vec<u8>> {
        match self {
            Loaded::Null => None,
            Loaded::Number(number) => Some(format_number(number).into_bytes()),
            Loaded::Text(text) => Some(text),
        }
    }
}

impl From<Value<'_>> for Loaded {
    fn from(value: Value<'_>) -> Loaded {
        match value {
            Value::Null => Loaded::Null,
            Value::Bool(flag) => Loaded::Number(f64::from(flag)),
            Value::Number(number) => Loaded::Number(number.to_f64()),
            Value::String(text) => Loaded::Text(text.to_vec()),
            Value::Array(_) | Value::Object(_) => Loaded::Text(value.to_text()),
        }
    }
}

/// The names and values of a hash, or a JSON document under the name `$`.
pub(crate) fn all_fields(entry: EntryRef<'_>, now_ms: i64, dialect: u8) -> Vec<(Vec<u8>, Vec<u8>)> {
    let mut fields = Vec::new();
    let Ok(()) = visit_fields(entry, now_ms, dialect, |name, value| {
        fields.push((name.to_vec(), value.to_vec()));
        Ok::<_, Infallible>(())
    });
    fields
}

/// Like `all_fields`, without copies. Stops at the first error.
pub(crate) fn visit_fields<E>(
    entry: EntryRef<'_>,
    now_ms: i64,
    dialect: u8,
    mut visit: impl FnMut(&[u8], &[u8]) -> Result<(), E>,
) -> Result<(), E> {
    if let Some(hash) = HashRef::of(entry) {
        let mut name = itoa::Buffer::new();
        let mut value = itoa::Buffer::new();
        for field in hash.iter().filter(|field| is_unexpired(field, now_ms)) {
            visit(field.name.as_bytes(&mut name), field.value.as_bytes(&mut value))?;
        }
    } else if let Some(document) = json::read(entry) {
        let root = document.value();
        visit(b"$", &if dialect >= ARRAY_DIALECT { array_text(&[root]) } else { root.to_text() })?;
    }
    Ok(())
}

/// A number as RediSearch returns it: an integer in full, any other with 12 significant digits.
pub(crate) fn format_number(number: f64) -> String {
    let is_integer = number.fract() == 0.0 && number.abs() < i64::MAX as f64;
    if is_integer { (number as i64).to_string() } else { format_g(number, 12) }
}

fn hash_value(entry: EntryRef<'_>, name: &[u8], now_ms: i64) -> Option<Vec<u8>> {
    let field = HashRef::of(entry)?.get(name).filter(|field| is_unexpired(field, now_ms))?;
    Some(field.value.as_bytes(&mut itoa::Buffer::new()).to_vec())
}

fn is_unexpired(field: &Field<'_>, now_ms: i64) -> bool {
    field.expire_at.is_none_or(|expire_at| expire_at >= now_ms)
}

fn array_text(values: &[Value<'_>]) -> Vec<u8> {
    let mut text = vec![b'['];
    for value in values {
        if text.len() > 1 {
            text.push(b',');
        }
        text.extend(value.to_text());
    }
    text.push(b']');
    text
}
