//! The syntax of FT.AGGREGATE. Names of properties are resolved later, by `plan`.

use super::reducer::Operation;
use super::{
    CursorOptions, EXPRESSION_BYTES_MAX, GROUPINGS_MAX, PROPERTIES_MAX, SAMPLE_LEN_MAX, SORTED_ROWS_DEFAULT, STEPS_MAX,
    error,
};
use crate::arguments::{
    check_limit, excerpt, parse_count, refuse_unsupported, take_count, take_keyword, take_list, take_number, take_value,
};
use crate::query::QueryOptions;
use crate::resp::CommandError;

const CURSOR_DEFAULT: CursorOptions = CursorOptions { count: 1000, max_idle_ms: 300_000 };
/// Options that RediSearch accepts on FT.AGGREGATE and Russet does not.
const UNSUPPORTED: &[&str] = &["NOCONTENT", "WITHSCORES", "WITHSORTKEYS", "WITHPAYLOADS", "EXPLAINSCORE"];
/// The maximum length of a keyword.
const KEYWORD_BYTES_MAX: usize = 32;

/// The arguments after the query text.
#[derive(Default)]
pub(crate) struct Arguments<'a> {
    pub(crate) options: QueryOptions,
    pub(crate) cursor: Option<CursorOptions>,
    pub(crate) adds_scores: bool,
    pub(crate) loads_all: bool,
    /// Whether WITHCOUNT is given. The reply's total then counts all rows, even if a LIMIT needs fewer.
    pub(crate) with_count: bool,
    /// Whether these are the arguments of FT.HYBRID, which also takes NOSORT and EXPLAINSCORE.
    pub(crate) is_hybrid: bool,
    pub(crate) explains_scores: bool,
    pub(crate) clauses: Vec<Clause<'a>>,
}

