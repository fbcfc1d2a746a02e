//! A shard's side of the protocol: executes the request of a coordinating node, which may be this node.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::base::slot::Slot;
use crate::base::time::MonoTime;
use crate::cluster::node::NodeId;
use crate::cluster::slots::SlotSet;
use crate::dispatch::{deliver, gates};
use crate::keyspace::OnDue;
use crate::keyspace::indexes::{INDEXED_DB, Origin};
use crate::resp::{CommandError, Reply};
use crate::search::Shards;
use crate::search::catalog::{Catalog, Encoded};
use crate::search::plan::{Kind, Plan};
use crate::server::Server;
use crate::server::search::{Step, Task};

use super::calls::cluster_of;
use super::local_query::{Coverage, LocalQuery};
use super::protocol::{self, Failure, Moved, Query, Request, Response, Rule};
use super::{access, definitions};

/// After its slots have changed so often, a query runs to its end in one step.
const RESTARTS_MAX: u32 = 2;

/// A request that is being executed.
pub(crate) struct Execution {
    request: Request,
    deadline: MonoTime,
    query: Option<ShardQuery>,
}

struct ShardQuery {
    local: LocalQuery,
    /// The state of the slots when the current attempt began.
    view: Option<View>,
    restarts: u32,
}

/// The slots that a query covers. The result is valid only if they were the same throughout.
#[derive(PartialEq)]
struct View {
    slots: SlotSet,
    /// Slots in a key-by-key migration, each with its target and its number of keys.
    migrating: Vec<(Slot, NodeId, usize)>,
}

impl Execution {
    pub(crate) fn new(server: &Server, request: Request) -> Execution {
        let timeout_us = if let Request::Query(query) = &request { query.timeout_us } else { 0 };
        Execution { request, deadline: MonoTime(server.now.mono.0.saturating_add(timeout_us)), query: None }
    }

    /// Would the gates postpone this request of this node?
    pub(super) fn must_wait(&self, server: &Server) -> bool {
        let is_paused = server.keyspace.policy.on_due != OnDue::Delete || server.lacks_lease();
        // Only the deletion of documents can touch a key that MIGRATE is sending.
        let is_locked = matches!(self.request, Request::Purge { .. }) && server.migrations.in_flight.has_any();
        self.request.writes() && !server.is_replica() && (is_paused || is_locked)
    }

    /// As `advance`, for a request of this node, which has passed no gates and belongs to no running command.
    pub(super) fn step_locally(&mut self, server: &mut Server) -> Result<Option<Response>, Failure> {
        if !self.request.writes() || server.is_replica() {
            return self.advance(server);
        }
        if let Some(error) = gates::disk_refusal(server).or_else(|| gates::not_writable(server)) {
            return Err(error.into());
        }
        let dirty = server.keyspace.dirty;
        server.propagation.begin_unit();
        let result = self.advance(server);
        deliver::propagate(server, INDEXED_DB, &[], server.keyspace.dirty != dirty);
        server.propagation.end_unit();
        deliver::after_command(server);
        result
    }

    /// Runs one step. A request that writes takes only one.
    fn advance(&mut self, server: &mut Server) -> Result<Option<Response>, Failure> {
        if !cluster_of(server)?.nodes().myself().is_master() {
            return Err(Failure::Unavailable("a master has become a replica".to_owned()));
        }
        Ok(Some(match &self.request {
            Request::Query(query) => {
                if self.query.is_none() {
                    self.query = Some(ShardQuery::new(server, query)?);
                }
                return self.query.as_mut().map_or(Ok(None), |running| running.step(server, query, self.deadline));
            }
            Request::Pull(known) => {
                let stamp = server.keyspace.indexes.stamp();
                Response::Catalog(stamp, (stamp > *known).then(|| server.keyspace.indexes.catalog().encode()))
            }
            Request::Install { catalog, rule, origin } => install(server, catalog, *rule, *origin)?,
            Request::Purge { caller, index } => {
                let cluster = cluster_of(server)?;
                if !cluster.open_slots().is_empty()
                    || !server.slot_moves.exports.is_empty()
                    || server.keyspace.has_arrivals()
                {
                    return Err(Failure::Unavailable("a slot migration is running".to_owned()));
                }
                let slots = cluster.nodes().myself().slots.ranges();
                definitions::delete_documents(server, caller, index)?;
                Response::Purged(slots)
            }
        }))
    }
}

impl Task for Execution {
    fn step(&mut self, server: &mut Server, reply: &mut Reply<'_>) -> Result<Step<()>, CommandError> {
        let Some(result) = self.advance(server).transpose() else { return Ok(Step::More) };
        reply.bulk(&protocol::encode(&result));
        Ok(Step::Done(()))
    }
}

