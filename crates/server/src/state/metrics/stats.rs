//! Counters of the server, as INFO stats shows them.

use std::collections::BTreeMap;

use crate::base::MonoTime;

/// The maximum number of distinct error codes that are counted separately. If it is exceeded, the counts are discarded
/// and counting by code stops.
const ERROR_KINDS_MAX: usize = 128;

/// The rate of a counter: sampled in each run of cron, and averaged over the last sixteen samples.
#[derive(Clone, Debug, Default)]
pub struct Rate {
    samples: [u64; 16],
    next: usize,
    last_total: u64,
    last: Option<MonoTime>,
}

impl Rate {
    /// Samples a counter.
    pub fn sample(&mut self, total: u64, now: MonoTime) {
        if let Some(last) = self.last {
            let elapsed_ms = (now.since(last) / 1000).max(1);
            self.samples[self.next] = total.saturating_sub(self.last_total) * 1000 / elapsed_ms;
            self.next = (self.next + 1) % self.samples.len();
        }
        self.last_total = total;
        self.last = Some(now);
    }

    /// The mean per second.
    pub(crate) fn per_second(&self) -> u64 {
        self.samples.iter().sum::<u64>() / self.samples.len() as u64
    }
}

/// Event loop turns that took longer than a millisecond, grouped by cause.
#[derive(Clone, Debug, Default)]
pub struct Stalls {
    pub(crate) count: u64,
    pub(crate) worst_us: u64,
    pub(crate) worst_cause: &'static str,
    pub by_cause: BTreeMap<&'static str, Stall>,
}

/// The long turns with one cause.
#[derive(Clone, Copy, Debug, Default)]
pub struct Stall {
    /// Number of turns.
    pub count: u64,
    /// Microseconds of all these turns.
    pub total_us: u64,
    /// Microseconds of the longest turn.
    pub worst_us: u64,
    /// CPU time of the longest turn, in microseconds, if a snapshot was running: it is measured only then. The rest of
    /// that turn was spent waiting, most often for a CPU.
    pub(crate) worst_cpu_us: Option<u64>,
}

impl Stalls {
    /// Records that a turn took `us` microseconds because of `cause`. `cpu_us` is the turn's CPU time, if known.
    pub fn record(&mut self, cause: &'static str, us: u64, cpu_us: Option<u64>) {
        self.count += 1;
        if us > self.worst_us {
            self.worst_us = us;
            self.worst_cause = cause;
        }
        let stall = self.by_cause.entry(cause).or_default();
        stall.count += 1;
        stall.total_us += us;
        if us > stall.worst_us {
            stall.worst_us = us;
            stall.worst_cpu_us = cpu_us.map(|cpu_us| cpu_us.min(us));
        }
    }
}

/// Numbers of refused requests and logins, by reason.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Denials {
    pub(crate) auth: u64,
    pub(crate) command: u64,
    pub(crate) key: u64,
    pub(crate) channel: u64,
    pub(crate) tls_cert: u64,
    pub(crate) database: u64,
}

/// The work of one I/O thread.
#[derive(Clone, Debug, Default)]
pub struct IoThreadStats {
    pub clients: usize,
    pub reads: u64,
    pub writes: u64,
    /// The time that the thread spent outside its poll call, in microseconds.
    pub busy_us: u64,
    pub busy_rate: Rate,
}

