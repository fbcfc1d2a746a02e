//! Requests of the search protocol to several masters at once, this node included.

use crate::base::MonoTime;
use crate::cluster::NodeId;
use crate::service::task::SearchContext;
use crate::service::task::call::{CHECK_US, RemoteCall, check_wait};
use crate::service::task::refusal::Protocol;
use crate::state::Server;
use crate::state::search::Step;

use super::protocol::{self, Failure, Request, Response};
use super::shard::Execution;
use super::writes;

/// Requests in flight.
#[derive(Default)]
pub(crate) struct Calls(Vec<Call>);

struct Call {
    node: NodeId,
    state: State,
}

enum State {
    Local(Box<Execution>),
    Remote(RemoteCall),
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
        let name = if request.writes() { "_FT.WRITE" } else { "_FT.READ" };
        let payload = protocol::encode(request);
        let command = [name.as_bytes(), request.version(), &payload];
        for &node in nodes {
            let state = if Some(node) == myself {
                State::Local(Box::new(Execution::new(cx.now.mono, request.clone())))
            } else {
                match RemoteCall::send(cx, node, Protocol::Search, &command) {
                    Ok(remote) => State::Remote(remote),
                    Err(failure) => State::Done(Err(failure)),
                }
            };
            self.0.push(Call { node, state });
        }
    }

    /// Completes when every request has a result. After `deadline`, the missing ones fail.
    pub(crate) fn step(&mut self, server: &mut Server, deadline: MonoTime) -> Step<Results> {
        // Poll more often during a local call, because no reply wakes the task when a postponed local write can
        // continue.
        let has_local = self.0.iter().any(|call| matches!(call.state, State::Local(_)));
        let interval_us = if has_local { writes::RETRY_US } else { CHECK_US };
        let check_at = deadline.min(server.now.mono.plus_us(interval_us));

        let mut has_local_work = false;
        let mut is_complete = true;
        for call in &mut self.0 {
            let polled = match &mut call.state {
                State::Done(_) => continue,
                State::Remote(remote) => remote.poll(server, deadline),
                State::Local(execution) if execution.must_wait(server) => {
                    check_wait(server, call.node, deadline).map(|()| None)
                }
                State::Local(execution) => {
                    let stepped = execution.step_locally(server);
                    has_local_work |= matches!(stepped, Ok(None));
                    stepped
                }
            };
            match polled.transpose() {
                Some(result) => call.state = State::Done(result),
                None => is_complete = false,
            }
        }
        if is_complete {
            Step::Done(self.take_results())
        } else if has_local_work {
            Step::More
        } else {
            Step::Wait(check_at)
        }
    }

    fn take_results(&mut self) -> Results {
        let mut results = Vec::new();
        for call in self.0.drain(..) {
            if let State::Done(result) = call.state {
                results.push((call.node, result));
            }
        }
        results
    }
}