/// One pipeline step as written in the request, before its names are resolved.
pub(crate) enum Clause<'a> {
    Load {
        path: &'a [u8],
        name: &'a [u8],
    },
    Apply {
        expression: &'a [u8],
        name: &'a [u8],
    },
    Filter(&'a [u8]),
    /// SORTBY and LIMIT. All of these clauses between two GROUPBY steps form one step, at the position of the first
    /// clause.
    Arrange(Arrangement<'a>),
    Group {
        properties: Vec<&'a [u8]>,
        reductions: Vec<Reduction<'a>>,
    },
}

#[derive(Default)]
pub(crate) struct Arrangement<'a> {
    /// The properties of SORTBY, each paired with true if its order is descending.
    pub(crate) keys: Option<Vec<(&'a [u8], bool)>>,
    pub(crate) offset: usize,
    pub(crate) count: Option<usize>,
}

/// A REDUCE clause.
pub(crate) struct Reduction<'a> {
    pub(crate) operation: Operation,
    pub(crate) property: Option<&'a [u8]>,
    /// The property that orders FIRST_VALUE, paired with true if the order is descending.
    pub(crate) by: Option<(&'a [u8], bool)>,
    /// The properties of COLLECT; None for `*`.
    pub(crate) fields: Option<Vec<&'a [u8]>>,
    /// The SORTBY of COLLECT.
    pub(crate) order: Vec<(&'a [u8], bool)>,
    pub(crate) name: Vec<u8>,
}

/// The arguments that remain to be parsed.
type Args<'a> = &'a [&'a [u8]];

impl<'a> Arguments<'a> {
    /// Parses all arguments but the first, which is the query text.
    pub(crate) fn parse(self, argv: &'a [&'a [u8]]) -> Result<Arguments<'a>, CommandError> {
        let mut parsed = self;
        let mut args = argv.get(1..).unwrap_or_default();
        while let Some(&word) = args.first() {
            if parsed.is_hybrid && take_keyword(&mut args, "EXPLAINSCORE") {
                parsed.explains_scores = true;
                continue;
            }
            if parsed.options.take(&mut args)? {
                continue;
            }
            let position = argv.len() - args.len();
            args = &args[1..];
            refuse_unsupported(word, UNSUPPORTED)?;
            match &keyword(word)[..] {
                b"LOAD" => parsed.parse_load(&mut args)?,
                b"APPLY" => {
                    let expression = take_value(&mut args, "APPLY/FILTER")?;
                    let name = if take_keyword(&mut args, "AS") { next(&mut args) } else { Some(expression) };
                    parsed.clauses.push(Clause::Apply { expression, name: name.ok_or(error("AS needs argument"))? });
                }
                b"FILTER" => parsed.clauses.push(Clause::Filter(take_value(&mut args, "APPLY/FILTER")?)),
                b"GROUPBY" => parsed.clauses.push(parse_group(&mut args)?),
                b"SORTBY" => parsed.change_arrangement(|arrangement| arrangement.parse_sort(&mut args))?,
                b"LIMIT" => parsed.change_arrangement(|arrangement| arrangement.parse_limit(&mut args))?,
                b"WITHCURSOR" => parsed.cursor = Some(parse_cursor(&mut args)?),
                b"ADDSCORES" => parsed.adds_scores = true,
                // Any order is valid for NOSORT, and the fused rows are already in the order of their scores.
                b"NOSORT" if parsed.is_hybrid => {}
                b"WITHCOUNT" => parsed.with_count = true,
                b"WITHOUTCOUNT" => parsed.with_count = false,
                _ => {
                    return Err(error(format!(
                        "Unknown argument `{}` at position {position} for <main>",
                        excerpt(word)
                    )));
                }
            }
            if parsed.clauses.len() > STEPS_MAX + PROPERTIES_MAX {
                break;
            }
        }
        parsed.check_limits()?;
        Ok(parsed)
    }

    fn parse_load(&mut self, args: &mut Args<'a>) -> Result<(), CommandError> {
        if self.clauses.iter().any(|clause| matches!(clause, Clause::Group { .. })) {
            return Err(error("LOAD cannot be applied after projectors or reducers"));
        }
        if take_keyword(args, "*") {
            self.loads_all = true;
            return Ok(());
        }
        let mut list = take_bounded_list(args, "LOAD")?;
        while let Some(path) = next(&mut list).map(without_at) {
            let name = if take_keyword(&mut list, "AS") { next(&mut list) } else { Some(path) };
            let name = name.ok_or(error("LOAD path AS name - must be accompanied with NAME"))?;
            self.clauses.push(Clause::Load { path, name });
        }
        Ok(())
    }

    fn change_arrangement(
        &mut self,
        change: impl FnOnce(&mut Arrangement<'a>) -> Result<(), CommandError>,
    ) -> Result<(), CommandError> {
        for clause in self.clauses.iter_mut().rev().take_while(|clause| !matches!(clause, Clause::Group { .. })) {
            if let Clause::Arrange(arrangement) = clause {
                return change(arrangement);
            }
        }
        let mut arrangement = Arrangement::default();
        change(&mut arrangement)?;
        self.clauses.push(Clause::Arrange(arrangement));
        Ok(())
    }

    fn check_limits(&self) -> Result<(), CommandError> {
        let sum = |measure: fn(&Clause<'_>) -> usize| self.clauses.iter().map(measure).sum::<usize>();
        let expression_bytes = sum(|clause| match clause {
            Clause::Apply { expression, .. } | Clause::Filter(expression) => expression.len(),
            _ => 0,
        });
        check_limit(sum(|clause| usize::from(!matches!(clause, Clause::Load { .. }))), STEPS_MAX, "steps")?;
        check_limit(sum(|clause| usize::from(matches!(clause, Clause::Group { .. }))), GROUPINGS_MAX, "GROUPBY steps")?;
        check_limit(sum(|clause| usize::from(matches!(clause, Clause::Load { .. }))), PROPERTIES_MAX, "properties")?;
        check_limit(expression_bytes, EXPRESSION_BYTES_MAX, "bytes of expressions")
    }
}

impl<'a> Arrangement<'a> {
    fn parse_sort(&mut self, args: &mut Args<'a>) -> Result<(), CommandError> {
        if self.keys.is_some() {
            return Err(error("Multiple SORTBY steps are not allowed. Sort multiple fields in a single step"));
        }
        let mut keys: Vec<(&[u8], bool)> = Vec::new();
        for &word in take_bounded_list(args, "SORTBY")? {
            match (word.strip_prefix(b"@"), &keyword(word)[..]) {
                (Some(name), _) => keys.push((name, false)),
                (None, direction @ (b"ASC" | b"DESC")) => {
                    if let Some(key) = keys.last_mut() {
                        key.1 = direction == b"DESC";
                    }
                }
                _ => return Err(error(format!("MISSING ASC or DESC after sort field ({})", excerpt(word)))),
            }
        }
        self.keys = Some(keys);
        if take_keyword(args, "MAX") {
            let max = take_count(args, "MAX")?;
            // An earlier `LIMIT 0 0` asks only for the total.
            if self.count != Some(0) {
                self.count = (max > 0).then_some(max);
            }
        }
        Ok(())
    }

    fn parse_limit(&mut self, args: &mut Args<'a>) -> Result<(), CommandError> {
        let (Some(offset), Some(count)) = (next(args), next(args)) else {
            return Err(error("LIMIT requires two arguments"));
        };
        let (Some(offset), Some(count)) = (parse_count(offset), parse_count(count)) else {
            return Err(error("LIMIT needs two numeric arguments"));
        };
        if count == 0 && offset > 0 {
            return Err(error("The `offset` of the LIMIT must be 0 when `num` is 0"));
        }
        self.offset = offset;
        self.count = Some(count);
        Ok(())
    }
}

fn parse_group<'a>(args: &mut Args<'a>) -> Result<Clause<'a>, CommandError> {
    let property = |word: &&'a [u8]| {
        let hint = || format!("Unknown property `{0}`. Did you mean `@{0}`?", excerpt(word));
        word.strip_prefix(b"@").ok_or_else(|| bad_arguments("GROUPBY", &hint()))
    };
    let properties = take_bounded_list(args, "GROUPBY")?.iter().map(property).collect::<Result<_, _>>()?;
    let mut reductions = Vec::new();
    while take_keyword(args, "REDUCE") {
        check_limit(reductions.len() + 1, PROPERTIES_MAX, "properties")?;
        reductions.push(parse_reduction(args)?);
    }
    Ok(Clause::Group { properties, reductions })
}

