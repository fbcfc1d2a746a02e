//! INFO: the state of the server as text, section by section.

use std::fmt::Write;
use std::sync::atomic::Ordering::Relaxed;

use crate::base::one_line::one_line;
use crate::base::{Account, ProcessFacts};
use crate::config::BuiltInModule;
use crate::keyspace::DbIndex;
use crate::persistence::aof::AofState;
use crate::persistence::{LoadingState, Purpose};
use crate::pubsub::Kind;
use crate::state::memory::Budget;
use crate::state::metrics::history::History;
use crate::state::pressure::UNLIMITED;
use crate::storage::alloc::AllocatorStats;
use crate::storage::template;

use super::field_text::fields;
use super::process_sample::ProcessSample;
use super::stats::{IoThreadStats, Stall};
use super::{history, hotkeys, replication_info};
use crate::base::build_commit;
use crate::config::BUILT_IN_MODULES;
use crate::keyspace::lru;
use crate::state::certificates::Certificates;
use crate::state::client::Client;
use crate::state::{ClientFlags, ClientId, Server};

/// An INFO section: the name that clients request, its heading, which other INFO arguments include it, and the function
/// that writes its text.
type Section = (&'static str, &'static str, Shown, Writer);

/// The function that writes a section.
enum Writer {
    Reads(fn(&Server, &mut String)),
    /// Measuring the memory also updates its peak.
    Memory(fn(&Server, &MemoryUse, &mut String)),
    Process(fn(&ProcessFacts, &mut String)),
    /// The first request starts the recording of the history.
    History(fn(&History, &mut String)),
    Hotkeys,
    KeySizes,
    Streams,
}

/// Which INFO requests include a section, besides those that name it explicitly.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Shown {
    /// Requests without arguments, and those for `default`, `all` or `everything`.
    Default,
    /// As `Default` while a HOTKEYS session exists, otherwise as `All`.
    WithSession,
    /// Requests for `all` or `everything`.
    All,
    /// Only requests that name the section.
    Named,
}

const SECTIONS: &[Section] = &[
    ("server", "Server", Shown::Default, Writer::Reads(write_server)),
    ("tls", "TLS", Shown::All, Writer::Reads(write_tls)),
    ("clients", "Clients", Shown::Default, Writer::Reads(write_clients)),
    ("memory", "Memory", Shown::Default, Writer::Memory(write_memory)),
    ("persistence", "Persistence", Shown::Default, Writer::Reads(write_persistence)),
    ("threads", "Threads", Shown::All, Writer::Reads(write_threads)),
    ("stats", "Stats", Shown::Default, Writer::Reads(write_stats)),
    ("stalls", "Stalls", Shown::All, Writer::Reads(write_stalls)),
    ("hotkeys", "Hotkeys", Shown::WithSession, Writer::Hotkeys),
    ("replication", "Replication", Shown::Default, Writer::Reads(replication_info::write)),
    ("cpu", "CPU", Shown::Default, Writer::Process(write_cpu)),
    ("modules", "Modules", Shown::Default, Writer::Reads(write_modules)),
    ("search", "Search", Shown::All, Writer::Reads(write_search)),
    ("proxy", "Proxy", Shown::All, Writer::Reads(write_proxy)),
    ("commandstats", "Commandstats", Shown::All, Writer::Reads(write_commandstats)),
    ("errorstats", "Errorstats", Shown::Default, Writer::Reads(write_errorstats)),
    ("latencystats", "Latencystats", Shown::All, Writer::Reads(write_latencystats)),
    ("cluster", "Cluster", Shown::Default, Writer::Reads(write_cluster)),
    ("sentinel", "Sentinel", Shown::Default, Writer::Reads(write_sentinel)),
    ("keyspace", "Keyspace", Shown::Default, Writer::Reads(write_keyspace)),
    ("keysizes", "Keysizes", Shown::All, Writer::KeySizes),
    ("streams", "Streams", Shown::All, Writer::Streams),
    ("history_5m", "History_5m", Shown::Named, Writer::History(history::write_minutes)),
    ("history_1h", "History_1h", Shown::Named, Writer::History(history::write_hour)),
    ("debug", "Debug", Shown::Named, Writer::Reads(write_debug)),
];

/// The sections of a sentinel, which has no data.
const OF_SENTINELS: [&str; 6] = ["server", "tls", "clients", "stats", "cpu", "sentinel"];

/// The text of the wanted sections; without any, the default sections.
pub fn text(server: &mut Server, wanted: &[&[u8]]) -> String {
    text_for(server, None, wanted)
}

