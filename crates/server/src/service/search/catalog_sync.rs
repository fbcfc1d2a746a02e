//! Keeps the catalog of search indexes identical on all masters of a cluster.
//!
//! Any node can change the catalog. It pulls the newest version from the masters with slots, edits it, and checks that
//! all masters can parse the result. It then commits the result at the owner of slot 0, which accepts each version
//! number only once, and pushes it to the other masters. Without an edit, the same steps repair masters that have
//! missed a change.

use std::sync::Arc;

use crate::base::{MonoTime, Slot};
use crate::cluster::{MYSELF, NodeId};
use crate::config::Config;
use crate::keyspace::indexes::Origin;
use crate::resp::{CommandError, Reply};
use crate::search::catalog::{Catalog, Change, Stamp};
use crate::service::task::SearchContext;
use crate::service::task::attempts::Attempts;
use crate::service::task::shards::{self, cluster_of};
use crate::state::Server;
use crate::state::search::{Step, Task};

use super::calls::{Calls, Results};
use super::definitions::{Edit, Listing};
use super::protocol::{Failure, Request, Response, Rule};
use super::vocabulary::WordEdit;
use super::{ready, scheduler};

/// Microseconds between two background repairs.
const REPAIR_US: u64 = 1_000_000;

/// Finds the newest catalog, and passes it to the masters that lack it.
pub(super) struct Repair {
    /// Masters without slots that get the catalog too. Their own catalogs and failures are ignored.
    spares: Vec<NodeId>,
    newest: Arc<Catalog>,
    stamp: Stamp,
    has_pushed: bool,
    /// Does the repair succeed even if a master rejects the newest catalog?
    ignores_rejections: bool,
    calls: Calls,
}

impl Repair {
    pub(super) fn new(cx: &mut SearchContext<'_>, mut spares: Vec<NodeId>) -> Result<Repair, Failure> {
        let owners = shards::owners(cx.cluster)?;
        spares.retain(|node| !owners.contains(node));
        // A node without slots ignores its own catalog, which may come from another cluster.
        let (newest, stamp) = match owners.contains(&cluster_of(cx.cluster)?.nodes().myself().id) {
            true => (cx.keyspace.indexes.catalog().clone(), cx.keyspace.indexes.stamp()),
            false => (Arc::default(), Catalog::default().stamp()),
        };
        let calls = Calls::to(cx, &[&owners[..], &spares].concat(), &Request::Pull(stamp));
        Ok(Repair { spares, newest, stamp, has_pushed: false, ignores_rejections: false, calls })
    }

    pub(super) fn step(&mut self, server: &mut Server, deadline: MonoTime) -> Result<Step<Arc<Catalog>>, Failure> {
        let results = ready!(self.calls.step(server, deadline));
        let mut stamps = Vec::new();
        for (node, result) in results {
            match (result, self.spares.contains(&node)) {
                (Ok(Response::Catalog(stamp, catalog)), is_spare) => {
                    stamps.push((node, stamp));
                    if let Some(catalog) = catalog
                        && !is_spare
                        && stamp > self.stamp
                    {
                        self.newest = Arc::new(Catalog::decode(&catalog)?);
                        self.stamp = stamp;
                    }
                }
                (Err(Failure::Error(_)), _) if self.has_pushed && self.ignores_rejections => {}
                (Err(failure), false) => return Err(failure),
                _ => {}
            }
        }
        let behind: Vec<NodeId> =
            stamps.iter().filter(|(_, stamp)| *stamp != self.stamp).map(|(node, _)| *node).collect();
        if behind.is_empty() || self.has_pushed {
            return Ok(Step::Done(self.newest.clone()));
        }
        self.has_pushed = true;
        let request = Request::Install { catalog: self.newest.encode(), rule: Rule::Stamp, origin: Origin::Copy };
        self.calls = Calls::to(&mut SearchContext::of(server), &behind, &request);
        // Wait for the next step, because the local call must not run inside the command that started the task.
        Ok(Step::Wait(server.now.mono))
    }
}

/// The purpose of a `CatalogTask`.
pub enum Purpose {
    Edit(Edit),
    Words(WordEdit),
    List(Listing),
    /// The periodic repair.
    Repair,
}

/// Reads or changes the catalog of a cluster.
pub struct CatalogTask {
    purpose: Purpose,
    attempts: Attempts,
    stage: Stage,
    /// Has any shard been asked to delete documents?
    has_purged: bool,
}

enum Stage {
    Start,
    Repair(Box<Repair>),
    /// Every master checks that it can parse the catalog with the new definition, which an older version may not
    /// support.
    Validate(Calls, Catalog),
    /// FT.DROPINDEX DD deletes the documents while every shard still has the index.
    Purge(Calls, Catalog),
    Commit(Calls, Catalog),
    Push(Calls, Stamp),
}

