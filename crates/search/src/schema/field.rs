//! Parses and generates the arguments that define one field.
//!
//! The options of the type come first, then SORTABLE and NOINDEX. The order matters: after SORTABLE, `weight` is the
//! name of the next field.

use super::{Field, FieldKind, KeyType, parse_vector, vector_arguments};
use crate::arguments::{Arguments, excerpt, is_keyword, take_keyword, take_number, take_value};
use crate::resp::CommandError;
use crate::types::json::Path;

const TYPES: [&str; 5] = ["TEXT", "TAG", "NUMERIC", "GEO", "VECTOR"];
#[rustfmt::skip]
const OPTIONS: [&str; 11] = [
    "WEIGHT", "NOSTEM", "PHONETIC", "SEPARATOR", "CASESENSITIVE", "WITHSUFFIXTRIE", "INDEXEMPTY", "INDEXMISSING",
    "SORTABLE", "UNF", "NOINDEX",
];

impl Field {
    /// Consumes the definition of a field.
    pub(super) fn parse(args: &mut Arguments<'_, '_>, key_type: KeyType) -> Result<Field, CommandError> {
        let identifier = take_value(args, "SCHEMA")?;
        let name = if take_keyword(args, "AS") { take_value(args, "AS")? } else { identifier };
        let kind = take_kind(args, name, key_type)?;
        let mut field = Field {
            identifier: identifier.to_vec(),
            name: name.to_vec(),
            kind,
            is_sortable: false,
            is_unnormalized: false,
            no_index: false,
            index_empty: false,
            index_missing: false,
            with_suffix_trie: false,
        };
        check_identifier(identifier, key_type)?;
        while field.take_type_option(args)? {}
        while !matches!(field.kind, FieldKind::Vector(_)) && field.take_storage_option(args, key_type) {}
        if field.no_index && field.index_missing {
            let name = excerpt(name);
            return Err(CommandError::coded(format!(
                "Field `{name}` cannot be defined with both `NOINDEX` and `INDEXMISSING`"
            )));
        }
        Ok(field)
    }

    /// Appends the arguments that define the field.
    pub(super) fn push_arguments(&self, out: &mut Vec<Vec<u8>>) {
        out.push(self.identifier.clone());
        // Without AS, this identifier could be parsed as an option of the previous field.
        if self.name != self.identifier || OPTIONS.iter().any(|option| is_keyword(&self.identifier, option)) {
            out.extend(["AS".into(), self.name.clone()]);
        }
        out.push(self.kind.name().into());
        match &self.kind {
            FieldKind::Text { weight, .. } => out.extend(["WEIGHT".into(), format!("{weight:?}").into()]),
            FieldKind::Tag { separator: Some(separator), .. } => out.extend(["SEPARATOR".into(), vec![*separator]]),
            FieldKind::Vector(spec) => out.extend(vector_arguments(spec).into_iter().map(Vec::from)),
            FieldKind::Tag { separator: None, .. } | FieldKind::Numeric | FieldKind::Geo => {}
        }
        let flags = [
            ("NOSTEM", self.is_unstemmed()),
            ("CASESENSITIVE", self.is_case_sensitive()),
            ("WITHSUFFIXTRIE", self.with_suffix_trie),
            ("INDEXEMPTY", self.index_empty),
            ("INDEXMISSING", self.index_missing),
            ("SORTABLE", self.is_sortable),
            ("UNF", self.is_sortable && self.is_unnormalized),
            ("NOINDEX", self.no_index),
        ];
        out.extend(flags.iter().filter(|(_, is_set)| *is_set).map(|&(flag, _)| flag.into()));
    }

    /// Whether this is a TEXT field with NOSTEM.
    pub(super) fn is_unstemmed(&self) -> bool {
        matches!(self.kind, FieldKind::Text { no_stem: true, .. })
    }

    /// Whether this is a TAG field with CASESENSITIVE.
    pub(crate) fn is_case_sensitive(&self) -> bool {
        matches!(self.kind, FieldKind::Tag { is_case_sensitive: true, .. })
    }

