//! INFO's section on replication.

use std::fmt::Write;

use crate::base::{MonoTime, ReplOffset};
use crate::persistence::aof::AofState;
use crate::replication::Absent;
use crate::replication::master_link::Master;
use crate::replication::replicas::Stage;

use super::field_text::fields;
use crate::state::older_replicas::Lockout;
use crate::state::{ClientId, Server};

/// Writes the section, for a master or a replica.
pub(crate) fn write(server: &Server, out: &mut String) {
    let now = server.now.mono;
    match &server.replication.master {
        None => {
            fields! { out; "role": "master"; }
        }
        Some(master) => {
            fields! { out; "role": "slave"; }
            write_master(server, master, now, out);
        }
    }
    write_replicas(server, now, out);
    let mut waiting = 0;
    let mut lost = 0;
    let mut lost_bytes = 0;
    for place in server.replication.places.iter() {
        match place.absent {
            Absent::Snapshot(_) => waiting += 1,
            Absent::Replica(_) => {
                lost += 1;
                lost_bytes = lost_bytes.max(server.replication.log.end().bytes_since(place.offset));
            }
        }
    }
    // Replicas that got a snapshot on one connection and did not ask for the stream on the other one yet.
    fields! { out; "replicas_waiting_psync": waiting; }
    // Disconnected replicas, and the log bytes retained for the one furthest behind.
    fields! { out; "lost_replicas": lost; }
    fields! { out; "lost_replicas_bytes": lost_bytes; }
    write_lockouts(server, out);
    let replication = &server.replication;
    let config = &server.config;
    fields! { out; "master_failover_state": replication.failover.name(); }
    fields! { out; "master_replid": replication.replid; }
    fields! { out; "master_replid2": replication.replid2; }
    fields! { out; "master_repl_offset": server.repl_offset(); }
    fields! { out; "second_repl_offset": replication.second_repl_offset; }
    fields! { out; "repl_backlog_active": u8::from(replication.is_active); }
    fields! { out; "repl_backlog_size": config.repl_backlog_size; }
    let (first, length) = match replication.is_active {
        true => (replication.log.start().0 + 1, replication.log.end() - replication.log.start()),
        false => (0, 0),
    };
    fields! { out; "repl_backlog_first_byte_offset": first; }
    fields! { out; "repl_backlog_histlen": length; }
    write_compression(server, out);
    super::sync_replication_info::write(server, out);
}

fn write_master(server: &Server, master: &Master, now: MonoTime, out: &mut String) {
    let seconds_since = |then: MonoTime| now.since(then) / 1_000_000;
    let offset = server.replication.applied_offset();
    fields! { out; "master_host": master.host; }
    fields! { out; "master_port": master.port; }
    fields! { out; "master_link_status": if master.is_up() { "up" } else { "down" }; }
    let idle = if master.is_up() { seconds_since(master.last_io) as i64 } else { -1 };
    fields! { out; "master_last_io_seconds_ago": idle; }
    fields! { out; "master_sync_in_progress": u8::from(master.is_syncing()); }
    fields! { out; "master_sync_refused": u8::from(master.is_refused(now)); }
    fields! { out; "master_safety_copy_failed": u8::from(master.is_safety_copy_overdue()); }
    fields! { out; "slave_read_repl_offset": offset + (master.stream.len() + master.early.bytes()) as u64; }
    fields! { out; "slave_repl_offset": offset; }
    // The buffer of a dual-channel full sync, under both Redis's and Valkey's field names.
    fields! { out; "replica_full_sync_buffer_size": master.early.bytes(); }
    fields! { out; "replica_full_sync_buffer_peak": master.early.peak; }
    fields! { out; "replicas_repl_buffer_size": master.early.bytes(); }
    fields! { out; "replicas_repl_buffer_peak": master.early.peak; }
    if master.is_syncing() {
        let (total, read) = master.snapshot_bytes;
        let total = total.map_or(-1, |total| total as i64);
        fields! { out; "master_sync_total_bytes": total; }
        fields! { out; "master_sync_read_bytes": read; }
        fields! { out; "master_sync_left_bytes": if total < 0 { -1 } else { total - read as i64 }; }
        let percent = if total <= 0 { 0.0 } else { read as f64 * 100.0 / total as f64 };
        fields! { out; "master_sync_perc": format_args!("{percent:.2}"); }
        fields! { out; "master_sync_last_io_seconds_ago": seconds_since(master.last_io); }
    }
    if !master.is_up() {
        fields! { out; "master_link_down_since_seconds": master.down_since.map_or(-1, |since| seconds_since(since) as i64); }
        if master.awaits_disk {
            fields! { out; "master_link_down_reason": "disk-write-error"; }
        } else if master.is_safety_copy_overdue() {
            fields! { out; "master_link_down_reason": "safety-copy-failed"; }
        } else if master.foreign_syncs > 0 {
            fields! { out; "master_link_down_reason": "master-of-another-shard"; }
        } else if master.is_refused(now) {
            fields! { out; "master_link_down_reason": "master-lost-data"; }
        } else if master.unsupported_snapshots > 0 {
            fields! { out; "master_link_down_reason": "unsupported-snapshot"; }
        }
    } else if let Some(since) = master.up_since {
        fields! { out; "master_link_up_since_seconds": seconds_since(since); }
    }
    let link_stats = &server.replication_state.link_stats;
    fields! { out; "master_current_sync_attempts": link_stats.current_attempts; }
    fields! { out; "master_total_sync_attempts": link_stats.total_attempts; }
    fields! { out; "total_disconnect_time_sec": link_stats.outages_us(master, now) / 1_000_000; }
    fields! { out; "master_link_compression": if master.is_compressed() { "zstd" } else { "no" }; }
    fields! { out; "slave_priority": server.config.replica_priority; }
    fields! { out; "slave_read_only": u8::from(server.config.replica_read_only); }
    fields! { out; "replica_announced": u8::from(server.config.replica_announced); }
}