/// Like `text`. If there is a `reader`, it sees only the names of the keys that its user may read.
pub fn text_for(server: &mut Server, reader: Option<ClientId>, wanted: &[&[u8]]) -> String {
    let asks = |word: &str| wanted.iter().any(|name| name.eq_ignore_ascii_case(word.as_bytes()));
    let default = wanted.is_empty() || asks("default");
    let all = asks("all") || asks("everything");
    let mut text = String::with_capacity(4096);
    let is_sentinel = server.sentinel.is_some();
    let is_there = |name: &str| if is_sentinel { OF_SENTINELS.contains(&name) } else { name != "sentinel" };
    for (name, heading, shown, writer) in SECTIONS.iter().filter(|(name, ..)| is_there(name)) {
        let is_shown = match shown {
            Shown::Default => default || all,
            Shown::WithSession => default && server.metrics.hotkeys.session.is_some() || all,
            Shown::All => all,
            Shown::Named => false,
        };
        if !is_shown && !asks(name) {
            continue;
        }
        if !text.is_empty() {
            text.push_str("\r\n");
        }
        text.push_str("# ");
        text.push_str(heading);
        text.push_str("\r\n");
        match writer {
            Writer::Reads(write) => write(server, &mut text),
            Writer::Memory(write) => {
                let memory = MemoryUse::of(server, text.capacity());
                write(server, &memory, &mut text);
            }
            Writer::Process(write) => write(&ProcessSample::of(server).process, &mut text),
            Writer::History(write) => {
                let history = server.metrics.history.take().unwrap_or_else(|| History::new(server));
                write(server.metrics.history.insert(history), &mut text);
            }
            Writer::KeySizes => {
                server.with_size_histograms(crate::keyspace::SizeHistograms::request);
                text.push_str(&server.metrics.size_histograms.1.sizes_text());
            }
            Writer::Streams if server.config.stream_stats => {
                server.with_size_histograms(crate::keyspace::SizeHistograms::request);
                text.push_str(&server.metrics.size_histograms.1.groups_text());
            }
            Writer::Streams => {}
            Writer::Hotkeys => {
                let user = reader.and_then(|id| server.acl.user(&server.clients.get(id)?.user));
                let may_see = |db: DbIndex, key: &[u8], is_truncated| {
                    reader.is_none() || user.is_some_and(|user| user.may_see_key(db.0.into(), key, is_truncated))
                };
                hotkeys::write(&mut server.metrics, &server.config, server.now.mono, may_see, &mut text);
            }
        }
    }
    text
}

/// The INFO text for a client of the proxy port, edited to look like that of a standalone server. Client libraries read
/// the edited fields to choose a protocol or to discover other nodes.
pub(crate) fn as_standalone(text: &str) -> String {
    let lines = text.split_inclusive('\n').map(|line| match line.split_once(':').map_or("", |(name, _)| name) {
        "redis_mode" => "redis_mode:standalone\r\n",
        "server_mode" => "server_mode:standalone\r\n",
        "cluster_enabled" => "cluster_enabled:0\r\n",
        "role" => "role:master\r\n",
        "loading" => "loading:0\r\n",
        "connected_slaves" => "connected_slaves:0\r\n",
        "master_host" | "master_port" | "master_link_status" | "master_sync_in_progress" => "",
        name if name.starts_with("slave") => "",
        _ => line,
    });
    lines.collect()
}

/// A human-readable size, such as `1.50K`.
pub fn human(bytes: u64) -> String {
    if bytes < 1024 {
        return format!("{bytes}B");
    }
    let mut value = bytes as f64 / 1024.0;
    for unit in ["K", "M", "G", "T", "P"] {
        if value < 1024.0 || unit == "P" {
            return format!("{value:.2}{unit}");
        }
        value /= 1024.0;
    }
    format!("{bytes}B")
}

fn write_server(server: &Server, out: &mut String) {
    let now_us = server.now.unix_us;
    let uptime = server.now.mono.since(server.identity.started) / 1_000_000;
    let config = &server.config;
    let identity = &server.identity;
    let api = if cfg!(target_os = "linux") { "epoll" } else { "kqueue" };
    fields! { out;
        "redis_version": server.redis_version();
        "russet_version": env!("CARGO_PKG_VERSION");
        "russet_git_sha1": build_commit();
        "server_name": "russet";
        "redis_git_sha1": "00000000";
        "redis_git_dirty": 0;
        "redis_build_id": "0";
        "redis_mode": server.mode();
        "os": identity.os;
        "arch_bits": usize::BITS;
        "monotonic_clock": identity.monotonic_clock;
        "multiplexing_api": api;
        "atomicvar_api": "rust-core";
        "gcc_version": "0.0.0";
        "process_id": identity.process_id;
        "process_supervised": identity.supervised;
        "run_id": identity.run_id;
        "tcp_port": if config.port != 0 { config.port } else { config.tls_port };
        "server_time_usec": now_us;
        "uptime_in_seconds": uptime;
        "uptime_in_days": uptime / 86_400;
        "hz": config.hz;
        "configured_hz": config.hz;
        "lru_clock": lru::lru_clock(server.now.unix());
        "executable": identity.executable;
        "config_file": identity.config_file;
        "command_line_directives": server.config_origin.command_line_directives;
        "included_directives": server.config_origin.included_directives;
        "requirepass_ignored": u8::from(server.config_origin.is_requirepass_ignored);
        "availability_zone": config.availability_zone.display();
        "io_threads_active": u8::from(!server.stats.io_threads.is_empty());
    }
    if let Some(wait) = &server.shutdown.wait {
        fields! { out; "shutdown_in_milliseconds": wait.until.since(server.now.mono) / 1000; }
    }
    let mut listeners = 0;
    for (name, port) in [("tcp", config.port), ("tls", config.tls_port)] {
        if port == 0 {
            continue;
        }
        let _ = write!(out, "listener{listeners}:name={name}");
        for address in &config.bind.0 {
            let _ = write!(out, ",bind={}", one_line(&address.display()));
        }
        let _ = write!(out, ",port={port}\r\n");
        listeners += 1;
    }
    if !config.unixsocket.is_empty() {
        let _ = write!(out, "listener{listeners}:name=unix,bind={}\r\n", one_line(&config.unixsocket.display()));
    }
}

fn write_tls(server: &Server, out: &mut String) {
    let Certificates { server: own, client, ca } = &server.certificates;
    let now = server.now.unix().seconds();
    for (name, certificate) in [("server", own), ("client", client), ("ca", ca)] {
        let (serial, not_after) = certificate.as_ref().map_or(("none", now), |one| (&one.serial, one.not_after));
        let _ = write!(out, "tls_{name}_cert_serial:{serial}\r\n");
        let _ = write!(out, "tls_{name}_cert_expires_in_seconds:{}\r\n", not_after.saturating_sub(now).max(0));
    }
}

