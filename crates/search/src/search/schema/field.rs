//! Parses and generates the arguments that define one field.
//!
//! The options of the type come first, then SORTABLE and NOINDEX. The order matters: after SORTABLE, `weight` is the
//! name of the next field.

use std::ops::RangeInclusive;

use super::{
    Algorithm, DIM_MAX, EF_CONSTRUCTION_MAX, EF_RUNTIME_MAX, Element, Field, FieldKind, KeyType, M_MAX, Metric,
    VectorSpec,
};
use crate::resp::CommandError;
use crate::search::arguments::{
    Arguments, excerpt, is_keyword, keyword_of, lookup, refuse_unsupported, take_count, take_keyword, take_list,
    take_number, take_value, unsupported,
};
use crate::types::json::Path;

/// The EPSILON of every HNSW field. Range queries are exact, so the option has no effect.
pub(super) const EPSILON: f64 = 0.01;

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
        let mut field = Field {
            identifier: identifier.to_vec(),
            name: name.to_vec(),
            kind: take_kind(args, name, key_type)?,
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
            FieldKind::Vector(spec) => push_vector_arguments(spec, out),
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
    pub fn is_case_sensitive(&self) -> bool {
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
            FieldKind::Text { .. } if take_option(args, "PHONETIC") => return Err(unsupported("PHONETIC")),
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
    Ok(match &kind.to_ascii_uppercase()[..] {
        b"TEXT" => FieldKind::Text { weight: 1.0, no_stem: false },
        b"TAG" => FieldKind::Tag { separator: (key_type == KeyType::Hash).then_some(b','), is_case_sensitive: false },
        b"NUMERIC" => FieldKind::Numeric,
        b"GEO" => FieldKind::Geo,
        b"VECTOR" => FieldKind::Vector(take_vector(args)?),
        b"GEOSHAPE" => return Err(unsupported("GEOSHAPE")),
        _ => return Err(CommandError::coded(format!("Invalid field type for field `{}`", excerpt(name)))),
    })
}

fn take_vector(args: &mut Arguments<'_, '_>) -> Result<VectorSpec, CommandError> {
    let hnsw = Algorithm::Hnsw { m: 16, ef_construction: 200, ef_runtime: 10, epsilon: EPSILON };
    refuse_unsupported(args.first().copied().unwrap_or_default(), &["SVS-VAMANA"])?;
    let mut algorithm = take_choice(args, "algorithm", &[("FLAT", Algorithm::Flat), ("HNSW", hnsw)])?;
    let algorithm_name = algorithm.name();
    let options = &mut take_list(args, "vector similarity number of parameters")?;
    let (mut element, mut dim, mut metric) = (None, None, None);
    while let Some(option) = options.split_off_first() {
        match (&option.to_ascii_uppercase()[..], &mut algorithm) {
            (b"TYPE", _) => element = Some(take_choice(options, "TYPE", &Element::NAMES)?),
            (b"DIM", _) => dim = Some(take_within(options, "DIM", 1..=DIM_MAX)?),
            (b"DISTANCE_METRIC", _) => metric = Some(take_choice(options, "DISTANCE_METRIC", &Metric::NAMES)?),
            (b"M", Algorithm::Hnsw { m, .. }) => *m = take_within(options, "M", 2..=M_MAX)?,
            (b"EF_CONSTRUCTION", Algorithm::Hnsw { ef_construction, .. }) => {
                *ef_construction = take_within(options, "EF_CONSTRUCTION", 1..=EF_CONSTRUCTION_MAX)?;
            }
            (b"EF_RUNTIME", Algorithm::Hnsw { ef_runtime, .. }) => {
                *ef_runtime = take_within(options, "EF_RUNTIME", 1..=EF_RUNTIME_MAX)?;
            }
            (b"INITIAL_CAP", _) => _ = take_count(options, "INITIAL_CAP")?,
            (b"BLOCK_SIZE", _) => _ = take_count(options, "BLOCK_SIZE")?,
            (b"EPSILON", Algorithm::Hnsw { .. }) => _ = take_number(options, "EPSILON")?,
            // Vectors are stored without compression, which only makes distances more exact.
            (b"COMPRESSION", Algorithm::Hnsw { .. }) => take_choice(options, "COMPRESSION", &[("SQ8", ())])?,
            (b"TRAINING_THRESHOLD", Algorithm::Hnsw { .. }) => _ = take_count(options, "TRAINING_THRESHOLD")?,
            (b"RERANK", Algorithm::Hnsw { .. }) => take_choice(options, "RERANK", &[("TRUE", ()), ("FALSE", ())])?,
            _ => {
                let option = excerpt(option);
                return Err(CommandError::coded(format!("Bad arguments for algorithm {algorithm_name}: {option}")));
            }
        }
    }
    let missing = |option: &str| {
        CommandError::coded(format!(
            "Missing mandatory parameter: cannot create {algorithm_name} index without specifying {option} argument"
        ))
    };
    Ok(VectorSpec {
        element: element.ok_or_else(|| missing("TYPE"))?,
        dim: dim.ok_or_else(|| missing("DIM"))?,
        metric: metric.ok_or_else(|| missing("DISTANCE_METRIC"))?,
        algorithm,
    })
}

fn take_choice<T: Copy>(args: &mut Arguments<'_, '_>, option: &str, table: &[(&str, T)]) -> Result<T, CommandError> {
    let value = take_value(args, option)?;
    lookup(table, value).ok_or_else(|| {
        CommandError::coded(format!(
            "Bad arguments for vector similarity {option}: Unknown argument `{}`",
            excerpt(value)
        ))
    })
}

fn take_within(
    args: &mut Arguments<'_, '_>,
    option: &str,
    range: RangeInclusive<usize>,
) -> Result<usize, CommandError> {
    let count = take_count(args, option)?;
    if !range.contains(&count) {
        return Err(CommandError::err(format!("{option} must be between {} and {}", range.start(), range.end())));
    }
    Ok(count)
}

fn push_vector_arguments(spec: &VectorSpec, out: &mut Vec<Vec<u8>>) {
    let mut options = vec![
        ("TYPE", keyword_of(&Element::NAMES, spec.element).to_owned()),
        ("DIM", spec.dim.to_string()),
        ("DISTANCE_METRIC", keyword_of(&Metric::NAMES, spec.metric).to_owned()),
    ];
    if let Algorithm::Hnsw { m, ef_construction, ef_runtime, .. } = spec.algorithm {
        let counts = [("M", m), ("EF_CONSTRUCTION", ef_construction), ("EF_RUNTIME", ef_runtime)];
        options.extend(counts.map(|(option, count)| (option, count.to_string())));
    }
    out.extend([spec.algorithm.name().into(), (2 * options.len()).to_string().into()]);
    out.extend(options.into_iter().flat_map(|(option, value)| [option.into(), value.into()]));
}
