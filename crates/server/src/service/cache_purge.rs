//! CACHE.PURGE on the node that received the command. In a cluster, this node sends the request to the masters in
//! rounds until every slot has been purged. The deletions themselves are in `sweep`.

use crate::base::{Account, Charge, MonoTime, Slot};
use crate::cluster::{NodeId, SlotSet};
use crate::resp::{CommandError, Reply};
use crate::state::search::{Step, Task};
use crate::state::{CommandResult, Outcome, Server, ServerContext};

use super::search::calls::{Calls, Results};
use super::search::protocol::{Failure, Request, Response};
use super::sweep::{self, Prefix, Sweep, SweepRequest};
use super::task::{SearchContext, ready, scheduler, shards, writes};

/// A purge is refused while this many tasks run without a client. The other tasks are bounded by `maxclients`.
const DETACHED_TASKS_MAX: usize = 256;
/// The delay, in microseconds, after a round that completed no slot.
const RETRY_US: u64 = 50_000;
/// Rounds without progress are repeated for `cluster-node-timeout` plus this many microseconds, which is long enough
/// for a failover.
const ELECTION_US: u64 = 10_000_000;

struct PurgeTask {
    scope: Scope,
    has_left_command: bool,
}

enum Scope {
    Standalone(Box<Sweep>),
    Cluster(Box<Rounds>),
}

struct Rounds {
    prefix: Prefix,
    /// The slots that may still have old keys or records.
    left: SlotSet,
    /// The requests of the running round.
    calls: Option<Calls>,
    /// When progress stalled: the end of the first round that completed no slot since the last round that did.
    stalled_at: Option<MonoTime>,
    deleted: u64,
    _charge: Charge,
}

/// Runs a purge to complete the current command. A client that has turned replies off does not wait for it.
pub fn run_command(cx: &mut ServerContext<'_>, prefix: Prefix) -> CommandResult {
    let server = &*cx.server;
    if server.search.tasks.values().filter(|running| running.caller.is_none()).count() >= DETACHED_TASKS_MAX {
        return Err(CommandError::coded("TRYAGAIN Too many purges are running that no client waits for"));
    }
    if server.memory_budget().is_exhausted(Account::Queries) {
        return Err(CommandError::coded("OOM Running purges and search queries have exhausted 'working-memory'"));
    }
    let scope = if server.cluster.is_some() {
        let pinned = server.keyspace.pinned_databases().slot(prefix.db);
        let left: SlotSet = Slot::all().filter(|&slot| pinned.is_none_or(|only| only == slot)).collect();
        let bytes = size_of::<Rounds>() + prefix.bytes.len();
        let _charge = server.keyspace.ledger().charge(Account::Queries, bytes);
        Scope::Cluster(Box::new(Rounds { prefix, left, calls: None, stalled_at: None, deleted: 0, _charge }))
    } else {
        Scope::Standalone(Box::new(Sweep::new(&server.keyspace, prefix)?))
    };
    let task = PurgeTask { scope, has_left_command: false };
    if scheduler::may_wait(cx) {
        return scheduler::run_command(cx, task);
    }
    scheduler::spawn(&mut cx.server.search, &cx.server.keyspace, task);
    cx.reply.null();
    Ok(Outcome::Done)
}

impl Task for PurgeTask {
    fn step(&mut self, server: &mut Server, reply: &mut Reply<'_>) -> Result<Step<()>, CommandError> {
        // Start in a later step. Inside the command, deletions in different slots would be propagated as one
        // transaction.
        if !std::mem::replace(&mut self.has_left_command, true) {
            return Ok(Step::Wait(server.now.mono));
        }
        let deleted = match &mut self.scope {
            Scope::Standalone(sweep) => match sweep.step(server).map_err(incomplete)? {
                Some(swept) => swept.deleted,
                None if sweep.must_wait(server) => return Ok(writes::wait(server)),
                None => return Ok(Step::More),
            },
            Scope::Cluster(rounds) => {
                let Some(calls) = &mut rounds.calls else {
                    rounds.ask_owners(&mut SearchContext::of(server));
                    return Ok(Step::More);
                };
                // The duration of a round depends on the number of keys, so it has no timeout.
                let results = ready!(calls.step(server, MonoTime(u64::MAX)));
                ready!(rounds.end_round(&mut SearchContext::of(server), results).map_err(incomplete)?)
            }
        };
        reply.int(i64::try_from(deleted).unwrap_or(i64::MAX));
        Ok(Step::Done(()))
    }

    fn outlives_client(&self) -> bool {
        true
    }
}

impl Rounds {
    fn ask_owners(&mut self, cx: &mut SearchContext<'_>) {
        self.calls = Some(Calls::default());
        let nodes = cx.cluster.into_iter().flat_map(|cluster| cluster.nodes().iter());
        for (_, owner) in nodes.filter(|(_, node)| node.slot_count > 0 && !node.is_suspect()) {
            let slots = owner.slots.iter().filter(|slot| self.left.has(*slot));
            self.ask(cx, owner.id, slots.map(|slot| slot.index() as u16).collect(), None);
        }
    }

    fn ask(&mut self, cx: &mut SearchContext<'_>, node: NodeId, slots: Vec<u16>, source: Option<NodeId>) {
        if !slots.is_empty() {
            let source = source.map(|id| id.as_bytes().to_vec());
            let request = Request::Sweep(SweepRequest { prefix: self.prefix.clone(), slots, source });
            self.calls.get_or_insert_default().add(cx, &[node], &request);
        }
    }

    /// Evaluates a finished round. When the purge is complete, returns the number of deleted keys. If slots were
    /// migrating, the next round includes their targets.
    fn end_round(&mut self, cx: &mut SearchContext<'_>, results: Results) -> Result<Step<u64>, CommandError> {
        self.calls = None;
        let left_before = self.left.len();
        let mut cause = None;
        for (node, result) in results {
            match result {
                Ok(Response::Swept(swept)) => {
                    self.deleted = self.deleted.saturating_add(swept.deleted);
                    self.left = self.left.without(&sweep::slot_set(&swept.slots));
                    for (target, slots) in swept.migrating {
                        self.ask(cx, NodeId::parse(&target).ok_or_else(shards::unexpected)?, slots, Some(node));
                    }
                }
                Ok(_) => return Err(shards::unexpected().into()),
                Err(Failure::Unavailable(why)) => cause = Some(why),
                Err(failure) => return Err(failure.into()),
            }
        }
        let Some(slot) = self.left.iter().next() else { return Ok(Step::Done(self.deleted)) };
        if self.left.len() < left_before {
            self.stalled_at = None;
            return Ok(Step::More);
        }
        let limit_us = (cx.config.cluster_node_timeout as u64).saturating_mul(1000).saturating_add(ELECTION_US);
        if cx.now.mono.since(*self.stalled_at.get_or_insert(cx.now.mono)) < limit_us {
            return Ok(Step::Wait(cx.now.mono.plus_us(RETRY_US)));
        }
        let cause = cause.unwrap_or_else(|| format!("slot {slot} is not served, or its migration was interrupted"));
        Err(CommandError::coded(format!("CLUSTERDOWN CACHE.PURGE needs every shard: {cause}")))
    }
}

fn incomplete(error: CommandError) -> CommandError {
    CommandError::coded(format!("{error} (some keys may have been deleted)"))
}