fn write_clients(server: &Server, out: &mut String) {
    /// A client counts as active for this long after its last request.
    const ACTIVE_US: u64 = 512_000;
    let mut connected = 0;
    let mut active = 0;
    let mut blocked = 0;
    let mut subscribed = 0;
    for client in server.clients.iter() {
        let flags = client.flags;
        connected += usize::from(!flags.has(ClientFlags::CLOSING.or(ClientFlags::REPLICA)));
        active += usize::from(server.now.mono.since(client.last_interaction) < ACTIVE_US);
        blocked += usize::from(flags.has(ClientFlags::BLOCKED.or(ClientFlags::PAUSED)));
        subscribed += usize::from(flags.has(ClientFlags::PUBSUB));
    }
    let watching = match server.watches.len() {
        0 => 0,
        _ => server.clients.iter().filter(|client| !client.watched.is_empty()).count(),
    };
    fields! { out;
        "connected_clients": connected;
        "cluster_connections": server.cluster.as_ref().map_or(0, |cluster| 2 * (cluster.nodes().len() - 1));
        "maxclients": server.config.maxclients;
        "client_recent_max_input_buffer": server.stats.client_recent_max_input_buffer;
        "client_recent_max_output_buffer": server.stats.client_recent_max_output_buffer;
        "blocked_clients": blocked;
        "tracking_clients": server.tracking.clients;
        "pubsub_clients": subscribed;
        "watching_clients": watching;
        "active_clients": active;
        "clients_in_timeout_table": server.blocking.deadline_count();
        "total_watched_keys": server.watches.len();
        "total_blocking_keys": server.blocking.key_count();
        "total_blocking_keys_on_nokey": server.blocking.nokey_count();
    }
    let pause_us = server.pause.until.map_or(0, |until| until.since(server.now.mono));
    let paused = pause_us > 0;
    fields! { out;
        "paused_reason": match server.slot_moves.is_handing_over() {
            true => "slot_migration_in_progress",
            false => server.pause.reason(server.now.mono),
        };
        "paused_actions": match (paused, server.pause.writes_only) {
            (false, _) if server.slot_moves.is_handing_over() => "write",
            (false, _) => "none",
            (true, true) => "write",
            (true, false) => "all",
        };
        "paused_timeout_milliseconds": pause_us.div_ceil(1000);
    }
}

/// The unsent bytes of all replies that refer to a string instead of copying it.
pub struct ReplyReferences {
    pub shared_bytes: usize,
    /// The part whose string has no other owner.
    pub unshared_bytes: usize,
}

impl ReplyReferences {
    pub fn of(server: &Server) -> ReplyReferences {
        let mut total = ReplyReferences { shared_bytes: 0, unshared_bytes: 0 };
        for client in server.clients.iter() {
            let shared_bytes = client.out.shared_bytes();
            total.shared_bytes += shared_bytes;
            total.unshared_bytes += shared_bytes.saturating_sub(client.out.borrowed_bytes());
        }
        total
    }
}

/// The breakdown of memory that INFO memory and MEMORY STATS report.
#[derive(Clone, Copy, Debug)]
pub struct MemoryUse {
    pub used: usize,
    pub peak: usize,
    pub startup: usize,
    pub clients_normal: usize,
    pub overhead: usize,
    pub dataset: usize,
    pub keys: usize,
    pub allocator: AllocatorStats,
    pub process: ProcessFacts,
    pub(crate) budget: Budget,
    /// The memory of the dataset, excluding the reply that is being written.
    pub(crate) data: usize,
}

impl MemoryUse {
    /// Measures the server's memory. `answer_bytes`, the memory of the reply that is being written, is excluded.
    pub fn of(server: &mut Server, answer_bytes: usize) -> MemoryUse {
        let used = server.used_memory().saturating_sub(answer_bytes);
        let budget = server.memory_budget();
        let ProcessSample { process, allocator, .. } = ProcessSample::of(server);
        let clients_normal = mem_clients_normal(server);
        let startup = server.memory.startup_memory;
        let replication = server.mem_replication_backlog() + server.mem_clients_slaves();
        let overhead = startup + clients_normal + replication + server.keyspace.overhead_bytes();
        server.note_used_memory(used);
        MemoryUse {
            used,
            peak: server.stats.peak_memory,
            startup,
            clients_normal,
            overhead,
            dataset: used.saturating_sub(overhead),
            keys: server.keyspace.total_keys(),
            allocator,
            process,
            budget,
            data: budget.usage.data.saturating_sub(answer_bytes),
        }
    }

    /// The name, usage in bytes and budget of the dataset, of total working memory, and of each memory account. A
    /// budget of zero means no limit.
    pub fn accounts(&self, server: &Server) -> impl Iterator<Item = (&'static str, usize, usize)> + use<> {
        let budget = self.budget;
        let shown = move |bytes: usize| if budget.bytes == UNLIMITED { 0 } else { bytes };
        let totals = [
            ("data", self.data, server.memory.data_limit),
            ("working", budget.usage.working, shown(budget.bytes + budget.backlog_bytes)),
        ];
        let accounts = Account::ALL
            .map(|account| (account.name(), budget.usage.bytes_of(account), shown(budget.limit_of(account))));
        totals.into_iter().chain(accounts)
    }

    /// The dataset as a percentage of the memory allocated since startup.
    pub fn dataset_percent(&self) -> f64 {
        let net = self.used.saturating_sub(self.startup);
        if net == 0 { 0.0 } else { (self.dataset as f64 * 100.0 / net as f64).min(100.0) }
    }

    /// Current memory usage as a percentage of the peak.
    pub fn peak_percent(&self) -> f64 {
        ratio(self.used, self.peak) * 100.0
    }
}

