//! Extends `plan`, whose released enums cannot grow, with FT.HYBRID, FT.SPELLCHECK, FT.PROFILE and the parts of FT.INFO
//! that `Summary` lacks. Their results travel between nodes as a `Parcel` inside a released `Partial`.

use std::borrow::Cow;
use std::rc::Rc;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::aggregate::{self, CursorOptions, hybrid};
use super::arguments::{is_keyword, lookup, take_keyword, take_value};
use super::catalog::Catalog;
use super::index::{Index, spelling};
use super::plan::{self, Kind, Partial};
use super::schema::extension::Extension;
use super::schema::info::{self, Summary};
use super::schema::{Definition, Schema};
use super::{Budget, Progress, Scope, Shards};
use crate::base::number::format_f64;
use crate::resp::{CommandError, Reply};

const HYBRID: &str = "ft.hybrid";
const PROFILE: &str = "ft.profile";
const SPELLCHECK: &str = "ft.spellcheck";
/// Asks a shard for `Outcome::Info`. A shard of an older release ignores it, and sends only its `Summary`.
const ALL_CURSORS: &[u8] = b"ALLCURSORS";

/// A parsed request.
#[derive(Clone)]
pub struct Plan {
    request: Request,
    is_profiled: bool,
}

#[derive(Clone)]
enum Request {
    Released(plan::Plan),
    Info(Arc<Extension>),
    Hybrid(Rc<hybrid::Request>),
    Spelling(Rc<spelling::Request>),
}

/// Computes the result of one shard.
pub struct Collector {
    work: Collecting,
    profile: Option<Profile>,
}

enum Collecting {
    Released(plan::Collector),
    Hybrid(Box<hybrid::Collector>),
    Spelling(Box<spelling::Collector>),
}

/// Combines the results of all shards and writes the reply.
pub struct Merger {
    work: Merging,
    /// The profiles of the shards; empty without FT.PROFILE.
    profiles: Vec<Profile>,
    has_begun_reply: bool,
}

enum Merging {
    Released(plan::Merger),
    Info(Arc<Schema>, Arc<Extension>, Box<Summary>, u64),
    Hybrid(Box<hybrid::Merger>),
    Spelling(Box<spelling::Merger>),
}

/// The result of one shard. New variants must be appended, and no field may be added.
#[derive(Serialize, Deserialize)]
struct Parcel(Outcome, Option<Profile>);

#[derive(Serialize, Deserialize)]
enum Outcome {
    Released(Partial),
    /// With the number of open cursors on all indexes.
    Info(Summary, u64),
    Hybrid([aggregate::Partial; 2]),
    Spelling(spelling::Partial),
}

/// What FT.PROFILE measures on a shard.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
struct Profile {
    busy_us: u64,
    steps: u64,
    matches: u64,
}

/// Can a shard of release 0.3.0 run the command with this name?
pub fn is_released(command: &str) -> bool {
    ![HYBRID, PROFILE, SPELLCHECK].contains(&command)
}

/// Adds to a client's arguments, which start at the index name, what every shard must know: the default dialect, which
/// precedes any other, or the request for all cursors.
pub fn with_defaults<'a, 'b>(command: &str, args: &'a [&'b [u8]], dialect: u8) -> Cow<'a, [&'b [u8]]> {
    let position = match command {
        "ft.info" => return [args, &[ALL_CURSORS]].concat().into(),
        _ if dialect == 1 => None,
        "ft.tagvals" | HYBRID => None,
        PROFILE if args.get(1).is_some_and(|word| is_keyword(word, "HYBRID")) => None,
        PROFILE => args.iter().skip(2).position(|word| is_keyword(word, "QUERY")).map(|position| position + 4),
        _ => Some(2),
    };
    match (position.and_then(|position| args.split_at_checked(position)), b"01234".chunks(1).nth(dialect.into())) {
        (Some((head, options)), Some(digit)) => [head, &[b"DIALECT", digit], options].concat().into(),
        _ => args.into(),
    }
}

