//! Requests to several masters at once, this node included, and the policy for retries.

use std::ops::RangeInclusive;

use crate::base::slot::SLOTS;
use crate::base::time::MonoTime;
use crate::cluster::Cluster;
use crate::cluster::node::{Node, NodeId};
use crate::config::Config;
use crate::resp::CommandError;
use crate::server::search::{Inbox, Step};
use crate::server::{Server, peer};
use crate::service::search::SearchContext;

use super::protocol::{self, Failure, Request, Response};
use super::shard::Execution;
use super::{links, writes};

/// How often a waiting task checks its deadline and the health of the nodes, in microseconds.
const CHECK_US: u64 = 100_000;
/// How long a command is retried while a shard is unavailable. This is long enough for a fast failover.
const RETRY_US_MAX: u64 = 2_000_000;
/// The error text that follows the name of a node that lacks a feature.
const OLDER_VERSION: &str = ", which runs an older version; upgrade every master";

/// The error of a node that cannot decode a request.
const MALFORMED: &str = "ERR Malformed search message";

/// Requests in flight.
#[derive(Default)]
pub(crate) struct Calls(Vec<(NodeId, Call)>);

enum Call {
    Local(Box<Execution>),
    Remote(Inbox),
    Done(Result<Response, Failure>),
}

/// The outcome of each request.
pub(crate) type Results = Vec<(NodeId, Result<Response, Failure>)>;

impl Calls {
    /// Sends one request to each of these nodes.
    pub(super) fn to(cx: &mut SearchContext<'_>, nodes: &[NodeId], request: &Request) -> Calls {
        let mut calls = Calls::default();
        calls.add(cx, nodes, request);
        calls
    }

    pub(crate) fn add(&mut self, cx: &mut SearchContext<'_>, nodes: &[NodeId], request: &Request) {
        let myself = cx.cluster.map(|cluster| cluster.nodes().myself().id);
        let (name, payload) = (if request.writes() { "_FT.WRITE" } else { "_FT.READ" }, protocol::encode(request));
        for &node in nodes {
            let call = if Some(node) == myself {
                Call::Local(Box::new(Execution::new(cx.now.mono, request.clone())))
            } else {
                let inbox = links::send(cx, node, &[name.as_bytes(), request.version(), &payload]);
                inbox.map_or_else(
                    || Call::Done(Err(unavailable(cx.cluster, node, "its address is unknown"))),
                    Call::Remote,
                )
            };
            self.0.push((node, call));
        }
    }

    /// Completes when every request has a result. After `deadline`, the missing ones fail.
    pub(crate) fn step(&mut self, server: &mut Server, deadline: MonoTime) -> Step<Results> {
        let (now, mut state) = (server.now.mono, Step::Done(()));
        // Poll more often during a local call, because no reply wakes the task when a postponed local write can
        // continue.
        let has_local = self.0.iter().any(|(_, call)| matches!(call, Call::Local(_)));
        let check_at = deadline.min(now.plus_us(if has_local { writes::RETRY_US } else { CHECK_US }));
        for (node, call) in &mut self.0 {
            let result = match call {
                Call::Done(_) => continue,
                Call::Local(execution) if execution.must_wait(server) => None,
                Call::Local(execution) => {
                    let Some(result) = execution.step_locally(server).transpose() else {
                        state = Step::More;
                        continue;
                    };
                    Some(result)
                }
                Call::Remote(inbox) => inbox.take().map(|reply| match reply {
                    Ok(payload) => match protocol::decode(&payload).unwrap_or_else(|error| Err(error.into())) {
                        // This node has parsed the same definition or query, so the other node must run an older
                        // version.
                        Err(Failure::Error(line)) if line.ends_with(" is not supported") => Err(Failure::Error(
                            format!("{line} by {}{OLDER_VERSION}", name_of(server.cluster.as_deref(), *node)),
                        )),
                        Err(Failure::Error(line)) if line == CommandError::Syntax.to_string() => {
                            Err(refusal(server, *node, MALFORMED))
                        }
                        result => result,
                    },
                    Err(line) => Err(refusal(server, *node, &line)),
                }),
            };
            match result {
                Some(result) => *call = Call::Done(result),
                None if !is_healthy(server.cluster.as_deref(), *node) => {
                    *call = Call::Done(Err(unavailable(server.cluster.as_deref(), *node, "it is failing")))
                }
                None if now >= deadline => {
                    *call = Call::Done(Err(unavailable(server.cluster.as_deref(), *node, "no reply in time")))
                }
                None if matches!(state, Step::Done(())) => state = Step::Wait(check_at),
                None => {}
            }
        }
        let result = |(node, call)| if let Call::Done(result) = call { Some((node, result)) } else { None };
        match state {
            Step::Done(()) => Step::Done(self.0.drain(..).filter_map(result).collect()),
            Step::More => Step::More,
            Step::Wait(until) => Step::Wait(until),
        }
    }
}

/// The deadline of a command, and the delays between its attempts.
pub(crate) struct Attempts {
    started: MonoTime,
    pub deadline: MonoTime,
    failures: u32,
    next_at: MonoTime,
}

