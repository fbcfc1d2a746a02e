//! A server's role, version and availability, as its INFO and its errors show them.

use crate::admin::address::Address;
use crate::admin::{Error, ErrorKind, Node, Result};

/// Error replies that a failover, a restart or a slot migration causes.
pub(super) const UNAVAILABLE: [&str; 9] =
    ["MOVED", "ASK", "TRYAGAIN", "CLUSTERDOWN", "LOADING", "READONLY", "MASTERDOWN", "NOREPLICAS", "BUSY"];

pub(super) fn is_same(one: &Node, other: &Node) -> bool {
    one.info.text("run_id") == other.info.text("run_id")
}

pub(super) fn is_master(node: &Node) -> bool {
    node.info.text("role") == "master"
}

/// The major and minor version of Redis that the server is compatible with.
pub(super) fn version(node: &Node) -> (u32, u32) {
    let mut parts = node.info.text("redis_version").split('.').map(|part| part.parse().unwrap_or(0));
    (parts.next().unwrap_or(0), parts.next().unwrap_or(0))
}

pub(super) fn is_failing_over(node: &Node) -> bool {
    !matches!(node.info.text("master_failover_state"), "" | "no-failover")
}

pub(super) fn upstream(node: &Node) -> Option<Address> {
    format!("{}:{}", node.info.text("master_host"), node.info.text("master_port")).parse().ok()
}

/// Whether `replica` replicates from `master`. The replication ID is compared too, because the replica may know its
/// master under another name.
pub(super) fn follows(replica: &Node, master: &Node) -> bool {
    let shares_history = replica.info.text("master_replid") == master.info.text("master_replid");
    upstream(replica).is_some_and(|address| address == master.address || shares_history)
}

/// Did a failover, a restart, a slot migration or a slow script cause this error?
pub(super) fn is_unavailable(error: &Error) -> bool {
    error.is_connection_failure() || UNAVAILABLE.contains(&error.code())
}

/// Converts the error for an unknown or forbidden command to None.
pub(super) fn optional<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(error) if is_unavailable(&error) => Err(error),
        Err(Error { kind: ErrorKind::Reply | ErrorKind::Denied, .. }) => Ok(None),
        result => result.map(Some),
    }
}
