//! The arguments of FT.SEARCH.

use std::collections::{BTreeMap, BTreeSet};

use super::highlight::Markup;
use super::{FILTERS_MAX, INKEYS_MAX, Projection, RESULTS_MAX, RETURN_ARGUMENTS_MAX};
use crate::arguments::{Arguments, check_limit, excerpt, take_count, take_keyword, take_list, take_value};
use crate::query::{Node, Query, QueryOptions};
use crate::resp::CommandError;
use crate::schema::{Field, FieldId, FieldKind, KeyType, Schema};

const DEFAULT_COUNT: usize = 10;

/// A parsed FT.SEARCH.
pub(crate) struct Request {
    pub(crate) query: Query,
    pub(crate) options: QueryOptions,
    pub(super) in_keys: Option<BTreeSet<Vec<u8>>>,
    pub(super) order: Order,
    pub(super) is_descending: bool,
    pub(super) has_sort_by: bool,
    pub(super) offset: usize,
    pub(super) count: usize,
    pub(super) with_scores: bool,
    /// WITHPAYLOADS. The payload is then the first field of each row's content.
    pub(super) with_payloads: bool,
    pub(super) with_sort_keys: bool,
    /// The fields to return for each document; None for NOCONTENT.
    pub(super) layout: Option<Layout>,
    pub(super) markup: Markup,
}

/// The value by which matches are ranked.
pub(super) enum Order {
    Score,
    /// The vector distance at this position in `Query::distance_aliases`.
    Distance(usize),
    /// A field whose value the index stores.
    Stored(FieldId),
    /// A field that is read from each matching document.
    Loaded(Projection),
}

/// The fields that the reply shows for each document.
pub(super) struct Layout {
    pub(crate) columns: Vec<(Vec<u8>, Column)>,
    /// Whether the columns are followed by all other fields of the document, as they are without RETURN.
    pub(crate) has_all_fields: bool,
    /// The TEXT fields that are highlighted or summarized, by their names in the reply.
    pub(crate) marked: BTreeMap<Vec<u8>, FieldId>,
}

/// The source of a field in the reply.
pub(super) enum Column {
    /// The vector distance at this position in `Query::distance_aliases`.
    Distance(usize),
    Field(Projection),
}

/// The options as given, before their names are resolved.
#[derive(Default)]
struct Clauses<'a, 'b> {
    options: QueryOptions,
    filters: Vec<Node>,
    in_keys: Option<Arguments<'a, 'b>>,
    returned: Option<Arguments<'a, 'b>>,
    sort_by: Option<&'b [u8]>,
    is_descending: bool,
    limit: Option<(usize, usize)>,
    markup: Markup,
    no_content: bool,
    with_scores: bool,
    with_payloads: bool,
    with_sort_keys: bool,
}

impl Request {
    /// Parses the arguments of FT.SEARCH. `argv` starts with the query text.
    pub(crate) fn parse(schema: &Schema, argv: &[&[u8]]) -> Result<Request, CommandError> {
        let mut args = argv;
        let text = take_value(&mut args, "the query")?;
        let mut clauses = Clauses::default();
        while let Some(option) = args.first() {
            let position = argv.len() - args.len();
            if !clauses.options.take(&mut args)? && !clauses.take(&mut args, schema)? {
                let option = excerpt(option);
                return Err(CommandError::coded(format!(
                    "Unknown argument `{option}` at position {position} for <main>"
                )));
            }
        }
        let mut query = Query::parse(text, schema, &clauses.options)?;
        for filter in clauses.filters.drain(..) {
            query.restrict(filter);
        }
        let aliases = query.distance_aliases();
        let (order, is_descending) = match clauses.sort_by {
            Some(name) => (sort_order(schema, &aliases, name)?, clauses.is_descending),
            None if query.knn.is_some() && !query.has_words() => (Order::Distance(0), false),
            None => (Order::Score, true),
        };
        let layout = match clauses.returned {
            _ if clauses.no_content => None,
            Some([]) => None,
            Some(returned) => Some(clauses.returned_layout(schema, &aliases, returned)?),
            None => Some(clauses.default_layout(schema, &aliases)?),
        };
        let (offset, count) = clauses.limit.unwrap_or((0, DEFAULT_COUNT));
        Ok(Request {
            query,
            in_keys: clauses.in_keys.map(|keys| keys.iter().map(|key| key.to_vec()).collect()),
            order,
            is_descending,
            has_sort_by: clauses.sort_by.is_some(),
            offset,
            count,
            with_scores: clauses.with_scores,
            with_payloads: clauses.with_payloads,
            with_sort_keys: clauses.with_sort_keys,
            layout,
            markup: clauses.markup,
            options: clauses.options,
        })
    }

