//! The server as an operating system process: closing sockets, its title in `ps`, and its reported memory.

use std::io::{BufRead, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use crate::client::Conn;
use crate::executable::write_executable;
use crate::info;
use crate::server::{Server, free_port, signal};
use crate::wait::wait_until;

fn ours() -> Server {
    Server::start(env!("CARGO_BIN_EXE_russet"), &["--enable-debug-command", "yes"])
}

#[test]
fn a_peer_that_closes_right_after_its_last_bytes_is_forgotten() {
    let server = ours();
    let mut conn = Conn::to(&server);
    let mut leaving = server.connect();
    wait_until("both are connected", || info::number(&conn.ask_inline("INFO clients"), "connected_clients") == 2);
    // The request and the EOF arrive while the server sleeps. One event reports both, and no reply causes another
    // event.
    conn.send_bytes(b"DEBUG SLEEP 0.2\r\n");
    leaving.write_all(b"PIN").expect("the server reads");
    drop(leaving);
    let mut line = String::new();
    conn.socket().read_line(&mut line).expect("a reply");
    assert_eq!(line, "+OK\r\n");
    wait_until("only one is left", || info::number(&conn.ask_inline("INFO clients"), "connected_clients") == 1);
}

#[test]
fn a_file_that_redis_rewrote_names_the_default_user() {
    let hash = "#2bb80d537b1da3e38bd30361aa855686bde0eacd7162fef6a25fe97bf527a25b";
    let user = ["--user", "default", "on", hash, "sanitize-payload", "~*", "&*", "+@all"];
    let server = Server::start(env!("CARGO_BIN_EXE_russet"), &[["--requirepass", "secret"].as_slice(), &user].concat());
    let mut conn = Conn::to(&server);
    assert_eq!(conn.ask_inline("PING"), "-NOAUTH Authentication required.");
    assert_eq!(conn.ask_inline("AUTH secret"), "+OK");
}

/// The program's standard error and log when it refuses to start with these options.
fn refusal(options: &[&str]) -> (String, String) {
    refusal_of("", options)
}

/// The same with a configuration file, where its name is not empty.
fn refusal_of(file: &str, options: &[&str]) -> (String, String) {
    let socket = std::env::temp_dir().join(format!(
        "russet-refusal-{}-{:?}.sock",
        std::process::id(),
        std::thread::current().id()
    ));
    let output = std::process::Command::new(env!("CARGO_BIN_EXE_russet"))
        .args([file].iter().filter(|file| !file.is_empty()))
        .args(["--port", "0", "--unixsocket", &socket.display().to_string()])
        .args(options)
        .output()
        .expect("the program runs");
    assert_eq!(output.status.code(), Some(1), "{options:?}");
    (String::from_utf8_lossy(&output.stderr).into_owned(), String::from_utf8_lossy(&output.stdout).into_owned())
}

#[test]
fn a_startup_error_is_reported_once() {
    let (said, log) = refusal(&["--unixsocket", "/nonexistent/socket"]);
    assert_eq!(said, "");
    assert!(log.ends_with("# Failed opening Unix socket: bind: No such file or directory\n"), "{log}");
    let (said, log) = refusal(&["--hz", "x"]);
    assert!(said.ends_with(">>> 'hz \"x\"'\nargument couldn't be parsed into an integer\n"), "{said}");
    assert_eq!(log, "");
}

#[cfg(target_os = "linux")]
#[test]
fn an_unwritable_directory_is_reported_if_it_is_needed_and_the_server_still_starts() {
    let dir = folder("unwritable");
    let (writable, log) = (dir.display().to_string(), dir.join("log").display().to_string());
    // Not even root can create a file in /proc.
    for (options, is_reported) in [
        (["--dir", "/proc", "--save", "60 1"], true),
        (["--dir", "/proc", "--replicaof", "127.0.0.1 {port}"], true),
        (["--dir", "/proc", "--save", ""], false),
        (["--dir", &writable, "--save", "60 1"], false),
    ] {
        std::fs::write(&log, "").expect("an empty log");
        let server = Server::start(env!("CARGO_BIN_EXE_russet"), &[&options[..], &["--logfile", &log]].concat());
        assert_eq!(Conn::to(&server).ask_inline("PING"), "+PONG");
        let text = std::fs::read_to_string(&log).expect("the log");
        assert_eq!(text.contains("is not writable") && text.contains("chown"), is_reported, "{options:?}: {text}");
    }
    // The impossible socket makes these servers exit after the check.
    for directive in ["--appendonly", "--cluster-enabled"] {
        let sockets = ["--bind", "127.0.0.1", "--unixsocket", "/nonexistent/russet.sock"];
        let (_, log) = refusal(&[&sockets[..], &["--dir", "/proc", "--save", "", directive, "yes"]].concat());
        assert!(log.contains("The directory /proc is not writable"), "{log}");
    }
    std::fs::remove_dir_all(dir).expect("the directory is removed");
}

#[test]
fn startup_fails_if_access_control_or_a_module_cannot_be_loaded() {
    let (said, _) = refusal(&["--user", "alice", "on", "+nosuch"]);
    assert!(said.ends_with("\nError in user declaration 'alice': Unknown command or category name in ACL\n"), "{said}");
    let (_, log) = refusal(&["--aclfile", "/nonexistent/users.acl"]);
    assert!(log.ends_with("opening file '/nonexistent/users.acl': No such file or directory\n"), "{log}");
    let (_, log) = refusal(&["--tls-port", "6380"]);
    assert!(log.ends_with("# Failed to configure TLS. Check logs for more info.\n"), "{log}");
    let (_, log) = refusal(&["--loadmodule", "/nonexistent/module.so"]);
    assert!(log.ends_with("# Can't load module from /nonexistent/module.so: server aborting\n"), "{log}");
    let (_, log) = refusal(&["--search.threads", "2"]);
    assert!(log.ends_with("no ApplyConfig call: aborting\n"), "{log}");
}

/// A directory with this name for a test's files, which the test removes at its end.
fn folder(name: &str) -> std::path::PathBuf {
    let folder = std::env::temp_dir().join(format!("russet-{name}-{}", std::process::id()));
    std::fs::create_dir_all(&folder).expect("a folder");
    folder
}

#[test]
fn a_user_name_with_whitespace_or_a_zero_byte_prevents_startup() {
    let folder = folder("names");
    let (conf, toml) = (folder.join("redis.conf"), folder.join("russet.toml"));
    for name in ["default on >secret ~* &* +@all", "a\\tb", "a\\x00b"] {
        std::fs::write(&conf, format!("user \"{name}\" on\n")).expect("a file");
        let in_toml = name.replace("\\x", "\\u00");
        std::fs::write(&toml, format!("user = [[\"{in_toml}\", \"on\"]]\n")).expect("a file");
        let (conf, toml) = (conf.display().to_string(), toml.display().to_string());
        for (file, options) in [(conf.as_str(), [].as_slice()), (&toml, &[]), ("", &["--user", "a b", "on"])] {
            let (said, log) = refusal_of(file, options);
            assert!(log.contains("# Spaces not allowed in ACL usernames\n"), "{name} in {file}: {said}{log}");
            assert!(log.ends_with("# Critical error while loading ACLs. Exiting.\n"), "{log}");
        }
    }
    std::fs::remove_dir_all(&folder).expect("the folder goes");
}

#[cfg(target_os = "linux")]
#[test]
fn an_include_pattern_skips_hidden_files_and_directories() {
    let folder = folder("includes");
    // As Kubernetes lays out a ConfigMap.
    let (files, data) = (folder.join("conf.d"), folder.join("conf.d/..data"));
    std::fs::create_dir_all(&data).expect("a folder");
    std::fs::create_dir_all(files.join("more")).expect("a folder");
    std::fs::write(data.join("a.conf"), "hz 33\n").expect("a file");
    std::fs::write(files.join(".a.conf.swp"), "no directive\n").expect("a file");
    std::os::unix::fs::symlink("..data/a.conf", files.join("a.conf")).expect("a link");
    let main = folder.join("main.conf");
    std::fs::write(&main, format!("include {}/*\n", files.display())).expect("a file");
    let server = Server::start(env!("CARGO_BIN_EXE_russet"), &[&main.display().to_string()]);
    assert_eq!(info::number(&Conn::to(&server).ask_inline("INFO server"), "hz"), 33);
    std::fs::remove_dir_all(&folder).expect("the folder");
}

#[test]
fn systemd_is_notified_of_readiness_after_loading() {
    let folder = folder("notify");
    let (program, dir) = (env!("CARGO_BIN_EXE_russet"), folder.display().to_string());
    let socket = std::os::unix::net::UnixDatagram::bind(folder.join("notify")).expect("a socket");
    socket.set_read_timeout(Some(Duration::from_secs(20))).expect("a timeout");
    let writer = Server::start(program, &["--dir", &dir, "--enable-debug-command", "yes"]);
    let mut conn = Conn::to(&writer);
    assert_eq!([conn.ask_inline("DEBUG POPULATE 50"), conn.ask_inline("SAVE")], ["+OK", "+OK"]);
    drop(writer);
    let supervised = folder.join("supervised");
    let script = format!("#!/bin/sh\nNOTIFY_SOCKET='{dir}/notify' exec '{program}' \"$@\"\n");
    write_executable(&supervised, &script);
    let options = ["--dir", &dir, "--supervised", "systemd", "--key-load-delay", "10000"];
    let server = Server::start(&supervised.display().to_string(), &options);
    let mut told = [0; 100];
    while !std::str::from_utf8(&told).is_ok_and(|text| text.starts_with("READY=1")) {
        told = [0; 100];
        socket.recv(&mut told).expect("the server tells that it is ready");
    }
    assert_eq!(Conn::to(&server).ask_inline("DBSIZE"), ":50");
    std::fs::remove_dir_all(&folder).expect("the folder");
}

#[test]
fn options_for_unsupported_features_cause_a_startup_warning() {
    let folder = folder("missing");
    let log = folder.join("log");
    let path = log.display().to_string();
    let options =
        ["--cluster-config-save-behavior", "best-effort", "--shutdown-on-sigterm", "safe", "--logfile", &path];
    let server = Server::start(env!("CARGO_BIN_EXE_russet"), &options);
    let mut conn = Conn::to(&server);
    let refused = "-ERR CONFIG SET failed (possibly related to argument 'cluster-config-save-behavior') - this server does not have";
    assert!(conn.ask_inline("CONFIG SET cluster-config-save-behavior best-effort").starts_with(refused));
    assert_eq!(conn.ask_inline("CONFIG SET shutdown-on-sigint failover"), "+OK");
    let said = std::fs::read_to_string(&log).expect("the log");
    assert!(
        said.contains("WARNING: cluster-config-save-behavior is left at its default: this server does not have"),
        "{said}"
    );
    for vain in ["'safe' of shutdown-on-sigterm", "'failover' of shutdown-on-sigint"] {
        assert_eq!(said.matches(&format!("WARNING: {vain} has no effect here")).count(), 1, "{said}");
    }
    std::fs::remove_dir_all(&folder).expect("the folder");
}

#[test]
fn the_program_name_selects_the_mode() {
    let folder = folder("called");
    let said = |name: &str, argument: &str| {
        let path = folder.join(name);
        if !path.exists() {
            std::os::unix::fs::symlink(env!("CARGO_BIN_EXE_russet"), &path).expect("a link");
        }
        let output = std::process::Command::new(path).arg(argument).output().expect("the program runs");
        let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
        (output.status.code(), text(&output.stdout), text(&output.stderr))
    };
    let (code, version, _) = said("redis-server", "--version");
    // Programs that launch Redis parse these fields.
    let words: Vec<&str> = version.trim_end().split(' ').collect();
    let [redis, server, number, sha, malloc, bits, build] = words[..] else { panic!("{version}") };
    assert_eq!((code, redis, server, number, sha), (Some(0), "Redis", "server", "v=8.12.0", "sha=00000000:0"));
    assert!(malloc.starts_with("malloc=jemalloc-") && bits == "bits=64" && build.len() == 22, "{version}");
    assert!(said("valkey-server", "-v").1.starts_with("Valkey server v=9.2.0 sha="));
    assert!(said("russet", "--version").1.starts_with("Russet server v="));
    for argument in ["help", "--help", "-h"] {
        let (code, text, _) = said("russet", argument);
        assert!(code == Some(0) && text.starts_with("Usage: russet "), "{argument}: {text}");
    }
    // The first word is a file, or a command that is not there.
    let (code, _, text) = said("russet", "chekc-rdb");
    assert!(code == Some(1) && text.contains("'chekc-rdb'") && text.contains("\nUsage: russet "), "{text}");
    let (code, _, text) = said("russet", "nosuch.conf");
    assert!(code == Some(1) && text.contains("'nosuch.conf'") && !text.contains("Usage"), "{text}");
    std::fs::remove_dir_all(&folder).expect("the folder");
}

#[test]
fn the_title_follows_its_template() {
    let server = ours();
    let mut conn = Conn::to(&server);
    let pid = info::number(&conn.ask_inline("INFO server"), "process_id");
    let title = || {
        let bytes = std::fs::read(format!("/proc/{pid}/cmdline")).expect("the server's title");
        String::from_utf8_lossy(&bytes).trim_end_matches('\0').to_owned()
    };
    let port = server.port();
    assert_eq!(title(), format!("{} *:{port}", env!("CARGO_BIN_EXE_russet")));
    // The title is longer than the original arguments, so it extends into the memory of the environment.
    let long = "x".repeat(600);
    assert_eq!(conn.ask_inline(&format!("CONFIG SET proc-title-template \"{long} {{port}}\"")), "+OK");
    assert_eq!(title(), format!("{long} {port}"));
    assert_eq!(conn.ask_inline("CONFIG SET proc-title-template {port}"), "+OK");
    assert_eq!(title(), port.to_string());
}

#[test]
fn used_memory_excludes_the_memory_of_its_own_report() {
    let server = ours();
    let mut conn = Conn::to(&server);
    // MEMORY STATS builds no text.
    let total = |conn: &mut Conn| -> u64 {
        conn.send_bytes(b"MEMORY STATS\r\nPING\r\n");
        let lines = conn.socket().lines().map(|line| line.expect("a line")).take_while(|line| line != "+PONG");
        let lines: Vec<String> = lines.collect();
        let at = lines.iter().position(|line| line == "total.allocated").expect("the total");
        lines[at + 1][1..].parse().expect("bytes")
    };
    // Buffers and statistics find their sizes first.
    wait_until("both tell the same", || {
        info::number(&conn.ask_inline("INFO memory"), "used_memory").abs_diff(total(&mut conn)) < 1024
    });
}

#[test]
fn a_client_over_the_query_buffer_limit_is_closed_before_the_next_request() {
    // Only a single thread reads different connections in the order of their arrival.
    let server = Server::start(env!("CARGO_BIN_EXE_russet"), &["--enable-debug-command", "yes", "--io-threads", "1"]);
    let mut conn = Conn::to(&server);
    assert_eq!(conn.ask_inline("CONFIG SET maxmemory-clients 400000"), "+OK");
    for _ in 0..20 {
        let mut greedy = server.connect();
        greedy.write_all(b"CLIENT SETNAME greedy\r\n").expect("the server reads");
        let mut ok = [0; 5];
        greedy.read_exact(&mut ok).expect("a reply");
        // Both wait for the server while it sleeps: the greedy one is read first.
        let mut sleeper = Conn::to(&server);
        sleeper.send_bytes(b"DEBUG SLEEP 0.05\r\n");
        let argument = [b"*2\r\n$3\r\nGET\r\n$400000\r\n".as_slice(), &[b'x'; 399_999]].concat();
        // The server may close while this is written.
        let _ = greedy.write_all(&argument);
        assert!(!conn.ask_inline("CLIENT LIST").contains("name=greedy"));
    }
}

/// The server's directory.
fn dir(conn: &mut Conn) -> std::path::PathBuf {
    conn.send_bytes(b"CONFIG GET dir\r\n");
    let lines: Vec<String> = conn.socket().lines().take(5).map(|line| line.expect("a line")).collect();
    lines[4].clone().into()
}

#[cfg(unix)]
#[test]
fn a_second_sigint_aborts_the_final_save() {
    // The first signal races with the end of a turn.
    for _ in 0..5 {
        let server = ours();
        let mut conn = Conn::to(&server);
        assert_eq!(conn.ask_inline("CONFIG SET save '900 1' rdb-key-save-delay 600000000"), "+OK");
        assert_eq!(conn.ask_inline("MSET a 1 b 2"), "+OK");
        let pid = info::number(&conn.ask_inline("INFO server"), "process_id");
        let temporary = server.dir().join(format!("temp-{pid}.rdb"));
        signal("INT", pid);
        wait_until("the save starts", || temporary.exists());
        signal("INT", pid);
        wait_until("the save is aborted", || !temporary.exists());
        assert!(!server.dir().join("dump.rdb").exists());
    }
}

#[cfg(unix)]
#[test]
fn shutdown_abort_cancels_a_shutdown_by_signal() {
    let server = ours();
    let mut conn = Conn::to(&server);
    assert_eq!(conn.ask_inline("DEBUG PAUSE-CRON 1"), "+OK");
    let pid = info::number(&conn.ask_inline("INFO server"), "process_id");
    signal("TERM", pid);
    wait_until("the signal comes", || conn.ask_inline("SHUTDOWN ABORT") == "+OK");
    assert_eq!(conn.ask_inline("DEBUG PAUSE-CRON 0"), "+OK");
    assert_eq!(conn.ask_inline("PING"), "+PONG");
    // The next signal does not count as a second one, so it causes an orderly shutdown.
    signal("INT", pid);
    let mut rest = String::new();
    assert_eq!(conn.socket().read_to_string(&mut rest).expect("the connection ends"), 0);
}

#[cfg(unix)]
#[test]
fn a_second_interrupt_ends_the_last_save_and_leaves_no_file() {
    let server = Server::start(env!("CARGO_BIN_EXE_russet"), &["--save", "900 1", "--rdb-key-save-delay", "10000000"]);
    let mut conn = Conn::to(&server);
    assert_eq!(conn.ask_inline("SET k v"), "+OK");
    let pid = info::number(&conn.ask_inline("INFO server"), "process_id");
    let temp = dir(&mut conn).join(format!("temp-{pid}.rdb"));
    signal("INT", pid);
    wait_until("the save begins", || temp.exists());
    signal("INT", pid);
    wait_until("its file is gone", || !temp.exists());
    let mut rest = String::new();
    assert_eq!(conn.socket().read_to_string(&mut rest).unwrap_or(0), 0);
}

#[test]
fn a_delayed_save_can_be_cancelled_and_another_started() {
    let options = ["--save", "900 1", "--rdb-key-save-delay", "10000000"];
    let server = Server::start(env!("CARGO_BIN_EXE_russet"), &options);
    let mut conn = Conn::to(&server);
    assert_eq!(conn.ask_inline("SET k v"), "+OK");
    assert_eq!(conn.ask_inline("BGSAVE"), "+Background saving started");
    wait_until("the key is written", || {
        info::number(&conn.ask_inline("INFO persistence"), "current_save_keys_processed") == 1
    });
    assert_eq!(conn.ask_inline("BGSAVE CANCEL"), "+Background saving cancelled");
    assert_eq!(conn.ask_inline("BGSAVE"), "+Background saving started");
    wait_until("the key is written", || {
        info::number(&conn.ask_inline("INFO persistence"), "current_save_keys_processed") == 1
    });
    assert_eq!(conn.ask_inline("CONFIG SET rdb-key-save-delay 0"), "+OK");
    wait_until("the save ends", || info::number(&conn.ask_inline("INFO persistence"), "rdb_bgsave_in_progress") == 0);
    assert!(dir(&mut conn).join("dump.rdb").exists());
    // But for the lock that keeps other servers away.
    wait_until("nothing else is left", || std::fs::read_dir(dir(&mut conn)).is_ok_and(|names| names.count() == 2));
}

#[test]
fn a_save_waits_for_the_cleanup_of_a_cancelled_one() {
    let server = ours();
    let mut conn = Conn::to(&server);
    assert_eq!(conn.ask_inline("DEBUG POPULATE 5 key 200000"), "+OK");
    assert_eq!(conn.ask_inline("CONFIG SET rdbcompression no rdb-key-save-delay 50000"), "+OK");
    // The first save is still writing its file when the second begins, and would remove the second's file.
    assert_eq!(conn.ask_inline("BGSAVE"), "+Background saving started");
    wait_until("a key is written", || {
        info::number(&conn.ask_inline("INFO persistence"), "current_save_keys_processed") > 0
    });
    assert_eq!(conn.ask_inline("BGSAVE CANCEL"), "+Background saving cancelled");
    assert_eq!(conn.ask_inline("SAVE"), "+OK");
    assert_eq!(conn.ask_inline("DEBUG RELOAD NOSAVE"), "+OK");
    assert_eq!(conn.ask_inline("DBSIZE"), ":5");
}

#[cfg(unix)]
#[test]
fn a_save_obeys_its_cpu_list_and_stalls_report_their_cpu_time() {
    let options = ["--enable-debug-command", "yes", "--bgsave-cpulist", "0", "--rdb-key-save-delay", "10000000"];
    let server = Server::start(env!("CARGO_BIN_EXE_russet"), &options);
    let mut conn = Conn::to(&server);
    assert_eq!(conn.ask_inline("SET key value"), "+OK");
    let pid = info::number(&conn.ask_inline("INFO server"), "process_id");
    assert_eq!(conn.ask_inline("BGSAVE"), "+Background saving started");
    // A thread gets its name before its CPU affinity.
    wait_until("the thread is bound", || {
        let threads = std::fs::read_dir(format!("/proc/{pid}/task")).expect("the process goes on").flatten();
        let mut states = threads.filter_map(|thread| std::fs::read_to_string(thread.path().join("status")).ok());
        states.any(|state| state.starts_with("Name:\tsnapshot\n") && state.contains("\nCpus_allowed_list:\t0\n"))
    });
    // A turn counts for what took most of it, which on a busy machine may be something else.
    wait_until("a stall of a command is told", || {
        assert_eq!(conn.ask_inline("CONFIG RESETSTAT"), "+OK");
        assert_eq!(conn.ask_inline("DEBUG SLEEP 0.01"), "+OK");
        let stalls = conn.ask_inline("INFO stalls");
        stalls.contains("stall_command:count=") && stalls.contains(",worst_cpu_usec=")
    });
}

#[test]
fn an_idle_server_returns_unused_memory_without_the_background_thread() {
    let options = ["--enable-debug-command", "yes", "--jemalloc-bg-thread", "no", "--disable-thp", "yes"];
    let server = Server::start(env!("CARGO_BIN_EXE_russet"), &options);
    let mut conn = Conn::to(&server);
    // Polling INFO would allocate, and so advance the decay.
    let resident_kb = || {
        let status = std::fs::read_to_string(format!("/proc/{}/status", server.process.id())).expect("a process");
        info::number(&status.replace([' ', '\t'], "").replace("kB", ""), "RssAnon")
    };
    assert_eq!(conn.ask_inline("DEBUG POPULATE 6000 key 10000"), "+OK");
    assert_eq!(
        conn.ask_inline(
            "EVAL \"for i = 0, 5999 do if i % 100 > 0 then redis.call('DEL', 'key:' .. i) end end return 1\" 0"
        ),
        ":1"
    );
    let before_kb = resident_kb();
    wait_until("memory is returned", || resident_kb() + 4000 < before_kb);
}

#[test]
fn a_background_thread_returns_unused_memory_if_configured() {
    let server = ours();
    let mut conn = Conn::to(&server);
    let pid = info::number(&conn.ask_inline("INFO server"), "process_id");
    let has_thread = || {
        let threads = std::fs::read_dir(format!("/proc/{pid}/task")).expect("the process goes on").flatten();
        let mut names = threads.filter_map(|thread| std::fs::read_to_string(thread.path().join("comm")).ok());
        names.any(|name| name == "jemalloc_bg_thd\n")
    };
    wait_until("the thread runs", has_thread);
    assert_eq!(conn.ask_inline("CONFIG SET jemalloc-bg-thread no"), "+OK");
    wait_until("the thread has ended", || !has_thread());
    assert_eq!(conn.ask_inline("CONFIG SET jemalloc-bg-thread yes"), "+OK");
    wait_until("the thread runs again", has_thread);
}

#[test]
fn signals_other_than_shutdown_signals_do_not_stop_the_server() {
    let server = ours();
    let mut conn = Conn::to(&server);
    // The signal of a closed terminal, and those that make Redis log a stack trace.
    for name in ["HUP", "ALRM", "USR2"] {
        signal(name, info::number(&conn.ask_inline("INFO server"), "process_id"));
        assert_eq!(conn.ask_inline("PING"), "+PONG", "{name}");
    }
    assert_eq!(Conn::to(&server).ask_inline("PING"), "+PONG");
}

/// A private directory that nobody can write to, not even root.
#[cfg(target_os = "linux")]
const UNWRITABLE: &str = "/sys";

const MISCONF: &str =
    "-MISCONF Redis is configured to save RDB snapshots, but it's currently unable to persist to disk.";

/// Checks a server whose directory is unwritable. Reads succeed and saves fail. Writes fail too if a save point is set.
/// The data in memory are kept.
fn check_without_a_folder(conn: &mut Conn) {
    assert_eq!(conn.ask_inline("SET k v"), "+OK");
    assert_eq!(conn.ask_inline("SAVE"), "-ERR");
    assert_eq!(conn.ask_inline("BGSAVE"), "+Background saving started");
    wait_until("the save fails", || {
        let told = conn.ask_inline("INFO persistence");
        told.contains("rdb_bgsave_in_progress:0") && told.contains("rdb_last_bgsave_status:err")
    });
    // Without save points, writes do not depend on files.
    assert_eq!(conn.ask_inline("SET k v2"), "+OK");
    assert_eq!(
        conn.ask_inline("CONFIG SET appendonly yes"),
        "-ERR CONFIG SET failed (possibly related to argument 'appendonly') - Unable to turn on AOF. Check server logs."
    );
    assert!(conn.ask_inline("INFO persistence").contains("aof_enabled:0"));
    assert_eq!(
        conn.ask_inline("BGREWRITEAOF"),
        "-ERR Can't execute an AOF background rewriting. Please check the server logs for more information."
    );
    assert_eq!(conn.ask_inline("CONFIG SET save \"900 1\""), "+OK");
    assert!(conn.ask_inline("SET k v3").starts_with(MISCONF));
    assert_eq!(conn.ask_inline("SHUTDOWN"), "-ERR Errors trying to SHUTDOWN. Check logs.");
    assert_eq!(conn.ask_inline("GET k"), "v2");
    assert_eq!(conn.ask_inline("CONFIG SET stop-writes-on-bgsave-error no"), "+OK");
    assert_eq!(conn.ask_inline("SET k v3"), "+OK");
}

#[cfg(target_os = "linux")]
#[test]
fn an_unwritable_directory_loses_no_data() {
    let server = Server::start(env!("CARGO_BIN_EXE_russet"), &["--dir", UNWRITABLE]);
    check_without_a_folder(&mut Conn::to(&server));
}

#[test]
fn a_deleted_directory_loses_no_data() {
    let folder = std::env::temp_dir().join(format!("russet-gone-{}", std::process::id()));
    std::fs::create_dir_all(&folder).expect("a folder");
    let config = folder.join("russet.conf");
    std::fs::write(&config, "timeout 100\n").expect("a file");
    let options = [config.display().to_string(), "--dir".to_owned(), folder.display().to_string()];
    let server = Server::start(env!("CARGO_BIN_EXE_russet"), &options.each_ref().map(String::as_str));
    let mut conn = Conn::to(&server);
    assert_eq!(conn.ask_inline("SET k v"), "+OK");
    assert_eq!(conn.ask_inline("SAVE"), "+OK");
    std::fs::remove_dir_all(&folder).expect("the folder goes");
    assert_eq!(conn.ask_inline("CONFIG REWRITE"), "-ERR Rewriting config file: No such file or directory");
    check_without_a_folder(&mut conn);
}

#[test]
fn the_aof_continues_after_its_directory_is_deleted() {
    let server = Server::start(env!("CARGO_BIN_EXE_russet"), &["--appendonly", "yes"]);
    let mut conn = Conn::to(&server);
    assert_eq!(conn.ask_inline("SET k v"), "+OK");
    let folder = dir(&mut conn);
    std::fs::remove_dir_all(&folder).expect("the folder goes");
    // The file is open and takes what is written.
    assert_eq!(conn.ask_inline("SET k v2"), "+OK");
    assert_eq!(
        conn.ask_inline("BGREWRITEAOF"),
        "-ERR Can't execute an AOF background rewriting. Please check the server logs for more information."
    );
    let told = conn.ask_inline("INFO persistence");
    assert!(told.contains("aof_last_bgrewrite_status:err") && told.contains("aof_last_write_status:ok"), "{told}");
    assert_eq!(conn.ask_inline("SET k v3"), "+OK");
}

#[test]
fn a_server_without_a_usable_directory_does_not_start() {
    for (dir, why) in [("/nonexistent", "No such file or directory"), ("/etc/hostname", "Not a directory")] {
        let (said, log) = refusal(&["--dir", dir]);
        assert!(said.ends_with(&format!(">>> 'dir \"{dir}\"'\n{why}\n")), "{said}");
        assert_eq!(log, "");
    }
    let (said, log) = refusal(&["--logfile", "/nonexistent/russet.log"]);
    assert!(said.ends_with("Can't open the log file: No such file or directory\n"), "{said}");
    assert_eq!(log, "");
    let folder = std::env::temp_dir().join(format!("russet-place-{}", std::process::id()));
    std::fs::create_dir_all(&folder).expect("a folder");
    let path = folder.display().to_string();
    // Neither replaces the existing file, which the operator may need.
    std::fs::write(folder.join("appendonlydir"), "a file").expect("a file");
    let (_, log) = refusal(&["--dir", &path, "--appendonly", "yes"]);
    assert!(log.contains("Not a directory"), "{log}");
    std::fs::create_dir(folder.join("dump.rdb")).expect("a folder");
    let (_, log) = refusal(&["--dir", &path]);
    assert!(log.contains("# Is a directory\n"), "{log}");
    assert!(folder.join("appendonlydir").is_file() && folder.join("dump.rdb").is_dir());
    std::fs::remove_dir_all(&folder).expect("the folder goes");
}

#[cfg(target_os = "linux")]
#[test]
fn a_server_whose_append_only_file_cannot_be_made_does_not_start() {
    let (_, log) = refusal(&["--dir", UNWRITABLE, "--appendonly", "yes"]);
    assert!(log.contains("# Can't open or create append-only dir appendonlydir: "), "{log}");
}

#[test]
fn buffers_reserved_for_unsent_arguments_never_count_as_used_memory() {
    let server = ours();
    let mut conn = Conn::to(&server);
    let used = |conn: &mut Conn| info::number(&conn.ask_inline("INFO memory"), "used_memory");
    let before = used(&mut conn);
    let mut announcing: Vec<TcpStream> = (0..4).map(|_| server.connect()).collect();
    for client in &mut announcing {
        client.write_all(b"*2\r\n$500000000\r\n").expect("the server reads");
        client.write_all(&vec![b'x'; 3 << 20]).expect("the server reads");
    }
    wait_until("all has come", || used(&mut conn) > before + (12 << 20));
    assert!(used(&mut conn) < before + (20 << 20));
    drop(announcing);
    wait_until("they are forgotten", || info::number(&conn.ask_inline("INFO clients"), "connected_clients") == 1);
    // An I/O thread frees the argument just after its client is removed.
    wait_until("their memory is freed", || used(&mut conn).abs_diff(before) < 1 << 20);
}

#[test]
fn a_long_argument_is_read_however_it_is_split_and_short_requests_follow_it() {
    let server = ours();
    let (mut conn, mut observer) = (Conn::to(&server), Conn::to(&server));
    conn.ask_inline("CLIENT SETNAME sender");
    let mut received = || {
        let list = observer.ask_inline("CLIENT LIST");
        let sender = list.lines().find(|line| line.contains("name=sender")).expect("the sender");
        let bytes = sender.split(' ').find_map(|field| field.strip_prefix("tot-net-in="));
        bytes.expect("tot-net-in").parse::<usize>().expect("a number")
    };
    let len = 3 << 20;
    let request =
        [format!("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n${len}\r\n").into_bytes(), vec![b'x'; len], b"\r\n".to_vec()].concat();
    for ends in [&[100_000][..], &[100_000, 100_001], &[100_000, len - 200_000], &[len - 200_000, len - 10], &[]] {
        let (before, mut start) = (received(), 0);
        for &end in ends {
            conn.send_bytes(&request[start..end]);
            wait_until("the part is read", || received() == before + end);
            start = end;
        }
        conn.send_bytes(&request[start..]);
        assert_eq!(conn.socket().lines().next().expect("a reply").expect("text"), "+OK");
        assert_eq!(conn.ask_inline("STRLEN k"), format!(":{len}"));
    }
}

#[test]
fn a_long_reply_takes_many_turns_however_fast_it_is_read() {
    const LEN: u64 = 32 << 20;
    const WRITTEN_PER_TURN: u64 = 256 << 10;
    // An I/O thread gets the whole value at once, and INFO counts that as one write.
    let server = Server::start(env!("CARGO_BIN_EXE_russet"), &["--io-threads", "1"]);
    let mut conn = Conn::to(&server);
    assert_eq!(conn.ask_inline(&format!("SETRANGE key {} x", LEN - 1)), format!(":{LEN}"));
    let before = info::number(&conn.ask_inline("INFO stats"), "total_writes_processed");
    assert_eq!(conn.ask_inline("GET key").len() as u64, LEN);
    let writes = info::number(&conn.ask_inline("INFO stats"), "total_writes_processed") - before;
    assert!(writes >= LEN / WRITTEN_PER_TURN, "{writes} writes");
}

#[test]
fn a_large_reply_is_sent_completely_before_a_shutdown() {
    const LEN: usize = 640 << 10;
    let server = ours();
    let mut conn = Conn::to(&server);
    assert_eq!(conn.ask_inline(&format!("SETRANGE key {} x", LEN - 1)), format!(":{LEN}"));
    conn.send_bytes(b"GET key\r\nSHUTDOWN NOSAVE\r\n");
    let mut told = Vec::new();
    conn.socket().read_to_end(&mut told).expect("the server ends");
    assert_eq!(told.len(), format!("${LEN}\r\n").len() + LEN + 2);
}

/// The program as a script starts it after other commands.
fn behind(folder: &std::path::Path, commands: &str) -> String {
    let script = folder.join("start");
    let text = format!("#!/bin/sh\n{commands} {} \"$@\"\n", env!("CARGO_BIN_EXE_russet"));
    write_executable(&script, &text);
    script.display().to_string()
}

#[test]
fn a_file_size_limit_is_treated_as_a_full_disk() {
    let folder = folder("limited");
    let server = Server::start(&behind(&folder, "ulimit -f 8; exec"), &["--rdbcompression", "no"]);
    let mut conn = Conn::to(&server);
    assert_eq!(conn.ask_inline("SETRANGE big 99999 x"), ":100000");
    assert_eq!(conn.ask_inline("SAVE"), "-ERR");
    assert_eq!(conn.ask_inline("PING"), "+PONG");
    std::fs::remove_dir_all(&folder).expect("the folder goes");
}

#[test]
fn an_environment_variable_without_a_name_does_not_prevent_startup() {
    let folder = folder("unnamed");
    let server = Server::start(&behind(&folder, "exec env '=x=1'"), &[]);
    assert_eq!(Conn::to(&server).ask_inline("PING"), "+PONG");
    std::fs::remove_dir_all(&folder).expect("the folder goes");
}

#[test]
fn a_unix_group_is_found_after_a_very_long_group_entry() {
    let folder = folder("group");
    let members = (0..100_000).map(|number| format!("member{number}")).collect::<Vec<_>>().join(",");
    std::fs::write(folder.join("group"), format!("many:x:4321:{members}\nfew:x:0:\n")).expect("a file");
    // The server sees this file in the place of the system's.
    let mount = format!("mount --bind {}/group /etc/group", folder.display());
    let rights = ["--mount", "--mount --map-root-user"].into_iter().find(|rights| {
        let tried = std::process::Command::new("sh")
            .args(["-c", &format!("unshare {rights} sh -c '{mount}' 2>/dev/null")])
            .status();
        tried.is_ok_and(|status| status.success())
    });
    if let Some(rights) = rights {
        let program = behind(&folder, &format!("exec unshare {rights} sh -c '{mount} && exec \"$0\" \"$@\"'"));
        let socket = folder.join("socket").display().to_string();
        let server = Server::start(&program, &["--unixsocket", &socket, "--unixsocketgroup", "few"]);
        assert_eq!(Conn::to(&server).ask_inline("PING"), "+PONG");
    } else {
        // The test harness would capture the output of `eprintln!`.
        let _ = writeln!(std::io::stderr(), "the test of long groups is left out: no file can be mounted");
    }
    std::fs::remove_dir_all(&folder).expect("the folder goes");
}

#[test]
fn a_tool_exits_quietly_on_a_broken_pipe() {
    let folder = folder("pipe");
    let server = Server::start(env!("CARGO_BIN_EXE_russet"), &["--dir", &folder.display().to_string()]);
    assert_eq!(Conn::to(&server).ask_inline("SAVE"), "+OK");
    let mut tool = std::process::Command::new(env!("CARGO_BIN_EXE_russet"));
    tool.args(["check-rdb", &folder.join("dump.rdb").display().to_string()]);
    let (reader, writer) = std::io::pipe().expect("a pipe");
    drop(reader);
    let output = tool.stdout(writer).stderr(std::process::Stdio::piped()).output().expect("the program runs");
    assert_eq!(String::from_utf8_lossy(&output.stderr), "");
    std::fs::remove_dir_all(&folder).expect("the folder goes");
}

#[test]
fn a_connection_is_accepted_once_a_file_descriptor_is_free() {
    let folder = folder("descriptors");
    let server = Server::start(&behind(&folder, "ulimit -n 50; exec"), &["--maxclients", "10000"]);
    let mut conn = Conn::to(&server);
    let pid = info::number(&conn.ask_inline("INFO server"), "process_id");
    // Fewer than are open, for a while.
    let limit = |soft: &str| {
        let arguments = [format!("--pid={pid}"), format!("--nofile={soft}:50")];
        std::process::Command::new("prlimit").args(arguments).status().expect("prlimit runs").success()
    };
    assert!(limit("10"));
    let mut waiting = Conn::to(&server);
    waiting.send_bytes(b"PING\r\n");
    assert_eq!(conn.ask_inline("PING"), "+PONG");
    assert!(limit("50"));
    let mut line = String::new();
    waiting.socket().read_line(&mut line).expect("a reply");
    assert_eq!(line, "+PONG\r\n");
    std::fs::remove_dir_all(&folder).expect("the folder goes");
}

#[test]
fn addresses_and_ports_change_as_a_whole_or_not_at_all() {
    let server = ours();
    let mut conn = Conn::to(&server);
    let answers = |port: u16| {
        let connected = TcpStream::connect(("127.0.0.1", port));
        connected.is_ok_and(|stream| Conn::new(stream).try_ask_inline("PING").as_deref() == Some("+PONG"))
    };
    // Each overlaps the one before.
    for addresses in ["127.0.0.1", "127.0.0.1 127.0.0.2", "*", "* -::*", "127.0.0.1"] {
        assert_eq!(conn.ask_inline(&format!("CONFIG SET bind \"{addresses}\"")), "+OK", "{addresses}");
        assert!(answers(server.port()), "{addresses}");
    }
    let busy = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let taken = busy.local_addr().expect("its address").port();
    let free = free_port();
    let refused = "-ERR CONFIG SET failed (possibly related to argument";
    // There are no certificates.
    for change in [format!("port {free} tls-port 1"), format!("port {taken}"), format!("port {free} port {taken}")] {
        let said = conn.ask_inline(&format!("CONFIG SET {change}"));
        assert!(said.starts_with(refused), "{change}: {said}");
        assert!(answers(server.port()) && !answers(free), "{change}");
    }
    let said = conn.ask_inline("CONFIG SET bind \"127.0.0.1 192.0.2.1\"");
    assert!(said.starts_with(refused) && answers(server.port()), "{said}");
    assert_eq!(conn.ask_inline(&format!("CONFIG SET port {free}")), "+OK");
    assert!(answers(free) && !answers(server.port()));
}

#[test]
fn a_client_that_has_finished_sending_gets_all_its_replies() {
    const LEN: usize = 1 << 20;
    let options = ["--appendonly", "yes", "--appendfsync", "always", "--busy-reply-threshold", "10"];
    let server = Server::start(env!("CARGO_BIN_EXE_russet"), &options);
    let mut conn = Conn::to(&server);
    wait_until("it serves", || conn.ask_inline(&format!("SETRANGE big {} x", LEN - 1)) == format!(":{LEN}"));
    // As `nc -N` does.
    let told = |requests: &str| {
        let mut stream = server.connect();
        stream.write_all(requests.as_bytes()).expect("the server reads");
        stream.shutdown(std::net::Shutdown::Write).expect("a connection");
        let mut told = Vec::new();
        stream.read_to_end(&mut told).expect("the server closes");
        told
    };
    assert_eq!(told("GET big\r\n").len(), format!("${LEN}\r\n").len() + LEN + 2);
    assert_eq!(told(&"INCR n\r\n".repeat(20_000)).split(|&byte| byte == b'\n').count(), 20_001);
    assert_eq!(told("SET k v\r\nFLUSHALL SYNC\r\nWAIT 1 0\r\nPING\r\n"), b"+OK\r\n+OK\r\n");
    assert_eq!(told("EVAL 'for i=1,30000000 do end return 7' 0\r\nPING\r\n"), b":7\r\n+PONG\r\n");
    assert_eq!(conn.ask_inline("CLIENT PAUSE 600000 WRITE"), "+OK");
    assert_eq!(told("PING\r\nSET list v\r\nPING\r\n"), b"+PONG\r\n");
    assert_eq!(conn.ask_inline("CLIENT UNPAUSE"), "+OK");
    // If the client were gone, the popped element would be lost.
    assert_eq!(told("PING\r\nBLPOP list 0\r\n"), b"+PONG\r\n");
    assert_eq!(conn.ask_inline("RPUSH list element"), ":1");
    assert_eq!(conn.ask_inline("LLEN list"), ":1");
    wait_until("nobody else is left", || info::number(&conn.ask_inline("INFO clients"), "connected_clients") == 1);
}

#[test]
fn an_endless_reply_neither_fills_memory_nor_blocks_other_clients() {
    let server = ours();
    let mut conn = Conn::to(&server);
    assert_eq!(conn.ask_inline("SADD s a b c"), ":3");
    let used = info::number(&conn.ask_inline("INFO memory"), "used_memory");
    // One client reads its output, and the other reads nothing.
    let mut taking = Conn::to(&server);
    let mut waiting = server.connect();
    for asking in [taking.socket().get_mut(), &mut waiting] {
        asking.write_all(b"SRANDMEMBER s -9223372036854775807\r\n").expect("the server reads");
    }
    let mut line = String::new();
    taking.socket().read_line(&mut line).expect("a reply");
    assert_eq!(line, "*9223372036854775807\r\n");
    let mut element = [0; 7];
    for n in 0..3_000_000u32 {
        taking.socket().read_exact(&mut element).expect("the server goes on");
        assert!(element.starts_with(b"$1\r\n") && element.ends_with(b"\r\n") && (b'a'..=b'c').contains(&element[4]));
        match n {
            1_000_000 => assert_eq!(conn.ask_inline("DEL s"), ":1"),
            n if n % 500_000 == 0 => {
                let more = info::number(&conn.ask_inline("INFO memory"), "used_memory").saturating_sub(used);
                assert!(more < 2_000_000, "{more} bytes more");
            }
            _ => {}
        }
    }
    drop(taking);
    wait_until("who left is forgotten", || info::number(&conn.ask_inline("INFO clients"), "connected_clients") == 2);
    waiting.shutdown(std::net::Shutdown::Both).expect("the connection ends");
    wait_until("who left is forgotten", || info::number(&conn.ask_inline("INFO clients"), "connected_clients") == 1);
}

#[test]
fn dir_is_reported_as_an_absolute_path() {
    let folder = folder("absolute").canonicalize().expect("a folder");
    std::fs::create_dir_all(folder.join("data")).expect("a folder");
    let config = folder.join("redis.conf");
    std::fs::write(&config, "dir ./\ntimeout 100\n").expect("a file");
    let (path, name) = (folder.display().to_string(), config.display().to_string());
    let options = [name.as_str(), "--dir", &path, "--dir", "./", "--enable-protected-configs", "yes"];
    let server = Server::start(env!("CARGO_BIN_EXE_russet"), &options);
    let mut conn = Conn::to(&server);
    assert_eq!(dir(&mut conn), folder);
    assert_eq!(conn.ask_inline("CONFIG SET dir data"), "+OK");
    assert_eq!(dir(&mut conn), folder.join("data"));
    assert_eq!(conn.ask_inline("CONFIG REWRITE"), "+OK");
    let rewritten = std::fs::read_to_string(&config).expect("the file");
    assert!(rewritten.starts_with(&format!("dir \"{path}/data\"\n")), "{rewritten}");
    std::fs::remove_dir_all(&folder).expect("the folder goes");
}

/// A server in this directory that saves after a change, and one that keeps an AOF there.
const SAVING: [&str; 2] = ["--save", "3600 1"];
const APPENDING: [&str; 4] = ["--save", "", "--appendonly", "yes"];

#[test]
fn a_second_server_does_not_write_the_files_of_the_first() {
    let folder = folder("shared");
    let path = folder.display().to_string();
    for (own, file) in [(SAVING.as_slice(), "dump.rdb"), (&APPENDING, "appendonlydir/appendonly.aof")] {
        let mut first = Server::start(env!("CARGO_BIN_EXE_russet"), &[&["--dir", path.as_str()], own].concat());
        let mut conn = Conn::to(&first);
        wait_until("it serves", || conn.ask_inline("SET k first") == "+OK");
        let pid = info::number(&conn.ask_inline("INFO server"), "process_id");
        let why = format!("{} is written by another server (process {pid})", folder.join(file).display());
        let (_, log) = refusal(&[&["--dir", path.as_str()], own].concat());
        assert!(log.contains(&why), "{why}: {log}");
        // A server that writes no files may share the directory, and loads the existing files.
        let second =
            Server::start(env!("CARGO_BIN_EXE_russet"), &["--dir", &path, "--enable-protected-configs", "yes"]);
        let mut other = Conn::to(&second);
        wait_until("it serves", || other.ask_inline("PING") == "+PONG");
        let refused =
            |directive: &str| format!("-ERR CONFIG SET failed (possibly related to argument '{directive}') - {why}");
        if own == SAVING {
            assert_eq!(other.ask_inline("SAVE"), format!("-ERR {why}"));
            assert_eq!(other.ask_inline("BGSAVE"), format!("-ERR {why}"));
            assert_eq!(other.ask_inline("CONFIG SET save \"900 1\""), refused("save"));
            assert_eq!(other.ask_inline("CONFIG SET dbfilename other.rdb save \"900 1\""), "+OK");
            assert_eq!(other.ask_inline("CONFIG SET dbfilename dump.rdb"), refused("dbfilename"));
            assert_eq!(other.ask_inline("SAVE"), "+OK");
            assert_eq!(other.ask_inline("CONFIG SET save \"\" dbfilename dump.rdb"), "+OK");
            assert_eq!(other.ask_inline("SHUTDOWN SAVE"), "-ERR Errors trying to SHUTDOWN. Check logs.");
        } else {
            assert_eq!(other.ask_inline("CONFIG SET appendonly yes"), refused("appendonly"));
            assert!(other.ask_inline("BGREWRITEAOF").starts_with("-ERR "));
            assert_eq!(other.ask_inline("SAVE"), "+OK");
        }
        // A server that starts after the first has exited gets exclusive use of the files.
        assert_eq!(conn.try_ask_inline("SHUTDOWN"), None);
        first.process.wait_for_exit();
        assert_eq!(other.ask_inline("CONFIG SET save \"900 1\" appendonly yes"), "+OK");
        let third = refusal(&["--dir", &path, "--appendonly", "yes"]).1;
        assert!(third.contains("appendonly.aof is written by another server"), "{third}");
        let third = refusal(&["--dir", &path, "--save", "900 1"]).1;
        assert!(third.contains("dump.rdb is written by another server"), "{third}");
    }
    std::fs::remove_dir_all(&folder).expect("the folder goes");
}

#[test]
fn a_rewrite_fails_if_the_directory_changes_meanwhile() {
    let options = ["--appendonly", "yes", "--enable-protected-configs", "yes"];
    let server = Server::start(env!("CARGO_BIN_EXE_russet"), &options);
    let moved = server.dir().join("moved/appendonlydir");
    std::fs::create_dir_all(&moved).expect("a directory");
    let mut conn = Conn::to(&server);
    wait_until("the server has started", || conn.ask_inline("SET k v") == "+OK");
    // One write, so that both commands run before the rewrite can end.
    assert!(conn.ask_inline("BGREWRITEAOF\r\nCONFIG SET dir moved").ends_with("started"));
    let mut conn = Conn::to(&server);
    wait_until("the rewrite fails", || conn.ask_inline("INFO persistence").contains("aof_last_bgrewrite_status:err"));
    assert!(!moved.join("appendonly.aof.manifest").exists());
}

#[test]
fn a_replica_retries_an_aof_that_it_cannot_create_after_a_full_sync() {
    let master = Server::start(env!("CARGO_BIN_EXE_russet"), &["--repl-diskless-sync-delay", "0"]);
    let replica = Server::start(env!("CARGO_BIN_EXE_russet"), &["--appendonly", "yes"]);
    let mut conn = Conn::to(&replica);
    wait_until("the replica has started", || conn.ask_inline("SET k v") == "+OK");
    let obstacle = replica.dir().join("appendonlydir/temp-appendonly.aof.incr");
    std::fs::create_dir(&obstacle).expect("a directory");
    assert_eq!(conn.ask_inline(&format!("REPLICAOF 127.0.0.1 {}", master.port())), "+OK");
    wait_until("the rewrite fails", || conn.ask_inline("INFO persistence").contains("aof_last_bgrewrite_status:err"));
    std::fs::remove_dir(&obstacle).expect("the directory is removed");
    wait_until("a retry succeeds", || conn.ask_inline("INFO persistence").contains("aof_last_bgrewrite_status:ok"));
}

#[test]
fn config_set_dir_does_not_take_the_directory_of_another_server() {
    let (here, there) = (folder("here"), folder("there"));
    let start = |dir: &std::path::Path| {
        let dir = dir.display().to_string();
        let options = ["--dir", &dir, "--save", "900 1", "--appendonly", "yes", "--enable-protected-configs", "yes"];
        Server::start(env!("CARGO_BIN_EXE_russet"), &options)
    };
    let (first, second) = (start(&here), start(&there));
    let mut conn = Conn::to(&first);
    let mut other = Conn::to(&second);
    wait_until("both serve", || [&mut conn, &mut other].into_iter().all(|conn| conn.ask_inline("SET k v") == "+OK"));
    let said = conn.ask_inline(&format!("CONFIG SET dir {}", there.display()));
    assert!(said.starts_with("-ERR CONFIG SET failed (possibly related to argument 'dir') - "), "{said}");
    assert_eq!(dir(&mut conn), here);
    assert_eq!(conn.ask_inline("SAVE"), "+OK");
    assert!(here.join("dump.rdb").exists() && !there.join("dump.rdb").exists());
    drop((first, second));
    for folder in [here, there] {
        std::fs::remove_dir_all(&folder).expect("the folder goes");
    }
}

#[test]
fn the_oom_score_follows_the_role() {
    let options = ["--oom-score-adj", "absolute", "--oom-score-adj-values", "999 1000 1000"];
    let server = Server::start(env!("CARGO_BIN_EXE_russet"), &options);
    let mut conn = Conn::to(&server);
    let path = format!("/proc/{}/oom_score_adj", info::number(&conn.ask_inline("INFO server"), "process_id"));
    for (request, score) in [("REPLICAOF 127.0.0.1 0", "1000\n"), ("REPLICAOF NO ONE", "999\n")] {
        assert_eq!(conn.ask_inline(request), "+OK");
        assert_eq!(std::fs::read_to_string(&path).expect("the score"), score);
    }
}

#[test]
fn a_paused_replica_reads_the_stream_but_applies_it_only_when_unpaused_or_orphaned() {
    let master = Server::start(env!("CARGO_BIN_EXE_russet"), &["--repl-diskless-sync-delay", "0"]);
    let replica =
        Server::start(env!("CARGO_BIN_EXE_russet"), &["--replicaof", "127.0.0.1", &master.port().to_string()]);
    let (mut writer, mut reader) = (Conn::to(&master), Conn::to(&replica));
    wait_until("the replica is in sync", || reader.ask_inline("INFO replication").contains("master_link_status:up"));
    let mut write_during_pause = |reader: &mut Conn, key: &str| {
        assert_eq!(reader.ask_inline("CLIENT PAUSE 1000000 WRITE"), "+OK");
        let applied = info::number(&reader.ask_inline("INFO replication"), "slave_repl_offset");
        assert_eq!(writer.ask_inline(&format!("SET {key} v")), "+OK");
        let sent = info::number(&writer.ask_inline("INFO replication"), "master_repl_offset");
        wait_until("the write arrives", || {
            info::number(&reader.ask_inline("INFO replication"), "slave_read_repl_offset") >= sent
        });
        assert_eq!(info::number(&reader.ask_inline("INFO replication"), "slave_repl_offset"), applied);
        assert_eq!(reader.ask_inline(&format!("EXISTS {key}")), ":0");
    };
    write_during_pause(&mut reader, "first");
    assert_eq!(reader.ask_inline("CLIENT UNPAUSE"), "+OK");
    wait_until("the write is applied", || reader.ask_inline("EXISTS first") == ":1");
    write_during_pause(&mut reader, "last");
    drop(master);
    wait_until("the last write is kept", || reader.ask_inline("EXISTS last") == ":1");
}

#[test]
fn the_buffers_of_a_stalled_replica_cause_no_eviction() {
    let options = ["--repl-diskless-sync-delay", "0", "--repl-backlog-size", "16kb", "--slowlog-log-slower-than", "-1"];
    let server = Server::start(env!("CARGO_BIN_EXE_russet"), &options);
    let (mut conn, mut replica) = (Conn::to(&server), server.connect());
    replica.write_all(b"SYNC\r\n").expect("the server reads");
    wait_until("the replica is online", || conn.ask_inline("INFO replication").contains("state=online"));
    // Until its thread exits, the snapshot's overstated account makes the data seem smaller.
    wait_until("the snapshot is freed", || {
        info::number(&conn.ask_inline("INFO memory"), "mem_not_counted_for_evict") < 256 << 10
    });
    let write = format!("SETRANGE k 0 {}", "x".repeat(4000));
    conn.ask_inline(&write);
    let info = conn.ask_inline("INFO memory");
    let limit = info::number(&info, "used_memory") - info::number(&info, "mem_not_counted_for_evict") + 64 * 1024;
    assert_eq!(conn.ask_inline(&format!("CONFIG SET maxmemory-policy allkeys-random maxmemory {limit}")), "+OK");
    while info::number(&conn.ask_inline("INFO memory"), "mem_clients_slaves") < 2 << 20 {
        (0..100).for_each(|_| assert_eq!(conn.ask_inline(&write), ":4000"));
    }
    assert_eq!(conn.ask_inline("CLIENT KILL TYPE replica"), ":1");
    wait_until("the buffers are released", || info::number(&conn.ask_inline("INFO memory"), "mem_clients_slaves") == 0);
    assert_eq!(info::number(&conn.ask_inline("INFO stats"), "evicted_keys"), 0);
}

/// Makes the kernel kill the process for any of these system calls, in this thread and in the programs that it starts.
#[cfg(target_os = "linux")]
fn forbid_system_calls(calls: &[libc::c_long]) {
    let step = |code: u32, jf, k| libc::sock_filter { code: code as u16, jt: 0, jf, k };
    let mut steps = vec![step(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, 0, 0)];
    for &call in calls {
        steps.push(step(libc::BPF_JMP | libc::BPF_JEQ, 1, call as u32));
        steps.push(step(libc::BPF_RET, 0, libc::SECCOMP_RET_KILL_PROCESS));
    }
    steps.push(step(libc::BPF_RET, 0, libc::SECCOMP_RET_ALLOW));
    let program = libc::sock_fprog { len: steps.len() as u16, filter: steps.as_mut_ptr() };
    // SAFETY: the first call takes plain integers, and the second a pointer to a live program.
    unsafe {
        assert_eq!(libc::prctl(libc::PR_SET_NO_NEW_PRIVS, 1usize, 0usize, 0usize, 0usize), 0);
        assert_eq!(libc::prctl(libc::PR_SET_SECCOMP, libc::SECCOMP_MODE_FILTER as usize, &program), 0);
    }
}

#[cfg(target_os = "linux")]
#[test]
fn saves_succeed_under_a_filter_that_forbids_scheduling_calls() {
    for call in [libc::SYS_setpriority, libc::SYS_sched_setscheduler, libc::SYS_sched_setattr] {
        let start = std::thread::spawn(move || {
            forbid_system_calls(&[call, libc::SYS_sched_setaffinity]);
            Server::start(env!("CARGO_BIN_EXE_russet"), &["--appendonly", "yes", "--appendfsync", "always"])
        });
        let server = start.join().expect("the server starts");
        let mut conn = Conn::to(&server);
        wait_until("a write is synced", || conn.ask_inline("SET k v") == "+OK");
        assert_eq!(conn.ask_inline("BGSAVE"), "+Background saving started");
        wait_until("the save ends", || {
            info::number(&conn.ask_inline("INFO persistence"), "rdb_changes_since_last_save") == 0
        });
    }
}

#[test]
fn files_whose_lines_end_only_in_cr_are_read_line_by_line() {
    let folder = folder("carriage-returns");
    let file = folder.join("russet.conf");
    let included = folder.join("included.conf");
    std::fs::write(&included, "# A comment\rrequirepass secret\r").unwrap();
    std::fs::write(&file, format!("# A comment\rinclude {}\rtimeout 70\r", included.display())).unwrap();
    let server = Server::start(env!("CARGO_BIN_EXE_russet"), &[file.to_str().unwrap()]);
    let mut conn = Conn::to(&server);
    assert!(conn.ask_inline("GET key").starts_with("-NOAUTH"));
    for request in ["AUTH secret", "CONFIG SET timeout 80", "CONFIG REWRITE"] {
        assert_eq!(conn.ask_inline(request), "+OK");
    }
    let text = std::fs::read_to_string(&file).unwrap();
    assert!(text.starts_with("# A comment\ninclude ") && !text.contains("timeout 70"), "{text}");
    std::fs::remove_dir_all(&folder).unwrap();
}
