//! Reads the values of a schema's fields from a hash or a JSON document, and decides whether they can be indexed.

use std::borrow::Cow;

use smallvec::SmallVec;

use super::geohash;
use crate::base::number::parse_f64;
use crate::schema::{Field, FieldId, FieldKind, KeyType, Language, Schema, VectorSpec};
use crate::storage::EntryRef;
use crate::storage::listpack::Element;
use crate::types::Point;
use crate::types::hash::HashRef;
use crate::types::json::{self, Path, Value};
use crate::{Budget, vector};

/// The time at which a hash's last field expires is computed only for hashes with at most this many fields.
const EXPIRING_FIELDS_MAX: usize = 128;
/// An error message quotes at most this many bytes of a value.
const QUOTED_BYTES_MAX: usize = 128;

pub(crate) type Text<'a> = Cow<'a, [u8]>;

/// The compiled JSON paths of a schema; none for hashes. A path that does not compile matches nothing.
pub(crate) struct Extractor {
    paths: Vec<Option<Path>>,
    score_path: Option<Path>,
    language_path: Option<Path>,
}

/// The indexed content of one key.
#[derive(Default)]
pub(crate) struct Content<'a> {
    /// The values of each field, indexed by field ID.
    pub(crate) fields: Vec<Values<'a>>,
    pub(crate) score: Option<f64>,
    /// The value of LANGUAGE_FIELD, if it names a language.
    pub(crate) language: Option<Language>,
    pub(crate) payload: Option<Text<'a>>,
    pub(crate) expire_at: Option<i64>,
    pub(crate) field_expiries: Vec<(FieldId, i64)>,
}

/// The values of one field.
#[derive(Default)]
pub(crate) struct Values<'a> {
    /// Whether the document has the field. A JSON null or empty array is present, but has no values.
    pub(crate) is_present: bool,
    /// The values of a TEXT, TAG or GEO field.
    pub(crate) texts: SmallVec<Text<'a>, 1>,
    /// The values of a NUMERIC or GEO field.
    pub(crate) numbers: SmallVec<f64, 1>,
    pub(crate) vectors: Vec<Vec<f32>>,
}

impl Extractor {
    pub(crate) fn new(schema: &Schema) -> Extractor {
        let compile = |text: &Vec<u8>| (schema.key_type == KeyType::Json).then(|| Path::parse(text).ok()).flatten();
        Extractor {
            paths: schema.fields.iter().map(|field| compile(&field.identifier)).collect(),
            score_path: schema.score_field.as_ref().and_then(compile),
            language_path: schema.language_field.as_ref().and_then(compile),
        }
    }

    /// Extracts the indexed content of a key. None if the key's type differs from the schema's. An error is the failure
    /// reason that FT.INFO reports.
    pub(crate) fn extract<'a>(
        &'a self,
        schema: &Schema,
        entry: EntryRef<'a>,
        budget: &mut Budget,
    ) -> Option<Result<Content<'a>, String>> {
        budget.spend(100 * schema.fields.len());
        let content = match schema.key_type {
            KeyType::Hash => from_hash(schema, HashRef::of(entry)?),
            KeyType::Json => self.read_json(schema, json::read(entry)?, budget),
        };
        Some(content.map(|content| Content {
            expire_at: content.expire_at.into_iter().chain(entry.expire_at()).min(),
            ..content
        }))
    }

    fn read_json<'a>(
        &'a self,
        schema: &Schema,
        document: &'a json::Document,
        budget: &mut Budget,
    ) -> Result<Content<'a>, String> {
        let select = |path: &'a Option<Path>, budget: &mut Budget| {
            let Some(path) = path else { return Ok(SmallVec::new()) };
            let matches = budget.spend_on_path(document.size(), |limit| path.select(document.value(), limit));
            matches.map_err(|_| "The JSON path is a projection or exceeds a limit".to_string())
        };
        let mut content = Content::default();
        for (field, path) in schema.fields.iter().zip(&self.paths) {
            let matches = select(path, budget)?;
            budget.spend(30 * matches.len());
            content.fields.push(from_json(field, &matches)?);
        }
        content.score = select(&self.score_path, budget)?.first().and_then(|value| Some(value.as_number()?.to_f64()));
        if let Some(Value::String(name)) = select(&self.language_path, budget)?.first() {
            content.language = Language::parse(name).ok();
        }
        Ok(content)
    }
}

fn from_hash<'a>(schema: &Schema, hash: HashRef<'a>) -> Result<Content<'a>, String> {
    let mut content = Content { fields: Vec::with_capacity(schema.fields.len()), ..Content::default() };
    for (id, field) in (0..).zip(&schema.fields) {
        let Some(found) = hash.get(&field.identifier) else {
            content.fields.push(Values::default());
            continue;
        };
        let mut values = Values { is_present: true, ..Values::default() };
        match (&field.kind, found.value) {
            (FieldKind::Numeric, Element::Int(number)) => values.numbers.push(number as f64),
            (FieldKind::Numeric, Element::Str(text)) => values.numbers.push(parse_number(text)?),
            (FieldKind::Vector(spec), blob) => values.vectors.push(parse_blob(spec, &text_of(blob))?),
            (kind, text) => values.push_text(kind, text_of(text))?,
        }
        content.fields.push(values);
        content.field_expiries.extend(found.expire_at.map(|at| (id, at)));
    }
    let value_of = |name: &Option<Vec<u8>>| Some(text_of(hash.get(name.as_ref()?)?.value));
    content.score = value_of(&schema.score_field).and_then(|text| parse_f64(&text));
    content.language = value_of(&schema.language_field).and_then(|name| Language::parse(&name).ok());
    content.payload = value_of(&schema.payload_field);
    if hash.len() <= EXPIRING_FIELDS_MAX {
        content.expire_at = hash.iter().try_fold(i64::MIN, |last, field| Some(last.max(field.expire_at?)));
    }
    Ok(content)
}

