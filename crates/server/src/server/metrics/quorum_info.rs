//! INFO's fields on synchronous replication.

use std::fmt::Write;

use super::info::fields;
use crate::server::Server;
use crate::server::quorum::State;

pub(super) fn write(server: &Server, out: &mut String) {
    let state = server.quorum.as_ref().map_or(State::Off, |quorum| quorum.status.state);
    fields! { out; "sync_replication_state": state.name(); }
    fields! { out; "sync_replication_guaranteed": u8::from(state == State::Active); }
    let Some(quorum) = server.quorum.as_deref().filter(|_| state != State::Off) else { return };
    // Clients parse values with commas and equal signs as lists.
    fields! { out; "sync_replication_reason": quorum.status.reason.replace([',', '='], ";"); }
    let Some(record) = quorum.record() else { return };
    fields! { out; "sync_replication_shard": quorum.stored.shard; }
    fields! { out; "sync_replication_term": record.version.term.number; }
    fields! { out; "sync_replication_set": record.shown_members(); }
    fields! { out; "sync_replication_replicas": record.members.len().saturating_sub(1); }
    fields! { out; "sync_replication_voters": record.voters.len(); }
    // The sentinels may have replaced this master by a server outside the set. They must then be able to choose it again.
    let is_waiting_member =
        !server.is_replica() && record.has_member(quorum.stored.copy) && quorum.proposer.has_surveyed(record);
    let is_promotable = state == State::InSync || quorum.is_leading || is_waiting_member;
    fields! { out; "sync_replication_member": u8::from(is_promotable); }
    let stats = &quorum.stats;
    fields! { out; "sync_replication_uncommitted_bytes": quorum.members.uncommitted_bytes(); }
    fields! { out; "sync_replication_commits": stats.commits; }
    fields! { out; "sync_replication_commit_usec": stats.commit_us; }
    let recent = stats.recent_latency();
    fields! { out; "sync_replication_commit_p50_usec": recent.percentile_ns(50.0) / 1000; }
    fields! { out; "sync_replication_commit_p99_usec": recent.percentile_ns(99.0) / 1000; }
    fields! { out; "sync_replication_replicas_added": stats.replicas_added; }
    fields! { out; "sync_replication_replicas_dropped": stats.replicas_dropped; }
    fields! { out; "sync_replication_clients_closed": stats.clients_closed; }
}
