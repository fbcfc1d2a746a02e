//! Conditions on numbers, locations and vectors: `@field:[…]`, comparisons, and the options FILTER and GEOFILTER.

use std::ops::Bound;

use super::Node;
use super::lexer::{Form, Located, Term, Token};
use super::parser::Parser;
use crate::arguments::{excerpt, lookup, take_number, take_value};
use crate::base::number::parse_f64;
use crate::resp::CommandError;
use crate::schema::{Field, FieldId, FieldKind, Schema};

/// Meters in each unit of distance.
const UNITS: [(&str, f64); 4] = [("m", 1.0), ("km", 1000.0), ("mi", 1609.34), ("ft", 0.3048)];
/// A radius that exceeds every distance on Earth.
const WHOLE_EARTH_M: f64 = 1e8;
const SHAPE_OPERATORS: [&str; 4] = ["WITHIN", "CONTAINS", "INTERSECTS", "DISJOINT"];

impl Node {
    /// Consumes the arguments of FT.SEARCH's FILTER: field, minimum, maximum.
    pub(crate) fn take_filter(args: &mut &[&[u8]], schema: &Schema) -> Result<Node, CommandError> {
        let field = filtered_field(schema, take_value(args, "FILTER")?, &FieldKind::Numeric);
        let mut take_bound = |side: &str| {
            let text = take_value(args, "FILTER")?;
            parse_bound(text).ok_or_else(|| bad_bound(side, text))
        };
        Ok(numeric(field, take_bound("lower")?, take_bound("upper")?))
    }

    /// Consumes the arguments of FT.SEARCH's GEOFILTER: field, longitude, latitude, radius, unit.
    pub(crate) fn take_geo_filter(args: &mut &[&[u8]], schema: &Schema) -> Result<Node, CommandError> {
        let field = filtered_field(schema, take_value(args, "GEOFILTER")?, &FieldKind::Geo);
        let numbers = [take_number(args, "<lon>")?, take_number(args, "<lat>")?, take_number(args, "<radius>")?];
        geo(field, numbers, take_value(args, "GEOFILTER")?)
    }
}

