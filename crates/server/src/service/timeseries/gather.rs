//! Runs a query by label on every shard.
//!
//! The slots of the shards' results must partition all slots, or the query is repeated. In a key-by-key migration, keys
//! move only from the source to the target, so the target is asked again after the source has answered. Results are
//! merged by key, so a series that both report appears once.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use russet_timeseries::arguments::{self, Selection};
use serde::{Deserialize, Serialize};

use super::report::Report;
use super::scan::{Found, Partial, Scan, command_error};
use crate::cluster::NodeId;
use crate::resp::{CommandError, Reply};
use crate::service::task::attempts::Attempts;
use crate::service::task::call::{CHECK_US, RemoteCall};
use crate::service::task::message::{self, Failure};
use crate::service::task::refusal::Protocol;
use crate::service::task::{Caller, SearchContext, is_alone, shards};
use crate::state::search::{Step, Task};
use crate::state::{Server, ServerContext};

/// The version of `Request` and `Partial`, which are in the postcard format.
const VERSION: &[u8] = b"1";

/// The argument of `_TS.SELECT`.
#[derive(Serialize, Deserialize)]
struct Request {
    caller: Caller,
    db: u16,
    command: String,
    args: Vec<Vec<u8>>,
    /// Set in a repeated query, which could otherwise fail for as long as slots keep moving.
    holds_slots: bool,
}

/// A query on the node that received it from the client.
pub struct LabelQuery {
    request: Request,
    selection: Selection,
    attempts: Attempts,
    gather: Option<Gather>,
    report: Option<Report>,
}

/// A query from another node.
pub struct ShardRequest {
    scan: Scan,
    has_left_command: bool,
}

#[derive(Default)]
struct Gather {
    local: Option<Scan>,
    remote: Vec<RemoteCall>,
    found: BTreeMap<Vec<u8>, Found>,
    /// The slots that the first round has covered. None in the second round, and if no other node is asked.
    slots: Option<Vec<RangeInclusive<usize>>>,
    targets: BTreeSet<Vec<u8>>,
}

impl Request {
    fn parse(&self) -> Result<Selection, CommandError> {
        let args: Vec<_> = self.args.iter().map(Vec::as_slice).collect();
        arguments::selection(&self.command, &args).map_err(|error| command_error(self.command.as_bytes(), error))
    }

    fn scan(&self, server: &mut Server, selection: Selection) -> Result<Scan, CommandError> {
        let db = server.keyspace.index_of(self.db.into()).ok_or(CommandError::err("DB index is out of range"))?;
        Ok(Scan::new(server, selection, self.caller.clone(), db, self.holds_slots))
    }
}

impl LabelQuery {
    /// Parses the running command.
    pub fn new(cx: &mut ServerContext<'_>) -> Result<LabelQuery, CommandError> {
        let request = Request {
            caller: Caller::of(cx),
            db: cx.db_index().0,
            command: cx.server.commands.entry(cx.command).info().name.to_owned(),
            args: cx.argv[1..].iter().map(|arg| arg.to_vec()).collect(),
            holds_slots: false,
        };
        let attempts = Attempts::new(&cx.server.config, cx.now.mono);
        Ok(LabelQuery { selection: request.parse()?, request, attempts, gather: None, report: None })
    }

    fn ask(&self, server: &mut Server, gather: &mut Gather, nodes: &[NodeId]) -> Result<(), Failure> {
        for &node in nodes {
            if server.cluster.as_ref().is_some_and(|cluster| cluster.nodes().myself().id == node) {
                gather.local = Some(self.request.scan(server, self.selection.clone())?);
                continue;
            }
            let payload = message::encode(&self.request);
            let command = [b"_TS.SELECT", VERSION, &payload];
            let call = RemoteCall::send(&mut SearchContext::of(server), node, Protocol::TimeSeries, &command)?;
            gather.remote.push(call);
        }
        Ok(())
    }

    /// Runs one step of an attempt. After a failure, the next call starts another.
    fn gather(&mut self, server: &mut Server) -> Result<Step<()>, Failure> {
        let mut gather = match self.gather.take() {
            Some(gather) => gather,
            None if is_alone(server) => {
                Gather { local: Some(self.request.scan(server, self.selection.clone())?), ..Gather::default() }
            }
            None => {
                let mut gather = Gather { slots: Some(Vec::new()), ..Gather::default() };
                let owners = shards::owners(server.cluster.as_deref())?;
                self.ask(server, &mut gather, &owners)?;
                gather
            }
        };
        let mut step = Step::More;
        if let Some(scan) = &mut gather.local {
            if let Some(partial) = scan.step(server)? {
                gather.local = None;
                gather.add(partial)?;
            }
        } else if let Some(call) = gather.remote.last() {
            let deadline = self.attempts.deadline;
            if let Some(partial) = call.poll(server, deadline)? {
                gather.remote.pop();
                gather.add(partial)?;
            } else {
                step = Step::Wait(deadline.min(server.now.mono.plus_us(CHECK_US)));
            }
        }
        if gather.local.is_none() && gather.remote.is_empty() {
            let Some(slots) = gather.slots.take() else {
                self.report = Some(Report::new(gather.found));
                return Ok(Step::More);
            };
            shards::check_partition(slots)?;
            let targets: Option<Vec<_>> = gather.targets.iter().map(|id| NodeId::parse(id)).collect();
            self.ask(server, &mut gather, &targets.ok_or_else(shards::unexpected)?)?;
        }
        self.gather = Some(gather);
        Ok(step)
    }
}

impl Gather {
    fn add(&mut self, mut partial: Partial) -> Result<(), Failure> {
        if !partial.found.values().all(|found| found.rows.is_valid()) {
            return Err(shards::unexpected());
        }
        self.found.append(&mut partial.found);
        if let Some(slots) = &mut self.slots {
            slots.append(&mut partial.slots);
        }
        self.targets.extend(partial.targets);
        Ok(())
    }
}

impl Task for LabelQuery {
    fn is_query(&self) -> bool {
        true
    }

    fn step(&mut self, server: &mut Server, reply: &mut Reply<'_>) -> Result<Step<()>, CommandError> {
        if let Some(report) = &mut self.report {
            return Ok(if report.write(&self.selection, reply) { Step::Done(()) } else { Step::More });
        }
        if let Some(until) = self.attempts.delayed_until(server) {
            return Ok(Step::Wait(until));
        }
        self.gather(server).or_else(|failure| {
            self.request.holds_slots = true;
            self.attempts.retry(server, failure).map(|()| Step::Wait(server.now.mono))
        })
    }
}

impl ShardRequest {
    /// Parses the arguments of `_TS.SELECT`.
    pub fn new(server: &mut Server, version: &[u8], payload: &[u8]) -> Result<ShardRequest, CommandError> {
        if version != VERSION {
            return Err(CommandError::err("Unsupported version of the time series protocol"));
        }
        let request: Request = message::decode(payload)?;
        Ok(ShardRequest { scan: request.scan(server, request.parse()?)?, has_left_command: false })
    }
}

impl Task for ShardRequest {
    fn is_query(&self) -> bool {
        true
    }

    fn step(&mut self, server: &mut Server, reply: &mut Reply<'_>) -> Result<Step<()>, CommandError> {
        if self.scan.holds_slots && !std::mem::replace(&mut self.has_left_command, true) {
            return Ok(Step::Wait(server.now.mono));
        }
        let Some(result) = self.scan.step(server).transpose() else { return Ok(Step::More) };
        reply.bulk(&message::encode(&result));
        Ok(Step::Done(()))
    }
}
