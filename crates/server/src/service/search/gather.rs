//! Collects the results of a query from all shards, so that every document is seen exactly once.
//!
//! Each shard reports the slots that its result covers, and together these must partition all slots. In a key-by-key
//! migration, keys move only from the source to the target, so the target is queried afterwards for the keys that the
//! source no longer had. Likewise, if a shard loses a slot during the query, the slot's new owner is queried
//! afterwards.

use crate::base::MonoTime;
use crate::cluster::NodeId;
use crate::search::Partial;
use crate::service::task::{SearchContext, shards};
use crate::state::Server;
use crate::state::search::Step;

use super::calls::Calls;
use super::protocol::{Failure, Query, Request, Response};
use super::ready;

pub(super) struct Gather {
    query: Query,
    /// When the query times out.
    expires_at: MonoTime,
    calls: Calls,
    /// The results of the first round, once it is complete.
    partials: Vec<Partial>,
    /// The masters of the second round, which may own no slots yet.
    pub(crate) targets: Vec<NodeId>,
}

impl Gather {
    pub(super) fn new(cx: &mut SearchContext<'_>, query: Query) -> Result<Gather, Failure> {
        let owners = shards::owners(cx.cluster)?;
        Ok(Gather {
            calls: Calls::to(cx, &owners, &Request::Query(query.clone())),
            expires_at: MonoTime(cx.now.mono.0.saturating_add(query.timeout_us)),
            query,
            partials: Vec::new(),
            targets: Vec::new(),
        })
    }

    pub(super) fn step(&mut self, server: &mut Server, deadline: MonoTime) -> Result<Step<Vec<Partial>>, Failure> {
        let is_first_round = self.partials.is_empty();
        let mut ranges = Vec::new();
        let mut all_moved = Vec::new();
        for (_, result) in ready!(self.calls.step(server, deadline)) {
            let Response::Rows { partial, slots, moved } = result? else { return Err(shards::unexpected()) };
            self.partials.push(partial);
            ranges.extend(slots);
            all_moved.extend(moved);
        }
        if is_first_round {
            shards::check_partition(ranges)?;
        }
        if !is_first_round || all_moved.is_empty() {
            return Ok(Step::Done(std::mem::take(&mut self.partials)));
        }
        self.query.timeout_us = self.expires_at.since(server.now.mono);
        for moved in all_moved {
            let target = NodeId::parse(&moved.target).ok_or_else(shards::unexpected)?;
            self.targets.push(target);
            self.calls.add(
                &mut SearchContext::of(server),
                &[target],
                &Request::Query(Query { moved: Some(moved), ..self.query.clone() }),
            );
        }
        Ok(Step::More)
    }
}
