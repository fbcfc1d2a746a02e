//! One request to another shard: sending it, polling for its response, and deciding how long to wait.

use serde::de::DeserializeOwned;

use crate::base::MonoTime;
use crate::cluster::NodeId;
use crate::state::Server;
use crate::state::search::Inbox;

use super::message::{self, Failure};
use super::refusal::{self, Protocol};
use super::shards::{is_healthy, unavailable};
use super::{SearchContext, links};

/// How often a waiting task checks its deadline and the health of the nodes, in microseconds.
pub(crate) const CHECK_US: u64 = 100_000;

/// A request in flight. Its response wakes the task that sent it.
pub(crate) struct RemoteCall {
    node: NodeId,
    protocol: Protocol,
    inbox: Inbox,
}

impl RemoteCall {
    /// Sends a command to `node` for the current task.
    pub(crate) fn send(
        cx: &mut SearchContext<'_>,
        node: NodeId,
        protocol: Protocol,
        command: &[&[u8]],
    ) -> Result<RemoteCall, Failure> {
        match links::send(cx, node, command) {
            Some(inbox) => Ok(RemoteCall { node, protocol, inbox }),
            None => Err(unavailable(cx.cluster, node, "its address is unknown")),
        }
    }

    /// Takes the response. Returns None if the task should keep waiting for it.
    pub(crate) fn poll<T: DeserializeOwned>(&self, server: &Server, deadline: MonoTime) -> Result<Option<T>, Failure> {
        let cluster = server.cluster.as_deref();
        let Some(reply) = self.inbox.take() else {
            check_wait(server, self.node, deadline)?;
            return Ok(None);
        };
        let payload = reply.map_err(|line| refusal::explain_reply(cluster, self.node, self.protocol, &line))?;
        let response: Result<T, Failure> = message::decode(&payload)?;
        match response {
            Ok(response) => Ok(Some(response)),
            Err(Failure::Error(line)) if self.protocol == Protocol::Search => {
                Err(refusal::explain_search_error(cluster, self.node, line))
            }
            Err(failure) => Err(failure),
        }
    }
}

/// Fails if a task should no longer wait for `node`, which has not responded yet.
pub(crate) fn check_wait(server: &Server, node: NodeId, deadline: MonoTime) -> Result<(), Failure> {
    let cluster = server.cluster.as_deref();
    if !is_healthy(cluster, node) {
        return Err(unavailable(cluster, node, "it is failing"));
    }
    if server.now.mono >= deadline {
        return Err(unavailable(cluster, node, "no reply in time"));
    }
    Ok(())
}