/// The memory of all clients except replicas. Measuring many clients would stall the event loop, so above
/// `MEASURED_CLIENTS_MAX` this uses the sum that cron refreshes every second.
fn mem_clients_normal(server: &Server) -> usize {
    const MEASURED_CLIENTS_MAX: usize = 1000;
    let is_replica = |client: &&Client| client.flags.has(ClientFlags::REPLICA);
    if server.clients.len() <= MEASURED_CLIENTS_MAX {
        return server.clients.iter().filter(|client| !is_replica(client)).map(Client::memory_bytes).sum();
    }
    let replicas = server.replication.replicas.iter().filter_map(|(id, _)| server.clients.get(ClientId(id)));
    server.memory.client_memory.saturating_sub(replicas.filter(is_replica).map(|client| client.counted_memory).sum())
}

/// `part` divided by `whole`; 0 if `whole` is 0.
pub fn ratio(part: usize, whole: usize) -> f64 {
    if whole == 0 { 0.0 } else { part as f64 / whole as f64 }
}

/// How much larger `one` is than `other`; negative if it is smaller.
pub fn excess(one: usize, other: usize) -> i64 {
    one as i64 - other as i64
}

fn write_memory(server: &Server, memory: &MemoryUse, out: &mut String) {
    let scripts = server.scripting.memory();
    let allocator = memory.allocator;
    let rss = memory.process.rss;
    let maxmemory = server.config.maxmemory;
    let policy = crate::config::Directive::find(b"maxmemory-policy");
    let policy = policy.map(|directive| directive.show(&server.config)).unwrap_or_default();
    let human = |bytes: usize| human(bytes as u64);
    let log_bytes = server.mem_total_replication_buffers();
    let early_bytes = server.replication.master.as_ref().map_or(0, |master| master.early.bytes());
    let references = ReplyReferences::of(server);
    fields! { out;
        "used_memory": memory.used;
        "used_memory_human": human(memory.used);
        "used_memory_rss": rss;
        "used_memory_rss_human": human(rss);
        "used_memory_peak": memory.peak;
        "used_memory_peak_human": human(memory.peak);
        "used_memory_peak_time": server.stats.peak_memory_time;
        "used_memory_peak_perc": format_args!("{:.2}%", memory.peak_percent());
        "used_memory_overhead": memory.overhead;
        "used_memory_startup": memory.startup;
        "used_memory_dataset": memory.dataset;
        "used_memory_dataset_perc": format_args!("{:.2}%", memory.dataset_percent());
        "allocator_allocated": allocator.allocated;
        "allocator_active": allocator.active;
        "allocator_resident": allocator.resident;
        "allocator_muzzy": 0;
        "total_system_memory": memory.process.total_memory;
        "total_system_memory_human": human(memory.process.total_memory);
        "used_memory_lua": scripts.eval_vm;
        "used_memory_vm_eval": scripts.eval_vm;
        "used_memory_lua_human": human(scripts.eval_vm);
        "used_memory_scripts_eval": scripts.eval;
        "number_of_cached_scripts": server.scripting.scripts.len();
        "number_of_functions": server.scripting.libraries.function_count();
        "number_of_libraries": server.scripting.libraries.len();
        "used_memory_vm_functions": scripts.functions_vm;
        "used_memory_vm_total": scripts.eval_vm + scripts.functions_vm;
        "used_memory_vm_total_human": human(scripts.eval_vm + scripts.functions_vm);
        "used_memory_functions": scripts.functions;
        "used_memory_scripts": scripts.eval + scripts.functions;
        "used_memory_scripts_human": human(scripts.eval + scripts.functions);
        "used_memory_hash_templates": template::totals().1;
        "maxmemory": maxmemory;
        "maxmemory_human": human(maxmemory as usize);
        "maxmemory_policy": String::from_utf8_lossy(&policy);
        "allocator_frag_ratio": format_args!("{:.2}", ratio(allocator.active, allocator.allocated));
        "allocator_frag_bytes": excess(allocator.active, allocator.allocated);
        "allocator_rss_ratio": format_args!("{:.2}", ratio(allocator.resident, allocator.active));
        "allocator_rss_bytes": excess(allocator.resident, allocator.active);
        "rss_overhead_ratio": format_args!("{:.2}", ratio(rss, allocator.resident));
        "rss_overhead_bytes": excess(rss, allocator.resident);
        "mem_fragmentation_ratio": format_args!("{:.2}", ratio(rss, memory.used));
        "mem_fragmentation_bytes": excess(rss, memory.used);
        "mem_not_counted_for_evict": memory.used.saturating_sub(memory.data + server.displacing_bytes(&memory.budget.usage));
        "client_output_spilled_bytes": server.memory.spill.total_bytes();
        "mem_replication_backlog": server.mem_replication_backlog();
        "mem_total_replication_buffers": log_bytes;
        "mem_replica_full_sync_buffer": early_bytes;
        "mem_clients_slaves": server.mem_clients_slaves();
        "mem_clients_normal": memory.clients_normal;
        "mem_clients_normal_shared": references.shared_bytes;
        "mem_clients_normal_unshared": references.unshared_bytes;
        "mem_cluster_slot_migration_output_buffer": server.slot_moves.memory_bytes();
        "mem_cluster_slot_migration_input_buffer": server.slot_moves.input_bytes();
        "mem_cluster_slot_migration_input_buffer_peak": server.slot_moves.input_bytes_peak;
        "mem_cluster_links": server.cluster.as_ref().map_or(0, |cluster| cluster.links_memory());
        "mem_aof_buffer": server.persistence.aof.writer.as_ref().map_or(0, |writer| writer.pending());
        // Does not claim to be `jemalloc`, because tools would then expect jemalloc's on-demand defragmentation of
        // arenas.
        "mem_allocator": "russet";
        "mem_overhead_db_hashtable_rehashing": 0;
        "active_defrag_running": server.keyspace.defrag.running_percent;
        "lazyfree_pending_objects": server.keyspace.garbage.pending();
        "lazyfreed_objects": server.keyspace.garbage.freed();
        "process_memory_limit": server.memory.process_limit;
        "allocator_size_classes": crate::storage::CLASSES_PER_DOUBLING;
    }
    let compression = &server.keyspace.compression;
    let totals = &server.keyspace.compression.totals;
    fields! { out;
        "value_compression": if compression.is_enabled() { "yes" } else { "no" };
        "compressed_values": totals.values.load(Relaxed);
        "compression_saved_bytes": compression.saved_bytes();
        "used_memory_uncompressed": memory.used + compression.saved_bytes();
        "compression_dictionaries": totals.dictionaries.load(Relaxed);
        "compression_pending_bytes": compression.queued_bytes() + compression.bytes_in_flight();
        "compression_scan_in_progress": u8::from(compression.is_scanning());
        "compression_hot_bytes": compression.hot_bytes();
        "compression_decompressions": totals.decompressions.load(Relaxed);
        "compression_background_usec": totals.background_us.load(Relaxed);
        "compression_main_thread_usec": compression.main_thread_us;
    }
    for (name, used, budget) in memory.accounts(server) {
        out.push_str(&format!("mem_account_{name}:used={used},budget={budget}\r\n"));
    }
}

