//! A shard's side of the protocol: executes the request of a coordinating node, which may be this node.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::base::{MonoTime, Slot};
use crate::cluster::{NodeId, SlotSet};
use crate::keyspace::indexes::{INDEXED_DB, Origin};
use crate::resp::{CommandError, Reply};
use crate::search::catalog::{Catalog, Encoded};
use crate::search::evaluation::Plan;
use crate::search::{Kind, Progress, Shards};
use crate::service::task::SearchContext;
use crate::service::task::shards::cluster_of;
use crate::state::Server;
use crate::state::search::{MigrationHold, Step, Task};

use super::local_query::{Coverage, LocalQuery, timed_out};
use super::protocol::{self, Failure, Moved, Query, Request, Response, Rule};
use super::purge::Purge;
use super::{access, definitions, writes};
use crate::service::sweep::{Sweep, slot_set};

/// After this many restarts, a query postpones further migration commands.
const RESTARTS_BEFORE_HOLD: u32 = 2;

/// A request that is being executed.
pub struct Execution {
    request: Request,
    deadline: MonoTime,
    query: Option<ShardQuery>,
    purge: Option<Purge>,
    sweep: Option<Box<Sweep>>,
    /// Has the command that carried the request ended?
    has_left_command: bool,
}

struct ShardQuery {
    local: LocalQuery,
    /// The slots that this shard is responsible for: those that it owned when the query began, or those of
    /// `Query::moved`.
    slots: SlotSet,
    /// The state when the current attempt began.
    view: Option<View>,
    restarts: u32,
    hold: Option<MigrationHold>,
}

/// The documents that an attempt covers. Its result is valid only if this state was the same throughout.
#[derive(PartialEq)]
struct View {
    /// The query's slots, without those that this node has lost since.
    slots: SlotSet,
    moved_keys: u64,
}

impl Execution {
    pub fn new(now: MonoTime, request: Request) -> Execution {
        let timeout_us = if let Request::Query(query) = &request { query.timeout_us } else { 0 };
        let deadline = MonoTime(now.0.saturating_add(timeout_us));
        Execution { request, deadline, query: None, purge: None, sweep: None, has_left_command: false }
    }

    /// Would the gates postpone the next step?
    pub(super) fn must_wait(&self, server: &Server) -> bool {
        !server.is_replica()
            && match self.request {
                Request::Query(_) | Request::Pull(_) => false,
                Request::Install { .. } => writes::must_postpone(server),
                Request::Purge { .. } => writes::must_postpone_deletions(server),
                Request::Sweep(_) => self.sweep.as_ref().is_some_and(|sweep| sweep.must_wait(server)),
            }
    }

    /// Like `advance`, for a step that runs outside any command and has therefore passed no admission checks (gates).
    pub(super) fn step_locally(&mut self, server: &mut Server) -> Result<Option<Response>, Failure> {
        // A CACHE.PURGE sweep runs the admission checks itself.
        if !self.request.writes() || server.is_replica() || matches!(self.request, Request::Sweep(_)) {
            return self.advance(server);
        }
        writes::run(server, |server| self.advance(server))
    }

