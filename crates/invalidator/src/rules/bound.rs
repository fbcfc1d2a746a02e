//! A rule whose columns have known types. It spells the keys of a row, and recognizes such keys in the cache.

use regex::bytes::Regex;

use super::Rule;
use super::spelling::{ColumnKind, Spelling};
use super::template::{Part, Placeholder};

#[derive(Clone, Debug)]
pub struct BoundRule {
    pub rule: Rule,
    templates: Vec<Vec<BoundPart>>,
}

#[derive(Clone, Debug)]
enum BoundPart {
    Literal(String),
    /// `index` refers to [`Rule::columns`].
    Column {
        index: usize,
        spelling: Spelling,
        null: Option<String>,
    },
}

/// A column of a changed row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Value<'a> {
    /// In the form that the [`ColumnKind`] states.
    Present(&'a [u8]),
    Null,
    /// The log omits the value.
    Unknown,
}

#[derive(Debug, PartialEq, Eq)]
pub enum Rendered {
    Key(Vec<u8>),
    /// A column is null, and the template has no replacement.
    NoKey,
    /// The key lies outside the rule's prefixes, and must not be deleted.
    Outside,
    /// A column's value is unknown, so only a purge can delete the key.
    Unknown,
}

/// Recognizes the keys that one template can produce.
pub struct Matcher {
    pattern: Regex,
    prefixes: Vec<String>,
}

/// Holds most keys without a second allocation.
const KEY_CAPACITY: usize = 48;

impl BoundRule {
    /// # Errors
    /// The column that is missing, or whose type does not suit its placeholder.
    pub fn new(rule: &Rule, kind_of: impl Fn(&str) -> Option<ColumnKind>) -> Result<BoundRule, String> {
        let columns = rule.columns();
        let bind = |Placeholder { column, filter, null }: &Placeholder| -> Result<BoundPart, String> {
            let kind = kind_of(column).ok_or_else(|| format!("{} has no column {column:?}", rule.table))?;
            let spelling = Spelling::new(kind, filter.clone())
                .map_err(|cause| format!("the column {column:?} of {} {cause}", rule.table))?;
            let index = columns.partition_point(|other| *other < column.as_str());
            Ok(BoundPart::Column { index, spelling, null: null.clone() })
        };
        let mut templates = Vec::new();
        for template in &rule.templates {
            let parts = template.parts.iter().map(|part| match part {
                Part::Literal(text) => Ok(BoundPart::Literal(text.clone())),
                Part::Placeholder(placeholder) => bind(placeholder),
            });
            templates.push(parts.collect::<Result<_, _>>()?);
        }
        Ok(BoundRule { rule: rule.clone(), templates })
    }

    /// The key of one template. `value_of` takes an index into [`Rule::columns`].
    pub fn render<'a>(&self, template: usize, value_of: impl Fn(usize) -> Value<'a>) -> Rendered {
        let mut key = Vec::with_capacity(KEY_CAPACITY);
        for part in &self.templates[template] {
            match part {
                BoundPart::Literal(text) => key.extend_from_slice(text.as_bytes()),
                BoundPart::Column { index, spelling, null } => match (value_of(*index), null) {
                    (Value::Present(value), _) => spelling.write(value, &mut key),
                    (Value::Null, Some(replacement)) => key.extend_from_slice(replacement.as_bytes()),
                    (Value::Null, None) => return Rendered::NoKey,
                    (Value::Unknown, _) => return Rendered::Unknown,
                },
            }
        }
        if self.rule.covers(&key) { Rendered::Key(key) } else { Rendered::Outside }
    }

    /// A matcher for each template.
    ///
    /// # Errors
    /// If a template is too large for a regular expression.
    pub fn matchers(&self) -> Result<Vec<Matcher>, String> {
        let excluded = if self.rule.allows_colons { "" } else { ":" };
        let pattern_of = |part: &BoundPart| match part {
            BoundPart::Literal(text) => regex::escape(text),
            BoundPart::Column { spelling, null: None, .. } => format!("(?:{})", spelling.pattern(excluded)),
            BoundPart::Column { spelling, null: Some(replacement), .. } => {
                format!("(?:{}|{})", spelling.pattern(excluded), regex::escape(replacement))
            }
        };
        let matcher_of = |parts: &Vec<BoundPart>| {
            let pattern: String = parts.iter().map(pattern_of).collect();
            let pattern = Regex::new(&format!("^{pattern}$"))
                .map_err(|_| format!("line {}: a key of {} is too long", self.rule.line, self.rule.table))?;
            Ok(Matcher { pattern, prefixes: self.rule.prefixes.clone() })
        };
        self.templates.iter().map(matcher_of).collect()
    }
}

