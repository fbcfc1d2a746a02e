//! The policy for repeating a command that needs other shards.

use crate::base::MonoTime;
use crate::config::Config;
use crate::resp::CommandError;
use crate::state::Server;

use super::message::Failure;

/// How long a command is retried while a shard is unavailable. This is long enough for a fast failover.
const RETRY_US_MAX: u64 = 2_000_000;

/// The deadline of a command, and the delays between its attempts.
pub(crate) struct Attempts {
    started: MonoTime,
    pub(crate) deadline: MonoTime,
    failures: u32,
    next_at: MonoTime,
}

impl Attempts {
    pub(crate) fn new(config: &Config, now: MonoTime) -> Attempts {
        let started = now;
        let mut attempts = Attempts { started, deadline: started, failures: 0, next_at: started };
        attempts.set_timeout(config.search_timeout as u64);
        attempts
    }

    /// Sets the deadline to `ms` milliseconds after the start of the command. Zero means no timeout.
    pub(crate) fn set_timeout(&mut self, ms: u64) {
        let us = if ms == 0 { u64::MAX } else { ms.saturating_mul(1000) };
        self.deadline = MonoTime(self.started.0.saturating_add(us));
    }

    /// Restarts `search-timeout` from now. The time limit for retries still counts from the start of the command.
    pub(crate) fn restart_timeout(&mut self, server: &Server) {
        self.deadline = Attempts::new(&server.config, server.now.mono).deadline;
    }

    /// The time of the next attempt, if it has not come yet.
    pub(crate) fn delayed_until(&self, server: &Server) -> Option<MonoTime> {
        (server.now.mono < self.next_at).then_some(self.next_at)
    }

    /// Schedules another attempt, or returns the command's error.
    pub(crate) fn retry(&mut self, server: &Server, failure: Failure) -> Result<(), CommandError> {
        let now = server.now.mono;
        // The first few failures are retried even after `RETRY_US_MAX`, so that one slow attempt does not use up the
        // retries.
        let has_time = now < self.deadline && (now.since(self.started) < RETRY_US_MAX || self.failures < 3);
        if matches!(failure, Failure::Error(_)) || !has_time {
            return Err(failure.into());
        }
        self.next_at = now.plus_us(if self.failures == 0 { 0 } else { 1000 << self.failures.min(6) });
        self.failures += 1;
        Ok(())
    }
}