    /// Runs one step of the request. Returns the response once the request is complete.
    fn advance(&mut self, server: &mut Server) -> Result<Option<Response>, Failure> {
        // After a demotion, a sweep still reports how many keys it has deleted.
        if !cluster_of(server.cluster.as_deref())?.nodes().myself().is_master() && self.sweep.is_none() {
            return Err(Failure::Unavailable("a master has become a replica".to_owned()));
        }
        Ok(Some(match &self.request {
            Request::Query(query) => {
                if self.query.is_none() {
                    self.query = Some(ShardQuery::new(&mut SearchContext::of(server), query)?);
                }
                return self
                    .query
                    .as_mut()
                    .map_or(Ok(None), |running| running.step(&mut SearchContext::of(server), query, self.deadline));
            }
            Request::Pull(known) => {
                let stamp = server.keyspace.indexes.stamp();
                Response::Catalog(stamp, (stamp > *known).then(|| server.keyspace.indexes.catalog().encode()))
            }
            Request::Install { catalog, rule, origin } => {
                install(&mut SearchContext::of(server), catalog, *rule, *origin)?
            }
            Request::Purge { caller, index } => {
                let cluster = cluster_of(server.cluster.as_deref())?;
                if !cluster.open_slots().is_empty()
                    || !server.slot_moves.exports.is_empty()
                    || server.keyspace.has_arrivals()
                {
                    return Err(Failure::Unavailable("a slot migration is running".to_owned()));
                }
                caller.check(
                    &server.acl,
                    &server.commands,
                    &server.keyspace.indexes.catalog().find(index)?.schema,
                    access::WRITE,
                )?;
                let purge = self.purge.get_or_insert_with(|| Purge::new(server, index));
                if purge.step(&mut SearchContext::of(server))? == Progress::More {
                    return Ok(None);
                }
                Response::Purged(cluster_of(server.cluster.as_deref())?.nodes().myself().slots.ranges())
            }
            Request::Sweep(request) => {
                let sweep = match &mut self.sweep {
                    Some(sweep) => sweep,
                    None => self.sweep.insert(Box::new(Sweep::of_shard(&server.keyspace, request)?)),
                };
                return Ok(sweep.step(server)?.map(Response::Swept));
            }
        }))
    }
}

impl Task for Execution {
    fn is_query(&self) -> bool {
        matches!(self.request, Request::Query(_))
    }

    fn step(&mut self, server: &mut Server, reply: &mut Reply<'_>) -> Result<Step<()>, CommandError> {
        let result = match self.request {
            Request::Purge { .. } | Request::Sweep(_) if !std::mem::replace(&mut self.has_left_command, true) => {
                return Ok(Step::Wait(server.now.mono));
            }
            Request::Purge { .. } | Request::Sweep(_) if self.must_wait(server) => return Ok(writes::wait(server)),
            Request::Purge { .. } => self.step_locally(server),
            _ => self.advance(server),
        };
        let Some(result) = result.transpose() else { return Ok(Step::More) };
        reply.bulk(&protocol::encode(&result));
        Ok(Step::Done(()))
    }
}

impl ShardQuery {
    fn new(cx: &mut SearchContext<'_>, query: &Query) -> Result<ShardQuery, Failure> {
        if cx.keyspace.indexes.stamp() != query.stamp {
            return Err(Failure::Outdated);
        }
        let catalog = cx.keyspace.indexes.catalog();
        let schema = &catalog.find(&query.index)?.schema;
        query.caller.check(cx.acl, cx.commands, schema, access::READ)?;
        let args: Vec<_> = query.args.iter().map(Vec::as_slice).collect();
        let plan = Plan::parse(query.caller.command(), query.kind, catalog, schema, &args)?;
        let local = LocalQuery::new(cx.keyspace, cx.now.mono, &schema.name, plan, Shards::Several);
        let slots = match &query.moved {
            Some(moved) => slot_set(&moved.slots),
            None => cluster_of(cx.cluster)?.nodes().myself().slots.clone(),
        };
        Ok(ShardQuery { local, slots, view: None, restarts: 0, hold: None })
    }

    fn step(
        &mut self,
        cx: &mut SearchContext<'_>,
        query: &Query,
        deadline: MonoTime,
    ) -> Result<Option<Response>, Failure> {
        let view = self.current_view(cx, query)?;
        if self.view.take().is_some_and(|before| before != view) {
            if cx.now.mono >= deadline {
                return Err(timed_out().into());
            }
            self.local.restart();
            self.restarts += 1;
            if self.restarts >= RESTARTS_BEFORE_HOLD && self.hold.is_none() {
                self.hold = Some(cx.search.holds.acquire());
            }
        }
        if self.local.prepare(cx, deadline)? {
            return Ok(None);
        }
        let except = query.moved.as_ref().map_or(&[][..], |moved| &moved.except);
        let Some(result) = self.local.step(cx, Some(Coverage { slots: &view.slots, except }), deadline)? else {
            self.view = Some(view);
            return Ok(None);
        };
        let is_complete = query.kind == Kind::Info || query.moved.is_some();
        let moved = if is_complete { Vec::new() } else { self.moved(cx, &view, &query.index)? };
        Ok(Some(Response::Rows { partial: result.encode(), slots: self.slots.ranges(), moved }))
    }