    fn take_type_option(&mut self, args: &mut Arguments<'_, '_>) -> Result<bool, CommandError> {
        match &mut self.kind {
            FieldKind::Text { weight, .. } if take_option(args, "WEIGHT") => {
                *weight = take_number(args, "weight")?;
                if *weight < 0.0 {
                    return Err(CommandError::err("WEIGHT must not be negative"));
                }
            }
            FieldKind::Text { no_stem, .. } if take_option(args, "NOSTEM") => *no_stem = true,
            FieldKind::Text { .. } if take_option(args, "PHONETIC") => {
                return Err(CommandError::unsupported("PHONETIC"));
            }
            FieldKind::Tag { separator, .. } if take_option(args, "SEPARATOR") => {
                match take_value(args, "SEPARATOR")? {
                    &[byte] if byte != 0 => *separator = Some(byte),
                    other => {
                        let text = format!("Tag separator must be a single character. Got `{}`", excerpt(other));
                        return Err(CommandError::coded(text));
                    }
                }
            }
            FieldKind::Tag { is_case_sensitive, .. } if take_option(args, "CASESENSITIVE") => *is_case_sensitive = true,
            FieldKind::Text { .. } | FieldKind::Tag { .. } if take_option(args, "INDEXEMPTY") => {
                self.index_empty = true
            }
            FieldKind::Text { .. } | FieldKind::Tag { .. } if take_option(args, "WITHSUFFIXTRIE") => {
                self.with_suffix_trie = true;
            }
            _ if take_option(args, "INDEXMISSING") => self.index_missing = true,
            _ => return Ok(false),
        }
        Ok(true)
    }

    fn take_storage_option(&mut self, args: &mut Arguments<'_, '_>, key_type: KeyType) -> bool {
        if take_option(args, "SORTABLE") {
            self.is_sortable = true;
            self.is_unnormalized = take_option(args, "UNF")
                || key_type == KeyType::Json
                || self.kind == FieldKind::Numeric
                || self.is_case_sensitive();
        } else if take_option(args, "NOINDEX") {
            self.no_index = true;
        } else {
            return false;
        }
        true
    }
}

/// Fails if an identifier in a JSON index is not a path.
pub(super) fn check_identifier(identifier: &[u8], key_type: KeyType) -> Result<(), CommandError> {
    if key_type == KeyType::Json && Path::parse(identifier).is_err() {
        return Err(CommandError::coded(format!("Invalid JSONPath '{}'", excerpt(identifier))));
    }
    Ok(())
}

/// Consumes the keyword `option` if it is next, and returns whether it was consumed. It is not consumed if `AS name
/// type` follows, because it is then the identifier of the next field.
fn take_option(args: &mut Arguments<'_, '_>, option: &str) -> bool {
    let is_identifier = matches!(args, [_, b"AS", _, kind, ..] if TYPES.iter().any(|name| is_keyword(kind, name)));
    !is_identifier && take_keyword(args, option)
}

fn take_kind(args: &mut Arguments<'_, '_>, name: &[u8], key_type: KeyType) -> Result<FieldKind, CommandError> {
    let Some(kind) = args.split_off_first() else {
        return Err(CommandError::coded(format!("Field `{}` does not have a type", excerpt(name))));
    };
    let kind = match &kind.to_ascii_uppercase()[..] {
        b"TEXT" => FieldKind::Text { weight: 1.0, no_stem: false },
        b"TAG" => FieldKind::Tag { separator: (key_type == KeyType::Hash).then_some(b','), is_case_sensitive: false },
        b"NUMERIC" => FieldKind::Numeric,
        b"GEO" => FieldKind::Geo,
        b"VECTOR" => FieldKind::Vector(parse_vector(args)?),
        b"GEOSHAPE" => return Err(CommandError::unsupported("GEOSHAPE")),
        _ => return Err(CommandError::coded(format!("Invalid field type for field `{}`", excerpt(name)))),
    };
    Ok(kind)
}