fn write_persistence(server: &Server, out: &mut String) {
    let persistence = &server.persistence;
    let running = persistence.running.as_ref();
    let keys = running.map_or(0, |running| running.snapshot.keys_written());
    let keys_total = running.map_or(0, |running| running.keys);
    let seconds = running.filter(|running| running.purpose == Purpose::Rdb);
    let seconds = seconds.map_or(-1, |running| (server.now.mono.since(running.started) / 1_000_000) as i64);
    let aof = &persistence.aof;
    let rewriting =
        aof.rewrite.as_ref().map_or(-1, |rewrite| (server.now.mono.since(rewrite.started) / 1_000_000) as i64);
    fields! { out;
        "loading": u8::from(persistence.loading.as_ref().is_some_and(|loading| !loading.serves()));
        "async_loading": u8::from(persistence.loading.as_ref().is_some_and(LoadingState::serves));
        "current_cow_peak": running.map_or(0, |running| running.copied_peak);
        "current_cow_size": running.map_or(0, |_| server.keyspace.ledger().bytes_of(Account::Snapshots));
        "current_cow_size_age": 0;
        "current_fork_perc": format_args!("{:.2}", ratio(keys, keys_total) * 100.0);
        "current_save_keys_processed": keys;
        "current_save_keys_total": keys_total;
        "rdb_changes_since_last_save": server.keyspace.dirty - persistence.dirty_saved;
        "rdb_bgsave_in_progress": u8::from(persistence.is_saving() || persistence.is_running(Purpose::Replicas));
        "rdb_last_save_time": persistence.last_save;
        "rdb_last_bgsave_status": if persistence.reports_failed_save() { "err" } else { "ok" };
        "rdb_last_bgsave_time_sec": persistence.last_bgsave_seconds;
        "rdb_current_bgsave_time_sec": seconds;
        "rdb_save_points": server.config.save.0.len();
        "rdb_saves": persistence.saves;
        "rdb_saves_consecutive_failures": persistence.consecutive_failures;
        "rdb_last_cow_size": persistence.last_copied;
        "rdb_last_load_keys_expired": persistence.last_load.1;
        "rdb_last_load_keys_loaded": persistence.last_load.0;
        "aof_enabled": u8::from(aof.state != AofState::Off);
        "aof_rewrite_in_progress": u8::from(aof.is_rewriting());
        "aof_rewrite_scheduled": u8::from(aof.rewrite_scheduled);
        "aof_last_rewrite_time_sec": aof.last_rewrite_seconds;
        "aof_current_rewrite_time_sec": rewriting;
        "aof_last_bgrewrite_status": if aof.last_rewrite_ok { "ok" } else { "err" };
        "aof_rewrites": aof.rewrites;
        "aof_rewrites_consecutive_failures": aof.limit.consecutive_failures;
        "aof_last_write_status": if aof.refusal().is_none() { "ok" } else { "err" };
        "aof_last_cow_size": aof.last_copied;
        "backup_in_progress": u8::from(persistence.backup.state.is_in_progress());
        "module_fork_in_progress": 0;
        "module_fork_last_cow_size": 0;
    }
    write_state_files(server, out);
    if server.config.appendonly {
        fields! { out;
            "aof_current_size": aof.current_bytes();
            "aof_base_size": aof.rewrite_base_bytes;
            "aof_pending_rewrite": u8::from(aof.rewrite_scheduled);
            "aof_buffer_length": aof.writer.as_ref().map_or(0, |writer| writer.pending());
            "aof_pending_bio_fsync": u8::from(aof.syncing_since.is_some());
            "aof_delayed_fsync": aof.delayed_fsync;
        }
    }
    if let Some(state) = &persistence.loading {
        let loaded = state.loading.bytes();
        let total = state.total_bytes;
        let elapsed = server.now.mono.since(state.started.mono) as f64 / 1e6;
        let rest = total.saturating_sub(loaded) as f64;
        // The remaining time is estimated from the time so far, in proportion to the bytes.
        let eta = if loaded == 0 { 1.0 } else { elapsed * rest / loaded as f64 };
        fields! { out;
            "loading_start_time": state.started.unix().seconds();
            "loading_total_bytes": total;
            "loading_rdb_used_mem": state.loading.used_mem();
            "loading_loaded_bytes": loaded;
            "loading_loaded_perc": format_args!("{:.2}", ratio(loaded as usize, total as usize) * 100.0);
            "loading_eta_seconds": eta as u64;
        }
    }
}