impl ShardQuery {
    fn new(server: &mut Server, query: &Query) -> Result<ShardQuery, Failure> {
        if server.keyspace.indexes.stamp() != query.stamp {
            return Err(Failure::Outdated);
        }
        let schema = &server.keyspace.indexes.catalog().find(&query.index)?.schema;
        query.caller.check(server, schema, access::READ)?;
        let plan = Plan::parse(query.kind, schema, &query.args.iter().map(Vec::as_slice).collect::<Vec<_>>())?;
        Ok(ShardQuery { local: LocalQuery::new(server, &schema.name, plan, Shards::Several), view: None, restarts: 0 })
    }

    fn step(&mut self, server: &mut Server, query: &Query, deadline: MonoTime) -> Result<Option<Response>, Failure> {
        let view = View::new(server, query)?;
        if self.view.as_ref().is_some_and(|before| *before != view) {
            self.local.restart();
            (self.view, self.restarts) = (None, self.restarts + 1);
        }
        if self.local.prepare(server, deadline)? {
            return Ok(None);
        }
        let except = query.moved.as_ref().map_or(&[][..], |moved| &moved.except);
        loop {
            if let Some(partial) = self.local.step(server, Some(Coverage { slots: &view.slots, except }), deadline)? {
                let moved = if query.kind == Kind::Info { Vec::new() } else { view.moved(server, &query.index) };
                return Ok(Some(Response::Rows { partial, slots: view.slots.ranges(), moved }));
            }
            if self.restarts < RESTARTS_MAX {
                self.view = Some(view);
                return Ok(None);
            }
        }
    }
}

impl View {
    fn new(server: &Server, query: &Query) -> Result<View, Failure> {
        let cluster = cluster_of(server)?;
        if !cluster.is_ok() && !cluster.settings().allow_reads_when_down {
            return Err(Failure::Unavailable("the cluster is down".to_owned()));
        }
        let owned = &cluster.nodes().myself().slots;
        let Some(moved) = &query.moved else {
            let open = cluster.open_slots().into_iter();
            let migrating = open
                .filter(|(slot, ..)| owned.has(*slot) && cluster.migrating_to(*slot).is_some())
                .map(|(slot, _, target)| (slot, target, server.keyspace.count_in_slot(INDEXED_DB, slot)));
            return Ok(View { slots: owned.clone(), migrating: migrating.collect() });
        };
        let mut slots = SlotSet::default();
        for slot in moved.slots.iter().filter_map(|slot| Slot::new(u64::from(*slot))) {
            let has_keys =
                owned.has(slot) && cluster.migrating_to(slot).is_none() || cluster.importing_from(slot).is_some();
            if !has_keys {
                return Err(Failure::Unavailable(format!("the target of slot {slot} is not importing it")));
            }
            slots.insert(slot);
        }
        Ok(View { slots, migrating: Vec::new() })
    }

    /// The keys for which the coordinator must ask the targets of the migrating slots.
    fn moved(&self, server: &Server, index: &[u8]) -> Vec<Moved> {
        let Some(schema) = server.keyspace.indexes.get(index).map(|live| live.index.schema()) else {
            return Vec::new();
        };
        let mut by_target = BTreeMap::new();
        for (slot, target, _) in &self.migrating {
            let moved = by_target.entry(target.as_bytes()).or_insert_with(|| Moved {
                target: target.as_bytes().to_vec(),
                slots: Vec::new(),
                except: Vec::new(),
            });
            moved.slots.push(slot.index() as u16);
            let keys = server.keyspace.keys_in_slot(INDEXED_DB, *slot, usize::MAX);
            moved.except.extend(keys.into_iter().filter(|key| schema.covers(key)));
        }
        by_target.values_mut().for_each(|moved| moved.except.sort_unstable());
        by_target.into_values().collect()
    }
}

fn install(server: &mut Server, encoded: &Encoded, rule: Rule, origin: Origin) -> Result<Response, Failure> {
    let (catalog, own) = (Catalog::decode(encoded)?, server.keyspace.indexes.stamp());
    let myself = cluster_of(server)?.nodes().myself();
    let is_newer = match rule {
        Rule::Stamp => catalog.stamp() > own || myself.slot_count == 0,
        Rule::Version => catalog.version > own.version && myself.slots.has(Slot::default()),
    };
    if !is_newer {
        return Ok(Response::Kept(own));
    }
    definitions::install(server, Arc::new(catalog), origin, definitions::Framing::Apart);
    Ok(Response::Installed)
}