fn parse_reduction<'a>(args: &mut Args<'a>) -> Result<Reduction<'a>, CommandError> {
    let function = take_value(args, "REDUCE")?;
    let context = &excerpt(function);
    let mut list = take_bounded_list(args, context)?;
    let name =
        if take_keyword(args, "AS") { take_value(args, "AS")?.to_vec() } else { generated_alias(function, list) };
    let plain = Reduction {
        operation: Operation::Count,
        property: None,
        by: None,
        fields: Some(Vec::new()),
        order: Vec::new(),
        name,
    };
    if keyword(function) == b"COLLECT" {
        return parse_collect(list, plain);
    }
    let property = next(&mut list).map(without_at);
    let mut by = None;
    let operation = match &keyword(function)[..] {
        b"COUNT" if property.is_some() => return Err(error("Count accepts 0 values only")),
        b"COUNT" => return Ok(plain),
        b"COUNT_DISTINCT" => Operation::CountDistinct,
        b"COUNT_DISTINCTISH" => Operation::CountDistinctish,
        b"SUM" => Operation::Sum,
        b"MIN" => Operation::Min,
        b"MAX" => Operation::Max,
        b"AVG" => Operation::Avg,
        b"STDDEV" => Operation::Stddev,
        b"TOLIST" => Operation::ToList,
        b"QUANTILE" => {
            let share = take_number(&mut list, context)?;
            if !(0.0..=1.0).contains(&share) {
                return Err(error("Percentage must be between 0.0 and 1.0"));
            }
            // Ignore the optional RESOLUTION argument, because quantiles are computed exactly.
            if !list.is_empty() {
                take_count(&mut list, context)?;
            }
            Operation::Quantile(share)
        }
        b"FIRST_VALUE" => {
            if take_keyword(&mut list, "BY") {
                by = Some((
                    without_at(take_value(&mut list, context)?),
                    !take_keyword(&mut list, "ASC") && take_keyword(&mut list, "DESC"),
                ));
            }
            Operation::FirstValue
        }
        b"RANDOM_SAMPLE" => match take_count(&mut list, context)? {
            len @ ..=SAMPLE_LEN_MAX => Operation::RandomSample(len),
            _ => return Err(error("Sample size too large")),
        },
        _ => return Err(error(format!("No such reducer: {context}"))),
    };
    match (property, next(&mut list)) {
        (None, _) => Err(error(format!("Missing arguments for {context}"))),
        (_, Some(extra)) => Err(bad_arguments(context, &format!("Unknown argument `{}`", excerpt(extra)))),
        _ => Ok(Reduction { operation, property, by, ..plain }),
    }
}

