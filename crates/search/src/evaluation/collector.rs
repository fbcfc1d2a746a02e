//! Computes the result of one shard, in bounded steps.

use super::{Outcome, Plan, Profile, Request, ShardResult};
use crate::aggregate::{self, hybrid};
use crate::index::{Index, spelling, tag_values};
use crate::resp::CommandError;
use crate::{Budget, Scope, Shards, results};

/// A running query on one shard.
pub struct Collector {
    work: Work,
    profile: Option<Profile>,
}

enum Work {
    Search(Box<results::Collector>),
    Aggregate(Box<aggregate::Collector>),
    Hybrid(Box<hybrid::Collector>),
    TagValues(tag_values::Collector),
    Spelling(Box<spelling::Collector>),
}

impl Plan {
    /// Creates the per-shard collector. None for FT.INFO, which reads no documents.
    pub fn collector(&self, index: &Index, shards: Shards) -> Result<Option<Collector>, CommandError> {
        let work = match self.request.clone() {
            Request::Search(request) => Work::Search(results::Collector::new(request, index, shards)?.into()),
            Request::Aggregate(request) => Work::Aggregate(aggregate::Collector::new(request, index, shards)?.into()),
            Request::Hybrid(request) => Work::Hybrid(hybrid::Collector::new(request, index)?.into()),
            Request::TagValues(field) => Work::TagValues(tag_values::Collector::new(field)),
            Request::Spelling(request) => Work::Spelling(spelling::Collector::new(request).into()),
            Request::Info => return Ok(None),
        };
        let profile = self.is_profiled.then(Profile::default);
        Ok(Some(Collector { work, profile }))
    }
}

impl Collector {
    /// Continues the query on this shard for about `budget`. Returns the result once it is complete. Only FT.PROFILE
    /// reads `clock_us`.
    pub fn step(
        &mut self,
        index: &Index,
        scope: Scope<'_>,
        clock_us: &dyn Fn() -> u64,
        budget: &mut Budget,
    ) -> Result<Option<ShardResult>, CommandError> {
        let start_us = if self.profile.is_some() { clock_us() } else { 0 };
        let outcome = match &mut self.work {
            Work::Search(collector) => collector.step(index, scope, budget)?.map(Outcome::Search),
            Work::Aggregate(collector) => collector.step(index, scope, budget)?.map(Outcome::Aggregate),
            Work::Hybrid(collector) => collector.step(index, scope, budget)?.map(Outcome::Hybrid),
            Work::TagValues(collector) => collector.step(index, scope, budget)?.map(Outcome::TagValues),
            Work::Spelling(collector) => collector.step(index, budget)?.map(Outcome::Spelling),
        };
        if let Some(profile) = &mut self.profile {
            profile.busy_us += clock_us() - start_us;
            profile.steps += 1;
            profile.matches = match &outcome {
                Some(Outcome::Search(partial)) => partial.total,
                Some(Outcome::Aggregate(partial)) => partial.seen,
                Some(Outcome::Hybrid([text, vector])) => text.seen + vector.seen,
                _ => 0,
            };
        }
        Ok(outcome.map(|outcome| ShardResult { outcome, profile: self.profile }))
    }
}
