//! The findings of a check, with their codes and severities.

use serde::Serialize;

/// The stable names of the findings of `russet cluster check`.
pub const CODES: [&str; 35] = [
    "unreachable",
    "cluster-down",
    "uncovered-slots",
    "open-slots",
    "incomplete-restore",
    "disagreement",
    "suspected",
    "loading",
    "few-masters",
    "empty-master",
    "no-replica",
    "no-failover",
    "peer-access",
    "min-replicas",
    "paused",
    "write-failed",
    "maxclients",
    "certificate",
    "replica-down",
    "replica-lag",
    "replica-diverged",
    "replica-uncompressed",
    "sync-replication",
    "single-host",
    "host-loss",
    "zone-loss",
    "persistence",
    "memory",
    "mixed-versions",
    "config-differs",
    "pinned-databases",
    "acl-differs",
    "open-bus",
    "ignored-password",
    "not-checked",
];

/// The stable names of the findings that `russet check` adds.
pub const DEPLOYMENT_CODES: [&str; 4] = ["quorum", "tilt", "renamed-command", "stall"];

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// Requests are currently failing.
    Critical,
    /// Redundancy or security is reduced.
    Warning,
    Notice,
}

#[derive(Debug, Serialize)]
pub struct Finding {
    pub severity: Severity,
    pub code: &'static str,
    pub message: String,
    pub remedy: String,
}
