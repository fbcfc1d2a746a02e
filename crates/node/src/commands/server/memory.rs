//! MEMORY: reports on memory usage.

use std::num::NonZeroUsize;

use crate::keyspace::{Db, DbIndex};
use crate::resp::{CommandError, Reply};
use crate::spec::*;
use crate::state::context::Args;
use crate::state::metrics::info::{MemoryUse, ReplyReferences, excess, human, ratio};
use crate::state::{Command, CommandResult, Handler, Outcome, Server, ServerContext};
use crate::storage::{EntryRef, Value, alloc, template};

use crate::commands::help;

pub(super) const MEMORY: Command = Command {
    info: CommandInfo {
        name: "memory",
        arity: Arity::AtLeast(2),
        since: "4.0.0",
        group: Group::Server,
        complexity: "Depends on subcommand.",
        summary: "Groups the subcommands that inspect and release memory.",
        flags: Flags::NONE,
        ..INFO
    },
    handler: Handler::Container(&[
        MEMORY_DOCTOR,
        MEMORY_HELP,
        MEMORY_MALLOC_STATS,
        MEMORY_PURGE,
        MEMORY_STATS,
        MEMORY_USAGE,
    ]),
};

const MEMORY_DOCTOR: Command = Command {
    info: CommandInfo {
        name: "doctor",
        arity: Arity::Exactly(2),
        since: "4.0.0",
        group: Group::Server,
        complexity: "O(1)",
        summary: "Diagnoses memory usage problems in a plain-text report.",
        flags: Flags::NONE,
        tips: &["nondeterministic_output", "request_policy:all_shards", "response_policy:special"],
        ..INFO
    },
    handler: Handler::Server(memory_doctor),
};
fn memory_doctor(cx: &mut ServerContext<'_>) -> CommandResult {
    let memory = MemoryUse::of(cx.server, 0);
    let text = diagnosis(cx.server, &memory);
    cx.reply.verbatim(b"txt", text.as_bytes());
    Ok(Outcome::Done)
}

/// MEMORY DOCTOR gives no diagnosis below this usage.
const DOCTOR_BYTES_MIN: usize = 5 << 20;
/// MEMORY DOCTOR does not report an overhead smaller than this, regardless of its ratio.
const EXCESS_BYTES_MIN: i64 = 10 << 20;
const CLIENT_BYTES_MAX: usize = 200 << 10;
const REPLICA_BYTES_MAX: usize = 10 << 20;
const SCRIPTS_MAX: usize = 1000;

/// Reports the same findings as Redis, with the same names and thresholds.
fn diagnosis(server: &Server, memory: &MemoryUse) -> String {
    if memory.used < DOCTOR_BYTES_MIN {
        return "This instance is empty or holds next to nothing: there is nothing to find fault with yet.\n"
            .to_owned();
    }
    let exceeds =
        |whole: usize, part: usize, most: f64| ratio(whole, part) > most && excess(whole, part) > EXCESS_BYTES_MIN;
    let rss = memory.process.rss;
    let allocator = memory.allocator;
    let clients = server.clients.len().max(1);
    let replicas = server.replication.replicas.iter().count().max(1);
    let findings = [
        (
            ratio(memory.peak, memory.used) > 1.5,
            format!(
                "Peak memory: {} were in use once, more than half as much again as there are. Pages of that time may stay \
                 resident; MEMORY PURGE gives unused ones back.",
                human(memory.peak as u64)
            ),
        ),
        (
            exceeds(rss, memory.used, 1.4),
            "High total RSS: resident memory is more than 1.4 times what is used. The findings below say where it is."
                .to_owned(),
        ),
        (
            exceeds(allocator.active, allocator.allocated, 1.1),
            "High allocator fragmentation: pages in use are more than 1.1 times what they hold. `activedefrag` moves what \
             is in sparsely filled ones together."
                .to_owned(),
        ),
        (
            exceeds(allocator.resident, allocator.active, 1.1),
            "High allocator RSS overhead: the allocator keeps more than a tenth of its pages without using them. They go \
             back to the system within seconds, or at once with MEMORY PURGE."
                .to_owned(),
        ),
        (
            exceeds(rss, allocator.resident, 1.1),
            "High process RSS overhead: more than a tenth of resident memory is not the allocator's. The program's \
             own pages take about 13 MB of it."
                .to_owned(),
        ),
        (
            server.replication.excess_bytes(&server.config) / replicas > REPLICA_BYTES_MAX,
            "Big replica buffers: replicas wait for more than 10 MB each. CLIENT LIST tells which one reads too slowly."
                .to_owned(),
        ),
        (
            memory.clients_normal / clients > CLIENT_BYTES_MAX,
            "Big client buffers: clients hold more than 200 KB each. CLIENT LIST tells which ones.".to_owned(),
        ),
        (
            server.scripting.scripts.len() > SCRIPTS_MAX,
            "Many scripts: more than 1000 are cached. Scripts that differ in a value only should take it as an argument."
                .to_owned(),
        ),
    ];
    let found: Vec<&str> = findings.iter().filter(|(is_so, _)| *is_so).map(|(_, text)| text.as_str()).collect();
    if found.is_empty() {
        return "Nothing to find fault with in how memory is used.\n".to_owned();
    }
    format!("{} finding(s):\n\n * {}\n", found.len(), found.join("\n\n * "))
}

