//! The commands that read an index, on the node that received them from the client.

use std::sync::Arc;

use crate::acl::Acl;
use crate::base::MonoTime;
use crate::cluster::NodeId;
use crate::keyspace::Keyspace;
use crate::resp::{CommandError, Reply};
use crate::search::catalog::{Catalog, Stamp};
use crate::search::evaluation::{Merger, Plan, ShardResult};
use crate::search::schema::Definition;
use crate::search::{Budget, Kind, Progress, Shards, evaluation};
use crate::service::task::SearchContext;
use crate::service::task::attempts::Attempts;
use crate::state::search::{Step, Task};
use crate::state::{CommandTable, Server};

use super::access::{self, Caller};
use super::catalog_sync::Repair;
use super::cursor::Page;
use super::gather::Gather;
use super::local_query::{LocalQuery, timed_out};
use super::protocol::{Failure, Query};
use super::ready;

/// How many microseconds the coordinator waits beyond the deadline, so that a shard's own, more informative timeout
/// error can arrive.
const GRACE_US: u64 = 100_000;

/// A search query, from parsing its arguments to writing its reply.
pub struct QueryTask {
    kind: Kind,
    caller: Caller,
    /// The arguments starting at the index name, kept for a retry if other shards take part.
    args: Vec<Vec<u8>>,
    attempts: Attempts,
    started: MonoTime,
    stage: Stage,
}

enum Stage {
    /// This server has all documents.
    Local(Parsed, LocalQuery),
    /// The next attempt uses this node's catalog.
    Start,
    /// The next attempt first compares the catalogs of the masters, including these migration targets.
    StartRepair(Vec<NodeId>),
    Repair(Box<Repair>),
    Gather(Parsed, Box<Gather>),
    Merge(Parsed, Merger),
    Write(Merger),
    Page(Page),
}

#[derive(Clone)]
struct Parsed {
    definition: Definition,
    /// The `LiveIndex::id` on this node.
    index_id: Option<u64>,
    plan: Plan,
}

impl QueryTask {
    /// Creates the task for a query. `args` are the command's arguments, starting at the index name.
    pub fn new(server: &Server, kind: Kind, caller: Caller, args: &[&[u8]]) -> Result<QueryTask, CommandError> {
        let args = &*evaluation::with_defaults(caller.command(), args, server.config.search_default_dialect as u8);
        let mut task = QueryTask {
            kind,
            caller,
            args: Vec::new(),
            attempts: Attempts::new(&server.config, server.now.mono),
            started: server.now.mono,
            stage: Stage::Start,
        };
        if super::is_alone(server) {
            let parsed =
                task.parse(&server.keyspace, &server.acl, &server.commands, server.keyspace.indexes.catalog(), args)?;
            let local = LocalQuery::new(
                &server.keyspace,
                server.now.mono,
                &parsed.definition.schema.name,
                parsed.plan.clone(),
                Shards::One,
            );
            task.stage = Stage::Local(parsed, local);
        } else {
            task.args = args.iter().map(|arg| arg.to_vec()).collect();
        }
        Ok(task)
    }

    fn parse(
        &mut self,
        keyspace: &Keyspace,
        acl: &Acl,
        commands: &CommandTable,
        catalog: &Catalog,
        args: &[&[u8]],
    ) -> Result<Parsed, CommandError> {
        let definition = catalog.find(args[0])?.clone();
        self.caller.check(acl, commands, &definition.schema, access::READ)?;
        let plan = Plan::parse(self.caller.command(), self.kind, catalog, &definition.schema, &args[1..])?;
        if let Some(ms) = plan.timeout_ms() {
            self.attempts.set_timeout(ms);
        }
        Ok(Parsed { index_id: keyspace.indexes.id_of(&definition.schema.name), definition, plan })
    }

    fn gather(&mut self, cx: &mut SearchContext<'_>, catalog: &Arc<Catalog>, stamp: Stamp) -> Result<Stage, Failure> {
        let owned = self.args.clone();
        let parsed = self.parse(
            cx.keyspace,
            cx.acl,
            cx.commands,
            catalog,
            &owned.iter().map(Vec::as_slice).collect::<Vec<_>>(),
        )?;
        let query = Query {
            kind: self.kind,
            stamp,
            caller: self.caller.clone(),
            index: parsed.definition.schema.name.clone(),
            args: owned.into_iter().skip(1).collect(),
            moved: None,
            timeout_us: self.attempts.deadline.since(cx.now.mono),
        };
        Ok(Stage::Gather(parsed, Box::new(Gather::new(cx, query)?)))
    }

