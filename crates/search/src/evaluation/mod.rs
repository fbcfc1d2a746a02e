//! One interface for all commands that read an index, so that the scheduler and the cluster treat them alike. A `Plan`
//! is a parsed request. On each shard, a `Collector` computes a `ShardResult`, and a `Merger` combines these.
//!
//! Deliberately absent: scheduling, and connections to other shards. Called by `service::search`.

mod collector;
mod merger;
mod wire;

use std::borrow::Cow;
use std::rc::Rc;

use serde::{Deserialize, Serialize};

use super::aggregate::{self, CursorOptions, hybrid};
use super::arguments::{is_keyword, lookup, take_keyword, take_value};
use super::catalog::Catalog;
use super::index::{spelling, tag_values};
use super::plan::Kind;
use super::results;
use super::schema::{FieldId, Schema, Summary};
use crate::resp::CommandError;

pub use collector::Collector;
pub use merger::Merger;

const SEARCH: &str = "ft.search";
const AGGREGATE: &str = "ft.aggregate";
const HYBRID: &str = "ft.hybrid";
const PROFILE: &str = "ft.profile";
const SPELLCHECK: &str = "ft.spellcheck";
/// The argument of FT.INFO between nodes. A shard of release 0.9.0 sends `Outcome::Info` only if it is present.
const ALL_CURSORS: &[u8] = b"ALLCURSORS";

/// A parsed request.
#[derive(Clone)]
pub struct Plan {
    request: Request,
    is_profiled: bool,
}

#[derive(Clone)]
enum Request {
    Search(Rc<results::Request>),
    Aggregate(Rc<aggregate::Request>),
    Hybrid(Rc<hybrid::Request>),
    TagValues(FieldId),
    Spelling(Rc<spelling::Request>),
    Info,
}

/// The result of one shard.
pub struct ShardResult {
    outcome: Outcome,
    profile: Option<Profile>,
}

enum Outcome {
    Search(results::Partial),
    Aggregate(aggregate::Partial),
    /// The rows of the text query, and those of the vector query.
    Hybrid([aggregate::Partial; 2]),
    TagValues(tag_values::Partial),
    Spelling(spelling::Partial),
    Info {
        summary: Summary,
        /// The number of the shard's open cursors on all indexes. The summary counts only those on its own index.
        all_cursors: u64,
    },
}

/// What FT.PROFILE measures on a shard. It travels between nodes, so no field may be added.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
struct Profile {
    busy_us: u64,
    steps: u64,
    matches: u64,
}

/// Does its `Kind` identify the command with this name? Otherwise, a shard needs the name too.
pub fn is_named_by_kind(command: &str) -> bool {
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
    /// Parses the arguments after the index name. `kind` applies if the command `is_named_by_kind`.
    pub fn parse(
        command: &str,
        kind: Kind,
        catalog: &Catalog,
        schema: &Schema,
        mut args: &[&[u8]],
    ) -> Result<Plan, CommandError> {
        let request = match (command, kind) {
            (PROFILE, _) => return Plan::parse_profiled(catalog, schema, args),
            (HYBRID, _) => Request::Hybrid(hybrid::Request::parse(schema, args)?.into()),
            (SPELLCHECK, _) => Request::Spelling(spelling::Request::parse(catalog, schema, args)?.into()),
            (_, Kind::Search) => Request::Search(results::Request::parse(schema, args)?.into()),
            (_, Kind::Aggregate) => Request::Aggregate(aggregate::Request::parse(schema, args)?.into()),
            (_, Kind::Info) => Request::Info,
            (_, Kind::TagValues) => {
                let field = take_value(&mut args, "the field")?;
                Request::TagValues(tag_values::parse_field(schema, field)?)
            }
        };
        Ok(Plan { request, is_profiled: false })
    }

    /// Parses the arguments of FT.PROFILE, which contain another request.
    fn parse_profiled(catalog: &Catalog, schema: &Schema, mut args: &[&[u8]]) -> Result<Plan, CommandError> {
        let commands = [("SEARCH", SEARCH), ("AGGREGATE", AGGREGATE), ("HYBRID", HYBRID)];
        let keyword = take_value(&mut args, "FT.PROFILE")?;
        let Some(command) = lookup(&commands, keyword) else {
            return Err(CommandError::coded("No `SEARCH`, `AGGREGATE` or `HYBRID` provided"));
        };
        take_keyword(&mut args, "LIMITED");
        if !take_keyword(&mut args, "QUERY") {
            return Err(CommandError::coded("The QUERY keyword is expected"));
        }
        let kind = if command == SEARCH { Kind::Search } else { Kind::Aggregate };
        let plan = Plan::parse(command, kind, catalog, schema, args)?;
        if plan.cursor().is_some() {
            return Err(CommandError::coded("FT.PROFILE does not support cursor"));
        }
        Ok(Plan { is_profiled: true, ..plan })
    }

    /// The argument of TIMEOUT.
    pub fn timeout_ms(&self) -> Option<u64> {
        match &self.request {
            Request::Search(request) => request.timeout_ms(),
            Request::Aggregate(request) => request.timeout_ms(),
            Request::Hybrid(request) => request.timeout_ms(),
            Request::Spelling(request) => request.timeout_ms,
            Request::TagValues(_) | Request::Info => None,
        }
    }

    /// The options of WITHCURSOR.
    pub fn cursor(&self) -> Option<CursorOptions> {
        if let Request::Aggregate(request) = &self.request { request.cursor() } else { None }
    }

    pub fn is_info(&self) -> bool {
        matches!(self.request, Request::Info)
    }
}

impl ShardResult {
    /// A shard's result of FT.INFO.
    pub fn info(summary: Summary, all_cursors: u64) -> ShardResult {
        ShardResult { outcome: Outcome::Info { summary, all_cursors }, profile: None }
    }
}

fn unexpected_result() -> CommandError {
    CommandError::err("A shard has sent the result of another command")
}
