//! Reports commands that have recently blocked a server. The source is the slow log, which has their names and times.

use std::cmp::Reverse;

use futures_util::future::join_all;

use super::Severity::Notice;
use super::{Checker, Finding};
use crate::Result;
use crate::client::{Client, Fields};
use crate::connection::{Frame, FrameExt};
use crate::settings::is_command;
use crate::survey::{Node, Survey};

const STALL_US_MIN: u64 = 100_000;
const RECENT_MINUTES: u64 = 15;

struct Stall {
    duration_us: u64,
    age_seconds: u64,
    command: String,
}

pub(super) async fn check_stalls(client: &Client, survey: &Survey) -> Vec<Finding> {
    let queries: Vec<_> = survey.reachable().map(|node| recent_stalls(client, node)).collect();
    let results = join_all(queries).await;
    let mut checker = Checker::of_servers(survey);
    for (node, result) in survey.reachable().zip(&results) {
        let Ok([longest, others @ ..]) = result.as_deref() else { continue };
        let Stall { duration_us, age_seconds, command } = longest;
        let address = &node.address;
        let mut message = format!("{command} blocked {address} for {} ms, {age_seconds} s ago", duration_us / 1000);
        if !others.is_empty() {
            message += &format!("; that is the longest of {} stalls in {RECENT_MINUTES} minutes", others.len() + 1);
        }
        checker.add(
            Notice,
            "stall",
            message,
            &format!("`russet cli {address} SLOWLOG GET` shows the arguments and the client."),
        );
    }
    if let Some(Err(error)) = results.iter().find(|result| result.is_err()) {
        checker.add(
            Notice,
            "not-checked",
            format!("cannot check for stalls: {error}"),
            "Grant +slowlog|get to this user.",
        );
    }
    checker.findings
}

/// The longest stall comes first.
async fn recent_stalls(client: &Client, node: &Node) -> Result<Vec<Stall>> {
    let [entries, info] = client.pipeline(&node.address, [&["SLOWLOG", "GET", "128"], &["INFO", "stalls"]]).await?;
    let blocked_us_max = longest_block_us(&Fields::parse(&info?)).unwrap_or(u64::MAX);
    let now_seconds = node.info.number("server_time_usec") / 1_000_000;
    let mut stalls: Vec<Stall> =
        entries?.elements().iter().filter_map(|entry| parse_entry(entry, now_seconds)).collect();
    stalls.sort_by_key(|stall| Reverse(stall.duration_us));
    // Russet logs the total time of a command that ran in slices, during which it served other clients.
    for stall in &mut stalls {
        stall.duration_us = stall.duration_us.min(blocked_us_max);
    }
    stalls.retain(|stall| stall.duration_us >= STALL_US_MIN && stall.age_seconds <= RECENT_MINUTES * 60);
    Ok(stalls)
}

/// The longest time for which commands have blocked the event loop. Only Russet reports it.
fn longest_block_us(info: &Fields) -> Option<u64> {
    if !info.0.contains_key("stalls") {
        return None;
    }
    let attributes = ["stall_command", "stall_replication"].into_iter().flat_map(|cause| info.text(cause).split(','));
    let durations = attributes.filter_map(|attribute| attribute.strip_prefix("worst_usec=")?.parse().ok());
    Some(durations.max().unwrap_or(0))
}

fn parse_entry(entry: &Frame, now_seconds: u64) -> Option<Stall> {
    let [_, unix_seconds, duration_us, words, ..] = entry.elements() else { return None };
    let name = words.elements().first()?.text();
    // The new name of a renamed command is a secret.
    let command = if is_command(&name) { name.to_uppercase() } else { "a command".to_owned() };
    Some(Stall {
        duration_us: duration_us.count(),
        age_seconds: now_seconds.saturating_sub(unix_seconds.count()),
        command,
    })
}
