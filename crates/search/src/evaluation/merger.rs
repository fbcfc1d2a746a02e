//! Combines the results of all shards and writes the reply, in bounded steps.

use std::sync::Arc;

use super::{Outcome, Plan, Profile, Request, ShardResult, unexpected_result};
use crate::aggregate::{self, hybrid};
use crate::base::number::format_f64;
use crate::index::{spelling, tag_values};
use crate::resp::{CommandError, Reply};
use crate::schema::{Definition, Schema, Summary, info};
use crate::{Budget, Progress, results};

/// A query whose shards have all answered.
pub struct Merger {
    work: Work,
    /// The profiles of the shards; empty without FT.PROFILE.
    profiles: Vec<Profile>,
    has_begun_reply: bool,
}

enum Work {
    Search(Box<results::Merger>),
    Aggregate(Box<aggregate::Merger>),
    Hybrid(Box<hybrid::Merger>),
    TagValues(tag_values::Merger),
    Spelling(Box<spelling::Merger>),
    Info { schema: Arc<Schema>, summary: Box<Summary>, all_cursors: u64 },
}

/// The outcomes of the shards, by type. Only the fields that belong to the request are filled.
#[derive(Default)]
struct Outcomes {
    searches: Vec<results::Partial>,
    aggregates: Vec<aggregate::Partial>,
    hybrids: Vec<[aggregate::Partial; 2]>,
    tag_values: Vec<tag_values::Partial>,
    spellings: Vec<spelling::Partial>,
    summary: Option<Summary>,
    all_cursors: u64,
}

impl Plan {
    /// # Errors
    /// If a shard's result does not fit the request.
    pub fn merger(&self, definition: &Definition, shards: Vec<ShardResult>) -> Result<Merger, CommandError> {
        let mut outcomes = Outcomes::default();
        let mut profiles = Vec::new();
        for shard in shards {
            outcomes.add(&self.request, shard.outcome)?;
            if self.is_profiled {
                profiles.extend(shard.profile);
            }
        }
        let work = match self.request.clone() {
            Request::Search(request) => Work::Search(results::Merger::new(request, outcomes.searches)?.into()),
            Request::Aggregate(request) => {
                Work::Aggregate(aggregate::Merger::new(request, outcomes.aggregates)?.into())
            }
            Request::Hybrid(request) => Work::Hybrid(hybrid::Merger::new(request, outcomes.hybrids)?.into()),
            Request::TagValues(_) => Work::TagValues(tag_values::Merger::new(outcomes.tag_values)),
            Request::Spelling(request) => Work::Spelling(spelling::Merger::new(request, outcomes.spellings).into()),
            Request::Info => outcomes.into_info(definition),
        };
        Ok(Merger { work, profiles, has_begun_reply: false })
    }
}

impl Outcomes {
    fn add(&mut self, request: &Request, outcome: Outcome) -> Result<(), CommandError> {
        match (request, outcome) {
            (Request::Search(_), Outcome::Search(partial)) => self.searches.push(partial),
            (Request::Aggregate(_), Outcome::Aggregate(partial)) => self.aggregates.push(partial),
            (Request::Hybrid(_), Outcome::Hybrid(partial)) => self.hybrids.push(partial),
            (Request::TagValues(_), Outcome::TagValues(partial)) => self.tag_values.push(partial),
            (Request::Spelling(_), Outcome::Spelling(partial)) => self.spellings.push(partial),
            (Request::Info, Outcome::Info { summary, all_cursors }) => self.add_summary(all_cursors, summary),
            _ => return Err(unexpected_result()),
        }
        Ok(())
    }

    fn add_summary(&mut self, all_cursors: u64, summary: Summary) {
        self.all_cursors = self.all_cursors.saturating_add(all_cursors);
        match &mut self.summary {
            Some(total) => total.merge(summary),
            None => self.summary = Some(summary),
        }
    }

    fn into_info(self, definition: &Definition) -> Work {
        let summary = Box::new(self.summary.unwrap_or_default());
        Work::Info { schema: definition.schema.clone(), summary, all_cursors: self.all_cursors }
    }
}

impl Merger {
    /// Continues merging for about `budget`.
    pub fn step(&mut self, budget: &mut Budget) -> Result<Progress, CommandError> {
        match &mut self.work {
            Work::Search(merger) => merger.step(budget),
            Work::Aggregate(merger) => merger.step(budget),
            Work::Hybrid(merger) => merger.step(budget),
            Work::TagValues(merger) => Ok(merger.step(budget)),
            Work::Spelling(merger) => merger.step(budget),
            Work::Info { .. } => Ok(Progress::Done),
        }
    }

    /// The rows of FT.AGGREGATE, for a cursor.
    pub fn into_rows(self) -> Option<Box<aggregate::Merger>> {
        if let Work::Aggregate(rows) = self.work { Some(rows) } else { None }
    }

    /// Writes the next part of the reply, after `step` is done. `elapsed_us` measures the time since the command began.
    pub fn write(&mut self, reply: &mut Reply<'_>, elapsed_us: &dyn Fn() -> u64, budget: &mut Budget) -> Progress {
        let is_profiled = !self.profiles.is_empty();
        if is_profiled && !self.has_begun_reply {
            if reply.is_resp3() {
                reply.map(2);
                reply.simple("Results");
            } else {
                reply.array(2);
            }
        }
        self.has_begun_reply = true;
        let progress = match &mut self.work {
            Work::Search(merger) => merger.write(reply, budget),
            Work::Aggregate(merger) => merger.write(reply, budget),
            Work::Hybrid(merger) => merger.write(reply, milliseconds(elapsed_us()), budget),
            Work::TagValues(merger) => merger.write(reply, budget),
            Work::Spelling(merger) => merger.write(reply, budget),
            Work::Info { schema, summary, all_cursors } => {
                info::write(schema, summary, *all_cursors, reply);
                Progress::Done
            }
        };
        if is_profiled && progress == Progress::Done {
            write_profiles(reply, &self.profiles, elapsed_us());
        }
        progress
    }
}

/// Writes the part of FT.PROFILE's reply that follows the results.
fn write_profiles(reply: &mut Reply<'_>, profiles: &[Profile], elapsed_us: u64) {
    if reply.is_resp3() {
        reply.simple("Profile");
    }
    reply.map(2);
    reply.simple("Shards");
    reply.array(profiles.len());
    for profile in profiles {
        reply.map(3);
        reply.simple("Total profile time");
        reply.double_text(format_f64(milliseconds(profile.busy_us)).as_bytes());
        reply.simple("Steps");
        reply.int(profile.steps as i64);
        reply.simple("Matches");
        reply.int(profile.matches as i64);
    }
    reply.simple("Coordinator");
    reply.map(1);
    reply.simple("Total Coordinator time");
    reply.double_text(format_f64(milliseconds(elapsed_us)).as_bytes());
}

fn milliseconds(us: u64) -> f64 {
    us as f64 / 1000.0
}
