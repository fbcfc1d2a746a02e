//! Requests of the search protocol to several masters at once, this node included.

use crate::base::time::MonoTime;
use crate::cluster::node::NodeId;
use crate::resp::CommandError;
use crate::server::Server;
use crate::server::search::{Inbox, Step};
use crate::service::task::SearchContext;
use crate::service::task::shards::{MALFORMED, OLDER_VERSION, is_healthy, name_of, refusal, unavailable};

use super::protocol::{self, Failure, Request, Response};
use super::shard::Execution;
use super::{links, writes};

/// How often a waiting task checks its deadline and the health of the nodes, in microseconds.
const CHECK_US: u64 = 100_000;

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