fn write_replicas(server: &Server, now: MonoTime, out: &mut String) {
    let replicas = &server.replication.replicas;
    let mut listed: Vec<_> = replicas.iter().filter(|(_, replica)| replica.is_listed()).collect();
    // As in Valkey, the snapshot connection of a dual-channel sync is listed first.
    listed.sort_by_key(|(_, replica)| matches!(replica.stage, Stage::Parallel) && replica.version.is_some());
    fields! { out; "connected_slaves": listed.len(); }
    if server.config.min_replicas_to_write > 0 && server.config.min_replicas_max_lag > 0 {
        let good = replicas.count_good(now, server.config.min_replicas_max_lag as u64);
        fields! { out; "min_slaves_good_slaves": good; }
    }
    for (index, (client, replica)) in listed.into_iter().enumerate() {
        let ip = server.replica_ip(ClientId(client));
        let lag = if replica.is_online() { replica.lag(now) } else { 0 };
        let port = replica.port;
        let state = replica.state_name();
        let offset = replica.ack_offset;
        let kind = replica.type_name();
        let _ = write!(out, "slave{index}:ip={ip},port={port},state={state},offset={offset},lag={lag},type={kind}\r\n");
    }
}

fn write_compression(server: &Server, out: &mut String) {
    let compressed = server.replication.replicas.attached().filter(|(_, replica)| replica.compression().is_some());
    let stats = server.replication.compression_stats();
    fields! { out;
        "compressed_replicas": compressed.count();
        "repl_compressed_output_bytes": stats.output.compressed_bytes;
        "repl_uncompressed_output_bytes": stats.output.plain_bytes;
        "repl_compressed_input_bytes": stats.input.compressed_bytes;
        "repl_uncompressed_input_bytes": stats.input.plain_bytes;
    }
}

/// Lists the replicas that cannot sync, because they lack features that the data use.
fn write_lockouts(server: &Server, out: &mut String) {
    let lockouts = &server.replication_state.older_replicas.lockouts;
    fields! { out; "locked_out_replicas": lockouts.len(); }
    for (index, Lockout { ip, port, features, .. }) in lockouts.iter().enumerate() {
        let _ = write!(out, "locked_out_replica{index}:ip={ip},port={port},features={features}\r\n");
    }
}

impl Server {
    /// The offset of the replication stream. If there is no stream but an AOF is enabled, this is the propagation
    /// offset.
    pub fn repl_offset(&self) -> ReplOffset {
        if !self.replication.is_active && self.persistence.aof.state != AofState::Off {
            return ReplOffset(self.propagation.offset().0);
        }
        self.replication.offset()
    }

    /// The address at which clients find a replica: the address that the replica announced, or else that of its
    /// connection.
    pub fn replica_ip(&self, client: ClientId) -> &str {
        self.clients.replica_ip(&self.replication, client)
    }
}