impl Plan {
    /// Parses the arguments after the index name. `kind` applies if the command `is_released`.
    pub fn parse(
        command: &str,
        kind: Kind,
        catalog: &Catalog,
        schema: &Schema,
        mut args: &[&[u8]],
    ) -> Result<Plan, CommandError> {
        let request = match command {
            HYBRID => Request::Hybrid(hybrid::Request::parse(schema, args)?.into()),
            SPELLCHECK => Request::Spelling(spelling::Request::parse(catalog, schema, args)?.into()),
            PROFILE => {
                let profiled =
                    [("SEARCH", ("", Kind::Search)), ("AGGREGATE", ("", Kind::Aggregate)), ("HYBRID", (HYBRID, kind))];
                let (command, kind) = lookup(&profiled, take_value(&mut args, "FT.PROFILE")?)
                    .ok_or(CommandError::coded("No `SEARCH`, `AGGREGATE` or `HYBRID` provided"))?;
                take_keyword(&mut args, "LIMITED");
                if !take_keyword(&mut args, "QUERY") {
                    return Err(CommandError::coded("The QUERY keyword is expected"));
                }
                let plan = Plan::parse(command, kind, catalog, schema, args)?;
                if plan.cursor().is_some() {
                    return Err(CommandError::coded("FT.PROFILE does not support cursor"));
                }
                return Ok(Plan { is_profiled: true, ..plan });
            }
            _ if kind == Kind::Info && args == [ALL_CURSORS] => Request::Info(catalog.extension(&schema.name).clone()),
            _ => Request::Released(plan::Plan::parse(kind, schema, args)?),
        };
        Ok(Plan { request, is_profiled: false })
    }

    /// The argument of TIMEOUT.
    pub fn timeout_ms(&self) -> Option<u64> {
        match &self.request {
            Request::Released(plan) => plan.timeout_ms(),
            Request::Info(_) => None,
            Request::Hybrid(request) => request.timeout_ms(),
            Request::Spelling(request) => request.timeout_ms,
        }
    }

    /// The options of WITHCURSOR.
    pub fn cursor(&self) -> Option<CursorOptions> {
        if let Request::Released(plan) = &self.request { plan.cursor() } else { None }
    }

    pub fn is_info(&self) -> bool {
        matches!(self.request, Request::Info(_) | Request::Released(plan::Plan::Info))
    }

    /// A shard's result of FT.INFO.
    pub fn info(&self, summary: Summary, all_cursors: u64) -> Partial {
        match self.request {
            Request::Info(_) => Parcel(Outcome::Info(summary, all_cursors), None).pack(),
            _ => Partial::Info(summary),
        }
    }

    /// Creates the per-shard collector. None for FT.INFO, which reads no documents.
    pub fn collector(&self, index: &Index, shards: Shards) -> Result<Option<Collector>, CommandError> {
        let work = match &self.request {
            Request::Released(plan) => plan.collector(index, shards)?.map(Collecting::Released),
            Request::Info(_) => None,
            Request::Hybrid(request) => {
                Some(Collecting::Hybrid(hybrid::Collector::new(request.clone(), index)?.into()))
            }
            Request::Spelling(request) => Some(Collecting::Spelling(spelling::Collector::new(request.clone()).into())),
        };
        Ok(work.map(|work| Collector { work, profile: self.is_profiled.then(Profile::default) }))
    }

