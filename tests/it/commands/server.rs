use crate::runner::{TestNode, check, check_with, check3, run};

#[test]
fn command_docs_marks_deprecated_and_internal_commands() {
    let mut node = TestNode::new(&[]);
    for (name, flags) in [("getset", "[deprecated]"), ("pfselftest", "[syscmd]"), ("restore-asking", "[syscmd]")] {
        let docs = node.ask(&format!("COMMAND DOCS {name}"));
        assert!(docs.contains(&format!(" doc_flags {flags}")), "{docs}");
    }
    assert!(!node.ask("COMMAND DOCS get").contains("doc_flags"));
}

#[test]
fn command_reports_command_metadata() {
    check(
        "> COMMAND INFO get nosuch
         [[get (int) 2 [readonly fast] (int) 1 (int) 1 (int) 1 [@read @string @fast] [] [[flags [RO access] \
         begin_search [type index spec [index (int) 1]] find_keys [type range spec [lastkey (int) 0 keystep (int) 1 \
         limit (int) 0]]]] []] (nil)]
         > COMMAND DOCS client|no-evict
         [client|no-evict [summary ...
         > COMMAND GETKEYS set a b
         [a]
         > COMMAND GETKEYSANDFLAGS get a
         [[a [RO access]]]
         > COMMAND GETKEYS get
         (error) ERR Invalid number of arguments specified for command
         > COMMAND GETKEYS nosuch a
         (error) ERR Invalid command specified
         > COMMAND GETKEYS ping
         (error) ERR The command has no key arguments
         > COMMAND GETKEYS config get x
         (error) ERR The command has no key arguments
         > COMMAND LIST FILTERBY PATTERN conf*set
         [config|set]
         > COMMAND LIST FILTERBY ACLCAT nosuch
         []
         > COMMAND LIST FILTERBY MODULE m
         []
         > COMMAND LIST FILTERBY what x
         (error) ERR syntax error
         > COMMAND NOSUCH
         (error) ERR unknown subcommand 'NOSUCH'. Try COMMAND HELP.
         > COMMAND
         [[...",
    );
    check3(
        "> COMMAND LIST FILTERBY PATTERN conf*set
         [config|set]
         > COMMAND INFO echo
         [[echo (int) 2 ~[loading stale fast] (int) 0 (int) 0 (int) 0 ~[@fast @connection] ~[] ~[] ~[]]]",
    );
}

#[test]
fn config_reads_changes_and_rolls_back() {
    check(
        "> CONFIG GET maxmemory-samples
         [maxmemory-samples 5]
         > CONFIG SET maxmemory-samples 7 hz 20
         OK
         > CONFIG GET hz maxmemory-sample?
         [hz 20 maxmemory-samples 7]
         > CONFIG SET hz 30 maxmemory-samples x
         (error) ERR CONFIG SET failed (possibly related to argument 'maxmemory-samples') - argument couldn't be \
         parsed into an integer
         > CONFIG GET hz
         [hz 20]
         > CONFIG SET nosuch 1
         (error) ERR Unknown option or number of arguments for CONFIG SET - 'nosuch'
         > CONFIG SET hz
         (error) ERR wrong number of arguments for 'config|set' command
         > CONFIG SET hz 1 port
         (error) ERR syntax error
         > CONFIG SET databases 3
         (error) ERR CONFIG SET failed (possibly related to argument 'databases') - can't set immutable config
         > CONFIG SET dir /tmp
         (error) ERR CONFIG SET failed (possibly related to argument 'dir') - can't set protected config
         > CONFIG REWRITE
         (error) ERR The server is running without a config file
         > CONFIG SET requirepass secret
         OK
         b> PING
         (error) NOAUTH Authentication required.
         > CONFIG SET requirepass \"\"
         OK
         b> PING
         PONG",
    );
    check3("> CONFIG GET hz\n{hz: 10}");
}

#[test]
fn info_counters_increase_and_can_be_reset() {
    let mut node = TestNode::new(&[]);
    run(&mut node, "> SET k v\nOK\n> GET k\nv\n> GET none\n(nil)\n> NOSUCH\n(error) ERR unknown command...");
    let info = |node: &mut TestNode, section: &str| node.ask(&format!("INFO {section}"));
    assert!(info(&mut node, "commandstats").contains("cmdstat_get:calls=2,"));
    assert!(info(&mut node, "errorstats").contains("errorstat_ERR:count=1"));
    assert!(info(&mut node, "stats").contains("keyspace_hits:1\\r\\nkeyspace_misses:1"));
    assert!(info(&mut node, "keyspace").contains("db0:keys=1,expires=0,avg_ttl=0,subexpiry=0"));
    assert!(info(&mut node, "latencystats").contains("latency_percentiles_usec_get:p50="));
    let usual = info(&mut node, "");
    assert!(usual.contains("# Server") && usual.contains("# Modules") && usual.contains("# Keyspace"));
    assert!(!usual.contains("# Commandstats"));
    assert!(info(&mut node, "everything").contains("# Commandstats"));
    assert_eq!(info(&mut node, "nosuch"), "\"\"");
    run(&mut node, "> CONFIG RESETSTAT\nOK");
    assert!(!info(&mut node, "commandstats").contains("cmdstat_get"));
    assert!(info(&mut node, "stats").contains("keyspace_hits:0"));
}

#[test]
fn the_average_ttl_is_reported_immediately() {
    let mut node = TestNode::new(&[]);
    run(&mut node, "> SET a 1 EX 100\nOK\n> SET b 1 EX 300\nOK\n> SET c 1\nOK");
    assert!(node.ask("INFO keyspace").contains("db0:keys=3,expires=2,avg_ttl=200000,"));
    node.advance_ms(1000);
    assert!(node.ask("INFO keyspace").contains("avg_ttl=199000,"));
    run(&mut node, "> PERSIST b\n(int) 1");
    assert!(node.ask("INFO keyspace").contains("expires=1,avg_ttl=99000,"));
}

#[test]
fn graphical_tools_find_the_built_in_modules_and_load_none() {
    let refusal = "(error) ERR MODULE command not allowed. If the enable-module-command option is set to \"local\", you can run \
                   it from a local connection, otherwise you need to set this option in the configuration file, and then \
                   restart the server.";
    check(&format!(
        "!reference differs: it has other modules
         > MODULE LIST
         [[name ReJSON ver (int) 81000 path \"\" args []] [name bf ver (int) 80800 path \"\" args []] [name search ver (int) 80000 path \"\" args []] [name timeseries ver (int) 81000 path \"\" args []] [name vectorset ver (int) 1 path \"\" args []]]
         > MODULE LIST all
         (error) ERR wrong number of arguments for 'module|list' command
         > MODULE
         (error) ERR wrong number of arguments for 'module' command
         > MODULE NOSUCH
         (error) ERR unknown subcommand 'NOSUCH'. Try MODULE HELP.
         > MODULE LOAD /nonexistent/module.so
         {refusal}
         > MODULE LOADEX /nonexistent/module.so
         {refusal}
         > MODULE UNLOAD nosuch
         {refusal}"
    ));
    check_with(
        &[("enable-module-command", "local")],
        "> MODULE LOAD /nonexistent/module.so
         (error) ERR Error loading the extension. ...
         > MODULE LOADEX /nonexistent/module.so CONFIG a b ARGS c
         (error) ERR Error loading the extension. ...
         > MODULE UNLOAD nosuch
         (error) ERR Error unloading module: no such module with that name",
    );
}

#[test]
fn debug_reports_internal_state() {
    check("> DEBUG DIGEST\n(error) ERR DEBUG command not allowed...");
    check_with(
        &[("enable-debug-command", "yes")],
        "> DEBUG DIGEST
         0000000000000000000000000000000000000000
         > SET a b
         OK
         > DEBUG DIGEST
         479783d7290f02957dfbe3408a858ba13eea1709
         > DEBUG DIGEST-VALUE a none
         [b78559cd22bce6e6df712eb99ce7f3b08e8f8f1f 0000000000000000000000000000000000000000]
         > DEBUG POPULATE 2 p 10
         OK
         > GET p:1
         \"value:1\\x00\\x00\\x00\"
         > DEBUG POPULATE x
         (error) ERR value is out of range, must be positive
         > XADD stream 1-1 a b
         1-1
         > DEBUG OBJECT stream
         !reference differs: Russet writes the oldest format that can hold the stream
         ...serializedlength:57 ...
         > SET number 5
         OK
         > DEBUG OBJECT number
         ...serializedlength:2 ...
         > DEBUG OBJECT none
         (error) ERR no such key
         > DEBUG ERROR \"ABC text\"
         (error) ABC text
         > DEBUG PROTOCOL map
         [(int) 0 (int) 0 (int) 1 (int) 1 (int) 2 (int) 0]
         > DEBUG PROTOCOL push
         (error) ERR RESP2 is not supported by this command
         > DEBUG SLEEP 0.01
         OK
         > DEBUG HTSTATS 99
         (error) ERR Out of range database
         > DEBUG HTSTATS-KEY a
         (error) ERR The value stored at the specified key is not represented using an hash table
         > DEBUG LISTPACK a
         (error) ERR Not a listpack encoded object.
         > DEBUG NOSUCH
         (error) ERR unknown subcommand or wrong number of arguments for 'NOSUCH'. Try DEBUG HELP.
         > DEBUG SET-ACTIVE-EXPIRE 0
         OK",
    );
}

#[test]
fn slow_and_large_commands_are_logged_without_secrets() {
    check_with(
        &[("slowlog-log-slower-than", "0")],
        "> CONFIG SET masterauth secret
         OK
         > SLOWLOG LEN
         (int) 1
         > SLOWLOG GET
         !reference differs: older releases lack the number of arguments or the CPU time
         [[(int) 1 (int) 17... (int) ... [SLOWLOG LEN] 127.0.0.1:... \"\" (int) 2 (int) ...] [(int) 0 (int) 17... \
         (int) ... [CONFIG SET masterauth (redacted)] 127.0.0.1:... \"\" (int) 4 (int) ...]]
         > SLOWLOG GET -2
         (error) ERR count should be greater than or equal to -1
         > SLOWLOG RESET
         OK
         > COMMANDLOG LEN slow
         (int) 1
         > COMMANDLOG GET -1 large-reply
         []
         > CONFIG SET slowlog-entry-max-argc 3 slowlog-entry-max-string-len 4
         OK
         > SLOWLOG RESET
         OK
         > MSET a 123456 b 2
         OK
         > SLOWLOG GET 1
         [[(int) ... [MSET a \"... (3 more arguments)\"] ...
         > ECHO 123456
         123456
         > SLOWLOG GET 1
         [[(int) ... [ECHO \"1234... (2 more bytes)\"] ...
         > COMMANDLOG LEN what
         (error) ERR type should be one of the following: slow, large-request, large-reply
         > COMMANDLOG RESET slow
         OK",
    );
}

#[test]
fn the_command_log_sums_the_sizes_of_all_arguments() {
    let mut node = TestNode::new(&[("commandlog-request-larger-than", "5000")]);
    node.ask(&format!("RPUSH list{}", " x".repeat(4990)));
    assert_eq!(node.ask("COMMANDLOG LEN large-request"), "(int) 0");
    node.ask(&format!("RPUSH list{}", " x".repeat(5000)));
    assert_eq!(node.ask("COMMANDLOG LEN large-request"), "(int) 1");
}

#[test]
fn durations_below_the_threshold_are_not_latency_events() {
    let mut node = TestNode::new(&[("latency-monitor-threshold", "1")]);
    node.node.server.config.enable_debug_command = russet_core::config::ProtectedFrom::Yes;
    run(
        &mut node,
        "> DEBUG SLEEP 0.0009
         OK
         > LATENCY LATEST
         []
         > DEBUG SLEEP 0.001
         OK
         > LATENCY LATEST
         [[command (int) 1700000000 (int) 1 (int) 1]]",
    );
}

#[test]
fn latency_events_are_kept() {
    let mut node = TestNode::new(&[("latency-monitor-threshold", "100")]);
    node.node.server.config.enable_debug_command = russet_core::config::ProtectedFrom::Yes;
    run(
        &mut node,
        "> LATENCY LATEST
         []
         > DEBUG SLEEP 0.3
         OK
         > LATENCY LATEST
         [[command (int) 1700000000 (int) 300 (int) 300]]
         > LATENCY HISTORY command
         [[(int) 1700000000 (int) 300]]
         > LATENCY GRAPH command
         \"command - high 300 ms, low 300 ms (all time high 300 ms)\\n...
         > LATENCY GRAPH x
         (error) ERR No samples available for event 'x'
         > LATENCY DOCTOR
         \"Events of 100 ms or more:...
         > LATENCY HISTOGRAM nosuch
         []
         > LATENCY HISTOGRAM debug
         [debug [calls (int) 1 histogram_usec [(int) ...
         > LATENCY RESET
         (int) 1
         > LATENCY RESET a b
         (int) 0",
    );
}

#[test]
fn memory_subcommands_report_usage() {
    check(
        "> SET k v
         OK
         > MEMORY USAGE none
         (nil)
         > MEMORY USAGE k SAMPLES 5
         (int) ...
         > MEMORY USAGE k SAMPLES -1
         (error) ERR syntax error
         > MEMORY USAGE k FOO 1
         (error) ERR syntax error
         > MEMORY STATS
         [peak.allocated (int) ...
         > MEMORY PURGE
         OK
         > MEMORY DOCTOR
         \"...",
    );
}

#[test]
fn memory_stats_lists_nonempty_databases_and_the_selected_one() {
    let mut node = TestNode::new(&[]);
    run(&mut node, "> SET k v\nOK\n> SELECT 9\nOK\n> SET k v\nOK\n> DEL k\n(int) 1");
    let stats = node.ask("MEMORY STATS");
    assert!(stats.contains(" db.0 [") && stats.contains(" db.9 [") && !stats.contains(" db.1 ["), "{stats}");
    run(&mut node, "> FLUSHALL\nOK");
    assert!(node.ask("MEMORY STATS").contains(" overhead.db.hashtable.lut (int) 0 "));
}

#[test]
fn monitors_see_commands_without_secrets() {
    check(
        "m> MONITOR
         OK
         > SET k \"a b\"
         OK
         < m 17... [0 127.0.0.1:...] \"SET\" \"k\" \"a b\"
         > AUTH default x
         OK
         < m 17... [0 127.0.0.1:...] \"AUTH\" \"(redacted)\" \"(redacted)\"
         > MULTI
         OK
         > ECHO x
         QUEUED
         > EXEC
         [x]
         < m ...
         < m 17... [0 127.0.0.1:...] \"ECHO\" \"x\"
         < m 17... [0 127.0.0.1:...] \"EXEC\"",
    );
}

#[test]
fn monitors_see_failed_commands_and_the_selected_database() {
    check(
        r#"
        m> MONITOR
        OK
        > SELECT 2
        OK
        < m ...[2 127.0.0.1...] "SELECT" "2"
        > EVALSHA nosuch 0
        (error) NOSCRIPT No matching script. Please use EVAL.
        < m ...[2 ...] "EVALSHA" "nosuch" "0"
        > EVAL "return 1" x
        (error) ERR value is not an integer or out of range
        < m ...[2 ...] "EVAL" "return 1" "x"
        > EVAL "not Lua" 0
        (error) ERR Error compiling script...
        < m ...[2 ...] "EVAL" "not Lua" "0"
        > EVAL "return redis.call('echo', 'a')" 0
        a
        < m ...[2 ...] "EVAL" ...
        < m ...[2 lua] "echo" "a"
        > FCALL nosuch 0
        (error) ERR Function not found
        < m ...[2 ...] "FCALL" "nosuch" "0"
        > EXEC
        (error) ERR EXEC without MULTI
        < m ...[2 ...] "EXEC"
        > MULTI
        OK
        < m ...[2 ...] "MULTI"
        > SELECT 3
        QUEUED
        > EXEC
        [OK]
        < m ...[3 ...] "SELECT" "3"
        < m ...[3 ...] "EXEC"
        > GET
        (error) ERR wrong number of arguments for 'get' command
        > RESET
        RESET
        < m ...[0 ...] "RESET"
        "#,
    );
}

#[test]
fn monitors_see_unix_sockets_by_their_path() {
    let mut node = TestNode::new(&[]);
    let index = node.client("u");
    let client = node.node.server.clients.at(index).expect("a client");
    client.flags = client.flags.or(russet_server::state::ClientFlags::UNIX_SOCKET);
    client.addr = "/run/russet.sock:0".to_owned();
    run(
        &mut node,
        "m> MONITOR
         OK
         u> PING
         PONG
         < m 17... [0 unix:/run/russet.sock] \"PING\"",
    );
}

#[test]
fn the_availability_zone_is_reported_if_configured() {
    check_with(
        &[("availability-zone", "north-1")],
        "!reference ends: the zone is Valkey's
         > HELLO
         [server redis ... modules [[name ReJSON ver (int) 81000 path \"\" args []] [name bf ver (int) 80800 path \"\" args []] [name search ver (int) 80000 path \"\" args []] [name timeseries ver (int) 81000 path \"\" args []] [name vectorset ver (int) 1 path \"\" args []]] availability_zone north-1]
         > INFO server
         \"...availability_zone:north-1...
         > CONFIG SET availability-zone \"\"
         OK
         > HELLO
         [server redis ... modules [[name ReJSON ver (int) 81000 path \"\" args []] [name bf ver (int) 80800 path \"\" args []] [name search ver (int) 80000 path \"\" args []] [name timeseries ver (int) 81000 path \"\" args []] [name vectorset ver (int) 1 path \"\" args []]]]",
    );
}

#[test]
fn time_role_lolwut_and_shutdown_give_the_expected_replies() {
    check(
        "> TIME
         !sockets differs: the clock goes
         [1700000000 0]
         > ROLE
         [master (int) 0 []]
         > LOLWUT
         \"...
         > SHUTDOWN ABORT
         (error) ERR No shutdown in progress.
         > SHUTDOWN SAVE NOSAVE
         (error) ERR syntax error
         > SHUTDOWN ABORT NOW
         (error) ERR syntax error",
    );
}

#[test]
fn digests_print_scores_as_redis_does() {
    check_with(
        &[("enable-debug-command", "yes")],
        r#"
        > ZADD z 1e16 a 0.1 b 1e15 c 1e-7 d -0 e 1e300 f inf g -3.25 h 123456789012 i 4611686018427387904 j
        (int) 10
        > DEBUG DIGEST-VALUE z
        [a7f91b3ca93339d1d1ada102ec7a68eca4e3766d]
        "#,
    );
}

#[test]
fn sessions_count_hot_keys() {
    check(
        r#"
        > HOTKEYS GET
        (nil)
        > HOTKEYS STOP
        (nil)
        > HOTKEYS RESET
        OK
        > HOTKEYS START
        (error) ERR METRICS parameter is required
        > HOTKEYS START COUNT 3 METRICS 1 CPU
        (error) ERR METRICS parameter is required
        > HOTKEYS START METRICS x CPU
        (error) ERR METRICS count must be > 0 and <= 2
        > HOTKEYS START METRICS 3 CPU NET GPU
        (error) ERR METRICS count must be > 0 and <= 2
        > HOTKEYS START METRICS 1
        (error) ERR METRICS count does not match number of metric types provided
        > HOTKEYS START METRICS 2 CPU
        (error) ERR METRICS count does not match number of metric types provided
        > HOTKEYS START METRICS 2 CPU CPU
        (error) ERR METRICS CPU defined more than once!
        > HOTKEYS START METRICS 1 GPU
        (error) ERR METRICS no valid metrics passed. Supported: CPU|NET
        > HOTKEYS START METRICS 1 CPU NET
        (error) ERR syntax error
        > HOTKEYS START METRICS 1 CPU COUNT 65
        (error) ERR COUNT must be between 1 and 64
        > HOTKEYS START METRICS 1 CPU DURATION -1
        !reference differs: before Redis 8.12, the minimum is 1
        (error) ERR DURATION must be between 0 and 1000000
        > HOTKEYS START METRICS 1 CPU SAMPLE 0
        (error) ERR SAMPLE ratio must be positive
        > HOTKEYS START METRICS 1 CPU SAMPLE
        (error) ERR syntax error
        > HOTKEYS START METRICS 1 CPU SLOTS 1 0
        (error) ERR SLOTS parameter cannot be used in non-cluster mode
        > HOTKEYS START METRICS 2 GPU NET COUNT 3
        OK
        > HOTKEYS START METRICS 1 NET
        (error) ERR hotkey tracking session already in progress
        > HOTKEYS RESET
        (error) ERR hotkey tracking session in progress, stop tracking first
        > SET large 0123456789012345678901234567890123456789
        OK
        > GET large
        0123456789012345678901234567890123456789
        > MSET a 1 b 2
        OK
        > GET none
        (nil)
        > PING
        PONG
        > EVAL "return redis.call('GET', KEYS[1])" 1 a
        1
        > HOTKEYS GET
        [[tracking-active (int) 1 sample-ratio (int) 1 selected-slots [[(int) 0 (int) 16383]] all-commands-all-slots-us ... net-bytes-all-commands-all-slots (int) 297 collection-start-time-unix-ms ... collection-duration-ms ... total-net-bytes (int) 296 by-net-bytes [large (int) 147 a (int) 98 none (int) 28]]]
        > HOTKEYS STOP
        OK
        > HOTKEYS STOP
        (nil)
        > HOTKEYS RESET
        OK
        > HOTKEYS GET
        (nil)
        "#,
    );
}

#[test]
fn info_names_the_keys_in_most_use() {
    let mut node = TestNode::new(&[]);
    assert!(node.ask("INFO hotkeys").contains("hotkeys_seconds:0"));
    let value = "v".repeat(5000);
    assert_eq!(node.ask(&format!("SET long {value}")), "OK");
    for n in 0..30_000 {
        node.ask(match n % 10 {
            0..5 => "GET first",
            5..8 => "GET second",
            8 => "GET long",
            _ => "PING",
        });
    }
    let text = node.ask("INFO hotkeys");
    let key = |name: &str| {
        let line = text.split("\\r\\n").find(|line| line.starts_with(name)).unwrap_or_else(|| panic!("{text}"));
        line.rsplit("key=").next().unwrap_or_default().to_owned()
    };
    assert!(
        key("hotkey_by_requests_1:").contains("first") && key("hotkey_by_requests_2:").contains("second"),
        "{text}"
    );
    assert!(key("hotkey_by_bytes_1:").contains("long"), "{text}");
    assert!(node.ask("INFO everything").contains("hotkey_by_requests_1:"));
    node.advance_ms(61_000);
    assert!(node.ask("INFO hotkeys").contains("hotkeys_seconds:0"));
    assert_eq!(node.ask("CONFIG SET hotkeys-tracking no"), "OK");
    (0..1000).for_each(|_| drop(node.ask("GET first")));
    assert!(!node.ask("INFO hotkeys").contains("hotkey_by"));
}

#[test]
fn info_reports_whether_a_hotkeys_session_is_active() {
    let mut node = TestNode::new(&[]);
    for (request, expected) in [("START METRICS 1 CPU", Some("1")), ("STOP", Some("0")), ("RESET", None)] {
        assert_eq!(node.ask(&format!("HOTKEYS {request}")), "OK");
        for info in [node.ask("INFO"), node.ask("INFO hotkeys")] {
            assert_eq!(info.split_once("hotkeys-tracking-active:").map(|(_, rest)| &rest[..1]), expected);
        }
    }
}

#[test]
fn key_sizes_are_counted_at_once_in_a_small_keyspace_and_by_cron_in_a_large_one() {
    let mut node = crate::runner::TestNode::new(&[("enable-debug-command", "yes")]);
    for request in ["SET empty \"\"", "SETRANGE long 2047 x", "RPUSH list a b c"] {
        node.ask(request);
    }
    let text = node.ask("INFO keysizes");
    assert!(
        text.contains("db0_distrib_strings_sizes:0=1,2K=1") && text.contains("db0_distrib_lists_items:2=1"),
        "{text}"
    );
    node.ask("DEBUG POPULATE 30000 key 40");
    assert!(!node.ask("INFO keysizes").contains("32="));
    node.advance_ms(2000);
    assert!(node.ask("INFO keysizes").contains("db0_distrib_strings_sizes:0=1,32=30000,2K=1"));
    for request in ["FLUSHALL", "DEBUG POPULATE 30000 key 5"] {
        node.ask(request);
    }
    assert!(!node.ask("INFO keysizes").contains("32="), "flushed keys are not reported");
}

#[test]
fn getkeys_reports_neither_channels_nor_unresolved_flags() {
    let mut node = crate::runner::TestNode::new(&[]);
    assert!(node.ask("COMMAND GETKEYS SPUBLISH a b").contains("no key arguments"));
    assert!(!node.ask("COMMAND GETKEYSANDFLAGS DELEX a IFEQ b").contains("variable_flags"));
}

#[test]
fn info_measures_pipelines_active_clients_and_expired_keys_that_remain() {
    let mut node = crate::runner::TestNode::new(&[("enable-debug-command", "yes")]);
    for request in ["DEBUG SET-ACTIVE-EXPIRE 0", "SET a 1 PX 10", "SET b 1 EX 100", "SET c 1", "RESTORE d 0 x"] {
        node.ask(request);
    }
    assert!(node.ask("INFO stats").contains("expired_stale_perc:0.00"));
    node.advance_ms(1000);
    let info = node.ask("INFO");
    let lines =
        ["expired_stale_perc:50.00", "active_clients:1", "avg_pipeline_length_sum:6", "payload_sanitizations:1"];
    assert!(lines.iter().all(|line| info.contains(line)), "{info}");
}

#[test]
fn the_cursor_statistics_of_an_index_have_the_four_pairs_that_clients_read_by_position() {
    let mut node = crate::runner::TestNode::new(&[]);
    node.ask("FT.CREATE idx SCHEMA title TEXT");
    let text = node.ask("FT.INFO idx").replace("(int) ", "");
    assert!(text.contains("[global_idle 0 global_total 0 index_capacity 128 index_total 0]"), "{text}");
}

fn info(node: &mut TestNode, sections: &str) -> String {
    node.send("a", format!("INFO {sections}\r\n").as_bytes());
    String::from_utf8(node.take_bulk("a")).expect("text")
}

#[test]
fn the_slow_log_has_eight_fields_unless_an_older_version_is_reported() {
    let mut node = TestNode::new(&[("slowlog-log-slower-than", "0"), ("slowlog-entry-max-argc", "2")]);
    for (version, request, end) in [
        ("\"\"", "SLOWLOG GET 1", " \"\" (int) 5 (int) 0]]"),
        ("\"\"", "COMMANDLOG GET 1 slow", " \"\"]]"),
        ("10.0.0", "SLOWLOG GET 1", " \"\" (int) 5 (int) 0]]"),
        ("8.8.0", "SLOWLOG GET 1", " \"\"]]"),
    ] {
        assert_eq!(node.ask(&format!("CONFIG SET redis-version {version}")), "OK");
        node.ask("MSET a 1 b 2");
        let reply = node.ask(request);
        assert!(reply.ends_with(end), "{version} {request}: {reply}");
    }
}

#[test]
fn command_statistics_count_the_slow_calls_of_each_command() {
    let mut node = TestNode::new(&[("enable-debug-command", "yes")]);
    for request in ["DEBUG SLEEP 0.02", "DEBUG SLEEP 0.03", "DEBUG SLEEP 0", "GET k"] {
        node.ask(request);
    }
    let text = info(&mut node, "commandstats");
    assert!(text.contains("calls=0,slowlog_count=2,slowlog_time_ms_sum=50.00,slowlog_time_ms_max=30.00\r\n"), "{text}");
    assert_eq!(text.matches("slowlog_count").count(), 1, "{text}");
    node.ask("CONFIG RESETSTAT");
    node.ask("DEBUG SLEEP 0");
    assert!(!info(&mut node, "commandstats").contains("slowlog_count"));
}

#[test]
fn consumer_groups_are_counted_only_with_stream_stats() {
    let mut node = TestNode::new(&[]);
    for request in ["XADD s 1 f v", "XADD s 2 f v", "XADD t 1 f v", "XGROUP CREATE s g 0", "XGROUP CREATE s h 0"] {
        node.ask(request);
    }
    node.ask("XREADGROUP GROUP g c STREAMS s >");
    assert_eq!(info(&mut node, "streams"), "# Streams\r\n");
    assert_eq!(info(&mut node, "keysizes"), "# Keysizes\r\ndb0_distrib_streams_items:1=1,2=1\r\n");
    assert_eq!(node.ask("CONFIG SET stream-stats yes"), "OK");
    let expected = "# Streams\r\ndb0_stream_distrib_streams_cgroups:0=1,2=1\r\ndb0_stream_distrib_cgroups_pel:0=1,2=1\r\n\
                    db0_stream_distrib_cgroups_consumers:0=1,1=1\r\n";
    assert_eq!(info(&mut node, "streams"), expected);
    assert!(!info(&mut node, "default").contains("# Streams"));
}

#[test]
fn a_hotkeys_session_with_the_duration_zero_has_no_limit() {
    let mut node = TestNode::new(&[]);
    assert_eq!(node.ask("HOTKEYS START METRICS 1 CPU DURATION 0"), "OK");
    node.advance_ms(5000);
    assert!(node.ask("HOTKEYS GET").contains("tracking-active (int) 1"));
}

#[test]
fn an_announced_address_has_no_port() {
    let mut node = TestNode::new(&[]);
    for address in ["10.0.0.1", "2001:db8::1", "fe80::1%eth0", "node-1.example", "compose_service", "\"\""] {
        assert_eq!(node.ask(&format!("CONFIG SET cluster-announce-ip {address}")), "OK");
    }
    for address in ["10.0.0.1:7000", "node:7000", "[::1]:7000", "10.0.0.0/8", "a%b", "::1%a,b", "\"a b\""] {
        let reply = node.ask(&format!("CONFIG SET cluster-announce-ip {address}"));
        assert!(reply.contains("Hostnames may only contain"), "{address}: {reply}");
    }
}

#[test]
fn the_memory_of_collections_is_counted_only_with_key_memory_histograms() {
    let mut node = TestNode::new(&[("key-memory-histograms", "yes")]);
    node.ask(&format!("RPUSH l {}", "x".repeat(5000)));
    assert_eq!(
        info(&mut node, "keysizes"),
        "# Keysizes\r\ndb0_distrib_lists_items:1=1\r\ndb0_distrib_lists_sizes:4K=1\r\n"
    );
    node.ask("CONFIG SET key-memory-histograms no");
    assert_eq!(info(&mut node, "keysizes"), "# Keysizes\r\ndb0_distrib_lists_items:1=1\r\n");
}