fn parse_collect<'a>(mut args: Args<'a>, plain: Reduction<'a>) -> Result<Reduction<'a>, CommandError> {
    if !take_keyword(&mut args, "FIELDS") {
        return Err(bad_arguments("COLLECT", "FIELDS must come first"));
    }
    let fields = (!take_keyword(&mut args, "*")).then(|| take_list(&mut args, "FIELDS")).transpose()?;
    let mut arrangement = Arrangement::default();
    while let Some(option) = next(&mut args) {
        match &keyword(option)[..] {
            b"SORTBY" => arrangement.parse_sort(&mut args)?,
            b"LIMIT" => arrangement.parse_limit(&mut args)?,
            _ => return Err(bad_arguments("COLLECT", &format!("Unknown argument `{}`", excerpt(option)))),
        }
    }
    let default_count = if arrangement.keys.is_some() { SORTED_ROWS_DEFAULT } else { usize::MAX };
    Ok(Reduction {
        operation: Operation::Collect { offset: arrangement.offset, count: arrangement.count.unwrap_or(default_count) },
        fields: fields.map(|names| names.iter().copied().map(without_at).collect()),
        order: arrangement.keys.unwrap_or_default(),
        ..plain
    })
}

/// The name of a reducer's result if it has no AS.
fn generated_alias(function: &[u8], arguments: &[&[u8]]) -> Vec<u8> {
    let arguments: Vec<&[u8]> = arguments.iter().copied().map(without_at).collect();
    [b"__generated_alias", function, &arguments.join(&b',')].concat().to_ascii_lowercase()
}

fn parse_cursor(args: &mut Args<'_>) -> Result<CursorOptions, CommandError> {
    let mut cursor = CURSOR_DEFAULT;
    while let Some(option) = ["COUNT", "MAXIDLE"].into_iter().find(|option| take_keyword(args, option)) {
        // Clients send floats too, such as `MAXIDLE 300000.0`.
        match (option, take_number(args, option)? as u64) {
            (_, 0) => return Err(bad_arguments(option, "Value is outside acceptable bounds")),
            ("COUNT", count) => cursor.count = count as usize,
            (_, idle_ms) => cursor.max_idle_ms = idle_ms.min(CURSOR_DEFAULT.max_idle_ms),
        }
    }
    Ok(cursor)
}

/// Consumes a count and that many arguments.
fn take_bounded_list<'a>(args: &mut Args<'a>, option: &str) -> Result<Args<'a>, CommandError> {
    let list = take_list(args, option)?;
    check_limit(list.len(), PROPERTIES_MAX, "arguments in one step").map(|()| list)
}

fn next<'a>(args: &mut Args<'a>) -> Option<&'a [u8]> {
    args.split_off_first().copied()
}

fn keyword(word: &[u8]) -> Vec<u8> {
    word[..word.len().min(KEYWORD_BYTES_MAX)].to_ascii_uppercase()
}

fn without_at(name: &[u8]) -> &[u8] {
    name.strip_prefix(b"@").unwrap_or(name)
}

fn bad_arguments(context: &str, reason: &str) -> CommandError {
    error(format!("Bad arguments for {context}: {reason}"))
}
