//! Parses JSON text into a document. serde_json does the parsing and limits the depth. RedisJSON uses it too, so the
//! error messages match.

use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};

use super::builder::{Builder, Open};
use super::{Document, Kind, Number, Value};

impl Document {
    /// Parses a complete JSON text.
    ///
    /// # Errors
    /// If the text is not JSON in UTF-8, or is nested deeper than `limits::DEPTH_MAX`.
    pub fn parse(text: &[u8]) -> serde_json::Result<Document> {
        // Validating the whole text is faster than validating each string.
        let Ok(valid) = str::from_utf8(text) else { return Err(serde::de::Error::custom(NOT_UTF8)) };
        let mut deserializer = serde_json::Deserializer::from_str(valid);
        let document = build(&mut deserializer, text.len())?;
        deserializer.end().map(|()| document)
    }

    /// Parses the value at the start of a text, and returns it with its length in bytes.
    ///
    /// # Errors
    /// As `parse`.
    pub fn parse_prefix(text: &[u8]) -> serde_json::Result<(Document, usize)> {
        let mut values = serde_json::Deserializer::from_slice(text).into_iter::<serde::de::IgnoredAny>();
        values.next().transpose()?;
        let len = values.byte_offset();
        Ok((Document::parse(&text[..len])?, len))
    }
}

const NOT_UTF8: &str = "Couldn't parse as UTF-8 string";

fn build<'de, D: Deserializer<'de>>(deserializer: D, input_bytes: usize) -> Result<Document, D::Error> {
    let mut builder = Builder::for_input(input_bytes);
    ValueSeed(&mut builder).deserialize(deserializer)?;
    Ok(builder.finish())
}

/// Adds the next value to a builder.
struct ValueSeed<'b>(&'b mut Builder);

/// Adds the next name to an open object.
struct NameSeed<'b>(&'b mut Builder, &'b mut Open);

impl ValueSeed<'_> {
    #[inline]
    fn scalar<E>(self, value: Value<'_>) -> Result<(), E> {
        self.0.scalar(value);
        Ok(())
    }
}

impl<'de> DeserializeSeed<'de> for ValueSeed<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for ValueSeed<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_unit<E>(self) -> Result<(), E> {
        self.scalar(Value::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<(), E> {
        self.scalar(Value::Bool(value))
    }

    fn visit_i64<E>(self, value: i64) -> Result<(), E> {
        self.scalar(Value::Number(Number::Int(value)))
    }

    fn visit_u64<E>(self, value: u64) -> Result<(), E> {
        self.scalar(Value::Number(Number::unsigned(value)))
    }

    fn visit_f64<E>(self, value: f64) -> Result<(), E> {
        self.scalar(Value::Number(Number::Float(value)))
    }

    fn visit_str<E>(self, value: &str) -> Result<(), E> {
        self.scalar(Value::String(value.as_bytes()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<(), A::Error> {
        let mut open = self.0.open(Kind::Array);
        while elements.next_element_seed(ValueSeed(self.0))?.is_some() {
            self.0.end_item(&mut open);
        }
        self.0.close(open);
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<(), A::Error> {
        let mut open = self.0.open(Kind::Object);
        while members.next_key_seed(NameSeed(self.0, &mut open))?.is_some() {
            members.next_value_seed(ValueSeed(self.0))?;
            self.0.end_item(&mut open);
        }
        self.0.close(open);
        Ok(())
    }
}

impl<'de> DeserializeSeed<'de> for NameSeed<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_str(self)
    }
}

impl Visitor<'_> for NameSeed<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a member name")
    }

    fn visit_str<E>(self, name: &str) -> Result<(), E> {
        self.0.name(self.1, name.as_bytes());
        Ok(())
    }
}