/// The counters.
#[derive(Clone, Debug, Default)]
pub struct Stats {
    pub total_connections_received: u64,
    pub total_commands_processed: u64,
    pub total_net_input_bytes: u64,
    pub total_net_repl_input_bytes: u64,
    pub total_net_repl_output_bytes: u64,
    pub total_net_output_bytes: u64,
    pub rejected_connections: u64,
    /// Sampled requests that a cluster would refuse.
    pub(crate) cluster_incompatible_ops: u64,
    /// Bus links closed because authentication failed.
    pub cluster_bus_auth_failures: u64,
    /// Open bus links that are not authenticated. The reactor counts them ten times a second.
    pub cluster_bus_unauthenticated_links: u64,
    pub client_query_buffer_limit_disconnections: u64,
    pub client_output_buffer_limit_disconnections: u64,
    pub evicted_clients: u64,
    /// How often a client was paused because of its unread replies.
    pub client_output_pauses: u64,
    /// How often a write has waited for a snapshot, the AOF or a slot migration.
    pub delayed_writes: u64,
    pub(crate) overload_episodes: u64,
    /// Closed connections whose remaining reads were discarded.
    pub overload_disconnections: u64,
    /// Reads from sockets that were queued because their user was above its rate.
    pub user_limit_delays: u64,
    pub throttled_requests: u64,
    /// The total time during which memory was above `maxmemory` while keys could still be evicted. An ongoing period is
    /// not included.
    pub(crate) eviction_exceeded_us: u64,
    pub(crate) total_error_replies: u64,
    /// Commands from the master or the AOF that failed.
    pub unexpected_error_replies: u64,
    pub total_reads_processed: u64,
    pub total_writes_processed: u64,
    /// One for each I/O thread, without the main thread.
    pub io_threads: Vec<IoThreadStats>,
    pub prefetch_batches: u64,
    pub prefetch_entries: u64,
    pub(crate) acl_access_denied: Denials,
    pub eventloop_cycles: u64,
    pub eventloop_duration_sum_us: u64,
    pub(crate) eventloop_duration_cmd_sum_us: u64,
    pub eventloop_duration_cron_sum_us: u64,
    pub eventloop_duration_max_us: u64,
    pub eventloop_cmd_per_cycle_max: u64,
    /// The slow commands and turns that have mostly waited (`off_cpu`).
    pub(crate) slow_command_off_cpu_events: u64,
    pub(crate) eventloop_off_cpu_events: u64,
    pub(crate) peak_memory: usize,
    pub stalls: Stalls,
    pub ops_rate: Rate,
    pub input_rate: Rate,
    pub output_rate: Rate,
    pub cycle_rate: Rate,
    pub busy_rate: Rate,
    pub(crate) errors: BTreeMap<String, u64>,
    pub(crate) errors_overflowed: bool,
    /// Largest input and output buffers of clients since the statistics were reset.
    pub client_recent_max_input_buffer: usize,
    pub client_recent_max_output_buffer: usize,
    pub repl_input_rate: Rate,
    pub repl_output_rate: Rate,
    pub expired_keys_active: u64,
    pub expired_subkeys_active: u64,
    /// The turns that executed input, the time slices in which clients did so, and the requests in those.
    pub input_turns: u64,
    pub input_slices: u64,
    pub input_requests: u64,
    pub(crate) aof_write_us: u64,
    /// The Unix time in seconds at which `peak_memory` last rose.
    pub(crate) peak_memory_time: i64,
}

impl Stats {
    /// Resets the counters. The peak memory usage is kept, because it is not an event counter.
    pub fn reset(&mut self) {
        let cleared = |thread: &IoThreadStats| IoThreadStats { clients: thread.clients, ..IoThreadStats::default() };
        let io_threads = self.io_threads.iter().map(cleared).collect();
        *self = Stats {
            peak_memory: self.peak_memory,
            peak_memory_time: self.peak_memory_time,
            io_threads,
            ..Stats::default()
        };
    }

    /// The mean duration of the latest turns, in microseconds.
    pub(crate) fn cycle_duration_us(&self) -> u64 {
        self.busy_rate.per_second().checked_div(self.cycle_rate.per_second()).unwrap_or(0)
    }

    /// Counts an error reply by its error code (first word). Returns true once, when the number of distinct codes
    /// exceeds the limit.
    pub(crate) fn count_error(&mut self, line: &str) -> bool {
        self.total_error_replies += 1;
        if self.errors_overflowed {
            return false;
        }
        // As in Redis, a long first word, or one without a message after it, is no code. Scripts return such errors,
        // often with a key or an ID in them.
        const CODE_BYTES_MAX: usize = 30;
        let code = match line.split_once(' ') {
            Some((code, _)) if code.len() <= CODE_BYTES_MAX => code,
            _ => "ERR",
        };
        if let Some(count) = self.errors.get_mut(code) {
            *count += 1;
            return false;
        }
        if self.errors.len() >= ERROR_KINDS_MAX {
            self.errors_overflowed = true;
            self.errors.clear();
            self.errors.insert("ERRORSTATS_DISABLED".to_owned(), 1);
            return true;
        }
        self.errors.insert(code.to_owned(), 1);
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_statistics_track_a_bounded_number_of_codes() {
        let mut stats = Stats::default();
        let announced = (0..2 * ERROR_KINDS_MAX).filter(|kind| stats.count_error(&format!("E{kind} text"))).count();
        assert_eq!(announced, 1);
        let told: Vec<_> = stats.errors.iter().map(|(code, count)| (code.as_str(), *count)).collect();
        assert_eq!(told, [("ERRORSTATS_DISABLED", 1)]);
        assert_eq!(stats.total_error_replies, 2 * ERROR_KINDS_MAX as u64);
    }
}
