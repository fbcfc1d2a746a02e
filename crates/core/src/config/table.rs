//! The table that declares every directive. A new row adds the field of `Config`, the name in files, support in CONFIG
//! GET, SET and REWRITE, and the entry in the sample files.
//!
//! Defaults are those of Redis 8. Directives of Valkey and of older servers are listed too, so that their files load. A
//! directive that Russet never reads is `UNUSED`, and one that enables a feature that Russet lacks is `ABSENT`; a test
//! checks both flags against the source code. Immutable directives with either flag are hidden from CONFIG GET patterns,
//! because they would break tools that pass the result of CONFIG GET back to CONFIG SET.

use crate::base::{Notify, PinnedDatabases};

use super::choice::*;
use super::databases::Databases;
use super::directive::{Directive, Flags, directives, shape_or};
use super::overload::{Subnets, UserLimits};
use super::repl_compression::ReplCompression;
use super::setting::{Setting, Shape, Text, check};
use super::special::*;
use super::{prefixes, protected_mode, timeseries};

const IMMUTABLE: Flags = Flags::IMMUTABLE;
const MODIFIABLE: Flags = Flags::MODIFIABLE;
const HIDDEN: Flags = Flags::HIDDEN;
const PROTECTED: Flags = Flags::PROTECTED;
const SENSITIVE: Flags = Flags::SENSITIVE;
const DENY_LOADING: Flags = Flags::DENY_LOADING;
const VOLATILE: Flags = Flags::VOLATILE;
const UNUSED: Flags = Flags::UNUSED;
const ABSENT: Flags = Flags::ABSENT;

const INT_MIN: i64 = i32::MIN as i64;
const INT_MAX: i64 = i32::MAX as i64;
const UINT_MAX: i64 = u32::MAX as i64;
const LONG_MAX: i64 = i64::MAX;

/// Accepts the values of `search-on-timeout`.
fn timeout_policy(word: &[u8]) -> Result<(), &'static str> {
    let is_known = ["return", "fail", "return-strict"].iter().any(|name| word.eq_ignore_ascii_case(name.as_bytes()));
    if is_known { Ok(()) } else { Err("argument must be return, fail or return-strict") }
}

/// An integer within bounds.
const fn int(min: i64, max: i64) -> Shape {
    Shape::Int { min, max }
}

/// A size in bytes, within bounds.
const fn memory(min: i64, max: i64) -> Shape {
    Shape::Memory { min, max }
}

