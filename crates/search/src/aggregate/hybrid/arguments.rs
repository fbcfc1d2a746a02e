//! The syntax of FT.HYBRID.

use std::rc::Rc;

use super::fusion::{Fusion, Method};
use super::{Request, slot};
use crate::aggregate::arguments::Arguments;
use crate::aggregate::arrange::SortKey;
use crate::aggregate::plan::{Plan, Source};
use crate::aggregate::{self, ROWS_MAX, error};
use crate::arguments::{excerpt, parse_count, take_count, take_keyword, take_list, take_number, take_value};
use crate::query::{K_MAX, Knn, Node, Query, QueryOptions};
use crate::resp::CommandError;
use crate::schema::{EF_RUNTIME_MAX, Field, FieldKind, Metric, Schema};

const ALIAS: &str = "YIELD_SCORE_AS";
/// The name of the distance inside the vector search.
const DISTANCE: &[u8] = b"__hybrid_distance";

type Args<'a> = &'a [&'a [u8]];

/// The clauses SEARCH, VSIM and COMBINE.
struct Clauses<'a> {
    text: &'a [u8],
    options: QueryOptions,
    field: &'a [u8],
    vector: &'a [u8],
    k: usize,
    ef_runtime: Option<usize>,
    /// The RADIUS of RANGE; None for KNN.
    radius: Option<f64>,
    filter: &'a [u8],
    method: Method,
    window: usize,
    /// The field names that YIELD_SCORE_AS gives to the text score, the vector score and the fused score, in that
    /// order.
    aliases: [Option<&'a [u8]>; 3],
}

impl Request {
    /// Parses the arguments after the index name.
    pub(crate) fn parse(schema: &Schema, args: &[&[u8]]) -> Result<Request, CommandError> {
        let mut args = args;
        let clauses = Clauses::parse(&mut args)?;
        let argv = [&[clauses.text], args].concat();
        let arguments =
            Arguments { is_hybrid: true, options: clauses.options.clone(), ..Arguments::default() }.parse(&argv)?;
        if arguments.cursor.is_some() {
            return Err(CommandError::unsupported("WITHCURSOR in FT.HYBRID"));
        }
        let options = &arguments.options;
        let mut text = parse_condition(clauses.text, schema, options)?;
        text.filter.mute_tags();
        let (vector, metric) = clauses.vector_query(schema, options)?;
        let plan = || Plan::of_fusion(schema, &arguments, clauses.aliases);
        let request = |query, plan| Rc::new(aggregate::Request { query, options: options.clone(), cursor: None, plan });
        let (vector_label, vector_count) = match clauses.radius {
            Some(radius) => (format!("RANGE with radius {radius}"), clauses.window),
            None => (format!("KNN with K {}", clauses.k), clauses.window.min(clauses.k)),
        };
        let by_score = SortKey { slot: slot::TEXT, is_descending: true };
        let by_distance = SortKey { slot: slot::VECTOR, is_descending: false };
        Ok(Request {
            searches: [
                request(text, plan()?.into_ranking(Source::Score, by_score, clauses.window)),
                request(vector, plan()?.into_ranking(Source::Distance(DISTANCE.into()), by_distance, vector_count)),
            ],
            fusion: Fusion {
                method: clauses.method,
                metric,
                labels: [options.scorer_name().to_owned(), vector_label],
                explains: arguments.explains_scores,
            },
            pipeline: request(Query { filter: Node::Nothing, knn: None }, plan()?),
        })
    }
}

impl<'a> Clauses<'a> {
    fn parse(args: &mut Args<'a>) -> Result<Clauses<'a>, CommandError> {
        skip_subquery_count(args)?;
        expect(args, "SEARCH")?;
        let mut clauses = Clauses {
            text: take_value(args, "SEARCH")?,
            options: QueryOptions::default(),
            field: b"",
            vector: b"",
            k: 10,
            ef_runtime: None,
            radius: None,
            filter: b"*",
            method: Method::Rrf(60.0),
            window: 20,
            aliases: [None; 3],
        };
        clauses.options.dialect = 2;
        while clauses.take_alias(args, 0)? || clauses.options.take(args)? {}
        expect(args, "VSIM")?;
        clauses.field =
            take_value(args, "VSIM")?.strip_prefix(b"@").ok_or(error("Missing @ prefix for vector field name"))?;
        clauses.vector = take_value(args, "VSIM")?;
        if take_keyword(args, "KNN") {
            clauses.parse_knn(take_list(args, "KNN")?)?;
        } else if take_keyword(args, "RANGE") {
            clauses.parse_range(take_list(args, "RANGE")?)?;
        }
        clauses.take_alias(args, 1)?;
        if take_keyword(args, "FILTER") {
            clauses.parse_filter(args)?;
        }
        clauses.take_alias(args, 1)?;
        if take_keyword(args, "COMBINE") {
            clauses.parse_combine(args)?;
            clauses.take_alias(args, 2)?;
        }
        Ok(clauses)
    }

    fn parse_knn(&mut self, mut list: Args<'a>) -> Result<(), CommandError> {
        let mut k = None;
        while !list.is_empty() {
            if take_keyword(&mut list, "K") {
                k = Some(take_positive(&mut list, "K", K_MAX)?);
            } else if take_keyword(&mut list, "EF_RUNTIME") || take_keyword(&mut list, "SEARCH_WINDOW_SIZE") {
                self.ef_runtime = Some(take_positive(&mut list, "EF_RUNTIME", EF_RUNTIME_MAX)?);
            } else if take_keyword(&mut list, "SHARD_K_RATIO") {
                take_weight(&mut list, "SHARD_K_RATIO")?;
            } else if !self.take_alias(&mut list, 1)? {
                return Err(unknown(list[0], "KNN"));
            }
        }
        self.k = k.ok_or(error("Missing required argument K"))?;
        Ok(())
    }

    fn parse_range(&mut self, mut list: Args<'a>) -> Result<(), CommandError> {
        while !list.is_empty() {
            if take_keyword(&mut list, "RADIUS") {
                self.radius = Some(take_weight(&mut list, "RADIUS")?);
            } else if take_keyword(&mut list, "EPSILON") {
                take_weight(&mut list, "EPSILON")?;
            } else if !self.take_alias(&mut list, 1)? {
                return Err(unknown(list[0], "RANGE"));
            }
        }
        self.radius.map(drop).ok_or(error("Missing required argument RADIUS"))
    }

    /// Parses `[count] condition [POLICY p] [BATCH_SIZE n]`. The two options do not affect the result.
    fn parse_filter(&mut self, args: &mut Args<'a>) -> Result<(), CommandError> {
        let mut list =
            args.first().and_then(|word| parse_count(word)).map(|_| take_list(args, "FILTER")).transpose()?;
        let words = list.as_mut().unwrap_or(args);
        self.filter = take_value(words, "FILTER")?;
        while take_keyword(words, "POLICY") || take_keyword(words, "BATCH_SIZE") {
            take_value(words, "FILTER")?;
        }
        list.and_then(<[_]>::first).map_or(Ok(()), |word| Err(unknown(word, "FILTER")))
    }

    fn parse_combine(&mut self, args: &mut Args<'a>) -> Result<(), CommandError> {
        let is_linear = take_keyword(args, "LINEAR");
        if !is_linear && !take_keyword(args, "RRF") {
            return Err(error("COMBINE must be followed by RRF or LINEAR"));
        }
        let has_list = args.first().is_some_and(|word| parse_count(word).is_some());
        let mut list = if has_list { take_list(args, "COMBINE")? } else { &[] };
        let mut alpha = None;
        let mut beta = None;
        while !list.is_empty() {
            if take_keyword(&mut list, "WINDOW") {
                // The fused rows of both searches must fit into one sort.
                self.window = take_positive(&mut list, "WINDOW", ROWS_MAX / 2)?;
            } else if !is_linear && take_keyword(&mut list, "CONSTANT") {
                self.method = Method::Rrf(take_weight(&mut list, "CONSTANT")?);
            } else if is_linear && take_keyword(&mut list, "ALPHA") {
                alpha = Some(take_number(&mut list, "ALPHA")?);
            } else if is_linear && take_keyword(&mut list, "BETA") {
                beta = Some(take_number(&mut list, "BETA")?);
            } else if !self.take_alias(&mut list, 2)? {
                return Err(unknown(list[0], "COMBINE"));
            }
        }
        match (alpha, beta) {
            (Some(alpha), Some(beta)) => self.method = Method::Linear([alpha, beta]),
            (None, None) if is_linear => self.method = Method::Linear([0.3, 0.7]),
            (None, None) => {}
            _ => return Err(error("LINEAR needs both ALPHA and BETA, or neither")),
        }
        Ok(())
    }

    fn take_alias(&mut self, args: &mut Args<'a>, score: usize) -> Result<bool, CommandError> {
        let is_next = take_keyword(args, ALIAS);
        if is_next && self.aliases[score].replace(take_value(args, ALIAS)?).is_some() {
            return Err(error(format!("Duplicate {ALIAS} argument")));
        }
        Ok(is_next)
    }

    fn vector_query(&self, schema: &Schema, options: &QueryOptions) -> Result<(Query, Metric), CommandError> {
        let Some((field, Field { kind: FieldKind::Vector(spec), .. })) = schema.field(self.field) else {
            return Err(error(format!("Expected a VECTOR field `{}`", excerpt(self.field))));
        };
        let vector = match self.vector.strip_prefix(b"$").map(|name| (name, options.parameters.get(name))) {
            Some((_, Some(value))) => value.clone(),
            Some((name, None)) => return Err(error(format!("No such parameter `{}`", excerpt(name)))),
            None => self.vector.to_vec(),
        };
        spec.check_blob(&vector)?;
        let mut query = parse_condition(self.filter, schema, options)?;
        let alias = DISTANCE.to_vec();
        match self.radius {
            Some(radius) => {
                query.restrict(Node::VectorRange { field, vector, radius, epsilon: None, alias: Some(alias) })
            }
            None => query.knn = Some(Knn { field, vector, k: self.k, ef_runtime: self.ef_runtime, alias }),
        }
        Ok((query, spec.metric))
    }
}

fn parse_condition(text: &[u8], schema: &Schema, options: &QueryOptions) -> Result<Query, CommandError> {
    let query = Query::parse(text, schema, options)?;
    let mut has_vector = query.knn.is_some();
    query.filter.visit(&mut |node| has_vector |= matches!(node, Node::VectorRange { .. }));
    if has_vector {
        Err(error("Vector expressions are not allowed in the SEARCH or FILTER of FT.HYBRID"))
    } else {
        Ok(query)
    }
}

/// Consumes the optional number of subqueries before SEARCH.
fn skip_subquery_count(args: &mut Args<'_>) -> Result<(), CommandError> {
    match args.first() {
        Some(&b"2") => *args = &args[1..],
        Some([b'0'..=b'9', ..]) => return Err(CommandError::unsupported("FT.HYBRID with other than two subqueries")),
        _ => {}
    }
    Ok(())
}

fn expect(args: &mut Args<'_>, keyword: &str) -> Result<(), CommandError> {
    if take_keyword(args, keyword) { Ok(()) } else { Err(error(format!("{keyword} keyword is required"))) }
}

fn take_positive(args: &mut Args<'_>, option: &str, max: usize) -> Result<usize, CommandError> {
    let count = Some(take_count(args, option)?).filter(|count| (1..=max).contains(count));
    count.ok_or_else(|| error(format!("{option} must be between 1 and {max}")))
}

fn take_weight(args: &mut Args<'_>, option: &str) -> Result<f64, CommandError> {
    Some(take_number(args, option)?)
        .filter(|number| *number >= 0.0)
        .ok_or_else(|| error(format!("{option} must not be negative")))
}

fn unknown(word: &[u8], clause: &str) -> CommandError {
    error(format!("Unknown argument `{}` in {clause}", excerpt(word)))
}