impl Matcher {
    pub fn is_match(&self, key: &[u8]) -> bool {
        self.prefixes.iter().any(|prefix| key.starts_with(prefix.as_bytes())) && self.pattern.is_match(key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Settings;

    fn bind(kind: ColumnKind, key: &str, options: &str) -> Result<BoundRule, String> {
        let file = format!("database='d'\ncache='c'\n[[rule]]\ntable='t'\nkeys='{key}'\npurge='k:'\n{options}");
        BoundRule::new(&Settings::parse(&file).expect(key).rules[0], |name| (name == "c").then_some(kind))
    }

    #[test]
    fn each_type_has_one_spelling_that_its_matcher_accepts() {
        let uuid = "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a00";
        for (kind, filter, value, expected) in [
            (ColumnKind::Integer, "", "-17", "-17"),
            (ColumnKind::Text, "", "Straße 1", "Straße 1"),
            (ColumnKind::CaseInsensitiveText, "|lower", "ÄB@X.de", "äb@x.de"),
            (ColumnKind::PaddedText, "|trim", " a\t  ", " a\t"),
            (ColumnKind::Uuid, "", uuid, uuid),
            (ColumnKind::Uuid, "|hex", uuid, "a0eebc999c0b4ef8bb6d6bb9bd380a00"),
            (ColumnKind::Binary, "|uuid", "\\xa0eebc999c0b4ef8bb6d6bb9bd380a00", uuid),
            (ColumnKind::Binary, "|hex", "\\x00ff", "00ff"),
            (ColumnKind::Date, "", "2024-02-29", "2024-02-29"),
            (ColumnKind::Boolean, "|bool:True/False", "f", "False"),
            (ColumnKind::Other, "|text", "1.50", "1.50"),
        ] {
            let rule = bind(kind, &format!("k:{{${{c{filter}}}}}"), "").expect(filter);
            let key = format!("k:{{{expected}}}").into_bytes();
            assert!(rule.matchers().expect("a matcher")[0].is_match(&key), "{expected}");
            assert_eq!(rule.render(0, |_| Value::Present(value.as_bytes())), Rendered::Key(key));
        }
    }

    #[test]
    fn an_ambiguous_type_needs_a_filter() {
        use ColumnKind::*;
        for kind in [CaseInsensitiveText, PaddedText, Boolean, Binary, Other] {
            assert!(bind(kind, "k:${c}", "").is_err(), "{kind:?}");
        }
        assert_eq!(bind(Integer, "k:${c|lower}", "").err().as_deref(), Some("the column \"c\" of t takes no filter"));
        assert_eq!(bind(Integer, "k:${d}", "").err().as_deref(), Some("t has no column \"d\""));
    }

    #[test]
    fn a_placeholder_matches_only_its_own_spelling() {
        let is_match = |kind, options, key: &str| {
            bind(kind, "k:${c}", options).expect("a rule").matchers().expect("a matcher")[0].is_match(key.as_bytes())
        };
        assert!(!is_match(ColumnKind::Integer, "", "k:sessions"));
        assert!(!is_match(ColumnKind::Integer, "", "k:7:cart"));
        assert!(!is_match(ColumnKind::Text, "", "k:session:7"));
        assert!(is_match(ColumnKind::Text, "allow_colons = true", "k:session:7"));
    }

    #[test]
    fn nulls_and_foreign_keys_are_not_deleted() {
        let render = |key, value| bind(ColumnKind::Text, key, "").expect(key).render(0, |_| value);
        assert_eq!(render("k:${c}", Value::Null), Rendered::NoKey);
        assert_eq!(render("k:${c|null:None}", Value::Null), Rendered::Key(b"k:None".to_vec()));
        assert_eq!(render("k:${c}", Value::Unknown), Rendered::Unknown);
        assert_eq!(render("${c}", Value::Present(b"k:1")), Rendered::Key(b"k:1".to_vec()));
        assert_eq!(render("${c}", Value::Present(b"session:1")), Rendered::Outside);
    }
}
