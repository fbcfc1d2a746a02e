//! Parses and generates the arguments of a VECTOR field, from the algorithm on.

use std::ops::RangeInclusive;

use super::{
    Algorithm, DIM_MAX, EF_CONSTRUCTION_MAX, EF_RUNTIME_MAX, Element, M_MAX, Metric, RecordedOptions, VectorSpec,
};
use crate::arguments::{Arguments, excerpt, keyword_of, lookup, take_count, take_list, take_number, take_value};
use crate::resp::CommandError;

/// The EPSILON of every HNSW field. Range queries are exact, so the option has no effect.
pub(super) const EPSILON: f64 = 0.01;
pub(super) const VAMANA: &str = "SVS-VAMANA";
/// The lowest layer of an HNSW graph has 2 M links for each vector.
pub(super) const DEGREES: RangeInclusive<usize> = 1..=2 * M_MAX;
const VAMANA_COMPRESSIONS: [&str; 6] = ["LVQ8", "LVQ4", "LVQ4x4", "LVQ4x8", "LeanVec4x8", "LeanVec8x8"];
const TRAINING_THRESHOLD_DEFAULT: usize = 10_240;

pub(crate) fn parse_vector(args: &mut Arguments<'_, '_>) -> Result<VectorSpec, CommandError> {
    let name = take_choice(args, "algorithm", &["FLAT", "HNSW", VAMANA].map(|name| (name, name)))?;
    let options = &mut take_list(args, "vector similarity number of parameters")?;
    let mut element = None;
    let mut dim = None;
    let mut metric = None;
    let mut m = 16;
    let mut degree = 32;
    let mut ef_construction = 200;
    let mut ef_runtime = 10;
    let mut compression = None;
    let mut threshold = None;
    let mut reduce = None;
    while let Some(option) = options.split_off_first() {
        let keyword = &*excerpt(option).to_ascii_uppercase();
        match (keyword, name) {
            ("TYPE", _) => element = Some(take_choice(options, keyword, &Element::NAMES)?),
            ("DIM", _) => dim = Some(take_within(options, keyword, 1..=DIM_MAX)?),
            ("DISTANCE_METRIC", _) => metric = Some(take_choice(options, keyword, &Metric::NAMES)?),
            ("M", "HNSW") => m = take_within(options, keyword, 2..=M_MAX)?,
            ("GRAPH_MAX_DEGREE", VAMANA) => degree = take_within(options, keyword, DEGREES)?,
            ("EF_CONSTRUCTION", "HNSW") | ("CONSTRUCTION_WINDOW_SIZE", VAMANA) => {
                ef_construction = take_within(options, keyword, 1..=EF_CONSTRUCTION_MAX)?;
            }
            ("EF_RUNTIME", "HNSW") | ("SEARCH_WINDOW_SIZE", VAMANA) => {
                ef_runtime = take_within(options, keyword, 1..=EF_RUNTIME_MAX)?;
            }
            ("INITIAL_CAP" | "BLOCK_SIZE", _) => _ = take_count(options, keyword)?,
            ("EPSILON", "HNSW" | VAMANA) => _ = take_number(options, keyword)?,
            ("COMPRESSION", "HNSW") => compression = Some(take_choice(options, keyword, &[("SQ8", "SQ8")])?),
            ("COMPRESSION", VAMANA) => {
                compression = Some(take_choice(options, keyword, &VAMANA_COMPRESSIONS.map(|name| (name, name)))?);
            }
            ("TRAINING_THRESHOLD", "HNSW" | VAMANA) => threshold = Some(take_count(options, keyword)?),
            ("REDUCE", VAMANA) => reduce = Some(take_within(options, keyword, 1..=DIM_MAX)?),
            ("RERANK", "HNSW") => take_choice(options, keyword, &[("TRUE", ()), ("FALSE", ())])?,
            _ => return Err(CommandError::coded(format!("Bad arguments for algorithm {name}: {}", excerpt(option)))),
        }
    }
    let missing = |option: &str| {
        CommandError::coded(format!(
            "Missing mandatory parameter: cannot create {name} index without specifying {option} argument"
        ))
    };
    let vamana_degree = (name == VAMANA).then_some(degree);
    let m = vamana_degree.map_or(m, m_of_degree);
    let spec = VectorSpec {
        element: element.ok_or_else(|| missing("TYPE"))?,
        dim: dim.ok_or_else(|| missing("DIM"))?,
        metric: metric.ok_or_else(|| missing("DISTANCE_METRIC"))?,
        algorithm: match name {
            "FLAT" => Algorithm::Flat,
            _ => Algorithm::Hnsw { m, ef_construction, ef_runtime, epsilon: EPSILON },
        },
        recorded: RecordedOptions {
            vamana_degree,
            compression: compression.map(|name| (name, threshold.unwrap_or(TRAINING_THRESHOLD_DEFAULT))),
            reduce,
        },
    };
    if (name == VAMANA || compression.is_some()) && !matches!(spec.element, Element::Float32 | Element::Float16) {
        return Err(CommandError::coded("SVS-VAMANA and COMPRESSION support only the types FLOAT32 and FLOAT16"));
    }
    if threshold.is_some() && compression.is_none() {
        return Err(CommandError::coded("TRAINING_THRESHOLD is irrelevant when compression was not requested"));
    }
    if reduce.is_some() && !compression.is_some_and(|name| name.starts_with("LeanVec")) {
        return Err(CommandError::coded("REDUCE is irrelevant when compression is not of type LeanVec"));
    }
    Ok(spec)
}

/// The inverse of `parse_vector`.
pub(crate) fn vector_arguments(spec: &VectorSpec) -> Vec<String> {
    let options = spec.recorded;
    let mut pairs = vec![
        ("TYPE", keyword_of(&Element::NAMES, spec.element).to_owned()),
        ("DIM", spec.dim.to_string()),
        ("DISTANCE_METRIC", keyword_of(&Metric::NAMES, spec.metric).to_owned()),
    ];
    if let Algorithm::Hnsw { m, ef_construction, ef_runtime, .. } = spec.algorithm {
        let names = match options.vamana_degree {
            Some(_) => ["GRAPH_MAX_DEGREE", "CONSTRUCTION_WINDOW_SIZE", "SEARCH_WINDOW_SIZE"],
            None => ["M", "EF_CONSTRUCTION", "EF_RUNTIME"],
        };
        let counts = [options.vamana_degree.unwrap_or(m), ef_construction, ef_runtime];
        pairs.extend(names.into_iter().zip(counts.map(|count| count.to_string())));
    }
    if let Some((name, threshold)) = options.compression {
        pairs.extend([("COMPRESSION", name.to_owned()), ("TRAINING_THRESHOLD", threshold.to_string())]);
    }
    pairs.extend(options.reduce.map(|dim| ("REDUCE", dim.to_string())));
    let head = [algorithm_name(spec).to_owned(), (2 * pairs.len()).to_string()];
    head.into_iter().chain(pairs.into_iter().flat_map(|(option, value)| [option.to_owned(), value])).collect()
}

/// The algorithm that the field was declared with.
pub(super) fn algorithm_name(spec: &VectorSpec) -> &'static str {
    spec.recorded.vamana_degree.map_or(spec.algorithm.name(), |_| VAMANA)
}

pub(super) fn m_of_degree(degree: usize) -> usize {
    (degree / 2).max(2)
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