impl Attempts {
    pub(crate) fn new(config: &Config, now: MonoTime) -> Attempts {
        let started = now;
        let mut attempts = Attempts { started, deadline: started, failures: 0, next_at: started };
        attempts.set_timeout(config.search_timeout as u64);
        attempts
    }

    /// Sets the deadline to `ms` milliseconds after the start of the command. Zero means no timeout.
    pub(super) fn set_timeout(&mut self, ms: u64) {
        let us = if ms == 0 { u64::MAX } else { ms.saturating_mul(1000) };
        self.deadline = MonoTime(self.started.0.saturating_add(us));
    }

    /// Restarts `search-timeout` from now. The time limit for retries still counts from the start of the command.
    pub(super) fn restart_timeout(&mut self, server: &Server) {
        self.deadline = Attempts::new(&server.config, server.now.mono).deadline;
    }

    /// The time of the next attempt, if it has not come yet.
    pub(crate) fn delayed_until(&self, server: &Server) -> Option<MonoTime> {
        (server.now.mono < self.next_at).then_some(self.next_at)
    }

    /// Schedules another attempt, or returns the command's error.
    pub(crate) fn retry(&mut self, server: &Server, failure: Failure) -> Result<(), CommandError> {
        let now = server.now.mono;
        // The first few failures are retried even after `RETRY_US_MAX`, so that one slow attempt does not use up the
        // retries.
        let has_time = now < self.deadline && (now.since(self.started) < RETRY_US_MAX || self.failures < 3);
        if matches!(failure, Failure::Error(_)) || !has_time {
            return Err(failure.into());
        }
        self.next_at = now.plus_us(if self.failures == 0 { 0 } else { 1000 << self.failures.min(6) });
        self.failures += 1;
        Ok(())
    }
}

/// The masters that own slots.
pub(crate) fn owners(cluster: Option<&Cluster>) -> Result<Vec<NodeId>, Failure> {
    let owners = cluster_of(cluster)?.nodes().iter().map(|(_, node)| node).filter(|node| node.slot_count > 0);
    let (mut ids, mut slots) = (Vec::new(), 0);
    for owner in owners {
        if !is_healthy(cluster, owner.id) {
            return Err(unavailable(cluster, owner.id, "it is failing"));
        }
        ids.push(owner.id);
        slots += owner.slot_count;
    }
    if slots < SLOTS {
        return Err(Failure::Unavailable("some slots have no master".to_owned()));
    }
    Ok(ids)
}

/// Checks that every slot is in exactly one of the ranges that the shards have reported.
pub(crate) fn check_partition(mut ranges: Vec<RangeInclusive<usize>>) -> Result<(), Failure> {
    ranges.sort_unstable_by_key(|range| *range.start());
    match ranges.iter().try_fold(0, |next, range| range.end().checked_add(1).filter(|_| *range.start() == next)) {
        Some(SLOTS) => Ok(()),
        _ => Err(Failure::Unavailable("the masters disagree about the owners of some slots".to_owned())),
    }
}

pub(super) fn cluster_of(cluster: Option<&Cluster>) -> Result<&Cluster, Failure> {
    cluster.ok_or_else(|| CommandError::err("This instance has cluster support disabled").into())
}

/// The failure for a response of the wrong kind.
pub(crate) fn unexpected() -> Failure {
    CommandError::err("A shard has sent the response to another request").into()
}

fn node_of(cluster: Option<&Cluster>, id: NodeId) -> Option<&Node> {
    let nodes = cluster?.nodes();
    nodes.get(nodes.find(&id)?)
}

pub(crate) fn is_healthy(cluster: Option<&Cluster>, id: NodeId) -> bool {
    node_of(cluster, id).is_some_and(|node| !node.is_suspect())
}

fn name_of(cluster: Option<&Cluster>, id: NodeId) -> String {
    node_of(cluster, id)
        .map_or_else(|| id.as_str().to_owned(), |node| format!("{}:{}", node.address.ip, node.address.port))
}

pub(crate) fn unavailable(cluster: Option<&Cluster>, node: NodeId, why: &str) -> Failure {
    Failure::Unavailable(format!("{}: {why}", name_of(cluster, node)))
}

/// The failure for an error line of another node, or of the link to it.
pub(crate) fn refusal(server: &Server, node: NodeId, line: &str) -> Failure {
    let name = name_of(server.cluster.as_deref(), node);
    let error = match line.split(' ').next() {
        _ if peer::denies_access(line) => {
            format!("ERR {name} refuses this node's search requests; check masteruser and masterauth ({line})")
        }
        Some("ERR") if line.starts_with("ERR unknown command") => {
            format!("ERR {name} does not support Russet's search; upgrade every master")
        }
        Some("ERR") if line.starts_with(MALFORMED) || line.starts_with("ERR Unsupported version of the search") => {
            format!("ERR This command is not supported by {name}{OLDER_VERSION}")
        }
        Some("ERR" | "MISCONF" | "NOREPLICAS") => format!("{line} (at {name})"),
        _ => return unavailable(server.cluster.as_deref(), node, line),
    };
    Failure::Error(error)
}