    /// The argument of TIMEOUT. Zero disables the timeout.
    pub(crate) fn timeout_ms(&self) -> Option<u64> {
        self.options.timeout_ms
    }

    /// The number of top matches that are needed to fill the requested page.
    pub(super) fn page_end(&self) -> usize {
        let end = if self.count == 0 { 0 } else { self.offset + self.count };
        self.query.knn.as_ref().map_or(end, |knn| end.min(knn.k))
    }

    /// The k of a KNN search whose results are sorted by something other than distance. In that case a shard alone
    /// cannot determine which of its neighbors belong on the requested page.
    pub(super) fn reordered_k(&self) -> Option<usize> {
        let is_nearest_first = matches!(self.order, Order::Distance(0)) && !self.is_descending;
        if is_nearest_first || self.count == 0 {
            return None;
        }
        self.query.knn.as_ref().map(|knn| knn.k)
    }
}

impl<'a, 'b> Clauses<'a, 'b> {
    /// Consumes the option at the head of `args`. Returns false if it is not one of FT.SEARCH's own options.
    fn take(&mut self, args: &mut Arguments<'a, 'b>, schema: &Schema) -> Result<bool, CommandError> {
        let option = take_value(args, "FT.SEARCH")?;
        match &option.to_ascii_uppercase()[..] {
            b"NOCONTENT" => self.no_content = true,
            b"WITHSCORES" => self.with_scores = true,
            b"WITHPAYLOADS" => self.with_payloads = true,
            b"WITHSORTKEYS" => self.with_sort_keys = true,
            // These options have no effect, because the count is always exact.
            b"WITHCOUNT" | b"WITHOUTCOUNT" => {}
            b"FILTER" => self.filters.push(Node::take_filter(args, schema)?),
            b"GEOFILTER" => self.filters.push(Node::take_geo_filter(args, schema)?),
            b"INKEYS" => {
                check_limit(self.in_keys.insert(take_list(args, "INKEYS")?).len(), INKEYS_MAX, "keys in INKEYS")?
            }
            b"RETURN" => {
                let returned = self.returned.insert(take_list(args, "RETURN")?);
                check_limit(returned.len(), RETURN_ARGUMENTS_MAX, "arguments in RETURN")?;
            }
            b"SORTBY" => {
                if self.sort_by.replace(take_value(args, "SORTBY")?).is_some() {
                    return Err(CommandError::coded("Multiple SORTBY steps are not allowed"));
                }
                self.is_descending = !take_keyword(args, "ASC") && take_keyword(args, "DESC");
            }
            b"HIGHLIGHT" => self.markup.take_highlight(args, schema)?,
            b"SUMMARIZE" => self.markup.take_summary(args, schema)?,
            b"LIMIT" => self.limit = Some(take_limit(args)?),
            _ => return Ok(false),
        }
        check_limit(self.filters.len(), FILTERS_MAX, "filters")?;
        Ok(true)
    }