impl Parser<'_> {
    /// Consumes the `:[…]` that follows the field `name`.
    pub(crate) fn range(&mut self, name: Located<'_>) -> Result<Node, CommandError> {
        self.expect(b':')?;
        self.expect(b'[')?;
        if let Some(operator) = SHAPE_OPERATORS.iter().find(|operator| self.is_at_keyword(operator)) {
            return Err(CommandError::unsupported(operator));
        }
        let is_vector_range = !self.is_dialect_1() && self.is_at_keyword("VECTOR_RANGE");
        let node = if is_vector_range { self.vector_range(name)? } else { self.numbers(name)? };
        self.expect(b']')?;
        Ok(node)
    }

    /// Consumes an operator such as `>=` and its number.
    pub(crate) fn comparison(&mut self, name: Located<'_>, operator: &[u8]) -> Result<Node, CommandError> {
        let field = self.resolve(name, "NUMERIC")?.map(|(id, _)| id);
        self.advance();
        let number = self.number()?;
        let below = Bound::Included(f64::NEG_INFINITY);
        let above = Bound::Included(f64::INFINITY);
        let equal = Bound::Included(number);
        Ok(match operator {
            b"<" => numeric(field, below, Bound::Excluded(number)),
            b"<=" => numeric(field, below, equal),
            b">" => numeric(field, Bound::Excluded(number), above),
            b">=" => numeric(field, equal, above),
            b"==" => numeric(field, equal, equal),
            _ => Node::Not(Box::new(numeric(field, equal, equal))),
        })
    }

    /// Consumes a parameter that holds a vector for the named field.
    pub(crate) fn vector(&mut self, name: Located<'_>) -> Result<(FieldId, Vec<u8>), CommandError> {
        let (Some((id, Field { kind: FieldKind::Vector(spec), .. })), Token::Term(Term { form: Form::Parameter, .. })) =
            (self.resolve(name, "VECTOR")?, self.peek())
        else {
            return Err(self.syntax_error());
        };
        let vector = self.value()?;
        spec.check_blob(&vector).map(|()| (id, vector))
    }

    /// Parses one or two bounds of a numeric range, or the center and radius of a geo circle.
    fn numbers(&mut self, name: Located<'_>) -> Result<Node, CommandError> {
        let min = self.bound("lower")?;
        let is_single = !self.is_dialect_1() && matches!(min, Bound::Included(_)) && self.peek() == Token::Symbol(b']');
        let max = if is_single { min } else { self.bound("upper")? };
        match (min, max) {
            (Bound::Included(longitude), Bound::Included(latitude)) if self.peek() != Token::Symbol(b']') => {
                let radius = self.number()?;
                let unit = self.value()?;
                geo(self.resolve(name, "GEO")?.map(|(id, _)| id), [longitude, latitude, radius], &unit)
            }
            _ => Ok(numeric(self.resolve(name, "NUMERIC")?.map(|(id, _)| id), min, max)),
        }
    }

    fn vector_range(&mut self, name: Located<'_>) -> Result<Node, CommandError> {
        self.advance();
        let radius = self.number()?;
        if radius < 0.0 {
            return Err(CommandError::coded(format!(
                "Error parsing vector similarity query: negative radius ({radius}) given in a range query"
            )));
        }
        let (field, vector) = self.vector(name)?;
        Ok(Node::VectorRange { field, vector, radius, epsilon: None, alias: None })
    }

    /// Parses a bound: a number, prefixed with `(` if the bound is exclusive. A parameter may contain the parenthesis.
    fn bound(&mut self, side: &str) -> Result<Bound<f64>, CommandError> {
        let is_excluded = self.take(b'(');
        let sign = if self.take(b'-') { -1.0 } else { 1.0 };
        if !matches!(self.peek(), Token::Term(term) if term.form == Form::Parameter || parse_f64(term.text).is_some()) {
            return Err(self.syntax_error());
        }
        let text = self.value()?;
        match parse_bound(&text).ok_or_else(|| bad_bound(side, &text))? {
            Bound::Included(number) if is_excluded => Ok(Bound::Excluded(sign * number)),
            bound => Ok(bound.map(|number| sign * number)),
        }
    }

    fn number(&mut self) -> Result<f64, CommandError> {
        let sign = if self.take(b'-') { -1.0 } else { 1.0 };
        let text = self.value()?;
        let number = parse_f64(&text).map(|number| sign * number);
        number.ok_or_else(|| CommandError::coded(format!("Invalid numeric value ({})", excerpt(&text))))
    }
}

/// The field that a FILTER or GEOFILTER option names. None if it is unknown, NOINDEX or not of type `kind`; as in
/// dialect 1, the option then matches nothing.
fn filtered_field(schema: &Schema, name: &[u8], kind: &FieldKind) -> Option<FieldId> {
    schema.field(name).filter(|(_, field)| field.kind == *kind && !field.no_index).map(|(id, _)| id)
}

fn parse_bound(text: &[u8]) -> Option<Bound<f64>> {
    match text {
        [b'(', number @ ..] => parse_f64(number).map(Bound::Excluded),
        _ => parse_f64(text).map(Bound::Included),
    }
}

fn bad_bound(side: &str, text: &[u8]) -> CommandError {
    CommandError::coded(format!("Bad {side} range: {}", excerpt(text)))
}

fn numeric(field: Option<FieldId>, min: Bound<f64>, max: Bound<f64>) -> Node {
    field.map_or(Node::Nothing, |field| Node::Numeric { field, min, max })
}

fn geo(field: Option<FieldId>, [longitude, latitude, radius]: [f64; 3], unit: &[u8]) -> Result<Node, CommandError> {
    let unit_m = lookup(&UNITS, unit).ok_or(CommandError::coded("Invalid GeoFilter unit"))?;
    if longitude.abs() > 180.0 || latitude.abs() > 90.0 {
        return Err(CommandError::coded("Invalid GeoFilter lat/lon"));
    }
    let radius_m = radius * unit_m;
    if radius_m <= 0.0 || radius_m.is_nan() {
        return Err(CommandError::coded("Invalid GeoFilter radius"));
    }
    let radius_m = if radius_m.is_finite() { radius_m } else { WHOLE_EARTH_M };
    Ok(field.map_or(Node::Nothing, |field| Node::Geo { field, longitude, latitude, radius_m }))
}
