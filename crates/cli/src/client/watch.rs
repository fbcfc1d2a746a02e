//! `--stat` and `--latency`: repeated measurements of one node.

use std::time::{Duration, Instant};

use indicatif::HumanBytes;

use super::Arguments;
use super::format::{Format, write};
use super::link::Link;
use crate::admin::{Connection, Fields, Result};
use crate::output::note;

const DEFAULT_INTERVAL: Duration = Duration::from_secs(1);
const PING_INTERVAL: Duration = Duration::from_millis(10);
const LINES_PER_HEADER: u64 = 20;

/// Runs `--stat`. It keeps running if the server restarts.
pub(super) async fn stat(link: &mut Link, arguments: &Arguments) -> Result<()> {
    let line = |[keys, memory, clients, blocked, requests, connections]: [&str; 6]| {
        write(format!("{keys:11} {memory:11} {clients:8} {blocked:8} {requests:24} {connections}\n").as_bytes())
    };
    let mut previous = None;
    for round in 0..arguments.repeat.and_then(|count| u64::try_from(count).ok()).unwrap_or(u64::MAX) {
        if round > 0 {
            tokio::time::sleep(arguments.interval.unwrap_or(DEFAULT_INTERVAL)).await;
        }
        let info = match async { link.connection().await?.call(&["INFO"]).await }.await {
            Err(error) if error.is_transient() && round > 0 => {
                note(&format!("error: {error}"));
                link.disconnect();
                continue;
            }
            reply => Fields::parse(&reply?),
        };
        if round.is_multiple_of(LINES_PER_HEADER) {
            line(["KEYS", "MEMORY", "CLIENTS", "BLOCKED", "REQUESTS", "CONNECTIONS"])?;
        }
        let requests = info.number("total_commands_processed");
        let increase = requests.saturating_sub(previous.replace(requests).unwrap_or(requests));
        line([
            &info.key_count().to_string(),
            &HumanBytes(info.number("used_memory")).to_string(),
            &info.number("connected_clients").to_string(),
            &info.number("blocked_clients").to_string(),
            &format!("{requests} (+{increase})"),
            &info.number("total_connections_received").to_string(),
        ])?;
    }
    Ok(())
}

/// Runs `--latency`. On a terminal it keeps updating one line; otherwise it prints one result after the interval.
pub(super) async fn latency(connection: &mut Connection, arguments: &Arguments) -> Result<()> {
    let started = Instant::now();
    let format = arguments.format();
    let mut min = f64::INFINITY;
    let mut max = 0.0;
    let mut sum = 0.0;
    let mut count = 0u64;
    loop {
        let sent = Instant::now();
        connection.call(&["PING"]).await?;
        let ms = sent.elapsed().as_secs_f64() * 1000.0;
        min = ms.min(min);
        max = ms.max(max);
        sum += ms;
        count += 1;
        let avg = sum / count as f64;
        let text = match format {
            Format::Terminal => format!("\r\x1b[Kmin: {min:.2}, max: {max:.2}, avg: {avg:.2} ms ({count} samples)"),
            Format::Raw => format!("{min:.2} {max:.2} {avg:.2} {count}\n"),
            Format::Csv => format!("{min:.2},{max:.2},{avg:.2},{count}\n"),
            Format::Json => format!("{{\"min\":{min:.2},\"max\":{max:.2},\"avg\":{avg:.2},\"count\":{count}}}\n"),
        };
        if format == Format::Terminal {
            write(text.as_bytes())?;
        } else if started.elapsed() >= arguments.interval.unwrap_or(DEFAULT_INTERVAL) {
            return write(text.as_bytes());
        }
        tokio::time::sleep(PING_INTERVAL).await;
    }
}