/// Part of the section Persistence, and of the section Sentinel, because a sentinel lacks the former.
fn write_state_files(server: &Server, out: &mut String) {
    let reserves = &server.persistence.reserves;
    // A sentinel's save can also fail before the write, when it reads the old file.
    let is_save_failing = server.sentinel.as_ref().is_some_and(|sentinel| sentinel.is_save_failing());
    fields! { out;
        "state_file_last_write_status": if reserves.has_failed_write() || is_save_failing { "err" } else { "ok" };
        "state_file_reserve_status": if reserves.is_incomplete() { "err" } else { "ok" };
    }
}

fn write_threads(server: &Server, out: &mut String) {
    let stats = &server.stats;
    let others = |count: fn(&IoThreadStats) -> u64| stats.io_threads.iter().map(count).sum::<u64>();
    let main = IoThreadStats {
        clients: server.clients.len() - others(|thread| thread.clients as u64) as usize,
        reads: stats.total_reads_processed.saturating_sub(others(|thread| thread.reads)),
        writes: stats.total_writes_processed.saturating_sub(others(|thread| thread.writes)),
        busy_us: stats.eventloop_duration_sum_us,
        busy_rate: stats.busy_rate.clone(),
    };
    for (number, thread) in [&main].into_iter().chain(&stats.io_threads).enumerate() {
        let IoThreadStats { clients, reads, writes, busy_us, busy_rate } = thread;
        let load = (busy_rate.per_second() as f64 / 1e6).min(1.0);
        let _ = write!(
            out,
            "io_thread_{number}:clients={clients},reads={reads},writes={writes},busy_usec={busy_us},load={load:.2}\r\n"
        );
    }
}

fn write_stats(server: &Server, out: &mut String) {
    let audit = server.audit_log.as_ref().map(|log| log.status()).unwrap_or_default();
    let leases = &server.keyspace.leases;
    let stats = &server.stats;
    let keyspace = &server.keyspace.stats;
    let kbps = |bytes: u64| format!("{:.2}", bytes as f64 / 1024.0);
    let slow = server.metrics.commandlog.slow.totals;
    let cycles = stats.cycle_rate.per_second();
    let exceeded_us = server.memory.eviction.over_since.map_or(0, |since| server.now.mono.since(since));
    let tracked = server.tracking.counts();
    let calls =
        |name: &str| server.commands.lookup(name.as_bytes()).map_or(0, |id| server.commands.entry(id).stats.calls);
    let defrag = &server.keyspace.defrag;
    let defrag_us = if defrag.running_percent > 0 { server.now.mono.0.saturating_sub(defrag.since_us) } else { 0 };
    fields! { out;
        "total_connections_received": stats.total_connections_received;
        "total_commands_processed": stats.total_commands_processed;
        "instantaneous_ops_per_sec": stats.ops_rate.per_second();
        "total_net_input_bytes": stats.total_net_input_bytes;
        "total_net_output_bytes": stats.total_net_output_bytes;
        "total_net_repl_input_bytes": stats.total_net_repl_input_bytes;
        "total_net_repl_output_bytes": stats.total_net_repl_output_bytes;
        "instantaneous_input_kbps": kbps(stats.input_rate.per_second());
        "instantaneous_output_kbps": kbps(stats.output_rate.per_second());
        "instantaneous_input_repl_kbps": kbps(stats.repl_input_rate.per_second());
        "instantaneous_output_repl_kbps": kbps(stats.repl_output_rate.per_second());
        "rejected_connections": stats.rejected_connections;
        "sync_full": server.replication.syncs[0];
        "sync_partial_ok": server.replication.syncs[1];
        "sync_partial_err": server.replication.syncs[2];
        "expired_subkeys": keyspace.expired_subkeys;
        "expired_subkeys_active": stats.expired_subkeys_active;
        "expired_keys": keyspace.expired_keys;
        "expired_keys_active": stats.expired_keys_active;
        "expired_stale_perc": format_args!("{:.2}", server.keyspace.expired_share() * 100.0);
        "expired_time_cap_reached_count": keyspace.expired_time_cap_reached_count;
        "expire_cycle_cpu_milliseconds": keyspace.expire_cycle_cpu_us / 1000;
        "evicted_keys": keyspace.evicted_keys;
        "blessed_keys": server.keyspace.blessed_keys();
        "evicted_clients": stats.evicted_clients;
        "client_output_pauses": stats.client_output_pauses;
        "delayed_writes": stats.delayed_writes;
        "overloaded": u8::from(server.overload.detector.is_overloaded());
        "queue_delay_usec": server.overload.detector.recent_delay_us();
        "overload_episodes": stats.overload_episodes;
        "overload_disconnections": stats.overload_disconnections;
        "user_limit_delays": stats.user_limit_delays;
        "evicted_scripts": server.scripting.evicted_scripts;
        "total_eviction_exceeded_time": (stats.eviction_exceeded_us + exceeded_us) / 1000;
        "current_eviction_exceeded_time": exceeded_us / 1000;
        "keyspace_hits": keyspace.keyspace_hits;
        "keyspace_misses": keyspace.keyspace_misses;
        "pubsub_channels": server.pubsub.names(Kind::Channel).len();
        "pubsub_patterns": server.pubsub.names(Kind::Pattern).len();
        "pubsubshard_channels": server.pubsub.names(Kind::Shard).len();
        "latest_fork_usec": 0;
        "total_forks": 0;
        "migrate_cached_sockets": server.migrations.ways.len();
        "slave_expires_tracked_keys": 0;
        "active_defrag_hits": defrag.mover.moved;
        "active_defrag_misses": defrag.mover.stayed;
        "active_defrag_key_hits": defrag.mover.keys_moved;
        "active_defrag_key_misses": defrag.mover.keys_stayed;
        "total_active_defrag_time": (defrag.total_us + defrag_us) / 1000;
        "current_active_defrag_time": defrag_us / 1000;
        "leases_active": leases.lease_count();
        "leases_granted": leases.stats.granted;
        "leases_expired": leases.stats.expired;
        "lease_waits": leases.stats.waits;
        "lease_stale_hits": leases.stats.stale_hits;
        "lease_absent_hits": leases.stats.absent_hits;
        "lease_rejected_sets": leases.stats.rejected_sets;
        "lease_table_fallbacks": leases.fallback_count();
        "lease_table_bytes": leases.bytes();
        "lease_table_evictions": leases.stats.evictions;
        "throttled_requests": stats.throttled_requests;
        "tracking_total_keys": tracked.0;
        "tracking_total_items": tracked.1;
        "tracking_total_prefixes": tracked.2;
        "unexpected_error_replies": stats.unexpected_error_replies;
        "total_error_replies": stats.total_error_replies;
        "dump_payload_sanitizations": calls("restore") + calls("restore-asking");
        "total_reads_processed": stats.total_reads_processed;
        "total_writes_processed": stats.total_writes_processed;
        "io_threaded_reads_processed": stats.io_threads.iter().map(|thread| thread.reads).sum::<u64>();
        "io_threaded_writes_processed": stats.io_threads.iter().map(|thread| thread.writes).sum::<u64>();
        "io_threaded_total_prefetch_batches": stats.prefetch_batches;
        "io_threaded_total_prefetch_entries": stats.prefetch_entries;
        "client_query_buffer_limit_disconnections": stats.client_query_buffer_limit_disconnections;
        "client_output_buffer_limit_disconnections": stats.client_output_buffer_limit_disconnections;
        "reply_buffer_shrinks": 0;
        "reply_buffer_expands": 0;
        "eventloop_cycles": stats.eventloop_cycles;
        "eventloop_duration_sum": stats.eventloop_duration_sum_us;
        "eventloop_duration_cmd_sum": stats.eventloop_duration_cmd_sum_us;
        "instantaneous_eventloop_cycles_per_sec": cycles;
        "instantaneous_eventloop_duration_usec": stats.cycle_duration_us();
        "eventloop_cycles_with_clients_processing": stats.input_turns;
        "total_client_processing_events": stats.input_slices;
        "avg_pipeline_length_sum": stats.input_requests;
        "avg_pipeline_length_cnt": stats.input_slices;
        "avg_pipeline_length": format_args!("{:.2}", ratio(stats.input_requests as usize, stats.input_slices as usize));
        "hash_templates": template::totals().0;
        "hash_template_keys": template::owner_count();
        "slow_command_off_cpu_events": stats.slow_command_off_cpu_events;
        "eventloop_off_cpu_events": stats.eventloop_off_cpu_events;
        "slowlog_commands_count": slow.count;
        "slowlog_commands_time_ms_max": format_args!("{:.2}", slow.max as f64 / 1000.0);
        "slowlog_commands_time_ms_sum": format_args!("{:.2}", slow.sum as f64 / 1000.0);
        "acl_access_denied_auth": stats.acl_access_denied.auth;
        "acl_access_denied_cmd": stats.acl_access_denied.command;
        "acl_access_denied_key": stats.acl_access_denied.key;
        "acl_access_denied_channel": stats.acl_access_denied.channel;
        "acl_access_denied_tls_cert": stats.acl_access_denied.tls_cert;
        "cluster_incompatible_ops": stats.cluster_incompatible_ops;
        "acl_access_denied_db": stats.acl_access_denied.database;
        "audit_log_enabled": u8::from(server.audit_log.is_some());
        "audit_log_events": audit.events;
        "audit_log_dropped_events": audit.dropped_events;
        "audit_log_pending_bytes": audit.pending_bytes;
        "audit_log_last_write_status": if audit.has_failed { "err" } else { "ok" };
    }
}

