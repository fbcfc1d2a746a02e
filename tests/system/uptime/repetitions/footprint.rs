//! Measures the memory, descriptors and threads of servers.

use std::fmt::Write;
use std::time::{Duration, Instant};

use super::connect;
use crate::client::Conn;
use crate::info;
use crate::wait::{TIMEOUT, wait_for};

/// Longer than the interval at which a server shrinks its tables.
const SETTLED_AFTER: Duration = Duration::from_millis(400);
/// The replication log grows and shrinks by blocks of 64 KiB.
const LOG_NOISE_BYTES: u64 = 160 << 10;

/// A connection to each measured server.
pub(super) struct Probe(Vec<Conn>);

/// The figures of all servers.
pub(super) struct Footprint(Vec<Figure>);

struct Figure {
    server_index: usize,
    name: &'static str,
    unit: Unit,
    value: u64,
}

#[derive(Clone, Copy)]
enum Unit {
    Bytes,
    LogBytes,
    Count,
}

impl Probe {
    pub(super) fn new(ports: &[u16]) -> Probe {
        Probe(ports.iter().copied().map(connect).collect())
    }

    /// Measures the baseline.
    pub(super) fn settle(&mut self) -> Footprint {
        // The first minima can be too low. The first INFO allocates the state of the later ones, and a table that has
        // grown is charged as working memory only when the server next shrinks its tables.
        self.minima();
        self.minima()
    }

    /// Waits until no figure reaches a new minimum any more, and returns the minima. On a stalled machine they may be
    /// too high, which can hide a leak but fails no test.
    ///
    /// For a count, the last value is returned instead, because a link that reconnects lowers it only briefly.
    fn minima(&mut self) -> Footprint {
        let mut lowest = self.measure();
        let mut lowered_at = Instant::now();
        wait_for(TIMEOUT, || {
            let current = self.measure();
            for (lowest, current) in lowest.0.iter_mut().zip(current.0) {
                if current.value < lowest.value {
                    lowest.value = current.value;
                    lowered_at = Instant::now();
                } else if matches!(current.unit, Unit::Count) {
                    lowest.value = current.value;
                }
            }
            if lowered_at.elapsed() < SETTLED_AFTER { Err("the figures keep falling") } else { Ok(()) }
        });
        lowest
    }

    /// Waits until each figure has been back at its baseline. They need not be there at the same time, because the
    /// nodes of a cluster are never all idle.
    pub(super) fn wait_for_return(&mut self, baseline: &Footprint, noise_bytes: u64, event: &str) {
        let mut has_returned = vec![false; baseline.0.len()];
        wait_for(TIMEOUT, || {
            let current = self.measure();
            let mut excess = String::new();
            for (index, before) in baseline.0.iter().enumerate() {
                let Figure { server_index, name, unit, value } = current.0[index];
                let noise = match unit {
                    Unit::Bytes => noise_bytes,
                    Unit::LogBytes => LOG_NOISE_BYTES,
                    Unit::Count => 0,
                };
                has_returned[index] |= value <= before.value + noise;
                if !has_returned[index] {
                    let growth = value - before.value;
                    write!(excess, "; {name} of server {server_index} grew by {growth}").expect("a string");
                }
            }
            if excess.is_empty() { Ok(()) } else { Err(format!("after {event}{excess}")) }
        });
    }

    fn measure(&mut self) -> Footprint {
        let mut figures = Vec::new();
        for (server_index, conn) in self.0.iter_mut().enumerate() {
            let info = conn.ask_inline("INFO server memory");
            let process_id = info::number(&info, "process_id");
            let log_bytes = info::number(&info, "mem_total_replication_buffers");
            // `client_output` includes the bounded pool of reply buffers, which `used_memory` omits.
            let working_bytes = account_bytes(&info, "working") - account_bytes(&info, "client_output");
            let rows = [
                ("used memory", Unit::Bytes, info::number(&info, "used_memory") - log_bytes),
                ("working memory", Unit::Bytes, working_bytes - log_bytes),
                ("the replication log", Unit::LogBytes, log_bytes),
                ("the descriptor count", Unit::Count, entry_count(process_id, "fd")),
                ("the thread count", Unit::Count, entry_count(process_id, "task")),
            ];
            figures.extend(rows.map(|(name, unit, value)| Figure { server_index, name, unit, value }));
        }
        Footprint(figures)
    }
}

/// The `used` attribute of a memory account in INFO.
pub(super) fn account_bytes(info: &str, account: &str) -> u64 {
    let attributes: String = info::field(info, &format!("mem_account_{account}"));
    let used = attributes.split(',').find_map(|attribute| attribute.strip_prefix("used="));
    used.expect("the size of an account").parse().expect("a number")
}

fn entry_count(process_id: u64, directory: &str) -> u64 {
    std::fs::read_dir(format!("/proc/{process_id}/{directory}")).expect("a running server").count() as u64
}