    /// Builds the reply's columns for RETURN. As in RediSearch, distances and the sort field come first, and only the
    /// first use of a name counts.
    fn returned_layout(
        &self,
        schema: &Schema,
        aliases: &[&[u8]],
        mut args: Arguments<'_, '_>,
    ) -> Result<Layout, CommandError> {
        let mut columns = Vec::new();
        let mut names = BTreeSet::new();
        let mut marked = BTreeMap::new();
        while let Some(&source) = args.split_off_first() {
            let name = if take_keyword(&mut args, "AS") { args.split_off_first().copied() } else { Some(source) };
            let name = name.ok_or(CommandError::coded("RETURN path AS name - must be accompanied with NAME"))?;
            let column = match aliases.iter().position(|&alias| alias == source) {
                Some(position) => Column::Distance(position),
                None => Column::Field(Projection::new(schema, source, self.options.dialect)?),
            };
            if names.insert(name) {
                columns.push((name.to_vec(), column));
                let identifier = schema.field(source).map_or(source, |(_, field)| &field.identifier);
                let field = self.marked_fields(schema).find(|(_, field)| field.identifier == identifier);
                marked.extend(field.map(|(id, _)| (name.to_vec(), id)));
            }
        }
        columns.sort_by_key(|(name, column)| (matches!(column, Column::Field(_)), self.sort_by != Some(name)));
        Ok(Layout { columns, has_all_fields: false, marked })
    }

    fn default_layout(&self, schema: &Schema, aliases: &[&[u8]]) -> Result<Layout, CommandError> {
        let mut columns: Vec<_> =
            aliases.iter().enumerate().map(|(position, alias)| (alias.to_vec(), Column::Distance(position))).collect();
        if let Some((_, field)) = self.sort_by.and_then(|name| schema.field(name)) {
            let projection = match schema.key_type {
                KeyType::Hash => Projection::hash_field(&field.identifier),
                KeyType::Json => Projection::new(schema, &field.name, self.options.dialect)?,
            };
            columns.push((field.name.clone(), Column::Field(projection)));
        }
        let mut marked = BTreeMap::new();
        for (id, field) in self.marked_fields(schema) {
            marked.extend((schema.key_type == KeyType::Hash).then(|| (field.identifier.clone(), id)));
            marked.extend((self.sort_by == Some(&field.name)).then(|| (field.name.clone(), id)));
        }
        Ok(Layout { columns, has_all_fields: true, marked })
    }

    fn marked_fields<'s>(&self, schema: &'s Schema) -> impl Iterator<Item = (FieldId, &'s Field)> {
        (0..).zip(&schema.fields).filter(|(id, field)| field.kind.is_text() && self.markup.applies_to(*id))
    }
}

fn sort_order(schema: &Schema, aliases: &[&[u8]], name: &[u8]) -> Result<Order, CommandError> {
    if let Some(position) = aliases.iter().position(|&alias| alias == name) {
        return Ok(Order::Distance(position));
    }
    match schema.field(name) {
        Some((id, field)) if field.is_sortable || field.kind == FieldKind::Numeric && !field.no_index => {
            Ok(Order::Stored(id))
        }
        Some(_) => Ok(Order::Loaded(Projection::new(schema, name, 1)?)),
        None => Err(CommandError::coded(format!("Property `{}` not loaded nor in schema", excerpt(name)))),
    }
}

fn take_limit(args: &mut Arguments<'_, '_>) -> Result<(usize, usize), CommandError> {
    match (take_count(args, "LIMIT"), take_count(args, "LIMIT")) {
        (Ok(_), Ok(count)) if count > RESULTS_MAX => {
            Err(CommandError::coded(format!("LIMIT exceeds maximum of {RESULTS_MAX}")))
        }
        (Ok(offset), Ok(_)) if offset > RESULTS_MAX => {
            Err(CommandError::coded(format!("OFFSET exceeds maximum of {RESULTS_MAX}")))
        }
        (Ok(offset), Ok(count)) => Ok((offset, count)),
        _ => Err(CommandError::coded("LIMIT needs two numeric arguments")),
    }
}