const MEMORY_HELP: Command = Command {
    info: CommandInfo {
        name: "help",
        arity: Arity::Exactly(2),
        since: "4.0.0",
        group: Group::Server,
        complexity: "O(1)",
        summary: "Lists the subcommands.",
        flags: Flags::LOADING.or(Flags::STALE),
        ..INFO
    },
    handler: Handler::Server(memory_help),
};
fn memory_help(cx: &mut ServerContext<'_>) -> CommandResult {
    help::write(
        &mut cx.reply,
        "MEMORY",
        &[
            ("DOCTOR", &["Diagnoses memory usage problems in a plain-text report."]),
            ("MALLOC-STATS", &["Reports the internal statistics of the allocator."]),
            ("PURGE", &["Releases unused memory to the operating system."]),
            ("STATS", &["Reports a breakdown of memory usage."]),
            (
                "USAGE <key> [SAMPLES <count>]",
                &["Estimates the bytes that a key and its value use. SAMPLES is at least 256; 0 means all."],
            ),
        ],
    );
    Ok(Outcome::Done)
}

const MEMORY_MALLOC_STATS: Command = Command {
    info: CommandInfo {
        name: "malloc-stats",
        arity: Arity::Exactly(2),
        since: "4.0.0",
        group: Group::Server,
        complexity: "O(N), N the size of the heap",
        summary: "Reports the internal statistics of the allocator.",
        flags: Flags::NONE,
        tips: &["nondeterministic_output", "request_policy:all_shards", "response_policy:special"],
        ..INFO
    },
    handler: Handler::Server(memory_malloc_stats),
};
fn memory_malloc_stats(cx: &mut ServerContext<'_>) -> CommandResult {
    let stats = alloc::allocator_stats();
    let text = format!(
        "Allocated: {}, active: {}, resident: {}, retained: {}\n",
        stats.allocated, stats.active, stats.resident, stats.retained
    );
    cx.reply.verbatim(b"txt", text.as_bytes());
    Ok(Outcome::Done)
}

const MEMORY_PURGE: Command = Command {
    info: CommandInfo {
        name: "purge",
        arity: Arity::Exactly(2),
        since: "4.0.0",
        group: Group::Server,
        complexity: "O(N), N the size of the heap",
        summary: "Releases unused memory to the operating system.",
        flags: Flags::NONE,
        tips: &["request_policy:all_shards", "response_policy:all_succeeded"],
        ..INFO
    },
    handler: Handler::Server(memory_purge),
};
fn memory_purge(cx: &mut ServerContext<'_>) -> CommandResult {
    alloc::purge();
    cx.reply.ok();
    Ok(Outcome::Done)
}