/// Writes the section on event loop turns that took longer than a millisecond. Redis has no such section.
fn write_stalls(server: &Server, out: &mut String) {
    let stalls = &server.stats.stalls;
    fields! { out;
        "stalls": stalls.count;
        "stall_worst_usec": stalls.worst_us;
        "stall_worst_cause": stalls.worst_cause;
    }
    for (cause, Stall { count, worst_us, worst_cpu_us, .. }) in &stalls.by_cause {
        let _ = write!(out, "stall_{cause}:count={count},worst_usec={worst_us}");
        if let Some(us) = worst_cpu_us {
            let _ = write!(out, ",worst_cpu_usec={us}");
        }
        out.push_str("\r\n");
    }
}

fn write_cpu(process: &ProcessFacts, out: &mut String) {
    let [sys, user, sys_main, user_main, sys_children, user_children] = process.cpu;
    let seconds = |value: f64| format!("{value:.6}");
    fields! { out;
        "used_cpu_sys": seconds(sys);
        "used_cpu_user": seconds(user);
        "used_cpu_sys_children": seconds(sys_children);
        "used_cpu_user_children": seconds(user_children);
        "used_cpu_sys_main_thread": seconds(sys_main);
        "used_cpu_user_main_thread": seconds(user_main);
    }
}

fn write_modules(_: &Server, out: &mut String) {
    for BuiltInModule { name, version, .. } in BUILT_IN_MODULES {
        fields! { out;
            "module": format_args!("name={name},ver={version},api=1,filters=0,usedby=[],using=[],options=[handle-io-errors]");
        }
    }
}