impl CatalogTask {
    pub fn new(config: &Config, now: MonoTime, purpose: Purpose) -> CatalogTask {
        CatalogTask { purpose, attempts: Attempts::new(config, now), stage: Stage::Start, has_purged: false }
    }

    fn advance(&mut self, server: &mut Server, reply: &mut Reply<'_>) -> Result<Step<()>, Failure> {
        let deadline = self.attempts.deadline;
        self.stage = match &mut self.stage {
            Stage::Start => {
                let spares = if matches!(self.purpose, Purpose::Repair) { spare_masters(server)? } else { Vec::new() };
                // An index that an older master rejects can still be listed and dropped.
                let ignores_rejections =
                    matches!(self.purpose, Purpose::List(_) | Purpose::Edit(Edit { change: Change::Drop, .. }));
                Stage::Repair(Box::new(Repair {
                    ignores_rejections,
                    ..Repair::new(&mut SearchContext::of(server), spares)?
                }))
            }
            Stage::Repair(repair) => {
                let newest = ready!(repair.step(server, deadline)?);
                match &mut self.purpose {
                    Purpose::Words(edit) => match edit.apply(&SearchContext::of(server), &newest)? {
                        Some(catalog) => validate(&mut SearchContext::of(server), catalog)?,
                        None => {
                            edit.write(reply);
                            return Ok(Step::Done(()));
                        }
                    },
                    Purpose::Edit(edit) => begin_edit(&mut SearchContext::of(server), edit, &newest)?,
                    Purpose::List(listing) => {
                        listing.write(server, &newest, reply)?;
                        return Ok(Step::Done(()));
                    }
                    Purpose::Repair => return Ok(Step::Done(())),
                }
            }
            Stage::Validate(calls, catalog) => {
                ready!(calls.step(server, deadline)).into_iter().try_for_each(|(_, result)| result.map(drop))?;
                commit(&mut SearchContext::of(server), std::mem::take(catalog))?
            }
            Stage::Purge(calls, catalog) => {
                self.has_purged = true;
                let mut ranges = Vec::new();
                // The duration of this stage depends on the number of documents, so it has no timeout.
                for (_, result) in ready!(calls.step(server, MonoTime(u64::MAX))) {
                    let Response::Purged(slots) = result? else { return Err(shards::unexpected()) };
                    ranges.extend(slots);
                }
                shards::check_partition(ranges)?;
                self.attempts.restart_timeout(server);
                commit(&mut SearchContext::of(server), std::mem::take(catalog))?
            }
            Stage::Commit(calls, catalog) => {
                let stamp = catalog.stamp();
                if !kept_stamps(ready!(calls.step(server, deadline)), "may or may not have been made")?.is_empty() {
                    return Err(Failure::Outdated);
                }
                let request =
                    Request::Install { catalog: catalog.encode(), rule: Rule::Stamp, origin: Origin::Command };
                let owners =
                    shards::owners(server.cluster.as_deref()).map_err(|failure| uncertain(failure, NOT_PUSHED))?;
                Stage::Push(Calls::to(&mut SearchContext::of(server), &owners, &request), stamp)
            }
            Stage::Push(calls, stamp) => {
                let stamps = kept_stamps(ready!(calls.step(server, deadline)), NOT_PUSHED)?;
                if stamps.iter().any(|other| other.version == stamp.version && other != stamp) {
                    return Err(uncertain(Failure::Outdated, "was overwritten by a concurrent one"));
                }
                if let Purpose::Words(edit) = &self.purpose {
                    edit.write(reply)
                } else {
                    reply.ok()
                }
                return Ok(Step::Done(()));
            }
        };
        Ok(Step::Wait(server.now.mono))
    }
}

const NOT_PUSHED: &str = "was made, but has not reached every shard yet";

impl Task for CatalogTask {
    fn step(&mut self, server: &mut Server, reply: &mut Reply<'_>) -> Result<Step<()>, CommandError> {
        if let Some(until) = self.attempts.delayed_until(server) {
            return Ok(Step::Wait(until));
        }
        self.advance(server, reply).or_else(|failure| {
            self.stage = Stage::Start;
            match self.attempts.retry(server, failure) {
                Ok(()) => Ok(Step::Wait(server.now.mono)),
                Err(error) if self.has_purged => {
                    Err(CommandError::coded(format!("{error} (some documents may have been deleted)")))
                }
                Err(error) => Err(error),
            }
        })
    }