fn text_of(element: Element<'_>) -> Text<'_> {
    match element {
        Element::Str(text) => text.into(),
        Element::Int(number) => number.to_string().into_bytes().into(),
    }
}

fn parse_number(text: &[u8]) -> Result<f64, String> {
    let quoted = || String::from_utf8_lossy(&text[..text.len().min(QUOTED_BYTES_MAX)]);
    parse_f64(text).ok_or_else(|| format!("Invalid numeric value: '{}'", quoted()))
}

/// Parses `longitude,latitude`; a space may replace or follow the comma.
fn parse_point(text: &[u8]) -> Result<Point, String> {
    let point = memchr::memchr2(b',', b' ', text).and_then(|at| {
        Some(Point { longitude: parse_f64(&text[..at])?, latitude: parse_f64(text[at + 1..].trim_ascii_start())? })
    });
    match point {
        Some(point) if point.is_valid() => Ok(point),
        Some(Point { longitude, latitude }) => Err(format!("Invalid geo coordinates: {longitude:.6}, {latitude:.6}")),
        None => Err("Invalid geo string".into()),
    }
}

fn parse_blob(spec: &VectorSpec, blob: &[u8]) -> Result<Vec<f32>, String> {
    let size = spec.dim * spec.element.size();
    if blob.len() != size {
        return Err(format!("Could not add vector with blob size {} (expected size {size})", blob.len()));
    }
    Ok(vector::components(spec.element, blob))
}

/// Converts the matches of a field's JSON path to its values. A single match may be a scalar or an array of scalars.
/// Several matches are treated as the elements of an array.
fn from_json<'a>(field: &Field, matches: &[Value<'a>]) -> Result<Values<'a>, String> {
    let mut values = Values { is_present: !matches.is_empty(), ..Values::default() };
    match (&field.kind, matches) {
        (_, [] | [Value::Null]) => {}
        (FieldKind::Vector(spec), [Value::Array(array)]) => values.vectors.push(json_vector(spec, *array)?),
        (FieldKind::Vector(spec), [_, _, ..]) => {
            for value in matches.iter().filter(|value| !matches!(value, Value::Null)) {
                let array = value.as_array().ok_or("VECTOR fields can only contain arrays or nulls")?;
                values.vectors.push(json_vector(spec, array)?);
            }
        }
        (kind, [Value::Array(array)]) => array.values().try_for_each(|value| values.push_element(kind, value))?,
        (kind, [_, _, ..]) => matches.iter().try_for_each(|value| values.push_element(kind, *value))?,
        (FieldKind::Tag { .. }, [Value::Bool(flag)]) => {
            values.texts = SmallVec::from([if *flag { &b"true"[..] } else { b"false" }.into()]);
        }
        (FieldKind::Numeric, [Value::Number(number)]) => values.numbers.push(number.to_f64()),
        (kind @ (FieldKind::Text { .. } | FieldKind::Tag { .. } | FieldKind::Geo), [Value::String(text)]) => {
            values.push_text(kind, Cow::Borrowed(text))?;
        }
        (_, [value]) => {
            let reason = match value {
                Value::Bool(_) => "Boolean type can be represent only TAG field",
                Value::Number(_) => "Numeric type can represent only NUMERIC field",
                Value::String(_) => "String type can represent only TEXT, TAG, GEO or GEOMETRY field",
                _ => "Object type can represent only GEOMETRY fields",
            };
            return Err(format!("Invalid JSON type: {reason}"));
        }
    }
    Ok(values)
}

fn json_vector(spec: &VectorSpec, array: json::Container<'_>) -> Result<Vec<f32>, String> {
    if array.is_empty() {
        return Err("Empty array for vector field on JSON document".into());
    }
    if array.len() != spec.dim {
        return Err(format!("Invalid vector length. Expected {}, got {}", spec.dim, array.len()));
    }
    let mut components = Vec::with_capacity(spec.dim);
    for (index, value) in array.values().enumerate() {
        let number = value.as_number().ok_or_else(|| format!("Invalid vector element at index {index}"))?;
        components.push(number.to_f64() as f32);
    }
    Ok(components)
}

impl<'a> Values<'a> {
    fn push_text(&mut self, kind: &FieldKind, text: Text<'a>) -> Result<(), String> {
        if *kind == FieldKind::Geo {
            self.numbers.push(geohash::encode(parse_point(&text)?));
        }
        self.texts.push(text);
        Ok(())
    }

    fn push_element(&mut self, kind: &FieldKind, value: Value<'a>) -> Result<(), String> {
        match (kind, value) {
            (_, Value::Null) => {}
            (FieldKind::Numeric, Value::Number(number)) => self.numbers.push(number.to_f64()),
            (FieldKind::Numeric, _) => return Err("NUMERIC fields can only contain numeric or nulls".into()),
            (_, Value::String(text)) => self.push_text(kind, text.into())?,
            _ => return Err("TEXT/TAG fields can only contain strings or nulls".into()),
        }
        Ok(())
    }
}
