//! Runs FT.SEARCH on one shard: counts the matches, selects the best, and then reads their fields.

use std::collections::BTreeSet;
use std::rc::Rc;

use super::load::{format_number, visit_fields};
use super::request::{Column, Layout, Order};
use super::row::{Content, Position, Rank, Row, ordered_bits};
use super::top::{Top, check_bytes};
use super::{Loaded, Partial, Projection, Request};
use crate::index::{Index, Match, Matcher, SortValue};
use crate::resp::CommandError;
use crate::schema::KeyType;
use crate::storage::EntryRef;
use crate::{Budget, Progress, Scope, Shards};

const ROW_NS: usize = 100;
const LOOKUP_NS: usize = 150;
const FIELD_NS: usize = 100;
const MARKUP_BYTE_NS: usize = 10;

/// The state of FT.SEARCH on one shard.
pub(crate) struct Collector {
    request: Rc<Request>,
    matcher: Matcher,
    has_all_matches: bool,
    /// For each of `Query::distance_aliases`, its position in `Match::distances`.
    distance_positions: Vec<Option<usize>>,
    top: Top,
    /// The keys of the rows so far, to remove duplicates. Needed only if matching took several steps, because a key
    /// that changed meanwhile may have matched twice.
    seen_keys: Option<BTreeSet<Vec<u8>>>,
    /// The number of rows before the offset of LIMIT that remain to be dropped.
    skip_count: usize,
    partial: Partial,
    partial_bytes: usize,
    buffer: Content,
}

impl Collector {
    /// Prepares the query. `index` must have the schema with which the request was parsed.
    pub(crate) fn new(request: Rc<Request>, index: &Index, shards: Shards) -> Result<Collector, CommandError> {
        let needs_scores = request.count > 0 && (request.with_scores || matches!(request.order, Order::Score));
        let matcher = Matcher::new(index, &request.query, &request.options, needs_scores)?;
        let position_of = |alias: &&[u8]| matcher.distance_names().iter().position(|name| name == alias);
        let is_page = shards == Shards::One;
        Ok(Collector {
            distance_positions: request.query.distance_aliases().iter().map(position_of).collect(),
            matcher,
            has_all_matches: false,
            top: Top::new(request.reordered_k().filter(|_| !is_page).unwrap_or(request.page_end())),
            seen_keys: None,
            skip_count: if is_page { request.offset } else { 0 },
            partial: Partial { total: 0, rows: Vec::new(), is_page },
            partial_bytes: 0,
            buffer: Content::default(),
            request,
        })
    }

    /// Continues the query, and returns its result at the end.
    pub(crate) fn step(
        &mut self,
        index: &Index,
        scope: Scope<'_>,
        budget: &mut Budget,
    ) -> Result<Option<Partial>, CommandError> {
        if !self.has_all_matches {
            if self.select(index, scope, budget)? == Progress::More {
                self.seen_keys.get_or_insert_default();
                return Ok(None);
            }
            self.has_all_matches = true;
            self.partial.rows.reserve_exact(self.top.len().saturating_sub(self.skip_count));
        }
        while !budget.is_spent() {
            budget.spend(ROW_NS);
            if let Some((row, distances)) = self.top.pop() {
                self.add_row(row, &distances, index, scope, budget)?;
            } else if self.seen_keys.as_mut().and_then(BTreeSet::pop_first).is_none() {
                return Ok(Some(std::mem::take(&mut self.partial)));
            }
        }
        Ok(None)
    }