    /// Runs stages until one of them has performed a step of work or must wait.
    fn advance(&mut self, server: &mut Server, reply: &mut Reply<'_>) -> Result<Step<()>, Failure> {
        let deadline = self.attempts.deadline;
        let mut budget = Budget::step();
        loop {
            self.stage = match &mut self.stage {
                Stage::Local(parsed, local) => {
                    if !super::is_alone(server) {
                        return Err(Failure::Error("TRYAGAIN Slots have moved during the query".to_owned()));
                    }
                    if local.prepare(&mut SearchContext::of(server), deadline)? {
                        return Ok(Step::More);
                    }
                    let Some(result) = local.step(&mut SearchContext::of(server), None, deadline)? else {
                        return Ok(Step::More);
                    };
                    merge(parsed, vec![result])?
                }
                Stage::Start => {
                    let catalog = server.keyspace.indexes.catalog().clone();
                    let stamp = server.keyspace.indexes.stamp();
                    match self.gather(&mut SearchContext::of(server), &catalog, stamp) {
                        // Compare the masters' catalogs before failing, because the index, or a field that the query
                        // names, may be newer than this node's catalog.
                        Err(Failure::Error(_)) => Stage::StartRepair(Vec::new()),
                        result => result?,
                    }
                }
                Stage::StartRepair(targets) => {
                    Stage::Repair(Box::new(Repair::new(&mut SearchContext::of(server), std::mem::take(targets))?))
                }
                Stage::Repair(repair) => {
                    let catalog = ready!(repair.step(server, deadline)?);
                    self.gather(&mut SearchContext::of(server), &catalog, catalog.stamp())?
                }
                Stage::Gather(parsed, gather) => {
                    let partials = ready!(gather.step(server, MonoTime(deadline.0.saturating_add(GRACE_US)))?);
                    let results = partials.into_iter().map(|partial| ShardResult::decode(&parsed.plan, partial));
                    merge(parsed, results.collect::<Result<_, _>>()?)?
                }
                Stage::Merge(_, merger) => {
                    if merger.step(&mut budget)? == Progress::More {
                        return if server.host.mono_us() < deadline.0 {
                            Ok(Step::More)
                        } else {
                            Err(timed_out().into())
                        };
                    }
                    let Stage::Merge(parsed, merger) = std::mem::replace(&mut self.stage, Stage::Start) else {
                        continue;
                    };
                    match parsed.plan.cursor() {
                        Some(options) => Stage::Page(Page::first(
                            server,
                            merger.into_rows().expect("only FT.AGGREGATE has a cursor"),
                            &parsed.definition.schema.name,
                            parsed.index_id,
                            &self.caller.user,
                            options,
                        )?),
                        None => Stage::Write(merger),
                    }
                }
                Stage::Write(merger) => {
                    let elapsed_us = || MonoTime(server.host.mono_us()).since(self.started);
                    return Ok(if merger.write(reply, &elapsed_us, &mut budget) == Progress::Done {
                        Step::Done(())
                    } else {
                        Step::More
                    });
                }
                Stage::Page(page) => return Ok(page.step(server, reply)?),
            };
        }
    }
}

impl Task for QueryTask {
    fn is_query(&self) -> bool {
        true
    }

    fn step(&mut self, server: &mut Server, reply: &mut Reply<'_>) -> Result<Step<()>, CommandError> {
        if let Some(until) = self.attempts.delayed_until(server) {
            return Ok(Step::Wait(until));
        }
        self.advance(server, reply).or_else(|failure| {
            self.stage = match (&failure, &self.stage) {
                (Failure::Outdated, Stage::Gather(_, gather)) => Stage::StartRepair(gather.targets.clone()),
                _ => Stage::Start,
            };
            self.attempts.retry(server, failure).map(|()| Step::Wait(server.now.mono))
        })
    }
}

fn merge(parsed: &Parsed, results: Vec<ShardResult>) -> Result<Stage, CommandError> {
    Ok(Stage::Merge(parsed.clone(), parsed.plan.merger(&parsed.definition, results)?))
}
