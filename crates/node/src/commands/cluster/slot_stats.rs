//! CLUSTER SLOT-STATS.

use super::cluster_of;
use super::slots::parse_slot;
use crate::base::{SLOTS, Slot};
use crate::config::SlotStats;
use crate::keyspace::DbIndex;
use crate::resp::CommandError;
use crate::spec::*;
use crate::state::{Command, CommandResult, Handler, Outcome, ServerContext, context};

pub(super) const CLUSTER_SLOT_STATS: Command = Command {
    info: CommandInfo {
        name: "slot-stats",
        arity: Arity::AtLeast(4),
        since: "8.2.0",
        group: Group::Cluster,
        complexity: "O(N) where N is the number of slots, O(N log N) with ORDERBY",
        summary: "Reports key counts and resource usage per slot.",
        flags: Flags::LOADING.or(Flags::STALE),
        arguments: &[oneof(
            "filter",
            &[
                block("slotsrange", &[integer("start-slot"), integer("end-slot")]).token("SLOTSRANGE"),
                block(
                    "orderby",
                    &[
                        string("metric"),
                        integer("limit").token("LIMIT").optional(),
                        oneof("order", &[token("asc", "ASC"), token("desc", "DESC")]).optional(),
                    ],
                )
                .token("ORDERBY"),
            ],
        )],
        tips: &["nondeterministic_output", "request_policy:all_shards"],
        ..INFO
    },
    handler: Handler::Server(slot_stats),
};

/// The per-slot metrics, with their names in requests and replies.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Metric {
    KeyCount,
    Cpu,
    BytesIn,
    BytesOut,
}

impl Metric {
    const ALL: [(Metric, &'static str); 4] = [
        (Metric::KeyCount, "key-count"),
        (Metric::Cpu, "cpu-usec"),
        (Metric::BytesIn, "network-bytes-in"),
        (Metric::BytesOut, "network-bytes-out"),
    ];

    fn is_collected(self, directive: SlotStats) -> bool {
        match self {
            Metric::KeyCount => true,
            Metric::Cpu => directive.contains(SlotStats::CPU),
            Metric::BytesIn | Metric::BytesOut => directive.contains(SlotStats::NET),
        }
    }

    fn of(self, cx: &ServerContext<'_>, slot: Slot) -> u64 {
        let usage = cx.server.metrics.slot_stats.of(slot);
        match self {
            Metric::KeyCount => {
                let keyspace = &cx.server.keyspace;
                (0..keyspace.databases()).map(|db| keyspace.count_in_slot(DbIndex(db as u16), slot) as u64).sum()
            }
            Metric::Cpu => usage.cpu_us,
            Metric::BytesIn => usage.bytes_in,
            Metric::BytesOut => usage.bytes_out,
        }
    }
}

fn slot_stats(cx: &mut ServerContext<'_>) -> CommandResult {
    let argv = cx.argv;
    let syntax = || CommandError::subcommand_syntax("CLUSTER", argv[1]);
    let own = cluster_of(cx)?.shard_slots();
    let slots: Vec<Slot> = match argv[2].to_ascii_lowercase().as_slice() {
        b"slotsrange" if argv.len() == 5 => {
            let first = parse_slot(argv[3])?;
            let last = parse_slot(argv[4])?;
            if first > last {
                let text = format!("Start slot number {first} is greater than end slot number {last}");
                return Err(CommandError::err(text));
            }
            own.iter().filter(|slot| (first..=last).contains(slot)).collect()
        }
        b"orderby" => {
            let directive = cx.server.config.cluster_slot_stats_enabled;
            let is_named = |(metric, name): &(Metric, &str)| {
                argv[3].eq_ignore_ascii_case(name.as_bytes()) && metric.is_collected(directive)
            };
            let Some((metric, _)) = Metric::ALL.into_iter().find(is_named) else {
                return Err(CommandError::err("Unrecognized sort metric for ORDERBY."));
            };
            let (most, is_ascending) = order(argv).map_err(|error| error.unwrap_or_else(syntax))?;
            let mut slots: Vec<(u64, Slot)> = own.iter().map(|slot| (metric.of(cx, slot), slot)).collect();
            slots.sort_by_key(|&(value, slot)| (if is_ascending { value } else { u64::MAX - value }, slot));
            slots.into_iter().take(most).map(|(_, slot)| slot).collect()
        }
        _ => return Err(syntax()),
    };
    cx.server.keyspace.unsynced.see_all();
    let directive = cx.server.config.cluster_slot_stats_enabled;
    let told: Vec<(Metric, &str)> =
        Metric::ALL.into_iter().filter(|(metric, _)| metric.is_collected(directive)).collect();
    cx.reply.array(slots.len());
    for slot in slots {
        cx.reply.array(2);
        cx.reply.int(slot.index() as i64);
        cx.reply.map(told.len());
        for (metric, name) in &told {
            cx.reply.bulk(name.as_bytes());
            let value = metric.of(cx, slot);
            cx.reply.int(value as i64);
        }
    }
    Ok(Outcome::Done)
}

/// Parses the options of ORDERBY. Returns how many slots to report, and whether the order is ascending. `Err(None)`
/// means a syntax error.
fn order(argv: &[&[u8]]) -> Result<(usize, bool), Option<CommandError>> {
    let mut limit = None;
    let mut is_ascending = None;
    let mut rest = argv[4..].iter();
    while let Some(word) = rest.next() {
        let is_repeated = match word.to_ascii_lowercase().as_slice() {
            b"asc" => is_ascending.replace(true).is_some(),
            b"desc" => is_ascending.replace(false).is_some(),
            b"limit" => {
                let most = context::integer(rest.next().ok_or(None)?).ok().and_then(|most| usize::try_from(most).ok());
                let most = most.filter(|most| (1..=SLOTS).contains(most));
                let refusal = "Limit has to lie in between 1 and 16384 (maximum number of slots).";
                limit.replace(most.ok_or(Some(CommandError::err(refusal)))?).is_some()
            }
            _ => return Err(None),
        };
        if is_repeated {
            return Err(Some(CommandError::err("Multiple filters of the same type are disallowed.")));
        }
    }
    Ok((limit.unwrap_or(SLOTS), is_ascending.unwrap_or(false)))
}