    fn current_view(&self, cx: &SearchContext<'_>, query: &Query) -> Result<View, Failure> {
        let cluster = cluster_of(cx.cluster)?;
        if !cluster.is_ok() && !cluster.settings().allow_reads_when_down {
            return Err(Failure::Unavailable("the cluster is down".to_owned()));
        }
        let owned = &cluster.nodes().myself().slots;
        let foreign = self.slots.without(owned);
        let moved_keys = cx.migrations.moved_keys;
        if query.moved.is_none() {
            return Ok(View { slots: self.slots.without(&foreign), moved_keys });
        }
        let mut lacking = foreign;
        for (slot, ..) in cluster.open_slots() {
            match cluster.importing_from(slot) {
                Some(_) => lacking.remove(slot),
                None if self.slots.has(slot) => lacking.insert(slot),
                None => {}
            }
        }
        if let Some(slot) = lacking.ranges().first().map(|range| *range.start()) {
            return Err(Failure::Unavailable(format!("the target of slot {slot} is not importing it")));
        }
        Ok(View { slots: self.slots.clone(), moved_keys })
    }

    /// The keys for which the coordinator must ask other nodes: the targets of migrating slots, and the new owners of lost ones.
    fn moved(&self, cx: &SearchContext<'_>, view: &View, index: &[u8]) -> Result<Vec<Moved>, Failure> {
        let cluster = cluster_of(cx.cluster)?;
        let schema = &cx.keyspace.indexes.catalog().find(index)?.schema;
        let mut by_target = BTreeMap::new();
        let mut add = |target: NodeId, slot: Slot, except: Vec<Vec<u8>>| {
            let target = target.as_bytes().to_vec();
            let moved =
                by_target.entry(target.clone()).or_insert(Moved { target, slots: Vec::new(), except: Vec::new() });
            moved.slots.push(slot.index() as u16);
            moved.except.extend(except.into_iter().filter(|key| schema.covers(key)));
        };
        for (slot, _, target) in cluster.open_slots() {
            if view.slots.has(slot) && cluster.migrating_to(slot).is_some() {
                add(target, slot, cx.keyspace.keys_in_slot(INDEXED_DB, slot, usize::MAX));
            }
        }
        if view.slots != self.slots {
            for slot in self.slots.without(&view.slots).iter() {
                let owner = cluster.nodes().owner(slot).and_then(|key| cluster.nodes().get(key));
                add(
                    owner.ok_or_else(|| Failure::Unavailable(format!("slot {slot} has no master")))?.id,
                    slot,
                    Vec::new(),
                );
            }
        }
        for moved in by_target.values_mut() {
            moved.except.sort_unstable();
        }
        Ok(by_target.into_values().collect())
    }
}

fn install(cx: &mut SearchContext<'_>, encoded: &Encoded, rule: Rule, origin: Origin) -> Result<Response, Failure> {
    let catalog = Catalog::decode(encoded)?;
    let own = cx.keyspace.indexes.stamp();
    if rule == Rule::Version {
        definitions::check_replicas(cx, &catalog)?;
    }
    let myself = cluster_of(cx.cluster)?.nodes().myself();
    let is_newer = match rule {
        Rule::Stamp => catalog.stamp() > own || myself.slot_count == 0,
        Rule::Version => catalog.version > own.version && myself.slots.has(Slot::default()),
    };
    if !is_newer {
        return Ok(Response::Kept(own));
    }
    definitions::install(cx, Arc::new(catalog), origin, definitions::Framing::Apart);
    Ok(Response::Installed)
}