const MEMORY_STATS: Command = Command {
    info: CommandInfo {
        name: "stats",
        arity: Arity::Exactly(2),
        since: "4.0.0",
        group: Group::Server,
        complexity: "O(1)",
        summary: "Reports a breakdown of memory usage.",
        flags: Flags::NONE,
        tips: &["nondeterministic_output", "request_policy:all_shards", "response_policy:special"],
        ..INFO
    },
    handler: Handler::Server(memory_stats),
};
fn memory_stats(cx: &mut ServerContext<'_>) -> CommandResult {
    let memory = MemoryUse::of(cx.server, 0);
    let own = cx.db_index();
    let server = &mut *cx.server;
    let reply = &mut cx.reply;
    let mark = reply.mark();
    let mut count = 0;
    let mut int = |reply: &mut Reply<'_>, name: &str, value: i64| {
        reply.bulk(name.as_bytes());
        reply.int(value);
        count += 1;
    };
    int(reply, "peak.allocated", memory.peak as i64);
    int(reply, "total.allocated", memory.used as i64);
    int(reply, "startup.allocated", memory.startup as i64);
    int(reply, "replication.backlog", server.mem_replication_backlog() as i64);
    int(reply, "clients.slaves", server.mem_clients_slaves() as i64);
    int(reply, "clients.normal", memory.clients_normal as i64);
    let references = ReplyReferences::of(server);
    int(reply, "clients.normal.shared", references.shared_bytes as i64);
    int(reply, "clients.normal.unshared", references.unshared_bytes as i64);
    int(reply, "cluster.links", 0);
    int(reply, "aof.buffer", 0);
    let scripts = server.scripting.memory();
    int(reply, "lua.caches", scripts.eval as i64);
    int(reply, "functions.caches", scripts.functions as i64);
    int(reply, "hash.templates", template::totals().1 as i64);
    let mut databases = 0;
    let mut table_bytes = 0;
    for index in 0..server.keyspace.databases() {
        let db = DbIndex(index as u16);
        let is_empty = server.keyspace.db_size(db).0 == 0;
        // Skip empty databases except the caller's, which may still hold a table.
        if is_empty && db != own {
            continue;
        }
        let (_, table, expires) = server.keyspace.db_overhead(db);
        if !is_empty {
            table_bytes += table;
        }
        databases += 1;
        reply.bulk(format!("db.{index}").as_bytes());
        reply.map(2);
        reply.bulk(b"overhead.hashtable.main");
        reply.int(table as i64);
        reply.bulk(b"overhead.hashtable.expires");
        reply.int(expires as i64);
    }
    int(reply, "overhead.db.hashtable.lut", table_bytes as i64);
    int(reply, "overhead.db.hashtable.rehashing", 0);
    int(reply, "overhead.total", memory.overhead as i64);
    int(reply, "db.dict.rehashing.count", 0);
    int(reply, "keys.count", memory.keys as i64);
    int(
        reply,
        "keys.bytes-per-key",
        memory.used.saturating_sub(memory.startup).checked_div(memory.keys).unwrap_or(0) as i64,
    );
    int(reply, "dataset.bytes", memory.dataset as i64);
    let mut ratios = 0;
    let mut float = |reply: &mut Reply<'_>, name: &str, value: f64| {
        reply.bulk(name.as_bytes());
        reply.double_text(crate::base::number::format_f64(value).as_bytes());
        ratios += 1;
    };
    let allocator = memory.allocator;
    let rss = memory.process.rss;
    float(reply, "dataset.percentage", memory.dataset_percent());
    float(reply, "peak.percentage", memory.peak_percent());
    int(reply, "allocator.allocated", allocator.allocated as i64);
    int(reply, "allocator.active", allocator.active as i64);
    int(reply, "allocator.resident", allocator.resident as i64);
    int(reply, "allocator.muzzy", 0);
    float(reply, "allocator-fragmentation.ratio", ratio(allocator.active, allocator.allocated));
    int(reply, "allocator-fragmentation.bytes", excess(allocator.active, allocator.allocated));
    float(reply, "allocator-rss.ratio", ratio(allocator.resident, allocator.active));
    int(reply, "allocator-rss.bytes", excess(allocator.resident, allocator.active));
    float(reply, "rss-overhead.ratio", ratio(rss, allocator.resident));
    int(reply, "rss-overhead.bytes", excess(rss, allocator.resident));
    float(reply, "fragmentation", ratio(rss, memory.used));
    int(reply, "fragmentation.bytes", excess(rss, memory.used));
    let mut field = String::with_capacity(64);
    for (name, used, budget) in memory.accounts(server) {
        for (suffix, bytes) in [(".used", used), (".budget", budget)] {
            field.clear();
            field.extend(["account.", name, suffix]);
            int(reply, &field, bytes as i64);
        }
    }
    reply.map_at(mark, count + ratios + databases);
    Ok(Outcome::Done)
}

const MEMORY_USAGE: Command = Command {
    info: CommandInfo {
        name: "usage",
        arity: Arity::AtLeast(3),
        since: "4.0.0",
        group: Group::Server,
        complexity: "O(N), N the number of sampled nodes of a large value",
        summary: "Estimates the memory that a key and its value use, in bytes.",
        flags: Flags::READONLY,
        keys: &[KeySpec::at(2, KeyFlags::RO)],
        arguments: &[key("key", 0), integer("count").token("SAMPLES").optional()],
        ..INFO
    },
    handler: Handler::Server(memory_usage),
};
fn memory_usage(cx: &mut ServerContext<'_>) -> CommandResult {
    /// Fewer samples give wrong results for uneven values.
    const SAMPLES_MIN: NonZeroUsize = NonZeroUsize::new(256).unwrap();
    let mut samples = SAMPLES_MIN.get();
    let mut args = Args::new(cx.argv, 3);
    while args.left() > 0 {
        if !args.take_word("samples") || args.left() == 0 {
            return Err(CommandError::Syntax);
        }
        samples = usize::try_from(args.integer()?).map_err(|_| CommandError::Syntax)?;
    }
    // SAMPLES 0 measures every node that holds elements.
    let samples = NonZeroUsize::new(samples).unwrap_or(NonZeroUsize::MAX).max(SAMPLES_MIN);
    let db = cx.db_index();
    match cx.server.keyspace.db(db).peek(cx.argv[2]) {
        Some(entry) => cx.reply.int(usage(entry, samples) as i64),
        None => cx.reply.null(),
    }
    Ok(Outcome::Done)
}

/// Bytes of an entry and its value. A sample is a node of a collection, which usually holds dozens of elements.
fn usage(entry: EntryRef<'_>, samples: NonZeroUsize) -> usize {
    let value = match entry.value() {
        Value::Object(object) => object.sampled_bytes(samples),
        Value::Int(_) | Value::Bytes(_) | Value::Compressed(_) => 0,
    };
    Db::entry_overhead(entry) + value
}