fn write_proxy(server: &Server, out: &mut String) {
    let stats = server.proxy.stats();
    fields! { out;
        "proxy_clients": server.proxy.client_count();
        "proxy_links": server.proxy.link_count();
        "proxy_forwarded_requests": stats.forwarded;
        "proxy_retries": stats.retries;
        "proxy_timeouts": stats.timeouts;
        "proxy_unknown_outcomes": stats.unknown_outcomes;
    }
}

fn write_search(server: &Server, out: &mut String) {
    let indexes = server.keyspace.indexes.all();
    let stats: Vec<_> = indexes.iter().map(|live| live.index.stats()).collect();
    fields! { out;
        "search_number_of_indexes": indexes.len();
        "search_number_of_active_indexes_indexing": indexes.iter().filter(|live| live.is_backfilling()).count();
        "search_total_num_docs_in_indexes": stats.iter().map(|stats| stats.documents).sum::<usize>();
        "search_used_memory_indexes": stats.iter().map(|stats| stats.memory_bytes).sum::<usize>();
        "search_errors_indexing_failures": stats.iter().map(|stats| stats.failures).sum::<u64>();
        "search_global_total_user": server.search.cursors.len();
        "search_global_idle_user": server.search.cursors.len();
        "search_smallest_memory_index": stats.iter().map(|stats| stats.memory_bytes).min().unwrap_or(0);
        "search_largest_memory_index": stats.iter().map(|stats| stats.memory_bytes).max().unwrap_or(0);
        "search_used_memory_vector_index": stats.iter().map(|stats| stats.vector_bytes).sum::<usize>();
        "search_errors_for_index_with_max_failures": stats.iter().map(|stats| stats.failures).max().unwrap_or(0);
        "search_total_active_queries": server.search.tasks.values().filter(|running| running.task.is_query()).count();
        "search_query_timeout_ms": server.config.search_timeout;
    }
    for label in ["Text", "Numeric", "Tag", "Geo", "Vector"] {
        let keyword = label.to_uppercase();
        let count: usize = indexes.iter().map(|live| live.index.schema().count_fields(&keyword)).sum();
        if count > 0 {
            let _ = write!(out, "search_fields_{}:{label}={count}\r\n", label.to_lowercase());
        }
    }
}

fn write_commandstats(server: &Server, out: &mut String) {
    for (id, entry) in server.commands.iter() {
        let stats = &entry.stats;
        if stats.calls + stats.rejected_calls + stats.failed_calls == 0 {
            continue;
        }
        let per_call = if stats.calls == 0 { 0.0 } else { stats.usec as f64 / stats.calls as f64 };
        let _ = write!(
            out,
            "cmdstat_{}:calls={},usec={},usec_per_call={per_call:.2},rejected_calls={},failed_calls={}",
            entry.full_name, stats.calls, stats.usec, stats.rejected_calls, stats.failed_calls
        );
        if let Some(slow) = server.metrics.commandlog.slow_by_command.get(&id.0) {
            let count = slow.count;
            let sum_ms = slow.sum as f64 / 1000.0;
            let max_ms = slow.max as f64 / 1000.0;
            let _ =
                write!(out, ",slowlog_count={count},slowlog_time_ms_sum={sum_ms:.2},slowlog_time_ms_max={max_ms:.2}");
        }
        out.push_str("\r\n");
    }
}

fn write_errorstats(server: &Server, out: &mut String) {
    // A script can choose a code that contains the separators of INFO.
    let mut counts = std::collections::BTreeMap::new();
    for (code, count) in &server.stats.errors {
        *counts.entry(one_line(code).replace([':', '#'], "_")).or_insert(0) += count;
    }
    for (code, count) in counts {
        let _ = write!(out, "errorstat_{code}:count={count}\r\n");
    }
}

fn write_latencystats(server: &Server, out: &mut String) {
    if !server.config.latency_tracking {
        return;
    }
    for (_, entry) in server.commands.iter() {
        let Some(histogram) = &entry.stats.histogram else { continue };
        let _ = write!(out, "latency_percentiles_usec_{}:", entry.full_name);
        for (index, &percent) in server.config.latency_tracking_info_percentiles.0.iter().enumerate() {
            let us = histogram.percentile_ns(percent) as f64 / 1000.0;
            let _ = write!(out, "{}p{percent}={us:.3}", if index > 0 { "," } else { "" });
        }
        out.push_str("\r\n");
    }
}

fn write_sentinel(server: &Server, out: &mut String) {
    out.extend(server.sentinel.iter().map(|sentinel| sentinel.info_text()));
    write_state_files(server, out);
}

fn write_cluster(server: &Server, out: &mut String) {
    fields! { out; "cluster_enabled": u8::from(server.cluster.is_some()); }
    if !server.config.cluster_bus_secret.is_empty() {
        fields! { out; "cluster_bus_unauthenticated_links": server.stats.cluster_bus_unauthenticated_links; }
        fields! { out; "cluster_bus_auth_failures": server.stats.cluster_bus_auth_failures; }
    }
}

fn write_keyspace(server: &Server, out: &mut String) {
    for index in 0..server.keyspace.databases() {
        let db = DbIndex(index as u16);
        let (keys, expires, avg_ttl) = server.keyspace.db_size(db);
        if keys > 0 {
            let subexpiry = server.keyspace.keys_with_field_expiry(db);
            let _ = write!(out, "db{index}:keys={keys},expires={expires},avg_ttl={avg_ttl},subexpiry={subexpiry}\r\n");
        }
    }
}

fn write_debug(server: &Server, out: &mut String) {
    let stats = &server.stats;
    fields! { out;
        "eventloop_duration_aof_sum": server.stats.aof_write_us;
        "eventloop_duration_cron_sum": stats.eventloop_duration_cron_sum_us;
        "eventloop_duration_max": stats.eventloop_duration_max_us;
        "eventloop_cmd_per_cycle_max": stats.eventloop_cmd_per_cycle_max;
    }
}