directives! {
    section "Network" {
        /// Addresses to listen on.
        "bind" => bind: Addresses = Addresses::new("* -::*"), MODIFIABLE;
        /// Source address of outgoing connections (replication, cluster bus).
        "bind-source-addr" => bind_source_addr: Text = Text::default(), MODIFIABLE;
        /// TCP port for clients (0 disables).
        "port" => port: u16 = 6379, MODIFIABLE, int(0, 65_535);
        /// Length of the listen queue.
        "tcp-backlog" => tcp_backlog: i32 = 511, IMMUTABLE, int(0, INT_MAX);
        /// Path of a Unix socket to listen on as well.
        "unixsocket" => unixsocket: Text = Text::default(), IMMUTABLE;
        /// Permissions of the Unix socket, in octal (0 leaves them to the umask).
        "unixsocketperm" => unixsocketperm: u32 = 0, IMMUTABLE, Shape::Octal { max: 0o777 };
        /// Group that owns the Unix socket.
        "unixsocketgroup" => unixsocketgroup: Text = Text::default(), IMMUTABLE.or(HIDDEN);
        /// Close a connection after this many idle seconds (0 disables).
        "timeout" => timeout: i32 = 0, MODIFIABLE, int(0, INT_MAX);
        /// Seconds between TCP keepalive probes (0 disables).
        "tcp-keepalive" => tcp_keepalive: i32 = 300, MODIFIABLE, int(0, INT_MAX);
        /// Accept only local clients while the default user has no password.
        "protected-mode" => protected_mode: bool = protected_mode::is_default(), MODIFIABLE;
        /// SO_MARK of the server's sockets, for packet filters (0 disables).
        "socket-mark-id" => socket_mark_id: u32 = 0, IMMUTABLE, int(0, UINT_MAX);
        /// Maximum plain connections accepted per event loop iteration.
        "max-new-connections-per-cycle" => max_new_connections_per_cycle: u32 = 10, MODIFIABLE, int(1, 1000);
        /// Maximum TLS connections accepted per event loop iteration.
        "max-new-tls-connections-per-cycle" => max_new_tls_connections_per_cycle: u32 = 1, MODIFIABLE, int(1, 1000);
        /// Maximum number of connected clients.
        "maxclients" => maxclients: u32 = 10_000, MODIFIABLE, int(1, UINT_MAX);
        /// Listen with multipath TCP.
        "mptcp" => mptcp: bool = false, IMMUTABLE.or(HIDDEN);
        /// Replicate over multipath TCP.
        "repl-mptcp" => repl_mptcp: bool = false, IMMUTABLE.or(HIDDEN).or(ABSENT);
        /// Addresses for RDMA.
        "rdma-bind" => rdma_bind: Addresses = Addresses::default(), ABSENT;
        /// Port for RDMA.
        "rdma-port" => rdma_port: u16 = 0, ABSENT, int(0, 65_535);
        /// Receive buffer of RDMA in bytes.
        "rdma-rx-size" => rdma_rx_size: i32 = 1_048_576, IMMUTABLE.or(HIDDEN).or(UNUSED), int(65_536, 16_777_216);
        /// Completion vector of RDMA.
        "rdma-completion-vector" => rdma_completion_vector: i32 = -1, IMMUTABLE.or(HIDDEN).or(UNUSED), int(-1, 1024);
    }
    section "TLS" {
        /// TCP port for TLS clients (0 disables).
        "tls-port" => tls_port: u16 = 0, MODIFIABLE, int(0, 65_535);
        /// Server certificate chain, PEM.
        "tls-cert-file" => tls_cert_file: Text = Text::default(), VOLATILE;
        /// Private key of the server, PEM.
        "tls-key-file" => tls_key_file: Text = Text::default(), VOLATILE;
        /// Password of the server's key, if it is encrypted.
        "tls-key-file-pass" => tls_key_file_pass: Text = Text::default(), SENSITIVE.or(VOLATILE);
        /// Second server certificate, for peers that lack the algorithm of the first.
        "tls-alt-cert-file" => tls_alt_cert_file: Text = Text::default(), ABSENT;
        /// Private key of the second certificate.
        "tls-alt-key-file" => tls_alt_key_file: Text = Text::default(), ABSENT;
        /// Password of that key.
        "tls-alt-key-file-pass" => tls_alt_key_file_pass: Text = Text::default(), SENSITIVE.or(ABSENT);
        /// Certificate for outgoing connections, if not the server's.
        "tls-client-cert-file" => tls_client_cert_file: Text = Text::default(), VOLATILE;
        /// Private key for outgoing connections.
        "tls-client-key-file" => tls_client_key_file: Text = Text::default(), VOLATILE;
        /// Password of the key for outgoing connections, if it is encrypted.
        "tls-client-key-file-pass" => tls_client_key_file_pass: Text = Text::default(), SENSITIVE.or(VOLATILE);
        /// Diffie-Hellman parameters. Ignored: key exchange uses elliptic curves only.
        "tls-dh-params-file" => tls_dh_params_file: Text = Text::default(), VOLATILE;
        /// Trusted CA certificates, PEM.
        "tls-ca-cert-file" => tls_ca_cert_file: Text = Text::default(), VOLATILE;
        /// Directory of trusted CA certificates.
        "tls-ca-cert-dir" => tls_ca_cert_dir: Text = Text::default(), VOLATILE;
        /// Whether clients must present a certificate.
        "tls-auth-clients" => tls_auth_clients: TlsAuthClients = TlsAuthClients::Yes, MODIFIABLE;
        /// Field of a client's certificate that names its ACL user.
        "tls-auth-clients-user" => tls_auth_clients_user: TlsAuthClientsUser = TlsAuthClientsUser::Off, MODIFIABLE;
        /// Seconds between checks for renewed certificates (0 disables).
        "tls-auto-reload-interval" => tls_auto_reload_interval: i32 = 0, MODIFIABLE, int(0, INT_MAX);
        /// Names accepted in a peer's certificate, on outgoing connections and the cluster bus (empty accepts any).
        "tls-expected-peer-name" => tls_expected_peer_name: Text = Text::default(), MODIFIABLE, Shape::Text(check::peer_names);
        /// Replicate over TLS.
        "tls-replication" => tls_replication: bool = false, MODIFIABLE;
        /// Use TLS on the cluster bus.
        "tls-cluster" => tls_cluster: bool = false, MODIFIABLE;
        /// Enabled TLS versions: TLSv1.2, TLSv1.3 (empty enables both).
        "tls-protocols" => tls_protocols: Text = Text::default(), MODIFIABLE;
        /// TLS 1.2 ciphers, in OpenSSL syntax. Unsupported names are ignored.
        "tls-ciphers" => tls_ciphers: Text = Text::default(), MODIFIABLE;
        /// Cipher suites of TLS 1.3.
        "tls-ciphersuites" => tls_ciphersuites: Text = Text::default(), MODIFIABLE;
        /// Prefer the server's cipher order to the client's.
        "tls-prefer-server-ciphers" => tls_prefer_server_ciphers: bool = false, MODIFIABLE;
        /// Let clients resume TLS sessions.
        "tls-session-caching" => tls_session_caching: bool = true, MODIFIABLE;
        /// Maximum number of cached TLS sessions.
        "tls-session-cache-size" => tls_session_cache_size: i32 = 20_480, MODIFIABLE, int(0, INT_MAX);
        /// Lifetime of a cached TLS session, in seconds.
        "tls-session-cache-timeout" => tls_session_cache_timeout: i32 = 300, MODIFIABLE, int(0, INT_MAX);
        /// Groups for the key exchange, separated by colons (empty enables the defaults).
        "tls-groups" => tls_groups: Text = Text::default(), MODIFIABLE;
        /// Admit bus links whose certificate is of X.509 version 1 or has CA:TRUE.
        "tls-cluster-allow-legacy-certs" => tls_cluster_allow_legacy_certs: bool = false, MODIFIABLE;
    }
    section "HTTP" {
        /// TCP port for Prometheus metrics, health probes and the web console (0 disables).
        "http-port" => http_port: u16 = 0, MODIFIABLE, int(0, 65_535);
        /// Addresses on which http-port listens.
        "http-bind" => http_bind: Addresses = Addresses::new("127.0.0.1 -::1"), MODIFIABLE;
        /// Serve HTTPS, with tls-cert-file and tls-key-file.
        "http-tls" => http_tls: bool = false, MODIFIABLE;
        /// Which browsers may use the web console: none, all, or those on loopback.
        "http-console" => http_console: ProtectedFrom = ProtectedFrom::Local, MODIFIABLE;
        /// Host names for the console's URL besides localhost and IP addresses, as one space-separated string.
        "http-allowed-hosts" => http_allowed_hosts: Text = Text::default(), MODIFIABLE;
        /// Require a user who may run INFO for /metrics. With remote, only from other machines, and if INFO needs a login.
        "http-metrics-auth" => http_metrics_auth: MetricsAuth = MetricsAuth::Remote, MODIFIABLE;
    }
    section "General" {
        /// Run as a daemon.
        "daemonize" => daemonize: bool = false, IMMUTABLE;
        /// How to notify the service manager that the server is ready.
        "supervised" => supervised: Supervised = Supervised::No, IMMUTABLE;
        /// File that holds the process id while the server runs.
        "pidfile" => pidfile: Text = Text::default(), IMMUTABLE;
        /// Minimum severity of logged messages.
        "loglevel" => loglevel: LogLevel = LogLevel::Notice, MODIFIABLE;
        /// Log file; empty logs to standard output.
        "logfile" => logfile: Text = Text::default(), IMMUTABLE;
        /// Format of log lines.
        "log-format" => log_format: LogFormat = LogFormat::Legacy, MODIFIABLE;
        /// Format of log timestamps.
        "log-timestamp-format" => log_timestamp_format: LogTimestampFormat = LogTimestampFormat::Legacy, MODIFIABLE;
        /// Log to syslog.
        "syslog-enabled" => syslog_enabled: bool = false, IMMUTABLE;
        /// Syslog identity.
        "syslog-ident" => syslog_ident: Text = Text::from("redis"), IMMUTABLE;
        /// Syslog facility.
        "syslog-facility" => syslog_facility: SyslogFacility = SyslogFacility::Local0, IMMUTABLE;
        /// Keep keys, values and arguments out of the log.
        "hide-user-data-from-log" => hide_user_data_from_log: bool = true, MODIFIABLE;
        /// Log a report when the server crashes.
        "crash-log-enabled" => crash_log_enabled: bool = true, MODIFIABLE;
        /// Test memory when the server crashes.
        "crash-memcheck-enabled" => crash_memcheck_enabled: bool = true, UNUSED;
        /// Exit instead of aborting when an assertion fails.
        "use-exit-on-panic" => use_exit_on_panic: bool = false, HIDDEN;
        /// Print the banner even when the log is not a terminal.
        "always-show-logo" => always_show_logo: bool = false, IMMUTABLE;
        /// Change the process title.
        "set-proc-title" => set_proc_title: bool = true, IMMUTABLE;
        /// Template of the process title.
        "proc-title-template" => proc_title_template: Text = Text::from("{title} {listen-addr} {server-mode}"), MODIFIABLE, Shape::Text(check::proc_title);
        /// Locale for comparing strings in SORT ALPHA.
        "locale-collate" => locale_collate: Text = Text::default(), UNUSED, Shape::Text(check::locale);
        /// Number of databases.
        "databases" => databases: i32 = 16, IMMUTABLE, int(1, INT_MAX);
        /// Number of databases in cluster mode.
        "cluster-databases" => cluster_databases: i32 = 1, IMMUTABLE.or(HIDDEN), int(1, INT_MAX);
        /// Working directory, which holds the RDB file, the AOF and nodes.conf.
        "dir" => dir: Text = Text::default(), PROTECTED.or(DENY_LOADING);
        /// Make CONFIG REWRITE skip the directives of the command line, and keep the lines whose value is unchanged.
        "config-rewrite-source-aware" => config_rewrite_source_aware: bool = false, IMMUTABLE;
        /// Which clients may change protected directives with CONFIG SET.
        "enable-protected-configs" => enable_protected_configs: ProtectedFrom = ProtectedFrom::No, IMMUTABLE;
        /// Which clients may run DEBUG.
        "enable-debug-command" => enable_debug_command: ProtectedFrom = ProtectedFrom::No, IMMUTABLE;
        /// Which clients may run MODULE.
        "enable-module-command" => enable_module_command: ProtectedFrom = ProtectedFrom::No, IMMUTABLE;
        /// Enable additional debug assertions.
        "enable-debug-assert" => enable_debug_assert: bool = false, IMMUTABLE.or(HIDDEN).or(UNUSED);
        /// Start-up warnings to treat as non-fatal.
        "ignore-warnings" => ignore_warnings: Text = Text::default(), UNUSED;
        /// Name of the zone the server runs in, shown in INFO and HELLO.
        "availability-zone" => availability_zone: Text = Text::default(), MODIFIABLE;
        /// Redis version reported by INFO and HELLO, such as 7.4.0 (empty reports the built-in version).
        "redis-version" => redis_version: Text = Text::default(), MODIFIABLE, Shape::Text(check::version);
        /// Identify the server as Redis to older clients.
        "extended-redis-compatibility" => extended_redis_compatibility: bool = false, UNUSED;
        /// Neither evict nor actively expire keys, and allow CLIENT IMPORT-SOURCE, while a tool imports data.
        "import-mode" => import_mode: bool = false, MODIFIABLE;
        /// Text added to crash reports.
        "debug-context" => debug_context: Text = Text::default(), HIDDEN.or(UNUSED);
        /// Hash seed. Nodes with the same seed scan keys in the same order.
        "hash-seed" => hash_seed: Text = Text::default(), IMMUTABLE.or(HIDDEN);
    }
    section "Security" {
        /// Password of the default user.
        "requirepass" => requirepass: Text = Text::default(), SENSITIVE;
        /// File of ACL users.
        "aclfile" => aclfile: Text = Text::default(), IMMUTABLE;
        /// Maximum number of ACL LOG entries.
        "acllog-max-len" => acllog_max_len: i64 = 128, MODIFIABLE, int(0, LONG_MAX);
        /// Channels that a new ACL user may use.
        "acl-pubsub-default" => acl_pubsub_default: AclPubsubDefault = AclPubsubDefault::ResetChannels, MODIFIABLE;
        /// File for logins, denials and administrative commands, or `syslog` (empty disables).
        "audit-log" => audit_log: Text = Text::default(), IMMUTABLE;
    }
    section "Overload" {
        /// Under overload, share time between ACL users, serve the newest reads first and discard those of closed connections.
        "overload-control" => overload_control: bool = true, MODIFIABLE;
        /// Milliseconds of standing queueing delay above which the server is overloaded.
        "overload-target-delay" => overload_target_delay: u32 = 20, MODIFIABLE, int(1, 60_000);
        /// Addresses of administrative clients, which may use the reserved connections and bypass the queue.
        "priority-subnets" => priority_subnets: Subnets = Subnets::default(), MODIFIABLE;
        /// Connections beyond maxclients that are reserved for priority-subnets.
        "maxclients-reserved" => maxclients_reserved: u32 = 16, MODIFIABLE, int(0, UINT_MAX);
        /// Limits of an ACL user over all its connections (0 is no limit). Requests above a rate are delayed.
        "user-limit" => user_limit: UserLimits = UserLimits::default(), MODIFIABLE;
    }
    section "Memory" {
        /// Limit of the data, above which maxmemory-policy applies (0 is no limit).
        "maxmemory" => maxmemory: u64 = 0, MODIFIABLE, Shape::MemoryOrShareOfProcess;
        /// Budget for buffers and snapshots beyond maxmemory (0 is 64 MB or 10 % of maxmemory, whichever is more).
        "working-memory" => working_memory: u64 = 0, MODIFIABLE, memory(0, LONG_MAX);
        /// Compress rarely read strings of 100 bytes to 256 KiB in memory. Clients, files and replicas see no difference.
        "value-compression" => value_compression: bool = false, MODIFIABLE;
        /// Make value-compression take every string at once, even if that saves nothing; for tests.
        "value-compression-eager" => value_compression_eager: bool = false, HIDDEN;
        /// Limit of the whole process, if it is lower than that of the machine and the cgroup (0 is no further limit).
        "process-memory-limit" => process_memory_limit: u64 = 0, MODIFIABLE, memory(0, LONG_MAX);
        /// Eviction policy at the memory limit.
        "maxmemory-policy" => maxmemory_policy: MaxmemoryPolicy = MaxmemoryPolicy::NoEviction, MODIFIABLE;
        /// Databases whose keys are never evicted. They still count toward maxmemory.
        "maxmemory-exempt-databases" => maxmemory_exempt_databases: Databases = Databases::default(), MODIFIABLE;
        /// Number of keys sampled for each eviction.
        "maxmemory-samples" => maxmemory_samples: i32 = 5, MODIFIABLE, int(1, 64);
        /// Time budget for eviction: 0 minimizes latency, 100 is unlimited.
        "maxmemory-eviction-tenacity" => maxmemory_eviction_tenacity: i32 = 10, MODIFIABLE, int(0, 100);
        /// Memory for all clients' buffers, in bytes or percent of maxmemory (0 is no limit).
        "maxmemory-clients" => maxmemory_clients: MemoryOrPercent = MemoryOrPercent::Bytes(0), MODIFIABLE;
        /// Replicas leave eviction to their master.
        "replica-ignore-maxmemory" | "slave-ignore-maxmemory" => replica_ignore_maxmemory: bool = true, MODIFIABLE;
        /// Maximum length of a lease that CACHE.GET grants, in milliseconds.
        "lease-max-time" => lease_max_time: i32 = 60_000, MODIFIABLE, int(1, INT_MAX);
        /// Memory for the leases, stale copies and absent markers of CACHE commands. The excess is evicted.
        "lease-table-max-memory" => lease_table_max_memory: u64 = 256 << 20, MODIFIABLE, memory(64 << 10, LONG_MAX);
        /// How slowly the access counter of LFU saturates.
        "lfu-log-factor" => lfu_log_factor: i32 = 10, MODIFIABLE, int(0, INT_MAX);
        /// Minutes between decrements of the LFU access counter.
        "lfu-decay-time" => lfu_decay_time: i32 = 1, MODIFIABLE, int(0, INT_MAX);
        /// Effort spent on active expiration.
        "active-expire-effort" => active_expire_effort: i32 = 1, UNUSED, int(1, 10);
        /// Let SCAN and RANDOMKEY delete the expired keys that they find in a transaction or script.
        "lazyexpire-nested-arbitrary-keys" => lazyexpire_nested_arbitrary_keys: bool = true, HIDDEN;
        /// Report histograms of the memory of collections in INFO keysizes.
        "key-memory-histograms" => key_memory_histograms: bool = false, MODIFIABLE;
        /// Free evicted values on a background thread.
        "lazyfree-lazy-eviction" => lazyfree_lazy_eviction: bool = false, MODIFIABLE;
        /// Free expired values on a background thread.
        "lazyfree-lazy-expire" => lazyfree_lazy_expire: bool = false, MODIFIABLE;
        /// Free overwritten values on a background thread.
        "lazyfree-lazy-server-del" => lazyfree_lazy_server_del: bool = false, MODIFIABLE;
        /// Let DEL free on a background thread, like UNLINK.
        "lazyfree-lazy-user-del" => lazyfree_lazy_user_del: bool = false, MODIFIABLE;
        /// Let FLUSHALL and FLUSHDB free on a background thread by default.
        "lazyfree-lazy-user-flush" => lazyfree_lazy_user_flush: bool = false, MODIFIABLE;
        /// Maximum size of a client's query buffer.
        "client-query-buffer-limit" => client_query_buffer_limit: u64 = 1 << 30, MODIFIABLE, memory(1 << 20, LONG_MAX);
        /// Output buffer limits, above which a client is disconnected.
        "client-output-buffer-limit" => client_output_buffer_limit: OutputBufferLimits = OutputBufferLimits::DEFAULT, MODIFIABLE;
        /// RESP version of new connections, 2 or 3.
        "client-default-resp" => client_default_resp: i32 = 2, HIDDEN, int(2, 3);
        /// Maximum length of a string in a request or a value.
        "proto-max-bulk-len" => proto_max_bulk_len: u64 = 512 << 20, MODIFIABLE, memory(1 << 20, LONG_MAX);
        /// Adjust the process's score for the kernel's OOM killer.
        "oom-score-adj" => oom_score_adj: OomScoreAdj = OomScoreAdj::No, MODIFIABLE;
        /// OOM score adjustments for a master, a replica and a child process (unused: Russet does not fork).
        "oom-score-adj-values" => oom_score_adj_values: OomScoreAdjValues = OomScoreAdjValues([0, 200, 800]), MODIFIABLE;
        /// Never use transparent huge pages. By default, a dataset above 128 MB uses them.
        "disable-thp" => disable_thp: bool = false, IMMUTABLE;
        /// Enable active defragmentation.
        "activedefrag" => activedefrag: bool = true, MODIFIABLE;
        /// Minimum fragmented memory at which defragmentation starts.
        "active-defrag-ignore-bytes" => active_defrag_ignore_bytes: u64 = super::DEFRAG_IGNORE_BYTES_DEFAULT, MODIFIABLE, memory(1, LONG_MAX);
        /// Fragmentation percentage at which defragmentation starts.
        "active-defrag-threshold-lower" => active_defrag_threshold_lower: i32 = 10, MODIFIABLE, int(0, 1000);
        /// Fragmentation percentage at which defragmentation uses maximum effort.
        "active-defrag-threshold-upper" => active_defrag_threshold_upper: i32 = 100, MODIFIABLE, int(0, 1000);
        /// Percentage of time spent on defragmentation at the lower threshold.
        "active-defrag-cycle-min" => active_defrag_cycle_min: i32 = 1, MODIFIABLE, int(1, 99);
        /// Percentage of time spent on defragmentation at the upper threshold.
        "active-defrag-cycle-max" => active_defrag_cycle_max: i32 = 25, MODIFIABLE, int(1, 99);
        /// Duration of one defragmentation step, in microseconds.
        "active-defrag-cycle-us" => active_defrag_cycle_us: i32 = 500, MODIFIABLE, int(0, 100_000);
        /// Maximum number of a collection's elements defragmented in one step.
        "active-defrag-max-scan-fields" => active_defrag_max_scan_fields: i64 = 1000, UNUSED, int(1, LONG_MAX);
        /// Return unused memory to the operating system on a background thread.
        "jemalloc-bg-thread" => jemalloc_bg_thread: bool = true, MODIFIABLE;
        /// Near the process's memory limit, move unsent replies to a temporary file in dir.
        "client-output-spill" => client_output_spill: bool = true, MODIFIABLE;
    }
    section "Snapshots" {
        /// Save points: take a snapshot after the given seconds if at least the given number of changes occurred.
        "save" => save: SavePoints = SavePoints::usual(), MODIFIABLE;
        /// Refuse writes after a save failed.
        "stop-writes-on-bgsave-error" => stop_writes_on_bgsave_error: bool = true, MODIFIABLE;
        /// Compress strings in RDB files with LZF. Valkey's values `lzf`, `lz4` and `zstd` mean `yes`.
        "rdbcompression" => rdbcompression: RdbCompression = RdbCompression(true), MODIFIABLE;
        /// Write and verify the checksum of RDB files.
        "rdbchecksum" => rdbchecksum: bool = true, IMMUTABLE;
        /// Whether to attempt loading RDB files of a newer version.
        "rdb-version-check" => rdb_version_check: RdbVersionCheck = RdbVersionCheck::Strict, MODIFIABLE;
        /// Server that must be able to load the RDB files when the data needs newer encodings.
        "rdb-dialect" => rdb_dialect: RdbDialect = RdbDialect::Redis, MODIFIABLE;
        /// Deep validation of RDB files and RESTORE payloads. Russet always validates them.
        "sanitize-dump-payload" => sanitize_dump_payload: SanitizeDumpPayload = SanitizeDumpPayload::No, UNUSED;
        /// Name of the RDB file.
        "dbfilename" => dbfilename: Text = Text::from("dump.rdb"), PROTECTED.or(DENY_LOADING), Shape::Text(check::dbfilename);
        /// Delete RDB files that only served a full sync.
        "rdb-del-sync-files" => rdb_del_sync_files: bool = false, MODIFIABLE;
        /// Fsync RDB files every few megabytes while writing.
        "rdb-save-incremental-fsync" => rdb_save_incremental_fsync: bool = true, MODIFIABLE;
        /// Keep the metadata for saves without a fork. Russet never forks.
        "forkless-infrastructure-enabled" => forkless_infrastructure_enabled: bool = false, IMMUTABLE.or(HIDDEN).or(UNUSED);
        /// Whether background saves fork.
        "forkless-policy" => forkless_policy: ForklessPolicy = ForklessPolicy::RequireFork, UNUSED;
        /// Backup to load instead of the server's own files, as rdb:PATH or aof:PATH. Give it for one start only.
        "preload-file" => preload_file: Text = Text::default(), IMMUTABLE, Shape::Text(check::preload_file);
        /// Directory of backups below the working directory.
        "backupdirname" => backupdirname: Text = Text::from("backupdir"), IMMUTABLE, Shape::Text(check::backupdirname);
        /// Seconds that a sealed backup is kept (0 is no limit).
        "backup-sealed-ttl" => backup_sealed_ttl: i64 = 0, MODIFIABLE, int(0, LONG_MAX);
        /// Microseconds to wait at each key saved; for tests.
        "rdb-key-save-delay" => rdb_key_save_delay: i32 = 0, HIDDEN, int(INT_MIN, INT_MAX);
        /// Microseconds to wait at each key loaded; for tests.
        "key-load-delay" => key_load_delay: i32 = 0, HIDDEN, int(INT_MIN, INT_MAX);
        /// Bytes loaded between polls for client requests.
        "loading-process-events-interval-bytes" => loading_process_events_interval_bytes: i32 = 524_288, HIDDEN.or(UNUSED), int(1024, INT_MAX);
    }
    section "Append-only file" {
        /// Log every write to the append-only file.
        "appendonly" => appendonly: bool = false, MODIFIABLE;
        /// Name prefix of the append-only files.
        "appendfilename" => appendfilename: Text = Text::from("appendonly.aof"), IMMUTABLE, Shape::Text(check::appendfilename);
        /// Directory of the append-only files.
        "appenddirname" => appenddirname: Text = Text::from("appendonlydir"), IMMUTABLE, Shape::Text(check::appenddirname);
        /// When to fsync the append-only file.
        "appendfsync" => appendfsync: AppendFsync = AppendFsync::EverySec, MODIFIABLE;
        /// Skip fsync while an AOF rewrite or a snapshot is in progress.
        "no-appendfsync-on-rewrite" => no_appendfsync_on_rewrite: bool = false, MODIFIABLE;
        /// Rewrite when the file has grown by this percentage (0 disables).
        "auto-aof-rewrite-percentage" => auto_aof_rewrite_percentage: i32 = 100, MODIFIABLE, int(0, INT_MAX);
        /// Size below which the file is not rewritten.
        "auto-aof-rewrite-min-size" => auto_aof_rewrite_min_size: i64 = 64 << 20, MODIFIABLE, memory(0, LONG_MAX);
        /// Load a truncated AOF up to its last complete command.
        "aof-load-truncated" => aof_load_truncated: bool = true, MODIFIABLE;
        /// Maximum bytes of a corrupt AOF tail to truncate at load (0 disables).
        "aof-load-corrupt-tail-max-size" => aof_load_corrupt_tail_max_size: i64 = 0, MODIFIABLE, int(0, LONG_MAX);
        /// Write the base file of a rewrite as RDB.
        "aof-use-rdb-preamble" => aof_use_rdb_preamble: bool = true, MODIFIABLE;
        /// Write timestamp annotations, for point-in-time recovery.
        "aof-timestamp-enabled" => aof_timestamp_enabled: bool = false, MODIFIABLE;
        /// Fsync every few megabytes during a rewrite.
        "aof-rewrite-incremental-fsync" => aof_rewrite_incremental_fsync: bool = true, MODIFIABLE;
        /// Keep the files that a rewrite made obsolete.
        "aof-disable-auto-gc" => aof_disable_auto_gc: bool = false, HIDDEN;
    }
    section "Replication" {
        /// Master to replicate from.
        "replicaof" | "slaveof" => replicaof: ReplicaOf = ReplicaOf::default(), IMMUTABLE;
        /// ACL user for authentication with the master.
        "masteruser" | "primaryuser" => masteruser: Text = Text::default(), SENSITIVE;
        /// Password for authentication with the master.
        "masterauth" | "primaryauth" => masterauth: Text = Text::default(), SENSITIVE;
        /// Serve possibly stale data while the link to the master is down.
        "replica-serve-stale-data" | "slave-serve-stale-data" => replica_serve_stale_data: bool = true, MODIFIABLE;
        /// Refuse writes of ordinary clients on a replica.
        "replica-read-only" | "slave-read-only" => replica_read_only: bool = true, MODIFIABLE;
        /// Apply the master's writes even if they cannot be persisted.
        "replica-ignore-disk-write-errors" => replica_ignore_disk_write_errors: bool = false, MODIFIABLE;
        /// Offer this replica for a failover if its master restarts with less data, and save a copy before the resync.
        "replica-refuse-empty-master" => replica_refuse_empty_master: bool = true, MODIFIABLE;
        /// Stream a full sync to the replicas without writing an RDB file first.
        "repl-diskless-sync" => repl_diskless_sync: bool = true, MODIFIABLE;
        /// Seconds to wait for more replicas before a full sync.
        "repl-diskless-sync-delay" => repl_diskless_sync_delay: i32 = 5, MODIFIABLE, int(0, INT_MAX);
        /// Start a full sync as soon as this many replicas are waiting (0 disables).
        "repl-diskless-sync-max-replicas" => repl_diskless_sync_max_replicas: i32 = 0, MODIFIABLE, int(0, INT_MAX);
        /// Whether a full sync is loaded straight from the socket.
        "repl-diskless-load" => repl_diskless_load: ReplDisklessLoad = ReplDisklessLoad::Disabled, MODIFIABLE;
        /// Use a separate connection for the snapshot of a full sync (Redis protocol).
        "repl-rdb-channel" => repl_rdb_channel: bool = true, HIDDEN;
        /// Use a separate connection for the snapshot of a full sync (Valkey protocol).
        "dual-channel-replication-enabled" => dual_channel_replication_enabled: bool = false, MODIFIABLE;
        /// Seconds between pings from master to replica.
        "repl-ping-replica-period" | "repl-ping-slave-period" => repl_ping_replica_period: i32 = 10, MODIFIABLE, int(1, INT_MAX);
        /// Timeout of an inactive replication link, in seconds.
        "repl-timeout" => repl_timeout: i32 = 60, MODIFIABLE, int(1, INT_MAX);
        /// Disable TCP_NODELAY on replication links.
        "repl-disable-tcp-nodelay" => repl_disable_tcp_nodelay: bool = false, UNUSED;
        /// Size of the replication backlog, used for partial resyncs.
        "repl-backlog-size" => repl_backlog_size: i64 = 1 << 20, MODIFIABLE, memory(1, LONG_MAX);
        /// Seconds that the backlog is kept without replicas (0 is no limit).
        "repl-backlog-ttl" => repl_backlog_ttl: i64 = 3600, MODIFIABLE, int(0, LONG_MAX);
        /// Seconds that the stream is retained for a disconnected replica (0 keeps only the backlog).
        "repl-lost-replica-ttl" => repl_lost_replica_ttl: i32 = 600, MODIFIABLE, int(0, INT_MAX);
        /// Maximum stream that a replica buffers during a dual-channel sync (0 uses the replica output buffer limit).
        "replica-full-sync-buffer-limit" => replica_full_sync_buffer_limit: i64 = 0, MODIFIABLE, memory(0, LONG_MAX);
        /// Failover priority. Sentinel prefers the lowest value and never promotes 0.
        "replica-priority" | "slave-priority" => replica_priority: i32 = 100, MODIFIABLE, int(0, INT_MAX);
        /// Include this replica in Sentinel's replies to clients.
        "replica-announced" => replica_announced: bool = true, MODIFIABLE;
        /// IP address that the replica announces to its master.
        "replica-announce-ip" | "slave-announce-ip" => replica_announce_ip: Text = Text::default(), MODIFIABLE;
        /// Port that the replica announces to its master.
        "replica-announce-port" | "slave-announce-port" => replica_announce_port: u16 = 0, MODIFIABLE, int(0, 65_535);
        /// Free the old data on a background thread before a full sync.
        "replica-lazy-flush" | "slave-lazy-flush" => replica_lazy_flush: bool = false, UNUSED;
        /// Minimum number of healthy replicas required to accept writes (0 disables).
        "min-replicas-to-write" | "min-slaves-to-write" => min_replicas_to_write: i32 = 0, MODIFIABLE, int(0, INT_MAX);
        /// Maximum lag of a healthy replica, in seconds.
        "min-replicas-max-lag" | "min-slaves-max-lag" => min_replicas_max_lag: i32 = 10, MODIFIABLE, int(0, INT_MAX);
        /// Reply to a write only when every in-sync replica has it. Requires a cluster or Sentinel.
        "sync-replication" => sync_replication: bool = false, MODIFIABLE;
        /// Milliseconds after which a replica that does not acknowledge leaves the in-sync set.
        "sync-replication-timeout" => sync_replication_timeout: i32 = 1000, MODIFIABLE, int(300, 3_600_000);
        /// Minimum number of in-sync replicas required to accept writes under sync-replication (0 disables).
        "min-sync-replicas" => min_sync_replicas: i32 = 0, MODIFIABLE, int(0, INT_MAX);
        /// Whether the server exits when a command from its master or its AOF fails.
        "propagation-error-behavior" => propagation_error_behavior: PropagationErrorBehavior = PropagationErrorBehavior::Ignore, MODIFIABLE;
        /// Maximum number of keys tracked for client-side caching (0 is no limit).
        "tracking-table-max-keys" => tracking_table_max_keys: u64 = 1_000_000, MODIFIABLE, int(0, LONG_MAX);
        /// Send Russet replicas the access times and frequencies that eviction uses.
        "repl-access-hints" => repl_access_hints: bool = true, MODIFIABLE;
        /// Compress new replication connections with zstd, if both ends are Russet and enable it. `yes`, `lz4` and Redis's levels from 1 to 22 mean `zstd`.
        "repl-compression" => repl_compression: ReplCompression = ReplCompression::NO, MODIFIABLE;
        /// Milliseconds after which compressed replication data are sent. Russet sends them without a delay.
        "repl-compression-max-latency" => repl_compression_max_latency: i32 = 100, UNUSED, int(0, INT_MAX);
        /// Slow down writers while a replica falls behind.
        "repl-throttling-enabled" => repl_throttling_enabled: bool = false, UNUSED;
        /// RDB version of the oldest Redis replica, which decides the commands that are refused: 12 for Redis 7.4, 8.2 or 8.4, 13 for 8.6, 14 for 8.8, 15 for 8.10, 17 for 8.12.
        "replica-assumed-rdb-version" => replica_assumed_rdb_version: i32 = 10, MODIFIABLE, int(10, INT_MAX);
    }
    section "Shutdown" {
        /// Seconds to wait for lagging replicas at shutdown.
        "shutdown-timeout" => shutdown_timeout: i32 = 10, MODIFIABLE, int(0, INT_MAX);
        /// Milliseconds for which a master that has failed over keeps redirecting its connected clients before it exits.
        "shutdown-linger" => shutdown_linger: i32 = 2000, MODIFIABLE, int(0, INT_MAX);
        /// SHUTDOWN options applied on SIGINT.
        "shutdown-on-sigint" => shutdown_on_sigint: ShutdownFlags = ShutdownFlags(0), MODIFIABLE;
        /// SHUTDOWN options applied on SIGTERM.
        "shutdown-on-sigterm" => shutdown_on_sigterm: ShutdownFlags = ShutdownFlags(0), MODIFIABLE;
    }
    section "Cluster" {
        /// Run in cluster mode.
        "cluster-enabled" => cluster_enabled: bool = false, IMMUTABLE;
        /// Databases that each keep all their keys in one slot. Must be the same on all nodes.
        "cluster-pinned-databases" => cluster_pinned_databases: PinnedDatabases = PinnedDatabases::default(), IMMUTABLE;
        /// TCP port on which the node presents the whole cluster as one standalone server (0 disables).
        "proxy-port" => proxy_port: u16 = 0, IMMUTABLE, int(0, 65_535);
        /// As proxy-port, for TLS clients (0 disables).
        "tls-proxy-port" => tls_proxy_port: u16 = 0, IMMUTABLE, int(0, 65_535);
        /// On the proxy port, split a transaction without WATCH or scripts by slot. It is then atomic only within a slot.
        "proxy-split-transactions" => proxy_split_transactions: bool = false, MODIFIABLE;
        /// Milliseconds that a request on the proxy port waits for an available master.
        "proxy-timeout" => proxy_timeout: u32 = 30_000, MODIFIABLE, int(1, INT_MAX);
        /// File in which the node persists the cluster state.
        "cluster-config-file" => cluster_config_file: Text = Text::from("nodes.conf"), IMMUTABLE, Shape::Text(check::cluster_config_file);
        /// Behavior when cluster-config-file cannot be written.
        "cluster-config-save-behavior" => cluster_config_save_behavior: ClusterConfigSaveBehavior = ClusterConfigSaveBehavior::Sync, ABSENT;
        /// Milliseconds after which an unreachable node is considered failing.
        "cluster-node-timeout" => cluster_node_timeout: i64 = 15_000, MODIFIABLE, int(0, LONG_MAX);
        /// Milliseconds for which a node blocked by a command still answers cluster pings (0 disables).
        "cluster-busy-timeout" => cluster_busy_timeout: i64 = 30_000, MODIFIABLE, int(0, LONG_MAX);
        /// Replace a crashed master before the node timeout if a replica is provably in sync.
        "cluster-fail-on-refused" => cluster_fail_on_refused: bool = true, MODIFIABLE;
        /// Port of the cluster bus (0 is port plus 10000).
        "cluster-port" => cluster_port: u16 = 0, IMMUTABLE, int(0, 65_535);
        /// Milliseconds between pings (0 is automatic).
        "cluster-ping-interval" => cluster_ping_interval: i64 = 0, HIDDEN, int(0, LONG_MAX);
        /// Percentage of nodes included in each gossip message.
        "cluster-message-gossip-perc" => cluster_message_gossip_perc: i32 = 10, HIDDEN, int(1, 100);
        /// Maximum disconnection time of a promotable replica, in node timeouts (0 is no limit).
        "cluster-replica-validity-factor" | "cluster-slave-validity-factor" => cluster_replica_validity_factor: i32 = 10, MODIFIABLE, int(0, INT_MAX);
        /// Replicas that a master must retain before one migrates to another master.
        "cluster-migration-barrier" => cluster_migration_barrier: i32 = 1, MODIFIABLE, int(0, INT_MAX);
        /// Allow replicas to migrate to masters that have none.
        "cluster-allow-replica-migration" => cluster_allow_replica_migration: bool = true, MODIFIABLE;
        /// Refuse requests while any slot has no owner.
        "cluster-require-full-coverage" => cluster_require_full_coverage: bool = true, MODIFIABLE;
        /// Disable automatic failover to this replica. Valkey's `if-empty` means `no`.
        "cluster-replica-no-failover" | "cluster-slave-no-failover" => cluster_replica_no_failover: bool = false, MODIFIABLE;
        /// Order of replicas with equal offsets in a failover.
        "cluster-replica-priority" => cluster_replica_priority: i32 = 0, UNUSED, int(0, INT_MAX);
        /// Fail over to a replica before a master shuts down.
        "cluster-failover-on-shutdown" => cluster_failover_on_shutdown: bool = true, MODIFIABLE;
        /// Timeout of a manual failover, in milliseconds.
        "cluster-manual-failover-timeout" => cluster_manual_failover_timeout: i32 = 5000, MODIFIABLE, int(1, INT_MAX);
        /// Serve reads while the cluster is down.
        "cluster-allow-reads-when-down" => cluster_allow_reads_when_down: bool = false, MODIFIABLE;
        /// Serve sharded channels while the cluster is down.
        "cluster-allow-pubsubshard-when-down" => cluster_allow_pubsubshard_when_down: bool = true, MODIFIABLE;
        /// Maximum send buffer size of a cluster bus link (0 is the memory that the process has left).
        "cluster-link-sendbuf-limit" => cluster_link_sendbuf_limit: u64 = 0, MODIFIABLE, memory(0, LONG_MAX);
        /// IP address that the node announces.
        "cluster-announce-ip" => cluster_announce_ip: Text = Text::default(), MODIFIABLE, Shape::Text(check::announced_ip);
        /// Client port that the node announces.
        "cluster-announce-port" => cluster_announce_port: u16 = 0, MODIFIABLE, int(0, 65_535);
        /// TLS port that the node announces.
        "cluster-announce-tls-port" => cluster_announce_tls_port: u16 = 0, MODIFIABLE, int(0, 65_535);
        /// Cluster bus port that the node announces.
        "cluster-announce-bus-port" => cluster_announce_bus_port: u16 = 0, MODIFIABLE, int(0, 65_535);
        /// IPv4 address announced to clients, if different.
        "cluster-announce-client-ipv4" => cluster_announce_client_ipv4: Text = Text::default(), MODIFIABLE, Shape::Text(check::ipv4);
        /// IPv6 address announced to clients, if different.
        "cluster-announce-client-ipv6" => cluster_announce_client_ipv6: Text = Text::default(), MODIFIABLE, Shape::Text(check::ipv6);
        /// Port announced to clients, if different.
        "cluster-announce-client-port" => cluster_announce_client_port: u16 = 0, MODIFIABLE, int(0, 65_535);
        /// TLS port announced to clients, if different.
        "cluster-announce-client-tls-port" => cluster_announce_client_tls_port: u16 = 0, MODIFIABLE, int(0, 65_535);
        /// Hostname that the node announces.
        "cluster-announce-hostname" => cluster_announce_hostname: Text = Text::default(), MODIFIABLE, Shape::Text(check::hostname);
        /// Name of the node in logs.
        "cluster-announce-human-nodename" => cluster_announce_human_nodename: Text = Text::default(), MODIFIABLE, Shape::Text(check::human_nodename);
        /// Endpoint type used in redirections.
        "cluster-preferred-endpoint-type" => cluster_preferred_endpoint_type: EndpointType = EndpointType::Ip, MODIFIABLE;
        /// Seconds for which a node removed by CLUSTER FORGET cannot be re-added by gossip.
        "cluster-blacklist-ttl" => cluster_blacklist_ttl: i64 = 60, MODIFIABLE, int(i64::MIN, LONG_MAX);
        /// Refuse to run a cluster node that binds beyond loopback without tls-cluster or cluster-bus-require-auth.
        "cluster-bus-port-protected-mode" => cluster_bus_port_protected_mode: bool = true, MODIFIABLE;
        /// Authenticate and encrypt bus links to nodes that share this secret of at least 16 bytes.
        "cluster-bus-secret" => cluster_bus_secret: Text = Text::default(), SENSITIVE;
        /// A second valid bus secret, for rotation.
        "cluster-bus-previous-secret" => cluster_bus_previous_secret: Text = Text::default(), SENSITIVE;
        /// Reject bus links that are not authenticated by the secret. Enable it once every node has the secret.
        "cluster-bus-require-auth" => cluster_bus_require_auth: bool = false, MODIFIABLE;
        /// Percentage of a standalone server's requests that are checked for `cluster_incompatible_ops` in INFO.
        "cluster-compatibility-sample-ratio" => cluster_compatibility_sample_ratio: i32 = 0, MODIFIABLE, int(0, 100);
        /// Collect per-slot CPU and network statistics for CLUSTER SLOT-STATS. Memory is not tracked.
        "cluster-slot-stats-enabled" => cluster_slot_stats_enabled: SlotStats = SlotStats::NO, MODIFIABLE;
        /// Lag at which a slot migration pauses writes if it cannot reach slot-migration-max-failover-repl-bytes.
        "cluster-slot-migration-handoff-max-lag-bytes" => cluster_slot_migration_handoff_max_lag_bytes: u64 = 1 << 20, MODIFIABLE, memory(0, LONG_MAX);
        /// Maximum write pause at the end of an atomic slot migration, in milliseconds.
        "cluster-slot-migration-write-pause-timeout" => cluster_slot_migration_write_pause_timeout: i64 = 10_000, MODIFIABLE, int(0, LONG_MAX);
        /// Milliseconds that the importing side may take to catch up.
        "cluster-slot-migration-sync-buffer-drain-timeout" => cluster_slot_migration_sync_buffer_drain_timeout: i64 = 60_000, HIDDEN.or(UNUSED), int(0, LONG_MAX);
        /// Maximum number of archived slot migration tasks.
        "cluster-slot-migration-max-archived-tasks" => cluster_slot_migration_max_archived_tasks: i32 = 32, HIDDEN.or(UNUSED), int(1, INT_MAX);
        /// Maximum number of entries in the slot migration log.
        "cluster-slot-migration-log-max-len" => cluster_slot_migration_log_max_len: i64 = 1000, MODIFIABLE, int(0, LONG_MAX);
        /// Lag at which a slot migration pauses writes to transfer ownership (-1 is no limit).
        "slot-migration-max-failover-repl-bytes" => slot_migration_max_failover_repl_bytes: i64 = 0, MODIFIABLE, memory(-1, LONG_MAX);
        /// After a restart that was covered by a fast or graceful failover, return the role to the former master.
        "cluster-failback" => cluster_failback: bool = true, MODIFIABLE;
        /// Milliseconds within which a restarted master must be back to get its role again (0 is cluster-node-timeout).
        "cluster-failback-window" => cluster_failback_window: u32 = 0, MODIFIABLE, int(0, INT_MAX);
    }
    section "Scripting and monitoring" {
        /// Milliseconds that a script may run before other clients receive BUSY.
        "busy-reply-threshold" | "lua-time-limit" => busy_reply_threshold: i64 = 5000, MODIFIABLE, int(0, LONG_MAX);
        /// Provide `getfenv`, `setfenv` and `newproxy` to scripts.
        "lua-enable-deprecated-api" => lua_enable_deprecated_api: bool = false, IMMUTABLE.or(HIDDEN);
        /// Enable insecure Lua functions.
        "lua-enable-insecure-api" => lua_enable_insecure_api: bool = false, PROTECTED.or(HIDDEN).or(ABSENT);
        /// Memory for cached EVAL scripts, in bytes or percent of maxmemory (0 is no limit).
        "maxmemory-scripts" => maxmemory_scripts: MemoryOrPercent = MemoryOrPercent::Bytes(0), UNUSED;
        /// Slow log threshold, in microseconds (-1 disables).
        "slowlog-log-slower-than" | "commandlog-execution-slower-than" => slowlog_log_slower_than: i64 = 10_000, MODIFIABLE, int(-1, LONG_MAX);
        /// Maximum number of slow log entries.
        "slowlog-max-len" | "commandlog-slow-execution-max-len" => slowlog_max_len: i64 = 128, MODIFIABLE, int(0, LONG_MAX);
        /// Arguments kept in an entry of the slow log.
        "slowlog-entry-max-argc" => slowlog_entry_max_argc: i32 = 32, MODIFIABLE, int(2, INT_MAX);
        /// Bytes of an argument kept in an entry of the slow log.
        "slowlog-entry-max-string-len" => slowlog_entry_max_string_len: i64 = 128, MODIFIABLE, int(1, LONG_MAX);
        /// Measure the CPU time of slow commands and event loop iterations.
        "off-cpu-tracking" => off_cpu_tracking: bool = true, MODIFIABLE;
        /// Threshold of the large request log, in bytes (-1 disables).
        "commandlog-request-larger-than" => commandlog_request_larger_than: i64 = 1_048_576, MODIFIABLE, memory(-1, LONG_MAX);
        /// Maximum number of entries in the large request log.
        "commandlog-large-request-max-len" => commandlog_large_request_max_len: i64 = 128, MODIFIABLE, int(0, LONG_MAX);
        /// Threshold of the large reply log, in bytes (-1 disables).
        "commandlog-reply-larger-than" => commandlog_reply_larger_than: i64 = 1_048_576, MODIFIABLE, memory(-1, LONG_MAX);
        /// Maximum number of entries in the large reply log.
        "commandlog-large-reply-max-len" => commandlog_large_reply_max_len: i64 = 128, MODIFIABLE, int(0, LONG_MAX);
        /// Threshold of the latency monitor, in milliseconds (0 disables).
        "latency-monitor-threshold" => latency_monitor_threshold: i64 = 0, MODIFIABLE, int(0, LONG_MAX);
        /// Keep a histogram of each command's latency.
        "latency-tracking" => latency_tracking: bool = true, MODIFIABLE;
        /// Sample requests to report the most accessed keys in INFO hotkeys.
        "hotkeys-tracking" => hotkeys_tracking: bool = true, MODIFIABLE;
        /// Number of keys that HOTKEYS GET reports with their request rates, outside a session (0 disables).
        "hotkeys-top-k" => hotkeys_top_k: i32 = 0, MODIFIABLE, int(0, 1000);
        /// Least percentage of the requests that are sampled for hotkeys-top-k.
        "hotkeys-sampling-percentage" => hotkeys_sampling_percentage: i32 = 1, MODIFIABLE, int(1, 100);
        /// Length of the window over which hotkeys-top-k measures request rates.
        "hotkeys-window-seconds" => hotkeys_window_seconds: i32 = 1, MODIFIABLE, int(1, 300);
        /// Percentiles of latency that INFO shows.
        "latency-tracking-info-percentiles" => latency_tracking_info_percentiles: Percentiles = Percentiles(vec![50.0, 99.0, 99.9]), MODIFIABLE;
        /// Report histograms of consumer groups in INFO streams.
        "stream-stats" => stream_stats: bool = false, MODIFIABLE;
        /// Milliseconds after which a stall is logged (0 disables).
        "watchdog-period" => watchdog_period: i32 = 0, HIDDEN, int(0, INT_MAX);
        /// Classes of keyspace events to publish.
        "notify-keyspace-events" => notify_keyspace_events: Notify = Notify::NONE, MODIFIABLE;
        /// Sample keys to report hits, causes of misses and sizing advice in CACHE.STATS.
        "cache-stats" => cache_stats: bool = true, MODIFIABLE;
        /// Up to 32 key prefixes for CACHE.STATS and /metrics, as one space-separated string.
        "cache-stats-prefixes" => cache_stats_prefixes: Text = Text::default(), MODIFIABLE, Shape::Text(prefixes::check);
    }
    section "Encodings" {
        /// Maximum number of fields in a listpack-encoded hash.
        "hash-max-listpack-entries" | "hash-max-ziplist-entries" => hash_max_listpack_entries: u64 = 512, MODIFIABLE, int(0, LONG_MAX);
        /// Maximum field or value length in a listpack-encoded hash.
        "hash-max-listpack-value" | "hash-max-ziplist-value" => hash_max_listpack_value: u64 = 64, MODIFIABLE, memory(0, LONG_MAX);
        /// Maximum number of fields for automatic conversion to a hash template (0 is no limit).
        "hash-max-template-entries" => hash_max_template_entries: u64 = 0, MODIFIABLE, int(0, LONG_MAX);
        /// Minimum number of fields for automatic conversion to a hash template (0 disables it).
        "hash-min-template-entries" => hash_min_template_entries: i64 = 0, MODIFIABLE, int(0, LONG_MAX);
        /// Maximum number of fields for conversion to a hash template during loading (0 is no limit).
        "hash-rdb-load-max-template-entries" => hash_rdb_load_max_template_entries: i64 = 0, MODIFIABLE, int(0, LONG_MAX);
        /// Minimum number of fields for conversion to a hash template during loading (0 disables it).
        "hash-rdb-load-min-template-entries" => hash_rdb_load_min_template_entries: i64 = 0, MODIFIABLE, int(0, LONG_MAX);
        /// Usage count below which a hash template is discarded after loading.
        "hash-rdb-load-template-disassembly-threshold" => hash_rdb_load_template_disassembly_threshold: i64 = 0, UNUSED, int(0, LONG_MAX);
        /// Size of a list's nodes: elements, or -1 to -5 for 4 to 64 KB.
        "list-max-listpack-size" | "list-max-ziplist-size" => list_max_listpack_size: i32 = -2, MODIFIABLE, int(INT_MIN, INT_MAX);
        /// Nodes at each end of a list that stay uncompressed (0 compresses none).
        "list-compress-depth" => list_compress_depth: i32 = 0, MODIFIABLE, int(0, INT_MAX);
        /// Maximum number of members in an intset-encoded set.
        "set-max-intset-entries" => set_max_intset_entries: u64 = 512, MODIFIABLE, int(0, LONG_MAX);
        /// Maximum number of members in a listpack-encoded set.
        "set-max-listpack-entries" => set_max_listpack_entries: u64 = 128, MODIFIABLE, int(0, LONG_MAX);
        /// Maximum member length in a listpack-encoded set.
        "set-max-listpack-value" => set_max_listpack_value: u64 = 64, MODIFIABLE, int(0, LONG_MAX);
        /// Maximum number of members in a listpack-encoded sorted set.
        "zset-max-listpack-entries" | "zset-max-ziplist-entries" => zset_max_listpack_entries: u64 = 128, MODIFIABLE, int(0, LONG_MAX);
        /// Maximum member length in a listpack-encoded sorted set.
        "zset-max-listpack-value" | "zset-max-ziplist-value" => zset_max_listpack_value: u64 = 64, MODIFIABLE, memory(0, LONG_MAX);
        /// Make SETBIT, BITFIELD and BITOP store native bitmaps instead of strings. A replica ignores it.
        "bitmap-default-roaring" => bitmap_default_roaring: bool = false, MODIFIABLE;
        /// Maximum size of a sparse HyperLogLog.
        "hll-sparse-max-bytes" => hll_sparse_max_bytes: u64 = 3000, MODIFIABLE, memory(0, LONG_MAX);
        /// Maximum size of a stream node (0 is no limit).
        "stream-node-max-bytes" => stream_node_max_bytes: u64 = 4096, MODIFIABLE, memory(0, LONG_MAX);
        /// Maximum number of entries in a stream node (0 is no limit).
        "stream-node-max-entries" => stream_node_max_entries: i64 = 100, MODIFIABLE, int(0, LONG_MAX);
        /// Seconds that a stream retains idempotency IDs.
        "stream-idmp-duration" => stream_idmp_duration: i32 = 100, MODIFIABLE, int(1, 86_400);
        /// Maximum number of idempotency IDs retained per producer.
        "stream-idmp-maxsize" => stream_idmp_maxsize: i32 = 100, MODIFIABLE, int(1, 10_000);
        /// Indexes that a slice of a new array covers, a power of two.
        "array-slice-size" => array_slice_size: i32 = 4096, MODIFIABLE, int(256, 65_536);
        /// Maximum number of elements in a sparse array slice.
        "array-sparse-kmax" => array_sparse_kmax: i32 = 10, MODIFIABLE, int(0, 256);
        /// Number of elements down to which an array slice stays dense.
        "array-sparse-kmin" => array_sparse_kmin: i32 = 5, MODIFIABLE, int(0, 256);
        /// Search vector sets on the main thread wherever that takes less than half a millisecond.
        "vset-force-single-threaded-execution" => vset_force_single_threaded_execution: bool = false, MODIFIABLE;
        /// Let JSON.SET create the missing objects of its path.
        "json-auto-create-deep-paths" => json_auto_create_deep_paths: bool = false, MODIFIABLE;
    }
    section "Search" {
        /// Milliseconds after which a query without TIMEOUT fails (0 disables). Partial results are never returned.
        "search-timeout" => search_timeout: u32 = 10_000, MODIFIABLE, int(0, i32::MAX as i64);
        /// Dialect of a query without DIALECT.
        "search-default-dialect" => search_default_dialect: i32 = 1, MODIFIABLE, int(1, 4);
        /// A query that times out always fails.
        "search-on-timeout" => search_on_timeout: Text = Text::from("fail"), UNUSED, Shape::Text(timeout_policy);
        /// Queries run on the main thread, in steps.
        "search-workers" => search_workers: i32 = 0, UNUSED, int(0, INT_MAX);
        /// All implemented features are always enabled.
        "search-enable-unstable-features" => search_enable_unstable_features: bool = false, UNUSED;
        /// A prefix may have any length.
        "search-min-prefix" => search_min_prefix: i64 = 1, UNUSED, int(1, LONG_MAX);
        /// A prefix matches all its words.
        "search-max-prefix-expansions" => search_max_prefix_expansions: i64 = UINT_MAX, UNUSED, int(1, LONG_MAX);
        /// FT.SEARCH returns at most 1,000,000 results.
        "search-max-search-results" => search_max_search_results: i64 = 1_000_000, UNUSED, int(-1, LONG_MAX);
        /// FT.AGGREGATE returns at most 1,000,000 rows without a cursor.
        "search-max-aggregate-results" => search_max_aggregate_results: i64 = 1_000_000, UNUSED, int(-1, LONG_MAX);
    }
    section "Time series" {
        /// Default size of a time series' chunks in bytes, rounded down to a multiple of 8.
        "ts-chunk-size-bytes" => ts_chunk_size_bytes: i64 = 4096, MODIFIABLE, int(48, 1 << 20);
        /// Compaction rules of a time series that a sample creates, such as `avg:1M:30d;max:1h:0m`.
        "ts-compaction-policy" => ts_compaction_policy: Text = Text::default(), MODIFIABLE, Shape::Text(timeseries::compaction_policy);
        /// Default treatment of a sample whose time exists: block, first, last, min, max or sum.
        "ts-duplicate-policy" => ts_duplicate_policy: Text = Text::from("block"), MODIFIABLE, Shape::Text(timeseries::duplicate_policy);
        /// Default encoding of a time series: compressed or uncompressed.
        "ts-encoding" => ts_encoding: Text = Text::from("compressed"), MODIFIABLE, Shape::Text(timeseries::encoding);
        /// Default time difference of IGNORE, in milliseconds.
        "ts-ignore-max-time-diff" => ts_ignore_max_time_diff: i64 = 0, MODIFIABLE, int(0, LONG_MAX);
        /// Default value difference of IGNORE.
        "ts-ignore-max-val-diff" => ts_ignore_max_val_diff: Text = Text::from("0"), MODIFIABLE, Shape::Text(timeseries::difference);
        /// Threads of RedisTimeSeries for queries across shards. Russet runs them on the event loop.
        "ts-num-threads" => ts_num_threads: i32 = 3, UNUSED, int(1, 16);
        /// Default retention period of a time series, in milliseconds (0 keeps all samples).
        "ts-retention-policy" => ts_retention_policy: i64 = 0, MODIFIABLE, int(0, LONG_MAX);
    }
    section "Bloom and cuckoo filters" {
        /// False positive rate of a Bloom filter that is created without one.
        "bf-error-rate" => bf_error_rate: ErrorRate = ErrorRate(0.01), MODIFIABLE;
        /// Capacity of a Bloom filter that is created without one.
        "bf-initial-size" => bf_initial_size: u32 = 100, MODIFIABLE, int(1, 1 << 30);
        /// Default growth factor of a full Bloom filter (0 makes new filters non-scaling).
        "bf-expansion-factor" => bf_expansion_factor: u16 = 2, MODIFIABLE, int(0, 32_768);
        /// Capacity of a cuckoo filter that is created without one; at least two buckets are allocated.
        "cf-initial-size" => cf_initial_size: u32 = 1024, MODIFIABLE, int(2, 1 << 30);
        /// Default number of items in a bucket of a cuckoo filter.
        "cf-bucket-size" => cf_bucket_size: u16 = 2, MODIFIABLE, int(1, 255);
        /// Default number of evictions after which an insertion expands a cuckoo filter.
        "cf-max-iterations" => cf_max_iterations: u16 = 20, MODIFIABLE, int(1, 65_535);
        /// Default growth factor of a full cuckoo filter (0 makes new filters non-scaling).
        "cf-expansion-factor" => cf_expansion_factor: u16 = 1, MODIFIABLE, int(0, 32_768);
        /// Number of layers at which a cuckoo filter rejects insertions.
        "cf-max-expansions" => cf_max_expansions: u32 = 32, MODIFIABLE, int(1, 65_536);
    }
    section "Threads and background tasks" {
        /// Frequency of periodic background tasks, from 1 to 500 per second.
        "hz" => hz: i32 = 10, MODIFIABLE, int(0, INT_MAX);
        /// Scale hz with the number of clients.
        "dynamic-hz" => dynamic_hz: bool = true, UNUSED;
        /// Rehash tables incrementally in the background.
        "activerehashing" => activerehashing: bool = true, UNUSED;
        /// Number of threads, including the main thread. The others read, parse and write for the clients. `auto` chooses by the available CPUs.
        "io-threads" => io_threads: ThreadCount = ThreadCount::Fixed(1), IMMUTABLE, int(1, 256);
        /// Use I/O threads for reads as well as writes; they always do both.
        "io-threads-do-reads" => io_threads_do_reads: bool = false, IMMUTABLE.or(HIDDEN).or(UNUSED);
        /// Kinds of connections that I/O threads may serve.
        "io-threads-client-types" => io_threads_client_types: ClientTypes = ClientTypes::all(), IMMUTABLE.or(HIDDEN).or(UNUSED);
        /// Microseconds between polls of the cluster bus and replication links during a burst of requests.
        "priority-preemptive-poll-interval-us" => priority_preemptive_poll_interval_us: i32 = 2000, UNUSED, int(0, INT_MAX);
        /// Keep I/O threads active regardless of load.
        "io-threads-always-active" => io_threads_always_active: bool = false, HIDDEN.or(UNUSED);
        /// Minimum number of I/O threads for zero-copy replies.
        "min-io-threads-avoid-copy-reply" => min_io_threads_avoid_copy_reply: i32 = 7, HIDDEN.or(UNUSED), int(0, INT_MAX);
        /// Minimum string size for zero-copy replies.
        "min-string-size-avoid-copy-reply" => min_string_size_avoid_copy_reply: i32 = 16_384, HIDDEN.or(UNUSED), int(0, INT_MAX);
        /// Minimum string size for zero-copy replies with I/O threads.
        "min-string-size-avoid-copy-reply-threaded" => min_string_size_avoid_copy_reply_threaded: i32 = 65_536, HIDDEN.or(UNUSED), int(0, INT_MAX);
        /// Maximum number of keys prefetched together, across clients (0 disables this).
        "prefetch-batch-max-size" => prefetch_batch_max_size: i32 = 16, MODIFIABLE, int(0, 128);
        /// Send frequently read strings of 64 KiB to 4 MiB without copying them into the socket (Linux, without TLS).
        "zero-copy-replies" => zero_copy_replies: bool = true, IMMUTABLE;
        /// Number of pipelined requests parsed ahead.
        "lookahead" => lookahead: i32 = 16, UNUSED, int(1, INT_MAX);
        /// CPU affinity of the main thread.
        "server-cpulist" | "server_cpulist" => server_cpulist: Text = Text::default(), IMMUTABLE;
        /// CPU affinity of background threads.
        "bio-cpulist" | "bio_cpulist" => bio_cpulist: Text = Text::default(), IMMUTABLE;
        /// CPU affinity of AOF rewrites.
        "aof-rewrite-cpulist" | "aof_rewrite_cpulist" => aof_rewrite_cpulist: Text = Text::default(), IMMUTABLE;
        /// CPU affinity of background saves.
        "bgsave-cpulist" | "bgsave_cpulist" => bgsave_cpulist: Text = Text::default(), IMMUTABLE;
    }
}