    fn outlives_client(&self) -> bool {
        matches!(self.purpose, Purpose::Edit(_) | Purpose::Words(_))
    }
}

/// Starts the periodic repair if the cluster has ever had an index. The owners of the first and the last slot run it,
/// in case one of them has lost its catalog.
pub(super) fn cron(cx: &mut SearchContext<'_>) {
    let (Some(cluster), catalog) = (cx.cluster, cx.keyspace.indexes.catalog()) else { return };
    let nodes = cluster.nodes();
    let (task, started) = cx.search.last_sync;
    if nodes.len() == 1 && nodes.myself().slot_count == 0 && catalog.version > 0 {
        // Reset the version: the node may join another cluster, whose catalog must take precedence.
        let mut catalog = Catalog::clone(catalog);
        catalog.version = 0;
        return cx.keyspace.set_catalog(Arc::new(catalog), Origin::Copy);
    }
    if [Slot::all().next(), Slot::all().next_back()].into_iter().flatten().any(|slot| nodes.owner(slot) == Some(MYSELF))
        && nodes.len() > 1
        && **catalog != Catalog::default()
        && cx.now.mono.since(started) >= REPAIR_US
        && !cx.search.tasks.contains_key(&task)
    {
        let task = CatalogTask::new(cx.config, cx.now.mono, Purpose::Repair);
        cx.search.last_sync = (scheduler::spawn(cx.search, cx.keyspace, task), cx.now.mono);
    }
}

fn spare_masters(server: &Server) -> Result<Vec<NodeId>, Failure> {
    // Any process can join an unauthenticated bus, and must not receive `masterauth` just for joining. On such a bus, a
    // master gets the catalog with its first slot.
    if !server.config.masterauth.is_empty() && !server.config.is_bus_authenticated() {
        return Ok(Vec::new());
    }
    let nodes = cluster_of(server.cluster.as_deref())?.nodes().iter().map(|(_, node)| node);
    Ok(nodes
        .filter(|node| node.is_master() && node.slot_count == 0 && !node.is_suspect())
        .map(|node| node.id)
        .collect())
}

fn begin_edit(cx: &mut SearchContext<'_>, edit: &Edit, newest: &Catalog) -> Result<Stage, Failure> {
    let (catalog, index) = edit.apply(cx.cluster, cx.acl, cx.commands, newest)?;
    if matches!(edit.change, Change::Create | Change::Alter) {
        return validate(cx, catalog);
    }
    let Some(caller) = edit.caller.clone() else { return commit(cx, catalog) };
    if !edit.deletes_documents {
        return commit(cx, catalog);
    }
    let owners = shards::owners(cx.cluster)?;
    Ok(Stage::Purge(Calls::to(cx, &owners, &Request::Purge { caller, index }), catalog))
}

fn validate(cx: &mut SearchContext<'_>, catalog: Catalog) -> Result<Stage, Failure> {
    // Version 0 makes this a dry run: a master decodes the catalog before it compares versions, and never installs
    // version 0 under this rule.
    let mut trial = catalog.clone();
    trial.version = 0;
    let request = Request::Install { catalog: trial.encode(), rule: Rule::Version, origin: Origin::Command };
    let owners = shards::owners(cx.cluster)?;
    Ok(Stage::Validate(Calls::to(cx, &owners, &request), catalog))
}

fn commit(cx: &mut SearchContext<'_>, catalog: Catalog) -> Result<Stage, Failure> {
    let nodes = cluster_of(cx.cluster)?.nodes();
    let leader = nodes.owner(Slot::default()).and_then(|key| nodes.get(key)).map(|node| node.id);
    let leader = leader.ok_or_else(|| Failure::Unavailable("slot 0 has no master".to_owned()))?;
    let request = Request::Install { catalog: catalog.encode(), rule: Rule::Version, origin: Origin::Command };
    Ok(Stage::Commit(Calls::to(cx, &[leader], &request), catalog))
}

/// The catalog stamps of the nodes that kept their own catalog instead of installing the one sent. A failure is not
/// retried, because the edit must not be applied twice.
fn kept_stamps(results: Results, outcome: &str) -> Result<Vec<Stamp>, Failure> {
    let stamp = |(_, result)| match result {
        Ok(Response::Installed) => None,
        Ok(Response::Kept(stamp)) => Some(Ok(stamp)),
        Ok(_) => Some(Err(shards::unexpected())),
        Err(failure) => Some(Err(uncertain(failure, outcome))),
    };
    results.into_iter().filter_map(stamp).collect()
}

fn uncertain(failure: Failure, outcome: &str) -> Failure {
    Failure::Error(format!("{}. The change {outcome}.", CommandError::from(failure).to_string().trim_end_matches('.')))
}
