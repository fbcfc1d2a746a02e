//! The part of a server's state that is not part of the library. New server state, including INFO counters, goes here.

use std::collections::BTreeMap;

use super::Server;
use super::access_feed::AccessFeed;
use super::disk_stall::DiskStall;
use super::metrics::process_sample::ProcessSample;
use super::metrics::stats::Rate;
use super::older_replicas::OlderReplicas;
use crate::base::account::Charge;
use crate::base::time::{MonoTime, UnixMillis};
use crate::cluster::node::{NodeFlags, NodeId};
use crate::keyspace::Keyspace;
use crate::keyspace::size_histograms::SizeHistograms;
use crate::persistence::reserve::Reserves;
use crate::replication::replicas::Replica;
use crate::resp::output::Mark;
use crate::storage::Shared;
use crate::time_share::Overrun;

/// Reached through `Server::ext` and `Server::ext_mut`.
#[derive(Debug, Default)]
pub struct ServerExt {
    /// The input of the time budgets.
    pub overrun: Overrun,
    pub(crate) disk_stall: DiskStall,
    /// The disk space that is reserved for the state files, and the results of their last writes.
    pub reserves: Reserves,
    /// When a failed write of the `last_run` record may next be repeated.
    pub(crate) last_run_retry_at: MonoTime,
    pub(crate) defrag_progress: super::defrag_progress::DefragProgress,
    /// Where the running script's reply begins in its client's output, once a part of it has been written.
    pub(crate) script_reply_start: Option<Mark>,
    pub(crate) script_users: super::scripting::ScriptUsers,
    pub(crate) stream_hold: Option<StreamHold>,
    /// Has the master's stream been held back since this replica last applied all that it had received?
    pub(crate) has_held_commands: bool,
    /// When the AOF was last written although an fsync was running. The next write is postponed again.
    pub(crate) aof_write_forced_at: MonoTime,
    /// The reply to COMMAND in RESP2 and RESP3, once a client has asked for it.
    pub command_replies: [Option<(Shared<Vec<u8>>, Charge)>; 2],
    pub stats: ExtStats,
    /// Set by the program if `audit-log` is configured.
    pub audit_log: Option<std::sync::Arc<super::audit::queue::AuditLog>>,
    /// The directives that options set, and will set again at the next start, separated by commas.
    pub command_line_directives: String,
    /// Likewise, the directives of the files that options include, and `user` if any included file defines one.
    pub included_directives: String,
    /// See `Loaded::waives_protected_mode`.
    pub waives_protected_mode: bool,
    /// Whether the configuration's files have a `requirepass` that the default user's definition overrides.
    pub(crate) is_requirepass_ignored: bool,
    pub(crate) config_rewrite: Option<Box<super::config_rewrite::RewriteState>>,
    pub(crate) external_users: super::external_users::ExternalUsers,
    /// By the client ID of the replica.
    pub(crate) access_feeds: BTreeMap<u64, AccessFeed>,
    /// When this server last finished loading a dataset.
    pub(crate) loaded_at: UnixMillis,
    pub(crate) older_replicas: OlderReplicas,
    pub(crate) sentinel_group: super::sentinel_group::SentinelGroup,
    /// Has a writable replica more expired keys of its own than the last time slice could delete?
    pub(crate) has_own_expired_keys: bool,
    /// With the number of flushes before they were counted.
    pub(crate) size_histograms: (u64, SizeHistograms),
    /// The Unix time in seconds at which `Stats::peak_memory` last rose.
    pub(crate) peak_memory_time: i64,
    pub(crate) process_sample: Option<ProcessSample>,
    /// Whether cron calls `Server::check_invariants` even in a build without debug assertions.
    pub checks_invariants: bool,
}

/// A part of the master's stream that has been held back for memory.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StreamHold {
    /// When the part is applied at the latest.
    pub(crate) until: MonoTime,
    /// The bytes of the part that are not applied yet.
    pub(crate) bytes: usize,
}

/// The counters that `Stats` lacks.
#[derive(Debug, Default)]
pub struct ExtStats {
    pub repl_input_rate: Rate,
    pub repl_output_rate: Rate,
    pub expired_keys_active: u64,
    pub expired_subkeys_active: u64,
    /// The turns that executed input, the time slices in which clients did so, and the requests in those.
    pub input_turns: u64,
    pub input_slices: u64,
    pub input_requests: u64,
    pub(crate) aof_write_us: u64,
}

impl Server {
    #[inline]
    pub fn ext(&self) -> &ServerExt {
        &self.metrics.ext
    }

    #[inline]
    pub fn ext_mut(&mut self) -> &mut ServerExt {
        &mut self.metrics.ext
    }

    /// Resets the counters that `Stats` lacks.
    pub fn reset_ext_stats(&mut self) {
        self.ext_mut().stats = ExtStats::default();
        self.replication.reset_compression_stats();
        self.metrics.commandlog.slow.totals = Default::default();
    }

    /// The online replicas, except those that the cluster has flagged as failed. The link of a frozen or vanished
    /// replica stays open until `repl-timeout`.
    pub(crate) fn working_replicas(&self) -> impl Iterator<Item = &Replica> {
        let node_of = |replica: &Replica| {
            let nodes = self.cluster.as_ref()?.nodes();
            nodes.get(nodes.find(&NodeId::parse(&replica.node_id)?)?)
        };
        let replicas = self.replication.replicas.iter().map(|(_, replica)| replica);
        replicas.filter(move |replica| {
            replica.is_online() && node_of(replica).is_none_or(|node| !node.flags.has(NodeFlags::FAIL))
        })
    }

    /// Runs a step of `INFO keysizes`.
    pub fn with_size_histograms(&mut self, step: fn(&mut SizeHistograms, &Keyspace)) {
        let (flushes, known) = std::mem::take(&mut self.ext_mut().size_histograms);
        let mut histograms = if flushes == self.keyspace.flushes() { known } else { SizeHistograms::default() };
        step(&mut histograms, &self.keyspace);
        self.ext_mut().size_histograms = (self.keyspace.flushes(), histograms);
    }

    /// Raises the peak of the memory usage to `used`.
    pub fn note_used_memory(&mut self, used: usize) {
        if used > self.stats.peak_memory {
            self.stats.peak_memory = used;
            self.ext_mut().peak_memory_time = self.now.unix().seconds();
        }
    }
}