    /// Runs one step of the matcher, and keeps the best matches.
    fn select(&mut self, index: &Index, scope: Scope<'_>, budget: &mut Budget) -> Result<Progress, CommandError> {
        let matcher = &mut self.matcher;
        let request = &*self.request;
        let is_listed = |key: &[u8]| {
            request.in_keys.as_ref().is_some_and(|keys| keys.contains(key))
                && scope.allows.is_none_or(|allows| allows(key))
        };
        let read = |key: &[u8]| (scope.read)(key);
        let allows = match scope.allows {
            _ if request.in_keys.is_some() => Some(&is_listed as &dyn Fn(&[u8]) -> bool),
            allows => allows,
        };
        let scope = Scope { now_ms: scope.now_ms, read: &read, allows };

        let total = &mut self.partial.total;
        if request.count == 0 {
            return matcher.step(index, scope, budget, &mut |_, _| *total += 1);
        }
        let mut batch = self.top.batch();
        let mut failure = None;
        let is_descending = request.is_descending;
        let tie_mask = if request.has_sort_by && is_descending { u32::MAX } else { 0 };
        let has_knn = request.query.knn.is_some();
        let progress = matcher.step(index, scope, budget, &mut |found: Match<'_>, budget: &mut Budget| {
            *total += 1;
            let distance = |alias| distance(&self.distance_positions, found.distances, alias);
            let rank = match &request.order {
                Order::Score => Rank::of_number(found.score, is_descending),
                Order::Distance(alias) => Rank::of_number(distance(*alias), is_descending),
                Order::Stored(field) => match index.sort_value(found.doc, *field) {
                    Some(SortValue::Number(number)) => Rank::of_number(number, is_descending),
                    Some(SortValue::Text(text)) => Rank::of_text(text.into(), is_descending),
                    None => Rank::Missing,
                },
                Order::Loaded(projection) => match load_sort_value(projection, index.key(found.doc), scope, budget) {
                    Ok(Some(Loaded::Number(number))) => Rank::of_number(number, is_descending),
                    Ok(Some(Loaded::Text(text))) => Rank::of_text(text.into(), is_descending),
                    Ok(Some(Loaded::Null) | None) => Rank::Missing,
                    Err(error) => return failure = Some(error),
                },
            };
            let distance = if has_knn { ordered_bits(distance(0)) } else { 0 };
            batch.offer(Position { rank, distance, tie: found.doc ^ tie_mask }, &found, budget);
        })?;
        failure.map_or(Ok(()), Err)?;
        self.top.absorb(batch, index)?;
        Ok(progress)
    }

    /// Appends a row to the result, unless it precedes the offset of LIMIT, is a duplicate, or its key no longer
    /// exists.
    fn add_row(
        &mut self,
        mut row: Row,
        distances: &[f64],
        index: &Index,
        scope: Scope<'_>,
        budget: &mut Budget,
    ) -> Result<(), CommandError> {
        budget.spend(row.size() / 4);
        if self.seen_keys.as_mut().is_some_and(|keys| !keys.insert(row.key.clone())) {
            self.partial.total -= 1;
            return Ok(());
        }
        if self.skip_count > 0 {
            self.skip_count -= 1;
            return Ok(());
        }
        if self.request.with_payloads {
            self.buffer.push(b"", index.payload(&row.key));
        }
        if let Some(layout) = &Rc::clone(&self.request).layout {
            let entry = read(&row.key, scope);
            let entry = if index.contains(&row.key) { entry } else { None };
            let Some(entry) = entry else {
                self.buffer = Content::default();
                self.partial.total -= 1;
                return Ok(());
            };
            row.content = self.content(layout, distances, index, entry, scope.now_ms, budget)?;
            budget.spend(2 * LOOKUP_NS + row.content.size());
        } else if self.request.with_payloads {
            row.content = self.buffer.take();
            budget.spend(LOOKUP_NS + row.content.size());
        }
        self.partial_bytes += row.size();
        self.partial.rows.push(row);
        check_bytes(self.partial_bytes)
    }

    fn content(
        &mut self,
        layout: &Layout,
        distances: &[f64],
        index: &Index,
        entry: EntryRef<'_>,
        now_ms: i64,
        budget: &mut Budget,
    ) -> Result<Content, CommandError> {
        let mut bytes = self.partial_bytes;
        let words = (!layout.marked.is_empty()).then(|| self.matcher.words(index, entry.key(), now_ms, budget));
        let words = words.transpose()?;
        let mut marked_bytes = 0;
        let mut push = |name: &[u8], value: Option<&[u8]>| {
            let marked = match (&words, layout.marked.get(name), value) {
                (Some(words), Some(&field), Some(text)) => {
                    marked_bytes += text.len();
                    Some(self.request.markup.apply(index.schema().language, field, text, words)?)
                }
                _ => None,
            };
            let value = marked.as_deref().or(value);
            bytes += name.len() + value.map_or(0, <[u8]>::len);
            check_bytes(bytes).map(|()| self.buffer.push(name, value))
        };
        for (name, column) in &layout.columns {
            budget.spend(FIELD_NS);
            match column {
                Column::Distance(alias) => match distance(&self.distance_positions, distances, *alias) {
                    distance if distance.is_nan() => {}
                    distance => push(name, Some(format_number(distance).as_bytes()))?,
                },
                Column::Field(projection) => {
                    if let Some(value) = projection.value(entry, now_ms, budget)? {
                        push(name, value.into_text().as_deref())?;
                    }
                }
            }
        }
        if layout.has_all_fields {
            let schema = index.schema();
            let is_hidden = |name: &[u8]| {
                schema.key_type == KeyType::Hash && (schema.score_field.as_deref() == Some(name) || schema.hides(name))
            };
            visit_fields(entry, now_ms, self.request.options.dialect, |name, value| {
                let is_shown = !is_hidden(name) && layout.columns.iter().all(|(column, _)| column != name);
                if is_shown { push(name, Some(value)) } else { Ok(()) }
            })?;
        }
        budget.spend(MARKUP_BYTE_NS * marked_bytes);
        Ok(self.buffer.take())
    }
}

/// The distance whose alias has the index `alias` in `Query::distance_aliases`; NaN if it does not apply.
#[inline]
fn distance(positions: &[Option<usize>], distances: &[f64], alias: usize) -> f64 {
    positions[alias].map_or(f64::NAN, |position| distances[position])
}

fn load_sort_value(
    projection: &Projection,
    key: &[u8],
    scope: Scope<'_>,
    budget: &mut Budget,
) -> Result<Option<Loaded>, CommandError> {
    let value = read(key, scope).map_or(Ok(None), |entry| projection.value(entry, scope.now_ms, budget))?;
    budget.spend(LOOKUP_NS + FIELD_NS + if let Some(Loaded::Text(text)) = &value { text.len() } else { 0 });
    Ok(value)
}

/// The entry of a key, unless it has expired or `scope` no longer allows it.
fn read<'a>(key: &[u8], scope: Scope<'a>) -> Option<EntryRef<'a>> {
    let entry =
        (scope.read)(key).filter(|entry| entry.expire_at().is_none_or(|expire_at| expire_at >= scope.now_ms))?;
    scope.allows.is_none_or(|allows| allows(key)).then_some(entry)
}
