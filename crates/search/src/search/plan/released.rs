//! Items that exist only for programs written against earlier releases. The server uses the types of the same names in
//! `evaluation`, which cover every command.

use std::rc::Rc;

use super::{Kind, Partial};
use crate::resp::{CommandError, Reply};
use crate::search::arguments::take_value;
use crate::search::index::{Index, tag_values};
use crate::search::schema::info::{self, Summary};
use crate::search::schema::{Definition, FieldId, Schema};
use crate::search::{Budget, Progress, Scope, Shards, aggregate, results};

/// A parsed request.
#[derive(Clone)]
pub enum Plan {
    Search(Rc<results::Request>),
    Aggregate(Rc<aggregate::Request>),
    Info,
    TagValues(FieldId),
}

/// Computes the result of one shard.
pub enum Collector {
    Search(Box<results::Collector>),
    Aggregate(Box<aggregate::Collector>),
    TagValues(tag_values::Collector),
}

/// Combines the results of all shards and writes the reply.
pub enum Merger {
    Search(Box<results::Merger>),
    Aggregate(Box<aggregate::Merger>),
    Info(Definition, Box<Summary>),
    TagValues(tag_values::Merger),
}

impl Plan {
    /// Parses the arguments after the index name.
    ///
    /// # Errors
    /// The command's error.
    pub fn parse(kind: Kind, schema: &Schema, args: &[&[u8]]) -> Result<Plan, CommandError> {
        Ok(match kind {
            Kind::Search => Plan::Search(Rc::new(results::Request::parse(schema, args)?)),
            Kind::Aggregate => Plan::Aggregate(Rc::new(aggregate::Request::parse(schema, args)?)),
            Kind::Info => Plan::Info,
            Kind::TagValues => {
                Plan::TagValues(tag_values::parse_field(schema, take_value(&mut { args }, "the field")?)?)
            }
        })
    }

    /// The argument of TIMEOUT.
    pub fn timeout_ms(&self) -> Option<u64> {
        match self {
            Plan::Search(request) => request.timeout_ms(),
            Plan::Aggregate(request) => request.timeout_ms(),
            Plan::Info | Plan::TagValues(_) => None,
        }
    }

    /// The options of WITHCURSOR.
    pub fn cursor(&self) -> Option<aggregate::CursorOptions> {
        if let Plan::Aggregate(request) = self { request.cursor() } else { None }
    }

    /// Creates the per-shard collector. None for FT.INFO, which reads no documents.
    ///
    /// # Errors
    /// If the query exceeds a limit on this index.
    pub fn collector(&self, index: &Index, shards: Shards) -> Result<Option<Collector>, CommandError> {
        Ok(match self.clone() {
            Plan::Search(request) => {
                Some(Collector::Search(Box::new(results::Collector::new(request, index, shards)?)))
            }
            Plan::Aggregate(request) => {
                Some(Collector::Aggregate(Box::new(aggregate::Collector::new(request, index, shards)?)))
            }
            Plan::Info => None,
            Plan::TagValues(field) => Some(Collector::TagValues(tag_values::Collector::new(field))),
        })
    }

    /// # Errors
    /// If a partial result does not fit the request.
    pub fn merger(&self, definition: &Definition, partials: Vec<Partial>) -> Result<Merger, CommandError> {
        let mut searches = Vec::new();
        let mut aggregates = Vec::new();
        let mut tags = Vec::new();
        let mut summary = None::<Summary>;
        for partial in partials {
            match (self, partial) {
                (Plan::Search(_), Partial::Search(partial)) => searches.push(partial),
                (Plan::Aggregate(_), Partial::Aggregate(partial)) => aggregates.push(partial),
                (Plan::TagValues(_), Partial::TagValues(partial)) => tags.push(partial),
                (Plan::Info, Partial::Info(shard)) => match &mut summary {
                    Some(summary) => summary.merge(shard),
                    None => summary = Some(shard),
                },
                _ => return Err(CommandError::err("A shard has sent the result of another command")),
            }
        }
        Ok(match self.clone() {
            Plan::Search(request) => Merger::Search(Box::new(results::Merger::new(request, searches)?)),
            Plan::Aggregate(request) => Merger::Aggregate(Box::new(aggregate::Merger::new(request, aggregates)?)),
            Plan::Info => Merger::Info(definition.clone(), Box::new(summary.unwrap_or_default())),
            Plan::TagValues(_) => Merger::TagValues(tag_values::Merger::new(tags)),
        })
    }
}

impl Collector {
    /// Continues the query on this shard for about `budget`. Returns the result once it is complete.
    ///
    /// # Errors If the result exceeds a limit, or an expression fails.
    pub fn step(
        &mut self,
        index: &Index,
        scope: Scope<'_>,
        budget: &mut Budget,
    ) -> Result<Option<Partial>, CommandError> {
        Ok(match self {
            Collector::Search(collector) => collector.step(index, scope, budget)?.map(Partial::Search),
            Collector::Aggregate(collector) => collector.step(index, scope, budget)?.map(Partial::Aggregate),
            Collector::TagValues(collector) => collector.step(index, scope, budget)?.map(Partial::TagValues),
        })
    }
}

impl Merger {
    /// Continues merging for about `budget`.
    ///
    /// # Errors
    /// If the result exceeds a limit, or an expression fails.
    pub fn step(&mut self, budget: &mut Budget) -> Result<Progress, CommandError> {
        match self {
            Merger::Search(merger) => merger.step(budget),
            Merger::Aggregate(merger) => merger.step(budget),
            Merger::TagValues(merger) => Ok(merger.step(budget)),
            Merger::Info(..) => Ok(Progress::Done),
        }
    }

    /// Writes the next part of the reply, after `step` is done.
    pub fn write(&mut self, reply: &mut Reply<'_>, budget: &mut Budget) -> Progress {
        match self {
            Merger::Search(merger) => merger.write(reply, budget),
            Merger::Aggregate(merger) => merger.write(reply, budget),
            Merger::TagValues(merger) => merger.write(reply, budget),
            Merger::Info(definition, summary) => {
                info::write(definition, summary, reply);
                Progress::Done
            }
        }
    }
}
