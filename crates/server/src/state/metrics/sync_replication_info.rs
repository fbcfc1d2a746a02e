//! INFO's fields on synchronous replication.

use std::fmt::Write;

use super::field_text::fields;
use crate::state::Server;
use crate::state::sync_replication::State;

pub(super) fn write(server: &Server, out: &mut String) {
    let state = server.sync_replication.as_ref().map_or(State::Off, |sync| sync.status.state);
    fields! { out; "sync_replication_state": state.name(); }
    fields! { out; "sync_replication_guaranteed": u8::from(state == State::Active); }
    let Some(sync) = server.sync_replication.as_deref() else { return };
    if state == State::Off {
        return;
    }
    // Replace commas and equal signs, because client libraries parse INFO values that contain them as lists.
    fields! { out; "sync_replication_reason": sync.status.reason.replace([',', '='], ";"); }
    let Some(record) = sync.record() else { return };
    fields! { out; "sync_replication_shard": sync.stored.shard; }
    fields! { out; "sync_replication_term": record.version.term.number; }
    fields! { out; "sync_replication_set": record.shown_members(); }
    fields! { out; "sync_replication_replicas": record.members.len().saturating_sub(1); }
    fields! { out; "sync_replication_voters": record.voters.len(); }
    // The sentinels may have replaced this master with a server outside the in-sync set. It then still reports itself
    // as a member, so that they can choose it again.
    let is_waiting_member =
        !server.is_replica() && record.has_member(sync.stored.copy) && sync.proposer.has_surveyed(record);
    let is_promotable = state == State::InSync || sync.is_leading || is_waiting_member;
    fields! { out; "sync_replication_member": u8::from(is_promotable); }
    let stats = &sync.stats;
    fields! { out; "sync_replication_uncommitted_bytes": sync.members.uncommitted_bytes(); }
    fields! { out; "sync_replication_commits": stats.commits; }
    fields! { out; "sync_replication_commit_usec": stats.commit_us; }
    let recent = stats.recent_latency();
    fields! { out; "sync_replication_commit_p50_usec": recent.percentile_ns(50.0) / 1000; }
    fields! { out; "sync_replication_commit_p99_usec": recent.percentile_ns(99.0) / 1000; }
    fields! { out; "sync_replication_replicas_added": stats.replicas_added; }
    fields! { out; "sync_replication_replicas_dropped": stats.replicas_dropped; }
    fields! { out; "sync_replication_clients_closed": stats.clients_closed; }
}