    /// # Errors
    /// If a partial result does not fit the request.
    pub fn merger(&self, definition: &Definition, partials: Vec<Partial>) -> Result<Merger, CommandError> {
        let unexpected = || CommandError::err("A shard has sent the result of another command");
        let (mut released, mut hybrids, mut spellings, mut profiles) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
        let (mut summary, mut all_cursors) = (None::<Summary>, 0_u64);
        for partial in partials {
            let Parcel(outcome, profile) = match (&self.request, partial) {
                (Request::Released(_), partial) if !self.is_profiled => Parcel(Outcome::Released(partial), None),
                (_, Partial::Info(summary)) => Parcel(Outcome::Info(summary.clone(), summary.cursors), None),
                (_, Partial::Aggregate(carrier)) => {
                    postcard::from_bytes(carrier.carried()).map_err(|_| unexpected())?
                }
                _ => return Err(unexpected()),
            };
            profiles.extend(profile.filter(|_| self.is_profiled));
            match (&self.request, outcome) {
                (Request::Released(_), Outcome::Released(partial)) => released.push(partial),
                (Request::Hybrid(_), Outcome::Hybrid(partial)) => hybrids.push(partial),
                (Request::Spelling(_), Outcome::Spelling(partial)) => spellings.push(partial),
                (Request::Info(_), Outcome::Info(shard, cursors)) => {
                    all_cursors = all_cursors.saturating_add(cursors);
                    match &mut summary {
                        Some(summary) => summary.merge(shard),
                        None => summary = Some(shard),
                    }
                }
                _ => return Err(unexpected()),
            }
        }
        let work = match self.request.clone() {
            Request::Released(plan) => Merging::Released(plan.merger(definition, released)?),
            Request::Info(extension) => {
                Merging::Info(definition.schema.clone(), extension, summary.unwrap_or_default().into(), all_cursors)
            }
            Request::Hybrid(request) => Merging::Hybrid(hybrid::Merger::new(request, hybrids)?.into()),
            Request::Spelling(request) => Merging::Spelling(spelling::Merger::new(request, spellings).into()),
        };
        Ok(Merger { work, profiles, has_begun_reply: false })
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
    ) -> Result<Option<Partial>, CommandError> {
        let start_us = self.profile.map_or(0, |_| clock_us());
        let outcome = match &mut self.work {
            Collecting::Released(collector) => collector.step(index, scope, budget)?.map(Outcome::Released),
            Collecting::Hybrid(collector) => collector.step(index, scope, budget)?.map(Outcome::Hybrid),
            Collecting::Spelling(collector) => collector.step(index, budget)?.map(Outcome::Spelling),
        };
        if let Some(profile) = &mut self.profile {
            let matches = match &outcome {
                Some(Outcome::Released(Partial::Search(partial))) => partial.total,
                Some(Outcome::Released(Partial::Aggregate(partial))) => partial.seen,
                Some(Outcome::Hybrid([text, vector])) => text.seen + vector.seen,
                _ => 0,
            };
            *profile =
                Profile { busy_us: profile.busy_us + (clock_us() - start_us), steps: profile.steps + 1, matches };
        }
        Ok(outcome.map(|outcome| Parcel(outcome, self.profile).pack()))
    }
}

impl Parcel {
    fn pack(self) -> Partial {
        match self {
            Parcel(Outcome::Released(partial), None) => partial,
            parcel => Partial::Aggregate(aggregate::Partial::carrying(
                postcard::to_stdvec(&parcel).expect("a parcel has only sequences of known length"),
            )),
        }
    }
}

impl Merger {
    /// Continues merging for about `budget`.
    pub fn step(&mut self, budget: &mut Budget) -> Result<Progress, CommandError> {
        match &mut self.work {
            Merging::Released(merger) => merger.step(budget),
            Merging::Info(..) => Ok(Progress::Done),
            Merging::Hybrid(merger) => merger.step(budget),
            Merging::Spelling(merger) => merger.step(budget),
        }
    }

    /// The rows of FT.AGGREGATE, for a cursor.
    pub fn into_rows(self) -> Option<Box<aggregate::Merger>> {
        if let Merging::Released(plan::Merger::Aggregate(rows)) = self.work { Some(rows) } else { None }
    }

    /// Writes the next part of the reply, after `step` is done. `elapsed_us` measures the time since the command began.
    pub fn write(&mut self, reply: &mut Reply<'_>, elapsed_us: &dyn Fn() -> u64, budget: &mut Budget) -> Progress {
        let (is_profiled, milliseconds) = (!self.profiles.is_empty(), |us: u64| us as f64 / 1000.0);
        if is_profiled && !std::mem::replace(&mut self.has_begun_reply, true) {
            if reply.is_resp3() {
                reply.map(2);
                reply.simple("Results");
            } else {
                reply.array(2);
            }
        }
        let progress = match &mut self.work {
            Merging::Released(merger) => merger.write(reply, budget),
            Merging::Hybrid(merger) => merger.write(reply, milliseconds(elapsed_us()), budget),
            Merging::Spelling(merger) => merger.write(reply, budget),
            Merging::Info(schema, extension, summary, all_cursors) => {
                info::write_extended(schema, extension, summary, *all_cursors, reply);
                Progress::Done
            }
        };
        if !is_profiled || progress == Progress::More {
            return progress;
        }
        if reply.is_resp3() {
            reply.simple("Profile");
        }
        reply.map(2);
        reply.simple("Shards");
        reply.array(self.profiles.len());
        for profile in &self.profiles {
            reply.map(3);
            reply.simple("Total profile time");
            reply.double_text(format_f64(milliseconds(profile.busy_us)).as_bytes());
            for (name, count) in [("Steps", profile.steps), ("Matches", profile.matches)] {
                reply.simple(name);
                reply.int(count as i64);
            }
        }
        reply.simple("Coordinator");
        reply.map(1);
        reply.simple("Total Coordinator time");
        reply.double_text(format_f64(milliseconds(elapsed_us())).as_bytes());
        Progress::Done
    }
}
